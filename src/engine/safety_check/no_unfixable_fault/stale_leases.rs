//! Part of the `no_unfixable_fault` check: if most kubelets cannot renew their leases, a restarted kubelet or kube-vip
//! cannot write either.
//!
//! The leases also stop if the kubelets lose the endpoint or the API server that they use. That consequence must not
//! block the repair of its cause.

use super::CHECK;
use super::correlated_faults::clears_stale_cache;
use crate::action::Action;
use crate::diagnosis::apiserver::node_leases_stopped;
use crate::finding::StackLayer;
use crate::reason::reason;
use crate::safety::blocker::{Blocker, UnblockCondition};
use crate::safety_check::SafetyCheckContext;

pub(super) fn check_kubelets_can_write(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let is_restart = |action: &Action| {
        matches!(
            action,
            Action::RestartService { .. } | Action::RestartContainer { .. } | Action::RestartK3sOrRke2 { .. }
        )
    };
    if !ctx.playbook.steps.iter().any(is_restart) {
        return Ok(());
    }
    // This also gives kube-vip time to take its lease after an outage of the API.
    if let Some(remaining) = node_leases_stopped::remaining_lease_grace_period(&ctx.view) {
        let reason = reason!("an API server is ready again, but most nodes have not renewed their leases yet");
        return CHECK.fail_with_blocker(reason, UnblockCondition::AtTime(ctx.view.now + remaining));
    }
    let Ok(Some(leases)) = node_leases_stopped::leases_if_most_stopped(&ctx.view) else { return Ok(()) };
    if may_repair_cause(ctx) {
        return Ok(());
    }
    CHECK.fail_with_blocker(
        reason!(
            "{stopped} of {moved} nodes have not renewed their leases for {still_for}, although an API server is \
             ready. This repair would not help. Check the kubelet certificates and the API server address that \
             the kubelets use",
            stopped = leases.stale_lease_count,
            moved = leases.lease_count_before_renewals_stopped,
            still_for = leases.time_since_renewals_stopped
        ),
        UnblockCondition::WhenFindingResolves(node_leases_stopped::RULE.name),
    )
}

fn may_repair_cause(ctx: &SafetyCheckContext<'_>) -> bool {
    let repairs_endpoint = ctx.playbook.trigger.rule.layer() == StackLayer::Vip
        || ctx.view.holder_responsible_for_lost_vip() == Some(ctx.target_node);
    let endpoint = &ctx.view.observations.probe_history.control_plane_endpoint;
    // While the endpoint is down, only an operator can know that an earlier fault has been fixed.
    let has_earlier_fault = endpoint.did_leases_stop_before_failure() && ctx.operator_request.is_none();
    if repairs_endpoint && endpoint.has_failed_recently(ctx.view.now) && !has_earlier_fault {
        return true;
    }
    did_leases_stop_with_target_apiserver(ctx) || clears_stale_cache(ctx)
}

/// Requires another API server that stayed ready. If all failed together, the timing says nothing about the target.
fn did_leases_stop_with_target_apiserver(ctx: &SafetyCheckContext<'_>) -> bool {
    let probe_history = &ctx.view.observations.probe_history;
    let failure = ctx.view.observations.apiserver_failures.get(ctx.target_node);
    let Some(last_ready_at) = failure.and_then(|failure| failure.last_ready_at) else { return false };
    let stayed_ready = |node| probe_history.apiserver_ready_since(node).is_some_and(|since| since < last_ready_at);
    probe_history.control_plane_endpoint.did_leases_stop_at(last_ready_at)
        && ctx.view.apiserver_nodes().any(stayed_ready)
}
