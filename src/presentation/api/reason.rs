//! Machine-readable reasons: the content of a message as structured data.
//!
//! In JSON an object has its `kind` and the fields of that kind. Ages and spans are whole milliseconds; their names end
//! in `_ms`.
//!
//! An `UnknownVerdictReason` says why defib cannot tell whether a condition holds. A *blocker* is a failed safety check
//! that keeps a playbook from running.

use std::time::Duration;

use defib_engine::observation::ProbeKind;
use defib_engine::reason::{MessageValue, ReasonMessage, UnknownVerdictReason};
use defib_engine::safety::blocker::UnblockCondition;
use defib_engine::time::MonotonicTime;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// Why something is unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[serde(rename = "NotKnown")]
pub enum UnknownReasonJson {
    /// The probe is not configured.
    #[serde(rename = "not-asked")]
    ProbeNotConfigured {
        /// The required probe.
        probe: String,
        /// The cause, if it is not a missing key in the configuration.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        text: Option<String>,
    },
    /// The probe has no result yet.
    #[serde(rename = "not-seen")]
    NotObserved {
        /// The required probe.
        probe: String,
    },
    /// The probe's last result is stale.
    Stale {
        /// The required probe.
        probe: String,
        /// The age of the last result.
        age_ms: u64,
        /// The maximum accepted age.
        limit_ms: u64,
    },
    /// The probe could not be sent because of an error on defib's side.
    #[serde(rename = "our-side")]
    LocalError {
        /// The required probe.
        probe: String,
        /// The error message.
        text: String,
    },
    /// The probe failed.
    #[serde(rename = "failed")]
    ProbeFailed {
        /// The required probe.
        probe: String,
        /// The failure's name.
        failure: String,
        /// The failure message.
        #[serde(default)]
        text: String,
    },
    /// More than one sample is required.
    #[serde(rename = "one-look")]
    SingleSample {
        /// The required probe.
        probe: String,
    },
    /// defib has not monitored the cluster long enough.
    #[serde(rename = "early")]
    TooEarly,
    /// The probe result is missing a required value.
    #[serde(rename = "lacks")]
    MissingValue {
        /// The required probe.
        probe: String,
        /// The values, by name.
        #[serde(rename = "figures")]
        values: Value,
    },
    /// The reason is about this node.
    #[serde(rename = "of-node")]
    ForNode {
        /// The node.
        node: String,
        /// The reason for that node.
        reason: Box<UnknownReasonJson>,
    },
    /// Another reason, with its values.
    #[serde(rename = "untold")]
    Inconclusive {
        /// The values, by name.
        #[serde(rename = "figures")]
        values: Value,
    },
    /// A reason from a different version of defib.
    #[default]
    #[serde(rename = "other", other)]
    Unrecognized,
}

impl UnknownReasonJson {
    /// Returns the reason inside any `ForNode` wrappers.
    pub fn underlying_reason(&self) -> &UnknownReasonJson {
        match self {
            UnknownReasonJson::ForNode { reason, .. } => reason.underlying_reason(),
            reason => reason,
        }
    }
}

impl From<&UnknownVerdictReason> for UnknownReasonJson {
    fn from(reason: &UnknownVerdictReason) -> UnknownReasonJson {
        let name = |probe: &ProbeKind| probe.name().to_owned();
        match reason {
            UnknownVerdictReason::NotConfigured(probe) => {
                UnknownReasonJson::ProbeNotConfigured { probe: name(probe), text: None }
            }
            UnknownVerdictReason::DefibSideFailure { probe, cause } if reason.unconfigured_probe().is_some() => {
                UnknownReasonJson::ProbeNotConfigured { probe: name(probe), text: Some(cause.to_string()) }
            }
            UnknownVerdictReason::NotProvided(probe, message) => {
                UnknownReasonJson::ProbeNotConfigured { probe: name(probe), text: Some(message.to_string()) }
            }
            UnknownVerdictReason::NoResultYet(probe) => UnknownReasonJson::NotObserved { probe: name(probe) },
            UnknownVerdictReason::Stale { probe, age } => {
                UnknownReasonJson::Stale { probe: name(probe), age_ms: to_ms(*age), limit_ms: to_ms(probe.max_age()) }
            }
            UnknownVerdictReason::DefibSideFailure { probe, cause } => {
                UnknownReasonJson::LocalError { probe: name(probe), text: cause.to_string() }
            }
            UnknownVerdictReason::TargetFailed { probe, failure } => UnknownReasonJson::ProbeFailed {
                probe: name(probe),
                failure: failure.name().to_owned(),
                text: failure.to_string(),
            },
            UnknownVerdictReason::SingleSample(probe) => UnknownReasonJson::SingleSample { probe: name(probe) },
            UnknownVerdictReason::PendingDebounce(_) => UnknownReasonJson::TooEarly,
            UnknownVerdictReason::MissingData(probe, message) => {
                UnknownReasonJson::MissingValue { probe: name(probe), values: message_values_to_json(message) }
            }
            UnknownVerdictReason::OnNode(node, inner) => {
                UnknownReasonJson::ForNode { node: node.clone(), reason: Box::new(inner.as_ref().into()) }
            }
            UnknownVerdictReason::Inconclusive(message) => {
                UnknownReasonJson::Inconclusive { values: message_values_to_json(message) }
            }
        }
    }
}

