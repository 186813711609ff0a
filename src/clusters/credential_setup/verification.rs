//! Tests a new certificate against the API servers, with the client that the probes use.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use defib_engine::observation::UnknownStateCause;
use defib_system::timeout_clock::{StallExcludingInstant, sleep};
use defib_transport::ProbeError;
use defib_transport::credential_cache::CredentialCache;
use defib_transport::tls::PemCredentialLoader;
use tokio::task::JoinSet;

use crate::certificate_authority::IssuedCertificate;
use crate::client::kubernetes::{ApiServerClient, HTTP_403_MESSAGE};

/// Every authenticated user may read this path, and anonymous users may not.
pub const AUTHENTICATION_ONLY_API_PATH: &str = "/api";
/// Reading this path needs defib's RBAC objects.
pub const RBAC_PROTECTED_API_PATH: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases?limit=1";

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Each API server learns of a new binding through a watch, so a 403 is retried for this long.
const RBAC_PROPAGATION_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Which API servers accepted a certificate.
#[derive(Debug, Default)]
pub struct VerificationReport {
    pub accepted_count: usize,
    /// The other API servers, sorted by address.
    pub failures: Vec<(SocketAddr, ProbeError)>,
}

impl VerificationReport {
    /// Returns whether an API server refused the certificate and none accepted it.
    pub fn is_rejected(&self) -> bool {
        let is_refusal =
            |error: &ProbeError| matches!(error, ProbeError::ServerStateUnknown(UnknownStateCause::Unauthorized(_)));
        self.accepted_count == 0 && self.failures.iter().any(|(_, error)| is_refusal(error))
    }
}

/// Requests `path` from all API servers concurrently.
pub async fn verify_certificate(
    server_ca_pem: &str,
    issued: &IssuedCertificate,
    addresses: &[SocketAddr],
    path: &'static str,
) -> VerificationReport {
    let [ca, certificate, key] =
        [server_ca_pem, &issued.certificate_pem, &issued.key_pem].map(|text| text.as_bytes().to_vec());
    let loader = PemCredentialLoader::from_pem("the new credential", ca, certificate, key);
    let credential = Arc::new(CredentialCache::new(loader));
    let mut requests = JoinSet::new();
    for &address in addresses {
        let client = ApiServerClient::new(address, Arc::clone(&credential));
        requests.spawn(async move { (address, read_path(&client, path).await) });
    }
    let mut report = VerificationReport::default();
    for (address, result) in requests.join_all().await {
        match result {
            Ok(()) => report.accepted_count += 1,
            Err(error) => report.failures.push((address, error)),
        }
    }
    report.failures.sort_by_key(|(address, _)| *address);
    report
}

async fn read_path(client: &ApiServerClient, path: &str) -> Result<(), ProbeError> {
    let started_at = StallExcludingInstant::now();
    loop {
        match client.get(path, StallExcludingInstant::now() + REQUEST_TIMEOUT).await {
            Ok(response) if response.status == 200 => return Ok(()),
            Ok(response) => return Err(response.into_failure().into()),
            Err(ProbeError::ServerStateUnknown(UnknownStateCause::Unauthorized(reason)))
                if reason == HTTP_403_MESSAGE && started_at.elapsed() < RBAC_PROPAGATION_TIMEOUT =>
            {
                sleep(RETRY_INTERVAL).await;
            }
            Err(error) => return Err(error),
        }
    }
}
