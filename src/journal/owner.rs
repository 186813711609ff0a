//! Protects the journal: only the folder's owner and root may write there, or nothing in it can be trusted.
//!
//! Modes are set, not inherited: 0700 for the folder, 0600 for the files. Files that other users put there are refused.
//! If root creates a file in the folder of defib's own user, that user gets the file, so that the daemon still works
//! after `sudo defib recover`. A folder of root that defib writes through its group, as Kubernetes makes it for
//! `fsGroup`, stays as it is. Left out: the folder above. Its owner can move the journal away, which `mark` and
//! `in_use` notice.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use defib_base::private_files::{self, ROOT_UID};

use super::error::JournalError;

/// Creates the folder, or removes the access of other users to it; the same for these files in it.
///
/// # Errors
/// [`JournalError::Exposed`] if a file belongs to another user, [`JournalError::Open`] if a mode cannot be set.
pub(super) fn claim(folder: &Path, files: &[&str]) -> Result<(), JournalError> {
    let existed = folder.exists();
    private_files::create_dir_all(folder).map_err(JournalError::io("create folder", folder))?;
    if !existed {
        let adopted = File::open(folder).and_then(|made| private_files::chown_to_dir_owner(&made, folder));
        adopted.map_err(JournalError::io("give away folder", folder))?;
    }
    let owner = close(folder, 0o700)?;
    let trusted = [owner, ROOT_UID, rustix::process::geteuid().as_raw()];
    for file in files.iter().map(|name| folder.join(name)) {
        // Checks the entry itself, not the target of a link.
        match fs::symlink_metadata(&file) {
            Ok(found) if !trusted.contains(&found.uid()) => {
                return Err(JournalError::Exposed { path: file, owner: found.uid() });
            }
            Ok(_) => drop(close(&file, 0o600)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(JournalError::io("look at", &file)(error)),
        }
    }
    Ok(())
}

/// Opens a file of the journal to read and write. If it is new, only its owner can use it.
pub(super) fn open(path: &Path) -> io::Result<File> {
    match private_files::create_new(path) {
        Ok(file) => private_files::chown_to_dir_owner(&file, path).map(|()| file),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            OpenOptions::new().read(true).write(true).open(path)
        }
        Err(error) => Err(error),
    }
}

/// Sets the mode if it differs, and returns the owner.
fn close(path: &Path, mode: u32) -> Result<u32, JournalError> {
    let found = match fs::metadata(path) {
        Ok(found) => found,
        // A broken link: opening it reports the error.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(ROOT_UID),
        Err(error) => return Err(JournalError::io("look at", path)(error)),
    };
    if found.mode() & 0o777 != mode {
        let root_shares_it = found.is_dir() && found.uid() == ROOT_UID && found.mode() & 0o002 == 0;
        match fs::set_permissions(path, Permissions::from_mode(mode)) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied && root_shares_it => {}
            Err(source) => return Err(JournalError::Open { path: path.to_owned(), mode, source: source.into() }),
            Ok(()) if found.mode() & 0o022 != 0 => {
                tracing::warn!(path = %path.display(), "others could write here until now");
            }
            Ok(()) => {}
        }
    }
    Ok(found.uid())
}
