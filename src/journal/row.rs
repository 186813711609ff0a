//! The types of the rows. They belong to the journal, and are separate from those of the engine and the API.

use std::time::Duration;

use defib_base::clock::BootTime;
use rusqlite::Row;
use rusqlite::types::ValueRef;
use serde::Serialize;
use serde_json::Value;

use super::body::Body;
use super::days::Day;
use super::heirs::Machine;
use super::sum;

/// The newest version of a record's body that this program reads; versions count from 1.
pub const RECORD_VERSION: u32 = 1;

/// The outcome of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// It worked.
    Done,
    /// It failed with an error.
    Failed,
    /// The other side refused, and did nothing.
    Refused,
    /// It is not known whether it happened.
    Unknown,
    /// It was reserved, but not started.
    Withdrawn,
}

impl Outcome {
    /// The word in the row.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Outcome::Done => "done",
            Outcome::Failed => "failed",
            Outcome::Refused => "refused",
            Outcome::Unknown => "unknown",
            Outcome::Withdrawn => "withdrawn",
        }
    }

    /// The outcome with this word.
    #[must_use]
    pub fn named(name: &str) -> Option<Outcome> {
        let all = [Outcome::Done, Outcome::Failed, Outcome::Refused, Outcome::Unknown, Outcome::Withdrawn];
        all.into_iter().find(|outcome| outcome.name() == name)
    }
}

/// One step: intent and reservation in one row. It counts against its limits, whatever its outcome.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IntentRow {
    /// The step's id, unique for ever.
    pub step: String,
    /// The run it belongs to.
    pub run: String,
    /// The incident that it answers.
    pub incident: Option<String>,
    /// The cluster's name.
    pub cluster: String,
    /// The playbook's name.
    pub playbook: String,
    /// The action in words.
    pub action: String,
    /// The node's name.
    pub node: String,
    /// The action's class.
    pub class: String,
    /// When it was reserved, Unix milliseconds.
    pub reserved_at_ms: i64,
    /// The same by the machine's uptime, if that was known.
    pub reserved_boot: Option<BootTime>,
    /// The outcome; `None` while the step is open.
    pub outcome: Option<Outcome>,
    /// The outcome in words.
    pub detail: Option<String>,
    /// When it ended, Unix milliseconds.
    pub ended_at_ms: Option<i64>,
}

/// The outcome of a step whose intent is open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ended {
    /// The step's id.
    pub step: String,
    /// The outcome.
    pub outcome: Outcome,
    /// The outcome in words, cut at 4 KiB.
    pub detail: String,
    /// When it ended, Unix milliseconds.
    pub ended_at_ms: i64,
}

/// A record without the number that the journal gives it.
#[derive(Clone, Debug, PartialEq)]
pub struct NewRecord {
    /// When it happened, Unix milliseconds.
    pub at_ms: i64,
    /// The cluster that it is about; empty if it concerns all of them.
    pub cluster: String,
    /// The contents, at most 256 KiB as JSON.
    pub body: Body,
}

/// A record as it was written. As JSON, it shows everything in the journal, even keys that this program does not know.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct RecordRow {
    /// Its number. Numbers only grow, and are never used twice.
    pub seq: i64,
    /// When it happened, Unix milliseconds.
    pub at_ms: i64,
    /// The cluster that it is about; empty if it concerns all of them.
    pub cluster: String,
    /// The kind of the record.
    pub kind: String,
    /// The version of the body's shape.
    pub version: u32,
    /// The body as it is in the journal.
    #[serde(rename = "body")]
    pub json: Value,
    /// The body, as far as this program knows its keys.
    #[serde(skip)]
    pub body: Body,
}

impl RecordRow {
    /// A row of this program's version, from its columns.
    #[must_use]
    pub fn read(seq: i64, at_ms: i64, cluster: &str, kind: &str, json: Value) -> RecordRow {
        let body = Body::read(kind, &json);
        let (cluster, kind) = (cluster.to_owned(), kind.to_owned());
        RecordRow { seq, at_ms, cluster, kind, version: RECORD_VERSION, json, body }
    }
}

