//! YAML as a tree of values with source positions.

use std::collections::BTreeMap;
use std::fmt::Display;

use granit_parser::{Event, Marker, Parser, ScalarStyle};

use super::anchors::{AnchorTable, resolve_merge_keys};
use super::error::find_invisible_char;
use super::reader::{YamlReader, quote_key};

/// How deep lists and maps may be nested, in either style. The files need five levels.
pub(super) const MAX_DEPTH: usize = 16;

/// A position in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SourcePosition {
    /// The line, from 1.
    pub line: usize,
    /// The column in characters, from 1.
    pub column: usize,
}

/// A value and the position where it begins.
#[derive(Clone, Debug)]
pub struct YamlNode {
    pub position: SourcePosition,
    pub value: YamlValue,
}

impl YamlNode {
    /// Returns the value of a map's key. `None` if the key is missing, null or `""`: kubectl and talosctl treat these
    /// alike.
    pub fn get(&self, key: &str) -> Option<&YamlNode> {
        let YamlValue::Map(entries) = &self.value else { return None };
        let value = &entries.iter().find(|entry| entry.key == key)?.value;
        match &value.value {
            YamlValue::Null => None,
            YamlValue::Scalar(text) if text.is_empty() => None,
            _ => Some(value),
        }
    }

    /// Like [`YamlNode::get`], if the value is a scalar.
    pub fn get_str(&self, key: &str) -> Option<&str> {
        if let YamlValue::Scalar(text) = &self.get(key)?.value { Some(text) } else { None }
    }
}

/// The kinds of value.
#[derive(Clone, Debug)]
pub enum YamlValue {
    /// An empty value, `~` or `null`.
    Null,
    /// A string, a number or a keyword. The caller decides which.
    Scalar(String),
    List(Vec<YamlNode>),
    /// A map; its keys are unique, in the order of the file.
    Map(Vec<YamlEntry>),
}

/// A key with its value.
#[derive(Clone, Debug)]
pub struct YamlEntry {
    pub key: String,
    /// Where the key begins.
    pub position: SourcePosition,
    pub value: YamlNode,
}

/// The first carriage return without a line feed. YAML counts it as the end of a line, and editors do not.
fn find_lone_cr(source: &str) -> Option<SourcePosition> {
    let (offset, _) = source.match_indices('\r').find(|(offset, _)| !source[offset + 1..].starts_with('\n'))?;
    let before = &source[..offset];
    let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
    Some(SourcePosition { line: before.matches('\n').count() + 1, column: before[line_start..].chars().count() + 1 })
}

/// Parses the source of `reader`. `None` if it is not YAML. Every error is reported to `reader`.
pub fn parse_yaml(reader: &YamlReader<'_>) -> Option<YamlNode> {
    parse_document(reader, false)
}

/// Like [`parse_yaml`], but accepts what kubectl accepts. Expands aliases and `<<`, ignores tags and further documents,
/// and keeps the last of duplicate keys. An empty file is null.
pub fn parse_lenient_yaml(reader: &YamlReader<'_>) -> Option<YamlNode> {
    parse_document(reader, true)
}

