//! Tests for limit windows, cooldowns and clock handling.
//!
//! A *reservation* counts one playbook step against the rate limits. The *fleet* is all monitored clusters.

use super::*;
use crate::action::{Action, RebootMode, RestartableService};
use crate::playbook::Playbook;
use crate::safety::rate_limit::PlaybookLimits;
use crate::testing::single_step_playbook;

const HOUR: Duration = Duration::from_secs(3600);

fn playbook(action: Action) -> Playbook {
    let limits = PlaybookLimits {
        per_node: RateLimit { max_runs: 2, window: HOUR },
        per_cluster: RateLimit { max_runs: 3, window: HOUR * 6 },
        cooldown: Duration::from_secs(300),
    };
    single_step_playbook(action, limits)
}

fn restart_playbook() -> Playbook {
    playbook(Action::RestartService { service: RestartableService::Kubelet, timeout: Duration::from_secs(60) })
}

fn clocks(mono_s: u64, wall_s: i64) -> ClockReading {
    ClockReading { monotonic: MonotonicTime(mono_s * 1_000), wall: UnixMs(wall_s * 1_000) }
}

fn reservation(node: &str, run: &str, wall_s: i64) -> StepReservation {
    StepReservation {
        cluster: "c".into(),
        node: node.into(),
        playbook: "p".into(),
        run_id: run.into(),
        risk_level: ActionRiskLevel::AffectsOneService,
        reserved_at: UnixMs(wall_s * 1_000),
        age_at_journal_load: None,
        repair_status: RepairStatus::Unverified,
        action_text: String::new(),
        restart_with_unknown_outcome: None,
        changed_nothing: false,
    }
}

fn check_limits(ledger: &ActionLedger, node: &str, playbook: &Playbook, at: ClockReading) -> RateLimitDecision {
    check_limits_in_fleet(ledger, node, playbook, RateLimitWindowUsage::default(), at)
}

fn check_limits_in_fleet(
    ledger: &ActionLedger,
    node: &str,
    playbook: &Playbook,
    fleet_disruption_usage: RateLimitWindowUsage,
    at: ClockReading,
) -> RateLimitDecision {
    let disruption_limits = DisruptiveRepairLimits::default();
    let limits = &playbook.limits;
    let mutating_step = playbook.mutating_step();
    let cluster = &"c".into();
    let node = &node.into();
    let playbook = &*playbook.name;
    ledger.check_rate_limits(
        &RateLimitRequest {
            cluster,
            node,
            playbook,
            playbook_limits: limits,
            mutating_step,
            disruption_limits,
            fleet_disruption_usage,
        },
        at,
    )
}

fn limit_usages(
    ledger: &ActionLedger,
    cluster: &str,
    nodes: &[&str],
    playbook: &Playbook,
    at: ClockReading,
) -> Vec<PlaybookRateLimitUsage> {
    let nodes: Vec<NodeName> = nodes.iter().map(|&node| node.to_owned()).collect();
    ledger.limit_usages(&cluster.to_owned(), &nodes, &playbook.name, &playbook.limits, at)
}

fn retry_after_secs(ledger: &ActionLedger, node: &str, at: ClockReading) -> Option<u64> {
    check_limits(ledger, node, &restart_playbook(), at).retry_after.map(|wait| wait.as_secs())
}

#[test]
fn third_run_waits_until_first_leaves_the_window() {
    let ledger = ActionLedger::from_saved_reservations(
        vec![reservation("n", "a", 10_000), reservation("n", "b", 11_000)],
        &[],
        clocks(0, 12_000),
    );
    assert_eq!(retry_after_secs(&ledger, "n", clocks(0, 12_000)), Some(1_600));
    assert_eq!(retry_after_secs(&ledger, "n", clocks(1_599, 13_599)), Some(1));
    assert_eq!(retry_after_secs(&ledger, "n", clocks(1_600, 13_600)), None);
    assert_eq!(retry_after_secs(&ledger, "other", clocks(0, 12_000)), None);
}

