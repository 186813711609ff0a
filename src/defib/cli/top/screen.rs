//! The whole screen: a header that says whether the data is live, one view, and a key bar.

use std::time::Instant;

use defib_presentation::api::{ClusterStateJson, HealthLevel};
use defib_presentation::report::{status_screen, substitute_cli_invocation};
use defib_system::wall_clock;
use ratatui_core::buffer::Buffer;
use ratatui_core::style::Color;

use super::daemon_data::{TopDaemonData, TopEvent};
use super::key_bindings::KeyAction;
use super::overview::{ClusterRenderer, ViewSections, event_time_and_kind, format_seconds};
use super::widgets::{
    BOLD, BOLD_REVERSED_STYLE, DIM, PLAIN_STYLE, StyledLine, align_left_and_right, color_by_status_symbol,
    concat_lines, health_level_from_leading_symbol, health_level_style, indent, pad_or_truncate, side_by_side,
    styled_line, wrap_paragraph,
};
use crate::cli::recover::plan_display::render_daemon_notices;

/// On a smaller screen only the states are shown.
const MIN_SCREEN_WIDTH: usize = 40;
const MIN_SCREEN_HEIGHT: usize = 10;
const HELP_KEYS_WIDTH: usize = 12;
const EVENT_TIME_AND_KIND_WIDTH: usize = 20;

/// What the middle of the screen shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TopView {
    Overview,
    Findings,
    Events,
    Clusters,
    Help,
}

/// Each view with its key and its name.
const VIEWS: [(TopView, &str, &str); 5] = [
    (TopView::Overview, "1", "status"),
    (TopView::Findings, "2", "findings"),
    (TopView::Events, "3", "events"),
    (TopView::Clusters, "4", "clusters"),
    (TopView::Help, "?", "help"),
];

const HELP: [(&str, &str); 12] = [
    ("1  Esc", "status: root cause, next steps, defib's plan and nodes"),
    ("2", "all findings with their causes, and rate limit usage"),
    ("3", "events (findings, decisions and actions), newest first"),
    ("4", "all clusters, worst first; Enter opens the selected cluster"),
    ("Tab", "next view"),
    ("↑ ↓  k j", "scroll (also PgUp, PgDn, Home and End)"),
    ("← →  h l", "switch cluster (default: the cluster in the worst state)"),
    ("q  Ctrl-C", "quit; a daemon keeps running"),
    ("", ""),
    ("symbols", "✗ outage   ▼ degraded   ! at risk   ? unknown   ✓ healthy"),
    ("▁▂▄▆█", "one bar per sample since top started; · means no data"),
    ("", ""),
];

const DAEMON_HELP: [(&str, &str); 4] = [
    ("actions", "This screen is read-only. Use another terminal:"),
    ("", "`defib recover` shows a plan and asks for confirmation"),
    ("", "`defib pause --reason \"manual repair\"` pauses automatic repairs"),
    ("", "`defib explain` shows what blocks each playbook"),
];

const NO_DAEMON_HELP: [(&str, &str); 2] = [
    ("no daemon", "This screen is read-only, and monitoring stops when you quit."),
    ("", "`defib init --no-talos` writes defib.yaml for the daemon"),
];

/// UI state: the selected view, cluster and scroll position.
pub(super) struct TopScreen {
    /// The prefix for suggested `defib` commands.
    command_prefix: String,
    /// The end of the help view.
    command_help: &'static [(&'static str, &'static str)],
    /// Sentences below the header.
    notes: Vec<String>,
    view: TopView,
    /// `None` follows the cluster in the worst state.
    cluster: Option<String>,
    scroll_offset: usize,
}

impl TopScreen {
    pub(super) fn new(command_prefix: String, cluster: Option<String>) -> TopScreen {
        TopScreen {
            command_prefix,
            command_help: &DAEMON_HELP,
            notes: Vec::new(),
            view: TopView::Overview,
            cluster,
            scroll_offset: 0,
        }
    }

    /// Creates the screen for a discovered cluster. `notes` say what defib cannot see.
    pub(super) fn without_daemon(command_prefix: String, notes: Vec<String>) -> TopScreen {
        TopScreen { command_help: &NO_DAEMON_HELP, notes, ..TopScreen::new(command_prefix, None) }
    }

