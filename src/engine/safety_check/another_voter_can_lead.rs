//! Opt-in safety check: another etcd voter can take over as leader. If the new leader is slow too, leadership moves
//! back, and each move briefly stalls all writes.
//!
//! The value names in `reason!` are stable JSON keys: `patient` is the target node, `heir` is the next leader.

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::diagnosis;
use crate::diagnosis::etcd::corrupt;
use crate::finding::{FindingSubject, RuleVerdict};
use crate::observation::{EtcdStatus, NodeName, ProbeKind, RequiredProbes};
use crate::reason::{ReasonMessage, reason};
use crate::state::view::ClusterView;

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "another-voter-fit",
    description: "the node's etcd member is the leader, and another voting member can take over. That member follows \
                  this leader, serves reads, is at most 1000 entries behind, and has enough CPU, memory and disk \
                  performance",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

/// A member this many entries behind the leader would be unresponsive for a while.
pub(super) const MAX_LAG_ENTRIES: u64 = 1_000;

/// Findings that disqualify a member as the new leader.
const DISQUALIFYING_FINDINGS: [&str; 4] = ["etcd-slow-disk", "etcd-starved", "host-starved", "machine-memory-short"];

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    let kinds =
        [ProbeKind::EtcdStatus, ProbeKind::EtcdReadLinearizable, ProbeKind::EtcdMetrics, ProbeKind::MachineMetrics];
    ctx.probes_on_all_nodes(&kinds)
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    match choose_next_etcd_leader(&ctx.view, ctx.target_node) {
        Ok(successor) => {
            Ok(reason!("{node} is the etcd leader and {heir} can take over", node = ctx.target_node, heir = successor))
        }
        Err(reason) => {
            let unblock_condition = match ctx.view.node_probe_data::<EtcdStatus>(ctx.target_node) {
                Ok(status) if is_leader(status) => UnblockCondition::ClusterStateChange,
                Ok(_) => UnblockCondition::NotApplicableToNode,
                Err(_) if !may_be_leader(ctx) => UnblockCondition::NotApplicableToNode,
                Err(_) => ctx.unblock_condition_for_probe(ProbeKind::EtcdStatus),
            };
            CHECK.fail_with_blocker(reason, unblock_condition)
        }
    }
}

/// Whether the unresponsive node may be the leader: another member names an unresponsive leader, or no member responds.
fn may_be_leader(ctx: &SafetyCheckContext<'_>) -> bool {
    let peers: Vec<&EtcdStatus> = ctx.peers().filter_map(|node| ctx.view.node_probe_data(node).ok()).collect();
    let is_unresponsive = |leader: u64| leader != 0 && peers.iter().all(|status| status.member_id != leader);
    peers.is_empty() || peers.iter().any(|status| is_unresponsive(status.leader_id))
}

pub(super) fn is_leader(status: &EtcdStatus) -> bool {
    status.leader_id == status.member_id && status.member_id != 0
}

/// Returns the best successor to this node as leader: the member with the highest applied index.
///
/// # Errors
/// Returns the reason why no member can take over, or why none needs to.
pub(crate) fn choose_next_etcd_leader<'a>(
    view: &ClusterView<'a>,
    target_node: &NodeName,
) -> Result<&'a NodeName, ReasonMessage> {
    let leader = view.node_probe_data::<EtcdStatus>(target_node)?;
    if !is_leader(leader) {
        return Err(reason!("{patient} is not the etcd leader", patient = target_node));
    }
    let mut best: Option<(u64, &NodeName)> = None;
    let mut rejected = Vec::new();
    for node in view.etcd_nodes().filter(|node| *node != target_node) {
        match check_candidate(view, node, leader) {
            Ok(status) if best.is_none_or(|(applied, _)| status.raft_applied_index > applied) => {
                best = Some((status.raft_applied_index, node));
            }
            Ok(_) => {}
            Err(rejection) => rejected.push(reason!("{node} is not eligible ({why})", node, why = rejection)),
        }
    }
    match best {
        Some((_, node)) => Ok(node),
        None if rejected.is_empty() => Err(reason!("{patient} is the only voting etcd member", patient = target_node)),
        None => Err(reason!("no other etcd member can take over; {unfit}", unfit = rejected)),
    }
}

fn check_candidate<'a>(
    view: &ClusterView<'a>,
    node: &NodeName,
    leader: &EtcdStatus,
) -> Result<&'a EtcdStatus, ReasonMessage> {
    let status = view.node_probe_data::<EtcdStatus>(node)?;
    if status.is_learner {
        return Err(reason!("the member is a learner"));
    }
    if status.leader_id != leader.member_id || status.cluster_id != leader.cluster_id {
        return Err(reason!("the member follows a different leader"));
    }
    if status.corrupt_members().next().is_some() {
        return Err(reason!("{finding} was detected", finding = corrupt::RULE.name));
    }
    if !view.etcd_serves_linearizable_reads(node) {
        return Err(reason!("the member is not serving reads"));
    }
    if status.raft_applied_index.saturating_add(MAX_LAG_ENTRIES) < leader.raft_applied_index {
        return Err(reason!(
            "the member is {behind} entries behind",
            behind = leader.raft_applied_index - status.raft_applied_index
        ));
    }
    // Assessing a finding as already open applies its stricter, closing threshold.
    let finding_was_open = true;
    for rule in DISQUALIFYING_FINDINGS.iter().filter_map(|name| diagnosis::find_rule(name)) {
        if let RuleVerdict::Raised(evidence) = rule.assess(view, &FindingSubject::Node(node.clone()), finding_was_open)
        {
            return Err(reason!("{finding}, {evidence}", finding = rule.name, evidence = evidence.text));
        }
    }
    Ok(status)
}
