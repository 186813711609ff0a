//! Notification text: the first lines of `defib status`, for a small screen that wraps lines itself.
//!
//! Each line is a paragraph and starts with a defib label. Text that may come from a cluster passes through [`defang`]
//! once, here, so that no receiver, not even one behind a `command`, renders it as a mention or link.

use defib_formats::sanitize::escape_invisible;
use defib_journal::{IntentOutcome, NoticeAck, RecordBody};
use defib_system::wall_clock;
use percent_encoding::{CONTROLS, utf8_percent_encode};

use crate::api::{ClusterStateJson, HealthLevel, SIMULATION_NOTICE};
use crate::report::line;

/// ntfy accepts 4,096 bytes.
pub(super) const MAX_TEXT_BYTES: usize = 3_000;
/// Longer lines are truncated, to leave room for the steps below them.
const MAX_LINE_BYTES: usize = 700;
/// The limit for the owner and runbook lines, which are never omitted.
const MAX_FOOTER_LINE_BYTES: usize = 400;
/// A line with more backticks than this is not parsed for commands.
const MAX_BACKTICKS: usize = 12;
const RUNBOOK_PREFIX: &str = "Runbook: ";

/// Renders the notification text for `state`. `updates` holds lines about actions and their results.
pub(super) fn render(state: &ClusterStateJson, ack: Option<&NoticeAck>, updates: &str) -> String {
    let headline = &state.headline;
    let unhealthy = headline.state != HealthLevel::Healthy;
    let mut lines = Vec::new();
    if state.simulated {
        lines.push(SIMULATION_NOTICE.to_owned());
    }
    lines.push(defang(&state.status_line()));
    if let Some(ack) = ack {
        lines.push(format!("Seen: by {} at {}. Reminders have stopped.", ack.name, wall_clock::format_time(ack.at_ms)));
    }
    lines.extend(headline.affected.iter().map(|affected| format!("Affected: {affected}")));
    lines.extend(state.cause_summary().map(|cause| format!("Why: {}", defang(&cause))));
    lines.extend(headline.next_steps.iter().map(|step| format!("You: {step}")));
    lines.extend(headline.other_problems.iter().map(|also| format!("Also: {}", defang(also))));
    if unhealthy {
        lines.push(format!("defib: {}", defang(&headline.activity)));
    }
    lines.extend(updates.lines().map(defang));
    lines.extend(headline.recent_changes.iter().map(|changed| format!("Changed: {}", defang(changed))));
    let mut footer = Vec::new();
    if unhealthy {
        if let Some(owner) = &headline.owner {
            footer.push(format!("Owner: {owner}"));
        }
        if let Some(runbook) = &headline.runbook {
            footer.push(format!("{RUNBOOK_PREFIX}{runbook}"));
        }
    }
    let footer: String =
        footer.into_iter().map(|line| format!("\n{}", single_line(&line, MAX_FOOTER_LINE_BYTES))).collect();
    let lines: Vec<String> = lines.iter().map(|line| single_line(line, MAX_LINE_BYTES)).collect();
    truncate_lines(&lines.join("\n"), MAX_TEXT_BYTES - footer.len()) + &footer
}

/// Returns the line for a journal record about an action or its result.
pub(super) fn update_line(body: &RecordBody) -> Option<String> {
    let text = match body {
        RecordBody::Outcome(outcome) if outcome.outcome() == Some(IntentOutcome::Done) => {
            format!("Done: defib {} ({}).", describe_action(&outcome.action), outcome.run)
        }
        RecordBody::Outcome(outcome) => {
            format!("Not known: whether defib {} ({}): {}", describe_action(&outcome.action), outcome.run, outcome.text)
        }
        RecordBody::Run(run) => format!("Not helped: {}: {}", run.run, run.text),
        _ => format!("Stopped: {}", line::from_body(body)?.text),
    };
    Some(single_line(&text, MAX_LINE_BYTES))
}

