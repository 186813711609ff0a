//! Replays journal records, oldest first, to reconstruct the state at any time.
//!
//! `status` without a daemon, `report`, `incident`, `evidence`, the strips, the timelines and the notifications all use
//! this replay, so they agree. The daemon writes what it shows to `state` records, which are authoritative. Only a
//! journal from an older version is re-evaluated from its findings (`state`). Limits and escalations are not replayed
//! here: `journal::restore` reads them for the engine.

mod state;

use std::collections::BTreeMap;

use defib_engine::finding::FindingKey;
use defib_engine::interface::record::{IncidentState, RunOutcome};
use defib_journal::body::{
    self, BlockerBody, CommandBody, CommandKind, ConditionChange, DecisionBody, FindingBody, HarmBody, IncidentBody,
    OutcomeBody, RouteBody,
};
use defib_journal::successors::ClusterSuccessor;
use defib_journal::{IntentOutcome, RecordBody, RecordRow, restore};
pub(crate) use state::{RaisedFinding, causal_graph, empty_status, to_engine_finding};

use crate::api::{FindingKeyJson, HealthLevel};

/// The sequence number and time of a journal record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordStamp {
    /// 0 if none has been assigned yet.
    pub seq: i64,
    /// Unix milliseconds.
    pub at_ms: i64,
}

impl From<&RecordRow> for RecordStamp {
    fn from(row: &RecordRow) -> RecordStamp {
        RecordStamp { seq: row.seq, at_ms: row.at_ms }
    }
}

/// A record body with its stamp.
pub(crate) type Stamped<T> = (RecordStamp, T);

/// What a record signifies, given the records before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotableEvent {
    FindingRaised {
        /// Time of the previous record about this finding, in Unix milliseconds.
        last_seen_ms: Option<i64>,
    },
    /// An action was done, or may have been.
    ActionTaken,
    /// A run did not help.
    RunFailed,
    /// defib has stopped acting: an action made things worse, or it has just exhausted its playbooks.
    NeedsOperator,
}

/// The state reconstructed from the records applied so far.
#[derive(Debug, Default)]
pub struct JournalHistory {
    /// `observe`, `ask` or `act`; empty if no record states it.
    pub mode: String,
    /// The journal comes from a simulated cluster.
    pub simulated: bool,
    /// Every cluster that appears in a record.
    pub clusters: BTreeMap<String, ClusterHistory>,
    /// The latest finished action or run that may have changed something, with its cluster. It may be from an earlier
    /// process.
    pub last_action: Option<(String, Stamped<RecordBody>)>,
    empty_cluster: ClusterHistory,
}

/// The reconstructed state of one cluster.
#[derive(Debug, Default)]
pub struct ClusterHistory {
    /// The state that the daemon last recorded.
    pub last_state: Option<Stamped<body::StateBody>>,
    /// A daemon is running and has evaluated the cluster.
    pub(crate) watched: bool,
    /// Each layer's level by name. `None` while no daemon runs.
    pub(crate) layers: Option<BTreeMap<String, String>>,
    /// The open findings, by name and scope.
    pub findings: BTreeMap<[String; 2], Stamped<FindingBody>>,
    /// Time of the latest record about each finding, in Unix milliseconds.
    finding_last_seen: BTreeMap<[String; 2], i64>,
    /// The open incidents, by id.
    pub incidents: BTreeMap<String, Stamped<IncidentBody>>,
    /// Active blockers, by playbook, node and check.
    pub blockers: BTreeMap<[String; 3], Stamped<BlockerBody>>,
    /// The route while it bypasses the VIP.
    pub route: Option<Stamped<RouteBody>>,
    /// Unacknowledged harm after an action, by the current names of playbook and node.
    pub harms: BTreeMap<[String; 2], Stamped<HarmBody>>,
    /// The latest pause that was not resumed. It may have expired.
    pub(crate) pause: Option<Stamped<CommandBody>>,
    /// All rows of each incident so far, by id.
    pub incident_rows: BTreeMap<String, Vec<Stamped<IncidentBody>>>,
    /// Cleared blockers, each with its end time in Unix milliseconds.
    pub(crate) cleared_blockers: Vec<(Stamped<BlockerBody>, i64)>,
    /// All runs so far, the oldest first.
    pub runs: Vec<RunHistory>,
}

/// A run, from its decision to its end.
#[derive(Debug)]
pub struct RunHistory {
    pub decision: Stamped<DecisionBody>,
    /// Its actions and their outcomes.
    pub steps: Vec<Stamped<OutcomeBody>>,
    /// `None` if the run is in progress or was interrupted.
    pub result: Option<Stamped<body::RunBody>>,
    pub(crate) harm: Option<Stamped<HarmBody>>,
}

