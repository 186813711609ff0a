//! Generates client keys, and either signs their certificates with an existing CA or creates signing requests.
//!
//! rustls signs with the CA's key, whatever its type; ring generates the new key. The certificate itself is a few
//! nested DER sequences (RFC 5280). They are encoded here, because a library for that would be larger than all other
//! dependencies of this module. The issuer's name is copied byte for byte, because verifiers compare its encoding. The
//! CA's key stays in memory as long as the [`CertificateAuthority`], and is never written to a file.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use defib_transport::certificate::{
    DER_GENERALIZED_TIME, DER_INTEGER, DER_OBJECT_IDENTIFIER, DER_OCTET_STRING, DER_SEQUENCE, DER_SET, DER_UTC_TIME,
    OID_COMMON_NAME, OID_ORGANIZATION, common_name, is_ca, subject_der, subject_key_id, subject_organizations,
    validity_period,
};
use defib_transport::tls::{PemSource, TlsCredentialError, load_certified_key};
use ring::rand::{SecureRandom, SystemRandom};
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use rustls::SignatureScheme;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{Signer, SigningKey};

/// A certificate is backdated by this much, to allow for clock skew.
const CLOCK_SKEW: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(24 * 3_600);

const BIT_STRING: u8 = 0x03;
const UTF8_STRING: u8 = 0x0c;

// The context-specific DER tags of fields in a request (RFC 2986) and in a certificate (RFC 5280).
const ATTRIBUTES_TAG: u8 = 0xa0;
const VERSION_TAG: u8 = 0xa0;
const EXTENSIONS_TAG: u8 = 0xa3;
const KEY_IDENTIFIER_TAG: u8 = 0x80;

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
const CLIENT_EXTENSIONS: [&[u8]; 3] = [
    &[0x30, 0x0e, 0x06, 0x03, 0x55, 0x1d, 0x0f, 0x01, 0x01, 0xff, 0x04, 0x04, 0x03, 0x02, 0x07, 0x80],
    &[
        0x30, 0x13, 0x06, 0x03, 0x55, 0x1d, 0x25, 0x04, 0x0c, 0x30, 0x0a, 0x06, 0x08, 0x2b, 0x06, 0x01, 0x05, 0x05,
        0x07, 0x03, 0x02,
    ],
    &[0x30, 0x0c, 0x06, 0x03, 0x55, 0x1d, 0x13, 0x01, 0x01, 0xff, 0x04, 0x02, 0x30, 0x00],
];
/// The id of the extension that identifies the issuer's key.
const OID_AUTHORITY_KEY_ID: &[u8] = &[0x55, 0x1d, 0x23];

/// Why a certificate cannot be issued.
#[derive(Debug, thiserror::Error)]
pub enum CaError {
    /// The certificate or the key of the CA cannot be used.
    #[error(transparent)]
    Unusable(#[from] TlsCredentialError),
    /// The certificate is not a CA: it may not sign others.
    #[error("the certificate in {0} is not a CA and cannot sign certificates")]
    NotCa(String),
    /// The CA has expired, so its certificates would not be valid.
    #[error(
        "the CA in {file} expired at {}, so certificates signed by it would be invalid",
        humantime::format_rfc3339_seconds(*.at)
    )]
    Expired {
        /// The file with the CA.
        file: String,
        /// When it expired.
        at: SystemTime,
    },
    /// The CA is not valid yet, so servers would refuse its certificates.
    #[error(
        "the CA in {file} is not valid until {}; check this host's clock",
        humantime::format_rfc3339_seconds(*.from)
    )]
    NotYetValid {
        /// The file with the CA.
        file: String,
        /// When it becomes valid.
        from: SystemTime,
    },
    /// The system has no random numbers, or signing failed.
    #[error("a cryptographic operation failed on this host")]
    Cryptography,
}

