//! Decides which nodes hold the best copy of etcd's data, and whether quorum can return without a restore. The screens,
//! the troubleshooting steps and `defib recover` all use [`compare_copies`].
//!
//! A *history* is a set of copies that one etcd cluster has written. Within a history, the highest revision includes
//! all others. Between histories, a revision proves little: a new, empty cluster overtakes the old one in time. So a
//! history is ruled out only by the evidence in [`History::is_superseded`]. If several remain, the operator chooses.

use std::cmp::Reverse;

use crate::observation::{ClusterUid, EtcdDataVersion, NodeName};

/// defib's restore raises the revision by this much, above any that a client has seen, so that all watches start again.
pub const RESTORE_REVISION_BUMP: u64 = 1_000_000_000;

/// What is known about the etcd data on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EtcdCopy {
    pub node: NodeName,
    pub content: CopyContent,
    /// A linearizable request through the member succeeded.
    pub has_quorum: bool,
    pub etcd_cluster_id: Option<u64>,
    /// The other nodes in the member's list of members, if it provided one.
    pub peers: Option<Vec<NodeName>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CopyContent {
    #[default]
    Unknown,
    /// The data is missing or damaged.
    Lost,
    Intact(EtcdDataVersion),
}

/// The copies that one etcd cluster has written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    /// The node with the newest copy, which is also the first of `nodes`.
    pub newest_node: NodeName,
    pub nodes: Vec<NodeName>,
    /// The version of the newest copy.
    pub version: EtcdDataVersion,
    pub has_quorum: bool,
    /// A member reports that it is the only one.
    pub has_single_member: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyComparison {
    /// The histories that may be the right one. If there is exactly one, it has the best data.
    pub candidates: Vec<History>,
    /// The histories that are empty, belong to another cluster, or were left behind by a cluster that still works.
    pub superseded: Vec<History>,
    /// A candidate has quorum, or enough voters may still have its data.
    pub can_quorum_return: bool,
}

impl CopyComparison {
    pub fn histories(&self) -> impl Iterator<Item = &History> {
        self.candidates.iter().chain(&self.superseded)
    }

    pub fn history_of(&self, node: &str) -> Option<&History> {
        self.histories().find(|history| history.contains(node))
    }

    pub fn is_superseded(&self, node: &str) -> bool {
        self.superseded.iter().any(|history| history.contains(node))
    }
}

/// Compares the copies of all voters. Of two copies with the same revision, the earlier in `copies` is preferred.
/// `voter_count` may include voters without an entry, whose data is unknown. `expected_uid` is the identity that the
/// cluster had before, if defib knows it.
pub fn compare_copies(copies: &[EtcdCopy], voter_count: usize, expected_uid: ClusterUid) -> CopyComparison {
    let histories = group_by_history(copies);
    let (superseded, candidates): (Vec<_>, Vec<_>) =
        histories.iter().cloned().partition(|history| history.is_superseded(&histories, expected_uid));
    let known_count = copies.iter().filter(|copy| copy.content != CopyContent::Unknown).count();
    let voter_count = voter_count.max(1);
    let unknown_count = voter_count.saturating_sub(known_count);
    let most_copies = candidates.iter().map(|history| history.nodes.len()).max().unwrap_or(0);
    let can_quorum_return =
        candidates.iter().any(|history| history.has_quorum) || (most_copies + unknown_count) * 2 > voter_count;
    CopyComparison { candidates, superseded, can_quorum_return }
}

fn group_by_history(copies: &[EtcdCopy]) -> Vec<History> {
    let mut intact = Vec::from_iter(copies.iter().filter_map(|copy| match copy.content {
        CopyContent::Intact(version) => Some((copy, version)),
        CopyContent::Unknown | CopyContent::Lost => None,
    }));
    // A stopped member may fit several histories, so those that say the most about themselves form the groups.
    intact.sort_by_key(|(copy, _)| (!copy.has_quorum, copy.etcd_cluster_id.is_none()));
    let mut groups: Vec<Vec<(&EtcdCopy, EtcdDataVersion)>> = Vec::new();
    for entry in intact {
        match groups.iter_mut().find(|group| group.iter().all(|member| may_share_history(*member, entry))) {
            Some(group) => group.push(entry),
            None => groups.push(vec![entry]),
        }
    }
    let to_history = |mut group: Vec<(&EtcdCopy, EtcdDataVersion)>| {
        group.sort_by_key(|(_, version)| Reverse(version.revision));
        let (newest, version) = group.first()?;
        Some(History {
            newest_node: newest.node.clone(),
            nodes: group.iter().map(|(copy, _)| copy.node.clone()).collect(),
            version: *version,
            has_quorum: group.iter().any(|(copy, _)| copy.has_quorum),
            has_single_member: group.iter().any(|(copy, _)| copy.peers.as_ref().is_some_and(Vec::is_empty)),
        })
    };
    groups.into_iter().filter_map(to_history).collect()
}

