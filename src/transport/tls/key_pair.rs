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
use x509_parser::asn1_rs::{Any, FromDer, Oid, Tag};

use crate::certificate::public_key;

/// At most this many keys of one file are tried.
const MAX_KEYS: usize = 16;

/// Why there is no usable certificate and key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum KeyPairError {
    /// No block holds a private key.
    NoKey,
    /// The key can only be read with a passphrase.
    Encrypted,
    /// The key is not supported for TLS. Holds the key type, with its indefinite article.
    Unsupported(String),
    /// The key is of the type that Talos issues with `--with-pqc`.
    PostQuantum,
    /// No certificate matches any of the keys.
    Mismatch,
}

/// Returns the key and the certificate chain, with the matching certificate first.
pub(super) fn match_key_pair(
    mut chain: Vec<CertificateDer<'static>>,
    blocks: Vec<PemBlock>,
) -> Result<CertifiedKey, KeyPairError> {
    let mut last_error = KeyPairError::NoKey;
    for block in blocks.into_iter().filter(|block| block.label.ends_with("PRIVATE KEY")).take(MAX_KEYS) {
        let key = match parse_key(block) {
            Ok(key) => key,
            Err(error) => {
                last_error = error;
                continue;
            }
        };
        let Ok(signing_key) = any_supported_type(&key) else {
            last_error = classify_unusable_key(key.secret_der());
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
    if block.is_encrypted {
        return Err(KeyPairError::Encrypted);
    }
    if block.label.starts_with("OPENSSH") {
        return Err(KeyPairError::Unsupported("an SSH key".to_owned()));
    }
    if block.label.starts_with("DSA") {
        return Err(KeyPairError::Unsupported("a DSA key".to_owned()));
    }
    PrivateKeyDer::try_from(block.content)
        .map_err(|_| KeyPairError::Unsupported("a key in an unknown format".to_owned()))
}

/// Names of algorithms and curves, by their object identifiers.
const KEY_TYPES: [(&str, &str); 12] = [
    ("1.3.132.0.35", "a P-521 key"),
    ("1.3.132.0.33", "a P-224 key"),
    ("1.3.132.0.10", "a secp256k1 key"),
    ("1.3.36.3.3.2.8.1.1.7", "a Brainpool key"),
    ("1.3.36.3.3.2.8.1.1.11", "a Brainpool key"),
    ("1.3.36.3.3.2.8.1.1.13", "a Brainpool key"),
    ("1.3.101.113", "an Ed448 key"),
    ("1.3.101.110", "an X25519 key, which cannot sign"),
    ("1.2.840.10040.4.1", "a DSA key"),
    ("1.2.840.113549.1.1.10", "an RSA-PSS key"),
    ("1.2.840.10045.2.1", "an EC key with a custom curve"),
    (RSA_OID, "an RSA key"),
];

const RSA_OID: &str = "1.2.840.113549.1.1.1";

/// The three strengths of ML-DSA.
const ML_DSA_OIDS: [&str; 3] = ["2.16.840.1.101.3.4.3.17", "2.16.840.1.101.3.4.3.18", "2.16.840.1.101.3.4.3.19"];

fn classify_unusable_key(der: &[u8]) -> KeyPairError {
    let (identifiers, inner_key) = match sequence_fields(der).as_slice() {
        // PKCS#8: the algorithm, then the curve, if any.
        [_, algorithm, key, ..] if algorithm.tag() == Tag::Sequence => (object_identifiers(algorithm), key.data),
        // SEC1: only the curve.
        [_, key, curve, ..] if key.tag() == Tag::OctetString => (object_identifiers(curve), der),
        // PKCS#1 is always RSA.
        _ => (Vec::new(), der),
    };
    if identifiers.first().is_none_or(|algorithm| algorithm == RSA_OID)
        && let Some(modulus) = sequence_fields(inner_key).get(1).filter(|field| field.tag() == Tag::Integer)
    {
        let modulus = modulus.data.strip_prefix(&[0]).unwrap_or(modulus.data);
        return KeyPairError::Unsupported(format!("a {}-bit RSA key", modulus.len() * 8));
    }
    if identifiers.iter().any(|oid| ML_DSA_OIDS.contains(&oid.as_str())) {
        return KeyPairError::PostQuantum;
    }
    let known = identifiers.iter().rev().find_map(|oid| KEY_TYPES.iter().find(|(known, _)| known == oid));
    KeyPairError::Unsupported(known.map_or("a key of an unknown type", |(_, name)| name).to_owned())
}

fn sequence_fields(der: &[u8]) -> Vec<Any<'_>> {
    Vec::<Any<'_>>::from_der(der).map(|(_, fields)| fields).unwrap_or_default()
}

/// Returns the object identifiers at the start of an element's content, in dotted form.
fn object_identifiers(element: &Any<'_>) -> Vec<String> {
    let mut identifiers = Vec::new();
    let mut content = element.data;
    while let Ok((rest, field)) = Any::from_der(content)
        && field.tag() == Tag::Oid
    {
        identifiers.push(Oid::new(field.data.into()).to_id_string());
        content = rest;
    }
    identifiers
}
