//! The whole screen: a line on top that says whether it is live, one view, and the keys below.

use std::time::Instant;

use ratatui_core::buffer::Buffer;
use ratatui_core::style::Color;

use super::draw::{BADGE, BOLD, DIM, Line, PLAIN, beside, between, colour, fit, joined, level_of, line, prose, signed};
use super::keys::Key;
use super::now::{Parts, Scene, stamp, whole};
use super::watch::{Event, Watch};
use crate::api::{ClusterStateJson, HealthLevel};
use crate::cli::recover::plan::notices;
use crate::report::{status_screen, with_invocation};
use crate::wall_clock;

/// On a smaller screen only the states are shown.
const SMALLEST: (usize, usize) = (40, 10);

/// What the middle of the screen shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum View {
    Now,
    Findings,
    Events,
    Clusters,
    Help,
}

/// Each view with its key and its name.
const VIEWS: [(View, &str, &str); 5] = [
    (View::Now, "1", "now"),
    (View::Findings, "2", "findings"),
    (View::Events, "3", "events"),
    (View::Clusters, "4", "clusters"),
    (View::Help, "?", "help"),
];

const HELP: [(&str, &str); 16] = [
    ("1  Esc", "now: the cause, your steps, what defib does next, and the nodes"),
    ("2", "every finding with its causes, and the limits in use"),
    ("3", "what defib found, decided and did, the newest first"),
    ("4", "all clusters, the worst first. Enter opens one"),
    ("Tab", "the next view"),
    ("↑ ↓  k j", "scroll; also PgUp, PgDn, Home and End"),
    ("← →  h l", "another cluster. Until you choose one, you see the worst"),
    ("q  Ctrl-C", "leave. defib goes on watching"),
    ("", ""),
    ("signs", "✗ outage   ▼ degraded   ! at risk   ? unknown   ✓ healthy"),
    ("▁▂▄▆█", "a bar for each answer since you opened this; · is unknown"),
    ("", ""),
    ("to act", "This screen changes nothing. In another terminal:"),
    ("", "`defib recover` shows a plan, and asks before it acts"),
    ("", "`defib pause --reason WHY` before you change a node"),
    ("", "`defib explain` shows what blocks each playbook"),
];

/// What the reader has chosen.
pub(super) struct Screen {
    /// How to call this program again.
    defib: String,
    view: View,
    /// None: the one that is worst off.
    cluster: Option<String>,
    /// How many lines of the view are above the screen.
    scrolled: usize,
}

impl Screen {
    pub(super) fn new(defib: String, cluster: Option<String>) -> Screen {
        Screen { defib, view: View::Now, cluster, scrolled: 0 }
    }

    pub(super) fn press(&mut self, key: Key, watch: &Watch) {
        match key {
            Key::Cluster(by) => self.choose(by, watch),
            Key::Scroll(by) if self.view == View::Clusters => self.choose(by, watch),
            Key::Scroll(by) => self.scrolled = self.scrolled.saturating_add_signed(by),
            Key::Show(view) => (self.view, self.scrolled) = (view, 0),
            Key::NextView => {
                let next = VIEWS.iter().skip_while(|(view, ..)| *view != self.view).nth(1);
                (self.view, self.scrolled) = (next.map_or(View::Now, |(view, ..)| *view), 0);
            }
            Key::Quit | Key::Suspend | Key::Redraw => {}
        }
    }

    fn choose(&mut self, by: isize, watch: &Watch) {
        let place = self.chosen(watch).saturating_add_signed(by).min(watch.states.len().saturating_sub(1));
        if let Some(state) = watch.states.get(place) {
            (self.cluster, self.scrolled) = (Some(state.cluster.clone()), 0);
        }
    }

    /// The place of the cluster that is shown.
    fn chosen(&self, watch: &Watch) -> usize {
        watch.states.iter().position(|state| Some(&state.cluster) == self.cluster.as_ref()).unwrap_or(0)
    }

    pub(super) fn draw(&mut self, watch: &Watch, now: Instant, buffer: &mut Buffer) {
        let area = buffer.area;
        let lines = self.lines(watch, now, area.width.into(), area.height.into());
        for (y, line) in (0..area.height).zip(&lines) {
            buffer.set_line(0, y, line, area.width);
        }
    }

