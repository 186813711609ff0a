//! Decides when the clusters' etcd revisions are written to the journal. They rise all the time, so one write a minute
//! covers all clusters. The blocking evidence is written again as often, in case the journal has rejected a change.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::observation::{ClusterId, EtcdDataVersion};
use defib_engine::time::{ClockReading, MonotonicTime};
use defib_journal::WriteBatch;

use super::ClusterBackend;
use super::engine_io::DaemonEngineIo;
use crate::engine_driver::EngineDriver;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

type Versions = BTreeMap<ClusterId, EtcdDataVersion>;

#[derive(Default)]
pub(super) struct EtcdDataSaver {
    next_check_at: MonotonicTime,
    next_save_at: MonotonicTime,
    next_evidence_save_at: MonotonicTime,
}

impl EtcdDataSaver {
    /// Whether `current` must replace `saved` now. Only a rising revision can wait.
    fn is_save_due(&self, now: MonotonicTime, saved: &Versions, current: &Versions) -> bool {
        let has_only_risen = |(cluster, new): (&ClusterId, &EtcdDataVersion)| {
            saved.get(cluster).is_some_and(|old| old.cluster_uid == new.cluster_uid && old.revision <= new.revision)
        };
        current != saved && (now >= self.next_save_at || !current.iter().all(has_only_risen))
    }
}

impl<B: ClusterBackend> EngineDriver<DaemonEngineIo<B>> {
    pub(super) fn save_etcd_data_versions_if_due(&mut self, now: ClockReading) {
        if now.monotonic < self.io.etcd_data_saver.next_check_at {
            return;
        }
        let current = self.etcd_data_versions();
        let saver = &mut self.io.etcd_data_saver;
        saver.next_check_at = now.monotonic + CHECK_INTERVAL;
        if saver.is_save_due(now.monotonic, self.io.pauses_and_limits.etcd_data_versions(), &current) {
            saver.next_save_at = now.monotonic + SAVE_INTERVAL;
            self.save_etcd_data_versions();
        }
        if now.monotonic >= self.io.etcd_data_saver.next_evidence_save_at {
            self.io.etcd_data_saver.next_evidence_save_at = now.monotonic + SAVE_INTERVAL;
            let batch = self.io.pauses_and_limits.all_blocking_evidence(now);
            self.io.append_to_journal(batch);
        }
    }

    pub(super) fn save_etcd_data_versions(&mut self) {
        let current = self.etcd_data_versions();
        self.io.pauses_and_limits.etcd_data_versions().clone_from(&current);
        self.io.append_to_journal(WriteBatch { etcd_data_versions: Some(current), ..WriteBatch::default() });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_rising_revision_waits() {
        let versions = |revision| Versions::from([("prod".into(), EtcdDataVersion { revision, ..Default::default() })]);
        let saver = EtcdDataSaver { next_save_at: MonotonicTime(60_000), ..EtcdDataSaver::default() };
        let is_due =
            |at_ms, saved: &Versions, revision| saver.is_save_due(MonotonicTime(at_ms), saved, &versions(revision));
        assert!(is_due(0, &Versions::new(), 100) && is_due(0, &versions(200), 50));
        assert!(!is_due(59_000, &versions(100), 200) && is_due(60_000, &versions(100), 200));
        assert!(!is_due(60_000, &versions(100), 100));
    }
}
