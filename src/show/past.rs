//! The one fold of the journal: its rows, the oldest first, become the state at any time.
//!
//! `status` without a daemon, `report`, `incident`, `evidence`, the strips, the timelines and the messages read this
//! fold, so they agree. The daemon writes what it shows into `state` rows, and those decide. Only a journal of an older
//! version is judged again from its findings (`state`). Left out: limits and escalations, which `journal::restore`
//! reads for the engine.

mod state;

use std::collections::BTreeMap;

use defib_engine::finding::FindingKey;
use defib_engine::record::{IncidentState, RunOutcome};
use defib_journal::body::{
    self, BlockerBody, CommandBody, CommandKind, ConditionChange, DecisionBody, FindingBody, HarmBody, IncidentBody,
    OutcomeBody, RouteBody,
};
use defib_journal::successors::ClusterSuccessor;
use defib_journal::{IntentOutcome, RecordBody, RecordRow, restore};

use crate::api::{Level, Named};
pub(crate) use state::{Raised, causes, finding, unjudged};

/// Which row it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    /// Its number; 0 if it has none yet.
    pub seq: i64,
    /// Unix milliseconds.
    pub at_ms: i64,
}

impl From<&RecordRow> for Stamp {
    fn from(row: &RecordRow) -> Stamp {
        Stamp { seq: row.seq, at_ms: row.at_ms }
    }
}

/// A row with its body.
pub(crate) type Row<T> = (Stamp, T);

/// What a row means after the rows before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum News {
    /// A finding opened.
    Found {
        /// When a row was last about it, Unix milliseconds.
        last_ms: Option<i64>,
    },
    /// An action was done, or may have been.
    Acted,
    /// A run did not help.
    Failed,
    /// defib stops: things got worse, or it has just run out of things to try.
    NeedsPerson,
}

/// The state after the rows so far.
#[derive(Debug, Default)]
pub struct Past {
    /// `observe`, `ask` or `act`; empty if no row says it.
    pub mode: String,
    /// The journal belongs to a model.
    pub model: bool,
    /// Every cluster that a row was about.
    pub clusters: BTreeMap<String, Cluster>,
    /// The newest end of an action or a run that may have changed something, also of an earlier process; with its
    /// cluster.
    pub last_action: Option<(String, Row<RecordBody>)>,
    unknown: Cluster,
}

/// The state of one cluster.
#[derive(Debug, Default)]
pub struct Cluster {
    /// What the daemon showed last.
    pub shown: Option<Row<body::StateBody>>,
    /// A process runs, and has judged the cluster.
    pub(crate) watched: bool,
    /// Each layer's level by its name; none while no process runs.
    pub(crate) layers: Option<BTreeMap<String, String>>,
    /// The open findings, by name and scope.
    pub findings: BTreeMap<[String; 2], Row<FindingBody>>,
    /// When a row was last about each finding, Unix milliseconds.
    heard: BTreeMap<[String; 2], i64>,
    /// The open incidents, by id.
    pub incidents: BTreeMap<String, Row<IncidentBody>>,
    /// The blocks, by playbook, node and check.
    pub holds: BTreeMap<[String; 3], Row<BlockerBody>>,
    /// The route while it bypasses the VIP.
    pub route: Option<Row<RouteBody>>,
    /// What got worse after an action and is not acknowledged, by playbook and node under their newest names.
    pub harms: BTreeMap<[String; 2], Row<HarmBody>>,
    /// The newest pause that nobody has ended. Its time may be over.
    pub(crate) pause: Option<Row<CommandBody>>,
    /// All rows of each incident so far, by id.
    pub incident_rows: BTreeMap<String, Vec<Row<IncidentBody>>>,
    /// The blocks that have ended, each with its end in Unix milliseconds.
    pub(crate) ended_holds: Vec<(Row<BlockerBody>, i64)>,
    /// All runs so far, the oldest first.
    pub runs: Vec<Run>,
}

