//! How long a condition must have been observed, in the daemon and in a one-shot check.

use std::time::Duration;

use super::ClusterView;
use crate::observation::{CounterKind, NodeConsistency, NodeName, ProbeData, ProbeKind};
use crate::reason::UnknownVerdictReason;
use crate::state::counter_streaks::CounterStreak;

/// A one-shot check watches a suspected fault for at least this long. A kubelet retries its lease within 7 s.
const ONE_SHOT_OBSERVATION_TIME: Duration = Duration::from_secs(8);
/// This many abnormal samples confirm a streak. A one-shot check takes four samples at most.
const STREAK_SAMPLES: u32 = 3;
const ONE_SHOT_STREAK_SAMPLES: u32 = 2;

impl<'a> ClusterView<'a> {
    /// Returns how long to wait for something that the daemon gives `daemon_time` to settle.
    pub(crate) fn settling_time(&self, daemon_time: Duration) -> Duration {
        if self.is_one_shot_check { daemon_time.min(ONE_SHOT_OBSERVATION_TIME) } else { daemon_time }
    }

    /// Whether the node's API server has been ready for the [`Self::settling_time`].
    pub(crate) fn has_apiserver_been_ready_for(&self, node: &NodeName, daemon_time: Duration) -> bool {
        let since = self.observations.probe_history.apiserver_ready_since(node);
        since.is_some_and(|since| self.now.duration_since(since) >= self.settling_time(daemon_time))
    }

    /// Returns how long ago Talos changed the API server's manifest. The pod follows up to a minute later.
    pub(crate) fn apiserver_manifest_age(&self, node: &NodeName) -> Option<Duration> {
        let changed_at = self.node_probe_data::<NodeConsistency>(node).ok()?.apiserver_manifest_changed_at?;
        Some(self.time_on_node_clock(node).unwrap_or(self.wall_clock_now).duration_since(changed_at))
    }

    /// Returns the node's confirmed streaks of this kind, the largest first.
    ///
    /// # Errors
    /// Fails if the counters are unknown, or if it takes another sample to tell.
    pub(crate) fn counter_streaks(
        &self,
        node: &NodeName,
        probe: ProbeKind,
        kind: CounterKind,
        finding_was_open: bool,
    ) -> Result<Vec<&'a CounterStreak>, UnknownVerdictReason> {
        let lookup = self.lookup_node_probe(node, probe);
        let Some(ProbeData::Counters(sample)) = lookup.probe_data() else {
            return Err(lookup.missing_data_reason(probe));
        };
        let required = match (finding_was_open, self.is_one_shot_check) {
            (true, _) => 1,
            (false, true) => ONE_SHOT_STREAK_SAMPLES,
            (false, false) => STREAK_SAMPLES,
        };
        let streaks = || self.observations.counter_streaks.of_kind(node, kind);
        let mut confirmed = Vec::from_iter(streaks().filter(|streak| streak.sample_count >= required));
        confirmed.sort_by_key(|streak| std::cmp::Reverse(streak.latest.amount));
        let is_undecided = sample.period.is_zero() && sample.increases.iter().any(|increase| increase.kind == kind)
            || self.is_one_shot_check && streaks().next().is_some();
        if confirmed.is_empty() && is_undecided {
            Err(UnknownVerdictReason::SingleSample(probe))
        } else {
            Ok(confirmed)
        }
    }
}
