//! `hypervisors:`: the hypervisors that run the nodes' virtual machines.
//!
//! ```yaml
//! hypervisors:
//!   rack1:                                # a name of your choice
//!     proxmox:
//!       endpoints: [https://pve1.example:8006, https://192.0.2.12:8006]
//!       token-id: defib@pve!watch         # USER@REALM!NAME
//!       token-secret-file: pve-secret     # a file whose first line is the secret; never the secret itself
//!       ca-file: pve-root-ca.pem          # or fingerprints: ["AB:CD:…"]; one of the two
//!       act: { token-id: defib@pve!act, token-secret-file: pve-act }   # without `act`, defib changes no VM
//! clusters:
//!   - name: prod
//!     hypervisor: rack1
//!     nodes: [{ name: cp1, address: 192.0.2.1, vm: 101 }]   # vm: only if the machine's UUID does not identify the VM
//! ```
//!
//! If the file contains a secret, the error names only its line and the rest of that entry is not parsed: any other
//! error would quote the line.

use std::fmt;
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};

use defib_formats::yaml::{SourcePosition, YamlEntry, YamlMap, YamlNode, YamlReader, YamlValue, quote_value};
use rustls::pki_types::ServerName;

use super::key_definitions::{self, key_names};
use super::notify::parse_credential_path;

pub(super) const MAX_HYPERVISORS: usize = 64;
pub(super) const MAX_PROXMOX_ENDPOINTS: usize = 16;
/// Two for each of 32 hosts: the current certificate and the next.
pub(super) const MAX_TRUSTED_FINGERPRINTS: usize = 64;
/// The default port of Proxmox.
const DEFAULT_PORT: u16 = 8006;
/// The length of a SHA-256 in bytes.
const SHA256_BYTES: usize = 32;
const SHA1_BYTES: usize = 20;

/// The hypervisor that runs some of the nodes' VMs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HypervisorConfig {
    /// Unique within the file.
    pub name: String,
    /// The connection settings.
    pub proxmox: ProxmoxConfig,
}

/// One Proxmox cluster, or a single host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProxmoxConfig {
    /// 1 to 16 distinct hosts, each of which can answer for the whole cluster.
    pub endpoints: Vec<ProxmoxEndpointConfig>,
    /// The token for reading.
    pub read_token: ProxmoxTokenConfig,
    /// The token that may start, resume and reset VMs and raise their CPU share. If `None`, defib modifies no VM.
    pub write_token: Option<ProxmoxTokenConfig>,
    /// Which certificates are accepted.
    pub certificate_trust: ProxmoxCertificateTrust,
}

/// The API endpoint of one Proxmox host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProxmoxEndpointConfig {
    /// A host name, an IPv4 address, or an IPv6 address without brackets.
    pub host: String,
    /// Defaults to 8006.
    pub port: u16,
}

/// An API token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProxmoxTokenConfig {
    /// `USER@REALM!NAME`.
    pub id: String,
    /// The file whose first line is the secret.
    pub secret_file: PathBuf,
}

/// Which certificates are accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProxmoxCertificateTrust {
    /// Certificates that this CA signed for the endpoint's name or address: a PEM file.
    CaFile(PathBuf),
    /// Certificates with one of these SHA-256 fingerprints, whatever their names are.
    Fingerprints(Vec<[u8; SHA256_BYTES]>),
}

