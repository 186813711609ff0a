//! The screen as a reader sees it, on ratatui's test backend.

use std::time::{Duration, Instant};

use ratatui_core::backend::TestBackend;
use ratatui_core::buffer::Buffer;
use ratatui_core::style::Color;
use ratatui_core::terminal::Terminal;
use serde_json::json;

use super::keys::{self, Key};
use super::screen::{Screen, View};
use super::watch::{EVENTS_MAX, SAMPLES_MAX, Watch};
use crate::api::{
    self, ClusterStateJson, EventRecordJson, HealthLevel, NodeMetricsJson, RunLimitJson, StateContext, WatchedCluster,
};

const SECOND: Duration = Duration::from_secs(1);

fn healthy(name: &str) -> ClusterStateJson {
    let nodes = ["cp1", "cp2", "cp3"].map(str::to_owned).to_vec();
    let watched = WatchedCluster {
        name: name.to_owned(),
        nodes,
        vip: Some("192.0.2.100:6443".to_owned()),
        ..WatchedCluster::default()
    };
    let mut state =
        api::build_cluster_state(StateContext { cluster: watched, as_of_ms: 100_000, ..StateContext::default() }, None);
    (state.headline.state, state.headline.sentence) = (HealthLevel::Healthy, "Everything answers.".to_owned());
    state.journal_writable = true;
    let figures =
        NodeMetricsJson { fsync_p99_ms: Some(2.0), apiserver_took_ms: Some(8.0), ..NodeMetricsJson::default() };
    state.metrics = state.nodes.iter().map(|node| (node.clone(), figures.clone())).collect();
    state
}

/// It began 64 seconds ago.
fn outage(name: &str) -> ClusterStateJson {
    let (mut state, some) = (healthy(name), |text: &str| Some(text.to_owned()));
    let line = &mut state.headline;
    (line.state, line.since_ms, line.sentence) =
        (HealthLevel::Outage, Some(36_000), "Nothing can be written.".to_owned());
    (line.affected, line.cause, line.confidence) =
        (some("Running pods go on."), some("the disk is slow"), some("likely"));
    (line.recent_changes, line.owner, line.runbook) =
        (some("cp1 rebooted"), some("Ann"), some("https://wiki.example/prod"));
    line.next_steps = vec![
        "Stop the scrub: `zpool scrub -p tank`.".to_owned(),
        "Then `defib recover`.".to_owned(),
        "Wait.".to_owned(),
    ];
    line.activity = "about to run restart-kubelet on cp1.".to_owned();
    let hung = json!({"finding": "etcd-member-hung", "scope": "cp1", "layer": "etcd", "class": "degraded",
        "since_ms": 36_000, "text": "no answer for a minute", "explained_by": []});
    state.findings = vec![serde_json::from_value(hung).unwrap()];
    state.metrics.get_mut("cp1").unwrap().fsync_p99_ms = Some(900.0);
    state.metrics.get_mut("cp3").unwrap().fsync_p99_ms = None;
    let (playbook, scope) = ("restart-kubelet".to_owned(), "cp1".to_owned());
    state.limits = vec![RunLimitJson {
        playbook,
        scope,
        used: 1,
        max_runs: 2,
        window_s: 3600,
        room_in_ms: None,
        exhausted: false,
    }];
    state
}

fn record(text: &str) -> EventRecordJson {
    let body = crate::journal::RecordBody::from_columns("route", &json!({"direct": true, "ready": [], "text": text}));
    EventRecordJson { revision: 1, at_ms: 40_000, cluster: "prod".to_owned(), version: 1, body }
}

struct Reader {
    screen: Screen,
    watch: Watch,
    now: Instant,
}

impl Reader {
    fn of(states: Vec<ClusterStateJson>) -> Reader {
        let screen = Screen::new("defib -c x".to_owned(), None);
        let mut reader = Reader { screen, watch: Watch::default(), now: Instant::now() };
        reader.watch.heard(states, &[record("direct to cp2")], reader.now);
        reader
    }

    fn presses(&mut self, bytes: &str) -> &mut Reader {
        keys::read(bytes.as_bytes()).into_iter().for_each(|key| self.screen.press(key, &self.watch));
        self
    }

    fn cells(&mut self, width: u16, height: u16) -> Buffer {
        let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
        terminal.draw(|frame| self.screen.draw(&self.watch, self.now, frame.buffer_mut())).unwrap();
        terminal.backend().buffer().clone()
    }

    fn reads(&mut self, width: u16, height: u16) -> String {
        let row = |cells: &[ratatui_core::buffer::Cell]| cells.iter().map(|cell| cell.symbol()).collect::<String>();
        self.cells(width, height)
            .content
            .chunks(width.into())
            .map(|cells| row(cells).trim_end().to_owned() + "\n")
            .collect()
    }
}

fn has_in_order(screen: &str, texts: &[&str]) {
    let mut rest = screen;
    for text in texts {
        let at = rest.find(text);
        assert!(at.is_some(), "{text:?} is missing, or too early:\n{screen}");
        rest = &rest[at.unwrap() + text.len()..];
    }
}

#[test]
fn an_outage_is_whole_on_80_by_24_with_the_steps_right_below_the_cause() {
    let screen = Reader::of(vec![outage("prod")]).reads(80, 24);
    let steps = " why     (likely) the disk is slow\n you  1. Stop the scrub: zpool scrub -p tank.\n      2. Then defib -c x recover.\n";
    let top =
        ["live 00:01:40Z", "✗ OUTAGE  prod for 1m04s", "▀█  ▄ █▀█ █ █\n", "Nothing can be written.", "Running pods"];
    let rest = [steps, "cp1 rebooted", "Ann", "wiki.example", "about to run", "■■□□ restart-kubelet cp1: 1 of 2 in 1h"];
    let nodes =
        ["machine", "etcd", "apiserver", "fsync p99", "/readyz", "cp1", "▼ hung", "▇ 900ms", "▁ 2.0ms", "·     ?"];
    has_in_order(&screen, &[&top[..], &rest, &nodes, &["VIP", "? help", "q quit"]].concat());
}