/// A CA that the servers trust.
#[derive(Debug)]
pub struct CertificateAuthority {
    certificate: CertificateDer<'static>,
    key: Arc<dyn SigningKey>,
    not_after: SystemTime,
}

/// A client certificate with its key.
pub struct IssuedCertificate {
    /// In PEM.
    pub certificate_pem: String,
    /// In PEM, PKCS#8.
    pub key_pem: String,
    /// When it expires. It never outlives its CA.
    pub not_after: SystemTime,
}

/// A new key and a PKCS#10 request for its certificate (RFC 2986).
pub struct KeyAndCsr {
    /// In PEM, PKCS#8.
    pub key_pem: String,
    /// In PEM.
    pub request_pem: String,
}

impl KeyAndCsr {
    /// Generates a key, and a request for a certificate with this name and group.
    ///
    /// # Errors
    /// [`CaError::Cryptography`].
    pub fn generate(name: &str, group: Option<&str>) -> Result<KeyAndCsr, CaError> {
        let (key, key_pem) = generate_key()?;
        let public_key = key.public_key().ok_or(CaError::Cryptography)?;
        let version = encode_der(DER_INTEGER, &[&[0]]);
        let no_attributes = encode_der(ATTRIBUTES_TAG, &[]);
        let info =
            encode_der(DER_SEQUENCE, &[&version, &encode_subject(name, group), public_key.as_ref(), &no_attributes]);
        let (signer, algorithm) = choose_signer(key.as_ref())?;
        let request = append_signature(&info, signer.as_ref(), algorithm)?;
        Ok(KeyAndCsr { key_pem, request_pem: encode_pem("CERTIFICATE REQUEST", &request) })
    }
}

/// Returns only the certificates of a PEM text, so that a key next to them is never copied.
///
/// # Errors
/// [`TlsCredentialError`] if the text cannot be read or has no certificate.
pub fn read_certificates_as_pem(source: &PemSource) -> Result<String, TlsCredentialError> {
    Ok(source.read_certificates()?.iter().map(|certificate| encode_pem("CERTIFICATE", certificate)).collect())
}

impl CertificateAuthority {
    /// Reads a CA; `now` decides whether it is valid.
    ///
    /// # Errors
    /// [`CaError`] if the CA cannot be read, is not valid at `now`, or may not sign certificates.
    pub fn load(certificate: PemSource, key: PemSource, now: SystemTime) -> Result<CertificateAuthority, CaError> {
        let file = certificate.path().display().to_string();
        let pair = load_certified_key(certificate, key)?;
        let certificate = pair.cert.into_iter().next().ok_or(CaError::Cryptography)?;
        if !is_ca(&certificate) {
            return Err(CaError::NotCa(file));
        }
        match validity_period(&certificate) {
            Some((from, _)) if from > now + CLOCK_SKEW => Err(CaError::NotYetValid { file, from }),
            Some((_, not_after)) if not_after > now => {
                Ok(CertificateAuthority { certificate, key: pair.key, not_after })
            }
            Some((_, at)) => Err(CaError::Expired { file, at }),
            None => Err(CaError::NotCa(file)),
        }
    }

    /// The CA's certificate in PEM. Its servers are checked against it.
    pub fn certificate_pem(&self) -> String {
        encode_pem("CERTIFICATE", &self.certificate)
    }

    /// Returns the CA's common name, or else its organization.
    pub fn subject_name(&self) -> Option<String> {
        common_name(&self.certificate).or_else(|| subject_organizations(&self.certificate).into_iter().next())
    }

