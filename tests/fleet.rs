//! Two clusters under one program, against two modelled ones in virtual time: one machine of all is taken down at a
//! time, and two outages at once stay two.
//!
//! The loop, the engine, the shipped playbooks and the limits are the program's own. Left out: a journal, kills, chance
//! in what happens (`tests/simulation`).

#![expect(clippy::unwrap_used, reason = "a test says what went wrong by panicking")]

use std::collections::BTreeMap;
use std::time::Duration;

use defib::driver::{Driver, Ports};
use defib_engine::action::ActionClass;
use defib_engine::event::{EngineEvent, StepPermit};
use defib_engine::fleet::FleetSettings;
use defib_engine::ledger::{Reservation, RunEffect};
use defib_engine::limit::{DisruptionLimits, RateLimit};
use defib_engine::observation::{ClusterId, ProbeKind, ProbeTarget};
use defib_engine::record::{JournalBatch, JournalRecord, RunOutcome};
use defib_engine::route::ApiRoute;
use defib_engine::saved::SavedState;
use defib_engine::settings::OperatingMode;
use defib_engine::status::ClusterStatus;
use defib_engine::time::{ClockReading, MonotonicTime, UnixMs};
use defib_model::ClusterModel;
use defib_model::fault::{Fault, FaultKind};
use defib_model::vip::VipMode;
use defib_model::world::{self, START_TIME, SimulatedWorld};

const EAST: &str = "east";
const WEST: &str = "west";

/// What the program hands out in one turn.
#[derive(Default)]
struct Desk {
    batches: Vec<JournalBatch>,
    wishes: Vec<(ProbeTarget, ProbeKind)>,
    steps: Vec<StepPermit>,
}

impl Ports for Desk {
    fn write(&mut self, batch: JournalBatch) {
        self.batches.push(batch);
    }

    fn ask(&mut self, target: ProbeTarget, kind: ProbeKind) {
        self.wishes.push((target, kind));
    }

    fn start(&mut self, step: StepPermit) {
        self.steps.push(step);
    }

    fn route(&mut self, _: &ClusterId, _: ApiRoute) {}

    fn publish(&mut self, _: &ClusterId, _: &ClusterStatus) {}
}

/// Two clusters, and what was written of them.
struct Stage {
    worlds: BTreeMap<ClusterId, SimulatedWorld>,
    driver: Driver<Desk>,
    now: MonotonicTime,
    wake: Option<MonotonicTime>,
    written: Vec<(MonotonicTime, ClusterId, JournalRecord)>,
    /// Steps that can hurt: when, and where.
    started: Vec<(MonotonicTime, ClusterId, ActionClass)>,
}

fn now(mono: MonotonicTime) -> ClockReading {
    ClockReading { mono, wall: UnixMs(START_TIME.0.saturating_add_unsigned(mono.0)) }
}

impl Stage {
    fn new() -> Stage {
        Stage::with(DisruptionLimits::default().per_fleet, &SavedState::default())
    }

    /// With this limit on machines taken down in both together, and with what an earlier process left.
    fn with(per_fleet: RateLimit, saved: &SavedState) -> Stage {
        let playbooks = defib::playbook::load_playbooks(defib::playbook::BUILTIN_PLAYBOOKS, None).unwrap();
        let mut settings = world::model_settings(3, OperatingMode::Act, playbooks);
        let cluster = settings.clusters.values().next().cloned().unwrap();
        settings.disruption_limits.per_fleet = per_fleet;
        settings.clusters = [EAST, WEST].map(|id| (id.to_owned(), cluster.clone())).into();
        let world = |(seed, id): (u64, &str)| {
            let alone = FleetSettings { clusters: [(id.to_owned(), cluster.clone())].into(), ..settings.clone() };
            (id.to_owned(), SimulatedWorld::new(&alone, ClusterModel::healthy(3, VipMode::KubeVip, seed), seed))
        };
        let mut worlds: BTreeMap<ClusterId, SimulatedWorld> = [(1, EAST), (2, WEST)].map(world).into();
        // The clusters have started before the program does.
        let began = MonotonicTime(7_000);
        worlds.values_mut().for_each(|world| drop(world.advance(began, false)));
        let driver = Driver::new(&settings, saved, now(began), Desk::default());
        let (written, started) = (Vec::new(), Vec::new());
        let mut stage = Stage { worlds, driver, now: began, wake: Some(began), written, started };
        stage.play(Duration::from_secs(400));
        stage
    }

