//! Reads defib's journal to evaluate a drill (a scripted outage), with plain SQL and no code shared with defib.
//!
//! Two tables matter: `intent` (actions journaled before they ran, with their outcomes) and `record` (findings,
//! decisions and blockers, as JSON). The database is open only during a read, so it never delays a checkpoint. Does not
//! write, and skips the record kinds that no drill evaluates.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rusqlite::{Connection, OpenFlags};
use serde::Deserialize;

use super::clock::UnixMs;

/// The most rows that are read of either table; a drill writes some hundreds.
const MAX_ROWS: u32 = 100_000;
/// How long a locked database is waited for.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);

/// Why the journal cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum DrillJournalError {
    /// The database could not be opened or read.
    #[error("cannot read the journal {}", path.display())]
    Read { path: PathBuf, source: rusqlite::Error },
    /// A record of a known kind has an unexpected format.
    #[error("cannot parse journal record {seq} ({kind})")]
    Record { seq: i64, kind: String, source: serde_json::Error },
}

/// A row of `intent`: an action that defib journaled before running it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DrillJournaledAction {
    /// What is to be done, such as `restart-service kubelet`.
    pub(super) action: String,
    pub(super) node: String,
    pub(super) journaled_at: UnixMs,
    /// `done`, `failed`, `unknown`, or `withdrawn` (never sent). `None` while the action is in progress.
    pub(super) outcome: Option<String>,
}

/// A row of `record` that an evaluation uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum DrillJournalRecord {
    /// A finding was raised or cleared.
    Finding(DrillFinding),
    /// The new state of an incident.
    Incident(DrillIncident),
    /// A safety check began or ceased to block a repair.
    RepairBlockerChanged(BlockedRepair),
    /// defib decided to run a playbook.
    PlaybookRunStarted(PlaybookRunRecord),
    /// A run ended: recovered, failed or withdrawn.
    PlaybookRunEnded(PlaybookRunRecord),
    /// defib's fallback proxy to the API servers changed its route.
    ApiFallbackRoute(DrillApiRoute),
}

/// The body of a `route`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct DrillApiRoute {
    /// Clients bypass the VIP and are routed directly to a node.
    #[serde(rename = "direct")]
    pub(super) is_direct_to_node: bool,
}

/// The fields of a `decision` or `run` record that drills evaluate.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct PlaybookRunRecord {
    #[serde(rename = "run")]
    pub(super) run_id: String,
    /// How it ended, such as `recovered`; empty in a decision.
    #[serde(default)]
    #[serde(rename = "state")]
    pub(super) end_state: String,
}

/// Whether a finding or a blocker was raised or cleared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum RaisedOrCleared {
    Raised,
    Cleared,
}

/// The body of a `finding`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct DrillFinding {
    #[serde(rename = "finding")]
    pub(super) finding_name: String,
    /// Its node, or `cluster`.
    #[serde(default)]
    pub(super) scope: String,
    pub(super) change: RaisedOrCleared,
    #[serde(default)]
    #[serde(rename = "text")]
    pub(super) evidence: String,
}

#[cfg(test)]
impl DrillFinding {
    /// A finding of the whole cluster that is raised.
    pub(super) fn raised_for_cluster(finding: &str, text: &str) -> Self {
        Self {
            finding_name: finding.into(),
            scope: "cluster".into(),
            change: RaisedOrCleared::Raised,
            evidence: text.into(),
        }
    }
}

/// The body of an `incident`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub(super) struct DrillIncident {
    #[serde(rename = "incident")]
    pub(super) incident_id: String,
    /// The root finding's name.
    #[serde(rename = "root")]
    pub(super) root_cause: Option<String>,
    /// The root's node, or `cluster`.
    #[serde(rename = "root_scope")]
    pub(super) root_cause_node_or_cluster: Option<String>,
    /// Such as `open` or `closed`.
    #[serde(default)]
    pub(super) state: String,
    /// The findings that belong to it.
    #[serde(default)]
    pub(super) findings: Vec<DrillFindingRef>,
}

/// A finding by name.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct DrillFindingRef {
    #[serde(rename = "finding")]
    pub(super) finding_name: String,
}

