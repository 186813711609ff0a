//! defib's own credentials.
//!
//! [`Files`] turns PEM files into a `ClientConfig`. It reads them again when they change on disk, so a rotated
//! certificate needs no restart. defib verifies the server by its IP address against the one CA that the operator
//! named, never against the CAs of the system. Every error names its file, and the solution if there is one.
//!
//! `part` reads the files. `identity` finds the certificate and key that belong together. `judged` makes a
//! verifier from a rule. `words` describes rustls's errors about the server.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use defib_base::pem::{self, PemBlock, PemError};
use defib_config::PemFilePaths;
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{Resumption, WantsClientCert, WebPkiServerVerifier};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, ClientConfig, ConfigBuilder, RootCertStore};

use super::kept::{Access, Holds, Source};
use super::{Trouble, certificate};
use identity::Misfit;

mod identity;
pub(crate) mod judged;
mod part;
mod words;

pub use part::Part;
pub use words::{behind, classify, refuses_us};
pub(crate) use words::{refuses_us_in_words, unlisted};

/// The limit of a PEM file's size.
const BYTES_MAX: u64 = 1024 * 1024;

/// Why there is no usable credential. The problem is always on defib's side.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The file is missing, or may not be read.
    #[error("cannot read {}", .file.display())]
    Read {
        /// Which file.
        file: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// The file is larger than any such file should be.
    #[error("{} is larger than {} KiB", .0.display(), BYTES_MAX / 1024)]
    TooLarge(PathBuf),
    /// The file has no block of PEM.
    #[error("{} is not PEM", .0.display())]
    NotPem(PathBuf),
    /// The file is in binary form (DER) instead of PEM.
    #[error("{} is binary, not PEM: openssl x509, pkey (both with -inform der) or pkcs12 -nodes makes PEM of it", .0.display())]
    Binary(PathBuf),
    /// A block of PEM is cut off or garbled, or SOPS encrypted the text.
    #[error("{} holds broken PEM", .file.display())]
    Broken {
        /// Which file.
        file: PathBuf,
        /// Why.
        source: PemError,
    },
    /// The PEM lacks the certificate or the key.
    #[error("{} holds no {what}, only {holds}", .file.display())]
    Without {
        /// Which file.
        file: PathBuf,
        /// `certificate` or `private key`.
        what: &'static str,
        /// The labels of the blocks that it has instead.
        holds: String,
    },
    /// A block has the label of a certificate, and its content is none.
    #[error("{} holds a certificate that cannot be understood", .0.display())]
    BadCertificate(PathBuf),
    /// Our certificate has expired.
    #[error("the certificate in {} expired at {}", .file.display(), humantime::format_rfc3339_seconds(*.at))]
    Expired {
        /// Which file.
        file: PathBuf,
        /// Since when.
        at: SystemTime,
    },
    /// Our certificate is not valid yet: it was made for later, or the clock of this machine is behind.
    #[error("the certificate in {} is valid from {} only; is this machine's clock right?", .file.display(), humantime::format_rfc3339_seconds(*.from))]
    NotYet {
        /// Which file.
        file: PathBuf,
        /// From when.
        from: SystemTime,
    },
    /// The key needs a passphrase.
    #[error("the key in {file} is encrypted, and nobody is there to type its passphrase: openssl pkey -in {file} -out NEW writes it in the clear", file = .0.display())]
    Encrypted(PathBuf),
    /// The key is of a kind that defib cannot use.
    #[error("{} holds {what}; defib uses P-256, P-384, Ed25519, and RSA of 2048 to 4096 bits: have a certificate made for one of these", .file.display())]
    Useless {
        /// The key's file.
        file: PathBuf,
        /// The kind of the key, with its article.
        what: String,
    },
    /// The certificate and the key do not belong together.
    #[error("the key in {} does not serve the certificate in {}: they were not made together", .key.display(), .certificate.display())]
    Pair {
        /// The certificate's file.
        certificate: PathBuf,
        /// The key's file.
        key: PathBuf,
    },
    /// ring does not offer what rustls needs. This cannot happen with the features that defib builds with.
    #[error("no usable cryptography")]
    Provider,
}

/// A client certificate, its key and the CA of the server: from files that may change, or from memory.
pub struct Files {
    /// The CA, our certificate, its key.
    parts: [Part; 3],
    made: Mutex<Option<Made>>,
}

impl Source for Files {
    fn read(&self) -> Result<Access, Trouble> {
        self.client_config().map(Access::from).map_err(Trouble::own_side)
    }

    fn holds(&self) -> Holds {
        Files::holds(self)
    }
}

struct Made {
    stamps: Stamps,
    config: Arc<ClientConfig>,
    validity: Option<(SystemTime, SystemTime)>,
    groups: Vec<String>,
    /// Until when the last of the CAs is valid.
    authority_until: Option<SystemTime>,
}

