//! Keeps the last minutes of every cluster in memory, ready to be saved.
//!
//! Each event that goes into the engine becomes a line in memory. The oldest lines are dropped, by age and by size.
//! When an incident opens, the [`Keeper`] gets the lines that are left, and every following line until the cluster has
//! been quiet for a while. The reservations, pauses and routes from before the first line are kept as well, so the
//! recording always knows the state with which the engine began.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use defib_engine::command::OperatorAction;
use defib_engine::event::EngineEvent;
use defib_engine::fleet::FleetSettings;
use defib_engine::observation::ClusterId;
use defib_engine::record::{IncidentState, JournalBatch, JournalRecord};
use defib_engine::saved::SavedState;
use defib_engine::time::{ClockReading, UnixMs};
use serde_json::Value;

use super::shape::Shape;
use super::{Cluster, FILE_MAX, FOLDER, Header, Intended, Keeper, Line, Memory, Told, Wrote, numbered, one};
use crate::{records, restore};

/// How long lines are remembered. A pod counts as settled after five minutes, and a rate needs five minutes, too.
const REMEMBERED: Duration = Duration::from_secs(420);
/// The memory for all clusters together.
const BYTES_MAX: usize = 128 * 1024 * 1024;
/// The memory for one cluster. Three nodes write about 6 kB a second, so seven minutes take 2.6 MB.
const BYTES_OF_ONE: usize = 16 * 1024 * 1024;
/// How long a recording continues after its cluster's last incident closed.
const QUIET: Duration = Duration::from_secs(60);
/// The longest duration of a recording.
const LONGEST: Duration = Duration::from_secs(6 * 3600);

/// The flight recorder of every cluster.
#[derive(Debug)]
pub struct Recorder {
    settings: FleetSettings,
    /// The clusters are a model.
    model: bool,
    keeper: Keeper,
    /// The memory for each cluster.
    bytes_each: usize,
    /// When the current turn began.
    now: ClockReading,
    rings: BTreeMap<ClusterId, Ring>,
}

/// The remembered lines of one cluster.
#[derive(Debug)]
struct Ring {
    /// The engine's memory right before the first remembered line.
    saved: SavedState,
    /// The time of that memory.
    begins: ClockReading,
    /// No line was dropped since the program began.
    from_start: bool,
    lines: VecDeque<Kept>,
    /// The number of the newest line.
    number: u64,
    bytes: usize,
    /// Events of the current turn.
    events: Vec<Value>,
    /// Incidents that are open.
    incidents: BTreeSet<String>,
    file: Option<Open>,
}

/// A remembered line.
#[derive(Debug)]
struct Kept {
    now: ClockReading,
    bytes: Vec<u8>,
    /// The batch of the line, if it has one. It is needed to update `saved` when the line is dropped.
    batch: Option<Box<JournalBatch>>,
}

/// A recording that is being written.
#[derive(Debug)]
struct Open {
    since: ClockReading,
    /// When the last incident closed.
    quiet_since: Option<ClockReading>,
    bytes: u64,
}

impl Recorder {
    /// Starts with the same memory as the engine.
    #[must_use]
    pub fn new(
        settings: &FleetSettings,
        saved: &SavedState,
        now: ClockReading,
        model: bool,
        keeper: Keeper,
    ) -> Recorder {
        let rings = settings.clusters.keys().map(|id| (id.clone(), Ring::new(id, saved, now))).collect();
        Recorder { settings: settings.clone(), model, keeper, bytes_each: bytes_each(settings), now, rings }
    }

