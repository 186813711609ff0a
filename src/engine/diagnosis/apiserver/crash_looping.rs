//! An API server in CrashLoopBackOff: the kubelet waits longer before each restart (KEP-4603: 10 s doubling to 300 s,
//! kept in the kubelet's memory).
//!
//! kubernetes-mixin's `KubePodCrashLooping` alerts on the same state: a container waiting with the reason
//! `CrashLoopBackOff`. defib reads it from the kubelet's log. If the kubelet does not report its back-off, or has
//! forgotten it, defib counts the starts within a window by container ID, as that alert did before the reason existed:
//! `increase(…_restarts_total[10m])`. That metric comes from the API server, so it is missing when it is needed.

use std::time::Duration;

use super::down::{describe_exit_cause, has_cause_besides_cpu_or_memory};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::threshold::{Threshold, ThresholdUnit};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{APISERVER_POD_NAME, NodeName, ProbeKind, is_apiserver_running};
use crate::reason::reason;
use crate::state::view::{ClusterView, ProbeLookup};
use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

/// How long a restarted API server may take to respond before its crash loop counts as ended.
const STARTUP_ALLOWANCE: Duration = Duration::from_secs(30);

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "apiserver-crash-looping",
    description: "the API server is not running and is in CrashLoopBackOff (a restart backoff of up to 5 minutes), \
                  or it started at least 3 times in 10 minutes and is not responding",
    title: "the API server on {node} is in CrashLoopBackOff",
    past_title: "the API server on {node} was in CrashLoopBackOff",
    component: Component::Apiserver,
    failure_mode: FailureMode::Exited,
    severity: Severity::Degraded(NodeImpact::LosesApiServer),
    tags: &[
        RuleTag::Label("crash-looping"),
        RuleTag::PluralTitle(
            "the API servers on {node} are in CrashLoopBackOff",
            "the API servers on {node} were in CrashLoopBackOff",
        ),
    ],
    probe_kinds: &[ProbeKind::Apiserver, ProbeKind::NodeContainers, ProbeKind::KubeletLog],
    debounce_timing: DebounceTiming::open_after_ms(0).close_after_ms(3_000),
    thresholds: &[&START_COUNT_THRESHOLD, &START_COUNT_WINDOW],
    assessor: Assessor::Node(assess),
};

pub(crate) static START_COUNT_THRESHOLD: Threshold = Threshold {
    finding_name: "apiserver-crash-looping",
    name: "starts",
    default_value: 3.0,
    unit: ThresholdUnit::Count,
    min: 2.0,
    max: 64.0,
    relative_constraint: None,
    default_value_source: "one start is a normal restart; two may be a rollout and its rollback",
};

pub(crate) static START_COUNT_WINDOW: Threshold = Threshold {
    finding_name: "apiserver-crash-looping",
    name: "within",
    default_value: 600.0,
    unit: ThresholdUnit::Seconds,
    min: 60.0,
    max: 86_400.0,
    relative_constraint: None,
    default_value_source: "the restart backoff reaches its maximum of 5m after six starts (KEP-4603)",
};

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    let lookup = view.lookup_node_probe(node, ProbeKind::Apiserver);
    if lookup.has_target_process_responded() {
        return RuleVerdict::ConditionAbsent;
    }
    if matches!(lookup, ProbeLookup::NotConfigured) {
        return RuleVerdict::Unknown(lookup.missing_data_reason(ProbeKind::Apiserver));
    }
    if lookup.failure().is_none_or(|failure| !failure.proves_machine_up()) {
        return RuleVerdict::Unknown(reason!("defib cannot reach this node's API server").into());
    }
    let window = view.threshold_duration(&START_COUNT_WINDOW);
    let starts_within =
        |period| view.observations.probe_history.static_pod_starts_since(node, APISERVER_POD_NAME, view.now - period);
    let start_count = starts_within(window).count() as u64;
    let is_running = match view.control_plane_containers(node) {
        Ok(containers) => is_apiserver_running(containers),
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    let verdict = match (is_running, view.apiserver_back_off(node)) {
        (false, Some(back_off)) if !back_off.remaining.is_zero() => RuleVerdict::raised(format!(
            "the restart backoff is {} ({} remaining){}",
            HumanDuration(back_off.total_duration),
            HumanDuration(back_off.remaining),
            describe_exit_cause(view, node)
        )),
        // Between the end of a back-off and the next crash, it is still the same loop.
        (_, Some(back_off)) if finding_was_open => RuleVerdict::raised(format!(
            "the API server is still not responding after a restart backoff of {}{}",
            HumanDuration(back_off.total_duration),
            describe_exit_cause(view, node)
        )),
        _ if start_count >= view.threshold_as_integer(&START_COUNT_THRESHOLD) => RuleVerdict::raised(format!(
            "the API server started {start_count} times in the last {} and is not responding{}",
            HumanDuration(window),
            describe_exit_cause(view, node)
        )),
        // The kubelet log is not read while the container runs, so the back-off is unknown during a start.
        (true, None) if finding_was_open && starts_within(STARTUP_ALLOWANCE).next().is_some() => {
            RuleVerdict::raised("the API server has restarted and is not responding yet".to_owned())
        }
        _ => RuleVerdict::ConditionAbsent,
    };
    let waited =
        view.apiserver_back_off(node).map(|back_off| back_off.total_duration.saturating_sub(back_off.remaining));
    verdict.with_recorded_duration(waited).mark_evidence_names_cause_if(has_cause_besides_cpu_or_memory(view, node))
}
