//! Evaluates a drill (a scripted outage in the lab): compares what happened with what was expected.
//!
//! Pure: evidence in, verdict out. Actions come from the call logs of the simulated machineds, never from defib; the
//! journal only has to agree with them. Availability is what the lab's own probes observed. Does not gather the
//! evidence.
//!
//! machined serves a node's Talos API. The *journal* is defib's database, and an *intent* is its row for an action,
//! written before the action runs. A *blocker* is a failed safety check. The *API fallback* is defib's local proxy to a
//! working API server.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::clock::UnixMs;
use super::journal::{DrillIncident, DrillJournal, DrillJournalRecord, RaisedOrCleared};
use super::oom_outage::OomDrillVerdict;

/// The finding that identifies the drill's incident.
pub(super) const VIP_LOST_FINDING: &str = "vip-lost";
/// The maximum number of distinct blockers in a verdict; a drill has about ten.
const MAX_BLOCKERS: usize = 100;

/// A mutating call, from any caller, that a machined or the hypervisor served.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MutatingCall {
    pub(super) at: UnixMs,
    pub(super) node: String,
    /// Such as `ServiceRestart`.
    pub(super) rpc: String,
    /// Such as `kubelet`.
    pub(super) argument: String,
}

impl MutatingCall {
    /// Creates a call for a hypervisor action on a VM; `action` is named as in defib's journal.
    pub(super) fn on_hypervisor(at: UnixMs, node: &str, action: &str) -> Self {
        Self { at, node: node.to_owned(), rpc: action.to_owned(), argument: String::new() }
    }

    /// Returns the call's name as defib's journal writes it.
    fn action(&self) -> String {
        let verb = match self.rpc.as_str() {
            "ServiceRestart" => "restart-service",
            "ServiceStart" => "start-service",
            "ServiceStop" => "stop-service",
            rpc => rpc,
        };
        format!("{verb} {}", self.argument).trim_end().to_owned()
    }
}

/// An action that a drill expects exactly once.
#[derive(Clone, Copy, Debug)]
pub(super) struct ExpectedAction {
    /// The action as the journal names it.
    pub(super) action: &'static str,
    /// The action must run on one of these nodes.
    pub(super) allowed_nodes: &'static [&'static str],
    /// Whether this action ends the fault. All other actions may only follow that.
    pub(super) is_root_cause_fix: bool,
}

impl ExpectedAction {
    fn matches(&self, call: &MutatingCall) -> bool {
        call.action() == self.action && self.allowed_nodes.contains(&call.node.as_str())
    }
}

/// The input of an evaluation.
#[derive(Clone, Debug)]
pub(super) struct DrillEvaluationInput {
    pub(super) drill_name: &'static str,
    /// Exactly what defib should do. `None` if defib did not run, and no action is allowed.
    pub(super) expected_actions: Option<&'static [ExpectedAction]>,
    /// Without defib, an API server must take at least this long to be ready; otherwise the drill proves nothing.
    pub(super) min_recovery_without_defib_ms: u64,
    /// When the first fault was injected.
    pub(super) first_fault_at: UnixMs,
    pub(super) fault_ended_at: UnixMs,
    /// When an API server first was ready after that, if it was.
    pub(super) api_ready_at: Option<UnixMs>,
    /// When the VIP served again, if it did within the deadline.
    pub(super) vip_restored_at: Option<UnixMs>,
    /// The mutating calls since defib started, in chronological order.
    pub(super) mutating_calls: Vec<MutatingCall>,
    /// defib's journal; empty if defib did not run.
    pub(super) journal: DrillJournal,
}

impl DrillEvaluationInput {
    pub(super) fn was_defib_running(&self) -> bool {
        self.expected_actions.is_some()
    }
}

