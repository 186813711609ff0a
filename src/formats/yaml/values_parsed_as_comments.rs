//! Finds values that YAML reads as comments, such as the channel in `owner: #oncall`.

use std::path::Path;

use super::reader::quote_key;
use super::{YamlNode, YamlReader, YamlValue, parse_yaml};

/// A warning for each key that has no value and is followed by `#text`. With a space after `#`, it is a real comment.
pub fn value_parsed_as_comment_warnings(file: &Path, source: &str) -> Vec<String> {
    let root = parse_yaml(&YamlReader::new(file, source));
    let lines = source.lines().collect::<Vec<_>>();
    let mut warnings = Vec::new();
    if let Some(root) = &root {
        collect_warnings(root, &lines, &mut warnings);
    }
    warnings
}

/// The parser limits the depth of this recursion.
fn collect_warnings(node: &YamlNode, lines: &[&str], warnings: &mut Vec<String>) {
    match &node.value {
        YamlValue::List(items) => items.iter().for_each(|item| collect_warnings(item, lines, warnings)),
        YamlValue::Map(entries) => {
            for entry in entries {
                let key = &entry.key;
                let line = entry.position.line;
                let text = lines.get(line - 1).copied().unwrap_or_default();
                if matches!(entry.value.value, YamlValue::Null) && has_comment_as_value(text, entry.position.column) {
                    warnings.push(format!(
                        "key {} on line {line} has no value because # starts a comment. Put the value in quotes",
                        quote_key(key)
                    ));
                }
                collect_warnings(&entry.value, lines, warnings);
            }
        }
        YamlValue::Null | YamlValue::Scalar(_) => {}
    }
}

/// Whether `#text` follows the key that begins in this column.
fn has_comment_as_value(line: &str, column: usize) -> bool {
    let mut value = line.chars().skip(column - 1).skip_while(|c| *c != ':').skip(1);
    value.find(|c| !c.is_whitespace()) == Some('#') && value.next().is_some_and(|next| !next.is_whitespace())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_comment_in_place_of_a_value_is_reported() {
        let source = "a: #x\nb: # later\nc: '#x'\nd: 1 #x\n\
                      e: #x\n  - \"f\":\t#x\n    g: null #x\n  - { é: 1, h: #x\n    }\n";
        let warnings = value_parsed_as_comment_warnings(Path::new("defib.yaml"), source);
        let keys: Vec<_> = warnings.iter().map(|warning| warning.split(" has no").next().unwrap()).collect();
        assert_eq!(keys, ["key `a` on line 1", "key `f` on line 6", "key `h` on line 8"]);
    }
}
