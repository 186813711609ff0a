//! Tests the state that the next process recovers from the journal.
//!
//! A *run* is one execution of a playbook. A step's *intent* is the row that defib writes before it starts the step;
//! the row also *reserves* a slot in the rate limits. *Escalation* is trying the next playbook after a failed run.

use defib_engine::finding::FindingKey;
use defib_engine::interface::record::{
    FindingsLeftOpenByPlaybook, IncidentCloseReason, IncidentState, JournalRecord, RecordedCommand, RunOutcome,
};
use defib_engine::interface::saved_state::SavedState;
use defib_engine::safety::action_ledger::RepairStatus;

use super::*;

#[test]
fn intents_survive_reopening() {
    let dir = temp_journal_dir();
    let opened = open_journal(dir.path());
    assert!(opened.startup_state.intents.is_empty() && opened.startup_state.interrupted_step_intents.is_empty());
    write_batch(&opened.journal, step_intent_batch(vec![step_intent_row("s1", NOW.0)])).unwrap();
    write_batch(&opened.journal, step_outcome_batch("s1")).unwrap();
    drop(opened);

    let opened = open_journal(dir.path());
    assert!(opened.startup_state.interrupted_step_intents.is_empty());
    let row = &opened.startup_state.intents[0];
    assert_eq!((row.outcome, row.outcome_detail.as_deref()), (Some(StepIntentOutcome::Done), Some("ok")));
    assert_eq!(row.ended_at_ms, Some(NOW.0));
}

#[test]
fn restored_run_has_ended_only_if_it_has_an_end_record() {
    let journal_dir = temp_journal_dir();
    let opened = open_journal(journal_dir.path());
    let second_intent = StepIntentRow { run_id: "run-2".to_owned(), ..step_intent_row("s2", NOW.0 - 2_000) };
    write_batch(&opened.journal, step_intent_batch(vec![step_intent_row("s1", NOW.0 - 5_000), second_intent])).unwrap();
    write_batch(&opened.journal, step_outcome_batch("s1")).unwrap();
    write_batch(&opened.journal, step_outcome_batch("s2")).unwrap();
    let end_record = |cluster: &str, run: &str| {
        let body = json!({"run": run, "state": "failed", "text": "apiserver-down cp1 is not gone"});
        NewRecord { cluster: cluster.to_owned(), body: raw_body(RUN_END_KIND, body), ..test_record(0, NOW.0) }
    };
    write_batch(&opened.journal, record_batch(vec![end_record("lab", "run-1"), end_record("home", "run-2")])).unwrap();
    drop(opened);
    let saved = restore::load_saved_state(&open_journal(journal_dir.path()), None);
    let run_ended: Vec<_> = saved
        .rate_limit_reservations
        .iter()
        .map(|reservation| (reservation.run_id.as_str(), reservation.repair_status == RepairStatus::FixedOrNotApplied))
        .collect();
    assert_eq!(run_ended, [("run-1", true), ("run-2", false)], "run IDs should be scoped to their cluster");
}

#[test]
fn unfinished_run_is_reported_to_next_process_only() {
    let journal_dir = temp_journal_dir();
    let opened = open_journal(journal_dir.path());
    let run_record = |cluster: &str, kind: &str, run: &str| {
        let body = json!({"run": run, "state": "recovered", "text": "gone"});
        NewRecord { cluster: cluster.to_owned(), body: raw_body(kind, body), ..test_record(0, NOW.0) }
    };
    let process_start = || run_record("", PROCESS_START_KIND, "");
    let unfinished_runs = |opened: &OpenedJournal| {
        opened
            .startup_state
            .unfinished_runs
            .iter()
            .map(|(cluster, run)| format!("{cluster}/{run}"))
            .collect::<Vec<_>>()
            .join(" ")
    };
    let started_runs = [
        process_start(),
        run_record("lab", RUN_STARTING_KIND, "R-1"),
        run_record("home", RUN_STARTING_KIND, "R-1"),
        run_record("lab", RUN_STARTING_KIND, "R-2"),
    ];
    write_batch(&opened.journal, record_batch(started_runs.into())).unwrap();
    write_batch(&opened.journal, record_batch(vec![run_record("lab", RUN_END_KIND, "R-1"), test_record(1, NOW.0)]))
        .unwrap();
    drop(opened);
    let opened = open_journal(journal_dir.path());
    assert_eq!(unfinished_runs(&opened), "home/R-1 lab/R-2");
    write_batch(&opened.journal, record_batch(vec![process_start()])).unwrap();
    drop(opened);
    assert_eq!(unfinished_runs(&open_journal(journal_dir.path())), "");
}

