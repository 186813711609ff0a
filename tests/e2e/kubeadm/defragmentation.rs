//! The daemon defragments etcd under write load, and reclaims its space at the quota.

use defib_lab::LabNode::{self, Cp1};

use super::cluster::{KubeadmCluster, TIMEOUT};
use super::faults::edit_manifest;
use super::ssh_repairs::{await_verified_runs, backdate_manifests};
use super::ssh_setup::edit_config;
use super::write_load::{assert_every_member_has, etcdctl, with_write_load};
use crate::support::{DaemonProcess, parse_json_stdout, wait_until};

const MIB: u64 = 1024 * 1024;
const QUOTA_MIB: u64 = 96;
const SETTINGS: &str = "    arm: recommended
    defragment-window: { days: [mon, tue, wed, thu, fri, sat, sun], from: 00:00, to: 24:00 }
    thresholds: { etcd-fragmented: { size-min-mib: 20, opens-after: 2s } }
";

pub(super) fn set_up(cluster: &KubeadmCluster) {
    let add_quota = format!("s/^    - etcd$/&\\n    - --quota-backend-bytes={}/", QUOTA_MIB * MIB);
    for node in LabNode::CONTROL_PLANES {
        edit_manifest(cluster, node, "etcd", &add_quota);
    }
    for node in LabNode::CONTROL_PLANES {
        cluster.retry_on_node(
            node,
            "pgrep -ax etcd | grep quota-backend-bytes && curl -skf https://localhost:6443/readyz",
        );
    }
    backdate_manifests(&cluster.lab);
    edit_config(cluster, |config| config.replace("\nmode: observe", "\nmode: act") + SETTINGS);
    std::fs::write(cluster.home.join("value"), "x".repeat(1_000_000)).unwrap();
}

fn status(cluster: &KubeadmCluster, node: LabNode) -> serde_json::Value {
    let output = etcdctl(cluster, &format!("--endpoints {}:2379 -w json endpoint status", node.address()));
    parse_json_stdout(&output)[0]["Status"].take()
}

/// Adds a revision of a megabyte. Returns whether etcd accepted it.
fn put_large_value(cluster: &KubeadmCluster) -> bool {
    etcdctl(cluster, &format!("--endpoints {}:2379 put /large < value", Cp1.address())).status.success()
}

pub(super) fn defragments_under_load(cluster: &KubeadmCluster, daemon: &DaemonProcess) {
    let sizes = || LabNode::CONTROL_PLANES.map(|node| status(cluster, node)["dbSize"].as_u64().unwrap() / MIB);
    let run = || {
        assert!((0..40).all(|_| put_large_value(cluster)));
        let before = sizes();
        let revision = &status(cluster, Cp1)["header"]["revision"];
        let compact = format!("--endpoints {}:2379 compact --physical {revision}", Cp1.address());
        assert!(etcdctl(cluster, &compact).status.success());
        let is_leader = |node: &LabNode| {
            let status = status(cluster, *node);
            status["leader"] == status["header"]["member_id"]
        };
        let leader = LabNode::CONTROL_PLANES.into_iter().find(is_leader).unwrap();
        await_verified_runs(cluster, daemon, &LabNode::CONTROL_PLANES.map(|node| format!("defragment {node}")));
        assert_eq!(daemon.journaled_actions_newest_first()[0], format!("defragment {leader}"), "the leader is last");
        cluster.log(&format!("database sizes in MiB: {before:?} before, {:?} after", sizes()));
        assert!(before.iter().all(|size| *size > 35) && sizes().iter().all(|size| *size < 15));
    };
    let ((), writes) = with_write_load(|arguments| etcdctl(cluster, arguments), run);
    assert_every_member_has(cluster, &writes);
}

pub(super) fn reclaims_space(cluster: &KubeadmCluster, daemon: &DaemonProcess) {
    assert!(!(0..2 * QUOTA_MIB).all(|_| put_large_value(cluster)), "etcd reaches its quota");
    wait_until("defib has reclaimed the space", TIMEOUT, || daemon.has_successful_repair());
    let actions = daemon.journaled_actions();
    assert!(actions.len() == 1 && actions[0].starts_with("reclaim-space"), "{actions:?}");
    cluster.retry_on_node(Cp1, "kubectl create configmap test-$RANDOM");
    cluster.log(&format!("{actions:?}; the database has {} bytes", status(cluster, Cp1)["dbSize"]));
}
