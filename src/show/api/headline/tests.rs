//! The first lines for statuses that are made by hand.

use defib_engine::blocker::{AUTHORITY_GUARD, Blocker, CheckResults, UnblockCondition};
use defib_engine::finding::{FindingSubject, StackLayer};
use defib_engine::observation::{ChangeKind, ClusterChange, ProbeKind};
use defib_engine::proof::PlaybookProof;
use defib_engine::reason::{ReasonMessage, UnknownReason};
use defib_engine::record::IncidentState;
use defib_engine::settings::OperatingMode;
use defib_engine::status::{NodeMetrics, PlaybookDecision, ProposedRun, UnknownCondition};
use defib_engine::time::{MonotonicTime, UnixMs};

use super::*;
use crate::api::Watched;

#[test]
fn what_an_operator_is_to_type_names_the_cluster_where_there_are_several() {
    let watched = Watched { name: "prod".to_owned(), talos: true, beside: true, ..Watched::default() };
    let doing = |check, lifts, proposal| {
        let holds =
            vec![Blocker { check, reason: ReasonMessage::new("It failed", Vec::new()), unblock_condition: lifts }];
        let (playbook, node) = ("restart-kubelet".to_owned(), "cp1".to_owned());
        let finding = FindingKey { rule: "apiserver-down", subject: FindingSubject::Node(node.clone()) };
        let judgement = CheckResults { blockers: holds, ..CheckResults::default() };
        let decisions = vec![PlaybookDecision {
            playbook,
            node,
            finding,
            check_results: judgement,
            proof: PlaybookProof::LabTested { test: "", success_rate: "" },
        }];
        headline(
            watched.about(OperatingMode::Ask),
            Some(&ClusterStatus { decisions, proposal, ..ClusterStatus::default() }),
        )
        .doing
    };
    let failed = doing("when", UnblockCondition::Ack, None);
    let then = "Repair cp1 by hand, then run `defib ack --playbook restart-kubelet --node cp1 --cluster prod`.";
    assert!(failed.ends_with(then), "{failed}");
    let (run, until) = ("R-3".to_owned(), UnixMs(0));
    let proposal =
        ProposedRun { run, playbook: "restart-kubelet".to_owned(), node: "cp1".to_owned(), expires_at: until };
    let waits = doing(AUTHORITY_GUARD, UnblockCondition::Approval, Some(proposal));
    assert!(waits.ends_with("restart-kubelet on cp1: `defib approve R-3 --cluster prod`."), "{waits}");
}

#[test]
fn the_cause_is_a_finding_that_nothing_explains_on_every_node_that_has_it() {
    let key = |rule, node: &str| FindingKey { rule, subject: FindingSubject::Node(node.to_owned()) };
    let finding = |node: &str, explained_by| Finding {
        key: key("apiserver-down", node),
        layer: StackLayer::Apiserver,
        class: Severity::Outage,
        since: UnixMs(0),
        last_seen: None,
        text: format!("the port of {node} is closed"),
        explained_by,
    };
    let findings =
        vec![finding("cp1", Vec::new()), finding("cp2", vec![key("kubelet-down", "cp2")]), finding("cp3", Vec::new())];
    let incident = |root: FindingKey| Incident {
        id: "I-1".to_owned(),
        opened_at: MonotonicTime(0),
        root,
        findings: findings.iter().map(|one| one.key.clone()).collect(),
        state: IncidentState::Open,
        open_count: 1,
        first_opened_at: MonotonicTime(0),
    };
    let said_of = |incident: Incident| {
        let incidents = vec![incident];
        cause(&ClusterStatus { findings: findings.clone(), incidents, ..ClusterStatus::default() }).unwrap().0
    };
    let said = |root| said_of(incident(root));
    let down = "the API server of cp1 does not run (also cp3)";
    assert_eq!(said(key("apiserver-down", "cp1")), format!("{down}: the port of cp1 is closed"));
    assert_eq!(said(key("apiserver-down", "cp3")), format!("{down}: cp3: the port of cp3 is closed"));
    let gone = || incident(key("machine-memory-short", "cp2"));
    assert_eq!(said_of(gone()), "cp2 is short of memory. That has ended, but its effects last");
    assert_eq!(said_of(Incident { open_count: 3, ..gone() }), "cp2 is short of memory again and again, but not now");
}

#[test]
fn every_finding_says_what_is_wrong_and_what_a_person_can_do() {
    for rule in diagnosis::ALL_RULES {
        let said = !rule.title.is_empty() && !rule.next_steps.is_empty() && rule.next_steps.len() <= 3;
        assert!(said && rule.next_steps.iter().all(|step| step.ends_with('.')), "{}", rule.name);
    }
}

