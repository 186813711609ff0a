//! kill −9 before and after every batch that the daemon writes, and a write-ahead log cut at every frame.
//!
//! `run_daemon_process` takes the crash point, the virtual start time and the duration, and returns the fatal signal.
//! A reservation (step intent) is the journal row that is written before a repair step runs.

use std::collections::BTreeSet;
use std::path::Path;

use defib_engine::time::UnixMs;
use defib_journal::record_body::{RecordBody, TextBody};
use defib_journal::{Journal, JournalReader, StepIntentOutcome, WriteBatch, engine_output_to_rows};

use super::{
    FIRST_PROCESS_DURATION_S, KILLED_BY_SIGKILL, SECOND_PROCESS_DURATION_S, START_UNIX_MS, executed_step_count,
    run_daemon_process, run_daemon_with_operator_pause, step_outcomes,
};

/// A frame of the write-ahead log: its own header and one page. The log begins with a header of its own.
const WAL_FRAME_BYTES: usize = 24 + 4_096;
const WAL_HEADER_BYTES: usize = 32;

/// The stored kind of `RecordBody::ShuttingDown`.
const SHUTTING_DOWN_KIND: &str = "ending";

/// More batches than a process writes in 400 s. A process that writes more fails the test.
const MAX_BATCHES: u64 = 64;

#[test]
fn kill_at_every_batch_repeats_nothing_and_keeps_limits() {
    let mut boundaries = 0;
    for batch in 1..=MAX_BATCHES {
        let mut clean_exits = 0;
        for moment in ["before", "after"] {
            let dir = tempfile::tempdir().unwrap();
            let crash_point = format!("{moment}:{batch}");
            if run_daemon_process(dir.path(), &crash_point, 0, FIRST_PROCESS_DURATION_S).is_none() {
                clean_exits += 1;
                continue;
            }
            boundaries += 1;
            assert_invariants(dir.path(), &crash_point);
            // Killed again right after its start, while it writes the recovered state.
            assert_eq!(
                run_daemon_process(dir.path(), "after:1", FIRST_PROCESS_DURATION_S, FIRST_PROCESS_DURATION_S),
                KILLED_BY_SIGKILL,
                "{crash_point}"
            );
            assert_invariants(dir.path(), &crash_point);
            assert_eq!(
                run_daemon_process(dir.path(), "nowhere", 2 * FIRST_PROCESS_DURATION_S, SECOND_PROCESS_DURATION_S),
                None,
                "{crash_point}"
            );
            assert_invariants(dir.path(), &crash_point);
            assert!(step_outcomes(dir.path()).iter().all(Option::is_some), "{crash_point}: every step has an outcome");
        }
        if clean_exits == 2 {
            assert!(boundaries >= 10, "only {boundaries} boundaries in a process with a fault and a repair");
            return;
        }
    }
    panic!("a process writes more than {MAX_BATCHES} batches");
}

/// Asserts the invariants: the journal is readable; every step was reserved first, once; at most two per hour.
fn assert_invariants(dir: &Path, crash_point: &str) {
    let intents = JournalReader::open(&dir.join("journal")).unwrap().recent_step_intents(100).unwrap();
    assert_eq!(intents.unreadable_rows.count, 0, "{crash_point}");
    assert!(intents.rows.len() <= 2, "{crash_point}: {} reservations within an hour", intents.rows.len());
    let reserved: BTreeSet<String> = intents.rows.iter().map(|intent| intent.step_id.clone()).collect();
    let executed_steps = std::fs::read_to_string(dir.join("executed-steps")).unwrap_or_default();
    let steps: Vec<String> =
        executed_steps.lines().map(|line| line.split(' ').next().unwrap_or_default().to_owned()).collect();
    let distinct: BTreeSet<String> = steps.iter().cloned().collect();
    assert_eq!(distinct.len(), steps.len(), "{crash_point}: a step ran twice: {executed_steps}");
    assert!(distinct.is_subset(&reserved), "{crash_point}: a step ran without a reservation: {executed_steps}");
}

