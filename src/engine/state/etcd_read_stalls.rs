//! Tracks the periods in which linearizable reads through an etcd member timed out, while it reported a leader and
//! another member served reads.

use std::time::Duration;

use crate::observation::{Observation, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome, TimeoutStage};
use crate::time::MonotonicTime;
use crate::time::episodes::Episodes;

/// A leader election can make reads time out for a shorter time.
const MIN_STALL: Duration = Duration::from_secs(5);
/// A stall counts as a recurrence until this long after the previous one ended. One that lasts longer may be permanent.
const MAX_GAP: Duration = Duration::from_secs(120);

/// The stalls of one member since it last failed in any other way.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReadStalls {
    has_leader: bool,
    episodes: Episodes,
}

impl ReadStalls {
    /// `cluster_serving_since` is the earliest time since which any member has served reads without interruption.
    pub(super) fn record(&mut self, observation: &Observation, cluster_serving_since: Option<MonotonicTime>) {
        let sent_at = observation.sent_at;
        match (observation.kind, &observation.outcome) {
            (_, ProbeOutcome::Succeeded(ProbeData::EtcdStatus(status))) if status.leader_id != 0 => {
                self.has_leader = true
            }
            (ProbeKind::EtcdStatus, _) => *self = ReadStalls::default(),
            (ProbeKind::EtcdReadLinearizable, ProbeOutcome::Failed(ProbeFailure::Timeout(TimeoutStage::Response)))
                if self.has_leader =>
            {
                self.episodes.begin(sent_at);
            }
            (ProbeKind::EtcdReadLinearizable, ProbeOutcome::Succeeded(_)) => {
                if let Some(stalled_since) = self.episodes.ongoing_since()
                    && sent_at.duration_since(stalled_since) >= MIN_STALL
                    && cluster_serving_since.is_some_and(|since| since <= stalled_since)
                {
                    self.episodes.end(sent_at);
                }
                self.episodes.discard_ongoing();
            }
            _ => {}
        }
    }

    /// Whether reads time out now, and recently recovered from another stall.
    pub(crate) fn is_recurring(&self, now: MonotonicTime) -> bool {
        self.episodes.ongoing_since().is_some() && self.episodes.count_since(now - MAX_GAP) > 1
    }
}
