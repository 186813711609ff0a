//! The incident page: the output of `defib report` at a permanent URL. It starts with the duration, the cause, who was
//! affected and how it ended, followed by the action items. Most of the rest is collapsed.

use std::time::Duration;

use crate::report::incidents::INCIDENT_LIST_HEADINGS;
use defib_advice::StepText;
use defib_engine::interface::record::IncidentCloseReason;
use defib_engine::interface::settings::OperatingMode;
use maud::{Markup, html};

use super::{
    ClusterSummary, MetricGraphsResult, PageTimestamps, collapsed_details, components, layout, metric_graphs, urls,
};
use crate::api::{DisplayText, IncidentKeyFacts, IncidentReport, MonitoredClusterInfo, ReportStatement};
use crate::plural::pluralize;
use crate::report::incidents::IncidentSummary;

/// The list of what defib did. Its code is the commands that undo that, or that show more.
const ACTIONS_CLASS: &str = "commands actions";

const MAX_LISTED_INCIDENTS: usize = 500;
/// Maximum number of links to other incidents.
const MAX_OTHER_INCIDENTS: usize = 12;
/// Deeper causes are not indented further.
const MAX_INDENT_DEPTH: usize = 4;
/// How many of the first and of the last milestones the timeline shows above its collapsed list of all events.
const FIRST_MILESTONES: usize = 6;
const LAST_MILESTONES: usize = 3;

/// Renders the page. `incidents` are the cluster's incidents, newest first.
pub(in super::super) fn render_incident_page(
    cluster: &MonitoredClusterInfo,
    mode: OperatingMode,
    cluster_summaries: &[ClusterSummary],
    timestamps: PageTimestamps,
    report: &IncidentReport,
    incidents: &[IncidentSummary],
    graphs: Option<&MetricGraphsResult>,
) -> String {
    let card = |heading: &str, class: &str, statements: &[ReportStatement]| {
        html! { @if !statements.is_empty() { section.card { h2 { (heading) } (statement_list(class, statements)) } } }
    };
    let main = html! {
        (header(report, timestamps))
        div.split.report {
            div.stack {
                (summary_card(report))
                (card("Action items", "commands", &report.follow_ups))
                (card("Monitoring gaps", "plain", &report.journal_gaps))
            }
            div.stack { (timeline_card(report)) (collapsed_sections(report, incidents)) }
        }
        @if let Some(graphs) = graphs { (metric_graphs::render_incident_section(graphs, &cluster.nodes)) }
    };
    layout::render_page(
        &format!("{} in {}", report.incident, cluster.name),
        cluster_summaries,
        Some((cluster, mode)),
        timestamps,
        None,
        &main,
    )
}

fn timeline_card(report: &IncidentReport) -> Markup {
    let mut shown = report.timeline.clone();
    if shown.len() > FIRST_MILESTONES + LAST_MILESTONES {
        // Without an outage, the first event is the only sign of the incident's start.
        let later_milestones = report.timeline.iter().skip(1).filter(|event| event.is_milestone);
        shown.splice(1.., later_milestones.cloned());
    }
    if shown.len() > FIRST_MILESTONES + LAST_MILESTONES {
        let omitted = FIRST_MILESTONES..shown.len() - LAST_MILESTONES;
        let text = format!("… {} …", pluralize(omitted.len() as u64, "more key event"));
        let cited_row_seqs = shown[omitted.clone()].iter().flat_map(|event| event.cited_row_seqs.first().copied());
        let gap = ReportStatement { text, cited_row_seqs: cited_row_seqs.collect(), ..ReportStatement::default() };
        shown.splice(omitted, [gap]);
    }
    html! {
        section #events.card {
            h2 { "Timeline (UTC)" }
            (statement_list("events", &shown))
            @if shown != report.timeline {
                @let heading = html! { "All events (" (report.timeline.len()) ")" };
                (collapsed_details("later", &heading, &statement_list("events", &report.timeline)))
            }
        }
    }
}

fn collapsed_sections(report: &IncidentReport, incidents: &[IncidentSummary]) -> Markup {
    let sections = [
        ("impact", "Impact details", "plain", &report.impact),
        ("done", "Actions taken", ACTIONS_CLASS, &report.actions_taken),
        ("would-have-run", "Playbooks that would have run if allowed", "plain", &report.playbooks_lacking_permission),
        ("not-done", "Blocked playbooks", "plain", &report.blocked_playbooks),
        ("chain", "Causal chain", "plain", &report.causal_chain),
        ("before", "Events before the incident", "plain", &report.preceding_changes),
    ];
    let other_incidents: Vec<&IncidentSummary> =
        incidents.iter().filter(|incident| incident.incident != report.incident).take(MAX_OTHER_INCIDENTS).collect();
    html! {
        div.folds {
            @for (id, heading, class, statements) in sections {
                @if !statements.is_empty() {
                    section { (collapsed_details(id, &html! { (heading) }, &statement_list(class, statements))) }
                }
            }
            @if !other_incidents.is_empty() {
                @let heading = html! { "Other incidents in cluster " (report.cluster) };
                section { (collapsed_details("others", &heading, &incident_table(&other_incidents))) }
            }
        }
    }
}

