//! A minimal YAML emitter for maps, lists and strings. Strings are quoted wherever YAML could read them as another
//! type.

use std::fmt::Write;

use defib_formats::kubeconfig::parse_bool;
use defib_formats::yaml::{YamlNode, YamlValue};

/// The kubeconfig keys with boolean values, which client-go rejects in quotes.
const BOOLEAN_KEYS: [&str; 3] = ["insecure-skip-tls-verify", "disable-compression", "provideClusterInfo"];

/// A YAML value to emit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum EmittedValue {
    Null,
    Text(String),
    /// `true` or `false`, without quotes.
    Bool(bool),
    List(Vec<EmittedValue>),
    /// A map that keeps its key order.
    Map(EmittedMap),
}

/// The entries of a YAML map, in order.
pub(super) type EmittedMap = Vec<(String, EmittedValue)>;

/// Converts a parsed node to a value to emit.
pub(super) fn value_from_node(key: &str, node: &YamlNode) -> EmittedValue {
    match &node.value {
        YamlValue::Null => EmittedValue::Null,
        YamlValue::Scalar(text) => match parse_bool(text) {
            Some(flag) if BOOLEAN_KEYS.contains(&key) => EmittedValue::Bool(flag),
            _ => EmittedValue::Text(text.clone()),
        },
        YamlValue::List(items) => EmittedValue::List(items.iter().map(|node| value_from_node("", node)).collect()),
        YamlValue::Map(_) => EmittedValue::Map(map_from_node(node)),
    }
}

/// Converts the entries of a parsed map. Returns an empty map for any other node.
pub(super) fn map_from_node(node: &YamlNode) -> EmittedMap {
    let YamlValue::Map(entries) = &node.value else { return EmittedMap::new() };
    entries.iter().map(|entry| (entry.key.clone(), value_from_node(&entry.key, &entry.value))).collect()
}

/// Renders a map as a YAML document.
pub(super) fn render_document(map: &EmittedMap) -> String {
    let mut text = String::new();
    write_map(&mut text, map, 0);
    text
}

fn write_map(text: &mut String, map: &EmittedMap, indent: usize) {
    for (index, (key, item)) in map.iter().enumerate() {
        // The first key of a map in a list is on the line of the dash.
        let margin = if index == 0 && text.ends_with("- ") { 0 } else { indent };
        // Writing to a String cannot fail.
        let _ = write!(text, "{:margin$}{}:", "", quote_if_needed(key));
        write_value(text, item, indent);
    }
}

fn write_value(text: &mut String, item: &EmittedValue, indent: usize) {
    let _ = match item {
        EmittedValue::Null => writeln!(text, " null"),
        EmittedValue::Text(string) => writeln!(text, " {}", quote_if_needed(string)),
        EmittedValue::Bool(flag) => writeln!(text, " {flag}"),
        EmittedValue::List(items) if items.is_empty() => writeln!(text, " []"),
        EmittedValue::Map(map) if map.is_empty() => writeln!(text, " {{}}"),
        EmittedValue::List(items) => {
            text.push('\n');
            for item in items {
                let _ = write!(text, "{:indent$}- ", "");
                match item {
                    EmittedValue::Map(map) if !map.is_empty() => write_map(text, map, indent + 2),
                    other => {
                        text.pop();
                        write_value(text, other, indent + 2);
                    }
                }
            }
            Ok(())
        }
        EmittedValue::Map(map) => {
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

    use defib_formats::yaml::{YamlReader, parse};
    use proptest::prelude::*;

    use super::*;

    fn parse_value(text: &str) -> EmittedValue {
        let reader = YamlReader::new(Path::new("out.yaml"), text);
        let root = parse(&reader);
        value_from_node("", &reader.finish(root).unwrap_or_else(|problems| panic!("{problems}\n{text}")))
    }

    fn arbitrary_value() -> impl Strategy<Value = EmittedValue> {
        let leaf = prop_oneof![Just(EmittedValue::Null), any::<String>().prop_map(EmittedValue::Text)];
        leaf.prop_recursive(4, 32, 4, |inner| {
            prop_oneof![
                proptest::collection::vec(inner.clone(), 0..4).prop_map(EmittedValue::List),
                proptest::collection::btree_map("[^\u{0}]{1,8}", inner, 0..4)
                    .prop_map(|map| EmittedValue::Map(map.into_iter().collect())),
            ]
        })
    }

    proptest! {
        #[test]
        fn emitted_yaml_round_trips(item in arbitrary_value()) {
            let map = vec![("key".to_owned(), item)];
            prop_assert_eq!(parse_value(&render_document(&map)), EmittedValue::Map(map));
        }
    }

    #[test]
    fn emits_kubeconfig_style() {
        let text =
            "a:\n- name: x\n  user: {}\n- \"1\"\nb:\n  insecure-skip-tls-verify: true\n  token: \"true\"\n  e: \"\"\n";
        let EmittedValue::Map(map) = parse_value(text) else { panic!("a map") };
        assert_eq!(render_document(&map), text);
    }
}