fn parse_document(reader: &YamlReader<'_>, is_lenient: bool) -> Option<YamlNode> {
    if let Some(position) = find_lone_cr(reader.source_text()) {
        reader.report_error(
            position,
            "found a carriage return without a line feed; use LF or CRLF line endings".to_owned(),
        );
        return None;
    }
    let options = granit_parser::options! { flow_nesting_limit: MAX_DEPTH, block_nesting_limit: MAX_DEPTH };
    let mut builder =
        YamlTreeBuilder { reader, is_lenient, anchors: AnchorTable::default(), stack: Vec::new(), root: None };
    let mut documents = 0;
    for next in Parser::new_from_str_with_options(reader.source_text(), options) {
        let (event, span) = match next {
            Ok(next) => next,
            Err(error) => {
                report_syntax_error(reader, marker_position(error.marker()), &error.info());
                return None;
            }
        };
        let position = marker_position(&span.start);
        let anchor = event.anchor_id();
        if !is_lenient && (event.tag().is_some() || anchor.is_some()) {
            reader.report_error(position, "YAML tags and anchors are not supported; use a literal value".to_owned());
        }
        match event {
            Event::DocumentEnd if is_lenient => break,
            Event::DocumentStart(..) => {
                documents += 1;
                if documents > 1 {
                    reader.report_error(position, "multiple YAML documents in one file are not supported".to_owned());
                    return builder.root;
                }
            }
            Event::Scalar(text, style, ..) => {
                let is_null = style == ScalarStyle::Plain && matches!(&*text, "" | "~" | "null");
                let value = if is_null { YamlValue::Null } else { YamlValue::Scalar(text.into_owned()) };
                builder.push_value(position, value, anchor);
            }
            Event::SequenceStart(..) => builder.stack.push((BuilderFrame::List(position, Vec::new()), anchor)),
            Event::MappingStart(..) => builder.stack.push((BuilderFrame::Map(position, MapFrame::default()), anchor)),
            Event::SequenceEnd | Event::MappingEnd => builder.end_collection(),
            Event::Alias(id) if is_lenient => {
                let Some(value) = builder.anchors.expand(id, builder.stack.len()) else {
                    reader.report_error(position, "the YAML alias is recursive or too large".to_owned());
                    return None;
                };
                builder.push_value(position, value, None);
            }
            Event::Alias(_) => {
                reader.report_error(position, "YAML aliases are not supported; use a literal value".to_owned());
                builder.push_value(position, YamlValue::Null, None);
            }
            _ => {}
        }
    }
    if builder.root.is_none() {
        if is_lenient {
            return Some(YamlNode { position: SourcePosition { line: 1, column: 1 }, value: YamlValue::Null });
        }
        reader.report_file_error("the YAML document is empty".to_owned());
    }
    builder.root
}

fn report_syntax_error(reader: &YamlReader<'_>, position: SourcePosition, detail: &dyn Display) {
    let tab = find_tab_indent(reader.source_text(), position.line);
    let invisible = find_first_invisible(reader.source_text(), position.line);
    match (tab, invisible) {
        (Some(tab), _) => reader.report_error(tab, "YAML does not allow tabs for indentation; use spaces".to_owned()),
        // `YamlError::at_position` adds the character to the message.
        (None, Some(invisible)) => reader.report_error(invisible, "invalid YAML".to_owned()),
        (None, None) => reader.report_error(position, format!("invalid YAML: {detail}")),
    }
}

/// The first tab in an indentation, up to the line where the parser failed: the parser fails only after the tab.
fn find_tab_indent(source: &str, last_line: usize) -> Option<SourcePosition> {
    for (index, line) in source.lines().take(last_line).enumerate() {
        // Only spaces and tabs indent. Each has one byte, so the byte offset is the column.
        let text = line.trim_start_matches([' ', '\t']);
        let has_content = !text.is_empty() && !text.starts_with('#');
        if has_content && let Some(column) = line[..line.len() - text.len()].find('\t') {
            return Some(SourcePosition { line: index + 1, column: column + 1 });
        }
    }
    None
}

/// Like `find_tab_indent`, for an invisible character.
fn find_first_invisible(source: &str, last_line: usize) -> Option<SourcePosition> {
    let mut lines = source.lines().take(last_line).enumerate();
    lines.find_map(|(index, line)| Some(SourcePosition { line: index + 1, column: find_invisible_char(line)?.0 }))
}

fn marker_position(marker: &Marker) -> SourcePosition {
    SourcePosition { line: marker.line().max(1), column: marker.col() + 1 }
}

struct YamlTreeBuilder<'w, 'a> {
    reader: &'w YamlReader<'a>,
    is_lenient: bool,
    anchors: AnchorTable,
    /// The open lists and maps, each with its anchor.
    stack: Vec<(BuilderFrame, Option<usize>)>,
    root: Option<YamlNode>,
}

enum BuilderFrame {
    List(SourcePosition, Vec<YamlNode>),
    Map(SourcePosition, MapFrame),
}

#[derive(Default)]
struct MapFrame {
    entries: Vec<YamlEntry>,
    key_lines: BTreeMap<String, usize>,
    /// The key whose value comes next. The inner value is `None` if the key itself could not be read.
    pending_key: Option<(Option<String>, SourcePosition)>,
}

