//! The daemon repairs etcd members, and the API servers after a restore.

use std::process::Stdio;

use defib_lab::LabNode::{self, Cp1, Cp3};

use super::cluster::{KubeadmCluster, TIMEOUT};
use super::faults::container_pid_shell_expr;
use super::setup::run_successfully;
use super::slow_faults::DEFINE_ETCDCTL_FUNCTION;
use super::ssh_repairs::{await_status_containing, await_verified_runs};
use super::ssh_setup::edit_config;
use crate::support::{DaemonProcess, stdout_and_stderr, wait_until};

/// Freezes the leader. The pod keeps kubeadm's liveness probe.
pub(super) fn member_hangs(cluster: &KubeadmCluster, daemon: &DaemonProcess) {
    let is_leader = |node: &LabNode| {
        let status = cluster.run_on_node(*node, &format!("{DEFINE_ETCDCTL_FUNCTION}; etcdctl endpoint status"));
        // The columns `IS LEADER` and `IS LEARNER`.
        status.contains("true, false")
    };
    let leader = LabNode::CONTROL_PLANES.into_iter().find(is_leader).unwrap();
    let old_pid =
        cluster.run_on_node(leader, &format!("pid={}; kill -STOP $pid; echo $pid", container_pid_shell_expr("etcd")));
    await_verified_runs(cluster, daemon, &[format!("restart-etcd {leader}")]);
    cluster.run_on_node(leader, &format!("test ! -e /proc/{}", old_pid.trim()));
    cluster.run_on_node(leader, &format!("{DEFINE_ETCDCTL_FUNCTION}; etcdctl endpoint health --cluster"));
    // Resets the restart backoff for the next round.
    cluster.run_on_node(leader, "systemctl restart kubelet");
}

fn write_1100_revisions(cluster: &KubeadmCluster) {
    let write = "cd /etc/kubernetes/pki/etcd; curl -sSf --cacert ca.crt --cert server.crt --key server.key \
                 -d '{\"key\": \"bGFi\"}' 'https://127.0.0.1:2379/v3/kv/put?[1-1100]' > /dev/null";
    cluster.run_on_node(Cp1, write);
}

/// Restores all members from a snapshot while the API servers keep running.
pub(super) fn restore_with_apiservers_running(cluster: &KubeadmCluster, daemon: &DaemonProcess, round: usize) {
    let snapshot = format!("./etcd-{round}.db");
    run_successfully(cluster.defib_command(&["snapshot", "--node", "cp1", &snapshot]));
    // After the restore, new writes could pass a smaller gap before defib has read any member twice.
    write_1100_revisions(cluster);
    let peer_url = |node: LabNode| format!("https://{}:2380", node.address());
    let members = LabNode::CONTROL_PLANES.map(|node| format!("{node}={}", peer_url(node))).join(",");
    for node in LabNode::CONTROL_PLANES {
        cluster.copy_to_node(node, &cluster.home.join(&snapshot), "etcd.db");
        cluster.run_on_node(
            node,
            &format!(
                "etcdutl snapshot restore etcd.db --data-dir /var/lib/etcd/restored --initial-cluster-token r{round} \
                 --name {node} --initial-cluster {members} --initial-advertise-peer-urls {}",
                peer_url(node)
            ),
        );
    }
    cluster.retry_on_node(Cp1, "kubectl create namespace after-snapshot");
    // With resource version 0, an API server responds from its watch cache.
    let read_cache = |node: LabNode| {
        let path = "/api/v1/namespaces?resourceVersion=0";
        cluster.run_on_node(node, &format!("kubectl --server https://{}:6443 get --raw '{path}'", node.address()))
    };
    let stale_caches = || LabNode::CONTROL_PLANES.map(|node| read_cache(node).contains("after-snapshot"));
    cluster
        .run_on_all_nodes("pkill -STOP -x etcd; cd /var/lib/etcd; rm -r member; mv restored/member .; rmdir restored");
    cluster.run_on_all_nodes("pkill -KILL -x etcd");
    cluster.retry_on_node(Cp1, &format!("{DEFINE_ETCDCTL_FUNCTION}; etcdctl endpoint health --cluster"));
    assert_eq!(stale_caches(), [true; 3]);

    await_verified_runs(
        cluster,
        daemon,
        &LabNode::CONTROL_PLANES.map(|node| format!("restart-stale-apiserver {node}")),
    );
    assert_eq!(stale_caches(), [false; 3]);
    await_status_containing(cluster, "defib ack --etcd-data");
    assert!(run_successfully(cluster.defib_command(&["ack", "--etcd-data"])).starts_with("accepted"));
    cluster.await_recovery();
    // Resets the restart backoff for the next round.
    cluster.run_on_all_nodes("systemctl restart kubelet");
}

