//! The drill `incident-b`: a real OOM outage of 2025-04, reproduced with a quarter of the original memory.
//!
//! A monitoring stack is installed. It makes one API server grow until it is OOM-killed, repeatedly, and its log
//! collectors fill a worker until the kubelet is OOM-killed. The node controller marks both nodes NotReady, and their
//! kubelets mark them Ready again. No restart helps, so defib must only name the cause. Then an operator gives the
//! machines the memory that defib advises, and the stack keeps running at its full size.
//!
//! Does not cover the reboot that adding memory usually takes, or kills on several control planes at once.

mod evaluation;
mod memory_advice;
mod monitoring_stack;
mod oom_kills;

use std::collections::BTreeMap;
use std::time::Duration;

pub use self::evaluation::OomDrillVerdict;
use self::evaluation::{NodeReadinessChange, OomDrillObservations};
use self::memory_advice::ParsedMemoryAdvice;
pub use self::monitoring_stack::run_memory_holding_log_collector;
use self::monitoring_stack::{LogCollectors, MonitoringStackOperator};
use self::oom_kills::OomKillLog;
use super::DrillError;
use super::clock::{UnixMs, now_unix_ms, poll_until};
use super::context::DrillContext;
use super::crash_loop_back_off::start_defib_on_healthy_cluster;
use super::journal::DrillJournal;
use super::readyz_probes::ReadyzTargetStates;
use super::timeline::TimelineSource;
use super::verdict::{DrillEvaluationInput, DrillVerdict};
use crate::kube_api::KubeApiClient;
use crate::layout::{LabComponent, LabNode};
use crate::{LabError, LabUpOptions, client_config_files, status, workers};

pub(super) const NAME: &str = "incident-b";
/// The memory of a control plane, in MiB: a quarter of the incident's 3 GiB.
const CONTROL_PLANE_MIB: u64 = 768;
/// The memory of a worker, in MiB. It runs no pods.
const WORKER_MIB: u64 = 192;
/// The worker whose memory the log collectors take.
const STARVED_WORKER: LabNode = LabNode::Worker1;
/// The collectors run in bursts, and each burst keeps the worker NotReady for this long. The first one is long enough
/// to show in leases that are read every 10 s. (With Kubernetes's default grace period, the lease would already have
/// been stale for 50 s.)
const NOT_READY_MS_PER_BURST: [u64; 2] = [25_000, 12_000];
/// The memory is raised within this time after a kill. The API server then has half of its 10 s back-off left, plus
/// its startup.
const OPERATOR_REACTION_MS: u64 = 5_000;
/// The interval between two polls of the nodes.
const NODE_POLL_INTERVAL_MS: u64 = 500;

/// The timeout for the kills and the flapping to happen; about 100 s is usual.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(300);
/// The timeout for defib to give advice with numbers.
const ADVICE_TIMEOUT: Duration = Duration::from_secs(20);
/// The timeout for the cluster to be healthy with more memory. The kubelet of the killed API server can take two
/// minutes to report.
const HEALTHY_TIMEOUT: Duration = Duration::from_secs(240);
/// The timeout for defib to close the incident after that.
const INCIDENT_CLOSE_TIMEOUT: Duration = Duration::from_secs(180);

/// Returns the lab options for this drill. The lab runs in memory, so that a busy disk does not cause a second
/// incident.
pub(super) fn lab_options(options: LabUpOptions) -> LabUpOptions {
    LabUpOptions { has_workers: true, keeps_files_in_memory: true, back_off_cap_s: Some(10), ..options }
}

/// Returns a machine's initial memory, in MiB.
fn initial_memory_mib(node: LabNode) -> u64 {
    if node.is_worker() { WORKER_MIB } else { CONTROL_PLANE_MIB }
}

