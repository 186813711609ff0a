//! The daemon repairs nodes over SSH, with the unchanged built-in playbooks.

use std::time::Instant;

use defib_lab::Lab;
use defib_lab::LabNode::{self, Cp1, Cp2, Cp3};
use defib_lab::layout::{HAPROXY_PORT, NETWORK_DEVICE, VIP};

use super::cluster::{KubeadmCluster, TIMEOUT, find_finding};
use super::faults::container_pid_shell_expr;
use super::setup::run_successfully;
use super::ssh_setup::{edit_config, send_request, shell_on_defib_host};
use crate::support::{DaemonProcess, automatic_playbooks, stdout_and_stderr, wait_until};

const ALLOWED_PLAYBOOKS: &str = "    arm: [restart-kubelet, restart-apiserver, restart-containerd, start-haproxy, \
                                 start-keepalived, restart-haproxy, restart-keepalived]\n";
/// Saves the five minutes for which a changed manifest blocks repairs. A change time cannot be set, so a wrapper around
/// `find` hides the manifests that are older than the wrapper.
pub(super) const BACKDATE_MANIFESTS: &str = r#"printf '%s\n' '#!/bin/sh' 'dir=$1; shift' \
    '[ "$dir" != /etc/kubernetes/manifests/ ] || set -- -cnewer "$0" "$@"' 'exec /usr/bin/find "$dir" "$@"' \
    | install /dev/stdin /usr/local/bin/find"#;
pub(super) const KILL_KEEPALIVED: &str =
    "systemctl kill --signal=STOP keepalived; systemctl kill --signal=KILL keepalived";
/// systemd restarts HAProxy until it reaches the start limit.
pub(super) const KILL_HAPROXY: &str =
    "timeout 60 sh -c 'until systemctl -q is-failed haproxy; do systemctl kill --signal=KILL haproxy; sleep 0.2; done'";

pub(super) fn allow_repairs(cluster: &KubeadmCluster) {
    edit_config(cluster, |config| config.replace("\nmode: observe", "\nmode: act") + ALLOWED_PLAYBOOKS);
    backdate_manifests(&cluster.lab);
}

pub(crate) fn backdate_manifests(lab: &Lab) {
    for node in LabNode::CONTROL_PLANES {
        let mut shell = lab.command_on_node(node, "bash");
        shell.args(["-ec", BACKDATE_MANIFESTS]);
        run_successfully(shell);
    }
}

pub(super) fn allow_every_playbook(cluster: &KubeadmCluster) {
    let names = automatic_playbooks();
    allow_repairs(cluster);
    edit_config(cluster, |config| config.replace(ALLOWED_PLAYBOOKS, &format!("    arm-unproven: {names:?}\n")));
}

/// Waits until the journal has a successful run with this result.
pub(super) fn await_repair(cluster: &KubeadmCluster, result: &str) {
    let started = Instant::now();
    wait_until(result, TIMEOUT * 2, || {
        let history = stdout_and_stderr(&cluster.defib_command(&["history", "--output", "json"]).output().unwrap());
        assert!(started.elapsed() < TIMEOUT, "timed out: {result}\n{history}");
        history.contains(result)
    });
    cluster.log(result);
}

/// Waits until the daemon has verified these runs, given as `PLAYBOOK NODE` and sorted, and no others.
pub(super) fn await_verified_runs(cluster: &KubeadmCluster, daemon: &DaemonProcess, expected: &[String]) {
    let output = |command: &str| stdout_and_stderr(&cluster.defib_command(&[command]).output().unwrap());
    let started = Instant::now();
    for count in 1..=expected.len() {
        let deadline = Instant::now() + TIMEOUT;
        wait_until("defib verifies its repair", TIMEOUT * 2, || {
            let runs = daemon.journal_records("run");
            let count_runs = |state: &str| runs.iter().filter(|run| run.raw_body["state"] == state).count();
            let has_failed = count_runs("failed") + count_runs("refused") > 0 || Instant::now() > deadline;
            assert!(!has_failed, "expected {expected:?}\n{}\n{}", output("explain"), output("history"));
            count_runs("recovered") >= count
        });
    }
    assert_eq!(daemon.journaled_actions(), expected);
    cluster.log(&format!("verified {expected:?} after {:.0?}\n{}", started.elapsed(), output("history")));
}

pub(super) fn await_status_containing(cluster: &KubeadmCluster, reason: &str) {
    cluster.await_report(cluster.defib_command(&["status"]), reason, |report| report.to_string().contains(reason));
    cluster.log(&format!("blocked: {reason}"));
}

