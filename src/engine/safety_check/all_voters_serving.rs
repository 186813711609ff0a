//! Opt-in safety check: etcd is fully healthy. A member that is still joining as a learner does not count.

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::observation::{EtcdMembers, EtcdStatus, NodeName, ProbeKind, RequiredProbes};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "all-voters-serving",
    description: "every voting member in etcd's member list is a configured node and serves linearizable reads",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    ctx.probes_on_all_nodes(&[ProbeKind::EtcdStatus, ProbeKind::EtcdReadLinearizable, ProbeKind::EtcdMembers])
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let view = &ctx.view;
    let Some(list) = view.serving_etcd_nodes().find_map(|node| view.node_probe_data::<EtcdMembers>(node).ok()) else {
        let reason = reason!("the etcd member list could not be read");
        return CHECK.fail_with_blocker(reason, ctx.unblock_condition_for_probe(ProbeKind::EtcdMembers));
    };
    let member_id = |node: &NodeName| view.node_probe_data::<EtcdStatus>(node).ok().map(|status| status.member_id);
    let voters = || list.members.iter().filter(|member| !member.is_learner);
    let serving =
        voters().filter(|voter| view.serving_etcd_nodes().any(|node| member_id(node) == Some(voter.id))).count();
    if serving < voters().count() {
        let reason =
            reason!("only {serving} of {voters} voting members are serving reads", serving, voters = voters().count());
        return CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange);
    }
    Ok(reason!("every voting member is serving reads"))
}