/// Rows that are written in one transaction: all or nothing. Intents come first, then outcomes, then records.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WriteBatch {
    /// Steps that are reserved. A batch with an intent is committed at once.
    pub intents: Vec<IntentRow>,
    /// Outcomes of open intents.
    pub outcomes: Vec<Ended>,
    /// Records.
    pub records: Vec<NewRecord>,
    /// The machines that are watched from this time on, Unix milliseconds. The journal adds the row with their heirs.
    pub watched: Option<(i64, Vec<Machine>)>,
    /// Minutes to add to these days.
    pub days: Vec<Day>,
}

impl WriteBatch {
    /// It has an entry that binds every later process: an intent, a command or a harm.
    #[must_use]
    pub fn binds(&self) -> bool {
        !self.intents.is_empty()
            || self.records.iter().any(|record| matches!(record.body, Body::Command(_) | Body::Harm(_)))
    }
}

/// The columns of an intent, in the order of writing.
pub(super) const INTENT_COLUMNS: &str = "step, run, incident, cluster, playbook, action, node, class, reserved_at_ms, outcome, detail, ended_at_ms, \
     boot, boot_ms";

/// The columns that [`intent`] reads: the intent's own, their checksum, and the row's number.
pub(super) const INTENT_READ: &str = "step, run, incident, cluster, playbook, action, node, class, reserved_at_ms, outcome, detail, ended_at_ms, \
     boot, boot_ms, sum, rowid";
const INTENT_SUMMED: usize = 14;

/// The columns that [`record`] reads: the record's own, their checksum, and the row's number.
pub(super) const RECORD_READ: &str = "seq, at_ms, cluster, kind, version, body, sum, seq";
const RECORD_SUMMED: usize = 6;

/// The text of a column. If damaged bytes are not valid text, the readable part is shown.
pub(super) fn text(row: &Row<'_>, column: usize) -> rusqlite::Result<String> {
    match row.get_ref(column)? {
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => Ok(String::from_utf8_lossy(bytes).into_owned()),
        _ => row.get(column),
    }
}

/// One intent, and whether it is intact. The readable part of a damaged row counts. An unknown word as the outcome is
/// read as *unknown*. So every row counts against its limits, even if it cannot be understood.
pub(super) fn intent(row: &Row<'_>) -> rusqlite::Result<(IntentRow, bool)> {
    let word: Option<String> = row.get(9)?;
    let outcome = word.as_deref().map(|word| Outcome::named(word).ok_or(word));
    let sound = !matches!(outcome, Some(Err(_))) && sum::is_right(row, INTENT_SUMMED)?;
    let intent = IntentRow {
        step: text(row, 0)?,
        run: text(row, 1)?,
        incident: row.get(2)?,
        cluster: text(row, 3)?,
        playbook: text(row, 4)?,
        action: text(row, 5)?,
        node: text(row, 6)?,
        class: text(row, 7)?,
        reserved_at_ms: row.get(8)?,
        reserved_boot: boot(row.get(12)?, row.get(13)?),
        outcome: outcome.map(|outcome| outcome.unwrap_or(Outcome::Unknown)),
        detail: row.get(10)?,
        ended_at_ms: row.get(11)?,
    };
    Ok((intent, sound))
}

fn boot(id: Option<String>, up_ms: Option<i64>) -> Option<BootTime> {
    Some(BootTime { id: id?, uptime: Duration::from_millis(u64::try_from(up_ms?).ok()?) })
}

/// Whether a record is intact.
pub(super) fn is_whole_record(row: &Row<'_>) -> rusqlite::Result<bool> {
    sum::is_right(row, RECORD_SUMMED)
}

/// One record; `None` if it is damaged, or if this program does not know its version or its body.
pub(super) fn record(row: &Row<'_>) -> rusqlite::Result<Option<RecordRow>> {
    if !is_whole_record(row)? {
        return Ok(None);
    }
    let version = u32::try_from(row.get::<_, i64>(4)?).ok().filter(|version| (1..=RECORD_VERSION).contains(version));
    let json = serde_json::from_str(&row.get::<_, String>(5)?).ok();
    let (Some(version), Some(json)) = (version, json) else { return Ok(None) };
    let (cluster, kind): (String, String) = (row.get(2)?, row.get(3)?);
    Ok(Some(RecordRow { version, ..RecordRow::read(row.get(0)?, row.get(1)?, &cluster, &kind, json) }))
}
