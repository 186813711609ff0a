//! Incidents: one for each cause, however often the cause returns and however many nodes it affects.
//!
//! A *finding* is a detected problem. A *warning* is a finding that is neither an outage nor a degradation. Repair
//! decisions use only findings. An incident groups them for operators:
//!
//! - **Findings belong together** when one explains the other. The *root* is the finding that no other finding
//!   explains. Of several, the one that explains most outages comes first, then the lowest in the stack, then the
//!   earliest. If an incident has split into groups, the group that reaches the highest layer has the root, because
//!   users notice that group.
//! - **An incident remembers its findings** for ten minutes. A recurring finding is part of the same incident, and so
//!   is the same root on another node. A closed incident reopens under its old ID if its cause returns and no
//!   configuration has changed since. A recurring cause stays the root in between.
//! - **Symptoms that begin together** are one incident, even if no finding explains them.
//! - **The [`Explanation`] covers the whole incident.** Its cause may have ended, unlike the root: see `overall_cause`.
//! - **A warning stays the root while its effect lasts**, for ten minutes after its own end. An OOM kill frees memory,
//!   and an I/O burst ends by itself: neither was repaired. Any other root is replaced as soon as it has ended.
//! - **An incident stays open between OOM kills**, while the last kill is still reported.
//! - **A change is written to the journal when it has lasted for five seconds.** By then defib has seen the findings
//!   that follow from one cause, and knows whether its own network is down. The end of an incident, and an incident
//!   that defib acts on, are written immediately.
//! - **A finding that is open only because nothing newer is known** is no longer a cause if something contradicts it:
//!   see [`FindingGraph::stale_contradicted_findings`].
//! - **The expected effects of a repair stay in its incident.** Any other finding that appears after one of defib's
//!   steps opens a separate incident immediately: see `repairs`.
//!
//! Does not decide on repairs: playbooks, limits and escalations belong to a node's findings. An incident's history
//! ends with the process; the open incidents are restored from the journal.

pub mod etcd_restore_plan;
mod graph;
mod inherited;
mod messages;
mod overall_cause;
mod repairs;
mod root_cause;
mod tracked;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub use self::graph::FindingGraph;
pub(crate) use self::graph::{CausalGraphNode, ClusterTopology, FindingPresence};
pub use self::inherited::InheritedFindingState;
pub use self::messages::UNCONFIRMED_RECOVERY_MESSAGE;
use self::messages::{describe_changes, incident_record};
use self::repairs::ExpectedEffect;
pub use self::repairs::{RunningGuidedRepair, StartedRepair};
use self::root_cause::find_root;
use crate::diagnosis::{self, Component};
use crate::finding::{FindingKey, StackLayer};
use crate::interface::record::{Explanation, IncidentState, JournalRecord, OutagePeriod};
use crate::interface::saved_state::OpenIncident;
use crate::time::episodes::RECURRENCE_WINDOW;
use crate::time::{ClockReading, MonotonicTime, UnixMs};

/// A change is written when it has lasted this long. If defib's own network is down, every node stops responding within
/// 1.2 s, and 1.8 s later defib knows that its own connectivity checks fail too.
const WRITE_DELAY: Duration = Duration::from_secs(5);

/// A running process recovers within this time after a problem on another node has ended.
const EFFECT_RECOVERY_TIME: Duration = Duration::from_secs(30);

/// A cause that opened this often is recurring.
const RECURRENCE_THRESHOLD: u32 = 3;

/// A group of findings with one root cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incident {
    /// Its ID, such as `I-7`; unique within its cluster, over all processes that write one journal.
    pub id: String,
    /// When it last opened.
    pub last_opened_at: MonotonicTime,
    /// The root of what fails now. A recurring root may currently be closed.
    pub root_cause: FindingKey,
    /// Its open findings.
    pub open_findings: BTreeSet<FindingKey>,
    pub state: IncidentState,
    /// How often it has opened.
    pub times_opened: u32,
    /// When it first opened.
    pub first_opened_at: MonotonicTime,
    pub explanation: Arc<Explanation>,
    /// All its open findings are steps of a guided repair.
    pub is_effect_of_guided_repair: bool,
}

impl Incident {
    fn has_same_cause_and_outages(&self, other: &Incident) -> bool {
        let own = &self.explanation;
        let other = &other.explanation;
        own.cause.rule_name == other.cause.rule_name && own.outages == other.outages
    }

