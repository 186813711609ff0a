//! Checks defib's client certificates for one cluster: their expiry, their roles, and why one is unusable.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use defib_config::NodePorts;
use defib_engine::observation::{CredentialInfo, ProbeData, ProbeOutcome};
use defib_engine::platform::talos;
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::certificate::to_unix_ms;
use defib_transport::credential_cache::{CredentialCache, CredentialStatus};

use crate::client::talos::TalosEndpoint;

/// The credentials that are configured for a cluster.
#[derive(Debug)]
pub struct ClusterCredentials {
    /// For the API servers.
    pub kubernetes: Option<Arc<CredentialCache>>,
    /// For etcd.
    pub etcd: Option<Arc<CredentialCache>>,
    /// For the Talos API.
    pub talos: Option<Arc<CredentialCache>>,
    /// The cluster's VIP, which a credential file should not list as an endpoint.
    pub vip: Option<IpAddr>,
    /// The ports of the servers that these credentials are used with.
    pub ports: NodePorts,
}

/// Reads all credentials concurrently. A hung disk is reported as a credential problem, not as a probe failure.
pub async fn probe_credentials(credentials: &ClusterCredentials, timeout: Duration) -> ProbeOutcome {
    let deadline = StallExcludingInstant::now() + timeout;
    let inspect = async |name: &str, cache: &Option<Arc<CredentialCache>>, port: u16| match cache {
        Some(cache) => Some(CredentialInfo {
            server_port: Some(port),
            ..describe_credential(name, cache.reload_and_get_status(deadline).await, credentials.vip)
        }),
        None => None,
    };
    let (kubernetes, etcd, talos) = tokio::join!(
        inspect("kubernetes", &credentials.kubernetes, credentials.ports.apiserver),
        inspect("etcd", &credentials.etcd, credentials.ports.etcd),
        inspect("talos", &credentials.talos, credentials.ports.talos)
    );
    ProbeOutcome::Succeeded(ProbeData::Credentials([kubernetes, etcd, talos].into_iter().flatten().collect()))
}

fn describe_credential(name: &str, status: CredentialStatus, vip: Option<IpAddr>) -> CredentialInfo {
    let (certificate_file, ca_file) = status
        .metadata
        .certificate_and_ca_paths
        .map(|(certificate, ca)| (certificate.display().to_string(), ca.display().to_string()))
        .unzip();
    let address = |endpoint: &String| TalosEndpoint::parse(endpoint)?.ip_address();
    let lists_vip = status.metadata.endpoints.iter().any(|endpoint| vip.is_some() && address(endpoint) == vip);
    talos::with_permissions_from_talos_roles(CredentialInfo {
        target_service: name.to_owned(),
        not_after: status.metadata.not_after.and_then(to_unix_ms),
        unusable_reason: status.load_error,
        groups: status.metadata.roles_or_groups,
        has_vip_as_server_address: lists_vip,
        server_port: None,
        certificate_file,
        ca_file,
        ca_not_after: status.metadata.ca_not_after.and_then(to_unix_ms),
        validity_period: status.metadata.lifetime,
        node_api_access_level: None,
    })
}

#[cfg(test)]
mod tests {
    use defib_engine::time::UnixMs;
    use defib_transport::credential_cache::CredentialMetadata;
    use defib_transport::testing::TestCa;
    use defib_transport::tls::PemCredentialLoader;

    use super::*;

    #[test]
    fn detects_vip_endpoint_in_any_notation() {
        let lists_vip = |endpoints: &[&str], vip: Option<&str>| {
            let endpoints = endpoints.iter().map(|endpoint| (*endpoint).to_owned()).collect();
            let status = CredentialStatus {
                metadata: CredentialMetadata { endpoints, ..CredentialMetadata::default() },
                load_error: None,
            };
            describe_credential("talos", status, vip.map(|vip| vip.parse().unwrap())).has_vip_as_server_address
        };
        let vip = Some("192.0.2.100");
        assert!(lists_vip(&["192.0.2.1", "192.0.2.100"], vip) && lists_vip(&["192.0.2.100:50000"], vip));
        assert!(lists_vip(&["https://192.0.2.100:50000"], vip) && lists_vip(&["https://192.0.2.100"], vip));
        assert!(
            lists_vip(&["2001:db8::5"], Some("2001:db8::5"))
                && lists_vip(&["[2001:db8::5]:50000"], Some("2001:db8::5"))
        );
        assert!(!lists_vip(&["192.0.2.1"], vip) && !lists_vip(&["cp1.example.org"], vip) && !lists_vip(&["cp1"], None));
    }

    #[tokio::test]
    async fn reports_valid_and_missing_credentials_together() {
        let dir = tempfile::tempdir().unwrap();
        let valid = TestCa::new().write_client_credential(dir.path());
        let mut missing = valid.clone();
        missing.key_file = dir.path().join("absent.key");
        let cache = |files| Some(Arc::new(CredentialCache::new(PemCredentialLoader::new(files))));
        let ports = NodePorts { apiserver: 6_443, etcd: 2_379, talos: 50_000 };
        let credentials =
            ClusterCredentials { kubernetes: cache(&valid), etcd: None, talos: cache(&missing), vip: None, ports };
        let ProbeOutcome::Succeeded(ProbeData::Credentials(infos)) =
            probe_credentials(&credentials, Duration::from_secs(10)).await
        else {
            unreachable!("the credentials probe always succeeds")
        };
        assert_eq!(infos.len(), 2);
        // 2100-12-31T00:00:00Z.
        let expiry = Some(UnixMs(4_133_894_400_000));
        assert_eq!(
            (infos[0].target_service.as_str(), infos[0].not_after, &infos[0].unusable_reason),
            ("kubernetes", expiry, &None)
        );
        assert_eq!(infos[0].server_port, Some(6_443));
        assert_eq!(infos[0].ca_file.as_deref(), valid.ca_file.to_str());
        assert!(infos[0].ca_not_after.is_some());
        assert_eq!((infos[1].target_service.as_str(), infos[1].not_after), ("talos", None));
        assert!(infos[1].unusable_reason.as_ref().unwrap().contains("absent.key"), "{infos:?}");
    }
}
