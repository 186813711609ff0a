//! Requirement: the node's Talos API responds, so that defib can request the step.

use super::{Blocker, CheckContext, SafetyCheck};
use crate::observation::{ProbeKind, ProbeTarget};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "talos-reachable",
    description: "the node's Talos API is reachable",
    takes_duration: false,
    required_probes,
    evaluate,
};

fn required_probes(ctx: &CheckContext<'_>) -> Vec<(ProbeTarget, ProbeKind)> {
    vec![(ctx.probe_target(), ProbeKind::NodeServices)]
}

fn evaluate(ctx: &CheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let kind = ProbeKind::NodeServices;
    let lookup = ctx.view.lookup_node(ctx.target_node, kind);
    if lookup.facts().is_some() {
        return Ok(reason!("the Talos API on {node} is reachable", node = ctx.target_node));
    }
    let cause = lookup.no_facts_reason(kind);
    CHECK.block(
        reason!("defib cannot query the Talos API on {node} ({why})", node = ctx.target_node, why = cause),
        ctx.wait_for_probe(kind),
    )
}
