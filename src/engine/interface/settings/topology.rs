//! The shape of a control plane: its distribution, its datastore, and which node runs which server.

use std::collections::{BTreeMap, BTreeSet};

use crate::observation::ProbeConfigPrerequisite::{
    EtcdCredential, EtcdMetricsPort, EtcdOrTalosCredential, KubernetesCredential, SnapshotSchedule, SqlDatastore,
};
use crate::observation::{NodeName, ProbeKind};
use crate::platform::Platform;

/// Where the API servers store the cluster's state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Datastore {
    /// etcd, on the nodes that have the etcd role.
    #[default]
    Etcd,
    /// SQLite, dqlite, or another SQL database behind kine. There is no etcd.
    Sql,
    /// A datastore that defib cannot reach, such as the etcd of k0s or of a managed cluster.
    Unmonitored,
}

impl Datastore {
    pub const ALL: [Datastore; 3] = [Datastore::Etcd, Datastore::Sql, Datastore::Unmonitored];

    /// The value of the `datastore` key.
    pub fn keyword(self) -> &'static str {
        match self {
            Datastore::Etcd => "etcd",
            Datastore::Sql => "sql",
            Datastore::Unmonitored => "unmonitored",
        }
    }

    pub fn from_keyword(keyword: &str) -> Option<Datastore> {
        Datastore::ALL.into_iter().find(|datastore| datastore.keyword() == keyword)
    }
}

/// The control plane servers that a node runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NodeRoles {
    /// An API server, and an etcd member if the datastore is etcd.
    #[default]
    Stacked,
    ApiserverOnly,
    EtcdOnly,
}

/// What the configuration says about the shape of a control plane. The default is stacked etcd.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ControlPlaneTopology {
    /// `None` if the configuration does not specify it. The API server's version may then show it.
    pub distribution: Option<Platform>,
    /// `None` if the configuration neither specifies nor implies it. defib then looks for etcd on the nodes.
    pub datastore: Option<Datastore>,
    /// On kubeadm, etcd is a systemd service and not a static pod, as with kubespray.
    pub is_etcd_service: bool,
    /// A node that is not listed is [`NodeRoles::Stacked`].
    pub node_roles: BTreeMap<NodeName, NodeRoles>,
    pub nodes_with_fence_agent: BTreeSet<NodeName>,
}

impl ControlPlaneTopology {
    pub fn roles(&self, node: &str) -> NodeRoles {
        self.node_roles.get(node).copied().unwrap_or_default()
    }

    /// Whether defib probes etcd on any node.
    pub fn has_etcd(&self) -> bool {
        self.datastore.unwrap_or_default() == Datastore::Etcd
    }

    pub fn runs_apiserver(&self, node: &str) -> bool {
        self.roles(node) != NodeRoles::EtcdOnly
    }

    pub fn runs_etcd(&self, node: &str) -> bool {
        self.has_etcd() && self.roles(node) != NodeRoles::ApiserverOnly
    }

    /// Whether every node runs an API server and an etcd member.
    pub fn is_stacked(&self) -> bool {
        self.has_etcd() && self.node_roles.values().all(|roles| *roles == NodeRoles::Stacked)
    }

    /// Whether the API server, the controller manager and the scheduler run in containers. k3s embeds them.
    pub fn has_control_plane_pods(&self) -> bool {
        self.distribution != Some(Platform::K3s)
    }

    /// Whether the server that a probe queries exists on `node`, or anywhere in the cluster if `node` is `None`.
    #[inline]
    pub fn has_probe_target(&self, node: Option<&str>, kind: ProbeKind) -> bool {
        if kind == ProbeKind::Power {
            return node.is_none_or(|node| self.nodes_with_fence_agent.contains(node));
        }
        let runs_every_server = self.node_roles.is_empty() && self.has_etcd() && self.has_control_plane_pods();
        runs_every_server || self.runs_probed_server(node, kind)
    }

    fn runs_probed_server(&self, node: Option<&str>, kind: ProbeKind) -> bool {
        if queries_etcd(kind) {
            return node.map_or(self.has_etcd(), |node| self.runs_etcd(node));
        }
        // The kubelet log is read only to explain a failure of the API server's static pod.
        if kind == ProbeKind::KubeletLog && !self.has_control_plane_pods() {
            return false;
        }
        let needs_static_pod = matches!(kind, ProbeKind::NodeContainers | ProbeKind::KubeletLog);
        !(needs_static_pod || queries_apiserver(kind)) || node.is_none_or(|node| self.runs_apiserver(node))
    }
}

/// Whether a probe kind needs an etcd member.
pub(crate) fn queries_etcd(kind: ProbeKind) -> bool {
    matches!(
        kind.spec().config_prerequisite,
        EtcdCredential | EtcdOrTalosCredential | EtcdMetricsPort | SnapshotSchedule
    )
}

fn queries_apiserver(kind: ProbeKind) -> bool {
    matches!(kind.spec().config_prerequisite, KubernetesCredential | SqlDatastore)
}
