//! Fits a notification on a phone's screen. `receiver` applies this to everything that it sends.
//!
//! A line's first words determine its importance. Commands are never cut, and the next step is either whole or
//! replaced, because its last sentence may be a warning.

use defib_journal::NotificationBody;

use super::text::{FALLBACK_NEXT_STEP, NotificationLineKind};

/// Maximum number of characters in the title and the text together.
pub(super) const MAX_MESSAGE_CHARS: usize = 500;
const MAX_TITLE_CHARS: usize = 150;
/// A longer next step is replaced before any other essential line is dropped.
const LONG_STEP_CHARS: usize = 260;

/// One way to make a text shorter. It goes only as far as needed.
#[derive(Clone, Copy)]
enum Reduction {
    /// Drops lines, starting with the last.
    Drop(NotificationLineKind),
    /// Drops all lines but the last, starting with the first.
    KeepNewest(NotificationLineKind),
    /// Shortens lines to this number of characters.
    Shorten(NotificationLineKind, usize),
    /// Replaces a next step that has more than this number of characters.
    ReplaceStep(usize),
}

/// The reductions, starting with the smallest loss.
const REDUCTIONS: [Reduction; 20] = [
    Reduction::Drop(NotificationLineKind::RecentChanges),
    Reduction::Drop(NotificationLineKind::SimulationNotice),
    Reduction::Drop(NotificationLineKind::OtherProblem),
    Reduction::Drop(NotificationLineKind::Acknowledgement),
    Reduction::KeepNewest(NotificationLineKind::CompletedAction),
    Reduction::KeepNewest(NotificationLineKind::Failure),
    Reduction::ReplaceStep(LONG_STEP_CHARS),
    Reduction::Shorten(NotificationLineKind::Evidence, 100),
    Reduction::Shorten(NotificationLineKind::Failure, 120),
    Reduction::Shorten(NotificationLineKind::DefibActivity, 130),
    // The summary still states the impact.
    Reduction::Drop(NotificationLineKind::Impact),
    Reduction::Shorten(NotificationLineKind::Evidence, 60),
    Reduction::Shorten(NotificationLineKind::DefibActivity, 70),
    Reduction::Drop(NotificationLineKind::Evidence),
    Reduction::ReplaceStep(FALLBACK_NEXT_STEP.len()),
    Reduction::Drop(NotificationLineKind::Contact),
    Reduction::Drop(NotificationLineKind::CompletedAction),
    Reduction::Drop(NotificationLineKind::DefibActivity),
    Reduction::Drop(NotificationLineKind::Failure),
    Reduction::Shorten(NotificationLineKind::Summary, 150),
];

/// Returns `notice` within [`MAX_MESSAGE_CHARS`], less `reserved` characters that the receiver adds.
pub(super) fn fit_to_message_limit(notice: &NotificationBody, reserved: usize) -> NotificationBody {
    let title = shorten(&notice.title, MAX_TITLE_CHARS);
    let budget = MAX_MESSAGE_CHARS.saturating_sub(reserved + title.chars().count());
    let mut lines: Vec<String> = notice.text.lines().map(str::to_owned).collect();
    let too_long = |lines: &[String]| lines.join("\n").chars().count() > budget;
    for reduction in REDUCTIONS {
        while too_long(&lines) && reduction.apply(&mut lines) {}
    }
    while too_long(&lines) && lines.len() > 1 {
        lines.pop();
    }
    NotificationBody { title, text: shorten(&lines.join("\n"), budget), ..notice.clone() }
}

impl Reduction {
    /// Drops or changes one line. Returns false if no such line is left.
    fn apply(self, lines: &mut Vec<String>) -> bool {
        let (kind, max_chars) = match self {
            Reduction::Drop(kind) | Reduction::KeepNewest(kind) => (kind, 0),
            Reduction::Shorten(kind, max_chars) => (kind, max_chars),
            Reduction::ReplaceStep(max_chars) => (NotificationLineKind::NextStep, max_chars),
        };
        let is_candidate = |line: &String| NotificationLineKind::of(line) == kind && line.chars().count() > max_chars;
        let (Some(first), Some(last)) = (lines.iter().position(is_candidate), lines.iter().rposition(is_candidate))
        else {
            return false;
        };
        match self {
            Reduction::KeepNewest(_) if first == last => return false,
            Reduction::KeepNewest(_) => drop(lines.remove(first)),
            Reduction::Drop(_) => drop(lines.remove(last)),
            Reduction::Shorten(..) => lines[last] = shorten(&lines[last], max_chars),
            Reduction::ReplaceStep(_) => FALLBACK_NEXT_STEP.clone_into(&mut lines[last]),
        }
        true
    }
}

