//! A member that responds, but whose metrics cannot be read: defib cannot see its disk, its heartbeats and its free
//! space.
//!
//! Talos 1.13 and earlier serve the metrics on etcd's client port. Later versions use a separate port, which
//! `etcd-metrics` names in the configuration. If the configuration does not ask for metrics, this rule reports nothing.

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode};
use crate::finding::{RuleVerdict, Severity};
use crate::observation::{EtcdStatus, NodeName, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "etcd-metrics-closed",
    description: "etcd is responding, but its metrics endpoint has been unavailable for 1 minute. defib cannot \
                  detect slow disks, late heartbeats or a nearly full database",
    title: "defib cannot scrape etcd metrics on {node}",
    troubleshooting_steps: &[
        "On Talos 1.14 and later, set `etcd-metrics: https://:2383` in defib.yaml.",
        "On Talos 1.13 and earlier, set `cluster.etcd.extraArgs.listen-metrics-urls: http://0.0.0.0:2381` in the \
         machine configuration and `etcd-metrics: http://:2381` in defib.yaml.",
    ],
    kubeadm_steps_override: &[
        "Set this flag in `/etc/kubernetes/manifests/etcd.yaml` on {node}: \
         `--listen-metrics-urls=http://127.0.0.1:2381,http://{address}:2381`. Allow access to that port only from \
         defib's host.",
        "Add this line to defib.yaml: `etcd-metrics: http://:2381`. defib fills in each node's address.",
    ],
    component: Component::EtcdMember,
    failure_mode: FailureMode::UnrelatedToOtherFindings,
    severity: Severity::Advice,
    tags: &[],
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
