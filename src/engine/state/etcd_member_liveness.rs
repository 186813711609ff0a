//! Tracks since when each etcd member has been unresponsive, and whether the same process responded before.
//!
//! Bounded to one entry per node. `diagnosis` interprets the state.

use std::sync::LazyLock;

use crate::observation::{
    LifecycleStage, NodeName, Observation, ProbeAccessRoute, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome,
    TimeoutStage,
};
use crate::platform::systemd::ETCD_UNIT;
use crate::state::etcd_read_stalls::ReadStalls;
use crate::state::node_map::NodeMap;
use crate::time::MonotonicTime;

/// The liveness of every etcd member.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberLivenessTracker(NodeMap<MemberLiveness>);

/// The liveness of one etcd member.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberLiveness {
    /// The member has responded, and nothing since suggests a new process.
    pub(crate) has_current_process_responded: bool,
    /// The send time of the first request for which the member accepted the connection but did not respond.
    pub(crate) unresponsive_since: Option<MonotonicTime>,
    /// The send time of the first request to which not even the member's machine responded.
    pub(crate) machine_unreachable_since: Option<MonotonicTime>,
    /// Since when reads through the member have succeeded without interruption.
    pub(crate) serving_since: Option<MonotonicTime>,
    /// When defib last saw a closed port, a boot or a new process, unless the member has served a read since.
    pub(crate) last_down_at: Option<MonotonicTime>,
    process_start_time_s: Option<f64>,
    /// A read through the member has succeeded at this address.
    pub(crate) has_ever_served_read: bool,
    /// The member's port has accepted a connection at this address.
    pub(crate) has_ever_accepted_connection: bool,
    /// Whether the node's last service list had a systemd unit for etcd; `None` before the first list.
    pub(crate) has_systemd_unit: Option<bool>,
    pub(crate) read_stalls: ReadStalls,
}

impl MemberLivenessTracker {
    pub(crate) fn get(&self, node: &NodeName) -> &MemberLiveness {
        static UNOBSERVED: LazyLock<MemberLiveness> = LazyLock::new(MemberLiveness::default);
        self.0.get(node).unwrap_or_else(|| &UNOBSERVED)
    }

    /// Updates the liveness from one observation.
    pub(crate) fn record(&mut self, observation: &Observation) {
        let Some(node) = observation.target.node() else { return };
        let cluster_serving_since = self.0.values().filter_map(|member| member.serving_since).min();
        let state = self.0.get_or_default(node);
        state.read_stalls.record(observation, cluster_serving_since);
        // Keeps the start time of a condition while it holds.
        let since = |holds: bool, previous: Option<MonotonicTime>| {
            if holds { Some(previous.unwrap_or(observation.sent_at)) } else { None }
        };
        match (observation.kind, &observation.outcome) {
            (ProbeKind::EtcdStatus, ProbeOutcome::Failed(failure)) => {
                // A direct request timed out only after the TLS handshake, which the etcd process itself performs.
                let handshake_ok = *failure == ProbeFailure::Timeout(TimeoutStage::Response)
                    && observation.access_route == ProbeAccessRoute::NodeAddress;
                state.has_current_process_responded = handshake_ok
                    || state.has_current_process_responded && failure.proves_machine_up() && !failure.is_port_closed();
                if failure.is_port_closed() {
                    state.last_down_at = Some(observation.sent_at);
                }
                state.unresponsive_since = since(failure.is_process_unresponsive(), state.unresponsive_since);
                state.machine_unreachable_since = since(!failure.proves_machine_up(), state.machine_unreachable_since);
            }
            (ProbeKind::EtcdStatus, outcome) => {
                *state = MemberLiveness {
                    has_current_process_responded: matches!(outcome, ProbeOutcome::Succeeded(_)),
                    unresponsive_since: None,
                    machine_unreachable_since: None,
                    has_ever_accepted_connection: state.has_ever_accepted_connection || outcome.proves_machine_up(),
                    ..std::mem::take(state)
                };
            }
            (ProbeKind::EtcdReadLinearizable, outcome) => {
                state.serving_since = since(matches!(outcome, ProbeOutcome::Succeeded(_)), state.serving_since);
                state.has_ever_served_read |= state.serving_since.is_some();
                if state.serving_since.is_some() {
                    state.last_down_at = None;
                }
            }
            (_, ProbeOutcome::Succeeded(ProbeData::EtcdMetrics(metrics))) => {
                let previous = std::mem::replace(&mut state.process_start_time_s, metrics.process_start_time_s);
                if previous.zip(metrics.process_start_time_s).is_some_and(|(old, new)| new > old + 1.0) {
                    state.last_down_at = Some(observation.sent_at);
                }
            }
            (_, ProbeOutcome::Succeeded(ProbeData::LifecycleStage(LifecycleStage::Booting))) => {
                state.last_down_at = Some(observation.sent_at);
            }
            (_, ProbeOutcome::Succeeded(ProbeData::NodeServices(services))) => {
                state.has_current_process_responded &= services.etcd().is_none_or(|etcd| etcd.is_running());
                state.has_systemd_unit = Some(services.etcd().is_some_and(|etcd| etcd.id == ETCD_UNIT));
            }
            _ => {}
        }
    }
}
