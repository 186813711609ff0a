//! Moves kube-vip's lease off a node before a step stops the node's API server. Otherwise, the VIP would stay on that
//! node, without an API server, until the lease expires.
//!
//! kube-vip releases the lease when it is stopped, and a standby takes it at its next read, within 5 s. The kubelet
//! restarts kube-vip at once, so the node may win the lease back. After a second stop, the kubelet waits 10 s.

use std::time::{Duration, Instant};

use defib_engine::action::RestartableContainer;
use defib_engine::interface::record::StepOutcome;
use defib_system::timeout_clock::StallExcludingInstant;

use crate::client::kubernetes::ApiServerClient;
use crate::client::object_reads::ObjectReader;
use crate::node_driver::{NodeDriver, NodeOperation, NodeOperationRequest};
use crate::probing::{Lease, vip_lease_path};

/// The safety checks of the step are this much older when it starts.
const TIMEOUT: Duration = Duration::from_secs(15);
const MAX_STOPS: u8 = 2;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// # Errors
/// The outcome of a step that must not start, because the node may still hold the VIP.
pub(super) async fn run(
    driver: &dyn NodeDriver,
    apiserver: &ApiServerClient,
    mut send_before: Instant,
) -> Result<(), StepOutcome> {
    let failed = |reason: &dyn std::fmt::Display| StepOutcome::Failed(format!("cannot hand the VIP over: {reason}"));
    let deadline = Instant::now() + TIMEOUT;
    let mut reader = ObjectReader::new(apiserver, StallExcludingInstant::now() + TIMEOUT);
    let mut before = read_holder(&mut reader).await.map_err(|error| failed(&error))?;
    for _ in 0..MAX_STOPS {
        let operation = NodeOperation::RestartContainer(RestartableContainer::KubeVip);
        let timeout = deadline.saturating_duration_since(Instant::now());
        match driver.perform_operation(NodeOperationRequest { operation, send_before, timeout }).await {
            StepOutcome::Done(_) | StepOutcome::Unknown(_) => {}
            StepOutcome::Failed(reason) | StepOutcome::Refused(reason) | StepOutcome::CancelledBeforeStart(reason) => {
                return Err(failed(&reason));
            }
        }
        let after = loop {
            let holder = read_holder(&mut reader).await.map_err(|error| failed(&error))?;
            if !holder.0.is_empty() && holder != before {
                break holder;
            }
            if Instant::now() >= deadline {
                return Err(failed(&"no other node has taken kube-vip's lease"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        if after.0 != before.0 {
            return Ok(());
        }
        (before, send_before) = (after, deadline);
    }
    Err(failed(&"the node keeps taking kube-vip's lease back"))
}

async fn read_holder(reader: &mut ObjectReader<'_>) -> Result<(String, u64), defib_transport::ProbeError> {
    Ok(reader.read::<Lease>(&vip_lease_path()).await?.unwrap_or_default().into_holder())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use defib_engine::observation::{ProbeAccessRoute, ProbeKind, ProbeOutcome};
    use tokio::io::AsyncWriteExt;

    use super::*;
    use crate::client::kubernetes::tests::{TlsFixture, read_request_head};
    use crate::hypervisor::DriverFuture;

    #[derive(Debug, Default)]
    struct StopCounter(AtomicUsize);

    impl NodeDriver for StopCounter {
        fn access_route(&self) -> ProbeAccessRoute {
            ProbeAccessRoute::Ssh
        }

        fn probe(&self, _: ProbeKind, _: bool, _: Duration) -> DriverFuture<'_, ProbeOutcome> {
            panic!("a handover needs no probe")
        }

        fn collect_evidence(&self) -> DriverFuture<'_, String> {
            panic!("a handover needs no evidence")
        }

        fn perform_operation(&self, request: NodeOperationRequest) -> DriverFuture<'_, StepOutcome> {
            assert!(matches!(request.operation, NodeOperation::RestartContainer(RestartableContainer::KubeVip)));
            self.0.fetch_add(1, Ordering::Relaxed);
            Box::pin(async { StepOutcome::Done(String::new()) })
        }
    }

    /// The lease has the next of these holders after each stop. Returns whether the step may start, and the stops.
    async fn hand_over(holders: &'static [&'static str]) -> (bool, usize) {
        let driver: &StopCounter = Box::leak(Box::default());
        let serve_lease = move |mut stream| async move {
            while read_request_head(&mut stream).await.is_some() {
                let count = driver.0.load(Ordering::Relaxed);
                let spec = serde_json::json!({ "holderIdentity": holders[count], "leaseTransitions": count });
                let body = serde_json::json!({ "spec": spec }).to_string();
                let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
                AsyncWriteExt::write_all(&mut stream, response.as_bytes()).await.unwrap();
            }
        };
        let fixture = TlsFixture::new();
        let (address, _) = fixture.serve(serve_lease).await;
        let result = run(driver, &fixture.client(address), Instant::now() + TIMEOUT).await;
        (result.is_ok(), driver.0.load(Ordering::Relaxed))
    }

    #[tokio::test]
    async fn the_step_starts_only_once_another_node_has_the_lease() {
        assert_eq!(hand_over(&["cp1", "cp2"]).await, (true, 1));
        assert_eq!(hand_over(&["cp1", "cp1", "cp3"]).await, (true, 2));
        assert_eq!(hand_over(&["cp1", "cp1", "cp1"]).await, (false, 2));
    }
}
