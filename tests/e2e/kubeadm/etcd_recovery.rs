//! `defib recover --restore-etcd` and `--replace-etcd-member`, on a terminal and under write load.

use std::time::{Duration, Instant};

use defib_harness::exit_codes::EXIT_REJECTED;
use defib_lab::LabNode::{self, Cp1, Cp2, Cp3};
use serde_json::Value;

use super::cluster::{KubeadmCluster, TIMEOUT};
use super::recover_on_terminal::{
    OperatorBehavior, assert_recovers, assert_refused, await_recover_suggestion, recover,
};
use super::setup::run_successfully;
use super::ssh_setup::{edit_config, shell_on_defib_host};
use super::write_load::{AcknowledgedWrites, with_write_load};
use crate::support::wait_until;
use crate::terminal::{kill_during_each_step, restored_revision, run_on_terminal};

const RESTORE: &str = "--restore-etcd --skip-wait";
const ETCDCTL: &str = "/root/etcdctl --cacert /etc/kubernetes/pki/etcd/ca.crt --cert /etc/kubernetes/pki/etcd/peer.crt \
                       --key /etc/kubernetes/pki/etcd/peer.key";
const OVERWRITE_DATABASE: &str = "head -c 1M /dev/urandom > member/snap/db";
/// Changes a record's content but not its length.
const DAMAGE_WAL: &str = "sed -i s/load-value/load-VALUE/ member/wal/*.wal";
const CORRUPT_DB_VALUES: &str = "sed -i s/load-value/load-VALUE/g member/snap/db";
/// A running member sees this change through its memory map, and keeps serving.
const CORRUPT_DB_VALUES_IN_PLACE: &str = "cd /var/lib/etcd/member/snap; grep -abo load-value db | cut -d : -f 1 | \
                                      xargs -I @ dd if=/dev/zero of=db bs=1 count=1 seek=@ conv=notrunc status=none";

/// etcd is frozen first, so that it cannot write again.
fn damage_member(cluster: &KubeadmCluster, node: LabNode, damage: &str) {
    let line = format!("pid=$(pgrep -x etcd); kill -STOP $pid; cd /var/lib/etcd; {damage}; kill -KILL $pid");
    cluster.run_on_node(node, &line);
}

fn etcdctl_on_cp1(cluster: &KubeadmCluster, arguments: &str) -> std::process::Output {
    cluster.run_on_node_unchecked(Cp1, &format!("{ETCDCTL} {arguments}"))
}

/// Checks that each of three voters has every write, except those that the screen announced as lost.
fn assert_writes_kept(cluster: &KubeadmCluster, screen: &str, writes: &AcknowledgedWrites) {
    let shown = restored_revision(screen);
    // The new cluster's revisions are at least a billion higher.
    let may_be_lost = |revision: u64| shown.is_some_and(|shown| (shown + 1..shown + 1_000_000_000).contains(&revision));
    let expected = Vec::from_iter(writes.iter().filter(|(_, revision)| !may_be_lost(**revision)));
    assert!(expected.len() >= 20, "{writes:?}");
    for node in LabNode::CONTROL_PLANES {
        let stored = cluster.run_on_node(node, &format!("{ETCDCTL} get --prefix /load/"));
        for (key, revision) in &expected {
            assert!(stored.contains(&format!("{key}\nload-value\n")), "{node} lost {key} of revision {revision}");
        }
        // The last column is `IS LEARNER`.
        assert_eq!(cluster.run_on_node(node, &format!("{ETCDCTL} member list")).matches(", false\n").count(), 3);
        for path in ["/var/lib/defib-recovery", "/run/defib-recovery.holder", "/etc/kubernetes/defib-stopped"] {
            cluster.run_on_node(node, &format!("test ! -e {path}"));
        }
    }
    cluster.log(&format!("{} acknowledged writes; all {} that must be kept are present", writes.len(), expected.len()));
    // The lab's disks are too small for several old copies.
    cluster.run_on_all_nodes("rm -rf /var/lib/etcd/defib-old-*");
}

/// `test` returns the screen of the recovery.
fn run_under_load_and_check_writes(cluster: &KubeadmCluster, test: impl FnOnce() -> String + Send) {
    let (screen, writes) = with_write_load(|line| etcdctl_on_cp1(cluster, line), test);
    assert_writes_kept(cluster, &screen, &writes);
}

