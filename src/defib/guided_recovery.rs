//! The repairs that run with the operator's own SSH login or talosconfig. Only `defib recover` uses this module.

pub(crate) mod certificates;
pub(crate) mod config_revert;
pub(crate) mod etcd;
pub(crate) mod operator_lock;

use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use defib_backups::bucket::BucketError;
use defib_backups::unpack::UnpackError;
use defib_clusters::client::talos::TalosActionError;
use defib_clusters::guided_recovery::script_runner::{NodeScriptError, RepairLogin, lease_renewal_time};
use defib_config::ClusterConfig;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const NODE_LEASE_NAMESPACE: &str = "kube-node-lease";

type Result<T> = std::result::Result<T, RecoveryError>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum RecoveryError {
    #[error(transparent)]
    EtcdRefused(#[from] etcd::refusal::Refused),
    #[error(transparent)]
    ReissueRefused(#[from] certificates::Refusal),
    #[error(transparent)]
    RevertRefused(#[from] config_revert::Refusal),
    #[error("canceled because the name does not match")]
    NotConfirmed,
    #[error("this repair needs SSH access to the nodes")]
    RequiresSsh,
    #[error("{node}")]
    Node { node: String, source: NodeScriptError },
    #[error("{node}")]
    Talos { node: String, source: Box<dyn std::error::Error + Send + Sync> },
    #[error("Talos on {node} does not accept the reset or reboot")]
    TalosRefused { node: String, source: TalosActionError },
    #[error("cannot read the bucket")]
    Bucket(#[from] BucketError),
    #[error("cannot use {}", .name.display())]
    Unpack { name: PathBuf, file: PathBuf, source: UnpackError },
    #[error(transparent)]
    NotVerified(#[from] VerificationFailure),
    #[error("cannot use {}", .0.display())]
    LocalFile(PathBuf, #[source] io::Error),
    #[error(transparent)]
    LocalSpawnOrIo(NodeScriptError),
}

impl From<etcd::refusal::Refusal> for RecoveryError {
    fn from(reason: etcd::refusal::Refusal) -> RecoveryError {
        RecoveryError::EtcdRefused(reason.into())
    }
}

impl RecoveryError {
    fn for_file(file: &Path) -> impl Fn(io::Error) -> RecoveryError {
        |error| RecoveryError::LocalFile(file.to_owned(), error)
    }

    /// Returns a conversion that names the node, unless the failure was on this host.
    fn for_node(node: &str) -> impl Fn(NodeScriptError) -> RecoveryError + Copy {
        move |source| match source {
            NodeScriptError::Spawn(_) | NodeScriptError::LocalIo(_) => RecoveryError::LocalSpawnOrIo(source),
            _ => RecoveryError::Node { node: node.to_owned(), source },
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum VerificationFailure {
    #[error("etcd on {0} is not serving")]
    NotServing(String),
    #[error("etcd on {node} is not running; Talos reports: {report}")]
    NotStarted { node: String, report: String },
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
    #[error("{0} still has etcd data, or is not waiting to join a cluster")]
    NotWaitingToJoin(String),
    #[error("etcd on {0} serves other data than defib has restored")]
    OtherData(String),
    #[error("the kubelet on {0} has not started")]
    KubeletStopped(String),
    #[error("the API server on {0} is not ready")]
    ApiserverNotReady(String),
    #[error("nothing writes to the restored etcd")]
    NoWrites,
    #[error("the lease {0} is not being renewed")]
    LeaseNotRenewed(String),
    #[error("{node} does not serve its new {certificate} certificate")]
    CertificateNotServed { node: String, certificate: &'static str },
    #[error("no API server is ready at the VIP; check the kube-vip log on {0}")]
    VipDown(String),
    #[error("{0} is not ready with the reverted configuration")]
    NotReady(String),
    #[error("{0} restarted with the reverted configuration")]
    Restarted(String),
    #[error("something changed the configuration of {0} again; revert the change at its source")]
    ConfigChangedAgain(String),
}

/// The nodes of one cluster, reached through the operator's login. Calls run one at a time, because ssh may prompt.
pub(crate) struct AdminSshAccess<'a> {
    pub(crate) cluster: &'a ClusterConfig,
    pub(crate) login: RepairLogin,
    /// How long a step waits for each of its conditions.
    pub(crate) timeout: Duration,
}

impl AdminSshAccess<'_> {
    /// Locks the nodes in the same order as every other operator, so that one of two simultaneous repairs gets them
    /// all. The repair itself reports a node that it needs and cannot use.
    pub(crate) fn lock_nodes(&self, declared_failed: &[String]) -> Result<()> {
        let mut nodes = Vec::from_iter(self.cluster.nodes.iter().filter(|node| !declared_failed.contains(&node.name)));
        nodes.sort_by_key(|node| node.address);
        for node in nodes {
            if let Err(error @ (NodeScriptError::Locked { .. } | NodeScriptError::TakenOver)) =
                self.login.lock(node.address)
            {
                return Err(RecoveryError::for_node(&node.name)(error));
            }
        }
        Ok(())
    }

    fn retry_until_timeout<T>(&self, attempt: impl Fn() -> Result<T>) -> Result<T> {
        retry(self.timeout, attempt)
    }

    /// Checks that each named lease is renewed, and that the API server at its address is ready.
    fn verify_leases_are_renewed<'n>(
        &self,
        namespace: &str,
        leases: impl Iterator<Item = (&'n str, IpAddr)>,
    ) -> Result<()> {
        let read = |(name, address): (&str, IpAddr)| {
            let node = self.cluster.nodes.iter().find(|node| node.address == address);
            let node_name = node.map_or_else(|| address.to_string(), |node| node.name.clone());
            lease_renewal_time(&self.login, address, namespace, name).map_err(RecoveryError::for_node(&node_name))
        };
        let first_times = leases.map(|lease| Ok((lease, self.retry_until_timeout(|| read(lease))?)));
        for (lease, first_time) in first_times.collect::<Result<Vec<_>>>()? {
            let not_renewed = || VerificationFailure::LeaseNotRenewed(format!("{namespace}/{}", lease.0)).into();
            self.retry_until_timeout(|| if read(lease)? == first_time { Err(not_renewed()) } else { Ok(()) })?;
        }
        Ok(())
    }
}

/// Repeats an attempt until it succeeds. Returns its last error after the timeout, or if waiting cannot help.
fn retry<T>(timeout: Duration, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let started = Instant::now();
    loop {
        match attempt() {
            result @ Err(
                RecoveryError::NotVerified(VerificationFailure::ConfigChangedAgain(_))
                | RecoveryError::EtcdRefused(_)
                | RecoveryError::TalosRefused { .. }
                | RecoveryError::Node { source: NodeScriptError::Locked { .. } | NodeScriptError::TakenOver, .. }
                | RecoveryError::LocalFile(..),
            ) => return result,
            Err(_) if started.elapsed() < timeout => std::thread::sleep(POLL_INTERVAL),
            result => return result,
        }
    }
}

/// Returns the time in UTC, without punctuation.
fn timestamp_for_file_name() -> String {
    humantime::format_rfc3339_seconds(std::time::SystemTime::now()).to_string().replace([':', '-'], "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_ends_when_the_configuration_changes_again() {
        let mut failures = [VerificationFailure::NotReady, VerificationFailure::ConfigChangedAgain].into_iter();
        let result = retry::<()>(Duration::MAX, || Err(failures.next().unwrap()("etcd".to_owned()).into()));
        assert!(matches!(result, Err(RecoveryError::NotVerified(VerificationFailure::ConfigChangedAgain(_)))));
    }
}
