//! The state machine of one cluster. Consumes observations and produces findings, incidents and at most one run at a
//! time.
//!
//! Each poll re-evaluates everything from the stored observations. Only the debouncers, incident IDs, the current run,
//! operator commands and the ledger persist between polls. Events only update state; [`ClusterEngine::poll`] makes the
//! decisions: `operator_commands` applies commands, `diagnose` evaluates the rules, `playbook_selection` evaluates and
//! chooses playbooks, and `run_phases` advances the current run.
//!
//! A *run* is one execution of a repair playbook. Before it acts, it writes a *reservation* to the journal, which the
//! *action ledger* counts against the rate limits. A *blocker* is a failed safety check. A *probe burst* is a series
//! of extra probes after a change. The *route* is how to reach the API: through the VIP or directly.

mod active_run;
mod api_route_selection;
mod approved_plan;
mod blocker_log;
mod circuit_breaker;
mod component_reports;
mod diagnose;
mod escalation;
mod finding_context;
mod finding_history;
mod finding_recurrence;
mod finding_table;
mod first_look;
mod follow_up_probes;
mod incident_updates;
mod job_status;
mod journal_outbox;
mod leadership_transfer;
mod node_metrics;
mod observation_significance;
mod operator_commands;
mod optional_runs;
mod outage_period;
mod playbook_selection;
mod post_repair_checks;
mod preflight;
pub(crate) mod probe_burst;
mod reconfigure;
mod remedies;
mod renewal_verification;
mod repair_order;
mod rule_applicability;
mod run_phases;
mod run_proposals;
mod run_verification;
mod saved_evidence;
mod status_snapshot;
mod steady_state;
mod tracked_finding;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::action::ActionOnNode;
use active_run::{ActiveRun, RunPhase};
use api_route_selection::RouteSelector;
use approved_plan::ApprovedPlan;
use blocker_log::BlockerLog;
use circuit_breaker::CircuitBreaker;
use escalation::EscalationTracker;
use finding_recurrence::RecentRepairs;
use finding_table::FindingTable;
use incident_updates::findings_awaiting_ack;
use journal_outbox::JournalOutbox;
use observation_significance::ObservationChange;
use operator_commands::CommandQueue;
use outage_period::OutageTracker;
use playbook_selection::PlaybookEvaluation;
use probe_burst::{BurstScheduler, ProbeRateLimiter};
use run_proposals::ProposalState;
use steady_state::SteadyStateTracker;
use tracked_finding::TrackedFinding;

use crate::component_evidence::EvidenceTracker;
use crate::diagnosis::{DiagnosisRule, RuleTag};
use crate::finding::{FindingKey, StackLayer};
use crate::incident::IncidentTracker;
use crate::interface::event::{EngineEvent, PollOutput};
use crate::interface::record::{FindingsLeftOpenByPlaybook, JournalBatch, JournalRecord, PlaybookStepId};
use crate::interface::saved_state::OpenIncident;
use crate::interface::settings::{ClusterSettings, OperatingMode};
use crate::interface::status::ClusterStatus;
use crate::observation::{ClusterId, EtcdDataVersion, Observation, ProbeKind, ProbeTarget};
use crate::playbook::Playbook;
use crate::safety::action_ledger::{ActionLedger, TimestampedJournalRow};
use crate::safety::blocker::UnblockCondition;
use crate::safety::blocking_evidence::BlockingFact;
use crate::safety::pause::ClusterPause;
use crate::safety::post_repair_regression::PostRepairRegression;
use crate::safety_check::EnabledSafetyChecks;
use crate::state::apiserver_route::ApiRoute;
use crate::state::etcd_data_history::EtcdDataHistory;
use crate::state::store::ObservationStore;
use crate::state::view::{ClusterView, CrossClusterContext};
use crate::time::debounce::DebounceTiming;
use crate::time::{ClockReading, MonotonicTime};

/// The maximum time between polls outside the steady state, so that stale observations are noticed.
const MAX_POLL_INTERVAL: std::time::Duration = std::time::Duration::from_secs(1);

