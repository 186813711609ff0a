//! Repairs in a cluster whose only control plane node is cp1.

use defib_lab::LabNode::{Cp1, Cp2, Cp3};

use super::cluster::KubeadmCluster;
use super::faults::container_pid_shell_expr;
use super::recover_on_terminal::run_playbook_for_failed_node;
use super::setup::init_creates_read_only_credential;
use super::ssh_etcd_repairs::etcdctl;
use super::ssh_repairs::{BACKDATE_MANIFESTS, await_status_containing, await_verified_runs};
use super::ssh_setup::{IGNORE_HOST_STEAL, create_administrator, edit_config, run_defib_node_subcommand};
use crate::support::{DaemonProcess, stdout_and_stderr};

pub(super) fn remove_other_nodes(cluster: &KubeadmCluster) {
    create_administrator(cluster);
    for node in [Cp3, Cp2] {
        let id = cluster.run_on_node(Cp1, &etcdctl(&format!("member list | grep ', {node}, ' | cut -d , -f 1")));
        cluster.retry_on_node(Cp1, &etcdctl(&format!("member remove {}", id.trim())));
        cluster.lab.power_off(node).unwrap();
    }
    cluster.retry_on_node(Cp1, "kubectl delete --ignore-not-found node cp2 cp3");
    cluster.retry_on_node(Cp1, "kubectl delete pods --force -A --field-selector spec.nodeName!=cp1");
    let addresses = "kubectl get endpointslice kubernetes -o jsonpath='{.endpoints[*].addresses[*]}'";
    cluster.retry_on_node(Cp1, &format!("test \"$({addresses})\" = {}", Cp1.address()));
}

/// `install_flag` is a further flag for `defib node install`.
pub(super) fn set_up_defib(cluster: &KubeadmCluster, cluster_keys: &str, install_flag: &str) {
    init_creates_read_only_credential(cluster);
    edit_config(cluster, |config| {
        format!("{IGNORE_HOST_STEAL}{}{cluster_keys}", config.replace("\nmode: observe", "\nmode: act"))
    });
    run_defib_node_subcommand(cluster, &["install", install_flag]);
    run_defib_node_subcommand(cluster, &["install", "--operator"]);
    cluster.run_on_node(Cp1, BACKDATE_MANIFESTS);
    cluster.log(&std::fs::read_to_string(cluster.home.join("defib.yaml")).unwrap());
}

/// The pod keeps kubeadm's liveness probe, which would restart etcd after 80 s.
pub(super) fn only_member_hangs(cluster: &KubeadmCluster, daemon: &DaemonProcess) {
    let pid =
        cluster.run_on_node(Cp1, &format!("pid={}; kill -STOP $pid; echo $pid", container_pid_shell_expr("etcd")));
    await_status_containing(cluster, "etcd-member-hung");
    run_playbook_for_failed_node(cluster, "restart-etcd", "cp1", "cp1");
    await_verified_runs(cluster, daemon, &["restart-etcd cp1".to_owned()]);
    cluster.run_on_node(Cp1, &format!("test ! -e /proc/{}; kubectl get --raw /readyz", pid.trim()));
}

/// As after a boot on which the kubelet failed.
pub(super) fn kubelet_and_etcd_are_down(cluster: &KubeadmCluster, daemon: &DaemonProcess) {
    cluster.run_on_node(Cp1, "systemctl stop kubelet; pkill -KILL -x 'etcd|kube-apiserver'");
    await_status_containing(cluster, "etcd-member-down");
    let arguments = ["recover", "--playbook", "start-kubelet", "--yes", "--skip-wait", "--wait", "2m"];
    cluster.log(&stdout_and_stderr(&cluster.defib_command(&arguments).output().unwrap()));
    await_verified_runs(cluster, daemon, &["start-kubelet cp1".to_owned()]);
    cluster.await_recovery();
}