    /// Whether nothing differs that is worth a record. The other parts of the explanation go with the next record.
    fn reads_like(&self, other: &Incident) -> bool {
        (self.state, &self.open_findings, self.root_cause.rule_name)
            == (other.state, &other.open_findings, other.root_cause.rule_name)
            && self.has_same_cause_and_outages(other)
    }
}

/// The incidents of one cluster. Call [`Self::group_findings`], then [`Self::take_records`] for the changes.
#[derive(Clone, Debug, Default)]
pub struct IncidentTracker {
    /// The open incidents and the remembered ones, the oldest first.
    tracked: Vec<TrackedIncident>,
    /// When findings were last grouped.
    grouped_at: MonotonicTime,
    /// Incidents that an earlier process left open and that this process has not seen yet.
    inherited_incidents: Vec<OpenIncident>,
    /// The IDs of inherited incidents that the journal already records as [`IncidentState::ResolutionUnknown`].
    resolution_unknown_incident_ids: BTreeSet<String>,
    /// The number of the newest incident.
    last_number: u64,
    /// Records of incidents that became part of another one, still to be written.
    pending_merge_records: Vec<JournalRecord>,
    last_input: Option<GroupingInput>,
    /// The start of the last outage that an incident has recorded.
    recorded_outage_start: Option<UnixMs>,
}

/// What decides the incidents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupingInput {
    pub graph: FindingGraph,
    /// The run whose action is running or being verified.
    pub repair: Option<StartedRepair>,
    pub guided_repair: Option<RunningGuidedRepair>,
    /// The earliest possible time of the latest configuration change.
    pub last_config_change_at: Option<UnixMs>,
}

/// An incident and its history.
#[derive(Clone, Debug)]
struct TrackedIncident {
    /// The current state. An incident that is over has no findings and is closed.
    current: Incident,
    /// The state that was last written; `None` if nothing was written since the incident opened.
    last_journaled_state: Option<Incident>,
    /// Since when the current state differs from the written one.
    dirty_since: Option<MonotonicTime>,
    /// defib acts on the incident, so it is written immediately.
    is_write_urgent: bool,
    /// The run after whose step it appeared.
    preceding_playbook_run_id: Option<String>,
    /// An earlier process opened it, so its duration is not known here.
    predates_defib_restart: bool,
    /// One of its findings is no longer monitored, so defib cannot confirm the recovery.
    has_unmonitored_finding: bool,
    /// When each finding was last part of the incident. Bounded by the cluster's rules and nodes.
    last_seen: BTreeMap<FindingKey, MonotonicTime>,
    expected_effects: BTreeMap<FindingKey, ExpectedEffect>,
    /// The incident has had an outage since it last opened.
    had_outage: bool,
    last_opened_at_wall: UnixMs,
}

impl IncidentTracker {
    /// Starts with the number after the last one that was ever used, and with the incidents that were open.
    pub fn restore(last_number: u64, inherited_incidents: Vec<OpenIncident>) -> IncidentTracker {
        IncidentTracker { inherited_incidents, last_number, ..IncidentTracker::default() }
    }

    /// Continues the numbering from the cluster's previous name. Without incidents of its own, the tracker also takes
    /// over the open ones.
    pub fn inherit_from_renamed_cluster(&mut self, last_number: u64, inherited: Vec<OpenIncident>) {
        self.last_number = self.last_number.max(last_number);
        if self.tracked.is_empty() {
            self.inherited_incidents = inherited;
        }
    }

    /// Forgets all observations. The open incidents are kept as after a restart of defib.
    pub fn forget_observations(&mut self) {
        let mut inherited = std::mem::take(&mut self.inherited_incidents);
        for tracked in &self.tracked {
            if tracked.is_open() && tracked.last_journaled_state.is_some() {
                let Incident { id, root_cause, open_findings, explanation, .. } = &tracked.current;
                inherited.push(OpenIncident {
                    id: id.clone(),
                    root_cause: root_cause.clone(),
                    findings: open_findings.clone(),
                    explanation: Some(Explanation::clone(explanation)),
                });
            }
        }
        *self = IncidentTracker::restore(self.last_number, inherited);
    }

    /// The open incidents, the oldest first.
    pub fn open_incidents(&self) -> Vec<Incident> {
        let mut open: Vec<_> = self
            .tracked
            .iter()
            .filter(|tracked| !tracked.current.open_findings.is_empty())
            .map(|tracked| tracked.current.clone())
            .collect();
        open.sort_by(|left, right| (left.last_opened_at, &left.id).cmp(&(right.last_opened_at, &right.id)));
        open
    }

