//! Checks defib's own connectivity with a TCP connection to a connectivity test address outside every cluster
//! (`canaries` in the configuration).

use std::net::SocketAddr;
use std::time::Duration;

use defib_engine::observation::{ProbeData, ProbeFailure, ProbeOutcome};
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;
use defib_transport::io_errors::dial;

/// Connects to `address`. A refused connection counts as success, because a host sent the refusal.
pub async fn probe_own_network(address: &SocketAddr, timeout: Duration) -> ProbeOutcome {
    match dial(*address, StallExcludingInstant::now() + timeout).await {
        Ok(_) | Err(ProbeError::ServerFailed(ProbeFailure::ConnectionRefused | ProbeFailure::ConnectionReset)) => {
            ProbeOutcome::Succeeded(ProbeData::NetworkCheck)
        }
        Err(error) => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connected_and_refused_are_both_healthy() {
        let listener = tokio::net::TcpListener::bind(defib_harness::reserve_unused_address()).await.unwrap();
        let address = listener.local_addr().unwrap();
        let healthy = ProbeOutcome::Succeeded(ProbeData::NetworkCheck);
        assert_eq!(probe_own_network(&address, Duration::from_secs(1)).await, healthy);
        drop(listener);
        assert_eq!(probe_own_network(&address, Duration::from_secs(1)).await, healthy);
    }
}
