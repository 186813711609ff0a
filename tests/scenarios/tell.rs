//! What the engine puts out, as lines for people: the time, one word for what it is, the words of the engine.
//!
//! The sentence of a finding or a check stands in full only in the scenarios that are about it ([`InFull`]). Elsewhere
//! its name stands, so that other words change few files.

use std::collections::BTreeSet;

use defib_engine::action::ActionClass;
use defib_engine::blocker::{Blocker, WHEN_CONDITION};
use defib_engine::check::{GUARDS, REQUIREMENTS};
use defib_engine::command::{CommandReply, RecoveryPlan, RecoveryPreview};
use defib_engine::diagnosis;
use defib_engine::event::StepPermit;
use defib_engine::record::{JournalBatch, JournalRecord, RecordedCommand, StepId, StepIntent};
use defib_engine::status::{ClusterStatus, UnknownCondition};
use defib_engine::time::MonotonicTime;

/// The findings and checks whose sentences a scenario shows in full.
#[derive(Clone, Debug, Default)]
pub(crate) struct InFull(BTreeSet<&'static str>);

/// Changes stand only in the scenarios that name them like a finding.
const CHANGED: &str = "changed";

/// What begins a line of the opening that names some more.
const MORE: &str = "# In full: ";

impl InFull {
    /// Every finding, check and change.
    pub(crate) fn everything() -> InFull {
        let rules = diagnosis::ALL_RULES.iter().map(|rule| rule.name);
        let checks = GUARDS.iter().chain(REQUIREMENTS).map(|check| check.name);
        InFull(rules.chain(checks).chain([WHEN_CONDITION, CHANGED]).collect())
    }

    /// Those that the file's name begins with, after its kind: `guard-quorum-single` shows `quorum`. And those that a
    /// line of its opening names: `# In full: identity, fresh.`
    ///
    /// # Errors
    /// A name of the opening that is neither a finding nor a check.
    pub(crate) fn of(file: &str, opening: &str) -> Result<InFull, String> {
        let InFull(all) = InFull::everything();
        let about = file.split_once('-').map_or("", |(_, about)| about);
        let begins =
            |name: &&str| about.strip_prefix(*name).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'));
        let mut names: BTreeSet<_> = all.iter().copied().filter(begins).collect();
        for (index, line) in opening.lines().enumerate() {
            let more = line.strip_prefix(MORE).map(|more| more.trim_end_matches('.').split(", "));
            for word in more.into_iter().flatten() {
                let known = all.iter().find(|name| **name == word);
                let why = || format!("line {}: {word} is neither a finding nor a check", index + 1);
                names.insert(known.ok_or_else(why)?);
            }
        }
        Ok(InFull(names))
    }

    fn has(&self, name: &str) -> bool {
        self.0.contains(name)
    }

    /// `: TEXT`, or nothing.
    fn said(&self, name: &str, text: impl std::fmt::Display) -> String {
        if self.has(name) { format!(": {text}") } else { String::new() }
    }

    /// A block as people read it, or the name of its check.
    fn held(&self, hold: &Blocker) -> String {
        if self.has(hold.check) { hold.to_string() } else { hold.check.to_owned() }
    }
}

/// `00:31.2 finding  …`: minutes, seconds, tenths.
pub(crate) fn line(at: MonotonicTime, label: &str, text: &str) -> String {
    let tenths = at.0 / 100;
    format!("{:02}:{:02}.{} {label:<8} {text}", tenths / 600, tenths / 10 % 60, tenths % 10)
}

/// So many names of checks that passed stand in a line.
const CHECKS_IN_A_LINE: usize = 8;

/// What a batch writes down: its account, then the outcomes that the account does not tell, then its intents.
pub(crate) fn batch(batch: &JournalBatch, at: MonotonicTime, full: &InFull) -> Vec<String> {
    let mut told: BTreeSet<&StepId> = BTreeSet::new();
    let mut lines = Vec::new();
    for one in &batch.records {
        if let JournalRecord::Outcome { step, .. } = one {
            told.insert(step);
        }
        lines.extend(record(one, at, full));
    }
    for (step, outcome) in batch.outcomes.iter().filter(|(step, _)| !told.contains(step)) {
        lines.push(line(at, "outcome", &format!("{step} {}: {}", outcome.name(), outcome.detail())));
    }
    lines.extend(batch.intents.iter().map(|one| line(at, "reserved", &intent(one))));
    lines
}

/// `prod/R-1/2 restart-service kubelet on cp1`.
pub(crate) fn intent(intent: &StepIntent) -> String {
    format!("{} {} on {}", intent.step, intent.action, intent.node)
}

fn record(record: &JournalRecord, at: MonotonicTime, full: &InFull) -> Vec<String> {
    let one = |label: &str, text: String| vec![line(at, label, &text)];
    match record {
        JournalRecord::Finding { key, opened: true, text, .. } => {
            one("finding", format!("{key}{}", full.said(key.rule, text)))
        }
        JournalRecord::Finding { key, opened: false, text, .. } => one("cleared", format!("{key}: {text}")),
        JournalRecord::Incident { incident, state, text, .. } => one("incident", format!("{incident} {state}: {text}")),
        JournalRecord::Blocker { playbook, node, check, raised: true, text, unblock_condition: lifts, .. } => {
            one("hold", format!("{playbook} {node}: {check}{}", full.said(check, format!("{text}; {lifts}"))))
        }
        JournalRecord::Blocker { playbook, node, check, raised: false, .. } => {
            one("lifted", format!("{playbook} {node}: {check}"))
        }
        JournalRecord::Announced { run, playbook, node, text } => {
            one("announce", format!("{run} {playbook} {node}: {text}"))
        }
        JournalRecord::Decision { run, incident, playbook, node, operator: by, passed_checks: passed, unproven: _ } => {
            let incident = incident.as_deref().unwrap_or("no incident");
            let by = by.as_ref().map_or_else(String::new, |by| format!(", by {by}"));
            let mut lines = one("decision", format!("{run} {playbook} {node} for {incident}{by}"));
            let (told, others): (Vec<_>, Vec<_>) = passed.iter().partition(|(check, _)| full.has(check));
            lines.extend(told.iter().map(|(check, why)| format!("{:17}{check}: {why}", "")));
            let names: Vec<_> = others.iter().map(|(check, _)| check.to_string()).collect();
            lines.extend(names.chunks(CHECKS_IN_A_LINE).map(|names| format!("{:17}{}", "", names.join(", "))));
            lines
        }
        JournalRecord::Harm(harm) => one("harm", harm.to_string()),
        JournalRecord::Changed(change) if full.has(CHANGED) => one("changed", change.text.clone()),
        JournalRecord::Changed(_) => Vec::new(),
        JournalRecord::Route { text, .. } => one("route", text.clone()),
        JournalRecord::Command { operator: by, command: order } => {
            one("command", format!("{}, by {by}", ordered(order)))
        }
        JournalRecord::Run { run, state, text, .. } => one("run", format!("{run} {state}: {text}")),
        JournalRecord::Outcome { step, action, outcome, .. } => {
            one("outcome", format!("{step} {action} {}: {}", outcome.name(), outcome.detail()))
        }
    }
}

fn ordered(order: &RecordedCommand) -> String {
    match order {
        RecordedCommand::Pause { reason, until, .. } => format!("pause until {}: {reason}", until.0),
        RecordedCommand::Resume => "resume".to_owned(),
        RecordedCommand::Ack { playbook, node } => format!("ack {playbook} {node}"),
        RecordedCommand::Recover { run, playbook, node, .. } => format!("recover {run} {playbook} {node}"),
    }
}

/// What a person is answered.
pub(crate) fn reply(reply: &CommandReply, at: MonotonicTime, full: &InFull) -> Vec<String> {
    let one = |text: String| vec![line(at, "reply", &text)];
    let with = |word: &str, preview: &RecoveryPreview| {
        let mut lines = one(word.to_owned());
        lines.extend(preview.plans.iter().flat_map(|one| plan(one, full)));
        lines
    };
    match reply {
        CommandReply::Done(text) => one(format!("done: {text}")),
        CommandReply::Preview(preview) => with("preview", preview),
        CommandReply::Started { run } => one(format!("started {run}")),
        CommandReply::Blocked(preview) => with("held", preview),
        CommandReply::PlanChanged(preview) => with("changed", preview),
        CommandReply::NothingToDo(text) => one(format!("nothing: {text}")),
        CommandReply::Refused(text) => one(format!("refused: {text}")),
    }
}

fn plan(plan: &RecoveryPlan, full: &InFull) -> Vec<String> {
    let called = plan.trigger.as_ref().map_or_else(String::new, |key| format!(" for {key}"));
    let would = if plan.would_run() { "would run" } else { "held" };
    let mut lines = vec![format!("{:17}{} {} {would}{called}; {}", "", plan.playbook, plan.node, plan.limits)];
    lines.extend(plan.check_results.blockers.iter().map(|hold| format!("{:19}{}", "", full.held(hold))));
    lines
}

/// A step that was handed out.
pub(crate) fn start(step: &StepPermit, at: MonotonicTime) -> String {
    let harmless = if step.action().class() == ActionClass::Harmless { " (harmless)" } else { "" };
    line(at, "start", &format!("{} {} on {}{harmless}", step.id(), step.action(), step.node()))
}

/// Everything that is open, held and under way, and which outages cannot be judged; with `all`, every finding that
/// cannot be. A new finding that some worlds leave unknown then changes only the scenarios that are about it.
pub(crate) fn status(status: &ClusterStatus, at: MonotonicTime, all: bool, full: &InFull) -> Vec<String> {
    let mut lines = Vec::new();
    for finding in &status.findings {
        let causes: Vec<_> = finding.explained_by.iter().map(ToString::to_string).collect();
        let because = if causes.is_empty() { String::new() } else { format!("; because of {}", causes.join(", ")) };
        let said = full.said(finding.key.rule, finding.evidence(status.now));
        lines.push(line(at, "open", &format!("{}{said}{because}", finding.key)));
    }
    let unknown = status.unknown.iter().filter(|one| all || one.class.is_failure());
    let why = |one: &UnknownCondition| full.said(one.key.rule, &one.reason);
    lines.extend(unknown.map(|one| line(at, "unknown", &format!("{}{}", one.key, why(one)))));
    for incident in &status.incidents {
        let findings: Vec<_> = incident.findings.iter().map(ToString::to_string).collect();
        let text = format!("{} {}: root {}; {}", incident.id, incident.state, incident.root, findings.join(", "));
        lines.push(line(at, "incident", &text));
    }
    for decision in &status.decisions {
        let (playbook, node) = (&decision.playbook, &decision.node);
        let (told, named): (Vec<_>, Vec<_>) =
            decision.check_results.blockers.iter().partition(|hold| full.has(hold.check));
        for hold in told {
            let lifts = hold.unblock_condition.describe(status.now.mono);
            lines.push(line(at, "held", &format!("{playbook} {node}: {hold}; {lifts}")));
        }
        if !named.is_empty() {
            let names: Vec<_> = named.iter().map(|hold| hold.check).collect();
            lines.push(line(at, "held", &format!("{playbook} {node}: {}", names.join(", "))));
        }
    }
    if let Some(one) = &status.proposal {
        lines.push(line(at, "proposed", &format!("{} {} {}", one.run, one.playbook, one.node)));
    }
    lines.extend(status.harm.as_ref().map(|harm| line(at, "harm", &harm.to_string())));
    for pause in &status.pauses {
        lines.push(line(at, "paused", &format!("by {}: {}", pause.by, pause.reason)));
    }
    if let Some(run) = &status.run {
        lines.push(line(at, "run", &format!("{} {} {}: {}", run.id, run.playbook, run.node, run.phase)));
    }
    if status.route.direct {
        lines.push(line(at, "route", &status.route.describe()));
    }
    if !status.journal_available {
        lines.push(line(at, "journal", "does not answer"));
    }
    if let Some(one) = &status.restore_plan {
        let from =
            one.restore_from.as_ref().map_or_else(|why| format!("from nobody: {why}"), |node| format!("from {node}"));
        let needed = if one.missing_voters == 1 {
            "1 voter more is".to_owned()
        } else {
            format!("{} voters more are", one.missing_voters)
        };
        lines.push(line(
            at,
            "restore",
            &format!("{from}; {needed} needed for quorum; mute: {}", one.unresponsive.join(", ")),
        ));
        for copy in &one.copies {
            let told = copy.last_index.map_or_else(|| "never heard".to_owned(), |(index, _)| format!("index {index}"));
            lines.push(line(at, "copy", &format!("{} {told}, source {}", copy.node, copy.source.name())));
        }
    }
    if lines.is_empty() {
        lines.push(line(at, "all", "is well"));
    }
    lines
}
