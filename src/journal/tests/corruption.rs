//! Corruption of a bit or a page is reported and never causes data to be discarded.
//!
//! A *step intent* is the write-ahead row of a playbook step. It counts against the rate limits as a *reservation*.

use super::*;

#[test]
fn rejects_newer_format_without_modifying_it() {
    let dir = temp_journal_dir();
    drop(open_journal(dir.path()));
    let file = dir.path().join(JOURNAL_FILE);
    Connection::open(&file).unwrap().pragma_update(None, "user_version", 99).unwrap();
    let before = fs::read(&file).unwrap();
    let error = Journal::open(dir.path(), NOW).unwrap_err();
    assert!(matches!(error, JournalError::NewerFormat { found_version: 99, supported_version: 4, .. }), "{error}");
    assert!(matches!(JournalReader::open(dir.path()), Err(JournalError::NewerFormat { .. })));
    assert_eq!(before, fs::read(&file).unwrap());
}

#[test]
fn reports_corruption_and_deletes_nothing() {
    let intact = temp_journal_dir();
    let opened = open_journal(intact.path());
    let many = (0..3_000).map(|number| test_record(number, NOW.0)).collect();
    write_batch(&opened.journal, record_batch(many)).unwrap();
    write_batch(&opened.journal, step_intent_batch(vec![step_intent_row("s1", NOW.0)])).unwrap();
    drop(opened);
    let bytes = fs::read(intact.path().join(JOURNAL_FILE)).unwrap();
    let middle = bytes.len() / 2 / 4096 * 4096;
    for (start, end) in [(0, 100), (0, 4096), (middle, middle + 4096), (4096, bytes.len())] {
        let dir = temp_journal_dir();
        let file = dir.path().join(JOURNAL_FILE);
        let mut damaged = bytes.clone();
        damaged[start..end].iter_mut().enumerate().for_each(|(index, byte)| *byte = (index * 7 + 13) as u8);
        fs::write(&file, &damaged).unwrap();
        let error = Journal::open(dir.path(), NOW).unwrap_err();
        assert!(matches!(error, JournalError::Corrupt { .. }), "{start}: {error:?}");
        assert!(error.to_string().contains(&file.display().to_string()));
        // A reader may find readable rows, or report an error.
        if let Ok(reader) = JournalReader::open(dir.path()) {
            drop((reader.recent_records(10_000, None, &[]), reader.recent_step_intents(10)));
        }
        assert_eq!(damaged, fs::read(&file).unwrap());
    }
    let dir = temp_journal_dir();
    fs::write(dir.path().join(JOURNAL_FILE), &bytes[..bytes.len() / 3]).unwrap();
    assert!(matches!(Journal::open(dir.path(), NOW), Err(JournalError::Corrupt { .. })));
}

#[test]
fn corrupt_rows_are_counted_and_intent_still_counts_toward_limits() {
    let dir = temp_journal_dir();
    let opened = open_journal(dir.path());
    write_batch(&opened.journal, step_intent_batch(vec![step_intent_row("s1", NOW.0)])).unwrap();
    write_batch(&opened.journal, record_batch((0..5).map(|number| test_record(number, NOW.0)).collect())).unwrap();
    drop(opened);
    let connection = Connection::open(dir.path().join(JOURNAL_FILE)).unwrap();
    connection
        .execute_batch(
            "UPDATE intent SET outcome = 'splendid';
             UPDATE record SET body = '{\"number\":' WHERE seq = 1;
             UPDATE record SET version = 2 WHERE seq = 2;
             UPDATE record SET version = -1 WHERE seq = 3;
             UPDATE record SET kind = CAST(x'ff' AS TEXT) WHERE seq = 4;",
        )
        .unwrap();
    drop(connection);
    let opened = open_journal(dir.path());
    assert_eq!(
        (opened.startup_state.damaged_step_intents.count, opened.startup_state.intents[0].outcome),
        (1, Some(StepIntentOutcome::Unknown))
    );
    let reader = JournalReader::open(dir.path()).unwrap();
    let page = reader.recent_records(10, None, &[]).unwrap();
    assert_eq!(
        (&page.unreadable_rows, page.rows.len()),
        (&UnreadableRows { count: 4, newest_row_ids: vec![4, 3, 2, 1] }, 1)
    );
    assert_eq!(page.unreadable_rows.describe("record", "seq").unwrap(), "4 in table `record` (seq 4, 3, 2, 1)");
    let page = reader.recent_step_intents(10).unwrap();
    assert_eq!(
        (&page.unreadable_rows, page.rows[0].outcome),
        (&UnreadableRows { count: 1, newest_row_ids: vec![1] }, Some(StepIntentOutcome::Unknown))
    );
    assert_eq!(UnreadableRows::default().describe("record", "seq"), None);
    let many = UnreadableRows { count: 9, newest_row_ids: vec![9, 8, 7, 6, 5] };
    assert_eq!(many.describe("record", "seq").unwrap(), "9 in table `record` (seq 9, 8, 7, 6, 5, …)");
}

