//! Reads a recording as a whole. Its size is limited, and every line is checked.
//!
//! A *recording* is a file with the engine's inputs and outputs during an incident, for `defib replay`.

use std::fs::File;
use std::io::{BufRead, Read};
use std::path::Path;

use defib_system::input_file::decode_utf8_or_utf16;
use serde_json::Value;

use super::codec::{RecordingCodec, decode_field};
use super::{
    FORMAT_VERSION, MAX_FILE_BYTES, MAX_LINE_BYTES, RecordingError, RecordingHeader, RecordingLine,
    parse_checksummed_line,
};

/// A recording that was read from its file.
#[derive(Clone, Debug, PartialEq)]
pub struct Recording {
    /// The first line.
    pub header: RecordingHeader,
    /// The following lines, in order: each engine input, followed by the journal batches that it produced.
    pub lines: Vec<RecordingLine>,
    /// Why the recording ends. `None` if the process died or its disk was full.
    pub end_reason: Option<String>,
    /// The length of a last line that is incomplete.
    pub incomplete_line_bytes: usize,
}

impl Recording {
    /// Reads a recording: 64 MiB at most, and 8 MiB for a line.
    ///
    /// # Errors
    /// [`RecordingError`], with the line. An incomplete last line is not an error.
    pub fn read(path: &Path) -> Result<Recording, RecordingError> {
        let unreadable = |error| RecordingError::Unreadable(path.to_owned(), error);
        let file = File::open(path).map_err(unreadable)?;
        if file.metadata().map_err(unreadable)?.len() > MAX_FILE_BYTES {
            return Err(RecordingError::FileTooLarge(path.to_owned()));
        }
        let mut bytes = Vec::new();
        file.take(MAX_FILE_BYTES).read_to_end(&mut bytes).map_err(unreadable)?;
        // A file with invalid text is read as it is, so that the error names the damaged line.
        if let Ok(text) = decode_utf8_or_utf16(&bytes) {
            bytes = text.into_bytes();
        }
        Recording::from_reader(bytes.as_slice(), path)
    }

    /// Reads a recording from any reader; `path` is only used in errors.
    ///
    /// # Errors
    /// As [`Recording::read`].
    pub fn from_reader(mut source: impl BufRead, path: &Path) -> Result<Recording, RecordingError> {
        let not_a_recording = |reason: String| RecordingError::NotARecording { file: path.to_owned(), reason };
        let unreadable = |error| RecordingError::Unreadable(path.to_owned(), error);
        let first_line = match next_line(&mut source).map_err(unreadable)? {
            NextLine::Line(line) => line,
            NextLine::Truncated(bytes) => {
                return Err(not_a_recording(format!("the first line is truncated at byte {bytes}")));
            }
            NextLine::TooLong => return Err(not_a_recording("the first line is too long".to_owned())),
            NextLine::End => return Err(not_a_recording("the file is empty".to_owned())),
        };
        let mut header_json =
            parse_checksummed_line(&first_line).map_err(|reason| not_a_recording(format!("line 1: {reason}")))?;
        let format_version: u64 =
            decode_field(&header_json, "format").map_err(|reason| not_a_recording(format!("line 1: {reason}")))?;
        if format_version > FORMAT_VERSION {
            return Err(RecordingError::NewerFormat { file: path.to_owned(), format_version });
        }
        let damaged = |line: usize, reason: String| RecordingError::DamagedLine { file: path.to_owned(), line, reason };
        // `model` is the stored key of `RecordingHeader::simulated`. Older recordings lack it.
        if let Value::Object(map) = &mut header_json {
            map.entry("model").or_insert(Value::Bool(false));
        }
        let header = RecordingHeader::decode(&header_json).map_err(|reason| damaged(1, reason.to_string()))?;
        let mut recording = Recording { header, lines: Vec::new(), end_reason: None, incomplete_line_bytes: 0 };
        // The numbers stored in the lines are consecutive, but need not start at 1.
        let mut expected_stored_number = super::parse_line_number(&first_line);
        for line_number in 2.. {
            let line = match next_line(&mut source).map_err(unreadable)? {
                NextLine::Line(line) => {
                    let parsed = RecordingLine::parse(&line).map_err(|reason| damaged(line_number, reason))?;
                    expected_stored_number = expected_stored_number.map(|previous| previous.saturating_add(1));
                    if super::parse_line_number(&line) != expected_stored_number {
                        return Err(damaged(line_number, "a line is missing, duplicated or out of order".to_owned()));
                    }
                    parsed
                }
                NextLine::Truncated(bytes) => {
                    recording.incomplete_line_bytes = bytes;
                    break;
                }
                NextLine::TooLong => {
                    return Err(damaged(line_number, format!("the line is longer than {MAX_LINE_BYTES} bytes")));
                }
                NextLine::End => break,
            };
            if recording.end_reason.is_some() {
                return Err(damaged(line_number, "unexpected data after the end marker".to_owned()));
            }
            match line {
                RecordingLine::Header(_) => return Err(damaged(line_number, "duplicate header".to_owned())),
                RecordingLine::End(reason) => recording.end_reason = Some(reason),
                other => recording.lines.push(other),
            }
        }
        Ok(recording)
    }
}

/// The next part of the file.
enum NextLine {
    Line(Vec<u8>),
    /// The file ends this many bytes into a line.
    Truncated(usize),
    TooLong,
    End,
}

fn next_line(source: &mut impl BufRead) -> std::io::Result<NextLine> {
    let mut line = Vec::new();
    let limit = u64::try_from(MAX_LINE_BYTES).unwrap_or(u64::MAX).saturating_add(1);
    let length = source.by_ref().take(limit).read_until(b'\n', &mut line)?;
    Ok(match line.pop() {
        None => NextLine::End,
        Some(b'\n') => {
            line.pop_if(|last| *last == b'\r');
            NextLine::Line(line)
        }
        Some(_) if length > MAX_LINE_BYTES => NextLine::TooLong,
        Some(_) => NextLine::Truncated(length),
    })
}
