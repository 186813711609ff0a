//! Checks, for each second of every rehearsal, that `status` with and without a daemon, the dashboard, the
//! notifications and `report` agree.
//!
//! A rehearsal is a simulated outage. The headline is the summary at the top of each output, and a cell is the state of
//! one layer, such as etcd, on one node.

use std::collections::BTreeSet;
use std::time::Duration;

use defib_config::playbook;
use defib_engine::diagnosis::ClusterEnvironment;
use defib_engine::fleet::FleetSettings;
use defib_engine::interface::event::{DefibProcessHealth, EngineEvent, StepExecutionPermit};
use defib_engine::interface::record::JournalBatch;
use defib_engine::interface::record::RunOutcome;
use defib_engine::interface::saved_state::SavedState;
use defib_engine::interface::settings::OperatingMode;
use defib_engine::interface::status::ClusterStatus;
use defib_engine::observation::{ClusterId, ProbeKind, ProbeTarget};
use defib_engine::playbook::Playbook;
use defib_engine::time::{ClockReading, MonotonicTime};
use defib_journal::NotificationBody;
use defib_journal::record_body::ClusterStateBody;
use defib_journal::{HeadlineTextParts, NewRecord, RecordBody, RecordRow, engine_output_to_rows};
use defib_presentation::api;
use defib_presentation::api::{
    ClusterStateContext, ClusterStateJson, FindingKeyJson, HealthLevel, MonitoredClusterInfo,
};
use defib_presentation::journal_replay::JournalHistory;
use defib_presentation::notify::notification_thread::ClusterNotificationState;
use defib_presentation::report::cluster_state_recorder::ClusterStateRecorder;
use defib_presentation::report::{describe_overall_cause, incidents};
use defib_presentation::report::{postmortem, status_screen};
use defib_presentation::status_hub::StatusHubSettings;
use defib_simulator::scenario::Scenario;
use defib_simulator::world::{SIMULATED_CLUSTER_NAME, SIMULATION_START_TIME, SimulatedWorld};
use defib_simulator::{scenario, world};

use crate::daemon::rehearsal::DELAY_BEFORE_FIRST_EVENT;
use crate::engine_driver::{EngineDriver, EngineIo};

const SECOND: Duration = Duration::from_secs(1);
const SEED: u64 = 1;

/// Collects the engine's requests in one iteration.
#[derive(Default)]
struct CapturingEngineIo {
    batches: Vec<JournalBatch>,
    probes: Vec<(ProbeTarget, ProbeKind)>,
    steps: Vec<StepExecutionPermit>,
    state_recorder: ClusterStateRecorder,
}

impl EngineIo for CapturingEngineIo {
    fn write_journal_batch(&mut self, batch: JournalBatch) {
        self.batches.push(batch);
    }
    fn request_probe(&mut self, target: ProbeTarget, kind: ProbeKind) {
        self.probes.push((target, kind));
    }
    fn start_step(&mut self, step: StepExecutionPermit) {
        self.steps.push(step);
    }
    fn set_api_route(&mut self, _: &ClusterId, _: defib_engine::state::apiserver_route::ApiRoute) {}
    fn publish_status(&mut self, cluster: &ClusterId, status: &ClusterStatus) {
        self.state_recorder.update_status(cluster, status);
    }
}

fn test_cluster() -> MonitoredClusterInfo {
    let numbered = |prefix: &str| (1..=3).map(|number| format!("{prefix}{number}")).collect();
    let nodes = numbered("cp");
    let node_addresses = numbered("192.0.2.");
    let vip = Some("192.0.2.100:6443".to_owned());
    MonitoredClusterInfo {
        name: SIMULATED_CLUSTER_NAME.to_owned(),
        nodes,
        node_addresses,
        vip,
        environment: ClusterEnvironment::TALOS_ON_PROXMOX,
        ..MonitoredClusterInfo::default()
    }
}

/// Returns the engine's settings for a scenario, with every playbook allowed that defib may run by itself.
fn scenario_settings(scenario: &Scenario, mode: OperatingMode, playbooks: &[Playbook]) -> FleetSettings {
    let mut settings = world::simulated_fleet_settings(3, mode, playbooks.to_vec());
    let is_allowed = |candidate: &&Playbook| {
        !candidate.is_manual_only() && playbook::find_overriding_custom_playbook(playbooks, candidate).is_none()
    };
    let allows = |name: &String| playbooks.iter().filter(is_allowed).any(|candidate| candidate.name == *name);
    settings.clusters.values_mut().for_each(|cluster| cluster.allowed_playbooks.retain(allows));
    if scenario.node_count_on_first_hypervisor_host.is_some() {
        world::enable_hypervisor_probes(&mut settings);
    }
    settings
}

