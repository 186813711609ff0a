//! Replays a recording through a fresh engine, with the recorded or changed settings, up to the first action that
//! differs.
//!
//! The engine is pure: the same iterations give the same records, so every difference comes from the changed settings.
//! After the first differing action the recorded observations no longer apply, because the cluster would have reacted
//! differently. The replay stops there and says so.
//!
//! Actions are compared from the time the incident opened. Some facts need history, such as rates over minutes and a
//! pod's age. By then the engine knows them, as far as the recording goes back. The recording lacks other clusters'
//! observations, which may have proved that defib's own network worked.
//!
//! An *iteration* is one pass of the daemon's main loop. An *intent* is the journal row that is written before a
//! playbook step runs.

use std::collections::{BTreeMap, BTreeSet};

use defib_engine::fleet::FleetSettings;
use defib_engine::interface::command::{CommandReply, OperatorCommand, OperatorCommandPayload, RecoveryRequest};
use defib_engine::interface::event::{EngineEvent, StepExecutionPermit};
use defib_engine::interface::record::{JournalBatch, PlaybookStepId};
use defib_engine::interface::status::ClusterStatus;
use defib_engine::observation::{ClusterId, Observation, ProbeKind, ProbeTarget};
use defib_engine::playbook::Playbook;
use defib_engine::safety::blocker::Blocker;
use defib_engine::safety_check::EnabledSafetyChecks;
use defib_engine::state::apiserver_route::ApiRoute;
use defib_engine::time::ClockReading;
use defib_journal::RecordBody;
use defib_journal::recording::{
    RecordedBatch, RecordedEngineInput, RecordedRow, RecordedStepIntent, Recording, RecordingHeader, RecordingLine,
};

use crate::engine_driver::{EngineDriver, EngineIo};

#[derive(Clone, Debug, PartialEq)]
pub struct ReplayResult {
    /// The number of iterations that were played.
    pub engine_iteration_count: usize,
    /// The time of the last iteration.
    pub last_iteration_at: ClockReading,
    /// Actions since the incident opened that are the same as in the recording, each with its time.
    pub actions_matching_recording: Vec<(ClockReading, RecordedStepIntent)>,
    /// The first difference. The replay ended there.
    pub first_action_diff: Option<DecisionDiff>,
    /// The number of records that were compared: from the opening of the incident to the first difference.
    pub matching_record_count: usize,
    /// The first record that differs in more than its text.
    pub first_record_diff: Option<RecordDiff>,
    /// The first matching record whose text differs, for example in its wording or in the limit that it names.
    pub first_text_diff: Option<RecordDiff>,
    /// The safety check that was skipped because the recording predates its probe.
    pub skipped_safety_check: Option<&'static str>,
}

/// The recorded and the replayed decision at the time they diverge.
#[derive(Clone, Debug, PartialEq)]
pub struct DecisionDiff {
    pub diverged_at: ClockReading,
    pub recorded: ReplayDecision,
    pub replayed: ReplayDecision,
}

#[derive(Clone, Debug, PartialEq)]
pub enum ReplayDecision {
    Acted(RecordedStepIntent, Vec<PassedCheck>),
    Blocked(Vec<FailedCheck>),
    /// There is no playbook with this name.
    NoSuchPlaybook(String),
}

#[derive(Clone, Debug, PartialEq)]
pub struct PassedCheck {
    pub name: String,
    pub measured_values: String,
}

#[derive(Clone, Debug, PartialEq)]
pub struct FailedCheck {
    pub name: String,
    pub reason: String,
    pub unblock_condition: String,
}

/// Two records at the same time. `None`: there was no record.
#[derive(Clone, Debug, PartialEq)]
pub struct RecordDiff {
    pub diverged_at: ClockReading,
    pub recorded: Option<RecordedRow>,
    pub replayed: Option<RecordedRow>,
}

