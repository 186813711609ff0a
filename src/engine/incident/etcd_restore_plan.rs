//! Recommends which node's copy of the etcd data an operator should restore after quorum or data was lost. The engine
//! never restores it.
//!
//! If quorum returns by itself, no data is lost, whereas a restore may lose data. The plan therefore first states
//! whether it can. `etcd_copies` ranks the copies. The plan recommends none if one that cannot be compared or read may
//! be newer, or if a member sent an unusable response, because that member may have accepted more writes.
//!
//! This module sends no probes and changes nothing. The commands need addresses and are built in `api`.

use crate::diagnosis::etcd::{data_copies, data_lost, voter_state};
use crate::etcd_copies::{CopyComparison, History};
use crate::observation::{EtcdStatus, NodeName, ProbeKind};
use crate::state::view::ClusterView;
use crate::time::{HumanDuration, UnixMs};

/// Which copy of etcd's data an operator should restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdRestorePlan {
    pub outlook: QuorumOutlook,
    /// How many more voters must respond for quorum to return.
    pub voters_short_of_quorum: usize,
    /// The nodes whose voters do not respond, without removed members and those without data.
    pub unresponsive_nodes: Vec<NodeName>,
    /// Every node's copy, the best first.
    pub data_copies: Vec<EtcdDataCopy>,
    /// The node with the copy to restore, or why there is none.
    pub source_node: Result<NodeName, String>,
}

/// Whether the cluster's data can be served again without a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuorumOutlook {
    CanReturn,
    /// Only these nodes have the data, and they are too few.
    CannotReturn(Vec<NodeName>),
    /// These nodes have the data and quorum. Another member serves other data.
    HasQuorum(Vec<NodeName>),
    /// Each of these nodes has the newest copy of one history.
    Diverged(Vec<NodeName>),
    NoMemberHasData,
}

/// A node's copy of etcd's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdDataCopy {
    pub node: NodeName,
    /// The raft index that the member last reported, and when; `None` if it never reported one.
    pub last_raft_index: Option<(u64, UnixMs)>,
    /// The revision that the member last reported.
    pub revision: Option<u64>,
    pub kind: EtcdCopyKind,
    pub retrieval_method: EtcdCopyRetrievalMethod,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EtcdCopyKind {
    /// Nothing shows that this is not the cluster's data.
    Candidate,
    /// The data of a new, an empty or an earlier cluster.
    OtherCluster,
    /// The node's logs say that it has no data.
    Missing,
}

impl EtcdCopyKind {
    /// The name in JSON output.
    pub fn name(self) -> &'static str {
        match self {
            EtcdCopyKind::Candidate => "candidate",
            EtcdCopyKind::OtherCluster => "other-cluster",
            EtcdCopyKind::Missing => "missing",
        }
    }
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

/// Builds the restore plan. Returns `None` if no data is lost and enough voters respond for a quorum: they only have to
/// elect a leader.
pub(crate) fn build_restore_plan(view: &ClusterView<'_>, nodes_without_data: &[&NodeName]) -> Option<EtcdRestorePlan> {
    let comparison = data_copies::compare_last_known_copies(view, nodes_without_data);
    let copy_on = |node: &NodeName| describe_copy(view, &comparison, node, nodes_without_data.contains(&node));
    let mut data_copies = Vec::from_iter(data_copies::last_known_voters(view).into_iter().map(copy_on));
    let ranked = Vec::from_iter(comparison.histories().flat_map(|history| &history.nodes));
    let voters = data_copies.iter().filter(|copy| copy.kind == EtcdCopyKind::Candidate);
    let voters = Vec::from_iter(voters.map(|copy| copy.node.clone()));
    data_copies.sort_by_key(|copy| ranked.iter().position(|node| **node == copy.node).unwrap_or(usize::MAX));
    let is_unresponsive = |node: &&NodeName| {
        view.node_probe_data::<EtcdStatus>(node).is_err()
            && !view.lookup_node_probe(node, ProbeKind::EtcdStatus).is_port_open_without_credential()
            && !voter_state::is_etcd_starting_on_live_node(view, node)
    };
    let mut unresponsive_nodes = Vec::from_iter(voters.iter().filter(is_unresponsive).cloned());
    let quorum_size = data_copies::original_voter_count(view) / 2 + 1;
    let voters_short_of_quorum = quorum_size.saturating_sub(voters.len() - unresponsive_nodes.len());
    let with_lost_data = data_lost::nodes_serving_lost_data(view);
    if voters_short_of_quorum == 0 && with_lost_data.is_empty() {
        return None;
    }
    // Starting a removed member does not restore quorum. A new cluster has removed nobody.
    unresponsive_nodes
        .retain(|node| !with_lost_data.is_empty() || !view.observations.etcd_membership.was_removed(node));
    let outlook = match comparison.candidates.as_slice() {
        [best] if with_lost_data.iter().any(|node| best.contains(node)) => QuorumOutlook::NoMemberHasData,
        [best] if best.has_quorum && !with_lost_data.is_empty() => QuorumOutlook::HasQuorum(best.nodes.clone()),
        [] | [_] if comparison.can_quorum_return => QuorumOutlook::CanReturn,
        [] => QuorumOutlook::NoMemberHasData,
        [best] => QuorumOutlook::CannotReturn(best.nodes.clone()),
        several => QuorumOutlook::Diverged(several.iter().map(|history| history.newest_node.clone()).collect()),
    };
    let source_node = match &outlook {
        QuorumOutlook::HasQuorum(_) => Err("the members with the cluster's data have quorum".to_owned()),
        QuorumOutlook::Diverged(_) => Err("you must first choose which data to keep".to_owned()),
        QuorumOutlook::NoMemberHasData => Err("you need a snapshot".to_owned()),
        QuorumOutlook::CanReturn | QuorumOutlook::CannotReturn(_) => {
            let voters = Vec::from_iter(&voters);
            incomparable_reason(view, &voters).map_or(Ok(()), Err).and_then(|()| {
                let best = newest_readable_copy(view, comparison.candidates.first(), &data_copies)?;
                check_partitioned_members(view, &voters, best)
            })
        }
    };
    Some(EtcdRestorePlan { outlook, voters_short_of_quorum, unresponsive_nodes, data_copies, source_node })
}

fn describe_copy(view: &ClusterView<'_>, comparison: &CopyComparison, node: &NodeName, is_lost: bool) -> EtcdDataCopy {
    let report = view.observations.etcd_membership.last_member_status(node).filter(|_| !is_lost);
    let version = view.observations.etcd_data_history.last_version(node).filter(|_| !is_lost);
    EtcdDataCopy {
        node: node.clone(),
        last_raft_index: report.map(|report| {
            (report.raft_index, view.wall_clock_now.earlier_by(view.now.duration_since(report.reported_at)))
        }),
        revision: version.map(|version| version.revision),
        kind: match comparison.is_superseded(node) {
            _ if is_lost => EtcdCopyKind::Missing,
            true => EtcdCopyKind::OtherCluster,
            false => EtcdCopyKind::Candidate,
        },
        retrieval_method: copy_source(view, node),
    }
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
fn incomparable_reason(view: &ClusterView<'_>, voters: &[&NodeName]) -> Option<String> {
    let last_member_status = |node: &NodeName| view.observations.etcd_membership.last_member_status(node);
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
fn newest_readable_copy(
    view: &ClusterView<'_>,
    history: Option<&History>,
    copies: &[EtcdDataCopy],
) -> Result<NodeName, String> {
    let copies = Vec::from_iter(copies.iter().filter(|copy| history.is_some_and(|best| best.contains(&copy.node))));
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
