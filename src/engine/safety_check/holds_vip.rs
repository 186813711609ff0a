//! Opt-in safety check: the node holds the VIP. The holder is identified by the certificate served at the VIP, or by
//! the machine's own report.

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::observation::{ProbeKind, RequiredProbes};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "holds-vip",
    description: "the node holds the VIP",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    // Probe only the target node: another machine may be hung.
    [ctx.probes_on_vip(), ctx.probes_on_target(&[ProbeKind::MachineIdentity])].concat()
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let Some(holder) = ctx.view.vip_holder() else {
        return CHECK.fail_with_blocker(
            reason!("the node that holds the VIP is unknown"),
            ctx.unblock_condition_for_probe(ProbeKind::Vip),
        );
    };
    if holder != ctx.target_node {
        let reason = reason!("the VIP is on {holder}, not on {node}", holder, node = ctx.target_node);
        return CHECK.fail_with_blocker(reason, UnblockCondition::NotApplicableToNode);
    }
    Ok(reason!("{holder} holds the VIP", holder))
}
