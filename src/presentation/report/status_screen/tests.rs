//! The limits of the screens: 30 lines for `check`, 24 for `status`, 80 columns, no cut word, and nothing shown twice.

use defib_engine::interface::settings::OperatingMode;
use defib_engine::interface::status::ClusterStatus;
use defib_journal::{CauseTextParts, HeadlineTextParts};
use serde_json::Value;

use super::*;
use crate::api::{
    BlockerJson, FindingKeyJson, MonitoredClusterInfo, ProbeResultJson, UnblockCategory, UnblockConditionJson,
    UnevaluatedFindingJson, UnknownReasonJson,
};
use crate::report::terminal_page::TERMINAL_COLUMNS;

const UNRESPONSIVE: &str = "silent on every path: talos.services timed-out, etcd.status timed-out, apiserver timed-out";

fn finding_key(finding: &str, scope: &str) -> FindingKeyJson {
    FindingKeyJson { finding: finding.to_owned(), scope: scope.to_owned() }
}

fn finding(finding: &str, scope: &str, text: &str, explained_by: &[FindingKeyJson]) -> OpenFindingJson {
    let layer = if scope == "cluster" { "vip" } else { "machine" };
    OpenFindingJson {
        key: finding_key(finding, scope),
        layer: layer.to_owned(),
        severity: "outage".to_owned(),
        opened_at_ms: 0,
        evidence: text.to_owned(),
        next_steps: Vec::new(),
        explained_by: explained_by.to_vec(),
        is_flapping_and_currently_clear: false,
    }
}

fn unevaluated_finding(finding: &str, scope: &str, reason_text: &str) -> UnevaluatedFindingJson {
    UnevaluatedFindingJson {
        key: finding_key(finding, scope),
        layer: "apiserver".to_owned(),
        severity: "outage".to_owned(),
        message: reason_text.to_owned(),
        reason: UnknownReasonJson::Unrecognized,
    }
}

fn blocker(check: &'static str, text: &str) -> BlockerJson {
    let unblock_text = "when talos.services answers".to_owned();
    BlockerJson {
        safety_check_name: check.to_owned(),
        text: text.to_owned(),
        message_values: Value::Null,
        unblock_text,
        unblock_category: UnblockCategory::StateChanges,
        unblock_condition: UnblockConditionJson::Other,
    }
}

fn outage_report(nodes: &[&str]) -> CheckReport {
    let nodes = nodes.iter().map(|node| (*node).to_owned()).collect();
    let vip = Some("10.0.0.100:6443".to_owned());
    let cluster = MonitoredClusterInfo { name: "prod".to_owned(), nodes, vip, ..MonitoredClusterInfo::default() };
    let mut report = crate::api::build_check_report(
        cluster.with_operating_mode(OperatingMode::Observe),
        &ClusterStatus::default(),
        &[],
        Vec::new(),
    );
    report.state.headline.health_level = HealthLevel::Outage;
    report
        .state
        .headline
        .set_description(HeadlineTextParts::from_statement("The API cannot be reached at 192.0.2.100:6443"));
    report.state.headline.current_activity_text = "nothing".to_owned();
    report
}

fn set_cause(report: &mut CheckReport, title: &str, evidence: &str) {
    let headline = &mut report.state.headline;
    headline.cause_description = Some(format!("{title}: {evidence}").into());
    headline.cause_text_parts = Some(CauseTextParts {
        title: Some(title.to_owned()),
        evidence: vec![evidence.to_owned()],
        ..CauseTextParts::default()
    });
}

fn screen(report: &CheckReport) -> String {
    render_check_screen(report, "defib --config lab.yaml", false).iter().map(|line| format!("{line}\n")).collect()
}

#[test]
fn shows_direct_route_while_vip_is_lost() {
    let mut report = outage_report(&["cp1", "cp2"]);
    report.state.api_route.ready_apiservers = vec!["cp2".to_owned(), "cp1".to_owned()];
    assert!(!screen(&report).contains("ACCESS"));
    report.state.api_route.bypasses_vip = true;
    assert!(
        screen(&report).contains("\nACCESS     the VIP is failing; connect directly to cp2\n"),
        "{}",
        screen(&report)
    );
}

