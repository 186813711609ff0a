//! An API token, and which server certificates defib accepts. Both are read from their files each time. The files are
//! small, and nothing depends on whether they changed.

use std::sync::Arc;

use defib_base::secret::{self, SecretError, SecretKind};
use defib_config::{ProxmoxTokenConfig, ProxmoxTrust, is_uuid};
use hyper::header::HeaderValue;
use ring::digest::{SHA256, digest};
use rustls::ClientConfig;

use crate::client::Trouble;
use crate::client::kept::{Access, Holds, Source};
use crate::client::tls::{Part, TlsError, anonymous, judged, trusting, unlisted};

/// Why a token cannot be used. Without the file's path, because somebody may have written the secret there.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// The file with the secret cannot be read.
    #[error("the file that `token-secret-file` names cannot be read")]
    File(#[source] SecretError),
    /// The content of the file cannot be a secret.
    #[error(
        "the first line of the file that `token-secret-file` names is no token's secret: write only its value, a UUID"
    )]
    NoSecret,
}

/// A token, and which server certificates defib accepts.
#[derive(Debug)]
pub(super) struct Credential {
    pub(super) token: ProxmoxTokenConfig,
    pub(super) trust: ProxmoxTrust,
}

impl Source for Credential {
    fn read(&self) -> Result<Access, Trouble> {
        let authorization = authorization(&self.token).map_err(Trouble::own_side)?;
        let tls = accepting(&self.trust).map_err(Trouble::own_side)?;
        Ok(Access { tls, authorization: Some(authorization) })
    }

    fn holds(&self) -> Holds {
        Holds::default()
    }
}

/// The `Authorization` header of each request.
///
/// # Errors
/// [`TokenError`]: the secret cannot be read.
pub fn authorization(token: &ProxmoxTokenConfig) -> Result<HeaderValue, TokenError> {
    let secret = secret::read_secret(&token.secret_file, SecretKind::Token).map_err(TokenError::File)?;
    let said = HeaderValue::try_from(format!("PVEAPIToken={}={secret}", token.id));
    let mut said = said.ok().filter(|_| is_uuid(&secret)).ok_or(TokenError::NoSecret)?;
    said.set_sensitive(true);
    Ok(said)
}

/// TLS that accepts these server certificates.
///
/// # Errors
/// [`TlsError`]: the CA cannot be read.
pub fn accepting(trust: &ProxmoxTrust) -> Result<Arc<ClientConfig>, TlsError> {
    let verifier = match trust {
        ProxmoxTrust::Ca(file) => trusting(&Part::File(file.clone()))?.0,
        ProxmoxTrust::Fingerprints(listed) => {
            let listed = listed.clone();
            judged::by(move |leaf, _, _, _| {
                let seen = digest(&SHA256, leaf);
                let is_listed = listed.iter().any(|one| one == seen.as_ref());
                if is_listed { Ok(()) } else { Err(unlisted(pairs(seen.as_ref()))) }
            })
        }
    };
    anonymous(verifier)
}

/// A fingerprint as openssl shows it, and as the configuration contains it: `AB:CD:…`.
fn pairs(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02X}")).collect::<Vec<_>>().join(":")
}

#[cfg(test)]
mod tests {
    use defib_base::sanitize::format_error_chain;

    use super::*;
    use crate::client::testing::written;

    #[test]
    fn only_the_value_of_a_token_is_its_secret() {
        const VALUE: &str = "11111111-2222-3333-4444-555555555555";
        let folder = tempfile::tempdir().unwrap();
        let said = |text: &str| {
            let token = ProxmoxTokenConfig {
                id: "defib@pve!watch".to_owned(),
                secret_file: written(folder.path(), "secret", text),
            };
            authorization(&token).map_err(|error| format_error_chain(&error))
        };
        assert_eq!(said(&format!("\u{feff}{VALUE}\r\n")).unwrap(), format!("PVEAPIToken=defib@pve!watch={VALUE}"));
        for text in
            [format!("defib@pve!watch={VALUE}"), format!("┌───────┐\n│ value │ {VALUE} │"), VALUE[1..].to_owned()]
        {
            let said = said(&text).unwrap_err();
            assert!(said.contains("write only") && !said.contains("2222"), "{said}");
        }
    }
}
