//! What was seen before is seen again for nothing: an observation without news takes nothing from the allocator.
//!
//! Most observations of a fleet that is well are such. Left out: how long it takes, and what figures that are kept for
//! a window take (`tests/bench/engine`); what is judged once a second, for time itself makes news.

use std::alloc::System;
use std::time::Duration;

use defib_engine::event::EngineEvent;
use defib_engine::fleet::{FleetEngine, FleetSettings};
use defib_engine::observation::{Observation, ProbeKind, ProbePath};
use defib_engine::saved::SavedState;
use defib_engine::settings::ClusterSettings;
use defib_engine::time::{ClockReading, MonotonicTime, UnixMs};
use defib_model::ClusterModel;
use defib_model::vip::VipMode;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static COUNTED: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const NODES: [&str; 3] = ["cp1", "cp2", "cp3"];
/// Of these every answer is kept, for rates and quantiles.
const KEPT: [ProbeKind; 2] = [ProbeKind::EtcdMetrics, ProbeKind::TalosMachine];

fn now(at: MonotonicTime) -> ClockReading {
    ClockReading { mono: at, wall: UnixMs(1_771_286_400_000).after(at.since(MonotonicTime(0))) }
}

/// Everything that a cluster is asked, with what the model answers.
fn round(model: &mut ClusterModel, at: MonotonicTime) -> Vec<Observation> {
    let (cluster, nodes) = ("prod".to_owned(), NODES.map(str::to_owned));
    let own = |kind: ProbeKind| kind.targets(&cluster, &nodes).into_iter().map(move |target| (target, kind));
    let asked = ProbeKind::common().flat_map(own);
    model.advance(at);
    asked
        .map(|(target, kind)| {
            let seen = model.probe(&target, kind).1;
            Observation { target, path: ProbePath::Direct, kind, sent_at: at, finished_at: at, outcome: seen }
        })
        .collect()
}

#[test]
fn what_was_seen_before_takes_nothing_from_the_allocator() {
    let cluster = ClusterSettings {
        nodes: NODES.map(str::to_owned).to_vec(),
        enabled_probes: ProbeKind::common().collect(),
        ..ClusterSettings::default()
    };
    let playbooks = defib::playbook::load_playbooks(defib::playbook::BUILTIN_PLAYBOOKS, None).unwrap();
    let settings =
        FleetSettings { clusters: [("prod".to_owned(), cluster)].into(), playbooks, ..FleetSettings::default() };
    let mut model = ClusterModel::healthy(3, VipMode::Talos, 1);
    let mut fleet = FleetEngine::restore(&settings, &SavedState::default(), now(MonotonicTime(0)));
    let mut last = Vec::new();
    for second in 1..=60 {
        let at = MonotonicTime(second * 1_000);
        last = round(&mut model, at);
        for observation in last.clone() {
            fleet.handle(EngineEvent::Observed(observation), now(at));
        }
        while fleet.poll(now(at)).is_some() {}
    }
    let again = MonotonicTime(60_000) + Duration::from_millis(100);
    for observation in last.into_iter().filter(|one| !KEPT.contains(&one.kind)) {
        let (kind, target) = (observation.kind.name(), observation.target.to_string());
        let event = EngineEvent::Observed(Observation { sent_at: again, finished_at: again, ..observation });
        let counted = Region::new(COUNTED);
        fleet.handle(event, now(again));
        let news = fleet.poll(now(again)).is_some();
        let taken = counted.change();
        assert_eq!((news, taken.allocations + taken.reallocations), (false, 0), "{kind} of {target}");
    }
}
