//! Runs slow work off the server thread, so that a 24-hour chart, or the state of hundreds of clusters, does not delay
//! smaller requests.

use std::sync::Arc;

use tokio::sync::Semaphore;

/// How many tasks run at the same time. The others wait.
const MAX_CONCURRENT: usize = 2;

/// A bounded pool of blocking tasks for one listener.
#[derive(Debug)]
pub(super) struct BlockingPool(Arc<Semaphore>);

impl Default for BlockingPool {
    fn default() -> BlockingPool {
        BlockingPool(Arc::new(Semaphore::new(MAX_CONCURRENT)))
    }
}

impl BlockingPool {
    /// Runs `work` on a blocking thread. `None` if the task failed.
    pub(super) async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let permit = Arc::clone(&self.0).acquire_owned().await.ok()?;
        // The task holds the permit, because the client may disconnect long before the work is done.
        let work = move || {
            let result = work();
            drop(permit);
            result
        };
        tokio::task::spawn_blocking(work).await.ok()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::sync_channel;
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn cancelled_request_keeps_its_permit() {
        let pool = Arc::new(BlockingPool::default());
        let (started_tx, started_rx) = sync_channel(MAX_CONCURRENT + 1);
        let mut releases = Vec::new();
        for _ in 0..=MAX_CONCURRENT {
            let (release, released) = sync_channel::<()>(0);
            releases.push(release);
            let pool = Arc::clone(&pool);
            let started_tx = started_tx.clone();
            let work = move || {
                let _ = (started_tx.send(()), released.recv());
            };
            let request = tokio::spawn(async move { pool.run(work).await });
            tokio::task::yield_now().await;
            request.abort();
        }
        for _ in 0..MAX_CONCURRENT {
            started_rx.recv_timeout(Duration::from_secs(20)).unwrap();
        }
        assert_eq!(pool.0.available_permits(), 0, "running work keeps its permit");
        drop(releases);
    }
}
