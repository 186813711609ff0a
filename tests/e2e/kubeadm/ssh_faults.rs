//! With SSH access, the first screen of `defib check` and of `defib status` shows the real cause of a node's fault.

use defib_lab::LabNode::{self, Cp1, Cp2, Cp3};
use defib_lab::layout::DEFIB_HOST_ADDRESS;

use super::cluster::{KubeadmCluster, TIMEOUT, find_finding, is_finding};
use super::faults::{container_pid_shell_expr, edit_manifest, restore_manifest};
use super::slow_faults::{DEFINE_ETCDCTL_FUNCTION, ENABLE_SWAP, issue_short_lived_certificates, move_etcd_leader};
use super::ssh_setup::{edit_config, send_request};
use crate::support::{stdout_and_stderr, wait_until};

const SCREEN_LINES: usize = 24;
/// Each entry has a node, the unit that is stopped on it, and the expected finding.
const STOPPED_SERVICES: [(LabNode, &str, &str); 2] =
    [(Cp2, "kubelet", "kubelet-down"), (Cp3, "containerd", "runtime-unhealthy")];

/// Waits until the daemon and `check` both name this root cause, and their first screens contain `cause`.
fn await_cause(cluster: &KubeadmCluster, finding: &str, node: &str, cause: &str) {
    for command in ["status", "check"] {
        await_cause_in(cluster, command, finding, node, cause);
    }
}

fn await_cause_in(cluster: &KubeadmCluster, command: &str, finding: &str, node: &str, cause: &str) {
    cluster.await_report(cluster.defib_command(&[command]), finding, |report| {
        // Among nodes with the same fault, the daemon names the one that it noticed first.
        let is_root_on_peer = command == "status" && report["root"]["finding"] == finding;
        is_finding(&report["root"], finding, node) || is_root_on_peer && find_finding(report, finding, node).is_some()
    });
    wait_until(&format!("the first screen of {command} shows {cause:?}"), TIMEOUT, || {
        let text = stdout_and_stderr(&cluster.defib_command(&[command]).output().unwrap());
        cluster.log(&format!("defib {command}\n{text}"));
        Vec::from_iter(text.lines().take(SCREEN_LINES).flat_map(str::split_whitespace)).join(" ").contains(cause)
    });
}

/// Each of these faults shows only at a later restart or expiry. No component loads the expired files.
pub(super) fn swap_and_certificate_files_are_risks(cluster: &KubeadmCluster) {
    let kubeconfig = "/etc/kubernetes/backup.conf";
    let kubelet_certificate = "/var/lib/kubelet/pki/kubelet-server-current.pem";
    let self_signed = "/var/lib/kubelet/pki/kubelet.crt";
    cluster.run_on_node(
        Cp2,
        &format!(
            "openssl req -new -newkey ed25519 -nodes -subj /CN=expired -keyout expired.key -out expired.csr; \
             openssl x509 -req -in expired.csr -key expired.key -days -1 -out {kubelet_certificate}; \
             mv {self_signed} kubelet.crt; cp {kubelet_certificate} {self_signed}; \
             echo \"    client-certificate-data: $(base64 -w 0 {kubelet_certificate})\" > {kubeconfig}; {ENABLE_SWAP}"
        ),
    );
    let expected = [
        ("unmanaged-certificate-expiring", kubeconfig),
        ("kubelet-certificate-expiring", kubelet_certificate),
        ("kubelet-self-signed-certificate-expiring", self_signed),
        ("swap-enabled", "failSwapOn"),
    ];
    cluster.await_report(cluster.defib_command(&["check"]), "four findings, only on cp2", |report| {
        expected.iter().all(|(name, text)| {
            find_finding(report, name, "cp2").is_some_and(|finding| finding.to_string().contains(text))
                && find_finding(report, name, "cp1").is_none()
        })
    });
    cluster.run_on_node(Cp2, &format!("mv kubelet.crt {self_signed}"));
    cluster.run_on_node(Cp2, &format!("rm {kubeconfig} {kubelet_certificate}; cat no-swaps > /etc/lab-swaps"));
}

