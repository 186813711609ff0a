//! Tests whether a datastore is compacted, by asking the API server for a revision that was current earlier.
//!
//! The API server answers `410 Gone` once that revision is compacted. Both requests select a lease that does not exist,
//! so each reads one key, however large the database is.

use std::time::Instant;

use defib_engine::observation::{CompactionProgress, ProbeData, ProbeFailure};
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;

use super::require_success;
use crate::client::kubernetes::ApiServerClient;

/// Leases change every few seconds, so the API server's cache soon forgets their old revisions.
const LEASES_PATH: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
const SELECTOR: &str = "fieldSelector=metadata.name%3Ddefib-compaction-probe";
/// kine never compacts the latest revisions.
const ALWAYS_RETAINED_REVISIONS: u64 = 1_000;

#[derive(Debug, Default)]
pub(super) struct CompactionTracker {
    /// The oldest revision that defib has seen and that is not known to be compacted.
    watched_revision: Option<u64>,
    compactable_since: Option<Instant>,
}

impl CompactionTracker {
    pub(super) async fn probe(
        &mut self,
        client: &ApiServerClient,
        deadline: StallExcludingInstant,
    ) -> Result<ProbeData, ProbeError> {
        let mut connection = client.connect_uncached(deadline).await?;
        let response = connection.get(&format!("{LEASES_PATH}?{SELECTOR}"), deadline).await?;
        require_success(response.status, LEASES_PATH)?;
        let current = parse_revision(&response.body)?;
        let mut is_compacted = false;
        if let Some(revision) = self.compactable_revision(current) {
            let path = format!("{LEASES_PATH}?{SELECTOR}&resourceVersionMatch=Exact&resourceVersion={revision}");
            let status = connection.get(&path, deadline).await?.status;
            is_compacted = status == 410;
            if !is_compacted {
                require_success(status, LEASES_PATH)?;
            }
        }
        Ok(ProbeData::DatastoreCompaction(self.advance(current, is_compacted, Instant::now())))
    }

    fn compactable_revision(&self, current: u64) -> Option<u64> {
        self.watched_revision.filter(|revision| current.saturating_sub(*revision) > ALWAYS_RETAINED_REVISIONS)
    }

    fn advance(&mut self, current: u64, is_compacted: bool, now: Instant) -> CompactionProgress {
        // After a restore, the revision can be lower.
        if is_compacted || self.watched_revision > Some(current) {
            *self = CompactionTracker::default();
        }
        let watched = *self.watched_revision.get_or_insert(current);
        let since =
            if self.compactable_revision(current).is_some() { *self.compactable_since.get_or_insert(now) } else { now };
        CompactionProgress { retained_revisions: current - watched, overdue_for: now.duration_since(since) }
    }
}

fn parse_revision(list: &str) -> Result<u64, ProbeFailure> {
    let list: serde_json::Value = serde_json::from_str(list).unwrap_or_default();
    let revision = list["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok());
    revision.ok_or_else(|| ProbeFailure::MalformedResponse("expected a list with a resource version".to_owned()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_a_compactable_revision_is_overdue() {
        let start = Instant::now();
        let mut tracker = CompactionTracker::default();
        let samples =
            [(100, false), (1_100, false), (1_101, false), (1_200, false), (1_300, true), (2_400, false), (50, false)];
        let overdue = (0..).zip(samples).map(|(hour, (revision, is_compacted))| {
            tracker.advance(revision, is_compacted, start + Duration::from_secs(hour * 3_600)).overdue_for.as_secs()
        });
        assert_eq!(Vec::from_iter(overdue), [0, 0, 0, 3_600, 0, 0, 0]);
    }
}
