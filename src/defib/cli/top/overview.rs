//! The overview of a cluster: its state and duration, the impact, the cause, next steps, defib's next action, and the
//! nodes. Remaining room is filled with graphs, limits and events.
//!
//! This is a view of `defib top`. A *limit* is the rate limit on the runs of a playbook.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use defib_engine::time::HumanDuration;
use defib_presentation::api::{ClusterHeadline, ClusterStateJson, HealthLevel, RunLimitJson};
use defib_presentation::report::substitute_cli_invocation;
use defib_system::wall_clock;

use super::daemon_data::{TopDaemonData, TopEvent};
use super::node_view;
use super::widgets::{
    BOLD, BOLD_REVERSED_STYLE, DIM, LABEL_WIDTH, PLAIN_STYLE, StyledLine, concat_lines, draw_box, format_stopwatch,
    health_level_style, indent, labeled_paragraph, pad_or_truncate, render_large_digits, side_by_side, styled_line,
    wrap_paragraph,
};
use crate::cli::recover::plan_display::render_daemon_notices;

/// Minimum rows for the cause and the next steps. With fewer, the whole view scrolls.
const MIN_TEXT_ROWS: usize = 6;
/// The top and bottom border of a box.
const BORDER_ROWS: usize = 2;
const MAX_GRAPH_ROWS_PER_NODE: usize = 3;
/// The minimum width at which rate limits are shown next to the events.
const WIDE_LAYOUT_WIDTH: usize = 120;
const RATE_LIMIT_PANEL_WIDTH: usize = 60;
const MIN_WIDTH_FOR_LARGE_DIGITS: usize = 72;
/// Longer durations are not shown in large digits.
const MAX_LARGE_DIGITS_DURATION: Duration = Duration::from_secs(100 * 3600);

/// The sections of a view. Only the middle one scrolls.
#[derive(Default)]
pub(super) struct ViewSections {
    pub(super) fixed_top: Vec<StyledLine>,
    pub(super) scrollable_middle: Vec<StyledLine>,
    pub(super) fixed_bottom: Vec<StyledLine>,
}

/// The inputs for rendering one cluster in one frame.
pub(super) struct ClusterRenderer<'a> {
    pub(super) daemon_data: &'a TopDaemonData,
    pub(super) cluster_state: &'a ClusterStateJson,
    /// The prefix for suggested `defib` commands.
    pub(super) command_prefix: &'a str,
    pub(super) now: Instant,
    pub(super) width: usize,
}

