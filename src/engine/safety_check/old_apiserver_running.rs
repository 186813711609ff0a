//! Opt-in safety check: the API server container that runs belongs to another pod than the one that cannot start.

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::observation::{APISERVER_POD_NAME, PodContainer, ProbeKind, RequiredProbes};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "old-apiserver-running",
    description: "exactly one API server container is running on the node, and one of another pod has exited. The \
                  node is not known to hold the VIP, unless a load balancer serves it",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    [ctx.probes_on_target(&[ProbeKind::NodeContainers]), ctx.probes_on_vip()].concat()
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let view = &ctx.view;
    let node = ctx.target_node;
    let containers = ctx.target_probe_data::<Vec<PodContainer>>(&CHECK)?;
    let apiservers = || containers.iter().filter(|container| container.name == APISERVER_POD_NAME);
    let running = Vec::from_iter(apiservers().filter(|container| container.is_running));
    if !matches!(running[..], [old] if apiservers().any(|container| container.pod_uid != old.pod_uid)) {
        let reason = reason!("no old API server container can be identified on {node}", node);
        return CHECK.fail_with_blocker(reason, UnblockCondition::NotApplicableToNode);
    }
    let holds_vip = view.vip_holder() == Some(node) || view.reports_holding_vip(node) == Some(true);
    if holds_vip && !view.endpoint_is_load_balancer() {
        let reason = reason!("the new API server may take minutes to start. Move the VIP away from {node} first", node);
        return CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange);
    }
    Ok(reason!("the API server container of an old pod is still running on {node}", node))
}