    /// When the next change will have lasted long enough to be written.
    pub fn next_record_due_at(&self) -> Option<MonotonicTime> {
        self.tracked.iter().filter_map(|tracked| tracked.dirty_since).min().map(|since| since + WRITE_DELAY)
    }

    /// Marks a finding's incident to be written immediately, because defib acts on it. Returns the incident's ID.
    pub fn expedite_write_and_get_id(&mut self, key: &FindingKey) -> Option<String> {
        let tracked = self.tracked.iter_mut().find(|tracked| tracked.current.open_findings.contains(key))?;
        tracked.is_write_urgent = true;
        Some(tracked.current.id.clone())
    }

    /// Records that a finding closes because defib can no longer evaluate it.
    pub(crate) fn mark_unmonitored(&mut self, key: &FindingKey) {
        for tracked in &mut self.tracked {
            tracked.has_unmonitored_finding |= tracked.current.open_findings.contains(key);
        }
    }

    /// Groups the open findings into incidents.
    pub fn group_findings(&mut self, input: &GroupingInput, now: ClockReading) {
        // Most polls change nothing. But a closed root or an expected effect may expire, which requires regrouping.
        if self.last_input.as_ref() == Some(input) && self.tracked.iter().all(TrackedIncident::is_settled) {
            return self.refresh_timestamps(now.monotonic);
        }
        self.last_input = Some(input.clone());
        let GroupingInput { graph, repair, .. } = input;
        self.resume_inherited(graph, now);
        let last_grouped_at = self.prune_expired(now.monotonic);
        repair.iter().for_each(|run| self.attach_repair(run));
        let findings = self.tracked.iter_mut().flat_map(|tracked| std::mem::take(&mut tracked.current.open_findings));
        let oom_kills: BTreeSet<FindingKey> = findings.filter(is_oom_kill).collect();
        let outlasting = self.expire_effects(now.monotonic);
        let effects = self.assign_effects(graph, repair.as_ref(), now);
        let mut after_step = self.findings_after_step(graph, repair.as_ref(), last_grouped_at);
        after_step.extend(outlasting);
        after_step.retain(|key, _| !effects.contains(key));
        let starts_group = |key: &FindingKey| is_outage_or_degraded(key) || oom_kills.contains(key);
        for group in
            causal_groups_from(graph, starts_group, |key| !after_step.contains_key(key) && !effects.contains(key))
        {
            self.assign_group(group, input, None, last_grouped_at, now);
        }
        for group in causal_groups(graph, |key| after_step.contains_key(key)) {
            let run = group.iter().find_map(|key| after_step.get(key)).map(String::as_str);
            self.assign_group(group, input, run, last_grouped_at, now);
        }
        for tracked in self.tracked.iter_mut().filter(|tracked| !tracked.current.open_findings.is_empty()) {
            let mut joined = BTreeSet::new();
            for key in &tracked.current.open_findings {
                let was_part =
                    tracked.last_seen.insert(key.clone(), now.monotonic).is_some_and(|at| at >= last_grouped_at);
                if !was_part || !tracked.current.explanation.findings.contains_key(key) {
                    joined.insert(key.clone());
                }
            }
            tracked.record_findings(&joined, graph, now);
            tracked.update_root(graph, input.guided_repair.as_ref(), now);
        }
    }

    /// Attributes the ongoing outage to the worst incident, and ends it in all others. An outage was none if defib's
    /// own network turns out to be down.
    pub(crate) fn record_outage(
        &mut self,
        latest: Option<OutagePeriod>,
        worst_id: Option<&str>,
        is_own_network_down: bool,
        now: UnixMs,
    ) {
        let ongoing = latest.filter(|outage| outage.ended_at.is_none());
        for tracked in &mut self.tracked {
            let own = ongoing.filter(|_| worst_id == Some(&tracked.current.id));
            match (tracked.current.explanation.ongoing_outage(), own) {
                (Some(_), None) if is_own_network_down => drop(tracked.explanation_mut().outages.pop()),
                (Some(_), None) => tracked.explanation_mut().end_outage(now),
                (None, Some(outage)) => {
                    let is_handover = self.recorded_outage_start.replace(outage.started_at) == Some(outage.started_at);
                    let started_at = if is_handover { now } else { outage.started_at };
                    tracked.explanation_mut().add_outage(OutagePeriod { started_at, ended_at: None });
                    tracked.had_outage = true;
                }
                _ => {}
            }
        }
    }

