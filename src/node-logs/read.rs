//! Reads the lines of a [`NodeLogDirectory`] while the receiver appends to its files and deletes the old ones.
//!
//! Only complete lines are read. A line truncated by a crash is skipped.
//!
//! A node's log has a *stream* for the kernel and one for its services. Each is stored in numbered files (*segments*).

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};

use crate::{LogLine, LogStream, NodeLogDirectory, ignore_not_found, modified_at_ms};

/// Maximum size of one read. Many times the size of the longest line.
const MAX_READ_BYTES: u64 = 128 * 1_024;
/// A file's modification time may be slightly earlier than the time of its last line.
const MTIME_TOLERANCE_MS: i64 = 2_000;

/// Iterates over lines in arrival order. After returning `None`, it resumes with lines received since.
#[derive(Debug)]
pub struct LogReader(Vec<StreamCursor>);

/// The read position in one stream.
#[derive(Debug)]
struct StreamCursor {
    log: NodeLogDirectory,
    stream: LogStream,
    since_ms: i64,
    segment_number: u64,
    offset: u64,
    buffered: VecDeque<LogLine>,
    /// The last read found no more lines.
    at_end: bool,
}

impl NodeLogDirectory {
    /// Returns a reader for the lines of `streams` that arrived at or after `since_ms`.
    pub fn read_since(&self, streams: &[LogStream], since_ms: i64) -> LogReader {
        let new_cursor = |&stream: &LogStream| StreamCursor {
            log: self.clone(),
            stream,
            since_ms,
            segment_number: 0,
            offset: 0,
            buffered: VecDeque::new(),
            at_end: false,
        };
        LogReader(streams.iter().map(new_cursor).collect())
    }

    pub fn read_all(&self) -> LogReader {
        self.read_since(&LogStream::ALL, i64::MIN)
    }
}

impl LogReader {
    /// Skips all but the last `bytes` of each stream.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn tail(mut self, bytes: u64) -> io::Result<LogReader> {
        for cursor in &mut self.0 {
            let mut remaining = bytes;
            for number in cursor.log.segment_numbers(cursor.stream)?.into_iter().rev() {
                let size = ignore_not_found(cursor.log.segment_path(cursor.stream, number).metadata())?
                    .map_or(0, |file| file.len());
                cursor.segment_number = number;
                cursor.offset = size.saturating_sub(remaining);
                remaining = remaining.saturating_sub(size);
                if remaining == 0 {
                    break;
                }
            }
        }
        Ok(self)
    }
}

impl Iterator for LogReader {
    type Item = io::Result<LogLine>;

    fn next(&mut self) -> Option<io::Result<LogLine>> {
        for cursor in &mut self.0 {
            while cursor.buffered.is_empty() && !cursor.at_end {
                match cursor.read_chunk() {
                    Ok(has_more) => cursor.at_end = !has_more,
                    Err(error) => return Some(Err(error)),
                }
            }
        }
        let heads = self.0.iter_mut().filter_map(|cursor| Some((cursor.buffered.front()?.received_at_ms, cursor)));
        let line =
            heads.min_by_key(|(received_ms, _)| *received_ms).and_then(|(_, cursor)| cursor.buffered.pop_front());
        if line.is_none() {
            self.0.iter_mut().for_each(|cursor| cursor.at_end = false);
        }
        line.map(Ok)
    }
}

impl StreamCursor {
    /// Reads the next chunk. Returns `false` if there is none.
    fn read_chunk(&mut self) -> io::Result<bool> {
        // List the segments before reading: a segment with a successor in the list receives no more lines.
        let numbers = self.log.segment_numbers(self.stream)?;
        let first = self.segment_number;
        for number in numbers.into_iter().filter(|number| *number >= first) {
            if number > self.segment_number {
                self.segment_number = number;
                self.offset = 0;
            }
            let Some(mut file) = ignore_not_found(File::open(self.log.segment_path(self.stream, number)))? else {
                continue;
            };
            if modified_at_ms(&file.metadata()?) < self.since_ms.saturating_sub(MTIME_TOLERANCE_MS) {
                continue;
            }
            let mut bytes = Vec::new();
            file.seek(SeekFrom::Start(self.offset))?;
            file.take(MAX_READ_BYTES).read_to_end(&mut bytes)?;
            let complete_len = match bytes.iter().rposition(|byte| *byte == b'\n') {
                Some(end) => end + 1,
                // The receiver never writes a line this long.
                None if bytes.len() as u64 == MAX_READ_BYTES => bytes.len(),
                None => continue,
            };
            self.offset += complete_len as u64;
            let text = String::from_utf8_lossy(&bytes[..complete_len]);
            let lines = text.lines().filter_map(|line| serde_json::from_str::<LogLine>(line).ok());
            self.buffered.extend(lines.filter(|line| line.received_at_ms >= self.since_ms));
            return Ok(true);
        }
        Ok(false)
    }
}
