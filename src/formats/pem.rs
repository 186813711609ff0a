//! A lenient PEM parser that returns every block of a text with its label.
//!
//! Parses what Talos, etcd, kubeadm and openssl write, even if it was altered in transit: with a byte order mark, as
//! UTF-16 from a Windows shell, with indented or joined lines, or base64-encoded once more, as in configuration files.
//! Does not interpret a block's contents. The label says little about them, because each tool has its own labels.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use defib_system::input_file;

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";
/// The first byte of a DER certificate or key.
const DER_SEQUENCE_TAG: u8 = 0x30;

/// One PEM block. May hold a key, so it is never printed.
pub struct PemBlock {
    /// The label in its first line, such as `CERTIFICATE`.
    pub label: String,
    /// The content, which is DER unless it is encrypted.
    pub content: Vec<u8>,
    /// Whether a passphrase is needed.
    pub is_encrypted: bool,
}

/// Why a text cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PemError {
    /// The text has no block.
    #[error("no PEM data found")]
    NoBlocks,
    /// The data is DER or another binary format.
    #[error("expected PEM, found binary data")]
    BinaryFormat,
    /// The text is encrypted with SOPS.
    #[error("{}", input_file::SOPS_DECRYPT_HINT)]
    Sops,
    /// A block begins and does not end.
    #[error("the {0} block is truncated (no END line)")]
    Truncated(String),
    /// The content of a block is not base64.
    #[error("the {0} block is not valid base64")]
    InvalidBase64(String),
}

/// Parses all blocks of a text, in order. Returns at least one.
///
/// # Errors
/// [`PemError`]: there is no block, or a block is broken.
pub fn parse_blocks(text: &[u8]) -> Result<Vec<PemBlock>, PemError> {
    let is_der = text.starts_with(&[DER_SEQUENCE_TAG]) && std::str::from_utf8(text).is_err();
    let text = unwrap_encodings(text);
    let mut blocks = Vec::new();
    let mut rest = text.as_str();
    while let Some((_, block)) = rest.split_once(BEGIN) {
        let truncated = |label: &str| PemError::Truncated(sanitize_label(label));
        let (label, block) = block.split_once(DASHES).ok_or_else(|| truncated(block))?;
        let (body, after) = block.split_once(&format!("-----END {label}-----")).ok_or_else(|| truncated(label))?;
        blocks.push(parse_block(label, body)?);
        rest = after;
    }
    if !blocks.is_empty() {
        Ok(blocks)
    } else if is_der {
        Err(PemError::BinaryFormat)
    } else if input_file::is_sops_encrypted(&text) {
        Err(PemError::Sops)
    } else {
        Err(PemError::NoBlocks)
    }
}

/// The labels of the blocks, each once.
pub fn join_distinct_labels(blocks: &[PemBlock]) -> String {
    let mut labels: Vec<String> = blocks.iter().map(|block| sanitize_label(&block.label)).collect();
    labels.dedup();
    labels.truncate(4);
    labels.join(", ")
}

fn parse_block(label: &str, body: &str) -> Result<PemBlock, PemError> {
    // RFC 1421 allows headers before the content; openssl's older encryption writes them.
    let (headers, lines): (Vec<&str>, Vec<&str>) = body.lines().partition(|line| line.contains(':'));
    let encoded: String = lines.iter().flat_map(|line| line.split_whitespace()).collect();
    let content = STANDARD.decode(encoded).map_err(|_| PemError::InvalidBase64(sanitize_label(label)))?;
    let is_encrypted = label.contains("ENCRYPTED") || headers.iter().any(|line| line.contains("ENCRYPTED"));
    Ok(PemBlock { label: label.to_owned(), content, is_encrypted })
}

/// Removes the encodings that other tools added.
fn unwrap_encodings(bytes: &[u8]) -> String {
    // If decoding fails, zero bytes indicate UTF-16 with a stray byte at the end, so keep the part that was decoded.
    // Otherwise assume that only the text between the blocks is not UTF-8.
    let lossy = |valid_prefix: String| {
        if bytes.contains(&0) && valid_prefix.contains(BEGIN) {
            valid_prefix
        } else {
            String::from_utf8_lossy(bytes).into_owned()
        }
    };
    let text = input_file::decode_utf8_or_utf16(bytes).unwrap_or_else(lossy);
    if text.contains(BEGIN) {
        return text;
    }
    let encoded: String = text.split_whitespace().collect();
    STANDARD.decode(encoded).map_or(text, |inner| String::from_utf8_lossy(&inner).into_owned())
}

/// Returns the part of a label that is safe to show. In a malformed text, the label may be arbitrary data.
fn sanitize_label(label: &str) -> String {
    label.chars().take(40).filter(|c| c.is_ascii_uppercase() || c.is_ascii_digit() || *c == ' ').collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n\
                        subject=CN = defib\n-----BEGIN CERTIFICATE-----\nMAMC\nAQE=\n-----END CERTIFICATE-----\n";

    fn parse_labels(text: impl AsRef<[u8]>) -> Result<Vec<(String, usize)>, PemError> {
        Ok(parse_blocks(text.as_ref())?.into_iter().map(|block| (block.label, block.content.len())).collect())
    }

    #[test]
    fn parses_blocks_in_any_encoding() {
        let expected = vec![("EC PARAMETERS".to_owned(), 10), ("CERTIFICATE".to_owned(), 5)];
        let utf16: Vec<u8> = format!("\u{feff}{TEXT}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(parse_labels(utf16), Ok(expected.clone()));
        let indented = TEXT.lines().map(|line| format!("    {line}\n")).collect::<String>();
        let encoded = STANDARD.encode(TEXT);
        for text in [TEXT, &format!("\u{feff}{TEXT}"), &TEXT.replace('\n', "\r\n"), &indented, &encoded] {
            assert_eq!(parse_labels(text), Ok(expected.clone()), "{text:?}");
        }
        assert_eq!(parse_labels(TEXT.replace('\n', " ")), Ok(expected), "joined lines");
    }

    #[test]
    fn detects_encryption_by_label_or_header() {
        let header = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: \
                      AES-256-CBC,00\n\nAAAA\n-----END RSA PRIVATE KEY-----";
        let label = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----";
        assert!(
            parse_blocks(header.as_bytes()).unwrap()[0].is_encrypted
                && parse_blocks(label.as_bytes()).unwrap()[0].is_encrypted
        );
        assert!(!parse_blocks(TEXT.as_bytes()).unwrap()[1].is_encrypted);
    }

    #[test]
    fn rejects_malformed_and_truncated_text() {
        assert_eq!(parse_labels(""), Err(PemError::NoBlocks));
        assert_eq!(parse_labels("ENC[AES256_GCM,data:AAAA,type:str]"), Err(PemError::Sops));
        assert_eq!(parse_labels("not at all"), Err(PemError::NoBlocks));
        assert_eq!(parse_labels([0x30, 0x82, 0x01, 0xff]), Err(PemError::BinaryFormat));
        assert_eq!(parse_labels(TEXT.replace("MAMC", "MA!C")), Err(PemError::InvalidBase64("CERTIFICATE".to_owned())));
        assert_eq!(parse_labels(&TEXT[..TEXT.len() - 20]), Err(PemError::Truncated("CERTIFICATE".to_owned())));
        for end in 0..TEXT.len() {
            let _ = parse_labels(&TEXT[..end]);
        }
    }
}
