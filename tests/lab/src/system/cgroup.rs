//! Manages cgroups v1, where each controller has its own hierarchy, and v2, which has one.
//!
//! A machine with any v1 controller counts as v1, as it does for the kubelet and runc. Names are those of
//! [`crate::layout::node_cgroup`], relative to a hierarchy's root. On v2, processes are only in leaf cgroups, which the
//! layout follows. Freezing and killing wait for completion, or fail after a bounded time.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::process;

/// How long a cgroup's processes may take to freeze or exit. A freeze takes milliseconds; an exit may wait for the
/// disk.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(15);
/// cgroup v1 has no notification for state changes, so its state is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The controllers to enable for child cgroups on v2, if available.
const CONTROLLERS: [&str; 6] = ["cpuset", "cpu", "io", "memory", "hugetlb", "pids"];

/// Why a cgroup operation failed.
#[derive(Debug, thiserror::Error)]
pub enum CgroupError {
    /// There is no cgroup file system.
    #[error("no cgroup file system is mounted on this machine")]
    NotMounted,
    /// A file of a cgroup could not be read or written.
    #[error("cannot {operation} {}", path.display())]
    File {
        /// The attempted operation.
        operation: &'static str,
        path: PathBuf,
        source: std::io::Error,
    },
    /// The cgroup did not reach the expected state in time.
    #[error("cgroup {name} is not {expected} after {} s", SETTLE_TIMEOUT.as_secs())]
    Timeout { name: String, expected: &'static str },
}

/// The machine's cgroup hierarchies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CgroupHierarchies {
    /// The v1 hierarchies, including named ones without a controller, followed by a v2 hierarchy if one is mounted too.
    V1(Vec<CgroupHierarchy>),
    /// The root of the v2 hierarchy.
    V2(PathBuf),
}

/// One v1 hierarchy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CgroupHierarchy {
    root: PathBuf,
    controllers: BTreeSet<String>,
}

impl CgroupHierarchies {
    /// Detects this machine's hierarchies.
    pub(crate) fn detect() -> Result<Self, CgroupError> {
        let content = read(Path::new("/proc/self/mountinfo"))?;
        Self::from_mountinfo(&content).ok_or(CgroupError::NotMounted)
    }

    fn from_mountinfo(mountinfo: &str) -> Option<Self> {
        let mut hierarchies: Vec<CgroupHierarchy> = Vec::new();
        let mut unified = None;
        for line in mountinfo.lines() {
            let Some((mount_fields, fs_fields)) = line.split_once(" - ") else { continue };
            let Some(mount_point) = mount_fields.split(' ').nth(4) else { continue };
            let mut fs_fields = fs_fields.split(' ');
            match (fs_fields.next(), fs_fields.nth(1)) {
                (Some("cgroup"), Some(options)) => {
                    let flags = ["rw", "ro", "xattr", "noprefix", "clone_children"];
                    let is_controller = |option: &&str| !flags.contains(option) && !option.starts_with("release_agent");
                    let controllers: BTreeSet<String> =
                        options.split(',').filter(is_controller).map(str::to_owned).collect();
                    if !hierarchies.iter().any(|hierarchy| hierarchy.controllers == controllers) {
                        hierarchies.push(CgroupHierarchy { root: PathBuf::from(mount_point), controllers });
                    }
                }
                (Some("cgroup2"), _) => unified = unified.or(Some(PathBuf::from(mount_point))),
                _ => {}
            }
        }
        // systemd's named hierarchy does not make a machine v1 if the v2 hierarchy has the controllers.
        let has_controllers =
            hierarchies.iter().any(|hierarchy| hierarchy.controllers.iter().any(|name| !name.starts_with("name=")));
        if !has_controllers {
            return unified.map(Self::V2);
        }
        // runc also creates cgroups in a v2 hierarchy without controllers, so include that one.
        hierarchies.extend(unified.map(|root| CgroupHierarchy { root, controllers: BTreeSet::new() }));
        Some(Self::V1(hierarchies))
    }

