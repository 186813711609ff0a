//! Files and directories that only their owner can access. Modes are set at creation and do not depend on the umask of
//! the user who started the process.

use std::fs::{DirBuilder, File, OpenOptions};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

pub const ROOT_UID: u32 = 0;

/// Creates the directory and any missing parents with mode 0700.
///
/// # Errors
/// The system's error.
pub fn create_private_dir_all(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Creates a file with mode 0600, unless the path exists.
///
/// # Errors
/// The system's error; `AlreadyExists` if something has that name, even a broken link.
pub fn create_new_private_file(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(path)
}

/// Returns a random suffix for a temporary name. A process ID would collide with the leftovers of a killed run, because
/// every run in a container has the same ID.
pub fn random_name_suffix() -> String {
    format!("{:08x}", RandomState::new().hash_one(()) >> 32)
}

/// If root has just created the file at `path`, changes its owner to that of its directory.
///
/// # Errors
/// The system's error.
pub fn chown_to_dir_owner(file: &File, path: &Path) -> io::Result<()> {
    let dir = std::fs::metadata(parent_dir(path))?;
    let file_metadata = file.metadata()?;
    if file_metadata.uid() == ROOT_UID && dir.uid() != ROOT_UID {
        fchown(file, Some(dir.uid()), Some(dir.gid()))?;
    }
    Ok(())
}

/// Returns the directory that contains `path`.
pub fn parent_dir(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

/// Returns whether every user of this host may read the file; false if that cannot be determined.
pub fn is_world_readable(path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|metadata| metadata.mode() & 0o004 != 0)
}

/// Syncs the directory that contains `path`, so that a rename survives a crash.
///
/// # Errors
/// The system's error; not every file system can do it.
pub fn sync_parent_dir(path: &Path) -> io::Result<()> {
    File::open(parent_dir(path))?.sync_all()
}

/// Atomically writes and syncs a file with mode 0600, replacing whatever was there, and returns the file.
///
/// # Errors
/// The system's error. The old file is then unchanged.
pub fn write_atomic(path: &Path, text: &str) -> io::Result<File> {
    let (temp, file) = SiblingTempFile::write(path, text)?;
    std::fs::rename(&temp.0, path).map(|()| file)
}

/// Writes several files. If one cannot be written, none is.
///
/// # Errors
/// The system's error, and its file.
pub fn write_all_or_none(files: &[(PathBuf, &str)]) -> Result<(), (PathBuf, io::Error)> {
    if let Some((path, _)) = files.iter().find(|(path, _)| path.is_dir()) {
        return Err((path.clone(), io::ErrorKind::IsADirectory.into()));
    }
    let mut written = Vec::new();
    for (path, text) in files {
        let (temp, _) = SiblingTempFile::write(path, text).map_err(|error| (path.clone(), error))?;
        written.push((path, temp));
    }
    for (path, temp) in written {
        std::fs::rename(&temp.0, path).map_err(|error| (path.clone(), error))?;
    }
    Ok(())
}

/// A temporary file `.NAME.new` next to its destination. Dropping it deletes the file, unless it was renamed.
struct SiblingTempFile(PathBuf);

impl SiblingTempFile {
    fn write(path: &Path, text: &str) -> io::Result<(SiblingTempFile, File)> {
        let mut name = std::ffi::OsString::from(".");
        name.push(path.file_name().unwrap_or_default());
        name.push(".new");
        let temp = SiblingTempFile(path.with_file_name(name));
        // A killed process may have left a temporary file behind.
        match std::fs::remove_file(&temp.0) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mut file = create_new_private_file(&temp.0)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        Ok((temp, file))
    }
}

impl Drop for SiblingTempFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn write_replaces_symlink_and_sets_private_mode() {
        let root = tempfile::tempdir().unwrap();
        let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
        let dir = root.path().join("a/b");
        create_private_dir_all(&dir).unwrap();
        assert_eq!((mode(&dir), mode(&root.path().join("a"))), (0o700, 0o700));
        let file = dir.join("file");
        let victim = root.path().join("victim");
        std::fs::write(&victim, "mine").unwrap();
        std::os::unix::fs::symlink(&victim, &file).unwrap();
        assert_eq!(create_new_private_file(&file).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        write_atomic(&file, "text").unwrap();
        assert!(!is_world_readable(&file) && !is_world_readable(&root.path().join("absent")));
        std::fs::set_permissions(&victim, std::fs::Permissions::from_mode(0o644)).unwrap();
        assert!(is_world_readable(&victim));
        assert_eq!((std::fs::read_to_string(&file).unwrap(), mode(&file)), ("text".to_owned(), 0o600));
        assert_eq!(std::fs::read_to_string(&victim).unwrap(), "mine", "a link is not followed");
    }

    #[test]
    fn writes_no_file_if_one_fails() {
        let dir = tempfile::tempdir().unwrap();
        let path_of = |name: &str| dir.path().join(name);
        std::fs::write(path_of("key"), "old").unwrap();
        let (failed_path, _) =
            write_all_or_none(&[(path_of("key"), "new"), (path_of("absent/crt"), "new")]).unwrap_err();
        assert_eq!(
            (failed_path, std::fs::read_to_string(path_of("key")).unwrap()),
            (path_of("absent/crt"), "old".to_owned())
        );
        write_all_or_none(&[(path_of("key"), "new"), (path_of("crt"), "new")]).unwrap();
        assert_eq!(std::fs::read_to_string(path_of("key")).unwrap(), "new");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 2, "no temporary file is left");
    }
}
