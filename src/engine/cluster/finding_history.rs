//! The history of a finding that was detected at least once: its timers, its episodes and its latest evidence.

use std::collections::BTreeSet;
use std::time::Duration;

use super::remedies::Remedy;
use crate::diagnosis::{DiagnosisRule, RuleTag};
use crate::finding::{CausalLinkModifiers, Evidence, FindingKey};
use crate::incident::is_outage_or_degraded;
use crate::time::debounce::{DebounceSignal, DebounceTiming, DebounceTransition, Debouncer};
use crate::time::episodes::{Episodes, MIN_RECOVERY_TIME, MIN_REPEATS, RECURRENCE_WINDOW};
use crate::time::{ClockReading, HumanDuration, MonotonicTime, SignedMonotonicTime, UnixMs};

/// Episodes that each opened the finding are no noise, so they may be further apart.
const CONFIRMED_EPISODES_WINDOW: Duration = RECURRENCE_WINDOW.saturating_mul(3);

#[derive(Default)]
pub(super) struct DetectionHistory {
    /// Playbooks read only this, and `unobserved_duration`.
    pub(super) debouncer: Debouncer,
    /// How long the condition had lasted before defib first saw it, by the cluster's records.
    pub(super) unobserved_duration: Duration,
    /// Opens the finding ahead of `debouncer`: at defib's first look, or when something that it explains has failed.
    pub(super) early_open_debouncer: Debouncer,
    /// Since when the finding has been shown only because of unauthenticated log lines.
    pub(super) open_from_unauthenticated_logs_since: Option<MonotonicTime>,
    pub(super) episodes: Episodes,
    /// The rule reports the episodes as events.
    pub(super) counts_events: bool,
    /// While the condition keeps returning: when the first of those episodes began.
    pub(super) repeating_since: Option<MonotonicTime>,
    /// The same, while that keeps the finding open. Otherwise, it is only a risk between its episodes.
    pub(super) held_open_since: Option<MonotonicTime>,
    /// When the finding closed after it had kept returning, and its evidence then. Kept for [`RECURRENCE_WINDOW`].
    pub(super) recovery: Option<(ClockReading, String)>,
    /// When the fault began. Fixed when the finding opened.
    pub(super) started_at: UnixMs,
    /// When the current or the last episode began.
    pub(super) present_since: UnixMs,
    /// When the condition began according to its evidence, and when it was last severe. `None` unless open or pending.
    pub(super) onset_and_last_severe_at: Option<(SignedMonotonicTime, SignedMonotonicTime)>,
    pub(super) causal_link_modifiers: CausalLinkModifiers,
    /// Every finding that has explained this one since it last opened. Bounded by the cluster's rules and nodes.
    pub(super) causes_since_opening: BTreeSet<FindingKey>,
    /// A fault of another component is among `causes_since_opening`.
    pub(super) had_cause_in_other_component: bool,
    /// Another finding explained this one at the last poll.
    pub(super) is_explained: bool,
    /// The newest evidence.
    pub(super) latest_evidence: String,
    pub(super) is_deadline_near: bool,
    /// When the condition was last seen.
    pub(super) last_seen_at: ClockReading,
    /// When `debouncer` last closed.
    pub(super) closed_at: Option<ClockReading>,
}

impl DetectionHistory {
    /// Returns since when the finding is open for another reason than that it keeps returning.
    pub(super) fn confirmed_since(&self) -> Option<MonotonicTime> {
        let early = self.early_open_debouncer.open_since();
        [self.debouncer.open_since(), early, self.open_from_unauthenticated_logs_since].into_iter().flatten().min()
    }

    pub(super) fn apply_evidence(&mut self, evidence: Evidence, now: ClockReading) {
        let Evidence { text, onset_age, time_since_last_severe, causal_link_modifiers, .. } = evidence;
        let moment = SignedMonotonicTime::from(now.monotonic);
        let reported_start = moment.earlier_by(onset_age);
        let (began, last_severe_at) = self.onset_and_last_severe_at.unwrap_or((reported_start, reported_start));
        // A sliding window's start time is only trusted until the finding opens.
        let began = if self.confirmed_since().is_some() { began } else { began.min(reported_start) };
        self.onset_and_last_severe_at = Some((
            began,
            time_since_last_severe.map_or(last_severe_at, |ago| last_severe_at.max(moment.earlier_by(ago))),
        ));
        self.causal_link_modifiers = CausalLinkModifiers {
            // A slow leader loses leadership, so remember that it was the leader.
            is_etcd_leader_fault: causal_link_modifiers.is_etcd_leader_fault
                || self.causal_link_modifiers.is_etcd_leader_fault,
            // The onset of earlier evidence is kept, and so is its uncertainty.
            onset_uncertainty: causal_link_modifiers
                .onset_uncertainty
                .max(self.causal_link_modifiers.onset_uncertainty),
            ..causal_link_modifiers
        };
        if self.debouncer.open_or_pending_since().is_none() {
            self.present_since = now.wall.earlier_by(onset_age);
        }
        self.latest_evidence = text;
        self.is_deadline_near = evidence.is_deadline_near;
        self.last_seen_at = now;
    }