impl JournalHistory {
    /// Replays `rows` and returns the final state.
    pub fn from_rows<'a>(rows: impl IntoIterator<Item = &'a RecordRow>) -> JournalHistory {
        JournalHistory::replay(rows, |_, _, _| {})
    }

    /// Like [`JournalHistory::from_rows`], but calls `on_change` for each intermediate state, with its start in Unix
    /// milliseconds and the sequence number of the record that started it. Records with the same time are one change,
    /// and time never goes backwards.
    pub(crate) fn replay<'a>(
        rows: impl IntoIterator<Item = &'a RecordRow>,
        mut on_change: impl FnMut(&JournalHistory, i64, i64),
    ) -> JournalHistory {
        let mut history = JournalHistory::default();
        let mut rows = rows.into_iter().peekable();
        let mut first_seq = None;
        let mut now_ms = i64::MIN;
        while let Some(row) = rows.next() {
            if let RecordBody::Start(start) = &row.body {
                // Only the liveness timestamp shows how long a killed process ran after its last record.
                history.mark_stopped();
                on_change(
                    &history,
                    start.last_heartbeat_ms.unwrap_or(now_ms).clamp(now_ms, row.at_ms.max(now_ms)),
                    row.seq,
                );
            }
            history.apply_row(row);
            now_ms = row.at_ms.max(now_ms);
            if changes_state(&row.body) {
                first_seq.get_or_insert(row.seq);
            }
            let ends_change = rows.peek().is_none_or(|next| next.at_ms != row.at_ms);
            if ends_change && let Some(seq) = first_seq.take() {
                on_change(&history, now_ms, seq);
            }
        }
        history
    }

    /// Returns a cluster's state, which is empty if no record mentions the cluster.
    pub fn cluster(&self, name: &str) -> &ClusterHistory {
        self.clusters.get(name).unwrap_or(&self.empty_cluster)
    }

    /// Applies the next record.
    pub fn apply_row(&mut self, row: &RecordRow) -> Option<NotableEvent> {
        self.apply(row.into(), &row.cluster, &row.body)
    }

    /// Like [`JournalHistory::apply_row`], but discards finished entries, so that a long-running reader uses bounded
    /// memory.
    pub fn apply_and_prune(&mut self, stamp: RecordStamp, cluster: &str, body: &RecordBody) -> Option<NotableEvent> {
        let event = self.apply(stamp, cluster, body);
        if let Some(cluster) = self.clusters.get_mut(cluster) {
            cluster.prune_finished();
        }
        event
    }

    fn apply(&mut self, stamp: RecordStamp, cluster: &str, body: &RecordBody) -> Option<NotableEvent> {
        match body {
            RecordBody::Start(start) => {
                self.mode.clone_from(&start.mode);
                self.simulated = start.model;
                self.clusters.values_mut().for_each(|cluster| cluster.reset(stamp.at_ms));
            }
            RecordBody::Stop(_) => self.mark_stopped(),
            RecordBody::Reload(reload) if !reload.refused => {
                self.mode.clone_from(&reload.mode);
                for (_, removed) in self.clusters.iter_mut().filter(|(name, _)| !reload.watched.contains(name)) {
                    removed.reset(stamp.at_ms);
                    removed.route = None;
                    removed.harms.clear();
                }
            }
            RecordBody::Successors(record) => {
                self.apply_successors(&record.successors);
                // The engine reports its findings again under the new name.
                for name in record.renamed.values() {
                    self.clusters.entry(name.clone()).or_default().reset(stamp.at_ms);
                }
            }
            _ if cluster.is_empty() => {}
            _ => {
                let acted = match body {
                    RecordBody::Run(run) => run.outcome() != Some(RunOutcome::InstructionsIssued),
                    RecordBody::Outcome(step) => !step.is_evidence(),
                    _ => false,
                };
                if acted {
                    self.last_action = Some((cluster.to_owned(), (stamp, body.clone())));
                }
                let cluster = self.clusters.entry(cluster.to_owned()).or_default();
                let event = cluster.classify(body);
                cluster.apply(stamp, body);
                return event;
            }
        }
        None
    }

    fn mark_stopped(&mut self) {
        for cluster in self.clusters.values_mut() {
            cluster.watched = false;
            cluster.layers = None;
        }
    }

    /// Moves harms and pauses to the successor clusters. A harm stays until it is acknowledged under its new names.
    fn apply_successors(&mut self, successors: &[ClusterSuccessor]) {
        let from = successors.iter().map(|successor| self.cluster(&successor.from));
        let inherited: Vec<_> = from.map(|from| (from.harms.clone(), from.pause.clone())).collect();
        for successor in successors.iter().filter(|successor| successor.certain) {
            if let Some(from) = self.clusters.get_mut(&successor.from) {
                from.harms.clear();
                from.pause = None;
            }
        }
        for (successor, (harms, pause)) in successors.iter().zip(inherited) {
            let to = self.clusters.entry(successor.to.clone()).or_default();
            to.pause = to.pause.take().or(pause);
            for ([playbook, old_node], harm) in harms {
                let node = successor.nodes.get(&old_node).and_then(|names| names.first()).cloned().unwrap_or(old_node);
                to.harms.entry([playbook, node]).or_insert(harm);
            }
        }
    }
}

