//! The recent lines of one cluster's recording, in compressed blocks.
//!
//! A line is one JSON object. It gets its number and its checksum only when it is written to a file, which most lines
//! never are.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use defib_engine::interface::record::JournalBatch;
use defib_engine::time::{ClockReading, MonotonicTime};

use super::numbered_checksummed_line;

/// A block is compressed once it has this size, a little less than the window of LZ4.
const BLOCK_BYTES: usize = 60 * 1024;
/// The capacity for the uncompressed block, including the line that fills it.
const BLOCK_CAPACITY: usize = 64 * 1024;
/// A block is also compressed at this age, because only whole blocks are evicted.
const MAX_BLOCK_AGE: Duration = Duration::from_secs(10);
/// The most that a checksum and a line number add to a line.
const LINE_OVERHEAD_BYTES: usize = 32;

#[derive(Debug, Default)]
pub(super) struct LineBuffer {
    /// The oldest first.
    blocks: VecDeque<(Arc<[u8]>, BlockSummary)>,
    compressed_bytes: usize,
    /// The lines of the newest block, each with a line feed.
    text: Vec<u8>,
    summary: BlockSummary,
    first_line_at: MonotonicTime,
}

/// What is needed of a block without reading its lines.
#[derive(Debug, Default)]
pub(super) struct BlockSummary {
    line_count: u64,
    text_bytes: usize,
    pub(super) last_line_at: ClockReading,
    /// The journal batches among the lines, with their times.
    pub(super) batches: Vec<(ClockReading, JournalBatch)>,
}

/// A copy of a buffer's lines for the writer thread.
#[derive(Debug)]
pub(super) struct LineSnapshot {
    blocks: Vec<Arc<[u8]>>,
    pub(super) line_count: u64,
    /// An upper bound for the size of the lines in a file.
    pub(super) file_bytes: u64,
}

impl LineBuffer {
    /// Adds a line. A block begins only with an engine input, so that a batch is evicted together with its input.
    pub(super) fn push(&mut self, json: &[u8], at: ClockReading, batch: Option<&JournalBatch>) {
        let is_full =
            self.text.len() >= BLOCK_BYTES || at.monotonic.duration_since(self.first_line_at) >= MAX_BLOCK_AGE;
        if is_full && batch.is_none() {
            self.compress_newest_block();
        }
        if self.text.is_empty() {
            self.first_line_at = at.monotonic;
            self.text.reserve_exact(BLOCK_CAPACITY);
        }
        self.text.extend_from_slice(json);
        self.text.push(b'\n');
        self.summary.line_count += 1;
        self.summary.last_line_at = at;
        self.summary.batches.extend(batch.map(|batch| (at, batch.clone())));
    }

    pub(super) fn compress_newest_block(&mut self) {
        if self.text.is_empty() {
            return;
        }
        let compressed: Arc<[u8]> = lz4_flex::block::compress_prepend_size(&self.text).into();
        self.compressed_bytes += compressed.len();
        let summary = BlockSummary { text_bytes: self.text.len(), ..std::mem::take(&mut self.summary) };
        self.blocks.push_back((compressed, summary));
        self.text.clear();
        self.text.shrink_to(BLOCK_CAPACITY);
    }

    /// Removes the oldest compressed block if the buffer exceeds `max_bytes`, or if all lines of the block are older
    /// than `max_age`.
    pub(super) fn evict_block(
        &mut self,
        max_bytes: usize,
        max_age: Duration,
        now: MonotonicTime,
    ) -> Option<BlockSummary> {
        let (_, oldest) = self.blocks.front()?;
        let is_expired = now.duration_since(oldest.last_line_at.monotonic) > max_age;
        if self.compressed_bytes + self.text.len() <= max_bytes && !is_expired {
            return None;
        }
        let (compressed, summary) = self.blocks.pop_front()?;
        self.compressed_bytes -= compressed.len();
        Some(summary)
    }

    pub(super) fn snapshot(&mut self) -> LineSnapshot {
        self.compress_newest_block();
        let summaries = || self.blocks.iter().map(|(_, summary)| summary);
        let line_count: u64 = summaries().map(|summary| summary.line_count).sum();
        let text_bytes: usize = summaries().map(|summary| summary.text_bytes).sum();
        LineSnapshot {
            blocks: self.blocks.iter().map(|(compressed, _)| Arc::clone(compressed)).collect(),
            line_count,
            file_bytes: text_bytes as u64 + line_count * LINE_OVERHEAD_BYTES as u64,
        }
    }
}

impl LineSnapshot {
    /// Writes the lines as a recording has them. The line before them has the number `previous_number`.
    pub(super) fn write_to(&self, file: &mut impl io::Write, mut previous_number: u64) -> io::Result<()> {
        for block in &self.blocks {
            let text = lz4_flex::block::decompress_size_prepended(block).map_err(io::Error::other)?;
            let mut bytes = Vec::new();
            for json in text.split(|byte| *byte == b'\n').filter(|json| !json.is_empty()) {
                previous_number += 1;
                bytes.extend(numbered_checksummed_line(json, previous_number));
            }
            file.write_all(&bytes)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stays_within_its_size_and_keeps_the_newest_lines_in_order() {
        const MAX_BYTES: usize = 200_000;
        let line = |number: u64| format!("{{\"value\":{}}}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let mut buffer = LineBuffer::default();
        for number in 1..=30_000 {
            buffer.push(line(number).as_bytes(), ClockReading::default(), None);
            while buffer.evict_block(MAX_BYTES, Duration::MAX, MonotonicTime(0)).is_some() {}
            assert!(buffer.compressed_bytes + buffer.text.len() <= MAX_BYTES);
        }
        let snapshot = buffer.snapshot();
        assert!((5_000..30_000).contains(&snapshot.line_count), "{}", snapshot.line_count);
        let last_evicted = 30_000 - snapshot.line_count;
        let mut written = Vec::new();
        snapshot.write_to(&mut written, last_evicted).unwrap();
        let numbered = |number| numbered_checksummed_line(line(number).as_bytes(), number);
        assert!(written.iter().copied().eq((last_evicted + 1..=30_000).flat_map(numbered)));
        assert!(written.len() as u64 <= snapshot.file_bytes);
    }
}
