//! The faults that take minutes to develop or to repair. Each begins and ends with a working cluster.
//!
//! A finding is given as a pair: its name, and its node or `cluster`. `retry_on_node` repeats a shell command until it
//! succeeds. `run_suggested_repair` runs the command in defib's advice that contains the given text.

use defib_lab::LabNode::{self, Cp1, Cp2, Cp3};
use defib_lab::layout::VIP;

use super::cluster::KubeadmCluster;
use super::faults::{container_pid_shell_expr, edit_manifest, restore_manifest};

/// The shell function of docs/recovery.md.
pub(super) const DEFINE_ETCDCTL_FUNCTION: &str = "etcdctl() { crictl exec $(crictl ps -q --name '^etcd$' \
    --label io.kubernetes.pod.namespace=kube-system) \
    etcdctl --cacert /etc/kubernetes/pki/etcd/ca.crt --cert /etc/kubernetes/pki/etcd/server.crt --key \
    /etc/kubernetes/pki/etcd/server.key \"$@\"; }";
pub(super) const ENABLE_SWAP: &str = "cp /etc/lab-swaps no-swaps; echo '/swapfile file 1048572 0 -2' >> /etc/lab-swaps";

/// keepalived prefers cp1. Without keepalived the VIP moves at once, and without HAProxy after 30 s.
pub(super) fn vip_holder_fails(cluster: &KubeadmCluster) {
    let holds_vip = format!("ip address | grep -F ' {VIP}/'");
    cluster.retry_on_node(Cp1, &holds_vip);
    cluster.run_on_node(Cp1, "systemctl stop keepalived");
    cluster.retry_on_node(Cp1, &format!("! {holds_vip}"));
    cluster.await_recovery();
    cluster.run_on_node(Cp1, "systemctl start keepalived");
    cluster.retry_on_node(Cp1, &holds_vip);

    cluster.run_on_node(Cp1, "systemctl stop haproxy");
    let down = ("load-balancer-down", "cluster");
    let report = cluster.await_diagnosis("outage", &[down]);
    cluster.assert_suggested_commands_show(&report, down, Cp1, "Stopped haproxy.service");
    cluster.await_recovery();
    cluster.run_on_node(Cp1, "systemctl start haproxy");
    cluster.retry_on_node(Cp1, &holds_vip);
}

/// The kubelet on cp2 has an unknown flag. cp3 reboots with swap enabled, so it starts no static pod.
pub(super) fn kubelets_fail_to_start(cluster: &KubeadmCluster) {
    let bad_flag = "echo KUBELET_EXTRA_ARGS=--network-plugin=cni > /etc/default/kubelet; systemctl restart kubelet";
    cluster.run_on_node(Cp2, bad_flag);
    let not_ready = ("node-not-ready", "cp2");
    let report = cluster.await_diagnosis("degraded", &[not_ready]);
    cluster.assert_suggested_commands_show(&report, not_ready, Cp2, "unknown flag: --network-plugin");
    cluster.run_on_node(Cp2, "rm /etc/default/kubelet; systemctl restart kubelet");
    cluster.await_recovery();

    cluster.run_on_node(Cp3, ENABLE_SWAP);
    cluster.lab.reboot_node(Cp3).unwrap();
    cluster.retry_on_node(Cp3, "journalctl -b -u kubelet | grep 'Failed with result'");
    let down = ("etcd-member-down", "cp3");
    let report = cluster.await_diagnosis("degraded", &[down, ("apiserver-down", "cp3")]);
    cluster.assert_suggested_commands_show(&report, down, Cp3, "running with swap on is not supported");
    cluster.run_on_node(Cp3, "cat no-swaps > /etc/lab-swaps");
    cluster.run_suggested_repair(&report, down, Cp3, "systemctl restart kubelet");
    cluster.await_recovery();
}

