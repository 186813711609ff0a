//! Reads the API objects that describe the control plane, in at most two rounds of concurrent requests.
//!
//! Lists use `resourceVersion=0`, so an API server answers from its cache even if etcd is down. Label selectors keep
//! the responses small in large clusters. Only the node list is required.

use std::net::{IpAddr, SocketAddr};

use defib_engine::observation::ProbeFailure;
use defib_engine::platform::Platform;
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;
use serde_json::Value;

use super::REQUEST_TIMEOUT;
use crate::client::kubectl::KubectlClient;
use crate::client::kubernetes::ApiServerResponse;
use crate::probing::{Lease, vip_lease_path};

pub(super) const CONTROL_PLANE_LABEL: &str = "node-role.kubernetes.io/control-plane";
/// kubeadm before 1.20 sets only this label.
pub(super) const MASTER_LABEL: &str = "node-role.kubernetes.io/master";
pub(super) const MICROK8S_LABEL: &str = "node.kubernetes.io/microk8s-controlplane";
/// k3s and RKE2 set this label on the members of their embedded etcd.
pub(super) const ETCD_LABEL: &str = "node-role.kubernetes.io/etcd";

const APISERVER_PODS_PATH: &str =
    "/api/v1/namespaces/kube-system/pods?resourceVersion=0&labelSelector=component%3Dkube-apiserver";
const ETCD_PODS_PATH: &str = "/api/v1/namespaces/kube-system/pods?resourceVersion=0&labelSelector=component%3Detcd";
const ENDPOINT_SLICE_PATH: &str =
    "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes?resourceVersion=0";
const KUBEADM_CONFIG_PATH: &str = "/api/v1/namespaces/kube-system/configmaps/kubeadm-config?resourceVersion=0";
const K0S_MEMBERS_PATH: &str = "/apis/etcd.k0sproject.io/v1beta1/etcdmembers?resourceVersion=0";

/// What the API returned. An object that could not be read is empty.
#[derive(Debug, Default)]
pub(super) struct ClusterObjects {
    pub(super) git_version: String,
    pub(super) is_node_list_forbidden: bool,
    /// The Nodes with a control plane or etcd label. A Node with several labels may appear several times.
    pub(super) nodes: Vec<Value>,
    pub(super) apiserver_pods: Vec<Value>,
    /// The API servers in the `kubernetes` EndpointSlice.
    pub(super) service_endpoints: Vec<SocketAddr>,
    pub(super) k0s_etcd_members: Vec<Value>,
    pub(super) has_kubeadm_config: bool,
    /// Read only if the API servers do not use etcd on their loopback address.
    pub(super) has_etcd_pods: bool,
}

/// Reads the objects from a node, or from the kubeconfig's server.
///
/// # Errors
/// The node list failed for another reason than missing permissions.
pub(super) async fn fetch(client: &KubectlClient, node: Option<SocketAddr>) -> Result<ClusterObjects, ProbeError> {
    let deadline = StallExcludingInstant::now() + REQUEST_TIMEOUT;
    let optional = async |path: &str| parse_json(get(client, node, path, deadline).await.ok()?).ok();
    let nodes_path = nodes_path(CONTROL_PLANE_LABEL);
    let (nodes, version, pods, slice) = tokio::join!(
        get(client, node, &nodes_path, deadline),
        optional("/version"),
        optional(APISERVER_PODS_PATH),
        optional(ENDPOINT_SLICE_PATH)
    );
    let nodes = nodes?;
    let mut objects = ClusterObjects {
        git_version: version.unwrap_or_default()["gitVersion"].as_str().unwrap_or_default().to_owned(),
        is_node_list_forbidden: nodes.status == 403,
        apiserver_pods: items(pods),
        service_endpoints: parse_endpoint_slice(&slice.unwrap_or_default()),
        ..ClusterObjects::default()
    };
    if !objects.is_node_list_forbidden {
        objects.nodes = items(Some(parse_json(nodes.error_if_unauthorized()?)?));
        fetch_distribution_objects(client, node, &mut objects).await;
    }
    Ok(objects)
}

