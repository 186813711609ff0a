//! Requirement: the API server's static pod has not changed for a while. If a kubelet restarts while its static pod
//! changes, that pod can get stuck (kubernetes 105543, 116880).

use super::{Blocker, CheckContext, SafetyCheck, UnblockCondition};
use crate::observation::{ProbeKind, ProbeTarget};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "pod-settled",
    description: "the API server's static pod manifest on the node has not changed for this long. Restarting the \
                  kubelet during a change can leave the pod stuck",
    takes_duration: true,
    required_probes,
    evaluate,
};

fn required_probes(ctx: &CheckContext<'_>) -> Vec<(ProbeTarget, ProbeKind)> {
    vec![(ctx.probe_target(), ProbeKind::NodeContainers)]
}

fn evaluate(ctx: &CheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let Some(pod) = ctx.view.apiserver_pod(ctx.target_node) else {
        let reason = reason!("defib has not seen an API server pod on {node}", node = ctx.target_node);
        return CHECK.block(reason, ctx.wait_for_probe(ProbeKind::NodeContainers));
    };
    let age = ctx.view.now.since(pod.since);
    if age >= ctx.duration {
        return Ok(reason!("the API server manifest has not changed for {age}", age));
    }
    CHECK.block(
        reason!(
            "defib first saw the current API server manifest {age} ago and waits {asked} after a change",
            age,
            asked = ctx.duration
        ),
        UnblockCondition::At(pod.since + ctx.duration),
    )
}
