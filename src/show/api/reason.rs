//! Reasons for programs: the content of a sentence as data.
//!
//! In JSON an object has its `kind` and the fields of that kind. Ages and spans are whole milliseconds; their names end
//! in `_ms`.

use std::time::Duration;

use defib_engine::blocker::UnblockCondition;
use defib_engine::observation::ProbeKind;
use defib_engine::reason::{MessageValue, ReasonMessage, UnknownReason};
use defib_engine::time::MonotonicTime;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// Why something is unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum NotKnown {
    /// The probe is not configured.
    NotAsked {
        /// The probe that would answer this.
        probe: String,
        /// The cause, if it is not a missing key in the configuration.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        text: Option<String>,
    },
    /// The probe has no answer yet.
    NotSeen {
        /// The probe that would answer this.
        probe: String,
    },
    /// Its last answer is too old.
    Stale {
        /// The probe that would answer this.
        probe: String,
        /// The age of its last answer.
        age_ms: u64,
        /// The greatest age that is accepted.
        limit_ms: u64,
    },
    /// defib itself could not send the probe, and says why.
    OurSide {
        /// The probe that would answer this.
        probe: String,
        /// What went wrong.
        text: String,
    },
    /// The probe failed.
    Failed {
        /// The probe that would answer this.
        probe: String,
        /// The failure's name.
        failure: String,
        /// The same in words.
        #[serde(default)]
        text: String,
    },
    /// One answer is not enough.
    OneLook {
        /// The probe that would answer this.
        probe: String,
    },
    /// defib has not watched for long enough.
    Early,
    /// The answer lacks a value that is needed.
    Lacks {
        /// The probe that would answer this.
        probe: String,
        /// The figures, by name.
        figures: Value,
    },
    /// The reason is about this node.
    OfNode {
        /// The node.
        node: String,
        /// What is unknown about it.
        reason: Box<NotKnown>,
    },
    /// Another reason, with its figures.
    Untold {
        /// The figures, by name.
        figures: Value,
    },
    /// A reason of another version of defib.
    #[default]
    #[serde(other)]
    Other,
}

impl NotKnown {
    /// The reason itself, without the node.
    #[must_use]
    pub fn bare(&self) -> &NotKnown {
        match self {
            NotKnown::OfNode { reason, .. } => reason.bare(),
            reason => reason,
        }
    }
}

impl From<&UnknownReason> for NotKnown {
    fn from(why: &UnknownReason) -> NotKnown {
        let name = |probe: &ProbeKind| probe.name().to_owned();
        match why {
            UnknownReason::NotConfigured(probe) => NotKnown::NotAsked { probe: name(probe), text: None },
            UnknownReason::ObserverSide { probe, cause } if why.unconfigured_probe().is_some() => {
                NotKnown::NotAsked { probe: name(probe), text: Some(cause.to_string()) }
            }
            UnknownReason::NotObserved(probe) => NotKnown::NotSeen { probe: name(probe) },
            UnknownReason::Stale { probe, age } => {
                NotKnown::Stale { probe: name(probe), age_ms: ms(*age), limit_ms: ms(probe.max_age()) }
            }
            UnknownReason::ObserverSide { probe, cause: why } => {
                NotKnown::OurSide { probe: name(probe), text: why.to_string() }
            }
            UnknownReason::Failed { probe, failure } => {
                let (failure, text) = (failure.name().to_owned(), failure.to_string());
                NotKnown::Failed { probe: name(probe), failure, text }
            }
            UnknownReason::SingleSample(probe) => NotKnown::OneLook { probe: name(probe) },
            UnknownReason::Pending(_) => NotKnown::Early,
            UnknownReason::MissingData(probe, what) => NotKnown::Lacks { probe: name(probe), figures: figures(what) },
            UnknownReason::OnNode(node, why) => {
                NotKnown::OfNode { node: node.clone(), reason: Box::new(why.as_ref().into()) }
            }
            UnknownReason::Undetermined(what) => NotKnown::Untold { figures: figures(what) },
        }
    }
}

