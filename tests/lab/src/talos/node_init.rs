//! Turns this process into a Talos node: sets up the mounts that Docker makes for `talosctl cluster create docker`,
//! then executes machined as PID 1.
//!
//! Must run in its own mount, PID, UTS, IPC and cgroup namespaces, so that no mount is visible outside.

use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::unistd::{chdir, pivot_root, sethostname};

use crate::layout::{GATEWAY_ADDRESS, LabLayout, LabNode};
use crate::system::cgroup::{CgroupError, CgroupHierarchies};

/// Directories that survive a reboot, each with its name in the node's directory.
const PERSISTENT_DIRS: [(&str, &str); 6] = [
    ("var", "var"),
    ("system/state", "state"),
    ("etc/cni", "cni"),
    ("etc/kubernetes", "kubernetes"),
    ("usr/libexec/kubernetes", "libexec"),
    ("opt", "opt"),
];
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
/// A node has no other network, so nothing but the loopback device is made for its pods.
const LOOPBACK_CNI_CONFIG: &str = r#"{"cniVersion":"1.0.0","name":"lab","plugins":[{"type":"loopback"}]}"#;

/// The reason why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum TalosNodeInitError {
    #[error("cannot make {}", path.display())]
    File { path: PathBuf, source: std::io::Error },
    /// A system call failed.
    #[error("cannot {operation} {}", path.display())]
    Syscall {
        /// The operation that failed.
        operation: &'static str,
        path: PathBuf,
        source: nix::errno::Errno,
    },
    #[error(transparent)]
    Cgroup(#[from] CgroupError),
    /// This process is not PID 1 of its own namespace.
    #[error("a node of Talos begins only as process 1 of a PID namespace: `defib-lab up --talos` starts it")]
    NotPid1,
}

/// The node's root file system while it is being assembled.
struct NodeRootfs(PathBuf);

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
    let config = std::fs::read(&config).map_err(|source| TalosNodeInitError::File { path: config, source })?;
    let root = NodeRootfs::assemble(&layout, node, &cgroups)?;
    sethostname(node.name()).map_err(|source| TalosNodeInitError::Syscall {
        operation: "name",
        path: root.0.clone(),
        source,
    })?;
    root.pivot()?;
    let source = Command::new("/sbin/init")
        .env_clear()
        .envs([("PLATFORM", "container"), ("container", "docker"), ("TALOSSKU", "2CPU-2048RAM"), ("HOME", "/root")])
        .envs([("PATH", "/usr/sbin:/usr/bin:/sbin:/bin"), ("USERDATA", &STANDARD.encode(&config))])
        .exec();
    Err(TalosNodeInitError::File { path: "/sbin/init".into(), source })
}

