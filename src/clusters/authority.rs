//! Signs client certificates with an existing CA, for keys that are made here.
//!
//! rustls signs with the CA's key, whatever its type; ring makes the new key. The certificate itself is a few nested
//! lists (RFC 5280). They are written here, because a library for them weighs more than everything else that this
//! needs. The issuer's name is copied byte by byte, because verifiers compare its encoding. The CA's key stays in
//! memory as long as the [`Authority`], and is never written to a file.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::rand::{SecureRandom, SystemRandom};
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use rustls::SignatureScheme;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::SigningKey;

use crate::client::certificate::{
    COMMON_NAME, GENERALIZED_TIME, INTEGER, OBJECT, OCTETS, ORGANIZATION, SEQUENCE, SET, UTC_TIME, common_name,
    is_authority, key_id, organizations, subject, validity,
};
use crate::client::tls::{Part, TlsError, certified};

/// A certificate is valid from this long before it is made, because clocks differ.
const GRACE: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(24 * 3_600);

const BITS: u8 = 0x03;
const UTF8: u8 = 0x0c;

/// The CA's signature algorithms, and their names in a certificate: an `AlgorithmIdentifier` in DER.
const ALGORITHMS: [(SignatureScheme, &[u8]); 4] = [
    (SignatureScheme::ED25519, &[0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70]),
    (SignatureScheme::ECDSA_NISTP256_SHA256, &[0x30, 0x0a, 0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03, 0x02]),
    (SignatureScheme::ECDSA_NISTP384_SHA384, &[0x30, 0x0a, 0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03, 0x03]),
    (
        SignatureScheme::RSA_PKCS1_SHA256,
        &[0x30, 0x0d, 0x06, 0x09, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x0b, 0x05, 0x00],
    ),
];

/// Extensions of every client certificate, in DER: its key signs handshakes, it is for a client, and it is not a CA.
const CLIENT: [&[u8]; 3] = [
    &[0x30, 0x0e, 0x06, 0x03, 0x55, 0x1d, 0x0f, 0x01, 0x01, 0xff, 0x04, 0x04, 0x03, 0x02, 0x07, 0x80],
    &[
        0x30, 0x13, 0x06, 0x03, 0x55, 0x1d, 0x25, 0x04, 0x0c, 0x30, 0x0a, 0x06, 0x08, 0x2b, 0x06, 0x01, 0x05, 0x05,
        0x07, 0x03, 0x02,
    ],
    &[0x30, 0x0c, 0x06, 0x03, 0x55, 0x1d, 0x13, 0x01, 0x01, 0xff, 0x04, 0x02, 0x30, 0x00],
];
/// The id of the extension that identifies the issuer's key.
const AUTHORITY_KEY: &[u8] = &[0x55, 0x1d, 0x23];

/// Why there is no certificate.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    /// The certificate or the key of the CA cannot be used.
    #[error(transparent)]
    Unusable(#[from] TlsError),
    /// The certificate is not a CA: it may not sign others.
    #[error("the certificate in {0} is no authority's: it may not sign others")]
    NoAuthority(String),
    /// The CA has expired, so its certificates would not be valid.
    #[error("the authority in {file} ended at {}: nothing that it signs is valid", humantime::format_rfc3339_seconds(*.at))]
    Over {
        /// The file with the CA.
        file: String,
        /// When it expired.
        at: SystemTime,
    },
    /// The CA is not valid yet, so servers would refuse its certificates.
    #[error("the CA in {file} is valid only from {}: is this machine's clock right?", humantime::format_rfc3339_seconds(*.from))]
    NotYet {
        /// The file with the CA.
        file: String,
        /// From when it is valid.
        from: SystemTime,
    },
    /// The system has no random numbers, or signing failed.
    #[error("this machine's cryptography failed")]
    Cryptography,
}

