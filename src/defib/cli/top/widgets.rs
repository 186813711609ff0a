//! Widgets: text, boxes, sparklines and large digits, each rendered as a list of lines.
//!
//! Color marks only problems, and always accompanies a symbol or a word with the same meaning.

use std::collections::VecDeque;
use std::time::Duration;

use defib_engine::time::HumanDuration;
use defib_formats::sanitize::escape_invisible_chars;
use defib_presentation::api::HealthLevel;
use defib_presentation::report::wrap_words;
use ratatui_core::style::{Color, Modifier, Style};
use ratatui_core::text::Span;

use super::daemon_data::MetricSample;

pub(super) type StyledLine = ratatui_core::text::Line<'static>;

pub(super) const PLAIN_STYLE: Style = Style::new();
pub(super) const BOLD: Style = PLAIN_STYLE.add_modifier(Modifier::BOLD);
pub(super) const DIM: Style = PLAIN_STYLE.add_modifier(Modifier::DIM);
pub(super) const BOLD_REVERSED_STYLE: Style = BOLD.add_modifier(Modifier::REVERSED);
const COMMAND_STYLE: Style = BOLD.fg(Color::Cyan);
/// The column at which text starts after a label.
pub(super) const LABEL_WIDTH: usize = 9;
/// The sparkline's logarithmic range, starting at 1 ms. It is fixed, so that noise looks flat and nodes are comparable.
const SPARKLINE_DECADES: f64 = 3.0;
const BARS: [&str; 9] = [" ", "▁", "▂", "▃", "▄", "▅", "▆", "▇", "█"];
/// `0` to `9`, and `:`.
const LARGE_DIGITS: [[&str; 11]; 3] = [
    ["█▀█", "▀█ ", "▀▀█", "▀▀█", "█ █", "█▀▀", "█▀▀", "▀▀█", "█▀█", "█▀█", "▄"],
    ["█ █", " █ ", "█▀▀", " ▀█", "▀▀█", "▀▀█", "█▀█", "  █", "█▀█", "▀▀█", "▄"],
    ["▀▀▀", "▀▀▀", "▀▀▀", "▀▀▀", "  ▀", "▀▀▀", "▀▀▀", "  ▀", "▀▀▀", "▀▀▀", " "],
];

/// Creates a span with control characters escaped. All screen text must go through this function.
pub(super) fn span(text: impl AsRef<str>, style: Style) -> Span<'static> {
    Span::styled(escape_invisible_chars(text.as_ref()).replace(['\n', '\t'], " "), style)
}

pub(super) fn styled_line(text: impl AsRef<str>, style: Style) -> StyledLine {
    StyledLine::from(span(text, style))
}

pub(super) fn health_level_style(level: HealthLevel) -> Style {
    PLAIN_STYLE.fg(match level {
        HealthLevel::Healthy => Color::Green,
        HealthLevel::Unknown => Color::Cyan,
        HealthLevel::Risk | HealthLevel::Degraded => Color::Yellow,
        HealthLevel::Outage => Color::Red,
    })
}

/// Returns the level whose symbol is the first word of the text.
pub(super) fn health_level_from_leading_symbol(text: &str) -> Option<HealthLevel> {
    HealthLevel::ALL.into_iter().find(|level| text.split_whitespace().next() == Some(level.symbol()))
}

/// Colors text by its leading status symbol. For a healthy status only the symbol is colored.
pub(super) fn color_by_status_symbol(text: &str) -> StyledLine {
    match (health_level_from_leading_symbol(text), text.split_once(' ')) {
        (Some(HealthLevel::Healthy), Some((symbol, rest))) => StyledLine::from(vec![
            span(format!("{symbol} "), health_level_style(HealthLevel::Healthy)),
            span(rest, PLAIN_STYLE),
        ]),
        (Some(level), _) => styled_line(text, health_level_style(level)),
        (None, _) => styled_line(text, DIM),
    }
}

/// Pads or truncates (with `…`) a line to exactly `width`.
pub(super) fn pad_or_truncate(mut line: StyledLine, width: usize) -> StyledLine {
    if line.width() > width {
        let mut remaining = width.saturating_sub(1);
        for span in &mut line.spans {
            let mut text: String = span.content.chars().take(remaining).collect();
            while Span::raw(text.as_str()).width() > remaining {
                text.pop();
            }
            span.content = text.into();
            remaining -= span.width();
        }
        if width > 0 {
            line.spans.push(span("…", DIM));
        }
    }
    let padding = width.saturating_sub(line.width());
    line.push_span(" ".repeat(padding));
    line
}

pub(super) fn concat_lines(parts: impl IntoIterator<Item = StyledLine>) -> StyledLine {
    parts.into_iter().flat_map(|part| part.spans).collect()
}

/// Aligns one part to the left edge and one to the right.
pub(super) fn align_left_and_right(left: StyledLine, right: StyledLine, width: usize) -> StyledLine {
    concat_lines([pad_or_truncate(left, width.saturating_sub(right.width())), right])
}

