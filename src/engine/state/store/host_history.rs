//! Remembers what an operator needs to know about the nodes' hypervisor hosts: the name of a host that no longer
//! responds, and which guests loaded a host that has since recovered.
//!
//! Memory is bounded: one name and one observation per node.

use std::time::Duration;

use crate::observation::{HypervisorHost, NodeName, Observation, ProbeData};
use crate::state::node_map::NodeMap;
use crate::time::MonotonicTime;

/// A host that uses this much of its CPU is busy. By default, the finding `host-busy` clears below it.
const BUSY_CPU_PERCENT: f64 = 75.0;
/// How long the guests that made a host busy are remembered.
const BUSY_SNAPSHOT_TTL: Duration = Duration::from_secs(3_600);

/// The hypervisor hosts, by node.
#[derive(Clone, Debug, Default)]
pub(crate) struct HostHistory {
    /// The last known host of each node.
    pub(crate) host_name_by_node: NodeMap<String>,
    /// The last time the host was busy with a guest whose CPU usage can be limited.
    last_busy_snapshot_by_node: NodeMap<(MonotonicTime, HypervisorHost)>,
}

impl HostHistory {
    /// Records one observation. The caller must pass observations in order.
    pub(crate) fn observe(&mut self, observation: &Observation) {
        let Some((node, probe_data)) = observation.node_and_data() else { return };
        let name = match probe_data {
            ProbeData::HypervisorVm(vm) => &vm.host,
            ProbeData::HypervisorHost(host) => {
                if host.cpu_percent >= Some(BUSY_CPU_PERCENT)
                    && host.busiest_guests.iter().any(|guest| guest.can_be_cpu_limited)
                {
                    self.last_busy_snapshot_by_node.insert(node.clone(), (observation.finished_at, (**host).clone()));
                }
                &host.name
            }
            _ => return,
        };
        if !name.is_empty() && self.host_name_by_node.get(node) != Some(name) {
            self.host_name_by_node.insert(node.clone(), name.clone());
        }
    }

    /// Returns the node's host as it was when last busy; `None` if it was not busy recently or the node has migrated
    /// since.
    pub(crate) fn host_when_last_busy(&self, node: &NodeName, now: MonotonicTime) -> Option<&HypervisorHost> {
        let (at, host) = self.last_busy_snapshot_by_node.get(node)?;
        let is_same_host = self.host_name_by_node.get(node) == Some(&host.name);
        if is_same_host && now.duration_since(*at) < BUSY_SNAPSHOT_TTL { Some(host) } else { None }
    }
}
