//! A new user's first steps on a healthy cluster.
//!
//! `await_report` repeats a defib command until its JSON report satisfies a condition.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use defib_harness::assert_time_limit_if_enabled;
use defib_lab::LabNode;
use defib_lab::layout::VIP;
use serde_json::{Value, json};

use super::cluster::KubeadmCluster;
pub(super) use crate::support::run_successfully;
use crate::support::{DaemonProcess, stdout_and_stderr};

pub(super) fn is_healthy(report: &Value) -> bool {
    report["state"] == "well"
}

pub(super) fn check_with_admin_kubeconfig(cluster: &KubeadmCluster) {
    // An API server that has just started on a busy machine really is slow.
    let report = cluster.await_report(cluster.defib_with_admin_kubeconfig(&["check"]), "healthy", is_healthy);
    assert_eq!(report["nodes"], json!(["cp1", "cp2", "cp3"]));

    // A user's first run has no cached nodes.
    let mut first_check = cluster.defib_with_admin_kubeconfig(&["check"]);
    first_check.env("XDG_CACHE_HOME", cluster.home.join("empty-cache"));
    let started = Instant::now();
    let text = run_successfully(first_check);
    let took = started.elapsed();
    cluster.log(&format!("`defib check` with admin.conf took {took:.1?}\n{text}"));
    let is_only_slow = text.contains("! AT RISK") && text.contains("slow");
    assert!(text.contains("✓ HEALTHY") || is_only_slow, "{text}");
    assert_time_limit_if_enabled(took, Duration::from_secs(5));

    let audit = run_successfully(cluster.defib_with_admin_kubeconfig(&["audit"]));
    cluster.log(&audit);
    assert!(audit.contains("kubernetes") && !audit.contains("talosctl"), "{audit}");
}

pub(super) fn init_creates_read_only_credential(cluster: &KubeadmCluster) {
    let mut init = cluster.defib_command(&["init", "--yes"]);
    init.env("KUBECONFIG", cluster.lab.layout().kubeconfig_file());
    let text = run_successfully(init);
    cluster.log(&text);
    assert!(text.contains("expires on") && text.contains("defib node install"), "{text}");

    for namespace in ["default", "kube-system", "kube-node-lease"] {
        let permissions = run_successfully(kubectl_as_defib(cluster, &["auth", "can-i", "--list", "-n", namespace]));
        assert!(permissions.lines().any(|row| row.starts_with("nodes ")), "{permissions}");
        // Every authenticated user may create the reviews of its own identity and rights.
        for row in permissions.lines().skip(1).filter(|row| !row.starts_with("selfsubject")) {
            let verbs = row.rsplit_once('[').unwrap().1.trim_end().trim_end_matches(']');
            assert!(verbs.split(' ').all(|verb| ["get", "list"].contains(&verb)), "{permissions}");
            assert!(
                !row.starts_with("secrets") && !row.starts_with('*') && !row.starts_with("nodes/"),
                "{permissions}"
            );
        }
    }
    let secrets = kubectl_as_defib(cluster, &["get", "secrets", "-n", "kube-system"]).output().unwrap();
    assert!(stdout_and_stderr(&secrets).contains("Forbidden"), "{}", stdout_and_stderr(&secrets));
}

pub(super) fn kubectl_as_defib(cluster: &KubeadmCluster, arguments: &[&str]) -> Command {
    let mut command = cluster.command_on_defib_host(Path::new("kubectl"));
    command
        .arg(format!("--server=https://{VIP}:{}", cluster.lab.layout().endpoint_port()))
        .arg("--certificate-authority=pki/kubernetes-ca.crt");
    command.args(["--client-certificate=pki/kubernetes.crt", "--client-key=pki/kubernetes.key"]).args(arguments);
    command
}

/// Runs the daemon with the unchanged files of `defib init`.
pub(super) fn start_healthy_daemon(cluster: &KubeadmCluster) -> DaemonProcess {
    let daemon = cluster.spawn_daemon();
    let report = cluster.await_report(cluster.defib_command(&["status"]), "healthy", is_healthy);
    assert_eq!(report["nodes"], json!(["cp1", "cp2", "cp3"]));
    assert_eq!(report["vip"], format!("{VIP}:{}", cluster.lab.layout().endpoint_port()));
    cluster.log("the daemon reports a healthy cluster");
    daemon
}

pub(super) fn renew_credential(cluster: &KubeadmCluster) {
    let certificate = || std::fs::read(cluster.home.join("pki/kubernetes.crt")).unwrap();
    let old_certificate = certificate();
    let mut renew = cluster.defib_command(&["credentials", "renew"]);
    renew.env("KUBECONFIG", cluster.lab.layout().kubeconfig_file());
    cluster.log(&run_successfully(renew));
    assert!(certificate() != old_certificate, "the certificate is unchanged");
    run_successfully(kubectl_as_defib(cluster, &["get", "nodes"]));
    for command in ["check", "status"] {
        cluster.await_report(cluster.defib_command(&[command]), "healthy with the new certificate", is_healthy);
    }
    let requests = cluster.run_on_node(LabNode::Cp1, "kubectl get certificatesigningrequests --output name");
    assert!(!requests.contains("defib"), "{requests}");
}
