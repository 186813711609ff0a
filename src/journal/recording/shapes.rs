//! The encodings of the engine's types that a list of keys cannot describe.

use std::time::Duration;

use defib_engine::debounce::DebounceTiming;
use defib_engine::diagnosis;
use defib_engine::finding::{FindingKey, FindingSubject};
use defib_engine::ledger::{RunEffect, TimestampedRow};
use defib_engine::limit::{DisruptionLimits, RateLimit};
use defib_engine::observation::VmStopInitiator;
use defib_engine::record::StepId;
use defib_engine::threshold::{CLOSES_AFTER, OPENS_AFTER, ThresholdOverrides};
use serde_json::{Map, Value};

use super::shape::{Misshapen, Shape, field};

/// Stored as one word. Older programs wrote only a person's name. A name in Proxmox VE has an `@`, and these words have
/// none.
impl Shape for VmStopInitiator {
    fn put(&self) -> Value {
        Value::from(match self {
            VmStopInitiator::User(who) => who,
            VmStopInitiator::Host => "Host",
            VmStopInitiator::HaManager => "Manager",
            VmStopInitiator::Guest => "Itself",
        })
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        Ok(match String::take(value)?.as_str() {
            "Host" => VmStopInitiator::Host,
            "Manager" => VmStopInitiator::HaManager,
            "Itself" => VmStopInitiator::Guest,
            who => VmStopInitiator::User(who.to_owned()),
        })
    }
}

/// Older programs wrote only whether the run had ended.
impl Shape for RunEffect {
    fn put(&self) -> Value {
        Value::from(match self {
            RunEffect::Unverified => "Unverified",
            RunEffect::Ended => "Ended",
            RunEffect::Ineffective => "CuredNothing",
            RunEffect::Recurred => "CameBack",
        })
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        let word = match value {
            Value::Bool(ended) => return Ok(if *ended { RunEffect::Ended } else { RunEffect::Unverified }),
            other => other.as_str().unwrap_or_default(),
        };
        let all = [RunEffect::Unverified, RunEffect::Ended, RunEffect::Ineffective, RunEffect::Recurred];
        let found = all.into_iter().find(|one| one.put() == word);
        found.ok_or_else(|| Misshapen::new(format!("{word:?} is no Effect")))
    }
}

/// Older programs did not write this, and had no configurable limit.
impl Shape for DisruptionLimits {
    fn put(&self) -> Value {
        let one = |limit: RateLimit| Value::Array(vec![u64::from(limit.count).put(), limit.window.put()]);
        Value::Object(Map::from_iter([
            ("per_node".to_owned(), one(self.per_node)),
            ("per_fleet".to_owned(), one(self.per_fleet)),
        ]))
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        if value.is_null() {
            return Ok(DisruptionLimits::default());
        }
        let limit = |key: &str| match value.get(key).and_then(Value::as_array).map(Vec::as_slice) {
            Some([count, window]) => {
                let count = u32::try_from(u64::take(count)?).map_err(|_| Misshapen::new("too many"))?;
                Ok(RateLimit { count, window: Duration::take(window)? })
            }
            _ => Err(Misshapen::new(format!("{key}: no count and window"))),
        };
        Ok(DisruptionLimits { per_node: limit("per_node")?, per_fleet: limit("per_fleet")? })
    }
}

/// A list of finding, name and value, for figures and durations alike. It is empty if nothing is set. Older programs
/// did not write it.
impl Shape for ThresholdOverrides {
    fn put(&self) -> Value {
        let one =
            |(finding, name, value): (&str, &str, f64)| Value::Array(vec![finding.into(), name.into(), value.put()]);
        Value::Array(self.iter().map(one).collect())
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        let mut thresholds = ThresholdOverrides::default();
        let Value::Array(all) = value else {
            return if value.is_null() { Ok(thresholds) } else { Err(Misshapen::new("not a list")) };
        };
        for one in all {
            let [Value::String(finding), Value::String(name), value] = one.as_array().map_or(&[][..], Vec::as_slice)
            else {
                return Err(Misshapen::new("neither a finding, a name nor a figure"));
            };
            let rule = diagnosis::find_rule(finding)
                .ok_or_else(|| Misshapen::new(format!("there is no finding {finding}")))?;
            let value = f64::take(value)?;
            let time = Duration::try_from_secs_f64(value).map_err(|_| Misshapen::new("no time"));
            let (known, timing) =
                (rule.thresholds.iter().find(|known| known.name == name), thresholds.timing(rule.name, rule.timing));
            match (known, name.as_str()) {
                (Some(threshold), _) => thresholds.set(threshold, value),
                (None, OPENS_AFTER) => thresholds.set_timing(rule.name, DebounceTiming { open_after: time?, ..timing }),
                (None, CLOSES_AFTER) => {
                    thresholds.set_timing(rule.name, DebounceTiming { close_after: time?, ..timing })
                }
                (None, _) => return Err(Misshapen::new(format!("{finding} has no {name}"))),
            }
        }
        Ok(thresholds)
    }
}

impl Shape for FindingKey {
    fn put(&self) -> Value {
        Value::Object(Map::from_iter([
            ("rule".to_owned(), self.rule.into()),
            ("node".to_owned(), self.subject.node().cloned().put()),
        ]))
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        let (rule, node): (String, Option<String>) = (field(value, "rule")?, field(value, "node")?);
        let rule = diagnosis::find_rule(&rule).ok_or_else(|| Misshapen::new(format!("there is no finding {rule}")))?;
        Ok(FindingKey { rule: rule.name, subject: node.map_or(FindingSubject::Cluster, FindingSubject::Node) })
    }
}

impl Shape for StepId {
    fn put(&self) -> Value {
        self.0.put()
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        String::take(value).map(StepId)
    }
}

impl<T: Shape> Shape for TimestampedRow<T> {
    fn put(&self) -> Value {
        let TimestampedRow { value: what, at, age } = self;
        Value::Object(Map::from_iter([
            ("what".to_owned(), what.put()),
            ("at".to_owned(), at.put()),
            ("age".to_owned(), age.put()),
        ]))
    }

    fn take(value: &Value) -> Result<Self, Misshapen> {
        Ok(TimestampedRow { value: field(value, "what")?, at: field(value, "at")?, age: field(value, "age")? })
    }
}