    fn break_(&mut self, cluster: &str, kind: FaultKind, node: &str) {
        self.worlds.get_mut(cluster).unwrap().model.inject(&Fault { kind, node: node.to_owned() });
    }

    fn mend(&mut self, cluster: &str, kind: FaultKind, node: &str) {
        self.worlds.get_mut(cluster).unwrap().model.clear_fault(&Fault { kind, node: node.to_owned() });
    }

    fn play(&mut self, for_: Duration) {
        let end = self.now + for_;
        loop {
            let next =
                self.worlds.values().filter_map(SimulatedWorld::next_event_at).chain(self.wake).min().unwrap_or(end);
            let at = next.max(self.now);
            if at > end {
                self.now = end;
                return;
            }
            self.now = at;
            let events: Vec<EngineEvent> = self.worlds.values_mut().flat_map(|world| world.advance(at, true)).collect();
            self.wake = self.driver.turn(events, now(at)).map(|wake| wake.max(MonotonicTime(at.0 + 1)));
            let desk = std::mem::take(&mut self.driver.ports);
            self.carry_out(desk);
        }
    }

    fn carry_out(&mut self, desk: Desk) {
        for batch in desk.batches {
            let (cluster, id) = (batch.cluster.clone(), batch.id);
            self.written.extend(batch.records.into_iter().map(|record| (self.now, cluster.clone(), record)));
            let stored = EngineEvent::BatchStored { cluster: cluster.clone(), batch: id, result: Ok(()) };
            self.worlds.get_mut(&cluster).unwrap().emit(Duration::from_millis(2), stored);
        }
        for (target, kind) in desk.wishes {
            // Both ask the same canary.
            let of = target.cluster().cloned().unwrap_or_else(|| EAST.to_owned());
            self.worlds.get_mut(&of).unwrap().request_probe(&target, kind);
        }
        for step in desk.steps {
            let (cluster, class) = (step.cluster().clone(), step.action().class());
            if class > ActionClass::Harmless {
                self.started.push((self.now, cluster.clone(), class));
            }
            self.worlds.get_mut(&cluster).unwrap().start_step(&step);
        }
    }

    /// When a run of this cluster ended so.
    fn ended(&self, cluster: &str, how: RunOutcome) -> Option<MonotonicTime> {
        let it = |(_, of, record): &&(MonotonicTime, ClusterId, JournalRecord)| {
            of == cluster && matches!(record, JournalRecord::Run { state, .. } if *state == how)
        };
        self.written.iter().find(it).map(|(at, ..)| *at)
    }
}

#[test]
fn one_machine_of_all_clusters_is_taken_down_at_a_time() {
    let mut stage = Stage::new();
    stage.break_(EAST, FaultKind::HangEtcd, "cp2");
    stage.break_(WEST, FaultKind::HangEtcd, "cp3");
    stage.play(Duration::from_secs(1_200));

    let [(first, one, ActionClass::Disruptive), (second, other, ActionClass::Disruptive)] = stage.started.as_slice()
    else {
        panic!("{:?}", stage.started)
    };
    assert_ne!(one, other);
    let over = stage.ended(one, RunOutcome::Recovered).unwrap();
    assert!(first < &over && &over <= second, "{first:?} {over:?} {second:?}");
    assert!(stage.ended(other, RunOutcome::Recovered).is_some());

    let mut holds = stage.written.iter().filter_map(|(at, of, record)| match record {
        JournalRecord::Blocker { check: "one-at-a-time", raised, text, .. } if of == other => {
            Some((at, *raised, text.as_str()))
        }
        _ => None,
    });
    let elsewhere = |(_, raised, text): &(&MonotonicTime, bool, &str)| {
        *raised && *text == "a repair takes a node of another cluster down"
    };
    assert!(holds.any(|hold| elsewhere(&hold)), "{:?}", stage.written);
    let (lifted, ..) = holds.find(|(_, raised, _)| !raised).unwrap();
    assert!(lifted >= &over && lifted <= second, "{lifted:?}");
}

