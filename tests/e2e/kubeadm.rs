//! Runs defib against three nodes that kubeadm has set up, as a new user would: first with `admin.conf` alone, then
//! with the credential from `defib init`. Each case starts its own cluster.
//!
//! `faults` and `slow_faults` break the cluster and check the diagnosis. The latter take longer to run. The `ssh_`
//! modules add node access.

mod backups;
mod certificate_reissue;
mod cluster;
mod config_revert;
mod custom_layout;
mod defragmentation;
mod etcd_credential;
mod etcd_recovery;
mod etcd_service;
mod faults;
mod fencing;
mod gone_members;
mod host_state;
mod job_checks;
mod kine;
pub(crate) mod kube_vip;
mod maintenance_gate;
mod recover_on_terminal;
mod setup;
mod single_node;
mod slow_faults;
mod ssh_back_off_drill;
mod ssh_certificates;
mod ssh_deployments;
mod ssh_etcd_repairs;
mod ssh_faults;
mod ssh_layouts;
mod ssh_maintenance;
mod ssh_reconnect;
mod ssh_repairs;
mod ssh_restarts;
mod ssh_setup;
mod ssh_watch;
mod write_load;

use crate::support::{DaemonProcess, repair_test_rounds};
use crate::{fault_library, two_commands};
use cluster::KubeadmCluster;
pub(crate) use cluster::home_dir;
pub(crate) use host_state::HostState;
pub(crate) use ssh_repairs::backdate_manifests;

/// Selects the version that the lab pins.
const DEFAULT_KUBERNETES_VERSION: Option<&str> = None;
/// The oldest version that README.md names.
const OLDEST_KUBERNETES_VERSION: &str = "1.29.4";
const KUBERNETES_VERSION_BEFORE_UPGRADE: &str = "1.33.4";
/// The faults of the library that CI plays. They are short, and do not depend on timing.
const CI_FAULTS: &str = "kubeadm/haproxy-unknown-keyword kubeadm/peer-port-blocked kubeadm/leftover-voter";

pub(crate) fn sets_up_and_diagnoses() {
    KubeadmCluster::run_on_new_cluster(DEFAULT_KUBERNETES_VERSION, |cluster| {
        setup::check_with_admin_kubeconfig(cluster);
        setup::init_creates_read_only_credential(cluster);
        job_checks::add_use_and_remove(cluster);
        let mut daemon = setup::start_healthy_daemon(cluster);
        setup::renew_credential(cluster);
        etcd_credential::set_up(cluster);
        install_repair_and_uninstall(cluster, &mut daemon);
        faults::two_nodes_powered_off(cluster);
        assert!(daemon.terminate().success());
    });
}

pub(crate) fn diagnoses_stopped_services() {
    KubeadmCluster::run_on_new_cluster(DEFAULT_KUBERNETES_VERSION, |cluster| {
        setup::init_creates_read_only_credential(cluster);
        let mut daemon = setup::start_healthy_daemon(cluster);
        etcd_credential::set_up(cluster);
        faults::kubelet_and_containerd_stopped(cluster);
        faults::suggested_pod_commands_work(cluster);
        faults::controller_managers_crash(cluster);
        etcd_credential::await_recovery(cluster);
        faults::haproxy_or_keepalived_stopped(cluster);
        assert!(daemon.terminate().success());
    });
}

/// Replaces the running daemon, and restores its configuration.
fn install_repair_and_uninstall(cluster: &KubeadmCluster, daemon: &mut DaemonProcess) {
    let original_config = std::fs::read_to_string(cluster.home.join("defib.yaml")).unwrap();
    ssh_setup::install(cluster);
    ssh_faults::swap_and_certificate_files_are_risks(cluster);
    ssh_watch::reports_changes(cluster);
    let config_without_repairs = std::fs::read_to_string(cluster.home.join("defib.yaml")).unwrap();
    ssh_repairs::allow_repairs(cluster);
    setup::run_successfully(cluster.defib_command(&["reload"]));
    ssh_repairs::keepalived_crashes(cluster);
    assert!(daemon.terminate().success());
    ssh_setup::edit_config(cluster, |_| config_without_repairs.clone());
    ssh_repairs::allow_every_playbook(cluster);
    fault_library::play_on_running_kubeadm_lab(&cluster.lab, &cluster.home, CI_FAULTS);
    ssh_setup::edit_config(cluster, |_| config_without_repairs);
    *daemon = setup::start_healthy_daemon(cluster);
    ssh_setup::uninstall(cluster);
    ssh_setup::edit_config(cluster, |_| original_config);
    setup::run_successfully(cluster.defib_command(&["reload"]));
}

