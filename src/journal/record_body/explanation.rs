//! The explanation in an `incident` record.

use std::time::Duration;

use defib_engine::action::ActionOnNode;
use defib_engine::finding::FindingKey;
use defib_engine::interface::record::{ExplainedFinding, Explanation, OutagePeriod, Repair, RunOutcome};
use defib_engine::time::UnixMs;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::FindingRef;
use crate::restore::parse_finding_key;

/// What caused an incident, what followed from that, and what defib did, over all occurrences of the incident.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalExplanation")]
pub struct ExplanationBody {
    /// The overall cause. No other finding explains it, and it may have ended.
    pub cause: FindingRef,
    /// All findings, including closed ones.
    pub findings: Vec<ExplainedFindingEntry>,
    /// The latest outages, the oldest first.
    pub outages: Vec<OutageEntry>,
    /// The number of outages before those that are listed.
    pub earlier_outages: u32,
    /// Their total duration.
    pub earlier_outage_ms: u64,
    /// The runs that may have changed the cluster, the oldest first.
    pub repairs: Vec<RepairEntry>,
}

/// A finding within an incident.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalExplained")]
pub struct ExplainedFindingEntry {
    /// The finding.
    pub finding: String,
    /// The node, or `cluster`.
    pub scope: String,
    /// When it first began, Unix milliseconds.
    pub onset_ms: i64,
    /// How often it has been part of the incident.
    pub occurrences: u32,
    /// The findings that have directly explained it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub causes: Vec<FindingRef>,
    /// The run whose action it is an expected effect of.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub effect_of_run: Option<String>,
}

/// An outage within an incident.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalOutage")]
pub struct OutageEntry {
    /// Unix milliseconds.
    pub began_ms: i64,
    /// Unix milliseconds, or null while the outage lasts.
    pub ended_ms: Option<i64>,
}

/// A run within an incident.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JournalRepair")]
pub struct RepairEntry {
    /// The run ID.
    pub run: String,
    /// The playbook.
    pub playbook: String,
    /// The action and the node.
    pub action: String,
    /// The action has reached its target, or may have.
    pub executed: bool,
    /// As in the `run` record, or null if the run had not ended.
    pub outcome: Option<String>,
}

impl From<&FindingKey> for FindingRef {
    fn from(key: &FindingKey) -> FindingRef {
        FindingRef { finding: key.rule_name.to_owned(), scope: key.subject.to_string() }
    }
}

impl FindingRef {
    /// Returns `None` if this version does not know the finding.
    pub fn to_key(&self) -> Option<FindingKey> {
        parse_finding_key(&self.finding, &self.scope)
    }
}

impl From<&Explanation> for ExplanationBody {
    fn from(explanation: &Explanation) -> ExplanationBody {
        let to_finding = |(key, finding): (&FindingKey, &ExplainedFinding)| ExplainedFindingEntry {
            finding: key.rule_name.to_owned(),
            scope: key.subject.to_string(),
            onset_ms: finding.onset.0,
            occurrences: finding.occurrences,
            causes: finding.causes.iter().map(FindingRef::from).collect(),
            effect_of_run: finding.effect_of_run.clone(),
        };
        let to_outage = |outage: &OutagePeriod| OutageEntry {
            began_ms: outage.started_at.0,
            ended_ms: outage.ended_at.map(|at| at.0),
        };
        let to_repair = |repair: &Repair| RepairEntry {
            run: repair.run_id.clone(),
            playbook: repair.playbook.clone(),
            action: repair.action.to_string(),
            executed: repair.was_executed,
            outcome: repair.outcome.map(|outcome| outcome.to_string()),
        };
        ExplanationBody {
            cause: FindingRef::from(&explanation.cause),
            findings: explanation.findings.iter().map(to_finding).collect(),
            outages: explanation.outages.iter().map(to_outage).collect(),
            earlier_outages: explanation.earlier_outage_count,
            earlier_outage_ms: u64::try_from(explanation.earlier_downtime.as_millis()).unwrap_or(u64::MAX),
            repairs: explanation.repairs.iter().map(to_repair).collect(),
        }
    }
}

impl ExplanationBody {
    /// Leaves out the findings and actions that this version does not know. Returns `None` if the cause is one.
    pub fn to_explanation(&self) -> Option<Explanation> {
        let to_finding = |entry: &ExplainedFindingEntry| {
            let finding = ExplainedFinding {
                onset: UnixMs(entry.onset_ms),
                occurrences: entry.occurrences,
                causes: entry.causes.iter().filter_map(FindingRef::to_key).collect(),
                effect_of_run: entry.effect_of_run.clone(),
            };
            Some((parse_finding_key(&entry.finding, &entry.scope)?, finding))
        };
        let to_outage = |entry: &OutageEntry| OutagePeriod {
            started_at: UnixMs(entry.began_ms),
            ended_at: entry.ended_ms.map(UnixMs),
        };
        let to_repair = |entry: &RepairEntry| {
            Some(Repair {
                run_id: entry.run.clone(),
                playbook: entry.playbook.clone(),
                action: ActionOnNode::from_name(&entry.action)?,
                was_executed: entry.executed,
                outcome: entry.outcome.as_deref().and_then(RunOutcome::from_name),
            })
        };
        Some(Explanation {
            cause: self.cause.to_key()?,
            findings: self.findings.iter().filter_map(to_finding).collect(),
            outages: self.outages.iter().map(to_outage).collect(),
            earlier_outage_count: self.earlier_outages,
            earlier_downtime: Duration::from_millis(self.earlier_outage_ms),
            repairs: self.repairs.iter().filter_map(to_repair).collect(),
        })
    }
}
