//! The signs of maintenance on nodes that defib reaches over SSH. Such nodes have no stage that announces an upgrade.
//!
//! A sign on any node blocks automatic repairs on all nodes, because an upgrade or an etcd restore involves all of
//! them. An operator's own request is not blocked.

use super::{CHECK, promotes_or_removes_learner};
use crate::interface::command::ChecksRelaxedForOperator;
use crate::observation::{LifecycleStage, NodeName, NodeServices, ProbeKind, RequiredProbes, ServiceState};
use crate::reason::{ReasonMessage, reason};
use crate::safety_check::{Blocker, SafetyCheckContext, UnblockCondition};
use crate::state::view::ClusterView;

pub(super) fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    if !ctx.view.uses_ssh() {
        return Vec::new();
    }
    ctx.probes_on_all_nodes(&[ProbeKind::LifecycleStage, ProbeKind::NodeServices])
}

pub(super) fn check_no_manual_change(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let is_exempt = ctx
        .operator_request
        .is_some_and(|request| request.exemptions != ChecksRelaxedForOperator::AllExceptMaintenanceCheck);
    if !ctx.view.uses_ssh() || is_exempt {
        return Ok(());
    }
    // A promotion ignores an unfinished start, so a cordon may be the only sign of an upgrade.
    let kind = ProbeKind::ControlPlaneObjects;
    if promotes_or_removes_learner(ctx, ctx.target_node) && !ctx.view.settings.enabled_probes.contains(&kind) {
        let reason = reason!("it is unclear whether {node} is cordoned", node = ctx.target_node);
        return CHECK.fail_with_blocker(reason, UnblockCondition::ProbeConfigured(kind));
    }
    for node in ctx.view.nodes() {
        if let Some(sign) = find_sign_of_maintenance(&ctx.view, node) {
            let reason = reason!("{node} may be under maintenance ({why})", node, why = sign);
            return CHECK.fail_with_blocker(reason, UnblockCondition::ManualMaintenanceEnds);
        }
    }
    Ok(())
}

fn find_sign_of_maintenance(view: &ClusterView<'_>, node: &NodeName) -> Option<ReasonMessage> {
    // Over SSH, the stage probe reports a running kubeadm or package manager, or a changed manifest, as `ManualChange`.
    match view.lifecycle_stage(node) {
        Ok(stage @ LifecycleStage::ManualChange(_)) => return Some(reason!("{stage}", stage)),
        Ok(stage) if stage.is_going_down() => return Some(reason!("the node is {stage}", stage)),
        Err(cause) if is_node_up(view, node) => return Some(cause.into()),
        _ => {}
    }
    if view.observations.cordoned_nodes.contains(node) {
        return Some(reason!("the node is cordoned"));
    }
    let services = match view.node_probe_data::<NodeServices>(node) {
        Ok(listed) => &listed.services,
        Err(cause) => return is_node_up(view, node).then(|| cause.into()),
    };
    let stopped = services.iter().find(|service| service.state == ServiceState::Stopped)?;
    Some(reason!("{service} was stopped cleanly", service = stopped.id))
}

/// A node that is down or frozen must not block repairs. A node that is up and cannot be inspected may hide an upgrade.
pub(super) fn is_node_up(view: &ClusterView<'_>, node: &NodeName) -> bool {
    [ProbeKind::EtcdStatus, ProbeKind::Apiserver, ProbeKind::NodeServices, ProbeKind::LifecycleStage]
        .map(|kind| view.lookup_node_probe(node, kind))
        .into_iter()
        .any(|lookup| lookup.has_target_process_responded() || lookup.is_connection_refused())
}
