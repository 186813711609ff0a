//! `GET /api/v1/clusters/NAME/preflight/NODE`: the maintenance gate. Only a yes has the status 200.
//!
//! A request starts no probe. It waits until the regular probes that were sent after it have been evaluated.

use std::time::Duration;

use hyper::StatusCode;
use tokio::time::timeout;

use super::api_routes::{ApiResponse, error_response, json_response};
use crate::api::{API_PATH_PREFIX, PreflightAnswer, PreflightJson};
use crate::status_hub::StatusHub;

/// Two timeouts of an API server probe, because one may be in flight, and the interval of a healthy cluster's polls.
const FRESH_PROBES_TIMEOUT: Duration = Duration::from_secs(16);

/// Returns the response, or `None` for any other path.
pub(super) async fn respond(hub: &StatusHub, path: &str) -> Option<ApiResponse> {
    let (cluster, node) = path.strip_prefix(API_PATH_PREFIX)?.strip_prefix("clusters/")?.split_once("/preflight/")?;
    let not_found = || error_response(hub, StatusCode::NOT_FOUND, "the daemon does not monitor this node");
    if hub.settings().clusters.iter().all(|known| known.name != cluster) {
        return Some(not_found());
    }
    let requested_at = hub.clock().monotonic_now();
    let mut changes = hub.subscribe();
    let fresh_status = async {
        loop {
            let status = hub.latest_status(cluster).1;
            if let Some(status) = status.filter(|status| status.maintenance_gate.probed_since >= Some(requested_at)) {
                return Some(status);
            }
            changes.changed().await.ok()?;
        }
    };
    let Ok(Some(status)) = timeout(FRESH_PROBES_TIMEOUT, fresh_status).await else {
        return Some(error_response(hub, StatusCode::GATEWAY_TIMEOUT, "the daemon has no fresh probe results"));
    };
    let answers = PreflightJson::for_all_nodes(cluster, &status);
    let Some(preflight) = answers.iter().find(|preflight| preflight.node == node) else { return Some(not_found()) };
    let mut response = json_response(hub, preflight);
    *response.status_mut() = match preflight.answer {
        PreflightAnswer::Yes => response.status(),
        PreflightAnswer::No | PreflightAnswer::MayNotComeBack => StatusCode::CONFLICT,
        PreflightAnswer::Unknown => StatusCode::SERVICE_UNAVAILABLE,
    };
    Some(response)
}
