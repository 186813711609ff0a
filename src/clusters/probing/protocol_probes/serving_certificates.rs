//! Probes the serving certificates of a node: their common names and expiry times.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use defib_engine::observation::{ProbeData, ProbeOutcome, ServerCertificate, TlsServer};
use defib_formats::sanitize::sanitize_server_text;
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::server_route::KubeconfigRoute;
use defib_transport::{ProbeError, certificate};

use crate::client::server_certificate;

const ETCD_PEER_PORT: u16 = 2380;

/// The address and TLS ports of one node. A port is `None` if the node does not run that server.
#[derive(Clone, Debug)]
pub struct NodeTlsEndpoints {
    pub address: IpAddr,
    pub apiserver_port: Option<u16>,
    /// etcd's client port.
    pub etcd_port: Option<u16>,
    pub talos_port: Option<u16>,
    /// How `kubectl` would reach the server, such as through a proxy. Set only if defib uses the operator's kubeconfig.
    pub route: Option<Arc<KubeconfigRoute>>,
}

/// Probes all servers concurrently. Returns the first failure if none presents a certificate.
pub async fn probe_serving_certificates(servers: &NodeTlsEndpoints, timeout: Duration) -> ProbeOutcome {
    let deadline = StallExcludingInstant::now() + timeout;
    let fetch = |server, port| fetch_certificate(servers, server, port, deadline);
    let (apiserver, etcd, peers, talos) = tokio::join!(
        fetch(TlsServer::Apiserver, servers.apiserver_port),
        fetch(TlsServer::Etcd, servers.etcd_port),
        fetch(TlsServer::EtcdPeers, servers.etcd_port.and(Some(ETCD_PEER_PORT))),
        fetch(TlsServer::Talos, servers.talos_port),
    );
    let mut certificates = Vec::new();
    let mut first_error = None;
    for result in [apiserver, etcd, peers, talos] {
        match result {
            Ok(certificate) => certificates.extend(certificate),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    match first_error {
        Some(error) if certificates.is_empty() => error.into(),
        _ => ProbeOutcome::Succeeded(ProbeData::Certificates(certificates)),
    }
}

/// Returns `None` without a port, or if the certificate's validity cannot be parsed.
async fn fetch_certificate(
    node: &NodeTlsEndpoints,
    server: TlsServer,
    port: Option<u16>,
    deadline: StallExcludingInstant,
) -> Result<Option<ServerCertificate>, ProbeError> {
    let Some(port) = port else { return Ok(None) };
    let address = SocketAddr::new(node.address, port);
    let chain = server_certificate::fetch_certificate_chain(address, node.route.as_deref(), deadline).await?;
    Ok(summarize_chain(server, &chain))
}

/// A chain expires with the first of its certificates that expires.
fn summarize_chain(server: TlsServer, chain: &[Vec<u8>]) -> Option<ServerCertificate> {
    let common_name =
        chain.first().and_then(|leaf| certificate::common_name(leaf)).map(|name| sanitize_server_text(&name));
    let (valid_from, valid_until) =
        chain.iter().filter_map(|der| certificate::validity_period(der)).min_by_key(|(_, valid_until)| *valid_until)?;
    let not_after = certificate::to_unix_ms(valid_until)?;
    let validity_period = valid_until.duration_since(valid_from).ok();
    Some(ServerCertificate { server, common_name: common_name.unwrap_or_default(), not_after, validity_period })
}

#[cfg(test)]
mod tests {
    use defib_transport::testing::{LOOPBACK, LoopbackServer, TestCa};

    use super::*;

    #[tokio::test]
    async fn reads_certificate_without_ca_or_client_credential() {
        let acceptor = TestCa::new().mtls_acceptor(LOOPBACK, 2040);
        let server = LoopbackServer::start_tls(acceptor, async |_| {}).await;
        let servers = NodeTlsEndpoints {
            address: LOOPBACK,
            apiserver_port: Some(1),
            etcd_port: Some(server.address.port()),
            talos_port: Some(1),
            route: None,
        };
        let outcome = probe_serving_certificates(&servers, Duration::from_secs(5)).await;
        let ProbeOutcome::Succeeded(ProbeData::Certificates(certificates)) = outcome else { panic!("{outcome:?}") };
        assert_eq!(certificates.iter().map(|certificate| certificate.server).collect::<Vec<_>>(), [TlsServer::Etcd]);
        let closed_ports = NodeTlsEndpoints { etcd_port: Some(1), ..servers };
        let outcome = probe_serving_certificates(&closed_ports, Duration::from_secs(5)).await;
        assert!(matches!(outcome, ProbeOutcome::Failed(_)), "{outcome:?}");
    }
}
