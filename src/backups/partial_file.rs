//! A file that is either complete or absent.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use defib_system::private_files;

pub(crate) const PARTIAL_SUFFIX: &str = ".partial";

/// `FILE.partial`, which only its owner can read. It is deleted on drop: after success, an error, or cancellation.
#[derive(Debug)]
pub struct PartialFile {
    pub file: File,
    path: PathBuf,
    destination: PathBuf,
}

impl PartialFile {
    /// Fails if the partial file exists.
    pub fn new(destination: &Path) -> io::Result<PartialFile> {
        let path = partial_path(destination);
        let file = private_files::create_new_private_file(&path)?;
        Ok(PartialFile { file, path, destination: destination.to_owned() })
    }

    /// Like [`PartialFile::new`], for a caller that has locked the directory. Deletes what an earlier run left.
    pub fn recreate(destination: &Path) -> io::Result<PartialFile> {
        remove_if_present(destination)?;
        remove_if_present(&partial_path(destination))?;
        PartialFile::new(destination)
    }

    /// Removes the file's name, so that not even `kill -9` leaves its content behind. It cannot be persisted then.
    pub(crate) fn unlink(&self) -> io::Result<()> {
        std::fs::remove_file(&self.path)
    }

    /// Syncs the file, and links it to its final name. Unlike a rename, a link never replaces a file that appeared in
    /// the meantime.
    pub fn persist(self) -> io::Result<()> {
        self.file.sync_all()?;
        std::fs::hard_link(&self.path, &self.destination)?;
        // An unsynced directory entry may not survive a crash, so do not leave the file behind.
        self.unlink().and_then(|()| private_files::sync_parent_dir(&self.destination)).inspect_err(|_| {
            let _ = std::fs::remove_file(&self.destination);
        })
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        // After success the file is already gone, and after an error that error is reported.
        let _ = self.unlink();
    }
}

pub fn partial_path(destination: &Path) -> PathBuf {
    let mut path = destination.as_os_str().to_owned();
    path.push(PARTIAL_SUFFIX);
    path.into()
}

pub fn remove_if_present(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