/// Formats as in a URL: `pve1.example:8006`, `[2001:db8::1]:8006`.
impl fmt::Display for ProxmoxEndpointConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ProxmoxEndpointConfig { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// The hypervisors by name; `None` for an invalid entry.
pub(super) type HypervisorsByName = Vec<(String, Option<HypervisorConfig>)>;

/// Parses the map. Errors are reported to `reader`.
pub(super) fn parse_hypervisors(reader: &YamlReader<'_>, node: &YamlNode, base_dir: &Path) -> HypervisorsByName {
    let entries = reader.read_map_entries(node, "hypervisors").unwrap_or_default();
    if !reader.check_max_len(node, "hypervisors", entries.len(), MAX_HYPERVISORS) {
        return Vec::new();
    }
    entries.iter().map(|entry| (entry.key.clone(), parse_hypervisor(reader, entry, base_dir))).collect()
}

fn parse_hypervisor(reader: &YamlReader<'_>, entry: &YamlEntry, base_dir: &Path) -> Option<HypervisorConfig> {
    if let Some(SourcePosition { line, .. }) = find_secret(&entry.value) {
        let text = "token secrets are not allowed in this file; move the secret to a separate file and set \
                    `token-secret-file` to its path";
        reader.report_file_error(format!("line {line}: {text}"));
        return None;
    }
    let key = YamlNode { position: entry.position, value: YamlValue::Scalar(entry.key.clone()) };
    let name = reader.read_name(&key, "hypervisor name");
    let map = reader.read_map(&entry.value, "a hypervisor", &key_names(key_definitions::HYPERVISOR_KEYS))?;
    let proxmox = reader.required_value(&map, "proxmox").and_then(|node| parse_proxmox(reader, node, base_dir));
    Some(HypervisorConfig { name: name?, proxmox: proxmox? })
}

/// Returns the position of a value that looks like a secret: Proxmox uses UUIDs as secrets. A path may contain a UUID.
fn find_secret(node: &YamlNode) -> Option<SourcePosition> {
    match &node.value {
        YamlValue::Null => None,
        YamlValue::Scalar(text) => {
            let mut pieces = text.split(|c: char| !c.is_ascii_hexdigit() && c != '-');
            if !text.contains('/') && pieces.any(is_uuid) { Some(node.position) } else { None }
        }
        YamlValue::List(items) => items.iter().find_map(find_secret),
        YamlValue::Map(entries) => entries.iter().find_map(|entry| find_secret(&entry.value)),
    }
}

/// Returns whether `text` is a UUID, the format of a token secret.
pub fn is_uuid(text: &str) -> bool {
    text.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && text.chars().all(|c| c.is_ascii_hexdigit() || c == '-')
}

fn parse_proxmox(reader: &YamlReader<'_>, node: &YamlNode, base_dir: &Path) -> Option<ProxmoxConfig> {
    let map = reader.read_map(node, "proxmox", &key_names(key_definitions::PROXMOX_KEYS))?;
    let endpoints = reader.required_value(&map, "endpoints").and_then(|node| parse_endpoints(reader, node));
    let read_token = parse_token(reader, &map, base_dir);
    let trust = parse_trust(reader, node, &map, base_dir);
    let write_token = match map.get("act") {
        Some(node) => {
            let write_token_map = reader.read_map(node, "act", &key_names(key_definitions::WRITE_TOKEN_KEYS))?;
            Some(parse_token(reader, &write_token_map, base_dir)?)
        }
        None => None,
    };
    Some(ProxmoxConfig { endpoints: endpoints?, read_token: read_token?, write_token, certificate_trust: trust? })
}

fn parse_endpoints(reader: &YamlReader<'_>, node: &YamlNode) -> Option<Vec<ProxmoxEndpointConfig>> {
    let items = reader.read_list(node, "endpoints")?;
    if !(1..=MAX_PROXMOX_ENDPOINTS).contains(&items.len()) {
        reader.report_error(
            node.position,
            format!("`endpoints` has {} entries; expected 1 to {MAX_PROXMOX_ENDPOINTS}", items.len()),
        );
        return None;
    }
    let parsed: Vec<_> = items.iter().filter_map(|item| Some((parse_endpoint(reader, item)?, item.position))).collect();
    reader.check_unique("endpoint", parsed.iter().map(|(endpoint, position)| (endpoint.to_string(), *position)));
    if parsed.len() != items.len() {
        return None;
    }
    Some(parsed.into_iter().map(|(endpoint, _)| endpoint).collect())
}

fn parse_endpoint(reader: &YamlReader<'_>, node: &YamlNode) -> Option<ProxmoxEndpointConfig> {
    let text = reader.read_text(node, "an endpoint")?;
    let endpoint = parse_endpoint_url(text);
    if endpoint.is_none() {
        let reason = if text.starts_with("http://") {
            "Proxmox requires TLS, so use https://"
        } else {
            "expected a URL such as https://pve1.example:8006"
        };
        reader.report_error(node.position, format!("invalid endpoint {}; {reason}", quote_value(text)));
    }
    endpoint
}

/// `https://HOST:PORT` or `https://HOST`.
fn parse_endpoint_url(text: &str) -> Option<ProxmoxEndpointConfig> {
    let authority = text.strip_prefix("https://")?;
    let authority = authority.strip_suffix('/').unwrap_or(authority);
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, port.parse::<NonZeroU16>().ok()?.get()),
        _ => (authority, DEFAULT_PORT),
    };
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    // Only a name that TLS can verify is accepted.
    ServerName::try_from(host).ok()?;
    Some(ProxmoxEndpointConfig { host: host.to_ascii_lowercase(), port })
}