/// Starts a cluster for the fault library, which removes it.
pub(crate) fn start_with_every_playbook_allowed(kube_vip: Option<&std::path::Path>) -> defib_lab::Lab {
    let cluster = KubeadmCluster::start(DEFAULT_KUBERNETES_VERSION, kube_vip);
    setup::init_creates_read_only_credential(&cluster);
    ssh_setup::install(&cluster);
    ssh_repairs::allow_every_playbook(&cluster);
    job_checks::change_objects(&cluster, &[]);
    // The shortest lifetime that Kubernetes grants, so that a rotation takes minutes.
    ssh_setup::edit_config(&cluster, |config| {
        config.replace("thresholds: { ", "thresholds: { tokens-rejected: { token-lifetime: 10m }, ")
    });
    cluster.lab
}

pub(crate) fn follow_printed_repair(lab: defib_lab::Lab) -> (bool, String) {
    recover_on_terminal::follow_printed_repair(&KubeadmCluster::attach(lab))
}

fn run_with_ssh_access(kubernetes_version: Option<&str>, test: impl FnOnce(&KubeadmCluster)) {
    KubeadmCluster::run_on_new_cluster(kubernetes_version, |cluster| {
        setup::init_creates_read_only_credential(cluster);
        ssh_setup::install(cluster);
        test(cluster);
    });
}

pub(crate) fn diagnoses_over_ssh() {
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, |cluster| {
        assert!(setup::start_healthy_daemon(cluster).terminate().success());
        ssh_faults::k3s_and_rke2_units_fail(cluster);
        // A single daemon would group these unrelated faults into one recurring incident.
        for fault in [
            ssh_faults::services_stop,
            ssh_faults::kubelets_fail_to_start,
            ssh_faults::manifest_has_typos,
            ssh_faults::etcd_loses_its_disk,
        ] {
            cluster.with_new_daemon(|_| fault(cluster));
        }
    });
}

pub(crate) fn diagnoses_outages_over_ssh() {
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, |cluster| {
        cluster.with_new_daemon(|_| ssh_faults::dropped_responses_block_restart(cluster));
        cluster.with_new_daemon(|_| ssh_faults::stopped_runtime_blocks_etcd(cluster));
        cluster.with_new_daemon(|_| ssh_faults::back_off_outlives_cause(cluster));
        cluster.with_new_daemon(|_| {
            ssh_faults::two_nodes_powered_off(cluster);
            cluster.await_recovery();
        });
        ssh_faults::certificates_expire(cluster);
    });
}

pub(crate) fn repairs_over_ssh() {
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, |cluster| {
        ssh_repairs::allow_repairs(cluster);
        for _ in repair_test_rounds() {
            cluster.with_new_daemon(|daemon| {
                ssh_repairs::three_services_fail(cluster);
                let expected = ["restart-containerd cp2", "start-haproxy cp1", "start-keepalived cp3"];
                assert_eq!(daemon.journaled_actions(), expected);
            });
        }
        cluster.with_new_daemon(|_| ssh_repairs::maintenance_blocks_repairs(cluster));
        cluster.with_new_daemon(|_| ssh_repairs::apiserver_hangs(cluster));
        cluster.with_new_daemon(|daemon| ssh_repairs::back_off_outlives_cause(cluster, daemon));
    });
}

pub(crate) fn restarts_hung_vip_services() {
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, |cluster| {
        ssh_repairs::allow_repairs(cluster);
        for _ in repair_test_rounds() {
            cluster.with_new_daemon(|daemon| ssh_repairs::haproxy_hangs(cluster, daemon));
            cluster.with_new_daemon(|daemon| ssh_repairs::keepalived_hangs(cluster, daemon));
        }
        ssh_repairs::connect_kubelets_through_vip(cluster);
        cluster.with_new_daemon(|daemon| ssh_repairs::keepalived_hangs_until_leases_stop(cluster, daemon));
    });
}

