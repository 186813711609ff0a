//! `defib recover --reissue-certificates`, with the faults of two public outages.

use defib_lab::LabNode::{self, Cp1, Cp2, Cp3};

use super::cluster::KubeadmCluster;
use super::recover_on_terminal::{OperatorBehavior, assert_recovers, assert_refused, await_recover_suggestion};

const REISSUE: &str = "--reissue-certificates";
const EXPIRE_KUBELET_CERTIFICATE: &str = "pem=/var/lib/kubelet/pki/kubelet-client-current.pem ca=/etc/kubernetes/pki/ca
    openssl x509 -x509toreq -in $pem -key $pem | openssl x509 -req -CA $ca.crt -CAkey $ca.key -days -1 > expired.pem
    openssl pkey -in $pem >> expired.pem; cp expired.pem $pem";
/// Has the same effect on the control plane as a reboot.
const RESTART_CONTROL_PLANE: &str =
    "systemctl stop kubelet; crictl ps -q | xargs -r crictl stop; systemctl start kubelet";

fn assert_reissues(cluster: &KubeadmCluster, evidence: &str) -> String {
    let print_cas = "cd /etc/kubernetes/pki; sha256sum *ca.* etcd/ca.* sa.*";
    let cas = || LabNode::CONTROL_PLANES.map(|node| cluster.run_on_node(node, print_cas));
    let cas_before = cas();
    let screen = assert_recovers(cluster, REISSUE, evidence);
    assert_eq!(cas(), cas_before);
    for node in LabNode::CONTROL_PLANES {
        let create = "create configmap test-$(date +%s%N)";
        cluster.retry_on_node(node, &format!("kubectl --server https://{}:6443 {create}", node.address()));
    }
    screen
}

/// Reproduces the case `certificates/renewed-on-one-and-copied`.
pub(super) fn certificates_are_copied(cluster: &KubeadmCluster, round: usize) {
    let archive = cluster.run_on_node(Cp1, "tar -C /etc/kubernetes -cz pki | base64 -w 0");
    for node in [Cp2, Cp3] {
        cluster.run_on_node(node, &format!("echo {archive} | base64 -d | tar -C /etc/kubernetes -xz"));
    }
    cluster.run_on_all_nodes(RESTART_CONTROL_PLANE);
    cluster.retry_on_node(Cp1, "crictl logs $(crictl ps -q --name '^etcd$') 2>&1 | grep -E 'x509|does not match'");
    if round == 1 {
        await_recover_suggestion(cluster, REISSUE);
        assert_refused(cluster, REISSUE, OperatorBehavior::MistypesConfirmation, "canceled");
    }
    let screen = assert_reissues(cluster, &format!("etcd/peer certificate, which lacks IP:{}", Cp3.address()));
    assert!(!screen.contains("On cp1"), "{screen}");
}

/// Reproduces the case `certificates/kubelet-expired-while-off`, on every node. In even rounds, nobody has renewed
/// kubeadm's certificates yet.
pub(super) fn kubelet_certificates_expire(cluster: &KubeadmCluster, round: usize) {
    let is_everything_expired = round.is_multiple_of(2);
    if is_everything_expired {
        cluster.run_on_all_nodes(super::ssh_certificates::EXPIRE_CERTIFICATES);
    }
    cluster.run_on_all_nodes(&format!("{EXPIRE_KUBELET_CERTIFICATE}; {RESTART_CONTROL_PLANE}"));
    cluster.retry_on_node(Cp3, "journalctl -u kubelet -n 5 | grep 'unable to load bootstrap kubeconfig'");
    if round == 1 {
        await_recover_suggestion(cluster, REISSUE);
    }
    let screen = assert_reissues(cluster, "reissue the kubelet certificate, which has expired");
    assert_eq!(screen.contains("renew all"), is_everything_expired);
}

/// Leaves cp3 broken.
pub(super) fn printed_undo_commands_work(cluster: &KubeadmCluster) {
    assert_recovers(cluster, REISSUE, "No reachable node has");
    cluster.run_on_node(Cp3, EXPIRE_KUBELET_CERTIFICATE);
    let screen = assert_reissues(cluster, "On cp3");
    let undo = screen.split_once("these nodes: ").unwrap().1.split_once(" Type ").unwrap().0;
    cluster.run_on_node(Cp3, &format!("{undo}; cmp expired.pem /var/lib/kubelet/pki/kubelet-client-current.pem"));
}
