//! Matches a certificate with its key across two files, and explains why a key is unusable.
//!
//! These files often contain more than defib needs, in any order: the CA before the certificate, curve parameters
//! before the key, an old key next to the new one. defib takes the first key that matches any certificate and puts that
//! certificate first. Like Go, it reads the key type from the key itself, because PEM labels differ between tools. A
//! certificate needs no extensions: openssl adds none by default.

use defib_formats::pem::PemBlock;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use crate::certificate::{INTEGER, OBJECT_IDENTIFIER, OCTET_STRING, SEQUENCE, public_key, read_element, read_tagged};

/// At most this many keys of one file are tried.
const KEYS_MAX: usize = 16;

const CURVE_TAG: u8 = 0xa0;

/// Why there is no usable certificate and key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum KeyPairError {
    /// No block holds a private key.
    NoKey,
    /// The key can only be read with a passphrase.
    Encrypted,
    /// The key is not supported for TLS. Holds the key type, with its indefinite article.
    Unsupported(String),
    /// No certificate matches any of the keys.
    Mismatch,
}

/// Returns the key and the certificate chain, with the matching certificate first.
pub(super) fn match_key_pair(
    mut chain: Vec<CertificateDer<'static>>,
    blocks: Vec<PemBlock>,
) -> Result<CertifiedKey, KeyPairError> {
    let mut last_error = KeyPairError::NoKey;
    for block in blocks.into_iter().filter(|block| block.label.ends_with("PRIVATE KEY")).take(KEYS_MAX) {
        let key = match parse_key(block) {
            Ok(key) => key,
            Err(error) => {
                last_error = error;
                continue;
            }
        };
        let Ok(signing_key) = any_supported_type(&key) else {
            last_error = KeyPairError::Unsupported(describe_key(key.secret_der()));
            continue;
        };
        let leaf_index = {
            let public = signing_key.public_key();
            let matches_key = |certificate: &CertificateDer<'static>| {
                public.as_ref().is_some_and(|public| public_key(certificate) == Some(public.as_ref()))
            };
            chain.iter().position(matches_key)
        };
        if let Some(leaf_index) = leaf_index {
            chain[..=leaf_index].rotate_right(1);
            return Ok(CertifiedKey::new(chain, signing_key));
        }
        last_error = KeyPairError::Mismatch;
    }
    Err(last_error)
}

fn parse_key(block: PemBlock) -> Result<PrivateKeyDer<'static>, KeyPairError> {
    if block.encrypted {
        return Err(KeyPairError::Encrypted);
    }
    if block.label.starts_with("OPENSSH") {
        return Err(KeyPairError::Unsupported("a key for SSH".to_owned()));
    }
    if block.label.starts_with("DSA") {
        return Err(KeyPairError::Unsupported("a DSA key".to_owned()));
    }
    PrivateKeyDer::try_from(block.content).map_err(|_| KeyPairError::Unsupported("a key of no known form".to_owned()))
}

/// Names of algorithms and curves, by the content bytes of their object identifiers.
const KEY_TYPES: [(&[u8], &str); 12] = [
    (&[0x2b, 0x81, 0x04, 0x00, 0x23], "a P-521 key"),
    (&[0x2b, 0x81, 0x04, 0x00, 0x21], "a P-224 key"),
    (&[0x2b, 0x81, 0x04, 0x00, 0x0a], "a secp256k1 key"),
    (&[0x2b, 0x24, 0x03, 0x03, 0x02, 0x08, 0x01, 0x01, 0x07], "a Brainpool key"),
    (&[0x2b, 0x24, 0x03, 0x03, 0x02, 0x08, 0x01, 0x01, 0x0b], "a Brainpool key"),
    (&[0x2b, 0x24, 0x03, 0x03, 0x02, 0x08, 0x01, 0x01, 0x0d], "a Brainpool key"),
    (&[0x2b, 0x65, 0x71], "an Ed448 key"),
    (&[0x2b, 0x65, 0x6e], "an X25519 key, which cannot sign"),
    (&[0x2a, 0x86, 0x48, 0xce, 0x38, 0x04, 0x01], "a DSA key"),
    (&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x0a], "an RSA-PSS key"),
    (&[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01], "a key on a curve of its own"),
    (RSA_OID, "an RSA key"),
];

const RSA_OID: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x01];

/// Describes the type of a DER key, with its indefinite article.
fn describe_key(der: &[u8]) -> String {
    let describe_rsa = |modulus: &[u8]| {
        let modulus = modulus.strip_prefix(&[0]).unwrap_or(modulus);
        format!("an RSA key of {} bits", modulus.len() * 8)
    };
    let rsa_modulus =
        |der: &[u8]| Some(read_tagged(read_tagged(read_tagged(der, SEQUENCE)?.0, INTEGER)?.1, INTEGER)?.0.to_vec());
    if let Some(modulus) = rsa_modulus(der) {
        return describe_rsa(&modulus);
    }
    let (algorithm, curve, inner) = parse_key_identifiers(der).unwrap_or_default();
    if let Some(modulus) = rsa_modulus(inner)
        && algorithm == RSA_OID
    {
        return describe_rsa(&modulus);
    }
    let name_of = |oid: &[u8]| KEY_TYPES.iter().find(|(identifier, _)| *identifier == oid).map(|(_, kind)| *kind);
    name_of(curve).or_else(|| name_of(algorithm)).unwrap_or("a key of an unknown kind").to_owned()
}

/// Returns the algorithm, the curve (if any) and the inner key of a PKCS#8 key, or only the curve of a SEC1 key.
fn parse_key_identifiers(der: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let (_, rest) = read_tagged(read_tagged(der, SEQUENCE)?.0, INTEGER)?;
    if let Some((_, rest)) = read_tagged(rest, OCTET_STRING) {
        let curve = read_tagged(rest, CURVE_TAG).and_then(|(curve, _)| read_tagged(curve, OBJECT_IDENTIFIER));
        return Some((&[], curve?.0, &[]));
    }
    let (algorithm, rest) = read_tagged(rest, SEQUENCE)?;
    let (algorithm, parameter) = read_tagged(algorithm, OBJECT_IDENTIFIER)?;
    let curve = read_tagged(parameter, OBJECT_IDENTIFIER).map(|(curve, _)| curve).unwrap_or_default();
    Some((algorithm, curve, read_element(rest)?.1))
}
