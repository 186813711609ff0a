//! The kubelet of a node: static pods from a folder, cgroups below the node's own, eviction out of the way; its log is
//! JSON, as on Talos.

use std::net::Ipv4Addr;

use super::{FilesError, kubeconfig, put};
use crate::lab::UpOptions;
use crate::layout::{API_PORT, Layout, Node, VIP, cgroup};
use crate::workers::REPORTS_EVERY_S;

/// Its command line, the program first.
pub(crate) fn command(layout: &Layout, node: Node) -> Vec<String> {
    let folder = layout.node(node);
    vec![
        layout.program("kubelet").display().to_string(),
        format!("--config={}", folder.join("kubelet.yaml").display()),
        format!("--kubeconfig={}", folder.join("kubelet.conf").display()),
        format!("--root-dir={}", folder.join("kubelet").display()),
        format!("--cert-dir={}", folder.join("kubelet-pki").display()),
        format!("--hostname-override={node}"),
        format!("--node-ip={}", node.address()),
    ]
}

pub(super) fn write(layout: &Layout, node: Node, options: &UpOptions) -> Result<(), FilesError> {
    let folder = layout.node(node);
    let server = format!("https://{}:{API_PORT}", if node.is_worker() { VIP } else { Ipv4Addr::LOCALHOST });
    put(&folder.join("kubelet.conf"), &kubeconfig(layout, &server, &format!("kubelet-{node}")))?;
    let mut text = format!(
        "apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
podLogsDir: {folder}/pods
volumePluginDir: {folder}/volume-plugins
containerRuntimeEndpoint: unix://{socket}
cgroupDriver: cgroupfs
cgroupRoot: /{cgroup}
failCgroupV1: false
failSwapOn: false
enforceNodeAllocatable: []
evictionHard: {{ memory.available: 1Mi }}
imageGCHighThresholdPercent: 100
containerLogMaxSize: 8Mi
containerLogMaxFiles: 2
logging: {{ format: json }}
address: {address}
authentication: {{ anonymous: {{ enabled: true }}, webhook: {{ enabled: false }} }}
authorization: {{ mode: AlwaysAllow }}
",
        folder = folder.display(),
        socket = layout.containerd_socket(node).display(),
        cgroup = cgroup(node, None),
        address = node.address(),
    );
    if node.is_worker() {
        // A kubelet protects itself from the OOM killer only where the machine grants CAP_SYS_RESOURCE. With 0 the
        // kernel chooses in the same way on every machine.
        text += "oomScoreAdj: 0\n";
    } else {
        text += &format!("staticPodPath: {}/manifests\n", folder.display());
    }
    if options.workers {
        // A kubelet renews its lease after a quarter of its duration.
        let lease_s = 4 * REPORTS_EVERY_S;
        text += &format!("nodeLeaseDurationSeconds: {lease_s}\nnodeStatusUpdateFrequency: {REPORTS_EVERY_S}s\n");
        text += "nodeStatusReportFrequency: 5m\n";
    }
    // On by default since Kubernetes 1.35.
    let cap = options.back_off_cap_s.map_or_else(String::new, |cap| {
        format!("featureGates: {{ KubeletCrashLoopBackOffMax: true }}\ncrashLoopBackOff: {{ maxContainerRestartPeriod: {cap}s }}\n")
    });
    put(&folder.join("kubelet.yaml"), &(text + &cap))
}
