//! A heartbeat file beside the journal, which the daemon touches every few seconds. After a process was killed, the
//! next one reads the file's modification time to learn how long it ran, so the gap in the journal is not mistaken for
//! a healthy cluster.
//!
//! The file is deliberately not synced: a lost heartbeat makes the gap longer, never shorter.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use super::permissions;

const HEARTBEAT_FILE: &str = "alive";

/// Writes a heartbeat. May block on the disk.
///
/// # Errors
/// Returns the I/O error.
pub fn write_heartbeat(dir: &Path) -> std::io::Result<()> {
    permissions::open_owner_only(&dir.join(HEARTBEAT_FILE))?.set_modified(SystemTime::now())
}

/// Returns the time of the last heartbeat in Unix milliseconds; `None` if there is none.
pub fn last_heartbeat_at_ms(dir: &Path) -> Option<i64> {
    let modified = std::fs::metadata(dir.join(HEARTBEAT_FILE)).ok()?.modified().ok()?;
    i64::try_from(modified.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_back_heartbeat_or_none() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(last_heartbeat_at_ms(dir.path()), None);
        write_heartbeat(dir.path()).unwrap();
        let first = last_heartbeat_at_ms(dir.path()).unwrap();
        let now = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap();
        assert!((now - 60_000..=now + 1_000).contains(&first), "{first} {now}");
        write_heartbeat(dir.path()).unwrap();
        assert!(last_heartbeat_at_ms(dir.path()).unwrap() >= first);
    }
}
