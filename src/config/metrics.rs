//! `metrics-listen:`: where a Prometheus on another host reads the metrics. `metrics:`: how many series there are.
//!
//! ```yaml
//! metrics-listen: 192.0.2.10:9871   # an address alone: everybody who reaches it may read
//! metrics-listen:
//!   address: 192.0.2.10:9871
//!   certificate: pki/metrics.crt    # TLS with this certificate and its key; without both there is no TLS
//!   key: pki/metrics.key
//!   token-file: metrics-token       # a scrape must send its first line as `Authorization: Bearer`; optional
//! ```

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use defib_base::yaml::{YamlNode, YamlReader, YamlValue};

use super::fields::{canonical, clash};
use super::keys::{self, names};
use super::notify::file;

/// A listener for the metrics alone, on one address of this host or on all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetricsListen {
    /// The address on which it listens.
    pub address: SocketAddr,
    /// Its certificate and key; none: without TLS.
    pub pair: Option<(PathBuf, PathBuf)>,
    /// The file whose first line is the token that clients must send; none: everybody may read.
    pub token: Option<PathBuf>,
}

/// The words of the key `metrics`, and whether each means all series.
pub(super) const SIZES: [(&str, bool); 2] = [("compact", false), ("full", true)];

/// Reads the key `metrics`.
pub(super) fn is_full(walk: &YamlReader<'_>, node: &YamlNode) -> Option<bool> {
    let find = |text: &str| SIZES.iter().find(|(word, _)| *word == text).map(|(_, full)| *full);
    walk.keyword(node.position, walk.text(node, "metrics")?, "metrics", find, SIZES.iter().map(|(word, _)| *word))
}

/// Reads the key `metrics-listen`. `listen` is the address of the dashboard.
pub(super) fn read(
    walk: &YamlReader<'_>,
    node: &YamlNode,
    folder: &Path,
    listen: Option<SocketAddr>,
) -> Option<MetricsListen> {
    if let YamlValue::Scalar(_) = node.value {
        return Some(MetricsListen { address: address(walk, node, listen)?, pair: None, token: None });
    }
    let map = walk.map(node, "metrics-listen", &names(keys::METRICS))?;
    let address = walk.required(&map, "address").and_then(|node| address(walk, node, listen));
    if map.get("certificate").is_some() || map.get("key").is_some() {
        walk.required(&map, "certificate");
        walk.required(&map, "key");
    }
    let [certificate, key, token] = ["certificate", "key", "token-file"].map(|key| file(walk, &map, key, folder));
    Some(MetricsListen { address: address?, pair: certificate.zip(key), token })
}

fn address(walk: &YamlReader<'_>, node: &YamlNode, listen: Option<SocketAddr>) -> Option<SocketAddr> {
    let form = "an address with a port, such as 192.0.2.10:9871";
    let address = canonical(walk.parse(node, "metrics-listen", form)?);
    let wrong = if address.port() == 0 {
        "has port 0: write a port from 1 to 65535"
    } else if address.ip().is_multicast() {
        "is the address of a group: write one of this host"
    } else if listen.is_some_and(|listen| clash(listen, address)) {
        "is where the dashboard is served (`listen`): write another port"
    } else {
        return Some(address);
    };
    walk.error(node.position, format!("metrics-listen {address} {wrong}"));
    None
}