pub(super) fn apiserver_dies_without_containerd(cluster: &KubeadmCluster) {
    let pid = container_pid_shell_expr("kube-apiserver");
    cluster.run_on_node(Cp3, &format!("pid={pid}; systemctl stop containerd; kill -KILL $pid"));
    let down = ("apiserver-down", "cp3");
    let report = cluster.await_diagnosis("degraded", &[down]);
    cluster.assert_suggested_commands_show(&report, down, Cp3, "active\ninactive");
    cluster.run_on_node(Cp3, "systemctl start containerd");
    cluster.await_recovery();
}

/// cp2 has a typo in a flag, and cp3 has invalid YAML.
pub(super) fn manifests_have_typos(cluster: &KubeadmCluster) {
    edit_manifest(cluster, Cp2, "kube-apiserver", "s/--allow-privileged/--allow-priviledged/");
    edit_manifest(cluster, Cp3, "kube-apiserver", "s/^ \\( *- --allow-privileged\\)/\\1/");
    cluster.retry_on_node(Cp2, "grep -r priviledged /var/log/pods");
    cluster.retry_on_node(Cp3, "! crictl ps | grep kube-apiserver");
    let down = [("apiserver-down", "cp2"), ("apiserver-down", "cp3")];
    let report = cluster.await_diagnosis("degraded", &down);
    cluster.assert_suggested_commands_show(&report, down[0], Cp2, "unknown flag: --allow-priviledged");
    cluster.assert_suggested_commands_show(&report, down[1], Cp3, "Could not process manifest file");
    restore_manifest(cluster, Cp2, "kube-apiserver");
    restore_manifest(cluster, Cp3, "kube-apiserver");
    cluster.await_recovery();
}

pub(super) fn etcd_disk_fills_up(cluster: &KubeadmCluster) {
    cluster.run_on_node(Cp3, "cat /dev/zero > /var/lib/etcd/filler || true; head -c 900000 /dev/urandom > data");
    // etcd fails when its database has to grow.
    let write = "kubectl create configmap filler-$RANDOM --from-file data --request-timeout=5s";
    cluster.retry_on_node(Cp3, &format!("grep -r 'no space left' /var/log/pods/*etcd* || ! {{ {write} || true; }}"));
    let down = ("etcd-member-down", "cp3");
    let report = cluster.await_diagnosis("degraded", &[down]);
    cluster.assert_suggested_commands_show(&report, down, Cp3, "no space left on device");
    cluster.run_on_node(Cp3, "rm /var/lib/etcd/filler");
    cluster.run_suggested_repair(&report, down, Cp3, "systemctl restart kubelet");
    cluster.await_recovery();
}

/// Returns a shell expression for the ID of a node's etcd member.
fn member_id(node: LabNode) -> String {
    format!("$(etcdctl member list | grep ', {node},' | cut -d , -f 1)")
}

/// Moves the leadership to `target_node`. All `possible_leaders` must respond.
pub(super) fn move_etcd_leader(cluster: &KubeadmCluster, target_node: LabNode, possible_leaders: &[LabNode]) {
    let endpoints = Vec::from_iter(possible_leaders.iter().map(|node| format!("https://{}:2379", node.address())));
    let command = format!("etcdctl --endpoints {} move-leader {}", endpoints.join(","), member_id(target_node));
    cluster.run_on_node(target_node, &format!("{DEFINE_ETCDCTL_FUNCTION}; {command}"));
}

