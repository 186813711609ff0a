//! The JSON Schema of a playbook, generated from the tables that the parser uses, so that the two cannot diverge.
//!
//! Intended for editors, it covers names, keys and types. The `cross_playbook_lint` and `parse` modules find errors
//! that involve two keys or two files.

use std::collections::BTreeMap;

use defib_engine::action::{ACTION_SPECS, ActionParameter, ActionSpec, ActionSyntax};
use defib_engine::diagnosis;
use defib_engine::safety_check::{OPT_IN_SAFETY_CHECKS, SafetyCheck};
use defib_formats::yaml::{CONFIG_NAME_PATTERN, DURATION_PATTERN, RATE_LIMIT_PATTERN};
use serde_json::{Value, json};

use super::parse::{DEFAULT_VETO_WINDOW, MAX_FINDINGS_TO_VERIFY, MAX_REQUIREMENTS, MAX_STEPS, PLAYBOOK_KEYS};

/// The schema, as JSON Schema 2020-12.
pub fn playbook_schema() -> Value {
    let findings: Vec<&str> = diagnosis::ALL_RULES.iter().map(|rule| rule.name).collect();
    let requirements: Vec<Value> = OPT_IN_SAFETY_CHECKS.iter().map(|check| requirement_schema(check)).collect();
    let required: Vec<&str> = PLAYBOOK_KEYS
        .into_iter()
        .filter(|key| !["require", "limits", "veto", "verify", "on-failure"].contains(key))
        .collect();
    json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "defib playbook",
        "description": "A repair procedure with its trigger, requirements, steps and verification.",
        "$defs": {
            "name": string_schema(CONFIG_NAME_PATTERN, "1 to 63 characters from a-z, 0-9, '.' and '-'"),
            "duration": string_schema(DURATION_PATTERN, "a duration from 1ms to 30 days, such as 20s, 5m or 1h 30m"),
            "limit": string_schema(RATE_LIMIT_PATTERN, "a rate limit, such as 2 per 1h"),
            "finding": { "enum": findings, "description": "the name of a finding (see docs/reference/findings.md)" },
        },
        "type": "object",
        "additionalProperties": false,
        "required": required,
        "properties": {
            "name": { "$ref": "#/$defs/name", "description": "a unique name. A custom playbook replaces a built-in \
                playbook of the same name" },
            "when": {
                "description": "the finding that triggers the playbook, and how long it must have been open",
                "type": "object",
                "additionalProperties": false,
                "required": ["finding", "for"],
                "properties": { "finding": { "$ref": "#/$defs/finding" }, "for": { "$ref": "#/$defs/duration" } },
            },
            "require": {
                "description": "checks that must pass in addition to the built-in safety checks",
                "type": "array",
                "maxItems": MAX_REQUIREMENTS,
                "items": { "anyOf": requirements },
            },
            "limits": limits_schema(),
            "veto": {
                "$ref": "#/$defs/duration",
                "description": format!(
                    "how long an automatic run is announced before it starts, so that an operator can pause it. \
                     Default: {}s if a step is disruptive, otherwise no delay",
                    DEFAULT_VETO_WINDOW.as_secs()
                ),
            },
            "steps": {
                "description": "the steps to run, in order. At most one step may make changes",
                "type": "array",
                "minItems": 1,
                "maxItems": MAX_STEPS,
                "items": { "anyOf": ACTION_SPECS.iter().map(step_schema).collect::<Vec<_>>() },
            },
            "verify": verify_schema(),
            "on-failure": {
                "$ref": "#/$defs/name",
                "description": "the playbook to escalate to if verification fails, or notify",
            },
        },
    })
}

fn limits_schema() -> Value {
    json!({
        "description": "rate limits for the playbook. Each limit is a sliding window over the runs in the journal",
        "type": "object",
        "additionalProperties": false,
        "required": ["per-node", "per-cluster", "cooldown"],
        "properties": {
            "per-node": { "$ref": "#/$defs/limit" },
            "per-cluster": { "$ref": "#/$defs/limit" },
            "cooldown": {
                "$ref": "#/$defs/duration",
                "description": "the time to wait after any playbook ran on the node. Must be at least verify.within \
                    plus verify.steady-for",
            },
        },
    })
}

