//! Compares a seed in which defib acted with the same seed in which it only observes. *Regret* is a voter or service
//! time that only the acting play lost.
//!
//! Probes change nothing in the model (the simulated cluster), so the observing play needs no engine. Every comparison
//! verifies this: both plays must be identical until the first repair step.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use defib_engine::action::{Action, ActionRiskLevel};
use defib_engine::platform::Platform;
use defib_engine::time::MonotonicTime;
use defib_simulator::availability::AvailabilitySample;
use defib_simulator::{ClusterModel, MODEL_TIME_STEP};

use crate::script::{ScriptEvent, SimulationScript};
use crate::simulated_daemon::TraceEntry;

/// The service time that acting may cost in one seed, beyond the declared downtime.
const MAX_SERVICE_LOSS: Duration = Duration::from_secs(5);
/// The model updates the quorum when an election ends, so the two plays can differ for this long without a loss.
const MAX_ELECTION_TIME: Duration = Duration::from_secs(2);

/// What a repair step may take down: the parts of its own node that its action disrupts, until its `deadline`.
pub(crate) struct DeclaredDowntime {
    period: RangeInclusive<MonotonicTime>,
    quorum_member_bitmask: u64,
    interrupts_service: bool,
}

impl DeclaredDowntime {
    /// Returns `None` unless the entry starts a step that can change the cluster.
    pub(crate) fn of_step(entry: &TraceEntry, at: MonotonicTime, model: &ClusterModel) -> Option<DeclaredDowntime> {
        let TraceEntry::StepStarted(step) = entry else { return None };
        DeclaredDowntime::of_action(&step.action, &step.node, at, model)
    }

    pub(crate) fn of_action(
        action: &Action,
        target_node: &str,
        at: MonotonicTime,
        model: &ClusterModel,
    ) -> Option<DeclaredDowntime> {
        if action.risk_level() == ActionRiskLevel::ReadOnly {
            return None;
        }
        let disruption = Platform::Talos.disruption_caused_by(action);
        let node = model.nodes.get(target_node)?;
        Some(DeclaredDowntime {
            period: at..=at + action.configured_timeout(),
            quorum_member_bitmask: u64::from(disruption.stops_etcd) << node.number,
            interrupts_service: disruption.releases_vip && model.vip.holder.as_deref() == Some(target_node),
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Regret {
    /// The comparison is invalid, because the plays differ at this time, before any step.
    SimulationsDiverged(MonotonicTime),
    VoterLost {
        node_number: u32,
        since: MonotonicTime,
    },
    ServiceLost(Duration),
}

impl fmt::Display for Regret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Regret::SimulationsDiverged(at) => write!(f, "the plays differ at {} ms, before defib acted", at.0),
            Regret::VoterLost { node_number, since } => {
                write!(f, "acting cost the voter cp{node_number} at {} ms", since.0)
            }
            Regret::ServiceLost(loss) => {
                write!(f, "acting cost {loss:?} of service beyond the declared downtime (limit {MAX_SERVICE_LOSS:?})")
            }
        }
    }
}

/// The availability of both plays of one seed.
pub(crate) struct ActVsObserveComparison<'a> {
    acting: &'a [AvailabilitySample],
    observing: Vec<AvailabilitySample>,
    /// One for each step, in order of time.
    declared: &'a [DeclaredDowntime],
}

