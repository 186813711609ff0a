//! The recovery page. The top card shows the action that defib recommends, or why it recommends none. The manual steps
//! follow. All other playbooks are collapsed, with each check and its values.
//!
//! A *plan* is one playbook on one node. Its *trigger finding* is the open problem that calls for it, and its
//! *blockers* are the safety checks that fail. The *headline* is the summary of the cluster's state.

use defib_engine::action::ActionRiskLevel;
use defib_engine::interface::command::{RecoveryPlan, RecoveryPreview};
use defib_engine::interface::status::ClusterStatus;
use defib_engine::observation::ProbeKind;
use defib_engine::reason::{MessageValue, ReasonMessage};
use defib_engine::safety::blocker;
use defib_engine::safety::blocker::{Blocker, UnblockCondition};
use defib_engine::safety::pause::ClusterPause;
use defib_engine::time::MonotonicTime;
use maud::{Markup, html};

use super::super::forms::{FOLLOW_UPS_FIELD, RecoverOptions};
use super::action_description::PlanDescription;
use super::forms::{self, FormToken};
use super::{ClusterSummary, PageTimestamps, collapsed_details, components, layout, urls};
use crate::api::{ClusterWithOperatingMode, HealthLevel, MonitoredClusterInfo, build_headline};
use crate::report::finding_title;
use crate::status_hub::StatusHubSettings;

/// What all plans of a page share.
struct RecoveryPage<'a> {
    cluster: &'a str,
    cluster_with_mode: ClusterWithOperatingMode<'a>,
    engine_time: MonotonicTime,
    options: RecoverOptions,
    /// The engine accepts no follow-up runs during a pause or without rate limits.
    offers_follow_ups: bool,
    /// Authorizes the page's forms. `None` if the dashboard is read-only.
    token: Option<&'a FormToken>,
}

/// A plan with its index in the preview, which makes its form's nonce unique.
type IndexedPlan<'a> = (usize, &'a RecoveryPlan);

pub(in super::super) fn render_recovery_page(
    cluster: &MonitoredClusterInfo,
    settings: &StatusHubSettings,
    cluster_summaries: &[ClusterSummary],
    timestamps: PageTimestamps,
    status: Option<&ClusterStatus>,
    (preview, options): (Result<&RecoveryPreview, &str>, RecoverOptions),
    token: Option<&FormToken>,
) -> String {
    let recovery_page = RecoveryPage {
        cluster: &cluster.name,
        cluster_with_mode: cluster.with_operating_mode(settings.mode),
        engine_time: timestamps.monotonic_now,
        options,
        offers_follow_ups: !options.ignore_limits
            && status.is_some_and(|status| !status.active_pauses.iter().any(ClusterPause::blocks_low_risk_repairs)),
        token,
    };
    let plans = preview.map_or(&[][..], |preview| preview.plans.as_slice());
    let recommended = best_plan(plans, options);
    let rest =
        plans.iter().enumerate().filter(|(index, _)| recommended.is_none_or(|(recommended, _)| recommended != *index));
    let (triggered, untriggered): (Vec<IndexedPlan<'_>>, Vec<IndexedPlan<'_>>) =
        rest.partition(|(_, plan)| plan.trigger_finding.is_some());
    let mut headline = build_headline(recovery_page.cluster_with_mode, status);
    // Omit the step that suggests `defib recover`, because the top card offers the same repair.
    if recommended.is_some() {
        headline.take_suggested_repair();
    }
    let manual_steps = &headline.next_steps;
    let is_repairing = status.is_some_and(|status| status.active_run.is_some());
    let main = html! {
        div.narrow {
            div.intro {
                h1.title { "Recover cluster \"" (cluster.name) "\"" }
                p { (components::health_level_symbol(headline.health_level)) " " (headline.state_description) }
                @if let Some(label) = options_label(options) {
                    p.warning { "This preview shows what would run " (label) "." }
                }
            }
            section #recommended.card aria-label="Recommended action" {
                @for pause in status.iter().flat_map(|status| &status.active_pauses) {
                    p.warning {
                        "Repairs are paused by " (pause.paused_by) ": " (pause.reason)
                        ". A repair that you start here runs anyway."
                    }
                }
                @match (preview, recommended) {
                    (Err(reason), _) => p.warning { (reason) },
                    (_, Some(recommended)) => (recovery_page.recommended_plan_card(recommended, plans)),
                    _ if headline.health_level == HealthLevel::Healthy => h2.action-title { "No repair needed" },
                    _ => {
                        h2.action-title { "No automatic repair available" }
                        p { "defib recommends none of its playbooks right now." }
                    }
                }
            }
            @if !manual_steps.is_empty() {
                section #by-hand.card {
                    h2 { @if recommended.is_some() && !is_repairing { "Or repair it manually" } @else { "Next steps" } }
                    (components::render_operator_steps(manual_steps))
                }
            }
            div.folds {
                (recovery_page.collapsed_plans("called", "Other repairs for the current problem", &triggered))
                (recovery_page.collapsed_plans("others", "Repairs that do not apply now", &untriggered))
            }
            p { a href=(urls::cluster_url(&cluster.name)) { "Cancel" } }
        }
    };
    layout::render_page("recovery", cluster_summaries, Some((cluster, settings.mode)), timestamps, None, &main)
}

