//! All three members lose their data, and so does defib's host. Only the bucket and the private key are left.

use std::collections::BTreeSet;

use defib_lab::LabNode::Cp1;

use super::cluster::{KubeadmCluster, TIMEOUT};
use super::recover_on_terminal::{assert_recovers, assert_refused, recover};
use super::ssh_setup::{edit_config, run_defib_node_subcommand, shell_on_defib_host};
use crate::backups::storage::{SeaweedFs, generate_age_key};
use crate::backups::{assert_etcdutl_agrees, decrypt_with_age, list_backups};
use crate::support::{run_successfully, wait_until};
use crate::terminal::OperatorBehavior::Confirms;

const RESTORE: &str = "--restore-etcd --snapshot latest";

/// Every object of every listable resource, with its UID. Events and leases come and go by themselves.
fn list_objects(cluster: &KubeadmCluster) -> BTreeSet<String> {
    let line = "kinds=$(kubectl api-resources --verbs=list -o name | grep -Ev '^(events|leases|componentstatuses)' | paste -sd,); \
                kubectl get $kinds -A --no-headers -o custom-columns=:.kind,:.metadata.name,:.metadata.uid,:.data.value";
    cluster.run_on_node(Cp1, line).lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" ")).collect()
}

pub(super) fn restores_from_bucket(cluster: &KubeadmCluster) {
    run_defib_node_subcommand(cluster, &["install", "--etcd"]);
    let bucket = SeaweedFs::start(&cluster.lab);
    let key = generate_age_key(&cluster.home);
    let schedule =
        format!("    snapshots: {{ every: 6h, folder: backups, encrypt-to: [{key}], s3: {} }}\n", bucket.config());
    edit_config(cluster, |config| config.replacen("    nodes:", &format!("{schedule}    nodes:"), 1));
    cluster.run_on_node(
        Cp1,
        "for n in $(seq 20); do kubectl create secret generic s$n --from-literal value=$RANDOM; done",
    );
    let objects = list_objects(cluster);
    assert!(objects.len() > 200, "{objects:?}");
    let list = || list_backups(cluster.defib_command(&[]));
    cluster.with_new_daemon(|_| {
        wait_until("the backup is in the bucket", TIMEOUT, || list().iter().any(|backup| backup["in_bucket"] == true));
    });
    let backup = list().remove(0);
    let download = cluster.home.join("download");
    bucket.download(backup["name"].as_str().unwrap(), &download);
    assert_etcdutl_agrees(&decrypt_with_age(&cluster.home.join("key.txt"), &download), &backup["record"]);

    // cp1 starts a new, empty cluster, whose API server creates another kube-system.
    cluster.run_on_all_nodes("systemctl stop kubelet; crictl rmp -fa || true; rm -r /var/lib/etcd/member");
    cluster.run_on_all_nodes("systemctl start kubelet");
    cluster.retry_on_node(Cp1, "curl -skf https://localhost:6443/readyz");
    run_successfully(cluster.defib_command(&["snapshot", "empty.db"]));
    assert_refused(
        cluster,
        "--restore-etcd --snapshot empty.db",
        Confirms,
        "--snapshot empty.db --allow-other-cluster",
    );

    run_successfully(shell_on_defib_host(cluster, "rm -r backups download* empty.db; age-keygen -o wrong.txt"));
    assert_refused(cluster, RESTORE, Confirms, "is encrypted; give the file");
    let (code, screen) = recover(cluster, &format!("{RESTORE} --age-identity wrong.txt"), Confirms);
    assert!(code == 2 && screen.contains("does not decrypt"), "{screen}");
    let screen =
        assert_recovers(cluster, &format!("{RESTORE} --age-identity key.txt"), "cannot tell whether it belongs");
    assert!(screen.contains("/etc/kubernetes/pki"), "{screen}");
    run_successfully(shell_on_defib_host(cluster, "! ls .local/state/defib/*/*/temporary-*"));
    let restored = list_objects(cluster);
    // A member joins with a changed manifest, so its kubelet replaces the mirror pod, now or a little later.
    let is_replaced = |object: &&String| ["Pod etcd-cp2 ", "Pod etcd-cp3 "].iter().any(|pod| object.starts_with(pod));
    assert_eq!(Vec::from_iter(objects.difference(&restored).filter(|object| !is_replaced(object))), [""; 0]);
    cluster.log(&format!("all {} objects are back", objects.len()));
}
