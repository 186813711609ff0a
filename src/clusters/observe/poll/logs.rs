//! What the machines have sent to defib: when each node's last line came, and what its kernel's lines say.
//!
//! The lines are read from defib's own disk, by the same readers as the kernel's log that Talos gives. Anybody on the
//! network can send a line. The engine knows that, and never acts on them.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::hash::BuildHasher;
use std::io;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use defib_base::awake_time;
use defib_base::clock::Clock;
use defib_config::ClusterConfig;
use defib_engine::observation::{KernelLog, NodeName, ProbeData, ProbeKind, ProbeOutcome, ShippedLogs, UnknownCause};
use defib_engine::time::UnixMs;
use tokio::sync::Mutex;

use crate::logs::{Folder, Line, Lines, Log, Stream};
use crate::observe::disk_errors::{self, Disks};
use crate::observe::dmesg::{self, Kills};
use crate::observe::stalls::{self, Stalls};

/// The kernel's lines count for this long after they came.
const COUNT_FOR: Duration = Duration::from_secs(3_600);
/// A duplicate is recognised within this many lines.
const RECENT_MAX: usize = 2_048;

/// The received lines of one cluster.
#[derive(Debug)]
pub struct Received {
    folder: Folder,
    nodes: Vec<(NodeName, Log)>,
    /// In the order of `nodes`. The lock allows one look at a time, however long the disk hangs.
    readers: Arc<Mutex<Vec<KernelReader>>>,
}

impl Received {
    /// `None`: defib receives no logs.
    #[must_use]
    pub fn of(cluster: &ClusterConfig) -> Option<Received> {
        let folder = Folder::beside(cluster.logs_dir.as_ref()?);
        let nodes = cluster.nodes.iter().map(|node| (node.name.clone(), folder.node(&cluster.name, &node.name)));
        let readers = cluster.nodes.iter().map(|_| KernelReader::default()).collect();
        Some(Received { nodes: nodes.collect(), folder, readers: Arc::new(Mutex::new(readers)) })
    }

    /// `None`: no receiver works now.
    fn look(&self, readers: &mut [KernelReader], now: UnixMs) -> io::Result<Option<ShippedLogs>> {
        let Some(since_ms) = self.folder.received_since()? else { return Ok(None) };
        let mut logs = ShippedLogs { listening_for: now.since(UnixMs(since_ms)), ..ShippedLogs::default() };
        for ((node, log), reader) in self.nodes.iter().zip(readers) {
            let last_ms = log.last_ms()?.filter(|last_ms| *last_ms >= since_ms);
            logs.last_line_age.extend(last_ms.map(|last_ms| (node.clone(), now.since(UnixMs(last_ms)))));
            let said = reader.read(log, now)?;
            logs.kernel.extend((said != KernelLog::default()).then(|| (node.clone(), said)));
        }
        Ok(Some(logs))
    }
}

/// Reads the folder on a thread that may wait for the disk.
pub async fn poll(received: &Arc<Received>, _: ProbeKind, deadline: Duration) -> ProbeOutcome {
    let unknown = |why: String| ProbeOutcome::Unknown(UnknownCause::LocalError(why));
    let folder = received.folder.as_ref().display();
    let hangs = || unknown(format!("{folder}: the disk does not answer"));
    let Ok(mut readers) = Arc::clone(&received.readers).try_lock_owned() else { return hangs() };
    let (own, now) = (Arc::clone(received), Clock::start().now().wall);
    let look = tokio::task::spawn_blocking(move || own.look(&mut readers, now));
    match awake_time::timeout(deadline, look).await {
        Ok(Ok(Ok(Some(logs)))) => ProbeOutcome::Healthy(ProbeData::Logs(logs)),
        Ok(Ok(Ok(None))) => unknown("no daemon receives logs now".to_owned()),
        Ok(Ok(Err(error))) => unknown(format!("{folder}: {error}")),
        Ok(Err(error)) => unknown(error.to_string()),
        Err(_) => hangs(),
    }
}

