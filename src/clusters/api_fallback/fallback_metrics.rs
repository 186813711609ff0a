//! The metrics of the API fallback.

use metrics::{Counter, Gauge, counter, describe_counter, describe_gauge, gauge};

const LISTENING: &str = "defib_lifeline_listening";
const OPEN_CONNECTIONS: &str = "defib_lifeline_connections";
const CONNECTIONS_ENDED: &str = "defib_lifeline_connections_ended_total";
const BYTES_FORWARDED: &str = "defib_lifeline_bytes_total";
const CONNECTIONS_REFUSED: &str = "defib_lifeline_not_taken_total";

/// Registers the help texts of these metrics with the recorder.
pub fn describe_metrics() {
    describe_gauge!(LISTENING, "1 while the lifeline takes connections");
    describe_gauge!(OPEN_CONNECTIONS, "connections that go through the lifeline");
    describe_counter!(
        CONNECTIONS_ENDED,
        "connections by how they ended: closed, broken, cut, nobody (to forward to), full, silent"
    );
    describe_counter!(BYTES_FORWARDED, "bytes through the lifeline, to and from the API servers");
    describe_counter!(CONNECTIONS_REFUSED, "connections that an API server did not take");
}

/// The metrics of one API fallback.
pub(super) struct FallbackMetrics {
    cluster: String,
    /// Open connections.
    pub(super) open: Gauge,
    /// Bytes to the API servers.
    pub(super) sent: Counter,
    /// Bytes from the API servers.
    pub(super) received: Counter,
}

impl std::fmt::Debug for FallbackMetrics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FallbackMetrics").field("cluster", &self.cluster).finish_non_exhaustive()
    }
}

impl FallbackMetrics {
    pub(super) fn new(cluster: &str) -> FallbackMetrics {
        let bytes = |direction: &'static str| counter!(BYTES_FORWARDED, "cluster" => cluster.to_owned(), "direction" => direction);
        FallbackMetrics {
            cluster: cluster.to_owned(),
            open: gauge!(OPEN_CONNECTIONS, "cluster" => cluster.to_owned()),
            sent: bytes("sent"),
            received: bytes("received"),
        }
    }

    /// Records whether the listener accepts connections.
    pub(super) fn set_listening(&self, listening: bool) {
        gauge!(LISTENING, "cluster" => self.cluster.clone()).set(if listening { 1.0 } else { 0.0 });
    }

    /// Counts a connection that ended for this reason.
    pub(super) fn record_ended(&self, reason: &'static str) {
        counter!(CONNECTIONS_ENDED, "cluster" => self.cluster.clone(), "how" => reason).increment(1);
    }

    /// Counts a connection that `node` did not accept.
    pub(super) fn record_refused(&self, node: &str) {
        counter!(CONNECTIONS_REFUSED, "cluster" => self.cluster.clone(), "node" => node.to_owned()).increment(1);
    }
}