    /// Drops incidents that had expired at the previous grouping, and returns the time of that grouping.
    fn prune_expired(&mut self, now: MonotonicTime) -> MonotonicTime {
        let last_grouped_at = std::mem::replace(&mut self.grouped_at, now);
        self.tracked.retain(|tracked| {
            tracked.last_seen.values().any(|at| last_grouped_at.duration_since(*at) <= RECURRENCE_WINDOW)
        });
        last_grouped_at
    }

    /// Updates the times when the same findings are open as before.
    fn refresh_timestamps(&mut self, now: MonotonicTime) {
        self.prune_expired(now);
        for tracked in &mut self.tracked {
            for key in &tracked.current.open_findings {
                if let Some(at) = tracked.last_seen.get_mut(key) {
                    *at = now;
                }
            }
        }
    }

    /// Returns the findings that appeared after one of defib's steps, now or earlier, each with the step's run.
    fn findings_after_step(
        &self,
        graph: &FindingGraph,
        repair: Option<&StartedRepair>,
        last_grouped_at: MonotonicTime,
    ) -> BTreeMap<FindingKey, String> {
        let incident_of =
            |key: &FindingKey| self.tracked.iter().find(|tracked| tracked.had_finding_recently(key, last_grouped_at));
        // A finding about the cluster follows from the old faults if they are all that explains it.
        let follows_old_faults = |key: &FindingKey| {
            let is_old = |cause| {
                incident_of(cause).is_some_and(|tracked| {
                    !tracked.expected_effects.contains_key(cause) && tracked.preceding_playbook_run_id.is_none()
                })
            };
            key.subject.node().is_none() && !graph.causes(key).is_empty() && graph.causes(key).iter().all(is_old)
        };
        let run_before = |key: &FindingKey| match incident_of(key) {
            Some(tracked) => tracked.preceding_playbook_run_id.clone(),
            None => {
                repair.filter(|run| run.precedes(key, graph) && !follows_old_faults(key)).map(|run| run.run_id.clone())
            }
        };
        graph
            .keys()
            .filter(|key| is_outage_or_degraded(key))
            .filter_map(|key| Some((key.clone(), run_before(key)?)))
            .collect()
    }

