//! Reads small files that the operator names, as a whole. The size is limited, and for a pipe the time is, too.
//!
//! `--config <(decrypt defib.yaml)` is a pipe. A pipe may also be a mistake: opening one without a writer would wait
//! for ever. Left out: a disk that does not answer. It blocks the reading thread, so code that must not block reads on
//! a separate thread.
//!
//! If only root may read a key, the service's user needs no copy of it: systemd passes the key on when the service
//! starts.

use std::fs::OpenOptions;
use std::io::{Error, ErrorKind, Read, Result};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use rustix::fs::OFlags;

/// A pipe must deliver everything within this time.
const PIPE_WITHIN: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_millis(5);
/// No address and no token is longer.
const LINE_BYTES_MAX: u64 = 8 * 1024;
/// What to do about a text that [`is_encrypted`].
pub(crate) const DECRYPT: &str = "it is encrypted with SOPS: decrypt the file first";

/// Reads at most `bytes_max` and one more byte, so that the caller notices a longer file.
///
/// # Errors
/// The file cannot be opened or read, or it is a pipe that its writer does not close within two seconds.
pub fn read(path: &Path, bytes_max: u64) -> Result<Vec<u8>> {
    let flags = i32::try_from(OFlags::NONBLOCK.bits()).unwrap_or_default();
    let open = |path: &Path| OpenOptions::new().read(true).custom_flags(flags).open(path);
    let mut file = or_copy(path, open)?.take(bytes_max + 1);
    let until = Instant::now() + PIPE_WITHIN;
    let mut bytes = Vec::new();
    loop {
        match file.read_to_end(&mut bytes) {
            // A pipe that has no writer yet looks like one that was closed.
            Ok(_) if !bytes.is_empty() || file.limit() == 0 || !is_pipe(path) => return Ok(bytes),
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        if Instant::now() >= until {
            return Err(Error::new(ErrorKind::TimedOut, "it is a pipe, and nobody has written all of it for 2 s"));
        }
        std::thread::sleep(LOOK_EVERY);
    }
}

/// The text in these bytes: UTF-8, or UTF-16 as a Windows shell writes it. A byte order mark is left out.
///
/// # Errors
/// The text before the first byte that is no part of a character.
pub fn decoded(bytes: &[u8]) -> std::result::Result<String, String> {
    let unit: Option<fn([u8; 2]) -> u16> = match bytes {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, 1..=0x7f, 0, ..] => Some(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0x7f, 0, 1..=0x7f, ..] => Some(u16::from_be_bytes),
        _ => None,
    };
    let (text, whole) = match unit {
        Some(unit) => {
            let (pairs, rest) = bytes.as_chunks();
            let characters = char::decode_utf16(pairs.iter().copied().map(unit));
            let text: String = characters.map_while(std::result::Result::ok).collect();
            let whole = rest.is_empty() && text.encode_utf16().count() == pairs.len();
            (text, whole)
        }
        None => {
            let text = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
            (text.to_owned(), text.len() == bytes.len())
        }
    };
    let text = text.strip_prefix('\u{feff}').map(str::to_owned).unwrap_or(text);
    if whole { Ok(text) } else { Err(text) }
}

/// Whether people take this character for an ordinary space, or do not see it at all. Web pages have such characters.
#[must_use]
pub fn is_unseen(character: char) -> bool {
    let formats =
        matches!(character, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}');
    formats || character == '\u{feff}' || character.is_whitespace() && !character.is_ascii()
}

/// Whether the text has a value that SOPS encrypted.
#[must_use]
pub fn is_encrypted(text: &str) -> bool {
    text.contains("ENC[AES256_GCM,")
}

/// The first line of a file, without spaces around it. For a line that people wrote, see [`crate::secret`].
///
/// # Errors
/// As [`read`]; or the first line is not text, too long, or empty.
pub fn line(path: &Path) -> Result<String> {
    first_line(&beginning(path)?).map(str::to_owned)
}