fn parse_token(reader: &YamlReader<'_>, map: &YamlMap<'_>, base_dir: &Path) -> Option<ProxmoxTokenConfig> {
    let id = reader.required_value(map, "token-id").and_then(|node| parse_token_id(reader, node));
    reader.required_value(map, "token-secret-file");
    Some(ProxmoxTokenConfig {
        id: id?,
        secret_file: parse_credential_path(reader, map, "token-secret-file", base_dir)?,
    })
}

fn parse_token_id(reader: &YamlReader<'_>, node: &YamlNode) -> Option<String> {
    let text = reader.read_text(node, "token-id")?;
    let (user, name) = text.split_once('!').unwrap_or((text, ""));
    let is_allowed = |c: char| c.is_ascii_graphic() && !"'\"\\/:=!".contains(c);
    let is_valid = |part: &str| !part.is_empty() && part.chars().all(is_allowed);
    let reason = match user.rsplit_once('@') {
        None => "has no realm",
        Some(_) if name.is_empty() => "has no token name",
        Some((user, realm)) if is_valid(user) && is_valid(realm) && is_valid(name) => return Some(text.to_owned()),
        Some(_) => "contains a character that Proxmox does not allow",
    };
    reader.report_error(
        node.position,
        format!("`token-id` {} {reason}; expected USER@REALM!NAME, such as defib@pve!watch", quote_value(text)),
    );
    None
}

/// Parses whichever of `ca-file` and `fingerprints` is present. `node` is the map itself.
fn parse_trust(
    reader: &YamlReader<'_>,
    node: &YamlNode,
    map: &YamlMap<'_>,
    base_dir: &Path,
) -> Option<ProxmoxCertificateTrust> {
    match (map.get("ca-file"), map.get("fingerprints")) {
        (Some(_), None) => parse_credential_path(reader, map, "ca-file", base_dir).map(ProxmoxCertificateTrust::CaFile),
        (None, Some(list)) => parse_fingerprints(reader, list).map(ProxmoxCertificateTrust::Fingerprints),
        (None, None) => {
            let text = "`proxmox` requires `ca-file` or `fingerprints` to verify the hosts' certificates";
            reader.report_error(node.position, text.to_owned());
            None
        }
        (Some(_), Some(list)) => {
            reader.report_error(
                list.position,
                "`fingerprints` cannot be used with `ca-file`; remove one of them".to_owned(),
            );
            None
        }
    }
}

fn parse_fingerprints(reader: &YamlReader<'_>, node: &YamlNode) -> Option<Vec<[u8; SHA256_BYTES]>> {
    let items = reader.read_list(node, "fingerprints")?;
    if !(1..=MAX_TRUSTED_FINGERPRINTS).contains(&items.len()) {
        reader.report_error(
            node.position,
            format!("`fingerprints` has {} entries; expected 1 to {MAX_TRUSTED_FINGERPRINTS}", items.len()),
        );
        return None;
    }
    let parsed: Vec<_> = items.iter().filter_map(|item| parse_fingerprint(reader, item)).collect();
    if parsed.len() != items.len() {
        return None;
    }
    Some(parsed)
}

/// Parses exactly two hex digits.
fn parse_hex_byte(pair: &str) -> Option<u8> {
    if pair.len() != 2 || pair.starts_with('+') {
        return None;
    }
    u8::from_str_radix(pair, 16).ok()
}

/// `AB:CD:…`, 32 bytes in all.
fn parse_fingerprint(reader: &YamlReader<'_>, node: &YamlNode) -> Option<[u8; SHA256_BYTES]> {
    let text = reader.read_text(node, "a fingerprint")?;
    let bytes: Option<Vec<u8>> = text.split(':').map(parse_hex_byte).collect();
    let length = bytes.as_ref().map(Vec::len);
    let parsed = bytes.and_then(|bytes| bytes.try_into().ok());
    if parsed.is_none() {
        let reason = if length == Some(SHA1_BYTES) {
            "expected SHA-256, found SHA-1"
        } else {
            "expected a SHA-256 fingerprint (32 hex pairs, such as AB:CD:…)"
        };
        let command = "openssl x509 -noout -fingerprint -sha256 -in /etc/pve/local/pve-ssl.pem";
        reader.report_error(
            node.position,
            format!(
                "invalid fingerprint {}; {reason}. To get it, run `{command}` on the Proxmox host",
                quote_value(text)
            ),
        );
    }
    parsed
}

#[cfg(test)]
mod tests;
