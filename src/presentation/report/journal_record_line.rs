//! One record as one line: `finding   vip-lost detected: the request to the VIP failed`.

use std::borrow::Cow;
use std::collections::BTreeSet;

use crate::journal_replay::older_journals;
use defib_engine::action::ActionWording;
use defib_engine::interface::command::{GuidedRepair, GuidedRepairKind};
use defib_engine::interface::record::{IncidentState, RunOutcome};
use defib_engine::interface::settings::OperatingMode;
use defib_engine::reason::join_with_and;
use defib_journal::record_body::{
    BlockerRecordBody, ConditionChange, ConfigReloadBody, FindingBody, OperatorCommandKind, OperatorCommandRecordBody,
    PassedCheckEntry, ProcessStartBody, RegressionBody, RunEndBody, RunStartingBody, StepOutcomeBody,
};
use defib_journal::{RecordBody, StepIntentOutcome};
use defib_system::wall_clock;
use serde_json::Value;

use crate::api::{CLUSTER_SCOPE, ClusterHeadline};

/// A journal record rendered as a label and a text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordLine {
    /// The kind of event, in a word. `decision` is the start of a run, `harm` a regression after a repair, and `notice`
    /// a notification.
    pub label: Cow<'static, str>,
    /// What happened.
    pub text: String,
}

impl std::fmt::Display for RecordLine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:<9} {}", self.label, self.text)
    }
}

/// Renders a record body as a line. `None` for states, which the screens show instead, and for deliveries.
pub fn render_record_line(body: &RecordBody) -> Option<RecordLine> {
    let (label, text) = match body {
        RecordBody::LayerHealthLevels(_)
        | RecordBody::ClusterState(_)
        | RecordBody::NotificationDelivered(_)
        | RecordBody::ClusterOrNodeRenames(_) => {
            return None;
        }
        RecordBody::ProcessStart(record) => ("start", describe_start(record)),
        RecordBody::ConfigReload(record) => ("reload", describe_reload(record)),
        RecordBody::ShuttingDown(record) => ("stopping", record.text.clone()),
        RecordBody::ProcessExit(record) => ("stop", record.text.clone()),
        RecordBody::JournalLossAcknowledged(record) => ("journal", record.text.clone()),
        RecordBody::Finding(record) => ("finding", describe_finding(record)),
        // "I-1 open:" on every update would read as if the incident had opened again.
        RecordBody::Incident(record) if record.has_state(IncidentState::Open) => {
            ("incident", format!("{}: {}", record.incident, record.text))
        }
        RecordBody::Incident(record) => ("incident", format!("{} {}: {}", record.incident, record.state, record.text)),
        RecordBody::PlaybookBlocker(BlockerRecordBody {
            playbook,
            node,
            check,
            change: ConditionChange::Raised,
            text,
            unblock_condition,
            ..
        }) => ("blocked", format!("{playbook} on {node} [{check}]: {}", describe_blocker(text, unblock_condition))),
        RecordBody::PlaybookBlocker(record) => {
            ("unblocked", format!("{} on {} is no longer blocked by {}", record.playbook, record.node, record.check))
        }
        RecordBody::RunScheduled(record) => {
            ("scheduled", format!("{} {} on {}: {}", record.run_id, record.playbook, record.node, record.text))
        }
        RecordBody::RunStarting(record) => ("decision", describe_run_start(record)),
        RecordBody::StepOutcome(record) => {
            ("action", format!("{} {}", record.run_id, describe_step_with_response(record)))
        }
        RecordBody::RunEnd(record) => {
            ("run", format!("{} {}: {}", record.run_id, describe_run_outcome(record), record.text))
        }
        RecordBody::PostRepairRegression(RegressionBody { run_id: run, playbook, node, text, ack_command, .. }) => {
            let next = format!(
                "defib has suspended repairs on this cluster. Check the cluster, then run: \
                {ack_command}"
            );
            ("harm", format!("after {run} ({playbook} on {node}), {text}. {next}"))
        }
        RecordBody::OperatorCommand(record) => ("command", describe_command(record)),
        RecordBody::ClusterChange(record) => ("change", record.text.clone()),
        RecordBody::ApiserverRouteChange(record) => ("access", record.text.clone()),
        RecordBody::Notification(record) => ("notice", record.title.clone()),
        RecordBody::Unrecognized { kind, body } => {
            let text = match body.get("text").and_then(Value::as_str) {
                Some(text) => text.to_owned(),
                None => body.to_string(),
            };
            return Some(RecordLine { label: Cow::Owned(kind.clone()), text });
        }
    };
    Some(RecordLine { label: Cow::Borrowed(label), text })
}

