//! Two simulated clusters under one daemon, in virtual time: only one machine across all clusters is disrupted at a
//! time, and two simultaneous outages remain separate.
//!
//! The loop, the engine, the built-in playbooks and the limits are the real ones. The journal, crashes and random
//! faults are covered in `tests/simulation`. A *regression* means that a cluster got worse after a repair.

#![expect(clippy::unwrap_used, reason = "tests report failures by panicking")]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use defib::engine_driver::{EngineDriver, EngineIo};
use defib_engine::action::ActionRiskLevel;
use defib_engine::fleet::FleetSettings;
use defib_engine::interface::event::{DefibProcessHealth, EngineEvent, StepExecutionPermit};
use defib_engine::interface::record::{JournalBatch, JournalRecord, RunOutcome};
use defib_engine::interface::saved_state::SavedState;
use defib_engine::interface::settings::OperatingMode;
use defib_engine::interface::status::ClusterStatus;
use defib_engine::observation::{ClusterId, ProbeKind, ProbeTarget};
use defib_engine::safety::action_ledger::{RepairStatus, StepReservation};
use defib_engine::safety::rate_limit::{DisruptiveRepairLimits, RateLimit};
use defib_engine::state::apiserver_route::ApiRoute;
use defib_engine::time::{ClockReading, MonotonicTime, UnixMs};
use defib_simulator::fault::{Fault, FaultKind};
use defib_simulator::vip::SimulatedVipProvider;
use defib_simulator::world::{SIMULATION_START_TIME, SimulatedWorld};
use defib_simulator::{ClusterModel, world};

const NODE_COUNT: u64 = 3;
const EAST: &str = "east";
const WEST: &str = "west";
/// The name of the safety check that enforces the rate limits.
const RATE_LIMIT_CHECK: &str = "budget";

/// The driver's output in one iteration.
#[derive(Default)]
struct CollectedOutput {
    batches: Vec<JournalBatch>,
    probe_requests: Vec<(ProbeTarget, ProbeKind)>,
    steps: Vec<StepExecutionPermit>,
}

impl EngineIo for CollectedOutput {
    fn write_journal_batch(&mut self, batch: JournalBatch) {
        self.batches.push(batch);
    }

    fn request_probe(&mut self, target: ProbeTarget, kind: ProbeKind) {
        self.probe_requests.push((target, kind));
    }

    fn start_step(&mut self, step: StepExecutionPermit) {
        self.steps.push(step);
    }

    fn set_api_route(&mut self, _: &ClusterId, _: ApiRoute) {}

    fn publish_status(&mut self, _: &ClusterId, _: &ClusterStatus) {}
}

/// Two simulated clusters, and the records written about them.
struct FleetFixture {
    worlds: BTreeMap<ClusterId, SimulatedWorld>,
    driver: EngineDriver<CollectedOutput>,
    now: MonotonicTime,
    next_iteration_at: Option<MonotonicTime>,
    journal_records: Vec<(MonotonicTime, ClusterId, JournalRecord)>,
    /// When and in which cluster each step started.
    mutating_steps: Vec<(MonotonicTime, ClusterId, ActionRiskLevel)>,
}

fn clock_at(monotonic: MonotonicTime) -> ClockReading {
    ClockReading { monotonic, wall: UnixMs(SIMULATION_START_TIME.0.saturating_add_unsigned(monotonic.0)) }
}

impl FleetFixture {
    fn new() -> FleetFixture {
        FleetFixture::with_limit(DisruptiveRepairLimits::default().per_fleet, &SavedState::default())
    }