pub(crate) struct ClusterEngine {
    id: ClusterId,
    settings: ClusterSettings,
    action_policy: ActionPolicy,
    observation_state: ObservationState,
    tracked_findings: FindingTable,
    incidents: IncidentTracker,
    guided_repair: remedies::GuidedRepairTracker,
    run_state: RunState,
    past_runs: PastRunState,
    operator_commands: CommandQueue,
    route_selector: RouteSelector,
    journal_outbox: JournalOutbox,
    /// `None` until this engine has saved any.
    saved_blocking_facts: Option<Vec<BlockingFact>>,
    poll_schedule: PollSchedule,
    outages: OutageTracker,
    status: ClusterStatus,
}

/// What defib may do.
struct ActionPolicy {
    mode: OperatingMode,
    safety_checks: EnabledSafetyChecks,
    playbooks: Arc<[Arc<Playbook>]>,
}

/// The observations so far, and the probes requested ahead of their interval.
#[derive(Default)]
struct ObservationState {
    store: ObservationStore,
    component_evidence: EvidenceTracker,
    /// Results of probes sent before this time are ignored: they describe machines that the cluster no longer has.
    ignore_probes_sent_before: MonotonicTime,
    removed_probes: reconfigure::RemovedProbes,
    probe_bursts: BurstScheduler,
    /// For each probe that was expedited, the time of the observation that it is meant to replace.
    expedited_probes: BTreeMap<(ProbeTarget, ProbeKind), MonotonicTime>,
}

impl ObservationState {
    fn starting_at(etcd_data_version: Option<EtcdDataVersion>, now: MonotonicTime) -> ObservationState {
        let mut state = ObservationState::default();
        state.store.watched_since = now;
        state.store.etcd_data_history = EtcdDataHistory::starting_at(etcd_data_version, now);
        state
    }
}

/// The current run, and the runs that are blocked, proposed or approved.
#[derive(Default)]
struct RunState {
    active_run: Option<ActiveRun>,
    /// The number of the newest run.
    last_run_number: u64,
    /// The dispatched actions that have not finished.
    in_flight_steps: BTreeMap<PlaybookStepId, ActionOnNode>,
    next_run_not_before: MonotonicTime,
    blocker_log: BlockerLog,
    proposals: ProposalState,
    approved_plan: Option<ApprovedPlan>,
}

/// The effects of earlier runs that restrict the next one.
struct PastRunState {
    action_ledger: ActionLedger,
    circuit_breaker: CircuitBreaker,
    escalations: EscalationTracker,
    recent_repairs: RecentRepairs,
    /// When `vip-on-sick-node` opened, if a run has helped since but left it open. It is the same outage, so the repair
    /// of the next holder does not wait again.
    partly_repaired_vip_finding_opened_at: Option<MonotonicTime>,
}

/// Determines when the cluster is polled next.
#[derive(Default)]
struct PollSchedule {
    /// An event has arrived since the last poll.
    has_new_event: bool,
    /// No outage is pending and nothing is in progress, so an insignificant observation waits for the next regular
    /// poll.
    can_defer_insignificant_results: bool,
    steady_state: SteadyStateTracker,
    wake_at: MonotonicTime,
}

/// The external inputs and the accumulated outputs of one poll.
struct PollContext {
    now: ClockReading,
    /// What the connectivity checks and the other clusters show about defib itself.
    fleet: CrossClusterContext,
    /// The records to write to the journal.
    journal_batch: JournalBatch,
    /// The probes, steps and replies for the caller to carry out.
    output: PollOutput,
}