    pub(super) fn handle_key(&mut self, key: KeyAction, daemon_data: &TopDaemonData) {
        match key {
            KeyAction::SwitchCluster(delta) => self.move_selection(delta, daemon_data),
            KeyAction::Scroll(delta) if self.view == TopView::Clusters => self.move_selection(delta, daemon_data),
            KeyAction::Scroll(delta) => self.scroll_offset = self.scroll_offset.saturating_add_signed(delta),
            KeyAction::ShowView(view) => self.show_view(view),
            KeyAction::ShowNextView => {
                let next = VIEWS.iter().skip_while(|(view, ..)| *view != self.view).nth(1);
                self.show_view(next.map_or(TopView::Overview, |(view, ..)| *view));
            }
            KeyAction::Quit | KeyAction::Suspend | KeyAction::Redraw => {}
        }
    }

    fn show_view(&mut self, view: TopView) {
        self.view = view;
        self.scroll_offset = 0;
    }

    fn move_selection(&mut self, delta: isize, daemon_data: &TopDaemonData) {
        let index = self
            .selected_index(daemon_data)
            .saturating_add_signed(delta)
            .min(daemon_data.cluster_states.len().saturating_sub(1));
        if let Some(state) = daemon_data.cluster_states.get(index) {
            self.cluster = Some(state.cluster.clone());
            self.scroll_offset = 0;
        }
    }

    fn selected_index(&self, daemon_data: &TopDaemonData) -> usize {
        daemon_data.cluster_states.iter().position(|state| Some(&state.cluster) == self.cluster.as_ref()).unwrap_or(0)
    }

    pub(super) fn draw(&mut self, daemon_data: &TopDaemonData, now: Instant, buffer: &mut Buffer) {
        let area = buffer.area;
        let lines = self.render(daemon_data, now, area.width.into(), area.height.into());
        for (y, line) in (0..area.height).zip(&lines) {
            buffer.set_line(0, y, line, area.width);
        }
    }

    fn render(&mut self, daemon_data: &TopDaemonData, now: Instant, width: usize, height: usize) -> Vec<StyledLine> {
        let state = daemon_data.cluster_states.get(self.selected_index(daemon_data));
        let stale_reason = daemon_data.stale_reason(now);
        if width < MIN_SCREEN_WIDTH || height < MIN_SCREEN_HEIGHT {
            let mut lines = Vec::new();
            if stale_reason.is_some() {
                lines.push(styled_line("STALE", BOLD_REVERSED_STYLE.fg(Color::Red)));
            }
            if state.is_some_and(|state| state.simulated) {
                lines.push(styled_line("SIMULATION", BOLD_REVERSED_STYLE));
            }
            for state in &daemon_data.cluster_states {
                lines.push(concat_lines([state_label(state), styled_line(format!(" {}", state.cluster), BOLD)]));
            }
            lines.push(styled_line("Too small. Press q to quit", DIM));
            return lines;
        }
        let mut lines = vec![header_line(daemon_data, state, now, width)];
        if let Some(reason) = &stale_reason {
            lines.extend(indent(
                1,
                wrap_paragraph(&substitute_cli_invocation(reason, &self.command_prefix), BOLD, width - 1),
            ));
        }
        let notes = self.notes.iter().flat_map(|note| wrap_paragraph(note, DIM, width - 1));
        lines.extend(indent(1, notes.take(height / 6).collect()));
        let rows = (height - 1).saturating_sub(lines.len());
        let sections = self.view_sections(daemon_data, state, now, width, rows);
        let mut view = self.scroll(sections, rows, width);
        // Dim stale data, so that it is not mistaken for the current state.
        if stale_reason.is_some() && self.view != TopView::Help {
            view.iter_mut().flat_map(|line| &mut line.spans).for_each(|span| span.style = DIM);
        }
        lines.extend(view);
        lines.resize(height - 1, StyledLine::default());
        lines.push(self.key_bar(daemon_data.cluster_states.len() > 1, width));
        lines
    }

