//! Opt-in safety check: only a restart of the k3s or RKE2 service can replace the node's etcd process.

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition, container_restartable};
use crate::observation::{NodeService, NodeServices};
use crate::platform::Platform;
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "server-restart-needed",
    description: "the node uses k3s, or it uses RKE2 and its kubelet or container runtime cannot restart etcd's \
                  container. The service has not been stopped",
    takes_duration_argument: false,
    required_probes: |ctx| (container_restartable::CHECK.required_probes)(ctx),
    evaluate,
};

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let node = ctx.target_node;
    let platform = ctx.view.platform();
    if platform != Platform::K3s && (container_restartable::CHECK.evaluate)(ctx).is_ok() {
        let reason = reason!("the kubelet on {node} can restart etcd's container, which is less disruptive", node);
        return CHECK.fail_with_blocker(reason, UnblockCondition::NotApplicableToNode);
    }
    let service = platform.display_name();
    if ctx.target_probe_data::<NodeServices>(&CHECK)?.kubelet().is_none_or(NodeService::is_stopped) {
        let reason = reason!("{service} on {node} was stopped, possibly for an etcd restore", service, node);
        return CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange);
    }
    Ok(reason!("only a restart of {service} can restart etcd on {node}", service, node))
}
