//! `defib node install` and `uninstall`, and what the installed keys can and cannot do.
//!
//! The cluster state `well` means healthy.

use std::path::Path;
use std::process::Command;

use defib_harness::exit_codes::EXIT_ERROR;
use defib_lab::LabNode::{self, Cp1, Cp2, Cp3};

use super::cluster::{KubeadmCluster, find_finding};
use super::setup::run_successfully;
use crate::support::stdout_and_stderr;

/// The nodes see the host's `/proc/stat`, whose CPU steal is no fault of the cluster.
pub(super) const IGNORE_HOST_STEAL: &str =
    "thresholds: { host-starved: { raised-from-percent: 100, clear-below-percent: 100 } }\n";
const PRINT_GRANTS: &str = "cat /etc/sudoers.d/defib-node $(find /etc/defib-node -name authorized_keys)";
pub(super) const PRINT_LEFTOVERS: &str =
    "grep defib /etc/passwd /etc/group || true; find /etc /usr/local /opt -name '*defib*'";

pub(super) fn shell_on_defib_host(cluster: &KubeadmCluster, line: &str) -> Command {
    let mut command = cluster.command_on_defib_host(Path::new("bash"));
    command.args(["-ec", line]);
    command
}

pub(super) fn run_defib_node_subcommand(cluster: &KubeadmCluster, arguments: &[&str]) {
    let arguments = [&["node"], arguments, &["--yes", "--user", "admin", "--ssh-config", "admin-config"]].concat();
    cluster.log(&run_successfully(cluster.defib_command(&arguments)));
}

pub(super) fn edit_config(cluster: &KubeadmCluster, edit: impl FnOnce(String) -> String) {
    let file = cluster.home.join("defib.yaml");
    std::fs::write(&file, edit(std::fs::read_to_string(&file).unwrap())).unwrap();
}

/// Sends one request to the node script, and returns the response. sshd must ignore the requested command.
pub(super) fn send_request(cluster: &KubeadmCluster, role: &str, node: LabNode, request: &str) -> String {
    let user = if role == "operator" { "defib-node-operator" } else { "defib-node" };
    let line = format!(
        "printf %-64s 'T {request}' | ssh -F admin-config -i ssh/*-{role} {user}@{} 'touch /tmp/x'",
        node.address()
    );
    String::from_utf8(shell_on_defib_host(cluster, &line).output().unwrap().stdout).unwrap()
}

pub(super) fn install(cluster: &KubeadmCluster) {
    install_reader_key(cluster);
    install_operator_key(cluster);
}

/// Creates an administrator with sudo, whose SSH configuration is `admin-config`.
pub(super) fn create_administrator(cluster: &KubeadmCluster) {
    let create_admin_key = "ssh-keygen -q -t ed25519 -N '' -f admin; cat admin.pub; printf '%s\n' 'IdentityFile admin' \
                            'UserKnownHostsFile admin-hosts' 'StrictHostKeyChecking accept-new' > admin-config";
    let key = run_successfully(shell_on_defib_host(cluster, create_admin_key));
    cluster.run_on_all_nodes(&format!(
        "useradd -m admin; mkdir ~admin/.ssh; echo '{key}' > ~admin/.ssh/authorized_keys; \
         echo 'admin ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/admin"
    ));
}

/// The administrator runs the command from the manual.
pub(super) fn install_reader_key(cluster: &KubeadmCluster) {
    create_administrator(cluster);
    edit_config(cluster, |config| format!("{IGNORE_HOST_STEAL}{config}"));
    run_defib_node_subcommand(cluster, &["install", "--etcd"]);
    let grants = cluster.run_on_node(Cp2, PRINT_GRANTS);
    assert!(!grants.contains("operator"), "{grants}");
}

pub(super) fn install_operator_key(cluster: &KubeadmCluster) {
    run_defib_node_subcommand(cluster, &["install", "--operator"]);
    let grants = cluster.run_on_node(Cp2, PRINT_GRANTS);
    assert_eq!(grants.matches("defib-node operator").count(), 2, "{grants}");

    let response = send_request(cluster, "reader", Cp1, "restart haproxy.service");
    assert!(response.ends_with("this key is read-only\n\nT end 77\n"), "{response}");
    cluster.run_on_node(Cp1, "test ! -e /tmp/x");
    await_node_access(cluster);
}

