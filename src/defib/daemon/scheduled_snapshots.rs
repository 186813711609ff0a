//! Takes scheduled etcd backups, and copies them to the bucket, in background tasks.
//!
//! One snapshot runs at a time across all clusters, from a follower that has every entry. A snapshot is read-only but
//! slows the member down, so none is taken during an outage of the API or a repair, and other failures postpone it.
//! Uploads have their own task, so a slow bucket delays no snapshot. Failures are retried later, and reported as
//! findings.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use defib_backups::bucket::{BackupBucket, BucketError};
use defib_backups::directory::BackupDirectory;
use defib_backups::inventory::{Backup, Inventory};
use defib_backups::record::BackupRecord;
use defib_backups::run_blocking;
use defib_clusters::etcd_snapshot::{self, SnapshotError};
use defib_config::ClusterConfig;
use defib_engine::diagnosis::{self, Component};
use defib_engine::finding::Severity;
use defib_engine::interface::status::Finding;
use defib_engine::observation::{ClusterUid, SnapshotStatus};
use defib_engine::time::UnixMs;
use defib_formats::sanitize::format_error_chain;
use defib_presentation::status_hub::StatusHub;
use defib_system::clock::Clock;
use defib_transport::ProbeError;
use tokio::sync::{Mutex, MutexGuard, Notify};
use tokio::task::JoinSet;

use crate::backup_identity::IdentitySource;

const DUE_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The wait after a failure. If the schedule is shorter, that is the wait.
const RETRY_AFTER: Duration = Duration::from_secs(10 * 60);
/// A cluster that stays degraded needs its backups all the more. If the schedule is shorter, that is the limit.
const MAX_POSTPONEMENT: Duration = Duration::from_secs(30 * 60);
/// The first backup in a directory waits this long for the bucket's last good one.
const BASELINE_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, thiserror::Error)]
enum BackupError {
    #[error("no etcd member can provide a snapshot{}", String::from_iter(.0.iter().map(|(node, error)| format!("; {node}: {error}"))))]
    NoSource(Vec<(String, ProbeError)>),
    #[error("{node}")]
    Snapshot { node: String, source: SnapshotError },
    #[error("{}", .0.display())]
    Directory(PathBuf, #[source] io::Error),
}

/// The schedule of one cluster.
pub(super) struct BackupSchedule {
    pub(super) cluster: ClusterConfig,
    pub(super) directory: Arc<BackupDirectory>,
    pub(super) hub: Arc<StatusHub>,
    /// Locked during a snapshot of any cluster.
    pub(super) snapshot_lock: Arc<Mutex<()>>,
    pub(super) clock: Clock,
}

impl BackupSchedule {
    pub(super) fn spawn(self, identities: Arc<IdentitySource>, tasks: &mut JoinSet<()>) {
        tasks.spawn(async move {
            let directory = Arc::clone(&self.directory);
            let _ = tokio::task::spawn_blocking(move || identities.read(&directory.cluster).apply_to(&directory)).await;
            let new_backup = Notify::new();
            tokio::join!(self.run(&new_backup), keep_bucket_updated(&self.directory, &new_backup, self.clock));
        });
    }

    async fn run(&self, new_backup: &Notify) {
        let cluster = self.cluster.name.as_str();
        let mut due_since = None;
        loop {
            tokio::time::sleep(DUE_CHECK_INTERVAL).await;
            match self.take_backup_if_due(&mut due_since).await {
                Ok(None) => {}
                Ok(Some(BackupRecord { file, node, revision, verdict, .. })) => {
                    tracing::info!(cluster, node, revision, "etcd snapshot saved: {file} {verdict}");
                    self.directory.state().snapshot_error = None;
                    new_backup.notify_one();
                }
                Err(error) => {
                    let reason = format_error_chain(&error);
                    tracing::warn!(cluster, "etcd snapshot failed: {reason}");
                    self.directory.state().snapshot_error = Some(reason);
                    tokio::time::sleep(RETRY_AFTER.min(self.directory.schedule.interval)).await;
                }
            }
        }
    }

