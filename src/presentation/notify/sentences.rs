//! Turns fragments into sentences.

/// Capitalizes the first letter of a sentence, unless it starts with a product name.
pub(crate) fn capitalize(text: &str) -> String {
    // Node names stay lowercase too. Most contain a digit or a hyphen.
    let first = text.split(' ').next().unwrap_or_default();
    let is_name = first.contains(|ch: char| ch.is_ascii_digit() || ch == '-' || ch == '.');
    if is_name || ["defib", "etcd"].iter().any(|name| text.starts_with(name)) {
        return text.to_owned();
    }
    let mut chars = text.chars();
    let Some(initial) = chars.next() else { return String::new() };
    initial.to_uppercase().chain(chars).collect()
}

/// Capitalizes a fragment and ends it with a period.
pub(crate) fn to_sentence(fragment: &str) -> String {
    format!("{}.", capitalize(fragment.trim_end_matches('.')))
}
