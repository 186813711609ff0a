//! Opt-in safety check: another playbook would run on the node if the node were not the etcd leader.

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::observation::{ProbeKind, RequiredProbes};
use crate::reason::{ReasonMessage, reason};
use crate::safety::blocker::{LEADER_TRANSFER_CHECK_NAME, RATE_LIMIT_CHECK_NAME};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: LEADER_TRANSFER_CHECK_NAME,
    description: "another playbook for the same finding is due on the node, and is blocked only because the node is \
                  the etcd leader",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

fn repair_contexts<'a>(ctx: SafetyCheckContext<'a>) -> impl Iterator<Item = SafetyCheckContext<'a>> {
    ctx.repairs_awaiting_leader_move.iter().map(move |&playbook| SafetyCheckContext {
        playbook,
        repairs_awaiting_leader_move: &[],
        ..ctx
    })
}

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    let repair_probes = repair_contexts(*ctx).flat_map(|repair| repair.collect_required_probes());
    ctx.probes_on_all_nodes(&[ProbeKind::EtcdStatus]).into_iter().chain(repair_probes).collect()
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let node = ctx.target_node;
    let no_repair = reason!("etcd leadership blocks no repair on {node}", node);
    let mut result = CHECK.fail_with_blocker(no_repair, UnblockCondition::NotApplicableToNode);
    for repair in repair_contexts(*ctx) {
        let as_follower =
            SafetyCheckContext { assumes_target_is_follower: true, ..repair }.evaluate_all_checks().blockers;
        if as_follower == repair.evaluate_all_checks().blockers {
            continue;
        }
        let playbook = &repair.playbook.name;
        let Some(blocker) = as_follower.into_iter().find(|blocker| !is_expected_during_leader_move(ctx, blocker))
        else {
            // `defib recover` reads the value `playbook` to offer the repair together with the transfer.
            return Ok(reason!("{playbook} is blocked only because {node} is the etcd leader", playbook, node));
        };
        let reason = reason!("{playbook} would still be blocked; {why}", playbook, why = blocker.reason);
        result = CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange);
    }
    result
}

/// The repair gets its own approval later, and the transfer's reservation starts the node's cooldown.
fn is_expected_during_leader_move(ctx: &SafetyCheckContext<'_>, blocker: &Blocker) -> bool {
    blocker.unblock_condition == UnblockCondition::OperatorApproval
        || ctx.has_reserved_rate_limit && blocker.check_name == RATE_LIMIT_CHECK_NAME
}
