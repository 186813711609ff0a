//! The engine's interface to all clusters: feed events in, then poll until there is no more output.
//!
//! After [`FleetEngine::handle_event`], call [`FleetEngine::poll`] until it returns `None`. Carry out each
//! [`PollOutput`]. Report [`EngineEvent::JournalBatchStored`] for every batch, in order, and [`EngineEvent::StepEnded`]
//! for every step. Call again at [`FleetEngine::next_poll_at`]. Deterministic: uses no clocks, sockets, files or
//! randomness.
//!
//! A *network check* probes an address outside all clusters, to test defib's own connectivity. A *reservation* counts
//! a repair step against the rate limits before the step starts.

mod settings;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

pub use settings::FleetSettings;

use crate::action::ActionRiskLevel;
use crate::cluster::probe_burst::ProbeRateLimiter;
use crate::cluster::{ClusterEngine, RestoredClusterState};
use crate::interface::command::{CommandReply, OperatorCommand};
use crate::interface::event::{DefibProcessHealth, EngineEvent, PollOutput};
use crate::interface::saved_state::SavedState;
use crate::interface::settings::ClusterSettings;
use crate::interface::status::ClusterStatus;
use crate::observation::{ClusterId, EtcdDataVersion, Observation, ProbeKind, ProbeTarget};
use crate::playbook::Playbook;
use crate::safety::action_ledger::{ActionLedger, RateLimitWindowUsage};
use crate::safety::rate_limit::DisruptiveRepairLimits;
use crate::state::view::CrossClusterContext;
use crate::time::{ClockReading, MonotonicTime};

/// The index of the cluster that reports an overload of defib: the first by name. One overload is one finding.
const OVERLOAD_REPORTING_CLUSTER: usize = 0;
/// The delay of probes from which defib counts as overloaded. It is the default limit of `observer-overloaded`.
const OVERLOAD_DELAY: Duration = Duration::from_millis(500);
/// The reported delay fluctuates, so an overload lasts this long after its last report.
const OVERLOAD_HOLD_TIME: Duration = Duration::from_secs(5);

/// The engines of all clusters, and the state of defib itself.
pub struct FleetEngine {
    engines: IndexedClusterEngines,
    /// Clusters that were removed from the settings. Their observations are dropped, but past actions there still count
    /// toward the limits.
    removed_clusters: BTreeMap<ClusterId, ClusterEngine>,
    last_responses: LastClusterResponseTimes,
    /// See [`CrossClusterContext::last_answered_probe_sent_at`].
    last_answered_probe_sent_at: MonotonicTime,
    latest_network_checks: BTreeMap<String, Option<Observation>>,
    /// See [`DefibProcessHealth::timer_lag`].
    timer_lag: Duration,
    /// defib counts as overloaded until then, even if `timer_lag` is low.
    overloaded_until: MonotonicTime,
    /// The reason in the pause file; `None` if there is no such file. Every cluster has been notified of it.
    pause_file_reason: Option<String>,
    replies: ReplyAggregator,
    /// How many extra probes all clusters together may still request.
    probe_budget: ProbeRateLimiter,
    /// How often machines may be rebooted.
    disruption_limits: DisruptiveRepairLimits,
}

impl FleetEngine {
    /// Starts from the settings and from what an earlier process left in the journal.
    pub fn restore(settings: &FleetSettings, saved: &SavedState, now: ClockReading) -> FleetEngine {
        let playbooks = shared_playbooks(settings);
        let new_cluster =
            |id: &ClusterId| ClusterEngine::new(restore_cluster_state(id, settings, &playbooks, saved, now));
        let disruptive = saved
            .rate_limit_reservations
            .iter()
            .filter(|reservation| reservation.risk_level >= ActionRiskLevel::InterruptsMachine);
        let removed_clusters: BTreeSet<_> = disruptive
            .map(|reservation| &reservation.cluster)
            .filter(|id| !settings.clusters.contains_key(*id))
            .collect();
        FleetEngine {
            engines: IndexedClusterEngines::new(settings.clusters.keys().map(new_cluster)),
            removed_clusters: removed_clusters.into_iter().map(|id| (id.clone(), new_cluster(id))).collect(),
            last_responses: LastClusterResponseTimes::default(),
            last_answered_probe_sent_at: MonotonicTime::default(),
            latest_network_checks: settings
                .network_check_addresses
                .iter()
                .map(|address| (address.clone(), None))
                .collect(),
            timer_lag: Duration::ZERO,
            overloaded_until: MonotonicTime::default(),
            pause_file_reason: None,
            replies: ReplyAggregator::default(),
            probe_budget: ProbeRateLimiter::default(),
            disruption_limits: settings.disruption_limits,
        }
    }

