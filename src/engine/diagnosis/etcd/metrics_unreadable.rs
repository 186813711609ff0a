//! A member that responds, but whose metrics cannot be read: defib cannot see its disk, its heartbeats and its free
//! space.
//!
//! If the configuration does not ask for metrics, this rule reports nothing.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode, RuleTag};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{EtcdStatus, NodeName, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-metrics-closed",
    description: "etcd is responding, but its metrics endpoint has been unavailable for 1 minute. defib cannot \
                  detect slow disks, late heartbeats or a nearly full database",
    title: "defib cannot scrape etcd metrics on {node}",
    past_title: "defib could not scrape etcd metrics on {node}",
    component: Component::EtcdMember,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Advice,
    tags: &[RuleTag::AboutDefib, RuleTag::HidesEtcdDisk],
    probe_kinds: &[ProbeKind::EtcdMetrics, ProbeKind::EtcdStatus],
    debounce_timing: DebounceTiming::open_after_ms(60_000).close_after_ms(10_000),
    thresholds: &[],
    assessor: Assessor::Node(assess),
};

fn assess(view: &ClusterView<'_>, node: &NodeName, _finding_was_open: bool) -> RuleVerdict {
    let lookup = view.lookup_node_probe(node, ProbeKind::EtcdMetrics);
    let Some(failure) = lookup.failure() else {
        return match lookup.reason_if_state_unknown(ProbeKind::EtcdMetrics) {
            Some(reason) => RuleVerdict::Unknown(reason),
            None => RuleVerdict::ConditionAbsent,
        };
    };
    if let Err(reason) = view.node_probe_data::<EtcdStatus>(node) {
        return RuleVerdict::Unknown(reason);
    }
    RuleVerdict::raised(format!("etcd is responding, but the metrics request failed ({failure})"))
}
