//! Keeps the last minutes of every cluster in a ring buffer, ready to be saved.
//!
//! Each event that goes into the engine becomes a line in memory. The oldest lines are evicted by age and by size. When
//! an incident opens, the [`RecordingWriter`] receives the buffered lines, and every following line until the cluster
//! has been quiet for a while. The engine's state from before the first line is kept as well, so that a recording
//! can be replayed.
//!
//! A *reservation* is a repair step that counts against the rate limits.
//! An *intent* is the journal entry that defib writes before it starts a repair step.
//! A playbook is *exhausted* once defib gives up on it; an operator's *ack* lets it run again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use defib_engine::fleet::FleetSettings;
use defib_engine::interface::command::OperatorCommandPayload;
use defib_engine::interface::event::EngineEvent;
use defib_engine::interface::record::{IncidentState, JournalBatch, JournalRecord};
use defib_engine::interface::saved_state::SavedState;
use defib_engine::observation::ClusterId;
use defib_engine::time::{ClockReading, UnixMs};
use serde_json::Value;

use super::codec::RecordingCodec;
use super::{
    ENGINE_INPUT_KEY, MAX_FILE_BYTES, RECORDINGS_DIR, RecordedAction, RecordedBatch, RecordedRow, RecordedSettings,
    RecordedState, RecordingHeader, RecordingLine, RecordingWriter, numbered_checksummed_line, single_key_object,
};
use crate::{engine_output_to_rows, restore};

/// How long lines are buffered. A replay needs at least the five minutes of history that the engine uses to compute
/// rates and to decide whether a pod has settled.
const BUFFER_DURATION: Duration = Duration::from_secs(420);
/// The buffer limit for all clusters together.
const MAX_TOTAL_BYTES: usize = 128 * 1024 * 1024;
/// The buffer limit for one cluster. Three nodes write about 6 kB a second, so seven minutes take 2.6 MB.
const MAX_CLUSTER_BYTES: usize = 16 * 1024 * 1024;
/// How long a recording continues after its cluster's last incident closed.
const QUIET_PERIOD: Duration = Duration::from_secs(60);
/// The longest duration of a recording.
const MAX_RECORDING_DURATION: Duration = Duration::from_secs(6 * 3600);

/// The flight recorder of every cluster.
#[derive(Debug)]
pub struct FlightRecorder {
    settings: FleetSettings,
    is_simulated: bool,
    writer: RecordingWriter,
    bytes_per_cluster: usize,
    /// When the current iteration of the engine's loop began.
    iteration_started_at: ClockReading,
    rings: BTreeMap<ClusterId, RingBuffer>,
}

/// The buffered lines of one cluster.
#[derive(Debug)]
struct RingBuffer {
    /// The engine's state right before the first buffered line.
    initial_state: SavedState,
    /// The time of that state.
    initial_state_at: ClockReading,
    /// No line was evicted since the process started.
    begins_at_process_start: bool,
    lines: VecDeque<BufferedLine>,
    /// The number of the newest line.
    last_line_number: u64,
    bytes: usize,
    /// Events of the current iteration.
    events: Vec<Value>,
    open_incident_ids: BTreeSet<String>,
    recording: Option<ActiveRecording>,
}

#[derive(Debug)]
struct BufferedLine {
    recorded_at: ClockReading,
    bytes: Vec<u8>,
    /// The line's batch, if any. Needed to update `initial_state` when the line is evicted.
    batch: Option<Box<JournalBatch>>,
}

/// A recording that is being written.
#[derive(Debug)]
struct ActiveRecording {
    since: ClockReading,
    /// When the last incident closed.
    quiet_since: Option<ClockReading>,
    bytes: u64,
}

impl FlightRecorder {
    /// Starts with the same saved state as the engine.
    pub fn new(
        settings: &FleetSettings,
        saved: &SavedState,
        now: ClockReading,
        is_simulated: bool,
        writer: RecordingWriter,
    ) -> FlightRecorder {
        let rings = settings.clusters.keys().map(|id| (id.clone(), RingBuffer::new(id, saved, now))).collect();
        FlightRecorder {
            settings: settings.clone(),
            is_simulated,
            writer,
            bytes_per_cluster: bytes_per_cluster(settings),
            iteration_started_at: now,
            rings,
        }
    }

