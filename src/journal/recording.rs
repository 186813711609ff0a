//! The flight recorder: saves the engine's input around an incident to a file, so that the same engine can replay the
//! incident with other playbooks or limits.
//!
//! An incident starts a file unless its cluster is already being recorded. The file contains the minutes before the
//! incident, then everything until the cluster has been quiet for a while or a limit is reached. Each line is
//! self-contained: a checksum, and one JSON object with a line number. If the process dies, the file ends early,
//! and the reader reports that. A recording contains the probe results, with names and addresses, and the playbooks. It
//! contains no credentials, because none ever enters the engine, and no concurrent results from other clusters.
//! Playback is in `replay`.
//!
//! ```text
//! 0123456789abcdef {"format":1,"program":"0.1.0","cluster":"prod", …}  the header
//! …                {"turn":{"now":{…},"events":[…]}}                   the input of one iteration of the engine's loop
//! …                {"wrote":{"now":{…},"records":[…],"steps":[…]}}     a journal batch that the engine wrote
//! …                {"end":"quiet for 1m"}                              why the recording ends
//! ```

mod codec;
mod custom_codecs;
mod enum_keys;
mod line_buffer;
mod read;
mod recorder;
mod struct_keys;
mod writer;

#[cfg(test)]
mod tests;

use std::path::PathBuf;

pub(crate) use codec::RecordingCodec;
use codec::{DecodeError, decode_field, fields};
use defib_engine::interface::event::EngineEvent;
use defib_engine::interface::record::JournalBatch;
use defib_engine::interface::saved_state::SavedState;
use defib_engine::interface::settings::{ClusterSettings, OperatingMode};
use defib_engine::safety::rate_limit::DisruptiveRepairLimits;
use defib_engine::time::ClockReading;
pub use read::Recording;
pub use recorder::{FlightRecorder, find_recordings};
use serde::Serialize;
use serde_json::{Map, Value};
use thiserror::Error;
pub use writer::RecordingWriter;

use super::engine_output_to_rows;
use super::record_body::RecordBody;

/// The format that this version writes, and the newest that it reads.
pub const FORMAT_VERSION: u64 = 1;
/// The recordings directory, beside the journal.
pub const RECORDINGS_DIR: &str = "recordings";
/// The extension of a recording's file name.
pub const RECORDING_EXTENSION: &str = "recording";
/// The key of a line that holds the engine's input.
const ENGINE_INPUT_KEY: &str = "turn";
/// The key of a line that holds a journal batch.
const BATCH_KEY: &str = "wrote";
/// The key of a line's number.
const LINE_NUMBER_KEY: &str = "~";
/// The maximum line length. One iteration of the engine's loop has up to 256 events, of a few kilobytes each.
const MAX_LINE_BYTES: usize = 8 * 1024 * 1024;
/// The maximum file size, enough for several hours of a cluster with three nodes.
const MAX_FILE_BYTES: u64 = 64 * 1024 * 1024;

