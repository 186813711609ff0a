//! The start and the end of the newest outage. Every screen, report and message takes both from here.

use std::time::Duration;

use crate::status::{OutagePeriod, Status};
use crate::time::{Tick, UnixMs};

/// An outage that has ended is shown for this long.
const SHOWN_FOR: Duration = Duration::from_secs(3_600);

#[derive(Default)]
pub(super) struct OutageTracker {
    newest: Option<OutagePeriod>,
    /// When the last outage ended, or defib was last cut off. No later outage began before that.
    boundary: Option<(UnixMs, Tick)>,
}

impl OutageTracker {
    /// Takes the next status, and returns the current outage or a recent one.
    pub(super) fn update(&mut self, status: &Status) -> Option<OutagePeriod> {
        let now = status.now;
        let ongoing = self.newest.filter(|outage| outage.ended.is_none());
        match (status.outage_evidence_since(), ongoing) {
            // The start is fixed here: the findings that make up an outage change while it lasts.
            (Some(since), None) => {
                let began = self.boundary.map_or(since, |(boundary, _)| since.max(boundary)).min(now.wall);
                self.newest = Some(OutagePeriod { began, ended: None });
            }
            // What defib saw just before it knew that it was cut off was no outage.
            (None, _) if status.cut_off => {
                self.newest = self.newest.filter(|_| ongoing.is_none());
                self.boundary = Some((now.wall, now.mono));
            }
            (None, Some(outage)) => {
                self.newest = Some(OutagePeriod { ended: Some(now.wall), ..outage });
                self.boundary = Some((now.wall, now.mono));
            }
            (None, None) if self.boundary.is_some_and(|(_, at)| now.mono.since(at) > SHOWN_FOR) => self.newest = None,
            _ => {}
        }
        self.newest
    }
}
