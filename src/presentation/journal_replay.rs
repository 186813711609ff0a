//! Replays journal records, oldest first, to reconstruct the state at any time.
//!
//! `status` without a daemon, `report`, `incident`, `evidence`, the dashboard's history bars, the timelines and the
//! notifications all use this replay, so they agree. The daemon writes what it shows to `state` records, and why to
//! `incident` records. Only the state of an older journal is derived from its findings (`state`). Limits and
//! escalations are not replayed here: `journal::restore` reads them for the engine.
//!
//! A *layer* is one level of the stack, such as etcd or the VIP. A *successor* is the cluster or node that inherits
//! state after a rename.

pub(crate) mod older_journals;
mod state;

use std::collections::BTreeMap;

use defib_engine::finding::FindingKey;
use defib_engine::interface::record::{Explanation, IncidentState, RunOutcome};
use defib_journal::record_body::{
    self, ApiRouteRecordBody, BlockerRecordBody, ConditionChange, FindingBody, IncidentRecordBody, OperatorCommandKind,
    OperatorCommandRecordBody, RegressionBody, RunStartingBody, StepOutcomeBody,
};
use defib_journal::state_transfer_on_rename::ClusterRenameMapping;
use defib_journal::{RecordBody, RecordRow, StepIntentOutcome, restore};
pub(crate) use state::RaisedFinding;

use crate::api::HealthLevel;

/// The sequence number and time of a journal record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordSeqAndTime {
    /// 0 if none has been assigned yet.
    pub seq: i64,
    /// Unix milliseconds.
    pub at_ms: i64,
}

impl RecordSeqAndTime {
    /// Returns the position of a record that has no sequence number yet.
    pub(crate) fn unsaved(at_ms: i64) -> RecordSeqAndTime {
        RecordSeqAndTime { seq: 0, at_ms }
    }
}

impl From<&RecordRow> for RecordSeqAndTime {
    fn from(row: &RecordRow) -> RecordSeqAndTime {
        RecordSeqAndTime { seq: row.seq, at_ms: row.at_ms }
    }
}

/// A record body with its position in the journal.
pub(crate) type WithSeqAndTime<T> = (RecordSeqAndTime, T);

/// What a record signifies, given the records before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordSignificance {
    FindingRaised {
        /// Time of the previous record about this finding, in Unix milliseconds.
        previous_record_at_ms: Option<i64>,
    },
    /// An action was done, or may have been.
    ActionTaken,
    /// A playbook run did not resolve its finding.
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
    pub last_action: Option<(String, WithSeqAndTime<RecordBody>)>,
    empty_cluster: ClusterHistory,
}

/// The reconstructed state of one cluster.
#[derive(Debug, Default)]
pub struct ClusterHistory {
    /// The state that the daemon last recorded.
    pub last_recorded_state: Option<WithSeqAndTime<record_body::ClusterStateBody>>,
    /// A daemon is running and has evaluated the cluster.
    pub(crate) is_being_monitored: bool,
    /// Each layer's level by name. `None` while no daemon runs.
    pub(crate) health_level_by_layer: Option<BTreeMap<String, String>>,
    /// The open findings, by name and scope.
    pub open_finding_rows: BTreeMap<[String; 2], WithSeqAndTime<FindingBody>>,
    /// Time of the latest record about each finding, in Unix milliseconds.
    finding_last_seen: BTreeMap<[String; 2], i64>,
    /// The open incidents, by id.
    pub open_incidents: BTreeMap<String, WithSeqAndTime<IncidentRecordBody>>,
    /// The failed checks that currently block a playbook, by playbook, node and check.
    pub active_blockers: BTreeMap<[String; 3], WithSeqAndTime<BlockerRecordBody>>,
    /// The route while it bypasses the VIP.
    pub vip_bypass_route: Option<WithSeqAndTime<ApiRouteRecordBody>>,
    /// Unacknowledged regressions after an action, by the current names of playbook and node.
    pub unacknowledged_regressions: BTreeMap<[String; 2], WithSeqAndTime<RegressionBody>>,
    /// The latest pause that was not resumed. It may have expired.
    pub(crate) latest_pause: Option<WithSeqAndTime<OperatorCommandRecordBody>>,
    /// All rows of each incident so far, by id.
    pub incident_rows: BTreeMap<String, Vec<WithSeqAndTime<IncidentRecordBody>>>,
    /// Cleared blockers, each with its end time in Unix milliseconds.
    pub(crate) cleared_blockers: Vec<(WithSeqAndTime<BlockerRecordBody>, i64)>,
    /// All runs so far, the oldest first.
    pub runs: Vec<RunHistory>,
}

