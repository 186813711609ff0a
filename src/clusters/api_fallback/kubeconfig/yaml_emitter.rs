//! A minimal YAML emitter for maps, lists and strings. Strings are quoted wherever YAML could read them as another
//! type.

use std::fmt::Write;

use defib_formats::kubeconfig::parse_bool;
use defib_formats::yaml::{YamlNode, YamlValue};

/// The kubeconfig keys with boolean values, which client-go rejects in quotes.
const BOOLEAN_KEYS: [&str; 3] = ["insecure-skip-tls-verify", "disable-compression", "provideClusterInfo"];

/// A YAML value to emit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum YamlOutputValue {
    Null,
    Text(String),
    /// `true` or `false`, without quotes.
    Bool(bool),
    List(Vec<YamlOutputValue>),
    /// A map that keeps its key order.
    Map(YamlOutputMap),
}

/// The entries of a YAML map, in order.
pub(super) type YamlOutputMap = Vec<(String, YamlOutputValue)>;

/// Converts a parsed node to a value to emit.
pub(super) fn value_from_node(key: &str, node: &YamlNode) -> YamlOutputValue {
    match &node.value {
        YamlValue::Null => YamlOutputValue::Null,
        YamlValue::Scalar(text) => match parse_bool(text) {
            Some(flag) if BOOLEAN_KEYS.contains(&key) => YamlOutputValue::Bool(flag),
            _ => YamlOutputValue::Text(text.clone()),
        },
        YamlValue::List(items) => YamlOutputValue::List(items.iter().map(|node| value_from_node("", node)).collect()),
        YamlValue::Map(_) => YamlOutputValue::Map(map_from_yaml_node(node)),
    }
}

/// Converts the entries of a parsed map. Returns an empty map for any other node.
pub(super) fn map_from_yaml_node(node: &YamlNode) -> YamlOutputMap {
    let YamlValue::Map(entries) = &node.value else { return YamlOutputMap::new() };
    entries.iter().map(|entry| (entry.key.clone(), value_from_node(&entry.key, &entry.value))).collect()
}

/// Renders a map as a YAML document.
pub(super) fn render_yaml_document(map: &YamlOutputMap) -> String {
    let mut text = String::new();
    write_map(&mut text, map, 0);
    text
}

fn write_map(text: &mut String, map: &YamlOutputMap, indent: usize) {
    for (index, (key, item)) in map.iter().enumerate() {
        // The first key of a map in a list is on the line of the dash.
        let margin = if index == 0 && text.ends_with("- ") { 0 } else { indent };
        // Writing to a String cannot fail.
        let _ = write!(text, "{:margin$}{}:", "", quote_if_needed(key));
        write_value(text, item, indent);
    }
}

fn write_value(text: &mut String, item: &YamlOutputValue, indent: usize) {
    let _ = match item {
        YamlOutputValue::Null => writeln!(text, " null"),
        YamlOutputValue::Text(string) => writeln!(text, " {}", quote_if_needed(string)),
        YamlOutputValue::Bool(flag) => writeln!(text, " {flag}"),
        YamlOutputValue::List(items) if items.is_empty() => writeln!(text, " []"),
        YamlOutputValue::Map(map) if map.is_empty() => writeln!(text, " {{}}"),
        YamlOutputValue::List(items) => {
            text.push('\n');
            for item in items {
                let _ = write!(text, "{:indent$}- ", "");
                match item {
                    YamlOutputValue::Map(map) if !map.is_empty() => write_map(text, map, indent + 2),
                    other => {
                        text.pop();
                        write_value(text, other, indent + 2);
                    }
                }
            }
            Ok(())
        }
        YamlOutputValue::Map(map) => {
            text.push('\n');
            write_map(text, map, indent + 2);
            Ok(())
        }
    };
}

/// Double-quotes the text, unless it is a plain word that YAML can only read as a string.
fn quote_if_needed(text: &str) -> String {
    let is_plain_char = |c: char| c.is_ascii_alphanumeric() || c == '-';
    let reserved = ["true", "false", "null", "yes", "no", "on", "off", "y", "n"];
    if text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.chars().all(is_plain_char)
        && !reserved.contains(&text.to_ascii_lowercase().as_str())
    {
        return text.to_owned();
    }
    let mut quoted = String::from("\"");
    for c in text.chars() {
        let _ = match c {
            '"' | '\\' => write!(quoted, "\\{c}"),
            '\n' => write!(quoted, "\\n"),
            ' '..='~' => write!(quoted, "{c}"),
            _ => write!(quoted, "\\U{:08X}", u32::from(c)),
        };
    }
    quoted.push('"');
    quoted
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use defib_formats::yaml::{YamlReader, parse_yaml};
    use proptest::prelude::*;

    use super::*;

    fn parse_value(text: &str) -> YamlOutputValue {
        let reader = YamlReader::new(Path::new("out.yaml"), text);
        let root = parse_yaml(&reader);
        value_from_node("", &reader.into_result(root).unwrap_or_else(|problems| panic!("{problems}\n{text}")))
    }

    fn arbitrary_value() -> impl Strategy<Value = YamlOutputValue> {
        let leaf = prop_oneof![Just(YamlOutputValue::Null), any::<String>().prop_map(YamlOutputValue::Text)];
        leaf.prop_recursive(4, 32, 4, |inner| {
            prop_oneof![
                proptest::collection::vec(inner.clone(), 0..4).prop_map(YamlOutputValue::List),
                proptest::collection::btree_map("[^\u{0}]{1,8}", inner, 0..4)
                    .prop_map(|map| YamlOutputValue::Map(map.into_iter().collect())),
            ]
        })
    }

    proptest! {
        #[test]
        fn emitted_yaml_round_trips(item in arbitrary_value()) {
            let map = vec![("key".to_owned(), item)];
            prop_assert_eq!(parse_value(&render_yaml_document(&map)), YamlOutputValue::Map(map));
        }
    }

    #[test]
    fn emits_kubeconfig_style() {
        let text =
            "a:\n- name: x\n  user: {}\n- \"1\"\nb:\n  insecure-skip-tls-verify: true\n  token: \"true\"\n  e: \"\"\n";
        let YamlOutputValue::Map(map) = parse_value(text) else { panic!("a map") };
        assert_eq!(render_yaml_document(&map), text);
    }
}