impl<'a> ActVsObserveComparison<'a> {
    /// Plays the script's faults without defib. `acting_model` is the model at the end of the acting play.
    pub(crate) fn new(
        script: &SimulationScript,
        acting_model: &'a ClusterModel,
        declared: &'a [DeclaredDowntime],
    ) -> ActVsObserveComparison<'a> {
        let acting = acting_model.availability_history.as_deref().unwrap_or_default();
        let mut model = script.build_model();
        let mut events = script.events.iter().peekable();
        let mut observing = Vec::with_capacity(acting.len());
        for sample in acting {
            // As in the acting play, an event applies at the start of the second that ends at its time.
            while let Some((_, event)) = events.next_if(|(at, _)| at.0 <= sample.at.0.next_multiple_of(1_000)) {
                match event {
                    ScriptEvent::Inject(fault) => model.inject_fault(fault),
                    ScriptEvent::Heal(fault) => model.clear_fault(fault),
                    _ => {}
                }
            }
            model.advance_to(sample.at);
            observing.push(model.availability_sample());
            // A repair changes how many numbers are drawn, which would otherwise shift every later election.
            model.rng = sample.rng.clone();
        }
        ActVsObserveComparison { acting, observing, declared }
    }

    pub(crate) fn acting_downtime(&self) -> Duration {
        downtime_after_startup(self.acting)
    }

    pub(crate) fn observing_downtime(&self) -> Duration {
        downtime_after_startup(&self.observing)
    }

    pub(crate) fn regrets(&self) -> Vec<Regret> {
        [self.find_divergence(), self.find_lost_voter(), self.find_lost_service()].into_iter().flatten().collect()
    }

    /// Prints both plays whenever either changes.
    pub(crate) fn print_timeline(&self) {
        let describe = |sample: &AvailabilitySample| {
            let service = if sample.accepts_writes { "up" } else { "down" };
            let holder = sample.vip_holder.map_or("no node".to_owned(), |number| format!("cp{number}"));
            format!("{service}, VIP on {holder}, {} in quorum", sample.quorum_member_bitmask.count_ones())
        };
        let mut previous_line = String::new();
        for (acting, observing) in self.sample_pairs() {
            let line = format!("acting: {}; observing: {}", describe(acting), describe(observing));
            if line != previous_line {
                println!("{:>7.1}s = {line}", acting.at.0 as f64 / 1_000.0);
            }
            previous_line = line;
        }
    }

    fn sample_pairs(&self) -> impl Iterator<Item = (&AvailabilitySample, &AvailabilitySample)> {
        self.acting.iter().zip(&self.observing)
    }

    fn declared_at(&self, at: MonotonicTime) -> impl Iterator<Item = &DeclaredDowntime> {
        self.declared.iter().filter(move |declared| declared.period.contains(&at))
    }

    fn find_divergence(&self) -> Option<Regret> {
        let (sample, _) = self.sample_pairs().find(|(acting, observing)| acting != observing)?;
        let has_acted = self.declared.first().is_some_and(|first| *first.period.start() < sample.at);
        (!has_acted).then_some(Regret::SimulationsDiverged(sample.at))
    }

    fn find_lost_voter(&self) -> Option<Regret> {
        let mut lost_since = None;
        for (acting, observing) in self.sample_pairs() {
            let declared_bits =
                self.declared_at(acting.at).fold(0, |bits, declared| bits | declared.quorum_member_bitmask);
            let lost_bits = observing.quorum_member_bitmask & !acting.quorum_member_bitmask & !declared_bits;
            if lost_bits == 0 {
                lost_since = None;
                continue;
            }
            let since = *lost_since.get_or_insert(acting.at);
            if acting.at.duration_since(since) > MAX_ELECTION_TIME {
                return Some(Regret::VoterLost { node_number: lost_bits.trailing_zeros(), since });
            }
        }
        None
    }

    fn find_lost_service(&self) -> Option<Regret> {
        let declared_samples = self.sample_pairs().filter(|(acting, observing)| {
            observing.accepts_writes && self.declared_at(acting.at).any(|declared| declared.interrupts_service)
        });
        let declared_downtime = downtime(declared_samples.map(|(acting, _)| acting));
        let loss = self.acting_downtime().saturating_sub(self.observing_downtime() + declared_downtime);
        (loss > MAX_SERVICE_LOSS).then_some(Regret::ServiceLost(loss))
    }
}

/// Omits the first seconds, in which the model's API servers start.
fn downtime_after_startup(samples: &[AvailabilitySample]) -> Duration {
    downtime(samples.iter().skip_while(|sample| !sample.accepts_writes))
}

fn downtime<'a>(samples: impl IntoIterator<Item = &'a AvailabilitySample>) -> Duration {
    samples.into_iter().filter(|sample| !sample.accepts_writes).map(|_| MODEL_TIME_STEP).sum()
}
