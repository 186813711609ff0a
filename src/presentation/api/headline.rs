//! The headline of a cluster: its state, since when, and what defib does about it. Built only here, so that all views
//! and API clients show the same text.

mod activity;
mod cause;
mod component_evidence;
mod guided_repairs;
mod impact;
mod log_quote_step;
mod next_steps;
mod state_sentence;
mod suggested_repair;

pub(crate) use activity::describe_approved_follow_ups;
use activity::describe_defib_activity;
pub(super) use activity::{describe_one_off_check_activity, describe_run_phase};
pub(super) use cause::root_cause_keys;
pub(crate) use cause::{cause_heading_and_detail, rule_only_restates_outage};
use cause::{cause_text, describe_cause, omit_title_named_in_headline};
use component_evidence::{describe_differences, describe_exit, describe_log_quotes, describe_new_log_lines};
use defib_engine::diagnosis::{self, Component};
use defib_engine::finding::FindingKey;
use defib_engine::interface::status::ClusterStatus;
use defib_journal::{CauseTextParts, GuidedRepairOffer, HeadlineTextParts, ProcessExitText};
pub(crate) use impact::UNKNOWN_IMPACT_TEXT;
use impact::describe_impact;
use next_steps::build_next_steps;
pub use next_steps::next_steps_for_finding;
pub(super) use next_steps::next_steps_unless_risk_has_cleared;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use state_sentence::describe_state;
pub use suggested_repair::SuggestedRepair;

use super::health_level::HealthLevel;
use super::{ClusterWithOperatingMode, DisplayText};
use crate::changes_before_fault::summarize_suspects;

/// The summary at the top of a cluster's status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Headline")]
pub struct ClusterHeadline {
    /// The state in one word.
    #[serde(rename = "state")]
    pub health_level: HealthLevel,
    /// What the state means for users of the cluster. The first sentence is the headline.
    #[serde(rename = "sentence")]
    pub state_description: String,
    /// The parts of `sentence`. Absent before the first probe results.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "sentence_parts")]
    pub headline_text_parts: Option<HeadlineTextParts>,
    /// The impact on workloads and clients, or null if the cluster is healthy.
    #[serde(default)]
    #[serde(rename = "affected")]
    pub impact: Option<DisplayText>,
    /// `impact` says that users notice nothing.
    #[serde(skip)]
    pub has_no_impact: bool,
    /// When the state began, in Unix milliseconds, or null if no finding is open.
    pub since_ms: Option<i64>,
    /// When the state first began, in Unix milliseconds. Absent unless it has ended and returned within its incident.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recurring_since_ms: Option<i64>,
    /// The current outage or one that ended within the last hour, or null if there was none.
    #[serde(default)]
    #[serde(rename = "outage")]
    pub recent_outage: Option<OutagePeriodJson>,
    /// A fault in a healthy cluster that has not lasted long enough to be confirmed, or null.
    #[serde(default)]
    #[serde(rename = "confirming")]
    pub unconfirmed_fault: Option<String>,
    /// The root cause with the affected nodes and the evidence, or null if the cluster is healthy.
    #[serde(default)]
    #[serde(rename = "cause")]
    pub cause_description: Option<DisplayText>,
    /// The parts of `cause`. Absent if there is no cause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "cause_parts")]
    pub cause_text_parts: Option<CauseTextParts>,
    /// The confidence in the root cause (`certain`, `likely` or `unsure`), or null if there is no root cause.
    #[serde(default)]
    #[serde(rename = "sure")]
    pub cause_confidence: Option<String>,
    /// The change in the preceding hour that most likely triggered the problem, or null if none can have.
    #[serde(default)]
    #[serde(rename = "changed")]
    pub recent_changes: Option<String>,
    /// Up to three lines from the logs of the failing components, the most relevant first. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub log_quotes: Vec<String>,
    /// How the failing program last ended, and the lines before that. Absent if it did not, or a quote says why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub process_exit: Option<ProcessExitText>,
    /// The lines that the programs of the fault did not log before it, the oldest first. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub new_log_lines: Vec<String>,
    /// The evidence or a quoted line reports a problem with a certificate. Absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "certificate_error")]
    pub has_certificate_error: bool,
    /// How the failing node differs from its earlier state and from the healthy nodes, and what uses a resource that
    /// runs out. Absent if there is nothing to say.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub differences: Vec<String>,
    /// The failing nodes whose configuration or version changed before the fault, or differs from the healthy nodes.
    /// Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reconfigured_nodes: Vec<String>,
    /// What defib is doing, or why it is not acting.
    #[serde(rename = "doing")]
    pub current_activity_text: String,
    /// `doing` as complete sentences, most important first. Absent in a one-time check.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "doing_sentences")]
    pub activity_sentences: Vec<String>,
    /// Other problems that the root cause does not explain, one sentence per finding.
    #[serde(default)]
    #[serde(rename = "also")]
    pub other_problems: Vec<String>,
    /// The next steps for an operator, starting with those for the root cause.
    #[serde(default)]
    #[serde(rename = "next")]
    pub next_steps: Vec<DisplayText>,
    /// The repair that one of the steps suggests. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "repair")]
    pub suggested_repair: Option<SuggestedRepair>,
    /// The repairs that `defib recover` runs only if an operator names them, the least destructive first. Absent if
    /// none applies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub guided_repairs: Vec<GuidedRepairOffer>,
    /// The cluster's owner, from the configuration.
    #[serde(default)]
    #[serde(rename = "owner")]
    pub owner_contact: Option<String>,
    /// The runbook for the problem or else for the cluster, from the configuration.
    #[serde(default)]
    pub runbook: Option<String>,
}

