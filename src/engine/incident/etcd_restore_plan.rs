//! Recommends which node's copy of the etcd data an operator should restore while quorum is lost. The engine never
//! restores it.
//!
//! If quorum returns by itself, no data is lost, whereas a restore may lose data. The plan therefore first states what
//! would bring quorum back. Copies are ranked by raft index, as in etcd's own recovery. The plan recommends no copy if
//! one that cannot be compared or read may be newer, or if a member sent an unusable response, because that member may
//! have accepted more writes.
//!
//! This module sends no probes and changes nothing. The commands need addresses and are built in `api`.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::diagnosis::etcd::voter_state;
use crate::observation::{EtcdStatus, NodeName, ProbeKind};
use crate::state::etcd_membership::EtcdMemberReport;
use crate::state::view::ClusterView;
use crate::time::{HumanDuration, UnixMs};

/// Which copy of etcd's data an operator should restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdRestorePlan {
    /// How many more voters must respond for quorum to return.
    pub voters_short_of_quorum: usize,
    /// The nodes whose voters do not respond, without removed members.
    pub unresponsive_nodes: Vec<NodeName>,
    /// Every node's copy, highest raft index first.
    pub data_copies: Vec<EtcdDataCopy>,
    /// The node with the copy to restore, or why there is none.
    pub source_node: Result<NodeName, String>,
}

/// A node's copy of etcd's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdDataCopy {
    pub node: NodeName,
    /// The raft index that the member last reported, and when; `None` if it never reported one.
    pub last_raft_index: Option<(u64, UnixMs)>,
    pub retrieval_method: EtcdCopyRetrievalMethod,
}

/// Where a copy of the etcd data can currently be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EtcdCopyRetrievalMethod {
    /// The member responds and can provide a snapshot with a hash.
    MemberSnapshot,
    /// The machine responds. The file can be copied, without a hash.
    DatabaseFile,
    /// Neither the member nor the machine responds.
    Unavailable,
}

impl EtcdCopyRetrievalMethod {
    /// The name in JSON output.
    pub fn name(self) -> &'static str {
        match self {
            EtcdCopyRetrievalMethod::MemberSnapshot => "member",
            EtcdCopyRetrievalMethod::DatabaseFile => "machine",
            EtcdCopyRetrievalMethod::Unavailable => "nowhere",
        }
    }
}

/// Builds the restore plan. Returns `None` if enough voters respond for a quorum: they only have to elect a leader, and
/// no data is lost.
pub(crate) fn build_restore_plan(view: &ClusterView<'_>) -> Option<EtcdRestorePlan> {
    let last_member_status = |node: &NodeName| view.observations.etcd_membership.last_member_status(node);
    let is_voter = |node: &&NodeName| !last_member_status(node).is_some_and(|report| report.is_learner);
    let voters: Vec<&NodeName> = view.etcd_nodes().filter(is_voter).collect();
    let mut unresponsive_nodes: Vec<NodeName> = voters
        .iter()
        .filter(|node| {
            view.node_probe_data::<EtcdStatus>(node).is_err()
                && !view.lookup_node_probe(node, ProbeKind::EtcdStatus).is_port_open_without_credential()
                && !voter_state::is_etcd_starting_on_live_node(view, node)
        })
        .map(|&node| node.clone())
        .collect();
    let voters_short_of_quorum = view.quorum_size().saturating_sub(voters.len() - unresponsive_nodes.len());
    if voters_short_of_quorum == 0 {
        return None;
    }
    // Starting a removed member does not restore quorum.
    unresponsive_nodes.retain(|node| !view.observations.etcd_membership.was_removed(node));
    let copy_on = |&node: &&NodeName| EtcdDataCopy {
        node: node.clone(),
        last_raft_index: last_member_status(node).map(|report| {
            (report.raft_index, view.wall_clock_now.earlier_by(view.now.duration_since(report.reported_at)))
        }),
        retrieval_method: copy_source(view, node),
    };
    let mut data_copies: Vec<EtcdDataCopy> = voters.iter().map(copy_on).collect();
    data_copies.sort_by_key(|copy| (Reverse(copy.last_raft_index.map(|(index, _)| index)), copy.retrieval_method));
    let source_node = match incomparable_reason(view, &voters, last_member_status) {
        Some(reason) => Err(reason),
        None => {
            newest_readable_copy(view, &data_copies).and_then(|best| check_partitioned_members(view, &voters, best))
        }
    };
    Some(EtcdRestorePlan { voters_short_of_quorum, unresponsive_nodes, data_copies, source_node })
}

