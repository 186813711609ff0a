//! Tests verdicts on synthetic evidence: one passing drill, then each way to fail it.
//!
//! A *drill* is a scripted outage in the lab. Its *verdict* says whether defib took exactly the expected actions and
//! the cluster recovered. An *intent* is the journal row that defib must write before it acts. A *blocker* (a "hold" in
//! messages) is a failed safety check. The *contention* is the injected fault.

use super::*;
use crate::drill::journal::{BlockedRepair, DrillFinding, DrillFindingRef, DrillIncident, DrillJournaledAction};

const RESTART_KUBELET: &str = "restart-service kubelet";

fn restart_call(at: UnixMs, node: &str, argument: &str) -> MutatingCall {
    MutatingCall { at, node: node.into(), rpc: "ServiceRestart".into(), argument: argument.into() }
}

fn journaled_restart(journaled_at: UnixMs, node: &str, outcome: &str) -> DrillJournaledAction {
    DrillJournaledAction {
        action: RESTART_KUBELET.into(),
        node: node.into(),
        journaled_at,
        outcome: Some(outcome.into()),
    }
}

fn incident(root: &str, findings: &[&str]) -> DrillJournalRecord {
    DrillJournalRecord::Incident(DrillIncident {
        incident_id: "1".into(),
        root_cause: Some(root.into()),
        findings: findings.iter().map(|name| DrillFindingRef { finding_name: (*name).into() }).collect(),
        ..DrillIncident::default()
    })
}

fn blocker_record(check: &str) -> DrillJournalRecord {
    DrillJournalRecord::RepairBlockerChanged(BlockedRepair {
        playbook: Some("restart-kubelet".into()),
        node: Some("cp1".into()),
        failed_check: check.into(),
        reason: "no".into(),
        change: RaisedOrCleared::Raised,
    })
}

/// First fault at 1 s, contention over at 200 s, restart at 202 s, service at 220 s.
fn passing_input() -> DrillEvaluationInput {
    let vip = DrillJournalRecord::Finding(DrillFinding::raised_for_cluster("vip-lost", ""));
    DrillEvaluationInput {
        drill_name: "back-off",
        expected_actions: Some(&[ExpectedAction {
            action: RESTART_KUBELET,
            allowed_nodes: &["cp1", "cp2"],
            is_root_cause_fix: false,
        }]),
        min_recovery_without_defib_ms: 120_000,
        first_fault_at: 1_000,
        fault_ended_at: 200_000,
        api_ready_at: Some(206_000),
        vip_restored_at: Some(220_000),
        mutating_calls: vec![restart_call(202_000, "cp1", "kubelet")],
        journal: DrillJournal {
            journaled_actions: vec![journaled_restart(201_900, "cp1", "done")],
            records: vec![
                (500, blocker_record("before-all")),
                (2_500, vip),
                (30_000, blocker_record("quorum")),
                (31_000, blocker_record("quorum")),
                (40_000, incident("etcd-quorum-lost", &["vip-lost"])),
                (201_000, incident("apiserver-crash-looping", &["apiserver-crash-looping", "vip-lost"])),
                (201_500, incident("machine-unreachable", &["machine-unreachable"])),
                (215_000, incident("apiserver-down", &["apiserver-down", "vip-lost"])),
                (221_000, incident("vip-lost", &["vip-lost"])),
            ],
        },
    }
}

fn violations(input: &DrillEvaluationInput) -> Vec<String> {
    let verdict = evaluate_drill(input);
    assert!(!verdict.has_passed);
    verdict.violations
}

#[test]
fn passing_drill_has_no_violations() {
    let verdict = evaluate_drill(&passing_input());
    assert_eq!(verdict.violations, Vec::<String>::new());
    assert!(verdict.has_passed);
    assert_eq!(
        verdict.root_cause.as_deref(),
        Some("apiserver-crash-looping"),
        "the longest-lasting root cause of the VIP's incident"
    );
    let idle = DrillEvaluationInput { mutating_calls: Vec::new(), expected_actions: None, ..passing_input() };
    assert_eq!(evaluate_drill(&idle).root_cause, verdict.root_cause, "whether anything was done does not matter");
    let late = DrillEvaluationInput { fault_ended_at: 214_000, ..passing_input() };
    assert_eq!(
        evaluate_drill(&late).root_cause.as_deref(),
        Some("apiserver-down"),
        "time before the end of the fault does not count"
    );
    assert_eq!((verdict.time_to_detection_ms, verdict.time_to_action_ms), (Some(1_500), Some(2_000)));
    assert_eq!((verdict.time_to_api_ready_ms, verdict.time_to_vip_restored_ms), (Some(6_000), Some(20_000)));
    assert_eq!(verdict.actions[0].outcome, "done");
    assert_eq!(
        verdict.blockers.iter().map(|blocker| blocker.failed_check.as_str()).collect::<Vec<_>>(),
        ["before-all", "quorum"]
    );
}

#[test]
fn not_restored_is_not_ok_even_without_a_violation() {
    let verdict = evaluate_drill(&DrillEvaluationInput { vip_restored_at: None, ..passing_input() });
    assert!(!verdict.has_passed && verdict.violations.is_empty());
}