#[test]
fn the_duration_runs_until_the_data_is_stale_and_then_all_colour_is_gone() {
    let mut reader = Reader::of(vec![outage("prod")]);
    let coloured =
        |reader: &mut Reader| reader.cells(80, 24).content[3 * 80..].iter().any(|cell| cell.fg != Color::Reset);
    reader.now += SECOND * 2;
    assert!(reader.reads(80, 24).contains("for 1m06s") && coloured(&mut reader));
    reader.now += SECOND * 10;
    let screen = reader.reads(80, 24);
    has_in_order(&screen, &["STALE: what follows is 12s old", "does not answer", "defib -c x check", "for 1m04s"]);
    assert!(!screen.contains("live") && !coloured(&mut reader), "{screen}");
    reader.watch.heard(vec![healthy("prod")], &[], reader.now);
    has_in_order(&reader.reads(80, 24), &["live", "✓ HEALTHY", "█············▂ 2.0ms"]);
    reader.watch.failed("defib does not run.".to_owned());
    has_in_order(&reader.reads(80, 24), &["STALE", "defib does not run."]);
    reader.watch.heard(vec![ClusterStateJson { age_ms: 60_000, ..outage("prod") }], &[], reader.now);
    has_in_order(&reader.reads(80, 24), &["STALE: what follows is 1m old", "loop stands still"]);
}

#[test]
fn long_steps_scroll_while_the_next_action_and_the_nodes_stay() {
    let mut state = outage("prod");
    state.headline.next_steps = (1..=20).map(|number| format!("step number {number}.")).collect();
    state.headline.next_steps[0] = format!("`talosctl {}end`", "--flag ".repeat(12));
    let mut reader = Reader::of(vec![state]);
    has_in_order(&reader.reads(80, 24), &["--flag \\\n", "--flag end\n", "↓ 1", " more", "about to run", "cp3"]);
    has_in_order(&reader.presses("\x1b[Bj").reads(80, 24), &["↑ 2 more"]);
    has_in_order(&reader.presses("G").reads(80, 24), &["OUTAGE", "step number 20.", "about to run", "cp3"]);
}

#[test]
fn the_worst_cluster_comes_first_and_the_chosen_one_stays() {
    let mut reader = Reader::of(vec![healthy("lab"), outage("prod")]);
    has_in_order(&reader.reads(80, 24), &["✗ 1 outage", "✓ 1 healthy", "OUTAGE  prod", "←→ cluster", "q quit"]);
    has_in_order(&reader.presses("2").reads(80, 40), &["[etcd-member-hung]", "LIMITS IN USE"]);
    has_in_order(&reader.presses("\t").reads(80, 24), &["00:00:40Z route     direct to cp2"]);
    has_in_order(
        &reader.presses("4").reads(80, 24),
        &["> prod", "✗ Outage", "1m04s", "disk is slow", "lab", "Healthy"],
    );
    has_in_order(&reader.presses("j\r").reads(80, 24), &["HEALTHY  lab"]);
    reader.watch.heard(vec![healthy("a"), healthy("prod"), healthy("lab")], &[], reader.now);
    assert!(reader.reads(80, 24).contains("HEALTHY  lab"));
    assert!(!reader.presses("3").reads(80, 24).contains("direct to cp2"), "it happened in another cluster");
}

#[test]
fn every_view_fits_every_size_and_shows_nothing_that_a_terminal_obeys() {
    let mut state = outage(&"\x1b[2J名".repeat(9));
    state.nodes = (1..=9).map(|number| format!("{number}\u{202e}{}", "節".repeat(30))).collect();
    state.headline.cause = Some("a\x07b".to_owned());
    let mut reader = Reader::of(vec![state, outage("prod")]);
    assert!(reader.reads(200, 60).contains("a\\u0007b"));
    for keys in ["1", "2", "3", "4", "?", "l1"] {
        for (width, height) in
            [(1, 1), (39, 30), (40, 10), (60, 12), (72, 11), (79, 24), (80, 24), (121, 50), (300, 80)]
        {
            let screen = reader.presses(keys).reads(width, height);
            assert!(!screen.contains(['\x1b', '\x07', '\u{202e}']), "{screen}");
            assert!(width < 40 || screen.ends_with("q quit\n"), "{keys} {width} {height}:\n{screen}");
        }
    }
}

#[test]
fn what_is_kept_is_bounded() {
    let mut reader = Reader::of(vec![healthy("gone")]);
    for _ in 0..=SAMPLES_MAX {
        reader.watch.heard(vec![healthy("prod")], &vec![record("x"); 3], reader.now);
    }
    let courses = reader.watch.courses(&healthy("prod"), "cp1").unwrap();
    assert_eq!((courses[0].len(), reader.watch.events.len()), (SAMPLES_MAX, EVENTS_MAX));
    assert!(reader.watch.courses(&healthy("gone"), "cp1").is_none());
}

#[test]
fn a_sequence_is_one_key_and_an_unknown_one_is_none() {
    assert_eq!(keys::read(b"\x1b[A\x1bOB\x1b[15;2~\x1b[1;5qx\x03"), [Key::Scroll(-1), Key::Scroll(1), Key::Quit]);
    assert_eq!((keys::read(b"\x1b"), keys::read(b"\x1b[1")), (vec![Key::Show(View::Now)], Vec::new()));
}
