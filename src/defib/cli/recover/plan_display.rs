//! Prints a diagnosis and a plan, and asks the operator.
//!
//! A *plan* is one playbook on one node. Its *blockers* are the safety checks that fail.

use std::io::Write;

use defib_engine::action::ActionRiskLevel;
use defib_engine::diagnosis::{RuleTag, find_rule};
use defib_engine::safety::blocker::{
    FAULT_CONFIRMATION_CHECK_NAME, LEADER_TRANSFER_CHECK_NAME, RATE_LIMIT_CHECK_NAME, TRIGGER_FINDING_CHECK_NAME,
};
use defib_presentation::api::{
    ClusterStateJson, FindingKeyJson, HealthLevel, RecoverPlanJson, UnblockCategory, count_blockers_by_category,
    distinct_blockers, is_disallowed_or_inapplicable,
};
use defib_presentation::plural::pluralize;
use defib_presentation::report::blocked_playbooks::render_lines_by_blocker;
use defib_presentation::report::journal_record_line;
use defib_system::wall_clock;

use super::RecoverOutcome;
use crate::cli::CliExit;

/// Returns the lines that say why the daemon does not act, which run awaits approval, and whether the VIP is bypassed.
pub(crate) fn render_daemon_notices(state: &ClusterStateJson) -> Vec<String> {
    let observe_reasons = state.missing_journal_reason.iter().chain(&state.observe_only_reason);
    let mut lines: Vec<String> = observe_reasons.map(|reason| format!("  observing only: {reason}")).collect();
    // If the cluster was never evaluated, the journal's state is unknown too.
    if state.is_evaluated() && !state.journal_writable && state.missing_journal_reason.is_none() {
        lines.push("  ! the journal is not responding, so no action can start".to_owned());
    }
    // Always show this finding. The screen omits it during an outage, when notifications and the API fallback matter
    // most.
    let broken = state.open_findings.iter().filter(|finding| finding.is_known_only_to_daemon());
    lines.extend(broken.map(|finding| format!("  ! {}", finding.evidence)));
    if let Some(regression) = &state.repair_regression {
        let run = &regression.run;
        let playbook = &regression.playbook;
        let node = &regression.node;
        lines.push(format!(
            "  ! REPAIRS ARE SUSPENDED on this cluster after run {run} ({playbook} on {node}): {}",
            regression.text
        ));
    }
    for pause in &state.pauses {
        let until = match pause.expires_at_ms {
            Some(until_ms) => wall_clock::format_utc_date_time(until_ms),
            None => "the pause file is removed".to_owned(),
        };
        let is_from_pause_command = pause.kind == "command";
        let hint = if is_from_pause_command { ". To resume, run `defib resume`" } else { "" };
        lines.push(format!("  PAUSED  by {} until {until}: {}{hint}", pause.requested_by, pause.reason));
    }
    if let Some(proposal) = &state.proposed_run {
        let until = wall_clock::format_utc_date_time(proposal.expires_at_ms);
        let approval = if proposal.is_blocked {
            "currently blocked by a safety check".to_owned()
        } else {
            format!("`{}`", proposal.approve_command)
        };
        lines.push(format!("  PROPOSED  {} on {} until {until}: {approval}", proposal.playbook, proposal.node));
        if state
            .playbook_evaluations
            .iter()
            .any(|plan| plan.playbook == proposal.playbook && plan.is_only_tested_in_simulation)
        {
            lines.push(SIMULATION_ONLY_PLAYBOOK_WARNING.to_owned());
        }
    }
    // While the headline reports an outage, no other line may say that the VIP works.
    let contradicts_headline = state.vip_holder.is_some() && state.headline.health_level == HealthLevel::Outage;
    if state.api_route.bypasses_vip && !contradicts_headline {
        let since = state
            .api_route
            .vip_bypassed_since_ms
            .map_or(String::new(), |since| format!(" (since {})", wall_clock::format_utc_time_of_day(since)));
        // Behind a load balancer, no node is known as the holder.
        let mut open_rules = state.open_findings.iter().filter_map(|finding| find_rule(&finding.key.finding));
        let is_endpoint_up = !matches!(state.headline.health_level, HealthLevel::Outage | HealthLevel::Unknown)
            && !open_rules.any(|rule| rule.has_tag(RuleTag::MakesDefibBypassVip));
        lines.push(if state.vip_holder.is_some() || is_endpoint_up {
            "  note    the VIP failed earlier, but has recovered".to_owned()
        } else if let Some(address) = state.api_route.describe_apiserver_access() {
            format!("  note    the VIP is not working{since}. Connect directly to {address}")
        } else {
            format!("  note    no API server is ready{since}")
        });
    }
    lines
}

