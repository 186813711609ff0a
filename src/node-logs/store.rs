//! Appends lines to numbered files (*segments*), and deletes old segments to stay within the disk limit. Each node has
//! two *streams* of segments, one for its kernel and one for its services.
//!
//! When the limit is reached, the largest stream loses its oldest segment. A flood therefore evicts only its own lines,
//! and every other stream keeps at least an equal share. All unknown senders together get a sixteenth. Files are not
//! synced, so a power failure may lose the last lines.

use std::collections::{BTreeMap, VecDeque};
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use crate::archive::INCIDENT_ARCHIVE_QUOTA_DIVISOR;
use crate::{
    LogLine, LogStream, NodeLogDirectory, ReceivedLogsRoot, ignore_not_found, list_grandchild_dirs, modified_at_ms,
    round_up_to_disk_blocks,
};

/// Unknown senders get the disk limit divided by this number.
const UNKNOWN_SENDER_QUOTA_DIVISOR: u64 = 16;
/// Approximate size of one write, and the minimum target size of a segment.
const CHUNK_BYTES: usize = 8 * 1_024;
/// Segments are deleted after a week, so that removed nodes do not use disk space forever.
const RETENTION_MS: i64 = 7 * 24 * 3_600_000;

/// The log segments of all senders.
#[derive(Debug)]
pub(super) struct LogStore {
    log_dir: ReceivedLogsRoot,
    /// The limit of the whole log directory.
    max_bytes: u64,
    streams: BTreeMap<(NodeLogDirectory, LogStream), StreamSegments>,
}

/// The segments of one stream.
#[derive(Debug, Default)]
struct StreamSegments {
    /// The oldest first.
    segments: VecDeque<LogSegment>,
    /// Total disk usage of the segments.
    disk_bytes: u64,
    /// Whether the newest segment ends with a complete line, so that more can be appended.
    appendable: bool,
}

#[derive(Debug)]
struct LogSegment {
    number: u64,
    bytes: u64,
    last_written_at_ms: i64,
}

impl LogStore {
    /// Scans the existing segments and deletes those that exceed the limit.
    pub(super) fn open(log_dir: &ReceivedLogsRoot, max_bytes: u64) -> io::Result<LogStore> {
        let mut store = LogStore { log_dir: log_dir.clone(), max_bytes, streams: BTreeMap::new() };
        let mut logs: Vec<NodeLogDirectory> =
            list_grandchild_dirs(&log_dir.nodes_dir())?.into_iter().map(NodeLogDirectory).collect();
        logs.push(log_dir.unknown_senders_log());
        for log in logs {
            for stream in LogStream::ALL {
                for number in log.segment_numbers(stream)? {
                    let Some(file) = ignore_not_found(log.segment_path(stream, number).metadata())? else { continue };
                    let files = store.streams.entry((log.clone(), stream)).or_default();
                    files.segments.push_back(LogSegment {
                        number,
                        bytes: file.len(),
                        last_written_at_ms: modified_at_ms(&file),
                    });
                    files.disk_bytes += round_up_to_disk_blocks(file.len());
                }
            }
        }
        store.enforce_quota()?;
        Ok(store)
    }

    /// Appends lines of one sender.
    pub(super) fn append(&mut self, log: &NodeLogDirectory, lines: &[LogLine]) -> io::Result<()> {
        for stream in LogStream::ALL {
            let mut chunk = Vec::new();
            let mut lines = lines.iter().filter(|line| line.stream() == stream).peekable();
            while let Some(line) = lines.next() {
                chunk.extend(line.to_json_line());
                if chunk.len() >= CHUNK_BYTES || lines.peek().is_none() {
                    self.write_chunk(log, stream, &std::mem::take(&mut chunk), line.received_at_ms)?;
                }
            }
        }
        Ok(())
    }

