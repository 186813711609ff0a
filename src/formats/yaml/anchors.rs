//! Expands YAML aliases and merge keys (`<<`), within limits: a few lines of nested aliases can describe gigabytes.

use std::collections::{BTreeMap, BTreeSet};

use super::tree::{MAX_DEPTH, YamlEntry, YamlValue};

/// The approximate memory that all copies of anchored values in one file may take.
const MAX_COPIED_BYTES: usize = 32 * 1024 * 1024;

/// The anchored values of one document.
#[derive(Default)]
pub(super) struct AnchorTable {
    values: BTreeMap<usize, (YamlValue, ValueSize)>,
    copied_bytes: usize,
}

#[derive(Clone, Copy)]
struct ValueSize {
    bytes: usize,
    depth: usize,
}

impl AnchorTable {
    /// Stores a complete value, unless that exceeds the limit.
    pub(super) fn define(&mut self, id: usize, value: &YamlValue) {
        let size = measure(value);
        self.copied_bytes += size.bytes;
        if self.copied_bytes <= MAX_COPIED_BYTES {
            self.values.insert(id, (value.clone(), size));
        }
    }

    /// Returns a copy for an alias inside `depth` collections. `None` if the alias is inside its own anchor, or if the
    /// copy exceeds a limit.
    pub(super) fn expand(&mut self, id: usize, depth: usize) -> Option<YamlValue> {
        let (value, size) = self.values.get(&id)?;
        self.copied_bytes += size.bytes;
        if self.copied_bytes > MAX_COPIED_BYTES || depth + size.depth > MAX_DEPTH {
            return None;
        }
        Some(value.clone())
    }
}

fn measure(value: &YamlValue) -> ValueSize {
    let mut total = ValueSize { bytes: size_of::<YamlEntry>(), depth: 0 };
    let mut add_child = |key: &str, child: &YamlValue| {
        let size = measure(child);
        total.bytes += key.len() + size.bytes;
        total.depth = total.depth.max(size.depth + 1);
    };
    match value {
        YamlValue::Null => {}
        YamlValue::Scalar(text) => total.bytes += text.len(),
        YamlValue::List(items) => items.iter().for_each(|item| add_child("", &item.value)),
        YamlValue::Map(entries) => entries.iter().for_each(|entry| add_child(&entry.key, &entry.value.value)),
    }
    total
}

/// Returns a map's entries with unique keys. The last duplicate wins, and `<<` supplies only the keys that are missing.
pub(super) fn resolve_merge_keys(entries: Vec<YamlEntry>) -> Vec<YamlEntry> {
    let (merges, mut entries): (Vec<_>, Vec<_>) = entries.into_iter().partition(|entry| entry.key == "<<");
    let mut keys = BTreeSet::new();
    entries.reverse();
    entries.retain(|entry| keys.insert(entry.key.clone()));
    entries.reverse();
    for merge in merges {
        let sources = match merge.value.value {
            YamlValue::List(items) => items.into_iter().map(|item| item.value).collect(),
            value => vec![value],
        };
        for source in sources {
            if let YamlValue::Map(inherited) = source {
                entries.extend(inherited.into_iter().filter(|entry| keys.insert(entry.key.clone())));
            }
        }
    }
    entries
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use crate::yaml::{YamlNode, YamlReader, parse_lenient_yaml};

    fn parse(source: &str) -> Result<YamlNode, String> {
        let reader = YamlReader::new(Path::new("config"), source);
        let root = parse_lenient_yaml(&reader);
        reader.into_result(root).map_err(|errors| errors.0[0].message.clone())
    }

    #[test]
    fn expands_aliases_and_merge_keys() {
        let source = "a: &a { x: &one !!str 1, y: 2 }\nb: { y: 3, y: 4, <<: [*a, { x: 5, z: *one }] }\n---\n]\n";
        let root = parse(source).unwrap();
        let merged = root.get("b").unwrap();
        assert_eq!(["x", "y", "z", "<<"].map(|key| merged.get_str(key)), [Some("1"), Some("4"), Some("1"), None]);
        assert!(parse("# nothing\n").unwrap().get("a").is_none());
    }

    #[test]
    fn rejects_recursive_large_and_deep_aliases() {
        let chain = |copies: usize| {
            let level = |depth: usize| {
                format!("a{depth}: &a{depth} [{}]\n", vec![format!("*a{}", depth - 1); copies].join(", "))
            };
            format!("a0: &a0 {}\n{}", "x".repeat(10_000), String::from_iter((1..30).map(level)))
        };
        for source in ["a: &a [*a]", &chain(10), &chain(1)] {
            assert_eq!(parse(source).unwrap_err(), "the YAML alias is recursive or too large");
        }
    }
}