#[test]
fn every_outage_has_its_sentence() {
    let wrong =
        diagnosis::ALL_RULES.iter().filter(|rule| (rule.class == Severity::Outage) != rule.outage_impact().is_some());
    assert_eq!(wrong.map(|rule| rule.name).collect::<Vec<_>>(), [""; 0]);
}

/// `vip-lost`, or `apiserver-down cp1`.
fn key(named: &'static str) -> FindingKey {
    let (rule, subject) = named
        .split_once(' ')
        .map_or((named, FindingSubject::Cluster), |(rule, node)| (rule, FindingSubject::Node(node.to_owned())));
    FindingKey { rule, subject }
}

/// Three nodes with these findings. The first is the root.
fn cluster(open: &[&'static str]) -> ClusterStatus {
    let finding = |named: &&'static str| {
        let (key, text, explained_by) = (key(named), "evidence".to_owned(), Vec::new());
        let rule = diagnosis::find_rule(key.rule).unwrap();
        Finding { key, layer: rule.layer(), class: rule.class, since: UnixMs(0), last_seen: None, text, explained_by }
    };
    let incident = open.first().map(|root| Incident {
        id: "I-1".to_owned(),
        opened_at: MonotonicTime(0),
        root: key(root),
        findings: open.iter().copied().map(key).collect(),
        state: IncidentState::Open,
        open_count: 1,
        first_opened_at: MonotonicTime(0),
    });
    ClusterStatus {
        findings: open.iter().map(finding).collect(),
        incidents: incident.into_iter().collect(),
        node_metrics: ["cp1", "cp2", "cp3"].map(|node| (node.to_owned(), NodeMetrics::default())).into(),
        ..ClusterStatus::default()
    }
}

fn told(status: &ClusterStatus) -> Headline {
    headline(Watched::default().about(OperatingMode::Observe), Some(status))
}

#[test]
fn who_is_affected_follows_what_stops() {
    let nothing_works = "Running pods go on, but nothing new starts, what fails is not replaced, and kubectl does not";
    let all_apis = ["apiserver-down cp1", "apiserver-hung cp2", "machine-unreachable cp3"];
    for (open, said) in [
        (&all_apis[..], nothing_works),
        (&["certificate-expired"], nothing_works),
        (&["etcd-quorum-lost"], nothing_works),
        (&["etcd-no-space", "vip-lost"], nothing_works),
        (&["etcd-no-space"], "is not replaced, and kubectl cannot change anything."),
        (&["vip-lost"], "Running pods go on, but whatever uses the VIP cannot reach the API"),
        (&["node-leases-stopped"], "Applications fail: pods on the NotReady nodes get no traffic; the API works."),
        (&["vip-lost", "node-leases-stopped"], "get no traffic; whatever uses the VIP"),
        (&["controller-manager-down"], "Running pods go on, but lost pods are not replaced"),
        (&["scheduler-down"], "Running pods go on, but new pods stay Pending"),
        (&["nodes-lost"], "Pods on the lost nodes get no traffic; other pods go on, and kubectl works."),
        (&["scheduler-down", "nodes-lost"], "Pods on the lost nodes get no traffic; new pods stay Pending"),
        (&["machine-unreachable cp2"], "Only pods on cp2, if any; other pods go on"),
        (&["apiserver-down cp1"], "Nobody now"),
        (&["etcd-near-quota cp1"], "Nobody now"),
        (&["apiserver-slow cp1"], "may be slow"),
        (&["vip-hidden"], "cannot reach the VIP from defib's host"),
    ] {
        let affected = told(&cluster(open)).affected.unwrap();
        assert!(affected.contains(said) && affected.matches('.').count() == 1, "{open:?}: {affected}");
    }
    assert_eq!(told(&cluster(&[])).affected, None);
    assert_eq!(
        told(&ClusterStatus { self_isolated: true, ..cluster(&["vip-lost"]) }).affected.as_deref(),
        Some(NOT_KNOWN)
    );
    let flaps = ClusterStatus {
        flapping_absent: [key("apiserver-not-ready cp1")].into(),
        ..cluster(&["apiserver-not-ready cp1"])
    };
    assert!(told(&flaps).affected.unwrap().ends_with("may fail at times."));
}

#[test]
fn no_outage_is_given_as_its_own_cause_unless_it_names_its_reason() {
    let mut own = Vec::new();
    for rule in diagnosis::ALL_RULES.iter().filter(|rule| rule.class == Severity::Outage) {
        let Headline { cause, sure, affected, .. } = told(&cluster(&[rule.name]));
        assert!(!affected.unwrap().starts_with("Nobody"), "{}", rule.name);
        let cause = cause.unwrap();
        if sure.as_deref() == Some("certain") {
            own.push(rule.name);
        } else {
            assert_eq!(sure.as_deref(), Some("unsure"), "{cause}");
            assert!(cause.starts_with("not known yet why ") && cause.contains(TO_FIND_OUT), "{cause}");
        }
    }
    assert_eq!(own, ["etcd-corrupt", "etcd-no-space", "certificate-expired", "load-balancer-down"]);
    let hung = told(&cluster(&["apiserver-hung cp1", "apiserver-hung cp2", "apiserver-hung cp3"]));
    assert!(hung.cause.unwrap().starts_with("not known yet why the API server of cp1 does not answer"));
}