pub(super) fn keepalived_crashes(cluster: &KubeadmCluster) {
    cluster.run_on_node(Cp3, KILL_KEEPALIVED);
    await_repair(cluster, "keepalived on cp3 is running again");
    cluster.run_on_node(Cp3, "systemctl is-active keepalived");
}

pub(super) fn three_services_fail(cluster: &KubeadmCluster) {
    let etcd_pid = || cluster.run_on_node(Cp2, "pgrep -x etcd");
    let etcd_pid_before = etcd_pid();
    cluster.run_on_node(Cp2, "systemctl kill --kill-who=main --signal=STOP containerd");
    cluster.run_on_node(Cp1, KILL_HAPROXY);
    keepalived_crashes(cluster);
    await_repair(cluster, "HAProxy on cp1 is running again");
    await_repair(cluster, "the container runtime on cp2 is healthy again");
    cluster.run_on_node(Cp2, "crictl ps");
    assert_eq!(etcd_pid(), etcd_pid_before);
    cluster.await_recovery();
}

fn vip_holder(cluster: &KubeadmCluster) -> Option<LabNode> {
    let holds_vip = |node: &LabNode| cluster.run_on_node(*node, "ip -o address").contains(&format!(" {VIP}/"));
    LabNode::CONTROL_PLANES.into_iter().find(holds_vip)
}

/// The defib host stands in for a router that missed a failover and trusts its ARP entry for an hour.
pub(super) fn arp_entry_is_stale(cluster: &KubeadmCluster, daemon: &DaemonProcess) {
    let holder = vip_holder(cluster).unwrap();
    let set_stale_entry = format!(
        "ip ntable change name arp_cache dev {NETWORK_DEVICE} base_reachable 3600000; \
         ip neighbor replace {VIP} lladdr 02:00:00:00:00:99 dev {NETWORK_DEVICE} nud reachable"
    );
    run_successfully(shell_on_defib_host(cluster, &set_stale_entry));
    await_verified_runs(cluster, daemon, &[format!("announce-vip {holder}")]);
    assert_eq!(vip_holder(cluster), Some(holder));
}

/// Freezes HAProxy on the node that holds the VIP. keepalived would move the VIP only after 30 s.
pub(super) fn haproxy_hangs(cluster: &KubeadmCluster, daemon: &DaemonProcess) {
    let holder = vip_holder(cluster).unwrap();
    let old_pid = cluster.run_on_node(holder, "systemctl kill --signal=STOP haproxy; pgrep -o -x haproxy");
    await_repair(cluster, "the load balancer is working again");
    assert_eq!(daemon.journaled_actions(), [format!("restart-haproxy {holder}")]);
    assert_ne!(cluster.run_on_node(holder, "pgrep -o -x haproxy"), old_pid);
    assert_eq!(vip_holder(cluster), Some(holder), "keepalived moved the VIP before the restart had an effect");
}

pub(super) fn keepalived_hangs(cluster: &KubeadmCluster, daemon: &DaemonProcess) {
    freeze_keepalived(cluster);
    await_keepalived_restart(cluster, daemon);
}

/// Connects the kubelets through the VIP, as on worker nodes.
pub(super) fn connect_kubelets_through_vip(cluster: &KubeadmCluster) {
    cluster.run_on_all_nodes(&format!(
        "sed -i 's|server: .*|server: https://{VIP}:{HAPROXY_PORT}|' /etc/kubernetes/kubelet.conf; \
         systemctl restart kubelet"
    ));
}

/// Repairs stay paused until the loss of the VIP has stopped the node leases.
pub(super) fn keepalived_hangs_until_leases_stop(cluster: &KubeadmCluster, daemon: &DaemonProcess) {
    run_successfully(cluster.defib_command(&["pause", "--reason", "the operator is late"]));
    // The daemon counts only leases that it has seen renewed, so wait for three renewals of each.
    let renewals =
        cluster.run_on_node(Cp1, "timeout 120 kubectl -n kube-node-lease get leases --watch-only -o name | sed 9q");
    assert_eq!(renewals.lines().filter(|line| line.starts_with("lease")).count(), 9, "{renewals}");
    freeze_keepalived(cluster);
    cluster.await_report(cluster.defib_command(&["status"]), "the node leases stop", |report| {
        find_finding(report, "node-leases-stopped", "cluster").is_some()
    });
    run_successfully(cluster.defib_command(&["resume"]));
    await_keepalived_restart(cluster, daemon);
}

/// Freezes every keepalived and removes the VIP, so that no node takes it over.
fn freeze_keepalived(cluster: &KubeadmCluster) {
    cluster.run_on_all_nodes("systemctl kill --signal=STOP keepalived");
    cluster.run_on_all_nodes(&format!("ip address flush dev {NETWORK_DEVICE} to {VIP}"));
}

