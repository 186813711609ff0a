//! The members of etcd over time: what each node's member last reported about itself, and when the member list last
//! changed.
//!
//! Bounded to one report and one list per configured node. The first list does not count as a change. `diagnosis`
//! detects members that report different lists at the same time.

use std::collections::{BTreeMap, BTreeSet};

use crate::observation::{EtcdMembers, NodeName, Observation, ProbeData};
use crate::state::node_map::NodeMap;
use crate::time::{MonotonicTime, SignedMonotonicTime};

/// What a member last reported about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EtcdMemberReport {
    pub id: u64,
    /// The ID of the etcd cluster; 0 if the member was probed through Talos, which does not report it.
    pub cluster_id: u64,
    /// Its raft index: the last entry that it knew to be committed.
    pub raft_index: u64,
    pub is_learner: bool,
    pub is_corrupt: bool,
    pub db_size_bytes: u64,
    /// 0 before etcd 3.4.
    pub db_in_use_bytes: u64,
    /// When defib received this report.
    pub reported_at: MonotonicTime,
}

/// A raft index never falls, but a member that crashes may forget which of its last entries were committed.
const MAX_RAFT_INDEX_DROP_AFTER_CRASH: u64 = 500;

/// The history of etcd's members.
#[derive(Clone, Debug, Default)]
pub struct EtcdMembership {
    reports: NodeMap<EtcdMemberReport>,
    /// For each member that now has older data, or another cluster's: its last report before that, and the detection
    /// time.
    rollbacks: NodeMap<(EtcdMemberReport, MonotonicTime)>,
    /// The members in the last list, as `(id, is_learner)`.
    listed: BTreeSet<(u64, bool)>,
    /// When the member list last changed.
    pub(crate) changed_at: Option<SignedMonotonicTime>,
    /// For each learner, its applied index if it has reported one, and since when that is unchanged.
    learner_progress: BTreeMap<u64, (Option<u64>, MonotonicTime)>,
    /// The last list that each node's member returned.
    lists: NodeMap<EtcdMembers>,
    /// The name of the voter that last left a list, and when defib saw that.
    last_voter_removal: Option<(String, MonotonicTime)>,
}

impl EtcdMembership {
    /// Updates the history from one observation.
    pub fn record(&mut self, observation: &Observation) {
        let Some((node, probe_data)) = observation.node_and_data() else { return };
        match probe_data {
            ProbeData::EtcdStatus(status) if status.member_id != 0 => {
                let report = EtcdMemberReport {
                    id: status.member_id,
                    cluster_id: status.cluster_id,
                    raft_index: status.raft_index,
                    is_learner: status.is_learner,
                    db_size_bytes: status.db_size_bytes,
                    db_in_use_bytes: status.db_in_use_bytes,
                    is_corrupt: status.corrupt_members().next().is_some(),
                    reported_at: observation.finished_at,
                };
                // The status can arrive before the member list, and is not recorded again while it stays the same.
                if status.is_learner {
                    self.learner_progress.entry(status.member_id).or_insert((None, observation.finished_at));
                }
                if let Some((index, since)) = self.learner_progress.get_mut(&status.member_id)
                    && *index != Some(status.raft_applied_index)
                {
                    *index = Some(status.raft_applied_index);
                    *since = observation.finished_at;
                }
                self.detect_rollback(node, report);
                match self.reports.get_mut(node) {
                    Some(stored) => *stored = report,
                    None => {
                        self.reports.insert(node.clone(), report);
                    }
                }
            }
            ProbeData::EtcdMembers(list) if !list.members.is_empty() => {
                let listed = list.members.iter().map(|member| (member.id, member.is_learner)).collect();
                if !self.listed.is_empty() && self.listed != listed {
                    self.changed_at = Some(observation.finished_at.into());
                }
                self.listed = listed;
                self.learner_progress.retain(|id, _| self.listed.contains(&(*id, true)));
                for learner in list.members.iter().filter(|member| member.is_learner) {
                    self.learner_progress.entry(learner.id).or_insert((None, observation.finished_at));
                }
                self.record_list(node, list, observation.finished_at);
            }
            _ => {}
        }
    }

