//! Describes what defib is doing about a cluster, or why it does nothing.
//!
//! A *plan* is a playbook evaluated for one node, and its *blockers* are the checks that failed. A playbook is
//! *lab-tested* if it was tested on real components, not only in simulation.

use std::time::Duration;

use defib_engine::action::ActionRiskLevel;
use defib_engine::diagnosis::name_kubelet_service;
use defib_engine::finding::Severity;
use defib_engine::interface::settings::OperatingMode;
use defib_engine::interface::status::{ClusterStatus, PlaybookDecision, RunStatus, describe_follow_ups};
use defib_engine::observation::ClusterChangeKind;
use defib_engine::platform::Platform;
use defib_engine::safety::blocker::{
    OPERATOR_PERMISSION_CHECK_NAME, RATE_LIMIT_CHECK_NAME, TRIGGER_FINDING_CHECK_NAME, UnblockCondition,
};
use defib_engine::time::HumanDuration;
use defib_system::wall_clock;

use crate::api::{
    BlockerJson, ClusterWithOperatingMode, PlaybookDecisionJson, UnblockCategory, UnblockConditionJson, blockers,
    find_disallowed_repair, group_by_key, main_blocker_per_playbook,
};
use crate::notify::sentences::capitalize;

/// The rest of a sentence that starts with "defib", and the sentences that may follow it.
type ActivityAndNote = (String, Option<String>);

const REPAIR_MANUALLY: &str = "Repair the cluster manually.";
const NO_REPAIR: &str = "has no automatic repair for this problem.";
const NO_FURTHER_REPAIR: &str = "has no automatic repair for the remaining problem.";

/// Returns the text that follows the label `defib`, and the same as complete sentences.
pub(super) fn describe_defib_activity(
    context: ClusterWithOperatingMode<'_>,
    status: &ClusterStatus,
) -> (String, Vec<String>) {
    let pause =
        status.active_pauses.iter().find(|pause| pause.min_blocked_risk_level <= ActionRiskLevel::AffectsOneService);
    if let Some(pause) = pause
        && status.active_run.is_none()
        && status.unacknowledged_repair_regression.is_none()
    {
        let text = format!("automatic repairs are paused by {}.", pause.paused_by);
        return (text.clone(), vec![capitalize(&text)]);
    }
    let (activity, note) = describe_unpaused_activity(context, status);
    let sentences = |first: String| -> Vec<String> { [first].iter().chain(&note).cloned().collect() };
    let with_subject = sentences(format!("defib {activity}"));
    (sentences(activity).join(" "), with_subject)
}

