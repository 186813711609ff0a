//! Guard: the configuration or an operator allows this playbook now.

use super::{Blocker, CheckContext, SafetyCheck, UnblockCondition, no_probes};
use crate::action::Action;
use crate::interface::settings::OperatingMode;
use crate::observation::{CredentialInfo, ProbeKind};
use crate::platform::talos;
use crate::reason::{ReasonMessage, reason};
use crate::safety::blocker::AUTHORITY_GUARD;
use crate::safety::pause::PauseKind;
use crate::safety::proof::PlaybookProof;

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: AUTHORITY_GUARD,
    description: "the mode is `act`, the playbook is allowed for the cluster (`arm`), defib can read all its certificates for the cluster, and there is no pause or maintenance window. An operator who starts or approves the run replaces the mode and `arm`. A kubelet that defib's own interrupted restart left stopped is started in mode `ask`, too. A playbook that erases data runs only if an operator names it and the node. defib's role in Talos allows the action",
    takes_duration: false,
    required_probes: no_probes,
    evaluate,
};

fn evaluate(ctx: &CheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let allowed = check_operator_permission(ctx)?;
    check_node_access(ctx)?;
    Ok(allowed)
}

/// Checks that defib's credential allows the action. A request that the node rejects would still count against the
/// limits.
fn check_node_access(ctx: &CheckContext<'_>) -> Result<(), Blocker> {
    let Some(required) = ctx.playbook.mutating_step().and_then(Action::required_access) else { return Ok(()) };
    let credentials = ctx.view.credentials().unwrap_or_default();
    let is_too_weak = |credential: &&CredentialInfo| credential.node_access.is_some_and(|access| access < required);
    let Some(credential) = credentials.iter().find(is_too_weak) else { return Ok(()) };
    let reason = reason!(
        "defib's talosconfig has the role {has}, and this repair needs {role}",
        has = credential.groups.join(", "),
        role = talos::role_name(required)
    );
    CHECK.block(reason, UnblockCondition::OperatorChange)
}

fn check_operator_permission(ctx: &CheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let block = |reason: ReasonMessage| CHECK.block(reason, UnblockCondition::OperatorChange);
    let blocking_pause = ctx.pauses.iter().find(|(pause, _)| pause.blocks_from <= ctx.playbook.class());
    if let Some((pause, unblock_condition)) = blocking_pause {
        let reason = match pause.kind {
            PauseKind::File => reason!(
                "paused by the file `pause`: {reason}. To resume, delete that file in the journal folder",
                reason = pause.reason
            ),
            _ => reason!("paused by {by}: {reason}", by = pause.by, reason = pause.reason),
        };
        return CHECK.block(reason, unblock_condition.clone());
    }
    if ctx.playbook.is_manual_only() && !ctx.operator.is_some_and(|operator| operator.is_explicit) {
        let playbook = &ctx.playbook.name;
        let node = ctx.target_node;
        let reason = reason!(
            "it erases the data of {node}, so only an operator can start it: `defib recover --playbook {playbook} --node {node}`",
            node,
            playbook
        );
        return block(reason);
    }
    let proof = ctx.playbook.proof;
    let unproven = proof.warning();
    if let Some(operator) = ctx.operator {
        return Ok(reason!("{by} started it{unproven}", by = operator.by, unproven));
    }
    if ctx.mode == OperatingMode::Observe {
        let reason = reason!("the mode is `observe`. Set `mode: ask` or `mode: act` in defib.yaml to allow repairs");
        return CHECK.block(reason, UnblockCondition::ModeChange);
    }
    if let Some(unreadable) = ctx.view.unreadable_credential() {
        let reason = reason!(
            "defib cannot use its {what} certificate ({why}), so it only observes {cluster}",
            what = unreadable.purpose,
            why = unreadable.reason,
            cluster = ctx.view.cluster
        );
        return CHECK.block(reason, UnblockCondition::FreshProbe(ProbeKind::Credentials));
    }
    if let Some(run) = &ctx.playbook.repairs {
        return Ok(reason!("it completes {run}, which was interrupted", run));
    }
    if !ctx.view.settings.allowed_playbooks.contains(&ctx.playbook.name) {
        let name = &ctx.playbook.name;
        let cluster = ctx.view.cluster;
        let reason = match proof {
            PlaybookProof::LabTested { .. } | PlaybookProof::Harmless => reason!(
                "{name} is not allowed on {cluster}. To allow it, add it to `arm` of {cluster} in defib.yaml",
                name,
                cluster
            ),
            PlaybookProof::Unproven => {
                reason!(
                    "{name} is not allowed on {cluster}. It was tested only in simulation. To allow it, add it to `arm-unproven` of {cluster} in defib.yaml",
                    name,
                    cluster
                )
            }
        };
        return CHECK.block(reason, UnblockCondition::PlaybookAllowed);
    }
    if ctx.mode == OperatingMode::Ask {
        let reason = reason!("the mode is `ask`, so an operator must approve it");
        return CHECK.block(reason, UnblockCondition::Approval);
    }
    Ok(reason!("the mode is `act`, and the playbook is allowed{unproven}", unproven))
}