/// Why a recording cannot be read.
#[derive(Debug, Error)]
pub enum RecordingError {
    /// The file cannot be opened or read.
    #[error("cannot read {}", .0.display())]
    Unreadable(PathBuf, #[source] std::io::Error),
    /// The file is not a recording.
    #[error("{} is not a defib recording ({reason})", file.display())]
    NotARecording { file: PathBuf, reason: String },
    /// A newer version wrote the file.
    #[error("{} has format version {format_version}, but this binary supports up to version {FORMAT_VERSION}; use the \
             defib version that wrote it", file.display())]
    NewerFormat { file: PathBuf, format_version: u64 },
    /// A line is damaged.
    #[error("{}:{line}: {reason}", file.display())]
    DamagedLine {
        file: PathBuf,
        /// The line, from 1.
        line: usize,
        reason: String,
    },
    /// The file is larger than any recording that defib writes.
    #[error("{} is larger than {} MiB, the maximum size of a recording", .0.display(), MAX_FILE_BYTES / 1024 / 1024)]
    FileTooLarge(PathBuf),
}

/// The beginning of a recording: everything that a fresh engine needs to start.
#[derive(Clone, Debug, PartialEq)]
pub struct RecordingHeader {
    pub defib_version: String,
    /// The cluster was simulated by `defib rehearse`.
    pub simulated: bool,
    pub cluster: String,
    /// The incident that started the recording.
    pub incident: String,
    /// When the incident opened.
    pub incident_opened_at: ClockReading,
    /// The time of the first recorded iteration of the engine's loop.
    pub first_iteration_at: ClockReading,
    /// The process started at that time too, so nothing is missing before it.
    pub begins_at_process_start: bool,
    /// A slow preflight read the target's services a second time. Older versions did not.
    pub rereads_services: bool,
    /// Whether defib may act.
    pub mode: OperatingMode,
    pub settings: RecordedSettings,
    /// Addresses outside the clusters that test defib's own connectivity.
    pub network_check_addresses: Vec<String>,
    /// The name and YAML source of each playbook, in order.
    pub playbook_sources: Vec<(String, String)>,
    /// The rate limit reservations, pauses and API routes at the beginning.
    pub initial_state: RecordedState,
}

/// The settings of the cluster, and the limits that all clusters share.
#[derive(Clone, Debug, Default)]
pub struct RecordedSettings {
    /// The cluster's own settings.
    pub cluster: ClusterSettings,
    /// How often disruptive actions may run, for all clusters together.
    pub disruption_limits: DisruptiveRepairLimits,
}

/// A wrapper that makes [`SavedState`] comparable.
#[derive(Clone, Debug, Default)]
pub struct RecordedState(pub SavedState);

impl PartialEq for RecordedSettings {
    fn eq(&self, other: &RecordedSettings) -> bool {
        self.encode() == other.encode()
    }
}

impl PartialEq for RecordedState {
    fn eq(&self, other: &RecordedState) -> bool {
        self.0.encode() == other.0.encode()
    }
}

/// The engine's input in one iteration of its loop.
#[derive(Clone, Debug, PartialEq)]
pub struct RecordedEngineInput {
    /// The monotonic and the wall-clock time.
    pub now: ClockReading,
    /// The events, in order.
    pub events: Vec<EngineEvent>,
}

/// A journal batch that the engine wrote in response to the preceding input.
#[derive(Clone, Debug, PartialEq)]
pub struct RecordedBatch {
    /// The monotonic and the wall-clock time.
    pub now: ClockReading,
    /// The batch's number, which the journal's response repeats.
    pub batch_number: u64,
    /// The records, as the journal stores them.
    pub records: Vec<RecordedRow>,
    /// The playbook steps that the engine was about to run.
    pub intents: Vec<RecordedStepIntent>,
}

/// One record as the journal stores it, including keys that this version does not know.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct RecordedRow {
    pub kind: String,
    pub body: Value,
}

impl RecordedRow {
    pub fn is_incident(&self) -> bool {
        self.kind == "incident"
    }

    /// Whether the row is about a recommendation, which belongs to no incident and decides nothing.
    pub fn is_advice(&self) -> bool {
        let rule = self.body["finding"].as_str().and_then(defib_engine::diagnosis::find_rule);
        self.kind == "finding" && rule.is_some_and(|rule| rule.severity == defib_engine::finding::Severity::Advice)
    }

    /// Whether a version that recorded no explanations opened or changed an incident.
    pub fn is_incident_without_explanation(&self) -> bool {
        self.is_incident() && self.body["root"].is_string() && self.body["explanation"].is_null()
    }

