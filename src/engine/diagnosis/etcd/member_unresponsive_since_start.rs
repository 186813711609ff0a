//! A member that has not responded since it started.
//!
//! A new etcd process accepts connections immediately but completes no handshake until it has loaded its database and
//! has a leader (measured on 3.6.16). With many gigabytes that takes 15 minutes, and a restart starts over
//! (rancher/rke2 10424).

use super::voter_state::{is_etcd_unresponsive_since_start, proof_etcd_is_not_running};
use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{NodeName, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-member-waiting",
    description: "etcd on this node accepts connections, but has not responded to defib since the process started. \
                  etcd is loading its database or waiting for a leader",
    title: "etcd on {node} is still starting or waiting for its peers",
    past_title: "etcd on {node} was still starting or waiting for its peers",
    component: Component::EtcdMembership,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Degraded(NodeImpact::ReducesRedundancy),
    tags: &[],
    probe_kinds: &[ProbeKind::EtcdStatus, ProbeKind::NodeServices],
    debounce_timing: DebounceTiming::open_after_ms(1_000).close_after_ms(1_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    if is_etcd_unresponsive_since_start(view, node) {
        return RuleVerdict::raised("etcd is running but has not responded to defib yet".to_owned());
    }
    let lookup = view.lookup_node_probe(node, ProbeKind::EtcdStatus);
    match lookup.failure() {
        Some(failure)
            if failure.is_process_unresponsive()
                || failure.is_port_closed()
                || proof_etcd_is_not_running(view, node).is_some() =>
        {
            RuleVerdict::ConditionAbsent
        }
        None if lookup.probe_data().is_some() => RuleVerdict::ConditionAbsent,
        _ => RuleVerdict::Unknown(lookup.missing_data_reason(ProbeKind::EtcdStatus)),
    }
}
