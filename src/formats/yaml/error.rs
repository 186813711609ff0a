//! An error in a YAML file, formatted for the person who edits the file.

use std::fmt;
use std::path::{Path, PathBuf};

use defib_system::input_file;

use super::tree::SourcePosition;
use crate::masking::mask_line;

/// The maximum number of characters shown of a line.
const SNIPPET_CHARS: usize = 120;
/// The name of a secret in a snippet may precede it by this much.
const SECRET_CONTEXT_CHARS: usize = 1_000;

/// An error in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct YamlError {
    /// The path of the file, as given.
    pub file: PathBuf,
    /// The 1-based line; 0 for a file-level error.
    pub line: usize,
    /// The 1-based column in characters; 0 for a file-level error.
    pub column: usize,
    /// What is wrong, in one sentence without a full stop.
    pub message: String,
    /// The source line with a caret under the column; empty for a file-level error, or if the line has a secret.
    pub snippet: String,
}

impl YamlError {
    /// Creates a file-level error.
    pub fn without_position(file: &Path, message: String) -> YamlError {
        YamlError { file: file.to_owned(), line: 0, column: 0, message, snippet: String::new() }
    }

    /// Creates an error at a position; `source` is the file's text. A likely cause in that line is appended to the
    /// message.
    pub fn at_position(file: &Path, source: &str, position: SourcePosition, message: String) -> YamlError {
        let line = source.lines().nth(position.line.saturating_sub(1)).unwrap_or_default();
        let message = if input_file::is_sops_encrypted(line) {
            format!("{message}; {}", input_file::SOPS_DECRYPT_HINT)
        } else {
            match find_invisible_char(line) {
                Some((column, '\u{a0}')) => format!(
                    "{message} (column {column} contains a non-breaking space; replace it with a regular space)"
                ),
                Some((column, character)) => format!(
                    "{message} (column {column} contains the invisible character U+{:04X}; remove it)",
                    u32::from(character)
                ),
                None => message,
            }
        };
        YamlError {
            file: file.to_owned(),
            line: position.line,
            column: position.column,
            message,
            snippet: render_snippet(line, position),
        }
    }
}

/// Returns the first invisible character of a line with its column. Ignores comments and quoted text, where it is
/// harmless.
pub(super) fn find_invisible_char(line: &str) -> Option<(usize, char)> {
    let mut quote = None;
    let mut previous = ' ';
    for (index, character) in line.chars().enumerate() {
        match (quote, character) {
            (None, '#') if previous == ' ' || previous == '\t' => return None,
            (None, '"' | '\'') => quote = Some(character),
            (None, _) if input_file::is_invisible_character(character) => return Some((index + 1, character)),
            (Some(open), _) if open == character => quote = None,
            _ => {}
        }
        previous = character;
    }
    None
}

/// A long line is truncated around the column. Control characters become spaces, because they could move a terminal's
/// cursor. A line with a secret is omitted.
fn render_snippet(line: &str, position: SourcePosition) -> String {
    let caret = position.column.saturating_sub(1);
    let skipped = caret.saturating_sub(SNIPPET_CHARS / 2);
    let before = skipped.min(SECRET_CONTEXT_CHARS);
    let context =
        String::from_iter(line.chars().skip(skipped - before).take(before + SNIPPET_CHARS + SECRET_CONTEXT_CHARS));
    if mask_line(&context) != context {
        return String::new();
    }
    let excerpt: String =
        line.chars().skip(skipped).take(SNIPPET_CHARS).map(|c| if c.is_control() { ' ' } else { c }).collect();
    let number = format!("{:>3}", position.line);
    let margin = " ".repeat(number.len());
    let pad = " ".repeat(caret - skipped);
    format!("{number} | {}\n{margin} | {pad}^", excerpt.trim_end())
}

impl fmt::Display for YamlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let file = self.file.display();
        match self.line {
            0 => write!(f, "{file}: {}", self.message),
            line if self.snippet.is_empty() => write!(f, "{file}:{line}:{}: {}", self.column, self.message),
            line => write!(f, "{file}:{line}:{}: {}\n{}", self.column, self.message, self.snippet),
        }
    }
}

/// All errors, in file order. Never empty when returned as an error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct YamlErrors(pub Vec<YamlError>);

impl fmt::Display for YamlErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, error) in self.0.iter().enumerate() {
            if index > 0 {
                f.write_str("\n")?;
            }
            write!(f, "{error}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn displays_source_line_with_caret() {
        let source = "mode: act\nnodes:\n  - { name: cp1, address: 192.0.2.100 }\n";
        let error = YamlError::at_position(
            Path::new("defib.yaml"),
            source,
            SourcePosition { line: 3, column: 25 },
            "bad".to_owned(),
        );
        assert_eq!(
            error.to_string(),
            "defib.yaml:3:25: bad\n  3 |   - { name: cp1, address: 192.0.2.100 }\n    |                         ^"
        );
    }

    #[test]
    fn truncates_and_sanitizes_long_line() {
        let source = format!("{}\u{1b}[31mkey: x{}", "ä".repeat(5_000), "y ".repeat(2_500));
        let error = YamlError::at_position(
            Path::new("f"),
            &source,
            SourcePosition { line: 1, column: 5_006 },
            "bad".to_owned(),
        );
        assert!(error.snippet.chars().count() < 250 && !error.snippet.contains('\u{1b}'));
        let lines: Vec<_> = error.snippet.lines().collect();
        assert_eq!(lines[0].chars().nth(lines[1].chars().count() - 1), Some('k'));
    }
}
