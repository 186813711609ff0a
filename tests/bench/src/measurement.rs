//! A measurement: its samples, their distribution, and whether it meets its goal.
//!
//! A percentile is the smallest sample that at least that share of all samples do not exceed, so every reported value
//! was actually measured.

use serde::Serialize;

use crate::error::BenchError;

/// One line of the table, one object of the JSON.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Measurement {
    /// What was measured.
    pub(crate) name: String,
    /// How many samples there are.
    pub(crate) n: usize,
    /// The median.
    pub(crate) p50: f64,
    /// The 99th percentile; with fewer than 100 samples it is the largest.
    pub(crate) p99: f64,
    /// The largest.
    pub(crate) max: f64,
    /// The unit of all values.
    pub(crate) unit: &'static str,
    /// The goal, if there is one.
    pub(crate) goal: Option<MeasurementGoal>,
    /// Whether the goal is met. `None` without a goal.
    #[serde(rename = "met")]
    pub(crate) is_goal_met: Option<bool>,
    /// Whether defib gave a wrong result. Unlike a missed time or resource goal, that fails the benchmark.
    #[serde(skip)]
    pub(crate) has_wrong_result: bool,
    /// Every value, from the smallest to the largest.
    pub(crate) samples: Vec<f64>,
    /// Additional information, such as the findings that were counted.
    pub(crate) note: String,
}

/// An upper bound on one statistic.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(tag = "of", content = "bound", rename_all = "lowercase")]
pub(crate) enum MeasurementGoal {
    /// The 99th percentile is at most this.
    #[serde(rename = "p99")]
    P99AtMost(f64),
    /// The median is at most this.
    #[serde(rename = "median")]
    MedianAtMost(f64),
}

impl Measurement {
    /// Summarizes samples. Without any, every value is NaN, which prints as `-` and is not a JSON number.
    pub(crate) fn from_samples(
        name: impl Into<String>,
        unit: &'static str,
        mut samples: Vec<f64>,
        goal: Option<MeasurementGoal>,
    ) -> Self {
        samples.sort_by(f64::total_cmp);
        let at = |percent| percentile(&samples, percent);
        let p50 = at(50);
        let p99 = at(99);
        let max = at(100);
        let is_goal_met = goal.filter(|_| !samples.is_empty()).map(|goal| match goal {
            MeasurementGoal::P99AtMost(bound) => p99 <= bound,
            MeasurementGoal::MedianAtMost(bound) => p50 <= bound,
        });
        Self {
            name: name.into(),
            n: samples.len(),
            p50,
            p99,
            max,
            unit,
            goal,
            is_goal_met,
            has_wrong_result: false,
            samples,
            note: String::new(),
        }
    }

    /// A single value whose goal is to stay at or below `limit`.
    pub(crate) fn with_upper_limit(name: impl Into<String>, unit: &'static str, value: f64, limit: f64) -> Self {
        Self::from_samples(name, unit, vec![value], Some(MeasurementGoal::MedianAtMost(limit)))
    }

    /// A number of wrong results, which must be zero on any machine.
    pub(crate) fn count_that_must_be_zero(name: impl Into<String>, unit: &'static str, count: usize) -> Self {
        Self { has_wrong_result: count > 0, ..Self::with_upper_limit(name, unit, count as f64, 0.0) }
    }

    pub(crate) fn with_note(mut self, note: impl Into<String>) -> Self {
        self.note = note.into();
        self
    }
}

pub(crate) fn check_no_wrong_results(measurements: &[Measurement]) -> Result<(), BenchError> {
    let failed = measurements.iter().filter(|measurement| measurement.has_wrong_result);
    let names = Vec::from_iter(failed.map(|measurement| measurement.name.clone()));
    if names.is_empty() { Ok(()) } else { Err(BenchError::WrongResults(names)) }
}

/// The smallest sample that at least `percent` of the sorted samples do not exceed; NaN without samples.
fn percentile(sorted: &[f64], percent: usize) -> f64 {
    let rank = (sorted.len() * percent).div_ceil(100).max(1);
    sorted.get(rank - 1).copied().unwrap_or(f64::NAN)
}

