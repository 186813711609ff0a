//! A server without a credential for it: does its port take connections? defib closes the connection at once.
//!
//! defib starts no TLS here: etcd logs a warning for every handshake that ends without a certificate, and none for
//! this.

use std::net::SocketAddr;
use std::time::Duration;

use defib_base::awake_time::AwakeInstant;
use defib_engine::observation::{ProbeKind, ProbeOutcome, UnknownCause};

use crate::client::failure::dial;

/// Dials `address`.
pub async fn poll(address: &SocketAddr, _: ProbeKind, deadline: Duration) -> ProbeOutcome {
    match dial(*address, AwakeInstant::now() + deadline).await {
        Ok(_) => ProbeOutcome::Unknown(UnknownCause::NoCredential),
        Err(trouble) => trouble.into(),
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::observation::ProbeFailure;

    use super::*;

    #[tokio::test]
    async fn an_open_port_tells_that_somebody_listens_and_a_closed_one_that_nobody_does() {
        let listener = tokio::net::TcpListener::bind(defib_harness::reserve_address()).await.unwrap();
        let address = listener.local_addr().unwrap();
        let poll = || poll(&address, ProbeKind::Apiserver, Duration::from_secs(1));
        assert_eq!(poll().await, ProbeOutcome::Unknown(UnknownCause::NoCredential));
        drop(listener);
        assert_eq!(poll().await, ProbeOutcome::Unhealthy(ProbeFailure::Refused));
    }
}