/// Runs and evaluates the drill, on a dedicated lab.
pub(super) fn run_drill(context: &mut DrillContext<'_>) -> Result<DrillVerdict, DrillError> {
    let lab = context.lab;
    let kill_log = OomKillLog::follow_from_now().map_err(DrillError::KernelLog)?;
    LabNode::all().try_for_each(|node| lab.set_memory_limit(node, initial_memory_mib(node)))?;
    context.timeline.log(
        TimelineSource::Lab,
        format!("each control plane has {CONTROL_PLANE_MIB} MiB, each worker {WORKER_MIB} MiB"),
    );
    client_config_files::write_config_allowing_all_playbooks(&context.layout).map_err(LabError::from)?;
    let started_at = start_defib_on_healthy_cluster(context)?;

    let (victim, healthy_node) = choose_victim(context)?;
    let api_of = |node: LabNode| KubeApiClient::new(lab.layout(), node.api_server_address()).map_err(LabError::from);
    let api = api_of(victim)?;
    let stack_operator = MonitoringStackOperator::default();
    let mut monitor = OomMonitor { api: api_of(healthy_node)?, kill_log, readiness_changes: Vec::new(), polled_at: 0 };
    let first_fault_at = now_unix_ms();
    context.timeline.set_first_fault_time(first_fault_at);
    monitoring_stack::install(&api).map_err(LabError::from)?;
    context
        .timeline
        .log(TimelineSource::Lab, format!("a monitoring stack is installed; its operator talks to {victim}"));
    let OutageOutcome { advice, memory_raised_at, healthy_at } = std::thread::scope(|scope| {
        scope.spawn(|| stack_operator.run(&api));
        let outcome = run_outage(context, &mut monitor, victim, &stack_operator);
        stack_operator.stop();
        outcome
    })?;

    context.stop_defib();
    let mut worker_talos_calls = Vec::new();
    for worker in LabNode::WORKERS {
        worker_talos_calls.extend(lab.read_talos_calls(worker)?);
    }
    let input = DrillEvaluationInput {
        drill_name: NAME,
        expected_actions: context.is_defib_enabled().then_some(&[]),
        min_recovery_without_defib_ms: 0,
        first_fault_at,
        fault_ended_at: memory_raised_at,
        api_ready_at: context
            .readyz_probes
            .with_target_states(|target_states| target_states.get(victim.name())?.first_success_at),
        // In this drill, service counts as restored only once the whole cluster is healthy.
        vip_restored_at: healthy_at,
        mutating_calls: context.mutating_calls_since(started_at)?,
        journal: context.read_journal_or_empty()?,
    };
    Ok(evaluation::evaluate_oom_drill(
        &input,
        &OomDrillObservations {
            oom_kills: monitor.kill_log.kills,
            readiness_changes: monitor.readiness_changes,
            advice_steps: advice,
            worker_talos_calls,
        },
    ))
}

/// Returns the control plane whose API server will grow, and another one. The victim has neither the VIP nor the node
/// controller: a new controller restarts its timers, and without the VIP both workers flap.
fn choose_victim(context: &DrillContext<'_>) -> Result<(LabNode, LabNode), DrillError> {
    let find_leader =
        || LabNode::CONTROL_PLANES.into_iter().find(|node| workers::has_been_controller_leader(&context.layout, *node));
    let leader = poll_until("a controller manager to lead", HEALTHY_TIMEOUT, find_leader)?;
    let [first, second] = match leader {
        LabNode::Cp1 => [LabNode::Cp2, LabNode::Cp3],
        LabNode::Cp2 => [LabNode::Cp1, LabNode::Cp3],
        _ => [LabNode::Cp1, LabNode::Cp2],
    };
    Ok((if status::holds_vip(context.lab, first)? { second } else { first }, leader))
}

/// How the outage ended.
struct OutageOutcome {
    /// The steps that defib showed before the memory was raised.
    advice: Vec<String>,
    memory_raised_at: UnixMs,
    healthy_at: Option<UnixMs>,
}

