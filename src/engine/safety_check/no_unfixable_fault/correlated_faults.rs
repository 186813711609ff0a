//! Part of the `no_unfixable_fault` check: a fault that begins on several nodes within a minute, or on most nodes
//! within five, is not local to one node.
//!
//! Its cause is something the nodes share, such as their clients, a load balancer, a webhook or the network. A restart
//! does not fix it and often makes it worse (kubernetes 65954, 99602). defib still repairs what such a fault leaves
//! behind: a restart backoff, a stale cache or connection, or one last node that does not recover. An operator's
//! command bypasses this check.
//!
//! The value names in `reason!` are stable JSON keys: `said` is a quoted message.

use std::time::Duration;

use super::{CHECK, repairs_apiserver_fault, repairs_stale_etcd_connection, restarts_kubelet_for_apiserver};
use crate::action::{Action, RestartableContainer};
use crate::diagnosis::apiserver::{hung, slow, stale_after_etcd_restore};
use crate::observation::{ApiserverStatus, ExitCause, NodeName, ProbeFailure, ProbeKind};
use crate::reason::{join_with_and, reason};
use crate::safety::blocker::{Blocker, UnblockCondition};
use crate::safety_check::{SafetyCheckContext, all_voters_serving, kubelet_back_off_remaining};

/// Faults that begin within this window are assumed to share a cause.
pub(crate) const FAULT_CORRELATION_WINDOW: Duration = Duration::from_secs(60);
/// A failing API server exits within this time of starting.
const APISERVER_STARTUP_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn check_no_correlated_faults(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let is_restart = |step: &Action| matches!(step, Action::RestartService { .. } | Action::RestartContainer { .. });
    let interrupts = ctx.playbook_disruption().stops_etcd || ctx.playbook.steps.iter().any(is_restart);
    // Certificates that are issued together expire together, and every member's database has the same free space.
    let is_shared_by_nature = ctx.playbook.renews_certificates()
        || matches!(ctx.playbook.mutating_step(), Some(Action::DefragmentEtcd { .. }));
    if ctx.operator_request.is_some() || !interrupts || is_shared_by_nature {
        return Ok(());
    }
    let requires_back_off = ctx.playbook.requires_check(kubelet_back_off_remaining::CHECK.name);
    let skips_back_off = restarts_kubelet_for_apiserver(ctx)
        && (requires_back_off || ctx.view.apiserver_back_off(ctx.target_node).is_some());
    let repairs_leftover = skips_back_off || clears_stale_cache(ctx) || repairs_stale_etcd_connection(ctx);
    if !ctx.peers_with_simultaneous_finding.is_empty() && !repairs_leftover {
        let reason = reason!(
            "the same fault started on {others} at about the same time, so the cause is not local to {node}. Check \
             shared dependencies (load balancer, webhooks, network)",
            others = join_with_and(ctx.peers_with_simultaneous_finding),
            node = ctx.target_node
        );
        return CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange);
    }
    check_peers_not_overloaded(ctx)?;
    check_exit_message_not_repeated(ctx)
}

/// A restore of etcd leaves every API server with a stale cache. The shared cause is over once all members serve.
pub(super) fn clears_stale_cache(ctx: &SafetyCheckContext<'_>) -> bool {
    let restarts_apiserver = matches!(
        ctx.playbook.mutating_step(),
        Some(Action::RestartContainer { container: RestartableContainer::KubeApiserver, .. })
    );
    restarts_apiserver
        && ctx.playbook.trigger.rule.name == stale_after_etcd_restore::RULE.name
        && ctx.playbook.requires_check(all_voters_serving::CHECK.name)
}

/// The clients of a restarted API server move to the others and relist everything.
fn check_peers_not_overloaded(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    if ctx.playbook.trigger.rule.name != hung::RULE.name {
        return Ok(());
    }
    let overloaded: Vec<bool> = ctx.peers().filter_map(|node| is_overloaded(ctx, node)).collect();
    if !overloaded.is_empty() && !overloaded.contains(&false) {
        let reason = reason!(
            "every API server that still responds is overloaded, and a restart would add more load. Throttle the \
             clients first"
        );
        return CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange);
    }
    Ok(())
}

/// Whether a node's API server is overloaded. `None` if it is neither ready nor throttling requests.
fn is_overloaded(ctx: &SafetyCheckContext<'_>, node: &NodeName) -> Option<bool> {
    let view = &ctx.view;
    if let Some(ProbeFailure::ErrorStatus { code: 429, .. }) =
        view.lookup_node_probe(node, ProbeKind::Apiserver).failure()
    {
        return Some(true);
    }
    match view.node_probe_data::<ApiserverStatus>(node) {
        Ok(server) if server.is_ready => {
            Some(server.readyz_latency >= view.threshold_duration(&slow::READYZ_LATENCY_THRESHOLD))
        }
        _ => None,
    }
}

/// Blocks if consecutive starts of the API server end with the same message while etcd is serving. The message, such as
/// a timeout, names no cause, but the cause evidently persists.
fn check_exit_message_not_repeated(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let view = &ctx.view;
    let node = ctx.target_node;
    if !repairs_apiserver_fault(ctx) {
        return Ok(());
    }
    let Some((exit, ago)) = view.last_apiserver_exit(node) else { return Ok(()) };
    let serving_since = view.observations.etcd_member_liveness.get(node).serving_since;
    let was_etcd_serving =
        serving_since.is_some_and(|since| view.now.duration_since(since) > ago + APISERVER_STARTUP_TIMEOUT);
    if exit.cause == ExitCause::Undetermined
        && was_etcd_serving
        && view.observations.apiserver_exits.is_exit_message_repeated(node)
    {
        let reason = reason!(
            "the API server on {node} fails with the same error on every start ({said})",
            node,
            said = exit.log_line
        );
        return CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange);
    }
    Ok(())
}
