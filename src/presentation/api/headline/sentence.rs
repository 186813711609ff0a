//! The first sentence of the headline: what the cluster's state means for its users.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use defib_engine::diagnosis::{self, DiagnosisRule, NODE_NOT_READY, OutageImpact};
use defib_engine::finding::{NodeLoss, Severity, StackLayer};
use defib_engine::interface::status::{ClusterStatus, Finding, UnknownCondition};
use defib_engine::observation::{ProbeFailure, ProbeKind};
use defib_engine::reason::UnknownReason;

use super::{finding_title, is_explained_by, ranked_risks};
use crate::api::level::{self, HealthLevel};
use crate::api::{TextContext, group_by_key};

pub(super) fn describe_state(context: TextContext<'_>, state: HealthLevel, status: &ClusterStatus) -> String {
    let unstable = match status.recent_outages {
        count if count > 1 => format!(" There were {count} outages recently."),
        _ if state != HealthLevel::Risk && !status.flapping_absent.is_empty() => {
            " Something failed again and again recently.".to_owned()
        }
        _ => String::new(),
    };
    match state {
        HealthLevel::Healthy if status.recent_outages > 1 => format!("People can use the cluster.{unstable}"),
        HealthLevel::Healthy => format!("Everything that is watched answers as it should.{}", monitoring_gaps(status)),
        HealthLevel::Unknown if status.self_isolated => {
            "defib itself is cut off: nothing that it watches answers, nor does anything else.".to_owned()
        }
        HealthLevel::Unknown => {
            let unknown_outages = status.unknown.iter().filter(|unknown| unknown.class == Severity::Outage);
            // A probe that ran and failed says more than a probe that is not configured.
            let reason = unknown_outages.min_by_key(|unknown| unknown.reason.unconfigured_probe().is_some());
            let reason = match reason {
                Some(unknown) => format!(": {}", unknown.reason),
                None => String::new(),
            };
            format!("Whether people can use the cluster is not known{reason}.")
        }
        HealthLevel::Risk => format!("People can use the cluster.{unstable} {}.", describe_risks(status)),
        HealthLevel::Degraded => {
            let redundancy = describe_redundancy(status);
            let unhealthy = list_unhealthy(status);
            let unhealthy = if unhealthy.is_empty() { unhealthy } else { format!(" Not well: {unhealthy}.") };
            let flapping = list_flapping(status);
            format!("People can use the cluster.{unstable}{flapping}{redundancy}{unhealthy}")
        }
        HealthLevel::Outage => describe_outage(context, status),
    }
}

/// Lists the monitoring gaps that qualify a healthy state.
fn monitoring_gaps(status: &ClusterStatus) -> String {
    let is_too_large = |unknown: &UnknownCondition| {
        matches!(&unknown.reason, UnknownReason::Failed { probe: ProbeKind::Workers, failure: ProbeFailure::TooLarge })
    };
    let hides_readiness =
        |unknown: &UnknownCondition| unknown.key.rule == NODE_NOT_READY && unknown.is_not_configured();
    let gaps = [
        (!status.monitors(StackLayer::Etcd), " etcd is not monitored directly."),
        (!status.monitors(StackLayer::Apiserver), " The API servers are not monitored directly."),
        (status.unknown.iter().any(hides_readiness), " NotReady is not monitored: defib may not list the nodes."),
        (status.unknown.iter().any(is_too_large), " The nodes are not monitored: their list is too large."),
    ];
    gaps.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text).collect()
}

/// What one more failure would mean, as far as that is known.
fn describe_redundancy(status: &ClusterStatus) -> String {
    let quorum_at_risk = status.findings.iter().any(|finding| finding.key.rule == "etcd-quorum-thin");
    let total = status.node_metrics.len();
    match level::working_apiserver_count(status) {
        _ if quorum_at_risk => " The cluster fails if etcd loses one more member.".to_owned(),
        _ if !status.present_findings().any(|finding| finding.class.is_failure())
            || level::has_unknown_apiserver(status) =>
        {
            String::new()
        }
        Some(1) if total > 1 => match status.route.ready.as_slice() {
            [only] => format!(" Only the API server of {only} works: do not restart {only}."),
            _ => " Only one API server works. If it fails, nobody can use the API.".to_owned(),
        },
        Some(remaining) if remaining > 1 => {
            let lost = level::failed_apiservers(status);
            let working: Vec<&str> =
                status.node_metrics.keys().filter(|node| !lost.contains(node)).map(String::as_str).collect();
            format!(" {remaining} of {total} API servers work: do not restart {}.", working.join(" or "))
        }
        _ => " The cluster can bear fewer failures now.".to_owned(),
    }
}

