//! Clients for the components of a control plane.
//!
//! A client takes one request and returns the response or a [`defib_transport::ProbeError`]. One deadline covers
//! everything, including the dial. The size of a response is limited. Each client connects to exactly one address,
//! never through another node. Interpreting responses and scheduling probes is the job of `probing`.

pub mod cluster_api;
pub mod config_file_credential;
mod connection_expiry;
pub mod control_plane_endpoint;
pub mod disconnect_detection;
pub mod etcd;
pub mod grpc_connection;
pub(crate) mod handshake_queue;
mod kubeadm_cluster_info;
mod kubeconfig;
pub mod kubectl;
pub mod kubernetes;
pub mod metrics_scrape;
pub mod node_list;
pub(crate) mod object_reads;
pub(crate) mod server_certificate;
pub mod talos;

use std::time::Duration;

use defib_transport::CONNECT_TIMEOUT;

/// Slightly longer than the connect timeout, so that the dial finishes before the request's deadline.
const MAX_REDIAL_MARGIN: Duration = CONNECT_TIMEOUT.saturating_add(Duration::from_millis(100));

/// Returns how long before a request's deadline an unresponsive server is dialed again.
fn redial_margin_before_deadline(timeout: Duration) -> Duration {
    MAX_REDIAL_MARGIN.min(timeout * 2 / 3)
}