    /// Starts with this fleet-wide limit on disruptive runs, and with the state of an earlier process.
    fn with_limit(per_fleet: RateLimit, saved: &SavedState) -> FleetFixture {
        let playbooks =
            defib_config::playbook::load_playbooks(defib_config::playbook::BUILTIN_PLAYBOOKS, None).unwrap();
        let mut settings = world::simulated_fleet_settings(NODE_COUNT, OperatingMode::Act, playbooks);
        let cluster = settings.clusters.values().next().cloned().unwrap();
        settings.disruption_limits.per_fleet = per_fleet;
        settings.clusters = [EAST, WEST].map(|id| (id.to_owned(), cluster.clone())).into();
        let world = |(seed, id): (u64, &str)| {
            let single = FleetSettings { clusters: [(id.to_owned(), cluster.clone())].into(), ..settings.clone() };
            (
                id.to_owned(),
                SimulatedWorld::new(
                    &single,
                    ClusterModel::healthy(NODE_COUNT, SimulatedVipProvider::KubeVip, seed),
                    seed,
                ),
            )
        };
        let mut worlds: BTreeMap<ClusterId, SimulatedWorld> = [(1, EAST), (2, WEST)].map(world).into();
        // The clusters start before the daemon does.
        let start = MonotonicTime(7_000);
        let is_daemon_running = false;
        worlds.values_mut().for_each(|world| drop(world.advance_to(start, is_daemon_running)));
        let driver = EngineDriver::new(&settings, saved, clock_at(start), CollectedOutput::default());
        let mut fixture = FleetFixture {
            worlds,
            driver,
            now: start,
            next_iteration_at: Some(start),
            journal_records: Vec::new(),
            mutating_steps: Vec::new(),
        };
        // Let the healthy clusters settle before any fault.
        fixture.run_for(Duration::from_secs(400));
        fixture
    }

    fn inject(&mut self, cluster: &str, kind: FaultKind, node: &str) {
        self.worlds.get_mut(cluster).unwrap().model.inject_fault(&Fault { kind, node: node.to_owned() });
    }

    fn clear_fault(&mut self, cluster: &str, kind: FaultKind, node: &str) {
        self.worlds.get_mut(cluster).unwrap().model.clear_fault(&Fault { kind, node: node.to_owned() });
    }

    fn run_for(&mut self, duration: Duration) {
        let end = self.now + duration;
        loop {
            let next = self
                .worlds
                .values()
                .filter_map(SimulatedWorld::next_event_at)
                .chain(self.next_iteration_at)
                .min()
                .unwrap_or(end);
            let at = next.max(self.now);
            if at > end {
                self.now = end;
                return;
            }
            self.now = at;
            let is_daemon_running = true;
            let events: Vec<EngineEvent> =
                self.worlds.values_mut().flat_map(|world| world.advance_to(at, is_daemon_running)).collect();
            self.next_iteration_at =
                self.driver.run_iteration(events, clock_at(at)).map(|wake| wake.max(MonotonicTime(at.0 + 1)));
            let output = std::mem::take(&mut self.driver.io);
            self.dispatch(output);
        }
    }

    fn dispatch(&mut self, output: CollectedOutput) {
        for batch in output.batches {
            let cluster = batch.cluster.clone();
            let batch_id = batch.id;
            self.journal_records.extend(batch.records.into_iter().map(|record| (self.now, cluster.clone(), record)));
            let stored = EngineEvent::JournalBatchStored { cluster: cluster.clone(), batch_id, result: Ok(()) };
            self.worlds.get_mut(&cluster).unwrap().schedule_event(Duration::from_millis(2), stored);
        }
        for (target, kind) in output.probe_requests {
            // Both clusters share the connectivity test address.
            let cluster_id = target.cluster().cloned().unwrap_or_else(|| EAST.to_owned());
            self.worlds.get_mut(&cluster_id).unwrap().request_probe(&target, kind);
        }
        for step in output.steps {
            let cluster = step.cluster().clone();
            let risk_level = step.action().risk_level();
            if risk_level > ActionRiskLevel::ReadOnly {
                self.mutating_steps.push((self.now, cluster.clone(), risk_level));
            }
            self.worlds.get_mut(&cluster).unwrap().start_step(&step);
        }
    }

