//! Saves an etcd snapshot to a local file. Operators need one before they change a member's data.
//!
//! The file is either complete or absent. Data is written to `FILE.partial`, readable only by its owner, which becomes
//! `FILE` once it matches etcd's trailing hash and is synced. Existing files are never overwritten. Retention is in
//! `directory`. Does not schedule or restore snapshots.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use defib_engine::observation::EtcdStatus;
use defib_system::private_files;
use defib_transport::ProbeError;
use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN};

use crate::client::etcd::{EtcdMemberClient, EtcdSnapshotStream};

mod directory;

pub use directory::{SnapshotDirectory, snapshot_file_name};

/// Maximum snapshot size. etcd advises a quota of at most 8 GiB.
pub const MAX_SNAPSHOT_BYTES: u64 = 16 * 1024 * 1024 * 1024;
/// The snapshot fails if the member sends nothing for this long.
pub const STREAM_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// etcd's database consists of whole pages, whose size is always a multiple of this.
const PAGE_BYTES: u64 = 512;
/// Size of the hash that etcd sends after the database.
const SHA256_BYTES: u64 = SHA256_OUTPUT_LEN as u64;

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
    /// The data does not match its hash.
    #[error("the snapshot failed its SHA-256 check ({0} bytes received); take a new snapshot")]
    HashMismatch(u64),
    /// The local disk failed.
    #[error("cannot write {}", .0.display())]
    Write(PathBuf, #[source] io::Error),
}

/// Saves a snapshot of the member's database. The parent directory of `file` must exist.
///
/// # Errors
/// On any [`SnapshotError`], neither `file` nor its partial file is left behind.
pub async fn save_snapshot(member: &EtcdMemberClient, file: &Path) -> Result<SavedSnapshot, SnapshotError> {
    if file.symlink_metadata().is_ok() {
        return Err(SnapshotError::AlreadyExists(file.to_owned()));
    }
    let mut snapshot = member.start_snapshot(STREAM_IDLE_TIMEOUT).await?;
    let mut partial = file.as_os_str().to_owned();
    partial.push(".partial");
    let partial = PathBuf::from(partial);
    let write_error = |error| SnapshotError::Write(partial.clone(), error);
    let output = private_files::create_new_private_file(&partial).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => SnapshotError::AlreadyExists(partial.clone()),
        _ => write_error(error),
    })?;
    let _cleanup = PartialFileGuard(partial.clone());
    let (saved, output) = download(&mut snapshot, output, &partial).await?;
    let source = partial.clone();
    let destination = file.to_owned();
    run_blocking(move || sync_and_link_into_place(&output, &source, &destination)).await.map_err(write_error)?;
    Ok(saved)
}

/// Deletes the partial file on drop: after success, an error, or cancellation.
pub(crate) struct PartialFileGuard(pub(crate) PathBuf);

impl Drop for PartialFileGuard {
    fn drop(&mut self) {
        // Ignore the result: after success the file is already gone, and after an error that error is reported.
        let _ = std::fs::remove_file(&self.0);
    }
}

async fn download(
    snapshot: &mut EtcdSnapshotStream,
    mut output: File,
    partial: &Path,
) -> Result<(SavedSnapshot, File), SnapshotError> {
    let mut verifier = TrailingHashVerifier::new();
    while let Some(chunk) = snapshot.next_chunk(STREAM_IDLE_TIMEOUT).await? {
        verifier.update(&chunk);
        if verifier.bytes > MAX_SNAPSHOT_BYTES {
            return Err(SnapshotError::TooLarge);
        }
        let written = run_blocking(move || output.write_all(&chunk).map(|()| output)).await;
        output = written.map_err(|error| SnapshotError::Write(partial.to_owned(), error))?;
    }
    verifier.finish().map(|saved| (saved, output))
}

/// Runs disk I/O on a blocking thread, so that a slow disk does not block the daemon's loop.
async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| Err(io::Error::other(error)))
}

/// Syncs the file, links it to its final name, and syncs the directory. Unlike a rename, a link never replaces a file
/// that appeared in the meantime.
pub(crate) fn sync_and_link_into_place(output: &File, partial: &Path, file: &Path) -> io::Result<()> {
    output.sync_all()?;
    std::fs::hard_link(partial, file)?;
    let dir = match file.parent() {
        Some(dir) if !dir.as_os_str().is_empty() => dir,
        _ => Path::new("."),
    };
    let synced = std::fs::remove_file(partial).and_then(|()| File::open(dir)?.sync_all());
    if synced.is_err() {
        // An unsynced directory entry may not survive a crash, so do not leave the file behind.
        let _ = std::fs::remove_file(file);
    }
    synced
}

/// Hashes the stream except its last 32 bytes, and compares the result with those.
struct TrailingHashVerifier {
    context: Context,
    tail: Vec<u8>,
    bytes: u64,
}

impl TrailingHashVerifier {
    fn new() -> TrailingHashVerifier {
        TrailingHashVerifier { context: Context::new(&SHA256), tail: Vec::new(), bytes: 0 }
    }

    fn update(&mut self, chunk: &[u8]) {
        self.bytes = self.bytes.saturating_add(u64::try_from(chunk.len()).unwrap_or(u64::MAX));
        self.tail.extend_from_slice(chunk);
        let hashable_len = self.tail.len().saturating_sub(SHA256_OUTPUT_LEN);
        self.context.update(&self.tail[..hashable_len]);
        self.tail.drain(..hashable_len);
    }

    fn finish(self) -> Result<SavedSnapshot, SnapshotError> {
        let computed = self.context.finish();
        let is_page_aligned =
            self.bytes.checked_sub(SHA256_BYTES).is_some_and(|bytes| bytes > 0 && bytes.is_multiple_of(PAGE_BYTES));
        if !is_page_aligned || computed.as_ref() != self.tail {
            return Err(SnapshotError::HashMismatch(self.bytes));
        }
        let sha256 = self.tail.iter().map(|byte| format!("{byte:02x}")).collect();
        Ok(SavedSnapshot { size_bytes: self.bytes, sha256 })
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

    fn valid_snapshot() -> Vec<u8> {
        let mut bytes: Vec<u8> = (0..4096_u32).map(|index| (index % 251) as u8).collect();
        let hash = ring::digest::digest(&SHA256, &bytes);
        bytes.extend_from_slice(hash.as_ref());
        bytes
    }

    fn verify(bytes: &[u8], chunk_size: usize) -> Result<SavedSnapshot, SnapshotError> {
        let mut verifier = TrailingHashVerifier::new();
        bytes.chunks(chunk_size).for_each(|chunk| verifier.update(chunk));
        verifier.finish()
    }

    #[test]
    fn verifies_trailing_hash_for_any_chunk_size() {
        let bytes = valid_snapshot();
        for chunk_size in [1, 7, 31, 32, 33, 4095, 4096, 4128] {
            assert_eq!(verify(&bytes, chunk_size).unwrap().size_bytes, 4128, "in parts of {chunk_size}");
        }
    }

    #[test]
    fn rejects_truncated_modified_or_empty_snapshot() {
        let bytes = valid_snapshot();
        for end in [0, 31, 32, 512, 4096, 4127] {
            assert!(matches!(verify(&bytes[..end], 100), Err(SnapshotError::HashMismatch(_))), "cut at {end}");
        }
        for index in [0, 2000, 4096, 4127] {
            let mut changed = bytes.clone();
            changed[index] ^= 1;
            assert!(matches!(verify(&changed, 100), Err(SnapshotError::HashMismatch(4128))), "changed at {index}");
        }
    }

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
