//! End-to-end tests of defib against a control plane of real components. The tests share a few labs. Each is started
//! before its first test, healed after each destructive one, and taken down after the last. No test depends on another.
//!
//! `make test-lab` runs these tests. They need root: without it they are skipped, or fail if `CI` is set.
//!
//! A *drill* is a scripted outage in a lab. The *API fallback* is defib's proxy to the API servers that are ready.

#![expect(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test says what went wrong by panicking")]
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a lab takes a while to come up, so its progress is printed"
)]

mod api_fallback_traffic;
mod backups;
mod browser;
mod check;
mod daemon;
mod dashboard;
mod defib_cpu_starvation;
mod defib_host_isolation;
mod drill;
mod etcd_leader_transfer;
mod etcd_member_replacement;
mod etcd_quota;
mod etcd_snapshot;
mod etcd_versions;
mod evidence;
mod fault_detection;
mod fault_library;
mod grafana;
mod healthy_cluster;
mod helm_chart;
mod kubeadm;
mod lab_pool;
mod load_balancer;
mod metrics;
mod official_talos_clients;
mod operator_commands;
mod playbooks;
mod printed_commands;
mod proxmox;
mod reboot;
mod repair_series;
mod support;
mod talos;
mod talos_client;
mod talos_library;
mod talos_restore;
mod talos_upstream_code_node;
mod teardown;
mod terminal;
mod two_commands;
mod workers;

use defib_lab::Lab;
use lab_pool::{CaseKind, LabPool};
use libtest_mimic::{Arguments, Trial};
use support::E2eContext;