pub(crate) fn repairs_etcd_members() {
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, |cluster| {
        ssh_repairs::allow_every_playbook(cluster);
        for _ in repair_test_rounds() {
            cluster.with_new_daemon(|daemon| ssh_etcd_repairs::member_hangs(cluster, daemon));
        }
        ssh_etcd_repairs::shorten_wait_for_learners(cluster);
        for _ in repair_test_rounds() {
            ssh_etcd_repairs::learner_is_never_promoted(cluster);
        }
    });
}

pub(crate) fn gates_maintenance() {
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, |cluster| {
        cluster.with_new_daemon(|_| maintenance_gate::one_member_is_down(cluster));
        maintenance_gate::restarts_every_node(cluster);
    });
}

pub(crate) fn predicts_failed_restarts() {
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, maintenance_gate::predicts_failed_restarts);
}

pub(crate) fn defragments_and_reclaims_space() {
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, |cluster| {
        defragmentation::set_up(cluster);
        for _ in repair_test_rounds() {
            cluster.with_new_daemon(|daemon| defragmentation::defragments_under_load(cluster, daemon));
        }
        for _ in repair_test_rounds() {
            cluster.with_new_daemon(|daemon| defragmentation::reclaims_space(cluster, daemon));
        }
    });
}

pub(crate) fn repairs_after_two_commands() {
    KubeadmCluster::run_on_new_cluster(DEFAULT_KUBERNETES_VERSION, |cluster| {
        ssh_setup::create_administrator(cluster);
        backdate_manifests(&cluster.lab);
        let kubeconfig = cluster.lab.layout().kubeconfig_file();
        let flags = format!("--kubeconfig {} --user admin --ssh-config admin-config", kubeconfig.display());
        two_commands::set_up_and_repair(&cluster.lab, &cluster.home, &flags, || {
            cluster.run_on_all_nodes(ssh_repairs::KILL_HAPROXY);
        });
    });
}

pub(crate) fn restores_backup_from_bucket() {
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, backups::restores_from_bucket);
}

pub(crate) fn restores_for_one_operator() {
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, |cluster| {
        etcd_recovery::install_etcdctl(cluster);
        etcd_recovery::only_one_operator_restores(cluster);
        etcd_recovery::refuses_a_later_etcd(cluster);
    });
}

pub(crate) fn reports_recovery_after_restore() {
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, etcd_recovery::restore_ends_the_incident);
}

/// A daemon with every playbook allowed runs beside the first restore, and must not interfere.
pub(crate) fn restores_etcd() {
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, |cluster| {
        etcd_recovery::install_etcdctl(cluster);
        ssh_repairs::allow_every_playbook(cluster);
        cluster.with_new_daemon(|daemon| {
            etcd_recovery::restores_from_survivor(cluster);
            let report = cluster.defib_command(&["report", "--output", "json"]).output().unwrap();
            let report = String::from_utf8_lossy(&report.stdout);
            assert!(report.contains("restored etcd with defib's guided repair"), "{report}");
            cluster.await_recovery();
            assert_eq!(daemon.journaled_actions(), [""; 0]);
        });
        etcd_recovery::resumes_after_every_step(cluster);
        etcd_recovery::restores_from_snapshot(cluster);
        etcd_recovery::restores_from_stopped_member(cluster);
        etcd_recovery::old_member_returns(cluster);
        etcd_recovery::cancels_if_quorum_returns(cluster);
    });
}

pub(crate) fn restores_diverged_etcd_and_custom_layout() {
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, |cluster| {
        etcd_recovery::install_etcdctl(cluster);
        etcd_recovery::keeps_the_chosen_history(cluster);
        custom_layout::move_files(cluster);
        custom_layout::is_restored(cluster);
    });
}

pub(crate) fn notices_lost_etcd_data() {
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, etcd_recovery::loss_is_noticed_by_next_daemon);
}

pub(crate) fn replaces_etcd_members() {
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, |cluster| {
        etcd_recovery::install_etcdctl(cluster);
        etcd_recovery::resumed_replacement_checks_other_members(cluster);
        etcd_recovery::replaces_damaged_members(cluster);
        etcd_recovery::second_member_never_starts(cluster);
    });
}