/// Outside the `PATH`, so that defib must take its tools from etcd's image.
pub(super) fn install_etcdctl(cluster: &KubeadmCluster) {
    for node in LabNode::CONTROL_PLANES {
        cluster.copy_to_node(node, &cluster.lab.layout().binary_symlink("etcdctl"), "/root/etcdctl");
    }
}

pub(super) fn restores_from_survivor(cluster: &KubeadmCluster) {
    assert_refused(cluster, RESTORE, OperatorBehavior::Confirms, "has quorum");
    run_under_load_and_check_writes(cluster, || {
        damage_member(cluster, Cp1, OVERWRITE_DATABASE);
        damage_member(cluster, Cp3, OVERWRITE_DATABASE);
        assert_refused(cluster, &format!("{RESTORE} --declare-failed cp1"), OperatorBehavior::Confirms, "cp1 responds");
        await_recover_suggestion(cluster, "--restore-etcd");
        assert_refused(cluster, RESTORE, OperatorBehavior::MistypesConfirmation, "canceled");
        let screen = assert_recovers(cluster, RESTORE, "Source: the database on cp2");
        cluster.run_on_all_nodes("test -s /var/lib/etcd/defib-old-*/member/snap/db");
        run_successfully(shell_on_defib_host(cluster, "etcdutl snapshot status .local/state/defib/*/*/*.db"));
        screen
    });
}

/// The restore's learners and restarts are no new faults.
pub(super) fn restore_ends_the_incident(cluster: &KubeadmCluster) {
    /// Longer than a learner may take before it counts as stuck.
    const QUIET_TIME: Duration = Duration::from_secs(150);
    let (url, notifications) = crate::two_commands::start_receiver(&cluster.lab);
    std::fs::write(cluster.home.join("webhook-url"), url).unwrap();
    edit_config(cluster, |text| text + "notify: [{ name: test, to: webhook, url-file: webhook-url }]\n");
    let await_healthy = || {
        cluster.await_report(cluster.defib_command(&["status"]), "HEALTHY", |report| report["state"] == "well");
    };
    cluster.with_new_daemon(|_| {
        await_healthy();
        damage_member(cluster, Cp1, OVERWRITE_DATABASE);
        damage_member(cluster, Cp3, OVERWRITE_DATABASE);
        await_recover_suggestion(cluster, "--restore-etcd");
        assert_recovers(cluster, RESTORE, "Source: the database on cp2");
        let restored_at = Instant::now();
        let summarize = |message: Value| {
            cluster.log(&format!("{}: {}", message["event"], message["title"]));
            message["event"].as_str().unwrap().to_owned()
        };
        let earlier = Vec::from_iter(notifications.try_iter().map(summarize));
        await_healthy();
        cluster.log(&format!("HEALTHY {:.0?} after the restore", restored_at.elapsed()));
        assert!(restored_at.elapsed() < Duration::from_secs(60));
        let later = std::iter::from_fn(|| notifications.recv_timeout(QUIET_TIME).ok()).take(2);
        assert_eq!(Vec::from_iter(later.map(summarize)), ["recovered"], "after {earlier:?}");
    });
}

pub(super) fn resumes_after_every_step(cluster: &KubeadmCluster) {
    run_under_load_and_check_writes(cluster, || {
        damage_member(cluster, Cp1, OVERWRITE_DATABASE);
        damage_member(cluster, Cp2, OVERWRITE_DATABASE);
        kill_during_each_step(11, |operator| recover(cluster, RESTORE, operator));
        assert_recovers(cluster, RESTORE, "Resuming")
    });
}

pub(super) fn restores_from_snapshot(cluster: &KubeadmCluster) {
    run_under_load_and_check_writes(cluster, || {
        run_successfully(cluster.defib_command(&["snapshot", "./etcd.db"]));
        for node in LabNode::CONTROL_PLANES {
            damage_member(cluster, node, OVERWRITE_DATABASE);
        }
        assert_refused(cluster, RESTORE, OperatorBehavior::Confirms, "recover --restore-etcd --snapshot FILE");
        assert_refused(
            cluster,
            &format!("{RESTORE} --snapshot defib.yaml"),
            OperatorBehavior::Confirms,
            "not an intact",
        );
        assert_recovers(cluster, "--restore-etcd --snapshot etcd.db", "Source: etcd.db")
    });
}