#[test]
fn the_cluster_has_a_window_of_its_own() {
    let ledger = ActionLedger::from_saved_reservations(
        vec![reservation("1", "a", 0), reservation("2", "b", 0), reservation("3", "c", 0)],
        &[],
        clocks(0, 7_200),
    );
    assert_eq!(retry_after_secs(&ledger, "4", clocks(0, 7_200)), Some(6 * 3_600 - 7_200));
}

#[test]
fn a_cooldown_counts_from_any_playbook_on_the_node() {
    let foreign = StepReservation { playbook: "another".into(), ..reservation("n", "a", 1_000) };
    let ledger = ActionLedger::from_saved_reservations(vec![foreign], &[], clocks(0, 1_100));
    assert_eq!(retry_after_secs(&ledger, "n", clocks(0, 1_100)), Some(200));
}

#[test]
fn wall_clock_jumps_do_not_free_the_window() {
    let mut ledger = ActionLedger::from_saved_reservations(vec![reservation("n", "a", 900)], &[], clocks(0, 1_000));
    ledger.reserve(reservation("n", "b", 1_000), clocks(0, 1_000));
    let a_day_ahead = clocks(400, 1_400 + 86_400);
    assert_eq!(retry_after_secs(&ledger, "n", a_day_ahead), Some(3_600 - 500), "a forward jump is ignored");
    let a_day_back = clocks(400, 1_400 - 86_400);
    assert_eq!(retry_after_secs(&ledger, "n", a_day_back), Some(3_600 - 500), "a backward jump is ignored");
    assert_eq!(ledger.reservation_timestamp(a_day_back), UnixMs(1_400_000), "the timestamp ignores the jump");
}

#[test]
fn future_timestamp_counts_as_new() {
    let ledger = ActionLedger::from_saved_reservations(
        vec![reservation("n", "a", 99_000), reservation("n", "b", 99_000)],
        &[],
        clocks(0, 1_000),
    );
    assert_eq!(retry_after_secs(&ledger, "n", clocks(0, 1_000)), Some(3_600));
    assert_eq!(retry_after_secs(&ledger, "n", clocks(600, 1_600)), Some(3_000), "the runs age from startup");
}

#[test]
fn known_age_overrides_wall_clock_advanced_while_stopped() {
    let aged =
        |run| StepReservation { age_at_journal_load: Some(Duration::from_secs(500)), ..reservation("n", run, 1_000) };
    let ledger = ActionLedger::from_saved_reservations(vec![aged("a"), aged("b")], &[], clocks(0, 1_500 + 86_400));
    assert_eq!(retry_after_secs(&ledger, "n", clocks(0, 1_500 + 86_400)), Some(3_100));
}

#[test]
fn several_steps_of_one_run_count_once() {
    let ledger = ActionLedger::from_saved_reservations(
        vec![reservation("n", "a", 1_000), reservation("n", "a", 1_010)],
        &[],
        clocks(0, 2_000),
    );
    assert_eq!(retry_after_secs(&ledger, "n", clocks(0, 2_000)), None);
}

#[test]
fn disruptive_steps_are_spaced_across_all_nodes() {
    let reboot = playbook(Action::RebootNode { mode: RebootMode::Default, timeout: Duration::from_secs(60) });
    let disruption = StepReservation {
        playbook: "q".into(),
        risk_level: ActionRiskLevel::InterruptsMachine,
        ..reservation("other", "a", 1_000)
    };
    let ledger = ActionLedger::from_saved_reservations(vec![disruption], &[], clocks(0, 1_100));
    let wait = |playbook| check_limits(&ledger, "n", playbook, clocks(0, 1_100)).retry_after.map(|wait| wait.as_secs());
    assert_eq!(wait(&reboot), Some(500));
    assert_eq!(wait(&restart_playbook()), None, "a service restart is not disruptive");
}

