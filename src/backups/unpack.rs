//! Removes the encryption and compression around a snapshot, in any order, as other backup tools apply them.

use std::fs::File;
use std::io::{self, BufReader, Cursor, Read, Seek, Write};
use std::path::Path;

use crate::MAX_SNAPSHOT_BYTES;
use crate::encryption::{self, BUFFER_BYTES, DecryptError};

/// A tar archive names its format at offset 257.
const HEADER_BYTES: u64 = 512;
const MAX_LAYERS: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Age,
    Gzip,
    Zstd,
    Tar,
    Zip,
    SevenZip,
    Xz,
    Bzip2,
    Lz4,
    Pgp,
}

/// Each format with the offset and the bytes that mark it.
const SIGNATURES: [(Format, usize, &[u8]); 13] = [
    (Format::Age, 0, b"age-encryption.org/"),
    (Format::Age, 0, b"-----BEGIN AGE ENCRYPTED FILE-----"),
    (Format::Gzip, 0, b"\x1f\x8b"),
    (Format::Zstd, 0, b"\x28\xb5\x2f\xfd"),
    // pzstd starts with a skippable frame.
    (Format::Zstd, 0, b"\x50\x2a\x4d\x18"),
    (Format::Tar, 257, b"ustar"),
    (Format::Zip, 0, b"PK\x03\x04"),
    (Format::SevenZip, 0, b"7z\xbc\xaf\x27\x1c"),
    (Format::Xz, 0, b"\xfd7zXZ\x00"),
    (Format::Bzip2, 0, b"BZh"),
    (Format::Lz4, 0, b"\x04\x22\x4d\x18"),
    (Format::Pgp, 0, b"-----BEGIN PGP MESSAGE-----"),
    // A session key that is encrypted with a passphrase.
    (Format::Pgp, 0, b"\x8c\x0d\x04"),
];

impl Format {
    fn of(header: &[u8]) -> Option<Format> {
        let matches =
            |(_, offset, mark): &&(Format, usize, &[u8])| header.get(*offset..).is_some_and(|at| at.starts_with(mark));
        SIGNATURES.iter().find(matches).map(|(format, ..)| *format)
    }

    pub fn name(self) -> &'static str {
        match self {
            Format::Age => "age",
            Format::Gzip => "gzip",
            Format::Zstd => "zstd",
            Format::Tar => "tar",
            Format::Zip => "zip",
            Format::SevenZip => "7z",
            Format::Xz => "xz",
            Format::Bzip2 => "bzip2",
            Format::Lz4 => "lz4",
            Format::Pgp => "OpenPGP",
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum UnpackError {
    /// The layers from the outside in, up to the first that defib cannot remove.
    #[error("it is in the {} format, which defib cannot unpack", .0.last().map_or("", |format| format.name()))]
    Unsupported(Vec<Format>),
    /// With the layers up to the encryption.
    #[error("{0}")]
    Decrypt(DecryptError, Vec<Format>),
    #[error("it is damaged or truncated ({0})")]
    Damaged(io::Error),
    #[error("it unpacks to more than {} GiB", MAX_SNAPSHOT_BYTES >> 30)]
    TooLarge,
    #[error(transparent)]
    Write(io::Error),
}

/// Whether the file has a format other than that of a database.
pub fn is_packed(file: &File) -> io::Result<bool> {
    Ok(Format::of(&read_header(&mut from_start(file)?)?).is_some())
}

/// Writes the content of the innermost layer.
pub fn unpack(input: &File, identity_file: Option<&Path>, mut output: &File) -> Result<(), UnpackError> {
    let mut content = open_layers(input, identity_file)?.take(MAX_SNAPSHOT_BYTES);
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        match content.read(&mut buffer).map_err(UnpackError::Damaged)? {
            0 if content.limit() == 0 => return Err(UnpackError::TooLarge),
            0 => return Ok(()),
            count => output.write_all(&buffer[..count]).map_err(UnpackError::Write)?,
        }
    }
}

fn open_layers<'a>(file: &'a File, identity_file: Option<&Path>) -> Result<Box<dyn Read + 'a>, UnpackError> {
    let mut reader: Box<dyn Read> = Box::new(from_start(file).map_err(UnpackError::Damaged)?);
    let mut layers = Vec::new();
    loop {
        let header = read_header(&mut reader).map_err(UnpackError::Damaged)?;
        let format = Format::of(&header);
        let input = BufReader::with_capacity(BUFFER_BYTES, Cursor::new(header).chain(reader));
        layers.extend(format);
        reader = match format {
            None => return Ok(Box::new(input)),
            Some(_) if layers.len() > MAX_LAYERS => return Err(UnpackError::Unsupported(layers)),
            Some(Format::Age) => match encryption::decrypt(input, identity_file) {
                Ok(decrypted) => Box::new(decrypted),
                Err(error) => return Err(UnpackError::Decrypt(error, layers)),
            },
            Some(Format::Gzip) => Box::new(flate2::bufread::MultiGzDecoder::new(input)),
            Some(Format::Zstd) => Box::new(zstd::Decoder::with_buffer(input).map_err(UnpackError::Damaged)?),
            Some(_) => return Err(UnpackError::Unsupported(layers)),
        };
    }
}

