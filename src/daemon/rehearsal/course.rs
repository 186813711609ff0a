//! The progress of a rehearsal: the place in its story, its speed, its end, and its result.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::finding::FindingKey;
use defib_engine::status::ClusterStatus;
use defib_engine::time::MonotonicTime;
use tokio::time::Instant;

use super::{End, Played, QUIET, Rehearsal};
use crate::journal::NewRecord;
use defib_model::observer::{ModelEvent, ModelObserver};
use defib_model::scenario::{Scenario, ScenarioEvent};
use defib_model::{ClusterModel, STEP};

/// Service counts as back after this time without a loss.
const STEADY: Duration = Duration::from_secs(30);
/// The time limit after the last cue. It is longer than the longest back-off and what follows it.
const GIVES_UP_AFTER: Duration = Duration::from_secs(1_200);
/// If something is still broken when service is back, it recovers by itself within this time, or never: a kubelet waits
/// for at most five minutes.
const SETTLES_WITHIN: Duration = Duration::from_secs(360);
/// The most records that are kept for the result.
const RECORDS_MAX: usize = 20_000;
/// What is unknown for less time than this is not worth a word.
const UNCHECKED_FOR: Duration = Duration::from_secs(10);
/// Shorter waits are skipped, because timers are not exact enough for them.
const WAIT_MIN: Duration = Duration::from_millis(2);

/// The progress of a rehearsal.
pub(super) struct Course {
    story: Scenario,
    speed: Option<f64>,
    /// A person watches, and needs time to approve a run.
    watched: bool,
    /// The run that waits for an approval.
    proposed: Option<String>,
    /// The conditions that are unknown, and since when.
    unknown: BTreeMap<FindingKey, MonotonicTime>,
    unchecked: Option<String>,
    pub(super) first: MonotonicTime,
    given: usize,
    /// A real time and the virtual time that belongs to it, from the last change of the speed.
    since: (Instant, MonotonicTime),
    bystander: ModelObserver,
    pub(super) service: Vec<(Duration, bool)>,
    served_since: Option<MonotonicTime>,
    /// How long service must have been back at the end.
    steady: Duration,
    records: Vec<NewRecord>,
    pub(super) over: bool,
}

impl Course {
    pub(super) fn new(rehearsal: &Rehearsal) -> Course {
        // Messages about the end are sent half a minute after the findings have closed.
        let steady = if rehearsal.notify.is_empty() { STEADY } else { STEADY * 2 };
        Course { steady, ..Course::of(rehearsal.story.clone(), rehearsal.speed) }
    }

    pub(super) fn of(story: Scenario, speed: Option<f64>) -> Course {
        let first = MonotonicTime(0) + QUIET;
        Course {
            story,
            speed,
            watched: speed.is_some(),
            proposed: None,
            unknown: BTreeMap::new(),
            unchecked: None,
            first,
            given: 0,
            since: (Instant::now(), first),
            bystander: ModelObserver::default(),
            service: Vec::new(),
            served_since: None,
            steady: STEADY,
            records: Vec::new(),
            over: false,
        }
    }

    pub(super) fn next_cue(&self) -> Option<MonotonicTime> {
        self.story.events.get(self.given).map(|cue| self.first + cue.at)
    }

    /// Virtual seconds in a real one now: at most one while a person is asked.
    fn pace(&self) -> Option<f64> {
        if self.watched && self.proposed.is_some() { Some(self.speed.unwrap_or(1.0).min(1.0)) } else { self.speed }
    }

    /// Follows what the program knows. Returns a run that it has just proposed.
    pub(super) fn sees(&mut self, status: &ClusterStatus, now: MonotonicTime) -> Option<String> {
        if self.unchecked.is_none() {
            self.unknown.retain(|key, _| status.unknown.iter().any(|one| one.key == *key));
            for one in &status.unknown {
                let since = *self.unknown.entry(one.key.clone()).or_insert(now);
                if since >= self.first && now.since(since) >= UNCHECKED_FOR && self.unchecked.is_none() {
                    let FindingKey { rule, subject, .. } = &one.key;
                    self.unchecked = Some(format!("defib could not check {rule} on {subject}: {}", one.reason));
                }
            }
        }
        let proposed = status.proposal.as_ref().map(|one| &one.run);
        if proposed == self.proposed.as_ref() {
            return None;
        }
        (self.proposed, self.since) = (proposed.cloned(), (Instant::now(), now.max(self.first)));
        self.proposed.clone()
    }

