//! What differs between Kubernetes distributions: which components an action takes down, and which advice applies.
//!
//! Guards must ask [`Platform::disruption`] and never infer it from the action. Restarting the kubelet leaves etcd
//! running on Talos, but stops it on k3s.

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
    pub etcd: bool,
    pub apiserver: bool,
    /// Whether the node releases the VIP if it holds it.
    pub vip: bool,
}

impl Disruption {
    const NONE: Disruption = Disruption { etcd: false, apiserver: false, vip: false };
    const WHOLE_NODE: Disruption = Disruption { etcd: true, apiserver: true, vip: true };
}

impl Platform {
    /// Returns what an action takes down on its target node.
    pub fn disruption(self, action: &Action) -> Disruption {
        match action {
            Action::CollectEvidence | Action::StartService { .. } | Action::MoveLeader { .. } => Disruption::NONE,
            Action::RebootNode { .. } | Action::ReplaceMember { .. } => Disruption::WHOLE_NODE,
            Action::Vm { operation, .. } => match operation {
                VmOperation::Reset => Disruption::WHOLE_NODE,
                VmOperation::Start | VmOperation::Resume | VmOperation::Prioritise => Disruption::NONE,
            },
            // Defragmentation pauses the member.
            Action::ReclaimSpace { .. } => Disruption { etcd: true, ..Disruption::NONE },
            Action::RestartContainer { container: RestartableContainer::KubeVip, .. } => {
                Disruption { vip: true, ..Disruption::NONE }
            }
            Action::RestartService { .. } => match self {
                // Talos releases its VIP when the kubelet stops. The same is assumed for kubeadm, to be safe.
                Platform::Talos | Platform::Kubeadm => Disruption { vip: true, ..Disruption::NONE },
                Platform::K3s => Disruption::WHOLE_NODE,
            },
            Action::RestartContainer { container: RestartableContainer::KubeApiserver, .. } => match self {
                // kube-vip renews its lease through the node's API server.
                Platform::Talos | Platform::Kubeadm => Disruption { etcd: false, apiserver: true, vip: true },
                Platform::K3s => Disruption::WHOLE_NODE,
            },
        }
    }
}
