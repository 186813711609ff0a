//! `logs:`: where machines send their logs.
//!
//! ```yaml
//! logs:
//!   listen: 192.0.2.200:6050   # TCP and UDP
//!   mebibytes: 64              # on disk, for all machines together
//! ```

use std::net::SocketAddr;

use defib_base::yaml::{YamlNode, YamlReader};

use super::fields::{canonical, clash};
use super::keys::{self, names};

const MEBIBYTES: usize = 64;
/// More than this is a job for a log store.
pub(super) const MEBIBYTES_MAX: usize = 4_096;

/// The receiver of the machines' logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Logs {
    /// Where it listens, for TCP and UDP.
    pub listen: SocketAddr,
    /// How much of the disk the lines of all machines may take.
    pub bytes_max: u64,
}

/// Reads the key. `taken`: where defib's other listeners are.
pub(super) fn read(walk: &YamlReader<'_>, node: &YamlNode, taken: &[SocketAddr]) -> Option<Logs> {
    let map = walk.map(node, "logs", &names(keys::LOGS))?;
    let listen = walk.required(&map, "listen").and_then(|node| address(walk, node, taken));
    let mebibytes = map.get("mebibytes").map_or(Some(MEBIBYTES), |node| walk.count(node, "mebibytes", MEBIBYTES_MAX));
    Some(Logs { listen: listen?, bytes_max: (mebibytes? as u64) << 20 })
}

fn address(walk: &YamlReader<'_>, node: &YamlNode, taken: &[SocketAddr]) -> Option<SocketAddr> {
    let address = canonical(walk.parse(node, "listen", "an address with a port, such as 192.0.2.10:6050")?);
    let wrong = if address.port() == 0 {
        "has port 0: write a port from 1 to 65535"
    } else if address.ip().is_multicast() {
        "is the address of a group: write one of this host"
    } else if taken.iter().any(|other| clash(*other, address)) {
        "is where the dashboard or the metrics are served: write another port"
    } else {
        return Some(address);
    };
    walk.error(node.position, format!("listen {address} {wrong}"));
    None
}
