//! What Cluster API has marked on a node's Machine and on its Cluster.

/// The marks of Cluster API: somebody, or a controller, is at work on the node or the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterApi {
    /// What is paused, `the cluster` or `the machine` (`spec.paused`, `cluster.x-k8s.io/paused`).
    pub paused: Option<String>,
    /// The node's Machine waits for its remediation, or somebody has asked for one.
    pub remediated: bool,
    /// Why the Machine will not stay as it is; `None`: it will.
    pub replaced: Option<Replaced>,
    /// No control-plane Machine of the cluster has the node's name or address.
    pub unlisted: bool,
}

/// Why a Machine will not stay as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replaced {
    /// It was being deleted, and is gone. Only the engine knows that: it needs two answers.
    Deleted,
    /// It has a `deletionTimestamp`.
    Deleting,
    /// It has the annotation `cluster.x-k8s.io/delete-machine`.
    Marked,
    /// It is updated in place (condition `Updating`).
    Updating,
    /// It differs from what its owner wants, so a roll-out replaces it (condition `UpToDate`).
    Outdated,
}

impl ClusterApi {
    /// A controller takes the node out of the cluster, or has done so.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        matches!(self.replaced, Some(Replaced::Deleting | Replaced::Deleted))
    }
}
