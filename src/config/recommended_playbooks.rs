//! The playbooks that `arm: recommended` allows.
//!
//! The lists are released, so they never grow: an upgrade must not allow a repair that the operator has not seen. A
//! wider list needs a new keyword.

use defib_engine::platform::Platform;

use super::ClusterConfig;

pub(super) const KEYWORD: &str = "recommended";

const ON_TALOS: [&str; 4] = ["restart-kubelet", "start-kubelet", "restart-apiserver", "release-vip"];
const ON_KUBEADM: [&str; 12] = [
    "restart-kubelet",
    "start-kubelet",
    "restart-apiserver",
    "restart-controller-manager",
    "restart-scheduler",
    "restart-containerd",
    "start-haproxy",
    "restart-haproxy",
    "start-keepalived",
    "restart-keepalived",
    "announce-vip",
    "renew-certificates",
];
/// On Talos and on kubeadm, if there is an etcd credential.
const WITH_ETCD_CREDENTIAL: [&str; 2] = ["reclaim-space", "defragment"];
const READ_ONLY: [&str; 1] = ["quorum-lost"];

impl ClusterConfig {
    /// Returns the playbooks that are proven on the cluster's distribution, and that neither reboot a node nor change
    /// etcd's members.
    pub fn recommended_playbooks(&self) -> Vec<&'static str> {
        let repairs = match self.platform() {
            _ if !self.topology().is_stacked() => return Vec::new(),
            Platform::Talos => ON_TALOS.as_slice(),
            Platform::Kubeadm => ON_KUBEADM.as_slice(),
            _ => return READ_ONLY.into(),
        };
        let of_etcd = if self.etcd_credential.is_some() { WITH_ETCD_CREDENTIAL.as_slice() } else { &[] };
        [repairs, of_etcd, &READ_ONLY].concat()
    }
}
