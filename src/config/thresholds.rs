//! `thresholds:`: overrides for the thresholds and delays of findings (docs/reference/findings.md). File-wide values
//! apply to all clusters; a cluster's own value takes precedence.
//!
//! ```yaml
//! thresholds:
//!   etcd-slow-disk: { fsync-from: 50ms, opens-after: 2m }
//! ```

use std::time::Duration;

use defib_engine::diagnosis::{self, DiagnosisRule};
use defib_engine::finding::threshold::{
    CLOSES_AFTER_KEY, MAX_DEBOUNCE_DURATION, OPENS_AFTER_KEY, Threshold, ThresholdOverrides, ThresholdUnit,
};
use defib_engine::time::HumanDuration;
use defib_engine::time::debounce::DebounceTiming;
use defib_formats::yaml::{YamlNode, YamlReader, quote_value, suggest_or_list_candidates};

/// Parses overrides on top of `defaults`. Invalid values are omitted and reported to `reader`.
pub(super) fn parse_thresholds(
    reader: &YamlReader<'_>,
    node: &YamlNode,
    defaults: &ThresholdOverrides,
) -> ThresholdOverrides {
    let mut thresholds = defaults.clone();
    let findings: Vec<&'static str> = diagnosis::ALL_RULES.iter().map(|rule| rule.name).collect();
    let Some(map) = reader.read_map(node, "thresholds", &findings) else { return thresholds };
    for rule in diagnosis::ALL_RULES {
        let Some(node) = map.get(rule.name) else { continue };
        let keys: Vec<&'static str> = threshold_keys(rule).collect();
        let Some(map) = reader.read_map(node, "a finding", &keys) else { continue };
        for key in keys {
            let Some(node) = map.get(key) else { continue };
            let Some(text) = reader.read_text(node, key) else { continue };
            if let Err(problem) = override_threshold(&mut thresholds, rule, key, text) {
                reader.report_error(node.position, problem);
            }
        }
        for conflict in thresholds.threshold_order_violations(rule.thresholds) {
            reader.report_error(node.position, format!("{}: {conflict}", rule.name));
        }
    }
    thresholds
}

/// Returns the keys that can be set for a finding.
pub(super) fn threshold_keys(rule: &DiagnosisRule) -> impl Iterator<Item = &'static str> {
    rule.thresholds.iter().map(|threshold| threshold.name).chain([OPENS_AFTER_KEY, CLOSES_AFTER_KEY])
}

/// Sets one threshold or delay of a finding from its text.
///
/// # Errors
/// A description of the error. Does not check the value against the finding's other thresholds.
pub fn override_threshold(
    thresholds: &mut ThresholdOverrides,
    rule: &'static DiagnosisRule,
    key: &str,
    text: &str,
) -> Result<(), String> {
    if let Some(threshold) = rule.thresholds.iter().copied().find(|threshold| threshold.name == key) {
        thresholds.set(threshold, parse_threshold(threshold, text)?);
        return Ok(());
    }
    let timing = thresholds.debounce_timing(rule.name, rule.debounce_timing);
    let timing = match key {
        OPENS_AFTER_KEY => DebounceTiming { open_after: parse_delay(rule, key, text)?, ..timing },
        CLOSES_AFTER_KEY => DebounceTiming { close_after: parse_delay(rule, key, text)?, ..timing },
        unknown => {
            let known: Vec<&str> = threshold_keys(rule).collect();
            let hint = suggest_or_list_candidates(unknown, &known, "expected one of");
            return Err(format!("finding {} has no threshold {}; {hint}", rule.name, quote_value(unknown)));
        }
    };
    thresholds.set_debounce_timing(rule.name, timing);
    Ok(())
}

fn parse_threshold(threshold: &Threshold, text: &str) -> Result<f64, String> {
    let Threshold { finding_name: finding, name, unit, min, max, .. } = threshold;
    let (expected, value) = match unit {
        ThresholdUnit::Seconds => {
            ("a duration such as 500ms or 7d", parse_duration(text).map(|time| time.as_secs_f64()))
        }
        ThresholdUnit::Count => ("a non-negative integer", text.parse::<u32>().ok().map(f64::from)),
        _ => ("a number", text.parse().ok().filter(|value: &f64| value.is_finite())),
    };
    let value = value
        .ok_or_else(|| format!("invalid value {} for `{finding}.{name}`; expected {expected}", quote_value(text)))?;
    if !(*min..=*max).contains(&value) {
        let min = threshold.format_value(*min);
        let max = threshold.format_value(*max);
        return Err(format!(
            "invalid value {} for `{finding}.{name}`; expected a value from {min} to {max}",
            quote_value(text)
        ));
    }
    Ok(value)
}

fn parse_delay(rule: &DiagnosisRule, key: &str, text: &str) -> Result<Duration, String> {
    let expected = format!("a duration from 0s to {}", HumanDuration(MAX_DEBOUNCE_DURATION));
    match parse_duration(text) {
        Some(delay) if delay <= MAX_DEBOUNCE_DURATION => Ok(delay),
        _ => Err(format!("invalid value {} for `{}.{key}`; expected {expected}", quote_value(text), rule.name)),
    }
}

fn parse_duration(text: &str) -> Option<Duration> {
    humantime::parse_duration(text).ok()
}
