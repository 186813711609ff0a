//! Tests the pages of a healthy, a degraded and an unevaluated cluster, and of a cluster whose names all contain HTML.
//!
//! Stored names in the fixtures: the level `well` means healthy, a `hold` row is a blocker, and an `outcome` row is a
//! finished step. The checks `authority`, `budget` and `when` are the operator's permission, the rate limit and the
//! wait before a run.

mod above_the_fold;
mod graphs;

use defib_engine::diagnosis::ClusterEnvironment;
use defib_engine::finding::{FindingKey, FindingSubject, Severity, StackLayer};
use defib_engine::incident::Incident;
use defib_engine::interface::command::{RecoveryPlan, RecoveryPreview};
use defib_engine::interface::settings::OperatingMode;
use defib_engine::interface::status::{Finding, FollowUpRun, PlaybookDecision, RunStatus, UnevaluatedFinding};
use defib_engine::observation::{ProbeFailure, ProbeKind, TimeoutStage};
use defib_engine::reason::{MessageValue, ReasonMessage, UnknownVerdictReason};
use defib_engine::safety::action_ledger::PlaybookRateLimitUsage;
use defib_engine::safety::blocker::{Blocker, PassedCheck, SafetyCheckResults, UnblockCondition};
use defib_engine::safety::playbook_test_evidence::PlaybookTestEvidence;
use defib_engine::time::{ClockReading, UnixMs};
use defib_journal::RecordBody;
use serde_json::json;

use super::super::forms::RecoverOptions;
use super::*;
use crate::api::{ClusterStateContext, build_cluster_state};
use crate::status_hub::StatusHubSettings;
use crate::testing::open_incident;

const NOW_MS: i64 = 1_795_662_847_000;
const PAGE_TIMESTAMPS: PageTimestamps = PageTimestamps {
    evaluated_at_ms: NOW_MS,
    time_since_main_loop_ran: Duration::ZERO,
    monotonic_now: MonotonicTime(0),
    simulated: false,
};

fn prod_cluster() -> MonitoredClusterInfo {
    MonitoredClusterInfo {
        name: "prod".to_owned(),
        nodes: ["cp1", "cp2", "cp3"].map(str::to_owned).to_vec(),
        node_addresses: ["192.0.2.11", "192.0.2.12", "192.0.2.13"].map(str::to_owned).to_vec(),
        apiserver_addresses: ["192.0.2.11:6443", "192.0.2.12:6443", "192.0.2.13:6443"].map(str::to_owned).to_vec(),
        vip: Some("192.0.2.100:6443".to_owned()),
        environment: ClusterEnvironment::TALOS_ON_PROXMOX,
        allowed_playbooks: vec!["restart-kubelet".to_owned()],
        playbooks: crate::testing::builtin_playbook_catalog(),
        ..MonitoredClusterInfo::default()
    }
}

fn reason(text: &str) -> ReasonMessage {
    ReasonMessage::new("{text}", vec![("text", MessageValue::Text(text.to_owned()))])
}

fn passed_check(check_name: &'static str, text: &str) -> PassedCheck {
    PassedCheck { check_name, reason: reason(text), is_overridden: false }
}

fn finding_key(rule_name: &'static str, node: Option<&str>) -> FindingKey {
    FindingKey {
        rule_name,
        subject: node.map_or(FindingSubject::Cluster, |node| FindingSubject::Node(node.to_owned())),
    }
}

fn finding(key: FindingKey, layer: StackLayer, age_s: i64, text: &str, causes: &[FindingKey]) -> Finding {
    Finding {
        key,
        layer,
        severity: Severity::Outage,
        started_at: UnixMs(NOW_MS - age_s * 1_000),
        standing: defib_engine::finding::Standing::Present(UnixMs(NOW_MS - age_s * 1_000)),
        evidence_text: text.to_owned(),
        explained_by: causes.to_vec(),
    }
}

fn healthy_status() -> ClusterStatus {
    ClusterStatus {
        evaluated_at: ClockReading { monotonic: MonotonicTime(900_000), wall: UnixMs(NOW_MS) },
        is_journal_available: true,
        ..ClusterStatus::default()
    }
}

