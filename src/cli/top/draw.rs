//! The pieces that the screen is made of: text, boxes, sparklines, large digits. Each is a list of lines.
//!
//! Colour stands only where something is wrong, and never alone: a sign or a word says the same.

use std::collections::VecDeque;
use std::time::Duration;

use defib_engine::time::HumanDuration;
use ratatui_core::style::{Color, Modifier, Style};
use ratatui_core::text::Span;

use super::watch::Sample;
use crate::api::HealthLevel;
use crate::report::wrap;
use crate::sanitize::escape_invisible;

pub(super) type Line = ratatui_core::text::Line<'static>;

pub(super) const PLAIN: Style = Style::new();
pub(super) const BOLD: Style = PLAIN.add_modifier(Modifier::BOLD);
pub(super) const DIM: Style = PLAIN.add_modifier(Modifier::DIM);
pub(super) const BADGE: Style = BOLD.add_modifier(Modifier::REVERSED);
const COMMAND: Style = BOLD.fg(Color::Cyan);
/// The column of the text behind a label.
pub(super) const TEXT_AT: usize = 9;
/// A sparkline spans so many powers of ten from 1 ms. The scale is fixed, so calm looks calm and nodes compare.
const DECADES: f64 = 3.0;
const BARS: [&str; 9] = [" ", "▁", "▂", "▃", "▄", "▅", "▆", "▇", "█"];
/// `0` to `9`, and `:`.
const DIGITS: [[&str; 11]; 3] = [
    ["█▀█", "▀█ ", "▀▀█", "▀▀█", "█ █", "█▀▀", "█▀▀", "▀▀█", "█▀█", "█▀█", "▄"],
    ["█ █", " █ ", "█▀▀", " ▀█", "▀▀█", "▀▀█", "█▀█", "  █", "█▀█", "▀▀█", "▄"],
    ["▀▀▀", "▀▀▀", "▀▀▀", "▀▀▀", "  ▀", "▀▀▀", "▀▀▀", "  ▀", "▀▀▀", "▀▀▀", " "],
];

/// Every text reaches the screen through here, escaped.
pub(super) fn span(text: impl AsRef<str>, style: Style) -> Span<'static> {
    Span::styled(escape_invisible(text.as_ref()).replace(['\n', '\t'], " "), style)
}

pub(super) fn line(text: impl AsRef<str>, style: Style) -> Line {
    Line::from(span(text, style))
}

pub(super) fn colour(level: HealthLevel) -> Style {
    PLAIN.fg(match level {
        HealthLevel::Healthy => Color::Green,
        HealthLevel::Unknown => Color::Cyan,
        HealthLevel::Risk | HealthLevel::Degraded => Color::Yellow,
        HealthLevel::Outage => Color::Red,
    })
}

/// The level whose sign is the first word of the text.
pub(super) fn level_of(text: &str) -> Option<HealthLevel> {
    HealthLevel::ALL.into_iter().find(|level| text.split_whitespace().next() == Some(level.symbol()))
}

/// A text in the colour of its sign. Of what is healthy, only the sign has a colour.
pub(super) fn signed(text: &str) -> Line {
    match (level_of(text), text.split_once(' ')) {
        (Some(HealthLevel::Healthy), Some((sign, rest))) => {
            Line::from(vec![span(format!("{sign} "), colour(HealthLevel::Healthy)), span(rest, PLAIN)])
        }
        (Some(level), _) => line(text, colour(level)),
        (None, _) => line(text, DIM),
    }
}

/// The line with exactly this width: filled with blanks, or cut with `…`.
pub(super) fn fit(mut line: Line, width: usize) -> Line {
    if line.width() > width {
        let mut left = width.saturating_sub(1);
        for span in &mut line.spans {
            let mut text: String = span.content.chars().take(left).collect();
            while Span::raw(text.as_str()).width() > left {
                text.pop();
            }
            span.content = text.into();
            left -= span.width();
        }
        line.spans.extend((width > 0).then(|| span("…", DIM)));
    }
    let blanks = width.saturating_sub(line.width());
    line.push_span(" ".repeat(blanks));
    line
}

pub(super) fn joined(parts: impl IntoIterator<Item = Line>) -> Line {
    parts.into_iter().flat_map(|part| part.spans).collect()
}