/// A CA that the servers trust.
#[derive(Debug)]
pub struct Authority {
    certificate: CertificateDer<'static>,
    key: Arc<dyn SigningKey>,
    until: SystemTime,
}

/// A client certificate with its key.
pub struct Issued {
    /// In PEM.
    pub certificate: String,
    /// In PEM, PKCS#8.
    pub key: String,
    /// When it expires. It never outlives its CA.
    pub until: SystemTime,
}

impl Authority {
    /// Reads a CA; `now` decides whether it is valid.
    ///
    /// # Errors
    /// [`AuthorityError`]: it cannot sign.
    pub fn read(certificate: Part, key: Part, now: SystemTime) -> Result<Authority, AuthorityError> {
        let file = certificate.place().display().to_string();
        let pair = certified(certificate, key)?;
        let certificate = pair.cert.into_iter().next().ok_or(AuthorityError::Cryptography)?;
        if !is_authority(&certificate) {
            return Err(AuthorityError::NoAuthority(file));
        }
        match validity(&certificate) {
            Some((from, _)) if from > now + GRACE => Err(AuthorityError::NotYet { file, from }),
            Some((_, until)) if until > now => Ok(Authority { certificate, key: pair.key, until }),
            Some((_, at)) => Err(AuthorityError::Over { file, at }),
            None => Err(AuthorityError::NoAuthority(file)),
        }
    }

    /// The CA's certificate in PEM. Its servers are checked against it.
    #[must_use]
    pub fn pem(&self) -> String {
        pem("CERTIFICATE", &self.certificate)
    }

    /// Its common name, or else its organization.
    #[must_use]
    pub fn name(&self) -> Option<String> {
        common_name(&self.certificate).or_else(|| organizations(&self.certificate).into_iter().next())
    }

    /// Signs a client certificate with this name and group, valid for `days` from `now`.
    ///
    /// # Errors
    /// [`AuthorityError::Cryptography`].
    pub fn issue(&self, name: &str, group: Option<&str>, days: u32, now: SystemTime) -> Result<Issued, AuthorityError> {
        let failed = |_| AuthorityError::Cryptography;
        let random = SystemRandom::new();
        let key = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &random).map_err(failed)?;
        let own = PrivateKeyDer::Pkcs8(key.as_ref().to_vec().into());
        let own = any_supported_type(&own).map_err(|_| AuthorityError::Cryptography)?;
        let mut serial = [0; 16];
        random.fill(&mut serial).map_err(failed)?;
        // Makes the number positive, and keeps its full length.
        serial[0] = serial[0] & 0x7f | 0x40;

        let offered = ALGORITHMS.map(|(scheme, _)| scheme);
        let signer = self.key.choose_scheme(&offered).ok_or(AuthorityError::Cryptography)?;
        let algorithm = ALGORITHMS.iter().find(|(scheme, _)| *scheme == signer.scheme());
        let (_, algorithm) = algorithm.ok_or(AuthorityError::Cryptography)?;

        let until = self.until.min(now + DAY * days);
        let public = own.public_key().ok_or(AuthorityError::Cryptography)?;
        let issuer = subject(&self.certificate).ok_or(AuthorityError::Cryptography)?;
        let group = group.map(|group| attribute(ORGANIZATION, group)).unwrap_or_default();
        let body = der(
            SEQUENCE,
            &[
                // Version 3, the first with extensions.
                &der(0xa0, &[&der(INTEGER, &[&[2]])]),
                &der(INTEGER, &[&serial]),
                algorithm,
                issuer,
                &der(SEQUENCE, &[&time(now - GRACE), &time(until)]),
                &der(SEQUENCE, &[&group, &attribute(COMMON_NAME, name)]),
                public.as_ref(),
                &der(0xa3, &[&der(SEQUENCE, &[CLIENT[0], CLIENT[1], CLIENT[2], &self.named()])]),
            ],
        );
        let signature = signer.sign(&body).map_err(|_| AuthorityError::Cryptography)?;
        let certificate = der(SEQUENCE, &[&body, algorithm, &der(BITS, &[&[0], &signature])]);
        Ok(Issued { certificate: pem("CERTIFICATE", &certificate), key: pem("PRIVATE KEY", key.as_ref()), until })
    }

    /// The extension that identifies the CA's key; empty if the CA has no key id.
    fn named(&self) -> Vec<u8> {
        let Some(id) = key_id(&self.certificate) else { return Vec::new() };
        let value = der(SEQUENCE, &[&der(0x80, &[id])]);
        der(SEQUENCE, &[&der(OBJECT, &[AUTHORITY_KEY]), &der(OCTETS, &[&value])])
    }
}