    /// Returns the row without the text for operators, whose wording changes between versions. Keys that an older
    /// version did not write get their default.
    pub fn without_text(&self) -> RecordedRow {
        let mut row = RecordedRow::from(&RecordBody::from_kind_and_json(&self.kind, &self.body));
        remove_text_keys(&mut row.body);
        // In a finding, these are only placeholder values too.
        if let Some(finding) = row.body.as_object_mut().filter(|_| row.kind == "finding") {
            finding.retain(|key, _| !["vm", "neighbour"].contains(&key.as_str()));
        }
        row
    }
}

fn remove_text_keys(value: &mut Value) {
    /// Descriptions, what clears a blocker, a suggested command, and the placeholder values in suggested steps.
    const TEXT_KEYS: [&str; 4] = ["text", "lifts", "acknowledged_by", "values"];
    match value {
        Value::Object(map) => {
            map.retain(|key, _| !TEXT_KEYS.contains(&key.as_str()));
            map.values_mut().for_each(remove_text_keys);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_text_keys),
        _ => {}
    }
}

impl From<&RecordBody> for RecordedRow {
    fn from(body: &RecordBody) -> RecordedRow {
        let (kind, body) = body.to_columns().unwrap_or_default();
        RecordedRow { kind, body }
    }
}

impl RecordedBatch {
    /// Converts a batch that the engine wrote in the iteration that started at `now`.
    pub fn from_engine_output(batch: &JournalBatch, now: ClockReading) -> RecordedBatch {
        let rows = engine_output_to_rows::to_write_batch(batch, None);
        let intents = rows.step_intents.into_iter().map(|row| RecordedStepIntent {
            step_id: row.step_id,
            run_id: row.run_id,
            playbook: row.playbook,
            node: row.node,
            action: row.action,
        });
        let records = rows.records.iter().map(|row| RecordedRow::from(&row.body)).collect();
        RecordedBatch { now, batch_number: batch.id, records, intents: intents.collect() }
    }
}

/// A playbook step that the engine was about to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedStepIntent {
    pub step_id: String,
    pub run_id: String,
    pub playbook: String,
    pub node: String,
    /// A description of the action.
    pub action: String,
}

/// A line of a recording file.
#[derive(Clone, Debug, PartialEq)]
pub enum RecordingLine {
    /// The first line.
    Header(Box<RecordingHeader>),
    /// The engine's input.
    EngineInput(RecordedEngineInput),
    /// The engine's output.
    Batch(RecordedBatch),
    /// The last line: why the recording ends.
    End(String),
}

// Implements `RecordingCodec` for each struct, with the JSON key of each field.
fields! {
    RecordedEngineInput { now: "now", events: "events" }
    RecordedBatch { now: "now", batch_number: "batch", records: "records", intents: "steps" }
    RecordedRow { kind: "kind", body: "body" }
    RecordedStepIntent {
        step_id: "step",
        run_id: "run",
        playbook: "playbook",
        node: "node",
        action: "action",
    }
}

impl RecordingCodec for Value {
    fn encode(&self) -> Value {
        self.clone()
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        Ok(value.clone())
    }
}

/// Both parts are one object, because older recordings had the limit among the cluster's settings.
impl RecordingCodec for RecordedSettings {
    fn encode(&self) -> Value {
        let mut value = self.cluster.encode();
        if let Value::Object(map) = &mut value {
            map.insert("disruptive".to_owned(), self.disruption_limits.encode());
        }
        value
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        Ok(RecordedSettings {
            cluster: RecordingCodec::decode(value)?,
            disruption_limits: decode_field(value, "disruptive")?,
        })
    }
}

impl RecordingCodec for RecordedState {
    fn encode(&self) -> Value {
        self.0.encode()
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        RecordingCodec::decode(value).map(RecordedState)
    }
}

fields! {
    RecordingHeader {
        defib_version: "program",
        simulated: "model",
        cluster: "cluster",
        incident: "incident",
        incident_opened_at: "opened",
        first_iteration_at: "begins",
        begins_at_process_start: "from_start",
        rereads_services: "rereads_services" or false,
        mode: "mode",
        settings: "settings",
        network_check_addresses: "canaries",
        playbook_sources: "playbooks",
        initial_state: "saved",
    }
}

