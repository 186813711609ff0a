//! Turns this process into a kubeadm node: sets up its mounts, then executes systemd as PID 1.
//!
//! Must run in its own mount, PID, UTS, IPC and network namespaces.

use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::unistd::sethostname;

use super::KubeadmLabError;
use super::node_files::{NODE_BINARIES, SWAPS_FILE, random_uuid};
use crate::layout::{LabLayout, LabNode, node_cgroup};
use crate::system::cgroup::CgroupHierarchies;
use crate::system::container_root::{ContainerRoot, ContainerRootError, create_dir, write_file};

const SYSTEMD: &str = "/lib/systemd/systemd";
/// The kubelet exits unless it finds or can set these host-wide values. On a node they are regular files.
const KUBELET_SYSCTLS: [(&str, &str); 6] = [
    ("kernel/keys/root_maxbytes", "25000000"),
    ("kernel/keys/root_maxkeys", "1000000"),
    ("kernel/panic", "10"),
    ("kernel/panic_on_oops", "1"),
    ("vm/overcommit_memory", "1"),
    ("vm/panic_on_oom", "0"),
];

/// Turns this process into a node's systemd; returns only when that fails.
///
/// # Errors
/// [`KubeadmLabError`].
pub fn exec_systemd(node: LabNode) -> Result<std::convert::Infallible, KubeadmLabError> {
    if std::process::id() != 1 {
        return Err(KubeadmLabError::NotPid1);
    }
    let layout = LabLayout::default();
    let root = ContainerRoot(layout.kubeadm_root_dir(node));
    let syscall_error = |operation| {
        let path = root.0.clone();
        move |source| ContainerRootError::Syscall { operation, path, source }
    };
    // /proc is still the host's, so it shows this process under the host's ID.
    let host_pid = std::fs::read_link("/proc/self");
    let host_pid = host_pid.map_err(|source| ContainerRootError::File { path: layout.init_pid_file(node), source })?;
    write_file(&layout.init_pid_file(node), &host_pid.to_string_lossy())?;

    // The parent process stays outside: cgroup v2 enables no controller below a cgroup that has a process.
    let cgroups = CgroupHierarchies::detect()?;
    let cgroup = format!("{}/systemd", node_cgroup(node, None));
    cgroups.create(&cgroup)?;
    cgroups.move_current_process(&cgroup)?;
    unshare(CloneFlags::CLONE_NEWCGROUP).map_err(syscall_error("create the cgroup namespace of"))?;
    sethostname(node.name()).map_err(syscall_error("set the hostname of"))?;

    mount_kernel_file_systems(&root, &cgroups)?;
    hide_host_state(&root)?;
    for name in NODE_BINARIES {
        let target = format!("usr/bin/{name}");
        root.bind_mount(&layout.binary_symlink(name), &target)?;
        root.remount_read_only(&target)?;
    }
    root.pivot()?;
    // As on a real machine. No mount has a peer outside the node, because all were private.
    let none = None::<&str>;
    mount(none, "/", none, MsFlags::MS_SHARED | MsFlags::MS_REC, none).map_err(syscall_error("share the mounts of"))?;
    let source = Command::new(SYSTEMD).env_clear().env("container", "other").exec();
    Err(ContainerRootError::File { path: SYSTEMD.into(), source }.into())
}

fn mount_kernel_file_systems(root: &ContainerRoot, cgroups: &CgroupHierarchies) -> Result<(), ContainerRootError> {
    root.mount("proc", "proc", "")?;
    root.mount("sysfs", "sys", "")?;
    root.remount_read_only("sys")?;
    root.mount("tmpfs", "run", "mode=0755")?;
    root.mount_devices()?;
    root.mount_cgroups(cgroups)?;
    let hierarchies = cgroups.v1_mounts();
    if hierarchies.is_empty() {
        return Ok(());
    }
    // A hierarchy such as `cpu,cpuacct` must also be found under the name of each controller.
    for (name, _) in hierarchies.iter().filter(|(name, _)| name.contains(',')) {
        for controller in name.split(',') {
            let path = root.path_of("sys/fs/cgroup").join(controller);
            symlink(name, &path).map_err(|source| ContainerRootError::File { path, source })?;
        }
    }
    if cgroups.v2_hierarchy_dir("").is_some() {
        create_dir(&root.path_of("sys/fs/cgroup/unified"))?;
        root.mount("cgroup2", "sys/fs/cgroup/unified", "")?;
    }
    root.remount_read_only("sys/fs/cgroup")
}

/// Covers the kernel's host-wide settings and state with the node's own.
fn hide_host_state(root: &ContainerRoot) -> Result<(), ContainerRootError> {
    root.make_host_sysctls_read_only()?;
    let boot_id = random_uuid()?;
    for (name, value) in KUBELET_SYSCTLS.into_iter().chain([("kernel/random/boot_id", boot_id.as_str())]) {
        let file = root.path_of("run/sysctls").join(name);
        write_file(&file, &format!("{value}\n"))?;
        root.bind_mount(&file, &format!("proc/sys/{name}"))?;
    }
    // This one belongs to the network namespace.
    write_file(&root.path_of("proc/sys/net/ipv4/ip_forward"), "1")?;
    if root.path_of("proc/swaps").exists() {
        root.bind_mount(&root.path_of(SWAPS_FILE), "proc/swaps")?;
    }
    // systemd and journald would write to the host's kernel log, and the kubelet would report its OOM kills.
    root.bind_mount(Path::new("/dev/null"), "dev/kmsg")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_to_run_outside_pid_namespace() {
        assert!(matches!(exec_systemd(LabNode::Cp1), Err(KubeadmLabError::NotPid1)));
    }
}