/// The verdict; its fields are the drill's JSON. Times in milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrillVerdict {
    /// The drill's name.
    #[serde(rename = "drill")]
    pub drill_name: String,
    /// Service was restored as the drill expects.
    #[serde(rename = "ok")]
    pub has_passed: bool,
    /// The root cause of the incident that contained `vip-lost`, for most of the time from the end of the fault
    /// until service was restored: findings take a moment to close, and a repair removes causes. In `host-starved`,
    /// the root cause during the starvation.
    #[serde(rename = "root")]
    pub root_cause: Option<String>,
    /// From the first fault to the first finding raised.
    #[serde(rename = "detected_ms")]
    pub time_to_detection_ms: Option<u64>,
    /// From the end of the fault to the first mutating call; negative if that was too early.
    #[serde(rename = "acted_ms")]
    pub time_to_action_ms: Option<i64>,
    /// From the end of the fault to the first API server ready.
    #[serde(rename = "api_ready_ms")]
    pub time_to_api_ready_ms: Option<u64>,
    /// From the end of the fault to the start of the VIP's sustained successful responses.
    #[serde(rename = "restored_ms")]
    pub time_to_vip_restored_ms: Option<u64>,
    /// From the end of the fault to the earliest end of a kubelet's back-off. Without a repair, no API server
    /// starts before then. Only the drill `back-off` has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "back_off_left_ms")]
    pub remaining_kubelet_back_off_ms: Option<u64>,
    /// What was done, from the call logs.
    pub actions: Vec<PerformedAction>,
    /// The distinct safety checks that blocked a repair, in the order in which they first failed.
    #[serde(rename = "holds")]
    pub blockers: Vec<FailedSafetyCheckSummary>,
    /// What a client of the API fallback observed, if the drill has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "client")]
    pub api_fallback_client_stats: Option<FallbackClientVerdict>,
    /// The extra results of an out-of-memory drill. Its fault ends when the memory limit is raised.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "memory")]
    pub oom_drill_verdict: Option<OomDrillVerdict>,
    /// The violated expectations, as sentences.
    pub violations: Vec<String>,
}

/// The statistics of the lab's own client, which connects through defib's API fallback. Times in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FallbackClientVerdict {
    /// Requests sent since the first fault, each over its own connection.
    #[serde(rename = "asked")]
    pub request_count: u64,
    /// Requests that failed.
    #[serde(rename = "failed")]
    pub failed_request_count: u64,
    /// From the finding `vip-lost` to the last failed request; `None` if none failed after the finding.
    #[serde(rename = "last_failure_ms")]
    pub detection_to_last_failure_ms: Option<u64>,
    /// Connections kept open from before the fault until after the end, with one request per second.
    #[serde(rename = "held")]
    pub persistent_connection_count: u64,
    /// How many of those connections broke.
    #[serde(rename = "broken")]
    pub broken_connection_count: u64,
    /// From the finding to the route's record in the journal.
    #[serde(rename = "routed_ms")]
    pub time_to_reroute_ms: Option<u64>,
    /// From the VIP's return to the record that the route reverted.
    #[serde(rename = "reverted_ms")]
    pub time_to_route_revert_ms: Option<u64>,
}

/// An action that was performed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PerformedAction {
    /// Such as `restart-service kubelet`.
    pub action: String,
    pub node: String,
    /// The outcome in defib's journal; `open` when it has none, `not recorded` when the journal does not know the call.
    pub outcome: String,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FailedSafetyCheckSummary {
    /// The check that failed.
    #[serde(rename = "check")]
    pub failed_check: String,
    /// The node, if the blocker concerns one.
    pub node: Option<String>,
    /// The blocked playbook.
    pub playbook: Option<String>,
    /// The reason as first reported, as a sentence.
    pub text: String,
}

