//! The metrics of the API fallback, which is called `lifeline` in metric names.

use metrics::{Counter, Gauge, counter, describe_counter, describe_gauge, gauge};

const LISTENING: &str = "defib_lifeline_listening";
const OPEN_CONNECTIONS: &str = "defib_lifeline_connections";
const CONNECTIONS_ENDED: &str = "defib_lifeline_connections_ended_total";
const BYTES_FORWARDED: &str = "defib_lifeline_bytes_total";
const UPSTREAM_DIAL_FAILURES: &str = "defib_lifeline_not_taken_total";

/// Registers the help texts of these metrics with the recorder.
pub fn describe_metrics() {
    describe_gauge!(LISTENING, "Whether the API fallback is accepting connections (1) or not (0).");
    describe_gauge!(OPEN_CONNECTIONS, "Number of open connections through the API fallback.");
    describe_counter!(
        CONNECTIONS_ENDED,
        "Total API fallback connections by how they ended: closed, broken, cut, nobody (no API server available), \
         full, silent."
    );
    describe_counter!(BYTES_FORWARDED, "Total bytes forwarded by the API fallback to and from the API servers.");
    describe_counter!(
        UPSTREAM_DIAL_FAILURES,
        "Total connections from the API fallback that an API server did not accept."
    );
}

/// How a client's connection ended.
#[derive(Clone, Copy)]
pub(super) enum ConnectionEnd {
    /// Both sides have finished.
    Closed,
    /// One side failed.
    Broken,
    /// Its API server was dropped from the route, or the process is shutting down.
    AbortedByListener,
    /// No API server accepted it.
    NoApiServer,
    OverConnectionLimit,
    /// The client sent nothing.
    NoFirstByte,
}

impl ConnectionEnd {
    fn metric_label(self) -> &'static str {
        match self {
            ConnectionEnd::Closed => "closed",
            ConnectionEnd::Broken => "broken",
            ConnectionEnd::AbortedByListener => "cut",
            ConnectionEnd::NoApiServer => "nobody",
            ConnectionEnd::OverConnectionLimit => "full",
            ConnectionEnd::NoFirstByte => "silent",
        }
    }
}

/// The metrics of one API fallback.
pub(super) struct FallbackMetrics {
    cluster: String,
    pub(super) open_connections: Gauge,
    /// Bytes to the API servers.
    pub(super) sent_bytes: Counter,
    /// Bytes from the API servers.
    pub(super) received_bytes: Counter,
}

impl std::fmt::Debug for FallbackMetrics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FallbackMetrics").field("cluster", &self.cluster).finish_non_exhaustive()
    }
}

impl FallbackMetrics {
    pub(super) fn new(cluster: &str) -> FallbackMetrics {
        let bytes = |direction: &'static str| {
            // Registered once, because these counters are updated for every chunk.
            counter!(BYTES_FORWARDED, "cluster" => cluster.to_owned(), "direction" => direction)
        };
        FallbackMetrics {
            cluster: cluster.to_owned(),
            open_connections: gauge!(OPEN_CONNECTIONS, "cluster" => cluster.to_owned()),
            sent_bytes: bytes("sent"),
            received_bytes: bytes("received"),
        }
    }

    /// Records whether the listener accepts connections.
    pub(super) fn set_listening(&self, listening: bool) {
        gauge!(LISTENING, "cluster" => self.cluster.clone()).set(if listening { 1.0 } else { 0.0 });
    }

    pub(super) fn record_connection_end(&self, end: ConnectionEnd) {
        counter!(CONNECTIONS_ENDED, "cluster" => self.cluster.clone(), "how" => end.metric_label()).increment(1);
    }

    /// Counts a connection that `node` did not accept.
    pub(super) fn record_upstream_dial_failure(&self, node: &str) {
        counter!(UPSTREAM_DIAL_FAILURES, "cluster" => self.cluster.clone(), "node" => node.to_owned()).increment(1);
    }
}
