//! The state machine of one cluster. Consumes observations and produces findings, incidents and at most one run at a
//! time.
//!
//! Each poll re-evaluates everything from the stored observations. Only the debouncers, incident IDs, the current run,
//! operator commands and the ledger persist between polls. Events only update state; [`ClusterEngine::poll`] makes the
//! decisions: `commands` applies commands, `diagnose` evaluates the rules, `decide` evaluates and chooses playbooks,
//! and `recover` advances the current run.

mod blocker_log;
mod breaker;
pub(crate) mod burst;
mod commands;
mod decide;
mod diagnose;
mod escalation;
mod node_metrics;
mod outage;
mod outbox;
mod post_run;
mod propose;
mod reconfigure;
mod recover;
mod recurrence;
mod router;
mod run;
mod significance;
mod tracked;
mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use blocker_log::BlockerLog;
use breaker::CircuitBreaker;
use burst::{BurstScheduler, ProbeRateLimiter};
use commands::CommandQueue;
use decide::PlaybookEvaluation;
use escalation::EscalationTracker;
use outage::OutageTracker;
use outbox::JournalOutbox;
use propose::ProposalState;
use recurrence::RecentRepairs;
use router::RouteSelector;
use run::{ActiveRun, RunPhase};
use tracked::{FindingTable, TrackedFinding};

use crate::action::{Action, ActionClass};
use crate::check::GuardSet;
use crate::diagnosis::observer::isolated;
use crate::diagnosis::{self, DiagnosisRule, RuleTag};
use crate::finding::{FindingKey, StackLayer};
use crate::incident::{FindingGraph, IncidentTracker, restoration};
use crate::interface::event::{EngineEvent, PollOutput};
use crate::interface::record::{IncidentState, JournalBatch, JournalRecord, RunOutcome, StepId, UnresolvedFindings};
use crate::interface::saved::OpenIncident;
use crate::interface::settings::{ClusterSettings, OperatingMode};
use crate::interface::status;
use crate::interface::status::ClusterStatus;
use crate::observation::{ClusterId, Observation, ProbeKind, ProbeTarget};
use crate::playbook::Playbook;
use crate::safety::blocker::UnblockCondition;
use crate::safety::ledger::{ActionLedger, LimitUsage, TimestampedRow};
use crate::safety::pause::ClusterPause;
use crate::safety::regression::Regression;
use crate::state::route::ApiRoute;
use crate::state::store::ObservationStore;
use crate::state::view::{ClusterView, FleetContext};
use crate::time::debounce::DebounceTiming;
use crate::time::{ClockReading, MonotonicTime};

/// The maximum time between polls, so that stale observations are noticed.
const MAX_POLL_INTERVAL: std::time::Duration = std::time::Duration::from_secs(1);

/// An incident is unverifiable once its findings have been unknown for this long.
const UNVERIFIABLE_AFTER: std::time::Duration = std::time::Duration::from_secs(15 * 60);

pub(crate) struct ClusterEngine {
    id: ClusterId,
    settings: ClusterSettings,
    policy: ActionPolicy,
    observed: ObservedState,
    tracked: FindingTable,
    incidents: IncidentTracker,
    runs: RunState,
    history: PastRunState,
    commands: CommandQueue,
    router: RouteSelector,
    outbox: JournalOutbox,
    schedule: PollSchedule,
    outages: OutageTracker,
    status: ClusterStatus,
}

/// What defib may do. The same for all clusters.
struct ActionPolicy {
    mode: OperatingMode,
    /// One-shot mode: no debouncing and no actions.
    one_shot: bool,
    guards: GuardSet,
    playbooks: Arc<[Arc<Playbook>]>,
}

/// The observations so far, and the probes requested ahead of their interval.
#[derive(Default)]
struct ObservedState {
    store: ObservationStore,
    /// Results of probes sent before this time are ignored: they describe machines that the cluster no longer has.
    valid_since: MonotonicTime,
    bursts: BurstScheduler,
    /// For each probe expedited for a playbook, the time of the observation that it is meant to replace.
    expedited: BTreeMap<(ProbeTarget, ProbeKind), MonotonicTime>,
}