#[test]
fn a_reservation_is_remembered_for_thirty_days() {
    let at = |day: i64| clocks(0, day * 86_400);
    let mut ledger = ActionLedger::from_saved_reservations(
        vec![reservation("n", "a", 86_400), reservation("m", "b", 3 * 86_400)],
        &[],
        at(32),
    );
    ledger.reserve(reservation("k", "c", 32 * 86_400), at(32));
    let last = |node: &str| ledger.last_run_age(&"c".into(), &node.into(), "p", at(32));
    assert_eq!((last("n"), last("m")), (None, Some(Duration::from_secs(29 * 86_400))));
}

#[test]
fn five_runs_in_a_day_exhaust_a_playbook_until_acknowledged() {
    let runs =
        |count: i64| (0..count).map(|run| reservation("n", &format!("r{run}"), run * 4 * 3_600)).collect::<Vec<_>>();
    let twenty_days_s = 86_400 * 20;
    assert!(
        !check_limits(
            &ActionLedger::from_saved_reservations(runs(4), &[], clocks(0, twenty_days_s)),
            "n",
            &restart_playbook(),
            clocks(0, twenty_days_s)
        )
        .has_too_many_repeated_runs
    );
    let mut ledger = ActionLedger::from_saved_reservations(runs(5), &[], clocks(0, twenty_days_s));
    assert!(
        check_limits(&ledger, "n", &restart_playbook(), clocks(0, twenty_days_s)).has_too_many_repeated_runs,
        "waiting does not replace an acknowledgement"
    );
    assert!(!check_limits(&ledger, "other", &restart_playbook(), clocks(0, twenty_days_s)).has_too_many_repeated_runs);
    let six = ActionLedger::from_saved_reservations(runs(6), &[], clocks(0, twenty_days_s));
    assert!(
        check_limits(&six, "n", &restart_playbook(), clocks(0, twenty_days_s)).has_too_many_repeated_runs,
        "a sixth run also needs an acknowledgement"
    );
    ledger.acknowledge("p".into(), "n".into(), clocks(10, twenty_days_s));
    assert!(!check_limits(&ledger, "n", &restart_playbook(), clocks(11, twenty_days_s)).has_too_many_repeated_runs);

    let ack = ExhaustedPlaybookAck { cluster: "c".into(), playbook: "p".into(), node: "n".into() };
    let saved_acks =
        |at_s: i64| [TimestampedJournalRow { value: ack.clone(), written_at: UnixMs(at_s * 1_000), age: None }];
    let exhausted_after_restart = |at_s| {
        ActionLedger::from_saved_reservations(runs(5), &saved_acks(at_s), clocks(0, twenty_days_s))
            .has_too_many_repeated_runs(&"c".into(), &"n".into(), "p", clocks(0, twenty_days_s))
    };
    assert!(!exhausted_after_restart(17 * 3_600), "an acknowledgement outlives the process");
    assert!(!exhausted_after_restart(0), "an acknowledgement covers a run with the same timestamp");
    assert!(exhausted_after_restart(-1), "an acknowledgement does not cover later runs");
}

#[test]
fn acknowledgement_ends_backoff_of_earlier_runs_only() {
    let ack = ExhaustedPlaybookAck { cluster: "c".into(), playbook: "p".into(), node: "n".into() };
    let failed = || vec![StepReservation { repair_status: RepairStatus::Ineffective, ..reservation("n", "r", 600) }];
    let waits = |acked_s: i64| {
        let saved_acks = [TimestampedJournalRow { value: ack.clone(), written_at: UnixMs(acked_s * 1_000), age: None }];
        let ledger = ActionLedger::from_saved_reservations(failed(), &saved_acks, clocks(0, 1_200));
        let elsewhere =
            ledger.ineffective_run_backoff(&"c".into(), &"other".into(), "p", None, clocks(0, 1_200)).is_some();
        assert_eq!(
            ledger.last_ineffective_run_age(&"c".into(), &"n".into(), "p", clocks(0, 1_200)).is_some(),
            elsewhere
        );
        elsewhere
    };
    assert!(waits(599), "the run came after the acknowledgement");
    assert!(!waits(600) && !waits(601), "the acknowledgement covers the run");
    let late = clocks(0, 600 + i64::try_from(INEFFECTIVE_RUN_BACKOFF.as_secs()).unwrap());
    assert_eq!(
        ActionLedger::from_saved_reservations(failed(), &[], late).last_ineffective_run_age(
            &"c".into(),
            &"n".into(),
            "p",
            late
        ),
        None
    );
}

