//! The flight recorder: it saves the engine's input around an incident in a file. So the same engine can play the
//! incident again with other playbooks or other limits.
//!
//! An incident starts a file if its cluster is not being recorded already. The file has the minutes before the
//! incident, then everything until the cluster has been quiet for a while or a limit is reached. Each line stands by
//! itself: a checksum, and one JSON object with a running number. If the process dies, the file ends early, and the
//! reader reports that. It contains what the probes saw, with names and addresses, and the playbooks. It contains no
//! credentials, because none ever enters the engine. Left out: playing it (`replay`), and what other clusters answered
//! at the same time.
//!
//! ```text
//! 0123456789abcdef {"format":1,"program":"0.1.0","model":false,"cluster":"prod", …}  the header
//! …                {"turn":{"now":{…},"events":[…]}}                                 its input, with the time
//! …                {"wrote":{"now":{…},"records":[…],"steps":[…]}}                   what the engine wrote
//! …                {"end":"quiet for 1m"}                                            why it ends
//! ```

mod enum_keys;
mod keep;
mod read;
mod recorder;
mod shape;
mod shapes;
mod struct_keys;

#[cfg(test)]
mod tests;

use std::path::PathBuf;

use defib_engine::event::EngineEvent;
use defib_engine::limit::DisruptionLimits;
use defib_engine::saved::SavedState;
use defib_engine::settings::{ClusterSettings, OperatingMode};
use defib_engine::time::ClockReading;
use serde::Serialize;
use serde_json::{Map, Value};
use thiserror::Error;

use super::body::Body;
use shape::{Misshapen, Shape, field, fields};

pub use keep::Keeper;
pub use read::Recording;
pub use recorder::{Recorder, of_incident};

/// The format that this program writes, and the newest that it reads.
pub const FORMAT: u64 = 1;
/// The recordings' folder, beside the journal.
pub const FOLDER: &str = "recordings";
/// The extension of a recording's file name.
pub const EXTENSION: &str = "recording";
/// The key of a line's number.
const NUMBER: &str = "~";
/// The longest line: a turn has up to 256 events, of a few kilobytes each.
const LINE_MAX: usize = 8 * 1024 * 1024;
/// The largest file: hours of a cluster with three nodes.
const FILE_MAX: u64 = 64 * 1024 * 1024;

/// Why a recording cannot be read.
#[derive(Debug, Error)]
pub enum RecordingError {
    /// The file cannot be opened or read.
    #[error("cannot read {}", .0.display())]
    Unreadable(PathBuf, #[source] std::io::Error),
    /// The file is not a recording.
    #[error("{} is no recording of defib: {why}", file.display())]
    Foreign {
        /// The file.
        file: PathBuf,
        /// The reason.
        why: String,
    },
    /// A newer program wrote it.
    #[error("{} has format {format}; this defib reads {FORMAT}: take the one that wrote it", file.display())]
    Newer {
        /// The file.
        file: PathBuf,
        /// Its format.
        format: u64,
    },
    /// A line is damaged.
    #[error("{}:{line}: {why}", file.display())]
    Damaged {
        /// The file.
        file: PathBuf,
        /// The line, from 1.
        line: usize,
        /// The problem.
        why: String,
    },
    /// It is longer than any recording that defib writes.
    #[error("{} is longer than {} MiB, the longest that is written", .0.display(), FILE_MAX / 1024 / 1024)]
    TooLong(PathBuf),
}

/// The beginning of a recording: everything that a fresh engine needs to start.
#[derive(Clone, Debug, PartialEq)]
pub struct Header {
    /// The program's version.
    pub program: String,
    /// The cluster was a model, played by `defib rehearse`.
    pub model: bool,
    /// The cluster.
    pub cluster: String,
    /// The incident that started the recording.
    pub incident: String,
    /// When the incident opened.
    pub opened: ClockReading,
    /// The time of the first turn.
    pub begins: ClockReading,
    /// The program started at that time, too, so nothing is missing before it.
    pub from_start: bool,
    /// The mode: whether defib may act.
    pub mode: OperatingMode,
    /// The cluster's settings.
    pub settings: Cluster,
    /// The network check addresses.
    pub canaries: Vec<String>,
    /// The text of each playbook with its name, in order.
    pub playbooks: Vec<(String, String)>,
    /// The reservations, pauses and routes at the beginning.
    pub saved: Memory,
}

/// The settings of the cluster, and the limits that all clusters share.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// The cluster's own settings.
    pub own: ClusterSettings,
    /// How often disruptive actions may run, for all clusters together.
    pub disruptive: DisruptionLimits,
}

/// [`SavedState`], with a comparison.
#[derive(Clone, Debug, Default)]
pub struct Memory(pub SavedState);

impl PartialEq for Cluster {
    fn eq(&self, other: &Cluster) -> bool {
        self.put() == other.put()
    }
}

impl PartialEq for Memory {
    fn eq(&self, other: &Memory) -> bool {
        self.0.put() == other.0.put()
    }
}

/// The engine's input in one turn.
#[derive(Clone, Debug, PartialEq)]
pub struct Turn {
    /// The monotonic and the wall-clock time.
    pub now: ClockReading,
    /// The events, in order.
    pub events: Vec<EngineEvent>,
}

/// A batch that the engine wrote in the turn before.
#[derive(Clone, Debug, PartialEq)]
pub struct Wrote {
    /// The monotonic and the wall-clock time.
    pub now: ClockReading,
    /// The batch's number, which the journal's answer repeats.
    pub batch: u64,
    /// Its records, as the journal stores them.
    pub records: Vec<Told>,
    /// Its intents.
    pub steps: Vec<Intended>,
}

