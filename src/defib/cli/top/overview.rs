//! The overview of a cluster: its state and duration, the impact, the cause, next steps, defib's next action, and the
//! nodes. Remaining room is filled with graphs, limits and events.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use defib_engine::time::HumanDuration;
use defib_presentation::api::{ClusterHeadline, ClusterStateJson, HealthLevel, RunLimitJson};
use defib_presentation::report::with_invocation;
use defib_system::wall_clock;

use super::nodes;
use super::watch::{TopEvent, TopState};
use super::widgets::{
    BADGE, BOLD, DIM, LABEL_WIDTH, PLAIN, StyledLine, concat_lines, fit_width, format_clock, framed, labeled_paragraph,
    large_digits, level_style, line, paragraph, side_by_side,
};
use crate::cli::recover::plan::daemon_notices;

/// Minimum rows for the cause and the next steps. With fewer, the whole view scrolls.
const MIN_TEXT_ROWS: usize = 6;
/// A box with one line.
const MIN_BOX_ROWS: usize = 3;
/// Per node.
const MAX_GRAPH_ROWS: usize = 3;
/// From this width on, limits are shown next to the events.
const WIDE_LAYOUT_WIDTH: usize = 120;
const LIMITS_WIDTH: usize = 60;
/// A longer duration has no large digits.
const MAX_LARGE_CLOCK: Duration = Duration::from_secs(100 * 3600);

/// The sections of a view. Only the middle one scrolls.
#[derive(Default)]
pub(super) struct ViewSections {
    pub(super) above: Vec<StyledLine>,
    pub(super) middle: Vec<StyledLine>,
    pub(super) below: Vec<StyledLine>,
}

/// The inputs for rendering one cluster in one frame.
pub(super) struct ClusterRenderer<'a> {
    pub(super) watch: &'a TopState,
    pub(super) state: &'a ClusterStateJson,
    /// The prefix for suggested `defib` commands.
    pub(super) command_prefix: &'a str,
    pub(super) now: Instant,
    pub(super) width: usize,
}

