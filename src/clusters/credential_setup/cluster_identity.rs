//! Decides whether a kubeconfig belongs to a configured cluster, before anything is created with it.

use std::net::SocketAddr;

use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::certificate::public_key;
use defib_transport::tls::{PemSource, TlsCredentialError};
use hyper::Method;
use serde_json::Value;

use super::{CredentialSetupError, REQUEST_TIMEOUT, request_object};
use crate::client::kubectl::KubectlClient;

/// The UID of this namespace is the usual identifier of a cluster.
const SYSTEM_NAMESPACE_PATH: &str = "/api/v1/namespaces/kube-system";
const HTTP_FORBIDDEN: u16 = 403;

/// Returns whether two CA bundles have a key in common. A CA that was renewed keeps its key.
///
/// # Errors
/// [`TlsCredentialError`] if a bundle cannot be read.
pub fn have_common_ca(left: &PemSource, right: &PemSource) -> Result<bool, TlsCredentialError> {
    let left = left.read_certificates()?;
    let left_keys: Vec<&[u8]> = left.iter().filter_map(|ca| public_key(ca)).collect();
    Ok(right.read_certificates()?.iter().filter_map(|ca| public_key(ca)).any(|key| left_keys.contains(&key)))
}

/// Returns whether the first of these API servers that responds belongs to a different cluster than the kubeconfig's
/// server. This distinguishes clusters that share a root CA. Returns `false` if the answer is unknown.
///
/// # Errors
/// [`CredentialSetupError`] if the kubeconfig's server fails.
pub async fn is_other_cluster(client: &KubectlClient, addresses: &[SocketAddr]) -> Result<bool, CredentialSetupError> {
    let action = "read the kube-system namespace";
    let expected = match request_object(client, Method::GET, SYSTEM_NAMESPACE_PATH, None, action).await {
        Ok(namespace) => namespace,
        Err(error) if error.http_status() == Some(HTTP_FORBIDDEN) => return Ok(false),
        Err(error) => return Err(error),
    };
    for &address in addresses {
        // This clock stops while defib itself is stalled, so that a stall causes no timeout.
        let deadline = StallExcludingInstant::now() + REQUEST_TIMEOUT;
        let Ok(response) =
            client.send_to_apiserver_at(address, Method::GET, SYSTEM_NAMESPACE_PATH, None, deadline).await
        else {
            continue;
        };
        if response.status == 200 {
            let namespace: Value = serde_json::from_str(&response.body).unwrap_or_default();
            return Ok(namespace["metadata"]["uid"] != expected["metadata"]["uid"]);
        }
    }
    Ok(false)
}