#[test]
fn incident_row_keeps_the_close_reason() {
    use IncidentCloseReason::{MergedInto, Resolved, Unmonitored};
    for reason in [Resolved, Unmonitored, MergedInto("I-2".to_owned())] {
        let record = JournalRecord::IncidentChanged {
            incident_id: "I-1".to_owned(),
            state: IncidentState::Closed,
            root_cause: None,
            open_findings: Vec::new(),
            close_reason: Some(reason.clone()),
            explanation: None,
            text: String::new(),
        };
        let row = engine_output_to_rows::to_row(&record, "lab", NOW, None);
        let crate::RecordBody::Incident(body) = row.body else { panic!("not an incident row") };
        assert_eq!(body.close_reason(), Some(reason));
    }
}

#[test]
fn restores_open_incidents_and_unresolved_runs() {
    let key = |rule: &str, node: &str| defib_engine::diagnosis::find_rule(rule).unwrap().finding_key(&node.to_owned());
    let apiserver_down = key("apiserver-down", "cp1");
    let etcd_hung = key("etcd-member-hung", "cp2");
    let incident = |id: &str, state, keys: &[&FindingKey]| JournalRecord::IncidentChanged {
        incident_id: id.to_owned(),
        state,
        root_cause: keys.first().map(|key| (*key).clone()),
        open_findings: keys.iter().map(|key| (*key).clone()).collect(),
        close_reason: None,
        explanation: None,
        text: String::new(),
    };
    let failed_run = |playbook: &str, node: &str, key: &FindingKey| JournalRecord::RunEnded {
        run_id: "R-1".to_owned(),
        outcome: RunOutcome::Failed,
        text: String::new(),
        unresolved_findings: Some(FindingsLeftOpenByPlaybook {
            playbook: playbook.to_owned(),
            node: node.to_owned(),
            findings: [key.clone()].into(),
        }),
    };
    let ack = RecordedCommand::Ack { playbook: "reboot-hung-etcd".to_owned(), node: "cp2".to_owned() };
    let history = [
        incident("I-1", IncidentState::Open, &[&apiserver_down]),
        incident("I-2", IncidentState::Open, &[&etcd_hung]),
        incident("I-1", IncidentState::Recovering, &[&apiserver_down, &etcd_hung]),
        incident("I-2", IncidentState::Closed, &[]),
        failed_run("restart-kubelet", "cp1", &apiserver_down),
        failed_run("reboot-hung-etcd", "cp2", &etcd_hung),
        failed_run("another", "cp2", &etcd_hung),
        JournalRecord::OperatorCommand { operator: "kim".to_owned(), command: ack },
    ];
    let journal_dir = temp_journal_dir();
    let opened = open_journal(journal_dir.path());
    let row = |record: &JournalRecord| engine_output_to_rows::to_row(record, "lab", NOW, None);
    write_batch(&opened.journal, record_batch(history.iter().map(row).collect())).unwrap();
    // Malformed rows and rows with an unknown finding are skipped.
    let malformed = json!({"incident": "I-3", "root": "gone", "findings": 7});
    let malformed = NewRecord { body: raw_body("incident", malformed), ..row(&history[0]) };
    write_batch(&opened.journal, record_batch(vec![malformed])).unwrap();
    drop(opened);
    let saved = restore::load_saved_state(&open_journal(journal_dir.path()), None);
    let open_incidents = saved.open_incidents.get("lab").unwrap();
    let finding_counts: Vec<_> = open_incidents.iter().map(|open| (open.id.as_str(), open.findings.len())).collect();
    assert_eq!(finding_counts, [("I-1", 2)]);
    let unresolved_playbooks = |saved: &SavedState| {
        saved.findings_unresolved_by_runs.get("lab").into_iter().flatten().map(|run| run.playbook.clone()).collect()
    };
    let found: Vec<String> = unresolved_playbooks(&saved);
    assert_eq!(found, ["restart-kubelet"], "an acknowledgement ends the whole escalation on its node");
    // The unresolved run is dropped when its finding clears.
    let opened = open_journal(journal_dir.path());
    let cleared = JournalRecord::FindingChanged {
        key: apiserver_down,
        is_open: false,
        is_flapping: false,
        evidence: String::new(),
        vm_id: None,
        busiest_guest_id: None,
        placeholder_values: [].into(),
    };
    write_batch(&opened.journal, record_batch(vec![row(&cleared)])).unwrap();
    drop(opened);
    let found: Vec<String> = unresolved_playbooks(&restore::load_saved_state(&open_journal(journal_dir.path()), None));
    assert!(found.is_empty(), "{found:?}");
}