/// A run, from its decision to its end.
#[derive(Debug)]
pub struct Run {
    /// The decision that began it.
    pub decided: Row<DecisionBody>,
    /// Its actions and their outcomes.
    pub steps: Vec<Row<OutcomeBody>>,
    /// `None`: it still runs, or was cut off.
    pub ended: Option<Row<body::RunBody>>,
    pub(crate) harm: Option<Row<HarmBody>>,
}

impl Past {
    /// The state after these rows.
    pub fn of<'a>(rows: impl IntoIterator<Item = &'a RecordRow>) -> Past {
        Past::replay(rows, |_, _, _| {})
    }

    /// The same. `changed` sees each state on the way, with its beginning in Unix milliseconds and the number of the
    /// row that began it. Rows with the same time are one change, and time never goes back.
    pub(crate) fn replay<'a>(
        rows: impl IntoIterator<Item = &'a RecordRow>,
        mut changed: impl FnMut(&Past, i64, i64),
    ) -> Past {
        let (mut past, mut rows) = (Past::default(), rows.into_iter().peekable());
        let (mut first, mut now_ms) = (None, i64::MIN);
        while let Some(row) = rows.next() {
            if let RecordBody::Start(start) = &row.body {
                // Only the sign of life shows how long a killed process ran on after its last row.
                past.stop();
                changed(&past, start.last_heartbeat_ms.unwrap_or(now_ms).clamp(now_ms, row.at_ms.max(now_ms)), row.seq);
            }
            past.take(row);
            now_ms = row.at_ms.max(now_ms);
            if changes_state(&row.body) {
                first.get_or_insert(row.seq);
            }
            if let Some(seq) = first.take_if(|_| rows.peek().is_none_or(|next| next.at_ms != row.at_ms)) {
                changed(&past, now_ms, seq);
            }
        }
        past
    }

    /// The state of a cluster; empty if no row was about it.
    pub fn cluster(&self, name: &str) -> &Cluster {
        self.clusters.get(name).unwrap_or(&self.unknown)
    }

    /// Takes the next row.
    pub fn take(&mut self, row: &RecordRow) -> Option<News> {
        self.apply(row.into(), &row.cluster, &row.body)
    }

    /// The same for a reader that runs as long as the daemon: what has ended is forgotten, so the fold does not grow.
    pub fn follow(&mut self, row: Stamp, cluster: &str, body: &RecordBody) -> Option<News> {
        let news = self.apply(row, cluster, body);
        if let Some(cluster) = self.clusters.get_mut(cluster) {
            cluster.forget_ended();
        }
        news
    }

    fn apply(&mut self, row: Stamp, cluster: &str, body: &RecordBody) -> Option<News> {
        match body {
            RecordBody::Start(start) => {
                (self.mode, self.model) = (start.mode.clone(), start.model);
                self.clusters.values_mut().for_each(|cluster| cluster.begin_anew(row.at_ms));
            }
            RecordBody::Stop(_) => self.stop(),
            RecordBody::Reload(reload) if !reload.refused => {
                self.mode.clone_from(&reload.mode);
                for (_, gone) in self.clusters.iter_mut().filter(|(name, _)| !reload.watched.contains(name)) {
                    gone.begin_anew(row.at_ms);
                    (gone.route, gone.harms) = (None, BTreeMap::new());
                }
            }
            RecordBody::Successors(all) => {
                self.inherit(&all.successors);
                // The engine reports its findings again under the new name.
                for name in all.renamed.values() {
                    self.clusters.entry(name.clone()).or_default().begin_anew(row.at_ms);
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
                    self.last_action = Some((cluster.to_owned(), (row, body.clone())));
                }
                let cluster = self.clusters.entry(cluster.to_owned()).or_default();
                let news = cluster.news(body);
                cluster.take(row, body);
                return news;
            }
        }
        None
    }

    fn stop(&mut self) {
        self.clusters.values_mut().for_each(|cluster| (cluster.watched, cluster.layers) = (false, None));
    }

    /// A harm stays until somebody acknowledges it under its new names. A pause goes with it.
    fn inherit(&mut self, heirs: &[ClusterSuccessor]) {
        let from = heirs.iter().map(|heir| self.cluster(&heir.from));
        let before: Vec<_> = from.map(|from| (from.harms.clone(), from.pause.clone())).collect();
        for heir in heirs.iter().filter(|heir| heir.certain) {
            if let Some(from) = self.clusters.get_mut(&heir.from) {
                (from.harms, from.pause) = (BTreeMap::new(), None);
            }
        }
        for (heir, (harms, pause)) in heirs.iter().zip(before) {
            let to = self.clusters.entry(heir.to.clone()).or_default();
            to.pause = to.pause.take().or(pause);
            for ([playbook, was], harm) in harms {
                let node = heir.nodes.get(&was).and_then(|names| names.first()).cloned().unwrap_or(was);
                to.harms.entry([playbook, node]).or_insert(harm);
            }
        }
    }
}

