//! Helpers for user-facing text.

/// Formats a count with a noun that has a regular plural: `1 node`, `3 nodes`.
pub(crate) fn pluralize(count: usize, noun: &str) -> String {
    if count == 1 { format!("1 {noun}") } else { format!("{count} {noun}s") }
}