#[test]
fn bit_flip_is_reported_and_intent_still_counts_toward_limits() {
    let intact = temp_journal_dir();
    let opened = open_journal(intact.path());
    write_batch(&opened.journal, step_intent_batch(vec![step_intent_row("lab/R-1/1", NOW.0)])).unwrap();
    write_batch(&opened.journal, step_outcome_batch("lab/R-1/1")).unwrap();
    write_batch(&opened.journal, record_batch(vec![test_record(0, NOW.0)])).unwrap();
    drop(opened);
    let bytes = fs::read(intact.path().join(JOURNAL_FILE)).unwrap();
    let offset_of = |text: &str| bytes.windows(text.len()).position(|part| part == text.as_bytes()).unwrap();
    // Corrupts a string in the intent, a string in the record, and a byte that makes a string invalid UTF-8.
    // The counts are those of damaged intents and damaged records.
    for (needle, bit, expected_counts) in [
        ("restart-service", 1, (1, 0)),
        ("cp1service", 0x80, (1, 0)),
        ("{\"number\":0", 2, (0, 1)),
        ("finding", 4, (0, 1)),
    ] {
        let dir = temp_journal_dir();
        let mut damaged = bytes.clone();
        damaged[offset_of(needle)] ^= bit;
        fs::write(dir.path().join(JOURNAL_FILE), &damaged).unwrap();
        let opened = open_journal(dir.path());
        let found = (opened.startup_state.damaged_step_intents.count, opened.startup_state.damaged_records.count);
        assert_eq!(found, expected_counts, "{needle}");
        assert_eq!(
            restore::load_saved_state(&opened, None).rate_limit_reservations.len(),
            1,
            "{needle}: the intent should still count against the rate limits"
        );
        let reader = JournalReader::open(dir.path()).unwrap();
        let reported = (
            reader.recent_step_intents(10).unwrap().unreadable_rows.count,
            reader.recent_records(10, None, &[]).unwrap().unreadable_rows.count,
        );
        assert_eq!(reported, expected_counts, "{needle}");
    }
}

#[test]
fn outcome_does_not_hide_corrupt_intent() {
    let dir = temp_journal_dir();
    let opened = open_journal(dir.path());
    write_batch(&opened.journal, step_intent_batch(vec![step_intent_row("s1", NOW.0), step_intent_row("s2", NOW.0)]))
        .unwrap();
    let connection = Connection::open(dir.path().join(JOURNAL_FILE)).unwrap();
    connection.execute("UPDATE intent SET node = 'cp2' WHERE step = 's1'", []).unwrap();
    write_batch(&opened.journal, step_outcome_batch("s1")).unwrap();
    drop((opened, connection));
    // The next start closes the intact open intent.
    assert_eq!(
        open_journal(dir.path()).startup_state.damaged_step_intents,
        UnreadableRows { count: 1, newest_row_ids: vec![1] }
    );
    assert_eq!(
        open_journal(dir.path()).startup_state.damaged_step_intents,
        UnreadableRows { count: 1, newest_row_ids: vec![1] }
    );
}
