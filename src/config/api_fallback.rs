//! `lifeline:` in a cluster: the API fallback, a way to the API servers that does not need the VIP.
//!
//! ```yaml
//! lifeline:
//!   listen: 127.0.0.1:16443          # optional; forwards to the best ready API server
//!   connections: 256                 # the maximum number of concurrent connections
//!   kubeconfig:                      # optional; rewritten whenever the route changes
//!     file: lifeline.kubeconfig
//!     from: admin.kubeconfig         # optional; the source of the context, user and CA
//!     context: admin@prod            # defaults to the source's current context
//!     tls-server-name: prod.example  # the name that the API servers' certificates must have
//! ```

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use defib_formats::yaml::{SourcePosition, YamlMap, YamlNode, YamlReader};

use super::field_parsers::{canonicalize_addr, parse_path, writable_files_base_dir};
use super::key_definitions::{self, key_names};

/// The default number of connections. Each takes two file descriptors, and a process usually has 1024.
const DEFAULT_CONNECTIONS: usize = 256;
pub(super) const MAX_FALLBACK_CONNECTIONS: usize = 8192;
const LISTEN_FORMAT: &str = "an address with a port, such as 127.0.0.1:16443";

/// The API fallback: how to reach a cluster's API servers without the VIP. It has a listener, a kubeconfig, or both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiFallbackConfig {
    /// The local address from which connections are forwarded to the best ready API server. TLS is not decrypted, so a
    /// client still needs its own credential.
    pub listen_address: Option<SocketAddr>,
    /// The maximum number of concurrent connections, 1 to 8192.
    pub max_connections: usize,
    /// The kubeconfig that defib writes for operators.
    pub kubeconfig: Option<FallbackKubeconfigSettings>,
}

/// A kubeconfig that is kept up to date.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FallbackKubeconfigSettings {
    /// The file that defib writes.
    pub output_file: PathBuf,
    /// The kubeconfig from which the context, the user and the CA are copied. It is only read.
    pub source_file: Option<PathBuf>,
    /// The context to copy; `None` for the current context.
    pub source_context: Option<String>,
    /// The name that the API servers' certificates must have. Defaults to the name in the source kubeconfig, then the
    /// VIP, then the node's own address.
    pub tls_server_name: Option<String>,
}

/// The source positions of the keys, for checks against the rest of the file.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ApiFallbackKeyPositions {
    pub(super) listen_position: Option<SourcePosition>,
    pub(super) kubeconfig_position: Option<SourcePosition>,
}

pub(super) fn parse_api_fallback(
    reader: &YamlReader<'_>,
    node: &YamlNode,
    base_dir: &Path,
    has_kubernetes_credential: bool,
) -> (Option<ApiFallbackConfig>, ApiFallbackKeyPositions) {
    let Some(map) = reader.read_map(node, "lifeline", &key_names(key_definitions::API_FALLBACK_KEYS)) else {
        return (None, ApiFallbackKeyPositions::default());
    };
    if !has_kubernetes_credential {
        let text = "`lifeline` requires `kubernetes` in the same cluster, to check which API server is ready";
        reader.report_error(node.position, text.to_owned());
    }
    let listen = map.get("listen");
    let kubeconfig = map.get("kubeconfig");
    if listen.is_none() && kubeconfig.is_none() {
        reader.report_error(node.position, "`lifeline` requires `listen`, `kubeconfig` or both".to_owned());
    }
    let positions = ApiFallbackKeyPositions {
        listen_position: listen.map(|value| value.position),
        kubeconfig_position: kubeconfig.map(|value| value.position),
    };
    let fallback = ApiFallbackConfig {
        listen_address: listen.and_then(|node| parse_listen_addr(reader, node)),
        max_connections: parse_max_connections(reader, &map),
        kubeconfig: kubeconfig.and_then(|node| parse_kubeconfig(reader, node, base_dir)),
    };
    (Some(fallback), positions)
}

fn parse_listen_addr(reader: &YamlReader<'_>, node: &YamlNode) -> Option<SocketAddr> {
    let address = canonicalize_addr(reader.parse_scalar(node, "listen", LISTEN_FORMAT)?);
    if address.port() == 0 {
        reader.report_error(
            node.position,
            format!("invalid port in `listen` address {address}; expected a port from 1 to 65535"),
        );
        return None;
    }
    if address.ip().is_unspecified() || address.ip().is_multicast() {
        let text = format!(
            "`listen` address {address} is a wildcard or multicast address; expected a specific address of this host"
        );
        reader.report_error(node.position, text);
        return None;
    }
    Some(address)
}

fn parse_max_connections(reader: &YamlReader<'_>, map: &YamlMap<'_>) -> usize {
    map.get("connections")
        .and_then(|node| reader.read_positive_integer(node, "connections", MAX_FALLBACK_CONNECTIONS))
        .unwrap_or(DEFAULT_CONNECTIONS)
}

fn parse_kubeconfig(reader: &YamlReader<'_>, node: &YamlNode, base_dir: &Path) -> Option<FallbackKubeconfigSettings> {
    let map = reader.read_map(node, "kubeconfig", &key_names(key_definitions::FALLBACK_KUBECONFIG_KEYS))?;
    let text = |key: &str| map.get(key).and_then(|node| reader.read_text(node, key)).map(str::to_owned);
    let output_file = parse_path(reader, &map, "file", writable_files_base_dir(base_dir))?;
    let source_file = text("from").map(|source_file| base_dir.join(source_file));
    if source_file.as_ref() == Some(&output_file) {
        let text = "`file` and `from` must be different files, or defib would overwrite the source kubeconfig";
        reader.report_error(node.position, text.to_owned());
    }
    if source_file.is_none()
        && let Some(context) = map.get("context")
    {
        reader.report_error(context.position, "`context` requires `from`".to_owned());
    }
    Some(FallbackKubeconfigSettings {
        output_file,
        source_file,
        source_context: text("context"),
        tls_server_name: text("tls-server-name"),
    })
}