    /// Applies new settings. Each cluster keeps its observations, actions, operator requests and pause. Clusters in
    /// `clusters_with_changed_nodes` (other machines or addresses) lose their observations. A re-added cluster keeps
    /// its past actions. A new cluster starts from `saved`, as of `saved_at`.
    pub fn reconfigure(
        &mut self,
        settings: &FleetSettings,
        (saved, saved_at): (&SavedState, ClockReading),
        clusters_with_changed_nodes: &BTreeSet<ClusterId>,
        now: ClockReading,
    ) {
        let playbooks = shared_playbooks(settings);
        let IndexedClusterEngines { names, clusters, .. } =
            std::mem::replace(&mut self.engines, IndexedClusterEngines::new(std::iter::empty()));
        let mut previous: BTreeMap<_, _> = names.into_iter().zip(clusters).collect();
        let mut configured = Vec::new();
        for (id, config) in &settings.clusters {
            let existing = previous.remove(id);
            let is_added = existing.is_none();
            let cluster = existing.or_else(|| self.removed_clusters.remove(id));
            let mut cluster = cluster.unwrap_or_else(|| {
                ClusterEngine::new(restore_cluster_state(id, settings, &playbooks, saved, saved_at))
            });
            let have_nodes_changed = is_added || clusters_with_changed_nodes.contains(id);
            cluster.reconfigure(config.clone(), settings.mode, &playbooks, have_nodes_changed, now.monotonic);
            if is_added {
                let health = DefibProcessHealth {
                    timer_lag: self.timer_lag,
                    pause_reason_from_file: self.pause_file_reason.clone(),
                };
                cluster.handle_event(EngineEvent::DefibProcessHealth(health), now);
            }
            configured.push(cluster);
        }
        for (id, mut cluster) in previous {
            let have_nodes_changed = true;
            cluster.reconfigure(
                ClusterSettings::default(),
                settings.mode,
                &playbooks,
                have_nodes_changed,
                now.monotonic,
            );
            self.removed_clusters.insert(id, cluster);
        }
        self.engines = IndexedClusterEngines::new(configured.into_iter());
        // The tracker identifies clusters by index, and the indexes have changed.
        self.last_responses = LastClusterResponseTimes::default();
        let carry_over = |address: &String| (address.clone(), self.latest_network_checks.remove(address).flatten());
        self.latest_network_checks = settings.network_check_addresses.iter().map(carry_over).collect();
        self.disruption_limits = settings.disruption_limits;
    }

    /// Replaces the pauses, limits and stops of these clusters with those in `saved`, after state was transferred
    /// between cluster names. Must be followed by [`FleetEngine::reconfigure`]. No run may be active in any of these
    /// clusters.
    pub fn inherit_safety_state(
        &mut self,
        settings: &FleetSettings,
        saved: &SavedState,
        clusters: &BTreeSet<ClusterId>,
        now: ClockReading,
    ) {
        let playbooks = shared_playbooks(settings);
        for id in clusters {
            let inherit = |cluster: &mut ClusterEngine| {
                cluster.inherit_safety_state(restore_cluster_state(id, settings, &playbooks, saved, now))
            };
            match (self.engines.find(id), self.removed_clusters.get_mut(id)) {
                (Some(index), _) => self.engines.update(index, inherit),
                (None, Some(cluster)) => inherit(cluster),
                (None, None) => {}
            }
        }
    }

