//! The snapshots of etcd on this machine: the newest one, and why the last attempt failed.

use std::sync::Arc;
use std::time::Duration;

use defib_base::awake_time;
use defib_engine::observation::{ProbeData, ProbeKind, ProbeOutcome, SnapshotStatus, UnknownCause};

use crate::snapshot::SnapshotFolder;

/// Reads the folder on a thread that may wait for the disk.
pub async fn poll(snapshots: &Arc<SnapshotFolder>, _: ProbeKind, deadline: Duration) -> ProbeOutcome {
    let own = Arc::clone(snapshots);
    let look = tokio::task::spawn_blocking(move || own.look());
    let folder = || AsRef::<std::path::Path>::as_ref(snapshots.as_ref()).display();
    match awake_time::timeout(deadline, look).await {
        Ok(Ok(Ok(snapshots))) => ProbeOutcome::Healthy(ProbeData::Snapshots(snapshots)),
        // From a folder that cannot be read no snapshot can be restored.
        Ok(Ok(Err(error))) => {
            let failed = Some(format!("{}: {error}", folder()));
            ProbeOutcome::Healthy(ProbeData::Snapshots(SnapshotStatus {
                interval: snapshots.every(),
                newest: None,
                last_error: failed,
            }))
        }
        Ok(Err(error)) => ProbeOutcome::Unknown(UnknownCause::LocalError(error.to_string())),
        Err(_) => ProbeOutcome::Unknown(UnknownCause::LocalError(format!("{}: the disk does not answer", folder()))),
    }
}
