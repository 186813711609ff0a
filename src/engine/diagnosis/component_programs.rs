//! The programs behind each component. Their logs may explain its faults, and their changes may cause them.

use super::Component;
use crate::finding::StackLayer;
use crate::observation::NodeProgram::{
    self, Apiserver, Containerd, ControllerManager, CriO, Etcd, Haproxy, K3s, Keepalived, Kernel, KubeVip, Kubelet,
    OtherService, Rke2, Scheduler, Talos,
};

/// The programs that start all others, and log why they cannot.
const SUPERVISORS: [NodeProgram; 8] = [Kernel, Talos, OtherService, K3s, Rke2, Containerd, CriO, Kubelet];

/// Returns the programs that implement a component on any platform.
pub fn own_programs(component: Component) -> &'static [NodeProgram] {
    match (component, component.spec().layer) {
        (Component::Disk | Component::Kernel | Component::Network | Component::Clock, _) => &[Kernel, Talos],
        (Component::Machine | Component::TalosApi, _) => &[Talos],
        (Component::ContainerRuntime, _) => &[Containerd, CriO, K3s, Rke2],
        (Component::Kubelet | Component::NodeLeases, _) => &[Kubelet, K3s, Rke2],
        (Component::VipManager, _) => &[KubeVip],
        (Component::Haproxy, _) => &[Haproxy],
        (Component::Keepalived, _) => &[Keepalived],
        (Component::ControllerManager, _) => &[ControllerManager, K3s],
        (Component::Scheduler, _) => &[Scheduler, K3s],
        (_, StackLayer::Etcd) => &[Etcd, K3s],
        (_, StackLayer::Apiserver) => &[Apiserver, K3s],
        (_, StackLayer::Vip) => &[KubeVip, Keepalived, Haproxy, Talos],
        _ => &[],
    }
}

/// Returns the programs on the same node that a component needs.
pub fn dependencies(component: Component) -> impl Iterator<Item = &'static NodeProgram> {
    let supervisors: &[NodeProgram] = match component {
        Component::Cpu | Component::Memory | Component::Haproxy | Component::Keepalived => &[],
        _ => &SUPERVISORS,
    };
    let servers: &[NodeProgram] = match component {
        Component::Apiserver | Component::ApiserverEtcdAccess | Component::Machine => &[Etcd],
        Component::Kubelet | Component::NodeLeases | Component::ControllerManager | Component::Scheduler => {
            &[Etcd, Apiserver]
        }
        _ => &[],
    };
    supervisors.iter().chain(servers)
}
