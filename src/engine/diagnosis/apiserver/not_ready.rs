//! An API server that runs, and reports that it is not ready.

use super::down::has_cause_besides_cpu_or_memory;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::interface::settings::Datastore;
use crate::observation::{ApiserverStatus, NodeName, ProbeFailure, ProbeKind};
use crate::platform::Platform;
use crate::reason::UnknownVerdictReason;
use crate::state::apiserver_etcd_access_failures::has_failing_etcd_check;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "apiserver-not-ready",
    description: "the API server responds to `/readyz` but reports that it is not ready",
    title: "the API server on {node} is not ready",
    past_title: "the API server on {node} was not ready",
    component: Component::Apiserver,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Degraded(NodeImpact::LosesApiServer),
    tags: &[
        RuleTag::PluralTitle("the API servers on {node} are not ready", "the API servers on {node} were not ready"),
        RuleTag::MayFlap,
    ],
    probe_kinds: &[ProbeKind::Apiserver],
    // An API server that starts is not ready for about 3 s.
    debounce_timing: DebounceTiming::open_after_ms(4_000).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

/// Whether the API server's etcd check is all that defib knows about the etcd member on the same node. kubeadm
/// configures each API server to use only that member, if it is a static pod.
fn is_only_sign_of_local_etcd(view: &ClusterView<'_>, node: &NodeName) -> bool {
    view.platform() == Platform::Kubeadm
        && !view.is_etcd_service()
        && view.lookup_node_probe(node, ProbeKind::EtcdStatus).is_port_open_without_credential()
}

/// k3s itself listens on the API server's port, and responds with 503 until it has started the API server. Source:
/// `pkg/server/handlers` in k3s-io/k3s.
pub(crate) fn is_k3s_waiting_to_start_apiserver(view: &ClusterView<'_>, node: &NodeName) -> bool {
    let failure = view.lookup_node_probe(node, ProbeKind::Apiserver).failure();
    view.platform() == Platform::K3s && matches!(failure, Some(ProbeFailure::ErrorStatus { code: 503, .. }))
}

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    if is_k3s_waiting_to_start_apiserver(view, node) {
        let distribution = view.platform().display_name();
        return RuleVerdict::raised(format!(
            "{distribution} has not started its API server (status 503), and may be waiting for its datastore"
        ));
    }
    match view.node_probe_data::<ApiserverStatus>(node) {
        Ok(status) if status.is_ready => RuleVerdict::ConditionAbsent,
        Ok(status) if status.failing_checks.is_empty() => RuleVerdict::raised("/readyz is failing".to_owned()),
        // The check has this name with every datastore.
        Ok(status) if has_failing_etcd_check(status) && view.datastore() != Datastore::Etcd => {
            let checks = status.failing_checks.join(", ");
            RuleVerdict::raised(format!("/readyz is failing ({checks}), so the API server cannot use its datastore"))
        }
        Ok(status) if has_failing_etcd_check(status) && is_only_sign_of_local_etcd(view, node) => {
            let checks = status.failing_checks.join(", ");
            RuleVerdict::raised(format!(
                "/readyz is failing ({checks}), so etcd on {node} is not serving the API server"
            ))
        }
        Ok(status) => RuleVerdict::raised(format!("/readyz is failing ({})", status.failing_checks.join(", ")))
            .mark_evidence_names_cause_if(has_cause_besides_cpu_or_memory(view, node)),
        Err(UnknownVerdictReason::TargetFailed { failure, .. }) if failure.is_port_closed() => {
            RuleVerdict::ConditionAbsent
        }
        Err(reason) => RuleVerdict::Unknown(reason),
    }
}
