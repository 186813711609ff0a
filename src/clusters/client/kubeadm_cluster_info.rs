//! The ConfigMap `cluster-info`, in which kubeadm publishes the control plane endpoint for nodes that join.
//!
//! kubeadm allows only anonymous users to read it, so the request has no client certificate.

use std::net::SocketAddr;

use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;
use defib_transport::credential_cache::TlsConfigAndAuthHeader;
use defib_transport::tls::without_client_certificate;

use super::kubernetes::connect_to_host;

const CLUSTER_INFO_PATH: &str = "/api/v1/namespaces/kube-public/configmaps/cluster-info";

/// Returns the host and the port of the published endpoint; `None` if the cluster publishes none.
pub(super) async fn fetch_control_plane_endpoint(
    apiserver: SocketAddr,
    auth: TlsConfigAndAuthHeader,
    deadline: StallExcludingInstant,
) -> Result<Option<(String, u16)>, ProbeError> {
    let tls = without_client_certificate(&auth.tls_config);
    let mut connection = connect_to_host(&apiserver.ip().to_string(), &[apiserver], tls.into(), deadline).await?;
    let response = connection.get(CLUSTER_INFO_PATH, deadline).await?;
    match response.status {
        200 => Ok(parse_server(&response.body)),
        401 | 403 | 404 => Ok(None),
        _ => Err(response.into_failure().into()),
    }
}

/// Parses the server URL. kubeadm generates the kubeconfig in the ConfigMap, with one cluster and one key per line.
fn parse_server(body: &str) -> Option<(String, u16)> {
    let config_map: serde_json::Value = serde_json::from_str(body).ok()?;
    let mut lines = config_map["data"]["kubeconfig"].as_str()?.lines();
    let url: hyper::Uri = lines.find_map(|line| line.trim().strip_prefix("server: "))?.parse().ok()?;
    Some((url.host()?.trim_matches(['[', ']']).to_owned(), url.port_u16().unwrap_or(443)))
}
