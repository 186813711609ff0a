//! Keeps a repair and its expected effects in the incident that it is for.
//!
//! A new failure on the run's node is an expected effect, and so is what follows from it for the cluster. Any other
//! new failure may be harm, and opens its own incident. So does an effect that outlasts the run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{FindingGraph, IncidentTracker, TrackedIncident, find_root, is_outage_or_degraded};
use crate::action::ActionOnNode;
use crate::diagnosis::{self, Component};
use crate::finding::{FindingKey, Severity};
use crate::interface::record::{Explanation, IncidentState, JournalRecord, Repair, RunOutcome};
use crate::observation::NodeName;
use crate::time::{ClockReading, MonotonicTime, SignedMonotonicTime};

/// The effects of a successful repair end within this time after its verification.
const EFFECT_GRACE_PERIOD: Duration = Duration::from_secs(60);

/// A run whose action has started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartedRepair {
    pub run_id: String,
    pub playbook: String,
    pub action: ActionOnNode,
    pub trigger: FindingKey,
    pub incident_id: Option<String>,
    /// Findings that began at or after this time may be caused by the action. `None` if it cannot cause any.
    pub blame_findings_since: Option<MonotonicTime>,
    pub releases_vip: bool,
}

/// A repair that `defib recover` runs outside the daemon.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningGuidedRepair {
    /// `None` if the repair is of the whole cluster.
    pub node: Option<NodeName>,
    pub started_at: MonotonicTime,
}

impl RunningGuidedRepair {
    /// Whether the finding is one of the repair's steps: it began later, where the repair works.
    pub(super) fn causes(&self, key: &FindingKey, graph: &FindingGraph) -> bool {
        graph.onset_at(key) >= Some(self.started_at.into())
            && self.node.as_ref().zip(key.subject.node()).is_none_or(|(repaired, node)| repaired == node)
    }
}

#[derive(Clone, Debug)]
pub(super) struct ExpectedEffect {
    pub(super) run_id: String,
    /// `None` while the run lasts.
    expected_until: Option<MonotonicTime>,
}

impl StartedRepair {
    /// Whether the finding is a failure that began after the action.
    pub(super) fn precedes(&self, key: &FindingKey, graph: &FindingGraph) -> bool {
        let since = self.blame_findings_since.map(SignedMonotonicTime::from);
        since.is_some() && graph.onset_at(key) >= since && is_outage_or_degraded(key)
    }

    fn to_repair(&self) -> Repair {
        Repair {
            run_id: self.run_id.clone(),
            playbook: self.playbook.clone(),
            action: self.action.clone(),
            was_executed: false,
            outcome: None,
        }
    }
}

impl TrackedIncident {
    fn has_run(&self, run_id: &str) -> bool {
        self.current.explanation.repairs.iter().any(|repair| repair.run_id == run_id)
    }

    /// Returns the run that all open findings are expected effects of.
    pub(super) fn run_behind_all_findings(&self) -> Option<&str> {
        let mut runs =
            self.current.open_findings.iter().map(|key| Some(self.expected_effects.get(key)?.run_id.as_str()));
        runs.try_fold("", |_, run| run).filter(|run| !run.is_empty())
    }
}

impl IncidentTracker {
    /// Adds a run to the incident of its trigger, unless an incident has it already.
    pub(crate) fn attach_repair(&mut self, run: &StartedRepair) {
        if self.tracked.iter().any(|tracked| tracked.has_run(&run.run_id)) {
            return;
        }
        let has_trigger = |tracked: &TrackedIncident| tracked.current.open_findings.contains(&run.trigger);
        let has_id = |tracked: &TrackedIncident| Some(&tracked.current.id) == run.incident_id.as_ref();
        let index = self.tracked.iter().position(has_trigger).or_else(|| self.tracked.iter().position(has_id));
        if let Some(tracked) = index.and_then(|index| self.tracked.get_mut(index)) {
            tracked.explanation_mut().add_repair(run.to_repair());
        }
    }

