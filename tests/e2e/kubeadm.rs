//! Runs defib against three nodes that kubeadm has set up, as a new user would: first with `admin.conf` alone, then
//! with the credential from `defib init`. Each case starts its own cluster.
//!
//! `faults` and `slow_faults` break the cluster and check the diagnosis. The latter take longer to run.

mod cluster;
mod etcd_credential;
mod faults;
mod host_state;
mod setup;
mod slow_faults;

use cluster::KubeadmCluster;

/// Selects the version that the lab pins.
const DEFAULT_KUBERNETES_VERSION: Option<&str> = None;
/// The oldest version that README.md names.
const OLDEST_KUBERNETES_VERSION: &str = "1.29.4";

pub(crate) fn sets_up_and_diagnoses() {
    KubeadmCluster::run_on_new_cluster(DEFAULT_KUBERNETES_VERSION, |cluster| {
        setup::check_with_admin_kubeconfig(cluster);
        setup::init_creates_read_only_credential(cluster);
        let mut daemon = setup::start_healthy_daemon(cluster);
        setup::renew_credential(cluster);
        etcd_credential::set_up(cluster);
        faults::kubelet_and_containerd_stopped(cluster);
        faults::suggested_pod_commands_work(cluster);
        faults::controller_managers_crash(cluster);
        etcd_credential::await_recovery(cluster);
        faults::haproxy_or_keepalived_stopped(cluster);
        faults::two_nodes_powered_off(cluster);
        assert!(daemon.terminate().success());
    });
}

pub(crate) fn diagnoses_slow_node_faults() {
    KubeadmCluster::run_on_new_cluster(DEFAULT_KUBERNETES_VERSION, |cluster| {
        setup::init_creates_read_only_credential(cluster);
        let mut daemon = setup::start_healthy_daemon(cluster);
        slow_faults::vip_holder_fails(cluster);
        slow_faults::kubelets_fail_to_start(cluster);
        slow_faults::apiserver_dies_without_containerd(cluster);
        slow_faults::manifests_have_typos(cluster);
        slow_faults::back_off_outlives_cause(cluster);
        assert!(daemon.terminate().success());
    });
}

pub(crate) fn diagnoses_etcd_and_certificate_faults() {
    KubeadmCluster::run_on_new_cluster(DEFAULT_KUBERNETES_VERSION, |cluster| {
        setup::init_creates_read_only_credential(cluster);
        let mut daemon = setup::start_healthy_daemon(cluster);
        slow_faults::etcd_disk_fills_up(cluster);
        slow_faults::etcd_data_is_removed(cluster);
        assert!(daemon.terminate().success());
        slow_faults::certificates_expire(cluster);
    });
}

pub(crate) fn oldest_kubernetes_is_healthy() {
    KubeadmCluster::run_on_new_cluster(Some(OLDEST_KUBERNETES_VERSION), |cluster| {
        let version = cluster.run_on_node(defib_lab::LabNode::Cp1, "kubectl get --raw /version");
        assert!(version.contains(&format!("\"v{OLDEST_KUBERNETES_VERSION}")), "{version}");
        setup::check_with_admin_kubeconfig(cluster);
        setup::init_creates_read_only_credential(cluster);
        assert!(setup::start_healthy_daemon(cluster).terminate().success());
    });
}