pub(super) fn shorten_wait_for_learners(cluster: &KubeadmCluster) {
    let playbook = include_str!("../../../playbooks/promote-learner.yaml").replace("for: 15m", "for: 10s");
    std::fs::create_dir(cluster.home.join("playbooks")).unwrap();
    std::fs::write(cluster.home.join("playbooks/promote-learner.yaml"), playbook).unwrap();
    let playbook = include_str!("../../../playbooks/remove-stale-learner.yaml").replace(": 15m", ": 10s");
    std::fs::write(cluster.home.join("playbooks/remove-stale-learner.yaml"), playbook).unwrap();
    edit_config(cluster, |config| {
        let config = config.replace("thresholds: { ", "thresholds: { etcd-learner-stuck: { opens-after: 5s }, ");
        format!("playbooks: playbooks\n{config}")
    });
}

pub(super) fn etcdctl(arguments: &str) -> String {
    format!("{DEFINE_ETCDCTL_FUNCTION}; etcdctl {arguments}")
}

/// Returns cp3's row of the member list. The last column is `IS LEARNER`.
fn cp3_member(cluster: &KubeadmCluster) -> String {
    cluster.run_on_node(Cp1, &etcdctl("member list | grep ', cp3, '"))
}

/// cp3's member must have been removed, and its kubelet stopped.
pub(super) fn join_cp3(cluster: &KubeadmCluster, flags: &str) {
    cluster.retry_on_node(Cp3, "! pgrep -x etcd && rm -r /var/lib/etcd/member");
    cluster.retry_on_node(Cp1, &etcdctl(&format!("member add cp3 {flags} --peer-urls https://{}:2380", Cp3.address())));
    cluster.run_on_node(Cp3, "systemctl start kubelet");
}

fn rejoin_cp3_as_learner(cluster: &KubeadmCluster) {
    cluster.run_on_node(Cp3, "systemctl stop kubelet");
    cluster.retry_on_node(Cp1, &etcdctl(&format!("member remove {}", cp3_member(cluster).split(',').next().unwrap())));
    join_cp3(cluster, "--learner");
    cluster.retry_on_node(Cp1, &etcdctl("member list | grep ', cp3, .*, true$'"));
}

/// cp3 joins again as a learner. The daemon starts afterwards, because it would wait ten minutes after a change of the
/// member list.
pub(super) fn learner_is_never_promoted(cluster: &KubeadmCluster) {
    rejoin_cp3_as_learner(cluster);
    cluster.with_new_daemon_during_fault(|daemon| {
        await_verified_runs(cluster, daemon, &["promote-learner cp3".to_owned()]);
        assert!(cp3_member(cluster).ends_with(", false\n"), "{}", cp3_member(cluster));
        cluster.await_recovery();
    });
}

/// cp3's learner loses its peers and falls behind. After the removal, the test joins cp3 again, as an operator would.
pub(super) fn learner_makes_no_progress(cluster: &KubeadmCluster) {
    rejoin_cp3_as_learner(cluster);
    cluster.retry_on_node(Cp3, &etcdctl("endpoint status"));
    let change_blackhole_routes = |verb: &str| {
        for peer in [Cp1, LabNode::Cp2] {
            cluster.run_on_node(Cp3, &format!("ip route {verb} blackhole {}/32", peer.address()));
        }
    };
    change_blackhole_routes("add");
    write_1100_revisions(cluster);
    let voters = cluster.run_on_node(Cp1, &etcdctl("member list | grep ', false$'"));
    cluster.with_new_daemon_during_fault(|daemon| {
        await_status_containing(cluster, "this repair requires confirmation");
        assert!(daemon.journaled_actions().is_empty());
        let recover = || {
            let arguments = ["recover", "--playbook", "remove-stale-learner", "--node", "cp3", "--yes"];
            cluster.defib_command(&arguments).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
        };
        // The command exits at once while a check blocks. Otherwise, it runs until cp3 has rejoined.
        let mut command = recover();
        wait_until("defib removes only the learner", TIMEOUT, || {
            if command.try_wait().unwrap().is_some() {
                let blocked = std::mem::replace(&mut command, recover());
                cluster.log(&stdout_and_stderr(&blocked.wait_with_output().unwrap()));
            }
            cluster.run_on_node(Cp1, &etcdctl("member list")) == voters
        });
        cluster.run_on_node(Cp3, "systemctl stop kubelet; crictl stop $(crictl ps -q --name '^etcd$')");
        change_blackhole_routes("del");
        join_cp3(cluster, "");
        await_verified_runs(cluster, daemon, &["remove-stale-learner cp3".to_owned()]);
        cluster.log(&stdout_and_stderr(&command.wait_with_output().unwrap()));
        cluster.await_recovery();
    });
}
