//! Encrypts and decrypts snapshots in the format of the `age` program, in chunks.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use defib_config::AgeRecipients;
use defib_system::input_file::read_with_size_limit;

const AGE_HEADER: &[u8; 21] = b"age-encryption.org/v1";
const MAX_IDENTITY_FILE_BYTES: u64 = 64 * 1024;
const BUFFER_BYTES: usize = 256 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum DecryptError {
    #[error("cannot read an age private key from {}", .0.display())]
    InvalidIdentity(PathBuf, #[source] io::Error),
    #[error("the key in {} does not decrypt this backup", .0.display())]
    WrongKey(PathBuf),
    #[error("the encrypted backup is damaged or truncated ({0})")]
    Damaged(String),
    #[error("cannot decrypt the backup")]
    Io(#[from] io::Error),
}

pub(crate) fn encrypt(mut plain: &File, recipients: &AgeRecipients, output: &File) -> io::Result<()> {
    let encryptor = recipients.encryptor().ok_or_else(|| io::Error::other("`encrypt-to` has no valid keys"))?;
    let mut writer = encryptor.wrap_output(BufWriter::with_capacity(BUFFER_BYTES, output))?;
    plain.rewind()?;
    io::copy(&mut BufReader::with_capacity(BUFFER_BYTES, plain), &mut writer)?;
    writer.finish()?.flush()
}

pub fn is_encrypted(file: &File) -> bool {
    let mut header = [0; AGE_HEADER.len()];
    file.read_exact_at(&mut header, 0).is_ok() && header == *AGE_HEADER
}

/// The private keys in a file that `age-keygen` wrote.
pub struct Identity {
    file: PathBuf,
    keys: Vec<Box<dyn age::Identity + Send + Sync>>,
}

impl Identity {
    pub fn read(file: &Path) -> Result<Identity, DecryptError> {
        let read = || {
            let bytes = read_with_size_limit(file, MAX_IDENTITY_FILE_BYTES)?;
            age::IdentityFile::from_buffer(bytes.as_slice())?.into_identities().map_err(io::Error::other)
        };
        let keys = read().map_err(|error| DecryptError::InvalidIdentity(file.to_owned(), error))?;
        Ok(Identity { file: file.to_owned(), keys })
    }

    pub fn decrypt(&self, mut encrypted: &File, mut output: &File) -> Result<(), DecryptError> {
        encrypted.rewind()?;
        let keys = self.keys.iter().map(|key| key.as_ref() as &dyn age::Identity);
        let decryptor = age::Decryptor::new_buffered(BufReader::with_capacity(BUFFER_BYTES, encrypted));
        let mut reader = decryptor.and_then(|decryptor| decryptor.decrypt(keys)).map_err(|error| match error {
            age::DecryptError::NoMatchingKeys => DecryptError::WrongKey(self.file.clone()),
            error => DecryptError::Damaged(error.to_string()),
        })?;
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            match reader.read(&mut buffer).map_err(|error| DecryptError::Damaged(error.to_string()))? {
                0 => return Ok(()),
                count => output.write_all(&buffer[..count])?,
            }
        }
    }
}
