//! What must agree between the nodes, and between a node's files and its processes. Contains no secret values.

use std::collections::BTreeMap;

use crate::time::UnixMs;

/// The public keys with which an API server verifies service account tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceAccountKeys {
    /// Each ID is a hash of its key. Bounded by the probe.
    pub key_ids: Vec<String>,
}

/// One node's own comparisons, and the values to compare with other nodes. Every list is bounded by the probe.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeConsistency {
    /// By file or flag: the values, of which every node must share at least one with the others.
    pub shared_values: BTreeMap<String, Vec<String>>,
    /// Likewise, by flag: the issuers and the audiences of the service account tokens that the API server accepts.
    pub token_flags: BTreeMap<String, Vec<String>>,
    /// Talos does not show the values of the API server's flags to defib's role.
    pub are_flags_hidden: bool,
    /// On Talos, etcd's settings have changed since it was started.
    pub has_pending_etcd_settings: bool,
    /// The ID of the key with which the API server signs service account tokens, according to the file.
    pub signing_key_id: Option<String>,
    /// A clause for each certificate that its CA did not sign, or that belongs to another key or node.
    pub invalid_certificates: Vec<String>,
    /// A clause for each part of the configuration that does not take effect.
    pub unapplied_config: Vec<String>,
    pub resources: Vec<ResourceUsage>,
    /// When Talos last changed the API server's manifest, by the node's clock.
    pub apiserver_manifest_changed_at: Option<UnixMs>,
    /// `None` on Talos, and if the node did not report them.
    pub boot_problems: Option<BootProblems>,
}

/// What would go wrong at a node's next boot. Each entry is a clause.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BootProblems {
    /// Swap that the kubelet would reject.
    pub swap: Vec<String>,
    /// The services that would not start.
    pub services: Vec<String>,
    /// The files that are missing, or that differ from what runs.
    pub configuration: Vec<String>,
    /// The images that the node lacks; `None` if the container runtime did not list its images.
    pub images: Option<Vec<String>>,
    /// The images that the kubelet pulls at every start.
    pub always_pulled_images: Vec<String>,
}

/// Something that a node can run out of.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResourceUsage {
    /// A plural, such as `inodes on /var`.
    pub name: String,
    pub used: u64,
    pub limit: u64,
}

/// Whether two lists have no common entry. During a rotation, nodes have the old value, the new one, or both.
pub fn are_disjoint(left: &[String], right: &[String]) -> bool {
    !left.is_empty() && !right.is_empty() && left.iter().all(|value| !right.contains(value))
}
