//! Receives machine logs on a dedicated thread. Keeps the receiver's address-to-node map current, and archives the
//! lines around each incident.
//!
//! The *status hub* shares each cluster's latest status and the recent journal records between threads. Its *revision*
//! is a counter of these updates.

mod rename_dirs;

use std::sync::Arc;
use std::time::Duration;

use defib_clusters::probing::worker_addresses;
use defib_config::{ClusterConfig, Config};
use defib_journal::RecordBody;
use defib_journal::state_transfer_on_rename::RenamesRecordBody;
use defib_node_logs::{IncidentLogArchiver, IncidentToArchive, LogReceiver, ReceivedLogsRoot, SenderAddressMap};
use defib_presentation::status_hub::StatusHub;
use tokio::sync::watch;

pub(super) use self::rename_dirs::move_renamed_log_dirs;
use super::DaemonError;
use super::reload::ConfigWithPlaybooks;
use super::runtime_thread::RuntimeThread;

/// How often the addresses and the open incidents are looked up.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// Starts the thread if `logs` is configured. `config_rx` yields the current configuration and every reload.
pub(super) fn spawn_log_receiver_thread(
    mut config_rx: watch::Receiver<Arc<ConfigWithPlaybooks>>,
    hub: &Arc<StatusHub>,
) -> Result<Option<RuntimeThread>, DaemonError> {
    let initial = Arc::clone(&config_rx.borrow());
    let Some(logs) = initial.config.log_receiver else { return Ok(None) };
    let log_dir = ReceivedLogsRoot::in_journal_dir(&initial.config.journal_dir);
    let senders = SenderAddressMap::default();
    let hub = Arc::clone(hub);
    update_senders(&senders, &initial.config, &hub);
    let work = async move {
        let mut revision = 0;
        loop {
            let archiver = IncidentLogArchiver::new(log_dir.clone(), logs.max_storage_bytes);
            let receiver_task =
                tokio::spawn(LogReceiver::new(logs, log_dir.clone(), senders.clone(), hub.clock()).run());
            let renames = archive_until_rename(&mut config_rx, &hub, &mut revision, &senders, archiver).await;
            receiver_task.abort();
            let Some(renames) = renames else { return };
            // Senders reconnect automatically.
            let _ = receiver_task.await;
            for rename_record in &renames {
                move_renamed_log_dirs(&log_dir, rename_record);
            }
            update_senders(&senders, &Arc::clone(&config_rx.borrow()).config, &hub);
        }
    };
    RuntimeThread::start("logs", work).map(Some).map_err(DaemonError::SpawnLogReceiverThread)
}

/// Runs until a reload renames a cluster or a node, and returns the renames after the status hub's `revision`.
async fn archive_until_rename(
    config_rx: &mut watch::Receiver<Arc<ConfigWithPlaybooks>>,
    hub: &StatusHub,
    revision: &mut u64,
    senders: &SenderAddressMap,
    mut archiver: IncidentLogArchiver,
) -> Option<Vec<RenamesRecordBody>> {
    let mut last_attempt_failed = false;
    let mut current = Arc::clone(&config_rx.borrow());
    loop {
        if let Ok(changed) = tokio::time::timeout(REFRESH_INTERVAL, config_rx.changed()).await {
            changed.ok()?;
            current = Arc::clone(&config_rx.borrow());
            let mut renames = Vec::new();
            for (newest, record) in hub.records_after_revision(*revision) {
                *revision = newest;
                if let RecordBody::ClusterOrNodeRenames(rename_record) = &record.body {
                    renames.push(rename_record.clone());
                }
            }
            if !renames.is_empty() {
                return Some(renames);
            }
        }
        update_senders(senders, &current.config, hub);
        let open: Vec<IncidentToArchive> =
            current.config.clusters.iter().flat_map(|cluster| open_incidents(cluster, hub)).collect();
        let now_ms = hub.clock().now().wall.0;
        // The first copy reads ten minutes of logs per node, which must not block the UDP receiver.
        let task = tokio::task::spawn_blocking(move || (archiver.archive_new_lines(&open, now_ms), archiver));
        let (result, returned) = task.await.ok()?;
        if !last_attempt_failed && let Err(error) = &result {
            tracing::error!(%error, "failed to archive the logs of an incident");
        }
        archiver = returned;
        last_attempt_failed = result.is_err();
    }
}

/// Updates the receiver's map from source address to node.
fn update_senders(senders: &SenderAddressMap, config: &Config, hub: &StatusHub) {
    let nodes = config.clusters.iter().flat_map(|cluster| cluster.nodes.iter().map(move |node| (cluster, node)));
    senders.set_configured_nodes(nodes.map(|(cluster, node)| (cluster.name.clone(), node.name.clone(), node.address)));
    let workers = |cluster: &ClusterConfig| {
        let name = cluster.name.clone();
        worker_addresses(&name).into_iter().map(move |(node, address)| (name.clone(), node, address))
    };
    senders.set_discovered_nodes(config.clusters.iter().flat_map(workers));
    let holder = |cluster: &ClusterConfig| {
        let (_, Some(status)) = hub.latest_status(&cluster.name) else { return None };
        let node = status.vip_holder.clone()?;
        let vip = cluster.vip.as_ref()?.ip()?;
        Some((cluster.name.clone(), node, vip))
    };
    senders.set_vip_holders(config.clusters.iter().filter_map(holder));
}

fn open_incidents(cluster: &ClusterConfig, hub: &StatusHub) -> Vec<IncidentToArchive> {
    let incident = |id: &String| IncidentToArchive {
        cluster: cluster.name.clone(),
        id: id.clone(),
        control_plane_nodes: cluster.nodes.iter().map(|node| node.name.clone()).collect(),
    };
    let (_, Some(status)) = hub.latest_status(&cluster.name) else { return Vec::new() };
    status.open_incidents.iter().map(|open| incident(&open.id)).collect()
}
