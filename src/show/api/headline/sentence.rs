//! The first sentence about a cluster: what its state means for people who use it.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use defib_engine::diagnosis::{self, DiagnosisRule, NODE_NOT_READY, OutageImpact};
use defib_engine::finding::{NodeLoss, Severity, StackLayer};
use defib_engine::observation::{ProbeFailure, ProbeKind};
use defib_engine::reason::UnknownReason;
use defib_engine::status::{ClusterStatus, Finding, UnknownCondition};

use super::{follows, ranked_risks, title};
use crate::api::level::{self, Level};
use crate::api::{About, grouped};

pub(super) fn sentence(about: About<'_>, state: Level, status: &ClusterStatus) -> String {
    let unstable = match status.recent_outages {
        many if many > 1 => format!(" There were {many} outages recently."),
        _ if state != Level::Risk && !status.flapping_absent.is_empty() => {
            " Something failed again and again recently.".to_owned()
        }
        _ => String::new(),
    };
    match state {
        Level::Well if status.recent_outages > 1 => format!("People can use the cluster.{unstable}"),
        Level::Well => format!("Everything that is watched answers as it should.{}", not_monitored(status)),
        Level::Unknown if status.self_isolated => {
            "defib itself is cut off: nothing that it watches answers, nor does anything else.".to_owned()
        }
        Level::Unknown => {
            let untold = status.unknown.iter().filter(|one| one.class == Severity::Outage);
            // A probe that ran and failed says more than a probe that is not configured.
            let why = untold.min_by_key(|one| one.reason.unconfigured_probe().is_some());
            let why = why.map_or_else(String::new, |one| format!(": {}", one.reason));
            format!("Whether people can use the cluster is not known{why}.")
        }
        Level::Risk => format!("People can use the cluster.{unstable} {}.", risks(status)),
        Level::Degraded => {
            let then = next_loss(status);
            let ill = ill(status);
            let ill = if ill.is_empty() { ill } else { format!(" Not well: {ill}.") };
            let come_and_go = come_and_go(status);
            format!("People can use the cluster.{unstable}{come_and_go}{then}{ill}")
        }
        Level::Outage => outage(about, status),
    }
}

/// What a healthy state does not cover.
fn not_monitored(status: &ClusterStatus) -> String {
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
    gaps.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect()
}

/// What one more failure would mean, as far as that is known.
fn next_loss(status: &ClusterStatus) -> String {
    let thin = status.findings.iter().any(|finding| finding.key.rule == "etcd-quorum-thin");
    let of = status.node_metrics.len();
    match level::apis_left(status) {
        _ if thin => " The cluster fails if etcd loses one more member.".to_owned(),
        _ if !status.present_findings().any(|finding| finding.class.is_failure()) || level::apis_unknown(status) => {
            String::new()
        }
        Some(1) if of > 1 => match status.route.ready.as_slice() {
            [only] => format!(" Only the API server of {only} works: do not restart {only}."),
            _ => " Only one API server works. If it fails, nobody can use the API.".to_owned(),
        },
        Some(left) if left > 1 => {
            let lost = level::apis_lost(status);
            let work: Vec<&str> =
                status.node_metrics.keys().filter(|node| !lost.contains(node)).map(String::as_str).collect();
            format!(" {left} of {of} API servers work: do not restart {}.", work.join(" or "))
        }
        _ => " The cluster can bear fewer failures now.".to_owned(),
    }
}

/// What people notice first of all that they cannot do, and why. The reason is never an effect of that.
fn outage(about: About<'_>, status: &ClusterStatus) -> String {
    let is_open = |rule: &&&DiagnosisRule| status.present_findings().any(|finding| finding.key.rule == rule.name);
    // Of two reasons for one impact, the one that is further from the ground is nearer to what people see.
    let mut open: Vec<&DiagnosisRule> = diagnosis::ALL_RULES.iter().rev().filter(is_open).copied().collect();
    open.sort_by_key(|rule| Reverse(rule.component));
    // That every node has lost its API server has no finding of its own.
    let no_api = level::no_api(status).then_some(((OutageImpact::NoApiServer, ""), ""));
    let mut stops: Vec<_> =
        open.into_iter().filter_map(|rule| Some((rule.outage_impact()?, rule.name))).chain(no_api).collect();
    stops.sort_by_key(|((impact, _), _)| *impact);
    let Some(&((impact, _), noticed)) = stops.first() else { return sentences(status, Level::Outage).join("; ") + "." };
    let is_noticed = |finding: &&Finding| match noticed {
        "" => finding.class == Severity::Degraded(NodeLoss::Api),
        rule => finding.key.rule == rule,
    };
    let is_cause =
        |rule| status.present_findings().filter(is_noticed).any(|finding| follows(status, &finding.key, rule));
    let vip = about.watched.endpoint(status).unwrap_or_else(|| "the VIP".to_owned());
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
    match stops.iter().find(|((_, why), rule)| !why.is_empty() && is_cause(rule)) {
        Some(((_, why), _)) => format!("{impact}: {why}."),
        None => format!("{impact}."),
    }
}

/// The nodes that have lost something, and what the cluster as a whole has lost.
fn ill(status: &ClusterStatus) -> String {
    let lost = status.present_findings().filter(|finding| Level::of_rule(finding.key.rule) == Some(Level::Degraded));
    let words = lost.map(|finding| match finding.key.subject.node() {
        Some(node) => node.clone(),
        None => title(&[&finding.key]),
    });
    Vec::from_iter(words.collect::<BTreeSet<String>>()).join(", ")
}

/// The nodes whose API servers fail again and again, and work at the moment.
fn come_and_go(status: &ClusterStatus) -> String {
    let passing = status.flapping_absent.iter().filter(|key| Level::of_rule(key.rule) == Some(Level::Degraded));
    let ill: Vec<_> =
        status.present_findings().filter(|one| one.class.is_failure()).map(|one| &one.key.subject).collect();
    let passing = passing.filter(|key| !ill.contains(&&key.subject));
    let nodes: BTreeSet<&str> = passing.filter_map(|key| key.subject.node()).map(String::as_str).collect();
    if nodes.is_empty() { String::new() } else { format!(" Unstable: {}.", Vec::from_iter(nodes).join(", ")) }
}

/// The first risk in a sentence, and the number of other risks.
fn risks(status: &ClusterStatus) -> String {
    let by_finding = |one: &'_ Finding| (one.key.rule, status.flapping_absent.contains(&one.key));
    let risks = grouped(ranked_risks(status).into_iter().map(|one| (by_finding(one), &one.key)));
    let first = risks.first().map_or_else(String::new, |((_, returns), alike)| {
        format!("At risk: {}{}", if *returns { "again and again, " } else { "" }, title(alike))
    });
    match risks.len() {
        0 | 1 => first,
        2 => format!("{first}, and another risk"),
        many => format!("{first}, and {} other risks", many - 1),
    }
}

/// The present findings of a level, each as one sentence with all its nodes.
fn sentences(status: &ClusterStatus, level: Level) -> Vec<String> {
    let of_level = status.present_findings().filter(|finding| Level::of_rule(finding.key.rule) == Some(level));
    let alike = grouped(of_level.map(|finding| (finding.key.rule, &finding.key)));
    alike.iter().map(|(_, alike)| title(alike)).collect()
}