fn verify_schema() -> Value {
    json!({
        "description": "how defib verifies the repair, from observations after the last step",
        "type": "object",
        "additionalProperties": false,
        "required": ["cleared", "within", "steady-for"],
        "properties": {
            "cleared": {
                "description": "the finding, or list of findings, that must be resolved",
                "anyOf": [
                    { "$ref": "#/$defs/finding" },
                    {
                        "type": "array",
                        "minItems": 1,
                        "maxItems": MAX_FINDINGS_TO_VERIFY,
                        "items": { "$ref": "#/$defs/finding" },
                    },
                ],
            },
            "within": { "$ref": "#/$defs/duration" },
            "steady-for": { "$ref": "#/$defs/duration", "description": "how long the findings must stay resolved" },
        },
    })
}

fn string_schema(pattern: &str, description: &str) -> Value {
    json!({ "type": "string", "pattern": pattern, "description": description })
}

fn requirement_schema(check: &SafetyCheck) -> Value {
    if check.takes_duration_argument {
        single_key_schema(check.name, check.description, &json!({ "$ref": "#/$defs/duration" }))
    } else {
        json!({ "const": check.name, "description": check.description })
    }
}

fn step_schema(spec: &ActionSpec) -> Value {
    match &spec.syntax {
        ActionSyntax::NoArgs(_) => json!({ "const": spec.name, "description": spec.reference_description() }),
        ActionSyntax::WithTimeout(_) => timed_step_schema(spec, None),
        ActionSyntax::WithParameter(param) => timed_step_schema(spec, Some(param)),
    }
}

/// Returns the schema of a step with a deadline and an optional second key.
fn timed_step_schema(spec: &ActionSpec, param: Option<&ActionParameter>) -> Value {
    let deadline = json!({ "$ref": "#/$defs/duration", "description": "the timeout for the action" });
    let mut required: Vec<&str> = Vec::new();
    let mut properties: BTreeMap<&str, Value> = BTreeMap::new();
    if let Some(param) = param {
        required.push(param.key);
        properties.insert(param.key, json!({ "enum": param.allowed_values }));
    }
    required.push("deadline");
    properties.insert("deadline", deadline);
    let value_schema = json!({
        "type": "object",
        "additionalProperties": false,
        "required": required,
        "properties": properties,
    });
    single_key_schema(spec.name, &spec.reference_description(), &value_schema)
}

