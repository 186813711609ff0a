//! The container runtime does not run, or its health check fails: no pod can start or stop.
//!
//! Talos calls it `cri`; `containerd` is the runtime of its own services. A fault of either is enough. Source: incident
//! A (see `docs/incidents`), in which the containerd of starved machines failed its health checks.
//!
//! Talos checks a runtime every 5 s with a timeout of 500 ms. It marks the runtime unhealthy at the first failure, and
//! healthy at the next success (siderolabs/talos, internal/app/machined/pkg/system/health). A busy machine occasionally
//! fails a check, so the finding opens after four consecutive failures and closes after two consecutive successes.

use crate::diagnosis::service_evidence::{describe_service_fault, describe_service_fault_and_cause};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{NodeName, NodeService, NodeServices, ProbeKind};
use crate::reason::reason;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "runtime-unhealthy",
    description: "the container runtime (on Talos, the `cri` or `containerd` service) is not running or is \
                  failing its health check. Pods cannot start or stop on this node",
    title: "the container runtime on {node} is unhealthy",
    past_title: "the container runtime on {node} was unhealthy",
    component: Component::ContainerRuntime,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Degraded(NodeImpact::ReducesRedundancy),
    tags: &[
        RuleTag::NormalFor(DEBOUNCE_TIMING.open_after),
        RuleTag::PluralTitle(
            "the container runtimes on {node} are unhealthy",
            "the container runtimes on {node} were unhealthy",
        ),
    ],
    probe_kinds: &[ProbeKind::NodeServices],
    debounce_timing: DEBOUNCE_TIMING,
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

/// Opens after four Talos health checks, and closes after two.
pub(super) const DEBOUNCE_TIMING: DebounceTiming = DebounceTiming::open_after_ms(16_000).close_after_ms(6_000);

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    let services = match view.node_probe_data::<NodeServices>(node) {
        Ok(services) => services,
        Err(reason) => return RuleVerdict::Unknown(reason),
    };
    // k3s and RKE2 start the runtime themselves.
    if services.container_runtimes().next().is_none() && !view.uses_ssh() {
        return RuleVerdict::Unknown(reason!("Talos does not list a container runtime service").into());
    }
    let verdict = match find_unhealthy_runtime(services) {
        None => RuleVerdict::ConditionAbsent,
        Some(service) if !service.is_running() => {
            // The kubelet's own error may be the cause of both failures.
            let failed = [service].into_iter().chain(services.kubelet().filter(|kubelet| !kubelet.is_running()));
            RuleVerdict::raised(failed.map(describe_service_fault_and_cause).collect::<Vec<_>>().join("; "))
                .with_recorded_duration(Some(view.service_failure_age(node, service)))
        }
        Some(service) => RuleVerdict::raised(describe_service_fault(service)),
    };
    verdict.mark_can_hang_etcd_if(super::kubelet_down::kubelet_starts_etcd(view, services))
}

/// Returns the container runtime that the node reports as stopped or unhealthy.
pub(super) fn find_unhealthy_runtime(services: &NodeServices) -> Option<&NodeService> {
    services.container_runtimes().find(|service| !service.is_running() || service.is_healthy == Some(false))
}
