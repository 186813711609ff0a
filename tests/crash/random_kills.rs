//! kill −9 at arbitrary moments, repeatedly on the same journal: nothing that was acknowledged as durable is lost, and
//! no rate limit reservation (the step intent that is written before a repair step runs) is freed.
//!
//! A child writes as fast as it can, and logs the acknowledged writes next to the journal; its parent kills it some
//! milliseconds later. The next child opens the same journal and compares. `make kills` does this a thousand times, a
//! normal test run a few times.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use defib_engine::interface::record::{JournalRecord, RecordedCommand};
use defib_engine::time::UnixMs;
use defib_journal::{Journal, NewRecord, StepIntentRow, WriteBatch, engine_output_to_rows, restore};
use defib_system::clock::BootRelativeTime;

use super::START_UNIX_MS;

/// The number of kills in a normal test run.
const DEFAULT_KILL_COUNT: u64 = 12;
/// The longest life of a child after its start, in microseconds: some tens of batches.
const MAX_LIFETIME_US: u64 = 60_000;

fn current_boot() -> BootRelativeTime {
    BootRelativeTime { boot_id: "kills".to_owned(), uptime: Duration::from_secs(60) }
}

/// The child process: verifies the journal, prints what it found, and writes until it is killed.
#[test]
fn writer_process_main() {
    let Some(dir) = std::env::var_os("KILLS_DIR").map(PathBuf::from) else { return };
    let ack_path = dir.join("acknowledged-writes");
    let opened = Journal::open(&dir.join("journal"), UnixMs(START_UNIX_MS)).unwrap();
    let loaded = &opened.startup_state;
    assert_eq!((loaded.damaged_step_intents.count, loaded.damaged_records.count), (0, 0), "no row is damaged");
    assert!(loaded.interrupted_step_intents.len() <= 1, "the writer waits for each write");
    let saved = restore::load_saved_state(&opened, Some(&current_boot()));
    let reserved_run_ids: BTreeSet<&str> =
        saved.rate_limit_reservations.iter().map(|reservation| reservation.run_id.as_str()).collect();
    // Each line is an acknowledged write: `pause NUMBER`, or `reserved RUN_ID` for a rate limit reservation.
    let acks = std::fs::read_to_string(&ack_path).unwrap_or_default();
    let mut last_acked_pause = 0;
    for line in acks.lines() {
        match line.split_once(' ') {
            Some(("pause", number)) => last_acked_pause = number.parse().unwrap(),
            Some(("reserved", run_id)) => {
                assert!(reserved_run_ids.contains(run_id), "{run_id} was durable and is gone")
            }
            _ => {}
        }
    }
    let restored_pause =
        saved.per_cluster_pauses.get("prod").map_or(0, |pause| pause.value.reason.parse::<u64>().unwrap());
    assert!(restored_pause >= last_acked_pause, "pause {last_acked_pause} was durable, the newest is {restored_pause}");

    let mut ack_log = std::fs::OpenOptions::new().append(true).create(true).open(&ack_path).unwrap();
    println!("\nfound {}", reserved_run_ids.len());
    for number in loaded.last_run_numbers.get("prod").copied().unwrap_or(0) + 1.. {
        let run_id = format!("R-{number}");
        let intent = StepIntentRow {
            step_id: format!("prod/{run_id}/1"),
            run_id: run_id.clone(),
            cluster: "prod".to_owned(),
            playbook: "restart-kubelet".to_owned(),
            action: "restart-service kubelet".to_owned(),
            node: "cp1".to_owned(),
            risk_level: "service".to_owned(),
            reserved_at_ms: START_UNIX_MS,
            reserved_at_uptime: Some(current_boot()),
            ..StepIntentRow::default()
        };
        let expires_at = UnixMs(START_UNIX_MS + 3_600_000);
        let reason = number.to_string();
        let pause = JournalRecord::OperatorCommand {
            operator: "kim".to_owned(),
            command: RecordedCommand::Pause { reason, expires_at, applies_to_all_clusters: false },
        };
        let pause: NewRecord =
            engine_output_to_rows::to_row(&pause, "prod", UnixMs(START_UNIX_MS), Some(&current_boot()));
        let outcome = engine_output_to_rows::outcome_row(
            &defib_engine::interface::record::PlaybookStepId(format!("prod/{run_id}/1")),
            &defib_engine::interface::record::StepOutcome::Done("restarted".to_owned()),
            UnixMs(START_UNIX_MS),
        );
        append_durably(&opened.journal, WriteBatch { step_intents: vec![intent], ..WriteBatch::default() });
        // A single write: a line that the kill cut off would be mistaken for another run.
        ack_log.write_all(format!("reserved {run_id}\n").as_bytes()).unwrap();
        append_durably(&opened.journal, WriteBatch { records: vec![pause], ..WriteBatch::default() });
        ack_log.write_all(format!("pause {number}\n").as_bytes()).unwrap();
        append_durably(&opened.journal, WriteBatch { outcomes: vec![outcome], ..WriteBatch::default() });
    }
}

/// Writes, and waits until it is durable.
pub(super) fn append_durably(journal: &Journal, batch: WriteBatch) {
    let (sender, receiver) = channel();
    journal.append(batch, move |result| sender.send(result).unwrap());
    receiver.recv().unwrap().unwrap();
}

fn ack_count(dir: &Path) -> usize {
    std::fs::read_to_string(dir.join("acknowledged-writes")).map_or(0, |text| text.lines().count())
}

/// Starts a writer and kills it after `lifetime`, counted from its first acknowledged write if `await_first_ack` is
/// set. Returns how many reservations the writer found.
fn run_writer_and_kill_after(dir: &Path, lifetime: Duration, await_first_ack: bool) -> u64 {
    let before = ack_count(dir);
    let started = Instant::now();
    // Test names do not include the crate.
    let (_, writer_test) = concat!(module_path!(), "::writer_process_main").split_once("::").unwrap();
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", writer_test, "--nocapture"])
        .env("KILLS_DIR", dir)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok);
    let reservation_count = lines.filter_map(|line| line.strip_prefix("found ")?.parse().ok()).next();
    if reservation_count.is_some() {
        while await_first_ack && ack_count(dir) == before && started.elapsed() < Duration::from_secs(60) {
            std::thread::sleep(Duration::from_millis(1));
        }
        std::thread::sleep(lifetime);
    }
    child.kill().unwrap();
    child.wait().unwrap();
    let mut stderr = String::new();
    child.stderr.take().unwrap().read_to_string(&mut stderr).unwrap();
    assert!(reservation_count.is_some(), "the writer failed or did not run:\n{stderr}");
    reservation_count.unwrap_or_default()
}

#[test]
fn kills_lose_no_acknowledged_writes() {
    let temp = tempfile::tempdir().unwrap();
    let kills = std::env::var("KILLS").map_or(DEFAULT_KILL_COUNT, |text| text.parse().unwrap());
    let mut reservation_count = 0;
    for number in 0..kills {
        // The stride is coprime with the lifetime, so every instant gets its turn.
        let next = run_writer_and_kill_after(
            temp.path(),
            Duration::from_micros(number * 7_919 % MAX_LIFETIME_US),
            number % 2 == 0,
        );
        assert!(next >= reservation_count, "kill {number}: {next} reservations after {reservation_count}");
        reservation_count = next;
    }
    let acks = std::fs::read_to_string(temp.path().join("acknowledged-writes")).unwrap();
    println!("{kills} kills: {} writes were durable, {reservation_count} reservations are kept", acks.lines().count());
    assert!(
        reservation_count >= kills / 2,
        "only {reservation_count} reservations: every second writer completed a write"
    );
}
