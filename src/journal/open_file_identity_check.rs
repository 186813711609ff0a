//! Checks that the open files are still the ones that the next process will open by their names.
//!
//! If somebody removes, moves, truncates or replaces an open file, writes to it still succeed, but no later start finds
//! the data. After every commit the writer therefore compares each file's device, inode and length before it reports
//! the batch as durable.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::{fs, io};

use super::error::JournalError;

/// The files of an open journal.
#[derive(Debug)]
pub(super) struct OpenFileIdentities(Vec<FileIdentity>);

#[derive(Debug)]
struct FileIdentity {
    path: PathBuf,
    device_and_inode: (u64, u64),
    /// No file shrinks while it is open, except the write-ahead log when it is emptied.
    bytes: u64,
}

impl OpenFileIdentities {
    /// Records the device, inode and length of these files.
    pub(super) fn capture(paths: impl IntoIterator<Item = PathBuf>) -> Result<OpenFileIdentities, JournalError> {
        let mut identities = Vec::new();
        for path in paths {
            let (device_and_inode, bytes) = stat(&path).map_err(JournalError::io("stat", &path))?;
            identities.push(FileIdentity { path, device_and_inode, bytes });
        }
        Ok(OpenFileIdentities(identities))
    }

    /// Checks that the files are still in their place, and have not shrunk.
    ///
    /// # Errors
    /// [`JournalError::FileReplaced`].
    pub(super) fn check_not_replaced(&mut self) -> Result<(), JournalError> {
        for identity in &mut self.0 {
            match stat(&identity.path) {
                Ok((found, bytes)) if found == identity.device_and_inode && bytes >= identity.bytes => {
                    identity.bytes = bytes;
                }
                _ => return Err(JournalError::FileReplaced(identity.path.clone())),
            }
        }
        Ok(())
    }

    /// Resets the lengths after the writer itself has truncated the write-ahead log.
    pub(super) fn reset_expected_file_lengths(&mut self) {
        for identity in &mut self.0 {
            identity.bytes = 0;
        }
    }
}

/// Returns a file's device and inode, and its length.
fn stat(path: &PathBuf) -> io::Result<((u64, u64), u64)> {
    let metadata = fs::metadata(path)?;
    Ok(((metadata.dev(), metadata.ino()), metadata.len()))
}
