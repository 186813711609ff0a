//! Shows that the explanation checker rejects each kind of contradiction.

use defib_engine::diagnosis::find_rule;
use defib_engine::interface::status::{ClusterStatus, Finding};
use defib_engine::time::{ClockReading, MonotonicTime, UnixMs};
use defib_scenarios::{ExplanationChecker, ExplanationViolation};

/// A rule, its node, its start in seconds, and its evidence.
type FindingSpec = (&'static str, &'static str, u32, &'static str);

/// Checks two minutes of statuses. If `is_linked`, the second finding explains the first.
fn check(specs: &[FindingSpec], is_linked: bool) -> Result<(), ExplanationViolation> {
    let to_finding = |&(name, node, start_s, evidence): &FindingSpec| {
        let rule = find_rule(name)?;
        Some(Finding {
            key: rule.finding_key(&node.to_owned()),
            layer: rule.layer(),
            severity: rule.severity,
            started_at: UnixMs(i64::from(start_s) * 1_000),
            standing: defib_engine::finding::Standing::Present(UnixMs(0)),
            evidence_text: evidence.to_owned(),
            explained_by: Vec::new(),
        })
    };
    let mut checker = ExplanationChecker::default();
    (0..120_u32).try_for_each(|now_s| {
        let mut findings: Vec<_> = specs.iter().filter(|spec| spec.2 <= now_s).filter_map(to_finding).collect();
        if is_linked && let [effect, cause] = findings.as_mut_slice() {
            effect.explained_by.push(cause.key.clone());
        }
        let now_ms = now_s * 1_000;
        let evaluated_at = ClockReading { monotonic: MonotonicTime(now_ms.into()), wall: UnixMs(now_ms.into()) };
        checker.check(&ClusterStatus { evaluated_at, findings, ..ClusterStatus::default() })
    })
}

#[test]
fn a_cause_may_be_later_only_by_the_detection_lag() {
    let with_cause_at =
        |start_s| check(&[("etcd-no-leader", "", 0, ""), ("etcd-member-down", "cp1", start_s, "")], true);
    assert_eq!(with_cause_at(10), Ok(()));
    assert!(matches!(with_cause_at(70), Err(ExplanationViolation::CauseAfterEffect { .. })));
}

#[test]
fn a_cause_on_another_node_needs_a_link() {
    let with_cause = |name| check(&[("apiserver-not-ready", "cp1", 0, ""), (name, "cp3", 0, "")], true);
    assert_eq!(with_cause("etcd-slow-disk"), Ok(()));
    assert!(matches!(with_cause("apiserver-hung"), Err(ExplanationViolation::CauseOnUnrelatedNode { .. })));
}

#[test]
fn a_value_must_reach_the_threshold_next_to_it() {
    let with_evidence = |text| check(&[("etcd-slow-disk", "cp1", 0, text)], false);
    assert_eq!(with_evidence("latency is 61ms (recovery threshold 50ms)"), Ok(()));
    assert_eq!(with_evidence("latency is 1.5s (threshold 100ms)"), Ok(()));
    for text in
        ["latency is 61ms (threshold 100ms)", "latency was 61ms (threshold 100ms)", "CPU steal is 16% (threshold 20%)"]
    {
        assert!(matches!(with_evidence(text), Err(ExplanationViolation::ValueBelowThreshold { .. })));
    }
}

#[test]
fn a_boot_must_explain_the_services_that_have_not_started() {
    let specs = [("etcd-member-down", "cp1", 0, ""), ("machine-starting", "cp1", 0, "")];
    assert_eq!(check(&specs, true), Ok(()));
    assert!(matches!(check(&specs, false), Err(ExplanationViolation::ServiceBlamedDuringBoot { .. })));
}