    /// Applies other settings. A recording has only one set of settings. So current recordings end, and all remembered
    /// lines are dropped. The next recording starts with the engine's current memory. For new clusters and for the
    /// `heirs`, that is `saved`, as of `then`.
    pub fn settle(
        &mut self,
        settings: &FleetSettings,
        (saved, then): (&SavedState, ClockReading),
        heirs: &BTreeSet<ClusterId>,
    ) {
        for (id, ring) in &mut self.rings {
            if ring.file.take().is_some() {
                self.keeper.more(id, ring.last_line("the configuration was changed"));
                self.keeper.end(id);
            }
            while !ring.lines.is_empty() {
                ring.forget();
            }
            // An incident that is still open is recorded again, with the new settings.
            ring.incidents.clear();
        }
        self.rings.retain(|id, _| !heirs.contains(id));
        for id in settings.clusters.keys().filter(|id| !self.rings.contains_key(*id)).cloned().collect::<Vec<_>>() {
            let ring = Ring { from_start: false, ..Ring::new(&id, saved, then) };
            self.rings.insert(id, ring);
        }
        (self.settings, self.bytes_each) = (settings.clone(), bytes_each(settings));
    }

    /// Starts a recorder in a folder beside the journal. If that fails, there are no recordings, and everything else
    /// works.
    #[must_use]
    pub fn beside(
        journal: &Path,
        settings: &FleetSettings,
        saved: &SavedState,
        now: ClockReading,
        model: bool,
    ) -> Option<Recorder> {
        let keeper = Keeper::start(&journal.join(FOLDER));
        let keeper = keeper.inspect_err(|error| tracing::warn!(%error, "no flight recorder")).ok()?;
        Some(Recorder::new(settings, saved, now, model, keeper))
    }

    /// Records an event before it goes into the engine.
    pub fn takes(&mut self, event: &EngineEvent) {
        let cluster = match event {
            EngineEvent::CommandReceived(command) if matches!(command.kind, OperatorAction::Preview(_)) => return,
            EngineEvent::Observed(seen) => seen.target.cluster(),
            EngineEvent::ConnectionLost { target, .. } => target.cluster(),
            EngineEvent::BatchStored { cluster, .. } | EngineEvent::StepEnded { cluster, .. } => Some(cluster),
            EngineEvent::CommandReceived(command) => command.kind.cluster(),
            EngineEvent::ObserverHealth(_) => None,
        };
        let value = event.put();
        match cluster {
            Some(cluster) => {
                if let Some(ring) = self.rings.get_mut(cluster) {
                    ring.events.push(value);
                }
            }
            None => self.rings.values_mut().for_each(|ring| ring.events.push(value.clone())),
        }
    }

    /// Ends the list of this turn's events. The engine judges these clusters next.
    pub fn turns<'a>(&mut self, now: ClockReading, mut due: impl Iterator<Item = &'a ClusterId>) {
        self.now = now;
        let mut next = due.next();
        for (id, ring) in &mut self.rings {
            let judged = next == Some(id);
            if judged {
                next = due.next();
            }
            if judged || !ring.events.is_empty() {
                let events = Value::Array(std::mem::take(&mut ring.events));
                let turn =
                    Value::Object([("now".to_owned(), now.put()), ("events".to_owned(), events)].into_iter().collect());
                let bytes = ring.next_line(one("turn", turn));
                ring.line(id, (&self.keeper, self.bytes_each), Kept { now, bytes, batch: None });
            }
            ring.rest(id, now, &self.keeper);
        }
    }

    /// Records a batch that the engine wrote in this turn.
    pub fn wrote(&mut self, batch: &JournalBatch) {
        let now = self.now;
        let Some(ring) = self.rings.get_mut(&batch.cluster) else { return };
        let rows = records::rows(batch, None);
        let line = Line::Wrote(Wrote {
            now,
            batch: batch.id,
            records: rows.records.iter().map(|row| Told::from(&row.body)).collect(),
            steps: rows
                .intents
                .into_iter()
                .map(|row| Intended {
                    step: row.step,
                    run: row.run,
                    playbook: row.playbook,
                    node: row.node,
                    action: row.action,
                })
                .collect(),
        });
        let kept = Kept { now, bytes: ring.next_line(line.put()), batch: Some(Box::new(batch.clone())) };
        ring.line(&batch.cluster, (&self.keeper, self.bytes_each), kept);
        for record in &batch.records {
            let JournalRecord::Incident { incident, state, .. } = record else { continue };
            if *state == IncidentState::Closed {
                ring.incidents.remove(incident);
                continue;
            }
            let opens = ring.incidents.insert(incident.clone());
            if opens && ring.file.is_none() {
                ring.keep(&batch.cluster, incident, now, (&self.settings, self.model), &self.keeper);
            }
        }
    }
}

