//! The units of the graphs, and the vertical axis for each.

use std::time::Duration;

use defib_engine::time::HumanDuration;

const MIB: f64 = 1_048_576.0;
const GIB: f64 = 1_024.0 * MIB;
/// The range of a latency axis in powers of ten of milliseconds: 0.1 ms to 100 s.
const LATENCY_EXPONENTS: (f64, f64) = (-1.0, 5.0);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum MetricUnit {
    Milliseconds,
    Bytes,
    Count,
    Percent,
}

impl MetricUnit {
    pub(in super::super) fn format(self, value: f64) -> String {
        let one_decimal = |value: f64| format!("{value:.1}").trim_end_matches(".0").to_owned();
        match self {
            // A healthy disk responds within a few milliseconds.
            MetricUnit::Milliseconds if value < 10.0 => format!("{}ms", one_decimal(value)),
            MetricUnit::Milliseconds if value < 1_000.0 => format!("{value:.0}ms"),
            MetricUnit::Milliseconds => {
                HumanDuration(Duration::try_from_secs_f64(value / 1_000.0).unwrap_or(Duration::MAX)).to_string()
            }
            MetricUnit::Bytes if value >= GIB => format!("{} GiB", one_decimal(value / GIB)),
            MetricUnit::Bytes if value >= 10.0 * MIB => format!("{:.0} MiB", value / MIB),
            MetricUnit::Bytes => format!("{} MiB", one_decimal(value / MIB)),
            MetricUnit::Count => format!("{value:.0}"),
            MetricUnit::Percent => format!("{value:.0}%"),
        }
    }
}

/// A vertical axis with evenly spaced grid lines. Latencies are logarithmic, so that a healthy 2 ms, the limit and a
/// spike of seconds are all visible.
#[derive(Debug, PartialEq)]
pub(super) struct ValueAxis {
    is_logarithmic: bool,
    /// The values of the grid lines, lowest first.
    pub(super) ticks: Vec<f64>,
}

impl ValueAxis {
    /// Returns the smallest round axis that includes `values`.
    pub(super) fn fitting(unit: MetricUnit, values: impl Iterator<Item = f64> + Clone) -> ValueAxis {
        let highest = values.clone().fold(0.0, f64::max);
        let top = match unit {
            MetricUnit::Milliseconds => return ValueAxis::logarithmic(values.fold(highest, f64::min), highest),
            MetricUnit::Bytes => highest.max(MIB).log2().ceil().exp2(),
            MetricUnit::Count => (highest.max(1.0) / 2.0).ceil() * 2.0,
            MetricUnit::Percent => 100.0,
        };
        ValueAxis { is_logarithmic: false, ticks: vec![0.0, top / 2.0, top] }
    }

    fn logarithmic(lowest: f64, highest: f64) -> ValueAxis {
        let (min_exponent, max_exponent) = LATENCY_EXPONENTS;
        let bottom = lowest.max(f64::MIN_POSITIVE).log10().floor().clamp(min_exponent, 0.0);
        let top = highest.max(1.0).log10().ceil().clamp(2.0, max_exponent);
        let ticks = (bottom as i32..=top as i32).map(|exponent| 10_f64.powi(exponent)).collect();
        ValueAxis { is_logarithmic: true, ticks }
    }

    /// Returns the height of a value, from 0 at the bottom to 1 at the top.
    pub(super) fn fraction(&self, value: f64) -> f64 {
        let (Some(&bottom), Some(&top)) = (self.ticks.first(), self.ticks.last()) else { return 0.0 };
        let value = value.clamp(bottom, top);
        if self.is_logarithmic { (value / bottom).ln() / (top / bottom).ln() } else { value / top }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(unit: MetricUnit, values: &[f64]) -> Vec<String> {
        ValueAxis::fitting(unit, values.iter().copied()).ticks.into_iter().map(|tick| unit.format(tick)).collect()
    }

    #[test]
    fn axes_have_round_labels_and_include_all_values() {
        assert_eq!(labels(MetricUnit::Milliseconds, &[3.9, 250.0]), ["1ms", "10ms", "100ms", "1s"]);
        assert_eq!(labels(MetricUnit::Milliseconds, &[0.0, 0.4]), ["0.1ms", "1ms", "10ms", "100ms"]);
        assert_eq!(labels(MetricUnit::Bytes, &[2e7, 2.0 * GIB]), ["0 MiB", "1 GiB", "2 GiB"]);
        assert_eq!(labels(MetricUnit::Count, &[0.0, 5.0]), ["0", "3", "6"]);
        assert_eq!(labels(MetricUnit::Percent, &[3.0]), ["0%", "50%", "100%"]);
    }

    #[test]
    fn extreme_values_stay_inside_the_graph() {
        let axis = ValueAxis::fitting(MetricUnit::Milliseconds, [-5.0, 1e300].into_iter());
        assert_eq!(axis.ticks.len(), 7);
        assert_eq!([-5.0, 100.0, 1e300].map(|value| (axis.fraction(value) * 100.0).round()), [0.0, 50.0, 100.0]);
    }
}