    /// Signs a client certificate with this name and group, valid for `days` from `now`.
    ///
    /// # Errors
    /// [`CaError::Cryptography`].
    pub fn issue_client_certificate(
        &self,
        name: &str,
        group: Option<&str>,
        days: u32,
        now: SystemTime,
    ) -> Result<IssuedCertificate, CaError> {
        let (client_key, key_pem) = generate_key()?;
        let mut serial = [0; 16];
        SystemRandom::new().fill(&mut serial).map_err(|_| CaError::Cryptography)?;
        // Makes the number positive, and keeps its full length.
        serial[0] = serial[0] & 0x7f | 0x40;

        let (signer, algorithm) = choose_signer(self.key.as_ref())?;
        let not_after = self.not_after.min(now + DAY * days);
        let public_key = client_key.public_key().ok_or(CaError::Cryptography)?;
        let issuer = subject_der(&self.certificate).ok_or(CaError::Cryptography)?;
        let key_id = self.authority_key_extension();
        let extensions =
            encode_der(DER_SEQUENCE, &[CLIENT_EXTENSIONS[0], CLIENT_EXTENSIONS[1], CLIENT_EXTENSIONS[2], &key_id]);
        let to_be_signed = encode_der(
            DER_SEQUENCE,
            &[
                // Version 3, the first with extensions, is encoded as 2.
                &encode_der(VERSION_TAG, &[&encode_der(DER_INTEGER, &[&[2]])]),
                &encode_der(DER_INTEGER, &[&serial]),
                algorithm,
                issuer,
                &encode_der(DER_SEQUENCE, &[&encode_time(now - CLOCK_SKEW), &encode_time(not_after)]),
                &encode_subject(name, group),
                public_key.as_ref(),
                &encode_der(EXTENSIONS_TAG, &[&extensions]),
            ],
        );
        let certificate = append_signature(&to_be_signed, signer.as_ref(), algorithm)?;
        Ok(IssuedCertificate { certificate_pem: encode_pem("CERTIFICATE", &certificate), key_pem, not_after })
    }

    /// The extension that identifies the CA's key; empty if the CA has no key id.
    fn authority_key_extension(&self) -> Vec<u8> {
        let Some(id) = subject_key_id(&self.certificate) else { return Vec::new() };
        let value = encode_der(DER_SEQUENCE, &[&encode_der(KEY_IDENTIFIER_TAG, &[id])]);
        encode_der(
            DER_SEQUENCE,
            &[&encode_der(DER_OBJECT_IDENTIFIER, &[OID_AUTHORITY_KEY_ID]), &encode_der(DER_OCTET_STRING, &[&value])],
        )
    }
}

/// Generates a P-256 key, and also returns it in PEM.
fn generate_key() -> Result<(Arc<dyn SigningKey>, String), CaError> {
    let pkcs8 = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &SystemRandom::new())
        .map_err(|_| CaError::Cryptography)?;
    let key = any_supported_type(&PrivateKeyDer::Pkcs8(pkcs8.as_ref().to_vec().into()));
    Ok((key.map_err(|_| CaError::Cryptography)?, encode_pem("PRIVATE KEY", pkcs8.as_ref())))
}

/// Returns a signer for the key, and the `AlgorithmIdentifier` of its signatures.
fn choose_signer(key: &dyn SigningKey) -> Result<(Box<dyn Signer>, &'static [u8]), CaError> {
    let signer = key.choose_scheme(&ALGORITHMS.map(|(scheme, _)| scheme)).ok_or(CaError::Cryptography)?;
    let algorithm = ALGORITHMS.into_iter().find(|(scheme, _)| *scheme == signer.scheme());
    let (_, algorithm) = algorithm.ok_or(CaError::Cryptography)?;
    Ok((signer, algorithm))
}

/// Wraps the content of a certificate or a request together with its signature.
fn append_signature(content: &[u8], signer: &dyn Signer, algorithm: &[u8]) -> Result<Vec<u8>, CaError> {
    let signature = signer.sign(content).map_err(|_| CaError::Cryptography)?;
    Ok(encode_der(DER_SEQUENCE, &[content, algorithm, &encode_der(BIT_STRING, &[&[0], &signature])]))
}

