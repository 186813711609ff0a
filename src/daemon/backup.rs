//! Takes scheduled snapshots of etcd, beside the loop.
//!
//! One snapshot runs at a time, for all clusters together, from a follower that has every entry. A snapshot only reads,
//! but it slows the member down. So none is taken while the cluster has an outage or a run is under way. A failed
//! snapshot is tried again later, and the finding `backup-failed` reports it. Left out: restoring.

use std::sync::Arc;
use std::time::Duration;

use defib_engine::observation::{EtcdStatus, SnapshotStatus};
use defib_engine::time::UnixMs;
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use crate::client::etcd::EtcdMemberClient;
use crate::clients::FleetClients;
use crate::clock::Clock;
use crate::hub::StatusHub;
use crate::sanitize::format_error_chain;
use crate::snapshot::{self, SnapshotDirectory};

/// How often it is checked whether a snapshot is due.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// The wait after a failed snapshot. If the schedule is shorter, that is the wait.
const RETRY_AFTER: Duration = Duration::from_secs(10 * 60);
/// The timeout for a member's status.
const ASK_WITHIN: Duration = Duration::from_secs(5);

/// Takes the snapshots for these folders, one for every cluster with a schedule, for as long as `tasks` live.
/// `turn` is locked during a snapshot of any cluster.
pub(super) fn start<'a>(
    snapshot_folders: impl Iterator<Item = &'a Arc<SnapshotDirectory>>,
    clients: &Arc<FleetClients>,
    (hub, turn): &(Arc<StatusHub>, Arc<Mutex<()>>),
    clock: Clock,
    tasks: &mut JoinSet<()>,
) {
    for snapshots in snapshot_folders {
        tasks.spawn(keep(Arc::clone(snapshots), Arc::clone(clients), Arc::clone(hub), clock, Arc::clone(turn)));
    }
}

async fn keep(
    snapshots: Arc<SnapshotDirectory>,
    clients: Arc<FleetClients>,
    hub: Arc<StatusHub>,
    clock: Clock,
    turn: Arc<Mutex<()>>,
) {
    let retry_after = RETRY_AFTER.min(snapshots.interval());
    let mut failed_at = None;
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let waits = failed_at.is_some_and(|at| clock.tick().since(at) < retry_after);
        if waits || !is_quiet(&hub, snapshots.cluster()) {
            continue;
        }
        let own = Arc::clone(&snapshots);
        let ended = match off_loop(move || own.read_facts().map_err(|error| unusable(&own, &error))).await {
            Ok(kept) if !is_due(&kept, clock.now().wall) => continue,
            Ok(_) => {
                let _turn = turn.lock().await;
                take(&snapshots, &clients.etcd_members(snapshots.cluster()), clock.now().wall).await
            }
            Err(why) => Err(why),
        };
        let cluster = snapshots.cluster();
        match ended {
            Ok(text) => {
                tracing::info!(cluster, "snapshot: {text}");
                snapshots.record_result(None);
                failed_at = None;
            }
            Err(why) => {
                tracing::warn!(cluster, "no snapshot: {why}");
                snapshots.record_result(Some(why));
                failed_at = Some(clock.tick());
            }
        }
    }
}

/// The cluster has no outage, and no run is under way. A cluster without a status yet is not quiet.
fn is_quiet(hub: &StatusHub, cluster: &str) -> bool {
    hub.latest(cluster).1.is_some_and(|status| !status.has_failure() && status.run.is_none())
}

/// If the clock was set back, the newest snapshot lies in the future. It then counts as new, so that not every check
/// takes another one.
fn is_due(kept: &SnapshotStatus, now: UnixMs) -> bool {
    kept.newest.is_none_or(|newest| now.since(newest.taken_at) >= kept.interval)
}

async fn take(
    snapshots: &Arc<SnapshotDirectory>,
    members: &[(String, Arc<EtcdMemberClient>)],
    now: UnixMs,
) -> Result<String, String> {
    let mut asked: Vec<(&String, &Arc<EtcdMemberClient>, EtcdStatus)> = Vec::new();
    let mut mute = Vec::new();
    for (name, member) in members {
        match member.status(ASK_WITHIN).await {
            Ok(status) => asked.push((name, member, status)),
            Err(trouble) => mute.push(format!("{name}: {trouble}")),
        }
    }
    let statuses: Vec<&EtcdStatus> = asked.iter().map(|(_, _, status)| status).collect();
    let source = snapshot::select_source_member(&statuses).and_then(|at| asked.get(at));
    let Some((name, member, _)) = source else {
        let why = if mute.is_empty() { String::new() } else { format!(" ({})", mute.join("; ")) };
        return Err(format!("no member of etcd can give one{why}"));
    };
    let own = Arc::clone(snapshots);
    let file = off_loop(move || own.prepare_next_path(now).map_err(|error| unusable(&own, &error))).await?;
    let saved = snapshot::save_snapshot(member, &file).await.map_err(|error| format_error_chain(&error))?;
    let own = Arc::clone(snapshots);
    let went = off_loop(move || own.prune().map_err(|error| unusable(&own, &error))).await?;
    let gone = if went == 0 { String::new() } else { format!("; {went} old ones are gone") };
    Ok(format!("{} bytes of {name} in {}{gone}", saved.bytes, file.display()))
}

fn unusable(snapshots: &SnapshotDirectory, error: &std::io::Error) -> String {
    format!("{}: {error}", AsRef::<std::path::Path>::as_ref(snapshots).display())
}

/// The disk may be slow, and must not block the loop.
async fn off_loop<T: Send + 'static>(work: impl FnOnce() -> Result<T, String> + Send + 'static) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| Err(error.to_string()))
}

#[cfg(test)]
mod tests {
    use defib_engine::observation::SnapshotInfo;

    use super::*;

    #[test]
    fn one_is_due_when_there_is_none_or_the_newest_is_as_old_as_the_schedule() {
        let kept = |at: Option<i64>| SnapshotStatus {
            interval: Duration::from_secs(60),
            newest: at.map(|at| SnapshotInfo { taken_at: UnixMs(at), bytes: 1 }),
            last_error: None,
        };
        assert!(is_due(&kept(None), UnixMs(0)) && is_due(&kept(Some(0)), UnixMs(60_000)));
        assert!(!is_due(&kept(Some(0)), UnixMs(59_999)) && !is_due(&kept(Some(1_000_000)), UnixMs(0)));
    }
}
