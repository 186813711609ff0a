//! Restores etcd after quorum loss, or replaces one member, on kubeadm. Only `defib recover` uses this module.
//!
//! `inspection` reads the nodes, `preconditions` decides without I/O, and `execution` runs the steps of a `plan`. The
//! plan is stored before each change, and each step can be repeated, so an interrupted recovery can resume.

pub(crate) mod execution;
pub(crate) mod inspection;
pub(crate) mod plan;
pub(crate) mod plan_store;
pub(crate) mod preconditions;
#[cfg(test)]
mod tests;

use std::io;
use std::path::PathBuf;

use defib_clusters::guided_recovery::script_runner::NodeScriptError;
use preconditions::Refusal;

#[derive(Debug, thiserror::Error)]
pub(crate) enum RecoveryError {
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error("{node}")]
    Node { node: String, source: NodeScriptError },
    #[error(transparent)]
    NotVerified(#[from] VerificationFailure),
    #[error("cannot use {}", .0.display())]
    LocalFile(PathBuf, #[source] io::Error),
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum VerificationFailure {
    #[error("etcd on {0} is not serving")]
    NotServing(String),
    #[error("{0} is not in the etcd member list")]
    NotListed(String),
    #[error("the restored database has {actual} keys instead of {expected}")]
    KeyCount { expected: u64, actual: u64 },
    #[error("the etcd members report different cluster IDs or member lists")]
    MembershipDiffers,
    #[error("the etcd members are compacted to different revisions, so their data cannot be compared")]
    CompactionDiffers,
    #[error("the etcd members report different data hashes")]
    HashesDiffer,
    #[error("the kubelet on {0} has not renewed its lease")]
    LeaseNotRenewed(String),
}
