//! Unusual journals. `tests/cli/report.rs` tests the journals of whole outages.

use defib_engine::settings::OperatingMode;
use serde_json::{Value, json};

use super::*;
use crate::api::Watched;

const NODES: [&str; 3] = ["cp1", "cp2", "cp3"];

fn row(seq: i64, at_s: i64, kind: &str, body: Value) -> RecordRow {
    RecordRow::from_columns(seq, at_s * 1_000, "prod", kind, body)
}

fn finding(seq: i64, at_s: i64, finding: &str, scope: &str, change: &str) -> RecordRow {
    let body = json!({"finding": finding, "scope": scope, "change": change, "text": "evidence"});
    row(seq, at_s, "finding", body)
}

/// An incident with these findings, the first of them its root; without findings it is over.
fn incident(seq: i64, at_s: i64, findings: &[(&str, &str)]) -> RecordRow {
    let all: Vec<Value> = findings.iter().map(|(name, scope)| json!({"finding": name, "scope": scope})).collect();
    let (state, root) = if findings.is_empty() { ("closed", None) } else { ("open", findings.first()) };
    let (root, scope) = (root.map(|one| one.0), root.map(|one| one.1));
    let body = json!({"incident": "I-1", "state": state, "root": root, "root_scope": scope, "findings": all, "text": "over after 9s"});
    row(seq, at_s, "incident", body)
}

fn report(rows: &[RecordRow], damaged: &[i64]) -> Option<Postmortem> {
    let nodes = NODES.map(str::to_owned).to_vec();
    let watched = Watched {
        name: "prod".to_owned(),
        addresses: nodes.clone(),
        nodes,
        vip: Some("192.0.2.100".to_owned()),
        talos: true,
        ..Watched::default()
    };
    let made = made(Source {
        about: watched.about(OperatingMode::Act),
        incident: "I-1",
        rows,
        damaged,
        until_ms: rows.last()?.at_ms,
        watched: false,
        model: false,
        canaries: true,
        harmless: &BTreeSet::new(),
    })?;
    let all = [&made.summary, &made.impact, &made.cause, &made.chain, &made.before, &made.timeline, &made.done];
    let all = all.into_iter().chain([&made.would_have_run, &made.not_done, &made.to_do, &made.gaps]);
    let cited = all.flatten().all(|one| !one.rows.is_empty() && one.text.len() > 1);
    assert!(cited, "{made:#?}");
    Some(made)
}

fn texts(of: &[Statement]) -> String {
    of.iter().map(|one| one.text.as_str()).collect::<Vec<_>>().join("\n")
}

#[test]
fn an_outage_through_a_crash_of_defib_says_what_nobody_saw() {
    let lost = [("vip-lost", "cluster")];
    let rows = [
        finding(1, 10_000, "vip-lost", "cluster", "raised"),
        incident(2, 10_005, &lost),
        // The process was killed after 10_060, as its sign of life shows.
        row(3, 10_200, "start", json!({"mode": "act", "version": "1", "lived_until_ms": 10_060_000})),
        finding(4, 10_210, "vip-lost", "cluster", "raised"),
        finding(5, 10_250, "vip-lost", "cluster", "cleared"),
        incident(6, 10_250, &[]),
    ];
    let made = report(&rows, &[]).unwrap();
    assert_eq!((made.began_ms, made.ended_ms, made.outage_ms), (10_000_000, Some(10_250_000), 100_000));
    assert!(texts(&made.gaps).contains("saw nothing from 02:47:40 to 02:50:10 UTC"), "{:#?}", made.gaps);
    let said = texts(&made.summary);
    assert!(said.contains("2 outages from 02:46:40 to 02:50:50 UTC, 1 minute 40 seconds in all"), "{said}");
    assert!(
        said.contains("\"The API cannot be reached at 192.0.2.100\"")
            && said.contains("All of it was over by 02:50:50"),
        "{said}"
    );
}