    async fn take_backup_if_due(&self, due_since: &mut Option<Instant>) -> Result<Option<BackupRecord>, BackupError> {
        let now = self.clock.now().wall;
        let needs_backup = move |directory: &BackupDirectory| {
            directory.verify_last_good(now)?;
            // Scripts that copy the backups look for the current name.
            let was_renamed = directory.inventory(now)?.counted().all(|backup| backup.id.cluster != directory.cluster);
            Ok(was_renamed || is_due(&directory.read_status(now)?, now))
        };
        if !self.in_directory(needs_backup).await? {
            *due_since = None;
            return Ok(None);
        }
        let postponed = due_since.get_or_insert_with(Instant::now).elapsed();
        let is_overdue = postponed >= MAX_POSTPONEMENT.min(self.directory.schedule.interval);
        if !is_safe_to_snapshot(&self.hub, &self.cluster.name, is_overdue) {
            return Ok(None);
        }
        let Some(_guard) = lock_if_safe(&self.snapshot_lock, &self.hub, &self.cluster.name, is_overdue).await else {
            return Ok(None);
        };
        let (member, errors) = etcd_snapshot::choose_source(&self.cluster, None).await;
        let member = member.ok_or(BackupError::NoSource(errors))?;
        let now = self.clock.now().wall;
        let pending = self.in_directory(move |directory| directory.begin_backup(now)).await?;
        let dir = &self.directory.schedule.dir;
        let receive = async {
            member.source.start_snapshot().await?.write_to(&pending.snapshot.file, dir).await?;
            let inspected = run_blocking(move || pending.inspect().map(|content| (pending, content))).await;
            inspected.map_err(|error| SnapshotError::from_check(error, dir))
        };
        let (pending, content) = receive.await.map_err(|error| match error {
            SnapshotError::Write(path, error) => BackupError::Directory(path, error),
            source => BackupError::Snapshot { node: member.node.clone(), source },
        })?;
        self.directory.note_served(content.cluster_uid);
        let baseline = self.baseline(content.cluster_uid, now).await?;
        let store = move |directory: &BackupDirectory| {
            let record = directory.finish_backup(pending, content, &member.node, baseline.as_ref())?;
            directory.prune(now).map(|()| record)
        };
        self.in_directory(store).await.map(Some)
    }

    /// On a new host, only the bucket knows what the cluster used to contain.
    async fn baseline(&self, uid: ClusterUid, now: UnixMs) -> Result<Option<BackupRecord>, BackupError> {
        let local = self.in_directory(move |directory| directory.inventory(now)).await?;
        if let Some(record) = local.baseline() {
            return Ok(Some(record.clone()));
        }
        let is_baseline = |backup: &Backup| backup.has_passed_checks() && !backup.cluster_uid().conflicts_with(uid);
        let has_baseline = |read: &[Backup]| read.last().is_some_and(is_baseline);
        let from_bucket = async { open_bucket(&self.directory).await.ok()??.backups(has_baseline).await.ok() };
        let remote = tokio::time::timeout(BASELINE_TIMEOUT, from_bucket).await.unwrap_or_default();
        Ok(Inventory::new(remote.unwrap_or_default(), uid, now).baseline().cloned())
    }

    async fn in_directory<T: Send + 'static>(
        &self,
        work: impl FnOnce(&BackupDirectory) -> io::Result<T> + Send + 'static,
    ) -> Result<T, BackupError> {
        let directory = Arc::clone(&self.directory);
        let result = run_blocking(move || work(&directory)).await;
        result.map_err(|error| BackupError::Directory(self.directory.schedule.dir.clone(), error))
    }
}

/// Reads the key each time, so that a rotation needs no restart.
async fn open_bucket(directory: &Arc<BackupDirectory>) -> Result<Option<BackupBucket>, BucketError> {
    let directory = Arc::clone(directory);
    let open = move || directory.schedule.bucket.as_ref().map(|bucket| BackupBucket::new(directory.names(), bucket));
    run_blocking(move || open().transpose()).await
}

async fn keep_bucket_updated(directory: &Arc<BackupDirectory>, new_backup: &Notify, clock: Clock) {
    if directory.schedule.bucket.is_none() || directory.schedule.withholds_uploads() {
        return;
    }
    let mut has_reported_other_cluster = false;
    loop {
        let update = async {
            match open_bucket(directory).await? {
                Some(bucket) => bucket.update_from(directory, clock.now().wall).await,
                None => Ok(false),
            }
        };
        let result = update.await;
        if matches!(result, Ok(true)) && !std::mem::replace(&mut has_reported_other_cluster, true) {
            tracing::warn!(cluster = directory.cluster, "the bucket has backups of another cluster with this name");
        }
        let error = result.err().map(|error| format_error_chain(&error));
        directory.state().upload_error.clone_from(&error);
        match error {
            None => new_backup.notified().await,
            Some(error) => {
                tracing::warn!(cluster = directory.cluster, "cannot update the bucket of etcd backups: {error}");
                let _ = tokio::time::timeout(RETRY_AFTER, new_backup.notified()).await;
            }
        }
    }
}

