//! Who is affected, in one sentence. It decides whether somebody is woken, so it begins with the applications.

use std::collections::BTreeSet;

use defib_base::wall_clock;
use defib_engine::diagnosis::{self, Component, DiagnosisRule, OutageImpact, RuleTag};
use defib_engine::finding::{NodeLoss, Severity, StackLayer};
use defib_engine::status::{ClusterStatus, OutagePeriod};
use defib_engine::time::HumanDuration;

use crate::api::level::{self, Level};

/// The sentence if defib cannot judge the cluster.
pub(crate) const NOT_KNOWN: &str = "Not known: defib cannot see whether the cluster works.";

/// The findings about workers, the worst first, and what happens to the pods there.
const WORKERS: [(&str, &str); 3] = [
    ("nodes-lost", "Pods on the lost nodes get no traffic"),
    ("workers-memory-short", "Pods on the workers that are out of memory get killed"),
    ("nodes-flapping", "Pods on the nodes that flap lose their traffic at times"),
];

/// None: nothing is wrong.
pub(super) fn affected(state: Level, status: &ClusterStatus) -> Option<String> {
    match state {
        Level::Well => return None,
        Level::Unknown => return Some(NOT_KNOWN.to_owned()),
        Level::Risk | Level::Degraded | Level::Outage => {}
    }
    let open: Vec<&DiagnosisRule> =
        status.present_findings().filter_map(|one| diagnosis::find_rule(one.key.rule)).collect();
    Some(match (pods(status, &open), control_plane(status, &open)) {
        (None, None) => format!("Nobody now: applications run, and kubectl works.{}", last_outage(status)),
        (None, Some(fails)) => format!("Running pods go on, but {fails}."),
        (Some(pods), None) => format!("{pods}; other pods go on, and kubectl works."),
        (Some(pods), Some(fails)) => format!("{pods}; {fails}."),
    })
}

/// A further sentence about an outage that has ended; empty if there was none.
fn last_outage(status: &ClusterStatus) -> String {
    let Some(OutagePeriod { started_at: began, ended_at: Some(ended) }) = status.outage else { return String::new() };
    format!(" The outage lasted {}, until {}.", HumanDuration(ended.since(began)), wall_clock::format_time(ended.0))
}

fn stops(open: &[&DiagnosisRule], wanted: OutageImpact) -> bool {
    open.iter().any(|rule| rule.outage_impact().is_some_and(|(impact, _)| impact == wanted))
}

/// The applications that are hit; none: running pods go on.
fn pods(status: &ClusterStatus, open: &[&DiagnosisRule]) -> Option<String> {
    if stops(open, OutageImpact::NodesNotReady) {
        return Some("Applications fail: pods on the NotReady nodes get no traffic".to_owned());
    }
    // A finding about workers that comes and goes still says that their pods suffer.
    let workers = WORKERS.iter().find(|(rule, _)| status.findings.iter().any(|one| one.key.rule == *rule));
    workers.map(|(_, pods)| (*pods).to_owned()).or_else(|| {
        // Small clusters run applications on their control-plane nodes. In an outage, the outage matters more.
        let is_machine = |layer| matches!(layer, StackLayer::Host | StackLayer::Machine);
        let lost = status.present_findings().filter(|one| one.class.is_failure() && is_machine(one.layer));
        let nodes: BTreeSet<&str> = lost.filter_map(|one| one.key.subject.node()).map(String::as_str).collect();
        let matters = !nodes.is_empty() && control_plane(status, open).is_none();
        matters.then(|| format!("Only pods on {}, if any", Vec::from_iter(nodes).join(", ")))
    })
}

/// What the control plane does not do for people; none: it does everything.
fn control_plane(status: &ClusterStatus, open: &[&DiagnosisRule]) -> Option<&'static str> {
    let stops = |impact| stops(open, impact);
    // Without quorum etcd serves no reads either.
    let no_quorum = open.iter().any(|rule| rule.component == Component::EtcdQuorum && rule.class == Severity::Outage);
    let no_vip = stops(OutageImpact::VipUnreachable) || stops(OutageImpact::VipUnusable);
    let no_api = level::no_api(status) || stops(OutageImpact::NoAccess) || stops(OutageImpact::NoApiServer);
    let halted =
        stops(OutageImpact::NoWrites) || stops(OutageImpact::NoControllers) || stops(OutageImpact::NoScheduling);
    let fails_requests = |class| matches!(class, Severity::Outage | Severity::Degraded(NodeLoss::Api));
    let mut passing = status.flapping_absent.iter().filter_map(|key| diagnosis::find_rule(key.rule));
    Some(if no_api || no_quorum || no_vip && halted {
        "nothing new starts, what fails is not replaced, and kubectl does not work"
    } else if stops(OutageImpact::NoWrites) {
        "nothing new starts, what fails is not replaced, and kubectl cannot change anything"
    } else if no_vip {
        "whatever uses the VIP cannot reach the API: kubectl, and perhaps the kubelets"
    } else if stops(OutageImpact::NoControllers) {
        "lost pods are not replaced, and nothing is rolled out or scaled; kubectl works"
    } else if stops(OutageImpact::NoScheduling) {
        "new pods stay Pending, also those that replace lost ones; kubectl works"
    } else if stops(OutageImpact::NodesNotReady) {
        "the API works"
    } else if status.recent_outages > 1 || passing.any(|rule| fails_requests(rule.class)) {
        "deployments and kubectl may fail at times"
    } else if open.iter().any(|rule| rule.has_tag(RuleTag::BypassVip)) {
        "clients cannot reach the VIP from defib's host, and perhaps from others"
    } else if open
        .iter()
        .any(|rule| rule.component == Component::Apiserver && rule.failure_mode == diagnosis::FailureMode::Slow)
    {
        "deployments and kubectl may be slow"
    } else {
        return None;
    })
}
