//! Reports events in the model for the output of `rehearse`.
//!
//! The events describe the model's true state, not what defib believes. Does not report what only a probe can show.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use defib_engine::observation::NodeName;
use defib_engine::time::HumanDuration;

use crate::ClusterModel;

/// The shortest kubelet back-off that is reported.
const MIN_REPORTED_BACK_OFF: Duration = Duration::from_secs(10);

/// An effect of a fault, or of its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ModelEvent {
    /// etcd has regained quorum with this leader; `None` if it has lost quorum.
    QuorumChanged(Option<NodeName>),
    /// A ready API server responds at the VIP again, on this node; `None` if none responds any more.
    VipApiAvailabilityChanged(Option<NodeName>),
    /// The node's kubelet backs off for this long before it restarts the API server.
    ApiserverBackOff(NodeName, Duration),
}

impl fmt::Display for ModelEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ModelEvent::QuorumChanged(Some(leader)) => write!(f, "etcd has quorum again; {leader} is the leader"),
            ModelEvent::QuorumChanged(None) => f.write_str("etcd has no leader, so writes fail"),
            ModelEvent::VipApiAvailabilityChanged(Some(holder)) => {
                write!(f, "the API accepts writes through the VIP (held by {holder})")
            }
            ModelEvent::VipApiAvailabilityChanged(None) => f.write_str("writes through the VIP fail"),
            ModelEvent::ApiserverBackOff(node, wait) => {
                write!(f, "the API server on {node} is in CrashLoopBackOff (next restart in {})", HumanDuration(*wait))
            }
        }
    }
}

/// Watches the model and reports what changes.
#[derive(Clone, Debug, Default)]
pub struct ModelChangeDetector {
    had_quorum: Option<bool>,
    was_api_served_at_vip: Option<bool>,
    reported_apiserver_back_offs: BTreeMap<NodeName, Duration>,
}

impl ModelChangeDetector {
    /// Returns what changed since the last call. The first call reports nothing.
    pub fn poll_events(&mut self, model: &ClusterModel) -> Vec<ModelEvent> {
        let mut events = Vec::new();
        let has_quorum = model.nodes.keys().any(|name| model.etcd.serves_linearizable_reads(name));
        if self.had_quorum.replace(has_quorum).is_some_and(|was| was != has_quorum) {
            let leader = if has_quorum { model.etcd.leader.clone() } else { None };
            events.push(ModelEvent::QuorumChanged(leader));
        }
        for (name, node) in &model.nodes {
            let length = match node.apiserver_back_off {
                Some((length, _)) if length >= MIN_REPORTED_BACK_OFF => length,
                _ => {
                    self.reported_apiserver_back_offs.remove(name);
                    continue;
                }
            };
            if self.reported_apiserver_back_offs.insert(name.clone(), length) != Some(length) {
                events.push(ModelEvent::ApiserverBackOff(name.clone(), length));
            }
        }
        let is_served = model.accepts_writes();
        if self.was_api_served_at_vip.replace(is_served).is_some_and(|was| was != is_served) {
            let holder = if is_served { model.vip.holder.clone() } else { None };
            events.push(ModelEvent::VipApiAvailabilityChanged(holder));
        }
        events
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::time::MonotonicTime;

    use super::*;
    use crate::fault::{Fault, FaultKind};
    use crate::vip::SimulatedVipProvider;

    #[test]
    fn reports_each_change_once() {
        let mut model = ClusterModel::healthy(3, SimulatedVipProvider::KubeVip, 1);
        let mut detector = ModelChangeDetector::default();
        model.advance_to(MonotonicTime(20_000));
        assert!(detector.poll_events(&model).is_empty() && detector.poll_events(&model).is_empty());
        for number in 1..=2 {
            model.inject_fault(&Fault { kind: FaultKind::HangEtcd, node: format!("cp{number}") });
        }
        model.advance_to(MonotonicTime(21_000));
        let events = detector.poll_events(&model);
        assert_eq!(events, [ModelEvent::QuorumChanged(None), ModelEvent::VipApiAvailabilityChanged(None)]);
        assert!(detector.poll_events(&model).is_empty());
    }
}
