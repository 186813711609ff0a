//! Opt-in safety check: the node holds the VIP, but the network does not deliver packets for it. A router or switch may
//! have missed the last failover.

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::observation::{ProbeFailure, ProbeKind, ProbeTarget};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "vip-unannounced",
    description: "only this node reports holding the VIP, but no host responds at that address",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

fn required_probes(ctx: &SafetyCheckContext<'_>) -> Vec<(ProbeTarget, ProbeKind)> {
    let vip = (ProbeTarget::Vip(ctx.view.cluster.clone()), ProbeKind::Vip);
    ctx.probes_on_all_nodes(ProbeKind::MachineIdentity).chain([vip]).collect()
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let node = ctx.target_node;
    let not_applicable = |reason| CHECK.fail_with_blocker(reason, UnblockCondition::NotApplicableToNode);
    if ctx.view.vip_holder_from_nodes() != Some(node) {
        return not_applicable(reason!("{node} is not known to be the only holder of the VIP", node));
    }
    if ctx.view.lookup_vip_probe().failure().is_none_or(ProbeFailure::proves_machine_up) {
        return not_applicable(reason!("packets for the VIP already reach a host"));
    }
    Ok(reason!("{node} holds the VIP, but no host responds there", node))
}
