//! Takes scheduled etcd snapshots in background tasks.
//!
//! One snapshot runs at a time across all clusters, from a follower that has every entry. A snapshot is read-only but
//! slows the member down, so none is taken while the cluster is degraded, in an outage or being repaired. A failed
//! snapshot is retried later, and reported by the finding `backup-failed`. Does not restore snapshots.

use std::sync::Arc;
use std::time::Duration;

use defib_clusters::client::etcd::EtcdMemberClient;
use defib_clusters::etcd_snapshot;
use defib_clusters::etcd_snapshot::SnapshotDirectory;
use defib_clusters::fleet_clients::FleetClients;
use defib_engine::observation::{EtcdStatus, SnapshotStatus};
use defib_engine::time::UnixMs;
use defib_formats::sanitize::format_error_chain;
use defib_presentation::plural::pluralize;
use defib_presentation::status_hub::StatusHub;
use defib_system::clock::Clock;
use tokio::sync::{Mutex, MutexGuard};
use tokio::task::JoinSet;

const DUE_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The wait after a failed snapshot. If the schedule is shorter, that is the wait.
const RETRY_AFTER: Duration = Duration::from_secs(10 * 60);
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// Spawns one task into `tasks` for each cluster with a snapshot schedule. `snapshot_lock` is locked during a snapshot
/// of any cluster.
pub(super) fn spawn_snapshot_schedules<'a>(
    snapshot_dirs: impl Iterator<Item = &'a Arc<SnapshotDirectory>>,
    clients: &Arc<FleetClients>,
    hub: &Arc<StatusHub>,
    snapshot_lock: &Arc<Mutex<()>>,
    clock: Clock,
    tasks: &mut JoinSet<()>,
) {
    for snapshot_dir in snapshot_dirs {
        tasks.spawn(run_schedule(
            Arc::clone(snapshot_dir),
            Arc::clone(clients),
            Arc::clone(hub),
            clock,
            Arc::clone(snapshot_lock),
        ));
    }
}

async fn run_schedule(
    snapshot_dir: Arc<SnapshotDirectory>,
    clients: Arc<FleetClients>,
    hub: Arc<StatusHub>,
    clock: Clock,
    snapshot_lock: Arc<Mutex<()>>,
) {
    let retry_after = RETRY_AFTER.min(snapshot_dir.snapshot_interval());
    let mut failed_at = None;
    loop {
        tokio::time::sleep(DUE_CHECK_INTERVAL).await;
        let backing_off = failed_at.is_some_and(|at| clock.monotonic_now().duration_since(at) < retry_after);
        if backing_off || !is_safe_to_snapshot(&hub, snapshot_dir.cluster_name()) {
            continue;
        }
        let dir = Arc::clone(&snapshot_dir);
        let listing = run_blocking(move || dir.read_status().map_err(|error| dir_error_message(&dir, &error))).await;
        let result = match listing {
            Ok(existing) if !is_due(&existing, clock.now().wall) => continue,
            Ok(_) => {
                let Some(_guard) = lock_if_safe(&snapshot_lock, &hub, snapshot_dir.cluster_name()).await else {
                    continue;
                };
                take_snapshot(
                    &snapshot_dir,
                    &clients.etcd_member_clients(snapshot_dir.cluster_name()),
                    clock.now().wall,
                )
                .await
            }
            Err(reason) => Err(reason),
        };
        let cluster = snapshot_dir.cluster_name();
        match result {
            Ok(text) => {
                tracing::info!(cluster, "etcd snapshot saved: {text}");
                snapshot_dir.set_last_error(None);
                failed_at = None;
            }
            Err(reason) => {
                tracing::warn!(cluster, "etcd snapshot failed: {reason}");
                snapshot_dir.set_last_error(Some(reason));
                failed_at = Some(clock.monotonic_now());
            }
        }
    }
}

/// Waits for the snapshots of other clusters. Returns `None` if a snapshot is no longer safe by then.
async fn lock_if_safe<'a>(lock: &'a Mutex<()>, hub: &StatusHub, cluster: &str) -> Option<MutexGuard<'a, ()>> {
    let guard = lock.lock().await;
    is_safe_to_snapshot(hub, cluster).then_some(guard)
}