/// The warning for a playbook that was never tested on real components.
pub(crate) const SIMULATION_ONLY_PLAYBOOK_WARNING: &str =
    "    ! UNPROVEN: tested only in simulation or with mock components";

/// Describes the risk level with this name. A name that only a newer daemon knows is returned unchanged.
pub(crate) fn describe_risk_level(name: &str) -> &str {
    match ActionRiskLevel::from_name(name) {
        Some(ActionRiskLevel::ReadOnly) => "none (read-only)",
        Some(ActionRiskLevel::AffectsOneService) => "low (affects one service; on k3s and RKE2, possibly etcd too)",
        Some(ActionRiskLevel::ModifiesEtcdData) => "moderate (etcd may pause briefly)",
        Some(ActionRiskLevel::InterruptsMachine) => "high (affects the whole node)",
        Some(ActionRiskLevel::ErasesMachine) => "destructive (erases the node's data)",
        None => name,
    }
}

/// Renders a plan with every check.
pub(crate) fn render_plan(plan: &RecoverPlanJson) -> Vec<String> {
    let trigger = match &plan.trigger_finding {
        Some(finding) => format!("triggered by {}", finding_name_with_scope(finding)),
        None => "not triggered by any open finding".to_owned(),
    };
    let label = if plan.is_runnable { "PLAN" } else { "BLOCKED" };
    let mut lines = vec![format!("{label}  playbook {} on {}, {trigger}", plan.playbook, plan.node)];
    if plan.is_only_tested_in_simulation {
        lines.push(SIMULATION_ONLY_PLAYBOOK_WARNING.to_owned());
    }
    for (index, step) in plan.steps.iter().enumerate() {
        lines.push(format!("    {}. {step}", index + 1));
    }
    for blocker in &plan.blockers {
        lines.push(format!("    ✗ {}: {}", blocker.safety_check_name, blocker.text_with_unblock_clause()));
    }
    lines.extend(render_overridden_checks(plan));
    for passed in plan.passed_checks.iter().filter(|passed| !passed.is_overridden) {
        lines.push(format!("    ✓ {}: {}", passed.check, passed.text));
    }
    lines.push(format!("    risk: {}", describe_risk_level(&plan.risk_level)));
    lines.push(format!("    limits: {}", plan.remaining_runs_text));
    lines.push(format!("    verification: {}", plan.verification_text));
    lines
}

/// Renders a warning for each check that would block an automatic run.
pub(super) fn render_overridden_checks(plan: &RecoverPlanJson) -> impl Iterator<Item = String> {
    let overridden = plan.passed_checks.iter().filter(|passed| passed.is_overridden);
    overridden.map(|passed| format!("    ! {}: {}", passed.check, passed.text))
}

/// Selects the plans that a command's arguments name.
pub(crate) struct PlanFilter<'a> {
    pub(crate) playbook: Option<&'a str>,
    pub(crate) node: Option<&'a str>,
    /// Include plans that no open finding calls for.
    pub(crate) include_untriggered: bool,
}

impl PlanFilter<'_> {
    /// The plans to show in full, and the other plans that match. With a named playbook or node, all matching plans are
    /// shown in full. With `include_untriggered`, or without a name, only triggered plans are shown in full.
    pub(crate) fn split_shown_and_hidden_plans(
        &self,
        plans: Vec<RecoverPlanJson>,
    ) -> (Vec<RecoverPlanJson>, Vec<RecoverPlanJson>) {
        let has_filter = !self.include_untriggered && (self.playbook.is_some() || self.node.is_some());
        let matches = |plan: &RecoverPlanJson| {
            self.playbook.is_none_or(|name| plan.playbook == name) && self.node.is_none_or(|name| plan.node == name)
        };
        plans.into_iter().filter(matches).partition(|plan| has_filter || plan.trigger_finding.is_some())
    }
}

/// Renders one line per plan, in the daemon's order: whether it would run, or its first blocker.
pub(crate) fn render_plan_summaries<'a>(plans: impl Iterator<Item = &'a RecoverPlanJson>) -> Vec<String> {
    let mut lines = vec!["All playbooks on all nodes, if run manually:".to_owned()];
    let mut heading = "";
    for plan in plans {
        let group = match (plan.is_runnable, &plan.trigger_finding) {
            (true, _) => "would run",
            (false, Some(_)) => "triggered but blocked",
            (false, None) => "not triggered",
        };
        if heading != group {
            lines.push(format!("    {group}:"));
            heading = group;
        }
        let more = match plan.blockers.len() {
            0 | 1 => String::new(),
            count => format!(" (and {} more)", count - 1),
        };
        let blocker = plan
            .blockers
            .first()
            .map(|blocker| format!(" (blocked by {}): {}{more}", blocker.safety_check_name, blocker.text))
            .unwrap_or_default();
        lines.push(format!("        {} on {}{blocker}", plan.playbook, plan.node));
    }
    lines
}

