//! Reads values from a YAML tree: valid values are returned, and every error is collected.
//!
//! A `label` argument names the value in error messages: its key, or a phrase such as `a node`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::Path;
use std::str::FromStr;

use super::error::{YamlError, YamlErrors};
use super::suggest::{closest_match, unknown_value_hint};
use super::tree::{SourcePosition, YamlEntry, YamlNode, YamlValue};

/// The maximum number of errors that are kept. The rest are only counted.
const MAX_ERRORS: usize = 50;
/// The maximum number of characters of a value that are quoted.
const MAX_QUOTED_CHARS: usize = 60;
/// A secret among the quoted characters is recognized within this many bytes.
const MAX_MASKED_BYTES: usize = 1_024;
/// A shorter key or value is not searched for secrets, because a file may have a million of them.
const MIN_SECRET_BYTES: usize = 6;
/// What other programs call a key.
const OTHER_KEY_NAMES: [(&str, &str); 4] = [
    ("time-zone", "offset"),
    ("timezone", "offset"),
    ("secret-key", "secret-key-file"),
    ("secret-access-key", "secret-key-file"),
];

/// A file that is being read, and its errors so far.
#[derive(Debug)]
pub struct YamlReader<'a> {
    file: &'a Path,
    source: &'a str,
    errors: RefCell<Vec<YamlError>>,
    omitted_error_count: Cell<usize>,
    /// Misspelled keys, with the position of their map. They are not also reported as missing.
    misspelled: RefCell<BTreeSet<(SourcePosition, &'static str)>>,
    /// Every kind of map that was read, with its allowed keys and the keys that the file had.
    #[cfg(feature = "seen-keys")]
    pub allowed_and_present_keys: RefCell<SeenKeys>,
}

#[cfg(feature = "seen-keys")]
type SeenKeys = std::collections::BTreeMap<&'static str, [std::collections::BTreeSet<String>; 2]>;

/// A map whose keys are all known.
#[derive(Clone, Copy, Debug)]
pub struct YamlMap<'n> {
    position: SourcePosition,
    entries: &'n [YamlEntry],
}

impl<'n> YamlMap<'n> {
    /// Returns the value of `key`; `None` if the key is missing or null.
    pub fn get(&self, key: &str) -> Option<&'n YamlNode> {
        let node = &self.entries.iter().find(|entry| entry.key == key)?.value;
        if matches!(node.value, YamlValue::Null) { None } else { Some(node) }
    }

    /// Returns the position of a key that has no value.
    pub fn empty_key(&self, key: &str) -> Option<SourcePosition> {
        self.entries.iter().find(|entry| entry.key == key && self.get(key).is_none()).map(|entry| entry.position)
    }
}

