//! Copies the lines around an incident, before newer ones displace them.
//!
//! A copy begins ten minutes before its incident, and grows until the incident is over or its room is used up. Half of
//! the room is for the time before. Of workers it has only the kernel's lines. The copies have a quarter of the disk's
//! limit; beyond that, the oldest are deleted.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::Path;

use super::store::append;
use super::{Folder, Line, Lines, Log, Stream, entries, file_name, modified_ms, on_disk, present, two_below};

/// The copies have one of so many parts of the limit.
pub(super) const KEPT_PART: u64 = 4;
/// So many copies of the greatest size fit there.
const INCIDENTS: u64 = 4;
/// A copy begins this long before its incident.
const BEFORE_MS: i64 = 10 * 60_000;

/// An open incident.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Incident {
    /// Its cluster.
    pub cluster: String,
    /// Its id, such as `I-7`.
    pub id: String,
    /// The control-plane nodes of that cluster.
    pub nodes: Vec<String>,
}

/// Makes the copies. It reads and writes the disk.
#[derive(Debug)]
pub struct Keeper {
    folder: Folder,
    /// The room of all copies.
    bytes_max: u64,
    open: BTreeMap<Incident, Vec<Part>>,
}

/// One stream of one node in a copy.
#[derive(Debug)]
struct Part {
    from: Lines,
    to: Log,
    stream: Stream,
    /// The bytes that it may still get.
    room: u64,
}

impl Keeper {
    /// `bytes_max`: the limit of the whole folder.
    #[must_use]
    pub fn new(folder: Folder, bytes_max: u64) -> Keeper {
        Keeper { folder, bytes_max: bytes_max / KEPT_PART, open: BTreeMap::new() }
    }

    /// Copies what has come since the last call: for these incidents, and a last time for those that are over.
    ///
    /// # Errors
    /// The folder cannot be read or written. The next call goes on.
    pub fn keep(&mut self, open: &[Incident], now_ms: i64) -> io::Result<()> {
        let over: Vec<_> = self.open.extract_if(.., |incident, _| !open.contains(incident)).collect();
        let mut grown = false;
        for mut part in over.into_iter().flat_map(|(_, parts)| parts) {
            grown |= part.go_on(&self.folder)?;
        }
        for incident in open {
            match self.open.get_mut(incident) {
                Some(parts) => {
                    for part in parts {
                        grown |= part.go_on(&self.folder)?;
                    }
                }
                None => {
                    self.open.insert(incident.clone(), self.begin(incident, now_ms)?);
                    grown = true;
                }
            }
        }
        if grown { self.make_room() } else { Ok(()) }
    }

    fn begin(&self, Incident { cluster, id, nodes }: &Incident, now_ms: i64) -> io::Result<Vec<Part>> {
        let planes: Vec<String> = nodes.iter().map(|node| file_name(node)).collect();
        let mut workers: Vec<String> = self.folder.nodes(cluster)?.into_iter().map(|(name, _)| name).collect();
        workers.retain(|name| !planes.contains(name));
        let room = self.bytes_max / INCIDENTS;
        let mut parts = Vec::new();
        for (names, streams, room) in [(planes, &Stream::ALL[..], room / 4 * 3), (workers, &[Stream::Kernel], room / 4)]
        {
            let room = room / (names.len() * streams.len()).max(1) as u64;
            for (name, &stream) in names.iter().flat_map(|name| streams.iter().map(move |stream| (name, stream))) {
                let from = Log(self.folder.all_nodes().join(file_name(cluster)).join(name));
                let to = Log(self.folder.incident(cluster, id).join(name));
                // An incident may open again, and defib may have been restarted.
                let last = to.since(&[stream], i64::MIN).try_fold(i64::MIN, |_, line| line.map(|line| line.at_ms))?;
                let used = present(to.file(stream, 0).metadata())?.map_or(0, |file| file.len());
                let from = from.since(&[stream], (now_ms - BEFORE_MS).max(last + 1));
                let mut part = Part { from, to, stream, room: room.saturating_sub(used) };
                part.begin(&self.folder)?;
                parts.push(part);
            }
        }
        Ok(parts)
    }

    fn make_room(&self) -> io::Result<()> {
        let mut copies = Vec::new();
        for copy in two_below(&self.folder.all_incidents())? {
            let (last_ms, bytes) = weigh(&copy)?;
            copies.push((last_ms, bytes, copy));
        }
        copies.sort();
        let mut total: u64 = copies.iter().map(|(_, bytes, _)| bytes).sum();
        for (_, bytes, copy) in copies {
            if total > self.bytes_max {
                present(std::fs::remove_dir_all(copy))?;
                total -= bytes;
            }
        }
        Ok(())
    }
}

impl Part {
    /// Copies the newest of the lines that are there, into half of the room.
    fn begin(&mut self, folder: &Folder) -> io::Result<()> {
        let (mut newest, mut bytes) = (VecDeque::new(), 0);
        for line in self.from.by_ref().filter(is_evidence) {
            let stored = line?.stored();
            bytes += stored.len() as u64;
            newest.push_back(stored);
            while bytes > self.room / 2 {
                bytes -= newest.pop_front().map_or(bytes, |oldest| oldest.len() as u64);
            }
        }
        self.room -= bytes;
        self.write(folder, &Vec::from(newest).concat()).map(drop)
    }

    /// Copies the lines that have come since, while there is room. Returns whether there were any.
    fn go_on(&mut self, folder: &Folder) -> io::Result<bool> {
        let mut bytes = Vec::new();
        while self.room > 0
            && let Some(line) = self.from.find(is_evidence)
        {
            let stored = line?.stored();
            let left = self.room.checked_sub(stored.len() as u64);
            self.room = left.unwrap_or(0);
            bytes.extend(left.map(|_| stored).unwrap_or_default());
        }
        self.write(folder, &bytes)
    }

    fn write(&self, folder: &Folder, bytes: &[u8]) -> io::Result<bool> {
        Ok(!bytes.is_empty() && append(folder, &self.to.file(self.stream, 0), bytes)? > 0)
    }
}

/// Talos logs four lines for each call of its API. In an outage most of them are about defib's own calls.
fn is_evidence(line: &io::Result<Line>) -> bool {
    !line.as_ref().is_ok_and(|line| matches!(line.service.as_str(), "machined" | "apid") && line.level == "info")
}

/// When a copy was last written, and what it takes of the disk.
fn weigh(copy: &Path) -> io::Result<(i64, u64)> {
    let (mut last_ms, mut bytes) = (0, 0);
    for (_, node) in super::logs_in(copy)? {
        for file in entries(node.as_ref())?.iter().filter_map(|file| file.metadata().ok()) {
            (last_ms, bytes) = (last_ms.max(modified_ms(&file)), bytes + on_disk(file.len()));
        }
    }
    Ok((last_ms, bytes))
}