#[test]
fn what_could_explain_the_root_and_is_unchecked_makes_defib_unsure_and_says_what_decides() {
    let beside = |unknown: &'static str, why| {
        let (key, rule) = (key(unknown), diagnosis::find_rule(key(unknown).rule).unwrap());
        let unknown = vec![UnknownCondition { key, layer: rule.layer(), class: rule.class, reason: why }];
        let (cause, sure) = cause(&ClusterStatus { unknown, ..cluster(&["apiserver-down cp1"]) }).unwrap();
        (sure, cause.split_once(TO_FIND_OUT).map_or(String::new(), |(_, how)| how.to_owned()))
    };
    let (sure, how) = beside("etcd-member-down cp1", UnknownReason::NotConfigured(ProbeKind::EtcdStatus));
    assert!(sure == Sure::Unsure && how.starts_with("add `etcd` or `talos` to defib.yaml"), "{how}");
    let (sure, how) = beside("machine-memory-short cp1", UnknownReason::Pending(String::new()));
    assert!(sure == Sure::Unsure && how.ends_with("begins to see that cp1 is short of memory"), "{how}");
    // Another node, a weakness that nothing hints at, and an effect.
    for unknown in ["kubelet-down cp2", "machine-memory-short cp1", "scheduler-down"] {
        let why = UnknownReason::NotConfigured(ProbeKind::TalosServices);
        assert_eq!(beside(unknown, why), (Sure::Likely, String::new()), "{unknown}");
    }
    let mut old = cluster(&["etcd-no-space"]);
    old.findings[0].last_seen = Some(UnixMs(0));
    assert_eq!(Sure::of(&old), Some(Sure::Likely));
}

/// The same without an incident.
fn at_risk(open: &[&'static str]) -> ClusterStatus {
    ClusterStatus { incidents: Vec::new(), ..cluster(open) }
}

#[test]
fn every_risk_has_a_reason_that_is_not_its_own_title() {
    for rule in diagnosis::ALL_RULES.iter().filter(|rule| rule.class == Severity::Risk) {
        let mut status = at_risk(&[rule.name]);
        status.findings[0].key = rule.finding_key(&"cp1".to_owned());
        let Headline { sentence, cause, sure, .. } = told(&status);
        let (cause, title) = (cause.unwrap(), rule.render_title(&["cp1"]));
        assert!(sentence.contains(&title) && !cause.contains(&title) && cause.contains("evidence"), "{cause}");
        let is_open = cause.starts_with("not known yet: ") && cause.contains(TO_FIND_OUT);
        assert_eq!(sure.as_deref(), Some(if is_open { "unsure" } else { "certain" }), "{cause}");
    }
}

#[test]
fn the_reason_for_a_risk_says_whose_it_is() {
    let why = |open| told(&at_risk(open)).cause.unwrap();
    assert_eq!(why(&["machine-memory-short cp1", "machine-memory-short cp2"]), "cp1: evidence");
    assert!(why(&["machine-rebooted cp1"]).starts_with("not known yet: evidence. To find out more, read the logs"));
    assert_eq!(told(&ClusterStatus { self_isolated: true, ..at_risk(&["machine-disk-low cp1"]) }).cause, None);
}

#[test]
fn the_title_and_the_steps_are_about_the_same_risk_and_workers_go_first() {
    let is_about = |status: &ClusterStatus, first: &'static str| {
        let (Headline { sentence, next, .. }, key) = (told(status), key(first));
        assert!(sentence.contains(&format!("At risk: {}, and ", title(&[&key]))), "{sentence}");
        let watched = Watched::default();
        assert!(next[0].ends_with(&steps(watched.about(OperatingMode::Observe), status, &key)[0]), "{next:?}");
    };
    is_about(&at_risk(&["machine-disk-low cp1", "nodes-lost"]), "nodes-lost");
    is_about(
        &at_risk(&["machine-disk-low cp1", "nodes-lost", "workers-starved", "workers-vm-ended"]),
        "workers-vm-ended",
    );
    is_about(&at_risk(&["machine-memory-short cp1", "nodes-flapping"]), "machine-memory-short cp1");
    let mut two = at_risk(&["etcd-slow-disk cp1", "host-starved cp1"]);
    two.findings[0].explained_by.push(key("host-starved cp1"));
    is_about(&two, "host-starved cp1");
    two.flapping_absent.insert(key("host-starved cp1"));
    is_about(&two, "etcd-slow-disk cp1");
}

