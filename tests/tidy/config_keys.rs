//! Generates the key tables in `docs/configuration.md` from the JSON Schema of `src/config/key_definitions.rs`.
//!
//! Does not cover finding thresholds, which `docs/reference/findings.md` lists.

use std::fmt::Write;

use serde_json::Value;

pub(crate) const CONFIG_DOC_PATH: &str = "docs/configuration.md";
const BEGIN_MARKER: &str = "writes these tables. -->\n";
const END_MARKER: &str = "<!-- End of the generated tables. -->";

/// Top-level keys whose nested keys get their own table, with its title.
const SEPARATE_TABLES: [(&str, &str); 3] =
    [("clusters", "Cluster keys"), ("notify", "Receiver keys"), ("hypervisors", "Hypervisor keys")];

/// Regenerates the tables in the page, keeping the text around them.
pub(crate) fn regenerate_key_tables(current: &str) -> Result<String, String> {
    let (before, rest) =
        current.split_once(BEGIN_MARKER).ok_or_else(|| format!("{CONFIG_DOC_PATH} has no {BEGIN_MARKER:?}"))?;
    let (_, after) = rest.split_once(END_MARKER).ok_or_else(|| format!("{CONFIG_DOC_PATH} has no {END_MARKER:?}"))?;
    let schema = defib_config::config_schema();
    let mut page = format!("{before}{BEGIN_MARKER}");
    let separate = SEPARATE_TABLES.map(|(key, title)| (title, &schema["properties"][key]));
    for (title, node) in [("Top-level keys", &schema)].into_iter().chain(separate) {
        let _ = write!(page, "\n### {title}\n\n| Key | Type | Description |\n|---|---|---|\n");
        write_rows(&mut page, "", node);
    }
    Ok(format!("{page}\n{END_MARKER}{after}"))
}

/// Writes a row for each key of a schema node: required keys first, and each key followed by its nested keys.
fn write_rows(page: &mut String, prefix: &str, node: &Value) {
    let Some(map) = object_schema(node) else { return };
    let is_required =
        |name: &str| map["required"].as_array().is_some_and(|names| names.iter().any(|entry| entry == name));
    let mut keys = Vec::from_iter(map["properties"].as_object().into_iter().flatten());
    keys.sort_by_key(|(name, _)| (!is_required(name), *name));
    for (name, node) in keys {
        let path = format!("{prefix}{name}");
        let required_suffix = if is_required(name) { "; required" } else { "" };
        let description = node["description"].as_str().unwrap_or_default();
        let _ = writeln!(page, "| `{path}` | {}{required_suffix} | {description} |", describe_value(node));
        if SEPARATE_TABLES.iter().all(|(key, _)| *key != path) {
            write_rows(page, &format!("{path}."), node);
        }
    }
}

/// Returns the object schema that a node is, contains as items, or offers as an alternative.
fn object_schema(node: &Value) -> Option<&Value> {
    if node["properties"].is_object() {
        return Some(node);
    }
    let alternatives = node["anyOf"].as_array().into_iter().flatten();
    ["items", "additionalProperties"]
        .iter()
        .filter_map(|inner| node.get(inner))
        .chain(alternatives)
        .find_map(object_schema)
}

/// Describes the allowed values briefly.
fn describe_value(node: &Value) -> String {
    if let Some(variants) = node["enum"].as_array() {
        return Vec::from_iter(variants.iter().filter_map(Value::as_str).map(|variant| format!("`{variant}`")))
            .join(", ");
    }
    if let Some(alternatives) = node["anyOf"].as_array() {
        return Vec::from_iter(alternatives.iter().map(describe_value)).join(" or ");
    }
    match node["type"].as_str() {
        Some("string") => "string".to_owned(),
        Some("integer") => format!("{} to {}", node["minimum"], node["maximum"]),
        Some("array") if node["items"]["enum"].is_array() => format!("list of {}", describe_value(&node["items"])),
        Some("array") => format!("list, at most {}", node["maxItems"]),
        _ => node.get("maxProperties").map_or_else(|| "object".to_owned(), |max| format!("map, at most {max}")),
    }
}

#[test]
fn every_key_has_its_row() -> Result<(), String> {
    let page = regenerate_key_tables(&format!("before {BEGIN_MARKER}stale{END_MARKER} behind"))?;
    assert!(page.starts_with("before ") && page.ends_with(" behind") && !page.contains("stale"), "{page}");
    // Each key has one description in the schema, at any depth.
    let keys = defib_config::config_schema()["properties"].to_string().matches("\"description\":").count();
    assert_eq!(page.lines().filter(|line| line.starts_with("| `")).count(), keys, "{page}");
    assert!(self::regenerate_key_tables("no marks").is_err());
    Ok(())
}