impl ClusterRenderer<'_> {
    /// Lays out the overview in `rows` rows.
    pub(super) fn render_overview(&self, rows: usize) -> ViewSections {
        let fixed_top = self.banner();
        let mut fixed_bottom = self.render_defib_activity();
        let node_count = self.cluster_state.nodes.len().max(1);
        let mut middle = self
            .fitting_diagnosis(rows.saturating_sub(fixed_top.len() + fixed_bottom.len() + node_count + BORDER_ROWS));
        let mut spare_rows =
            rows.saturating_sub(fixed_top.len() + middle.len() + fixed_bottom.len() + node_count + BORDER_ROWS);
        let show_graphs = spare_rows >= node_count + BORDER_ROWS;
        fixed_bottom.extend(node_view::render_node_table(
            self.daemon_data,
            self.cluster_state,
            !show_graphs,
            self.width,
        ));
        if show_graphs {
            // The graphs take at most half of the spare rows, and the events take the rest.
            let graph_rows =
                (spare_rows.saturating_sub(BORDER_ROWS) / 2 / node_count).clamp(1, MAX_GRAPH_ROWS_PER_NODE);
            fixed_bottom.extend(node_view::render_metric_graphs(
                self.daemon_data,
                self.cluster_state,
                graph_rows,
                self.width,
            ));
            spare_rows -= graph_rows * node_count + BORDER_ROWS;
        }
        if spare_rows > BORDER_ROWS {
            fixed_bottom.extend(self.recent_events(spare_rows - BORDER_ROWS));
        }
        if rows < fixed_top.len() + middle.len().min(MIN_TEXT_ROWS) + fixed_bottom.len() {
            middle.append(&mut fixed_bottom);
        }
        ViewSections { fixed_top, scrollable_middle: middle, fixed_bottom }
    }

    /// Renders the state and its summary, next to the duration in large digits.
    fn banner(&self) -> Vec<StyledLine> {
        let (level, title, sentence) = self.cluster_state.headline.level_title_and_sentence();
        let duration = self.daemon_data.time_in_current_state(self.cluster_state, self.now);
        let urgent =
            level.urgency_rank() >= HealthLevel::Degraded.urgency_rank() && self.width >= MIN_WIDTH_FOR_LARGE_DIGITS;
        let digits = match duration {
            Some(duration) if urgent && duration < MAX_LARGE_DIGITS_DURATION => {
                render_large_digits(&format_stopwatch(duration), health_level_style(level))
            }
            _ => Vec::new(),
        };
        let width = self.width - digits.first().map_or(0, StyledLine::width);
        let first = concat_lines([
            styled_line(" ", PLAIN_STYLE),
            styled_line(
                format!(" {} {} ", level.symbol(), title.to_uppercase()),
                BOLD_REVERSED_STYLE.patch(health_level_style(level)),
            ),
            styled_line(format!(" {}", self.cluster_state.cluster), BOLD),
            styled_line(
                duration.map(|duration| format!(" (for {})", format_seconds(duration))).unwrap_or_default(),
                BOLD,
            ),
        ]);
        let sentence = wrap_paragraph(
            &substitute_cli_invocation(sentence, self.command_prefix),
            if urgent { BOLD } else { PLAIN_STYLE },
            width - 1,
        );
        side_by_side([vec![first], indent(1, sentence)].concat(), width, digits)
    }

    fn labeled_text(&self, label: &str, text: &str) -> Vec<StyledLine> {
        labeled_paragraph(label, &substitute_cli_invocation(text, self.command_prefix), PLAIN_STYLE, self.width)
    }

    /// Renders the diagnosis with the longest form of the cause that fits in `rows` rows, or else the shortest.
    fn fitting_diagnosis(&self, rows: usize) -> Vec<StyledLine> {
        let forms = self.cluster_state.cause_texts_longest_first();
        let fitting = forms.iter().map(|cause| self.diagnosis(cause)).find(|lines| lines.len() <= rows);
        fitting.unwrap_or_else(|| self.diagnosis(forms.last().map_or(&[], Vec::as_slice)))
    }

    /// Renders the impact, the paragraphs of the `cause` and, directly below them, the next steps.
    fn diagnosis(&self, cause: &[String]) -> Vec<StyledLine> {
        let ClusterHeadline {
            health_level,
            impact,
            log_quotes,
            process_exit,
            differences,
            other_problems,
            next_steps,
            owner_contact,
            runbook,
            ..
        } = &self.cluster_state.headline;
        let mut lines = Vec::new();
        lines.extend(impact.iter().flat_map(|text| self.labeled_text("impact", &text.to_string())));
        for (index, text) in cause.iter().enumerate() {
            lines.extend(self.labeled_text(if index == 0 { "why" } else { "" }, text));
        }
        for (index, step) in next_steps.iter().enumerate() {
            let label = concat_lines([
                styled_line(if index == 0 { " next" } else { "     " }, DIM),
                styled_line(format!("{:>2}.", index + 1), BOLD),
            ]);
            lines.extend(side_by_side(
                vec![label],
                LABEL_WIDTH,
                wrap_paragraph(
                    &substitute_cli_invocation(&step.to_string(), self.command_prefix),
                    PLAIN_STYLE,
                    self.width - LABEL_WIDTH,
                ),
            ));
        }
        lines.extend(other_problems.iter().flat_map(|text| self.labeled_text("also", text)));
        lines.extend(process_exit.iter().flat_map(|exit| self.labeled_text("exit", &exit.text)));
        lines.extend(log_quotes.iter().flat_map(|text| self.labeled_text("log", text)));
        lines.extend(differences.iter().flat_map(|text| self.labeled_text("context", text)));
        let recent_changes = self.cluster_state.headline.recent_changes_unless_shown();
        lines.extend(recent_changes.iter().flat_map(|text| self.labeled_text("change", text)));
        if *health_level != HealthLevel::Healthy {
            if let Some(text) = owner_contact {
                lines.extend(self.labeled_text("owner", text));
            }
            if let Some(text) = runbook {
                lines.extend(self.labeled_text("runbook", text));
            }
        }
        lines
    }

    /// Renders defib's next action, what blocks it, and the most used limit.
    fn render_defib_activity(&self) -> Vec<StyledLine> {
        let mut lines = self.labeled_text("defib", &self.cluster_state.activity_text_below_next_steps());
        let proposal = self.cluster_state.proposed_run.clone().filter(|_| !self.cluster_state.is_approval_first_step());
        for notice in render_daemon_notices(&ClusterStateJson { proposed_run: proposal, ..self.cluster_state.clone() })
        {
            let notice = wrap_paragraph(
                &substitute_cli_invocation(notice.trim_start(), self.command_prefix),
                health_level_style(HealthLevel::Risk),
                self.width - 1,
            );
            lines.extend(indent(1, notice));
        }
        let limits = self.render_rate_limit_gauges();
        if let Some(first) = limits.first() {
            let more = if limits.len() > 1 { format!("  +{} more (press 2)", limits.len() - 1) } else { String::new() };
            lines.push(pad_or_truncate(
                concat_lines([
                    pad_or_truncate(styled_line(" limits", DIM), LABEL_WIDTH),
                    first.clone(),
                    styled_line(more, DIM),
                ]),
                self.width,
            ));
        }
        lines
    }

    /// Returns a gauge for each limit in use, fullest first.
    pub(super) fn render_rate_limit_gauges(&self) -> Vec<StyledLine> {
        let mut used: Vec<&RunLimitJson> = self
            .cluster_state
            .run_limits
            .iter()
            .filter(|limit| limit.runs_in_window > 0 || limit.is_exhausted_until_acknowledged)
            .collect();
        used.sort_by_key(|limit| {
            Reverse((
                limit.is_exhausted_until_acknowledged,
                u64::from(limit.runs_in_window) * 100 / u64::from(limit.max_runs.max(1)),
            ))
        });
        used.into_iter().map(limit_gauge).collect()
    }

    /// The cluster's events and defib's own, the newest first.
    pub(super) fn events_newest_first(&self) -> impl Iterator<Item = &TopEvent> {
        self.daemon_data
            .events
            .iter()
            .rev()
            .filter(|event| event.cluster.is_empty() || event.cluster == self.cluster_state.cluster)
    }

    /// Renders the newest events in `rows` rows, next to the limits on a wide screen.
    fn recent_events(&self, rows: usize) -> Vec<StyledLine> {
        let panel = |title: &str, mut lines: Vec<StyledLine>, width: usize| {
            lines.resize(rows, StyledLine::default());
            draw_box(styled_line(title, BOLD), lines, StyledLine::default(), width)
        };
        let event_line =
            |event: &TopEvent| concat_lines([event_time_and_kind(event), styled_line(&event.line.text, PLAIN_STYLE)]);
        let events = self.events_newest_first().take(rows).map(event_line).collect();
        let limits = self.render_rate_limit_gauges();
        if self.width < WIDE_LAYOUT_WIDTH || limits.is_empty() {
            return panel("events", events, self.width);
        }
        let left = self.width - RATE_LIMIT_PANEL_WIDTH;
        side_by_side(panel("events", events, left), left, panel("limits", limits, RATE_LIMIT_PANEL_WIDTH))
    }
}