/// The start and the end of an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "OutagePeriod")]
pub struct OutagePeriodJson {
    /// Unix milliseconds.
    #[serde(rename = "began_ms")]
    pub began_at_ms: i64,
    /// Unix milliseconds, or null if the outage is ongoing.
    #[serde(rename = "ended_ms")]
    pub ended_at_ms: Option<i64>,
}

impl ClusterHeadline {
    /// Returns the level, title and sentence to display. A cluster is not shown as healthy while defib confirms a
    /// fault.
    pub fn level_title_and_sentence(&self) -> (HealthLevel, &'static str, &str) {
        match self.unconfirmed_fault.as_deref() {
            Some(fault) if self.health_level == HealthLevel::Healthy => (HealthLevel::Unknown, "Pending", fault),
            _ => (self.health_level, self.health_level.display_name(), &self.state_description),
        }
    }

    /// Returns the parts of the [displayed sentence](Self::level_title_and_sentence), if they are known.
    pub fn displayed_text_parts(&self) -> Option<&HeadlineTextParts> {
        let is_confirming = self.health_level == HealthLevel::Healthy && self.unconfirmed_fault.is_some();
        if is_confirming { None } else { self.headline_text_parts.as_ref() }
    }

    /// Returns the summary of recent changes, unless `differences` already names the change.
    pub fn recent_changes_unless_shown(&self) -> Option<&str> {
        let changes = self.recent_changes.as_deref()?;
        if self.differences.iter().any(|difference| changes.starts_with(difference)) { None } else { Some(changes) }
    }

    /// Removes and returns the suggested repair, so that only the manual steps remain.
    pub fn take_suggested_repair(&mut self) -> Option<SuggestedRepair> {
        let repair = self.suggested_repair.take().filter(|repair| repair.step_index < self.next_steps.len())?;
        self.next_steps.remove(repair.step_index);
        Some(repair)
    }

    /// Replaces the description of the state.
    pub(crate) fn set_description(&mut self, parts: HeadlineTextParts) {
        self.state_description = parts.sentences().join(" ");
        self.headline_text_parts = Some(parts);
    }

    /// Returns the labeled owner and runbook, unless the cluster is healthy.
    pub fn owner_and_runbook(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let mut contacts = Vec::new();
        if self.health_level != HealthLevel::Healthy {
            if let Some(owner) = self.owner_contact.as_deref() {
                contacts.push(("Owner", owner));
            }
            if let Some(runbook) = self.runbook.as_deref() {
                contacts.push(("Runbook", runbook));
            }
        }
        contacts.into_iter()
    }
}

