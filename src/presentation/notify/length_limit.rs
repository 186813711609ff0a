//! Fits a notification on a phone's screen. `receiver` applies this to everything that it sends.
//!
//! A line's kind determines its importance. Only whole lines and whole sentences are dropped. The next step
//! is either whole or replaced, because its last sentence may be a warning.

use defib_journal::{NotificationBody, NotificationLine, NotificationLineKind};

use super::sentences::to_sentence;
use super::text::{FALLBACK_NEXT_STEP, title_without_cause};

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
    DropLastSentences(NotificationLineKind, usize),
    /// Replaces a next step that has more than this number of characters.
    ReplaceLongNextStep(usize),
}

/// The reductions, starting with the smallest loss.
const REDUCTIONS: [Reduction; 25] = [
    Reduction::Drop(NotificationLineKind::RecentChanges),
    Reduction::Drop(NotificationLineKind::SimulationNotice),
    Reduction::Drop(NotificationLineKind::OtherProblem),
    Reduction::Drop(NotificationLineKind::Acknowledgement),
    Reduction::KeepNewest(NotificationLineKind::CompletedAction),
    Reduction::KeepNewest(NotificationLineKind::Failure),
    Reduction::ReplaceLongNextStep(LONG_STEP_CHARS),
    Reduction::DropLastSentences(NotificationLineKind::Evidence, 100),
    Reduction::DropLastSentences(NotificationLineKind::Failure, 120),
    Reduction::DropLastSentences(NotificationLineKind::DefibActivity, 130),
    Reduction::DropLong(NotificationLineKind::Evidence, 160),
    // The summary still states the impact.
    Reduction::Drop(NotificationLineKind::Impact),
    Reduction::DropLastSentences(NotificationLineKind::Evidence, 60),
    Reduction::DropLastSentences(NotificationLineKind::DefibActivity, 70),
    Reduction::DropLong(NotificationLineKind::DefibActivity, 110),
    Reduction::Drop(NotificationLineKind::Evidence),
    Reduction::DropLong(NotificationLineKind::Failure, 200),
    Reduction::ReplaceLongNextStep(FALLBACK_NEXT_STEP.len()),
    Reduction::Drop(NotificationLineKind::Runbook),
    Reduction::Drop(NotificationLineKind::Owner),
    Reduction::Drop(NotificationLineKind::CompletedAction),
    Reduction::Drop(NotificationLineKind::DefibActivity),
    Reduction::Drop(NotificationLineKind::Failure),
    Reduction::DropLastSentences(NotificationLineKind::Summary, 150),
    Reduction::DropLong(NotificationLineKind::Summary, 200),
];

/// Returns `notification` within [`MAX_MESSAGE_CHARS`], less the `reserved_chars` that the receiver adds.
pub(super) fn fit_to_message_limit(notification: &NotificationBody, reserved_chars: usize) -> NotificationBody {
    let (title, moved_cause) = fit_title(notification);
    let budget = MAX_MESSAGE_CHARS.saturating_sub(reserved_chars + title.chars().count());
    let mut lines = notification.lines_with_kinds();
    if let Some(cause) = moved_cause {
        lines.insert(0, NotificationLine::new(NotificationLineKind::Summary, to_sentence(cause)));
    }
    // Every line but the last ends with a line break.
    let too_long =
        |lines: &[NotificationLine]| lines.iter().map(|line| char_count(line) + 1).sum::<usize>() > budget + 1;
    for reduction in REDUCTIONS {
        while too_long(&lines) && reduction.apply(&mut lines) {}
    }
    while too_long(&lines) {
        let last_other = lines.iter().rposition(|line| line.kind != NotificationLineKind::NextStep);
        lines.remove(last_other.unwrap_or(0));
    }
    // Some receivers reject an empty text.
    if lines.is_empty() && !notification.text.is_empty() && FALLBACK_NEXT_STEP.chars().count() <= budget {
        lines.push(NotificationLine::new(NotificationLineKind::NextStep, FALLBACK_NEXT_STEP));
    }
    let title_cause = if moved_cause.is_some() { None } else { notification.title_cause.clone() };
    NotificationBody { title, title_cause, ..notification.clone() }.with_lines(lines)
}

fn char_count(line: &NotificationLine) -> usize {
    line.text().chars().count()
}

/// Returns a title within [`MAX_TITLE_CHARS`], and its root cause if that must move into the text. Only extremely long
/// names are truncated.
fn fit_title(notification: &NotificationBody) -> (String, Option<&str>) {
    if notification.title.chars().count() <= MAX_TITLE_CHARS {
        return (notification.title.clone(), None);
    }
    let short_title = title_without_cause(notification);
    let cause = notification.title_cause.as_deref();
    if short_title.chars().count() <= MAX_TITLE_CHARS {
        return (short_title.to_owned(), cause);
    }
    (short_title.chars().take(MAX_TITLE_CHARS - 1).chain(['…']).collect(), cause)
}

