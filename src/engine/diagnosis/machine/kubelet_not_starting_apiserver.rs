//! A kubelet that reports itself as healthy but does not start its API server, although it is not in back-off.
//!
//! The kubelet's health check covers its main loop, not its static pods. Seen after a restart of etcd, the kubelet or
//! the runtime: pods were missing until the machine was rebooted (siderolabs/talos 10511, 10980). A kubelet in back-off
//! logs that at every sync, and a kubelet that fails to create the pod logs why. This finding opens if the kubelet has
//! logged neither for three minutes in which the container does not run. Three minutes is the kubelet's own limit for
//! relisting its containers (`PLEG is not healthy`), and longer than a typical image pull.

use super::container_runtime_unhealthy::find_unhealthy_runtime;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{
    EtcdStatus, LifecycleStage, ManualChange, NodeName, NodeService, NodeServices, ProbeFailure, ProbeKind,
};

const DEBOUNCE_TIMING: DebounceTiming = DebounceTiming::open_after_ms(180_000);
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "kubelet-wedged",
    description: "the kubelet is healthy but has not started the API server static pod for 3 minutes. The pod is not \
                  in CrashLoopBackOff, and the kubelet has logged no error",
    title: "the kubelet on {node} is running but not starting the API server",
    past_title: "the kubelet on {node} was running but not starting the API server",
    component: Component::Kubelet,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Degraded(NodeImpact::ReducesRedundancy),
    tags: &[
        RuleTag::NormalFor(DEBOUNCE_TIMING.open_after),
        RuleTag::Label("kubelet stuck"),
        RuleTag::RequiresNodeAccess,
        RuleTag::PluralTitle(
            "the kubelets on {node} are running but not starting the API servers",
            "the kubelets on {node} were running but not starting the API servers",
        ),
    ],
    probe_kinds: &[ProbeKind::NodeServices, ProbeKind::NodeContainers, ProbeKind::KubeletLog, ProbeKind::Apiserver],
    debounce_timing: DEBOUNCE_TIMING,
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    if view.lookup_node_probe(node, ProbeKind::Apiserver).has_target_process_responded()
        || view.is_apiserver_running(node) == Some(true)
    {
        return RuleVerdict::ConditionAbsent;
    }
    for kind in [ProbeKind::NodeServices, ProbeKind::NodeContainers, ProbeKind::KubeletLog] {
        if view.lookup_node_probe(node, kind).probe_data().is_none() {
            return RuleVerdict::Unknown(view.missing_data_reason(node, kind));
        }
    }
    let services = view.node_probe_data::<NodeServices>(node).ok();
    let kubelet = services.and_then(NodeServices::kubelet);
    // A kubelet that does not run, or is unhealthy, has a finding of its own. If the runtime starts nothing, no kubelet
    // can start the API server, not even after a restart.
    let is_healthy = |kubelet: &NodeService| kubelet.is_running() && kubelet.is_healthy != Some(false);
    // Talos gives the kubelet no static pod before the node's etcd has been healthy.
    let was_never_ready = |etcd: &NodeService| !etcd.is_running() || !is_healthy(etcd) && !etcd.was_healthy_since_start;
    let pod_withheld = services.and_then(NodeServices::etcd).is_some_and(was_never_ready);
    // Over SSH, the boot stage probe also reports a missing static pod manifest.
    let is_explained = pod_withheld
        || waits_for_etcd_quorum(view, node)
        || matches!(view.lifecycle_stage(node), Ok(LifecycleStage::ManualChange(ManualChange::ManifestMissing(_))))
        || view.apiserver_back_off(node).is_some()
        || view.apiserver_pod_start_failure(node).is_some();
    if !kubelet.is_some_and(is_healthy)
        || services.is_some_and(|services| find_unhealthy_runtime(services).is_some())
        || is_explained
    {
        return RuleVerdict::ConditionAbsent;
    }
    RuleVerdict::raised(
        "the kubelet passes its health check and reports no CrashLoopBackOff or error, but has not started \
         kube-apiserver"
            .to_owned(),
    )
}

/// Without quorum, Talos and RKE2 withhold the API server's pod, and no kubelet can keep an API server running.
fn waits_for_etcd_quorum(view: &ClusterView<'_>, node: &NodeName) -> bool {
    let lacks_leader = |member: &NodeName| match view.node_probe_data::<EtcdStatus>(member) {
        Ok(status) => status.leader_id == 0,
        Err(_) => view
            .lookup_node_probe(member, ProbeKind::EtcdStatus)
            .failure()
            .is_some_and(ProbeFailure::is_process_unresponsive),
    };
    view.etcd_nodes_used_by(node).map(lacks_leader).min() == Some(true) && !view.is_any_etcd_member_serving()
}
