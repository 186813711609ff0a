//! Turns fragments into sentences, and finds where sentences end.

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

/// Splits `text` at each `mark` that a space follows, except in commands, quotations and parentheses.
pub(super) fn split_at_mark(text: &str, mark: char) -> Vec<&str> {
    let (mut parts, mut start) = (Vec::new(), 0);
    let (mut in_command, mut in_quotation, mut open_parentheses) = (false, false, 0_usize);
    for (index, ch) in text.char_indices() {
        let next = index + ch.len_utf8();
        match ch {
            '`' => in_command = !in_command,
            _ if in_command => {}
            '"' => in_quotation = !in_quotation,
            _ if in_quotation => {}
            '(' => open_parentheses += 1,
            ')' => open_parentheses = open_parentheses.saturating_sub(1),
            _ if ch == mark && open_parentheses == 0 && text[next..].starts_with(' ') => {
                parts.push(&text[start..index]);
                start = next + 1;
            }
            _ => {}
        }
    }
    parts.push(&text[start..]);
    parts
}
