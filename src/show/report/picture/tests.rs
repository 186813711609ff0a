//! The limits of the screens: 30 lines for `check`, 24 for `status`, 80 columns, no cut word, and nothing shown twice.

use defib_engine::settings::OperatingMode;
use defib_engine::status::ClusterStatus;
use serde_json::Value;

use super::*;
use crate::api::{HoldText, LiftedBy, Named, NotKnown, Probe, Unknown, Until, Watched};
use crate::report::page::COLUMNS;

const SILENT: &str = "silent on every path: talos.services timed-out, etcd.status timed-out, apiserver timed-out";

fn named(finding: &str, scope: &str) -> Named {
    Named { finding: finding.to_owned(), scope: scope.to_owned() }
}

fn finding(finding: &str, scope: &str, text: &str, explained_by: &[Named]) -> Open {
    let layer = if scope == "cluster" { "vip" } else { "machine" };
    Open {
        key: named(finding, scope),
        layer: layer.to_owned(),
        class: "outage".to_owned(),
        since_ms: 0,
        text: text.to_owned(),
        next: Vec::new(),
        explained_by: explained_by.to_vec(),
        passing: false,
    }
}

fn unknown(finding: &str, scope: &str, why: &str) -> Unknown {
    Unknown {
        key: named(finding, scope),
        layer: "apiserver".to_owned(),
        class: "outage".to_owned(),
        why: why.to_owned(),
        reason: NotKnown::Other,
    }
}

fn hold(check: &'static str, text: &str) -> HoldText {
    let lifts = "when talos.services answers".to_owned();
    HoldText {
        check: check.to_owned(),
        text: text.to_owned(),
        figures: Value::Null,
        lifts,
        lifted_by: LiftedBy::Change,
        until: Until::Other,
    }
}

fn report(nodes: &[&str]) -> Check {
    let nodes = nodes.iter().map(|node| (*node).to_owned()).collect();
    let vip = Some("10.0.0.100:6443".to_owned());
    let watched = Watched { name: "prod".to_owned(), nodes, vip, ..Watched::default() };
    let mut report =
        crate::api::check(watched.about(OperatingMode::Observe), &ClusterStatus::default(), &[], Vec::new());
    report.state.headline.state = Level::Outage;
    report.state.headline.sentence = "The API cannot be reached at 192.0.2.100:6443.".to_owned();
    report.state.headline.doing = "nothing".to_owned();
    report
}

fn screen(report: &Check) -> String {
    check(report, "defib --config lab.yaml", false).iter().map(|line| format!("{line}\n")).collect()
}

#[test]
fn the_way_is_shown_while_the_address_is_lost() {
    let mut report = report(&["cp1", "cp2"]);
    report.state.route.ready = vec!["cp2".to_owned(), "cp1".to_owned()];
    assert!(!screen(&report).contains("ROUTE"));
    report.state.route.direct = true;
    assert!(screen(&report).contains("\nROUTE      use cp2 directly: the VIP fails\n"), "{}", screen(&report));
}

/// No machine answers: nothing that runs on the machines is known, and several checks block every playbook.
fn all_down(nodes: &[&str]) -> Check {
    let mut report = report(nodes);
    let machines: Vec<_> = nodes.iter().map(|node| named("machine-unreachable", node)).collect();
    report.state.root = machines.first().cloned();
    report.state.headline.cause = Some(format!("{}: {SILENT}", titled("machine-unreachable", nodes)));
    for node in nodes {
        report.state.findings.push(finding("machine-unreachable", node, SILENT, &[]));
        for (rule, probe) in [
            ("etcd-member-down", "etcd.status"),
            ("etcd-member-hung", "etcd.status"),
            ("apiserver-down", "apiserver"),
            ("apiserver-not-ready", "apiserver"),
            ("apiserver-crash-looping", "talos.containers"),
            ("kubelet-down", "talos.services"),
        ] {
            report.state.unknown.push(unknown(rule, node, &format!("{probe}: no answer within 2s")));
        }
        report.state.decisions.push(Plan {
            playbook: "restart-kubelet".to_owned(),
            node: (*node).to_owned(),
            would: false,
            aside: false,
            unproven: false,
            passed: Vec::new(),
            holds: vec![
                hold("authority", "mode is observe"),
                hold("talos-reachable", "talos.services: no answer within 2s"),
                hold("etcd-member-serving", &format!("etcd on {node} does not answer, and is not proven dead")),
            ],
        });
    }
    report.state.findings.push(finding("vip-lost", "cluster", "no answer at 192.0.2.100:6443 within 2s", &machines));
    report.probes.push(Probe {
        target: "cluster".to_owned(),
        kind: "vip",
        outcome: "timed-out".to_owned(),
        text: "no answer within 2s".to_owned(),
        took_ms: 2_000,
    });
    report
}

