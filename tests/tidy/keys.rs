//! The tables of keys in `docs/configuration.md`, as `src/config/keys.rs` gives them through the JSON Schema.
//!
//! Left out: the thresholds of findings, which `docs/reference/findings.md` lists.

use std::fmt::Write;

use serde_json::Value;

pub(crate) const FILE: &str = "docs/configuration.md";
const BEGIN: &str = "writes these tables. -->\n";
const END: &str = "<!-- End of the generated tables. -->";

/// The keys of the file whose inner keys have a table of their own, with its title.
const APART: [(&str, &str); 3] = [
    ("clusters", "Keys for each cluster"),
    ("notify", "Keys for each receiver"),
    ("hypervisors", "Keys for each hypervisor"),
];

/// The page with its tables made anew. The text around them stays.
pub(crate) fn page(written: &str) -> Result<String, String> {
    let (before, rest) = written.split_once(BEGIN).ok_or_else(|| format!("{FILE} has no {BEGIN:?}"))?;
    let (_, behind) = rest.split_once(END).ok_or_else(|| format!("{FILE} has no {END:?}"))?;
    let schema = defib::config::config_schema();
    let mut page = format!("{before}{BEGIN}");
    let apart = APART.map(|(key, title)| (title, &schema["properties"][key]));
    for (title, shape) in [("Keys for all clusters", &schema)].into_iter().chain(apart) {
        let _ = write!(page, "\n### {title}\n\n| key | value | meaning |\n|---|---|---|\n");
        rows(&mut page, "", shape);
    }
    Ok(format!("{page}\n{END}{behind}"))
}

/// A row for each key inside a shape: the required keys first, and below each key its inner keys.
fn rows(page: &mut String, outer: &str, shape: &Value) {
    let Some(map) = map(shape) else { return };
    let required = |name: &str| map["required"].as_array().is_some_and(|all| all.iter().any(|one| one == name));
    let mut keys = Vec::from_iter(map["properties"].as_object().into_iter().flatten());
    keys.sort_by_key(|(name, _)| (!required(name), *name));
    for (name, shape) in keys {
        let path = format!("{outer}{name}");
        let needed = if required(name) { "; required" } else { "" };
        let about = shape["description"].as_str().unwrap_or_default();
        let _ = writeln!(page, "| `{path}` | {}{needed} | {about} |", value(shape));
        if APART.iter().all(|(key, _)| *key != path) {
            rows(page, &format!("{path}."), shape);
        }
    }
}

/// The map of keys that a shape is, lists, or offers as one of its forms.
fn map(shape: &Value) -> Option<&Value> {
    if shape["properties"].is_object() {
        return Some(shape);
    }
    let forms = shape["anyOf"].as_array().into_iter().flatten();
    ["items", "additionalProperties"].iter().filter_map(|inner| shape.get(inner)).chain(forms).find_map(map)
}

/// The possible values, in a few words.
fn value(shape: &Value) -> String {
    if let Some(words) = shape["enum"].as_array() {
        return Vec::from_iter(words.iter().filter_map(Value::as_str).map(|word| format!("`{word}`"))).join(", ");
    }
    if let Some(forms) = shape["anyOf"].as_array() {
        return Vec::from_iter(forms.iter().map(value)).join(" or ");
    }
    match shape["type"].as_str() {
        Some("string") => "text".to_owned(),
        Some("integer") => format!("{} to {}", shape["minimum"], shape["maximum"]),
        Some("array") if shape["items"]["enum"].is_array() => format!("list of {}", value(&shape["items"])),
        Some("array") => format!("list, at most {}", shape["maxItems"]),
        _ => shape.get("maxProperties").map_or_else(|| "keys".to_owned(), |most| format!("names, at most {most}")),
    }
}

#[test]
fn every_key_has_its_row() -> Result<(), String> {
    let page = page(&format!("before {BEGIN}stale{END} behind"))?;
    assert!(page.starts_with("before ") && page.ends_with(" behind") && !page.contains("stale"), "{page}");
    // Each key has one description in the schema, however deep it stands.
    let keys = defib::config::config_schema()["properties"].to_string().matches("\"description\":").count();
    assert_eq!(page.lines().filter(|line| line.starts_with("| `")).count(), keys, "{page}");
    assert!(self::page("no marks").is_err());
    Ok(())
}