fn from_start(mut file: &File) -> io::Result<&File> {
    file.rewind().map(|()| file)
}

fn read_header(reader: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut header = Vec::new();
    reader.take(HEADER_BYTES).read_to_end(&mut header).map(|_| header)
}

#[cfg(test)]
mod tests {
    use age::secrecy::ExposeSecret;

    use super::*;
    use crate::testing::{TestDatabase, temp_file_with};

    fn unpacked(bytes: &[u8], identity: &str) -> Result<Vec<u8>, UnpackError> {
        let [key, output] = [(); 2].map(|()| tempfile::NamedTempFile::new().unwrap());
        std::fs::write(&key, identity).unwrap();
        unpack(&temp_file_with(bytes), Some(key.path()), output.as_file()).map(|()| std::fs::read(&output).unwrap())
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn removes_every_layer_and_notices_a_missing_end() {
        let snapshot = TestDatabase::with_secrets(1, 500).snapshot();
        let key = age::pq::Identity::generate();
        let identity = format!("\u{feff}# saved on Windows\r\n{}\r\n", key.to_string().expose_secret());
        let compressed = zstd::encode_all(snapshot.as_slice(), 1).unwrap();
        let armored = age::encrypt_and_armor(&key.to_public(), &snapshot).unwrap();
        let encrypted = age::encrypt(&key.to_public(), &compressed).unwrap();
        for packed in [gzip(&snapshot), compressed, gzip(&encrypted), encrypted, armored.into_bytes()] {
            assert!(is_packed(&temp_file_with(&packed)).unwrap());
            assert_eq!(unpacked(&packed, &identity).unwrap(), snapshot);
            assert!(matches!(unpacked(&packed[..packed.len() - 60], &identity), Err(UnpackError::Damaged(_))));
        }
        assert!(!is_packed(&temp_file_with(&snapshot)).unwrap());
    }

    #[test]
    fn names_the_layers_up_to_one_that_it_cannot_remove() {
        let tar = [&[0; 257][..], b"ustar", &[0; 250]].concat();
        let Err(UnpackError::Unsupported(layers)) = unpacked(&gzip(&tar), "") else { panic!("tar is not read") };
        assert_eq!(layers, [Format::Gzip, Format::Tar]);
        let encrypted = age::encrypt(&age::pq::Identity::generate().to_public(), b"data").unwrap();
        let error = unpacked(&encrypted, "-----BEGIN OPENSSH PRIVATE KEY-----\n").unwrap_err();
        assert!(matches!(error, UnpackError::Decrypt(DecryptError::Unsupported, _)), "{error}");
    }
}
