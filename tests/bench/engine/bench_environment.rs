//! The environment of the engine benchmarks: many healthy clusters that share one simulated cluster.
//!
//! Probes follow the daemon's own schedule, so no two clusters are probed in lockstep.

use std::collections::BTreeSet;
use std::process::ExitCode;

use defib_engine::fleet::{FleetEngine, FleetSettings};
use defib_engine::interface::event::EngineEvent;
use defib_engine::interface::saved_state::SavedState;
use defib_engine::interface::settings::{ClusterSettings, OperatingMode};
use defib_engine::observation::{Observation, ProbeKind, ProbeTarget};
use defib_engine::playbook::Playbook;
use defib_engine::time::probe_schedule::ProbeSchedule;
use defib_engine::time::{ClockReading, MonotonicTime, UnixMs};
use defib_formats::yaml::YamlErrors;
use defib_simulator::ClusterModel;
use defib_simulator::vip::SimulatedVipProvider;
use serde::Serialize;

/// The fleet size that the engine's performance goals are set for.
pub(crate) const CLUSTER_COUNT: usize = 1_000;
/// Virtual seconds until the staggered first probes are over, and the sample windows are filled.
pub(crate) const WARMUP_S: u64 = 210;
/// The nodes of every cluster.
const NODES: [&str; 3] = ["cp1", "cp2", "cp3"];
/// An arbitrary wall-clock start time.
const START_TIME: UnixMs = UnixMs(1_771_286_400_000);
/// Seeds the model and the schedule.
const SEED: u64 = 1;

/// Returns the monotonic and wall-clock time at `at`.
pub(crate) fn clock_reading_at(at: MonotonicTime) -> ClockReading {
    ClockReading { monotonic: at, wall: START_TIME.later_by(at.duration_since(MonotonicTime(0))) }
}

/// Creates the environment and a fresh engine with the built-in playbooks.
pub(crate) fn new_environment_and_engine() -> Result<(BenchEnvironment, FleetEngine), YamlErrors> {
    let settings = settings(
        CLUSTER_COUNT,
        defib_config::playbook::load_playbooks(defib_config::playbook::BUILTIN_PLAYBOOKS, None)?,
    );
    Ok((
        BenchEnvironment::new(&settings),
        FleetEngine::restore(&settings, &SavedState::default(), clock_reading_at(MonotonicTime(0))),
    ))
}

/// Prints the report as JSON, or the errors under the binary's name.
#[expect(clippy::print_stdout, clippy::print_stderr, reason = "a command-line tool prints its results")]
pub(crate) fn print_report(binary: &str, result: Result<impl Serialize, YamlErrors>) -> ExitCode {
    match result {
        Ok(report) => {
            println!("{}", serde_json::to_string(&report).unwrap_or_default());
            ExitCode::SUCCESS
        }
        Err(errors) => {
            eprintln!("{binary}: {errors}");
            ExitCode::FAILURE
        }
    }
}

/// Polls until the engine has no more output. Returns whether it had any.
pub(crate) fn poll_until_idle(fleet: &mut FleetEngine, now: ClockReading) -> bool {
    let mut has_output = false;
    while let Some(output) = fleet.poll(now) {
        has_output = true;
        if let Some(batch) = output.journal_batch {
            let stored = EngineEvent::JournalBatchStored { cluster: batch.cluster, batch_id: batch.id, result: Ok(()) };
            fleet.handle_event(stored, now);
        }
    }
    has_output
}

/// Builds settings for this many clusters with the default probes. Repairs are enabled, but no playbook is allowed.
fn settings(clusters: usize, playbooks: Vec<Playbook>) -> FleetSettings {
    let cluster = ClusterSettings {
        nodes: NODES.map(str::to_owned).to_vec(),
        enabled_probes: ProbeKind::kinds_enabled_by_default().collect::<BTreeSet<_>>(),
        ..ClusterSettings::default()
    };
    let numbered_cluster = |number: usize| (format!("cluster-{number:04}"), cluster.clone());
    FleetSettings {
        mode: OperatingMode::Act,
        clusters: (0..clusters).map(numbered_cluster).collect(),
        playbooks,
        ..FleetSettings::default()
    }
}

/// The probe schedule and the model that answers it.
pub(crate) struct BenchEnvironment {
    model: ClusterModel,
    probes: Vec<(ProbeTarget, ProbeKind)>,
    schedule: ProbeSchedule,
}

impl BenchEnvironment {
    /// Schedules every probe kind for every target in the settings.
    fn new(settings: &FleetSettings) -> BenchEnvironment {
        let mut probes = Vec::new();
        for (cluster, cluster_settings) in &settings.clusters {
            // The daemon reads the kubelet log only while an API server is not running.
            for &kind in cluster_settings.enabled_probes.iter().filter(|kind| **kind != ProbeKind::KubeletLog) {
                probes.extend(kind.targets(cluster, &cluster_settings.nodes).into_iter().map(|target| (target, kind)));
            }
        }
        let intervals = probes.iter().map(|(_, kind)| kind.interval()).collect();
        let schedule = ProbeSchedule::new(intervals, SEED, MonotonicTime(0));
        BenchEnvironment {
            model: ClusterModel::healthy(NODES.len() as u64, SimulatedVipProvider::Talos, SEED),
            probes,
            schedule,
        }
    }

    /// Returns the observations up to `end` with their times, in order.
    pub(crate) fn events_until(&mut self, end: MonotonicTime) -> Vec<(MonotonicTime, EngineEvent)> {
        let mut events = Vec::new();
        while let Some(due) = self.schedule.next_due_at().filter(|due| *due < end) {
            let Some(index) = self.schedule.take_due_probe_index(due) else { break };
            let (target, kind) = &self.probes[index];
            self.model.advance_to(due);
            let (latency, outcome) = self.model.probe(target, *kind);
            let at = due + latency;
            let observation = Observation {
                target: target.clone(),
                access_route: kind.spec().access_route,
                kind: *kind,
                sent_at: due,
                finished_at: at,
                outcome,
            };
            events.push((at, EngineEvent::ProbeCompleted(observation)));
        }
        events.sort_by_key(|(at, _)| *at);
        events
    }
}
