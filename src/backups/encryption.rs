//! Encrypts and decrypts snapshots in the format of the `age` program, in chunks.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::path::{Path, PathBuf};

use defib_config::AgeRecipients;
use defib_system::input_file::{decode_utf8_or_utf16, read_with_size_limit};

const MAX_IDENTITY_FILE_BYTES: u64 = 64 * 1024;
pub(crate) const BUFFER_BYTES: usize = 256 * 1024;
/// An SSH key, a key of a plugin, and a key that has a passphrase.
const OTHER_IDENTITY_MARKS: [&str; 3] = ["-----BEGIN ", "AGE-PLUGIN-", "age-encryption.org/"];

#[derive(Debug, thiserror::Error)]
pub enum DecryptError {
    #[error("it is encrypted; give the file with its private key as --age-identity FILE")]
    NoIdentity,
    #[error("cannot read an age private key from {}", .0.display())]
    InvalidIdentity(PathBuf, #[source] io::Error),
    #[error("defib supports no SSH keys, plugins or passphrases, but the age program does")]
    Unsupported,
    #[error("the key in {} does not decrypt it", .0.display())]
    WrongKey(PathBuf),
    #[error("its encryption is damaged ({0})")]
    Damaged(String),
}

pub(crate) fn encrypt(mut plain: &File, recipients: &AgeRecipients, output: &File) -> io::Result<()> {
    let encryptor = recipients.encryptor().ok_or_else(|| io::Error::other("`encrypt-to` has no valid keys"))?;
    let mut writer = encryptor.wrap_output(BufWriter::with_capacity(BUFFER_BYTES, output))?;
    plain.rewind()?;
    io::copy(&mut BufReader::with_capacity(BUFFER_BYTES, plain), &mut writer)?;
    writer.finish()?.flush()
}

/// Decrypts the binary or the armored format, with the private keys in a file that `age-keygen` wrote.
pub(crate) fn decrypt<R: BufRead>(input: R, identity_file: Option<&Path>) -> Result<impl Read + use<R>, DecryptError> {
    let damaged = |error: age::DecryptError| DecryptError::Damaged(error.to_string());
    let decryptor = age::Decryptor::new_buffered(age::armor::ArmoredReader::new(input)).map_err(damaged)?;
    if decryptor.is_scrypt() {
        return Err(DecryptError::Unsupported);
    }
    let identity_file = identity_file.ok_or(DecryptError::NoIdentity)?;
    let keys = read_identities(identity_file)?;
    decryptor.decrypt(keys.iter().map(|key| key.as_ref() as &dyn age::Identity)).map_err(|error| match error {
        age::DecryptError::NoMatchingKeys => DecryptError::WrongKey(identity_file.to_owned()),
        error => damaged(error),
    })
}

fn read_identities(file: &Path) -> Result<Vec<Box<dyn age::Identity + Send + Sync>>, DecryptError> {
    let invalid = |error| DecryptError::InvalidIdentity(file.to_owned(), error);
    let (Ok(text) | Err(text)) =
        decode_utf8_or_utf16(&read_with_size_limit(file, MAX_IDENTITY_FILE_BYTES).map_err(invalid)?);
    if OTHER_IDENTITY_MARKS.iter().any(|mark| text.contains(mark)) {
        return Err(DecryptError::Unsupported);
    }
    let identities = age::IdentityFile::from_buffer(text.as_bytes()).map_err(invalid)?;
    identities.into_identities().map_err(|error| invalid(io::Error::other(error)))
}
