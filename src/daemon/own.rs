//! Reports defib's own state to the engine twice a second: how late its timers run, and whether an operator's pause
//! file lies beside the journal (`touch journal/pause`; its first line is the reason).
//!
//! A separate thread looks for the file, because the disk may hang. If the disk does not answer within two seconds,
//! defib pauses too: otherwise nobody could stop it with that file.

use std::path::{Path, PathBuf};
use std::time::Duration;

use defib_engine::event::{EngineEvent, ObserverHealth};
use tokio::sync::mpsc;

use crate::clock::Clock;
use crate::journal::{Journal, heartbeat};

const FILE: &str = "pause";
/// This is the largest error of a gap in the dashboard's strips.
const ALIVE_EVERY: Duration = Duration::from_secs(5);
const EVERY: Duration = Duration::from_millis(500);
/// The most bytes that are read of the file.
const BYTES_MAX: u64 = 256;
/// The timeout for the disk.
const LOOK_WITHIN: Duration = Duration::from_secs(2);

/// Gives signs of life beside the journal for as long as the process lives.
pub(super) async fn live(journal: PathBuf) {
    loop {
        let folder = journal.clone();
        match tokio::task::spawn_blocking(move || heartbeat::touch(&folder)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::debug!(%error, "no sign of life could be given"),
            Err(_) => return,
        }
        tokio::time::sleep(ALIVE_EVERY).await;
    }
}

/// Reports until the loop has ended.
pub(super) async fn watch(journal: PathBuf, clock: Clock, events: mpsc::Sender<EngineEvent>) {
    let (mut told, mut late) = (None, Duration::ZERO);
    let mut looking = None;
    loop {
        let folder = journal.clone();
        // One check at a time, however long the disk hangs.
        let mut look = looking.take().unwrap_or_else(|| tokio::task::spawn_blocking(move || pause_file(&folder)));
        let pause_file = match tokio::time::timeout(LOOK_WITHIN, &mut look).await {
            Ok(Ok(pause_file)) => pause_file,
            Ok(Err(_)) => return,
            Err(_) => {
                looking = Some(look);
                Some(format!(
                    "its disk does not say whether the file is there ({} s without an answer)",
                    LOOK_WITHIN.as_secs()
                ))
            }
        };
        let health = ObserverHealth { timer_lag: late, pause_file };
        // Every timer is a few milliseconds late, so small changes are not reported.
        let news = told.as_ref().is_none_or(|old: &ObserverHealth| {
            old.pause_file != health.pause_file || old.timer_lag.abs_diff(health.timer_lag) > Duration::from_millis(20)
        });
        if news && events.send(EngineEvent::ObserverHealth(health.clone())).await.is_err() {
            return;
        }
        if news {
            told = Some(health);
        }
        let asleep = clock.tick();
        tokio::time::sleep(EVERY).await;
        late = clock.tick().since(asleep).saturating_sub(EVERY);
        if events.is_closed() {
            return;
        }
    }
}

/// The first line of the pause file; `None` if there is no such file. A file that cannot be read, or is not a regular
/// file, pauses, too.
pub(super) fn pause_file(journal: &Path) -> Option<String> {
    let file = journal.join(FILE);
    if file.symlink_metadata().is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound) {
        return None;
    }
    if file.metadata().is_ok_and(|found| !found.is_file()) {
        return Some("no reason given: it is no regular file".to_owned());
    }
    let bytes = match crate::file::read_limited(&file, BYTES_MAX) {
        Ok(bytes) => bytes,
        Err(error) => return Some(format!("the file cannot be read: {error}")),
    };
    let text = crate::file::decode_text(&bytes).unwrap_or_else(|readable| readable);
    let first = text.lines().next().unwrap_or_default().trim();
    Some(if first.is_empty() { "no reason given" } else { first }.to_owned())
}

/// How often an unusable journal is tried again.
const TRY_JOURNAL_EVERY: Duration = Duration::from_secs(10);

/// Ends when this journal can be used again; never if `journal` is `None`. A disk that hangs blocks only its own
/// thread.
pub(super) async fn journal_returns(journal: Option<PathBuf>, clock: Clock) {
    let Some(journal) = journal else { return std::future::pending().await };
    let (returned, waits) = tokio::sync::oneshot::channel();
    let tries = move || {
        while !returned.is_closed() {
            std::thread::sleep(TRY_JOURNAL_EVERY);
            if Journal::open(&journal, clock.now().wall).is_ok() {
                let _ = returned.send(());
                return;
            }
        }
    };
    let trying = std::thread::Builder::new().name("journal-try".to_owned()).spawn(tries);
    if trying.is_err() || waits.await.is_err() {
        std::future::pending::<()>().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pipe_in_its_place_pauses_and_holds_nobody_up() {
        let folder = tempfile::tempdir().unwrap();
        let pipe = folder.path().join(FILE);
        assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        assert!(pause_file(folder.path()).unwrap().contains("no regular file"));
        std::fs::remove_file(&pipe).unwrap();
        std::fs::write(&pipe, "racks").unwrap();
        assert_eq!(pause_file(folder.path()).unwrap(), "racks");
    }

    #[test]
    fn a_touched_file_pauses_and_says_why() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(pause_file(folder.path()), None);
        std::fs::write(folder.path().join(FILE), "").unwrap();
        assert_eq!(pause_file(folder.path()).unwrap(), "no reason given");
        std::fs::write(folder.path().join(FILE), "moving racks\nuntil noon\n").unwrap();
        assert_eq!(pause_file(folder.path()).unwrap(), "moving racks");
        std::fs::write(folder.path().join(FILE), vec![0xff; 10_000]).unwrap();
        assert!(pause_file(folder.path()).unwrap().len() < 1_000);
        std::fs::remove_file(folder.path().join(FILE)).unwrap();
        std::os::unix::fs::symlink("nowhere", folder.path().join(FILE)).unwrap();
        assert!(pause_file(folder.path()).unwrap().contains("cannot be read"), "a link to nowhere pauses all the same");
    }
}
