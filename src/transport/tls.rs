//! Loads defib's TLS client credentials.
//!
//! [`PemCredentialLoader`] builds a `ClientConfig` from PEM files and reloads them when they change on disk, so a
//! rotated certificate needs no restart. It verifies servers by IP address against the configured CA only, never
//! against the system roots. Every error names its file and, if possible, the fix.
//!
//! `pem_source` reads the files. `key_pair` matches a certificate with its key. `custom_verifier` builds a verifier
//! from a closure. `errors` describes rustls errors about the server.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use defib_config::PemFilePaths;
use defib_formats::pem;
use defib_formats::pem::{PemBlock, PemError};
use key_pair::KeyPairError;
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{ResolvesClientCert, Resumption, WantsClientCert, WebPkiServerVerifier};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, ClientConfig, ConfigBuilder, RootCertStore, SignatureScheme};

use crate::credential_cache::{CredentialMetadata, CredentialSource, TlsConfigAndAuthHeader};
use crate::{ProbeError, certificate};

pub mod custom_verifier;
mod errors;
mod key_pair;
mod pem_source;

pub use errors::{
    as_rustls_error, classify_tls_error, client_cert_rejection_in_message, client_cert_rejection_reason,
    unpinned_certificate_error,
};
pub use pem_source::PemSource;

/// Maximum size of a PEM file.
const MAX_PEM_BYTES: u64 = 1024 * 1024;

