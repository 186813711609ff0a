//! The journal row for a change in a cluster. An older version reads it as an unknown kind and shows its `text`.

use defib_engine::observation::{self, ClusterChangeKind};
use defib_engine::time::UnixMs;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A change in a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalChanged")]
pub struct ClusterChangeRecordBody {
    /// `workloads`, `member`, `configuration`, `version` or `task`.
    #[serde(rename = "sort")]
    pub kind: String,
    /// The affected node. `None` if any node may be affected.
    pub node: Option<String>,
    /// The earliest possible time of the change, Unix milliseconds.
    #[serde(rename = "earliest_ms")]
    pub earliest_at_ms: i64,
    /// The latest possible time of the change, Unix milliseconds.
    #[serde(rename = "latest_ms")]
    pub latest_at_ms: i64,
    /// A description of the change.
    pub text: String,
}

impl From<&observation::ClusterChange> for ClusterChangeRecordBody {
    fn from(change: &observation::ClusterChange) -> ClusterChangeRecordBody {
        let kind = change.kind.name().to_owned();
        let node = change.node.clone();
        let text = change.description.clone();
        ClusterChangeRecordBody {
            kind,
            node,
            earliest_at_ms: change.earliest_at.0,
            latest_at_ms: change.latest_at.0,
            text,
        }
    }
}

impl ClusterChangeRecordBody {
    /// Converts to the engine's type; `None` if this version does not know the kind.
    pub fn to_cluster_change(&self) -> Option<observation::ClusterChange> {
        let kind = ClusterChangeKind::from_name(&self.kind)?;
        let node = self.node.clone();
        let description = self.text.clone();
        Some(observation::ClusterChange {
            kind,
            node,
            earliest_at: UnixMs(self.earliest_at_ms),
            latest_at: UnixMs(self.latest_at_ms),
            description,
        })
    }
}
