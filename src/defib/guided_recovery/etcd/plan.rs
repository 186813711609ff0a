//! What the operator has confirmed, and which steps are done. Stored as JSON.

use std::net::IpAddr;
use std::path::PathBuf;

use defib_engine::etcd_copies::RESTORE_REVISION_BUMP;
use serde::{Deserialize, Serialize};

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
    /// The changed nodes whose data is of another history than the source's.
    #[serde(default)]
    pub(crate) discarded: Vec<DiscardedHistory>,
    /// There were several histories, and the operator has confirmed the source's.
    #[serde(default)]
    pub(crate) is_source_chosen: bool,
    #[serde(default)]
    pub(crate) is_managed_by_cluster_api: bool,
    #[serde(default)]
    pub(crate) is_talos: bool,
    /// The result of [`RecoveryStep::RestartWorkerKubelets`], which the operator reads at the end.
    #[serde(default)]
    pub(crate) workers_not_restarted: Vec<Worker>,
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
    /// The value of `--snapshot`. If `None`, the data is that of the source node.
    pub(crate) snapshot_file: Option<PathBuf>,
    /// The unencrypted file on this host that `snapshot_file` stands for.
    #[serde(default)]
    pub(crate) opened_snapshot: Option<PathBuf>,
    /// Of that file, as the operator has confirmed it. `None` in the plans of older versions.
    #[serde(default)]
    pub(crate) snapshot_sha256: Option<String>,
    /// When the snapshot was taken, in Unix milliseconds, if it is named like one of defib's backups.
    #[serde(default)]
    pub(crate) taken_at_ms: Option<i64>,
    pub(crate) revision: u64,
    pub(crate) key_count: Option<u64>,
    /// The highest revision on any reachable node, except those of [`RecoveryPlan::discarded`].
    pub(crate) newest_revision: u64,
    pub(crate) powered_off_nodes: Vec<String>,
}

impl RestoreSource {
    pub(crate) fn local_snapshot(&self) -> Option<&PathBuf> {
        self.opened_snapshot.as_ref().or(self.snapshot_file.as_ref())
    }
}

/// What Talos must wipe to erase a node's etcd data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Erasure {
    EtcdPartition,
    /// `local_data` has the paths that are lost with it.
    EphemeralPartition {
        local_data: Vec<String>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Worker {
    pub(crate) name: String,
    pub(crate) address: Option<IpAddr>,
}

/// Data that the plan backs up and then moves aside.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct DiscardedHistory {
    pub(crate) nodes: Vec<String>,
    pub(crate) newest_node: PlannedNode,
    pub(crate) revision: u64,
    pub(crate) has_quorum: bool,
}

impl DiscardedHistory {
    fn backup_step(&self) -> RecoveryStep {
        RecoveryStep::SaveDiscardedData { node: self.newest_node.clone(), has_quorum: self.has_quorum }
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
    SaveDiscardedData { node: PlannedNode, has_quorum: bool },
    PrepareRestore { revision_bump: u64 },
    StopControlPlane,
    RemoveMember { member_id: u64 },
    MoveDataAside,
    // Without an erasure, the node has no data, and at most needs a reboot.
    EraseNode { node: PlannedNode, erasure: Option<Erasure> },
    StartRestoredEtcd { revision: u64, key_count: Option<u64> },
    JoinMember(PlannedNode),
    StartControlPlane(PlannedNode),
    RestartWorkerKubelets(Vec<Worker>),
    Verify,
}

impl RecoveryStep {
    /// Whether the step only writes copies. After an interruption in such a step, defib makes a new plan.
    pub(crate) fn is_preparation(&self) -> bool {
        matches!(
            self,
            RecoveryStep::TakeSnapshot
                | RecoveryStep::SaveBackup
                | RecoveryStep::SaveDiscardedData { .. }
                | RecoveryStep::PrepareRestore { .. }
        )
    }

