//! The journal row for a change in a cluster. An older version reads it as an unknown kind and shows its `text`.

use defib_engine::observation::{self, ChangeKind};
use defib_engine::time::UnixMs;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A change in a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalChanged")]
pub struct ChangedBody {
    /// `workloads`, `member`, `configuration`, `version` or `task`.
    #[serde(rename = "sort")]
    pub kind: String,
    /// The affected node. `None` if any node may be affected.
    pub node: Option<String>,
    /// The earliest possible time of the change, Unix milliseconds.
    pub earliest_ms: i64,
    /// The latest possible time of the change, Unix milliseconds.
    pub latest_ms: i64,
    /// A description of the change.
    pub text: String,
}

impl From<&observation::ClusterChange> for ChangedBody {
    fn from(change: &observation::ClusterChange) -> ChangedBody {
        let kind = change.kind.name().to_owned();
        let node = change.node.clone();
        let text = change.text.clone();
        ChangedBody { kind, node, earliest_ms: change.earliest.0, latest_ms: change.latest.0, text }
    }
}

impl ChangedBody {
    /// Converts to the engine's type; `None` if this version does not know the kind.
    pub fn to_cluster_change(&self) -> Option<observation::ClusterChange> {
        let kind = ChangeKind::from_name(&self.kind)?;
        let node = self.node.clone();
        let text = self.text.clone();
        Some(observation::ClusterChange {
            kind,
            node,
            earliest: UnixMs(self.earliest_ms),
            latest: UnixMs(self.latest_ms),
            text,
        })
    }
}
