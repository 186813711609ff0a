//! Finds values that YAML reads as comments, such as the channel in `owner: #oncall`.

use std::path::Path;

use super::{Node, Value, Walk, parse};

/// A warning for each key that has no value and is followed by `#text`. With a space after `#`, it is a real comment.
#[must_use]
pub fn values_in_comments(file: &Path, source: &str) -> Vec<String> {
    let (root, lines) = (parse(&Walk::new(file, source)), source.lines().collect::<Vec<_>>());
    let mut warnings = Vec::new();
    if let Some(root) = &root {
        collect(root, &lines, &mut warnings);
    }
    warnings
}

/// The parser limits the depth of this recursion.
fn collect(node: &Node, lines: &[&str], warnings: &mut Vec<String>) {
    match &node.value {
        Value::List(items) => items.iter().for_each(|item| collect(item, lines, warnings)),
        Value::Map(entries) => {
            for entry in entries {
                let (key, line) = (&entry.key, entry.place.line);
                let text = lines.get(line - 1).copied().unwrap_or_default();
                if matches!(entry.value.value, Value::Nothing) && has_comment_as_value(text, entry.place.column) {
                    warnings.push(format!(
                        "the key {key:?} on line {line} has no value, because # begins a comment. Put the value in \
                         quotes"
                    ));
                }
                collect(&entry.value, lines, warnings);
            }
        }
        Value::Nothing | Value::Text(_) => {}
    }
}

/// Whether `#text` follows the key that begins in this column.
fn has_comment_as_value(line: &str, column: usize) -> bool {
    let mut value = line.chars().skip(column - 1).skip_while(|letter| *letter != ':').skip(1);
    value.find(|letter| !letter.is_whitespace()) == Some('#') && value.next().is_some_and(|next| !next.is_whitespace())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_comment_in_place_of_a_value_is_reported() {
        let source = "a: #x\nb: # later\nc: '#x'\nd: 1 #x\n\
                      e: #x\n  - \"f\":\t#x\n    g: null #x\n  - { é: 1, h: #x\n    }\n";
        let warnings = values_in_comments(Path::new("defib.yaml"), source);
        let keys: Vec<_> = warnings.iter().map(|warning| warning.split(" has no").next().unwrap()).collect();
        assert_eq!(keys, [r#"the key "a" on line 1"#, r#"the key "f" on line 6"#, r#"the key "h" on line 8"#]);
    }
}