/// The current run, and the runs that are blocked or proposed.
#[derive(Default)]
struct RunState {
    current: Option<ActiveRun>,
    /// The number of the newest run.
    last_number: u64,
    /// The names of the dispatched actions that have not finished.
    in_flight: BTreeMap<StepId, String>,
    choose_after: MonotonicTime,
    blocker_log: BlockerLog,
    proposals: ProposalState,
}

/// The effects of earlier runs that restrict the next one.
struct PastRunState {
    ledger: ActionLedger,
    breaker: CircuitBreaker,
    escalations: EscalationTracker,
    recent_repairs: RecentRepairs,
    /// When `vip-on-sick-node` opened, if a run has helped since but left it open. It is the same outage, so the repair
    /// of the next holder does not wait again.
    unhealthy_vip_since: Option<MonotonicTime>,
}

/// Determines when the cluster is polled next.
#[derive(Default)]
struct PollSchedule {
    /// An event has arrived since the last poll.
    dirty: bool,
    /// No outage is pending and nothing is in progress, so an insignificant observation waits for the next regular
    /// poll.
    quiet: bool,
    wake_at: MonotonicTime,
}

/// The external inputs and the accumulated outputs of one poll.
struct PollContext {
    now: ClockReading,
    /// What the network checks and the other clusters show about defib itself.
    fleet: FleetContext,
    /// The records to write to the journal.
    batch: JournalBatch,
    /// The probes, steps and replies for the caller to carry out.
    output: PollOutput,
}

/// The restored state from which `restore` builds a cluster engine.
pub(crate) struct ClusterSeed {
    pub(crate) id: ClusterId,
    pub(crate) settings: ClusterSettings,
    pub(crate) mode: OperatingMode,
    pub(crate) one_shot: bool,
    pub(crate) guards: GuardSet,
    pub(crate) playbooks: Arc<[Arc<Playbook>]>,
    pub(crate) ledger: ActionLedger,
    pub(crate) last_incident: u64,
    pub(crate) incidents: Vec<OpenIncident>,
    pub(crate) unresolved: Vec<UnresolvedFindings>,
    pub(crate) harm: Option<Regression>,
    pub(crate) last_run: u64,
    pub(crate) pause: Option<TimestampedRow<ClusterPause>>,
    pub(crate) route: ApiRoute,
    pub(crate) now: ClockReading,
}

impl ClusterEngine {
    pub(crate) fn new(seed: ClusterSeed) -> ClusterEngine {
        let tracked = reconfigure::possible_findings(&seed.settings)
            .into_iter()
            .map(|(key, rule)| (key, TrackedFinding::new(rule)));
        ClusterEngine {
            tracked: FindingTable::new(tracked.collect()),
            router: RouteSelector::restored(&seed.route, &seed.settings.nodes),
            id: seed.id,
            settings: seed.settings,
            policy: ActionPolicy {
                mode: seed.mode,
                one_shot: seed.one_shot,
                guards: seed.guards,
                playbooks: seed.playbooks,
            },
            observed: ObservedState::default(),
            incidents: IncidentTracker::restore(seed.last_incident, seed.incidents),
            runs: RunState { last_number: seed.last_run, ..RunState::default() },
            history: PastRunState {
                ledger: seed.ledger,
                breaker: CircuitBreaker::restored(seed.harm),
                escalations: EscalationTracker::restored(seed.unresolved),
                recent_repairs: RecentRepairs::default(),
                unhealthy_vip_since: None,
            },
            commands: CommandQueue::restored(seed.pause.as_ref(), seed.now),
            outbox: JournalOutbox::default(),
            schedule: PollSchedule { dirty: true, ..PollSchedule::default() },
            outages: OutageTracker::default(),
            status: ClusterStatus::default(),
        }
    }

    pub(crate) fn id(&self) -> &ClusterId {
        &self.id
    }