/// What would end a block.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Until {
    /// Time alone.
    Time {
        /// How long it takes.
        in_ms: u64,
    },
    /// A finding ends.
    Clears {
        /// Its name.
        finding: String,
    },
    /// A probe gets an answer.
    Answer {
        /// Its name.
        probe: String,
    },
    /// A person configures what a probe needs.
    Configured {
        /// Its name.
        probe: String,
    },
    /// The current repair ends.
    RunEnds,
    /// The journal can be written again.
    Journal,
    /// A person repairs something.
    Person,
    /// A person approves the repair.
    Approval,
    /// A person has checked the node, and runs `defib ack`.
    Acknowledgement,
    /// The node itself changes.
    NodeChanges,
    /// Nothing on this node: only another node can do it.
    AnotherNode,
    /// An operator arms the playbook.
    Armed,
    /// An event of another version of defib.
    #[default]
    #[serde(other)]
    Other,
}

impl Until {
    /// Converts a `UnblockCondition`. Times are relative to `now`.
    pub(super) fn of(lifts: &UnblockCondition, now: MonotonicTime) -> Until {
        match lifts {
            UnblockCondition::At(tick) => Until::Time { in_ms: ms(tick.since(now)) },
            UnblockCondition::FindingCloses(finding) => Until::Clears { finding: (*finding).to_owned() },
            UnblockCondition::FreshProbe(probe) => Until::Answer { probe: probe.name().to_owned() },
            UnblockCondition::ProbeConfigured(probe) => Until::Configured { probe: probe.name().to_owned() },
            UnblockCondition::RunEnds => Until::RunEnds,
            UnblockCondition::JournalWritable => Until::Journal,
            UnblockCondition::OperatorChange | UnblockCondition::ModeChange => Until::Person,
            UnblockCondition::Approval => Until::Approval,
            UnblockCondition::Ack => Until::Acknowledgement,
            UnblockCondition::NodeStateChange => Until::NodeChanges,
            UnblockCondition::NotApplicable => Until::AnotherNode,
            UnblockCondition::PlaybookAllowed => Until::Armed,
        }
    }
}

/// The figures in a reason, by name.
pub(super) fn figures(reason: &ReasonMessage) -> Value {
    let named = |(name, figure): (&str, &MessageValue)| match figure {
        MessageValue::Text(text) => (name.to_owned(), json!(text)),
        MessageValue::Count(count) => (name.to_owned(), json!(count)),
        MessageValue::Time(time) => (format!("{name}_ms"), json!(ms(*time))),
        MessageValue::Unknown(why) => (name.to_owned(), json!(NotKnown::from(why))),
        MessageValue::Reasons(_, reasons) => (name.to_owned(), reasons.iter().map(figures).collect()),
    };
    Value::Object(reason.values().map(named).collect::<Map<_, _>>())
}

fn ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use defib_engine::observation::ProbeFailure;

    use super::*;

    #[test]
    fn programs_get_figures_and_no_sentence() {
        let stale = UnknownReason::Stale { probe: ProbeKind::EtcdStatus, age: Duration::from_millis(61_500) };
        let of = json!(NotKnown::from(&stale.on_node(&"cp1".to_owned())));
        assert_eq!(of["kind"], "of-node");
        assert_eq!((&of["reason"]["probe"], &of["reason"]["age_ms"]), (&json!("etcd.status"), &json!(61_500)));
        let failed = UnknownReason::Failed { probe: ProbeKind::Vip, failure: ProbeFailure::Refused };
        let said = ReasonMessage::new(
            "{node} waits {left}: {why}",
            vec![
                ("node", MessageValue::Text("cp1".to_owned())),
                ("left", MessageValue::Time(Duration::from_secs(2))),
                ("why", MessageValue::Unknown(failed)),
            ],
        );
        let why = json!({ "kind": "failed", "probe": "vip", "failure": "refused", "text": "connection refused" });
        assert_eq!(figures(&said), json!({ "node": "cp1", "left_ms": 2_000, "why": why }));
        let until = json!(Until::of(&UnblockCondition::At(MonotonicTime(1_500)), MonotonicTime(500)));
        assert_eq!(until, json!({ "kind": "time", "in_ms": 1_000 }));
        let later: Until = serde_json::from_value(json!({ "kind": "moon-is-full", "in_ms": 5 })).unwrap();
        assert_eq!(later, Until::Other);
    }
}
