//! A node's kubelet: static pods from a directory, cgroups under the node's own, eviction effectively disabled, and
//! JSON logs as on Talos.

use std::net::Ipv4Addr;

use super::{NodeFileError, render_kubeconfig, write_file};
use crate::lab::LabUpOptions;
use crate::layout::{API_SERVER_PORT, LabLayout, LabNode, VIP, node_cgroup};
use crate::workers::NODE_HEARTBEAT_INTERVAL_S;

/// Returns the kubelet's command line, starting with the binary.
pub(crate) fn command_line(layout: &LabLayout, node: LabNode) -> Vec<String> {
    let node_dir = layout.node_dir(node);
    vec![
        layout.binary_symlink("kubelet").display().to_string(),
        format!("--config={}", node_dir.join("kubelet.yaml").display()),
        format!("--kubeconfig={}", node_dir.join("kubelet.conf").display()),
        format!("--root-dir={}", node_dir.join("kubelet").display()),
        format!("--cert-dir={}", node_dir.join("kubelet-pki").display()),
        format!("--hostname-override={node}"),
        format!("--node-ip={}", node.address()),
    ]
}

pub(super) fn write_config(layout: &LabLayout, node: LabNode, options: &LabUpOptions) -> Result<(), NodeFileError> {
    let node_dir = layout.node_dir(node);
    let server = format!("https://{}:{API_SERVER_PORT}", if node.is_worker() { VIP } else { Ipv4Addr::LOCALHOST });
    write_file(&node_dir.join("kubelet.conf"), &render_kubeconfig(layout, &server, &format!("kubelet-{node}")))?;
    let mut text = format!(
        "apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
podLogsDir: {node_dir}/pods
volumePluginDir: {node_dir}/volume-plugins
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
        node_dir = node_dir.display(),
        socket = layout.containerd_socket(node).display(),
        cgroup = node_cgroup(node, None),
        address = node.address(),
    );
    if node.is_worker() {
        // A kubelet protects itself from the OOM killer only where the machine grants CAP_SYS_RESOURCE. With 0 the
        // kernel chooses in the same way on every machine.
        text += "oomScoreAdj: 0\n";
    } else {
        text += &format!("staticPodPath: {}/manifests\n", node_dir.display());
    }
    if options.has_workers {
        // A kubelet renews its lease after a quarter of its duration.
        let lease_s = 4 * NODE_HEARTBEAT_INTERVAL_S;
        text +=
            &format!("nodeLeaseDurationSeconds: {lease_s}\nnodeStatusUpdateFrequency: {NODE_HEARTBEAT_INTERVAL_S}s\n");
        text += "nodeStatusReportFrequency: 5m\n";
    }
    // The feature gate is enabled by default since Kubernetes 1.35.
    if let Some(cap_s) = options.back_off_cap_s {
        text += "featureGates: { KubeletCrashLoopBackOffMax: true }\n";
        text += &format!("crashLoopBackOff: {{ maxContainerRestartPeriod: {cap_s}s }}\n");
    }
    write_file(&node_dir.join("kubelet.yaml"), &text)
}
