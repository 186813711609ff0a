//! Accumulates an incident's findings and links in its explanation, and decides its overall cause.
//!
//! The overall cause follows the root as long as the diagnosis gets deeper. It stays when the root becomes one of its
//! own effects, a reboot, or a milder problem that remains after an outage. A failure that outlasts a boot
//! becomes the cause.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::graph::FAILURE_REPORT_LAG;
use super::{FindingGraph, Incident, RECURRENCE_THRESHOLD, RECURRENCE_WINDOW, TrackedIncident, is_oom_kill};
use super::{is_outage_or_degraded, is_symptom};
use crate::diagnosis::machine::booting;
use crate::diagnosis::{self, Component, DiagnosisRule, FailureMode, causal_map};
use crate::finding::{FindingKey, Severity};
use crate::interface::record::{ExplainedFinding, Explanation};
use crate::time::{ClockReading, UnixMs};

/// A node that is down for longer is no longer just rebooting.
const MAX_REBOOT_TIME: Duration = Duration::from_secs(5 * 60);
/// After a boot, a healthy control plane is running within this time.
const MAX_START_TIME: Duration = Duration::from_secs(2 * 60);
/// defib notices the loss of its own network at most this long after the first failed probe.
const ISOLATION_DETECTION_LAG: Duration = Duration::from_secs(15);

impl Incident {
    /// Whether the overall cause is a warning that keeps returning. An OOM kill frees memory, so one is enough to
    /// expect the shortage to return.
    pub fn has_recurring_warning(&self) -> bool {
        let Explanation { cause, findings, .. } = &*self.explanation;
        rule_of(cause).is_some_and(|rule| rule.severity == Severity::Risk)
            && (self.explanation.cause_occurrences() >= RECURRENCE_THRESHOLD
                || is_about_memory(cause) && findings.keys().any(is_oom_kill))
    }
}

fn is_about_memory(key: &FindingKey) -> bool {
    is_oom_kill(key) || rule_of(key).is_some_and(|rule| rule.component == Component::Memory)
}

impl TrackedIncident {
    pub(super) fn explanation_mut(&mut self) -> &mut Explanation {
        Arc::make_mut(&mut self.current.explanation)
    }

    /// Adds the open findings and their links. `joined` were not part of the incident at the last grouping.
    pub(super) fn record_findings(&mut self, joined: &BTreeSet<FindingKey>, graph: &FindingGraph, now: ClockReading) {
        for key in joined {
            let effect_of_run = self.expected_effects.get(key).map(|effect| effect.run_id.clone());
            let first = ExplainedFinding { onset: graph.wall_onset(key, now), effect_of_run, ..Default::default() };
            self.explanation_mut().findings.entry(key.clone()).or_insert(first).occurrences += 1;
        }
        for effect in self.current.open_findings.clone() {
            for cause in graph.direct_causes(&effect) {
                if self.is_new_link(&cause, &effect, graph, now)
                    && let Some(finding) = self.explanation_mut().findings.get_mut(&effect)
                {
                    finding.causes.insert(cause);
                }
            }
        }
    }

    fn is_new_link(&self, cause: &FindingKey, effect: &FindingKey, graph: &FindingGraph, now: ClockReading) -> bool {
        let explanation = &self.current.explanation;
        let (Some(of_cause), Some(of_effect)) = (explanation.findings.get(cause), explanation.findings.get(effect))
        else {
            return false;
        };
        // A repair explains only its own effects, and neither does a later reboot explain what it was meant to fix.
        let delay = graph.wall_onset(cause, now).duration_since(graph.wall_onset(effect, now));
        let came_later = match rule_of(cause).map(|rule| rule.component) {
            Some(Component::DefibNetwork) => delay > ISOLATION_DETECTION_LAG,
            Some(Component::Vm | Component::Machine) => delay > FAILURE_REPORT_LAG,
            _ => false,
        };
        !of_effect.causes.contains(cause)
            && of_cause.effect_of_run.is_some() == of_effect.effect_of_run.is_some()
            && !came_later
            && !explanation.all_causes(cause).contains(effect)
    }

    /// Updates the overall cause, given the root of the findings that are open now.
    pub(super) fn update_cause(&mut self, root: &FindingKey, graph: &FindingGraph, now: ClockReading) {
        let since_boot = self.time_since_node_returned(root, graph, now);
        if since_boot.is_some_and(|time| time > MAX_START_TIME)
            && let Some(finding) = self.explanation_mut().findings.get_mut(root)
        {
            // A boot ends every restart backoff, so the node's absence no longer explains this failure.
            finding.causes.clear();
            self.explanation_mut().cause = root.clone();
        }
        let is_starting =
            since_boot.is_some() && rule_of(root).is_some_and(|rule| rule.failure_mode == FailureMode::Exited);
        let explanation = &self.current.explanation;
        let known = origin(explanation, &explanation.cause, root);
        let candidate = origin(explanation, root, known);
        let is_in_outage = explanation.ongoing_outage().is_some();
        let stays = known.rule_name == candidate.rule_name
            || !is_in_outage && began_elsewhere_after_outage(explanation, candidate, known)
            || !has_explained(explanation, candidate.rule_name, known.rule_name)
                && (self.recurring_warning_explains(candidate, graph, now)
                    || is_starting
                    || is_reboot_after(explanation, candidate, known, now.wall)
                    || is_symptom(known) && is_symptom(candidate)
                    || self.had_outage && !is_in_outage);
        let cause = if stays { known } else { candidate }.clone();

        if cause != explanation.cause {
            self.explanation_mut().cause = cause;
        }
    }

