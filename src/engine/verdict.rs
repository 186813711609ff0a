//! Derives the [`Verdict`] from the rest of a cluster's status.

mod cause;
mod known_causes;
mod repairs;
mod triggers;

use std::time::Duration;

pub use self::known_causes::{CausedFinding, KnownCauses};
pub use self::triggers::FaultOnset;
use crate::diagnosis::WorkingApiEvidence;
use crate::diagnosis::machine::resource_shortage;
use crate::diagnosis::{self, Component, DiagnosisRule, FailureMode, ObservedNodeCondition, RuleTag, WorkerImpact};
use crate::finding::{FindingKey, Severity, StackLayer};
use crate::incident::Incident;
use crate::interface::status::{ClusterStatus, Finding};
use crate::interface::verdict::{Level, Verdict};
use crate::observation::ProbeKind;
use crate::platform::Platform;
use crate::time::UnixMs;

/// More would not fit on the screen.
const MAX_INDEPENDENT_CAUSES: usize = 2;
/// A fault that lasts longer no longer comes and goes. Exceeds the longest restart backoff.
const MAX_RECURRING_EPISODE: Duration = Duration::from_secs(600);

impl ClusterStatus {
    /// Replaces the verdict with the one that follows from the other fields.
    pub fn with_verdict(mut self, platform: Platform) -> ClusterStatus {
        let level = level_of(&self);
        let risks = risks_by_priority(&self);
        let leading = leading_failure(&self).or(risks.first()).cloned();
        let mut verdict = Verdict {
            level,
            began_at: problem_start(level, &self),
            recurring_since: first_occurrence(level, &self),
            independent_causes: leading.as_ref().map(|key| independent_causes(&self, key)).unwrap_or_default(),
            evidence_against_outage: evidence_against_outage(&self),
            leading,
            risks,
            ..Verdict::default()
        };
        verdict.cause = cause::assess(&self, &verdict);
        triggers::add_suspects(&self, &mut verdict);
        repairs::add_guided_repairs(&self, self.detected_platform.unwrap_or(platform), &mut verdict);
        self.verdict = verdict;
        self
    }
}

/// An outage that cannot be ruled out takes precedence over degraded. Unconfigured probes do not make the level
/// unknown, provided that etcd or the API servers are monitored.
fn level_of(status: &ClusterStatus) -> Level {
    let mut unevaluated = status.unevaluated_findings.iter();
    let is_unknown = unevaluated.any(|unknown| unknown.severity == Severity::Outage && !unknown.is_not_configured())
        || !status.is_layer_monitored(StackLayer::Etcd) && !status.is_layer_monitored(StackLayer::Apiserver);
    if status.is_own_network_down {
        // defib's own network is broken, so its failed probes show nothing about the cluster.
        Level::Unknown
    } else if status.outage_observed_since().is_some() {
        Level::Outage
    } else if is_unknown {
        Level::Unknown
    } else if status.has_outage_or_degradation() {
        Level::Degraded
    } else if status.findings.iter().any(|finding| finding.severity == Severity::Risk) {
        Level::Risk
    } else {
        Level::Healthy
    }
}

fn rule_of(key: &FindingKey) -> Option<&'static DiagnosisRule> {
    diagnosis::find_rule(key.rule_name)
}

fn component_of(key: &FindingKey) -> Option<Component> {
    rule_of(key).map(|rule| rule.component)
}

fn is_worker_rule(rule: &DiagnosisRule) -> bool {
    rule.probe_kinds.contains(&ProbeKind::Workers)
}

/// Returns the root cause of the worst incident. Once that has ended, the failure that it has left leads instead,
/// unless the cause is expected back. An OOM kill frees memory only until the process restarts.
fn leading_failure(status: &ClusterStatus) -> Option<&FindingKey> {
    let incident = status.worst_incident()?;
    let root = &incident.root_cause;
    let has_ended = !status.is_open(root.rule_name)
        && !incident.has_recurring_warning()
        && incident.explanation.findings.get(root).is_some_and(|finding| finding.occurrences == 1)
        && component_of(root) != Some(Component::Memory);
    let remains = |finding: &&Finding| {
        has_ended && incident.open_findings.contains(&finding.key) && !status.is_effect_of_repair(&finding.key)
    };
    let remaining = status.independent_failures().filter(remains).min_by_key(|finding| component_of(&finding.key));
    Some(remaining.map_or(root, |finding| &finding.key))
}

/// Worker faults affect pods now, so they rank above control plane risks. Then causes rank above their symptoms.
fn risks_by_priority(status: &ClusterStatus) -> Vec<FindingKey> {
    let mut risks = Vec::from_iter(status.findings.iter().filter(|finding| finding.severity == Severity::Risk));
    risks.sort_by_key(|finding| {
        let rule = rule_of(&finding.key);
        let worker_rule = rule.filter(|rule| is_worker_rule(rule));
        // Worker findings never explain each other, so use their order in `ALL_RULES`, which has causes first.
        let rule_index = worker_rule.and_then(|own| diagnosis::ALL_RULES.iter().position(|rule| rule.name == own.name));
        // An unstable control plane also makes healthy workers flap.
        let affects_pods = worker_rule.is_some_and(|rule| rule.worker_impact() != Some(WorkerImpact::Flapping));
        let is_load = rule.is_some_and(|rule| rule.has_tag(RuleTag::LoadsWholeCluster));
        // A node whose programs wait for a CPU without any effect matters less than something that is broken.
        let is_only_busy = finding.key.rule_name == resource_shortage::CPU_RULE.name
            && status.findings.iter().all(|other| !other.explained_by.contains(&finding.key));
        (!affects_pods, !finding.explained_by.is_empty(), is_only_busy, !is_load, rule_index)
    });
    // A server presents the certificate that is in its file.
    let restates = |top: &Finding, other: &Finding| {
        (top.key.rule_name, other.key.rule_name)
            == (diagnosis::CERTIFICATE_EXPIRING_FINDING, diagnosis::CERTIFICATE_FILE_EXPIRING_FINDING)
            && top.key.subject == other.key.subject
    };
    let distinct = risks.iter().filter(|risk| !risks.first().is_some_and(|top| restates(top, risk)));
    distinct.map(|finding| finding.key.clone()).collect()
}

