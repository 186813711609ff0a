//! A streaming parser for the Prometheus text format 0.0.4 that extracts only the requested samples.
//!
//! A scrape of etcd has thousands of lines, of which a probe needs a hundred. So a line is skipped unless it begins
//! with a requested name, and only a line that spans two chunks is copied. Uses constant memory (at most
//! [`MAX_LINE_BYTES`]), and never panics or fails: a malformed line is skipped. Does not limit the total bytes read
//! (the client does), parse types and help texts, or interpret samples.

mod sample_line;

#[cfg(test)]
mod tests;

pub use sample_line::PrometheusSample;

/// Longer lines are skipped; etcd's longest have about 300 bytes.
pub const MAX_LINE_BYTES: usize = 4 * 1024;

/// The state of a scan across any number of chunks.
#[derive(Debug)]
pub struct MetricsScanner<'w> {
    filter: MetricNameFilter<'w>,
    /// The start of a line whose end has not arrived yet.
    partial_line: Vec<u8>,
    /// Whether the current line is too long, and is skipped to its end.
    skipping: bool,
}

impl<'w> MetricsScanner<'w> {
    /// Creates a scanner for the samples with these names. For a histogram those are `NAME_bucket`, `NAME_sum` and
    /// `NAME_count`.
    pub fn new(names: &[&'w str]) -> MetricsScanner<'w> {
        MetricsScanner { filter: MetricNameFilter::new(names), partial_line: Vec::new(), skipping: false }
    }

    /// Consumes the next chunk and passes every requested sample that ends in it to `on_sample`.
    pub fn feed(&mut self, chunk: &[u8], mut on_sample: impl FnMut(PrometheusSample<'_>)) {
        let mut rest = chunk;
        if self.skipping || !self.partial_line.is_empty() {
            let Some(end) = memchr::memchr(b'\n', rest) else { return self.buffer_partial(rest) };
            self.buffer_partial(&rest[..end]);
            self.finish(&mut on_sample);
            rest = &rest[end + 1..];
        }
        while let Some(end) = memchr::memchr(b'\n', rest) {
            // Most lines are rejected by their first byte: `#`, or a letter with which no requested name begins.
            if self.filter.matches_first_byte(rest[0]) {
                self.scan_line(&rest[..end], &mut on_sample);
            }
            rest = &rest[end + 1..];
        }
        self.buffer_partial(rest);
    }

    /// Ends the stream. The last line needs no line feed.
    pub fn finish(&mut self, mut on_sample: impl FnMut(PrometheusSample<'_>)) {
        let partial_line = std::mem::take(&mut self.partial_line);
        if !std::mem::take(&mut self.skipping) {
            self.scan_line(&partial_line, &mut on_sample);
        }
        // Reuse the allocation for the next line.
        self.partial_line = partial_line;
        self.partial_line.clear();
    }

    fn scan_line(&self, line: &[u8], on_sample: &mut impl FnMut(PrometheusSample<'_>)) {
        if line.len() <= MAX_LINE_BYTES
            && let Some((name, rest)) = self.filter.find(line)
            && let Some(sample) = sample_line::parse_sample(name, rest)
        {
            on_sample(sample);
        }
    }

    /// Buffers part of a line, unless the line is being skipped.
    fn buffer_partial(&mut self, part: &[u8]) {
        self.skipping |= self.partial_line.len() + part.len() > MAX_LINE_BYTES;
        if self.skipping {
            self.partial_line.clear();
        } else {
            self.partial_line.extend_from_slice(part);
        }
    }
}

/// The requested metric names, sorted for binary search.
#[derive(Debug)]
struct MetricNameFilter<'w> {
    names: Vec<&'w str>,
    /// Whether any name begins with each byte.
    first_bytes: [bool; 256],
}

impl<'w> MetricNameFilter<'w> {
    fn new(names: &[&'w str]) -> MetricNameFilter<'w> {
        let mut names: Vec<_> = names.iter().copied().filter(|name| !name.is_empty()).collect();
        names.sort_unstable();
        names.dedup();
        let mut first_bytes = [false; 256];
        for name in &names {
            first_bytes[usize::from(name.as_bytes()[0])] = true;
        }
        MetricNameFilter { names, first_bytes }
    }

    fn matches_first_byte(&self, byte: u8) -> bool {
        self.first_bytes[usize::from(byte)]
    }

    /// Returns the line's name, if it is requested, and the rest of the line.
    fn find<'l>(&self, line: &'l [u8]) -> Option<(&'w str, &'l [u8])> {
        let end = memchr::memchr3(b'{', b' ', b'\t', line)?;
        let (name, rest) = line.split_at(end);
        let index = self.names.binary_search_by(|candidate| candidate.as_bytes().cmp(name)).ok()?;
        Some((self.names[index], rest))
    }
}
