//! The API worker processes of the mock Proxmox. A host has three unprivileged workers and three root workers. Each has
//! its own state and handles one request at a time.
//!
//! Clients observe two effects. A worker reports CPU usage since *its own* last sample, so its first value is 0. And
//! three requests that wait for dead VMs leave no worker for a fourth.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use tokio::sync::{Semaphore, SemaphorePermit};

/// Workers of one kind per host.
const POOL_SIZE: usize = 3;
/// After this many requests, a worker is replaced by one with empty state.
const MAX_REQUESTS_PER_WORKER: u32 = 1000;
/// A CPU sample is reused until this many CPU-seconds of the host have passed.
const SAMPLE_TTL_CPU_S: f64 = 10.0;

/// The state of one worker process.
#[derive(Default)]
pub(super) struct ApiWorkerProcess {
    request_count: u32,
    samples: BTreeMap<u64, CpuSample>,
}

struct CpuSample {
    at: Instant,
    cpu_s: f64,
    /// The last reported number of CPUs in use.
    cpus_used: f64,
}

impl ApiWorkerProcess {
    /// Returns how many CPUs a process used since this worker's last sample, or 0 for the first sample. `cpu_s` is the
    /// process's total CPU time.
    #[expect(clippy::cast_precision_loss, reason = "CPU counts are small enough to be exact in an f64")]
    pub(super) fn cpus_used_since_last_sample(&mut self, pid: u64, cpu_s: f64, host_cpus: u64, now: Instant) -> f64 {
        let sample = self.samples.entry(pid).or_insert(CpuSample { at: now, cpu_s, cpus_used: 0.0 });
        let elapsed_s = now.duration_since(sample.at).as_secs_f64();
        if elapsed_s * host_cpus as f64 > SAMPLE_TTL_CPU_S {
            *sample = CpuSample { at: now, cpu_s, cpus_used: (cpu_s - sample.cpu_s).max(0.0) / elapsed_s };
        }
        sample.cpus_used
    }
}

/// The workers of one kind on a host.
pub(super) struct ApiWorkerPool {
    permits: Semaphore,
    idle: Mutex<VecDeque<ApiWorkerProcess>>,
}

impl ApiWorkerPool {
    pub(super) fn new() -> Self {
        let idle = (0..POOL_SIZE).map(|_| ApiWorkerProcess::default()).collect();
        Self { permits: Semaphore::new(POOL_SIZE), idle: Mutex::new(idle) }
    }

    /// Waits for a worker, and returns the one that has been idle longest.
    pub(super) async fn acquire(&self) -> WorkerLease<'_> {
        // The semaphore is never closed.
        let permit = self.permits.acquire().await.ok();
        let mut worker = self.idle.lock().unwrap_or_else(PoisonError::into_inner).pop_front().unwrap_or_default();
        worker.request_count += 1;
        WorkerLease { pool: self, worker, _permit: permit }
    }
}

/// A worker that is handling a request.
pub(super) struct WorkerLease<'a> {
    pool: &'a ApiWorkerPool,
    pub(super) worker: ApiWorkerProcess,
    _permit: Option<SemaphorePermit<'a>>,
}

impl Drop for WorkerLease<'_> {
    fn drop(&mut self) {
        let worker = std::mem::take(&mut self.worker);
        let next = if worker.request_count < MAX_REQUESTS_PER_WORKER { worker } else { ApiWorkerProcess::default() };
        self.pool.idle.lock().unwrap_or_else(PoisonError::into_inner).push_back(next);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn first_sample_is_zero_and_samples_are_reused() {
        let mut worker = ApiWorkerProcess::default();
        let started = Instant::now();
        let after = |seconds| started + Duration::from_secs(seconds);
        assert_eq!(worker.cpus_used_since_last_sample(1, 100.0, 2, started), 0.0);
        assert_eq!(
            worker.cpus_used_since_last_sample(1, 104.0, 2, after(4)),
            0.0,
            "the sample is still reused after eight CPU-seconds"
        );
        assert_eq!(worker.cpus_used_since_last_sample(1, 112.0, 2, after(8)), 1.5);
        assert_eq!(worker.cpus_used_since_last_sample(1, 112.0, 2, after(9)), 1.5);
        assert_eq!(worker.cpus_used_since_last_sample(2, 7.0, 2, after(9)), 0.0, "another process");
    }

    #[tokio::test]
    async fn fourth_request_waits_for_a_free_worker() {
        let pool = ApiWorkerPool::new();
        let mut leases = vec![pool.acquire().await, pool.acquire().await, pool.acquire().await];
        let fourth = tokio::time::timeout(Duration::from_millis(20), pool.acquire());
        assert!(fourth.await.is_err());
        let mut first = leases.remove(0);
        first.worker.request_count = MAX_REQUESTS_PER_WORKER;
        first.worker.cpus_used_since_last_sample(1, 1.0, 1, Instant::now());
        drop(first);
        assert!(pool.acquire().await.worker.samples.is_empty(), "the worker must have been replaced");
    }
}
