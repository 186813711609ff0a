//! A node's etcd member: TLS for clients and peers, and metrics over plain HTTP.

use crate::etcd_rejoin;
use crate::layout::{ETCD_PORT, ETCD_QUOTA_BYTES, LabLayout, LabNode};

/// Returns the member's peer URL.
pub(crate) fn peer_url(node: LabNode) -> String {
    format!("https://{}:2380", node.address())
}

/// Returns etcd's command line, starting with the binary.
pub(crate) fn command_line(layout: &LabLayout, node: LabNode) -> Vec<String> {
    let address = node.address();
    let members: Vec<String> =
        LabNode::CONTROL_PLANES.iter().map(|node| format!("{node}={}", peer_url(*node))).collect();
    let ca = layout.certificate_file("etcd-ca");
    let certificate = layout.certificate_file(&format!("etcd-{node}"));
    let key = layout.key_file(&format!("etcd-{node}"));
    let mut command_line = vec![layout.binary_symlink("etcd").display().to_string()];
    let mut add_flag = |name: &str, value: String| command_line.push(format!("--{name}={value}"));
    add_flag("name", node.to_string());
    add_flag("data-dir", layout.node_dir(node).join("etcd").display().to_string());
    add_flag("initial-cluster", members.join(","));
    if etcd_rejoin::was_etcd_data_wiped(layout, node) {
        add_flag("initial-cluster-state", "existing".to_owned());
    }
    add_flag("listen-client-urls", format!("https://{address}:{ETCD_PORT},https://127.0.0.1:{ETCD_PORT}"));
    add_flag("advertise-client-urls", format!("https://{address}:{ETCD_PORT}"));
    add_flag("listen-peer-urls", peer_url(node));
    add_flag("initial-advertise-peer-urls", peer_url(node));
    add_flag("listen-metrics-urls", format!("http://{address}:2381"));
    add_flag("quota-backend-bytes", ETCD_QUOTA_BYTES.to_string());
    add_flag("client-cert-auth", "true".to_owned());
    add_flag("peer-client-cert-auth", "true".to_owned());
    for prefix in ["", "peer-"] {
        add_flag(&format!("{prefix}trusted-ca-file"), ca.display().to_string());
        add_flag(&format!("{prefix}cert-file"), certificate.display().to_string());
        add_flag(&format!("{prefix}key-file"), key.display().to_string());
    }
    command_line
}
