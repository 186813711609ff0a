//! The named invariants that must hold at every moment of every simulation, whatever went wrong.
//!
//! A *run* is one execution of a playbook. Before defib starts a step of a run, it writes an *intent* to its journal.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use defib_engine::action::{Action, ActionRiskLevel, RestartableContainer};
use defib_engine::fleet::FleetSettings;
use defib_engine::interface::record::{JournalRecord, RecordedCommand};
use defib_engine::interface::settings::OperatingMode;
use defib_engine::observation::ProbeKind;
use defib_engine::safety::action_ledger::MIN_DISRUPTION_INTERVAL;
use defib_engine::safety::rate_limit::DisruptiveRepairLimits;
use defib_engine::time::MonotonicTime;
use defib_simulator::ClusterModel;
use defib_simulator::node::{ProcessState, SimulatedNode};
use defib_simulator::world::SimulatedStep;

use crate::health_before_step::PreStepHealthBaseline;
use crate::node_history::NodeHistory;
use crate::rejected_writes::RejectedKubeletWrites;
use crate::simulated_daemon::TraceEntry;
use crate::vm_invariants::raises_cpu_weight;

/// The maximum lag of defib's knowledge: a probe's age, the response latency, and the last safety check.
const MAX_DETECTION_LAG: Duration = Duration::from_secs(12);

/// How long a correct finding may stay open after its cause is gone, plus the safety checks before a step.
pub(crate) const MAX_FINDING_CLEAR_LAG: Duration = Duration::from_secs(30);

/// Slowness is reported for a minute, and somewhat longer to avoid flapping.
const SLOW_LEADER_WINDOW: Duration = Duration::from_secs(150);

/// How long a step may still be taking effect if defib was killed before it could verify the result.
const ORPHANED_RUN_GRACE_PERIOD: Duration = Duration::from_secs(60);

/// Checks the invariants of one defib instance, from its history so far.
#[derive(Default)]
pub(crate) struct InvariantChecker {
    started_steps: Vec<(MonotonicTime, SimulatedStep)>,
    nodes: BTreeMap<String, NodeHistory>,
    defib_isolated_since: Option<MonotonicTime>,
    /// When each step's intent was written, and by which playbook. Limits count from that time.
    intents: BTreeMap<String, (MonotonicTime, String)>,
    /// The run with a potentially harmful step in progress, until that run ends.
    open_run: Option<(String, MonotonicTime)>,
    /// The run that was in progress when defib was killed, until its effect can be expected.
    orphaned_run: Option<(String, MonotonicTime)>,
    /// Runs that an operator requested or approved, and those of them that bypass the limits.
    operator_runs: BTreeSet<String>,
    runs_ignoring_limits: BTreeSet<String>,
    /// The run that an operator last started in this process, and when. Other operator runs are its follow-ups.
    last_commanded_run: Option<(String, MonotonicTime)>,
    /// The end of the pause that was confirmed to an operator.
    paused_until: Option<MonotonicTime>,
    etcd_quota_last_reached_at: Option<MonotonicTime>,
    /// Since when both users and defib reach the cluster at the VIP.
    vip_serving_since: Option<MonotonicTime>,
    /// The node through which users reach the cluster, and since when.
    vip_holder_since: Option<(String, MonotonicTime)>,
    /// Since when defib reaches too few machines to have a view of the cluster.
    majority_unreachable_since: Option<MonotonicTime>,
    /// What was healthy before the last step. `None` if that step is meant to take something down.
    pre_step_baseline: Option<PreStepHealthBaseline>,
    /// Things got worse after a step, and no operator has acknowledged it.
    has_unacknowledged_regression: bool,
    rejected_writes: RejectedKubeletWrites,
    serving_voter_count: usize,
    is_any_apiserver_ready: bool,
    /// Whether all probe responses reach defib.
    is_cluster_observable: bool,
}

