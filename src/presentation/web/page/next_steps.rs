//! The root cause with its evidence and consequences, and right below it the operator's steps with their commands. Then
//! what defib is doing, or which playbook is closest to running and what blocks it.

use defib_engine::interface::verdict::CauseConfidence;
use defib_engine::state::apiserver_route::VIP_FAILBACK_DELAY;
use defib_engine::time::HumanDuration;
use maud::{Markup, html};

use super::{ClusterPageContext, components, empty_section_placeholder, urls};
use crate::api::{ApiRouteJson, ClusterHeadline, ClusterStateJson, DisplayText, HealthLevel, cause_heading_and_detail};
use crate::report::finding_title_for_scopes;

/// The HTML `id` of the section with the next steps.
pub(super) const SECTION_ID: &str = "now";
/// The causal chain further down lists all consequences.
const MAX_CONSEQUENCES: usize = 3;

/// A separate section, because its values change every second while the user may be selecting a command in the steps.
pub(super) fn render_cause_section(ctx: &ClusterPageContext<'_>) -> Markup {
    let ClusterHeadline {
        cause_description: cause,
        cause_text_parts,
        cause_confidence,
        other_problems,
        recent_changes,
        log_quotes,
        process_exit,
        new_log_lines,
        differences,
        ..
    } = &ctx.state.headline;
    if cause.is_none() && other_problems.is_empty() && recent_changes.is_none() {
        return empty_section_placeholder("cause");
    }
    html! {
        section #cause data-live="" aria-label="Root cause" {
            @if let Some(cause) = cause {
                h2 { (cause_heading(ctx.state, cause_confidence.as_deref())) }
                @let (title, detail) = cause_text_parts
                    .as_ref()
                    .map_or_else(|| (cause.to_string(), String::new()), cause_heading_and_detail);
                (components::render_title_and_evidence(&title, &detail))
                (consequences(ctx.state))
            }
            @if let Some(exit) = process_exit {
                p.beside { b.label { "Exit: " } (exit.text) }
            }
            @for quote in log_quotes {
                p.beside { b.label { "Log: " } samp { (quote) } }
            }
            @for difference in differences {
                p.beside { b.label { "Difference: " } (difference) }
            }
            @for problem in other_problems {
                p.beside { b.label { "Other problem: " } (components::render_inline_code(problem)) "." }
            }
            @if let Some(changes) = ctx.state.headline.recent_changes_unless_shown() {
                p.beside { b.label { "Recent changes: " } (components::render_inline_code(changes)) }
            }
            @if let Some(exit) = process_exit {
                (log_lines("lines-before-exit", "Log lines before the exit", &exit.last_lines))
            }
            (log_lines("new-log-lines", "New log lines", new_log_lines))
        }
    }
}

fn log_lines(id: &str, title: &str, lines: &[String]) -> Markup {
    html! {
        @if !lines.is_empty() {
            details id=(id) {
                summary { (title) }
                @for line in lines { p.beside { samp { (line) } } }
            }
        }
    }
}

/// Words the heading according to defib's confidence. A risk has no root cause, so its heading is "Evidence".
fn cause_heading(state: &ClusterStateJson, confidence: Option<&str>) -> &'static str {
    if state.headline.cause_text_parts.as_ref().is_some_and(|cause| cause.is_only_symptom) {
        return "Diagnosis";
    }
    if state.headline.health_level == HealthLevel::Risk && state.incidents.is_empty() {
        return "Evidence";
    }
    match confidence {
        Some(name) if name == CauseConfidence::Likely.name() => "Likely root cause",
        Some(name) if name == CauseConfidence::Unsure.name() => "Possible root cause",
        _ => "Root cause",
    }
}

/// Lists the first findings on the path from the root cause to the outage.
fn consequences(state: &ClusterStateJson) -> Markup {
    let effects = state.findings_between_root_and_outage();
    html! {
        @if !effects.is_empty() {
            div.beside.consequences {
                b.label { "Consequences: " }
                ul {
                    @for effect in effects.iter().take(MAX_CONSEQUENCES) {
                        li { (finding_title_for_scopes(&effect.finding, [effect.scope.as_str()])) " " }
                    }
                }
            }
        }
    }
}

