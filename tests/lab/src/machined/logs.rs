//! Reads the tail of a service's log, backwards and with a size limit, because the log may be long.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;

/// Maximum size of a tail. Talos keeps the same amount per service.
pub(super) const TAIL_BYTES_MAX: u64 = 1 << 20;
/// How much is read at once.
const BLOCK_BYTES: u64 = 64 << 10;

/// The last `lines` lines of a file (all of them for `None`), at most [`TAIL_BYTES_MAX`] bytes.
pub(super) fn read_last_lines(path: &Path, lines: Option<usize>) -> std::io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let length = file.seek(SeekFrom::End(0))?;
    read_tail(&mut file, length, lines)
}

/// Returns a closure that reads what was appended to the file since its previous call.
pub(super) fn follow_file(path: &Path) -> std::io::Result<impl FnMut() -> Vec<u8> + use<>> {
    let mut file = File::open(path)?;
    file.seek(SeekFrom::End(0))?;
    Ok(move || {
        let mut text = Vec::new();
        // The next call tries again.
        let _ = (&file).take(TAIL_BYTES_MAX).read_to_end(&mut text);
        text
    })
}

fn read_tail(file: &mut (impl Read + Seek), length: u64, lines: Option<usize>) -> std::io::Result<Vec<u8>> {
    let earliest_offset = length.saturating_sub(TAIL_BYTES_MAX);
    let mut position = length;
    let mut text = Vec::new();
    while position > earliest_offset {
        let block_start = position.saturating_sub(BLOCK_BYTES).max(earliest_offset);
        let mut block = vec![0; usize::try_from(position - block_start).unwrap_or_default()];
        file.seek(SeekFrom::Start(block_start))?;
        file.read_exact(&mut block)?;
        block.append(&mut text);
        text = block;
        position = block_start;
        if let Some(start) = lines.and_then(|lines| start_of_last_lines(&text, lines)) {
            return Ok(text.split_off(start));
        }
    }
    Ok(text)
}

/// Returns the offset at which the last `lines` lines begin, or `None` if the text may have fewer. A trailing newline
/// ends the last line.
fn start_of_last_lines(text: &[u8], lines: usize) -> Option<usize> {
    if lines == 0 {
        return Some(text.len());
    }
    let body = text.strip_suffix(b"\n").unwrap_or(text);
    let newlines = body.iter().enumerate().rev().filter(|(_, byte)| **byte == b'\n');
    newlines.map(|(index, _)| index + 1).nth(lines - 1)
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    fn tail_text(text: &str, lines: Option<usize>) -> String {
        let tail = read_tail(&mut Cursor::new(text), text.len() as u64, lines).unwrap();
        String::from_utf8(tail).unwrap()
    }

    #[test]
    fn returns_only_the_last_lines() {
        assert_eq!(tail_text("a\nb\nc\n", Some(2)), "b\nc\n");
        assert_eq!(tail_text("a\nb\nc", Some(1)), "c", "a line that is being written counts");
        assert_eq!(tail_text("a\nb\n", Some(9)), "a\nb\n");
        assert_eq!(tail_text("a\nb\n", Some(0)), "");
        assert_eq!(tail_text("", Some(3)), "");
        assert_eq!(tail_text("a\nb\n", None), "a\nb\n");
    }

    #[test]
    fn lines_longer_than_a_block_are_whole() {
        let long = "x".repeat(200_000);
        assert_eq!(tail_text(&format!("a\n{long}\n{long}\n"), Some(1)), format!("{long}\n"));
    }
}
