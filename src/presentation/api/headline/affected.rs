//! Describes the impact in one sentence. It decides whether someone is paged, so it starts with the applications.

use std::collections::BTreeSet;

use defib_engine::diagnosis::{self, Component, DiagnosisRule, OutageImpact, RuleTag};
use defib_engine::finding::{NodeLoss, Severity, StackLayer};
use defib_engine::interface::status::{ClusterStatus, OutagePeriod};
use defib_engine::time::HumanDuration;
use defib_system::wall_clock;

use crate::api::level::{self, HealthLevel};

/// The sentence used if defib cannot evaluate the cluster.
pub(crate) const IMPACT_UNKNOWN: &str = "Not known: defib cannot see whether the cluster works.";

/// The findings about workers, the worst first, and what happens to the pods there.
const WORKER_IMPACTS: [(&str, &str); 3] = [
    ("nodes-lost", "Pods on the lost nodes get no traffic"),
    ("workers-memory-short", "Pods on the workers that are out of memory get killed"),
    ("nodes-flapping", "Pods on the nodes that flap lose their traffic at times"),
];

/// Returns `None` if the cluster is healthy.
pub(super) fn describe_impact(state: HealthLevel, status: &ClusterStatus) -> Option<String> {
    match state {
        HealthLevel::Healthy => return None,
        HealthLevel::Unknown => return Some(IMPACT_UNKNOWN.to_owned()),
        HealthLevel::Risk | HealthLevel::Degraded | HealthLevel::Outage => {}
    }
    let open: Vec<&DiagnosisRule> =
        status.present_findings().filter_map(|finding| diagnosis::find_rule(finding.key.rule)).collect();
    Some(match (pod_impact(status, &open), control_plane_impact(status, &open)) {
        (None, None) => format!("Nobody now: applications run, and kubectl works.{}", last_outage(status)),
        (None, Some(failure)) => format!("Running pods go on, but {failure}."),
        (Some(pods), None) => format!("{pods}; other pods go on, and kubectl works."),
        (Some(pods), Some(failure)) => format!("{pods}; {failure}."),
    })
}

/// A further sentence about an outage that has ended; empty if there was none.
fn last_outage(status: &ClusterStatus) -> String {
    let Some(OutagePeriod { started_at: began, ended_at: Some(ended) }) = status.outage else { return String::new() };
    format!(" The outage lasted {}, until {}.", HumanDuration(ended.since(began)), wall_clock::format_time(ended.0))
}

fn has_impact(open: &[&DiagnosisRule], wanted: OutageImpact) -> bool {
    open.iter().any(|rule| rule.outage_impact().is_some_and(|(impact, _)| impact == wanted))
}

/// Describes the affected applications, or returns `None` if running pods are unaffected.
fn pod_impact(status: &ClusterStatus, open: &[&DiagnosisRule]) -> Option<String> {
    if has_impact(open, OutageImpact::NodesNotReady) {
        return Some("Applications fail: pods on the NotReady nodes get no traffic".to_owned());
    }
    // A flapping worker finding still means that pods are affected.
    let workers =
        WORKER_IMPACTS.iter().find(|(rule, _)| status.findings.iter().any(|finding| finding.key.rule == *rule));
    if let Some((_, pods)) = workers {
        return Some((*pods).to_owned());
    }
    // Small clusters run applications on their control-plane nodes. In an outage, the outage matters more.
    let is_machine = |layer| matches!(layer, StackLayer::Host | StackLayer::Machine);
    let lost = status.present_findings().filter(|finding| finding.class.is_failure() && is_machine(finding.layer));
    let nodes: BTreeSet<&str> = lost.filter_map(|finding| finding.key.subject.node()).map(String::as_str).collect();
    if nodes.is_empty() || control_plane_impact(status, open).is_some() {
        return None;
    }
    Some(format!("Only pods on {}, if any", Vec::from_iter(nodes).join(", ")))
}

/// Describes what the control plane fails to do, or returns `None` if it fully works.
fn control_plane_impact(status: &ClusterStatus, open: &[&DiagnosisRule]) -> Option<&'static str> {
    let has = |impact| has_impact(open, impact);
    // Without quorum etcd serves no reads either.
    let no_quorum = open.iter().any(|rule| rule.component == Component::EtcdQuorum && rule.class == Severity::Outage);
    let no_vip = has(OutageImpact::VipUnreachable) || has(OutageImpact::VipUnusable);
    let no_api = level::all_apiservers_down(status) || has(OutageImpact::NoAccess) || has(OutageImpact::NoApiServer);
    let halted = has(OutageImpact::NoWrites) || has(OutageImpact::NoControllers) || has(OutageImpact::NoScheduling);
    let fails_requests = |class| matches!(class, Severity::Outage | Severity::Degraded(NodeLoss::Api));
    let mut flapping = status.flapping_absent.iter().filter_map(|key| diagnosis::find_rule(key.rule));
    let has_slow_apiserver = open
        .iter()
        .any(|rule| rule.component == Component::Apiserver && rule.failure_mode == diagnosis::FailureMode::Slow);
    Some(if no_api || no_quorum || no_vip && halted {
        "nothing new starts, what fails is not replaced, and kubectl does not work"
    } else if has(OutageImpact::NoWrites) {
        "nothing new starts, what fails is not replaced, and kubectl cannot change anything"
    } else if no_vip {
        "whatever uses the VIP cannot reach the API: kubectl, and perhaps the kubelets"
    } else if has(OutageImpact::NoControllers) {
        "lost pods are not replaced, and nothing is rolled out or scaled; kubectl works"
    } else if has(OutageImpact::NoScheduling) {
        "new pods stay Pending, also those that replace lost ones; kubectl works"
    } else if has(OutageImpact::NodesNotReady) {
        "the API works"
    } else if status.recent_outages > 1 || flapping.any(|rule| fails_requests(rule.class)) {
        "deployments and kubectl may fail at times"
    } else if open.iter().any(|rule| rule.has_tag(RuleTag::BypassVip)) {
        "clients cannot reach the VIP from defib's host, and perhaps from others"
    } else if has_slow_apiserver {
        "deployments and kubectl may be slow"
    } else {
        return None;
    })
}
