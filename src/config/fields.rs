//! Fields that several parts of the file share: paths and addresses.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use defib_base::yaml::{SourcePosition, YamlMap, YamlNode, YamlReader};

/// A path from the file, relative to the file's folder.
pub(super) fn path(walk: &YamlReader<'_>, map: &YamlMap<'_>, key: &str, folder: &Path) -> Option<PathBuf> {
    walk.required(map, key).and_then(|node| walk.text(node, key)).map(|text| folder.join(text))
}

/// The folder at which relative paths of files that defib writes start. It is the configuration's folder, but
/// `/var/lib/defib` for a configuration in `/etc/defib`, where a service may not write. Commands use the same folder.
pub(super) fn home(folder: &Path) -> &Path {
    let whole = std::path::absolute(folder.join("."));
    if whole.is_ok_and(|whole| whole == Path::new("/etc/defib")) { Path::new("/var/lib/defib") } else { folder }
}

/// An address with a port; `port` is the default.
pub(super) fn socket(walk: &YamlReader<'_>, node: &YamlNode, what: &str, port: Option<u16>) -> Option<SocketAddr> {
    let text = walk.text(node, what)?;
    let bare = || port.and_then(|port| Some(SocketAddr::new(text.parse().ok()?, port)));
    let form = match port {
        Some(_) => "an address such as 192.0.2.1, 192.0.2.1:6443 or api.example.org",
        None => "an address with a port such as 192.0.2.1:9",
    };
    let address = canonical(bare().map_or_else(|| walk.parse(node, what, form), Some)?);
    if address.port() == 0 {
        walk.error(node.position, format!("{what} {address} has port 0"));
        return None;
    }
    single(walk, node.position, what, address.ip()).then_some(address)
}

/// The standard form of an address: `::ffff:192.0.2.1` becomes 192.0.2.1. Every address of the file has this form, so
/// that equal addresses compare as equal.
pub(super) fn canonical(address: SocketAddr) -> SocketAddr {
    match address.ip().to_canonical() {
        IpAddr::V4(ip) => SocketAddr::new(ip.into(), address.port()),
        // Unchanged, because it may name a network interface.
        IpAddr::V6(_) => address,
    }
}

/// Whether only one of them can listen: they have the same port, on the same address or on all addresses.
pub(super) fn clash(one: SocketAddr, other: SocketAddr) -> bool {
    one.port() == other.port() && (one.ip() == other.ip() || one.ip().is_unspecified() || other.ip().is_unspecified())
}

/// Whether this is the address of one machine: not multicast and not unspecified. `::192.0.2.1` is an obsolete form
/// that no machine uses.
pub(super) fn single(walk: &YamlReader<'_>, place: SourcePosition, what: &str, address: IpAddr) -> bool {
    let nobody = match address {
        IpAddr::V4(address) => address.is_broadcast(),
        IpAddr::V6(address) => address.to_ipv4().is_some() && !address.is_loopback(),
    };
    let single = !(address.is_unspecified() || address.is_multicast() || nobody);
    if !single {
        walk.error(place, format!("{what} {address} is not the address of one machine"));
    }
    single
}
