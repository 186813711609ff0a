//! The answers to two questions about a node: may it go down now, and will it come back?

use std::collections::BTreeMap;

use crate::observation::NodeName;
use crate::reason::ReasonMessage;
use crate::time::MonotonicTime;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MaintenanceGate {
    /// When the oldest of the latest probes of etcd, the API servers and the VIP was sent.
    pub probed_since: Option<MonotonicTime>,
    pub nodes: BTreeMap<NodeName, NodeGate>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeGate {
    /// The checks of whether the cluster keeps working without the node.
    pub may_go_down: Vec<GateCheck>,
    /// The checks of whether the node works after a restart.
    pub will_come_back: Vec<GateCheck>,
    /// The node is the whole control plane, so the API is down while it is.
    pub causes_downtime: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GateCheck {
    /// The public name, in kebab-case.
    pub name: &'static str,
    pub outcome: GateOutcome,
    pub reason: ReasonMessage,
}

/// The result of a check. The worst comes last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GateOutcome {
    /// defib cannot read this on the cluster's distribution.
    NotChecked,
    Passed,
    Unknown,
    Failed,
}

impl GateOutcome {
    /// Returns the worst outcome of the checks.
    pub fn worst_of(checks: &[GateCheck]) -> GateOutcome {
        checks.iter().map(|check| check.outcome).max().unwrap_or(GateOutcome::Unknown)
    }
}
