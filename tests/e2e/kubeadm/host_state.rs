//! The settings of this machine that systemd or a kubelet would change if it escaped from its node.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The kernel changes these by itself.
const VOLATILE_SYSCTLS: [&str; 4] = ["ns_last_pid", "perf_event_max_sample_rate", "tainted", "tcp_fastopen_key"];
/// The kubelets of other labs run in the host's mount namespace, and set these until the last of those labs is down.
const SYSCTLS_OF_OTHER_LABS: [&str; 6] =
    ["overcommit_memory", "panic_on_oom", "/panic=", "panic_on_oops", "root_maxkeys", "root_maxbytes"];

/// One line for each sysctl, mount and top-level cgroup, without the mounts and cgroups of labs.
pub(crate) struct HostState {
    lines: BTreeSet<String>,
    has_other_labs: bool,
}

impl HostState {
    pub(crate) fn read() -> HostState {
        let had_other_labs = has_other_labs();
        let mut lines = BTreeSet::new();
        read_sysctls(Path::new("/proc/sys"), &mut lines);
        assert!(lines.iter().any(|line| line.starts_with("/proc/sys/vm/overcommit_memory=")), "{lines:?}");
        lines.extend(fs::read_to_string("/proc/self/mounts").unwrap().lines().map(str::to_owned));
        // Each controller with the ID of its hierarchy, which changes when somebody mounts it.
        let controllers = fs::read_to_string("/proc/cgroups").unwrap_or_default();
        lines.extend(controllers.lines().map(|line| line.split('\t').take(2).collect::<Vec<_>>().join(" ")));
        let root = Path::new("/sys/fs/cgroup");
        let hierarchies = if root.join("cgroup.procs").exists() { vec![root.to_owned()] } else { subdirectories(root) };
        lines.extend(hierarchies.iter().flat_map(|dir| subdirectories(dir)).map(|dir| dir.display().to_string()));
        lines.retain(|line| !line.contains("defib-lab") && !line.contains("/run/netns"));
        HostState { lines, has_other_labs: had_other_labs || has_other_labs() }
    }

    #[track_caller]
    pub(crate) fn assert_unchanged(&self) {
        let now = HostState::read();
        let mut changes: Vec<&String> = self.lines.symmetric_difference(&now.lines).collect();
        // The kernel adds sysctls when it loads a module on demand.
        let existed = |name: &str| self.lines.iter().any(|line| line.starts_with(&format!("{name}=")));
        changes.retain(|line| !line.starts_with("/proc/sys/") || line.split('=').next().is_some_and(existed));
        if self.has_other_labs || now.has_other_labs {
            changes.retain(|line| !SYSCTLS_OF_OTHER_LABS.iter().any(|name| line.contains(name)));
        }
        assert!(changes.is_empty(), "the host has changed: {changes:#?}");
    }
}

/// Whether another lab (test cluster) runs here. Labs save the host's state to this file, except for kubeadm labs.
fn has_other_labs() -> bool {
    fs::metadata("/run/defib-lab.before").is_ok_and(|metadata| metadata.len() > 0)
}

fn subdirectories(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).unwrap().flatten().map(|entry| entry.path()).filter(|path| path.is_dir()).collect()
}

/// Adds every writable sysctl below `dir`.
fn read_sysctls(dir: &Path, lines: &mut BTreeSet<String>) {
    for path in fs::read_dir(dir).unwrap().flatten().map(|entry| entry.path()) {
        if path.is_dir() {
            read_sysctls(&path, lines);
            continue;
        }
        let is_writable = fs::metadata(&path).is_ok_and(|metadata| metadata.permissions().mode() & 0o200 != 0);
        if is_writable && !VOLATILE_SYSCTLS.iter().any(|name| path.ends_with(name)) {
            lines.insert(format!("{}={}", path.display(), fs::read_to_string(&path).unwrap_or_default().trim()));
        }
    }
}
