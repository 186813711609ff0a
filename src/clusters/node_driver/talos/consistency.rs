//! The `node.consistency` probe on Talos: whether a controller keeps refusing the machine configuration, what the API
//! server's manifest says, since when, and whether etcd's settings wait for a boot.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::observation::{APISERVER_POD_NAME, NodeConsistency, UnknownStateCause};
use defib_node_logs::parsers::talos_controller_failures::find_refused_config;
use defib_transport::ProbeError;

use crate::client::talos::TalosClient;
use crate::client::talos::cosi_resources::{CosiReadError, REDACTED};
use crate::node_driver::compared_flags::token_flags;

const LOG_LINES: u16 = 200;

pub(super) async fn fetch_consistency(
    client: &TalosClient,
    now_ms: i64,
    timeout: Duration,
) -> Result<NodeConsistency, ProbeError> {
    let (log, pod, pending) = tokio::join!(
        client.service_log("controller-runtime", LOG_LINES, timeout),
        client.static_pod(APISERVER_POD_NAME, timeout),
        client.has_pending_etcd_settings(timeout)
    );
    let is_denied = matches!(pod, Err(ProbeError::ServerStateUnknown(UnknownStateCause::Unauthorized(_))));
    let (manifest, changed_at) = none_if_unavailable(pod)?.unzip();
    let lines = manifest.iter().flat_map(|manifest| manifest.lines());
    let arguments = lines.filter_map(|line| Some(line.trim().strip_prefix("- ")?.trim_matches(['"', '\''])));
    let flags = token_flags(arguments);
    let are_flags_hidden = is_denied || flags.values().flatten().any(|value| value == REDACTED);
    Ok(NodeConsistency {
        token_flags: if are_flags_hidden { BTreeMap::new() } else { flags },
        are_flags_hidden,
        has_pending_etcd_settings: none_if_unavailable(pending)?.unwrap_or_default(),
        unapplied_config: find_refused_config(&log?, now_ms),
        apiserver_manifest_changed_at: changed_at,
        ..NodeConsistency::default()
    })
}

/// A node that has not started its control plane lacks the resources, and a later Talos may deny them. Any other error
/// fails the probe.
fn none_if_unavailable<T>(result: Result<T, ProbeError>) -> Result<Option<T>, ProbeError> {
    match result.map_err(CosiReadError::from) {
        Err(CosiReadError::NotFound(_) | CosiReadError::DeniedOrUnknownType(_)) => Ok(None),
        result => Ok(Some(result?)),
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::observation::ProbeFailure;
    use tonic::Code;

    use super::*;

    #[test]
    fn a_missing_or_denied_resource_does_not_fail_the_probe() {
        let status = |code: Code| ProbeFailure::ErrorStatus { code: code as u16, detail: String::new() }.into();
        assert_eq!(none_if_unavailable::<()>(Err(status(Code::NotFound))), Ok(None));
        let denied = ProbeError::ServerStateUnknown(UnknownStateCause::Unauthorized(String::new()));
        assert_eq!(none_if_unavailable::<()>(Err(denied)), Ok(None));
        for error in [status(Code::Unknown), status(Code::Unimplemented)] {
            assert_eq!(none_if_unavailable::<()>(Err(error.clone())), Err(error));
        }
    }
}
