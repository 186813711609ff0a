//! Protects the journal: only the directory's owner and root may write there, or nothing in it can be trusted.
//!
//! Modes are set, not inherited: 0700 for the directory, 0600 for the files. Files of other users are refused. If root
//! creates a file in the directory of defib's own user, that user becomes its owner, so that the daemon still works
//! after `sudo defib recover`. A root-owned directory that defib writes through its group, as Kubernetes creates for
//! `fsGroup`, is left as it is. Does not protect the parent directory: its owner can move the journal away, which
//! `high_water_mark` and `open_file_identity_check` detect.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use defib_system::private_files;
use defib_system::private_files::ROOT_UID;

use super::error::JournalError;

/// Creates the directory or removes other users' access to it, and does the same for `files` in it.
///
/// # Errors
/// [`JournalError::WrongOwner`] if a file belongs to another user, [`JournalError::ChmodFailed`] if a mode cannot be
/// set.
pub(super) fn restrict_dir_to_owner(dir: &Path, files: &[&str]) -> Result<(), JournalError> {
    let existed = dir.exists();
    private_files::create_private_dir_all(dir).map_err(JournalError::io("create directory", dir))?;
    if !existed {
        let chown_result = File::open(dir).and_then(|created| private_files::chown_to_dir_owner(&created, dir));
        chown_result.map_err(JournalError::io("change the owner of directory", dir))?;
    }
    let owner = restrict_mode(dir, 0o700)?;
    let trusted = [owner, ROOT_UID, rustix::process::geteuid().as_raw()];
    for file in files.iter().map(|name| dir.join(name)) {
        // Checks the entry itself, not the target of a link.
        match fs::symlink_metadata(&file) {
            Ok(metadata) if !trusted.contains(&metadata.uid()) => {
                return Err(JournalError::WrongOwner { path: file, owner_uid: metadata.uid() });
            }
            Ok(_) => {
                restrict_mode(&file, 0o600)?;
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(JournalError::io("stat", &file)(error)),
        }
    }
    Ok(())
}

/// Opens a file of the journal to read and write. If it is new, only its owner can use it.
pub(super) fn open_owner_only(path: &Path) -> io::Result<File> {
    match private_files::create_new_private_file(path) {
        Ok(file) => private_files::chown_to_dir_owner(&file, path).map(|()| file),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            OpenOptions::new().read(true).write(true).open(path)
        }
        Err(error) => Err(error),
    }
}

/// Sets the mode if it differs, and returns the owner.
fn restrict_mode(path: &Path, mode: u32) -> Result<u32, JournalError> {
    let metadata = match fs::metadata(path) {
        Ok(metadata) => metadata,
        // A broken link: opening it reports the error.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(ROOT_UID),
        Err(error) => return Err(JournalError::io("stat", path)(error)),
    };
    if metadata.mode() & 0o777 != mode {
        let shared_by_root = metadata.is_dir() && metadata.uid() == ROOT_UID && metadata.mode() & 0o002 == 0;
        match fs::set_permissions(path, Permissions::from_mode(mode)) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied && shared_by_root => {}
            Err(source) => {
                return Err(JournalError::ChmodFailed { path: path.to_owned(), mode, source: source.into() });
            }
            Ok(()) if metadata.mode() & 0o022 != 0 => {
                tracing::warn!(path = %path.display(), "this path was writable by other users; permissions corrected");
            }
            Ok(()) => {}
        }
    }
    Ok(metadata.uid())
}
