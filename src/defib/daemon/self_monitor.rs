//! Reports defib's own health to the engine twice a second: how late its timers and probes are, and whether a pause
//! file exists next to the journal (`touch journal/pause`; the first line is the reason).
//!
//! The file is checked on a separate thread, because the disk may hang. If the disk does not respond within two
//! seconds, defib pauses too, since the file could not stop it otherwise.

use std::path::{Path, PathBuf};
use std::time::Duration;

use defib_engine::interface::event::{DefibProcessHealth, EngineEvent};
use defib_journal::{Journal, heartbeat};
use defib_system::clock::Clock;
use defib_system::scheduling_delay;
use tokio::sync::mpsc;

const PAUSE_FILE: &str = "pause";
/// The heartbeat file records when defib last ran. Gaps in the dashboard's timelines are accurate to this interval.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
const MAX_PAUSE_FILE_BYTES: u64 = 256;
const DISK_TIMEOUT: Duration = Duration::from_secs(2);

/// Updates the heartbeat file next to the journal for as long as the process runs.
pub(super) async fn keep_heartbeat_file_updated(journal_dir: PathBuf) {
    loop {
        let dir = journal_dir.clone();
        match tokio::task::spawn_blocking(move || heartbeat::write_heartbeat(&dir)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::debug!(%error, "failed to update the heartbeat file"),
            Err(_) => return,
        }
        tokio::time::sleep(HEARTBEAT_INTERVAL).await;
    }
}

/// Sends health reports until the main loop exits.
pub(super) async fn report_own_health(journal_dir: PathBuf, clock: Clock, events: mpsc::Sender<EngineEvent>) {
    let mut last_sent = None;
    let mut timer_lag = Duration::ZERO;
    let mut pending_check = None;
    loop {
        let dir = journal_dir.clone();
        // One check at a time, however long the disk hangs.
        let mut check =
            pending_check.take().unwrap_or_else(|| tokio::task::spawn_blocking(move || read_pause_file(&dir)));
        let pause_reason_from_file = match tokio::time::timeout(DISK_TIMEOUT, &mut check).await {
            Ok(Ok(pause_reason_from_file)) => pause_reason_from_file,
            Ok(Err(_)) => return,
            Err(_) => {
                pending_check = Some(check);
                Some(format!(
                    "cannot check for the pause file because the disk did not respond within {} s",
                    DISK_TIMEOUT.as_secs()
                ))
            }
        };
        let health = DefibProcessHealth { timer_lag, pause_reason_from_file };
        // Every timer is a few milliseconds late, so small changes are not reported.
        let changed = last_sent.as_ref().is_none_or(|old: &DefibProcessHealth| {
            old.pause_reason_from_file != health.pause_reason_from_file
                || old.timer_lag.abs_diff(health.timer_lag) > Duration::from_millis(20)
        });
        if changed {
            if events.send(EngineEvent::DefibProcessHealth(health.clone())).await.is_err() {
                return;
            }
            last_sent = Some(health);
        }
        let sleep_start = clock.monotonic_now();
        tokio::time::sleep(REPORT_INTERVAL).await;
        let own_lag = clock.monotonic_now().duration_since(sleep_start).saturating_sub(REPORT_INTERVAL);
        timer_lag = own_lag.max(scheduling_delay::take_max_probe_start_delay());
        if events.is_closed() {
            return;
        }
    }
}

/// The first line of the pause file; `None` if there is no such file. A file that cannot be read, or is not a regular
/// file, also pauses defib.
pub(super) fn read_pause_file(journal_dir: &Path) -> Option<String> {
    let file = journal_dir.join(PAUSE_FILE);
    if file.symlink_metadata().is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound) {
        return None;
    }
    if file.metadata().is_ok_and(|metadata| !metadata.is_file()) {
        return Some("no reason given (not a regular file)".to_owned());
    }
    let bytes = match defib_system::input_file::read_with_size_limit(&file, MAX_PAUSE_FILE_BYTES) {
        Ok(bytes) => bytes,
        Err(error) => return Some(format!("cannot read the pause file ({error})")),
    };
    let text = defib_system::input_file::decode_utf8_or_utf16(&bytes).unwrap_or_else(|readable| readable);
    let first = text.lines().next().unwrap_or_default().trim();
    Some(if first.is_empty() { "no reason given" } else { first }.to_owned())
}

const JOURNAL_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Completes when the journal is usable again, and never if `journal_dir` is `None`. A hanging disk blocks only the
/// retry thread.
pub(super) async fn wait_until_journal_usable(journal_dir: Option<PathBuf>, clock: Clock) {
    let Some(journal_dir) = journal_dir else { return std::future::pending().await };
    let (ready_tx, ready_rx) = tokio::sync::oneshot::channel();
    let retry = move || {
        while !ready_tx.is_closed() {
            std::thread::sleep(JOURNAL_RETRY_INTERVAL);
            if Journal::open(&journal_dir, clock.now().wall).is_ok() {
                let _ = ready_tx.send(());
                return;
            }
        }
    };
    let spawned = std::thread::Builder::new().name("journal-try".to_owned()).spawn(retry);
    if spawned.is_err() || ready_rx.await.is_err() {
        std::future::pending::<()>().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fifo_as_pause_file_pauses_without_blocking() {
        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join(PAUSE_FILE);
        assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        assert!(read_pause_file(dir.path()).unwrap().contains("not a regular file"));
        std::fs::remove_file(&pipe).unwrap();
        std::fs::write(&pipe, "racks").unwrap();
        assert_eq!(read_pause_file(dir.path()).unwrap(), "racks");
    }

    #[test]
    fn pause_file_gives_its_first_line_as_reason() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(read_pause_file(dir.path()), None);
        std::fs::write(dir.path().join(PAUSE_FILE), "").unwrap();
        assert_eq!(read_pause_file(dir.path()).unwrap(), "no reason given");
        std::fs::write(dir.path().join(PAUSE_FILE), "moving racks\nuntil noon\n").unwrap();
        assert_eq!(read_pause_file(dir.path()).unwrap(), "moving racks");
        std::fs::write(dir.path().join(PAUSE_FILE), vec![0xff; 10_000]).unwrap();
        assert!(read_pause_file(dir.path()).unwrap().len() < 1_000);
        std::fs::remove_file(dir.path().join(PAUSE_FILE)).unwrap();
        std::os::unix::fs::symlink("nowhere", dir.path().join(PAUSE_FILE)).unwrap();
        assert!(
            read_pause_file(dir.path()).unwrap().contains("cannot read the pause file"),
            "a dangling symlink must also pause defib"
        );
    }
}
