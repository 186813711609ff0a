//! Opt-in safety check: the API server of another node is ready, so that it can take over.

use super::{Blocker, SafetyCheck, SafetyCheckContext};
use crate::observation::{ProbeKind, RequiredProbes};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "another-apiserver-ready",
    description: "the API server on another node is ready and can take over",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

const PROBE: ProbeKind = ProbeKind::Apiserver;

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    ctx.probes_on_peers(&[PROBE])
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    match ctx.peers().find(|node| ctx.view.is_apiserver_ready(node)) {
        Some(other) => Ok(reason!("the API server on {other} is ready", other)),
        None => {
            let reason = reason!("no API server other than {node}'s is known to be ready", node = ctx.target_node);
            CHECK.fail_with_blocker(reason, ctx.unblock_condition_for_probe(PROBE))
        }
    }
}
