//! The timeline of a drill (a scripted outage in the lab), printed as it happens and saved afterwards.
//!
//! A line has a time (seconds since the first fault, `-` before it), a source (the lab, defib, the lab's own probes)
//! and a message. Several threads write to it; lines are never interleaved. Does not use colors or evaluate the
//! events.

use std::io::Write;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::brief_timeline::BriefTimeline;
use super::clock::{UnixMs, now_unix_ms};

/// The maximum number of lines saved; a drill has about a hundred. Further lines are still printed.
const MAX_LINES: usize = 20_000;

/// Where the timeline is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimelineOutput {
    /// On stdout: the timeline is the result.
    Stdout,
    /// On stderr: stdout belongs to a JSON object.
    Stderr,
    /// The short form on stdout, and the full timeline on stderr.
    Brief,
    /// Nowhere: the timeline is only saved.
    Hidden,
}

/// The source of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TimelineSource {
    /// What the lab does, or waits for.
    Lab,
    /// Like `Lab`, for a major step of the outage. The short form shows it, too.
    LabMilestone,
    /// What defib prints.
    Defib,
    /// What the lab's own probes see.
    LabProbe,
}

/// The timeline so far.
pub(super) struct DrillTimeline {
    output: TimelineOutput,
    buffer: Mutex<TimelineBuffer>,
}

#[derive(Default)]
struct TimelineBuffer {
    first_fault_at: Option<UnixMs>,
    text: String,
    line_count: usize,
    brief: BriefTimeline,
}

impl DrillTimeline {
    pub(super) fn new(output: TimelineOutput) -> Self {
        Self { output, buffer: Mutex::default() }
    }

    /// Sets the time from which later lines are counted.
    pub(super) fn set_first_fault_time(&self, at: UnixMs) {
        self.lock_buffer().first_fault_at = Some(at);
    }

    /// Adds one line with the current time.
    pub(super) fn log(&self, source: TimelineSource, line: impl AsRef<str>) {
        let mut buffer = self.lock_buffer();
        let since = buffer.first_fault_at.map(|first| now_unix_ms().saturating_sub(first));
        if self.output == TimelineOutput::Brief
            && let Some(text) = buffer.brief.format_line_if_shown(&format_offset(since), source, line.as_ref())
        {
            let _ = writeln!(std::io::stdout(), "{text}");
        }
        let line = format_line(since, source, line.as_ref());
        buffer.add(self.output, &line);
    }

    /// Adds text verbatim: the closing table.
    pub(super) fn append_raw(&self, text: &str) {
        self.lock_buffer().add(self.output, text);
    }

    /// Adds text to the short form only: its closing lines.
    pub(super) fn append_to_brief_timeline_only(&self, text: &str) {
        if self.output == TimelineOutput::Brief {
            let _ = writeln!(std::io::stdout(), "{text}");
        }
    }

    /// Returns the whole timeline so far.
    pub(super) fn text(&self) -> String {
        self.lock_buffer().text.clone()
    }

    fn lock_buffer(&self) -> MutexGuard<'_, TimelineBuffer> {
        self.buffer.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl TimelineBuffer {
    fn add(&mut self, output: TimelineOutput, line: &str) {
        // A closed output does not abort the drill: its result and the saved timeline remain.
        let _ = match output {
            TimelineOutput::Stdout => writeln!(std::io::stdout(), "{line}"),
            TimelineOutput::Stderr | TimelineOutput::Brief => writeln!(std::io::stderr(), "{line}"),
            TimelineOutput::Hidden => Ok(()),
        };
        if self.line_count < MAX_LINES {
            self.text.push_str(line);
            self.text.push('\n');
            self.line_count += 1;
        }
    }
}

fn format_offset(since_ms: Option<u64>) -> String {
    since_ms.map_or_else(|| "-".to_owned(), |ms| format!("{}.{} s", ms / 1000, ms % 1000 / 100))
}

fn format_line(since_ms: Option<u64>, source: TimelineSource, line: &str) -> String {
    let offset = format_offset(since_ms);
    let label = match source {
        TimelineSource::Lab | TimelineSource::LabMilestone => "lab",
        TimelineSource::Defib => "defib",
        TimelineSource::LabProbe => "probe",
    };
    format!("{offset:>9}  {label:<5} | {line}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_has_time_source_and_message() {
        assert_eq!(format_line(None, TimelineSource::Lab, "x"), "        -  lab   | x");
        assert_eq!(format_line(Some(12_349), TimelineSource::Defib, "y"), "   12.3 s  defib | y");
        assert_eq!(format_line(Some(60), TimelineSource::LabProbe, "z"), "    0.0 s  probe | z");
    }
}