    /// If the overall cause is an absence of the node that `failure` is open on, returns how long ago it ended.
    fn time_since_node_returned(
        &self,
        failure: &FindingKey,
        graph: &FindingGraph,
        now: ClockReading,
    ) -> Option<Duration> {
        let cause = &self.current.explanation.cause;
        let is_absence = |key: &FindingKey| {
            rule_of(key).is_some_and(|rule| matches!(rule.component, Component::Vm | Component::Machine))
        };
        let open = &self.current.open_findings;
        if !is_absence(cause)
            || cause.subject != failure.subject
            || !graph.is_ongoing_outage_or_degradation(failure)
            || open.iter().any(|key| is_absence(key) && key.subject == cause.subject)
        {
            return None;
        }
        let absences = self.last_seen.iter().filter(|(key, _)| is_absence(key) && key.subject == cause.subject);
        absences.map(|(_, at)| now.monotonic.duration_since(*at)).min()
    }

    /// Whether the overall cause is a warning that comes and goes, and so may be behind `failure` although it is not
    /// observed on that node now.
    pub(super) fn recurring_warning_explains(
        &self,
        failure: &FindingKey,
        graph: &FindingGraph,
        now: ClockReading,
    ) -> bool {
        let explanation = &self.current.explanation;
        let (Some(cause), Some(effect)) = (rule_of(&explanation.cause), rule_of(failure)) else { return false };
        let is_about_memory = is_about_memory(&explanation.cause);
        let is_recent = |key: &FindingKey| {
            (key.rule_name == cause.name || is_about_memory && is_oom_kill(key))
                && self.last_seen.get(key).is_some_and(|at| now.monotonic.duration_since(*at) <= RECURRENCE_WINDOW)
        };
        // A process can use up the memory so fast that no shortage is seen before the kill.
        let is_kill_without_shortage = is_oom_kill(failure)
            && explanation.cause_occurrences() < RECURRENCE_THRESHOLD
            && !explanation.cause_instances().any(|(key, _)| key.subject == failure.subject);
        self.current.has_recurring_warning()
            && !is_kill_without_shortage
            && explanation.findings.keys().any(is_recent)
            && !graph.self_explained_findings.contains(failure)
            && (has_explained(explanation, cause.name, effect.name) || causal_map::can_cause(cause, effect))
    }

    /// Adds what another incident has found.
    pub(super) fn merge_explanation(&mut self, other: &Explanation) {
        let explanation = self.explanation_mut();
        for (key, finding) in &other.findings {
            let is_acyclic = |cause: &&FindingKey| !explanation.all_causes(cause).contains(key);
            let causes: Vec<FindingKey> = finding.causes.iter().filter(is_acyclic).cloned().collect();
            let copy = ExplainedFinding { causes: BTreeSet::new(), ..finding.clone() };
            let merged = explanation.findings.entry(key.clone()).or_insert(copy);
            merged.onset = merged.onset.min(finding.onset);
            merged.occurrences = merged.occurrences.max(finding.occurrences);
            merged.causes.extend(causes);
        }
        other.outages.iter().for_each(|outage| explanation.add_outage(*outage));
        explanation.earlier_outage_count += other.earlier_outage_count;
        explanation.earlier_downtime += other.earlier_downtime;
        other.repairs.iter().for_each(|repair| explanation.add_repair(repair.clone()));
    }
}

fn rule_of(key: &FindingKey) -> Option<&'static DiagnosisRule> {
    diagnosis::find_rule(key.rule_name)
}

/// Follows the links from `key` to a finding that nothing has explained. Of several, prefers the rule of `preferred`,
/// then the lowest in the stack, then the earliest.
fn origin<'a>(explanation: &'a Explanation, key: &'a FindingKey, preferred: &FindingKey) -> &'a FindingKey {
    let origins = explanation.all_causes(key).into_iter().filter_map(|cause| {
        let finding = explanation.findings.get(cause).filter(|finding| finding.causes.is_empty())?;
        Some((cause.rule_name != preferred.rule_name, rule_of(cause)?.component, finding.onset, cause))
    });
    origins.min().map_or(key, |(.., cause)| cause)
}

/// Whether a finding of the rule `cause` has explained one of the rule `effect`, on any node.
fn has_explained(explanation: &Explanation, cause: &str, effect: &str) -> bool {
    let mut effects = explanation.findings.keys().filter(|key| key.rule_name == effect);
    effects.any(|key| explanation.all_causes(key).iter().any(|known| known.rule_name == cause))
}

/// Whether `key` is a failure on another node than `cause`, and began only after the incident's outages had ended.
fn began_elsewhere_after_outage(explanation: &Explanation, key: &FindingKey, cause: &FindingKey) -> bool {
    let outage_end = explanation.outages.last().and_then(|outage| outage.ended_at);
    let onset = explanation.findings.get(key).map(|finding| finding.onset);
    is_outage_or_degraded(key)
        && key.subject.node().zip(cause.subject.node()).is_some_and(|(node, other)| node != other)
        && outage_end.is_some_and(|end| onset > Some(end))
}

/// Whether `key` may be a reboot of the node that has `cause`: part of an upgrade, or an attempt to fix the cause.
fn is_reboot_after(explanation: &Explanation, key: &FindingKey, cause: &FindingKey, now: UnixMs) -> bool {
    let (Some(reboot), Some(earlier)) = (explanation.findings.get(key), explanation.findings.get(cause)) else {
        return false;
    };
    key.subject == cause.subject
        && rule_of(key).is_some_and(|rule| matches!(rule.component, Component::Vm | Component::Machine))
        && now.duration_since(reboot.onset) < MAX_REBOOT_TIME
        && (cause.rule_name == booting::RULE.name || reboot.onset.duration_since(earlier.onset) > FAILURE_REPORT_LAG)
}
