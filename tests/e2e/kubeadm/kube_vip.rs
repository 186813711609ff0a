//! Repairs on kubeadm nodes whose VIP a real kube-vip manages. `make kube-vip` runs these tests.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use defib_lab::LabNode;
use defib_lab::layout::{NETWORK_DEVICE, VIP};

use super::cluster::{KubeadmCluster, TIMEOUT};
use super::setup::run_successfully;
use super::ssh_back_off_drill::{kill_and_check_back_off, watch_kubelets};
use super::{DEFAULT_KUBERNETES_VERSION, setup, ssh_certificates, ssh_repairs, ssh_setup};
use crate::support::{repair_test_rounds, wait_until};

/// Names an existing kube-vip binary. The project does not build it.
pub(crate) const BINARY_VAR: &str = "KUBE_VIP";

const FREEZE_KUBE_VIP: &str = "pkill -STOP -x kube-vip";

pub(crate) fn binary() -> Option<PathBuf> {
    std::env::var_os(BINARY_VAR).filter(|path| !path.is_empty()).map(PathBuf::from)
}

fn run_with_kube_vip(test: impl FnOnce(&KubeadmCluster)) {
    let binary = binary().unwrap_or_else(|| panic!("{BINARY_VAR} must name a kube-vip binary"));
    KubeadmCluster::run_on(
        || KubeadmCluster::start(DEFAULT_KUBERNETES_VERSION, Some(&binary)),
        |cluster| {
            setup::init_creates_read_only_credential(cluster);
            ssh_setup::install(cluster);
            ssh_repairs::allow_every_playbook(cluster);
            test(cluster);
        },
    );
}

fn lease_holder(cluster: &KubeadmCluster) -> String {
    cluster
        .run_on_node(LabNode::Cp1, "kubectl -n kube-system get lease plndr-cp-lock -o jsonpath={.spec.holderIdentity}")
}

pub(crate) fn renews_holder_last() {
    run_with_kube_vip(|cluster| {
        let holder = lease_holder(cluster);
        ssh_certificates::renews_under_load(cluster);
        let renewed_at = |node: &LabNode| cluster.run_on_node(*node, "stat -c %Y /etc/kubernetes/pki/apiserver.crt");
        assert_eq!(LabNode::CONTROL_PLANES.into_iter().max_by_key(renewed_at).unwrap().name(), holder);
        assert_ne!(lease_holder(cluster), holder);
    });
}

/// The chain of `docs/incidents`, once without defib and three times with it. By then, the manifests are old
/// enough for `pod-settled`.
pub(crate) fn ends_back_off_after_quorum_loss() {
    run_with_kube_vip(|cluster| {
        cluster.with_new_daemon(|_| ());
        lose_quorum_until_pods_back_off(cluster);
        let without_defib = restore_quorum_and_await_vip(cluster, "without defib");
        for _ in 0..3 {
            // The kubelet forgets the backoff.
            cluster.run_on_all_nodes("systemctl restart kubelet");
            cluster.with_new_daemon(|daemon| {
                let holder = lease_holder(cluster);
                let restarted_kubelets = watch_kubelets(cluster, &LabNode::CONTROL_PLANES);
                lose_quorum_until_pods_back_off(cluster);
                assert_eq!((restarted_kubelets(), daemon.journaled_actions()), (vec![], vec![]));
                assert!(restore_quorum_and_await_vip(cluster, "with defib") < without_defib / 2);
                wait_until("defib verifies its repair", TIMEOUT, || daemon.has_successful_repair());
                let expected = vec![format!("restart-kubelet {holder}")];
                assert_eq!((restarted_kubelets(), daemon.journaled_actions()), (expected.clone(), expected));
            });
        }
    });
}

fn filter_etcd_peers(cluster: &KubeadmCluster, flag: &str) {
    cluster.run_on_all_nodes(&format!("iptables {flag} INPUT -p tcp -m multiport --ports 2380 -j DROP"));
}

/// Few of these programs exit by themselves, so they are killed until their backoff is at least 160 s.
fn lose_quorum_until_pods_back_off(cluster: &KubeadmCluster) {
    filter_etcd_peers(cluster, "-I");
    wait_until("every API server and kube-vip is in its backoff", TIMEOUT * 2, || {
        let on_node = |node| ["kube-apiserver", "kube-vip"].map(|name| kill_and_check_back_off(cluster, node, name));
        LabNode::CONTROL_PLANES.map(on_node) == [[true; 2]; 3]
    });
}

fn restore_quorum_and_await_vip(cluster: &KubeadmCluster, label: &str) -> Duration {
    let started = Instant::now();
    filter_etcd_peers(cluster, "-D");
    let poll = format!("timeout 400 sh -c 'until curl -skf -m 1 https://{VIP}:6443/readyz; do sleep 0.2; done'");
    run_successfully(ssh_setup::shell_on_defib_host(cluster, &poll));
    let time = started.elapsed();
    cluster.log(&format!("{label}, the VIP worked {time:.1?} after the cause ended"));
    time
}

/// Freezes kube-vip with `inject`, and expects the playbook to run on the holder.
fn repeat_repair(cluster: &KubeadmCluster, playbook: &str, inject: impl Fn(LabNode)) {
    for _ in repair_test_rounds() {
        cluster.with_new_daemon(|daemon| {
            let holder = lease_holder(cluster).parse().unwrap();
            inject(holder);
            ssh_repairs::await_verified_runs(cluster, daemon, &[format!("{playbook} {holder}")]);
        });
        // The kubelet forgets the backoff.
        cluster.run_on_all_nodes("pkill -CONT -x kube-vip; systemctl restart kubelet");
    }
}

pub(crate) fn revives_lost_vip() {
    run_with_kube_vip(|cluster| {
        init_allows_both_playbooks(cluster);
        repeat_repair(cluster, "revive-vip", |holder| {
            cluster.run_on_all_nodes(FREEZE_KUBE_VIP);
            cluster.run_on_node(holder, &format!("ip address del {VIP}/32 dev {NETWORK_DEVICE}"));
        });
    });
}

pub(crate) fn removes_vip_from_frozen_holder() {
    run_with_kube_vip(|cluster| {
        repeat_repair(cluster, "remove-stale-vip", |holder| drop(cluster.run_on_node(holder, FREEZE_KUBE_VIP)));
    });
}

fn init_allows_both_playbooks(cluster: &KubeadmCluster) {
    let init = cluster.defib_with_admin_kubeconfig(&["init", "--repairs", "ask", "--dry-run"]);
    let plan = run_successfully(init);
    assert!(plan.contains("(revive-vip, remove-stale-vip)"), "{plan}");
}