impl YamlTreeBuilder<'_, '_> {
    fn end_collection(&mut self) {
        let Some((frame, anchor)) = self.stack.pop() else { return };
        match frame {
            BuilderFrame::List(position, items) => self.push_value(position, YamlValue::List(items), anchor),
            BuilderFrame::Map(position, map) => {
                let entries = if self.is_lenient { resolve_merge_keys(map.entries) } else { map.entries };
                self.push_value(position, YamlValue::Map(entries), anchor);
            }
        }
    }

    /// Adds a complete value to the list or map that contains it.
    fn push_value(&mut self, position: SourcePosition, value: YamlValue, anchor: Option<usize>) {
        if self.is_lenient
            && let Some(id) = anchor
        {
            self.anchors.define(id, &value);
        }
        let node = YamlNode { position, value };
        match self.stack.last_mut() {
            None => self.root = Some(node),
            Some((BuilderFrame::List(_, items), _)) => items.push(node),
            Some((BuilderFrame::Map(_, map), _)) => map.push_node(self.reader, node, self.is_lenient),
        }
    }
}

impl MapFrame {
    fn push_node(&mut self, reader: &YamlReader<'_>, node: YamlNode, allows_duplicates: bool) {
        let Some((key, position)) = self.pending_key.take() else {
            let key = match node.value {
                YamlValue::Scalar(text) => Some(text),
                _ => {
                    reader.report_error(node.position, "keys must be strings".to_owned());
                    None
                }
            };
            self.pending_key = Some((key, node.position));
            return;
        };
        let Some(key) = key else { return };
        if !allows_duplicates && let Some(line) = self.key_lines.get(&key) {
            reader.report_error(position, format!("duplicate key {} (first used on line {line})", quote_key(&key)));
            return;
        }
        self.key_lines.insert(key.clone(), position.line);
        self.entries.push(YamlEntry { key, position, value: node });
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn first_error(source: &str) -> String {
        let reader = YamlReader::new(Path::new("tab.yaml"), source);
        let root = parse_yaml(&reader);
        let problems = reader.into_result(root).unwrap_err();
        problems.to_string().lines().next().unwrap_or_default().to_owned()
    }

    #[test]
    fn reports_tab_at_its_position() {
        let message = "YAML does not allow tabs for indentation; use spaces";
        let head = "mode: act\n\t# a comment may\nclusters:\n  - name: a\n    nodes: []\n";
        assert_eq!(first_error(&format!("{head}\tvip: x\n    arm: []\n")), format!("tab.yaml:6:1: {message}"));
        assert_eq!(first_error(&format!("{head}  \tvip: x\n    arm: []\n")), format!("tab.yaml:6:3: {message}"));
        assert_eq!(first_error("clusters:\n\t- name: a\n"), format!("tab.yaml:2:1: {message}"));
    }

    #[test]
    fn a_tab_behind_unicode_white_space_is_not_blamed() {
        for space in ['\u{2028}', '\u{a0}', '\u{3000}'] {
            let source = format!("contexts:\n{}\t\t[192.0.2.1]\n    ca: x\n", space.to_string().repeat(40));
            let message = first_error(&source);
            assert!(message.starts_with("tab.yaml:2:1: invalid YAML (column 1 contains "), "{message}");
        }
    }

    #[test]
    fn a_tab_further_down_is_not_blamed() {
        let message = first_error("mode: [act\nclusters: ]]\nvip: x\n\tname: y\n");
        assert!(message.contains("invalid YAML"), "{message}");
    }

    #[test]
    fn reports_no_break_space_at_its_position() {
        let message = first_error("# a\u{a0}comment\nmode:\u{a0}act\nnames: []\n");
        assert!(message.starts_with("tab.yaml:2:6: invalid YAML (column 6 contains a non-breaking space"), "{message}");
        let message = first_error("a: 'x\u{a0}y' # z\u{a0}\nb: ]\n");
        assert!(message.starts_with("tab.yaml:2:") && !message.contains("non-breaking"), "{message}");
    }
}
