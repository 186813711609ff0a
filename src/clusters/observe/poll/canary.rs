//! Is defib itself connected? A TCP connection to a network check address outside every cluster, closed at once.

use std::net::SocketAddr;
use std::time::Duration;

use defib_base::awake_time::AwakeInstant;
use defib_engine::observation::{ProbeData, ProbeFailure, ProbeKind, ProbeOutcome};

use crate::client::Trouble;
use crate::client::failure::dial;

/// Dials `canary`. A refused connection is an answer too, because a machine sent the refusal.
pub async fn poll(canary: &SocketAddr, _: ProbeKind, deadline: Duration) -> ProbeOutcome {
    match dial(*canary, AwakeInstant::now() + deadline).await {
        Ok(_) | Err(Trouble::Failed(ProbeFailure::Refused | ProbeFailure::Reset)) => {
            ProbeOutcome::Healthy(ProbeData::Canary)
        }
        Err(trouble) => trouble.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connected_and_refused_are_both_an_answer() {
        let listener = tokio::net::TcpListener::bind(defib_harness::reserve_address()).await.unwrap();
        let address = listener.local_addr().unwrap();
        let healthy = ProbeOutcome::Healthy(ProbeData::Canary);
        assert_eq!(poll(&address, ProbeKind::Canary, Duration::from_secs(1)).await, healthy);
        drop(listener);
        assert_eq!(poll(&address, ProbeKind::Canary, Duration::from_secs(1)).await, healthy);
    }
}
