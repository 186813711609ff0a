//! The JSON Schema of `defib.yaml`, generated from the table of its keys (`key_definitions`).
//!
//! Intended for editors, it covers names, keys and types. `defib config check` finds errors that involve two keys or
//! another file.

use defib_engine::diagnosis::{self, DiagnosisRule};
use defib_engine::finding::threshold::ThresholdUnit;
use defib_formats::yaml::{CONFIG_NAME_PATTERN, DURATION_PATTERN, RATE_LIMIT_PATTERN};
use serde_json::{Map, Value, json};

use super::key_definitions::{self, ConfigKeySpec, ConfigValueType};
use super::thresholds;

/// The schema, as JSON Schema 2020-12.
pub fn config_schema() -> Value {
    let mut schema = object_schema(key_definitions::TOP_LEVEL_KEYS);
    if let Value::Object(schema) = &mut schema {
        schema.insert("$schema".to_owned(), json!("https://json-schema.org/draft/2020-12/schema"));
        schema.insert("title".to_owned(), json!("defib configuration"));
        schema.insert("$defs".to_owned(), json!({ "thresholds": thresholds_schema() }));
    }
    schema
}

fn object_schema(keys: &[ConfigKeySpec]) -> Value {
    let required: Vec<&str> = keys.iter().filter(|key| key.is_required).map(|key| key.name).collect();
    let property = |key: &ConfigKeySpec| {
        let mut schema = value_schema(&key.value_type);
        if let Value::Object(schema) = &mut schema {
            schema.insert("description".to_owned(), json!(key.description));
        }
        (key.name.to_owned(), schema)
    };
    let properties: Map<String, Value> = keys.iter().map(property).collect();
    json!({ "type": "object", "additionalProperties": false, "required": required, "properties": properties })
}

fn value_schema(value_type: &ConfigValueType) -> Value {
    match value_type {
        ConfigValueType::Text => json!({ "type": "string", "minLength": 1 }),
        ConfigValueType::Name => string_schema(CONFIG_NAME_PATTERN),
        ConfigValueType::Regex(pattern) => string_schema(pattern),
        ConfigValueType::Keyword(keywords) => json!({ "enum": keywords() }),
        ConfigValueType::Duration => string_schema(DURATION_PATTERN),
        ConfigValueType::RateLimit => string_schema(RATE_LIMIT_PATTERN),
        ConfigValueType::NumberInRange(min, max) => json!({ "type": "integer", "minimum": min, "maximum": max }),
        ConfigValueType::Map(keys) => object_schema(keys),
        ConfigValueType::NamedMaps(keys, max) => json!({
            "type": "object",
            "propertyNames": string_schema(CONFIG_NAME_PATTERN),
            "additionalProperties": object_schema(keys),
            "maxProperties": max
        }),
        ConfigValueType::FenceOptions => json!({
            "type": "object",
            "propertyNames": string_schema(super::fence::OPTION_NAME_PATTERN),
            "additionalProperties": { "type": ["string", "number", "boolean"] },
            "maxProperties": super::fence::MAX_OPTIONS
        }),
        ConfigValueType::List(item, max) => json!({ "type": "array", "items": value_schema(item), "maxItems": max }),
        ConfigValueType::FindingThresholds => json!({ "$ref": "#/$defs/thresholds" }),
        ConfigValueType::Either(first, second) => json!({ "anyOf": [value_schema(first), value_schema(second)] }),
    }
}

fn string_schema(pattern: &str) -> Value {
    json!({ "type": "string", "pattern": pattern })
}

/// Returns the schema of every finding's thresholds and delays.
fn thresholds_schema() -> Value {
    let findings: Map<String, Value> =
        diagnosis::ALL_RULES.iter().map(|rule| (rule.name.to_owned(), finding_schema(rule))).collect();
    json!({ "type": "object", "additionalProperties": false, "properties": findings })
}

fn finding_schema(rule: &DiagnosisRule) -> Value {
    let keys: Map<String, Value> =
        thresholds::threshold_keys(rule).map(|key| (key.to_owned(), threshold_schema(rule, key))).collect();
    json!({ "type": "object", "additionalProperties": false, "properties": keys })
}

fn threshold_schema(rule: &DiagnosisRule, key: &str) -> Value {
    let Some(threshold) = rule.thresholds.iter().find(|threshold| threshold.name == key) else {
        // The other keys are durations: how long a condition must last before its finding opens or closes.
        return string_schema(DURATION_PATTERN);
    };
    match threshold.unit {
        ThresholdUnit::Seconds => string_schema(DURATION_PATTERN),
        ThresholdUnit::Count => json!({ "type": "integer", "minimum": threshold.min, "maximum": threshold.max }),
        _ => json!({ "type": "number", "minimum": threshold.min, "maximum": threshold.max }),
    }
}
