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
//! If somebody wrote a secret into this file, the message names only its line, and the rest of that entry is not read:
//! every other message would quote the line.

use std::fmt;
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};

use defib_base::yaml::{SourcePosition, YamlEntry, YamlMap, YamlNode, YamlReader, YamlValue, quote_value};
use rustls::pki_types::ServerName;

use super::keys::{self, names};
use super::notify::file;

pub(super) const HYPERVISORS_MAX: usize = 64;
pub(super) const ENDPOINTS_MAX: usize = 16;
/// Two for each of 32 hosts: the current certificate and the next.
pub(super) const FINGERPRINTS_MAX: usize = 64;
/// The default port of Proxmox.
const PORT: u16 = 8006;
/// The length of a SHA-256 in bytes.
const SHA256_BYTES: usize = 32;
const SHA1_BYTES: usize = 20;

/// The hypervisor of some nodes' VMs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hypervisor {
    /// Its name, unique in the file.
    pub name: String,
    /// How to reach it.
    pub proxmox: Proxmox,
}

/// One Proxmox cluster, or a single host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proxmox {
    /// Its hosts; each can answer for all. 1 to 16, each once.
    pub endpoints: Vec<Endpoint>,
    /// The token for reading.
    pub watch: Token,
    /// The token that may start, resume and reset VMs, and raise their CPU share; none: defib changes no VM.
    pub act: Option<Token>,
    /// Which certificates are accepted.
    pub trust: Trust,
}

/// One host of Proxmox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Its name, its IPv4 address, or its IPv6 address without brackets.
    pub host: String,
    /// Its port; the default is 8006.
    pub port: u16,
}

/// An API token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// `USER@REALM!NAME`.
    pub id: String,
    /// The file whose first line is the secret.
    pub secret_file: PathBuf,
}

/// Which certificates are accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trust {
    /// Certificates that this CA signed for the endpoint's name or address: a PEM file.
    Ca(PathBuf),
    /// Certificates with one of these SHA-256 fingerprints, whatever their names are.
    Fingerprints(Vec<[u8; SHA256_BYTES]>),
}

/// The form in a URL: `pve1.example:8006`, `[2001:db8::1]:8006`.
impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Endpoint { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// The names in the file with their hypervisors; none for an entry with mistakes.
pub(super) type Named = Vec<(String, Option<Hypervisor>)>;

/// Reads the map. Mistakes are reported to `walk`.
pub(super) fn read(walk: &YamlReader<'_>, node: &YamlNode, folder: &Path) -> Named {
    let entries = walk.entries(node, "hypervisors").unwrap_or_default();
    if !walk.check_max_len(node, "hypervisors", entries.len(), HYPERVISORS_MAX) {
        return Vec::new();
    }
    entries.iter().map(|entry| (entry.key.clone(), hypervisor(walk, entry, folder))).collect()
}

fn hypervisor(walk: &YamlReader<'_>, entry: &YamlEntry, folder: &Path) -> Option<Hypervisor> {
    if let Some(SourcePosition { line, .. }) = secret(&entry.value) {
        let text = "a token's secret stands in this file: write it into a file of its own, and name that file with \
                    token-secret-file";
        walk.file_error(format!("line {line}: {text}"));
        return None;
    }
    let key = YamlNode { position: entry.position, value: YamlValue::Scalar(entry.key.clone()) };
    let name = walk.name(&key, "hypervisor name");
    let map = walk.map(&entry.value, "a hypervisor", &names(keys::HYPERVISOR))?;
    let proxmox = walk.required(&map, "proxmox").and_then(|node| proxmox(walk, node, folder));
    Some(Hypervisor { name: name?, proxmox: proxmox? })
}

/// The place of a secret, or of a text that looks like one: Proxmox uses UUIDs as secrets. A path may contain a UUID.
fn secret(node: &YamlNode) -> Option<SourcePosition> {
    match &node.value {
        YamlValue::Null => None,
        YamlValue::Scalar(text) => {
            let mut pieces = text.split(|letter: char| !letter.is_ascii_hexdigit() && letter != '-');
            (!text.contains('/') && pieces.any(is_uuid)).then_some(node.position)
        }
        YamlValue::List(items) => items.iter().find_map(secret),
        YamlValue::Map(entries) => entries.iter().find_map(|entry| secret(&entry.value)),
    }
}

/// Whether the text has the form of a token's secret.
pub fn is_uuid(text: &str) -> bool {
    text.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && text.chars().all(|c| c.is_ascii_hexdigit() || c == '-')
}

fn proxmox(walk: &YamlReader<'_>, node: &YamlNode, folder: &Path) -> Option<Proxmox> {
    let map = walk.map(node, "proxmox", &names(keys::PROXMOX))?;
    let endpoints = walk.required(&map, "endpoints").and_then(|node| endpoints(walk, node));
    let watch = token(walk, &map, folder);
    let trust = trust(walk, node, &map, folder);
    let act = match map.get("act") {
        Some(node) => Some(walk.map(node, "act", &names(keys::ACT)).and_then(|map| token(walk, &map, folder))?),
        None => None,
    };
    Some(Proxmox { endpoints: endpoints?, watch: watch?, act, trust: trust? })
}

fn endpoints(walk: &YamlReader<'_>, node: &YamlNode) -> Option<Vec<Endpoint>> {
    let items = walk.list(node, "endpoints")?;
    if !(1..=ENDPOINTS_MAX).contains(&items.len()) {
        walk.error(node.position, format!("{} endpoints are not 1 to {ENDPOINTS_MAX}", items.len()));
        return None;
    }
    let found: Vec<_> = items.iter().filter_map(|item| Some((endpoint(walk, item)?, item.position))).collect();
    walk.check_unique("endpoint", found.iter().map(|(endpoint, place)| (endpoint.to_string(), *place)));
    (found.len() == items.len()).then(|| found.into_iter().map(|(endpoint, _)| endpoint).collect())
}

fn endpoint(walk: &YamlReader<'_>, node: &YamlNode) -> Option<Endpoint> {
    let text = walk.text(node, "endpoint")?;
    let endpoint = address(text);
    if endpoint.is_none() {
        let why = if text.starts_with("http://") {
            "is without TLS, which Proxmox does not serve: write https://"
        } else {
            "is not an address such as https://pve1.example:8006"
        };
        walk.error(node.position, format!("endpoint {} {why}", quote_value(text)));
    }
    endpoint
}

/// `https://HOST:PORT` or `https://HOST`.
fn address(text: &str) -> Option<Endpoint> {
    let at = text.strip_prefix("https://")?;
    let at = at.strip_suffix('/').unwrap_or(at);
    let (host, port) = match at.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, port.parse::<NonZeroU16>().ok()?.get()),
        _ => (at, PORT),
    };
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    // Only a name that TLS can verify is accepted.
    ServerName::try_from(host).ok()?;
    Some(Endpoint { host: host.to_ascii_lowercase(), port })
}

