//! The text of a message: the first lines of `defib status`, for a small screen that wraps lines itself.
//!
//! Each line is a paragraph, and begins with a label of ours. Text that a cluster may have written is [`defused`] here,
//! once, so that it mentions nobody and is no link at any receiver, also at those behind a `command`.

use defib_base::sanitize::escape_invisible;
use defib_base::wall_clock;
use defib_journal::{IntentOutcome, NoticeAck, RecordBody};
use percent_encoding::{CONTROLS, utf8_percent_encode};

use crate::api::{Level, MODEL, State};
use crate::report::line;

/// ntfy accepts 4,096 bytes.
pub(super) const TEXT_BYTES_MAX: usize = 3_000;
/// A longer line is cut, so that the steps below it have room.
const LINE_BYTES_MAX: usize = 700;
/// The same for the owner and the runbook, which are never left out.
const LAST_BYTES_MAX: usize = 400;
/// A line with more backticks has no commands of ours.
const BACKTICKS_MAX: usize = 12;
const RUNBOOK: &str = "Runbook: ";

/// The text about this state. `news` are lines of [`news`].
pub(super) fn of(state: &State, seen: Option<&NoticeAck>, news: &str) -> String {
    let headline = &state.headline;
    let hurts = headline.state != Level::Well;
    let mut lines: Vec<String> = state.model.then(|| MODEL.to_owned()).into_iter().collect();
    lines.push(defused(&state.sentence()));
    lines.extend(seen.map(|seen| {
        format!("Seen: by {} at {}. Reminders have stopped.", seen.name, wall_clock::format_time(seen.at_ms))
    }));
    lines.extend(headline.affected.iter().map(|affected| format!("Affected: {affected}")));
    lines.extend(state.why().map(|why| format!("Why: {}", defused(&why))));
    lines.extend(headline.next.iter().map(|step| format!("You: {step}")));
    lines.extend(headline.also.iter().map(|also| format!("Also: {}", defused(also))));
    lines.extend(hurts.then(|| format!("defib: {}", defused(&headline.doing))));
    lines.extend(news.lines().map(defused));
    lines.extend(headline.changed.iter().map(|changed| format!("Changed: {}", defused(changed))));
    let owner = headline.owner.iter().map(|owner| format!("Owner: {owner}"));
    let last = owner.chain(headline.runbook.iter().map(|runbook| format!("{RUNBOOK}{runbook}"))).filter(|_| hurts);
    let last: String = last.map(|line| format!("\n{}", one_line(&line, LAST_BYTES_MAX))).collect();
    let lines: Vec<String> = lines.iter().map(|line| one_line(line, LINE_BYTES_MAX)).collect();
    clipped(&lines.join("\n"), TEXT_BYTES_MAX - last.len()) + &last
}

/// The line for a row about an action, or about its result.
pub(super) fn news(body: &RecordBody) -> Option<String> {
    let text = match body {
        RecordBody::Outcome(one) if one.outcome() == Some(IntentOutcome::Done) => {
            format!("Done: defib {} ({}).", did(&one.action), one.run)
        }
        RecordBody::Outcome(one) => {
            format!("Not known: whether defib {} ({}): {}", did(&one.action), one.run, one.text)
        }
        RecordBody::Run(one) => format!("Not helped: {}: {}", one.run, one.text),
        _ => format!("Stopped: {}", line::of(body)?.text),
    };
    Some(one_line(&text, LINE_BYTES_MAX))
}

/// An action of the journal in the past tense. The target's answer is left out: Talos answers `stopped` to the restart
/// of a container.
fn did(action: &str) -> String {
    match action.split(' ').collect::<Vec<_>>().as_slice() {
        ["restart-service" | "restart-container", what, "on", node] => format!("restarted {what} on {node}"),
        ["start-service", what, "on", node] => format!("started {what} on {node}"),
        ["reclaim-space", .., node] => format!("freed space in etcd on {node}"),
        ["move-leader", "to", to, ..] => format!("made {to} the leader of etcd"),
        ["move-leader", .., node] => format!("moved the leader of etcd away from {node}"),
        ["replace-member", .., node] => format!("replaced the etcd member of {node}"),
        ["reboot-node", .., node] => format!("rebooted {node}"),
        ["start-vm", .., node] => format!("started the VM of {node}"),
        ["resume-vm", .., node] => format!("resumed the VM of {node}"),
        ["reset-vm", .., node] => format!("reset the VM of {node}"),
        ["prioritise-vm", .., node] => format!("gave the VM of {node} CPU priority on its host"),
        _ => format!("ran {action}"),
    }
}

/// Text in which no program finds an address to open, or somebody to mention. `root@ops1` stays as it is.
fn defused(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for (at, letter) in text.char_indices() {
        let (before, rest) = (&text[..at], &text[at + letter.len_utf8()..]);
        let in_word = before.ends_with(char::is_alphanumeric);
        let www = || before.get(at.saturating_sub(3)..).is_some_and(|end| end.eq_ignore_ascii_case("www"));
        match letter {
            ':' if rest.starts_with("//") => safe.push_str("[:]"),
            '.' if www() => safe.push_str("[.]"),
            '@' if !in_word || ["everyone", "here"].iter().any(|all| rest.starts_with(all)) => safe.push_str("[at]"),
            '<' if rest.starts_with(['!', '#']) => safe.push_str("< "),
            _ => safe.push(letter),
        }
    }
    safe.replace("](", "] (")
}

fn one_line(text: &str, bytes_max: usize) -> String {
    cut(&escape_invisible(&text.replace(['\n', '\t'], " ")), bytes_max)
}

