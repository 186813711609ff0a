//! Requirement: the API server of another node is ready, so that it can take over.

use super::{Blocker, CheckContext, SafetyCheck};
use crate::observation::{ProbeKind, ProbeTarget};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "another-apiserver-ready",
    description: "the API server on another node is ready and can take over",
    takes_duration: false,
    required_probes,
    evaluate,
};

const PROBE: ProbeKind = ProbeKind::Apiserver;

fn required_probes(ctx: &CheckContext<'_>) -> Vec<(ProbeTarget, ProbeKind)> {
    ctx.view
        .nodes()
        .iter()
        .filter(|node| *node != ctx.target_node)
        .map(|node| (ctx.view.node_target(node), PROBE))
        .collect()
}

fn evaluate(ctx: &CheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let mut others = ctx.view.nodes().iter().filter(|node| *node != ctx.target_node);
    match others.find(|node| ctx.view.is_apiserver_ready(node)) {
        Some(other) => Ok(reason!("the API server on {other} is ready", other)),
        None => {
            let reason = reason!(
                "this playbook requires a ready API server on a node other than {node}, and defib has found none",
                node = ctx.target_node
            );
            CHECK.block(reason, ctx.wait_for_probe(PROBE))
        }
    }
}
