//! Subtracts one reading of many cumulative counters from the next, in bounded memory.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::time::{Duration, Instant};

/// Further counters are ignored. An API server with 200 custom resources has about 2000.
const MAX_COUNTERS: usize = 4_096;

/// One reading. Each key has `N` counters, such as failures and attempts.
#[derive(Debug)]
pub(crate) struct CounterReading<K, const N: usize>(BTreeMap<K, [u64; N]>);

impl<K: Ord, const N: usize> CounterReading<K, N> {
    pub(crate) fn new() -> Self {
        CounterReading(BTreeMap::new())
    }

    pub(crate) fn add(&mut self, key: K, values: [u64; N]) {
        if self.0.len() < MAX_COUNTERS || self.0.contains_key(&key) {
            for (sum, value) in self.0.entry(key).or_insert([0; N]).iter_mut().zip(values) {
                *sum = sum.saturating_add(value);
            }
        }
    }

    pub(crate) fn into_entries(self) -> impl Iterator<Item = (K, [u64; N])> {
        self.0.into_iter()
    }
}

/// The previous reading, by the hashes of its keys.
#[derive(Debug, Default)]
pub(crate) struct CounterDeltas<const N: usize>(Option<(Instant, HashedReading<N>)>);

type HashedReading<const N: usize> = Vec<(u64, [u64; N])>;

impl<const N: usize> CounterDeltas<N> {
    /// Makes the next reading the first.
    pub(crate) fn reset(&mut self) {
        self.0 = None;
    }

    /// Returns the time since the previous reading, which is zero for the first, and the increases.
    pub(crate) fn advance<K: Ord + Hash>(
        &mut self,
        mut reading: CounterReading<K, N>,
        now: Instant,
    ) -> (Duration, CounterReading<K, N>) {
        let hash = |key: &K| BuildHasherDefault::<DefaultHasher>::new().hash_one(key);
        let mut current = Vec::from_iter(reading.0.iter().map(|(key, values)| (hash(key), *values)));
        current.sort_unstable();
        let Some((read_at, previous)) = self.0.replace((now, current)) else { return (Duration::ZERO, reading) };
        for (key, values) in &mut reading.0 {
            let Ok(index) = previous.binary_search_by_key(&hash(key), |(hash, _)| *hash) else { continue };
            for (value, before) in values.iter_mut().zip(previous[index].1) {
                *value = value.saturating_sub(before);
            }
        }
        (now.saturating_duration_since(read_at), reading)
    }
}