    fn record_list(&mut self, node: &NodeName, list: &EtcdMembers, at: MonotonicTime) {
        if self.lists.get(node) == Some(list) {
            return;
        }
        let previous = self.lists.insert(node.clone(), list.clone()).map(|old| old.members).unwrap_or_default();
        let mut voters = previous.into_iter().filter(|old| !old.is_learner && !old.name.is_empty());
        if let Some(removed) = voters.find(|old| list.members.iter().all(|member| member.id != old.id)) {
            self.last_voter_removal = Some((removed.name, at));
        }
    }

    /// The last member list that a node's member returned, however old it is.
    pub(crate) fn last_member_list(&self, node: &NodeName) -> Option<&EtcdMembers> {
        self.lists.get(node)
    }

    /// The name of the voter that was last removed, and when defib saw that.
    pub(crate) fn last_voter_removal(&self) -> Option<&(String, MonotonicTime)> {
        self.last_voter_removal.as_ref()
    }

    /// Whether the last member list consists only of the members of other nodes.
    pub(crate) fn was_removed(&self, node: &NodeName) -> bool {
        let is_of_other_node = |id| self.reports.iter().any(|(other, report)| other != node && report.id == id);
        !self.listed.is_empty() && self.listed.iter().all(|(id, _)| is_of_other_node(*id))
    }

    fn detect_rollback(&mut self, node: &NodeName, report: EtcdMemberReport) {
        let is_other_cluster = |old: &EtcdMemberReport| {
            old.cluster_id != report.cluster_id && old.cluster_id != 0 && report.cluster_id != 0
        };
        if let Some(old) = self.reports.get(node)
            && (is_other_cluster(old) || report.raft_index + MAX_RAFT_INDEX_DROP_AFTER_CRASH < old.raft_index)
        {
            self.rollbacks.insert(node.clone(), (*old, report.reported_at));
        }
        // A replaced member starts with no data. Once it has caught up, that no longer counts as a rollback.
        if self
            .rollbacks
            .get(node)
            .is_some_and(|(old, _)| !is_other_cluster(old) && report.raft_index >= old.raft_index)
        {
            self.rollbacks.remove(node);
        }
    }

    /// Returns a member's last report before its data was rolled back, and when defib detected the rollback.
    pub(crate) fn last_report_before_rollback(&self, node: &NodeName) -> Option<(EtcdMemberReport, MonotonicTime)> {
        self.rollbacks.get(node).copied()
    }

    /// What a node's member last reported about itself.
    pub fn last_member_status(&self, node: &NodeName) -> Option<EtcdMemberReport> {
        self.reports.get(node).copied()
    }

    /// The last known ID of a node's member.
    pub fn member_id(&self, node: &NodeName) -> Option<u64> {
        Some(self.last_member_status(node)?.id)
    }

    /// Whether this can be the ID of a node's member. A member that has not responded since defib started can have any
    /// ID that no other node reported.
    pub(crate) fn node_may_have_member_id(&self, node: &NodeName, id: u64) -> bool {
        match self.member_id(node) {
            Some(known_id) => known_id == id,
            None => id != 0 && self.reports.iter().all(|(_, report)| report.id != id),
        }
    }

    /// The IDs in the last member list that can belong to a node.
    pub(crate) fn possible_member_ids(&self, node: &NodeName) -> impl Iterator<Item = u64> {
        self.listed.iter().map(|(id, _)| *id).filter(|id| self.node_may_have_member_id(node, *id))
    }

    /// When defib last saw this learner apply an entry, or else when it first saw the learner.
    pub(crate) fn learner_last_progress_at(&self, member_id: u64) -> Option<MonotonicTime> {
        self.learner_progress.get(&member_id).map(|(_, since)| *since)
    }
}