fn run_outage(
    context: &mut DrillContext<'_>,
    monitor: &mut OomMonitor,
    victim: LabNode,
    stack_operator: &MonitoringStackOperator,
) -> Result<OutageOutcome, DrillError> {
    let lab = context.lab;
    let mut collectors = LogCollectors::new(lab, STARVED_WORKER)?;
    let mut finished_burst_count = 0;
    monitor.poll_until(context, "OOM kills and flapping nodes", OUTAGE_TIMEOUT, |_, monitor| {
        let apiserver_killed_at = monitor.kill_log.last_killed_at(victim, LabComponent::KubeApiserver.name());
        let burst_duration_ms = NOT_READY_MS_PER_BURST.get(finished_burst_count).copied().unwrap_or(0);
        // Once the API server was killed, add collectors until the worker is NotReady. Keep it NotReady for the
        // burst's duration, then let it recover before the next burst.
        match monitor.not_ready_since(STARVED_WORKER) {
            Some(since) if now_unix_ms() >= since + burst_duration_ms && collectors.is_burst_active() => {
                collectors.kill_all();
                finished_burst_count += 1;
            }
            Some(_) if !collectors.is_burst_active() => {}
            _ if apiserver_killed_at.is_some() && lab.is_component_running(STARVED_WORKER, LabComponent::Kubelet) => {
                collectors.spawn_one(lab)?
            }
            _ => {}
        }
        // The memory is raised just after a kill, while the outage is still in progress.
        let flapped = finished_burst_count >= NOT_READY_MS_PER_BURST.len()
            && monitor.readiness_changes.iter().any(|change| change.node == victim);
        let is_kill_recent = apiserver_killed_at.is_some_and(|at| now_unix_ms() < at + OPERATOR_REACTION_MS);
        Ok((flapped && is_kill_recent).then_some(()))
    })?;
    stack_operator.stop_adding_rules();
    let advice = if context.is_defib_enabled() { read_advice(context, monitor)? } else { Vec::new() };
    raise_memory(context, &advice)?;
    let memory_raised_at = now_unix_ms();
    context.readyz_probes.reset_success_streaks();

    let all_restored_at = |target_states: &ReadyzTargetStates| {
        target_states
            .values()
            .try_fold(0, |last, target_state| Some(target_state.success_streak.service_restored_at()?.max(last)))
    };
    let wait_result =
        monitor.poll_until(context, "every API server, the VIP and every node", HEALTHY_TIMEOUT, |context, monitor| {
            collectors.replace_exited_collector(lab)?;
            let is_ready = LabNode::all().all(|node| monitor.is_ready(node));
            let last_change = monitor.readiness_changes.last().map_or(0, |change| change.at);
            Ok(context
                .readyz_probes
                .with_target_states(all_restored_at)
                .filter(|_| is_ready)
                .map(|at| at.max(last_change)))
        });
    let healthy_at = ignore_timeout(context, wait_result)?;
    if healthy_at.is_some() {
        context.timeline.log(TimelineSource::Lab, "the cluster is healthy, with the monitoring stack at full size");
    }
    if context.is_defib_enabled() && healthy_at.is_some() {
        let closed =
            monitor.poll_until(context, "defib to close the incident", INCIDENT_CLOSE_TIMEOUT, |context, _| {
                Ok(evaluation::all_incidents_closed_at(&DrillJournal::read(&context.journal_path())?))
            });
        ignore_timeout(context, closed)?;
    }
    Ok(OutageOutcome { advice, memory_raised_at, healthy_at })
}

/// Returns the steps that `defib status` shows, as soon as an incident is open and the first step has numbers.
fn read_advice(context: &mut DrillContext<'_>, monitor: &mut OomMonitor) -> Result<Vec<String>, DrillError> {
    let mut steps = Vec::new();
    let result = monitor.poll_until(context, "advice with memory sizes", ADVICE_TIMEOUT, |context, _| {
        if !evaluation::has_open_incident(&DrillJournal::read(&context.journal_path())?) {
            return Ok(None);
        }
        // `next` lists the suggested next steps.
        steps = serde_json::from_value(context.defib_status()?["clusters"][0]["next"].take()).unwrap_or_default();
        Ok(steps.first().and_then(|step: &String| ParsedMemoryAdvice::parse(step)))
    });
    ignore_timeout(context, result)?;
    for step in &steps {
        context.timeline.log(TimelineSource::Defib, format!("NEXT {step}"));
    }
    Ok(steps)
}

