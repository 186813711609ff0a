//! The life of one incident: its root, its recurrence, and when it is written to the journal.

use super::is_symptom;
use super::messages::{closing_record, describe_outage_change, incident_record};
use super::root_cause::{RootRank, find_root, root_rank};
use super::{
    EFFECT_RECOVERY_TIME, FindingGraph, Incident, RECURRENCE_THRESHOLD, RECURRENCE_WINDOW, RunningGuidedRepair,
    TrackedIncident, causal_groups, graph, is_outage_or_degraded, layer_of,
};
use crate::diagnosis::{self, FailureMode, causal_map};
use crate::finding::{FindingKey, StackLayer};
use crate::interface::record::{ExplainedFinding, Explanation, IncidentCloseReason, IncidentState, JournalRecord};
use crate::time::{ClockReading, MonotonicTime, SignedMonotonicTime, UnixMs};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

impl TrackedIncident {
    pub(super) fn new(
        id: String,
        root_cause: FindingKey,
        preceding_run_id: Option<&str>,
        now: ClockReading,
    ) -> TrackedIncident {
        TrackedIncident {
            current: Incident {
                id,
                last_opened_at: now.monotonic,
                explanation: Arc::new(Explanation::new(root_cause.clone())),
                root_cause,
                open_findings: BTreeSet::new(),
                state: IncidentState::Open,
                times_opened: 1,
                is_effect_of_guided_repair: false,
                first_opened_at: now.monotonic,
            },
            last_journaled_state: None,
            dirty_since: None,
            // Findings that follow a step are never merged into earlier incidents, so there is no reason to wait.
            is_write_urgent: preceding_run_id.is_some(),
            preceding_playbook_run_id: preceding_run_id.map(str::to_owned),
            predates_defib_restart: false,
            has_unmonitored_finding: false,
            last_seen: BTreeMap::new(),
            expected_effects: BTreeMap::new(),
            had_outage: false,
            last_opened_at_wall: now.wall,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.current.state != IncidentState::Closed
    }

    pub(super) fn reopen(&mut self, now: ClockReading) {
        self.current.state = IncidentState::Open;
        self.current.last_opened_at = now.monotonic;
        self.last_opened_at_wall = now.wall;
        self.had_outage = false;
        self.last_journaled_state = None;
        self.dirty_since = None;
    }

    /// Whether `root` is this incident's root on another node, or another symptom that began together with it.
    pub(super) fn has_similar_root(&self, root: &FindingKey, graph: &FindingGraph, now: ClockReading) -> bool {
        let opened_at = graph.finding_opened_at(root).unwrap_or(now.monotonic);
        let gap = opened_at
            .duration_since(self.current.last_opened_at)
            .max(self.current.last_opened_at.duration_since(opened_at));
        let Explanation { cause, findings, .. } = &*self.current.explanation;
        let onset = graph.wall_onset(root, now);
        let own_onset = findings.get(cause).map_or(self.last_opened_at_wall, |finding| finding.onset);
        [&self.current.root_cause, cause].iter().any(|own| own.rule_name == root.rule_name) && gap <= RECURRENCE_WINDOW
            || self.is_open()
                && is_symptom(root)
                && is_symptom(cause)
                && onset.duration_since(own_onset).max(own_onset.duration_since(onset)) <= graph::FAILURE_REPORT_LAG
    }

    /// Whether a closed incident returns with these findings. A symptom that it has had before is enough only if its
    /// cause is a warning, because that was never repaired.
    pub(super) fn would_recur_with(&self, group: &BTreeSet<FindingKey>, last_config_change_at: Option<UnixMs>) -> bool {
        let Explanation { cause, findings, .. } = &*self.current.explanation;
        let component = |key: &FindingKey| diagnosis::find_rule(key.rule_name).map(|rule| rule.component);
        // Within one component, a cause is only a more precise diagnosis.
        let was_unexplained = |(key, finding): (&FindingKey, &ExplainedFinding)| {
            component(key) == component(cause)
                && group.iter().any(|new| new.rule_name == key.rule_name)
                && finding.causes.iter().all(|known| component(known) == component(key))
        };
        last_config_change_at.is_none_or(|at| at <= self.last_opened_at_wall)
            && (!is_outage_or_degraded(cause) || findings.iter().any(was_unexplained))
    }

    /// Closes the incident and appends its last records.
    pub(super) fn close(&mut self, now: MonotonicTime, records: &mut Vec<JournalRecord>) {
        // An incident that closes within `WRITE_DELAY` still needs its opening record.
        if self.last_journaled_state.is_none() {
            records.push(incident_record(&self.current, self.opening_message()));
        }
        let outage_change =
            self.last_journaled_state.as_ref().and_then(|written| describe_outage_change(written, &self.current));
        self.current.state = IncidentState::Closed;
        let reason = if std::mem::take(&mut self.has_unmonitored_finding) {
            IncidentCloseReason::Unmonitored
        } else {
            IncidentCloseReason::Resolved
        };
        let when = Vec::from_iter([self.describe_end(now)].into_iter().chain(outage_change)).join("; ");
        records.push(closing_record(&self.current.id, reason, Some(&self.current.explanation), &when));
        // If the incident reopens, this process sees all of the new occurrence.
        self.predates_defib_restart = false;
        self.dirty_since = None;
        self.is_write_urgent = false;
    }

    /// Whether the unwritten change must not wait for [`WRITE_DELAY`].
    pub(super) fn needs_immediate_write(&self) -> bool {
        let written_state = match &self.last_journaled_state {
            Some(written) if written.state != IncidentState::Closed => written.state,
            // An incident that was open before a restart of defib counts as new.
            _ => IncidentState::Open,
        };
        // During a repair, operators read the incident to see what the repair is for.
        let is_repairing = matches!(self.current.state, IncidentState::Recovering | IncidentState::Verifying);
        let root_changed =
            self.last_journaled_state.as_ref().is_some_and(|written| written.root_cause != self.current.root_cause);
        // A report reads these from the journal, and must not lag behind the status.
        let explanation_changed = self
            .last_journaled_state
            .as_ref()
            .is_some_and(|written| !written.has_same_cause_and_outages(&self.current));
        self.is_write_urgent
            || written_state != self.current.state
            || (is_repairing && root_changed)
            || explanation_changed
    }

    /// Whether time alone changes nothing: the incident is over, or its root is open and is also its overall cause.
    pub(super) fn is_settled(&self) -> bool {
        let Incident { open_findings, root_cause, explanation, .. } = &self.current;
        self.expected_effects.is_empty()
            && (open_findings.is_empty()
                || open_findings.contains(root_cause) && root_cause.rule_name == explanation.cause.rule_name)
    }

    /// Whether the finding was part of the incident at `last_grouped_at`, or shortly before.
    pub(super) fn had_finding_recently(&self, key: &FindingKey, last_grouped_at: MonotonicTime) -> bool {
        self.last_seen.get(key).is_some_and(|at| last_grouped_at.duration_since(*at) <= RECURRENCE_WINDOW)
    }

    /// Merges another incident into this one.
    pub(super) fn merge(&mut self, duplicate: TrackedIncident) {
        self.merge_explanation(&duplicate.current.explanation);
        self.current.open_findings.extend(duplicate.current.open_findings);
        self.is_write_urgent |= duplicate.is_write_urgent;
        self.has_unmonitored_finding |= duplicate.has_unmonitored_finding;
        self.had_outage |= duplicate.had_outage;
        self.expected_effects.extend(duplicate.expected_effects);
        for (key, at) in duplicate.last_seen {
            let merged = self.last_seen.entry(key).or_default();
            *merged = at.max(*merged);
        }
    }

    /// Chooses the root of the group that fails now and reaches the highest layer, because users notice that group.
    /// Then updates the overall cause. An expected effect of a repair is neither.
    pub(super) fn update_root(
        &mut self,
        graph: &FindingGraph,
        guided: Option<&RunningGuidedRepair>,
        now: ClockReading,
    ) {
        let is_step = |key: &FindingKey| guided.is_some_and(|repair| repair.causes(key, graph));
        self.current.is_effect_of_guided_repair = self.current.open_findings.iter().all(is_step);
        let is_fault = |key: &FindingKey| {
            self.current.open_findings.contains(key) && !self.expected_effects.contains_key(key) && !is_step(key)
        };
        let ranked = |group: &BTreeSet<FindingKey>| {
            let is_present = group.iter().any(|key| graph.is_ongoing_outage_or_degradation(key));
            let has_root = group.contains(&self.current.root_cause);
            Some((Reverse((is_present, highest_layer(group), has_root)), root_rank(&find_root(group, graph)?, graph)))
        };
        let best = causal_groups(graph, is_fault).iter().filter_map(ranked).min().map(|(_, RootRank { key, .. })| key);
        let mut root = self.current.root_cause.clone();
        if let Some(candidate) = best
            && candidate != root
            && !self.keeps_root(&candidate, graph, now.monotonic)
        {
            root = candidate;
        }
        self.update_cause(&root, graph, now);
        let cause = &self.current.explanation.cause;
        // Of symptoms that began together, the first one stays the root.
        if is_symptom(&root)
            && is_symptom(cause)
            && graph.is_ongoing_outage_or_degradation(cause)
            && self.current.open_findings.contains(cause)
        {
            root = cause.clone();
        }
        if root.rule_name != cause.rule_name && self.recurring_warning_explains(&root, graph, now) {
            root = if self.current.root_cause.rule_name == cause.rule_name { &self.current.root_cause } else { cause }
                .clone();
        }
        // If the root has ended on its node, it may last on another one.
        let open = &self.current.open_findings;
        let is_same_fault =
            |key: &&FindingKey| key.rule_name == root.rule_name && !self.expected_effects.contains_key(key);
        let elsewhere = open.iter().find(is_same_fault).filter(|_| !open.contains(&root)).cloned();
        self.current.root_cause = elsewhere.unwrap_or(root);
    }

    /// Whether the root stays although the open findings would make `candidate` the root.
    fn keeps_root(&self, candidate: &FindingKey, graph: &FindingGraph, now: MonotonicTime) -> bool {
        let current = &self.current.root_cause;
        let Some(&last_seen) = self.last_seen.get(current) else { return false };
        let occurrences = self.current.explanation.findings.get(current).map_or(0, |finding| finding.occurrences);
        if now.duration_since(last_seen) > RECURRENCE_WINDOW {
            return false;
        }
        let causes_candidate =
            || match (diagnosis::find_rule(current.rule_name), diagnosis::find_rule(candidate.rule_name)) {
                (Some(current), Some(candidate)) => {
                    !current.severity.is_outage_or_degraded() && causal_map::can_cause(current, candidate)
                }
                _ => false,
            };
        let stays = if occurrences >= RECURRENCE_THRESHOLD {
            // A recurring cause stays the root between its occurrences.
            current.rule_name == candidate.rule_name
                || graph.currently_clear_flapping_findings.contains(candidate)
                || causes_candidate()
                    && graph.onset_at(candidate) <= Some((last_seen + graph::RECENT_CAUSE_WINDOW).into())
        } else {
            let may_be_recovering = !graph.is_ongoing_outage_or_degradation(candidate)
                || now.duration_since(last_seen) < EFFECT_RECOVERY_TIME;
            // A warning that has ended stays the root of a failure that began while it lasted.
            !graph.contains_key(current)
                && is_outage_or_degraded(candidate)
                && (may_be_recovering || can_outlast(candidate, current))
                && graph.onset_at(candidate) <= Some(SignedMonotonicTime::from(last_seen))
                && causes_candidate()
        };
        stays && !graph.stale_contradicted_findings.contains_key(current)
    }
}

/// Whether `effect` can persist after `cause` has ended. On another node, only a restart backoff can.
fn can_outlast(effect: &FindingKey, cause: &FindingKey) -> bool {
    effect.subject.node().zip(cause.subject.node()).is_none_or(|(effect_node, cause_node)| effect_node == cause_node)
        || diagnosis::find_rule(effect.rule_name).is_some_and(|rule| rule.failure_mode == FailureMode::Exited)
}

fn highest_layer(group: &BTreeSet<FindingKey>) -> Option<StackLayer> {
    group.iter().filter_map(layer_of).max()
}
