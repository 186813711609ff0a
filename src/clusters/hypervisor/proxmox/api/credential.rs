//! Loads an API token and the trusted server certificates. Both are read from their files each time: the files are
//! small, and nothing depends on detecting a change.

use std::sync::Arc;

use defib_config::{ProxmoxCertificateTrust, ProxmoxTokenConfig, is_uuid};
use defib_system::secret;
use defib_system::secret::{SecretError, SecretKind};
use defib_transport::ProbeError;
use defib_transport::credential_cache::{CredentialMetadata, CredentialSource, TlsConfigAndAuthHeader};
use defib_transport::tls::{
    PemSource, TlsCredentialError, anonymous_client_config, custom_verifier, load_ca_verifier,
    unpinned_certificate_error,
};
use hyper::header::HeaderValue;
use ring::digest::{SHA256, digest};
use rustls::ClientConfig;

/// Why a token is unusable. Omits the file's path, because someone may have put the secret there by mistake.
#[derive(Debug, thiserror::Error)]
pub enum ProxmoxTokenError {
    /// The file with the secret cannot be read.
    #[error("cannot read `token-secret-file`")]
    UnreadableSecretFile(#[source] SecretError),
    /// The content of the file cannot be a secret.
    #[error("the first line of `token-secret-file` is not a token secret; expected only the secret's value (a UUID)")]
    InvalidSecret,
}

/// An API token and the trusted server certificates.
#[derive(Debug)]
pub(super) struct ProxmoxCredential {
    pub(super) token: ProxmoxTokenConfig,
    pub(super) certificate_trust: ProxmoxCertificateTrust,
}

impl CredentialSource for ProxmoxCredential {
    fn read(&self) -> Result<TlsConfigAndAuthHeader, ProbeError> {
        let authorization = authorization_header(&self.token).map_err(ProbeError::from_local_error)?;
        let tls_config = tls_config_for_trust(&self.certificate_trust).map_err(ProbeError::from_local_error)?;
        Ok(TlsConfigAndAuthHeader { tls_config, authorization_header: Some(authorization) })
    }

    fn metadata(&self) -> CredentialMetadata {
        CredentialMetadata::default()
    }
}

/// Builds the `Authorization` header for a token.
///
/// # Errors
/// [`ProxmoxTokenError`]: the secret cannot be read.
pub fn authorization_header(token: &ProxmoxTokenConfig) -> Result<HeaderValue, ProxmoxTokenError> {
    let secret = secret::read_secret(&token.secret_file, SecretKind::HttpHeaderToken)
        .map_err(ProxmoxTokenError::UnreadableSecretFile)?;
    if !is_uuid(&secret) {
        return Err(ProxmoxTokenError::InvalidSecret);
    }
    let header = HeaderValue::try_from(format!("PVEAPIToken={}={secret}", token.id));
    let mut header = header.map_err(|_| ProxmoxTokenError::InvalidSecret)?;
    header.set_sensitive(true);
    Ok(header)
}

/// Builds a TLS configuration that accepts the trusted server certificates.
///
/// # Errors
/// [`TlsCredentialError`]: the CA cannot be read.
pub fn tls_config_for_trust(trust: &ProxmoxCertificateTrust) -> Result<Arc<ClientConfig>, TlsCredentialError> {
    let verifier = match trust {
        ProxmoxCertificateTrust::CaFile(file) => {
            let (verifier, _ca_expiry) = load_ca_verifier(&PemSource::File(file.clone()))?;
            verifier
        }
        ProxmoxCertificateTrust::Fingerprints(pinned) => {
            let pinned = pinned.clone();
            custom_verifier::verifier_from_fn(move |leaf, _, _, _| {
                let fingerprint = digest(&SHA256, leaf);
                let is_pinned = pinned.iter().any(|pin| pin == fingerprint.as_ref());
                if is_pinned {
                    Ok(())
                } else {
                    Err(unpinned_certificate_error(format_fingerprint(fingerprint.as_ref())))
                }
            })
        }
    };
    anonymous_client_config(verifier)
}

/// Formats a fingerprint as openssl and the configuration do: `AB:CD:…`.
fn format_fingerprint(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02X}")).collect::<Vec<_>>().join(":")
}

#[cfg(test)]
mod tests {
    use defib_formats::sanitize::format_error_chain;
    use defib_transport::testing::write_file;

    use super::*;

    #[test]
    fn secret_file_must_hold_only_the_token_value() {
        const VALUE: &str = "11111111-2222-3333-4444-555555555555";
        let directory = tempfile::tempdir().unwrap();
        let header_for = |text: &str| {
            let token = ProxmoxTokenConfig {
                id: "defib@pve!watch".to_owned(),
                secret_file: write_file(directory.path(), "secret", text),
            };
            authorization_header(&token).map_err(|error| format_error_chain(&error))
        };
        assert_eq!(
            header_for(&format!("\u{feff}{VALUE}\r\n")).unwrap(),
            format!("PVEAPIToken=defib@pve!watch={VALUE}")
        );
        for text in
            [format!("defib@pve!watch={VALUE}"), format!("┌───────┐\n│ value │ {VALUE} │"), VALUE[1..].to_owned()]
        {
            let error = header_for(&text).unwrap_err();
            let hints = ["expected only the secret's value", "it must contain only the value"];
            assert!(hints.iter().any(|hint| error.contains(hint)) && !error.contains("2222"), "{error}");
        }
    }
}
