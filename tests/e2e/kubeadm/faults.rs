//! The faults that take about a minute or less. Each begins and ends with a working cluster, except the last.

use std::collections::BTreeSet;

use defib_harness::exit_codes::EXIT_ERROR;
use defib_lab::LabNode::{self, Cp1, Cp2, Cp3};
use serde_json::json;

use super::cluster::KubeadmCluster;
use super::etcd_credential;
use crate::printed_commands::needs_mirror_pod;
use crate::support::stdout_and_stderr;

/// Returns the shell expression for the ID of a static pod's process.
pub(super) fn container_pid_shell_expr(name: &str) -> String {
    format!("$(crictl inspect -o go-template --template '{{{{.info.pid}}}}' $(crictl ps -q --name '^{name}$'))")
}

/// Changes a static pod's manifest in one step, and keeps the original for [`restore_manifest`].
pub(super) fn edit_manifest(cluster: &KubeadmCluster, node: LabNode, name: &str, sed_script: &str) {
    let manifest = format!("/etc/kubernetes/manifests/{name}.yaml");
    let edit = format!("cp {manifest} {name}.original; sed '{sed_script}' {manifest} > edited");
    cluster.run_on_node(node, &format!("{edit}; if cmp edited {manifest}; then exit 1; fi; mv edited {manifest}"));
}

pub(super) fn restore_manifest(cluster: &KubeadmCluster, node: LabNode, name: &str) {
    cluster.run_on_node(node, &format!("mv {name}.original /etc/kubernetes/manifests/{name}.yaml"));
}

/// The static pods keep running on both nodes, until the API server on cp2 dies and nothing restarts it.
pub(super) fn kubelet_and_containerd_stopped(cluster: &KubeadmCluster) {
    cluster.run_on_node(Cp2, "systemctl stop kubelet");
    etcd_credential::await_root_cause_via_etcd(cluster, "degraded", "node-not-ready", "cp2");
    // containerd stops last and briefly: nothing reads the containers' output meanwhile, and a full pipe blocks etcd.
    cluster.run_on_node(Cp3, "systemctl stop containerd");
    etcd_credential::await_finding_via_etcd(cluster, "node-not-ready", "cp3");
    let not_ready = [("node-not-ready", "cp2"), ("node-not-ready", "cp3")];
    let report = cluster.await_diagnosis("degraded", &not_ready);
    cluster.assert_suggested_commands_show(&report, not_ready[0], Cp2, "Stopped kubelet.service");
    cluster.assert_suggested_commands_show(&report, not_ready[1], Cp3, "active\ninactive");
    cluster.run_on_node(Cp3, "systemctl start containerd");

    cluster.run_on_node(Cp2, &format!("kill -KILL {}", container_pid_shell_expr("kube-apiserver")));
    let down = ("apiserver-down", "cp2");
    let report = cluster.await_diagnosis("degraded", &[not_ready[0], down]);
    assert_eq!(report["root"]["finding"], "node-not-ready", "the kubelet stopped first: {report:#}");
    cluster.assert_suggested_commands_show(&report, down, Cp2, "inactive\nactive");
    cluster.run_suggested_repair(&report, down, Cp2, "systemctl restart kubelet");
    cluster.await_recovery();
}

/// Runs the rules' commands that need a mirror pod or an exited container, which the other labs lack. The API server on
/// cp2 must have been restarted.
pub(super) fn suggested_pod_commands_work(cluster: &KubeadmCluster) {
    let rules = defib_engine::diagnosis::ALL_RULES.iter();
    let vars = defib_advice::TemplateVars { node: Some("cp2"), ..Default::default() };
    let steps = Vec::from_iter(rules.flat_map(|rule| defib_advice::steps_of_rule(rule, Default::default(), &vars)));
    let quoted = steps.iter().flat_map(|step| step.split('`').skip(1).step_by(2));
    let lines: BTreeSet<&str> = quoted.filter(|line| needs_mirror_pod(line)).collect();
    assert!(lines.len() >= 2, "{lines:?}");
    for line in lines {
        // The kubelet reports the restart a few seconds later.
        cluster.retry_on_node(Cp1, &line.replace(" POD", " kube-apiserver-cp2"));
    }
}

pub(super) fn controller_managers_crash(cluster: &KubeadmCluster) {
    for node in LabNode::CONTROL_PLANES {
        edit_manifest(cluster, node, "kube-controller-manager", "s/--leader-elect=/--leader-elekt=/");
    }
    let down = ("controller-manager-down", "cluster");
    let [cp1, cp2, cp3] = LabNode::CONTROL_PLANES.map(|node| ("controller-manager-crash-looping", node.name()));
    let report = cluster.await_diagnosis("outage", &[down, cp1, cp2, cp3]);
    cluster.assert_suggested_commands_show(&report, down, Cp1, "unknown flag: --leader-elekt");
    cluster.assert_suggested_commands_show(&report, cp2, Cp2, "unknown flag: --leader-elekt");
    etcd_credential::await_root_cause_via_etcd(cluster, "outage", "controller-manager-down", "cluster");

    // The controller manager is also the signer of certificates.
    let mut renew = cluster.defib_command(&["credentials", "renew", "--timeout", "2s"]);
    let output = renew.env("KUBECONFIG", cluster.lab.layout().kubeconfig_file()).output().unwrap();
    let text = stdout_and_stderr(&output);
    assert!(output.status.code() == Some(EXIT_ERROR) && text.contains("kube-controller-manager"), "{text}");
    for node in LabNode::CONTROL_PLANES {
        restore_manifest(cluster, node, "kube-controller-manager");
    }
    cluster.await_recovery();
}

pub(super) fn haproxy_or_keepalived_stopped(cluster: &KubeadmCluster) {
    for service in ["haproxy", "keepalived"] {
        cluster.run_on_all_nodes(&format!("systemctl stop {service}"));
        let down = ("load-balancer-down", "cluster");
        let report = cluster.await_diagnosis("outage", &[down]);
        cluster.assert_suggested_commands_show(&report, down, Cp1, &format!("Stopped {service}.service"));
        cluster.run_on_all_nodes(&format!("systemctl start {service}"));
        cluster.await_recovery();
    }
}

/// Leaves etcd without quorum.
pub(super) fn two_nodes_powered_off(cluster: &KubeadmCluster) {
    cluster.lab.power_off(Cp2).unwrap();
    cluster.lab.power_off(Cp3).unwrap();
    let unreachable = [("machine-unreachable", "cp2"), ("machine-unreachable", "cp3")];
    let report = cluster.await_diagnosis("outage", &unreachable);
    cluster.assert_suggested_commands_show(&report, unreachable[0], Cp1, "PING 192.0.2.2");

    // The API cannot list the nodes, so this check depends on the nodes that an earlier check cached.
    cluster.retry_on_node(Cp1, "! kubectl get nodes --request-timeout=2s");
    let check = cluster.defib_with_admin_kubeconfig(&["check"]);
    let report = cluster.await_report(check, "an outage with an unreachable node as its cause", |report| {
        report["state"] == "outage" && report["root"]["finding"] == "machine-unreachable"
    });
    assert_eq!(report["nodes"], json!(["cp1", "cp2", "cp3"]));
    assert_ne!(report["root"]["scope"], "cp1");
    cluster.log(&format!("with admin.conf alone\n  {}\n  {}", report["sentence"], report["cause"]));
}
