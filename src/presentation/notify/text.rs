//! Notification text: the impact, the evidence, one next step and what defib is doing.
//!
//! Each line is a paragraph, and has a kind. Text that may come from a cluster passes through
//! [`neutralize_links_and_mentions`] once, here, so that no receiver, not even one behind a `command`, renders it as
//! a mention or link.
//!
//! The *headline* summarizes a cluster. Its `*_text_parts` fields split the description of the state and of the root
//! cause into separate facts. A finding's `scope` is its node's name, or `cluster`.

use defib_engine::diagnosis::adapt_title_to_platform;
use defib_engine::interface::verdict::CauseConfidence;
use defib_engine::platform::Platform;
use defib_engine::reason::join_with_and;
use defib_formats::sanitize::escape_invisible_chars;
use defib_journal::record_body::FindingRef;
use defib_journal::{
    NotificationAck, NotificationBody, NotificationLine, NotificationLineKind, RecordBody, StepIntentOutcome,
};
use defib_system::wall_clock;
use percent_encoding::{CONTROLS, utf8_percent_encode};

use super::length_limit::MAX_MESSAGE_CHARS;
use super::sentences::to_sentence;
use crate::api::{ClusterStateJson, HealthLevel, ProposedRunJson, SuggestedRepair, rule_only_restates_outage};
use crate::report::journal_record_line::describe_action;
use crate::report::{finding_title_for_scopes, journal_record_line};

/// The limit for accumulated lines, before `length_limit` selects among them.
pub(super) const MAX_TEXT_BYTES: usize = 3_000;
/// Limits the size of a line in the journal. Any longer line exceeds the message limit anyway.
const MAX_LINE_BYTES: usize = 4 * MAX_MESSAGE_CHARS;
/// A line with more backticks than this is not parsed for commands.
const MAX_BACKTICKS: usize = 12;
/// The first line if the cluster is simulated.
const REHEARSAL_NOTICE: &str = "This is not a real cluster.";
/// Separates the state from the root cause in a title.
pub(super) const CAUSE_SEPARATOR: &str = " - ";
/// The next step if there is no other, or if it is too long.
pub(super) const FALLBACK_NEXT_STEP: &str = "Next step → Run `defib status` for details.";

/// Describes the root cause on every node that has it. Contains no text from the cluster.
pub(super) fn root_cause_title(state: &ClusterStateJson) -> Option<String> {
    let root = state.root_cause.as_ref()?;
    // The evidence can contradict the rule's title. The headline then has its own.
    let symptom = state.headline.cause_text_parts.as_ref().filter(|cause| cause.is_only_symptom);
    if let Some(title) = symptom.and_then(|cause| cause.title.as_ref())
        && !rule_only_restates_outage(&root.finding)
    {
        return Some(title.clone());
    }
    let incident = state.incidents.iter().find(|incident| incident.root_cause == *root);
    let mut scopes: Vec<&str> = incident.iter().flat_map(|incident| &incident.root_nodes).map(String::as_str).collect();
    if scopes.is_empty() {
        scopes.push(&root.scope);
    }
    let platform = Platform::from_keyword(&state.topology.distribution);
    Some(adapt_title_to_platform(finding_title_for_scopes(&root.finding, scopes), &root.finding, platform))
}

/// Returns the start of the title, after the cluster's name.
pub(super) fn title_status(level: HealthLevel) -> &'static str {
    if level == HealthLevel::Unknown { "Status unknown" } else { level.display_name() }
}

/// Returns the end of the title: the root cause, with defib's confidence unless it is certain.
pub(super) fn title_cause(state: &ClusterStateJson) -> Option<String> {
    let has_confidence =
        |confidence: CauseConfidence| state.headline.cause_confidence.as_deref() == Some(confidence.name());
    let only_symptom = state.root_cause.as_ref().is_some_and(|root| rule_only_restates_outage(&root.finding));
    Some(match (state.headline.health_level, root_cause_title(state)) {
        (HealthLevel::Healthy, _) | (HealthLevel::Risk | HealthLevel::Unknown, None) => return None,
        (_, None) => "root cause unknown".to_owned(),
        // The title already starts with "Status unknown".
        (HealthLevel::Unknown, Some(title)) if only_symptom => title,
        (_, Some(title)) if only_symptom => with_note(&title, "cause unknown"),
        (_, Some(title)) if has_confidence(CauseConfidence::Unsure) => with_note(&title, "possible cause"),
        (_, Some(title)) if has_confidence(CauseConfidence::Likely) => with_note(&title, "likely cause"),
        (_, Some(title)) => title,
    })
}