/// One part at the left edge and one at the right.
pub(super) fn between(left: Line, right: Line, width: usize) -> Line {
    joined([fit(left, width.saturating_sub(right.width())), right])
}

/// Two blocks side by side; the first is so wide.
pub(super) fn beside(left: Vec<Line>, width: usize, right: Vec<Line>) -> Vec<Line> {
    let rows = left.len().max(right.len());
    let (mut left, mut right) = (left.into_iter(), right.into_iter());
    (0..rows).map(|_| joined([fit(left.next().unwrap_or_default(), width), right.next().unwrap_or_default()])).collect()
}

/// A box with words in its upper and lower edge. Its lines have four columns less than it.
pub(super) fn boxed(title: Line, lines: Vec<Line>, foot: Line, width: usize) -> Vec<Line> {
    let inner = width.saturating_sub(4);
    let edge = |left: &str, words: Line, right: &str| {
        let (length, blank) = (words.width().min(inner), if words.width() == 0 { "─" } else { " " });
        let rest = format!("{blank}{}{right}", "─".repeat(inner - length));
        joined([line(format!("{left}{blank}"), DIM), fit(words, length), line(rest, DIM)])
    };
    let inside = lines.into_iter().map(|one| joined([line("│ ", DIM), fit(one, inner), line(" │", DIM)]));
    [edge("╭", title, "╮")].into_iter().chain(inside).chain([edge("╰", foot, "╯")]).collect()
}

/// A text in lines of this width. Commands stand out and lose their backticks, so that people can copy them.
pub(super) fn prose(text: &str, style: Style, width: usize) -> Vec<Line> {
    let mut command = false;
    let mut styled = |text: String| {
        let mut spans = Vec::new();
        for (number, part) in text.split('`').enumerate() {
            command ^= number > 0;
            spans.push(span(part, if command { COMMAND } else { style }));
        }
        Line::from(spans)
    };
    wrap(&escape_invisible(text), 0, width.saturating_sub(2).max(1)).into_iter().map(&mut styled).collect()
}

/// The same behind a label.
pub(super) fn labelled(label: &str, text: &str, style: Style, width: usize) -> Vec<Line> {
    beside(vec![line(format!(" {label}"), DIM)], TEXT_AT, prose(text, style, width.saturating_sub(TEXT_AT)))
}

/// The newest samples as bars, in so many rows. An unknown sample is a dot. A gap stays above the highest bar, so that
/// it does not join the sparkline above it.
pub(super) fn sparkline(samples: &VecDeque<Sample>, width: usize, rows: usize) -> Vec<Line> {
    let shown = || samples.iter().skip(samples.len().saturating_sub(width));
    let bar = |sample: &Sample, row: usize| {
        let Some(ms) = sample.ms else { return span(if row == 0 { "·" } else { " " }, DIM) };
        let eighths = ((ms.max(1.0).log10() / DECADES * (rows * 8) as f64).ceil() as usize).clamp(1, rows * 8 - 1);
        let style = if sample.level >= HealthLevel::Risk { colour(sample.level) } else { PLAIN };
        span(BARS[eighths.saturating_sub(row * 8).min(8)], style)
    };
    let blanks = span(" ".repeat(width.saturating_sub(samples.len())), PLAIN);
    let row = |row| [blanks.clone()].into_iter().chain(shown().map(|sample| bar(sample, row))).collect::<Line>();
    (0..rows).rev().map(row).collect()
}

/// Milliseconds in at most five columns, as long as they are less than ten minutes.
pub(super) fn length(ms: Option<f64>) -> String {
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
pub(super) fn clock(lasts: Duration) -> String {
    let (hours, minutes, seconds) = (lasts.as_secs() / 3600, lasts.as_secs() / 60 % 60, lasts.as_secs() % 60);
    if hours == 0 { format!("{minutes}:{seconds:02}") } else { format!("{hours}:{minutes:02}:{seconds:02}") }
}

/// The digits and colons of a [`clock`], three rows high.
pub(super) fn large(text: &str, style: Style) -> Vec<Line> {
    let row = |glyphs: &[&str; 11]| {
        let glyph = |letter: char| [glyphs[letter.to_digit(10).unwrap_or(10) as usize], " "];
        line(text.chars().flat_map(glyph).collect::<String>(), style)
    };
    DIGITS.iter().map(row).collect()
}