fn fits(text: &str) {
    assert!(text.lines().count() <= CHECK_LINES, "{} lines:\n{text}", text.lines().count());
    assert!(text.lines().all(|line| line.chars().count() <= COLUMNS), "{text}");
}

/// The text without its line breaks, so that a search finds wrapped sentences.
fn flat(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn three_nodes_down_fit_on_one_screen_with_every_reason() {
    let text = screen(&all_down(&["cp1", "cp2", "cp3"]));
    fits(&text);
    let flat = flat(&text);
    for part in [
        format!("why cp1 does not answer on any port (also cp2, cp3): {SILENT}").as_str(),
        "✗ cp1 does not answer on any port (also cp2, cp3) [machine-unreachable]",
        "[vip-lost]: no answer at 192.0.2.100:6443 within 2s; because of machine-unreachable",
        "? cp1 cp2 cp3: 2 findings cannot be checked: apiserver: no answer within 2s",
        "blocked restart-kubelet cp1 cp2 cp3: talos.services: no answer within 2s",
        "Nothing was changed.",
        "NEXT defib --config lab.yaml recover --dry-run",
    ] {
        assert!(flat.contains(part), "{part}\nin\n{text}");
    }
    assert!(!flat.contains("…") && !flat.contains("authority"), "nothing is cut or left out:\n{text}");
}

#[test]
fn steps_stand_below_the_cause_and_the_table_gives_way_to_them() {
    let mut state = all_down(&["cp1", "cp2", "cp3"]).state;
    let headline = &mut state.headline;
    (headline.affected, headline.sure) = (Some("Everybody.".to_owned()), Some("likely".to_owned()));
    headline.next = (1..=6).map(|number| format!("Step {number}, {}", "which is long, ".repeat(6))).collect();
    headline.changed = Some("cp1 was upgraded, ".repeat(9));
    (headline.owner, headline.runbook) = (Some("Ann".to_owned()), Some("https://wiki.example/etcd".to_owned()));
    let labels = |lines: &[String]| {
        let labels = lines[1..].iter().map(|line| line.get(..10).unwrap_or("").trim());
        Vec::from_iter(labels.filter(|label| !label.is_empty() && !label.contains('…'))).join(", ")
    };
    let all_steps = "affects, why, you  1., 2., 3., 4., 5., 6., defib";
    for (height, expected) in [
        (23, format!("{all_steps}, changed, owner, runbook")),
        (20, format!("{all_steps}, owner, runbook")),
        (19, "affects, why, you  1., 2., 3., 4., defib, owner, runbook".to_owned()),
    ] {
        let lines = status(&state, &[], "defib", height);
        assert!(labels(&lines).starts_with(&expected) && lines.len() <= height, "{height}: {lines:#?}");
        let (text, cause) = (flat(&lines.join("\n")), state.headline.cause.as_deref().unwrap());
        assert!(text.contains(&flat(&format!("(likely) {cause}"))), "the cause is never cut: {lines:#?}");
        assert_eq!(text.contains("not shown: 2 steps"), height == 19, "{lines:#?}");
        assert_eq!(text.contains("… owner Ann"), height == 23, "{lines:#?}");
        assert!(!text.contains("WHERE"), "{lines:#?}");
    }
    assert!(status(&state, &[], "defib", 40).join("\n").contains("WHERE"));
}

#[test]
fn what_finds_no_room_is_counted() {
    let nodes: Vec<_> = (1..=9).map(|number| format!("control-plane-{number}")).collect();
    let mut report = all_down(&nodes.iter().map(String::as_str).collect::<Vec<_>>());
    for (number, unknown) in report.state.unknown.iter_mut().enumerate() {
        unknown.why = format!("reason {number}");
    }
    let text = screen(&report);
    fits(&text);
    assert!(text.contains("… not shown: "), "{text}");
    assert!(flat(&text).contains("why control-plane-1 does not answer on any port (also control-plane-2,"), "{text}");
}

#[test]
fn would_be_done_is_said_once_for_all_patients_and_what_comes_next_can_be_run() {
    let mut report = report(&["cp1", "cp2"]);
    for node in ["cp1", "cp2"] {
        report.state.decisions.push(Plan {
            playbook: "restart-kubelet".to_owned(),
            node: node.to_owned(),
            would: true,
            aside: false,
            unproven: false,
            passed: Vec::new(),
            holds: vec![hold("authority", "mode is observe")],
        });
    }
    let text = screen(&report);
    fits(&text);
    assert!(text.contains("  ready    restart-kubelet cp1 cp2; only mode is observe\n"), "{text}");
    assert!(text.contains("NEXT  defib --config lab.yaml recover\n"), "{text}");
}

#[test]
fn a_risk_warns_and_advice_comes_last_and_neither_is_an_outage() {
    let mut report = report(&["cp1", "cp2"]);
    report.state.headline.state = Level::Risk;
    let risk = |rule: &str, class: &str| Open {
        class: class.to_owned(),
        ..finding(rule, "cp1", "steal 40 % (limit 20 %)", &[])
    };
    report.state.findings = vec![risk("host-starved", "risk"), risk("etcd-fragmented", "advice")];
    report.state.unknown =
        vec![Unknown { class: "risk".to_owned(), ..unknown("etcd-slow-disk", "cp1", "needs two scrapes") }];
    let text = screen(&report);
    assert!(text.starts_with("! AT RISK prod: "));
    assert!(!text.contains('✗'), "{text}");
    let place = |words: &str| text.find(words).unwrap_or_else(|| panic!("{words}: {text}"));
    assert!(place("[host-starved]") < place("[etcd-fragmented]"), "{text}");
    assert!(place("[etcd-fragmented]") < place("? 1 risk is not judged by one look: etcd-slow-disk"), "{text}");
    report.state.headline.state = Level::Outage;
    report.state.findings.push(finding("etcd-no-leader", "cluster", "none", &[named("host-starved", "cp1")]));
    let text = screen(&report);
    assert!(text.contains("CAUSES") && !text.contains("RISKS"), "a risk that explains stands among the causes: {text}");
}

#[test]
fn a_member_without_a_leader_is_not_ok() {
    let mut report = report(&["cp1", "cp2", "cp3"]);
    report.state.findings = vec![finding("etcd-no-leader", "cluster", "", &[])];
    report.state.unknown =
        vec![Unknown { layer: "etcd".to_owned(), ..unknown("etcd-member-down", "cp2", "port closed") }];
    let screen = screen(&report);
    let row = screen.lines().find(|line| line.starts_with("etcd ")).unwrap();
    let cells: Vec<_> = row.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect();
    assert_eq!(cells, ["etcd", "✗ no leader", "? unknown", "✗ no leader"], "{screen}");
}

#[test]
fn the_holder_of_the_address_is_named_where_it_is_known() {
    let mut report = report(&["cp1", "cp2"]);
    report.state.vip_holder = Some("cp2".to_owned());
    assert!(screen(&report).contains("vip        ✓ ok on cp2\n"));
    report.state.vip_holder = None;
    assert!(screen(&report).contains("vip        ✓ ok\n"));
}

#[test]
fn what_led_from_the_root_to_the_outage_is_told_by_the_shortest_way() {
    let mut report = report(&["cp1", "cp2"]);
    let (short, down, lost) =
        (named("machine-memory-short", "cp1"), named("apiserver-down", "cp1"), named("vip-lost", "cluster"));
    report.state.root = Some(short.clone());
    report.state.headline.cause = Some("cp1 is short of memory: 88 MiB are left".to_owned());
    let risk = finding("machine-memory-short", "cp1", "88 MiB are left", &[]);
    report.state.findings.push(Open { class: "risk".to_owned(), ..risk });
    report
        .state
        .findings
        .push(Open { class: "degraded".to_owned(), ..finding("apiserver-down", "cp1", "refused", &[short]) });
    report.state.findings.push(finding("vip-lost", "cluster", "refused", &[down]));
    let why = report.state.why();
    let expected = "cp1 is short of memory: 88 MiB are left → the API server of cp1 does not run";
    assert_eq!((why.as_deref(), report.state.findings[2].key == lost), (Some(expected), true));
}

#[test]
fn the_table_stays_aligned_and_has_a_row_for_a_cause_in_the_whole_cluster() {
    let mut state = report(&["cp1", "cp2"]).state;
    let of = |layer: &str, rule, scope| Open { layer: layer.to_owned(), ..finding(rule, scope, "seen", &[]) };
    state.findings =
        vec![of("apiserver", "apiserver-certificate-expired", "cp1"), of("etcd", "etcd-no-space", "cluster")];
    state.root = Some(named("etcd-no-space", "cluster"));
    let lines = status(&state, &[], "defib", 40);
    let row = |begin: &str| lines.iter().find(|line| line.starts_with(begin)).expect(begin);
    let column = |begin, text| row(begin).split(text).next().unwrap().chars().count();
    assert_eq!(column("WHERE", "cp2"), column("apiserver", "✓"), "{lines:#?}");
    assert!(row("cluster").ends_with("✗ no-space"), "{lines:#?}");
}