    pub(crate) fn status(&self) -> &ClusterStatus {
        &self.status
    }

    pub(crate) fn wake_at(&self) -> MonotonicTime {
        if self.schedule.dirty { MonotonicTime(0) } else { self.schedule.wake_at }
    }

    /// Whether a probe just failed here and a wide burst is active.
    pub(crate) fn has_wide_burst(&self) -> bool {
        self.observed.bursts.has_wide()
    }

    pub(crate) fn handle(&mut self, event: EngineEvent, now: ClockReading) {
        let dirty = std::mem::replace(&mut self.schedule.dirty, true);
        match event {
            EngineEvent::Observed(observation) => self.schedule.dirty = self.observe(observation, now) || dirty,
            EngineEvent::BatchStored { batch, result, .. } => self.on_batch_stored(batch, result, now),
            EngineEvent::StepEnded { step, outcome, .. } => self.on_step_ended(step, outcome, now),
            // A dropped connection is not an observation; it only triggers a probe.
            EngineEvent::ConnectionLost { target, kind } => self.observed.bursts.on_suspicion(target, kind, now.mono),
            EngineEvent::ObserverHealth(health) => {
                if health.pause_file.is_some() {
                    self.history.ledger.record_pause();
                }
                self.commands.update_pause_file(health.pause_file, now);
            }
            EngineEvent::CommandReceived(command) => self.commands.enqueue(command),
        }
    }

    /// Stores an observation. Returns whether the cluster must be polled immediately.
    fn observe(&mut self, observation: Observation, now: ClockReading) -> bool {
        if observation.sent_at < self.observed.valid_since {
            return false;
        }
        let previous = self.observed.store.latest(&observation.target, observation.kind);
        let significant = significance::is_significant(previous, &observation);
        if previous.is_none_or(|previous| previous.sent_at <= observation.sent_at) {
            self.observed.bursts.on_observation(&observation, previous, now.mono);
        }
        self.observed.store.own_clock.observe(now);
        self.observed.store.observe(observation);
        significant || !self.schedule.quiet
    }

    fn on_batch_stored(&mut self, batch: u64, result: Result<(), String>, now: ClockReading) {
        self.commands.on_batch_stored(batch, &result);
        if result.is_err() {
            self.withdraw_unsaved_run();
        }
        self.outbox.on_batch_stored(batch, result.is_ok(), self.history.breaker.harm(), now.mono);
        let Some(run) = &mut self.runs.current else { return };
        if !matches!(run.phase, RunPhase::Reserving { batch: reserved_in } if reserved_in == batch) {
            return;
        }
        match result {
            Ok(()) => run.phase = RunPhase::Durable,
            Err(reason) => {
                let text = format!("not started because the run could not be recorded in the journal ({reason})");
                self.outbox.records.push(JournalRecord::Run {
                    run: run.id.clone(),
                    state: RunOutcome::Withdrawn,
                    text,
                    unresolved: None,
                });
                self.runs.current = None;
            }
        }
    }

    /// Withdraws an operator's run whose command was not saved, because the reply said that nothing was started.
    fn withdraw_unsaved_run(&mut self) {
        if let Some(run) = self.runs.current.take_if(|run| run.operator.is_some() && !run.is_reserved()) {
            let text = "not started because the command could not be recorded in the journal".to_owned();
            self.outbox.records.push(JournalRecord::Run {
                run: run.id,
                state: RunOutcome::Withdrawn,
                text,
                unresolved: None,
            });
        }
    }

