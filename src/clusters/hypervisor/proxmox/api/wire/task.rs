//! Proxmox background tasks: their IDs (UPIDs) and exit statuses.
//!
//! A UPID contains the task's host, process, start time, type, guest and user, with the numbers in hex:
//! `UPID:pve1:000046C5:0002BBA8:6B0EEAB9:qmstart:101:root@pam!all:`.

use std::fmt;
use std::str::FromStr;

use defib_engine::time::UnixMs;
use serde::{Deserialize, Deserializer};

use super::lenient_deserialize::{LenientString, LenientU64, deserialize_each_element};

/// Maximum length of a UPID. Its longest parts are the names of a host and of a token.
const UPID_BYTES_MAX: usize = 512;

/// A parsed Proxmox task ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProxmoxTaskId {
    text: String,
    /// The host that runs the task.
    pub host: String,
    /// The start time, by that host's clock.
    pub started_at: UnixMs,
    /// The task type, such as `qmstart`, `qmreset` or `vzdump`.
    pub task_type: String,
    /// `None` if the task concerns the whole host, or several guests.
    pub guest_id: Option<u64>,
    /// The user who started the task, such as `root@pam` or `defib@pve!act`. Tasks from a host's boot or shutdown also
    /// appear as `root@pam`.
    pub user: String,
}

impl fmt::Display for ProxmoxTaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The text is not a valid UPID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid task ID (UPID)")]
pub struct ParseProxmoxTaskIdError;

impl FromStr for ProxmoxTaskId {
    type Err = ParseProxmoxTaskIdError;

    fn from_str(text: &str) -> Result<ProxmoxTaskId, ParseProxmoxTaskIdError> {
        let parts: Vec<&str> = text.split(':').take(10).collect();
        let &["UPID", host, pid, ticks, started, task_type, guest, user, ""] = parts.as_slice() else {
            return Err(ParseProxmoxTaskIdError);
        };
        let hex = |digits: &str| i64::from_str_radix(digits, 16).map_err(|_| ParseProxmoxTaskIdError);
        hex(pid)?;
        hex(ticks)?;
        let started_s = hex(started)?;
        let is_printable = text.chars().all(|character| character.is_ascii_graphic());
        if host.is_empty() || task_type.is_empty() || !is_printable || text.len() > UPID_BYTES_MAX {
            return Err(ParseProxmoxTaskIdError);
        }
        Ok(ProxmoxTaskId {
            text: text.to_owned(),
            host: host.to_owned(),
            started_at: UnixMs(started_s.saturating_mul(1_000)),
            task_type: task_type.to_owned(),
            guest_id: guest.parse().ok(),
            user: user.to_owned(),
        })
    }
}

/// A Proxmox background task.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "RawProxmoxTask")]
pub struct ProxmoxTask {
    pub upid: ProxmoxTaskId,
    /// `OK`, or an error message. `None` while the task is running.
    pub exit_status: Option<String>,
}

impl ProxmoxTask {
    /// Returns whether the task succeeded, or `None` while it is running.
    pub fn succeeded(&self) -> Option<bool> {
        self.exit_status.as_ref().map(|status| status == "OK" || status.starts_with("WARNINGS"))
    }
}

/// The tasks of a host, the newest first.
#[derive(Clone, Debug, Default)]
pub(in crate::hypervisor::proxmox::api) struct ProxmoxTaskList(
    pub(in crate::hypervisor::proxmox::api) Vec<ProxmoxTask>,
);

impl<'de> Deserialize<'de> for ProxmoxTaskList {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ProxmoxTaskList, D::Error> {
        let mut tasks = Vec::new();
        deserialize_each_element(deserializer, |row: RawProxmoxTask| tasks.extend(ProxmoxTask::try_from(row).ok()))?;
        Ok(ProxmoxTaskList(tasks))
    }
}

/// A row of a task list, with the exit status in `status`, or the response for one task, with it in `exitstatus`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RawProxmoxTask {
    upid: LenientString,
    status: LenientString,
    exitstatus: LenientString,
    endtime: LenientU64,
}

impl TryFrom<RawProxmoxTask> for ProxmoxTask {
    type Error = ParseProxmoxTaskIdError;

    fn try_from(row: RawProxmoxTask) -> Result<ProxmoxTask, ParseProxmoxTaskIdError> {
        let is_running = match &row.status.0 {
            Some(status) => status.eq_ignore_ascii_case("running"),
            None => row.endtime.0.is_none(),
        };
        let exit_status = row.exitstatus.0.or(row.status.0).unwrap_or_default();
        Ok(ProxmoxTask {
            upid: row.upid.0.unwrap_or_default().parse()?,
            exit_status: if is_running { None } else { Some(exit_status) },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_upid_fields() {
        let text = "UPID:pve1:000046C5:0002BBA8:6B0EEAB9:qmstart:101:root@pam!all:";
        let upid: ProxmoxTaskId = text.parse().unwrap();
        assert_eq!((upid.host.as_str(), upid.task_type.as_str(), upid.guest_id), ("pve1", "qmstart", Some(101)));
        assert_eq!((upid.user.as_str(), upid.started_at), ("root@pam!all", UnixMs(1_796_139_705_000)));
        assert_eq!(upid.to_string(), text);
        let host_task = "UPID:pve1:000046C5:0002BBA8A:6B0EEAB9:stopall::root@pam:".parse::<ProxmoxTaskId>().unwrap();
        assert_eq!((host_task.task_type.as_str(), host_task.guest_id), ("stopall", None));
    }

    #[test]
    fn rejects_malformed_upid() {
        for text in [
            "",
            "UPID",
            "UPID:pve1:1:1:1:qmstart:101:root@pam",
            "UPID:pve1:1:1:1:qmstart:101:root@pam:more",
            "UPID:pve1:x:1:1:qmstart:101:root@pam:",
            "UPID::1:1:1:qmstart:101:root@pam:",
            "UPID:pve1:1:1:1:qm start:101:root@pam:",
            "UPID:pve1:1:1:1:qmstart:101:root@pam\u{202e}:",
        ] {
            assert_eq!(text.parse::<ProxmoxTaskId>(), Err(ParseProxmoxTaskIdError), "{text}");
        }
        let long = format!("UPID:pve1:1:1:1:qmstart:101:{}:", "x".repeat(UPID_BYTES_MAX));
        assert!(long.parse::<ProxmoxTaskId>().is_err());
    }
}