/// Waits for the snapshots of other clusters. Returns `None` if a snapshot is no longer safe by then.
async fn lock_if_safe<'a>(
    lock: &'a Mutex<()>,
    hub: &StatusHub,
    cluster: &str,
    is_overdue: bool,
) -> Option<MutexGuard<'a, ()>> {
    let guard = lock.lock().await;
    is_safe_to_snapshot(hub, cluster, is_overdue).then_some(guard)
}

/// False until the cluster's first status.
fn is_safe_to_snapshot(hub: &StatusHub, cluster: &str, is_overdue: bool) -> bool {
    let forbids = |finding: &Finding| {
        let component = diagnosis::find_rule(finding.key.rule_name).map(|rule| rule.component);
        let spares_etcd = finding.severity != Severity::Outage
            || matches!(component, Some(Component::ControllerManager | Component::Scheduler));
        finding.severity.is_outage_or_degraded() && !(is_overdue && spares_etcd)
    };
    let (_, status) = hub.latest_status(cluster);
    status.is_some_and(|status| status.active_run.is_none() && !status.findings.iter().any(forbids))
}

fn is_due(existing: &SnapshotStatus, now: UnixMs) -> bool {
    existing.newest_snapshot.is_none_or(|newest| now.duration_since(newest.taken_at) >= existing.interval)
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use defib_engine::finding::{FindingKey, FindingSubject, Standing};
    use defib_engine::interface::status::{ClusterStatus, RunStatus};
    use defib_engine::observation::{BackupVerdict, SnapshotInfo};
    use defib_presentation::status_hub::StatusHubSettings;

    use super::*;

    #[tokio::test]
    async fn queued_snapshot_is_skipped_if_a_repair_has_started() {
        let (hub, _commands) = StatusHub::new(Clock::start(), StatusHubSettings::default());
        hub.publish_status("prod", &ClusterStatus::default());
        let lock = Mutex::new(());
        let running_snapshot = lock_if_safe(&lock, &hub, "prod", true).await.unwrap();
        let mut queued_snapshot = std::pin::pin!(lock_if_safe(&lock, &hub, "prod", true));
        assert!(queued_snapshot.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());

        let run = RunStatus {
            id: "R-1".to_owned(),
            playbook: "restart-kubelet".to_owned(),
            node: "cp1".to_owned(),
            phase_description: "is running",
            effect_description: None,
            starts_at: None,
            modifies_node: true,
        };
        hub.publish_status("prod", &ClusterStatus { active_run: Some(run), ..ClusterStatus::default() });
        drop(running_snapshot);
        assert!(queued_snapshot.await.is_none());
    }

    #[test]
    fn only_an_outage_of_the_api_prevents_an_overdue_snapshot() {
        let (hub, _commands) = StatusHub::new(Clock::start(), StatusHubSettings::default());
        for (rule_name, is_taken) in [("pods-not-scheduled", true), ("etcd-quorum-lost", false)] {
            let rule = diagnosis::find_rule(rule_name).unwrap();
            let finding = Finding {
                key: FindingKey { rule_name, subject: FindingSubject::Cluster },
                layer: rule.layer(),
                severity: rule.severity,
                started_at: UnixMs(0),
                standing: Standing::Present(UnixMs(0)),
                evidence_text: String::new(),
                explained_by: Vec::new(),
            };
            hub.publish_status("prod", &ClusterStatus { findings: vec![finding], ..ClusterStatus::default() });
            assert!(!is_safe_to_snapshot(&hub, "prod", false));
            assert_eq!(is_safe_to_snapshot(&hub, "prod", true), is_taken);
        }
    }

    #[test]
    fn snapshot_is_due_when_missing_or_as_old_as_the_interval() {
        let status_with_snapshot_at = |at: Option<i64>| SnapshotStatus {
            interval: Duration::from_secs(60),
            newest_snapshot: at.map(|at| SnapshotInfo { taken_at: UnixMs(at), size_bytes: 1 }),
            newest_verdict: Some(BackupVerdict::Good),
            ..SnapshotStatus::default()
        };
        assert!(
            is_due(&status_with_snapshot_at(None), UnixMs(0))
                && is_due(&status_with_snapshot_at(Some(0)), UnixMs(60_000))
        );
        assert!(!is_due(&status_with_snapshot_at(Some(0)), UnixMs(59_999)));
    }
}
