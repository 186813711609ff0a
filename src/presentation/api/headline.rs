//! The headline of a cluster: its state, since when, and what defib does about it. Built only here, so that all views
//! and API clients show the same text.

mod activity;
mod affected;
mod cause;
mod sentence;
mod steps;

use activity::describe_activity;
pub(super) use activity::{describe_check_activity, describe_phase};
pub(crate) use affected::IMPACT_UNKNOWN;
use affected::describe_impact;
pub use cause::CauseConfidence;
use cause::describe_cause;
pub(crate) use cause::{CAUSE_NOT_IDENTIFIED, HINT_SEPARATOR, is_early, is_symptom};
use defib_engine::diagnosis::{self, Component, DiagnosisRule, FailureMode};
use defib_engine::finding::{FindingKey, Severity};
use defib_engine::incident::Incident;
use defib_engine::interface::status::{ClusterStatus, Finding};
use defib_engine::observation::ProbeKind;
use schemars::JsonSchema;
use sentence::describe_state;
use serde::{Deserialize, Serialize};
use steps::build_next_steps;
pub use steps::{RECOVER_STEP_PREFIX, finding_steps};
pub(super) use steps::{open_finding_steps, outstanding_steps};

use super::level::HealthLevel;
use super::{TextContext, group_by_key};

/// The summary at the top of a cluster's status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Headline")]
pub struct ClusterHeadline {
    /// The state in one word.
    pub state: HealthLevel,
    /// What the state means for users of the cluster. The first sentence is the headline.
    pub sentence: String,
    /// The impact on workloads and clients, or null if the cluster is healthy.
    #[serde(default)]
    pub affected: Option<String>,
    /// When the state began, in Unix milliseconds, or null if no finding is open.
    pub since_ms: Option<i64>,
    /// The current outage or one that ended within the last hour, or null if there was none.
    #[serde(default)]
    pub outage: Option<OutagePeriodJson>,
    /// A fault in a healthy cluster that has not lasted long enough to be confirmed, or null.
    #[serde(default)]
    pub confirming: Option<String>,
    /// The root cause with the affected nodes and the evidence, or null if the cluster is healthy.
    #[serde(default)]
    pub cause: Option<String>,
    /// The confidence in the root cause (`certain`, `likely` or `unsure`), or null if there is no root cause.
    #[serde(default)]
    #[serde(rename = "sure")]
    pub confidence: Option<String>,
    /// A summary of the changes in the preceding hour, or null if the cluster is healthy or no change is known.
    #[serde(default)]
    #[serde(rename = "changed")]
    pub recent_changes: Option<String>,
    /// What defib is doing, or why it is not acting.
    #[serde(rename = "doing")]
    pub activity: String,
    /// Other problems that the root cause does not explain, one sentence per finding.
    #[serde(default)]
    #[serde(rename = "also")]
    pub other_problems: Vec<String>,
    /// The next steps for an operator, starting with those for the root cause.
    #[serde(default)]
    #[serde(rename = "next")]
    pub next_steps: Vec<String>,
    /// The cluster's owner, from the configuration.
    #[serde(default)]
    pub owner: Option<String>,
    /// The cluster's runbook, from the configuration.
    #[serde(default)]
    pub runbook: Option<String>,
}

/// The start and the end of an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "OutagePeriod")]
pub struct OutagePeriodJson {
    /// Unix milliseconds.
    pub began_ms: i64,
    /// Unix milliseconds, or null if the outage is ongoing.
    pub ended_ms: Option<i64>,
}

impl ClusterHeadline {
    /// Returns the level, title and sentence to display. A cluster is not shown as healthy while defib confirms a
    /// fault.
    pub fn summary(&self) -> (HealthLevel, &'static str, &str) {
        match self.confirming.as_deref() {
            Some(fault) if self.state == HealthLevel::Healthy => (HealthLevel::Unknown, "Confirming", fault),
            _ => (self.state, self.state.title(), &self.sentence),
        }
    }

    /// Returns the labelled owner and runbook, unless the cluster is healthy.
    pub fn contacts(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let mut contacts = Vec::new();
        if self.state != HealthLevel::Healthy {
            if let Some(owner) = self.owner.as_deref() {
                contacts.push(("Owner", owner));
            }
            if let Some(runbook) = self.runbook.as_deref() {
                contacts.push(("Runbook", runbook));
            }
        }
        contacts.into_iter()
    }
}