impl<'a> YamlReader<'a> {
    /// Starts to read a file with this text.
    pub fn new(file: &'a Path, source: &'a str) -> YamlReader<'a> {
        YamlReader {
            file,
            source,
            errors: RefCell::default(),
            omitted_error_count: Cell::default(),
            misspelled: RefCell::default(),
            #[cfg(feature = "seen-keys")]
            allowed_and_present_keys: RefCell::default(),
        }
    }

    /// The file's text.
    pub fn source_text(&self) -> &'a str {
        self.source
    }

    /// Adds an error at a position.
    pub fn report_error(&self, position: SourcePosition, message: String) {
        // Build the snippet only for errors that are kept, because it must search the text.
        if self.errors.borrow().len() < MAX_ERRORS {
            self.errors.borrow_mut().push(YamlError::at_position(self.file, self.source, position, message));
        } else {
            self.omitted_error_count.set(self.omitted_error_count.get() + 1);
        }
    }

    /// Adds an error at a position, without quoting the line, which contains a secret.
    pub fn report_secret(&self, position: SourcePosition, message: String) {
        self.report_error(position, message);
        let mut errors = self.errors.borrow_mut();
        errors.iter_mut().filter(|error| error.line == position.line).for_each(|error| error.snippet.clear());
    }

    /// Reports that `text` is not a valid value for `label`. `expected` describes the valid values: `an address`.
    pub(super) fn report_invalid_value(&self, position: SourcePosition, text: &str, label: &str, expected: &str) {
        let value = quote_value(text);
        self.report_error(
            position,
            format!("invalid value {value} for {}; expected {expected}", quote_if_yaml_key(label)),
        );
    }

    /// Adds a file-level error.
    pub fn report_file_error(&self, message: String) {
        self.errors.borrow_mut().push(YamlError::without_position(self.file, message));
    }

    /// Returns `value`, or all errors in file order.
    ///
    /// # Errors
    /// Every error that was kept. A parser that returns no value has reported at least one.
    pub fn into_result<T>(self, value: Option<T>) -> Result<T, YamlErrors> {
        let mut errors = self.errors.into_inner();
        if let Some(value) = value
            && errors.is_empty()
        {
            return Ok(value);
        }
        errors.sort_by_key(|error| (error.line, error.column));
        if self.omitted_error_count.get() > 0 {
            let text = format!("too many errors; {} more not shown", self.omitted_error_count.get());
            errors.push(YamlError::without_position(self.file, text));
        }
        if errors.is_empty() {
            errors.push(YamlError::without_position(self.file, "cannot parse the file".to_owned()));
        }
        Err(YamlErrors(errors))
    }

    /// Reads a map with only these keys. `label` names the map in messages: `a node`.
    pub fn read_map<'n>(&self, node: &'n YamlNode, label: &'static str, keys: &[&'static str]) -> Option<YamlMap<'n>> {
        let YamlValue::Map(entries) = &node.value else {
            self.report_error(
                node.position,
                format!("expected a map for {}; valid keys are {}", quote_if_yaml_key(label), keys.join(", ")),
            );
            return None;
        };
        for entry in entries.iter().filter(|entry| !keys.contains(&entry.key.as_str())) {
            let unknown = quote_key(&entry.key);
            let renamed = OTHER_KEY_NAMES.iter().find(|(name, key)| *name == entry.key && keys.contains(key));
            let similar = renamed.map(|(_, key)| *key).or_else(|| closest_match(&entry.key, keys.iter().copied()));
            let message = if let Some(key) = similar {
                self.misspelled.borrow_mut().insert((node.position, key));
                format!("unknown key {unknown}; did you mean `{key}`?")
            } else {
                format!("unknown key {unknown} in {}", quote_if_yaml_key(label))
            };
            self.report_error(entry.position, message);
        }
        #[cfg(feature = "seen-keys")]
        {
            let mut seen_keys = self.allowed_and_present_keys.borrow_mut();
            let [allowed, present] = seen_keys.entry(label).or_default();
            allowed.extend(keys.iter().map(|key| (*key).to_owned()));
            present.extend(entries.iter().map(|entry| entry.key.clone()));
        }
        Some(YamlMap { position: node.position, entries })
    }

    /// Reads a map with any keys. Unknown keys are not reported.
    pub fn read_map_entries<'n>(&self, node: &'n YamlNode, label: &str) -> Option<&'n [YamlEntry]> {
        let YamlValue::Map(entries) = &node.value else {
            self.report_error(node.position, format!("expected a map for {}", quote_if_yaml_key(label)));
            return None;
        };
        Some(entries)
    }

    /// Returns the value of a required key, or reports it as missing.
    pub fn required_value<'n>(&self, map: &YamlMap<'n>, key: &str) -> Option<&'n YamlNode> {
        let node = map.get(key);
        if node.is_none() && !self.misspelled.borrow().contains(&(map.position, key)) {
            let position =
                map.entries.iter().find(|entry| entry.key == key).map_or(map.position, |entry| entry.position);
            self.report_error(position, format!("missing required key `{key}`"));
        }
        node
    }

    pub fn read_list<'n>(&self, node: &'n YamlNode, label: &str) -> Option<&'n [YamlNode]> {
        let YamlValue::List(items) = &node.value else {
            self.report_error(node.position, format!("expected a list for {}", quote_if_yaml_key(label)));
            return None;
        };
        Some(items)
    }

    /// Reads a list with at most `max` items. A longer one is an error, and is not read.
    pub fn read_bounded_list<'n>(&self, node: &'n YamlNode, label: &str, max: usize) -> Option<&'n [YamlNode]> {
        let items = self.read_list(node, label)?;
        if !self.check_max_len(node, label, items.len(), max) {
            return None;
        }
        Some(items)
    }

    /// Returns whether `entries` is at most `max`, and reports an error otherwise.
    pub fn check_max_len(&self, node: &YamlNode, label: &str, entries: usize, max: usize) -> bool {
        if entries > max {
            self.report_error(
                node.position,
                format!("too many entries in {} ({entries}, maximum {max})", quote_if_yaml_key(label)),
            );
        }
        entries <= max
    }

    /// Reads an integer from 1 to `max`.
    pub fn read_positive_integer(&self, node: &YamlNode, label: &str, max: usize) -> Option<usize> {
        let expected = format!("a number from 1 to {max}");
        let number: usize = self.parse_scalar(node, label, &expected)?;
        if !(1..=max).contains(&number) {
            self.report_invalid_value(node.position, &number.to_string(), label, &expected);
            return None;
        }
        Some(number)
    }

    /// Reads non-empty text.
    pub fn read_text<'n>(&self, node: &'n YamlNode, label: &str) -> Option<&'n str> {
        match &node.value {
            YamlValue::Scalar(text) if !text.trim().is_empty() => Some(text),
            _ => {
                self.report_error(
                    node.position,
                    format!("expected a non-empty string for {}", quote_if_yaml_key(label)),
                );
                None
            }
        }
    }

    /// Parses text with `FromStr`. `expected` describes the expected format in messages: `an address`.
    pub fn parse_scalar<T: FromStr>(&self, node: &YamlNode, label: &str, expected: &str) -> Option<T> {
        let text = self.read_text(node, label)?;
        let parsed = text.parse().ok();
        if parsed.is_none() {
            self.report_invalid_value(node.position, text, label, expected);
        }
        parsed
    }

    /// Looks up a keyword with `find`. The error for an unknown keyword suggests one of `keywords`.
    pub fn look_up_keyword<'w, T>(
        &self,
        position: SourcePosition,
        text: &str,
        label: &str,
        find: impl FnOnce(&str) -> Option<T>,
        keywords: impl Iterator<Item = &'w str> + Clone,
    ) -> Option<T> {
        let found = find(text);
        if found.is_none() {
            let hint = unknown_value_hint(text, &keywords.collect::<Vec<_>>());
            self.report_error(position, format!("unknown {label} {}; {hint}", quote_value(text)));
        }
        found
    }

    /// Reads a name: 1 to 63 of `a-z`, `0-9`, `.` and `-`.
    pub fn read_name(&self, node: &YamlNode, label: &str) -> Option<String> {
        let text = self.read_text(node, label)?;
        let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '.' | '-');
        if text.len() > 63 || !text.chars().all(is_allowed) {
            self.report_invalid_value(node.position, text, label, "1 to 63 characters from a-z, 0-9, '.' and '-'");
            return None;
        }
        Some(text.to_owned())
    }

    /// Reports duplicate items, at the position of the later one.
    pub fn check_unique<T: Ord + Display>(&self, label: &str, items: impl IntoIterator<Item = (T, SourcePosition)>) {
        let mut seen = std::collections::BTreeMap::new();
        for (item, position) in items {
            match seen.get(&item) {
                Some(line) => {
                    self.report_error(position, format!("duplicate {label} {item} (first used on line {line})"))
                }
                None => {
                    seen.insert(item, position.line);
                }
            }
        }
    }
}

/// Formats a label for a message. A single word is a key and gets backticks; a phrase such as `a node` stays as it is.
pub fn quote_if_yaml_key(label: &str) -> String {
    if label.contains(' ') { label.to_owned() } else { format!("`{label}`") }
}

/// Escapes and truncates a key from the file for a message, and puts it in backticks.
pub(super) fn quote_key(key: &str) -> String {
    let key = &masked_start(key);
    match key.char_indices().nth(MAX_QUOTED_CHARS) {
        Some((offset, _)) => format!("`{}`…", key[..offset].escape_debug()),
        None => format!("`{}`", key.escape_debug()),
    }
}

/// Quotes and truncates text from the file for a message, and masks the secrets in it.
pub fn quote_value(text: &str) -> String {
    let text = &masked_start(text);
    match text.char_indices().nth(MAX_QUOTED_CHARS) {
        Some((offset, _)) => format!("{:?}…", &text[..offset]),
        None => format!("{text:?}"),
    }
}

fn masked_start(text: &str) -> String {
    if text.len() < MIN_SECRET_BYTES {
        return text.to_owned();
    }
    crate::masking::mask_line(&text[..text.floor_char_boundary(MAX_MASKED_BYTES)])
}