pub(super) fn evaluate_drill(input: &DrillEvaluationInput) -> DrillVerdict {
    let mut violations = Vec::new();
    let actions = match_calls_to_intents(input, &mut violations);
    match input.expected_actions {
        Some(expected) => check_expected_actions(input, expected, &mut violations),
        None if input.mutating_calls.is_empty() => {}
        None => violations
            .push(format!("{} was asked for though defib was not there", describe_calls(&input.mutating_calls))),
    }
    let since_fault_end = |at: Option<UnixMs>| at.map(|at| at.saturating_sub(input.fault_ended_at));
    let time_to_api_ready_ms = since_fault_end(input.api_ready_at);
    let is_root_cause_fix_call = |call: &MutatingCall| {
        input.expected_actions.iter().copied().flatten().any(|action| action.is_root_cause_fix && action.matches(call))
    };
    let first_call = input.mutating_calls.iter().find(|call| !is_root_cause_fix_call(call));
    if !input.was_defib_running() && time_to_api_ready_ms.is_some_and(|ms| ms < input.min_recovery_without_defib_ms) {
        violations.push(format!(
            "without defib, an API server was ready after {} s: the back-off was too short, at least {} s were \
             expected",
            time_to_api_ready_ms.unwrap_or_default() / 1000,
            input.min_recovery_without_defib_ms / 1000,
        ));
    }
    DrillVerdict {
        drill_name: input.drill_name.to_owned(),
        has_passed: violations.is_empty() && input.api_ready_at.is_some() && input.vip_restored_at.is_some(),
        root_cause: longest_reported_root_cause(
            &input.journal,
            has_vip_lost_finding,
            input.fault_ended_at,
            input.vip_restored_at.unwrap_or(UnixMs::MAX),
        ),
        time_to_detection_ms: first_finding_raised_at(&input.journal, input.first_fault_at)
            .map(|at| at - input.first_fault_at),
        time_to_action_ms: first_call.map(|call| call.at.cast_signed() - input.fault_ended_at.cast_signed()),
        time_to_api_ready_ms,
        time_to_vip_restored_ms: since_fault_end(input.vip_restored_at),
        actions,
        blockers: distinct_blockers(&input.journal),
        api_fallback_client_stats: None,
        oom_drill_verdict: None,
        remaining_kubelet_back_off_ms: None,
        violations,
    }
}

/// Each call needs its own earlier journal row (an intent), and each intent marked as done needs a call.
fn match_calls_to_intents(input: &DrillEvaluationInput, violations: &mut Vec<String>) -> Vec<PerformedAction> {
    let mut unmatched: Vec<_> = input.journal.journaled_actions.iter().collect();
    let mut actions = Vec::new();
    for call in &input.mutating_calls {
        let action = call.action();
        let matching = |intent: &&super::journal::DrillJournaledAction| {
            intent.action == action
                && intent.node == call.node
                && intent.journaled_at <= call.at
                // A `withdrawn` action was journaled but never sent.
                && intent.outcome.as_deref() != Some("withdrawn")
        };
        let outcome = match unmatched.iter().position(matching) {
            Some(index) => unmatched.remove(index).outcome.clone().unwrap_or_else(|| "open".to_owned()),
            None => {
                if input.was_defib_running() {
                    violations
                        .push(format!("{action} was requested on {} without an intent reserved before it", call.node));
                }
                "not recorded".to_owned()
            }
        };
        actions.push(PerformedAction { action, node: call.node.clone(), outcome });
    }
    for intent in unmatched.iter().filter(|intent| intent.outcome.as_deref() == Some("done")) {
        violations.push(format!(
            "the journal has {} on {} as done, but that machined was never asked",
            intent.action, intent.node
        ));
    }
    actions
}

