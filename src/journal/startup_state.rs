//! The state of earlier processes that the journal loads once at startup.
//!
//! Rows that restrict later actions are all read, regardless of age, because pruning limits their number. These are
//! step intents (written before a playbook step runs), operator commands, regressions after a repair, and renames. Of
//! the other rows, only the newest are read.
//!
//! The SQL uses these stored record kinds:
//!
//! | kind | event |
//! |---|---|
//! | `start` | the daemon started |
//! | `announced`, `decision`, `run` | a run was scheduled, started, ended |
//! | `harm` | a regression after a repair |
//! | `heirs` | clusters or nodes were renamed |
//!
//! A *run* is one execution of a playbook. A *route* says whether API traffic uses the VIP or goes directly to a node.

use std::collections::{BTreeMap, BTreeSet};

use defib_engine::observation::EtcdDataVersion;
use rusqlite::{Connection, Row};

use super::reader::UnreadableRows;
use super::record_body::{ApiRouteRecordBody, RecordBody};
use super::row::{self, INTENT_READ_COLUMNS, NewRecord, RECORD_READ_COLUMNS, StepIntentRow};
use super::state_transfer_on_rename::{self, KnownNode};

/// The row limit of each query. Does not apply to rows that restrict later actions.
const MAX_ROWS: u32 = 10_000;
/// Selects every mention of a run, including those before its intent exists.
const RUN_IDS_QUERY: &str =
    "SELECT cluster, run FROM intent UNION ALL SELECT cluster, CAST(body ->> '$.run' AS TEXT) FROM record
    WHERE kind IN ('command', 'announced') AND json_valid(body)";
/// Every incident that a record names.
const INCIDENT_IDS_QUERY: &str =
    "SELECT cluster, CAST(body ->> '$.incident' AS TEXT) FROM record WHERE kind = 'incident' AND json_valid(body)";
/// The outcome detail of a step that a crash interrupted.
pub(super) const INTERRUPTED_OUTCOME_DETAIL: &str = "the program ended before the outcome was known";

/// The state of earlier processes, as loaded from the journal.
#[derive(Debug)]
pub struct JournalStartupState {
    /// Every intent in the journal, oldest first.
    pub intents: Vec<StepIntentRow>,
    /// The intents that an earlier process left open and that have not been reported yet. They were marked *unknown*
    /// just now, or by a process that opened the journal but wrote no `start` row.
    pub interrupted_step_intents: Vec<StepIntentRow>,
    /// The runs that the previous process began without recording their end, with their cluster: at most 10,000.
    pub unfinished_runs: Vec<(String, String)>,
    /// The highest run number that each cluster ever used, so that no step ID is reused.
    pub last_run_numbers: BTreeMap<String, u64>,
    /// The newest runs whose end was recorded, with their cluster: at most 10,000.
    pub finished_runs: BTreeSet<(String, String)>,
    /// The highest incident number in each cluster's records.
    pub last_incident_numbers: BTreeMap<String, u64>,
    /// The newest route of each cluster.
    pub latest_api_routes: BTreeMap<String, ApiRouteRecordBody>,
    /// The identity and the highest etcd revision of each cluster.
    pub etcd_data_versions: BTreeMap<String, EtcdDataVersion>,
    pub blocking_evidence: Vec<super::blocking_evidence::EvidenceRow>,
    /// The nodes that are or were monitored.
    pub known_nodes: Vec<KnownNode>,
    /// Every regression, command and rename record, and the newest 10,000 other rows that show which incidents are open
    /// and which findings each run left open. Oldest first.
    pub records_to_replay: Vec<NewRecord>,
    /// Intents that are damaged or have an unrecognized outcome. They still count against their limits.
    pub damaged_step_intents: UnreadableRows,
    /// Damaged records. If a command or a regression is damaged, its readable part is in force.
    pub damaged_records: UnreadableRows,
}

impl JournalStartupState {
    /// Describes the damaged rows, by table and number; `None` if there are none.
    pub fn describe_damage(&self) -> Option<String> {
        let intents = self.damaged_step_intents.describe("intent", "rowid");
        let records = self.damaged_records.describe("record", "seq");
        match (intents, records) {
            (Some(first), Some(second)) => Some(format!("{first}, {second}")),
            (intents, records) => intents.or(records),
        }
    }