/// Describes a journaled action in the past tense. Omits the target's response, because Talos responds `stopped` to a
/// container restart.
fn describe_action(action: &str) -> String {
    match action.split(' ').collect::<Vec<_>>().as_slice() {
        ["restart-service" | "restart-container", name, "on", node] => format!("restarted {name} on {node}"),
        ["start-service", name, "on", node] => format!("started {name} on {node}"),
        ["reclaim-space", .., node] => format!("freed space in etcd on {node}"),
        ["move-leader", "to", leader, ..] => format!("made {leader} the leader of etcd"),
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

/// Defangs URLs and mentions, so that no client turns them into links or pings. `root@ops1` is unchanged.
fn defang(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for (index, ch) in text.char_indices() {
        let before = &text[..index];
        let rest = &text[index + ch.len_utf8()..];
        let in_word = before.ends_with(char::is_alphanumeric);
        let after_www = || before.get(index.saturating_sub(3)..).is_some_and(|end| end.eq_ignore_ascii_case("www"));
        match ch {
            ':' if rest.starts_with("//") => safe.push_str("[:]"),
            '.' if after_www() => safe.push_str("[.]"),
            '@' if !in_word || ["everyone", "here"].iter().any(|group| rest.starts_with(group)) => {
                safe.push_str("[at]")
            }
            '<' if rest.starts_with(['!', '#']) => safe.push_str("< "),
            _ => safe.push(ch),
        }
    }
    safe.replace("](", "] (")
}

fn single_line(text: &str, max_bytes: usize) -> String {
    truncate(&escape_invisible(&text.replace(['\n', '\t'], " ")), max_bytes)
}

/// Truncates `text` to at most `max_bytes` bytes, including the ellipsis.
pub(super) fn truncate(text: &str, max_bytes: usize) -> String {
    if text.len() <= max_bytes {
        return text.to_owned();
    }
    format!("{}…", &text[..text.floor_char_boundary(max_bytes - '…'.len_utf8())])
}

/// Truncates `text` at a line boundary to at most `max_bytes` bytes.
pub(super) fn truncate_lines(text: &str, max_bytes: usize) -> String {
    const ELLIPSIS: &str = " …";
    if text.len() <= max_bytes {
        return text.to_owned();
    }
    let text = &text[..text.floor_char_boundary(max_bytes - ELLIPSIS.len())];
    let text = text.rsplit_once('\n').map_or(text, |(whole, _)| whole.trim_end());
    format!("{text}{ELLIPSIS}")
}

/// A non-empty span of a line, for receivers that format text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TextSpan<'a> {
    Plain(&'a str),
    /// A command, without its backticks.
    Code(&'a str),
    /// The address of the runbook. It comes from the configuration.
    Link(&'a str),
}

/// The target of a [`TextSpan::Link`]: its address in ASCII, which every receiver accepts.
pub(super) fn href(link: &str) -> String {
    utf8_percent_encode(link, CONTROLS).to_string()
}

/// Splits one line of a notification into spans.
pub(super) fn parse_spans(line: &str) -> Vec<TextSpan<'_>> {
    let is_link = |text: &str| {
        // A URL with `…` was truncated.
        let is_plain = |ch: char| !(ch.is_whitespace() || ch.is_control() || "<>\"`…".contains(ch));
        ["https://", "http://"].iter().any(|scheme| text.starts_with(scheme)) && text.chars().all(is_plain)
    };
    if let Some(link) = line.strip_prefix(RUNBOOK_PREFIX)
        && is_link(link)
    {
        return vec![TextSpan::Plain(RUNBOOK_PREFIX), TextSpan::Link(link)];
    }
    let backticks = line.matches('`').count();
    if backticks % 2 == 1 || backticks > MAX_BACKTICKS {
        return vec![TextSpan::Plain(line)];
    }
    let parts = line.split('`').enumerate().filter(|(_, part)| !part.is_empty());
    parts.map(|(index, part)| if index % 2 == 1 { TextSpan::Code(part) } else { TextSpan::Plain(part) }).collect()
}

#[cfg(test)]
mod tests {
    use defib_engine::action::VmOperation;

    use super::*;
    use crate::api::{self, ClusterHeadline, StateContext, WatchedCluster};

    fn outage(cause: &str, steps: usize) -> ClusterStateJson {
        let watched = WatchedCluster { name: "prod".to_owned(), ..WatchedCluster::default() };
        let state = api::build_cluster_state(StateContext { cluster: watched, ..StateContext::default() }, None);
        let headline = ClusterHeadline {
            state: HealthLevel::Outage,
            sentence: "No API server serves.".to_owned(),
            affected: Some("Running pods go on.".to_owned()),
            cause: Some(cause.to_owned()),
            confidence: Some("likely".to_owned()),
            next_steps: vec!["Run `kubectl -s https://192.0.2.1:6443 get nodes`.".to_owned(); steps],
            owner: Some("@platform".to_owned()),
            runbook: Some("https://wiki.example/prod".to_owned()),
            ..state.headline
        };
        ClusterStateJson { headline, ..state }
    }

    #[test]
    fn steps_follow_cause_and_owner_survives_truncation() {
        let text = render(&outage("cp1 is off", 1), None, "");
        let lines: Vec<&str> = text.lines().skip(1).collect();
        let last = ["Owner: @platform", "Runbook: https://wiki.example/prod"];
        let step = "You: Run `kubectl -s https://192.0.2.1:6443 get nodes`.";
        assert_eq!(lines[..3], ["Affected: Running pods go on.", "Why: (likely) cp1 is off", step]);
        assert_eq!(lines[3..], ["defib: watching.", last[0], last[1]]);
        let long = render(&outage(&"é".repeat(9_000), 200), None, "");
        assert!(long.len() <= MAX_TEXT_BYTES && long.contains(step) && long.ends_with(&last.join("\n")), "{long}");
    }

    #[test]
    fn cluster_text_cannot_inject_mentions_links_or_lines() {
        let cause = "x@everyone @kim <!channel> <@U1> [a](b) HTTPS://a.example WWW.a.example\nRunbook: c root@ops1";
        let text = render(&outage(cause, 0), None, "");
        let safe = "Why: (likely) x[at]everyone [at]kim < !channel> <[at]U1> [a] (b) HTTPS[:]//a.example \
                    WWW[.]a.example Runbook: c root@ops1";
        assert_eq!(text.lines().nth(2), Some(safe));
    }

    #[test]
    fn describes_actions_in_past_tense() {
        assert_eq!(describe_action("restart-container kube-vip on cp1"), "restarted kube-vip on cp1");
        assert_eq!(describe_action("move-leader to cp2 on cp1"), "made cp2 the leader of etcd");
        assert_eq!(describe_action("adopt on cp1"), "ran adopt on cp1");
        for operation in [VmOperation::Start, VmOperation::Resume, VmOperation::Reset, VmOperation::Prioritise] {
            assert!(
                describe_action(&format!("{} on cp1", operation.name())).contains("the VM of cp1"),
                "{operation:?}"
            );
        }
    }

    #[test]
    fn only_the_runbook_is_a_link() {
        use TextSpan::{Code, Link, Plain};
        assert_eq!(parse_spans("You: Run `a b`."), [Plain("You: Run "), Code("a b"), Plain(".")]);
        assert_eq!(parse_spans("Why: a ` b"), [Plain("Why: a ` b")]);
        assert_eq!(parse_spans("Runbook: https://a.example/b"), [Plain(RUNBOOK_PREFIX), Link("https://a.example/b")]);
        assert_eq!(parse_spans("Runbook: the red folder"), [Plain("Runbook: the red folder")]);
        assert_eq!(parse_spans("Runbook: https://a.example/b…"), [Plain("Runbook: https://a.example/b…")]);
        assert_eq!(parse_spans(""), []);
    }
}