/// The API servers keep running, so only node access shows these faults.
pub(super) fn services_stop_but_api_stays_up(cluster: &KubeadmCluster) {
    stop_each_service(cluster, "true");
}

/// Without containerd, nothing reads etcd's log. Once the pipe is full, etcd blocks when it logs the next election.
pub(super) fn stopped_runtime_blocks_etcd(cluster: &KubeadmCluster) {
    move_etcd_leader(cluster, Cp1, &LabNode::CONTROL_PLANES);
    cluster.run_on_node(Cp3, "systemctl stop containerd");
    wait_until("etcd's log pipe is full", TIMEOUT, || {
        // etcd logs each failed TLS handshake.
        cluster.run_on_node(Cp3, "for _ in $(seq 100); do echo plaintext > /dev/tcp/127.0.0.1/2379; done");
        cluster.run_on_node(Cp3, "cat /proc/$(pgrep -x etcd)/task/*/wchan").contains("pipe_write")
    });
    move_etcd_leader(cluster, Cp2, &[Cp1, Cp2]);
    for command in ["status", "check"] {
        cluster.await_report(cluster.defib_command(&[command]), "the runtime explains the blocked etcd", |report| {
            ["etcd-member-hung", "etcd-member-cut-off"].iter().any(|name| find_finding(report, name, "cp3").is_some())
                && is_finding(&report["root"], "runtime-unhealthy", "cp3")
                && report["incidents"].as_array().is_some_and(|incidents| incidents.len() == 1)
        });
    }
    await_cause(cluster, "runtime-unhealthy", "cp3", "containerd.service as stopped");
    cluster.run_on_node(Cp3, "systemctl start containerd");
    cluster.await_recovery();
}

/// A firewall drops the API servers' responses to defib. Lease renewals block a restart until the servers really hang.
pub(super) fn dropped_responses_block_restart(cluster: &KubeadmCluster) {
    // Port 8443 is the VIP's. Connections still open, so the servers appear hung.
    let rule = format!("OUTPUT -d {DEFIB_HOST_ADDRESS} -p tcp --sport $port ! --tcp-flags SYN SYN -j DROP");
    let change_rules = |operation, ports| format!("for port in {ports}; do iptables {operation} {rule}; done");
    let await_lease_blocker = |goal, is_expected| {
        cluster.await_report(cluster.defib_command(&["status"]), goal, |report| {
            find_finding(report, "apiserver-hung", "cp1").is_some()
                && ["may be serving other clients", "However, kubelets are still renewing their leases"]
                    .iter()
                    .all(|text| report.to_string().contains(text) == is_expected)
        });
        cluster.log(goal);
    };
    cluster.run_on_all_nodes(&change_rules("--insert", "6443"));
    for command in ["status", "check"] {
        cluster.await_report(cluster.defib_command(&[command]), "the VIP shows that the API works", |report| {
            report.to_string().contains("the API is ready at the VIP")
        });
    }
    cluster.run_on_all_nodes(&change_rules("--insert", "8443"));
    await_lease_blocker("the leases block the restart", true);
    cluster.run_on_all_nodes(&format!("kill -STOP {}", container_pid_shell_expr("kube-apiserver")));
    await_lease_blocker("the leases no longer block the restart", false);
    cluster.run_on_all_nodes(&change_rules("--delete", "6443 8443"));
    cluster.run_on_all_nodes(&format!("kill -CONT {}", container_pid_shell_expr("kube-apiserver")));
    cluster.await_recovery();
}

/// Runs `then` on the node after each stop.
fn stop_each_service(cluster: &KubeadmCluster, then: &str) {
    for (node, unit, finding) in STOPPED_SERVICES {
        cluster.run_on_node(node, &format!("systemctl stop {unit}; {then}"));
        await_cause(cluster, finding, node.name(), &format!("{unit}.service as stopped"));
        cluster.run_on_node(node, &format!("systemctl start {unit}"));
        cluster.await_recovery();
    }
}