/// Restores `USER.db` as an operator with a state directory of their own.
fn restore_as(cluster: &KubeadmCluster, user: &str, operator: OperatorBehavior<'_>) -> (i32, String) {
    let line = format!(
        "env XDG_STATE_HOME=$PWD/{user} defib recover --restore-etcd --snapshot {user}.db \
         --user admin --ssh-config admin-config"
    );
    run_on_terminal(&cluster.lab, &cluster.home, &line, operator)
}

/// Each user's snapshot has that user's name in `/owner`.
pub(super) fn only_one_operator_restores(cluster: &KubeadmCluster) {
    let users = ["first", "second"];
    for user in users {
        cluster.run_on_node(Cp1, &format!("{ETCDCTL} put /owner {user}"));
        run_successfully(cluster.defib_command(&["snapshot", "--node", "cp1", &format!("./{user}.db")]));
    }
    let lose_all_data = || LabNode::CONTROL_PLANES.map(|node| damage_member(cluster, node, OVERWRITE_DATABASE));
    let assert_restored = |user: &str| {
        assert_eq!(cluster.run_on_node(Cp3, &format!("{ETCDCTL} get --print-value-only /owner")).trim(), user);
        cluster.run_on_all_nodes("test ! -e /run/defib-recovery.holder; rm -rf /var/lib/etcd/defib-old-*");
    };

    lose_all_data();
    let results = std::thread::scope(|scope| {
        let restore = |user| scope.spawn(move || restore_as(cluster, user, OperatorBehavior::Confirms));
        users.map(restore).map(|thread| thread.join().unwrap())
    });
    let winner = results.iter().position(|(code, _)| *code == 0).unwrap();
    let (code, screen) = &results[1 - winner];
    assert!(*code == EXIT_REJECTED && screen.contains("holds this node"), "{screen}");
    assert_restored(users[winner]);

    lose_all_data();
    restore_as(cluster, "first", OperatorBehavior::KillsDefibDuringStep(2));
    let (_, refusal) = restore_as(cluster, "second", OperatorBehavior::Confirms);
    let (_, printed) = refusal.split_once("take over: ").unwrap();
    let line = format!("env XDG_STATE_HOME=$PWD/second {printed}");
    assert_eq!(run_on_terminal(&cluster.lab, &cluster.home, &line, OperatorBehavior::Confirms).0, 0);
    let (code, screen) = restore_as(cluster, "first", OperatorBehavior::Confirms);
    assert!(code == EXIT_REJECTED && screen.contains("has taken over"), "{screen}");
    assert_restored("second");
}

/// The member is stopped, so only its image shows the version.
pub(super) fn refuses_a_later_etcd(cluster: &KubeadmCluster) {
    cluster.run_on_node(Cp2, r"sed -i 's/\(image: .*etcd:\).*/\13.8.0-0/' /etc/kubernetes/manifests/etcd.yaml");
    for repair in [RESTORE, "--replace-etcd-member cp2"] {
        assert_refused(cluster, repair, OperatorBehavior::Confirms, "cp2 has etcd 3.8");
    }
}

/// No member runs, so the source is a database file whose WAL is damaged.
pub(super) fn restores_from_stopped_member(cluster: &KubeadmCluster) {
    run_under_load_and_check_writes(cluster, || {
        for node in LabNode::CONTROL_PLANES {
            damage_member(cluster, node, DAMAGE_WAL);
        }
        assert_recovers(cluster, RESTORE, "Source: the database on cp")
    });
}

/// Disconnecting cp3 is harder on defib than powering it off, because its old member keeps running.
pub(super) fn old_member_returns(cluster: &KubeadmCluster) {
    let set_link = |state: &str| {
        cluster.run_on_node(Cp3, &format!("ip link set {} {state}", defib_lab::layout::NETWORK_DEVICE));
    };
    run_under_load_and_check_writes(cluster, || {
        set_link("down");
        damage_member(cluster, Cp2, OVERWRITE_DATABASE);
        assert_refused(cluster, RESTORE, OperatorBehavior::Confirms, "recover --restore-etcd --declare-failed cp3");
        let screen = assert_recovers(cluster, &format!("{RESTORE} --declare-failed cp3"), "To rejoin cp3");
        set_link("up");
        cluster.retry_on_node(Cp3, "grep -rqi 'cluster ID mismatch' /var/log/pods/kube-system_etcd-*");
        assert_recovers(cluster, "--replace-etcd-member cp3", "not a member of the running cluster");
        screen
    });
}