/// Reads the objects that only some distributions have, if the first round suggests one of them.
async fn fetch_distribution_objects(client: &KubectlClient, node: Option<SocketAddr>, objects: &mut ClusterObjects) {
    let deadline = StallExcludingInstant::now() + REQUEST_TIMEOUT;
    let read_if = async |is_needed: bool, path: String| {
        if !is_needed {
            return None;
        }
        parse_json(get(client, node, &path, deadline).await.ok()?).ok()
    };
    let platform = super::control_plane::detect_platform(objects);
    let lacks_nodes = objects.nodes.len() < objects.service_endpoints.len().max(1);
    let (masters, microk8s, etcd, k0s_members, kubeadm_config, etcd_pods) = tokio::join!(
        read_if(lacks_nodes, nodes_path(MASTER_LABEL)),
        read_if(lacks_nodes && platform.is_none(), nodes_path(MICROK8S_LABEL)),
        read_if(matches!(platform, Some(Platform::K3s | Platform::Rke2)), nodes_path(ETCD_LABEL)),
        read_if(platform == Some(Platform::K0s), K0S_MEMBERS_PATH.to_owned()),
        read_if(platform.is_none(), KUBEADM_CONFIG_PATH.to_owned()),
        read_if(super::control_plane::uses_only_remote_etcd_urls(objects), ETCD_PODS_PATH.to_owned())
    );
    objects.nodes.extend([masters, microk8s, etcd].into_iter().flat_map(items));
    objects.k0s_etcd_members = items(k0s_members);
    objects.has_kubeadm_config = kubeadm_config.is_some();
    objects.has_etcd_pods = !items(etcd_pods).is_empty();
}

pub(super) async fn fetch_vip_lease_holder(client: &KubectlClient) -> Option<String> {
    let response = get(client, None, &vip_lease_path(), StallExcludingInstant::now() + REQUEST_TIMEOUT).await.ok()?;
    Some(serde_json::from_str::<Lease>(&response.body).ok()?.into_holder().0)
}

/// Returns whether `/readyz` shows that the API server can use etcd.
pub(super) async fn passes_etcd_check(client: &KubectlClient, node: Option<SocketAddr>) -> bool {
    let response = get(client, node, "/readyz", StallExcludingInstant::now() + REQUEST_TIMEOUT).await;
    response.is_ok_and(|response| !response.body.contains("[-]etcd"))
}

pub(super) async fn get(
    client: &KubectlClient,
    node: Option<SocketAddr>,
    path: &str,
    deadline: StallExcludingInstant,
) -> Result<ApiServerResponse, ProbeError> {
    match node {
        Some(address) => client.send_to_apiserver_at(address, hyper::Method::GET, path, None, deadline).await,
        None => client.request(hyper::Method::GET, path, None, deadline).await,
    }
}

fn nodes_path(label: &str) -> String {
    format!("/api/v1/nodes?resourceVersion=0&labelSelector={label}")
}

fn parse_json(response: ApiServerResponse) -> Result<Value, ProbeError> {
    if response.status != 200 {
        return Err(response.into_failure().into());
    }
    let object = serde_json::from_str(&response.body).ok().filter(Value::is_object);
    object.ok_or_else(|| ProbeFailure::MalformedResponse("expected a JSON object".to_owned()).into())
}

fn items(list: Option<Value>) -> Vec<Value> {
    match list.unwrap_or_default().get_mut("items").map(Value::take) {
        Some(Value::Array(items)) => items,
        _ => Vec::new(),
    }
}

/// Returns the elements of a JSON array, or none for any other value.
pub(super) fn elements(array: &Value) -> &[Value] {
    array.as_array().map_or(&[], Vec::as_slice)
}

/// Parses an address that a node can have.
pub(super) fn parse_node_ip(text: &Value) -> Option<IpAddr> {
    let address = text.as_str()?.parse::<IpAddr>().ok()?.to_canonical();
    if address.is_unspecified() || address.is_multicast() { None } else { Some(address) }
}

fn parse_endpoint_slice(slice: &Value) -> Vec<SocketAddr> {
    let port = slice["ports"][0]["port"].as_u64().and_then(|port| u16::try_from(port).ok());
    let Some(port @ 1..) = port else { return Vec::new() };
    let addresses =
        elements(&slice["endpoints"]).iter().filter_map(|endpoint| parse_node_ip(&endpoint["addresses"][0]));
    addresses.map(|address| SocketAddr::new(address, port)).collect()
}
