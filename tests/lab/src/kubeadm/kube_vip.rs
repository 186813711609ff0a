//! Sets up an existing kube-vip binary as the static pod that it generates, in the order of kube-vip's own guide.
//!
//! The binary runs only on the nodes.

use std::path::Path;
use std::process::Stdio;

use super::{KubeadmLabError, run_on_node};
use crate::binaries::AvailableLabBinary;
use crate::lab::Lab;
use crate::layout::{LabNode, NETWORK_DEVICE, VIP};
use crate::node_components::NodeFileError;

pub(crate) const PROGRAM: &str = "kube-vip";
pub(super) const IMAGE: &str = "lab.invalid/kube-vip:lab";

pub(crate) fn binary_at(path: &Path) -> Result<AvailableLabBinary, KubeadmLabError> {
    let path = path.canonicalize().map_err(|source| NodeFileError { path: path.to_owned(), source })?;
    Ok(AvailableLabBinary { name: PROGRAM.into(), version: "as given".into(), path, origin: "--kube-vip".into() })
}

/// Writes the node's manifest, which mounts this file of `/etc/kubernetes`. Does nothing in a lab without kube-vip.
pub(super) fn write_manifest(lab: &Lab, node: LabNode, kubeconfig: &str) -> Result<(), KubeadmLabError> {
    if !lab.layout().uses_kube_vip() {
        return Ok(());
    }
    let script = format!(
        "ctr -n k8s.io run --rm --net-host {IMAGE} generate /usr/local/bin/{PROGRAM} manifest pod --controlplane \
         --interface {NETWORK_DEVICE} --address {VIP} --arp --leaderElection > kube-vip.yaml
         sed -i 's|image: .*|image: {IMAGE}|; s|path: .*admin.conf|path: /etc/kubernetes/{kubeconfig}|' kube-vip.yaml
         cp kube-vip.yaml /etc/kubernetes/manifests/"
    );
    run_on_node(lab, node, &["sh", "-ec", &script], Stdio::null()).map(drop)
}