/// cp1 is split off with `--force-new-cluster`, and its revision overtakes that of the stopped members.
pub(super) fn keeps_the_chosen_history(cluster: &KubeadmCluster) {
    let ((), writes) = with_write_load(|line| etcdctl_on_cp1(cluster, line), || ());
    let manifest = "/etc/kubernetes/manifests/etcd.yaml";
    for node in [Cp2, Cp3] {
        cluster.run_on_node(node, "systemctl stop kubelet; pkill -KILL -x etcd");
    }
    cluster.run_on_node(
        Cp1,
        &format!("cp {manifest} .; sed -i 's|^    - etcd$|&\\n    - --force-new-cluster|' {manifest}"),
    );
    cluster.retry_on_node(Cp1, &format!("for n in $(seq 20); do {ETCDCTL} put /split-off $n || exit; done"));
    cluster.run_on_node(Cp1, &format!("cp etcd.yaml {manifest}"));
    cluster.retry_on_node(Cp1, &format!("! pgrep -af -- '^etcd .*--force-new' && {ETCDCTL} endpoint health"));
    for flags in [RESTORE, "--replace-etcd-member cp2"] {
        assert_refused(cluster, flags, OperatorBehavior::Confirms, "--replace-etcd-member cp2 --from cp1");
    }
    let screen = assert_recovers(cluster, &format!("{RESTORE} --from cp2"), "Discarded: the other data on cp1");
    run_successfully(shell_on_defib_host(cluster, "grep -q /split-off .local/state/defib/*/*/*-cp1.db"));
    assert_eq!(cluster.run_on_node(Cp1, &format!("{ETCDCTL} get /split-off")), "");
    assert_writes_kept(cluster, &screen, &writes);
}

