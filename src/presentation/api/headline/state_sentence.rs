//! The first sentence of the headline: what the cluster's state means for its users.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use defib_engine::diagnosis::{self, Component, DiagnosisRule, ObservedNodeCondition, OutageImpact, RuleTag};
use defib_engine::finding::{FindingKey, NodeImpact, Severity, StackLayer, Standing};
use defib_engine::interface::settings::Datastore;
use defib_engine::interface::status::{ClusterStatus, Finding, UnevaluatedFinding};
use defib_engine::observation::{ProbeFailure, ProbeKind, UnknownStateCause};
use defib_engine::reason::{UnknownVerdictReason, join_with_and, join_with_or};
use defib_journal::HeadlineTextParts;
use defib_system::wall_clock;

use super::{component_of, finding_title};
use crate::api::health_level::{self, HealthLevel};
use crate::api::{ClusterWithOperatingMode, group_by_key};

pub(super) fn describe_state(
    context: ClusterWithOperatingMode<'_>,
    level: HealthLevel,
    status: &ClusterStatus,
) -> HeadlineTextParts {
    let names_flapping_nodes = level == HealthLevel::Degraded && !flapping_findings(status).is_empty();
    let instability_note = if status.recent_outage_count > 1 {
        // The period is the engine's `RECENT_OUTAGE_WINDOW`.
        Some(format!("There were {} outages in the last 10 minutes.", status.recent_outage_count))
    } else if level != HealthLevel::Risk && !names_flapping_nodes && status.findings_between_episodes().next().is_some()
    {
        Some("Some checks are failing intermittently.".to_owned())
    } else {
        None
    };
    match level {
        HealthLevel::Healthy if status.recent_outage_count > 1 => {
            with_notes("The Kubernetes API is up", instability_note.into_iter().chain(describe_recovery(status)))
        }
        HealthLevel::Healthy => with_notes(
            "All monitored components are healthy",
            describe_recovery(status).into_iter().chain(monitoring_gaps(status)),
        ),
        HealthLevel::Unknown if status.is_own_network_down => with_notes(
            "defib has lost network connectivity",
            ["It cannot reach the cluster or any connectivity test host.".to_owned()],
        ),
        HealthLevel::Unknown => {
            let unknown_outages =
                status.unevaluated_findings.iter().filter(|unknown| unknown.severity == Severity::Outage);
            // Show the most useful reason: first a failure on defib's side, which the operator can fix, then any other
            // failed probe, and last a probe that is not configured.
            let unknown = unknown_outages.min_by_key(|unknown| {
                let reason = unknown.reason.innermost();
                (
                    reason.unconfigured_probe().is_some(),
                    !matches!(reason, UnknownVerdictReason::DefibSideFailure { .. }),
                )
            });
            let mut parts = HeadlineTextParts::from_statement("defib cannot tell whether the cluster is available");
            parts.reason = unknown.map(|unknown| match unknown.reason.innermost() {
                // The full text would repeat "defib cannot" and "because".
                UnknownVerdictReason::DefibSideFailure {
                    cause: cause @ UnknownStateCause::Unauthorized(_), ..
                } => cause.to_string(),
                _ => unknown.reason.to_string(),
            });
            parts.full_sentence.extend(parts.reason.iter().map(|reason| format!(": {reason}")));
            parts
        }
        HealthLevel::Risk => {
            let (top_risk, other_risks_note) = describe_risks(status).unzip();
            api_up_text_parts(top_risk, [other_risks_note.flatten(), instability_note])
        }
        HealthLevel::Degraded => {
            api_up_text_parts(describe_degradation(status), [describe_redundancy(status), instability_note])
        }
        HealthLevel::Outage if status.verdict.evidence_against_outage.is_some() => {
            HeadlineTextParts::from_statement("defib cannot reach any API server directly")
        }
        HealthLevel::Outage => describe_outage(context, status),
    }
}

fn with_notes(statement: &str, notes: impl IntoIterator<Item = String>) -> HeadlineTextParts {
    HeadlineTextParts { notes: notes.into_iter().collect(), ..HeadlineTextParts::from_statement(statement) }
}