    /// Loads the state. `just_closed` are the intents that were open until now.
    pub(super) fn load(
        connection: &Connection,
        just_closed: Vec<StepIntentRow>,
    ) -> rusqlite::Result<JournalStartupState> {
        let finished_runs = load_finished_runs(connection)?;
        let unfinished_runs = load_unfinished_runs(connection, &finished_runs)?;
        let (intents, damaged_step_intents) = load_intents(connection)?;
        Ok(JournalStartupState {
            interrupted_step_intents: add_unreported_interrupted_intents(just_closed, &intents, &unfinished_runs),
            intents,
            unfinished_runs,
            last_run_numbers: highest_id_numbers(connection, RUN_IDS_QUERY)?,
            finished_runs,
            last_incident_numbers: highest_id_numbers(connection, INCIDENT_IDS_QUERY)?,
            latest_api_routes: load_routes(connection)?,
            etcd_data_versions: super::etcd_data_versions::load(connection)?,
            blocking_evidence: super::blocking_evidence::load(connection)?,
            known_nodes: state_transfer_on_rename::machine_table::load_known_nodes(connection)?,
            records_to_replay: load_records_to_replay(connection)?,
            damaged_step_intents,
            damaged_records: find_damaged_records(connection)?,
        })
    }
}

/// Returns `just_closed`, plus the steps that an earlier process marked as interrupted but never reported.
fn add_unreported_interrupted_intents(
    just_closed: Vec<StepIntentRow>,
    intents: &[StepIntentRow],
    unfinished_runs: &[(String, String)],
) -> Vec<StepIntentRow> {
    let just_closed_ids: BTreeSet<&str> = just_closed.iter().map(|intent| intent.step_id.as_str()).collect();
    let is_unreported = |intent: &&StepIntentRow| {
        let is_run_unfinished =
            || unfinished_runs.iter().any(|(cluster, run)| (cluster, run) == (&intent.cluster, &intent.run_id));
        intent.outcome_detail.as_deref() == Some(INTERRUPTED_OUTCOME_DETAIL)
            && !just_closed_ids.contains(intent.step_id.as_str())
            && is_run_unfinished()
    };
    let unreported: Vec<_> = intents.iter().filter(is_unreported).cloned().collect();
    unreported.into_iter().chain(just_closed).collect()
}

/// The highest number of an id (`R-3`, `I-7`), by cluster.
fn highest_id_numbers(connection: &Connection, query: &str) -> rusqlite::Result<BTreeMap<String, u64>> {
    let mut highest = BTreeMap::new();
    let mut statement = connection.prepare(query)?;
    let mut rows = statement.query([])?;
    while let Some(row) = rows.next()? {
        let id: Option<String> = row.get(1)?;
        let number = id.as_deref().map_or(0, state_transfer_on_rename::numeric_suffix);
        let cluster_highest: &mut u64 = highest.entry(row::column_text(row, 0)?).or_default();
        *cluster_highest = number.max(*cluster_highest);
    }
    Ok(highest)
}

/// The newest runs whose end was recorded.
fn load_finished_runs(connection: &Connection) -> rusqlite::Result<BTreeSet<(String, String)>> {
    let query = "SELECT cluster, CAST(body ->> '$.run' AS TEXT) FROM record WHERE kind = 'run' AND json_valid(body) \
                 ORDER BY seq DESC LIMIT ?1";
    Ok(query_runs(connection, query)?.into_iter().collect())
}

/// The runs that began after the last daemon start and whose end was not recorded.
fn load_unfinished_runs(
    connection: &Connection,
    finished: &BTreeSet<(String, String)>,
) -> rusqlite::Result<Vec<(String, String)>> {
    let query = "SELECT cluster, CAST(body ->> '$.run' AS TEXT) FROM record WHERE kind = 'decision' AND json_valid(body) \
                 AND seq > (SELECT coalesce(max(seq), 0) FROM record WHERE kind = 'start') ORDER BY seq LIMIT ?1";
    Ok(query_runs(connection, query)?.into_iter().filter(|run| !finished.contains(run)).collect())
}

