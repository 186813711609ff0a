//! An API server whose process is proven absent.

use crate::diagnosis::machine::cpu_starved_by_host::cpu_starvation;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{ExitCause, NodeName, PodStartFailureKind, ProbeFailure, ProbeKind};
use crate::state::apiserver_failures::ApiserverFailure;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "apiserver-down",
    description: "the node is reachable, but the API server's port is closed or its container is not running",
    title: "the API server on {node} is not running",
    past_title: "the API server on {node} was not running",
    component: Component::Apiserver,
    failure_mode: FailureMode::Exited,
    severity: Severity::Degraded(NodeImpact::LosesApiServer),
    tags: &[RuleTag::PluralTitle(
        "the API servers on {node} are not running",
        "the API servers on {node} were not running",
    )],
    probe_kinds: &[ProbeKind::Apiserver, ProbeKind::NodeContainers],
    // A crash-looping API server runs briefly. It counts as down until it has run for 3 s.
    debounce_timing: DebounceTiming::open_after_ms(300).close_after_ms(3_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    let lookup = view.lookup_node_probe(node, ProbeKind::Apiserver);
    if lookup.has_target_process_responded() || lookup.is_port_open_without_credential() {
        return RuleVerdict::ConditionAbsent;
    }
    let is_running = view.is_apiserver_running(node);
    let details = describe_exit_cause(view, node);
    let verdict = match lookup.failure() {
        Some(failure) if failure.is_port_closed() => RuleVerdict::raised(match is_running {
            Some(false) => format!("there is no running kube-apiserver container and its port is closed{details}"),
            _ => format!("the API server port is closed{}", describe_last_failed_checks(view, node)),
        }),
        // A server presented a certificate, so one is running.
        Some(ProbeFailure::Tls { .. }) if finding_was_open && is_running.is_none() => RuleVerdict::ConditionAbsent,
        Some(failure)
            if failure.proves_machine_up()
                && (is_running == Some(false) || finding_was_open && is_running != Some(true)) =>
        {
            RuleVerdict::raised(format!("there is no running kube-apiserver container ({failure}){details}"))
        }
        _ => RuleVerdict::Unknown(lookup.missing_data_reason(ProbeKind::Apiserver)),
    };
    let exit_age = view.last_apiserver_exit(node).map(|(_, age)| age).filter(|_| is_running == Some(false));
    verdict.with_recorded_duration(exit_age).mark_evidence_names_cause_if(has_cause_besides_cpu_or_memory(view, node))
}

/// Whether the API server or its kubelet reports a persistent cause that a lack of CPU or memory cannot explain.
pub(super) fn has_cause_besides_cpu_or_memory(view: &ClusterView<'_>, node: &NodeName) -> bool {
    use PodStartFailureKind::{AdmissionRejected, ImageUnavailable, InvalidManifest};
    let problem = view.apiserver_pod_start_failure(node).map(|(problem, _)| problem.kind);
    matches!(problem, Some(ImageUnavailable | AdmissionRejected | InvalidManifest))
        || view.last_apiserver_exit(node).is_some_and(|(exit, _)| exit.cause.recurs_after_restart())
        // A CPU-starved API server also fails its `/readyz` checks, so they count only without severe starvation.
        || !describe_last_failed_checks(view, node).is_empty()
            && !cpu_starvation(view, node).is_ok_and(|starvation| starvation.is_severe(view))
}

/// Describes the `/readyz` checks that were failing before the exit. Empty if there were none.
fn describe_last_failed_checks(view: &ClusterView<'_>, node: &NodeName) -> String {
    let checks =
        view.observations.apiserver_failures.get(node).and_then(ApiserverFailure::stuck_non_etcd_readyz_checks);
    match checks {
        Some(checks) => format!(". Before the API server on {node} exited, /readyz was failing ({checks})"),
        None => String::new(),
    }
}

/// Describes why the container is not running, from the kubelet or its own last log lines. Empty if neither says.
pub(super) fn describe_exit_cause(view: &ClusterView<'_>, node: &NodeName) -> String {
    if let Some((problem, _)) = view.apiserver_pod_start_failure(node) {
        return format!(". The kubelet {} ({})", problem.kind.description(), problem.message);
    }
    let cause = match view.last_apiserver_exit(node) {
        Some((exit, _)) if exit.cause != ExitCause::Undetermined => {
            let message = if exit.log_line.is_empty() { String::new() } else { format!(" ({})", exit.log_line) };
            format!(". The API server {}{message}", exit.cause.description())
        }
        Some((exit, _)) if !exit.log_line.is_empty() => format!(". The API server exited ({})", exit.log_line),
        _ => String::new(),
    };
    cause + &describe_last_failed_checks(view, node)
}
