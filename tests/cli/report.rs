//! Incident reports from the journals of whole outages: the summary, that every statement cites existing rows, and the
//! errors for a journal without the incident.

use std::path::{Path, PathBuf};

use defib_engine::time::UnixMs;
use defib_harness::exit_codes::{EXIT_ERROR, EXIT_USAGE};
use defib_journal::{NewRecord, RecordBody, WriteBatch};
use serde_json::{Value, json};

use super::{append_to_journal, collapse_whitespace, isolated_defib_command, run_defib_in, run_to_completion};

/// Runs a rehearsal, and returns its journal in a new directory.
fn journal_of_simulated_outage(dir: &Path, arguments: &[&str]) -> PathBuf {
    let journal = dir.join(arguments.join(""));
    let mut command = isolated_defib_command();
    command.arg("rehearse").args(arguments).args(["--speed", "max", "--journal"]).arg(&journal);
    let (code, stdout, stderr) = run_to_completion(&mut command);
    assert!(code == 0 && stdout.contains(" report\n"), "{code}: {stdout}{stderr}");
    journal
}

fn run_json(journal: &Path, arguments: &[&str]) -> Value {
    let (code, stdout, stderr) = run_defib_in(journal, &[arguments, &["--output", "json"]].concat());
    assert_eq!(code, 0, "{stderr}");
    serde_json::from_str(&stdout).unwrap()
}

#[test]
fn incidents_lists_what_the_report_says() {
    let dir = tempfile::tempdir().unwrap();
    let journal = journal_of_simulated_outage(dir.path(), &["incident-a"]);
    let report = run_json(&journal, &["report"]);
    let list = run_json(&journal, &["incidents"]);
    let [incident] = &list["incidents"].as_array().unwrap()[..] else { panic!("{list:#}") };
    assert_eq!((&incident["incident"], &incident["root_cause"]), (&report["incident"], &report["root"]));
    assert_eq!(
        (&incident["downtime_ms"], &incident["ended_at_ms"]),
        (&report["outage_ms"], &report["ended_ms"]),
        "{report:#}"
    );
    let (code, stdout, _) = run_defib_in(&journal, &["incidents"]);
    let cause = "Root cause: cp1, cp2 and cp3 were starved of CPU by the hypervisor";
    assert!(code == 0 && stdout.contains(cause) && stdout.ends_with(" report I-1\n"), "{stdout}");
    assert_eq!(run_defib_in(&journal, &["incidents", "--cluster", "other"]).0, EXIT_USAGE);
}

#[test]
fn report_summarizes_the_outage() {
    let dir = tempfile::tempdir().unwrap();
    let cpu_starvation_summary = [
        "# Incident I-1 in cluster \"model\" on 2026-02-17: outage",
        "- Outage of 11 seconds",
        "\"The Kubernetes API is down because etcd has lost quorum\"",
        "- Root cause: cp1, cp2 and cp3 were starved of CPU by the hypervisor.",
        "- defib raised the CPU priority of the VMs of cp1, cp2 and cp3, and reset cp3's VM (succeeded).",
        "- The incident was resolved by 00:14:",
    ];
    let back_off_summary = [
        "# Incident I-1 in cluster \"model\" on 2026-02-17: outage",
        "- Outage of 5 minutes 59 seconds",
        "\"The Kubernetes API is unreachable at 192.0.2.100:6443 because etcd has lost quorum\"",
        "- Root cause: cp3 is unreachable.",
        "- defib restarted the kubelet on cp1 (succeeded).",
        "- The cluster had not fully recovered when monitoring stopped at 00:17:15 UTC. Last status: \"The API is up",
    ];
    for (scenario, summary) in [("incident-a", cpu_starvation_summary), ("back-off", back_off_summary)] {
        let journal = journal_of_simulated_outage(dir.path(), &[scenario]);
        let (code, stdout, stderr) = run_defib_in(&journal, &["report", "I-1"]);
        assert_eq!((code, stderr.as_str()), (0, ""));
        let first_section = collapse_whitespace(stdout.split("\n## ").next().unwrap());
        for expected in summary {
            assert!(first_section.contains(expected), "{expected}: {stdout}");
        }
        let (code, stdout, _) = run_defib_in(&journal, &["evidence", "I-1"]);
        assert!(code == 0 && stdout.starts_with("SIMULATION: ") && stdout.contains("NEXT  defib replay "), "{stdout}");
    }
}

#[test]
fn slow_disk_is_the_cause_and_failed_requests_are_not_ruled_out() {
    let dir = tempfile::tempdir().unwrap();
    let journal = journal_of_simulated_outage(dir.path(), &["slow-disk"]);
    let stdout = collapse_whitespace(&run_defib_in(&journal, &["report"]).1);
    assert!(stdout.contains("- Root cause: etcd on cp1 had high disk latency."), "{stdout}");
    assert!(stdout.contains("requests repeatedly failed") && !stdout.contains("remained available"), "{stdout}");
}

