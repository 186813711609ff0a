//! End-to-end tests of defib against a control plane of real components. Three labs serve all tests. Each is started
//! before its first test, healed after each destructive one, and taken down after the last. No test depends on another.
//!
//! `make test-lab` runs these tests. They need root: without it they are skipped, or fail if `CI` is set.

#![expect(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test says what went wrong by panicking")]
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a lab takes a while to come up, and a person waits")]

mod browser;
mod check;
mod command;
mod daemon;
mod dashboard;
mod detect;
mod drill;
mod etcd_quota;
mod grafana;
mod healthy;
mod isolation;
mod lab_pool;
mod leader;
mod load_balancer;
mod metrics;
mod playbooks;
mod printed_commands;
mod proxmox;
mod reboot;
mod reference_clients;
mod replace;
mod snapshot;
mod starved;
mod support;
mod talos;
mod talos_client;
mod talos_reference_node;
mod teardown;
mod traffic;
mod workers;

use defib_lab::Lab;
use lab_pool::{CaseKind, LabPool};
use libtest_mimic::{Arguments, Trial};
use support::E2eContext;

type TestCase = (&'static str, fn(&E2eContext));

/// These cases break and restart nothing, so the lab is not healed between them.
const READ_ONLY: &[TestCase] = &[
    ("talos_client::versions_services_and_containers_are_read_from_real_parts", talos_client::reads_node_state),
    ("talos_client::a_reader_may_not_restart", talos_client::reader_may_not_restart),
    ("talos_client::talos_refuses_to_restart_etcd", talos_client::etcd_is_not_restarted),
    ("talos_client::a_stranger_is_turned_away_at_the_first_call", talos_client::rejects_foreign_certificate),
    ("talos_client::the_kubelet_log_is_bounded_and_read", talos_client::kubelet_log),
    ("figures::etcd_machines_and_credentials_tell_theirs", metrics::all_metrics_are_read),
    ("check::a_healthy_cluster_is_healthy", check::healthy),
    ("check::nothing_is_known_where_no_credential_can_be_read", check::without_credentials),
    ("load_balancer::haproxy_is_healthy_and_its_failure_is_named", load_balancer::haproxy),
    ("printed::commands_that_change_nothing_work_without_talos", printed_commands::without_talos),
    ("snapshot::a_snapshot_holds_what_was_put", snapshot::contains_cluster_data),
    ("snapshot::a_schedule_keeps_the_newest_and_tells_of_failures", snapshot::scheduled),
    ("daemon::it_serves_its_health_and_metrics_and_ends_on_sigterm", daemon::endpoints),
    ("daemon::a_second_one_says_who_holds_the_journal", daemon::second_instance),
];

/// Waits for minutes with little CPU use, so it runs while real Talos boots, which needs a lot.
const MOSTLY_IDLE: &[TestCase] = &[("drill::back_off", drill::back_off)];

/// The lab is healed before each. The order only saves time: the longest come first, and the manual reboot comes late,
/// because a guard blocks reboots within five minutes of another machine's boot, and all machines boot when the lab
/// starts.
const DESTRUCTIVE: &[TestCase] = &[
    ("drill::lost_caller", drill::lost_caller),
    ("workers::half_of_two_hundred_are_lost", workers::half_of_two_hundred),
    ("replace::a_corrupt_member_joins_anew_by_a_persons_word", replace::replaces_corrupt_member),
    ("reboot::a_call_reboots_one_machine", reboot::via_rpc),
    ("talos_client::a_restart_without_its_caller_leaves_the_kubelet_stopped", talos_client::restart_without_its_caller),
    ("talos_client::a_silent_etcd_is_silent_through_talos", talos_client::etcd_through_talos),
    ("healthy::a_cluster_without_talos_stays_healthy", healthy::without_talos),
    ("judges::taloss_client_understands_every_call", reference_clients::every_call),
    ("judges::talosctl_works_of_one_node", reference_clients::talosctl_commands),
    ("judges::a_first_talosconfig_is_enough", reference_clients::first_talosconfig),
    ("talos_reference_node::a_node_of_taloss_own_is_read_and_restarted", talos_reference_node::is_read_and_restarted),
    ("proxmox::a_machine_is_reset_and_started", proxmox::tasks_affect_machine),
    ("figures::a_clock_that_is_off_is_seen", metrics::skewed_clock),
    ("figures::a_starved_machine_shows_stolen_time", metrics::starved_machine),
    ("check::without_talos_a_hung_controller_manager_is_found", check::without_talos),
    ("check::without_talos_a_node_that_is_not_ready_is_found", check::not_ready_node),
    ("check::a_hung_member_is_named", check::hung_member),
    ("check::an_api_server_says_why_it_ended", check::exit_reason),
    ("check::a_frozen_machine_is_named_and_explains_alone", check::frozen_machine),
    ("detect::a_death_is_suspected_and_a_silence_is_not_and_both_are_found", detect::exit_and_hang),
    ("command::nothing_to_recover_and_a_pause_round_trip", command::round_trip),
    ("dashboard::it_is_live_says_when_it_is_not_and_acts_once", dashboard::in_a_browser),
    ("traffic::two_hundred_connections_go_through_the_lifeline", traffic::through_api_fallback),
    ("isolation::cut_off_it_names_itself_and_touches_nothing", isolation::cut_off),
    ("playbooks::a_container_is_restarted_and_a_running_kubelet_left_alone", playbooks::restart_container),
    ("playbooks::a_hung_api_server_is_restarted", playbooks::hung_apiserver),
    ("playbooks::a_talosconfig_alone_is_enough_to_act", playbooks::acts_with_talosconfig_only),
    ("leader::it_is_handed_over_once", leader::moves_leader),
    ("etcd_quota::a_full_etcd_takes_writes_again", etcd_quota::reclaims_space),
    ("proxmox::a_machine_that_stands_still_is_woken", proxmox::resumes_paused_vm),
    ("proxmox::a_machine_that_crashed_is_started", proxmox::restarts_crashed_vm),
    ("reboot::a_person_has_one_machine_rebooted", reboot::via_operator_request),
    ("teardown::an_up_that_was_killed_is_cleared_away", teardown::cleans_up_after_killed_up),
];

/// Cases that are timed to the second or saturate the CPUs. No other case runs at the same time.
const EXCLUSIVE: &[TestCase] = &[
    ("drill::vip_lost", drill::vip_lost),
    ("drill::host_starved", drill::host_starved),
    ("drill::incident_a", drill::incident_a),
    ("drill::incident_b", drill::incident_b),
    ("starved::without_processor_time_it_accuses_nobody", starved::raises_no_false_findings),
];

/// Cases that occupy the machine for minutes. `make nightly` runs them, with `--ignored`.
const NIGHTLY: &[&str] =
    &["drill::incident_a", "starved::without_processor_time_it_accuses_nobody", "talos::long_drills"];

/// On a lab whose etcd members write to the machine's disk. The other labs keep everything in memory, so that a busy
/// disk is not mistaken for a fault.
const ON_DISK: &[TestCase] = &[("figures::a_slow_disk_shows_in_fsyncs_and_is_found", metrics::slow_disk)];

/// On a lab with two workers.
const WITH_WORKERS: &[TestCase] =
    &[("workers::their_host_starves_and_kills_them", workers::starved_and_killed_by_their_host)];

/// On real Talos nodes, which take minutes to come up. Each case has its own cluster.
const ON_TALOS: &[TestCase] = &[
    ("talos::real_nodes_stay_healthy_and_are_repaired", talos::real_nodes),
    ("talos::long_drills", talos::long_drills),
];

/// Names the case that this process runs on the lab in `DEFIB_LAB`. If unset, the process runs all cases in child
/// processes.
const CASE_ENV: &str = "E2E_CASE";
/// Cases mostly wait for a cluster, so this many labs run one each.
const LAB_COUNT: usize = 3;

fn main() {
    rustls::crypto::ring::default_provider().install_default().expect("no provider is installed yet");
    let cases =
        || [READ_ONLY, ON_TALOS, MOSTLY_IDLE, DESTRUCTIVE, EXCLUSIVE, ON_DISK, WITH_WORKERS].into_iter().flatten();
    if let Ok(wanted) = std::env::var(CASE_ENV) {
        let (_, case) = cases().find(|(name, _)| *name == wanted).expect("the case exists");
        return case(&E2eContext { lab: Lab::attach().expect("its lab is up") });
    }
    let mut arguments = Arguments::from_args();
    let is_skipped = !arguments.list && !defib_harness::has_root();
    let max_labs = if defib_harness::checks_time_limits() { 1 } else { LAB_COUNT };
    let threads = arguments.test_threads.unwrap_or(LAB_COUNT).clamp(1, max_labs);
    arguments.test_threads = Some(threads);
    let labs = LabPool::new(threads);
    let trials = [
        // First, because it is the longest.
        (ON_TALOS, CaseKind::NeedsTalos),
        (WITH_WORKERS, CaseKind::NeedsWorkers),
        (MOSTLY_IDLE, CaseKind::Destructive),
        (READ_ONLY, CaseKind::ReadOnly),
        (DESTRUCTIVE, CaseKind::Destructive),
        // Another lab runs the last of the other cases meanwhile.
        (ON_DISK, CaseKind::NeedsDisk),
        (EXCLUSIVE, CaseKind::Exclusive),
    ];
    let trials = trials.into_iter().flat_map(|(cases, kind)| cases.iter().map(move |(name, _)| (*name, kind)));
    let trials = trials.map(|(name, kind)| {
        let labs = labs.clone();
        Trial::test(name, move || labs.run_case(name, kind)).with_ignored_flag(is_skipped || NIGHTLY.contains(&name))
    });
    let conclusion = libtest_mimic::run(&arguments, trials.collect());
    labs.take_down_free_labs().unwrap();
    conclusion.exit();
}
