//! Opt-in safety check: no API server is ready anywhere. While one is ready, the API is usable, and the node's own API
//! server recovers by itself.
//!
//! The value names in `reason!` are stable JSON keys: `back` says when the target node's API server restarts.

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::diagnosis::apiserver::is_vip_ready;
use crate::observation::{ProbeKind, RequiredProbes};
use crate::reason::{ReasonMessage, reason};
use crate::state::view::ProbeLookup;

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "no-ready-apiserver",
    description: "no API server in the cluster is ready. While at least one is ready, the Kubernetes API is \
                  available and the other API servers may recover without a repair",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

const PROBE: ProbeKind = ProbeKind::Apiserver;

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    [ctx.probes_on_all_nodes(&[PROBE]), ctx.probes_on_vip()].concat()
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let view = &ctx.view;
    if is_vip_ready(view) {
        let reason = reason!("this repair applies only while the API is down, and the API is up");
        return CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange);
    }
    for node in view.nodes() {
        let lookup = view.lookup_node_probe(node, PROBE);
        let ready = view.is_apiserver_ready(node);
        if ready && node == ctx.target_node {
            let unblock_condition = UnblockCondition::WhenFindingResolves(ctx.playbook.trigger.rule.name);
            return CHECK
                .fail_with_blocker(reason!("the API server on {node} is ready again", node), unblock_condition);
        }
        if ready {
            let (suffix, unblock_condition) = match view.apiserver_back_off(ctx.target_node) {
                Some(back_off) => (
                    reason!(
                        "; the API server on {node} restarts in {remaining}",
                        node = ctx.target_node,
                        remaining = back_off.remaining
                    ),
                    UnblockCondition::AtTime(view.now + back_off.remaining),
                ),
                None => (reason!(""), UnblockCondition::ClusterStateChange),
            };
            let reason = reason!(
                "this repair applies only while all API servers are down, and the API server on {node} is ready{back}",
                node,
                back = suffix
            );
            return CHECK.fail_with_blocker(reason, unblock_condition);
        }
        if let Some(cause) = lookup.reason_if_state_unknown(PROBE)
            && !matches!(lookup, ProbeLookup::NotConfigured)
        {
            return CHECK.fail_with_blocker(
                reason!("the readiness of the API server on {node} is unknown ({why})", node, why = cause),
                UnblockCondition::ProbeReturnsResult(PROBE),
            );
        }
        if let Some(failure) = lookup.failure()
            && failure.is_unusable_response()
        {
            let reason = reason!(
                "the API server on {node} responds, but its readiness is unknown ({failure})",
                node,
                failure = failure.to_string()
            );
            return CHECK.fail_with_blocker(reason, UnblockCondition::ProbeReturnsResult(PROBE));
        }
    }
    Ok(reason!("no API server is ready ({servers} checked)", servers = view.apiserver_nodes().count()))
}
