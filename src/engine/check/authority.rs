//! Guard: the configuration or an operator allows this playbook now.

use super::{Blocker, CheckContext, SafetyCheck, UnblockCondition, no_probes};
use crate::action::Action;
use crate::interface::settings::OperatingMode;
use crate::observation::ProbeKind;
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
    check_talos_role(ctx)?;
    Ok(allowed)
}

/// A request that Talos rejects would still count against the limits.
fn check_talos_role(ctx: &CheckContext<'_>) -> Result<(), Blocker> {
    let role = match ctx.playbook.mutating_step() {
        Some(Action::ReplaceMember { .. }) => "os:admin",
        Some(
            Action::RestartService { .. }
            | Action::StartService { .. }
            | Action::RestartContainer { .. }
            | Action::RebootNode { .. },
        ) => "os:operator",
        _ => return Ok(()),
    };
    let talos = ctx.view.credentials().unwrap_or_default().iter().find(|credential| credential.purpose == "talos");
    let roles = talos.map(|talos| talos.groups.as_slice()).unwrap_or_default();
    if roles.is_empty() || roles.iter().any(|granted| granted == role || granted == "os:admin") {
        return Ok(());
    }
    CHECK.block(
        reason!("defib's talosconfig has the role {has}, and this repair needs {role}", has = roles.join(", "), role),
        UnblockCondition::OperatorChange,
    )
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