/// The beginning of a text, with at most so many bytes.
pub(super) fn cut(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    format!("{}…", &text[..text.floor_char_boundary(bytes_max - '…'.len_utf8())])
}

/// The beginning of a text in whole lines, with at most so many bytes.
pub(super) fn clipped(text: &str, bytes_max: usize) -> String {
    const MORE: &str = " …";
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    let text = &text[..text.floor_char_boundary(bytes_max - MORE.len())];
    let text = text.rsplit_once('\n').map_or(text, |(whole, _)| whole.trim_end());
    format!("{text}{MORE}")
}

/// A part of a line, for receivers that format text. No part is empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Piece<'a> {
    Words(&'a str),
    /// A command, without its backticks.
    Code(&'a str),
    /// The address of the runbook. It comes from the configuration.
    Link(&'a str),
}

/// The target of a [`Piece::Link`]: its address in ASCII, which every receiver accepts.
pub(super) fn href(link: &str) -> String {
    utf8_percent_encode(link, CONTROLS).to_string()
}

/// The parts of one line of a message.
pub(super) fn pieces(line: &str) -> Vec<Piece<'_>> {
    let is_link = |text: &&str| {
        // An address with `…` was cut.
        let plain = |letter: char| !(letter.is_whitespace() || letter.is_control() || "<>\"`…".contains(letter));
        ["https://", "http://"].iter().any(|scheme| text.starts_with(scheme)) && text.chars().all(plain)
    };
    if let Some(link) = line.strip_prefix(RUNBOOK).filter(is_link) {
        return vec![Piece::Words(RUNBOOK), Piece::Link(link)];
    }
    let backticks = line.matches('`').count();
    if backticks % 2 == 1 || backticks > BACKTICKS_MAX {
        return vec![Piece::Words(line)];
    }
    let parts = line.split('`').enumerate().filter(|(_, part)| !part.is_empty());
    parts.map(|(at, part)| if at % 2 == 1 { Piece::Code(part) } else { Piece::Words(part) }).collect()
}

#[cfg(test)]
mod tests {
    use defib_engine::action::VmOperation;

    use super::*;
    use crate::api::{self, Frame, Headline, Watched};

    fn outage(cause: &str, steps: usize) -> State {
        let watched = Watched { name: "prod".to_owned(), ..Watched::default() };
        let state = api::state(Frame { watched, ..Frame::default() }, None);
        let headline = Headline {
            state: Level::Outage,
            sentence: "No API server serves.".to_owned(),
            affected: Some("Running pods go on.".to_owned()),
            cause: Some(cause.to_owned()),
            sure: Some("likely".to_owned()),
            next: vec!["Run `kubectl -s https://192.0.2.1:6443 get nodes`.".to_owned(); steps],
            owner: Some("@platform".to_owned()),
            runbook: Some("https://wiki.example/prod".to_owned()),
            ..state.headline
        };
        State { headline, ..state }
    }

    #[test]
    fn the_steps_stand_below_the_cause_and_the_owner_is_never_left_out() {
        let text = of(&outage("cp1 is off", 1), None, "");
        let lines: Vec<&str> = text.lines().skip(1).collect();
        let last = ["Owner: @platform", "Runbook: https://wiki.example/prod"];
        let step = "You: Run `kubectl -s https://192.0.2.1:6443 get nodes`.";
        assert_eq!(lines[..3], ["Affected: Running pods go on.", "Why: (likely) cp1 is off", step]);
        assert_eq!(lines[3..], ["defib: watching.", last[0], last[1]]);
        let long = of(&outage(&"é".repeat(9_000), 200), None, "");
        assert!(long.len() <= TEXT_BYTES_MAX && long.contains(step) && long.ends_with(&last.join("\n")), "{long}");
    }

    #[test]
    fn a_cluster_mentions_nobody_links_nothing_and_begins_no_line() {
        let said = "x@everyone @kim <!channel> <@U1> [a](b) HTTPS://a.example WWW.a.example\nRunbook: c root@ops1";
        let text = of(&outage(said, 0), None, "");
        let safe = "Why: (likely) x[at]everyone [at]kim < !channel> <[at]U1> [a] (b) HTTPS[:]//a.example \
                    WWW[.]a.example Runbook: c root@ops1";
        assert_eq!(text.lines().nth(2), Some(safe));
    }

    #[test]
    fn actions_are_told_in_words() {
        assert_eq!(did("restart-container kube-vip on cp1"), "restarted kube-vip on cp1");
        assert_eq!(did("move-leader to cp2 on cp1"), "made cp2 the leader of etcd");
        assert_eq!(did("adopt on cp1"), "ran adopt on cp1");
        for deed in [VmOperation::Start, VmOperation::Resume, VmOperation::Reset, VmOperation::Prioritise] {
            assert!(did(&format!("{} on cp1", deed.name())).contains("the VM of cp1"), "{deed:?}");
        }
    }

    #[test]
    fn only_the_runbook_is_a_link() {
        use Piece::{Code, Link, Words};
        assert_eq!(pieces("You: Run `a b`."), [Words("You: Run "), Code("a b"), Words(".")]);
        assert_eq!(pieces("Why: a ` b"), [Words("Why: a ` b")]);
        assert_eq!(pieces("Runbook: https://a.example/b"), [Words(RUNBOOK), Link("https://a.example/b")]);
        assert_eq!(pieces("Runbook: the red folder"), [Words("Runbook: the red folder")]);
        assert_eq!(pieces("Runbook: https://a.example/b…"), [Words("Runbook: https://a.example/b…")]);
        assert_eq!(pieces(""), []);
    }
}