/// One record as the journal stores it, with keys that this program does not know.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Told {
    /// Its kind.
    pub kind: String,
    /// Its body.
    pub body: Value,
}

impl From<&Body> for Told {
    fn from(body: &Body) -> Told {
        let (kind, body) = body.columns().unwrap_or_default();
        Told { kind, body }
    }
}

/// One step that was reserved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Intended {
    /// Its id.
    pub step: String,
    /// Its run.
    pub run: String,
    /// The playbook.
    pub playbook: String,
    /// The node.
    pub node: String,
    /// The action in words.
    pub action: String,
}

/// One line.
#[derive(Clone, Debug, PartialEq)]
pub enum Line {
    /// The first line.
    Header(Box<Header>),
    /// The engine's input.
    Turn(Turn),
    /// The engine's output.
    Wrote(Wrote),
    /// The last line: why the recording ends.
    End(String),
}

fields! {
    Turn { now: "now", events: "events" }
    Wrote { now: "now", batch: "batch", records: "records", steps: "steps" }
    Told { kind: "kind", body: "body" }
    Intended {
        step: "step",
        run: "run",
        playbook: "playbook",
        node: "node",
        action: "action",
    }
}

impl Shape for Value {
    fn put(&self) -> Value {
        self.clone()
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        Ok(value.clone())
    }
}

/// Both parts are one object, because older recordings had the limit among the cluster's settings.
impl Shape for Cluster {
    fn put(&self) -> Value {
        let mut value = self.own.put();
        if let Value::Object(map) = &mut value {
            map.insert("disruptive".to_owned(), self.disruptive.put());
        }
        value
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        Ok(Cluster { own: Shape::take(value)?, disruptive: field(value, "disruptive")? })
    }
}

impl Shape for Memory {
    fn put(&self) -> Value {
        self.0.put()
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        Shape::take(value).map(Memory)
    }
}

fields! {
    Header {
        program: "program",
        model: "model",
        cluster: "cluster",
        incident: "incident",
        opened: "opened",
        begins: "begins",
        from_start: "from_start",
        mode: "mode",
        settings: "settings",
        canaries: "canaries",
        playbooks: "playbooks",
        saved: "saved",
    }
}

impl Line {
    /// The line as it is in the file, with its line feed.
    #[must_use]
    pub fn write(&self) -> Vec<u8> {
        sealed(&self.put())
    }

    fn put(&self) -> Value {
        match self {
            Line::Header(header) => {
                let mut value = header.put();
                if let Value::Object(map) = &mut value {
                    map.insert("format".to_owned(), FORMAT.put());
                }
                value
            }
            Line::Turn(turn) => one("turn", turn.put()),
            Line::Wrote(wrote) => one("wrote", wrote.put()),
            Line::End(why) => one("end", why.put()),
        }
    }

    /// Reads a line after the first, without its line feed.
    fn read(line: &[u8]) -> Result<Line, String> {
        let value = value(line)?;
        let Value::Object(map) = &value else { return Err("not an object".to_owned()) };
        let line = match map.iter().next().map(|(name, body)| (name.as_str(), body)) {
            Some(("turn", body)) => Turn::take(body).map(Line::Turn),
            Some(("wrote", body)) => Wrote::take(body).map(Line::Wrote),
            Some(("end", body)) => String::take(body).map(Line::End),
            _ => Err(Misshapen::new("neither a turn, nor what was written, nor the end")),
        };
        line.map_err(|error| error.to_string())
    }
}

/// A value as a line, with its checksum and its line feed. The buffer is exactly as long as the line, because thousands
/// of lines stay in memory.
fn sealed(value: &Value) -> Vec<u8> {
    let text = value.to_string();
    [checksum(text.as_bytes()).as_bytes(), b" ", text.as_bytes(), b"\n"].concat()
}

/// The same with the line's number, which shows a line that is missing, doubled or moved. Its key is sorted last,
/// because the first key says what kind of line it is.
fn numbered(mut value: Value, number: u64) -> Vec<u8> {
    if let Value::Object(map) = &mut value {
        map.insert(NUMBER.to_owned(), number.into());
    }
    sealed(&value)
}

/// The number at the end of a line, without its line feed. Older recordings have none.
fn number(line: &[u8]) -> Option<u64> {
    let (_, number) = std::str::from_utf8(line).ok()?.strip_suffix('}')?.rsplit_once(&format!(",\"{NUMBER}\":"))?;
    number.parse().ok()
}

fn one(name: &str, value: Value) -> Value {
    Value::Object(Map::from_iter([(name.to_owned(), value)]))
}

/// The value after a line's checksum, if the checksum is right.
fn value(line: &[u8]) -> Result<Value, String> {
    let text = std::str::from_utf8(line).map_err(|error| format!("not UTF-8 at byte {}", error.valid_up_to()))?;
    let (sum, text) = text.split_once(' ').ok_or("no checksum")?;
    if sum != checksum(text.as_bytes()) {
        return Err("its checksum does not fit: the line is damaged".to_owned());
    }
    serde_json::from_str(text).map_err(|error| format!("not JSON: {error}"))
}

/// The first 64 bits of SHA-256, in hex. It protects against damage, not against an attacker.
fn checksum(bytes: &[u8]) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
    digest.as_ref().iter().take(8).map(|byte| format!("{byte:02x}")).collect()
}
