//! Loads the files for `metrics-listen`: the certificate that defib presents there, and the token that it expects.
//!
//! They are small and are read for each connection, so that defib picks up a new certificate or token.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use defib_config::MetricsListenerConfig;
use defib_formats::sanitize::format_error_chain;
use defib_system::secret;
use defib_system::secret::{SecretError, SecretKind};
use defib_system::subsystem_health::{SubsystemHealthReporter, SubsystemKind};
use rustls::ServerConfig;
use rustls::sign::SingleCertAndKey;
use thiserror::Error;

use crate::certificate::validity_period;
use crate::tls::{PemSource, TlsCredentialError, load_certified_key};

/// How often the files are checked without a connection.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The TLS configuration and bearer token of the metrics listener.
#[derive(Clone, Debug)]
pub struct MetricsAuth {
    /// `None` for plain HTTP.
    pub tls_config: Option<Arc<ServerConfig>>,
    /// `None` if no token is required.
    pub bearer_token: Option<String>,
}

/// Why no request is served: a file cannot be used.
#[derive(Debug, Error)]
pub enum MetricsAuthError {
    /// The certificate or its key is unusable.
    #[error(transparent)]
    Tls(#[from] TlsCredentialError),
    /// The token file is unreadable. Omits the path, because someone may have put the token itself there.
    #[error("cannot read `token-file`")]
    Token(#[source] SecretError),
}

/// Reads the files.
///
/// # Errors
/// [`MetricsAuthError`], for the first file that cannot be used.
pub fn load_metrics_auth(config: &MetricsListenerConfig) -> Result<MetricsAuth, MetricsAuthError> {
    let tls = config
        .tls_files
        .clone()
        .map(|(certificate, key)| server_config(PemSource::File(certificate), PemSource::File(key)));
    let token = config
        .token_file
        .as_deref()
        .map(|token| secret::read_secret(token, SecretKind::HttpHeaderToken).map_err(MetricsAuthError::Token));
    Ok(MetricsAuth { tls_config: tls.transpose()?, bearer_token: token.transpose()? })
}

/// Returns why Prometheus cannot scrape the metrics now: a file is unusable, or the certificate is outside its validity
/// period.
pub fn find_metrics_auth_error(config: &MetricsListenerConfig) -> Option<MetricsAuthError> {
    if let Err(error) = load_metrics_auth(config) {
        return Some(error);
    }
    let (file, key) = config.tls_files.clone()?;
    let pair = load_certified_key(PemSource::File(file.clone()), PemSource::File(key)).ok()?;
    let (not_before, not_after) = validity_period(pair.cert.first()?)?;
    let now = SystemTime::now();
    if now < not_before {
        Some(TlsCredentialError::NotYetValid { file, not_before }.into())
    } else if not_after < now {
        Some(TlsCredentialError::Expired { file, not_after }.into())
    } else {
        None
    }
}

/// Periodically reports the result of [`find_metrics_auth_error`] as subsystem health, until the future is dropped.
pub async fn monitor_metrics_auth(config: MetricsListenerConfig) {
    let health = SubsystemHealthReporter::new(SubsystemKind::MetricsListener, &config.address.to_string());
    loop {
        let task_config = config.clone();
        let Ok(error) = tokio::task::spawn_blocking(move || find_metrics_auth_error(&task_config)).await else {
            return;
        };
        let message = error.map(|error| format_error_chain(&error));
        let has_changed = health.set_failure_reason(message.clone());
        if has_changed && let Some(message) = message {
            tracing::warn!("`metrics-listen` is not working: {message}");
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Builds the server's TLS configuration. Clients need no certificate.
fn server_config(certificate: PemSource, key: PemSource) -> Result<Arc<ServerConfig>, TlsCredentialError> {
    let pair = load_certified_key(certificate, key)?;
    let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|_| TlsCredentialError::NoCryptoProvider)?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(pair)));
    Ok(Arc::new(config))
}