/// Renders the incident's name and duration.
fn header(report: &IncidentReport, timestamps: PageTimestamps) -> Markup {
    let IncidentReport { cluster, incident, worst_level, began_at_ms, ended_at_ms, outage_duration_ms, .. } = report;
    let (duration, caption) = match outage_duration_ms {
        0 => (
            components::saturating_duration_between(*began_at_ms, ended_at_ms.unwrap_or(timestamps.evaluated_at_ms)),
            if ended_at_ms.is_some() { "in total" } else { "so far" },
        ),
        _ => (
            Duration::from_millis(*outage_duration_ms),
            if ended_at_ms.is_some() { "of downtime" } else { "of downtime so far" },
        ),
    };
    let status = match report.close_reason {
        None => "ongoing",
        Some(IncidentCloseReason::Resolved) => "resolved",
        Some(IncidentCloseReason::Unmonitored) => "recovery unconfirmed",
        Some(IncidentCloseReason::MergedInto(_)) => "merged",
    };
    html! {
        section class={ "headline incident " (worst_level) } aria-label="Incident" {
            h1 {
                span.state { span.word { "Incident " (incident) } }
                " " span.sentence {
                    (components::health_level_symbol(*worst_level)) " " (worst_level.display_name())
                    " (cluster \"" (cluster) "\", " (components::format_date(*began_at_ms)) ") "
                    span.tag { (status) }
                }
            }
            p.since {
                span.ago { (components::format_whole_seconds(duration)) } " "
                span.from { (caption) }
            }
            ul.about {
                li.scripted { button.link type="button" data-copy-address="" { "Copy link" } }
                li { a href={ (urls::incident_url(cluster, incident)) "?as=markdown" } { "View as Markdown" } }
                li { a href=(urls::cluster_url(cluster)) { "Current cluster status" } }
            }
        }
    }
}

fn summary_card(report: &IncidentReport) -> Markup {
    let IncidentKeyFacts { what_happened, impact, suspect_change, resolution, .. } = &report.key_facts;
    let resolution_label = if report.ended_at_ms.is_some() { "Resolution" } else { "Response so far" };
    let facts = [
        ("Summary", std::slice::from_ref(what_happened)),
        ("Impact", impact.as_slice()),
        (resolution_label, resolution),
    ];
    html! {
        section #summary.card {
            h2 { "Root cause" }
            @for statement in &report.cause_statements { (components::render_cause(&statement.text)) }
            @if let Some(statement) = suspect_change { p.beside { (components::render_inline_code(&statement.text)) } }
            dl.facts {
                @for (label, values) in &facts {
                    @if !values.is_empty() { dt { (label) } dd { (statement_list("plain", values)) } }
                }
            }
        }
    }
}

fn statement_list(class: &str, statements: &[ReportStatement]) -> Markup {
    let rows = |statement: &ReportStatement| {
        statement.cited_row_seqs.iter().map(|seq| format!("#{seq}")).collect::<Vec<_>>().join(", ")
    };
    html! {
        ul class={ "statements " (class) } {
            @for statement in statements {
                @let depth = statement.indent_level.min(MAX_INDENT_DEPTH);
                li class={ "depth-" (depth) } title={ "Journal entries: " (rows(statement)) } {
                    @if let Some(at_ms) = statement.at_ms { (components::render_time(at_ms)) " " }
                    @let starts_sentence = statement.indent_level == 0 && statement.at_ms.is_none();
                    @let text = &statement.text;
                    @let text = if starts_sentence { components::capitalize(text) } else { text.clone() };
                    span {
                        @if class == ACTIONS_CLASS {
                            (components::render_operator_step(&DisplayText::instruction(text)))
                        } @else {
                            @let step = StepText { text, commands: statement.commands.clone() };
                            (components::render_operator_step(&DisplayText::from_step(step)))
                        }
                    }
                }
            }
        }
    }
}

/// Renders the page that lists a cluster's incidents.
pub(in super::super) fn render_incident_list_page(
    cluster: &MonitoredClusterInfo,
    mode: OperatingMode,
    cluster_summaries: &[ClusterSummary],
    timestamps: PageTimestamps,
    incidents: &[IncidentSummary],
) -> String {
    let main = html! {
        h1.title { "Incidents in " (cluster.name) }
        section.card {
            @if incidents.is_empty() { p { "The journal has no incidents." } } @else {
                (incident_table(&Vec::from_iter(incidents.iter().take(MAX_LISTED_INCIDENTS))))
            }
            @if incidents.len() > MAX_LISTED_INCIDENTS { p.quiet { "Older incidents are not listed." } }
        }
    };
    let title = format!("incidents in {}", cluster.name);
    layout::render_page(&title, cluster_summaries, Some((cluster, mode)), timestamps, None, &main)
}

fn incident_table(incidents: &[&IncidentSummary]) -> Markup {
    html! {
        table.incidents {
            thead { tr { @for heading in INCIDENT_LIST_HEADINGS { th scope="col" { (heading) } } } }
            tbody {
                @for incident in incidents {
                    @let [id, cells @ ..] = incident.cells();
                    tr {
                        th scope="row" { a href=(urls::incident_url(&incident.cluster, &id)) { (id) } }
                        @for cell in cells { td { (cell) } }
                    }
                }
            }
        }
    }
}
