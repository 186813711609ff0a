//! Repeats the infrequent probes ahead of schedule: while their counters are abnormal, once a server that did not
//! answer them is back, after a missed job or a change, and while the power state of a node is in doubt.

use std::time::Duration;

use super::{ClusterEngine, ObservationState, PollContext};
use crate::interface::event::PollOutput;
use crate::observation::{
    ClusterChangeKind, Job, JobMiss, JobResult, Observation, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome,
};
use crate::state::store::ObservationStore;
use crate::state::view::ProbeLookup;
use crate::time::{ClockReading, MonotonicTime};

const KINDS: [ProbeKind; 4] =
    [ProbeKind::ApiserverCounters, ProbeKind::ServiceAccountKeys, ProbeKind::NodeCounters, ProbeKind::MachineMetrics];
/// An API server that has just become ready first serves the clients that were waiting for it.
const DELAY_AFTER_READY: Duration = Duration::from_secs(1);
const MIN_RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// For a node that responds although it was off. An agent that fails keeps its schedule, so that a BMC does not lock
/// the account.
const CONTRADICTED_POWER_STATE_RETRY_INTERVAL: Duration = Duration::from_secs(60);

const JOB_KINDS: [ProbeKind; 3] = [ProbeKind::ClientJobs, ProbeKind::TokenJob, ProbeKind::WorkloadJobs];
/// The time until a missed job is tested again, while that is not confirmed.
const UNCONFIRMED_MISS_RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// After this many misses in a row, the schedule suffices.
const MAX_FOLLOWED_MISSES: u64 = 30;
/// A component that has restarted or changed gets this long before its jobs are tested.
const DELAY_AFTER_CHANGE: Duration = Duration::from_secs(5);
/// A crash loop causes no more tests than one in this time.
const MIN_INTERVAL_AFTER_CHANGE: Duration = Duration::from_secs(20);

impl ClusterEngine {
    pub(super) fn request_follow_up_probes(&mut self, output: &mut PollOutput, now: ClockReading) {
        let ObservationState { store, expedited_probes, .. } = &mut self.observation_state;
        let is_due = |at: Option<MonotonicTime>| at.is_some_and(|at| at <= now.monotonic);
        let results =
            store.latest_by_node.values().flat_map(|results| KINDS.iter().filter_map(|kind| results.get(kind)));
        let jobs = JOB_KINDS.iter().filter_map(|kind| store.latest_for_cluster.get(kind));
        let due_jobs = jobs.filter(|latest| is_due(next_job_test_at(store, latest, now)));
        for latest in results.filter(|latest| is_due(follow_up_at(store, latest))).chain(due_jobs) {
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

fn next_job_test_at(store: &ObservationStore, latest: &Observation, now: ClockReading) -> Option<MonotonicTime> {
    let ready_since =
        store.latest_by_node.iter().filter_map(|(node, _)| store.probe_history.apiserver_ready_since(node));
    let ready_since = ready_since.max()?;
    let ProbeOutcome::Succeeded(ProbeData::Jobs(results)) = &latest.outcome else {
        return Some(latest.finished_at + MIN_RETRY_INTERVAL);
    };
    // An aggregated API often stays unavailable for months.
    let misses = results.iter().filter(|result| result.job != Job::ServeApis).filter_map(JobResult::miss);
    match misses.map(|miss| miss.count).min() {
        Some(..JobMiss::FAILING_COUNT) => return Some(latest.finished_at + UNCONFIRMED_MISS_RETRY_INTERVAL),
        Some(..MAX_FOLLOWED_MISSES) => return Some(latest.finished_at + MIN_RETRY_INTERVAL / 2),
        _ => {}
    }
    let changes = store.change_tracker.history();
    let changes = changes.iter().filter(|change| change.kind != ClusterChangeKind::NewWorkloads);
    let change_age = changes.map(|change| now.wall.duration_since(change.latest_at)).min();
    let is_changed = change_age.is_some_and(|age| age < now.monotonic.duration_since(latest.sent_at));
    let has_restarted = |at: &MonotonicTime| *at > latest.finished_at;
    let restarted_at = store.containers_changed_at.max(Some(ready_since)).filter(has_restarted);
    let changed_at = restarted_at.or(is_changed.then_some(latest.finished_at))?;
    Some((changed_at + DELAY_AFTER_CHANGE).max(latest.sent_at + MIN_INTERVAL_AFTER_CHANGE))
}

/// Whether the target of a failed request has answered another that was sent no earlier than `since`. A node works
/// through its requests one at a time, and a short outage leaves the infrequent probes without a result for long.
pub(super) fn has_answered_since(store: &ObservationStore, failed: &Observation, since: MonotonicTime) -> bool {
    let has_succeeded = |kind: &ProbeKind| {
        store
            .latest_observation(&failed.target, *kind)
            .is_some_and(|other| other.sent_at >= since && matches!(other.outcome, ProbeOutcome::Succeeded(_)))
    };
    let probes_node = |kind: &&ProbeKind| !kind.spec().access_route.is_out_of_band() && **kind != ProbeKind::ClusterApi;
    ProbeKind::ALL.iter().filter(probes_node).any(has_succeeded)
}