pub(super) fn render_section(ctx: &ClusterPageContext<'_>) -> Markup {
    let state = ctx.state;
    let headline = &ctx.state.headline;
    let journal_down = state.is_evaluated() && !state.journal_writable && state.missing_journal_reason.is_none();
    let observe_only_reasons: Vec<&String> =
        state.missing_journal_reason.iter().chain(&state.observe_only_reason).collect();
    if headline.health_level == HealthLevel::Healthy
        && state.active_run.is_none()
        && !journal_down
        && observe_only_reasons.is_empty()
        && !state.api_route.bypasses_vip
    {
        return empty_section_placeholder(SECTION_ID);
    }
    let recommends_repair = state.active_run.is_none()
        && state.approved_follow_ups.is_empty()
        && state
            .playbook_evaluations
            .iter()
            .any(|decision| decision.lacks_only_operator_permission && !decision.is_inapplicable_or_read_only);
    html! {
        section id=(SECTION_ID) data-live="" aria-label="Next steps" {
            (render_repair_and_manual_steps(ctx, recommends_repair))
            @if state.api_route.bypasses_vip { (render_vip_bypass(&state.api_route)) }
            div.defib {
                h2 { "What defib is doing" }
                p.doing { (components::render_operator_step(&DisplayText::instruction(headline.activity_sentences.join(" ")))) }
                @for reason in observe_only_reasons {
                    p.warning { "! defib is only observing. " (components::capitalize(reason)) }
                }
                @if journal_down { p.warning { "! defib takes no action until its journal is writable again." } }
            }
        }
    }
}

/// Renders defib's repair and the manual steps as two alternatives.
fn render_repair_and_manual_steps(ctx: &ClusterPageContext<'_>, recommends_repair: bool) -> Markup {
    let state = ctx.state;
    let mut manual = state.headline.clone();
    let repair = manual.take_suggested_repair();
    let manual_steps = &manual.next_steps;
    let has_repair = recommends_repair || repair.is_some();
    // If a run modifies its node, the first step already says to wait for it.
    let is_repairing = match &state.active_run {
        Some(run) => !run.modifies_node && !ctx.cluster.playbooks.is_read_only(&run.playbook),
        None => !state.approved_follow_ups.is_empty(),
    };
    let manual_heading = match (has_repair, is_repairing) {
        (true, _) => "Or repair it manually",
        (false, true) => "If the repair does not help",
        (false, false) => "Next steps",
    };
    html! {
        @if has_repair {
            div.you.repair {
                div.top {
                    h2 { "Let defib repair it" }
                    a.button.primary href=(urls::recovery_url(&state.cluster)) { "Review repair…" }
                }
                @if let Some(repair) = &repair {
                    p { (components::render_operator_step(&repair.description)) }
                }
            }
        }
        @if !manual_steps.is_empty() {
            div.you {
                div.top { h2 { (manual_heading) } }
                (components::render_operator_steps(manual_steps))
            }
        }
    }
}

/// Renders the direct route to use while the VIP is down.
fn render_vip_bypass(route: &ApiRouteJson) -> Markup {
    html! {
        p.route {
            "Requests from defib have bypassed the VIP"
            @if let Some(since) = route.vip_bypassed_since_ms { " since " (components::render_time(since)) }
            ". defib switches back once the VIP has been healthy for " (HumanDuration(VIP_FAILBACK_DELAY)) ". "
            @match route.ready_apiservers.first() {
                Some(first) => { "If you cannot reach the VIP, connect directly to " b { (first) } "." }
                None => "No API server is ready.",
            }
            @if let Some(kubectl) = route.direct_kubectl() {
                @let on_own_line = true;
                (components::render_copyable_command(&format!("{kubectl} get nodes"), on_own_line))
            }
        }
    }
}
