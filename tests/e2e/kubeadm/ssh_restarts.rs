//! The daemon repairs what a failover, a renewal or a changed manifest left behind on a node.

use defib_lab::LabNode::{self, Cp1, Cp2, Cp3};
use defib_lab::layout::{HAPROXY_PORT, NETWORK_DEVICE, VIP};

use super::cluster::{KubeadmCluster, TIMEOUT};
use super::faults::edit_manifest;
use super::ssh_repairs::{BACKDATE_MANIFESTS, await_status_containing, await_verified_runs};
use super::ssh_setup::{edit_config, send_request};
use crate::support::{DaemonProcess, stdout_and_stderr, wait_until};

/// Renews kube-vip's lease for cp1.
const RENEW_VIP_LEASE: &str = r#"while sleep 3; do
kubectl --kubeconfig /etc/kubernetes/admin.conf --server https://cp1:6443 apply --server-side --validate=false -f - <<E
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: plndr-cp-lock, namespace: kube-system}
spec: {holderIdentity: cp1, leaseDurationSeconds: 15, renewTime: "$(date -u +%FT%T.%6NZ)"}
E
done"#;

/// Needs no kube-vip binary: cp1 holds the VIP and the lease, and defib bypasses HAProxy. A second holder sends no ARP,
/// like one whose kube-vip is dead.
pub(super) fn imitate_kube_vip(cluster: &KubeadmCluster) {
    cluster.run_on_all_nodes("systemctl disable --now keepalived");
    cluster.run_on_node(Cp1, &format!("ip address replace {VIP}/32 dev {NETWORK_DEVICE}"));
    cluster.run_on_node(Cp1, &format!("arping -U -c 1 -I {NETWORK_DEVICE} {VIP}"));
    cluster.run_on_node(Cp1, &format!("echo '{RENEW_VIP_LEASE}' > /run/renew-lease; systemd-run sh /run/renew-lease"));
    let endpoint = format!("{VIP}:6443\"\n    vip-provider: kube-vip");
    edit_config(cluster, |config| config.replace(&format!("{VIP}:{HAPROXY_PORT}\""), &endpoint));
}

fn addresses(cluster: &KubeadmCluster, node: LabNode) -> String {
    cluster.run_on_node(node, &format!("ip -4 -o address show dev {NETWORK_DEVICE} | awk '{{print $4}}'"))
}

pub(super) fn two_nodes_hold_vip(cluster: &KubeadmCluster, daemon: &DaemonProcess) {
    let before = [Cp1, Cp2].map(|node| addresses(cluster, node));
    cluster.run_on_node(Cp2, &format!("ip address add {VIP}/32 dev {NETWORK_DEVICE}"));
    let (own_address, _) = before[1].split_once('/').unwrap();
    let response = send_request(cluster, "operator", Cp2, &format!("remove-vip {own_address}"));
    assert!(response.contains("may be the node's own"), "{response}");
    await_verified_runs(cluster, daemon, &["remove-stale-vip cp2".to_owned()]);
    assert_eq!([Cp1, Cp2].map(|node| addresses(cluster, node)), before);
}

/// Creates a kubeconfig with which a controller can start, but not take its lease.
pub(super) fn create_locked_out_kubeconfig(cluster: &KubeadmCluster) {
    let role = "extension-apiserver-authentication-reader";
    cluster.run_on_node(Cp1, &format!("kubectl -n kube-system create rolebinding old --user old --role {role}"));
    cluster.run_on_all_nodes("kubeadm kubeconfig user --client-name old > old.conf");
}

/// Every instance keeps running with a credential that has been replaced on disk.
pub(super) fn controllers_keep_old_credentials(cluster: &KubeadmCluster) {
    let names = ["controller-manager", "scheduler"];
    std::thread::scope(|scope| {
        for node in LabNode::CONTROL_PLANES {
            scope.spawn(move || names.map(|name| start_with_old_credential(cluster, node, name)));
        }
    });
    cluster.run_on_all_nodes(BACKDATE_MANIFESTS);
    cluster.with_new_daemon_during_fault(|daemon| {
        let has_acted_twice = || daemon.has_started() && daemon.journaled_action_count() >= 2;
        wait_until("defib restarts one instance of each", TIMEOUT * 3, has_acted_twice);
        let actions = daemon.journaled_actions();
        let playbooks = Vec::from_iter(actions.iter().filter_map(|action| action.split(' ').next()));
        assert_eq!(playbooks, names.map(|name| format!("restart-{name}")));
        await_verified_runs(cluster, daemon, &actions);
    });
}