fn no_repair_text(context: ClusterWithOperatingMode<'_>, status: &ClusterStatus) -> &'static str {
    if status.has_absent_member() && matches!(context.cluster.environment.platform, Platform::Kubeadm | Platform::Talos)
    {
        "removes an absent etcd member only if an operator declares it failed."
    } else if has_acted_since_problem_began(status) {
        NO_FURTHER_REPAIR
    } else {
        NO_REPAIR
    }
}

/// Returns whether defib has run an action since the latest of the open problems began.
fn has_acted_since_problem_began(status: &ClusterStatus) -> bool {
    let problems = status.findings.iter().filter(|finding| finding.severity != Severity::Advice);
    let Some(began_at_ms) = problems.map(|finding| finding.started_at.0).max() else { return false };
    let mut changes = status.recent_changes.iter();
    changes.any(|change| matches!(change.kind, ClusterChangeKind::DefibAction) && change.latest_at.0 >= began_at_ms)
}

fn describe_unpaused_activity(context: ClusterWithOperatingMode<'_>, status: &ClusterStatus) -> ActivityAndNote {
    if let Some(run) = &status.active_run {
        let action = describe_action(context, &run.playbook, &[&run.node]);
        let Some(starts_at) = run.starts_at else {
            return (
                format!("{} ({}: {action}).", run.phase_description, run.id),
                describe_approved_follow_ups(status),
            );
        };
        let time = wall_clock::format_utc_time_of_day(starts_at.0);
        return (
            format!("will {action} at {time} (repair {}), unless you pause repairs.", run.id),
            run.effect_description.map(str::to_owned),
        );
    }
    if let Some(regression) = &status.unacknowledged_repair_regression {
        let ack_command = regression.ack_command(&context.cluster.name);
        return (
            format!(
                "suspended repairs after repair {} ({} on {}) because {}.",
                regression.run_id, regression.playbook, regression.node, regression.kind
            ),
            Some(format!("Check the cluster. To re-enable repairs, run `{ack_command}`.")),
        );
    }
    if status.is_own_network_down {
        let warning = "The cluster may be healthy, so do not restart any node yet.";
        return ("cannot act without network connectivity.".to_owned(), Some(warning.to_owned()));
    }
    if !status.approved_follow_ups.is_empty() {
        return ("is waiting until the next approved repair can run.".to_owned(), describe_approved_follow_ups(status));
    }
    let mut check_results = status.playbook_decisions.iter().map(|decision| &decision.check_results);
    if check_results.all(|results| results.is_not_applicable()) {
        let has_only_advice = status.findings.iter().all(|finding| finding.severity == Severity::Advice);
        let text = if has_only_advice { "is monitoring the cluster." } else { no_repair_text(context, status) };
        return (text.to_owned(), None);
    }
    describe_plans(context, status)
}

/// Names the approved runs that have not begun.
pub(crate) fn describe_approved_follow_ups(status: &ClusterStatus) -> Option<String> {
    let runs = &status.approved_follow_ups;
    (!runs.is_empty()).then(|| format!("Next, if still needed: {}.", describe_follow_ups(runs)))
}

/// Describes a run's phase, to follow "defib". Gives the start time rather than a countdown, which would change the
/// text every second.
pub(in crate::api) fn describe_run_phase(run: &RunStatus) -> String {
    match run.starts_at {
        Some(at) => {
            format!("will start the repair at {} unless repairs are paused", wall_clock::format_utc_time_of_day(at.0))
        }
        None => run.phase_description.to_owned(),
    }
}

/// Describes the playbook that would run and the permission that it needs, or else the playbook closest to running
/// and its blocker.
fn describe_plans(context: ClusterWithOperatingMode<'_>, status: &ClusterStatus) -> ActivityAndNote {
    let mode = context.mode;
    let plans = blockers::playbooks_closest_to_running_first(context, status, status.evaluated_at.monotonic);
    let format_matching_plans =
        |filter: fn(&&PlaybookDecisionJson) -> bool| format_plans(context, plans.iter().filter(filter));
    // Playbooks that only save logs repair nothing.
    let unblocked = format_matching_plans(|plan| plan.blockers.is_empty() && !plan.is_read_only);
    let runnable = format_matching_plans(|plan| plan.lacks_only_operator_permission && !plan.is_read_only);
    let ready = plans.iter().find(|plan| plan.lacks_only_operator_permission && !plan.is_read_only);
    // For a lab-tested playbook, the headline's first step already has this command.
    let recover_hint = playbook_awaiting_recover_command(context, status).is_none().then(|| {
        format!("To start the repair manually, run `{}`.", context.add_cluster_flag_if_needed("defib recover"))
    });
    match (status.effective_mode(mode), &status.unreadable_credentials, ready) {
        (OperatingMode::Observe, Some(_), _) => (
            "will not act until it can read its credentials.".to_owned(),
            Some(if ready.is_some() {
                format!("Otherwise, defib would {runnable}.")
            } else {
                REPAIR_MANUALLY.to_owned()
            }),
        ),
        (OperatingMode::Observe, None, None) => {
            ("will not act, because automatic repairs are disabled.".to_owned(), None)
        }
        (OperatingMode::Observe, None, Some(_)) => {
            (format!("can {runnable}, but automatic repairs are disabled."), recover_hint)
        }
        (OperatingMode::Ask, ..) if status.proposed_run.as_ref().is_some_and(|proposal| proposal.is_approvable) => {
            (describe_proposal(context, status, &plans), None)
        }
        (OperatingMode::Ask | OperatingMode::Act, _, None) => describe_plan_closest_to_running(context, status, &plans),
        (OperatingMode::Act, ..) if !unblocked.is_empty() => (format!("is about to {unblocked}."), None),
        (OperatingMode::Ask | OperatingMode::Act, _, Some(ready)) => {
            let reason = ready.blockers.first().map_or("", |blocker| blocker.text.as_str());
            (format!("is ready to {runnable}, but {reason}."), recover_hint)
        }
    }
}

/// Returns the lab-tested playbook that only needs `defib recover` to repair a failure now. `None` during a pause.
pub(super) fn playbook_awaiting_recover_command(
    context: ClusterWithOperatingMode<'_>,
    status: &ClusterStatus,
) -> Option<String> {
    let busy = status.active_run.is_some() || status.proposed_run.is_some() || !status.approved_follow_ups.is_empty();
    if busy
        || status.unacknowledged_repair_regression.is_some()
        || !status.active_pauses.is_empty()
        || status.unreadable_credentials.is_some()
        || !status.has_outage_or_degradation()
    {
        return None;
    }
    let plans = blockers::playbooks_closest_to_running_first(context, status, status.evaluated_at.monotonic);
    let mut ready = plans.iter().filter(|plan| plan.lacks_only_operator_permission && !plan.is_read_only);
    let runs_automatically = context.mode == OperatingMode::Act && ready.clone().any(|plan| plan.blockers.is_empty());
    let plan = ready.next()?;
    let has_failed = status.has_repair_failed(&plan.playbook, &plan.node);
    (!runs_automatically && !has_failed && !plan.is_only_tested_in_simulation).then(|| plan.playbook.clone())
}

/// Describes the plan for a one-off check, which never acts: what `recover` would run, or the playbook closest to
/// running and its blocker.
pub(in crate::api) fn describe_one_off_check_activity(
    context: ClusterWithOperatingMode<'_>,
    status: &ClusterStatus,
) -> String {
    let plans = blockers::playbooks_closest_to_running_first(context, status, status.evaluated_at.monotonic);
    // A check is too short for the wait that a playbook requires.
    let needs_only_time_or_permission = |blocker: &BlockerJson| {
        blocker.safety_check_name == OPERATOR_PERMISSION_CHECK_NAME
            || blocker.safety_check_name == TRIGGER_FINDING_CHECK_NAME
                && blocker.unblock_category == UnblockCategory::TimePasses
    };
    let is_runnable =
        |plan: &&PlaybookDecisionJson| !plan.is_read_only && plan.blockers.iter().all(needs_only_time_or_permission);
    let runnable = format_plans(context, plans.iter().filter(is_runnable));
    if !runnable.is_empty() {
        let command = context.add_cluster_flag_if_needed("defib recover");
        return format!("took no action. To {runnable}, run `{command}`.");
    }
    match first_applicable_plan(&plans) {
        Some((plan, Some(blocker))) => {
            let action = describe_action(context, &plan.playbook, &[&plan.node]);
            format!("took no action. It cannot {action} because {}.", blocker.text)
        }
        _ => match find_disallowed_repair(&without_postponed(status, &plans)) {
            Some(plan) => format!("took no action. The {} playbook is not enabled in defib.yaml.", plan.playbook),
            None => "took no action. No playbook applies.".to_owned(),
        },
    }
}

fn describe_proposal(
    context: ClusterWithOperatingMode<'_>,
    status: &ClusterStatus,
    plans: &[PlaybookDecisionJson],
) -> String {
    let Some(proposal) = &status.proposed_run else { return String::new() };
    let matching = plans.iter().find(|plan| plan.playbook == proposal.playbook && plan.node == proposal.node);
    let action = describe_action(context, &proposal.playbook, &[&proposal.node]);
    let note = matching.map_or("", simulation_note);
    let follow_ups = proposal.describe_follow_ups().map(|runs| format!(", followed by {runs}")).unwrap_or_default();
    let command = context.add_cluster_flag_if_needed(&proposal.approve_command());
    format!("is waiting for approval to {action}{note}{follow_ups}: `{command}`.")
}

/// Omits the playbooks for what fails only because of another finding, if they must wait for that one to end.
fn without_postponed(status: &ClusterStatus, plans: &[PlaybookDecisionJson]) -> Vec<PlaybookDecisionJson> {
    let awaits_cause = |decision: &&PlaybookDecision| {
        decision.check_results.blockers.iter().any(|blocker| {
            matches!(blocker.unblock_condition, UnblockCondition::WhenFindingResolves(rule)
                if status.is_explained_by(&decision.trigger_finding, rule))
        })
    };
    let postponed = Vec::from_iter(status.playbook_decisions.iter().filter(awaits_cause));
    let is_postponed = |plan: &PlaybookDecisionJson| {
        postponed.iter().any(|own| own.playbook == plan.playbook && own.node == plan.node)
    };
    plans.iter().filter(|plan| !is_postponed(plan)).cloned().collect()
}

/// Says whether defib has no repair at all, or has one that the configuration does not allow.
fn describe_missing_repair(
    context: ClusterWithOperatingMode<'_>,
    status: &ClusterStatus,
    plans: &[PlaybookDecisionJson],
) -> ActivityAndNote {
    match find_disallowed_repair(&without_postponed(status, plans)) {
        Some(plan) => (
            format!("is not allowed to {}.", describe_action(context, &plan.playbook, &[&plan.node])),
            Some(format!("The {} playbook is not enabled in defib.yaml.", plan.playbook)),
        ),
        None => {
            let is_only_blocked =
                |decision: &PlaybookDecision| decision.action.is_some() && !decision.check_results.is_not_applicable();
            let has_repair = status.playbook_decisions.iter().any(is_only_blocked);
            let text = if has_repair { "has no repair that can run yet." } else { no_repair_text(context, status) };
            (text.to_owned(), Some("`defib explain --all` lists all playbooks.".to_owned()))
        }
    }
}

/// Describes the playbook that would run first, and what it waits for.
fn describe_plan_closest_to_running(
    context: ClusterWithOperatingMode<'_>,
    status: &ClusterStatus,
    plans: &[PlaybookDecisionJson],
) -> ActivityAndNote {
    let Some((plan, blocker)) = first_applicable_plan(plans) else {
        return describe_missing_repair(context, status, plans);
    };
    let action = describe_action(context, &plan.playbook, &[&plan.node]);
    let note = simulation_note(plan);
    // Prefer a blocker that time alone does not clear. Otherwise the text would promise a run after the wait.
    let lasting_blocker = plan.blockers.iter().find(|blocker| {
        blocker.unblock_category != UnblockCategory::TimePasses
            && blocker.safety_check_name != OPERATOR_PERMISSION_CHECK_NAME
    });
    let is_lasting = blocker.is_some_and(|blocker| blocker.unblock_category != UnblockCategory::TimePasses);
    let blocker = if is_lasting { blocker } else { lasting_blocker.or(blocker) };
    match blocker {
        Some(blocker) if blocker.unblock_category == UnblockCategory::TimePasses => {
            let needs_approval =
                plan.blockers.iter().any(|blocker| blocker.unblock_condition == UnblockConditionJson::Approval);
            let verb = if needs_approval { "will ask for approval to" } else { "will" };
            let wait = match blocker.unblock_condition {
                UnblockConditionJson::TimePasses { remaining_ms } => format!(
                    "{verb} {action} in {} if the problem persists{note}.",
                    HumanDuration(Duration::from_millis(remaining_ms))
                ),
                _ => format!("cannot {action} yet ({}).", blocker.unblock_text),
            };
            (wait, override_hint(context, status, plan))
        }
        Some(blocker) if blocker.unblock_condition == UnblockConditionJson::Acknowledgement => {
            let PlaybookDecisionJson { playbook, node, .. } = plan;
            let ack_command =
                context.add_cluster_flag_if_needed(&format!("defib ack --playbook {playbook} --node {node}"));
            (
                format!("is blocked because {}.", blocker.text),
                Some(format!("Repair {node} manually, then run `{ack_command}`.")),
            )
        }
        Some(blocker) => (format!("cannot {action} because {}.", blocker.text), override_hint(context, status, plan)),
        None => (format!("cannot {action} now."), None),
    }
}

/// Suggests `defib recover` for a lab-tested playbook that has not failed, if an operator can override its blockers.
fn override_hint(
    context: ClusterWithOperatingMode<'_>,
    status: &ClusterStatus,
    plan: &PlaybookDecisionJson,
) -> Option<String> {
    let mut decisions = status.playbook_decisions.iter();
    let decision = decisions.find(|decision| decision.playbook == plan.playbook && decision.node == plan.node)?;
    if plan.is_only_tested_in_simulation || status.has_repair_failed(&plan.playbook, &plan.node) {
        return None;
    }
    let mut skips_wait = false;
    let mut ignores_limits = false;
    let mut may_be_maintenance = false;
    for blocker in &decision.check_results.blockers {
        match (blocker.check_name, &blocker.unblock_condition) {
            (OPERATOR_PERMISSION_CHECK_NAME, _) => {}
            (TRIGGER_FINDING_CHECK_NAME, UnblockCondition::AtTime(_)) => skips_wait = true,
            (RATE_LIMIT_CHECK_NAME, UnblockCondition::AtTime(_)) => ignores_limits = true,
            (_, UnblockCondition::ManualMaintenanceEnds) => may_be_maintenance = true,
            _ => return None,
        }
    }
    let command = context.add_cluster_flag_if_needed(match (skips_wait, ignores_limits) {
        (true, true) => "defib recover --skip-wait --ignore-limits",
        (true, false) => "defib recover --skip-wait",
        (false, true) => "defib recover --ignore-limits",
        (false, false) => "defib recover",
    });
    Some(match (may_be_maintenance, ignores_limits, skips_wait) {
        (true, ..) => format!("If nobody is working on the nodes, try `{command}`."),
        (_, true, _) => format!("To override the limit, run `{command}`."),
        (.., true) => format!("To skip the wait, run `{command}`."),
        _ => return None,
    })
}

/// Returns the applicable playbook closest to running, and the blocker that the list of all playbooks shows for it.
fn first_applicable_plan(plans: &[PlaybookDecisionJson]) -> Option<(&PlaybookDecisionJson, Option<&BlockerJson>)> {
    let applicable: Vec<&PlaybookDecisionJson> =
        plans.iter().filter(|plan| !plan.is_inapplicable_or_read_only).collect();
    let blockers =
        main_blocker_per_playbook(&applicable.iter().map(|plan| plan.blockers.as_slice()).collect::<Vec<_>>());
    Some((*applicable.first()?, blockers.into_iter().next().flatten()))
}

/// Returns a playbook's action as an infinitive. On k3s and RKE2, names the service that stands in for the kubelet.
fn describe_action(context: ClusterWithOperatingMode<'_>, playbook: &str, nodes: &[&str]) -> String {
    let action = context.cluster.playbooks.describe_action(playbook, nodes);
    name_kubelet_service(action, Some(context.cluster.environment.platform))
}

fn simulation_note(plan: &PlaybookDecisionJson) -> &'static str {
    if plan.is_only_tested_in_simulation { " (this repair has been tested only in simulation)" } else { "" }
}

/// Describes the action of each playbook once, with all its nodes.
fn format_plans<'a>(
    context: ClusterWithOperatingMode<'_>,
    plans: impl Iterator<Item = &'a PlaybookDecisionJson>,
) -> String {
    let by_playbook =
        group_by_key(plans.map(|plan| ((plan.playbook.as_str(), simulation_note(plan)), plan.node.as_str())));
    let actions =
        by_playbook.into_iter().map(|((playbook, note), nodes)| describe_action(context, playbook, &nodes) + note);
    actions.collect::<Vec<_>>().join(", and ")
}
