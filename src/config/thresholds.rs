//! `thresholds:`: changed thresholds and waits of findings (docs/reference/findings.md). The file has values for all
//! clusters; a cluster's own value overrides them.
//!
//! ```yaml
//! thresholds:
//!   etcd-slow-disk: { fsync-from: 50ms, opens-after: 2m }
//! ```

use std::time::Duration;

use defib_base::yaml::{YamlNode, YamlReader, quote_value, suggest_or_list};
use defib_engine::debounce::DebounceTiming;
use defib_engine::diagnosis::{self, DiagnosisRule};
use defib_engine::threshold::{CLOSES_AFTER, MAX_DEBOUNCE, OPENS_AFTER, Threshold, ThresholdOverrides, ThresholdUnit};
use defib_engine::time::HumanDuration;

/// Reads the changes to `usual`. Values that cannot be read are left out, and reported to `walk`.
pub(super) fn read(walk: &YamlReader<'_>, node: &YamlNode, usual: &ThresholdOverrides) -> ThresholdOverrides {
    let mut thresholds = usual.clone();
    let findings: Vec<&'static str> = diagnosis::ALL_RULES.iter().map(|rule| rule.name).collect();
    let Some(map) = walk.map(node, "thresholds", &findings) else { return thresholds };
    for rule in diagnosis::ALL_RULES {
        let Some(node) = map.get(rule.name) else { continue };
        let keys: Vec<&'static str> = keys(rule).collect();
        let Some(map) = walk.map(node, "a finding", &keys) else { continue };
        for key in keys {
            let Some(node) = map.get(key) else { continue };
            let set = walk.text(node, key).map(|text| set(&mut thresholds, rule, key, text));
            if let Some(Err(problem)) = set {
                walk.error(node.position, problem);
            }
        }
        for misfit in thresholds.order_violations(rule.thresholds) {
            walk.error(node.position, format!("{}: {misfit}", rule.name));
        }
    }
    thresholds
}

/// The keys of a finding.
pub(super) fn keys(rule: &DiagnosisRule) -> impl Iterator<Item = &'static str> {
    rule.thresholds.iter().map(|threshold| threshold.name).chain([OPENS_AFTER, CLOSES_AFTER])
}

/// Sets one threshold or wait of a finding from its text.
///
/// # Errors
/// The mistake in words. Whether the value fits the finding's other thresholds is not checked here.
pub fn set(
    thresholds: &mut ThresholdOverrides,
    rule: &'static DiagnosisRule,
    key: &str,
    text: &str,
) -> Result<(), String> {
    if let Some(threshold) = rule.thresholds.iter().copied().find(|threshold| threshold.name == key) {
        thresholds.set(threshold, figure(threshold, text)?);
        return Ok(());
    }
    let timing = thresholds.timing(rule.name, rule.timing);
    let timing = match key {
        OPENS_AFTER => DebounceTiming { open_after: wait(rule, key, text)?, ..timing },
        CLOSES_AFTER => DebounceTiming { close_after: wait(rule, key, text)?, ..timing },
        other => {
            let known: Vec<&str> = keys(rule).collect();
            let hint = suggest_or_list(other, &known, "there are");
            return Err(format!("{} has no {}; {hint}", rule.name, quote_value(other)));
        }
    };
    thresholds.set_timing(rule.name, timing);
    Ok(())
}

fn figure(threshold: &Threshold, text: &str) -> Result<f64, String> {
    let Threshold { finding, name, unit, min: least, max: most, .. } = threshold;
    let (form, value) = match unit {
        ThresholdUnit::Time => ("a duration such as 500ms or 7d", duration(text).map(|time| time.as_secs_f64())),
        ThresholdUnit::Count => ("a whole number", text.parse::<u32>().ok().map(f64::from)),
        _ => ("a number", text.parse().ok().filter(|value: &f64| value.is_finite())),
    };
    let value = value.ok_or_else(|| format!("{finding}: {name} {} is not {form}", quote_value(text)))?;
    if !(*least..=*most).contains(&value) {
        let (least, most) = (threshold.format_value(*least), threshold.format_value(*most));
        return Err(format!("{finding}: {name} {} is not between {least} and {most}", quote_value(text)));
    }
    Ok(value)
}

fn wait(rule: &DiagnosisRule, key: &str, text: &str) -> Result<Duration, String> {
    let form = format!("a duration from 0s to {}", HumanDuration(MAX_DEBOUNCE));
    let wait = duration(text).filter(|wait| *wait <= MAX_DEBOUNCE);
    wait.ok_or_else(|| format!("{}: {key} {} is not {form}", rule.name, quote_value(text)))
}

fn duration(text: &str) -> Option<Duration> {
    humantime::parse_duration(text).ok()
}
