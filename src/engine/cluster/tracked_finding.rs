//! The state of one rule for one subject over time: its debouncer, and its latest evidence or the reason why it is
//! unknown.
//!
//! A *warning* is a finding that is not a failure. Log lines that nodes forward to defib are *unauthenticated*:
//! anybody could have sent them.

use std::borrow::Cow;
use std::sync::LazyLock;
use std::time::Duration;

use super::finding_history::DetectionHistory;
use super::remedies::Remedy;
use crate::diagnosis::{self, DiagnosisRule, RuleTag};
use crate::finding::{CausalLinkModifiers, Evidence, FindingKey, RuleVerdict, Severity, Standing};
use crate::incident::{CausalGraphNode, FindingGraph, FindingPresence};
use crate::interface::record::JournalRecord;
use crate::reason::UnknownVerdictReason;
use crate::time::debounce::{DebounceSignal, DebounceTiming, Debouncer};
use crate::time::episodes::RECURRENCE_WINDOW;
use crate::time::{ClockReading, HumanDuration, MonotonicTime, SignedMonotonicTime};

/// The history of a finding that was never detected.
static EMPTY_HISTORY: LazyLock<DetectionHistory> = LazyLock::new(DetectionHistory::default);

pub(crate) struct TrackedFinding {
    pub(crate) rule: &'static DiagnosisRule,
    /// When the condition was last known to be absent.
    last_absent_at: Option<MonotonicTime>,
    /// Why the last verdict was unknown.
    pub(crate) last_unknown_reason: Option<UnknownVerdictReason>,
    /// Since when the verdict has been unknown.
    unknown_since: Option<MonotonicTime>,
    /// The condition was known to be clear before it appeared.
    was_known_clear: bool,
    /// The condition held at the last evaluation.
    pub(super) is_raised: bool,
    /// See [`Evidence::keeps_finding_pending`].
    pub(super) is_kept_pending: bool,
    /// Allocated at the first detection, because a cluster has hundreds of findings that are never detected.
    history: Option<Box<DetectionHistory>>,
}

impl TrackedFinding {
    pub(crate) fn new(rule: &'static DiagnosisRule) -> TrackedFinding {
        TrackedFinding {
            rule,
            last_absent_at: None,
            last_unknown_reason: None,
            unknown_since: None,
            was_known_clear: false,
            is_raised: false,
            is_kept_pending: false,
            history: None,
        }
    }

    /// Resets a finding that defib can no longer evaluate. Returns the record that closes it, if it was open.
    pub(super) fn stop_monitoring(&mut self, key: &FindingKey) -> Option<JournalRecord> {
        let previous = std::mem::replace(self, TrackedFinding::new(self.rule));
        let text = "no longer monitored after a configuration change";
        let is_open = false;
        let is_flapping = false;
        previous.open_since().map(|_| finding_changed_record(key, is_open, is_flapping, text.to_owned()))
    }

    pub(super) fn history(&self) -> &DetectionHistory {
        self.history.as_deref().unwrap_or_else(|| &EMPTY_HISTORY)
    }

    fn history_mut(&mut self) -> &mut DetectionHistory {
        self.history.get_or_insert_default()
    }

    pub(super) fn debouncer(&self) -> &Debouncer {
        &self.history().debouncer
    }

    /// Returns since when the finding is shown as open, whether persistent or flapping. Repairs use only `debouncer`.
    pub(crate) fn open_since(&self) -> Option<MonotonicTime> {
        self.history().confirmed_since().into_iter().chain(self.history().held_open_since).min()
    }

    /// Returns `None` if the finding is neither pending nor open, and has not recovered lately.
    pub(crate) fn standing(&self) -> Option<Standing> {
        let history = self.history();
        if self.open_since().is_none() {
            if history.repeating_since.is_some() {
                return Some(Standing::Intermittent);
            }
            let recovered = history.recovery.as_ref().map(|(last_seen, _)| Standing::Recovered(last_seen.wall));
            return if self.is_raised { Some(Standing::Pending) } else { recovered };
        }
        Some(match self.last_seen_if_stale() {
            Some(last_seen) => Standing::Stale(last_seen.wall),
            None if self.is_raised || self.is_open_ignoring_flapping() => Standing::Present(history.present_since),
            None => Standing::Intermittent,
        })
    }

    /// Whether defib has ever known the condition to be absent.
    pub(super) fn was_ever_absent(&self) -> bool {
        self.last_absent_at.is_some()
    }

