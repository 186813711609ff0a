//! Tests how the API objects of each distribution are interpreted. `tests/cli` covers the requests and the cache.

use std::path::Path;

use defib_config::UnvalidatedConfig;
use defib_transport::hosting_provider::HostingProvider;
use serde_json::{Value, json};

use super::api_objects::{CONTROL_PLANE_LABEL, ETCD_LABEL, MASTER_LABEL, MICROK8S_LABEL};
use super::*;

const HOUR_MS: i64 = 3_600_000;

/// Builds a Node object. `host` is the last octet of its addresses.
fn node(name: &str, host: u8, labels: &[&str]) -> Value {
    let labels: serde_json::Map<_, _> = labels.iter().map(|label| ((*label).to_owned(), json!(""))).collect();
    let addresses = json!([
        { "type": "ExternalIP", "address": format!("198.51.100.{host}") },
        { "type": "InternalIP", "address": format!("192.0.2.{host}") },
    ]);
    json!({ "metadata": { "name": name, "labels": labels }, "status": { "addresses": addresses } })
}

fn kubeadm_pod(node: &str, advertised: &str, etcd_servers: &str) -> Value {
    json!({
        "metadata": { "annotations": { control_plane::ADVERTISE_ANNOTATION: advertised } },
        "spec": { "nodeName": node, "containers": [{ "command": [format!("--etcd-servers={etcd_servers}")] }] },
    })
}

fn objects(version: &str, nodes: Vec<Value>, endpoint_slice_hosts: &[u8]) -> ClusterObjects {
    let service_endpoints =
        endpoint_slice_hosts.iter().map(|host| SocketAddr::from(([192, 0, 2, *host], 6443))).collect();
    ClusterObjects { git_version: version.to_owned(), nodes, service_endpoints, ..ClusterObjects::default() }
}

fn interpret_at(objects: &ClusterObjects, cached: Option<&DiscoveredCluster>, now_ms: i64) -> DiscoveredCluster {
    let endpoint =
        DiscoveredEndpoint { addresses: vec![[192, 0, 2, 100].into()], ..DiscoveredEndpoint::new("192.0.2.100", 6443) };
    let blank = DiscoveredCluster::without_nodes("prod".to_owned(), endpoint, Platform::Other, now_ms);
    let mut cluster = control_plane::interpret_objects(blank, objects, cached);
    cluster.is_etcd_reachable = matches!(cluster.datastore, DatastoreKind::StackedEtcd | DatastoreKind::ExternalEtcd);
    control_plane::omit_unsupported_nodes(&mut cluster);
    cluster.endpoint.kind = endpoint::classify(&cluster);
    cluster
}

fn interpret(objects: &ClusterObjects) -> DiscoveredCluster {
    interpret_at(objects, None, 0)
}

/// Returns `NAME ADDRESS ROLES` for each node, after the cluster has passed the configuration's validation.
fn configured_nodes(cluster: &DiscoveredCluster) -> Vec<String> {
    let text = format!("clusters:\n{}", render_cluster_entry(cluster));
    let config = UnvalidatedConfig::new(Path::new("defib.yaml"), &text).into_validated();
    let config = config.unwrap_or_else(|problems| panic!("{text}{problems}"));
    config.clusters[0].nodes.iter().map(|node| format!("{} {} {:?}", node.name, node.address, node.roles)).collect()
}

#[test]
fn kubeadm_nodes_use_the_advertised_address_and_stay_while_their_api_server_is_down() {
    let local = "https://127.0.0.1:2379";
    let cluster = interpret(&ClusterObjects {
        apiserver_pods: vec![kubeadm_pod("a", "203.0.113.1:8443", local), kubeadm_pod("c", "203.0.113.3:8443", local)],
        ..objects("v1.34.3", vec![node("a", 1, &[CONTROL_PLANE_LABEL]), node("b", 2, &[MASTER_LABEL])], &[])
    });
    assert_eq!(configured_nodes(&cluster), ["a 203.0.113.1 Stacked", "b 192.0.2.2 Stacked", "c 203.0.113.3 Stacked"]);
    assert_eq!(cluster.summary(), "kubeadm, 3 control plane nodes, stacked etcd, load balancer 192.0.2.100:6443");
    assert_eq!(cluster.apiserver_port, 8443);
}

