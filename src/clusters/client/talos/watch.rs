//! Streams that report *that* something changed on a machine: resource watches and followed logs.
//!
//! A stream costs Talos one call, however long it lasts. It uses the cached connection, so every response on that
//! connection shows that the stream still works; Talos sends no heartbeats. The caller queries *what* changed, and
//! `probing::talos_watch_cache` decides when to reopen a stream.
//!
//! COSI is Talos's resource API, which `talosctl get` reads.

use std::time::{Duration, Instant};

use prost::Message;
use tonic::{Status, Streaming};

use super::cosi_resources::{
    CosiResource, HostnameStatus, LocalMember, MachineStatus, NodeAddresses, STATIC_POD_STATUS, ServiceStatus,
};
use super::logs::{MIN_BYTES_CHARGED_PER_CHUNK, service_log_request};
use super::transport::TalosTransport;
use super::wire::state::state_client::StateClient;
use super::wire::state::{EventType, WatchOptions, WatchRequest};
use super::{LIST_RESPONSE_BYTES_MAX, TalosClient, machine_service_client, wire};
use crate::client::disconnect_detection::DisconnectNotifier;

/// A stream that delivers more than this within [`FLOOD_WINDOW`] is closed, because polling is then cheaper for the
/// machine.
const FLOOD_BYTES_MAX: usize = 1024 * 1024;
const FLOOD_WINDOW: Duration = Duration::from_secs(60);
/// The rest of a longer line is dropped.
const LINE_BYTES_MAX: usize = 2 * 1024;

/// What can be watched on Talos 1.9 to 1.15, with the role `os:reader`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TalosWatchSource {
    /// Which services run, and their health. A service in any other state has no such resource.
    Services,
    /// The kubelet's view of the static pods. It is up to 15 s old, and does not update while no API server responds.
    StaticPods,
    LifecycleStage,
    HostName,
    Addresses,
    EtcdMember,
    /// The log of the pods' container runtime.
    ContainerRuntimeLog,
    KernelLog,
}

/// An event from a watch stream.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TalosWatchEvent<'a> {
    /// The stream has begun, or a resource has changed.
    StartedOrResourceChanged,
    /// The next line of a log.
    LogLine(&'a str),
}

impl TalosClient {
    /// Returns the cached connection's disconnect notifier, and a future that follows `source` until the stream ends.
    /// Returns `None` if there is no connection.
    pub(crate) fn watch<H: FnMut(TalosWatchEvent<'_>) + Send>(
        &self,
        source: TalosWatchSource,
        on_event: H,
    ) -> Option<(DisconnectNotifier, impl Future<Output = Result<(), Status>> + Send + use<H>)> {
        let (channel, disconnect_notifier) = self.connection.cached_client()?;
        Some((disconnect_notifier, follow_source(self.transport_for_channel(channel), source, on_event)))
    }
}