/// Modification time and length of each file; none for a part in memory. When one of them differs, all files are read
/// again.
type Stamps = [Option<defib_base::file::FileStamp>; 3];

/// A certificate and its key, such as those of a CA, which signs others.
///
/// # Errors
/// [`TlsError`]: they cannot be read, or do not belong together.
pub fn certified(certificate: Part, key: Part) -> Result<CertifiedKey, TlsError> {
    let (chain, blocks) = (certificate.certificates()?, key.blocks()?);
    pair(chain, blocks, &certificate, &key)
}

/// The verifier of servers with certificates from these CAs, and until when the last of the CAs is valid.
///
/// # Errors
/// [`TlsError`]: they cannot be read.
pub(crate) fn trusting(authorities: &Part) -> Result<(Arc<dyn ServerCertVerifier>, Option<SystemTime>), TlsError> {
    let bad = || TlsError::BadCertificate(authorities.place().clone());
    let all = authorities.certificates()?;
    let until = all.iter().filter_map(|one| certificate::not_after(one)).max();
    let mut roots = RootCertStore::empty();
    all.iter().try_for_each(|one| roots.add(one.clone())).map_err(|_| bad())?;
    Ok((verifier(roots, all).ok_or_else(bad)?, until))
}

/// TLS without a client certificate, for servers from any CA of a large file. A CA that rustls cannot read is left
/// out. `None`: no CA is left.
pub fn for_the_web(authorities: Vec<CertificateDer<'static>>) -> Option<Arc<ClientConfig>> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(authorities.iter().cloned());
    anonymous(verifier(roots, authorities)?).ok()
}

/// `None`: there are no `roots`.
fn verifier(roots: RootCertStore, authorities: Vec<CertificateDer<'static>>) -> Option<Arc<dyn ServerCertVerifier>> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build().ok()?;
    Some(judged::by(move |leaf, intermediates, name, now| {
        if authorities.contains(leaf) && certificate::is_authority(leaf) {
            return is_current(leaf, now);
        }
        let verified = verifier.verify_server_cert(leaf, intermediates, name, &[], now);
        verified.map(drop).map_err(|error| words::with_authority(error, intermediates.last().unwrap_or(leaf)))
    }))
}

/// Judges a server that shows the very certificate which the operator named as its CA. `openssl req -x509` makes such a
/// certificate, and rustls refuses a CA in the place of a server. The owner of its key could sign a certificate for any
/// name, so only the dates are checked.
fn is_current(leaf: &CertificateDer<'_>, now: UnixTime) -> Result<(), rustls::Error> {
    let now = SystemTime::UNIX_EPOCH + Duration::from_secs(now.as_secs());
    match certificate::validity(leaf).ok_or(CertificateError::BadEncoding)? {
        (from, _) if now < from => Err(CertificateError::NotValidYet.into()),
        (_, until) if now > until => Err(CertificateError::Expired.into()),
        _ => Ok(()),
    }
}

/// TLS without a client certificate, with servers that `verifier` accepts.
///
/// # Errors
/// [`TlsError::Provider`].
pub(crate) fn anonymous(verifier: Arc<dyn ServerCertVerifier>) -> Result<Arc<ClientConfig>, TlsError> {
    let mut config = verified_by(verifier)?.with_no_client_auth();
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

fn verified_by(
    verifier: Arc<dyn ServerCertVerifier>,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, TlsError> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    Ok(builder.map_err(|_| TlsError::Provider)?.dangerous().with_custom_certificate_verifier(verifier))
}

/// Our certificate, moved before any others in its file, and its key.
fn pair(
    chain: Vec<CertificateDer<'static>>,
    blocks: Vec<PemBlock>,
    certificate: &Part,
    key: &Part,
) -> Result<CertifiedKey, TlsError> {
    let (certificate, key, holds) = (certificate.place().clone(), key.place().clone(), pem::join_labels(&blocks));
    identity::pair(chain, blocks).map_err(|misfit| match misfit {
        Misfit::NoKey => TlsError::Without { file: key, what: "private key", holds },
        Misfit::Encrypted => TlsError::Encrypted(key),
        Misfit::Useless(what) => TlsError::Useless { file: key, what },
        Misfit::Strangers => TlsError::Pair { certificate, key },
    })
}

impl std::fmt::Debug for Files {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Never the key.
        f.debug_tuple("Files").field(&self.place(1)).finish()
    }
}

impl Files {
    /// A credential in three PEM files. Nothing is opened yet.
    #[must_use]
    pub fn new(credential: &PemFilePaths) -> Files {
        let PemFilePaths { ca, certificate, key } = credential;
        Files::of([ca, certificate, key].map(|file| Part::File(file.clone())))
    }

