//! Transfers pauses, rate limit reservations and repair failures to *successors*: the clusters and nodes that continue
//! earlier ones after a configuration change.
//!
//! State that blocks an action goes to every possible successor. State that allows one (an acknowledgement or the next
//! escalation level) goes only to a node that is certainly the same.
//!
//! A playbook is *exhausted* on a node after too many ineffective runs, until an operator acknowledges that.
//! A *reservation* is a repair step that counts against the rate limits. A *global pause* applies to all clusters, but
//! is stored per cluster, because each can be resumed separately.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use defib_engine::action::ActionRiskLevel;
use defib_engine::finding::{FindingKey, FindingSubject};
use defib_engine::interface::record::FindingsLeftOpenByPlaybook;
use defib_engine::interface::saved_state::SavedState;
use defib_engine::observation::ClusterId;
use defib_engine::safety::action_ledger::{ExhaustedPlaybookAck, StepReservation, TimestampedJournalRow};
use defib_engine::safety::pause::ClusterPause;
use defib_engine::safety::post_repair_regression::PostRepairRegression;

use super::{ClusterRenameMapping, RenamesRecordBody};

/// The number after the last dash of an id (`R-3`, `I-7`). An id without a number counts as 0.
pub(crate) fn numeric_suffix(id: &str) -> u64 {
    id.rsplit('-').next().and_then(|number| number.parse().ok()).unwrap_or(0)
}

/// Applies a rename record. Reservations of later runs that `saved` already contains are left unchanged.
pub fn apply_renames_to_saved_state(saved: &mut SavedState, renames: &RenamesRecordBody) {
    let global_pause = saved.global_pauses.values().max_by(|left, right| cmp_by_expiry(left, right)).cloned();
    if !renames.successors.is_empty() {
        let before = saved.clone();
        let replaced_clusters: BTreeSet<&String> = renames
            .successors
            .iter()
            .filter(|successor| successor.is_confirmed_rename)
            .map(|successor| &successor.old_cluster)
            .collect();
        saved.rate_limit_reservations.retain(|reservation| {
            !replaced_clusters.contains(&reservation.cluster)
                || numeric_suffix(&reservation.run_id) > renames.highest_run_number
        });
        saved.exhausted_playbook_acks.retain(|ack| !replaced_clusters.contains(&ack.value.cluster));
        saved.per_cluster_pauses.retain(|cluster, _| !replaced_clusters.contains(cluster));
        saved.unacknowledged_regressions.retain(|cluster, _| !replaced_clusters.contains(cluster));
        saved.findings_unresolved_by_runs.retain(|cluster, _| !replaced_clusters.contains(cluster));
        saved.etcd_data_versions.retain(|cluster, _| !replaced_clusters.contains(cluster));
        for successor in renames.successors.iter().filter(|successor| successor.is_confirmed_rename) {
            let version = before.etcd_data_versions.get(&successor.old_cluster);
            saved.etcd_data_versions.extend(version.map(|version| (successor.new_cluster.clone(), *version)));
        }
        inherit_blocking_evidence(saved, &before, renames);
        // A cluster's own runs keep their ids, and its own regression stays the one that is shown.
        let (same_name, renamed_successors): (Vec<&ClusterRenameMapping>, Vec<&ClusterRenameMapping>) =
            renames.successors.iter().partition(|successor| successor.old_cluster == successor.new_cluster);
        for successor in same_name.into_iter().chain(renamed_successors) {
            inherit_pauses_regressions_and_reservations(saved, &before, successor, renames.highest_run_number);
            inherit_acks_and_escalations(saved, &before, successor, renames);
        }
    }
    continue_incidents(saved, renames);
    for cluster in &renames.removed_clusters {
        saved.global_pauses.remove(cluster);
    }
    let Some(pause) = &global_pause else { return };
    // A cluster that was only renamed keeps its own part of the global pause, unless it was resumed.
    let was_only_renamed = |new_cluster: &String| {
        renames.successors.iter().any(|successor| {
            successor.is_confirmed_rename
                && successor.new_cluster == *new_cluster
                && renames.removed_clusters.contains(&successor.old_cluster)
        })
    };
    for cluster in renames.added_clusters.iter().filter(|new_cluster| !was_only_renamed(new_cluster)) {
        extend_pause(&mut saved.per_cluster_pauses, cluster, pause);
        extend_pause(&mut saved.global_pauses, cluster, pause);
    }
}

