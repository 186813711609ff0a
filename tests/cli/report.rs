//! The report of an incident, from the journals of whole outages: what a stranger reads first, that every sentence
//! rests on rows that are there, and what is said of a journal that has no such incident.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;

use defib::journal::{Journal, NewRecord, RecordBody, WriteBatch};
use defib_engine::time::UnixMs;
use serde_json::{Value, json};

use super::{DEFIB, said};

/// The journal of a rehearsal in a new folder.
fn rehearsed(folder: &Path, arguments: &[&str]) -> PathBuf {
    let journal = folder.join(arguments.join(""));
    let mut command = Command::new(DEFIB);
    command.arg("rehearse").args(arguments).args(["--speed", "max", "--journal"]).arg(&journal);
    let (code, told, complained) = said(command.stdin(Stdio::null()).output().unwrap());
    assert!(code == 0 && told.contains(" report\n"), "{code}: {told}{complained}");
    journal
}

/// Runs there, so that no command names a configuration.
fn defib(journal: &Path, arguments: &[&str]) -> (i32, String, String) {
    said(Command::new(DEFIB).args(arguments).current_dir(journal).stdin(Stdio::null()).output().unwrap())
}

fn json(journal: &Path, arguments: &[&str]) -> Value {
    let (code, told, complained) = defib(journal, &[arguments, &["--output", "json"]].concat());
    assert_eq!(code, 0, "{complained}");
    serde_json::from_str(&told).unwrap()
}

#[test]
fn an_outage_is_understood_by_who_was_not_there() {
    let folder = tempfile::tempdir().unwrap();
    let starved = [
        "# I-1 of model on 2026-02-17: outage",
        "- Outage of 11 seconds",
        "\"No API server serves: etcd has no quorum\"",
        "- Cause: the hypervisor gives cp1 too little CPU time (also cp2, cp3).",
        "- defib ran prioritise-control-plane on cp1, cp2, cp3; reset-frozen-vm on cp3, and each worked.",
        "- All of it was over by 00:14:",
    ];
    let waiting = [
        "# I-1 of model on 2026-02-17: outage",
        "- Outage of 5 minutes 57 seconds",
        "\"The API cannot be reached at 192.0.2.100:6443: etcd has no quorum\"",
        "- Cause: cp3 does not answer on any port.",
        "- defib ran restart-kubelet on cp2, and it worked.",
        "- Not well yet when the journal ends, at 00:17:15 UTC. People can use the cluster.",
    ];
    for (story, summary) in [("incident-a", starved), ("back-off", waiting)] {
        let journal = rehearsed(folder.path(), &[story]);
        let (code, told, complained) = defib(&journal, &["report", "I-1"]);
        assert_eq!((code, complained.as_str()), (0, ""));
        let first = told.split("\n## ").next().unwrap().split_whitespace().collect::<Vec<_>>().join(" ");
        for words in summary {
            assert!(first.contains(words), "{words}: {told}");
        }
        let (code, told, _) = defib(&journal, &["evidence", "I-1"]);
        assert!(code == 0 && told.starts_with("MODEL: ") && told.contains("NEXT  defib replay "), "{told}");
    }
}

#[test]
fn a_slow_disk_is_the_cause_and_its_failed_requests_are_not_denied() {
    let folder = tempfile::tempdir().unwrap();
    let journal = rehearsed(folder.path(), &["slow-disk"]);
    let told = defib(&journal, &["report"]).1.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(told.contains("- Cause: the disk of etcd on cp1 is slow."), "{told}");
    assert!(told.contains("requests failed again and again") && !told.contains("all the time"), "{told}");
}

#[test]
fn every_sentence_rests_on_rows_that_are_there() {
    let folder = tempfile::tempdir().unwrap();
    for story in [&["incident-a", "--mode", "observe"][..], &["vip-lost"], &["kill-kubelet"]] {
        let journal = rehearsed(folder.path(), story);
        let history = json(&journal, &["history", "--limit", "100000"]);
        let rows: Vec<i64> =
            history["records"].as_array().unwrap().iter().map(|row| row["seq"].as_i64().unwrap()).collect();
        let report = json(&journal, &["report"]);
        assert_eq!(report["model"], true);
        let lists = report.as_object().unwrap().values().filter_map(Value::as_array);
        let statements: Vec<&Value> = lists.flatten().collect();
        assert!(statements.len() > 10, "{story:?}: {report:#}");
        for one in statements {
            let cited: Vec<i64> = one["rows"].as_array().unwrap().iter().map(|row| row.as_i64().unwrap()).collect();
            assert!(!cited.is_empty() && cited.iter().all(|row| rows.contains(row)), "{story:?}: {one}");
        }
        let (_, told, _) = defib(&journal, &["report"]);
        assert!(told.lines().all(|line| line.chars().count() <= 80), "{told}");
        let body = told.split("\n---\n").next().unwrap();
        let sentences = body.split("\n\n").filter(|part| part.starts_with("- ")).flat_map(|part| part.split("\n- "));
        for sentence in sentences {
            assert!(sentence.trim_end().ends_with(']') && sentence.contains("[#"), "{story:?}: {sentence}");
        }
    }
    let journal = folder.path().join("vip-lost");
    let history = json(&journal, &["history", "--limit", "100000"]);
    let row =
        history["records"].as_array().unwrap().iter().find(|row| row["kind"] == "finding").unwrap()["seq"].to_string();
    let (code, told, _) = defib(&journal, &["history", "--row", &row]);
    assert!(code == 0 && told.contains(&format!("#{row}  2026-02-17T")) && told.contains("vip-lost raised"), "{told}");
    let told = defib(&journal, &["history", "--limit", "5"]).1;
    assert_eq!(
        told.lines().filter(|line| line.starts_with("  ")).count(),
        5,
        "rows without a line do not count: {told}"
    );
    let (code, _, complained) = defib(&journal, &["history", "--row", "4000"]);
    assert!(code == 2 && complained.contains("has no row 4000"), "{complained}");
}