fn token(walk: &YamlReader<'_>, map: &YamlMap<'_>, folder: &Path) -> Option<Token> {
    let id = walk.required(map, "token-id").and_then(|node| token_id(walk, node));
    walk.required(map, "token-secret-file");
    Some(Token { id: id?, secret_file: file(walk, map, "token-secret-file", folder)? })
}

fn token_id(walk: &YamlReader<'_>, node: &YamlNode) -> Option<String> {
    let text = walk.text(node, "token-id")?;
    let (user, name) = text.split_once('!').unwrap_or((text, ""));
    let plain = |letter: char| letter.is_ascii_graphic() && !"'\"\\/:=!".contains(letter);
    let whole = |part: &str| !part.is_empty() && part.chars().all(plain);
    let wrong = match user.rsplit_once('@') {
        None => "has no realm",
        _ if name.is_empty() => "has no name of a token",
        Some((user, realm)) if whole(user) && whole(realm) && whole(name) => return Some(text.to_owned()),
        Some(_) => "has a character that Proxmox does not allow",
    };
    walk.error(
        node.position,
        format!("token-id {} {wrong}: write USER@REALM!NAME, such as defib@pve!watch", quote_value(text)),
    );
    None
}

/// Reads the one of the two keys that is present. `node` is the map itself.
fn trust(walk: &YamlReader<'_>, node: &YamlNode, map: &YamlMap<'_>, folder: &Path) -> Option<Trust> {
    match (map.get("ca-file"), map.get("fingerprints")) {
        (Some(_), None) => file(walk, map, "ca-file", folder).map(Trust::Ca),
        (None, Some(listed)) => fingerprints(walk, listed).map(Trust::Fingerprints),
        (None, None) => {
            let text = "proxmox has neither ca-file nor fingerprints: defib must know which certificates to accept";
            walk.error(node.position, text.to_owned());
            None
        }
        (Some(_), Some(listed)) => {
            walk.error(listed.position, "fingerprints does not stand beside ca-file: leave one of them out".to_owned());
            None
        }
    }
}

fn fingerprints(walk: &YamlReader<'_>, node: &YamlNode) -> Option<Vec<[u8; SHA256_BYTES]>> {
    let items = walk.list(node, "fingerprints")?;
    if !(1..=FINGERPRINTS_MAX).contains(&items.len()) {
        walk.error(node.position, format!("{} fingerprints are not 1 to {FINGERPRINTS_MAX}", items.len()));
        return None;
    }
    let found: Vec<_> = items.iter().filter_map(|item| fingerprint(walk, item)).collect();
    (found.len() == items.len()).then_some(found)
}

/// `AB:CD:…`, 32 bytes in all.
fn fingerprint(walk: &YamlReader<'_>, node: &YamlNode) -> Option<[u8; SHA256_BYTES]> {
    let text = walk.text(node, "fingerprint")?;
    let byte = |pair: &str| u8::from_str_radix(pair, 16).ok().filter(|_| pair.len() == 2 && !pair.starts_with('+'));
    let bytes: Option<Vec<u8>> = text.split(':').map(byte).collect();
    let length = bytes.as_ref().map(Vec::len);
    let found = bytes.and_then(|bytes| bytes.try_into().ok());
    if found.is_none() {
        let why = if length == Some(SHA1_BYTES) {
            "is a SHA-1; defib needs the SHA-256"
        } else {
            "is not a SHA-256 such as AB:CD:…, with 32 pairs"
        };
        let command = "openssl x509 -noout -fingerprint -sha256 -in /etc/pve/local/pve-ssl.pem";
        walk.error(node.position, format!("fingerprint {} {why}: on the host, run {command}", quote_value(text)));
    }
    found
}

#[cfg(test)]
mod tests;