fn describe_reload(reload: &ConfigReloadBody) -> String {
    let ConfigReloadBody { requested_by, config_file, .. } = reload;
    let details = reload.changes_or_errors.join("; ");
    if reload.refused {
        format!("{requested_by} failed to load {config_file} (configuration unchanged): {details}")
    } else {
        format!("{requested_by} loaded {config_file}: {details}")
    }
}

fn describe_finding(record: &FindingBody) -> String {
    let finding = finding_name_with_scope(&record.finding, &record.node_or_cluster);
    let evidence = &record.evidence;
    match &record.change {
        ConditionChange::Raised => format!("{finding} detected: {evidence}"),
        ConditionChange::Cleared => format!("{finding} is no longer detected ({evidence})"),
        change => format!("{finding} {change}: {evidence}"),
    }
}

/// Describes a step's action in the past tense: `restarted the kubelet on cp1`.
pub fn describe_action(step: &StepOutcomeBody) -> String {
    let ActionWording { past_tense, object, .. } = step.wording();
    format!("{past_tense} {object}")
}

/// Describes a step's action and outcome, without a subject: `failed to restart the kubelet on cp1`.
pub(crate) fn describe_step_outcome(step: &StepOutcomeBody) -> String {
    let ActionWording { verb, past_tense, object } = step.wording();
    match step.outcome() {
        Some(StepIntentOutcome::Done) => format!("{past_tense} {object}"),
        Some(StepIntentOutcome::Failed) => format!("failed to {verb} {object}"),
        Some(StepIntentOutcome::Refused) => format!("could not {verb} {object} (request rejected)"),
        Some(StepIntentOutcome::Unknown) => format!("tried to {verb} {object} (result unknown)"),
        Some(StepIntentOutcome::CancelledBeforeStart) => format!("did not {verb} {object} (canceled)"),
        None => format!("tried to {verb} {object} ({})", step.outcome_name),
    }
}

/// `failed to restart the kubelet on cp1: connection refused`.
pub(super) fn describe_step_with_response(step: &StepOutcomeBody) -> String {
    let outcome = describe_step_outcome(step);
    // A single word, such as "reset", only repeats the action.
    let is_single_word = step.text.chars().all(|letter| letter.is_ascii_lowercase());
    if is_single_word && matches!(step.outcome(), Some(StepIntentOutcome::Done)) {
        return outcome;
    }
    format!("{outcome}: {}", step.text)
}

/// Returns a run's outcome as a predicate, or its stored name if this version does not know it.
pub(super) fn describe_run_outcome(run: &RunEndBody) -> &str {
    match run.outcome() {
        Some(RunOutcome::Recovered) => "succeeded",
        Some(RunOutcome::PartiallyRecovered) => "partially succeeded",
        Some(RunOutcome::Failed) => "failed",
        Some(RunOutcome::FindingRecurred) => "had no lasting effect",
        Some(RunOutcome::RefusedByTarget) => "was rejected",
        Some(RunOutcome::CancelledBeforeStart) => "was canceled",
        Some(RunOutcome::ReadOnlyStepsDispatched) => "completed",
        Some(RunOutcome::Interrupted) => "was interrupted",
        None => &run.outcome_name,
    }
}

/// Joins a blocker's reason and its unblock clause, unless the clause adds nothing. The journal stores the clause only
/// as text.
fn describe_blocker(reason: &str, unblock_clause: &str) -> String {
    if older_journals::is_unblock_clause_redundant(unblock_clause) {
        reason.to_owned()
    } else {
        format!("{reason}; {unblock_clause}")
    }
}

/// `defib 0.1.0 started in auto-repair mode`.
pub(super) fn summarize_start(start: &ProcessStartBody) -> String {
    format!("defib {} started in {}", start.version, describe_mode(&start.mode))
}

