//! Describes what fails, to follow the label `impact` or `Impact:`. Affected applications come first.

use std::collections::BTreeSet;

use defib_engine::diagnosis::{self, Component, DiagnosisRule, OutageImpact, RuleTag, WorkerImpact};
use defib_engine::finding::{NodeImpact, Severity, StackLayer};
use defib_engine::interface::record::OutagePeriod;
use defib_engine::interface::status::ClusterStatus;
use defib_engine::reason::join_with_and;
use defib_engine::time::HumanDuration;
use defib_system::wall_clock;

use super::component_of;
use crate::api::health_level::HealthLevel;

/// The text used if defib cannot evaluate the cluster.
pub(crate) const UNKNOWN_IMPACT_TEXT: &str = "unknown.";

/// Only a possibility, so it follows an actual failure of the control plane.
const LOW_MEMORY_IMPACT: &str = "pods on workers that are low on memory may be evicted or OOM-killed";

/// Returns the text, and whether it says that users notice nothing. `None` if the cluster is healthy.
pub(super) fn describe_impact(level: HealthLevel, status: &ClusterStatus) -> Option<(String, bool)> {
    match level {
        HealthLevel::Healthy => return None,
        HealthLevel::Unknown => return Some((UNKNOWN_IMPACT_TEXT.to_owned(), false)),
        HealthLevel::Risk | HealthLevel::Degraded | HealthLevel::Outage => {}
    }
    let active_rules: Vec<&DiagnosisRule> = status
        .currently_occurring_findings()
        .filter_map(|finding| diagnosis::find_rule(finding.key.rule_name))
        .collect();
    let impacts = (pod_impact(status, &active_rules), control_plane_impact(status, &active_rules));
    let has_none = impacts == (None, None);
    let text = match impacts {
        (None, None) => {
            format!("none right now. Workloads and kubectl are working normally.{}", describe_ended_outage(status))
        }
        (None, Some(failure)) => format!("{failure}. Existing pods keep running."),
        (Some(pods), None) => format!("{pods}. kubectl is working."),
        (Some(pods), Some(failure)) if pods == LOW_MEMORY_IMPACT => format!("{failure}; {pods}."),
        (Some(pods), Some(failure)) => format!("{pods}; {failure}."),
    };
    Some((text, has_none))
}

/// A further sentence about an outage that has ended; empty if there was none.
fn describe_ended_outage(status: &ClusterStatus) -> String {
    let Some(OutagePeriod { started_at, ended_at: Some(ended_at) }) = status.latest_outage else {
        return String::new();
    };
    format!(
        " An earlier outage lasted {} and ended at {}.",
        HumanDuration(ended_at.duration_since(started_at)),
        wall_clock::format_utc_time_of_day(ended_at.0)
    )
}

fn has_impact(active_rules: &[&DiagnosisRule], wanted: OutageImpact) -> bool {
    active_rules.iter().any(|rule| rule.outage_impact().is_some_and(|(impact, _)| impact == wanted))
}

/// Describes the affected applications, or returns `None` if running pods are unaffected.
fn pod_impact(status: &ClusterStatus, active_rules: &[&DiagnosisRule]) -> Option<String> {
    if has_impact(active_rules, OutageImpact::DataLost) {
        return Some("kubelets may stop pods whose objects are missing".to_owned());
    }
    if has_impact(active_rules, OutageImpact::InconsistentData) {
        return Some("kubelets may stop pods that exist in only one etcd cluster".to_owned());
    }
    if has_impact(active_rules, OutageImpact::NodesNotReady) {
        return Some("pods on NotReady nodes receive no traffic".to_owned());
    }
    // Searches all open findings, not only the active ones: a worker fault that comes and goes still affects pods.
    let open_rules = status.findings.iter().filter_map(|finding| diagnosis::find_rule(finding.key.rule_name));
    if let Some(impact) = open_rules.filter_map(DiagnosisRule::worker_impact).min() {
        let pods = match impact {
            WorkerImpact::Unreachable => "pods on unreachable workers receive no traffic",
            WorkerImpact::LowOnMemory => LOW_MEMORY_IMPACT,
            WorkerImpact::Flapping => "pods on flapping nodes intermittently lose traffic",
        };
        return Some(pods.to_owned());
    }
    // Small clusters run applications on their control plane nodes. Mention those pods only if the control plane
    // itself works, because its failure matters more.
    let is_machine = |layer| matches!(layer, StackLayer::Host | StackLayer::Machine);
    let machine_failures = status
        .currently_occurring_findings()
        .filter(|finding| finding.severity.is_outage_or_degraded() && is_machine(finding.layer))
        .filter(|finding| component_of(&finding.key) != Some(Component::Keepalived));
    let nodes = machine_failures.filter_map(|finding| finding.key.subject.node()).map(String::as_str);
    let nodes: BTreeSet<&str> = nodes.filter(|node| status.topology.runs_apiserver(node)).collect();
    if nodes.is_empty() || control_plane_impact(status, active_rules).is_some() {
        return None;
    }
    Some(format!("pods on {} may be affected", join_with_and(&Vec::from_iter(nodes))))
}