#[test]
fn what_failed_on_our_own_side_is_no_outage_and_nothing_is_known_of_that_time() {
    let cut_off = ("observer-isolated", "cluster");
    let rows = [
        finding(1, 1_000, "vip-lost", "cluster", "raised"),
        finding(2, 1_003, "observer-isolated", "cluster", "raised"),
        incident(3, 1_005, &[cut_off, ("vip-lost", "cluster")]),
        finding(4, 1_100, "vip-lost", "cluster", "cleared"),
        finding(5, 1_100, "observer-isolated", "cluster", "cleared"),
        incident(6, 1_110, &[]),
    ];
    let made = report(&rows, &[]).unwrap();
    assert_eq!(made.outage_ms, 0, "{made:#?}");
    assert!(texts(&made.gaps).contains("saw nothing from 00:16:40 to 00:18:20 UTC"), "{:#?}", made.gaps);
}

#[test]
fn a_journal_that_has_forgotten_or_lost_the_beginning_says_so() {
    let made = report(&[incident(9, 500, &[])], &[3, 4]).unwrap();
    assert!(texts(&made.cause).contains("no longer says"), "{made:#?}");
    assert!(texts(&made.summary).contains("does not say whether people could use the cluster"), "{made:#?}");
    assert!(texts(&made.gaps).contains("damaged") && made.gaps[0].rows == [3, 4], "{made:#?}");
    assert!(made.to_do.is_empty() && made.chain.is_empty(), "{made:#?}");
    assert!(report(&[finding(1, 1, "vip-lost", "cluster", "raised")], &[]).is_none(), "no incident");
}

#[test]
fn what_is_left_when_the_cause_is_gone_is_not_the_cause() {
    let rows = [
        finding(1, 100, "machine-unreachable", "cp3", "raised"),
        finding(2, 101, "apiserver-crash-looping", "cp1", "raised"),
        incident(3, 105, &[("machine-unreachable", "cp3"), ("apiserver-crash-looping", "cp1")]),
        finding(4, 400, "machine-unreachable", "cp3", "cleared"),
        incident(5, 405, &[("apiserver-crash-looping", "cp1")]),
        incident(6, 420, &[]),
    ];
    let made = report(&rows, &[]).unwrap();
    assert!(texts(&made.summary).contains("Cause: cp3 does not answer on any port."), "{made:#?}");
    assert!(texts(&made.to_do).starts_with("If it returns: cp3 does not answer"), "{made:#?}");
}

#[test]
fn what_a_later_program_found_is_told_by_its_name() {
    let made =
        report(&[finding(1, 1, "api-moonstruck", "cp1", "raised"), incident(2, 2, &[("api-moonstruck", "cp1")])], &[]);
    let made = made.unwrap();
    assert!(texts(&made.cause).contains("api-moonstruck cp1"), "{made:#?}");
    assert!(texts(&made.before).contains("api-moonstruck cp1"), "{made:#?}");
}

#[test]
fn what_got_worse_after_an_action_waits_for_a_person_until_one_has_looked() {
    let mut rows = vec![
        finding(1, 100, "apiserver-down", "cp1", "raised"),
        incident(2, 105, &[("apiserver-down", "cp1")]),
        row(3, 110, "decision", json!({"run": "R-1", "incident": "I-1", "playbook": "restart-kubelet", "node": "cp1"})),
        row(
            4,
            111,
            "outcome",
            json!({"run": "R-1", "step": "prod/R-1/1", "action": "restart-service kubelet", "outcome": "done", "text": "ok"}),
        ),
        row(
            5,
            115,
            "harm",
            json!({"run": "R-1", "playbook": "restart-kubelet", "node": "cp1", "text": "etcd fell", "acknowledged_by": "defib ack x"}),
        ),
    ];
    let made = report(&rows, &[]).unwrap();
    assert!(texts(&made.done).contains("Things got worse after it: etcd fell"), "{made:#?}");
    assert!(texts(&made.done).contains("does not say whether it helped"), "{made:#?}");
    assert!(texts(&made.to_do).contains("`defib ack x`"), "{made:#?}");
    assert!(texts(&made.to_do).contains("Still wrong: the API server of cp1 does not run"), "{made:#?}");
    rows.push(row(
        6,
        120,
        "command",
        json!({"command": "ack", "by": "root", "playbook": "restart-kubelet", "node": "cp1"}),
    ));
    let made = report(&rows, &[]).unwrap();
    assert!(!texts(&made.to_do).contains("defib ack x"), "{made:#?}");
    assert!(texts(&made.timeline).contains("root acknowledged restart-kubelet on cp1"), "{made:#?}");
}