    /// Re-evaluates the cluster if an event has arrived or the wake-up time has passed.
    pub(crate) fn poll(
        &mut self,
        now: ClockReading,
        fleet: FleetContext,
        rate_limiter: &mut ProbeRateLimiter,
    ) -> Option<PollOutput> {
        if !self.schedule.dirty && now.mono < self.schedule.wake_at {
            return None;
        }
        self.schedule.dirty = false;
        if self.outbox.check_timeout(now.mono) {
            self.commands.fail_deferred_replies();
            self.withdraw_unsaved_run();
        }
        let batch = self.outbox.begin_batch(self.id.clone(), self.history.ledger.timestamp(now));
        let output = PollOutput { cluster: self.id.clone(), ..PollOutput::default() };
        let mut poll = PollContext { now, fleet, batch, output };
        let recovery_commands = self.apply_commands(&mut poll);
        self.diagnose(&mut poll);
        let open_findings = self.collect_open_findings(&poll);
        self.review_past_runs(&mut poll);
        let is_open =
            |key: &FindingKey| self.tracked.get(key).is_some_and(|tracked| tracked.debouncer.open_since().is_some());
        self.history
            .escalations
            .retain_open(is_open, |key| self.tracked.get(key).is_some_and(TrackedFinding::may_be_active));
        let evaluations = self.evaluate_playbooks(&poll);
        self.record_blockers(&evaluations, &mut poll);
        if self.runs.current.is_some() {
            self.advance_run(&evaluations, &mut poll);
            // These evaluations were made while a run was active, so poll again before choosing the next run.
            self.schedule.dirty = self.runs.current.is_none();
        } else {
            self.choose_run(&evaluations, &mut poll);
        }
        self.handle_recovery_commands(recovery_commands, &mut poll);
        self.write_incidents(&open_findings, &evaluations, &mut poll);
        self.update_route(&mut poll);
        let fault_since =
            self.status.findings.iter().filter(|finding| finding.class.is_failure()).map(|finding| finding.since).min();
        self.observed.store.changes.flush(&mut poll.batch.records, fault_since, now);
        let unblock_at = next_unblock_time(&evaluations, now.mono);
        let mut status = self.build_status(&open_findings, evaluations, &poll);
        status.outage = self.outages.update(&status);
        let PollContext { batch, mut output, .. } = poll;
        self.flush_replies(&mut output);
        if !self.policy.one_shot {
            output.probes.extend(self.observed.bursts.due_probes(
                &self.id,
                &self.observed.store,
                &self.settings,
                rate_limiter,
                now.mono,
            ));
            output.probes.extend(self.observed.bursts.due_renewal_probes(&self.observed.store, now));
        }
        // A different timestamp alone is not a status change.
        self.status.now = status.now;
        output.status_changed = status != self.status;
        self.status = status;
        output.batch = self.outbox.send(batch, now.mono);
        self.schedule.quiet &=
            self.runs.current.is_none() && self.observed.bursts.wake_at().is_none() && !self.policy.one_shot;
        self.schedule.wake_at = self.next_wake_time(unblock_at, now.mono);
        Some(output)
    }

    /// Returns when the next poll is due if no event arrives.
    fn next_wake_time(&self, unblock_at: Option<MonotonicTime>, now: MonotonicTime) -> MonotonicTime {
        let debounce_deadlines =
            self.tracked.values().map(|tracked| tracked.debouncer.wake_at(self.timing(tracked.rule)));
        let other_deadlines = [self.observed.bursts.wake_at(), self.incidents.wake_at(), unblock_at];
        let mut wake_at = now + MAX_POLL_INTERVAL;
        for deadline in debounce_deadlines.chain(other_deadlines).flatten() {
            if deadline > now {
                wake_at = wake_at.min(deadline);
            }
        }
        wake_at
    }

    fn timing(&self, rule: &DiagnosisRule) -> DebounceTiming {
        if self.policy.one_shot {
            DebounceTiming::from_millis(0, 0)
        } else {
            self.settings.thresholds.timing(rule.name, rule.timing)
        }
    }

