//! What the next process learns from the journal about earlier ones.

use defib_engine::finding::FindingKey;
use defib_engine::ledger::RunEffect;
use defib_engine::record::{IncidentState, JournalRecord, RecordedCommand, RunOutcome, UnresolvedFindings};
use defib_engine::saved::SavedState;

use super::*;

#[test]
fn what_was_written_is_read_again() {
    let folder = folder();
    let opened = open(folder.path());
    assert!(opened.memory.intents.is_empty() && opened.memory.interrupted.is_empty());
    write(&opened.journal, intents(vec![intent("s1", NOW.0)])).unwrap();
    write(&opened.journal, ended("s1")).unwrap();
    drop(opened);

    let opened = open(folder.path());
    assert!(opened.memory.interrupted.is_empty());
    let row = &opened.memory.intents[0];
    assert_eq!((row.outcome, row.detail.as_deref()), (Some(Outcome::Done), Some("ok")));
    assert_eq!(row.ended_at_ms, Some(NOW.0));
}

#[test]
fn a_run_whose_end_was_written_waits_for_nothing_after_a_restart_and_one_without_does() {
    let live = folder();
    let opened = open(live.path());
    let other = IntentRow { run: "run-2".to_owned(), ..intent("s2", NOW.0 - 2_000) };
    write(&opened.journal, intents(vec![intent("s1", NOW.0 - 5_000), other])).unwrap();
    write(&opened.journal, ended("s1")).unwrap();
    write(&opened.journal, ended("s2")).unwrap();
    let end = |cluster: &str, run: &str| {
        let body = json!({"run": run, "state": "failed", "text": "apiserver-down cp1 is not gone"});
        NewRecord { cluster: cluster.to_owned(), body: raw("run", body), ..record(0, NOW.0) }
    };
    write(&opened.journal, records(vec![end("lab", "run-1"), end("home", "run-2")])).unwrap();
    drop(opened);
    let saved = restore::saved(&open(live.path()), None);
    let waits: Vec<_> =
        saved.reservations.iter().map(|one| (one.run.as_str(), one.effect == RunEffect::Ended)).collect();
    assert_eq!(waits, [("run-1", true), ("run-2", false)], "the run of another cluster is another");
}

#[test]
fn a_run_without_an_end_is_told_to_the_next_process_and_to_no_later_one() {
    let live = folder();
    let opened = open(live.path());
    let of = |cluster: &str, kind: &str, run: &str| {
        let body = json!({"run": run, "state": "recovered", "text": "gone"});
        NewRecord { cluster: cluster.to_owned(), body: raw(kind, body), ..record(0, NOW.0) }
    };
    let start = || of("", "start", "");
    let told = |opened: &Opened| {
        opened.memory.unended.iter().map(|(cluster, run)| format!("{cluster}/{run}")).collect::<Vec<_>>().join(" ")
    };
    let begun = [start(), of("lab", "decision", "R-1"), of("home", "decision", "R-1"), of("lab", "decision", "R-2")];
    write(&opened.journal, records(begun.into())).unwrap();
    write(&opened.journal, records(vec![of("lab", "run", "R-1"), record(1, NOW.0)])).unwrap();
    drop(opened);
    let opened = open(live.path());
    assert_eq!(told(&opened), "home/R-1 lab/R-2");
    write(&opened.journal, records(vec![start()])).unwrap();
    drop(opened);
    assert_eq!(told(&open(live.path())), "");
}