/// Returns the first plan that would run and repair the problem, or else the one closest to running. Saving logs
/// repairs nothing, and defib never recommends erasing a node.
fn best_plan(plans: &[RecoveryPlan], options: RecoverOptions) -> Option<IndexedPlan<'_>> {
    let is_repair = |(_, plan): &IndexedPlan<'_>| {
        let not_applicable = plan.check_results.is_not_applicable();
        plan.trigger_finding.is_some()
            && !not_applicable
            && ![ActionRiskLevel::ReadOnly, ActionRiskLevel::ErasesMachine].contains(&plan.risk_level)
    };
    // `None` sorts first, so a plan that would run wins.
    let distance_from_running = |(_, plan): &IndexedPlan<'_>| {
        if plan.has_no_blockers() {
            return None;
        }
        Some((unblocking_options(plan, options).is_none(), plan.risk_level, plan.check_results.blockers.len()))
    };
    plans.iter().enumerate().filter(is_repair).min_by_key(distance_from_running)
}

impl RecoveryPage<'_> {
    fn recommended_plan_card(&self, (index, plan): IndexedPlan<'_>, plans: &[RecoveryPlan]) -> Markup {
        let is_follow_up = |other: &&RecoveryPlan| self.offers_follow_ups && plan.approval_can_extend_to(other);
        let follow_ups: Vec<&RecoveryPlan> = plans.iter().filter(is_follow_up).collect();
        let other_runnable_plans = plans.iter().filter(|other_plan| {
            let is_same_repair = other_plan.playbook == plan.playbook && other_plan.node != plan.node;
            is_same_repair && other_plan.has_no_blockers() && !is_follow_up(other_plan)
        });
        let other_runnable_nodes: Vec<&str> = other_runnable_plans.map(|other_plan| other_plan.node.as_str()).collect();
        html! {
            p.label {
                @if plan.has_no_blockers() { "Recommended action" } @else { "This repair cannot run now" }
            }
            h2.action-title { (PlanDescription::new(plan).title) }
            (self.plan_facts(plan))
            (self.start_form_or_unblock_links((index, plan), true, &follow_ups))
            @if plan.has_no_blockers() && self.token.is_some() && !other_runnable_nodes.is_empty() {
                p.quiet {
                    "This repairs only " (plan.node) ". The playbook can also run on "
                    (other_runnable_nodes.join(", "))
                    ". If the cluster is still unhealthy afterward, return to this page."
                }
            }
            @let checks_heading = html! { "Passed safety checks (" (plan.check_results.passed_checks.len()) ")" };
            (collapsed_details("checks", &checks_heading, &passed_checks(plan)))
        }
    }

    fn collapsed_plans(&self, id: &str, heading: &str, plans: &[IndexedPlan<'_>]) -> Markup {
        let content = html! {
            @for &(index, plan) in plans {
                details.review {
                    summary {
                        (PlanDescription::new(plan).title) " "
                        span.quiet { "(playbook " (plan.playbook) @if !plan.has_no_blockers() { ", blocked" } ")" }
                    }
                    (self.plan_facts(plan))
                    (self.start_form_or_unblock_links((index, plan), false, &[]))
                    (passed_checks(plan))
                }
            }
        };
        html! {
            @if !plans.is_empty() {
                section { (collapsed_details(id, &html! { (heading) " (" (plans.len()) ")" }, &content)) }
            }
        }
    }

    /// Renders why the plan applies, what it does, whether it can be undone, and what blocks it.
    fn plan_facts(&self, plan: &RecoveryPlan) -> Markup {
        let PlanDescription { step_effects: effects, reversibility_notes: undo, .. } = PlanDescription::new(plan);
        html! {
            dl.facts {
                @if let Some(key) = &plan.trigger_finding {
                    @let node = key.subject.node().map_or("", String::as_str);
                    dt { "Problem" } dd { (components::capitalize(&finding_title(key.rule_name, &[node]))) "." }
                }
                dt { "Effect" }
                dd { @for effect in &effects { (components::render_inline_code(&components::capitalize(effect))) ". \
                    " } }
                dt { "Can it be undone?" } dd { (components::render_inline_code(&undo.join(" "))) }
                @if !plan.playbook_test_evidence.is_lab_tested_or_read_only() {
                    dt { "Warning" }
                    dd.warning { "This playbook has been tested only in simulation or with mock components." }
                }
                @if plan.has_no_blockers() {
                    (override_warnings(plan))
                } @else {
                    dt { "Blocked because" }
                    dd {
                        @for blocker in &plan.check_results.blockers {
                            @let reason = components::to_sentence(&blocker.reason.to_string());
                            p title={ "Safety check: " (blocker.check_name) } {
                                (components::render_inline_code(&reason))
                                (components::render_inline_code(&self.unblock_sentence(blocker)))
                            }
                        }
                    }
                }
            }
        }
    }

    /// Says how long a check blocks the plan, after a space. Empty if the check's reason already says what must change.
    fn unblock_sentence(&self, blocker: &Blocker) -> String {
        let text = blocker.unblock_condition.describe(self.engine_time);
        match &blocker.unblock_condition {
            UnblockCondition::ProbeConfigured(probe) if reports_unconfigured_probe(&blocker.reason, *probe) => {
                String::new()
            }
            UnblockCondition::AtTime(_) if blocker.check_name == blocker::TRIGGER_FINDING_CHECK_NAME => String::new(),
            UnblockCondition::ClusterStateChange
            | UnblockCondition::WhenFindingResolves(_)
            | UnblockCondition::ManualMaintenanceEnds
            | UnblockCondition::ProbeReturnsResult(_)
            | UnblockCondition::OperatorIntervention => String::new(),
            _ => format!(" {}", components::to_sentence(&text)),
        }
    }

    /// Renders the form that starts the plan. For a blocked plan, links to the options that would unblock it, if any.
    fn start_form_or_unblock_links(
        &self,
        (index, plan): IndexedPlan<'_>,
        recommended: bool,
        follow_ups: &[&RecoveryPlan],
    ) -> Markup {
        match (plan.has_no_blockers(), self.token, unblocking_options(plan, self.options)) {
            (true, Some(token), _) => {
                let token = FormToken { nonce: format!("{}-{index}", token.nonce), ..token.clone() };
                self.run_form(plan, &token, recommended, follow_ups)
            }
            (true, None, _) if recommended && self.options == RecoverOptions::default() => html! {
                div.shell {
                    p { b { "To start the repair, run this command on the defib host. " } "It shows the plan and \
                        asks for confirmation." }
                    (components::render_copyable_command(
                        &self.cluster_with_mode.add_cluster_flag_if_needed("defib recover"), true
                    ))
                    (forms::read_only_notice())
                }
            },
            (true, None, _) => forms::read_only_notice(),
            (false, _, Some(needed)) => html! {
                p {
                    a.button href={ (urls::recovery_url(self.cluster)) (needed.query_string()) } {
                        "Review this repair " (options_label(needed).unwrap_or_default()) "…"
                    }
                }
            },
            (false, _, None) => html! { p.quiet { "These checks cannot be overridden from the dashboard." } },
        }
    }

    fn run_form(
        &self,
        plan: &RecoveryPlan,
        token: &FormToken,
        recommended: bool,
        follow_ups: &[&RecoveryPlan],
    ) -> Markup {
        let content = html! {
            (forms::hidden_input("playbook", &plan.playbook))
            (forms::hidden_input("node", &plan.node))
            (forms::hidden_input("plan", &plan.fingerprint))
            @for name in self.options.enabled_field_names() { (forms::hidden_input(name, "yes")) }
            @if !follow_ups.is_empty() { (follow_up_checkbox(plan, follow_ups)) }
            label {
                "Type " (plan.node) " to confirm "
                input name="confirm" required="" autocomplete="off" autocapitalize="none" size="12";
            }
            button.primary[recommended] type="submit" { (PlanDescription::new(plan).title) }
        };
        forms::command_form(self.cluster, "recover", token, &content)
    }
}

