//! The first view of a cluster: its state and how long it lasts, who is affected, the cause, the steps, what defib does
//! next, and the nodes. Room that is left gets graphs, limits and events.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use defib_engine::time::HumanDuration;

use super::draw::{
    BADGE, BOLD, DIM, Line, PLAIN, TEXT_AT, beside, boxed, clock, colour, fit, joined, labelled, large, line, prose,
};
use super::nodes;
use super::watch::{Event, Watch};
use crate::api::{ClusterHeadline, ClusterStateJson, HealthLevel, RunLimitJson};
use crate::cli::recover::plan::notices;
use crate::report::with_invocation;
use crate::wall_clock;

/// The cause and the steps keep at least so many rows. With fewer, everything scrolls together.
const TEXT_MIN: usize = 6;
/// A box with one line.
const BOX_MIN: usize = 3;
/// The most rows of one node in a graph.
const GRAPH_MAX: usize = 3;
/// From this width on, limits stand beside the events.
const WIDE: usize = 120;
const LIMITS_WIDTH: usize = 60;
/// A longer duration has no large digits.
const LARGE_BELOW: Duration = Duration::from_secs(100 * 3600);

/// A view: only its middle scrolls.
#[derive(Default)]
pub(super) struct Parts {
    pub(super) above: Vec<Line>,
    pub(super) middle: Vec<Line>,
    pub(super) below: Vec<Line>,
}

/// One cluster at one moment.
pub(super) struct Scene<'a> {
    pub(super) watch: &'a Watch,
    pub(super) state: &'a ClusterStateJson,
    /// How to call this program again.
    pub(super) defib: &'a str,
    pub(super) now: Instant,
    pub(super) width: usize,
}