pub(super) fn services_stop(cluster: &KubeadmCluster) {
    stop_each_service(cluster, "pkill -KILL -x kube-apiserver");
    for unit in ["haproxy", "keepalived"] {
        // First only on the node that holds the VIP.
        cluster.run_on_node(Cp1, &format!("systemctl stop {unit}"));
        await_cause(cluster, &format!("{unit}-down"), "cp1", &format!("{unit}.service as stopped"));
        cluster.run_on_all_nodes(&format!("systemctl stop {unit}"));
        cluster.await_report(cluster.defib_command(&["status"]), "an outage", |report| report["state"] == "outage");
        await_cause(cluster, &format!("{unit}-down"), "cp1", &format!("{unit}.service as stopped"));
        cluster.run_on_all_nodes(&format!("systemctl start {unit}"));
        cluster.await_recovery();
    }
}

pub(super) fn kubelets_fail_to_start(cluster: &KubeadmCluster) {
    cluster.run_on_node(
        Cp2,
        "echo KUBELET_EXTRA_ARGS=--network-plugin=cni > /etc/default/kubelet; systemctl restart kubelet",
    );
    await_cause(cluster, "kubelet-down", "cp2", "unknown flag: --network-plugin");
    await_cause(cluster, "kubelet-down", "cp2", "automatic restarts");
    cluster.run_on_node(Cp2, "rm /etc/default/kubelet; systemctl restart kubelet");

    cluster.run_on_node(Cp3, ENABLE_SWAP);
    cluster.lab.reboot_node(Cp3).unwrap();
    await_cause(cluster, "kubelet-down", "cp3", "running with swap on is not supported");
    cluster.run_on_node(Cp3, "cat no-swaps > /etc/lab-swaps; systemctl restart kubelet");
    cluster.await_recovery();
}

pub(super) fn manifest_has_typos(cluster: &KubeadmCluster) {
    edit_manifest(cluster, Cp2, "kube-apiserver", "s/--allow-privileged/--allow-priviledged/");
    await_cause(cluster, "apiserver-crash-looping", "cp2", "unknown flag: --allow-priviledged");
    cluster.run_on_node(
        Cp2,
        "sed -i 's/^ \\( *- --allow-priviledged\\)/\\1/' /etc/kubernetes/manifests/kube-apiserver.yaml",
    );
    await_cause(cluster, "apiserver-down", "cp2", "cannot parse the API server manifest");
    restore_manifest(cluster, Cp2, "kube-apiserver");
    cluster.await_recovery();
}

/// Neither k3s nor RKE2 runs. Units with their names and settings fail as those services do, under the real systemd.
pub(super) fn k3s_and_rke2_units_fail(cluster: &KubeadmCluster) {
    for (distribution, unit) in [("k3s", "k3s"), ("rke2", "rke2-server")] {
        let file = format!("/etc/systemd/system/{unit}.service");
        cluster.run_on_node(
            Cp1,
            &format!(
                "echo 'echo level=fatal msg=\\\"passwd newer than datastore\\\"; exit 1' > /root/fail.sh; \
                 printf '%s\\n' [Service] Type=notify Restart=always RestartSec=5s TimeoutStartSec=0 KillMode=process \
                 'ExecStart=/bin/sh /root/fail.sh' > {file}; systemctl daemon-reload; systemctl start --no-block {unit}"
            ),
        );
        let line = format!("distribution: {distribution}");
        edit_config(cluster, |config| config.replace("distribution: kubeadm", &line));
        await_cause_in(
            cluster,
            "check",
            "kubelet-down",
            "cp1",
            &format!("{unit}.service as restarting (passwd newer than"),
        );
        edit_config(cluster, |config| config.replace(&line, "distribution: kubeadm"));

        // Without quorum, the service never reports that it is ready. The restart must return anyway.
        cluster.run_on_node(Cp1, &format!("systemctl stop {unit}; echo 'exec sleep 600' > /root/fail.sh"));
        let response = send_request(cluster, "operator", Cp1, &format!("restart {unit}.service"));
        assert!(response.ends_with("T end 0\n"), "{response}");
        cluster.retry_on_node(Cp1, &format!("systemctl is-active {unit} | grep activating"));
        cluster.run_on_node(Cp1, &format!("systemctl stop {unit}; rm {file}"));
    }
}