/// The beginning of a file as text, with the whole first line.
pub(crate) fn beginning(path: &Path) -> Result<String> {
    let bytes = read(path, LINE_BYTES_MAX)?;
    match decoded(&bytes) {
        Ok(text) | Err(text) if text.contains('\n') => Ok(text),
        _ if bytes.len() as u64 > LINE_BYTES_MAX => {
            Err(Error::other(format!("its first line is longer than {} KiB", LINE_BYTES_MAX / 1024)))
        }
        text => text.map_err(|_| Error::other("it is no text")),
    }
}

pub(crate) fn first_line(text: &str) -> Result<&str> {
    let line = text.lines().next().map(str::trim).filter(|line| !line.is_empty());
    line.ok_or_else(|| Error::other("its first line is empty"))
}

/// Whether the file itself cannot be read now, but systemd's copy can: the copy is from the start of this service.
#[must_use]
pub fn is_of_the_start(path: &Path) -> bool {
    std::env::var_os("CREDENTIALS_DIRECTORY").is_some()
        && rustix::fs::access(path, rustix::fs::Access::READ_OK) == Err(rustix::io::Errno::ACCESS)
}

/// The time of the last write and the length. If either differs, the file has changed.
pub type Stamp = (SystemTime, u64);

/// The file's stamp.
///
/// # Errors
/// The file does not exist, or may not be read.
pub fn stamp(path: &Path) -> Result<Stamp> {
    or_copy(path, |path| {
        let found = path.metadata()?;
        Ok((found.modified()?, found.len()))
    })
}

/// Uses systemd's copy for this service if the file itself cannot be used.
fn or_copy<T>(path: &Path, take: impl Fn(&Path) -> Result<T>) -> Result<T> {
    take(path).or_else(|refused| match std::env::var_os("CREDENTIALS_DIRECTORY") {
        Some(folder) => take(&copy(path, Path::new(&folder))).map_err(|_| refused),
        None => Err(refused),
    })
}

/// Where systemd keeps the copy of a file: under its absolute path, with `_` for `/`. This is how
/// `LoadCredential=etc_defib:/etc/defib` names every file below that folder.
fn copy(path: &Path, folder: &Path) -> PathBuf {
    let whole = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    folder.join(whole.to_string_lossy().trim_start_matches('/').replace('/', "_"))
}

fn is_pipe(path: &Path) -> bool {
    use std::os::unix::fs::FileTypeExt;
    path.metadata().is_ok_and(|found| found.file_type().is_fifo())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pipe_is_read_to_its_end_and_one_without_a_writer_is_given_up() {
        let folder = tempfile::tempdir().unwrap();
        let pipe = folder.path().join("pipe");
        assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        let writer = std::thread::spawn({
            let pipe = pipe.clone();
            move || {
                use std::io::Write;
                let mut open = OpenOptions::new().write(true).open(pipe).unwrap();
                open.write_all(b"mode: ").unwrap();
                std::thread::sleep(Duration::from_millis(50));
                open.write_all(b"act\n").unwrap();
            }
        });
        assert_eq!(read(&pipe, 100).unwrap(), b"mode: act\n");
        writer.join().unwrap();
        let began = Instant::now();
        assert_eq!(read(&pipe, 100).unwrap_err().kind(), ErrorKind::TimedOut);
        defib_harness::nightly_time_limit(began.elapsed(), PIPE_WITHIN * 2);
    }

    #[test]
    fn the_shipped_service_is_handed_what_only_root_may_read() {
        let kept = copy(Path::new("/etc/defib/pki/etcd.key"), Path::new("/run/credentials/defib.service"));
        assert_eq!(kept, Path::new("/run/credentials/defib.service/etc_defib_pki_etcd.key"));
        let unit = include_str!("../../deploy/defib.service");
        assert!(unit.lines().any(|line| line == "LoadCredential=etc_defib:/etc/defib"), "{unit}");
    }

    #[test]
    fn what_has_no_end_is_read_to_its_bound() {
        assert_eq!(read(Path::new("/dev/zero"), 100).unwrap().len(), 101);
        assert_eq!(read(Path::new("/dev/null"), 100).unwrap(), b"");
    }
}
