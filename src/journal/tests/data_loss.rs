//! A journal that is removed, replaced, restored from an old copy, or writable by other users.
//!
//! A *step intent* is the row that defib writes before it executes a repair step.

use std::os::unix::fs::PermissionsExt;

use super::*;

fn file_mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn resets_directory_and_file_modes_to_private() {
    let dir = temp_journal_dir();
    let chmod = |path: &Path, bits| fs::set_permissions(path, fs::Permissions::from_mode(bits)).unwrap();
    let nested = dir.parent.path().join("a/b");
    drop(open_journal(&nested));
    for path in [&nested, dir.path()] {
        let opened = open_journal(path);
        write_batch(&opened.journal, record_batch(vec![test_record(0, NOW.0)])).unwrap();
        chmod(path, 0o777);
        fs::read_dir(path).unwrap().for_each(|entry| chmod(&entry.unwrap().path(), 0o666));
        drop(opened);
        let _opened = open_journal(path);
        assert_eq!(file_mode(path), 0o700);
        for entry in fs::read_dir(path).unwrap() {
            let path = entry.unwrap().path();
            assert_eq!(file_mode(&path), 0o600, "{}", path.display());
        }
    }
}

#[test]
fn rejects_symlink_owned_by_another_user() {
    let dir = temp_journal_dir();
    let victim = dir.parent.path().join("victim");
    fs::write(&victim, "precious").unwrap();
    let lock = dir.path().join("lock");
    std::os::unix::fs::symlink(&victim, &lock).unwrap();
    // Only root can change a file's owner.
    if std::os::unix::fs::lchown(&lock, Some(65_534), None).is_err() {
        return;
    }
    let error = Journal::open(dir.path(), NOW).unwrap_err();
    assert!(matches!(&error, JournalError::WrongOwner { path, owner_uid: 65_534 } if *path == lock), "{error}");
    assert_eq!(fs::read_to_string(&victim).unwrap(), "precious");
}

/// Opens a journal and writes one pause and one intent.
fn open_with_pause_and_step_intent(dir: &Path) -> OpenedJournal {
    let opened = open_journal(dir);
    let pause = NewRecord {
        body: RecordBody::from_kind_and_json("command", &json!({"command": "pause"})),
        ..test_record(0, NOW.0)
    };
    write_batch(&opened.journal, record_batch(vec![pause])).unwrap();
    write_batch(&opened.journal, step_intent_batch(vec![step_intent_row("s1", NOW.0)])).unwrap();
    opened
}

