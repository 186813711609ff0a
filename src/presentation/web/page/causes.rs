//! Renders each incident as a cause tree, and lists the checks that could not be completed.

use defib_engine::finding::Severity;
use maud::{Markup, html};

use super::{ClusterPageContext, auto_updated_collapsed_section, components, empty_section_placeholder};
use crate::api::{
    ClusterStateJson, FindingKeyJson, HealthLevel, IncidentJson, OpenFindingJson, rule_only_restates_outage,
};
use crate::report::status_screen::CauseTree;

pub(super) fn render_section(ctx: &ClusterPageContext<'_>) -> Markup {
    let state = ctx.state;
    let is_worst = |incident: &&IncidentJson| Some(&incident.root_cause) == state.root_cause.as_ref();
    let (worst, rest): (Vec<&IncidentJson>, Vec<&IncidentJson>) = state.incidents.iter().partition(is_worst);
    let incidents: Vec<&IncidentJson> = worst.into_iter().chain(rest).collect();
    let risks = standalone_findings(state, |finding| !is_advice(finding));
    let unchecked = state.outages_not_ruled_out();
    if incidents.is_empty() && risks.is_empty() && unchecked.is_empty() {
        return empty_section_placeholder("why");
    }
    let content = html! {
        @for incident in &incidents {
            @if incidents.len() > 1 || incident.recurrence_text.is_some() {
                h3 {
                    "Incident " (incident.incident)
                    @if let Some(recurrence) = &incident.recurrence_text { ", " (recurrence) }
                }
            }
            @let root = Some(&incident.root_cause).filter(|root| !rule_only_restates_outage(&root.finding));
            (render_trees(state, &incident.findings, root))
        }
        @if !risks.is_empty() {
            @if !incidents.is_empty() { h3 { "Other open findings" } }
            (render_trees(state, &risks, None))
        }
        @if !unchecked.is_empty() {
            h3 { "Incomplete checks" }
            ul.untold {
                @for text in &unchecked {
                    li { (components::health_level_symbol(HealthLevel::Unknown)) " " (components::capitalize(text)) }
                }
            }
        }
    };
    let summary = html! { "Causal chain " span.quiet { "from symptoms to root cause" } };
    auto_updated_collapsed_section("why", &summary, &content)
}

pub(super) fn render_advice_section(ctx: &ClusterPageContext<'_>) -> Markup {
    let advice = standalone_findings(ctx.state, is_advice);
    if advice.is_empty() {
        return empty_section_placeholder("advice");
    }
    let summary = html! { "Recommendations " span.quiet { "(" (advice.len()) ")" } };
    auto_updated_collapsed_section("advice", &summary, &render_trees(ctx.state, &advice, None))
}

fn is_advice(finding: &OpenFindingJson) -> bool {
    finding.severity == Severity::Advice.name()
}

/// Returns the matching findings that belong to no incident.
fn standalone_findings(state: &ClusterStateJson, include: fn(&OpenFindingJson) -> bool) -> Vec<FindingKeyJson> {
    let is_standalone =
        |finding: &&OpenFindingJson| !state.incidents.iter().any(|incident| incident.findings.contains(&finding.key));
    let matching = state.open_findings.iter().filter(is_standalone).filter(|finding| include(finding));
    matching.map(|finding| finding.key.clone()).collect()
}

fn render_trees(state: &ClusterStateJson, keys: &[FindingKeyJson], root: Option<&FindingKeyJson>) -> Markup {
    html! { ul.tree { @for tree in &state.cause_trees(keys) { (tree_item(tree, root, false)) } } }
}

/// Renders a finding with its causes nested below it.
fn tree_item(tree: &CauseTree<'_>, root: Option<&FindingKeyJson>, is_cause: bool) -> Markup {
    let is_root = root.is_some_and(|root| root.finding == tree.finding);
    let level = HealthLevel::implied_by_rule(tree.finding);
    html! {
        li class=[is_root.then_some("root")] {
            p.what {
                @if is_cause { span.because { "because" } " " }
                @match level {
                    Some(level) => (components::health_level_symbol(level)),
                    None => span.sign { "i" },
                }
                " " span.title { (if is_cause { tree.title.clone() } else { components::capitalize(&tree.title) }) } " "
                code { (tree.finding) }
                @if tree.is_shown_above {
                    " " span.quiet { "(see above)" }
                } @else if is_root {
                    " " b.tag { "root cause" }
                }
            }
            @if !tree.is_shown_above {
                p.evidence {
                    (components::render_time(tree.since_ms)) " "
                    (tree.evidence.join("; "))
                }
            }
            @if !tree.causes.is_empty() {
                ul { @for cause in &tree.causes { (tree_item(cause, root, true)) } }
            }
        }
    }
}
