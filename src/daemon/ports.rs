//! Connects the engine to the journal, the hub, the terminal and the clusters. Each request of the engine is passed on,
//! and no call waits.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use defib_engine::command::CommandReply;
use defib_engine::event::{EngineEvent, StepPermit};
use defib_engine::observation::{ClusterId, ProbeKind, ProbeTarget};
use defib_engine::record::{JournalBatch, JournalRecord, RunOutcome, StepId};
use defib_engine::route::ApiRoute;
use defib_engine::status::ClusterStatus;
use defib_engine::time::{ClockReading, MonotonicTime};
use tokio::sync::{Notify, mpsc};

use super::binding::Binding;
use super::shutdown::Farewell;
use super::systemd::Systemd;
use super::uptime::Uptime;
use super::{DaemonError, Outside};
use crate::api;
use crate::clock::Clock;
use crate::driver::Ports;
use crate::hub::{HubSettings, PendingReplies, QueuedCommand, StatusHub};
use crate::journal::body::TextBody;
use crate::journal::recording::FlightRecorder;
use crate::journal::{Journal, JournalError, NewRecord, RecordBody, WriteBatch, records};
use crate::metrics::{self, ClusterGauges};
use crate::report::layers;
use crate::report::recorded::StateRecorder;
use crate::sanitize::format_error_chain;

/// Lines of the story that wait for the terminal. Further ones are not printed, but the journal has them all.
pub(super) const STORY_MAX: usize = 1024;
/// The states of the layers are written to the journal at most this often.
const LAYERS_EVERY: Duration = Duration::from_secs(5);

/// The ports of a program that keeps a journal and shows what it does.
pub(super) struct Live<O> {
    /// The journal, or why there is none.
    journal: Result<Arc<Journal>, String>,
    /// Notified when the journal was removed or replaced.
    pub(super) taken: Arc<Notify>,
    /// The number of batches that were sent to the journal. Each gets one answer.
    pub(super) written: u64,
    answers: mpsc::Sender<EngineEvent>,
    pub(super) outside: O,
    story: SyncSender<NewRecord>,
    gauges: ClusterGauges,
    pub(super) hub: Arc<StatusHub>,
    owed: PendingReplies,
    /// Intents without an outcome, by the step's id.
    open: BTreeMap<String, Open>,
    /// Every cluster's layers as they were last written to the journal.
    levels: BTreeMap<ClusterId, RecordBody>,
    /// The layers that have changed since.
    levels_changed: BTreeMap<ClusterId, RecordBody>,
    levels_written_at: Option<MonotonicTime>,
    uptime: Uptime,
    states: StateRecorder,
    /// `None` without a journal: recordings lie beside it.
    pub(super) recorder: Option<FlightRecorder>,
    pub(super) binding: Binding,
    pub(super) systemd: Systemd,
}

/// An intent without an outcome.
struct Open {
    cluster: ClusterId,
    run: String,
    action: String,
}

impl<O> Live<O> {
    /// Makes the ports from the journal with the channel for its answers, the hub for readers, and the thread that
    /// prints.
    pub(super) fn new(
        (journal, answers): (Result<Arc<Journal>, String>, mpsc::Sender<EngineEvent>),
        outside: O,
        (hub, story): (Arc<StatusHub>, SyncSender<NewRecord>),
        recorder: Option<FlightRecorder>,
        binding: Binding,
    ) -> Live<O> {
        Live {
            journal,
            taken: Arc::default(),
            written: 0,
            answers,
            outside,
            story,
            gauges: ClusterGauges::default(),
            hub,
            owed: PendingReplies::default(),
            open: BTreeMap::new(),
            levels: BTreeMap::new(),
            levels_changed: BTreeMap::new(),
            levels_written_at: None,
            uptime: Uptime::default(),
            states: StateRecorder::default(),
            recorder,
            binding,
            systemd: Systemd::default(),
        }
    }

    pub(super) fn asked(&mut self, question: QueuedCommand) -> EngineEvent {
        EngineEvent::CommandReceived(self.owed.register(question))
    }

    pub(super) fn life(&self, body: RecordBody, clock: Clock) {
        let record = records::process_record(body, clock.now().wall);
        self.tell(&record);
        self.append(WriteBatch { records: vec![record], ..WriteBatch::default() });
    }

