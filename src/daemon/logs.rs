//! Receives the machines' logs on a thread of its own. Tells the receiver which node has which address, and has the
//! lines around each incident kept.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::DaemonError;
use super::reload::Loaded;
use super::thread::Thread;
use crate::config::{Cluster, Config};
use crate::hub::Hub;
use crate::logs::{Folder, Incident, Keeper, Receiver, Senders};
use crate::observe::worker_addresses;

/// How often the addresses and the open incidents are looked up.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Starts the thread, if `logs` is configured. `loaded`: the configuration, and every later one.
pub(super) fn start(loaded: watch::Receiver<Arc<Loaded>>, hub: &Arc<Hub>) -> Result<Option<Thread>, DaemonError> {
    let first = Arc::clone(&loaded.borrow());
    let Some(logs) = first.config.logs else { return Ok(None) };
    let (folder, senders, hub) = (Folder::beside(&first.config.journal), Senders::default(), Arc::clone(hub));
    tell(&senders, &first.config, &hub);
    let keeper = Keeper::new(folder.clone(), logs.bytes_max);
    let receiver = Receiver::new(logs, folder, senders.clone(), hub.clock());
    let work = async move {
        let receives = tokio::spawn(receiver.run());
        follow(loaded, &hub, &senders, keeper).await;
        receives.abort();
    };
    Thread::start("logs", work).map(Some).map_err(DaemonError::Logs)
}

async fn follow(loaded: watch::Receiver<Arc<Loaded>>, hub: &Hub, senders: &Senders, mut keeper: Keeper) {
    let mut failed = false;
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let loaded = Arc::clone(&loaded.borrow());
        tell(senders, &loaded.config, hub);
        let open: Vec<Incident> = loaded.config.clusters.iter().flat_map(|cluster| incidents(cluster, hub)).collect();
        let now_ms = hub.clock().now().wall.0;
        // The first copy reads ten minutes of every node, and UDP does not wait for that.
        let keeps = tokio::task::spawn_blocking(move || (keeper.keep(&open, now_ms), keeper));
        let Ok((kept, same)) = keeps.await else { return };
        if let (Err(error), false) = (&kept, failed) {
            tracing::error!(%error, "the log lines of an incident cannot be kept");
        }
        (keeper, failed) = (same, kept.is_err());
    }
}

/// Tells the receiver whose lines come from which address.
fn tell(senders: &Senders, config: &Config, hub: &Hub) {
    let nodes = config.clusters.iter().flat_map(|cluster| cluster.nodes.iter().map(move |node| (cluster, node)));
    senders.configured(nodes.map(|(cluster, node)| (cluster.name.clone(), node.name.clone(), node.address)));
    let workers = |cluster: &Cluster| {
        let name = cluster.name.clone();
        worker_addresses(&name).into_iter().map(move |(node, address)| (name.clone(), node, address))
    };
    senders.found(config.clusters.iter().flat_map(workers));
    let holder = |cluster: &Cluster| {
        Some((cluster.name.clone(), hub.latest(&cluster.name).1?.vip_holder.clone()?, cluster.vip.as_ref()?.ip()?))
    };
    senders.vips(config.clusters.iter().filter_map(holder));
}

fn incidents(cluster: &Cluster, hub: &Hub) -> Vec<Incident> {
    let incident = |id: &String| Incident {
        cluster: cluster.name.clone(),
        id: id.clone(),
        nodes: cluster.nodes.iter().map(|node| node.name.clone()).collect(),
    };
    let status = hub.latest(&cluster.name).1;
    status.iter().flat_map(|status| &status.incidents).map(|open| incident(&open.id)).collect()
}