    /// Applies new settings. A recording has only one set of settings, so active recordings end and all buffered lines
    /// are dropped. The next recording starts with the engine's current state. For new and renamed clusters,
    /// that is `saved` as of `saved_at`.
    pub fn reconfigure(
        &mut self,
        settings: &FleetSettings,
        (saved, saved_at): (&SavedState, ClockReading),
        renamed_cluster_ids: &BTreeSet<ClusterId>,
    ) {
        for (id, ring) in &mut self.rings {
            if ring.recording.take().is_some() {
                self.writer.queue_append(id, ring.end_line("the configuration changed"));
                self.writer.queue_end_file(id);
            }
            while !ring.lines.is_empty() {
                ring.evict_oldest();
            }
            // An incident that is still open is recorded again, with the new settings.
            ring.open_incident_ids.clear();
        }
        self.rings.retain(|id, _| !renamed_cluster_ids.contains(id));
        for id in settings.clusters.keys() {
            self.rings.entry(id.clone()).or_insert_with(|| RingBuffer {
                begins_at_process_start: false,
                ..RingBuffer::new(id, saved, saved_at)
            });
        }
        self.settings = settings.clone();
        self.bytes_per_cluster = bytes_per_cluster(settings);
    }

    /// Starts a recorder in a directory beside the journal. If that fails, there are no recordings, but everything else
    /// works.
    pub fn start_beside_journal(
        journal_dir: &Path,
        settings: &FleetSettings,
        saved: &SavedState,
        now: ClockReading,
        is_simulated: bool,
    ) -> Option<FlightRecorder> {
        let writer = RecordingWriter::start(&journal_dir.join(RECORDINGS_DIR));
        let writer = writer.inspect_err(|error| tracing::warn!(%error, "cannot start the flight recorder")).ok()?;
        Some(FlightRecorder::new(settings, saved, now, is_simulated, writer))
    }

    /// Records an event before it goes into the engine.
    pub fn record_event(&mut self, event: &EngineEvent) {
        let cluster = match event {
            EngineEvent::CommandReceived(command) if matches!(command.action, OperatorCommandPayload::Preview(_)) => {
                return;
            }
            EngineEvent::ProbeCompleted(observation) => observation.target.cluster(),
            EngineEvent::ConnectionLost { target, .. } => target.cluster(),
            EngineEvent::JournalBatchStored { cluster, .. } | EngineEvent::StepEnded { cluster, .. } => Some(cluster),
            EngineEvent::CommandReceived(command) => command.action.cluster(),
            EngineEvent::DefibProcessHealth(_) => None,
        };
        let value = event.encode();
        match cluster {
            Some(cluster) => {
                if let Some(ring) = self.rings.get_mut(cluster) {
                    ring.events.push(value);
                }
            }
            None => {
                for ring in self.rings.values_mut() {
                    ring.events.push(value.clone());
                }
            }
        }
    }

    /// Buffers this iteration's events as one line per cluster. `due_clusters` are those that the engine evaluates
    /// next, in sorted order.
    pub fn record_loop_iteration<'a>(
        &mut self,
        now: ClockReading,
        mut due_clusters: impl Iterator<Item = &'a ClusterId>,
    ) {
        self.iteration_started_at = now;
        let mut next_due = due_clusters.next();
        for (id, ring) in &mut self.rings {
            let is_due = next_due == Some(id);
            if is_due {
                next_due = due_clusters.next();
            }
            if is_due || !ring.events.is_empty() {
                let events = Value::Array(std::mem::take(&mut ring.events));
                let engine_input = Value::Object(
                    [("now".to_owned(), now.encode()), ("events".to_owned(), events)].into_iter().collect(),
                );
                let bytes = ring.next_line(single_key_object(ENGINE_INPUT_KEY, engine_input));
                ring.push_line(
                    id,
                    &self.writer,
                    self.bytes_per_cluster,
                    BufferedLine { recorded_at: now, bytes, batch: None },
                );
            }
            ring.stop_if_done(id, now, &self.writer);
        }
    }

    /// Records a batch that the engine wrote in this iteration.
    pub fn record_batch(&mut self, batch: &JournalBatch) {
        let now = self.iteration_started_at;
        let Some(ring) = self.rings.get_mut(&batch.cluster) else { return };
        let rows = engine_output_to_rows::to_write_batch(batch, None);
        let line = RecordingLine::Batch(RecordedBatch {
            now,
            batch_number: batch.id,
            records: rows.records.iter().map(|row| RecordedRow::from(&row.body)).collect(),
            intents: rows
                .step_intents
                .into_iter()
                .map(|row| RecordedAction {
                    step_id: row.step_id,
                    run_id: row.run_id,
                    playbook: row.playbook,
                    node: row.node,
                    action: row.action,
                })
                .collect(),
        });
        let buffered = BufferedLine {
            recorded_at: now,
            bytes: ring.next_line(line.encode()),
            batch: Some(Box::new(batch.clone())),
        };
        ring.push_line(&batch.cluster, &self.writer, self.bytes_per_cluster, buffered);
        for record in &batch.records {
            let JournalRecord::IncidentChanged { incident_id, state, .. } = record else { continue };
            if *state == IncidentState::Closed {
                ring.open_incident_ids.remove(incident_id);
                continue;
            }
            let is_new_incident = ring.open_incident_ids.insert(incident_id.clone());
            if is_new_incident && ring.recording.is_none() {
                ring.start_recording(&batch.cluster, incident_id, now, &self.settings, self.is_simulated, &self.writer);
            }
        }
    }
}