/// Renders the further repairs that the same confirmation covers, with the terms of `defib recover`.
fn follow_up_checkbox(first_plan: &RecoveryPlan, follow_ups: &[&RecoveryPlan]) -> Markup {
    let fingerprints: Vec<&str> = follow_ups.iter().map(|plan| plan.fingerprint.as_str()).collect();
    html! {
        div.follow-ups {
            label {
                input type="checkbox" name=(FOLLOW_UPS_FIELD) value=(fingerprints.join(",")) checked="";
                b { "Then run these repairs if they are still needed" }
            }
            ul {
                @for plan in follow_ups {
                    @let description = PlanDescription::new(plan);
                    li {
                        (description.title)
                        @if !plan.playbook_test_evidence.is_lab_tested_or_read_only() { " (tested only in simulation)" }
                        @if plan.playbook != first_plan.playbook {
                            ". " span.quiet { "Can it be undone? " (description.reversibility_notes.join(" ")) }
                        }
                        @if plan.check_results.passed_checks.iter().any(|passed| passed.is_overridden) {
                            dl.facts { (override_warnings(plan)) }
                        }
                    }
                }
            }
            p.quiet {
                "Repairs run one at a time, and each must pass all safety checks. defib stops after 30 minutes, or \
                 sooner if a repair fails, the cluster gets worse, repairs are paused or a new root cause appears."
            }
        }
    }
}