    /// Tells the engine how late defib's probes start.
    fn report_probe_delay(&mut self, timer_lag: Duration) {
        let health = EngineEvent::DefibProcessHealth(DefibProcessHealth { timer_lag, pause_reason_from_file: None });
        self.worlds.get_mut(EAST).unwrap().schedule_event(Duration::ZERO, health);
    }

    /// Runs for a minute, and returns how many evaluations of this cluster were current in that time.
    fn count_evaluations_for_a_minute(&mut self, cluster: &str) -> usize {
        let evaluation_after_a_second = |_| {
            self.run_for(Duration::from_secs(1));
            self.driver.cluster_status(&cluster.to_owned()).unwrap().evaluated_at.monotonic
        };
        (0..60).map(evaluation_after_a_second).collect::<BTreeSet<_>>().len()
    }

    /// Returns when and in which cluster each mutating step started. Panics unless there are two, both of this level.
    #[track_caller]
    fn expect_two_steps(&self, risk_level: ActionRiskLevel) -> [(MonotonicTime, ClusterId); 2] {
        let steps = &self.mutating_steps;
        assert!(steps.len() == 2 && steps.iter().all(|(.., level)| *level == risk_level), "{steps:?}");
        [&steps[0], &steps[1]].map(|(at, cluster, _)| (*at, cluster.clone()))
    }

    fn has_regression(&self) -> bool {
        self.journal_records.iter().any(|(.., record)| matches!(record, JournalRecord::PostRepairRegression(_)))
    }

    /// When a run in this cluster ended with this outcome.
    fn run_ended_at(&self, cluster: &str, outcome: RunOutcome) -> Option<MonotonicTime> {
        let is_match = |(_, cluster_id, record): &&(MonotonicTime, ClusterId, JournalRecord)| {
            cluster_id == cluster
                && matches!(record, JournalRecord::RunEnded { outcome: actual, .. } if *actual == outcome)
        };
        self.journal_records.iter().find(is_match).map(|(at, ..)| *at)
    }
}

#[test]
fn takes_down_one_machine_at_a_time_across_clusters() {
    let mut fixture = FleetFixture::new();
    fixture.inject(EAST, FaultKind::HangEtcd, "cp2");
    fixture.inject(WEST, FaultKind::HangEtcd, "cp3");
    fixture.run_for(Duration::from_secs(1_200));

    let [(first_at, first_cluster), (second_at, second_cluster)] =
        fixture.expect_two_steps(ActionRiskLevel::InterruptsMachine);
    assert_ne!(first_cluster, second_cluster);
    let recovered_at = fixture.run_ended_at(&first_cluster, RunOutcome::Recovered).unwrap();
    assert!(first_at < recovered_at && recovered_at <= second_at, "{first_at:?} {recovered_at:?} {second_at:?}");
    assert!(fixture.run_ended_at(&second_cluster, RunOutcome::Recovered).is_some());

    let mut blockers = fixture.journal_records.iter().filter_map(|(at, cluster_id, record)| match record {
        JournalRecord::BlockerChanged { check_name: "one-at-a-time", is_raised, text, .. }
            if *cluster_id == second_cluster =>
        {
            Some((at, *is_raised, text.as_str()))
        }
        _ => None,
    });
    let is_other_cluster = |(_, is_raised, text): &(&MonotonicTime, bool, &str)| {
        *is_raised && *text == "a disruptive repair is in progress in another cluster"
    };
    assert!(blockers.any(|blocker| is_other_cluster(&blocker)), "{:?}", fixture.journal_records);
    let (cleared_at, ..) = blockers.find(|(_, is_raised, _)| !is_raised).unwrap();
    assert!(*cleared_at >= recovered_at && *cleared_at <= second_at, "{cleared_at:?}");
}

