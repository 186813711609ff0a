//! Types for Proxmox responses. Each has only the fields that defib uses, and ignores the others.
//!
//! Values that Proxmox has not measured are 0 in the response and `None` here. A Proxmox process that samples a VM for
//! the first time reports 0 for all of its metrics, whatever the VM is doing. The driver interprets the values.

mod cluster;
mod disk_activity;
mod host;
mod lenient_deserialize;
mod permissions;
mod task;
mod vm;

pub use cluster::{
    ProxmoxClusterMember, ProxmoxClusterStatus, ProxmoxGuest, ProxmoxGuestKind, ProxmoxHost, ProxmoxResources,
};
pub(super) use disk_activity::{ReplicatingGuests, ZfsPoolNames, ZfsPoolStatus};
pub use host::ProxmoxHostStatus;
use lenient_deserialize::LenientString;
pub use permissions::{ProxmoxPermissions, ProxmoxRole, READ_TOKEN_ROLE, WRITE_TOKEN_ROLE};
use serde::Deserialize;
pub(super) use task::ProxmoxTaskList;
pub use task::{ParseProxmoxTaskIdError, ProxmoxTask, ProxmoxTaskId};
pub use vm::{ProxmoxVmConfig, ProxmoxVmStatus};

/// Proxmox's name for the unknown state of a guest.
const UNKNOWN_GUEST_STATE: &str = "unknown";

/// The response of `version`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "RawProxmoxVersion")]
pub struct ProxmoxVersion {
    /// Such as `9.2`.
    pub release: String,
    /// Such as `9.2.11`.
    pub version: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RawProxmoxVersion {
    release: LenientString,
    version: LenientString,
}

impl From<RawProxmoxVersion> for ProxmoxVersion {
    fn from(raw: RawProxmoxVersion) -> ProxmoxVersion {
        ProxmoxVersion { release: raw.release.0.unwrap_or_default(), version: raw.version.0.unwrap_or_default() }
    }
}
