//! A restore where the certificates and etcd's data are not in kubeadm's default places.

use defib_lab::LabNode::{self, Cp1, Cp2, Cp3};

use super::cluster::KubeadmCluster;
use super::recover_on_terminal::{OperatorBehavior, assert_recovers, assert_refused, recover};

const DATA_DIR: &str = "/var/lib/etcddisk/etcd";
const MANIFEST: &str = "/etc/kubernetes/manifests/etcd.yaml";
const LIST_OBJECTS: &str = "kubectl get namespaces,configmaps -A --request-timeout=5s -o custom-columns=:.metadata.uid";

/// Uses another `certificatesDir` without a certificate for health checks, a disk for etcd, and a wildcard listener.
pub(super) fn move_files(cluster: &KubeadmCluster) {
    cluster.run_on_all_nodes("systemctl stop kubelet; crictl rmp -fa || true");
    cluster.run_on_all_nodes(&format!(
        "! pgrep -x etcd; cd /etc/kubernetes; mv pki /etc/cluster-certs; rm /etc/cluster-certs/etcd/healthcheck-client.*
         mkdir /var/lib/etcddisk; mount -t tmpfs -o size=1g tmpfs /var/lib/etcddisk
         mkdir -m 700 {DATA_DIR}; mv /var/lib/etcd/member {DATA_DIR}/
         sed -i -e 's|/etc/kubernetes/pki|/etc/cluster-certs|' -e 's|/var/lib/etcd$|{DATA_DIR}|' \
           -e 's|--listen-client-urls=.*|--listen-client-urls=https://0.0.0.0:2379|' \
           manifests/*.yaml /var/lib/kubelet/config.yaml
         systemctl start kubelet"
    ));
    for node in LabNode::CONTROL_PLANES {
        cluster.retry_on_node(node, "curl -skf https://localhost:6443/readyz");
    }
    cluster.retry_on_node(Cp1, "kubectl create configmap before-restore");
}

pub(super) fn is_restored(cluster: &KubeadmCluster) {
    let objects = cluster.run_on_node(Cp1, LIST_OBJECTS);
    for node in [Cp1, Cp3] {
        let damage = format!("head -c 1M /dev/urandom > {DATA_DIR}/member/snap/db");
        cluster.run_on_node(node, &format!("pid=$(pgrep -x etcd); kill -STOP $pid; {damage}; kill -KILL $pid"));
    }
    problems_are_found_before_the_first_change(cluster);
    let screen = assert_recovers(cluster, "--restore-etcd --skip-wait --cluster-api-paused", "the database on cp2");
    assert!(screen.contains("Before you unpause"), "{screen}");
    cluster.run_on_all_nodes(&format!("test -d {DATA_DIR}/defib-old-*/member; test ! -e /var/lib/etcd/member"));
    cluster.retry_on_node(Cp1, LIST_OBJECTS);
    assert_eq!(cluster.run_on_node(Cp1, LIST_OBJECTS), objects);
}

fn problems_are_found_before_the_first_change(cluster: &KubeadmCluster) {
    let server_key = "/etc/cluster-certs/etcd/server.key";
    let add_flag = format!("sed -i 's|^    - etcd$|&\\n    - --force-new-cluster|' {MANIFEST}");
    for (file, change, reason) in [
        (server_key, format!("cp /etc/cluster-certs/sa.key {server_key}"), "is not the key of"),
        (MANIFEST, add_flag, "delete --force-new-cluster"),
    ] {
        cluster.run_on_node(Cp3, &format!("cp {file} /root/original; {change}"));
        let (code, screen) = recover(cluster, "--restore-etcd --skip-wait", OperatorBehavior::Confirms);
        assert!(code != 0 && screen.contains(reason), "{screen}");
        cluster.run_on_node(Cp3, &format!("cp /root/original {file}"));
    }
    cluster.run_on_node(Cp2, "mkdir /run/cluster-api");
    assert_refused(cluster, "--restore-etcd --skip-wait", OperatorBehavior::Confirms, "--cluster-api-paused");
    cluster.run_on_all_nodes(&format!("test -f {MANIFEST}; test \"$(ls {DATA_DIR})\" = member"));
}
