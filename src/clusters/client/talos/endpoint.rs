//! Parses endpoints in every form that talosctl accepts: `192.0.2.1`, `cp1.example:50000`, `[2001:db8::1]:50000`,
//! `https://…`.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::num::NonZeroU16;

/// The default port of the Talos API.
pub const TALOS_API_PORT: u16 = 50_000;
/// talosctl's port for an endpoint that begins with `https://` and names no port.
const HTTPS_PORT: u16 = 443;

/// The host and port of a Talos API endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TalosEndpoint {
    /// An IP address without brackets, or a host name.
    pub host: String,
    /// At least 1.
    pub port: u16,
}

impl TalosEndpoint {
    /// Returns `None` if the text is not an endpoint.
    pub fn parse(text: &str) -> Option<TalosEndpoint> {
        let text = text.trim();
        let (default_port, rest) = match text.split_once("://") {
            Some(("https", rest)) => (HTTPS_PORT, rest),
            Some((_, rest)) => (TALOS_API_PORT, rest),
            None => (TALOS_API_PORT, text),
        };
        let rest = rest.split('/').next().unwrap_or_default();
        let (host, port) = match rest.strip_prefix('[') {
            Some(rest) => {
                let (host, port) = rest.split_once(']')?;
                host.parse::<Ipv6Addr>().ok()?;
                (host, if port.is_empty() { None } else { Some(port.strip_prefix(':')?) })
            }
            None if rest.parse::<Ipv6Addr>().is_ok() => (rest, None),
            None => rest.split_once(':').map_or((rest, None), |(host, port)| (host, Some(port))),
        };
        let is_host_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | ':');
        if host.is_empty() || !host.chars().all(is_host_char) {
            return None;
        }
        let port = match port {
            Some(port) => port.parse::<NonZeroU16>().ok()?.get(),
            None => default_port,
        };
        Some(TalosEndpoint { host: host.to_owned(), port })
    }

    /// The address in its canonical form: `::ffff:192.0.2.1` is 192.0.2.1. None if the host is a name.
    pub fn ip_address(&self) -> Option<IpAddr> {
        self.host.parse().ok().map(|address: IpAddr| address.to_canonical())
    }
}

impl fmt::Display for TalosEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ip_address() {
            Some(address) => SocketAddr::new(address, self.port).fmt(f),
            None => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_every_talosctl_form() {
        let parse = |text: &str| TalosEndpoint::parse(text).map(|endpoint| endpoint.to_string());
        for (text, expected) in [
            ("192.0.2.1", "192.0.2.1:50000"),
            ("192.0.2.1:36525", "192.0.2.1:36525"),
            ("2001:db8::1", "[2001:db8::1]:50000"),
            ("[2001:db8::2]", "[2001:db8::2]:50000"),
            ("[2001:db8::3]:50001", "[2001:db8::3]:50001"),
            ("https://192.0.2.1:50000", "192.0.2.1:50000"),
            ("https://[2001:db8::1]:50000/", "[2001:db8::1]:50000"),
            ("https://talos.example.org", "talos.example.org:443"),
            ("cp1.example.org", "cp1.example.org:50000"),
            ("cp1:50000", "cp1:50000"),
        ] {
            assert_eq!(parse(text).as_deref(), Some(expected), "{text}");
        }
        // A link-local address needs an interface of this machine.
        for text in
            ["", ":50000", "192.0.2.1:", "192.0.2.1:0", "192.0.2.1:70000", "[cp1]:50000", "a b", "fe80::1%eth0", "[::1"]
        {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
