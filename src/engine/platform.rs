//! What differs between Kubernetes distributions: which components an action takes down, and which advice applies.
//!
//! Safety checks must ask [`Platform::disruption_caused_by`] and never infer it from the action. Restarting the kubelet
//! leaves etcd running on Talos, but stops it on k3s.

pub mod systemd;
pub mod talos;

use crate::action::{Action, PowerOperation, RestartableContainer, RestartableService, VmOperation};

/// How a cluster's control-plane nodes run Kubernetes. It does not say which credentials defib has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Platform {
    /// etcd and the kubelet are separate services. The API server is a static pod.
    Talos,
    /// etcd and the API server are static pods. Assumed if nothing shows another platform.
    #[default]
    Kubeadm,
    /// One process is the kubelet, the API server and etcd.
    K3s,
    /// etcd and the API server are static pods. The kubelet and containerd are child processes of one service.
    Rke2,
    /// etcd and the API server are child processes of one service. A controller has no kubelet by default.
    K0s,
    /// Any other distribution, such as MicroK8s or a managed cluster. Nothing is known about its nodes.
    Other,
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
    pub const ALL: [Platform; 6] =
        [Platform::Talos, Platform::Kubeadm, Platform::K3s, Platform::Rke2, Platform::K0s, Platform::Other];

    /// Returns the value of `distribution` in the configuration.
    pub const fn keyword(self) -> &'static str {
        match self {
            Platform::Talos => "talos",
            Platform::Kubeadm => "kubeadm",
            Platform::K3s => "k3s",
            Platform::Rke2 => "rke2",
            Platform::K0s => "k0s",
            Platform::Other => "other",
        }
    }

    pub fn from_keyword(keyword: &str) -> Option<Platform> {
        Platform::ALL.into_iter().find(|platform| platform.keyword() == keyword)
    }

    /// Returns the platform that a version such as `v1.34.1+k3s1` names. Talos and kubeadm add nothing to the version.
    pub fn from_version(git_version: &str) -> Option<Platform> {
        let (_, build) = git_version.split_once('+')?;
        let named = [Platform::K3s, Platform::Rke2, Platform::K0s];
        named.into_iter().find(|platform| build.starts_with(platform.keyword()))
    }

    /// Returns the name for use in a sentence.
    pub const fn display_name(self) -> &'static str {
        match self {
            Platform::Talos => "Talos",
            Platform::Rke2 => "RKE2",
            Platform::Other => "another distribution",
            Platform::Kubeadm | Platform::K3s | Platform::K0s => self.keyword(),
        }
    }

    /// Returns the systemd unit that runs the kubelet. `None` if defib does not support SSH on this platform.
    pub const fn kubelet_unit(self) -> Option<&'static str> {
        match self {
            Platform::Kubeadm => Some("kubelet.service"),
            Platform::K3s => Some("k3s.service"),
            Platform::Rke2 => Some("rke2-server.service"),
            Platform::Talos | Platform::K0s | Platform::Other => None,
        }
    }

    /// Whether one systemd service, `k3s` or `rke2-server`, starts the whole control plane of a node.
    pub const fn is_k3s_or_rke2(self) -> bool {
        matches!(self, Platform::K3s | Platform::Rke2)
    }

    /// Returns the systemd unit of a service. `None` if the platform has no such unit.
    pub fn systemd_unit(self, service: RestartableService) -> Option<&'static str> {
        match service {
            RestartableService::Kubelet => self.kubelet_unit(),
            RestartableService::Containerd => (self == Platform::Kubeadm).then_some("containerd.service"),
            RestartableService::Haproxy => self.kubelet_unit().and(Some("haproxy.service")),
            RestartableService::Keepalived => self.kubelet_unit().and(Some("keepalived.service")),
        }
    }

    /// Returns what an action takes down on its target node.
    pub fn disruption_caused_by(self, action: &Action) -> Disruption {
        match action {
            Action::CollectDiagnostics
            | Action::AnnounceVip { .. }
            | Action::PromoteEtcdLearner { .. }
            | Action::RemoveEtcdLearner { .. }
            | Action::RemoveEtcdVoter { .. }
            | Action::SwitchPower { operation: PowerOperation::On, .. }
            | Action::RestartContainer {
                container: RestartableContainer::KubeControllerManager | RestartableContainer::KubeScheduler,
                ..
            }
            | Action::StartService { .. }
            | Action::MoveEtcdLeader { .. } => Disruption::NONE,
            // The node's API server uses only the local etcd member.
            Action::RestartContainer { container: RestartableContainer::Etcd, .. }
            | Action::RestartK3sOrRke2 { .. }
            | Action::RebootNode { .. }
            | Action::SwitchPower { operation: PowerOperation::Cycle, .. }
            | Action::ReplaceEtcdMember { .. } => Disruption::WHOLE_NODE,
            Action::OperateVm { operation, .. } => match operation {
                VmOperation::Reset => Disruption::WHOLE_NODE,
                VmOperation::Start | VmOperation::Resume | VmOperation::RaiseCpuWeight => Disruption::NONE,
            },
            // Defragmentation pauses the member.
            Action::ReclaimEtcdSpace { .. } | Action::DefragmentEtcd { .. } => {
                Disruption { stops_etcd: true, ..Disruption::NONE }
            }
            Action::RestartService {
                service: RestartableService::Haproxy | RestartableService::Keepalived, ..
            }
            | Action::RemoveVip { .. }
            | Action::RestartContainer { container: RestartableContainer::KubeVip, .. } => {
                Disruption { releases_vip: true, ..Disruption::NONE }
            }
            Action::RestartService { .. } => match self {
                // Talos releases its VIP when the kubelet stops. The same is assumed for kubeadm, to be safe.
                Platform::Talos | Platform::Kubeadm => Disruption { releases_vip: true, ..Disruption::NONE },
                // RKE2 replaces the static pods at a start if their configuration or certificates have changed.
                Platform::K3s | Platform::Rke2 | Platform::K0s | Platform::Other => Disruption::WHOLE_NODE,
            },
            // k3s and RKE2 renew their certificates when the service starts.
            Action::RenewCertificates { .. } if self.is_k3s_or_rke2() => Disruption::WHOLE_NODE,
            // etcd is not restarted for a renewal, because it reads its certificates again for each connection.
            Action::RestartContainer { container: RestartableContainer::KubeApiserver, .. }
            | Action::RenewCertificates { .. } => match self {
                // kube-vip renews its lease through the node's API server.
                Platform::Talos | Platform::Kubeadm | Platform::Rke2 => {
                    Disruption { stops_etcd: false, stops_apiserver: true, releases_vip: true }
                }
                // There is no such container, so only a restart of the whole service restarts the API server.
                Platform::K3s | Platform::K0s | Platform::Other => Disruption::WHOLE_NODE,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_build_suffix_of_the_version_names_the_platform() {
        assert_eq!(Platform::from_version("v1.34.1+k3s1"), Some(Platform::K3s));
        assert_eq!(Platform::from_version("v1.33.4-rc1+rke2r1"), Some(Platform::Rke2));
        assert_eq!(Platform::from_version("v1.33.3+k0s"), Some(Platform::K0s));
        for version in ["v1.34.3", "v1.33.5-eks-113cf36", "v1.31.4+vmware.1", "k3s", ""] {
            assert_eq!(Platform::from_version(version), None, "{version}");
        }
    }

    #[test]
    fn every_keyword_names_one_platform() {
        for platform in Platform::ALL {
            assert_eq!(Platform::from_keyword(platform.keyword()), Some(platform));
        }
        assert_eq!(Platform::from_keyword("microk8s"), None);
    }

    #[test]
    fn a_restart_stops_etcd_unless_etcd_is_known_to_be_separate() {
        let timeout = std::time::Duration::from_secs(30);
        let stopping_etcd = |action: Action| {
            let stops_etcd = |platform: &Platform| platform.disruption_caused_by(&action).stops_etcd;
            Platform::ALL.into_iter().filter(stops_etcd).map(Platform::keyword).collect::<Vec<_>>()
        };
        let kubelet = Action::RestartService { service: RestartableService::Kubelet, timeout };
        assert_eq!(stopping_etcd(kubelet), ["k3s", "rke2", "k0s", "other"]);
        let apiserver = Action::RestartContainer { container: RestartableContainer::KubeApiserver, timeout };
        assert_eq!(stopping_etcd(apiserver), ["k3s", "k0s", "other"]);
    }
}
