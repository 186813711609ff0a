//! Limits the connections of one listener. At the limit, a new connection evicts the oldest.
//!
//! If the listener waited for a free slot, anybody could block it with idle connections. A `/metrics` scraper and
//! `defib pause` send their request at once, so the newest connection matters most.

use std::collections::VecDeque;
use std::future::Future;

use tokio::task::AbortHandle;

/// At most `limit` connections, the oldest first.
#[derive(Debug)]
pub(super) struct ConnectionLimiter {
    limit: usize,
    tasks: VecDeque<AbortHandle>,
    /// Connections that were added since the other tasks last ran.
    spawned_since_yield: usize,
}

impl ConnectionLimiter {
    pub(super) fn new(limit: usize) -> ConnectionLimiter {
        ConnectionLimiter { limit, tasks: VecDeque::new(), spawned_since_yield: 0 }
    }

    /// Serves one more connection. If there are too many, the oldest is closed.
    pub(super) async fn spawn(&mut self, connection: impl Future<Output = ()> + Send + 'static) {
        self.tasks.retain(|task| !task.is_finished());
        if self.tasks.len() >= self.limit
            && let Some(oldest) = self.tasks.pop_front()
        {
            oldest.abort();
        }
        self.tasks.push_back(tokio::spawn(connection).abort_handle());
        // Yield well before the new connections are evicted, so that they get read and closed ones release their file
        // descriptors. Yielding after every connection would make the next one wait for all busy tasks.
        self.spawned_since_yield += 1;
        if self.spawned_since_yield > self.limit / 4 {
            self.spawned_since_yield = 0;
            tokio::task::yield_now().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn newest_connection_evicts_oldest() {
        let mut connections = ConnectionLimiter::new(2);
        let mut tasks = Vec::new();
        for _ in 0..3 {
            let (alive, closed) = oneshot::channel::<()>();
            tasks.push(closed);
            connections
                .spawn(async move {
                    std::future::pending::<()>().await;
                    drop(alive);
                })
                .await;
        }
        assert!((&mut tasks[0]).await.is_err(), "the oldest connection is evicted");
        connections.spawn(async {}).await;
        assert!((&mut tasks[1]).await.is_err(), "the second connection is evicted next");
        // A finished connection does not occupy a slot.
        tokio::task::yield_now().await;
        connections.spawn(async {}).await;
        assert!(tasks[2].try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Empty));
    }
}
