//! Requirement: the node holds the VIP. The holder is identified by the certificate served at the VIP, or by the
//! machine's own report.

use super::{Blocker, CheckContext, SafetyCheck, UnblockCondition};
use crate::observation::{ProbeKind, ProbeTarget};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "holds-vip",
    description: "the node holds the VIP",
    takes_duration: false,
    required_probes,
    evaluate,
};

fn required_probes(ctx: &CheckContext<'_>) -> Vec<(ProbeTarget, ProbeKind)> {
    vec![
        (ProbeTarget::Vip(ctx.view.cluster.clone()), ProbeKind::Vip),
        // Probe only the target node: another machine may be hung.
        (ctx.probe_target(), ProbeKind::MachineIdentity),
    ]
}

fn evaluate(ctx: &CheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let Some(holder) = ctx.view.vip_holder() else {
        return CHECK.block(reason!("defib cannot tell which node holds the VIP"), ctx.wait_for_probe(ProbeKind::Vip));
    };
    if holder != ctx.target_node {
        let reason = reason!("the VIP is on {holder}, not on {node}", holder, node = ctx.target_node);
        return CHECK.block(reason, UnblockCondition::NotApplicable);
    }
    Ok(reason!("{holder} holds the VIP", holder))
}
