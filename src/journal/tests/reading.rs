//! Tests readers that run concurrently with the writer, and after it crashed.
//!
//! `test_record(number, at_ms)` belongs to the cluster `lab` if the number is even. It is a finding if the number is a
//! multiple of three, and otherwise the start of a run. `recent_records` takes a limit, a cluster and the kinds.

use super::*;

#[test]
fn concurrent_reader_sees_acknowledged_writes() {
    let dir = temp_journal_dir();
    let opened = open_journal(dir.path());
    write_batch(&opened.journal, record_batch(vec![test_record(0, NOW.0)])).unwrap();
    let reader = JournalReader::open(dir.path()).unwrap();
    for number in 1..30 {
        write_batch(&opened.journal, record_batch(vec![test_record(number, NOW.0)])).unwrap();
        let newest = reader.recent_records(1, None, &[]).unwrap();
        assert_eq!(newest.rows[0].raw_body, json!({ "number": number }));
    }
    let filtered = reader.recent_records(100, Some("lab"), &["finding"]).unwrap();
    let numbers: Vec<_> = filtered.rows.iter().map(|row| row.raw_body["number"].as_u64().unwrap()).collect();
    assert_eq!(numbers, [24, 18, 12, 6, 0]);
    assert_eq!(reader.recent_records(100, None, &["finding", RUN_STARTING_KIND]).unwrap().rows.len(), 30);
    assert_eq!(reader.recent_records(100, Some("nowhere"), &[]).unwrap().rows.len(), 0);
}

#[test]
fn reader_does_not_modify_crashed_journal() {
    let live = temp_journal_dir();
    let opened = open_journal(live.path());
    write_batch(&opened.journal, record_batch(vec![test_record(0, NOW.0)])).unwrap();
    let copy = copy_as_after_crash(live.path());
    let wal = copy.path().join(format!("{JOURNAL_FILE}-wal"));
    let before = (fs::read(copy.path().join(JOURNAL_FILE)).unwrap(), fs::read(&wal).unwrap());
    let reader = JournalReader::open(copy.path()).unwrap();
    assert_eq!(reader.recent_records(10, None, &[]).unwrap().rows.len(), 1);
    assert!(reader.connection_for_test().execute("DELETE FROM record", []).is_err());
    drop(reader);
    assert_eq!(before, (fs::read(copy.path().join(JOURNAL_FILE)).unwrap(), fs::read(&wal).unwrap()));
}

#[test]
fn reads_closed_journal_on_read_only_storage() {
    let dir = temp_journal_dir();
    let path = dir.path().join("50% of #1?");
    let opened = open_journal(&path);
    write_batch(&opened.journal, record_batch(vec![test_record(0, NOW.0)])).unwrap();
    drop(opened);
    // The tests may run as root, which can write anywhere, so request immutable mode directly.
    let reader = JournalReader::open_immutable_for_test(&path).unwrap();
    assert_eq!(reader.recent_records(10, None, &[]).unwrap().rows.len(), 1);
    let names: Vec<_> = fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(names.len(), 2, "{names:?}");
}

#[test]
fn reports_missing_journal() {
    let dir = temp_journal_dir();
    assert!(matches!(JournalReader::open(dir.path()), Err(JournalError::Missing(_))));
    fs::write(dir.path().join(JOURNAL_FILE), "").unwrap();
    assert!(matches!(JournalReader::open(dir.path()), Err(JournalError::Missing(_))));
}