/// Shortens `text` to at most `max_chars` characters: after a sentence or clause if possible, else after a word. Never
/// cuts between backticks.
fn shorten(text: &str, max_chars: usize) -> String {
    if text.chars().count() <= max_chars {
        return text.to_owned();
    }
    let (mut clause_end, mut word_end, mut char_end) = (None, None, None);
    let (mut in_command, mut open_parentheses) = (false, 0_usize);
    for (index, ch) in text.char_indices().take(max_chars) {
        if !in_command {
            char_end = Some(index);
            match ch {
                '(' => open_parentheses += 1,
                ')' => open_parentheses = open_parentheses.saturating_sub(1),
                '.' | ';' if open_parentheses == 0 && text[index + 1..].starts_with(' ') => clause_end = Some(index),
                ' ' => word_end = Some(index),
                _ => {}
            }
        }
        in_command ^= ch == '`';
    }
    match (clause_end, word_end.or(char_end)) {
        (Some(end), _) => format!("{}.", &text[..end]),
        (None, Some(end)) => format!("{}…", text[..end].trim_end_matches([',', ':'])),
        (None, None) => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: &str = "Next step → Restart the VM: `qm stop 101`, then `qm start 101`. Do not use `talosctl reset`.";

    fn notice(lines: &[&str]) -> NotificationBody {
        let title = "prod: Outage - cp1's VM has crashed".to_owned();
        NotificationBody { title, text: lines.join("\n"), ..NotificationBody::default() }
    }

    #[test]
    fn drops_the_least_important_lines_first() {
        let essential = [
            "The Kubernetes API is down.",
            "Impact: Running pods are not affected.",
            "Evidence: kernel panic",
            STEP,
            "defib is monitoring.",
            "Owner: @platform",
        ];
        assert_eq!(fit_to_message_limit(&notice(&essential), 0), notice(&essential));
        let other = format!("Other problem: {}", "x".repeat(150));
        let changes = format!("Recent changes: {}", "x".repeat(150));
        let full = notice(&[&essential[..], &[other.as_str(), changes.as_str()]].concat());
        assert_eq!(fit_to_message_limit(&full, 0), notice(&[&essential[..], &[other.as_str()]].concat()));
        assert_eq!(fit_to_message_limit(&full, 150), notice(&essential));
    }

    #[test]
    fn never_exceeds_the_limit_or_cuts_a_command() {
        for repeats in 0..80 {
            let filler = "é `qm config 101` ".repeat(repeats);
            let lines = ["", "Impact: ", "Evidence: ", "defib: ", "Failed: "].map(|label| format!("{label}{filler}"));
            let mut long = notice(&[&lines[0], &lines[1], &lines[2], STEP, &lines[3], &lines[4]]);
            long.title.push_str(&filler);
            for reserved in [0, 70, 340] {
                let NotificationBody { title, text, .. } = fit_to_message_limit(&long, reserved);
                assert!(title.chars().count() + text.chars().count() + reserved <= MAX_MESSAGE_CHARS, "{text}");
                assert!(text.lines().all(|line| line.matches('`').count().is_multiple_of(2)), "{text}");
                let has_step = text.lines().any(|line| line == STEP || line == FALLBACK_NEXT_STEP);
                assert!(has_step || reserved == 340, "{text}");
            }
        }
    }

    #[test]
    fn replaces_a_long_step_instead_of_dropping_its_warning() {
        let step = format!("Next step → Run `qm stop 101`. {}Do not do this on the leader.", "Wait. ".repeat(80));
        assert_eq!(fit_to_message_limit(&notice(&["Down.", &step]), 0), notice(&["Down.", FALLBACK_NEXT_STEP]));
    }

    #[test]
    fn shortens_after_a_clause_or_a_word() {
        assert_eq!(shorten("steal is 40 %; load is 9 (high; rising) now", 36), "steal is 40 %.");
        assert_eq!(shorten("run this: `qm stop 101` now", 18), "run this…");
        assert_eq!(shorten("ééééé", 3), "éé…");
    }
}