#[test]
fn disruptive_limit_is_shared_by_all_clusters() {
    let mut fixture =
        FleetFixture::with_limit(RateLimit { max_runs: 1, window: Duration::from_secs(3_600) }, &SavedState::default());
    fixture.inject(EAST, FaultKind::HangEtcd, "cp2");
    fixture.run_for(Duration::from_secs(600));
    fixture.inject(WEST, FaultKind::HangEtcd, "cp3");
    fixture.run_for(Duration::from_secs(4_800));
    let [(first_at, first_cluster), (second_at, second_cluster)] =
        fixture.expect_two_steps(ActionRiskLevel::InterruptsMachine);
    assert_eq!((first_cluster.as_str(), second_cluster.as_str()), (EAST, WEST));
    let apart = second_at.duration_since(first_at);
    // A reboot is announced for a minute once the limit allows it.
    assert!(apart >= Duration::from_secs(3_600) && apart < Duration::from_secs(3_720), "{apart:?}");
    let blocked = fixture.journal_records.iter().any(|(_, cluster_id, record)| match record {
        JournalRecord::BlockerChanged { check_name: RATE_LIMIT_CHECK, is_raised: true, text, .. } => {
            cluster_id == WEST && text.contains("1 of 1 runs used across all clusters in the last 1h")
        }
        _ => false,
    });
    assert!(blocked, "{:?}", fixture.journal_records);
}

#[test]
fn disruptive_run_counts_after_its_cluster_is_removed() {
    // A reservation is a repair step that counts against the rate limits. This one is over and needs no follow-up.
    let earlier_reboot = StepReservation {
        cluster: "north".to_owned(),
        node: "cp1".to_owned(),
        playbook: "reboot".to_owned(),
        run_id: "R-1".to_owned(),
        risk_level: ActionRiskLevel::InterruptsMachine,
        reserved_at: SIMULATION_START_TIME,
        age_at_journal_load: Some(Duration::ZERO),
        repair_status: RepairStatus::FixedOrNotApplied,
        action_text: "reboot-node".to_owned(),
        restart_with_unknown_outcome: None,
        changed_nothing: false,
    };
    let saved = SavedState { rate_limit_reservations: vec![earlier_reboot], ..SavedState::default() };
    let mut fixture = FleetFixture::with_limit(RateLimit { max_runs: 1, window: Duration::from_secs(3_600) }, &saved);
    fixture.inject(EAST, FaultKind::HangEtcd, "cp2");
    fixture.run_for(Duration::from_secs(400));
    let is_limit_reached = |(.., record): &(MonotonicTime, ClusterId, JournalRecord)| {
        let JournalRecord::BlockerChanged { check_name: RATE_LIMIT_CHECK, text, .. } = record else { return false };
        text.contains("1 of 1 runs used across all clusters")
    };
    assert!(
        fixture.mutating_steps.is_empty() && fixture.journal_records.iter().any(is_limit_reached),
        "{:?}",
        fixture.mutating_steps
    );
}

#[test]
fn service_steps_in_two_clusters_run_concurrently() {
    let mut fixture = FleetFixture::new();
    fixture.inject(EAST, FaultKind::HangApiserver, "cp2");
    fixture.inject(WEST, FaultKind::HangApiserver, "cp3");
    fixture.run_for(Duration::from_secs(70));
    let [(first_at, first_cluster), (second_at, second_cluster)] =
        fixture.expect_two_steps(ActionRiskLevel::AffectsOneService);
    assert!(
        first_cluster != second_cluster && second_at.duration_since(first_at) < Duration::from_secs(10),
        "{:?}",
        fixture.mutating_steps
    );
    assert_eq!(
        (
            fixture.run_ended_at(&first_cluster, RunOutcome::Recovered),
            fixture.run_ended_at(&second_cluster, RunOutcome::Recovered)
        ),
        (None, None)
    );
    fixture.run_for(Duration::from_secs(60));
    assert!(
        fixture.run_ended_at(EAST, RunOutcome::Recovered).is_some()
            && fixture.run_ended_at(WEST, RunOutcome::Recovered).is_some()
    );
}

