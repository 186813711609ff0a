//! Tests the writer: one per directory, atomic batches, a bounded queue and a full disk.
//!
//! A *step intent* is the row that defib writes before it executes a repair step.

use super::*;

#[test]
fn every_acknowledged_batch_survives_a_crash() {
    let live = temp_journal_dir();
    let opened = open_journal(live.path());
    for number in 0..200 {
        write_batch(&opened.journal, record_batch(vec![test_record(number, NOW.0)])).unwrap();
    }
    let copy = copy_as_after_crash(live.path());
    let page = JournalReader::open(copy.path()).unwrap().recent_records(1_000, None, &[]).unwrap();
    assert_eq!(page.rows.len(), 200);
}

#[test]
fn batches_are_atomic_and_fail_independently() {
    let dir = temp_journal_dir();
    let opened = open_journal(dir.path());
    write_batch(&opened.journal, step_intent_batch(vec![step_intent_row("s1", NOW.0)])).unwrap();
    let (sender, replies) = mpsc::channel();
    let duplicate = WriteBatch {
        records: vec![test_record(7, NOW.0)],
        ..step_intent_batch(vec![step_intent_row("s2", NOW.0), step_intent_row("s1", NOW.0)])
    };
    let batches = [
        record_batch(vec![test_record(1, NOW.0)]),
        step_outcome_batch("nothing"),
        record_batch(vec![test_record(2, NOW.0)]),
        duplicate,
        step_outcome_batch("s1"),
    ];
    for (number, batch) in batches.into_iter().enumerate() {
        let sender = sender.clone();
        opened.journal.append(batch, move |result| sender.send((number, result.is_ok())).unwrap());
    }
    drop(opened);
    drop(sender);
    let results: Vec<_> = replies.iter().collect();
    assert_eq!(results, [(0, true), (1, false), (2, true), (3, false), (4, true)]);
    let reader = JournalReader::open(dir.path()).unwrap();
    assert_eq!(reader.recent_records(10, None, &[]).unwrap().rows.len(), 2);
    assert_eq!(reader.recent_step_intents(10).unwrap().rows.len(), 1);
}

#[test]
fn full_queue_returns_error_without_blocking() {
    let dir = temp_journal_dir();
    let opened = open_journal(dir.path());
    let (unblock_writer, unblocked) = mpsc::channel::<()>();
    let (started, started_rx) = mpsc::channel();
    opened.journal.append(record_batch(vec![test_record(0, NOW.0)]), move |_| {
        started.send(()).unwrap();
        unblocked.recv().unwrap();
    });
    started_rx.recv().unwrap();
    let (sender, replies) = mpsc::channel();
    for number in 0..300 {
        let sender = sender.clone();
        opened
            .journal
            .append(record_batch(vec![test_record(number, NOW.0)]), move |result| sender.send(result).unwrap());
    }
    unblock_writer.send(()).unwrap();
    drop(opened);
    drop(sender);
    let (ok, full): (Vec<_>, Vec<_>) = replies.iter().partition(Result::is_ok);
    // The queue holds 256 batches.
    assert_eq!((ok.len(), full.len()), (256, 44));
    assert!(full.iter().all(|result| matches!(result, Err(JournalError::QueueFull(256)))));
}

#[test]
fn full_disk_rejects_whole_batches_and_keeps_earlier_ones() {
    let dir = temp_journal_dir();
    let opened = open_with_limits(dir.path(), NOW, RetentionLimits { max_pages: 40, ..RetentionLimits::default() });
    let large = || NewRecord { body: raw_body("finding", json!("x".repeat(3_000))), ..test_record(0, NOW.0) };
    let mut written = 0;
    let error = loop {
        let step = format!("s{written}");
        let batch = WriteBatch { records: vec![large()], ..step_intent_batch(vec![step_intent_row(&step, NOW.0)]) };
        match write_batch(&opened.journal, batch) {
            Ok(()) => written += 1,
            Err(error) => break error,
        }
        assert!(written < 100);
    };
    let JournalError::Sqlite { source, .. } = &error else { unreachable!("{error:?}") };
    assert_eq!(source.sqlite_error_code(), Some(rusqlite::ErrorCode::DiskFull));
    drop(opened);
    // With space available again, the journal works and contains nothing of the rejected batch.
    let opened = open_journal(dir.path());
    assert_eq!(opened.startup_state.intents.len(), written);
    write_batch(&opened.journal, record_batch(vec![large()])).unwrap();
}

