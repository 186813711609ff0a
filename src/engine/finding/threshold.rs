//! The thresholds of findings. Each has a default value, a unit and a source, and an operator may change it.
//!
//! A rule defines its own thresholds and reads them through the view, so a cluster's override applies wherever the
//! threshold is used. A finding's debounce times are also set here. The configuration syntax is in `config`.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use crate::time::HumanDuration;
use crate::time::debounce::DebounceTiming;

/// Describes the threshold to show next to a measured value. A finding stays open until the value falls below the clear
/// threshold, so that one is shown once the value is under the opening threshold.
pub(crate) fn describe_crossed_threshold(
    is_threshold_reached: bool,
    threshold: impl fmt::Display,
    clear_threshold: impl fmt::Display,
) -> String {
    if is_threshold_reached {
        format!("threshold {threshold}")
    } else {
        format!("recovery threshold {clear_threshold}")
    }
}

/// Like [`describe_crossed_threshold`], for percentages.
pub(crate) fn describe_crossed_percent_threshold(percent: f64, threshold: f64, clear_threshold: f64) -> String {
    describe_crossed_threshold(
        percent.round() >= threshold.round(),
        format!("{threshold:.0}%"),
        format!("{clear_threshold:.0}%"),
    )
}

/// One threshold of one finding.
#[derive(Debug)]
pub struct Threshold {
    /// The finding's public name.
    pub finding_name: &'static str,
    /// The public name, unique within the finding. Ends with the unit, unless the threshold is a time or a count.
    pub name: &'static str,
    /// The default value, in [`Self::unit`].
    pub default_value: f64,
    pub unit: ThresholdUnit,
    /// The smallest value that may be set.
    pub min: f64,
    /// The largest value that may be set.
    pub max: f64,
    /// The required order relative to another threshold of the same finding. For example, a finding that opens above
    /// one value must close at or below that value.
    pub relative_constraint: Option<ThresholdConstraint>,
    /// The source of the default value.
    pub default_value_source: &'static str,
}

/// The required order of two thresholds of one finding.
#[derive(Clone, Copy, Debug)]
pub enum ThresholdConstraint {
    /// At most as high as the other one.
    AtMost(&'static Threshold),
    /// At least as high as the other one.
    AtLeast(&'static Threshold),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ThresholdUnit {
    Percent,
    /// Whole numbers.
    Count,
    /// A number that may have a fraction.
    Ratio,
    /// 10^6 bytes.
    Megabytes,
    /// 2^20 bytes.
    Mebibytes,
    /// Seconds; written like other durations.
    Seconds,
}

impl Threshold {
    /// Formats `value` with this threshold's unit.
    pub fn format_value(&self, value: f64) -> String {
        match self.unit {
            ThresholdUnit::Percent => format!("{value}%"),
            ThresholdUnit::Count | ThresholdUnit::Ratio => format!("{value}"),
            ThresholdUnit::Megabytes => format!("{value} MB"),
            ThresholdUnit::Mebibytes => format!("{value} MiB"),
            ThresholdUnit::Seconds => HumanDuration(duration_from_secs(value)).to_string(),
        }
    }
}

fn duration_from_secs(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds).unwrap_or_default()
}

/// The thresholds and debounce times that an operator set, by finding. Everything else has its default value.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ThresholdOverrides {
    values: BTreeMap<(&'static str, &'static str), f64>,
    timings: BTreeMap<&'static str, DebounceTiming>,
}

/// Two thresholds of a finding in the wrong order.
#[derive(Clone, Copy, Debug)]
pub struct ThresholdOrderError {
    pub threshold: &'static Threshold,
    pub bound: &'static Threshold,
    /// Whether `threshold` must be at most as high as `bound`, rather than at least as high.
    pub at_most: bool,
}

impl fmt::Display for ThresholdOrderError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let relation = if self.at_most { "at most" } else { "at least" };
        write!(f, "{} must be {relation} {}", self.threshold.name, self.bound.name)
    }
}

impl ThresholdOverrides {
    /// Sets one threshold, in its own unit.
    pub fn set(&mut self, threshold: &'static Threshold, value: f64) {
        self.values.insert((threshold.finding_name, threshold.name), value);
    }

    /// Sets the debounce times of a finding.
    pub fn set_debounce_timing(&mut self, finding: &'static str, timing: DebounceTiming) {
        self.timings.insert(finding, timing);
    }

    /// The value of this threshold, in its own unit.
    pub fn value(&self, threshold: &Threshold) -> f64 {
        if self.values.is_empty() {
            return threshold.default_value;
        }
        self.values.get(&(threshold.finding_name, threshold.name)).copied().unwrap_or(threshold.default_value)
    }

