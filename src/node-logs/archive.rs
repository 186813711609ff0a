//! Archives the log lines around an incident before log rotation deletes them.
//!
//! All archives share a quarter of the disk limit; beyond that, the oldest are deleted. An archive has one file per
//! node and stream (kernel or services). Each starts ten minutes before the incident and grows until the incident
//! closes or the file reaches its size limit. For workers, only the kernel log is archived.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::Path;

use crate::store::append_to_file;
use crate::{
    LogLine, LogReader, LogStream, NodeLogDirectory, ReceivedLogsRoot, encode_file_name, ignore_not_found, list_dir,
    list_grandchild_dirs, modified_at_ms, round_up_to_disk_blocks,
};

/// Archives get the disk limit divided by this number.
pub(super) const INCIDENT_ARCHIVE_QUOTA_DIVISOR: u64 = 4;
/// One incident's archive gets the space for all archives divided by this number.
const PER_INCIDENT_DIVISOR: u64 = 4;
/// Archived streams are not rotated, so each has a single segment file with this number.
const ONLY_SEGMENT: u64 = 0;
/// How long before its incident an archive starts.
const LOOKBACK_MS: i64 = 10 * 60_000;

/// An open incident whose logs are archived.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct IncidentToArchive {
    pub cluster: String,
    /// The incident ID, such as `I-7`.
    pub id: String,
    pub control_plane_nodes: Vec<String>,
}

/// Writes the incident archives. Performs blocking disk I/O.
#[derive(Debug)]
pub struct IncidentLogArchiver {
    log_dir: ReceivedLogsRoot,
    /// The limit for all archives together.
    max_total_bytes: u64,
    open_archives: BTreeMap<IncidentToArchive, Vec<StreamArchive>>,
}

/// The archive of one log stream of one node.
#[derive(Debug)]
struct StreamArchive {
    source: LogReader,
    destination: NodeLogDirectory,
    stream: LogStream,
    remaining_bytes: u64,
}

impl IncidentLogArchiver {
    /// `max_bytes` is the limit of the whole log directory.
    pub fn new(log_dir: ReceivedLogsRoot, max_bytes: u64) -> IncidentLogArchiver {
        IncidentLogArchiver {
            log_dir,
            max_total_bytes: max_bytes / INCIDENT_ARCHIVE_QUOTA_DIVISOR,
            open_archives: BTreeMap::new(),
        }
    }

    /// Archives the lines received since the last call, for the open incidents and one final time for those that
    /// closed.
    ///
    /// # Errors
    /// The directory cannot be read or written. The next call resumes.
    pub fn archive_new_lines(&mut self, open_incidents: &[IncidentToArchive], now_ms: i64) -> io::Result<()> {
        let closed: Vec<_> =
            self.open_archives.extract_if(.., |incident, _| !open_incidents.contains(incident)).collect();
        let mut has_grown = false;
        for mut stream_archive in closed.into_iter().flat_map(|(_, stream_archives)| stream_archives) {
            has_grown |= stream_archive.copy_new_lines(&self.log_dir)?;
        }
        for incident in open_incidents {
            match self.open_archives.get_mut(incident) {
                Some(stream_archives) => {
                    for stream_archive in stream_archives {
                        has_grown |= stream_archive.copy_new_lines(&self.log_dir)?;
                    }
                }
                None => {
                    self.open_archives.insert(incident.clone(), self.start_archive(incident, now_ms)?);
                    has_grown = true;
                }
            }
        }
        if has_grown { self.delete_oldest_over_limit() } else { Ok(()) }
    }