/// Describes the mode with this name, or only names one that this version does not know.
pub fn describe_mode(name: &str) -> String {
    OperatingMode::from_name(name).map_or_else(|| format!("{name} mode"), |mode| mode.description().to_owned())
}

/// The clusters, the mode, the allowed playbooks, the journal and the listener. Older records have fewer fields.
fn describe_start(start: &ProcessStartBody) -> String {
    let simulated = if start.simulated { " (SIMULATION)" } else { "" };
    let mut text = format!("{}{simulated}", summarize_start(start));
    if !start.cluster_descriptions.is_empty() {
        text.push_str(if start.cluster_descriptions.len() == 1 { ". Cluster: " } else { ". Clusters: " });
        text.push_str(&start.cluster_descriptions.join(", "));
    }
    if let Some(allowed) = &start.allowed_playbooks {
        let is_observing = start.mode == OperatingMode::Observe.to_string();
        let label = if is_observing { "Configured playbooks" } else { "Allowed playbooks" };
        text.push_str(&format!(". {label}: {}", describe_allowed(allowed, &start.simulation_tested_playbooks)));
    }
    for (value, label) in [(&start.journal_dir, "Journal directory:"), (&start.dashboard_address, "Listening on")] {
        if let Some(value) = value {
            text.push_str(&format!(". {label} {value}"));
        }
    }
    let unfinished = [
        (&start.interrupted_steps, "Steps interrupted by the last exit (counted against the limits)"),
        (&start.unfinished_runs, "Runs unfinished at the last exit (result unknown)"),
    ];
    for (ids, label) in unfinished {
        if !ids.is_empty() {
            text.push_str(&format!(". {label}: {}", ids.join(", ")));
        }
    }
    if let Some(rows) = &start.corrupt_rows_description {
        text.push_str(&format!(". Corrupt journal entries: {rows}"));
    }
    text
}

/// Names the allowed playbooks, or counts them if there are many.
fn describe_allowed(allowed: &BTreeSet<String>, simulation_tested: &BTreeSet<String>) -> String {
    const MAX_LISTED: usize = 5;
    let label = |playbook: &String| {
        if simulation_tested.contains(playbook) {
            format!("{playbook} (tested only in simulation)")
        } else {
            playbook.clone()
        }
    };
    match (allowed.len(), allowed.intersection(simulation_tested).count()) {
        (0, _) => "none".to_owned(),
        (1..=MAX_LISTED, _) => allowed.iter().map(label).collect::<Vec<_>>().join(", "),
        (count, 0) => count.to_string(),
        (count, simulation_only_count) => format!("{count} ({simulation_only_count} tested only in simulation)"),
    }
}

/// Counts a run's checks and names the overridden ones. The record has each check with its values.
pub(super) fn summarize_checks(checks: &[PassedCheckEntry]) -> String {
    let overridden: Vec<String> =
        checks.iter().filter(|entry| entry.is_overridden).map(|entry| format!("`{}`", entry.check)).collect();
    let total = checks.len();
    if overridden.is_empty() {
        return format!("all {total} safety checks passed");
    }
    format!(
        "{} of {total} safety checks passed, with {} overridden",
        total - overridden.len(),
        join_with_and(&overridden)
    )
}

fn describe_run_start(start: &RunStartingBody) -> String {
    let RunStartingBody {
        run_id: run,
        incident,
        playbook,
        node,
        requested_by,
        is_only_tested_in_simulation,
        passed_checks,
    } = start;
    let incident = incident.as_ref().map_or(String::new(), |incident| format!(" for {incident}"));
    let requester = requested_by.as_ref().map_or(String::new(), |operator| format!(", requested by {operator}"));
    let caveat = if *is_only_tested_in_simulation {
        ". On this distribution, this playbook has been tested only in simulation"
    } else {
        ""
    };
    let checks = summarize_checks(passed_checks);
    format!("{run} {playbook} on {node}{incident}: {checks}{requester}{caveat}")
}