/// No node responds, so the state of every component is unknown, and several checks block every playbook.
fn all_nodes_down_report(nodes: &[&str]) -> CheckReport {
    let mut report = outage_report(nodes);
    let machines: Vec<_> = nodes.iter().map(|node| finding_key("machine-unreachable", node)).collect();
    report.state.root_cause = machines.first().cloned();
    set_cause(&mut report, &finding_title("machine-unreachable", nodes), UNRESPONSIVE);
    for node in nodes {
        report.state.open_findings.push(finding("machine-unreachable", node, UNRESPONSIVE, &[]));
        for (rule, probe) in [
            ("etcd-member-down", "etcd.status"),
            ("etcd-member-hung", "etcd.status"),
            ("apiserver-down", "apiserver"),
            ("apiserver-not-ready", "apiserver"),
            ("apiserver-crash-looping", "talos.containers"),
            ("kubelet-down", "talos.services"),
        ] {
            report.state.unevaluated_findings.push(unevaluated_finding(
                rule,
                node,
                &format!("{probe}: no answer within 2s"),
            ));
        }
        report.state.playbook_evaluations.push(PlaybookDecisionJson {
            playbook: "restart-kubelet".to_owned(),
            node: (*node).to_owned(),
            lacks_only_operator_permission: false,
            is_inapplicable_or_read_only: false,
            is_read_only: false,
            is_only_tested_in_simulation: false,
            passed_checks: Vec::new(),
            blockers: vec![
                blocker("authority", "mode is observe"),
                blocker("talos-reachable", "talos.services: no answer within 2s"),
                blocker("etcd-member-serving", &format!("etcd on {node} does not answer, and is not proven dead")),
            ],
        });
    }
    report.state.open_findings.push(finding(
        "vip-lost",
        "cluster",
        "no answer at 192.0.2.100:6443 within 2s",
        &machines,
    ));
    report.probe_results.push(ProbeResultJson {
        target: "cluster".to_owned(),
        kind: "vip",
        outcome: "timed-out".to_owned(),
        failure_message: "no answer within 2s".to_owned(),
        duration_ms: 2_000,
    });
    report
}

fn assert_fits(text: &str) {
    assert!(text.lines().count() <= MAX_CHECK_SCREEN_LINES, "{} lines:\n{text}", text.lines().count());
    assert!(text.lines().all(|line| line.chars().count() <= TERMINAL_COLUMNS), "{text}");
}

