//! The optional test of the control plane's jobs: its setup, its rights, and its removal.

use defib_clusters::probing::api_permissions::JOB_OBJECT_NAME as NAME;
use defib_lab::LabNode;
use serde_json::Value;

use super::cluster::KubeadmCluster;
use super::setup::{kubectl_as_defib, run_successfully};
use crate::support::stdout_and_stderr;

pub(super) fn change_objects(cluster: &KubeadmCluster, flags: &[&str]) {
    let mut command = cluster.defib_command(&["credentials", "job-checks", "--yes"]);
    command.args(flags).env("KUBECONFIG", cluster.lab.layout().kubeconfig_file());
    cluster.log(&run_successfully(command));
}

/// No daemon may run.
pub(super) fn add_use_and_remove(cluster: &KubeadmCluster) {
    let count_jobs = |report: &Value, state: &str| {
        report["jobs"].as_array().into_iter().flatten().filter(|job| job["state"] == state).count()
    };
    change_objects(cluster, &[]);
    // The second time, everything exists.
    change_objects(cluster, &[]);
    assert_rights_are_minimal(cluster);
    let mut daemon = cluster.spawn_daemon();
    for command in ["status", "check"] {
        cluster
            .await_report(cluster.defib_command(&[command]), "six jobs done", |report| count_jobs(report, "done") == 6);
    }
    assert!(daemon.terminate().success());
    change_objects(cluster, &["--remove"]);
    cluster.retry_on_node(LabNode::Cp1, &format!("kubectl get namespace {NAME} 2>&1 | grep NotFound"));
}

fn assert_rights_are_minimal(cluster: &KubeadmCluster) {
    cluster.run_on_node(LabNode::Cp1, &format!("kubectl -n {NAME} create secret generic private"));
    cluster.run_on_node(LabNode::Cp1, &format!("kubectl -n {NAME} create serviceaccount other"));
    let run = |line: &str| kubectl_as_defib(cluster, &Vec::from_iter(line.split(' '))).output().unwrap();
    let token = run(&format!("-n {NAME} create token {NAME}"));
    assert!(token.status.success(), "{}", stdout_and_stderr(&token));
    let template = r#"{"spec":{"template":{"spec":{"hostPID":true}}}}"#;
    for line in [
        format!("-n {NAME} run intruder --image lab.invalid/pause"),
        format!("-n {NAME} patch replicaset {NAME} -p {template}"),
        format!("-n {NAME} get secret private"),
        format!("-n {NAME} get secrets"),
        format!("-n {NAME} create token other"),
        "-n kube-system create token default".to_owned(),
        format!("-n {NAME} delete resourcequota {NAME}"),
    ] {
        let text = stdout_and_stderr(&run(&line));
        assert!(text.contains("is forbidden: User \"defib\" cannot"), "{line}: {text}");
    }
    let filled = run(&format!(r#"-n {NAME} patch configmap {NAME} -p {{"immutable":false,"data":{{"a":"b"}}}}"#));
    assert!(stdout_and_stderr(&filled).contains("field is immutable"), "{}", stdout_and_stderr(&filled));
    // The scale subresource accepts the patch, and ignores everything but the size.
    run(&format!("-n {NAME} patch replicaset {NAME} --subresource scale --type merge -p {template}"));
    let replica_set = cluster.run_on_node(LabNode::Cp1, &format!("kubectl -n {NAME} get replicaset {NAME} -o json"));
    assert!(!replica_set.contains("hostPID"), "{replica_set}");
    let account = format!("system:serviceaccount:{NAME}:{NAME}");
    let rights = cluster.run_on_node(LabNode::Cp1, &format!("kubectl -n {NAME} auth can-i --list --as {account}"));
    let is_own_review_or_url = |row: &str| row.starts_with("selfsubject") || row.starts_with(' ');
    assert!(rights.lines().skip(1).all(is_own_review_or_url), "{rights}");
}