    /// Finds the incident to which these findings belong, or opens one.
    fn assign_group(
        &mut self,
        group: BTreeSet<FindingKey>,
        input: &GroupingInput,
        preceding_run_id: Option<&str>,
        last_grouped_at: MonotonicTime,
        now: ClockReading,
    ) {
        let Some(root) = find_root(&group, &input.graph) else { return };
        let matches_group = |tracked: &TrackedIncident| {
            tracked.preceding_playbook_run_id.is_some() == preceding_run_id.is_some()
                && (tracked.has_similar_root(&root, &input.graph, now)
                    || group.iter().any(|key| tracked.had_finding_recently(key, last_grouped_at)))
                && (tracked.is_open() || tracked.would_recur_with(&group, input.last_config_change_at))
        };
        let (mut matching, others): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.tracked).into_iter().partition(matches_group);
        self.tracked = others;
        // The merged incident takes the ID of an open one that is in the journal, and otherwise of the oldest.
        matching.sort_by_key(|tracked| !(tracked.is_open() && tracked.last_journaled_state.is_some()));
        let mut matching = matching.into_iter();
        let mut tracked = matching.next().unwrap_or_else(|| self.new_incident(root, preceding_run_id, now));
        for duplicate in matching {
            // A closed incident keeps its own explanation.
            if duplicate.is_open() {
                self.pending_merge_records.extend(duplicate.merged_into_record(&tracked.current.id, now.monotonic));
                tracked.merge(duplicate);
            }
        }
        tracked.current.open_findings.extend(group);
        if tracked.current.state == IncidentState::Closed {
            tracked.reopen(now);
            tracked.current.times_opened += 1;
        }
        self.tracked.push(tracked);
        self.tracked.sort_by_key(|tracked| tracked.current.first_opened_at);
    }

    fn new_incident(&mut self, root: FindingKey, preceding_run_id: Option<&str>, now: ClockReading) -> TrackedIncident {
        self.last_number += 1;
        TrackedIncident::new(format!("I-{}", self.last_number), root, preceding_run_id, now)
    }

    /// Returns the records to write. `state_of` returns an incident's repair state. `finding_state` is called for the
    /// findings of inherited incidents.
    pub fn take_records(
        &mut self,
        now: ClockReading,
        state_of: impl Fn(&str, &BTreeSet<FindingKey>) -> IncidentState,
        finding_state: impl Fn(&FindingKey) -> InheritedFindingState,
    ) -> Vec<JournalRecord> {
        let mut records = std::mem::take(&mut self.pending_merge_records);
        self.close_or_keep_inherited(&state_of, &finding_state, now.wall, &mut records);
        let now = now.monotonic;
        for tracked in self.tracked.iter_mut().filter(|tracked| tracked.current.state != IncidentState::Closed) {
            if tracked.current.open_findings.is_empty() {
                tracked.has_unmonitored_finding |= tracked.predates_defib_restart
                    && tracked.last_seen.keys().any(|key| finding_state(key).lacks_configured_probe());
                tracked.close(now, &mut records);
                continue;
            }
            tracked.current.state = state_of(&tracked.current.id, &tracked.current.open_findings);
            if tracked.last_journaled_state.as_ref().is_some_and(|written| written.reads_like(&tracked.current)) {
                tracked.dirty_since = None;
                continue;
            }
            let since = *tracked.dirty_since.get_or_insert(now);
            if tracked.needs_immediate_write() || now.duration_since(since) >= WRITE_DELAY {
                let text = match &tracked.last_journaled_state {
                    Some(written) => describe_changes(written, &tracked.current),
                    None => tracked.opening_message(),
                };
                records.push(incident_record(&tracked.current, text));
                tracked.last_journaled_state = Some(tracked.current.clone());
                tracked.dirty_since = None;
                tracked.is_write_urgent = false;
            }
        }
        records
    }
}

/// Groups the findings selected by `include` that explain each other, earliest group first.
fn causal_groups(graph: &FindingGraph, include: impl Fn(&FindingKey) -> bool) -> Vec<BTreeSet<FindingKey>> {
    causal_groups_from(graph, is_outage_or_degraded, include)
}

/// Like [`causal_groups`], but only a finding that satisfies `starts_group` can form a group by itself.
fn causal_groups_from(
    graph: &FindingGraph,
    starts_group: impl Fn(&FindingKey) -> bool,
    include: impl Fn(&FindingKey) -> bool,
) -> Vec<BTreeSet<FindingKey>> {
    let mut groups: Vec<BTreeSet<FindingKey>> = Vec::new();
    for key in graph.keys().filter(|key| starts_group(key) && include(key)) {
        let mut group = BTreeSet::from([key.clone()]);
        let mut effects = vec![key];
        while let Some(effect) = effects.pop() {
            for cause in graph.causes_and_prolonging_faults(effect) {
                if include(cause) && group.insert(cause.clone()) {
                    effects.push(cause);
                }
            }
        }
        let (overlapping, disjoint): (Vec<_>, Vec<_>) =
            groups.into_iter().partition(|existing| !existing.is_disjoint(&group));
        group.extend(overlapping.into_iter().flatten());
        groups = disjoint;
        groups.push(group);
    }
    let since = |group: &BTreeSet<FindingKey>| group.iter().filter_map(|key| graph.finding_opened_at(key)).min();
    groups.sort_by(|left, right| (since(left), left).cmp(&(since(right), right)));
    groups
}

pub(crate) fn is_outage_or_degraded(key: &FindingKey) -> bool {
    diagnosis::find_rule(key.rule_name).is_some_and(|rule| rule.severity.is_outage_or_degraded())
}

/// Whether the finding reports a recent OOM kill in the control plane.
fn is_oom_kill(key: &FindingKey) -> bool {
    diagnosis::find_rule(key.rule_name)
        .is_some_and(|rule| matches!(rule.component, Component::ApiserverMemory | Component::EtcdMemory))
}

fn is_symptom(key: &FindingKey) -> bool {
    diagnosis::find_rule(key.rule_name).is_some_and(|rule| rule.only_restates_outage())
}

fn layer_of(key: &FindingKey) -> Option<StackLayer> {
    diagnosis::find_rule(key.rule_name).map(|rule| rule.layer())
}

#[cfg(test)]
mod tests;
