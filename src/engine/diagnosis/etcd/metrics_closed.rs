//! A member that answers, but whose metrics cannot be read: defib cannot see its disk, its heartbeats and its free
//! space.
//!
//! Up to 1.13 Talos shows them on etcd's client port, from 1.14 on a port of their own, which `etcd-metrics` names in
//! the configuration. If the configuration does not ask for metrics, this rule reports nothing.

use crate::diagnosis::{Component, DiagnosisRule, FailureMode};
use crate::finding::{FindingSubject, RuleScope, RuleVerdict, Severity};
use crate::observation::{EtcdStatus, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-metrics-closed",
    description: "etcd answers, but its metrics have not for a minute. defib cannot see slow disks, late heartbeats or a full database",
    title: "etcd's metrics on {node} cannot be read",
    next_steps: &[
        "Talos 1.14 and newer: set `etcd-metrics: https://:2383` in defib.yaml.",
        "Up to 1.13: set `cluster.etcd.extraArgs.listen-metrics-urls: http://0.0.0.0:2381` in Talos, and `etcd-metrics: http://:2381` in defib.yaml.",
    ],
    kubeadm_steps: &[
        "In `/etc/kubernetes/manifests/etcd.yaml` on {node}: `--listen-metrics-urls=http://127.0.0.1:2381,http://{address}:2381`. Let only defib's host reach that port.",
        "In defib.yaml: `etcd-metrics: http://:2381`. defib puts each node's address before the port.",
    ],
    component: Component::EtcdMember,
    failure_mode: FailureMode::Standalone,
    class: Severity::Advice,
    tags: &[],
    scope: RuleScope::Node,
    probe_kinds: &[ProbeKind::EtcdMetrics, ProbeKind::EtcdStatus],
    timing: DebounceTiming::from_millis(60_000, 10_000),
    thresholds: &[],
    assess,
};

fn assess(view: &ClusterView<'_>, subject: &FindingSubject, _: bool) -> RuleVerdict {
    let FindingSubject::Node(node) = subject else { return RuleVerdict::Clear };
    let lookup = view.lookup_node(node, ProbeKind::EtcdMetrics);
    let Some(failure) = lookup.failure() else {
        return match lookup.unknown_reason(ProbeKind::EtcdMetrics) {
            Some(reason) => RuleVerdict::Unknown(reason),
            None => RuleVerdict::Clear,
        };
    };
    if let Err(reason) = view.get::<EtcdStatus>(node) {
        return RuleVerdict::Unknown(reason);
    }
    RuleVerdict::raised(format!("etcd answers, its metrics do not: {failure}"))
}
