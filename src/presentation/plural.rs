//! Counts with their nouns.

use std::fmt::Display;

/// Formats a count with a noun that has a regular plural: `1 node`, `3 nodes`.
pub fn pluralize<N: Display + PartialEq + From<u8>>(count: N, noun: &str) -> String {
    if count == N::from(1) { format!("1 {noun}") } else { format!("{count} {noun}s") }
}
