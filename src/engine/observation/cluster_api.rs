//! What Cluster API has marked on a node's Machine and on its Cluster.

/// Cluster API state that shows that an operator or a controller is working on the node or the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterApiState {
    /// What is paused, `the cluster` or `the machine` (`spec.paused`, `cluster.x-k8s.io/paused`).
    pub paused_resource_description: Option<String>,
    /// The node's Machine is waiting for remediation, or remediation was requested.
    pub is_remediation_requested: bool,
    /// Why the Machine will be replaced or changed, if it will.
    pub replacement_reason: Option<MachineReplacement>,
    /// No control-plane Machine of the cluster has the node's name or address.
    pub has_no_matching_machine: bool,
}

/// Why a Machine will be replaced or changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MachineReplacement {
    /// It was being deleted, and is gone. Only the engine sets this, by comparing two responses.
    Deleted,
    /// It has a `deletionTimestamp`.
    Deleting,
    /// It has the annotation `cluster.x-k8s.io/delete-machine`.
    MarkedForDeletion,
    /// It is updated in place (condition `UpdatingInPlace`).
    UpdatingInPlace,
    /// The Machine differs from its owner's spec, so a rollout will replace it (condition `UpToDate`).
    Outdated,
}

impl ClusterApiState {
    /// Whether a controller is removing the node from the cluster, or has removed it.
    pub fn is_node_being_removed(&self) -> bool {
        matches!(self.replacement_reason, Some(MachineReplacement::Deleting | MachineReplacement::Deleted))
    }
}
