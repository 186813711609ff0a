//! An operator removes etcd members that will not return.

use defib_lab::LabNode::{Cp1, Cp3};

use super::cluster::{KubeadmCluster, find_finding};
use super::recover_on_terminal::run_playbook_for_failed_node;
use super::ssh_etcd_repairs::{etcdctl, join_cp3};
use super::ssh_repairs::await_verified_runs;
use super::ssh_setup::edit_config;
use crate::support::stdout_and_stderr;

const PLAYBOOK: &str = "remove-gone-member";

pub(super) fn shorten_wait(cluster: &KubeadmCluster) {
    edit_config(cluster, |config| {
        config.replace("thresholds: { ", "thresholds: { etcd-voter-gone: { opens-after: 5s }, ")
    });
}

/// The daemon starts after the fault, so it has never seen the member. It would also wait ten minutes after a change of
/// the member list.
fn remove_member(cluster: &KubeadmCluster, name: &str, id: &str) {
    let members = || cluster.run_on_node(Cp1, &etcdctl("member list"));
    let others = Vec::from_iter(members().lines().filter(|row| !row.starts_with(id)).map(str::to_owned));
    cluster.with_new_daemon_during_fault(|daemon| {
        cluster.await_report(cluster.defib_command(&["status"]), "the member is gone", |report| {
            find_finding(report, "etcd-voter-gone", "cluster").is_some_and(|finding| finding.to_string().contains(name))
        });
        let undeclared = ["recover", "--playbook", PLAYBOOK, "--node", name, "--yes", "--confirm", name, "--skip-wait"];
        let screen = stdout_and_stderr(&cluster.defib_command(&undeclared).output().unwrap());
        assert!(screen.contains("--declare-failed"), "{screen}");
        let screen = run_playbook_for_failed_node(cluster, PLAYBOOK, name, "yes");
        assert!(screen.contains("declined") && members().contains(id), "{screen}");

        run_playbook_for_failed_node(cluster, PLAYBOOK, name, name);
        await_verified_runs(cluster, daemon, &[format!("{PLAYBOOK} {name}")]);
    });
    assert_eq!(Vec::from_iter(members().lines()), others);
}

fn member_id(cluster: &KubeadmCluster, pattern: &str) -> String {
    cluster.run_on_node(Cp1, &etcdctl(&format!("member list | grep '{pattern}' | cut -d , -f 1"))).trim().to_owned()
}

/// After the removal, a machine with an empty disk joins at the same address.
pub(super) fn machine_is_gone(cluster: &KubeadmCluster) {
    let id = member_id(cluster, ", cp3, ");
    cluster.lab.power_off(Cp3).unwrap();
    remove_member(cluster, "cp3", &id);
    cluster.lab.power_on(Cp3).unwrap();
    cluster.run_on_node(Cp3, "systemctl start containerd; systemctl stop kubelet");
    join_cp3(cluster, "");
    cluster.retry_on_node(Cp1, &etcdctl("endpoint health --cluster"));
}

pub(super) fn voter_never_starts(cluster: &KubeadmCluster) {
    cluster.retry_on_node(Cp1, &etcdctl("member add typo --peer-urls https://127.0.0.1:2390"));
    let id = member_id(cluster, "unstarted");
    remove_member(cluster, &id, &id);
}
