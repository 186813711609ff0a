//! The program that moves the VIP, in the API and in the status grid.

use std::collections::BTreeMap;

use defib_engine::interface::vip_manager::{VipManagerOnNode, VipManagerState, VipManagerStatus};
use defib_engine::reason::join_with_and;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::status_cell::NOT_MONITORED;
use super::{ClusterStateJson, HealthLevel, StatusCell};

/// The program that moves the VIP among the nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "VipManager")]
pub struct VipManagerJson {
    /// `kube-vip`, `keepalived` or `Talos VIP`.
    pub provider: String,
    /// Its state on each node that runs an API server.
    pub nodes: BTreeMap<String, VipManagerOnNodeJson>,
}

/// The VIP's manager on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "VipManagerOnNode")]
pub struct VipManagerOnNodeJson {
    /// Whether it works.
    pub state: VipManagerStateJson,
    /// Whether it renews kube-vip's lease, or null if that is unknown or there is no lease.
    pub renews_lease: Option<bool>,
    /// Whether the node has the address, or null if that is unknown.
    pub holds_address: Option<bool>,
}

/// Whether the VIP's manager works on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "VipManagerState", rename_all = "kebab-case")]
pub enum VipManagerStateJson {
    /// It runs, and has no known fault.
    Running,
    /// It has exited, or cannot start.
    Stopped,
    /// The node does not have it.
    Missing,
    /// The API server denies its requests.
    Denied,
    /// It leaves an expired lease alone, or keeps the address without the lease.
    Stuck,
    /// defib cannot see it.
    Unknown,
}

const STATES: [(VipManagerState, VipManagerStateJson); 5] = [
    (VipManagerState::Running, VipManagerStateJson::Running),
    (VipManagerState::Stopped, VipManagerStateJson::Stopped),
    (VipManagerState::Missing, VipManagerStateJson::Missing),
    (VipManagerState::Denied, VipManagerStateJson::Denied),
    (VipManagerState::Stuck, VipManagerStateJson::Stuck),
];

impl From<&VipManagerStatus> for VipManagerJson {
    fn from(status: &VipManagerStatus) -> VipManagerJson {
        let to_json = |&VipManagerOnNode { state, renews_lease, holds_address }| {
            let known = STATES.into_iter().find(|(own, _)| *own == state);
            let state = known.map_or(VipManagerStateJson::Unknown, |(_, json)| json);
            VipManagerOnNodeJson { state, renews_lease, holds_address }
        };
        let nodes = status.nodes.iter().map(|(name, node)| (name.clone(), to_json(node))).collect();
        VipManagerJson { provider: status.provider.program_name().to_owned(), nodes }
    }
}

impl VipManagerJson {
    fn nodes_where(&self, condition: impl Fn(&VipManagerOnNodeJson) -> bool) -> Vec<&String> {
        self.nodes.iter().filter(|(_, node)| condition(node)).map(|(name, _)| name).collect()
    }

    pub(super) fn address_holders(&self) -> Vec<&String> {
        self.nodes_where(|node| node.holds_address == Some(true))
    }
}

impl ClusterStateJson {
    /// Returns the name of the VIP's manager, and its state on all nodes. A finding decides whether a fault matters.
    pub fn vip_manager_cell(&self) -> Option<(&str, StatusCell)> {
        let manager = self.vip_manager.as_ref()?;
        let nodes_in = |state| manager.nodes_where(|node| node.state == state);
        let mut faults = STATES.into_iter().filter(|(state, _)| state.is_failing());
        let cell = match (faults.find(|(_, json)| !nodes_in(*json).is_empty()), &manager.address_holders()[..]) {
            (Some((state, json)), _) => {
                let label = format!("{} on {}", state.label(), join_with_and(&nodes_in(json)));
                StatusCell::new(HealthLevel::Risk, &label, "")
            }
            _ if nodes_in(VipManagerStateJson::Running).is_empty() => {
                StatusCell::new(HealthLevel::Unknown, NOT_MONITORED, "defib cannot see it on any node")
            }
            // Behind a load balancer, the cell of the VIP names no node.
            (_, [holder]) if self.vip_holder.is_none() => {
                StatusCell::new(HealthLevel::Healthy, &format!("ok on {holder}"), "")
            }
            _ => StatusCell::new(HealthLevel::Healthy, "ok", ""),
        };
        Some((&manager.provider, cell))
    }
}
