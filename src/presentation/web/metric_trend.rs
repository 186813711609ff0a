//! Estimates when a steadily growing metric reaches its ceiling, by linear regression.

use std::time::Duration;

/// Three hours of the weekly series.
const MIN_POINTS: usize = 12;
/// A fall to this share of the previous value, as after a defragmentation or a restart, begins a new trend.
const RESET_RATIO: f64 = 0.9;
/// The least coefficient of determination. A single jump in a flat series has at most 0.75.
const MIN_R_SQUARED: f64 = 0.8;
/// The last third of the series must grow at this share of the overall rate, or the growth has stopped.
const MIN_RECENT_GROWTH_RATIO: f64 = 0.25;
/// An estimate reaches at most this many times as far as the series.
const MAX_EXTRAPOLATION: f64 = 10.0;

/// Returns how long after its last point the series reaches `ceiling`, or `None` if there is no steady growth toward
/// it. `points` are Unix milliseconds with their values, oldest first.
pub(super) fn time_until_ceiling(points: &[(i64, f64)], ceiling: f64) -> Option<Duration> {
    let last_reset = points.windows(2).rposition(|pair| pair[1].1 < pair[0].1 * RESET_RATIO);
    let points = &points[last_reset.map_or(0, |index| index + 1)..];
    if points.len() < MIN_POINTS {
        return None;
    }
    let (growth_per_ms, r_squared) = fit_line(points)?;
    let (recent_growth_per_ms, _) = fit_line(&points[points.len() * 2 / 3..])?;
    if growth_per_ms <= 0.0
        || r_squared < MIN_R_SQUARED
        || recent_growth_per_ms < growth_per_ms * MIN_RECENT_GROWTH_RATIO
    {
        return None;
    }
    let (first_ms, _) = points.first()?;
    let (last_ms, last_value) = points.last()?;
    let remaining_ms = (ceiling - last_value) / growth_per_ms;
    if remaining_ms <= 0.0 || remaining_ms > (last_ms - first_ms) as f64 * MAX_EXTRAPOLATION {
        return None;
    }
    Duration::try_from_secs_f64(remaining_ms / 1_000.0).ok()
}

/// Returns the slope of the least-squares line and its coefficient of determination. `None` for a constant series.
fn fit_line(points: &[(i64, f64)]) -> Option<(f64, f64)> {
    let (origin_ms, origin_value) = *points.first()?;
    let offsets = || points.iter().map(move |(at_ms, value)| ((at_ms - origin_ms) as f64, value - origin_value));
    let count = points.len() as f64;
    let mean_time = offsets().map(|(time, _)| time).sum::<f64>() / count;
    let mean_value = offsets().map(|(_, value)| value).sum::<f64>() / count;
    let time_variance: f64 = offsets().map(|(time, _)| (time - mean_time).powi(2)).sum();
    let value_variance: f64 = offsets().map(|(_, value)| (value - mean_value).powi(2)).sum();
    let covariance: f64 = offsets().map(|(time, value)| (time - mean_time) * (value - mean_value)).sum();
    if time_variance == 0.0 || value_variance == 0.0 {
        return None;
    }
    Some((covariance / time_variance, covariance.powi(2) / (time_variance * value_variance)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the days until a series of hourly values reaches 2,000.
    fn days_left(hours: i64, value_at_hour: impl Fn(f64) -> f64) -> Option<f64> {
        let points: Vec<_> = (0..=hours).map(|hour| (hour * 3_600_000, value_at_hour(hour as f64))).collect();
        time_until_ceiling(&points, 2_000.0).map(|left| (left.as_secs_f64() / 86_400.0).round())
    }

    #[test]
    fn steady_growth_is_extrapolated() {
        assert_eq!(days_left(96, |hour| 440.0 + 5.0 * hour), Some(9.0));
        assert_eq!(
            days_left(96, |hour| 440.0 + 40.0 * (hour / 8.0).floor()),
            Some(9.0),
            "etcd grows its file in steps"
        );
        let defragmented = |hour| if hour < 24.0 { 1_900.0 } else { 440.0 + 5.0 * hour };
        assert_eq!(days_left(96, defragmented), Some(9.0));
    }

    #[test]
    fn nothing_is_predicted_without_steady_growth() {
        assert_eq!(days_left(96, |_| 1_500.1), None, "constant");
        assert_eq!(days_left(96, |hour| 1_900.0 - hour), None, "shrinking");
        assert_eq!(days_left(96, |hour| if hour < 80.0 { 500.0 } else { 1_500.0 }), None, "one jump");
        assert_eq!(days_left(96, |hour| 500.0 + 15.0 * hour.min(60.0)), None, "growth has stopped");
        assert_eq!(days_left(96, |hour| 1_500.0 + 50.0 * hour.sin()), None, "noise");
        assert_eq!(days_left(5, |hour| 500.0 + 100.0 * hour), None, "too few points");
        assert_eq!(days_left(24, |hour| 100.0 + hour), None, "too far ahead");
        assert_eq!(days_left(24, |hour| 1_900.0 + 10.0 * hour), None, "already reached");
    }
}
