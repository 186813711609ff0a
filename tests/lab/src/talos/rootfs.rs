//! The root file system of a Talos node, laid out like Talos's own container image. All nodes share it and mount it
//! read-only.
//!
//! The init binary is an empty, non-executable placeholder: see [`super::node_init`].

use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use super::TalosLabError;
use crate::binaries::AvailableLabBinary;
use crate::layout::LabLayout;
use crate::node_components::NodeFileError;
use crate::system::process::find_in_path;
use crate::system::shared_libraries::loader_and_libraries;

const DIRS: [&str; 40] = [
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

/// Symlinks and their targets.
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

/// Files that Talos bind-mounts over, so they must exist.
const BIND_MOUNT_PLACEHOLDER_FILES: [&str; 15] = [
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

/// Files from Talos's source: each one's name next to machined, and its path in the image.
const TALOS_FILES: [(&str, &str); 5] = [
    ("containerd.toml", "etc/containerd/config.toml"),
    ("cri-containerd.toml", "etc/cri/containerd.toml"),
    ("cri-plugin.part", "etc/cri/conf.d/00-base.part"),
    ("nfsmount.conf", "etc/nfsmount.conf"),
    ("os-release", "etc/os-release"),
];

/// Builds the root file system in [`LabLayout::talos_rootfs_dir`].
pub(super) fn build_rootfs(layout: &LabLayout, binaries: &[AvailableLabBinary]) -> Result<(), TalosLabError> {
    let root = layout.talos_rootfs_dir();
    let find_binary = |name: &str| binaries.iter().find(|binary| binary.name == name).map(|binary| binary.path.clone());
    let binary_path = |name: &str| find_binary(name).unwrap_or_else(|| PathBuf::from(name));
    for dir in DIRS {
        create_entry(&root, dir, |path| std::fs::create_dir_all(path))?;
    }
    for (link, target) in LINKS {
        create_entry(&root, link, |path| symlink(target, path))?;
    }
    for empty in BIND_MOUNT_PLACEHOLDER_FILES {
        create_entry(&root, empty, |path| std::fs::write(path, ""))?;
    }
    // This file tells Talos that it is in a container.
    create_entry(&root, "usr/etc/in-container", |path| std::fs::write(path, "true\n"))?;
    // From 1.14, Talos hides `/etc/cni` behind an empty file system at each boot.
    let cni_settings = "[plugins.\"io.containerd.cri.v1.runtime\".cni]\nconf_dir = \"/opt/cni/net.d\"\n";
    create_entry(&root, "etc/cri/conf.d/10-lab.part", |path| std::fs::write(path, cni_settings))?;
    let machined_dir = binary_path("machined").parent().map(Path::to_owned).unwrap_or_default();
    for (name, relative) in TALOS_FILES {
        create_entry(&root, relative, |path| std::fs::copy(machined_dir.join(name), path).map(drop))?;
        create_entry(&root, relative, |path| std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o644)))?;
    }
    for name in ["containerd", "containerd-shim-runc-v2", "lab-runc"] {
        create_entry(&root, &format!("usr/bin/{name}"), |path| std::fs::copy(binary_path(name), path).map(drop))?;
    }
    // Talos runs `lab-runc`, a wrapper that calls the host's runc as `runc.real`.
    let runc = find_in_path("runc").unwrap_or_else(|| "runc".into());
    create_entry(&root, "usr/bin/runc.real", |path| std::fs::copy(&runc, path).map(drop))?;
    // The loader of most systems looks in `usr/lib`.
    for library in loader_and_libraries(&runc)? {
        let name = library.file_name().map(|name| format!("usr/lib/{}", name.to_string_lossy())).unwrap_or_default();
        create_entry(&root, &name, |path| std::fs::copy(&library, path).map(drop))?;
    }
    Ok(())
}

fn create_entry(
    root: &Path,
    relative: &str,
    create: impl FnOnce(&Path) -> std::io::Result<()>,
) -> Result<(), TalosLabError> {
    let path = root.join(relative);
    create(&path).map_err(|source| NodeFileError { path, source }.into())
}
