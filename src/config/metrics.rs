//! `metrics-listen:`: where a Prometheus on another host reads the metrics. `metrics:`: how many series there are.
//!
//! ```yaml
//! metrics-listen: 192.0.2.10:9871   # short form: no TLS and no authentication
//! metrics-listen:
//!   address: 192.0.2.10:9871
//!   certificate: pki/metrics.crt    # TLS with this certificate and its key; without both there is no TLS
//!   key: pki/metrics.key
//!   token-file: metrics-token       # a scrape must send its first line as `Authorization: Bearer`; optional
//! ```

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use defib_formats::yaml::{YamlNode, YamlReader, YamlValue};

use super::field_parsers::{parse_keyword, parse_listener_addr};
use super::key_definitions::{self, key_names};
use super::notify::parse_credential_path;

/// A metrics-only listener, on one address of this host or on all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetricsListenerConfig {
    pub address: SocketAddr,
    /// The certificate and key files; `None` disables TLS.
    pub tls_files: Option<(PathBuf, PathBuf)>,
    /// The file whose first line is the token that clients must send; `None` disables authentication.
    pub token_file: Option<PathBuf>,
}

/// The values of the key `metrics`, and whether each enables all series.
pub(super) const METRICS_DETAIL_KEYWORDS: [(&str, bool); 2] = [("compact", false), ("full", true)];

/// Returns whether the key `metrics` enables the high-cardinality series.
pub(super) fn parse_high_cardinality_flag(reader: &YamlReader<'_>, node: &YamlNode) -> Option<bool> {
    parse_keyword(reader, node, "metrics", &METRICS_DETAIL_KEYWORDS)
}

/// Reads the key `metrics-listen`.
pub(super) fn parse_metrics_listener(
    reader: &YamlReader<'_>,
    node: &YamlNode,
    base_dir: &Path,
    dashboard_address: Option<SocketAddr>,
) -> Option<MetricsListenerConfig> {
    if let YamlValue::Scalar(_) = node.value {
        return Some(MetricsListenerConfig {
            address: parse_listen_addr(reader, node, dashboard_address)?,
            tls_files: None,
            token_file: None,
        });
    }
    let map = reader.read_map(node, "metrics-listen", &key_names(key_definitions::METRICS_LISTENER_KEYS))?;
    let address =
        reader.required_value(&map, "address").and_then(|node| parse_listen_addr(reader, node, dashboard_address));
    if map.get("certificate").is_some() || map.get("key").is_some() {
        reader.required_value(&map, "certificate");
        reader.required_value(&map, "key");
    }
    let certificate = parse_credential_path(reader, &map, "certificate", base_dir);
    let key = parse_credential_path(reader, &map, "key", base_dir);
    let token_file = parse_credential_path(reader, &map, "token-file", base_dir);
    Some(MetricsListenerConfig { address: address?, tls_files: certificate.zip(key), token_file })
}

fn parse_listen_addr(
    reader: &YamlReader<'_>,
    node: &YamlNode,
    dashboard_address: Option<SocketAddr>,
) -> Option<SocketAddr> {
    let conflict_reason = "conflicts with the dashboard listener (`listen`); use a different port";
    parse_listener_addr(
        reader,
        node,
        "metrics-listen",
        "192.0.2.10:9871",
        dashboard_address.as_slice(),
        conflict_reason,
    )
}
