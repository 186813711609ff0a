//! Repeats the infrequent probes ahead of schedule: while their counters are abnormal, once a server that did not
//! answer them is back, and while the power state of a node is in doubt.

use std::time::Duration;

use super::{ClusterEngine, ObservationState, PollContext};
use crate::interface::event::PollOutput;
use crate::observation::{Observation, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome};
use crate::state::store::ObservationStore;
use crate::state::view::ProbeLookup;
use crate::time::MonotonicTime;

const KINDS: [ProbeKind; 4] =
    [ProbeKind::ApiserverCounters, ProbeKind::ServiceAccountKeys, ProbeKind::NodeCounters, ProbeKind::MachineMetrics];
/// An API server that has just become ready first serves the clients that were waiting for it.
const DELAY_AFTER_READY: Duration = Duration::from_secs(1);
const MIN_RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// For a node that responds although it was off. An agent that fails keeps its schedule, so that a BMC does not lock
/// the account.
const CONTRADICTED_POWER_STATE_RETRY_INTERVAL: Duration = Duration::from_secs(60);

impl ClusterEngine {
    pub(super) fn request_follow_up_probes(&mut self, output: &mut PollOutput, now: MonotonicTime) {
        let ObservationState { store, expedited_probes, .. } = &mut self.observation_state;
        let results =
            store.latest_by_node.values().flat_map(|results| KINDS.iter().filter_map(|kind| results.get(kind)));
        for latest in results.filter(|latest| follow_up_at(store, latest).is_some_and(|at| at <= now)) {
            let probe = (latest.target.clone(), latest.kind);
            if expedited_probes.insert(probe.clone(), latest.finished_at) != Some(latest.finished_at) {
                output.probes_to_send.push(probe);
            }
        }
    }

    pub(super) fn request_power_probes(&mut self, poll: &mut PollContext) {
        let view = self.cluster_view(poll);
        let due_probe = |node| {
            let ProbeLookup::Fresh(latest) = view.lookup_node_probe(node, ProbeKind::Power) else { return None };
            let interval = match &latest.outcome {
                _ if view.is_machine_silent(node) => MIN_RETRY_INTERVAL,
                ProbeOutcome::Succeeded(ProbeData::Power(state)) if !state.is_on => {
                    CONTRADICTED_POWER_STATE_RETRY_INTERVAL
                }
                _ => return None,
            };
            (latest.finished_at + interval <= view.now).then(|| (latest.target.clone(), latest.finished_at))
        };
        for (target, at) in Vec::from_iter(self.settings.topology.nodes_with_fence_agent.iter().filter_map(due_probe)) {
            let probe = (target, ProbeKind::Power);
            if self.observation_state.expedited_probes.insert(probe.clone(), at) != Some(at) {
                poll.output.probes_to_send.push(probe);
            }
        }
    }
}

fn follow_up_at(store: &ObservationStore, latest: &Observation) -> Option<MonotonicTime> {
    if matches!(latest.outcome, ProbeOutcome::Succeeded(_)) {
        return Some(latest.finished_at + store.counter_streaks.follow_up_delay(latest)?);
    }
    let node = latest.target.node()?;
    if latest.kind == ProbeKind::MachineMetrics {
        // They show a reboot that nothing else does.
        let services = store.latest_observation(&latest.target, ProbeKind::NodeServices)?;
        let has_returned =
            matches!(services.outcome, ProbeOutcome::Succeeded(_)) && latest.finished_at < services.sent_at;
        let was_refused = matches!(&latest.outcome, ProbeOutcome::Failed(failure)
            if failure.is_port_closed() || *failure == ProbeFailure::ConnectionReset);
        let was_silent = store.node_baselines.get(node)?.was_silent_around(latest.finished_at);
        return (has_returned && was_refused && !was_silent).then_some(services.finished_at);
    }
    let ready_since = store.probe_history.apiserver_ready_since(node)?;
    // The limit keeps a flapping server from getting a request each time.
    let earliest = (ready_since + DELAY_AFTER_READY).max(latest.sent_at + MIN_RETRY_INTERVAL);
    (latest.sent_at < ready_since).then_some(earliest)
}