pub(super) fn revoke_operator_key(cluster: &KubeadmCluster) {
    run_successfully(shell_on_defib_host(cluster, r#"sed -i 's/, operator-key: "[^"]*"//' defib.yaml"#));
    run_defib_node_subcommand(cluster, &["install"]);
    assert_eq!(send_request(cluster, "operator", Cp2, "version"), "");
    let response = send_request(cluster, "reader", Cp2, "version");
    assert!(response.contains("role=reader"), "{response}");
}

/// Leaves cp2 with another hostname.
pub(super) fn new_hostname_needs_new_installation(cluster: &KubeadmCluster) {
    cluster.run_on_node(Cp2, "hostname renamed");
    cluster.await_report(cluster.defib_command(&["check"]), "cp2 is rejected", |report| {
        find_finding(report, "ssh-failing", "cp2").is_some_and(|finding| finding.to_string().contains("not cp2"))
    });
    run_defib_node_subcommand(cluster, &["install"]);
    await_node_access(cluster);
}

fn await_node_access(cluster: &KubeadmCluster) {
    cluster.await_report(cluster.defib_command(&["check"]), "every node can be inspected", |report| {
        (report["state"] == "well" || report["state"] == "risk")
            && LabNode::CONTROL_PLANES.iter().all(|node| find_finding(report, "ssh-failing", node.name()).is_none())
    });
}

/// Waits until the daemon can evaluate every finding that is worse than a risk.
pub(super) fn await_every_layer_monitored(cluster: &KubeadmCluster) {
    let report = cluster.await_report(cluster.defib_command(&["status"]), "every layer is monitored", |report| {
        let is_minor = |finding: &serde_json::Value| finding["class"] == "risk" || finding["class"] == "advice";
        report["unknown"].as_array().is_some_and(|unevaluated| unevaluated.iter().all(is_minor))
    });
    let summary = report["sentence"].to_string();
    assert!(!summary.contains("not monitored"), "{summary}");
    cluster.log(&summary);
}

pub(super) fn uninstall(cluster: &KubeadmCluster) {
    run_defib_node_subcommand(cluster, &["uninstall"]);
    for node in LabNode::CONTROL_PLANES {
        assert_eq!(cluster.run_on_node(node, PRINT_LEFTOVERS), "");
    }
    assert!(!std::fs::read_to_string(cluster.home.join("defib.yaml")).unwrap().contains("reader-key"));
}

/// Waits until `ssh-failing` has these reasons on cp1, cp2 and cp3, and nothing is worse than a risk.
fn await_ssh_failures(cluster: &KubeadmCluster, command: &str, reasons: [&str; 3]) {
    cluster.await_report(cluster.defib_command(&[command]), "a reason for each node", |report| {
        let has_reason = |(node, reason): (LabNode, &str)| {
            find_finding(report, "ssh-failing", node.name()).is_some_and(|finding| finding.to_string().contains(reason))
        };
        report["state"] == "risk" && LabNode::CONTROL_PLANES.into_iter().zip(reasons).all(has_reason)
    });
    cluster.log(&stdout_and_stderr(&cluster.defib_command(&[command]).output().unwrap()));
}

/// Checks that a new daemon reports these SSH failures, opens no incident and takes no action.
fn assert_daemon_only_reports(cluster: &KubeadmCluster, reasons: [&str; 3]) {
    cluster.with_new_daemon(|daemon| {
        await_ssh_failures(cluster, "status", reasons);
        assert_eq!((daemon.journal_records("incident").len(), daemon.journaled_action_count()), (0, 0));
    });
}

/// Alters the node script to simulate each problem.
pub(super) fn bad_responses_are_only_a_risk(cluster: &KubeadmCluster) {
    let hangs = ("2i exec sleep 100", "timed out");
    let sends_a_gigabyte = ("2i exec head -c 1G /dev/zero", "response too large");
    let has_wrong_name = ("s/$(uname -n)/clone/", "reports the hostname clone, not cp3");
    let lacks_systemd = ("s,/run/systemd/system,/missing,", "systemd is not running");
    let lacks_crictl = ("s/crictl/no-crictl/g", "crictl is not installed");
    let prints_only_a_banner = ("2i echo Password change required >&2; exit 1", "Password change required");
    let has_name_of_cp1 = ("s/$(uname -n)/cp1/", "reports the hostname cp1, not cp3");
    for problems in [
        [hangs, sends_a_gigabyte, has_wrong_name],
        [lacks_systemd, lacks_crictl, prints_only_a_banner],
        [prints_only_a_banner, lacks_systemd, has_name_of_cp1],
    ] {
        for (node, (edit, _)) in LabNode::CONTROL_PLANES.into_iter().zip(problems) {
            cluster.run_on_node(node, &format!("sed -i '{edit}' /usr/local/sbin/defib-node"));
        }
        assert_daemon_only_reports(cluster, problems.map(|(_, reason)| reason));
        run_defib_node_subcommand(cluster, &["install"]);
    }
}

/// Each node has another problem. None is a fault of the cluster, and a new installation fixes all three.
pub(super) fn broken_access_is_only_a_risk(cluster: &KubeadmCluster) {
    cluster.run_on_node(Cp1, "rm /etc/ssh/ssh_host_*; systemctl restart ssh");
    cluster.run_on_node(Cp2, "sed -i s/protocol=3/protocol=2/ /usr/local/sbin/defib-node");
    cluster.run_on_node(Cp3, "rm /etc/sudoers.d/defib-node");
    let reasons = ["host key is unknown or has changed", "another version", "sudo: "];
    await_ssh_failures(cluster, "check", reasons);
    assert_daemon_only_reports(cluster, reasons);
    std::fs::remove_file(cluster.home.join("admin-hosts")).unwrap();
    run_defib_node_subcommand(cluster, &["install"]);

    // The printed script restores the access, too.
    cluster.run_on_node(Cp3, "rm /etc/sudoers.d/defib-node /usr/local/sbin/defib-node");
    let run_printed_script =
        format!("defib node install --print | ssh -F admin-config admin@{} sudo sh", Cp3.address());
    run_successfully(shell_on_defib_host(cluster, &run_printed_script));
    let response = send_request(cluster, "reader", Cp3, "version");
    assert!(response.contains("role=reader"), "{response}");
    await_node_access(cluster);

    let other_installation = "mkdir other; cp defib.yaml other; \
                              defib -c other/defib.yaml node install --yes --user admin --ssh-config admin-config";
    let output = shell_on_defib_host(cluster, other_installation).output().unwrap();
    let text = stdout_and_stderr(&output);
    assert!(output.status.code() == Some(EXIT_ERROR) && text.contains("keys of another defib installation"), "{text}");
}