/// The entry of a former name stays without facts, so that its row is deleted.
fn inherit_blocking_evidence(saved: &mut SavedState, before: &SavedState, renames: &RenamesRecordBody) {
    let renamed = || renames.successors.iter().filter(|successor| successor.is_confirmed_rename);
    for successor in renamed() {
        saved.blocking_evidence.entry(successor.old_cluster.clone()).and_modify(|row| row.value.clear());
    }
    for successor in renamed() {
        let Some(row) = before.blocking_evidence.get(&successor.old_cluster) else { continue };
        let new_name = |node: &String| successor.successor_node_names(node).first().unwrap_or(node).clone();
        let value = row.value.iter().map(|fact| fact.with_renamed_nodes(new_name)).collect();
        saved.blocking_evidence.insert(successor.new_cluster.clone(), TimestampedJournalRow { value, ..*row });
    }
}

/// Open incidents stay open under a cluster's new name, and no number is used twice.
fn continue_incidents(saved: &mut SavedState, renames: &RenamesRecordBody) {
    renames.rename_cluster_keys(&mut saved.open_incidents);
    let before = saved.last_incident_number.clone();
    for (old_cluster, new_cluster) in &renames.new_cluster_names {
        let Some(used) = before.get(old_cluster) else { continue };
        let last = saved.last_incident_number.entry(new_cluster.clone()).or_default();
        *last = (*used).max(*last);
    }
}

fn inherit_pauses_regressions_and_reservations(
    saved: &mut SavedState,
    before: &SavedState,
    successor: &ClusterRenameMapping,
    highest_run_number: u64,
) {
    let ClusterRenameMapping { old_cluster, new_cluster, .. } = successor;
    for cluster in [old_cluster, new_cluster] {
        let last = saved.last_run_number.entry(cluster.clone()).or_default();
        *last = highest_run_number.max(*last);
    }
    if let Some(pause) = before.per_cluster_pauses.get(old_cluster) {
        extend_pause(&mut saved.per_cluster_pauses, new_cluster, pause);
    }
    if let Some(pause) = before.global_pauses.get(old_cluster) {
        extend_pause(&mut saved.global_pauses, new_cluster, pause);
    }
    if let Some(regression) = before.unacknowledged_regressions.get(old_cluster) {
        let node = successor.successor_node_names(&regression.node).first().unwrap_or(&regression.node).clone();
        saved
            .unacknowledged_regressions
            .entry(new_cluster.clone())
            .or_insert_with(|| PostRepairRegression { node, ..regression.clone() });
    }
    let existing: Vec<&StepReservation> =
        saved.rate_limit_reservations.iter().filter(|reservation| reservation.cluster == *new_cluster).collect();
    let mut inherited = Vec::new();
    for earlier in &before.rate_limit_reservations {
        if earlier.cluster != *old_cluster || numeric_suffix(&earlier.run_id) > highest_run_number {
            continue;
        }
        // Reservations with one id count as one run, and two clusters may have used the same id.
        let same_id = || existing.iter().filter(|reservation| reservation.run_id == earlier.run_id);
        let id_collides =
            same_id().count() > 0 && same_id().all(|reservation| reservation.reserved_at != earlier.reserved_at);
        let run_id = if id_collides { format!("{old_cluster}/{}", earlier.run_id) } else { earlier.run_id.clone() };
        let is_new = |node: &&String| {
            !existing.iter().any(|reservation| {
                (&reservation.run_id, reservation.reserved_at, &reservation.node)
                    == (&run_id, earlier.reserved_at, *node)
            })
        };
        let copy = |node: &String| StepReservation {
            cluster: new_cluster.clone(),
            node: node.clone(),
            run_id: run_id.clone(),
            ..earlier.clone()
        };
        let names: BTreeSet<&String> = successor.successor_node_names(&earlier.node).iter().collect();
        inherited.extend(names.into_iter().filter(is_new).map(copy));
    }
    saved.rate_limit_reservations.extend(inherited);
}

