//! Detects work on a busy host that does not appear among its tasks: replications, and ZFS scrubs and resilvers.

use std::sync::PoisonError;
use std::time::Duration;

use defib_engine::observation::HostTask;
use defib_system::timeout_clock::StallExcludingInstant;

use super::ProxmoxDriver;

/// How long a result is cached. A scan takes hours.
const ZFS_SCAN_CACHE_TTL: Duration = Duration::from_secs(60);
/// The delay before a retry if ZFS does not respond. If ZFS itself hangs, each request blocks one of the host's few
/// worker processes.
const ZFS_QUERY_RETRY_DELAY: Duration = Duration::from_secs(600);

/// The cached result of checking which ZFS pool of a host is being scanned.
#[derive(Clone, Debug)]
pub(super) struct CachedZfsScan {
    /// No request is sent until then.
    valid_until: StallExcludingInstant,
    pool_being_scanned: Option<String>,
}

impl ProxmoxDriver {
    /// Returns the replications and scans on a host, and the pool that is being scanned.
    pub(super) async fn replication_and_scrub_tasks(
        &self,
        host: &str,
        deadline: StallExcludingInstant,
    ) -> (Vec<HostTask>, Option<String>) {
        let (replicating, pool) = tokio::join!(
            self.client.replicating_guest_ids(host, deadline),
            self.cached_pool_being_scanned(host, deadline)
        );
        let mut tasks = Vec::new();
        for guest in replicating.unwrap_or_default() {
            tasks.push(HostTask { kind: HostTask::REPLICATION_KIND.to_owned(), guest_id: Some(guest) });
        }
        if pool.is_some() {
            tasks.push(HostTask { kind: HostTask::SCRUB_KIND.to_owned(), guest_id: None });
        }
        (tasks, pool)
    }

    async fn cached_pool_being_scanned(&self, host: &str, deadline: StallExcludingInstant) -> Option<String> {
        {
            let mut scans = self.zfs_scans.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some(cached) = scans.get(host)
                && StallExcludingInstant::now() < cached.valid_until
            {
                return cached.pool_being_scanned.clone();
            }
            // Insert before the request, so that several nodes on one host cause only one request.
            let placeholder = CachedZfsScan {
                valid_until: StallExcludingInstant::now() + ZFS_QUERY_RETRY_DELAY,
                pool_being_scanned: None,
            };
            scans.insert(host.to_owned(), placeholder);
        }
        let pool = self.client.zfs_pool_being_scanned(host, deadline).await.ok()?;
        let scan = CachedZfsScan {
            valid_until: StallExcludingInstant::now() + ZFS_SCAN_CACHE_TTL,
            pool_being_scanned: pool.clone(),
        };
        self.zfs_scans.lock().unwrap_or_else(PoisonError::into_inner).insert(host.to_owned(), scan);
        pool
    }
}
