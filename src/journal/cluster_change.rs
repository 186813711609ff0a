//! The journal row for a change in a cluster. An older version reads it as an unknown kind and shows its `text`.

use defib_engine::observation::{self, ChangeScope, ClusterChangeKind, NodeProgram, Transition};
use defib_engine::time::UnixMs;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A change in a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalChanged")]
pub struct ClusterChangeRecordBody {
    /// `workloads`, `webhook`, `member`, `configuration`, `setting`, `version`, `boot`, `vm-stop`, `host-restart` or
    /// `task`.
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
    /// The only program that the change can affect, or `nothing`. Absent if it may affect any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub affects: Option<String>,
    /// What changed, and its version, keyword or short checksum before and after. Absent if that is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transition: Option<[String; 3]>,
}

const AFFECTS_NOTHING: &str = "nothing";

impl From<&observation::ClusterChange> for ClusterChangeRecordBody {
    fn from(change: &observation::ClusterChange) -> ClusterChangeRecordBody {
        ClusterChangeRecordBody {
            kind: change.kind.name().to_owned(),
            node: change.node.clone(),
            earliest_at_ms: change.earliest_at.0,
            latest_at_ms: change.latest_at.0,
            text: change.description.clone(),
            affects: match change.scope {
                ChangeScope::Anything => None,
                ChangeScope::Program(program) => Some(program.name().to_owned()),
                ChangeScope::Nothing => Some(AFFECTS_NOTHING.to_owned()),
            },
            transition: change.transition.clone().map(|Transition { subject, before, after }| [subject, before, after]),
        }
    }
}

impl ClusterChangeRecordBody {
    /// Converts to the engine's type; `None` if this version does not know the kind.
    pub fn to_cluster_change(&self) -> Option<observation::ClusterChange> {
        let affects = self.affects.as_deref();
        let scope = match affects.and_then(NodeProgram::from_name) {
            Some(program) => ChangeScope::Program(program),
            None if affects == Some(AFFECTS_NOTHING) => ChangeScope::Nothing,
            None => ChangeScope::Anything,
        };
        Some(observation::ClusterChange {
            kind: ClusterChangeKind::from_name(&self.kind)?,
            node: self.node.clone(),
            earliest_at: UnixMs(self.earliest_at_ms),
            latest_at: UnixMs(self.latest_at_ms),
            description: self.text.clone(),
            scope,
            transition: self.transition.clone().map(|[subject, before, after]| Transition { subject, before, after }),
        })
    }
}