#[test]
fn limit_usages_agree_with_the_rate_limit_check() {
    let ledger = ActionLedger::from_saved_reservations(
        vec![reservation("n", "a", 10_000), reservation("n", "b", 11_000)],
        &[],
        clocks(0, 12_000),
    );
    let nodes = ["n", "other"];
    let used = |at| limit_usages(&ledger, "c", &nodes, &restart_playbook(), at);
    let summaries = |at| -> Vec<_> {
        let summarize = |usage: PlaybookRateLimitUsage| {
            (usage.subject.to_string(), usage.run_count, usage.max_runs, usage.remaining_runs(), usage.available_at)
        };
        used(at).into_iter().map(summarize).collect()
    };
    let full = Some(MonotonicTime(1_600_000));
    let cluster = ("cluster".to_owned(), 2, 3, 1, None);
    let idle_node = ("other".to_owned(), 0, 2, 2, None);
    assert_eq!(summaries(clocks(0, 12_000)), [cluster.clone(), ("n".to_owned(), 2, 2, 0, full), idle_node.clone()]);
    assert_eq!(used(clocks(0, 12_000)), used(clocks(1_599, 13_599)), "the usage is constant until a run expires");
    assert_eq!(summaries(clocks(1_600, 13_600)), [cluster, ("n".to_owned(), 1, 2, 1, None), idle_node]);
    assert!(
        limit_usages(&ledger, "elsewhere", &nodes, &restart_playbook(), clocks(0, 12_000))
            .iter()
            .all(|usage| usage.run_count == 0)
    );
}

#[test]
fn zero_limit_never_becomes_available() {
    let mut zero_limit = restart_playbook();
    zero_limit.limits.per_node.max_runs = 0;
    let ledger = ActionLedger::from_saved_reservations(Vec::new(), &[], clocks(0, 12_000));
    let usages = limit_usages(&ledger, "c", &["n"], &zero_limit, clocks(0, 12_000));
    let node = usages.iter().find(|usage| usage.subject == FindingSubject::Node("n".into())).unwrap();
    assert_eq!((node.remaining_runs(), node.available_at), (0, None));
    assert_eq!(check_limits(&ledger, "n", &zero_limit, clocks(0, 12_000)).retry_after, Some(MAX_RATE_LIMIT_WINDOW));
}

