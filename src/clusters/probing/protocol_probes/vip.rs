//! Probes the VIP, always over a new connection: a cached one would still reach a node that has lost the VIP.
//!
//! Each stage is timed separately. The certificate identifies the node that responded, because each node has its own.
//! `/readyz` may wait for etcd, and the node may lose the VIP meanwhile, so while the response is pending, the VIP is
//! checked for accepting connections at its normal probe interval.

use defib_engine::observation::{ProbeData, ProbeFailure, ProbeKind, ProbeOutcome, VipStatus};
use defib_system::timeout_clock::{StallExcludingInstant, sleep};
use defib_transport::ProbeError;

use crate::client::control_plane_endpoint::ControlPlaneEndpoint;
use crate::client::kubernetes::{ApiServerConnection, ApiServerResponse};
use crate::probing::adaptive_timeout::ProbeTimeouts;

/// Connects, requests `/readyz`, and closes. 200 and 500 are valid results; any other status is a failure.
pub async fn probe_control_plane_endpoint(
    client: &ControlPlaneEndpoint,
    kind: ProbeKind,
    timeouts: ProbeTimeouts,
) -> ProbeOutcome {
    match probe_vip(client, kind, timeouts).await {
        Ok(status) => ProbeOutcome::Succeeded(ProbeData::Vip(status)),
        Err(error @ ProbeError::ServerFailed(ProbeFailure::Tls { .. })) => {
            client.close_old_backend_connections();
            error.into()
        }
        Err(error) => error.into(),
    }
}

async fn probe_vip(
    client: &ControlPlaneEndpoint,
    kind: ProbeKind,
    timeouts: ProbeTimeouts,
) -> Result<VipStatus, ProbeError> {
    let deadline = StallExcludingInstant::now() + timeouts.total;
    client.resolve_address(StallExcludingInstant::now() + timeouts.total / 2).await;
    // A finished handshake shows that a node has the VIP. `/readyz` may wait for etcd.
    let connect_deadline = || deadline.min(StallExcludingInstant::now() + timeouts.first_response);
    let mut connection = client.connect(connect_deadline()).await?;
    let reached_other_apiserver = client.new_connection_reaches_other_apiserver(&connection, connect_deadline()).await;
    let mut requested_at = StallExcludingInstant::now();
    let mut response = request_readyz(client, &mut connection, kind, timeouts, deadline).await;
    match &response {
        Ok(_) if reached_other_apiserver => client.mark_as_load_balancer(),
        // The address has moved to another node meanwhile.
        Err(ProbeError::ServerFailed(ProbeFailure::ConnectionReset)) if reached_other_apiserver => {
            connection = client.connect(connect_deadline()).await?;
            requested_at = StallExcludingInstant::now();
            response = request_readyz(client, &mut connection, kind, timeouts, deadline).await;
        }
        _ => {}
    }
    let response = response?.error_if_unauthorized()?;
    let readyz_latency = requested_at.elapsed();
    if !matches!(response.status, 200 | 500) {
        return Err(response.into_failure().into());
    }
    Ok(VipStatus {
        is_ready: response.status == 200,
        certificate_sha256: connection.server_certificate.sha256.clone(),
        certificate_not_after: connection.server_certificate.not_after,
        connect_duration: connection.tcp_connect_duration,
        handshake_duration: connection.tls_handshake_duration,
        readyz_latency,
    })
}

async fn request_readyz(
    client: &ControlPlaneEndpoint,
    connection: &mut ApiServerConnection,
    kind: ProbeKind,
    timeouts: ProbeTimeouts,
    deadline: StallExcludingInstant,
) -> Result<ApiServerResponse, ProbeError> {
    tokio::select! {
        biased;
        response = connection.get("/readyz", deadline) => response,
        failure = wait_for_vip_loss(client, kind, timeouts, deadline) => Err(failure.into()),
    }
}

/// Checks at the probe interval that the VIP still accepts connections. Returns when it does not.
async fn wait_for_vip_loss(
    client: &ControlPlaneEndpoint,
    kind: ProbeKind,
    timeouts: ProbeTimeouts,
    deadline: StallExcludingInstant,
) -> ProbeFailure {
    loop {
        sleep(kind.interval()).await;
        let connect_by = StallExcludingInstant::now() + timeouts.first_response;
        if connect_by >= deadline {
            return std::future::pending().await;
        }
        match client.connect(connect_by).await {
            Ok(_) | Err(ProbeError::ServerStateUnknown(_)) => {}
            Err(ProbeError::ServerFailed(failure)) => return failure,
        }
    }
}