/// The body of a `hold` record: a failed safety check blocks a playbook, or no longer does.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct BlockedRepair {
    /// The playbook that would have run.
    #[serde(default)]
    pub(super) playbook: Option<String>,
    #[serde(default)]
    pub(super) node: Option<String>,
    #[serde(rename = "check")]
    pub(super) failed_check: String,
    /// The reason, as a sentence.
    #[serde(default)]
    #[serde(rename = "text")]
    pub(super) reason: String,
    pub(super) change: RaisedOrCleared,
}

/// The journal rows that an evaluation needs, in the order in which they were written.
#[derive(Clone, Debug, Default)]
pub(super) struct DrillJournal {
    pub(super) journaled_actions: Vec<DrillJournaledAction>,
    /// The records that matter, with their times.
    pub(super) records: Vec<(UnixMs, DrillJournalRecord)>,
}

impl DrillJournal {
    /// Reads the database at `path`.
    pub(super) fn read(path: &Path) -> Result<Self, DrillJournalError> {
        let read_error = |source| DrillJournalError::Read { path: path.to_owned(), source };
        // A reader of a WAL database writes to its shared memory, hence not read-only.
        let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let database = Connection::open_with_flags(path, flags).map_err(read_error)?;
        database.busy_timeout(BUSY_TIMEOUT).map_err(read_error)?;
        let journaled_actions = read_intents(&database).map_err(read_error)?;
        let mut records = Vec::new();
        for DrillRecordRow { seq, at, kind, body } in read_records(&database).map_err(read_error)? {
            let record = DrillJournalRecord::parse(&kind, &body);
            let record = record.map_err(|source| DrillJournalError::Record { seq, kind, source })?;
            records.extend(record.map(|record| (at, record)));
        }
        Ok(Self { journaled_actions, records })
    }

    /// Returns whether defib is done with `finding`: every intent has an outcome, every run has ended, and no incident
    /// contains it. An incident that contained it may stay open for other reasons.
    pub(super) fn has_finished_repairing(&self, finding: &str) -> bool {
        let mut runs = BTreeMap::new();
        let mut incidents = BTreeMap::new();
        for (_, record) in &self.records {
            match record {
                DrillJournalRecord::PlaybookRunStarted(decision) => runs.insert(&decision.run_id, false),
                DrillJournalRecord::PlaybookRunEnded(run) => runs.insert(&run.run_id, true),
                DrillJournalRecord::Incident(incident) => incidents.insert(
                    &incident.incident_id,
                    incident.findings.iter().any(|member| member.finding_name == finding),
                ),
                DrillJournalRecord::Finding(_)
                | DrillJournalRecord::RepairBlockerChanged(_)
                | DrillJournalRecord::ApiFallbackRoute(_) => None,
            };
        }
        self.journaled_actions.iter().all(|intent| intent.outcome.is_some())
            && runs.values().all(|ended| *ended)
            && !incidents.values().any(|contains| *contains)
    }
}

impl DrillJournalRecord {
    fn parse(kind: &str, body: &str) -> Result<Option<Self>, serde_json::Error> {
        Ok(match kind {
            "finding" => Some(Self::Finding(serde_json::from_str(body)?)),
            "incident" => Some(Self::Incident(serde_json::from_str(body)?)),
            "hold" => Some(Self::RepairBlockerChanged(serde_json::from_str(body)?)),
            "decision" => Some(Self::PlaybookRunStarted(serde_json::from_str(body)?)),
            "route" => Some(Self::ApiFallbackRoute(serde_json::from_str(body)?)),
            "run" => Some(Self::PlaybookRunEnded(serde_json::from_str(body)?)),
            _ => None,
        })
    }
}

fn read_intents(database: &Connection) -> rusqlite::Result<Vec<DrillJournaledAction>> {
    let mut statement = database.prepare(
        "SELECT action, coalesce(node, ''), reserved_at_ms, outcome FROM intent ORDER BY reserved_at_ms, step LIMIT ?1",
    )?;
    let rows = statement.query_map([MAX_ROWS], |row| {
        Ok(DrillJournaledAction {
            action: row.get(0)?,
            node: row.get(1)?,
            journaled_at: to_unix_ms(row.get(2)?),
            outcome: row.get(3)?,
        })
    })?;
    rows.collect()
}