#[test]
fn disruption_limits_apply_across_playbooks_per_node_and_fleet() {
    let reboot = playbook(Action::RebootNode { mode: RebootMode::Default, timeout: Duration::from_secs(60) });
    let disruption = |playbook: &str, wall_s| StepReservation {
        playbook: playbook.into(),
        risk_level: ActionRiskLevel::InterruptsMachine,
        ..reservation("n", playbook, wall_s)
    };
    let at = clocks(0, 200_000);
    let retry_after = |rows: Vec<StepReservation>, node: &str| {
        check_limits(&ActionLedger::from_saved_reservations(rows, &[], at), node, &reboot, at).retry_after
    };
    let three = vec![disruption("a", 120_000), disruption("b", 140_000), disruption("c", 190_000)];
    assert_eq!(retry_after(three[..2].to_vec(), "n"), None);
    assert_eq!(
        retry_after(three.clone(), "n"),
        Some(Duration::from_secs(86_400 - 80_000)),
        "until the first is a day old"
    );
    assert_eq!(retry_after(three.clone(), "other"), None);
    let ledger = ActionLedger::from_saved_reservations(three, &[], at);
    assert_eq!(
        check_limits(&ledger, "n", &restart_playbook(), at).retry_after,
        None,
        "the disruption limits do not apply to a service restart"
    );

    let limit = RateLimit { max_runs: 2, window: HOUR };
    let used =
        |ages: &[u64]| RateLimitWindowUsage::from_run_ages(ages.iter().map(|age| Duration::from_secs(*age)), limit);
    assert_eq!(used(&[60, 4_000]), RateLimitWindowUsage { run_count: 1, time_until_available: None });
    assert_eq!(
        used(&[60, 3_600]),
        RateLimitWindowUsage { run_count: 1, time_until_available: None },
        "a run exactly as old as the window has expired"
    );
    let full = used(&[60, 600, 4_000]);
    assert_eq!(full, RateLimitWindowUsage { run_count: 2, time_until_available: Some(Duration::from_secs(3_000)) });
    let empty = ActionLedger::from_saved_reservations(Vec::new(), &[], at);
    let status = check_limits_in_fleet(&empty, "n", &reboot, full, at);
    assert_eq!(status.retry_after, Some(Duration::from_secs(3_000)));
    let message = status.reason.to_string();
    assert!(
        message == "rate limit for disruptive repairs reached (2 of 6 runs used across all clusters in the last 1h)",
        "{message}"
    );
    assert_eq!(check_limits_in_fleet(&empty, "n", &restart_playbook(), full, at).retry_after, None);
}

#[test]
fn ledger_is_empty_without_new_or_inherited_reservations() {
    assert!(
        !ActionLedger::from_saved_reservations(vec![reservation("n", "a", 10_000)], &[], clocks(0, 12_000)).is_empty()
    );
    let mut ledger = ActionLedger::from_saved_reservations(Vec::new(), &[], clocks(0, 12_000));
    assert!(ledger.is_empty());
    ledger.reserve(reservation("n", "a", 12_000), clocks(0, 12_000));
    assert!(!ledger.is_empty());
}

#[test]
fn cpu_weight_raise_is_kept_permanently_and_causes_no_cooldown() {
    let cluster = "c".to_owned();
    let node = "n".to_owned();
    let cpu_weight_raise = |run: &str, wall_s| StepReservation {
        action_text: "prioritise-vm".into(),
        playbook: "q".into(),
        ..reservation("n", run, wall_s)
    };
    let at = clocks(0, 12_000);
    let raise_age = |rows: Vec<StepReservation>| {
        ActionLedger::from_saved_reservations(rows, &[], at).time_since_cpu_weight_raised(&cluster, &node, at)
    };
    assert_eq!(raise_age(vec![cpu_weight_raise("a", 10_000)]), Some(Duration::from_secs(2_000)));
    assert_eq!(raise_age(vec![reservation("n", "a", 10_000)]), None);
    assert_eq!(raise_age(vec![StepReservation { changed_nothing: true, ..cpu_weight_raise("a", 10_000) }]), None);

    let mut ledger = ActionLedger::from_saved_reservations(Vec::new(), &[], at);
    ledger.reserve(cpu_weight_raise("a", 12_000), at);
    assert_eq!(ledger.time_since_cpu_weight_raised(&cluster, &node, at), None, "the step is still in progress");
    assert_eq!(
        check_limits(&ledger, "n", &restart_playbook(), clocks(5, 12_005)).retry_after,
        None,
        "raising the CPU weight starts no cooldown"
    );
    ledger.record_step_outcome("a", &StepOutcome::Done(String::new()));
    let year_s = 365 * 24 * 3_600;
    let later = clocks(year_s, 12_000 + year_s.cast_signed());
    ledger.reserve(reservation("n", "b", 12_000), later);
    assert_eq!(ledger.time_since_cpu_weight_raised(&cluster, &node, later), Some(Duration::from_secs(year_s)));
    ledger.record_step_outcome("a", &StepOutcome::Refused(String::new()));
    assert_eq!(ledger.time_since_cpu_weight_raised(&cluster, &node, later), None);
}
