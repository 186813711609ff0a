//! The root folder of a Talos node, as Talos's own image for containers has it. All nodes share it, and mount it
//! without the right to write.
//!
//! Where process 1 belongs is an empty file that cannot be run: see [`super::enter`].

use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use super::TalosError;
use crate::layout::Layout;
use crate::node::FilesError;
use crate::programs::Program;
use crate::system::libraries::runtime_files;
use crate::system::process::on_path;

const FOLDERS: [&str; 40] = [
    ".extra",
    "boot/EFI",
    "dev",
    "etc/cni/net.d",
    "etc/containerd",
    "etc/cri/conf.d/hosts",
    "etc/iscsi",
    "etc/kubernetes/manifests",
    "etc/lvm",
    "etc/nvme",
    "etc/selinux/targeted/contexts/files",
    "etc/ssl/certs",
    "mnt",
    "opt",
    "proc",
    "root",
    "run",
    "sys",
    "system",
    "tmp",
    "usr/bin",
    "usr/etc",
    "usr/lib/firmware",
    "usr/lib/modules",
    "usr/lib/udev/rules.d",
    "usr/libexec/kubernetes",
    "usr/local/bin",
    "usr/local/lib/kubelet/credentialproviders",
    "usr/local/share",
    "usr/share/spdx",
    "usr/share/zoneinfo/Etc",
    "var",
    "usr/lib/security",
    "usr/lib/systemd/network",
    "usr/share/bash-completion",
    "usr/share/misc",
    "usr/local/etc",
    "usr/local/libexec",
    "usr/local/sbin",
    "usr/include",
];

/// Each link, and where it leads.
const LINKS: [(&str, &str); 18] = [
    ("bin", "usr/bin"),
    ("lib", "usr/lib"),
    ("lib64", "usr/lib"),
    ("sbin", "usr/bin"),
    ("usr/lib64", "lib"),
    ("usr/sbin", "bin"),
    ("usr/bin/dashboard", "init"),
    ("usr/bin/poweroff", "init"),
    ("usr/bin/reboot", "init"),
    ("usr/bin/runc", "lab-runc"),
    ("usr/bin/shutdown", "init"),
    ("etc/ca-certificates", "/etc/ssl"),
    ("etc/localtime", "/usr/share/zoneinfo/Etc/UTC"),
    ("etc/pki", "/etc/ssl"),
    ("etc/ssl/certs/ca-certificates", "ca-certificates.crt"),
    ("usr/local/share/ca-certificates", "/etc/ssl"),
    ("usr/share/ca-certificates", "/etc/ssl"),
    ("var/run", "/run"),
];

/// Files that Talos mounts its own over, so they must be there.
const EMPTY: [&str; 15] = [
    "etc/cri/conf.d/01-registries.part",
    "etc/cri/conf.d/20-customization.part",
    "etc/cri/conf.d/base-spec.json",
    "etc/cri/conf.d/cri.toml",
    "etc/extensions.yaml",
    "etc/hostname",
    "etc/hosts",
    "etc/iscsi/initiatorname.iscsi",
    "etc/machine-id",
    "etc/nvme/hostid",
    "etc/nvme/hostnqn",
    "etc/resolv.conf",
    "etc/selinux/targeted/contexts/files/file_contexts",
    "etc/ssl/certs/ca-certificates.crt",
    "usr/bin/init",
];

/// Files of Talos's own source, by their names beside machined, and where its image has them.
const OF_TALOS: [(&str, &str); 5] = [
    ("containerd.toml", "etc/containerd/config.toml"),
    ("cri-containerd.toml", "etc/cri/containerd.toml"),
    ("cri-plugin.part", "etc/cri/conf.d/00-base.part"),
    ("nfsmount.conf", "etc/nfsmount.conf"),
    ("os-release", "etc/os-release"),
];

/// Makes it in [`Layout::talos_root`].
pub(super) fn make(layout: &Layout, programs: &[Program]) -> Result<(), TalosError> {
    let root = layout.talos_root();
    let file = |name: &str| programs.iter().find(|program| program.name == name).map(|program| program.path.clone());
    let file = |name: &str| file(name).unwrap_or_else(|| PathBuf::from(name));
    for folder in FOLDERS {
        put(&root, folder, |path| std::fs::create_dir_all(path))?;
    }
    for (link, target) in LINKS {
        put(&root, link, |path| symlink(target, path))?;
    }
    for empty in EMPTY {
        put(&root, empty, |path| std::fs::write(path, ""))?;
    }
    // It tells Talos that it is in a container.
    put(&root, "usr/etc/in-container", |path| std::fs::write(path, "true\n"))?;
    let beside = file("machined").parent().map(Path::to_owned).unwrap_or_default();
    for (name, place) in OF_TALOS {
        put(&root, place, |path| std::fs::copy(beside.join(name), path).map(drop))?;
        put(&root, place, |path| std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o644)))?;
    }
    for name in ["containerd", "containerd-shim-runc-v2", "lab-runc"] {
        put(&root, &format!("usr/bin/{name}"), |path| std::fs::copy(file(name), path).map(drop))?;
    }
    let runc = on_path("runc").unwrap_or_else(|| "runc".into());
    put(&root, "usr/bin/runc.real", |path| std::fs::copy(&runc, path).map(drop))?;
    // The loader of most systems looks in `usr/lib`.
    for library in runtime_files(&runc)? {
        let name = library.file_name().map(|name| format!("usr/lib/{}", name.to_string_lossy())).unwrap_or_default();
        put(&root, &name, |path| std::fs::copy(&library, path).map(drop))?;
    }
    Ok(())
}

fn put(root: &Path, place: &str, make: impl FnOnce(&Path) -> std::io::Result<()>) -> Result<(), TalosError> {
    let path = root.join(place);
    make(&path).map_err(|source| FilesError { path, source }.into())
}