/// The restored state from which `restore` builds a cluster engine.
pub(crate) struct RestoredClusterState {
    pub(crate) id: ClusterId,
    pub(crate) settings: ClusterSettings,
    pub(crate) mode: OperatingMode,
    pub(crate) safety_checks: EnabledSafetyChecks,
    pub(crate) playbooks: Arc<[Arc<Playbook>]>,
    pub(crate) action_ledger: ActionLedger,
    pub(crate) last_incident_number: u64,
    pub(crate) open_incidents: Vec<OpenIncident>,
    pub(crate) unresolved_findings: Vec<FindingsLeftOpenByPlaybook>,
    pub(crate) unacknowledged_regression: Option<PostRepairRegression>,
    pub(crate) last_run_number: u64,
    pub(crate) pause: Option<TimestampedJournalRow<ClusterPause>>,
    pub(crate) etcd_data_version: Option<EtcdDataVersion>,
    pub(crate) blocking_evidence: Option<TimestampedJournalRow<Vec<BlockingFact>>>,
    pub(crate) api_route: ApiRoute,
    pub(crate) now: ClockReading,
}

impl ClusterEngine {
    pub(crate) fn new(restored: RestoredClusterState) -> ClusterEngine {
        let tracked = reconfigure::possible_findings(&restored.settings)
            .into_iter()
            .map(|(key, rule)| (key, TrackedFinding::new(rule)));
        let playbooks = reconfigure::available_playbooks(&restored.settings, &restored.playbooks);
        let mut engine = ClusterEngine {
            tracked_findings: FindingTable::new(tracked.collect()),
            route_selector: RouteSelector::from_saved_route(&restored.api_route, &restored.settings.nodes),
            id: restored.id,
            settings: restored.settings,
            action_policy: ActionPolicy { mode: restored.mode, safety_checks: restored.safety_checks, playbooks },
            observation_state: ObservationState::starting_at(restored.etcd_data_version, restored.now.monotonic),
            incidents: IncidentTracker::restore(restored.last_incident_number, restored.open_incidents),
            guided_repair: remedies::GuidedRepairTracker::default(),
            run_state: RunState { last_run_number: restored.last_run_number, ..RunState::default() },
            past_runs: PastRunState {
                action_ledger: restored.action_ledger,
                circuit_breaker: CircuitBreaker::from_saved_regression(restored.unacknowledged_regression),
                escalations: EscalationTracker::from_unresolved_findings(restored.unresolved_findings),
                recent_repairs: RecentRepairs::default(),
                partly_repaired_vip_finding_opened_at: None,
            },
            operator_commands: CommandQueue::from_saved_pause(restored.pause.as_ref(), restored.now),
            journal_outbox: JournalOutbox::default(),
            saved_blocking_facts: None,
            poll_schedule: PollSchedule { has_new_event: true, ..PollSchedule::default() },
            outages: OutageTracker::default(),
            status: ClusterStatus::default(),
        };
        restored.blocking_evidence.iter().for_each(|saved| engine.restore_saved_facts(saved, restored.now));
        engine
    }

    pub(crate) fn id(&self) -> &ClusterId {
        &self.id
    }

    pub(crate) fn status(&self) -> &ClusterStatus {
        &self.status
    }

    pub(crate) fn etcd_data_version_to_save(&self) -> Option<EtcdDataVersion> {
        self.observation_state.store.etcd_data_history.version_to_save()
    }

    pub(crate) fn next_poll_at(&self) -> MonotonicTime {
        if self.poll_schedule.has_new_event { MonotonicTime(0) } else { self.poll_schedule.wake_at }
    }

    /// Whether a probe just failed here and triggered extra probes of the whole cluster.
    pub(crate) fn is_reprobing_cluster_after_failure(&self) -> bool {
        self.observation_state.probe_bursts.has_burst_after_failure()
    }

    pub(crate) fn handle_event(&mut self, event: EngineEvent, now: ClockReading) {
        let had_new_event = std::mem::replace(&mut self.poll_schedule.has_new_event, true);
        match event {
            EngineEvent::ProbeCompleted(observation) => {
                self.poll_schedule.has_new_event = self.observe(observation, now) || had_new_event
            }
            EngineEvent::JournalBatchStored { batch_id: batch, result, .. } => self.on_batch_stored(batch, result, now),
            EngineEvent::StepEnded { step_id: step, outcome, .. } => self.on_step_ended(step, outcome, now),
            // A dropped connection is not an observation; it only triggers a probe.
            EngineEvent::ConnectionLost { target, probe_kind: kind } => {
                self.observation_state.probe_bursts.on_connection_lost(target, kind, now.monotonic)
            }
            EngineEvent::DefibProcessHealth(health) => {
                if health.pause_reason_from_file.is_some() {
                    self.past_runs.action_ledger.note_operator_may_be_working();
                }
                self.operator_commands.update_pause_file(health.pause_reason_from_file, now);
            }
            EngineEvent::CommandReceived(command) => self.operator_commands.enqueue(command),
        }
    }

