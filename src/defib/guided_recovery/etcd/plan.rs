//! What the operator has confirmed, and which steps are done. Stored as JSON.

use std::net::IpAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Raises the restored revision above any that a client has seen, so that all watches start again.
const REVISION_MARGIN: u64 = 1_000_000_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RecoveryPlan {
    /// In UTC, without punctuation. Names the backup, the directories of the old data, and the new etcd cluster.
    pub(crate) created_at: String,
    pub(crate) procedure: Procedure,
    /// The node whose member provides the data.
    pub(crate) source: PlannedNode,
    /// The nodes whose data is moved aside.
    pub(crate) changed_nodes: Vec<PlannedNode>,
    /// The healthy members, which keep running.
    pub(crate) unchanged_nodes: Vec<PlannedNode>,
    pub(crate) steps: Vec<RecoveryStep>,
    pub(crate) completed_steps: usize,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Procedure {
    Restore(RestoreSource),
    ReplaceMember { node: String },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RestoreSource {
    /// If `None`, the data is that of the source node.
    pub(crate) snapshot_file: Option<PathBuf>,
    pub(crate) revision: u64,
    pub(crate) key_count: Option<u64>,
    /// The highest revision on any reachable node.
    pub(crate) newest_revision: u64,
    pub(crate) powered_off_nodes: Vec<String>,
}

impl RestoreSource {
    /// Returns the first revision of the new cluster.
    pub(crate) fn bumped_revision(&self) -> u64 {
        self.revision.max(self.newest_revision).saturating_add(REVISION_MARGIN)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PlannedNode {
    pub(crate) name: String,
    pub(crate) address: IpAddr,
    pub(crate) member_name: String,
    pub(crate) peer_url: String,
    pub(crate) data_dir: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RecoveryStep {
    TakeSnapshot,
    SaveBackup,
    PrepareRestore { revision_bump: u64 },
    StopControlPlane,
    RemoveMember { member_id: u64 },
    MoveDataAside,
    StartRestoredEtcd { revision: u64, key_count: Option<u64> },
    JoinMember(PlannedNode),
    StartControlPlane(PlannedNode),
    Verify,
}

impl RecoveryStep {
    /// Whether the step only writes copies. After an interruption in such a step, defib makes a new plan.
    pub(crate) fn is_preparation(&self) -> bool {
        matches!(self, RecoveryStep::TakeSnapshot | RecoveryStep::SaveBackup | RecoveryStep::PrepareRestore { .. })
    }

    fn rejoin(node: &PlannedNode) -> [RecoveryStep; 2] {
        [RecoveryStep::JoinMember(node.clone()), RecoveryStep::StartControlPlane(node.clone())]
    }
}

impl RecoveryPlan {
    pub(crate) fn for_restore(data: RestoreSource, source: PlannedNode, nodes: Vec<PlannedNode>) -> RecoveryPlan {
        // A snapshot file is already a copy outside the cluster.
        let mut steps = Vec::from_iter(data.snapshot_file.is_none().then_some(RecoveryStep::SaveBackup));
        steps.extend([
            RecoveryStep::PrepareRestore { revision_bump: data.bumped_revision() - data.revision },
            RecoveryStep::StopControlPlane,
            RecoveryStep::MoveDataAside,
            RecoveryStep::StartRestoredEtcd { revision: data.bumped_revision(), key_count: data.key_count },
            RecoveryStep::StartControlPlane(source.clone()),
        ]);
        steps.extend(nodes.iter().filter(|node| **node != source).flat_map(RecoveryStep::rejoin));
        RecoveryPlan::new(Procedure::Restore(data), source, nodes, steps)
    }

    /// `member_id` is `None` if the target is not in the member list.
    pub(crate) fn for_replacement(
        target: PlannedNode,
        member_id: Option<u64>,
        source: PlannedNode,
        unchanged_nodes: Vec<PlannedNode>,
    ) -> RecoveryPlan {
        let mut steps = vec![RecoveryStep::TakeSnapshot, RecoveryStep::SaveBackup, RecoveryStep::StopControlPlane];
        steps.extend(member_id.map(|member_id| RecoveryStep::RemoveMember { member_id }));
        steps.push(RecoveryStep::MoveDataAside);
        steps.extend(RecoveryStep::rejoin(&target));
        let procedure = Procedure::ReplaceMember { node: target.name.clone() };
        RecoveryPlan { unchanged_nodes, ..RecoveryPlan::new(procedure, source, vec![target], steps) }
    }

    fn new(
        procedure: Procedure,
        source: PlannedNode,
        changed_nodes: Vec<PlannedNode>,
        mut steps: Vec<RecoveryStep>,
    ) -> RecoveryPlan {
        steps.push(RecoveryStep::Verify);
        let created_at = crate::guided_recovery::timestamp_for_file_name();
        let unchanged_nodes = Vec::new();
        RecoveryPlan { created_at, procedure, source, changed_nodes, unchanged_nodes, steps, completed_steps: 0 }
    }

    pub(crate) fn all_nodes(&self) -> impl Iterator<Item = &PlannedNode> {
        self.changed_nodes.iter().chain(&self.unchanged_nodes)
    }

    /// The directory inside etcd's data directory that receives the old data.
    pub(crate) fn old_data_dir_name(&self) -> String {
        format!("defib-old-{}", self.created_at)
    }

    pub(crate) fn snapshot_file(&self) -> Option<&PathBuf> {
        match &self.procedure {
            Procedure::Restore(data) => data.snapshot_file.as_ref(),
            Procedure::ReplaceMember { .. } => None,
        }
    }
}