/// Returns whether the cluster is neither degraded nor in an outage, and no playbook is running. False until its first
/// status.
fn is_safe_to_snapshot(hub: &StatusHub, cluster: &str) -> bool {
    let (_, status) = hub.latest_status(cluster);
    status.is_some_and(|status| !status.has_outage_or_degradation() && status.active_run.is_none())
}

/// A snapshot dated in the future, after the clock was set back, counts as recent. Otherwise every check would take
/// another one.
fn is_due(existing: &SnapshotStatus, now: UnixMs) -> bool {
    existing.newest_snapshot.is_none_or(|newest| now.duration_since(newest.taken_at) >= existing.interval)
}

async fn take_snapshot(
    snapshot_dir: &Arc<SnapshotDirectory>,
    members: &[(String, Arc<EtcdMemberClient>)],
    now: UnixMs,
) -> Result<String, String> {
    let mut responding: Vec<(&String, &Arc<EtcdMemberClient>, EtcdStatus)> = Vec::new();
    let mut unresponsive = Vec::new();
    for (name, member) in members {
        match member.status(STATUS_TIMEOUT).await {
            Ok(status) => responding.push((name, member, status)),
            Err(error) => unresponsive.push(format!("{name}: {error}")),
        }
    }
    let statuses: Vec<&EtcdStatus> = responding.iter().map(|(_, _, status)| status).collect();
    let source = etcd_snapshot::select_snapshot_source_member(&statuses).and_then(|index| responding.get(index));
    let Some((name, member, _)) = source else {
        let reason = if unresponsive.is_empty() { String::new() } else { format!(" ({})", unresponsive.join("; ")) };
        return Err(format!("no etcd member can provide a snapshot{reason}"));
    };
    let dir = Arc::clone(snapshot_dir);
    let file =
        run_blocking(move || dir.prepare_next_snapshot_path(now).map_err(|error| dir_error_message(&dir, &error)))
            .await?;
    let saved = etcd_snapshot::save_snapshot(member, &file).await.map_err(|error| format_error_chain(&error))?;
    let dir = Arc::clone(snapshot_dir);
    let pruned =
        run_blocking(move || dir.prune_old_snapshots().map_err(|error| dir_error_message(&dir, &error))).await?;
    let pruned_note =
        if pruned == 0 { String::new() } else { format!("; pruned {}", pluralize(pruned, "old snapshot")) };
    Ok(format!("wrote {} bytes from {name} to {}{pruned_note}", saved.size_bytes, file.display()))
}

fn dir_error_message(snapshot_dir: &SnapshotDirectory, error: &std::io::Error) -> String {
    format!("{}: {error}", AsRef::<std::path::Path>::as_ref(snapshot_dir).display())
}

/// The disk may be slow, and must not block the loop.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| Err(error.to_string()))
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use defib_engine::interface::status::{ClusterStatus, RunStatus};
    use defib_engine::observation::SnapshotInfo;
    use defib_presentation::status_hub::StatusHubSettings;

    use super::*;

    #[tokio::test]
    async fn queued_snapshot_is_skipped_if_a_repair_has_started() {
        let (hub, _commands) = StatusHub::new(Clock::start(), StatusHubSettings::default());
        hub.publish_status("prod", &ClusterStatus::default());
        let lock = Mutex::new(());
        let running_snapshot = lock_if_safe(&lock, &hub, "prod").await.unwrap();
        let mut queued_snapshot = std::pin::pin!(lock_if_safe(&lock, &hub, "prod"));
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
    fn snapshot_is_due_when_missing_or_as_old_as_the_interval() {
        let status_with_snapshot_at = |at: Option<i64>| SnapshotStatus {
            interval: Duration::from_secs(60),
            newest_snapshot: at.map(|at| SnapshotInfo { taken_at: UnixMs(at), size_bytes: 1 }),
            last_error: None,
        };
        assert!(
            is_due(&status_with_snapshot_at(None), UnixMs(0))
                && is_due(&status_with_snapshot_at(Some(0)), UnixMs(60_000))
        );
        assert!(
            !is_due(&status_with_snapshot_at(Some(0)), UnixMs(59_999))
                && !is_due(&status_with_snapshot_at(Some(1_000_000)), UnixMs(0))
        );
    }
}
