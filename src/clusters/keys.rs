//! The files behind `metrics-listen`: the certificate that defib presents there, and the token that it expects.
//!
//! They are small, and are read for each connection, so that defib picks up a new certificate or token.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use defib_base::sanitize::format_error_chain;
use defib_base::secret::{self, SecretError, SecretKind};
use defib_base::subsystem_health::{SubsystemHealthReporter, SubsystemKind};
use defib_config::MetricsListenerConfig;
use rustls::ServerConfig;
use rustls::sign::SingleCertAndKey;
use thiserror::Error;

use crate::client::certificate::validity;
use crate::client::tls::{Part, TlsError, certified};

/// How often the files are checked without a connection.
const CHECK_EVERY: Duration = Duration::from_secs(60);

/// The contents of the files when they were read.
#[derive(Clone, Debug)]
pub struct Keys {
    /// `None`: without TLS.
    pub tls: Option<Arc<ServerConfig>>,
    /// `None`: everybody may read.
    pub token: Option<String>,
}

/// Why no request is served: a file cannot be used.
#[derive(Debug, Error)]
pub enum KeysError {
    /// The certificate or its key.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The file's path is not shown: somebody may have written the token itself there.
    #[error("the file that `token-file` names cannot be read")]
    Token(#[source] SecretError),
}

/// Reads the files.
///
/// # Errors
/// [`KeysError`], for the first file that cannot be used.
pub fn read(listen: &MetricsListenerConfig) -> Result<Keys, KeysError> {
    let tls = listen.tls_files.clone().map(|(certificate, key)| server(Part::File(certificate), Part::File(key)));
    let token = listen
        .token_file
        .as_deref()
        .map(|token| secret::read_secret(token, SecretKind::Token).map_err(KeysError::Token));
    Ok(Keys { tls: tls.transpose()?, token: token.transpose()? })
}

/// Why a Prometheus cannot read the metrics now: a file cannot be used, or it would refuse the certificate's dates.
#[must_use]
pub fn fault(listen: &MetricsListenerConfig) -> Option<KeysError> {
    read(listen).err().or_else(|| {
        let (file, key) = listen.tls_files.clone()?;
        let pair = certified(Part::File(file.clone()), Part::File(key)).ok()?;
        match (validity(pair.cert.first()?)?, SystemTime::now()) {
            ((from, _), now) if now < from => Some(TlsError::NotYet { file, from }.into()),
            ((_, at), now) => (at < now).then(|| TlsError::Expired { file, at }.into()),
        }
    })
}

/// Reports the [`fault`] as a broken safety net, until it is dropped.
pub async fn watch(listen: MetricsListenerConfig) {
    let net = SubsystemHealthReporter::new(SubsystemKind::MetricsListen, &listen.address.to_string());
    loop {
        let files = listen.clone();
        let Ok(fault) = tokio::task::spawn_blocking(move || fault(&files)).await else { return };
        let why = fault.map(|fault| format_error_chain(&fault));
        if let (true, Some(why)) = (net.report(why.clone()), why) {
            tracing::warn!("metrics-listen does not work: {why}");
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
}

/// The server's side of TLS. Clients need no certificate.
fn server(certificate: Part, key: Part) -> Result<Arc<ServerConfig>, TlsError> {
    let pair = certified(certificate, key)?;
    let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|_| TlsError::Provider)?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(pair)));
    Ok(Arc::new(config))
}