/// Encodes a distinguished name. Kubernetes reads the user from the common name and the group from the organization.
fn encode_subject(name: &str, group: Option<&str>) -> Vec<u8> {
    let group = group.map(|group| encode_attribute(OID_ORGANIZATION, group)).unwrap_or_default();
    encode_der(DER_SEQUENCE, &[&group, &encode_attribute(OID_COMMON_NAME, name)])
}

/// Encodes a DER element: the tag, the length of the content, and the content.
fn encode_der(tag: u8, content: &[&[u8]]) -> Vec<u8> {
    let length: usize = content.iter().map(|part| part.len()).sum();
    let bytes = length.to_be_bytes();
    let digits = &bytes[bytes.iter().position(|byte| *byte != 0).unwrap_or(bytes.len() - 1)..];
    let mut element = vec![tag];
    if length >= 0x80 {
        // At most eight digits, so their number fits into the byte before them.
        element.push(0x80 | u8::try_from(digits.len()).unwrap_or_default());
    }
    element.extend(digits);
    for part in content {
        element.extend(*part);
    }
    element
}

/// Encodes one attribute of a distinguished name.
fn encode_attribute(kind: &[u8], text: &str) -> Vec<u8> {
    encode_der(
        DER_SET,
        &[&encode_der(
            DER_SEQUENCE,
            &[&encode_der(DER_OBJECT_IDENTIFIER, &[kind]), &encode_der(UTF8_STRING, &[text.as_bytes()])],
        )],
    )
}

/// DER writes years before 2050 with two digits.
fn encode_time(at: SystemTime) -> Vec<u8> {
    let text: String = humantime::format_rfc3339_seconds(at).to_string().chars().filter(char::is_ascii_digit).collect();
    if text.as_str() < "2050" {
        encode_der(DER_UTC_TIME, &[&text.as_bytes()[2..], b"Z"])
    } else {
        encode_der(DER_GENERALIZED_TIME, &[text.as_bytes(), b"Z"])
    }
}