/// Why a TLS credential is unusable. The problem is always local to defib.
#[derive(Debug, thiserror::Error)]
pub enum TlsCredentialError {
    /// The file is missing or not readable.
    #[error("cannot read {}", .file.display())]
    Read { file: PathBuf, source: std::io::Error },
    /// The file is larger than any such file should be.
    #[error("{} is larger than {} KiB", .0.display(), MAX_PEM_BYTES / 1024)]
    TooLarge(PathBuf),
    /// The file has no PEM block.
    #[error("{} is not a PEM file", .0.display())]
    NotPem(PathBuf),
    /// The file is in binary form (DER) instead of PEM.
    #[error(
        "{} is binary, not PEM; convert it with openssl (x509 -inform der, pkey -inform der, or pkcs12 -nodes)",
        .0.display()
    )]
    DerEncoded(PathBuf),
    /// A PEM block is truncated or corrupt, or the text is encrypted with SOPS.
    #[error("{} contains invalid PEM data", .file.display())]
    MalformedPem { file: PathBuf, source: PemError },
    /// The PEM lacks the certificate or the key.
    #[error("{} contains no {expected_label} (found only {found_labels})", .file.display())]
    MissingPemBlock {
        file: PathBuf,
        /// `certificate` or `private key`.
        expected_label: &'static str,
        /// The labels of the blocks that the file has instead.
        found_labels: String,
    },
    /// A block is labeled as a certificate but cannot be parsed as one.
    #[error("cannot parse the certificate in {}", .0.display())]
    UnparsableCertificate(PathBuf),
    /// The client certificate has expired.
    #[error("the certificate in {} expired at {}", .file.display(), humantime::format_rfc3339_seconds(*.not_after))]
    Expired {
        file: PathBuf,
        /// The expiry time.
        not_after: SystemTime,
    },
    /// The client certificate is not valid yet: its validity starts later, or the local clock is behind.
    #[error(
        "the certificate in {} is not valid until {}; check this host's clock",
        .file.display(), humantime::format_rfc3339_seconds(*.not_before)
    )]
    NotYetValid {
        file: PathBuf,
        /// The start of the validity period.
        not_before: SystemTime,
    },
    /// The key needs a passphrase.
    #[error("the key in {file} is protected by a passphrase, which is not supported; decrypt it with `openssl pkey \
             -in {file} -out NEW`", file = .0.display())]
    EncryptedKey(PathBuf),
    /// The key type is not supported.
    #[error("{} contains {key_type}, which is not supported; issue a certificate with a P-256, P-384, Ed25519 or RSA \
             (2048 to 4096 bits) key", .file.display())]
    UnsupportedKey {
        /// The key's file.
        file: PathBuf,
        /// The key type, with its indefinite article.
        key_type: String,
    },
    /// A new certificate would not help, because it has the key type of its CA.
    #[error("{} contains an ML-DSA key, which defib's TLS library does not support; on Talos, rotate the CA with \
             --with-pqc=false (see `talosctl rotate-ca --help`)", .0.display())]
    PostQuantumKey(PathBuf),
    /// The key does not match the certificate.
    #[error("the key in {} does not match the certificate in {}", .key_file.display(), .certificate.display())]
    KeyMismatch {
        /// The certificate's file.
        certificate: PathBuf,
        /// The key's file.
        key_file: PathBuf,
    },
    /// ring does not offer what rustls needs. This cannot happen with the features that defib builds with.
    #[error("no usable cryptography provider")]
    NoCryptoProvider,
}

/// A client certificate, its key and the server's CA, from files that may change or from memory.
pub struct PemCredentialLoader {
    /// The CA, the client certificate and its key, in this order.
    sources: [PemSource; 3],
    loaded: Mutex<Option<LoadedCredential>>,
}

impl CredentialSource for PemCredentialLoader {
    fn read(&self) -> Result<TlsConfigAndAuthHeader, ProbeError> {
        self.client_config().map(TlsConfigAndAuthHeader::from).map_err(ProbeError::from_local_error)
    }

    fn metadata(&self) -> CredentialMetadata {
        PemCredentialLoader::metadata(self)
    }
}

struct LoadedCredential {
    mtimes_and_sizes: FileMtimesAndSizes,
    config: Arc<ClientConfig>,
    validity: Option<(SystemTime, SystemTime)>,
    subject_organizations: Vec<String>,
    /// The latest expiry time among the CAs.
    ca_not_after: Option<SystemTime>,
}

/// The modification time and length of each file; `None` for an in-memory source. If any of them changes, all files are
/// reloaded.
type FileMtimesAndSizes = [Option<defib_system::input_file::FileMtimeAndSize>; 3];

/// Loads a certificate and its key, such as those of a signing CA.
///
/// # Errors
/// [`TlsCredentialError`] if they cannot be read or do not match.
pub fn load_certified_key(certificate: PemSource, key: PemSource) -> Result<CertifiedKey, TlsCredentialError> {
    let chain = certificate.read_certificates()?;
    let blocks = key.read_pem_blocks()?;
    build_certified_key(chain, blocks, &certificate, &key)
}

/// Returns a verifier that trusts these CAs, and the latest expiry time among them.
///
/// # Errors
/// [`TlsCredentialError`] if the CAs cannot be read.
pub fn load_ca_verifier(
    ca_source: &PemSource,
) -> Result<(Arc<dyn ServerCertVerifier>, Option<SystemTime>), TlsCredentialError> {
    let bad_certificate = || TlsCredentialError::UnparsableCertificate(ca_source.path().clone());
    let ca_certs = ca_source.read_certificates()?;
    let not_after = ca_certs.iter().filter_map(|ca| certificate::not_after(ca)).max();
    let mut roots = RootCertStore::empty();
    ca_certs.iter().try_for_each(|ca| roots.add(ca.clone())).map_err(|_| bad_certificate())?;
    Ok((build_verifier(roots, ca_certs).ok_or_else(bad_certificate)?, not_after))
}

/// Builds a configuration without a client certificate that trusts a large CA bundle. Skips CAs that rustls cannot
/// parse, and returns `None` if none is left.
pub fn ca_bundle_client_config(ca_certs: Vec<CertificateDer<'static>>) -> Option<Arc<ClientConfig>> {
    anonymous_client_config(ca_bundle_verifier(ca_certs)?).ok()
}

/// Returns a verifier that trusts the system's CAs, or `None` if there are none.
pub fn system_ca_verifier() -> Option<Arc<dyn ServerCertVerifier>> {
    ca_bundle_verifier(rustls_native_certs::load_native_certs().certs)
}

fn ca_bundle_verifier(ca_certs: Vec<CertificateDer<'static>>) -> Option<Arc<dyn ServerCertVerifier>> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(ca_certs.iter().cloned());
    build_verifier(roots, ca_certs)
}

/// Returns `None` if `roots` is empty.
fn build_verifier(roots: RootCertStore, ca_certs: Vec<CertificateDer<'static>>) -> Option<Arc<dyn ServerCertVerifier>> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build().ok()?;
    Some(custom_verifier::verifier_from_fn(move |leaf, intermediates, name, now| {
        if ca_certs.contains(leaf) && certificate::is_ca(leaf) {
            return check_validity_period(leaf, now);
        }
        let verified = verifier.verify_server_cert(leaf, intermediates, name, &[], now);
        verified.map(drop).map_err(|error| errors::with_ca_name(error, intermediates.last().unwrap_or(leaf)))
    }))
}

/// Verifies a server that presents the configured CA certificate itself. `openssl req -x509` creates such a
/// certificate, and rustls rejects a CA certificate as a leaf. The holder of its key could sign a certificate for any
/// name, so only the validity period is checked.
fn check_validity_period(leaf: &CertificateDer<'_>, now: UnixTime) -> Result<(), rustls::Error> {
    let now = SystemTime::UNIX_EPOCH + Duration::from_secs(now.as_secs());
    match certificate::validity_period(leaf).ok_or(CertificateError::BadEncoding)? {
        (not_before, _) if now < not_before => Err(CertificateError::NotValidYet.into()),
        (_, not_after) if now > not_after => Err(CertificateError::Expired.into()),
        _ => Ok(()),
    }
}

/// Builds a configuration without a client certificate that accepts the servers which `verifier` accepts.
///
/// # Errors
/// [`TlsCredentialError::NoCryptoProvider`].
pub fn anonymous_client_config(verifier: Arc<dyn ServerCertVerifier>) -> Result<Arc<ClientConfig>, TlsCredentialError> {
    let mut config = config_builder(verifier)?.with_no_client_auth();
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

/// Like [`anonymous_client_config`], with a client certificate.
///
/// # Errors
/// [`TlsCredentialError::NoCryptoProvider`].
pub fn mtls_client_config(
    verifier: Arc<dyn ServerCertVerifier>,
    certified_key: CertifiedKey,
) -> Result<Arc<ClientConfig>, TlsCredentialError> {
    let resolver = Arc::new(SingleCertAndKey::from(certified_key));
    let mut config = config_builder(verifier)?.with_client_cert_resolver(resolver);
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

/// Returns a configuration that trusts the same servers, and presents no certificate.
pub fn without_client_certificate(config: &ClientConfig) -> Arc<ClientConfig> {
    #[derive(Debug)]
    struct NoCertificate;
    impl ResolvesClientCert for NoCertificate {
        fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
            None
        }

        fn has_certs(&self) -> bool {
            false
        }
    }
    let mut config = config.clone();
    config.client_auth_cert_resolver = Arc::new(NoCertificate);
    Arc::new(config)
}

fn config_builder(
    verifier: Arc<dyn ServerCertVerifier>,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, TlsCredentialError> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    Ok(builder
        .map_err(|_| TlsCredentialError::NoCryptoProvider)?
        .dangerous()
        .with_custom_certificate_verifier(verifier))
}

/// Matches the key with its certificate, and moves that certificate to the front of the chain.
fn build_certified_key(
    chain: Vec<CertificateDer<'static>>,
    blocks: Vec<PemBlock>,
    certificate: &PemSource,
    key: &PemSource,
) -> Result<CertifiedKey, TlsCredentialError> {
    let certificate = certificate.path().clone();
    let key = key.path().clone();
    let found_labels = pem::join_distinct_labels(&blocks);
    key_pair::match_key_pair(chain, blocks).map_err(|error| match error {
        KeyPairError::NoKey => {
            TlsCredentialError::MissingPemBlock { file: key, expected_label: "private key", found_labels }
        }
        KeyPairError::Encrypted => TlsCredentialError::EncryptedKey(key),
        KeyPairError::Unsupported(key_type) => TlsCredentialError::UnsupportedKey { file: key, key_type },
        KeyPairError::PostQuantum => TlsCredentialError::PostQuantumKey(key),
        KeyPairError::Mismatch => TlsCredentialError::KeyMismatch { certificate, key_file: key },
    })
}

impl std::fmt::Debug for PemCredentialLoader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Never print the key.
        f.debug_tuple("PemCredentialLoader").field(&self.certificate_path()).finish()
    }
}

impl PemCredentialLoader {
    /// Creates a credential from three PEM files, without opening them.
    pub fn new(credential: &PemFilePaths) -> PemCredentialLoader {
        let PemFilePaths { ca_file: ca, certificate_file: certificate, key_file: key } = credential;
        PemCredentialLoader::from_sources([ca, certificate, key].map(|file| PemSource::File(file.clone())))
    }

    /// Creates a credential from PEM texts found in `origin`. Errors name that file.
    pub fn from_pem(
        origin: impl Into<PathBuf>,
        ca: Vec<u8>,
        certificate: Vec<u8>,
        key: Vec<u8>,
    ) -> PemCredentialLoader {
        let origin = origin.into();
        PemCredentialLoader::from_sources([ca, certificate, key].map(|text| PemSource::Inline(origin.clone(), text)))
    }

    /// Creates a credential from the CA, the client certificate and its key.
    pub fn from_sources(sources: [PemSource; 3]) -> PemCredentialLoader {
        PemCredentialLoader { sources, loaded: Mutex::default() }
    }

    /// Returns the configuration for one connection, reloading the files if any has changed. ALPN is not set. Session
    /// resumption is disabled, so that each handshake shows the server's current certificate.
    ///
    /// # Errors
    /// [`TlsCredentialError`] on every call until the local problem is fixed.
    pub fn client_config(&self) -> Result<Arc<ClientConfig>, TlsCredentialError> {
        let mtimes_and_sizes = self.source_mtimes_and_sizes()?;
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        if loaded.as_ref().is_none_or(|loaded| loaded.mtimes_and_sizes != mtimes_and_sizes) {
            *loaded = None;
            *loaded = Some(self.load(mtimes_and_sizes)?);
        }
        let Some(loaded) = loaded.as_ref() else { return Err(TlsCredentialError::NotPem(self.certificate_path())) };
        match loaded.validity {
            Some((_, not_after)) if not_after < SystemTime::now() => {
                Err(TlsCredentialError::Expired { file: self.certificate_path(), not_after })
            }
            _ => Ok(Arc::clone(&loaded.config)),
        }
    }

    /// Returns the metadata of the most recently loaded certificate.
    pub fn metadata(&self) -> CredentialMetadata {
        let loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        let loaded = loaded.as_ref();
        let validity = loaded.and_then(|loaded| loaded.validity);
        CredentialMetadata {
            not_after: validity.map(|(_, not_after)| not_after),
            lifetime: validity.and_then(|(not_before, not_after)| not_after.duration_since(not_before).ok()),
            roles_or_groups: loaded.map(|loaded| loaded.subject_organizations.clone()).unwrap_or_default(),
            endpoints: Vec::new(),
            certificate_and_ca_paths: Some((self.certificate_path(), self.ca_path())),
            ca_not_after: loaded.and_then(|loaded| loaded.ca_not_after),
        }
    }

    fn validity(&self) -> Option<(SystemTime, SystemTime)> {
        self.loaded.lock().unwrap_or_else(PoisonError::into_inner).as_ref()?.validity
    }

    /// Returns an error if the most recently loaded certificate is not valid yet. defib still uses it, so that a
    /// slightly slow clock does no harm, but servers may reject it.
    pub fn not_yet_valid_error(&self) -> Option<TlsCredentialError> {
        let (not_before, _) = self.validity()?;
        if not_before <= SystemTime::now() {
            return None;
        }
        Some(TlsCredentialError::NotYetValid { file: self.certificate_path(), not_before })
    }

    /// Returns all current problems of the credential, each with its file. Empty if it is usable.
    pub fn validation_errors(&self) -> Vec<TlsCredentialError> {
        let [ca, certificate, key] = &self.sources;
        let mut errors: Vec<TlsCredentialError> = Vec::new();
        errors.extend(ca.read_certificates().err());
        let chain = match certificate.read_certificates() {
            Ok(chain) => chain,
            Err(error) => {
                errors.push(error);
                Vec::new()
            }
        };
        let has_certificate = !chain.is_empty();
        match key.read_pem_blocks().and_then(|blocks| build_certified_key(chain, blocks, certificate, key)) {
            // Without a certificate it is not known whether the key fits.
            Err(TlsCredentialError::KeyMismatch { .. }) if !has_certificate => {}
            result => errors.extend(result.err()),
        }
        if errors.is_empty() {
            errors.extend(self.client_config().err());
            errors.extend(self.not_yet_valid_error());
        }
        errors
    }

    fn ca_path(&self) -> PathBuf {
        let [ca, _, _] = &self.sources;
        ca.path().clone()
    }

    fn certificate_path(&self) -> PathBuf {
        let [_, certificate, _] = &self.sources;
        certificate.path().clone()
    }

    fn source_mtimes_and_sizes(&self) -> Result<FileMtimesAndSizes, TlsCredentialError> {
        let [ca, certificate, key] = &self.sources;
        Ok([ca.mtime_and_size()?, certificate.mtime_and_size()?, key.mtime_and_size()?])
    }

    fn load(&self, mtimes_and_sizes: FileMtimesAndSizes) -> Result<LoadedCredential, TlsCredentialError> {
        let [ca, certificate, key] = &self.sources;
        let (verifier, ca_not_after) = load_ca_verifier(ca)?;
        let certified_key =
            build_certified_key(certificate.read_certificates()?, key.read_pem_blocks()?, certificate, key)?;
        let validity = certified_key.cert.first().and_then(|leaf| certificate::validity_period(leaf));
        let subject_organizations =
            certified_key.cert.first().map(|leaf| certificate::subject_organizations(leaf)).unwrap_or_default();
        Ok(LoadedCredential {
            mtimes_and_sizes,
            config: mtls_client_config(verifier, certified_key)?,
            validity,
            subject_organizations,
            ca_not_after,
        })
    }
}

#[cfg(test)]
mod tests;