/// The time and the kind of an event.
pub(super) fn event_time_and_kind(event: &TopEvent) -> StyledLine {
    concat_lines([
        styled_line(format!("{} ", wall_clock::format_utc_time_of_day(event.at_ms)), DIM),
        styled_line(format!("{:<9} ", event.line.label), BOLD),
    ])
}

/// Formats a duration of whole seconds.
pub(super) fn format_seconds(duration: Duration) -> String {
    if duration.is_zero() { "0s".to_owned() } else { HumanDuration(duration).to_string() }
}

/// `■■□□ restart-kubelet cp1 1 of 2 in 1h`.
fn limit_gauge(limit: &RunLimitJson) -> StyledLine {
    const CELLS: u32 = 4;
    let RunLimitJson {
        playbook,
        scope,
        runs_in_window: used,
        max_runs,
        window_s,
        retry_after_ms,
        is_exhausted_until_acknowledged: exhausted,
    } = limit;
    let full = *exhausted || used >= max_runs;
    let filled = if full { CELLS } else { (used.saturating_mul(CELLS) / max_runs).max(1) };
    let bar: String = (0..CELLS).map(|cell| if cell < filled { '■' } else { '□' }).collect();
    let usage = if *exhausted {
        "limit reached; needs `defib ack`".to_owned()
    } else if let Some(ms) = retry_after_ms {
        format!("next run allowed in {}", format_seconds(Duration::from_secs(ms / 1000)))
    } else {
        format!("{used} of {max_runs} in {}", HumanDuration(Duration::from_secs(*window_s)))
    };
    concat_lines([
        styled_line(bar, if full { health_level_style(HealthLevel::Risk) } else { PLAIN_STYLE }),
        styled_line(format!(" {playbook} {scope}: {usage}"), PLAIN_STYLE),
    ])
}