/// An element of DER: its tag, the length of its content, and the content.
fn der(tag: u8, content: &[&[u8]]) -> Vec<u8> {
    let length: usize = content.iter().map(|part| part.len()).sum();
    let bytes = length.to_be_bytes();
    let digits = &bytes[bytes.iter().position(|byte| *byte != 0).unwrap_or(bytes.len() - 1)..];
    let mut element = vec![tag];
    if length >= 0x80 {
        // At most eight digits, so their number fits into the byte before them.
        element.push(0x80 | u8::try_from(digits.len()).unwrap_or_default());
    }
    element.extend(digits);
    content.iter().for_each(|part| element.extend(*part));
    element
}

/// One part of a name.
fn attribute(kind: &[u8], text: &str) -> Vec<u8> {
    der(SET, &[&der(SEQUENCE, &[&der(OBJECT, &[kind]), &der(UTF8, &[text.as_bytes()])])])
}

/// DER writes years before 2050 with two digits.
fn time(at: SystemTime) -> Vec<u8> {
    let text: String = humantime::format_rfc3339_seconds(at).to_string().chars().filter(char::is_ascii_digit).collect();
    match text.as_str() {
        year if year < "2050" => der(UTC_TIME, &[&text.as_bytes()[2..], b"Z"]),
        _ => der(GENERALIZED_TIME, &[text.as_bytes(), b"Z"]),
    }
}

