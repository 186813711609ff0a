//! Tests the headline with hand-built statuses.

use defib_engine::finding::{FindingSubject, Severity, StackLayer};
use defib_engine::incident::Incident;
use defib_engine::interface::record::ExplainedFinding;
use defib_engine::interface::settings::OperatingMode;
use defib_engine::interface::status::{Finding, NodeMetrics, PlaybookDecision, ProposedRun, UnevaluatedFinding};
use defib_engine::interface::verdict::CauseConfidence;
use defib_engine::observation::{ClusterChange, ClusterChangeKind, ProbeKind};
use defib_engine::reason::{ReasonMessage, UnknownVerdictReason};
use defib_engine::safety::blocker::{Blocker, OPERATOR_PERMISSION_CHECK_NAME, SafetyCheckResults, UnblockCondition};
use defib_engine::safety::playbook_test_evidence::PlaybookTestEvidence;
use defib_engine::time::UnixMs;

use super::*;
use crate::api::MonitoredClusterInfo;
use crate::testing::{between_episodes, judged, node_finding_key, open_finding, open_incident};

/// Builds the decision for a lab-tested playbook on `cp1` that no check blocks.
fn lab_tested_decision(playbook: &str, trigger_finding: FindingKey) -> PlaybookDecision {
    PlaybookDecision {
        playbook: playbook.to_owned(),
        node: "cp1".to_owned(),
        action: None,
        trigger_finding,
        check_results: SafetyCheckResults::default(),
        test_evidence: PlaybookTestEvidence::LabTested {
            is_tested_on_kubeadm: false,
            test_name: "",
            test_run_summary: "",
        },
    }
}

#[test]
fn commands_name_the_cluster_if_several_are_configured() {
    let cluster_info = MonitoredClusterInfo {
        name: "prod".to_owned(),
        environment: defib_engine::diagnosis::ClusterEnvironment::TALOS_ON_PROXMOX,
        has_other_clusters: true,
        ..MonitoredClusterInfo::default()
    };
    let activity_with = |check_name, unblock_condition, proposed_run| {
        let blockers =
            vec![Blocker { check_name, reason: ReasonMessage::new("It failed", Vec::new()), unblock_condition }];
        let mut decision = lab_tested_decision("restart-kubelet", node_finding_key("apiserver-down", "cp1"));
        decision.check_results.blockers = blockers;
        let playbook_decisions = vec![decision];
        build_headline(
            cluster_info.with_operating_mode(OperatingMode::Ask),
            Some(&ClusterStatus { playbook_decisions, proposed_run, ..ClusterStatus::default() }),
        )
        .current_activity_text
    };
    let failed = activity_with("when", UnblockCondition::OperatorAck, None);
    let expected = "Repair cp1 manually, then run `defib ack --playbook restart-kubelet --node cp1 --cluster prod`.";
    assert!(failed.ends_with(expected), "{failed}");
    let run_id = "R-3".to_owned();
    let expires_at = UnixMs(0);
    let proposed_run = ProposedRun {
        run_id,
        playbook: "restart-kubelet".to_owned(),
        node: "cp1".to_owned(),
        expires_at,
        follow_ups: Vec::new(),
        approval_can_cover_more_nodes: false,
        is_approvable: true,
        risk_level: defib_engine::action::ActionRiskLevel::AffectsOneService,
    };
    let awaiting =
        activity_with(OPERATOR_PERMISSION_CHECK_NAME, UnblockCondition::OperatorApproval, Some(proposed_run));
    assert!(awaiting.ends_with("restart-kubelet on cp1: `defib approve R-3 --cluster prod`."), "{awaiting}");
}