/// Returns the start of a title: the cluster's name, with a label if the cluster is simulated.
pub(super) fn title_cluster_label(state: &ClusterStateJson) -> String {
    if state.simulated { format!("SIMULATION of cluster \"{}\"", state.cluster) } else { state.cluster.clone() }
}

/// Returns the title without its root cause.
pub(super) fn title_without_cause(notification: &NotificationBody) -> &str {
    let cause_bytes = notification.title_cause.as_ref().map_or(0, |cause| CAUSE_SEPARATOR.len() + cause.len());
    notification.title.get(..notification.title.len().saturating_sub(cause_bytes)).unwrap_or(&notification.title)
}

/// Appends `note` in parentheses, or inside those of `title`, so that a title has at most one pair.
fn with_note(title: &str, note: &str) -> String {
    match title.strip_suffix(')') {
        Some(open) => format!("{open}; {note})"),
        None if title.contains('(') => format!("{title}; {note}"),
        None => format!("{title} ({note})"),
    }
}

/// Builds the lines of the notification for `state`. `updates` holds lines about actions and their results.
pub(super) fn state_lines(
    state: &ClusterStateJson,
    ack: Option<&NotificationAck>,
    updates: &[NotificationLine],
) -> Vec<NotificationLine> {
    let headline = &state.headline;
    let mut lines = summary_lines(state);
    if let Some(NotificationAck { operator_name, at_ms }) = ack {
        let at = wall_clock::format_utc_time_of_day(*at_ms);
        let text = format!("Acknowledged: {operator_name} at {at}. Reminders have stopped.");
        lines.push(trusted_line(NotificationLineKind::Acknowledgement, &text));
    }
    if headline.health_level != HealthLevel::Healthy {
        let impact = headline.impact.iter().map(|impact| format!("Impact: {impact}"));
        lines.extend(impact.map(|text| trusted_line(NotificationLineKind::Impact, &text)));
        lines.extend(evidence_line(state));
        let step = match (
            headline.suggested_repair.as_ref().filter(|repair| repair.step_index == 0),
            headline.next_steps.first(),
        ) {
            (Some(repair), _) => repair_line(repair, state.proposed_run.as_ref()),
            (None, Some(step)) => format!("Next step → {step}"),
            (None, None) => FALLBACK_NEXT_STEP.to_owned(),
        };
        lines.push(trusted_line(NotificationLineKind::NextStep, &step));
        lines.push(line_from_untrusted_text(NotificationLineKind::DefibActivity, &headline.activity_sentences));
    }
    lines.extend_from_slice(updates);
    for problem in &headline.other_problems {
        lines.push(line_from_untrusted_text(
            NotificationLineKind::OtherProblem,
            &[format!("Other problem: {problem}.")],
        ));
    }
    if let Some(changes) = &headline.recent_changes {
        lines.push(line_from_untrusted_text(
            NotificationLineKind::RecentChanges,
            &[format!("Recent changes: {changes}")],
        ));
    }
    if headline.health_level != HealthLevel::Healthy {
        let owner = headline.owner_contact.iter().map(|owner| format!("Owner: {owner}"));
        lines.extend(owner.map(|text| trusted_line(NotificationLineKind::Owner, &text)));
        let runbook = headline.runbook.iter().map(|runbook| format!("Runbook: {runbook}"));
        lines.extend(runbook.map(|text| trusted_line(NotificationLineKind::Runbook, &text)));
    }
    lines
}

/// Builds the lines of a warning about this finding.
pub(super) fn warning_lines(state: &ClusterStateJson, about: &FindingRef) -> Vec<NotificationLine> {
    let mut findings = state.open_findings.iter();
    let finding = findings.find(|finding| finding.key.finding == about.finding && finding.key.scope == about.scope);
    let evidence = finding.map(|finding| format!("Evidence: {}", to_sentence(&finding.evidence)));
    let step = finding.and_then(|finding| finding.next_steps.first());
    let step = step.map_or(FALLBACK_NEXT_STEP.to_owned(), |step| format!("Next step → {step}"));
    let simulation = state.simulated.then(|| trusted_line(NotificationLineKind::SimulationNotice, REHEARSAL_NOTICE));
    let evidence = evidence.map(|text| line_from_untrusted_text(NotificationLineKind::Evidence, &[text]));
    simulation.into_iter().chain(evidence).chain([trusted_line(NotificationLineKind::NextStep, &step)]).collect()
}

