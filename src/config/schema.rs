//! The JSON Schema of `defib.yaml`, made from the table of its keys (`keys`).
//!
//! It is for editors: names, keys and shapes. `defib config check` finds mistakes that involve two keys or another
//! file.

use defib_base::yaml::{DURATION_PATTERN, LIMIT_PATTERN, NAME_PATTERN};
use defib_engine::diagnosis::{self, DiagnosisRule};
use defib_engine::threshold::ThresholdUnit;
use serde_json::{Map, Value, json};

use super::keys::{self, Key, Shape};
use super::thresholds;

/// The schema, as JSON Schema 2020-12.
#[must_use]
pub fn schema() -> Value {
    let mut schema = map(keys::FILE);
    if let Value::Object(schema) = &mut schema {
        schema.insert("$schema".to_owned(), json!("https://json-schema.org/draft/2020-12/schema"));
        schema.insert("title".to_owned(), json!("The configuration of defib"));
        schema.insert("$defs".to_owned(), json!({ "thresholds": findings() }));
    }
    schema
}

fn map(keys: &[Key]) -> Value {
    let required: Vec<&str> = keys.iter().filter(|key| key.required).map(|key| key.name).collect();
    let property = |key: &Key| {
        let mut shape = of(&key.shape);
        if let Value::Object(shape) = &mut shape {
            shape.insert("description".to_owned(), json!(key.about));
        }
        (key.name.to_owned(), shape)
    };
    let properties: Map<String, Value> = keys.iter().map(property).collect();
    json!({ "type": "object", "additionalProperties": false, "required": required, "properties": properties })
}

fn of(shape: &Shape) -> Value {
    match shape {
        Shape::Text => json!({ "type": "string", "minLength": 1 }),
        Shape::Name => text(NAME_PATTERN),
        Shape::Form(pattern) => text(pattern),
        Shape::Word(words) => json!({ "enum": words() }),
        Shape::Duration => text(DURATION_PATTERN),
        Shape::Limit => text(LIMIT_PATTERN),
        Shape::Number(least, most) => json!({ "type": "integer", "minimum": least, "maximum": most }),
        Shape::Map(keys) => map(keys),
        Shape::Named(keys, most) => json!({
            "type": "object", "propertyNames": text(NAME_PATTERN), "additionalProperties": map(keys), "maxProperties": most
        }),
        Shape::List(item, most) => json!({ "type": "array", "items": of(item), "maxItems": most }),
        Shape::Thresholds => json!({ "$ref": "#/$defs/thresholds" }),
        Shape::Either(one, other) => json!({ "anyOf": [of(one), of(other)] }),
    }
}

fn text(pattern: &str) -> Value {
    json!({ "type": "string", "pattern": pattern })
}

/// Every finding with its thresholds and waits.
fn findings() -> Value {
    let figure = |rule: &DiagnosisRule, key: &str| match rule.thresholds.iter().find(|one| one.name == key) {
        Some(one) => match one.unit {
            ThresholdUnit::Time => text(DURATION_PATTERN),
            ThresholdUnit::Count => json!({ "type": "integer", "minimum": one.min, "maximum": one.max }),
            _ => json!({ "type": "number", "minimum": one.min, "maximum": one.max }),
        },
        // The other keys are durations: how long a condition must last before its finding opens or closes.
        None => text(DURATION_PATTERN),
    };
    let finding = |rule: &&'static DiagnosisRule| {
        let keys: Map<String, Value> = thresholds::keys(rule).map(|key| (key.to_owned(), figure(rule, key))).collect();
        (rule.name.to_owned(), json!({ "type": "object", "additionalProperties": false, "properties": keys }))
    };
    let findings: Map<String, Value> = diagnosis::ALL_RULES.iter().map(finding).collect();
    json!({ "type": "object", "additionalProperties": false, "properties": findings })
}