    /// Applies one event. Ignores events for clusters that are not configured.
    pub fn handle_event(&mut self, event: EngineEvent, now: ClockReading) {
        let cluster = match &event {
            EngineEvent::ProbeCompleted(observation) => {
                if is_network_response(observation) {
                    self.last_answered_probe_sent_at = self.last_answered_probe_sent_at.max(observation.sent_at);
                }
                let Some(cluster) = observation.target.cluster() else {
                    self.record_network_check(observation);
                    return;
                };
                cluster
            }
            EngineEvent::JournalBatchStored { cluster, .. } | EngineEvent::StepEnded { cluster, .. } => cluster,
            EngineEvent::ConnectionLost { target, .. } => {
                let Some(cluster) = target.cluster() else { return };
                cluster
            }
            EngineEvent::DefibProcessHealth(health) => {
                if std::mem::replace(&mut self.timer_lag, health.timer_lag) >= OVERLOAD_DELAY {
                    self.overloaded_until = now.monotonic + OVERLOAD_HOLD_TIME;
                }
                if self.engines.indexes().contains(&OVERLOAD_REPORTING_CLUSTER) {
                    self.engines.update(OVERLOAD_REPORTING_CLUSTER, ClusterEngine::request_poll_in_steady_state);
                }
                if self.pause_file_reason != health.pause_reason_from_file {
                    self.pause_file_reason.clone_from(&health.pause_reason_from_file);
                    for index in self.engines.indexes() {
                        self.engines.update(index, |cluster| cluster.handle_event(event.clone(), now));
                    }
                }
                return;
            }
            EngineEvent::CommandReceived(command) => return self.dispatch_command(command, now),
        };
        let Some(index) = self.engines.find(cluster) else { return };
        if let EngineEvent::ProbeCompleted(observation) = &event
            && is_network_response(observation)
        {
            self.last_responses.record(index, observation.finished_at);
        }
        self.engines.update(index, |cluster| cluster.handle_event(event, now));
    }

    /// Passes a command to its cluster, or to all clusters.
    fn dispatch_command(&mut self, command: &OperatorCommand, now: ClockReading) {
        let targets = match command.action.cluster() {
            None => self.engines.indexes(),
            Some(cluster) => match self.engines.find(cluster) {
                Some(index) => index..index + 1,
                None => {
                    self.replies.refuse(command.request_id, format!("there is no cluster named \"{cluster}\""));
                    return;
                }
            },
        };
        self.replies.expect_replies(command.request_id, targets.len());
        for index in targets {
            self.engines
                .update(index, |cluster| cluster.handle_event(EngineEvent::CommandReceived(command.clone()), now));
        }
    }

    fn record_network_check(&mut self, observation: &Observation) {
        if let ProbeTarget::NetworkCheck(address) = &observation.target
            && let Some(latest) = self.latest_network_checks.get_mut(address)
        {
            *latest = Some(observation.clone());
        }
    }

    /// Returns the clusters that [`FleetEngine::poll`] evaluates at this time, in order.
    pub fn due_clusters(&self, now: ClockReading) -> impl Iterator<Item = &ClusterId> {
        self.engines.due(now.monotonic).into_iter().map(|index| &self.engines.names[index])
    }

    /// Returns the output of the next cluster that has work to do, or `None` if none has.
    pub fn poll(&mut self, now: ClockReading) -> Option<PollOutput> {
        if let Some(replies) = self.replies.take() {
            return Some(PollOutput { command_replies: replies, ..PollOutput::default() });
        }
        for index in self.engines.due(now.monotonic) {
            let fleet_context = self.fleet_context(index, now);
            let budget = &mut self.probe_budget;
            let polled = self.engines.update(index, |cluster| cluster.poll(now, fleet_context, budget));
            let Some(mut output) = polled else { continue };
            if self.engines.clusters[index].is_reprobing_cluster_after_failure() {
                output.probes_to_send.extend(self.due_network_checks(now));
            }
            output.command_replies = self.replies.aggregate(std::mem::take(&mut output.command_replies));
            if !output.is_empty() {
                return Some(output);
            }
        }
        None
    }

