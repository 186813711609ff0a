//! Turns this process into a Talos node: sets up the mounts that Docker makes for `talosctl cluster create docker`,
//! then executes machined, Talos's init process, as PID 1.
//!
//! Must run in its own mount, PID, UTS, IPC and cgroup namespaces, so that no mount is visible outside.

use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use nix::mount::{MsFlags, mount};
use nix::unistd::sethostname;

use crate::layout::{GATEWAY_ADDRESS, LabLayout, LabNode};
use crate::system::cgroup::{CgroupError, CgroupHierarchies};
use crate::system::container_root::{ContainerRoot, ContainerRootError, copy_file, create_dir, write_file};

/// Directories that survive a reboot, each with its name in the node's directory.
const PERSISTENT_DIRS: [(&str, &str); 6] = [
    ("var", "var"),
    ("system/state", "state"),
    ("etc/cni", "cni"),
    ("etc/kubernetes", "kubernetes"),
    ("usr/libexec/kubernetes", "libexec"),
    ("opt", "opt"),
];
/// A node has no other network, so its pods get only a loopback device.
const LOOPBACK_CNI_CONFIG: &str = r#"{"cniVersion":"1.0.0","name":"lab","plugins":[{"type":"loopback"}]}"#;

/// The reason why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum TalosNodeInitError {
    #[error(transparent)]
    Root(#[from] ContainerRootError),
    #[error(transparent)]
    Cgroup(#[from] CgroupError),
    /// This process is not PID 1 of its own namespace.
    #[error("a Talos node must be process 1 of a PID namespace; start it with `defib-lab up --talos`")]
    NotPid1,
}

/// Turns this process into machined; returns only when that fails.
///
/// # Errors
/// [`TalosNodeInitError`].
pub fn exec_machined(node: LabNode) -> Result<std::convert::Infallible, TalosNodeInitError> {
    // Outside a namespace, machined would kill everything on this host.
    if std::process::id() != 1 {
        return Err(TalosNodeInitError::NotPid1);
    }
    let layout = LabLayout::default();
    let cgroups = CgroupHierarchies::detect()?;
    let config = layout.talos_machine_config_file();
    let config = std::fs::read(&config).map_err(|source| ContainerRootError::File { path: config, source })?;
    let root = assemble_root(&layout, node, &cgroups)?;
    sethostname(node.name()).map_err(|source| ContainerRootError::Syscall {
        operation: "set the hostname of",
        path: root.0.clone(),
        source,
    })?;
    root.remount_read_only("")?;
    root.pivot()?;
    let source = Command::new("/sbin/init")
        .env_clear()
        .envs([("PLATFORM", "container"), ("container", "docker"), ("TALOSSKU", "2CPU-2048RAM"), ("HOME", "/root")])
        .envs([("PATH", "/usr/sbin:/usr/bin:/sbin:/bin"), ("USERDATA", &BASE64.encode(&config))])
        .exec();
    Err(ContainerRootError::File { path: "/sbin/init".into(), source }.into())
}

fn assemble_root(
    layout: &LabLayout,
    node: LabNode,
    cgroups: &CgroupHierarchies,
) -> Result<ContainerRoot, ContainerRootError> {
    let node_dir = layout.node_dir(node);
    let root = ContainerRoot(node_dir.join("root"));
    create_dir(&root.0)?;
    root.bind_mount(&layout.talos_rootfs_dir(), "")?;
    root.mount("proc", "proc", "")?;
    root.bind_mount(&super::cpu_times::proc_stat_file(layout), "proc/stat")?;
    root.mount("sysfs", "sys", "")?;
    root.mount_cgroups(cgroups)?;
    root.mount_devices()?;
    for target in ["run", "system", "tmp"] {
        root.mount("tmpfs", target, "mode=0755")?;
    }
    create_dir(&root.path_of("system/state"))?;
    for (target, name) in PERSISTENT_DIRS {
        let persistent = node_dir.join("lasting").join(name);
        create_dir(&persistent)?;
        root.bind_mount(&persistent, target)?;
    }
    write_file(&root.path_of("opt/cni/net.d/10-lab.conflist"), LOOPBACK_CNI_CONFIG)?;
    let plugin_dir = root.path_of("opt/cni/bin");
    create_dir(&plugin_dir)?;
    copy_file(&layout.binary_symlink("cni-loopback"), &plugin_dir.join("loopback"))?;
    let etc_files = [
        ("hostname", format!("{node}\n")),
        ("hosts", format!("127.0.0.1 localhost\n{} {node}\n", node.address())),
        ("resolv.conf", format!("nameserver {GATEWAY_ADDRESS}\n")),
    ];
    for (name, text) in etc_files {
        let file = node_dir.join(name);
        write_file(&file, &text)?;
        root.bind_mount(&file, &format!("etc/{name}"))?;
    }
    root.make_host_sysctls_read_only()?;
    pretend_user_namespace(&root, &node_dir)?;
    install_init(&root, &layout.binary_symlink("machined"), &node_dir)?;
    Ok(root)
}

fn pretend_user_namespace(root: &ContainerRoot, node_dir: &Path) -> Result<(), ContainerRootError> {
    // Talos lowers OOM scores, which may be forbidden here. It ignores the failure if PID 1 is in a user namespace.
    let map = node_dir.join("uid_map");
    write_file(&map, "         0          0 4294967294\n")?;
    root.bind_mount(&map, "proc/1/uid_map")
}

/// Installs an executable copy of machined on a tmpfs that only this node sees.
fn install_init(root: &ContainerRoot, machined: &Path, node_dir: &Path) -> Result<(), ContainerRootError> {
    let init_dir = node_dir.join("process-1");
    create_dir(&init_dir)?;
    let none = None::<&str>;
    mount(Some("tmpfs"), &init_dir, Some("tmpfs"), MsFlags::empty(), none).map_err(|source| {
        ContainerRootError::Syscall { operation: "mount a tmpfs at", path: init_dir.clone(), source }
    })?;
    let init = init_dir.join("init");
    copy_file(machined, &init)?;
    std::fs::set_permissions(&init, std::fs::Permissions::from_mode(0o755))
        .map_err(|source| ContainerRootError::File { path: init.clone(), source })?;
    root.bind_mount(&init, "usr/bin/init")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_to_run_outside_pid_namespace() {
        assert!(matches!(exec_machined(LabNode::Cp1), Err(TalosNodeInitError::NotPid1)));
    }
}
