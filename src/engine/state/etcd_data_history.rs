//! Remembers the cluster's identity and its highest revision, and notices a member that serves older or other data.
//!
//! A linearizable read returns every write that was committed before it was sent. So it is never older than an earlier
//! read through any member, however far that member lags. Learners serve no such reads.

use std::time::Duration;

use crate::observation::{ClusterUid, EtcdDataVersion, NodeName, Observation, ProbeData, ProbeKind, ProbeOutcome};
use crate::state::node_map::NodeMap;
use crate::time::MonotonicTime;

const MIN_READS_BEHIND: u8 = 2;
/// Without a saved version, defib takes the best one that any member reports in this time, with or without quorum. The
/// data may have been lost before defib started.
const FIRST_VERSION_PERIOD: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default)]
pub(crate) struct EtcdDataHistory {
    /// The highest version, and when defib received it.
    highest: Option<(EtcdDataVersion, MonotonicTime)>,
    provisional_until: Option<MonotonicTime>,
    /// `highest` was saved or confirmed, or the members have agreed on it.
    has_reference: bool,
    members: NodeMap<MemberData>,
}

#[derive(Clone, Copy, Debug, Default)]
struct MemberData {
    version: Option<EtcdDataVersion>,
    reads_behind: u8,
    /// The highest revision before the first of those reads. New writes can raise the highest revision afterwards.
    missed_revision: u64,
    /// The member has stopped since its last linearizable read, so its data may have been put back.
    was_down: bool,
}

impl EtcdDataHistory {
    /// Starts with a version that defib saw earlier.
    pub(crate) fn starting_at(version: Option<EtcdDataVersion>, now: MonotonicTime) -> EtcdDataHistory {
        let highest = version.map(|version| (version, now));
        EtcdDataHistory { highest, has_reference: highest.is_some(), ..EtcdDataHistory::default() }
    }

    /// Continues from this version, because an operator has confirmed it.
    pub(crate) fn accept(&mut self, version: EtcdDataVersion, now: MonotonicTime) {
        self.highest = Some((version, now));
        self.provisional_until = None;
        self.has_reference = true;
        self.members.values_mut().for_each(|member| member.reads_behind = 0);
    }

    pub(crate) fn record(&mut self, observation: &Observation) {
        let Some(node) = observation.target.node() else { return };
        match &observation.outcome {
            ProbeOutcome::Failed(failure) if observation.kind == ProbeKind::EtcdStatus => {
                self.members.get_or_default(node).was_down |= failure.is_port_closed() || !failure.proves_machine_up();
            }
            ProbeOutcome::Succeeded(ProbeData::EtcdRead { version: Some(version), .. }) => {
                self.record_read(node, *version, observation);
                self.has_reference = self.has_reference || self.provisional_until.is_none() && self.do_members_agree();
            }
            _ => {}
        }
    }

    fn record_read(&mut self, node: &NodeName, version: EtcdDataVersion, read: &Observation) {
        let member = self.members.get_or_default(node);
        member.version = Some(version);
        let Some((highest, seen_at)) = self.highest else {
            self.highest = Some((version, read.finished_at));
            self.provisional_until = Some(read.finished_at + FIRST_VERSION_PERIOD);
            return;
        };
        self.provisional_until = self.provisional_until.filter(|until| read.finished_at < *until);
        let rank = |version: EtcdDataVersion| (version.cluster_uid != ClusterUid::Missing, version.revision);
        let is_first_identity = version.cluster_uid.is_known() && !highest.cluster_uid.is_known();
        if (self.provisional_until.is_some() || is_first_identity) && rank(version) > rank(highest) {
            member.reads_behind = 0;
            self.highest = Some((version, read.finished_at));
            return;
        }
        if read.kind != ProbeKind::EtcdReadLinearizable {
            return;
        }
        let was_down = std::mem::take(&mut member.was_down);
        let is_other_cluster =
            highest.cluster_uid.is_known() && version.cluster_uid.conflicts_with(highest.cluster_uid);
        if is_other_cluster || version.revision < highest.revision && read.sent_at > seen_at {
            if member.reads_behind == 0 {
                member.missed_revision = highest.revision;
            }
            member.reads_behind = member.reads_behind.saturating_add(1);
        } else if member.reads_behind < MIN_READS_BEHIND || was_down {
            // Without a restart, the member can only have caught up through new writes. The old ones are still lost.
            member.reads_behind = 0;
            if version.revision >= highest.revision {
                let cluster_uid =
                    if highest.cluster_uid.is_known() { highest.cluster_uid } else { version.cluster_uid };
                self.highest = Some((EtcdDataVersion { cluster_uid, ..version }, read.finished_at));
            }
        }
    }

    /// A single member without objects may have started a new cluster.
    fn do_members_agree(&self) -> bool {
        let uids = Vec::from_iter(self.members.values().filter_map(|member| Some(member.version?.cluster_uid)));
        uids.windows(2).all(|pair| pair[0] == pair[1]) && uids != [ClusterUid::Missing]
    }

    /// Whether defib knows which data the cluster should have.
    pub(crate) fn has_reference(&self) -> bool {
        self.has_reference
    }

    /// The identity and the highest revision that the cluster has had.
    pub(crate) fn highest_version(&self) -> Option<EtcdDataVersion> {
        self.highest.map(|(version, _)| version)
    }

    /// The version that a later process must not fall below.
    pub(crate) fn version_to_save(&self) -> Option<EtcdDataVersion> {
        self.highest_version().filter(|_| self.provisional_until.is_none())
    }

    /// What the member last reported, however long ago.
    pub(crate) fn last_version(&self, node: &NodeName) -> Option<EtcdDataVersion> {
        self.members.get(node)?.version
    }

    /// If repeated linearizable reads through the member returned older or other data, which it still has, returns the
    /// revision that the cluster had reached before.
    pub(crate) fn missed_revision(&self, node: &NodeName) -> Option<u64> {
        let member = self.members.get(node)?;
        (member.reads_behind >= MIN_READS_BEHIND).then_some(member.missed_revision)
    }
}