impl Ring {
    fn new(id: &ClusterId, saved: &SavedState, now: ClockReading) -> Ring {
        Ring {
            saved: of_one(saved, id),
            begins: now,
            from_start: true,
            lines: VecDeque::new(),
            number: 0,
            bytes: 0,
            events: Vec::new(),
            incidents: BTreeSet::new(),
            file: None,
        }
    }

    fn next_line(&mut self, value: Value) -> Vec<u8> {
        self.number += 1;
        numbered(value, self.number)
    }

    /// The end of a recording. It is not remembered, so its number is used again.
    fn last_line(&self, why: &str) -> Vec<u8> {
        numbered(Line::End(why.to_owned()).put(), self.number + 1)
    }

    /// Remembers a line, drops lines that are too old or too many, and writes the line to a current recording.
    fn line(&mut self, id: &str, (keeper, bytes_max): (&Keeper, usize), kept: Kept) {
        if let Some(file) = &mut self.file {
            file.bytes += kept.bytes.len() as u64;
            if !keeper.more(id, kept.bytes.clone()) {
                tracing::warn!(cluster = id, "the recording ends early: its disk is too slow");
                keeper.end(id);
                self.file = None;
            }
        }
        let now = kept.now;
        self.bytes += kept.bytes.len();
        self.lines.push_back(kept);
        let old = |first: &Kept| now.mono.since(first.now.mono) > REMEMBERED;
        while let Some(first) = self.lines.front()
            && (self.bytes > bytes_max || old(first))
        {
            self.forget();
        }
    }

    /// Drops the first turn, with its batches.
    fn forget(&mut self) {
        while let Some(first) = self.lines.pop_front() {
            self.from_start = false;
            self.bytes -= first.bytes.len();
            let passed = first.now.mono.since(self.begins.mono);
            self.begins = first.now;
            match first.batch {
                Some(batch) => restore::apply_batch(&mut self.saved, &batch, passed),
                None => restore::age_by(&mut self.saved, passed),
            }
            if self.lines.front().is_none_or(|next| next.batch.is_none()) {
                break;
            }
        }
    }

    /// Starts a recording for a new incident, with all remembered lines.
    fn keep(
        &mut self,
        id: &str,
        incident: &str,
        now: ClockReading,
        (settings, model): (&FleetSettings, bool),
        keeper: &Keeper,
    ) {
        let header = Header {
            program: env!("CARGO_PKG_VERSION").to_owned(),
            model,
            cluster: id.to_owned(),
            incident: incident.to_owned(),
            opened: now,
            begins: self.begins,
            from_start: self.from_start,
            mode: settings.mode,
            settings: Cluster {
                own: settings.clusters.get(id).cloned().unwrap_or_default(),
                disruptive: settings.disruption_limits,
            },
            canaries: settings.network_checks.clone(),
            playbooks: settings.playbooks.iter().map(|one| (one.name.clone(), one.source.clone())).collect(),
            saved: Memory(self.saved.clone()),
        };
        let mut bytes = numbered(Line::Header(Box::new(header)).put(), self.number - self.lines.len() as u64);
        self.lines.iter().for_each(|line| bytes.extend_from_slice(&line.bytes));
        let length = bytes.len() as u64;
        if keeper.begin(id, name(id, incident, now), bytes) {
            self.file = Some(Open { since: now, quiet_since: None, bytes: length });
        } else {
            tracing::warn!(cluster = id, incident, "no recording: the disk is too slow");
        }
    }

