//! The part of the invariant `curable` that bounds the exception for `reconnect-apiserver`.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_simulator::world::SimulatedStep;

use crate::invariants::InvariantViolation;
use crate::node_history::NodeHistory;

/// The engine's 30 s, plus the lag of its probes.
const ONSET_TOLERANCE: Duration = Duration::from_secs(45);

/// Checks that the playbook restarts only an API server that failed together with another node's etcd member.
pub(crate) fn check_step(
    step: &SimulatedStep,
    playbook: &str,
    nodes: &BTreeMap<String, NodeHistory>,
) -> Option<InvariantViolation> {
    if playbook != "reconnect-apiserver" {
        return None;
    }
    let peers = nodes.iter().filter(|(name, _)| **name != step.node);
    let mut losses = peers.filter_map(|(_, peer)| peer.etcd_not_serving_since);
    if let Some(failed_at) = nodes.get(&step.node)?.apiserver_unready_since
        && losses.any(|lost_at| lost_at <= failed_at + ONSET_TOLERANCE && failed_at <= lost_at + ONSET_TOLERANCE)
    {
        return None;
    }
    Some(("curable", format!("{} though the API server on {} did not fail with another node", step.id, step.node)))
}
