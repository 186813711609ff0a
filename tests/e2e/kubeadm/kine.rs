//! A single node whose API server stores its data in SQLite, through kine.

use std::path::Path;

use defib_lab::LabNode::Cp1;

use super::cluster::{KubeadmCluster, find_finding};
use super::faults::{container_pid_shell_expr, edit_manifest};
use super::single_node::set_up_defib;
use super::ssh_repairs::await_verified_runs;
use super::ssh_setup::edit_config;
use crate::support::{DaemonProcess, stdout_and_stderr};

const NOT_COMPACTED: &str = "datastore-not-compacted";

/// kine takes over etcd's port and certificates.
fn start_kine(cluster: &KubeadmCluster, compact_interval: &str) {
    cluster.run_on_node(
        Cp1,
        &format!(
            "cd /etc/kubernetes/pki/etcd; systemd-run --collect --unit kine --same-dir kine --metrics-bind-address 0 \
             --listen-address 127.0.0.1:2379 --server-cert-file server.crt --server-key-file server.key \
             --endpoint 'sqlite:///var/lib/etcd/state.db?_journal=WAL&_busy_timeout=30000&_txlock=immediate' \
             --compact-interval {compact_interval}"
        ),
    );
}

/// The new database is empty, so the node registers again. Nothing compacts it.
pub(super) fn replace_etcd(cluster: &KubeadmCluster, kine_binary: &Path) {
    cluster.copy_to_node(Cp1, kine_binary, "/usr/bin/kine");
    let saved_objects =
        "kubectl get cm,role,rolebinding -n kube-public -o yaml | grep -vE ' (resourceVersion|uid|creationTimestamp):'";
    cluster.retry_on_node(Cp1, &format!("{saved_objects} > public.yaml"));
    cluster.run_on_node(Cp1, "rm /etc/kubernetes/manifests/etcd.yaml; pkill -KILL -x kube-apiserver");
    edit_manifest(cluster, Cp1, "kube-apiserver", r"s/- kube-apiserver$/&\n    - --etcd-compaction-interval=0/");
    cluster.retry_on_node(Cp1, "! pgrep -x etcd");
    start_kine(cluster, "0");
    cluster.retry_on_node(
        Cp1,
        "kubectl --kubeconfig /etc/kubernetes/super-admin.conf create clusterrolebinding admins \
         --clusterrole cluster-admin --group kubeadm:cluster-admins",
    );
    cluster.run_on_node(Cp1, "pkill -x 'kube-controller|kube-scheduler' || true; systemctl restart kubelet");
    cluster.retry_on_node(Cp1, "kubectl apply -f public.yaml");
    cluster.retry_on_node(Cp1, "kubectl label --overwrite node cp1 node-role.kubernetes.io/control-plane=");
    cluster.retry_on_node(Cp1, "kubectl -n kube-system get lease kube-controller-manager kube-scheduler");
    set_up_defib(cluster, "", "--operator");
    edit_config(cluster, |config| {
        let lines = config.lines().filter(|line| !line.trim_start().starts_with("datastore:"));
        let config = Vec::from_iter(lines).join("\n") + "\n    datastore: sql\n    arm: [restart-apiserver]\n";
        config.replace("thresholds: { ", &format!("thresholds: {{ {NOT_COMPACTED}: {{ raised-from: 1s }}, "))
    });
}

pub(super) fn apiserver_hangs(cluster: &KubeadmCluster, daemon: &DaemonProcess) {
    let freeze = format!("pid={}; kill -STOP $pid; echo $pid", container_pid_shell_expr("kube-apiserver"));
    let pid = cluster.run_on_node(Cp1, &freeze);
    await_verified_runs(cluster, daemon, &["restart-apiserver cp1".to_owned()]);
    cluster
        .run_on_node(Cp1, &format!("test ! -e /proc/{}; ! pgrep -x etcd; test -s /var/lib/etcd/state.db", pid.trim()));
    // Resets the restart backoff for the next round.
    cluster.run_on_node(Cp1, "systemctl restart kubelet");
}

fn await_finding(cluster: &KubeadmCluster, name: &str, scope: &str, is_open: bool) {
    cluster.await_report(cluster.defib_command(&["status"]), name, |report| {
        let is_known = report["unknown"].is_array() && !report["unknown"].to_string().contains(name);
        is_known && find_finding(report, name, scope).is_some() == is_open
    });
    cluster.log(&stdout_and_stderr(&cluster.defib_command(&["status"]).output().unwrap()));
}

/// kine pauses for less than the 2 s after which `/readyz` would fail.
pub(super) fn datastore_is_slow(cluster: &KubeadmCluster) {
    await_finding(cluster, "datastore-slow", "cp1", false);
    let stutter = "for _ in {1..200}; do pkill -STOP -x kine; sleep 1.5; pkill -CONT -x kine; sleep 0.02; done";
    cluster.run_on_node(Cp1, &format!("systemd-run --collect --unit stutter bash -c '{stutter}'"));
    await_finding(cluster, "datastore-slow", "cp1", true);
    cluster.run_on_node(Cp1, "systemctl stop stutter; pkill -CONT -x kine");
    await_finding(cluster, "datastore-slow", "cp1", false);
}

pub(super) fn compaction_stops(cluster: &KubeadmCluster) {
    await_finding(cluster, NOT_COMPACTED, "cluster", false);
    cluster.run_on_node(
        Cp1,
        r#"key() { sed -n "s/^ *client-$1-data: //p" $KUBECONFIG | base64 -d; }; { key certificate; key key; } > admin.pem
           curl -ksSf --cert admin.pem --json '{"metadata": {"generateName": "churn-"}}' \
             'https://127.0.0.1:6443/api/v1/namespaces/default/configmaps?fieldManager=[1-1100]' > /dev/null"#,
    );
    await_finding(cluster, NOT_COMPACTED, "cluster", true);
    cluster.run_on_node(Cp1, "systemctl stop kine");
    start_kine(cluster, "5s");
    await_finding(cluster, NOT_COMPACTED, "cluster", false);
}
