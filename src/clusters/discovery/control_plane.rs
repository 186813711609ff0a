//! Derives the nodes, the ports, the distribution and the datastore from API objects. Sends no requests.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use defib_config::MAX_CONTROL_PLANE_NODES;
use defib_engine::platform::Platform;
use serde_json::Value;

use super::api_objects::{
    CONTROL_PLANE_LABEL, ClusterObjects, ETCD_LABEL, MASTER_LABEL, MICROK8S_LABEL, elements, parse_node_ip,
};
use super::{DatastoreKind, DiscoveredCluster, DiscoveredNode, EndpointOnlyReason, ManagedProvider, NodeSource};

/// At most this many objects of one kind are interpreted.
const MAX_OBJECTS: usize = 64;
/// A node that left the EndpointSlice is down or was removed. The API does not show which, so it counts as down for
/// a day.
const MISSING_NODE_RETENTION_MS: i64 = 24 * 3600 * 1000;
/// kubeadm puts the API server's address and port into this annotation of its static pod.
pub(super) const ADVERTISE_ANNOTATION: &str = "kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint";

/// Completes `cluster`, which has no nodes yet. `cached` is the result of an earlier run.
pub(super) fn interpret_objects(
    mut cluster: DiscoveredCluster,
    objects: &ClusterObjects,
    cached: Option<&DiscoveredCluster>,
) -> DiscoveredCluster {
    let provider = ManagedProvider::from_version(&objects.git_version).map(EndpointOnlyReason::ManagedCluster);
    cluster.platform = detect_platform(objects).unwrap_or(cluster.platform);
    cluster.apiserver_port = most_common_port(objects).unwrap_or(cluster.apiserver_port);
    if objects.is_node_list_forbidden {
        cluster.endpoint_only_reason = provider.or(Some(EndpointOnlyReason::NodeListForbidden));
        return cluster;
    }
    cluster.node_source = NodeSource::Api;
    add_kubernetes_nodes(&mut cluster, objects);
    add_k0s_members(&mut cluster, objects);
    // Self-managed clusters can run the builds of a provider too, so the version counts only without nodes.
    let has_no_nodes = cluster.nodes.is_empty();
    if has_no_nodes && provider.is_some() {
        cluster.endpoint_only_reason = provider;
        return cluster;
    }
    if has_no_nodes || cluster.platform == Platform::K0s && objects.k0s_etcd_members.is_empty() {
        add_service_endpoints(&mut cluster, objects, cached);
    }
    // One address without a Node is the load balancer of a hosted control plane, except on k0s and k3s, whose servers
    // can run without a Node.
    let needs_node = !matches!(cluster.platform, Platform::K0s | Platform::K3s);
    if !cluster.nodes.iter().any(|node| node.runs_apiserver) || has_no_nodes && needs_node && cluster.nodes.len() == 1 {
        cluster.nodes.clear();
        cluster.endpoint_only_reason = Some(EndpointOnlyReason::HostedControlPlane);
        return cluster;
    }
    cluster.datastore = detect_datastore(&mut cluster, objects);
    cluster.is_etcd_outside_kubeadm =
        cluster.platform == Platform::Kubeadm && uses_only_remote_etcd_urls(objects) && !objects.has_etcd_pods;
    cluster
}

pub(super) fn detect_platform(objects: &ClusterObjects) -> Option<Platform> {
    if let Some(platform) = Platform::from_version(&objects.git_version) {
        return Some(platform);
    }
    let is_talos =
        |node: &Value| node["status"]["nodeInfo"]["osImage"].as_str().is_some_and(|os| os.starts_with("Talos"));
    if objects.nodes.iter().any(is_talos) {
        return Some(Platform::Talos);
    }
    if objects.has_kubeadm_config || objects.apiserver_pods.iter().any(|pod| advertised_address(pod).is_some()) {
        return Some(Platform::Kubeadm);
    }
    None
}

fn has_label(object: &Value, label: &str) -> bool {
    object["metadata"]["labels"].get(label).is_some()
}

fn advertised_address(pod: &Value) -> Option<SocketAddr> {
    let address: SocketAddr = pod["metadata"]["annotations"][ADVERTISE_ANNOTATION].as_str()?.parse().ok()?;
    if address.port() == 0 || address.ip().is_unspecified() { None } else { Some(address) }
}

fn most_common_port(objects: &ClusterObjects) -> Option<u16> {
    let advertised = objects.apiserver_pods.iter().take(MAX_OBJECTS).filter_map(advertised_address);
    let ports: Vec<u16> = advertised.map(|address| address.port()).collect();
    let most_common = ports.iter().max_by_key(|port| ports.iter().filter(|other| other == port).count());
    most_common.copied().or(objects.service_endpoints.first().map(SocketAddr::port))
}