impl Reduction {
    /// Drops or changes one line. Returns false if no such line is left.
    fn apply(self, lines: &mut Vec<NotificationLine>) -> bool {
        let (kind, max_chars) = match self {
            Reduction::Drop(kind) | Reduction::KeepNewest(kind) => (kind, 0),
            Reduction::DropLong(kind, max_chars) | Reduction::DropLastSentences(kind, max_chars) => (kind, max_chars),
            Reduction::ReplaceLongNextStep(max_chars) => (NotificationLineKind::NextStep, max_chars),
        };
        let is_candidate = |line: &NotificationLine| {
            let can_apply = !matches!(self, Reduction::DropLastSentences(..)) || line.sentences.len() > 1;
            can_apply && line.kind == kind && char_count(line) > max_chars
        };
        let (Some(first), Some(last)) = (lines.iter().position(is_candidate), lines.iter().rposition(is_candidate))
        else {
            return false;
        };
        match self {
            Reduction::KeepNewest(_) if first == last => return false,
            Reduction::KeepNewest(_) => drop(lines.remove(first)),
            Reduction::Drop(_) | Reduction::DropLong(..) => drop(lines.remove(last)),
            Reduction::DropLastSentences(..) => drop(lines[last].sentences.pop()),
            Reduction::ReplaceLongNextStep(_) => lines[last] = NotificationLine::new(kind, FALLBACK_NEXT_STEP),
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use defib_journal::NotificationLineKind::{
        DefibActivity, Evidence, Failure, Impact, NextStep, OtherProblem, Owner, RecentChanges, Summary,
    };

    use super::*;

    const STEP: &str = "Next step → Restart the VM: `qm stop 101`, then `qm start 101`. Do not use `talosctl reset`.";

    fn notification(lines: &[(NotificationLineKind, &str)]) -> NotificationBody {
        let title = "prod: Outage - cp1's VM has crashed".to_owned();
        let lines = lines.iter().map(|(kind, text)| NotificationLine::new(*kind, *text)).collect();
        NotificationBody { title, ..NotificationBody::default() }.with_lines(lines)
    }

    #[test]
    fn drops_the_least_important_lines_first() {
        let essential = [
            (Summary, "The Kubernetes API is down."),
            (Impact, "Impact: Running pods are not affected."),
            (Evidence, "Evidence: kernel panic"),
            (NextStep, STEP),
            (DefibActivity, "defib is monitoring."),
            (Owner, "Owner: @platform"),
        ];
        assert_eq!(fit_to_message_limit(&notification(&essential), 0), notification(&essential));
        let other = format!("Other problem: {}", "x".repeat(150));
        let changes = format!("Recent changes: {}", "x".repeat(150));
        let full = notification(
            &[&essential[..], &[(OtherProblem, other.as_str()), (RecentChanges, changes.as_str())]].concat(),
        );
        assert_eq!(
            fit_to_message_limit(&full, 0),
            notification(&[&essential[..], &[(OtherProblem, other.as_str())]].concat())
        );
        assert_eq!(fit_to_message_limit(&full, 150), notification(&essential));
    }

    #[test]
    fn never_exceeds_the_limit_or_cuts_a_command() {
        for repeats in 0..80 {
            let filler = "é `qm config 101` ".repeat(repeats);
            let lines = ["", "Impact: ", "Evidence: ", "defib: ", "Failed: "].map(|label| format!("{label}{filler}"));
            let mut long = notification(&[
                (Summary, &lines[0]),
                (Impact, &lines[1]),
                (Evidence, &lines[2]),
                (NextStep, STEP),
                (DefibActivity, &lines[3]),
                (Failure, &lines[4]),
            ]);
            long.title.push_str(&filler);
            for reserved_chars in [0, 70, 340] {
                let NotificationBody { title, text, .. } = fit_to_message_limit(&long, reserved_chars);
                assert!(title.chars().count() + text.chars().count() + reserved_chars <= MAX_MESSAGE_CHARS, "{text}");
                assert!(text.lines().all(|line| line.matches('`').count().is_multiple_of(2)), "{text}");
                let has_step = text.lines().any(|line| line == STEP || line == FALLBACK_NEXT_STEP);
                assert!(has_step || reserved_chars == 340, "{text}");
            }
        }
    }

    #[test]
    fn replaces_a_long_step_instead_of_dropping_its_warning() {
        let step = format!("Next step → Run `qm stop 101`. {}Do not do this on the leader.", "Wait. ".repeat(80));
        assert_eq!(
            fit_to_message_limit(&notification(&[(Summary, "Down."), (NextStep, &step)]), 0),
            notification(&[(Summary, "Down."), (NextStep, FALLBACK_NEXT_STEP)])
        );
    }

    #[test]
    fn drops_only_whole_sentences() {
        let sentences = vec!["Steal is 40%.".to_owned(), format!("Load is {}.", "high. ".repeat(90))];
        let long = notification(&[]).with_lines(vec![NotificationLine { kind: Evidence, sentences }]);
        assert_eq!(fit_to_message_limit(&long, 0).text, "Steal is 40%.");
        let evidence = format!("Evidence: {}.", "slow, ".repeat(90));
        assert_eq!(
            fit_to_message_limit(&notification(&[(Summary, "Down."), (Evidence, &evidence), (NextStep, STEP)]), 0),
            notification(&[(Summary, "Down."), (NextStep, STEP)])
        );
    }

    #[test]
    fn stored_text_without_kinds_loses_its_last_lines() {
        let stored = NotificationBody { text: format!("Down.\n{STEP}\n{}", "x".repeat(500)), ..notification(&[]) };
        assert_eq!(fit_to_message_limit(&stored, 0).text, format!("Down.\n{STEP}"));
    }

    #[test]
    fn moves_a_long_cause_from_the_title_into_the_text() {
        let cause = format!("{} is unreachable", "cp1".repeat(50));
        let long = NotificationBody {
            title: format!("prod: Outage - {cause}"),
            title_cause: Some(cause.clone()),
            ..notification(&[(NextStep, STEP)])
        };
        let NotificationBody { title, text, .. } = fit_to_message_limit(&long, 0);
        assert_eq!((title.as_str(), text), ("prod: Outage", format!("{cause}.\n{STEP}")));
    }
}
