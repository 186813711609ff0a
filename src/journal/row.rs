//! The journal's row types, which are separate from those of the engine and the API.
//!
//! An *intent* is the write-ahead row of a playbook step: it is stored before the step runs, reserves a slot in the
//! rate limits, and is *open* until it gets an outcome. A *record* is an entry of the event history. A *regression*
//! means that the cluster got worse after a step.

use std::collections::BTreeMap;

use defib_engine::observation::{ClusterId, EtcdDataVersion};
use std::time::Duration;

use defib_system::clock::BootRelativeTime;
use rusqlite::Row;
use rusqlite::types::ValueRef;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::checksum;
use super::daily_cluster_uptime::DailyUptime;
use super::record_body::RecordBody;
use super::state_transfer_on_rename::KnownNode;

/// The newest version of a record's body that this build reads; versions count from 1.
pub const RECORD_VERSION: u32 = 1;

/// The outcome of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StepIntentOutcome {
    /// The step succeeded.
    Done,
    /// The step failed with an error.
    Failed,
    /// The target refused the step and did nothing.
    Refused,
    /// It is unknown whether the step was executed.
    Unknown,
    /// The step was reserved but not started.
    #[serde(rename = "withdrawn")]
    CancelledBeforeStart,
}

impl StepIntentOutcome {
    /// The value stored in the row.
    pub fn name(self) -> &'static str {
        match self {
            StepIntentOutcome::Done => "done",
            StepIntentOutcome::Failed => "failed",
            StepIntentOutcome::Refused => "refused",
            StepIntentOutcome::Unknown => "unknown",
            StepIntentOutcome::CancelledBeforeStart => "withdrawn",
        }
    }

    pub fn from_name(name: &str) -> Option<StepIntentOutcome> {
        let outcomes = [
            StepIntentOutcome::Done,
            StepIntentOutcome::Failed,
            StepIntentOutcome::Refused,
            StepIntentOutcome::Unknown,
            StepIntentOutcome::CancelledBeforeStart,
        ];
        outcomes.into_iter().find(|outcome| outcome.name() == name)
    }
}

/// A playbook step, written before it runs. It counts against the rate limits, whatever its outcome.
///
/// Its JSON is for the export of a cluster, and omits what is valid only in one journal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepIntentRow {
    /// The step's ID, never reused.
    #[serde(skip)]
    pub step_id: String,
    #[serde(rename = "run")]
    pub run_id: String,
    /// The incident that the step addresses.
    #[serde(skip)]
    pub incident_id: Option<String>,
    pub cluster: String,
    pub playbook: String,
    /// A description of the action.
    pub action: String,
    pub node: String,
    /// The name of the action's risk level.
    #[serde(rename = "class")]
    pub risk_level: String,
    /// When the step was counted against the rate limits, in Unix milliseconds.
    pub reserved_at_ms: i64,
    /// The uptime of defib's host at that time, if known.
    #[serde(skip)]
    pub reserved_at_uptime: Option<BootRelativeTime>,
    /// The outcome; `None` while the step is open.
    pub outcome: Option<StepIntentOutcome>,
    /// A description of the outcome.
    #[serde(rename = "detail")]
    pub outcome_detail: Option<String>,
    /// When it ended, Unix milliseconds.
    pub ended_at_ms: Option<i64>,
}

/// The outcome of a step whose intent is open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepOutcomeRow {
    pub step_id: String,
    pub outcome: StepIntentOutcome,
    /// A description of the outcome, truncated to 4 KiB.
    pub detail: String,
    /// When it ended, Unix milliseconds.
    pub ended_at_ms: i64,
}

/// A record without the number that the journal gives it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NewRecord {
    /// When it happened, Unix milliseconds.
    pub at_ms: i64,
    /// The cluster that it is about; empty if it concerns all of them.
    pub cluster: String,
    /// The contents, at most 256 KiB as JSON.
    #[serde(flatten)]
    pub body: RecordBody,
}

/// A record as it was written. Its JSON shows everything in the journal, even keys that this version does not know.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct RecordRow {
    /// The sequence number, which increases and is never reused.
    pub seq: i64,
    /// When it happened, Unix milliseconds.
    pub at_ms: i64,
    /// The cluster that it is about; empty if it concerns all of them.
    pub cluster: String,
    pub kind: String,
    /// The version of the body's shape.
    pub version: u32,
    /// The body as it is in the journal.
    #[serde(rename = "body")]
    pub raw_body: Value,
    /// The body, as far as this version knows its keys.
    #[serde(skip)]
    pub body: RecordBody,
}

impl RecordRow {
    /// Builds a row of the current version from its columns.
    pub fn from_columns(seq: i64, at_ms: i64, cluster: &str, kind: &str, json: Value) -> RecordRow {
        let body = RecordBody::from_kind_and_json(kind, &json);
        let cluster = cluster.to_owned();
        let kind = kind.to_owned();
        RecordRow { seq, at_ms, cluster, kind, version: RECORD_VERSION, raw_body: json, body }
    }
}