fn await_keepalived_restart(cluster: &KubeadmCluster, daemon: &DaemonProcess) {
    await_repair(cluster, "the VIP is reachable again");
    let actions = daemon.journaled_actions();
    assert!(matches!(&actions[..], [action] if action.starts_with("restart-keepalived ")), "{actions:?}");
    cluster.run_on_all_nodes("systemctl restart keepalived");
}

/// Each sign of maintenance on cp1 begins before the previous one ends. Meanwhile, keepalived on cp2 stays down.
pub(super) fn maintenance_blocks_repairs(cluster: &KubeadmCluster) {
    cluster.run_on_node(Cp1, "systemctl stop keepalived");
    cluster.run_on_node(Cp2, KILL_KEEPALIVED);
    await_status_containing(cluster, "keepalived.service was stopped cleanly");
    let scheduler = "/etc/kubernetes/manifests/kube-scheduler.yaml";
    for (command, reason) in [
        ("kubectl --server https://cp1:6443 cordon cp1", "the node is cordoned"),
        (&format!("systemctl start keepalived; mv {scheduler} ."), "a control plane manifest is missing"),
        (&format!("mv kube-scheduler.yaml {scheduler}"), "a static pod manifest changed recently"),
        // kubeadm waits for its configuration.
        ("mkfifo pipe; systemd-run --unit admin kubeadm upgrade plan --config /root/pipe", "kubeadm, etcdutl or a"),
    ] {
        cluster.run_on_node(Cp1, command);
        await_status_containing(cluster, reason);
    }
    cluster.run_on_node(Cp2, "systemctl is-failed keepalived");
    cluster.retry_on_node(Cp1, "kubectl uncordon cp1");
    cluster.run_on_node(Cp1, &format!("{BACKDATE_MANIFESTS}; systemctl stop admin"));
    await_repair(cluster, "keepalived on cp2 is running again");
}

pub(super) fn apiserver_hangs(cluster: &KubeadmCluster) {
    cluster.run_on_node(Cp3, &format!("kill -STOP {}", container_pid_shell_expr("kube-apiserver")));
    await_repair(cluster, "the API server on cp3 is ready again");
}

/// Kills every API server until its backoff is at least 160 s.
pub(super) fn back_off_outlives_cause(cluster: &KubeadmCluster, daemon: &DaemonProcess) {
    run_successfully(cluster.defib_command(&["pause", "--reason", "the cause has not ended"]));
    cluster
        .run_on_all_nodes("systemd-run --unit killer sh -c 'while sleep 0.5; do pkill -KILL -x kube-apiserver; done'");
    cluster
        .retry_on_node(Cp1, "journalctl -u kubelet -n 200 | grep -E 'back-off (2m40|5m).* container=kube-apiserver'");
    // `pod-settled` passes five minutes after the daemon first saw the pod.
    cluster.await_report(cluster.defib_command(&["status"]), "only the pause blocks the repair", |report| {
        let is_only_paused = |decision: &serde_json::Value| {
            decision["playbook"] == "restart-kubelet"
                // `holds` lists the checks that block the repair.
                && decision["holds"].as_array().unwrap().len() == 1
        };
        report["decisions"].as_array().into_iter().flatten().any(is_only_paused)
    });
    cluster.run_on_all_nodes("systemctl stop killer");
    let resumed_at = Instant::now();
    run_successfully(cluster.defib_command(&["resume"]));
    // defib may choose any of the nodes.
    cluster.retry_on_node(Cp1, "for node in cp1 cp2 cp3; do curl -skf https://$node:6443/readyz && exit; done");
    cluster.log(&format!("an API server was ready {:.1?} after the cause ended", resumed_at.elapsed()));
    wait_until("defib verifies its repair", TIMEOUT, || daemon.has_successful_repair());
    let actions = daemon.journaled_actions();
    assert!(matches!(&actions[..], [action] if action.starts_with("restart-kubelet ")), "{actions:?}");
}

/// Tests only the request, and leaves cp3 off. A playbook could not verify the reboot, because the lab's nodes report
/// the host's boot time.
pub(super) fn reboot_request_shuts_node_down(cluster: &KubeadmCluster) {
    cluster.run_on_node(Cp3, "systemctl is-active kubelet");
    cluster.log(&send_request(cluster, "operator", Cp3, "reboot"));
    wait_until("systemd on cp3 exits", TIMEOUT, || !cluster.run_on_node_unchecked(Cp3, "true").status.success());
}
