//! End to end: defib against a control plane of real parts. Three labs serve every test; each is raised before its
//! first, healed after each that broke something, and taken down after the last. No test needs another one before it.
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
mod figures;
mod healthy;
mod isolation;
mod judges;
mod labs;
mod leader;
mod load_balancer;
mod playbooks;
mod printed;
mod proxmox;
mod reboot;
mod replace;
mod scraped;
mod snapshot;
mod space;
mod stand_in;
mod starved;
mod support;
mod talos;
mod teardown;
mod traffic;
mod wire;
mod workers;

use defib_lab::Lab;
use labs::{Labs, Manner};
use libtest_mimic::{Arguments, Trial};
use support::Stage;

type Case = (&'static str, fn(&Stage));

/// They break nothing and restart nothing, so the lab is not healed between them.
const QUIET: &[Case] = &[
    ("wire::versions_services_and_containers_are_read_from_real_parts", wire::reads),
    ("wire::a_reader_may_not_restart", wire::reader_may_not_restart),
    ("wire::talos_refuses_to_restart_etcd", wire::etcd_is_not_restarted),
    ("wire::a_stranger_is_turned_away_at_the_first_call", wire::stranger),
    ("wire::the_kubelet_log_is_bounded_and_read", wire::kubelet_log),
    ("figures::etcd_machines_and_credentials_tell_theirs", figures::seen),
    ("check::a_healthy_cluster_is_healthy", check::healthy),
    ("check::nothing_is_known_where_no_credential_can_be_read", check::without_credentials),
    ("load_balancer::haproxy_is_healthy_and_its_failure_is_named", load_balancer::haproxy),
    ("printed::commands_that_change_nothing_work_without_talos", printed::without_talos),
    ("snapshot::a_snapshot_holds_what_was_put", snapshot::holds_what_was_put),
    ("snapshot::a_schedule_keeps_the_newest_and_tells_of_failures", snapshot::on_a_schedule),
    ("daemon::it_serves_its_health_and_metrics_and_ends_on_sigterm", daemon::endpoints),
    ("daemon::a_second_one_says_who_holds_the_journal", daemon::second),
];

/// It waits for minutes with little CPU time, so it runs while real Talos boots, which needs much.
const MOSTLY_IDLE: &[Case] = &[("drill::back_off", drill::back_off)];

/// The lab is healed before each. The order only saves time: the longest come first, and a person's reboot late, for a
/// guard lets no machine be rebooted within five minutes after another has booted, as the lab's do when it is raised.
const CASES: &[Case] = &[
    ("drill::lost_caller", drill::lost_caller),
    ("workers::half_of_two_hundred_are_lost", workers::half_of_two_hundred),
    ("replace::a_corrupt_member_joins_anew_by_a_persons_word", replace::joins_anew),
    ("reboot::a_call_reboots_one_machine", reboot::by_the_call),
    ("wire::a_restart_without_its_caller_leaves_the_kubelet_stopped", wire::restart_without_its_caller),
    ("wire::a_silent_etcd_is_silent_through_talos", wire::etcd_through_talos),
    ("healthy::a_cluster_without_talos_stays_healthy", healthy::without_talos),
    ("judges::taloss_client_understands_every_call", judges::every_call),
    ("judges::talosctl_works_of_one_node", judges::commands),
    ("judges::a_first_talosconfig_is_enough", judges::first_talosconfig),
    ("stand_in::a_node_of_taloss_own_is_read_and_restarted", stand_in::is_read_and_restarted),
    ("proxmox::a_machine_is_reset_and_started", proxmox::acts),
    ("figures::a_clock_that_is_off_is_seen", figures::clock),
    ("figures::a_starved_machine_shows_stolen_time", figures::starved),
    ("check::without_talos_a_hung_controller_manager_is_found", check::without_talos),
    ("check::without_talos_a_node_that_is_not_ready_is_found", check::not_ready_node),
    ("check::a_hung_member_is_named", check::hung_member),
    ("check::an_api_server_says_why_it_ended", check::last_words),
    ("check::a_frozen_machine_is_named_and_explains_alone", check::frozen_machine),
    ("detect::a_death_is_suspected_and_a_silence_is_not_and_both_are_found", detect::death_and_silence),
    ("command::nothing_to_recover_and_a_pause_round_trip", command::round_trip),
    ("dashboard::it_is_live_says_when_it_is_not_and_acts_once", dashboard::in_a_browser),
    ("traffic::two_hundred_connections_go_through_the_lifeline", traffic::through_the_lifeline),
    ("isolation::cut_off_it_names_itself_and_touches_nothing", isolation::cut_off),
    ("playbooks::a_container_is_restarted_and_a_running_kubelet_left_alone", playbooks::container),
    ("playbooks::a_hung_api_server_is_restarted", playbooks::hung_apiserver),
    ("playbooks::a_talosconfig_alone_is_enough_to_act", playbooks::by_talosconfig_alone),
    ("leader::it_is_handed_over_once", leader::is_handed_over),
    ("space::a_full_etcd_takes_writes_again", space::is_reclaimed),
    ("proxmox::a_machine_that_stands_still_is_woken", proxmox::woken),
    ("proxmox::a_machine_that_crashed_is_started", proxmox::revived),
    ("reboot::a_person_has_one_machine_rebooted", reboot::by_a_person),
    ("teardown::an_up_that_was_killed_is_cleared_away", teardown::killed_up),
];

/// What is judged to the second, or takes the processors itself: no other case is played meanwhile.
const ALONE: &[Case] = &[
    ("drill::vip_lost", drill::vip_lost),
    ("drill::host_starved", drill::host_starved),
    ("drill::incident_a", drill::incident_a),
    ("drill::incident_b", drill::incident_b),
    ("starved::without_processor_time_it_accuses_nobody", starved::accuses_nobody),
];

/// What takes minutes in which the machine does little else: `make nightly` plays it, with `--ignored`.
const NIGHTLY: &[&str] =
    &["drill::incident_a", "starved::without_processor_time_it_accuses_nobody", "talos::long_drills"];

/// On a lab whose etcds write to the machine's disk; the others keep everything in memory, so that a busy disk is not
/// taken for a fault.
const ON_DISK: &[Case] = &[("figures::a_slow_disk_shows_in_fsyncs_and_is_found", figures::slow_disk)];

/// On a lab with two workers.
const WITH_WORKERS: &[Case] =
    &[("workers::their_host_starves_and_kills_them", workers::starved_and_killed_by_their_host)];

/// On real nodes of Talos, which take minutes to come up: a case has a cluster of its own.
const ON_TALOS: &[Case] = &[
    ("talos::real_nodes_stay_healthy_and_are_repaired", talos::real_nodes),
    ("talos::long_drills", talos::long_drills),
];

/// Names the case that this process plays on the lab of `DEFIB_LAB`; without it, it has others play them all.
const CASE: &str = "E2E_CASE";
/// Cases mostly wait for a cluster, so each of so many labs plays one.
const LABS: usize = 3;

fn main() {
    rustls::crypto::ring::default_provider().install_default().expect("no provider is installed yet");
    let cases = || [QUIET, ON_TALOS, MOSTLY_IDLE, CASES, ALONE, ON_DISK, WITH_WORKERS].into_iter().flatten();
    if let Ok(wanted) = std::env::var(CASE) {
        let (_, case) = cases().find(|(name, _)| *name == wanted).expect("the case exists");
        return case(&Stage { lab: Lab::attach().expect("its lab is up") });
    }
    let mut arguments = Arguments::from_args();
    let is_skipped = !arguments.list && !defib_harness::has_root();
    let labs_max = if defib_harness::checks_time_limits() { 1 } else { LABS };
    let threads = arguments.test_threads.unwrap_or(LABS).clamp(1, labs_max);
    arguments.test_threads = Some(threads);
    let labs = Labs::new(threads);
    let trials = [
        // First, because it is the longest.
        (ON_TALOS, Manner::NeedsTalos),
        (WITH_WORKERS, Manner::NeedsWorkers),
        (MOSTLY_IDLE, Manner::Breaks),
        (QUIET, Manner::BreaksNothing),
        (CASES, Manner::Breaks),
        // Another lab plays the last of the others meanwhile.
        (ON_DISK, Manner::NeedsDisk),
        (ALONE, Manner::NeedsQuiet),
    ];
    let trials = trials.into_iter().flat_map(|(cases, manner)| cases.iter().map(move |(name, _)| (*name, manner)));
    let trials = trials.map(|(name, manner)| {
        let labs = labs.clone();
        Trial::test(name, move || labs.play(name, manner)).with_ignored_flag(is_skipped || NIGHTLY.contains(&name))
    });
    let conclusion = libtest_mimic::run(&arguments, trials.collect());
    labs.take_down_free_labs().unwrap();
    conclusion.exit();
}