#[test]
fn an_address_that_all_api_servers_advertise_is_the_vip() {
    let pod = |node| kubeadm_pod(node, "192.0.2.100:6443", "https://192.0.2.1:2379,https://192.0.2.2:2379");
    let nodes = vec![node("a", 1, &[CONTROL_PLANE_LABEL]), node("b", 2, &[CONTROL_PLANE_LABEL])];
    let apiserver_pods = vec![pod("a"), pod("b")];
    let cluster = interpret(&ClusterObjects { apiserver_pods, has_etcd_pods: true, ..objects("", nodes, &[100]) });
    assert_eq!(configured_nodes(&cluster), ["a 192.0.2.1 Stacked", "b 192.0.2.2 Stacked"]);
    assert_eq!(cluster.summary(), "kubeadm, 2 control plane nodes, stacked etcd, VIP 192.0.2.100:6443");
}

#[test]
fn the_datastore_comes_from_the_api_servers_flags() {
    let with_servers = |servers: &str| {
        let apiserver_pods = vec![kubeadm_pod("a", "192.0.2.1:6443", servers)];
        interpret(&ClusterObjects { apiserver_pods, ..objects("", vec![node("a", 1, &[CONTROL_PLANE_LABEL])], &[1]) })
    };
    let external = with_servers("https://192.0.2.11:12379,https://[2001:db8::12]:12379");
    assert_eq!((external.datastore, external.etcd_port), (DatastoreKind::ExternalEtcd, 12379));
    assert_eq!(
        configured_nodes(&external),
        ["a 192.0.2.1 ApiserverOnly", "node-192-0-2-11 192.0.2.11 EtcdOnly", "node-2001-db8--12 2001:db8::12 EtcdOnly"]
    );
    assert_eq!(configured_nodes(&DiscoveredCluster { is_etcd_reachable: false, ..external }).len(), 1);
    assert_eq!(with_servers("https://localhost:2379").datastore, DatastoreKind::StackedEtcd);
    assert_eq!(with_servers("unix:///run/kine.sock").datastore, DatastoreKind::Sql);
    assert_eq!(with_servers("https://etcd.example.org:2379").datastore, DatastoreKind::Unknown);
}

#[test]
fn etcd_at_a_node_address_without_a_pod_is_a_monitored_service() {
    for (servers, has_etcd_pods, is_service) in [
        ("https://192.0.2.1:2379", false, true),
        ("https://192.0.2.1:2379", true, false),
        ("https://127.0.0.1:2379,https://192.0.2.1:2379", false, false),
        ("https://192.0.2.11:2379", false, false),
    ] {
        let apiserver_pods = vec![kubeadm_pod("a", "192.0.2.1:6443", servers)];
        let nodes = vec![node("a", 1, &[CONTROL_PLANE_LABEL])];
        let cluster = interpret(&ClusterObjects { apiserver_pods, has_etcd_pods, ..objects("", nodes, &[1]) });
        assert_eq!(cluster.summary().contains("etcd as a host service"), is_service, "{servers}");
        let text = format!("clusters:\n{}", render_cluster_entry(&cluster));
        let config = UnvalidatedConfig::new(Path::new("defib.yaml"), &text).into_validated().unwrap();
        let topology = config.clusters[0].topology();
        assert_eq!((topology.is_etcd_service, topology.has_etcd()), (is_service, true), "{text}");
    }
}