/// Who gave which command.
fn describe_command(command: &OperatorCommandRecordBody) -> String {
    let or_empty = |text: &Option<String>| text.clone().unwrap_or_default();
    let operator = &command.operator;
    let target = format!("{} on {}", or_empty(&command.playbook), or_empty(&command.node));
    match &command.command_kind {
        OperatorCommandKind::Pause => {
            let until = command.pause_until_ms.map_or_else(String::new, wall_clock::format_utc_date_time);
            format!("{operator} paused defib until {until}: {}", or_empty(&command.reason))
        }
        OperatorCommandKind::Resume => format!("{operator} resumed defib"),
        OperatorCommandKind::Ack => format!("{operator} acknowledged {target}"),
        OperatorCommandKind::AcceptEtcdData => format!("{operator} accepted the older or other data in etcd"),
        OperatorCommandKind::GuidedRepair => match command.guided_repair() {
            Some(repair) => describe_guided_repair(operator, &repair),
            None => format!("{operator} ran the repair {}", or_empty(&command.repair)),
        },
        OperatorCommandKind::Recover => {
            let overrides =
                match (command.skip_trigger_wait.unwrap_or(false), command.ignore_rate_limits.unwrap_or(false)) {
                    (true, true) => ", skipping the wait and ignoring the limits",
                    (true, false) => ", skipping the wait",
                    (false, true) => ", ignoring the limits",
                    (false, false) => "",
                };
            format!("{operator} requested {} {target}{overrides}", or_empty(&command.started_run_id))
        }
        OperatorCommandKind::Other(name) => format!("{operator}: {name}"),
    }
}

/// Says what an operator started, completed or failed to do with `defib recover`.
pub(crate) fn describe_guided_repair(operator: &str, repair: &GuidedRepair) -> String {
    let (verb, past, object) = match repair.kind {
        GuidedRepairKind::RestoreEtcd => ("restore", "restored", "etcd"),
        GuidedRepairKind::ReplaceEtcdMember => ("replace", "replaced", "the etcd member"),
        GuidedRepairKind::ReissueCertificates => ("reissue", "reissued", "certificates"),
        GuidedRepairKind::RevertConfig => ("revert", "reverted", "the configuration"),
    };
    let node = repair.node.as_ref().map_or(String::new(), |node| format!(" on {node}"));
    match repair.has_succeeded {
        None => format!("{operator} started to {verb} {object}{node} with defib's guided repair"),
        Some(true) => format!("{operator} {past} {object}{node} with defib's guided repair"),
        Some(false) => format!("{operator} tried to {verb} {object}{node} with defib's guided repair, which failed"),
    }
}

/// The state of a cluster on one line, for the daemon's log.
pub fn cluster_state_line(headline: &ClusterHeadline) -> String {
    let mut text = format!("{}. {}", headline.health_level.display_name().to_uppercase(), headline.state_description);
    text.extend(headline.impact.iter().map(|impact| format!(" Impact: {impact}")));
    text.extend(headline.owner_and_runbook().map(|(label, value)| format!(" {label}: {value}")));
    text
}

