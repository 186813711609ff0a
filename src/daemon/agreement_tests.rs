//! Every rehearsal, second by second: `status` with and without a daemon, the page, the messages and `report` agree.

use std::collections::BTreeSet;
use std::time::Duration;

use defib_engine::event::{EngineEvent, ObserverHealth, StepPermit};
use defib_engine::observation::{ClusterId, ProbeKind, ProbeTarget};
use defib_engine::playbook::Playbook;
use defib_engine::record::JournalBatch;
use defib_engine::saved::SavedState;
use defib_engine::settings::OperatingMode;
use defib_engine::status::ClusterStatus;
use defib_engine::time::{ClockReading, MonotonicTime};
use defib_model::scenario::{self, Scenario};
use defib_model::world::{self, CLUSTER, START_TIME, SimulatedWorld};

use crate::api::{self, ClusterStateJson, FindingKeyJson, HealthLevel, StateContext, WatchedCluster};
use crate::daemon::rehearsal::QUIET;
use crate::driver::{Driver, Ports};
use crate::history::JournalHistory;
use crate::hub::HubSettings;
use crate::journal::{NewRecord, RecordBody, RecordRow, records};
use crate::notify::thread::NotificationThread;
use crate::playbook;
use crate::report::recorded::StateRecorder;
use crate::report::{postmortem, status_screen};

const SECOND: Duration = Duration::from_secs(1);

/// What the engine asks for in a turn.
#[derive(Default)]
struct Asked {
    batches: Vec<JournalBatch>,
    probes: Vec<(ProbeTarget, ProbeKind)>,
    steps: Vec<StepPermit>,
    states: StateRecorder,
}

impl Ports for Asked {
    fn write(&mut self, batch: JournalBatch) {
        self.batches.push(batch);
    }
    fn ask(&mut self, target: ProbeTarget, kind: ProbeKind) {
        self.probes.push((target, kind));
    }
    fn start(&mut self, step: StepPermit) {
        self.steps.push(step);
    }
    fn route(&mut self, _: &ClusterId, _: defib_engine::route::ApiRoute) {}
    fn publish(&mut self, cluster: &ClusterId, status: &ClusterStatus) {
        self.states.observe(cluster, status);
    }
}

fn watched() -> WatchedCluster {
    let each = |before: &str| (1..=3).map(|number| format!("{before}{number}")).collect();
    let (nodes, addresses, vip) = (each("cp"), each("192.0.2."), Some("192.0.2.100:6443".to_owned()));
    WatchedCluster { name: CLUSTER.to_owned(), nodes, addresses, vip, talos: true, ..WatchedCluster::default() }
}

/// Plays a story for as long as `defib rehearse` does. Returns the journal, and for each second from the first fault
/// on the time, the engine's status and the number of rows.
fn play(
    story: &Scenario,
    mode: OperatingMode,
    playbooks: &[Playbook],
) -> (Vec<RecordRow>, Vec<(ClockReading, ClusterStatus, usize)>) {
    let mut settings = world::model_settings(3, mode, playbooks.to_vec());
    let runs = |one: &&Playbook| !one.is_manual_only() && playbook::superseded_by(playbooks, one).is_none();
    let armed = |name: &String| playbooks.iter().filter(runs).any(|one| one.name == *name);
    settings.clusters.values_mut().for_each(|cluster| cluster.allowed_playbooks.retain(armed));
    if story.on_hypervisor.is_some() {
        world::enable_hypervisor_probes(&mut settings);
    }
    let settled = HubSettings { mode, clusters: vec![watched()], simulated: true, ..HubSettings::default() };
    let at = |mono: MonotonicTime| ClockReading { mono, wall: START_TIME.after(mono.since(MonotonicTime(0))) };
    let (first, mut second) = (MonotonicTime(0) + QUIET, MonotonicTime(10_000));
    let mut world = SimulatedWorld::new(&settings, story.build_model(1), 1);
    let mut driver = Driver::new(&settings, &SavedState::default(), at(second), Asked::default());
    let (mut cues, mut wake, mut served_for) = (story.events.iter().peekable(), None, 0);
    let (mut rows, mut seconds) = (Vec::<NewRecord>::new(), Vec::new());
    let mut now = at(second);
    loop {
        now = at([world.next_event_at(), wake].into_iter().flatten().fold(second, MonotonicTime::min).max(now.mono));
        while let Some(cue) = cues.next_if(|cue| first + cue.at <= now.mono) {
            for fault in &cue.faults {
                if cue.injects {
                    world.model.inject(fault)
                } else {
                    world.model.clear_fault(fault)
                };
            }
        }
        let mut events = world.advance(now.mono, true);
        let health = ObserverHealth { timer_lag: Duration::ZERO, pause_file: None };
        events.extend((now.mono == second).then_some(EngineEvent::ObserverHealth(health)));
        wake = driver.turn(events, now).map(|wake| wake.max(MonotonicTime(now.mono.0 + 1)));
        let Asked { batches, probes, steps, states } = &mut driver.ports;
        for batch in batches.drain(..) {
            rows.extend(records::to_write_batch(&batch, None).records);
            let stored = EngineEvent::BatchStored { cluster: batch.cluster, batch: batch.id, result: Ok(()) };
            world.emit(Duration::from_millis(2), stored);
        }
        rows.extend(states.take_due_records(&settled, now));
        probes.drain(..).for_each(|(target, kind)| world.request_probe(&target, kind));
        steps.drain(..).for_each(|step| drop(world.start_step(&step)));
        if now.mono < second {
            continue;
        }
        second = second + SECOND;
        let Some(status) = driver.status(&CLUSTER.to_owned()).filter(|_| now.mono >= first) else { continue };
        seconds.push((now, status.clone(), rows.len()));
        let after = now.mono.since(first + story.duration()).as_secs();
        served_for = if after > 0 && world.model.accepts_writes() { served_for + 1 } else { 0 };
        if served_for > 30 && status.run.is_none() && (!status.has_failure() || after >= 360) || after >= 1_200 {
            break;
        }
    }
    let stored = |(seq, record): (i64, NewRecord)| {
        let (kind, json) = record.body.to_columns().unwrap();
        RecordRow::from_columns(seq, record.at_ms, &record.cluster, &kind, json)
    };
    ((1..).zip(rows).map(stored).collect(), seconds)
}

