//! Removes everything of a lab: its processes, mounts, namespaces, cgroups and files, whoever created them.
//!
//! It relies only on what the kernel and the file system show, so it handles a running lab, a half-started one and no
//! lab alike. The binary cache is kept.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::layout::{LAB_NAME_PREFIX, LabLayout, RUN_DIR_PARENT, lab_name};
use crate::system::cgroup::{CgroupError, CgroupHierarchies};
use crate::system::mount::{MountError, unmount_below};

/// Where the kubelet puts links to the logs of containers, whatever its configuration says.
const CONTAINER_LOG_LINKS_DIR: &str = "/var/log/containers";

/// The reason why a teardown is incomplete.
#[derive(Debug, thiserror::Error)]
pub enum TeardownError {
    #[error(transparent)]
    Cgroup(#[from] CgroupError),
    #[error(transparent)]
    Mount(#[from] MountError),
    #[error("cannot remove {}", path.display())]
    File { path: PathBuf, source: std::io::Error },
}

/// Tears down a lab.
pub(crate) fn tear_down(layout: &LabLayout, cgroups: &CgroupHierarchies) -> Result<(), TeardownError> {
    cgroups.kill_all(lab_name())?;
    cgroups.remove(lab_name())?;
    for node in layout.nodes() {
        clear_volatile_state(&layout.node_dir(node))?;
    }
    // This also destroys the namespaces, which only their bind mounts keep alive.
    unmount_below(layout.run_dir())?;
    for link in entries(Path::new(CONTAINER_LOG_LINKS_DIR)) {
        if std::fs::read_link(&link).is_ok_and(|target| target.starts_with(layout.run_dir())) {
            ignore_not_found(std::fs::remove_file(&link), &link)?;
        }
    }
    ignore_not_found(std::fs::remove_dir_all(layout.run_dir()), layout.run_dir())?;
    HostStateBeforeLab::restore()
}

/// Removes what a machine keeps only in memory: mounts and runtime state. The node's processes must be dead.
pub(crate) fn clear_volatile_state(node_dir: &Path) -> Result<(), TeardownError> {
    // Read these before their directories are removed: a shim's socket is elsewhere, and named by a hash.
    let sockets = shim_sockets(node_dir);
    unmount_below(node_dir)?;
    for socket in sockets {
        ignore_not_found(std::fs::remove_file(&socket), &socket)?;
    }
    for state in ["containerd-state", "runc"].map(|name| node_dir.join(name)) {
        ignore_not_found(std::fs::remove_dir_all(&state), &state)?;
    }
    Ok(())
}

fn ignore_not_found(result: std::io::Result<()>, path: &Path) -> Result<(), TeardownError> {
    match result {
        Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
            Err(TeardownError::File { path: path.to_owned(), source })
        }
        _ => Ok(()),
    }
}

/// Each running task's bundle names the socket of its shim.
fn shim_sockets(node_dir: &Path) -> Vec<PathBuf> {
    let bundles = entries(&node_dir.join("containerd-state/io.containerd.runtime.v2.task/k8s.io"));
    let address = |bundle: PathBuf| std::fs::read_to_string(bundle.join("address")).ok();
    let socket = |text: String| text.trim().strip_prefix("unix://").map(PathBuf::from);
    bundles.into_iter().filter_map(address).filter_map(socket).collect()
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

/// Directories outside the run directory that a kubelet or containerd creates, whatever its configuration says.
const HOST_WIDE_DIRS: [&str; 3] = ["/var/lib/kubelet", "/var/log/containers", "/run/containerd"];
/// Host-wide sysctls that a kubelet changes when it starts.
const SYSCTLS: [&str; 6] = [
    "vm/overcommit_memory",
    "vm/panic_on_oom",
    "kernel/panic",
    "kernel/panic_on_oops",
    "kernel/keys/root_maxkeys",
    "kernel/keys/root_maxbytes",
];

/// The host's state before the first lab, shared by all labs on the host. Empty while no lab exists.
pub(crate) const HOST_STATE_FILE: &str = "/run/defib-lab.before";

/// The host's state before a lab changed it, for restoring it later.
#[derive(Serialize, Deserialize)]
pub(crate) struct HostStateBeforeLab {
    /// Values below /proc/sys.
    #[serde(rename = "tunables")]
    sysctls: BTreeMap<String, String>,
    /// The entries of [`HOST_WIDE_DIRS`] that did not exist.
    #[serde(rename = "absent")]
    absent_dirs: BTreeSet<String>,
}

impl HostStateBeforeLab {
    /// Saves the snapshot, unless another lab has. Must run after the lab's directory exists and before a kubelet
    /// starts.
    pub(crate) fn save() -> std::io::Result<()> {
        let mut file = Self::open_locked()?;
        if file.metadata()?.len() > 0 {
            return Ok(());
        }
        let value = |name: &str| std::fs::read_to_string(Path::new("/proc/sys").join(name)).ok();
        let found = |name: &str| value(name).map(|text| (name.to_owned(), text.trim().to_owned()));
        let absent = |dir: &&str| !Path::new(dir).exists();
        let snapshot = Self {
            sysctls: SYSCTLS.into_iter().filter_map(found).collect(),
            absent_dirs: HOST_WIDE_DIRS.into_iter().filter(absent).map(str::to_owned).collect(),
        };
        file.write_all(&serde_json::to_vec(&snapshot)?)
    }

    /// Restores what differs, if no other lab is left. A sysctl that cannot be written could not be written by the
    /// kubelet either.
    fn restore() -> Result<(), TeardownError> {
        let file_error = |source| TeardownError::File { path: HOST_STATE_FILE.into(), source };
        let mut file = Self::open_locked().map_err(file_error)?;
        let mut text = String::new();
        file.read_to_string(&mut text).map_err(file_error)?;
        let is_lab = |dir: &PathBuf| {
            let name = dir.file_name().unwrap_or_default().to_string_lossy();
            name.starts_with(LAB_NAME_PREFIX) && dir.is_dir()
        };
        let Ok(snapshot) = serde_json::from_str::<Self>(&text) else { return Ok(()) };
        if entries(Path::new(RUN_DIR_PARENT)).iter().any(is_lab) {
            return Ok(());
        }
        for (name, value) in snapshot.sysctls.iter().filter(|(name, _)| SYSCTLS.contains(&name.as_str())) {
            let path = Path::new("/proc/sys").join(name);
            if std::fs::read_to_string(&path).is_ok_and(|found| found.trim() != value) {
                let _ = std::fs::write(&path, value);
            }
        }
        for dir in HOST_WIDE_DIRS.into_iter().filter(|dir| snapshot.absent_dirs.contains(*dir)) {
            ignore_not_found(std::fs::remove_dir_all(dir), Path::new(dir))?;
        }
        file.set_len(0).map_err(file_error)
    }

    /// Opens the file and locks it until it is closed, because another lab may start or stop concurrently.
    fn open_locked() -> std::io::Result<File> {
        let file = File::options().read(true).write(true).create(true).truncate(false).open(HOST_STATE_FILE)?;
        file.lock()?;
        Ok(file)
    }
}