/// Returns the schema of a map with the single key `name`.
fn single_key_schema(name: &str, description: &str, value_schema: &Value) -> Value {
    json!({
        "type": "object",
        "additionalProperties": false,
        "required": [name],
        "properties": { name: value_schema },
        "description": description,
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use defib_formats::yaml::{YamlNode, YamlReader, YamlValue, parse_yaml};

    use super::*;
    use crate::playbook::{BUILTIN_PLAYBOOKS, builtin_playbook_yaml};

    /// Converts YAML to JSON. Every scalar is a string, as it is for the parser.
    fn to_json(node: &YamlNode) -> Value {
        match &node.value {
            YamlValue::Null => Value::Null,
            YamlValue::Scalar(text) => Value::String(text.clone()),
            YamlValue::List(items) => Value::Array(items.iter().map(to_json).collect()),
            YamlValue::Map(entries) => entries.iter().map(|entry| (entry.key.clone(), to_json(&entry.value))).collect(),
        }
    }

    fn yaml_to_json(text: &str) -> Value {
        let reader = YamlReader::new(Path::new("p.yaml"), text);
        to_json(&parse_yaml(&reader).unwrap())
    }

    /// Checks a value against a schema. It supports only the keywords that the schema uses; an unknown keyword fails.
    fn validate(value: &Value, schema: &Value, root: &Value) -> Result<(), String> {
        for (keyword, constraint) in schema.as_object().unwrap() {
            let valid = match keyword.as_str() {
                "$schema" | "$defs" | "title" | "description" | "deprecated" | "required" | "additionalProperties" => {
                    true
                }
                "$ref" => {
                    let pointer = constraint.as_str().unwrap().trim_start_matches('#');
                    validate(value, root.pointer(pointer).unwrap(), root)?;
                    true
                }
                "const" => value == constraint,
                "enum" => constraint.as_array().unwrap().contains(value),
                "type" => match constraint.as_str().unwrap() {
                    "object" => value.is_object(),
                    "array" => value.is_array(),
                    "string" => value.is_string(),
                    unsupported => panic!("type {unsupported}"),
                },
                "minItems" => value.as_array().is_some_and(|items| items.len() as u64 >= constraint.as_u64().unwrap()),
                "maxItems" => value.as_array().is_some_and(|items| items.len() as u64 <= constraint.as_u64().unwrap()),
                "items" => value
                    .as_array()
                    .is_some_and(|items| items.iter().all(|item| validate(item, constraint, root).is_ok())),
                "anyOf" => {
                    constraint.as_array().unwrap().iter().any(|alternative| validate(value, alternative, root).is_ok())
                }
                "properties" => {
                    let keys = constraint.as_object().unwrap();
                    let Some(map) = value.as_object() else { return Err("not a map".to_owned()) };
                    let all_known = map.keys().all(|key| keys.contains_key(key));
                    let has_required = schema["required"]
                        .as_array()
                        .unwrap()
                        .iter()
                        .all(|key| map.contains_key(key.as_str().unwrap()));
                    for (key, value) in map {
                        keys.get(key).map_or(Ok(()), |constraint| validate(value, constraint, root))?;
                    }
                    all_known && has_required
                }
                // The test has no regular expressions, so simple checks stand in for these patterns.
                "pattern" => value.as_str().is_some_and(|text| match constraint.as_str().unwrap() {
                    DURATION_PATTERN => humantime::parse_duration(text).is_ok(),
                    RATE_LIMIT_PATTERN => {
                        text.split_once(" per ").is_some_and(|(count, _)| count.parse::<u32>().is_ok())
                    }
                    CONFIG_NAME_PATTERN => {
                        !text.is_empty() && text.len() < 64 && !text.contains(|c: char| c.is_uppercase() || c == ' ')
                    }
                    unsupported => panic!("pattern {unsupported}"),
                }),
                unsupported => panic!("the schema uses {unsupported}"),
            };
            if !valid {
                return Err(format!("{value} does not fit {keyword} {constraint}"));
            }
        }
        Ok(())
    }

    #[test]
    fn every_builtin_playbook_matches_schema() {
        let schema = playbook_schema();
        for (name, text) in BUILTIN_PLAYBOOKS {
            assert_eq!(validate(&yaml_to_json(text), &schema, &schema), Ok(()), "{name}");
        }
    }

    #[test]
    fn schema_rejects_what_the_parser_rejects_structurally() {
        let schema = playbook_schema();
        let valid = builtin_playbook_yaml("restart-kubelet").unwrap();
        for (from, to) in [
            ("name: restart-kubelet", "name: Restart Kubelet"),
            ("apiserver-down, for", "apiserver-dwon, for"),
            ("for: 20s", "for: soon"),
            ("for: 20s", "four: 20s"),
            ("pod-settled: 5m", "pod-settled"),
            ("talos-reachable", "talos-reachable: 5s"),
            ("talos-reachable", "nonsense"),
            ("2 per 1h", "often"),
            ("cooldown: 5m", "cooldown: {}"),
            ("- collect-evidence", "- collect-evidence: now"),
            ("service: kubelet", "service: etcd"),
            ("deadline: 60s", "dedline: 60s"),
            ("- restart-service:", "- restart-servant:"),
            ("cleared: apiserver-down", "cleared: 5s"),
            ("on-failure: reboot-unrevived", "extra: 1"),
            ("limits:", "limit:"),
        ] {
            assert!(valid.contains(from), "{from}");
            let text = valid.replacen(from, to, 1);
            assert!(super::super::parse_playbook(Path::new("p"), &text).is_err(), "{to}");
            assert!(validate(&yaml_to_json(&text), &schema, &schema).is_err(), "{to}");
        }
    }
}
