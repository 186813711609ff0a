//! Connects the engine to the journal, the status hub, the terminal and the clusters. Forwards each engine request
//! without blocking.
//!
//! The *status hub* shares each cluster's latest status and the recent journal records between threads. The *flight
//! recorder* saves the engine's input and output for `defib replay`. A *step intent* is the journal row that must be
//! durable before a playbook step may run.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use defib_engine::action::ActionOnNode;
use defib_engine::interface::command::CommandReply;
use defib_engine::interface::event::{EngineEvent, StepExecutionPermit};
use defib_engine::interface::record::{JournalBatch, JournalRecord, PlaybookStepId, RunOutcome};
use defib_engine::interface::status::ClusterStatus;
use defib_engine::observation::{ClusterId, ProbeKind, ProbeTarget};
use defib_engine::safety::blocking_evidence::BlockingFact;
use defib_engine::state::apiserver_route::ApiRoute;
use defib_engine::time::{ClockReading, MonotonicTime};
use defib_formats::sanitize::format_error_chain;
use defib_journal::record_body::TextBody;
use defib_journal::recording::FlightRecorder;
use defib_journal::{Journal, JournalError, NewRecord, RecordBody, WriteBatch, engine_output_to_rows};
use defib_presentation::metrics::ClusterGauges;
use defib_presentation::report::cluster_state_recorder::ClusterStateRecorder;
use defib_presentation::report::{journal_record_line, layer_health_levels};
use defib_presentation::status_hub::{PendingReplies, QueuedCommand, StatusHub, StatusHubSettings};
use defib_presentation::{api, metrics};
use defib_system::clock::Clock;
use tokio::sync::{Notify, mpsc};

use super::etcd_data_saver::EtcdDataSaver;
use super::metric_sampler::MetricSampler;
use super::pause_and_limit_store::PauseAndLimitStore;
use super::shutdown::ShutdownStepOutcomes;
use super::systemd::SystemdNotifier;
use super::uptime::UptimeCounter;
use super::{ClusterBackend, DaemonError};
use crate::engine_driver::EngineIo;

/// Records queued for printing. Further ones are dropped, but the journal has them all.
pub(super) const PRINT_QUEUE_CAPACITY: usize = 1024;
/// The minimum interval between journal records of the health of the stack layers, such as etcd and the API server.
const LAYER_WRITE_INTERVAL: Duration = Duration::from_secs(5);

/// The [`EngineIo`] of a running daemon or rehearsal.
pub(super) struct DaemonEngineIo<Backend> {
    /// The journal, or why there is none.
    journal: Result<Arc<Journal>, String>,
    /// Notified when the journal was removed or replaced.
    pub(super) journal_replaced_signal: Arc<Notify>,
    /// Each batch gets exactly one acknowledgement, so a rehearsal can wait for this many.
    pub(super) journal_batches_sent: u64,
    ack_tx: mpsc::Sender<EngineEvent>,
    pub(super) cluster_backend: Backend,
    written_record_tx: SyncSender<NewRecord>,
    gauges: ClusterGauges,
    pub(super) status_hub: Arc<StatusHub>,
    pending_replies: PendingReplies,
    /// Keyed by step ID.
    steps_awaiting_outcome: BTreeMap<String, StepAwaitingOutcome>,
    /// Every cluster's layers as they were last written to the journal.
    written_layer_health: BTreeMap<ClusterId, RecordBody>,
    /// The layers that have changed since.
    changed_layer_health: BTreeMap<ClusterId, RecordBody>,
    layers_written_at: Option<MonotonicTime>,
    uptime: UptimeCounter,
    pub(super) etcd_data_saver: EtcdDataSaver,
    cluster_state_recorder: ClusterStateRecorder,
    /// `None` without a journal, because recordings are stored next to it.
    pub(super) flight_recorder: Option<FlightRecorder>,
    pub(super) pauses_and_limits: PauseAndLimitStore,
    pub(super) systemd_notifier: SystemdNotifier,
    /// `None` without a journal or a dashboard. Must stay below `journal`, so that the journal is closed first.
    pub(super) metric_sampler: Option<MetricSampler>,
}

/// A step whose start is in the journal, but whose outcome is not.
struct StepAwaitingOutcome {
    cluster: ClusterId,
    run_id: String,
    action: ActionOnNode,
}

