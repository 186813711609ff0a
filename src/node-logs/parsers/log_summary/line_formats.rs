//! Splits a log line into its time, level and message: klog, JSON, logfmt, a level word before the text, or plain text.

use defib_engine::observation::LogLevel;
use serde_json::{Map, Value};

use super::NodeClock;
use crate::parsers::apiserver_exit_reason::parse_cri_line;
use crate::parsers::apiserver_pod_errors::split_leading_quoted_string;
use crate::parsers::fatal_line::parse_any_fatal_error;
use crate::parsers::klog::parse_klog_header_time;
use crate::parsers::log_time::parse_rfc3339_ms;

/// The JSON fields that add nothing to a quote.
const OMITTED_FIELDS: &str =
    "level ts time caller logger msg error err stacktrace errorVerbose component v expected-duration prefix";

pub(super) struct ParsedLine {
    pub(super) at_ms: Option<i64>,
    /// `None` for plain text.
    pub(super) level: Option<LogLevel>,
    pub(super) text: LineText,
}

pub(super) struct LineText {
    /// What a quote shows.
    pub(super) full: String,
    /// The message and the error. The other fields hold keys, names and arguments, which can contain any word.
    pub(super) statement: String,
}

impl LineText {
    fn without_fields(text: String) -> LineText {
        LineText { statement: text.clone(), full: text }
    }
}

/// Removes the prefix of the container runtime, the journal or Talos's `Dmesg`, and returns its time.
pub(super) fn split_timestamp_prefix(line: &str) -> (Option<i64>, &str) {
    let dmesg = || {
        let (head, message) = line.split_once("]: ")?;
        Some((parse_rfc3339_ms(head.split_once(": [")?.1)?, message))
    };
    // `journalctl -o short-unix` prints `SECONDS.MICROSECONDS HOST PROGRAM[PID]: MESSAGE`.
    let journal = || {
        let (seconds, rest) = line.split_once('.').filter(|(seconds, _)| seconds.len() == 10)?;
        Some((seconds.parse::<i64>().ok()? * 1_000 + rest.get(..3)?.parse::<i64>().ok()?, rest.split_once(": ")?.1))
    };
    match parse_cri_line(line).or_else(journal).or_else(dmesg) {
        Some((at_ms, message)) => (Some(at_ms), message),
        None => (None, line),
    }
}

pub(super) fn parse_line(line: &str, clock: NodeClock) -> ParsedLine {
    if let Some(parsed) = parse_json(line) {
        return parsed;
    }
    let parsed = parse_klog(line, clock).or_else(|| parse_logfmt(line)).unwrap_or_else(|| parse_text(line));
    match parse_any_fatal_error(line) {
        Some(text) if parsed.level != Some(LogLevel::Fatal) => {
            let text = if parsed.level.is_none() { parsed.text } else { LineText::without_fields(text) };
            ParsedLine { at_ms: parsed.at_ms, level: Some(LogLevel::Fatal), text }
        }
        _ => parsed,
    }
}

fn parse_level(name: &str) -> Option<LogLevel> {
    Some(match name.to_ascii_lowercase().as_str() {
        "f" | "c" | "fatal" | "fata" | "panic" | "dpanic" | "emerg" => LogLevel::Fatal,
        "e" | "error" | "erro" | "alert" => LogLevel::Error,
        "w" | "warn" | "warning" => LogLevel::Warning,
        "i" | "n" | "info" | "notice" | "debug" => LogLevel::Info,
        _ => return None,
    })
}

fn parse_json(line: &str) -> Option<ParsedLine> {
    let fields: Map<String, Value> = serde_json::from_str(line).ok()?;
    let text_of = |key: &str| fields.get(key).and_then(Value::as_str);
    let message = text_of("msg")?.trim();
    let level = match text_of("level") {
        Some(name) => parse_level(name),
        None if message == "command failed" => Some(LogLevel::Fatal),
        // In the JSON format of Kubernetes, only informational lines have a verbosity.
        None if fields.contains_key("v") => Some(LogLevel::Info),
        None => Some(LogLevel::Error),
    };
    #[expect(clippy::cast_possible_truncation, reason = "a float cast saturates, and any timestamp is acceptable")]
    let unix_ms = fields.get("ts").and_then(Value::as_f64).map(|ms| ms as i64);
    let at_ms = text_of("ts").or(text_of("time")).and_then(parse_rfc3339_ms).or(unix_ms);
    Some(ParsedLine { at_ms, level, text: join_fields(message, &fields) })
}

