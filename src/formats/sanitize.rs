//! Makes untrusted text safe to show on a terminal, in the log or on a page.
//!
//! A machine's log line, an operator's reason or a name in a file can contain invisible characters that a terminal or a
//! browser interprets. They move the cursor, change the text direction, or make two different names look alike. Each is
//! written as a JSON escape, `\u202e`, so the text shows what is there and JSON stays valid. All output for readers
//! passes through here. Line feeds and tabs are kept, because defib's own text uses them.
//!
//! Does not handle homoglyphs.

use std::borrow::Cow;
use std::fmt::{self, Write};
use std::io;

/// The text with every invisible character escaped.
pub fn escape_invisible_chars(text: &str) -> Cow<'_, str> {
    if text.chars().all(is_printable) {
        return Cow::Borrowed(text);
    }
    let mut output = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        // Writing to a string cannot fail.
        let _ = write_escaped_char(&mut output, c);
    }
    Cow::Owned(output)
}

/// Replaces backticks with apostrophes. In defib's own text, backticks mark commands and are rendered as code. So text
/// from a cluster passes here before it becomes part of an observation.
pub fn replace_backticks(text: &str) -> String {
    text.replace('`', "'")
}

/// Formats an error and its causes on one line, each once.
pub fn format_error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(source) = cause {
        let message = source.to_string();
        if !text.ends_with(&message) {
            text.push_str(": ");
            text.push_str(&message);
        }
        cause = source.source();
    }
    text
}

/// Writes one character, escaped if necessary.
///
/// # Errors
/// The error of `out`.
pub fn write_escaped_char(out: &mut impl Write, c: char) -> fmt::Result {
    if is_printable(c) {
        return out.write_char(c);
    }
    c.encode_utf16(&mut [0; 2]).iter().try_for_each(|unit| write!(out, "\\u{unit:04x}"))
}

/// Returns whether the character is visible: not a control or format character, a line separator, or empty.
fn is_printable(c: char) -> bool {
    if c.is_ascii() {
        return !c.is_ascii_control() || matches!(c, '\n' | '\t');
    }
    // Uses the table of `str::escape_debug`, which leaves a printable character as it is. That method escapes a
    // combining accent at the start of a string, so `c` is tested after a letter.
    let mut pair = [b'a', 0, 0, 0, 0];
    let end = 1 + c.encode_utf8(&mut pair[1..]).len();
    std::str::from_utf8(&pair[..end]).is_ok_and(|pair| pair.escape_debug().nth(2).is_none())
}

/// A writer for defib's log that keeps every event on one line, whatever it contains.
#[derive(Debug)]
pub struct SingleLineWriter<W>(pub W);

impl<W: io::Write> io::Write for SingleLineWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(bytes);
        let (line, end) = text.strip_suffix('\n').map_or((&*text, ""), |line| (line, "\n"));
        self.0.write_all((escape_invisible_chars(line).replace('\n', "\\n") + end).as_bytes())?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// At most this many characters of a text from the server are shown.
pub const MAX_SERVER_TEXT_CHARS: usize = 160;

/// Truncates text from the server to one line without control characters, which could move a terminal's cursor. Also
/// replaces backticks, which mark defib's own commands.
pub fn sanitize_server_text(text: &str) -> String {
    let blank_control = |c: char| if c.is_control() { ' ' } else { c };
    replace_backticks(&text.trim().chars().take(MAX_SERVER_TEXT_CHARS).map(blank_control).collect::<String>())
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn escapes_invisible_characters_and_keeps_ordinary_text() {
        let hostile = [
            '\u{1b}',
            '\r',
            '\u{7f}',
            '\u{85}',
            '\u{9b}',
            '\u{ad}',
            '\u{61c}',
            '\u{200b}',
            '\u{200d}',
            '\u{200e}',
            '\u{2028}',
            '\u{2029}',
            '\u{202a}',
            '\u{202e}',
            '\u{2060}',
            '\u{2066}',
            '\u{2069}',
            '\u{feff}',
            '\u{fff9}',
            '\u{e0041}',
        ];
        for c in hostile {
            let output = escape_invisible_chars(&format!("a{c}b")).into_owned();
            assert!(output.starts_with("a\\u") && output.ends_with('b') && output.is_ascii(), "{c:?}: {output}");
            let parsed: String = serde_json::from_str(&format!("\"{output}\"")).unwrap();
            assert_eq!(parsed, format!("a{c}b"), "the escape must be valid JSON");
        }
        for plain in ["cp1: \"ready\" \\ it's\n\tso", "Grüße, e\u{301}, Ελληνικά, עברית, 日本語 ✗ ─ █ … 🩺", ""]
        {
            assert!(matches!(escape_invisible_chars(plain), Cow::Borrowed(_)), "{plain}");
        }
    }

    #[test]
    fn log_event_stays_on_one_line() {
        let mut log = SingleLineWriter(Vec::new());
        log.write_all("WARN it said: no\nERROR all is lost \u{202e}\n".as_bytes()).unwrap();
        assert_eq!(String::from_utf8(log.0).unwrap(), "WARN it said: no\\nERROR all is lost \\u202e\n");
    }
}