    fn lines(&mut self, watch: &Watch, now: Instant, width: usize, height: usize) -> Vec<Line> {
        let (state, trouble) = (watch.states.get(self.chosen(watch)), watch.trouble(now));
        if width < SMALLEST.0 || height < SMALLEST.1 {
            let stale = trouble.map(|_| line("STALE", BADGE.fg(Color::Red)));
            let model = state.filter(|state| state.simulated).map(|_| line("MODEL", BADGE));
            let states =
                watch.states.iter().map(|state| joined([title(state), line(format!(" {}", state.cluster), BOLD)]));
            return stale.into_iter().chain(model).chain(states).chain([line("too small; q quits", DIM)]).collect();
        }
        let mut lines = vec![head(watch, state, now, width)];
        if let Some(why) = &trouble {
            lines.extend(beside(Vec::new(), 1, prose(&with_invocation(why, &self.defib), BOLD, width - 1)));
        }
        let rows = (height - 1).saturating_sub(lines.len());
        let parts = self.parts(watch, state, now, (width, rows));
        let mut view = self.scroll(parts, rows, width);
        // What is old loses all colour, so that nobody takes it for the present.
        if trouble.is_some() && self.view != View::Help {
            view.iter_mut().flat_map(|line| &mut line.spans).for_each(|span| span.style = DIM);
        }
        lines.extend(view);
        lines.resize(height - 1, Line::default());
        lines.push(self.keys(watch.states.len() > 1, width));
        lines
    }

    fn parts(
        &mut self,
        watch: &Watch,
        state: Option<&ClusterStateJson>,
        now: Instant,
        (width, rows): (usize, usize),
    ) -> Parts {
        let scene = state.map(|state| Scene { watch, state, defib: &self.defib, now, width });
        let middle = match (self.view, scene) {
            (View::Help, _) => {
                let row = |(keys, text): &(&str, &str)| {
                    beside(
                        vec![line(format!(" {keys}"), BOLD)],
                        12,
                        prose(&with_invocation(text, &self.defib), PLAIN, width - 12),
                    )
                };
                HELP.iter().flat_map(row).collect()
            }
            (_, None) => Vec::new(),
            (View::Now, Some(scene)) => return scene.parts(rows),
            (View::Findings, Some(scene)) => findings(&scene),
            (View::Events, Some(scene)) => {
                let event = |one: &Event| beside(vec![stamp(one)], 20, prose(&one.line.text, PLAIN, width - 21));
                beside(Vec::new(), 1, scene.events().flat_map(event).collect())
            }
            (View::Clusters, Some(_)) => {
                self.scrolled = (self.chosen(watch) + 3).saturating_sub(rows);
                return clusters(watch, self.chosen(watch), now, width);
            }
        };
        Parts { middle, ..Parts::default() }
    }

    /// The view in so many rows. If its middle is too long, the last row of that says how much is not shown.
    fn scroll(&mut self, Parts { above, mut middle, below }: Parts, rows: usize, width: usize) -> Vec<Line> {
        let room = rows.saturating_sub(above.len() + below.len());
        if middle.len() <= room {
            self.scrolled = 0;
        } else {
            let shown = room.saturating_sub(1);
            let hidden = middle.len() - shown;
            self.scrolled = self.scrolled.min(hidden);
            let ways = [("↑", self.scrolled), ("↓", hidden - self.scrolled)];
            let ways = ways.iter().filter(|(_, many)| *many > 0).map(|(way, many)| format!(" {way} {many} more "));
            let more = between(Line::default(), line(ways.collect::<String>(), BADGE), width - 1);
            middle = middle.into_iter().skip(self.scrolled).take(shown).chain([more]).collect();
        }
        [above, middle, below].concat()
    }

    fn keys(&self, several: bool, width: usize) -> Line {
        let key = |key: &str, name: &str, chosen: bool| match chosen {
            true => line(format!(" {key} {name} "), BADGE),
            false => joined([line(format!(" {key}"), BOLD), line(format!(" {name} "), DIM)]),
        };
        let views = joined(VIEWS.iter().map(|(view, sign, name)| key(sign, name, *view == self.view)));
        let moves = [key("↑↓", "scroll", false)].into_iter().chain(several.then(|| key("←→", "cluster", false)));
        let moves = joined(moves.filter(|_| width >= 80));
        between(views, joined([moves, key("q", "quit", false)]), width)
    }
}