#[test]
fn a_pause_that_was_confirmed_outlives_every_crash() {
    let mut confirmed = 0;
    for batch in 1..=MAX_BATCHES {
        let dir = tempfile::tempdir().unwrap();
        // Paused while the cluster is healthy; the fault begins at 311 s.
        let pause_at_s = Some(200);
        let killed = run_daemon_with_operator_pause(
            dir.path(),
            &format!("after:{batch}"),
            0,
            FIRST_PROCESS_DURATION_S,
            pause_at_s,
        );
        // The child writes this file when it confirms the pause to the operator.
        let is_confirmed = dir.path().join("reply").exists();
        assert_eq!(run_daemon_process(dir.path(), "nowhere", FIRST_PROCESS_DURATION_S, FIRST_PROCESS_DURATION_S), None);
        if is_confirmed {
            confirmed += 1;
            assert_eq!(executed_step_count(dir.path()), 0, "killed after batch {batch}: paused until 3,800 s");
        }
        if killed.is_none() {
            assert!(confirmed >= 2, "the pause was confirmed before the last batch");
            return;
        }
    }
    panic!("a process writes more than {MAX_BATCHES} batches");
}

#[test]
fn truncated_wal_opens_with_its_complete_transactions() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path().join("journal");
    assert_eq!(run_daemon_process(temp.path(), "after-step", 0, FIRST_PROCESS_DURATION_S), KILLED_BY_SIGKILL);
    let opened = Journal::open(&dir, UnixMs(START_UNIX_MS)).unwrap();
    for number in 0..20 {
        let record = engine_output_to_rows::new_daemon_wide_record(
            RecordBody::ShuttingDown(TextBody { text: number.to_string() }),
            UnixMs(START_UNIX_MS),
        );
        super::random_kills::append_durably(
            &opened.journal,
            WriteBatch { records: vec![record], ..WriteBatch::default() },
        );
    }
    // Copies the files while the writer is still open, as a power cut would leave them.
    let log = std::fs::read(dir.join("journal.sqlite-wal")).unwrap();
    let frames = (log.len() - WAL_HEADER_BYTES) / WAL_FRAME_BYTES;
    assert!(frames >= 20, "{frames} frames");
    let mut previous_count = 0;
    for frame in 0..=frames {
        // Cuts at the frame boundary, and in the middle of the next frame.
        for extra in [0, WAL_FRAME_BYTES / 2] {
            let cut = tempfile::tempdir().unwrap();
            let end = (WAL_HEADER_BYTES + frame * WAL_FRAME_BYTES + extra).min(log.len());
            let copy = cut.path().join("journal");
            std::fs::create_dir(&copy).unwrap();
            std::fs::copy(dir.join("journal.sqlite"), copy.join("journal.sqlite")).unwrap();
            std::fs::write(copy.join("journal.sqlite-wal"), &log[..end]).unwrap();
            let opened = Journal::open(&copy, UnixMs(START_UNIX_MS)).unwrap_or_else(|error| {
                panic!("cut after frame {frame} and {extra} bytes: {error}");
            });
            // The reservation is already in the main database file. A longer WAL never shows fewer records.
            let steps: Vec<_> = opened.startup_state.intents.iter().map(|intent| intent.outcome).collect();
            assert_eq!(steps, [Some(StepIntentOutcome::Unknown)], "frame {frame}");
            drop(opened);
            let count = JournalReader::open(&copy)
                .unwrap()
                .recent_records(100, None, &[SHUTTING_DOWN_KIND])
                .unwrap()
                .rows
                .len();
            assert!(count >= previous_count, "frame {frame}: {count} after {previous_count}");
            previous_count = count;
        }
    }
    assert_eq!(previous_count, 20, "the complete WAL has every record");
}