    /// Returns the network checks that were not probed recently. When a target stops responding, defib's own network
    /// may be down.
    fn due_network_checks(&mut self, now: ClockReading) -> Vec<(ProbeTarget, ProbeKind)> {
        let mut due = Vec::new();
        for (address, latest) in &self.latest_network_checks {
            let last_sent_at = latest.as_ref().map(|observation| observation.sent_at);
            if self.probe_budget.try_acquire_unless_sent_recently(last_sent_at, now.monotonic) {
                due.push((ProbeTarget::NetworkCheck(address.clone()), ProbeKind::NetworkCheck));
            }
        }
        due
    }

    /// Returns what the evaluation of one cluster needs to know about all the others.
    fn fleet_context(&self, index: usize, now: ClockReading) -> CrossClusterContext {
        let max_age = ProbeKind::NetworkCheck.max_age();
        let is_fresh = |time: MonotonicTime| now.monotonic.duration_since(time) <= max_age;
        let recent_checks = || {
            let checks = self.latest_network_checks.values().flatten();
            checks.filter(|check| is_fresh(check.finished_at) && !check.outcome.is_due_to_defib_overload())
        };
        let check_responded = recent_checks().any(|check| check.outcome.proves_machine_up());
        let removed_clusters = || self.removed_clusters.values().map(|cluster| (None, cluster));
        let with_run_or_reservation = || {
            self.engines
                .with_run_or_reservation
                .iter()
                .map(|&slot| (Some(slot), &self.engines.clusters[slot]))
                .chain(removed_clusters())
        };
        CrossClusterContext {
            network_check_address_count: self.latest_network_checks.len(),
            failed_network_check_count: recent_checks().filter(|check| !check.outcome.proves_machine_up()).count(),
            has_response_outside_cluster: check_responded
                || self.last_responses.last_except(index).is_some_and(is_fresh),
            last_answered_probe_sent_at: self.last_answered_probe_sent_at,
            timer_lag: if index == OVERLOAD_REPORTING_CLUSTER { self.timer_lag } else { Duration::ZERO },
            is_defib_overloaded: self.timer_lag >= OVERLOAD_DELAY || now.monotonic < self.overloaded_until,
            has_disruptive_run_elsewhere: with_run_or_reservation()
                .any(|(slot, cluster)| slot != Some(index) && cluster.has_disruptive_step_awaiting_verification(now)),
            disruption_limits: self.disruption_limits,
            disruption_limit_usage: RateLimitWindowUsage::from_run_ages(
                with_run_or_reservation().flat_map(|(_, cluster)| cluster.disruptive_run_ages(now)),
                self.disruption_limits.per_fleet,
            ),
        }
    }

    /// When to call again if nothing happens before.
    pub fn next_poll_at(&self) -> Option<MonotonicTime> {
        if self.replies.is_empty() {
            self.engines.poll_queue.first().map(|(next_poll_at, _)| *next_poll_at)
        } else {
            Some(MonotonicTime(0))
        }
    }

    /// Returns the status of one cluster, or `None` if it is not configured.
    pub fn cluster_status(&self, id: &ClusterId) -> Option<&ClusterStatus> {
        self.engines.find(id).map(|index| self.engines.clusters[index].status())
    }

    /// The clusters' names, in order.
    pub fn cluster_ids(&self) -> impl Iterator<Item = &ClusterId> {
        self.engines.names.iter()
    }

    /// Returns the value of [`SavedState::etcd_data_versions`] for the next process.
    pub fn etcd_data_versions(&self) -> BTreeMap<ClusterId, EtcdDataVersion> {
        let clusters = self.engines.clusters.iter();
        clusters.filter_map(|cluster| Some((cluster.id().clone(), cluster.etcd_data_version_to_save()?))).collect()
    }
}

/// The playbooks, shared by all clusters.
fn shared_playbooks(settings: &FleetSettings) -> Arc<[Arc<Playbook>]> {
    settings.playbooks.iter().cloned().map(Arc::new).collect()
}

