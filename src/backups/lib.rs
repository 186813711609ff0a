//! Stored etcd snapshots. A *backup* is a snapshot that defib has checked, together with the record of that check.
//!
//! Nothing here talks to a cluster, or decides when a backup is taken.

mod bbolt;
pub mod bucket;
pub mod checksum;
pub mod database;
pub mod directory;
pub mod encryption;
pub mod inventory;
pub mod names;
pub mod partial_file;
pub mod record;
mod s3;
#[cfg(test)]
mod testing;
pub mod unpack;

/// Maximum snapshot size. etcd advises a quota of at most 8 GiB.
pub const MAX_SNAPSHOT_BYTES: u64 = 16 * 1024 * 1024 * 1024;

/// Runs disk I/O on a blocking thread, so that a slow disk does not delay the probes.
pub async fn run_blocking<T: Send + 'static, E: From<std::io::Error> + Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, E> {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| Err(std::io::Error::other(error).into()))
}
