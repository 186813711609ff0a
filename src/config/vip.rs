//! The keys `vip` and `vip-provider`: the control plane endpoint, through which clients reach the API servers.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU16;

use defib_engine::interface::settings::VipProvider;
use defib_formats::yaml::{YamlMap, YamlReader};

use super::field_parsers::{parse_keyword, parse_socket_addr};

pub(super) const VIP_PROVIDER_KEYWORDS: [(&str, VipProvider); 4] = [
    ("talos", VipProvider::Talos),
    ("kube-vip", VipProvider::KubeVip),
    ("keepalived", VipProvider::Keepalived),
    ("load-balancer", VipProvider::LoadBalancer),
];

/// The control plane endpoint: a floating address, a load balancer or a DNS name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VipConfig {
    pub address: VipAddress,
    /// Whether the configuration omits the port.
    pub is_port_omitted: bool,
    /// What provides the endpoint; `None` to detect it.
    pub provider: Option<VipProvider>,
}

/// An IP address or a DNS name, with a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VipAddress {
    /// An IP address.
    Socket(SocketAddr),
    /// A DNS name in lower case.
    DnsName(String, u16),
}

impl VipConfig {
    /// The IP address with the port; `None` for a DNS name.
    pub fn socket_addr(&self) -> Option<SocketAddr> {
        match self.address {
            VipAddress::Socket(address) => Some(address),
            VipAddress::DnsName(..) => None,
        }
    }

    /// The IP address; `None` for a DNS name.
    pub fn ip(&self) -> Option<IpAddr> {
        self.socket_addr().map(|address| address.ip())
    }

    /// The IP address or the name, as a certificate must have it.
    pub fn host(&self) -> String {
        match &self.address {
            VipAddress::Socket(address) => address.ip().to_string(),
            VipAddress::DnsName(name, _) => name.clone(),
        }
    }

    pub fn port(&self) -> u16 {
        match self.address {
            VipAddress::Socket(address) => address.port(),
            VipAddress::DnsName(_, port) => port,
        }
    }
}

impl From<SocketAddr> for VipConfig {
    fn from(address: SocketAddr) -> VipConfig {
        VipConfig { address: VipAddress::Socket(address), is_port_omitted: false, provider: None }
    }
}

impl fmt::Display for VipConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.address {
            VipAddress::Socket(address) => address.fmt(f),
            VipAddress::DnsName(name, port) => write!(f, "{name}:{port}"),
        }
    }
}

/// Parses both keys of a cluster.
pub(super) fn parse_vip(reader: &YamlReader<'_>, cluster: &YamlMap<'_>, default_port: u16) -> Option<VipConfig> {
    let provider = cluster.get("vip-provider").and_then(|node| {
        if cluster.get("vip").is_none() {
            reader.report_error(node.position, "`vip-provider` requires `vip` in the same cluster".to_owned());
        }
        parse_keyword(reader, node, "vip-provider", &VIP_PROVIDER_KEYWORDS)
    });
    let node = cluster.get("vip")?;
    let text = reader.read_text(node, "vip")?;
    let (address, is_port_omitted) = match parse_dns_name(text) {
        Some((name, port)) => (VipAddress::DnsName(name, port.unwrap_or(default_port)), port.is_none()),
        None => (
            VipAddress::Socket(parse_socket_addr(reader, node, "vip", Some(default_port))?),
            text.parse::<IpAddr>().is_ok(),
        ),
    };
    Some(VipConfig { address, is_port_omitted, provider })
}

/// Parses `NAME` or `NAME:PORT`. The last label begins with a letter, so a mistyped IP address is not a name.
fn parse_dns_name(text: &str) -> Option<(String, Option<u16>)> {
    let (name, port) = match text.split_once(':') {
        Some((name, port)) => (name, Some(port.parse::<NonZeroU16>().ok()?.get())),
        None => (text, None),
    };
    let name = name.strip_suffix('.').unwrap_or(name);
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && label.trim_matches('-') == label
    };
    let has_alphabetic_tld = name.rsplit('.').next()?.starts_with(|first: char| first.is_ascii_alphabetic());
    if name.len() > 253 || !has_alphabetic_tld || !name.split('.').all(is_label) {
        return None;
    }
    Some((name.to_ascii_lowercase(), port))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::UnvalidatedConfig;

    fn parse_keys(keys: &str) -> Result<VipConfig, String> {
        let text = format!("clusters:\n  - {{ name: a, nodes: [{{ name: n, address: 192.0.2.1 }}], {keys} }}\n");
        let config = UnvalidatedConfig::new(Path::new("defib.yaml"), &text)
            .into_validated()
            .map_err(|problems| problems.to_string())?;
        Ok(config.clusters[0].vip.clone().unwrap())
    }

    #[test]
    fn the_endpoint_is_an_ip_address_or_a_dns_name_with_an_optional_port() {
        for (written, endpoint, is_port_omitted) in [
            ("192.0.2.100", "192.0.2.100:6443", true),
            ("192.0.2.100:8443", "192.0.2.100:8443", false),
            ("fd00::100", "[fd00::100]:6443", true),
            ("API.example.org.", "api.example.org:6443", true),
            ("k8s:443", "k8s:443", false),
        ] {
            let vip = parse_keys(&format!("vip: \"{written}\"")).unwrap();
            assert_eq!((vip.to_string().as_str(), vip.is_port_omitted), (endpoint, is_port_omitted));
        }
        for invalid in ["192.0.2.300", "192.0.2", "192.0.2.1oo", "https://api.example.org", "a..org", "-a.org", "a:0"] {
            assert!(parse_keys(&format!("vip: \"{invalid}\"")).unwrap_err().contains("defib.yaml:2:"), "{invalid}");
        }
    }

    #[test]
    fn provider_must_be_known_and_requires_vip() {
        let provider = parse_keys("vip: 192.0.2.100, vip-provider: load-balancer").unwrap().provider;
        assert_eq!(provider, Some(VipProvider::LoadBalancer));
        assert!(parse_keys("vip: 192.0.2.100, vip-provider: kubevip").unwrap_err().contains("kube-vip"));
        assert!(parse_keys("vip-provider: talos").unwrap_err().contains("requires `vip`"));
    }
}
