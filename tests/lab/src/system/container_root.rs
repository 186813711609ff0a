//! Assembles the root file system of a node that runs its own init process, and pivots into it.
//!
//! Must run in the node's own mount, PID and cgroup namespaces, so that no mount is visible outside.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::unistd::{chdir, pivot_root};

use super::cgroup::CgroupHierarchies;

/// Host devices that a container also has.
const DEVICES: [&str; 7] = ["full", "kmsg", "null", "random", "tty", "urandom", "zero"];
/// Links in /dev.
const DEV_SYMLINKS: [(&str, &str); 5] = [
    ("fd", "/proc/self/fd"),
    ("ptmx", "pts/ptmx"),
    ("stderr", "/proc/self/fd/2"),
    ("stdin", "/proc/self/fd/0"),
    ("stdout", "/proc/self/fd/1"),
];

/// Why a node's root file system could not be assembled.
#[derive(Debug, thiserror::Error)]
pub enum ContainerRootError {
    #[error("cannot create {}", path.display())]
    File { path: PathBuf, source: std::io::Error },
    /// A system call failed.
    #[error("cannot {operation} {}", path.display())]
    Syscall {
        /// The operation that failed.
        operation: &'static str,
        path: PathBuf,
        source: nix::errno::Errno,
    },
}

/// A node's root file system while it is being assembled. All targets are relative to it.
pub(crate) struct ContainerRoot(pub(crate) PathBuf);

impl ContainerRoot {
    pub(crate) fn path_of(&self, relative: &str) -> PathBuf {
        if relative.is_empty() { self.0.clone() } else { self.0.join(relative) }
    }

    /// Mounts the node's own part of each cgroup hierarchy.
    pub(crate) fn mount_cgroups(&self, cgroups: &CgroupHierarchies) -> Result<(), ContainerRootError> {
        let hierarchies = cgroups.v1_mounts();
        if hierarchies.is_empty() {
            return self.mount("cgroup2", "sys/fs/cgroup", "");
        }
        self.mount("tmpfs", "sys/fs/cgroup", "mode=0755")?;
        for (name, options) in hierarchies {
            let target = format!("sys/fs/cgroup/{name}");
            create_dir(&self.path_of(&target))?;
            self.mount("cgroup", &target, &options)?;
        }
        Ok(())
    }

    pub(crate) fn mount_devices(&self) -> Result<(), ContainerRootError> {
        self.mount("tmpfs", "dev", "mode=0755")?;
        for (fs_type, target, options) in [
            ("devpts", "dev/pts", "newinstance,ptmxmode=0666,mode=0620,gid=5"),
            ("tmpfs", "dev/shm", "mode=1777"),
            ("mqueue", "dev/mqueue", ""),
        ] {
            create_dir(&self.path_of(target))?;
            self.mount(fs_type, target, options)?;
        }
        for name in DEVICES {
            let target = format!("dev/{name}");
            write_file(&self.path_of(&target), "")?;
            self.bind_mount(&Path::new("/dev").join(name), &target)?;
        }
        for (name, target) in DEV_SYMLINKS {
            let path = self.path_of("dev").join(name);
            symlink(target, &path).map_err(|source| ContainerRootError::File { path, source })?;
        }
        Ok(())
    }

    /// Sysctls are host-wide, so only those of the network namespace stay writable.
    pub(crate) fn make_host_sysctls_read_only(&self) -> Result<(), ContainerRootError> {
        for target in ["proc/sys", "proc/sys/net"] {
            self.bind_mount(&self.path_of(target), target)?;
        }
        self.remount_read_only("proc/sys")?;
        if self.path_of("proc/sysrq-trigger").exists() {
            self.bind_mount(Path::new("/dev/null"), "proc/sysrq-trigger")?;
        }
        Ok(())
    }

    pub(crate) fn mount(&self, fs_type: &str, target: &str, options: &str) -> Result<(), ContainerRootError> {
        let path = self.path_of(target);
        let flags = match fs_type {
            "tmpfs" => MsFlags::empty(),
            "devpts" => MsFlags::MS_NOSUID,
            _ => MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC,
        };
        let options = Some(options).filter(|options| !options.is_empty());
        mount(Some(fs_type), &path, Some(fs_type), flags, options).map_err(|source| ContainerRootError::Syscall {
            operation: "mount",
            path,
            source,
        })
    }

    pub(crate) fn bind_mount(&self, from: &Path, target: &str) -> Result<(), ContainerRootError> {
        let path = self.path_of(target);
        let none = None::<&str>;
        mount(Some(from), &path, none, MsFlags::MS_BIND | MsFlags::MS_REC, none)
            .map_err(|source| ContainerRootError::Syscall { operation: "bind-mount", path, source })
    }

    pub(crate) fn remount_read_only(&self, target: &str) -> Result<(), ContainerRootError> {
        let path = self.path_of(target);
        let none = None::<&str>;
        let flags = MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY;
        mount(none, &path, none, flags, none).map_err(|source| ContainerRootError::Syscall {
            operation: "remount read-only",
            path,
            source,
        })
    }

    /// Pivots into the root. Afterwards none of the host's files are reachable.
    pub(crate) fn pivot(&self) -> Result<(), ContainerRootError> {
        let old = self.path_of("run/old");
        create_dir(&old)?;
        let syscall_error =
            |operation| move |source| ContainerRootError::Syscall { operation, path: self.0.clone(), source };
        chdir(&self.0).map_err(syscall_error("enter"))?;
        pivot_root(".", "run/old").map_err(syscall_error("pivot to"))?;
        chdir("/").map_err(syscall_error("enter"))?;
        umount2("/run/old", MntFlags::MNT_DETACH).map_err(syscall_error("unmount the old root in"))?;
        std::fs::remove_dir("/run/old").map_err(|source| ContainerRootError::File { path: old, source })
    }
}

pub(crate) fn create_dir(path: &Path) -> Result<(), ContainerRootError> {
    std::fs::create_dir_all(path).map_err(|source| ContainerRootError::File { path: path.to_owned(), source })
}

pub(crate) fn write_file(path: &Path, text: &str) -> Result<(), ContainerRootError> {
    if let Some(parent) = path.parent() {
        create_dir(parent)?;
    }
    std::fs::write(path, text).map_err(|source| ContainerRootError::File { path: path.to_owned(), source })
}

pub(crate) fn copy_file(from: &Path, to: &Path) -> Result<(), ContainerRootError> {
    std::fs::copy(from, to).map(drop).map_err(|source| ContainerRootError::File { path: from.to_owned(), source })
}
