//! Tests that defib's quantiles equal what promtool computed on the same data, and satisfy the properties of a
//! quantile.

use defib_engine::observation::HistogramSample;
use defib_engine::state::quantile::histogram_quantile;
use proptest::prelude::*;

/// etcd's bucket bounds in seconds, and `+Inf`.
fn bounds() -> impl Iterator<Item = f64> {
    (0..14).map(|exponent| 0.001 * f64::from(1 << exponent)).chain([f64::INFINITY])
}

fn histogram(counts: &[f64]) -> HistogramSample {
    let buckets: Vec<_> = bounds().zip(counts.iter().copied()).collect();
    HistogramSample { count: buckets.last().map_or(0.0, |(_, count)| *count), buckets, sum: 0.0 }
}

#[test]
fn equals_promtool_on_the_same_data() {
    let mut compared_count = 0;
    for (number, line) in include_str!("quantile/promtool.txt").lines().enumerate() {
        if line.starts_with('#') {
            continue;
        }
        let fields: Vec<_> = line.split(" | ").collect();
        let counts = |text: &str| text.split(' ').map(|count| count.parse().unwrap()).collect::<Vec<f64>>();
        let [q, before, after, expected] = fields.as_slice() else { panic!("line {}: {line}", number + 1) };
        let actual = histogram_quantile(q.parse().unwrap(), &histogram(&counts(before)), &histogram(&counts(after)));
        let expected: f64 = expected.parse().unwrap();
        match actual {
            None => assert!(expected.is_nan(), "line {}: none, {expected} by promtool", number + 1),
            Some(actual) => {
                let close = (actual - expected).abs() <= 1e-12 * expected.abs().max(actual.abs());
                assert!(close, "line {}: {actual}, {expected} by promtool", number + 1);
                compared_count += 1;
            }
        }
    }
    assert!(compared_count > 40, "only {compared_count} cases have a value");
}

/// Generates each bucket's count at the first scrape, and its increment until the second.
fn scrapes() -> impl Strategy<Value = (Vec<u32>, Vec<u32>)> {
    let counts = || prop::collection::vec(prop_oneof![Just(0_u32), 0..1_000_u32], 15);
    (counts(), counts())
}

fn add_increments(counts: &[u32], increments: &[u32]) -> Vec<u32> {
    counts.iter().zip(increments).map(|(count, increment)| count + increment).collect()
}

fn cumulative(counts: &[u32]) -> HistogramSample {
    let mut sum = 0.0;
    let rising = counts.iter().map(|&count| {
        sum += f64::from(count);
        sum
    });
    histogram(&rising.collect::<Vec<_>>())
}

proptest! {
    #[test]
    fn lies_in_the_bucket_of_its_rank((before, increments) in scrapes(), q in 0.001..=1.0_f64) {
        let after = add_increments(&before, &increments);
        let total: u32 = increments.iter().sum();
        let value = histogram_quantile(q, &cumulative(&before), &cumulative(&after));
        prop_assert_eq!(value.is_some(), total > 0);
        if let Some(value) = value {
            let rank = q * f64::from(total);
            let bounds: Vec<f64> = bounds().collect();
            let highest = bounds[bounds.len() - 2];
            let mut seen = 0.0;
            let bucket = increments.iter().position(|&count| { seen += f64::from(count); seen >= rank }).unwrap();
            let start = bucket.checked_sub(1).map_or(0.0, |below| bounds[below]);
            prop_assert!(value >= start.min(highest) && value <= bounds[bucket].min(highest), "{value} in {bucket}");
        }
    }

    #[test]
    fn rises_with_its_rank((before, increments) in scrapes(), a in 0.0..=1.0_f64, b in 0.0..=1.0_f64) {
        let after = add_increments(&before, &increments);
        let quantile_at = |quantile| histogram_quantile(quantile, &cumulative(&before), &cumulative(&after));
        prop_assert!(quantile_at(a.min(b)) <= quantile_at(a.max(b)));
    }

    #[test]
    fn counts_before_the_window_are_ignored((before, increments) in scrapes(), q in 0.0..=1.0_f64) {
        let after = add_increments(&before, &increments);
        let fresh = histogram_quantile(q, &cumulative(&[0; 15]), &cumulative(&increments));
        prop_assert_eq!(histogram_quantile(q, &cumulative(&before), &cumulative(&after)), fresh);
    }

    #[test]
    fn counter_reset_gives_no_value((before, increments) in scrapes(), q in 0.0..=1.0_f64) {
        let after = add_increments(&before, &increments);
        prop_assume!(before != after);
        prop_assert_eq!(histogram_quantile(q, &cumulative(&after), &cumulative(&before)), None);
    }

    #[test]
    fn never_panics_on_arbitrary_buckets(
        a in prop::collection::vec((any::<f64>(), any::<f64>()), 0..20),
        b in prop::collection::vec((any::<f64>(), any::<f64>()), 0..20),
        q in any::<f64>(),
    ) {
        let to_histogram = |buckets: Vec<(f64, f64)>| HistogramSample { buckets, sum: 0.0, count: 0.0 };
        let _ = histogram_quantile(q, &to_histogram(a), &to_histogram(b));
    }
}