/// Maximum number of other problems shown in addition to the root cause.
const MAX_OTHER_PROBLEMS: usize = 2;

/// Builds a cluster's headline. `status` is `None` if the cluster has not been evaluated yet.
pub fn build_headline(context: TextContext<'_>, status: Option<&ClusterStatus>) -> ClusterHeadline {
    let Some(status) = status else {
        return ClusterHeadline {
            state: HealthLevel::Unknown,
            sentence: "Waiting for the first probe results.".to_owned(),
            affected: None,
            since_ms: None,
            outage: None,
            confirming: None,
            cause: None,
            confidence: None,
            recent_changes: None,
            activity: "is monitoring.".to_owned(),
            other_problems: Vec::new(),
            next_steps: Vec::new(),
            owner: context.cluster.owner.clone(),
            runbook: context.cluster.runbook.clone(),
        };
    };
    let state = HealthLevel::from_status(status);
    let root = root_cause(status);
    let other_problems = match root {
        Some(root) => independent_problems(status, root),
        None => Vec::new(),
    };
    let (cause, confidence) = describe_cause(status).unzip();
    let began = problem_start_ms(state, status);
    // The state dates from the end of the last outage. Changes made after the problem began are not suspects.
    let ended = if state == HealthLevel::Outage { None } else { status.outage.and_then(|outage| outage.ended_at) };
    ClusterHeadline {
        state,
        sentence: describe_state(context, state, status),
        affected: describe_impact(state, status),
        since_ms: began.map(|began| began.max(ended.map_or(began, |ended| ended.0))),
        outage: status
            .outage
            .map(|outage| OutagePeriodJson { began_ms: outage.started_at.0, ended_ms: outage.ended_at.map(|at| at.0) }),
        confirming: if state == HealthLevel::Healthy { pending_fault(status) } else { None },
        cause,
        confidence: confidence.map(|confidence| confidence.name().to_owned()),
        recent_changes: crate::recent_changes::summarize_changes(status, root, began),
        activity: context.qualify_commands(&describe_activity(context, status)),
        next_steps: build_next_steps(context, (state, status), root, &other_problems)
            .iter()
            .map(|step| context.qualify_commands(step))
            .collect(),
        other_problems: other_problems.iter().map(|keys| finding_title(keys)).chain(worker_fault(status)).collect(),
        owner: context.cluster.owner.clone(),
        runbook: context.cluster.runbook.clone(),
    }
}

/// Describes one finding in a sentence, with all nodes on which it is open.
pub(super) fn finding_title(keys: &[&FindingKey]) -> String {
    let nodes: Vec<&str> = keys.iter().filter_map(|key| key.subject.node()).map(String::as_str).collect();
    let rule = keys.first().and_then(|key| diagnosis::find_rule(key.rule));
    match rule {
        Some(rule) => rule.render_title(&nodes),
        None => String::new(),
    }
}

/// Describes the pending fault of the lowest component, on all nodes that have it.
fn pending_fault(status: &ClusterStatus) -> Option<String> {
    let first = status.pending.iter().min_by_key(|key| diagnosis::find_rule(key.rule).map(|rule| rule.component))?;
    let keys: Vec<&FindingKey> = status.pending.iter().filter(|key| key.rule == first.rule).collect();
    Some(format!("Checking whether {}.", finding_title(&keys)))
}

/// Returns the root cause of the worst incident, or the first risk if there is no incident.
fn root_cause(status: &ClusterStatus) -> Option<&FindingKey> {
    status.root_cause().or_else(|| ranked_risks(status).first().map(|finding| &finding.key))
}

/// Ranks the open risks; the title, cause and steps describe the first. Worker faults affect pods now, so they rank
/// above control plane risks. Then present findings rank first, and causes above their symptoms.
fn ranked_risks(status: &ClusterStatus) -> Vec<&Finding> {
    let mut risks: Vec<&Finding> = status.findings.iter().filter(|finding| finding.class == Severity::Risk).collect();
    risks.sort_by_key(|finding| {
        let worker_rule = diagnosis::find_rule(finding.key.rule).filter(|rule| is_about_workers(rule));
        // The causal graph has no edges between worker findings, but lists causes first.
        let rule_index = worker_rule
            .and_then(|worker_rule| diagnosis::ALL_RULES.iter().position(|rule| rule.name == worker_rule.name));
        // A weak control plane makes healthy workers flap.
        let affects_pods = worker_rule.is_some_and(|rule| rule.name != "nodes-flapping");
        (!affects_pods, status.flapping_absent.contains(&finding.key), !finding.explained_by.is_empty(), rule_index)
    });
    risks
}

