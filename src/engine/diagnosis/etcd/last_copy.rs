//! etcd has shrunk to one voter. It works, and so nothing else warns, but one disk has the only copy of the data.
//!
//! A controller removes members one after the other when it scales a control plane down, or when it cannot match them
//! with its Machines. A cluster that is configured with one node is built like that, so this rule reports nothing.

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{EtcdMembers, ProbeKind};
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "etcd-last-copy",
    meaning: "the cluster is configured with several nodes, and etcd lists only one voter. If that node's disk is lost, the cluster's data is lost",
    title: "etcd has only one copy of its data left",
    next: &[
        "Save the data now: `defib snapshot`. Do not reboot, reset or delete the node that has it.",
        "If a controller removes the members, pause it. Then add control-plane nodes until there are three.",
    ],
    without_talos: &[],
    part: Component::Spare,
    ill: Ill::Aside,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Cluster,
    reads: &[ProbeKind::EtcdMembers],
    // The lists are read every ten seconds.
    timing: Timing::ms(10_000, 10_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, _: &Subject, was_open: bool) -> Verdict {
    let (nodes, kind) = (view.nodes(), ProbeKind::EtcdMembers);
    // A removed member keeps its old list, and serves no reads.
    let serving = nodes.iter().filter(|node| view.etcd_serving(node));
    let mut lists = serving.filter_map(|node| Some((node, view.get::<EtcdMembers>(node).ok()?)));
    let alone = |list: &EtcdMembers| list.members.iter().filter(|member| !member.learner).count() == 1;
    match (lists.next(), nodes) {
        (Some((node, list)), [_, _, ..]) if alone(list) && lists.next().is_none() => {
            Verdict::raised(format!("etcd on {node} lists 1 voter; {} nodes are configured", nodes.len()))
        }
        (None, [first, ..]) if was_open => Verdict::Unknown(view.why(first, kind)),
        _ => Verdict::Clear,
    }
}