/// Rows that are written in one transaction: all or nothing. Intents come first, then outcomes, then records.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WriteBatch {
    /// Steps that are reserved. A batch with an intent is committed at once.
    pub step_intents: Vec<StepIntentRow>,
    /// Outcomes of open intents.
    pub outcomes: Vec<StepOutcomeRow>,
    pub records: Vec<NewRecord>,
    /// The nodes monitored from this time on (Unix milliseconds). The journal records any renames that it detects.
    pub known_nodes_update: Option<(i64, Vec<KnownNode>)>,
    /// Monitored and outage minutes to add to each day's totals.
    pub uptime_increments: Vec<DailyUptime>,
    /// Replaces the saved identity and revision of every cluster.
    pub etcd_data_versions: Option<BTreeMap<ClusterId, EtcdDataVersion>>,
    pub blocking_evidence: Vec<super::blocking_evidence::EvidenceRow>,
}

impl WriteBatch {
    /// Whether the batch has a row that restricts later actions: an intent, an operator command or a regression.
    pub fn has_safety_records(&self) -> bool {
        !self.step_intents.is_empty()
            || self.records.iter().any(|record| {
                matches!(record.body, RecordBody::OperatorCommand(_) | RecordBody::PostRepairRegression(_))
            })
    }
}

/// The columns of an intent, in the order of writing. `class` is the risk level. `boot` and `boot_ms` are the boot ID
/// and the uptime of defib's host.
pub(super) const INTENT_INSERT_COLUMNS: &str = "step, run, incident, cluster, playbook, action, node, class, \
     reserved_at_ms, outcome, detail, ended_at_ms, boot, boot_ms";

/// The columns that [`read_intent`] reads: the intent's own, their checksum, and the row's number.
pub(super) const INTENT_READ_COLUMNS: &str = "step, run, incident, cluster, playbook, action, node, class, \
     reserved_at_ms, outcome, detail, ended_at_ms, boot, boot_ms, sum, rowid";
const INTENT_CHECKSUMMED_COLUMN_COUNT: usize = 14;

/// The columns that [`read_record`] reads: the record's own, their checksum, and the row's number.
pub(super) const RECORD_READ_COLUMNS: &str = "seq, at_ms, cluster, kind, version, body, sum, seq";
const RECORD_CHECKSUMMED_COLUMN_COUNT: usize = 6;

/// The text of a column. If damaged bytes are not valid text, the readable part is shown.
pub(super) fn column_text(row: &Row<'_>, column: usize) -> rusqlite::Result<String> {
    match row.get_ref(column)? {
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => Ok(String::from_utf8_lossy(bytes).into_owned()),
        _ => row.get(column),
    }
}

/// Reads one intent, and whether it is intact. The readable part of a damaged row is used, and an unrecognized outcome
/// is read as *unknown*, so every row counts against its limits even if it cannot be understood.
pub(super) fn read_intent(row: &Row<'_>) -> rusqlite::Result<(StepIntentRow, bool)> {
    let outcome_name: Option<String> = row.get(9)?;
    let outcome =
        outcome_name.as_deref().map(|outcome_name| StepIntentOutcome::from_name(outcome_name).ok_or(outcome_name));
    let intact =
        !matches!(outcome, Some(Err(_))) && checksum::has_valid_checksum(row, INTENT_CHECKSUMMED_COLUMN_COUNT)?;
    let intent = StepIntentRow {
        step_id: column_text(row, 0)?,
        run_id: column_text(row, 1)?,
        incident_id: row.get(2)?,
        cluster: column_text(row, 3)?,
        playbook: column_text(row, 4)?,
        action: column_text(row, 5)?,
        node: column_text(row, 6)?,
        risk_level: column_text(row, 7)?,
        reserved_at_ms: row.get(8)?,
        reserved_at_uptime: parse_uptime(row.get(12)?, row.get(13)?),
        outcome: outcome.map(|outcome| outcome.unwrap_or(StepIntentOutcome::Unknown)),
        outcome_detail: row.get(10)?,
        ended_at_ms: row.get(11)?,
    };
    Ok((intent, intact))
}

fn parse_uptime(boot_id: Option<String>, uptime_ms: Option<i64>) -> Option<BootRelativeTime> {
    Some(BootRelativeTime { boot_id: boot_id?, uptime: Duration::from_millis(u64::try_from(uptime_ms?).ok()?) })
}

pub(super) fn is_record_intact(row: &Row<'_>) -> rusqlite::Result<bool> {
    checksum::has_valid_checksum(row, RECORD_CHECKSUMMED_COLUMN_COUNT)
}

/// Reads one record; `None` if it is damaged, or its version or body is unknown.
pub(super) fn read_record(row: &Row<'_>) -> rusqlite::Result<Option<RecordRow>> {
    if !is_record_intact(row)? {
        return Ok(None);
    }
    let version: i64 = row.get(4)?;
    let text: String = row.get(5)?;
    let Ok(version) = u32::try_from(version) else { return Ok(None) };
    if !(1..=RECORD_VERSION).contains(&version) {
        return Ok(None);
    }
    let Ok(json) = serde_json::from_str::<Value>(&text) else { return Ok(None) };
    let cluster: String = row.get(2)?;
    let kind: String = row.get(3)?;
    Ok(Some(RecordRow { version, ..RecordRow::from_columns(row.get(0)?, row.get(1)?, &cluster, &kind, json) }))
}
