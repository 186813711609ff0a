//! Tests the rendered screen on ratatui's test backend.

use std::time::{Duration, Instant};

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use defib_presentation::api;
use defib_presentation::api::{
    ClusterStateContext, ClusterStateJson, EventRecordJson, HealthLevel, MonitoredClusterInfo, NodeMetricsJson,
    RunLimitJson,
};
use ratatui_core::backend::TestBackend;
use ratatui_core::buffer::Buffer;
use ratatui_core::style::Color;
use ratatui_core::terminal::Terminal;
use serde_json::json;

use super::daemon_data::{MAX_EVENTS, MAX_SAMPLES_PER_SERIES, TopDaemonData};
use super::key_bindings::{self, KeyAction};
use super::screen::{TopScreen, TopView};

const SECOND: Duration = Duration::from_secs(1);

fn healthy(name: &str) -> ClusterStateJson {
    let nodes = ["cp1", "cp2", "cp3"].map(str::to_owned).to_vec();
    let cluster = MonitoredClusterInfo {
        name: name.to_owned(),
        nodes,
        vip: Some("192.0.2.100:6443".to_owned()),
        ..MonitoredClusterInfo::default()
    };
    let mut state = api::build_cluster_state(
        ClusterStateContext { cluster, evaluated_at_ms: 100_000, ..ClusterStateContext::default() },
        None,
    );
    (state.headline.health_level, state.headline.state_description) =
        (HealthLevel::Healthy, "Everything answers.".to_owned());
    state.journal_writable = true;
    let metrics =
        NodeMetricsJson { fsync_p99_ms: Some(2.0), readyz_latency_ms: Some(8.0), ..NodeMetricsJson::default() };
    state.node_metrics = state.nodes.iter().map(|node| (node.clone(), metrics.clone())).collect();
    state
}

/// Returns a cluster whose outage began 64 seconds ago.
fn outage(name: &str) -> ClusterStateJson {
    let mut state = healthy(name);
    let some = |text: &str| Some(text.to_owned());
    let headline = &mut state.headline;
    (headline.health_level, headline.since_ms, headline.state_description) =
        (HealthLevel::Outage, Some(36_000), "Nothing can be written.".to_owned());
    (headline.impact, headline.cause_description, headline.cause_confidence) =
        (Some("Running pods go on.".into()), Some("the disk is slow".into()), some("likely"));
    (headline.recent_changes, headline.owner_contact, headline.runbook) =
        (some("cp1 rebooted"), some("Ann"), some("https://wiki.example/prod"));
    headline.next_steps =
        vec!["Stop the scrub: `zpool scrub -p tank`.".into(), "Then `defib recover`.".into(), "Wait.".into()];
    headline.current_activity_text = "about to run restart-kubelet on cp1.".to_owned();
    let hung = json!({"finding": "etcd-member-hung", "scope": "cp1", "layer": "etcd", "class": "degraded",
        "since_ms": 36_000, "text": "no answer for a minute", "explained_by": []});
    state.open_findings = vec![serde_json::from_value(hung).unwrap()];
    state.node_metrics.get_mut("cp1").unwrap().fsync_p99_ms = Some(900.0);
    state.node_metrics.get_mut("cp3").unwrap().fsync_p99_ms = None;
    let playbook = "restart-kubelet".to_owned();
    let scope = "cp1".to_owned();
    state.run_limits = vec![RunLimitJson {
        playbook,
        scope,
        runs_in_window: 1,
        max_runs: 2,
        window_s: 3600,
        retry_after_ms: None,
        is_exhausted_until_acknowledged: false,
    }];
    state
}

/// Returns the event that defib records when it bypasses the VIP.
fn vip_bypass_event(text: &str) -> EventRecordJson {
    let body =
        defib_journal::RecordBody::from_kind_and_json("route", &json!({"direct": true, "ready": [], "text": text}));
    EventRecordJson { revision: 1, at_ms: 40_000, cluster: "prod".to_owned(), body_version: 1, body }
}

struct TopHarness {
    screen: TopScreen,
    daemon_data: TopDaemonData,
    now: Instant,
}

impl TopHarness {
    fn new(states: Vec<ClusterStateJson>) -> TopHarness {
        let screen = TopScreen::new("defib -c x".to_owned(), None);
        let mut harness = TopHarness { screen, daemon_data: TopDaemonData::default(), now: Instant::now() };
        harness.daemon_data.apply_response(states, &[vip_bypass_event("direct to cp2")], harness.now);
        harness
    }

