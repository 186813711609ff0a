//! Command-line output: results go to stdout and diagnostics to stderr, both with terminal control characters escaped
//! (see [`escape_invisible_chars`]).
//!
//! A result that cannot be written is a failure. Otherwise a script would mistake a full disk for an empty journal. A
//! reader that closes the pipe, as `head` does, is not a failure.

use std::io::{self, IsTerminal, Write};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use defib_formats::sanitize::escape_invisible_chars;
use defib_presentation::report::{TERMINAL_COLUMNS, substitute_cli_invocation, wrap_words};

use super::CliExit;
use super::invocation::program_name;

// ANSI color codes.
const RED: u8 = 31;
const GREEN: u8 = 32;
const YELLOW: u8 = 33;
const CYAN: u8 = 36;

/// Some output could not be written to stdout.
static WRITE_FAILED: AtomicBool = AtomicBool::new(false);
/// The reader of stdout has closed the pipe.
static PIPE_CLOSED: AtomicBool = AtomicBool::new(false);
static USE_COLOR: OnceLock<bool> = OnceLock::new();

/// When to use color.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum ColorChoice {
    #[default]
    Auto,
    Always,
    Never,
}

/// Decides once whether to use color. The flag takes precedence over `NO_COLOR`, and that over `CLICOLOR_FORCE`.
pub(super) fn init_color(choice: ColorChoice) {
    let env_value = |name| std::env::var_os(name).filter(|value| !value.is_empty());
    let forced = env_value("CLICOLOR_FORCE").is_some_and(|value| value != "0");
    USE_COLOR.get_or_init(|| match choice {
        ColorChoice::Auto => env_value("NO_COLOR").is_none() && (forced || is_ansi_terminal()),
        ColorChoice::Always => true,
        ColorChoice::Never => false,
    });
}

pub(super) fn uses_color() -> bool {
    USE_COLOR.get() == Some(&true)
}

/// Returns whether stdout is a terminal that supports control sequences.
pub(super) fn is_ansi_terminal() -> bool {
    io::stdout().is_terminal() && std::env::var_os("TERM").is_none_or(|term| term != "dumb")
}

pub(super) fn clear_screen() {
    let mut stdout = io::stdout().lock();
    record_stdout_write_result(write!(stdout, "\x1b[H\x1b[J").and_then(|()| stdout.flush()));
}

/// Returns whether stdout is still writable and has a reader.
pub(super) fn is_stdout_open() -> bool {
    !PIPE_CLOSED.load(Ordering::Relaxed) && !WRITE_FAILED.load(Ordering::Relaxed)
}

/// Prints a line to stdout.
pub(super) fn print_line(text: &str) {
    let mut stdout = io::stdout().lock();
    record_stdout_write_result(writeln!(stdout, "{}", escape_invisible_chars(text)).and_then(|()| stdout.flush()));
}

/// Prints rows of plain text in aligned columns.
pub(super) fn print_columns<const COLUMNS: usize>(rows: &[[String; COLUMNS]]) {
    let widths: [usize; COLUMNS] =
        std::array::from_fn(|column| rows.iter().map(|row| row[column].len()).max().unwrap_or(0));
    for row in rows {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}  "));
        print_line(String::from_iter(cells).trim_end());
    }
}

/// Prints text wrapped to the terminal width.
pub(super) fn print_wrapped_text(text: &str) {
    wrap_with_hanging_indent(&substitute_cli_invocation(text, program_name())).iter().for_each(|line| print_line(line));
}

/// Wraps lines to the terminal width and prints them with [`print_styled_line`].
pub(super) fn print_wrapped_lines(lines: impl Iterator<Item = String>) {
    lines.flat_map(|line| wrap_with_hanging_indent(&line)).for_each(|line| print_styled_line(&line));
}

/// Indents continuation lines four columns more than the first line.
pub(super) fn wrap_with_hanging_indent(line: &str) -> Vec<String> {
    wrap_words(line, line.len() - line.trim_start().len() + 4, TERMINAL_COLUMNS)
}

