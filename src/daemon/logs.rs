//! Receives the machines' logs on a thread of its own. Tells the receiver which node has which address, and has the
//! lines around each incident kept.

mod rename;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

pub(super) use self::rename::move_folders;
use super::DaemonError;
use super::reload::Loaded;
use super::thread::Thread;
use crate::config::{ClusterConfig, Config};
use crate::hub::StatusHub;
use crate::journal::RecordBody;
use crate::journal::successors::SuccessorsBody;
use crate::logs::{ArchivedIncident, IncidentLogArchiver, LogDirectory, LogReceiver, SenderRegistry};
use crate::observe::worker_addresses;

/// How often the addresses and the open incidents are looked up.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Starts the thread, if `logs` is configured. `loaded`: the configuration, and every later one.
pub(super) fn start(
    mut loaded: watch::Receiver<Arc<Loaded>>,
    hub: &Arc<StatusHub>,
) -> Result<Option<Thread>, DaemonError> {
    let first = Arc::clone(&loaded.borrow());
    let Some(logs) = first.config.logs else { return Ok(None) };
    let (folder, senders, hub) =
        (LogDirectory::in_journal_dir(&first.config.journal_dir), SenderRegistry::default(), Arc::clone(hub));
    tell(&senders, &first.config, &hub);
    let work = async move {
        let mut revision = 0;
        loop {
            let keeper = IncidentLogArchiver::new(folder.clone(), logs.max_bytes);
            let receives = tokio::spawn(LogReceiver::new(logs, folder.clone(), senders.clone(), hub.clock()).run());
            let renames = follow(&mut loaded, (&hub, &mut revision), &senders, keeper).await;
            receives.abort();
            let Some(renames) = renames else { return };
            // Senders connect again by themselves.
            let _ = receives.await;
            renames.iter().for_each(|heirs| move_folders(&folder, heirs));
            tell(&senders, &Arc::clone(&loaded.borrow()).config, &hub);
        }
    };
    Thread::start("logs", work).map(Some).map_err(DaemonError::Logs)
}

/// Runs until a reload renames a cluster or a node, and returns the renames after the hub's `revision`.
async fn follow(
    loaded: &mut watch::Receiver<Arc<Loaded>>,
    (hub, revision): (&StatusHub, &mut u64),
    senders: &SenderRegistry,
    mut keeper: IncidentLogArchiver,
) -> Option<Vec<SuccessorsBody>> {
    let (mut failed, mut current) = (false, Arc::clone(&loaded.borrow()));
    loop {
        if let Ok(changed) = tokio::time::timeout(LOOK_EVERY, loaded.changed()).await {
            changed.ok()?;
            current = Arc::clone(&loaded.borrow());
            let mut renames = Vec::new();
            for (newest, record) in hub.records_after(*revision) {
                *revision = newest;
                if let RecordBody::Successors(heirs) = &record.body {
                    renames.push(heirs.clone());
                }
            }
            if !renames.is_empty() {
                return Some(renames);
            }
        }
        tell(senders, &current.config, hub);
        let open: Vec<ArchivedIncident> =
            current.config.clusters.iter().flat_map(|cluster| incidents(cluster, hub)).collect();
        let now_ms = hub.clock().now().wall.0;
        // The first copy reads ten minutes of every node, and UDP does not wait for that.
        let keeps = tokio::task::spawn_blocking(move || (keeper.archive(&open, now_ms), keeper));
        let (kept, same) = keeps.await.ok()?;
        if let (Err(error), false) = (&kept, failed) {
            tracing::error!(%error, "the log lines of an incident cannot be kept");
        }
        (keeper, failed) = (same, kept.is_err());
    }
}

/// Tells the receiver whose lines come from which address.
fn tell(senders: &SenderRegistry, config: &Config, hub: &StatusHub) {
    let nodes = config.clusters.iter().flat_map(|cluster| cluster.nodes.iter().map(move |node| (cluster, node)));
    senders.set_configured(nodes.map(|(cluster, node)| (cluster.name.clone(), node.name.clone(), node.address)));
    let workers = |cluster: &ClusterConfig| {
        let name = cluster.name.clone();
        worker_addresses(&name).into_iter().map(move |(node, address)| (name.clone(), node, address))
    };
    senders.set_discovered(config.clusters.iter().flat_map(workers));
    let holder = |cluster: &ClusterConfig| {
        Some((cluster.name.clone(), hub.latest(&cluster.name).1?.vip_holder.clone()?, cluster.vip.as_ref()?.ip()?))
    };
    senders.set_vip_holders(config.clusters.iter().filter_map(holder));
}

fn incidents(cluster: &ClusterConfig, hub: &StatusHub) -> Vec<ArchivedIncident> {
    let incident = |id: &String| ArchivedIncident {
        cluster: cluster.name.clone(),
        id: id.clone(),
        control_plane_nodes: cluster.nodes.iter().map(|node| node.name.clone()).collect(),
    };
    let status = hub.latest(&cluster.name).1;
    status.iter().flat_map(|status| &status.incidents).map(|open| incident(&open.id)).collect()
}