pub(crate) fn restarts_stale_apiservers() {
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, |cluster| {
        ssh_repairs::allow_every_playbook(cluster);
        for node in defib_lab::LabNode::CONTROL_PLANES {
            cluster.copy_to_node(node, &cluster.lab.layout().binary_symlink("etcdutl"), "/usr/bin/etcdutl");
        }
        for round in repair_test_rounds() {
            cluster.with_new_daemon(|daemon| ssh_etcd_repairs::restore_with_apiservers_running(cluster, daemon, round));
        }
    });
}

pub(crate) fn announces_vip() {
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, |cluster| {
        ssh_repairs::allow_every_playbook(cluster);
        for _ in repair_test_rounds() {
            cluster.with_new_daemon(|daemon| ssh_repairs::arp_entry_is_stale(cluster, daemon));
        }
    });
}

/// Prepares a cluster with every playbook allowed, and runs one repair in each round.
fn repeat_repair(prepare: fn(&KubeadmCluster), repair: fn(&KubeadmCluster)) {
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, |cluster| {
        ssh_repairs::allow_every_playbook(cluster);
        prepare(cluster);
        repair_test_rounds().for_each(|_| repair(cluster));
    });
}

pub(crate) fn removes_stale_vip() {
    repeat_repair(ssh_restarts::imitate_kube_vip, |cluster| {
        cluster.with_new_daemon(|daemon| ssh_restarts::two_nodes_hold_vip(cluster, daemon));
    });
}

pub(crate) fn removes_stale_learner() {
    repeat_repair(ssh_etcd_repairs::shorten_wait_for_learners, ssh_etcd_repairs::learner_makes_no_progress);
}

pub(crate) fn removes_gone_members() {
    repeat_repair(gone_members::shorten_wait, |cluster| {
        gone_members::machine_is_gone(cluster);
        gone_members::voter_never_starts(cluster);
    });
}

pub(crate) fn switches_power() {
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, fencing::switch_power_through_bmc);
}

pub(crate) fn repairs_single_node() {
    KubeadmCluster::run_on_new_cluster(DEFAULT_KUBERNETES_VERSION, |cluster| {
        single_node::remove_other_nodes(cluster);
        single_node::set_up_defib(cluster, "    arm: [start-kubelet]\n", "--etcd");
        for _ in repair_test_rounds() {
            cluster.with_new_daemon(|daemon| single_node::only_member_hangs(cluster, daemon));
            cluster.with_new_daemon(|daemon| single_node::kubelet_and_etcd_are_down(cluster, daemon));
        }
    });
}

pub(crate) fn repairs_on_kine() {
    let binary = defib_lab::provide_kine(&|line| println!("{line}")).unwrap().remove(0).path;
    KubeadmCluster::run_on_new_cluster(DEFAULT_KUBERNETES_VERSION, |cluster| {
        single_node::remove_other_nodes(cluster);
        kine::replace_etcd(cluster, &binary);
        for _ in repair_test_rounds() {
            cluster.with_new_daemon(|daemon| kine::apiserver_hangs(cluster, daemon));
        }
        cluster.with_new_daemon(|_| kine::datastore_is_slow(cluster));
        cluster.with_new_daemon(|_| kine::compaction_stops(cluster));
    });
}

pub(crate) fn restarts_controllers() {
    repeat_repair(ssh_restarts::create_locked_out_kubeconfig, ssh_restarts::controllers_keep_old_credentials);
}

pub(crate) fn starts_kubelet() {
    repeat_repair(
        |_| (),
        |cluster| cluster.with_new_daemon(|daemon| ssh_restarts::kubelet_is_stopped(cluster, daemon)),
    );
}

pub(crate) fn reissues_certificates() {
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, |cluster| {
        for round in repair_test_rounds() {
            certificate_reissue::certificates_are_copied(cluster, round);
            certificate_reissue::kubelet_certificates_expire(cluster, round);
        }
        certificate_reissue::printed_undo_commands_work(cluster);
    });
}

pub(crate) fn reverts_configuration() {
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, |cluster| {
        config_revert::backs_up_only_known_good_config(cluster);
        config_revert::reverts_each_component(cluster);
        config_revert::refuses_unsafe_reverts(cluster);
        ssh_setup::uninstall(cluster);
        cluster.run_on_all_nodes("test ! -e /var/lib/defib-config");
    });
}