impl Cluster {
    /// A new process writes all this anew. It starts with the same route, harm and pause.
    fn begin_anew(&mut self, at_ms: i64) {
        (self.shown, self.watched, self.layers) = (None, false, None);
        self.findings.clear();
        self.incidents.clear();
        self.ended_holds.extend(std::mem::take(&mut self.holds).into_values().map(|hold| (hold, at_ms)));
    }

    /// Of the history, only the newest row of each incident that is not closed stays.
    fn forget_ended(&mut self) {
        self.ended_holds.clear();
        self.runs.clear();
        self.incident_rows.retain(|_, rows| {
            rows.drain(..rows.len().saturating_sub(1));
            rows.iter().any(|(_, one)| !one.has_state(IncidentState::Closed))
        });
    }

    /// What this row would mean now.
    fn news(&self, body: &RecordBody) -> Option<News> {
        let exhausted = |one: &IncidentBody| one.has_state(IncidentState::Exhausted);
        match body {
            RecordBody::Finding(one) if one.change == ConditionChange::Raised => {
                Some(News::Found { last_ms: self.heard.get(&[one.finding.clone(), one.scope.clone()]).copied() })
            }
            RecordBody::Outcome(one) if one.is_evidence() => None,
            RecordBody::Outcome(one) if matches!(one.outcome(), Some(IntentOutcome::Done | IntentOutcome::Unknown)) => {
                Some(News::Acted)
            }
            RecordBody::Run(one)
                if matches!(
                    one.outcome(),
                    Some(RunOutcome::Failed | RunOutcome::Recurred | RunOutcome::Interrupted)
                ) =>
            {
                Some(News::Failed)
            }
            RecordBody::Harm(_) => Some(News::NeedsPerson),
            RecordBody::Incident(one) if exhausted(one) => {
                let before = self.incident_rows.get(&one.incident).and_then(|rows| rows.last());
                before.is_none_or(|(_, before)| !exhausted(before)).then_some(News::NeedsPerson)
            }
            _ => None,
        }
    }

    fn take(&mut self, row: Stamp, body: &RecordBody) {
        match body {
            RecordBody::State(one) => (self.shown, self.watched) = (Some((row, (**one).clone())), true),
            RecordBody::Layers(levels) => {
                self.layers = Some(levels.clone());
                self.watched |= levels.values().all(|level| level != Level::Unknown.name());
            }
            RecordBody::Finding(one) => {
                let key = [one.finding.clone(), one.scope.clone()];
                self.heard.insert(key.clone(), row.at_ms);
                self.findings.remove(&key);
                if one.change == ConditionChange::Raised {
                    self.findings.insert(key, (row, one.clone()));
                    self.watched |= restore::parse_finding_key(&one.finding, &one.scope).is_some();
                }
            }
            RecordBody::Incident(one) => {
                self.incident_rows.entry(one.incident.clone()).or_default().push((row, one.clone()));
                self.incidents.remove(&one.incident);
                let open = !one.has_state(IncidentState::Closed);
                self.incidents.extend(open.then(|| (one.incident.clone(), (row, one.clone()))));
            }
            RecordBody::Blocker(one) => {
                let key = [one.playbook.clone(), one.node.clone(), one.check.clone()];
                self.ended_holds.extend(self.holds.remove(&key).map(|hold| (hold, row.at_ms)));
                self.holds.extend((one.change == ConditionChange::Raised).then(|| (key, (row, one.clone()))));
            }
            RecordBody::Route(one) => self.route = one.direct.then(|| (row, one.clone())),
            RecordBody::Command(one) => match (&one.command, &one.playbook, &one.node) {
                (CommandKind::Pause, ..) => self.pause = Some((row, one.clone())),
                (CommandKind::Resume, ..) => self.pause = None,
                (CommandKind::Ack, Some(playbook), Some(node)) => {
                    _ = self.harms.remove(&[playbook.clone(), node.clone()])
                }
                _ => {}
            },
            RecordBody::Decision(one) => {
                self.runs.push(Run { decided: (row, one.clone()), steps: Vec::new(), ended: None, harm: None })
            }
            RecordBody::Outcome(one) => self.run_mut(&one.run).for_each(|run| run.steps.push((row, one.clone()))),
            RecordBody::Run(one) => self.run_mut(&one.run).for_each(|run| run.ended = Some((row, one.clone()))),
            RecordBody::Harm(one) => {
                self.harms = BTreeMap::from([([one.playbook.clone(), one.node.clone()], (row, one.clone()))]);
                self.run_mut(&one.run).for_each(|run| run.harm = Some((row, one.clone())));
            }
            _ => {}
        }
    }