#[test]
fn cause_lists_all_nodes_with_the_unexplained_finding() {
    let key = node_finding_key;
    let finding = |node: &str, explained_by| Finding {
        severity: Severity::Outage,
        explained_by,
        ..open_finding(key("apiserver-down", node), &format!("the port of {node} is closed"))
    };
    let findings =
        vec![finding("cp1", Vec::new()), finding("cp2", vec![key("kubelet-down", "cp2")]), finding("cp3", Vec::new())];
    let incident = |root_cause| open_incident(root_cause, &findings);
    let cause_of = |incident: Incident| {
        let open_incidents = vec![incident];
        let cause = describe_cause(&judged(&ClusterStatus {
            findings: findings.clone(),
            open_incidents,
            ..ClusterStatus::default()
        }))
        .unwrap();
        cause_text(&cause)
    };
    let cause_for_root = |root_cause| cause_of(incident(root_cause));
    let down = "the API servers on cp1 and cp3 are not running";
    assert_eq!(cause_for_root(key("apiserver-down", "cp1")), format!("{down}: the port of cp1 is closed"));
    assert_eq!(cause_for_root(key("apiserver-down", "cp3")), format!("{down}: on cp3, the port of cp3 is closed"));
    let incident_with_resolved_cause = || incident(key("machine-memory-short", "cp2"));
    assert_eq!(
        cause_of(incident_with_resolved_cause()),
        "earlier, cp2 was low on memory. That problem has ended, but its effects persist"
    );
    let mut recurring = incident_with_resolved_cause();
    let finding = ExplainedFinding { occurrences: 3, ..ExplainedFinding::default() };
    std::sync::Arc::make_mut(&mut recurring.explanation).findings.insert(recurring.root_cause.clone(), finding);
    assert_eq!(cause_of(recurring), "cp2 is low on memory. This has happened 3 times since 00:00:00Z");
}

#[test]
fn every_rule_has_a_title() {
    for rule in diagnosis::ALL_RULES {
        assert!(!rule.title.is_empty(), "{}", rule.name);
    }
}

#[test]
fn exactly_the_outage_rules_have_an_impact() {
    let mismatched = diagnosis::ALL_RULES
        .iter()
        .filter(|rule| (rule.severity == Severity::Outage) != rule.outage_impact().is_some());
    assert_eq!(mismatched.map(|rule| rule.name).collect::<Vec<_>>(), [""; 0]);
}

/// Parses `vip-lost` or `apiserver-down cp1`.
fn finding_key(spec: &'static str) -> FindingKey {
    let (rule_name, subject) = spec.split_once(' ').map_or((spec, FindingSubject::Cluster), |(rule_name, node)| {
        (rule_name, FindingSubject::Node(node.to_owned()))
    });
    FindingKey { rule_name, subject }
}