impl<Backend> DaemonEngineIo<Backend> {
    pub(super) fn new(
        journal: Result<Arc<Journal>, String>,
        ack_tx: mpsc::Sender<EngineEvent>,
        cluster_backend: Backend,
        status_hub: Arc<StatusHub>,
        written_record_tx: SyncSender<NewRecord>,
        flight_recorder: Option<FlightRecorder>,
        pauses_and_limits: PauseAndLimitStore,
    ) -> DaemonEngineIo<Backend> {
        DaemonEngineIo {
            journal,
            journal_replaced_signal: Arc::default(),
            journal_batches_sent: 0,
            ack_tx,
            cluster_backend,
            written_record_tx,
            gauges: ClusterGauges::default(),
            status_hub,
            pending_replies: PendingReplies::default(),
            steps_awaiting_outcome: BTreeMap::new(),
            written_layer_health: BTreeMap::new(),
            changed_layer_health: BTreeMap::new(),
            layers_written_at: None,
            uptime: UptimeCounter::default(),
            etcd_data_saver: EtcdDataSaver::default(),
            cluster_state_recorder: ClusterStateRecorder::default(),
            flight_recorder,
            pauses_and_limits,
            systemd_notifier: SystemdNotifier::default(),
            metric_sampler: None,
        }
    }

    pub(super) fn register_operator_command(&mut self, command: QueuedCommand) -> EngineEvent {
        EngineEvent::CommandReceived(self.pending_replies.register(command))
    }

    pub(super) fn write_daemon_lifecycle_record(&self, body: RecordBody, clock: Clock) {
        let record = engine_output_to_rows::new_daemon_wide_record(body, clock.now().wall);
        self.broadcast(&record);
        self.append_to_journal(WriteBatch { records: vec![record], ..WriteBatch::default() });
    }

    /// Journals a daemon lifecycle event, then calls `on_written` with the result.
    pub(super) fn write_daemon_lifecycle_record_then(
        &self,
        body: RecordBody,
        clock: Clock,
        on_written: impl FnOnce(Result<(), String>) + Send + 'static,
    ) {
        let record = engine_output_to_rows::new_daemon_wide_record(body, clock.now().wall);
        self.broadcast(&record);
        match &self.journal {
            Err(reason) => on_written(Err(reason.clone())),
            Ok(journal) => {
                let batch = WriteBatch { records: vec![record], ..WriteBatch::default() };
                journal.append(batch, move |result| on_written(result.map_err(|error| format_error_chain(&error))));
            }
        }
    }

    /// Applies a new configuration: other clusters, or other settings for the same ones.
    pub(super) fn apply_hub_settings(&mut self, settings: StatusHubSettings) {
        let is_monitored = |cluster: &ClusterId| settings.clusters.iter().any(|entry| entry.name == *cluster);
        self.gauges.retain_clusters(is_monitored);
        self.written_layer_health.retain(|cluster, _| is_monitored(cluster));
        self.changed_layer_health.retain(|cluster, _| is_monitored(cluster));
        // Flush before the journal learns of renames, so that the accumulated uptime moves to the new names.
        self.flush_uptime(self.pauses_and_limits.iteration_started_at, is_monitored);
        self.cluster_state_recorder.reconfigure(&settings);
        self.status_hub.reconfigure(settings);
    }

    /// Writes the accumulated uptime to the journal when it is due.
    pub(super) fn flush_cluster_uptime_if_due(&mut self, now: ClockReading) {
        if self.uptime.is_flush_due(now) {
            self.flush_uptime(now, |_| true);
        }
    }

    fn flush_uptime(&mut self, now: ClockReading, is_monitored: impl Fn(&ClusterId) -> bool) {
        let days = self.uptime.take_daily_totals(now, is_monitored);
        if !days.is_empty() {
            self.append_to_journal(WriteBatch { uptime_increments: days, ..WriteBatch::default() });
        }
    }

    /// Writes what `defib status` shows to the journal if it changed.
    pub(super) fn write_changed_cluster_states(&mut self, now: ClockReading) {
        let records = self.cluster_state_recorder.take_due_records(&self.status_hub.settings(), now);
        if !records.is_empty() {
            self.append_to_journal(WriteBatch { records, ..WriteBatch::default() });
        }
    }

    /// Writes the layers' states to the journal if they changed. [`LAYER_WRITE_INTERVAL`] is the shortest interval, so
    /// that a cluster that flaps cannot fill the journal.
    pub(super) fn write_changed_stack_layer_health(&mut self, now: ClockReading) {
        let too_soon = self.layers_written_at.is_some_and(|at| now.monotonic.duration_since(at) < LAYER_WRITE_INTERVAL);
        if too_soon || self.changed_layer_health.is_empty() {
            return;
        }
        let mut batch = WriteBatch::default();
        for (cluster, body) in std::mem::take(&mut self.changed_layer_health) {
            let record = engine_output_to_rows::new_daemon_wide_record(body.clone(), now.wall);
            batch.records.push(NewRecord { cluster: cluster.clone(), ..record });
            self.written_layer_health.insert(cluster, body);
        }
        self.layers_written_at = Some(now.monotonic);
        self.append_to_journal(batch);
    }

