//! Opt-in safety check: the node still has the VIP, although kube-vip has elected another node that can serve it.
//!
//! keepalived has no lease, so defib cannot tell which of its two holders is the right one.

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::interface::settings::VipProvider;
use crate::observation::{NodeName, ProbeKind, RequiredProbes, TargetInCluster};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "vip-stale",
    description: "the node has the VIP, but another node has it too, holds kube-vip's lease (`plndr-cp-lock` in \
                  `kube-system`) and has a ready API server",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    let lease = (TargetInCluster::WholeCluster, ProbeKind::ControlPlaneObjects);
    [ctx.probes_on_all_nodes(&[ProbeKind::MachineIdentity, ProbeKind::Apiserver]), vec![lease]].concat()
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let view = &ctx.view;
    let node = ctx.target_node;
    let not_applicable = |reason| CHECK.fail_with_blocker(reason, UnblockCondition::NotApplicableToNode);
    let block = |reason| CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange);
    if !CHECK.fits_vip_provider(view.settings.vip_provider) {
        return not_applicable(reason!("`vip-provider` is not kube-vip, so this playbook does not apply"));
    }
    if view.reports_holding_vip(node) != Some(true) {
        return not_applicable(reason!("{node} does not report holding the VIP", node));
    }
    let holds_lease = |node: &&NodeName| view.holds_vip_lease(node);
    if holds_lease(&node) {
        return not_applicable(reason!("{node} holds kube-vip's lease", node));
    }
    if view.vip_manager() == Some(VipProvider::Keepalived) {
        return not_applicable(reason!("keepalived manages the VIP, so this playbook does not apply"));
    }
    let Some(holder) = view.nodes().iter().find(holds_lease) else {
        return block(reason!("no control plane node is known to hold kube-vip's lease"));
    };
    if view.reports_holding_vip(holder) != Some(true) {
        return block(reason!("{holder} holds kube-vip's lease, but does not report holding the VIP", holder));
    }
    if !view.is_apiserver_ready(holder) {
        return block(reason!("{holder} holds kube-vip's lease, but its API server is not ready", holder));
    }
    Ok(reason!("{holder} holds both kube-vip's lease and the VIP, and its API server is ready", holder))
}