fn encode_pem(label: &str, content: &[u8]) -> String {
    let encoded = STANDARD.encode(content);
    let mut text = format!("-----BEGIN {label}-----\n");
    for (index, c) in encoded.chars().enumerate() {
        if index > 0 && index % 64 == 0 {
            text.push('\n');
        }
        text.push(c);
    }
    text + &format!("\n-----END {label}-----\n")
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::process::Command;

    use defib_formats::pem::parse_blocks;
    use rustls::pki_types::UnixTime;
    use rustls::server::WebPkiClientVerifier;
    use rustls::{RootCertStore, SignatureScheme};

    use super::*;

    fn openssl(dir: &Path, line: &str) -> String {
        let output = Command::new("openssl").args(line.split_whitespace()).current_dir(dir).output().unwrap();
        assert!(output.status.success(), "openssl {line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    fn load_ca(dir: &Path) -> Result<CertificateAuthority, CaError> {
        let pem_file = |name: &str| PemSource::File(dir.join(name));
        CertificateAuthority::load(pem_file("ca.crt"), pem_file("ca.key"), SystemTime::now())
    }

    /// Verifies the certificate as a server that requires client certificates would.
    fn verify_client(ca: &CertificateAuthority, certificate: &str) -> Result<(), rustls::Error> {
        let mut roots = RootCertStore::empty();
        roots.add(ca.certificate.clone()).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let server = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build().unwrap();
        assert!(server.supported_verify_schemes().contains(&SignatureScheme::ECDSA_NISTP256_SHA256));
        let leaf = CertificateDer::from(parse_blocks(certificate.as_bytes()).unwrap().remove(0).content);
        server.verify_client_cert(&leaf, &[], UnixTime::now()).map(drop)
    }

    /// Talos makes P-256 and Ed25519 CAs, kubeadm RSA.
    #[test]
    fn openssl_and_rustls_accept_certificates_from_every_ca_type() {
        if !defib_harness::has_program_or_skip("openssl") {
            return;
        }
        let dir = tempfile::tempdir().unwrap();
        for kind in [
            "ecparam -name prime256v1 -genkey",
            "genpkey -algorithm ed25519",
            "genrsa",
            "genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-384",
        ] {
            openssl(dir.path(), &format!("{kind} -out ca.key"));
            openssl(
                dir.path(),
                "req -x509 -new -key ca.key -subj /O=kubernetes -addext keyUsage=critical,keyCertSign -days 90 -out \
                 ca.crt",
            );
            let ca = load_ca(dir.path()).unwrap();
            let issued =
                ca.issue_client_certificate("defib", Some("system:monitoring"), 30, SystemTime::now()).unwrap();
            std::fs::write(dir.path().join("own.crt"), &issued.certificate_pem).unwrap();
            std::fs::write(dir.path().join("own.key"), &issued.key_pem).unwrap();
            let output = openssl(dir.path(), "verify -x509_strict -purpose sslclient -CAfile ca.crt own.crt");
            assert!(output.contains("own.crt: OK"), "{kind}: {output}");
            let output = openssl(dir.path(), "x509 -in own.crt -noout -subject -issuer -nameopt RFC2253");
            assert_eq!(output, "subject=CN=defib,O=system:monitoring\nissuer=O=kubernetes\n", "{kind}");
            verify_client(&ca, &issued.certificate_pem).unwrap();
            let pem_file = |name: &str| PemSource::File(dir.path().join(name));
            let pair = load_certified_key(pem_file("own.crt"), pem_file("own.key")).unwrap();
            assert_eq!(subject_organizations(&pair.cert[0]), ["system:monitoring"]);
            assert!(matches!(
                CertificateAuthority::load(pem_file("own.crt"), pem_file("own.key"), SystemTime::now()),
                Err(CaError::NotCa(_))
            ));
        }
    }

    #[test]
    fn certificate_never_outlives_its_ca() {
        if !defib_harness::has_program_or_skip("openssl") {
            return;
        }
        let dir = tempfile::tempdir().unwrap();
        openssl(dir.path(), "genpkey -algorithm ed25519 -out ca.key");
        openssl(dir.path(), "req -x509 -new -key ca.key -subj /CN=a -days 9 -out ca.crt");
        let ca = load_ca(dir.path()).unwrap();
        let issued = ca.issue_client_certificate("defib", None, 365, SystemTime::now()).unwrap();
        assert_eq!(issued.not_after, ca.not_after);
        let later = SystemTime::now() + DAY * 10;
        let pem_file = |name: &str| PemSource::File(dir.path().join(name));
        let error = CertificateAuthority::load(pem_file("ca.crt"), pem_file("ca.key"), later).unwrap_err().to_string();
        assert!(error.contains("expired at"), "{error}");
        let error = CertificateAuthority::load(pem_file("ca.crt"), pem_file("ca.key"), SystemTime::now() - DAY)
            .unwrap_err()
            .to_string();
        assert!(error.contains("is not valid until"), "{error}");
    }

    #[test]
    fn encodes_short_and_long_lengths_and_times() {
        assert_eq!(encode_der(DER_OCTET_STRING, &[]), [4, 0]);
        assert_eq!(encode_der(DER_OCTET_STRING, &[&[7; 0x7f]])[..3], [4, 0x7f, 7]);
        assert_eq!(encode_der(DER_OCTET_STRING, &[&[7; 0x80]])[..4], [4, 0x81, 0x80, 7]);
        assert_eq!(encode_der(DER_OCTET_STRING, &[&[7; 0x100]])[..5], [4, 0x82, 1, 0, 7]);
        let encode = |text: &str| encode_time(humantime::parse_rfc3339(text).unwrap());
        assert_eq!(encode("2049-12-31T23:59:59Z"), encode_der(DER_UTC_TIME, &[b"491231235959Z"]));
        assert_eq!(encode("2050-01-01T00:00:00Z"), encode_der(DER_GENERALIZED_TIME, &[b"20500101000000Z"]));
    }
}
