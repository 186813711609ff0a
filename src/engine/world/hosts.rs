//! What a person needs to know of the nodes' hosts after defib saw it: the name of a host that no longer answers, and
//! who used a host that is calm again.
//!
//! Bounded: one name and one observation for each node.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::observation::{Facts, HypervisorHost, NodeName, Observation, Seen};
use crate::time::Tick;

/// A host that uses this much of its CPU is busy: `host-busy` clears below that by default.
const BUSY_FROM_PERCENT: f64 = 75.0;
/// Who made a host busy is remembered for this long.
const REMEMBERED_FOR: Duration = Duration::from_secs(3_600);

/// The hosts, by node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Hosts {
    /// The last known host of each node.
    pub(crate) names: BTreeMap<NodeName, String>,
    /// The last time that it was busy with a guest that may be limited.
    busy: BTreeMap<NodeName, (Tick, HypervisorHost)>,
}

impl Hosts {
    /// Folds one observation in. The caller keeps the observations in order.
    pub(crate) fn fold(&mut self, observation: &Observation) {
        let (Some(node), Seen::Healthy(facts)) = (observation.target.node(), &observation.seen) else { return };
        let name = match facts {
            Facts::HypervisorVm(vm) => &vm.host,
            Facts::HypervisorHost(host) => {
                if host.cpu_percent >= Some(BUSY_FROM_PERCENT) && host.guests.iter().any(|guest| guest.can_be_limited) {
                    self.busy.insert(node.clone(), (observation.at, (**host).clone()));
                }
                &host.name
            }
            _ => return,
        };
        if !name.is_empty() && self.names.get(node) != Some(name) {
            self.names.insert(node.clone(), name.clone());
        }
    }

    /// The node's host as it was when it was last busy; `None`: it was not lately, or the node has moved since.
    pub(crate) fn when_busy(&self, node: &NodeName, now: Tick) -> Option<&HypervisorHost> {
        let (at, host) = self.busy.get(node)?;
        (now.since(*at) < REMEMBERED_FOR && self.names.get(node) == Some(&host.name)).then_some(host)
    }
}
