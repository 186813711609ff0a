//! Detects whether defib itself runs on a host, in one of its guests or directly.
//!
//! The guest is recognized by the MAC address of a network interface, which any user may read, or by the firmware UUID,
//! which only root may read. A container shares its host's firmware and has no UUID in its configuration. The host is
//! recognized by its address. The guest is not recognized if defib has its own network namespace there, as in Docker,
//! and is not root.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

use defib_engine::observation::DefibLocation;
use defib_system::{linux, operator_name};

use super::api::{ProxmoxGuest, ProxmoxGuestKind, ProxmoxVmConfig};
use super::inventory::ProxmoxClusterInventory;
use super::vm_identity::VmIdentitiesById;

/// The identifiers of the machine that defib runs on.
#[derive(Debug, Default)]
pub(super) struct DefibMachineIdentity {
    pub(super) hostname: Option<String>,
    pub(super) uuid: Option<String>,
    pub(super) mac_addresses: Vec<String>,
}

impl DefibMachineIdentity {
    /// Reads the identifiers from the kernel.
    pub(super) fn detect() -> DefibMachineIdentity {
        DefibMachineIdentity {
            hostname: operator_name::hostname().map(|name| name.to_ascii_lowercase()),
            uuid: linux::firmware_uuid(),
            mac_addresses: linux::mac_addresses(),
        }
    }

    /// Whether this is the configuration of the guest in which defib runs.
    pub(super) fn matches_guest_config(&self, config: &ProxmoxVmConfig) -> bool {
        self.uuid.is_some() && self.uuid == config.firmware_uuid
            || config.mac_addresses.iter().any(|mac| self.mac_addresses.contains(mac))
    }

    /// Returns whether the guest may be the container that defib runs in. Proxmox names a container after its hostname,
    /// so the configurations of other containers need not be read.
    pub(super) fn may_be_defib_container(&self, guest: &ProxmoxGuest) -> bool {
        let short_name = |name: &Option<String>| name.as_ref()?.split('.').next().map(str::to_ascii_lowercase);
        guest.kind == ProxmoxGuestKind::Container
            && self.hostname.is_some()
            && short_name(&self.hostname) == short_name(&guest.name)
    }
}

/// Reads the first line of a small file, in lower case.
/// Returns where defib runs on `host`, or `None` if it does not run there.
pub(super) fn locate_defib_on_host(
    inventory: &ProxmoxClusterInventory,
    host: &str,
    identities: &VmIdentitiesById,
) -> Option<DefibLocation> {
    let is_own = |guest: &&ProxmoxGuest| identities.get(&guest.id).is_some_and(|identity| identity.runs_defib);
    if let Some(guest) = inventory.running_guests(host).find(is_own) {
        let id = guest.id;
        let name = guest.name.clone().unwrap_or_default();
        return Some(match guest.kind {
            ProxmoxGuestKind::Vm => DefibLocation::Vm { id, name },
            ProxmoxGuestKind::Container => DefibLocation::Container { id, name },
        });
    }
    let member = inventory.cluster_status.members.iter().find(|member| member.name == host)?;
    if is_own_address(member.address?) { Some(DefibLocation::Host) } else { None }
}

/// Returns whether this machine has the address: only then does the kernel also use it as the source of a connection to
/// it. Sends no packet.
fn is_own_address(address: IpAddr) -> bool {
    let any: IpAddr = if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let source_address = || {
        let socket = UdpSocket::bind((any, 0))?;
        // Any port works.
        socket.connect((address, 9))?;
        socket.local_addr()
    };
    source_address().is_ok_and(|source: std::net::SocketAddr| source.ip() == address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_local_address() {
        assert!(is_own_address(Ipv4Addr::LOCALHOST.into()));
        assert!(!is_own_address(Ipv4Addr::new(192, 0, 2, 11).into()));
    }
}
