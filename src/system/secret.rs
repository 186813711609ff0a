//! Compares secrets, and reads the one-line files that operators supply: a token, a secret, or a secret URL.
//!
//! Such a line is copied from a web page, a shell or another file, and often includes extra text. defib does not guess
//! which part was meant: it rejects the line with the cause, before anything is sent. No error includes the line. Does
//! not handle text encodings (`input_file`) or check that a URL is reachable (`notify`).

use std::io;
use std::path::Path;

use crate::input_file;

/// What the line is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecretKind {
    /// Sent in an HTTP header, so it must be ASCII.
    HttpHeaderToken,
    /// A URL or a signing secret. May contain non-ASCII characters.
    UnicodeText,
}

/// Why a file has no usable line.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    /// The file cannot be read or is not text, or its first line is empty or too long.
    #[error(transparent)]
    Read(#[from] io::Error),
    /// The file is encrypted with SOPS.
    #[error("{}", input_file::SOPS_DECRYPT_HINT)]
    Encrypted,
    /// The file contains a table, as `pveum` prints it.
    #[error("the file contains a table; it must contain only the value")]
    Table,
    /// The file has sections, as AWS's `credentials` does.
    #[error("the first line is a section such as [default]; the file must contain only the value")]
    Section,
    /// The file begins with a comment.
    #[error("the first line is a comment; put the value on the first line")]
    Comment,
    /// The value is in quotes.
    #[error("the value is quoted; remove the quotes")]
    Quoted,
    /// The line is an HTTP header, or the value of one.
    #[error("the first line starts with `{0}`; keep only the token (defib adds the prefix)")]
    HasHeaderPrefix(&'static str),
    /// The line is from an environment file.
    #[error("the first line has the form NAME=VALUE; keep only the value")]
    Assignment,
    /// The line has an invisible character, or one that a header cannot carry.
    #[error("invalid character U+{:04X} in column {column} of the first line; remove it", u32::from(*.character))]
    InvalidCharacter {
        /// The 1-based position in the value.
        column: usize,
        character: char,
    },
}

/// The prefixes that precede a token in a request.
const HEADER_PREFIXES: [&str; 4] = ["Authorization:", "Bearer ", "Basic ", "PVEAPIToken="];
/// A lowercase name counts as a variable name only if it contains one of these words.
const VARIABLE_KEYWORDS: [&str; 5] = ["token", "secret", "key", "password", "url"];
/// A shorter name does not count, because a random secret such as `K=8f!a` may look like an assignment.
const MIN_VARIABLE_NAME_BYTES: usize = 3;

/// Compares in constant time, so that the time does not show how much of a guess is right.
pub fn constant_time_eq(left: &str, right: &str) -> bool {
    left.len() == right.len()
        && left.bytes().zip(right.bytes()).fold(0, |bits, (left, right)| bits | (left ^ right)) == 0
}

/// Returns the trimmed first line of the file.
///
/// # Errors
/// [`SecretError`]: the file cannot be read, or the line is more than a value.
pub fn read_secret(path: &Path, kind: SecretKind) -> Result<String, SecretError> {
    let text = input_file::read_leading_text(path)?;
    if input_file::is_sops_encrypted(&text) {
        return Err(SecretError::Encrypted);
    }
    let line = input_file::first_line(&text)?;
    match find_error(line, kind) {
        Some(error) => Err(error),
        None => Ok(line.to_owned()),
    }
}

fn find_error(line: &str, kind: SecretKind) -> Option<SecretError> {
    let has_prefix = |prefix: &&str| line.get(..prefix.len()).is_some_and(|first| first.eq_ignore_ascii_case(prefix));
    let quotes = [('"', '"'), ('\'', '\''), ('`', '`'), ('“', '”'), ('„', '“'), ('‘', '’')];
    let is_invalid = |c: char| {
        c.is_control() || input_file::is_invisible_character(c) || kind == SecretKind::HttpHeaderToken && !c.is_ascii()
    };
    let is_box_drawing = |c: char| ('\u{2500}'..='\u{257f}').contains(&c);
    if line.starts_with(is_box_drawing) || line.starts_with("+---") {
        Some(SecretError::Table)
    } else if line.starts_with('[') && line.ends_with(']') {
        Some(SecretError::Section)
    } else if line.starts_with("# ") {
        Some(SecretError::Comment)
    } else if quotes.iter().any(|(open, close)| line.strip_prefix(*open).is_some_and(|rest| rest.ends_with(*close))) {
        Some(SecretError::Quoted)
    } else if let Some(prefix) = HEADER_PREFIXES.into_iter().find(has_prefix) {
        Some(SecretError::HasHeaderPrefix(prefix.trim_end()))
    } else if is_assignment(line) {
        Some(SecretError::Assignment)
    } else {
        let (index, character) = line.chars().enumerate().find(|(_, c)| is_invalid(*c))?;
        Some(SecretError::InvalidCharacter { column: index + 1, character })
    }
}

/// `NAME=VALUE`. Equals signs at the end are the padding of base64.
fn is_assignment(line: &str) -> bool {
    let line = line.strip_prefix("export ").unwrap_or(line);
    let Some((name, _)) = line.trim_end_matches('=').split_once('=') else { return false };
    let name = name.trim_end();
    let lowercase = name.to_ascii_lowercase();
    let is_identifier =
        name.len() >= MIN_VARIABLE_NAME_BYTES && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    let is_uppercase = name.chars().all(|c| c.is_ascii_uppercase() || c == '_');
    is_identifier && (is_uppercase || VARIABLE_KEYWORDS.iter().any(|keyword| lowercase.contains(keyword)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_bytes(bytes: impl AsRef<[u8]>, kind: SecretKind) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        super::read_secret(file.path(), kind).map_err(|error| error.to_string())
    }

    #[test]
    fn reads_value_in_any_encoding() {
        let utf16 = |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        for bytes in [
            b"tk_abc123".to_vec(),
            "\u{feff}tk_abc123\r\n".into(),
            b"  tk_abc123 \nmore lines \xff\n".to_vec(),
            format!("tk_abc123\n{}", "ä".repeat(9_000)).into(),
            utf16("\u{feff}tk_abc123\r\n", u16::to_le_bytes),
            utf16("\u{feff}tk_abc123\r\n", u16::to_be_bytes),
        ] {
            assert_eq!(read_bytes(&bytes, SecretKind::HttpHeaderToken).as_deref(), Ok("tk_abc123"), "{bytes:?}");
        }
        assert!(read_bytes(utf16("tk_abc123\n", u16::to_le_bytes), SecretKind::HttpHeaderToken).is_err());
    }

    #[test]
    fn accepts_unusual_but_valid_values() {
        for line in ["QUJD==", "ABCD=", "K=8f!a", "it's three words", "#1", "\"", "https://a.example/t?token=1"] {
            assert_eq!(read_bytes(line, SecretKind::HttpHeaderToken).as_deref(), Ok(line));
        }
        assert_eq!(read_bytes("Grüße", SecretKind::UnicodeText).as_deref(), Ok("Grüße"));
    }

    #[test]
    fn error_names_the_extra_text_without_the_value() {
        for (text, cause) in [
            ("\"s3cret\"", "is quoted"),
            ("“s3cret”", "is quoted"),
            ("bearer s3cret", "starts with `Bearer`"),
            ("Authorization: Bearer s3cret", "starts with `Authorization:`"),
            ("NAME=s3cret", "NAME=VALUE"),
            ("export ntfy_token=s3cret==", "NAME=VALUE"),
            ("# ours\ns3cret", "is a comment"),
            ("┌──────┐\n│ s3cret │", "a table"),
            ("+------+\n| s3cret |", "a table"),
            ("s3cret\u{200b}", "U+200B in column 7 of the first line"),
            ("s3cret\u{a0}x", "U+00A0"),
            ("{\n\t\"data\": \"ENC[AES256_GCM,data:s3cret]\"", "SOPS"),
            ("\ns3cret", "is empty"),
            (&"s3cret".repeat(2_000), "longer than 8 KiB"),
        ] {
            for kind in [SecretKind::HttpHeaderToken, SecretKind::UnicodeText] {
                let error = read_bytes(text, kind).unwrap_err();
                assert!(error.contains(cause) && !error.contains("s3cret"), "{text}: {error}");
            }
        }
        assert!(read_bytes("Grüße", SecretKind::HttpHeaderToken).unwrap_err().contains("U+00FC"));
        assert!(read_bytes(b"s3\xffcret", SecretKind::UnicodeText).unwrap_err().contains("not a text file"));
    }
}
