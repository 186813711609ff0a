//! Draws one graph. The SVG is stretched to its box, so all text is HTML around it. Tooltips need no script.

use std::collections::BTreeMap;

use defib_system::wall_clock;
use maud::{Markup, html};

use super::axis::{MetricUnit, ValueAxis};
use super::{LegendStatistic, MetricGraphs};

const WIDTH: f64 = 1_000.0;
const HEIGHT: f64 = 200.0;
/// A short incident is widened to this, so that it is visible in a week's graph, also behind an action's mark.
const MIN_BAND_WIDTH: f64 = 16.0;
/// Longer series are reduced to this many points, each the peak of its interval.
const MAX_POINTS: i64 = 180;
const TOOLTIP_COLUMNS: i64 = 24;
/// The number of line styles in the style sheet.
const LINE_STYLES: usize = 5;
const DAY_MS: i64 = 86_400_000;

pub(super) struct ChartLine<'a> {
    pub(super) label: &'a str,
    /// The node's position in the configuration, so that it has the same style in every graph.
    pub(super) style_index: usize,
    /// The start of each interval in Unix milliseconds, with its value.
    pub(super) points: Vec<(i64, f64)>,
}

pub(super) struct LineChart<'a> {
    pub(super) graphs: &'a MetricGraphs,
    pub(super) title: &'a str,
    pub(super) unit: MetricUnit,
    pub(super) lines: Vec<ChartLine<'a>>,
    /// The name and value of the dashed line.
    pub(super) limit: Option<(&'a str, f64)>,
    pub(super) trend_sentence: Option<String>,
}

impl ChartLine<'_> {
    fn css_class(&self) -> String {
        format!("line-{}", self.style_index % LINE_STYLES)
    }

    fn peak_between(&self, from_ms: i64, until_ms: i64) -> Option<f64> {
        let within = self.points.iter().filter(|(at_ms, _)| (from_ms..until_ms).contains(at_ms));
        within.map(|(_, value)| *value).reduce(f64::max)
    }
}