/// Omits outages, which the level names.
fn independent_causes(status: &ClusterStatus, leading: &FindingKey) -> Vec<Vec<FindingKey>> {
    // An OOM kill frees memory, so the memory finding may have closed and no longer explains the dead API server.
    let follows_kill = |key: &FindingKey| {
        component_of(leading) == Some(Component::Memory)
            && matches!(component_of(key), Some(Component::ApiserverMemory | Component::Apiserver))
            && status.oom_killed_apiserver_nodes().any(|node| key.subject.node() == Some(node))
    };
    let mut causes: Vec<Vec<FindingKey>> = Vec::new();
    for Finding { key, .. } in status.independent_failures().filter(|finding| finding.severity != Severity::Outage) {
        if status.is_explained_by(key, leading.rule_name) || status.is_effect_of_repair(key) || follows_kill(key) {
            continue;
        }
        match causes.iter_mut().find(|keys| keys.iter().any(|known| known.has_same_rule(key))) {
            Some(keys) => keys.push(key.clone()),
            None => causes.push(vec![key.clone()]),
        }
    }
    causes.truncate(MAX_INDEPENDENT_CAUSES);
    causes
}

impl ClusterStatus {
    /// Returns the faults that add to the impact, but have no steps of their own beside those of the leading finding:
    /// a second controller that is down, and a fault of the workers during an incident.
    pub fn further_impacts(&self) -> impl Iterator<Item = &FindingKey> {
        let is_controller_outage = |finding: &&Finding| {
            finding.severity == Severity::Outage
                && matches!(component_of(&finding.key), Some(Component::ControllerManager | Component::Scheduler))
        };
        let controllers = self.independent_failures().filter(is_controller_outage).skip(1);
        let is_worker_fault = |key: &&FindingKey| {
            rule_of(key)
                .is_some_and(|rule| is_worker_rule(rule) && rule.failure_mode == FailureMode::UnrelatedToOtherFindings)
        };
        let workers = self.root_cause().and(self.verdict.risks.first()).filter(is_worker_fault);
        controllers.map(|finding| &finding.key).chain(workers)
    }
}

fn evidence_against_outage(status: &ClusterStatus) -> Option<WorkingApiEvidence> {
    let is_other_outage = |finding: &Finding| finding.severity == Severity::Outage && finding.layer != StackLayer::Vip;
    if component_of(status.root_cause()?) != Some(Component::Apiserver)
        || !status.are_all_apiservers_down()
        || status.currently_occurring_findings().any(is_other_outage)
    {
        return None;
    }
    let mut conditions = status.node_metrics.values().flat_map(|metrics| &metrics.observed_node_conditions);
    conditions.find_map(|condition| match condition {
        ObservedNodeCondition::ApiWorksDespiteFailedProbes(evidence) => Some(*evidence),
        _ => None,
    })
}

fn first_occurrence(level: Level, status: &ClusterStatus) -> Option<UnixMs> {
    let incident = status.worst_incident()?;
    let explanation = &incident.explanation;
    let now = status.evaluated_at;
    if now.wall.duration_since(problem_start(level, status)?) > MAX_RECURRING_EPISODE {
        return None;
    }
    let opened_at = now.wall.earlier_by(now.monotonic.duration_since(incident.first_opened_at));
    match level {
        Level::Outage if explanation.earlier_outage_count > 0 => Some(opened_at),
        Level::Outage if explanation.outages.len() > 1 => explanation.outages.first().map(|outage| outage.started_at),
        Level::Degraded if incident.times_opened > 1 => Some(opened_at),
        _ => None,
    }
}

fn problem_start(level: Level, status: &ClusterStatus) -> Option<UnixMs> {
    if level == Level::Outage {
        return status.latest_outage.map(|outage| outage.started_at).or(status.outage_observed_since());
    }
    let now = status.evaluated_at;
    let incident_start = |incident: &Incident| {
        let is_own = |finding: &&Finding| {
            finding.severity.is_outage_or_degraded() && incident.open_findings.contains(&finding.key)
        };
        let since = status.findings.iter().filter(is_own).map(|finding| finding.started_at).min()?;
        Some(since.min(now.wall.earlier_by(now.monotonic.duration_since(incident.last_opened_at))))
    };
    let risks = status.findings.iter().filter(|finding| finding.severity == Severity::Risk);
    status.open_incidents.iter().filter_map(incident_start).min().or(risks.map(|risk| risk.started_at).min())
}