/// Follows one node's kernel lines. It reads each line once and keeps what the lines say, so no number of other lines
/// displaces a cause.
#[derive(Debug, Default)]
struct KernelReader {
    /// `None`: before the first read.
    lines: Option<Lines>,
    kills: Kills,
    disks: Disks,
    stalls: Stalls,
    /// For each second in which lines that [matter](matters) arrived, the earliest time at which one was written.
    arrivals: BTreeMap<i64, i64>,
    /// The lines that matter are remembered separately, so that other lines do not displace them.
    recent_causes: Recent,
    recent_others: Recent,
}

impl KernelReader {
    /// Reads the new lines, and returns what the lines of the last hour say.
    fn read(&mut self, log: &Log, now: UnixMs) -> io::Result<KernelLog> {
        let since_ms = now.before(COUNT_FOR).0;
        while let Some(line) = self.lines.get_or_insert_with(|| log.since(&[Stream::Kernel], since_ms)).next() {
            self.add(&line?);
        }
        // The parsers know only when a line was written, which may be long before it arrived.
        self.arrivals.retain(|second, _| *second >= since_ms / 1_000);
        let earliest_ms = self.arrivals.values().copied().min().unwrap_or(i64::MAX);
        self.kills.expire(earliest_ms);
        self.disks.expire(earliest_ms);
        self.stalls.expire(earliest_ms);
        let (disk_errors, stalls) = (self.disks.clone().finish(now.0), self.stalls.clone().finish(now.0));
        Ok(KernelLog { disk_errors, stalls, ..self.kills.clone().finish(&[], now.0) })
    }

    fn add(&mut self, line: &Line) {
        // The VIP may have moved before defib knew, and then the line is another node's.
        let Some(text) = as_talos_gives(line).filter(|_| !line.from_vip) else { return };
        let is_cause = is_cause(&text);
        if is_cause {
            let earliest_ms = self.arrivals.entry(line.at_ms / 1_000).or_insert(i64::MAX);
            *earliest_ms = line.happened_ms().min(*earliest_ms);
            self.disks.hear(&text);
            self.stalls.hear(&text);
        }
        // Talos sends a line to each destination, and its whole log again when its sender restarts. Kills are counted.
        let recent = if is_cause { &mut self.recent_causes } else { &mut self.recent_others };
        if recent.insert(line) {
            self.kills.hear(&text);
            self.kills.limit_victims();
        }
    }
}

/// The hashes of the last [`RECENT_MAX`] lines.
#[derive(Debug, Default)]
struct Recent {
    order: VecDeque<u64>,
    hashes: HashSet<u64>,
}

impl Recent {
    /// Returns whether the line is new.
    fn insert(&mut self, line: &Line) -> bool {
        let hash = self.hashes.hasher().hash_one((line.kernel.as_ref().map(|kernel| kernel.seq), &line.text));
        if !self.hashes.insert(hash) {
            return false;
        }
        self.order.push_back(hash);
        if self.order.len() > RECENT_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.hashes.remove(&oldest);
        }
        true
    }
}

/// A kernel's line in the form of Talos's `Dmesg`; `None`: it is a service's.
fn as_talos_gives(line: &Line) -> Option<String> {
    // A time before 1970 is not kept, and none after the line came.
    let at = UNIX_EPOCH + Duration::from_millis(line.happened_ms().unsigned_abs());
    let facility = &line.kernel.as_ref()?.facility;
    Some(format!("{facility}: {}: [{}]: {}", line.level, humantime::format_rfc3339_millis(at), line.text))
}

/// Whether a finding can rest on this line: it is about a kill, a failing disk or a hang.
#[must_use]
pub fn matters(line: &Line) -> bool {
    as_talos_gives(line).is_some_and(|text| is_cause(&text))
}

fn is_cause(text: &str) -> bool {
    dmesg::reads(text) || disk_errors::reads(text) || stalls::reads(text)
}

#[cfg(test)]
mod tests;