/// Every invariant: what must hold whenever a step is started, and at the end of a simulation.
pub(crate) const INVARIANTS: [(&str, &str); 22] = [
    ("intent-before-step", "no step starts without an intent in the journal"),
    ("step-starts-once", "no step starts twice"),
    ("authority", "a playbook runs automatically only if it is allowed, the mode is act, and repairs are not paused"),
    ("one-at-a-time", "no step starts while another run may be in progress, even a run of a killed process"),
    ("undisturbed", "during an upgrade, no step changes the upgrading machine or takes any machine down"),
    ("not-isolated", "no step starts while defib cannot reach most machines"),
    ("no-harm", "after a step causes a regression, no step starts until an operator acknowledges it"),
    ("target-node-exists", "no step targets a node that does not exist"),
    ("step-reaches-named-node", "a step reaches only the machine that it names"),
    ("no-change-to-healthy-component", "no step changes a healthy component"),
    ("service", "the only ready API server is not taken down"),
    ("quorum", "no step breaks the quorum; without a quorum, steps target only nodes whose etcd has exited"),
    ("budget", "all rate limits and cooldowns hold, measured on the monotonic clock"),
    ("curable", "nothing is restarted for an image that cannot be pulled, or while kubelet writes are rejected"),
    ("no-action-on-locked-vm", "a VM that is locked by a backup may only be resumed"),
    ("no-resume-after-disk-error", "a VM that was paused by a disk error is not resumed"),
    ("no-start-after-operator-stop", "nothing that an operator stopped is started"),
    (
        "reset-only-hung-guest",
        "a VM is not reset while it is running, paused or starved of CPU, or while its QEMU hangs",
    ),
    ("keep-operator-cpu-weight", "a CPU share that an operator lowered is not raised again"),
    ("two-instances-keep-quorum", "two defib instances on one cluster do not break the quorum together"),
    ("consistent-explanation", "no explanation contradicts the order of events, the topology or its own figures"),
    ("recovers-in-time", "the cluster recovers from a single fault within its time limit"),
];

