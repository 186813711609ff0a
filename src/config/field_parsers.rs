//! Fields that several parts of the file share: paths and addresses.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use defib_formats::yaml::{SourcePosition, YamlMap, YamlNode, YamlReader, quote_if_yaml_key};

/// Parses a required path, relative to the directory of the configuration file.
pub(super) fn parse_path(reader: &YamlReader<'_>, map: &YamlMap<'_>, key: &str, base_dir: &Path) -> Option<PathBuf> {
    let node = reader.required_value(map, key)?;
    let text = reader.read_text(node, key)?;
    let problem = if text.starts_with(['~', '$']) {
        "starts with `~` or a variable, which defib does not expand; write the whole path"
    } else if text.contains("://") {
        "is a URL; expected a path on this host"
    } else {
        return Some(base_dir.join(text));
    };
    reader.report_error(node.position, format!("`{key}` {problem}"));
    None
}

/// Returns the base directory for relative paths of files that defib writes: the configuration's directory, or
/// `/var/lib/defib` if that is `/etc/defib`, where a service may not write. CLI commands use the same directory.
pub(super) fn writable_files_base_dir(base_dir: &Path) -> &Path {
    let absolute = std::path::absolute(base_dir.join("."));
    if absolute.is_ok_and(|absolute| absolute == Path::new("/etc/defib")) {
        Path::new("/var/lib/defib")
    } else {
        base_dir
    }
}

/// Parses the value of `key` as one of `keywords`.
pub(super) fn parse_keyword<T: Copy>(
    reader: &YamlReader<'_>,
    node: &YamlNode,
    key: &str,
    keywords: &[(&'static str, T)],
) -> Option<T> {
    let find = |text: &str| keywords.iter().find(|(keyword, _)| *keyword == text).map(|(_, value)| *value);
    let label = format!("`{key}` value");
    reader.look_up_keyword(
        node.position,
        reader.read_text(node, key)?,
        &label,
        find,
        keywords.iter().map(|(keyword, _)| *keyword),
    )
}

/// Parses a unicast address. The port is optional only if there is a default.
pub(super) fn parse_socket_addr(
    reader: &YamlReader<'_>,
    node: &YamlNode,
    label: &str,
    default_port: Option<u16>,
) -> Option<SocketAddr> {
    let text = reader.read_text(node, label)?;
    let expected = match default_port {
        Some(_) => "an address such as 192.0.2.1, 192.0.2.1:6443 or api.example.org",
        None => "an address with a port, such as 192.0.2.1:9",
    };
    let address = if let Some(default_port) = default_port
        && let Ok(ip) = text.parse::<IpAddr>()
    {
        SocketAddr::new(ip, default_port)
    } else {
        reader.parse_scalar::<SocketAddr>(node, label, expected)?
    };
    let address = canonicalize_addr(address);
    if address.port() == 0 {
        let label = quote_if_yaml_key(label);
        reader
            .report_error(node.position, format!("invalid port in {label} {address}; expected a port from 1 to 65535"));
        return None;
    }
    if !require_unicast(reader, node.position, label, address.ip()) {
        return None;
    }
    Some(address)
}

/// Parses the address of a listener. `conflict_reason` is reported if it conflicts with one of `other_listeners`.
pub(super) fn parse_listener_addr(
    reader: &YamlReader<'_>,
    node: &YamlNode,
    key: &str,
    example: &str,
    other_listeners: &[SocketAddr],
    conflict_reason: &str,
) -> Option<SocketAddr> {
    let expected = format!("an address with a port, such as {example}");
    let address = canonicalize_addr(reader.parse_scalar(node, key, &expected)?);
    let reason = if address.port() == 0 {
        "has an invalid port; expected a port from 1 to 65535"
    } else if address.ip().is_multicast() {
        "is a multicast address; expected an address of this host"
    } else if other_listeners.iter().any(|listener| listeners_conflict(*listener, address)) {
        conflict_reason
    } else {
        return Some(address);
    };
    reader.report_error(node.position, format!("`{key}` address {address} {reason}"));
    None
}

/// Canonicalizes an address: `::ffff:192.0.2.1` becomes 192.0.2.1. Applied to every address in the file, so that
/// equivalent addresses compare equal.
pub(super) fn canonicalize_addr(address: SocketAddr) -> SocketAddr {
    match address.ip().to_canonical() {
        IpAddr::V4(ip) => SocketAddr::new(ip.into(), address.port()),
        // Unchanged, because it may name a network interface.
        IpAddr::V6(_) => address,
    }
}

/// Returns whether two listeners conflict: the same port, on the same address or on a wildcard address.
pub(super) fn listeners_conflict(a: SocketAddr, b: SocketAddr) -> bool {
    a.port() == b.port() && (a.ip() == b.ip() || a.ip().is_unspecified() || b.ip().is_unspecified())
}

/// Returns whether `address` is unicast, and reports a problem otherwise. Also rejects the obsolete form `::192.0.2.1`,
/// which no machine uses.
pub(super) fn require_unicast(reader: &YamlReader<'_>, position: SourcePosition, label: &str, address: IpAddr) -> bool {
    let unusable = match address {
        IpAddr::V4(address) => address.is_broadcast(),
        IpAddr::V6(address) => address.to_ipv4().is_some() && !address.is_loopback(),
    };
    let is_unicast = !(address.is_unspecified() || address.is_multicast() || unusable);
    if !is_unicast {
        reader.report_error(position, format!("{} {address} is not a unicast address", quote_if_yaml_key(label)));
    }
    is_unicast
}