/// Transfers the acknowledgements and the failed escalation levels.
fn inherit_acks_and_escalations(
    saved: &mut SavedState,
    before: &SavedState,
    successor: &ClusterRenameMapping,
    renames: &RenamesRecordBody,
) {
    let ClusterRenameMapping { old_cluster, new_cluster, .. } = successor;
    let is_one_to_one_rename = successor.is_confirmed_rename
        && renames
            .successors
            .iter()
            .filter(|other| other.old_cluster == *old_cluster || other.new_cluster == *new_cluster)
            .count()
            == 1;
    let certain_successor_of = |old_name: &String| match successor.node_successors.get(old_name).map(Vec::as_slice) {
        Some([new_name])
            if is_one_to_one_rename
                && successor.node_successors.values().flatten().filter(|name| *name == new_name).count() == 1 =>
        {
            Some(new_name)
        }
        _ => None,
    };
    for ack in before.exhausted_playbook_acks.iter().filter(|ack| ack.value.cluster == *old_cluster) {
        let Some(node) = certain_successor_of(&ack.value.node) else { continue };
        let inherited = ExhaustedPlaybookAck {
            cluster: new_cluster.clone(),
            node: node.clone(),
            playbook: ack.value.playbook.clone(),
        };
        saved.exhausted_playbook_acks.push(TimestampedJournalRow { value: inherited, ..*ack });
    }
    for unresolved in before.findings_unresolved_by_runs.get(old_cluster).into_iter().flatten() {
        // A failed disruptive playbook blocks further repairs. Any other failed playbook only triggers the next one.
        let same_playbook = |reservation: &&StepReservation| {
            reservation.cluster == *old_cluster && reservation.playbook == unresolved.playbook
        };
        let is_failed_disruptive_playbook = before
            .rate_limit_reservations
            .iter()
            .filter(same_playbook)
            .any(|reservation| reservation.risk_level >= ActionRiskLevel::InterruptsMachine);
        if !is_failed_disruptive_playbook && certain_successor_of(&unresolved.node).is_none() {
            continue;
        }
        for node in successor.successor_node_names(&unresolved.node) {
            let move_to_node = |key: &FindingKey| match key.subject {
                FindingSubject::Cluster => key.clone(),
                FindingSubject::Node(_) => {
                    FindingKey { rule_name: key.rule_name, subject: FindingSubject::Node(node.clone()) }
                }
            };
            let playbook = unresolved.playbook.clone();
            let findings = unresolved.findings.iter().map(move_to_node).collect();
            saved
                .findings_unresolved_by_runs
                .entry(new_cluster.clone())
                .or_default()
                .push(FindingsLeftOpenByPlaybook { playbook, node: node.clone(), findings });
        }
    }
}

impl ClusterRenameMapping {
    /// The names under which the rows of an earlier node count.
    fn successor_node_names<'a>(&'a self, old_name: &'a String) -> &'a [String] {
        match self.node_successors.get(old_name) {
            Some(names) if !names.is_empty() => names.as_slice(),
            _ => std::slice::from_ref(old_name),
        }
    }
}

/// Pauses the cluster, unless its own pause ends later.
fn extend_pause(
    pauses: &mut BTreeMap<ClusterId, TimestampedJournalRow<ClusterPause>>,
    cluster: &ClusterId,
    pause: &TimestampedJournalRow<ClusterPause>,
) {
    if pauses.get(cluster).is_none_or(|existing| cmp_by_expiry(existing, pause).is_lt()) {
        pauses.insert(cluster.clone(), pause.clone());
    }
}

/// Orders pauses by their end, using the monotonic clock if both have an age.
fn cmp_by_expiry(a: &TimestampedJournalRow<ClusterPause>, b: &TimestampedJournalRow<ClusterPause>) -> Ordering {
    let remaining = |pause: &TimestampedJournalRow<ClusterPause>| {
        Some(pause.value.expires_at?.duration_since(pause.value.started_at).saturating_sub(pause.age?))
    };
    match (remaining(a), remaining(b)) {
        (Some(a), Some(b)) => a.cmp(&b),
        _ => a.value.expires_at.cmp(&b.value.expires_at),
    }
}
