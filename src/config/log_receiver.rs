//! `logs:`: where machines send their logs.
//!
//! ```yaml
//! logs:
//!   listen: 192.0.2.200:6050   # TCP and UDP
//!   mebibytes: 64              # on disk, for all machines together
//! ```

use std::net::SocketAddr;

use defib_formats::yaml::{YamlNode, YamlReader};

use super::field_parsers::parse_listener_addr;
use super::key_definitions::{self, key_names};

const DEFAULT_LOG_STORAGE_MIB: usize = 64;
/// Larger volumes belong in a dedicated log store.
pub(super) const MAX_LOG_STORAGE_MIB: usize = 4_096;

/// The receiver of the machines' logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogReceiverConfig {
    /// The listen address, for TCP and UDP.
    pub listen_address: SocketAddr,
    /// The disk space that the logs of all machines may use.
    pub max_storage_bytes: u64,
}

/// Parses the key. `listeners` holds the addresses of defib's other listeners.
pub(super) fn parse_log_receiver(
    reader: &YamlReader<'_>,
    node: &YamlNode,
    listeners: &[SocketAddr],
) -> Option<LogReceiverConfig> {
    let map = reader.read_map(node, "logs", &key_names(key_definitions::LOG_RECEIVER_KEYS))?;
    let listen =
        reader.required_value(&map, "listen").and_then(|node| parse_log_receiver_addr(reader, node, listeners));
    let mebibytes = map.get("mebibytes").map_or(Some(DEFAULT_LOG_STORAGE_MIB), |node| {
        reader.read_positive_integer(node, "mebibytes", MAX_LOG_STORAGE_MIB)
    });
    Some(LogReceiverConfig { listen_address: listen?, max_storage_bytes: (mebibytes? as u64) << 20 })
}

fn parse_log_receiver_addr(reader: &YamlReader<'_>, node: &YamlNode, listeners: &[SocketAddr]) -> Option<SocketAddr> {
    let conflict_reason = "conflicts with the dashboard or metrics listener; use a different port";
    parse_listener_addr(reader, node, "listen", "192.0.2.10:6050", listeners, conflict_reason)
}
