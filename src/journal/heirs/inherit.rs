//! Gives pauses, limits and stops to their heirs.
//!
//! What blocks an action goes to every possible heir. What allows one, an acknowledgement or the next level of an
//! escalation, goes only to a node that is certainly the same.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use defib_engine::action::ActionClass;
use defib_engine::finding::{FindingKey, FindingSubject};
use defib_engine::ledger::{PlaybookAck, Reservation, TimestampedRow};
use defib_engine::observation::ClusterId;
use defib_engine::pause::ClusterPause;
use defib_engine::record::UnresolvedFindings;
use defib_engine::regression::Regression;
use defib_engine::saved::SavedState;

use super::{Heir, Heirs};

/// The number after the last dash of an id (`R-3`, `I-7`). An id without a number counts as 0.
pub(crate) fn number(id: &str) -> u64 {
    id.rsplit('-').next().and_then(|number| number.parse().ok()).unwrap_or(0)
}

/// Applies a row with heirs. `saved` may have reservations of later runs already; they stay as they are.
pub fn inherit(saved: &mut SavedState, row: &Heirs) {
    let with_all = saved.global_pauses.values().max_by(|one, other| by_end(one, other)).cloned();
    if !row.heirs.is_empty() {
        let before = saved.clone();
        let ended: BTreeSet<&String> = row.heirs.iter().filter(|heir| heir.sure).map(|heir| &heir.from).collect();
        saved.reservations.retain(|one| !ended.contains(&one.cluster) || number(&one.run) > row.last_run);
        saved.acks.retain(|one| !ended.contains(&one.value.cluster));
        saved.pauses.retain(|cluster, _| !ended.contains(cluster));
        saved.harm.retain(|cluster, _| !ended.contains(cluster));
        saved.unresolved.retain(|cluster, _| !ended.contains(cluster));
        // A cluster's own runs keep their ids, and its own harm stays the one that is shown.
        let (own, others): (Vec<&Heir>, Vec<&Heir>) = row.heirs.iter().partition(|heir| heir.from == heir.to);
        for heir in own.into_iter().chain(others) {
            what_blocks(saved, &before, heir, row.last_run);
            what_allows(saved, &before, heir, row);
        }
    }
    continue_incidents(saved, row);
    for cluster in &row.left {
        saved.global_pauses.remove(cluster);
    }
    // A cluster that was only renamed has its part in that pause, unless somebody resumed it.
    let renamed =
        |to: &String| row.heirs.iter().any(|heir| heir.sure && heir.to == *to && row.left.contains(&heir.from));
    for (cluster, pause) in
        row.joined.iter().filter(|to| !renamed(to)).filter_map(|cluster| Some((cluster, with_all.as_ref()?)))
    {
        longer(&mut saved.pauses, cluster, pause);
        longer(&mut saved.global_pauses, cluster, pause);
    }
}

/// Open incidents stay open under a cluster's new name, and no number is used twice.
fn continue_incidents(saved: &mut SavedState, row: &Heirs) {
    row.rename_keys(&mut saved.incidents);
    let before = saved.last_incident.clone();
    for (to, used) in row.renamed.iter().filter_map(|(from, to)| Some((to, before.get(from)?))) {
        let last = saved.last_incident.entry(to.clone()).or_default();
        *last = (*used).max(*last);
    }
}

