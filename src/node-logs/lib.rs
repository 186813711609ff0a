//! Receives and stores node logs: Talos's `machine.logging` and `KmsgLogConfig`, JSON lines over TCP and UDP.
//!
//! The [`LogReceiver`] writes the lines to the `logs` directory next to the journal. All other code reads that
//! directory, so no reader waits for the receiver, and the lines can be read without a daemon:
//!
//! | path | content |
//! |---|---|
//! | `nodes/CLUSTER/NODE/` | the lines from the addresses of one node |
//! | `unknown/` | the lines from all other addresses |
//! | `incidents/CLUSTER/INCIDENT/NODE/` | a copy of the lines around an incident ([`IncidentLogArchiver`]) |
//! | `listening` | locked while a receiver runs; its modification time is the receiver's start time |
//!
//! Each of these directories contains two *streams*, which are rotated through numbered files (*segments*):
//! `kernel.NUMBER.jsonl` and `services.NUMBER.jsonl`, with one [`LogLine`] per line. Any host on the network can send a
//! line, so only the source address identifies the node. Lines are interpreted in
//! `probing::protocol_probes::received_node_logs`.

mod archive;
mod line;
pub mod parsers;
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

pub use archive::{IncidentLogArchiver, IncidentToArchive};
pub use line::{KernelLogFields, LogLine, LogStream};
pub use read::LogReader;
pub use receive::LogReceiver;
pub use senders::SenderAddressMap;

/// The root directory of all received logs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceivedLogsRoot(PathBuf);

/// The log directory of one node, or of all unknown senders.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeLogDirectory(PathBuf);

impl ReceivedLogsRoot {
    /// Returns the log directory inside the journal directory.
    pub fn in_journal_dir(journal: &Path) -> ReceivedLogsRoot {
        ReceivedLogsRoot(journal.join("logs"))
    }

    pub fn node_log(&self, cluster: &str, node: &str) -> NodeLogDirectory {
        NodeLogDirectory(self.nodes_dir().join(encode_file_name(cluster)).join(encode_file_name(node)))
    }

    /// Returns the log for addresses that belong to no node.
    pub fn unknown_senders_log(&self) -> NodeLogDirectory {
        NodeLogDirectory(self.0.join("unknown"))
    }

    /// Lists the node logs of a cluster, sorted by node name.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn list_node_logs(&self, cluster: &str) -> io::Result<Vec<(String, NodeLogDirectory)>> {
        list_log_dirs(&self.nodes_dir().join(encode_file_name(cluster)))
    }

    /// Lists the node logs archived for an incident, sorted by node name.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn list_incident_logs(&self, cluster: &str, incident: &str) -> io::Result<Vec<(String, NodeLogDirectory)>> {
        list_log_dirs(&self.incident_dir(cluster, incident))
    }

    /// Returns when the running receiver started, in Unix milliseconds, or `None` if no receiver is running.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn receiver_started_at_ms(&self) -> io::Result<Option<i64>> {
        let Some(lock_file) = ignore_not_found(File::open(self.lock_path()))? else { return Ok(None) };
        match lock_file.try_lock_shared() {
            Ok(()) => Ok(None),
            Err(TryLockError::WouldBlock) => Ok(Some(modified_at_ms(&lock_file.metadata()?))),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    fn nodes_dir(&self) -> PathBuf {
        self.0.join("nodes")
    }

    fn incidents_dir(&self) -> PathBuf {
        self.0.join("incidents")
    }

    fn incident_dir(&self, cluster: &str, incident: &str) -> PathBuf {
        self.incidents_dir().join(encode_file_name(cluster)).join(encode_file_name(incident))
    }

    fn lock_path(&self) -> PathBuf {
        self.0.join("listening")
    }

    /// Creates a subdirectory. Does not recreate a deleted journal directory, because the daemon must detect the
    /// deletion.
    fn create_subdir(&self, subdir: &Path) -> io::Result<()> {
        defib_system::private_files::parent_dir(&self.0).metadata()?;
        defib_system::private_files::create_private_dir_all(subdir)
    }
}

impl AsRef<Path> for ReceivedLogsRoot {
    fn as_ref(&self) -> &Path {
        &self.0
    }
}

impl AsRef<Path> for NodeLogDirectory {
    fn as_ref(&self) -> &Path {
        &self.0
    }
}

impl NodeLogDirectory {
    /// Returns when the last line arrived, in Unix milliseconds, or `None` if the log is empty.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn last_received_at_ms(&self) -> io::Result<Option<i64>> {
        let mut last = None;
        for stream in LogStream::ALL {
            let Some(number) = self.segment_numbers(stream)?.pop() else { continue };
            last =
                last.max(ignore_not_found(self.segment_path(stream, number).metadata())?.as_ref().map(modified_at_ms));
        }
        Ok(last)
    }

    /// Returns the total size of the log's files.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn size_bytes(&self) -> io::Result<u64> {
        Ok(list_dir(&self.0)?.iter().filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum())
    }

    fn segment_path(&self, stream: LogStream, number: u64) -> PathBuf {
        self.0.join(format!("{}.{number}.jsonl", stream.name()))
    }

    /// Returns the numbers of a stream's segment files, oldest first.
    fn segment_numbers(&self, stream: LogStream) -> io::Result<Vec<u64>> {
        let parse_number = |file: &PathBuf| {
            let name = file.file_name()?.to_str()?.strip_prefix(stream.name())?;
            name.strip_prefix('.')?.strip_suffix(".jsonl")?.parse().ok()
        };
        let mut numbers: Vec<u64> = list_dir(&self.0)?.iter().filter_map(parse_number).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }
}

/// Percent-encodes a name for use as a path component. Typical cluster and node names are unchanged.
fn encode_file_name(name: &str) -> String {
    let mut encoded = String::new();
    for (index, byte) in name.bytes().enumerate() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_') || byte == b'.' && index > 0 {
            encoded.push(char::from(byte));
        } else {
            // Writing to a string cannot fail.
            let _ = write!(encoded, "%{byte:02X}");
        }
    }
    encoded
}

fn list_log_dirs(dir: &Path) -> io::Result<Vec<(String, NodeLogDirectory)>> {
    let with_name = |path: PathBuf| Some((path.file_name()?.to_str()?.to_owned(), NodeLogDirectory(path)));
    Ok(list_dir(dir)?.into_iter().filter(|path| path.is_dir()).filter_map(with_name).collect())
}

/// Returns a directory's entries sorted by name, or an empty list if the directory does not exist.
fn list_dir(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let Some(entries) = ignore_not_found(std::fs::read_dir(dir))? else { return Ok(Vec::new()) };
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

fn list_grandchild_dirs(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut dirs = Vec::new();
    for (_, parent) in list_log_dirs(dir)? {
        dirs.extend(list_log_dirs(&parent.0)?.into_iter().map(|(_, child)| child.0));
    }
    Ok(dirs)
}

/// Maps `NotFound` to `None`. The receiver may delete old files at any time.
fn ignore_not_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn modified_at_ms(metadata: &Metadata) -> i64 {
    let since_epoch = metadata.modified().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    since_epoch.and_then(|since_epoch| i64::try_from(since_epoch.as_millis()).ok()).unwrap_or(0)
}

/// Rounds a file size up to whole disk blocks.
fn round_up_to_disk_blocks(bytes: u64) -> u64 {
    bytes.next_multiple_of(4_096)
}
