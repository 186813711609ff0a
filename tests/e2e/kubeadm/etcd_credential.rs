//! `defib check` with an etcd credential and a Kubernetes user who may read nothing but the health endpoints. Leases
//! and node conditions then come from etcd.
//!
//! In the JSON report, the state `well` means healthy, `sentence` is the summary, and `root` is the root cause.

use defib_lab::LabNode;
use defib_lab::layout::{HAPROXY_PORT, VIP};
use serde_json::Value;

use super::cluster::{KubeadmCluster, find_finding, is_finding};

const WITH_ETCD_CONFIG: &str = "with-etcd.yaml";
const WITHOUT_ETCD_CONFIG: &str = "without-etcd.yaml";

/// Writes the credentials and configurations, and checks that the cluster is healthy with each.
pub(super) fn set_up(cluster: &KubeadmCluster) {
    let write = |name: &str, text: &str| {
        defib_system::private_files::write_atomic(&cluster.home.join(name), text).unwrap();
    };
    for name in ["ca.crt", "healthcheck-client.crt", "healthcheck-client.key"] {
        write(name, &cluster.run_on_node(LabNode::Cp1, &format!("cat /etc/kubernetes/pki/etcd/{name}")));
    }
    let issue_kubeconfig = "kubectl -n kube-system get cm kubeadm-config -o jsonpath='{.data.*}' > cluster.yaml; \
                            kubeadm kubeconfig user --client-name no-roles --config cluster.yaml";
    write("no-roles.conf", &cluster.run_on_node(LabNode::Cp1, issue_kubeconfig));
    let nodes = LabNode::CONTROL_PLANES.map(|node| format!("{{ name: {node}, address: {} }}", node.address()));
    let config = format!(
        "journal: unused-journal
clusters:
  - name: lab
    vip: {VIP}:{HAPROXY_PORT}
    nodes: [{}]
    kubernetes: {{ kubeconfig: no-roles.conf }}
",
        nodes.join(", ")
    );
    let etcd = "    etcd: { ca: ca.crt, certificate: healthcheck-client.crt, key: healthcheck-client.key }\n";
    write(WITHOUT_ETCD_CONFIG, &config);
    write(WITH_ETCD_CONFIG, &(config + etcd));

    let check = cluster.defib_command(&["--config", WITHOUT_ETCD_CONFIG, "check"]);
    cluster.await_report(check, "healthy without an etcd credential", |report| {
        report["state"] == "well" && report["sentence"].to_string().contains("etcd is not monitored directly")
    });
    await_recovery(cluster);
}

/// Waits until `finding` is open on `scope`, which is a node or `cluster`, and is the root cause.
pub(super) fn await_root_cause_via_etcd(cluster: &KubeadmCluster, state: &str, finding: &str, scope: &str) {
    await_check(cluster, &format!("{finding} on {scope}, read from etcd"), |report| {
        report["state"] == state
            && is_finding(&report["root"], finding, scope)
            && find_finding(report, finding, scope).is_some()
    });
}

pub(super) fn await_finding_via_etcd(cluster: &KubeadmCluster, finding: &str, scope: &str) {
    await_check(cluster, &format!("{finding} on {scope}, read from etcd"), |report| {
        find_finding(report, finding, scope).is_some()
    });
}

pub(super) fn await_recovery(cluster: &KubeadmCluster) {
    await_check(cluster, "no failure, read from etcd", |report| report["state"] == "well" || report["state"] == "risk");
}

fn await_check(cluster: &KubeadmCluster, expectation: &str, condition: impl Fn(&Value) -> bool) {
    cluster.await_report(cluster.defib_command(&["--config", WITH_ETCD_CONFIG, "check"]), expectation, condition);
    cluster.log(expectation);
}