#[test]
fn effects_of_a_repair_stay_in_its_incident_and_need_no_follow_up() {
    let dir = tempfile::tempdir().unwrap();
    for (scenario, repair) in [("vm-frozen", "reset cp1's VM"), ("hang-runtime", "rebooted cp2")] {
        let journal = journal_of_simulated_outage(dir.path(), &[scenario]);
        let stdout = collapse_whitespace(&run_defib_in(&journal, &["report", "I-1"]).1);
        assert!(stdout.contains(&format!("- defib {repair} (succeeded).")), "{stdout}");
        assert!(stdout.contains(" (expected during repair R-1)"), "{stdout}");
        assert_eq!(run_defib_in(&journal, &["report", "I-2"]).0, EXIT_USAGE);
        for wrong in ["made no changes", "power-cycle", "evidence I-2", "only control plane node"] {
            assert!(!stdout.contains(wrong), "{wrong}: {stdout}");
        }
    }
}

#[test]
fn every_statement_cites_existing_rows() {
    let dir = tempfile::tempdir().unwrap();
    for scenario in [&["incident-a", "--mode", "observe"][..], &["vip-lost"], &["kill-kubelet"]] {
        let journal = journal_of_simulated_outage(dir.path(), scenario);
        let history = run_json(&journal, &["history", "--limit", "100000"]);
        let rows: Vec<i64> =
            history["records"].as_array().unwrap().iter().map(|row| row["seq"].as_i64().unwrap()).collect();
        let report = run_json(&journal, &["report"]);
        assert_eq!(report["model"], true);
        let lists = report.as_object().unwrap().values().filter_map(Value::as_array);
        let statements: Vec<&Value> = lists.flatten().collect();
        assert!(statements.len() > 10, "{scenario:?}: {report:#}");
        for statement in statements {
            let cited: Vec<i64> =
                statement["rows"].as_array().unwrap().iter().map(|row| row.as_i64().unwrap()).collect();
            assert!(!cited.is_empty() && cited.iter().all(|row| rows.contains(row)), "{scenario:?}: {statement}");
        }
        let (_, stdout, _) = run_defib_in(&journal, &["report"]);
        assert!(stdout.lines().all(|line| line.chars().count() <= 80), "{stdout}");
        let body = stdout.split("\n---\n").next().unwrap();
        let sentences = body.split("\n\n").filter(|part| part.starts_with("- ")).flat_map(|part| part.split("\n- "));
        for sentence in sentences {
            assert!(sentence.trim_end().ends_with(']') && sentence.contains("[#"), "{scenario:?}: {sentence}");
        }
    }
    let journal = dir.path().join("vip-lost");
    let history = run_json(&journal, &["history", "--limit", "100000"]);
    let row =
        history["records"].as_array().unwrap().iter().find(|row| row["kind"] == "finding").unwrap()["seq"].to_string();
    let (code, stdout, _) = run_defib_in(&journal, &["history", "--row", &row]);
    assert!(
        code == 0 && stdout.contains(&format!("#{row}  2026-02-17T")) && stdout.contains("vip-lost detected"),
        "{stdout}"
    );
    let (_, stdout, _) = run_defib_in(&journal, &["history", "--limit", "5"]);
    assert_eq!(
        stdout.lines().filter(|line| line.starts_with("  ")).count(),
        5,
        "rows without a line do not count: {stdout}"
    );
    let (code, _, stderr) = run_defib_in(&journal, &["history", "--row", "4000"]);
    assert!(code == EXIT_USAGE && stderr.contains("entry 4000 not found"), "{stderr}");
}

/// Writes a journal with an incident `I-1` in each of these clusters.
fn write_journal(dir: &Path, clusters: &[&str]) {
    let cluster_entry = |number: usize, name: &str| {
        format!("  - {{ name: {name}, nodes: [{{ name: {name}1, address: 192.0.2.{number} }}] }}\n")
    };
    let cluster_entries: String =
        ["prod", "lab"].iter().enumerate().map(|(number, name)| cluster_entry(number + 1, name)).collect();
    std::fs::write(dir.join("defib.yaml"), format!("journal: journal\nclusters:\n{cluster_entries}")).unwrap();
    let body = json!({"incident": "I-1", "state": "open", "root": "vip-lost", "root_scope": "cluster", "text": "new"});
    let record = |(index, cluster): (usize, &&str)| NewRecord {
        at_ms: 1_000 * i64::try_from(index).unwrap(),
        cluster: (*cluster).to_owned(),
        body: RecordBody::from_kind_and_json("incident", &body),
    };
    let start = NewRecord {
        at_ms: 0,
        cluster: String::new(),
        body: RecordBody::from_kind_and_json("start", &json!({"mode": "act"})),
    };
    let records = [start].into_iter().chain(clusters.iter().enumerate().map(record)).collect();
    append_to_journal(&dir.join("journal"), UnixMs(0), WriteBatch { records, ..WriteBatch::default() });
}

