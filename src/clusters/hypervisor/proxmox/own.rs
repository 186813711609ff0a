//! Whether defib itself runs on a host: in one of its guests, or directly on it.
//!
//! defib recognizes its guest by the MAC address of a network card, which every user may read, or by the UUID of the
//! firmware, which only root may read. A container has the firmware of its host, and no UUID in its configuration.
//! defib recognizes its host by the address. It does not recognize its guest if it has a network of its own there, as
//! in Docker, and is not root.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::path::Path;

use defib_base::file;
use defib_engine::observation::DefibLocation;

use super::api::{Guest, GuestKind, VmConfig};
use super::identity::Identities;
use super::round::Round;

/// The features by which defib recognizes its own machine.
#[derive(Debug, Default)]
pub(super) struct Own {
    pub(super) name: Option<String>,
    pub(super) uuid: Option<String>,
    pub(super) macs: Vec<String>,
}

impl Own {
    /// Reads them from the kernel.
    pub(super) fn read() -> Own {
        let cards = std::fs::read_dir("/sys/class/net").into_iter().flatten().flatten();
        Own {
            name: word(Path::new("/proc/sys/kernel/hostname")),
            uuid: word(Path::new("/sys/class/dmi/id/product_uuid")),
            macs: cards.filter_map(|card| word(&card.path().join("address"))).collect(),
        }
    }

    /// Whether this is the configuration of the guest in which defib runs.
    pub(super) fn is(&self, config: &VmConfig) -> bool {
        self.uuid.is_some() && self.uuid == config.uuid || config.macs.iter().any(|mac| self.macs.contains(mac))
    }

    /// Whether the guest may be the container in which defib runs. Proxmox names a container after its host name, so
    /// defib need not read the configurations of other containers.
    pub(super) fn may_be(&self, guest: &Guest) -> bool {
        let first = |name: &Option<String>| name.as_ref()?.split('.').next().map(str::to_ascii_lowercase);
        guest.kind == GuestKind::Container && self.name.is_some() && first(&self.name) == first(&guest.name)
    }
}

/// The first word of a small file, in lower case.
fn word(path: &Path) -> Option<String> {
    file::read_first_line(path).ok().map(|line| line.to_ascii_lowercase())
}

/// Where defib itself runs on a host. None if it does not run there.
pub(super) fn place(round: &Round, host: &str, all: &Identities) -> Option<DefibLocation> {
    let is_own = |guest: &&Guest| all.get(&guest.id).is_some_and(|one| one.runs_defib);
    if let Some(guest) = round.running(host).find(is_own) {
        let (id, name) = (guest.id, guest.name.clone().unwrap_or_default());
        return Some(match guest.kind {
            GuestKind::Vm => DefibLocation::Vm { id, name },
            GuestKind::Container => DefibLocation::Container { id, name },
        });
    }
    let member = round.cluster.members.iter().find(|member| member.name == host)?;
    is_own_address(member.address?).then_some(DefibLocation::Host)
}

/// Whether this machine has the address. Only then the kernel also uses it as the source of a connection to it. No
/// packet is sent.
fn is_own_address(address: IpAddr) -> bool {
    let any: IpAddr = if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let speaks_from = || {
        let socket = UdpSocket::bind((any, 0))?;
        // Any port works.
        socket.connect((address, 9))?;
        socket.local_addr()
    };
    speaks_from().is_ok_and(|from: std::net::SocketAddr| from.ip() == address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_of_this_machine_is_told_from_others() {
        assert!(is_own_address(Ipv4Addr::LOCALHOST.into()));
        assert!(!is_own_address(Ipv4Addr::new(192, 0, 2, 11).into()));
    }
}