/// Leaves the member on cp3 without its data.
pub(super) fn etcd_loses_its_disk(cluster: &KubeadmCluster) {
    cluster.run_on_node(Cp3, "cat /dev/zero > /var/lib/etcd/filler || true; head -c 900000 /dev/urandom > data");
    let write = "kubectl create configmap filler-$RANDOM --from-file data --request-timeout=5s";
    cluster.retry_on_node(Cp3, &format!("grep -r 'no space left' /var/log/pods/*etcd* || ! {{ {write} || true; }}"));
    await_cause(cluster, "machine-disk-full", "cp3", "/var/lib/etcd");
    cluster.run_on_node(Cp3, "rm /var/lib/etcd/filler; systemctl restart kubelet");
    cluster.await_recovery();
    // The finding closes after a delay. Until then, it would be the likely cause of the next fault.
    cluster.await_report(cluster.defib_command(&["status"]), "the disk has free space", |report| {
        find_finding(report, "machine-disk-full", "cp3").is_none()
    });

    // A new leader would send the member a snapshot, and so repair it.
    let endpoints = [Cp1, Cp2, Cp3].map(|node| format!("https://{}:2379", node.address())).join(",");
    let cp2_id = "$(etcdctl member list | grep ', cp2,' | cut -d , -f 1)";
    cluster
        .run_on_node(Cp2, &format!("{DEFINE_ETCDCTL_FUNCTION}; etcdctl --endpoints {endpoints} move-leader {cp2_id}"));
    cluster.run_on_node(
        Cp3,
        &format!("pid={}; rm -r /var/lib/etcd/member; kill -KILL $pid", container_pid_shell_expr("etcd")),
    );
    await_cause(cluster, "etcd-member-down", "cp3", "Was the raft log corrupted");
}

/// Every API server crashes because a file is missing. The file is restored while the kubelets are waiting.
pub(super) fn back_off_outlives_cause(cluster: &KubeadmCluster) {
    cluster.run_on_all_nodes(&format!(
        "mv /etc/kubernetes/pki/sa.pub .; kill -KILL {}",
        container_pid_shell_expr("kube-apiserver")
    ));
    await_cause(cluster, "apiserver-crash-looping", "cp1", "sa.pub: no such file or directory");
    cluster.retry_on_node(Cp1, "journalctl -u kubelet -n 20 | grep -E 'back-off [1-5]m.* container=kube-apiserver'");
    cluster.run_on_all_nodes("mv sa.pub /etc/kubernetes/pki/");
    await_cause(cluster, "apiserver-crash-looping", "cp1", "the restart backoff is");
    cluster.run_on_all_nodes("systemctl restart kubelet");
}

pub(super) fn two_nodes_powered_off(cluster: &KubeadmCluster) {
    for node in [Cp2, Cp3] {
        cluster.lab.power_off(node).unwrap();
    }
    await_cause(cluster, "machine-unreachable", "cp2", "etcd has lost quorum");
    for node in [Cp2, Cp3] {
        cluster.lab.power_on(node).unwrap();
    }
}

/// Leaves the certificates expired. The daemon's connections must be opened with those certificates.
pub(super) fn certificates_expire(cluster: &KubeadmCluster) {
    issue_short_lived_certificates(cluster);
    let cause = "the API server certificates have expired";
    cluster.with_new_daemon(|_| await_cause(cluster, "certificate-expired", "cluster", cause));
}