/// A playbook run, from its start to its end.
#[derive(Debug)]
pub struct RunHistory {
    /// The record that started the run.
    pub start_record: WithSeqAndTime<RunStartingBody>,
    /// Its actions and their outcomes.
    pub step_outcomes: Vec<WithSeqAndTime<StepOutcomeBody>>,
    /// `None` if the run is in progress or was interrupted.
    pub end_record: Option<WithSeqAndTime<record_body::RunEndBody>>,
    pub(crate) repair_regression: Option<WithSeqAndTime<RegressionBody>>,
}

impl RunHistory {
    /// Returns the record that started the run.
    pub fn start(&self) -> &RunStartingBody {
        let (_, start) = &self.start_record;
        start
    }

    pub(crate) fn start_position(&self) -> RecordSeqAndTime {
        let (position, _) = &self.start_record;
        *position
    }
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
            if let RecordBody::ProcessStart(start) = &row.body {
                // A killed process writes no exit record, so assume that it ran until its last heartbeat.
                history.mark_stopped();
                on_change(
                    &history,
                    start.last_heartbeat_at_ms.unwrap_or(now_ms).clamp(now_ms, row.at_ms.max(now_ms)),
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
    pub fn apply_row(&mut self, row: &RecordRow) -> Option<RecordSignificance> {
        self.apply(row.into(), &row.cluster, &row.body)
    }

    /// Like [`JournalHistory::apply_row`], but discards finished entries, so that a long-running reader uses bounded
    /// memory.
    pub fn apply_record_and_prune_history(
        &mut self,
        position: RecordSeqAndTime,
        cluster: &str,
        body: &RecordBody,
    ) -> Option<RecordSignificance> {
        let significance = self.apply(position, cluster, body);
        if let Some(cluster) = self.clusters.get_mut(cluster) {
            cluster.prune_finished();
        }
        significance
    }

    fn apply(&mut self, position: RecordSeqAndTime, cluster: &str, body: &RecordBody) -> Option<RecordSignificance> {
        match body {
            RecordBody::ProcessStart(start) => {
                self.mode.clone_from(&start.mode);
                self.simulated = start.simulated;
                self.clusters.values_mut().for_each(|cluster| cluster.reset(position.at_ms));
            }
            RecordBody::ProcessExit(_) => self.mark_stopped(),
            RecordBody::ConfigReload(reload) if !reload.refused => {
                self.mode.clone_from(&reload.mode);
                for (_, removed) in self.clusters.iter_mut().filter(|(name, _)| !reload.watched_clusters.contains(name))
                {
                    removed.reset(position.at_ms);
                    removed.vip_bypass_route = None;
                    removed.unacknowledged_regressions.clear();
                }
            }
            RecordBody::ClusterOrNodeRenames(record) => {
                self.move_state_to_successor_clusters(&record.successors);
                // The engine reports its findings again under the new name.
                for name in record.new_cluster_names.values() {
                    self.clusters.entry(name.clone()).or_default().reset(position.at_ms);
                }
            }
            _ if cluster.is_empty() => {}
            _ => {
                let acted = match body {
                    RecordBody::RunEnd(run) => run.outcome() != Some(RunOutcome::ReadOnlyStepsDispatched),
                    RecordBody::StepOutcome(step) => !step.is_log_collection_step(),
                    _ => false,
                };
                if acted {
                    self.last_action = Some((cluster.to_owned(), (position, body.clone())));
                }
                let cluster = self.clusters.entry(cluster.to_owned()).or_default();
                let significance = cluster.classify(body);
                cluster.apply(position, body);
                return significance;
            }
        }
        None
    }

    fn mark_stopped(&mut self) {
        for cluster in self.clusters.values_mut() {
            cluster.is_being_monitored = false;
            cluster.health_level_by_layer = None;
        }
    }

    /// Moves regressions and pauses to the renamed clusters. A regression stays until it is acknowledged under its new
    /// names.
    fn move_state_to_successor_clusters(&mut self, successors: &[ClusterRenameMapping]) {
        let old_clusters = successors.iter().map(|successor| self.cluster(&successor.old_cluster));
        let inherited: Vec<_> = old_clusters
            .map(|old_cluster| (old_cluster.unacknowledged_regressions.clone(), old_cluster.latest_pause.clone()))
            .collect();
        for successor in successors.iter().filter(|successor| successor.is_confirmed_rename) {
            if let Some(old_cluster) = self.clusters.get_mut(&successor.old_cluster) {
                old_cluster.unacknowledged_regressions.clear();
                old_cluster.latest_pause = None;
            }
        }
        for (successor, (regressions, pause)) in successors.iter().zip(inherited) {
            let new_cluster = self.clusters.entry(successor.new_cluster.clone()).or_default();
            new_cluster.latest_pause = new_cluster.latest_pause.take().or(pause);
            for ([playbook, old_node], regression) in regressions {
                let node = successor
                    .node_successors
                    .get(&old_node)
                    .and_then(|names| names.first())
                    .cloned()
                    .unwrap_or(old_node);
                new_cluster.unacknowledged_regressions.entry([playbook, node]).or_insert(regression);
            }
        }
    }
}

impl ClusterHistory {
    /// Clears the state that a new process records again. The route, regressions and pause carry over.
    fn reset(&mut self, at_ms: i64) {
        self.last_recorded_state = None;
        self.is_being_monitored = false;
        self.health_level_by_layer = None;
        self.open_finding_rows.clear();
        self.open_incidents.clear();
        self.cleared_blockers
            .extend(std::mem::take(&mut self.active_blockers).into_values().map(|blocker| (blocker, at_ms)));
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
    fn classify(&self, body: &RecordBody) -> Option<RecordSignificance> {
        let exhausted = |incident: &IncidentRecordBody| incident.has_state(IncidentState::PlaybookExhausted);
        match body {
            RecordBody::Finding(finding) if finding.change == ConditionChange::Raised => {
                Some(RecordSignificance::FindingRaised {
                    previous_record_at_ms: self
                        .finding_last_seen
                        .get(&[finding.finding.clone(), finding.node_or_cluster.clone()])
                        .copied(),
                })
            }
            RecordBody::StepOutcome(outcome) if outcome.is_log_collection_step() => None,
            RecordBody::StepOutcome(outcome)
                if matches!(outcome.outcome(), Some(StepIntentOutcome::Done | StepIntentOutcome::Unknown)) =>
            {
                Some(RecordSignificance::ActionTaken)
            }
            RecordBody::RunEnd(run)
                if matches!(
                    run.outcome(),
                    Some(RunOutcome::Failed | RunOutcome::FindingRecurred | RunOutcome::Interrupted)
                ) =>
            {
                Some(RecordSignificance::RunFailed)
            }
            RecordBody::PostRepairRegression(_) => Some(RecordSignificance::NeedsOperator),
            RecordBody::Incident(incident) if exhausted(incident) => {
                let before = self.incident_rows.get(&incident.incident).and_then(|rows| rows.last());
                let was_exhausted = before.is_some_and(|(_, before)| exhausted(before));
                if was_exhausted { None } else { Some(RecordSignificance::NeedsOperator) }
            }
            _ => None,
        }
    }

    fn apply(&mut self, position: RecordSeqAndTime, body: &RecordBody) {
        match body {
            RecordBody::ClusterState(state) => {
                self.last_recorded_state = Some((position, (**state).clone()));
                self.is_being_monitored = true;
            }
            RecordBody::LayerHealthLevels(levels) => {
                self.health_level_by_layer = Some(levels.clone());
                self.is_being_monitored |= levels.values().all(|level| level != HealthLevel::Unknown.name());
            }
            RecordBody::Finding(finding) => {
                let key = [finding.finding.clone(), finding.node_or_cluster.clone()];
                self.finding_last_seen.insert(key.clone(), position.at_ms);
                self.open_finding_rows.remove(&key);
                if finding.change == ConditionChange::Raised {
                    self.open_finding_rows.insert(key, (position, finding.clone()));
                    self.is_being_monitored |=
                        restore::parse_finding_key(&finding.finding, &finding.node_or_cluster).is_some();
                }
            }
            RecordBody::Incident(incident) => {
                self.incident_rows.entry(incident.incident.clone()).or_default().push((position, incident.clone()));
                self.open_incidents.remove(&incident.incident);
                if !incident.has_state(IncidentState::Closed) {
                    self.open_incidents.insert(incident.incident.clone(), (position, incident.clone()));
                }
            }
            RecordBody::PlaybookBlocker(blocker) => {
                let key = [blocker.playbook.clone(), blocker.node.clone(), blocker.check.clone()];
                if let Some(cleared) = self.active_blockers.remove(&key) {
                    self.cleared_blockers.push((cleared, position.at_ms));
                }
                if blocker.change == ConditionChange::Raised {
                    self.active_blockers.insert(key, (position, blocker.clone()));
                }
            }
            RecordBody::ApiserverRouteChange(route) => {
                self.vip_bypass_route = if route.bypasses_vip { Some((position, route.clone())) } else { None }
            }
            RecordBody::OperatorCommand(command) => self.apply_command(position, command),
            RecordBody::RunStarting(decision) => self.runs.push(RunHistory {
                start_record: (position, decision.clone()),
                step_outcomes: Vec::new(),
                end_record: None,
                repair_regression: None,
            }),
            RecordBody::StepOutcome(outcome) => {
                if let Some(run) = self.run_mut(&outcome.run_id) {
                    run.step_outcomes.push((position, outcome.clone()));
                }
            }
            RecordBody::RunEnd(result) => {
                if let Some(run) = self.run_mut(&result.run_id) {
                    run.end_record = Some((position, result.clone()));
                }
            }
            RecordBody::PostRepairRegression(regression) => {
                self.unacknowledged_regressions = BTreeMap::from([(
                    [regression.playbook.clone(), regression.node.clone()],
                    (position, regression.clone()),
                )]);
                if let Some(run) = self.run_mut(&regression.run_id) {
                    run.repair_regression = Some((position, regression.clone()));
                }
            }
            _ => {}
        }
    }

    fn apply_command(&mut self, position: RecordSeqAndTime, command: &OperatorCommandRecordBody) {
        match (&command.command_kind, &command.playbook, &command.node) {
            (OperatorCommandKind::Pause, ..) => self.latest_pause = Some((position, command.clone())),
            (OperatorCommandKind::Resume, ..) => self.latest_pause = None,
            (OperatorCommandKind::Ack, Some(playbook), Some(node)) => {
                _ = self.unacknowledged_regressions.remove(&[playbook.clone(), node.clone()])
            }
            _ => {}
        }
    }

    fn run_mut(&mut self, id: &str) -> Option<&mut RunHistory> {
        self.runs.iter_mut().rfind(|run| run.start().run_id == id)
    }

    /// Returns the open findings whose rules this version knows.
    pub(crate) fn open_findings(&self) -> BTreeMap<FindingKey, RaisedFinding> {
        let parse = |(position, finding): &WithSeqAndTime<FindingBody>| {
            let raised = RaisedFinding {
                journal_row_seq: position.seq,
                raised_at_ms: position.at_ms,
                evidence: finding.evidence.clone(),
                is_flapping: finding.flapping,
            };
            Some((restore::parse_finding_key(&finding.finding, &finding.node_or_cluster)?, raised))
        };
        self.open_finding_rows.values().filter_map(parse).collect()
    }

    /// Returns the blockers of this playbook on this node.
    pub(crate) fn blockers_for(&self, playbook: &str, node: &str) -> Vec<&BlockerRecordBody> {
        self.active_blockers
            .values()
            .map(|(_, blocker)| blocker)
            .filter(|blocker| blocker.playbook == playbook && blocker.node == node)
            .collect()
    }

    /// Returns an incident's latest explanation. For an incident of an older version, that has no links or outages.
    pub fn explanation(&self, incident: &str) -> Option<Explanation> {
        let rows = self.incident_rows.get(incident)?;
        rows.iter()
            .rev()
            .find_map(|(_, record)| record.explanation())
            .or_else(|| older_journals::flat_explanation(rows))
    }

    /// Whether the incident's latest record has an explanation.
    pub(crate) fn has_recorded_explanation(&self, incident: &str) -> bool {
        self.incident_rows.get(incident).is_some_and(|rows| rows.iter().any(|(_, record)| record.explanation.is_some()))
    }
}

/// Whether such a row can change the state of a cluster, its layers or its root cause.
fn changes_state(body: &RecordBody) -> bool {
    matches!(
        body,
        RecordBody::ClusterState(_)
            | RecordBody::LayerHealthLevels(_)
            | RecordBody::Finding(_)
            | RecordBody::Incident(_)
            | RecordBody::ProcessStart(_)
            | RecordBody::ProcessExit(_)
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn detected_distribution_and_datastore_are_read_from_the_last_state() {
        let mut history = JournalHistory::default();
        let rows = [
            ("finding", json!({"finding": "apiserver-down", "scope": "cp1", "change": "raised"})),
            ("state", json!({"state": "outage", "distribution": "k3s", "datastore": "unmonitored"})),
        ];
        for (kind, body) in rows {
            let body = RecordBody::from_kind_and_json(kind, &body);
            history.apply_record_and_prune_history(RecordSeqAndTime::default(), "prod", &body);
        }
        let cluster_info = crate::api::MonitoredClusterInfo { nodes: vec!["cp1".to_owned()], ..Default::default() };
        let context = cluster_info.with_operating_mode(Default::default());
        let checks_own_connectivity = false;
        let state = history.cluster("prod").state_at(context, checks_own_connectivity, 0);
        assert_eq!((state.topology.distribution.as_str(), state.topology.has_etcd()), ("k3s", false));
        assert!(state.per_node_stack_layers().iter().all(|layer| layer.name() != "etcd"));
        let steps = serde_json::to_string(&state.open_findings[0].next_steps).unwrap();
        assert!(steps.contains("journalctl -u k3s") && !steps.contains("crictl"), "{steps}");
    }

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
            let significances = rows.map(|(kind, body)| {
                history.apply_record_and_prune_history(
                    RecordSeqAndTime::default(),
                    "prod",
                    &RecordBody::from_kind_and_json(kind, &body),
                )
            });
            assert_eq!(significances, [None, None, None, None, Some(RecordSignificance::NeedsOperator), None]);
        }
        let prod = history.cluster("prod");
        assert_eq!(Vec::from_iter(prod.incident_rows.values().map(Vec::len)), [1]);
        assert!(prod.cleared_blockers.is_empty() && prod.runs.is_empty() && prod.open_incidents.len() == 1);
    }
}
