//! kill −9 before and after every batch that a run writes, and a write-ahead log cut at every frame.

use std::collections::BTreeSet;
use std::path::Path;

use defib::journal::body::{RecordBody, TextBody};
use defib::journal::{IntentOutcome as Row, Journal, JournalReader, WriteBatch, records};
use defib_engine::time::UnixMs;

use super::{BASE_MS, FIRST_S, KILLED, SECOND_S, calls, outcomes, run_child, run_paused_child};

/// A frame of the write-ahead log: its own header and one page. The log begins with a header of its own.
const FRAME_BYTES: usize = 24 + 4_096;
const LOG_HEADER_BYTES: usize = 32;

/// More batches than a run of 400 s writes; a run that writes more says so by a failed test.
const BATCHES_MAX: u64 = 64;

#[test]
fn killed_at_every_batch_it_repeats_nothing_and_refills_nothing() {
    let mut boundaries = 0;
    for batch in 1..=BATCHES_MAX {
        let mut survived = 0;
        for moment in ["before", "after"] {
            let folder = tempfile::tempdir().unwrap();
            let crash = format!("{moment}:{batch}");
            if run_child(folder.path(), &crash, 0, FIRST_S).is_none() {
                survived += 1;
                continue;
            }
            boundaries += 1;
            check(folder.path(), &crash);
            // Dead again right after its start, while it writes what it found.
            assert_eq!(run_child(folder.path(), "after:1", FIRST_S, FIRST_S), KILLED, "{crash}");
            check(folder.path(), &crash);
            assert_eq!(run_child(folder.path(), "nowhere", 2 * FIRST_S, SECOND_S), None, "{crash}");
            check(folder.path(), &crash);
            assert!(outcomes(folder.path()).iter().all(Option::is_some), "{crash}: what was open is settled");
        }
        if survived == 2 {
            assert!(boundaries >= 10, "only {boundaries} boundaries in a run that falls ill and acts");
            return;
        }
    }
    panic!("a run writes more than {BATCHES_MAX} batches");
}

/// What holds at every moment: the journal can be read; every call was reserved before, once; two an hour at most.
fn check(folder: &Path, crash: &str) {
    let intents = JournalReader::open(&folder.join("journal")).unwrap().intents(100).unwrap();
    assert_eq!(intents.unreadable.count, 0, "{crash}");
    assert!(intents.rows.len() <= 2, "{crash}: {} reservations within an hour", intents.rows.len());
    let reserved: BTreeSet<String> = intents.rows.iter().map(|intent| intent.step.clone()).collect();
    let called = std::fs::read_to_string(folder.join("calls")).unwrap_or_default();
    let steps: Vec<String> = called.lines().map(|line| line.split(' ').next().unwrap_or_default().to_owned()).collect();
    let distinct: BTreeSet<String> = steps.iter().cloned().collect();
    assert_eq!(distinct.len(), steps.len(), "{crash}: a step was carried out twice: {called}");
    assert!(distinct.is_subset(&reserved), "{crash}: a step was carried out that nobody reserved: {called}");
}

#[test]
fn a_pause_that_was_confirmed_outlives_every_crash() {
    let mut confirmed = 0;
    for batch in 1..=BATCHES_MAX {
        let folder = tempfile::tempdir().unwrap();
        // Paused while all is well; it falls ill at 311 s.
        let killed = run_paused_child(folder.path(), &format!("after:{batch}"), 0, FIRST_S, Some(200));
        let told = folder.path().join("reply").exists();
        assert_eq!(run_child(folder.path(), "nowhere", FIRST_S, FIRST_S), None);
        if told {
            confirmed += 1;
            assert_eq!(calls(folder.path()), 0, "killed after batch {batch}: paused until 3,800 s");
        }
        if killed.is_none() {
            assert!(confirmed >= 2, "the pause was confirmed before the last batch");
            return;
        }
    }
    panic!("a run writes more than {BATCHES_MAX} batches");
}

#[test]
fn a_log_that_ends_anywhere_opens_with_what_was_whole() {
    let room = tempfile::tempdir().unwrap();
    let folder = room.path().join("journal");
    assert_eq!(run_child(room.path(), "started", 0, FIRST_S), KILLED);
    let opened = Journal::open(&folder, UnixMs(BASE_MS)).unwrap();
    for number in 0..20 {
        let record =
            records::process_record(RecordBody::ShuttingDown(TextBody { text: number.to_string() }), UnixMs(BASE_MS));
        super::kills::append(&opened.journal, WriteBatch { records: vec![record], ..WriteBatch::default() });
    }
    // As a power cut would leave it: the writer lives.
    let log = std::fs::read(folder.join("journal.sqlite-wal")).unwrap();
    let frames = (log.len() - LOG_HEADER_BYTES) / FRAME_BYTES;
    assert!(frames >= 20, "{frames} frames");
    let mut seen = 0;
    for frame in 0..=frames {
        // At the border, and in the middle of the next frame.
        for extra in [0, FRAME_BYTES / 2] {
            let cut = tempfile::tempdir().unwrap();
            let end = (LOG_HEADER_BYTES + frame * FRAME_BYTES + extra).min(log.len());
            let copy = cut.path().join("journal");
            std::fs::create_dir(&copy).unwrap();
            std::fs::copy(folder.join("journal.sqlite"), copy.join("journal.sqlite")).unwrap();
            std::fs::write(copy.join("journal.sqlite-wal"), &log[..end]).unwrap();
            let opened = Journal::open(&copy, UnixMs(BASE_MS)).unwrap_or_else(|error| {
                panic!("cut after frame {frame} and {extra} bytes: {error}");
            });
            // A reservation never stands in the log alone, and a longer log never shows less.
            let steps: Vec<_> = opened.memory.intents.iter().map(|intent| intent.outcome).collect();
            assert_eq!(steps, [Some(Row::Unknown)], "frame {frame}");
            drop(opened);
            let told = JournalReader::open(&copy).unwrap().recent_records(100, None, &["ending"]).unwrap().rows.len();
            assert!(told >= seen, "frame {frame}: {told} after {seen}");
            seen = told;
        }
    }
    assert_eq!(seen, 20, "the whole log holds them all");
}
