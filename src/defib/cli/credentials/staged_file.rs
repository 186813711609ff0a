//! Atomic file replacement: writes and syncs a temporary file, then renames it.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use defib_system::private_files;

/// A temporary file next to its destination. Dropping it deletes the file, unless it was committed.
pub(in crate::cli) struct StagedFile {
    temp_path: PathBuf,
    destination: PathBuf,
}

impl StagedFile {
    /// Creates the file with mode 0600, then calls `set_owner_and_mode` on it.
    pub(in crate::cli) fn write(
        destination: &Path,
        text: &str,
        set_owner_and_mode: impl FnOnce(&File) -> io::Result<()>,
    ) -> io::Result<StagedFile> {
        let name = destination.file_name().unwrap_or_default().display();
        let temp_path = destination.with_file_name(format!(".{name}.{}.new", private_files::random_name_suffix()));
        let mut file = private_files::create_new_private_file(&temp_path)?;
        let staged = StagedFile { temp_path, destination: destination.to_owned() };
        set_owner_and_mode(&file)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        Ok(staged)
    }

    /// Renames the file to its destination, replacing whatever is there.
    pub(in crate::cli) fn commit(self) -> io::Result<()> {
        std::fs::rename(&self.temp_path, &self.destination)?;
        // Not every file system can sync a directory.
        let _ = private_files::sync_parent_dir(&self.destination);
        Ok(())
    }
}

impl Drop for StagedFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.temp_path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leftover_file_from_same_process_id_does_not_block_write() {
        let dir = tempfile::tempdir().unwrap();
        let destination = dir.path().join("kubeconfig");
        let _leftover = StagedFile::write(&destination, "old", |_| Ok(())).unwrap();
        StagedFile::write(&destination, "new", |_| Ok(())).unwrap().commit().unwrap();
        assert_eq!(std::fs::read_to_string(destination).unwrap(), "new");
    }
}
