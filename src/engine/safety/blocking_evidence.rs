//! What blocks a repair although defib may be unable to observe it again, such as the upgrade during which a node
//! froze. The journal keeps it, so that a restart of defib lifts no block.
//!
//! Nothing that permits a repair is kept, because it may have changed while defib was not running. A restored fact is
//! replaced by the next observation of its subject, and expires at the same time as in the earlier process.

use std::time::Duration;

use crate::observation::{ClusterApiState, ContainerExit, DiskError, LifecycleStage, NodeName, NodeProgram, ProbeKind};
use crate::safety::post_repair_regression::WatchedStep;
use crate::time::SignedMonotonicTime;

/// A time that advances with every probe is rounded up to this, so that it needs few writes and never expires early.
const ADVANCING_TIME_RESOLUTION_MS: i64 = 30_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockingFact {
    /// `None` for a fact about the whole cluster.
    pub node: Option<NodeName>,
    pub kind: FactKind,
    /// When the fact was last true, if it expires. Outside the engine, zero is the moment at which it was saved.
    pub at: SignedMonotonicTime,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FactKind {
    /// The node's last stage, in which it must not be reset or started.
    Stage(LifecycleStage),
    Cordoned,
    ForcesNewEtcdCluster,
    HeldVip,
    RejectedSetting(NodeProgram, String),
    DiskError(DiskError),
    ClusterApi(ClusterApiState),
    /// The API server could not use a working etcd.
    EtcdAccessFailure,
    /// The API server exited twice with this message.
    RepeatedExit(ContainerExit),
    /// The host of this name responded at the node's address.
    OtherHost(String),
    PoweredOff,
    MemberListChanged,
    VipMoved,
    /// A step on the node is watched for a regression. The time is the end of its run.
    RegressionCheck(WatchedStep),
    /// A run has repaired the node, and its finding may recur.
    Repaired {
        run_id: String,
        playbook: String,
    },
}

impl FactKind {
    /// Returns the probe that must end a fact which does not expire.
    pub(crate) fn probe(&self) -> Option<ProbeKind> {
        match self {
            FactKind::Stage(_) => Some(ProbeKind::LifecycleStage),
            FactKind::Cordoned => Some(ProbeKind::ControlPlaneObjects),
            FactKind::ForcesNewEtcdCluster => Some(ProbeKind::NodeServices),
            FactKind::HeldVip => Some(ProbeKind::Vip),
            FactKind::RejectedSetting(..) => Some(ProbeKind::ComponentReport),
            FactKind::DiskError(_) => Some(ProbeKind::KernelLog),
            _ => None,
        }
    }
}

impl BlockingFact {
    /// A fact that holds until another observation replaces it.
    pub(crate) fn lasting(node: &NodeName, kind: FactKind) -> BlockingFact {
        BlockingFact { node: Some(node.clone()), kind, at: SignedMonotonicTime(0) }
    }

    /// A fact whose time changes with every probe.
    pub(crate) fn expiring(node: &NodeName, kind: FactKind, at: SignedMonotonicTime) -> BlockingFact {
        let rounded = at.0.saturating_add(at.0.saturating_neg().rem_euclid(ADVANCING_TIME_RESOLUTION_MS));
        BlockingFact { node: Some(node.clone()), kind, at: SignedMonotonicTime(rounded) }
    }

    /// Returns the fact under the new names of its nodes.
    pub fn with_renamed_nodes(&self, new_name: impl Fn(&NodeName) -> NodeName) -> BlockingFact {
        let mut fact = BlockingFact { node: self.node.as_ref().map(&new_name), ..self.clone() };
        if let FactKind::RegressionCheck(step) = &mut fact.kind {
            step.nodes_mut().for_each(|node| *node = new_name(node));
        }
        fact
    }

    /// Converts the time to a clock that is ahead by `ahead` and behind by `behind`.
    pub(crate) fn on_clock(&self, ahead: Duration, behind: Duration) -> BlockingFact {
        BlockingFact { at: self.at.later_by(ahead).earlier_by(behind), ..self.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_advancing_time_is_rounded_up() {
        let rounded =
            |at| BlockingFact::expiring(&"cp1".to_owned(), FactKind::PoweredOff, SignedMonotonicTime(at)).at.0;
        assert_eq!([-30_001, -1, 0, 1, 30_000].map(rounded), [-30_000, 0, 0, 30_000, 30_000]);
    }
}
