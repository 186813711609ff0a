//! Asynchronous Proxmox tasks. A request returns the task's unique ID (UPID), and its exit status gives the result.
//!
//! The history is bounded: the oldest tasks are dropped.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use serde_json::{Map, Value, json};

use crate::lab::now_unix_ms;
use crate::layout::LabHypervisorHost;

const MAX_TASKS: usize = 1000;
/// The PID of the first task.
const FIRST_PID: u64 = 20_000;
/// The exit status of a successful task.
const EXIT_OK: &str = "OK";

#[derive(Clone, Debug)]
pub(super) struct MockProxmoxTask {
    pub(super) upid: String,
    pub(super) host: LabHypervisorHost,
    /// Such as `qmstart`.
    kind: &'static str,
    pub(super) vm_id: u64,
    /// The user or token that started the task.
    pub(super) user: String,
    pid: u64,
    pub(super) started_at_unix_s: u64,
    /// The end time and the exit status.
    exit: Option<(u64, String)>,
    pub(super) log_lines: Vec<String>,
}

impl MockProxmoxTask {
    /// Returns the body of the task's status endpoint.
    pub(super) fn status_json(&self) -> Value {
        let mut row = self.base_row();
        let status = match &self.exit {
            Some((_, exit_status)) => {
                row.insert("exitstatus".to_owned(), json!(exit_status));
                "stopped"
            }
            None => "running",
        };
        row.insert("status".to_owned(), json!(status));
        row.into()
    }

    /// Returns the row for a host's task list.
    pub(super) fn host_task_list_row(&self) -> Value {
        let mut row = self.row_with_exit();
        row.entry("status").or_insert(json!("RUNNING"));
        row.into()
    }

    /// Returns the row for the cluster's task list, in which a running task has no status.
    pub(super) fn cluster_task_list_row(&self) -> Value {
        let mut row = self.row_with_exit();
        row.insert("saved".to_owned(), json!(if self.exit.is_some() { "1" } else { "0" }));
        row.into()
    }

    pub(super) fn has_ended(&self) -> bool {
        self.exit.is_some()
    }

    fn row_with_exit(&self) -> Map<String, Value> {
        let mut row = self.base_row();
        if let Some((ended_s, exit_status)) = &self.exit {
            row.insert("endtime".to_owned(), json!(ended_s));
            row.insert("status".to_owned(), json!(exit_status));
        }
        row
    }

    fn base_row(&self) -> Map<String, Value> {
        let mut row = Map::new();
        let (user, token) = self.user.split_once('!').map_or((self.user.as_str(), None), |(user, id)| (user, Some(id)));
        for (key, value) in [
            ("upid", json!(self.upid)),
            ("node", json!(self.host)),
            ("pid", json!(self.pid)),
            ("pstart", json!(self.pid)),
            ("starttime", json!(self.started_at_unix_s)),
            ("type", json!(self.kind)),
            ("id", json!(self.vm_id.to_string())),
            ("user", json!(user)),
        ] {
            row.insert(key.to_owned(), value);
        }
        if let Some(token) = token {
            row.insert("tokenid".to_owned(), json!(token));
        }
        row
    }
}

/// The task history, newest first.
#[derive(Default)]
pub(super) struct TaskHistory(Mutex<VecDeque<MockProxmoxTask>>);

impl TaskHistory {
    /// Records a new task and returns its UPID.
    pub(super) fn begin(&self, host: LabHypervisorHost, kind: &'static str, vm_id: u64, user: &str) -> String {
        let mut tasks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let pid = tasks.front().map_or(FIRST_PID, |newest| newest.pid + 1);
        let started_at_unix_s = now_unix_ms() / 1000;
        let upid = format!("UPID:{host}:{pid:08X}:{pid:08X}:{started_at_unix_s:08X}:{kind}:{vm_id}:{user}:");
        let user = user.to_owned();
        tasks.push_front(MockProxmoxTask {
            upid: upid.clone(),
            host,
            kind,
            vm_id,
            user,
            pid,
            started_at_unix_s,
            exit: None,
            log_lines: Vec::new(),
        });
        tasks.truncate(MAX_TASKS);
        upid
    }

    /// Records a task's result.
    pub(super) fn finish(&self, upid: &str, result: Result<(), String>) {
        let mut tasks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(task) = tasks.iter_mut().find(|task| task.upid == upid) {
            let exit_status = result.err().unwrap_or_else(|| EXIT_OK.to_owned());
            task.log_lines.push(if exit_status == EXIT_OK {
                "TASK OK".to_owned()
            } else {
                format!("TASK ERROR: {exit_status}")
            });
            task.exit = Some((now_unix_ms() / 1000, exit_status));
        }
    }

    pub(super) fn get(&self, upid: &str) -> Option<MockProxmoxTask> {
        self.all().into_iter().find(|task| task.upid == upid)
    }

    /// Returns all tasks, newest first.
    pub(super) fn all(&self) -> Vec<MockProxmoxTask> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renders_task_status_and_both_list_rows() {
        let tasks = TaskHistory::default();
        let upid = tasks.begin(LabHypervisorHost::Pve1, "qmreset", 101, "root@pam!all");
        assert!(
            upid.starts_with("UPID:pve1:00004E20:00004E20:") && upid.ends_with(":qmreset:101:root@pam!all:"),
            "{upid}"
        );
        let running = tasks.get(&upid).unwrap();
        assert_eq!(
            (&running.status_json()["status"], &running.host_task_list_row()["status"]),
            (&json!("running"), &json!("RUNNING"))
        );
        assert_eq!(running.cluster_task_list_row().get("status"), None);
        tasks.finish(&upid, Err("VM is locked (backup)".to_owned()));
        let finished = tasks.get(&upid).unwrap();
        let status = finished.status_json();
        assert_eq!((&status["status"], &status["exitstatus"]), (&json!("stopped"), &json!("VM is locked (backup)")));
        assert_eq!(
            (&status["user"], &status["tokenid"], &status["id"]),
            (&json!("root@pam"), &json!("all"), &json!("101"))
        );
        assert_eq!(finished.host_task_list_row()["status"], "VM is locked (backup)");
        assert_ne!(tasks.begin(LabHypervisorHost::Pve1, "qmreset", 101, "root@pam!all"), upid);
    }
}
