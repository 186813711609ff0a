//! Renders a discovered cluster as an entry of `defib.yaml`, with names that the configuration accepts.

use std::net::{IpAddr, Ipv4Addr};

use defib_engine::interface::settings::Datastore;
use defib_engine::platform::Platform;

use super::{DEFAULT_APISERVER_PORT, DEFAULT_ETCD_PORT, DatastoreKind, DiscoveredCluster, DiscoveredNode};

/// The name of the node that stands for the kubeconfig's server if no real node is probed.
pub const ENDPOINT_PSEUDO_NODE_NAME: &str = "endpoint";
/// The limit for names in `defib.yaml`.
const MAX_NAME_CHARS: usize = 63;
/// The limit for the name of a Node.
const MAX_DNS_NAME_CHARS: usize = 253;

/// Renders an item of `clusters`, without credentials.
pub fn render_cluster_entry(cluster: &DiscoveredCluster) -> String {
    let mut lines = vec![format!("  - name: \"{}\"", cluster.name)];
    if cluster.endpoint_only_reason.is_some() {
        // No command for a node applies to the endpoint. Its address is only displayed.
        let address = cluster.endpoint.addresses.iter().copied().find(|address| !address.is_unspecified());
        lines.push(format!("    distribution: {}", Platform::Other.keyword()));
        lines.push(format!("    datastore: {}", Datastore::Unmonitored.keyword()));
        lines.push(format!(
            "    nodes: [{{ name: {ENDPOINT_PSEUDO_NODE_NAME}, address: \"{}\" }}]",
            address.unwrap_or(Ipv4Addr::LOCALHOST.into())
        ));
        lines.push(format!("    ports: {{ apiserver: {} }}", cluster.endpoint.port));
        return lines.join("\n") + "\n";
    }
    let datastore = match cluster.datastore {
        _ if cluster.is_etcd_reachable => Datastore::Etcd,
        DatastoreKind::Sql => Datastore::Sql,
        _ => Datastore::Unmonitored,
    };
    lines.push(format!("    distribution: {}", cluster.platform.keyword()));
    lines.push(format!("    datastore: {}", datastore.keyword()));
    if cluster.is_etcd_service() {
        lines.push("    etcd-deployment: service".to_owned());
    }
    if cluster.endpoint.is_vip() {
        lines.push(format!("    vip: \"{}\"", cluster.endpoint.authority()));
    }
    lines.push("    nodes:".to_owned());
    let mut used_names = Vec::new();
    for node in cluster.probed_nodes() {
        let roles = match (node.runs_apiserver, node.runs_etcd) {
            (false, _) => ", roles: [etcd]",
            (true, false) if cluster.is_etcd_reachable => ", roles: [apiserver]",
            (true, _) => "",
        };
        let name = short_node_name(node, &used_names);
        lines.push(format!("      - {{ name: \"{name}\", address: \"{}\"{roles} }}", node.address));
        used_names.push(name);
    }
    let mut ports = Vec::new();
    if cluster.apiserver_port != DEFAULT_APISERVER_PORT {
        ports.push(format!("apiserver: {}", cluster.apiserver_port));
    }
    if cluster.is_etcd_reachable && cluster.etcd_port != DEFAULT_ETCD_PORT {
        ports.push(format!("etcd: {}", cluster.etcd_port));
    }
    if !ports.is_empty() {
        lines.push(format!("    ports: {{ {} }}", ports.join(", ")));
    }
    lines.join("\n") + "\n"
}

impl DiscoveredCluster {
    /// Returns the nodes of [`render_cluster_entry`], in the same order. Empty if only the endpoint is probed.
    pub fn probed_nodes(&self) -> impl Iterator<Item = &DiscoveredNode> {
        self.nodes
            .iter()
            .filter(|node| self.endpoint_only_reason.is_none() && (node.runs_apiserver || self.is_etcd_reachable))
    }
}

/// Returns the node's name if it fits, else its first label, else a name from its address.
fn short_node_name(node: &DiscoveredNode, used_names: &[String]) -> String {
    let candidates = [node.name.as_str(), node.name.split('.').next().unwrap_or_default()];
    let is_usable = |name: &&str| name.len() <= MAX_NAME_CHARS && !used_names.iter().any(|used| used == name);
    candidates.into_iter().find(is_usable).map_or_else(|| sanitized_node_name(None, node.address), str::to_owned)
}

/// Returns a name that is safe in YAML and in a shell command.
pub(super) fn sanitized_node_name(name: Option<&str>, address: IpAddr) -> String {
    let name = name.and_then(|name| sanitize_name(name, MAX_DNS_NAME_CHARS));
    name.unwrap_or_else(|| format!("node-{address}").replace(['.', ':'], "-").trim_end_matches('-').to_owned())
}

/// Derives a cluster name from a context such as `admin@prod` or `arn:aws:eks:REGION:ACCOUNT:cluster/prod`.
pub(super) fn cluster_name(context: &str) -> String {
    let last_part = context.rsplit(['@', '/']).next().unwrap_or(context);
    sanitize_name(last_part, MAX_NAME_CHARS).unwrap_or_else(|| "kubernetes".to_owned())
}

fn sanitize_name(text: &str, max_chars: usize) -> Option<String> {
    let replace = |letter: char| if letter.is_ascii_alphanumeric() || letter == '.' { letter } else { '-' };
    let name: String = text.to_ascii_lowercase().chars().map(replace).take(max_chars).collect();
    let name = name.trim_matches(['-', '.']);
    if name.is_empty() { None } else { Some(name.to_owned()) }
}
