//! Makes text from outside safe to show: on a terminal, in the log, on a page.
//!
//! A machine's log line, a reason that somebody typed, or a name in a file can contain invisible characters that a
//! terminal or a browser obeys. They move the cursor, change a line's direction, or make two different names look
//! alike. Each is written as JSON escapes it, `\u202e`. So the text shows what is there, and JSON stays valid.
//! Everything that the program shows to a reader passes here. Line feeds and tabs are kept, because the program's own
//! text uses them.
//!
//! Left out: letters that look like others.

use std::borrow::Cow;
use std::fmt::{self, Write};
use std::io;

/// The text with every invisible character escaped.
#[must_use]
pub fn escaped(text: &str) -> Cow<'_, str> {
    if text.chars().all(is_plain) {
        return Cow::Borrowed(text);
    }
    let mut shown = String::with_capacity(text.len() + 16);
    for letter in text.chars() {
        // Writing to a string cannot fail.
        let _ = write(&mut shown, letter);
    }
    Cow::Owned(shown)
}

/// Replaces backticks with apostrophes. In defib's own text, backticks mark commands and are rendered as code. So text
/// from a cluster passes here before it becomes part of an observation.
#[must_use]
pub fn without_backticks(text: &str) -> String {
    text.replace('`', "'")
}

/// An error with its causes on one line, each once.
#[must_use]
pub fn causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(source) = cause {
        let more = source.to_string();
        if !text.ends_with(&more) {
            text.push_str(": ");
            text.push_str(&more);
        }
        cause = source.source();
    }
    text
}

/// Writes one character, escaped if necessary.
///
/// # Errors
/// The error of `out`.
pub fn write(out: &mut impl Write, letter: char) -> fmt::Result {
    if is_plain(letter) {
        return out.write_char(letter);
    }
    letter.encode_utf16(&mut [0; 2]).iter().try_for_each(|unit| write!(out, "\\u{unit:04x}"))
}

/// The character is visible: it is no control or format character, no line separator, and not empty.
fn is_plain(letter: char) -> bool {
    if letter.is_ascii() {
        return !letter.is_ascii_control() || matches!(letter, '\n' | '\t');
    }
    let mut pair = [b'a', 0, 0, 0, 0];
    let end = 1 + letter.encode_utf8(&mut pair[1..]).len();
    // Uses the standard library's own table. An accent after a letter belongs to that letter, and is printed.
    std::str::from_utf8(&pair[..end]).is_ok_and(|pair| pair.escape_debug().nth(2).is_none())
}

/// The program's log: every event is one line, whatever its texts contain.
#[derive(Debug)]
pub struct Log<W>(pub W);

impl<W: io::Write> io::Write for Log<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(bytes);
        let (line, end) = text.strip_suffix('\n').map_or((&*text, ""), |line| (line, "\n"));
        self.0.write_all((escaped(line).replace('\n', "\\n") + end).as_bytes())?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn what_nobody_sees_is_shown_and_what_people_write_is_left() {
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
        for letter in hostile {
            let shown = escaped(&format!("a{letter}b")).into_owned();
            assert!(shown.starts_with("a\\u") && shown.ends_with('b') && shown.is_ascii(), "{letter:?}: {shown}");
            let read: String = serde_json::from_str(&format!("\"{shown}\"")).unwrap();
            assert_eq!(read, format!("a{letter}b"), "it is what JSON says, too");
        }
        for plain in ["cp1: \"ready\" \\ it's\n\tso", "Grüße, e\u{301}, Ελληνικά, עברית, 日本語 ✗ ─ █ … 🩺", ""]
        {
            assert!(matches!(escaped(plain), Cow::Borrowed(_)), "{plain}");
        }
    }

    #[test]
    fn an_event_of_the_log_is_one_line() {
        let mut log = Log(Vec::new());
        log.write_all("WARN it said: no\nERROR all is lost \u{202e}\n".as_bytes()).unwrap();
        assert_eq!(String::from_utf8(log.0).unwrap(), "WARN it said: no\\nERROR all is lost \\u202e\n");
    }
}
