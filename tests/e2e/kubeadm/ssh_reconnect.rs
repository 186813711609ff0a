//! The daemon restarts API servers that lost their etcd connections together with another node.
//!
//! The lab's API servers use only their local etcd member. A packet filter that lasts as long as the API server's
//! process therefore stands in for a connection to the lost member.

use defib_lab::LabNode::{self, Cp1, Cp2, Cp3};
use defib_lab::layout::NETWORK_DEVICE;

use super::cluster::{KubeadmCluster, TIMEOUT};
use super::faults::edit_manifest;
use super::ssh_repairs::{BACKDATE_MANIFESTS, await_verified_runs};
use crate::support::wait_until;

const SURVIVORS: [LabNode; 2] = [Cp2, Cp3];
const DROP_RULE: &str = "INPUT -d 127.0.0.1 -p tcp --dport 2379 -j DROP";

/// Otherwise, the kubelet would restart the API servers after 80 s.
pub(super) fn relax_apiserver_liveness_probe(cluster: &KubeadmCluster) {
    let old_pids = LabNode::CONTROL_PLANES.map(|node| {
        let old_pid = cluster.run_on_node(node, "pgrep -x kube-apiserver");
        edit_manifest(cluster, node, "kube-apiserver", "s/failureThreshold: 8$/failureThreshold: 800/");
        (node, old_pid)
    });
    for (node, old_pid) in old_pids {
        cluster.retry_on_node(node, &format!("test $(pgrep -x kube-apiserver) -ne {old_pid}"));
    }
    cluster.run_on_all_nodes(BACKDATE_MANIFESTS);
}

pub(super) fn apiservers_wait_for_lost_node(cluster: &KubeadmCluster) {
    let etcd_pids = || SURVIVORS.map(|node| cluster.run_on_node(node, "pgrep -x etcd"));
    cluster.with_new_daemon(|daemon| {
        let etcd_pids_before = etcd_pids();
        cluster.run_on_node(Cp1, &format!("ip route show default > /run/route; ip link set {NETWORK_DEVICE} down"));
        for node in SURVIVORS {
            let await_exit = "tail --pid=$(pgrep -x kube-apiserver) -s 0.2 -f /dev/null";
            cluster.run_on_node(node, &format!("iptables -I {DROP_RULE}"));
            cluster.run_on_node(node, &format!("systemd-run sh -c \"{await_exit}; iptables -D {DROP_RULE}\""));
        }
        wait_until("defib restarts one API server", TIMEOUT, || !daemon.journaled_actions().is_empty());
        await_verified_runs(cluster, daemon, &SURVIVORS.map(|node| format!("reconnect-apiserver {node}")));
        cluster.retry_on_node(Cp2, "kubectl annotate --overwrite namespace default reconnected=$(date +%s)");
        assert_eq!(etcd_pids(), etcd_pids_before);
    });
    cluster.run_on_node(Cp1, &format!("ip link set {NETWORK_DEVICE} up; xargs -r ip route replace < /run/route"));
    // A new kubelet has no restart backoff from this round.
    cluster.run_on_all_nodes("systemctl restart kubelet");
}