/// The settings of a recording, with these playbooks.
pub fn settings_from_recording(header: &RecordingHeader, playbooks: Vec<Playbook>) -> FleetSettings {
    FleetSettings {
        mode: header.mode,
        clusters: BTreeMap::from([(header.cluster.clone(), header.settings.cluster.clone())]),
        network_check_addresses: header.network_check_addresses.clone(),
        playbooks,
        disruption_limits: header.settings.disruption_limits,
        enabled_safety_checks: EnabledSafetyChecks::for_recording(
            &header.settings.cluster.enabled_probes,
            header.rereads_services,
        ),
    }
}

/// Replays the recording with `changed_settings`. The recording does not say why an action was not taken, because a
/// waiting playbook writes no record, so a second engine with `recorded_settings` determines that.
pub fn replay_recording(
    recording: &Recording,
    recorded_settings: &FleetSettings,
    changed_settings: &FleetSettings,
) -> ReplayResult {
    let header = &recording.header;
    let iterations = group_by_iteration(&recording.lines);
    let mut engine = ReplayEngine::new(header, changed_settings);
    let mut result = ReplayResult {
        engine_iteration_count: 0,
        last_iteration_at: header.first_iteration_at,
        actions_matching_recording: Vec::new(),
        first_action_diff: None,
        matching_record_count: 0,
        first_record_diff: None,
        first_text_diff: None,
        skipped_safety_check: changed_settings.enabled_safety_checks.disabled_check(),
    };
    let mut has_older_incidents = false;
    for (input, recorded_batches) in &iterations {
        engine.run_iteration(input, recorded_batches);
        let at = input.now;
        result.engine_iteration_count += 1;
        result.last_iteration_at = at;
        if at.monotonic < header.incident_opened_at.monotonic {
            continue;
        }
        // A version without explanations grouped the same findings differently, which decided nothing.
        has_older_incidents |= engine.recorded.rows.iter().any(RecordedRow::is_incident_without_explanation);
        let is_compared = |row: &&RecordedRow| !(row.is_advice() || has_older_incidents && row.is_incident());
        let [recorded, replayed] =
            [&engine.recorded.rows, &engine.replayed.rows].map(|rows| Vec::from_iter(rows.iter().filter(is_compared)));
        compare_rows(&mut result, at, &recorded, &replayed);
        let Some((recorded_action, replayed_action)) =
            compare_actions(&mut result, at, &engine.recorded.actions, &engine.replayed.actions)
        else {
            continue;
        };
        let mut unchanged_engine = ReplayEngine::new(header, recorded_settings);
        if recorded_action.is_none() {
            for (input, recorded_batches) in iterations.iter().take(result.engine_iteration_count) {
                unchanged_engine.run_iteration(input, recorded_batches);
            }
        }
        let recorded_decision = unchanged_engine.decision(
            recorded_action.as_ref().map(|action| engine.recorded.decision_for(action)),
            replayed_action.as_ref(),
            at,
        );
        let replayed_decision = engine.decision(
            replayed_action.as_ref().map(|action| engine.replayed.decision_for(action)),
            recorded_action.as_ref(),
            at,
        );
        result.first_action_diff =
            Some(DecisionDiff { diverged_at: at, recorded: recorded_decision, replayed: replayed_decision });
        break;
    }
    result
}

/// Groups the recorded batches by iteration. Ignores batches at the start whose iteration is not in the recording.
fn group_by_iteration(lines: &[RecordingLine]) -> Vec<(&RecordedEngineInput, Vec<&RecordedBatch>)> {
    let mut iterations: Vec<(&RecordedEngineInput, Vec<&RecordedBatch>)> = Vec::new();
    for line in lines {
        match (line, iterations.last_mut()) {
            (RecordingLine::EngineInput(input), _) => iterations.push((input, Vec::new())),
            (RecordingLine::Batch(batch), Some((_, recorded_batches))) => recorded_batches.push(batch),
            _ => {}
        }
    }
    iterations
}

