//! Reads small files that the operator names into memory, with a size limit and, for pipes, a time limit.
//!
//! `--config <(decrypt defib.yaml)` is a pipe. A pipe may also be a mistake: opening one without a writer would block
//! forever. Does not handle an unresponsive disk, which blocks the reading thread, so code that must not block reads on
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
const PIPE_TIMEOUT: Duration = Duration::from_secs(2);
const PIPE_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Longer than any URL or token.
const MAX_LINE_BYTES: u64 = 8 * 1024;
/// The advice for text that [`is_sops_encrypted`].
pub const SOPS_DECRYPT_HINT: &str = "the file is encrypted with SOPS, so decrypt it first";

/// Reads at most `max_bytes` + 1 bytes, so that the caller can detect a longer file.
///
/// # Errors
/// The file cannot be opened or read, or it is a pipe that its writer does not close within two seconds.
pub fn read_with_size_limit(path: &Path, max_bytes: u64) -> Result<Vec<u8>> {
    let flags = i32::try_from(OFlags::NONBLOCK.bits()).unwrap_or_default();
    let open = |path: &Path| OpenOptions::new().read(true).custom_flags(flags).open(path);
    let mut file = with_systemd_credential_fallback(path, open)?.take(max_bytes + 1);
    let deadline = Instant::now() + PIPE_TIMEOUT;
    let mut bytes = Vec::new();
    loop {
        match file.read_to_end(&mut bytes) {
            // A pipe that has no writer yet looks like one that was closed.
            Ok(_) if !bytes.is_empty() || file.limit() == 0 || !is_pipe(path) => return Ok(bytes),
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        if Instant::now() >= deadline {
            return Err(Error::new(ErrorKind::TimedOut, "timed out after 2s waiting for the pipe's writer to finish"));
        }
        std::thread::sleep(PIPE_POLL_INTERVAL);
    }
}

/// Decodes UTF-8, or what a byte order mark announces, as a Windows shell writes one. Strips the mark.
///
/// # Errors
/// The valid text before the first invalid byte.
pub fn decode_utf8_or_utf16(bytes: &[u8]) -> std::result::Result<String, String> {
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(bytes);
    let valid_prefix = || text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default().to_owned();
    if has_errors { Err(valid_prefix()) } else { Ok(text.into_owned()) }
}

/// Returns whether the character is invisible or looks like an ordinary space. Web pages contain such characters.
pub fn is_invisible_character(character: char) -> bool {
    let is_format_char =
        matches!(character, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}');
    is_format_char || character == '\u{feff}' || character.is_whitespace() && !character.is_ascii()
}

/// Whether the text has a value that SOPS encrypted.
pub fn is_sops_encrypted(text: &str) -> bool {
    text.contains("ENC[AES256_GCM,")
}

/// Reads the trimmed first line of a file. [`crate::secret`] also detects copy-and-paste mistakes.
///
/// # Errors
/// As [`read_with_size_limit`]; or the first line is not text, too long, or empty.
pub fn read_first_line(path: &Path) -> Result<String> {
    first_line(&read_leading_text(path)?).map(str::to_owned)
}

/// Reads the start of a file as text, including the whole first line.
pub(crate) fn read_leading_text(path: &Path) -> Result<String> {
    let bytes = read_with_size_limit(path, MAX_LINE_BYTES)?;
    let decoded = decode_utf8_or_utf16(&bytes);
    let (Ok(text) | Err(text)) = &decoded;
    if text.contains('\n') {
        return Ok(text.clone());
    }
    if bytes.len() as u64 > MAX_LINE_BYTES {
        return Err(Error::other(format!("the first line is longer than {} KiB", MAX_LINE_BYTES / 1024)));
    }
    decoded.map_err(|_| Error::other("not a text file"))
}

pub(crate) fn first_line(text: &str) -> Result<&str> {
    let line = text.lines().next().unwrap_or_default().trim();
    if line.is_empty() {
        return Err(Error::other("the first line is empty"));
    }
    Ok(line)
}

/// Returns whether the file itself is unreadable, so that only systemd's copy from the start of this service is used.
pub fn uses_systemd_credential_copy(path: &Path) -> bool {
    std::env::var_os("CREDENTIALS_DIRECTORY").is_some()
        && rustix::fs::access(path, rustix::fs::Access::READ_OK) == Err(rustix::io::Errno::ACCESS)
}

/// The modification time and the length. If either differs, the file has changed.
pub type FileMtimeAndSize = (SystemTime, u64);

/// Returns the file's modification time and length.
///
/// # Errors
/// The file does not exist, or may not be read.
pub fn file_mtime_and_size(path: &Path) -> Result<FileMtimeAndSize> {
    with_systemd_credential_fallback(path, |path| {
        let metadata = path.metadata()?;
        Ok((metadata.modified()?, metadata.len()))
    })
}

/// Returns the absolute path at which a child process can read the file.
///
/// # Errors
/// The file does not exist, or may not be read.
pub fn absolute_path_if_readable(path: &Path) -> Result<PathBuf> {
    let result = with_systemd_credential_fallback(path, |path| {
        rustix::fs::access(path, rustix::fs::Access::READ_OK)?;
        std::path::absolute(path)
    });
    result.map_err(|error| Error::new(error.kind(), format!("cannot read {}: {error}", path.display())))
}

/// Falls back to systemd's credential copy if the file itself cannot be used.
fn with_systemd_credential_fallback<T>(path: &Path, access: impl Fn(&Path) -> Result<T>) -> Result<T> {
    access(path).or_else(|error| match std::env::var_os("CREDENTIALS_DIRECTORY") {
        Some(dir) => access(&credential_copy_path(path, Path::new(&dir))).map_err(|_| error),
        None => Err(error),
    })
}

/// Returns the path of systemd's copy of a file: its absolute path with `_` for `/`. This is how
/// `LoadCredential=etc_defib:/etc/defib` names every file under that directory.
fn credential_copy_path(path: &Path, dir: &Path) -> PathBuf {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    dir.join(absolute.to_string_lossy().trim_start_matches('/').replace('/', "_"))
}

fn is_pipe(path: &Path) -> bool {
    use std::os::unix::fs::FileTypeExt;
    path.metadata().is_ok_and(|metadata| metadata.file_type().is_fifo())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_pipe_to_end_and_times_out_without_writer() {
        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join("pipe");
        assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        let writer = std::thread::spawn({
            let pipe = pipe.clone();
            move || {
                use std::io::Write;
                let mut file = OpenOptions::new().write(true).open(pipe).unwrap();
                file.write_all(b"mode: ").unwrap();
                std::thread::sleep(Duration::from_millis(50));
                file.write_all(b"act\n").unwrap();
            }
        });
        assert_eq!(read_with_size_limit(&pipe, 100).unwrap(), b"mode: act\n");
        writer.join().unwrap();
        let start = Instant::now();
        assert_eq!(read_with_size_limit(&pipe, 100).unwrap_err().kind(), ErrorKind::TimedOut);
        defib_harness::assert_time_limit_if_enabled(start.elapsed(), PIPE_TIMEOUT * 2);
    }

    #[test]
    fn systemd_unit_passes_root_only_files_as_credentials() {
        let copy_path =
            credential_copy_path(Path::new("/etc/defib/pki/etcd.key"), Path::new("/run/credentials/defib.service"));
        assert_eq!(copy_path, Path::new("/run/credentials/defib.service/etc_defib_pki_etcd.key"));
        let unit = include_str!("../../deploy/defib.service");
        assert!(unit.lines().any(|line| line == "LoadCredential=etc_defib:/etc/defib"), "{unit}");
    }

    #[test]
    fn endless_file_is_read_up_to_limit() {
        assert_eq!(read_with_size_limit(Path::new("/dev/zero"), 100).unwrap().len(), 101);
        assert_eq!(read_with_size_limit(Path::new("/dev/null"), 100).unwrap(), b"");
    }
}