/// A known fault of workers beside an incident. It explains why pods are affected, and its steps can wait.
fn worker_fault(status: &ClusterStatus) -> Option<String> {
    status.root_cause()?;
    let first = *ranked_risks(status).first()?;
    let rule = diagnosis::find_rule(first.key.rule)?;
    let is_known_worker_fault = is_about_workers(rule) && rule.failure_mode == FailureMode::Standalone;
    if is_known_worker_fault { Some(rule.render_title(&[])) } else { None }
}

fn is_about_workers(rule: &DiagnosisRule) -> bool {
    rule.probe_kinds.contains(&ProbeKind::Workers)
}

/// Returns what must be repaired besides the root cause, grouped by finding. Omits outages, which the first sentence
/// names.
fn independent_problems<'a>(status: &'a ClusterStatus, root: &FindingKey) -> Vec<Vec<&'a FindingKey>> {
    let causes = status
        .independent_failures()
        .filter(|finding| finding.class != Severity::Outage && !is_explained_by(status, &finding.key, root.rule));
    // An OOM kill frees memory, so that root cause is absent while the killed process is down.
    let component = |key: &FindingKey| diagnosis::find_rule(key.rule).map(|rule| rule.component);
    let has_oom_kill = |node| {
        status
            .findings
            .iter()
            .any(|finding| component(&finding.key) == Some(Component::ApiMemory) && finding.key.subject == node)
    };
    let follows_kill = |key: &FindingKey| {
        component(root) == Some(Component::Memory)
            && matches!(component(key), Some(Component::ApiMemory | Component::Apiserver))
            && has_oom_kill(key.subject.clone())
    };
    let causes = causes.filter(|finding| !follows_kill(&finding.key));
    let by_finding = group_by_key(causes.map(|finding| (finding.key.rule, &finding.key)));
    by_finding.into_iter().map(|(_, keys)| keys).take(MAX_OTHER_PROBLEMS).collect()
}

/// Returns whether the finding is the root cause's rule on any node, or is explained by it.
fn is_explained_by(status: &ClusterStatus, key: &FindingKey, root: &str) -> bool {
    let mut queue = vec![key];
    let mut index = 0;
    while let Some(key) = queue.get(index).copied() {
        if key.rule == root {
            return true;
        }
        let causes =
            status.findings.iter().filter(|finding| finding.key == *key).flat_map(|finding| &finding.explained_by);
        let causes: Vec<&FindingKey> = causes.filter(|cause| !queue.contains(cause)).collect();
        queue.extend(causes);
        index += 1;
    }
    false
}

/// Returns when the problem began, in Unix milliseconds: the start of the outage, else the first failure in any
/// incident, else the first risk. `None` if the cluster is healthy.
fn problem_start_ms(state: HealthLevel, status: &ClusterStatus) -> Option<i64> {
    let find_finding = |key: &FindingKey| status.findings.iter().find(|finding| finding.key == *key);
    let earliest = |findings: &mut dyn Iterator<Item = &Finding>| findings.map(|finding| finding.since.0).min();
    if state == HealthLevel::Outage {
        // A status that was rebuilt from an older journal has only its findings.
        return status.outage.map(|outage| outage.started_at).or(status.outage_evidence_since()).map(|began| began.0);
    }
    // What is new after an action is an incident of its own, but the cluster has been unhealthy for longer.
    let incident_start = |incident: &Incident| {
        let opened = status.now.wall.before(status.now.mono.since(incident.opened_at)).0;
        let is_failure = |finding: &&Finding| finding.class.is_failure();
        earliest(&mut incident.findings.iter().filter_map(find_finding).filter(is_failure))
            .map(|since| since.min(opened))
    };
    let risk = || earliest(&mut status.findings.iter().filter(|finding| finding.class == Severity::Risk));
    status.incidents.iter().filter_map(incident_start).min().or_else(risk)
}

#[cfg(test)]
mod tests;
