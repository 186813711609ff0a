//! Custom JSON encodings for recordings (the engine's inputs, saved for replay). These types need more than a mapping
//! from fields to keys. A released key or value never changes, so many differ from the current Rust names.

use std::time::Duration;

use defib_engine::diagnosis;
use defib_engine::finding::threshold::{CLOSES_AFTER_KEY, OPENS_AFTER_KEY, ThresholdOverrides};
use defib_engine::finding::{FindingKey, FindingSubject};
use defib_engine::interface::record::{Explanation, PlaybookStepId};
use defib_engine::observation::{LifecycleStage, VmStopInitiator};
use defib_engine::safety::action_ledger::{RepairStatus, TimestampedJournalRow};
use defib_engine::safety::rate_limit::{DisruptiveRepairLimits, RateLimit};
use defib_engine::time::debounce::DebounceTiming;
use serde_json::Value;

use super::codec::{DecodeError, RecordingCodec, decode_field, encode_object};
use crate::record_body::ExplanationBody;

/// Stored as in the journal.
impl RecordingCodec for Explanation {
    fn encode(&self) -> Value {
        serde_json::to_value(ExplanationBody::from(self)).unwrap_or_default()
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        let body = serde_json::from_value::<ExplanationBody>(value.clone()).ok();
        body.and_then(|body| body.to_explanation()).ok_or_else(|| DecodeError::new("expected an explanation"))
    }
}

/// Stored as one string. Older versions wrote only a user name. A Proxmox VE user name contains an `@`, and these
/// keywords do not.
impl RecordingCodec for VmStopInitiator {
    fn encode(&self) -> Value {
        Value::from(match self {
            VmStopInitiator::User(user) => user,
            VmStopInitiator::Host => "Host",
            VmStopInitiator::HaManager => "Manager",
            VmStopInitiator::GuestOrCrash => "Itself",
        })
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        Ok(match String::decode(value)?.as_str() {
            "Host" => VmStopInitiator::Host,
            "Manager" => VmStopInitiator::HaManager,
            "Itself" => VmStopInitiator::GuestOrCrash,
            user => VmStopInitiator::User(user.to_owned()),
        })
    }
}

/// Older versions wrote only whether the run had ended.
impl RecordingCodec for RepairStatus {
    fn encode(&self) -> Value {
        Value::from(match self {
            RepairStatus::Unverified => "Unverified",
            RepairStatus::FixedOrNotApplied => "Ended",
            RepairStatus::Ineffective => "CuredNothing",
            RepairStatus::Recurred => "CameBack",
        })
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        if let Value::Bool(ended) = value {
            return Ok(if *ended { Self::FixedOrNotApplied } else { Self::Unverified });
        }
        let name = value.as_str().unwrap_or_default();
        let effects = [
            RepairStatus::Unverified,
            RepairStatus::FixedOrNotApplied,
            RepairStatus::Ineffective,
            RepairStatus::Recurred,
        ];
        let found = effects.into_iter().find(|effect| effect.encode() == name);
        found.ok_or_else(|| DecodeError::new(format!("unknown effect {name:?}")))
    }
}

/// Older versions did not write this, and had no configurable limit.
impl RecordingCodec for DisruptiveRepairLimits {
    fn encode(&self) -> Value {
        let encode_limit =
            |limit: RateLimit| Value::Array(vec![u64::from(limit.max_runs).encode(), limit.window.encode()]);
        encode_object(vec![("per_node", encode_limit(self.per_node)), ("per_fleet", encode_limit(self.per_fleet))])
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        if value.is_null() {
            return Ok(DisruptiveRepairLimits::default());
        }
        let limit = |key: &str| match value.get(key).and_then(Value::as_array).map(Vec::as_slice) {
            Some([max_runs, window]) => {
                let max_runs =
                    u32::try_from(u64::decode(max_runs)?).map_err(|_| DecodeError::new("count out of range"))?;
                Ok(RateLimit { max_runs, window: Duration::decode(window)? })
            }
            _ => Err(DecodeError::new(format!("expected a count and a window for `{key}`"))),
        };
        Ok(DisruptiveRepairLimits { per_node: limit("per_node")?, per_fleet: limit("per_fleet")? })
    }
}

/// A list of finding, name and value, for thresholds and durations alike. Empty if nothing is set. Older versions did
/// not write it.
impl RecordingCodec for ThresholdOverrides {
    fn encode(&self) -> Value {
        let encode_entry =
            |(finding, name, value): (&str, &str, f64)| Value::Array(vec![finding.into(), name.into(), value.encode()]);
        Value::Array(self.iter().map(encode_entry).collect())
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        let mut thresholds = ThresholdOverrides::default();
        let Value::Array(entries) = value else {
            return if value.is_null() { Ok(thresholds) } else { Err(DecodeError::new("expected a list")) };
        };
        for entry in entries {
            let [Value::String(finding), Value::String(name), value] = entry.as_array().map_or(&[][..], Vec::as_slice)
            else {
                return Err(DecodeError::new("expected a finding, a threshold name and a value"));
            };
            let rule =
                diagnosis::find_rule(finding).ok_or_else(|| DecodeError::new(format!("unknown finding {finding}")))?;
            let value = f64::decode(value)?;
            let delay = Duration::try_from_secs_f64(value).map_err(|_| DecodeError::new("invalid duration"));
            let threshold = rule.thresholds.iter().find(|threshold| threshold.name == name);
            let timing = thresholds.debounce_timing(rule.name, rule.debounce_timing);
            match (threshold, name.as_str()) {
                (Some(threshold), _) => thresholds.set(threshold, value),
                (None, OPENS_AFTER_KEY) => {
                    thresholds.set_debounce_timing(rule.name, DebounceTiming { open_after: delay?, ..timing })
                }
                (None, CLOSES_AFTER_KEY) => {
                    thresholds.set_debounce_timing(rule.name, DebounceTiming { close_after: delay?, ..timing })
                }
                (None, _) => return Err(DecodeError::new(format!("finding {finding} has no threshold {name}"))),
            }
        }
        Ok(thresholds)
    }
}

impl RecordingCodec for FindingKey {
    fn encode(&self) -> Value {
        encode_object(vec![("rule", self.rule_name.into()), ("node", self.subject.node().cloned().encode())])
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        let rule: String = decode_field(value, "rule")?;
        let node: Option<String> = decode_field(value, "node")?;
        let rule = diagnosis::find_rule(&rule).ok_or_else(|| DecodeError::new(format!("unknown finding {rule}")))?;
        Ok(FindingKey { rule_name: rule.name, subject: node.map_or(FindingSubject::Cluster, FindingSubject::Node) })
    }
}

impl RecordingCodec for PlaybookStepId {
    fn encode(&self) -> Value {
        self.0.encode()
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        String::decode(value).map(PlaybookStepId)
    }
}

impl<T: RecordingCodec> RecordingCodec for TimestampedJournalRow<T> {
    fn encode(&self) -> Value {
        let TimestampedJournalRow { value, written_at, age } = self;
        encode_object(vec![("what", value.encode()), ("at", written_at.encode()), ("age", age.encode())])
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        Ok(TimestampedJournalRow {
            value: decode_field(value, "what")?,
            written_at: decode_field(value, "at")?,
            age: decode_field(value, "age")?,
        })
    }
}

impl RecordingCodec for LifecycleStage {
    fn encode(&self) -> Value {
        Value::from(self.name())
    }

    fn decode(value: &Value) -> Result<Self, DecodeError> {
        Ok(LifecycleStage::from_name(&String::decode(value)?))
    }
}