#[test]
fn all_clusters_together_have_one_limit_on_machines_taken_down() {
    let mut stage = Stage::with(RateLimit { count: 1, window: Duration::from_secs(3_600) }, &SavedState::default());
    stage.break_(EAST, FaultKind::HangEtcd, "cp2");
    stage.play(Duration::from_secs(600));
    stage.break_(WEST, FaultKind::HangEtcd, "cp3");
    stage.play(Duration::from_secs(4_800));
    let [(first, one, ActionClass::Disruptive), (second, other, ActionClass::Disruptive)] = stage.started.as_slice()
    else {
        panic!("{:?}", stage.started)
    };
    assert_eq!((one.as_str(), other.as_str()), (EAST, WEST));
    let apart = second.since(*first);
    // A reboot is announced for a minute, once there is room.
    assert!(apart >= Duration::from_secs(3_600) && apart < Duration::from_secs(3_720), "{apart:?}");
    let told = stage.written.iter().any(|(_, of, record)| match record {
        JournalRecord::Blocker { check: "budget", raised: true, text, .. } => {
            of == WEST && text.contains("all clusters: 1 of 1 runs in 1h")
        }
        _ => false,
    });
    assert!(told, "{:?}", stage.written);
}

#[test]
fn a_machine_that_was_taken_down_counts_also_after_its_cluster_has_left_the_configuration() {
    let [cluster, node, playbook, run, action] = ["north", "cp1", "reboot", "R-1", "reboot-node"].map(str::to_owned);
    let (class, at, age, ended) = (ActionClass::Disruptive, START_TIME, Some(Duration::ZERO), RunEffect::Ended);
    let (unheard, changed_nothing) = (None, false);
    let spent = Reservation {
        cluster,
        node,
        playbook,
        run,
        class,
        at,
        age,
        effect: ended,
        action,
        unconfirmed_restart: unheard,
        changed_nothing,
    };
    let saved = SavedState { reservations: vec![spent], ..SavedState::default() };
    let mut stage = Stage::with(RateLimit { count: 1, window: Duration::from_secs(3_600) }, &saved);
    stage.break_(EAST, FaultKind::HangEtcd, "cp2");
    stage.play(Duration::from_secs(400));
    let full = |(.., record): &(MonotonicTime, ClusterId, JournalRecord)| matches!(record, JournalRecord::Blocker { check: "budget", text, .. } if text.contains("all clusters: 1 of 1"));
    assert!(stage.started.is_empty() && stage.written.iter().any(full), "{:?}", stage.started);
}

#[test]
fn gentle_steps_in_two_clusters_do_not_wait_for_each_other() {
    let mut stage = Stage::new();
    stage.break_(EAST, FaultKind::HangApiserver, "cp2");
    stage.break_(WEST, FaultKind::HangApiserver, "cp3");
    stage.play(Duration::from_secs(70));
    let [(first, one, ActionClass::Service), (second, other, ActionClass::Service)] = stage.started.as_slice() else {
        panic!("{:?}", stage.started)
    };
    assert!(one != other && second.since(*first) < Duration::from_secs(10), "{:?}", stage.started);
    assert_eq!((stage.ended(one, RunOutcome::Recovered), stage.ended(other, RunOutcome::Recovered)), (None, None));
    stage.play(Duration::from_secs(60));
    assert!(stage.ended(EAST, RunOutcome::Recovered).is_some() && stage.ended(WEST, RunOutcome::Recovered).is_some());
}

#[test]
fn two_outages_in_one_cluster_are_two_incidents_and_the_neighbour_has_none() {
    let mut stage = Stage::new();
    stage.break_(EAST, FaultKind::StopKubelet, "cp1");
    stage.break_(EAST, FaultKind::EtcdCannotStart, "cp3");
    stage.play(Duration::from_secs(60));
    let mut east = roots(&stage, EAST);
    east.sort();
    assert_eq!(east, ["etcd-member-down cp3", "kubelet-down cp1"]);
    assert_eq!(roots(&stage, WEST), Vec::<String>::new());
    stage.mend(EAST, FaultKind::EtcdCannotStart, "cp3");
    stage.play(Duration::from_secs(500));
    let left = roots(&stage, EAST);
    assert!(left.is_empty(), "{left:?} {:#?}", stage.written);
    let neighbour =
        stage.written.iter().find(|(_, of, record)| of == WEST && matches!(record, JournalRecord::Incident { .. }));
    assert!(neighbour.is_none(), "{neighbour:?}");
}

fn roots(stage: &Stage, cluster: &str) -> Vec<String> {
    let status = stage.driver.status(&cluster.to_owned()).unwrap();
    status.incidents.iter().map(|incident| incident.root.to_string()).collect()
}
