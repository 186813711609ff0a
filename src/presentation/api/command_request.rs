//! The socket path, URL prefix and request body for commands to the daemon.

use std::path::{Path, PathBuf};

use defib_engine::interface::command::{GuidedRepair, GuidedRepairKind};
use serde::{Deserialize, Serialize};

/// The path under which the socket and the listener serve the API.
pub const API_PATH_PREFIX: &str = "/api/v1/";

/// The hint shown if the responding process does not know a configured cluster.
pub const RELOAD_CONFIG_HINT: &str = "run `defib reload` to load the current configuration";

/// The socket of the process that uses this journal.
pub fn control_socket_path(journal_dir: &Path) -> PathBuf {
    journal_dir.join("defib.sock")
}

/// An operator's command. Each field names the `defib` subcommands that use it; other commands leave it unset.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[serde(rename = "CommandRequest")]
pub struct OperatorCommandRequest {
    /// The cluster. `None` means all clusters (pause, resume), or the only configured one.
    pub cluster: Option<String>,
    /// The ID of the playbook run (approve). With `includes_follow_ups`, `None` means the only proposal.
    pub run: Option<String>,
    /// Also approve the follow-up runs that the proposal lists (approve).
    #[serde(rename = "all", skip_serializing_if = "std::ops::Not::not")]
    pub includes_follow_ups: bool,
    /// The reason (pause).
    pub reason: Option<String>,
    /// The duration in milliseconds (pause).
    #[serde(rename = "for_ms")]
    pub pause_duration_ms: Option<u64>,
    /// The playbook (ack, recover).
    pub playbook: Option<String>,
    /// The node (ack, recover, guided-repair).
    pub node: Option<String>,
    /// Accept that etcd serves older or other data, instead of acknowledging a playbook (ack).
    #[serde(rename = "etcd_data", skip_serializing_if = "std::ops::Not::not")]
    pub accepts_etcd_data: bool,
    /// The fingerprint of the plan that the operator saw (recover).
    #[serde(rename = "plan")]
    pub plan_fingerprint: Option<String>,
    /// Do not wait until the triggering finding has lasted for the playbook's `for` duration (recover).
    #[serde(rename = "waive_for")]
    pub skip_trigger_wait: bool,
    /// Ignore the rate limits (recover).
    #[serde(rename = "pass_limits")]
    pub ignore_limits: bool,
    /// The nodes that the operator declares failed (recover). Accepted only on the Unix socket.
    #[serde(rename = "declare_failed", skip_serializing_if = "Vec::is_empty")]
    pub declared_failed_nodes: Vec<String>,
    /// Only show what would be done (recover).
    #[serde(rename = "preview")]
    pub is_preview: bool,
    /// The flag of `defib recover` that selected the repair (guided-repair).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repair: Option<String>,
    /// Whether the repair was completed and verified. `None` when it starts (guided-repair).
    #[serde(rename = "succeeded", skip_serializing_if = "Option::is_none")]
    pub has_succeeded: Option<bool>,
    /// The duration in milliseconds of a session that outlasts a restart (dashboard).
    #[serde(rename = "session_ms", skip_serializing_if = "Option::is_none")]
    pub session_duration_ms: Option<u64>,
    /// List the sessions (dashboard).
    #[serde(rename = "list_sessions", skip_serializing_if = "std::ops::Not::not")]
    pub lists_sessions: bool,
    /// The ID of the session to end, or `all` (dashboard).
    #[serde(rename = "revoke", skip_serializing_if = "Option::is_none")]
    pub session_to_revoke: Option<String>,
}

impl OperatorCommandRequest {
    pub(crate) fn guided_repair(&self) -> Result<GuidedRepair, String> {
        let kind = self.repair.as_deref().and_then(GuidedRepairKind::from_name).ok_or("unknown repair")?;
        Ok(GuidedRepair { kind, node: self.node.clone(), has_succeeded: self.has_succeeded })
    }

    /// Parses a JSON object. Rejects a JSON array, whose positional values could change meaning in the next version.
    ///
    /// # Errors
    /// A message that explains why the body is not a valid command.
    pub fn parse(body: &[u8]) -> Result<OperatorCommandRequest, String> {
        if !body.trim_ascii_start().starts_with(b"{") {
            return Err("the body is not a JSON object".to_owned());
        }
        serde_json::from_slice(body).map_err(|error| error.to_string())
    }
}
