//! Quantities with the same syntax in every file: durations, and counts per duration.
//!
//! A `label` names the setting in error messages.

use std::time::Duration;

use defib_engine::safety::rate_limit::RateLimit;

use super::reader::{YamlReader, quote_if_yaml_key};
use super::tree::{SourcePosition, YamlNode};

/// The longest duration that is accepted.
const MAX_DURATION: Duration = Duration::from_secs(30 * 24 * 60 * 60);
/// The maximum count. More runs in one window would be no limit.
const MAX_RATE_LIMIT_COUNT: u32 = 1_000;

/// The JSON Schema pattern of a humantime duration: `20s`, `5m`, `1h 30m`.
pub const DURATION_PATTERN: &str = "^ *([0-9]+ *(nsec|ns|usec|us|msec|ms|seconds|second|secs|sec|s|minutes|minute|mins|min|m|hours|\
                        hour|hrs|hr|h|days|day|d|weeks|week|wks|wk|w|months|month|M|years|year|yrs|yr|y) *)+$";
/// The JSON Schema pattern of a rate limit: `2 per 1h`.
pub const RATE_LIMIT_PATTERN: &str = "^ *[0-9]+ +per +.+$";
/// The JSON Schema pattern of a name; see [`YamlReader::read_name`].
pub const CONFIG_NAME_PATTERN: &str = "^[a-z0-9.-]{1,63}$";

impl YamlReader<'_> {
    /// Parses a duration such as `20s`.
    pub fn read_duration(&self, node: &YamlNode, label: &str) -> Option<Duration> {
        self.parse_duration(node.position, self.read_text(node, label)?, label)
    }

    /// Parses a duration of at least a millisecond, which is the engine's smallest unit.
    pub fn parse_duration(&self, position: SourcePosition, text: &str, label: &str) -> Option<Duration> {
        let Ok(duration) = humantime::parse_duration(text) else {
            self.report_invalid_value(position, text, label, "a duration such as 20s, 5m or 1h 30m");
            return None;
        };
        if duration.as_millis() == 0 || duration > MAX_DURATION {
            self.report_invalid_value(position, text, label, "a duration from 1ms to 30 days");
            return None;
        }
        Some(duration)
    }

    /// Parses a count per duration, such as `2 per 1h`.
    pub fn read_rate_limit(&self, node: &YamlNode, label: &str) -> Option<RateLimit> {
        let text = self.read_text(node, label)?;
        let parts = text.split_once(" per ").and_then(|(count, window)| Some((count.trim().parse().ok()?, window)));
        let Some((count, window)) = parts else {
            self.report_invalid_value(node.position, text, label, "a rate limit such as 2 per 1h");
            return None;
        };
        if !(1..=MAX_RATE_LIMIT_COUNT).contains(&count) {
            self.report_error(
                node.position,
                format!("invalid count {count} for {}; expected 1 to {MAX_RATE_LIMIT_COUNT}", quote_if_yaml_key(label)),
            );
            return None;
        }
        Some(RateLimit { max_runs: count, window: self.parse_duration(node.position, window, label)? })
    }
}