    fn press_keys(&mut self, characters: &str) -> &mut TopHarness {
        for character in characters.chars() {
            let code = match character {
                '\t' => KeyCode::Tab,
                '\r' => KeyCode::Enter,
                '↓' => KeyCode::Down,
                _ => KeyCode::Char(character),
            };
            self.screen.handle_key(key_bindings::action_for_key(code.into()).unwrap(), &self.daemon_data);
        }
        self
    }

    fn render_buffer(&mut self, width: u16, height: u16) -> Buffer {
        let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
        terminal.draw(|frame| self.screen.draw(&self.daemon_data, self.now, frame.buffer_mut())).unwrap();
        terminal.backend().buffer().clone()
    }

    fn render_text(&mut self, width: u16, height: u16) -> String {
        let row = |cells: &[ratatui_core::buffer::Cell]| cells.iter().map(|cell| cell.symbol()).collect::<String>();
        self.render_buffer(width, height)
            .content
            .chunks(width.into())
            .map(|cells| row(cells).trim_end().to_owned() + "\n")
            .collect()
    }
}

fn assert_in_order(screen: &str, texts: &[&str]) {
    let mut rest = screen;
    for text in texts {
        let index = rest.find(text);
        assert!(index.is_some(), "{text:?} is missing, or too early:\n{screen}");
        rest = &rest[index.unwrap() + text.len()..];
    }
}

#[test]
fn outage_fits_80_by_24_with_steps_below_the_cause() {
    let screen = TopHarness::new(vec![outage("prod")]).render_text(80, 24);
    let steps = " why     likely cause: the disk is slow\n \
                 next 1. Stop the scrub: zpool scrub -p tank.\n      \
                 2. Then defib -c x recover.\n";
    let top =
        ["live 00:01:40Z", "✗ OUTAGE  prod (for 1m04s)", "▀█  ▄ █▀█ █ █\n", "Nothing can be written.", "Running pods"];
    let rest = [steps, "cp1 rebooted", "Ann", "wiki.example", "about to run", "■■□□ restart-kubelet cp1: 1 of 2 in 1h"];
    let nodes =
        ["machine", "etcd", "apiserver", "fsync p99", "/readyz", "cp1", "▼ hung", "▇ 900ms", "▁ 2.0ms", "·     ?"];
    assert_in_order(&screen, &[&top[..], &rest, &nodes, &["VIP", "? help", "q quit"]].concat());
}

#[test]
fn stale_data_freezes_duration_and_removes_color() {
    let mut harness = TopHarness::new(vec![outage("prod")]);
    let has_color = |harness: &mut TopHarness| {
        harness.render_buffer(80, 24).content[3 * 80..].iter().any(|cell| cell.fg != Color::Reset)
    };
    harness.now += SECOND * 2;
    assert!(harness.render_text(80, 24).contains("(for 1m06s)") && has_color(&mut harness));
    harness.now += SECOND * 10;
    let screen = harness.render_text(80, 24);
    assert_in_order(&screen, &["STALE: last updated 12s ago", "is not responding", "defib -c x check", "(for 1m04s)"]);
    assert!(!screen.contains("live") && !has_color(&mut harness), "{screen}");
    harness.daemon_data.apply_response(vec![healthy("prod")], &[], harness.now);
    assert_in_order(&harness.render_text(80, 24), &["live", "✓ HEALTHY", "█············▂ 2.0ms"]);
    harness.daemon_data.set_fetch_error("defib does not run.".to_owned());
    assert_in_order(&harness.render_text(80, 24), &["STALE", "defib does not run."]);
    harness.daemon_data.apply_response(
        vec![ClusterStateJson { evaluation_age_ms: 60_000, ..outage("prod") }],
        &[],
        harness.now,
    );
    assert_in_order(&harness.render_text(80, 24), &["STALE: last updated 1m ago", "main loop is stalled"]);
}

