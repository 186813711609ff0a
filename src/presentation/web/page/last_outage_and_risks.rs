//! The outlook for a usable cluster: the last outage, the next certificate to expire, the last good backup, and the
//! next risk.

use std::time::Duration;

use defib_engine::finding::Severity;
use maud::{Markup, html};

use super::super::long_term_history::DAY_MS;
use super::{ClusterPageContext, components, empty_section_placeholder, metric_graphs, urls};
use crate::api::{ClusterStateJson, ClusterWithOperatingMode, IncidentReport, OpenFindingJson};
use crate::plural::pluralize;
use crate::report::finding_title_for_scopes;

pub(super) fn render_section(ctx: &ClusterPageContext<'_>) -> Markup {
    let Some(history) = ctx.uptime_history else { return empty_section_placeholder("outlook") };
    let now_ms = ctx.timestamps.evaluated_at_ms;
    html! {
        section #outlook data-live="" aria-label="Last outage and upcoming risks" {
            (last_outage(history.last_outage_report.as_deref(), ctx))
            (render_earliest_cert_expiry(ctx.state, now_ms))
            (render_last_good_backup(ctx))
            (render_top_risk(ctx))
        }
    }
}

fn fact_card(heading: &str, value: &Markup, detail: &Markup) -> Markup {
    html! { div.fact { h2 { (heading) } p.value { (value) } p.quiet { (detail) } } }
}

fn last_outage(report: Option<&IncidentReport>, ctx: &ClusterPageContext<'_>) -> Markup {
    const HEADING: &str = "Last outage";
    let Some(report) = report else {
        return fact_card(HEADING, &html! { "None" }, &html! { "No outages recorded." });
    };
    let time_ago = components::render_time_ago(report.began_at_ms, ctx.timestamps, ctx.is_live_update);
    let downtime = components::format_whole_seconds(Duration::from_millis(report.outage_duration_ms));
    let value = html! {
        "Started " (time_ago) " ago"
        @match report.key_facts.outage_count {
            0 => {}
            1 => { ", lasted " (downtime) }
            count => { ": " (count) " outages, " (downtime) " in total" }
        }
    };
    let detail = html! {
        @if let Some(cause) = &report.key_facts.cause { "Root cause: " (cause.text) " " }
        a href=(urls::incident_url(&report.cluster, &report.incident)) { "Incident report " (report.incident) }
    };
    fact_card(HEADING, &value, &detail)
}

/// Shows the API server certificate that expires first. Other certificates have no metric, but open a finding a week
/// before they expire.
fn render_earliest_cert_expiry(state: &ClusterStateJson, now_ms: i64) -> Markup {
    let expiries =
        state.node_metrics.iter().filter_map(|(node, metrics)| Some((metrics.certificate_not_after_ms?, node)));
    let Some((expires_at_ms, node)) = expiries.min() else { return html! {} };
    let value = match expires_at_ms.saturating_sub(now_ms) {
        ..=0 => "Expired".to_owned(),
        1..DAY_MS => "Expires within 24 hours".to_owned(),
        left_ms => format!("Expires in {}", pluralize(left_ms / DAY_MS, "day")),
    };
    let detail = html! {
        "The certificate on " (node) " has the earliest expiry date, " (components::format_date(expires_at_ms)) "."
    };
    fact_card("API server certificate", &html! { (value) }, &detail)
}

fn render_last_good_backup(ctx: &ClusterPageContext<'_>) -> Markup {
    let Some(backups) = &ctx.state.backups else { return html! {} };
    let value = match backups.last_good_at_ms {
        Some(taken_at_ms) => {
            html! { (components::render_time_ago(taken_at_ms, ctx.timestamps, ctx.is_live_update)) " ago" }
        }
        None => html! { "None" },
    };
    let cluster = ClusterWithOperatingMode { cluster: ctx.cluster, mode: ctx.mode };
    let command = cluster.add_cluster_flag_if_needed("defib snapshot --list");
    fact_card("Last good backup", &value, &html! { code { (command) } " shows all backups." })
}

/// The first risk that the headline does not name, or else a metric's trend, or else the first advice.
fn render_top_risk(ctx: &ClusterPageContext<'_>) -> Markup {
    const HEADING: &str = "Top risk";
    let state = ctx.state;
    let findings_with_severity =
        |severity: Severity| state.open_findings.iter().filter(move |finding| finding.severity == severity.name());
    let title_of = |finding: &OpenFindingJson| {
        let same_rule = state.open_findings.iter().filter(|open| open.key.finding == finding.key.finding);
        finding_title_for_scopes(&finding.key.finding, same_rule.map(|open| open.key.scope.as_str()))
    };
    let risk = findings_with_severity(Severity::Risk)
        .find(|finding| !state.headline.state_description.contains(&title_of(finding)));
    if risk.is_none()
        && let Some(Ok(graphs)) = ctx.metric_graphs
        && let Some(trend) = graphs.describe_first_trend(&ctx.cluster.nodes)
    {
        let link = html! { a href={ "#" (metric_graphs::SECTION_ID) } { "View the metrics" } };
        return fact_card(HEADING, &html! { span.long { (trend) } }, &link);
    }
    let Some(first) = risk.or_else(|| findings_with_severity(Severity::Advice).next()) else {
        let none = if findings_with_severity(Severity::Risk).next().is_some() {
            "None besides the current problem"
        } else {
            "None detected"
        };
        return fact_card(
            HEADING,
            &html! { (none) },
            &html! { code { "defib audit" } " also checks the cluster's configuration." },
        );
    };
    let detail = html! { a href={ "/findings#" (first.key.finding) } { "How to fix it" } };
    fact_card(HEADING, &html! { span.long { (components::capitalize(&title_of(first))) } }, &detail)
}