    pub(super) fn forget_absence(&mut self) {
        self.last_absent_at = None;
    }

    /// Whether the condition has been present whenever defib could tell, and the finding is not open yet.
    pub(super) fn is_pending_since_first_look(&self) -> bool {
        self.is_raised && !self.was_ever_absent() && !self.is_open_ignoring_flapping() && !self.is_kept_pending
    }

    /// Whether the rule must treat the finding as open. A warning that opened early keeps its opening threshold.
    pub(super) fn is_open_for_rule(&self) -> bool {
        let is_open_early = self.history().early_open_debouncer.open_since().is_some();
        let keeps_threshold = self.rule.severity == Severity::Risk && !self.rule.has_tag(RuleTag::OpensWithEffect);
        self.debouncer().open_since().is_some() || is_open_early && !keeps_threshold
    }

    /// Whether the finding is open for a reason other than flapping.
    pub(super) fn is_open_ignoring_flapping(&self) -> bool {
        self.history().confirmed_since().is_some()
    }

    /// Whether the last evaluation showed the condition.
    pub(crate) fn is_present_in_last_evaluation(&self) -> bool {
        self.is_raised && self.last_unknown_reason.is_none()
    }

    pub(crate) fn causal_graph_node<'a>(&self, key: &'a FindingKey) -> CausalGraphNode<'a> {
        let (onset, onset_or_last_severe_at) = self.history().onset_and_last_severe_at.unwrap_or_default();
        CausalGraphNode {
            key,
            rule: self.rule,
            onset_at: onset,
            onset_or_last_severe_at,
            causal_link_modifiers: self.history().causal_link_modifiers,
            presence: self.presence(),
            last_absent_at: self.last_absent_at.map(SignedMonotonicTime::from),
            had_cause_in_other_component: self.history().had_cause_in_other_component,
        }
    }

    pub(super) fn presence(&self) -> FindingPresence {
        if self.last_seen_if_stale().is_some() {
            FindingPresence::Stale
        } else if self.history().held_open_since.is_some() {
            FindingPresence::Intermittent(self.history().last_seen_at.monotonic.into())
        } else {
            FindingPresence::Observed
        }
    }

    /// Returns the latest evidence as display text.
    pub(crate) fn evidence_text(&self) -> String {
        // The debouncer closes only after the condition has been clear for a while.
        let is_clearing = self.is_open_ignoring_flapping() && !self.is_raised && self.last_unknown_reason.is_none();
        match self.history().describe_repeats() {
            _ if is_clearing => {
                format!("just cleared (was \"{}\")", self.history().latest_evidence)
            }
            Some(summary) if !self.is_raised && self.last_unknown_reason.is_none() => {
                format!("the last error was \"{}\"; this happened {summary}", self.history().latest_evidence)
            }
            Some(summary) => format!("{}; this happened {summary}", self.history().latest_evidence),
            None => self.history().latest_evidence.clone(),
        }
    }

    /// Returns when the condition was last seen, if the finding is open only because it has been unknown since.
    pub(crate) fn last_seen_if_stale(&self) -> Option<ClockReading> {
        let is_unobserved = self.is_open_ignoring_flapping()
            && self.last_unknown_reason.is_some()
            && self.history().open_from_unauthenticated_logs_since.is_none();
        if is_unobserved { Some(self.history().last_seen_at) } else { None }
    }

    /// Returns how long the verdict has been unknown.
    pub(crate) fn unknown_duration(&self, now: MonotonicTime) -> Duration {
        self.unknown_since.map_or(Duration::ZERO, |since| now.duration_since(since))
    }

    /// Returns why the finding is unknown. A pending condition that was clear before may be a blip and is not shown
    /// until it opens. One that was present at the first evaluation, or the first after a gap, is unknown until it
    /// opens.
    pub(crate) fn unknown_reason_for_status(&self) -> Option<Cow<'_, UnknownVerdictReason>> {
        let is_pending = !self.was_known_clear && self.debouncer().pending_since().is_some();
        if self.last_unknown_reason.is_none() && is_pending {
            return Some(Cow::Owned(UnknownVerdictReason::PendingDebounce(self.history().latest_evidence.clone())));
        }
        self.last_unknown_reason.as_ref().map(Cow::Borrowed)
    }

    /// Whether a fault is raised now but has not lasted long enough to open.
    pub(crate) fn is_pending(&self) -> bool {
        self.is_raised && self.open_since().is_none() && self.rule.severity != Severity::Advice
    }

    /// Whether the finding is open only because of unauthenticated log lines.
    pub(crate) fn has_only_unauthenticated_evidence(&self) -> bool {
        self.history().open_from_unauthenticated_logs_since.is_some()
    }

    pub(crate) fn is_deadline_near(&self) -> bool {
        self.is_raised && self.history().is_deadline_near
    }

    pub(crate) fn is_open_pending_or_unknown(&self) -> bool {
        self.debouncer().open_or_pending_since().is_some() || self.last_unknown_reason.is_some()
    }

    /// Whether the last verdict was unknown because a probe is not configured.
    pub(super) fn lacks_configured_probe(&self) -> bool {
        self.last_unknown_reason.as_ref().is_some_and(|reason| reason.unconfigured_probe().is_some())
    }

    /// Whether the finding is raised, pending or open, or has recovered lately.
    pub(super) fn is_active_or_recent(&self) -> bool {
        let Some(history) = &self.history else { return false };
        self.is_raised
            || history.debouncer.pending_since().is_some()
            || self.open_since().is_some()
            || history.repeating_since.is_some()
            || history.recovery.is_some()
    }

    /// Whether the finding has no running timer.
    fn is_idle(&self) -> bool {
        !self.is_active_or_recent()
    }

    /// See [`DetectionHistory::note_change`].
    pub(super) fn note_change(&mut self, change: &Remedy) {
        self.history.iter_mut().for_each(|history| history.note_change(change));
    }

    /// Applies a verdict, and the evidence from unauthenticated logs if it is unknown. Returns a record if the finding
    /// opened or closed.
    pub(crate) fn apply_verdict(
        &mut self,
        key: &FindingKey,
        verdict: RuleVerdict,
        log_evidence: Option<Evidence>,
        timing: impl FnOnce() -> DebounceTiming,
        now: ClockReading,
    ) -> Option<JournalRecord> {
        self.is_kept_pending = matches!(&verdict, RuleVerdict::Raised(evidence) if evidence.keeps_finding_pending);
        let (signal, unknown) = match verdict {
            RuleVerdict::Raised(evidence) if self.have_events_stopped(&evidence, now) => (DebounceSignal::Clear, None),
            RuleVerdict::Raised(evidence) => {
                let recorded_duration =
                    if self.was_ever_absent() { Duration::ZERO } else { evidence.recorded_duration };
                self.history_mut().apply_evidence(evidence, now);
                self.history_mut().seed_age(recorded_duration, now);
                (DebounceSignal::Raised, None)
            }
            RuleVerdict::ConditionAbsent => (DebounceSignal::Clear, None),
            RuleVerdict::Unknown(reason) => (DebounceSignal::Unknown, Some(reason)),
        };
        self.unknown_since = if unknown.is_some() { Some(self.unknown_since.unwrap_or(now.monotonic)) } else { None };
        self.last_unknown_reason = unknown;
        self.is_raised = signal == DebounceSignal::Raised;
        match signal {
            DebounceSignal::Clear => {
                self.was_known_clear = true;
                if self.history.is_none() || !self.is_open_ignoring_flapping() {
                    self.last_absent_at = Some(now.monotonic);
                }
            }
            DebounceSignal::Unknown => self.was_known_clear = false,
            DebounceSignal::Raised => {}
        }
        // Most findings are absent and stay so. They have no timer to advance.
        if !self.is_raised && log_evidence.is_none() && self.is_idle() {
            return None;
        }
        let finding_was_open = self.open_since().is_some();
        self.apply_log_evidence(log_evidence, now);
        let mut timing = timing();
        if self.is_kept_pending {
            timing.open_after = Duration::MAX;
        }
        let rule = self.rule;
        let history = self.history_mut();
        let repeats = history.describe_repeats();
        history.advance_timers(signal, timing, now);
        if rule.severity.is_outage_or_degraded() {
            history.update_episodes(rule, now);
        }
        history.recovery.take_if(|(last_seen, _)| now.monotonic > last_seen.monotonic + RECURRENCE_WINDOW);
        let record = match (finding_was_open, self.open_since()) {
            (false, Some(_)) => Some(self.on_open(key, now)),
            (true, None) => Some(self.on_close(key, repeats, now)),
            _ => None,
        };
        if self.open_since().or(self.debouncer().pending_since()).is_none() {
            let history = self.history_mut();
            history.onset_and_last_severe_at = None;
            history.causal_link_modifiers = CausalLinkModifiers::default();
        }
        record
    }

    /// Shows the finding because of unauthenticated log lines, unless defib's own observations have opened it.
    fn apply_log_evidence(&mut self, log_evidence: Option<Evidence>, now: ClockReading) {
        let is_observed =
            self.debouncer().open_since().is_some() || self.history().early_open_debouncer.open_since().is_some();
        if !is_observed && let Some(evidence) = log_evidence {
            self.history_mut().apply_evidence(evidence, now);
            self.history_mut().open_from_unauthenticated_logs_since.get_or_insert(now.monotonic);
        } else {
            self.history_mut().open_from_unauthenticated_logs_since = None;
        }
    }

    /// Takes over the events that the evidence counts, and returns whether they have stopped.
    fn have_events_stopped(&mut self, evidence: &Evidence, now: ClockReading) -> bool {
        if evidence.event_times.is_empty() {
            return false;
        }
        let history = self.history_mut();
        history.counts_events = true;
        history.episodes.set_events(&evidence.event_times);
        history.episodes.has_recovered(now.monotonic)
    }

    /// Opens a pending finding before its debounce time is over. Returns the record.
    pub(super) fn open_early(&mut self, key: &FindingKey, now: ClockReading) -> JournalRecord {
        let debouncer = &mut self.history_mut().early_open_debouncer;
        debouncer.update(DebounceSignal::Raised, DebounceTiming::IMMEDIATE, now.monotonic);
        self.on_open(key, now)
    }

    /// Adds the current causes of an open finding to its `causes_since_opening`.
    pub(super) fn record_causes(
        &mut self,
        key: &FindingKey,
        graph: &FindingGraph,
        expected_back: &[FindingKey],
        now: MonotonicTime,
    ) {
        if self.open_since().is_none() {
            return;
        }
        let component = self.rule.component;
        let history = self.history_mut();
        let causes = graph.causes(key);
        // What kept returning for a known reason recovers with that reason.
        let is_explained =
            !causes.is_empty() || expected_back.iter().any(|cause| history.causes_since_opening.contains(cause));
        if std::mem::replace(&mut history.is_explained, is_explained) && !is_explained {
            history.episodes.note_remedy(now);
        }
        history.causes_since_opening.extend(causes.iter().cloned());
        let mut rules = causes.iter().filter_map(|cause| diagnosis::find_rule(cause.rule_name));
        history.had_cause_in_other_component =
            history.had_cause_in_other_component || rules.any(|rule| rule.component != component);
    }

    fn on_open(&mut self, key: &FindingKey, now: ClockReading) -> JournalRecord {
        let history = self.history_mut();
        let moment = SignedMonotonicTime::from(now.monotonic);
        let age = history.onset_and_last_severe_at.map_or(Duration::ZERO, |(began, _)| began.abs_diff(moment));
        history.present_since = history.present_since.min(now.wall.earlier_by(age));
        let series_age = history.repeating_since.map_or(Duration::ZERO, |since| now.monotonic.duration_since(since));
        history.started_at = history.present_since.min(now.wall.earlier_by(series_age));
        history.recovery = None;
        history.is_explained = false;
        history.causes_since_opening.clear();
        history.had_cause_in_other_component = false;
        finding_changed_record(key, true, !self.is_open_ignoring_flapping(), self.evidence_text())
    }

    /// `repeats` says how often the condition had returned.
    fn on_close(&mut self, key: &FindingKey, repeats: Option<String>, now: ClockReading) -> JournalRecord {
        let history = self.history_mut();
        let note = match repeats {
            Some(repeats) => {
                Some(format!("this happened {repeats}; the last error was \"{}\"", history.latest_evidence))
            }
            None => history.counts_events.then(|| history.latest_evidence.clone()),
        };
        let last_at = history.episodes.ends().next_back().unwrap_or(now.monotonic);
        let last_seen =
            ClockReading { monotonic: last_at, wall: now.wall.earlier_by(now.monotonic.duration_since(last_at)) };
        history.recovery = note.map(|note| (last_seen, note));
        let text = format!("after {}", HumanDuration(now.wall.duration_since(history.started_at)));
        finding_changed_record(key, false, false, text)
    }
}

/// Builds the record of a finding that opened or closed.
fn finding_changed_record(key: &FindingKey, opened: bool, flapping: bool, text: String) -> JournalRecord {
    JournalRecord::FindingChanged {
        key: key.clone(),
        is_open: opened,
        is_flapping: flapping,
        evidence: text,
        vm_id: None,
        busiest_guest_id: None,
        placeholder_values: [].into(),
    }
}