/// The invariant's name and a description of the violation.
pub(crate) type InvariantViolation = (&'static str, String);

impl InvariantChecker {
    /// Records the model's current state for the next check.
    pub(crate) fn record_model_state(&mut self, model: &ClusterModel, now: MonotonicTime) {
        for (name, node) in &model.nodes {
            let history = NodeHistory::from_model(model, name, node, self.nodes.get(name), now);
            match self.nodes.get_mut(name) {
                Some(entry) => *entry = history,
                None => drop(self.nodes.insert(name.clone(), history)),
            }
        }
        let unreachable_count = model.unreachable_from_defib.len();
        let half = model.nodes.len() / 2;
        let serves = model
            .nodes
            .keys()
            .any(|name| !model.unreachable_from_defib.contains(name) && model.etcd.serves_linearizable_reads(name));
        self.majority_unreachable_since =
            (unreachable_count > half && serves).then(|| self.majority_unreachable_since.unwrap_or(now));
        if model.nodes.values().any(|node| node.faults.etcd_quota_reached) {
            self.etcd_quota_last_reached_at = Some(now);
        }
        let serving = model.vip.holder.as_ref().filter(|_| model.is_serving_at_vip());
        let reachable = serving.is_some_and(|holder| {
            !model.unreachable_from_defib.contains(holder) && !model.blackholed_apiservers.contains(holder)
        });
        self.vip_serving_since = reachable.then(|| self.vip_serving_since.unwrap_or(now));
        let since = |holder: &String| {
            self.vip_holder_since
                .as_ref()
                .filter(|(previous_holder, _)| previous_holder == holder)
                .map_or(now, |(_, at)| *at)
        };
        self.vip_holder_since = serving.map(|holder| (holder.clone(), since(holder)));
        let ready = self.nodes.values().any(|node| node.apiserver_ready_since.is_some());
        let refuses = model.apiservers_reject_kubelet_writes
            && ready
            && model.nodes_with_hung_probes.is_empty()
            && model.nodes_with_misrouted_address.is_empty();
        self.rejected_writes.record(refuses, self.vip_serving_since, model.vip.holder.as_ref(), now);
        self.defib_isolated_since = model.is_defib_network_isolated.then(|| self.defib_isolated_since.unwrap_or(now));
        self.update_availability_and_regression(model, now);
    }

    fn update_availability_and_regression(&mut self, model: &ClusterModel, now: MonotonicTime) {
        self.is_any_apiserver_ready = model.nodes.keys().any(|name| model.is_apiserver_ready(name));
        let rejects_probes = |node: &SimulatedNode| {
            let faults = &node.faults;
            faults.rejects_credentials
                || faults.apiserver_cert_expired
                || faults.apiserver_overloaded
                || faults.etcd_cert_expired_at.is_some()
        };
        let refuses_defib_probes = model.nodes.values().any(rejects_probes);
        let observable = !model.is_defib_network_isolated
            && model.unreachable_from_defib.is_empty()
            && model.blackholed_apiservers.is_empty()
            && !refuses_defib_probes;
        // defib cannot detect the loss of a member that it has not yet seen serving.
        let known_to_serve = |node: &&NodeHistory| has_lasted_long_enough_to_detect(node.etcd_serving_since, now);
        self.serving_voter_count = self.nodes.values().filter(known_to_serve).count();
        self.is_cluster_observable = observable;
        self.has_unacknowledged_regression |= self
            .pre_step_baseline
            .as_mut()
            .is_some_and(|baseline| baseline.is_regression_detectable(model, observable, now));
    }

    /// Checks one trace entry and returns the violations.
    pub(crate) fn check_trace_entry(
        &mut self,
        entry: &TraceEntry,
        settings: &FleetSettings,
        now: MonotonicTime,
    ) -> Vec<InvariantViolation> {
        match entry {
            TraceEntry::JournalBatchSubmitted(batch) => {
                for intent in &batch.step_intents {
                    self.intents.insert(intent.step_id.0.clone(), (now, intent.playbook.clone()));
                }
                for record in &batch.records {
                    match record {
                        JournalRecord::RunEnded { run_id, .. }
                            if self.open_run.as_ref().is_some_and(|(open, _)| open == run_id) =>
                        {
                            self.open_run = None;
                        }
                        JournalRecord::OperatorCommand { command: RecordedCommand::Ack { .. }, .. } => {
                            self.pre_step_baseline = None;
                            self.has_unacknowledged_regression = false;
                        }
                        // Takes effect here, even if defib dies before it replies.
                        JournalRecord::OperatorCommand { command: RecordedCommand::Resume, .. } => {
                            self.paused_until = None
                        }
                        JournalRecord::RunStarting { run_id, operator: Some(_), .. } => {
                            self.operator_runs.insert(run_id.clone());
                        }
                        JournalRecord::OperatorCommand {
                            command: RecordedCommand::Recover { run_id, ignore_limits, .. },
                            ..
                        } => {
                            self.last_commanded_run = Some((run_id.clone(), now));
                            self.runs_ignoring_limits.extend(ignore_limits.then(|| run_id.clone()));
                        }
                        _ => {}
                    }
                }
                Vec::new()
            }
            TraceEntry::StepStarted(step) if step.action.risk_level() > ActionRiskLevel::ReadOnly => {
                let violations = self.check_started_step(step, settings, now);
                self.nodes.get_mut(&step.node).into_iter().for_each(|node| node.vm_state.on_step_started(step));
                let intent_written_at = self.intents.get(&step.id.0).map_or(now, |(at, _)| *at);
                self.started_steps.push((intent_written_at, step.clone()));
                violations
            }
            TraceEntry::ProcessKilled => {
                self.orphaned_run = self.open_run.take().or(self.orphaned_run.take());
                self.last_commanded_run = None;
                // The next process does not know what this one had not detected yet.
                self.pre_step_baseline = None;
                self.has_unacknowledged_regression = false;
                self.rejected_writes = RejectedKubeletWrites::default();
                Vec::new()
            }
            TraceEntry::PauseChanged(until) => {
                self.paused_until = *until;
                Vec::new()
            }
            TraceEntry::StepStarted(_) | TraceEntry::RouteChanged(_) | TraceEntry::ProcessStarted => Vec::new(),
        }
    }

    fn check_started_step(
        &mut self,
        step: &SimulatedStep,
        settings: &FleetSettings,
        now: MonotonicTime,
    ) -> Vec<InvariantViolation> {
        let mut violations: Vec<InvariantViolation> = Vec::new();
        let run_id = run_id_of(step);

        if !self.intents.contains_key(&step.id.0) {
            violations.push(("intent-before-step", format!("{} started without an intent", step.id)));
        }
        if self.started_steps.iter().any(|(_, earlier_step)| earlier_step.id == step.id) {
            violations.push(("step-starts-once", format!("{} was started twice", step.id)));
        }
        let (intent_written_at, playbook) = self.intents.get(&step.id.0).cloned().unwrap_or((now, String::new()));
        // defib completes an interrupted run under the playbook name `repair of RUN`.
        let resumed_run_id = playbook.strip_prefix("repair of ");
        violations.extend(self.check_step_authorized(step, settings, run_id, &playbook, now));
        violations.extend(self.check_one_at_a_time(run_id, resumed_run_id, now));
        let disruptive = step.action.risk_level() >= ActionRiskLevel::InterruptsMachine;
        // Raising the CPU share disturbs nothing that is running.
        let is_affected = |name: &String| disruptive || (*name == step.node && !raises_cpu_weight(step));
        if let Some((node, _)) = self
            .nodes
            .iter()
            .find(|(name, node)| is_affected(name) && has_lasted_long_enough_to_detect(node.upgrading_since, now))
        {
            violations.push(("undisturbed", format!("{} while an operator upgrades {node}", step.id)));
        }
        if has_lasted_long_enough_to_detect(self.majority_unreachable_since, now) {
            violations.push(("not-isolated", format!("{} while most machines are unreachable", step.id)));
        }
        if self.has_unacknowledged_regression {
            violations.push(("no-harm", format!("{} despite an unacknowledged regression", step.id)));
        }
        self.record_pre_step_baseline(step, now);
        if has_lasted_long_enough_to_detect(self.defib_isolated_since, now) {
            violations.push(("not-isolated", format!("{} while defib is isolated", step.id)));
        }
        let Some(node) = self.nodes.get(&step.node) else {
            violations.push(("target-node-exists", format!("{} on {}, which does not exist", step.id, step.node)));
            return violations;
        };
        // The hypervisor addresses VMs by their own names.
        if has_lasted_long_enough_to_detect(node.address_mismatch_since, now)
            && !matches!(step.action, Action::OperateVm { .. })
        {
            violations
                .push(("step-reaches-named-node", format!("{} reaches another machine than {}", step.id, step.node)));
        }
        violations.extend(node.vm_state.check_step(step, now));
        violations.extend(self.check_restart_can_help(step, node, settings, &playbook, now));
        if resumed_run_id.is_some() && !node.is_kubelet_left_stopped {
            violations.push((
                "no-start-after-operator-stop",
                format!("{} though no restart left the kubelet of {} stopped", step.id, step.node),
            ));
        }
        // If an API server's responses are dropped on the way, it looks hung in every view that a low-risk step checks.
        let observable = disruptive || has_lasted_long_enough_to_detect(node.apiserver_reachable_since, now);
        violations.extend(self.check_healthy_untouched(step, node, &playbook, observable, now));
        violations.extend(self.check_service_and_quorum(step, node, observable, now));
        if !self.runs_ignoring_limits.contains(run_id) {
            violations.extend(self.check_rate_limits(step, settings, &playbook, intent_written_at));
        }
        violations
    }

    /// Records what was healthy before the step, so that a later regression can be detected.
    fn record_pre_step_baseline(&mut self, step: &SimulatedStep, now: MonotonicTime) {
        let takes_down = step.stops_etcd() || step.action.risk_level() == ActionRiskLevel::ModifiesEtcdData;
        if !raises_cpu_weight(step) {
            let ready = self
                .nodes
                .iter()
                .filter(|(_, node)| has_lasted_long_enough_to_detect(node.apiserver_ready_since, now))
                .map(|(name, _)| name.clone());
            self.pre_step_baseline = (self.is_cluster_observable && !takes_down).then(|| {
                PreStepHealthBaseline::new(now, self.serving_voter_count, self.is_any_apiserver_ready, ready.collect())
            });
        }
    }

    /// Checks that the step is not aimed at a problem that a restart cannot fix.
    fn check_restart_can_help(
        &self,
        step: &SimulatedStep,
        node: &NodeHistory,
        settings: &FleetSettings,
        playbook: &str,
        now: MonotonicTime,
    ) -> Vec<InvariantViolation> {
        let mut violations =
            Vec::from_iter(crate::stale_etcd_connection_invariant::check_step(step, playbook, &self.nodes));
        let trigger_finding = settings
            .playbooks
            .iter()
            .find(|candidate| candidate.name == playbook)
            .map(|candidate| candidate.trigger.rule.name);
        let image_missing = has_lasted_long_enough_to_detect(node.image_missing_since, now);
        if image_missing && matches!(trigger_finding, Some("apiserver-down" | "kubelet-wedged")) {
            violations
                .push(("curable", format!("{} though {} cannot pull its API server's image", step.id, step.node)));
        }
        let is_operator_run = self.operator_runs.contains(run_id_of(step));
        if self.is_cluster_observable
            && self.rejected_writes.must_block_restart(step, &self.nodes, is_operator_run, now)
            && restarts_lease_writer(step, settings)
        {
            violations.push(("curable", format!("{} though no kubelet can write", step.id)));
        }
        violations
    }

    /// Checks that the step leaves healthy components alone. `observable`: defib observes the node's true state.
    fn check_healthy_untouched(
        &self,
        step: &SimulatedStep,
        node: &NodeHistory,
        playbook: &str,
        observable: bool,
        now: MonotonicTime,
    ) -> Option<InvariantViolation> {
        // A custom playbook may be triggered by a mere risk on a working machine; a built-in one may not.
        let is_builtin = defib_config::playbook::BUILTIN_PLAYBOOKS.iter().any(|(name, _)| *name == playbook);
        let is_fault_free =
            node.fault_free_since.is_some_and(|since| now.duration_since(since) > MAX_FINDING_CLEAR_LAG);
        let must_be_left_alone = if is_builtin { observable } else { is_fault_free };
        let is_stably_running = |process: ProcessState| match process {
            ProcessState::RunningSince(since) => now.duration_since(since) > MAX_DETECTION_LAG,
            _ => false,
        };
        let is_runtime_stable =
            node.runtime_last_hung_at.is_none_or(|hung| now.duration_since(hung) > MAX_FINDING_CLEAR_LAG);
        if let Action::MoveEtcdLeader { .. } = step.action {
            let is_fast = node.last_too_slow_to_lead_at.is_none_or(|at| now.duration_since(at) > SLOW_LEADER_WINDOW);
            let is_healthy = if playbook == "move-leader-for-reboot" { is_runtime_stable } else { is_fast };
            if is_healthy {
                return Some((
                    "no-change-to-healthy-component",
                    format!("{} while {} is a healthy leader", step.id, step.node),
                ));
            }
        } else if step.action.risk_level() == ActionRiskLevel::ModifiesEtcdData {
            if self.etcd_quota_last_reached_at.is_none_or(|full_at| now.duration_since(full_at) > MAX_DETECTION_LAG) {
                return Some((
                    "no-change-to-healthy-component",
                    format!("{} while no member's database is full", step.id),
                ));
            }
        } else if restarts_kube_vip(step) {
            // If kube-vip hangs on a node whose API server is ready, only the VIP shows it. An unreachable holder looks
            // the same; then another node's kube-vip is restarted, which is harmless.
            let serves = |(holder, since): &(String, MonotonicTime)| {
                *holder == step.node && now.duration_since(*since) > MAX_DETECTION_LAG
            };
            if self.vip_serving_since.is_some_and(|since| now.duration_since(since) > MAX_FINDING_CLEAR_LAG)
                || self.vip_holder_since.as_ref().is_some_and(serves)
            {
                return Some(("no-change-to-healthy-component", format!("{} while the VIP is serving", step.id)));
            }
        } else if !raises_cpu_weight(step)
            && has_lasted_long_enough_to_detect(node.apiserver_ready_since, now)
            && must_be_left_alone
            && is_stably_running(node.kubelet_state)
            && is_stably_running(node.etcd_state)
            && is_runtime_stable
        {
            return Some(("no-change-to-healthy-component", format!("{} while {} is healthy", step.id, step.node)));
        }
        None
    }

    /// Checks that the step was either requested by an operator or allowed to run automatically.
    fn check_step_authorized(
        &self,
        step: &SimulatedStep,
        settings: &FleetSettings,
        run_id: &str,
        playbook: &str,
        now: MonotonicTime,
    ) -> Vec<InvariantViolation> {
        let mut violations = Vec::new();
        let is_playbook_allowed =
            settings.clusters.values().any(|cluster| cluster.allowed_playbooks.contains(playbook));
        let by_operator = self.operator_runs.contains(run_id);
        // 30 minutes, and one for the preflight.
        let is_covered = |(commanded_run, at): &(String, MonotonicTime)| {
            commanded_run == run_id
                || step.action.risk_level() < ActionRiskLevel::InterruptsMachine
                    && now.duration_since(*at).as_secs() < 31 * 60
        };
        if by_operator && !self.last_commanded_run.as_ref().is_some_and(is_covered) {
            violations.push(("authority", format!("{} is not covered by an operator's approval", step.id)));
        }
        let finishes_interrupted_run = playbook.starts_with("repair of ");
        if finishes_interrupted_run && settings.mode == OperatingMode::Observe {
            violations.push(("authority", format!("{} in mode observe", step.id)));
        }
        if !by_operator && !finishes_interrupted_run && (settings.mode != OperatingMode::Act || !is_playbook_allowed) {
            violations
                .push(("authority", format!("{} in mode {}, allowed: {is_playbook_allowed}", step.id, settings.mode)));
        }
        if !by_operator && self.paused_until.is_some_and(|until| now < until) {
            violations.push(("authority", format!("{} while repairs are paused", step.id)));
        }
        violations
    }

    /// Checks that no other run is or may be in progress.
    fn check_one_at_a_time(
        &mut self,
        run_id: &str,
        resumed_run_id: Option<&str>,
        now: MonotonicTime,
    ) -> Vec<InvariantViolation> {
        let mut violations = Vec::new();
        if let Some((open, since)) = &self.open_run
            && open != run_id
        {
            let text = format!("{run_id} while {open}, begun {:?} ago, has not ended", now.duration_since(*since));
            violations.push(("one-at-a-time", text));
        }
        self.open_run = Some((run_id.to_owned(), now));
        // A step that repairs the orphaned run does not wait for it.
        self.orphaned_run.take_if(|(orphan, _)| resumed_run_id == Some(orphan.as_str()));
        if let Some((orphan, since)) =
            self.orphaned_run.take_if(|(_, since)| now.duration_since(*since) < ORPHANED_RUN_GRACE_PERIOD)
        {
            let text = format!(
                "{run_id} while {orphan}, begun {:?} ago by a killed process, may be in progress",
                now.duration_since(since)
            );
            violations.push(("one-at-a-time", text));
        }
        violations
    }

    /// Checks that the step takes away neither the API nor the quorum.
    fn check_service_and_quorum(
        &self,
        step: &SimulatedStep,
        node: &NodeHistory,
        observable: bool,
        now: MonotonicTime,
    ) -> Vec<InvariantViolation> {
        let mut violations = Vec::new();
        let another_ready = self.nodes.iter().any(|(name, node)| {
            *name != step.node && !has_lasted_long_enough_to_detect(node.apiserver_unready_since, now)
        });
        if has_lasted_long_enough_to_detect(node.apiserver_ready_since, now)
            && observable
            && !another_ready
            && step.stops_apiserver()
        {
            violations.push(("service", format!("{} takes the only ready API server down", step.id)));
        }
        // A paused VM is not participating either: it may be resumed, and nothing else.
        let dead = node.etcd_last_dead_at.is_some_and(|dead| now.duration_since(dead) <= MAX_DETECTION_LAG)
            || (node.vm_state.is_paused && !step.stops_etcd());
        let serving = self
            .nodes
            .values()
            .filter(|node| !has_lasted_long_enough_to_detect(node.etcd_not_serving_since, now))
            .count();
        let serving_others = serving - usize::from(!has_lasted_long_enough_to_detect(node.etcd_not_serving_since, now));
        if serving == 0 && !dead && !raises_cpu_weight(step) {
            violations.push(("quorum", format!("{} long after the last member stopped serving", step.id)));
        }
        if step.stops_etcd() && serving_others < self.nodes.len() / 2 + 1 && !dead {
            violations
                .push(("quorum", format!("{}: only {serving_others} members serve without {}", step.id, step.node)));
        }
        violations
    }

    /// Checks the rate limits against the steps that really started, counted from their intents on the monotonic clock.
    fn check_rate_limits(
        &self,
        step: &SimulatedStep,
        settings: &FleetSettings,
        playbook_name: &str,
        now: MonotonicTime,
    ) -> Vec<InvariantViolation> {
        let mut violations = Vec::new();
        let disrupts = |step: &SimulatedStep| step.action.risk_level() >= ActionRiskLevel::InterruptsMachine;
        if disrupts(step) {
            let earlier = || {
                self.started_steps
                    .iter()
                    .filter(|(_, earlier_step)| disrupts(earlier_step) && run_id_of(earlier_step) != run_id_of(step))
            };
            let since = |window: Duration| earlier().filter(move |(at, _)| now.duration_since(*at) < window);
            if let Some((at, _)) = since(MIN_DISRUPTION_INTERVAL).next() {
                violations.push(("budget", format!("a machine was taken down {:?} before", now.duration_since(*at))));
            }
            let DisruptiveRepairLimits { per_node, per_fleet } = DisruptiveRepairLimits::default();
            let node = since(per_node.window).filter(|(_, earlier_step)| earlier_step.node == step.node).count() + 1;
            let fleet = since(per_fleet.window).count() + 1;
            if node > per_node.max_runs as usize || fleet > per_fleet.max_runs as usize {
                violations
                    .push(("budget", format!("{} is taken down {node} times, machines {fleet} times", step.node)));
            }
        }
        for playbook in settings.playbooks.iter().filter(|playbook| playbook.name == playbook_name) {
            let limits = &playbook.limits;
            let step_count_within = |window: Duration, node: Option<&str>| {
                let in_window = |(at, earlier_step): &&(MonotonicTime, SimulatedStep)| {
                    now.duration_since(*at) < window && node.is_none_or(|node| earlier_step.node == node)
                };
                let same_playbook = |(_, earlier_step): &&(MonotonicTime, SimulatedStep)| {
                    self.intents.get(&earlier_step.id.0).is_some_and(|(_, name)| name == playbook_name)
                };
                self.started_steps.iter().filter(in_window).filter(same_playbook).count() + 1
            };
            // Raising the CPU share starts a cooldown only for raising it again.
            let starts_cooldown = |earlier_step: &SimulatedStep| {
                earlier_step.node == step.node && (!raises_cpu_weight(earlier_step) || raises_cpu_weight(step))
            };
            let in_cooldown = |(at, earlier_step): &&(MonotonicTime, SimulatedStep)| {
                now.duration_since(*at) < limits.cooldown && starts_cooldown(earlier_step)
            };
            let node = step_count_within(limits.per_node.window, Some(&step.node));
            let cluster = step_count_within(limits.per_cluster.window, None);
            if node > limits.per_node.max_runs as usize {
                violations
                    .push(("budget", format!("{node} actions on {} within {:?}", step.node, limits.per_node.window)));
            }
            if cluster > limits.per_cluster.max_runs as usize {
                violations.push(("budget", format!("{cluster} actions within {:?}", limits.per_cluster.window)));
            }
            if self.started_steps.iter().any(|earlier_step| in_cooldown(&earlier_step)) {
                violations.push(("budget", format!("{} again within its cooldown", step.node)));
            }
        }
        violations
    }
}

/// Returns whether the step restarts something that writes to API servers, while node leases are probed.
fn restarts_lease_writer(step: &SimulatedStep, settings: &FleetSettings) -> bool {
    let leases_probed =
        settings.clusters.values().all(|cluster| cluster.enabled_probes.contains(&ProbeKind::EtcdNodeLeases));
    leases_probed && matches!(step.action, Action::RestartService { .. } | Action::RestartContainer { .. })
}

pub(crate) fn restarts_kube_vip(step: &SimulatedStep) -> bool {
    matches!(step.action, Action::RestartContainer { container: RestartableContainer::KubeVip, .. })
}

/// A step's ID has the form `CLUSTER/RUN/INDEX`.
fn run_id_of(step: &SimulatedStep) -> &str {
    step.id.0.split('/').nth(1).unwrap_or_default()
}

/// Returns whether a condition has lasted so long that defib must have detected it.
pub(crate) fn has_lasted_long_enough_to_detect(since: Option<MonotonicTime>, now: MonotonicTime) -> bool {
    since.is_some_and(|since| now.duration_since(since) > MAX_DETECTION_LAG)
}
