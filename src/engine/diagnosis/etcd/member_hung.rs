//! A member that has responded since it started and no longer does. One that never has is `etcd-member-waiting`.
//!
//! When etcd is probed directly, a timeout proves this, because the kernel accepted the connection for a process.
//! Through Talos, a dead member looks like a hung one, because Talos waits for it as long as defib does. The Talos
//! service list then decides, provided that it was read after the member stopped responding.

use super::etcd_service;
use super::voter_state::{is_etcd_unresponsive_since_start, proof_etcd_is_not_running};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeKind};
use crate::reason::reason;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-member-hung",
    description: "etcd on this node was responding earlier. It still accepts connections but no longer responds. \
                  Common causes are hung disk I/O and CPU starvation",
    title: "etcd on {node} is unresponsive",
    past_title: "etcd on {node} was unresponsive",
    component: Component::EtcdMember,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Degraded(NodeImpact::ReducesRedundancy),
    tags: &[RuleTag::MayFlap],
    probe_kinds: &[ProbeKind::EtcdStatus, ProbeKind::NodeServices],
    // By then defib has probed twice, because the first timeout starts a burst of rapid probes.
    debounce_timing: DebounceTiming::open_after_ms(1_000).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    let lookup = view.lookup_node_probe(node, ProbeKind::EtcdStatus);
    match lookup.failure() {
        // A member that is not running is not hung, although it also times out through Talos.
        Some(_) if proof_etcd_is_not_running(view, node).is_some() || is_etcd_unresponsive_since_start(view, node) => {
            RuleVerdict::ConditionAbsent
        }
        Some(failure) if failure.is_process_unresponsive() && lookup.is_via_talos() => assess_via_talos(view, node),
        Some(failure) if failure.is_process_unresponsive() => {
            RuleVerdict::raised(format!("the port accepts connections, but there is no response ({failure})"))
        }
        Some(failure) if failure.is_port_closed() => RuleVerdict::ConditionAbsent,
        None if lookup.probe_data().is_some() => RuleVerdict::ConditionAbsent,
        _ => RuleVerdict::Unknown(lookup.missing_data_reason(ProbeKind::EtcdStatus)),
    }
}

/// Evaluates a member that did not respond to Talos. It is hung if Talos reported it as running afterwards.
fn assess_via_talos(view: &ClusterView<'_>, node: &NodeName) -> RuleVerdict {
    let services_listed_at = view
        .observations
        .latest_observation(&view.node_probe_target(node), ProbeKind::NodeServices)
        .map(|observation| observation.sent_at);
    let is_service_list_current =
        services_listed_at >= view.observations.etcd_member_liveness.get(node).unresponsive_since;
    match etcd_service(view, node) {
        Some(etcd) if !etcd.is_running() => RuleVerdict::ConditionAbsent,
        Some(_) if is_service_list_current => {
            RuleVerdict::raised("Talos reports the etcd service as running but gets no response from it".to_owned())
        }
        _ => RuleVerdict::Unknown(reason!("etcd is not responding to Talos and may be stopped or hung").into()),
    }
}
