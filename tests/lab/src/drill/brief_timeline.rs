//! The short form of a drill's timeline, for `make demo`: the faults, the root cause, the repair and its result.
//!
//! Selects lines from the full timeline, rephrases those of defib's daemon, and wraps them for a terminal. The number
//! of lines is bounded, whatever the cluster does.
//!
//! A *drill* is a scripted outage in the test lab. A `LabMilestone` is a major step of that outage.

use std::collections::BTreeSet;

use super::timeline::TimelineSource;

const COLUMNS: usize = 80;
/// The width of the time and the source label.
const INDENT: usize = 20;
/// No further events are shown after this many lines. `make demo` prints at most 60 in all.
pub(super) const MAX_LINES: usize = 44;
/// Events that are only context use at most this many lines, so that the repair always fits.
const MAX_CONTEXT_LINES: usize = 16;

/// Selects and formats the events.
#[derive(Default)]
pub(super) struct BriefTimeline {
    shown_deduplication_keys: BTreeSet<String>,
    line_count: usize,
    context_line_count: usize,
}

struct BriefEvent {
    source_label: &'static str,
    text: String,
    /// Further events with this key are not shown.
    deduplication_key: String,
    /// The event is background information, and counts against [`MAX_CONTEXT_LINES`].
    is_context: bool,
}

impl BriefEvent {
    fn essential(source_label: &'static str, text: String) -> BriefEvent {
        BriefEvent { source_label, deduplication_key: text.clone(), text, is_context: false }
    }

    fn context(source_label: &'static str, deduplication_key: &str, text: String) -> BriefEvent {
        BriefEvent { source_label, text, deduplication_key: deduplication_key.to_owned(), is_context: true }
    }
}

impl BriefTimeline {
    /// Returns the text to show for a line of the full timeline, if any. `time` is the time since the first fault.
    pub(super) fn format_line_if_shown(&mut self, time: &str, source: TimelineSource, line: &str) -> Option<String> {
        let event = match source {
            TimelineSource::LabMilestone => BriefEvent::essential("cluster", line.to_owned()),
            TimelineSource::Defib => daemon_event(line)?,
            TimelineSource::Lab | TimelineSource::LabProbe => return None,
        };
        let lines = wrap(&format!("{time:>9}  {:<8}", event.source_label), &event.text);
        let context_line_count = self.context_line_count + if event.is_context { lines.len() } else { 0 };
        let fits = self.line_count + lines.len() <= MAX_LINES && context_line_count <= MAX_CONTEXT_LINES;
        if !fits || !self.shown_deduplication_keys.insert(event.deduplication_key) {
            return None;
        }
        self.line_count += lines.len();
        self.context_line_count = context_line_count;
        Some(lines.join("\n"))
    }
}

/// Rephrases a line of `defib run`, which has the form `TIME LABEL TEXT`.
fn daemon_event(line: &str) -> Option<BriefEvent> {
    let (_time, rest) = line.split_once(' ')?;
    let (label, text) = rest.split_once(' ')?;
    let (subject, detail) = text.trim_start().split_once(": ")?;
    let words: Vec<&str> = subject.split(' ').collect();
    Some(match (label, words.as_slice()) {
        ("incident", _) => {
            let changed = || detail.split_once("root cause changed from ")?.1.split_once(" to ");
            let root_cause = detail.split_once("root cause is ").or_else(changed)?.1.split([';', ',']).next()?;
            let finding = root_cause.split(' ').next()?;
            BriefEvent::context("defib", finding, format!("identified the root cause: {root_cause}"))
        }
        ("blocked", ["restart-kubelet", "on", node, "[quorum]"]) => {
            let reason = detail.split("; ").next()?;
            BriefEvent::context("defib", "quorum", format!("did not run restart-kubelet on {node}: {reason}"))
        }
        // defib prints `decision` when it starts a playbook, and `run` when the playbook ends.
        ("decision", [_, playbook, "on", node, ..]) => {
            // Omits the warning that defib prints for any changed playbook. The drill only shortens a wait.
            let checks = detail.split([';', ',', '.']).next()?;
            BriefEvent::essential("defib", format!("started playbook {playbook} on {node} ({checks})"))
        }
        ("run", [_, "succeeded"]) => BriefEvent::essential("defib", format!("verified: {detail}")),
        ("run", [_, outcome @ ..]) => {
            BriefEvent::essential("defib", format!("playbook {}: {detail}", outcome.join(" ")))
        }
        _ => return None,
    })
}