    fn start_archive(&self, incident: &IncidentToArchive, now_ms: i64) -> io::Result<Vec<StreamArchive>> {
        let IncidentToArchive { cluster, id, control_plane_nodes } = incident;
        let control_planes: Vec<String> = control_plane_nodes.iter().map(|node| encode_file_name(node)).collect();
        // Any other node with a log is a worker.
        let mut workers: Vec<String> =
            self.log_dir.list_node_logs(cluster)?.into_iter().map(|(name, _)| name).collect();
        workers.retain(|name| !control_planes.contains(name));
        let max_incident_bytes = self.max_total_bytes / PER_INCIDENT_DIVISOR;
        let mut stream_archives = Vec::new();
        let groups = [
            (control_planes, &LogStream::ALL[..], max_incident_bytes / 4 * 3),
            (workers, &[LogStream::Kernel], max_incident_bytes / 4),
        ];
        for (names, streams, max_group_bytes) in groups {
            let max_stream_bytes = max_group_bytes / (names.len() * streams.len()).max(1) as u64;
            for (name, &stream) in names.iter().flat_map(|name| streams.iter().map(move |stream| (name, stream))) {
                let source = NodeLogDirectory(self.log_dir.nodes_dir().join(encode_file_name(cluster)).join(name));
                let destination = NodeLogDirectory(self.log_dir.incident_dir(cluster, id).join(name));
                // The archive may already exist: the incident may have reopened, or defib may have restarted.
                let last_archived_ms = destination
                    .read_since(&[stream], i64::MIN)
                    .try_fold(i64::MIN, |_, line| line.map(|line| line.received_at_ms))?;
                let used_bytes = ignore_not_found(destination.segment_path(stream, ONLY_SEGMENT).metadata())?
                    .map_or(0, |file| file.len());
                let source = source.read_since(&[stream], (now_ms - LOOKBACK_MS).max(last_archived_ms + 1));
                let remaining_bytes = max_stream_bytes.saturating_sub(used_bytes);
                let mut stream_archive = StreamArchive { source, destination, stream, remaining_bytes };
                stream_archive.copy_backlog(&self.log_dir)?;
                stream_archives.push(stream_archive);
            }
        }
        Ok(stream_archives)
    }

    fn delete_oldest_over_limit(&self) -> io::Result<()> {
        let mut archives = Vec::new();
        for archive_dir in list_grandchild_dirs(&self.log_dir.incidents_dir())? {
            let (last_modified_ms, bytes) = measure_archive(&archive_dir)?;
            archives.push((last_modified_ms, bytes, archive_dir));
        }
        archives.sort();
        let mut total: u64 = archives.iter().map(|(_, bytes, _)| bytes).sum();
        for (_, bytes, archive_dir) in archives {
            if total > self.max_total_bytes {
                ignore_not_found(std::fs::remove_dir_all(archive_dir))?;
                total -= bytes;
            }
        }
        Ok(())
    }
}

impl StreamArchive {
    /// Copies the newest existing lines, using at most half of the remaining space.
    fn copy_backlog(&mut self, log_dir: &ReceivedLogsRoot) -> io::Result<()> {
        let mut newest = VecDeque::new();
        let mut bytes = 0;
        for line in self.source.by_ref().filter(should_archive_line) {
            let encoded = line?.to_json_line();
            bytes += encoded.len() as u64;
            newest.push_back(encoded);
            while bytes > self.remaining_bytes / 2 {
                bytes -= newest.pop_front().map_or(bytes, |oldest| oldest.len() as u64);
            }
        }
        self.remaining_bytes -= bytes;
        self.write(log_dir, &Vec::from(newest).concat()).map(drop)
    }

    /// Copies newly received lines until no space remains. Returns whether any were copied.
    fn copy_new_lines(&mut self, log_dir: &ReceivedLogsRoot) -> io::Result<bool> {
        let mut bytes = Vec::new();
        while self.remaining_bytes > 0
            && let Some(line) = self.source.find(should_archive_line)
        {
            let encoded = line?.to_json_line();
            let encoded_len = encoded.len() as u64;
            if encoded_len <= self.remaining_bytes {
                bytes.extend(encoded);
            }
            self.remaining_bytes = self.remaining_bytes.saturating_sub(encoded_len);
        }
        self.write(log_dir, &bytes)
    }

    /// Appends to the archive's file. Returns whether anything was written.
    fn write(&self, log_dir: &ReceivedLogsRoot, bytes: &[u8]) -> io::Result<bool> {
        if bytes.is_empty() {
            return Ok(false);
        }
        Ok(append_to_file(log_dir, &self.destination.segment_path(self.stream, ONLY_SEGMENT), bytes)? > 0)
    }
}

/// Filters out API request logs. Talos logs four lines per API call, and in an outage most calls are defib's own.
fn should_archive_line(line: &io::Result<LogLine>) -> bool {
    !line.as_ref().is_ok_and(|line| matches!(line.service.as_str(), "machined" | "apid") && line.level == "info")
}

/// Returns an archive's last modification time and disk usage.
fn measure_archive(archive_dir: &Path) -> io::Result<(i64, u64)> {
    let mut last_modified_ms = 0;
    let mut bytes = 0;
    for (_, node) in crate::list_log_dirs(archive_dir)? {
        for file in list_dir(node.as_ref())?.iter().filter_map(|file| file.metadata().ok()) {
            last_modified_ms = last_modified_ms.max(modified_at_ms(&file));
            bytes += round_up_to_disk_blocks(file.len());
        }
    }
    Ok((last_modified_ms, bytes))
}
