//! Checks across clusters: which cluster a machine belongs to, and where API fallbacks (`lifeline`) forward to.
//!
//! A machine is identified by its IP address and Talos port, a VIP by its address and port. A machine in two clusters
//! would have two sets of rate limits, and the playbooks of both could act on it. Clusters with different ports may
//! share an address, such as that of a load balancer or a port-forwarding router. See also `warnings`.
//!
//! An *API fallback* is defib's own TCP proxy to a ready API server, or a kubeconfig that defib writes for clients.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use defib_formats::yaml::{SourcePosition, YamlReader};

use super::api_fallback::{ApiFallbackConfig, ApiFallbackKeyPositions};
use super::cluster::ParsedCluster;
use super::field_parsers::listeners_conflict;

/// Reports conflicts between clusters, and between clusters and the rest of the file. `listeners` holds the addresses
/// on which defib itself listens.
pub(super) fn check_across_clusters(
    reader: &YamlReader<'_>,
    clusters: &[ParsedCluster],
    network_check_addresses: &[(SocketAddr, SourcePosition)],
    listeners: &[SocketAddr],
) {
    reader.check_unique(
        "cluster name",
        clusters.iter().filter_map(|parsed| Some((&parsed.config.name, parsed.name_position?))),
    );
    check_unique_machines(reader, clusters);
    reader.check_unique(
        "VM",
        clusters.iter().flat_map(|parsed| parsed.vm_references.iter().map(|(vm, position)| (vm, *position))),
    );
    check_unique_fence_devices(reader, clusters);
    check_api_fallbacks(reader, clusters, listeners);
    for (address, position) in network_check_addresses {
        let is_in_cluster =
            clusters.iter().flat_map(cluster_addresses).any(|entry| entry.apiserver_address.ip() == address.ip());
        if !is_in_cluster {
            continue;
        }
        let text = format!(
            "connectivity test address {address} belongs to a cluster; `canaries` must be outside all clusters to \
             test defib's own connectivity"
        );
        reader.report_error(*position, text);
    }
}

/// An address that leads to a cluster's machines.
struct ClusterAddress {
    /// The address with the API server's port.
    apiserver_address: SocketAddr,
    /// The address with the port that identifies the machine or VIP.
    identifying_address: SocketAddr,
    /// `node cp1`, or `VIP`.
    label: String,
    position: SourcePosition,
}

fn cluster_addresses(parsed: &ParsedCluster) -> Vec<ClusterAddress> {
    let cluster = &parsed.config;
    let mut addresses = Vec::new();
    if let Some(address) = cluster.vip.as_ref().and_then(super::VipConfig::socket_addr)
        && let Some(position) = parsed.vip_position
    {
        addresses.push(ClusterAddress {
            apiserver_address: address,
            identifying_address: address,
            label: "VIP".to_owned(),
            position,
        });
    }
    for (node, position) in cluster.nodes.iter().zip(&parsed.node_address_positions) {
        addresses.push(ClusterAddress {
            apiserver_address: SocketAddr::new(node.address, cluster.ports.apiserver),
            identifying_address: SocketAddr::new(node.address, cluster.ports.talos),
            label: format!("node {}", node.name),
            position: *position,
        });
    }
    addresses
}

/// Checks that each machine is in one cluster only. Conflicts within a cluster are found when the cluster is parsed.
fn check_unique_machines(reader: &YamlReader<'_>, clusters: &[ParsedCluster]) {
    let mut owners = BTreeMap::new();
    for (index, parsed) in clusters.iter().enumerate() {
        for ClusterAddress { identifying_address: address, label, position, .. } in cluster_addresses(parsed) {
            let name = &parsed.config.name;
            let (owner, first_use) = owners
                .entry(address)
                .or_insert_with(|| (index, format!("\"{name}\" ({label}, line {})", position.line)));
            if *owner != index {
                let label = if label == "VIP" { "VIP" } else { "node address" };
                reader
                    .report_error(position, format!("{label} {} is already used by cluster {first_use}", address.ip()));
            }
        }
    }
}

/// A shared device would switch off a healthy node, or both.
fn check_unique_fence_devices(reader: &YamlReader<'_>, clusters: &[ParsedCluster]) {
    let nodes = clusters.iter().flat_map(|parsed| parsed.config.nodes.iter().zip(&parsed.node_address_positions));
    let fenced =
        Vec::from_iter(nodes.filter_map(|(node, position)| Some((&node.name, node.fence.as_ref()?, position))));
    for (index, (name, fence, position)) in fenced.iter().enumerate() {
        if let Some((owner, _, first)) = fenced[..index].iter().find(|(_, other, _)| fence.may_share_device_with(other))
        {
            let text = format!(
                "{name} has the same fence device as {owner} (line {}); give each node its own `ip` or `plug`",
                first.line
            );
            reader.report_error(**position, text);
        }
    }
}

fn check_api_fallbacks(reader: &YamlReader<'_>, clusters: &[ParsedCluster], listeners: &[SocketAddr]) {
    let fallbacks = || {
        clusters
            .iter()
            .filter_map(|parsed| Some((parsed.config.api_fallback.as_ref()?, parsed.api_fallback_key_positions)))
    };
    let listen_addresses =
        || fallbacks().filter_map(|(fallback, positions)| Some((fallback.listen_address?, positions.listen_position?)));
    reader.check_unique("`lifeline` address", listen_addresses());
    let kubeconfig_file = |(fallback, positions): (&'_ ApiFallbackConfig, ApiFallbackKeyPositions)| {
        Some((fallback.kubeconfig.as_ref()?.output_file.display().to_string(), positions.kubeconfig_position?))
    };
    reader.check_unique("kubeconfig file", fallbacks().filter_map(kubeconfig_file));
    for (address, position) in listen_addresses() {
        if listeners.iter().any(|listener| listeners_conflict(*listener, address)) {
            reader.report_error(
                position,
                format!("`lifeline` address {address} conflicts with another defib listener; use a different port"),
            );
        }
        // Include the addresses of other clusters, because two API fallbacks that forward to each other also form a
        // loop.
        let is_same_address = |entry: &ClusterAddress| entry.apiserver_address == address;
        for parsed in clusters {
            if let Some(ClusterAddress { label, position: conflict, .. }) =
                cluster_addresses(parsed).into_iter().find(is_same_address)
            {
                let name = &parsed.config.name;
                let line = conflict.line;
                reader.report_error(
                    position,
                    format!(
                        "`lifeline` address {address} is also used by cluster \"{name}\" ({label}, line {line}), \
                         which would cause a forwarding loop; use a different port"
                    ),
                );
            }
        }
    }
}