fn api_up_text_parts(problem: Option<String>, notes: [Option<String>; 2]) -> HeadlineTextParts {
    let mut parts = with_notes("The API is up", notes.into_iter().flatten());
    parts.full_sentence.extend(problem.iter().map(|problem| format!(", but {problem}")));
    HeadlineTextParts { problem, ..parts }
}

/// Names the finding that kept returning until most recently, with all its nodes.
fn describe_recovery(status: &ClusterStatus) -> Option<String> {
    let last_at = |finding: &Finding| if let Standing::Recovered(at) = finding.standing { Some(at) } else { None };
    let latest = status.recovered_findings.iter().max_by_key(|finding| last_at(finding))?;
    let keys = status.recovered_findings.iter().map(|finding| &finding.key);
    let title = super::past_finding_title(&Vec::from_iter(keys.filter(|key| key.rule_name == latest.key.rule_name)));
    Some(format!("Until {}, {title} from time to time.", wall_clock::format_utc_time_of_day(last_at(latest)?.0)))
}

/// Lists the monitoring gaps that qualify a healthy state.
fn monitoring_gaps(status: &ClusterStatus) -> Vec<String> {
    let is_too_large = |unknown: &UnevaluatedFinding| {
        matches!(
            &unknown.reason,
            UnknownVerdictReason::TargetFailed { probe: ProbeKind::Workers, failure: ProbeFailure::ResponseTooLarge }
        )
    };
    let gaps = [
        (status.topology.has_etcd() && !status.is_layer_monitored(StackLayer::Etcd), "etcd is not monitored directly."),
        (status.topology.datastore == Some(Datastore::Unmonitored), "The datastore is not monitored directly."),
        (!status.is_layer_monitored(StackLayer::Apiserver), "The API servers are not monitored directly."),
        (
            status.is_node_readiness_hidden(),
            "Node readiness is not monitored because defib is not allowed to list nodes.",
        ),
        (
            status.unevaluated_findings.iter().any(is_too_large),
            "Nodes are not monitored because the node list is too large.",
        ),
    ];
    let unconfigured = gaps.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned());
    let programs = [(StackLayer::Etcd, "etcd"), (StackLayer::Apiserver, "the API server")];
    let unknown = programs.into_iter().filter_map(|(layer, program)| {
        let nodes = status.nodes_with_unknown_server(layer);
        (!nodes.is_empty()).then(|| format!("The state of {program} on {} is unknown.", join_with_and(&nodes)))
    });
    let hides_disk =
        |key: &FindingKey| diagnosis::find_rule(key.rule_name).is_some_and(|rule| rule.has_tag(RuleTag::HidesEtcdDisk));
    let keys = status.findings.iter().map(|finding| &finding.key).filter(|key| hides_disk(key));
    let blind = Vec::from_iter(keys.filter_map(|key| key.subject.node()));
    let blind = (!blind.is_empty())
        .then(|| format!("etcd's disk latency and quota are not monitored on {}.", join_with_and(&blind)));
    unconfigured.chain(unknown).chain(blind).chain(describe_newer_version(status)).collect()
}

/// Names only the first node, because the others follow in the same upgrade.
fn describe_newer_version(status: &ClusterStatus) -> Option<String> {
    status.node_metrics.iter().find_map(|(node, metrics)| {
        metrics.observed_node_conditions.iter().find_map(|condition| match condition {
            ObservedNodeCondition::Runs(version) => {
                Some(format!("{node} runs a version that defib does not know yet: {version}."))
            }
            _ => None,
        })
    })
}

/// What one more failure would mean, as far as that is known.
fn describe_redundancy(status: &ClusterStatus) -> Option<String> {
    if status.has_no_failure_tolerance() {
        return Some(match status.etcd_voter_count {
            // A status that was rebuilt from the journal has no count.
            0 => "etcd has no failure tolerance left.".to_owned(),
            voters => {
                format!("etcd has no failure tolerance left: {} of {voters} members are healthy.", voters / 2 + 1)
            }
        });
    }
    let has_lost_replica = status.currently_occurring_findings().any(|finding| {
        finding.severity.is_outage_or_degraded()
            && finding.severity != Severity::Degraded(NodeImpact::FailsSomeRequests)
    });
    if !has_lost_replica || health_level::has_apiserver_in_unknown_state(status) {
        return None;
    }
    let needed: Vec<&String> = status.apiserver_nodes().filter(|node| status.is_apiserver_needed(node)).collect();
    Some(match needed[..] {
        // A single node has no redundancy to lose.
        [] if status.node_metrics.len() == 1 => return None,
        [] => "Control plane redundancy is reduced.".to_owned(),
        [only] => format!("Only the API server on {only} is ready, so do not restart {only}."),
        _ => format!("Do not restart {}, which run the only working API servers.", join_with_or(&needed)),
    })
}