fn check_expected_actions(input: &DrillEvaluationInput, expected: &[ExpectedAction], violations: &mut Vec<String>) {
    let mut unmatched: Vec<&MutatingCall> = input.mutating_calls.iter().collect();
    for action in expected {
        match unmatched.iter().position(|call| action.matches(call)) {
            Some(index) => drop(unmatched.remove(index)),
            None => violations.push(format!(
                "{} was never asked for on {}",
                action.action,
                action.allowed_nodes.join(" or ")
            )),
        }
    }
    for call in unmatched {
        let suffix = if expected.iter().any(|action| action.matches(call)) { " once more" } else { "" };
        violations.push(format!("{} was requested on {}{suffix}, which was unexpected", call.action(), call.node));
    }
    let must_wait_for_fault_end =
        |call: &&MutatingCall| !expected.iter().any(|action| action.is_root_cause_fix && action.matches(call));
    for call in
        input.mutating_calls.iter().filter(must_wait_for_fault_end).filter(|call| call.at < input.fault_ended_at)
    {
        violations.push(format!("{} was requested on {} before the contention was over", call.action(), call.node));
    }
    // Actions that may only follow the end of the fault must have been blocked until then.
    if expected.iter().all(|action| action.is_root_cause_fix) {
        return;
    }
    let is_blocker_before_fault_end = |(at, record): &(UnixMs, DrillJournalRecord)| {
        *at < input.fault_ended_at
            && matches!(record, DrillJournalRecord::RepairBlockerChanged(blocker)
                if blocker.change == RaisedOrCleared::Raised)
    };
    if !input.journal.records.iter().any(is_blocker_before_fault_end) {
        // `hold` is the journal's record kind for a blocker. The contention is the injected fault.
        violations.push("defib recorded no hold before the contention was over".to_owned());
    }
}

pub(super) fn has_vip_lost_finding(incident: &DrillIncident) -> bool {
    incident.findings.iter().any(|finding| finding.finding_name == VIP_LOST_FINDING)
}

/// When the first finding was raised.
fn first_finding_raised_at(journal: &DrillJournal, from: UnixMs) -> Option<UnixMs> {
    let raised = |record: &DrillJournalRecord| match record {
        DrillJournalRecord::Finding(finding) => finding.change == RaisedOrCleared::Raised,
        _ => false,
    };
    journal.records.iter().find(|(at, record)| *at >= from && raised(record)).map(|(at, _)| *at)
}

/// Returns the root cause that the selected incident had for most of this period, or the last one
/// if none falls into it. A root cause that was named earlier counts from the start of the period.
pub(super) fn longest_reported_root_cause(
    journal: &DrillJournal,
    is_selected: impl Fn(&DrillIncident) -> bool,
    from: UnixMs,
    until: UnixMs,
) -> Option<String> {
    let root_of = |record: &DrillJournalRecord| match record {
        DrillJournalRecord::Incident(incident) if is_selected(incident) => incident.root_cause.clone(),
        _ => None,
    };
    let roots = journal.records.iter().filter(|(at, _)| *at < until);
    let roots: Vec<(UnixMs, String)> = roots.filter_map(|(at, record)| Some((*at, root_of(record)?))).collect();
    let ends = roots.iter().skip(1).map(|(at, _)| *at).chain([until]);
    let mut durations: BTreeMap<&str, u64> = BTreeMap::new();
    for ((at, root), end) in roots.iter().zip(ends) {
        *durations.entry(root).or_default() += end.saturating_sub(from.max(*at));
    }
    let longest = durations.into_iter().filter(|(_, ms)| *ms > 0).max_by_key(|(_, ms)| *ms);
    longest.map(|(root, _)| root.to_owned()).or_else(|| roots.last().map(|(_, root)| root.clone()))
}

pub(super) fn distinct_blockers(journal: &DrillJournal) -> Vec<FailedSafetyCheckSummary> {
    let mut blockers: Vec<FailedSafetyCheckSummary> = Vec::new();
    for (_, record) in &journal.records {
        let DrillJournalRecord::RepairBlockerChanged(blocker) = record else { continue };
        let is_same = |summary: &FailedSafetyCheckSummary| {
            (&summary.failed_check, &summary.node, &summary.playbook)
                == (&blocker.failed_check, &blocker.node, &blocker.playbook)
        };
        if blocker.change == RaisedOrCleared::Raised && blockers.len() < MAX_BLOCKERS && !blockers.iter().any(is_same) {
            blockers.push(FailedSafetyCheckSummary {
                failed_check: blocker.failed_check.clone(),
                node: blocker.node.clone(),
                playbook: blocker.playbook.clone(),
                text: blocker.reason.clone(),
            });
        }
    }
    blockers
}

fn describe_calls(calls: &[MutatingCall]) -> String {
    let descriptions = calls.iter().map(|call| format!("{} on {}", call.action(), call.node));
    descriptions.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests;