pub(super) fn side_by_side(left: Vec<StyledLine>, left_width: usize, right: Vec<StyledLine>) -> Vec<StyledLine> {
    let rows = left.len().max(right.len());
    let mut left = left.into_iter();
    let mut right = right.into_iter();
    (0..rows)
        .map(|_| {
            concat_lines([
                pad_or_truncate(left.next().unwrap_or_default(), left_width),
                right.next().unwrap_or_default(),
            ])
        })
        .collect()
}

pub(super) fn indent(columns: usize, lines: Vec<StyledLine>) -> Vec<StyledLine> {
    side_by_side(Vec::new(), columns, lines)
}

/// Draws a box with a title and a footer in its borders. The content is four columns narrower than `width`.
pub(super) fn draw_box(title: StyledLine, lines: Vec<StyledLine>, footer: StyledLine, width: usize) -> Vec<StyledLine> {
    let inner = width.saturating_sub(4);
    let edge = |left: &str, label: StyledLine, right: &str| {
        let length = label.width().min(inner);
        let blank = if label.width() == 0 { "─" } else { " " };
        let rest = format!("{blank}{}{right}", "─".repeat(inner - length));
        concat_lines([
            styled_line(format!("{left}{blank}"), DIM),
            pad_or_truncate(label, length),
            styled_line(rest, DIM),
        ])
    };
    let inside = lines
        .into_iter()
        .map(|row| concat_lines([styled_line("│ ", DIM), pad_or_truncate(row, inner), styled_line(" │", DIM)]));
    [edge("╭", title, "╮")].into_iter().chain(inside).chain([edge("╰", footer, "╯")]).collect()
}

/// Wraps text to `width`. Commands are highlighted and lose their backticks, so that they can be copied.
pub(super) fn wrap_paragraph(text: &str, style: Style, width: usize) -> Vec<StyledLine> {
    let mut in_command = false;
    let mut styled = |text: String| {
        let mut spans = Vec::new();
        for (index, part) in text.split('`').enumerate() {
            in_command ^= index > 0;
            spans.push(span(part, if in_command { COMMAND_STYLE } else { style }));
        }
        StyledLine::from(spans)
    };
    wrap_words(&escape_invisible_chars(text), 0, width.saturating_sub(2).max(1)).into_iter().map(&mut styled).collect()
}

/// Renders a [`wrap_paragraph`] after a label.
pub(super) fn labeled_paragraph(label: &str, text: &str, style: Style, width: usize) -> Vec<StyledLine> {
    side_by_side(
        vec![styled_line(format!(" {label}"), DIM)],
        LABEL_WIDTH,
        wrap_paragraph(text, style, width.saturating_sub(LABEL_WIDTH)),
    )
}

/// Renders the newest samples as bars, `rows` high. An unknown sample is a dot. A gap remains above the highest bar, so
/// that it does not touch the sparkline above.
pub(super) fn sparkline(samples: &VecDeque<MetricSample>, width: usize, rows: usize) -> Vec<StyledLine> {
    let visible = || samples.iter().skip(samples.len().saturating_sub(width));
    let bar = |sample: &MetricSample, row: usize| {
        let Some(ms) = sample.latency_ms else { return span(if row == 0 { "·" } else { " " }, DIM) };
        let eighths =
            ((ms.max(1.0).log10() / SPARKLINE_DECADES * (rows * 8) as f64).ceil() as usize).clamp(1, rows * 8 - 1);
        let style = if sample.health_level >= HealthLevel::Risk {
            health_level_style(sample.health_level)
        } else {
            PLAIN_STYLE
        };
        span(BARS[eighths.saturating_sub(row * 8).min(8)], style)
    };
    let padding = span(" ".repeat(width.saturating_sub(samples.len())), PLAIN_STYLE);
    let row =
        |row| [padding.clone()].into_iter().chain(visible().map(|sample| bar(sample, row))).collect::<StyledLine>();
    (0..rows).rev().map(row).collect()
}

/// Formats milliseconds in at most five columns, for values below ten minutes.
pub(super) fn format_latency(ms: Option<f64>) -> String {
    match ms {
        None => "?".to_owned(),
        Some(ms @ ..9.95) => format!("{ms:.1}ms"),
        Some(ms @ ..999.5) => format!("{ms:.0}ms"),
        Some(ms) => {
            HumanDuration(Duration::try_from_secs_f64((ms / 1000.0).max(1.0)).unwrap_or(Duration::MAX)).to_string()
        }
    }
}

/// `1:04` or `2:01:04`.
pub(super) fn format_stopwatch(duration: Duration) -> String {
    let hours = duration.as_secs() / 3600;
    let minutes = duration.as_secs() / 60 % 60;
    let seconds = duration.as_secs() % 60;
    if hours == 0 { format!("{minutes}:{seconds:02}") } else { format!("{hours}:{minutes:02}:{seconds:02}") }
}

/// The digits and colons of a [`format_stopwatch`], three rows high.
pub(super) fn render_large_digits(text: &str, style: Style) -> Vec<StyledLine> {
    let row = |glyphs: &[&str; 11]| {
        let colon_index = 10;
        let glyph = |letter: char| [glyphs[letter.to_digit(10).unwrap_or(colon_index) as usize], " "];
        styled_line(text.chars().flat_map(glyph).collect::<String>(), style)
    };
    LARGE_DIGITS.iter().map(row).collect()
}
