//! Fits a notification on a phone's screen. `receiver` applies this to everything that it sends.
//!
//! A line's first words determine its importance. Only whole lines and whole sentences are dropped. The next step
//! is either whole or replaced, because its last sentence may be a warning.

use defib_journal::NotificationBody;

use super::sentences::{split_at_mark, to_sentence};
use super::text::{CAUSE_SEPARATOR, FALLBACK_NEXT_STEP, NotificationLineKind};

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
    /// Drops lines that have more than this number of characters, starting with the last.
    DropLong(NotificationLineKind, usize),
    /// Drops the last sentences of lines that have more than this number of characters. The first sentence stays.
    Shorten(NotificationLineKind, usize),
    /// Replaces a next step that has more than this number of characters.
    ReplaceStep(usize),
}

/// The reductions, starting with the smallest loss.
const REDUCTIONS: [Reduction; 24] = [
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
    Reduction::DropLong(NotificationLineKind::Evidence, 160),
    // The summary still states the impact.
    Reduction::Drop(NotificationLineKind::Impact),
    Reduction::Shorten(NotificationLineKind::Evidence, 60),
    Reduction::Shorten(NotificationLineKind::DefibActivity, 70),
    Reduction::DropLong(NotificationLineKind::DefibActivity, 110),
    Reduction::Drop(NotificationLineKind::Evidence),
    Reduction::DropLong(NotificationLineKind::Failure, 200),
    Reduction::ReplaceStep(FALLBACK_NEXT_STEP.len()),
    Reduction::Drop(NotificationLineKind::Contact),
    Reduction::Drop(NotificationLineKind::CompletedAction),
    Reduction::Drop(NotificationLineKind::DefibActivity),
    Reduction::Drop(NotificationLineKind::Failure),
    Reduction::Shorten(NotificationLineKind::Summary, 150),
    Reduction::DropLong(NotificationLineKind::Summary, 200),
];

/// Returns `notice` within [`MAX_MESSAGE_CHARS`], less `reserved` characters that the receiver adds.
pub(super) fn fit_to_message_limit(notice: &NotificationBody, reserved: usize) -> NotificationBody {
    let (title, cause) = fit_title(&notice.title);
    let budget = MAX_MESSAGE_CHARS.saturating_sub(reserved + title.chars().count());
    let mut lines: Vec<String> = notice.text.lines().map(str::to_owned).collect();
    if let Some(cause) = cause {
        lines.insert(0, to_sentence(cause));
    }
    let too_long = |lines: &[String]| lines.join("\n").chars().count() > budget;
    for reduction in REDUCTIONS {
        while too_long(&lines) && reduction.apply(&mut lines) {}
    }
    while too_long(&lines) {
        let last_other =
            lines.iter().rposition(|line| NotificationLineKind::of(line) != NotificationLineKind::NextStep);
        lines.remove(last_other.unwrap_or(0));
    }
    // Some receivers reject an empty text.
    if lines.is_empty() && !notice.text.is_empty() && FALLBACK_NEXT_STEP.chars().count() <= budget {
        lines.push(FALLBACK_NEXT_STEP.to_owned());
    }
    NotificationBody { title, text: lines.join("\n"), ..notice.clone() }
}

/// Returns a title within [`MAX_TITLE_CHARS`], and its root cause if that must move into the text. Only extremely long
/// names are truncated.
fn fit_title(title: &str) -> (String, Option<&str>) {
    if title.chars().count() <= MAX_TITLE_CHARS {
        return (title.to_owned(), None);
    }
    let (state, cause) = title.split_once(CAUSE_SEPARATOR).map_or((title, None), |(state, cause)| (state, Some(cause)));
    if state.chars().count() <= MAX_TITLE_CHARS {
        return (state.to_owned(), cause);
    }
    (state.chars().take(MAX_TITLE_CHARS - 1).chain(['…']).collect(), cause)
}

impl Reduction {
    /// Drops or changes one line. Returns false if no such line is left.
    fn apply(self, lines: &mut Vec<String>) -> bool {
        let (kind, max_chars) = match self {
            Reduction::Drop(kind) | Reduction::KeepNewest(kind) => (kind, 0),
            Reduction::DropLong(kind, max_chars) | Reduction::Shorten(kind, max_chars) => (kind, max_chars),
            Reduction::ReplaceStep(max_chars) => (NotificationLineKind::NextStep, max_chars),
        };
        let is_candidate = |line: &String| {
            let can_apply = !matches!(self, Reduction::Shorten(..)) || without_last_sentence(line).is_some();
            can_apply && NotificationLineKind::of(line) == kind && line.chars().count() > max_chars
        };
        let (Some(first), Some(last)) = (lines.iter().position(is_candidate), lines.iter().rposition(is_candidate))
        else {
            return false;
        };
        match self {
            Reduction::KeepNewest(_) if first == last => return false,
            Reduction::KeepNewest(_) => drop(lines.remove(first)),
            Reduction::Drop(_) | Reduction::DropLong(..) => drop(lines.remove(last)),
            Reduction::Shorten(..) => lines[last] = without_last_sentence(&lines[last]).unwrap_or_default(),
            Reduction::ReplaceStep(_) => FALLBACK_NEXT_STEP.clone_into(&mut lines[last]),
        }
        true
    }
}

/// Returns `None` if `line` has only one sentence.
fn without_last_sentence(line: &str) -> Option<String> {
    let mut sentences = split_at_mark(line, '.');
    sentences.pop();
    if sentences.is_empty() { None } else { Some(format!("{}.", sentences.join(". "))) }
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
    fn drops_only_whole_sentences() {
        assert_eq!(without_last_sentence("Steal is 40%. Load is 9 (high. Rising).").as_deref(), Some("Steal is 40%."));
        assert_eq!(without_last_sentence("Run `cp . x`; the log says \"full. Retry\"."), None);
        let evidence = format!("Evidence: {}.", "slow, ".repeat(90));
        assert_eq!(fit_to_message_limit(&notice(&["Down.", &evidence, STEP]), 0), notice(&["Down.", STEP]));
    }

    #[test]
    fn moves_a_long_cause_from_the_title_into_the_text() {
        let cause = format!("{} is unreachable", "cp1".repeat(50));
        let long = NotificationBody { title: format!("prod: Outage - {cause}"), ..notice(&[STEP]) };
        let NotificationBody { title, text, .. } = fit_to_message_limit(&long, 0);
        assert_eq!((title.as_str(), text), ("prod: Outage", format!("{cause}.\n{STEP}")));
    }
}