/// The pause, the harm and the reservations.
fn what_blocks(saved: &mut SavedState, before: &SavedState, heir: &Heir, last_run: u64) {
    let Heir { from, to, .. } = heir;
    for cluster in [from, to] {
        let last = saved.last_run.entry(cluster.clone()).or_default();
        *last = last_run.max(*last);
    }
    if let Some(pause) = before.pauses.get(from) {
        longer(&mut saved.pauses, to, pause);
    }
    if let Some(pause) = before.global_pauses.get(from) {
        longer(&mut saved.global_pauses, to, pause);
    }
    if let Some(harm) = before.harm.get(from) {
        let node = heir.names(&harm.node).first().unwrap_or(&harm.node).clone();
        saved.harm.entry(to.clone()).or_insert_with(|| Regression { node, ..harm.clone() });
    }
    let has: Vec<&Reservation> = saved.reservations.iter().filter(|one| one.cluster == *to).collect();
    let mut inherited = Vec::new();
    for was in before.reservations.iter().filter(|one| one.cluster == *from && number(&one.run) <= last_run) {
        // Reservations with one id count as one run, and two clusters may have used the same id.
        let namesakes = || has.iter().filter(|one| one.run == was.run);
        let is_another = namesakes().count() > 0 && namesakes().all(|one| one.at != was.at);
        let run = if is_another { format!("{from}/{}", was.run) } else { was.run.clone() };
        let is_new = |node: &&String| !has.iter().any(|one| (&one.run, one.at, &one.node) == (&run, was.at, *node));
        let copy =
            |node: &String| Reservation { cluster: to.clone(), node: node.clone(), run: run.clone(), ..was.clone() };
        let names: BTreeSet<&String> = heir.names(&was.node).iter().collect();
        inherited.extend(names.into_iter().filter(is_new).map(copy));
    }
    saved.reservations.extend(inherited);
}

/// The acknowledgements, and the levels of escalations that have failed.
fn what_allows(saved: &mut SavedState, before: &SavedState, heir: &Heir, row: &Heirs) {
    let Heir { from, to, .. } = heir;
    let alone = heir.sure && row.heirs.iter().filter(|other| other.from == *from || other.to == *to).count() == 1;
    let certain = |was: &String| match heir.nodes.get(was).map(Vec::as_slice) {
        Some([is]) if alone && heir.nodes.values().flatten().filter(|name| *name == is).count() == 1 => Some(is),
        _ => None,
    };
    for ack in before.acks.iter().filter(|ack| ack.value.cluster == *from) {
        let Some(node) = certain(&ack.value.node) else { continue };
        let what = PlaybookAck { cluster: to.clone(), node: node.clone(), playbook: ack.value.playbook.clone() };
        saved.acks.push(TimestampedRow { value: what, ..*ack });
    }
    for left in before.unresolved.get(from).into_iter().flatten() {
        // A level that took the machine down and failed is a stop. A lower one only calls for the next level.
        let of_it = |one: &&Reservation| one.cluster == *from && one.playbook == left.playbook;
        let stops = before.reservations.iter().filter(of_it).any(|one| one.class >= ActionClass::Disruptive);
        for node in heir.names(&left.node).iter().filter(|_| stops || certain(&left.node).is_some()) {
            let about = |key: &FindingKey| match key.subject {
                FindingSubject::Cluster => key.clone(),
                FindingSubject::Node(_) => FindingKey { rule: key.rule, subject: FindingSubject::Node(node.clone()) },
            };
            let (playbook, findings) = (left.playbook.clone(), left.findings.iter().map(about).collect());
            saved.unresolved.entry(to.clone()).or_default().push(UnresolvedFindings {
                playbook,
                node: node.clone(),
                findings,
            });
        }
    }
}

impl Heir {
    /// The names under which the rows of an earlier node count.
    fn names<'a>(&'a self, was: &'a String) -> &'a [String] {
        self.nodes.get(was).filter(|names| !names.is_empty()).map_or(std::slice::from_ref(was), Vec::as_slice)
    }
}

/// Pauses the cluster, unless its own pause ends later.
fn longer(
    pauses: &mut BTreeMap<ClusterId, TimestampedRow<ClusterPause>>,
    cluster: &ClusterId,
    pause: &TimestampedRow<ClusterPause>,
) {
    if pauses.get(cluster).is_none_or(|own| by_end(own, pause).is_lt()) {
        pauses.insert(cluster.clone(), pause.clone());
    }
}

/// Which pause ends first: by the clock that nobody can set, if both have an age.
fn by_end(one: &TimestampedRow<ClusterPause>, other: &TimestampedRow<ClusterPause>) -> Ordering {
    let left = |pause: &TimestampedRow<ClusterPause>| {
        Some(pause.value.until?.since(pause.value.since).saturating_sub(pause.age?))
    };
    match (left(one), left(other)) {
        (Some(one), Some(other)) => one.cmp(&other),
        _ => one.value.until.cmp(&other.value.until),
    }
}