fn pem(label: &str, content: &[u8]) -> String {
    let packed = STANDARD.encode(content);
    let mut text = format!("-----BEGIN {label}-----\n");
    for (number, letter) in packed.chars().enumerate() {
        if number > 0 && number % 64 == 0 {
            text.push('\n');
        }
        text.push(letter);
    }
    text + &format!("\n-----END {label}-----\n")
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::process::Command;

    use defib_base::pem::parse_blocks;
    use rustls::pki_types::UnixTime;
    use rustls::server::WebPkiClientVerifier;
    use rustls::{RootCertStore, SignatureScheme};

    use super::*;

    fn openssl(folder: &Path, line: &str) -> String {
        let ran = Command::new("openssl").args(line.split_whitespace()).current_dir(folder).output().unwrap();
        assert!(ran.status.success(), "openssl {line}: {}", String::from_utf8_lossy(&ran.stderr));
        String::from_utf8(ran.stdout).unwrap()
    }

    fn authority(folder: &Path) -> Result<Authority, AuthorityError> {
        let part = |name: &str| Part::File(folder.join(name));
        Authority::read(part("ca.crt"), part("ca.key"), SystemTime::now())
    }

    /// The result of a server that demands client certificates.
    fn accepted(authority: &Authority, certificate: &str) -> Result<(), rustls::Error> {
        let mut roots = RootCertStore::empty();
        roots.add(authority.certificate.clone()).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let server = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build().unwrap();
        assert!(server.supported_verify_schemes().contains(&SignatureScheme::ECDSA_NISTP256_SHA256));
        let leaf = CertificateDer::from(parse_blocks(certificate.as_bytes()).unwrap().remove(0).content);
        server.verify_client_cert(&leaf, &[], UnixTime::now()).map(drop)
    }

    /// Talos makes P-256 and Ed25519 CAs, kubeadm RSA.
    #[test]
    fn what_every_kind_of_authority_signs_is_accepted_by_openssl_and_by_a_server() {
        if !defib_harness::has_program("openssl") {
            return;
        }
        let folder = tempfile::tempdir().unwrap();
        for kind in [
            "ecparam -name prime256v1 -genkey",
            "genpkey -algorithm ed25519",
            "genrsa",
            "genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-384",
        ] {
            openssl(folder.path(), &format!("{kind} -out ca.key"));
            openssl(
                folder.path(),
                "req -x509 -new -key ca.key -subj /O=kubernetes -addext keyUsage=critical,keyCertSign -days 90 -out ca.crt",
            );
            let authority = authority(folder.path()).unwrap();
            let issued = authority.issue("defib", Some("system:monitoring"), 30, SystemTime::now()).unwrap();
            std::fs::write(folder.path().join("own.crt"), &issued.certificate).unwrap();
            std::fs::write(folder.path().join("own.key"), &issued.key).unwrap();
            let said = openssl(folder.path(), "verify -x509_strict -purpose sslclient -CAfile ca.crt own.crt");
            assert!(said.contains("own.crt: OK"), "{kind}: {said}");
            let said = openssl(folder.path(), "x509 -in own.crt -noout -subject -issuer -nameopt RFC2253");
            assert_eq!(said, "subject=CN=defib,O=system:monitoring\nissuer=O=kubernetes\n", "{kind}");
            accepted(&authority, &issued.certificate).unwrap();
            let part = |name: &str| Part::File(folder.path().join(name));
            let pair = certified(part("own.crt"), part("own.key")).unwrap();
            assert_eq!(organizations(&pair.cert[0]), ["system:monitoring"]);
            assert!(matches!(
                Authority::read(part("own.crt"), part("own.key"), SystemTime::now()),
                Err(AuthorityError::NoAuthority(_))
            ));
        }
    }

    #[test]
    fn nothing_outlives_its_authority() {
        if !defib_harness::has_program("openssl") {
            return;
        }
        let folder = tempfile::tempdir().unwrap();
        openssl(folder.path(), "genpkey -algorithm ed25519 -out ca.key");
        openssl(folder.path(), "req -x509 -new -key ca.key -subj /CN=a -days 9 -out ca.crt");
        let authority = authority(folder.path()).unwrap();
        let issued = authority.issue("defib", None, 365, SystemTime::now()).unwrap();
        assert_eq!(issued.until, authority.until);
        let later = SystemTime::now() + DAY * 10;
        let part = |name: &str| Part::File(folder.path().join(name));
        let error = Authority::read(part("ca.crt"), part("ca.key"), later).unwrap_err().to_string();
        assert!(error.contains("ended at"), "{error}");
        let error = Authority::read(part("ca.crt"), part("ca.key"), SystemTime::now() - DAY).unwrap_err().to_string();
        assert!(error.contains("is valid only from"), "{error}");
    }

    #[test]
    fn lengths_and_times_have_both_their_forms() {
        assert_eq!(der(OCTETS, &[]), [4, 0]);
        assert_eq!(der(OCTETS, &[&[7; 0x7f]])[..3], [4, 0x7f, 7]);
        assert_eq!(der(OCTETS, &[&[7; 0x80]])[..4], [4, 0x81, 0x80, 7]);
        assert_eq!(der(OCTETS, &[&[7; 0x100]])[..5], [4, 0x82, 1, 0, 7]);
        let at = |text: &str| time(humantime::parse_rfc3339(text).unwrap());
        assert_eq!(at("2049-12-31T23:59:59Z"), der(UTC_TIME, &[b"491231235959Z"]));
        assert_eq!(at("2050-01-01T00:00:00Z"), der(GENERALIZED_TIME, &[b"20500101000000Z"]));
    }
}
