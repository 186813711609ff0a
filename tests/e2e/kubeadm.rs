//! Runs defib against three nodes that kubeadm has set up, as a new user would: first with `admin.conf` alone, then
//! with the credential from `defib init`. Each case starts its own cluster.
//!
//! `faults` and `slow_faults` break the cluster and check the diagnosis. The latter take longer to run. The `ssh_`
//! modules add node access.

mod cluster;
mod etcd_credential;
mod faults;
mod host_state;
mod setup;
mod slow_faults;
mod ssh_faults;
mod ssh_repairs;
mod ssh_setup;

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
        install_repair_and_uninstall(cluster);
        faults::two_nodes_powered_off(cluster);
        assert!(daemon.terminate().success());
    });
}

/// Needs a running daemon, and restores its configuration.
fn install_repair_and_uninstall(cluster: &KubeadmCluster) {
    let original_config = std::fs::read_to_string(cluster.home.join("defib.yaml")).unwrap();
    ssh_setup::install(cluster);
    ssh_repairs::allow_repairs(cluster);
    setup::run_successfully(cluster.defib_command(&["reload"]));
    ssh_repairs::keepalived_crashes(cluster);
    ssh_setup::uninstall(cluster);
    ssh_setup::edit_config(cluster, |_| original_config);
    setup::run_successfully(cluster.defib_command(&["reload"]));
}

pub(crate) fn diagnoses_over_ssh() {
    KubeadmCluster::run_on_new_cluster(DEFAULT_KUBERNETES_VERSION, |cluster| {
        setup::init_creates_read_only_credential(cluster);
        ssh_setup::install(cluster);
        ssh_setup::broken_access_is_only_a_risk(cluster);
        let mut daemon = setup::start_healthy_daemon(cluster);
        ssh_faults::k3s_and_rke2_units_fail(cluster);
        ssh_faults::services_stop(cluster);
        ssh_faults::kubelets_fail_to_start(cluster);
        ssh_faults::manifest_has_typos(cluster);
        ssh_faults::etcd_loses_its_disk(cluster);
        assert!(daemon.terminate().success());
    });
}

pub(crate) fn repairs_over_ssh() {
    KubeadmCluster::run_on_new_cluster(DEFAULT_KUBERNETES_VERSION, |cluster| {
        setup::init_creates_read_only_credential(cluster);
        ssh_setup::install(cluster);
        ssh_repairs::allow_repairs(cluster);
        let faults = [
            ssh_repairs::three_services_fail,
            ssh_repairs::maintenance_blocks_repairs,
            ssh_repairs::apiserver_hangs,
            ssh_repairs::back_off_outlives_cause,
        ];
        for fault in faults {
            let mut daemon = cluster.spawn_daemon();
            cluster.await_recovery();
            fault(cluster);
            assert!(daemon.terminate().success());
            // With this journal, cooldowns and the check for regressions would block the next repair.
            std::fs::remove_dir_all(&daemon.journal_dir).unwrap();
            std::fs::remove_file(daemon.journal_dir.with_extension("mark")).unwrap();
        }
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
