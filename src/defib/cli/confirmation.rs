//! Asks the operator to confirm a plan.

use std::io::{IsTerminal, Write};

pub(super) fn can_prompt() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

pub(super) fn ask_to_continue() -> bool {
    matches!(prompt("Continue? [y/N] ").to_ascii_lowercase().as_str(), "y" | "yes")
}

pub(super) fn confirm_by_typing(description: &str, expected: &str) -> bool {
    prompt(&format!("Type {description} ({expected}) to continue: ")) == expected
}

pub(super) fn prompt(question: &str) -> String {
    // Input that was typed before the plan appeared is not an answer.
    let _ = rustix::termios::tcflush(std::io::stdin(), rustix::termios::QueueSelector::IFlush);
    let _ = write!(std::io::stderr(), "{question}");
    let mut answer = String::new();
    let _ = std::io::stdin().read_line(&mut answer);
    answer.trim().to_owned()
}