    /// The value as a whole number. Fractions are dropped.
    pub fn value_as_count(&self, threshold: &Threshold) -> u64 {
        self.value(threshold) as u64
    }

    /// The value of a time threshold.
    pub fn value_as_duration(&self, threshold: &Threshold) -> Duration {
        duration_from_secs(self.value(threshold))
    }

    /// Returns the debounce times of `finding`, or `default` if none are set.
    pub fn debounce_timing(&self, finding: &str, default: DebounceTiming) -> DebounceTiming {
        self.timings.get(finding).copied().unwrap_or(default)
    }

    /// Iterates over all overrides, by finding and name. Debounce times appear as `opens-after` and `closes-after`, in
    /// seconds.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, &'static str, f64)> {
        let values = self.values.iter().map(|((finding, name), value)| (*finding, *name, *value));
        let timings = self.timings.iter().flat_map(|(finding, timing)| {
            [
                (*finding, OPENS_AFTER_KEY, timing.open_after.as_secs_f64()),
                (*finding, CLOSES_AFTER_KEY, timing.close_after.as_secs_f64()),
            ]
        });
        values.chain(timings)
    }

    /// Returns the thresholds of one finding that are in the wrong order, which would make it open and close at once.
    pub fn threshold_order_violations(&self, thresholds: &[&'static Threshold]) -> Vec<ThresholdOrderError> {
        let mut violations = Vec::new();
        for &threshold in thresholds {
            let (bound, at_most) = match threshold.relative_constraint {
                Some(ThresholdConstraint::AtMost(bound)) => (bound, true),
                Some(ThresholdConstraint::AtLeast(bound)) => (bound, false),
                None => continue,
            };
            let value = self.value(threshold);
            let bound_value = self.value(bound);
            let is_violated = if at_most { value > bound_value } else { value < bound_value };
            if is_violated {
                violations.push(ThresholdOrderError { threshold, bound, at_most });
            }
        }
        violations
    }
}

/// The name under which [`DebounceTiming::open_after`] is set.
pub const OPENS_AFTER_KEY: &str = "opens-after";

/// The name under which [`DebounceTiming::close_after`] is set.
pub const CLOSES_AFTER_KEY: &str = "closes-after";

/// The longest debounce time that may be set.
pub const MAX_DEBOUNCE_DURATION: Duration = Duration::from_secs(3_600);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnosis::ALL_RULES;

    #[test]
    fn default_thresholds_are_valid_and_belong_to_their_rule() {
        for rule in ALL_RULES {
            let mut names = Vec::new();
            for threshold in rule.thresholds {
                assert_eq!(threshold.finding_name, rule.name);
                assert!((threshold.min..=threshold.max).contains(&threshold.default_value), "{threshold:?}");
                assert!(
                    !threshold.default_value_source.is_empty() && !names.contains(&threshold.name),
                    "{threshold:?}"
                );
                names.push(threshold.name);
            }
            assert!(
                ThresholdOverrides::default().threshold_order_violations(rule.thresholds).is_empty(),
                "{}",
                rule.name
            );
            assert!(
                rule.debounce_timing.open_after <= MAX_DEBOUNCE_DURATION
                    && rule.debounce_timing.close_after <= MAX_DEBOUNCE_DURATION,
                "{}",
                rule.name
            );
        }
    }

    #[test]
    fn applies_overrides_and_reports_order_violations() {
        let rule = crate::diagnosis::find_rule("host-busy").unwrap();
        let [open_threshold, clear_threshold, ..] = rule.thresholds else { panic!("{rule:?}") };
        let mut overrides = ThresholdOverrides::default();
        overrides.set(open_threshold, 60.0);
        assert_eq!((overrides.value(open_threshold), overrides.value(clear_threshold)), (60.0, 75.0));
        let violations: Vec<String> =
            overrides.threshold_order_violations(rule.thresholds).iter().map(ToString::to_string).collect();
        assert_eq!(violations, ["clear-below-percent must be at most raised-above-percent"]);
        overrides.set(clear_threshold, 55.0);
        assert!(overrides.threshold_order_violations(rule.thresholds).is_empty());
    }

    #[test]
    fn a_value_is_shown_with_its_unit() {
        let rule = crate::diagnosis::find_rule("etcd-slow-disk").unwrap();
        let shown: Vec<String> =
            rule.thresholds.iter().map(|threshold| threshold.format_value(threshold.default_value)).collect();
        assert_eq!(shown, ["100ms", "250ms"]);
    }
}