/// Every node loses its data while no daemon runs. Only the journal shows that the new cluster is not the old one.
pub(super) fn loss_is_noticed_by_next_daemon(cluster: &KubeadmCluster) {
    let mut daemon = cluster.spawn_daemon();
    cluster.await_recovery();
    let journal = rusqlite::Connection::open(daemon.journal_dir.join("journal.sqlite")).unwrap();
    wait_until("the daemon has saved the cluster's identity", TIMEOUT, || {
        journal.query_row("SELECT uid FROM etcd_data", [], |row| row.get::<_, i64>(0)).is_ok()
    });
    drop(journal);
    assert!(daemon.terminate().success());
    cluster.run_on_all_nodes("systemctl stop kubelet; crictl rmp -fa || true; rm -r /var/lib/etcd/member");
    cluster.run_on_node(Cp1, "systemctl start kubelet");
    cluster.retry_on_node(Cp1, "curl -skf https://localhost:6443/readyz");
    let has_loss = |report: &Value| report["findings"].to_string().contains(r#""etcd-data-lost""#);
    cluster.with_new_daemon_during_fault(|_| {
        let report = cluster.await_report(cluster.defib_command(&["status"]), "the loss is reported", has_loss);
        assert!(report["state"] == "outage" && report.to_string().contains("defib ack --etcd-data"), "{report:#}");
        run_successfully(cluster.defib_command(&["ack", "--etcd-data"]));
        cluster.await_report(cluster.defib_command(&["status"]), "the loss is accepted", |report| !has_loss(report));
    });
}

pub(super) fn cancels_if_quorum_returns(cluster: &KubeadmCluster) {
    run_under_load_and_check_writes(cluster, || {
        for node in [Cp2, Cp3] {
            cluster.run_on_node(node, "systemctl stop kubelet; pkill -KILL -x etcd");
        }
        assert_refused(cluster, "--restore-etcd", OperatorBehavior::Confirms, "may still return");
        let start_members = || {
            cluster.run_on_all_nodes("systemctl start kubelet");
            cluster.retry_on_node(Cp1, &format!("{ETCDCTL} endpoint health --cluster"));
        };
        assert_refused(cluster, RESTORE, OperatorBehavior::ConfirmsAfter(&start_members), "has quorum");
        cluster.run_on_all_nodes("test \"$(ls /var/lib/etcd | grep defib)\" = ''");
        String::new()
    });
}

pub(super) fn replaces_damaged_members(cluster: &KubeadmCluster) {
    assert_refused(cluster, "--replace-etcd-member cp2", OperatorBehavior::Confirms, "no proof");
    let logged = |text: &str| format!("grep -rq '{text}' /var/log/pods/kube-system_etcd-*");
    let faults = [
        (Cp2, OVERWRITE_DATABASE, logged("invalid database"), "failed its integrity check"),
        (Cp3, DAMAGE_WAL, logged("crc mismatch"), "crc mismatch"),
        (Cp2, CORRUPT_DB_VALUES, logged("inconsistency with peers"), "inconsistency with peers"),
    ];
    for (node, damage, took_effect, evidence) in faults {
        run_under_load_and_check_writes(cluster, || {
            damage_member(cluster, node, damage);
            cluster.retry_on_node(node, &took_effect);
            assert_recovers(cluster, &format!("--replace-etcd-member {node}"), evidence)
        });
    }
    run_under_load_and_check_writes(cluster, || {
        cluster.run_on_node(Cp3, CORRUPT_DB_VALUES_IN_PLACE);
        assert_recovers(cluster, "--replace-etcd-member cp3", "data hash of etcd on cp3 differs")
    });
    // The first node starts a cluster of its own, whose writes are lost. Only the earlier writes count.
    let ((), writes) = with_write_load(|line| etcdctl_on_cp1(cluster, line), || ());
    // Without the removal, a new leader would send cp1 the missing data.
    let member_id = format!("$({ETCDCTL} member list | grep ', cp1, ' | cut -d , -f 1)");
    cluster.run_on_node(Cp1, "systemctl stop kubelet");
    cluster.retry_on_node(Cp2, &format!("{ETCDCTL} member remove {member_id}"));
    cluster.retry_on_node(Cp1, "! pgrep -x etcd && rm -r /var/lib/etcd/member && systemctl start kubelet");
    cluster.retry_on_node(Cp1, &format!("{ETCDCTL} endpoint health"));
    let screen = assert_recovers(cluster, "--replace-etcd-member cp1", "not a member of the running cluster");
    assert_writes_kept(cluster, &screen, &writes);
}

pub(super) fn resumed_replacement_checks_other_members(cluster: &KubeadmCluster) {
    let replace = "--replace-etcd-member cp3";
    run_under_load_and_check_writes(cluster, || {
        damage_member(cluster, Cp3, OVERWRITE_DATABASE);
        cluster.retry_on_node(Cp3, "grep -rq 'invalid database' /var/log/pods/kube-system_etcd-*");
        // The step that removes the member.
        assert_eq!(recover(cluster, replace, OperatorBehavior::KillsDefibDuringStep(4)).0, 128 + 9);
        cluster.run_on_node(Cp2, "pkill -STOP -x etcd");
        assert_refused(cluster, replace, OperatorBehavior::Confirms, "is not a healthy voting member");
        cluster.run_on_node(Cp3, "test -d /var/lib/etcd/member");
        cluster.retry_on_node(Cp2, &format!("pkill -CONT -x etcd; {ETCDCTL} endpoint health"));
        assert_recovers(cluster, replace, "Resuming")
    });
}

/// Reproduces the case `etcd/join-with-the-wrong-address`. Leaves cp1 as the only node.
pub(super) fn second_member_never_starts(cluster: &KubeadmCluster) {
    for node in [Cp2, Cp3] {
        cluster.run_on_node(node, "systemctl stop kubelet keepalived");
        let member_id = format!("$({ETCDCTL} member list | grep ', {node}, ' | cut -d , -f 1)");
        cluster.retry_on_node(Cp1, &format!("id={member_id}; [ -z \"$id\" ] || {ETCDCTL} member remove $id"));
        cluster.run_on_node(node, "crictl ps -q | xargs -r crictl stop");
        let is_kept = |line: &&str| !line.contains(&format!("\"{node}\""));
        edit_config(cluster, |config| config.split_inclusive('\n').filter(is_kept).collect());
    }
    cluster.retry_on_node(Cp1, "kubectl --server https://cp1:6443 create namespace before-join");
    cluster.run_on_node(Cp1, &format!("{ETCDCTL} member add cp2 --peer-urls https://{}:2390", Cp2.address()));
    assert_recovers(cluster, RESTORE, "Source: the database on cp1");
    cluster.run_on_node(Cp1, "kubectl --server https://cp1:6443 get namespace before-join");
    assert_eq!(cluster.run_on_node(Cp1, &format!("{ETCDCTL} member list")).lines().count(), 1);
}