/// `apiserver-down on cp1`, or `vip-lost` for a finding about the cluster.
pub fn finding_name_with_scope(finding: &str, scope: &str) -> String {
    if scope == CLUSTER_SCOPE { finding.to_owned() } else { format!("{finding} on {scope}") }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn render(kind: &str, body: &Value) -> String {
        render_record_line(&RecordBody::from_kind_and_json(kind, body)).unwrap().text
    }

    #[test]
    fn incident_line_names_every_state_except_open() {
        let line = |state: &str| render("incident", &json!({"incident": "I-1", "state": state, "text": "a change"}));
        assert_eq!(line("open"), "I-1: a change");
        assert_eq!(line("closed"), "I-1 closed: a change");
    }

    #[test]
    fn start_lists_clusters_and_allowed_playbooks() {
        // `armed` lists the allowed playbooks, and `unproven` those tested only in simulation.
        let body = json!({
            "version": "0.1.0", "mode": "act", "clusters": ["prod (3 nodes, no vip)"], "armed": ["restart-kubelet"],
            "journal": "journal", "listen": "127.0.0.1:9870",
        });
        let expected = "defib 0.1.0 started in auto-repair mode. Cluster: prod (3 nodes, no vip). Allowed \
            playbooks: restart-kubelet. Journal directory: journal. Listening on 127.0.0.1:9870";
        let start = |body: &Value| render("start", body);
        assert_eq!(start(&body), expected);
        assert_eq!(start(&json!({"version": "0.1.0", "mode": "observe"})), "defib 0.1.0 started in monitor-only mode");
        assert!(start(&json!({"mode": "act", "armed": []})).ends_with("Allowed playbooks: none"));
        assert!(start(&json!({"mode": "observe", "armed": ["a"]})).ends_with("Configured playbooks: a"));
        let simulation_only = json!({"mode": "act", "armed": ["a", "b"], "unproven": ["b", "c"]});
        assert!(start(&simulation_only).ends_with("Allowed playbooks: a, b (tested only in simulation)"));
        let many = json!({"mode": "act", "armed": ["a", "b", "c", "d", "e", "f"], "unproven": ["b", "g"]});
        assert!(start(&many).ends_with("Allowed playbooks: 6 (1 tested only in simulation)"));
        let after = start(&json!({"interrupted": ["prod/R-3/1"], "unended": ["prod/R-2", "prod/R-3"]}));
        assert!(after.contains("(counted against the limits): prod/R-3/1. Runs unfinished"), "{after}");
        assert!(after.ends_with("(result unknown): prod/R-2, prod/R-3"), "{after}");
    }

    #[test]
    fn reload_lists_changes_or_errors() {
        let body = json!({"by": "SIGHUP", "file": "defib.yaml", "changes": ["mode: observe → act", "canaries: not set → [a]"]});
        assert_eq!(render("reload", &body), "SIGHUP loaded defib.yaml: mode: observe → act; canaries: not set → [a]");
        let body = json!({"by": "root", "file": "f", "changes": ["f:1:7: mode \"atc\""], "refused": true});
        assert_eq!(render("reload", &body), "root failed to load f (configuration unchanged): f:1:7: mode \"atc\"");
    }

    #[test]
    fn run_start_counts_its_checks() {
        let body = json!({
            "run": "R-1", "playbook": "restart-kubelet", "node": "cp2", "incident": "I-4",
            "passed": [{"check": "fresh", "text": "x"}, {"check": "budget", "text": "y"}],
        });
        assert_eq!(render("decision", &body), "R-1 restart-kubelet on cp2 for I-4: all 2 safety checks passed");
    }

    #[test]
    fn run_start_names_overridden_checks() {
        let body = json!({
            "run": "R-1", "playbook": "start-haproxy", "node": "cp2", "by": "root",
            "passed": [{"check": "fresh"}, {"check": "budget"}, {"check": "undisturbed", "overridden": true}],
        });
        assert_eq!(
            render("decision", &body),
            "R-1 start-haproxy on cp2: 2 of 3 safety checks passed, with `undisturbed` overridden, requested by root"
        );
    }

    #[test]
    fn commands_name_their_operator() {
        let render_command = |body: Value| render("command", &body);
        let pause = json!({"command": "pause", "by": "root@ops1", "reason": "host work", "until_ms": 0});
        assert_eq!(render_command(pause), "root@ops1 paused defib until 1970-01-01T00:00:00Z: host work");
        assert_eq!(render_command(json!({"command": "resume", "by": "root"})), "root resumed defib");
        let ack = json!({"command": "ack", "by": "root", "playbook": "restart-kubelet", "node": "cp2"});
        assert_eq!(render_command(ack), "root acknowledged restart-kubelet on cp2");
        let recover = json!({
            "command": "recover", "by": "root", "run": "R-2", "playbook": "restart-kubelet", "node": "cp2",
            "waive_for": false, "pass_limits": true,
        });
        assert_eq!(render_command(recover), "root requested R-2 restart-kubelet on cp2, ignoring the limits");
        assert_eq!(render_command(json!({"command": "adopt", "by": "root"})), "root: adopt");
        let announced = json!({"run": "R-3", "playbook": "reboot", "node": "cp1", "text": "starts in 1m"});
        let line = render_record_line(&RecordBody::from_kind_and_json("announced", &announced)).unwrap().to_string();
        assert_eq!(line, "scheduled R-3 reboot on cp1: starts in 1m");
    }

    #[test]
    fn renders_records_from_newer_versions() {
        let line =
            |body: Value| render_record_line(&RecordBody::from_kind_and_json("notified", &body)).unwrap().to_string();
        assert_eq!(line(json!({"to": "ops", "text": "ops was told of I-7"})), "notified  ops was told of I-7");
        assert_eq!(line(json!({"to": "ops"})), r#"notified  {"to":"ops"}"#);
    }
}