/// Returns the status of three nodes with these findings. The first is the root cause.
fn incident_status(finding_specs: &[&'static str]) -> ClusterStatus {
    let findings: Vec<_> = finding_specs.iter().map(|spec| open_finding(finding_key(spec), "evidence")).collect();
    let incident = findings.first().map(|root| open_incident(root.key.clone(), &findings));
    ClusterStatus {
        findings,
        open_incidents: incident.into_iter().collect(),
        node_metrics: ["cp1", "cp2", "cp3"].map(|node| (node.to_owned(), NodeMetrics::default())).into(),
        ..ClusterStatus::default()
    }
}

fn headline_of(status: &ClusterStatus) -> ClusterHeadline {
    build_headline(MonitoredClusterInfo::default().with_operating_mode(OperatingMode::Observe), Some(&judged(status)))
}

#[test]
fn impact_text_matches_open_findings() {
    let nothing_works = "API requests and pod scheduling fail. Existing pods keep running.";
    let all_apiservers_down = ["apiserver-down cp1", "apiserver-hung cp2", "machine-unreachable cp3"];
    for (finding_specs, expected) in [
        (&all_apiservers_down[..], nothing_works),
        (&["certificate-expired"], nothing_works),
        (&["etcd-quorum-lost"], nothing_works),
        (&["etcd-no-space", "vip-lost"], nothing_works),
        (&["etcd-no-space"], "all API writes fail, so pods cannot be scheduled or replaced."),
        (&["vip-lost"], "API requests through the VIP fail. Existing pods keep running."),
        (&["node-leases-stopped"], "pods on NotReady nodes receive no traffic; the API is up."),
        (&["vip-lost", "node-leases-stopped"], "receive no traffic; API requests through the VIP fail"),
        (
            &["controller-manager-down"],
            "rollouts, scaling and pod replacement are stalled, but kubectl works. Existing pods keep running.",
        ),
        (&["scheduler-down"], "new pods stay Pending, but kubectl works. Existing pods keep running."),
        (&["nodes-lost"], "pods on unreachable workers receive no traffic. kubectl is working."),
        (&["scheduler-down", "nodes-lost"], "pods on unreachable workers receive no traffic; new pods stay Pending"),
        (&["vip-lost", "workers-memory-short"], "through the VIP fail; pods on workers that are low on memory"),
        (&["machine-unreachable cp2"], "pods on cp2 may be affected. kubectl is working."),
        (&["apiserver-down cp1"], "none right now. Workloads and kubectl are working normally."),
        (&["etcd-near-quota cp1"], "none right now. Workloads and kubectl are working normally."),
        (&["apiserver-slow cp1"], "may be slow"),
        (&["vip-hidden"], "the VIP is unreachable from defib's host"),
    ] {
        let impact = headline_of(&incident_status(finding_specs)).impact.unwrap();
        let reassurances = [". kubectl is", ". Existing pods keep", ". Workloads and kubectl are"]
            .map(|text| impact.matches(text).count());
        let sentences = 1 + reassurances.iter().sum::<usize>();
        assert!(impact.contains(expected) && impact.matches('.').count() == sentences, "{finding_specs:?}: {impact}");
    }
    assert_eq!(headline_of(&incident_status(&[])).impact, None);
    assert_eq!(
        headline_of(&ClusterStatus { is_own_network_down: true, ..incident_status(&["vip-lost"]) }).impact.as_deref(),
        Some(UNKNOWN_IMPACT_TEXT)
    );
    let flapping =
        between_episodes(incident_status(&["apiserver-not-ready cp1"]), &finding_key("apiserver-not-ready cp1"));
    assert_eq!(
        headline_of(&flapping).impact.unwrap(),
        "rollouts and kubectl may fail intermittently. Existing pods keep running."
    );
}

#[test]
fn outage_is_its_own_cause_only_if_it_states_a_reason() {
    let mut self_explaining = Vec::new();
    for rule in diagnosis::ALL_RULES.iter().filter(|rule| rule.severity == Severity::Outage) {
        let ClusterHeadline { cause_description: cause, cause_confidence: confidence, impact, .. } =
            headline_of(&incident_status(&[rule.name]));
        assert!(!impact.unwrap().starts_with("Workloads and kubectl are working"), "{}", rule.name);
        let cause = cause.unwrap();
        if confidence.as_deref() == Some("certain") {
            self_explaining.push(rule.name);
        } else {
            assert_eq!(confidence.as_deref(), Some("unsure"), "{cause}");
            assert!(cause.starts_with("root cause not identified yet. Symptom: "), "{cause}");
        }
    }
    assert_eq!(
        self_explaining,
        ["etcd-data-lost", "etcd-corrupt", "etcd-no-space", "certificate-expired", "load-balancer-down"]
    );
    let hung = headline_of(&incident_status(&["apiserver-hung cp1", "apiserver-hung cp2", "apiserver-hung cp3"]));
    assert!(
        hung.cause_description.unwrap().starts_with(
            "root cause not identified yet. Symptom: the API servers on cp1, cp2 and cp3 are unresponsive"
        )
    );
}

#[test]
fn unchecked_possible_cause_lowers_confidence_and_adds_hint() {
    let cause_with = |unknown: &'static str, reason| {
        let key = finding_key(unknown);
        let rule = diagnosis::find_rule(finding_key(unknown).rule_name).unwrap();
        let unknown = vec![UnevaluatedFinding { key, layer: rule.layer(), severity: rule.severity, reason }];
        let status =
            judged(&ClusterStatus { unevaluated_findings: unknown.into(), ..incident_status(&["apiserver-down cp1"]) });
        (status.verdict.cause.as_ref().unwrap().confidence, describe_cause(&status).unwrap().hint.unwrap_or_default())
    };
    let (confidence, hint) =
        cause_with("etcd-member-down cp1", UnknownVerdictReason::NotConfigured(ProbeKind::EtcdStatus));
    assert!(confidence == CauseConfidence::Unsure && hint.starts_with("add an `etcd` credential so that"), "{hint}");
    let (confidence, hint) =
        cause_with("machine-memory-short cp1", UnknownVerdictReason::PendingDebounce(String::new()));
    assert!(confidence == CauseConfidence::Unsure && hint.contains("whether cp1 is low on memory"), "{hint}");
    let cause = defib_engine::observation::UnknownStateCause::SshSetup("the host is named cp9".to_owned());
    let (_, hint) = cause_with(
        "kubelet-down cp1",
        UnknownVerdictReason::DefibSideFailure { probe: ProbeKind::NodeServices, cause },
    );
    assert!(hint.ends_with(": the host is named cp9"), "{hint}");
    // These do not lower the confidence: a finding on another node, a risk, and an effect of the root cause.
    for unknown in ["kubelet-down cp2", "machine-memory-short cp1", "scheduler-down"] {
        let reason = UnknownVerdictReason::NotConfigured(ProbeKind::NodeServices);
        assert_eq!(cause_with(unknown, reason), (CauseConfidence::Likely, String::new()), "{unknown}");
    }
    let mut stale = incident_status(&["etcd-no-space"]);
    stale.findings[0].standing = defib_engine::finding::Standing::Stale(UnixMs(0));
    assert_eq!(judged(&stale).verdict.cause.unwrap().confidence, CauseConfidence::Likely);
}

