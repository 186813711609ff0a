//! Opt-in safety check: a voting member can be removed, because it takes no part in etcd and nothing else manages it.
//!
//! The target is the name that [`gone_voters`] gives the member, which need not be a configured node.

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition, quorum_preserved};
use crate::diagnosis::etcd::voter_gone::gone_voters;
use crate::observation::{MachineReplacement, ProbeKind, RequiredProbes};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "voter-gone",
    description: "the voting member never started, or is neither responding nor sending anything to the leader. The \
                  other members agree on the member list, and have quorum without it. If `cluster-api` is configured, \
                  the node has no Machine",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

/// Only an `etcd` credential enables this probe, and Talos does not forward a removal for defib's role.
const ETCD_CREDENTIAL_PROBE: ProbeKind = ProbeKind::EtcdReadSerializable;

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    let kinds = [ProbeKind::EtcdStatus, ProbeKind::EtcdReadLinearizable, ProbeKind::EtcdMembers];
    [ctx.probes_on_all_nodes(&kinds), ctx.probes_on_target(&[ProbeKind::ClusterApi])].concat()
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let node = ctx.target_node;
    let Some(voter) = gone_voters(&ctx.view).into_iter().find(|voter| voter.name == *node) else {
        let reason = reason!("{node} is not a voting member that is known to be gone", node);
        return CHECK.fail_with_blocker(reason, UnblockCondition::NotApplicableToNode);
    };
    if !ctx.view.settings.enabled_probes.contains(&ETCD_CREDENTIAL_PROBE) {
        let reason = reason!("the removal requires an `etcd` credential");
        return CHECK.fail_with_blocker(reason, UnblockCondition::ProbeConfigured(ETCD_CREDENTIAL_PROBE));
    }
    check_not_managed(ctx)?;
    let quorum = quorum_preserved::check_quorum_without_target(ctx)
        .or_else(|blocker| CHECK.fail_with_blocker(blocker.reason, blocker.unblock_condition))?;
    let id = format!("{:x}", voter.id);
    Ok(reason!("{node} (member {id}) {what}; {quorum}", node, id, what = voter.evidence, quorum))
}

/// Cluster API removes the member when it deletes the Machine, and replaces a Machine that has lost its member.
fn check_not_managed(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let node = ctx.target_node;
    let has_no_machine = ctx.view.cluster_api_state(node).is_some_and(|(state, _)| {
        state.has_no_matching_machine || state.replacement_reason == Some(MachineReplacement::Deleted)
    });
    if has_no_machine || !ctx.view.settings.enabled_probes.contains(&ProbeKind::ClusterApi) {
        return Ok(());
    }
    let reason = reason!("Cluster API manages the members of this cluster. Delete the Machine of {node} instead", node);
    CHECK.fail_with_blocker(reason, UnblockCondition::OperatorIntervention)
}