    /// Stores an observation. Returns whether the cluster must be polled immediately.
    fn observe(&mut self, observation: Observation, now: ClockReading) -> bool {
        if observation.sent_at < self.observation_state.ignore_probes_sent_before
            || self.observation_state.removed_probes.is_late_result(&observation)
        {
            return false;
        }
        if observation.kind == ProbeKind::ComponentReport {
            self.record_component_report(observation, now);
            return self.observation_state.store.is_first_look(now.monotonic) && !self.status.findings.is_empty();
        }
        let previous = self.observation_state.store.latest_observation(&observation.target, observation.kind);
        let change = observation_significance::classify_change(previous, &observation);
        let is_significant = observation_significance::is_significant(change, previous, &observation);
        if previous.is_none_or(|previous| previous.sent_at <= observation.sent_at) {
            self.observation_state.probe_bursts.on_observation(&observation, previous, now.monotonic);
        }
        self.observation_state.store.local_clock_jump_detector.observe(now);
        let kind = observation.kind;
        let node_index =
            observation.target.node().and_then(|node| self.settings.nodes.iter().position(|name| name == node));
        self.observation_state.store.observe(observation);
        if change == ObservationChange::Significant {
            self.poll_schedule.steady_state.reset();
        }
        match self.needs_poll_in_steady_state(change, kind, node_index, now) {
            Some(needs_poll) => needs_poll,
            None => is_significant || !self.poll_schedule.can_defer_insignificant_results,
        }
    }

    fn on_batch_stored(&mut self, batch: u64, result: Result<(), String>, now: ClockReading) {
        self.operator_commands.on_batch_stored(batch, &result);
        if result.is_err() {
            self.withdraw_unsaved_run();
        }
        self.journal_outbox.on_batch_stored(
            batch,
            result.is_ok(),
            self.past_runs.circuit_breaker.unacknowledged_regression(),
            now.monotonic,
        );
        let Some(run) = &mut self.run_state.active_run else { return };
        if !matches!(run.phase, RunPhase::AwaitingReservationWrite { batch_id: reserved_in } if reserved_in == batch) {
            return;
        }
        match result {
            Ok(()) => run.phase = RunPhase::ReservationStored,
            Err(reason) => {
                let text = format!("not started because the run could not be recorded in the journal ({reason})");
                self.journal_outbox.pending_records.push(JournalRecord::run_cancelled(run.id.clone(), text));
                self.run_state.active_run = None;
            }
        }
    }

    /// Withdraws an operator's run whose command was not saved, because the reply said that nothing was started.
    fn withdraw_unsaved_run(&mut self) {
        if let Some(run) =
            self.run_state.active_run.take_if(|run| run.operator_request.is_some() && !run.has_reserved_rate_limit())
        {
            let text = "not started because the command could not be recorded in the journal".to_owned();
            self.journal_outbox.pending_records.push(JournalRecord::run_cancelled(run.id, text));
        }
    }