/// Renders a definition list entry for each check that starting the plan would override.
fn override_warnings(plan: &RecoveryPlan) -> Markup {
    html! {
        @for passed in plan.check_results.passed_checks.iter().filter(|passed| passed.is_overridden) {
            dt { "Warning" }
            dd.warning title={ "Safety check: " (passed.check_name) } {
                "Running this repair overrides a safety check that would block an automatic repair. "
                (components::render_inline_code(&components::to_sentence(&overridden_condition(&passed.reason))))
            }
        }
    }
}

/// Returns why an overridden check would block an automatic run. The engine wraps that reason as the only value, `why`,
/// unless the check describes the override itself.
fn overridden_condition(reason: &ReasonMessage) -> String {
    let values: Vec<(&str, &MessageValue)> = reason.values().collect();
    match values.as_slice() {
        [("why", condition)] => condition.to_string(),
        _ => reason.to_string(),
    }
}

/// Returns whether `reason` already says that `probe` is not configured.
fn reports_unconfigured_probe(reason: &ReasonMessage, probe: ProbeKind) -> bool {
    reason.values().any(|(_, value)| match value {
        MessageValue::Unknown(cause) => cause.unconfigured_probe() == Some(probe),
        MessageValue::JoinedReasons(_, reasons) => reasons.iter().any(|part| reports_unconfigured_probe(part, probe)),
        MessageValue::Text(_) | MessageValue::Command(_) | MessageValue::Count(_) | MessageValue::Duration(_) => false,
    })
}

/// Renders the checks that passed (CSS class `holds`), and the playbook's steps, limits and success condition.
fn passed_checks(plan: &RecoveryPlan) -> Markup {
    html! {
        ul.holds {
            @for passed in &plan.check_results.passed_checks {
                @let level = if passed.is_overridden { HealthLevel::Risk } else { HealthLevel::Healthy };
                li { (components::health_level_symbol(level)) " " code { (passed.check_name) } ": " (passed.reason) }
            }
        }
        p.quiet {
            "Playbook " code { (plan.playbook) } ": " (plan.steps.join(", then ")) ". Rate limits: "
            (plan.remaining_runs_text)
            ". Verification: " (plan.verification_text) "."
        }
    }
}

/// Describes the enabled options. `None` if there are none.
fn options_label(options: RecoverOptions) -> Option<&'static str> {
    match (options.skip_trigger_wait, options.ignore_limits) {
        (false, false) => None,
        (true, false) => Some("without the waiting period"),
        (false, true) => Some("without rate limits"),
        (true, true) => Some("without the waiting period or rate limits"),
    }
}

/// Returns the options with which no known blocker would remain. `None` if no option helps.
fn unblocking_options(plan: &RecoveryPlan, options: RecoverOptions) -> Option<RecoverOptions> {
    let mut needed = options;
    for blocker in &plan.check_results.blockers {
        match (blocker.check_name, &blocker.unblock_condition) {
            (blocker::TRIGGER_FINDING_CHECK_NAME, UnblockCondition::AtTime(_)) => needed.skip_trigger_wait = true,
            (blocker::RATE_LIMIT_CHECK_NAME, UnblockCondition::AtTime(_)) => needed.ignore_limits = true,
            _ => return None,
        }
    }
    if needed == options { None } else { Some(needed) }
}

#[cfg(test)]
mod tests {
    use defib_engine::reason::{ToMessageValue, UnknownVerdictReason};

    use super::*;

    fn wrap(template: &'static str, why: &impl ToMessageValue) -> ReasonMessage {
        ReasonMessage::new(template, vec![("why", why.to_value())])
    }

    #[test]
    fn override_warning_gives_only_the_condition() {
        let condition = ReasonMessage::new("cp1 held the VIP", Vec::new());
        assert_eq!(overridden_condition(&wrap("overridden by the operator; {why}", &condition)), "cp1 held the VIP");
        assert_eq!(overridden_condition(&condition), "cp1 held the VIP");
    }

    #[test]
    fn unconfigured_probe_is_found_in_a_nested_reason() {
        let unknown = wrap("the state is unknown ({why})", &UnknownVerdictReason::NotConfigured(ProbeKind::Vip));
        let reason = wrap("{why}", &unknown);
        assert!(reports_unconfigured_probe(&reason, ProbeKind::Vip));
        assert!(!reports_unconfigured_probe(&reason, ProbeKind::Apiserver));
    }
}
