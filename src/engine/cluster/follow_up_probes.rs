//! Repeats the infrequent probes ahead of schedule: while their counters are abnormal, and once an API server that did
//! not answer them has become ready.

use std::time::Duration;

use super::{ClusterEngine, ObservationState};
use crate::interface::event::PollOutput;
use crate::observation::{Observation, ProbeKind, ProbeOutcome};
use crate::state::store::ObservationStore;
use crate::time::MonotonicTime;

const KINDS: [ProbeKind; 3] = [ProbeKind::ApiserverCounters, ProbeKind::ServiceAccountKeys, ProbeKind::NodeCounters];
/// An API server that has just become ready first serves the clients that were waiting for it.
const DELAY_AFTER_READY: Duration = Duration::from_secs(1);
const MIN_RETRY_INTERVAL: Duration = Duration::from_secs(10);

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
}

fn follow_up_at(store: &ObservationStore, latest: &Observation) -> Option<MonotonicTime> {
    if matches!(latest.outcome, ProbeOutcome::Succeeded(_)) {
        return Some(latest.finished_at + store.counter_streaks.follow_up_delay(latest)?);
    }
    let node = latest.target.node()?;
    let ready_since = store.probe_history.apiserver_ready_since(node)?;
    // The limit keeps a flapping server from getting a request each time.
    let earliest = (ready_since + DELAY_AFTER_READY).max(latest.sent_at + MIN_RETRY_INTERVAL);
    (latest.sent_at < ready_since).then_some(earliest)
}