/// Adds the labeled Nodes, and the Nodes that have an API server pod. Both stay listed while the node is down.
fn add_kubernetes_nodes(cluster: &mut DiscoveredCluster, objects: &ClusterObjects) {
    let pods = &objects.apiserver_pods[..objects.apiserver_pods.len().min(MAX_OBJECTS)];
    let is_static = |pod: &&Value| advertised_address(pod).is_some();
    let labeled = objects.nodes.iter().take(MAX_OBJECTS).filter_map(|node| node["metadata"]["name"].as_str());
    let with_pod = pods.iter().filter(is_static).filter_map(|pod| pod["spec"]["nodeName"].as_str());
    let has_etcd_labels = objects.nodes.iter().any(|node| has_label(node, ETCD_LABEL));
    for name in labeled.chain(with_pod).collect::<BTreeSet<&str>>() {
        let object = objects.nodes.iter().find(|node| node["metadata"]["name"] == name).unwrap_or(&Value::Null);
        let advertised = pods.iter().find(|pod| pod["spec"]["nodeName"] == name).and_then(advertised_address);
        // Several API servers that advertise the same address advertise the VIP.
        let is_unique =
            |address: &SocketAddr| pods.iter().filter(|pod| advertised_address(pod) == Some(*address)).count() == 1;
        let known_addresses = node_addresses(object);
        let is_in_endpoint_slice =
            |address: &&IpAddr| objects.service_endpoints.iter().any(|server| server.ip() == **address);
        let reported = known_addresses.iter().find(is_in_endpoint_slice).or(known_addresses.first()).copied();
        let address = advertised.filter(is_unique).map(|address| address.ip()).or(reported);
        let has_other_port = advertised.is_some_and(|address| address.port() != cluster.apiserver_port);
        let (Some(address), false) = (address, has_other_port) else {
            cluster.omitted_nodes.push(defib_formats::sanitize::sanitize_server_text(name));
            continue;
        };
        let has_role = [CONTROL_PLANE_LABEL, MASTER_LABEL, MICROK8S_LABEL].iter().any(|label| has_label(object, label));
        cluster.nodes.push(DiscoveredNode {
            known_addresses,
            runs_apiserver: has_role || advertised.is_some(),
            runs_etcd: !has_etcd_labels || has_label(object, ETCD_LABEL),
            ..DiscoveredNode::new(Some(name), address)
        });
    }
}

/// Returns a Node's internal addresses, and then its external ones.
fn node_addresses(node: &Value) -> Vec<IpAddr> {
    let entries = elements(&node["status"]["addresses"]);
    let of_type = |kind: &'static str| entries.iter().filter(move |entry| entry["type"] == kind);
    let ordered = of_type("InternalIP").chain(of_type("ExternalIP"));
    ordered.filter_map(|entry| parse_node_ip(&entry["address"])).take(MAX_OBJECTS).collect()
}

/// Adds the k0s controllers that are etcd members. An EtcdMember object outlives the membership.
fn add_k0s_members(cluster: &mut DiscoveredCluster, objects: &ClusterObjects) {
    for member in objects.k0s_etcd_members.iter().take(MAX_OBJECTS) {
        let conditions = elements(&member["status"]["conditions"]);
        let has_left =
            conditions.iter().any(|condition| condition["type"] == "Joined" && condition["status"] == "False");
        let Some(address) = parse_node_ip(&member["status"]["peerAddress"]) else { continue };
        let controller = DiscoveredNode::new(member["metadata"]["name"].as_str(), address);
        if !has_left && !cluster.nodes.iter().any(|node| node.has_address(address) || node.name == controller.name) {
            cluster.nodes.push(controller);
        }
    }
}

/// Adds the API servers that have no Node, including those that recently left the EndpointSlice.
fn add_service_endpoints(
    cluster: &mut DiscoveredCluster,
    objects: &ClusterObjects,
    cached: Option<&DiscoveredCluster>,
) {
    let has_nodes = !cluster.nodes.is_empty();
    for address in objects.service_endpoints.iter().take(MAX_OBJECTS).map(SocketAddr::ip) {
        // With `externalAddress`, k0s publishes its load balancer instead of its controllers.
        let is_load_balancer = has_nodes && cluster.endpoint.addresses.contains(&address);
        if !is_load_balancer && !cluster.nodes.iter().any(|node| node.has_address(address)) {
            cluster
                .nodes
                .push(DiscoveredNode { is_only_in_endpoint_slice: true, ..DiscoveredNode::new(None, address) });
        }
    }
    for earlier in cached.iter().flat_map(|cached| &cached.nodes) {
        let missing_since_ms = earlier.missing_since_ms.unwrap_or(cluster.discovered_at_ms);
        let is_recent = cluster.discovered_at_ms.saturating_sub(missing_since_ms) < MISSING_NODE_RETENTION_MS;
        let is_listed = cluster.nodes.iter().any(|node| node.has_address(earlier.address));
        if earlier.is_only_in_endpoint_slice && is_recent && !is_listed {
            cluster.nodes.push(DiscoveredNode { missing_since_ms: Some(missing_since_ms), ..earlier.clone() });
        }
    }
    cluster.nodes.sort_by_key(|node| node.address);
}