/// Builds the lines of a recovery notification. `summary` holds the lines about the root cause and the fix.
pub(super) fn recovery_lines(
    state: &ClusterStateJson,
    summary: &[String],
    updates: &[NotificationLine],
) -> Vec<NotificationLine> {
    let mut lines = summary_lines(state);
    lines.extend(summary.iter().map(|text| trusted_line(NotificationLineKind::Summary, text)));
    lines.extend_from_slice(updates);
    lines
}

fn summary_lines(state: &ClusterStateJson) -> Vec<NotificationLine> {
    let simulation = state.simulated.then(|| trusted_line(NotificationLineKind::SimulationNotice, REHEARSAL_NOTICE));
    let sentences = match &state.headline.headline_text_parts {
        Some(parts) => parts.sentences(),
        None => vec![state.headline.state_description.clone()],
    };
    simulation.into_iter().chain([line_from_untrusted_text(NotificationLineKind::Summary, &sentences)]).collect()
}

/// Builds a line from defib's own text or the configuration.
fn trusted_line(kind: NotificationLineKind, text: &str) -> NotificationLine {
    NotificationLine::new(kind, single_line(text))
}

/// Builds a line from sentences that may contain text from a cluster.
fn line_from_untrusted_text(kind: NotificationLineKind, sentences: &[String]) -> NotificationLine {
    NotificationLine {
        kind,
        sentences: sentences.iter().map(|sentence| single_line(&neutralize_links_and_mentions(sentence))).collect(),
    }
}

/// Gives each fact of the cause its own sentence, so that a long line can lose its last facts. Omits the root cause's
/// title (already in the notification's title) and the hint (it would be a second next step).
fn evidence_line(state: &ClusterStateJson) -> Option<NotificationLine> {
    let cause = state.headline.cause_text_parts.as_ref()?;
    let title = cause.title.iter().filter(|_| cause.title != root_cause_title(state));
    let mut facts: Vec<String> =
        title.chain(&cause.evidence).chain(&cause.notes).map(|fact| to_sentence(fact)).collect();
    let label = if facts.len() > cause.notes.len() { "Evidence: " } else { "Note: " };
    facts.first_mut()?.insert_str(0, label);
    Some(line_from_untrusted_text(NotificationLineKind::Evidence, &facts))
}

/// Reduces the step that starts a playbook to its command, because its text also refers to the manual steps, which a
/// notification omits. The approval of a plan names all of its playbooks.
fn repair_line(SuggestedRepair { command, .. }: &SuggestedRepair, proposal: Option<&ProposedRunJson>) -> String {
    // The proposal's own command approves only its first run.
    let Some(proposal) = proposal.filter(|proposal| *command != proposal.approve_command) else {
        return format!("Next step → Run `{command}` to let defib repair the cluster.");
    };
    let mut playbooks = vec![&proposal.playbook];
    for follow_up in &proposal.follow_ups {
        if !playbooks.contains(&&follow_up.playbook) {
            playbooks.push(&follow_up.playbook);
        }
    }
    format!("Next step → Run `{command}` to approve {} on the affected nodes.", join_with_and(&playbooks))
}

/// Returns the line for a journal record about an action or its result.
pub(super) fn action_update_line(body: &RecordBody) -> Option<NotificationLine> {
    let text = match body {
        RecordBody::StepOutcome(outcome) => {
            // Omits the target's response, because Talos responds `stopped` to a container restart.
            let action = format!("{} (repair {}).", describe_action(outcome), outcome.run_id);
            return Some(if outcome.outcome() == Some(StepIntentOutcome::Done) {
                line_from_untrusted_text(NotificationLineKind::CompletedAction, &[format!("Action: defib {action}")])
            } else {
                let sentences = [format!("Unconfirmed: defib may have {action}"), to_sentence(&outcome.text)];
                line_from_untrusted_text(NotificationLineKind::Failure, &sentences)
            });
        }
        RecordBody::RunEnd(run_end) => format!("Failed (repair {}): {}.", run_end.run_id, run_end.text),
        RecordBody::PostRepairRegression(regression) => {
            format!("Stopped: after {} on {}, {}", regression.playbook, regression.node, regression.text)
        }
        RecordBody::Incident(incident) => format!("Stopped: {} (incident {}).", incident.text, incident.incident),
        _ => format!("Stopped: {}", journal_record_line::render_record_line(body)?.text),
    };
    Some(line_from_untrusted_text(NotificationLineKind::Failure, &[text]))
}