fn outage_status() -> ClusterStatus {
    let quorum = finding_key("etcd-quorum-lost", None);
    let frozen = finding_key("machine-unreachable", Some("cp3"));
    let mut findings = vec![
        finding(frozen.clone(), StackLayer::Machine, 160, "no answer on any path for 2m40s", &[]),
        finding(
            quorum.clone(),
            StackLayer::Etcd,
            150,
            "1 of 3 members serves, 2 are needed",
            std::slice::from_ref(&frozen),
        ),
        finding(
            finding_key("etcd-member-hung", Some("cp2")),
            StackLayer::Etcd,
            151,
            "TCP is accepted, nothing is answered",
            &[],
        ),
    ];
    for node in ["cp1", "cp2"] {
        let text = format!("{node}'s kubelet waits 2m40s before the next start");
        let down = finding_key("apiserver-crash-looping", Some(node));
        findings.push(finding(down, StackLayer::Apiserver, 120, &text, std::slice::from_ref(&quorum)));
    }
    let causes = [finding_key("apiserver-crash-looping", Some("cp1"))];
    findings.push(finding(finding_key("vip-lost", None), StackLayer::Vip, 100, "connect-timeout", &causes));
    let incident = Incident {
        id: "I-7".to_owned(),
        last_opened_at: MonotonicTime(740_000),
        first_opened_at: MonotonicTime(740_000),
        ..open_incident(frozen, &findings)
    };
    ClusterStatus {
        findings,
        unevaluated_findings: [UnevaluatedFinding {
            key: finding_key("apiserver-down", Some("cp3")),
            layer: StackLayer::Apiserver,
            severity: Severity::Outage,
            reason: UnknownVerdictReason::TargetFailed {
                probe: ProbeKind::NodeContainers,
                failure: ProbeFailure::Timeout(TimeoutStage::Response),
            },
        }]
        .into(),
        open_incidents: vec![incident],
        playbook_decisions: blocked_decisions(),
        ..healthy_status()
    }
    .with_verdict(Default::default())
}

fn blocked_decisions() -> Vec<PlaybookDecision> {
    let blocker =
        |check_name, text: &str, unblock_condition| Blocker { check_name, reason: reason(text), unblock_condition };
    let decision = |node: &str, blockers| PlaybookDecision {
        playbook: "restart-kubelet".to_owned(),
        node: node.to_owned(),
        action: None,
        trigger_finding: finding_key("apiserver-down", Some(node)),
        check_results: SafetyCheckResults {
            passed_checks: vec![passed_check("fresh", "7 probes, the oldest 2.1s")],
            blockers,
        },
        test_evidence: PlaybookTestEvidence::SimulatedOnly,
    };
    vec![
        decision("cp1", vec![blocker("authority", "mode observe", UnblockCondition::OperatorIntervention)]),
        decision(
            "cp2",
            vec![
                blocker(
                    "quorum",
                    "1 of 3 members serves, 2 are needed",
                    UnblockCondition::WhenFindingResolves("etcd-quorum-lost"),
                ),
                blocker("budget", "cp2 2 of 2 per 1h used", UnblockCondition::AtTime(MonotonicTime(2_340_000))),
            ],
        ),
    ]
}

fn sample_journal_rows() -> Vec<RecordRow> {
    let row =
        |seq, ago_s: i64, kind: &str, body| RecordRow::from_columns(seq, NOW_MS - ago_s * 1_000, "prod", kind, body);
    let levels =
        |machine, etcd, apiserver, vip| json!({"machine": machine, "etcd": etcd, "apiserver": apiserver, "vip": vip});
    let mut rows = vec![
        row(1, 800, "start", json!({"version": "0.1.0", "mode": "observe"})),
        row(2, 795, "layers", levels("unknown", "unknown", "unknown", "unknown")),
        row(3, 785, "layers", levels("well", "well", "well", "well")),
        row(4, 500, "start", json!({"version": "0.1.0", "mode": "observe", "lived_until_ms": NOW_MS - 560_000})),
        row(5, 490, "layers", levels("well", "well", "well", "well")),
        row(6, 160, "layers", levels("outage", "outage", "well", "well")),
        row(
            7,
            160,
            "finding",
            json!({"finding": "machine-unreachable", "scope": "cp3", "change": "raised", "text": "no answer on any path"}),
        ),
        row(8, 120, "layers", levels("outage", "outage", "outage", "outage")),
        row(
            9,
            60,
            "outcome",
            json!({"run": "R-1", "step": "s", "action": "restart-service kubelet on cp1", "outcome": "done",
                   "text": "Talos took it"}),
        ),
        row(
            10,
            20,
            "hold",
            json!({"playbook": "restart-kubelet", "node": "cp2", "check": "quorum", "change": "raised", "text": "1 of 3", "lifts": "when etcd-quorum-lost clears"}),
        ),
    ];
    rows.reverse();
    rows
}