/// A journal with an incident `I-1` in each of these clusters.
fn written(folder: &Path, clusters: &[&str]) {
    let node = |number: usize, name: &str| {
        format!("  - {{ name: {name}, nodes: [{{ name: {name}1, address: 192.0.2.{number} }}] }}\n")
    };
    let nodes: String = ["prod", "lab"].iter().enumerate().map(|(number, name)| node(number + 1, name)).collect();
    std::fs::write(folder.join("defib.yaml"), format!("journal: journal\nclusters:\n{nodes}")).unwrap();
    let journal = Journal::open(&folder.join("journal"), UnixMs(0)).unwrap().journal;
    let body = json!({"incident": "I-1", "state": "open", "root": "vip-lost", "root_scope": "cluster", "text": "new"});
    let record = |(at, cluster): (usize, &&str)| NewRecord {
        at_ms: 1_000 * i64::try_from(at).unwrap(),
        cluster: (*cluster).to_owned(),
        body: RecordBody::from_columns("incident", &body),
    };
    let start = NewRecord {
        at_ms: 0,
        cluster: String::new(),
        body: RecordBody::from_columns("start", &json!({"mode": "act"})),
    };
    let records = [start].into_iter().chain(clusters.iter().enumerate().map(record)).collect();
    let (sender, answer) = mpsc::channel();
    journal.append(WriteBatch { records, ..WriteBatch::default() }, move |result| sender.send(result).unwrap());
    answer.recv().unwrap().unwrap();
}

#[test]
fn a_journal_without_such_an_incident_says_what_it_has() {
    let folder = tempfile::tempdir().unwrap();
    written(folder.path(), &[]);
    for command in ["report", "evidence"] {
        let (code, told, complained) = defib(folder.path(), &[command]);
        assert_eq!((code, told.as_str()), (4, ""), "{complained}");
        assert!(complained.contains("has no incident; `defib history`"), "{complained}");
    }

    let folder = tempfile::tempdir().unwrap();
    written(folder.path(), &["prod", "lab"]);
    let (code, _, complained) = defib(folder.path(), &["report", "I-7"]);
    assert!(code == 2 && complained.contains("has no incident I-7; the newest are I-1"), "{complained}");
    let (code, _, complained) = defib(folder.path(), &["report", "I-1"]);
    assert!(code == 2 && complained.contains("name one with --cluster: lab, prod"), "{complained}");
    let (code, told, _) = defib(folder.path(), &["report", "i-1", "--cluster", "prod"]);
    assert!(code == 0 && told.starts_with("# I-1 of prod on 1970-01-01"), "{told}");
    let (code, told, complained) = defib(folder.path(), &["report"]);
    assert!(
        code == 0 && told.starts_with("# I-1 of lab") && complained.contains("I-1 of lab is the newest"),
        "{complained}"
    );

    let journal = rusqlite::Connection::open(folder.path().join("journal/journal.sqlite")).unwrap();
    journal.execute("UPDATE record SET body = '{' WHERE cluster = 'lab'", []).unwrap();
    drop(journal);
    let (code, _, complained) = defib(folder.path(), &["report", "--cluster", "lab"]);
    assert!(
        code == 4 && complained.contains("damaged rows may have told of one: 1 of `record` (seq 3)"),
        "{complained}"
    );
    let (code, _, complained) = defib(folder.path(), &["history", "--row", "3"]);
    assert!(
        code == 2 && complained.contains("row 3 of the journal") && complained.contains("is damaged"),
        "{complained}"
    );
}

#[test]
fn history_shows_the_undo_commands_hides_blocks_and_says_when_it_cuts() {
    let folder = tempfile::tempdir().unwrap();
    let journal = rehearsed(folder.path(), &["incident-a"]);
    let history = |flags: &[&str]| {
        let (code, text, notes) = defib(&journal, &[&["history"], flags].concat());
        assert_eq!(code, 0, "{notes}");
        let label = |line: &str| Some(line.strip_prefix("  ")?.split_whitespace().nth(1)?.to_owned());
        (text.lines().filter_map(label).collect::<Vec<_>>(), text.matches("undo: `qm set").count(), notes)
    };
    let (labels, undo, notes) = history(&[]);
    assert!(undo == 3 && !labels.contains(&"hold".to_owned()) && notes.contains("`--blocks`"), "{labels:?} {notes}");

    let (all, _, notes) = history(&["--blocks", "--limit", "1000"]);
    assert!(all.contains(&"hold".to_owned()) && notes.is_empty(), "{all:?} {notes}");
    let (labels, _, notes) = history(&["--blocks", "--limit", "5"]);
    assert!(labels.len() == 5 && notes.contains(&format!("the newest 5 of {} lines", all.len())), "{notes}");
    assert_eq!(history(&["--blocks", "--limit", &all.len().to_string()]).2, "");

    let (labels, undo, _) = history(&["--actions"]);
    assert!(undo == 3 && labels.iter().all(|label| ["decision", "acted", "run"].contains(&&**label)), "{labels:?}");
    let has_blocks = |flags: &[&str]| {
        let history = json(&journal, &[&["history"], flags].concat());
        history["records"].as_array().unwrap().iter().any(|row| row["kind"] == "hold")
    };
    assert!(has_blocks(&[]) && !has_blocks(&["--actions"]));
}
