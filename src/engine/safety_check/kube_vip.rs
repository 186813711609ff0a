//! Opt-in safety checks: whether kube-vip or Talos manages the VIP on the node. kube-vip runs in a container of its
//! own. Without that container Talos manages the VIP, and the node gives it up when its kubelet stops.
//!
//! kube-vip may serve only Services, or run in a namespace that defib does not list. So the `vip-provider` setting
//! takes precedence over the container list.

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::action::RestartableContainer;
use crate::observation::{PodContainer, ProbeKind, RequiredProbes};
use crate::reason::{ReasonMessage, reason};

pub(crate) static KUBE_VIP_RUNNING_CHECK: SafetyCheck = SafetyCheck {
    name: "kube-vip-runs",
    description: "kube-vip is running on the node",
    takes_duration_argument: false,
    required_probes,
    evaluate: evaluate_running,
};

pub(crate) static KUBE_VIP_ABSENT_CHECK: SafetyCheck = SafetyCheck {
    name: "no-kube-vip",
    description: "the node has no kube-vip container, so Talos manages the VIP",
    takes_duration_argument: false,
    required_probes,
    evaluate: evaluate_absent,
};

const PROBE: ProbeKind = ProbeKind::NodeContainers;

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    ctx.probes_on_target(&[PROBE])
}

fn is_kube_vip(container: &&PodContainer) -> bool {
    container.name == RestartableContainer::KubeVip.name()
}

fn node_containers<'a>(ctx: &SafetyCheckContext<'a>, check_name: &'static str) -> Result<&'a [PodContainer], Blocker> {
    let listed = ctx.view.node_probe_data::<Vec<PodContainer>>(ctx.target_node).map(Vec::as_slice);
    listed.map_err(|cause| {
        let reason = reason!("the containers on {node} cannot be listed ({why})", node = ctx.target_node, why = cause);
        Blocker { check_name, reason, unblock_condition: ctx.unblock_condition_for_probe(PROBE) }
    })
}

fn evaluate_running(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let node = ctx.target_node;
    if !KUBE_VIP_RUNNING_CHECK.fits_vip_provider(ctx.view.settings.vip_provider) {
        let reason = reason!("`vip-provider` is not kube-vip, so this playbook does not apply");
        return KUBE_VIP_RUNNING_CHECK.fail_with_blocker(reason, UnblockCondition::NotApplicableToNode);
    }
    let kube_vip: Vec<&PodContainer> =
        node_containers(ctx, KUBE_VIP_RUNNING_CHECK.name)?.iter().filter(is_kube_vip).collect();
    if kube_vip.iter().any(|container| container.is_running) {
        return Ok(reason!("kube-vip is running on {node}", node));
    }
    if kube_vip.is_empty() {
        return KUBE_VIP_RUNNING_CHECK.fail_with_blocker(
            reason!("{node} has no kube-vip container, so this playbook does not apply", node),
            UnblockCondition::NotApplicableToNode,
        );
    }
    KUBE_VIP_RUNNING_CHECK
        .fail_with_blocker(reason!("kube-vip is not running on {node}", node), UnblockCondition::ClusterStateChange)
}

fn evaluate_absent(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    if ctx.view.uses_ssh() {
        let reason = reason!("this playbook applies only to Talos");
        return KUBE_VIP_ABSENT_CHECK.fail_with_blocker(reason, UnblockCondition::NotApplicableToNode);
    }
    match ctx.view.settings.vip_provider {
        provider @ Some(_) if KUBE_VIP_ABSENT_CHECK.fits_vip_provider(provider) => {
            return Ok(reason!("Talos manages the VIP, according to `vip-provider`"));
        }
        Some(_) => {
            let reason = reason!("`vip-provider` is not talos, so this playbook does not apply");
            return KUBE_VIP_ABSENT_CHECK.fail_with_blocker(reason, UnblockCondition::NotApplicableToNode);
        }
        None => {}
    }
    match node_containers(ctx, KUBE_VIP_ABSENT_CHECK.name)?.iter().find(is_kube_vip) {
        None => Ok(reason!("{node} has no kube-vip container, so Talos manages the VIP", node = ctx.target_node)),
        Some(_) => {
            let reason = reason!(
                "the VIP on {node} is managed by kube-vip instead of Talos, so this playbook does not apply",
                node = ctx.target_node
            );
            KUBE_VIP_ABSENT_CHECK.fail_with_blocker(reason, UnblockCondition::NotApplicableToNode)
        }
    }
}
