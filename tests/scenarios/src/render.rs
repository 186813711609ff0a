//! Renders the engine's output as lines: the time, a label, and the engine's text.
//!
//! The text of a finding or check is shown only in the scenarios that are about it ([`VerboseFindingsAndChecks`]).
//! Elsewhere only its name is shown, so that a change of wording touches few files.
//!
//! In the labels, `hold` and `held` mean that a safety check blocks a playbook, and `harm` is a regression after a
//! repair.

use std::collections::BTreeSet;

use defib_engine::action::ActionRiskLevel;
use defib_engine::diagnosis;
use defib_engine::interface::command::{CommandReply, RecoveryPlan, RecoveryPreview};
use defib_engine::interface::event::StepExecutionPermit;
use defib_engine::interface::record::{JournalBatch, JournalRecord, PlaybookStepId, RecordedCommand, StepIntent};
use defib_engine::interface::status::{ClusterStatus, UnevaluatedFinding};
use defib_engine::safety::blocker::{Blocker, TRIGGER_FINDING_CHECK_NAME};
use defib_engine::safety_check::{MANDATORY_SAFETY_CHECKS, OPT_IN_SAFETY_CHECKS};
use defib_engine::time::MonotonicTime;

/// The findings and checks whose full text a scenario shows.
#[derive(Clone, Debug, Default)]
pub(crate) struct VerboseFindingsAndChecks(BTreeSet<&'static str>);

/// Change records are shown only in scenarios that list this name like a finding.
const CLUSTER_CHANGES_SELECTOR: &str = "changed";

/// The prefix of a line in the opening comment that lists more names.
const VERBOSE_NAMES_PREFIX: &str = "# In full: ";

impl VerboseFindingsAndChecks {
    /// Every finding, check and change.
    pub(crate) fn everything() -> VerboseFindingsAndChecks {
        let rules = diagnosis::ALL_RULES.iter().map(|rule| rule.name);
        let checks = MANDATORY_SAFETY_CHECKS.iter().chain(OPT_IN_SAFETY_CHECKS).map(|check| check.name);
        VerboseFindingsAndChecks(
            rules.chain(checks).chain([TRIGGER_FINDING_CHECK_NAME, CLUSTER_CHANGES_SELECTOR]).collect(),
        )
    }

    /// Selects the names that the file name starts with after its kind (`guard/quorum-single` shows `quorum`), and
    /// those that the opening comment lists (`# In full: identity, fresh.`).
    ///
    /// # Errors
    /// The opening comment lists a name that is neither a finding nor a check.
    pub(crate) fn for_scenario(file: &str, opening_comment: &str) -> Result<VerboseFindingsAndChecks, String> {
        let VerboseFindingsAndChecks(known_names) = VerboseFindingsAndChecks::everything();

        let is_prefix =
            |name: &&str| file.strip_prefix(*name).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'));
        let mut names: BTreeSet<_> = known_names.iter().copied().filter(is_prefix).collect();
        for (index, line) in opening_comment.lines().enumerate() {
            let listed = line.strip_prefix(VERBOSE_NAMES_PREFIX).map(|listed| listed.trim_end_matches('.').split(", "));
            for entry in listed.into_iter().flatten() {
                let known = known_names.iter().find(|name| **name == entry);
                let error = || format!("line {}: {entry} is neither a finding nor a check", index + 1);
                names.insert(known.ok_or_else(error)?);
            }
        }
        Ok(VerboseFindingsAndChecks(names))
    }

    fn contains(&self, name: &str) -> bool {
        self.0.contains(name)
    }

    /// Returns `: TEXT` if `name` is shown in full, or else an empty string.
    fn detail(&self, name: &str, text: impl std::fmt::Display) -> String {
        if self.contains(name) { format!(": {text}") } else { String::new() }
    }

    /// Returns a blocker's full text, or only the name of its check.
    fn blocker_text(&self, blocker: &Blocker) -> String {
        if self.contains(blocker.check_name) { blocker.to_string() } else { blocker.check_name.to_owned() }
    }
}

/// Formats a line such as `00:31.2 finding  …`: minutes, seconds, tenths.
pub(crate) fn format_line(at: MonotonicTime, label: &str, text: &str) -> String {
    let tenths = at.0 / 100;
    format!("{:02}:{:02}.{} {label:<8} {text}", tenths / 600, tenths / 10 % 60, tenths % 10)
}

/// Number of passed check names per line.
const CHECKS_PER_LINE: usize = 8;

/// Renders a batch: its records, then the outcomes that have no record, then its intents. An intent is the
/// write-ahead entry of a repair step.
pub(crate) fn batch_lines(batch: &JournalBatch, at: MonotonicTime, verbose: &VerboseFindingsAndChecks) -> Vec<String> {
    let mut recorded: BTreeSet<&PlaybookStepId> = BTreeSet::new();
    let mut lines = Vec::new();
    for entry in &batch.records {
        if let JournalRecord::StepEnded { step_id, .. } = entry {
            recorded.insert(step_id);
        }
        lines.extend(record_lines(entry, at, verbose));
    }
    for (step, outcome) in batch.step_outcomes.iter().filter(|(step, _)| !recorded.contains(step)) {
        lines.push(format_line(at, "outcome", &format!("{step} {}: {}", outcome.name(), outcome.detail())));
    }
    lines.extend(batch.step_intents.iter().map(|intent| format_line(at, "reserved", &intent_text(intent))));
    lines
}

/// Returns text such as `prod/R-1/2 restart-service kubelet on cp1`.
pub(crate) fn intent_text(intent: &StepIntent) -> String {
    format!("{} {} on {}", intent.step_id, intent.action, intent.node)
}

fn record_lines(record: &JournalRecord, at: MonotonicTime, verbose: &VerboseFindingsAndChecks) -> Vec<String> {
    let single_line = |label: &str, text: String| vec![format_line(at, label, &text)];
    match record {
        JournalRecord::FindingChanged { key, is_open: true, evidence: text, .. } => {
            single_line("finding", format!("{key}{}", verbose.detail(key.rule_name, text)))
        }
        JournalRecord::FindingChanged { key, is_open: false, evidence: text, .. } => {
            single_line("cleared", format!("{key}: {text}"))
        }
        JournalRecord::IncidentChanged { incident_id, state, text, .. } => {
            single_line("incident", format!("{incident_id} {state}: {text}"))
        }
        JournalRecord::BlockerChanged {
            playbook,
            node,
            check_name: check,
            is_raised: true,
            text,
            unblock_condition,
            ..
        } => single_line(
            "hold",
            format!("{playbook} {node}: {check}{}", verbose.detail(check, format!("{text}; {unblock_condition}"))),
        ),
        JournalRecord::BlockerChanged { playbook, node, check_name: check, is_raised: false, .. } => {
            single_line("lifted", format!("{playbook} {node}: {check}"))
        }
        JournalRecord::RunScheduled { run_id, playbook, node, text } => {
            single_line("announce", format!("{run_id} {playbook} {node}: {text}"))
        }
        JournalRecord::RunStarting {
            run_id,
            incident_id,
            playbook,
            node,
            operator,
            passed_checks,
            is_only_tested_in_simulation: _,
        } => {
            let incident = incident_id.as_deref().unwrap_or("no incident");
            let operator_suffix = operator.as_ref().map_or_else(String::new, |operator| format!(", by {operator}"));
            let mut lines =
                single_line("decision", format!("{run_id} {playbook} {node} for {incident}{operator_suffix}"));
            let (detailed, brief): (Vec<_>, Vec<_>) =
                passed_checks.iter().partition(|passed| passed.is_overridden || verbose.contains(passed.check_name));
            lines.extend(detailed.iter().map(|passed| format!("{:17}{}: {}", "", passed.check_name, passed.reason)));
            let names: Vec<_> = brief.iter().map(|passed| passed.check_name).collect();
            lines.extend(names.chunks(CHECKS_PER_LINE).map(|names| format!("{:17}{}", "", names.join(", "))));
            lines
        }
        JournalRecord::PostRepairRegression(regression) => single_line("harm", regression.to_string()),
        JournalRecord::ClusterChanged(change) if verbose.contains(CLUSTER_CHANGES_SELECTOR) => {
            single_line("changed", change.description.clone())
        }
        JournalRecord::ClusterChanged(_) => Vec::new(),
        JournalRecord::RouteChanged { text, .. } => single_line("route", text.clone()),
        JournalRecord::OperatorCommand { operator, command } => {
            single_line("command", format!("{}, by {operator}", operator_command_text(command)))
        }
        JournalRecord::RunEnded { run_id, outcome, text, .. } => {
            single_line("run", format!("{run_id} {outcome}: {text}"))
        }
        JournalRecord::StepEnded { step_id, action, outcome, .. } => {
            single_line("outcome", format!("{step_id} {action} {}: {}", outcome.name(), outcome.detail()))
        }
    }
}

fn operator_command_text(command: &RecordedCommand) -> String {
    match command {
        RecordedCommand::Pause { reason, expires_at, .. } => format!("pause until {}: {reason}", expires_at.0),
        RecordedCommand::Resume => "resume".to_owned(),
        RecordedCommand::AcceptEtcdData => "ack etcd-data".to_owned(),
        RecordedCommand::GuidedRepair(repair) => format!("guided-repair {}", repair.kind.name()),
        RecordedCommand::Ack { playbook, node } => format!("ack {playbook} {node}"),
        RecordedCommand::Recover { run_id, playbook, node, .. } => format!("recover {run_id} {playbook} {node}"),
    }
}

/// Renders the reply to an operator command.
pub(crate) fn reply_lines(reply: &CommandReply, at: MonotonicTime, verbose: &VerboseFindingsAndChecks) -> Vec<String> {
    let reply_line = |text: String| vec![format_line(at, "reply", &text)];
    let with_plans = |label: &str, preview: &RecoveryPreview| {
        let mut lines = reply_line(label.to_owned());
        lines.extend(preview.plans.iter().flat_map(|plan| plan_lines(plan, verbose)));
        lines
    };
    match reply {
        CommandReply::Done(text) => reply_line(format!("done: {text}")),
        CommandReply::Preview(preview) => with_plans("preview", preview),
        CommandReply::RunStarted { run_id } => reply_line(format!("started {run_id}")),
        CommandReply::Blocked(preview) => with_plans("held", preview),
        CommandReply::PlanChanged(preview) => with_plans("changed", preview),
        CommandReply::NothingToDo(text) => reply_line(format!("nothing: {text}")),
        CommandReply::Refused(text) => reply_line(format!("refused: {text}")),
    }
}

fn plan_lines(plan: &RecoveryPlan, verbose: &VerboseFindingsAndChecks) -> Vec<String> {
    let trigger_suffix = plan.trigger_finding.as_ref().map_or_else(String::new, |key| format!(" for {key}"));
    let verdict = if plan.has_no_blockers() { "would run" } else { "held" };
    let mut lines = vec![format!(
        "{:17}{} {} {verdict}{trigger_suffix}; {}",
        "", plan.playbook, plan.node, plan.remaining_runs_text
    )];
    lines.extend(
        plan.check_results.blockers.iter().map(|blocker| format!("{:19}{}", "", verbose.blocker_text(blocker))),
    );
    lines
}

/// Renders a step that was started.
pub(crate) fn step_start_line(step: &StepExecutionPermit, at: MonotonicTime) -> String {
    let read_only_suffix = if step.action().risk_level() == ActionRiskLevel::ReadOnly { " (harmless)" } else { "" };
    let handover = if step.hands_over_vip() { ", after handing the VIP over" } else { "" };
    format_line(at, "start", &format!("{} {} on {}{read_only_suffix}{handover}", step.id(), step.action(), step.node()))
}

/// Renders the plan for restoring etcd, if there is one, with a line for each node's copy of the etcd data.
fn restore_plan_lines(status: &ClusterStatus, at: MonotonicTime) -> Vec<String> {
    let Some(plan) = &status.etcd_restore_plan else { return Vec::new() };
    let mut lines = Vec::new();
    let from = match &plan.source_node {
        Ok(node) => format!("from {node}"),
        Err(reason) => format!("no source ({reason})"),
    };
    let needed = if plan.voters_short_of_quorum == 1 {
        "1 more voting member is".to_owned()
    } else {
        format!("{} more voting members are", plan.voters_short_of_quorum)
    };
    lines.push(format_line(
        at,
        "restore",
        &format!("{from}; {needed} needed for quorum; not responding: {}", plan.unresponsive_nodes.join(", ")),
    ));
    for copy in &plan.data_copies {
        let position = match copy.last_raft_index {
            Some((index, _)) => format!("index {index}"),
            None => "index unknown".to_owned(),
        };
        lines.push(format_line(
            at,
            "copy",
            &format!("{} {position}, source {}", copy.node, copy.retrieval_method.name()),
        ));
    }
    lines
}

/// Renders everything that is open, blocked or running, and the outage rules that cannot be evaluated; with `show_all`,
/// every such rule. The default keeps a new rule from changing the output of unrelated scenarios.
pub(crate) fn status_lines(
    status: &ClusterStatus,
    at: MonotonicTime,
    show_all: bool,
    verbose: &VerboseFindingsAndChecks,
) -> Vec<String> {
    let mut lines = Vec::new();
    for finding in &status.findings {
        let causes: Vec<_> = finding.explained_by.iter().map(ToString::to_string).collect();
        let because = if causes.is_empty() { String::new() } else { format!("; because of {}", causes.join(", ")) };
        let evidence = verbose.detail(finding.key.rule_name, finding.evidence_with_staleness_note(status.evaluated_at));
        lines.push(format_line(at, "open", &format!("{}{evidence}{because}", finding.key)));
    }
    let unknown = status.unevaluated_findings.iter().filter(|entry| show_all || entry.severity.is_outage_or_degraded());
    let reason_of = |entry: &UnevaluatedFinding| verbose.detail(entry.key.rule_name, &entry.reason);
    lines.extend(unknown.map(|entry| format_line(at, "unknown", &format!("{}{}", entry.key, reason_of(entry)))));
    for incident in &status.open_incidents {
        let findings: Vec<_> = incident.open_findings.iter().map(ToString::to_string).collect();
        let text = format!("{} {}: root {}; {}", incident.id, incident.state, incident.root_cause, findings.join(", "));
        lines.push(format_line(at, "incident", &text));
    }
    for decision in &status.playbook_decisions {
        let playbook = &decision.playbook;
        let node = &decision.node;
        let (detailed, brief): (Vec<_>, Vec<_>) =
            decision.check_results.blockers.iter().partition(|blocker| verbose.contains(blocker.check_name));
        for blocker in detailed {
            let unblock_condition = blocker.unblock_condition.describe(status.evaluated_at.monotonic);
            lines.push(format_line(at, "held", &format!("{playbook} {node}: {blocker}; {unblock_condition}")));
        }
        if !brief.is_empty() {
            let names: Vec<_> = brief.iter().map(|blocker| blocker.check_name).collect();
            lines.push(format_line(at, "held", &format!("{playbook} {node}: {}", names.join(", "))));
        }
    }
    if let Some(proposal) = &status.proposed_run {
        lines.push(format_line(
            at,
            "proposed",
            &format!("{} {} {}", proposal.run_id, proposal.playbook, proposal.node),
        ));
    }
    if let Some(regression) = &status.unacknowledged_repair_regression {
        lines.push(format_line(at, "harm", &regression.to_string()));
    }
    for pause in &status.active_pauses {
        lines.push(format_line(at, "paused", &format!("by {}: {}", pause.paused_by, pause.reason)));
    }
    if let Some(run) = &status.active_run {
        lines.push(format_line(
            at,
            "run",
            &format!("{} {} {}: {}", run.id, run.playbook, run.node, run.phase_description),
        ));
    }
    if status.api_route.bypasses_vip {
        lines.push(format_line(at, "route", &status.api_route.describe()));
    }
    if !status.is_journal_available {
        lines.push(format_line(at, "journal", "is not responding"));
    }
    lines.extend(restore_plan_lines(status, at));
    if lines.is_empty() {
        lines.push(format_line(at, "all", "healthy"));
    }
    lines
}