#[test]
fn distributions_are_recognized_with_their_datastore() {
    let server = node("a", 1, &[CONTROL_PLANE_LABEL]);
    let mut talos = server.clone();
    talos["status"]["nodeInfo"] = json!({ "osImage": "Talos (v1.13.4)" });
    let mut external = server.clone();
    external["metadata"]["annotations"] =
        json!({ "k3s.io/node-args": r#"["server","--datastore-endpoint","********"]"# });
    let member = node("a", 1, &[CONTROL_PLANE_LABEL, ETCD_LABEL]);
    for (version, node, platform, datastore) in [
        ("v1.34.1", talos, Platform::Talos, DatastoreKind::StackedEtcd),
        ("v1.34.1+k3s1", server.clone(), Platform::K3s, DatastoreKind::Sql),
        ("v1.34.1+k3s1", external, Platform::K3s, DatastoreKind::Unknown),
        ("v1.34.1+k3s1", member.clone(), Platform::K3s, DatastoreKind::StackedEtcd),
        ("v1.34.1+rke2r1", member, Platform::Rke2, DatastoreKind::StackedEtcd),
        ("v1.34.1", node("a", 1, &[MICROK8S_LABEL]), Platform::Other, DatastoreKind::Sql),
        // EKS Anywhere.
        ("v1.33.5-eks-113cf36", server, Platform::Other, DatastoreKind::Unknown),
    ] {
        let cluster = interpret(&objects(version, vec![node], &[1]));
        assert_eq!((cluster.platform, cluster.datastore), (platform, datastore), "{version}");
        assert_eq!(configured_nodes(&cluster), ["a 192.0.2.1 Stacked"], "{version}");
    }
}

#[test]
fn rke2_roles_come_from_labels() {
    let nodes = vec![node("a", 1, &[ETCD_LABEL]), node("b", 2, &[CONTROL_PLANE_LABEL])];
    let cluster = interpret(&objects("v1.34.1+rke2r1", nodes, &[2]));
    assert_eq!(configured_nodes(&cluster), ["b 192.0.2.2 ApiserverOnly", "a 192.0.2.1 EtcdOnly"]);
}

#[test]
fn k0s_controllers_are_the_joined_etcd_members_and_not_the_load_balancer() {
    let member = |name: &str, address: &str, joined: &str| {
        let conditions = json!([{ "type": "Joined", "status": joined }]);
        json!({ "metadata": { "name": name }, "status": { "peerAddress": address, "conditions": conditions } })
    };
    let k0s_etcd_members = vec![member("a", "192.0.2.1", "True"), member("b", "192.0.2.2", "False")];
    let cluster = interpret(&ClusterObjects { k0s_etcd_members, ..objects("v1.34.1+k0s", Vec::new(), &[100]) });
    assert_eq!(configured_nodes(&cluster), ["a 192.0.2.1 Stacked"]);
    assert_eq!(cluster.summary(), "k0s, 1 control plane node, etcd on 127.0.0.1, VIP 192.0.2.100:6443");
}

#[test]
fn a_controller_that_leaves_the_endpoint_slice_is_kept_for_a_day() {
    let published = |hosts: &[u8]| objects("v1.30.1+k0s", Vec::new(), hosts);
    let healthy = interpret(&published(&[1, 2]));
    let down = interpret_at(&published(&[2]), Some(&healthy), 100 * HOUR_MS);
    assert_eq!(configured_nodes(&down), configured_nodes(&healthy));
    assert!(down.notes()[0].starts_with("192.0.2.1 has left"), "{:?}", down.notes());
    let still_down = interpret_at(&published(&[2]), Some(&down), 123 * HOUR_MS);
    assert_eq!(still_down.nodes.len(), 2);
    assert_eq!(interpret_at(&published(&[2]), Some(&still_down), 125 * HOUR_MS).nodes.len(), 1);
    assert_eq!(interpret_at(&published(&[1, 2]), Some(&down), 101 * HOUR_MS).nodes, healthy.nodes);
}

#[test]
fn managed_and_proxied_clusters_have_only_the_endpoint_as_node_and_no_vip() {
    use EndpointOnlyReason::{HostedControlPlane, ManagedCluster, Proxy};
    for (version, hosts, reason) in [
        ("v1.33.5-eks-113cf36", &[1, 2][..], ManagedCluster(ManagedProvider::Eks)),
        ("v1.33.5-gke.1080000", &[1], ManagedCluster(ManagedProvider::Gke)),
        ("v1.33.5", &[1], HostedControlPlane),
        ("v1.33.5", &[], HostedControlPlane),
    ] {
        let cluster = interpret(&objects(version, Vec::new(), hosts));
        assert_eq!((cluster.endpoint_only_reason, cluster.endpoint.is_vip()), (Some(reason), false));
        assert_eq!(configured_nodes(&cluster), ["endpoint 192.0.2.100 Stacked"]);
    }
    for (host, path, reason) in [
        ("prod-1a2b.hcp.westeurope.azmk8s.io", "", Some(ManagedCluster(ManagedProvider::Aks))),
        ("1a2b.gr7.eu-west-1.eks.amazonaws.com", "", Some(ManagedCluster(ManagedProvider::Eks))),
        ("example.kubernetes.omni.siderolabs.io", "", Some(Proxy(ProxyKind::Omni))),
        ("rancher.example.org", "/k8s/clusters/c-m-1", Some(Proxy(ProxyKind::Rancher))),
        ("prod-1a2b.elb.eu-west-1.amazonaws.com", "", None),
    ] {
        assert_eq!(endpoint::classify_server(HostingProvider::from_host(host), path), reason, "{host}");
    }
}

#[test]
fn only_a_shared_endpoint_is_the_vip() {
    let mut cluster = interpret(&objects("", vec![node("a", 1, &[CONTROL_PLANE_LABEL])], &[1]));
    for (host, address, port, kind) in [
        ("192.0.2.1", "192.0.2.1", 8443, EndpointKind::NodeAddress),
        ("198.51.100.1", "198.51.100.1", 6443, EndpointKind::NodeAddress),
        ("2001:db8::1", "2001:db8::1", 6443, EndpointKind::FloatingAddress),
        ("API.example.org", "192.0.2.1", 443, EndpointKind::DnsName),
        ("kubernetes.docker.internal", "127.0.0.1", 6443, EndpointKind::LoopbackTunnel),
        ("0.0.0.0", "0.0.0.0", 40000, EndpointKind::LoopbackTunnel),
    ] {
        cluster.endpoint =
            DiscoveredEndpoint { addresses: vec![address.parse().unwrap()], ..DiscoveredEndpoint::new(host, port) };
        cluster.endpoint.kind = endpoint::classify(&cluster);
        assert_eq!((cluster.endpoint.kind, configured_nodes(&cluster).len()), (kind, 1), "{host}");
    }
}

#[test]
fn any_names_and_any_number_of_nodes_give_a_valid_configuration() {
    let domain = "a-long-label.".repeat(6);
    let names =
        [format!("cp.{domain}a"), format!("cp.{domain}b"), "x".repeat(70), "1e3".to_owned(), "\"\n$(".to_owned()];
    let nodes = names.iter().zip(1..).map(|(name, host)| node(name, host, &[CONTROL_PLANE_LABEL])).collect();
    let configured = configured_nodes(&interpret(&objects("", nodes, &[])));
    let names: Vec<&str> = configured.iter().map(|line| line.split(' ').next().unwrap()).collect();
    assert_eq!(names, ["node-192-0-2-5", "1e3", "cp", "node-192-0-2-2", "node-192-0-2-3"]);

    let nodes = (1..=11).map(|host| node(&format!("cp{host:02}"), host, &[CONTROL_PLANE_LABEL, ETCD_LABEL])).collect();
    let cluster = interpret(&objects("v1.34.1+k3s1", nodes, &[]));
    assert_eq!((configured_nodes(&cluster).len(), cluster.is_etcd_reachable), (9, false));
    assert!(cluster.notes()[0].starts_with("defib skips cp10 and cp11"), "{:?}", cluster.notes());
    assert_eq!(config_entry::cluster_name("arn:aws:eks:eu-west-1:1:cluster/My_Prod"), "my-prod");
}