/// Like `incident_status`, but without an incident.
fn risk_status(finding_specs: &[&'static str]) -> ClusterStatus {
    ClusterStatus { open_incidents: Vec::new(), ..incident_status(finding_specs) }
}

#[test]
fn every_risk_has_a_reason_that_is_not_its_own_title() {
    for rule in diagnosis::ALL_RULES.iter().filter(|rule| rule.severity == Severity::Risk) {
        let mut status = risk_status(&[rule.name]);
        status.findings[0].key = rule.finding_key(&"cp1".to_owned());
        let ClusterHeadline { state_description, cause_description: cause, cause_confidence: confidence, .. } =
            headline_of(&status);
        let cause = cause.unwrap();
        let title = rule.render_title(&["cp1"]);
        assert!(state_description.contains(&title) && !cause.contains(&title) && cause.contains("evidence"), "{cause}");
        let is_unidentified = cause.starts_with("root cause not identified yet. Symptom: ");
        assert_eq!(confidence.as_deref(), Some(if is_unidentified { "unsure" } else { "certain" }), "{cause}");
    }
}

#[test]
fn identical_evidence_names_no_node() {
    let key = |node| node_finding_key("machine-unreachable", node);
    let findings = vec![open_finding(key("cp2"), "no response"), open_finding(key("cp3"), "no response")];
    let open_incidents = vec![open_incident(key("cp3"), &findings)];
    let cause =
        describe_cause(&judged(&ClusterStatus { findings, open_incidents, ..ClusterStatus::default() })).unwrap();
    assert_eq!(cause.evidence, ["no response"]);
}

#[test]
fn second_risk_is_named() {
    let text = headline_of(&risk_status(&["machine-memory-short cp1", "machine-rebooted cp2"])).state_description;
    assert!(text.contains(". Also, ") && text.contains("cp1") && text.contains("cp2"), "{text}");
}

#[test]
fn risk_reason_names_its_node() {
    let risk_cause = |finding_specs| headline_of(&risk_status(finding_specs)).cause_description.unwrap();
    assert_eq!(risk_cause(&["machine-memory-short cp1", "machine-memory-short cp2"]), "on cp1, evidence");
    assert_eq!(risk_cause(&["machine-rebooted cp1"]), "root cause not identified yet. Symptom: evidence");
    assert_eq!(
        headline_of(&ClusterStatus { is_own_network_down: true, ..risk_status(&["machine-disk-low cp1"]) })
            .cause_description,
        None
    );
}

#[test]
fn title_and_steps_use_the_same_risk_and_workers_rank_first() {
    let assert_top_risk = |status: &ClusterStatus, first: &'static str| {
        let ClusterHeadline { state_description, next_steps, .. } = headline_of(status);
        let key = finding_key(first);
        assert!(
            state_description.contains(&format!("The API is up, but {}. Also, ", finding_title(&[&key]))),
            "{state_description}"
        );
        let cluster_info = MonitoredClusterInfo::default();
        assert!(
            next_steps[0].repeats(
                &next_steps_for_finding(cluster_info.with_operating_mode(OperatingMode::Observe), status, &key)[0]
            ),
            "{next_steps:?}"
        );
    };
    assert_top_risk(&risk_status(&["machine-disk-low cp1", "nodes-lost"]), "nodes-lost");
    assert_top_risk(
        &risk_status(&["machine-disk-low cp1", "nodes-lost", "workers-starved", "workers-vm-ended"]),
        "workers-vm-ended",
    );
    assert_top_risk(&risk_status(&["machine-memory-short cp1", "nodes-flapping"]), "machine-memory-short cp1");
    let mut two_risks = risk_status(&["etcd-slow-disk cp1", "host-starved cp1"]);
    two_risks.findings[0].explained_by.push(finding_key("host-starved cp1"));
    assert_top_risk(&two_risks, "host-starved cp1");
}

