//! Parses a Talos log line into the form that defib stores.
//!
//! Talos sends a JSON object with `msg`, `talos-level` and `talos-time`. A service's line also has `talos-service` and
//! the service's own fields. The kernel's line has `facility`, `priority`, `seq` and `clock` instead.

use std::fmt::{self, Write};
use std::net::IpAddr;
use std::time::UNIX_EPOCH;

use defib_formats::sanitize;
use defib_system::wall_clock;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// Maximum stored size of a line's text, in bytes.
pub(super) const MAX_TEXT_BYTES: usize = 4_096;
/// Maximum stored size of a service, level or facility name, in bytes.
const MAX_NAME_BYTES: usize = 32;
/// Both timestamps are displayed if the arrival time and the sender's timestamp differ by more than this.
const TIMESTAMP_SKEW_MS: u64 = 60_000;

/// A received log line. Its strings contain no line breaks or invisible characters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    /// Arrival time in Unix milliseconds, by defib's clock.
    #[serde(rename = "at_ms")]
    pub received_at_ms: i64,
    /// Source address.
    #[serde(rename = "from")]
    pub source_ip: IpAddr,
    /// Whether the source address is a VIP. If so, the line is attributed to the last known VIP holder.
    #[serde(default, skip_serializing_if = "is_default")]
    #[serde(rename = "from_vip")]
    pub is_from_vip: bool,
    /// The sender's timestamp in Unix milliseconds. Not verified.
    #[serde(default, skip_serializing_if = "is_default")]
    #[serde(rename = "written_ms")]
    pub sender_timestamp_ms: Option<i64>,
    /// The service that wrote it, or `kernel`.
    pub service: String,
    /// `debug`, `info`, `warn` or `error`, as reported by the sender.
    pub level: String,
    /// The message, followed by the other fields as `name=value`.
    pub text: String,
    /// Set only for kernel log lines.
    #[serde(default, skip_serializing_if = "is_default")]
    #[serde(rename = "kernel")]
    pub kernel_fields: Option<KernelLogFields>,
    /// Number of this node's lines that defib dropped since the previous stored line.
    #[serde(default, skip_serializing_if = "is_default")]
    #[serde(rename = "dropped")]
    pub dropped_line_count: u64,
}

/// The fields that only kernel log lines have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KernelLogFields {
    /// `kern` for the kernel's own lines, `user` for those of Talos.
    pub facility: String,
    /// Sequence number since boot.
    pub seq: u64,
}

/// The two streams of a node's log. Each has its own files, so a noisy service cannot evict kernel lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogStream {
    Kernel,
    Services,
}

impl LogStream {
    pub const ALL: [LogStream; 2] = [LogStream::Kernel, LogStream::Services];

    pub(super) fn name(self) -> &'static str {
        match self {
            LogStream::Kernel => "kernel",
            LogStream::Services => "services",
        }
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl LogLine {
    /// Parses a received line. Returns `None` unless it is a JSON object with a `msg`.
    pub(super) fn parse(raw: &[u8], source_ip: IpAddr, received_at_ms: i64) -> Option<LogLine> {
        let mut fields: Map<String, Value> = serde_json::from_slice(raw).ok()?;
        let mut take_string = |name: &str| match fields.remove(name) {
            Some(Value::String(text)) => Some(text),
            _ => None,
        };
        let mut text = take_string("msg")?.trim_end().to_owned();
        let level = take_string("talos-level");
        let time = take_string("talos-time");
        let service = take_string("talos-service");
        let facility = if service.is_none() { take_string("facility") } else { None };
        let kernel_fields = facility.map(|facility| {
            let seq = fields.remove("seq");
            fields.remove("clock");
            fields.remove("priority");
            KernelLogFields {
                facility: sanitize(&facility, MAX_NAME_BYTES),
                seq: seq.and_then(|seq| seq.as_u64()).unwrap_or(0),
            }
        });
        for (name, value) in &fields {
            // Writing to a string cannot fail.
            let _ = write!(text, " {name}={value}");
        }
        let service = if kernel_fields.is_some() { "kernel" } else { service.as_deref().unwrap_or("-") };
        let sender_timestamp =
            time.and_then(|time| humantime::parse_rfc3339_weak(&time).ok()?.duration_since(UNIX_EPOCH).ok());
        Some(LogLine {
            received_at_ms,
            source_ip,
            is_from_vip: false,
            sender_timestamp_ms: sender_timestamp.and_then(|since_epoch| i64::try_from(since_epoch.as_millis()).ok()),
            service: sanitize(service, MAX_NAME_BYTES),
            level: sanitize(level.as_deref().unwrap_or("-"), MAX_NAME_BYTES),
            text: sanitize(&text, MAX_TEXT_BYTES),
            kernel_fields,
            dropped_line_count: 0,
        })
    }

    pub(super) fn stream(&self) -> LogStream {
        if self.kernel_fields.is_some() { LogStream::Kernel } else { LogStream::Services }
    }

    /// Serializes the line for storage, including the trailing newline.
    pub(super) fn to_json_line(&self) -> Vec<u8> {
        let mut bytes = serde_json::to_vec(self).unwrap_or_default();
        bytes.push(b'\n');
        bytes
    }

    /// Returns the sender's timestamp, capped at the arrival time.
    pub fn event_time_ms(&self) -> i64 {
        self.sender_timestamp_ms.map_or(self.received_at_ms, |written_ms| written_ms.min(self.received_at_ms))
    }

    /// Returns whether the service, level or text contains `needle`, ignoring case.
    pub fn contains_ignore_case(&self, needle: &str) -> bool {
        needle.is_empty()
            || format!("{} {}: {}", self.service, self.level, self.text).to_lowercase().contains(&needle.to_lowercase())
    }
}

/// `2026-12-22T10:13:19Z kubelet warn: Failed to ensure lease exists`, with defib's remarks in brackets after the time.
impl fmt::Display for LogLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", wall_clock::format_utc_date_time(self.received_at_ms))?;
        if self.dropped_line_count > 0 {
            write!(f, "[earlier lines dropped by defib: {}] ", self.dropped_line_count)?;
        }
        if self.is_from_vip {
            write!(f, "[from the VIP] ")?;
        }
        if let Some(written_ms) = self.sender_timestamp_ms
            && written_ms.abs_diff(self.received_at_ms) > TIMESTAMP_SKEW_MS
        {
            write!(f, "[written {}] ", wall_clock::format_utc_date_time(written_ms))?;
        }
        write!(f, "{} {}: {}", self.service, self.level, self.text)
    }
}

/// Strips ANSI color codes and line breaks, escapes invisible characters, and truncates after `max_bytes`.
fn sanitize(mut rest: &str, max_bytes: usize) -> String {
    let mut text = String::new();
    while let Some(character) = rest.chars().next() {
        let code =
            rest.strip_prefix("\x1b[").map(|code| code.trim_start_matches(|c: char| c.is_ascii_digit() || c == ';'));
        if let Some(after) = code.and_then(|code| code.strip_prefix('m')) {
            rest = after;
            continue;
        }
        if text.len() >= max_bytes {
            text.push('…');
            break;
        }
        // Writing to a string cannot fail.
        let _ = sanitize::write_escaped_char(&mut text, if matches!(character, '\n' | '\t') { ' ' } else { character });
        rest = &rest[character.len_utf8()..];
    }
    text
}
