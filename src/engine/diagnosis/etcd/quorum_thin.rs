//! etcd has quorum, but no member to spare: if one more fails, the Kubernetes API fails, too.
//!
//! A voter works if a linearizable read through it succeeds, or if it reports a leader. A voter is missing if it does
//! not answer, reports no leader, or does not run. A voter whose answer defib cannot read is unknown. A voter that no
//! longer hears its peers still reports a leader for seconds, and for ever if only its peers cannot reach it. So it is
//! missing, too, if reads through it time out while reads through another voter succeed. A cluster of one or two voters
//! can never spare one. It is built like that, so this rule reports nothing. After etcd's mixin, `etcdMembersDown`,
//! which takes 20 minutes.

use super::word::{Word, word};
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{EtcdStatus, NodeName, ProbeKind, TalosServices};
use crate::reason::reason;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "etcd-quorum-thin",
    meaning: "only as many members of etcd work as quorum needs. If one more fails, the Kubernetes API goes down",
    title: "etcd cannot lose another member",
    next: &["Repair the missing member before you restart any node. `defib explain` shows what is wrong with it."],
    without_talos: &[],
    part: Component::Spare,
    ill: Ill::Aside,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Cluster,
    reads: &[ProbeKind::EtcdReadLinearizable, ProbeKind::EtcdStatus, ProbeKind::EtcdMembers],
    timing: Timing::ms(5_000, 5_000),
    thresholds: &[],
    assess,
};

const VOTERS_MIN: usize = 3;

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    let (voters, quorum) = (view.voters(), view.quorum());
    if voters < VOTERS_MIN {
        return Verdict::Clear;
    }
    let learner = |node: &&NodeName| view.get::<EtcdStatus>(node).is_ok_and(|status| status.learner);
    let some_read = view.nodes().iter().any(|node| view.etcd_serving(node));
    let cut_off = |node: &NodeName| some_read && word(view, node).is_out();
    let follows = |node: &NodeName| view.get::<EtcdStatus>(node).is_ok_and(|status| status.leader != 0);
    let serves = |node: &NodeName| view.etcd_serving(node) || follows(node) && !cut_off(node);
    // If Talos itself does not answer, that says nothing about etcd.
    let asked_in_vain = |node: &NodeName| {
        view.look_node(node, ProbeKind::EtcdStatus).through_talos() && view.get::<TalosServices>(node).is_err()
    };
    let fails = |node: &NodeName| match word(view, node) {
        Word::Silent => !asked_in_vain(node),
        word => word.is_out(),
    };
    let (serving, others): (Vec<_>, Vec<_>) =
        view.nodes().iter().filter(|node| !learner(node)).partition(|node| serves(node));
    let (missing, unknown): (Vec<_>, Vec<_>) = others.into_iter().partition(|node| fails(node));
    let names = |nodes: &[&NodeName]| nodes.iter().map(|node| node.as_str()).collect::<Vec<_>>().join(", ");
    let strangers = view.strangers();
    let missed = || missing.iter().map(|node| node.as_str()).chain(strangers.iter().map(String::as_str));
    if serving.len() > quorum {
        Verdict::Clear
    } else if !unknown.is_empty() {
        Verdict::Unknown(reason!("defib cannot tell whether etcd works on {nodes}", nodes = names(&unknown)).into())
    } else if serving.len() == quorum {
        Verdict::raised(format!(
            "{quorum} of {voters} voters work, quorum needs {quorum}; missing: {}",
            missed().collect::<Vec<_>>().join(", ")
        ))
    } else {
        // Less than a quorum has a finding of its own.
        Verdict::Clear
    }
}