/// A fresh engine, with its output and the recorded output.
struct ReplayEngine<'a> {
    cluster: &'a ClusterId,
    driver: EngineDriver<ReplayEngineIo>,
    recorded: EngineOutputLog,
    replayed: EngineOutputLog,
    /// The latest observation per probe, for [`repeat_observations`]. `None` unless the recording is from a version
    /// that lacked one of today's safety checks.
    latest_observations: Option<BTreeMap<(ProbeTarget, ProbeKind), Observation>>,
}

impl<'a> ReplayEngine<'a> {
    fn new(header: &'a RecordingHeader, settings: &FleetSettings) -> ReplayEngine<'a> {
        let driver =
            EngineDriver::new(settings, &header.initial_state.0, header.first_iteration_at, ReplayEngineIo::default());
        let latest_observations = settings.enabled_safety_checks.disabled_check().map(|_| BTreeMap::new());
        ReplayEngine {
            cluster: &header.cluster,
            driver,
            recorded: EngineOutputLog::default(),
            replayed: EngineOutputLog::default(),
            latest_observations,
        }
    }

    fn run_iteration(&mut self, input: &RecordedEngineInput, recorded_batches: &[&RecordedBatch]) {
        let ReplayEngine { cluster, driver, recorded, replayed, latest_observations } = self;
        recorded.begin_iteration();
        replayed.begin_iteration();
        let mut events = remap_events(input, cluster, recorded, replayed);
        if let Some(latest_observations) = latest_observations {
            let acted = recorded_batches.iter().any(|batch| !batch.intents.is_empty());
            let acted_at = if acted { Some(input.now) } else { None };
            repeat_observations(latest_observations, &mut driver.io.probe_requests, &mut events, acted_at);
        }
        driver.run_iteration(events, input.now);
        for batch in driver.io.batches.drain(..) {
            replayed.push_batch(batch.id);
            let RecordedBatch { records, intents, .. } = RecordedBatch::from_engine_output(&batch, input.now);
            replayed.extend(records.into_iter(), intents.into_iter());
        }
        for batch in recorded_batches {
            recorded.push_batch(batch.batch_number);
            recorded.extend(batch.records.iter().cloned(), batch.intents.iter().cloned());
        }
    }

    /// Returns the action that was taken, or why this engine does not take `other_action`.
    fn decision(
        &mut self,
        taken: Option<ReplayDecision>,
        other_action: Option<&RecordedStepIntent>,
        at: ClockReading,
    ) -> ReplayDecision {
        match (taken, other_action) {
            (Some(decision), _) => decision,
            (None, Some(action)) => self.find_blockers(action, at),
            (None, None) => ReplayDecision::Blocked(Vec::new()),
        }
    }

    /// Returns what blocks this action. The engine's records show only blockers of playbooks that would otherwise run,
    /// and its status only those that an open finding calls for. A preview shows all of them.
    fn find_blockers(&mut self, action: &RecordedStepIntent, at: ClockReading) -> ReplayDecision {
        let request = RecoveryRequest::for_playbook(self.cluster, &action.playbook, &action.node);
        let event = EngineEvent::CommandReceived(OperatorCommand {
            request_id: 0,
            requested_by: "defib replay".to_owned(),
            action: OperatorCommandPayload::Preview(request),
        });
        self.driver.run_iteration([event], at);
        let preview_plan = match self.driver.io.reply.take() {
            Some(CommandReply::Preview(preview)) => preview.plans.into_iter().next(),
            Some(CommandReply::Refused(_)) => return ReplayDecision::NoSuchPlaybook(action.playbook.clone()),
            _ => None,
        };
        let describe = |blocker: &Blocker| FailedCheck {
            name: blocker.check_name.to_owned(),
            reason: blocker.reason.to_string(),
            unblock_condition: blocker.unblock_condition.describe(at.monotonic),
        };
        let status = self.driver.cluster_status(self.cluster);
        let run = status.and_then(|status| status.active_run.as_ref());
        if let Some(run) = run
            && run.playbook == action.playbook
            && run.node == action.node
        {
            return ReplayDecision::Blocked(vec![FailedCheck {
                name: "run".to_owned(),
                reason: format!("{} is in progress, and defib {}", run.id, run.phase_description),
                unblock_condition: "no operator action is required".to_owned(),
            }]);
        }
        let is_match = |decision: &&defib_engine::interface::status::PlaybookDecision| {
            decision.playbook == action.playbook && decision.node == action.node
        };
        let decision = status.and_then(|status| status.playbook_decisions.iter().find(is_match));
        let results = match (decision, &preview_plan) {
            (Some(decision), _) => &decision.check_results,
            (None, Some(plan)) => &plan.check_results,
            (None, None) => return ReplayDecision::Blocked(Vec::new()),
        };
        ReplayDecision::Blocked(results.blockers.iter().map(describe).collect())
    }
}

/// Older versions refreshed fewer probes before an action. So at the time of a recorded action, each probe that this
/// engine requested gets its latest recorded observation again.
fn repeat_observations(
    latest: &mut BTreeMap<(ProbeTarget, ProbeKind), Observation>,
    requested: &mut BTreeSet<(ProbeTarget, ProbeKind)>,
    events: &mut Vec<EngineEvent>,
    acted_at: Option<ClockReading>,
) {
    for event in events.iter() {
        if let EngineEvent::ProbeCompleted(observation) = event {
            latest.insert((observation.target.clone(), observation.kind), observation.clone());
        }
    }
    let Some(now) = acted_at else { return };
    let restamp = |observation: &Observation| {
        EngineEvent::ProbeCompleted(Observation {
            sent_at: now.monotonic,
            finished_at: now.monotonic,
            ..observation.clone()
        })
    };
    events.extend(std::mem::take(requested).iter().filter_map(|probe| latest.get(probe)).map(restamp));
}

/// Returns the iteration's events, with batch and step ids mapped to this engine's.
fn remap_events(
    input: &RecordedEngineInput,
    cluster: &ClusterId,
    recorded: &mut EngineOutputLog,
    replayed: &mut EngineOutputLog,
) -> Vec<EngineEvent> {
    let mut events = Vec::new();
    // The replay may write batches that the recording lacks, and so has no acknowledgement for. Acknowledge them as
    // soon as no recorded batch is waiting.
    if recorded.unacked_batch_ids.is_empty() {
        let ack = |batch_id| EngineEvent::JournalBatchStored { cluster: cluster.clone(), batch_id, result: Ok(()) };
        events.extend(std::mem::take(&mut replayed.unacked_batch_ids).into_iter().map(ack));
    }
    for event in &input.events {
        match event {
            EngineEvent::JournalBatchStored { cluster, batch_id, result } => {
                recorded.unacked_batch_ids.remove(batch_id);
                let index = recorded.batch_ids.iter().rposition(|id| id == batch_id);
                let batch_id = index.and_then(|index| replayed.batch_ids.get(index)).copied();
                if let Some(batch_id) = batch_id
                    && replayed.unacked_batch_ids.remove(&batch_id)
                {
                    events.push(EngineEvent::JournalBatchStored {
                        cluster: cluster.clone(),
                        batch_id,
                        result: result.clone(),
                    });
                }
            }
            EngineEvent::StepEnded { cluster, step_id: step, outcome } => {
                let index = recorded.step_ids.iter().position(|id| *id == step.0);
                let step =
                    index.and_then(|index| replayed.step_ids.get(index)).cloned().unwrap_or_else(|| step.0.clone());
                events.push(EngineEvent::StepEnded {
                    cluster: cluster.clone(),
                    step_id: PlaybookStepId(step),
                    outcome: outcome.clone(),
                });
            }
            event => events.push(event.clone()),
        }
    }
    events
}

/// The recorded or the replayed output.
#[derive(Default)]
struct EngineOutputLog {
    /// The numbers of all batches, in order.
    batch_ids: Vec<u64>,
    /// The batches that the journal has not acknowledged yet.
    unacked_batch_ids: BTreeSet<u64>,
    /// The ids of all steps, in order.
    step_ids: Vec<String>,
    /// The records and steps of this iteration.
    rows: Vec<RecordedRow>,
    actions: Vec<RecordedStepIntent>,
    passed_checks_by_run: BTreeMap<String, Vec<PassedCheck>>,
}

impl EngineOutputLog {
    fn push_batch(&mut self, batch_id: u64) {
        self.batch_ids.push(batch_id);
        self.unacked_batch_ids.insert(batch_id);
    }