/// The condition that would clear a blocker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[serde(rename = "Until")]
pub enum UnblockConditionJson {
    /// Only time must pass.
    #[serde(rename = "time")]
    TimePasses {
        /// The remaining time.
        #[serde(rename = "in_ms")]
        remaining_ms: u64,
    },
    /// A finding is resolved.
    #[serde(rename = "clears")]
    FindingClears {
        /// Its name.
        finding: String,
    },
    /// A probe succeeds.
    #[serde(rename = "answer")]
    ProbeSucceeds {
        /// Its name.
        probe: String,
    },
    /// An operator configures a probe.
    #[serde(rename = "configured")]
    ProbeConfigured {
        /// Its name.
        probe: String,
    },
    /// The current repair finishes.
    RunEnds,
    /// The journal is writable again.
    #[serde(rename = "journal")]
    JournalWritable,
    /// An operator makes a manual repair.
    #[serde(rename = "person")]
    OperatorIntervenes,
    /// An operator approves the repair.
    Approval,
    /// An operator checks the node and runs `defib ack`.
    Acknowledgement,
    /// The node itself changes.
    NodeChanges,
    /// The playbook applies only to another node.
    #[serde(rename = "another-node")]
    RequiresAnotherNode,
    /// An operator allows the playbook.
    #[serde(rename = "armed")]
    PlaybookAllowed,
    /// A condition from a different version of defib.
    #[default]
    #[serde(other)]
    Other,
}

impl UnblockConditionJson {
    /// Converts an `UnblockCondition`. Times are relative to `now`.
    pub(super) fn from_condition(condition: &UnblockCondition, now: MonotonicTime) -> UnblockConditionJson {
        match condition {
            UnblockCondition::AtTime(unblocks_at) => {
                UnblockConditionJson::TimePasses { remaining_ms: to_ms(unblocks_at.duration_since(now)) }
            }
            UnblockCondition::WhenFindingResolves(finding) => {
                UnblockConditionJson::FindingClears { finding: (*finding).to_owned() }
            }
            UnblockCondition::ProbeReturnsResult(probe) => {
                UnblockConditionJson::ProbeSucceeds { probe: probe.name().to_owned() }
            }
            UnblockCondition::ProbeConfigured(probe) => {
                UnblockConditionJson::ProbeConfigured { probe: probe.name().to_owned() }
            }
            UnblockCondition::RunEnds => UnblockConditionJson::RunEnds,
            UnblockCondition::JournalWritable => UnblockConditionJson::JournalWritable,
            UnblockCondition::OperatorIntervention | UnblockCondition::ObserveModeDisabled => {
                UnblockConditionJson::OperatorIntervenes
            }
            UnblockCondition::OperatorApproval => UnblockConditionJson::Approval,
            UnblockCondition::OperatorAck => UnblockConditionJson::Acknowledgement,
            UnblockCondition::ClusterStateChange | UnblockCondition::ManualMaintenanceEnds => {
                UnblockConditionJson::NodeChanges
            }
            UnblockCondition::NotApplicableToNode => UnblockConditionJson::RequiresAnotherNode,
            UnblockCondition::PlaybookAllowed => UnblockConditionJson::PlaybookAllowed,
        }
    }
}

/// Returns a message's values as a JSON object.
pub(super) fn message_values_to_json(reason: &ReasonMessage) -> Value {
    let to_entry = |(name, value): (&str, &MessageValue)| match value {
        MessageValue::Text(text) | MessageValue::Command(text) => (name.to_owned(), json!(text)),
        MessageValue::Count(count) => (name.to_owned(), json!(count)),
        MessageValue::Duration(time) => (format!("{name}_ms"), json!(to_ms(*time))),
        MessageValue::Unknown(cause) => (name.to_owned(), json!(UnknownReasonJson::from(cause))),
        MessageValue::JoinedReasons(_, reasons) => {
            (name.to_owned(), reasons.iter().map(message_values_to_json).collect())
        }
    };
    Value::Object(reason.values().map(to_entry).collect::<Map<_, _>>())
}

fn to_ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use defib_engine::observation::ProbeFailure;

    use super::*;

    #[test]
    fn serializes_reasons_as_structured_values() {
        let stale = UnknownVerdictReason::Stale { probe: ProbeKind::EtcdStatus, age: Duration::from_millis(61_500) };
        let value = json!(UnknownReasonJson::from(&stale.on_node(&"cp1".to_owned())));
        assert_eq!(value["kind"], "of-node");
        assert_eq!((&value["reason"]["probe"], &value["reason"]["age_ms"]), (&json!("etcd.status"), &json!(61_500)));
        let failed =
            UnknownVerdictReason::TargetFailed { probe: ProbeKind::Vip, failure: ProbeFailure::ConnectionRefused };
        let message = ReasonMessage::new(
            "{node} waits {left}: {why}",
            vec![
                ("node", MessageValue::Text("cp1".to_owned())),
                ("left", MessageValue::Duration(Duration::from_secs(2))),
                ("why", MessageValue::Unknown(failed)),
            ],
        );
        let reason = json!({ "kind": "failed", "probe": "vip", "failure": "refused", "text": "connection refused" });
        assert_eq!(message_values_to_json(&message), json!({ "node": "cp1", "left_ms": 2_000, "why": reason }));
        let wait_condition = json!(UnblockConditionJson::from_condition(
            &UnblockCondition::AtTime(MonotonicTime(1_500)),
            MonotonicTime(500)
        ));
        assert_eq!(wait_condition, json!({ "kind": "time", "in_ms": 1_000 }));
        let from_newer_version: UnblockConditionJson =
            serde_json::from_value(json!({ "kind": "moon-is-full", "in_ms": 5 })).unwrap();
        assert_eq!(from_newer_version, UnblockConditionJson::Other);
    }
}