#[test]
fn restore_ignores_fields_of_the_wrong_type() {
    let journal_dir = temp_journal_dir();
    let opened = open_journal(journal_dir.path());
    let kinds = [RUN_END_KIND, "incident", RUN_SCHEDULED_KIND, "command", "finding", "route"];
    let malformed = kinds.map(|kind| NewRecord {
        body: raw_body(
            kind,
            json!({"run": 7, "incident": 8.5, "command": 9, "finding": {}, "change": "cleared", "left": [1]}),
        ),
        ..test_record(0, NOW.0)
    });
    write_batch(&opened.journal, record_batch(malformed.to_vec())).unwrap();
    drop(opened);
    let saved = restore::load_saved_state(&open_journal(journal_dir.path()), None);
    assert!(saved.open_incidents.is_empty() && saved.findings_unresolved_by_runs.is_empty(), "{saved:?}");
}

#[test]
fn crash_leaves_step_outcome_unknown() {
    let journal_dir = temp_journal_dir();
    let opened = open_journal(journal_dir.path());
    write_batch(&opened.journal, step_intent_batch(vec![step_intent_row("s1", NOW.0 - 5_000)])).unwrap();
    let copy = copy_as_after_crash(journal_dir.path());

    let reopened = open_journal(copy.path());
    assert_eq!(reopened.startup_state.interrupted_step_intents.len(), 1);
    assert_eq!(reopened.startup_state.intents, reopened.startup_state.interrupted_step_intents);
    assert_eq!(reopened.startup_state.interrupted_step_intents[0].outcome, Some(StepIntentOutcome::Unknown));
    assert_eq!(reopened.startup_state.interrupted_step_intents[0].reserved_at_ms, NOW.0 - 5_000);
    assert!(
        reopened.startup_state.interrupted_step_intents[0].outcome_detail.as_deref().unwrap().contains("ended before")
    );
    // A late outcome does not change an intent that was already closed.
    assert!(
        matches!(write_batch(&reopened.journal, step_outcome_batch("s1")), Err(JournalError::StepNotInProgress(step)) if step == "s1")
    );
    drop(reopened);
    assert!(open_journal(copy.path()).startup_state.interrupted_step_intents.is_empty());
}

#[test]
fn interrupted_steps_are_reported_until_next_start_record() {
    let journal_dir = temp_journal_dir();
    let opened = open_journal(journal_dir.path());
    let body = raw_body(RUN_STARTING_KIND, json!({"run": "run-1"}));
    let run_starting = NewRecord { cluster: "lab".to_owned(), body, ..test_record(0, NOW.0) };
    let batch =
        WriteBatch { records: vec![run_starting], ..step_intent_batch(vec![step_intent_row("s1", NOW.0 - 5_000)]) };
    write_batch(&opened.journal, batch).unwrap();
    let copy = copy_as_after_crash(journal_dir.path());

    let steps = |opened: &OpenedJournal| {
        opened.startup_state.interrupted_step_intents.iter().map(|row| row.step_id.clone()).collect::<Vec<_>>()
    };
    assert_eq!(steps(&open_journal(copy.path())), ["s1"]);
    let reopened = open_journal(copy.path());
    assert_eq!(steps(&reopened), ["s1"], "the previous open wrote no start record");
    write_batch(
        &reopened.journal,
        record_batch(vec![NewRecord { body: raw_body(PROCESS_START_KIND, json!({})), ..test_record(0, NOW.0) }]),
    )
    .unwrap();
    drop(reopened);
    assert!(steps(&open_journal(copy.path())).is_empty());
}
