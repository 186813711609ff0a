//! Parses manually written YAML files. All errors are reported at once, each at its position.
//!
//! A file becomes a small tree in which every key and value has its line and column ([`parse`]). A [`YamlReader`] reads
//! the tree, and collects [`YamlError`]s instead of stopping at the first. Nothing here panics on any input. Anchors,
//! aliases, tags and multiple documents are deliberately unsupported: these files do not need them, and they make a
//! file hard to read.

mod comments;
mod error;
mod quantities;
mod reader;
mod suggest;
mod tree;

use std::path::Path;

pub use comments::commented_value_warnings;
pub use error::{YamlError, YamlErrors};
pub use quantities::{DURATION_PATTERN, LIMIT_PATTERN, NAME_PATTERN};
pub use reader::{YamlMap, YamlReader, quote_value};
pub use suggest::{did_you_mean, suggest_or_list, unknown_value_message};
pub use tree::{SourcePosition, YamlEntry, YamlNode, YamlValue, parse};

/// Reads a whole file as text, at most `max_bytes` bytes.
///
/// # Errors
/// One error: the file cannot be opened or read, is too long, or is neither UTF-8 nor UTF-16 (with the position of the
/// first invalid byte).
pub fn read_text(file: &Path, max_bytes: u64) -> Result<String, YamlErrors> {
    let fail = |text: String| YamlErrors(vec![YamlError::for_file(file, text)]);
    let bytes = defib_system::file::read_limited(file, max_bytes)
        .map_err(|error| fail(format!("cannot read the file: {error}")))?;
    if bytes.len() as u64 > max_bytes {
        return Err(fail(format!("the file is larger than {} KiB", max_bytes / 1024)));
    }
    defib_system::file::decode_text(&bytes).map_err(|valid_prefix| {
        let line = valid_prefix.rsplit('\n').next().unwrap_or_default();
        let position =
            SourcePosition { line: valid_prefix.matches('\n').count() + 1, column: line.chars().count() + 1 };
        YamlErrors(vec![YamlError::at(file, &valid_prefix, position, "invalid UTF-8".to_owned())])
    })
}
