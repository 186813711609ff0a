//! A node that Cluster API takes out of the cluster. What stops there is maintenance, and nothing to repair.
//!
//! The control plane's controller drains the node, removes its member from etcd, and deletes its machine
//! (kubernetes-sigs/cluster-api, `controlplane/kubeadm`).

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{ProbeKind, Replaced};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "machine-leaving",
    meaning: "Cluster API deletes the node's Machine, or has deleted it. This is maintenance: it explains what stops on the node, and defib repairs nothing there",
    title: "Cluster API takes {node} out of the cluster (maintenance)",
    next: &[
        "Do not repair {node}. If nobody wanted this, pause the Cluster in the management cluster before the next Machine goes.",
        "When {node} is gone, replace it by its successor in defib.yaml, and run `defib reload`.",
    ],
    without_talos: &[],
    part: Component::Machine,
    ill: Ill::Wrong,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Node,
    reads: &[ProbeKind::ClusterApi],
    timing: Timing::ms(0, 0),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, subject: &Subject, _: bool) -> Verdict {
    match subject.node().and_then(|node| view.cluster_api(node)).and_then(|(marks, _)| marks.replaced) {
        Some(Replaced::Deleting) => Verdict::raised("its Machine is being deleted".to_owned()),
        Some(Replaced::Deleted) => Verdict::raised("its Machine was deleted".to_owned()),
        _ => Verdict::Clear,
    }
}