/// Rewrites URLs and mentions, so that no client turns them into links or pings. `root@ops1` is unchanged.
fn neutralize_links_and_mentions(text: &str) -> String {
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

fn single_line(text: &str) -> String {
    truncate(&escape_invisible_chars(&text.replace(['\n', '\t'], " ")), MAX_LINE_BYTES)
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
pub(super) fn to_ascii_href(link: &str) -> String {
    utf8_percent_encode(link, CONTROLS).to_string()
}

/// Splits each line of a notification into spans.
pub(super) fn spans_by_line(notification: &NotificationBody) -> impl Iterator<Item = Vec<TextSpan<'_>>> {
    let kind = |index: usize| notification.lines.get(index).map_or(NotificationLineKind::Unknown, |line| line.kind);
    notification.text.lines().enumerate().map(move |(index, line)| parse_spans(line, kind(index)))
}

/// Splits a line into spans. Only a URL at the end of the runbook line, or of a line of unknown kind, becomes a link.
fn parse_spans(line: &str, kind: NotificationLineKind) -> Vec<TextSpan<'_>> {
    let is_link = |text: &str| {
        // A URL with `…` was truncated.
        let is_plain = |ch: char| !(ch.is_whitespace() || ch.is_control() || "<>\"`…".contains(ch));
        ["https://", "http://"].iter().any(|scheme| text.starts_with(scheme)) && text.chars().all(is_plain)
    };
    if matches!(kind, NotificationLineKind::Runbook | NotificationLineKind::Unknown)
        && let Some((_, link)) = line.rsplit_once(' ')
        && is_link(link)
    {
        return vec![TextSpan::Plain(&line[..line.len() - link.len()]), TextSpan::Link(link)];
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
    use defib_engine::diagnosis::WorkingApiEvidence;
    use defib_journal::CauseTextParts;

    use super::super::length_limit;
    use super::*;
    use crate::api::{self, ClusterHeadline, ClusterStateContext, FindingKeyJson, MonitoredClusterInfo};
    use crate::report::finding_title;

    fn notification(state: &ClusterStateJson) -> NotificationBody {
        NotificationBody::default().with_lines(state_lines(state, None, &[]))
    }

    fn outage(evidence: &str, step_count: usize) -> ClusterStateJson {
        let cluster = MonitoredClusterInfo { name: "prod".to_owned(), ..MonitoredClusterInfo::default() };
        let state = api::build_cluster_state(ClusterStateContext { cluster, ..ClusterStateContext::default() }, None);
        let headline = ClusterHeadline {
            health_level: HealthLevel::Outage,
            state_description: "The Kubernetes API is down.".to_owned(),
            impact: Some("Running pods are not affected.".into()),
            cause_text_parts: Some(CauseTextParts { evidence: vec![evidence.to_owned()], ..CauseTextParts::default() }),
            cause_confidence: Some("likely".to_owned()),
            next_steps: vec!["Run `kubectl -s https://192.0.2.1:6443 get nodes`.".into(); step_count],
            activity_sentences: vec!["defib is monitoring.".to_owned()],
            owner_contact: Some("@platform".to_owned()),
            runbook: Some("https://wiki.example/prod".to_owned()),
            ..state.headline
        };
        ClusterStateJson { headline, ..state }
    }

    #[test]
    fn title_does_not_call_a_working_apiserver_stopped() {
        let title = |evidence| {
            let status = crate::testing::status_with_closed_apiserver_port(evidence);
            root_cause_title(&api::build_cluster_state(ClusterStateContext::default(), Some(&status))).unwrap()
        };
        assert_eq!(title(None), "the API server on cp1 is not running");
        assert_eq!(title(Some(WorkingApiEvidence::VipReady)), "defib's requests to the API servers are failing");
    }

    #[test]
    fn text_has_one_step_and_owner_survives_shortening() {
        let step = "Next step → Run `kubectl -s https://192.0.2.1:6443 get nodes`.";
        let contacts = "Owner: @platform\nRunbook: https://wiki.example/prod";
        let start = "The Kubernetes API is down.\nImpact: Running pods are not affected.\nEvidence: cp1 is off.";
        let expected = |step: &str| format!("{start}\n{step}\ndefib is monitoring.\n{contacts}");
        assert_eq!(notification(&outage("cp1 is off", 3)).text, expected(step));
        assert_eq!(notification(&outage("cp1 is off", 0)).text, expected(FALLBACK_NEXT_STEP));
        let long = notification(&outage(&"é".repeat(9_000), 200));
        assert!(long.text.len() <= MAX_TEXT_BYTES);
        let sent = length_limit::fit_to_message_limit(&long, 0).text;
        assert!(sent.contains(step) && sent.ends_with(contacts), "{sent}");
    }

    #[test]
    fn root_cause_is_in_the_title_and_its_evidence_in_the_text() {
        let title = finding_title("kubelet-down", &["cp1"]);
        let mut state = outage("", 1);
        let cause = CauseTextParts {
            title: Some(title.clone()),
            hint: Some("read its log".to_owned()),
            ..CauseTextParts::default()
        };
        state.headline.cause_text_parts =
            Some(CauseTextParts { evidence: vec!["connection refused".to_owned()], ..cause.clone() });
        assert_eq!(title_cause(&state).unwrap(), "root cause unknown");
        state.root_cause = Some(FindingKeyJson { finding: "kubelet-down".to_owned(), scope: "cp1".to_owned() });
        assert_eq!(title_cause(&state).unwrap(), format!("{title} (likely cause)"));
        assert_eq!(evidence_line(&state).unwrap().text(), "Evidence: Connection refused.");
        state.headline.cause_text_parts = Some(cause);
        assert_eq!(evidence_line(&state), None);
    }

    fn approval(command: &str) -> SuggestedRepair {
        let description = "It restarts `kubelet`.".into();
        SuggestedRepair {
            step_index: 0,
            playbook: "start-haproxy".to_owned(),
            command: command.to_owned(),
            needs_approval: true,
            description,
        }
    }

    #[test]
    fn playbook_step_is_reduced_to_its_command() {
        assert!(
            repair_line(&approval("defib approve R-3"), None)
                .ends_with("Run `defib approve R-3` to let defib repair the cluster.")
        );
    }

    #[test]
    fn approval_of_a_plan_names_every_playbook() {
        let proposal = serde_json::json!({
            "run": "R-3", "playbook": "start-haproxy", "node": "cp1", "until_ms": 0, "approved_by": "defib approve R-3",
            "follow_ups": [{"playbook": "revive-vip", "node": "cp3"}, {"playbook": "start-haproxy", "node": "cp2"}],
        });
        let line = repair_line(&approval("defib approve R-3 --all"), Some(&serde_json::from_value(proposal).unwrap()));
        assert!(
            line.ends_with(
                "Run `defib approve R-3 --all` to approve start-haproxy and revive-vip on the affected nodes."
            )
        );
    }

    #[test]
    fn cluster_text_cannot_inject_mentions_links_or_lines() {
        let cause = "a: x@everyone @kim <!channel> <@U1> [a](b) HTTPS://a.example WWW.a.example\nRunbook: c root@ops1";
        let text = notification(&outage(cause, 0)).text;
        let safe = "Evidence: A: x[at]everyone [at]kim < !channel> <[at]U1> [a] (b) HTTPS[:]//a.example \
                    WWW[.]a.example Runbook: c root@ops1.";
        assert_eq!(text.lines().nth(2), Some(safe));
    }

    #[test]
    fn describes_actions_in_past_tense() {
        use defib_journal::record_body::StepOutcomeBody;
        let describe_action =
            |name: &str| describe_action(&StepOutcomeBody { action: name.to_owned(), ..StepOutcomeBody::default() });
        assert_eq!(describe_action("restart-container kube-vip on cp1"), "restarted kube-vip on cp1");
        assert_eq!(describe_action("move-leader to cp2 on cp1"), "transferred etcd leadership to cp2");
        assert_eq!(describe_action("adopt on cp1"), "performed adopt on cp1");
        for operation in [VmOperation::Start, VmOperation::Resume, VmOperation::Reset, VmOperation::RaiseCpuWeight] {
            assert!(describe_action(&format!("{} on cp1", operation.name())).contains("cp1's VM"), "{operation:?}");
        }
    }

    #[test]
    fn only_the_runbook_is_a_link() {
        use TextSpan::{Code, Link, Plain};
        let owner = "Owner: https://a.example";
        assert_eq!(parse_spans(owner, NotificationLineKind::Owner), [Plain(owner)]);
        let parse_spans = |line| parse_spans(line, NotificationLineKind::Runbook);
        assert_eq!(parse_spans("Next step → Run `a b`."), [Plain("Next step → Run "), Code("a b"), Plain(".")]);
        assert_eq!(parse_spans("Evidence: a ` b"), [Plain("Evidence: a ` b")]);
        assert_eq!(parse_spans("Runbook: https://a.example/b"), [Plain("Runbook: "), Link("https://a.example/b")]);
        assert_eq!(parse_spans("Runbook: the red folder"), [Plain("Runbook: the red folder")]);
        assert_eq!(parse_spans("Runbook: https://a.example/b…"), [Plain("Runbook: https://a.example/b…")]);
        assert_eq!(parse_spans("[a] Runbook: https://a.example"), [Plain("[a] Runbook: "), Link("https://a.example")]);
        assert_eq!(parse_spans(""), []);
    }
}