#[test]
fn open_incidents_and_what_runs_left_open_are_told_to_the_next_process() {
    let key = |rule: &str, node: &str| defib_engine::diagnosis::find_rule(rule).unwrap().finding_key(&node.to_owned());
    let (down, hung) = (key("apiserver-down", "cp1"), key("etcd-member-hung", "cp2"));
    let incident = |id: &str, state, keys: &[&FindingKey]| JournalRecord::Incident {
        incident: id.to_owned(),
        state,
        root: keys.first().map(|key| (*key).clone()),
        findings: keys.iter().map(|key| (*key).clone()).collect(),
        text: String::new(),
    };
    let left = |playbook: &str, node: &str, key: &FindingKey| JournalRecord::Run {
        run: "R-1".to_owned(),
        state: RunOutcome::Failed,
        text: String::new(),
        unresolved: Some(UnresolvedFindings {
            playbook: playbook.to_owned(),
            node: node.to_owned(),
            findings: [key.clone()].into(),
        }),
    };
    let ack = RecordedCommand::Ack { playbook: "reboot-hung-etcd".to_owned(), node: "cp2".to_owned() };
    let story = [
        incident("I-1", IncidentState::Open, &[&down]),
        incident("I-2", IncidentState::Open, &[&hung]),
        incident("I-1", IncidentState::Recovering, &[&down, &hung]),
        incident("I-2", IncidentState::Closed, &[]),
        left("restart-kubelet", "cp1", &down),
        left("reboot-hung-etcd", "cp2", &hung),
        left("another", "cp2", &hung),
        JournalRecord::Command { operator: "kim".to_owned(), command: ack },
    ];
    let live = folder();
    let opened = open(live.path());
    let row = |record: &JournalRecord| records::row(record, "lab", NOW, None);
    write(&opened.journal, records(story.iter().map(row).collect())).unwrap();
    // Damaged rows, and rows with an unknown finding, are skipped.
    let strange = json!({"incident": "I-3", "root": "gone", "findings": 7});
    let strange = NewRecord { body: raw("incident", strange), ..row(&story[0]) };
    write(&opened.journal, records(vec![strange])).unwrap();
    drop(opened);
    let saved = restore::saved(&open(live.path()), None);
    let open_ones = saved.incidents.get("lab").unwrap();
    assert_eq!(open_ones.iter().map(|one| (one.id.as_str(), one.findings.len())).collect::<Vec<_>>(), [("I-1", 2)]);
    let lefts = |saved: &SavedState| {
        saved.unresolved.get("lab").into_iter().flatten().map(|one| one.playbook.clone()).collect()
    };
    let found: Vec<String> = lefts(&saved);
    assert_eq!(found, ["restart-kubelet"], "an acknowledgement ends the whole escalation on its node");
    // The run's leftovers end with their finding.
    let opened = open(live.path());
    let cleared = JournalRecord::Finding {
        key: down,
        opened: false,
        flapping: false,
        text: String::new(),
        vm_id: None,
        busiest_guest_id: None,
        template_vars: [].into(),
    };
    write(&opened.journal, records(vec![row(&cleared)])).unwrap();
    drop(opened);
    let found: Vec<String> = lefts(&restore::saved(&open(live.path()), None));
    assert!(found.is_empty(), "{found:?}");
}

#[test]
fn a_body_that_names_its_run_by_a_figure_keeps_no_journal_from_opening() {
    let live = folder();
    let opened = open(live.path());
    let strange = ["run", "incident", "announced", "command", "finding", "route"].map(|kind| NewRecord {
        body: raw(
            kind,
            json!({"run": 7, "incident": 8.5, "command": 9, "finding": {}, "change": "cleared", "left": [1]}),
        ),
        ..record(0, NOW.0)
    });
    write(&opened.journal, records(strange.to_vec())).unwrap();
    drop(opened);
    let saved = restore::saved(&open(live.path()), None);
    assert!(saved.incidents.is_empty() && saved.unresolved.is_empty(), "{saved:?}");
}

#[test]
fn a_crash_leaves_an_intent_that_is_unknown_and_spent() {
    let live = folder();
    let opened = open(live.path());
    write(&opened.journal, intents(vec![intent("s1", NOW.0 - 5_000)])).unwrap();
    let copy = crash_copy(live.path());

    let again = open(copy.path());
    assert_eq!(again.memory.interrupted.len(), 1);
    assert_eq!(again.memory.intents, again.memory.interrupted);
    assert_eq!(again.memory.interrupted[0].outcome, Some(Outcome::Unknown));
    assert_eq!(again.memory.interrupted[0].reserved_at_ms, NOW.0 - 5_000);
    assert!(again.memory.interrupted[0].detail.as_deref().unwrap().contains("ended before"));
    // A late outcome does not change a settled intent.
    assert!(matches!(write(&again.journal, ended("s1")), Err(JournalError::NoIntent(step)) if step == "s1"));
    drop(again);
    assert!(open(copy.path()).memory.interrupted.is_empty());
}

#[test]
fn what_was_under_way_is_told_by_the_next_start_however_often_the_journal_was_opened_before() {
    let live = folder();
    let opened = open(live.path());
    let body = raw("decision", json!({"run": "run-1"}));
    let decided = NewRecord { cluster: "lab".to_owned(), body, ..record(0, NOW.0) };
    let batch = WriteBatch { records: vec![decided], ..intents(vec![intent("s1", NOW.0 - 5_000)]) };
    write(&opened.journal, batch).unwrap();
    let copy = crash_copy(live.path());

    let steps = |opened: &Opened| opened.memory.interrupted.iter().map(|one| one.step.clone()).collect::<Vec<_>>();
    assert_eq!(steps(&open(copy.path())), ["s1"]);
    let told = open(copy.path());
    assert_eq!(steps(&told), ["s1"], "the first told nobody");
    write(&told.journal, records(vec![NewRecord { body: raw("start", json!({})), ..record(0, NOW.0) }])).unwrap();
    drop(told);
    assert!(steps(&open(copy.path())).is_empty());
}