    /// Writes an event of the program itself to the journal, then calls `then` with the result.
    pub(super) fn life_then(
        &self,
        body: RecordBody,
        clock: Clock,
        then: impl FnOnce(Result<(), String>) + Send + 'static,
    ) {
        let record = records::process_record(body, clock.now().wall);
        self.tell(&record);
        match &self.journal {
            Err(why) => then(Err(why.clone())),
            Ok(journal) => {
                let batch = WriteBatch { records: vec![record], ..WriteBatch::default() };
                journal.append(batch, move |result| then(result.map_err(|error| format_error_chain(&error))));
            }
        }
    }

    /// Applies a new configuration: other clusters, or other settings for the same ones.
    pub(super) fn settle(&mut self, settled: HubSettings) {
        let watched = |cluster: &ClusterId| settled.clusters.iter().any(|one| one.name == *cluster);
        self.gauges.retain_clusters(watched);
        self.levels.retain(|cluster, _| watched(cluster));
        self.levels_changed.retain(|cluster, _| watched(cluster));
        // Before the journal learns of new names, so that these minutes follow them.
        self.write_days(self.binding.turn, watched);
        self.states.reconfigure(&settled);
        self.hub.reconfigure(settled);
    }

    /// Gives the journal the minutes that were watched, if that is due.
    pub(super) fn count_days(&mut self, now: ClockReading) {
        if self.uptime.is_due(now) {
            self.write_days(now, |_| true);
        }
    }

    fn write_days(&mut self, now: ClockReading, watched: impl Fn(&ClusterId) -> bool) {
        let days = self.uptime.take(now, watched);
        if !days.is_empty() {
            self.append(WriteBatch { days, ..WriteBatch::default() });
        }
    }

    /// Writes what `status` shows to the journal if it changed.
    pub(super) fn states(&mut self, now: ClockReading) {
        let records = self.states.take_due_records(&self.hub.settings(), now);
        if !records.is_empty() {
            self.append(WriteBatch { records, ..WriteBatch::default() });
        }
    }

    /// Writes the layers' states to the journal if they changed. [`LAYERS_EVERY`] is the shortest interval, so that a
    /// cluster that flaps cannot fill the journal.
    pub(super) fn layers(&mut self, now: ClockReading) {
        let early = self.levels_written_at.is_some_and(|at| now.mono.since(at) < LAYERS_EVERY);
        if early || self.levels_changed.is_empty() {
            return;
        }
        let mut batch = WriteBatch::default();
        for (cluster, levels) in std::mem::take(&mut self.levels_changed) {
            let record = records::process_record(levels.clone(), now.wall);
            batch.records.push(NewRecord { cluster: cluster.clone(), ..record });
            self.levels.insert(cluster, levels);
        }
        self.levels_written_at = Some(now.mono);
        self.append(batch);
    }

    /// Logs the state on one line, in the same words as on every screen.
    fn say_the_state(&self, cluster: &ClusterId, status: &ClusterStatus) {
        let settled = self.hub.settings();
        let Some(watched) = settled.clusters.iter().find(|one| one.name == *cluster) else { return };
        let told = api::build_headline(watched.text_context(settled.mode), Some(status));
        tracing::info!(target: "defib::state", "{cluster}: {}", crate::report::line::state_line(&told));
    }

    /// Writes a batch without waiting for its answer.
    pub(super) fn append(&self, batch: WriteBatch) {
        let Ok(journal) = &self.journal else { return };
        let taken = Arc::clone(&self.taken);
        journal.append(batch, move |result| {
            if let Err(error) = result {
                refused(&error, &taken);
            }
        });
    }

    /// If the terminal's queue is full, the line is not printed. The journal has it.
    fn tell(&self, record: &NewRecord) {
        self.hub.publish_record(record);
        let _ = self.story.try_send(record.clone());
    }

    /// Writes the end of the program. A step whose outcome did not arrive is *unknown*: it may have been done.
    pub(super) fn end(&mut self, why: &str, mut farewell: Farewell, clock: Clock) {
        self.write_days(self.binding.turn, |_| false);
        let at = clock.now().wall;
        let mut batch = WriteBatch::default();
        for (step, Open { cluster, run, action }) in std::mem::take(&mut self.open) {
            let step = StepId(step);
            let outcome = farewell.end_of(&step, why);
            batch.outcomes.push(records::outcome_row(&step, &outcome, at));
            let record = records::to_row(&JournalRecord::Outcome { run, step, action, outcome }, &cluster, at, None);
            self.tell(&record);
            batch.records.push(record);
        }
        if !batch.outcomes.is_empty() {
            self.append(batch);
        }
        self.life(RecordBody::Stop(TextBody { text: format!("ended by {why}") }), clock);
    }
}

