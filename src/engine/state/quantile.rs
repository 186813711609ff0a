//! Quantiles of the observations between two scrapes of a histogram: the same value that Prometheus's
//! `histogram_quantile` gives for the difference of the two.
//!
//! Interpolates linearly inside a bucket. If the rank lies above the highest finite bound, the result is that bound.
//! There is no result if there was no observation between the scrapes, or if the scrapes do not match. The caller
//! selects the two scrapes.

use crate::observation::HistogramSample;

/// The `q`-quantile (0 to 1) of what was observed after `earlier` and up to `later`, in the histogram's own unit
/// (seconds). `None`: nothing was observed, a count has fallen (another process), or the buckets differ.
pub fn histogram_quantile(q: f64, earlier: &HistogramSample, later: &HistogramSample) -> Option<f64> {
    let buckets = bucket_increases(earlier, later)?;
    let (&(last_bound, total), finite) = buckets.split_last()?;
    let highest = finite.last()?.0;
    if last_bound != f64::INFINITY || total <= 0.0 || !(0.0..=1.0).contains(&q) {
        return None;
    }
    let rank = q * total;
    let Some(index) = finite.iter().position(|&(_, count)| count >= rank) else { return Some(highest) };
    let &(end, count) = finite.get(index)?;
    let below = index.checked_sub(1).and_then(|index| finite.get(index));
    let value = match below {
        Some(&(start, before)) => start + (end - start) * ((rank - before) / (count - before)),
        // The first bucket begins at zero, unless it ends below zero.
        None if end <= 0.0 => end,
        None => end * (rank / count),
    };
    // For `q` = 0 an empty first bucket gives no number.
    if value.is_finite() { Some(value) } else { None }
}

/// The increase of each bucket's count. It never falls from one bucket to the next.
fn bucket_increases(earlier: &HistogramSample, later: &HistogramSample) -> Option<Vec<(f64, f64)>> {
    if earlier.buckets.len() != later.buckets.len() {
        return None;
    }
    let mut increases = Vec::with_capacity(later.buckets.len());
    let mut running_max = 0.0_f64;
    for (&(earlier_bound, earlier_count), &(bound, count)) in earlier.buckets.iter().zip(&later.buckets) {
        let is_compatible = earlier_bound == bound && count >= earlier_count;
        if !is_compatible {
            return None;
        }
        running_max = running_max.max(count - earlier_count);
        increases.push((bound, running_max));
    }
    Some(increases)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn histogram(buckets: &[(f64, f64)]) -> HistogramSample {
        HistogramSample { buckets: buckets.to_vec(), sum: 0.0, count: buckets.last().map_or(0.0, |last| last.1) }
    }

    const BOUNDS: [f64; 4] = [0.001, 0.002, 0.004, f64::INFINITY];

    fn with_counts(counts: [f64; 4]) -> HistogramSample {
        histogram(&BOUNDS.into_iter().zip(counts).collect::<Vec<_>>())
    }

    #[test]
    fn is_linear_inside_a_bucket() {
        let half = histogram_quantile(0.5, &with_counts([0.0; 4]), &with_counts([0.0, 10.0, 10.0, 10.0]));
        assert_eq!(half, Some(0.0015));
        assert_eq!(histogram_quantile(0.5, &with_counts([0.0; 4]), &with_counts([10.0; 4])), Some(0.0005));
        assert_eq!(histogram_quantile(1.0, &with_counts([5.0; 4]), &with_counts([5.0, 5.0, 6.0, 6.0])), Some(0.004));
    }

    #[test]
    fn is_the_highest_finite_bound_above_it() {
        assert_eq!(histogram_quantile(0.99, &with_counts([0.0; 4]), &with_counts([0.0, 0.0, 0.0, 7.0])), Some(0.004));
    }

    #[test]
    fn returns_none_without_observations_or_for_mismatched_scrapes() {
        assert_eq!(histogram_quantile(0.99, &with_counts([3.0; 4]), &with_counts([3.0; 4])), None);
        assert_eq!(
            histogram_quantile(0.99, &with_counts([3.0; 4]), &with_counts([2.0, 4.0, 4.0, 4.0])),
            None,
            "a count has fallen"
        );
        assert_eq!(histogram_quantile(0.99, &HistogramSample::default(), &with_counts([1.0; 4])), None);
        assert_eq!(histogram_quantile(0.99, &HistogramSample::default(), &HistogramSample::default()), None);
        assert_eq!(histogram_quantile(1.5, &with_counts([0.0; 4]), &with_counts([1.0; 4])), None);
        assert_eq!(histogram_quantile(f64::NAN, &with_counts([0.0; 4]), &with_counts([1.0; 4])), None);
        let finite = histogram(&[(0.001, 1.0), (0.002, 2.0)]);
        assert_eq!(histogram_quantile(0.5, &histogram(&[(0.001, 0.0), (0.002, 0.0)]), &finite), None, "no +inf bucket");
    }
}
