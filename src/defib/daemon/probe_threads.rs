//! The threads that talk to the clusters: one for every [`CLUSTERS_PER_THREAD`] clusters, and at most one per core.
//!
//! Each has its own runtime, so a request and its response are handled on one thread. Threads are never removed.

use std::io;
use std::sync::Arc;

use defib_clusters::probing::start_throttle::ProbeStartThrottle;
use defib_system::timeout_clock;
use tokio::runtime::EnterGuard;

use super::runtime_thread::RuntimeThread;

/// This many clusters use about a quarter of a 2 GHz core. More threads would only wake more often.
const CLUSTERS_PER_THREAD: usize = 64;

pub(super) struct ProbeThread {
    runtime: RuntimeThread,
    pub(super) start_throttle: Arc<ProbeStartThrottle>,
}

impl ProbeThread {
    fn start() -> io::Result<Arc<ProbeThread>> {
        let runtime =
            RuntimeThread::start("clusters", async { match timeout_clock::run_stall_detection_timer().await {} })?;
        Ok(Arc::new(ProbeThread { runtime, start_throttle: Arc::default() }))
    }

    /// Tasks that are spawned while this guard lives run on this thread.
    pub(super) fn enter_runtime(&self) -> EnterGuard<'_> {
        self.runtime.enter_runtime()
    }
}

pub(super) struct ProbeThreads {
    first: Arc<ProbeThread>,
    others: Vec<Arc<ProbeThread>>,
}

impl ProbeThreads {
    /// Starts the first thread.
    ///
    /// # Errors
    /// The system cannot start a thread.
    pub(super) fn start() -> io::Result<ProbeThreads> {
        Ok(ProbeThreads { first: ProbeThread::start()?, others: Vec::new() })
    }

    pub(super) fn first(&self) -> &Arc<ProbeThread> {
        &self.first
    }

    /// Starts the threads that this many clusters need. If that fails, the clusters share fewer threads.
    pub(super) fn spawn_enough_for_clusters(&mut self, cluster_count: usize) {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        for _ in self.others.len() + 1..cluster_count.div_ceil(CLUSTERS_PER_THREAD).min(cores) {
            match ProbeThread::start() {
                Ok(thread) => self.others.push(thread),
                Err(error) => return tracing::warn!(%error, "cannot start another probe thread"),
            }
        }
    }

    /// Returns the thread with the fewest clusters. Each cluster holds one reference to its thread.
    pub(super) fn least_used(&self) -> Arc<ProbeThread> {
        let least_used = self.others.iter().chain([&self.first]).min_by_key(|thread| Arc::strong_count(thread));
        Arc::clone(least_used.unwrap_or(&self.first))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spreads_many_clusters_evenly_over_all_cores() {
        let cores = std::thread::available_parallelism().unwrap().get();
        let mut threads = ProbeThreads::start().unwrap();
        threads.spawn_enough_for_clusters(CLUSTERS_PER_THREAD);
        assert_eq!(threads.others.len(), 0);
        threads.spawn_enough_for_clusters(usize::MAX);
        assert_eq!(threads.others.len() + 1, cores);
        let _clusters: Vec<_> = (0..3 * cores).map(|_| threads.least_used()).collect();
        assert!(threads.others.iter().chain([&threads.first]).all(|thread| Arc::strong_count(thread) == 4));
    }
}