/// Builds a cluster's initial state from the settings and the journal.
fn restore_cluster_state(
    id: &ClusterId,
    settings: &FleetSettings,
    playbooks: &Arc<[Arc<Playbook>]>,
    saved: &SavedState,
    now: ClockReading,
) -> RestoredClusterState {
    let reservations = saved.rate_limit_reservations.iter().filter(|row| row.cluster == *id).cloned().collect();
    let acks: Vec<_> = saved.exhausted_playbook_acks.iter().filter(|ack| ack.value.cluster == *id).cloned().collect();
    RestoredClusterState {
        id: id.clone(),
        settings: settings.clusters.get(id).cloned().unwrap_or_default(),
        mode: settings.mode,
        safety_checks: settings.enabled_safety_checks,
        playbooks: Arc::clone(playbooks),
        action_ledger: ActionLedger::from_saved_reservations(reservations, &acks, now),
        last_incident_number: saved.last_incident_number.get(id).copied().unwrap_or(0),
        open_incidents: saved.open_incidents.get(id).cloned().unwrap_or_default(),
        unresolved_findings: saved.findings_unresolved_by_runs.get(id).cloned().unwrap_or_default(),
        unacknowledged_regression: saved.unacknowledged_regressions.get(id).cloned(),
        last_run_number: saved.last_run_number.get(id).copied().unwrap_or(0),
        pause: saved.per_cluster_pauses.get(id).cloned(),
        etcd_data_version: saved.etcd_data_versions.get(id).copied(),
        blocking_evidence: saved.blocking_evidence.get(id).cloned(),
        api_route: saved.api_routes.get(id).cloned().unwrap_or_default(),
        now,
    }
}

/// The clusters, sorted by name, with indexes for what every poll needs. With hundreds of clusters, a poll must not
/// visit each.
struct IndexedClusterEngines {
    names: Vec<ClusterId>,
    clusters: Vec<ClusterEngine>,
    /// When each cluster is evaluated next. `poll_queue` has the same times, earliest first.
    next_poll_at: Vec<MonotonicTime>,
    poll_queue: BTreeSet<(MonotonicTime, usize)>,
    /// Clusters in which a step is in progress or reserved. Other clusters may have to wait for them.
    with_run_or_reservation: BTreeSet<usize>,
}

impl IndexedClusterEngines {
    /// `clusters` must be sorted by name.
    fn new(clusters: impl Iterator<Item = ClusterEngine>) -> IndexedClusterEngines {
        let clusters: Vec<ClusterEngine> = clusters.collect();
        let next_poll_at: Vec<MonotonicTime> = clusters.iter().map(ClusterEngine::next_poll_at).collect();
        IndexedClusterEngines {
            names: clusters.iter().map(|cluster| cluster.id().clone()).collect(),
            poll_queue: next_poll_at.iter().copied().zip(0..).collect(),
            with_run_or_reservation: (0..clusters.len())
                .filter(|&index| clusters[index].has_run_or_reservation())
                .collect(),
            next_poll_at,
            clusters,
        }
    }

    fn find(&self, name: &ClusterId) -> Option<usize> {
        self.names.binary_search(name).ok()
    }

    fn indexes(&self) -> Range<usize> {
        0..self.clusters.len()
    }

    /// Returns the clusters to evaluate at this time, in order.
    fn due(&self, now: MonotonicTime) -> Vec<usize> {
        let mut due: Vec<usize> = self.poll_queue.range(..=(now, usize::MAX)).map(|(_, index)| *index).collect();
        due.sort_unstable();
        due
    }

    /// Mutates a cluster and keeps the indexes up to date. All changes must go through this method.
    fn update<T>(&mut self, index: usize, mutate: impl FnOnce(&mut ClusterEngine) -> T) -> T {
        let cluster = &mut self.clusters[index];
        let result = mutate(cluster);
        let next_poll_at = cluster.next_poll_at();
        let previous = self.next_poll_at[index];
        if next_poll_at != previous {
            self.poll_queue.remove(&(previous, index));
            self.poll_queue.insert((next_poll_at, index));
            self.next_poll_at[index] = next_poll_at;
        }
        if cluster.has_run_or_reservation() {
            self.with_run_or_reservation.insert(index);
        } else {
            self.with_run_or_reservation.remove(&index);
        }
        result
    }
}

/// The cluster that responded last, and when another cluster last responded. That is enough to know for each cluster
/// whether any *other* cluster responds.
#[derive(Default)]
struct LastClusterResponseTimes {
    last: Option<(usize, MonotonicTime)>,
    last_other_at: Option<MonotonicTime>,
}

