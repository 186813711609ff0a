//! Opt-in safety check: the node's etcd learner makes no progress, so waiting will not make it a voting member.

use super::another_voter_can_lead::is_leader;
use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition, learner_caught_up};
use crate::diagnosis::etcd::voter_state::proof_etcd_is_not_running;
use crate::observation::{EtcdMembers, EtcdStatus, NodeName, ProbeKind, RequiredProbes, is_same_hostname};
use crate::reason::{ReasonMessage, reason};
use crate::state::view::ClusterView;

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "learner-stalled",
    description: "the etcd leader lists exactly one learner, which belongs to the node or has never started. It has \
                  made no progress for this long, and either has not caught up or is confirmed not to be running",
    takes_duration_argument: true,
    required_probes,
    evaluate,
};

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    ctx.probes_on_all_nodes(&[ProbeKind::EtcdStatus, ProbeKind::EtcdMembers, ProbeKind::NodeServices])
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let view = &ctx.view;
    let node = ctx.target_node;
    if let Ok(caught_up) = (learner_caught_up::CHECK.evaluate)(ctx) {
        return CHECK.fail_with_blocker(caught_up, UnblockCondition::NotApplicableToNode);
    }
    let membership = &view.observations.etcd_membership;
    let Some(since) = find_learner_id(view, node).and_then(|id| membership.learner_last_progress_at(id)) else {
        let reason = reason!("no etcd learner is known to belong to {node}", node);
        return CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange);
    };
    let limit = ctx.check_duration_argument;
    if view.now.duration_since(since) < limit {
        let reason = reason!("the learner on {node} may have made progress in the last {limit}", node, limit);
        return CHECK.fail_with_blocker(reason, UnblockCondition::AtTime(since + limit));
    }
    Ok(reason!("the learner on {node} has made no progress for {limit}", node, limit))
}

/// Returns the ID of the leader's only learner, if it can be this node's. A member that never started has no name, so
/// the step compares its address.
pub(crate) fn find_learner_id(view: &ClusterView<'_>, node: &NodeName) -> Option<u64> {
    let leader = view.nodes().iter().find(|peer| view.node_probe_data::<EtcdStatus>(peer).is_ok_and(is_leader))?;
    let list = view.node_probe_data::<EtcdMembers>(leader).ok()?;
    let learners = Vec::from_iter(list.members.iter().filter(|member| member.is_learner));
    let [learner] = learners[..] else { return None };
    let belongs_to_node = match view.node_probe_data::<EtcdStatus>(node) {
        Ok(status) => status.is_learner && status.member_id == learner.id,
        Err(_) => {
            proof_etcd_is_not_running(view, node).is_some()
                && (learner.name.is_empty() || is_same_hostname(&learner.name, node))
        }
    };
    belongs_to_node.then_some(learner.id)
}