struct DrillRecordRow {
    seq: i64,
    at: UnixMs,
    kind: String,
    body: String,
}

fn read_records(database: &Connection) -> rusqlite::Result<Vec<DrillRecordRow>> {
    let mut statement = database.prepare(
        "SELECT seq, at_ms, kind, body FROM record
         WHERE kind IN ('finding', 'incident', 'hold', 'decision', 'run', 'route') ORDER BY seq LIMIT ?1",
    )?;
    let rows = statement.query_map([MAX_ROWS], |row| {
        Ok(DrillRecordRow { seq: row.get(0)?, at: to_unix_ms(row.get(1)?), kind: row.get(2)?, body: row.get(3)? })
    })?;
    rows.collect()
}

fn to_unix_ms(stored: i64) -> UnixMs {
    u64::try_from(stored).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_intents_and_the_records_that_matter() {
        let dir = std::env::temp_dir().join(format!("defib-lab-journal-{}", std::process::id()));
        std::fs::create_dir_all(&dir).expect("a directory");
        let path = dir.join("journal.sqlite");
        let database = Connection::open(&path).expect("a database");
        database
            .execute_batch(
                "CREATE TABLE intent(step TEXT PRIMARY KEY, run TEXT, incident TEXT, cluster TEXT, playbook TEXT,
                   action TEXT, node TEXT, class TEXT, reserved_at_ms INTEGER, outcome TEXT, detail TEXT,
                   ended_at_ms INTEGER);
                 CREATE TABLE record(seq INTEGER PRIMARY KEY, at_ms INTEGER, cluster TEXT, kind TEXT,
                   version INTEGER, body TEXT);
                 INSERT INTO intent VALUES('s','r','i','lab','restart-kubelet','restart-service kubelet','cp1',
                   'service',5,'done',NULL,9);
                 INSERT INTO record VALUES(1,2,'lab','finding',1,
                   '{\"finding\":\"vip-lost\",\"scope\":\"cluster\",\"change\":\"raised\",\"text\":\"t\"}');
                 INSERT INTO record VALUES(2,3,'lab','start',1,'{}');
                 INSERT INTO record VALUES(3,4,'lab','incident',1,
                   '{\"incident\":\"i\",\"state\":\"open\",\"root\":\"vip-lost\",\"root_scope\":\"cluster\",
                     \"findings\":[{\"finding\":\"vip-lost\",\"scope\":\"cluster\"}]}');",
            )
            .expect("tables");
        let journal = DrillJournal::read(&path).expect("a journal");
        std::fs::remove_dir_all(&dir).expect("the directory is removed");
        assert_eq!(journal.journaled_actions.len(), 1);
        assert_eq!(
            (journal.journaled_actions[0].journaled_at, journal.journaled_actions[0].outcome.as_deref()),
            (5, Some("done"))
        );
        assert_eq!(journal.records.iter().map(|(at, _)| *at).collect::<Vec<_>>(), [2, 4]);
    }

    #[test]
    fn repair_is_finished_when_runs_ended_and_no_incident_contains_finding() {
        let record = |kind: &str, body: &str| (0, DrillJournalRecord::parse(kind, body).expect("json").expect("known"));
        let mut journal = DrillJournal::default();
        assert!(journal.has_finished_repairing("vip-lost"));
        let open = r#"{"incident":"I-1","state":"open","root":"x","findings":[{"finding":"vip-lost"}]}"#;
        let unrelated =
            r#"{"incident":"I-2","state":"open","root":"x","findings":[{"finding":"machine-unreachable"}]}"#;
        journal.records =
            vec![record("incident", open), record("incident", unrelated), record("decision", r#"{"run":"R-1"}"#)];
        assert!(!journal.has_finished_repairing("vip-lost"));
        journal.records.push(record("incident", r#"{"incident":"I-1","root":"y","findings":[{"finding":"z"}]}"#));
        assert!(!journal.has_finished_repairing("vip-lost"), "R-1 is being verified");
        journal.records.push(record("run", r#"{"run":"R-1","state":"recovered","text":""}"#));
        assert!(journal.has_finished_repairing("vip-lost"), "the incidents may stay, for other reasons");
    }
}