    /// The real time for a virtual one. `None`: at once.
    fn moment(&self, tick: MonotonicTime) -> Option<Instant> {
        let speed = self.pace().filter(|_| tick > self.first)?;
        let (real, from) = self.since;
        Some(real + Duration::try_from_secs_f64(tick.since(from).as_secs_f64() / speed).unwrap_or_default())
    }

    /// Waits until this virtual time. Other tasks get their turn in any case.
    pub(super) async fn wait_for(&self, tick: MonotonicTime) {
        match self.moment(tick).filter(|moment| *moment > Instant::now() + WAIT_MIN) {
            Some(moment) => tokio::time::sleep_until(moment).await,
            None => tokio::task::yield_now().await,
        }
    }

    /// The virtual time for a request that arrives between `now` and `next`.
    pub(super) fn reached(&self, now: MonotonicTime, next: MonotonicTime) -> MonotonicTime {
        let (real, from) = self.since;
        let passed = |speed: f64| Duration::try_from_secs_f64(real.elapsed().as_secs_f64() * speed).unwrap_or_default();
        self.pace().map_or(now, |speed| (from + passed(speed)).clamp(now, next))
    }

    /// Applies the cues that are due, and returns them.
    pub(super) fn give(&mut self, model: &mut ClusterModel, now: MonotonicTime) -> Vec<ScenarioEvent> {
        let mut said = Vec::new();
        while self.next_cue().is_some_and(|at| at <= now) {
            if self.given == 0 {
                self.since = (Instant::now(), self.first);
            }
            let cue = &self.story.events[self.given];
            for fault in &cue.faults {
                if cue.injects {
                    model.inject(fault);
                } else {
                    model.clear_fault(fault);
                }
            }
            said.push(cue.clone());
            self.given += 1;
        }
        said
    }

    pub(super) fn wrote(&mut self, record: NewRecord) {
        if self.records.len() < RECORDS_MAX {
            self.records.push(record);
        }
    }

    /// Advances the model, and returns what an observer sees at each of its steps.
    pub(super) fn follow(&mut self, model: &mut ClusterModel, now: MonotonicTime) -> Vec<ModelEvent> {
        let mut said = Vec::new();
        while model.now() + STEP <= now {
            model.advance(model.now() + STEP);
            said.append(&mut self.look(model, model.now()));
        }
        said
    }

    /// What an observer sees now. Before the story begins, this is nothing.
    fn look(&mut self, model: &ClusterModel, now: MonotonicTime) -> Vec<ModelEvent> {
        if self.given == 0 && now < self.first - STEADY {
            return Vec::new();
        }
        let served = model.accepts_writes();
        if self.service.last().is_none_or(|(_, was)| *was) != served {
            self.service.push((now.since(self.first), served));
        }
        self.served_since = served.then(|| self.served_since.unwrap_or(now));
        self.bystander.poll(model)
    }

    /// Whether the rehearsal ends now. `whole`: nothing is broken any more. While something may still recover by
    /// itself, virtual time runs at full speed.
    pub(super) fn ends(&mut self, now: MonotonicTime, runs: bool, whole: bool) -> Option<End> {
        let last = self.first + self.story.duration();
        if self.over || self.given < self.story.events.len() {
            return None;
        }
        let steady = self.served_since.is_some_and(|since| now.since(since.max(last)) >= self.steady);
        if steady && !runs && !whole && now.since(last) < SETTLES_WITHIN {
            self.speed = None;
            return None;
        }
        let end = match (steady && !runs, now.since(last) >= GIVES_UP_AFTER) {
            (true, _) => End::Served,
            (false, true) => End::GaveUp,
            (false, false) => return None,
        };
        // If the rehearsal continues, it does so in real time.
        (self.over, self.speed, self.since) = (true, Some(1.0), (Instant::now(), now));
        Some(end)
    }

    pub(super) fn played(&self, end: End, now: MonotonicTime) -> Played {
        let (service, records) = (self.service.clone(), self.records.clone());
        let (ended, unchecked) = (now.since(self.first), self.unchecked.clone());
        Played { end, ended, service, records, headline: None, prevention: None, unchecked }
    }
}
