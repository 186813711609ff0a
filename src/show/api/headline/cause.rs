//! The cause in a sentence, how sure defib is of it, and what would decide it.

use std::time::Duration;

use defib_engine::diagnosis::{self, Component, DiagnosisRule, FailureMode, OutageImpact, RuleTag, map};
use defib_engine::finding::{FindingKey, Severity};
use defib_engine::observation::ProbeRequirement;
use defib_engine::reason::UnknownReason;
use defib_engine::status::{ClusterStatus, Finding, UnknownCondition};
use defib_engine::time::HumanDuration;

use super::{is_about_workers, ranked_risks, title};
use crate::api::level::{self, Level};

/// What stands between a cause and what would decide it.
pub(crate) const TO_FIND_OUT: &str = ". To find out more, ";

/// How sure defib is that the root is the cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sure {
    /// The root is seen now, and names its own reason.
    Certain,
    /// The root explains the rest, and defib found nothing beneath it. Or it has ended, and its effects last.
    Likely,
    /// The root is only the symptom, or a fault that would explain it could not be checked.
    Unsure,
}

impl Sure {
    /// The word on every screen, in JSON and in the journal.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Sure::Certain => "certain",
            Sure::Likely => "likely",
            Sure::Unsure => "unsure",
        }
    }

    /// How sure defib is of the root of the worst incident; none: there is no incident.
    #[must_use]
    pub fn of(status: &ClusterStatus) -> Option<Sure> {
        status.root_cause().and_then(|_| cause(status)).map(|(_, sure)| sure)
    }
}

/// The root of the worst incident in a sentence, with its evidence. Without an incident, the reason for the first risk.
pub(super) fn cause(status: &ClusterStatus) -> Option<(String, Sure)> {
    let Some(root) = status.root_cause() else { return of_risk(status) };
    let (rule, seen) = (diagnosis::find_rule(root.rule)?, seen(status, root));
    let doubt = doubt(status, root, rule);
    // That no API server works is a symptom, too. One that has ended may have said why.
    let all_apis = rule.component == Component::Apiserver
        && rule.class.is_failure()
        && rule.failure_mode != FailureMode::Exited
        && level::no_api(status);
    if is_symptom(rule.name) || all_apis {
        let how = doubt.unwrap_or_else(|| where_to_look(rule).to_owned());
        return Some((format!("not known yet why {seen}{TO_FIND_OUT}{how}"), Sure::Unsure));
    }
    let is_seen = status.present_findings().any(|one| one.key == *root && is_verified(status, one));
    Some(match doubt {
        Some(how) => (format!("{seen}{TO_FIND_OUT}{how}"), Sure::Unsure),
        None if is_seen && rule.failure_mode == FailureMode::Invalid => (seen, Sure::Certain),
        None => (seen, Sure::Likely),
    })
}

/// Without an incident: what defib has seen of the first risk, whose steps follow. The first line names the risk, so
/// its title is no reason.
fn of_risk(status: &ClusterStatus) -> Option<(String, Sure)> {
    let first = *ranked_risks(status).first()?;
    let rule = diagnosis::find_rule(first.key.rule)?;
    let is_named = Level::of(status) == Level::Risk;
    if !is_named && !is_about_workers(rule) && !rule.has_tag(RuleTag::HidesState) {
        // Any other risk does not explain why defib cannot judge the cluster.
        return None;
    }
    let (title, evidence) = (title(&[&first.key]), first.evidence(status.now));
    let others = status.findings.iter().any(|one| one.key.rule == rule.name && one.key != first.key);
    let seen = match first.key.subject.node() {
        _ if evidence.is_empty() => title,
        _ if !is_named => format!("{title}: {evidence}"),
        Some(node) if others => format!("{node}: {evidence}"),
        _ => evidence.into_owned(),
    };
    Some(match what_decides(rule) {
        Some(how) => (format!("not known yet: {seen}{TO_FIND_OUT}{how}"), Sure::Unsure),
        None if is_named && is_verified(status, first) => (seen, Sure::Certain),
        None => (seen, Sure::Likely),
    })
}

/// defib sees the finding now, by its own probes.
fn is_verified(status: &ClusterStatus, finding: &Finding) -> bool {
    finding.last_seen.is_none() && !status.unverified.contains(&finding.key)
}

/// What shows the cause of a risk that is only a symptom; none: its evidence is its reason.
fn what_decides(rule: &DiagnosisRule) -> Option<&'static str> {
    Some(match (rule.component, rule.failure_mode) {
        (Component::Leases, FailureMode::SymptomOnly) => "read the kubelet's log there",
        (Component::Machine, FailureMode::SymptomOnly | FailureMode::Exhausted) => {
            "read the logs of the machine and of its host"
        }
        (Component::Talos, FailureMode::SymptomOnly) => "look at the machine's console",
        (Component::Vip, FailureMode::SymptomOnly) => "check the network of the node that holds the VIP",
        (Component::EtcdQuorum, FailureMode::Slow) => "read etcd's log",
        (Component::Apiserver, FailureMode::Slow) => "read the log of that API server",
        (Component::Host, FailureMode::Unavailable) | (Component::Vm, FailureMode::Unresponsive) => {
            "look at the host's console"
        }
        _ => return None,
    })
}

/// Whether this finding only says what the state of the cluster says. As a root it explains nothing.
pub(crate) fn is_symptom(finding: &str) -> bool {
    let says_the_state =
        |rule: &DiagnosisRule| rule.class == Severity::Outage || rule.component == Component::ObserverNetwork;
    diagnosis::find_rule(finding).is_some_and(|rule| says_the_state(rule) && rule.failure_mode != FailureMode::Invalid)
}

