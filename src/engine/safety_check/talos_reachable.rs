//! Opt-in safety check: the node responds over the Talos API or SSH, so that defib can request the step.
//!
//! The `NodeServices` probe tests that, because it lists the node's services over the same connection.

use super::{Blocker, SafetyCheck, SafetyCheckContext};
use crate::observation::{ProbeKind, RequiredProbes};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "talos-reachable",
    description: "the node's Talos API is reachable or, with SSH, the node responds over SSH",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    ctx.probes_on_target(&[ProbeKind::NodeServices])
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let kind = ProbeKind::NodeServices;
    let latest_result = ctx.view.lookup_node_probe(ctx.target_node, kind);
    if latest_result.probe_data().is_some() && ctx.view.uses_ssh() {
        return Ok(reason!("{node} is reachable over SSH", node = ctx.target_node));
    }
    if latest_result.probe_data().is_some() {
        return Ok(reason!("the Talos API on {node} is reachable", node = ctx.target_node));
    }
    let cause = latest_result.missing_data_reason(kind);
    CHECK.fail_with_blocker(
        reason!("{node} cannot be queried ({why})", node = ctx.target_node, why = cause),
        ctx.unblock_condition_for_probe(kind),
    )
}