    /// Returns the directory name and mount options of every v1 hierarchy. Empty on v2. Omits an additional v2
    /// hierarchy, which has no controller.
    pub(crate) fn v1_mounts(&self) -> Vec<(String, String)> {
        let Self::V1(hierarchies) = self else { return Vec::new() };
        let with_controllers = hierarchies.iter().filter(|hierarchy| !hierarchy.controllers.is_empty());
        let options = |hierarchy: &CgroupHierarchy| {
            let names: Vec<&str> = hierarchy.controllers.iter().map(String::as_str).collect();
            // A named hierarchy without a controller needs the option `none`.
            if names.iter().all(|controller| controller.starts_with("name=")) {
                format!("none,{}", names.join(","))
            } else {
                names.join(",")
            }
        };
        let name =
            |hierarchy: &CgroupHierarchy| hierarchy.root.file_name().unwrap_or_default().to_string_lossy().into_owned();
        with_controllers.map(|hierarchy| (name(hierarchy), options(hierarchy))).collect()
    }

    /// `v1` or `v2`.
    pub(crate) fn version(&self) -> &'static str {
        match self {
            Self::V1(_) => "v1",
            Self::V2(_) => "v2",
        }
    }

    /// Creates a cgroup and its ancestors. On v2, enables all controllers in the ancestors.
    pub(crate) fn create(&self, name: &str) -> Result<(), CgroupError> {
        match self {
            Self::V1(hierarchies) => hierarchies.iter().try_for_each(|hierarchy| hierarchy.create(name)),
            Self::V2(root) => {
                let mut dir = root.clone();
                for segment in name.split('/') {
                    enable_controllers(&dir)?;
                    dir.push(segment);
                    create_dir(&dir)?;
                }
                Ok(())
            }
        }
    }

    /// Moves the calling process into a cgroup, in every hierarchy.
    pub(crate) fn move_current_process(&self, name: &str) -> Result<(), CgroupError> {
        self.move_process(name, std::process::id())
    }

    /// Moves a process and all its threads into a cgroup, in every hierarchy.
    pub(crate) fn move_process(&self, name: &str, pid: u32) -> Result<(), CgroupError> {
        let pid = pid.to_string();
        self.roots().iter().try_for_each(|root| write_cgroup_file(&root.join(name).join("cgroup.procs"), &pid))
    }

    /// Stops every process of a cgroup and of those below it, until [`CgroupHierarchies::thaw`].
    pub(crate) fn freeze(&self, name: &str) -> Result<(), CgroupError> {
        self.set_frozen(&self.freezer_root().join(name), name, true)
    }

    /// Lets a cgroup's processes, and those of the cgroups below it, run again.
    pub(crate) fn thaw(&self, name: &str) -> Result<(), CgroupError> {
        let dir = self.freezer_root().join(name);
        for child in dir_and_descendants(&dir) {
            self.set_frozen(&child, name, false)?;
        }
        Ok(())
    }

    /// Returns whether the cgroup itself is set to frozen.
    pub(crate) fn is_frozen(&self, name: &str) -> bool {
        let dir = self.freezer_root().join(name);
        let (file, frozen) = self.freezer_file_and_frozen_value(&dir);
        fs::read_to_string(file).is_ok_and(|state| state.trim() == frozen)
    }

    /// The processes in a cgroup and below it.
    pub(crate) fn process_ids(&self, name: &str) -> Vec<i32> {
        dir_and_descendants(&self.freezer_root().join(name)).iter().flat_map(|dir| processes_in(dir)).collect()
    }

    /// Returns the cgroups at and below `name` that contain a process whose `comm` satisfies `matches`.
    pub(crate) fn find_by_process_name(&self, name: &str, matches: impl Fn(&str) -> bool) -> Vec<String> {
        let root = self.freezer_root();
        let has_match =
            |dir: &PathBuf| processes_in(dir).into_iter().filter_map(process::command_name).any(|comm| matches(&comm));
        let relative = |dir: &PathBuf| dir.strip_prefix(root).ok().map(|path| path.to_string_lossy().into_owned());
        dir_and_descendants(&root.join(name)).iter().filter(|dir| has_match(dir)).filter_map(relative).collect()
    }

    /// Kills everything in a cgroup and below it, frozen or not, and waits until it is gone.
    pub(crate) fn kill_all(&self, name: &str) -> Result<(), CgroupError> {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        loop {
            let alive = self.process_ids(name);
            if alive.is_empty() {
                return Ok(());
            }
            for pid in alive {
                // Ignore errors: the process may have exited already.
                let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            }
            // On v1 a frozen process exits only once it is thawed. Killing it first keeps it from running any more
            // code.
            self.thaw(name)?;
            if Instant::now() > deadline {
                return Err(CgroupError::Timeout { name: name.to_owned(), expected: "empty" });
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Removes a cgroup and its descendants from every hierarchy. They must not contain processes.
    pub(crate) fn remove(&self, name: &str) -> Result<(), CgroupError> {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        for root in self.roots() {
            for dir in dir_and_descendants(&root.join(name)).iter().rev() {
                loop {
                    match fs::remove_dir(dir) {
                        Ok(()) => break,
                        Err(e) if e.kind() == std::io::ErrorKind::NotFound => break,
                        // The cgroup stays busy briefly after its last process exits.
                        Err(_) if Instant::now() < deadline => std::thread::sleep(POLL_INTERVAL),
                        Err(source) => {
                            return Err(CgroupError::File { operation: "remove", path: dir.clone(), source });
                        }
                    }
                }
            }
        }
        Ok(())
    }

    fn set_frozen(&self, dir: &Path, name: &str, frozen: bool) -> Result<(), CgroupError> {
        let (file, _) = self.freezer_file_and_frozen_value(dir);
        let (value, is_done): (&str, fn(&str) -> bool) = match (self, frozen) {
            (Self::V1(_), true) => ("FROZEN", |state| state.trim() == "FROZEN"),
            // A child of a frozen cgroup still reads FROZEN. The caller thaws from the top down.
            (Self::V1(_), false) => ("THAWED", |_| true),
            (Self::V2(_), true) => ("1", |events| events.lines().any(|line| line == "frozen 1")),
            (Self::V2(_), false) => ("0", |_| true),
        };
        match write_cgroup_file(&file, value) {
            Err(CgroupError::File { source, .. }) if !frozen && source.kind() == std::io::ErrorKind::NotFound => {
                return Ok(());
            }
            written => written?,
        }
        let state = match self {
            Self::V1(_) => file,
            Self::V2(_) => dir.join("cgroup.events"),
        };
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        while !is_done(&read(&state)?) {
            if Instant::now() > deadline {
                return Err(CgroupError::Timeout { name: name.to_owned(), expected: "frozen" });
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Returns the freezer file, and its content once the cgroup is frozen.
    fn freezer_file_and_frozen_value(&self, dir: &Path) -> (PathBuf, &'static str) {
        match self {
            Self::V1(_) => (dir.join("freezer.state"), "FROZEN"),
            Self::V2(_) => (dir.join("cgroup.freeze"), "1"),
        }
    }

    /// Returns the hierarchy that is used to list and freeze processes.
    fn freezer_root(&self) -> &Path {
        match self {
            Self::V1(hierarchies) => {
                let freezer = hierarchies.iter().find(|hierarchy| hierarchy.controllers.contains("freezer"));
                freezer.or(hierarchies.first()).map_or(Path::new("/sys/fs/cgroup"), |hierarchy| &hierarchy.root)
            }
            Self::V2(root) => root,
        }
    }

    /// Returns a cgroup's directory for one controller, or `None` if the machine lacks that controller.
    pub(crate) fn controller_dir(&self, controller: &str, name: &str) -> Option<PathBuf> {
        match self {
            Self::V1(hierarchies) => hierarchies
                .iter()
                .find(|hierarchy| hierarchy.controllers.contains(controller))
                .map(|hierarchy| hierarchy.root.join(name)),
            Self::V2(root) => Some(root.join(name)),
        }
    }

    /// Returns a cgroup's directory in the v2 hierarchy, or `None` if there is none.
    pub(crate) fn v2_hierarchy_dir(&self, name: &str) -> Option<PathBuf> {
        match self {
            Self::V1(hierarchies) => hierarchies
                .iter()
                .find(|hierarchy| hierarchy.controllers.is_empty())
                .map(|hierarchy| hierarchy.root.join(name)),
            Self::V2(root) => Some(root.join(name)),
        }
    }

    fn roots(&self) -> Vec<&Path> {
        match self {
            Self::V1(hierarchies) => hierarchies.iter().map(|hierarchy| hierarchy.root.as_path()).collect(),
            Self::V2(root) => vec![root],
        }
    }
}

impl CgroupHierarchy {
    fn create(&self, name: &str) -> Result<(), CgroupError> {
        let mut dir = self.root.clone();
        for segment in name.split('/') {
            let parent = dir.clone();
            dir.push(segment);
            create_dir(&dir)?;
            if self.controllers.contains("cpuset") {
                // A new cpuset is empty, and accepts no process until it is filled.
                for file in ["cpuset.cpus", "cpuset.mems"] {
                    if read(&dir.join(file))?.trim().is_empty() {
                        write_cgroup_file(&dir.join(file), read(&parent.join(file))?.trim())?;
                    }
                }
            }
        }
        Ok(())
    }
}

/// Enables every available controller of [`CONTROLLERS`] for the children of a v2 cgroup.
fn enable_controllers(dir: &Path) -> Result<(), CgroupError> {
    let available = read(&dir.join("cgroup.controllers"))?;
    let subtree_control = dir.join("cgroup.subtree_control");
    let enabled = read(&subtree_control)?;
    let missing = CONTROLLERS.into_iter().filter(|name| {
        available.split_whitespace().any(|available| available == *name)
            && !enabled.split_whitespace().any(|enabled| enabled == *name)
    });
    missing.into_iter().try_for_each(|name| write_cgroup_file(&subtree_control, &format!("+{name}")))
}

/// Returns a directory and its descendants, parents first.
fn dir_and_descendants(dir: &Path) -> Vec<PathBuf> {
    if !dir.is_dir() {
        return Vec::new();
    }
    let mut dirs = vec![dir.to_owned()];
    let mut next = 0;
    while let Some(dir) = dirs.get(next).cloned() {
        next += 1;
        let entries = fs::read_dir(&dir).into_iter().flatten().flatten();
        let mut children: Vec<PathBuf> = entries
            .filter(|entry| entry.file_type().is_ok_and(|file_type| file_type.is_dir()))
            .map(|entry| entry.path())
            .collect();
        children.sort();
        dirs.extend(children);
    }
    dirs
}

fn processes_in(dir: &Path) -> Vec<i32> {
    let content = fs::read_to_string(dir.join("cgroup.procs")).unwrap_or_default();
    content.lines().filter_map(|line| line.parse().ok()).collect()
}

fn create_dir(path: &Path) -> Result<(), CgroupError> {
    fs::create_dir_all(path).map_err(|source| CgroupError::File { operation: "create", path: path.to_owned(), source })
}

fn read(path: &Path) -> Result<String, CgroupError> {
    fs::read_to_string(path).map_err(|source| CgroupError::File { operation: "read", path: path.to_owned(), source })
}

pub(super) fn write_cgroup_file(path: &Path, text: &str) -> Result<(), CgroupError> {
    fs::write(path, text).map_err(|source| CgroupError::File { operation: "write", path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_v1_controller_makes_a_machine_v1() {
        let content = "30 24 0:26 / /sys/fs/cgroup/cpu rw,relatime - cgroup cgroup rw,cpu\n\
                    31 24 0:27 / /sys/fs/cgroup/systemd rw - cgroup cgroup rw,xattr,name=systemd\n\
                    32 24 0:28 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n";
        let Some(CgroupHierarchies::V1(hierarchies)) = CgroupHierarchies::from_mountinfo(content) else {
            panic!("not v1")
        };
        assert_eq!(hierarchies.len(), 3);
        assert_eq!(hierarchies[1].controllers, BTreeSet::from(["name=systemd".to_owned()]));
        assert_eq!(hierarchies[2].root, Path::new("/sys/fs/cgroup/unified"));
    }

    #[test]
    fn unified_hierarchy_with_or_without_named_one_is_v2() {
        let content = "24 23 0:22 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";
        assert_eq!(
            CgroupHierarchies::from_mountinfo(content),
            Some(CgroupHierarchies::V2(PathBuf::from("/sys/fs/cgroup")))
        );
        let named = "25 23 0:23 / /sys/fs/cgroup/systemd rw - cgroup none rw,name=systemd\n";
        assert_eq!(
            CgroupHierarchies::from_mountinfo(&format!("{content}{named}")),
            Some(CgroupHierarchies::V2(PathBuf::from("/sys/fs/cgroup")))
        );
        assert_eq!(CgroupHierarchies::from_mountinfo("1 1 0:1 / /proc rw - proc proc rw\n"), None);
    }
}