/// Words without their layout.
fn flat(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// What a person reads on a page.
fn text_of(page: &str) -> String {
    let text = page.split('<').map(|piece| piece.split_once('>').map_or(piece, |(_, text)| text));
    String::from_iter(text).replace("&#39;", "'").replace("&quot;", "\"")
}

/// The terminal and the page have the same first line and the same cells, and the journal has them, too.
fn screens_agree(live: &ClusterStateJson, folded: &ClusterStateJson, when: &str) {
    let terminal = |state| flat(&status_screen::render_status(state, &[], "defib", usize::MAX).join("\n"));
    let (with, without) = (terminal(live), terminal(folded));
    let page = flat(&text_of(&crate::web::page_of_state(&watched(), live)));
    let level = live.headline.state;
    let (shown_level, title, sentence) = live.headline.summary();
    let first = flat(&format!("{} {title} {sentence}", shown_level.symbol()));
    assert!(page.contains(&first) && with.contains(&flat(sentence)), "{when}: {first}\n{page}\n{with}");
    // Two lines of the screen are about the daemon.
    let screen = status_screen::render_status(live, &[], "defib", 22);
    assert!(crate::report::terminal_rows(&screen) <= 22, "{when}:\n{}", screen.join("\n"));
    let first_lines = live.headline.affected.iter().chain(&live.headline.next_steps);
    // As a shell reads a command that is continued.
    let shown = flat(&screen.join("\n").replace("\\\n", ""));
    assert!(first_lines.into_iter().all(|text| shown.contains(&flat(text))), "{when}: {screen:#?}");
    assert_eq!(live.headline.affected.is_some(), level != HealthLevel::Healthy, "{when}");
    // Their reasons have figures, which are those of the row's own moment.
    let playbooks = |screen: &str| {
        let lines = screen.split_once("PLAYBOOKS").map_or("", |(_, lines)| lines);
        let words = lines.split([' ', '(']).filter(|word| !word.starts_with(|first: char| first.is_ascii_digit()));
        words.collect::<Vec<_>>().join(" ")
    };
    assert_eq!(playbooks(&with), playbooks(&without), "{when}");
    assert_eq!((live.layers(), live.effects()), (folded.layers(), folded.effects()), "{when}");
    for layer in live.layers() {
        let cells: Vec<String> = live.nodes.iter().map(|node| live.cell(layer, node).to_string()).collect();
        assert!(page.contains(&format!("{}{}", layer.name(), cells.concat())), "{when}: {cells:?}\n{page}");
        let row = format!("{} {}", layer.name(), cells.join(" "));
        let shown = with.contains(&row) && without.contains(&row);
        assert!(shown || matches!(level, HealthLevel::Healthy | HealthLevel::Risk), "{when}: {row}\n{with}\n{without}");
    }
}

/// While an incident is at its worst, `report` names the root that `status` names. Later it names one that `status`
/// has named.
fn report_agrees(rows: &[RecordRow], status: &ClusterStatus, (mode, now): (OperatingMode, ClockReading), when: &str) {
    let Some(incident) = status.worst_incident() else { return };
    let (watched, harmless) = (watched(), BTreeSet::new());
    let source = postmortem::PostmortemInput {
        context: watched.text_context(mode),
        incident: &incident.id,
        rows,
        damaged: &[],
        until_ms: now.wall.0 + 1,
        daemon_running: true,
        simulated: true,
        has_network_checks: true,
        harmless_playbooks: &harmless,
    };
    // The journal gets an incident after five seconds.
    let Some(report) = postmortem::build_postmortem(source) else { return };
    let (level, root) = (HealthLevel::from_status(status), status.root_cause().map(FindingKeyJson::from));
    assert!(report.worst_level >= level || report.ended_ms.is_some(), "{when}: {level} is not in {report:#?}");
    let named = |row: &RecordRow| matches!(&row.body, RecordBody::State(one) if one.root.as_ref().map(FindingKeyJson::from) == report.root);
    let past_its_worst = level < report.worst_level && rows.iter().any(named);
    assert!(report.root == root || past_its_worst, "{when}: status has {root:?}, report {:?}", report.root);
}

fn agrees(story: &Scenario, mode: OperatingMode, playbooks: &[Playbook]) {
    let (rows, seconds) = play(story, mode, playbooks);
    let watched = watched();
    let about = watched.text_context(mode);
    let (mut past, mut thread, mut taken) = (JournalHistory::default(), NotificationThread::default(), 0);
    let (mut live, mut written, mut reported) = (api::build_cluster_state(StateContext::default(), None), None, None);
    for (now, mut status, upto) in seconds {
        let when = format!("{} in mode {mode} at {:?}", story.name, now.mono.since(MonotonicTime(0) + QUIET));
        let at = i64::try_from(now.mono.0).unwrap();
        for row in &rows[std::mem::replace(&mut taken, upto)..upto] {
            thread.apply_record(&row.body, past.apply_row(row), at, at);
        }
        let cluster = past.cluster(CLUSTER);
        let (row, shown) = cluster.last_state.clone().unwrap();
        // Screens and reports take long to make. So they are compared when the state has changed.
        if written.replace(row.seq) != Some(row.seq) {
            live = api::build_cluster_state(StateContext::without_daemon(about, now), Some(&status));
            screens_agree(&live, &cluster.state_at(about, true, now.wall.0), &when);
        }
        let cause = (shown.state.clone(), shown.incident.clone(), shown.root.clone(), cluster.incident_rows.len());
        if reported.replace(cause.clone()) != Some(cause) {
            report_agrees(&rows[..upto], &status, (mode, now), &when);
        }
        (status.decisions, status.run) = (Vec::new(), None);
        let (is, root) = (api::build_headline(about, Some(&status)), status.root_cause().map(FindingKeyJson::from));
        assert_eq!((is.state.name(), &root), (&*shown.state, &shown.root.as_ref().map(FindingKeyJson::from)), "{when}");
        // The reason why something is unknown has figures.
        assert!(is.sentence == shown.summary || is.state == HealthLevel::Unknown, "{when}: {is:#?} {shown:#?}");
        assert_eq!(
            (is.other_problems, is.affected, is.confidence),
            (shown.other_causes, shown.affected, shown.confidence),
            "{when}"
        );
        if let Some(message) = thread.poll_notice(&live, now, &[]) {
            assert_eq!(
                (&*message.state, message.root.as_ref().map(FindingKeyJson::from)),
                (is.state.name(), root),
                "{when}"
            );
            assert!(message.text.contains(&live.headline.sentence), "{when}: {}", message.text);
        }
    }
}

#[test]
fn status_report_page_and_messages_agree_in_every_second_of_every_rehearsal() {
    let playbooks = playbook::load_playbooks(playbook::BUILTIN_PLAYBOOKS, None).unwrap();
    let observed = scenario::find("incident-a").map(|story| (story, OperatingMode::Observe));
    let plays: Vec<_> = scenario::all().into_iter().map(|story| (story, OperatingMode::Act)).chain(observed).collect();
    assert!(plays.len() > 40);
    // Each failure prints its message, and the other stories are still played.
    let fails = |(story, mode): &&(Scenario, OperatingMode)| {
        std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| agrees(story, *mode, &playbooks))).is_err()
    };
    assert_eq!(plays.iter().filter(fails).map(|(story, _)| &story.name).collect::<Vec<_>>(), [""; 0]);
}