/// `name` lacks the prefix `kube-`.
fn start_with_old_credential(cluster: &KubeadmCluster, node: LabNode, name: &str) {
    let kubeconfig = format!("/etc/kubernetes/{name}.conf");
    let containers = format!("crictl ps -q --name '^kube-{name}$'");
    cluster.run_on_node(node, &format!("cp {kubeconfig} new.conf; cp old.conf {kubeconfig}"));
    // A changed manifest is a new pod, which has no restart backoff from earlier rounds.
    let label = "/^    round: /d; /^  labels:/a\\    round: r'$(date +%s)'";
    let old_id = cluster.run_on_node(node, &containers);
    edit_manifest(cluster, node, &format!("kube-{name}"), label);
    let new_id = format!("$({containers} | grep -vx '{}')", old_id.trim());
    cluster.retry_on_node(node, &format!("crictl logs {new_id} 2>&1 | grep 'is forbidden'"));
    cluster.run_on_node(node, &format!("cp new.conf {kubeconfig}"));
}

/// Makes the API server on cp3 keep its port for an hour after SIGTERM. As before Kubernetes 1.34, the pod declares no
/// port. Otherwise, the kubelet would reject the new pod.
pub(super) fn delay_apiserver_shutdown(cluster: &KubeadmCluster) {
    let edit = "/^    ports:/,/protocol:/d; s/port: probe-port/port: 6443/; \
                s/^spec:/&\\n  terminationGracePeriodSeconds: 3600/; \
                s/^    - kube-apiserver$/&\\n    - --shutdown-delay-duration=1h/";
    // A terminating API server still passes `/healthz`.
    cluster.run_on_all_nodes("sed -i s/healthz/readyz/ /etc/haproxy/haproxy.cfg; systemctl restart haproxy");
    edit_manifest(cluster, Cp3, "kube-apiserver", edit);
    cluster.retry_on_node(Cp3, "pgrep -ax kube-apiserver | grep shutdown-delay && curl -skf https://cp3:6443/readyz");
}

/// Renames the pod, because the kubelet waits for an old pod only if it has the same name.
pub(super) fn old_apiserver_keeps_port(cluster: &KubeadmCluster, daemon: &DaemonProcess) {
    let old_pid = cluster.run_on_node(Cp3, "pgrep -x kube-apiserver");
    edit_manifest(cluster, Cp3, "kube-apiserver", "s/^  name: kube-apiserver/&-new/");
    await_status_containing(cluster, "this repair requires confirmation");
    // The checks block while the new container runs, which is briefly after each restart.
    recover_once(cluster, daemon, "stop-old-apiserver", Cp3);
    assert_ne!(cluster.run_on_node(Cp3, "pgrep -x kube-apiserver"), old_pid);
}

/// A stopped service looks like maintenance, so only an operator starts it.
pub(super) fn kubelet_is_stopped(cluster: &KubeadmCluster, daemon: &DaemonProcess) {
    cluster.run_on_node(Cp2, "systemctl stop kubelet");
    recover_once(cluster, daemon, "start-kubelet", Cp2);
    cluster.run_on_node(Cp2, "systemctl is-active kubelet");
}

/// Repeats `defib recover` until no safety check blocks the playbook.
fn recover_once(cluster: &KubeadmCluster, daemon: &DaemonProcess, playbook: &str, node: LabNode) {
    let recover = ["recover", "--playbook", playbook, "--skip-wait", "--yes"];
    wait_until(&format!("defib runs {playbook}"), TIMEOUT, || {
        cluster.log(&stdout_and_stderr(&cluster.defib_command(&recover).output().unwrap()));
        !daemon.journaled_actions().is_empty()
    });
    await_verified_runs(cluster, daemon, &[format!("{playbook} {node}")]);
}