#[test]
fn long_steps_scroll_while_the_next_action_and_the_nodes_stay() {
    let mut state = outage("prod");
    state.headline.next_steps = (1..=20).map(|number| format!("step number {number}.").into()).collect();
    state.headline.next_steps[0] = format!("`talosctl {}end`", "--flag ".repeat(12)).into();
    let mut harness = TopHarness::new(vec![state]);
    assert_in_order(
        &harness.render_text(80, 24),
        &["--flag \\\n", "--flag end\n", "↓ 1", " more", "about to run", "cp3"],
    );
    assert_in_order(&harness.press_keys("↓j").render_text(80, 24), &["↑ 2 more"]);
    assert_in_order(
        &harness.press_keys("G").render_text(80, 24),
        &["OUTAGE", "step number 20.", "about to run", "cp3"],
    );
}

#[test]
fn worst_cluster_is_first_and_selection_persists() {
    let mut harness = TopHarness::new(vec![healthy("lab"), outage("prod")]);
    assert_in_order(
        &harness.render_text(80, 24),
        &["✗ 1 outage", "✓ 1 healthy", "OUTAGE  prod", "←→ cluster", "q quit"],
    );
    assert_in_order(&harness.press_keys("2").render_text(80, 40), &["[etcd-member-hung]", "RATE LIMIT USAGE"]);
    assert_in_order(&harness.press_keys("\t").render_text(80, 24), &["00:00:40Z access    direct to cp2"]);
    assert_in_order(
        &harness.press_keys("4").render_text(80, 24),
        &["> prod", "✗ Outage", "1m04s", "disk is slow", "lab", "Healthy"],
    );
    assert_in_order(&harness.press_keys("j\r").render_text(80, 24), &["HEALTHY  lab"]);
    harness.daemon_data.apply_response(vec![healthy("a"), healthy("prod"), healthy("lab")], &[], harness.now);
    assert!(harness.render_text(80, 24).contains("HEALTHY  lab"));
    assert!(
        !harness.press_keys("3").render_text(80, 24).contains("direct to cp2"),
        "events of other clusters must be hidden"
    );
}

#[test]
fn every_view_fits_every_size_and_escapes_control_characters() {
    let mut state = outage(&"\x1b[2J名".repeat(9));
    state.nodes = (1..=9).map(|number| format!("{number}\u{202e}{}", "節".repeat(30))).collect();
    state.headline.cause_description = Some("a\x07b".into());
    let mut harness = TopHarness::new(vec![state, outage("prod")]);
    assert!(harness.render_text(200, 60).contains("a\\u0007b"));
    for keys in ["1", "2", "3", "4", "?", "l1"] {
        for (width, height) in
            [(1, 1), (39, 30), (40, 10), (60, 12), (72, 11), (79, 24), (80, 24), (121, 50), (300, 80)]
        {
            let screen = harness.press_keys(keys).render_text(width, height);
            assert!(!screen.contains(['\x1b', '\x07', '\u{202e}']), "{screen}");
            assert!(width < 40 || screen.ends_with("q quit\n"), "{keys} {width} {height}:\n{screen}");
        }
    }
}

#[test]
fn samples_and_events_are_bounded() {
    let mut harness = TopHarness::new(vec![healthy("gone")]);
    for _ in 0..=MAX_SAMPLES_PER_SERIES {
        harness.daemon_data.apply_response(vec![healthy("prod")], &vec![vip_bypass_event("x"); 3], harness.now);
    }
    let series = harness.daemon_data.node_metric_series(&healthy("prod"), "cp1").unwrap();
    assert_eq!((series[0].len(), harness.daemon_data.events.len()), (MAX_SAMPLES_PER_SERIES, MAX_EVENTS));
    assert!(harness.daemon_data.node_metric_series(&healthy("gone"), "cp1").is_none());
}

#[test]
fn maps_special_keys_and_ignores_unbound_ones() {
    let plain = |code: KeyCode| key_bindings::action_for_key(code.into());
    let control =
        |character| key_bindings::action_for_key(KeyEvent::new(KeyCode::Char(character), KeyModifiers::CONTROL));
    assert_eq!([KeyCode::Up, KeyCode::Down].map(plain), [Some(KeyAction::Scroll(-1)), Some(KeyAction::Scroll(1))]);
    assert_eq!(plain(KeyCode::Esc), Some(KeyAction::ShowView(TopView::Overview)));
    assert_eq!(['c', 'd', '4'].map(control), [Some(KeyAction::Quit); 3]);
    assert_eq!(['z', 'l'].map(control), [Some(KeyAction::Suspend), Some(KeyAction::Redraw)]);
    assert_eq!([plain(KeyCode::F(5)), plain(KeyCode::Char('x')), control('q')], [None; 3]);
}