    /// A credential from PEM texts that were found in `origin`. Errors name this file.
    #[must_use]
    pub fn from_pem(origin: impl Into<PathBuf>, ca: Vec<u8>, certificate: Vec<u8>, key: Vec<u8>) -> Files {
        let origin = origin.into();
        Files::of([ca, certificate, key].map(|text| Part::Text(origin.clone(), text)))
    }

    /// A credential from a CA, our certificate and its key.
    #[must_use]
    pub fn of(parts: [Part; 3]) -> Files {
        Files { parts, made: Mutex::default() }
    }

    /// The configuration for one connection. It has no ALPN. It has no session resumption, so that each handshake shows
    /// the server's current certificate. The files are read again when one of them changed.
    ///
    /// # Errors
    /// [`TlsError`]: a problem on our side, at every call until it is corrected.
    pub fn client_config(&self) -> Result<Arc<ClientConfig>, TlsError> {
        let stamps = self.stamps()?;
        let mut made = self.made.lock().unwrap_or_else(PoisonError::into_inner);
        if made.as_ref().is_none_or(|made| made.stamps != stamps) {
            *made = None;
            *made = Some(self.make(stamps)?);
        }
        let Some(made) = made.as_ref() else { return Err(TlsError::NotPem(self.place(1))) };
        match made.validity {
            Some((_, at)) if at < SystemTime::now() => Err(TlsError::Expired { file: self.place(1), at }),
            _ => Ok(Arc::clone(&made.config)),
        }
    }

    /// The details of the certificate that was read last.
    #[must_use]
    pub fn holds(&self) -> Holds {
        let made = self.made.lock().unwrap_or_else(PoisonError::into_inner);
        let made = made.as_ref();
        let validity = made.and_then(|made| made.validity);
        Holds {
            not_after: validity.map(|(_, until)| until),
            lifetime: validity.and_then(|(from, until)| until.duration_since(from).ok()),
            groups: made.map(|made| made.groups.clone()).unwrap_or_default(),
            endpoints: Vec::new(),
            files: Some((self.place(1), self.place(0))),
            authority_not_after: made.and_then(|made| made.authority_until),
        }
    }

    fn validity(&self) -> Option<(SystemTime, SystemTime)> {
        self.made.lock().unwrap_or_else(PoisonError::into_inner).as_ref()?.validity
    }

    /// An error if the certificate that was read last is not valid yet. defib uses it all the same, so that a clock
    /// that is a little behind does no harm. Servers may refuse it.
    #[must_use]
    pub fn not_yet(&self) -> Option<TlsError> {
        let (from, _) = self.validity()?;
        (from > SystemTime::now()).then(|| TlsError::NotYet { file: self.place(1), from })
    }

    /// All current problems of the credential, each with its file. Empty if it can be used.
    #[must_use]
    pub fn faults(&self) -> Vec<TlsError> {
        let [authority, certificate, key] = &self.parts;
        let mut faults: Vec<TlsError> = authority.certificates().err().into_iter().collect();
        let chain = certificate.certificates().map_err(|fault| faults.push(fault)).unwrap_or_default();
        let known = !chain.is_empty();
        match key.blocks().and_then(|blocks| pair(chain, blocks, certificate, key)) {
            // Without a certificate it is not known whether the key fits.
            Err(TlsError::Pair { .. }) if !known => {}
            pair => faults.extend(pair.err()),
        }
        if faults.is_empty() {
            faults.extend(self.client_config().err());
            faults.extend(self.not_yet());
        }
        faults
    }

    fn place(&self, part: usize) -> PathBuf {
        self.parts[part].place().clone()
    }

    fn stamps(&self) -> Result<Stamps, TlsError> {
        let [authority, certificate, key] = &self.parts;
        Ok([authority.stamp()?, certificate.stamp()?, key.stamp()?])
    }

    fn make(&self, stamps: Stamps) -> Result<Made, TlsError> {
        let [authority, certificate, key] = &self.parts;
        let (verifier, authority_until) = trusting(authority)?;
        let pair = pair(certificate.certificates()?, key.blocks()?, certificate, key)?;
        let validity = pair.cert.first().and_then(|leaf| certificate::validity(leaf));
        let groups = pair.cert.first().map(|leaf| certificate::organizations(leaf)).unwrap_or_default();
        let resolver = Arc::new(SingleCertAndKey::from(pair));
        let mut config = verified_by(verifier)?.with_client_cert_resolver(resolver);
        config.resumption = Resumption::disabled();
        Ok(Made { stamps, config: Arc::new(config), validity, groups, authority_until })
    }
}

#[cfg(test)]
mod tests;