/// Builds a cluster's headline. `status` is `None` if the cluster has not been evaluated yet.
pub fn build_headline(context: ClusterWithOperatingMode<'_>, status: Option<&ClusterStatus>) -> ClusterHeadline {
    let Some(status) = status else { return unevaluated_headline(context) };
    let verdict = &status.verdict;
    let health_level = HealthLevel::from_status(status);
    let cause_text_parts = describe_cause(status);
    let cause_description = cause_text_parts.as_ref().map(cause_text);
    // A milder state that follows an outage begins when the outage ends.
    let outage_end =
        status.latest_outage.and_then(|outage| outage.ended_at).filter(|_| health_level != HealthLevel::Outage);
    let description = describe_state(context, health_level, status);
    let cause_text_parts = cause_text_parts.map(|cause| omit_title_named_in_headline(cause, &description));
    let (current_activity_text, activity_sentences) = describe_defib_activity(context, status);
    let (next_steps, suggested_repair) = build_next_steps(context, status);
    let (impact, has_no_impact) = describe_impact(health_level, status).unzip();
    let quotes = &status.component_evidence.log_quotes;
    let own_runbook =
        verdict.leading.as_ref().and_then(|root| context.cluster.custom_advice.runbook(root.rule_name, quotes));
    ClusterHeadline {
        health_level,
        state_description: description.sentences().join(" "),
        headline_text_parts: Some(description),
        impact: impact.map(DisplayText::from),
        has_no_impact: has_no_impact.unwrap_or_default(),
        has_certificate_error: verdict.has_certificate_error,
        since_ms: verdict.began_at.map(|began_at| began_at.max(outage_end.unwrap_or(began_at)).0),
        recurring_since_ms: verdict.recurring_since.map(|at| at.0),
        recent_outage: latest_outage_period(status),
        unconfirmed_fault: if health_level == HealthLevel::Healthy { describe_unconfirmed_fault(status) } else { None },
        log_quotes: describe_log_quotes(status, cause_description.as_deref().unwrap_or_default()),
        cause_description: cause_description.map(DisplayText::from),
        cause_text_parts,
        cause_confidence: verdict.cause.as_ref().map(|cause| cause.confidence.name().to_owned()),
        recent_changes: summarize_suspects(verdict),
        differences: describe_differences(status),
        process_exit: describe_exit(status),
        new_log_lines: describe_new_log_lines(status),
        reconfigured_nodes: verdict.reconfigured_nodes.clone(),
        current_activity_text,
        activity_sentences,
        next_steps,
        suggested_repair,
        other_problems: (verdict.independent_causes.iter())
            .map(|keys| finding_title_on_platform(&Vec::from_iter(keys), status))
            .chain(status.further_impacts().map(|key| finding_title(&[key])))
            .collect(),
        guided_repairs: verdict.guided_repairs.iter().map(guided_repairs::describe).collect(),
        owner_contact: context.cluster.owner_contact.clone(),
        runbook: own_runbook.or(context.cluster.runbook.as_deref()).map(str::to_owned),
    }
}

fn latest_outage_period(status: &ClusterStatus) -> Option<OutagePeriodJson> {
    let outage = status.latest_outage?;
    Some(OutagePeriodJson { began_at_ms: outage.started_at.0, ended_at_ms: outage.ended_at.map(|at| at.0) })
}

fn unevaluated_headline(context: ClusterWithOperatingMode<'_>) -> ClusterHeadline {
    ClusterHeadline {
        health_level: HealthLevel::Unknown,
        state_description: "Waiting for the first probe results.".to_owned(),
        headline_text_parts: None,
        impact: None,
        since_ms: None,
        recurring_since_ms: None,
        recent_outage: None,
        unconfirmed_fault: None,
        cause_description: None,
        cause_text_parts: None,
        cause_confidence: None,
        recent_changes: None,
        log_quotes: Vec::new(),
        process_exit: None,
        new_log_lines: Vec::new(),
        differences: Vec::new(),
        reconfigured_nodes: Vec::new(),
        current_activity_text: "is monitoring the cluster.".to_owned(),
        activity_sentences: vec!["defib is monitoring the cluster.".to_owned()],
        other_problems: Vec::new(),
        next_steps: Vec::new(),
        suggested_repair: None,
        guided_repairs: Vec::new(),
        has_no_impact: false,
        has_certificate_error: false,
        owner_contact: context.cluster.owner_contact.clone(),
        runbook: context.cluster.runbook.clone(),
    }
}

/// Describes one finding in a sentence, with all nodes on which it is open.
pub(super) fn finding_title(keys: &[&FindingKey]) -> String {
    let nodes: Vec<&str> = keys.iter().filter_map(|key| key.subject.node()).map(String::as_str).collect();
    let rule = keys.first().and_then(|key| diagnosis::find_rule(key.rule_name));
    match rule {
        Some(rule) => rule.render_title(&nodes),
        None => String::new(),
    }
}

/// Like [`finding_title`], for a problem that has ended.
fn past_finding_title(keys: &[&FindingKey]) -> String {
    let nodes: Vec<&str> = keys.iter().filter_map(|key| key.subject.node()).map(String::as_str).collect();
    let rule = keys.first().and_then(|key| diagnosis::find_rule(key.rule_name));
    rule.map(|rule| rule.render_past_title(&nodes)).unwrap_or_default()
}

/// Like [`finding_title`], with the names of the cluster's distribution.
fn finding_title_on_platform(keys: &[&FindingKey], status: &ClusterStatus) -> String {
    let rule_name = keys.first().map_or("", |key| key.rule_name);
    diagnosis::adapt_title_to_platform(finding_title(keys), rule_name, status.topology.distribution)
}

/// Describes the unconfirmed fault that is lowest in the stack, on all nodes that have it.
fn describe_unconfirmed_fault(status: &ClusterStatus) -> Option<String> {
    let first = status.pending_findings.iter().min_by_key(|key| component_of(key))?;
    let keys: Vec<&FindingKey> =
        status.pending_findings.iter().filter(|key| key.rule_name == first.rule_name).collect();
    Some(format!("Checking whether {}.", finding_title(&keys)))
}

fn component_of(key: &FindingKey) -> Option<Component> {
    diagnosis::find_rule(key.rule_name).map(|rule| rule.component)
}

#[cfg(test)]
mod tests;
