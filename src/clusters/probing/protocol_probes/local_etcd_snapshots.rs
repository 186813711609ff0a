//! Probes the local etcd snapshots: the newest one, and why the last attempt failed.

use std::sync::Arc;
use std::time::Duration;

use defib_engine::observation::{ProbeData, ProbeKind, ProbeOutcome, SnapshotStatus, UnknownStateCause};
use defib_system::stall_free_time;

use crate::etcd_snapshot::SnapshotDirectory;

/// Reads the snapshot directory on a blocking thread.
pub async fn probe_snapshot_directory(
    snapshots: &Arc<SnapshotDirectory>,
    _: ProbeKind,
    deadline: Duration,
) -> ProbeOutcome {
    let task_snapshots = Arc::clone(snapshots);
    let task = tokio::task::spawn_blocking(move || task_snapshots.read_status());
    let dir = || AsRef::<std::path::Path>::as_ref(snapshots.as_ref()).display();
    match stall_free_time::timeout(deadline, task).await {
        Ok(Ok(Ok(snapshots))) => ProbeOutcome::Healthy(ProbeData::Snapshots(snapshots)),
        // No snapshot can be restored from an unreadable directory.
        Ok(Ok(Err(error))) => {
            let last_error = Some(format!("{}: {error}", dir()));
            ProbeOutcome::Healthy(ProbeData::Snapshots(SnapshotStatus {
                interval: snapshots.snapshot_interval(),
                newest_snapshot: None,
                last_error,
            }))
        }
        Ok(Err(error)) => ProbeOutcome::Unknown(UnknownStateCause::LocalError(error.to_string())),
        Err(_) => ProbeOutcome::Unknown(UnknownStateCause::LocalError(format!("timed out reading {}", dir()))),
    }
}
