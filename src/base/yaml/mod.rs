//! Reads the files that people write. Every mistake is found at once and shown at its place.
//!
//! A file becomes a small tree in which every key and value knows its line and column ([`parse`]). A [`Walk`] reads the
//! tree, and collects [`Problem`]s instead of stopping at the first. Nothing here panics, whatever the bytes. Left out
//! on purpose: anchors, aliases, tags and several documents in one file. These files do not need them, and they make a
//! file hard to read.

mod comments;
mod figures;
mod problem;
mod suggest;
mod tree;
mod walk;

pub use comments::values_in_comments;
pub use figures::{DURATION, LIMIT, NAME};
pub use problem::{Problem, Problems};
pub use suggest::{choice, not_one_of, suggestion};
pub use tree::{Entry, Node, Place, Value, parse};
pub use walk::quoted;
pub use walk::{Map, Walk};

use std::path::Path;

/// Reads a whole file as text, at most `bytes_max` bytes.
///
/// # Errors
/// One problem: the file cannot be opened or read, is too long, or is neither UTF-8 nor UTF-16 (with the place of
/// the first wrong byte).
pub fn text(file: &Path, bytes_max: u64) -> Result<String, Problems> {
    let fail = |text: String| Problems(vec![Problem::whole(file, text)]);
    let bytes = crate::file::read(file, bytes_max).map_err(|error| fail(format!("cannot be read: {error}")))?;
    if bytes.len() as u64 > bytes_max {
        return Err(fail(format!("is larger than {} KiB", bytes_max / 1024)));
    }
    crate::file::decoded(&bytes).map_err(|sound| {
        let line = sound.rsplit('\n').next().unwrap_or_default();
        let place = Place { line: sound.matches('\n').count() + 1, column: line.chars().count() + 1 };
        Problems(vec![Problem::at(file, &sound, place, "this is not UTF-8 text".to_owned())])
    })
}
