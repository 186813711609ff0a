//! Work on a busy host that does not appear among its tasks: replications, and ZFS reading whole pools.

use std::sync::PoisonError;
use std::time::Duration;

use defib_base::awake_time::AwakeInstant;
use defib_engine::observation::HostTask;

use super::Datacenter;

/// How long a result is used. A scan takes hours.
const SCAN_SERVES: Duration = Duration::from_secs(60);
/// The time between two attempts if ZFS does not answer. If ZFS itself hangs, each request blocks one of the host's few
/// worker processes.
const SILENT_FOR: Duration = Duration::from_secs(600);

/// Which pool of a host ZFS is reading as a whole.
#[derive(Clone, Debug)]
pub(super) struct Scan {
    /// No request is sent until then.
    serves_until: AwakeInstant,
    pool: Option<String>,
}

impl Datacenter {
    /// The replications and scans on a host, and the pool that is scanned.
    pub(super) async fn background(&self, host: &str, until: AwakeInstant) -> (Vec<HostTask>, Option<String>) {
        let (replicated, pool) = tokio::join!(self.client.replicated(host, until), self.scans(host, until));
        let replication = |guest| HostTask { kind: HostTask::REPLICATION.to_owned(), guest: Some(guest) };
        let scan = pool.is_some().then(|| HostTask { kind: HostTask::SCRUB.to_owned(), guest: None });
        (replicated.unwrap_or_default().into_iter().map(replication).chain(scan).collect(), pool)
    }

    async fn scans(&self, host: &str, until: AwakeInstant) -> Option<String> {
        let known = |scan: Scan| {
            let mut scans = self.scans.lock().unwrap_or_else(PoisonError::into_inner);
            match scans.get(host).filter(|known| AwakeInstant::now() < known.serves_until) {
                Some(known) => Some(known.pool.clone()),
                // This is noted before the request, so that several nodes of one host cause only one request.
                None => scans.insert(host.to_owned(), scan).and(None),
            }
        };
        if let Some(pool) = known(Scan { serves_until: AwakeInstant::now() + SILENT_FOR, pool: None }) {
            return pool;
        }
        let pool = self.client.scans(host, until).await.ok()?;
        let scan = Scan { serves_until: AwakeInstant::now() + SCAN_SERVES, pool: pool.clone() };
        self.scans.lock().unwrap_or_else(PoisonError::into_inner).insert(host.to_owned(), scan);
        pool
    }
}