    /// Takes over the age that the cluster reports for a condition that was present at defib's first look.
    pub(super) fn seed_age(&mut self, recorded_duration: Duration, now: ClockReading) {
        let since = self.debouncer.open_or_pending_since().unwrap_or(now.monotonic);
        let unobserved = recorded_duration.saturating_sub(now.monotonic.duration_since(since));
        if self.unobserved_duration.is_zero() && !unobserved.is_zero() {
            self.unobserved_duration = unobserved;
            self.present_since = self.present_since.min(now.wall.earlier_by(recorded_duration));
            self.started_at = self.started_at.min(self.present_since);
        }
    }

    pub(super) fn advance_timers(&mut self, signal: DebounceSignal, timing: DebounceTiming, now: ClockReading) {
        let open_after = timing.open_after.saturating_sub(self.unobserved_duration);
        let transition = self.debouncer.update(signal, DebounceTiming { open_after, ..timing }, now.monotonic);
        if transition == Some(DebounceTransition::Closed) {
            self.closed_at = Some(now);
        }
        if self.debouncer.open_or_pending_since().is_none() {
            self.unobserved_duration = Duration::ZERO;
        }
        if self.early_open_debouncer.open_since().is_some() {
            self.early_open_debouncer.update(signal, timing, now.monotonic);
        }
    }

    /// Updates the episodes of a failure from its debouncer, and decides whether it keeps returning.
    pub(super) fn update_episodes(&mut self, rule: &DiagnosisRule, now: ClockReading) {
        let may_flap = rule.has_tag(RuleTag::MayFlap);
        let counts_brief_episodes = may_flap || self.held_open_since.is_some();
        let brief_since = self.debouncer.pending_since().filter(|_| counts_brief_episodes);
        if let Some(since) = self.debouncer.open_since().or(brief_since) {
            self.episodes.begin(since);
        } else if self.closed_at == Some(now) && self.causes_since_opening.iter().any(is_outage_or_degraded) {
            // The effects of a failure return with that failure, so they have no history of their own.
            self.episodes.discard_ongoing();
        } else {
            self.episodes.end(self.last_seen_at.monotonic);
        }
        let window = if may_flap { RECURRENCE_WINDOW } else { CONFIRMED_EPISODES_WINDOW };
        let from = self.repeating_since.unwrap_or(now.monotonic - window);
        // A brief episode does not end while its verdict is unknown.
        let is_unobserved = self.debouncer.open_since().is_none()
            && now.monotonic >= self.last_seen_at.monotonic + self.episodes.recovery_time();
        let is_repeating = self.episodes.count_since(from) >= MIN_REPEATS
            && !self.episodes.has_recovered(now.monotonic)
            && !is_unobserved;
        self.repeating_since = self.repeating_since.or(self.episodes.first_since(from)).filter(|_| is_repeating);
        // Failures that are too brief to be confirmed may be going on between the probes. The others are not.
        let is_ongoing = self.debouncer.open_since().is_some()
            || self.held_open_since.is_some() && now.monotonic < self.last_seen_at.monotonic + MIN_RECOVERY_TIME;
        self.held_open_since = self.repeating_since.filter(|_| may_flap || is_ongoing);
    }

    /// Something happened that may have removed the cause, or that explains the earlier episodes.
    pub(super) fn note_change(&mut self, change: &Remedy) {
        self.episodes.note_remedy(change.at);
        // The failures of a rolling restart or of a rollout must not add up.
        if (self.repeating_since.is_none() || change.discredits_episodes()) && !self.counts_events {
            self.episodes.forget_before(change.at);
        }
    }

    /// Returns a text such as `4 times in 2m10s`, while the finding keeps returning.
    pub(super) fn describe_repeats(&self) -> Option<String> {
        let since = self.repeating_since?;
        let last_began_at = self.episodes.first_since(self.last_seen_at.monotonic).unwrap_or(since);
        let period = Duration::from_secs(last_began_at.duration_since(since).as_secs().max(1));
        let from = self.episodes.first_since(since)?;
        let bound = if from == since { "" } else { "more than " };
        Some(format!("{bound}{} times in {}", self.episodes.count_since(since), HumanDuration(period)))
    }
}