#[test]
fn own_network_failure_after_a_repair_is_not_a_regression() {
    for offset_ms in [0, 500, 1_000, 1_500] {
        let mut fixture = FleetFixture::new();
        fixture.inject(EAST, FaultKind::HangApiserver, "cp2");
        fixture.run_for(Duration::from_millis(130_000 + offset_ms));
        assert!(fixture.run_ended_at(EAST, RunOutcome::Recovered).is_some());
        for isolated_s in [8, 10, 11, 30] {
            for cluster in [EAST, WEST] {
                fixture.inject(cluster, FaultKind::IsolateDefib, "cp1");
            }
            fixture.run_for(Duration::from_secs(isolated_s));
            for cluster in [EAST, WEST] {
                fixture.clear_fault(cluster, FaultKind::IsolateDefib, "cp1");
            }
            fixture.run_for(Duration::from_secs(20));
            assert!(!fixture.has_regression(), "after {isolated_s} s of isolation at offset {offset_ms} ms");
        }
        // The other cluster proves that defib is connected, so this loss counts.
        fixture.inject(EAST, FaultKind::IsolateDefib, "cp1");
        fixture.run_for(Duration::from_secs(15));
        assert!(fixture.has_regression());
    }
}

#[test]
fn brief_loss_before_own_network_failure_is_not_a_regression() {
    let mut fixture = FleetFixture::new();
    fixture.inject(EAST, FaultKind::HangApiserver, "cp2");
    fixture.run_for(Duration::from_secs(130));
    assert!(fixture.run_ended_at(EAST, RunOutcome::Recovered).is_some());
    fixture.inject(EAST, FaultKind::IsolateDefib, "cp1");
    fixture.run_for(Duration::from_secs(6));
    fixture.inject(WEST, FaultKind::IsolateDefib, "cp1");
    fixture.run_for(Duration::from_secs(60));
    assert!(!fixture.has_regression());
}

#[test]
fn two_faults_open_two_incidents_in_their_cluster_only() {
    let mut fixture = FleetFixture::new();
    fixture.inject(EAST, FaultKind::StopKubelet, "cp1");
    fixture.inject(EAST, FaultKind::EtcdCannotStart, "cp3");
    fixture.run_for(Duration::from_secs(60));
    let mut east = root_causes(&fixture, EAST);
    east.sort();
    assert_eq!(east, ["etcd-member-down cp3", "kubelet-down cp1"]);
    assert_eq!(root_causes(&fixture, WEST), Vec::<String>::new());
    fixture.clear_fault(EAST, FaultKind::EtcdCannotStart, "cp3");
    fixture.run_for(Duration::from_secs(500));
    let remaining = root_causes(&fixture, EAST);
    assert!(remaining.is_empty(), "{remaining:?} {:#?}", fixture.journal_records);
    let west_incident = fixture
        .journal_records
        .iter()
        .find(|(_, cluster_id, record)| cluster_id == WEST && matches!(record, JournalRecord::IncidentChanged { .. }));
    assert!(west_incident.is_none(), "{west_incident:?}");
}

#[test]
fn overload_postpones_evaluations_of_a_healthy_cluster_but_not_of_a_fault() {
    let mut fixture = FleetFixture::new();
    let overload = Duration::from_secs(10);
    let counts = [overload, Duration::ZERO, overload].map(|delay| {
        fixture.report_probe_delay(delay);
        fixture.count_evaluations_for_a_minute(WEST)
    });
    assert!(counts[0] <= 4 && counts[1] >= 11 && counts[2] <= 4, "{counts:?}");
    fixture.inject(WEST, FaultKind::EtcdCannotStart, "cp3");
    fixture.run_for(Duration::from_secs(4));
    assert_eq!(root_causes(&fixture, WEST), ["etcd-member-down cp3"]);
}

fn root_causes(fixture: &FleetFixture, cluster: &str) -> Vec<String> {
    let status = fixture.driver.cluster_status(&cluster.to_owned()).unwrap();
    status.open_incidents.iter().map(|incident| incident.root_cause.to_string()).collect()
}