fn impact(finding: &str) -> Option<OutageImpact> {
    Some(diagnosis::find_rule(finding)?.outage_impact()?.0)
}

/// What shows the cause of a symptom if defib has checked all that it can. The steps have the commands.
fn where_to_look(rule: &DiagnosisRule) -> &'static str {
    match impact(rule.name) {
        Some(OutageImpact::VipUnreachable) => "see whether a node holds the VIP",
        Some(OutageImpact::VipUnusable) => "read the log of what answers at the VIP",
        Some(OutageImpact::NoWrites) => "read etcd's log: its members are slow, or do not reach each other",
        Some(OutageImpact::NodesNotReady) => "read the kubelet's log on one of these nodes",
        Some(OutageImpact::NoControllers | OutageImpact::NoScheduling) => "read the log of its last container",
        None if rule.component == Component::ObserverNetwork => {
            "check the link, the routes and the firewall of defib's host"
        }
        Some(OutageImpact::NoAccess | OutageImpact::NoApiServer) | None => {
            "read the log of an API server, and its failed checks"
        }
    }
}

/// How to check the nearest finding that could explain the root and is unknown; none: there is no such finding.
fn doubt(status: &ClusterStatus, root: &FindingKey, rule: &DiagnosisRule) -> Option<String> {
    let here =
        |one: &&UnknownCondition| one.key.subject.node().zip(root.subject.node()).is_none_or(|(one, root)| one == root);
    let could_explain = |one: &'_ UnknownCondition| {
        let cause = diagnosis::find_rule(one.key.rule).filter(|cause| cause.component != Component::ObserverNetwork)?;
        map::causal_link(cause, rule)?;
        Some((!is_early(&one.reason), std::cmp::Reverse(cause.component), how_to_check(one, cause)?))
    };
    status.unknown.iter().filter(here).filter_map(could_explain).min().map(|(.., how)| how)
}

/// None: a weakness that is not checked casts no doubt, nor does a probe that fails because of the root itself.
fn how_to_check(one: &UnknownCondition, rule: &DiagnosisRule) -> Option<String> {
    let part = rule.component.spec().name;
    Some(match bare(&one.reason) {
        UnknownReason::Pending(_) => format!("wait some seconds: defib begins to see that {}", title(&[&one.key])),
        _ if !one.class.is_failure() => return None,
        // Other machines than those of Talos have no such credential.
        UnknownReason::NotConfigured(probe) if probe.spec().requires == ProbeRequirement::Talos => {
            format!("look on the node: without `talos` in defib.yaml, defib cannot check {part}")
        }
        UnknownReason::NotConfigured(probe) => {
            format!("add {} to defib.yaml: then defib can check {part}", probe.config_keys()?)
        }
        UnknownReason::ObserverSide { probe, .. } => {
            format!("repair defib's access to {}: `defib check` shows what fails", probe.noun())
        }
        _ => return None,
    })
}

/// The condition is seen, but has not lasted long enough to count.
pub(crate) fn is_early(why: &UnknownReason) -> bool {
    matches!(bare(why), UnknownReason::Pending(_))
}

fn bare(why: &UnknownReason) -> &UnknownReason {
    if let UnknownReason::OnNode(_, why) = why { bare(why) } else { why }
}

/// The root on every node that has it, with its evidence.
fn seen(status: &ClusterStatus, root: &FindingKey) -> String {
    let alike = status.findings.iter().filter(|one| one.key.rule == root.rule && one.explained_by.is_empty());
    let mut alike: Vec<&FindingKey> = alike.map(|one| &one.key).collect();
    let open = status.findings.iter().find(|one| one.key == *root);
    // A cause also counts while it is absent, if it keeps returning or if its effects last.
    let gone = match status.worst_incident().filter(|_| alike.is_empty() && open.is_none()) {
        Some(incident) if incident.open_count > 1 => " again and again, but not now",
        Some(_) => ". That has ended, but its effects last",
        None => "",
    };
    let shared = status.shared_fault.as_ref().map(|shared| {
        format!(
            ". It began on {} nodes within {}",
            shared.nodes.len(),
            HumanDuration(shared.onset_window.max(Duration::from_secs(1)))
        )
    });
    if alike.is_empty() {
        alike.push(root);
    }
    // The figures belong to the root's node, which may not be the first in the list.
    let whose = root.subject.node().filter(|_| alike.first() != Some(&root)).map(|node| format!("{node}: "));
    let evidence = open.map(|one| one.evidence(status.now)).filter(|text| !text.is_empty());
    let evidence = evidence.map(|text| format!(": {}{}{text}", kills(status, root), whose.unwrap_or_default()));
    let title = match status.route.ready.len() {
        // The rule's title is the first sentence of the screen. What still works narrows the cause down.
        ready @ 1.. if impact(root.rule) == Some(OutageImpact::VipUnreachable) => {
            format!("the VIP is dead while {ready} of {} API servers work", status.node_metrics.len())
        }
        _ => title(&alike),
    };
    title + gone + &evidence.unwrap_or_default() + &shared.unwrap_or_default()
}

/// What a shortage of memory has done, to stand before its figures. A kill frees memory, so those look harmless.
fn kills(status: &ClusterStatus, root: &FindingKey) -> String {
    let is = |key: &FindingKey, part| diagnosis::find_rule(key.rule).is_some_and(|rule| rule.component == part);
    let killed = status.findings.iter().map(|one| &one.key).filter(|key| is(key, Component::ApiMemory));
    let nodes: Vec<&str> = killed.filter_map(|key| key.subject.node()).map(String::as_str).collect();
    match is(root, Component::Memory) && root.subject.node().is_some_and(|own| nodes.contains(&own.as_str())) {
        true => format!("the kernel has killed the API server of {}; ", nodes.join(", ")),
        false => String::new(),
    }
}