impl RecordingLine {
    /// The line as it is in the file, with its line feed.
    pub fn to_bytes(&self) -> Vec<u8> {
        checksummed_line(&self.encode())
    }

    fn encode(&self) -> Value {
        match self {
            RecordingLine::Header(header) => {
                let mut value = header.encode();
                if let Value::Object(map) = &mut value {
                    map.insert("format".to_owned(), FORMAT_VERSION.encode());
                }
                value
            }
            RecordingLine::EngineInput(input) => single_key_object(ENGINE_INPUT_KEY, input.encode()),
            RecordingLine::Batch(batch) => single_key_object(BATCH_KEY, batch.encode()),
            RecordingLine::End(reason) => single_key_object("end", reason.encode()),
        }
    }

    /// Reads a line after the first, without its line feed.
    fn parse(line: &[u8]) -> Result<RecordingLine, String> {
        let value = parse_checksummed_line(line)?;
        let Value::Object(map) = &value else { return Err("expected an object".to_owned()) };
        let line = match map.iter().next().map(|(name, body)| (name.as_str(), body)) {
            Some((ENGINE_INPUT_KEY, body)) => RecordedEngineInput::decode(body).map(RecordingLine::EngineInput),
            Some((BATCH_KEY, body)) => RecordedBatch::decode(body).map(RecordingLine::Batch),
            Some(("end", body)) => String::decode(body).map(RecordingLine::End),
            _ => Err(DecodeError::new("expected `turn`, `wrote` or `end`")),
        };
        line.map_err(|error| error.to_string())
    }
}

/// Serializes a value as a line with its checksum and line feed.
fn checksummed_line(value: &Value) -> Vec<u8> {
    with_checksum(&to_json(value))
}

fn to_json(value: &Value) -> Vec<u8> {
    // Serializing a `Value` cannot fail.
    serde_json::to_vec(value).unwrap_or_default()
}

fn with_checksum(json: &[u8]) -> Vec<u8> {
    [checksum(json).as_bytes(), b" ", json, b"\n"].concat()
}

/// Turns a JSON object into a line with a checksum and a line number, which reveals missing, duplicated or moved lines.
/// The number's key is the last, because the first key identifies the kind of line.
fn numbered_checksummed_line(object: &[u8], number: u64) -> Vec<u8> {
    let fields = object.strip_suffix(b"}").unwrap_or(object);
    with_checksum(&[fields, format!(",\"{LINE_NUMBER_KEY}\":{number}}}").as_bytes()].concat())
}

/// The number at the end of a line, without its line feed. Older recordings have none.
fn parse_line_number(line: &[u8]) -> Option<u64> {
    let (_, number) =
        std::str::from_utf8(line).ok()?.strip_suffix('}')?.rsplit_once(&format!(",\"{LINE_NUMBER_KEY}\":"))?;
    number.parse().ok()
}

fn single_key_object(name: &str, value: Value) -> Value {
    Value::Object(Map::from_iter([(name.to_owned(), value)]))
}

/// Verifies a line's checksum and parses the JSON after it.
fn parse_checksummed_line(line: &[u8]) -> Result<Value, String> {
    let text = std::str::from_utf8(line).map_err(|error| format!("invalid UTF-8 at byte {}", error.valid_up_to()))?;
    let (stored_sum, text) = text.split_once(' ').ok_or("missing checksum")?;
    if stored_sum != checksum(text.as_bytes()) {
        return Err("checksum mismatch; the line is corrupt".to_owned());
    }
    serde_json::from_str(text).map_err(|error| format!("invalid JSON: {error}"))
}

/// The first 64 bits of SHA-256, in hex. It protects against damage, not against an attacker.
fn checksum(bytes: &[u8]) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
    let first_bytes = digest.as_ref().first_chunk().copied().unwrap_or_default();
    format!("{:016x}", u64::from_be_bytes(first_bytes))
}