    fn write_chunk(&mut self, log: &NodeLogDirectory, stream: LogStream, chunk: &[u8], now_ms: i64) -> io::Result<()> {
        // A segment is an eighth of a stream's equal share, assuming at least 32 streams, so that a stream never loses
        // all its lines at once.
        let max_segment_bytes = (self.max_bytes / (8 * self.streams.len().max(32) as u64)).max(CHUNK_BYTES as u64);
        let files = self.streams.entry((log.clone(), stream)).or_default();
        let newest = files.segments.back();
        let number = match newest {
            Some(newest) if files.appendable && newest.bytes < max_segment_bytes => newest.number,
            // A reader that tails the log needs increasing numbers, even after all segments were deleted.
            _ => newest.map_or(0, |newest| newest.number.saturating_add(1)).max(now_ms.unsigned_abs()),
        };
        let written = append_to_file(&self.log_dir, &log.segment_path(stream, number), chunk);
        files.appendable = written.is_ok();
        let bytes = match &written {
            Ok(bytes) => *bytes,
            // On a full disk the chunk may be partly written, or the file created empty.
            Err(_) => log.segment_path(stream, number).metadata().map_or(0, |file| file.len()),
        };
        let same_segment = files.segments.back().is_some_and(|newest| newest.number == number);
        let previous_bytes = if same_segment { files.segments.pop_back().map_or(0, |newest| newest.bytes) } else { 0 };
        if bytes == 0 {
            let _ = std::fs::remove_file(log.segment_path(stream, number));
        } else {
            files.segments.push_back(LogSegment { number, bytes, last_written_at_ms: now_ms });
        }
        files.disk_bytes = files.disk_bytes - round_up_to_disk_blocks(previous_bytes) + round_up_to_disk_blocks(bytes);
        written?;
        if round_up_to_disk_blocks(bytes) > round_up_to_disk_blocks(previous_bytes) {
            self.enforce_quota()
        } else {
            Ok(())
        }
    }

    fn enforce_quota(&mut self) -> io::Result<()> {
        let unknown = self.log_dir.unknown_senders_log();
        // First the limit for unknown senders alone, then the one for all logs, which leaves room for the archives.
        let limits = [
            (Some(&unknown), self.max_bytes / UNKNOWN_SENDER_QUOTA_DIVISOR),
            (None, self.max_bytes - self.max_bytes / INCIDENT_ARCHIVE_QUOTA_DIVISOR),
        ];
        for (only_log, limit) in limits {
            loop {
                let counted =
                    || self.streams.iter().filter(|((log, _), _)| only_log.is_none_or(|only_log| only_log == log));
                if counted().map(|(_, files)| files.disk_bytes).sum::<u64>() <= limit {
                    break;
                }
                let Some((largest, _)) = counted().max_by_key(|(_, files)| files.disk_bytes) else { break };
                self.delete_oldest(&largest.clone())?;
            }
        }
        Ok(())
    }

    /// Deletes the files whose last line is older than a week.
    pub(super) fn delete_expired_segments(&mut self, now_ms: i64) -> io::Result<()> {
        let is_expired = |files: &StreamSegments| {
            files.segments.front().is_none_or(|file| now_ms.saturating_sub(file.last_written_at_ms) > RETENTION_MS)
        };
        while let Some((key, _)) = self.streams.iter().find(|(_, files)| is_expired(files)) {
            self.delete_oldest(&key.clone())?;
        }
        Ok(())
    }

    fn delete_oldest(&mut self, key: &(NodeLogDirectory, LogStream)) -> io::Result<()> {
        let (log, stream) = key;
        let Some(files) = self.streams.get_mut(key) else { return Ok(()) };
        if let Some(oldest) = files.segments.front() {
            ignore_not_found(std::fs::remove_file(log.segment_path(*stream, oldest.number)))?;
            files.disk_bytes -= round_up_to_disk_blocks(oldest.bytes);
            files.segments.pop_front();
        }
        if files.segments.is_empty() {
            self.streams.remove(key);
            // This fails while the other stream has files.
            let _ = std::fs::remove_dir(log);
        }
        Ok(())
    }
}

/// Appends to a file in the log directory and returns its size. Closes the file, because there may be thousands.
pub(super) fn append_to_file(log_dir: &ReceivedLogsRoot, file: &Path, bytes: &[u8]) -> io::Result<u64> {
    let open = || OpenOptions::new().append(true).create(true).mode(0o600).open(file);
    let mut file = match ignore_not_found(open())? {
        Some(file) => file,
        None => log_dir.create_subdir(defib_system::private_files::parent_dir(file)).and_then(|()| open())?,
    };
    file.write_all(bytes)?;
    Ok(file.metadata()?.len())
}