#[test]
fn approving_a_lab_tested_playbook_is_the_first_step() {
    let playbook = "revive-vip".to_owned();
    let node = "cp1".to_owned();
    let playbook_decisions = vec![lab_tested_decision(&playbook, finding_key("vip-lost"))];
    let proposed_run = Some(ProposedRun {
        run_id: "R-3".to_owned(),
        playbook,
        node,
        expires_at: UnixMs(0),
        follow_ups: Vec::new(),
        approval_can_cover_more_nodes: false,
        is_approvable: true,
        risk_level: defib_engine::action::ActionRiskLevel::AffectsOneService,
    });
    let mut status = ClusterStatus { proposed_run, playbook_decisions, ..incident_status(&["vip-lost"]) };
    let next_steps = headline_of(&status).next_steps;
    assert!(
        next_steps[0].contains("`defib approve R-3`.")
            && next_steps[0].contains("Plan: Restart ")
            && next_steps.len() > 1,
        "{next_steps:?}"
    );
    status.playbook_decisions[0].test_evidence = PlaybookTestEvidence::SimulatedOnly;
    assert_eq!(headline_of(&status).next_steps, next_steps[1..]);
}

#[test]
fn first_step_in_unknown_state_is_to_verify_the_api() {
    let mut status = incident_status(&["apiserver-certificate-expired cp1"]);
    let reason = UnknownVerdictReason::NoResultYet(ProbeKind::Apiserver);
    let key = finding_key("vip-lost");
    status.unevaluated_findings =
        [UnevaluatedFinding { key, layer: StackLayer::Vip, severity: Severity::Outage, reason }].into();
    assert!(headline_of(&status).next_steps[0].starts_with("Check manually"));
    let next_steps =
        headline_of(&ClusterStatus { is_own_network_down: true, ..incident_status(&["observer-isolated"]) }).next_steps;
    assert!(
        next_steps[0].starts_with("Check from another host") && next_steps[1].contains("`ip route`"),
        "{next_steps:?}"
    );
}

#[test]
fn repair_that_ended_outage_is_not_a_suspect_change() {
    let at = UnixMs(55_000);
    let description = "defib ran it".to_owned();
    let recent_changes = [ClusterChange::new(ClusterChangeKind::DefibAction, None, (at, at), description)].into();
    let latest_outage =
        Some(defib_engine::interface::record::OutagePeriod { started_at: UnixMs(0), ended_at: Some(UnixMs(60_000)) });
    let aftermath =
        headline_of(&ClusterStatus { recent_changes, latest_outage, ..incident_status(&["machine-unreachable cp3"]) });
    assert_eq!((aftermath.since_ms, aftermath.recent_changes), (Some(60_000), None));
}