    fn view_sections(
        &mut self,
        daemon_data: &TopDaemonData,
        state: Option<&ClusterStateJson>,
        now: Instant,
        width: usize,
        rows: usize,
    ) -> ViewSections {
        let renderer = state.map(|state| ClusterRenderer {
            daemon_data,
            cluster_state: state,
            command_prefix: &self.command_prefix,
            now,
            width,
        });
        let middle = match (self.view, renderer) {
            (TopView::Help, _) => {
                let row = |(keys, text): &(&str, &str)| {
                    side_by_side(
                        vec![styled_line(format!(" {keys}"), BOLD)],
                        HELP_KEYS_WIDTH,
                        wrap_paragraph(
                            &substitute_cli_invocation(text, &self.command_prefix),
                            PLAIN_STYLE,
                            width - HELP_KEYS_WIDTH,
                        ),
                    )
                };
                HELP.iter().chain(self.command_help).flat_map(row).collect()
            }
            (_, None) => Vec::new(),
            (TopView::Overview, Some(renderer)) => return renderer.render_overview(rows),
            (TopView::Findings, Some(renderer)) => findings_view(&renderer),
            (TopView::Events, Some(renderer)) => {
                let event_lines = |event: &TopEvent| {
                    side_by_side(
                        vec![event_time_and_kind(event)],
                        EVENT_TIME_AND_KIND_WIDTH,
                        wrap_paragraph(&event.line.text, PLAIN_STYLE, width - EVENT_TIME_AND_KIND_WIDTH - 1),
                    )
                };
                indent(1, renderer.events_newest_first().flat_map(event_lines).collect())
            }
            (TopView::Clusters, Some(_)) => {
                // Keep the selected row visible, between the title row and the scroll hint.
                self.scroll_offset = (self.selected_index(daemon_data) + 3).saturating_sub(rows);
                return clusters_view(daemon_data, self.selected_index(daemon_data), now, width);
            }
        };
        ViewSections { scrollable_middle: middle, ..ViewSections::default() }
    }

    /// Fits a view into `rows` rows. If the middle section overflows, its last row shows how many lines are hidden.
    fn scroll(
        &mut self,
        ViewSections { fixed_top, scrollable_middle: mut middle, fixed_bottom }: ViewSections,
        rows: usize,
        width: usize,
    ) -> Vec<StyledLine> {
        let room = rows.saturating_sub(fixed_top.len() + fixed_bottom.len());
        if middle.len() <= room {
            self.scroll_offset = 0;
        } else {
            let shown = room.saturating_sub(1);
            let hidden = middle.len() - shown;
            self.scroll_offset = self.scroll_offset.min(hidden);
            let hints = [("↑", self.scroll_offset), ("↓", hidden - self.scroll_offset)];
            let hints =
                hints.iter().filter(|(_, count)| *count > 0).map(|(arrow, count)| format!(" {arrow} {count} more "));
            let more = align_left_and_right(
                StyledLine::default(),
                styled_line(hints.collect::<String>(), BOLD_REVERSED_STYLE),
                width - 1,
            );
            middle = middle.into_iter().skip(self.scroll_offset).take(shown).chain([more]).collect();
        }
        [fixed_top, middle, fixed_bottom].concat()
    }

    fn key_bar(&self, multi_cluster: bool, width: usize) -> StyledLine {
        let key = |key: &str, name: &str, selected: bool| {
            if selected {
                styled_line(format!(" {key} {name} "), BOLD_REVERSED_STYLE)
            } else {
                concat_lines([styled_line(format!(" {key}"), BOLD), styled_line(format!(" {name} "), DIM)])
            }
        };
        let views = concat_lines(VIEWS.iter().map(|(view, shortcut, name)| key(shortcut, name, *view == self.view)));
        let mut other_keys = Vec::new();
        if width >= 80 {
            other_keys.push(key("↑↓", "scroll", false));
            if multi_cluster {
                other_keys.push(key("←→", "cluster", false));
            }
        }
        other_keys.push(key("q", "quit", false));
        align_left_and_right(views, concat_lines(other_keys), width)
    }
}

/// `✗ Outage`.
fn state_label(state: &ClusterStateJson) -> StyledLine {
    let (level, title, _) = state.headline.level_title_and_sentence();
    color_by_status_symbol(&format!("{} {title}", level.symbol()))
}

