//! Opt-in safety checks: whether kube-vip or Talos manages the VIP on the node. kube-vip runs in a container of its
//! own. Without that container Talos manages the VIP, and the node gives it up when its kubelet stops.
//!
//! kube-vip may serve only Services, or run in a namespace that defib does not list. So the `vip-provider` setting
//! takes precedence over the container list.

use std::time::Duration;

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::diagnosis::vip::kube_vip::DENIED_RULE;
use crate::observation::{NodeProgram, PodContainer, ProbeKind, RequiredProbes};
use crate::reason::{ReasonMessage, reason};
use crate::state::vip_manager_history::takeover_time_after_outage;

pub(crate) static KUBE_VIP_RUNNING_CHECK: SafetyCheck = SafetyCheck {
    name: "kube-vip-runs",
    description: "kube-vip has been running on the node for a minute, and its API server does not deny its \
                  requests and has been ready for longer than a takeover of the lease takes",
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
/// A kube-vip that started more recently either is about to take the VIP, or keeps crashing.
const MIN_RUN_TIME: Duration = Duration::from_secs(60);

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    ctx.probes_on_target(&[PROBE])
}

fn require_container_list(ctx: &SafetyCheckContext<'_>, check_name: &'static str) -> Result<(), Blocker> {
    let listed = ctx.view.node_probe_data::<Vec<PodContainer>>(ctx.target_node).map(drop);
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
    if !ctx.view.apiserver_nodes().any(|node| ctx.view.is_apiserver_ready(node)) {
        let reason = reason!("no API server is ready, so a restart of kube-vip would not help");
        return KUBE_VIP_RUNNING_CHECK.fail_with_blocker(reason, UnblockCondition::NotApplicableToNode);
    }
    require_container_list(ctx, KUBE_VIP_RUNNING_CHECK.name)?;
    let history = &ctx.view.observations.probe_history;
    let mut starts = history.static_pod_starts_since(node, NodeProgram::KubeVip.name(), ctx.view.now - MIN_RUN_TIME);
    let takeover_time = takeover_time_after_outage(ctx.view.vip_lease());
    let settled_at = history.apiserver_readiness_changed_at(node).map_or(ctx.view.now, |at| at + takeover_time);
    let (reason, condition) = match ctx.view.is_kube_vip_container_running(node) {
        Some(true) if ctx.view.kube_vip_denial(node).is_some() => (
            reason!("the API server denies the requests of kube-vip on {node}, and a restart would not help", node),
            UnblockCondition::WhenFindingResolves(DENIED_RULE.name),
        ),
        Some(true) if starts.next().is_some() => {
            (reason!("kube-vip on {node} has just started", node), UnblockCondition::ClusterStateChange)
        }
        Some(true) if ctx.view.is_apiserver_ready(node) && ctx.view.now < settled_at => (
            reason!("the API server on {node} has just become ready, and kube-vip may yet take the VIP", node),
            UnblockCondition::AtTime(settled_at),
        ),
        Some(true) => return Ok(reason!("kube-vip is running on {node}", node)),
        Some(false) => (reason!("kube-vip is not running on {node}", node), UnblockCondition::ClusterStateChange),
        None => (
            reason!("{node} has no kube-vip container, so this playbook does not apply", node),
            UnblockCondition::NotApplicableToNode,
        ),
    };
    KUBE_VIP_RUNNING_CHECK.fail_with_blocker(reason, condition)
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
    require_container_list(ctx, KUBE_VIP_ABSENT_CHECK.name)?;
    match ctx.view.is_kube_vip_container_running(ctx.target_node) {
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
