//! Throttles log lines for errors that can occur once per connection, thousands of times. The first is logged
//! immediately, and the following ones are counted and logged together, so that clients cannot flood the log.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// For each kind of error, at most two lines are logged in this time.
const SUMMARY_INTERVAL: Duration = Duration::from_secs(60);

/// The errors that one cluster's fallback proxy has logged, and how often each has occurred since.
#[derive(Clone, Debug)]
pub(super) struct LogThrottle {
    cluster: Arc<str>,
    suppressed: Arc<Mutex<BTreeMap<&'static str, u64>>>,
    interval: Duration,
}

impl LogThrottle {
    pub(super) fn new(cluster: &str) -> LogThrottle {
        LogThrottle { cluster: cluster.into(), suppressed: Arc::default(), interval: SUMMARY_INTERVAL }
    }

    /// Counts an error, and logs it if it is the first.
    pub(super) fn warn_throttled(&self, message: &'static str) {
        if let Some(more) = self.lock_suppressed().get_mut(message) {
            *more += 1;
            return;
        }
        self.lock_suppressed().insert(message, 0);
        tracing::warn!(cluster = &*self.cluster, "{message}; repeats are counted, not logged");
        let throttle = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(throttle.interval).await;
            let more = throttle.lock_suppressed().remove(message).unwrap_or(0);
            if more > 0 {
                let seconds = throttle.interval.as_secs();
                tracing::warn!(cluster = &*throttle.cluster, more, "{message} ({more} more in the last {seconds}s)");
            }
        });
    }

    fn lock_suppressed(&self) -> std::sync::MutexGuard<'_, BTreeMap<&'static str, u64>> {
        self.suppressed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[derive(Clone, Debug, Default)]
    struct CapturedLogLines(Arc<Mutex<Vec<u8>>>);

    impl CapturedLogLines {
        fn to_vec(&self) -> Vec<String> {
            String::from_utf8(self.0.lock().unwrap().clone()).unwrap().lines().map(str::to_owned).collect()
        }
    }

    impl io::Write for CapturedLogLines {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[tokio::test]
    async fn thousand_errors_log_two_lines() {
        let lines = CapturedLogLines::default();
        let writer = lines.clone();
        let subscriber = tracing_subscriber::fmt().with_writer(move || writer.clone()).finish();
        let _logs = tracing::subscriber::set_default(subscriber);
        let throttle = LogThrottle { interval: Duration::from_millis(50), ..LogThrottle::new("prod") };
        for _ in 0..1_000 {
            throttle.warn_throttled("a client is reset");
        }
        assert_eq!(lines.to_vec().len(), 1, "{:?}", lines.to_vec());
        tokio::time::timeout(Duration::from_secs(20), async {
            while lines.to_vec().len() < 2 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        })
        .await
        .unwrap();
        assert!(lines.to_vec()[1].contains("a client is reset (999 more"), "{:?}", lines.to_vec());
        throttle.warn_throttled("a client is reset");
        assert_eq!(lines.to_vec().len(), 3, "the error is logged again after the interval");
    }
}
