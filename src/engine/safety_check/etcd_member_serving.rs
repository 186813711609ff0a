//! Opt-in safety check: the datastore that the node's API server uses is working. With stacked etcd, that is the
//! node's own member.

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::observation::{ExitCause, ProbeKind, RequiredProbes};
use crate::reason::{ReasonMessage, reason, recover_command};
use crate::state::apiserver_failures::ApiserverFailure;

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "etcd-member-serving",
    description: "etcd on the node serves linearizable reads, which require quorum. With external etcd, any member \
                  does. Without an etcd that defib monitors, the API server's last response did not report a datastore \
                  failure, unless an operator requests the repair",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

const PROBE: ProbeKind = ProbeKind::EtcdReadLinearizable;

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    if ctx.view.runs_etcd(ctx.target_node) { ctx.probes_on_target(&[PROBE]) } else { ctx.probes_on_peers(&[PROBE]) }
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let view = &ctx.view;
    let members = || view.etcd_nodes().filter(|node| !view.runs_etcd(ctx.target_node) || *node == ctx.target_node);
    if let Some(node) = members().find(|node| view.etcd_serves_linearizable_reads(node)) {
        return Ok(reason!("etcd on {node} is serving reads", node));
    }
    let Some(node) = members().next() else { return check_unmonitored_datastore(ctx) };
    let lookup = view.lookup_node_probe(node, PROBE);
    let cause = lookup.missing_data_reason(PROBE);
    CHECK.fail_with_blocker(
        reason!("etcd on {node} must be healthy first, and its health check did not pass ({why})", node, why = cause),
        ctx.unblock_condition_for_probe(PROBE),
    )
}

/// Only the API server knows the state of the datastore. An operator may have repaired it since.
fn check_unmonitored_datastore(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let node = ctx.target_node;
    let failure = ctx.view.observations.apiserver_failures.get(node);
    let could_not_connect =
        ctx.view.last_apiserver_exit(node).is_some_and(|(exit, _)| exit.cause == ExitCause::EtcdUnreachable);
    if ctx.operator_request.is_none() && (could_not_connect || failure.is_some_and(ApiserverFailure::failed_etcd_check))
    {
        let reason = reason!(
            "the API server on {node} last reported that its datastore fails. Once that is fixed, run `{command}`",
            node,
            command = recover_command("")
        );
        return CHECK.fail_with_blocker(reason, UnblockCondition::OperatorIntervention);
    }
    Ok(reason!("the API server on {node} has reported no failure of its datastore", node))
}
