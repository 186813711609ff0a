//! Opt-in safety check: the node holds the VIP, but the network does not deliver packets for it. A router or switch may
//! have missed the last failover.

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::observation::{NodeName, ProbeFailure, ProbeKind, RequiredProbes};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "vip-unannounced",
    description: "only this node reports holding the VIP, but no host responds at that address",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    [ctx.probes_on_all_nodes(&[ProbeKind::MachineIdentity]), ctx.probes_on_vip()].concat()
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let node = ctx.target_node;
    let not_applicable = |reason| CHECK.fail_with_blocker(reason, UnblockCondition::NotApplicableToNode);
    if ctx.view.sole_self_reported_vip_holder() != Some(node) {
        return not_applicable(reason!("{node} is not known to be the only holder of the VIP", node));
    }
    if ctx.view.lookup_vip_probe().failure().is_none_or(ProbeFailure::proves_machine_up) {
        return not_applicable(reason!("packets for the VIP already reach a host"));
    }
    if let Some(peer) = ctx.view.apiserver_nodes().find(|peer| is_up_with_unknown_addresses(ctx, peer)) {
        let reason = reason!("{peer} is up and may also hold the VIP", peer);
        return CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange);
    }
    Ok(reason!("{node} holds the VIP, but no host responds there", node))
}

/// A node without any sign of life must not block, because the loss of a node is the usual reason for a failover.
fn is_up_with_unknown_addresses(ctx: &SafetyCheckContext<'_>, node: &NodeName) -> bool {
    let view = &ctx.view;
    let Some(failure) = view.lookup_node_probe(node, ProbeKind::MachineIdentity).failure() else { return false };
    if failure.proves_machine_up() || view.lookup_node_probe(node, ProbeKind::Apiserver).has_machine_responded() {
        return true;
    }
    if !view.runs_etcd(node) {
        return false;
    }
    let membership = &view.observations.etcd_membership;
    view.nodes().iter().any(|peer| {
        let Some(since) = view.observations.etcd_member_liveness.get(peer).serving_since else { return false };
        let mut member_ids = membership.member_id(node).into_iter().chain(membership.possible_member_ids(node));
        member_ids.any(|id| view.observations.probe_history.has_peer_traffic_from(peer, id, since))
    })
}
