//! Markdown line width: wraps generated pages, and checks every page.
//!
//! Tables, headings and code blocks cannot be wrapped, so they may be wide. So may a line with only one URL or one code
//! span: a command stays on one line, so that it can be copied and searched for.

use super::line_and_function_length::MAX_LINE_COLUMNS;

/// Returns the page with overlong lines wrapped.
pub(crate) fn wrap_page(page: &str) -> String {
    wrap_lines(page).into_iter().flatten().map(|line| line + "\n").collect()
}

/// The numbers of the lines that are too wide and can be broken.
fn wide_line_numbers(page: &str) -> Vec<usize> {
    wrap_lines(page).iter().enumerate().filter(|(_, parts)| parts.len() > 1).map(|(index, _)| index + 1).collect()
}

/// Returns each line split into its wrapped parts.
fn wrap_lines(page: &str) -> Vec<Vec<String>> {
    let mut in_fenced_block = false;
    let mut in_prose = false;
    let parts = |line: &str| {
        let text = line.trim_start();
        let is_fence = text.starts_with("```");
        in_fenced_block ^= is_fence;
        // An indented line directly below prose continues that prose.
        let is_code = is_fence || in_fenced_block || (!in_prose && line.starts_with("    "));
        in_prose = !(is_code || text.is_empty() || text.starts_with(['|', '#']));
        if in_prose && column_count(line) > MAX_LINE_COLUMNS { wrap_line(line) } else { vec![line.to_owned()] }
    };
    page.lines().map(parts).collect()
}

/// Wraps a line of prose. Continuation lines of a list item are aligned with its text.
fn wrap_line(line: &str) -> Vec<String> {
    let text = line.trim_start();
    let text = text.split_once(' ').filter(|(first, _)| is_list_marker(first)).map_or(text, |(_, rest)| rest);
    let prefix = &line[..line.len() - text.len()];
    let mut parts: Vec<String> = Vec::new();
    for word in split_at_breaks(text) {
        match parts.last_mut() {
            None => parts.push(format!("{prefix}{word}")),
            Some(last) if column_count(last) + 1 + column_count(&word) <= MAX_LINE_COLUMNS => last.extend([" ", &word]),
            Some(_) => parts.push(" ".repeat(prefix.len()) + &word),
        }
    }
    parts
}

/// Splits text at possible line breaks. No piece starts with a character that is Markdown syntax at the start of a
/// line.
fn split_at_breaks(text: &str) -> Vec<String> {
    let mut words: Vec<String> = Vec::new();
    for word in text.split(' ') {
        let is_syntax =
            is_list_marker(word) || word.chars().all(|letter| "-=".contains(letter)) || word.starts_with(BLOCK_MARKERS);
        match words.last_mut() {
            Some(last) if is_syntax || last.matches('`').count() % 2 == 1 => last.extend([" ", word]),
            _ => words.push(word.to_owned()),
        }
    }
    words
}

/// These start a heading, a quotation, a table and HTML.
const BLOCK_MARKERS: [char; 4] = ['#', '>', '|', '<'];

fn is_list_marker(word: &str) -> bool {
    ["-", "*", "+"].contains(&word) || word.strip_suffix(['.', ')']).is_some_and(|number| number.parse::<u32>().is_ok())
}

fn column_count(text: &str) -> usize {
    text.chars().count()
}

#[test]
fn every_line_of_a_page_is_short() -> Result<(), String> {
    let root = super::repo_root();
    // Not the whole root: build output contains third-party pages.
    let top = std::fs::read_dir(&root).map_err(|error| error.to_string())?.flatten().map(|entry| entry.path());
    let mut pages = Vec::from_iter(top.filter(|path| path.extension().is_some_and(|extension| extension == "md")));
    for dir in ["deploy", "docs", "playbooks", "src", "tests"] {
        pages.extend(super::find_files_by_extension(root.join(dir), "md")?);
    }
    assert!(pages.len() > 30, "only {} pages were found", pages.len());
    let mut found = Vec::new();
    for page in pages {
        found.extend(
            wide_line_numbers(&super::read_file(&page)?).into_iter().map(|line| format!("{}:{line}", page.display())),
        );
    }
    assert!(found.is_empty(), "these lines have more than {MAX_LINE_COLUMNS} columns:\n{}", found.join("\n"));
    Ok(())
}

#[test]
fn detects_and_wraps_wide_markdown_lines() {
    let full = "ä".repeat(MAX_LINE_COLUMNS - 2);
    for (page, found) in [
        (format!("{full} x"), vec![]),
        (format!("{full} xx"), vec![1]),
        (format!("| {full} | x |"), vec![]),
        (format!("x\n\n    {full} x\n    {full} x"), vec![]),
        (format!("- x\n    {full} x"), vec![2]),
        (format!("```\n{full} xx\n```\n{full} xx"), vec![4]),
        (format!("https://{full}"), vec![]),
        (format!("- `{full} x`"), vec![]),
    ] {
        assert_eq!(wide_line_numbers(&page), found, "{page}");
    }
    assert_eq!(wrap_page(&format!("- {full} `a b`")), format!("- {full}\n  `a b`\n"));
    assert_eq!(wrap_page(&format!("{full} x 1. y")), format!("{full}\nx 1. y\n"));
}
