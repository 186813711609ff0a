//! With every playbook allowed, defib takes no action while an administrator upgrades the cluster or restores etcd.
//!
//! keepalived crashes at the start of each procedure, so that a repair is due the whole time. That repair must run
//! once the signs of maintenance are gone.

use defib_lab::IGNORE_PREFLIGHT_ERRORS_FLAG;
use defib_lab::LabNode::{self, Cp1, Cp2, Cp3};

use super::cluster::KubeadmCluster;
use super::faults::container_pid_shell_expr;
use super::setup::run_successfully;
use super::ssh_repairs::{BACKDATE_MANIFESTS, KILL_KEEPALIVED, await_repair, await_status_containing};
use crate::support::DaemonProcess;

const MANUAL: &str = include_str!("../../../docs/recovery.md");

/// Follows "Upgrading kubeadm clusters" in the Kubernetes documentation. Binaries replace the packages.
pub(super) fn upgrade(cluster: &KubeadmCluster, daemon: &DaemonProcess) {
    cluster.lab.prepare_kubernetes_upgrade().unwrap();
    let install = |node, name: &str| {
        cluster.run_on_node(node, &format!("umount --lazy /usr/bin/{name}"));
        cluster.copy_to_node(node, &cluster.lab.layout().binary_symlink(name), &format!("/usr/bin/{name}"));
    };
    for node in LabNode::CONTROL_PLANES {
        install(node, "kubeadm");
    }
    let version = cluster.run_on_node(Cp1, "kubeadm version -o short").trim().to_owned();
    cluster.run_on_node(Cp3, KILL_KEEPALIVED);
    for node in LabNode::CONTROL_PLANES {
        let command = if node == Cp1 { format!("apply --yes {version}") } else { "node".to_owned() };
        // The lab has no pod network for the add-ons, or for the Job with which kubeadm tests the cluster.
        let ignored_checks =
            format!("{IGNORE_PREFLIGHT_ERRORS_FLAG},CreateJob,CoreDNSUnsupportedPlugins,CoreDNSMigration");
        let upgrade = format!("kubeadm upgrade {command} --skip-phases=addon {ignored_checks}");
        cluster.log(&cluster.run_on_node(node, &upgrade));
        cluster.retry_on_node(node, &format!("kubectl drain {node} --ignore-daemonsets"));
        install(node, "kubelet");
        cluster.run_on_node(node, "systemctl daemon-reload; systemctl restart kubelet");
        cluster.retry_on_node(node, &format!("kubectl uncordon {node}"));
        cluster.retry_on_node(node, &format!("kubectl get node {node} | grep -F {version}"));
        cluster.retry_on_node(node, &format!("curl -sk https://{node}:6443/version | grep -F {version}"));
    }
    assert_repair_was_deferred(cluster, daemon, Cp3);
}

/// Runs the commands of "Restore etcd after quorum loss" in the manual. cp1 is GOOD.
pub(super) fn restore_etcd(cluster: &KubeadmCluster, daemon: &DaemonProcess) {
    cluster.retry_on_node(Cp1, "kubectl create namespace before-restore");
    // etcd is frozen first, so that it cannot write to the database again.
    let destroy_database = format!(
        "pid={}; kill -STOP $pid; head -c 1M /dev/urandom > /var/lib/etcd/member/snap/db; kill -KILL $pid",
        container_pid_shell_expr("etcd")
    );
    for node in [Cp2, Cp3] {
        cluster.run_on_node(node, &destroy_database);
    }
    cluster.await_report(cluster.defib_command(&["status"]), "an outage", |report| report["state"] == "outage");

    cluster.copy_to_node(Cp1, &cluster.lab.layout().binary_symlink("etcdutl"), "/usr/bin/etcdutl");
    run_successfully(cluster.defib_command(&["snapshot", "--node", "cp1", "./etcd.db"]));
    cluster.copy_to_node(Cp1, &cluster.home.join("etcd.db"), "etcd.db");
    cluster.run_on_all_nodes(&documented_commands("mkdir -p /root/stopped"));
    cluster.run_on_node(Cp2, KILL_KEEPALIVED);
    for node in LabNode::CONTROL_PLANES {
        cluster.retry_on_node(node, "! ss -Hltn 'sport = :2379 or sport = :6443' | grep .");
    }
    cluster.run_on_node(Cp1, &documented_commands("ls /root/stopped/etcd.yaml"));
    cluster.run_on_node(Cp1, &documented_commands("etcdutl snapshot restore"));
    cluster.run_on_node(Cp1, &documented_commands("mv /root/stopped/"));
    cluster.retry_on_node(Cp1, "kubectl get namespace before-restore --request-timeout=5s");
    for node in [Cp2, Cp3] {
        cluster.run_on_node(node, &format!("yes | {{ {}; }}", documented_commands("cp -r /etc/kubernetes/manifests")));
        let output = cluster.run_on_node(Cp1, &documented_commands("kubectl delete node").replace("BAD", node.name()));
        cluster.run_on_node(node, &format!("{} {IGNORE_PREFLIGHT_ERRORS_FLAG}", output.lines().last().unwrap()));
        cluster.log(&format!("{node} has joined again"));
    }
    assert_repair_was_deferred(cluster, daemon, Cp2);
}

/// Returns the code block of the manual that starts with this text.
fn documented_commands(start: &str) -> String {
    let block = MANUAL.split("\n\n").map(str::trim).find(|block| block.starts_with(start)).unwrap();
    block.replace("GOOD", Cp1.name()).replace("ADDRESS", &Cp1.address().to_string())
}

fn assert_repair_was_deferred(cluster: &KubeadmCluster, daemon: &DaemonProcess, node: LabNode) {
    await_status_containing(cluster, "a static pod manifest changed recently");
    assert_eq!(daemon.journaled_actions(), [""; 0]);
    cluster.run_on_node(node, "systemctl is-failed keepalived");

    cluster.run_on_all_nodes(BACKDATE_MANIFESTS);
    await_repair(cluster, &format!("keepalived on {node} is running again"));
    cluster.await_recovery();
    assert_eq!(daemon.journaled_actions(), [format!("start-keepalived {node}")]);
}
