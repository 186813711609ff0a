//! The start and the end of the newest outage. The explanations of incidents take both from here.

use std::time::Duration;

use crate::interface::record::OutagePeriod;
use crate::interface::status::ClusterStatus;
use crate::time::{ClockReading, MonotonicTime};

/// An outage that has ended is shown for this long.
const ENDED_OUTAGE_RETENTION: Duration = Duration::from_secs(3_600);
/// An outage counts as recent for this long after its end.
const RECENT_OUTAGE_WINDOW: Duration = Duration::from_secs(10 * 60);

#[derive(Default)]
pub(super) struct OutageTracker {
    newest: Option<OutagePeriod>,
    /// When the last outage ended, or defib last lost its network. No later outage began before that.
    earliest_next_start: Option<ClockReading>,
    recent_end_times: Vec<MonotonicTime>,
}

impl OutageTracker {
    /// Updates the tracker from the next status and returns the current or a recent outage.
    pub(super) fn update(&mut self, status: &ClusterStatus) -> Option<OutagePeriod> {
        let now = status.evaluated_at;
        let ongoing = self.newest.filter(|outage| outage.ended_at.is_none());
        match (status.outage_observed_since(), ongoing) {
            // The start is fixed here: the findings that make up an outage change while it lasts.
            (Some(since), None) => {
                let started_at =
                    self.earliest_next_start.map_or(since, |earliest| since.max(earliest.wall)).min(now.wall);
                self.newest = Some(OutagePeriod { started_at, ended_at: None });
            }
            // What defib observed just before it noticed being cut off was not an outage.
            (None, _) if status.is_own_network_down => {
                if ongoing.is_some() {
                    self.newest = None;
                }
                self.earliest_next_start = Some(now);
            }
            (None, Some(outage)) => {
                self.newest = Some(OutagePeriod { ended_at: Some(now.wall), ..outage });
                self.recent_end_times.push(now.monotonic);
                self.earliest_next_start = Some(now);
            }
            (None, None)
                if self
                    .earliest_next_start
                    .is_some_and(|at| now.monotonic.duration_since(at.monotonic) > ENDED_OUTAGE_RETENTION) =>
            {
                self.newest = None
            }
            _ => {}
        }
        self.recent_end_times.retain(|ended_at| now.monotonic.duration_since(*ended_at) <= RECENT_OUTAGE_WINDOW);
        self.newest
    }

    /// Returns how many outages ended recently. One outage can span several incidents.
    pub(super) fn recent_count(&self) -> u32 {
        u32::try_from(self.recent_end_times.len()).unwrap_or(u32::MAX)
    }
}
