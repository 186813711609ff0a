//! The drill `back-off` on kubeadm: the API servers stay in CrashLoopBackOff after etcd has regained quorum.
//!
//! cp3 goes down and cp2's etcd hangs. The other two API servers are killed until their backoff is at least 160 s.
//! Then etcd resumes, and exactly one kubelet restart must end the outage. The nodes' own state is the evidence.

use std::time::{Duration, Instant};

use defib_harness::assert_time_limit_if_enabled;
use defib_lab::LabNode::{self, Cp1, Cp2, Cp3};

use super::cluster::{KubeadmCluster, TIMEOUT};
use super::faults::{container_pid_shell_expr, edit_manifest};
use super::ssh_repairs::allow_every_playbook;
use super::ssh_setup::edit_config;
use crate::support::{DaemonProcess, wait_until};

const ROUNDS: usize = 10;
const MAX_MEDIAN_RECOVERY_TIME: Duration = Duration::from_secs(10);
const CRASH_LOOPING_NODES: [LabNode; 2] = [Cp1, Cp2];
const KUBELET_INVOCATION_ID: &str = "systemctl show kubelet -p InvocationID --value";
/// Gives up long before the backoff ends.
const AWAIT_READY_APISERVER: &str = "timeout 90 sh -c 'until curl -skf -m 1 https://cp1:6443/readyz || \
                                     curl -skf -m 1 https://cp2:6443/readyz; do sleep 0.2; done'";

pub(super) fn run_series(cluster: &KubeadmCluster) {
    // The liveness probe would end etcd's hang before the backoff is long enough.
    let old_pid = cluster.run_on_node(Cp2, &format!("echo {}", container_pid_shell_expr("etcd")));
    edit_manifest(cluster, Cp2, "etcd", "s/failureThreshold: 8/failureThreshold: 800/");
    cluster.retry_on_node(Cp2, &format!("test {} -ne {old_pid}", container_pid_shell_expr("etcd")));
    allow_every_playbook(cluster);
    // As in the other labs' drills, each new daemon does not have to observe the pod for five minutes first.
    let playbook = include_str!("../../../playbooks/restart-kubelet.yaml").replace("settled: 5m", "settled: 20s");
    std::fs::create_dir(cluster.home.join("playbooks")).unwrap();
    std::fs::write(cluster.home.join("playbooks/restart-kubelet.yaml"), playbook).unwrap();
    edit_config(cluster, |config| format!("playbooks: playbooks\n{config}"));

    let mut times = Vec::new();
    for round in 1..=ROUNDS {
        let time = cluster.with_new_daemon(|daemon| run_round(cluster, daemon));
        cluster.log(&format!("round {round}: an API server was ready {time:.1?} after the cause ended"));
        times.push(time);
        cluster.lab.power_on(Cp3).unwrap();
        cluster.run_on_all_nodes("systemctl restart kubelet");
    }
    times.sort();
    let median = (times[(ROUNDS - 1) / 2] + times[ROUNDS / 2]) / 2;
    cluster.log(&format!("median {median:.1?} of {times:.1?}"));
    assert_time_limit_if_enabled(median, MAX_MEDIAN_RECOVERY_TIME);
}

fn run_round(cluster: &KubeadmCluster, daemon: &DaemonProcess) -> Duration {
    let restarted_kubelets = watch_kubelets(cluster, &CRASH_LOOPING_NODES);
    let etcd_pid = cluster.run_on_node(Cp2, &format!("echo {}", container_pid_shell_expr("etcd")));
    cluster.lab.power_off(Cp3).unwrap();
    cluster.run_on_node(Cp2, &format!("kill -STOP {etcd_pid}"));
    wait_until("both kubelets back off for at least 160 s", TIMEOUT * 2, || {
        CRASH_LOOPING_NODES.map(|node| kill_and_check_back_off(cluster, node, "kube-apiserver")) == [true; 2]
    });
    assert_eq!((restarted_kubelets(), daemon.journaled_actions()), (vec![], vec![]), "no action without quorum");

    let cause_ended_at = Instant::now();
    cluster.run_on_node(Cp2, &format!("kill -CONT {etcd_pid}"));
    cluster.run_on_node(Cp1, AWAIT_READY_APISERVER);
    let recovery_time = cause_ended_at.elapsed();

    wait_until("defib verifies its repair", TIMEOUT, || daemon.has_successful_repair());
    // kubectl uses the VIP.
    cluster.retry_on_node(Cp1, "kubectl get nodes --request-timeout=5s");
    assert_eq!(daemon.journaled_action_count(), 1);
    assert_eq!(restarted_kubelets(), daemon.journaled_actions());
    recovery_time
}

/// Returns a function that lists the kubelet restarts since now, in the form of the journal's actions.
pub(super) fn watch_kubelets(cluster: &KubeadmCluster, nodes: &[LabNode]) -> impl Fn() -> Vec<String> {
    let before = Vec::from_iter(nodes.iter().map(|node| (*node, cluster.run_on_node(*node, KUBELET_INVOCATION_ID))));
    move || {
        let restarted = before.iter().filter(|(node, id)| cluster.run_on_node(*node, KUBELET_INVOCATION_ID) != *id);
        Vec::from_iter(restarted.map(|(node, _)| format!("restart-kubelet {node}")))
    }
}

pub(super) fn kill_and_check_back_off(cluster: &KubeadmCluster, node: LabNode, container: &str) -> bool {
    let line = format!(
        "crictl ps -q --name '^{container}$' | xargs -r crictl stop --timeout 0; \
         journalctl -n 1000 _SYSTEMD_INVOCATION_ID=$({KUBELET_INVOCATION_ID}) | \
         grep -E 'back-off (2m40|5m).* container={container}'"
    );
    cluster.run_on_node_unchecked(node, &line).status.success()
}
