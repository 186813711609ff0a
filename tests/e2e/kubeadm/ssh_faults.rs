//! With SSH access, the first screen of `defib check` shows the real cause of a node's fault.

use defib_lab::LabNode::{Cp1, Cp2, Cp3};

use super::cluster::{KubeadmCluster, TIMEOUT, is_finding, stdout_and_stderr};
use super::faults::{container_pid, edit_manifest, restore_manifest};
use super::slow_faults::ETCDCTL;
use super::ssh_setup::edit_config;
use crate::support::wait_until;

const SCREEN_LINES: usize = 24;

/// Waits until `check` names this root cause, and its first screen contains `cause`.
fn await_cause(cluster: &KubeadmCluster, finding: &str, node: &str, cause: &str) {
    cluster
        .await_report(cluster.defib_command(&["check"]), finding, |report| is_finding(&report["root"], finding, node));
    wait_until(&format!("the first screen shows {cause:?}"), TIMEOUT, || {
        let text = stdout_and_stderr(&cluster.defib_command(&["check"]).output().unwrap());
        cluster.log(&text);
        Vec::from_iter(text.lines().take(SCREEN_LINES).flat_map(str::split_whitespace)).join(" ").contains(cause)
    });
}

pub(super) fn services_stop(cluster: &KubeadmCluster) {
    for (node, unit, finding) in [(Cp2, "kubelet", "kubelet-down"), (Cp3, "containerd", "runtime-unhealthy")] {
        cluster.run_on_node(
            node,
            &format!("pid={}; systemctl stop {unit}; kill -KILL $pid", container_pid("kube-apiserver")),
        );
        await_cause(cluster, finding, node.name(), &format!("{unit}.service as stopped"));
        cluster.run_on_node(node, &format!("systemctl start {unit}"));
        cluster.await_recovery();
    }
    for unit in ["haproxy", "keepalived"] {
        cluster.run_on_all_nodes(&format!("systemctl stop {unit}"));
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
    cluster.run_on_node(Cp2, "rm /etc/default/kubelet; systemctl restart kubelet");

    cluster.run_on_node(Cp3, "cp /etc/lab-swaps no-swaps; echo '/swapfile file 1048572 0 -2' >> /etc/lab-swaps");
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
        await_cause(cluster, "kubelet-down", "cp1", &format!("{unit}.service as restarting (passwd newer than"));
        edit_config(cluster, |config| config.replace(&line, "distribution: kubeadm"));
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

    // A new leader would send the member a snapshot, and so repair it.
    let endpoints = [Cp1, Cp2, Cp3].map(|node| format!("https://{}:2379", node.address())).join(",");
    let cp2_id = "$(etcdctl member list | grep ', cp2,' | cut -d , -f 1)";
    cluster.run_on_node(Cp2, &format!("{ETCDCTL}; etcdctl --endpoints {endpoints} move-leader {cp2_id}"));
    cluster.run_on_node(Cp3, &format!("pid={}; rm -r /var/lib/etcd/member; kill -KILL $pid", container_pid("etcd")));
    await_cause(cluster, "etcd-member-down", "cp3", "Was the raft log corrupted");
}
