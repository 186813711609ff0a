//! The daemon repairs etcd members.

use defib_lab::LabNode;

use super::cluster::KubeadmCluster;
use super::faults::container_pid;
use super::ssh_repairs::await_verified_runs;
use crate::support::DaemonProcess;

/// Defines `etcdctl` for the node's own member, as in the manual.
const DEFINE_ETCDCTL: &str = "etcdctl() { crictl exec $(crictl ps -q --name '^etcd$') etcdctl --cacert \
                              /etc/kubernetes/pki/etcd/ca.crt --cert /etc/kubernetes/pki/etcd/server.crt --key \
                              /etc/kubernetes/pki/etcd/server.key \"$@\"; }";

/// Freezes the leader. The pod keeps kubeadm's liveness probe.
pub(super) fn member_hangs(cluster: &KubeadmCluster, daemon: &DaemonProcess) {
    let is_leader = |node: &LabNode| {
        let status = cluster.run_on_node(*node, &format!("{DEFINE_ETCDCTL}; etcdctl endpoint status"));
        // The columns `IS LEADER` and `IS LEARNER`.
        status.contains("true, false")
    };
    let leader = LabNode::CONTROL_PLANES.into_iter().find(is_leader).unwrap();
    let old_pid = cluster.run_on_node(leader, &format!("pid={}; kill -STOP $pid; echo $pid", container_pid("etcd")));
    await_verified_runs(cluster, daemon, &[format!("restart-etcd {leader}")]);
    cluster.run_on_node(leader, &format!("test ! -e /proc/{}", old_pid.trim()));
    cluster.run_on_node(leader, &format!("{DEFINE_ETCDCTL}; etcdctl endpoint health --cluster"));
    // Resets the restart backoff for the next round.
    cluster.run_on_node(leader, "systemctl restart kubelet");
}