/// Builds the context that the page tests share, and passes it to `render`.
fn with_page_context<T>(
    cluster: &MonitoredClusterInfo,
    status: Option<&ClusterStatus>,
    rows: &[RecordRow],
    loop_lag: Duration,
    render: impl FnOnce(ClusterPageContext<'_>) -> T,
) -> T {
    let status = status.map(crate::testing::judged);
    let status = status.as_ref();
    let timestamps = PageTimestamps {
        evaluated_at_ms: NOW_MS,
        time_since_main_loop_ran: loop_lag,
        monotonic_now: MonotonicTime(900_000),
        simulated: false,
    };
    let cluster_summaries = [summarize_cluster(cluster, OperatingMode::Observe, status)];
    let state_context = ClusterStateContext {
        cluster: MonitoredClusterInfo { environment: ClusterEnvironment::TALOS_ON_PROXMOX, ..cluster.clone() },
        evaluated_at_ms: NOW_MS,
        evaluation_age_ms: u64::try_from(loop_lag.as_millis()).unwrap(),
        now: timestamps.monotonic_now,
        ..ClusterStateContext::default()
    };
    render(ClusterPageContext {
        cluster,
        state: &build_cluster_state(state_context, status),
        uptime_history: None,
        mode: OperatingMode::Observe,
        timestamps,
        history_window: HistoryWindow::default(),
        layer_health_history_rows: Ok(rows),
        timeline_rows: rows,
        metric_graphs: None,
        node_log_links: &[],
        cluster_summaries: &cluster_summaries,
        can_submit_commands: true,
        is_live_update: false,
        form_token: None,
        form_result_message: None,
    })
}

fn render_page(
    cluster: &MonitoredClusterInfo,
    status: Option<&ClusterStatus>,
    rows: &[RecordRow],
    loop_lag: Duration,
) -> String {
    let token = form_token();
    with_page_context(cluster, status, rows, loop_lag, |ctx| {
        render_cluster_page(&ClusterPageContext { form_token: Some(&token), ..ctx })
    })
}

fn form_token() -> FormToken {
    FormToken { csrf_token: "secret".to_owned(), nonce: "n1".to_owned() }
}

/// The text of a page without its markup.
fn strip_tags(page: &str) -> String {
    let mut text = String::new();
    let mut in_tag = false;
    for ch in page.chars() {
        match ch {
            '<' => in_tag = true,
            '>' => in_tag = false,
            ch if !in_tag => text.push(ch),
            _ => {}
        }
    }
    text
}

#[test]
fn healthy_page_shows_state_and_timestamp() {
    let page = render_page(&prod_cluster(), Some(&healthy_status()), &sample_journal_rows(), Duration::ZERO);
    let text = strip_tags(&page);
    assert!(text.contains("✓ Healthy All monitored components are healthy"), "{text}");
    assert!(text.contains("as of 03:14:07Z"), "{text}");
    assert!(text.contains("vip✓ ok"), "{text}");
    for id in ["progress", "now", "why", "blocked", "limits"] {
        let absent = format!(r#"<section id="{id}" data-live="" hidden="""#);
        assert!(page.contains(&absent), "{id} must be hidden on a healthy cluster: {page}");
    }
    assert!(
        !page.contains("style=") && !page.contains("<script>") && !page.contains("onclick"),
        "the page must comply with its Content-Security-Policy"
    );
}

#[test]
fn an_outage_names_its_root_since_when_and_why_nothing_is_done() {
    let page = render_page(&prod_cluster(), Some(&outage_status()), &sample_journal_rows(), Duration::ZERO);
    let text = strip_tags(&page);
    for expected in [
        "✗ Outage The Kubernetes API is unreachable at 192.0.2.100:6443 because etcd has lost quorum.",
        "Likely root cause",
        ". No answer on any path for 2m40s",
        "For 2m40s, since 03:11:27Z",
        "defib can restart the kubelet on cp1 (this repair has been tested only in simulation), but automatic repairs \
         are disabled.",
        "Or repair it manually",
        "1 playbook is blocked",
        "1 of 3 members serves, 2 are needed",
        "cp2 2 of 2 per 1h used; defib can retry in 24m",
        "▼ crash-looping",
        "? unknown",
        "The apiserver-down check could not run for cp3: the probe for the containers failed (request timed out)",
    ] {
        assert!(text.contains(expected), "{expected:?} is not in {text}");
    }
    let order = ["vip-lost", "apiserver-crash-looping", "etcd-quorum-lost", "machine-unreachable"];
    let tree = page.split("class=\"tree\"").nth(1).unwrap();
    let positions: Vec<_> = order.iter().map(|rule| tree.find(&format!("<code>{rule}</code>")).unwrap()).collect();
    assert!(positions.is_sorted(), "causes are nested below their effects: {positions:?}");
    assert_eq!(tree.matches("root cause</b>").count(), 1);
    let page =
        with_page_context(&prod_cluster(), Some(&outage_status()), &sample_journal_rows(), Duration::ZERO, |ctx| {
            render_cluster_page(&ClusterPageContext { history_window: HistoryWindow::FifteenMinutes, ..ctx })
        });
    assert!(page.contains("etcd: outage for 2m40s, unknown for 10s, healthy for 9m15s, not monitored for 2m55s"));
    assert!(page.contains("03:13:07Z restarted the kubelet on cp1"));
}

#[test]
fn unevaluated_or_unknown_is_never_green() {
    let unevaluated = render_page(&prod_cluster(), None, &[], Duration::ZERO);
    assert!(strip_tags(&unevaluated).contains("? Unknown Waiting for the first probe results"));
    assert!(!unevaluated.contains(r#"<td class="well""#));
    let unknown_only = ClusterStatus { unevaluated_findings: outage_status().unevaluated_findings, ..healthy_status() };
    let page = render_page(&prod_cluster(), Some(&unknown_only), &sample_journal_rows(), Duration::ZERO);
    let text = strip_tags(&page);
    assert!(
        text.contains(
            "? Unknown defib cannot tell whether the cluster is available: the probe for the containers failed \
             (request timed out)"
        ),
        "{text}"
    );
    assert_eq!(page.matches(r#"<td class="unknown""#).count(), 1);
}

#[test]
fn stale_page_shows_warning() {
    let page = render_page(&prod_cluster(), Some(&healthy_status()), &sample_journal_rows(), Duration::from_secs(30));
    assert!(
        strip_tags(&page)
            .contains("✗ Stale data. The daemon&#39;s main loop has been stalled since 2026-11-26T03:14:07Z"),
        "{page}"
    );
}

#[test]
fn progress_shows_finished_running_and_approved_runs_above_the_cause() {
    let run = RunStatus {
        id: "R-3".into(),
        playbook: "restart-kubelet".into(),
        node: "cp1".into(),
        phase_description: "acts",
        effect_description: None,
        starts_at: None,
        modifies_node: true,
    };
    let row = |ago_s: i64, kind, body| RecordRow::from_columns(1, NOW_MS - ago_s * 1_000, "prod", kind, body);
    let decision =
        |ago_s, run, node| row(ago_s, "decision", json!({"run": run, "playbook": "prioritise", "node": node}));
    let step = json!({"run": "R-2", "action": "prioritise-vm on cp2", "outcome": "done",
                      "text": "cpuunits 100 → 1024; undo with `qm set 102 --cpuunits 100`"});
    let rows = [
        row(20, "run", json!({"run": "R-2", "state": "recovered", "text": "cp2 now has CPU priority"})),
        row(30, "outcome", step),
        decision(31, "R-2", "cp2"),
        row(32, "run", json!({"run": "R-9", "state": "withdrawn", "text": "R-2 performs the same repair"})),
        row(40, "announced", json!({"run": "R-9", "playbook": "prioritise", "node": "cp2"})),
        row(3_600, "run", json!({"run": "R-1", "state": "failed", "text": "an hour ago"})),
        decision(3_610, "R-1", "cp1"),
    ];
    let approved_follow_ups = vec![FollowUpRun { playbook: "prioritise".to_owned(), node: "cp3".to_owned() }];
    let status = ClusterStatus { active_run: Some(run), approved_follow_ups, ..outage_status() };
    let page = render_page(&prod_cluster(), Some(&status), &rows, Duration::ZERO);
    let (above_cause, rest) = page.split_once(r#"id="cause""#).unwrap();
    let expected = "Repair progress✓ DoneRaised the CPU priority of cp2&#39;s VM. cp2 now has CPU priority.\
        cpuunits 100 → 1024; undo with qm set 102 --cpuunits 100▶ RunningRestart the kubelet on cp1. defib acts.\
        … NextRun prioritise on cp3, if still needed.";
    assert!(strip_tags(above_cause).contains(expected), "{}", strip_tags(above_cause));
    assert!(above_cause.contains(r#"aria-label="Copy qm set 102 --cpuunits 100""#), "{above_cause}");
    assert!(strip_tags(rest).contains("defib acts (R-3: restart the kubelet on cp1). Next, if still needed: prio"));
    assert!(!page.contains("Review repair"), "the repair is already approved");
}

#[test]
fn shows_restore_commands_while_quorum_is_lost() {
    use defib_engine::incident::etcd_restore_plan::{
        EtcdCopyKind, EtcdCopyRetrievalMethod, EtcdDataCopy, EtcdRestorePlan, QuorumOutlook,
    };
    let copy = |node: &str, retrieval_method| EtcdDataCopy {
        node: node.into(),
        last_raft_index: Some((1_200, UnixMs(NOW_MS))),
        revision: None,
        kind: EtcdCopyKind::Candidate,
        retrieval_method,
    };
    let restore_plan = EtcdRestorePlan {
        outlook: QuorumOutlook::CanReturn,
        voters_short_of_quorum: 1,
        unresponsive_nodes: vec!["cp2".into(), "cp3".into()],
        data_copies: vec![
            copy("cp1", EtcdCopyRetrievalMethod::MemberSnapshot),
            copy("cp2", EtcdCopyRetrievalMethod::Unavailable),
            copy("cp3", EtcdCopyRetrievalMethod::Unavailable),
        ],
        source_node: Ok("cp1".into()),
    };
    let status = ClusterStatus { etcd_restore_plan: Some(restore_plan), ..outage_status() };
    let page = strip_tags(&render_page(&prod_cluster(), Some(&status), &[], Duration::ZERO));
    assert!(page.contains("Restore etcd if quorum cannot be recovered"), "{page}");
    assert!(page.contains("talosctl -n 192.0.2.11 -e 192.0.2.11 etcd snapshot ./etcd-cp1.db"), "{page}");
    assert!(
        !strip_tags(&render_page(&prod_cluster(), Some(&outage_status()), &[], Duration::ZERO))
            .contains("Restore etcd if quorum cannot be recovered")
    );
}

#[test]
fn escapes_names_and_evidence() {
    const HOSTILE: &str = "<script>alert(1)</script>\"'><img src=x onerror=alert(2)>";
    let cluster = MonitoredClusterInfo {
        name: HOSTILE.to_owned(),
        nodes: vec![HOSTILE.to_owned()],
        vip: Some(HOSTILE.to_owned()),
        ..prod_cluster()
    };
    let mut status = outage_status();
    for finding in &mut status.findings {
        finding.evidence_text = HOSTILE.to_owned();
        if finding.key.subject != FindingSubject::Cluster {
            finding.key.subject = FindingSubject::Node(HOSTILE.to_owned());
        }
    }
    for incident in &mut status.open_incidents {
        incident.id = HOSTILE.to_owned();
        incident.open_findings = status.findings.iter().map(|finding| finding.key.clone()).collect();
    }
    for decision in &mut status.playbook_decisions {
        (decision.playbook, decision.node) = (HOSTILE.to_owned(), HOSTILE.to_owned());
        decision.check_results.passed_checks.push(passed_check("fresh", HOSTILE));
        decision.check_results.blockers.push(Blocker {
            check_name: "quorum",
            reason: reason(HOSTILE),
            unblock_condition: UnblockCondition::OperatorIntervention,
        });
    }
    std::sync::Arc::make_mut(&mut status.unevaluated_findings)[0].reason = reason(HOSTILE).into();
    status.active_run = Some(RunStatus {
        id: HOSTILE.into(),
        playbook: HOSTILE.into(),
        node: HOSTILE.into(),
        phase_description: "acts",
        effect_description: None,
        starts_at: None,
        modifies_node: true,
    });
    let mut rows = sample_journal_rows();
    for row in &mut rows {
        if let Some(keys) = row.raw_body.as_object_mut() {
            keys.iter_mut().for_each(|(_, value)| *value = json!(HOSTILE));
        }
        row.body = RecordBody::from_kind_and_json(&row.kind, &row.raw_body);
    }
    rows.push(RecordRow::from_columns(11, NOW_MS, "prod", HOSTILE, json!({"text": HOSTILE})));
    let cluster_summaries = [
        summarize_cluster(&cluster, OperatingMode::Observe, Some(&status)),
        summarize_cluster(&cluster, OperatingMode::Observe, None),
    ];
    let full_page = render_page(&cluster, Some(&status), &rows, Duration::ZERO);
    let live =
        with_page_context(&cluster, Some(&status), &rows, Duration::ZERO, |ctx| render_cluster_page_update(&ctx));
    let live = live.sections.into_iter().map(|(_, text)| text).chain([live.browser_tab_markup]).collect();
    for page in [
        full_page,
        live,
        render_overview_page(&cluster_summaries, &DailyUptimeByCluster::new(), PAGE_TIMESTAMPS),
        render_message_page(HOSTILE, HOSTILE, "/", false),
    ] {
        assert!(!page.contains("<img") && !page.contains("<script>") && !page.contains("\"'>"), "{page}");
        assert!(page.contains("&lt;script&gt;alert(1)&lt;/script&gt;"));
    }
}

#[test]
fn invisible_characters_are_made_visible() {
    let page = render_message_page("a\u{202e}b", "x' onload='y\" onload=\"z&\u{0}\u{1b}", "/\u{200b}\"", false);
    assert!(page.contains("<h1>a\\u202eb</h1>"), "{page}");
    assert!(page.contains("<p>x&#39; onload=&#39;y&quot; onload=&quot;z&amp;\\u0000\\u001b</p>"), "{page}");
    assert!(page.contains("<a href=\"/\\u200b&quot;\">Back</a>"), "{page}");
}

#[test]
fn simulated_pages_show_banner() {
    let cluster_summaries = [summarize_cluster(&prod_cluster(), OperatingMode::Observe, Some(&healthy_status()))];
    let timestamps = PageTimestamps { simulated: true, ..PAGE_TIMESTAMPS };
    for page in [
        render_overview_page(&cluster_summaries, &DailyUptimeByCluster::new(), timestamps),
        render_message_page("Not here", "There is no such page.", "/", true),
    ] {
        assert!(page.contains(crate::api::SIMULATION_NOTICE), "{page}");
    }
    assert!(
        !render_overview_page(
            &cluster_summaries,
            &DailyUptimeByCluster::new(),
            PageTimestamps { simulated: false, ..timestamps }
        )
        .contains("SIMULATION")
    );
}

#[test]
fn clusters_are_sorted_worst_first() {
    let home = MonitoredClusterInfo { name: "home".to_owned(), ..prod_cluster() };
    let cluster_summaries = [
        summarize_cluster(&home, OperatingMode::Observe, Some(&healthy_status())),
        summarize_cluster(&prod_cluster(), OperatingMode::Observe, Some(&outage_status())),
    ];
    let page = render_overview_page(&cluster_summaries, &DailyUptimeByCluster::new(), PAGE_TIMESTAMPS);
    assert!(strip_tags(&page).contains("2 clusters: 1 outage, 1 healthy"));
    let list = page.split("<ul class=\"overview\">").nth(1).unwrap();
    assert!(list.find("/clusters/prod").unwrap() < list.find("/clusters/home").unwrap());
}

#[test]
fn a_pause_is_shown_with_its_author_its_reason_and_its_end() {
    let pause = defib_engine::safety::pause::ClusterPause {
        kind: defib_engine::safety::pause::PauseKind::OperatorCommand,
        min_blocked_risk_level: defib_engine::action::ActionRiskLevel::ReadOnly,
        paused_by: "ann@ops <b>".to_owned(),
        reason: "host <i>maintenance</i>".to_owned(),
        started_at: UnixMs(NOW_MS - 60_000),
        expires_at: Some(UnixMs(NOW_MS + 600_000)),
    };
    let status = ClusterStatus { active_pauses: vec![pause], ..healthy_status() };
    let page = render_page(&prod_cluster(), Some(&status), &[], Duration::ZERO);
    let expected =
        "Paused by ann@ops &lt;b&gt;: host &lt;i&gt;maintenance&lt;/i&gt; (since 03:13:07Z, until 03:24:07Z)";
    assert!(strip_tags(&page).contains(expected), "{page}");
    assert!(page.contains(r#"form="resume">Resume repairs on prod"#) && page.contains(r#"<form id="resume""#));
    let summaries = [summarize_cluster(&prod_cluster(), OperatingMode::Act, Some(&status))];
    let preview = RecoveryPreview { cluster: "prod".to_owned(), plans: vec![restart_kubelet_plan("cp1", None)] };
    let settings = StatusHubSettings::default();
    let plans = (Ok(&preview), Default::default());
    let repair =
        render_recovery_page(&prod_cluster(), &settings, &summaries, PAGE_TIMESTAMPS, Some(&status), plans, None);
    assert!(strip_tags(&repair).contains(expected) && repair.contains("you start here runs anyway"), "{repair}");
    let unpaused = render_page(&prod_cluster(), Some(&healthy_status()), &[], Duration::ZERO);
    assert!(!unpaused.contains("Resume repairs") && unpaused.contains("Pause repairs on prod"));
}

fn restart_kubelet_plan(node: &str, blocked_by: Option<(&'static str, UnblockCondition)>) -> RecoveryPlan {
    RecoveryPlan {
        playbook: "restart-kubelet".to_owned(),
        node: node.to_owned(),
        trigger_finding: Some(finding_key("apiserver-crash-looping", Some(node))),
        steps: vec!["collect-evidence".to_owned(), "restart-service kubelet".to_owned()],
        risk_level: defib_engine::action::ActionRiskLevel::AffectsOneService,
        playbook_test_evidence: PlaybookTestEvidence::SimulatedOnly,
        check_results: SafetyCheckResults {
            passed_checks: vec![passed_check("fresh", "7 probes")],
            blockers: blocked_by
                .map(|(check_name, unblock_condition)| Blocker {
                    check_name,
                    reason: reason("no room"),
                    unblock_condition,
                })
                .into_iter()
                .collect(),
        },
        remaining_runs_text: "cp1 0 of 2 per 1h used".to_owned(),
        verification_text: "apiserver-crash-looping gone within 3m".to_owned(),
        fingerprint: "f1".to_owned(),
    }
}

#[test]
fn recovery_page_warns_about_overridden_checks() {
    let mut plan = restart_kubelet_plan("cp1", None);
    plan.check_results
        .passed_checks
        .push(PassedCheck { is_overridden: true, ..passed_check("undisturbed", "cp1 rebooted") });
    let preview = RecoveryPreview { cluster: "prod".to_owned(), plans: vec![plan] };
    let page = render_recovery_page(
        &prod_cluster(),
        &StatusHubSettings::default(),
        &[],
        PAGE_TIMESTAMPS,
        Some(&outage_status()),
        (Ok(&preview), Default::default()),
        None,
    );
    assert!(
        page.contains("check: undisturbed\">Running this repair overrides") && page.contains("repair. cp1 rebooted."),
        "{page}"
    );
    assert!(!page.contains("Safety check: fresh"), "{page}");
}

#[test]
fn recovery_page_offers_only_unblocked_plans() {
    let later = UnblockCondition::AtTime(MonotonicTime(60_000));
    let plans = vec![
        restart_kubelet_plan("cp1", None),
        restart_kubelet_plan("cp2", Some(("quorum", later.clone()))),
        restart_kubelet_plan("cp3", Some(("budget", later.clone()))),
        restart_kubelet_plan("cp4", Some(("budget", UnblockCondition::OperatorAck))),
        restart_kubelet_plan("cp5", Some(("when", later))),
    ];
    let preview = RecoveryPreview { cluster: "prod".to_owned(), plans };
    let settings = StatusHubSettings::default();
    let page = |options, token: Option<&FormToken>| {
        render_recovery_page(
            &prod_cluster(),
            &settings,
            &[],
            PAGE_TIMESTAMPS,
            Some(&outage_status()),
            (Ok(&preview), options),
            token,
        )
    };
    let first = page(RecoverOptions::default(), Some(&form_token()));
    assert_eq!(first.matches(r#"action="/clusters/prod/recover""#).count(), 1, "{first}");
    assert!(first.contains("Type cp1 to confirm") && !first.contains("Type cp3 to confirm"));
    assert!(first.contains(r#"href="/clusters/prod/recover?pass_limits=yes""#), "cp3 links to a preview");
    assert!(first.contains(r#"href="/clusters/prod/recover?waive_for=yes""#), "cp5");
    assert_eq!(first.matches("These checks cannot be overridden from the dashboard.").count(), 2, "cp2 and cp4");
    assert!(!first.contains("data-cluster"), "a form that is being filled in is not replaced");

    let options = RecoverOptions { skip_trigger_wait: true, ignore_limits: true };
    let with_options = page(options, Some(&form_token()));
    assert!(with_options.contains("This preview shows what would run without the waiting period or rate limits."));
    let posted = |name: &str| with_options.contains(&format!(r#"<input type="hidden" name="{name}" value="yes">"#));
    assert!(posted("waive_for") && posted("pass_limits"), "the form submits the previewed options");

    let read_only = page(RecoverOptions::default(), None);
    assert!(!read_only.contains("<form") && !read_only.contains("secret") && read_only.contains("defib dashboard"));
    let refused = render_recovery_page(
        &prod_cluster(),
        &settings,
        &[],
        PAGE_TIMESTAMPS,
        None,
        (Err("the daemon is ending"), RecoverOptions::default()),
        Some(&form_token()),
    );
    assert!(refused.contains("the daemon is ending"));
}

#[test]
fn limits_are_gauges_with_text() {
    let hour = Duration::from_secs(3600);
    let limit = |subject, run_count, available_at, exhausted| PlaybookRateLimitUsage {
        playbook: "restart-kubelet".to_owned(),
        subject,
        run_count,
        max_runs: 2,
        window: hour,
        available_at,
        needs_ack_after_repeated_runs: exhausted,
    };
    let node = |name: &str| FindingSubject::Node(name.to_owned());
    let limits = vec![
        limit(FindingSubject::Cluster, 1, None, false),
        limit(node("cp1"), 3, Some(MonotonicTime(2_340_000)), false),
        limit(node("cp2"), 0, None, false),
        limit(node("cp3"), 1, None, true),
    ];
    let status = ClusterStatus { rate_limit_usage: limits.into(), ..healthy_status() };
    let page = render_page(&prod_cluster(), Some(&status), &[], Duration::ZERO);
    let gauge = |class: &str, text: &str, value: u32, scope: &str| {
        let meter =
            format!(r#"<meter min="0" max="2" value="{value}" aria-label="restart-kubelet {scope}: runs used">"#);
        format!(r#"<li class="{class}"><code>restart-kubelet</code> (<b>{scope}</b>): {text}{meter}"#)
    };
    assert!(page.contains(&gauge("room", "1 run in the last 1h (limit 2)", 1, "cluster")), "{page}");
    assert!(
        page.contains(&gauge("full", "3 runs in the last 1h (limit 2)", 2, "cp1")),
        "an overridden limit is shown as full"
    );
    assert!(page.contains(&gauge("full", "1 run in the last 1h (limit 2)", 1, "cp3")));
    assert!(!page.contains("cp2: runs used"), "an unused limit is hidden");
    assert!(
        page.contains("! limit reached, next run allowed in 24m")
            && page.contains("! limit reached, blocked until an operator runs defib ack")
    );
}

#[test]
fn vip_is_shown_under_its_holder() {
    let row = |status: &ClusterStatus| {
        let page = render_page(&prod_cluster(), Some(status), &[], Duration::ZERO);
        strip_tags(page.split(r#"<tr class="vip">"#).nth(1).unwrap().split("</tr>").next().unwrap())
    };
    let with_holder = ClusterStatus { vip_holder: Some("cp2".to_owned()), ..healthy_status() };
    assert_eq!(row(&with_holder), "vip–✓ ok on cp2–");
    assert_eq!(row(&healthy_status()), "vip✓ ok");
}

#[test]
fn direct_route_shows_node_and_start() {
    use defib_engine::state::apiserver_route::ApiRoute;
    let since = Some(UnixMs(NOW_MS - 60_000));
    let direct = ApiRoute {
        bypasses_vip: true,
        bypasses_vip_since: since,
        ready_apiserver_nodes: vec!["cp2".to_owned()],
        nodes_failing_last_probe: Vec::new(),
    };
    let text = |api_route| {
        strip_tags(&render_page(
            &prod_cluster(),
            Some(&ClusterStatus { api_route, ..outage_status() }),
            &[],
            Duration::ZERO,
        ))
    };
    let expected = "Requests from defib have bypassed the VIP since 03:13:07Z. defib switches back once the VIP has \
                    been healthy for 30s. If you cannot reach the VIP, connect directly to cp2.";
    assert!(text(direct.clone()).contains(expected));
    assert!(
        text(ApiRoute { ready_apiserver_nodes: Vec::new(), ..direct })
            .contains("healthy for 30s. No API server is ready.")
    );
    assert!(!text(ApiRoute::default()).contains("have bypassed the VIP"));
}

#[test]
fn activity_text_reflects_blockers() {
    let activity_text = |blockers: Vec<Blocker>| {
        let mut status = outage_status();
        status.playbook_decisions.truncate(1);
        status.playbook_decisions[0].check_results.blockers = blockers;
        build_headline(prod_cluster().with_operating_mode(OperatingMode::Act), Some(&status)).current_activity_text
    };
    let blocker = |check_name| Blocker {
        check_name,
        reason: reason("it is so"),
        unblock_condition: UnblockCondition::OperatorIntervention,
    };
    assert_eq!(
        activity_text(vec![]),
        "is about to restart the kubelet on cp1 (this repair has been tested only in simulation)."
    );
    assert_eq!(
        activity_text(vec![blocker("authority")]),
        "is ready to restart the kubelet on cp1 (this repair has been tested only in simulation), but it is so. To \
         start the repair manually, run `defib recover`."
    );
    let blocked = "cannot restart the kubelet on cp1 because it is so.";
    assert_eq!(activity_text(vec![blocker("quorum")]), blocked);
}

#[test]
fn live_sections_are_stable_and_contain_no_token() {
    let pause = defib_engine::safety::pause::ClusterPause {
        kind: defib_engine::safety::pause::PauseKind::OperatorCommand,
        min_blocked_risk_level: defib_engine::action::ActionRiskLevel::ReadOnly,
        paused_by: "ann@ops".to_owned(),
        reason: "racks".to_owned(),
        started_at: UnixMs(NOW_MS),
        expires_at: None,
    };
    let status = ClusterStatus { active_pauses: vec![pause], ..outage_status() };
    let token = form_token();
    let at = |seconds: i64| {
        with_page_context(&prod_cluster(), Some(&status), &sample_journal_rows(), Duration::ZERO, |ctx| {
            let timestamps = PageTimestamps { evaluated_at_ms: NOW_MS + seconds * 1_000, ..ctx.timestamps };
            render_cluster_page_update(&ClusterPageContext {
                is_live_update: true,
                timestamps,
                form_token: Some(&token),
                ..ctx
            })
        })
    };
    let first = at(0);
    assert_eq!(first.sections, at(2).sections, "only the script advances the displayed times");
    let html: String = first.sections.into_iter().map(|(_, text)| text).collect();
    assert!(html.contains("Resume repairs on prod") && !html.contains("secret") && !html.contains("<form"), "{html}");
    assert!(
        first.browser_tab_markup.starts_with("<main class=\"outage\" data-title=\"✗ Outage · prod · defib\""),
        "{}",
        first.browser_tab_markup
    );
}
