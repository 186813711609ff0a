//! Which certificate and which key of two files belong together, and why a key cannot be used.
//!
//! These files often contain more than defib needs, in any order: the CA before the certificate, the parameters of a
//! curve before the key, an old key beside the new one. So defib takes the first key that fits any certificate, and
//! puts that certificate first. It reads the kind of a key from the key itself, as Go does, because labels differ from
//! program to program. A certificate needs no extension: openssl adds none by default.

use defib_base::pem::PemBlock;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use crate::client::certificate::{INTEGER, OBJECT, OCTETS, SEQUENCE, element, public_key, tagged};

/// At most this many keys of one file are tried.
const KEYS_MAX: usize = 16;

const CURVE: u8 = 0xa0;

/// Why there is no usable certificate and key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Misfit {
    /// No block holds a private key.
    NoKey,
    /// The key can only be read with a passphrase.
    Encrypted,
    /// The key cannot be used for TLS here. The text is its kind, with its article.
    Useless(String),
    /// No certificate fits any of the keys.
    Strangers,
}

/// The certificates, the one that fits the key first, and the key.
pub(super) fn pair(mut chain: Vec<CertificateDer<'static>>, blocks: Vec<PemBlock>) -> Result<CertifiedKey, Misfit> {
    let mut misfit = Misfit::NoKey;
    for block in blocks.into_iter().filter(|block| block.label.ends_with("PRIVATE KEY")).take(KEYS_MAX) {
        let key = match key(block) {
            Ok(key) => key,
            Err(why) => {
                misfit = why;
                continue;
            }
        };
        let Ok(signing) = any_supported_type(&key) else {
            misfit = Misfit::Useless(kind(key.secret_der()));
            continue;
        };
        let leaf = {
            let own = signing.public_key();
            let fits = |certificate: &CertificateDer<'static>| {
                own.as_ref().is_some_and(|own| public_key(certificate) == Some(own.as_ref()))
            };
            chain.iter().position(fits)
        };
        if let Some(leaf) = leaf {
            chain[..=leaf].rotate_right(1);
            return Ok(CertifiedKey::new(chain, signing));
        }
        misfit = Misfit::Strangers;
    }
    Err(misfit)
}

fn key(block: PemBlock) -> Result<PrivateKeyDer<'static>, Misfit> {
    if block.encrypted {
        return Err(Misfit::Encrypted);
    }
    if block.label.starts_with("OPENSSH") {
        return Err(Misfit::Useless("a key for SSH".to_owned()));
    }
    if block.label.starts_with("DSA") {
        return Err(Misfit::Useless("a DSA key".to_owned()));
    }
    PrivateKeyDer::try_from(block.content).map_err(|_| Misfit::Useless("a key of no known form".to_owned()))
}

/// Algorithms and curves, by the content of their object identifiers.
const KINDS: [(&[u8], &str); 12] = [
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
    (RSA, "an RSA key"),
];

const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x01];

/// The kind of a key in DER, with its article.
fn kind(der: &[u8]) -> String {
    let bits = |modulus: &[u8]| {
        let modulus = modulus.strip_prefix(&[0]).unwrap_or(modulus);
        format!("an RSA key of {} bits", modulus.len() * 8)
    };
    let modulus = |der: &[u8]| Some(tagged(tagged(tagged(der, SEQUENCE)?.0, INTEGER)?.1, INTEGER)?.0.to_vec());
    if let Some(modulus) = modulus(der) {
        return bits(&modulus);
    }
    let (algorithm, curve, inner) = identifiers(der).unwrap_or_default();
    if let Some(modulus) = modulus(inner).filter(|_| algorithm == RSA) {
        return bits(&modulus);
    }
    let named = |wanted: &[u8]| KINDS.iter().find(|(identifier, _)| *identifier == wanted).map(|(_, kind)| *kind);
    named(curve).or_else(|| named(algorithm)).unwrap_or("a key of an unknown kind").to_owned()
}

/// For a key in PKCS#8: its algorithm, its curve if it has one, and the key inside. For a key in SEC1: its curve.
fn identifiers(der: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let (_, rest) = tagged(tagged(der, SEQUENCE)?.0, INTEGER)?;
    if let Some((_, rest)) = tagged(rest, OCTETS) {
        let curve = tagged(rest, CURVE).and_then(|(curve, _)| tagged(curve, OBJECT));
        return Some((&[], curve?.0, &[]));
    }
    let (algorithm, rest) = tagged(rest, SEQUENCE)?;
    let (algorithm, parameter) = tagged(algorithm, OBJECT)?;
    let curve = tagged(parameter, OBJECT).map(|(curve, _)| curve).unwrap_or_default();
    Some((algorithm, curve, element(rest)?.1))
}
