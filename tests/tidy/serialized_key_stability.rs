//! Pins the keys that defib stores or publishes: in JSON output, the journal, logs and recordings.
//!
//! `stored_keys.txt` has one line for each type, with its keys and without its Rust name. `UPDATE_REFERENCE=1` adds
//! keys to the file, and never removes one.

use std::collections::BTreeSet;

use syn::{Attribute, Fields, Item, Meta};

use super::{read_file, read_rust_sources, repo_root, rewrite_if_requested};

const PINNED_KEYS_FILE: &str = "tests/tidy/stored_keys.txt";

/// The keys of one struct, of one enum, or of the fields of one variant.
type KeySet = BTreeSet<String>;

/// Returns the comma-separated arguments of all attributes with this name.
fn attribute_arguments(attributes: &[Attribute], name: &str) -> Vec<String> {
    let mut arguments = Vec::new();
    for attribute in attributes {
        if let Meta::List(list) = &attribute.meta
            && list.path.is_ident(name)
        {
            arguments.extend(list.tokens.to_string().split(',').map(|argument| argument.trim().to_owned()));
        }
    }
    arguments
}

fn is_serialized(attributes: &[Attribute]) -> bool {
    attribute_arguments(attributes, "derive").iter().any(|name| name.ends_with("Serialize"))
}

/// Returns the value of `#[serde(name = "value")]`.
fn serde_value(attributes: &[Attribute], name: &str) -> Option<String> {
    let prefix = format!("{name} = \"");
    attribute_arguments(attributes, "serde").iter().find_map(|text| Some(text.strip_prefix(&prefix)?.replace('"', "")))
}

/// Returns the key of a field or variant, or `None` if it has none.
fn serde_key(name: &syn::Ident, attributes: &[Attribute], container: &[Attribute]) -> Option<String> {
    if attribute_arguments(attributes, "serde")
        .iter()
        .any(|flag| ["skip", "flatten", "untagged"].contains(&flag.as_str()))
    {
        return None;
    }
    if let Some(key) = serde_value(attributes, "rename") {
        return Some(key);
    }
    let name = name.to_string();
    let mut snake_case = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !snake_case.is_empty() {
            snake_case.push('_');
        }
        snake_case.push(letter.to_ascii_lowercase());
    }
    Some(match serde_value(container, "rename_all").as_deref() {
        None => name,
        Some("kebab-case") => snake_case.replace('_', "-"),
        Some("snake_case") => snake_case,
        Some("lowercase") => name.to_lowercase(),
        Some(rule) => format!("{rule}({name})"),
    })
}

fn field_keys(fields: &Fields, container: &[Attribute]) -> KeySet {
    fields.iter().filter_map(|field| serde_key(field.ident.as_ref()?, &field.attrs, container)).collect()
}

/// Returns the keys of each type in a `fields!` or `variants!` invocation. These macros define the recording format.
fn keys_in_recording_macro(invocation: &syn::Macro) -> Vec<KeySet> {
    let mut key_sets = Vec::new();
    for token in invocation.tokens.clone() {
        key_sets.push(token.to_string().split('"').skip(1).step_by(2).map(str::to_owned).collect());
    }
    key_sets
}

fn key_sets(source: &str) -> Result<Vec<KeySet>, syn::Error> {
    let mut key_sets = Vec::new();
    for item in syn::parse_file(source)?.items {
        match item {
            Item::Struct(item) if is_serialized(&item.attrs) => key_sets.push(field_keys(&item.fields, &item.attrs)),
            Item::Enum(item) if is_serialized(&item.attrs) => {
                let mut tags: KeySet =
                    ["tag", "content"].iter().filter_map(|name| serde_value(&item.attrs, name)).collect();
                for variant in &item.variants {
                    tags.extend(serde_key(&variant.ident, &variant.attrs, &item.attrs));
                    key_sets.push(field_keys(&variant.fields, &variant.attrs));
                }
                key_sets.push(tags);
            }
            Item::Macro(item) if item.mac.path.is_ident("fields") || item.mac.path.is_ident("variants") => {
                key_sets.extend(keys_in_recording_macro(&item.mac));
            }
            _ => {}
        }
    }
    key_sets.retain(|keys| !keys.is_empty());
    Ok(key_sets)
}

fn to_line(keys: &KeySet) -> String {
    keys.iter().map(String::as_str).collect::<Vec<_>>().join(" ")
}

/// Returns the pinned lines whose keys no type has any longer.
fn pinned_lines_with_missing_keys<'a>(pinned: &'a str, current: &[KeySet]) -> Vec<&'a str> {
    let is_present = |line: &str| current.iter().any(|keys| line.split(' ').all(|key| keys.contains(key)));
    pinned.lines().filter(|line| !is_present(line)).collect()
}

#[test]
fn stored_and_published_keys_are_unchanged() -> Result<(), String> {
    let mut current = Vec::new();
    for source in read_rust_sources()?.iter().filter(|source| source.path.starts_with("src/")) {
        current.extend(key_sets(&source.text).map_err(|error| format!("{}: {error}", source.path))?);
    }
    let file = repo_root().join(PINNED_KEYS_FILE);
    assert_eq!(
        pinned_lines_with_missing_keys(&read_file(&file)?, &current),
        Vec::<&str>::new(),
        "a key in these lines of {PINNED_KEYS_FILE} changed"
    );
    let mut lines: Vec<String> = current.iter().map(to_line).collect();
    lines.sort();
    let expected = lines.join("\n") + "\n";
    rewrite_if_requested(&file, &expected)?;
    assert!(
        read_file(&file)? == expected,
        "{PINNED_KEYS_FILE} lacks new keys: UPDATE_REFERENCE=1 cargo test --test tidy"
    );
    Ok(())
}

#[test]
fn a_changed_key_is_detected() {
    for (source, is_lost) in [
        ("#[derive(Serialize)] struct A { at: u8, said: u8, added: u8 }", false),
        ("#[derive(Serialize)] struct A { at: u8, message: u8 }", true),
        ("#[derive(Serialize)] struct B { at: u8, #[serde(rename = \"said\")] message: u8 }", false),
        ("#[derive(Serialize)] #[serde(rename_all = \"kebab-case\")] enum A { At, Said }", false),
        ("#[derive(Serialize)] enum A { At, Said }", true),
        ("fields! { A { at: \"at\", message: \"said\" } }", false),
        ("fields! { A { at: \"at\", message: \"message\" } }", true),
    ] {
        assert_eq!(
            !pinned_lines_with_missing_keys("at said", &key_sets(source).unwrap()).is_empty(),
            is_lost,
            "{source}"
        );
    }
}
