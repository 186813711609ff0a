//! Writes a file atomically, readable only by its owner: a temporary file is written next to it and then renamed.
//!
//! The file is the fallback kubeconfig, with which operators reach the API servers while the VIP is down.

use std::io::ErrorKind;
use std::path::Path;

use defib_system::private_files;

use super::{FallbackKubeconfigError, MAX_KUBECONFIG_BYTES};

/// The beginning of every file that defib writes.
pub(super) const WRITTEN_BY_DEFIB_HEADER: &str = "# Written by defib";

/// Writes `text` unless the file already contains it. Refuses to overwrite a file that defib did not write.
pub(super) fn write_if_changed(file: &Path, text: &str) -> Result<(), FallbackKubeconfigError> {
    match read_existing(file)? {
        Some(existing) if existing == text.as_bytes() => return Ok(()),
        Some(existing) if !existing.starts_with(WRITTEN_BY_DEFIB_HEADER.as_bytes()) => {
            return Err(FallbackKubeconfigError::NotWrittenByDefib(file.to_owned()));
        }
        _ => {}
    }
    private_files::write_atomic(file, text)
        .map_err(|source| FallbackKubeconfigError::WriteDestination { file: file.to_owned(), source })?;
    // The new name is durable only after its directory is synced. If the file system cannot do that, the file is still
    // written.
    let _ = private_files::sync_parent_dir(file);
    Ok(())
}

/// Detects a file that defib did not write, or a missing directory. Does not check permissions, because the daemon may
/// run as another user.
pub(super) fn predict_write_error(file: &Path) -> Option<FallbackKubeconfigError> {
    if let Ok(Some(existing)) = read_existing(file)
        && !existing.starts_with(WRITTEN_BY_DEFIB_HEADER.as_bytes())
    {
        return Some(FallbackKubeconfigError::NotWrittenByDefib(file.to_owned()));
    }
    let source = file.with_file_name(".").metadata().err()?;
    if source.kind() == ErrorKind::PermissionDenied {
        return None;
    }
    Some(FallbackKubeconfigError::WriteDestination { file: file.to_owned(), source })
}

/// Returns the current contents, or `None` if there is no file.
fn read_existing(file: &Path) -> Result<Option<Vec<u8>>, FallbackKubeconfigError> {
    match defib_system::input_file::read_with_size_limit(file, 2 * MAX_KUBECONFIG_BYTES) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(source) => Err(FallbackKubeconfigError::ReadSource { file: file.to_owned(), source }),
    }
}