/// Renders the blockers of the plans that an open finding calls for, closest to running first. Omits read-only
/// playbooks, because they repair nothing.
pub(crate) fn render_blocked_plans(plans: &[RecoverPlanJson]) -> Vec<String> {
    let mut relevant: Vec<&RecoverPlanJson> =
        plans.iter().filter(|plan| !plan.is_runnable && would_help_if_unblocked(plan)).collect();
    relevant.sort_by_key(|plan| count_blockers_by_category(&plan.blockers));
    let blocked_plans =
        relevant.iter().map(|plan| (plan.playbook.as_str(), plan.node.as_str(), plan.blockers.as_slice()));
    let mut lines = Vec::new();
    if !relevant.is_empty() {
        lines.push("BLOCKED (use --playbook NAME to see all safety checks)".to_owned());
    }
    for text in render_lines_by_blocker(blocked_plans) {
        lines.push(format!("  {text}"));
    }
    lines
}

/// Returns whether the plan would change something here if it were not blocked.
pub(crate) fn would_help_if_unblocked(plan: &RecoverPlanJson) -> bool {
    !is_disallowed_or_inapplicable(&plan.blockers) && plan.risk_level != ActionRiskLevel::ReadOnly.name()
}

/// Returns whether the check of two sources is the plan's only blocker that does not clear with time.
pub(super) fn needs_only_node_declared_failed(plan: &RecoverPlanJson) -> bool {
    let lasting = plan.blockers.iter().filter(|blocker| blocker.unblock_category != UnblockCategory::TimePasses);
    let checks = Vec::from_iter(lasting.map(|blocker| blocker.safety_check_name.as_str()));
    // A leadership transfer is blocked while the reboot that it prepares lacks a source.
    matches!(checks[..], [FAULT_CONFIRMATION_CHECK_NAME | LEADER_TRANSFER_CHECK_NAME])
}

pub(super) fn failure_declaration_hint(plan: &RecoverPlanJson) -> String {
    let RecoverPlanJson { playbook, node, .. } = plan;
    format!(
        "Playbook {playbook} needs a second source to confirm that {node} has failed. If you have verified the \
         failure yourself, add --declare-failed {node} (requires a terminal)."
    )
}

/// The line that points to `--all`, if any plans are hidden.
pub(crate) fn hidden_plans_note(count: usize) -> Option<String> {
    (count > 0).then(|| "Use --all to list all playbooks.".to_owned())
}

fn finding_name_with_scope(key: &FindingKeyJson) -> String {
    journal_record_line::finding_name_with_scope(&key.finding, &key.scope)
}

/// The result if no plan can run: nothing is wrong, or everything is blocked.
pub(super) fn no_runnable_plan_outcome(state: &ClusterStateJson, plans: &[RecoverPlanJson]) -> RecoverOutcome {
    match (plans, state.headline.health_level) {
        ([], HealthLevel::Healthy | HealthLevel::Risk) => {
            let text = match &state.active_run {
                Some(run) => format!("defib is already running {} on {}; nothing else to do", run.playbook, run.node),
                None if state.headline.health_level == HealthLevel::Risk => {
                    "the cluster is at risk, but no playbook applies".to_owned()
                }
                None => "no problems found".to_owned(),
            };
            RecoverOutcome::new(CliExit::Success, "nothing-to-do", text)
        }
        ([], HealthLevel::Unknown) => {
            let text = format!(
                "the cluster state is unknown because {} could not run; no changes were made",
                pluralize(state.unevaluated_findings.len(), "check")
            );
            RecoverOutcome::unknown(text)
        }
        ([], _) if !state.headline.guided_repairs.is_empty() => RecoverOutcome::blocked(
            "a repair that changes data, certificates or configuration runs only if you request it explicitly; no \
             changes were made",
        ),
        ([], HealthLevel::Degraded | HealthLevel::Outage) => RecoverOutcome::blocked(
            "no playbook can repair this problem, so operator action is required; no changes were made",
        ),
        // The operator named these plans, but no open finding calls for them.
        (plans, HealthLevel::Healthy | HealthLevel::Risk)
            if plans.iter().all(|plan| plan.trigger_finding.is_none()) =>
        {
            RecoverOutcome::new(
                CliExit::Success,
                "nothing-to-do",
                "no open finding triggers the selected playbook; nothing to do",
            )
        }
        (plans, _) => RecoverOutcome::blocked(blocked_message(plans)),
    }
}