/// Wraps `text` behind `prefix`. Further lines are indented.
fn wrap(prefix: &str, text: &str) -> Vec<String> {
    let mut lines = Vec::new();
    let mut line = prefix.to_owned();
    for word in text.split_whitespace() {
        if line.chars().count() + 1 + word.chars().count() > COLUMNS {
            lines.push(std::mem::replace(&mut line, " ".repeat(INDENT - 1)));
        }
        line.push(' ');
        line.push_str(word);
    }
    lines.push(line);
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    const DECISION: &str = "17:04:12Z decision  R-1 restart-kubelet on cp2 for I-1: all 15 safety checks passed. \
         This playbook has been tested only in simulation";

    #[test]
    fn the_repair_is_shown_and_other_blocked_playbooks_are_not() {
        let mut brief = BriefTimeline::default();
        let blocker = "17:03:40Z blocked   reboot-wedged on cp1 [authority]: it is not allowed; allow it";
        assert_eq!(brief.format_line_if_shown("1.0 s", TimelineSource::Defib, blocker), None);
        let shown = brief.format_line_if_shown("190.2 s", TimelineSource::Defib, DECISION).unwrap();
        let expected = "  190.2 s  defib    started playbook restart-kubelet on cp2 (all 15 \
            safety\n                    \
            checks passed)";
        assert_eq!(shown, expected);
    }

    #[test]
    fn restart_blocked_by_lost_quorum_is_shown() {
        let line = "17:03:40Z blocked   restart-kubelet on cp1 [quorum]: etcd has no quorum; until it returns";
        let event = daemon_event(line).unwrap();
        assert_eq!(event.text, "did not run restart-kubelet on cp1: etcd has no quorum");
    }

    #[test]
    fn changed_root_cause_and_run_outcomes_are_shown() {
        let shown = |line| daemon_event(line).unwrap().text;
        let changed = "17:03:38Z incident  I-1: root cause changed from vip-lost to apiserver-hung on cp2";
        assert_eq!(shown(changed), "identified the root cause: apiserver-hung on cp2");
        assert_eq!(shown("17:04:30Z run       R-1 succeeded: x"), "verified: x");
        assert_eq!(shown("17:04:30Z run       R-1 had no lasting effect: x"), "playbook had no lasting effect: x");
    }

    #[test]
    fn a_root_cause_is_shown_once() {
        let mut brief = BriefTimeline::default();
        let line = "17:03:37Z incident  I-1: root cause is apiserver-hung on cp2";
        assert!(
            brief
                .format_line_if_shown("5.0 s", TimelineSource::Defib, line)
                .unwrap()
                .ends_with("root cause: apiserver-hung on cp2")
        );
        assert_eq!(brief.format_line_if_shown("6.0 s", TimelineSource::Defib, line), None);
    }

    #[test]
    fn a_noisy_outage_leaves_room_for_the_repair_and_stays_within_the_limit() {
        let mut brief = BriefTimeline::default();
        let mut shown = Vec::new();
        for number in 0..500 {
            let line = format!("17:03:37Z incident  I-1: root cause is finding-{number} on cp2");
            shown.extend(brief.format_line_if_shown("5.0 s", TimelineSource::Defib, &line));
        }
        shown.push(brief.format_line_if_shown("9.0 s", TimelineSource::Defib, DECISION).unwrap());
        shown.extend((0..500).filter_map(|number| {
            brief.format_line_if_shown("9.0 s", TimelineSource::LabMilestone, &format!("event {number}"))
        }));
        assert_eq!(shown.join("\n").lines().count(), MAX_LINES);
    }
}