/// `✗ Outage`.
fn title(state: &ClusterStateJson) -> Line {
    let (level, title, _) = state.headline.summary();
    signed(&format!("{} {title}", level.symbol()))
}

/// The first line: the mode, the clusters at a glance, and whether the screen is live.
fn head(watch: &Watch, state: Option<&ClusterStateJson>, now: Instant, width: usize) -> Line {
    let model = state.filter(|state| state.simulated).map(|_| " MODEL: nothing here is real ");
    let state = match (state, watch.trouble(now), watch.age(now)) {
        (Some(state), None, _) => state,
        (_, _, Some(age)) => {
            let text = format!(" STALE: what follows is {age} old {}", model.unwrap_or_default());
            return line(format!("{text:<width$}"), BADGE.fg(Color::Red));
        }
        _ => return line(" no data", BOLD),
    };
    let mut left = vec![line(" defib ", BOLD)];
    left.extend(model.map(|text| line(text, BADGE.fg(Color::Magenta))));
    left.push(line(format!(" mode {} ", state.mode), DIM));
    for level in HealthLevel::ALL.into_iter().rev().filter(|_| watch.states.len() > 1) {
        let many = watch.states.iter().filter(|state| state.headline.state == level).count();
        let text = format!("{} {many} {}", level.symbol(), level.title().to_lowercase());
        left.extend((many > 0).then(|| joined([line(" ", PLAIN), signed(&text), line(" ", PLAIN)])));
    }
    let live = [
        line(" ● ", colour(HealthLevel::Healthy)),
        line(format!("live {} ", wall_clock::format_time(watch.time_ms(state, now))), DIM),
    ];
    between(joined(left), joined(live), width)
}

/// What `defib explain` begins with, and the limits in use.
fn findings(scene: &Scene<'_>) -> Vec<Line> {
    let painted = |text: &String| {
        let heading = text.split([' ', ',']).next().is_some_and(|word| word.len() > 2 && word == word.to_uppercase());
        match level_of(text) {
            Some(level) => line(text, colour(level)),
            None => line(text, if heading { BOLD } else { PLAIN }),
        }
    };
    let mut lines: Vec<Line> =
        status_screen::render_explain(scene.state, &notices(scene.state), scene.defib).iter().map(painted).collect();
    let limits = scene.limits();
    lines.extend((!limits.is_empty()).then(|| [Line::default(), line("LIMITS IN USE", BOLD)]).into_iter().flatten());
    lines.extend(beside(Vec::new(), 2, limits));
    lines.into_iter().map(|line| fit(line, scene.width)).collect()
}

/// A line for each cluster, with its duration and its cause.
fn clusters(watch: &Watch, chosen: usize, now: Instant, width: usize) -> Parts {
    let names = watch.states.iter().map(|state| state.cluster.chars().count()).max().unwrap_or(0).clamp(7, width / 4);
    let row = |mark: &str, [name, state, lasts, cause]: [Line; 4]| {
        let cells = [line(mark, BOLD), fit(name, names), line("  ", PLAIN), fit(state, 12), fit(lasts, 8), cause];
        fit(joined(cells), width)
    };
    let cluster = |(place, state): (usize, &ClusterStateJson)| {
        let name = line(&state.cluster, if place == chosen { BADGE } else { BOLD });
        let lasts = line(watch.lasts(state, now).map(whole).unwrap_or_default(), BOLD);
        // The cause of a risk does not name the risk.
        let cause = state.headline.cause.as_ref().filter(|_| state.headline.state != HealthLevel::Risk);
        let cause = cause.unwrap_or(&state.headline.sentence);
        let cause = line(cause, if state.headline.state == HealthLevel::Healthy { DIM } else { PLAIN });
        row(if place == chosen { " > " } else { "   " }, [name, title(state), lasts, cause])
    };
    let above = vec![row("   ", ["cluster", "state", "for", "cause"].map(|title| line(title, DIM)))];
    Parts { above, middle: watch.states.iter().enumerate().map(cluster).collect(), below: Vec::new() }
}