    /// Notes the results of the steps and runs among a poll's records.
    pub(crate) fn record_repair_results(&mut self, records: &[JournalRecord], now: MonotonicTime) {
        for record in records {
            let (JournalRecord::StepEnded { run_id, .. } | JournalRecord::RunEnded { run_id, .. }) = record else {
                continue;
            };
            let Some(tracked) = self.tracked.iter_mut().find(|tracked| tracked.has_run(run_id)) else { continue };
            let mut repairs = tracked.explanation_mut().repairs.iter_mut();
            let Some(repair) = repairs.find(|repair| repair.run_id == *run_id) else { continue };
            if let JournalRecord::StepEnded { action, outcome, .. } = record {
                repair.was_executed |=
                    action.action.risk_level() == repair.action.action.risk_level() && !outcome.changed_nothing();
            } else if let JournalRecord::RunEnded { outcome, .. } = record {
                repair.outcome = Some(*outcome);
                let has_helped = matches!(outcome, RunOutcome::Recovered | RunOutcome::PartiallyRecovered);
                let until = if has_helped { now + EFFECT_GRACE_PERIOD } else { now };
                let effects = tracked.expected_effects.values_mut().filter(|effect| effect.run_id == *run_id);
                effects.for_each(|effect| effect.expected_until = Some(until));
            }
        }
    }

    /// Removes the effects that are no longer expected from their incidents. Returns each with its run.
    pub(super) fn expire_effects(&mut self, now: MonotonicTime) -> BTreeMap<FindingKey, String> {
        let mut expired = BTreeMap::new();
        for tracked in &mut self.tracked {
            let has_expired =
                |_: &FindingKey, effect: &mut ExpectedEffect| effect.expected_until.is_some_and(|until| until <= now);
            for (key, effect) in tracked.expected_effects.extract_if(.., has_expired) {
                tracked.last_seen.remove(&key);
                expired.insert(key, effect.run_id);
            }
        }
        expired
    }

    /// Puts the open findings that are expected effects into their incidents, and returns them.
    pub(super) fn assign_effects(
        &mut self,
        graph: &FindingGraph,
        run: Option<&StartedRepair>,
        now: ClockReading,
    ) -> BTreeSet<FindingKey> {
        if let Some(run) = run {
            self.mark_new_effects(graph, run, now);
        }
        let mut effects = BTreeSet::new();
        for tracked in &mut self.tracked {
            let open = Vec::from_iter(tracked.expected_effects.keys().filter(|key| graph.contains_key(key)).cloned());
            if !open.is_empty() && tracked.current.state == IncidentState::Closed {
                tracked.reopen(now);
            }
            tracked.current.open_findings.extend(open.iter().cloned());
            effects.extend(open);
        }
        effects
    }

    fn mark_new_effects(&mut self, graph: &FindingGraph, run: &StartedRepair, now: ClockReading) {
        let own = self.tracked.iter().position(|tracked| tracked.has_run(&run.run_id));
        let incident = own.and_then(|index| self.tracked.get(index));
        let is_known = |key: &FindingKey| {
            self.tracked.iter().any(|tracked| tracked.is_open() && tracked.last_seen.contains_key(key))
        };
        let new = || graph.keys().filter(|key| run.precedes(key, graph) && !is_known(key));
        let mut effects: BTreeSet<FindingKey> =
            new().filter(|key| key.subject.node() == Some(&run.action.node)).cloned().collect();
        let is_effect = |key: &FindingKey| {
            effects.contains(key) || incident.is_some_and(|own| own.expected_effects.contains_key(key))
        };
        let follows = |key: &&FindingKey| {
            let Some(rule) = diagnosis::find_rule(key.rule_name).filter(|_| key.subject.node().is_none()) else {
                return false;
            };
            if rule.component == Component::Vip {
                run.releases_vip
            } else {
                rule.severity != Severity::Outage && graph.causes(key).iter().any(is_effect)
            }
        };
        let of_cluster: Vec<FindingKey> = new().filter(follows).cloned().collect();
        effects.extend(of_cluster);
        // A run for a warning has no incident until it has an effect. The runs on the next nodes share that incident.
        if own.is_none()
            && let Some(root) = find_root(&effects, graph)
        {
            let has_same_playbook = |tracked: &TrackedIncident| {
                let Explanation { cause, repairs, .. } = &*tracked.current.explanation;
                cause.rule_name == root.rule_name && repairs.iter().any(|repair| repair.playbook == run.playbook)
            };
            let earlier = self.tracked.iter().position(has_same_playbook).map(|index| self.tracked.remove(index));
            let mut tracked = earlier.unwrap_or_else(|| self.new_incident(root, None, now));
            tracked.explanation_mut().add_repair(run.to_repair());
            self.tracked.push(tracked);
        }
        if let Some(tracked) = self.tracked.iter_mut().find(|tracked| tracked.has_run(&run.run_id)) {
            let effect = ExpectedEffect { run_id: run.run_id.clone(), expected_until: None };
            tracked.expected_effects.extend(effects.into_iter().map(|key| (key, effect.clone())));
        }
    }
}
