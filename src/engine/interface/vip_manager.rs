//! The program that moves the VIP, and its state on each node. kube-vip, keepalived and Talos share this model.

use std::collections::BTreeMap;

use crate::interface::settings::VipProvider;
use crate::observation::NodeName;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VipManagerStatus {
    /// Never a load balancer.
    pub provider: VipProvider,
    /// The nodes that run an API server.
    pub nodes: BTreeMap<NodeName, VipManagerOnNode>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VipManagerOnNode {
    pub state: VipManagerState,
    /// `None` if that is unknown, or the provider has no lease.
    pub renews_lease: Option<bool>,
    pub holds_address: Option<bool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum VipManagerState {
    Running,
    /// It has exited, or cannot start.
    Stopped,
    /// Other nodes have it, or had it.
    Missing,
    /// It runs, but the API server denies its requests.
    Denied,
    /// It runs, but leaves an expired lease alone, or keeps the address after it has lost the lease.
    Stuck,
    /// The node does not respond, or defib has no means to see the program.
    Unknown,
}

impl VipManagerState {
    pub fn is_failing(self) -> bool {
        !matches!(self, VipManagerState::Running | VipManagerState::Unknown)
    }

    /// The words after "kube-vip is".
    pub fn label(self) -> &'static str {
        match self {
            VipManagerState::Running => "running",
            VipManagerState::Stopped => "not running",
            VipManagerState::Missing => "missing",
            VipManagerState::Denied => "denied",
            VipManagerState::Stuck => "stuck",
            VipManagerState::Unknown => "unknown",
        }
    }
}