#[test]
fn missing_incident_error_lists_the_available_ones() {
    let dir = tempfile::tempdir().unwrap();
    write_journal(dir.path(), &[]);
    for command in ["report", "evidence"] {
        let (code, stdout, stderr) = run_defib_in(dir.path(), &[command]);
        assert_eq!((code, stdout.as_str()), (EXIT_ERROR, ""), "{stderr}");
        assert!(stderr.contains("no incidents found") && stderr.contains("; run `defib history`"), "{stderr}");
    }

    let dir = tempfile::tempdir().unwrap();
    write_journal(dir.path(), &["prod", "lab"]);
    let (code, _, stderr) = run_defib_in(dir.path(), &["report", "I-7"]);
    assert!(
        code == EXIT_USAGE && stderr.contains("incident I-7 not found") && stderr.contains("; the most recent are I-1"),
        "{stderr}"
    );
    let (code, _, stderr) = run_defib_in(dir.path(), &["report", "I-1"]);
    assert!(code == EXIT_USAGE && stderr.contains("(lab, prod); select a cluster with --cluster"), "{stderr}");
    let (code, stdout, _) = run_defib_in(dir.path(), &["report", "i-1", "--cluster", "prod"]);
    assert!(code == 0 && stdout.starts_with("# Incident I-1 in cluster \"prod\" on 1970-01-01"), "{stdout}");
    let (code, stdout, stderr) = run_defib_in(dir.path(), &["report"]);
    assert!(
        code == 0
            && stdout.starts_with("# Incident I-1 in cluster \"lab\"")
            && stderr.contains("showing incident I-1 (cluster \"lab\")"),
        "{stderr}"
    );

    let journal = rusqlite::Connection::open(dir.path().join("journal/journal.sqlite")).unwrap();
    journal.execute("UPDATE record SET body = '{' WHERE cluster = 'lab'", []).unwrap();
    drop(journal);
    let (code, _, stderr) = run_defib_in(dir.path(), &["report", "--cluster", "lab"]);
    assert!(
        code == EXIT_ERROR
            && stderr.contains("corrupt entries may hide an incident; found 1 in table `record` (seq 3)"),
        "{stderr}"
    );
    let (code, _, stderr) = run_defib_in(dir.path(), &["history", "--row", "3"]);
    assert!(
        code == EXIT_USAGE && stderr.contains("entry 3 of the journal") && stderr.contains("is corrupt"),
        "{stderr}"
    );
}

#[test]
fn history_shows_undo_commands_hides_blockers_and_notes_truncation() {
    let dir = tempfile::tempdir().unwrap();
    let journal = journal_of_simulated_outage(dir.path(), &["incident-a"]);
    let history = |flags: &[&str]| {
        let (code, text, notes) = run_defib_in(&journal, &[&["history"], flags].concat());
        assert_eq!(code, 0, "{notes}");
        let label = |line: &str| Some(line.strip_prefix("  ")?.split_whitespace().nth(1)?.to_owned());
        (text.lines().filter_map(label).collect::<Vec<_>>(), text.matches("undo with `qm set").count(), notes)
    };
    let (labels, undo_count, notes) = history(&[]);
    assert!(
        undo_count == 3 && !labels.contains(&"blocked".to_owned()) && notes.contains("`--show-blocked`"),
        "{labels:?} {notes}"
    );

    let (all_labels, _, notes) = history(&["--show-blocked", "--limit", "1000"]);
    assert!(all_labels.contains(&"blocked".to_owned()) && notes.is_empty(), "{all_labels:?} {notes}");
    let (labels, _, notes) = history(&["--blocks", "--limit", "5"]);
    assert!(labels.len() == 5 && notes.contains(&format!("the last 5 of {} entries", all_labels.len())), "{notes}");
    assert_eq!(history(&["--blocks", "--limit", &all_labels.len().to_string()]).2, "");

    let (labels, undo_count, _) = history(&["--actions"]);
    assert!(
        undo_count == 3 && labels.iter().all(|label| ["decision", "action", "run"].contains(&&**label)),
        "{labels:?}"
    );
    let has_blocker_rows = |flags: &[&str]| {
        let history = run_json(&journal, &[&["history"], flags].concat());
        history["records"].as_array().unwrap().iter().any(|row| row["kind"] == "hold")
    };
    assert!(has_blocker_rows(&[]) && !has_blocker_rows(&["--actions"]));
}
