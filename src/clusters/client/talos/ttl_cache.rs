//! A TTL cache for a response that changes slowly and is not requested in every poll.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The most recent value and the time at which it was requested.
#[derive(Debug, Default)]
pub(super) struct TtlCache<T>(Mutex<Option<(Instant, T)>>);

impl<T: Clone> TtlCache<T> {
    /// Returns the cached value if it is younger than `ttl`. Otherwise awaits `fetch` and caches its result.
    pub(super) async fn get_or_fetch<E>(
        &self,
        ttl: Duration,
        fetch: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        if let Some(value) = self.get(ttl) {
            return Ok(value);
        }
        let requested_at = Instant::now();
        let value = fetch.await?;
        self.insert(requested_at, value.clone());
        Ok(value)
    }

    pub(super) fn get(&self, ttl: Duration) -> Option<T> {
        match &*self.lock_entry() {
            Some((requested_at, value)) if requested_at.elapsed() < ttl => Some(value.clone()),
            _ => None,
        }
    }

    pub(super) fn insert(&self, requested_at: Instant, value: T) {
        *self.lock_entry() = Some((requested_at, value));
    }

    pub(super) fn clear(&self) {
        *self.lock_entry() = None;
    }

    fn lock_entry(&self) -> MutexGuard<'_, Option<(Instant, T)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn caches_value_until_expired_or_cleared_but_not_errors() {
        let cache = TtlCache::default();
        let hour = Duration::from_secs(3_600);
        let get_or = |ttl, value: Result<u8, ()>| cache.get_or_fetch(ttl, ready(value));
        assert_eq!(get_or(hour, Err(())).await, Err(()));
        assert_eq!(get_or(hour, Ok(1)).await, Ok(1));
        assert_eq!(get_or(hour, Ok(2)).await, Ok(1));
        assert_eq!(get_or(Duration::ZERO, Ok(3)).await, Ok(3));
        cache.clear();
        assert_eq!(get_or(hour, Ok(4)).await, Ok(4));
    }
}