async fn follow_source(
    transport: TalosTransport,
    source: TalosWatchSource,
    mut on_event: impl FnMut(TalosWatchEvent<'_>),
) -> Result<(), Status> {
    let (namespace, kind) = match source {
        TalosWatchSource::Services => (ServiceStatus::NAMESPACE, ServiceStatus::TYPE),
        TalosWatchSource::StaticPods => STATIC_POD_STATUS,
        TalosWatchSource::LifecycleStage => (MachineStatus::NAMESPACE, MachineStatus::TYPE),
        TalosWatchSource::HostName => (HostnameStatus::NAMESPACE, HostnameStatus::TYPE),
        TalosWatchSource::Addresses => (NodeAddresses::NAMESPACE, NodeAddresses::TYPE),
        TalosWatchSource::EtcdMember => (LocalMember::NAMESPACE, LocalMember::TYPE),
        TalosWatchSource::ContainerRuntimeLog | TalosWatchSource::KernelLog => {
            // Talos does not confirm that it follows a log: its first response is the first new line.
            on_event(TalosWatchEvent::StartedOrResourceChanged);
            let chunks = match source {
                TalosWatchSource::KernelLog => {
                    machine_service_client(transport).dmesg(wire::DmesgRequest { follow: true, tail: true }).await
                }
                _ => {
                    machine_service_client(transport)
                        .logs(wire::LogsRequest { follow: true, ..service_log_request("cri", 0) })
                        .await
                }
            };
            return follow_lines(chunks?.into_inner(), on_event).await;
        }
    };
    let mut client = StateClient::new(transport).max_decoding_message_size(LIST_RESPONSE_BYTES_MAX);
    let mut messages = client.watch(resource_watch_request(namespace, kind, false)).await?.into_inner();
    let mut limiter = FloodLimiter::starting_at(Instant::now());
    while let Some(message) = messages.message().await? {
        limiter.record(message.encoded_len(), Instant::now())?;
        if message.event.iter().any(|event| event.event_type() == EventType::Errored) {
            return Err(Status::data_loss("the watch missed events"));
        }
        on_event(TalosWatchEvent::StartedOrResourceChanged);
    }
    Ok(())
}

/// Builds a watch request for all resources of a kind. With `bootstrap_contents`, the watch starts with the existing
/// ones.
pub(super) fn resource_watch_request(namespace: &str, kind: &str, bootstrap_contents: bool) -> WatchRequest {
    let options = Some(WatchOptions { bootstrap_contents });
    WatchRequest { namespace: namespace.to_owned(), r#type: kind.to_owned(), id: None, options, api_version: 1 }
}

async fn follow_lines(
    mut chunks: Streaming<wire::Data>,
    mut on_event: impl FnMut(TalosWatchEvent<'_>),
) -> Result<(), Status> {
    let mut limiter = FloodLimiter::starting_at(Instant::now());
    let mut partial_line = Vec::new();
    while let Some(chunk) = chunks.message().await? {
        limiter.record(chunk.bytes.len(), Instant::now())?;
        if chunk.metadata.is_some_and(|metadata| !metadata.error.is_empty()) {
            return Err(Status::data_loss("the log stream missed lines"));
        }
        split_lines(&mut partial_line, &chunk.bytes, |line| on_event(TalosWatchEvent::LogLine(line)));
    }
    Ok(())
}

/// Reassembles lines from chunks, which Talos splits at arbitrary positions. `partial_line` holds the unfinished line.
fn split_lines(partial_line: &mut Vec<u8>, chunk: &[u8], mut on_line: impl FnMut(&str)) {
    for part in chunk.split_inclusive(|byte| *byte == b'\n') {
        partial_line.extend(part.iter().take(LINE_BYTES_MAX - partial_line.len()));
        if part.ends_with(b"\n") {
            on_line(String::from_utf8_lossy(partial_line).trim_end());
            partial_line.clear();
        }
    }
}

/// Counts the bytes that a stream delivered in the current window.
struct FloodLimiter {
    window_start: Instant,
    bytes: usize,
}

impl FloodLimiter {
    fn starting_at(window_start: Instant) -> FloodLimiter {
        FloodLimiter { window_start, bytes: 0 }
    }

    fn record(&mut self, bytes: usize, now: Instant) -> Result<(), Status> {
        if now.saturating_duration_since(self.window_start) > FLOOD_WINDOW {
            *self = FloodLimiter::starting_at(now);
        }
        self.bytes += bytes.max(MIN_BYTES_CHARGED_PER_CHUNK);
        if self.bytes > FLOOD_BYTES_MAX {
            Err(Status::resource_exhausted("the stream exceeded its rate limit"))
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reassembles_and_truncates_lines_for_any_chunk_size() {
        let log = format!("one\n{}\nthree\nnot ended", "x".repeat(LINE_BYTES_MAX * 3));
        for size in [1, 5, 1_024, log.len()] {
            let mut partial_line = Vec::new();
            let mut lines = Vec::new();
            log.as_bytes()
                .chunks(size)
                .for_each(|chunk| split_lines(&mut partial_line, chunk, |line| lines.push(line.to_owned())));
            assert_eq!(lines, ["one", &"x".repeat(LINE_BYTES_MAX), "three"]);
        }
    }

    #[test]
    fn closes_stream_only_above_rate_limit() {
        let now = Instant::now();
        let mut limiter = FloodLimiter::starting_at(now);
        assert!((1..100).all(|round| limiter.record(FLOOD_BYTES_MAX, now + FLOOD_WINDOW * 2 * round).is_ok()));
        let mut limiter = FloodLimiter::starting_at(now);
        assert!(
            (0..=FLOOD_BYTES_MAX / MIN_BYTES_CHARGED_PER_CHUNK).any(|_| limiter.record(0, now).is_err()),
            "empty messages count"
        );
    }
}
