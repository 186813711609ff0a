//! `distribution`, `datastore` and `etcd-deployment` of a cluster, and `roles` of its nodes.
//!
//! ```yaml
//! distribution: kubeadm
//! datastore: etcd                                          # or sql, or unmonitored
//! nodes:
//!   - { name: cp1, address: 192.0.2.1, roles: [apiserver] }
//!   - { name: etcd1, address: 192.0.2.11, roles: [etcd] }   # the default is both
//! ```

use std::net::IpAddr;

use defib_engine::interface::settings::{ControlPlaneTopology, Datastore, NodeRoles};
use defib_engine::platform::Platform;
use defib_formats::yaml::{YamlMap, YamlNode, YamlReader};

use super::field_parsers::parse_keyword;
use super::{ClusterConfig, KubernetesCredential, NodeConfig};

pub(super) const ROLE_KEYWORDS: [(&str, NodeRoles); 2] =
    [("apiserver", NodeRoles::ApiserverOnly), ("etcd", NodeRoles::EtcdOnly)];
/// The values of `etcd-deployment`, and whether each means a service.
pub(super) const ETCD_DEPLOYMENT_KEYWORDS: [(&str, bool); 2] = [("static-pod", false), ("service", true)];

impl ClusterConfig {
    /// Returns the shape of the control plane, with the datastore that the other keys imply.
    pub fn topology(&self) -> ControlPlaneTopology {
        let has_single_role = |node: &&NodeConfig| node.roles != NodeRoles::Stacked;
        ControlPlaneTopology {
            distribution: self.distribution,
            datastore: self.known_datastore(),
            is_etcd_service: self.is_etcd_service,
            node_roles: self.nodes.iter().filter(has_single_role).map(|node| (node.name.clone(), node.roles)).collect(),
            nodes_with_fence_agent: self
                .nodes
                .iter()
                .filter(|node| node.fence.is_some())
                .map(|node| node.name.clone())
                .collect(),
        }
    }

    /// Whether the only node stands for a kubeconfig's server, so that no address or port of a node is known.
    pub fn is_endpoint_only(&self) -> bool {
        let Some(KubernetesCredential::KubectlContext(selection)) = &self.kubernetes_credential else { return false };
        selection.is_endpoint_only
    }

    /// Returns the nodes that run an API server.
    pub fn apiserver_nodes(&self) -> impl Iterator<Item = &NodeConfig> {
        self.nodes.iter().filter(|node| node.runs_apiserver())
    }

    /// Whether defib probes an etcd member on this node.
    pub fn runs_etcd(&self, node: &NodeConfig) -> bool {
        self.has_etcd() && node.roles != NodeRoles::ApiserverOnly
    }

    /// Whether defib probes etcd on any node.
    pub fn has_etcd(&self) -> bool {
        self.known_datastore().unwrap_or_default() == Datastore::Etcd
    }

    /// Whether `distribution` names one that defib can access over SSH.
    pub fn supports_ssh(&self) -> bool {
        self.distribution.and_then(Platform::kubelet_unit).is_some()
    }

    /// Returns the configured datastore or the one that other keys imply; `None` if nothing indicates one.
    fn known_datastore(&self) -> Option<Datastore> {
        if self.datastore == Some(Datastore::Sql) {
            return self.datastore;
        }
        if self.is_endpoint_only() || self.nodes.iter().all(|node| node.roles == NodeRoles::ApiserverOnly) {
            return Some(Datastore::Unmonitored);
        }
        if self.datastore.is_some() {
            return self.datastore;
        }
        let implies_etcd = self.etcd_credential.is_some()
            || self.etcd_metrics.is_some()
            || self.talos_credential.is_some()
            || self.nodes.iter().any(|node| node.roles == NodeRoles::EtcdOnly);
        if implies_etcd {
            return Some(Datastore::Etcd);
        }
        // On k0s, etcd accepts clients only on 127.0.0.1.
        if self.distribution == Some(Platform::K0s) { Some(Datastore::Unmonitored) } else { None }
    }
}

impl NodeConfig {
    /// Creates a node with the default roles and no VM ID.
    pub fn new(name: impl Into<String>, address: IpAddr) -> NodeConfig {
        NodeConfig { name: name.into(), address, vm_id: None, roles: NodeRoles::Stacked, fence: None }
    }

    pub fn runs_apiserver(&self) -> bool {
        self.roles != NodeRoles::EtcdOnly
    }
}

pub(super) fn parse_distribution(reader: &YamlReader<'_>, cluster: &YamlMap<'_>) -> Option<Platform> {
    let keywords = Platform::ALL.map(|platform| (platform.keyword(), platform));
    parse_keyword(reader, cluster.get("distribution")?, "distribution", &keywords)
}