impl LineChart<'_> {
    pub(super) fn render(&self) -> Markup {
        let values = self.lines.iter().flat_map(|line| &line.points).map(|(_, value)| *value);
        let axis = ValueAxis::fitting(self.unit, values.chain(self.limit.map(|(_, limit)| limit)));
        let MetricGraphs { from_ms, until_ms, .. } = *self.graphs;
        html! {
            figure.graph {
                figcaption {
                    b { (self.title) }
                    @if let Some((name, limit)) = self.limit { " " span.limit { (name) " " (self.unit.format(limit)) } }
                }
                div.plot {
                    p.values aria-hidden="true" {
                        @for tick in axis.ticks.iter().rev() { span { (self.unit.format(*tick)) } }
                    }
                    (self.draw(&axis))
                    p.times aria-hidden="true" {
                        @for at_ms in [from_ms, from_ms.midpoint(until_ms), until_ms] {
                            span { (self.format_axis_time(at_ms)) }
                        }
                    }
                }
                ul.legend {
                    @for line in &self.lines {
                        li {
                            svg width="16" height="8" aria-hidden="true" { path class=(line.css_class()) d="M1 4H15" {} }
                            (line.label) " " b { (self.legend_value(line)) }
                        }
                    }
                }
                @if let Some(sentence) = &self.trend_sentence { p.warning { (sentence) } }
            }
        }
    }

    fn draw(&self, axis: &ValueAxis) -> Markup {
        let horizontal_line = |value: f64| format!("M0 {:.0}H{WIDTH}", y_of(axis, value));
        let view_box = format!("0 0 {WIDTH} {HEIGHT}");
        html! {
            svg viewBox=(view_box) preserveAspectRatio="none" role="img" aria-label=(self.describe_peaks()) {
                @for period in &self.graphs.unhealthy_periods {
                    @let width = (self.x_of(period.until_ms) - self.x_of(period.from_ms)).max(MIN_BAND_WIDTH);
                    @let x = self.x_of(period.from_ms).min(WIDTH - width);
                    rect class=[period.level] x=(format!("{x:.0}")) width=(format!("{width:.0}")) height=(HEIGHT) {}
                }
                path.gridlines d=(axis.ticks.iter().map(|tick| horizontal_line(*tick)).collect::<String>()) {}
                @if let Some((_, limit)) = self.limit { path.limit d=(horizontal_line(limit)) {} }
                @for (at_ms, _) in &self.graphs.actions {
                    path.action d=(format!("M{:.0} 0V{HEIGHT}", self.x_of(*at_ms))) {}
                }
                @for line in &self.lines { path class=(line.css_class()) d=(self.path_data(line, axis)) {} }
                @for column in 0..TOOLTIP_COLUMNS { (self.tooltip_column(column)) }
            }
        }
    }

    /// Returns the SVG path of a line. It is interrupted where the metric was unknown.
    fn path_data(&self, line: &ChartLine<'_>, axis: &ValueAxis) -> String {
        let interval_ms = self.graphs.series.interval_ms;
        let step_ms = interval_ms * ((self.span_ms() / interval_ms - 1) / MAX_POINTS + 1);
        let mut peaks: BTreeMap<i64, f64> = BTreeMap::new();
        for &(at_ms, value) in &line.points {
            peaks.entry(at_ms.div_euclid(step_ms)).and_modify(|peak| *peak = peak.max(value)).or_insert(value);
        }
        let mut path = String::new();
        for (step, peak) in &peaks {
            let point = format!("{:.0} {:.0}", self.x_of(step * step_ms), y_of(axis, *peak));
            // A segment of length zero shows a single point as a dot.
            let is_continued = peaks.contains_key(&(step - 1));
            path.push_str(&if is_continued { format!("L{point}") } else { format!("M{point}h0") });
        }
        path
    }

    /// Renders an invisible column whose tooltip has the peaks and actions of its time range.
    fn tooltip_column(&self, column: i64) -> Markup {
        let boundary = |column: i64| self.graphs.from_ms + (self.span_ms() + 1) * column / TOOLTIP_COLUMNS;
        let from_ms = boundary(column);
        let until_ms = boundary(column + 1);
        let mut facts = Vec::new();
        for line in &self.lines {
            let peak = line.peak_between(from_ms - self.graphs.series.interval_ms + 1, until_ms);
            facts.extend(peak.map(|peak| format!("{} {}", line.label, self.unit.format(peak))));
        }
        let actions = self.graphs.actions.iter().filter(|(at_ms, _)| (from_ms..until_ms).contains(at_ms));
        facts.extend(actions.map(|(_, action)| format!("defib {action}")));
        html! {
            @if !facts.is_empty() {
                @let x = self.x_of(from_ms);
                rect.tooltip x=(format!("{x:.0}")) width=(format!("{:.0}", self.x_of(until_ms) - x)) height=(HEIGHT) {
                    title { (format_date_time(from_ms)) ": " (facts.join(", ")) }
                }
            }
        }
    }

    fn legend_value(&self, line: &ChartLine<'_>) -> String {
        let value = match self.graphs.legend_statistic {
            LegendStatistic::Peak => line.peak_between(i64::MIN, i64::MAX),
            LegendStatistic::Latest => {
                let is_recent = |at_ms: i64| self.graphs.until_ms - at_ms < 2 * self.graphs.series.interval_ms;
                line.points.last().filter(|(at_ms, _)| is_recent(*at_ms)).map(|(_, value)| *value)
            }
        };
        value.map_or_else(|| "no data".to_owned(), |value| self.unit.format(value))
    }

    /// Describes the graph for screen readers.
    fn describe_peaks(&self) -> String {
        let describe = |line: &ChartLine<'_>| {
            let peak = line.peak_between(i64::MIN, i64::MAX)?;
            Some(format!("{} {}", line.label, self.unit.format(peak)))
        };
        format!("Peaks of {}: {}", self.title, self.lines.iter().filter_map(describe).collect::<Vec<_>>().join(", "))
    }

    /// Formats a time as `03:14`, or as `11-26` in a graph of more than a day.
    fn format_axis_time(&self, at_ms: i64) -> String {
        let date_time = format_date_time(at_ms);
        let (date, time) = date_time.split_once(' ').unwrap_or_default();
        if self.span_ms() > DAY_MS { date.to_owned() } else { time.to_owned() }
    }

    fn span_ms(&self) -> i64 {
        (self.graphs.until_ms - self.graphs.from_ms).max(1)
    }

    fn x_of(&self, at_ms: i64) -> f64 {
        ((at_ms - self.graphs.from_ms) as f64 / self.span_ms() as f64).clamp(0.0, 1.0) * WIDTH
    }
}

fn y_of(axis: &ValueAxis, value: f64) -> f64 {
    (1.0 - axis.fraction(value)) * HEIGHT
}

/// Formats a time as `11-26 03:14`, in UTC.
fn format_date_time(at_ms: i64) -> String {
    let rfc3339 = wall_clock::format_utc_date_time(at_ms);
    rfc3339.get("YYYY-".len().."YYYY-MM-DDThh:mm".len()).unwrap_or_default().replace('T', " ")
}
