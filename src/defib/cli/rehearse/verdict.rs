//! Computes the verdict of a rehearsal (a simulated outage) from the simulation's true state and defib's journal
//! records. The *baseline* is the same outage without defib, and a *run* is one execution of a playbook. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use defib_engine::action::ActionWording;
use defib_engine::diagnosis;
use defib_engine::finding::Severity;
use defib_engine::interface::record::Explanation;
use defib_engine::interface::settings::OperatingMode;
use defib_engine::time::{HumanDuration, UnixMs};
use defib_journal::record_body::{ConditionChange, IncidentRecordBody, StepOutcomeBody};
use defib_journal::{NewRecord, RecordBody};
use defib_presentation::api::{ClusterHeadline, HealthLevel};
use defib_presentation::plural::pluralize;
use defib_presentation::report::{
    TERMINAL_COLUMNS, cause_text, describe_overall_cause, finding_title, incidents, substitute_cli_invocation,
    wrap_words,
};
use defib_simulator::scenario::Scenario;
use serde::Serialize;

use super::CliExit;
use crate::daemon::rehearsal::{RehearsalEndReason, RehearsalResult, since_first_scenario_event};

/// Times are milliseconds since the first fault, unless they say otherwise.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct RehearsalVerdict {
    /// The API works at the end, and every expected finding was raised.
    #[serde(rename = "ok")]
    has_passed: bool,
    /// The rehearsal was not interrupted.
    #[serde(rename = "ended")]
    completed: bool,
    /// When the first finding opened.
    #[serde(rename = "found_ms")]
    time_to_first_finding_ms: Option<u64>,
    /// When the first finding with the severity outage or degraded opened.
    #[serde(rename = "detected_ms")]
    time_to_failure_detection_ms: Option<u64>,
    /// The root causes of all incidents, in order, without duplicates.
    #[serde(rename = "roots")]
    root_causes: Vec<RehearsalRootCause>,
    /// The explanation of the incident that `defib report` describes.
    #[serde(skip)]
    explanation: Option<Explanation>,
    /// The playbooks that ran, with their nodes, by run.
    #[serde(skip)]
    playbook_by_run: BTreeMap<String, String>,
    /// When the current step of each run began.
    #[serde(skip)]
    step_start_ms_by_run: BTreeMap<String, u64>,
    /// The nodes on which each finding was open.
    #[serde(skip)]
    nodes_by_finding: BTreeMap<String, BTreeSet<String>>,
    /// The findings since the first fault, in order, excluding advice.
    #[serde(skip)]
    raised_findings: Vec<String>,
    /// The first thing that defib could not check for a while, and why.
    #[serde(skip)]
    first_monitoring_gap: Option<String>,
    /// The playbooks that ran and were tested only in simulation.
    #[serde(skip)]
    simulation_only_playbooks: BTreeSet<String>,
    /// defib announced or proposed a run.
    #[serde(skip)]
    was_run_announced: bool,
    /// The expected findings that defib did not raise.
    #[serde(rename = "not_named")]
    missed_findings: Vec<&'static str>,
    /// All actions, automatic or requested by an operator.
    actions: Vec<RehearsalAction>,
    /// The checks that blocked playbooks, and how often.
    #[serde(rename = "holds")]
    blocker_counts: BTreeMap<String, u32>,
    /// When defib first showed a route without the VIP.
    #[serde(rename = "led_past_ms")]
    time_to_vip_bypass_ms: Option<u64>,
    #[serde(rename = "led_past")]
    vip_bypass_count: u32,
    #[serde(rename = "lost")]
    api_failed: bool,
    #[serde(skip)]
    outage_count: usize,
    /// How long after `recovery_start_event` the API recovered permanently.
    #[serde(rename = "restored_ms")]
    api_recovery_ms: Option<u64>,
    #[serde(rename = "alone_restored_ms")]
    recovery_without_defib_ms: Option<u64>,
    /// Recovery time without defib, divided by recovery time with defib.
    #[serde(rename = "ratio")]
    recovery_speedup: Option<f64>,
    /// The total time without the API.
    #[serde(rename = "away_ms")]
    downtime_ms: u64,
    #[serde(rename = "alone_away_ms")]
    downtime_without_defib_ms: u64,
    /// The event from which the API's recovery time is measured.
    #[serde(rename = "counted_from")]
    recovery_start_event: String,
    /// Whether that event is the end of the fault rather than its start.
    #[serde(skip)]
    recovery_starts_at_fault_end: bool,
    /// The cluster's final state as defib reports it. Null if the rehearsal was interrupted.
    #[serde(rename = "now")]
    final_state: Option<ClusterHeadline>,
    /// How to prevent a recurrence, if there was a problem.
    #[serde(rename = "prevention")]
    prevention_advice: Option<String>,
    /// `prevention_advice` under its old key, for programs that still read it.
    #[serde(rename = "person")]
    legacy_prevention_advice: Option<String>,
    /// The findings that are open at the end, each with its node: `apiserver-down cp1`.
    #[serde(rename = "open")]
    open_findings: BTreeSet<String>,
    mode: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct RehearsalRootCause {
    finding: String,
    /// Nodes, or `cluster`.
    scopes: Vec<String>,
    /// When it first became a root cause.
    #[serde(rename = "after_ms")]
    since_first_fault_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct RehearsalAction {
    /// The playbook with its node.
    playbook: String,
    action: String,
    #[serde(skip)]
    wording: ActionWording,
    outcome: String,
    #[serde(skip)]
    started_ms: u64,
    /// When the action finished.
    #[serde(rename = "after_ms")]
    since_first_fault_ms: u64,
}

fn format_seconds(ms: u64) -> String {
    format!("{:.1} s", Duration::from_millis(ms).as_secs_f64())
}

/// A smaller speedup counts as no difference.
const MIN_SIGNIFICANT_SPEEDUP: f64 = 1.05;

pub(super) fn to_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl RehearsalVerdict {
    /// `baseline` holds the API's availability transitions without defib, and the duration of that run.
    pub(super) fn new(
        scenario: &Scenario,
        mode: OperatingMode,
        result: &RehearsalResult,
        baseline: &(Vec<(Duration, bool)>, Duration),
    ) -> RehearsalVerdict {
        let recovery_start_offset = scenario.recovery_start_offset();
        let (recovery, downtime) =
            recovery_and_downtime(&result.api_availability_changes, result.duration, recovery_start_offset);
        let (baseline_transitions, baseline_duration) = baseline;
        let (baseline_recovery, baseline_downtime) =
            recovery_and_downtime(baseline_transitions, *baseline_duration, recovery_start_offset);
        let start_event = scenario.events.get(scenario.recovery_start_event_index);
        let mut verdict = RehearsalVerdict {
            has_passed: false,
            completed: !matches!(result.end_reason, RehearsalEndReason::Signal(_)),
            time_to_first_finding_ms: None,
            time_to_failure_detection_ms: None,
            root_causes: Vec::new(),
            explanation: incidents::main_explanation(result.records.iter().map(|record| &record.body)),
            playbook_by_run: BTreeMap::new(),
            step_start_ms_by_run: BTreeMap::new(),
            nodes_by_finding: BTreeMap::new(),
            raised_findings: Vec::new(),
            first_monitoring_gap: result.first_monitoring_gap.clone(),
            simulation_only_playbooks: BTreeSet::new(),
            was_run_announced: false,

            missed_findings: scenario.expected_findings.to_vec(),
            actions: Vec::new(),
            blocker_counts: BTreeMap::new(),
            time_to_vip_bypass_ms: None,
            vip_bypass_count: 0,
            api_failed: !downtime.is_zero(),
            outage_count: outage_durations(&result.api_availability_changes, result.duration).count(),
            api_recovery_ms: recovery.map(to_millis),
            recovery_without_defib_ms: baseline_recovery.map(to_millis),
            recovery_speedup: match (recovery, baseline_recovery) {
                (Some(with_defib), Some(baseline)) => recovery_speedup(with_defib, baseline),
                _ => None,
            },
            downtime_ms: to_millis(downtime),
            downtime_without_defib_ms: to_millis(baseline_downtime),
            recovery_start_event: start_event.map(|event| event.text.clone()).unwrap_or_default(),
            recovery_starts_at_fault_end: start_event.is_some_and(|event| !event.injects_faults),
            final_state: result.final_headline.clone(),
            prevention_advice: result.prevention_advice.clone(),
            legacy_prevention_advice: result.prevention_advice.clone(),
            open_findings: open_findings(&result.records),
            mode: mode.to_string(),
        };
        for record in &result.records {
            if let Some(since) = since_first_scenario_event(UnixMs(record.at_ms)) {
                verdict.apply_record(record, to_millis(since));
            }
        }
        // If defib's actions end the outage within the VIP's lease, the VIP is never lost.
        if !verdict.actions.is_empty() && downtime < defib_simulator::vip::KUBE_VIP_LEASE_DURATION {
            let impact = |name: &str| Some(diagnosis::find_rule(name)?.outage_impact()?.0);
            verdict
                .missed_findings
                .retain(|expected| impact(expected) != Some(diagnosis::OutageImpact::VipUnreachable));
        }
        verdict.has_passed = result.end_reason == RehearsalEndReason::Recovered && verdict.missed_findings.is_empty();
        verdict
    }

    fn apply_record(&mut self, record: &NewRecord, since_first_fault_ms: u64) {
        match &record.body {
            RecordBody::Finding(finding) if finding.change == ConditionChange::Raised => {
                let name = &finding.finding;
                self.time_to_first_finding_ms.get_or_insert(since_first_fault_ms);
                let nodes = self.nodes_by_finding.entry(name.clone()).or_default();
                if finding.node_or_cluster != "cluster" {
                    nodes.insert(finding.node_or_cluster.clone());
                }
                self.missed_findings.retain(|expected| expected != name);
                let severity = defib_engine::diagnosis::find_rule(name).map(|rule| rule.severity);
                if severity.is_some_and(|severity| severity.is_outage_or_degraded()) {
                    self.time_to_failure_detection_ms.get_or_insert(since_first_fault_ms);
                }
                if severity != Some(Severity::Advice) && !self.raised_findings.contains(name) {
                    self.raised_findings.push(name.clone());
                }
            }
            RecordBody::Incident(IncidentRecordBody {
                root_finding: Some(finding), root_scope: Some(scope), ..
            }) => match self.root_causes.iter_mut().find(|root| root.finding == *finding) {
                Some(root) if root.scopes.contains(scope) => {}
                Some(root) => root.scopes.push(scope.clone()),
                None => {
                    self.root_causes.push(RehearsalRootCause {
                        finding: finding.clone(),
                        scopes: vec![scope.clone()],
                        since_first_fault_ms,
                    });
                }
            },
            RecordBody::PlaybookBlocker(blocker) if blocker.change == ConditionChange::Raised => {
                *self.blocker_counts.entry(blocker.check.clone()).or_default() += 1;
            }
            RecordBody::RunStarting(run_start) => {
                let playbook = format!("{} on {}", run_start.playbook, run_start.node);
                if run_start.is_only_tested_in_simulation {
                    self.simulation_only_playbooks.insert(playbook.clone());
                }
                self.playbook_by_run.insert(run_start.run_id.clone(), playbook);
                self.step_start_ms_by_run.insert(run_start.run_id.clone(), since_first_fault_ms);
            }
            RecordBody::RunScheduled(_) => self.was_run_announced = true,
            RecordBody::StepOutcome(step_outcome) if !step_outcome.is_log_collection_step() => {
                let StepOutcomeBody { run_id: run, action, outcome_name: outcome, .. } = step_outcome;
                let playbook = self.playbook_by_run.get(run).unwrap_or(action).clone();
                let started_ms = self.step_start_ms_by_run.insert(run.clone(), since_first_fault_ms);
                self.actions.push(RehearsalAction {
                    playbook,
                    action: action.clone(),
                    wording: step_outcome.wording(),
                    outcome: outcome.clone(),
                    started_ms: started_ms.unwrap_or(since_first_fault_ms),
                    since_first_fault_ms,
                });
            }
            RecordBody::ApiserverRouteChange(route) if route.bypasses_vip => {
                self.time_to_vip_bypass_ms.get_or_insert(since_first_fault_ms);
                self.vip_bypass_count += 1;
            }
            _ => {}
        }
    }

    pub(super) fn exit_code(&self) -> CliExit {
        match (self.completed, self.has_passed) {
            (false, _) => CliExit::StateUnknown,
            (true, true) => CliExit::Success,
            (true, false) => CliExit::Failure,
        }
    }

    /// Renders the closing summary. `command_prefix` is the prefix for suggested commands.
    pub(super) fn render(&self, command_prefix: &str) -> Vec<String> {
        let mut rows: Vec<(&str, String)> = vec![("root cause", self.describe_cause())];
        let describe_action = |RehearsalAction { playbook, wording, outcome, started_ms, .. }: &RehearsalAction| {
            let is_unproven = self.simulation_only_playbooks.contains(playbook);
            let unproven = if is_unproven { "; this playbook has been tested only in simulation" } else { "" };
            let ActionWording { verb, past_tense, object } = wording;
            let at = format_seconds(*started_ms);
            match outcome.as_str() {
                "done" => format!("{past_tense} {object} at {at}{unproven}"),
                "unknown" => format!("tried to {verb} {object} at {at} (result unknown){unproven}"),
                other => format!("tried to {verb} {object} at {at} ({other}){unproven}"),
            }
        };
        rows.extend(self.actions.iter().map(|action| ("defib", describe_action(action))));
        if let Some(after_ms) = self.time_to_vip_bypass_ms {
            let after = format_seconds(after_ms);
            rows.push(("defib", format!("sent its own requests directly to an API server from {after}")));
        }
        if self.actions.is_empty() {
            let reason = match self.mode.as_str() {
                "observe" => "took no action because automatic repairs are disabled",
                "ask" if self.was_run_announced => "took no action because the repair was not approved",
                _ => "took no action",
            };
            rows.push(("defib", reason.to_owned()));
        }
        rows.extend(self.outage_row());
        rows.extend(self.availability_rows());
        if let Some(headline) = &self.final_state {
            rows.push((
                "end state",
                format!("{}: {}", headline.health_level.display_name().to_uppercase(), headline.state_description),
            ));
            if headline.health_level != HealthLevel::Healthy {
                rows.push(("defib", headline.current_activity_text.clone()));
            }
        }
        // Preventing a recurrence matters more than a remaining risk.
        if let Some(headline) = &self.final_state
            && (self.prevention_advice.is_none()
                || headline.health_level.urgency_rank() > HealthLevel::Risk.urgency_rank())
            && let Some(step) = headline.next_steps.first()
        {
            rows.push(("next", substitute_cli_invocation(&step.to_string(), command_prefix)));
        }
        if let Some(step) = &self.prevention_advice {
            rows.push(("prevention", substitute_cli_invocation(step, command_prefix)));
        }
        let mut lines = vec![String::new(), "SUMMARY".to_owned()];
        for (label, text) in &rows {
            lines.extend(wrap_words(&format!("  {label:<12}{text}"), 14, TERMINAL_COLUMNS));
        }
        lines.push(String::new());
        lines.extend(wrap_words(&format!("SIMULATION  {}.", self.summary()), 12, TERMINAL_COLUMNS));
        lines
    }

    fn describe_cause(&self) -> String {
        if let Some(explanation) = &self.explanation {
            return describe_overall_cause(explanation, false);
        }
        // A finding without service impact opens no incident and has no root.
        let Some(finding) = self.raised_findings.first() else {
            return match &self.first_monitoring_gap {
                Some(gap) => format!("none found; {gap}"),
                None => "defib detected no problem".to_owned(),
            };
        };
        let nodes: Vec<&str> = match self.nodes_by_finding.get(finding) {
            Some(nodes) => nodes.iter().map(String::as_str).collect(),
            None => Vec::new(),
        };
        cause_text(finding, finding_title(finding, &nodes))
    }

    /// Returns the outages that defib recorded, which also cover failures that the simulated VIP does not show.
    fn outage_row(&self) -> Option<(&'static str, String)> {
        let explanation = self.explanation.as_ref().filter(|explanation| explanation.ongoing_outage().is_none())?;
        let total = HumanDuration(explanation.downtime(explanation.outages.last()?.started_at));
        let count = explanation.outage_count();
        Some((
            "outage",
            if count == 1 {
                format!("{total}, as defib recorded it")
            } else {
                format!("{total} in {count} outages, as defib recorded them")
            },
        ))
    }

    /// Returns the rows for the API's recovery time and total downtime.
    fn availability_rows(&self) -> Vec<(&'static str, String)> {
        if !self.completed {
            return vec![("API", "unknown because the rehearsal was interrupted".to_owned())];
        }
        if !self.api_failed {
            return vec![("API", "reachable through the VIP throughout".to_owned())];
        }
        let mut rows = Vec::new();
        // The recovery time is meaningless if the API already worked at the reference event.
        if self.api_recovery_ms != Some(0) || self.recovery_without_defib_ms != Some(0) {
            let since = if self.recovery_starts_at_fault_end { "the fault was removed" } else { "the first fault" };
            let stayed_up_without_defib =
                self.recovery_without_defib_ms.is_none() && self.downtime_without_defib_ms == 0;
            let with_defib = match self.api_recovery_ms {
                None => "did not recover".to_owned(),
                // The time since the first fault would read as downtime that the fault caused.
                Some(_) if stayed_up_without_defib => "went down during the repair and recovered".to_owned(),
                Some(0) => format!("recovered immediately after {since}"),
                // "Recovered" would read as one outage of this length.
                Some(ms) if self.outage_count > 1 && self.downtime_ms < ms => {
                    format!("the last failed request was {} after {since}", format_seconds(ms))
                }
                Some(ms) => format!("recovered {} after {since}", format_seconds(ms)),
            };
            let without_defib = match (self.recovery_without_defib_ms.map(format_seconds), self.recovery_speedup) {
                (None, _) if stayed_up_without_defib => "; in a run without defib, the API stayed up".to_owned(),
                (None, _) => "; in a run without defib, the API did not recover".to_owned(),
                (Some(baseline), Some(ratio)) if ratio >= MIN_SIGNIFICANT_SPEEDUP => {
                    format!("; in a run without defib, recovery took {baseline} ({ratio:.1} times as long)")
                }
                (Some(baseline), _) if self.api_recovery_ms.map(format_seconds).as_ref() == Some(&baseline) => {
                    " (same as without defib)".to_owned()
                }
                (Some(baseline), _) => format!("; in a run without defib, recovery took {baseline}"),
            };
            rows.push(("API", format!("{with_defib}{without_defib}")));
        }
        // For a single outage measured from its start, the total downtime equals the recovery time.
        if (self.api_recovery_ms, self.recovery_without_defib_ms)
            == (Some(self.downtime_ms), Some(self.downtime_without_defib_ms))
        {
            return rows;
        }
        let baseline = match self.downtime_ms.abs_diff(self.downtime_without_defib_ms) {
            0 => "same as without defib".to_owned(),
            _ => format!("{} without defib", format_seconds(self.downtime_without_defib_ms)),
        };
        rows.push((
            "downtime",
            format!("{} in total, measured at the VIP ({baseline})", format_seconds(self.downtime_ms)),
        ));
        rows
    }

    fn summary(&self) -> String {
        match (self.completed, self.has_passed, self.missed_findings.as_slice()) {
            (false, ..) => "The rehearsal was interrupted, so there is no result".to_owned(),
            (_, true, _)
                if !self.api_failed
                    && self.explanation.as_ref().is_none_or(|explanation| explanation.outage_count() == 0) =>
            {
                "The API stayed up".to_owned()
            }
            (_, true, _) => {
                let activity = match self.actions.len() {
                    0 => "; defib made no repairs".to_owned(),
                    actions => format!("; defib took {}", pluralize(actions, "action")),
                };
                let is_healthy = |headline: &ClusterHeadline| {
                    matches!(headline.health_level, HealthLevel::Healthy | HealthLevel::Risk)
                };
                let caveat = if self.final_state.as_ref().is_none_or(is_healthy) {
                    ""
                } else {
                    ". The cluster is not healthy yet"
                };
                format!("The API recovered{activity}{caveat}")
            }
            (_, false, []) => "The API did NOT recover".to_owned(),
            (_, false, missing) => format!("defib did NOT detect {}", missing.join(", ")),
        }
    }
}

/// The findings that these records leave open.
fn open_findings(records: &[NewRecord]) -> BTreeSet<String> {
    let mut open = BTreeSet::new();
    for record in records {
        let RecordBody::Finding(finding) = &record.body else { continue };
        let name = if finding.node_or_cluster == "cluster" {
            finding.finding.clone()
        } else {
            format!("{} {}", finding.finding, finding.node_or_cluster)
        };
        match finding.change {
            ConditionChange::Raised => drop(open.insert(name)),
            ConditionChange::Cleared => drop(open.remove(&name)),
            ConditionChange::Other(_) => {}
        }
    }
    open
}

/// Returns how long after `recovery_start_offset` the API recovered permanently, and its total downtime. The first is
/// `None` if it never recovered, and zero if it already worked at `recovery_start_offset`.
fn recovery_and_downtime(
    transitions: &[(Duration, bool)],
    run_end: Duration,
    recovery_start_offset: Duration,
) -> (Option<Duration>, Duration) {
    let downtime = outage_durations(transitions, run_end).sum();
    let recovery = match transitions.last() {
        Some((at, true)) => Some(at.saturating_sub(recovery_start_offset)),
        _ => None,
    };
    (recovery, downtime)
}

/// Each transition is a time and whether the API is available from then on.
pub(super) fn outage_durations(transitions: &[(Duration, bool)], run_end: Duration) -> impl Iterator<Item = Duration> {
    let ends = transitions.iter().skip(1).map(|(at, _)| *at).chain([run_end]);
    transitions
        .iter()
        .zip(ends)
        .filter(|((_, is_available), _)| !is_available)
        .map(|((from, _), until)| until.saturating_sub(*from))
}

fn recovery_speedup(with_defib: Duration, baseline: Duration) -> Option<f64> {
    if with_defib.is_zero() { None } else { Some(baseline.as_secs_f64() / with_defib.as_secs_f64()) }
}

#[cfg(test)]
mod tests {
    use defib_engine::time::MonotonicTime;
    use defib_journal::engine_output_to_rows;
    use defib_simulator::scenario;
    use defib_simulator::world::SIMULATION_START_TIME;
    use serde_json::{Value, json};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn record(after_s: u32, kind: &str, body: Value) -> NewRecord {
        engine_output_to_rows::new_daemon_wide_record(
            RecordBody::from_kind_and_json(kind, &body),
            SIMULATION_START_TIME.later_by(crate::daemon::rehearsal::DELAY_BEFORE_FIRST_EVENT + SECOND * after_s),
        )
    }

    fn rehearsal_result(
        end_reason: RehearsalEndReason,
        api_availability_changes: &[(u32, bool)],
        records: Vec<NewRecord>,
    ) -> RehearsalResult {
        let api_availability_changes =
            api_availability_changes.iter().map(|(at, is_available)| (SECOND * *at, *is_available)).collect();
        RehearsalResult {
            end_reason,
            duration: MonotonicTime(600_000).duration_since(MonotonicTime(0)),
            api_availability_changes,
            records,
            final_headline: None,
            prevention_advice: None,
            first_monitoring_gap: None,
        }
    }

    #[test]
    fn recovery_time_starts_at_reference_event() {
        let scenario = scenario::find_scenario("back-off").unwrap();
        let raised = |finding: &str| json!({"finding": finding, "scope": "cluster", "change": "raised"});
        let explanation = json!({"cause": {"finding": "vip-lost", "scope": "cluster"}});
        let records = vec![
            record(1, "finding", raised("etcd-quorum-lost")),
            record(2, "finding", raised("vip-lost")),
            record(3, "incident", json!({"root": "vip-lost", "root_scope": "cluster", "explanation": explanation})),
            record(350, "outcome", json!({"action": "restart-service kubelet on cp1", "outcome": "done"})),
        ];
        let baseline = (vec![(SECOND, false), (SECOND * 445, true)], SECOND * 500);
        let with_defib = rehearsal_result(RehearsalEndReason::Recovered, &[(1, false), (355, true)], records);
        let verdict = RehearsalVerdict::new(&scenario, OperatingMode::Act, &with_defib, &baseline);
        assert!(verdict.has_passed && verdict.exit_code() == CliExit::Success, "{verdict:?}");
        assert_eq!((verdict.api_recovery_ms, verdict.recovery_without_defib_ms), (Some(10_000), Some(100_000)));
        assert_eq!((verdict.recovery_speedup, verdict.downtime_ms, verdict.actions.len()), (Some(10.0), 354_000, 1));
        assert_eq!(verdict.root_causes[0].since_first_fault_ms, 3_000);
        let text = verdict.render("defib").join(" ").split_whitespace().collect::<Vec<_>>().join(" ");
        let cause = format!("cause not identified (symptom: {}) defib restarted", finding_title("vip-lost", &[]));
        assert!(text.contains("(10.0 times as long)") && text.contains(&cause), "{text}");
    }

    #[test]
    fn baseline_without_downtime_is_not_reported_as_unrecovered() {
        let scenario = scenario::find_scenario("kill-etcd").unwrap();
        let result = rehearsal_result(RehearsalEndReason::Recovered, &[(40, false), (44, true)], Vec::new());
        let api_row = |transitions: Vec<(Duration, bool)>| {
            let verdict = RehearsalVerdict::new(&scenario, OperatingMode::Act, &result, &(transitions, SECOND * 500));
            verdict.availability_rows().remove(0).1
        };
        assert_eq!(
            api_row(Vec::new()),
            "went down during the repair and recovered; in a run without defib, the API stayed up"
        );
        assert!(api_row(vec![(SECOND, false)]).ends_with("in a run without defib, the API did not recover"));
    }

    #[test]
    fn several_short_outages_do_not_read_as_one_long_outage() {
        let scenario = scenario::find_scenario("upgrade").unwrap();
        let changes = [(0, false), (15, true), (120, false), (122, true)];
        let result = rehearsal_result(RehearsalEndReason::Recovered, &changes, Vec::new());
        let baseline = (result.api_availability_changes.clone(), result.duration);
        let rows = RehearsalVerdict::new(&scenario, OperatingMode::Act, &result, &baseline).availability_rows();
        assert_eq!(rows[0].1, "the last failed request was 122.0 s after the first fault (same as without defib)");
    }

    #[test]
    fn summary_names_the_recorded_cause_and_not_the_expected_one() {
        let scenario = scenario::find_scenario("overcommit").unwrap();
        let cause = |after_s, finding: &str| {
            let explanation = json!({"cause": {"finding": finding, "scope": "cp1"}});
            record(after_s, "incident", json!({"incident": "I-1", "state": "open", "explanation": explanation}))
        };
        let records = vec![cause(10, "host-starved"), cause(30, "kubelet-down")];
        let result = rehearsal_result(RehearsalEndReason::Recovered, &[], records);
        let verdict = RehearsalVerdict::new(&scenario, OperatingMode::Act, &result, &(Vec::new(), SECOND));
        assert_eq!(verdict.describe_cause(), finding_title("kubelet-down", &["cp1"]));
    }

    #[test]
    fn json_keeps_open_findings_and_legacy_person_key() {
        let row = |finding, scope, change| {
            record(1, "finding", json!({"finding": finding, "scope": scope, "change": change}))
        };
        let records = vec![
            row("apiserver-down", "cp1", "raised"),
            row("apiserver-down", "cp2", "raised"),
            row("vip-lost", "cluster", "raised"),
            row("apiserver-down", "cp2", "cleared"),
        ];
        let result = RehearsalResult {
            prevention_advice: Some("Add memory.".to_owned()),
            ..rehearsal_result(RehearsalEndReason::Recovered, &[], records)
        };
        let verdict = json!(RehearsalVerdict::new(
            &scenario::find_scenario("vip-lost").unwrap(),
            OperatingMode::Act,
            &result,
            &(Vec::new(), SECOND)
        ));
        assert_eq!(verdict["open"], json!(["apiserver-down cp1", "vip-lost"]));
        assert_eq!(verdict["person"], "Add memory.");
    }

    #[test]
    fn missed_finding_or_unrecovered_api_is_a_failure() {
        let scenario = scenario::find_scenario("vip-lost").unwrap();
        let baseline = (Vec::new(), SECOND);
        let missed = RehearsalVerdict::new(
            &scenario,
            OperatingMode::Act,
            &rehearsal_result(RehearsalEndReason::Recovered, &[], Vec::new()),
            &baseline,
        );
        assert!(missed.exit_code() == CliExit::Failure && missed.summary().contains("vip-lost"), "{missed:?}");
        let scenario = scenario::find_scenario("kill-etcd").unwrap();
        let unrecovered = RehearsalVerdict::new(
            &scenario,
            OperatingMode::Act,
            &rehearsal_result(RehearsalEndReason::TimedOut, &[(1, false)], Vec::new()),
            &baseline,
        );
        assert!(
            unrecovered.exit_code() == CliExit::Failure
                && unrecovered.api_recovery_ms.is_none()
                && unrecovered.summary().contains("did NOT recover")
        );
        let interrupted = RehearsalVerdict::new(
            &scenario,
            OperatingMode::Act,
            &rehearsal_result(RehearsalEndReason::Signal("SIGINT"), &[], Vec::new()),
            &baseline,
        );
        assert_eq!(interrupted.exit_code(), CliExit::StateUnknown);
    }
}