/// The text without its line breaks, so that a search finds wrapped sentences.
fn unwrap_lines(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn cluster_wide_checks_are_not_listed_like_a_node() {
    let describe = |scopes: &[&str]| describe_skipped_check_scopes(&scopes.iter().copied().collect());
    assert_eq!(describe(&[CLUSTER_SCOPE]), "could not run");
    assert_eq!(describe(&["cp1", CLUSTER_SCOPE]), "could not run for cp1 and the cluster");
    assert_eq!(describe(&["cp1", "cp2"]), "could not run for cp1 and cp2");
}

#[test]
fn three_nodes_down_fit_on_one_screen_with_every_reason() {
    let text = screen(&all_nodes_down_report(&["cp1", "cp2", "cp3"]));
    assert_fits(&text);
    let flat = unwrap_lines(&text);
    for part in [
        format!("why cp1, cp2 and cp3 are unreachable {UNRESPONSIVE}").as_str(),
        "✗ cp1, cp2 and cp3 are unreachable [machine-unreachable]",
        "[vip-lost]: no answer at 192.0.2.100:6443 within 2s. Caused by machine-unreachable",
        "? 2 checks could not run for cp1, cp2 and cp3: apiserver: no answer within 2s",
        "blocked restart-kubelet on cp1, cp2 and cp3: talos.services: no answer within 2s",
        "No changes were made.",
        "NEXT defib --config lab.yaml recover --dry-run",
    ] {
        assert!(flat.contains(part), "{part}\nin\n{text}");
    }
    assert!(!flat.contains("…") && !flat.contains("authority"), "nothing is cut or left out:\n{text}");
}

#[test]
fn next_steps_displace_node_table() {
    let mut state = all_nodes_down_report(&["cp1", "cp2", "cp3"]).state;
    let headline = &mut state.headline;
    (headline.impact, headline.cause_confidence) = (Some("Everybody.".into()), Some("likely".to_owned()));
    headline.next_steps =
        (1..=6).map(|number| format!("Step {number}, {}", "which is long, ".repeat(6)).into()).collect();
    headline.recent_changes = Some("cp1 was upgraded, ".repeat(9));
    (headline.owner_contact, headline.runbook) = (Some("Ann".to_owned()), Some("https://wiki.example/etcd".to_owned()));
    let labels = |lines: &[String]| {
        let labels = lines[1..].iter().map(|line| line.get(..10).unwrap_or("").trim());
        Vec::from_iter(labels.filter(|label| !label.is_empty() && !label.contains('…'))).join(", ")
    };
    let all_steps = "impact, why, next 1., 2., 3., 4., 5., 6., defib";
    for (height, expected) in [
        (22, format!("{all_steps}, change, owner, runbook")),
        (19, format!("{all_steps}, owner, runbook")),
        (18, "impact, why, next 1., 2., 3., 4., defib, owner, runbook".to_owned()),
    ] {
        let lines = render_status_screen(&state, &[], "defib", height);
        assert!(labels(&lines).starts_with(&expected) && lines.len() <= height, "{height}: {lines:#?}");
        let text = unwrap_lines(&lines.join("\n"));
        let cause = format!("likely cause: cp1, cp2 and cp3 are unreachable {UNRESPONSIVE}");
        assert!(text.replace(';', "").contains(&cause), "the cause is never cut: {lines:#?}");
        assert_eq!(text.contains("not shown: 2 more troubleshooting steps"), height == 18, "{lines:#?}");
        assert_eq!(text.contains("… owner Ann"), height == 22, "{lines:#?}");
        assert!(!text.contains("COMPONENT"), "{lines:#?}");
    }
    assert!(render_status_screen(&state, &[], "defib", 40).join("\n").contains("COMPONENT"));
}

#[test]
fn omitted_entries_are_counted() {
    let nodes: Vec<_> = (1..=9).map(|number| format!("control-plane-{number}")).collect();
    let mut report = all_nodes_down_report(&nodes.iter().map(String::as_str).collect::<Vec<_>>());
    for (number, unknown) in report.state.unevaluated_findings.iter_mut().enumerate() {
        unknown.message = format!("reason {number}");
    }
    let text = screen(&report);
    assert_fits(&text);
    assert!(text.contains("… not shown: "), "{text}");
    assert!(unwrap_lines(&text).contains("why control-plane-1, control-plane-2,"), "{text}");
}

#[test]
fn ready_playbook_is_listed_once_and_next_command_is_runnable() {
    let mut report = outage_report(&["cp1", "cp2"]);
    for node in ["cp1", "cp2"] {
        report.state.playbook_evaluations.push(PlaybookDecisionJson {
            playbook: "restart-kubelet".to_owned(),
            node: node.to_owned(),
            lacks_only_operator_permission: true,
            is_inapplicable_or_read_only: false,
            is_read_only: false,
            is_only_tested_in_simulation: false,
            passed_checks: Vec::new(),
            blockers: vec![blocker("authority", "mode is observe")],
        });
    }
    let text = screen(&report);
    assert_fits(&text);
    assert!(text.contains("  ready    restart-kubelet on cp1 and cp2, but mode is observe\n"), "{text}");
    assert!(text.contains("NEXT  defib --config lab.yaml recover\n"), "{text}");
}

#[test]
fn risk_precedes_advice_and_neither_is_an_outage() {
    let mut report = outage_report(&["cp1", "cp2"]);
    report.state.headline.health_level = HealthLevel::Risk;
    let risk = |rule: &str, severity: &str| OpenFindingJson {
        severity: severity.to_owned(),
        ..finding(rule, "cp1", "steal 40 % (limit 20 %)", &[])
    };
    report.state.open_findings = vec![risk("host-starved", "risk"), risk("etcd-fragmented", "advice")];
    report.state.unevaluated_findings = vec![UnevaluatedFindingJson {
        severity: "risk".to_owned(),
        ..unevaluated_finding("etcd-slow-disk", "cp1", "needs two scrapes")
    }];
    let text = screen(&report);
    assert!(text.starts_with("! AT RISK (prod): "));
    assert!(!text.contains('✗'), "{text}");
    let position = |needle: &str| text.find(needle).unwrap_or_else(|| panic!("{needle}: {text}"));
    assert!(position("[host-starved]") < position("[etcd-fragmented]"), "{text}");
    assert!(
        position("[etcd-fragmented]") < position("? A one-time check cannot evaluate 1 risk: etcd-slow-disk"),
        "{text}"
    );
    report.state.headline.health_level = HealthLevel::Outage;
    report.state.open_findings.push(finding(
        "etcd-no-leader",
        "cluster",
        "none",
        &[finding_key("host-starved", "cp1")],
    ));
    let text = screen(&report);
    assert!(
        text.contains("CAUSAL CHAIN") && !text.contains("RISKS"),
        "a risk that causes an outage belongs in the causal chain: {text}"
    );
}

#[test]
fn a_member_without_a_leader_is_not_ok() {
    let mut report = outage_report(&["cp1", "cp2", "cp3"]);
    report.state.open_findings = vec![finding("etcd-no-leader", "cluster", "", &[])];
    report.state.unevaluated_findings = vec![UnevaluatedFindingJson {
        layer: "etcd".to_owned(),
        ..unevaluated_finding("etcd-member-down", "cp2", "port closed")
    }];
    let screen = screen(&report);
    let row = screen.lines().find(|line| line.starts_with("etcd ")).unwrap();
    let cells: Vec<_> = row.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect();
    assert_eq!(cells, ["etcd", "✗ no leader", "? unknown", "✗ no leader"], "{screen}");
}

#[test]
fn names_vip_holder_if_known() {
    let mut report = outage_report(&["cp1", "cp2"]);
    report.state.vip_holder = Some("cp2".to_owned());
    assert!(screen(&report).contains("vip        ✓ ok on cp2\n"));
    report.state.vip_holder = None;
    assert!(screen(&report).contains("vip        ✓ ok\n"));
}

#[test]
fn why_section_shows_shortest_causal_path() {
    let mut report = outage_report(&["cp1", "cp2"]);
    let short = finding_key("machine-memory-short", "cp1");
    let down = finding_key("apiserver-down", "cp1");
    let lost = finding_key("vip-lost", "cluster");
    report.state.root_cause = Some(short.clone());
    set_cause(&mut report, "cp1 is short of memory", "88 MiB are left");
    let risk = finding("machine-memory-short", "cp1", "88 MiB are left", &[]);
    report.state.open_findings.push(OpenFindingJson { severity: "risk".to_owned(), ..risk });
    report.state.open_findings.push(OpenFindingJson {
        severity: "degraded".to_owned(),
        ..finding("apiserver-down", "cp1", "refused", &[short])
    });
    report.state.open_findings.push(finding("vip-lost", "cluster", "refused", &[down]));
    let consequence = format!("consequence: {}", finding_title("apiserver-down", &["cp1"]));
    let expected = [
        vec!["cp1 is short of memory", "88 MiB are left", consequence.as_str()],
        vec!["cp1 is short of memory", "88 MiB are left"],
        vec!["cp1 is short of memory; 88 MiB are left"],
    ];
    assert_eq!(report.state.cause_texts_longest_first(), expected);
    assert_eq!(report.state.open_findings[2].key, lost);
}

#[test]
fn state_from_an_older_version_is_shown_whole() {
    let mut state = all_nodes_down_report(&["cp1"]).state;
    (state.headline.headline_text_parts, state.headline.cause_text_parts) = (None, None);
    state.headline.state_description = "It is down. Wait.".to_owned();
    assert_eq!(state.status_line(), ("✗ OUTAGE (prod): it is down. Wait".to_owned(), None));
    assert_eq!(state.cause_texts_longest_first()[1], [state.headline.cause_description.as_ref().unwrap().to_string()]);
}

#[test]
fn the_table_stays_aligned_and_has_a_row_for_a_cause_in_the_whole_cluster() {
    let mut state = outage_report(&["cp1", "cp2"]).state;
    let layer_finding =
        |layer: &str, rule, scope| OpenFindingJson { layer: layer.to_owned(), ..finding(rule, scope, "seen", &[]) };
    state.open_findings = vec![
        layer_finding("apiserver", "apiserver-certificate-expired", "cp1"),
        layer_finding("etcd", "etcd-no-space", "cluster"),
    ];
    state.root_cause = Some(finding_key("etcd-no-space", "cluster"));
    let lines = render_status_screen(&state, &[], "defib", 40);
    let row = |prefix: &str| lines.iter().find(|line| line.starts_with(prefix)).expect(prefix);
    let column = |prefix, text| row(prefix).split(text).next().unwrap().chars().count();
    assert_eq!(column("COMPONENT", "cp2"), column("apiserver", "✓"), "{lines:#?}");
    assert!(row("cluster").ends_with("✗ quota exceeded"), "{lines:#?}");
}