    /// Re-evaluates the cluster if an event has arrived or the wake-up time has passed.
    pub(crate) fn poll(
        &mut self,
        now: ClockReading,
        fleet: CrossClusterContext,
        rate_limiter: &mut ProbeRateLimiter,
    ) -> Option<PollOutput> {
        if !self.take_due_poll(fleet, now.monotonic) {
            return None;
        }
        if self.journal_outbox.detect_write_timeout(now.monotonic) {
            self.operator_commands.fail_replies_awaiting_journal();
            self.withdraw_unsaved_run();
        }
        let batch =
            self.journal_outbox.begin_batch(self.id.clone(), self.past_runs.action_ledger.reservation_timestamp(now));
        let output = PollOutput { cluster: self.id.clone(), ..PollOutput::default() };
        let mut poll = PollContext { now, fleet, journal_batch: batch, output };
        let recovery_commands = self.apply_commands(&mut poll);
        self.diagnose(&mut poll);
        let open_findings = self.collect_open_findings(&poll);
        self.detect_recurrences_and_regressions(&mut poll);
        let is_open = |key: &FindingKey| {
            self.tracked_findings.get(key).is_some_and(|tracked| tracked.debouncer().open_since().is_some())
        };
        self.past_runs.escalations.retain_runs_with_open_findings(is_open, |key| {
            self.tracked_findings.get(key).is_some_and(TrackedFinding::is_open_pending_or_unknown)
        });
        let evaluations = self.evaluate_playbooks(&poll);
        self.record_blockers(&evaluations, &mut poll);
        self.revoke_outdated_plan(&open_findings, &mut poll);
        self.advance_or_start_run(&evaluations, &mut poll);
        self.handle_recovery_commands(recovery_commands, &mut poll);
        let incident_records_at = poll.journal_batch.records.len();
        let exhausted = findings_awaiting_ack(&evaluations);
        self.update_route(&mut poll);
        self.sync_recent_changes(&mut poll);
        let unblock_at = next_unblock_time(&evaluations, now.monotonic);
        let mut status = self.build_status(&open_findings, evaluations, &poll);
        status.latest_outage = self.outages.update(&status);
        status.recent_outage_count = self.outages.recent_count();
        let incident_records = self.update_incidents(&mut status, &open_findings, &exhausted, &poll);
        poll.journal_batch.records.splice(incident_records_at..incident_records_at, incident_records);
        self.update_component_evidence(&mut status, &mut poll);
        let status = status.with_verdict(self.settings.platform);
        self.request_power_probes(&mut poll);
        self.request_second_samples(&mut poll);
        let PollContext { journal_batch: batch, mut output, .. } = poll;
        self.flush_replies(&mut output);
        let ObservationState { probe_bursts, store, .. } = &mut self.observation_state;
        output.probes_to_send.extend(probe_bursts.due_probes(
            &self.id,
            store,
            &self.settings,
            rate_limiter,
            now.monotonic,
        ));
        output.probes_to_send.extend(probe_bursts.due_expired_certificate_probes(store, now));
        self.request_follow_up_probes(&mut output, now);
        // A different timestamp alone is not a status change.
        self.status.evaluated_at = status.evaluated_at;
        output.has_status_changed = status != self.status;
        self.status = status;
        output.changed_blocking_evidence = self.take_changed_blocking_facts(now.monotonic);
        output.journal_batch = self.journal_outbox.mark_sent_unless_empty(batch, now.monotonic);
        self.poll_schedule.can_defer_insignificant_results &=
            self.run_state.active_run.is_none() && self.observation_state.probe_bursts.next_probe_round_at().is_none();
        self.update_steady_state(fleet, now.monotonic);
        self.poll_schedule.wake_at = self.next_wake_time(unblock_at, now.monotonic);
        Some(output)
    }

    fn advance_or_start_run(&mut self, evaluations: &[PlaybookEvaluation], poll: &mut PollContext) {
        if self.run_state.active_run.is_some() {
            self.advance_run(evaluations, poll);
            // These evaluations were made while a run was active, so poll again before choosing the next run.
            self.poll_schedule.has_new_event = self.run_state.active_run.is_none();
        } else if !self.start_next_follow_up(poll) {
            self.start_first_unblocked_run(evaluations, poll);
        }
    }

    /// Returns whether a poll is due, and if so, marks the new events as handled.
    fn take_due_poll(&mut self, fleet: CrossClusterContext, now: MonotonicTime) -> bool {
        if std::mem::take(&mut self.poll_schedule.has_new_event) {
            return true;
        }
        now >= self.poll_schedule.wake_at && !self.postpone_poll_if_overloaded(fleet, now)
    }