    fn rejoin(node: &PlannedNode) -> [RecoveryStep; 2] {
        [RecoveryStep::JoinMember(node.clone()), RecoveryStep::StartControlPlane(node.clone())]
    }
}

impl RecoveryPlan {
    pub(crate) fn for_restore(
        data: RestoreSource,
        source: PlannedNode,
        nodes: Vec<PlannedNode>,
        discarded: Vec<DiscardedHistory>,
    ) -> RecoveryPlan {
        let highest = discarded.iter().map(|history| history.revision).fold(data.newest_revision, u64::max);
        let bumped_revision = highest.max(data.revision).saturating_add(RESTORE_REVISION_BUMP);
        // A snapshot file is already a copy outside the cluster.
        let mut steps = Vec::from_iter(data.snapshot_file.is_none().then_some(RecoveryStep::SaveBackup));
        steps.extend(discarded.iter().map(DiscardedHistory::backup_step));
        steps.extend([
            RecoveryStep::PrepareRestore { revision_bump: bumped_revision - data.revision },
            RecoveryStep::StopControlPlane,
            RecoveryStep::MoveDataAside,
            RecoveryStep::StartRestoredEtcd { revision: bumped_revision, key_count: data.key_count },
            RecoveryStep::StartControlPlane(source.clone()),
        ]);
        steps.extend(nodes.iter().filter(|node| **node != source).flat_map(RecoveryStep::rejoin));
        RecoveryPlan { discarded, ..RecoveryPlan::new(Procedure::Restore(data), source, nodes, steps) }
    }

    /// The nodes are erased in the order of `erasures`.
    pub(crate) fn for_talos_restore(
        data: RestoreSource,
        source: PlannedNode,
        erasures: Vec<(PlannedNode, Option<Erasure>)>,
        discarded: Vec<DiscardedHistory>,
        workers: Vec<Worker>,
    ) -> RecoveryPlan {
        let nodes = Vec::from_iter(erasures.iter().map(|(node, _)| node.clone()));
        let mut steps = vec![RecoveryStep::SaveBackup];
        steps.extend(erasures.into_iter().map(|(node, erasure)| RecoveryStep::EraseNode { node, erasure }));
        steps.push(RecoveryStep::StartRestoredEtcd { revision: data.revision, key_count: None });
        steps.push(RecoveryStep::StartControlPlane(source.clone()));
        steps.extend(nodes.iter().filter(|node| **node != source).flat_map(RecoveryStep::rejoin));
        steps.extend((!workers.is_empty()).then_some(RecoveryStep::RestartWorkerKubelets(workers)));
        RecoveryPlan { discarded, is_talos: true, ..RecoveryPlan::new(Procedure::Restore(data), source, nodes, steps) }
    }

    /// `member_id` is `None` if the target is not in the member list.
    pub(crate) fn for_replacement(
        target: PlannedNode,
        member_id: Option<u64>,
        source: PlannedNode,
        unchanged_nodes: Vec<PlannedNode>,
        discarded: Option<DiscardedHistory>,
    ) -> RecoveryPlan {
        let mut steps = vec![RecoveryStep::TakeSnapshot, RecoveryStep::SaveBackup];
        steps.extend(discarded.as_ref().map(DiscardedHistory::backup_step));
        steps.push(RecoveryStep::StopControlPlane);
        steps.extend(member_id.map(|member_id| RecoveryStep::RemoveMember { member_id }));
        steps.push(RecoveryStep::MoveDataAside);
        steps.extend(RecoveryStep::rejoin(&target));
        let procedure = Procedure::ReplaceMember { node: target.name.clone() };
        let discarded = Vec::from_iter(discarded);
        RecoveryPlan { unchanged_nodes, discarded, ..RecoveryPlan::new(procedure, source, vec![target], steps) }
    }

    fn new(
        procedure: Procedure,
        source: PlannedNode,
        changed_nodes: Vec<PlannedNode>,
        mut steps: Vec<RecoveryStep>,
    ) -> RecoveryPlan {
        steps.push(RecoveryStep::Verify);
        RecoveryPlan {
            created_at: crate::guided_recovery::timestamp_for_file_name(),
            procedure,
            source,
            changed_nodes,
            unchanged_nodes: Vec::new(),
            discarded: Vec::new(),
            is_source_chosen: false,
            is_managed_by_cluster_api: false,
            is_talos: false,
            workers_not_restarted: Vec::new(),
            steps,
            completed_steps: 0,
        }
    }

    pub(crate) fn discards(&self, node: &str) -> bool {
        self.discarded.iter().any(|history| history.nodes.iter().any(|name| name == node))
    }

    /// The steps that change the cluster.
    pub(crate) fn changes(&self) -> impl Iterator<Item = &RecoveryStep> {
        self.steps.iter().filter(|step| !step.is_preparation())
    }

    pub(crate) fn all_nodes(&self) -> impl Iterator<Item = &PlannedNode> {
        self.changed_nodes.iter().chain(&self.unchanged_nodes)
    }

    /// The directory inside etcd's data directory that receives the old data.
    pub(crate) fn old_data_dir_name(&self) -> String {
        format!("defib-old-{}", self.created_at)
    }
}
