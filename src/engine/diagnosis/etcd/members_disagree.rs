//! Members that do not belong together: different cluster IDs, different lists of members, or two leaders in one term.
//!
//! Two leaders in *different* terms are one outdated view, and no fault. In one term they are impossible in one raft
//! group. Lists may differ for a moment while a member is added, so the finding opens after 30 s ([`RULE`]). No
//! playbook answers it. The guard `quorum` blocks repairs while cluster IDs differ. While lists differ, it blocks those
//! that take a member down.

use std::collections::{BTreeMap, BTreeSet};

use crate::diagnosis::without_talos::ETCDCTL;
use crate::diagnosis::{Component, Ill, Rule};
use crate::finding::{Class, Loss, Scope, Subject, Verdict};
use crate::latch::Timing;
use crate::observation::{EtcdMembers, EtcdStatus, ProbeKind};
use crate::reason::reason;
use crate::view::View;

pub(crate) static RULE: Rule = Rule {
    name: "etcd-members-disagree",
    meaning: "members report different cluster IDs, different member lists, or two leaders in one term",
    title: "etcd's members disagree about their cluster",
    next: &[
        "Run `talosctl -n {addresses} etcd status`. The side with quorum and the highest raft term and index is current.",
        "Change nothing before you know which side that is.",
    ],
    without_talos: &[
        ETCDCTL,
        "On each node: `etcdctl endpoint status -w table`. The side with a leader and more than half of the members is current.",
        "Change nothing before you know which side that is.",
    ],
    part: Component::Peers,
    ill: Ill::Wrong,
    class: Class::Degraded(Loss::Spare),
    tags: &[],
    scope: Scope::Cluster,
    reads: &[ProbeKind::EtcdStatus, ProbeKind::EtcdMembers],
    timing: Timing::ms(30_000, 5_000),
    thresholds: &[],
    assess,
};

fn assess(view: &View<'_>, _: &Subject, _: bool) -> Verdict {
    let statuses: Vec<_> =
        view.nodes().iter().filter_map(|node| Some((node.as_str(), view.get::<EtcdStatus>(node).ok()?))).collect();
    let mut clusters: BTreeMap<u64, Vec<&str>> = BTreeMap::new();
    let mut leaders: BTreeMap<u64, BTreeSet<u64>> = BTreeMap::new();
    for (node, status) in &statuses {
        // Through Talos, a member does not report which cluster it is in.
        if status.cluster_id != 0 {
            clusters.entry(status.cluster_id).or_default().push(node);
        }
        if status.leader != 0 {
            leaders.entry(status.term).or_default().insert(status.leader);
        }
    }
    if clusters.len() > 1 {
        let each: Vec<_> = clusters.iter().map(|(id, nodes)| format!("{} in {id:x}", nodes.join(", "))).collect();
        return Verdict::raised(format!("different cluster IDs: {}", each.join("; ")));
    }
    if let Some((term, two)) = leaders.iter().find(|(_, leaders)| leaders.len() > 1) {
        return Verdict::raised(format!("{} leaders in term {term}", two.len()));
    }
    let mut lists: BTreeMap<Vec<u64>, Vec<&str>> = BTreeMap::new();
    for node in view.nodes() {
        if let Ok(members) = view.get::<EtcdMembers>(node) {
            let mut ids: Vec<_> = members.members.iter().map(|member| member.id).collect();
            ids.sort_unstable();
            lists.entry(ids).or_default().push(node);
        }
    }
    if lists.len() > 1 {
        let each: Vec<_> =
            lists.iter().map(|(ids, nodes)| format!("{} list {}", nodes.join(", "), ids.len())).collect();
        return Verdict::raised(format!("different member lists: {}", each.join("; ")));
    }
    if statuses.is_empty() { Verdict::Unknown(reason!("no member of etcd answers").into()) } else { Verdict::Clear }
}
