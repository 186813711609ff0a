//! Tests what comes first on a page: the cause and the steps, the outlook of a healthy cluster, the recommended action.

use defib_engine::action::ActionRiskLevel;
use defib_engine::interface::command::{RecoveryPlan, RecoveryPreview};
use defib_engine::interface::record::IncidentCloseReason;
use defib_engine::interface::status::NodeMetrics;

use super::super::super::long_term_history::DAY_MS;
use super::*;
use crate::api::{IncidentKeyFacts, IncidentReport, ReportStatement};

fn render_outage_page_with_headline(change: impl FnOnce(&mut ClusterHeadline)) -> String {
    with_page_context(&prod_cluster(), Some(&outage_status()), &[], Duration::ZERO, |ctx| {
        let mut state = ctx.state.clone();
        change(&mut state.headline);
        render_cluster_page(&ClusterPageContext { state: &state, ..ctx })
    })
}

fn report_filled_with(text: &str) -> IncidentReport {
    let statements =
        vec![ReportStatement { text: text.to_owned(), cited_row_seqs: vec![7], ..ReportStatement::default() }];
    IncidentReport {
        api_version: 1,
        simulated: false,
        cluster: "prod".to_owned(),
        incident: "I-7".to_owned(),
        worst_level: HealthLevel::Outage,
        began_at_ms: NOW_MS - 3 * DAY_MS,
        ended_at_ms: Some(NOW_MS - 2 * DAY_MS),
        close_reason: Some(IncidentCloseReason::Resolved),
        outage_duration_ms: 372_900,
        root_cause: Some((&finding_key("machine-unreachable", Some("cp3"))).into()),
        summary: statements.clone(),
        key_facts: IncidentKeyFacts {
            what_happened: statements[0].clone(),
            outage_count: 1,
            resolution: statements.clone(),
            ..IncidentKeyFacts::default()
        },
        impact: statements.clone(),
        cause_statements: statements.clone(),
        causal_chain: statements.clone(),
        preceding_changes: statements.clone(),
        timeline: statements.clone(),
        actions_taken: statements.clone(),
        playbooks_lacking_permission: statements.clone(),
        blocked_playbooks: statements.clone(),
        follow_ups: statements,
        node_logs: Vec::new(),
        journal_gaps: Vec::new(),
    }
}

