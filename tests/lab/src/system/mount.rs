//! Mounts a tmpfs, and unmounts everything under a directory. Mounts are found in `/proc/self/mountinfo`, so none is
//! missed, whoever created it.

use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, MsFlags, mount, umount2};

/// Why a mount or unmount failed.
#[derive(Debug, thiserror::Error)]
pub enum MountError {
    /// A tmpfs could not be mounted.
    #[error("cannot mount a tmpfs at {}", path.display())]
    Tmpfs { path: PathBuf, source: std::io::Error },
    /// The mount list could not be read.
    #[error("cannot read /proc/self/mountinfo")]
    MountInfo(#[source] std::io::Error),
    #[error("cannot unmount {}", path.display())]
    Unmount { path: PathBuf, source: nix::errno::Errno },
}

/// Creates a directory and mounts a tmpfs of at most `size_gb` GB on it.
pub(crate) fn mount_tmpfs(dir: &Path, size_gb: u8) -> Result<(), MountError> {
    let options = format!("size={size_gb}g,mode=0755");
    let to_error = |source| MountError::Tmpfs { path: dir.to_owned(), source };
    std::fs::create_dir_all(dir).map_err(to_error)?;
    mount(Some("tmpfs"), dir, Some("tmpfs"), MsFlags::empty(), Some(options.as_str()))
        .map_err(|source| to_error(source.into()))
}

/// Unmounts everything at or below `dir`, newest first. A lazy unmount is enough, because all users are dead.
pub(crate) fn unmount_below(dir: &Path) -> Result<(), MountError> {
    let mountinfo = std::fs::read_to_string("/proc/self/mountinfo").map_err(MountError::MountInfo)?;
    let points: Vec<PathBuf> =
        mountinfo.lines().filter_map(mount_point).filter(|point| point.starts_with(dir)).collect();
    for point in points.iter().rev() {
        match umount2(point, MntFlags::MNT_DETACH) {
            // A propagated mount disappears with its origin.
            Ok(()) | Err(nix::errno::Errno::EINVAL | nix::errno::Errno::ENOENT) => {}
            Err(source) => return Err(MountError::Unmount { path: point.clone(), source }),
        }
    }
    Ok(())
}

/// Parses the fifth field of a mountinfo line, in which the kernel escapes whitespace in octal.
fn mount_point(line: &str) -> Option<PathBuf> {
    let field = line.split(' ').nth(4)?;
    let text = field.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n").replace("\\134", "\\");
    Some(PathBuf::from(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_mount_point_and_unescapes_spaces() {
        let line = "36 35 0:31 / /run/a\\040b rw,relatime shared:1 - tmpfs tmpfs rw";
        assert_eq!(mount_point(line), Some(PathBuf::from("/run/a b")));
        assert_eq!(mount_point("short line"), None);
    }
}
