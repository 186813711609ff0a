//! A node's container runtime, with all its state in the node's directory and a loopback-only CNI network.
//!
//! Static pods use the host network, so no other is needed. But a runtime that reports *no* network makes each kubelet
//! restart take ten times as long.

use std::path::{Path, PathBuf};

use super::{NodeFileError, image, write_file};
use crate::layout::{LabLayout, LabNode};

/// Returns containerd's command line, starting with the binary.
pub(crate) fn command_line(layout: &LabLayout, node: LabNode) -> Vec<String> {
    vec!["containerd".to_owned(), "--config".to_owned(), config_path(layout, node).display().to_string()]
}

/// The command line that imports the lab's image into the running runtime.
pub(crate) fn image_import_command_line(layout: &LabLayout, node: LabNode) -> Vec<String> {
    let socket = layout.containerd_socket(node).display().to_string();
    let image = layout.image_archive_file().display().to_string();
    ["ctr", "--address", &socket, "--namespace", "k8s.io", "images", "import", &image].map(str::to_owned).to_vec()
}

fn config_path(layout: &LabLayout, node: LabNode) -> PathBuf {
    layout.node_dir(node).join("containerd.toml")
}

pub(super) fn write_config(layout: &LabLayout, node: LabNode, cni_dir: &Path) -> Result<(), NodeFileError> {
    let node_dir = layout.node_dir(node);
    let network = r#"{"cniVersion":"0.4.0","name":"lab","plugins":[{"type":"loopback"}]}"#;
    write_file(&node_dir.join("cni/lab.conflist"), network)?;
    let text = format!(
        "version = 2
root = \"{node_dir}/containerd\"
state = \"{node_dir}/containerd-state\"
[grpc]
address = \"{socket}\"
[plugins.\"io.containerd.internal.v1.opt\"]
path = \"{node_dir}/containerd-opt\"
[plugins.\"io.containerd.grpc.v1.cri\"]
sandbox_image = \"{sandbox_image}\"
# On a host without CAP_SYS_RESOURCE, every pod would otherwise fail with a misleading error.
restrict_oom_score_adj = true
[plugins.\"io.containerd.grpc.v1.cri\".cni]
bin_dir = \"{cni}\"
conf_dir = \"{node_dir}/cni\"
[plugins.\"io.containerd.grpc.v1.cri\".containerd.runtimes.runc]
runtime_type = \"io.containerd.runc.v2\"
[plugins.\"io.containerd.grpc.v1.cri\".containerd.runtimes.runc.options]
Root = \"{node_dir}/runc\"
",
        node_dir = node_dir.display(),
        socket = layout.containerd_socket(node).display(),
        sandbox_image = image::SANDBOX_IMAGE,
        cni = cni_dir.display(),
    );
    write_file(&config_path(layout, node), &text)
}