/// Whether every instance fails. The cluster-wide finding opens only after a minute without a working instance.
fn fails_on_every_node(status: &ClusterStatus, component: Component) -> bool {
    let failures = status
        .currently_occurring_findings()
        .filter(|finding| finding.severity.is_outage_or_degraded() && component_of(&finding.key) == Some(component));
    let nodes: BTreeSet<_> = failures.filter_map(|finding| finding.key.subject.node()).collect();
    !nodes.is_empty() && nodes.len() >= status.apiserver_nodes().count()
}

/// Names what the control plane's faults affect, or returns `None` if it fully works.
fn control_plane_impact(status: &ClusterStatus, active_rules: &[&DiagnosisRule]) -> Option<&'static str> {
    let has = |impact| has_impact(active_rules, impact);
    // Without quorum etcd serves no reads either.
    let no_quorum =
        active_rules.iter().any(|rule| rule.component == Component::EtcdQuorum && rule.severity == Severity::Outage);
    let no_vip = has(OutageImpact::VipUnreachable) || has(OutageImpact::VipRequestsFail);
    let no_api = status.are_all_apiservers_down()
        || has(OutageImpact::ClientsRejectApiServers)
        || has(OutageImpact::NoApiServer);
    let writes_or_controllers_down =
        has(OutageImpact::NoEtcdWrites) || has(OutageImpact::NoControllers) || has(OutageImpact::NoScheduling);
    let fails_requests =
        |severity| matches!(severity, Severity::Outage | Severity::Degraded(NodeImpact::LosesApiServer));
    let may_fail = |component| {
        fails_on_every_node(status, component)
            || active_rules.iter().any(|rule| rule.component == component && rule.severity == Severity::Risk)
    };
    let mut flapping = status.findings_between_episodes().filter_map(|open| diagnosis::find_rule(open.key.rule_name));
    let has_slow_apiserver = active_rules
        .iter()
        .any(|rule| rule.component == Component::Apiserver && rule.failure_mode == diagnosis::FailureMode::Slow);
    Some(if status.verdict.evidence_against_outage.is_some() {
        "API requests from some clients may fail"
    } else if has(OutageImpact::DataLost) {
        "an API server may still list lost objects from its cache"
    } else if no_api || no_quorum || no_vip && writes_or_controllers_down {
        "API requests and pod scheduling fail"
    } else if has(OutageImpact::NoEtcdWrites) {
        "all API writes fail, so pods cannot be scheduled or replaced"
    } else if has(OutageImpact::InconsistentData) {
        "each write reaches only one of the clusters"
    } else if no_vip {
        "API requests through the VIP fail"
    } else if has(OutageImpact::NoControllers) {
        "rollouts, scaling and pod replacement are stalled, but kubectl works"
    } else if has(OutageImpact::NoScheduling) {
        "new pods stay Pending, but kubectl works"
    } else if has(OutageImpact::NodesNotReady) {
        "the API is up"
    } else if status.recent_outage_count > 1 || flapping.any(|rule| fails_requests(rule.severity)) {
        "rollouts and kubectl may fail intermittently"
    } else if active_rules.iter().any(|rule| rule.has_tag(RuleTag::MakesDefibBypassVip)) {
        "the VIP is unreachable from defib's host and possibly from other clients"
    } else if may_fail(Component::ControllerManager) {
        "rollouts, scaling and pod replacement may stall, but kubectl works"
    } else if may_fail(Component::Scheduler) {
        "new pods may stay Pending, but kubectl works"
    } else if active_rules.iter().any(|rule| rule.severity == Severity::Degraded(NodeImpact::FailsSomeRequests)) {
        "some API requests fail"
    } else if active_rules.iter().any(|rule| rule.component == Component::ApiserverRequests) {
        "some API requests may fail"
    } else if has_slow_apiserver {
        "rollouts and kubectl may be slow"
    } else {
        return None;
    })
}