    fn view(&self, poll: &PollContext) -> ClusterView<'_> {
        ClusterView {
            cluster: &self.id,
            settings: &self.settings,
            store: &self.observed.store,
            ledger: &self.history.ledger,
            fleet: poll.fleet,
            now: poll.now.mono,
            wall: poll.now.wall,
            one_shot: self.policy.one_shot,
            enforce_freshness: self.policy.guards.requires_fresh_data(),
            unverified_log: None,
        }
    }

    fn write_incidents(&mut self, open: &FindingGraph, evaluations: &[PlaybookEvaluation], poll: &mut PollContext) {
        let now = poll.now;
        let needs_ack = |evaluation: &&PlaybookEvaluation| {
            evaluation.check_results.blockers.iter().any(|blocker| blocker.unblock_condition == UnblockCondition::Ack)
        };
        let exhausted: BTreeSet<_> =
            evaluations.iter().filter(needs_ack).map(PlaybookEvaluation::finding_key).collect();
        let tracked = &self.tracked;
        let unverifiable = |key: &FindingKey| {
            tracked.get(key).is_some_and(|finding| finding.unknown_for(now.mono) >= UNVERIFIABLE_AFTER)
        };
        let run = self.runs.current.as_ref();
        // A run belongs to the incident that contains the finding of the run's node. Once that finding has closed, it
        // belongs to the incident that it was started for.
        let belongs_to = |run: &ActiveRun, id: &str, findings: &BTreeSet<FindingKey>| {
            let key = run.trigger_key();
            if open.contains_key(&key) { findings.contains(&key) } else { run.incident.as_deref() == Some(id) }
        };
        let state = |id: &str, findings: &BTreeSet<FindingKey>| match run {
            Some(run) if belongs_to(run, id, findings) => match run.phase {
                RunPhase::Announced { .. } | RunPhase::Preflight { .. } => IncidentState::Open,
                RunPhase::Verifying { .. } => IncidentState::Verifying,
                _ => IncidentState::Recovering,
            },
            _ if findings.iter().any(|key| exhausted.contains(key)) => IncidentState::Exhausted,
            _ if !findings.is_empty() && findings.iter().all(unverifiable) => IncidentState::Unverifiable,
            _ => IncidentState::Open,
        };
        let may_be_active = |key: &FindingKey| tracked.get(key).is_some_and(TrackedFinding::may_be_active);
        poll.batch.records.extend(self.incidents.take_records(now.mono, self.policy.one_shot, state, may_be_active));
    }

    /// Re-evaluates the route. Outputs a changed route, and records it if it is worth reporting.
    fn update_route(&mut self, poll: &mut PollContext) {
        let mut vip_lost = false;
        let mut lost_nodes = BTreeSet::new();
        for (key, tracked) in self.tracked.iter().filter(|(_, tracked)| tracked.debouncer.open_since().is_some()) {
            vip_lost |= tracked.rule.has_tag(RuleTag::BypassVip);
            if tracked.rule.class.is_failure()
                && matches!(tracked.rule.layer(), StackLayer::Machine | StackLayer::Apiserver)
            {
                lost_nodes.extend(key.subject.node().cloned());
            }
        }
        let mut router = std::mem::take(&mut self.router);
        let before = router.route().clone();
        let message = router.update(self.view(poll), vip_lost, &lost_nodes);
        let route = router.route().clone();
        self.router = router;
        if let Some(text) = message {
            poll.batch.records.push(JournalRecord::Route { route: route.clone(), text });
        }
        poll.output.route = if route == before { None } else { Some(route) };
    }

    fn build_status(
        &self,
        open: &FindingGraph,
        evaluations: Vec<PlaybookEvaluation>,
        poll: &PollContext,
    ) -> ClusterStatus {
        let now = poll.now;
        let findings = self.status_findings(open, now);
        let absent = findings.iter().map(|finding| &finding.key).filter(|key| !open.contains_key(key));
        let flapping_absent = open.intermittent.iter().chain(absent).cloned().collect();
        // A flapping quorum does not count as lost.
        let is_quorum_lost = |(key, tracked): (&FindingKey, &TrackedFinding)| {
            key.rule == diagnosis::ETCD_QUORUM_LOST && tracked.debouncer.open_since().is_some()
        };
        let quorum_lost = self.tracked.iter().any(is_quorum_lost);
        let status = ClusterStatus {
            now,
            findings,
            flapping_absent,
            shared_fault: None,
            self_isolated: poll.fleet.network_checks > 0 && open.keys().any(|key| key.rule == isolated::RULE.name),
            unknown: self.unknown_conditions(open),
            incidents: self.incidents.open_incidents(),
            recent_outages: self.incidents.recent_outage_count(poll.now.mono),
            outage: None,
            pending: self.tracked.keys_where(TrackedFinding::is_pending).collect(),
            unverified: self.tracked.keys_where(TrackedFinding::is_unverified).collect(),
            decisions: evaluations
                .into_iter()
                .map(|evaluation| status::PlaybookDecision {
                    playbook: evaluation.playbook.name.clone(),
                    finding: evaluation.playbook.trigger.finding.finding_key(&evaluation.node),
                    node: evaluation.node,
                    check_results: evaluation.check_results,
                    proof: evaluation.playbook.proof,
                })
                .collect(),
            limits: self.limit_usage(now),
            run: self.runs.current.as_ref().map(|run| status::RunStatus {
                id: run.id.clone(),
                playbook: run.playbook.name.clone(),
                node: run.target_node.clone(),
                phase: run.phase.description(),
                effect: run.playbook.mutating_step().and_then(Action::effect_description),
                starts_at: run.phase.starts_at(),
                modifies_node: run.playbook.class() != ActionClass::Harmless && !run.playbook.only_raises_cpu_share(),
            }),
            proposal: self.proposal_status(now),
            restore_plan: if quorum_lost { restoration::build_plan(&self.view(poll)) } else { None },
            harm: self.history.breaker.harm().cloned(),
            pauses: self.commands.pauses_since(None).map(|(pause, _)| pause.clone()).collect(),
            vip_holder: self.view(poll).vip_holder().cloned(),
            load_balancer_port: self.view(poll).load_balancer_port(),
            route: self.router.route().clone(),
            node_metrics: node_metrics::collect(&self.view(poll)),
            workers: self.view(poll).workers().ok().cloned(),
            unreadable_credentials: self.view(poll).unreadable_credential(),
            journal_available: self.outbox.is_journal_available(),
            changes: self.observed.store.changes.history(),
        };
        ClusterStatus { shared_fault: status.root_cause().and_then(|root| self.shared_fault(root, open)), ..status }
    }

    /// Returns the findings whose state is unknown. An open finding is not listed a second time as unknown.
    fn unknown_conditions(&self, open: &FindingGraph) -> Vec<status::UnknownCondition> {
        let mut conditions = Vec::new();
        for (key, tracked) in self.tracked.iter() {
            if let Some(reason) = tracked.unknown_reason()
                && !open.contains_key(key)
            {
                conditions.push(status::UnknownCondition {
                    key: key.clone(),
                    layer: tracked.rule.layer(),
                    class: tracked.rule.class,
                    reason,
                });
            }
        }
        conditions
    }

    fn limit_usage(&self, now: ClockReading) -> Arc<[LimitUsage]> {
        // Without a reservation, the use of the limits does not change.
        if self.history.ledger.is_empty() && !self.status.limits.is_empty() {
            return Arc::clone(&self.status.limits);
        }
        let limited = self.policy.playbooks.iter().filter(|playbook| !playbook.is_read_only());
        let id = &self.id;
        let nodes = &self.settings.nodes;
        let uses = |playbook: &Arc<Playbook>| {
            self.history.ledger.limit_usages(id, nodes, &playbook.name, &playbook.limits, now)
        };
        limited.flat_map(uses).collect()
    }
}

/// Returns the earliest future time at which a blocker clears.
fn next_unblock_time(evaluations: &[PlaybookEvaluation], now: MonotonicTime) -> Option<MonotonicTime> {
    let blockers = evaluations.iter().flat_map(|evaluation| &evaluation.check_results.blockers);
    let times = blockers.filter_map(|blocker| match blocker.unblock_condition {
        UnblockCondition::At(time) if time > now => Some(time),
        _ => None,
    });
    times.min()
}
