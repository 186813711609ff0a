//! Reads the lines of a [`Log`] while the receiver appends to its files and deletes the old ones.
//!
//! Only whole lines are read. A line that a crash has cut is skipped.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};

use super::{Line, Log, Stream, modified_ms, present};

/// The most bytes that are read at once. This is many times the longest line.
const READ_MAX: u64 = 128 * 1_024;
/// A file's time may be a little earlier than that of its last line.
const COARSE_MS: i64 = 2_000;

/// Lines in the order in which they came. After its end it goes on with the lines that have come since.
#[derive(Debug)]
pub struct Lines(Vec<Place>);

/// How far one stream was read.
#[derive(Debug)]
struct Place {
    log: Log,
    stream: Stream,
    since_ms: i64,
    number: u64,
    offset: u64,
    ready: VecDeque<Line>,
    /// The files had no more lines at the last look.
    ended: bool,
}

impl Log {
    /// The lines of these streams that came at `since_ms` or later.
    #[must_use]
    pub fn since(&self, streams: &[Stream], since_ms: i64) -> Lines {
        let place = |&stream: &Stream| Place {
            log: self.clone(),
            stream,
            since_ms,
            number: 0,
            offset: 0,
            ready: VecDeque::new(),
            ended: false,
        };
        Lines(streams.iter().map(place).collect())
    }

    /// All its lines.
    #[must_use]
    pub fn lines(&self) -> Lines {
        self.since(&Stream::ALL, i64::MIN)
    }
}

impl Lines {
    /// Skips all but the last `bytes` of each stream.
    ///
    /// # Errors
    /// The folder cannot be read.
    pub fn tail(mut self, bytes: u64) -> io::Result<Lines> {
        for place in &mut self.0 {
            let mut left = bytes;
            for number in place.log.numbers(place.stream)?.into_iter().rev() {
                let size = present(place.log.file(place.stream, number).metadata())?.map_or(0, |file| file.len());
                (place.number, place.offset) = (number, size.saturating_sub(left));
                left = left.saturating_sub(size);
                if left == 0 {
                    break;
                }
            }
        }
        Ok(self)
    }
}

impl Iterator for Lines {
    type Item = io::Result<Line>;

    fn next(&mut self) -> Option<io::Result<Line>> {
        for place in &mut self.0 {
            while place.ready.is_empty() && !place.ended {
                match place.read() {
                    Ok(more) => place.ended = !more,
                    Err(error) => return Some(Err(error)),
                }
            }
        }
        let waiting = self.0.iter_mut().filter_map(|place| Some((place.ready.front()?.at_ms, place)));
        let line = waiting.min_by_key(|(at_ms, _)| *at_ms).and_then(|(_, place)| place.ready.pop_front());
        if line.is_none() {
            self.0.iter_mut().for_each(|place| place.ended = false);
        }
        line.map(Ok)
    }
}

impl Place {
    /// Reads the next piece. Returns whether there was one.
    fn read(&mut self) -> io::Result<bool> {
        // The list comes first: a file that has a successor in it gets no more lines.
        let (numbers, first) = (self.log.numbers(self.stream)?, self.number);
        for number in numbers.into_iter().filter(|number| *number >= first) {
            if number > self.number {
                (self.number, self.offset) = (number, 0);
            }
            let Some(mut file) = present(File::open(self.log.file(self.stream, number)))? else { continue };
            if modified_ms(&file.metadata()?) < self.since_ms.saturating_sub(COARSE_MS) {
                continue;
            }
            let mut bytes = Vec::new();
            file.seek(SeekFrom::Start(self.offset))?;
            file.take(READ_MAX).read_to_end(&mut bytes)?;
            let whole = match bytes.iter().rposition(|byte| *byte == b'\n') {
                Some(end) => end + 1,
                // No line of the receiver is so long.
                None if bytes.len() as u64 == READ_MAX => bytes.len(),
                None => continue,
            };
            self.offset += whole as u64;
            let text = String::from_utf8_lossy(&bytes[..whole]);
            let lines = text.lines().filter_map(|line| serde_json::from_str::<Line>(line).ok());
            self.ready.extend(lines.filter(|line| line.at_ms >= self.since_ms));
            return Ok(true);
        }
        Ok(false)
    }
}