/// Returns the message with its error, or with its other fields if it has no error.
fn join_fields(message: &str, fields: &Map<String, Value>) -> LineText {
    let format_value = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    if let Some(error) = fields.get("error").or(fields.get("err")) {
        let subject = ["controller", "path", "volume"].into_iter().find_map(|key| fields.get(key)?.as_str());
        let subject = subject.map(|subject| format!(" ({subject})")).unwrap_or_default();
        let error = format_value(error);
        return LineText { full: format!("{message}{subject}: {error}"), statement: format!("{message}: {error}") };
    }
    let details = fields.iter().filter(|(key, _)| !OMITTED_FIELDS.split(' ').any(|omitted| omitted == *key));
    let full = details.fold(message.to_owned(), |text, (key, value)| format!("{text} {key}={}", format_value(value)));
    let reason = fields.get("reason").map(|reason| format!(": {}", format_value(reason))).unwrap_or_default();
    LineText { full, statement: format!("{message}{reason}") }
}

fn parse_klog(line: &str, clock: NodeClock) -> Option<ParsedLine> {
    let at_ms = parse_klog_header_time(line, clock.now_ms)? - clock.utc_offset_ms;
    let text = unquote_message(line.split_once("] ")?.1);
    Some(ParsedLine { at_ms: Some(at_ms), level: parse_level(line.get(..1)?), text })
}

fn parse_logfmt(line: &str) -> Option<ParsedLine> {
    let (head, message) = line.split_once(" msg=")?;
    let value_of = |key| head.split(' ').find_map(|pair| pair.strip_prefix(key)).map(|value| value.trim_matches('"'));
    let level = Some(parse_level(value_of("level=")?)?);
    Some(ParsedLine { at_ms: value_of("time=").and_then(parse_rfc3339_ms), level, text: unquote_message(message) })
}

/// Turns `"MESSAGE" err="ERROR" …` into `MESSAGE: ERROR`.
fn unquote_message(text: &str) -> LineText {
    let Some((message, fields)) = split_leading_quoted_string(text) else {
        return LineText::without_fields(text.to_owned());
    };
    let value_of = |key| Some(split_leading_quoted_string(fields.split_once(key)?.1)?.0);
    if let Some(error) = value_of(" err=").or_else(|| value_of(" error=")) {
        return LineText::without_fields(format!("{message}: {error}"));
    }
    // The kubelet has these names for the error of an event or a probe.
    let errors = [" reason=", " message=", " output="].into_iter().filter_map(value_of);
    LineText { full: format!("{message}{fields}"), statement: errors.fold(message, |text, error| text + ": " + &error) }
}

/// Parses `[DATE] [TIME] [LEVEL] MESSAGE [JSON]`, as written by Talos, kube-vip, HAProxy and etcd before 3.5.
fn parse_text(line: &str) -> ParsedLine {
    let mut level = None;
    let mut rest = line;
    while let Some((word, after)) = rest.split_once([' ', '\t']) {
        let is_header = word == "[talos]" || word.chars().all(|c| c.is_ascii_digit() || "-/:.TZ()[]|".contains(c));
        let name = word.trim_matches(|c: char| !c.is_alphabetic());
        match parse_level(name) {
            Some(parsed) if level.is_none() && name.chars().all(char::is_uppercase) => level = Some(parsed),
            _ if is_header => {}
            _ => break,
        }
        rest = after;
    }
    let with_fields = rest.find("{\"").and_then(|start| {
        let (message, fields) = rest.split_at(start);
        Some(join_fields(message.trim_end(), &serde_json::from_str(fields).ok()?))
    });
    ParsedLine { at_ms: None, level, text: with_fields.unwrap_or_else(|| LineText::without_fields(rest.to_owned())) }
}