impl RingBuffer {
    fn new(id: &ClusterId, saved: &SavedState, now: ClockReading) -> RingBuffer {
        RingBuffer {
            initial_state: state_for_cluster(saved, id),
            initial_state_at: now,
            begins_at_process_start: true,
            lines: VecDeque::new(),
            last_line_number: 0,
            bytes: 0,
            events: Vec::new(),
            open_incident_ids: BTreeSet::new(),
            recording: None,
        }
    }

    fn next_line(&mut self, value: Value) -> Vec<u8> {
        self.last_line_number += 1;
        numbered_checksummed_line(value, self.last_line_number)
    }

    /// Builds the last line of a recording. It is not buffered, so its number is reused.
    fn end_line(&self, reason: &str) -> Vec<u8> {
        numbered_checksummed_line(RecordingLine::End(reason.to_owned()).encode(), self.last_line_number + 1)
    }

    /// Buffers a line, evicts lines that are too old or too many, and appends the line to the active recording.
    fn push_line(&mut self, id: &str, writer: &RecordingWriter, max_bytes: usize, buffered: BufferedLine) {
        if let Some(recording) = &mut self.recording {
            recording.bytes += buffered.bytes.len() as u64;
            if !writer.queue_append(id, buffered.bytes.clone()) {
                tracing::warn!(cluster = id, "recording stopped early because the disk is too slow");
                writer.queue_end_file(id);
                self.recording = None;
            }
        }
        let now = buffered.recorded_at;
        self.bytes += buffered.bytes.len();
        self.lines.push_back(buffered);
        let is_expired =
            |first: &BufferedLine| now.monotonic.duration_since(first.recorded_at.monotonic) > BUFFER_DURATION;
        while let Some(first) = self.lines.front()
            && (self.bytes > max_bytes || is_expired(first))
        {
            self.evict_oldest();
        }
    }

    /// Evicts the oldest engine input, with its batches.
    fn evict_oldest(&mut self) {
        while let Some(first) = self.lines.pop_front() {
            self.begins_at_process_start = false;
            self.bytes -= first.bytes.len();
            let elapsed = first.recorded_at.monotonic.duration_since(self.initial_state_at.monotonic);
            self.initial_state_at = first.recorded_at;
            match first.batch {
                Some(batch) => restore::apply_batch(&mut self.initial_state, &batch, elapsed),
                None => restore::add_elapsed_to_saved_ages(&mut self.initial_state, elapsed),
            }
            if self.lines.front().is_none_or(|next| next.batch.is_none()) {
                break;
            }
        }
    }

    /// Starts a recording for a new incident, with all buffered lines.
    fn start_recording(
        &mut self,
        id: &str,
        incident: &str,
        now: ClockReading,
        settings: &FleetSettings,
        is_simulated: bool,
        writer: &RecordingWriter,
    ) {
        let header = RecordingHeader {
            defib_version: env!("CARGO_PKG_VERSION").to_owned(),
            simulated: is_simulated,
            cluster: id.to_owned(),
            incident: incident.to_owned(),
            incident_opened_at: now,
            first_iteration_at: self.initial_state_at,
            begins_at_process_start: self.begins_at_process_start,
            mode: settings.mode,
            settings: RecordedSettings {
                cluster: settings.clusters.get(id).cloned().unwrap_or_default(),
                disruption_limits: settings.disruption_limits,
            },
            network_check_addresses: settings.network_check_addresses.clone(),
            playbook_sources: settings
                .playbooks
                .iter()
                .map(|playbook| (playbook.name.clone(), playbook.source_yaml.clone()))
                .collect(),
            initial_state: RecordedState(self.initial_state.clone()),
        };
        let mut bytes = numbered_checksummed_line(
            RecordingLine::Header(Box::new(header)).encode(),
            self.last_line_number - self.lines.len() as u64,
        );
        for line in &self.lines {
            bytes.extend_from_slice(&line.bytes);
        }
        let length = bytes.len() as u64;
        if writer.queue_begin_file(id, file_name(id, incident, now), bytes) {
            self.recording = Some(ActiveRecording { since: now, quiet_since: None, bytes: length });
        } else {
            tracing::warn!(cluster = id, incident, "cannot start recording because the disk is too slow");
        }
    }

