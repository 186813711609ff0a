//! Mandatory safety check: no rate limit is reached, and defib can write its journal.

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition, no_required_probes};
use crate::observation::NodeName;
use crate::playbook::Playbook;
use crate::reason::{ReasonMessage, reason};
use crate::safety::action_ledger::RateLimitRequest;
use crate::safety::blocker::RATE_LIMIT_CHECK_NAME;
use crate::state::view::ClusterView;

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: RATE_LIMIT_CHECK_NAME,
    description: "defib can write to its journal and no rate limit has been reached. The limits are the playbook's \
                  runs per node and per cluster, the node's cooldown, a ten-minute wait after a disruptive repair (a \
                  node reboot, or a VM start, resume or reset), the number of disruptive repairs per node and across \
                  all clusters, and five runs per day on a node without a lasting fix (until an operator \
                  acknowledges them)",
    takes_duration_argument: false,
    required_probes: no_required_probes,
    evaluate,
};

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    if !ctx.is_journal_available {
        let reason = reason!("the journal is not writable, which blocks all repairs. Check the disk on defib's host");
        return CHECK.fail_with_blocker(reason, UnblockCondition::JournalWritable);
    }
    if ctx.playbook.is_read_only() {
        return Ok(reason!("not needed for a read-only playbook"));
    }
    let decision =
        ctx.run_history.check_rate_limits(&rate_limit_request(&ctx.view, ctx.playbook, ctx.target_node), ctx.now);
    if decision.has_too_many_repeated_runs {
        return CHECK.fail_with_blocker(decision.reason, UnblockCondition::OperatorAck);
    }
    match (decision.retry_after, ctx.operator_request) {
        (None, _) => Ok(decision.reason),
        (Some(_), Some(operator)) if operator.ignore_limits => {
            Ok(reason!("{limits}; overridden by {by}", limits = decision.reason, by = operator.requested_by))
        }
        (Some(after), _) => {
            CHECK.fail_with_blocker(decision.reason, UnblockCondition::AtTime(ctx.now.monotonic + after))
        }
    }
}

/// Builds the rate limit request for one more run of a playbook on a node.
pub(crate) fn rate_limit_request<'a>(
    view: &ClusterView<'a>,
    playbook: &'a Playbook,
    node: &'a NodeName,
) -> RateLimitRequest<'a> {
    RateLimitRequest {
        cluster: view.cluster,
        node,
        playbook: &playbook.name,
        playbook_limits: &playbook.limits,
        mutating_step: playbook.mutating_step(),
        disruption_limits: view.fleet.disruption_limits,
        fleet_disruption_usage: view.fleet.disruption_limit_usage,
    }
}
