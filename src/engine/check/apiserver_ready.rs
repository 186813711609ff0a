//! Requirement: the node's own API server is ready. The fault is then at the VIP, not on the node.

use super::{Blocker, CheckContext, SafetyCheck};
use crate::observation::{ApiserverStatus, ProbeKind, ProbeTarget};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "apiserver-ready",
    description: "the node's API server is ready (`/readyz` returns 200)",
    takes_duration: false,
    required_probes,
    evaluate,
};

const PROBE: ProbeKind = ProbeKind::Apiserver;

fn required_probes(ctx: &CheckContext<'_>) -> Vec<(ProbeTarget, ProbeKind)> {
    vec![(ctx.probe_target(), PROBE)]
}

fn evaluate(ctx: &CheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    match ctx.view.get::<ApiserverStatus>(ctx.target_node) {
        Ok(facts) if facts.ready => Ok(reason!("the API server on {node} is ready", node = ctx.target_node)),
        Ok(_) => {
            let reason =
                reason!("this playbook requires the API server on {node}, which is not ready", node = ctx.target_node);
            CHECK.block(reason, ctx.wait_for_probe(PROBE))
        }
        Err(cause) => {
            let reason = reason!(
                "this playbook requires the API server on {node}, and its readiness is unknown ({why})",
                node = ctx.target_node,
                why = cause
            );
            CHECK.block(reason, ctx.wait_for_probe(PROBE))
        }
    }
}
