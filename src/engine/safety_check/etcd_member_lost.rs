//! Opt-in safety check: all other etcd members agree that the node's member is lost. Either they no longer list it, or
//! the CORRUPT alarm names only this member. If a member is not configured, does not respond or disagrees, an operator
//! must investigate first.

use std::collections::BTreeSet;

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::diagnosis::etcd::data_lost;
use crate::observation::{EtcdMembers, EtcdStatus, NodeName, ProbeKind, RequiredProbes};
use crate::reason::{ReasonMessage, reason};
use crate::state::view::ClusterView;

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "member-lost",
    description: "all other etcd members respond and agree that the node's member was removed, or that it is the \
                  only member with a CORRUPT alarm",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

const PROBES: [ProbeKind; 2] = [ProbeKind::EtcdStatus, ProbeKind::EtcdMembers];

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    ctx.probes_on_all_nodes(&PROBES)
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    confirm_etcd_member_lost(&ctx.view, ctx.target_node).map_err(|reason| {
        let missing = PROBES.into_iter().find(|kind| !ctx.view.settings.enabled_probes.contains(kind));
        Blocker {
            check_name: CHECK.name,
            reason,
            unblock_condition: missing.map_or(UnblockCondition::ClusterStateChange, UnblockCondition::ProbeConfigured),
        }
    })
}

/// Returns the evidence that the node's member is lost to its peers.
///
/// # Errors
/// Returns the reason why that cannot be established.
pub(super) fn confirm_etcd_member_lost(
    view: &ClusterView<'_>,
    target_node: &NodeName,
) -> Result<ReasonMessage, ReasonMessage> {
    if !data_lost::nodes_serving_lost_data(view).is_empty() {
        return Err(reason!("etcd has lost data, and this node may have the only good copy"));
    }
    let peers: Vec<&NodeName> = view.nodes().iter().filter(|node| *node != target_node).collect();
    let mut reports: Vec<(&EtcdStatus, &EtcdMembers)> = Vec::new();
    for peer in &peers {
        let status = view.node_probe_data::<EtcdStatus>(peer)?;
        let list = view.node_probe_data::<EtcdMembers>(peer)?;
        reports.push((status, list));
    }
    let member_ids = |list: &EtcdMembers| list.members.iter().map(|member| member.id).collect::<BTreeSet<u64>>();
    let Some((_, first_list)) = reports.first() else { return Err(reason!("etcd has no other members")) };
    let listed = member_ids(first_list);
    if reports.iter().any(|(_, list)| member_ids(list) != listed) {
        return Err(reason!("the other etcd members disagree on the member list"));
    }
    let peer_ids: BTreeSet<u64> = reports.iter().map(|(status, _)| status.member_id).collect();
    if peer_ids.len() != peers.len() || !peer_ids.is_subset(&listed) {
        return Err(reason!("the IDs of the other etcd members do not match their member list"));
    }
    // The listed IDs that belong to no peer should be none (the member was removed) or just the target node's.
    let reported_id = view.node_probe_data::<EtcdStatus>(target_node).ok().map(|status| status.member_id);
    let remaining_ids: Vec<u64> = listed.difference(&peer_ids).copied().collect();
    match (remaining_ids.as_slice(), reported_id) {
        ([], None) => Ok(reason!(
            "this node is not in the etcd member list reported by {peers} (member count {listed})",
            peers = join_names(&peers),
            listed = listed.len()
        )),
        ([], Some(id)) => Err(reason!(
            "this node reports member ID {id}, which is not in the other members' list",
            id = join_hex_ids(&[id])
        )),
        ([id], Some(reported)) if reported != *id => Err(reason!(
            "this node reports member ID {other}, but the other members list {id}",
            other = join_hex_ids(&[reported]),
            id = join_hex_ids(&[*id])
        )),
        ([id], _) => {
            let alarmed: BTreeSet<u64> = reports
                .iter()
                .flat_map(|(status, _)| status.corrupt_members())
                .map(Option::unwrap_or_default)
                .collect();
            match alarmed.into_iter().collect::<Vec<u64>>().as_slice() {
                [] => {
                    Err(reason!("this node is still an etcd member, and the other members report no data corruption"))
                }
                [alarmed_id] if alarmed_id == id => {
                    Ok(reason!("only this node's member {id} has a CORRUPT alarm", id = join_hex_ids(&[*id])))
                }
                alarmed_ids => Err(reason!(
                    "the CORRUPT alarm is for {named}, but this playbook requires that only this node's member {id} \
                     has it",
                    named = join_hex_ids(alarmed_ids),
                    id = join_hex_ids(&[*id])
                )),
            }
        }
        (unknown_ids, _) => Err(reason!(
            "the etcd member list does not match the nodes in defib.yaml ({several} extra)",
            several = unknown_ids.len() - 1
        )),
    }
}

fn join_names(nodes: &[&NodeName]) -> String {
    nodes.iter().map(|node| node.as_str()).collect::<Vec<_>>().join(", ")
}

fn join_hex_ids(ids: &[u64]) -> String {
    ids.iter().map(|id| format!("{id:x}")).collect::<Vec<_>>().join(", ")
}
