//! The calls with which defib copies etcd's data off a machine, and restores it. Only a snapshot needs no `os:admin`.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use defib_engine::observation::{ProbeFailure, TimeoutStage};
use defib_engine::time::UnixMs;
use defib_formats::sanitize::sanitize_server_text;
use defib_system::timeout_clock;
use defib_transport::ProbeError;
use tokio::time::Instant;
use tonic::Streaming;
use tonic::codegen::tokio_stream;

use super::{LIST_RESPONSE_BYTES_MAX, TalosActionError, TalosClient, action_reply_text, single_reply_message, wire};
use crate::client::grpc_connection::classify_grpc_status;

const MAX_DIRECTORY_ENTRIES: usize = 10_000;
const UPLOAD_CHUNK_BYTES: usize = 256 * 1024;

/// A file that is being received. Talos ends the stream without an error if it cannot read on.
#[derive(Debug)]
pub struct TalosFileStream(Streaming<wire::Data>);

impl TalosFileStream {
    /// Returns the next chunk, or `None` at the end.
    pub async fn next_chunk(&mut self, timeout: Duration) -> Result<Option<Vec<u8>>, ProbeError> {
        let message = timeout_clock::timeout(timeout, self.0.message()).await;
        let message = message.map_err(|_| ProbeFailure::Timeout(TimeoutStage::Response))?;
        let Some(chunk) = message.map_err(|status| classify_grpc_status(&status))? else { return Ok(None) };
        Ok(Some(single_reply_message(vec![chunk], |chunk| chunk.metadata.as_ref())?.bytes))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryEntry {
    pub path: String,
    pub modified_at: UnixMs,
}

impl TalosClient {
    /// Starts a snapshot of this machine's member, which works without quorum.
    pub async fn start_etcd_snapshot(&self, timeout: Duration) -> Result<TalosFileStream, ProbeError> {
        self.query_machine_service(timeout, |machine| async move {
            let mut machine = machine.max_decoding_message_size(LIST_RESPONSE_BYTES_MAX);
            Ok(TalosFileStream(machine.etcd_snapshot(wire::Empty {}).await?.into_inner()))
        })
        .await
    }

    pub async fn start_reading_file(&self, path: &str, timeout: Duration) -> Result<TalosFileStream, ProbeError> {
        self.query_machine_service(timeout, |machine| async move {
            let mut machine = machine.max_decoding_message_size(LIST_RESPONSE_BYTES_MAX);
            Ok(TalosFileStream(machine.read(wire::ReadRequest { path: path.to_owned() }).await?.into_inner()))
        })
        .await
    }

    /// Lists a directory's entries, down to `depth` levels. Fails if the directory does not exist.
    pub async fn list_directory(
        &self,
        root: &str,
        depth: u8,
        timeout: Duration,
    ) -> Result<Vec<DirectoryEntry>, ProbeError> {
        let files = self.query_machine_service(timeout, |mut machine| async move {
            let request = wire::ListRequest { root: root.to_owned(), recurse: true, recursion_depth: depth.into() };
            let mut stream = machine.list(request).await?.into_inner();
            let mut files = Vec::new();
            while files.len() <= MAX_DIRECTORY_ENTRIES
                && let Some(file) = stream.message().await?
            {
                files.push(file);
            }
            Ok(files)
        });
        let files = files.await?;
        if files.len() > MAX_DIRECTORY_ENTRIES {
            return Err(ProbeFailure::ResponseTooLarge.into());
        }
        let to_entry = |file| {
            let file = single_reply_message(vec![file], |file: &wire::FileInfo| file.metadata.as_ref())?;
            if !file.error.is_empty() {
                return Err(ProbeFailure::ProtocolViolation(sanitize_server_text(&file.error)).into());
            }
            let modified_at = UnixMs(file.modified.saturating_mul(1_000));
            Ok(DirectoryEntry { path: sanitize_server_text(&file.name), modified_at })
        };
        files.into_iter().filter(|file| file.name != root || !file.error.is_empty()).map(to_entry).collect()
    }

    /// Returns the device and the path of each mount. This call hangs while a network filesystem does.
    pub async fn mounts(&self, timeout: Duration) -> Result<Vec<(String, String)>, ProbeError> {
        let messages = self.query_machine_service(timeout, |machine| async move {
            Ok(machine.max_decoding_message_size(LIST_RESPONSE_BYTES_MAX).mounts(wire::Empty {}).await?.into_inner())
        });
        let mounts = single_reply_message(messages.await?.messages, |mounts| mounts.metadata.as_ref())?;
        Ok(mounts.stats.into_iter().map(|mount| (mount.filesystem, mount.mounted_on)).collect())
    }

    /// Uploads a snapshot, and makes Talos start a new cluster from it. Talos refuses if the member has any data.
    /// `timeout` applies to the whole upload, during which this blocks its thread to read the file.
    pub async fn bootstrap_from_snapshot(
        &self,
        snapshot: File,
        has_hash: bool,
        timeout: Duration,
    ) -> Result<(), TalosActionError> {
        let local_error = |error| TalosActionError::NotSent(ProbeError::from_local_error(error));
        let size = snapshot.metadata().map_err(local_error)?.len();
        let sent = Arc::new(AtomicU64::new(0));
        let offset = Arc::clone(&sent);
        let chunks = std::iter::from_fn(move || {
            let mut bytes = vec![0; UPLOAD_CHUNK_BYTES];
            let count = snapshot.read_at(&mut bytes, offset.load(Ordering::Relaxed)).ok().filter(|count| *count > 0)?;
            offset.fetch_add(count as u64, Ordering::Relaxed);
            bytes.truncate(count);
            Some(wire::Data { metadata: None, bytes })
        });
        let upload = self.send_action(Instant::now() + timeout, timeout, |mut machine| async move {
            Ok(machine.etcd_recover(tokio_stream::iter(chunks)).await?.into_inner().messages)
        });
        check_reply(upload.await?)?;
        if sent.load(Ordering::Relaxed) != size {
            return Err(local_error(std::io::Error::other("cannot read the whole snapshot")));
        }
        let bootstrap = self.send_action(Instant::now() + timeout, timeout, |mut machine| async move {
            let request = wire::BootstrapRequest { recover_etcd: true, recover_skip_hash_check: !has_hash };
            Ok(machine.bootstrap(request).await?.into_inner().messages)
        });
        check_reply(bootstrap.await?)
    }

    pub async fn disarm_etcd_alarms(&self, timeout: Duration) -> Result<(), TalosActionError> {
        let disarm = self.send_action(Instant::now() + timeout, timeout, |mut machine| async move {
            Ok(machine.etcd_alarm_disarm(wire::Empty {}).await?.into_inner().messages)
        });
        check_reply(disarm.await?)
    }
}

fn check_reply(messages: Vec<wire::Acknowledgement>) -> Result<(), TalosActionError> {
    action_reply_text(messages, |message| message.metadata.as_ref(), |_| "").map(drop)
}
