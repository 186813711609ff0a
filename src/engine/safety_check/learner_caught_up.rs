//! Opt-in safety check: the node's etcd learner could vote at once. A voting member that lags raises the quorum without
//! helping to reach it.

use super::another_voter_can_lead::{MAX_LAG_ENTRIES, is_leader};
use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::observation::{EtcdStatus, ProbeKind, RequiredProbes};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "learner-caught-up",
    description: "the node's etcd member is a learner that follows the current leader and is at most 1000 entries \
                  behind",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    ctx.probes_on_all_nodes(&[ProbeKind::EtcdStatus])
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let node = ctx.target_node;
    let learner = ctx.target_probe_data::<EtcdStatus>(&CHECK)?;
    if !learner.is_learner {
        let reason = reason!("etcd on {node} is already a voting member", node);
        return CHECK.fail_with_blocker(reason, UnblockCondition::NotApplicableToNode);
    }
    let mut statuses = ctx.view.etcd_statuses();
    let Some(leader) = statuses.find(|status| is_leader(status) && status.member_id == learner.leader_id) else {
        let reason = reason!("the learner on {node} does not follow a known leader", node);
        return CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange);
    };
    let behind = leader.raft_applied_index.saturating_sub(learner.raft_applied_index);
    if behind > MAX_LAG_ENTRIES {
        let reason = reason!("the learner on {node} is {behind} entries behind", node, behind);
        return CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange);
    }
    Ok(reason!("the learner on {node} has caught up", node))
}