impl<O: Outside> Ports for Live<O> {
    fn write(&mut self, batch: JournalBatch) {
        self.written += 1;
        self.binding.wrote(&batch);
        if let Some(recorder) = &mut self.recorder {
            recorder.record_batch(&batch);
        }
        metrics::record_batch(&batch);
        for record in &batch.records {
            // `notify` sends messages to people; these lines are for people who only read the log.
            match record {
                JournalRecord::Run { run, state: RunOutcome::Failed | RunOutcome::Recurred, text, .. } => {
                    tracing::error!(cluster = batch.cluster, run, "{text}; a person is needed");
                }
                JournalRecord::Harm(harm) => {
                    tracing::error!(cluster = batch.cluster, run = harm.run, "{harm}; a person is needed");
                }
                _ => {}
            }
        }
        for intent in &batch.intents {
            let action = format!("{} on {}", intent.action, intent.node);
            let open = Open { cluster: intent.cluster.clone(), run: intent.run.clone(), action };
            self.open.insert(intent.step.0.clone(), open);
        }
        for (step, _) in &batch.outcomes {
            self.open.remove(&step.0);
        }
        let mut rows = records::to_write_batch(&batch, crate::clock::current_boot_time().as_ref());
        if !rows.intents.is_empty() {
            rows.watched = self.binding.unwritten();
        }
        for record in &rows.records {
            self.tell(record);
        }
        let (answers, cluster, id) = (self.answers.clone(), batch.cluster, batch.id);
        let answer = move |result: Result<(), String>| {
            if answers.try_send(EngineEvent::BatchStored { cluster, batch: id, result }).is_err() {
                tracing::error!("the loop takes no answer of the journal: it has ended or is stuck");
            }
        };
        match &self.journal {
            // The batch is refused, so the engine never starts its steps.
            Err(why) => answer(Err(why.clone())),
            Ok(journal) => {
                let taken = Arc::clone(&self.taken);
                journal.append(rows, move |result| {
                    answer(result.map_err(|error| {
                        refused(&error, &taken);
                        error.to_string()
                    }));
                });
            }
        }
    }

    fn ask(&mut self, target: ProbeTarget, kind: ProbeKind) {
        self.outside.ask(target, kind);
    }

    fn start(&mut self, step: StepPermit) {
        let host_name = self.binding.host_name(step.cluster(), step.node());
        self.outside.start(step, host_name);
    }

    fn route(&mut self, cluster: &ClusterId, route: ApiRoute) {
        self.outside.lead(cluster, route);
    }

    fn publish(&mut self, cluster: &ClusterId, status: &ClusterStatus) {
        let changed = self.gauges.update(cluster, status);
        self.hub.publish(cluster, status);
        self.states.observe(cluster, status);
        if changed {
            self.uptime.changed(cluster, api::HealthLevel::from_status(status), self.binding.turn);
            self.say_the_state(cluster, status);
        }
        let levels = layers::record_body(status);
        if self.levels.get(cluster) == Some(&levels) {
            self.levels_changed.remove(cluster);
        } else {
            self.levels_changed.insert(cluster.clone(), levels);
        }
    }

    fn takes(&mut self, event: &EngineEvent) {
        if let Some(recorder) = &mut self.recorder {
            recorder.record_event(event);
        }
    }

    fn turns<'a>(&mut self, now: ClockReading, due: impl Iterator<Item = &'a ClusterId>) {
        self.binding.turn = now;
        if let Some(recorder) = &mut self.recorder {
            recorder.record_turn(now, due);
        }
    }

    fn reply(&mut self, command: u64, reply: CommandReply) {
        self.owed.send_reply(command, reply);
    }
}

/// Logs that the journal did not accept a batch. If the journal was removed or replaced, only a new start finds out
/// what is there instead.
fn refused(error: &JournalError, taken: &Notify) {
    tracing::error!(error = format_error_chain(error), "the journal did not take what it was told");
    if error.requires_restart() {
        taken.notify_one();
    }
}

/// Starts a thread that prints, so that a terminal that hangs blocks nothing else.
pub(super) fn story(mut print: impl FnMut(&NewRecord) + Send + 'static) -> Result<SyncSender<NewRecord>, DaemonError> {
    let (sender, lines) = sync_channel::<NewRecord>(STORY_MAX);
    std::thread::Builder::new()
        .name("story".to_owned())
        .spawn(move || lines.into_iter().for_each(|record| print(&record)))
        .map_err(DaemonError::Story)?;
    Ok(sender)
}
