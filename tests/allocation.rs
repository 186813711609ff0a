//! Tests that an observation (a probe result) identical to the previous one allocates nothing.
//!
//! Most observations of healthy clusters are like that. Timing and the cost of windowed metrics are measured in
//! `tests/bench/engine`. The regular evaluation is not covered, because time alone changes its input.

use std::alloc::System;
use std::time::Duration;

use defib_engine::fleet::{FleetEngine, FleetSettings};
use defib_engine::interface::event::EngineEvent;
use defib_engine::interface::saved_state::SavedState;
use defib_engine::interface::settings::ClusterSettings;
use defib_engine::observation::{Observation, ProbeAccessRoute, ProbeKind};
use defib_engine::time::{ClockReading, MonotonicTime, UnixMs};
use defib_simulator::ClusterModel;
use defib_simulator::vip::SimulatedVipProvider;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const NODES: [&str; 3] = ["cp1", "cp2", "cp3"];
/// The probe kinds whose every result is stored, for rates and quantiles.
const PROBES_WITH_HISTORY: [ProbeKind; 2] = [ProbeKind::EtcdMetrics, ProbeKind::MachineMetrics];

fn clock_reading_at(at: MonotonicTime) -> ClockReading {
    ClockReading { monotonic: at, wall: UnixMs(1_771_286_400_000).later_by(at.duration_since(MonotonicTime(0))) }
}

/// Returns the simulated result for every probe of a cluster.
fn probe_round(model: &mut ClusterModel, at: MonotonicTime) -> Vec<Observation> {
    let cluster = "prod".to_owned();
    let nodes = NODES.map(str::to_owned);
    let probes_of = |kind: ProbeKind| kind.targets(&cluster, &nodes).into_iter().map(move |target| (target, kind));
    let probes = ProbeKind::kinds_enabled_by_default().flat_map(probes_of);
    model.advance_to(at);
    probes
        .map(|(target, kind)| {
            let (_latency, outcome) = model.probe(&target, kind);
            Observation {
                target,
                access_route: ProbeAccessRoute::NodeAddress,
                kind,
                sent_at: at,
                finished_at: at,
                outcome,
            }
        })
        .collect()
}

#[test]
fn repeated_observation_does_not_allocate() {
    let cluster = ClusterSettings {
        nodes: NODES.map(str::to_owned).to_vec(),
        enabled_probes: ProbeKind::kinds_enabled_by_default().collect(),
        ..ClusterSettings::default()
    };
    let playbooks = defib_config::playbook::load_playbooks(defib_config::playbook::BUILTIN_PLAYBOOKS, None).unwrap();
    let settings =
        FleetSettings { clusters: [("prod".to_owned(), cluster)].into(), playbooks, ..FleetSettings::default() };
    let seed = 1;
    let mut model = ClusterModel::healthy(NODES.len() as u64, SimulatedVipProvider::Talos, seed);
    let mut engine = FleetEngine::restore(&settings, &SavedState::default(), clock_reading_at(MonotonicTime(0)));
    let mut last_round = Vec::new();
    for second in 1..=60 {
        let at = MonotonicTime(second * 1_000);
        last_round = probe_round(&mut model, at);
        for observation in last_round.clone() {
            engine.handle_event(EngineEvent::ProbeCompleted(observation), clock_reading_at(at));
        }
        while engine.poll(clock_reading_at(at)).is_some() {}
    }
    let repeated_at = MonotonicTime(60_000) + Duration::from_millis(100);
    for observation in last_round.into_iter().filter(|observation| !PROBES_WITH_HISTORY.contains(&observation.kind)) {
        let kind = observation.kind.name();
        let target = observation.target.to_string();
        let event =
            EngineEvent::ProbeCompleted(Observation { sent_at: repeated_at, finished_at: repeated_at, ..observation });
        let region = Region::new(ALLOCATOR);
        engine.handle_event(event, clock_reading_at(repeated_at));
        let has_output = engine.poll(clock_reading_at(repeated_at)).is_some();
        let stats = region.change();
        assert_eq!((has_output, stats.allocations + stats.reallocations), (false, 0), "{kind} of {target}");
    }
}
