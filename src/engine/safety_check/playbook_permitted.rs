//! Mandatory safety check: the configuration or an operator allows this playbook now.

use super::certificates_renewable::renews_expired_certificate_file;
use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition, no_required_probes};
use crate::action::{Action, ActionRiskLevel};
use crate::interface::settings::OperatingMode;
use crate::observation::{CertificateFile, CredentialInfo, EtcdStatus, NodeServices, ProbeKind};
use crate::platform::talos;
use crate::reason::{ReasonMessage, reason, recover_command};
use crate::reviewed_versions::ReviewedProgram;
use crate::safety::blocker::OPERATOR_PERMISSION_CHECK_NAME;
use crate::safety::pause::PauseKind;
use crate::safety::playbook_test_evidence::PlaybookTestEvidence;

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: OPERATOR_PERMISSION_CHECK_NAME,
    description: "the mode is `act`, the playbook is allowed for the cluster (`arm`), defib can read all its \
                  certificates for the cluster, its Talos role or SSH key permits the action, and no pause or \
                  maintenance window is active. If an operator starts or approves the run, the mode and `arm` do not \
                  apply. If an interrupted restart by defib left a kubelet stopped, defib starts that kubelet even in \
                  `ask` mode. A playbook that erases data or removes a voting member runs only if an operator \
                  specifies both the playbook and the node. No node is wiped on a Talos, and no data erased on an \
                  etcd, whose minor version is newer than defib knows. \
                  Expired certificates are renewed even if defib's own \
                  certificates have expired",
    takes_duration_argument: false,
    required_probes: no_required_probes,
    evaluate,
};

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let allowed = check_operator_permission(ctx)?;
    check_node_access(ctx)?;
    check_versions_reviewed(ctx)?;
    Ok(allowed)
}

fn check_versions_reviewed(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let view = &ctx.view;
    let wipes_node = ctx.playbook.risk_level() == ActionRiskLevel::ErasesMachine;
    if !wipes_node && !matches!(ctx.playbook.mutating_step(), Some(Action::ReclaimEtcdSpace { .. })) {
        return Ok(());
    }
    for node in view.nodes() {
        let services = view.node_probe_data::<NodeServices>(node).ok().filter(|_| wipes_node && !view.uses_ssh());
        let talos = services.and_then(|services| ReviewedProgram::Talos.unreviewed(&services.os_version));
        let etcd = || ReviewedProgram::Etcd.unreviewed(&view.node_probe_data::<EtcdStatus>(node).ok()?.version);
        if let Some(version) = talos.or_else(etcd) {
            let reason = reason!(
                "{node} runs {version}. `defib explain` shows the manual steps",
                node,
                version = version.to_string()
            );
            return CHECK.fail_with_blocker(reason, UnblockCondition::OperatorIntervention);
        }
    }
    Ok(())
}

/// Checks that defib's credential allows the action. A request that the node rejects would still count against the
/// limits.
fn check_node_access(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let Some(required) = ctx.playbook.mutating_step().and_then(Action::required_node_access) else { return Ok(()) };
    if ctx.view.settings.ssh_access.is_some_and(|access| access < required) {
        let reason = reason!("defib's SSH key is read-only. To allow repairs, run `defib node install --operator`");
        return CHECK.fail_with_blocker(reason, UnblockCondition::OperatorIntervention);
    }
    let credentials = ctx.view.credentials().unwrap_or_default();
    let is_too_weak =
        |credential: &&CredentialInfo| credential.node_api_access_level.is_some_and(|access| access < required);
    let Some(credential) = credentials.iter().find(is_too_weak) else { return Ok(()) };
    let reason = reason!(
        "this repair requires the Talos role {role}, but defib's talosconfig has {has}",
        has = credential.groups.join(", "),
        role = talos::role_name(required)
    );
    CHECK.fail_with_blocker(reason, UnblockCondition::OperatorIntervention)
}

/// defib's own certificates often expire together with the cluster's, and a renewal needs only SSH.
fn renews_without_credentials(ctx: &SafetyCheckContext<'_>) -> bool {
    let is_usable_or_expired = |credential: &CredentialInfo| {
        credential.unusable_reason.is_none() || credential.not_after.is_some_and(|at| at <= ctx.view.wall_clock_now)
    };
    renews_expired_certificate_file(ctx, CertificateFile::is_needed_by_apiserver_or_etcd)
        && ctx.view.credentials().unwrap_or_default().iter().all(is_usable_or_expired)
}