impl ClusterHistory {
    /// Clears the state that a new process records again. The route, harm and pause carry over.
    fn reset(&mut self, at_ms: i64) {
        self.last_state = None;
        self.watched = false;
        self.layers = None;
        self.findings.clear();
        self.incidents.clear();
        self.cleared_blockers.extend(std::mem::take(&mut self.blockers).into_values().map(|blocker| (blocker, at_ms)));
    }

    /// Discards history, except the latest record of each incident that is not closed.
    fn prune_finished(&mut self) {
        self.cleared_blockers.clear();
        self.runs.clear();
        self.incident_rows.retain(|_, rows| {
            rows.drain(..rows.len().saturating_sub(1));
            rows.iter().any(|(_, incident)| !incident.has_state(IncidentState::Closed))
        });
    }

    /// Returns what this record would signify if it were applied now.
    fn classify(&self, body: &RecordBody) -> Option<NotableEvent> {
        let exhausted = |incident: &IncidentBody| incident.has_state(IncidentState::Exhausted);
        match body {
            RecordBody::Finding(finding) if finding.change == ConditionChange::Raised => {
                Some(NotableEvent::FindingRaised {
                    last_seen_ms: self
                        .finding_last_seen
                        .get(&[finding.finding.clone(), finding.scope.clone()])
                        .copied(),
                })
            }
            RecordBody::Outcome(outcome) if outcome.is_evidence() => None,
            RecordBody::Outcome(outcome)
                if matches!(outcome.outcome(), Some(IntentOutcome::Done | IntentOutcome::Unknown)) =>
            {
                Some(NotableEvent::ActionTaken)
            }
            RecordBody::Run(run)
                if matches!(
                    run.outcome(),
                    Some(RunOutcome::Failed | RunOutcome::Recurred | RunOutcome::Interrupted)
                ) =>
            {
                Some(NotableEvent::RunFailed)
            }
            RecordBody::Harm(_) => Some(NotableEvent::NeedsOperator),
            RecordBody::Incident(incident) if exhausted(incident) => {
                let before = self.incident_rows.get(&incident.incident).and_then(|rows| rows.last());
                let was_exhausted = before.is_some_and(|(_, before)| exhausted(before));
                if was_exhausted { None } else { Some(NotableEvent::NeedsOperator) }
            }
            _ => None,
        }
    }

    fn apply(&mut self, stamp: RecordStamp, body: &RecordBody) {
        match body {
            RecordBody::State(state) => {
                self.last_state = Some((stamp, (**state).clone()));
                self.watched = true;
            }
            RecordBody::Layers(levels) => {
                self.layers = Some(levels.clone());
                self.watched |= levels.values().all(|level| level != HealthLevel::Unknown.name());
            }
            RecordBody::Finding(finding) => {
                let key = [finding.finding.clone(), finding.scope.clone()];
                self.finding_last_seen.insert(key.clone(), stamp.at_ms);
                self.findings.remove(&key);
                if finding.change == ConditionChange::Raised {
                    self.findings.insert(key, (stamp, finding.clone()));
                    self.watched |= restore::parse_finding_key(&finding.finding, &finding.scope).is_some();
                }
            }
            RecordBody::Incident(incident) => {
                self.incident_rows.entry(incident.incident.clone()).or_default().push((stamp, incident.clone()));
                self.incidents.remove(&incident.incident);
                if !incident.has_state(IncidentState::Closed) {
                    self.incidents.insert(incident.incident.clone(), (stamp, incident.clone()));
                }
            }
            RecordBody::Blocker(blocker) => {
                let key = [blocker.playbook.clone(), blocker.node.clone(), blocker.check.clone()];
                if let Some(cleared) = self.blockers.remove(&key) {
                    self.cleared_blockers.push((cleared, stamp.at_ms));
                }
                if blocker.change == ConditionChange::Raised {
                    self.blockers.insert(key, (stamp, blocker.clone()));
                }
            }
            RecordBody::Route(route) => self.route = if route.direct { Some((stamp, route.clone())) } else { None },
            RecordBody::Command(command) => match (&command.command, &command.playbook, &command.node) {
                (CommandKind::Pause, ..) => self.pause = Some((stamp, command.clone())),
                (CommandKind::Resume, ..) => self.pause = None,
                (CommandKind::Ack, Some(playbook), Some(node)) => {
                    _ = self.harms.remove(&[playbook.clone(), node.clone()])
                }
                _ => {}
            },
            RecordBody::Decision(decision) => self.runs.push(RunHistory {
                decision: (stamp, decision.clone()),
                steps: Vec::new(),
                result: None,
                harm: None,
            }),
            RecordBody::Outcome(outcome) => {
                if let Some(run) = self.run_mut(&outcome.run) {
                    run.steps.push((stamp, outcome.clone()));
                }
            }
            RecordBody::Run(result) => {
                if let Some(run) = self.run_mut(&result.run) {
                    run.result = Some((stamp, result.clone()));
                }
            }
            RecordBody::Harm(harm) => {
                self.harms = BTreeMap::from([([harm.playbook.clone(), harm.node.clone()], (stamp, harm.clone()))]);
                if let Some(run) = self.run_mut(&harm.run) {
                    run.harm = Some((stamp, harm.clone()));
                }
            }
            _ => {}
        }
    }

