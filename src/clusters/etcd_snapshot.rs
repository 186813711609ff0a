//! Chooses an etcd member, and receives its snapshot: from etcd itself, or through the Talos API.
//!
//! What happens to a stored snapshot is in [`defib_backups`].

use std::fs::File;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use defib_backups::MAX_SNAPSHOT_BYTES;
use defib_backups::database::{DatabaseError, verify_trailing_hash};
use defib_backups::partial_file::{PartialFile, partial_path};
use defib_backups::run_blocking;
use defib_config::{ClusterConfig, NodeConfig};
use defib_engine::observation::EtcdStatus;
use defib_transport::ProbeError;
use defib_transport::credential_cache::CredentialCache;
use defib_transport::tls::PemCredentialLoader;

use crate::client::etcd::{EtcdMemberClient, EtcdSnapshotStream};
use crate::client::talos::{ConfigFileCredential, TalosClient, TalosFileStream};

/// The snapshot fails if the member sends nothing for this long.
pub const STREAM_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// Chunks are small, and each write changes threads.
const WRITE_BYTES: usize = 1024 * 1024;

/// A follower whose applied index lags the newest member's by more than this is not used for a snapshot.
const MAX_FOLLOWER_LAG: u64 = 1_000;

/// The size and hash of a saved snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedSnapshot {
    /// The size of the file, including the hash at its end.
    pub size_bytes: u64,
    /// The verified SHA-256 of the database, in hexadecimal.
    pub sha256: String,
}