fn may_share_history(
    (first, first_version): (&EtcdCopy, EtcdDataVersion),
    (second, second_version): (&EtcdCopy, EtcdDataVersion),
) -> bool {
    // Without quorum, a member list may be outdated.
    let excludes = |copy: &EtcdCopy, other: &EtcdCopy| {
        copy.has_quorum && copy.peers.as_ref().is_some_and(|peers| !peers.contains(&other.node))
    };
    !first_version.cluster_uid.conflicts_with(second_version.cluster_uid)
        && first.etcd_cluster_id.zip(second.etcd_cluster_id).is_none_or(|(first, second)| first == second)
        && !excludes(first, second)
        && !excludes(second, first)
}

impl History {
    pub fn contains(&self, node: &str) -> bool {
        self.nodes.iter().any(|member| member == node)
    }

    fn is_superseded(&self, all: &[History], expected_uid: ClusterUid) -> bool {
        let uid = self.version.cluster_uid;
        if uid == ClusterUid::Missing || expected_uid.is_known() && uid.conflicts_with(expected_uid) {
            return true;
        }
        let is_plausible = |other: &&History| {
            other.version.cluster_uid != ClusterUid::Missing
                && !(expected_uid.is_known() && other.version.cluster_uid.conflicts_with(expected_uid))
        };
        let mut newer = all.iter().filter(is_plausible).filter(|other| other.version.revision > self.version.revision);
        newer.any(|other| {
            let other_uid = other.version.cluster_uid;
            // A kubeadm node without data starts a cluster of its own.
            let is_new_cluster = self.has_single_member && uid.conflicts_with(other_uid) && uid != expected_uid;
            // One member alone may have been split off with `--force-new-cluster`, before the others' last writes.
            let was_restored = other.version.revision - self.version.revision >= RESTORE_REVISION_BUMP / 2;
            let was_left_behind = !self.has_quorum
                && other.has_quorum
                && !uid.conflicts_with(other_uid)
                && (was_restored || !other.has_single_member);
            is_new_cluster || was_left_behind
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OURS: ClusterUid = ClusterUid::Known(1);
    const OTHER: ClusterUid = ClusterUid::Known(2);

    fn stopped(node: &str, cluster_uid: ClusterUid, revision: u64) -> EtcdCopy {
        let content = CopyContent::Intact(EtcdDataVersion { cluster_uid, revision });
        EtcdCopy { node: node.to_owned(), content, ..EtcdCopy::default() }
    }

    fn serving(node: &str, cluster_uid: ClusterUid, revision: u64, peers: &[&str]) -> EtcdCopy {
        let peers = Some(peers.iter().map(|peer| (*peer).to_owned()).collect());
        EtcdCopy { has_quorum: true, etcd_cluster_id: Some(7), peers, ..stopped(node, cluster_uid, revision) }
    }

    fn best(copies: &[EtcdCopy], expected_uid: ClusterUid) -> Vec<NodeName> {
        compare_copies(copies, 3, expected_uid).candidates.into_iter().map(|history| history.newest_node).collect()
    }

    #[test]
    fn highest_revision_wins_within_a_history() {
        assert_eq!(best(&[stopped("cp1", OURS, 8), stopped("cp2", OURS, 9), stopped("cp3", OURS, 9)], OURS), ["cp2"]);
    }

    #[test]
    fn empty_cluster_never_wins() {
        let survivor = stopped("cp3", OURS, 5_215);
        for (uid, revision, expected_uid) in [
            (ClusterUid::Missing, 80, ClusterUid::Unknown),
            (ClusterUid::Missing, 9_000, ClusterUid::Unknown),
            (OTHER, 80, ClusterUid::Unknown),
            (OTHER, 9_000, OURS),
        ] {
            assert_eq!(best(&[serving("cp1", uid, revision, &[]), survivor.clone()], expected_uid), ["cp3"]);
        }
    }

    #[test]
    fn revision_alone_does_not_settle_two_histories() {
        let survivor = stopped("cp3", OURS, 5_215);
        for (uid, revision) in [(OTHER, 9_000), (OURS, 9_000), (OURS, 80), (ClusterUid::Unknown, 80)] {
            let copies = [serving("cp1", uid, revision, &[]), survivor.clone()];
            assert_eq!(best(&copies, ClusterUid::Unknown), ["cp1", "cp3"], "{uid:?} {revision}");
        }
    }

    #[test]
    fn removed_or_replaced_member_is_left_behind() {
        let old = stopped("cp3", OURS, 100);
        assert_eq!(best(&[serving("cp1", OURS, 200, &["cp2"]), old.clone()], OURS), ["cp1"]);
        assert_eq!(best(&[serving("cp1", OURS, 90 + RESTORE_REVISION_BUMP, &[]), old], OURS), ["cp1"]);
    }

    #[test]
    fn quorum_can_return_only_if_a_majority_may_have_the_data() {
        let can_return = |content| {
            let copies = [
                serving("cp1", ClusterUid::Missing, 80, &[]),
                EtcdCopy { node: "cp2".to_owned(), content, ..EtcdCopy::default() },
                stopped("cp3", OURS, 5_215),
            ];
            compare_copies(&copies, 3, OURS).can_quorum_return
        };
        assert!(can_return(CopyContent::Unknown) && !can_return(CopyContent::Lost));
    }
}