    fn run_mut(&mut self, id: &str) -> impl Iterator<Item = &mut Run> {
        self.runs.iter_mut().rfind(|run| run.decided.1.run == id).into_iter()
    }

    /// The open findings that this version knows.
    pub(crate) fn open(&self) -> BTreeMap<FindingKey, Raised> {
        let known = |(row, one): &Row<FindingBody>| {
            let raised = Raised { seq: row.seq, at_ms: row.at_ms, text: one.text.clone(), passes: one.flapping };
            Some((restore::parse_finding_key(&one.finding, &one.scope)?, raised))
        };
        self.findings.values().filter_map(known).collect()
    }

    /// What blocks this playbook on this node.
    pub(crate) fn blocks(&self, playbook: &str, node: &str) -> Vec<&BlockerBody> {
        self.holds.values().map(|(_, one)| one).filter(|one| one.playbook == playbook && one.node == node).collect()
    }

    /// The root of an open incident, and how bad the incident is. Of the worst incident, `status` showed both.
    pub(crate) fn root_of(&self, incident: &str) -> Option<(Named, Option<Level>)> {
        if let Some((_, shown)) = self.shown.as_ref().filter(|(_, shown)| shown.incident.as_deref() == Some(incident)) {
            let root = Named::from(shown.root.as_ref()?);
            // Just before defib knows that it is cut off, it sees an outage. That must not count for more.
            let level = if root.finding == state::CUT_OFF { Some(Level::Outage) } else { Level::named(&shown.state) };
            return Some((root, level));
        }
        let (_, one) = self.incidents.get(incident)?;
        let level = one.findings.iter().filter_map(|named| Level::of_rule(&named.finding)).max();
        Some((Named { finding: one.root.clone()?, scope: one.root_scope.clone()? }, level))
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
    fn who_follows_the_journal_keeps_only_what_is_open() {
        let mut past = Past::default();
        for number in 0..100 {
            let (id, hold) = (format!("I-{number}"), |change| json!({"playbook": "p", "check": "c", "change": change}));
            let rows = [
                ("incident", json!({"incident": id, "state": "open"})),
                ("hold", hold("raised")),
                ("hold", hold("cleared")),
                ("decision", json!({"run": id})),
                ("incident", json!({"incident": id, "state": "exhausted"})),
                ("incident", json!({"incident": id, "state": if number == 99 { "exhausted" } else { "closed" }})),
            ];
            let news =
                rows.map(|(kind, body)| past.follow(Stamp::default(), "prod", &RecordBody::from_columns(kind, &body)));
            assert_eq!(news, [None, None, None, None, Some(News::NeedsPerson), None]);
        }
        let prod = past.cluster("prod");
        assert_eq!(Vec::from_iter(prod.incident_rows.values().map(Vec::len)), [1]);
        assert!(prod.ended_holds.is_empty() && prod.runs.is_empty() && prod.incidents.len() == 1);
    }
}
