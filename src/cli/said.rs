//! The output of the command line: results to stdout, complaints to stderr, both without control characters that a
//! terminal would obey (`shown`).
//!
//! A result that cannot be written is a failure. Otherwise a script would mistake a full disk for an empty journal. A
//! reader that closes the pipe, as `head` does, is no failure.

use std::io::{self, IsTerminal, Write};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use super::Exit;
use crate::report::{COLUMNS, wrap};
use crate::sanitize::escape_invisible;

/// Some output could not be written to stdout.
static LOST: AtomicBool = AtomicBool::new(false);
/// The reader of stdout has closed the pipe.
static UNREAD: AtomicBool = AtomicBool::new(false);
/// Whether the output has colours.
static PAINTS: OnceLock<bool> = OnceLock::new();

/// When the output has colours.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Colour {
    #[default]
    Auto,
    Always,
    Never,
}

/// Decides about colours, once. The flag goes before NO_COLOR, and that before CLICOLOR_FORCE.
pub(super) fn choose(colour: Colour) {
    let set = |name| std::env::var_os(name).filter(|value| !value.is_empty());
    let forced = set("CLICOLOR_FORCE").is_some_and(|value| value != "0");
    PAINTS.get_or_init(|| match colour {
        Colour::Auto => set("NO_COLOR").is_none() && (forced || moves_cursor()),
        Colour::Always => true,
        Colour::Never => false,
    });
}

pub(super) fn paints() -> bool {
    PAINTS.get() == Some(&true)
}

/// Whether stdout is a terminal that obeys control sequences.
pub(super) fn moves_cursor() -> bool {
    io::stdout().is_terminal() && std::env::var_os("TERM").is_none_or(|term| term != "dumb")
}

/// Empties the terminal.
pub(super) fn clear() {
    let mut stdout = io::stdout().lock();
    wrote(write!(stdout, "\x1b[H\x1b[J").and_then(|()| stdout.flush()));
}

/// Whether the output still reaches somebody.
pub(super) fn is_read() -> bool {
    !UNREAD.load(Ordering::Relaxed) && !LOST.load(Ordering::Relaxed)
}

/// A result line.
pub(super) fn out(text: &str) {
    let mut stdout = io::stdout().lock();
    wrote(writeln!(stdout, "{}", escape_invisible(text)).and_then(|()| stdout.flush()));
}

/// A sentence of any length, in lines that fit a terminal.
pub(super) fn sentence(text: &str) {
    let indent = text.len() - text.trim_start().len() + 4;
    wrap(text, indent, COLUMNS).iter().for_each(|line| out(line));
}

/// A line of a screen: on a terminal its signs have a colour, and its first words are bold. What they say stands there
/// without either, too.
pub(super) fn show(text: &str) {
    if !paints() {
        return out(text);
    }
    let painted: Vec<String> = escape_invisible(text).split('\n').map(painted).collect();
    let mut stdout = io::stdout().lock();
    wrote(writeln!(stdout, "{}", painted.join("\n")).and_then(|()| stdout.flush()));
}

/// A line with coloured signs. Only a sign between blanks counts, so that punctuation keeps its colour.
fn painted(line: &str) -> String {
    let colour = |word: &str| match word {
        "✗" => Some(31),
        "▼" | "!" => Some(33),
        "✓" => Some(32),
        "?" => Some(36),
        _ => None,
    };
    // How long it has lasted, in a first line such as `✗ OUTAGE prod for 12s: …`.
    let is_first = line.split(' ').next().and_then(colour).is_some();
    let lasts = line.split(' ').take(6).skip_while(|word| *word != "for").nth(1);
    let lasts = lasts.filter(|word| is_first && word.ends_with(':'));
    let mut begins = true;
    let words = line.split(' ').map(|word| {
        let heads = begins && word.len() > 2 && word.chars().all(|letter| letter.is_ascii_uppercase());
        begins &= heads || word.is_empty() || colour(word).is_some();
        match colour(word) {
            Some(colour) => format!("\x1b[1;{colour}m{word}\x1b[0m"),
            None if Some(word) == lasts => format!("\x1b[1;7m{}\x1b[0m:", word.trim_end_matches(':')),
            None if heads => format!("\x1b[1m{word}\x1b[0m"),
            None => word.to_owned(),
        }
    });
    words.collect::<Vec<_>>().join(" ")
}

/// A diagnostic line.
pub(super) fn error_line(text: &str) {
    let mut stderr = io::stderr().lock();
    // A program that reads it gets whole lines.
    let lines =
        if stderr.is_terminal() && !text.contains('\n') { wrap(text, 4, COLUMNS) } else { vec![text.to_owned()] };
    for line in lines {
        let _ = writeln!(stderr, "{}", escape_invisible(&line));
    }
}

/// Checks the result of writing. Only the first failure is reported.
pub(super) fn wrote(result: io::Result<()>) {
    let Err(error) = result else { return };
    if error.kind() == io::ErrorKind::BrokenPipe {
        UNREAD.store(true, Ordering::Relaxed);
    } else if !LOST.swap(true, Ordering::Relaxed) {
        error_line(&format!("defib: the output cannot be written: {error}"));
    }
}

/// The command's exit code. It is not 0 if some output could not be written.
pub(super) fn all(exit: Exit) -> Exit {
    if LOST.load(Ordering::Relaxed) { exit.max(Exit::CannotTell) } else { exit }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signs_have_colours_and_punctuation_has_none() {
        assert_eq!(painted("  ✗ vip-lost why? no!"), "  \x1b[1;31m✗\x1b[0m vip-lost why? no!");
        assert!(painted("! AT RISK prod for 1m04s: At risk: x").ends_with(" for \x1b[1;7m1m04s\x1b[0m: At risk: x"));
        assert_eq!(painted("NEXT  the API"), "\x1b[1mNEXT\x1b[0m  the API");
    }
}