type TestCase = (&'static str, fn(&E2eContext));

/// These cases break and restart nothing, so the lab is not healed between them.
const READ_ONLY: &[TestCase] = &[
    ("talos_client::reads_node_state", talos_client::reads_node_state),
    ("talos_client::reader_may_not_restart", talos_client::reader_may_not_restart),
    ("talos_client::etcd_restart_is_refused", talos_client::etcd_restart_is_refused),
    ("talos_client::rejects_foreign_certificate", talos_client::rejects_foreign_certificate),
    ("talos_client::reads_kubelet_log", talos_client::reads_kubelet_log),
    ("metrics::all_metrics_are_read", metrics::all_metrics_are_read),
    ("check::reports_healthy_cluster", check::reports_healthy_cluster),
    ("check::unknown_without_credentials", check::unknown_without_credentials),
    ("load_balancer::detects_haproxy_failure", load_balancer::detects_haproxy_failure),
    ("printed_commands::run_without_talos", printed_commands::run_without_talos),
    ("etcd_snapshot::contains_cluster_data", etcd_snapshot::contains_cluster_data),
    ("etcd_snapshot::takes_scheduled_snapshots", etcd_snapshot::takes_scheduled_snapshots),
    ("backups::encrypts_uploads_and_prunes", backups::encrypts_uploads_and_prunes),
    ("daemon::serves_health_and_metrics", daemon::serves_health_and_metrics),
    ("daemon::rejects_second_instance", daemon::rejects_second_instance),
    ("helm_chart::validates_installs_and_uninstalls", helm_chart::validates_installs_and_uninstalls),
];

/// Waits for minutes with little CPU use, so it starts early.
const MOSTLY_IDLE: &[TestCase] = &[("drill::apiserver_crash_loop_back_off", drill::apiserver_crash_loop_back_off)];

/// The lab is healed before each. The order only saves time: the longest come first, and the manual reboot comes late,
/// because a safety check blocks reboots within five minutes of another machine's boot, and all machines boot when the
/// lab starts.
const DESTRUCTIVE: &[TestCase] = &[
    ("drill::every_kind_of_client_disconnect", drill::every_kind_of_client_disconnect),
    ("workers::detects_half_of_workers_lost", workers::detects_half_of_workers_lost),
    ("etcd_member_replacement::replaces_corrupt_member", etcd_member_replacement::replaces_corrupt_member),
    ("drill::client_disconnect", drill::client_disconnect),
    ("workers::counts_many_workers", workers::counts_many_workers),
    ("reboot::reboots_via_rpc", reboot::reboots_via_rpc),
    ("talos_client::disconnect_leaves_kubelet_stopped", talos_client::disconnect_leaves_kubelet_stopped),
    ("talos_client::reports_etcd_failures_through_talos", talos_client::reports_etcd_failures_through_talos),
    ("healthy_cluster::stays_healthy_without_talos", healthy_cluster::stays_healthy_without_talos),
    (
        "official_talos_clients::talos_client_decodes_every_call",
        official_talos_clients::talos_client_decodes_every_call,
    ),
    ("official_talos_clients::talosctl_commands", official_talos_clients::talosctl_commands),
    ("official_talos_clients::initial_talosconfig_suffices", official_talos_clients::initial_talosconfig_suffices),
    (
        "talos_upstream_code_node::probes_node_and_restarts_kubelet",
        talos_upstream_code_node::probes_node_and_restarts_kubelet,
    ),
    ("proxmox::tasks_affect_machine", proxmox::tasks_affect_machine),
    ("metrics::detects_clock_skew", metrics::detects_clock_skew),
    ("metrics::detects_cpu_steal", metrics::detects_cpu_steal),
    ("etcd_snapshot::saves_copy_for_talos_restore", etcd_snapshot::saves_copy_for_talos_restore),
    ("check::finds_hung_etcd_member", check::finds_hung_etcd_member),
    ("check::reports_apiserver_exit_reason", check::reports_apiserver_exit_reason),
    ("check::finds_frozen_machine", check::finds_frozen_machine),
    ("fault_detection::detects_exit_and_hang", fault_detection::detects_exit_and_hang),
    ("evidence::mcp_and_bundle_during_outage", evidence::mcp_and_bundle_during_outage),
    ("operator_commands::recover_pause_and_resume", operator_commands::recover_pause_and_resume),
    ("dashboard::works_in_browser", dashboard::works_in_browser),
    ("defib_host_isolation::reports_own_isolation", defib_host_isolation::reports_own_isolation),
    ("playbooks::restarts_container_via_rpc", playbooks::restarts_container_via_rpc),
    ("playbooks::restarts_hung_apiserver", playbooks::restarts_hung_apiserver),
    ("playbooks::acts_with_talosconfig_only", playbooks::acts_with_talosconfig_only),
    ("etcd_leader_transfer::transfers_leadership", etcd_leader_transfer::transfers_leadership),
    ("etcd_quota::reclaims_space", etcd_quota::reclaims_space),
    ("proxmox::resumes_paused_vm", proxmox::resumes_paused_vm),
    ("proxmox::restarts_crashed_vm", proxmox::restarts_crashed_vm),
    ("reboot::reboots_on_operator_request", reboot::reboots_on_operator_request),
    ("repair_series::restarts_stuck_kubelet", repair_series::restarts_stuck_kubelet),
    ("repair_series::reboots_node_with_stuck_kubelet", repair_series::reboots_node_with_stuck_kubelet),
    ("repair_series::reboots_node_while_api_is_down", repair_series::reboots_node_while_api_is_down),
    ("repair_series::reboots_node_with_hung_etcd", repair_series::reboots_node_with_hung_etcd),
    ("repair_series::reboots_leader_with_hung_runtime", repair_series::reboots_leader_with_hung_runtime),
    ("repair_series::restarts_hung_kube_vip", repair_series::restarts_hung_kube_vip),
    ("repair_series::replaces_removed_member", repair_series::replaces_removed_member),
    ("repair_series::moves_stalling_leader", repair_series::moves_stalling_leader),
    ("teardown::cleans_up_killed_lab_startup", teardown::cleans_up_killed_lab_startup),
];

/// Cases that are timed to the second or saturate the CPUs. No other case runs at the same time.
const EXCLUSIVE: &[TestCase] = &[
    ("api_fallback_traffic::works_through_api_fallback", api_fallback_traffic::works_through_api_fallback),
    ("drill::vip_lost", drill::vip_lost),
    ("drill::cpu_starved_by_host", drill::cpu_starved_by_host),
    ("drill::cpu_starvation_and_frozen_machine", drill::cpu_starvation_and_frozen_machine),
    ("defib_cpu_starvation::raises_no_false_findings", defib_cpu_starvation::raises_no_false_findings),
];

/// Cases that occupy the machine for minutes. `make nightly` runs them, with `--ignored`.
const NIGHTLY: &[&str] = &[
    "drill::cpu_starvation_and_frozen_machine",
    "drill::every_kind_of_client_disconnect",
    "workers::detects_half_of_workers_lost",
    "defib_cpu_starvation::raises_no_false_findings",
    "etcd_snapshot::saves_copy_for_talos_restore",
    "talos::releases_vip_and_quotes_logs",
    "talos::run_long_outage_tests",
    "talos_restore::from_survivor",
    "talos_restore::from_backup",
    "talos_restore::works_with_talos_1_15_rules",
    "talos_library::reads_resources_and_credentials",
    "talos_library::patches_fit_each_version",
    "talos_restore::rolls_back_healthy_cluster",
    "backups::survives_full_disk_failing_bucket_and_lost_objects",
    "backups::large_database_survives_kill_in_constant_memory",
    "etcd_versions::etcd_3_5",
    "etcd_versions::etcd_3_7",
    "kubeadm::restores_backup_from_bucket",
    "kubeadm::gates_maintenance",
    "kubeadm::predicts_failed_restarts",
    "kubeadm::defragments_and_reclaims_space",
    "kubeadm::repairs_after_two_commands",
    "talos::repairs_after_two_commands",
    "repair_series::restarts_stuck_kubelet",
    "repair_series::reboots_node_with_stuck_kubelet",
    "repair_series::reboots_node_while_api_is_down",
    "repair_series::reboots_node_with_hung_etcd",
    "repair_series::reboots_leader_with_hung_runtime",
    "repair_series::restarts_hung_kube_vip",
    "repair_series::replaces_removed_member",
    "repair_series::moves_stalling_leader",
    "kubeadm::diagnoses_stopped_services",
    "kubeadm::diagnoses_slow_node_faults",
    "kubeadm::diagnoses_etcd_and_certificate_faults",
    "kubeadm::diagnoses_over_ssh",
    "kubeadm::repairs_over_ssh",
    "kubeadm::restarts_hung_vip_services",
    "kubeadm::repairs_etcd_members",
    "kubeadm::restarts_stale_apiservers",
    "kubeadm::restores_etcd",
    "kubeadm::restores_for_one_operator",
    "kubeadm::reports_recovery_after_restore",
    "kubeadm::restores_diverged_etcd_and_custom_layout",
    "kubeadm::notices_lost_etcd_data",
    "kubeadm::replaces_etcd_members",
    "kubeadm::removes_stale_vip",
    "kubeadm::removes_stale_learner",
    "kubeadm::restarts_controllers",
    "kubeadm::removes_gone_members",
    "kubeadm::switches_power",
    "kubeadm::repairs_single_node",
    "kubeadm::repairs_on_kine",
    "kubeadm::stops_old_apiserver",
    "kubeadm::starts_kubelet",
    "kubeadm::reissues_certificates",
    "kubeadm::reverts_configuration",
    "kubeadm::reconnects_apiservers",
    "kubeadm::announces_vip",
    "kubeadm::renews_certificates",
    "kubeadm::renews_certificates_under_load",
    "kube_vip::renews_holder_last",
    "kube_vip::revives_lost_vip",
    "kube_vip::removes_vip_from_frozen_holder",
    "kube_vip::ends_back_off_after_quorum_loss",
    "kubeadm::diagnoses_outages_over_ssh",
    "kubeadm::passes_back_off_drill",
    "kubeadm::waits_for_upgrade",
    "kubeadm::waits_for_restore",
    "kubeadm::monitors_healthy_nodes_over_ssh",
    "kubeadm::supports_other_node_layouts",
    "kubeadm::repairs_as_service_and_as_pod",
    "kubeadm::monitors_etcd_service",
    "kubeadm::oldest_kubernetes_is_healthy",
];

/// On a lab whose etcd members write to the machine's disk. The other labs keep everything in memory, so that a busy
/// disk is not mistaken for a fault.
const ON_DISK: &[TestCase] = &[("metrics::detects_slow_disk", metrics::detects_slow_disk)];

/// On a lab with two workers.
const WITH_WORKERS: &[TestCase] =
    &[("workers::reports_starved_and_killed_workers", workers::reports_starved_and_killed_workers)];

/// On real Talos nodes, which take minutes to come up. Each case has its own cluster.
const ON_TALOS: &[TestCase] = &[
    ("talos::repairs_real_nodes", talos::repairs_real_nodes),
    ("talos::releases_vip_and_quotes_logs", talos::releases_vip_and_quotes_logs),
    ("talos::run_long_outage_tests", talos::run_long_outage_tests),
    ("talos::repairs_after_two_commands", talos::repairs_after_two_commands),
    ("talos_restore::from_survivor", talos_restore::from_survivor),
    ("talos_restore::from_backup", talos_restore::from_backup),
    ("talos_restore::works_with_talos_1_15_rules", talos_restore::works_with_talos_1_15_rules),
    ("talos_restore::rolls_back_healthy_cluster", talos_restore::rolls_back_healthy_cluster),
];

/// Each starts and removes its own cluster, and checks that nothing is left on the host.
const STARTS_OWN_LAB: &[(&str, fn())] = &[
    ("drill::oom_outage", drill::oom_outage),
    ("kubeadm::sets_up_and_diagnoses", kubeadm::sets_up_and_diagnoses),
    ("kubeadm::diagnoses_stopped_services", kubeadm::diagnoses_stopped_services),
    ("kubeadm::diagnoses_slow_node_faults", kubeadm::diagnoses_slow_node_faults),
    ("kubeadm::diagnoses_etcd_and_certificate_faults", kubeadm::diagnoses_etcd_and_certificate_faults),
    ("kubeadm::diagnoses_over_ssh", kubeadm::diagnoses_over_ssh),
    ("kubeadm::repairs_over_ssh", kubeadm::repairs_over_ssh),
    ("kubeadm::restarts_hung_vip_services", kubeadm::restarts_hung_vip_services),
    ("kubeadm::repairs_etcd_members", kubeadm::repairs_etcd_members),
    ("kubeadm::restarts_stale_apiservers", kubeadm::restarts_stale_apiservers),
    (
        "backups::survives_full_disk_failing_bucket_and_lost_objects",
        backups::survives_full_disk_failing_bucket_and_lost_objects,
    ),
    (
        "backups::large_database_survives_kill_in_constant_memory",
        backups::large_database_survives_kill_in_constant_memory,
    ),
    ("etcd_versions::etcd_3_5", etcd_versions::etcd_3_5),
    ("etcd_versions::etcd_3_7", etcd_versions::etcd_3_7),
    ("talos_library::reads_resources_and_credentials", talos_library::reads_resources_and_credentials),
    ("talos_library::patches_fit_each_version", talos_library::patches_fit_each_version),
    ("kubeadm::restores_backup_from_bucket", kubeadm::restores_backup_from_bucket),
    ("kubeadm::gates_maintenance", kubeadm::gates_maintenance),
    ("kubeadm::predicts_failed_restarts", kubeadm::predicts_failed_restarts),
    ("kubeadm::defragments_and_reclaims_space", kubeadm::defragments_and_reclaims_space),
    ("kubeadm::repairs_after_two_commands", kubeadm::repairs_after_two_commands),
    ("kubeadm::restores_etcd", kubeadm::restores_etcd),
    ("kubeadm::restores_for_one_operator", kubeadm::restores_for_one_operator),
    ("kubeadm::reports_recovery_after_restore", kubeadm::reports_recovery_after_restore),
    ("kubeadm::restores_diverged_etcd_and_custom_layout", kubeadm::restores_diverged_etcd_and_custom_layout),
    ("kubeadm::notices_lost_etcd_data", kubeadm::notices_lost_etcd_data),
    ("kubeadm::replaces_etcd_members", kubeadm::replaces_etcd_members),
    ("kubeadm::removes_stale_vip", kubeadm::removes_stale_vip),
    ("kubeadm::removes_stale_learner", kubeadm::removes_stale_learner),
    ("kubeadm::removes_gone_members", kubeadm::removes_gone_members),
    ("kubeadm::switches_power", kubeadm::switches_power),
    ("kubeadm::repairs_single_node", kubeadm::repairs_single_node),
    ("kubeadm::repairs_on_kine", kubeadm::repairs_on_kine),
    ("kubeadm::restarts_controllers", kubeadm::restarts_controllers),
    ("kubeadm::stops_old_apiserver", kubeadm::stops_old_apiserver),
    ("kubeadm::starts_kubelet", kubeadm::starts_kubelet),
    ("kubeadm::reissues_certificates", kubeadm::reissues_certificates),
    ("kubeadm::reverts_configuration", kubeadm::reverts_configuration),
    ("kubeadm::reconnects_apiservers", kubeadm::reconnects_apiservers),
    ("kubeadm::announces_vip", kubeadm::announces_vip),
    ("kubeadm::renews_certificates", kubeadm::renews_certificates),
    ("kubeadm::renews_certificates_under_load", kubeadm::renews_certificates_under_load),
    ("kube_vip::renews_holder_last", kubeadm::kube_vip::renews_holder_last),
    ("kube_vip::revives_lost_vip", kubeadm::kube_vip::revives_lost_vip),
    ("kube_vip::removes_vip_from_frozen_holder", kubeadm::kube_vip::removes_vip_from_frozen_holder),
    ("kube_vip::ends_back_off_after_quorum_loss", kubeadm::kube_vip::ends_back_off_after_quorum_loss),
    ("kubeadm::diagnoses_outages_over_ssh", kubeadm::diagnoses_outages_over_ssh),
    ("kubeadm::passes_back_off_drill", kubeadm::passes_back_off_drill),
    ("kubeadm::waits_for_upgrade", kubeadm::waits_for_upgrade),
    ("kubeadm::waits_for_restore", kubeadm::waits_for_restore),
    ("kubeadm::monitors_healthy_nodes_over_ssh", kubeadm::monitors_healthy_nodes_over_ssh),
    ("kubeadm::supports_other_node_layouts", kubeadm::supports_other_node_layouts),
    ("kubeadm::repairs_as_service_and_as_pod", kubeadm::repairs_as_service_and_as_pod),
    ("kubeadm::monitors_etcd_service", kubeadm::monitors_etcd_service),
    ("kubeadm::oldest_kubernetes_is_healthy", kubeadm::oldest_kubernetes_is_healthy),
];

/// Names the case that this process runs on the lab in `DEFIB_LAB`. If unset, the process runs all cases in child
/// processes.
const CASE_NAME_VAR: &str = "E2E_CASE";
/// Each lab runs one case at a time. The default is one lab per core, because starved labs have real outages.
const MAX_LABS: usize = 3;

fn main() {
    rustls::crypto::ring::default_provider().install_default().expect("no provider is installed yet");
    let cases =
        || [READ_ONLY, ON_TALOS, MOSTLY_IDLE, DESTRUCTIVE, EXCLUSIVE, ON_DISK, WITH_WORKERS].into_iter().flatten();
    if let Ok(wanted) = std::env::var(CASE_NAME_VAR) {
        if wanted == fault_library::CASE_NAME {
            return fault_library::play_selected();
        }
        if let Some((_, case)) = STARTS_OWN_LAB.iter().find(|(name, _)| *name == wanted) {
            return case();
        }
        let (_, case) = cases().find(|(name, _)| *name == wanted).expect("the case exists");
        let lab = Lab::attach().expect("its lab is up");
        lab.join_high_priority_cgroup().expect("the lab has a cgroup");
        return case(&E2eContext { lab });
    }
    let mut arguments = Arguments::from_args();
    let is_skipped = !arguments.list && !defib_harness::has_root_or_skip();
    let max_labs = if defib_harness::are_timing_assertions_enabled() { 1 } else { MAX_LABS };
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let threads = arguments.test_threads.unwrap_or(cores).clamp(1, max_labs);
    arguments.test_threads = Some(threads);
    let labs = LabPool::new(threads);
    let trials = [
        (MOSTLY_IDLE, CaseKind::Destructive),
        // At the end, this long case would leave the other labs idle.
        (ON_DISK, CaseKind::NeedsDisk),
        (READ_ONLY, CaseKind::ReadOnly),
        (DESTRUCTIVE, CaseKind::Destructive),
        // Exclusive cases come last, because labs are idle while one of them waits for its turn.
        (EXCLUSIVE, CaseKind::Exclusive),
        (WITH_WORKERS, CaseKind::NeedsWorkers),
        (ON_TALOS, CaseKind::NeedsTalos),
    ];
    let trials = trials.into_iter().flat_map(|(cases, kind)| cases.iter().map(move |(name, _)| (*name, kind)));
    let trials = trials.chain(STARTS_OWN_LAB.iter().map(|(name, _)| (*name, CaseKind::StartsOwnLab)));
    let trials = trials.map(|(name, kind)| {
        let labs = labs.clone();
        Trial::test(name, move || labs.run_case(name, kind)).with_ignored_flag(is_skipped || NIGHTLY.contains(&name))
    });
    let conclusion = libtest_mimic::run(&arguments, trials.collect());
    labs.take_down_free_labs().unwrap();
    conclusion.exit();
}
