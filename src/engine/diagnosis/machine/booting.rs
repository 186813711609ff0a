//! A machine in the middle of a boot, reboot or upgrade. This finding explains the services that have not started yet,
//! so that they are not reported as the cause. After five minutes, `machine-starting` explains this finding.

use std::time::Duration;

use crate::diagnosis::etcd::voter_state::node_and_apiserver_ports_closed;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{NodeName, NodeService, NodeServices, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "machine-booting",
    description: "Talos is booting, rebooting or upgrading the node, and etcd or the kubelet has not started yet. \
                  Also opens if Talos or SSH, etcd and the API server all refuse connections. Opens without \
                  delay if it explains another failure",
    title: "{node} is booting or shutting down",
    past_title: "{node} was booting or shutting down",
    component: Component::Machine,
    failure_mode: FailureMode::Unavailable,
    severity: Severity::Degraded(NodeImpact::ReducesRedundancy),
    tags: &[
        RuleTag::RequiresNodeAccess,
        RuleTag::OpensWithEffect,
        RuleTag::PluralTitle("{node} are booting or shutting down", "{node} were booting or shutting down"),
    ],
    probe_kinds: &[ProbeKind::NodeServices, ProbeKind::LifecycleStage],
    // A short boot needs no finding of its own, unless a stopped service would otherwise be blamed.
    debounce_timing: DebounceTiming::open_after_ms(30_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    let services = view.node_probe_data::<NodeServices>(node);
    if let Some(verdict) = assess_closed_ports(view, node) {
        return verdict;
    }
    if services.is_ok_and(|services| services.etcd_and_kubelet().any(NodeService::has_failed)) {
        return RuleVerdict::ConditionAbsent;
    }
    if view.uses_ssh() {
        return assess_recent_boot(view, node);
    }
    match super::slow_to_start::assess_unfinished_boot(view, node) {
        // A node that stops responding has a finding of its own.
        RuleVerdict::Unknown(_) if finding_was_open => RuleVerdict::ConditionAbsent,
        verdict => verdict,
    }
}

/// The static pods of a healthy node are running within this time after its boot.
const POD_START_TIME: Duration = Duration::from_secs(60);

/// Over SSH, no stage says that the static pods are still to start. After a reboot that was too quick for the node to
/// be unreachable, nothing else explains why they have stopped.
fn assess_recent_boot(view: &ClusterView<'_>, node: &NodeName) -> RuleVerdict {
    let history = &view.observations.probe_history;
    let is_starting = |booted_at| {
        view.now.duration_since(booted_at) < POD_START_TIME
            && !view.observations.node_baselines.get(node).is_some_and(|known| known.was_silent_around(booted_at))
            && view.lookup_node_probe(node, ProbeKind::Apiserver).failure().is_some()
            && history.apiserver_readiness_changed_at(node) < Some(booted_at)
    };
    if history.last_boot_at(node).is_some_and(is_starting) {
        RuleVerdict::raised("the node has just booted, and its API server has not started yet".to_owned())
    } else {
        RuleVerdict::ConditionAbsent
    }
}

/// Detects a node on which only the kernel responds. After a crash or a power loss, no stage announces the boot.
fn assess_closed_ports(view: &ClusterView<'_>, node: &NodeName) -> Option<RuleVerdict> {
    let had_access = view.observations.last_lifecycle_stages.contains_key(node);
    let is_etcd_closed =
        !view.runs_etcd(node) || view.lookup_node_probe(node, ProbeKind::EtcdStatus).is_connection_refused();
    if !had_access || !is_etcd_closed || !node_and_apiserver_ports_closed(view, node) {
        return None;
    }
    let access = if view.uses_ssh() { "SSH" } else { "the Talos API" };
    Some(RuleVerdict::raised(format!(
        "all ports refuse connections, including {access}. If the console shows that the node has booted, look for a \
         firewall or an IP address conflict"
    )))
}
