//! Opt-in safety check: the containers that the playbook stops will be replaced. Only a working kubelet does that.

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::action::{Action, RestartableContainer};
use crate::observation::{NodeServices, PodContainer, ProbeKind, RequiredProbes};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "container-restartable",
    description: "the node's kubelet is running and healthy, and its container runtime responds. If the playbook \
                  names a container, the node has that container",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    ctx.probes_on_target(&[ProbeKind::NodeServices, ProbeKind::NodeContainers])
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let node = ctx.target_node;
    // Another pod in kube-system may have a container named etcd.
    if let Some(Action::RestartContainer { container: RestartableContainer::Etcd, .. }) = ctx.playbook.mutating_step()
        && ctx.view.is_etcd_service()
    {
        let reason = reason!("etcd on {node} is a systemd service, and defib restarts only a static pod", node);
        return CHECK.fail_with_blocker(reason, UnblockCondition::NotApplicableToNode);
    }
    let containers = ctx.target_probe_data::<Vec<PodContainer>>(&CHECK)?;
    if let Some(Action::RestartContainer { container, .. }) = ctx.playbook.mutating_step()
        && !containers.iter().any(|listed| listed.name == container.name())
    {
        let reason = reason!("{node} has no {container} container", node, container = container.name());
        return CHECK.fail_with_blocker(reason, UnblockCondition::NotApplicableToNode);
    }
    let kubelet = ctx.target_probe_data::<NodeServices>(&CHECK)?.kubelet();
    if !kubelet.is_some_and(|kubelet| kubelet.is_running() && kubelet.is_healthy != Some(false)) {
        let reason = reason!("the kubelet on {node} is not healthy, so it may not start new containers", node);
        return CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange);
    }
    Ok(reason!("the kubelet on {node} can start new containers", node))
}
