//! Changes one entry of a YAML map in block or flow style, and keeps all other text. The caller must check the result.

use std::ops::Range;

use defib_formats::yaml::{SourcePosition, YamlEntry, YamlNode, YamlValue};

/// Sets the value of `key` in `map`, which was parsed from `text`. A new key follows `previous_key`.
/// `None` removes the key. Returns `None` for a layout that is not supported, such as a multi-line scalar.
pub(super) fn set_key(
    text: &str,
    map: &YamlNode,
    key: &str,
    value: Option<&str>,
    previous_key: &str,
) -> Option<String> {
    let YamlValue::Map(entries) = &map.value else { return None };
    let find = |key: &str| entries.iter().find(|entry| entry.key == key);
    let is_flow = is_flow_style(text, map)?;
    let (range, replacement) = match (find(key), value) {
        (Some(entry), Some(value)) => {
            (offset_of(text, entry.value.position)?..end_of(text, &entry.value)?, value.to_owned())
        }
        (Some(entry), None) => (range_to_remove(text, entry, is_flow)?, String::new()),
        (None, value) => {
            let previous = find(previous_key)?;
            let end = end_of(text, &previous.value)?;
            let (offset, separator) = if is_flow {
                (end, ", ".to_owned())
            } else {
                let offset = end + text[end..].find(['\r', '\n']).unwrap_or(text.len() - end);
                let newline = if text[offset..].starts_with('\r') { "\r\n" } else { "\n" };
                (offset, format!("{newline}{}", " ".repeat(previous.position.column - 1)))
            };
            (offset..offset, format!("{separator}{key}: {}", value?))
        }
    };
    Some([&text[..range.start], &replacement, &text[range.end..]].concat())
}

/// Includes a comma in flow style, and the rest of the last line in block style.
fn range_to_remove(text: &str, entry: &YamlEntry, is_flow: bool) -> Option<Range<usize>> {
    let start = offset_of(text, entry.position)?;
    let end = end_of(text, &entry.value)?;
    if is_flow {
        return Some(match text[end..].trim_start().strip_prefix(',') {
            Some(rest) => start..text.len() - rest.trim_start().len(),
            None => text[..start].trim_end_matches(' ').strip_suffix(',').map_or(start, str::len)..end,
        });
    }
    let next_lines = text[end..].split_once('\n').map_or("", |(_, rest)| rest);
    let before_indent = text[..start].trim_end_matches(' ');
    if before_indent.ends_with('\n') {
        return Some(before_indent.len()..text.len() - next_lines.len());
    }
    // The next key takes this one's place after the list's hyphen.
    Some(start..text.len() - next_lines.trim_start().len())
}

fn offset_of(text: &str, position: SourcePosition) -> Option<usize> {
    let line_start: usize = text.split_inclusive('\n').take(position.line - 1).map(str::len).sum();
    Some(line_start + text[line_start..].char_indices().nth(position.column - 1)?.0)
}

fn is_flow_style(text: &str, map: &YamlNode) -> Option<bool> {
    Some(text[offset_of(text, map.position)?..].starts_with('{'))
}

/// Returns the offset after a scalar or a map of scalars.
fn end_of(text: &str, node: &YamlNode) -> Option<usize> {
    let start = offset_of(text, node.position)?;
    match &node.value {
        YamlValue::Scalar(value) => Some(start + scalar_length(&text[start..], value)?),
        YamlValue::Map(entries) => {
            let mut end = end_of(text, &entries.last()?.value)?;
            if !is_flow_style(text, node)? {
                return Some(end);
            }
            loop {
                end += text[end..].find(['}', '#'])?;
                if text[end..].starts_with('}') {
                    return Some(end + 1);
                }
                end += text[end..].find('\n')?;
            }
        }
        YamlValue::Null | YamlValue::List(_) => None,
    }
}

/// `source` starts with the scalar whose parsed form is `value`.
fn scalar_length(source: &str, value: &str) -> Option<usize> {
    let mut characters = source.char_indices();
    let Some((_, quote @ ('"' | '\''))) = characters.next() else {
        return source.starts_with(value).then_some(value.len());
    };
    while let Some((offset, character)) = characters.next() {
        let starts_escape = match quote {
            '"' => character == '\\',
            _ => source[offset..].starts_with("''"),
        };
        if starts_escape {
            characters.next();
        } else if character == quote {
            return Some(offset + 1);
        }
    }
    None
}