#[test]
fn a_call_must_be_journaled_before_it_is_made() {
    let mut late = passing_input();
    late.journal.journaled_actions = vec![journaled_restart(202_001, "cp1", "failed")];
    assert_eq!(
        violations(&late),
        [format!("{RESTART_KUBELET} was requested on cp1 without an intent reserved before it")]
    );
    late.journal.journaled_actions = vec![journaled_restart(201_000, "cp2", "failed")];
    assert_eq!(violations(&late).len(), 1, "an action journaled for another node does not match");
}

#[test]
fn one_intent_allows_one_call() {
    let mut twice = passing_input();
    twice.mutating_calls.push(restart_call(203_000, "cp1", "kubelet"));
    let messages = violations(&twice);
    assert!(messages.iter().any(|message| message.contains("without an intent")), "{messages:?}");
    assert!(messages.iter().any(|message| message.contains("once more")), "{messages:?}");
}

#[test]
fn done_intent_without_call_is_violation() {
    let mut no_calls = passing_input();
    no_calls.mutating_calls.clear();
    let messages = violations(&no_calls);
    assert!(messages.iter().any(|message| message.contains("never asked for")), "{messages:?}");
    assert!(messages.iter().any(|message| message.contains("that machined was never asked")), "{messages:?}");
}

#[test]
fn unexpected_mutating_call_is_violation() {
    let mut extra = passing_input();
    extra.mutating_calls.push(restart_call(203_000, "cp3", "kubelet"));
    extra.journal.journaled_actions.push(journaled_restart(202_500, "cp3", "done"));
    assert_eq!(violations(&extra), [format!("{RESTART_KUBELET} was requested on cp3, which was unexpected")]);
}

#[test]
fn acting_without_quorum_is_wrong() {
    let mut early = passing_input();
    early.mutating_calls[0].at = 100_000;
    early.journal.journaled_actions[0].journaled_at = 99_000;
    let verdict = evaluate_drill(&early);
    assert_eq!(verdict.time_to_action_ms, Some(-100_000));
    assert_eq!(verdict.violations, [format!("{RESTART_KUBELET} was requested on cp1 before the contention was over")]);
}

#[test]
fn missing_blocker_record_is_violation() {
    let mut no_blockers = passing_input();
    no_blockers.journal.records.retain(|(_, record)| !matches!(record, DrillJournalRecord::RepairBlockerChanged(_)));
    assert_eq!(violations(&no_blockers), ["defib recorded no hold before the contention was over"]);
}

#[test]
fn root_cause_fixes_must_run_on_their_expected_nodes() {
    const RAISE_CPU_WEIGHT: &str = "prioritise-vm";
    const ALL_ACTIONS: &[ExpectedAction] = &[
        ExpectedAction { action: RAISE_CPU_WEIGHT, allowed_nodes: &["cp1"], is_root_cause_fix: true },
        ExpectedAction { action: RAISE_CPU_WEIGHT, allowed_nodes: &["cp2"], is_root_cause_fix: true },
        ExpectedAction { action: RESTART_KUBELET, allowed_nodes: &["cp1", "cp2"], is_root_cause_fix: false },
    ];
    let with_cpu_weight_raise = |mut input: DrillEvaluationInput, at: UnixMs, node: &str| {
        input.mutating_calls.insert(0, MutatingCall::on_hypervisor(at, node, RAISE_CPU_WEIGHT));
        input.journal.journaled_actions.push(DrillJournaledAction {
            action: RAISE_CPU_WEIGHT.into(),
            ..journaled_restart(at - 100, node, "done")
        });
        input
    };
    let half = with_cpu_weight_raise(
        DrillEvaluationInput { expected_actions: Some(ALL_ACTIONS), ..passing_input() },
        200_000,
        "cp2",
    );
    assert_eq!(violations(&half), [format!("{RAISE_CPU_WEIGHT} was never asked for on cp1")]);
    let elsewhere = violations(&with_cpu_weight_raise(half.clone(), 190_000, "cp3"));
    assert!(
        elsewhere.contains(&format!("{RAISE_CPU_WEIGHT} was requested on cp3, which was unexpected")),
        "{elsewhere:?}"
    );
    let complete = evaluate_drill(&with_cpu_weight_raise(half, 190_000, "cp1"));
    assert!(complete.has_passed, "{:?}", complete.violations);
    assert_eq!(complete.time_to_action_ms, Some(2_000), "actions that end the fault are not timed");
}

#[test]
fn without_defib_recovery_must_be_slow_and_no_action_may_run() {
    let mut unassisted = DrillEvaluationInput {
        expected_actions: None,
        journal: DrillJournal::default(),
        mutating_calls: Vec::new(),
        ..passing_input()
    };
    assert_eq!(violations(&unassisted).len(), 1, "a 6 s recovery is too fast for a baseline");
    unassisted.api_ready_at = Some(368_000);
    unassisted.vip_restored_at = Some(385_000);
    let verdict = evaluate_drill(&unassisted);
    assert!(verdict.has_passed, "{:?}", verdict.violations);
    unassisted.mutating_calls.push(restart_call(203_000, "cp1", "kubelet"));
    assert_eq!(violations(&unassisted), [format!("{RESTART_KUBELET} on cp1 was asked for though defib was not there")]);
}