/// A named modification of a journal's files.
type FileTampering = (&'static str, fn(&Path));

const TAMPERINGS: [FileTampering; 9] = [
    ("the file is removed", |dir| fs::remove_file(dir.join(JOURNAL_FILE)).unwrap()),
    ("the file is emptied", |dir| fs::write(dir.join(JOURNAL_FILE), "").unwrap()),
    ("the file is truncated", |dir| {
        fs::OpenOptions::new().write(true).open(dir.join(JOURNAL_FILE)).unwrap().set_len(1_000).unwrap()
    }),
    ("the file is replaced", |dir| {
        let other_dir = self::temp_journal_dir();
        drop(open_journal(other_dir.path()));
        fs::rename(other_dir.path().join(JOURNAL_FILE), dir.join(JOURNAL_FILE)).unwrap();
    }),
    ("the file is a copy of itself", |dir| {
        fs::copy(dir.join(JOURNAL_FILE), dir.join("copy")).unwrap();
        fs::rename(dir.join("copy"), dir.join(JOURNAL_FILE)).unwrap();
    }),
    ("the WAL is removed", |dir| fs::remove_file(dir.join("journal.sqlite-wal")).unwrap()),
    ("the WAL index is removed", |dir| fs::remove_file(dir.join("journal.sqlite-shm")).unwrap()),
    ("the lock is removed", |dir| fs::remove_file(dir.join("lock")).unwrap()),
    ("the directory is moved", |dir| fs::rename(dir, dir.with_extension("moved")).unwrap()),
];

#[test]
fn writes_fail_after_files_are_removed_or_replaced() {
    for (case, tamper) in TAMPERINGS {
        let dir = temp_journal_dir();
        let opened = open_with_pause_and_step_intent(dir.path());
        tamper(dir.path());
        let error =
            write_batch(&opened.journal, step_intent_batch(vec![step_intent_row("s2", NOW.0)])).expect_err(case);
        assert!(error.requires_restart(), "{case}: {error}");
        write_batch(&opened.journal, record_batch(vec![test_record(0, NOW.0)])).expect_err(case);
        drop(opened);

        // The next start either recovers both durable entries or refuses to open until an operator intervenes.
        match Journal::open(dir.path(), NOW) {
            Ok(next) => {
                assert!(next.startup_state.intents.iter().any(|intent| intent.step_id == "s1"), "{case}");
                assert_eq!(next.startup_state.records_to_replay.len(), 1, "{case}");
            }
            Err(JournalError::DataLost { .. } | JournalError::Corrupt { .. }) => {}
            Err(error) => unreachable!("{case}: {error}"),
        }
    }
}

#[test]
fn lost_journal_requires_operator_acknowledgement() {
    let dir = temp_journal_dir();
    let outdated_copy = dir.parent.path().join("old");
    let file = dir.path().join(JOURNAL_FILE);
    drop(open_journal(dir.path()));
    fs::remove_file(&file).unwrap();
    drop(open_journal(dir.path()));
    drop(open_with_pause_and_step_intent(dir.path()));
    fs::copy(&file, &outdated_copy).unwrap();
    let opened = open_journal(dir.path());
    write_batch(&opened.journal, step_intent_batch(vec![step_intent_row("s2", NOW.0)])).unwrap();
    drop(opened);
    let current = fs::read(&file).unwrap();

    let assert_lost = |expected: &str| {
        let error = Journal::open(dir.path(), NOW).unwrap_err();
        let text = error.to_string();
        assert!(matches!(error, JournalError::DataLost { .. }) && text.contains(expected), "{text}");
        assert!(text.ends_with("defib ack --journal"), "{text}");
    };
    fs::copy(&outdated_copy, &file).unwrap();
    assert_lost("is an outdated copy (only 2 of 3 safety records)");
    fs::remove_file(&file).unwrap();
    assert_lost("is missing along with 3 safety records");
    assert!(matches!(JournalReader::open(dir.path()), Err(JournalError::DataLost { .. })));
    let moved = dir.path().with_extension("moved");
    fs::rename(dir.path(), &moved).unwrap();
    assert_lost("is missing");
    assert!(!dir.path().exists(), "the directory should not be recreated");
    fs::rename(&moved, dir.path()).unwrap();
    let other_dir = self::temp_journal_dir();
    drop(open_journal(other_dir.path()));
    fs::copy(other_dir.path().join(JOURNAL_FILE), &file).unwrap();
    assert_lost("was replaced by a different journal");

    // The current journal is accepted without an acknowledgement.
    fs::write(&file, &current).unwrap();
    assert_eq!(open_journal(dir.path()).startup_state.intents.len(), 2);
    assert_eq!(Journal::acknowledge_loss(dir.path(), NOW, "kim@ops1").unwrap(), None);

    // An operator can also continue without it, once. After that, the old copy is never accepted as the journal again.
    fs::copy(&outdated_copy, &file).unwrap();
    let loss = Journal::acknowledge_loss(dir.path(), NOW, "kim@ops1").unwrap();
    assert_eq!(loss, Some(JournalLoss::OutdatedCopy { found_records: 2, expected_records: 3 }));
    let opened = open_journal(dir.path());
    assert_eq!(opened.startup_state.intents.len(), 1);
    write_batch(&opened.journal, step_intent_batch(vec![step_intent_row("s3", NOW.0)])).unwrap();
    drop(opened);
    let page = JournalReader::open(dir.path()).unwrap().recent_records(1, None, &[LOSS_ACKNOWLEDGED_KIND]).unwrap();
    assert_eq!(page.rows[0].raw_body["by"], "kim@ops1");
    fs::write(&file, &current).unwrap();
    assert_lost("was replaced by a different journal");
}

#[test]
fn fails_if_high_water_mark_is_unreadable_or_unwritable() {
    let dir = temp_journal_dir();
    let mark_file = dir.parent.path().join("journal.mark");
    drop(open_with_pause_and_step_intent(dir.path()));
    let text = fs::read_to_string(&mark_file).unwrap();
    fs::write(&mark_file, "x").unwrap();
    let error = Journal::open(dir.path(), NOW).unwrap_err();
    assert!(error.to_string().contains("has a corrupt marker file"), "{error}");
    fs::write(&mark_file, text).unwrap();
    let opened = open_journal(dir.path());
    fs::remove_file(&mark_file).unwrap();
    fs::create_dir_all(mark_file.join("in the way")).unwrap();
    let error = write_batch(&opened.journal, step_intent_batch(vec![step_intent_row("s2", NOW.0)])).unwrap_err();
    assert!(matches!(error, JournalError::HighWaterMarkUnwritable { .. }), "{error}");
    drop(opened);
    assert!(Journal::open(dir.path(), NOW).is_err());
}