/// cp1 ran `kubeadm init`, so its manifest lists no other member, and it holds the VIP.
pub(super) fn etcd_data_is_removed(cluster: &KubeadmCluster) {
    for node in [Cp3, Cp1] {
        // A new leader would send the member a snapshot, and so repair it.
        move_etcd_leader(cluster, Cp2, &LabNode::CONTROL_PLANES);
        cluster.run_on_node(
            node,
            &format!("pid={}; rm -r /var/lib/etcd/member; kill -KILL $pid", container_pid_shell_expr("etcd")),
        );
        cluster.retry_on_node(node, "grep -r 'Was the raft log corrupted' /var/log/pods/*etcd*");
        let down = ("etcd-member-down", node.name());
        let report = cluster.await_diagnosis("degraded", &[down]);
        cluster.assert_suggested_commands_show(&report, down, node, "Was the raft log corrupted");

        cluster.run_on_node(Cp2, &format!("{DEFINE_ETCDCTL_FUNCTION}; etcdctl member remove {}", member_id(node)));
        // Without etcd, the local API server blocks the kubelet for 34 s per request, and `kubeadm join` times out.
        cluster.run_on_node(node, "mv /etc/kubernetes/manifests/kube-apiserver.yaml kube-apiserver.original");
        cluster.run_on_node(node, "rm /etc/kubernetes/manifests/etcd.yaml");
        cluster.retry_on_node(node, "crictl ps -q --name '^kube-apiserver$' | xargs -r crictl stop");
        cluster.retry_on_node(node, "! crictl pods | grep -E 'etcd|apiserver'");
        cluster.run_on_node(node, "rm -rf /var/lib/etcd/member; kubeadm join phase etcd-join --control-plane");
        restore_manifest(cluster, node, "kube-apiserver");
        cluster.run_suggested_repair(&report, down, node, "systemctl restart kubelet");
        cluster.await_recovery();
    }
}

/// Every API server crashes for lack of a file. The file returns while the kubelets are waiting.
pub(super) fn back_off_outlives_cause(cluster: &KubeadmCluster) {
    let pid = container_pid_shell_expr("kube-apiserver");
    cluster.run_on_all_nodes(&format!("mv /etc/kubernetes/pki/sa.pub .; kill -KILL {pid}"));
    cluster.retry_on_node(Cp1, "journalctl -u kubelet -n 20 | grep -E 'back-off [1-5]m.* container=kube-apiserver'");
    let down = [("apiserver-down", "cp1"), ("apiserver-down", "cp2"), ("apiserver-down", "cp3")];
    let report = cluster.await_diagnosis("outage", &down);
    cluster.assert_suggested_commands_show(&report, down[0], Cp1, "sa.pub: no such file or directory");
    cluster.run_on_all_nodes("mv sa.pub /etc/kubernetes/pki/");
    for (finding, node) in down.into_iter().zip(LabNode::CONTROL_PLANES) {
        cluster.run_suggested_repair(&report, finding, node, "systemctl restart kubelet");
    }
    cluster.await_recovery();
}

/// The API servers and etcd load new certificates without a restart. This starts its own daemon, whose connections
/// must be opened with the certificates that expire.
pub(super) fn certificates_expire(cluster: &KubeadmCluster) {
    issue_short_lived_certificates(cluster);
    let mut daemon = cluster.spawn_daemon();
    cluster.await_report(cluster.defib_command(&["status"]), "a warning before the expiry", |report| {
        report["state"] == "risk"
    });
    let expired = ("certificate-expired", "cluster");
    let report = cluster.await_diagnosis("outage", &[expired]);
    cluster.assert_suggested_commands_show(&report, expired, Cp1, "<invalid>");
    for node in LabNode::CONTROL_PLANES {
        cluster.run_suggested_repair(&report, expired, node, "certs renew");
    }
    for node in LabNode::CONTROL_PLANES {
        cluster.run_suggested_repair(&report, expired, node, "crictl stop");
        cluster.retry_on_node(node, &format!("kubectl --server https://{}:6443 get --raw /readyz", node.address()));
    }
    cluster.await_recovery();
    assert!(daemon.terminate().success());
}

pub(super) fn issue_short_lived_certificates(cluster: &KubeadmCluster) {
    let config = "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\ncertificateValidityPeriod: 120s\n\
                  kubernetesVersion: $(kubeadm version -o short)";
    cluster.run_on_all_nodes(&format!("echo \"{config}\" > short.yaml; kubeadm certs renew all --config short.yaml"));
    let serves_new_certificate =
        "openssl s_client -connect 127.0.0.1:6443 | openssl x509 -checkend 999 | grep 'will expire'";
    for node in LabNode::CONTROL_PLANES {
        cluster.retry_on_node(node, serves_new_certificate);
    }
}