#[test]
fn restart_warning_names_healthy_nodes() {
    let status = incident_status(&["apiserver-down cp2"]);
    assert!(
        headline_of(&status)
            .state_description
            .contains("cp2 is unhealthy. Do not restart cp1 or cp3, which run the only working API servers.")
    );
}

#[test]
fn memory_shortage_names_oom_kills_and_affected_workers() {
    let kills = ["apiserver-oom-killed cp1", "apiserver-oom-killed cp2"];
    let ClusterHeadline { cause_description: cause, other_problems, .. } =
        headline_of(&incident_status(&["machine-memory-short cp2", kills[0], kills[1], "workers-memory-short"]));
    assert_eq!(cause.unwrap(), "cp2 is low on memory: the API servers on cp1 and cp2 were OOM-killed; evidence");
    assert_eq!(other_problems, ["workers are low on memory"]);
    let ClusterHeadline { cause_description: cause, other_problems, .. } =
        headline_of(&incident_status(&["machine-memory-short cp2", kills[0], "nodes-lost"]));
    assert_eq!((&*cause.unwrap(), other_problems.len()), ("cp2 is low on memory: evidence", 0));
}

#[test]
fn advises_against_restart_while_own_network_is_down() {
    let activity = headline_of(&ClusterStatus { is_own_network_down: true, ..incident_status(&["vip-lost"]) })
        .current_activity_text;
    assert!(
        activity.contains("without network connectivity") && activity.contains("do not restart any node"),
        "{activity}"
    );
}

#[test]
fn recover_step_is_not_duplicated() {
    let playbook_decisions = vec![lab_tested_decision("reclaim-space", finding_key("etcd-no-space"))];
    for root in ["etcd-no-space", "vip-lost"] {
        let status = ClusterStatus { playbook_decisions: playbook_decisions.clone(), ..incident_status(&[root]) };
        let next_steps = build_headline(
            MonitoredClusterInfo {
                environment: defib_engine::diagnosis::ClusterEnvironment::TALOS_ON_PROXMOX,
                ..MonitoredClusterInfo::default()
            }
            .with_operating_mode(OperatingMode::Observe),
            Some(&judged(&status)),
        )
        .next_steps;
        assert!(
            next_steps[0].contains("`defib recover") && !next_steps[1].contains("`defib recover"),
            "{next_steps:?}"
        );
    }
}

#[test]
fn flapping_is_attributed_to_the_api_server_only_if_nothing_else_flaps() {
    for (spec, expected) in [
        ("apiserver-down cp1", "the API server on cp1 is flapping"),
        ("kubelet-down cp1", "cp1 is intermittently unhealthy"),
    ] {
        let status = between_episodes(incident_status(&["etcd-member-down cp2", spec]), &finding_key(spec));
        let description = headline_of(&status).state_description;
        assert!(description.contains(expected), "{description}");
    }
}

#[test]
fn symptom_title_is_omitted_if_the_headline_names_it() {
    let headline = headline_of(&ClusterStatus { is_own_network_down: true, ..incident_status(&["observer-isolated"]) });
    assert_eq!(headline.cause_text_parts.unwrap().title, None);
    assert!(headline.cause_description.unwrap().contains("defib has lost network connectivity"));
}

#[test]
fn expiring_certificate_is_named_once_per_node() {
    let has_note = |file_finding| {
        headline_of(&risk_status(&["certificate-expiring cp1", file_finding])).state_description.contains("Also, ")
    };
    assert!(!has_note("certificate-file-expiring cp1") && has_note("certificate-file-expiring cp2"));
}

#[test]
fn missing_repair_acknowledges_an_earlier_action() {
    let mut status = risk_status(&["host-starved cp1"]);
    assert_eq!(headline_of(&status).current_activity_text, "has no automatic repair for this problem.");
    let at = UnixMs(status.findings[0].started_at.0 + 1_000);
    status.recent_changes =
        [ClusterChange::new(ClusterChangeKind::DefibAction, None, (at, at), "defib ran it".to_owned())].into();
    assert_eq!(headline_of(&status).current_activity_text, "has no automatic repair for the remaining problem.");
}