fn check_not_paused(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let blocking_pause =
        ctx.active_pauses.iter().find(|(pause, _)| pause.min_blocked_risk_level <= ctx.playbook.risk_level());
    if let Some((pause, unblock_condition)) = blocking_pause {
        let reason = match pause.kind {
            PauseKind::PauseFile => reason!(
                "repairs are paused by the `pause` file ({reason}). To resume, delete that file from the journal \
                 directory",
                reason = pause.reason
            ),
            _ => reason!("repairs were paused by {by} ({reason})", by = pause.paused_by, reason = pause.reason),
        };
        return CHECK.fail_with_blocker(reason, unblock_condition.clone());
    }
    Ok(())
}

fn check_operator_permission(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    check_not_paused(ctx)?;
    if ctx.playbook.is_manual_only()
        && !ctx.operator_request.is_some_and(|operator| operator.allows_manual_only_playbook)
    {
        return CHECK.fail_with_blocker(describe_manual_start(ctx), UnblockCondition::OperatorIntervention);
    }
    let test_evidence = ctx.playbook.test_evidence;
    let unproven = test_evidence.untested_playbook_warning();
    if let Some(operator) = ctx.operator_request {
        return Ok(reason!("started by {by}{unproven}", by = operator.requested_by, unproven));
    }
    if ctx.operating_mode == OperatingMode::Observe {
        let reason =
            reason!("automatic repairs are disabled. To enable them, set `mode: ask` or `mode: act` in defib.yaml");
        return CHECK.fail_with_blocker(reason, UnblockCondition::ObserveModeDisabled);
    }
    if let Some(unreadable) = ctx.view.unreadable_credential()
        && !renews_without_credentials(ctx)
    {
        let reason = reason!(
            "defib's {what} certificate is unusable ({why}), so defib only monitors {cluster}",
            what = unreadable.target_service,
            why = unreadable.reason,
            cluster = ctx.view.cluster
        );
        return CHECK.fail_with_blocker(reason, UnblockCondition::ProbeReturnsResult(ProbeKind::Credentials));
    }
    if let Some(run) = &ctx.playbook.resumed_run_id {
        return Ok(reason!("this run completes the interrupted run {run}", run));
    }
    if !ctx.view.settings.allowed_playbooks.contains(&ctx.playbook.name) {
        let name = &ctx.playbook.name;
        let cluster = ctx.view.cluster;
        let reason = match test_evidence {
            PlaybookTestEvidence::LabTested { .. } | PlaybookTestEvidence::NotNeededForReadOnly => reason!(
                "{name} is not allowed in cluster \"{cluster}\". To allow it, add it to the cluster's `arm` list in \
                 defib.yaml",
                name,
                cluster
            ),
            PlaybookTestEvidence::SimulatedOnly => {
                reason!(
                    "{name} is not allowed in cluster \"{cluster}\" and has been tested only in simulation. To allow \
                     it, add it to the cluster's `arm-unproven` list in defib.yaml",
                    name,
                    cluster
                )
            }
        };
        return CHECK.fail_with_blocker(reason, UnblockCondition::PlaybookAllowed);
    }
    if ctx.operating_mode == OperatingMode::Ask {
        let reason = reason!("the mode is `ask`, so an operator must approve the repair");
        return CHECK.fail_with_blocker(reason, UnblockCondition::OperatorApproval);
    }
    Ok(reason!("the mode is `act` and the playbook is allowed{unproven}", unproven))
}

fn describe_manual_start(ctx: &SafetyCheckContext<'_>) -> ReasonMessage {
    let playbook = &ctx.playbook.name;
    let node = ctx.target_node;
    if ctx.playbook.removes_voter() {
        let command = recover_command(&format!("--playbook {playbook} --node {node} --declare-failed {node}"));
        return reason!("if {node} will not return, run `{command}`", node, command)
            .with_hidden_value("playbook", playbook);
    }
    let command = recover_command(&format!("--playbook {playbook} --node {node}"));
    reason!("this playbook erases the data on {node}, so an operator must start it with `{command}`", node, command)
        .with_hidden_value("playbook", playbook)
}