#[test]
fn rejects_oversized_body_and_truncates_long_detail() {
    let dir = temp_journal_dir();
    let opened = open_journal(dir.path());
    let body = raw_body("finding", json!("x".repeat(writer::MAX_BODY_BYTES)));
    let result = write_batch(&opened.journal, record_batch(vec![NewRecord { body, ..test_record(0, NOW.0) }]));
    assert!(matches!(result, Err(JournalError::RecordTooLarge { .. })));
    write_batch(&opened.journal, step_intent_batch(vec![step_intent_row("s1", NOW.0)])).unwrap();
    let long = StepOutcomeRow {
        step_id: "s1".to_owned(),
        outcome: StepIntentOutcome::Failed,
        detail: "ä".repeat(5_000),
        ended_at_ms: NOW.0,
    };
    write_batch(&opened.journal, WriteBatch { outcomes: vec![long], ..WriteBatch::default() }).unwrap();
    drop(opened);
    assert_eq!(open_journal(dir.path()).startup_state.intents[0].outcome_detail.as_deref().unwrap().len(), 4_096);
}

#[test]
fn second_writer_is_rejected_with_lock_holder_pid() {
    let dir = temp_journal_dir();
    let opened = open_journal(dir.path());
    let error = Journal::open(dir.path(), NOW).unwrap_err();
    assert!(matches!(error, JournalError::Locked { pid: Some(pid), .. } if pid == std::process::id()));
    assert!(error.to_string().ends_with(&format!("is in use by process {}", std::process::id())));
    drop(opened);
    open_journal(dir.path());
}

#[test]
fn querying_lock_holder_reports_writer_and_never_blocks_it() {
    let dir = temp_journal_dir();
    assert_eq!(writer_pid(dir.path()), None);
    let opened = open_journal(dir.path());
    assert_eq!(writer_pid(dir.path()), Some(std::process::id()));
    drop(opened);
    assert_eq!(writer_pid(dir.path()), None);
    let (stop, stopped) = mpsc::channel::<()>();
    std::thread::scope(|scope| {
        let path = dir.path();
        scope.spawn(move || {
            while !matches!(stopped.try_recv(), Err(mpsc::TryRecvError::Disconnected)) {
                let _pid = writer_pid(path);
            }
        });
        for _ in 0..20 {
            drop(open_journal(path));
        }
        drop(stop);
    });
}

#[test]
fn rejected_records_that_are_in_effect_are_saved_later_in_order() {
    let dir = temp_journal_dir();
    let opened = open_journal(dir.path());
    let write = |kind: &str, body: Value| {
        let body = RecordBody::from_kind_and_json(kind, &body);
        write_batch(&opened.journal, record_batch(vec![NewRecord { at_ms: NOW.0, cluster: "lab".to_owned(), body }]))
    };
    let saboteur = Connection::open(dir.path().join(JOURNAL_FILE)).unwrap();
    saboteur.execute_batch("CREATE TRIGGER full BEFORE INSERT ON record BEGIN SELECT RAISE(ABORT, ''); END").unwrap();
    for (kind, body) in [
        ("command", json!({"command": "pause"})),
        ("command", json!({"command": "recover"})),
        ("finding", json!({"finding": "vip-lost"})),
        (RUN_END_KIND, json!({"run": "R-1"})),
        (RUN_END_KIND, json!({"run": "R-2", "left": {"playbook": "restart-kubelet"}})),
        (REGRESSION_KIND, json!({"run": "R-3"})),
    ] {
        write(kind, body).unwrap_err();
    }
    saboteur.execute_batch("DROP TRIGGER full").unwrap();
    write("command", json!({"command": "resume"})).unwrap();
    write_batch(&opened.journal, WriteBatch::default()).unwrap();
    let rows = JournalReader::open(dir.path()).unwrap().recent_records(10, None, &[]).unwrap().rows;
    let saved = rows.iter().rev().map(|row| row.raw_body["command"].as_str().or(row.body.run_id()).unwrap());
    assert_eq!(Vec::from_iter(saved), ["pause", "R-2", "R-3", "resume"]);
}