impl NodeRootfs {
    fn assemble(
        layout: &LabLayout,
        node: LabNode,
        cgroups: &CgroupHierarchies,
    ) -> Result<NodeRootfs, TalosNodeInitError> {
        let node_dir = layout.node_dir(node);
        let root = NodeRootfs(node_dir.join("root"));
        create_dir(&root.0)?;
        root.bind(&layout.talos_rootfs_dir(), "")?;
        root.mount("proc", "proc", "")?;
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
            root.bind(&persistent, target)?;
        }
        write_file(&root.path_of("etc/cni/net.d/10-lab.conflist"), LOOPBACK_CNI_CONFIG)?;
        let plugin = root.path_of("opt/cni/bin");
        create_dir(&plugin)?;
        copy_file(&layout.binary_symlink("cni-loopback"), &plugin.join("loopback"))?;
        let texts = [
            ("hostname", format!("{node}\n")),
            ("hosts", format!("127.0.0.1 localhost\n{} {node}\n", node.address())),
            ("resolv.conf", format!("nameserver {GATEWAY_ADDRESS}\n")),
        ];
        for (name, text) in texts {
            let file = node_dir.join(name);
            write_file(&file, &text)?;
            root.bind(&file, &format!("etc/{name}"))?;
        }
        root.protect_host_sysctls(&node_dir)?;
        root.install_init(&layout.binary_symlink("machined"), &node_dir)?;
        Ok(root)
    }

    fn path_of(&self, relative: &str) -> PathBuf {
        if relative.is_empty() { self.0.clone() } else { self.0.join(relative) }
    }

    /// Mounts the node's own part of each cgroup hierarchy.
    fn mount_cgroups(&self, cgroups: &CgroupHierarchies) -> Result<(), TalosNodeInitError> {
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

    fn mount_devices(&self) -> Result<(), TalosNodeInitError> {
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
            self.bind(&Path::new("/dev").join(name), &target)?;
        }
        for (name, target) in DEV_SYMLINKS {
            let path = self.path_of("dev").join(name);
            symlink(target, &path).map_err(|source| TalosNodeInitError::File { path, source })?;
        }
        Ok(())
    }

    /// Sysctls are host-wide, so only those of the network namespace stay writable.
    fn protect_host_sysctls(&self, node_dir: &Path) -> Result<(), TalosNodeInitError> {
        for target in ["proc/sys", "proc/sys/net"] {
            self.bind(&self.path_of(target), target)?;
        }
        self.remount_read_only("proc/sys")?;
        if self.path_of("proc/sysrq-trigger").exists() {
            self.bind(Path::new("/dev/null"), "proc/sysrq-trigger")?;
        }
        // A real machine may lower OOM scores. Talos tolerates that this fails if PID 1 is in a user namespace.
        let map = node_dir.join("uid_map");
        write_file(&map, "         0          0 4294967294\n")?;
        self.bind(&map, "proc/1/uid_map")
    }

    /// Installs an executable copy of machined on a tmpfs that only this node sees.
    fn install_init(&self, machined: &Path, node_dir: &Path) -> Result<(), TalosNodeInitError> {
        let init_dir = node_dir.join("process-1");
        create_dir(&init_dir)?;
        let none = None::<&str>;
        mount(Some("tmpfs"), &init_dir, Some("tmpfs"), MsFlags::empty(), none).map_err(|source| {
            TalosNodeInitError::Syscall { operation: "mount memory at", path: init_dir.clone(), source }
        })?;
        let init = init_dir.join("init");
        copy_file(machined, &init)?;
        std::fs::set_permissions(&init, std::fs::Permissions::from_mode(0o755))
            .map_err(|source| TalosNodeInitError::File { path: init.clone(), source })?;
        self.bind(&init, "usr/bin/init")
    }

    fn mount(&self, fs_type: &str, target: &str, options: &str) -> Result<(), TalosNodeInitError> {
        let path = self.path_of(target);
        let flags = if fs_type == "tmpfs" { MsFlags::empty() } else { MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC };
        let flags = if fs_type == "devpts" { MsFlags::MS_NOSUID } else { flags };
        let options = Some(options).filter(|options| !options.is_empty());
        mount(Some(fs_type), &path, Some(fs_type), flags, options).map_err(|source| TalosNodeInitError::Syscall {
            operation: "mount",
            path,
            source,
        })
    }

    fn bind(&self, from: &Path, target: &str) -> Result<(), TalosNodeInitError> {
        let path = self.path_of(target);
        let none = None::<&str>;
        mount(Some(from), &path, none, MsFlags::MS_BIND | MsFlags::MS_REC, none)
            .map_err(|source| TalosNodeInitError::Syscall { operation: "bind", path, source })
    }

    fn remount_read_only(&self, target: &str) -> Result<(), TalosNodeInitError> {
        let path = self.path_of(target);
        let none = None::<&str>;
        let flags = MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY;
        mount(none, &path, none, flags, none).map_err(|source| TalosNodeInitError::Syscall {
            operation: "protect",
            path,
            source,
        })
    }

    /// Pivots into the root. Afterwards none of the host's files are reachable.
    fn pivot(&self) -> Result<(), TalosNodeInitError> {
        let old = self.path_of("run/old");
        create_dir(&old)?;
        self.remount_read_only("")?;
        let failed = |operation| move |source| TalosNodeInitError::Syscall { operation, path: self.0.clone(), source };
        chdir(&self.0).map_err(failed("enter"))?;
        pivot_root(".", "run/old").map_err(failed("begin at"))?;
        chdir("/").map_err(failed("enter"))?;
        umount2("/run/old", MntFlags::MNT_DETACH).map_err(failed("leave"))?;
        std::fs::remove_dir("/run/old").map_err(|source| TalosNodeInitError::File { path: old, source })
    }
}

fn create_dir(path: &Path) -> Result<(), TalosNodeInitError> {
    std::fs::create_dir_all(path).map_err(|source| TalosNodeInitError::File { path: path.to_owned(), source })
}

fn write_file(path: &Path, text: &str) -> Result<(), TalosNodeInitError> {
    if let Some(parent) = path.parent() {
        create_dir(parent)?;
    }
    std::fs::write(path, text).map_err(|source| TalosNodeInitError::File { path: path.to_owned(), source })
}

fn copy_file(from: &Path, to: &Path) -> Result<(), TalosNodeInitError> {
    std::fs::copy(from, to).map(drop).map_err(|source| TalosNodeInitError::File { path: from.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_to_run_outside_pid_namespace() {
        assert!(matches!(exec_machined(LabNode::Cp1), Err(TalosNodeInitError::NotPid1)));
    }
}