    fn run_mut(&mut self, id: &str) -> Option<&mut RunHistory> {
        self.runs.iter_mut().rfind(|run| run.decision.1.run == id)
    }

    /// Returns the open findings whose rules this version knows.
    pub(crate) fn open_findings(&self) -> BTreeMap<FindingKey, RaisedFinding> {
        let parse = |(stamp, finding): &Stamped<FindingBody>| {
            let raised = RaisedFinding {
                seq: stamp.seq,
                at_ms: stamp.at_ms,
                text: finding.text.clone(),
                intermittent: finding.flapping,
            };
            Some((restore::parse_finding_key(&finding.finding, &finding.scope)?, raised))
        };
        self.findings.values().filter_map(parse).collect()
    }

    /// Returns the blockers of this playbook on this node.
    pub(crate) fn blockers_for(&self, playbook: &str, node: &str) -> Vec<&BlockerBody> {
        self.blockers
            .values()
            .map(|(_, blocker)| blocker)
            .filter(|blocker| blocker.playbook == playbook && blocker.node == node)
            .collect()
    }

    /// Returns an open incident's root cause and severity. For the worst incident, both come from the recorded state.
    pub(crate) fn root_cause(&self, incident: &str) -> Option<(FindingKeyJson, Option<HealthLevel>)> {
        if let Some((_, recorded)) = &self.last_state
            && recorded.incident.as_deref() == Some(incident)
        {
            let root = FindingKeyJson::from(recorded.root.as_ref()?);
            // Just before defib detects that it is isolated, it sees an outage. Isolation must not rank above that.
            let level = if root.finding == state::OBSERVER_ISOLATED {
                Some(HealthLevel::Outage)
            } else {
                HealthLevel::from_name(&recorded.state)
            };
            return Some((root, level));
        }
        let (_, record) = self.incidents.get(incident)?;
        let level = record.findings.iter().filter_map(|named| HealthLevel::from_rule(&named.finding)).max();
        Some((FindingKeyJson { finding: record.root.clone()?, scope: record.root_scope.clone()? }, level))
    }
}

/// Whether such a row can change the state of a cluster, its layers or its root.
fn changes_state(body: &RecordBody) -> bool {
    matches!(
        body,
        RecordBody::State(_)
            | RecordBody::Layers(_)
            | RecordBody::Finding(_)
            | RecordBody::Incident(_)
            | RecordBody::Start(_)
            | RecordBody::Stop(_)
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pruning_keeps_only_open_entries() {
        let mut history = JournalHistory::default();
        for number in 0..100 {
            let id = format!("I-{number}");
            let blocker = |change| json!({"playbook": "p", "check": "c", "change": change});
            let rows = [
                ("incident", json!({"incident": id, "state": "open"})),
                ("hold", blocker("raised")),
                ("hold", blocker("cleared")),
                ("decision", json!({"run": id})),
                ("incident", json!({"incident": id, "state": "exhausted"})),
                ("incident", json!({"incident": id, "state": if number == 99 { "exhausted" } else { "closed" }})),
            ];
            let events = rows.map(|(kind, body)| {
                history.apply_and_prune(RecordStamp::default(), "prod", &RecordBody::from_columns(kind, &body))
            });
            assert_eq!(events, [None, None, None, None, Some(NotableEvent::NeedsOperator), None]);
        }
        let prod = history.cluster("prod");
        assert_eq!(Vec::from_iter(prod.incident_rows.values().map(Vec::len)), [1]);
        assert!(prod.cleared_blockers.is_empty() && prod.runs.is_empty() && prod.incidents.len() == 1);
    }
}