/// Describes the impact that users notice first, and its reason. The reason is never an effect of that impact.
fn describe_outage(context: TextContext<'_>, status: &ClusterStatus) -> String {
    let is_open = |rule: &&&DiagnosisRule| status.present_findings().any(|finding| finding.key.rule == rule.name);
    // Of two reasons for one impact, the higher component is closer to what users see.
    let mut open: Vec<&DiagnosisRule> = diagnosis::ALL_RULES.iter().rev().filter(is_open).copied().collect();
    open.sort_by_key(|rule| Reverse(rule.component));
    let mut impacts: Vec<_> = open.into_iter().filter_map(|rule| Some((rule.outage_impact()?, rule.name))).collect();
    // The loss of all API servers has no finding of its own.
    if level::all_apiservers_down(status) {
        impacts.push(((OutageImpact::NoApiServer, ""), ""));
    }
    impacts.sort_by_key(|((impact, _), _)| *impact);
    let Some(&((impact, _), primary_rule)) = impacts.first() else {
        return finding_titles(status, HealthLevel::Outage).join("; ") + ".";
    };
    let is_primary = |finding: &&Finding| match primary_rule {
        "" => finding.class == Severity::Degraded(NodeLoss::Api),
        rule => finding.key.rule == rule,
    };
    let is_cause =
        |rule| status.present_findings().filter(is_primary).any(|finding| is_explained_by(status, &finding.key, rule));
    let vip = context.cluster.endpoint(status).unwrap_or_else(|| "the VIP".to_owned());
    let impact = match impact {
        OutageImpact::NoAccess => "Nobody can use the API",
        OutageImpact::VipUnreachable => &format!("The API cannot be reached at {vip}"),
        OutageImpact::NoApiServer => "No API server serves",
        OutageImpact::VipUnusable => &format!("The API cannot be used at {vip}"),
        OutageImpact::NoWrites => "Nothing can be written",
        OutageImpact::NodesNotReady => "Most nodes are NotReady, and their pods leave the Services",
        OutageImpact::NoControllers => "Nothing is replaced or scaled",
        OutageImpact::NoScheduling => "No new pod finds a node",
    };
    match impacts.iter().find(|((_, reason), rule)| !reason.is_empty() && is_cause(rule)) {
        Some(((_, reason), _)) => format!("{impact}: {reason}."),
        None => format!("{impact}."),
    }
}

/// Lists the degraded nodes and the cluster-wide degradations.
fn list_unhealthy(status: &ClusterStatus) -> String {
    let lost = status
        .present_findings()
        .filter(|finding| HealthLevel::from_rule(finding.key.rule) == Some(HealthLevel::Degraded));
    let names = lost.map(|finding| match finding.key.subject.node() {
        Some(node) => node.clone(),
        None => finding_title(&[&finding.key]),
    });
    Vec::from_iter(names.collect::<BTreeSet<String>>()).join(", ")
}

/// Lists the nodes whose API servers are flapping and currently work.
fn list_flapping(status: &ClusterStatus) -> String {
    let flapping =
        status.flapping_absent.iter().filter(|key| HealthLevel::from_rule(key.rule) == Some(HealthLevel::Degraded));
    let unhealthy: Vec<_> = status
        .present_findings()
        .filter(|finding| finding.class.is_failure())
        .map(|finding| &finding.key.subject)
        .collect();
    let flapping = flapping.filter(|key| !unhealthy.contains(&&key.subject));
    let nodes: BTreeSet<&str> = flapping.filter_map(|key| key.subject.node()).map(String::as_str).collect();
    if nodes.is_empty() { String::new() } else { format!(" Unstable: {}.", Vec::from_iter(nodes).join(", ")) }
}

/// The first risk in a sentence, and the number of other risks.
fn describe_risks(status: &ClusterStatus) -> String {
    let by_finding = |finding: &'_ Finding| (finding.key.rule, status.flapping_absent.contains(&finding.key));
    let risks = group_by_key(ranked_risks(status).into_iter().map(|finding| (by_finding(finding), &finding.key)));
    let Some(((_, recurs), keys)) = risks.first() else { return String::new() };
    let first = format!("At risk: {}{}", if *recurs { "again and again, " } else { "" }, finding_title(keys));
    match risks.len() {
        1 => first,
        2 => format!("{first}, and another risk"),
        count => format!("{first}, and {} other risks", count - 1),
    }
}

/// The present findings of a level, each as one sentence with all its nodes.
fn finding_titles(status: &ClusterStatus, level: HealthLevel) -> Vec<String> {
    let of_level = status.present_findings().filter(|finding| HealthLevel::from_rule(finding.key.rule) == Some(level));
    let by_rule = group_by_key(of_level.map(|finding| (finding.key.rule, &finding.key)));
    by_rule.iter().map(|(_, keys)| finding_title(keys)).collect()
}
