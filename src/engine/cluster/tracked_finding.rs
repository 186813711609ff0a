//! The state of one rule for one subject over time: its debouncer, and its latest evidence or the reason why it is
//! unknown.
//!
//! A *warning* is a finding that is not a failure. Log lines that nodes forward to defib are *unauthenticated*:
//! anybody could have sent them.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::LazyLock;
use std::time::Duration;

use crate::diagnosis::{self, DiagnosisRule, RuleTag};
use crate::finding::{CausalLinkModifiers, Evidence, FindingKey, RuleVerdict, Severity};
use crate::incident::{CausalGraphNode, FindingGraph, FindingPresence, is_outage_or_degraded};
use crate::interface::record::JournalRecord;
use crate::reason::UnknownVerdictReason;
use crate::time::debounce::{DebounceSignal, DebounceTiming, DebounceTransition, Debouncer};
use crate::time::flapping::{FlapTracker, RecurrenceTracker};
use crate::time::{ClockReading, HumanDuration, MonotonicTime, SignedMonotonicTime, UnixMs};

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
    /// Allocated at the first detection, because a cluster has hundreds of findings that are never detected.
    history: Option<Box<DetectionHistory>>,
}

/// The timers and the evidence of a finding that was detected at least once.
#[derive(Default)]
pub(super) struct DetectionHistory {
    debouncer: Debouncer,
    /// Opens the finding ahead of `debouncer` when something that it explains has failed. Not read by playbooks.
    early_open_debouncer: Debouncer,
    /// Since when the finding has been shown only because of unauthenticated log lines. Not read by playbooks.
    open_from_unauthenticated_logs_since: Option<MonotonicTime>,
    /// The wall-clock start time, fixed when the finding opened.
    pub(super) started_at: UnixMs,
    /// When the condition began according to its evidence, and when it was last severe. `None` unless open or pending.
    onset_and_last_severe_at: Option<(SignedMonotonicTime, SignedMonotonicTime)>,
    causal_link_modifiers: CausalLinkModifiers,
    /// Every finding that has explained this one since it last opened. Bounded by the cluster's rules and nodes.
    pub(super) causes_since_opening: BTreeSet<FindingKey>,
    recurrences: RecurrenceTracker,
    /// The newest evidence.
    pub(super) latest_evidence: String,
    is_deadline_near: bool,
    /// When the condition was last seen.
    pub(super) last_seen_at: ClockReading,
    /// A fault of another component is among `causes_since_opening`.
    pub(super) had_cause_in_other_component: bool,
    /// When the finding last closed.
    pub(super) closed_at: Option<ClockReading>,
    /// Set for a condition that may flap faster than its finding opens.
    flaps: Option<FlapTracker>,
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
        self.history.get_or_insert_with(|| {
            let flaps = self.rule.has_tag(RuleTag::MayFlap).then(FlapTracker::default);
            Box::new(DetectionHistory { flaps, ..DetectionHistory::default() })
        })
    }

    pub(super) fn debouncer(&self) -> &Debouncer {
        &self.history().debouncer
    }

    /// Returns since when the finding is shown as open, whether persistent or flapping. Repairs use only `debouncer`.
    pub(crate) fn open_since(&self) -> Option<MonotonicTime> {
        let flapping_since = self.history().flaps.as_ref().and_then(FlapTracker::flapping_since);
        [
            self.debouncer().open_since(),
            self.history().early_open_debouncer.open_since(),
            self.history().open_from_unauthenticated_logs_since,
            flapping_since,
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Whether the rule must treat the finding as open. A warning that opened early keeps its opening threshold.
    pub(super) fn is_open_for_rule(&self) -> bool {
        let is_open_early = self.history().early_open_debouncer.open_since().is_some();
        self.debouncer().open_since().is_some() || is_open_early && self.rule.has_tag(RuleTag::OpensWithEffect)
    }

    /// Whether the finding is open for a reason other than flapping.
    pub(super) fn is_open_ignoring_flapping(&self) -> bool {
        self.debouncer()
            .open_since()
            .or(self.history().early_open_debouncer.open_since())
            .or(self.history().open_from_unauthenticated_logs_since)
            .is_some()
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
        } else if self.history().flaps.as_ref().is_some_and(|flaps| flaps.flapping_since().is_some()) {
            FindingPresence::Intermittent(self.history().last_seen_at.monotonic.into())
        } else {
            FindingPresence::Observed
        }
    }

    /// Returns the last evidence if the finding has recurred repeatedly. For findings that are closed now.
    pub(crate) fn evidence_if_recurring(&self, now: MonotonicTime) -> Option<String> {
        let recurrences = self.history().recurrences.describe_if_recurring(now)?;
        Some(format!("the check failed {recurrences}; the last error was \"{}\"", self.history().latest_evidence))
    }

    /// Returns the latest evidence as display text.
    pub(crate) fn evidence_text(&self) -> String {
        // The debouncer closes only after the condition has been clear for a while.
        let is_clearing = self.is_open_ignoring_flapping() && !self.is_raised && self.last_unknown_reason.is_none();
        match self.history().flaps.as_ref().and_then(FlapTracker::describe_if_flapping) {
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
        self.is_raised && self.rule.severity != Severity::Advice && self.open_since().is_none()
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

    /// Whether the finding is raised, pending or open, or has closed before and may count as recurring.
    pub(super) fn is_active_or_recent(&self) -> bool {
        let Some(history) = &self.history else { return false };
        self.is_raised
            || history.debouncer.pending_since().is_some()
            || self.open_since().is_some()
            || !history.recurrences.is_empty()
    }

    /// Whether the finding has no running timer: it was never detected, or it is neither open nor pending and its rule
    /// does not count flaps.
    fn is_idle(&self) -> bool {
        let Some(history) = &self.history else { return true };
        history.flaps.is_none() && history.debouncer.pending_since().is_none() && !self.is_open_ignoring_flapping()
    }

    /// Whether the finding is flapping and currently absent.
    pub(crate) fn is_flapping_and_absent(&self) -> bool {
        self.open_since().is_some() && !self.is_open_ignoring_flapping() && !self.is_open_pending_or_unknown()
    }

    /// Discards the flaps and recurrences before `at`, when their cause was repaired.
    pub(crate) fn forget_flaps_before(&mut self, at: MonotonicTime) {
        let Some(history) = &mut self.history else { return };
        if let Some(flaps) = &mut history.flaps {
            flaps.forget_before(at);
        }
        history.recurrences.forget_before(at);
    }

    /// Each restart of a node can cause an election and a flap on every node. Those of a rolling restart must not add
    /// up. An outage, or a finding that is flapping already, keeps its count.
    pub(crate) fn forget_flaps_before_restart(&mut self, restarted_at: Option<MonotonicTime>) {
        if let Some(at) = restarted_at
            && let Some(flaps) = self.history.as_mut().and_then(|history| history.flaps.as_mut())
            && flaps.flapping_since().is_none()
            && self.rule.severity != Severity::Outage
        {
            flaps.forget_before(at);
        }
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
        let stays_pending = matches!(&verdict, RuleVerdict::Raised(evidence) if evidence.keeps_finding_pending);
        let (signal, unknown) = match verdict {
            RuleVerdict::Raised(evidence) => {
                self.apply_evidence(evidence, now);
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
        if stays_pending {
            timing.open_after = Duration::MAX;
        }
        self.history_mut().advance_timers(signal, timing, now);
        let record = match (finding_was_open, self.open_since()) {
            (false, Some(_)) => Some(self.on_open(key, now)),
            (true, None) => Some(self.on_close(key, now)),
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
            self.apply_evidence(evidence, now);
            self.history_mut().open_from_unauthenticated_logs_since.get_or_insert(now.monotonic);
        } else {
            self.history_mut().open_from_unauthenticated_logs_since = None;
        }
    }

    fn apply_evidence(
        &mut self,
        Evidence { text, onset_age, time_since_last_severe, causal_link_modifiers, is_deadline_near, .. }: Evidence,
        now: ClockReading,
    ) {
        let is_open = self.is_open_ignoring_flapping();
        let history = self.history_mut();
        let moment = SignedMonotonicTime::from(now.monotonic);
        let reported_start = moment.earlier_by(onset_age);
        let (began, last_severe_at) = history.onset_and_last_severe_at.unwrap_or((reported_start, reported_start));
        // A sliding window's start time is only trusted until the finding opens.
        let began = if is_open { began } else { began.min(reported_start) };
        history.onset_and_last_severe_at = Some((
            began,
            time_since_last_severe.map_or(last_severe_at, |ago| last_severe_at.max(moment.earlier_by(ago))),
        ));
        // A slow leader loses leadership, so remember that it was the leader.
        history.causal_link_modifiers = CausalLinkModifiers {
            is_etcd_leader_fault: causal_link_modifiers.is_etcd_leader_fault
                || history.causal_link_modifiers.is_etcd_leader_fault,
            // The onset of earlier evidence is kept, and so is its uncertainty.
            onset_uncertainty: causal_link_modifiers
                .onset_uncertainty
                .max(history.causal_link_modifiers.onset_uncertainty),
            ..causal_link_modifiers
        };
        history.latest_evidence = text;
        history.is_deadline_near = is_deadline_near;
        history.last_seen_at = now;
    }

    /// Opens a pending finding before its debounce time is over. Returns the record.
    pub(super) fn open_early(&mut self, key: &FindingKey, now: ClockReading) -> JournalRecord {
        let debouncer = &mut self.history_mut().early_open_debouncer;
        debouncer.update(DebounceSignal::Raised, DebounceTiming::IMMEDIATE, now.monotonic);
        self.on_open(key, now)
    }

    /// Adds the current causes of an open finding to its `causes_since_opening`.
    pub(super) fn record_causes(&mut self, key: &FindingKey, graph: &FindingGraph) {
        if self.open_since().is_none() {
            return;
        }
        let component = self.rule.component;
        let history = self.history_mut();
        history.causes_since_opening.extend(graph.causes(key).iter().cloned());
        let mut rules = graph.causes(key).iter().filter_map(|cause| diagnosis::find_rule(cause.rule_name));
        history.had_cause_in_other_component =
            history.had_cause_in_other_component || rules.any(|rule| rule.component != component);
    }

    fn on_open(&mut self, key: &FindingKey, now: ClockReading) -> JournalRecord {
        let history = self.history_mut();
        let moment = SignedMonotonicTime::from(now.monotonic);
        let age = history.onset_and_last_severe_at.map_or(Duration::ZERO, |(began, _)| began.abs_diff(moment));
        history.started_at = now.wall.earlier_by(age);
        history.causes_since_opening.clear();
        history.had_cause_in_other_component = false;
        finding_changed_record(key, true, !self.is_open_ignoring_flapping(), self.evidence_text())
    }

    fn on_close(&mut self, key: &FindingKey, now: ClockReading) -> JournalRecord {
        let is_failure = self.rule.severity.is_outage_or_degraded();
        let opens_early = self.rule.has_tag(RuleTag::OpensWithEffect);
        let history = self.history_mut();
        // The effects of a failure recur with that failure, so they are not counted separately. Neither is a finding
        // that ended within its opening delay, such as a normal boot.
        let outlasted_opening_delay = !opens_early || history.closed_at.is_some_and(|at| at.monotonic == now.monotonic);
        if is_failure && outlasted_opening_delay && !history.causes_since_opening.iter().any(is_outage_or_degraded) {
            history.recurrences.record_close(now.monotonic);
        }
        let text = format!("after {}", HumanDuration(now.wall.duration_since(history.started_at)));
        finding_changed_record(key, false, false, text)
    }
}

impl DetectionHistory {
    fn advance_timers(&mut self, signal: DebounceSignal, timing: DebounceTiming, now: ClockReading) {
        if self.debouncer.update(signal, timing, now.monotonic) == Some(DebounceTransition::Closed) {
            self.closed_at = Some(now);
        }
        if self.early_open_debouncer.open_since().is_some() {
            self.early_open_debouncer.update(signal, timing, now.monotonic);
        }
        if let Some(flaps) = &mut self.flaps {
            flaps.update(&self.debouncer, now.monotonic);
        }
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
