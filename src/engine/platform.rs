//! What differs between Kubernetes distributions: which components an action takes down, and which advice applies.
//!
//! Guards must ask [`Platform::disruption_caused_by`] and never infer it from the action. Restarting the kubelet leaves
//! etcd running on Talos, but stops it on k3s.

pub mod talos;

use crate::action::{Action, RestartableContainer, VmOperation};

/// How a cluster's control-plane nodes run Kubernetes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Platform {
    /// etcd and the kubelet are separate services. The API server is a static pod.
    Talos,
    /// etcd and the API server are static pods. Assumed for every cluster without a Talos credential.
    #[default]
    Kubeadm,
    /// One process is the kubelet, the API server and etcd. Only the simulation selects it.
    K3s,
}

/// The components of a node that an action stops or pauses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Disruption {
    pub stops_etcd: bool,
    pub stops_apiserver: bool,
    /// Whether the node releases the VIP if it holds it.
    pub releases_vip: bool,
}

impl Disruption {
    const NONE: Disruption = Disruption { stops_etcd: false, stops_apiserver: false, releases_vip: false };
    const WHOLE_NODE: Disruption = Disruption { stops_etcd: true, stops_apiserver: true, releases_vip: true };
}

impl Platform {
    /// Returns what an action takes down on its target node.
    pub fn disruption_caused_by(self, action: &Action) -> Disruption {
        match action {
            Action::CollectDiagnostics | Action::StartService { .. } | Action::MoveEtcdLeader { .. } => {
                Disruption::NONE
            }
            Action::RebootNode { .. } | Action::ReplaceEtcdMember { .. } => Disruption::WHOLE_NODE,
            Action::OperateVm { operation, .. } => match operation {
                VmOperation::Reset => Disruption::WHOLE_NODE,
                VmOperation::Start | VmOperation::Resume | VmOperation::RaiseCpuWeight => Disruption::NONE,
            },
            // Defragmentation pauses the member.
            Action::ReclaimEtcdSpace { .. } => Disruption { stops_etcd: true, ..Disruption::NONE },
            Action::RestartContainer { container: RestartableContainer::KubeVip, .. } => {
                Disruption { releases_vip: true, ..Disruption::NONE }
            }
            Action::RestartService { .. } => match self {
                // Talos releases its VIP when the kubelet stops. The same is assumed for kubeadm, to be safe.
                Platform::Talos | Platform::Kubeadm => Disruption { releases_vip: true, ..Disruption::NONE },
                Platform::K3s => Disruption::WHOLE_NODE,
            },
            Action::RestartContainer { container: RestartableContainer::KubeApiserver, .. } => match self {
                // kube-vip renews its lease through the node's API server.
                Platform::Talos | Platform::Kubeadm => {
                    Disruption { stops_etcd: false, stops_apiserver: true, releases_vip: true }
                }
                Platform::K3s => Disruption::WHOLE_NODE,
            },
        }
    }
}
