//! Nodes that differ from the lab's default, and the boundary between the reader and the operator key.

use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;

use defib_harness::exit_codes::{EXIT_ERROR, EXIT_NOT_RECOVERED};
use defib_lab::LabNode::{Cp1, Cp2, Cp3};

use super::cluster::{KubeadmCluster, find_finding};
use super::recover_on_terminal::{OperatorBehavior, assert_recovers, recover};
use super::setup::run_successfully;
use super::ssh_certificates::EXPIRE_CERTIFICATES;
use super::ssh_repairs;
use super::ssh_setup::{self, PRINT_LEFTOVERS, run_defib_node_subcommand, send_request, shell_on_defib_host};
use crate::support::stdout_and_stderr;

/// Restores the layout of an older installation.
const MERGE_USERS: &str = "cd /etc/defib-node; cat operator/.ssh/authorized_keys >> .ssh/authorized_keys; \
                           rm -r operator; userdel --force defib-node-operator; \
                           sed -i 's/^defib-node-operator /defib-node /' /etc/sudoers.d/defib-node";
const START_CONTAINER_WITH_SAME_UID: &str =
    "systemd-run unshare --pid --ipc --fork --setuid $(id -u defib-node) sleep infinity";
/// Has kube-vip's name and volume, and runs the pause image.
const START_FAKE_KUBE_VIP: &str = r#"
    printf '%s\n' 'apiVersion: v1' 'kind: Pod' 'metadata: { name: kube-vip, namespace: kube-system }' 'spec:' \
      '  hostNetwork: true' '  volumes: [{ name: config, hostPath: { path: /etc/kubernetes/admin.conf } }]' \
      '  containers:' '  - name: kube-vip' '    volumeMounts: [{ name: config, mountPath: /config }]' \
      "    image: $(sed -n 's/^sandbox_image = //p' /etc/containerd/config.toml)" > kube-vip.yaml
    mv kube-vip.yaml /etc/kubernetes/manifests/"#;
const PRINT_KUBE_VIP_ID: &str = "crictl ps -q --name '^kube-vip$' | grep .";

fn assert_ends_operator_session(cluster: &KubeadmCluster, user: &str, change: impl FnOnce()) {
    let line = format!("exec ssh -F admin-config -i ssh/*-operator {user}@{} false", Cp2.address());
    let mut ssh = shell_on_defib_host(cluster, &line).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut stdin = ssh.stdin.take().unwrap();
    let mut lines = BufReader::new(ssh.stdout.take().unwrap()).lines().map(Result::unwrap);
    let mut responds = || {
        let is_sent = stdin.write_all(format!("{:64}", "T version").as_bytes()).is_ok();
        is_sent && lines.any(|line| line == "role=operator")
    };
    assert!(responds());
    change();
    assert!(!responds());
    ssh.wait().unwrap();
}

pub(super) fn single_user_works_until_it_is_upgraded(cluster: &KubeadmCluster) {
    cluster.run_on_all_nodes(MERGE_USERS);
    ssh_repairs::allow_repairs(cluster);
    cluster.with_new_daemon(|_| ssh_repairs::keepalived_crashes(cluster));
    cluster.run_on_node(Cp2, START_CONTAINER_WITH_SAME_UID);
    cluster.retry_on_node(Cp2, "pgrep -u defib-node -fx 'sleep infinity'");
    assert_ends_operator_session(cluster, "defib-node", || run_defib_node_subcommand(cluster, &["install"]));
    cluster.run_on_node(Cp2, "pkill -KILL -u defib-node -fx 'sleep infinity'");
    cluster.with_new_daemon(|_| ssh_repairs::keepalived_crashes(cluster));
    assert_ends_operator_session(cluster, "defib-node-operator", || ssh_setup::revoke_operator_key(cluster));
    cluster.run_on_node(Cp2, "! grep -r operator /etc/passwd /etc/sudoers.d/defib-node /etc/defib-node | grep defib");
    ssh_setup::install_operator_key(cluster);
}

