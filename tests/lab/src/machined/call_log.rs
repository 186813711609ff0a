//! The call log of a simulated Talos API (machined): each request, its caller and its result. Tests read it to see what
//! defib did.
//!
//! One JSON object per line, in response order, written before the response is sent. Mutating calls are always logged;
//! of the others, only the first [`MAX_LOGGED_READS`].

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use serde::{Deserialize, Serialize};

/// Maximum number of read-only calls logged: about one day of calls from one defib instance, or 40 MB.
const MAX_LOGGED_READS: u64 = 200_000;

/// One logged Talos API call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TalosCallRecord {
    /// When the call arrived, in Unix milliseconds.
    #[serde(rename = "at_ms")]
    pub received_at_ms: u64,
    /// The node that received the call.
    pub node: String,
    /// The call, such as `ServiceRestart`.
    pub rpc: String,
    /// The subject of the call: a service, the `namespace/id` of a log, or empty.
    pub argument: String,
    /// The caller's roles, joined by commas.
    #[serde(rename = "role")]
    pub caller_roles: String,
    /// The caller's address and port.
    #[serde(rename = "peer")]
    pub caller_address: String,
    /// The control plane node that proxied the call, in which case `caller_roles` are those of the original caller.
    /// `None` for a direct call.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "through")]
    pub proxied_by: Option<String>,
    /// `OK`, or the gRPC code and message.
    #[serde(rename = "answer")]
    pub grpc_status: String,
    /// Whether the call may change something.
    #[serde(rename = "mutating")]
    pub is_mutating: bool,
}

/// An open call log.
#[derive(Debug)]
pub(super) struct TalosCallLog {
    state: Mutex<CallLogState>,
}

#[derive(Debug)]
struct CallLogState {
    file: File,
    read_call_count: u64,
}

impl TalosCallLog {
    /// Opens the log for appending.
    pub(super) fn open(path: &Path) -> std::io::Result<Self> {
        let file = OpenOptions::new().create(true).append(true).open(path)?;
        Ok(Self { state: Mutex::new(CallLogState { file, read_call_count: 0 }) })
    }

    pub(super) fn append(&self, call: &TalosCallRecord) -> std::io::Result<()> {
        let mut line = serde_json::to_vec(call)?;
        line.push(b'\n');
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if !call.is_mutating {
            state.read_call_count += 1;
            if state.read_call_count > MAX_LOGGED_READS {
                return Ok(());
            }
        }
        state.file.write_all(&line)
    }
}

/// Reads the calls in a log, in order. Skips a last line that is still being written.
pub(crate) fn read_call_log(path: &Path) -> std::io::Result<Vec<TalosCallRecord>> {
    let text = match std::fs::read_to_string(path) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        result => result?,
    };
    let complete = text.rfind('\n').map_or("", |end| &text[..end]);
    complete.lines().map(|line| serde_json::from_str(line).map_err(Into::into)).collect()
}