    /// Ends the recording if the cluster has been quiet for long enough, or if the recording is too long.
    fn stop_if_done(&mut self, cluster: &str, now: ClockReading, writer: &RecordingWriter) {
        let Some(recording) = &mut self.recording else { return };
        recording.quiet_since =
            if self.open_incident_ids.is_empty() { recording.quiet_since.or(Some(now)) } else { None };
        let quiet =
            recording.quiet_since.is_some_and(|since| now.monotonic.duration_since(since.monotonic) >= QUIET_PERIOD);
        let reason = if quiet {
            "the cluster had no incident for one minute"
        } else if now.monotonic.duration_since(recording.since.monotonic) >= MAX_RECORDING_DURATION {
            "the six-hour time limit was reached"
        } else if recording.bytes >= MAX_FILE_BYTES / 2 {
            "the size limit was reached"
        } else {
            return;
        };
        writer.queue_append(cluster, self.end_line(reason));
        writer.queue_end_file(cluster);
        self.recording = None;
    }
}

impl Drop for FlightRecorder {
    /// Ends all recordings, because the process is exiting.
    fn drop(&mut self) {
        for (id, ring) in self.rings.iter().filter(|(_, ring)| ring.recording.is_some()) {
            self.writer.queue_append(id, ring.end_line("defib was stopped"));
            self.writer.queue_end_file(id);
        }
    }
}

fn bytes_per_cluster(settings: &FleetSettings) -> usize {
    (MAX_TOTAL_BYTES / settings.clusters.len().max(1)).min(MAX_CLUSTER_BYTES)
}

/// Returns the part of `saved` that belongs to one cluster.
fn state_for_cluster(saved: &SavedState, id: &ClusterId) -> SavedState {
    fn only_cluster<T: Clone>(map: &BTreeMap<ClusterId, T>, id: &ClusterId) -> BTreeMap<ClusterId, T> {
        match map.get(id) {
            Some(value) => BTreeMap::from([(id.clone(), value.clone())]),
            None => BTreeMap::new(),
        }
    }
    SavedState {
        rate_limit_reservations: saved
            .rate_limit_reservations
            .iter()
            .filter(|reservation| reservation.cluster == *id)
            .cloned()
            .collect(),
        last_incident_number: only_cluster(&saved.last_incident_number, id),
        last_run_number: only_cluster(&saved.last_run_number, id),
        api_routes: only_cluster(&saved.api_routes, id),
        per_cluster_pauses: only_cluster(&saved.per_cluster_pauses, id),
        global_pauses: only_cluster(&saved.global_pauses, id),
        exhausted_playbook_acks: saved
            .exhausted_playbook_acks
            .iter()
            .filter(|ack| ack.value.cluster == *id)
            .cloned()
            .collect(),
        open_incidents: only_cluster(&saved.open_incidents, id),
        findings_unresolved_by_runs: only_cluster(&saved.findings_unresolved_by_runs, id),
        unacknowledged_regressions: only_cluster(&saved.unacknowledged_regressions, id),
    }
}

/// Finds the recording of an incident: its own, or that of an earlier incident of the same cluster that was still being
/// written then.
pub fn find_recording(journal_dir: &Path, cluster: &str, incident: &str, opened_at: UnixMs) -> Option<PathBuf> {
    let incident_number = |id: &str| id.strip_prefix("I-")?.split('-').next()?.parse::<u64>().ok();
    let wanted = incident_number(incident)?;
    let prefix = format!("{}-", sanitize(cluster));
    let covers_incident = |entry: std::fs::DirEntry| {
        let recorded = incident_number(entry.file_name().to_str()?.strip_prefix(&prefix)?)?;
        let modified = entry.metadata().ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
        let overlaps = recorded < wanted && modified.as_millis() >= u128::try_from(opened_at.0).unwrap_or(0);
        if recorded == wanted || overlaps { Some((recorded, entry.path())) } else { None }
    };
    let entries = std::fs::read_dir(journal_dir.join(RECORDINGS_DIR)).ok()?;
    let (_, path) = entries.flatten().filter_map(covers_incident).max()?;
    Some(path)
}

/// Replaces every character that should not be in a file's name by `_`.
fn sanitize(text: &str) -> String {
    text.chars().map(|c| if c.is_ascii_alphanumeric() || c == '-' { c } else { '_' }).collect()
}

/// Returns a name such as `prod-I-7-20260217T000530Z`.
fn file_name(cluster: &str, incident: &str, now: ClockReading) -> String {
    let timestamp: String =
        defib_system::wall_clock::format_utc_date_time(now.wall.0).chars().filter(|c| !"-:".contains(*c)).collect();
    format!("{}-{}-{timestamp}", sanitize(cluster), sanitize(incident))
}