/// Renders the header: the mode, a count of clusters per state, and whether the data is live.
fn header_line(
    daemon_data: &TopDaemonData,
    state: Option<&ClusterStateJson>,
    now: Instant,
    width: usize,
) -> StyledLine {
    let simulated = state.is_some_and(|state| state.simulated);
    let simulation_notice = if simulated { " SIMULATION " } else { "" };
    let state = match (state, daemon_data.stale_reason(now), daemon_data.data_age(now)) {
        (Some(state), None, _) => state,
        (_, _, Some(age)) => {
            let text = format!(" STALE: last updated {age} ago {simulation_notice}");
            return styled_line(format!("{text:<width$}"), BOLD_REVERSED_STYLE.fg(Color::Red));
        }
        _ => return styled_line(" no data", BOLD),
    };
    let mut left = vec![styled_line(" defib ", BOLD)];
    if simulated {
        left.push(styled_line(simulation_notice, BOLD_REVERSED_STYLE.fg(Color::Magenta)));
    }
    left.push(styled_line(
        format!(" {} ", defib_presentation::report::journal_record_line::describe_mode(&state.mode)),
        DIM,
    ));
    if daemon_data.cluster_states.len() > 1 {
        for level in HealthLevel::ALL.into_iter().rev() {
            let count = daemon_data.cluster_states.iter().filter(|state| state.headline.health_level == level).count();
            let text = format!("{} {count} {}", level.symbol(), level.display_name().to_lowercase());
            if count > 0 {
                left.push(concat_lines([
                    styled_line(" ", PLAIN_STYLE),
                    color_by_status_symbol(&text),
                    styled_line(" ", PLAIN_STYLE),
                ]));
            }
        }
    }
    let live = [
        styled_line(" ● ", health_level_style(HealthLevel::Healthy)),
        styled_line(
            format!("live {} ", wall_clock::format_utc_time_of_day(daemon_data.daemon_now_ms(state, now))),
            DIM,
        ),
    ];
    align_left_and_right(concat_lines(left), concat_lines(live), width)
}

/// Renders the findings as `defib explain` does, followed by the limits in use.
fn findings_view(renderer: &ClusterRenderer<'_>) -> Vec<StyledLine> {
    let style_line = |text: &String| {
        let heading = text.split([' ', ',']).next().is_some_and(|word| word.len() > 2 && word == word.to_uppercase());
        match health_level_from_leading_symbol(text) {
            Some(level) => styled_line(text, health_level_style(level)),
            None => styled_line(text, if heading { BOLD } else { PLAIN_STYLE }),
        }
    };
    let mut lines: Vec<StyledLine> = status_screen::render_explain_screen(
        renderer.cluster_state,
        &render_daemon_notices(renderer.cluster_state),
        renderer.command_prefix,
        usize::MAX,
    )
    .iter()
    .map(style_line)
    .collect();
    let limits = renderer.render_rate_limit_gauges();
    if !limits.is_empty() {
        lines.extend([StyledLine::default(), styled_line("RATE LIMIT USAGE", BOLD)]);
    }
    lines.extend(indent(2, limits));
    lines.into_iter().map(|line| pad_or_truncate(line, renderer.width)).collect()
}

/// A line for each cluster, with its duration and its cause.
fn clusters_view(daemon_data: &TopDaemonData, selected: usize, now: Instant, width: usize) -> ViewSections {
    let name_width = daemon_data
        .cluster_states
        .iter()
        .map(|state| state.cluster.chars().count())
        .max()
        .unwrap_or(0)
        .clamp(7, width / 4);
    let row = |mark: &str, [name, state, duration, cause]: [StyledLine; 4]| {
        let cells = [
            styled_line(mark, BOLD),
            pad_or_truncate(name, name_width),
            styled_line("  ", PLAIN_STYLE),
            pad_or_truncate(state, 12),
            pad_or_truncate(duration, 8),
            cause,
        ];
        pad_or_truncate(concat_lines(cells), width)
    };
    let cluster = |(index, state): (usize, &ClusterStateJson)| {
        let name = styled_line(&state.cluster, if index == selected { BOLD_REVERSED_STYLE } else { BOLD });
        let duration =
            styled_line(daemon_data.time_in_current_state(state, now).map(format_seconds).unwrap_or_default(), BOLD);
        // For a risk, the cause alone would not say what is at risk, so show the state description.
        let cause = match &state.headline.cause_description {
            Some(cause) if state.headline.health_level != HealthLevel::Risk => cause.to_string(),
            _ => state.headline.state_description.clone(),
        };
        let cause =
            styled_line(cause, if state.headline.health_level == HealthLevel::Healthy { DIM } else { PLAIN_STYLE });
        row(if index == selected { " > " } else { "   " }, [name, state_label(state), duration, cause])
    };
    let fixed_top = vec![row("   ", ["cluster", "state", "for", "root cause"].map(|title| styled_line(title, DIM)))];
    ViewSections {
        fixed_top,
        scrollable_middle: daemon_data.cluster_states.iter().enumerate().map(cluster).collect(),
        fixed_bottom: Vec::new(),
    }
}