pub(super) fn parse_datastore(reader: &YamlReader<'_>, cluster: &YamlMap<'_>) -> Option<Datastore> {
    let keywords = Datastore::ALL.map(|datastore| (datastore.keyword(), datastore));
    parse_keyword(reader, cluster.get("datastore")?, "datastore", &keywords)
}

pub(super) fn parse_is_etcd_service(reader: &YamlReader<'_>, cluster: &YamlMap<'_>) -> bool {
    let parse = |value| parse_keyword(reader, value, "etcd-deployment", &ETCD_DEPLOYMENT_KEYWORDS);
    cluster.get("etcd-deployment").and_then(parse).unwrap_or(false)
}

/// Parses a node's `roles`. Returns the default for a missing or invalid list.
pub(super) fn parse_roles(reader: &YamlReader<'_>, node: &YamlMap<'_>) -> NodeRoles {
    let Some(list) = node.get("roles") else { return NodeRoles::Stacked };
    let Some(items) = reader.read_bounded_list(list, "roles", ROLE_KEYWORDS.len()) else { return NodeRoles::Stacked };
    let parse_role = |item: &YamlNode| parse_keyword(reader, item, "roles", &ROLE_KEYWORDS);
    match items {
        [] => {
            let text = "`roles` is empty; expected [apiserver], [etcd] or both. Do not list worker nodes";
            reader.report_error(list.position, text.to_owned());
        }
        [only] => return parse_role(only).unwrap_or_default(),
        [first, second, ..] => {
            if let (Some(first_role), Some(second_role)) = (parse_role(first), parse_role(second))
                && first_role == second_role
            {
                reader.report_error(second.position, "`roles` lists the same role twice".to_owned());
            }
        }
    }
    NodeRoles::Stacked
}

/// Reports the keys of a cluster that contradict its distribution, its datastore or the roles of its nodes.
pub(super) fn check_topology(reader: &YamlReader<'_>, map: &YamlMap<'_>, cluster: &ClusterConfig) {
    let report = |key: &str, text: String| {
        if let Some(value) = map.get(key) {
            reader.report_error(value.position, text);
        }
    };
    if cluster.nodes.is_empty() {
        return;
    }
    let has_role = |roles: NodeRoles| cluster.nodes.iter().any(|node| node.roles == roles);
    if cluster.apiserver_nodes().next().is_none() {
        report("nodes", "no node runs an API server; add a node with `roles: [apiserver]`".to_owned());
    }
    if let Some(distribution) = cluster.distribution.filter(|distribution| *distribution != Platform::Talos) {
        report("talos", format!("`talos` cannot be used with `distribution: {}`", distribution.keyword()));
    }
    if cluster.distribution == Some(Platform::Talos) && cluster.datastore == Some(Datastore::Sql) {
        report("datastore", "`datastore: sql` cannot be used with `distribution: talos`, which runs etcd".to_owned());
    }
    if cluster.is_etcd_service && cluster.platform() != Platform::Kubeadm {
        report("etcd-deployment", "`etcd-deployment: service` requires `distribution: kubeadm`".to_owned());
    }
    // The safety checks depend on what a restart stops, so the distribution is never guessed.
    if !cluster.supports_ssh() {
        report("ssh", "`ssh` requires `distribution` to be kubeadm, k3s or rke2".to_owned());
    }
    if cluster.has_etcd() {
        if !cluster.topology().is_stacked() {
            let text = "`talos` cannot be used with `roles`, because every Talos control plane node runs etcd and an \
                        API server";
            report("talos", text.to_owned());
        }
        return;
    }
    let reason = match cluster.datastore {
        Some(Datastore::Etcd) | None => "unless a node has the role `etcd`".to_owned(),
        Some(datastore) => format!("with `datastore: {}`", datastore.keyword()),
    };
    if cluster.datastore == Some(Datastore::Etcd) {
        report("datastore", format!("`datastore: etcd` cannot be used {reason}; add that node, or use `unmonitored`"));
    }
    if has_role(NodeRoles::EtcdOnly) {
        report("datastore", format!("a node with `roles: [etcd]` cannot be used {reason}"));
    }
    for key in ["etcd", "snapshots", "talos"] {
        report(key, format!("`{key}` cannot be used {reason}"));
    }
    if cluster.etcd_metrics.is_some() {
        report("etcd-metrics", format!("`etcd-metrics` cannot be used {reason}"));
    }
}

#[cfg(test)]
mod tests;