/// Why a snapshot could not be saved.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// A file with this name exists.
    #[error("{} already exists; remove it or choose another file name", .0.display())]
    AlreadyExists(PathBuf),
    /// The member did not send the whole snapshot.
    #[error("the snapshot transfer was interrupted: {0}")]
    Remote(#[from] ProbeError),
    /// More than [`MAX_SNAPSHOT_BYTES`].
    #[error("the snapshot is larger than {MAX_SNAPSHOT_BYTES} bytes")]
    TooLarge,
    #[error("the snapshot failed its check, because {0}; take a new snapshot")]
    Invalid(DatabaseError),
    /// The local disk failed.
    #[error("cannot write {}", .0.display())]
    Write(PathBuf, #[source] io::Error),
}

impl SnapshotError {
    /// A failure of this host's disk is not the snapshot's fault.
    pub fn from_check(error: DatabaseError, path: &Path) -> SnapshotError {
        match error {
            DatabaseError::Io(error) => SnapshotError::Write(path.to_owned(), error),
            error => SnapshotError::Invalid(error),
        }
    }
}

/// A member that can send a snapshot, with its own connection.
#[derive(Debug)]
pub enum SnapshotSource {
    Etcd(Box<EtcdMemberClient>),
    Talos(Box<TalosClient>),
}

#[derive(Debug)]
pub enum SnapshotStream {
    Etcd(EtcdSnapshotStream),
    Talos(TalosFileStream),
}

/// A member that has reported its status.
#[derive(Debug)]
pub struct RespondingMember {
    pub node: String,
    pub source: SnapshotSource,
    pub status: EtcdStatus,
}

impl SnapshotSource {
    /// Returns `None` if the cluster has no credential that could take a snapshot.
    pub fn for_node(cluster: &ClusterConfig, node: &NodeConfig) -> Option<SnapshotSource> {
        let dedicated = cluster.snapshot_schedule.as_ref().and_then(|schedule| schedule.talos_credential.as_ref());
        if let Some(files) = cluster.etcd_credential.as_ref().filter(|_| dedicated.is_none()) {
            let credential = Arc::new(CredentialCache::new(PemCredentialLoader::new(files)));
            let address = SocketAddr::new(node.address, cluster.ports.etcd);
            return Some(SnapshotSource::Etcd(Box::new(EtcdMemberClient::new(credential, address))));
        }
        let talosconfig = ConfigFileCredential::from_talosconfig(dedicated.or(cluster.talos_credential.as_ref())?);
        let address = SocketAddr::new(node.address, cluster.ports.talos);
        Some(SnapshotSource::Talos(Box::new(TalosClient::new(Arc::new(CredentialCache::new(talosconfig)), address))))
    }

    async fn status(&self) -> Result<EtcdStatus, ProbeError> {
        match self {
            SnapshotSource::Etcd(member) => member.status(STATUS_TIMEOUT).await,
            SnapshotSource::Talos(machine) => machine.etcd_status(STATUS_TIMEOUT).await,
        }
    }

    pub async fn start_snapshot(&self) -> Result<SnapshotStream, ProbeError> {
        Ok(match self {
            SnapshotSource::Etcd(member) => SnapshotStream::Etcd(member.start_snapshot(STREAM_IDLE_TIMEOUT).await?),
            SnapshotSource::Talos(machine) => {
                SnapshotStream::Talos(machine.start_etcd_snapshot(STREAM_IDLE_TIMEOUT).await?)
            }
        })
    }
}

/// Asks the members for their status, and returns the best source, and the error of each member that did not respond.
/// With `only_node`, that member is the source whatever its status.
pub async fn choose_source(
    cluster: &ClusterConfig,
    only_node: Option<&String>,
) -> (Option<RespondingMember>, Vec<(String, ProbeError)>) {
    let mut members = Vec::new();
    let mut errors = Vec::new();
    let nodes = cluster.nodes.iter().filter(|node| cluster.runs_etcd(node));
    for node in nodes.filter(|node| only_node.is_none_or(|name| *name == node.name)) {
        let Some(source) = SnapshotSource::for_node(cluster, node) else { continue };
        match source.status().await {
            Ok(status) => members.push(RespondingMember { node: node.name.clone(), source, status }),
            Err(error) => errors.push((node.name.clone(), error)),
        }
    }
    let statuses = Vec::from_iter(members.iter().map(|member| &member.status));
    let index = if only_node.is_some() { Some(0) } else { select_snapshot_source_member(&statuses) };
    (index.and_then(|index| members.into_iter().nth(index)), errors)
}

impl SnapshotStream {
    /// Appends the stream to `output`, which is at `path`, and returns its size.
    pub async fn write_to(mut self, output: &File, path: &Path) -> Result<u64, SnapshotError> {
        let write_error = |error| SnapshotError::Write(path.to_owned(), error);
        let output = Arc::new(output.try_clone().map_err(write_error)?);
        let mut size = 0;
        let mut buffer = Vec::new();
        loop {
            let chunk = match &mut self {
                SnapshotStream::Etcd(stream) => stream.next_chunk(STREAM_IDLE_TIMEOUT).await?,
                SnapshotStream::Talos(stream) => stream.next_chunk(STREAM_IDLE_TIMEOUT).await?,
            };
            buffer.extend_from_slice(chunk.as_deref().unwrap_or_default());
            if chunk.is_none() || buffer.len() >= WRITE_BYTES {
                size += buffer.len() as u64;
                if size > MAX_SNAPSHOT_BYTES {
                    return Err(SnapshotError::TooLarge);
                }
                let output = Arc::clone(&output);
                let bytes = std::mem::take(&mut buffer);
                run_blocking(move || output.as_ref().write_all(&bytes)).await.map_err(write_error)?;
            }
            if chunk.is_none() {
                return Ok(size);
            }
        }
    }

    /// Saves the snapshot if it matches its trailing hash. Never overwrites a file, and leaves none after an error.
    pub async fn save(self, file: &Path) -> Result<SavedSnapshot, SnapshotError> {
        if file.symlink_metadata().is_ok() {
            return Err(SnapshotError::AlreadyExists(file.to_owned()));
        }
        let partial = PartialFile::new(file).map_err(|error| match error.kind() {
            io::ErrorKind::AlreadyExists => SnapshotError::AlreadyExists(partial_path(file)),
            _ => SnapshotError::Write(file.to_owned(), error),
        })?;
        let size_bytes = self.write_to(&partial.file, file).await?;
        let finish = run_blocking(move || {
            let sha256 = verify_trailing_hash(&partial.file)?.ok_or(DatabaseError::Truncated)?;
            partial.persist()?;
            Ok(SavedSnapshot { size_bytes, sha256 })
        });
        finish.await.map_err(|error| SnapshotError::from_check(error, file))
    }
}

/// Returns the member's data corruption error, if any.
pub(crate) fn corruption_error(status: &EtcdStatus) -> Option<&str> {
    let corrupt = |error: &&String| error.to_ascii_uppercase().contains("CORRUPT");
    status.errors.iter().find(corrupt).map(String::as_str)
}

/// Returns the index of the best member for a snapshot: a voter that is neither corrupt nor too far behind. Prefers
/// followers to the leader, then the highest applied index.
pub fn select_snapshot_source_member(members: &[&EtcdStatus]) -> Option<usize> {
    let is_eligible = |status: &EtcdStatus| !status.is_learner && corruption_error(status).is_none();
    let eligible = || members.iter().enumerate().filter(|(_, status)| is_eligible(status));
    let newest = eligible().map(|(_, status)| status.raft_applied_index).max()?;
    eligible()
        .filter(|(_, status)| newest - status.raft_applied_index <= MAX_FOLLOWER_LAG)
        .max_by_key(|(_, status)| (status.leader_id != status.member_id, status.raft_applied_index))
        .map(|(index, _)| index)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(member_id: u64, applied_index: u64) -> EtcdStatus {
        EtcdStatus {
            cluster_id: 1,
            member_id,
            leader_id: 1,
            raft_term: 2,
            raft_index: applied_index,
            raft_applied_index: applied_index,
            version: "3.6.0".to_owned(),
            ..EtcdStatus::default()
        }
    }

    #[test]
    fn prefers_newest_healthy_follower_and_falls_back_to_leader() {
        let leader = member(1, 9_000);
        let follower = member(2, 8_990);
        let lagging = member(3, 7_000);
        assert_eq!(select_snapshot_source_member(&[&leader, &follower, &lagging]), Some(1));
        assert_eq!(select_snapshot_source_member(&[&leader, &lagging]), Some(0));
        let corrupt = EtcdStatus { errors: vec!["memberID:2 alarm:CORRUPT".to_owned()], ..follower.clone() };
        let learner = EtcdStatus { is_learner: true, ..follower };
        assert_eq!(select_snapshot_source_member(&[&leader, &corrupt, &learner]), Some(0));
        assert_eq!(select_snapshot_source_member(&[&corrupt]), None);
    }
}