pub(crate) fn reconnects_apiservers() {
    repeat_repair(ssh_reconnect::relax_apiserver_liveness_probe, ssh_reconnect::apiservers_wait_for_lost_node);
}

pub(crate) fn stops_old_apiserver() {
    repeat_repair(ssh_restarts::delay_apiserver_shutdown, |cluster| {
        cluster.with_new_daemon(|daemon| ssh_restarts::old_apiserver_keeps_port(cluster, daemon));
    });
}

pub(crate) fn renews_certificates() {
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, |cluster| {
        ssh_certificates::relax_etcd_startup_probe(cluster);
        ssh_repairs::allow_every_playbook(cluster);
        for round in repair_test_rounds() {
            ssh_certificates::renews_after_expiry(cluster, round);
        }
        ssh_certificates::renews_before_expiry(cluster);
    });
}

pub(crate) fn renews_certificates_under_load() {
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, |cluster| {
        ssh_repairs::allow_every_playbook(cluster);
        ssh_certificates::renews_under_load(cluster);
    });
}

pub(crate) fn passes_back_off_drill() {
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, ssh_back_off_drill::run_series);
}

pub(crate) fn waits_for_upgrade() {
    run_with_ssh_access(Some(KUBERNETES_VERSION_BEFORE_UPGRADE), |cluster| {
        ssh_repairs::allow_every_playbook(cluster);
        cluster.with_new_daemon(|daemon| ssh_maintenance::upgrade(cluster, daemon));
    });
}

pub(crate) fn waits_for_restore() {
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, |cluster| {
        ssh_repairs::allow_every_playbook(cluster);
        cluster.with_new_daemon(|daemon| ssh_maintenance::restore_etcd(cluster, daemon));
    });
}

pub(crate) fn monitors_healthy_nodes_over_ssh() {
    KubeadmCluster::run_on_new_cluster(DEFAULT_KUBERNETES_VERSION, |cluster| {
        setup::init_creates_read_only_credential(cluster);
        ssh_setup::install_reader_key(cluster);
        cluster.with_new_daemon(|_| ssh_setup::await_every_layer_monitored(cluster));
        ssh_setup::install_operator_key(cluster);
        ssh_repairs::allow_every_playbook(cluster);
        cluster.with_new_daemon(|daemon| {
            ssh_watch::measure_node_cpu_usage(cluster);
            ssh_watch::measure_detection_times(cluster, daemon);
        });
        cluster.with_new_daemon(|_| ssh_faults::services_stop_but_api_stays_up(cluster));
        ssh_setup::bad_responses_are_only_a_risk(cluster);
        ssh_setup::broken_access_is_only_a_risk(cluster);
        ssh_setup::new_hostname_needs_new_installation(cluster);
        ssh_setup::revoke_operator_key(cluster);
        ssh_setup::install_operator_key(cluster);
        ssh_repairs::reboot_request_shuts_node_down(cluster);
    });
}

pub(crate) fn supports_other_node_layouts() {
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, |cluster| {
        ssh_layouts::reader_key_stays_read_only_with_force_command(cluster);
        ssh_layouts::etcd_disk_at_another_path_is_monitored(cluster);
        ssh_layouts::single_user_works_until_it_is_upgraded(cluster);
        ssh_layouts::renewals_restart_kube_vip(cluster);
        ssh_layouts::installs_completely_or_not_at_all(cluster);
    });
}

pub(crate) fn repairs_as_service_and_as_pod() {
    run_with_ssh_access(DEFAULT_KUBERNETES_VERSION, |cluster| {
        ssh_repairs::allow_repairs(cluster);
        ssh_deployments::install_config(cluster);
        ssh_deployments::systemd_service_repairs(cluster);
        ssh_deployments::pod_repairs(cluster);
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

pub(crate) fn monitors_etcd_service() {
    KubeadmCluster::run_on_new_cluster(DEFAULT_KUBERNETES_VERSION, |cluster| {
        etcd_service::replace_static_pods(cluster);
        etcd_service::stopped_member_is_found_with_only_a_kubeconfig(cluster);
        etcd_service::init_records_the_service(cluster);
        etcd_service::stopped_unit_is_named_over_ssh(cluster);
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
