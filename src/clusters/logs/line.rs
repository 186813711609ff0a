//! One line: from what Talos sends to what defib keeps.
//!
//! Talos sends a JSON object with `msg`, `talos-level` and `talos-time`. A service's line also has `talos-service` and
//! the service's own fields. The kernel's line has `facility`, `priority`, `seq` and `clock` instead.

use std::fmt::{self, Write};
use std::net::IpAddr;
use std::time::UNIX_EPOCH;

use defib_base::{sanitize, wall_clock};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The most bytes that are kept of a line's text.
pub(super) const TEXT_MAX: usize = 4_096;
/// The same for the name of a service, a level or a facility.
const WORD_MAX: usize = 32;
/// If a line came this much later or earlier than it was written, people see both times.
const DIFFERS_MS: u64 = 60_000;

/// One received line. All its texts are single lines without invisible characters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    /// When it came, Unix milliseconds by defib's clock.
    pub at_ms: i64,
    /// The address from which it came.
    pub from: IpAddr,
    /// That address is a VIP. The line counts for the node that held it, as far as defib knew.
    #[serde(default, skip_serializing_if = "is_default")]
    pub from_vip: bool,
    /// When it was written, Unix milliseconds by the sender's word.
    #[serde(default, skip_serializing_if = "is_default")]
    pub written_ms: Option<i64>,
    /// The service that wrote it, or `kernel`.
    pub service: String,
    /// `debug`, `info`, `warn` or `error`, by the sender's word.
    pub level: String,
    /// Its message, and then its other fields as `name=value`.
    pub text: String,
    /// What only a line of the kernel's log has.
    #[serde(default, skip_serializing_if = "is_default")]
    pub kernel: Option<Kernel>,
    /// How many lines of this node defib has dropped since the line before.
    #[serde(default, skip_serializing_if = "is_default")]
    pub dropped: u64,
}

/// The place of a line in the kernel's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kernel {
    /// `kern` for the kernel's own lines, `user` for those of Talos.
    pub facility: String,
    /// Its number since the boot.
    pub seq: u64,
}

/// The two parts of a node's log. Each has files of its own, so a talkative service displaces no line of the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stream {
    /// The kernel's log.
    Kernel,
    /// The logs of all services.
    Services,
}

impl Stream {
    /// Both.
    pub const ALL: [Stream; 2] = [Stream::Kernel, Stream::Services];

    pub(super) fn name(self) -> &'static str {
        match self {
            Stream::Kernel => "kernel",
            Stream::Services => "services",
        }
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Line {
    /// Reads what a sender wrote; `None`: it is no JSON object with a `msg`.
    pub(super) fn of(sent: &[u8], from: IpAddr, at_ms: i64) -> Option<Line> {
        let mut fields: Map<String, Value> = serde_json::from_slice(sent).ok()?;
        let mut take = |name: &str| match fields.remove(name) {
            Some(Value::String(text)) => Some(text),
            _ => None,
        };
        let mut text = take("msg")?.trim_end().to_owned();
        let (level, time, service) = (take("talos-level"), take("talos-time"), take("talos-service"));
        let facility = if service.is_none() { take("facility") } else { None };
        let kernel = facility.map(|facility| {
            let [seq, ..] = ["seq", "clock", "priority"].map(|name| fields.remove(name));
            Kernel { facility: tame(&facility, WORD_MAX), seq: seq.and_then(|seq| seq.as_u64()).unwrap_or(0) }
        });
        for (name, value) in &fields {
            // Writing to a string cannot fail.
            let _ = write!(text, " {name}={value}");
        }
        let service = if kernel.is_some() { "kernel" } else { service.as_deref().unwrap_or("-") };
        let written = time.and_then(|time| humantime::parse_rfc3339_weak(&time).ok()?.duration_since(UNIX_EPOCH).ok());
        Some(Line {
            at_ms,
            from,
            from_vip: false,
            written_ms: written.and_then(|since| i64::try_from(since.as_millis()).ok()),
            service: tame(service, WORD_MAX),
            level: tame(level.as_deref().unwrap_or("-"), WORD_MAX),
            text: tame(&text, TEXT_MAX),
            kernel,
            dropped: 0,
        })
    }

    pub(super) fn stream(&self) -> Stream {
        if self.kernel.is_some() { Stream::Kernel } else { Stream::Services }
    }

    /// Its form in a file, with the line feed.
    pub(super) fn stored(&self) -> Vec<u8> {
        let mut bytes = serde_json::to_vec(self).unwrap_or_default();
        bytes.push(b'\n');
        bytes
    }

    /// When it was written, and never later than it came.
    #[must_use]
    pub fn happened_ms(&self) -> i64 {
        self.written_ms.map_or(self.at_ms, |written_ms| written_ms.min(self.at_ms))
    }

    /// Whether its service, level or text contains these letters, in capitals or not.
    #[must_use]
    pub fn has(&self, letters: &str) -> bool {
        letters.is_empty()
            || format!("{} {}: {}", self.service, self.level, self.text)
                .to_lowercase()
                .contains(&letters.to_lowercase())
    }
}

/// `2026-12-22T10:13:19Z kubelet warn: Failed to ensure lease exists`, with defib's remarks in brackets after the time.
impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", wall_clock::format_date_time(self.at_ms))?;
        if self.dropped > 0 {
            write!(f, "[defib dropped {} before this line] ", self.dropped)?;
        }
        if self.from_vip {
            write!(f, "[from the VIP] ")?;
        }
        if let Some(written_ms) = self.written_ms.filter(|ms| ms.abs_diff(self.at_ms) > DIFFERS_MS) {
            write!(f, "[written {}] ", wall_clock::format_date_time(written_ms))?;
        }
        write!(f, "{} {}: {}", self.service, self.level, self.text)
    }
}

/// One line without colour codes, with invisible characters escaped, cut after `bytes_max`.
fn tame(mut rest: &str, bytes_max: usize) -> String {
    let mut text = String::new();
    while let Some(letter) = rest.chars().next() {
        let code =
            rest.strip_prefix("\x1b[").map(|code| code.trim_start_matches(|c: char| c.is_ascii_digit() || c == ';'));
        if let Some(after) = code.and_then(|code| code.strip_prefix('m')) {
            rest = after;
            continue;
        }
        if text.len() >= bytes_max {
            text.push('…');
            break;
        }
        // Writing to a string cannot fail.
        let _ = sanitize::write_escaped(&mut text, if matches!(letter, '\n' | '\t') { ' ' } else { letter });
        rest = &rest[letter.len_utf8()..];
    }
    text
}
