//! How long a condition must have been observed, which depends on how long defib has watched.

use std::time::Duration;

use super::ClusterView;
use crate::observation::{CounterKind, NodeConsistency, NodeName, NodeService, ProbeData, ProbeKind};
use crate::reason::UnknownVerdictReason;
use crate::state::counter_streaks::CounterStreak;
use crate::state::store::FIRST_LOOK;
use crate::time::MonotonicTime;

/// What defib sees this soon after its start was probably there before.
const FIRST_RESULTS: Duration = Duration::from_secs(4);
/// Such a state has settled after this long. A kubelet retries its lease within 7 s.
const SETTLING_TIME_OF_OLD_STATE: Duration = Duration::from_secs(8);
/// systemd gives up on a service that starts more often, so each of its restarts stands for this long.
const MIN_RESTART_PERIOD: Duration = Duration::from_secs(2);
/// This many abnormal samples confirm a streak.
const STREAK_SAMPLES: u32 = 3;
const FIRST_STREAK_SAMPLES: u32 = 2;

impl<'a> ClusterView<'a> {
    pub(crate) fn is_first_look(&self) -> bool {
        self.observations.is_first_look(self.now)
    }

    /// Whether something that happened this long ago, on a node or anywhere, is no later than a guided repair there.
    pub(crate) fn is_covered_by_guided_repair(&self, node: Option<&NodeName>, age: Duration) -> bool {
        self.observations.last_guided_repair.as_ref().is_some_and(|(at, repaired)| {
            self.now.duration_since(*at) <= age
                && repaired.as_ref().zip(node).is_none_or(|(repaired, node)| repaired == node)
        })
    }

    /// Whether something that defib first saw at this time may be much older.
    pub(crate) fn may_predate_watching(&self, first_seen_at: MonotonicTime) -> bool {
        first_seen_at <= self.observations.watched_since + FIRST_RESULTS
    }

    /// Returns how much longer a state that defib first saw at `since` must last. A new one needs `settling_time`.
    pub(crate) fn time_until_settled(&self, since: MonotonicTime, settling_time: Duration) -> Duration {
        let limit = if self.may_predate_watching(since) { SETTLING_TIME_OF_OLD_STATE } else { Duration::MAX };
        settling_time.min(limit).saturating_sub(self.now.duration_since(since))
    }

    /// Whether the node's API server has been ready for long enough: see [`Self::time_until_settled`].
    pub(crate) fn has_apiserver_been_ready_for(&self, node: &NodeName, settling_time: Duration) -> bool {
        let since = self.observations.probe_history.apiserver_ready_since(node);
        since.is_some_and(|since| self.time_until_settled(since, settling_time).is_zero())
    }

    /// Returns how long ago the API server's manifest changed. The pod follows up to a minute later.
    pub(crate) fn apiserver_manifest_age(&self, node: &NodeName) -> Option<Duration> {
        let changed_at = self.node_probe_data::<NodeConsistency>(node).ok()?.apiserver_manifest_changed_at?;
        Some(self.time_on_node_clock(node).unwrap_or(self.wall_clock_now).duration_since(changed_at))
    }

    /// Returns how long ago the service started or exited.
    pub(crate) fn time_since_service_changed(&self, node: &NodeName, service: &NodeService) -> Option<Duration> {
        Some(self.time_on_node_clock(node)?.duration_since(service.started_or_exited_at?))
    }

    /// Returns how long a service that is not running has been down or in a restart loop.
    pub(crate) fn service_failure_age(&self, node: &NodeName, service: &NodeService) -> Duration {
        let restarts = service.restart_count.filter(|_| service.has_failed()).unwrap_or(0);
        let loop_age = MIN_RESTART_PERIOD * u32::from(u8::try_from(restarts).unwrap_or(u8::MAX));
        // The restarts may be months old, so they must not replace a playbook's waiting time.
        self.time_since_service_changed(node, service).unwrap_or_default() + loop_age.min(FIRST_LOOK)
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
        let is_confirmed = |streak: &&CounterStreak| {
            let is_old = streak.first_seen_at < self.observations.watched_since + FIRST_LOOK;
            let opening_count = if is_old { FIRST_STREAK_SAMPLES } else { STREAK_SAMPLES };
            streak.sample_count >= if finding_was_open { 1 } else { opening_count }
        };
        let streaks = || self.observations.counter_streaks.of_kind(node, kind);
        let mut confirmed = Vec::from_iter(streaks().filter(is_confirmed));
        confirmed.sort_by_key(|streak| std::cmp::Reverse(streak.latest.amount));
        let is_undecided = sample.period.is_zero() && sample.increases.iter().any(|increase| increase.kind == kind)
            || self.is_first_look() && streaks().next().is_some();
        if confirmed.is_empty() && is_undecided {
            Err(UnknownVerdictReason::SingleSample(probe))
        } else {
            Ok(confirmed)
        }
    }
}
