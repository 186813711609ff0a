//! A member whose process is proven absent by its machine. A refused connection alone proves nothing, because a
//! firewall may refuse it. Without the node's service list, a second signal is required: its API server or its peers
//! cannot reach it either.

use super::etcd_service;
use super::voter_state::{indirect_evidence_etcd_is_down, is_in_use_but_hidden_from_defib, port_refused_reason};
use crate::diagnosis::service_evidence::describe_service_fault_and_cause;
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeFailure, ProbeKind};
use crate::reason::reason;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-member-down",
    description: "the node reports that etcd is not running. Without node access, the etcd port refuses \
                  connections and a second signal confirms it (the local API server fails its etcd check or is also \
                  down, or the other members have lost their connection to this member or receive no traffic from \
                  it). etcd stays available while a majority of its members are running",
    title: "etcd on {node} is not running",
    past_title: "etcd on {node} was not running",
    component: Component::EtcdMember,
    failure_mode: FailureMode::Exited,
    severity: Severity::Degraded(NodeImpact::ReducesRedundancy),
    tags: &[],
    probe_kinds: &[ProbeKind::EtcdStatus, ProbeKind::NodeServices, ProbeKind::Apiserver],
    debounce_timing: DebounceTiming::open_after_ms(300).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, finding_was_open: bool) -> RuleVerdict {
    let lookup = view.lookup_node_probe(node, ProbeKind::EtcdStatus);
    if lookup.probe_data().is_some() {
        return RuleVerdict::ConditionAbsent;
    }
    let service = etcd_service(view, node);
    if let Some(etcd) = service
        && !etcd.is_running()
    {
        // Unless the service failed, its state explains why etcd is not running, so no other finding is blamed.
        return RuleVerdict::raised(describe_service_fault_and_cause(etcd))
            .mark_evidence_names_cause_if(!etcd.has_failed());
    }
    if let Some(reason) = indirect_evidence_etcd_is_down(view, node) {
        return RuleVerdict::raised(reason);
    }
    // Without a response from etcd, these are the only signs of recovery.
    if finding_was_open && (lookup.is_port_open_without_credential() || is_in_use_but_hidden_from_defib(view, node)) {
        return RuleVerdict::ConditionAbsent;
    }
    match lookup.failure() {
        // A restarting member replays its log before it listens.
        Some(failure) if failure.is_port_closed() && finding_was_open => {
            RuleVerdict::raised("the etcd port is closed".to_owned())
        }
        Some(failure) if failure.is_port_closed() => RuleVerdict::Unknown(port_refused_reason(view, node)),
        // A process that is just dying resets its connections. If the member was down before, it still is.
        Some(ProbeFailure::ConnectionReset) if finding_was_open => {
            RuleVerdict::raised("etcd is resetting connections".to_owned())
        }
        Some(failure) if failure.is_process_unresponsive() && lookup.is_via_talos() && service.is_none() => {
            RuleVerdict::Unknown(reason!("etcd is not responding to Talos and may be stopped or hung").into())
        }
        Some(failure) if failure.is_process_unresponsive() => RuleVerdict::ConditionAbsent,
        _ => RuleVerdict::Unknown(lookup.missing_data_reason(ProbeKind::EtcdStatus)),
    }
}