/// Returns the datastore. For etcd, also sets its port and the nodes that run it.
fn detect_datastore(cluster: &mut DiscoveredCluster, objects: &ClusterObjects) -> DatastoreKind {
    let any_node_has = |label| objects.nodes.iter().any(|node| has_label(node, label));
    if any_node_has(ETCD_LABEL) {
        let is_stacked = cluster.nodes.iter().all(|node| node.runs_apiserver);
        return if is_stacked { DatastoreKind::StackedEtcd } else { DatastoreKind::ExternalEtcd };
    }
    match cluster.platform {
        Platform::Talos => DatastoreKind::StackedEtcd,
        Platform::K0s if !objects.k0s_etcd_members.is_empty() => DatastoreKind::LoopbackEtcd,
        Platform::K3s if !objects.nodes.is_empty() && !objects.nodes.iter().any(has_k3s_datastore_endpoint) => {
            DatastoreKind::Sql
        }
        _ if any_node_has(MICROK8S_LABEL) => DatastoreKind::Sql,
        _ => datastore_from_flags(cluster, objects),
    }
}

/// k3s publishes its flags and environment, but hides this value. It can name a SQL database or an external etcd.
fn has_k3s_datastore_endpoint(node: &Value) -> bool {
    let annotation = |key: &str| node["metadata"]["annotations"][key].as_str().unwrap_or_default();
    annotation("k3s.io/node-args").contains("--datastore-endpoint")
        || annotation("k3s.io/node-env").contains("K3S_DATASTORE_ENDPOINT")
}

/// Returns the URLs in `--etcd-servers` of the API server pods.
fn etcd_server_urls(objects: &ClusterObjects) -> BTreeSet<&str> {
    let containers = objects.apiserver_pods.iter().map(|pod| &pod["spec"]["containers"][0]);
    let arguments = containers.flat_map(|container| [&container["command"], &container["args"]]).flat_map(elements);
    let lists = arguments.filter_map(|argument| argument.as_str()?.strip_prefix("--etcd-servers="));
    lists.flat_map(|list| list.split(',')).take(MAX_OBJECTS).collect()
}

/// Returns `None` for a host name other than `localhost`.
fn parse_etcd_url(url: &str) -> Option<SocketAddr> {
    let authority = url.split_once("://")?.1.trim_end_matches('/');
    authority.replace("localhost:", "127.0.0.1:").parse::<SocketAddr>().ok().filter(|address| address.port() != 0)
}

/// Whether the API servers' flags are known and name no loopback address, which kubeadm sets for its own etcd.
pub(super) fn uses_only_remote_etcd_urls(objects: &ClusterObjects) -> bool {
    let urls = etcd_server_urls(objects);
    let mut servers = urls.iter().copied().filter_map(parse_etcd_url);
    !urls.is_empty() && !servers.any(|server| super::endpoint::is_localhost(server.ip()))
}

/// Interprets `--etcd-servers` of the API server pods.
fn datastore_from_flags(cluster: &mut DiscoveredCluster, objects: &ClusterObjects) -> DatastoreKind {
    let urls = etcd_server_urls(objects);
    // kine listens on a Unix socket.
    if urls.iter().any(|url| url.starts_with("unix")) {
        return DatastoreKind::Sql;
    }
    let Some(servers) = urls.into_iter().map(parse_etcd_url).collect::<Option<Vec<SocketAddr>>>() else {
        return DatastoreKind::Unknown;
    };
    let Some(first) = servers.first() else { return DatastoreKind::Unknown };
    if servers.iter().any(|server| server.port() != first.port()) {
        return DatastoreKind::Unknown;
    }
    cluster.etcd_port = first.port();
    if servers.iter().any(|server| super::endpoint::is_localhost(server.ip())) {
        return DatastoreKind::StackedEtcd;
    }
    for node in &mut cluster.nodes {
        node.runs_etcd = servers.iter().any(|server| node.has_address(server.ip()));
    }
    let mut datastore = DatastoreKind::StackedEtcd;
    for address in servers.iter().map(SocketAddr::ip) {
        if !cluster.nodes.iter().any(|node| node.has_address(address)) {
            cluster.nodes.push(DiscoveredNode { runs_apiserver: false, ..DiscoveredNode::new(None, address) });
            datastore = DatastoreKind::ExternalEtcd;
        }
    }
    datastore
}

/// Omits duplicates and the nodes beyond [`MAX_CONTROL_PLANE_NODES`]. A partial member list would give a wrong quorum,
/// so etcd is then not monitored.
pub(super) fn omit_unsupported_nodes(cluster: &mut DiscoveredCluster) {
    let mut candidates = std::mem::take(&mut cluster.nodes);
    candidates.sort_by_key(|node| !node.runs_apiserver);
    for node in candidates {
        let is_duplicate = cluster.nodes.iter().any(|kept| kept.address == node.address || kept.name == node.name);
        if is_duplicate || cluster.nodes.len() == MAX_CONTROL_PLANE_NODES {
            cluster.omitted_nodes.push(node.name);
        } else {
            cluster.nodes.push(node);
        }
    }
    cluster.is_etcd_reachable &= cluster.omitted_nodes.is_empty() && cluster.nodes.iter().any(|node| node.runs_etcd);
}