/// Gives all machines of a kind the memory that defib advises for one of them. Without advice they get 5/3 of their
/// memory, as the incident's control planes did.
fn raise_memory(context: &DrillContext<'_>, steps: &[String]) -> Result<(), DrillError> {
    let advice: Vec<ParsedMemoryAdvice> = steps.iter().filter_map(|step| ParsedMemoryAdvice::parse(step)).collect();
    for node in LabNode::all() {
        let advised = advice.iter().find(|entry| entry.node.is_worker() == node.is_worker());
        let mib =
            advised.map_or(initial_memory_mib(node) * 5 / 3, |entry| entry.advised_mib.max(initial_memory_mib(node)));
        context.lab.set_memory_limit(node, mib)?;
        context.timeline.log(TimelineSource::Lab, format!("an operator gives {node} {mib} MiB"));
    }
    Ok(())
}

/// Turns a timeout into `None`, which the evaluation reports later.
fn ignore_timeout<T>(context: &DrillContext<'_>, result: Result<T, DrillError>) -> Result<Option<T>, DrillError> {
    match result {
        Err(DrillError::Timeout(timeout)) => {
            context.timeline.log(TimelineSource::Lab, format!("continuing after a timeout: {timeout}"));
            Ok(None)
        }
        result => result.map(Some),
    }
}

/// The lab's own view of kills and nodes.
struct OomMonitor {
    /// An API server that stays healthy.
    api: KubeApiClient,
    kill_log: OomKillLog,
    /// Every node was Ready before the first change.
    readiness_changes: Vec<NodeReadinessChange>,
    polled_at: UnixMs,
}

impl OomMonitor {
    /// Polls until `done` returns a value.
    fn poll_until<T>(
        &mut self,
        context: &mut DrillContext<'_>,
        description: &str,
        timeout: Duration,
        mut done: impl FnMut(&DrillContext<'_>, &Self) -> Result<Option<T>, DrillError>,
    ) -> Result<T, DrillError> {
        poll_until(description, timeout, || self.poll(context).and_then(|()| done(context, self)).transpose())?
    }

    fn poll(&mut self, context: &mut DrillContext<'_>) -> Result<(), DrillError> {
        context.check_defib_running()?;
        for kill in self.kill_log.read_new_kills().map_err(DrillError::KernelLog)? {
            let size = kill.rss_mib_by_process.get(&kill.process).map_or(0, |used| *used.end());
            context.timeline.log(
                TimelineSource::LabProbe,
                format!("the kernel kills {} on {} at {size} MiB", kill.process, kill.node),
            );
        }
        if now_unix_ms() < self.polled_at + NODE_POLL_INTERVAL_MS {
            return Ok(());
        }
        // If the request fails, the next poll catches up.
        let nodes: BTreeMap<String, bool> = self.api.node_readiness().unwrap_or_default();
        self.polled_at = now_unix_ms();
        for node in LabNode::all() {
            if let Some(&is_ready) = nodes.get(node.name()).filter(|is_ready| **is_ready != self.is_ready(node)) {
                self.readiness_changes.push(NodeReadinessChange { at: self.polled_at, node, is_ready });
                context.timeline.log(
                    TimelineSource::LabProbe,
                    format!("node {node} is {}", if is_ready { "Ready" } else { "NotReady" }),
                );
            }
        }
        Ok(())
    }

    fn is_ready(&self, node: LabNode) -> bool {
        self.not_ready_since(node).is_none()
    }

    fn not_ready_since(&self, node: LabNode) -> Option<UnixMs> {
        self.readiness_changes
            .iter()
            .rfind(|change| change.node == node)
            .filter(|change| !change.is_ready)
            .map(|change| change.at)
    }
}