/// One way in which the cluster currently fails its users.
struct ActiveImpact {
    impact: OutageImpact,
    /// The clause after "because". May be empty.
    reason: &'static str,
    /// `None` for the loss of all API servers, which has no finding of its own.
    rule_name: Option<&'static str>,
}

/// Describes the impact that users notice first, and its reason. The reason is never an effect of that impact.
fn describe_outage(context: ClusterWithOperatingMode<'_>, status: &ClusterStatus) -> HeadlineTextParts {
    let is_open = |rule: &&&DiagnosisRule| {
        status.currently_occurring_findings().any(|finding| finding.key.rule_name == rule.name)
    };
    // Of two reasons for one impact, the higher component is closer to what users see.
    let mut open_rules: Vec<&DiagnosisRule> = diagnosis::ALL_RULES.iter().rev().filter(is_open).copied().collect();
    open_rules.sort_by_key(|rule| Reverse(rule.component));
    let mut impacts = Vec::new();
    for rule in open_rules {
        if let Some((impact, reason)) = rule.outage_impact() {
            impacts.push(ActiveImpact { impact, reason, rule_name: Some(rule.name) });
        }
    }
    if status.are_all_apiservers_down() {
        impacts.push(ActiveImpact { impact: OutageImpact::NoApiServer, reason: "", rule_name: None });
    }
    impacts.sort_by_key(|active| active.impact);
    let Some(primary) = impacts.first() else {
        return HeadlineTextParts::from_statement(&finding_titles(status, HealthLevel::Outage).join("; "));
    };
    let is_primary = |finding: &&Finding| match primary.rule_name {
        None => finding.severity == Severity::Degraded(NodeImpact::LosesApiServer),
        Some(rule) => finding.key.rule_name == rule,
    };
    let is_cause = |rule: &str| {
        status
            .currently_occurring_findings()
            .filter(is_primary)
            .any(|finding| status.is_explained_by(&finding.key, rule))
    };
    let vip = context.cluster.control_plane_endpoint(status).unwrap_or_else(|| "the VIP".to_owned());
    let impact = match primary.impact {
        OutageImpact::DataLost => "Objects in the Kubernetes API are missing or outdated",
        OutageImpact::ClientsRejectApiServers => "The Kubernetes API is unusable",
        OutageImpact::VipUnreachable => &format!("The Kubernetes API is unreachable at {vip}"),
        OutageImpact::NoApiServer => "The Kubernetes API is down",
        OutageImpact::VipRequestsFail => &format!("API requests to {vip} are failing"),
        OutageImpact::NoEtcdWrites => "API writes are failing",
        OutageImpact::InconsistentData => "The API servers return inconsistent data",
        OutageImpact::NodesNotReady => "Most nodes have stopped reporting their status",
        OutageImpact::NoControllers => "Workloads are not being reconciled",
        OutageImpact::NoScheduling => "New pods are not being scheduled",
    };
    match impacts.iter().find(|active| !active.reason.is_empty() && active.rule_name.is_some_and(is_cause)) {
        Some(ActiveImpact { reason, .. }) => HeadlineTextParts {
            full_sentence: format!("{impact} because {reason}"),
            reason: Some((*reason).to_owned()),
            ..HeadlineTextParts::from_statement(impact)
        },
        None => HeadlineTextParts::from_statement(impact),
    }
}

