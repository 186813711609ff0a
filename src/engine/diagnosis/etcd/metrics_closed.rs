//! A member that answers, but whose metrics cannot be read: defib cannot see its disk, its heartbeats and its free
//! space.
//!
//! Up to 1.13 Talos shows them on etcd's client port, from 1.14 on a port of their own, which `etcd-metrics` names in
//! the configuration. If the configuration does not ask for metrics, this rule reports nothing.

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{EtcdStatus, ProbeKind};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "etcd-metrics-closed",
    meaning: "etcd answers, but its metrics have not for a minute. defib cannot see slow disks, late heartbeats or a full database",
    title: "etcd's metrics on {node} cannot be read",
    next: &[
        "Talos 1.14 and newer: set `etcd-metrics: https://:2383` in defib.yaml.",
        "Up to 1.13: set `cluster.etcd.extraArgs.listen-metrics-urls: http://0.0.0.0:2381` in Talos, and `etcd-metrics: http://:2381` in defib.yaml.",
    ],
    without_talos: &[
        "In `/etc/kubernetes/manifests/etcd.yaml` on {node}: `--listen-metrics-urls=http://127.0.0.1:2381,http://{address}:2381`. Let only defib's host reach that port.",
        "In defib.yaml: `etcd-metrics: http://:2381`. defib puts each node's address before the port.",
    ],
    part: Component::Member,
    ill: Ill::Apart,
    class: Class::Advice,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::EtcdMetrics, ProbeKind::EtcdStatus],
    timing: Timing::ms(60_000, 10_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    let Subject::Node(node) = subject else { return Verdict::Clear };
    let look = view.look_node(node, ProbeKind::EtcdMetrics);
    let Some(failure) = look.failure() else {
        return match look.unknown(ProbeKind::EtcdMetrics) {
            Some(why) => Verdict::Unknown(why),
            None => Verdict::Clear,
        };
    };
    if let Err(why) = view.get::<EtcdStatus>(node) {
        return Verdict::Unknown(why);
    }
    Verdict::raised(format!("etcd answers, its metrics do not: {failure}"))
}
