//! The log lines that machines send: Talos's `machine.logging` and `KmsgLogConfig`, JSON lines over TCP and UDP.
//!
//! The [`Receiver`] writes them into the folder `logs` beside the journal. Everybody else reads that folder, so nobody
//! waits for the receiver, and the lines can be read without a daemon:
//!
//! | path | content |
//! |---|---|
//! | `nodes/CLUSTER/NODE/` | the lines from the addresses of one node |
//! | `unknown/` | the lines from all other addresses |
//! | `incidents/CLUSTER/INCIDENT/NODE/` | a copy of the lines around an incident ([`Keeper`]) |
//! | `listening` | locked while a receiver works; written when it began |
//!
//! Each of these folders has files `kernel.NUMBER.jsonl` and `services.NUMBER.jsonl`, with one [`Line`] a line. Anybody
//! on the network can send a line, so only its address says whose it is. Not here: what a line means
//! (`observe::poll::logs`).

mod keep;
mod line;
mod read;
mod receive;
mod senders;
mod store;
#[cfg(test)]
mod tests;

use std::fmt::Write;
use std::fs::{File, Metadata, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

pub use keep::{Incident, Keeper};
pub use line::{Kernel, Line, Stream};
pub use read::Lines;
pub use receive::Receiver;
pub use senders::Senders;

/// The folder with all received lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Folder(PathBuf);

/// The folder with the lines of one node, or of all unknown senders.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Log(PathBuf);

impl Folder {
    /// The one in this journal's folder.
    #[must_use]
    pub fn beside(journal: &Path) -> Folder {
        Folder(journal.join("logs"))
    }

    /// The lines of a node.
    #[must_use]
    pub fn node(&self, cluster: &str, node: &str) -> Log {
        Log(self.all_nodes().join(file_name(cluster)).join(file_name(node)))
    }

    /// The lines from addresses that belong to no node.
    #[must_use]
    pub fn unknown(&self) -> Log {
        Log(self.0.join("unknown"))
    }

    /// The nodes of a cluster that have lines here, by name.
    ///
    /// # Errors
    /// The folder cannot be read.
    pub fn nodes(&self, cluster: &str) -> io::Result<Vec<(String, Log)>> {
        logs_in(&self.all_nodes().join(file_name(cluster)))
    }

    /// The nodes whose lines were kept with an incident, by name.
    ///
    /// # Errors
    /// The folder cannot be read.
    pub fn kept(&self, cluster: &str, incident: &str) -> io::Result<Vec<(String, Log)>> {
        logs_in(&self.incident(cluster, incident))
    }

    /// Since when a receiver works, Unix milliseconds; `None`: none does now.
    ///
    /// # Errors
    /// The folder cannot be read.
    pub fn received_since(&self) -> io::Result<Option<i64>> {
        let Some(mark) = present(File::open(self.mark()))? else { return Ok(None) };
        match mark.try_lock_shared() {
            Ok(()) => Ok(None),
            Err(TryLockError::WouldBlock) => Ok(Some(modified_ms(&mark.metadata()?))),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    fn all_nodes(&self) -> PathBuf {
        self.0.join("nodes")
    }

    fn all_incidents(&self) -> PathBuf {
        self.0.join("incidents")
    }

    fn incident(&self, cluster: &str, incident: &str) -> PathBuf {
        self.all_incidents().join(file_name(cluster)).join(file_name(incident))
    }

    fn mark(&self) -> PathBuf {
        self.0.join("listening")
    }

    /// Creates a folder below this one. A journal's folder that somebody removed stays removed: the daemon must notice.
    fn make(&self, below: &Path) -> io::Result<()> {
        defib_base::private_files::parent_dir(&self.0).metadata()?;
        defib_base::private_files::create_dir_all(below)
    }
}

impl AsRef<Path> for Folder {
    fn as_ref(&self) -> &Path {
        &self.0
    }
}

impl AsRef<Path> for Log {
    fn as_ref(&self) -> &Path {
        &self.0
    }
}

impl Log {
    /// When its last line came, Unix milliseconds; `None`: it has no line.
    ///
    /// # Errors
    /// The folder cannot be read.
    pub fn last_ms(&self) -> io::Result<Option<i64>> {
        let mut last = None;
        for stream in Stream::ALL {
            let Some(number) = self.numbers(stream)?.pop() else { continue };
            last = last.max(present(self.file(stream, number).metadata())?.as_ref().map(modified_ms));
        }
        Ok(last)
    }

    /// The size of its files.
    ///
    /// # Errors
    /// The folder cannot be read.
    pub fn bytes(&self) -> io::Result<u64> {
        Ok(entries(&self.0)?.iter().filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum())
    }

    fn file(&self, stream: Stream, number: u64) -> PathBuf {
        self.0.join(format!("{}.{number}.jsonl", stream.name()))
    }

    /// The numbers of a stream's files, the oldest first.
    fn numbers(&self, stream: Stream) -> io::Result<Vec<u64>> {
        let number = |file: &PathBuf| {
            let name = file.file_name()?.to_str()?.strip_prefix(stream.name())?;
            name.strip_prefix('.')?.strip_suffix(".jsonl")?.parse().ok()
        };
        let mut numbers: Vec<u64> = entries(&self.0)?.iter().filter_map(number).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }
}

/// A name as one part of a path. The usual names of clusters and nodes stay as they are.
fn file_name(name: &str) -> String {
    let mut plain = String::new();
    for (at, byte) in name.bytes().enumerate() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_') || byte == b'.' && at > 0 {
            plain.push(char::from(byte));
        } else {
            // Writing to a string cannot fail.
            let _ = write!(plain, "%{byte:02X}");
        }
    }
    plain
}

fn logs_in(folder: &Path) -> io::Result<Vec<(String, Log)>> {
    let named = |path: PathBuf| Some((path.file_name()?.to_str()?.to_owned(), Log(path)));
    Ok(entries(folder)?.into_iter().filter(|path| path.is_dir()).filter_map(named).collect())
}

/// What a folder contains, by name; nothing if there is no such folder.
fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = present(std::fs::read_dir(folder))?.into_iter().flatten();
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

/// The folders two levels below this one.
fn two_below(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut all = Vec::new();
    for (_, above) in logs_in(folder)? {
        all.extend(logs_in(&above.0)?.into_iter().map(|(_, below)| below.0));
    }
    Ok(all)
}

/// `None` for what is not there. The receiver deletes old files at any time.
fn present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn modified_ms(file: &Metadata) -> i64 {
    let since = file.modified().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    since.and_then(|since| i64::try_from(since.as_millis()).ok()).unwrap_or(0)
}

/// What a file of this size takes of the disk: whole blocks.
fn on_disk(bytes: u64) -> u64 {
    bytes.next_multiple_of(4_096)
}
