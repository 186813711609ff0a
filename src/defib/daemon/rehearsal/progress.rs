//! Tracks a rehearsal's position in its scenario, its speed, its end and its result.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::finding::FindingKey;
use defib_engine::interface::status::{ClusterStatus, ProposedRun};
use defib_engine::interface::verdict::Level;
use defib_engine::reason::UnknownVerdictReason;
use defib_engine::time::MonotonicTime;
use defib_journal::NewRecord;
use defib_simulator::model_events::{ModelChangeDetector, ModelEvent};
use defib_simulator::scenario::{Scenario, ScenarioEvent};
use defib_simulator::{ClusterModel, MODEL_TIME_STEP};
use tokio::time::Instant;

use super::{DELAY_BEFORE_FIRST_EVENT, RehearsalConfig, RehearsalEndReason, RehearsalResult};

/// The API counts as recovered after being available for this long.
const STEADY_PERIOD: Duration = Duration::from_secs(30);
/// The time limit after the last scenario event. It exceeds the longest restart backoff plus the startup time.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(1_200);
/// How long to wait for the remaining failures to clear once the API is back. The kubelet's restart backoff is at most
/// five minutes.
const FULL_HEALTH_TIMEOUT: Duration = Duration::from_secs(360);
/// The same for risks, most of which are measured over a minute.
const RISK_TIMEOUT: Duration = Duration::from_secs(120);
/// The most records that are kept for the result.
const MAX_RECORDS: usize = 20_000;
/// A condition that is unknown for less than this is not reported.
const MIN_REPORTED_MONITORING_GAP: Duration = Duration::from_secs(10);
/// Shorter waits are skipped, because timers are not exact enough for them.
const MIN_SLEEP: Duration = Duration::from_millis(2);

pub(super) struct RehearsalProgress {
    scenario: Scenario,
    /// Virtual seconds per real second. `None` means as fast as possible.
    speed: Option<f64>,
    /// An operator is watching, and needs time to approve a run.
    is_interactive: bool,
    /// The run that waits for an approval.
    proposed_run_id: Option<String>,
    /// The conditions that are unknown, and since when.
    condition_unknown_since: BTreeMap<FindingKey, MonotonicTime>,
    first_monitoring_gap: Option<String>,
    pub(super) first_event_at: MonotonicTime,
    applied_event_count: usize,
    /// A real instant and its virtual time, from the last speed change.
    time_anchor: (Instant, MonotonicTime),
    change_detector: ModelChangeDetector,
    pub(super) api_availability_changes: Vec<(Duration, bool)>,
    available_since: Option<MonotonicTime>,
    /// How long the API must be available before the rehearsal ends.
    steady_period: Duration,
    records: Vec<NewRecord>,
    pub(super) is_finished: bool,
}

impl RehearsalProgress {
    pub(super) fn new(rehearsal: &RehearsalConfig) -> RehearsalProgress {
        // Run longer with receivers, because the recovery notification is sent half a minute after the findings close.
        let steady_period = if rehearsal.notification_receivers.is_empty() { STEADY_PERIOD } else { STEADY_PERIOD * 2 };
        RehearsalProgress {
            steady_period,
            ..RehearsalProgress::with_speed(rehearsal.scenario.clone(), rehearsal.speed_factor)
        }
    }

    pub(super) fn with_speed(scenario: Scenario, speed: Option<f64>) -> RehearsalProgress {
        let first_event_at = MonotonicTime(0) + DELAY_BEFORE_FIRST_EVENT;
        RehearsalProgress {
            scenario,
            speed,
            is_interactive: speed.is_some(),
            proposed_run_id: None,
            condition_unknown_since: BTreeMap::new(),
            first_monitoring_gap: None,
            first_event_at,
            applied_event_count: 0,
            time_anchor: (Instant::now(), first_event_at),
            change_detector: ModelChangeDetector::default(),
            api_availability_changes: Vec::new(),
            available_since: None,
            steady_period: STEADY_PERIOD,
            records: Vec::new(),
            is_finished: false,
        }
    }

    pub(super) fn next_event_at(&self) -> Option<MonotonicTime> {
        self.scenario.events.get(self.applied_event_count).map(|event| self.first_event_at + event.offset_from_start)
    }

    /// Returns the current virtual seconds per real second: at most one while an approval is pending.
    fn effective_speed(&self) -> Option<f64> {
        if self.is_interactive && self.proposed_run_id.is_some() {
            Some(self.speed.unwrap_or(1.0).min(1.0))
        } else {
            self.speed
        }
    }

    /// Records the first check whose result has been unknown for [`MIN_REPORTED_MONITORING_GAP`].
    pub(super) fn track_monitoring_gap(&mut self, status: &ClusterStatus, now: MonotonicTime) {
        if self.first_monitoring_gap.is_some() {
            return;
        }
        self.condition_unknown_since
            .retain(|key, _| status.unevaluated_findings.iter().any(|condition| condition.key == *key));
        for condition in status.unevaluated_findings.iter() {
            let since = *self.condition_unknown_since.entry(condition.key.clone()).or_insert(now);
            if since >= self.first_event_at && now.duration_since(since) >= MIN_REPORTED_MONITORING_GAP {
                let FindingKey { rule_name, subject, .. } = &condition.key;
                let reason = match &condition.reason {
                    // The full text of this reason has a "because" of its own.
                    UnknownVerdictReason::DefibSideFailure { cause, .. } => cause.to_string(),
                    reason => reason.to_string(),
                };
                self.first_monitoring_gap =
                    Some(format!("defib could not run the {rule_name} check on {subject} because {reason}"));
                return;
            }
        }
    }