struct StatusSample {
    now: ClockReading,
    status: ClusterStatus,
    /// The number of journal rows written so far.
    row_count: usize,
}

/// Plays a scenario for as long as `defib rehearse` does. Returns the journal, and one sample per second starting at
/// the first fault.
fn simulate(scenario: &Scenario, mode: OperatingMode, playbooks: &[Playbook]) -> (Vec<RecordRow>, Vec<StatusSample>) {
    let settings = scenario_settings(scenario, mode, playbooks);
    let hub_settings =
        StatusHubSettings { mode, clusters: vec![test_cluster()], simulated: true, ..StatusHubSettings::default() };
    let first_fault = MonotonicTime(0) + DELAY_BEFORE_FIRST_EVENT;
    let mut next_second = MonotonicTime(10_000);
    let mut world = SimulatedWorld::new(&settings, scenario.build_model(SEED), SEED);
    let mut driver =
        EngineDriver::new(&settings, &SavedState::default(), clock_at(next_second), CapturingEngineIo::default());
    let mut scenario_events = scenario.events.iter().peekable();
    let mut next_iteration_at = None;
    let mut writable_for_s = 0;
    let mut rows = Vec::<NewRecord>::new();
    let mut samples = Vec::new();
    let mut now = clock_at(next_second);
    loop {
        now = clock_at(
            [world.next_event_at(), next_iteration_at]
                .into_iter()
                .flatten()
                .fold(next_second, MonotonicTime::min)
                .max(now.monotonic),
        );
        while let Some(scenario_event) =
            scenario_events.next_if(|scenario_event| first_fault + scenario_event.offset_from_start <= now.monotonic)
        {
            apply_scenario_event(&mut world, scenario_event);
        }
        let is_daemon_running = true;
        let mut events = world.advance_to(now.monotonic, is_daemon_running);
        let health = DefibProcessHealth { timer_lag: Duration::ZERO, pause_reason_from_file: None };
        if now.monotonic == next_second {
            events.push(EngineEvent::DefibProcessHealth(health));
        }
        next_iteration_at = driver
            .run_iteration(events, now)
            .map(|next_iteration_at| next_iteration_at.max(MonotonicTime(now.monotonic.0 + 1)));
        let CapturingEngineIo { batches, probes, steps, state_recorder } = &mut driver.io;
        for batch in batches.drain(..) {
            rows.extend(engine_output_to_rows::to_write_batch(&batch, None).records);
            let stored_event =
                EngineEvent::JournalBatchStored { cluster: batch.cluster, batch_id: batch.id, result: Ok(()) };
            world.schedule_event(Duration::from_millis(2), stored_event);
        }
        rows.extend(state_recorder.take_due_records(&hub_settings, now));
        probes.drain(..).for_each(|(target, kind)| world.request_probe(&target, kind));
        steps.drain(..).for_each(|step| drop(world.start_step(&step)));
        if now.monotonic < next_second {
            continue;
        }
        next_second = next_second + SECOND;
        if now.monotonic < first_fault {
            continue;
        }
        let Some(status) = driver.cluster_status(&SIMULATED_CLUSTER_NAME.to_owned()) else { continue };
        samples.push(StatusSample { now, status: status.clone(), row_count: rows.len() });
        let secs_since_last_event = now.monotonic.duration_since(first_fault + scenario.duration()).as_secs();
        writable_for_s = if secs_since_last_event > 0 && world.model.accepts_writes() { writable_for_s + 1 } else { 0 };
        // End as a rehearsal does: after a recovery, waiting up to 6 minutes for full health, or after 20 minutes.
        if writable_for_s > 30
            && status.active_run.is_none()
            && (!status.has_outage_or_degradation() || secs_since_last_event >= 360)
            || secs_since_last_event >= 1_200
        {
            break;
        }
    }
    (to_numbered_rows(rows), samples)
}

fn clock_at(monotonic: MonotonicTime) -> ClockReading {
    ClockReading { monotonic, wall: SIMULATION_START_TIME.later_by(monotonic.duration_since(MonotonicTime(0))) }
}

