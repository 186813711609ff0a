//! The row of a change that somebody made in a cluster. An older program reads it as an unknown kind, and shows its
//! `text`.

use defib_engine::observation::{self, ChangeKind};
use defib_engine::time::UnixMs;
use serde::{Deserialize, Serialize};

/// A change in a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Changed {
    /// `workloads`, `member`, `configuration`, `version` or `task`.
    pub sort: String,
    /// The node that it concerns. `None`: it may concern all.
    pub node: Option<String>,
    /// It happened at this time or later, Unix milliseconds.
    pub earliest_ms: i64,
    /// It had happened by this time, Unix milliseconds.
    pub latest_ms: i64,
    /// In words.
    pub text: String,
}

impl From<&observation::ClusterChange> for Changed {
    fn from(one: &observation::ClusterChange) -> Changed {
        let (sort, node, text) = (one.kind.name().to_owned(), one.node.clone(), one.text.clone());
        Changed { sort, node, earliest_ms: one.earliest.0, latest_ms: one.latest.0, text }
    }
}

impl Changed {
    /// The change as the engine had it; `None` if this program does not know its sort.
    #[must_use]
    pub fn read(&self) -> Option<observation::ClusterChange> {
        let (sort, node, text) = (ChangeKind::from_name(&self.sort)?, self.node.clone(), self.text.clone());
        Some(observation::ClusterChange {
            kind: sort,
            node,
            earliest: UnixMs(self.earliest_ms),
            latest: UnixMs(self.latest_ms),
            text,
        })
    }
}