    /// Logs the cluster state on one line, with the same wording as the other outputs.
    fn log_state(&self, cluster: &ClusterId, status: &ClusterStatus) {
        let settings = self.status_hub.settings();
        let Some(cluster_info) = settings.clusters.iter().find(|entry| entry.name == *cluster) else { return };
        let headline = api::build_headline(cluster_info.with_operating_mode(settings.mode), Some(status));
        let line = journal_record_line::cluster_state_line(&headline);
        tracing::info!(target: "defib::state", "{cluster}: {line}");
    }

    /// Writes a batch without waiting for its acknowledgement.
    pub(super) fn append_to_journal(&self, batch: WriteBatch) {
        let Ok(journal) = &self.journal else { return };
        let journal_replaced = Arc::clone(&self.journal_replaced_signal);
        // The periodic empty batch loses nothing, and would repeat the same error in the log.
        let is_empty = batch == WriteBatch::default();
        journal.append(batch, move |result| {
            if let Err(error) = result
                && (!is_empty || error.requires_restart())
            {
                handle_write_error(&error, &journal_replaced);
            }
        });
    }

    /// Publishes a record to the status hub and the printer. If the print queue is full, the line is skipped.
    fn broadcast(&self, record: &NewRecord) {
        self.status_hub.publish_record(record);
        let _ = self.written_record_tx.try_send(record.clone());
    }

    /// Journals the shutdown. A step without an outcome is recorded as *unknown*: it may have been executed.
    pub(super) fn write_shutdown_records(
        &mut self,
        reason: &str,
        mut final_outcomes: ShutdownStepOutcomes,
        clock: Clock,
    ) {
        self.flush_uptime(self.pauses_and_limits.iteration_started_at, |_| false);
        let at = clock.now().wall;
        let mut batch = WriteBatch::default();
        for (step_id, StepAwaitingOutcome { cluster, run_id, action }) in
            std::mem::take(&mut self.steps_awaiting_outcome)
        {
            let step_id = PlaybookStepId(step_id);
            let outcome = final_outcomes.take_outcome(&step_id, reason);
            batch.outcomes.push(engine_output_to_rows::outcome_row(&step_id, &outcome, at));
            let record = engine_output_to_rows::to_row(
                &JournalRecord::StepEnded { run_id, step_id, action, outcome },
                &cluster,
                at,
                None,
            );
            self.broadcast(&record);
            batch.records.push(record);
        }
        if !batch.outcomes.is_empty() {
            self.append_to_journal(batch);
        }
        self.write_daemon_lifecycle_record(
            RecordBody::ProcessExit(TextBody { text: format!("shut down ({reason})") }),
            clock,
        );
    }
}

impl<Backend: ClusterBackend> EngineIo for DaemonEngineIo<Backend> {
    fn save_blocking_evidence(&mut self, cluster: &ClusterId, facts: Vec<BlockingFact>) {
        let batch = self.pauses_and_limits.replace_blocking_evidence(cluster, facts);
        self.append_to_journal(batch);
    }

    fn write_journal_batch(&mut self, batch: JournalBatch) {
        self.journal_batches_sent += 1;
        self.pauses_and_limits.apply_journal_batch(&batch);
        if let Some(recorder) = &mut self.flight_recorder {
            recorder.record_batch(&batch);
        }
        metrics::count_finished_runs(&batch);
        log_failed_repairs(&batch);
        for intent in &batch.step_intents {
            let entry = StepAwaitingOutcome {
                cluster: intent.cluster.clone(),
                run_id: intent.run_id.clone(),
                action: ActionOnNode { action: intent.action.clone(), node: intent.node.clone() },
            };
            self.steps_awaiting_outcome.insert(intent.step_id.0.clone(), entry);
        }
        for (step, _) in &batch.step_outcomes {
            self.steps_awaiting_outcome.remove(&step.0);
        }
        let mut rows =
            engine_output_to_rows::to_write_batch(&batch, defib_system::clock::boot_id_and_uptime().as_ref());
        // Store new host names and UUIDs with the intent, so that its rate limit usage can follow a later rename.
        if !rows.step_intents.is_empty() {
            rows.known_nodes_update = self.pauses_and_limits.take_unsaved_node_identities();
        }
        for record in &rows.records {
            self.broadcast(record);
        }
        let ack_tx = self.ack_tx.clone();
        let cluster = batch.cluster;
        let batch_id = batch.id;
        let acknowledge = move |result: Result<(), String>| {
            if ack_tx.try_send(EngineEvent::JournalBatchStored { cluster, batch_id, result }).is_err() {
                tracing::error!(
                    "cannot deliver a journal acknowledgment because the main loop has stopped or is stuck"
                );
            }
        };
        match &self.journal {
            // The batch is refused, so the engine never starts its steps.
            Err(reason) => acknowledge(Err(reason.clone())),
            Ok(journal) => {
                let journal_replaced = Arc::clone(&self.journal_replaced_signal);
                journal.append(rows, move |result| {
                    acknowledge(result.map_err(|error| {
                        handle_write_error(&error, &journal_replaced);
                        error.to_string()
                    }));
                });
            }
        }
    }