    fn extend(&mut self, rows: impl Iterator<Item = RecordedRow>, steps: impl Iterator<Item = RecordedStepIntent>) {
        for row in rows {
            if let RecordBody::RunStarting(run_start) = RecordBody::from_kind_and_json(&row.kind, &row.body) {
                let checks = run_start.passed_checks.into_iter();
                let checks = checks.map(|passed| PassedCheck { name: passed.check, measured_values: passed.text });
                self.passed_checks_by_run.insert(run_start.run_id, checks.collect());
            }
            self.rows.push(row);
        }
        for step in steps {
            self.step_ids.push(step.step_id.clone());
            self.actions.push(step);
        }
    }

    /// Drops the records and steps of the iteration before.
    fn begin_iteration(&mut self) {
        self.rows.clear();
        self.actions.clear();
    }

    /// The action, with the checks that its run passed.
    fn decision_for(&self, action: &RecordedStepIntent) -> ReplayDecision {
        ReplayDecision::Acted(
            action.clone(),
            self.passed_checks_by_run.get(&action.run_id).cloned().unwrap_or_default(),
        )
    }
}

/// Compares the actions of this iteration. Returns the first difference: the recorded action, and the replay's.
fn compare_actions(
    result: &mut ReplayResult,
    at: ClockReading,
    recorded: &[RecordedStepIntent],
    replayed: &[RecordedStepIntent],
) -> Option<(Option<RecordedStepIntent>, Option<RecordedStepIntent>)> {
    for index in 0..recorded.len().max(replayed.len()) {
        let expected = recorded.get(index);
        let actual = replayed.get(index);
        let key = |action: &RecordedStepIntent| (action.playbook.clone(), action.node.clone(), action.action.clone());
        if expected.map(key) != actual.map(key) {
            return Some((expected.cloned(), actual.cloned()));
        }
        if let Some(action) = actual {
            result.actions_matching_recording.push((at, action.clone()));
        }
    }
    None
}

fn compare_rows(result: &mut ReplayResult, at: ClockReading, recorded: &[&RecordedRow], replayed: &[&RecordedRow]) {
    if result.first_record_diff.is_some() {
        return;
    }
    for index in 0..recorded.len().max(replayed.len()) {
        let expected = recorded.get(index).copied();
        let actual = replayed.get(index).copied();
        if expected != actual {
            let difference = RecordDiff { diverged_at: at, recorded: expected.cloned(), replayed: actual.cloned() };
            if expected.map(RecordedRow::without_text) != actual.map(RecordedRow::without_text) {
                result.first_record_diff = Some(difference);
                return;
            }
            result.first_text_diff.get_or_insert(difference);
        }
        result.matching_record_count += 1;
    }
}

/// Collects the engine's output. Other requests need no response, because the recording has the responses.
#[derive(Default)]
struct ReplayEngineIo {
    batches: Vec<JournalBatch>,
    reply: Option<CommandReply>,
    probe_requests: BTreeSet<(ProbeTarget, ProbeKind)>,
}

impl EngineIo for ReplayEngineIo {
    fn write_journal_batch(&mut self, batch: JournalBatch) {
        self.batches.push(batch);
    }

    fn request_probe(&mut self, target: ProbeTarget, kind: ProbeKind) {
        self.probe_requests.insert((target, kind));
    }

    fn start_step(&mut self, _: StepExecutionPermit) {}

    fn set_api_route(&mut self, _: &ClusterId, _: ApiRoute) {}

    fn publish_status(&mut self, _: &ClusterId, _: &ClusterStatus) {}

    fn reply_to_command(&mut self, _: u64, reply: CommandReply) {
        self.reply = Some(reply);
    }
}