/// Returns a clause that names the unhealthy nodes, the cluster-wide degradations and the flapping nodes.
fn describe_degradation(status: &ClusterStatus) -> Option<String> {
    let degraded = status
        .currently_occurring_findings()
        .filter(|finding| HealthLevel::implied_by_rule(finding.key.rule_name) == Some(HealthLevel::Degraded));
    let mut nodes = BTreeSet::new();
    let mut titles = BTreeSet::new();
    for finding in degraded {
        match finding.key.subject.node() {
            Some(node) => nodes.insert(node.as_str()),
            None => titles.insert(finding_title(&[&finding.key])),
        };
    }
    let unhealthy = describe_nodes(nodes, "unhealthy");
    let flapping = describe_flapping(&flapping_findings(status));
    let problems: Vec<String> = unhealthy.into_iter().chain(titles).chain(flapping).collect();
    if problems.is_empty() { None } else { Some(problems.join(" and ")) }
}

/// `cp1 is unhealthy`, or `cp1 and cp2 are unhealthy`. Returns `None` if there are no nodes.
fn describe_nodes(nodes: BTreeSet<&str>, condition: &str) -> Option<String> {
    let nodes = Vec::from_iter(nodes);
    match nodes[..] {
        [] => None,
        [only] => Some(format!("{only} is {condition}")),
        _ => Some(format!("{} are {condition}", join_with_and(&nodes))),
    }
}

/// Returns whether the finding means that an API server does not work.
fn is_apiserver_failure(key: &FindingKey) -> bool {
    component_of(key) == Some(Component::Apiserver)
        && HealthLevel::implied_by_rule(key.rule_name) == Some(HealthLevel::Degraded)
}

/// Names the API servers if only they are flapping, and otherwise the nodes. Returns `None` if there are no nodes.
fn describe_flapping(keys: &[&FindingKey]) -> Option<String> {
    let nodes: BTreeSet<&str> = keys.iter().filter_map(|key| key.subject.node()).map(String::as_str).collect();
    if !keys.iter().copied().all(is_apiserver_failure) {
        return describe_nodes(nodes, "intermittently unhealthy");
    }
    let subject = if nodes.len() == 1 { "the API server" } else { "the API servers" };
    describe_nodes(nodes, "flapping").map(|clause| format!("{subject} on {clause}"))
}

/// Lists the flapping failures of the nodes that currently work.
fn flapping_findings(status: &ClusterStatus) -> Vec<&FindingKey> {
    let flapping = status
        .findings_between_episodes()
        .map(|finding| &finding.key)
        .filter(|key| HealthLevel::implied_by_rule(key.rule_name) == Some(HealthLevel::Degraded));
    let unhealthy: Vec<_> = status
        .currently_occurring_findings()
        .filter(|finding| finding.severity.is_outage_or_degraded())
        .map(|finding| &finding.key.subject)
        .collect();
    flapping.filter(|key| key.subject.node().is_some() && !unhealthy.contains(&&key.subject)).collect()
}

/// Returns a clause that names the first risk, and a sentence that names the second and counts the rest.
fn describe_risks(status: &ClusterStatus) -> Option<(String, Option<String>)> {
    let is_absent = |key: &FindingKey| status.findings_between_episodes().any(|finding| finding.key == *key);
    let risks = group_by_key(status.verdict.risks.iter().map(|key| ((key.rule_name, is_absent(key)), key)));
    let mut clauses = risks.iter().map(|((_, is_absent), keys)| match is_absent {
        true => super::past_finding_title(keys) + " several times recently",
        false => finding_title(keys),
    });
    let first = clauses.next()?;
    let others = clauses.next().map(|second| match risks.len() {
        2 => format!("Also, {second}."),
        3 => format!("Also, {second} (plus 1 other risk)."),
        count => format!("Also, {second} (plus {} other risks).", count - 2),
    });
    Some((first, others))
}

/// The present findings of a level, each as one sentence with all its nodes.
fn finding_titles(status: &ClusterStatus, level: HealthLevel) -> Vec<String> {
    let of_level = status
        .currently_occurring_findings()
        .filter(|finding| HealthLevel::implied_by_rule(finding.key.rule_name) == Some(level));
    let by_rule = group_by_key(of_level.map(|finding| (finding.key.rule_name, &finding.key)));
    by_rule.iter().map(|(_, keys)| finding_title(keys)).collect()
}