impl ClusterRenderer<'_> {
    /// Lays out the overview in `rows` rows.
    pub(super) fn overview(&self, rows: usize) -> ViewSections {
        let above = self.banner();
        let mut below = self.activity();
        let nodes = self.state.nodes.len().max(1);
        let mut middle = self.fitting_diagnosis(rows.saturating_sub(above.len() + below.len() + nodes + 2));
        let mut spare = rows.saturating_sub(above.len() + middle.len() + below.len() + nodes + 2);
        let show_graphs = spare >= nodes + 2;
        below.extend(nodes::node_table(self.watch, self.state, !show_graphs, self.width));
        if show_graphs {
            let graph_rows = (spare.saturating_sub(2) / 2 / nodes).clamp(1, MAX_GRAPH_ROWS);
            below.extend(nodes::metric_graphs(self.watch, self.state, graph_rows, self.width));
            spare -= graph_rows * nodes + 2;
        }
        if spare >= MIN_BOX_ROWS {
            below.extend(self.recent_events(spare - 2));
        }
        if rows < above.len() + middle.len().min(MIN_TEXT_ROWS) + below.len() {
            middle.append(&mut below);
        }
        ViewSections { above, middle, below }
    }

    /// Renders the state and its summary, next to the duration in large digits.
    fn banner(&self) -> Vec<StyledLine> {
        let (level, title, sentence) = self.state.headline.summary();
        let duration = self.watch.state_duration(self.state, self.now);
        let urgent = level.urgency() >= HealthLevel::Degraded.urgency() && self.width >= 72;
        let digits = match duration {
            Some(duration) if urgent && duration < MAX_LARGE_CLOCK => {
                large_digits(&format_clock(duration), level_style(level))
            }
            _ => Vec::new(),
        };
        let width = self.width - digits.first().map_or(0, StyledLine::width);
        let first = concat_lines([
            line(" ", PLAIN),
            line(format!(" {} {} ", level.symbol(), title.to_uppercase()), BADGE.patch(level_style(level))),
            line(format!(" {}", self.state.cluster), BOLD),
            line(duration.map(|duration| format!(" for {}", format_seconds(duration))).unwrap_or_default(), BOLD),
        ]);
        let sentence =
            paragraph(&with_invocation(sentence, self.command_prefix), if urgent { BOLD } else { PLAIN }, width - 1);
        side_by_side([vec![first], side_by_side(Vec::new(), 1, sentence)].concat(), width, digits)
    }

    fn labeled_text(&self, label: &str, text: &str) -> Vec<StyledLine> {
        labeled_paragraph(label, &with_invocation(text, self.command_prefix), PLAIN, self.width)
    }

    /// Renders the diagnosis with the longest form of the cause that fits in `rows` rows, or else the shortest.
    fn fitting_diagnosis(&self, rows: usize) -> Vec<StyledLine> {
        let forms = self.state.cause_forms();
        let fitting = forms.iter().map(|cause| self.diagnosis(cause)).find(|lines| lines.len() <= rows);
        fitting.unwrap_or_else(|| self.diagnosis(forms.last().map_or(&[], Vec::as_slice)))
    }

    /// Renders the impact, the paragraphs of the `cause` and, directly below them, the next steps.
    fn diagnosis(&self, cause: &[String]) -> Vec<StyledLine> {
        let ClusterHeadline { state, affected, recent_changes, other_problems, next_steps, owner, runbook, .. } =
            &self.state.headline;
        let mut lines = Vec::new();
        lines.extend(affected.iter().flat_map(|text| self.labeled_text("affects", text)));
        for (index, text) in cause.iter().enumerate() {
            lines.extend(self.labeled_text(if index == 0 { "why" } else { "" }, text));
        }
        for (index, step) in next_steps.iter().enumerate() {
            let label = concat_lines([
                line(if index == 0 { " you " } else { "     " }, DIM),
                line(format!("{:>2}.", index + 1), BOLD),
            ]);
            lines.extend(side_by_side(
                vec![label],
                LABEL_WIDTH,
                paragraph(&with_invocation(step, self.command_prefix), PLAIN, self.width - LABEL_WIDTH),
            ));
        }
        lines.extend(other_problems.iter().flat_map(|text| self.labeled_text("also", text)));
        lines.extend(recent_changes.iter().flat_map(|text| self.labeled_text("changed", text)));
        if *state != HealthLevel::Healthy {
            if let Some(text) = owner {
                lines.extend(self.labeled_text("owner", text));
            }
            if let Some(text) = runbook {
                lines.extend(self.labeled_text("runbook", text));
            }
        }
        lines
    }

    /// Renders defib's next action, what blocks it, and the most used limit.
    fn activity(&self) -> Vec<StyledLine> {
        let mut lines = self.labeled_text("defib", &self.state.headline.activity);
        // A proposal is shown once.
        let proposal = self
            .state
            .proposal
            .clone()
            .filter(|proposal| !self.state.headline.activity.contains(&proposal.approve_command));
        for notice in daemon_notices(&ClusterStateJson { proposal, ..self.state.clone() }) {
            let notice = paragraph(
                &with_invocation(notice.trim_start(), self.command_prefix),
                level_style(HealthLevel::Risk),
                self.width - 1,
            );
            lines.extend(side_by_side(Vec::new(), 1, notice));
        }
        let limits = self.limit_gauges();
        if let Some(first) = limits.first() {
            let more = if limits.len() > 1 { format!("  +{} more in view 2", limits.len() - 1) } else { String::new() };
            lines.push(fit_width(
                concat_lines([fit_width(line(" limits", DIM), LABEL_WIDTH), first.clone(), line(more, DIM)]),
                self.width,
            ));
        }
        lines
    }

    /// Returns a gauge for each limit in use, fullest first.
    pub(super) fn limit_gauges(&self) -> Vec<StyledLine> {
        let mut used: Vec<&RunLimitJson> =
            self.state.limits.iter().filter(|limit| limit.used > 0 || limit.exhausted).collect();
        used.sort_by_key(|limit| {
            Reverse((limit.exhausted, u64::from(limit.used) * 100 / u64::from(limit.max_runs.max(1))))
        });
        used.into_iter().map(limit_gauge).collect()
    }

    /// The cluster's events and defib's own, the newest first.
    pub(super) fn events(&self) -> impl Iterator<Item = &TopEvent> {
        self.watch.events.iter().rev().filter(|event| event.cluster.is_empty() || event.cluster == self.state.cluster)
    }

    /// Renders the newest events in `rows` rows, next to the limits on a wide screen.
    fn recent_events(&self, rows: usize) -> Vec<StyledLine> {
        let panel = |title: &str, mut lines: Vec<StyledLine>, width: usize| {
            lines.resize(rows, StyledLine::default());
            framed(line(title, BOLD), lines, StyledLine::default(), width)
        };
        let event_line = |event: &TopEvent| concat_lines([event_prefix(event), line(&event.line.text, PLAIN)]);
        let events = self.events().take(rows).map(event_line).collect();
        let limits = self.limit_gauges();
        if self.width < WIDE_LAYOUT_WIDTH || limits.is_empty() {
            return panel("events", events, self.width);
        }
        let left = self.width - LIMITS_WIDTH;
        side_by_side(panel("events", events, left), left, panel("limits", limits, LIMITS_WIDTH))
    }
}

/// The time and the kind of an event.
pub(super) fn event_prefix(event: &TopEvent) -> StyledLine {
    concat_lines([
        line(format!("{} ", wall_clock::format_time(event.at_ms)), DIM),
        line(format!("{:<9} ", event.line.label), BOLD),
    ])
}

/// Formats a duration of whole seconds.
pub(super) fn format_seconds(duration: Duration) -> String {
    if duration.is_zero() { "0s".to_owned() } else { HumanDuration(duration).to_string() }
}

/// `■■□□ restart-kubelet cp1 1 of 2 in 1h`.
fn limit_gauge(limit: &RunLimitJson) -> StyledLine {
    const CELLS: u32 = 4;
    let RunLimitJson { playbook, scope, used, max_runs, window_s, room_in_ms, exhausted } = limit;
    let full = *exhausted || used >= max_runs;
    let filled = if full { CELLS } else { (used.saturating_mul(CELLS) / max_runs).max(1) };
    let bar: String = (0..CELLS).map(|cell| if cell < filled { '■' } else { '□' }).collect();
    let usage = match room_in_ms {
        _ if *exhausted => "exhausted until acknowledged".to_owned(),
        Some(ms) => format!("next run allowed in {}", format_seconds(Duration::from_secs(ms / 1000))),
        None => format!("{used} of {max_runs} in {}", HumanDuration(Duration::from_secs(*window_s))),
    };
    concat_lines([
        line(bar, if full { level_style(HealthLevel::Risk) } else { PLAIN }),
        line(format!(" {playbook} {scope}: {usage}"), PLAIN),
    ])
}