#[test]
fn the_approval_of_a_proven_playbook_is_the_first_step() {
    let (playbook, node) = ("revive-vip".to_owned(), "cp1".to_owned());
    let (finding, judgement, proof) =
        (key("vip-lost"), CheckResults::default(), PlaybookProof::LabTested { test: "", success_rate: "" });
    let decisions = vec![PlaybookDecision {
        playbook: playbook.clone(),
        node: node.clone(),
        finding,
        check_results: judgement,
        proof,
    }];
    let proposal = Some(ProposedRun { run: "R-3".to_owned(), playbook, node, expires_at: UnixMs(0) });
    let mut status = ClusterStatus { proposal, decisions, ..cluster(&["vip-lost"]) };
    let next = told(&status).next;
    assert!(
        next[0].contains("`defib approve R-3`.") && next[0].contains("Its plan: Restart ") && next.len() > 1,
        "{next:?}"
    );
    status.decisions[0].proof = PlaybookProof::Unproven;
    assert_eq!(told(&status).next, next[1..]);
}

#[test]
fn who_does_not_know_whether_the_cluster_fails_looks_before_changing_it() {
    let mut status = cluster(&["apiserver-certificate-expired cp1"]);
    let why = UnknownReason::NotObserved(ProbeKind::Apiserver);
    status.unknown.push(UnknownCondition {
        key: key("vip-lost"),
        layer: StackLayer::Vip,
        class: Severity::Outage,
        reason: why,
    });
    assert!(told(&status).next[0].starts_with("See for yourself"));
    let next = told(&ClusterStatus { self_isolated: true, ..cluster(&["observer-isolated"]) }).next;
    assert!(next[0].starts_with("See from another machine") && next[1].contains("`ip route`"), "{next:?}");
}

#[test]
fn the_repair_that_ended_an_outage_is_no_suspect_for_what_is_left_of_it() {
    let (at, text) = (UnixMs(55_000), "defib ran it".to_owned());
    let changes = [ClusterChange { kind: ChangeKind::Action, node: None, earliest: at, latest: at, text }].into();
    let outage = Some(defib_engine::status::OutagePeriod { started_at: UnixMs(0), ended_at: Some(UnixMs(60_000)) });
    let left = told(&ClusterStatus { changes, outage, ..cluster(&["machine-unreachable cp3"]) });
    assert_eq!((left.since_ms, left.changed), (Some(60_000), None));
}

#[test]
fn the_warning_not_to_restart_names_the_nodes_that_work() {
    let status = cluster(&["apiserver-down cp2"]);
    assert!(told(&status).sentence.contains("2 of 3 API servers work: do not restart cp1 or cp3. Not well: cp2."));
}

#[test]
fn a_shortage_of_memory_names_its_kills_and_the_workers_that_share_it() {
    let kills = ["apiserver-oom-killed cp1", "apiserver-oom-killed cp2"];
    let Headline { cause, also, .. } =
        told(&cluster(&["machine-memory-short cp2", kills[0], kills[1], "workers-memory-short"]));
    assert_eq!(cause.unwrap(), "cp2 is short of memory: the kernel has killed the API server of cp1, cp2; evidence");
    assert_eq!(also, ["workers have too little memory"]);
    let Headline { cause, also, .. } = told(&cluster(&["machine-memory-short cp2", kills[0], "nodes-lost"]));
    assert_eq!((cause.unwrap().as_str(), also.len()), ("cp2 is short of memory: evidence", 0));
}

#[test]
fn nobody_is_sent_to_repair_a_cluster_that_defib_cannot_see() {
    let doing = told(&ClusterStatus { self_isolated: true, ..cluster(&["vip-lost"]) }).doing;
    assert!(doing.contains("cut off") && doing.contains("do not restart a node"), "{doing}");
}

#[test]
fn recover_is_one_step_also_where_the_root_names_it() {
    let (playbook, node, finding) = ("reclaim-space".to_owned(), "cp1".to_owned(), key("etcd-no-space"));
    let proof = PlaybookProof::LabTested { test: "", success_rate: "" };
    let decisions = vec![PlaybookDecision { playbook, node, finding, check_results: CheckResults::default(), proof }];
    for root in ["etcd-no-space", "vip-lost"] {
        let status = ClusterStatus { decisions: decisions.clone(), ..cluster(&[root]) };
        let next =
            headline(Watched { talos: true, ..Watched::default() }.about(OperatingMode::Observe), Some(&status)).next;
        assert!(next[0].contains("`defib recover") && !next[1].contains("`defib recover"), "{next:?}");
    }
}
