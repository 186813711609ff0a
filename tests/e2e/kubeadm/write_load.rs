//! Writes to etcd during a test, and remembers what etcd has acknowledged.

use std::collections::BTreeMap;
use std::process::Output;
use std::sync::Mutex;
use std::time::Duration;

use defib_lab::LabNode;

use super::cluster::{KubeadmCluster, TIMEOUT};
use super::ssh_setup::shell_on_defib_host;
use crate::support::wait_until;

/// The keys that etcd has acknowledged, with their revisions.
pub(super) type AcknowledgedWrites = BTreeMap<String, u64>;

/// Writes to any available member before and during the test.
pub(super) fn with_write_load<T: Send>(
    etcdctl: impl Fn(&str) -> Output,
    test: impl FnOnce() -> T + Send,
) -> (T, AcknowledgedWrites) {
    let endpoints = LabNode::CONTROL_PLANES.map(|node| format!("{}:2379", node.address())).join(",");
    let writes = Mutex::new(AcknowledgedWrites::new());
    let result = std::thread::scope(|scope| {
        let test = scope.spawn(|| {
            wait_until("etcd accepts writes", TIMEOUT, || writes.lock().unwrap().len() >= 20);
            test()
        });
        while !test.is_finished() {
            let key = format!("/load/{}", std::time::UNIX_EPOCH.elapsed().unwrap().as_micros());
            let put = format!("--endpoints {endpoints} --command-timeout 2s -w json put {key} load-value");
            let response = serde_json::from_slice::<serde_json::Value>(&etcdctl(&put).stdout);
            if let Some(revision) = response.unwrap_or_default()["header"]["revision"].as_u64() {
                writes.lock().unwrap().insert(key, revision);
            }
            // Limits the rate, to leave CPU time for the cluster.
            std::thread::sleep(Duration::from_millis(200));
        }
        test.join().unwrap()
    });
    (result, writes.into_inner().unwrap())
}

/// Runs etcdctl on the defib host, with defib's credential.
pub(super) fn etcdctl(cluster: &KubeadmCluster, arguments: &str) -> Output {
    let program = cluster.lab.layout().binary_symlink("etcdctl");
    let credential = "--cacert pki/*-etcd-ca.crt --cert pki/*-etcd.crt --key pki/*-etcd.key";
    shell_on_defib_host(cluster, &format!("{} {credential} {arguments}", program.display())).output().unwrap()
}

/// Returns the longest time between the starts of two acknowledged writes.
pub(super) fn longest_gap(writes: &AcknowledgedWrites) -> Duration {
    let times = Vec::from_iter(writes.keys().map(|key| key["/load/".len()..].parse::<u64>().unwrap()));
    Duration::from_micros(times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap())
}

pub(super) fn assert_every_member_has(cluster: &KubeadmCluster, writes: &AcknowledgedWrites) {
    for node in LabNode::CONTROL_PLANES {
        let list = || etcdctl(cluster, &format!("--endpoints {}:2379 get --prefix /load/", node.address()));
        wait_until(&format!("etcd on {node} serves reads"), TIMEOUT, || list().status.success());
        let stored = String::from_utf8(list().stdout).unwrap();
        let lost = Vec::from_iter(writes.keys().filter(|key| !stored.contains(&format!("{key}\nload-value\n"))));
        assert!(lost.is_empty(), "{node} lost {lost:?}");
    }
    cluster.log(&format!("all {} acknowledged writes are kept; longest gap {:.1?}", writes.len(), longest_gap(writes)));
}
