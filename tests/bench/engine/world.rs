//! The world around the engine: many clusters that are all well, and see the same model.
//!
//! Rounds come as the daemon's own schedule gives them, so no two clusters are asked in step.

use std::collections::BTreeSet;

use defib_engine::event::EngineEvent;
use defib_engine::fleet::{FleetEngine, FleetSettings};
use defib_engine::observation::{Observation, ProbeKind, ProbeTarget};
use defib_engine::playbook::Playbook;
use defib_engine::saved::SavedState;
use defib_engine::schedule::ProbeSchedule;
use defib_engine::settings::{ClusterSettings, OperatingMode};
use defib_engine::time::{ClockReading, MonotonicTime, UnixMs};
use defib_model::ClusterModel;
use defib_model::vip::VipMode;

/// Design §16 counts so many.
pub(crate) const CLUSTERS: usize = 500;
/// Virtual time until windows and latches have what they need.
pub(crate) const WARM_S: u64 = 60;
/// In every cluster.
const NODES: [&str; 3] = ["cp1", "cp2", "cp3"];
/// The wall clock at the beginning; any would do.
const BEGINS: UnixMs = UnixMs(1_771_286_400_000);
/// For the model's chance and the rounds'.
const SEED: u64 = 1;
/// Both clocks.
pub(crate) fn now(at: MonotonicTime) -> ClockReading {
    ClockReading { mono: at, wall: BEGINS.after(at.since(MonotonicTime(0))) }
}

/// The clusters' world and the engine before anything was seen, with the shipped playbooks.
pub(crate) fn begin() -> Result<(World, FleetEngine), defib::yaml::YamlErrors> {
    let settings = settings(CLUSTERS, defib::playbook::load_playbooks(defib::playbook::BUILTIN_PLAYBOOKS, None)?);
    Ok((World::of(&settings), FleetEngine::restore(&settings, &SavedState::default(), now(MonotonicTime(0)))))
}

/// Polls until the engine has nothing more to say; whether it said anything.
pub(crate) fn poll(fleet: &mut FleetEngine, now: ClockReading) -> bool {
    let mut news = false;
    while let Some(ready) = fleet.poll(now) {
        news = true;
        if let Some(batch) = ready.batch {
            let stored = EngineEvent::BatchStored { cluster: batch.cluster, batch: batch.id, result: Ok(()) };
            fleet.handle(stored, now);
        }
    }
    news
}

/// So many clusters with every source, in mode act, nothing armed.
fn settings(clusters: usize, playbooks: Vec<Playbook>) -> FleetSettings {
    let cluster = ClusterSettings {
        nodes: NODES.map(str::to_owned).to_vec(),
        enabled_probes: ProbeKind::common().collect::<BTreeSet<_>>(),
        ..ClusterSettings::default()
    };
    let named = |number: usize| (format!("cluster-{number:03}"), cluster.clone());
    FleetSettings {
        mode: OperatingMode::Act,
        clusters: (0..clusters).map(named).collect(),
        playbooks,
        ..FleetSettings::default()
    }
}

/// Who is asked when, and what they say.
pub(crate) struct World {
    model: ClusterModel,
    asked: Vec<(ProbeTarget, ProbeKind)>,
    schedule: ProbeSchedule,
}

impl World {
    /// Every kind of probe for everything that the settings name.
    fn of(settings: &FleetSettings) -> World {
        let mut asked = Vec::new();
        for (cluster, known) in &settings.clusters {
            for &kind in &known.enabled_probes {
                asked.extend(kind.targets(cluster, &known.nodes).into_iter().map(|target| (target, kind)));
            }
        }
        let every = asked.iter().map(|(_, kind)| kind.interval()).collect();
        let schedule = ProbeSchedule::new(every, SEED, MonotonicTime(0));
        World { model: ClusterModel::healthy(NODES.len() as u64, VipMode::Talos, SEED), asked, schedule }
    }

    /// What is seen until then, each with when, in order.
    pub(crate) fn until(&mut self, end: MonotonicTime) -> Vec<(MonotonicTime, EngineEvent)> {
        let mut seen = Vec::new();
        while let Some(due) = self.schedule.next_due().filter(|due| *due < end) {
            let Some(index) = self.schedule.take_due(due) else { break };
            let (target, kind) = &self.asked[index];
            self.model.advance(due);
            let (after, answer) = self.model.probe(target, *kind);
            let at = due + after;
            let observation = Observation {
                target: target.clone(),
                path: kind.spec().path,
                kind: *kind,
                sent_at: due,
                finished_at: at,
                outcome: answer,
            };
            seen.push((at, EngineEvent::Observed(observation)));
        }
        seen.sort_by_key(|(at, _)| *at);
        seen
    }
}
