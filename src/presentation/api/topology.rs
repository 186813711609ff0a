//! The shape of a cluster's control plane in JSON: its distribution, its datastore, and the roles of its nodes.

use std::collections::BTreeMap;

use defib_engine::finding::StackLayer;
use defib_engine::interface::settings::{ControlPlaneTopology, Datastore};
use defib_engine::platform::Platform;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The shape of a control plane.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename = "Topology")]
pub struct ClusterTopologyJson {
    /// `talos`, `kubeadm`, `k3s`, `rke2`, `k0s` or `other`.
    pub distribution: String,
    /// `etcd`, `sql` or `unmonitored`.
    pub datastore: String,
    /// Whether etcd on kubeadm is a systemd service instead of a static pod.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub etcd_service: bool,
    /// The servers that defib monitors on each node: `apiserver`, `etcd` or both.
    pub roles: BTreeMap<String, Vec<String>>,
}

impl ClusterTopologyJson {
    pub(crate) fn new(platform: Platform, topology: &ControlPlaneTopology, nodes: &[String]) -> ClusterTopologyJson {
        let roles_of = |node: &String| {
            let roles =
                [(StackLayer::Apiserver, topology.runs_apiserver(node)), (StackLayer::Etcd, topology.runs_etcd(node))];
            let names = roles.into_iter().filter(|(_, runs)| *runs).map(|(layer, _)| layer.name().to_owned());
            (node.clone(), names.collect())
        };
        ClusterTopologyJson {
            distribution: platform.keyword().to_owned(),
            datastore: topology.datastore.unwrap_or_default().keyword().to_owned(),
            etcd_service: topology.is_etcd_service,
            roles: nodes.iter().map(roles_of).collect(),
        }
    }

    /// Whether defib monitors etcd.
    pub fn has_etcd(&self) -> bool {
        Datastore::from_keyword(&self.datastore).unwrap_or_default() == Datastore::Etcd
    }

    /// Whether a layer of the stack, such as etcd, exists in `scope`: a node name, or `cluster` for any node.
    pub fn has_layer(&self, layer: StackLayer, scope: &str) -> bool {
        match layer {
            StackLayer::Etcd if !self.has_etcd() => false,
            StackLayer::Etcd | StackLayer::Apiserver => {
                self.roles.get(scope).is_none_or(|roles| roles.iter().any(|role| role == layer.name()))
            }
            _ => true,
        }
    }
}