    fn request_probe(&mut self, target: ProbeTarget, kind: ProbeKind) {
        self.cluster_backend.request_probe(target, kind);
    }

    fn start_step(&mut self, step: StepExecutionPermit) {
        let host_name = self.pauses_and_limits.first_reported_host_name(step.cluster(), step.node());
        self.cluster_backend.start_step(step, host_name);
    }

    fn set_api_route(&mut self, cluster: &ClusterId, route: ApiRoute) {
        self.cluster_backend.set_api_route(cluster, route);
    }

    fn publish_status(&mut self, cluster: &ClusterId, status: &ClusterStatus) {
        let changed = self.gauges.update(cluster, status);
        self.status_hub.publish_status(cluster, status);
        self.cluster_state_recorder.update_status(cluster, status);
        if changed {
            self.uptime.set_health_level(
                cluster,
                api::HealthLevel::from_status(status),
                self.pauses_and_limits.iteration_started_at,
            );
            self.log_state(cluster, status);
        }
        let body = layer_health_levels::layer_levels_record(status);
        if self.written_layer_health.get(cluster) == Some(&body) {
            self.changed_layer_health.remove(cluster);
        } else {
            self.changed_layer_health.insert(cluster.clone(), body);
        }
    }

    fn before_event(&mut self, event: &EngineEvent) {
        if let Some(recorder) = &mut self.flight_recorder {
            recorder.record_event(event);
        }
    }

    fn before_evaluation<'a>(&mut self, now: ClockReading, due: impl Iterator<Item = &'a ClusterId>) {
        self.pauses_and_limits.iteration_started_at = now;
        if let Some(recorder) = &mut self.flight_recorder {
            recorder.record_loop_iteration(now, due);
        }
    }

    fn reply_to_command(&mut self, request_id: u64, reply: CommandReply) {
        self.pending_replies.send_reply(request_id, reply);
    }
}

/// Notifications are sent elsewhere. These lines are for operators who only read the log.
fn log_failed_repairs(batch: &JournalBatch) {
    for record in &batch.records {
        match record {
            JournalRecord::RunEnded {
                run_id: run,
                outcome: RunOutcome::Failed | RunOutcome::FindingRecurred,
                text,
                ..
            } => {
                tracing::error!(cluster = batch.cluster, run, "{text}; operator action is required");
            }
            JournalRecord::PostRepairRegression(regression) => {
                tracing::error!(
                    cluster = batch.cluster,
                    run = regression.run_id,
                    "{regression}; operator action is required"
                );
            }
            _ => {}
        }
    }
}

/// Logs a rejected batch. If the journal was removed or replaced, requests a restart, which is the only way to read the
/// new one.
fn handle_write_error(error: &JournalError, journal_replaced: &Notify) {
    tracing::error!(error = format_error_chain(error), "failed to write to the journal");
    if error.requires_restart() {
        journal_replaced.notify_one();
    }
}

/// Starts a thread that prints, so that a terminal that hangs blocks nothing else.
pub(super) fn spawn_printer_thread(
    mut print: impl FnMut(&NewRecord) + Send + 'static,
) -> Result<SyncSender<NewRecord>, DaemonError> {
    let (sender, lines) = sync_channel::<NewRecord>(PRINT_QUEUE_CAPACITY);
    std::thread::Builder::new()
        .name("story".to_owned())
        .spawn(move || lines.into_iter().for_each(|record| print(&record)))
        .map_err(DaemonError::SpawnPrinterThread)?;
    Ok(sender)
}