fn copy_source(view: &ClusterView<'_>, node: &NodeName) -> EtcdCopyRetrievalMethod {
    if view.node_probe_data::<EtcdStatus>(node).is_ok() {
        return EtcdCopyRetrievalMethod::MemberSnapshot;
    }
    let kinds = [ProbeKind::MachineMetrics, ProbeKind::NodeServices];
    if voter_state::is_etcd_starting_on_live_node(view, node)
        || kinds.iter().any(|&kind| view.lookup_node_probe(node, kind).has_target_process_responded())
    {
        EtcdCopyRetrievalMethod::DatabaseFile
    } else {
        EtcdCopyRetrievalMethod::Unavailable
    }
}

/// Returns the reason why the copies cannot be compared, if there is one.
fn incomparable_reason(
    view: &ClusterView<'_>,
    voters: &[&NodeName],
    last_member_status: impl Fn(&NodeName) -> Option<EtcdMemberReport>,
) -> Option<String> {
    if let Some(corrupt) = voters.iter().find(|node| last_member_status(node).is_some_and(|report| report.is_corrupt)) {
        return Some(format!("etcd on {corrupt} reported data corruption. Compare the data of all members manually"));
    }
    // A voter without a name has never started, so it has no data.
    if let Some(unconfigured) = view.voters_missing_from_config().iter().find(|member| !member.name.is_empty()) {
        let unconfigured = &unconfigured.name;
        return Some(format!("voting member {unconfigured} is not in defib.yaml and may have newer data"));
    }
    for node in voters {
        if let voter_state::EtcdVoterState::Unknown(cause) = voter_state::voter_state(view, node) {
            let cause = cause.to_parenthetical();
            return Some(format!(
                "the state of etcd on {node} is unknown ({cause}), and that member may have newer data"
            ));
        }
    }
    if let Some(unresponsive) = voters.iter().find(|node| last_member_status(node).is_none()) {
        return Some(format!("etcd on {unresponsive} has never responded to defib and may have newer data"));
    }
    let cluster_ids: BTreeSet<u64> =
        voters.iter().filter_map(|node| last_member_status(node)).map(|report| report.cluster_id).collect();
    let cluster_ids: Vec<String> = cluster_ids.iter().filter(|id| **id != 0).map(|id| format!("{id:x}")).collect();
    if cluster_ids.len() > 1 {
        return Some(format!("the etcd members belong to different clusters ({})", cluster_ids.join(", ")));
    }
    None
}

/// Returns `best` unless a member that responds neither to defib nor to the member with the best copy may still be
/// serving clients behind a network partition. In that case the recommendation is conditional.
fn check_partitioned_members(view: &ClusterView<'_>, voters: &[&NodeName], best: NodeName) -> Result<NodeName, String> {
    let unresponsive = voters.iter().filter(|node| voter_state::may_be_running_but_unreachable(view, node));
    let unresponsive: Vec<&str> = unresponsive.map(|node| node.as_str()).collect();
    if unresponsive.is_empty() {
        return Ok(best);
    }
    let unresponsive = unresponsive.join(" and ");
    Err(format!(
        "etcd on {unresponsive} may still be running and may have newer data. If you cannot regain quorum, power off \
         {unresponsive}, then restore etcd from {best}"
    ))
}

/// Returns the node with the newest readable copy, or an error if an unreadable copy is newer.
fn newest_readable_copy(view: &ClusterView<'_>, copies: &[EtcdDataCopy]) -> Result<NodeName, String> {
    let index = |copy: &EtcdDataCopy| copy.last_raft_index.map(|(index, _)| index);
    let readable = copies.iter().find(|copy| copy.retrieval_method != EtcdCopyRetrievalMethod::Unavailable);
    let Some(best) = readable else {
        return Err("no copy of the data is readable because no etcd member or node is responding".to_owned());
    };
    let newer = copies
        .iter()
        .find(|copy| copy.retrieval_method == EtcdCopyRetrievalMethod::Unavailable && index(copy) > index(best));
    let Some((newer, (newer_index, reported_at))) = newer.and_then(|copy| Some((copy, copy.last_raft_index?))) else {
        return Ok(best.node.clone());
    };
    let node = &newer.node;
    let ago = HumanDuration(view.wall_clock_now.duration_since(reported_at));
    let comparison = index(best).map(|index| format!(", compared with {index} on {}", best.node)).unwrap_or_default();
    Err(format!("the data on {node} is unreadable, but was newer {ago} ago (index {newer_index}{comparison})"))
}