/// The clusters and runs that a query returns. Its one parameter is the limit. Bodies without a run are skipped.
fn query_runs(connection: &Connection, query: &str) -> rusqlite::Result<Vec<(String, String)>> {
    let mut statement = connection.prepare(query)?;
    let rows =
        statement.query_map([MAX_ROWS], |row| Ok((row::column_text(row, 0)?, row.get::<_, Option<String>>(1)?)))?;
    let mut runs = Vec::new();
    for row in rows {
        if let (cluster, Some(run)) = row? {
            runs.push((cluster, run));
        }
    }
    Ok(runs)
}

/// Loads the newest rows about incidents, runs and findings, and every regression, command and rename record. Skips
/// bodies that are not JSON. Regressions have no limit here, because a regression blocks all actions until an operator
/// acknowledges it.
fn load_records_to_replay(connection: &Connection) -> rusqlite::Result<Vec<NewRecord>> {
    let query = "SELECT cluster, at_ms, kind, body FROM (
            SELECT * FROM (SELECT seq, cluster, at_ms, kind, body FROM record
                           WHERE kind IN ('incident', 'run', 'finding') ORDER BY seq DESC LIMIT ?1)
            UNION ALL
            SELECT seq, cluster, at_ms, kind, body FROM record WHERE kind IN ('harm', 'command', 'heirs')
        ) ORDER BY seq";
    let mut statement = connection.prepare(query)?;
    let rows = statement.query_map([MAX_ROWS], parse_record)?;
    rows.filter_map(Result::transpose).collect()
}

/// The newest route of each cluster. Bodies that are not JSON are skipped.
fn load_routes(connection: &Connection) -> rusqlite::Result<BTreeMap<String, ApiRouteRecordBody>> {
    let query = "SELECT cluster, at_ms, kind, body, max(seq) FROM record WHERE kind = 'route' AND json_valid(body) \
                 GROUP BY cluster";
    let mut statement = connection.prepare(query)?;
    let mut routes = BTreeMap::new();
    for row in statement.query_map([], parse_record)? {
        if let Some(NewRecord { cluster, body: RecordBody::ApiserverRouteChange(route), .. }) = row? {
            routes.insert(cluster, route);
        }
    }
    Ok(routes)
}

/// Parses the columns cluster, time, kind and body. If damaged bytes are not valid text, the readable part counts.
fn parse_record(row: &Row<'_>) -> rusqlite::Result<Option<NewRecord>> {
    let cluster = row::column_text(row, 0)?;
    let at_ms = row.get(1)?;
    let kind = row::column_text(row, 2)?;
    let json = serde_json::from_str(&row::column_text(row, 3)?).ok();
    Ok(json.map(|json| NewRecord { cluster, at_ms, body: RecordBody::from_kind_and_json(&kind, &json) }))
}

/// Every intent in the journal, the oldest first, and the damaged ones. Which of them still count depends on the time,
/// and is not decided here.
fn load_intents(connection: &Connection) -> rusqlite::Result<(Vec<StepIntentRow>, UnreadableRows)> {
    let mut statement = connection.prepare(&format!("SELECT {INTENT_READ_COLUMNS} FROM intent ORDER BY rowid DESC"))?;
    let mut intents = Vec::new();
    let mut damaged = UnreadableRows::default();
    let mut rows = statement.query([])?;
    while let Some(row) = rows.next()? {
        let (intent, intact) = row::read_intent(row)?;
        if !intact {
            damaged.add(row.get("rowid")?);
        }
        intents.push(intent);
    }
    intents.reverse();
    Ok((intents, damaged))
}

fn find_damaged_records(connection: &Connection) -> rusqlite::Result<UnreadableRows> {
    let mut statement = connection.prepare(&format!("SELECT {RECORD_READ_COLUMNS} FROM record ORDER BY seq DESC"))?;
    let mut damaged = UnreadableRows::default();
    let mut rows = statement.query([])?;
    while let Some(row) = rows.next()? {
        if !row::is_record_intact(row)? {
            damaged.add(row.get("seq")?);
        }
    }
    Ok(damaged)
}
