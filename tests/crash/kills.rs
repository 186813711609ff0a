//! kill −9 at any moment, again and again on one journal that is never anew: nothing that was answered as durable is
//! lost, and no reservation returns.
//!
//! A child writes as fast as it can, and notes beside the journal what was answered; its parent kills it some
//! milliseconds later. The next child opens the same journal and compares. `make kills` does it a thousand times, each
//! test run a few.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use defib::clock::BootTime;
use defib::journal::{IntentRow, Journal, NewRecord, WriteBatch, records, restore};
use defib_engine::record::{JournalRecord, RecordedCommand};
use defib_engine::time::UnixMs;

use super::BASE_MS;

/// In each test run.
const KILLS: u64 = 12;
/// The longest life of a child after its start, in microseconds: some tens of batches.
const LIFE_US: u64 = 60_000;

fn now() -> BootTime {
    BootTime { id: "kills".to_owned(), uptime: Duration::from_secs(60) }
}

/// One that is restarted for ever: checks what it finds, says so, and writes until it is killed.
#[test]
fn as_writer() {
    let Some(folder) = std::env::var_os("KILLS_FOLDER").map(PathBuf::from) else { return };
    let answered_in = folder.join("answered");
    let opened = Journal::open(&folder.join("journal"), UnixMs(BASE_MS)).unwrap();
    let memory = &opened.memory;
    assert_eq!((memory.damaged_intents.count, memory.damaged_records.count), (0, 0), "no row is damaged");
    assert!(memory.interrupted.len() <= 1, "it waits for each answer");
    let saved = restore::load_saved_state(&opened, Some(&now()));
    let spent: BTreeSet<&str> = saved.reservations.iter().map(|one| one.run.as_str()).collect();
    let answered = std::fs::read_to_string(&answered_in).unwrap_or_default();
    let mut paused = 0;
    for line in answered.lines() {
        match line.split_once(' ') {
            Some(("pause", number)) => paused = number.parse().unwrap(),
            Some(("spent", run)) => assert!(spent.contains(run), "{run} was durable and is gone"),
            _ => {}
        }
    }
    let reason = saved.pauses.get("prod").map_or(0, |pause| pause.value.reason.parse::<u64>().unwrap());
    assert!(reason >= paused, "pause {paused} was durable, the newest is {reason}");

    let mut note = std::fs::OpenOptions::new().append(true).create(true).open(&answered_in).unwrap();
    println!("\nfound {}", spent.len());
    for number in memory.last_run.get("prod").copied().unwrap_or(0) + 1.. {
        let run = format!("R-{number}");
        let intent = IntentRow {
            step: format!("prod/{run}/1"),
            run: run.clone(),
            cluster: "prod".to_owned(),
            playbook: "restart-kubelet".to_owned(),
            action: "restart-service kubelet".to_owned(),
            node: "cp1".to_owned(),
            class: "service".to_owned(),
            reserved_at_ms: BASE_MS,
            reserved_boot: Some(now()),
            ..IntentRow::default()
        };
        let (until, reason) = (UnixMs(BASE_MS + 3_600_000), number.to_string());
        let pause = JournalRecord::Command {
            operator: "kim".to_owned(),
            command: RecordedCommand::Pause { reason, until, all_clusters: false },
        };
        let pause: NewRecord = records::to_row(&pause, "prod", UnixMs(BASE_MS), Some(&now()));
        let ended = records::outcome_row(
            &defib_engine::record::StepId(format!("prod/{run}/1")),
            &defib_engine::record::StepOutcome::Done("restarted".to_owned()),
            UnixMs(BASE_MS),
        );
        append(&opened.journal, WriteBatch { intents: vec![intent], ..WriteBatch::default() });
        // In one piece: a note that was cut off by the kill would be taken for another run.
        note.write_all(format!("spent {run}\n").as_bytes()).unwrap();
        append(&opened.journal, WriteBatch { records: vec![pause], ..WriteBatch::default() });
        note.write_all(format!("pause {number}\n").as_bytes()).unwrap();
        append(&opened.journal, WriteBatch { outcomes: vec![ended], ..WriteBatch::default() });
    }
}

/// Writes, and waits until it is durable.
pub(super) fn append(journal: &Journal, batch: WriteBatch) {
    let (answer, answered) = channel();
    journal.append(batch, move |result| answer.send(result).unwrap());
    answered.recv().unwrap().unwrap();
}

fn answers(folder: &Path) -> usize {
    std::fs::read_to_string(folder.join("answered")).map_or(0, |text| text.lines().count())
}

/// Starts a writer and kills it after this time, which begins with its first answer where that is waited for; how many
/// reservations it found.
fn kill_after(folder: &Path, life: Duration, answered: bool) -> u64 {
    let (before, began) = (answers(folder), Instant::now());
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "kills::as_writer", "--nocapture"])
        .env("KILLS_FOLDER", folder)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok);
    let found = lines.filter_map(|line| line.strip_prefix("found ")?.parse().ok()).next();
    if found.is_some() {
        while answered && answers(folder) == before && began.elapsed() < Duration::from_secs(60) {
            std::thread::sleep(Duration::from_millis(1));
        }
        std::thread::sleep(life);
    }
    child.kill().unwrap();
    child.wait().unwrap();
    let mut complained = String::new();
    child.stderr.take().unwrap().read_to_string(&mut complained).unwrap();
    assert!(found.is_some(), "the writer failed by itself:\n{complained}");
    found.unwrap_or_default()
}

#[test]
fn a_journal_whose_writer_is_killed_again_and_again_loses_and_refills_nothing() {
    let room = tempfile::tempdir().unwrap();
    let kills = std::env::var("KILLS").map_or(KILLS, |text| text.parse().unwrap());
    let mut found = 0;
    for number in 0..kills {
        // Every moment of a life has its turn: a step that shares no factor with it.
        let next = kill_after(room.path(), Duration::from_micros(number * 7_919 % LIFE_US), number % 2 == 0);
        assert!(next >= found, "kill {number}: {next} reservations after {found}");
        found = next;
    }
    let answered = std::fs::read_to_string(room.path().join("answered")).unwrap();
    println!("{kills} kills: {} answers were durable, {found} reservations are kept", answered.lines().count());
    assert!(found >= kills / 2, "only {found} reservations: every other writer had an answer");
}