    /// Returns a run that has just started to wait for an operator's approval.
    pub(super) fn detect_new_proposal<'a>(
        &mut self,
        status: &'a ClusterStatus,
        now: MonotonicTime,
    ) -> Option<&'a ProposedRun> {
        let proposed = status.proposed_run.as_ref().map(|proposal| &proposal.run_id);
        if proposed == self.proposed_run_id.as_ref() {
            return None;
        }
        self.proposed_run_id = proposed.cloned();
        self.time_anchor = (Instant::now(), now.max(self.first_event_at));
        status.proposed_run.as_ref()
    }

    /// Returns the real instant for a virtual time. `None` means immediately.
    fn real_instant(&self, virtual_time: MonotonicTime) -> Option<Instant> {
        if virtual_time <= self.first_event_at {
            return None;
        }
        let speed = self.effective_speed()?;
        let (real_anchor, virtual_anchor) = self.time_anchor;
        Some(
            real_anchor
                + Duration::try_from_secs_f64(virtual_time.duration_since(virtual_anchor).as_secs_f64() / speed)
                    .unwrap_or_default(),
        )
    }

    /// Waits until this virtual time. Always yields to other tasks.
    pub(super) async fn wait_until_virtual_time(&self, virtual_time: MonotonicTime) {
        match self.real_instant(virtual_time) {
            Some(deadline) if deadline > Instant::now() + MIN_SLEEP => tokio::time::sleep_until(deadline).await,
            _ => tokio::task::yield_now().await,
        }
    }

    /// The virtual time for a request that arrives between `now` and `next`.
    pub(super) fn operator_command_arrival_time(&self, now: MonotonicTime, next: MonotonicTime) -> MonotonicTime {
        let Some(speed) = self.effective_speed() else { return now };
        let (real_anchor, virtual_anchor) = self.time_anchor;
        let elapsed = Duration::try_from_secs_f64(real_anchor.elapsed().as_secs_f64() * speed).unwrap_or_default();
        (virtual_anchor + elapsed).clamp(now, next)
    }

    /// Applies the scenario events that are due, and returns them.
    pub(super) fn apply_due_events(&mut self, model: &mut ClusterModel, now: MonotonicTime) -> Vec<ScenarioEvent> {
        let mut applied = Vec::new();
        while self.next_event_at().is_some_and(|at| at <= now) {
            if self.applied_event_count == 0 {
                self.time_anchor = (Instant::now(), self.first_event_at);
            }
            let event = &self.scenario.events[self.applied_event_count];
            for fault in &event.faults {
                if event.injects_faults {
                    model.inject_fault(fault);
                } else {
                    model.clear_fault(fault);
                }
            }
            applied.push(event.clone());
            self.applied_event_count += 1;
        }
        applied
    }

    pub(super) fn push_record(&mut self, record: NewRecord) {
        if self.records.len() < MAX_RECORDS {
            self.records.push(record);
        }
    }

    /// Advances the model, and returns what an observer sees at each of its steps.
    pub(super) fn advance_model(&mut self, model: &mut ClusterModel, now: MonotonicTime) -> Vec<ModelEvent> {
        let mut changes = Vec::new();
        while model.now() + MODEL_TIME_STEP <= now {
            model.advance_to(model.now() + MODEL_TIME_STEP);
            changes.append(&mut self.observe_model(model, model.now()));
        }
        changes
    }

    /// Returns the changes that an observer sees now. Empty before the scenario begins.
    fn observe_model(&mut self, model: &ClusterModel, now: MonotonicTime) -> Vec<ModelEvent> {
        if self.applied_event_count == 0 && now < self.first_event_at - STEADY_PERIOD {
            return Vec::new();
        }
        let available = model.accepts_writes();
        if self.api_availability_changes.last().is_none_or(|(_, was_available)| *was_available) != available {
            self.api_availability_changes.push((now.duration_since(self.first_event_at), available));
        }
        self.available_since = if available { Some(self.available_since.unwrap_or(now)) } else { None };
        self.change_detector.poll_events(model)
    }

    /// Returns how the rehearsal ends, if it ends now. While something may still recover by itself, virtual time runs
    /// at full speed.
    pub(super) fn detect_end_reason(
        &mut self,
        now: MonotonicTime,
        is_repair_running: bool,
        level: Level,
    ) -> Option<RehearsalEndReason> {
        let last_event_at = self.first_event_at + self.scenario.duration();
        if self.is_finished || self.applied_event_count < self.scenario.events.len() {
            return None;
        }
        let steady = self
            .available_since
            .is_some_and(|since| now.duration_since(since.max(last_event_at)) >= self.steady_period);
        let patience = match level {
            Level::Healthy => Duration::ZERO,
            Level::Risk | Level::Unknown => RISK_TIMEOUT,
            Level::Degraded | Level::Outage => FULL_HEALTH_TIMEOUT,
        };
        if steady && !is_repair_running && now.duration_since(last_event_at) < patience {
            self.speed = None;
            return None;
        }
        let end_reason = if steady && !is_repair_running {
            RehearsalEndReason::Recovered
        } else if now.duration_since(last_event_at) >= RECOVERY_TIMEOUT {
            RehearsalEndReason::TimedOut
        } else {
            return None;
        };
        self.is_finished = true;
        // If the rehearsal continues, it does so in real time.
        self.speed = Some(1.0);
        self.time_anchor = (Instant::now(), now);
        Some(end_reason)
    }

    pub(super) fn to_result(&self, end_reason: RehearsalEndReason, now: MonotonicTime) -> RehearsalResult {
        RehearsalResult {
            end_reason,
            duration: now.duration_since(self.first_event_at),
            api_availability_changes: self.api_availability_changes.clone(),
            records: self.records.clone(),
            final_headline: None,
            prevention_advice: None,
            first_monitoring_gap: self.first_monitoring_gap.clone(),
        }
    }
}
