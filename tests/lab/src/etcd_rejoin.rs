//! Rejoins a node whose etcd lost its data, as Talos does: another member adds it as a learner, and it is promoted once
//! it has caught up.
//!
//! A marker file next to the data, which survives reboots, records that a join is due: etcd only uses its join settings
//! when it has no data. The other members are fixed, and are called through etcd's JSON gRPC gateway.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};
use tonic::Status;

use crate::https::LabHttpsError;
use crate::layout::{LabLayout, LabNode};
use crate::machined::etcd::EtcdJsonApiClient;
use crate::node_components::etcd::peer_url;

/// The interval between two promotion attempts.
const PROMOTE_INTERVAL: Duration = Duration::from_secs(1);
const MAX_PROMOTE_ATTEMPTS: u32 = 600;

/// Why a node did not join.
#[derive(Debug, thiserror::Error)]
pub enum EtcdJoinError {
    /// The client could not be built.
    #[error(transparent)]
    Client(#[from] LabHttpsError),
    /// The runtime could not be built.
    #[error("cannot start an event loop")]
    Runtime(#[source] std::io::Error),
    /// No other member added the node.
    #[error("no etcd member added {node} as a learner: {message}")]
    Refused {
        /// The joining node.
        node: LabNode,
        /// The last member's error message.
        message: String,
    },
}

/// Deletes a node's etcd data, so that it rejoins at its next boot.
pub(crate) fn wipe_etcd_data(layout: &LabLayout, node: LabNode) -> Result<(), (PathBuf, std::io::Error)> {
    let data = data_dir(layout, node);
    let marker = rejoin_marker_path(layout, node);
    match std::fs::remove_dir_all(&data) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err((data, error)),
        _ => {}
    }
    std::fs::write(&marker, "").map_err(|error| (marker, error))
}

/// Returns whether the node has ever lost its data.
pub(crate) fn was_etcd_data_wiped(layout: &LabLayout, node: LabNode) -> bool {
    rejoin_marker_path(layout, node).exists()
}

fn data_dir(layout: &LabLayout, node: LabNode) -> PathBuf {
    layout.node_dir(node).join("etcd")
}

fn rejoin_marker_path(layout: &LabLayout, node: LabNode) -> PathBuf {
    layout.node_dir(node).join("etcd-joins")
}

/// Asks another member to add this node as a learner, unless it has data or is already listed.
pub fn rejoin_as_learner(node: LabNode) -> Result<(), EtcdJoinError> {
    let layout = LabLayout::default();
    if data_dir(&layout, node).exists() {
        return Ok(());
    }
    let local = EtcdJsonApiClient::new(&layout, node)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(EtcdJoinError::Runtime)?;
    runtime.block_on(async {
        let peer = peer_url(node);
        let mut message = String::new();
        for remote in other_members(&local, node) {
            match add_learner(&remote, &peer).await {
                Ok(()) => return Ok(()),
                Err(status) => status.message().clone_into(&mut message),
            }
        }
        Err(EtcdJoinError::Refused { node, message })
    })
}

/// Asks a member to add the peer at this address, unless it is already listed.
async fn add_learner(remote: &EtcdJsonApiClient, peer: &str) -> Result<(), Status> {
    let list: Value = remote.membership_request("list", "{}").await?;
    if list.to_string().contains(peer) {
        return Ok(());
    }
    let learner = json!({ "peerURLs": [peer], "isLearner": true });
    remote.membership_request::<Value>("add", &learner.to_string()).await.map(drop)
}

fn other_members(local: &EtcdJsonApiClient, node: LabNode) -> impl Iterator<Item = EtcdJsonApiClient> {
    LabNode::CONTROL_PLANES.into_iter().filter(move |remote| *remote != node).map(|remote| local.for_node(remote))
}

/// Asks the other members to promote this node's learner once it has caught up. Returns when it is a voter.
pub(crate) async fn promote_learner(local: EtcdJsonApiClient, node: LabNode) {
    let peer = peer_url(node);
    for _ in 0..MAX_PROMOTE_ATTEMPTS {
        for remote in other_members(&local, node) {
            let Ok(list) = remote.membership_request::<Value>("list", "{}").await else { continue };
            let members = list["members"].as_array().map(Vec::as_slice).unwrap_or_default();
            let listed = members.iter().find(|member| member["peerURLs"].to_string().contains(&peer));
            let Some(listed) = listed else { continue };
            if listed["isLearner"] != true {
                return;
            }
            // Refused until it has caught up.
            let _ = remote.membership_request::<Value>("promote", &json!({ "ID": listed["ID"] }).to_string()).await;
        }
        tokio::time::sleep(PROMOTE_INTERVAL).await;
    }
}