#[test]
fn what_was_wrong_for_days_stands_before_the_incident_and_does_not_begin_it() {
    let rows = [
        finding(1, 100, "machine-memory-short", "cp1", "raised"),
        finding(2, 200_000, "apiserver-down", "cp1", "raised"),
        incident(3, 200_005, &[("machine-memory-short", "cp1"), ("apiserver-down", "cp1")]),
    ];
    let made = report(&rows, &[]).unwrap();
    assert_eq!(made.began_ms, 200_000_000);
    assert!(texts(&made.before).contains("Open since 1970-01-01 00:01:40 UTC: cp1 is short of memory"), "{made:#?}");
    assert!(texts(&made.impact).contains("People could use the cluster all the time"), "{made:#?}");
}

#[test]
fn a_repair_without_an_end_is_not_known_yet_and_the_last_one_is_never_left_out() {
    let unknown = "and it is not known yet whether it helped";
    for (ends, expected) in [
        (&[""][..], format!("defib ran p0 on cp1, {unknown}")),
        (&["cut-off"], format!("defib ran p0 on cp1, {unknown}")),
        (&["failed", ""], format!("defib ran p0 on cp1, and it did not help. It also ran p1 on cp1, {unknown}")),
        (&["failed", "recovered", ""], format!("defib ran p1 on cp1, and it worked. It also ran p2 on cp1, {unknown}")),
        (
            &["helped", "failed"],
            "defib ran p0 on cp1, and it worked. It also ran p1 on cp1, and it did not help".into(),
        ),
    ] {
        let down = [("apiserver-down", "cp1")];
        let mut rows = vec![finding(1, 100, "apiserver-down", "cp1", "raised"), incident(2, 105, &down)];
        for (number, end) in (0..).zip(ends) {
            let (run, seq) = (format!("R-{number}"), 3 + 2 * number);
            let decided = json!({"run": run, "incident": "I-1", "playbook": format!("p{number}"), "node": "cp1"});
            rows.push(row(seq, 110 + seq, "decision", decided));
            rows.extend((!end.is_empty()).then(|| row(seq + 1, 111 + seq, "run", json!({"run": run, "state": end}))));
        }
        let made = report(&rows, &[]).unwrap();
        assert!(
            texts(&made.summary).lines().any(|line| line == format!("{expected}.")),
            "{ends:?}: {:#?}",
            made.summary
        );
        assert_eq!(texts(&made.done).contains("did not help"), ends.contains(&"failed"), "{:#?}", made.done);
    }
}

#[test]
fn changes_stand_before_and_during_the_incident_and_a_suspect_is_called_so() {
    let changed = |seq, (from_s, until_s): (i64, i64), sort: &str, text: &str| {
        let body = json!({"sort": sort, "node": "cp2", "earliest_ms": from_s * 1_000, "latest_ms": until_s * 1_000, "text": text});
        row(seq, until_s, "changed", body)
    };
    let acted = json!({"run": "R-1", "action": "restart-service kubelet on cp3", "outcome": "done"});
    let rows = [
        changed(1, (6_000, 6_060), "workloads", "new namespace old"),
        row(2, 7_000, "outcome", acted),
        changed(3, (9_220, 9_280), "workloads", "new Helm release a/b"),
        changed(4, (9_900, 9_900), "configuration", "cp2 got one"),
        changed(5, (9_901, 9_901), "configuration", "cp2 got one"),
        finding(6, 10_000, "apiserver-down", "cp1", "raised"),
        incident(7, 10_005, &[("apiserver-down", "cp1")]),
        changed(8, (9_960, 10_020), "workloads", "new namespace late"),
        changed(9, (10_100, 10_110), "member", "cp4 joined"),
        incident(10, 10_200, &[]),
    ];
    let made = report(&rows, &[]).unwrap();
    let before = [
        "Suspect: defib ran restart-service kubelet on cp3.",
        "Suspect: new Helm release a/b (at some time since 02:33:40).",
        "cp2 got one.",
        "Suspect: new namespace late (at some time since 02:46:00).",
    ];
    assert_eq!(texts(&made.before), before.join("\n"));
    let suspect = "Suspect, not proven: new Helm release a/b, 12m before. \"The hour before\" has 2 more suspects.";
    assert!(made.summary.iter().any(|one| one.text == suspect && one.rows == [3]), "{:#?}", made.summary);
    assert!(texts(&made.timeline).contains("cp4 joined.") && !texts(&made.timeline).contains("late"), "{made:#?}");
}
