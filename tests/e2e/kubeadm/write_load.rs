//! Writes to etcd or through the VIP during a test, and remembers what was acknowledged.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Output;
use std::sync::Mutex;
use std::time::Duration;

use defib_lab::LabNode;
use defib_lab::layout::VIP;

use super::cluster::{KubeadmCluster, TIMEOUT};
use super::ssh_setup::shell_on_defib_host;
use crate::support::wait_until;

const KEY_PREFIX: &str = "/load/";

/// The keys that etcd has acknowledged, with their revisions.
pub(super) type AcknowledgedWrites = BTreeMap<String, u64>;

/// Writes to any available member before and during the test.
pub(super) fn with_write_load<T: Send>(
    etcdctl: impl Fn(&str) -> Output,
    test: impl FnOnce() -> T + Send,
) -> (T, AcknowledgedWrites) {
    let endpoints = LabNode::CONTROL_PLANES.map(|node| format!("{}:2379", node.address())).join(",");
    let put = |key: &str| {
        let output = etcdctl(&format!("--endpoints {endpoints} --command-timeout 2s -w json put {key} load-value"));
        serde_json::from_slice::<serde_json::Value>(&output.stdout).ok()?["header"]["revision"].as_u64()
    };
    with_writes(put, test)
}

/// Creates ConfigMaps through the VIP before and during the test. Asserts that every acknowledged one is kept.
pub(super) fn assert_no_write_through_vip_is_lost(cluster: &KubeadmCluster, test: impl FnOnce() + Send) {
    let layout = cluster.lab.layout();
    let url = format!("https://{VIP}:{}/api/v1/namespaces/default/configmaps", layout.endpoint_port());
    let name_of = |key: &str| format!("load-{}", &key[KEY_PREFIX.len()..]);
    let create = |key: &str| {
        let mut curl = cluster.command_on_defib_host(Path::new("curl"));
        curl.args(["-skf", "--connect-timeout", "0.3", "-m", "2", "-H", "Content-Type: application/json", &url]);
        curl.arg("--cert").arg(layout.certificate_file("admin")).arg("--key").arg(layout.key_file("admin"));
        curl.arg("-d").arg(serde_json::json!({ "metadata": { "name": name_of(key) } }).to_string());
        let object = serde_json::from_slice::<serde_json::Value>(&curl.output().unwrap().stdout).ok()?;
        object["metadata"]["resourceVersion"].as_str()?.parse().ok()
    };
    let ((), writes) = with_writes(create, test);
    let stored = cluster.run_on_node(LabNode::Cp1, "kubectl get configmaps -o name");
    let lost = Vec::from_iter(writes.keys().filter(|key| !stored.contains(&name_of(key))));
    assert!(lost.is_empty(), "lost {lost:?}");
    log_kept_writes(cluster, &writes);
}

/// `write` returns the revision of an acknowledged write.
fn with_writes<T: Send>(
    write: impl Fn(&str) -> Option<u64>,
    test: impl FnOnce() -> T + Send,
) -> (T, AcknowledgedWrites) {
    let writes = Mutex::new(AcknowledgedWrites::new());
    let result = std::thread::scope(|scope| {
        let test = scope.spawn(|| {
            wait_until("etcd accepts writes", TIMEOUT, || writes.lock().unwrap().len() >= 20);
            test()
        });
        while !test.is_finished() {
            let key = format!("{KEY_PREFIX}{}", std::time::UNIX_EPOCH.elapsed().unwrap().as_micros());
            if let Some(revision) = write(&key) {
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
    let times = Vec::from_iter(writes.keys().map(|key| key[KEY_PREFIX.len()..].parse::<u64>().unwrap()));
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
    log_kept_writes(cluster, writes);
}

fn log_kept_writes(cluster: &KubeadmCluster, writes: &AcknowledgedWrites) {
    cluster.log(&format!("all {} acknowledged writes are kept; longest gap {:.1?}", writes.len(), longest_gap(writes)));
}
