//! Writes a file that is complete at any time, and that only its owner can read: a temporary file is written beside it,
//! and then renamed.

use std::io::ErrorKind;
use std::path::Path;

use defib_base::private_files;

use super::{KubeconfigError, MAX_BYTES};

/// The beginning of every file that defib writes.
pub(super) const MARK: &str = "# Written by defib";

/// Writes this text to the file, unless the file has it already.
pub(super) fn keep(file: &Path, text: &str) -> Result<(), KubeconfigError> {
    match standing(file)? {
        Some(standing) if standing == text.as_bytes() => return Ok(()),
        Some(standing) if !standing.starts_with(MARK.as_bytes()) => {
            return Err(KubeconfigError::Foreign(file.to_owned()));
        }
        _ => {}
    }
    private_files::write_atomic(file, text)
        .map_err(|source| KubeconfigError::Write { file: file.to_owned(), source })?;
    // The name is durable only after its folder is synced. If the file system cannot do that, the file is written all
    // the same.
    let _ = private_files::sync_parent_dir(file);
    Ok(())
}

/// A file that defib did not write, or a folder that is missing. Rights are left out: the daemon may be another user.
pub(super) fn obstacle(file: &Path) -> Option<KubeconfigError> {
    if standing(file).is_ok_and(|standing| standing.is_some_and(|bytes| !bytes.starts_with(MARK.as_bytes()))) {
        return Some(KubeconfigError::Foreign(file.to_owned()));
    }
    let source =
        file.with_file_name(".").metadata().err().filter(|error| error.kind() != ErrorKind::PermissionDenied)?;
    Some(KubeconfigError::Write { file: file.to_owned(), source })
}

/// The current contents; `None` if there is no file.
fn standing(file: &Path) -> Result<Option<Vec<u8>>, KubeconfigError> {
    match defib_base::file::read_limited(file, 2 * MAX_BYTES) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(source) => Err(KubeconfigError::Read { file: file.to_owned(), source }),
    }
}