/// Prints a line with colored status symbols and bold leading words. The text is complete without the styling.
pub(super) fn print_styled_line(text: &str) {
    if !uses_color() {
        return print_line(text);
    }
    let styled: Vec<String> = escape_invisible_chars(text).split('\n').map(colorize).collect();
    let mut stdout = io::stdout().lock();
    record_stdout_write_result(writeln!(stdout, "{}", styled.join("\n")).and_then(|()| stdout.flush()));
}

/// Adds ANSI styles to a line. Only symbols between spaces count, so that punctuation is not colored.
fn colorize(line: &str) -> String {
    let color_code = |word: &str| match word {
        "✗" => Some(RED),
        "▼" | "!" => Some(YELLOW),
        "✓" => Some(GREEN),
        "?" => Some(CYAN),
        _ => None,
    };
    // The duration in a headline such as `✗ OUTAGE (prod, for 12s): …`. A time of day is not highlighted.
    let is_headline = line.split(' ').next().and_then(color_code).is_some();
    let duration = line.split(' ').take(6).skip_while(|word| !(word.starts_with('(') && word.ends_with(','))).nth(2);
    let duration = duration.filter(|word| is_headline && word.ends_with("):") && !word.ends_with("Z):"));
    let mut in_prefix = true;
    let words = line.split(' ').map(|word| {
        let is_heading = in_prefix && word.len() > 2 && word.chars().all(|letter| letter.is_ascii_uppercase());
        in_prefix &= is_heading || word.is_empty() || color_code(word).is_some();
        match color_code(word) {
            Some(code) => format!("\x1b[1;{code}m{word}\x1b[0m"),
            None if Some(word) == duration => format!("\x1b[1;7m{}\x1b[0m):", word.trim_end_matches("):")),
            None if is_heading => format!("\x1b[1m{word}\x1b[0m"),
            None => word.to_owned(),
        }
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Prints a diagnostic to stderr.
pub(super) fn print_error(text: &str) {
    let text = &substitute_cli_invocation(text, program_name());
    let mut stderr = io::stderr().lock();
    // Wrap only on a terminal, so that other programs read whole lines.
    let lines = if stderr.is_terminal() && !text.contains('\n') {
        wrap_words(text, 4, TERMINAL_COLUMNS)
    } else {
        vec![text.to_owned()]
    };
    for line in lines {
        let _ = writeln!(stderr, "{}", escape_invisible_chars(&line));
    }
}

/// Prints the message, and returns the exit code of a usage error.
pub(super) fn report_usage_error(message: &str) -> CliExit {
    print_error(&format!("defib: {message}"));
    CliExit::UsageError
}

/// Records the result of a write to stdout. Only the first failure is reported.
pub(super) fn record_stdout_write_result(result: io::Result<()>) {
    let Err(error) = result else { return };
    if error.kind() == io::ErrorKind::BrokenPipe {
        PIPE_CLOSED.store(true, Ordering::Relaxed);
    } else if !WRITE_FAILED.swap(true, Ordering::Relaxed) {
        print_error(&format!("defib: cannot write output: {error}"));
    }
}

/// The command's exit code. It is not 0 if some output could not be written.
pub(super) fn exit_code_unless_output_failed(exit: CliExit) -> CliExit {
    if WRITE_FAILED.load(Ordering::Relaxed) { exit.max(CliExit::StateUnknown) } else { exit }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colors_status_symbols_but_not_punctuation() {
        assert_eq!(colorize("  ✗ vip-lost why? no!"), "  \x1b[1;31m✗\x1b[0m vip-lost why? no!");
        assert!(
            colorize("! AT RISK (prod, for 1m04s): At risk: x")
                .ends_with(" (prod, for \x1b[1;7m1m04s\x1b[0m): At risk: x")
        );
        assert!(colorize("✓ HEALTHY (prod, as of 00:10:36Z): x").ends_with(" (prod, as of 00:10:36Z): x"));
        assert_eq!(colorize("NEXT  the API"), "\x1b[1mNEXT\x1b[0m  the API");
    }
}