/// Renders the measurements as a Markdown table.
pub(crate) fn render_table(measurements: &[Measurement]) -> String {
    let head = ["measurement", "n", "p50", "p99", "max", "unit", "goal", "note"].map(str::to_owned);
    let mut rows = vec![head];
    for measurement in measurements {
        let goal = match measurement.goal {
            Some(MeasurementGoal::P99AtMost(bound)) => format!("p99 ≤ {bound}"),
            Some(MeasurementGoal::MedianAtMost(bound)) => format!("p50 ≤ {bound}"),
            None => String::new(),
        };
        let met = match measurement.is_goal_met {
            Some(true) => "met",
            Some(false) => "MISSED",
            None => "",
        };
        let note = [met, &measurement.note].iter().filter(|text| !text.is_empty()).copied().collect::<Vec<_>>();
        rows.push([
            measurement.name.clone(),
            measurement.n.to_string(),
            format_value(measurement.p50),
            format_value(measurement.p99),
            format_value(measurement.max),
            measurement.unit.to_owned(),
            goal,
            note.join("; "),
        ]);
    }
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or_default();
    let widths: [usize; 8] = std::array::from_fn(width);
    let line = |row: &[String; 8]| {
        let cells = row.iter().zip(widths).enumerate().map(|(column, (cell, width))| match column {
            1..=4 => format!("{cell:>width$}"),
            _ => format!("{cell:<width$}"),
        });
        format!("| {} |", cells.collect::<Vec<_>>().join(" | "))
    };
    let rule = widths.map(|width| "-".repeat(width + 2)).join("|");
    let mut lines: Vec<String> = rows.iter().map(line).collect();
    lines.insert(1, format!("|{rule}|"));
    lines.join("\n")
}

/// Formats a value with at most four significant digits, the precision of the measurements.
fn format_value(value: f64) -> String {
    if value.is_nan() {
        return "-".to_owned();
    }
    match value.abs() {
        size if size >= 1_000.0 => format!("{value:.0}"),
        size if size >= 10.0 => format!("{value:.1}"),
        size if size >= 1.0 => format!("{value:.2}"),
        _ => format!("{value:.4}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_is_a_sample() {
        let samples: Vec<f64> = (1..=200).map(f64::from).collect();
        assert_eq!([50, 99, 100].map(|percent| percentile(&samples, percent)), [100.0, 198.0, 200.0]);
        assert_eq!([50, 99].map(|percent| percentile(&[7.0], percent)), [7.0, 7.0]);
        assert!(percentile(&[], 50).is_nan());
    }

    #[test]
    fn goal_is_met_missed_or_undecided_without_samples() {
        let met =
            |samples: &[f64], goal| Measurement::from_samples("x", "ms", samples.to_vec(), Some(goal)).is_goal_met;
        assert_eq!(met(&[1.0, 2.0], MeasurementGoal::P99AtMost(2.0)), Some(true));
        assert_eq!(met(&[1.0, 3.0], MeasurementGoal::P99AtMost(2.0)), Some(false));
        assert_eq!(met(&[1.0, 3.0], MeasurementGoal::MedianAtMost(1.0)), Some(true));
        assert_eq!(met(&[1.0], MeasurementGoal::MedianAtMost(0.5)), Some(false));
        assert_eq!(met(&[], MeasurementGoal::P99AtMost(2.0)), None);
    }

    #[test]
    fn only_wrong_results_fail_the_benchmark() {
        let check = |count| {
            let missed_goal = Measurement::with_upper_limit("memory", "MB", 25.0, 16.0);
            let findings = Measurement::count_that_must_be_zero("false findings", "findings", count);
            check_no_wrong_results(&[missed_goal, findings])
        };
        assert!(check(0).is_ok());
        assert!(matches!(check(1), Err(BenchError::WrongResults(names)) if names == ["false findings"]));
    }

    #[test]
    fn table_marks_missed_goals() {
        let measurements = [
            Measurement::from_samples("detect", "ms", vec![2.0, 1.0], Some(MeasurementGoal::P99AtMost(1.5)))
                .with_note("etcd-member-down"),
            Measurement::from_samples("size", "MB", vec![10.385], None),
        ];
        let text = render_table(&measurements);
        assert!(text.contains("| p99 ≤ 1.5 | MISSED; etcd-member-down |"), "{text}");
        let cells = |line: &str| line.matches('|').count();
        assert!(text.lines().count() == 4 && text.lines().all(|line| cells(line) == 9), "{text}");
    }
}