/// Like a session recorder, sshd runs the requested command instead of the key's.
pub(super) fn reader_key_stays_read_only_with_force_command(cluster: &KubeadmCluster) {
    let file = "/etc/ssh/sshd_config.d/recorder.conf";
    let enable = format!(r#"echo 'ForceCommand sh -c "$SSH_ORIGINAL_COMMAND"' > {file}; systemctl restart ssh"#);
    cluster.run_on_node(Cp1, &enable);
    for (role, is_allowed) in [("reader", true), ("operator", false)] {
        let script = format!("sudo -n /usr/local/sbin/defib-node {role}");
        let line = format!("ssh -n -F admin-config -i ssh/*-reader defib-node@{} {script}", Cp1.address());
        let output = shell_on_defib_host(cluster, &line).output().unwrap();
        assert_eq!(output.status.success(), is_allowed, "{}", stdout_and_stderr(&output));
    }
    cluster.run_on_node(Cp1, &format!("rm {file}; systemctl restart ssh"));
}

pub(super) fn etcd_disk_at_another_path_is_monitored(cluster: &KubeadmCluster) {
    let dir = "/var/lib/rancher/k3s/server/db/etcd";
    cluster.run_on_node(Cp1, &format!("mkdir -p {dir}; mount -t tmpfs -o size=1M disk {dir}; fallocate -l 1M {dir}/f"));
    cluster.await_report(cluster.defib_command(&["check"]), "the disk is full", |report| {
        find_finding(report, "machine-disk-full", "cp1").is_some_and(|finding| finding.to_string().contains(dir))
    });
    cluster.run_on_node(Cp1, &format!("umount {dir}; rm -r /var/lib/rancher"));
}

/// Ends without a VIP.
pub(super) fn renewals_restart_kube_vip(cluster: &KubeadmCluster) {
    let assert_restarts = |renew: &dyn Fn()| {
        cluster.retry_on_node(Cp3, PRINT_KUBE_VIP_ID);
        let old_id = cluster.run_on_node(Cp3, PRINT_KUBE_VIP_ID);
        renew();
        cluster.retry_on_node(Cp3, &format!("{PRINT_KUBE_VIP_ID} | grep -v {old_id}"));
    };
    cluster.run_on_node(Cp3, START_FAKE_KUBE_VIP);
    assert_restarts(&|| {
        let response = send_request(cluster, "operator", Cp3, "renew-certificates");
        assert!(response.ends_with("T end 0\n"), "{response}");
    });
    cluster.run_on_node(Cp3, EXPIRE_CERTIFICATES);
    assert_restarts(&|| drop(assert_recovers(cluster, "--reissue-certificates", "restart kube-vip")));

    cluster.run_on_all_nodes("systemctl stop keepalived");
    cluster.run_on_node(Cp3, EXPIRE_CERTIFICATES);
    let (code, screen) = recover(cluster, "--reissue-certificates --wait 20s", OperatorBehavior::Confirms);
    assert!(code == EXIT_NOT_RECOVERED && screen.contains("no API server is ready at the VIP"), "{screen}");
    cluster.run_on_node(Cp3, "rm /etc/kubernetes/tmp/defib-certificates-*");
}

/// cp1 has a read-only `/usr/local`, as on Flatcar. On cp2, `visudo` rejects `requiretty`, as sudo-rs does.
pub(super) fn installs_completely_or_not_at_all(cluster: &KubeadmCluster) {
    let install_visudo = |node, rejected: &str| {
        let script = format!(r#"#!/bin/sh\n! grep -q {rejected} "$3" || {{ echo unknown setting; exit 1; }}\n"#);
        cluster.run_on_node(node, &format!("printf '{script}' | install /dev/stdin /usr/local/sbin/visudo"));
    };
    cluster.run_on_node(Cp3, MERGE_USERS);
    ssh_setup::uninstall(cluster);
    cluster.run_on_node(Cp1, "mount --bind -o ro /usr/local /usr/local");
    install_visudo(Cp2, "requiretty");
    install_visudo(Cp3, "NOPASSWD");
    // Only the nodes' names have a user.
    let aliases = [Cp1, Cp2, Cp3].map(|node| format!("'Host {node}' 'HostName {}' 'User admin'", node.address()));
    let write_config =
        format!("cp admin-config aliases; printf '%s\n' 'RemoteCommand tmux' {} >> aliases", aliases.join(" "));
    run_successfully(shell_on_defib_host(cluster, &write_config));
    let install = ["node", "install", "--operator", "--config-backup", "--yes", "--ssh-config", "aliases"];
    let output = cluster.defib_command(&install).output().unwrap();
    let text = stdout_and_stderr(&output);
    assert!(output.status.code() == Some(EXIT_ERROR) && !text.contains("passwordless sudo"), "{text}");
    for expected in ["cp1: defib can log in", "cp2: defib can log in", "cp3: visudo rejects defib's rules (unknown"] {
        assert!(text.contains(expected), "{text}");
    }
    assert_eq!(cluster.run_on_node(Cp3, PRINT_LEFTOVERS), "");
    cluster.run_on_node(Cp1, "test -x /opt/bin/defib-node; systemctl start defib-config-backup");
    ssh_setup::uninstall(cluster);
}