impl Scene<'_> {
    /// The view in so many rows.
    pub(super) fn parts(&self, rows: usize) -> Parts {
        let (above, mut middle, mut below) = (self.banner(), self.text(), self.doing());
        let nodes = self.state.nodes.len().max(1);
        let mut spare = rows.saturating_sub(above.len() + middle.len() + below.len() + nodes + 2);
        let graphs = spare >= nodes + 2;
        below.extend(nodes::table(self.watch, self.state, !graphs, self.width));
        if graphs {
            let high = (spare.saturating_sub(2) / 2 / nodes).clamp(1, GRAPH_MAX);
            below.extend(nodes::graphs(self.watch, self.state, high, self.width));
            spare -= high * nodes + 2;
        }
        if spare >= BOX_MIN {
            below.extend(self.lately(spare - 2));
        }
        if rows < above.len() + middle.len().min(TEXT_MIN) + below.len() {
            middle.append(&mut below);
        }
        Parts { above, middle, below }
    }

    /// The state and what it means, beside the duration in large digits.
    fn banner(&self) -> Vec<Line> {
        let (level, title, sentence) = self.state.headline.summary();
        let lasts = self.watch.lasts(self.state, self.now);
        let urgent = level.urgency() >= HealthLevel::Degraded.urgency() && self.width >= 72;
        let digits =
            lasts.filter(|lasts| urgent && *lasts < LARGE_BELOW).map(|lasts| large(&clock(lasts), colour(level)));
        let digits = digits.unwrap_or_default();
        let width = self.width - digits.first().map_or(0, Line::width);
        let first = joined([
            line(" ", PLAIN),
            line(format!(" {} {} ", level.symbol(), title.to_uppercase()), BADGE.patch(colour(level))),
            line(format!(" {}", self.state.cluster), BOLD),
            line(lasts.map_or_else(String::new, |lasts| format!(" for {}", whole(lasts))), BOLD),
        ]);
        let sentence = prose(&with_invocation(sentence, self.defib), if urgent { BOLD } else { PLAIN }, width - 1);
        beside([vec![first], beside(Vec::new(), 1, sentence)].concat(), width, digits)
    }

    fn labelled(&self, label: &str, text: &str) -> Vec<Line> {
        labelled(label, &with_invocation(text, self.defib), PLAIN, self.width)
    }

    /// Who is affected, the cause, and right below it the steps.
    fn text(&self) -> Vec<Line> {
        let ClusterHeadline {
            state,
            affected,
            cause,
            confidence: sure,
            recent_changes: changed,
            other_problems: also,
            next_steps: next,
            owner,
            runbook,
            ..
        } = &self.state.headline;
        let mut lines = Vec::new();
        lines.extend(affected.iter().flat_map(|text| self.labelled("who", text)));
        let sure = sure.as_ref().map_or_else(String::new, |sure| format!("({sure}) "));
        lines.extend(cause.iter().flat_map(|text| self.labelled("why", &format!("{sure}{text}"))));
        for (number, step) in next.iter().enumerate() {
            let label = joined([
                line(if number == 0 { " you " } else { "     " }, DIM),
                line(format!("{:>2}.", number + 1), BOLD),
            ]);
            lines.extend(beside(
                vec![label],
                TEXT_AT,
                prose(&with_invocation(step, self.defib), PLAIN, self.width - TEXT_AT),
            ));
        }
        lines.extend(also.iter().flat_map(|text| self.labelled("also", text)));
        lines.extend(changed.iter().flat_map(|text| self.labelled("changed", text)));
        for (label, text) in
            [("owner", owner), ("runbook", runbook)].into_iter().filter(|_| *state != HealthLevel::Healthy)
        {
            lines.extend(text.iter().flat_map(|text| self.labelled(label, text)));
        }
        lines
    }

    /// What defib does next, what holds it back, and the limit that is nearest.
    fn doing(&self) -> Vec<Line> {
        let mut lines = self.labelled("defib", &self.state.headline.activity);
        // A proposal is shown once.
        let proposal =
            self.state.proposal.clone().filter(|one| !self.state.headline.activity.contains(&one.approve_command));
        for notice in notices(&ClusterStateJson { proposal, ..self.state.clone() }) {
            let notice =
                prose(&with_invocation(notice.trim_start(), self.defib), colour(HealthLevel::Risk), self.width - 1);
            lines.extend(beside(Vec::new(), 1, notice));
        }
        let limits = self.limits();
        if let Some(first) = limits.first() {
            let more = if limits.len() > 1 { format!("  +{} more in view 2", limits.len() - 1) } else { String::new() };
            lines.push(fit(joined([fit(line(" limits", DIM), TEXT_AT), first.clone(), line(more, DIM)]), self.width));
        }
        lines
    }

    /// A gauge for each limit with runs in it, the fullest first.
    pub(super) fn limits(&self) -> Vec<Line> {
        let mut used: Vec<&RunLimitJson> =
            self.state.limits.iter().filter(|one| one.used > 0 || one.exhausted).collect();
        used.sort_by_key(|one| Reverse((one.exhausted, u64::from(one.used) * 100 / u64::from(one.max_runs.max(1)))));
        used.into_iter().map(gauge).collect()
    }

    /// The cluster's events and defib's own, the newest first.
    pub(super) fn events(&self) -> impl Iterator<Item = &Event> {
        self.watch.events.iter().rev().filter(|one| one.cluster.is_empty() || one.cluster == self.state.cluster)
    }

    /// The newest events in so many rows, beside the limits on a wide screen.
    fn lately(&self, rows: usize) -> Vec<Line> {
        let panel = |title: &str, mut lines: Vec<Line>, width: usize| {
            lines.resize(rows, Line::default());
            boxed(line(title, BOLD), lines, Line::default(), width)
        };
        let event = |one: &Event| joined([stamp(one), line(&one.line.text, PLAIN)]);
        let (events, limits) = (self.events().take(rows).map(event).collect(), self.limits());
        if self.width < WIDE || limits.is_empty() {
            return panel("events", events, self.width);
        }
        let left = self.width - LIMITS_WIDTH;
        beside(panel("events", events, left), left, panel("limits", limits, LIMITS_WIDTH))
    }
}

/// The time and the kind of an event.
pub(super) fn stamp(event: &Event) -> Line {
    joined([
        line(format!("{} ", wall_clock::format_time(event.at_ms)), DIM),
        line(format!("{:<9} ", event.line.label), BOLD),
    ])
}

/// A duration of whole seconds.
pub(super) fn whole(lasts: Duration) -> String {
    if lasts.is_zero() { "0s".to_owned() } else { HumanDuration(lasts).to_string() }
}

/// `■■□□ restart-kubelet cp1 1 of 2 in 1h`.
fn gauge(limit: &RunLimitJson) -> Line {
    const CELLS: u32 = 4;
    let RunLimitJson { playbook, scope, used, max_runs: of, window_s, room_in_ms, exhausted } = limit;
    let full = *exhausted || used >= of;
    let filled = if full { CELLS } else { (used.saturating_mul(CELLS) / of).max(1) };
    let bar: String = (0..CELLS).map(|cell| if cell < filled { '■' } else { '□' }).collect();
    let rest = match room_in_ms {
        _ if *exhausted => "used up until you acknowledge it".to_owned(),
        Some(ms) => format!("full for {}", whole(Duration::from_secs(ms / 1000))),
        None => format!("{used} of {of} in {}", HumanDuration(Duration::from_secs(*window_s))),
    };
    joined([
        line(bar, if full { colour(HealthLevel::Risk) } else { PLAIN }),
        line(format!(" {playbook} {scope}: {rest}"), PLAIN),
    ])
}