    /// Synchronizes the change history with the journal records of this poll.
    fn sync_recent_changes(&mut self, poll: &mut PollContext) {
        let fault_since = self
            .status
            .findings
            .iter()
            .filter(|finding| finding.severity.is_outage_or_degraded())
            .map(|finding| finding.started_at)
            .min();
        self.observation_state.store.change_tracker.emit_changes_and_track_actions(
            &mut poll.journal_batch.records,
            fault_since,
            poll.now,
        );
    }

    /// Returns when the next poll is due if no event arrives.
    fn next_wake_time(&self, unblock_at: Option<MonotonicTime>, now: MonotonicTime) -> MonotonicTime {
        let debounce_deadlines = self
            .tracked_findings
            .active_or_recent()
            .map(|(_, tracked)| tracked.debouncer().next_transition_at(self.debounce_timing(tracked.rule)));
        let other_deadlines = [
            self.observation_state.probe_bursts.next_probe_round_at(),
            self.incidents.next_record_due_at(),
            unblock_at,
        ];
        let mut wake_at = self.next_steady_state_poll_at(now).unwrap_or(now + MAX_POLL_INTERVAL);
        for deadline in debounce_deadlines.chain(other_deadlines).flatten() {
            if deadline > now {
                wake_at = wake_at.min(deadline);
            }
        }
        wake_at
    }

    fn debounce_timing(&self, rule: &DiagnosisRule) -> DebounceTiming {
        rule.configured_debounce_timing(&self.settings.threshold_overrides)
    }

    fn cluster_view(&self, poll: &PollContext) -> ClusterView<'_> {
        self.cluster_view_at(poll.now, poll.fleet)
    }

    fn cluster_view_at(&self, now: ClockReading, fleet: CrossClusterContext) -> ClusterView<'_> {
        ClusterView {
            cluster: &self.id,
            settings: &self.settings,
            observations: &self.observation_state.store,
            action_ledger: &self.past_runs.action_ledger,
            fleet,
            now: now.monotonic,
            wall_clock_now: now.wall,
            rejects_stale_observations: self.action_policy.safety_checks.requires_fresh_data(),
            extends_max_age_of_timeouts: false,
            unauthenticated_kernel_log: None,
        }
    }

    /// Re-evaluates the route. Outputs a changed route, and records it if it is worth reporting.
    fn update_route(&mut self, poll: &mut PollContext) {
        let mut vip_lost = false;
        let mut lost_nodes = BTreeSet::new();
        for (key, tracked) in
            self.tracked_findings.active_or_recent().filter(|(_, tracked)| tracked.debouncer().open_since().is_some())
        {
            vip_lost |= tracked.rule.has_tag(RuleTag::MakesDefibBypassVip);
            if tracked.rule.severity.is_outage_or_degraded()
                && matches!(tracked.rule.layer(), StackLayer::Machine | StackLayer::Apiserver)
            {
                lost_nodes.extend(key.subject.node().cloned());
            }
        }
        let mut route_selector = std::mem::take(&mut self.route_selector);
        let before = route_selector.current_route().clone();
        let message = route_selector.update(self.cluster_view(poll), vip_lost, &lost_nodes);
        let route = route_selector.current_route().clone();
        self.route_selector = route_selector;
        if let Some(text) = message {
            poll.journal_batch.records.push(JournalRecord::RouteChanged { route: route.clone(), text });
        }
        poll.output.changed_api_route = if route == before { None } else { Some(route) };
    }
}

/// Returns the earliest future time at which a blocker clears.
fn next_unblock_time(evaluations: &[PlaybookEvaluation], now: MonotonicTime) -> Option<MonotonicTime> {
    let blockers = evaluations.iter().flat_map(|evaluation| &evaluation.check_results.blockers);
    let times = blockers.filter_map(|blocker| match blocker.unblock_condition {
        UnblockCondition::AtTime(time) if time > now => Some(time),
        _ => None,
    });
    times.min()
}