#[test]
fn impact_cause_and_steps_come_first() {
    let page = render_outage_page_with_headline(|headline| {
        (headline.impact, headline.owner_contact) = (Some("Pods go on.".into()), Some("ann".to_owned()));
        (headline.cause_confidence, headline.recent_changes) =
            (Some("likely".to_owned()), Some("a roll-out".to_owned()));
    });
    let text = strip_tags(&page);
    let order = [
        "Pods go on.",
        "Owner: ann",
        "Likely root cause",
        "Recent changes: a roll-out",
        "Let defib repair it",
        "Or repair it manually",
        "What defib is doing",
    ];
    let positions: Vec<_> = order
        .iter()
        .chain(&["Components", "Causal chain"])
        .map(|expected| text.find(expected).expect(expected))
        .collect();
    assert!(positions.is_sorted(), "{text}");
    assert!(page.contains(r#"href="/clusters/prod/incidents/I-7""#), "{page}");
}

#[test]
fn recovery_link_precedes_steps_and_grid_marks_cause() {
    let page = render_outage_page_with_headline(|_| {});
    assert!(page.find("Review repair").unwrap() < page.find("class=\"steps\"").unwrap(), "{page}");
    assert!(page.contains("data-cause>node") && page.matches("data-cause").count() == 1, "{page}");
}

#[test]
fn repair_is_an_alternative_to_the_numbered_steps_and_the_causal_chain_is_collapsed() {
    let page = render_outage_page_with_headline(|headline| {
        headline.suggested_repair = Some(crate::api::SuggestedRepair {
            step_index: 0,
            playbook: "revive-vm".to_owned(),
            command: "defib recover".to_owned(),
            needs_approval: false,
            description: crate::api::DisplayText::instruction("Confirm: `defib recover`.".to_owned()),
        });
        headline.next_steps = vec!["Let defib repair this.".into(), "Start cp3.".into()];
    });
    assert!(
        page.contains(r#"<h2>Or repair it manually</h2></div><ol class="steps"><li>Start cp3.</li></ol>"#),
        "{page}"
    );
    assert!(strip_tags(&page).contains("Review repair…Confirm: defib recoverOr repair it manuallyStart"), "{page}");
    assert!(page.contains(r#"<details id="why-fold">"#), "{page}");
}

#[test]
fn manual_steps_stay_an_alternative_while_an_approved_plan_runs() {
    let follow_up = FollowUpRun { playbook: "restart-kubelet".to_owned(), node: "cp2".to_owned() };
    let status = ClusterStatus { approved_follow_ups: vec![follow_up], ..outage_status() };
    let page = with_page_context(&prod_cluster(), Some(&status), &[], Duration::ZERO, |ctx| render_cluster_page(&ctx));
    assert!(page.contains("<h2>If the repair does not help</h2>") && !page.contains("Review repair"), "{page}");
}

#[test]
fn last_outage_counts_repeated_outages_and_names_the_reports_root_cause() {
    let mut report = report_filled_with("cp1 and cp2 were low on memory.");
    report.key_facts.outage_count = 11;
    report.key_facts.cause = report.summary.first().cloned();
    let history = UptimeHistory { daily_uptime: Vec::new(), last_outage_report: Some(report.into()) };
    let text = with_page_context(&prod_cluster(), Some(&healthy_status()), &[], Duration::ZERO, |ctx| {
        strip_tags(&render_cluster_page(&ClusterPageContext { uptime_history: Some(&history), ..ctx }))
    });
    let expected = "Started 3d ago: 11 outages, 6m12s in totalRoot cause: cp1 and cp2 were low on memory.";
    assert!(text.contains(expected), "{text}");
}

#[test]
fn health_history_of_a_week_is_labeled_with_dates() {
    let chart = with_page_context(&prod_cluster(), Some(&healthy_status()), &[], Duration::ZERO, |ctx| {
        layer_history_chart::render_section(&ClusterPageContext { history_window: HistoryWindow::Week, ..ctx })
    });
    let text = strip_tags(&chart.into_string());
    assert!(text.contains("2026-11-19 last 7d 2026-11-26"), "{text}");
}

#[test]
fn new_or_short_outage_has_a_visible_bar() {
    let row =
        |ago_s: i64, etcd| RecordRow::from_columns(1, NOW_MS - ago_s * 1_000, "prod", "layers", json!({"etcd": etcd}));
    let width = |status: &ClusterStatus, rows: &[RecordRow], history_window| {
        let render = |ctx: ClusterPageContext<'_>| {
            layer_history_chart::render_section(&ClusterPageContext { history_window, is_live_update: true, ..ctx })
                .into_string()
        };
        let chart_html = with_page_context(&prod_cluster(), Some(status), rows, Duration::ZERO, render);
        let bar = chart_html.split_once("<rect class=\"outage\"").expect(&chart_html).1;
        bar.split_once("width=\"").unwrap().1.split_once('%').unwrap().0.parse::<f64>().unwrap()
    };
    for (duration_s, min_width) in [(0, 1.5), (3, 9.0), (10, 30.0), (100, 30.0), (1_200, 30.0), (9_000, 99.0)] {
        let mut status = outage_status();
        for finding in &mut status.findings {
            finding.started_at = UnixMs(NOW_MS - duration_s * 1_000);
            finding.standing = defib_engine::finding::Standing::Present(finding.started_at);
        }
        assert!(
            width(&status, &[row(duration_s, "outage"), row(10_000, "well")], HistoryWindow::Auto) >= min_width,
            "{duration_s}"
        );
    }
    let ended = [row(30, "well"), row(40, "outage"), row(10_000, "well")];
    assert!(
        width(&healthy_status(), &ended, HistoryWindow::Auto) >= 15.0
            && width(&healthy_status(), &ended, HistoryWindow::Day) >= 1.5
    );
}

#[test]
fn report_header_shows_why_the_incident_ended() {
    for (reason, tag) in [
        (IncidentCloseReason::Resolved, ">resolved<"),
        (IncidentCloseReason::Unmonitored, ">recovery unconfirmed<"),
        (IncidentCloseReason::MergedInto("I-6".to_owned()), ">merged<"),
    ] {
        let report = IncidentReport { close_reason: Some(reason), ..report_filled_with("A detail.") };
        let page =
            render_incident_page(&prod_cluster(), OperatingMode::Observe, &[], PAGE_TIMESTAMPS, &report, &[], None);
        assert!(page.contains(tag), "{page}");
    }
}

#[test]
fn report_starts_with_summary_and_collapses_the_rest() {
    let statement = |text: &str| ReportStatement { text: text.to_owned(), ..ReportStatement::default() };
    let what_happened = statement("Outage of 6 minutes.");
    let resolution = vec![statement("defib ran x.")];
    let event = |index| ReportStatement { is_milestone: index % 4 == 3, ..statement(&format!("E{index}.")) };
    let report = IncidentReport {
        key_facts: IncidentKeyFacts {
            what_happened,
            outage_count: 1,
            impact: Some(statement("Pods go on.")),
            cause: Some(statement("a disk.")),
            suspect_change: None,
            resolution,
        },
        cause_statements: vec![statement("a disk: it is full.")],
        timeline: (0..40).map(event).collect(),
        ..report_filled_with("A detail.")
    };
    let page = render_incident_page(&prod_cluster(), OperatingMode::Observe, &[], PAGE_TIMESTAMPS, &report, &[], None);
    let uncollapsed_text = strip_tags(page.split("<details").next().unwrap());
    let expected = "Root causeA disk. It is full.SummaryOutage of 6 minutes.ImpactPods go on.\
                 Resolutiondefib ran x.Action itemsA detail.Timeline (UTC)\
                 E0.E3.E7.E11.E15.E19.… 2 more key events …E31.E35.E39.";
    assert!(uncollapsed_text.ends_with(expected), "{uncollapsed_text}");
    let all_events: String = (0..40).map(|index| event(index).text).collect();
    assert!(strip_tags(&page).contains(&all_events) && !page.contains(" open=\""), "{page}");
}

#[test]
fn a_runbook_is_a_link_only_to_the_web() {
    let page = |runbook: &str| render_outage_page_with_headline(|headline| headline.runbook = Some(runbook.to_owned()));
    assert!(page("https://wiki.example/a?b&c").contains(r#"<a href="https://wiki.example/a?b&amp;c" rel="#));
    for runbook in ["javascript://%0aalert(1)", "file:///etc/runbook", "the red folder", "//wiki.example"] {
        assert!(page(runbook).contains(&format!("Runbook: <b>{runbook}</b>")), "{runbook}");
    }
}

#[test]
fn every_live_section_exists_on_the_page() {
    with_page_context(&prod_cluster(), Some(&outage_status()), &sample_journal_rows(), Duration::ZERO, |ctx| {
        let page = render_cluster_page(&ctx);
        for (id, _) in render_cluster_page_update(&ctx).sections {
            assert_eq!(page.matches(&format!(" id=\"{id}\"")).count(), 1, "{id}");
        }
    });
}

#[test]
fn healthy_page_shows_uptime_last_outage_and_next_expiry() {
    let certificate_expiring_in = |days: i64| NodeMetrics {
        certificate_not_after: Some(UnixMs(NOW_MS + days * DAY_MS)),
        ..NodeMetrics::default()
    };
    let node_metrics =
        [("cp1".to_owned(), certificate_expiring_in(300)), ("cp2".to_owned(), certificate_expiring_in(41))].into();
    let day = DailyUptime {
        cluster: "prod".to_owned(),
        days_since_epoch: NOW_MS / DAY_MS - 3,
        watched_minutes: 1440.0,
        outage_minutes: 6.2,
    };
    let history = UptimeHistory { daily_uptime: vec![day], last_outage_report: Some(report_filled_with("").into()) };
    let status = ClusterStatus { node_metrics, ..healthy_status() };
    let page = with_page_context(&prod_cluster(), Some(&status), &[], Duration::ZERO, |ctx| {
        render_cluster_page(&ClusterPageContext { uptime_history: Some(&history), ..ctx })
    });
    for expected in [
        "Uptime of 192.0.2.100:6443",
        "About 6m of downtime in 24h of monitoring.99.56%",
        "Last outageStarted 3d ago, lasted 6m12s",
        "Incident report I-7",
        "Expires in 41 daysThe certificate on cp2 has the earliest expiry date, 2027-01-06.",
        "Top riskNone detected",
    ] {
        assert!(strip_tags(&page).contains(expected), "{expected:?} is not in {}", strip_tags(&page));
    }
    assert!(page.contains("The last 4 days. outage: 1, not monitored: 3"), "{page}");
}

#[test]
fn the_list_of_clusters_has_the_cause_and_the_duration() {
    let text = strip_tags(&render_overview_page(
        &[summarize_cluster(&prod_cluster(), OperatingMode::Observe, Some(&outage_status()))],
        &DailyUptimeByCluster::new(),
        PAGE_TIMESTAMPS,
    ));
    assert!(text.contains("Root cause: cp3 ") && text.contains("for 2m40s"), "{text}");
}

#[test]
fn escapes_report_statements() {
    let page = render_incident_page(
        &prod_cluster(),
        OperatingMode::Observe,
        &[],
        PAGE_TIMESTAMPS,
        &report_filled_with("<img src=x>: `a \"><img>`."),
        &[],
        None,
    );
    assert!(!page.contains("<img") && page.matches("&lt;img src=x&gt;").count() == 11, "{page}");
    assert!(strip_tags(&page).contains("6m12s of downtime") && !page.contains("Monitoring gaps"), "{page}");
}

#[test]
fn top_card_is_a_repair_and_states_reversibility() {
    let plan = |playbook: &str, node: &str, step: &str, risk_level| RecoveryPlan {
        playbook: playbook.to_owned(),
        node: node.to_owned(),
        trigger_finding: Some(finding_key("host-starved", Some(node))),
        steps: vec![format!("collect-evidence on {node}"), format!("{step} on {node}")],
        risk_level,
        playbook_test_evidence: PlaybookTestEvidence::SimulatedOnly,
        check_results: SafetyCheckResults::default(),
        remaining_runs_text: String::new(),
        verification_text: String::new(),
        fingerprint: String::new(),
    };
    let top_card_text = |plans: &[RecoveryPlan]| {
        let preview = RecoveryPreview { cluster: "prod".to_owned(), plans: plans.to_vec() };
        let daemon_settings = StatusHubSettings::default();
        let preview_and_options = (Ok(&preview), RecoverOptions::default());
        let page = render_recovery_page(
            &prod_cluster(),
            &daemon_settings,
            &[],
            PAGE_TIMESTAMPS,
            Some(&outage_status()),
            preview_and_options,
            Some(&form_token()),
        );
        strip_tags(page.split("class=\"folds\"").next().unwrap())
    };
    let plans = [
        plan("quorum-lost", "cp1", "collect-evidence", ActionRiskLevel::ReadOnly),
        plan("replace", "cp1", "replace-member", ActionRiskLevel::ErasesMachine),
        plan("prioritise", "cp2", "prioritise-vm", ActionRiskLevel::AffectsOneService),
        plan("prioritise", "cp3", "prioritise-vm", ActionRiskLevel::AffectsOneService),
    ];
    let text = top_card_text(&plans);
    for expected in [
        "Recommended actionRaise the CPU priority of cp2&#39;s VM",
        "Can it be undone?Yes.",
        "Then run these repairs if they are still neededRaise the CPU priority of cp3&#39;s VM",
    ] {
        assert!(text.contains(expected), "{expected:?} is not in {text}");
    }
    assert_eq!(text.matches("to confirm").count(), 1, "{text}");
    assert!(text.find("to confirm").unwrap() < text.find("Or repair it manually").unwrap(), "{text}");
    assert!(top_card_text(&plans[..2]).contains("No automatic repair available"));
    let reboot = |node| plan("reboot", node, "reboot-node default", ActionRiskLevel::InterruptsMachine);
    let reboots = top_card_text(&[reboot("cp1"), reboot("cp2")]);
    assert!(
        reboots.contains("undone?Nothing to undo. The node is down")
            && reboots.contains("The playbook can also run on cp2"),
        "{reboots}"
    );
    for text in [reboots, top_card_text(&[plans[2].clone(), reboot("cp1")])] {
        assert!(!text.contains("Then run"), "a reboot needs its own confirmation: {text}");
    }
}