fn apply_scenario_event(world: &mut SimulatedWorld, scenario_event: &scenario::ScenarioEvent) {
    for fault in &scenario_event.faults {
        if scenario_event.injects_faults {
            world.model.inject_fault(fault)
        } else {
            world.model.clear_fault(fault)
        };
    }
}

fn to_numbered_rows(rows: Vec<NewRecord>) -> Vec<RecordRow> {
    let to_row = |(seq, record): (i64, NewRecord)| {
        let (kind, json) = record.body.to_columns().unwrap();
        RecordRow::from_columns(seq, record.at_ms, &record.cluster, &kind, json)
    };
    (1..).zip(rows).map(to_row).collect()
}

fn collapse_whitespace(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Returns the visible text of an HTML page.
fn html_text(page: &str) -> String {
    let text = page.split('<').map(|piece| piece.split_once('>').map_or(piece, |(_, text)| text));
    String::from_iter(text).replace("&#39;", "'").replace("&quot;", "\"")
}

/// Asserts that the terminal, the dashboard and the journal give the same headline and cells.
fn assert_screens_agree(live: &ClusterStateJson, from_journal: &ClusterStateJson, context: &str) {
    let render =
        |state| collapse_whitespace(&status_screen::render_status_screen(state, &[], "defib", usize::MAX).join("\n"));
    let with_daemon = render(live);
    let without_daemon = render(from_journal);
    let page = collapse_whitespace(&html_text(&defib_presentation::web::render_page_without_history_or_forms(
        &test_cluster(),
        live,
    )));
    let level = live.headline.health_level;
    let (shown_level, title, sentence) = live.headline.level_title_and_sentence();
    let unsplit_sentence = HeadlineTextParts::from_statement(sentence.trim_end_matches('.'));
    let parts = live.headline.displayed_text_parts().unwrap_or(&unsplit_sentence);
    let headline_text = format!("{} {title} {}.", shown_level.symbol(), parts.full_sentence);
    for text in [&headline_text].into_iter().chain(&parts.notes) {
        assert!(page.contains(&collapse_whitespace(text)), "{context}: {text}\n{page}");
    }
    // The terminal shows the parts of the sentence on separate lines. A risk's problem replaces the statement.
    let statement = Some(&parts.statement).filter(|_| shown_level != HealthLevel::Risk || parts.problem.is_none());
    for part in statement.into_iter().chain(&parts.problem).chain(&parts.reason).chain(&parts.notes) {
        let part = collapse_whitespace(part).to_lowercase();
        assert!(with_daemon.to_lowercase().contains(&part), "{context}: {part}\n{with_daemon}");
    }
    // Of a terminal's 24 rows, `defib status` needs two for its footer.
    let screen = status_screen::render_status_screen(live, &[], "defib", 22);
    assert!(defib_presentation::report::count_terminal_rows(&screen) <= 22, "{context}:\n{}", screen.join("\n"));
    let essentials = live.headline.impact.iter().chain(&live.headline.next_steps);
    // Join continued lines as a shell does.
    let shown = collapse_whitespace(&screen.join("\n").replace("\\\n", ""));
    assert!(
        essentials.into_iter().all(|text| shown.contains(&collapse_whitespace(&text.to_string()))),
        "{context}: {screen:#?}"
    );
    defib_scenarios::check_steps_against_warnings(&test_cluster(), live).expect(context);
    assert_eq!(live.headline.impact.is_some(), level != HealthLevel::Healthy, "{context}");
    // Ignore numbers in the reasons: they date from the time of the journal row.
    let playbooks = |screen: &str| {
        let lines = screen.split_once("PLAYBOOKS").map_or("", |(_, lines)| lines);
        let words = lines.split([' ', '(']).filter(|word| !word.starts_with(|first: char| first.is_ascii_digit()));
        words.collect::<Vec<_>>().join(" ")
    };
    assert_eq!(playbooks(&with_daemon), playbooks(&without_daemon), "{context}");
    assert_eq!(
        (live.per_node_stack_layers(), live.findings_between_root_and_outage()),
        (from_journal.per_node_stack_layers(), from_journal.findings_between_root_and_outage()),
        "{context}"
    );
    for layer in live.per_node_stack_layers() {
        let cells: Vec<String> = live.nodes.iter().map(|node| live.status_cell(layer, node).to_string()).collect();
        assert!(page.contains(&format!("{}{}", layer.label(), cells.concat())), "{context}: {cells:?}\n{page}");
        let row = format!("{} {}", layer.label(), cells.join(" "));
        let shown = with_daemon.contains(&row) && without_daemon.contains(&row);
        assert!(
            shown || matches!(level, HealthLevel::Healthy | HealthLevel::Risk),
            "{context}: {row}\n{with_daemon}\n{without_daemon}"
        );
    }
}

/// The report of the worst incident must be at least as severe as the status, and name the cause that the status has.
fn assert_report_agrees(
    rows: &[RecordRow],
    status: &ClusterStatus,
    mode: OperatingMode,
    now: ClockReading,
    context: &str,
) {
    let Some(incident) = status.worst_incident() else { return };
    let monitored_cluster = test_cluster();
    let source = postmortem::PostmortemInput {
        cluster_and_mode: monitored_cluster.with_operating_mode(mode),
        incident: &incident.id,
        rows,
        unreadable_journal_row_ids: &[],
        journal_end_ms: now.wall.0 + 1,
        daemon_running: true,
        simulated: true,
        checks_own_connectivity: true,
    };
    // An incident is journaled only after five seconds, so there may be no report yet.
    let Some(report) = postmortem::build_postmortem(source) else { return };
    let level = HealthLevel::from_status(status);
    assert!(report.worst_level >= level || report.ended_at_ms.is_some(), "{context}: {level} is not in {report:#?}");
    assert_eq!(
        report.root_cause.map(|root| root.finding).as_deref(),
        Some(incident.explanation.cause.rule_name),
        "{context}"
    );
}

/// Asserts what must hold for a rehearsal's whole journal. `last_message` is its last notification.
fn assert_journal_agrees(name: &str, mode: OperatingMode, rows: &[RecordRow], last_message: Option<&NotificationBody>) {
    let context = format!("{name} in mode {mode}");
    defib_scenarios::check_incident_views(&test_cluster(), mode, rows).expect(&context);
    let records = Vec::from_iter(
        rows.iter().filter_map(|row| if let RecordBody::Incident(record) = &row.body { Some(record) } else { None }),
    );
    let outcomes =
        rows.iter().filter_map(|row| if let RecordBody::RunEnd(end) = &row.body { end.outcome() } else { None });
    if outcomes.clone().all(|outcome| !matches!(outcome, RunOutcome::Failed | RunOutcome::FindingRecurred)) {
        let after_repair = records.iter().find(|record| record.text.contains("started after repair"));
        assert_eq!(after_repair, None, "{context}");
    }
    if name == "incident-a" {
        assert_eq!(
            BTreeSet::from_iter(records.iter().map(|record| &record.incident)).len(),
            1,
            "{context}: {records:#?}"
        );
    }
    let explanation = incidents::main_explanation(rows.iter().map(|row| &row.body));
    if let Some((message, explanation)) =
        last_message.filter(|message| message.text.contains("\nResolution: ")).zip(explanation)
    {
        let cause = describe_overall_cause(&explanation, true);
        let cause =
            cause.strip_prefix("not identified (symptom: ").map_or(&*cause, |cause| cause.trim_end_matches(')'));
        assert!(message.text.contains(cause), "{context}: {cause}\n{}", message.text);
    }
}

/// Once `incident-b` has been blamed on memory, every view of the incident must say so.
fn assert_names_memory(text: &str, context: &str) {
    let is_named = text.contains("memory") || text.contains("OOM");
    assert!(is_named && !text.contains("That problem has ended"), "{context}: {text}");
}

fn assert_state_is_recorded(
    headline: api::ClusterHeadline,
    root: Option<FindingKeyJson>,
    recorded: ClusterStateBody,
    context: &str,
) {
    assert_eq!(
        (headline.health_level.name(), &root),
        (&*recorded.health_level, &recorded.root_cause.as_ref().map(FindingKeyJson::from)),
        "{context}"
    );
    // The reason for an unknown state contains changing numbers.
    assert!(
        headline.state_description == recorded.summary || headline.health_level == HealthLevel::Unknown,
        "{context}: {headline:#?} {recorded:#?}"
    );
    assert_eq!(
        (headline.other_problems, headline.impact.map(|impact| impact.to_string()), headline.cause_confidence),
        (recorded.other_problems, recorded.impact, recorded.cause_confidence),
        "{context}"
    );
}

fn assert_outputs_agree(scenario: &Scenario, mode: OperatingMode, playbooks: &[Playbook]) {
    let (rows, samples) = simulate(scenario, mode, playbooks);
    let monitored_cluster = test_cluster();
    let cluster_info = monitored_cluster.with_operating_mode(mode);
    let mut history = JournalHistory::default();
    let mut notification_state = ClusterNotificationState::default();
    let mut applied_row_count = 0;
    let mut live = api::build_cluster_state(ClusterStateContext::default(), None);
    let mut last_checked_state_seq = None;
    let mut last_checked_report_key = None;
    let mut last_message = None;
    let mut is_memory_identified = false;
    for StatusSample { now, mut status, row_count } in samples {
        let context = format!(
            "{} in mode {mode} at {:?}",
            scenario.name,
            now.monotonic.duration_since(MonotonicTime(0) + DELAY_BEFORE_FIRST_EVENT)
        );
        let at = i64::try_from(now.monotonic.0).unwrap();
        for row in &rows[std::mem::replace(&mut applied_row_count, row_count)..row_count] {
            notification_state.apply_record(&row.body, history.apply_row(row), at, at);
        }
        let cluster = history.cluster(SIMULATED_CLUSTER_NAME);
        let (row, recorded) = cluster.last_recorded_state.clone().unwrap();
        // Rendering is slow, so compare screens and reports only when the state changes.
        if last_checked_state_seq.replace(row.seq) != Some(row.seq) {
            live = api::build_cluster_state(ClusterStateContext::without_daemon(cluster_info, now), Some(&status));
            let checks_own_connectivity = true;
            assert_screens_agree(&live, &cluster.state_at(cluster_info, checks_own_connectivity, now.wall.0), &context);
        }
        let report_key = (
            recorded.health_level.clone(),
            recorded.worst_incident.clone(),
            recorded.root_cause.clone(),
            cluster.incident_rows.len(),
        );
        if last_checked_report_key.replace(report_key.clone()) != Some(report_key) {
            assert_report_agrees(&rows[..row_count], &status, mode, now, &context);
        }
        status.playbook_decisions = Vec::new();
        status.active_run = None;
        let headline = api::build_headline(cluster_info, Some(&status));

        let root = status.root_cause().map(FindingKeyJson::from);
        assert_state_is_recorded(headline.clone(), root.clone(), recorded, &context);
        is_memory_identified |=
            scenario.name == "incident-b" && root.as_ref().is_some_and(|root| root.finding.contains("memory"));
        let must_name_memory = is_memory_identified && !status.open_incidents.is_empty();
        if must_name_memory {
            assert_names_memory(&headline.cause_description.unwrap_or_default().to_string(), &context);
        }
        if let Some(message) = notification_state.take_due_notification(&live, now, &[]) {
            if must_name_memory {
                assert_names_memory(&message.text, &context);
            }
            assert_eq!(
                (&*message.health_level, message.root_cause.as_ref().map(FindingKeyJson::from)),
                (headline.health_level.name(), root),
                "{context}"
            );
            assert!(message.text.contains(&live.headline.state_description), "{context}: {}", message.text);
            last_message = Some(message);
        }
    }
    assert_eq!(is_memory_identified, scenario.name == "incident-b");
    assert_journal_agrees(&scenario.name, mode, &rows, last_message.as_ref());
}

#[test]
fn all_views_agree_in_every_second_of_every_rehearsal_in_mode_act() {
    assert_all_rehearsals_agree(OperatingMode::Act);
}

#[test]
fn all_views_agree_in_every_second_of_every_rehearsal_in_mode_observe() {
    assert_all_rehearsals_agree(OperatingMode::Observe);
}

fn assert_all_rehearsals_agree(mode: OperatingMode) {
    let playbooks = playbook::load_playbooks(playbook::BUILTIN_PLAYBOOKS, None).unwrap();
    let scenarios = scenario::all_scenarios();
    assert!(scenarios.len() > 40);
    // Each failure prints its message, and the other scenarios are still played.
    let fails = |scenario: &&Scenario| {
        std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| assert_outputs_agree(scenario, mode, &playbooks)))
            .is_err()
    };
    assert_eq!(scenarios.iter().filter(fails).map(|scenario| &scenario.name).collect::<Vec<_>>(), [""; 0]);
}
