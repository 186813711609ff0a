//! The contents of a row that records an operator command.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An operator command. Each kind of command has only some of the keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalCommand")]
pub struct OperatorCommandRecordBody {
    /// The operator who issued it.
    #[serde(rename = "by")]
    pub operator: String,
    /// The kind of command.
    #[serde(rename = "command")]
    pub command_kind: OperatorCommandKind,
    /// The reason (pause).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// When the pause ends, Unix milliseconds (pause).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "until_ms")]
    pub pause_until_ms: Option<i64>,
    /// The command applied to all clusters (pause). `None` if an older version did not record this, so it may have.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "all")]
    pub applies_to_all_clusters: Option<bool>,
    /// The run that the command started (recover).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "run")]
    pub started_run_id: Option<String>,
    /// The playbook (ack, recover).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub playbook: Option<String>,
    /// The node (ack, recover, guided-repair).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The playbook's `for` was skipped (recover).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "waive_for")]
    pub skip_trigger_wait: Option<bool>,
    /// The time windows of the limits were skipped (recover).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "pass_limits")]
    pub ignore_rate_limits: Option<bool>,
    /// The flag of `defib recover` that selected the repair, such as `restore-etcd` (guided-repair).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repair: Option<String>,
    /// Whether the repair was completed and verified. Absent when it starts (guided-repair).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "succeeded")]
    pub has_succeeded: Option<bool>,
    /// The host's boot ID at that time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "boot")]
    pub boot_id: Option<String>,
    /// The time since that boot, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "boot_ms")]
    pub uptime_ms: Option<u64>,
}

/// The kinds of command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "JournalOrder")]
pub enum OperatorCommandKind {
    /// Automatic runs are suspended for a limited time.
    Pause,
    /// The pause has ended.
    Resume,
    /// An operator acknowledged what a playbook left unresolved on a node.
    Ack,
    /// An operator accepted that etcd serves older or other data.
    AcceptEtcdData,
    /// A repair through the operator's own login started or ended.
    GuidedRepair,
    /// A run was started.
    Recover,
    /// A value that this version does not recognize.
    #[serde(untagged)]
    #[schemars(title = "from a newer version")]
    Other(String),
}

impl Default for OperatorCommandKind {
    /// The key is missing, or cannot be read.
    fn default() -> OperatorCommandKind {
        OperatorCommandKind::Other(String::new())
    }
}
