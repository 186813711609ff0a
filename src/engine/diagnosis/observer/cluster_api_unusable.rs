//! defib cannot read Cluster API, or finds no Machine for a node. That blocks nothing, so people must know of it.

use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{Facts, ProbeKind};
use crate::view::{Look, View};

const KIND: ProbeKind = ProbeKind::ClusterApi;

pub(crate) static RULE: Rule = Rule {
    name: "cluster-api-unusable",
    meaning: "the management cluster does not answer, refuses defib, or has no Machine for a node. Its last answer counts for an hour. After that, defib may repair a node that Cluster API has paused or will replace",
    title: "defib cannot see what Cluster API does",
    next: &[
        "If the management cluster works, check `cluster-api` in defib.yaml, and the role of its user (docs/cluster-api.md).",
        "If a node has no Machine, give the node the name or the address of its Machine in defib.yaml.",
    ],
    without_talos: &[],
    part: Component::Own,
    ill: Ill::Apart,
    class: Class::Risk,
    tags: &[],
    scope: Scope::Cluster,
    reads: &[KIND],
    // The management cluster's API server may restart.
    timing: Timing::ms(60_000, 5_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    let mut unlisted = Vec::new();
    for node in view.nodes() {
        let look = view.look_node(node, KIND);
        match (look, look.facts()) {
            (Look::Fresh(_), None) => return Verdict::raised(look.why(KIND).to_string()),
            (_, None) => return Verdict::Unknown(look.why(KIND)),
            (_, Some(Facts::ClusterApi(marks))) if marks.unlisted => unlisted.push(node),
            _ => {}
        }
    }
    unlisted.retain(|node| view.cluster_api(node).is_none_or(|(marks, _)| !marks.is_removed()));
    match Vec::from_iter(unlisted.into_iter().map(String::as_str)).join(", ") {
        none if none.is_empty() => Verdict::Clear,
        nodes => Verdict::raised(format!("no control-plane Machine has the name or the address of {nodes}")),
    }
}
