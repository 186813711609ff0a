//! Probes the local etcd snapshots: the newest one, and why the last attempt failed.

use std::sync::Arc;
use std::time::Duration;

use defib_backups::directory::BackupDirectory;
use defib_engine::observation::{ProbeData, ProbeOutcome, SnapshotStatus, UnknownStateCause};
use defib_system::clock::Clock;
use defib_system::timeout_clock;

/// Reads the snapshot directory on a blocking thread.
pub async fn probe_snapshot_directory(directory: &Arc<BackupDirectory>, timeout: Duration) -> ProbeOutcome {
    let task_directory = Arc::clone(directory);
    let task = tokio::task::spawn_blocking(move || task_directory.read_status(Clock::start().now().wall));
    let display_path = || directory.schedule.dir.display();
    match timeout_clock::timeout(timeout, task).await {
        Ok(Ok(Ok(status))) => ProbeOutcome::Succeeded(ProbeData::Snapshots(status)),
        // No snapshot can be restored from an unreadable directory.
        Ok(Ok(Err(error))) => {
            let last_error = Some(format!("{}: {error}", display_path()));
            ProbeOutcome::Succeeded(ProbeData::Snapshots(SnapshotStatus {
                interval: directory.schedule.interval,
                last_error,
                ..SnapshotStatus::default()
            }))
        }
        Ok(Err(error)) => ProbeOutcome::Unknown(UnknownStateCause::LocalError(error.to_string())),
        Err(_) => ProbeOutcome::Unknown(UnknownStateCause::LocalError(format!("timed out reading {}", display_path()))),
    }
}
