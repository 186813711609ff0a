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

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use defib_engine::fleet::FleetSettings;
use defib_engine::interface::command::OperatorCommandPayload;
use defib_engine::interface::event::{DefibProcessHealth, EngineEvent};
use defib_engine::interface::record::{IncidentState, JournalBatch, JournalRecord};
use defib_engine::interface::saved_state::SavedState;
use defib_engine::observation::ClusterId;
use defib_engine::time::{ClockReading, UnixMs};
use defib_system::wall_clock;

use super::codec::RecordingCodec;
use super::line_buffer::LineBuffer;
use super::writer::RecordingStart;
use super::{
    ENGINE_INPUT_KEY, MAX_FILE_BYTES, RECORDINGS_DIR, RecordedBatch, RecordedSettings, RecordedState, RecordingHeader,
    RecordingLine, RecordingWriter, numbered_checksummed_line, to_json,
};
use crate::restore;

/// How long lines are buffered. A replay needs at least the five minutes of history that the engine uses to compute
/// rates and to decide whether a pod has settled.
const BUFFER_DURATION: Duration = Duration::from_secs(420);
/// The buffer limit for all clusters together.
const MAX_TOTAL_BYTES: usize = 128 * 1024 * 1024;
/// The buffer limit for one cluster. Seven minutes of three nodes take about 0.5 MB when compressed.
const MAX_CLUSTER_BYTES: usize = 16 * 1024 * 1024;
/// Most encoded events are smaller.
const TYPICAL_EVENT_BYTES: usize = 512;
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
    /// The events of the current iteration by cluster, as JSON with commas between them.
    pending_events: BTreeMap<ClusterId, Vec<u8>>,
    /// The reason in the pause file, as last recorded for all clusters.
    pause_reason_from_file: Option<String>,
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
    lines: LineBuffer,
    /// The number of the newest line.
    last_line_number: u64,
    open_incident_ids: BTreeSet<String>,
    recording: Option<ActiveRecording>,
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
            pending_events: BTreeMap::new(),
            pause_reason_from_file: None,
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
            ring.lines.compress_newest_block();
            ring.evict_lines(0, self.iteration_started_at);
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
            EngineEvent::DefibProcessHealth(health) => return self.record_process_health(health),
        };
        match cluster {
            Some(cluster) => add_event(&mut self.pending_events, cluster, event),
            None => self.rings.keys().for_each(|cluster| add_event(&mut self.pending_events, cluster, event)),
        }
    }

    /// Only the first cluster evaluates the timer lag. The others need the event only for the pause file.
    fn record_process_health(&mut self, health: &DefibProcessHealth) {
        let mut clusters = self.settings.clusters.keys();
        if let Some(first) = clusters.next() {
            add_event(&mut self.pending_events, first, &EngineEvent::DefibProcessHealth(health.clone()));
        }
        if health.pause_reason_from_file.is_none() && self.pause_reason_from_file.is_none() {
            return;
        }
        self.pause_reason_from_file.clone_from(&health.pause_reason_from_file);
        let event = EngineEvent::DefibProcessHealth(DefibProcessHealth { timer_lag: Duration::ZERO, ..health.clone() });
        clusters.for_each(|cluster| add_event(&mut self.pending_events, cluster, &event));
    }

    /// Buffers this iteration's events as one line per cluster. `due_clusters` are those that the engine evaluates
    /// next.
    pub fn record_loop_iteration<'a>(&mut self, now: ClockReading, due_clusters: impl Iterator<Item = &'a ClusterId>) {
        self.iteration_started_at = now;
        for id in due_clusters {
            self.pending_events.entry(id.clone()).or_default();
        }
        if self.pending_events.is_empty() {
            return;
        }
        let line_start = format!("{{\"{ENGINE_INPUT_KEY}\":{{\"now\":{},\"events\":[", now.encode());
        for (id, events) in std::mem::take(&mut self.pending_events) {
            let Some(ring) = self.rings.get_mut(&id) else { continue };
            ring.push_line(&id, &self.writer, &[line_start.as_bytes(), &events, b"]}}"].concat(), now, None);
            ring.evict_lines(self.bytes_per_cluster, now);
            ring.stop_if_done(&id, now, &self.writer);
        }
    }

    /// Records a batch that the engine wrote in this iteration.
    pub fn record_batch(&mut self, batch: &JournalBatch) {
        let now = self.iteration_started_at;
        let Some(ring) = self.rings.get_mut(&batch.cluster) else { return };
        let line = RecordingLine::Batch(RecordedBatch::from_engine_output(batch, now));
        ring.push_line(&batch.cluster, &self.writer, &to_json(&line.encode()), now, Some(batch));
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
            lines: LineBuffer::default(),
            last_line_number: 0,
            open_incident_ids: BTreeSet::new(),
            recording: None,
        }
    }

    /// Builds the last line of a recording. It is not buffered, so its number is reused.
    fn end_line(&self, reason: &str) -> Vec<u8> {
        numbered_checksummed_line(&to_json(&RecordingLine::End(reason.to_owned()).encode()), self.last_line_number + 1)
    }

    /// Buffers a line, and appends it to the active recording. `batch` is the journal batch that the line describes.
    fn push_line(
        &mut self,
        id: &str,
        writer: &RecordingWriter,
        json: &[u8],
        now: ClockReading,
        batch: Option<&JournalBatch>,
    ) {
        self.last_line_number += 1;
        if let Some(recording) = &mut self.recording {
            let line = numbered_checksummed_line(json, self.last_line_number);
            recording.bytes += line.len() as u64;
            if !writer.queue_append(id, line) {
                tracing::warn!(cluster = id, "recording stopped early because the disk is too slow");
                writer.queue_end_file(id);
                self.recording = None;
            }
        }
        self.lines.push(json, now, batch);
    }

    /// Evicts the lines that are too old or too many, and applies their batches to the initial state.
    fn evict_lines(&mut self, max_bytes: usize, now: ClockReading) {
        while let Some(block) = self.lines.evict_block(max_bytes, BUFFER_DURATION, now.monotonic) {
            self.begins_at_process_start = false;
            // The evicted observations may have replaced it.
            self.initial_state.blocking_evidence.clear();
            for (at, batch) in &block.batches {
                let elapsed = self.advance_initial_state_to(*at);
                restore::apply_batch(&mut self.initial_state, batch, elapsed);
            }
            let elapsed = self.advance_initial_state_to(block.last_line_at);
            restore::add_elapsed_to_saved_ages(&mut self.initial_state, elapsed);
        }
    }

    /// Sets the time of the initial state, and returns by how much it has advanced.
    fn advance_initial_state_to(&mut self, at: ClockReading) -> Duration {
        at.monotonic.duration_since(std::mem::replace(&mut self.initial_state_at, at).monotonic)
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
            rereads_services: settings.enabled_safety_checks.rereads_services(),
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
        let header = to_json(&RecordingLine::Header(Box::new(header)).encode());
        let lines = self.lines.snapshot();
        let length = header.len() as u64 + lines.file_bytes;
        let start = RecordingStart { header, header_line_number: self.last_line_number - lines.line_count, lines };
        if writer.queue_begin_file(id, file_name(id, incident, now), start) {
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

/// Appends an event to a cluster's pending events.
fn add_event(pending_events: &mut BTreeMap<ClusterId, Vec<u8>>, cluster: &ClusterId, event: &EngineEvent) {
    let events = pending_events.entry(cluster.clone()).or_insert_with(|| Vec::with_capacity(TYPICAL_EVENT_BYTES));
    if !events.is_empty() {
        events.push(b',');
    }
    event.write_json(events);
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
        etcd_data_versions: only_cluster(&saved.etcd_data_versions, id),
        blocking_evidence: only_cluster(&saved.blocking_evidence, id),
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

/// Finds the recordings of an incident, oldest first, each with the time at which its file was begun. These are the
/// incident's own, and those of other incidents that were being written at one of the times in `changed_at`.
pub fn find_recordings(
    journal_dir: &Path,
    cluster: &str,
    incident: &str,
    changed_at: &[UnixMs],
) -> Vec<(UnixMs, PathBuf)> {
    let prefix = format!("{}-I-", sanitize(cluster));
    let own_prefix = format!("{}-{}-", sanitize(cluster), sanitize(incident));
    let describe = |entry: std::fs::DirEntry| {
        let path = entry.path();
        let name = path.file_stem()?.to_str()?;
        let (_, timestamp) = name.strip_prefix(&prefix)?.split_once('-')?;
        let modified_at = wall_clock::to_unix_ms(entry.metadata().ok()?.modified().ok()?)?;
        let begun_at = wall_clock::parse_compact_utc(timestamp).unwrap_or(modified_at);
        Some((UnixMs(begun_at), UnixMs(modified_at), name.starts_with(&own_prefix), path))
    };
    let entries = std::fs::read_dir(journal_dir.join(RECORDINGS_DIR)).into_iter().flatten().flatten();
    let mut files = Vec::from_iter(entries.filter_map(describe));
    files.sort();
    let mut found = Vec::new();
    for (index, (begun_at, modified_at, is_own, path)) in files.iter().enumerate() {
        // A cluster has one recording at a time. That bounds a file whose modification time comes from a copy.
        let is_before_next = |at: &UnixMs| files.get(index + 1).is_none_or(|(next_begun_at, ..)| at < next_begun_at);
        if *is_own || changed_at.iter().any(|at| (begun_at..=modified_at).contains(&at) && is_before_next(at)) {
            found.push((*begun_at, path.clone()));
        }
    }
    found
}

/// Replaces every character that should not be in a file's name by `_`.
fn sanitize(text: &str) -> String {
    text.chars().map(|c| if c.is_ascii_alphanumeric() || c == '-' { c } else { '_' }).collect()
}

/// Returns a name such as `prod-I-7-20260217T000530Z`.
fn file_name(cluster: &str, incident: &str, now: ClockReading) -> String {
    format!("{}-{}-{}", sanitize(cluster), sanitize(incident), wall_clock::format_compact_utc(now.wall.0))
}