impl LastClusterResponseTimes {
    fn record(&mut self, cluster: usize, at: MonotonicTime) {
        if let Some((last, previous_at)) = self.last
            && last != cluster
        {
            self.last_other_at = Some(previous_at);
        }
        self.last = Some((cluster, at));
    }

    /// Returns when any cluster except this one last responded.
    fn last_except(&self, cluster: usize) -> Option<MonotonicTime> {
        let (last, at) = self.last?;
        if last == cluster { self.last_other_at } else { Some(at) }
    }
}

/// Whether a target responded. A probe of a whole cluster proves nothing, because it may only read defib's own disk.
fn is_network_response(observation: &Observation) -> bool {
    observation.outcome.proves_own_network_works() && !matches!(observation.target, ProbeTarget::WholeCluster(_))
}

/// Collects the replies to multi-cluster commands until every cluster has replied.
#[derive(Default)]
struct ReplyAggregator {
    /// By command ID: how many clusters have not replied yet, and the replies so far.
    pending: BTreeMap<u64, (usize, Vec<CommandReply>)>,
    replies: Vec<(u64, CommandReply)>,
}

impl ReplyAggregator {
    fn is_empty(&self) -> bool {
        self.replies.is_empty()
    }

    fn refuse(&mut self, id: u64, reason: String) {
        self.replies.push((id, CommandReply::Refused(reason)));
    }

    /// Expects replies from this many clusters. The reply of a single cluster is passed on directly.
    fn expect_replies(&mut self, id: u64, clusters: usize) {
        match clusters {
            0 => self.refuse(id, "no cluster is configured".to_owned()),
            1 => {}
            _ => drop(self.pending.insert(id, (clusters, Vec::new()))),
        }
    }

    fn take(&mut self) -> Option<Vec<(u64, CommandReply)>> {
        if self.replies.is_empty() { None } else { Some(std::mem::take(&mut self.replies)) }
    }

    /// Holds replies back until every cluster has replied.
    fn aggregate(&mut self, replies: Vec<(u64, CommandReply)>) -> Vec<(u64, CommandReply)> {
        let mut complete = Vec::new();
        for (id, reply) in replies {
            let Some((remaining, collected)) = self.pending.get_mut(&id) else {
                complete.push((id, reply));
                continue;
            };
            collected.push(reply);
            *remaining -= 1;
            if *remaining == 0
                && let Some((_, collected)) = self.pending.remove(&id)
            {
                complete.push((id, merge_replies(collected)));
            }
        }
        complete
    }
}

/// Merges several replies into one. One refusal makes it a refusal; otherwise one success makes it a success.
fn merge_replies(replies: Vec<CommandReply>) -> CommandReply {
    let mut refused = Vec::new();
    let mut done = Vec::new();
    let mut nothing_to_do = Vec::new();
    for reply in replies {
        match reply {
            CommandReply::Refused(text) => refused.push(text),
            CommandReply::Done(text) => done.push(text),
            CommandReply::NothingToDo(text) => nothing_to_do.push(text),
            reply => return reply,
        }
    }
    if !refused.is_empty() {
        refused.extend(done);
        CommandReply::Refused(refused.join("; "))
    } else if !done.is_empty() {
        CommandReply::Done(done.join("; "))
    } else {
        CommandReply::NothingToDo(nothing_to_do.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_response_of_other_clusters_matches_a_full_scan() {
        let mut responses = LastClusterResponseTimes::default();
        let mut by_cluster = BTreeMap::new();
        let mut rng_state = 1_u64;
        for now in 1..2_000 {
            rng_state = rng_state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let cluster = (rng_state >> 60) as usize % 5;
            for excluded in 0..5 {
                let others = by_cluster.iter().filter(|(index, _)| **index != excluded).map(|(_, at)| *at);
                assert_eq!(responses.last_except(excluded), others.max(), "cluster {excluded} at {now}");
            }
            responses.record(cluster, MonotonicTime(now));
            by_cluster.insert(cluster, MonotonicTime(now));
        }
    }
}
