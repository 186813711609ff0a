//! The `node.consistency` probe on Talos, in two calls: whether a controller keeps refusing the machine configuration,
//! and what the API server's manifest says, since when.

use std::time::Duration;

use defib_engine::observation::{APISERVER_POD_NAME, NodeConsistency, ProbeFailure, UnknownStateCause};
use defib_node_logs::parsers::talos_controller_failures::find_refused_config;
use defib_transport::ProbeError;

use crate::client::talos::TalosClient;
use crate::node_driver::compared_flags::token_flags;

const LOG_LINES: u16 = 200;

pub(super) async fn fetch_consistency(
    client: &TalosClient,
    now_ms: i64,
    timeout: Duration,
) -> Result<NodeConsistency, ProbeError> {
    let (log, pod) = tokio::join!(
        client.service_log("controller-runtime", LOG_LINES, timeout),
        client.static_pod(APISERVER_POD_NAME, timeout)
    );
    let (manifest, changed_at) = none_if_missing(pod)?.unzip();
    let lines = manifest.iter().flat_map(|manifest| manifest.lines());
    let arguments = lines.filter_map(|line| Some(line.trim().strip_prefix("- ")?.trim_matches(['"', '\''])));
    Ok(NodeConsistency {
        token_flags: token_flags(arguments),
        unapplied_config: find_refused_config(&none_if_missing(log)?.unwrap_or_default(), now_ms),
        apiserver_manifest_changed_at: changed_at,
        ..NodeConsistency::default()
    })
}

/// A node that has not started its control plane has no manifest.
fn none_if_missing<T>(result: Result<T, ProbeError>) -> Result<Option<T>, ProbeError> {
    match result {
        Err(
            ProbeError::ServerFailed(ProbeFailure::ErrorStatus { .. })
            | ProbeError::ServerStateUnknown(UnknownStateCause::Unauthorized(_)),
        ) => Ok(None),
        result => result.map(Some),
    }
}
