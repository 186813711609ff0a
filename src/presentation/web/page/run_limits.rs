//! The playbook rate limits: a gauge for each time window that contains runs. `defib explain --playbook NAME` also
//! shows the unused limits.

use std::time::Duration;

use defib_engine::time::HumanDuration;
use maud::{Markup, html};

use super::{ClusterPageContext, auto_updated_collapsed_section, empty_section_placeholder};
use crate::api::RunLimitJson;
use crate::plural::pluralize;

pub(super) fn render_section(ctx: &ClusterPageContext<'_>) -> Markup {
    let used: Vec<&RunLimitJson> = ctx
        .state
        .run_limits
        .iter()
        .filter(|limit| limit.runs_in_window > 0 || limit.is_exhausted_until_acknowledged)
        .collect();
    if used.is_empty() {
        return empty_section_placeholder("limits");
    }
    let full = used.iter().filter(|limit| is_full(limit)).count();
    let reached = if full == 0 { "none".to_owned() } else { pluralize(full, "limit") };
    let summary = html! { "Repair rate limits " span.quiet { "(" (reached) " reached)" } };
    auto_updated_collapsed_section("limits", &summary, &html! { ul.gauges { @for limit in &used { (gauge(limit)) } } })
}

fn is_full(limit: &RunLimitJson) -> bool {
    limit.is_exhausted_until_acknowledged || limit.runs_in_window >= limit.max_runs
}

fn gauge(limit: &RunLimitJson) -> Markup {
    let full = is_full(limit);
    // If no run is allowed, the gauge is full, not empty.
    let (max, value) =
        if limit.max_runs == 0 { (1, 1) } else { (limit.max_runs, limit.runs_in_window.min(limit.max_runs)) };
    let note = if limit.is_exhausted_until_acknowledged {
        Some("! limit reached, blocked until an operator runs defib ack".to_owned())
    } else if let Some(ms) = limit.retry_after_ms {
        Some(format!("! limit reached, next run allowed in {}", HumanDuration(Duration::from_millis(ms))))
    } else if full {
        Some("! no runs allowed".to_owned())
    } else {
        None
    };
    html! {
        li class=(if full { "full" } else { "room" }) {
            code { (limit.playbook) } " (" b { (limit.scope) } ")"
            ": " (pluralize(limit.runs_in_window, "run"))
            " in the last " (HumanDuration(Duration::from_secs(limit.window_s))) " (limit " (limit.max_runs) ")"
            meter min="0" max=(max) value=(value) aria-label={ (limit.playbook) " " (limit.scope) ": runs used" } {}
            @if let Some(note) = note { span.lifts { (note) } }
        }
    }
}
