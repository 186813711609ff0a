//! Remembers which counters have been abnormal in several samples. One abnormal sample is normal during a restart.

use std::time::Duration;

use crate::observation::{CounterIncrease, CounterKind, NodeName, Observation, ProbeData, ProbeKind};
use crate::state::node_map::NodeMap;
use crate::time::MonotonicTime;

/// A streak ends when its counter has been normal for this long. Clients retry more often than that.
const QUIET_PERIOD: Duration = Duration::from_secs(25);
const MAX_STREAKS_PER_NODE: usize = 64;

/// The time until the next sample: after the first one, while a streak is new, and once it is established.
const FIRST_FOLLOW_UP: Duration = Duration::from_secs(3);
const NEW_STREAK_FOLLOW_UP: Duration = Duration::from_secs(10);
const ESTABLISHED_STREAK_FOLLOW_UP: Duration = Duration::from_secs(20);
const ESTABLISHED_STREAK_SAMPLES: u32 = 12;

/// The abnormal samples of one counter.
#[derive(Clone, Debug)]
pub(crate) struct CounterStreak {
    probe: ProbeKind,
    /// The newest abnormal increase, and the time that it covers.
    pub(crate) latest: CounterIncrease,
    pub(crate) period: Duration,
    pub(crate) sample_count: u32,
    pub(crate) first_seen_at: MonotonicTime,
    last_seen_at: MonotonicTime,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct CounterStreaks(NodeMap<Vec<CounterStreak>>);

impl CounterStreaks {
    /// `disrupted_at` is when the node's API server last became ready or stopped being ready.
    pub(super) fn record(&mut self, observation: &Observation, disrupted_at: Option<MonotonicTime>) {
        let Some((node, ProbeData::Counters(sample))) = observation.node_and_data() else { return };
        // Calls to kubelets are sporadic. If most have failed since the process started, wait for the next ones.
        let is_total = sample.period.is_zero();
        let at = observation.finished_at;
        // Other findings report an API server that was not ready, and its requests fail then.
        let was_disrupted = disrupted_at.is_some_and(|disrupted_at| at.duration_since(disrupted_at) <= sample.period);
        let counts = |increase: &&CounterIncrease| {
            (!is_total || increase.kind == CounterKind::KubeletCalls)
                && increase.is_abnormal(sample.period)
                && !(was_disrupted && increase.kind == CounterKind::ServerErrors)
        };
        let streaks = self.0.get_or_default(node);
        for increase in sample.increases.iter().filter(counts) {
            let is_same = |known: &CounterStreak| {
                (known.latest.kind, &known.latest.subject) == (increase.kind, &increase.subject)
            };
            let earlier = streaks.iter().position(is_same).map(|index| streaks.remove(index));
            if streaks.len() < MAX_STREAKS_PER_NODE {
                streaks.push(CounterStreak {
                    probe: observation.kind,
                    latest: increase.clone(),
                    period: sample.period,
                    sample_count: earlier
                        .as_ref()
                        .map_or(0, |known| known.sample_count)
                        .saturating_add(u32::from(!is_total)),
                    first_seen_at: earlier.map_or(at, |earlier| earlier.first_seen_at),
                    last_seen_at: at,
                });
            }
        }
        streaks
            .retain(|streak| streak.probe != observation.kind || at.duration_since(streak.last_seen_at) < QUIET_PERIOD);
    }

    pub(crate) fn of_kind<'a>(
        &'a self,
        node: &NodeName,
        kind: CounterKind,
    ) -> impl Iterator<Item = &'a CounterStreak> + use<'a> {
        self.0.get(node).into_iter().flatten().filter(move |streak| streak.latest.kind == kind)
    }

    /// Returns how soon after this observation its probe should run again; `None` if its schedule suffices.
    pub(crate) fn follow_up_delay(&self, latest: &Observation) -> Option<Duration> {
        let (_, ProbeData::Counters(sample)) = latest.node_and_data()? else { return None };
        if sample.period.is_zero() && !sample.increases.is_empty() {
            return Some(FIRST_FOLLOW_UP);
        }
        // The other nodes show whether they share the fault.
        let streaks = self.0.values().flatten().filter(|streak| {
            streak.probe == latest.kind
                && latest.finished_at.duration_since(streak.last_seen_at) < latest.kind.interval()
        });
        let is_established = streaks.map(|streak| streak.sample_count).max()? >= ESTABLISHED_STREAK_SAMPLES;
        Some(if is_established { ESTABLISHED_STREAK_FOLLOW_UP } else { NEW_STREAK_FOLLOW_UP })
    }
}