    /// Ends the recording if the cluster has been quiet for long enough, or if the recording is too long.
    fn rest(&mut self, id: &str, now: ClockReading, keeper: &Keeper) {
        let Some(file) = &mut self.file else { return };
        file.quiet_since = if self.incidents.is_empty() { file.quiet_since.or(Some(now)) } else { None };
        let quiet = file.quiet_since.is_some_and(|since| now.mono.since(since.mono) >= QUIET);
        let why = if quiet {
            "the cluster has been quiet for a minute"
        } else if now.mono.since(file.since.mono) >= LONGEST {
            "it has gone on for six hours"
        } else if file.bytes >= FILE_MAX / 2 {
            "it is long enough"
        } else {
            return;
        };
        keeper.more(id, self.last_line(why));
        keeper.end(id);
        self.file = None;
    }
}

impl Drop for Recorder {
    /// Ends all recordings, because the program ends.
    fn drop(&mut self) {
        for (id, ring) in self.rings.iter().filter(|(_, ring)| ring.file.is_some()) {
            self.keeper.more(id, ring.last_line("its defib was ended"));
            self.keeper.end(id);
        }
    }
}

/// The memory for one cluster.
fn bytes_each(settings: &FleetSettings) -> usize {
    (BYTES_MAX / settings.clusters.len().max(1)).min(BYTES_OF_ONE)
}

/// The part of an earlier process's memory that is about one cluster.
fn of_one(saved: &SavedState, id: &ClusterId) -> SavedState {
    fn mine<T: Clone>(map: &BTreeMap<ClusterId, T>, id: &ClusterId) -> BTreeMap<ClusterId, T> {
        map.get(id).map(|one| (id.clone(), one.clone())).into_iter().collect()
    }
    SavedState {
        reservations: saved.reservations.iter().filter(|one| one.cluster == *id).cloned().collect(),
        last_incident: mine(&saved.last_incident, id),
        last_run: mine(&saved.last_run, id),
        routes: mine(&saved.routes, id),
        pauses: mine(&saved.pauses, id),
        global_pauses: mine(&saved.global_pauses, id),
        acks: saved.acks.iter().filter(|one| one.value.cluster == *id).cloned().collect(),
        incidents: mine(&saved.incidents, id),
        unresolved: mine(&saved.unresolved, id),
        harm: mine(&saved.harm, id),
    }
}

/// The recording of an incident: its own, or that of an earlier incident of the same cluster, if it was still being
/// written then.
#[must_use]
pub fn of_incident(journal: &Path, cluster: &str, incident: &str, opened: UnixMs) -> Option<PathBuf> {
    let number = |id: &str| id.strip_prefix("I-")?.split('-').next()?.parse::<u64>().ok();
    let (wanted, begins) = (number(incident)?, format!("{}-", safe(cluster)));
    let has = |entry: std::fs::DirEntry| {
        let of = number(entry.file_name().to_str()?.strip_prefix(&begins)?)?;
        let ended = entry.metadata().ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
        let then = of < wanted && ended.as_millis() >= u128::try_from(opened.0).unwrap_or(0);
        (of == wanted || then).then(|| (of, entry.path()))
    };
    std::fs::read_dir(journal.join(FOLDER)).ok()?.flatten().filter_map(has).max().map(|(_, path)| path)
}

/// Replaces every character that should not be in a file's name by `_`.
fn safe(text: &str) -> String {
    text.chars().map(|one| if one.is_ascii_alphanumeric() || one == '-' { one } else { '_' }).collect()
}

/// `prod-I-7-20260217T000530Z`.
fn name(cluster: &str, incident: &str, now: ClockReading) -> String {
    let at: String =
        defib_base::wall_clock::format_date_time(now.wall.0).chars().filter(|one| !"-:".contains(*one)).collect();
    format!("{}-{}-{at}", safe(cluster), safe(incident))
}