/// Describes the plan that is closest to running, its blocker, and the option that overrides the blocker.
fn blocked_message(plans: &[RecoverPlanJson]) -> String {
    let nearest =
        plans.iter().min_by_key(|plan| (!would_help_if_unblocked(plan), count_blockers_by_category(&plan.blockers)));
    let Some(plan) = nearest else { return "no changes were made".to_owned() };
    let blocking = distinct_blockers(&plan.blockers);
    let reason = blocking.first().map_or("", |blocker| blocker.text.as_str());
    let blocked_only_by = |check: &str| {
        blocking.iter().all(|blocker| {
            blocker.safety_check_name == check && blocker.unblock_category == UnblockCategory::TimePasses
        })
    };
    let explanation = match (blocked_only_by(TRIGGER_FINDING_CHECK_NAME), blocked_only_by(RATE_LIMIT_CHECK_NAME)) {
        // The list of plans already shows the length of the wait.
        (true, _) => "until its waiting period ends. To skip the wait, add --skip-wait".to_owned(),
        (_, true) => format!("because {reason}. To override the rate limit, add --ignore-limits"),
        _ => format!("because {reason}"),
    };
    format!("no changes were made. Playbook {} on {} is blocked {explanation}", plan.playbook, plan.node)
}

/// Returns the progress message. It has no countdown, so that it does not change every second. `is_warmed_up` is false
/// during the first seconds of probing.
pub(super) fn progress_message(plans: &[RecoverPlanJson], is_warmed_up: bool) -> String {
    let next = plans
        .iter()
        .find(|plan| plan.blockers.iter().all(|blocker| blocker.unblock_category == UnblockCategory::TimePasses));
    match next.or(plans.first()) {
        Some(plan) if is_warmed_up => waiting_for_plan_message(plan),
        _ => "probing all nodes".to_owned(),
    }
}

pub(super) fn waiting_for_plan_message(plan: &RecoverPlanJson) -> String {
    format!("waiting until {} can run on {} (press Ctrl-C to cancel)", plan.playbook, plan.node)
}

/// Prompts on the terminal. Discards earlier input, and treats unreadable input as no answer. Reads on a detached
/// thread, so that other tasks continue.
pub(super) async fn prompt_operator(question: &str) -> String {
    let _ = rustix::termios::tcflush(std::io::stdin(), rustix::termios::QueueSelector::IFlush);
    let _ = write!(std::io::stderr(), "{}", defib_formats::sanitize::escape_invisible_chars(question))
        .and_then(|()| std::io::stderr().flush());
    let (answer_tx, answer_rx) = tokio::sync::oneshot::channel();
    let reader = std::thread::Builder::new().name("question".to_owned()).spawn(move || {
        let mut answer = String::new();
        let _ = std::io::stdin().read_line(&mut answer);
        let _ = answer_tx.send(answer);
    });
    match reader {
        Ok(_) => answer_rx.await.unwrap_or_default(),
        Err(_) => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use defib_engine::interface::status::ClusterStatus;
    use defib_presentation::api::{ClusterStateContext, MonitoredClusterInfo, build_cluster_state};

    use super::*;

    #[test]
    fn risk_levels_are_described_and_unknown_names_are_kept() {
        assert_eq!(describe_risk_level("harmless"), "none (read-only)");
        assert_eq!(describe_risk_level("erasing"), "destructive (erases the node's data)");
        assert_eq!(describe_risk_level("novel"), "novel");
    }

    #[test]
    fn reports_unresponsive_journal_only_after_evaluation() {
        let has_notice = |status: Option<&ClusterStatus>| {
            let state_context = ClusterStateContext {
                cluster: MonitoredClusterInfo { name: "prod".to_owned(), ..MonitoredClusterInfo::default() },
                mode: defib_engine::interface::settings::OperatingMode::Act,
                ..ClusterStateContext::default()
            };
            render_daemon_notices(&build_cluster_state(state_context, status))
                .iter()
                .any(|line| line.contains("the journal is not responding"))
        };
        assert!(has_notice(Some(&ClusterStatus::default())));
        assert!(!has_notice(Some(&ClusterStatus { is_journal_available: true, ..ClusterStatus::default() })));
        assert!(!has_notice(None), "the journal has not been used yet");
    }
}
