//! Checks whether a server's port accepts connections when defib has no credential for it.
//!
//! The connection is closed immediately, without TLS: etcd logs a warning for every handshake without a client
//! certificate, but none for a plain connection.

use std::net::SocketAddr;
use std::time::Duration;

use defib_engine::observation::{ProbeOutcome, UnknownStateCause};
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::server_route::{KubeconfigRoute, dial_address};

/// Returns `Unknown` for an open port, which says nothing about the health of the server behind it.
/// `route` holds the server and proxy of the kubeconfig, if defib uses one.
pub async fn probe_tcp_port(address: &SocketAddr, route: Option<&KubeconfigRoute>, timeout: Duration) -> ProbeOutcome {
    match dial_address(*address, route, StallExcludingInstant::now() + timeout).await {
        Ok(_) => ProbeOutcome::Unknown(UnknownStateCause::NoCredential),
        Err(error) => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::observation::ProbeFailure;

    use super::*;

    #[tokio::test]
    async fn open_port_is_unknown_and_closed_port_is_refused() {
        let listener = tokio::net::TcpListener::bind(defib_harness::reserve_unused_address()).await.unwrap();
        let address = listener.local_addr().unwrap();
        let poll = || probe_tcp_port(&address, None, Duration::from_secs(1));
        assert_eq!(poll().await, ProbeOutcome::Unknown(UnknownStateCause::NoCredential));
        drop(listener);
        assert_eq!(poll().await, ProbeOutcome::Failed(ProbeFailure::ConnectionRefused));
    }
}
