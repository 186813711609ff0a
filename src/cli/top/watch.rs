//! What the daemon has said since the screen was opened: the newest states, the course of two figures, and the latest
//! events. All of it is bounded.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use defib_engine::finding::StackLayer;
use defib_engine::time::HumanDuration;

use super::draw::level_of;
use crate::api::{ClusterStateJson, EventRecordJson, HealthLevel, NodeMetricsJson};
use crate::journal::RecordBody;
use crate::report::line::{self, RecordLine};

/// The samples of one figure of one node: more than a wide screen shows.
pub(super) const SAMPLES_MAX: usize = 200;
pub(super) const EVENTS_MAX: usize = 500;
/// Older data is stale, as on the dashboard.
const STALE_AFTER: Duration = Duration::from_secs(5);

/// A figure that is drawn over time.
pub(super) struct Plotted {
    pub(super) short: &'static str,
    pub(super) title: &'static str,
    /// Its samples have the colour that this layer had.
    layer: StackLayer,
    ms: fn(&NodeMetricsJson) -> Option<f64>,
}

pub(super) const PLOTTED: [Plotted; 2] = [
    Plotted { short: "fsync p99", title: "etcd's disk: fsync p99", layer: StackLayer::Etcd, ms: |of| of.fsync_p99_ms },
    Plotted {
        short: "/readyz",
        title: "API latency: /readyz",
        layer: StackLayer::Apiserver,
        ms: |of| of.apiserver_took_ms,
    },
];

/// A figure at one answer. Unknown is none, never zero.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) ms: Option<f64>,
    pub(super) level: HealthLevel,
}

/// The samples of each of [`PLOTTED`], the oldest first.
pub(super) type Courses = [VecDeque<Sample>; 2];

/// A record of the daemon, in words.
pub(super) struct Event {
    pub(super) at_ms: i64,
    /// Empty: it is about defib itself.
    pub(super) cluster: String,
    pub(super) line: RecordLine,
}

#[derive(Default)]
pub(super) struct Watch {
    /// The worst first.
    pub(super) states: Vec<ClusterStateJson>,
    /// The oldest first.
    pub(super) events: VecDeque<Event>,
    /// By cluster and node.
    courses: BTreeMap<(String, String), Courses>,
    heard_at: Option<Instant>,
    /// Why the last question got no answer.
    failure: Option<String>,
}

impl Watch {
    pub(super) fn heard(&mut self, mut states: Vec<ClusterStateJson>, records: &[EventRecordJson], now: Instant) {
        states.sort_by_key(|state| Reverse(state.headline.state.urgency()));
        // Seconds without an answer are a gap in the course.
        let missed = self.heard_at.filter(|_| self.trouble(now).is_some()).map(|at| now.duration_since(at).as_secs());
        let missed = usize::try_from(missed.unwrap_or(0)).unwrap_or(usize::MAX).min(SAMPLES_MAX);
        let mut before = std::mem::take(&mut self.courses);
        for (state, node) in states.iter().flat_map(|state| state.nodes.iter().map(move |node| (state, node))) {
            let key = (state.cluster.clone(), node.clone());
            let mut courses = before.remove(&key).unwrap_or_default();
            for (course, plotted) in courses.iter_mut().zip(&PLOTTED) {
                let level = level_of(&state.cell(plotted.layer, node).to_string()).unwrap_or(HealthLevel::Unknown);
                let ms = state.metrics.get(node).and_then(plotted.ms).filter(|_| !stands_still(state));
                course.extend(std::iter::repeat_n(Sample { ms: None, level: HealthLevel::Unknown }, missed));
                course.push_back(Sample { ms, level });
                course.drain(..course.len().saturating_sub(SAMPLES_MAX));
            }
            self.courses.insert(key, courses);
        }
        // Blocks come by the dozen. The view of the findings shows those that apply now.
        let event = |record: &EventRecordJson| {
            let line = line::from_body(&record.body).filter(|_| !matches!(record.body, RecordBody::Blocker(_)))?;
            Some(Event { at_ms: record.at_ms, cluster: record.cluster.clone(), line })
        };
        self.events.extend(records.iter().filter_map(event));
        self.events.drain(..self.events.len().saturating_sub(EVENTS_MAX));
        (self.states, self.heard_at, self.failure) = (states, Some(now), None);
    }

    pub(super) fn failed(&mut self, why: String) {
        self.failure = Some(why);
    }

    pub(super) fn courses(&self, state: &ClusterStateJson, node: &str) -> Option<&Courses> {
        self.courses.get(&(state.cluster.clone(), node.to_owned()))
    }

    /// Why the states are not those of now, and what to do; none: they are.
    pub(super) fn trouble(&self, now: Instant) -> Option<String> {
        let what = match self.heard_at {
            _ if self.failure.is_some() => return self.failure.clone(),
            None => return Some("Asking the daemon …".to_owned()),
            Some(at) if now.duration_since(at) > STALE_AFTER => "The daemon does not answer",
            Some(_) if self.states.iter().any(stands_still) => "The daemon's loop stands still",
            Some(_) => return None,
        };
        Some(format!("{what}, so nothing is watched. To look without it: `defib check`."))
    }

    /// How old the states are, in whole seconds; none: there are none.
    pub(super) fn age(&self, now: Instant) -> Option<HumanDuration> {
        let age = now.duration_since(self.heard_at?) + Duration::from_millis(self.states.first()?.age_ms);
        Some(HumanDuration(Duration::from_secs(age.as_secs().max(1))))
    }

    /// The daemon's time, Unix milliseconds. It runs between answers, and stands still while they are stale. A model
    /// has a speed of its own.
    pub(super) fn time_ms(&self, state: &ClusterStateJson, now: Instant) -> i64 {
        let runs = self.heard_at.filter(|_| !state.simulated && self.trouble(now).is_none());
        let since = runs.map(|at| now.duration_since(at) + Duration::from_millis(state.age_ms)).unwrap_or_default();
        state.as_of_ms.saturating_add(i64::try_from(since.as_millis()).unwrap_or(0))
    }

    /// How long the cluster has been as it is, in whole seconds.
    pub(super) fn lasts(&self, state: &ClusterStateJson, now: Instant) -> Option<Duration> {
        let ms = self.time_ms(state, now).saturating_sub(state.headline.since_ms?);
        Some(Duration::from_secs(u64::try_from(ms / 1000).unwrap_or(0)))
    }
}

fn stands_still(state: &ClusterStateJson) -> bool {
    Duration::from_millis(state.age_ms) > STALE_AFTER
}
