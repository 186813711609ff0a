//! Checks that this user and this machine can run a lab.

use std::path::PathBuf;

use nix::unistd::geteuid;

use super::LabError;
use crate::layout;
use crate::system::process::{find_in_path, is_executable};

/// Where distributions put the CNI plugins.
const CNI_DIRS: [&str; 3] = ["/usr/lib/cni", "/opt/cni/bin", "/usr/libexec/cni"];
/// The system binaries that the lab runs, and the Debian packages that contain them.
const REQUIRED_TOOLS: [(&str, &str); 6] = [
    ("ip", "iproute2"),
    ("containerd", "containerd"),
    ("ctr", "containerd"),
    ("runc", "runc"),
    ("arping", "iputils-arping"),
    ("nft", "nftables"),
];

pub(super) fn check_preconditions() -> Result<(), LabError> {
    if !geteuid().is_root() {
        return Err(LabError::NotRoot);
    }
    if layout::is_valid_lab_name(layout::lab_name()) { Ok(()) } else { Err(LabError::InvalidName) }
}

/// Checks that the system binaries exist, and returns the directory of the CNI plugins.
pub(super) fn check_tools_and_find_cni_dir() -> Result<PathBuf, LabError> {
    check_preconditions()?;
    let mut missing: Vec<(&str, &str)> =
        REQUIRED_TOOLS.into_iter().filter(|(tool, _)| find_in_path(tool).is_none()).collect();
    let cni = CNI_DIRS.into_iter().map(PathBuf::from).find(|dir| is_executable(&dir.join("loopback")));
    if cni.is_none() {
        missing.push(("CNI's loopback plugin", "containernetworking-plugins"));
    }
    match cni {
        Some(cni) if missing.is_empty() => Ok(cni),
        _ => {
            let tools: Vec<&str> = missing.iter().map(|(tool, _)| *tool).collect();
            let mut packages: Vec<&str> = missing.iter().map(|(_, package)| *package).collect();
            packages.dedup();
            Err(LabError::MissingTools(tools.join(", "), packages.join(" ")))
        }
    }
}
