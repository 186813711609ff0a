//! Limits on line width and function length.
//!
//! Sources are formatted, so a function ends at the brace with the same indentation as its first line.

use super::architecture::SourceFile;

/// rustfmt keeps code within this, and leaves comments as they are.
pub(crate) const MAX_LINE_COLUMNS: usize = 120;
/// About one screen.
const MAX_FUNCTION_LINES: usize = 70;

/// Returns the lines that are too wide. Exempts code lines with a string literal and table rows, which cannot be
/// wrapped.
fn find_wide_lines(sources: &[SourceFile]) -> Vec<String> {
    let mut wide = Vec::new();
    for source in sources {
        for (index, line) in source.text.lines().enumerate() {
            let columns = line.chars().count();
            if columns <= MAX_LINE_COLUMNS {
                continue;
            }
            let comment = line.trim_start().strip_prefix("//");
            let can_wrap = match comment {
                Some(comment) => !comment.trim_start_matches(['/', '!', ' ']).starts_with('|'),
                None => !line.contains('"'),
            };
            if can_wrap {
                wide.push(format!("{}:{}: {columns} columns", source.path, index + 1));
            }
        }
    }
    wide
}

/// Returns the functions that are too long.
fn find_long_functions(sources: &[SourceFile]) -> Vec<String> {
    let mut long = Vec::new();
    for source in sources {
        for (name, lines) in function_lengths(&source.text) {
            if lines > MAX_FUNCTION_LINES {
                long.push(format!("{}: {name} has {lines} lines, {MAX_FUNCTION_LINES} are allowed", source.path));
            }
        }
    }
    long
}

/// Returns every function with its length in lines.
fn function_lengths(text: &str) -> Vec<(&str, usize)> {
    let lines: Vec<&str> = text.lines().collect();
    let length = |index: usize, line: &str| {
        let indent = &line[..line.len() - line.trim_start().len()];
        let ends = |line: &&str| {
            line.strip_prefix(indent).is_some_and(|rest| rest == "}" || rest.starts_with(')') && rest.ends_with(';'))
        };
        if line.ends_with(['}', ';']) { Some(1) } else { lines[index..].iter().position(ends).map(|last| last + 1) }
    };
    lines.iter().enumerate().filter_map(|(index, line)| Some((function_name(line)?, length(index, line)?))).collect()
}

/// Returns the name of the function that starts on this line.
fn function_name(line: &str) -> Option<&str> {
    let (before, after) = line.split_once("fn ")?;
    let modifier = |word: &str| word.starts_with("pub") || ["async", "const", "unsafe"].contains(&word);
    let is_declaration = before.split_whitespace().all(modifier) && (before.is_empty() || before.ends_with(' '));
    is_declaration.then(|| after.split(['(', '<']).next().unwrap_or_default())
}

#[test]
fn every_line_and_every_function_is_short() -> Result<(), String> {
    let sources = super::read_rust_sources()?;
    let wide = find_wide_lines(&sources);
    assert!(wide.is_empty(), "{}", wide.join("\n"));
    let problems = find_long_functions(&sources);
    assert!(problems.is_empty(), "{}", problems.join("\n"));
    Ok(())
}

#[test]
fn detects_wide_lines_and_long_functions() {
    let source_of = |text: String| [SourceFile { path: "src/x.rs".to_owned(), text }];
    let full = "x".repeat(MAX_LINE_COLUMNS);
    for (text, expected_count) in [
        (full.clone(), 0),
        (format!("{full}x"), 1),
        (format!("// {full}"), 1),
        (format!("//! | {full} |"), 0),
        (format!("\"{full}\""), 0),
    ] {
        assert_eq!(find_wide_lines(&source_of(text.clone())).len(), expected_count, "{text}");
    }
    let function = |lines: usize| {
        let body = "\n".repeat(lines - 4);
        format!("    pub(crate) async fn x<T>(\n        x: T,\n    ) {{\n{body}    }}\n")
    };
    assert_eq!(function_lengths(&function(MAX_FUNCTION_LINES)), [("x", MAX_FUNCTION_LINES)]);
    assert_eq!(function_lengths("fn one() {}\nfn two(\n);\n"), [("one", 1), ("two", 2)]);
    assert!(find_long_functions(&source_of(function(MAX_FUNCTION_LINES))).is_empty());
    assert_eq!(find_long_functions(&source_of(function(MAX_FUNCTION_LINES + 1))).len(), 1);
}
