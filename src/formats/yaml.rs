//! Parses manually written YAML files. All errors are reported at once, each at its position.
//!
//! A file becomes a small tree in which every key and value has its line and column ([`parse_yaml`]). A [`YamlReader`]
//! reads the tree, and collects [`YamlError`]s instead of stopping at the first. Nothing here panics on any input.
//! Anchors, aliases, tags and multiple documents are deliberately unsupported: these files do not need them, and they
//! make a file hard to read. Only [`parse_lenient_yaml`] accepts them, for the files of other tools.

mod anchors;
mod directory;
mod durations_and_rate_limits;
mod error;
mod reader;
mod suggest;
mod tree;
mod values_parsed_as_comments;

use std::path::Path;

pub use directory::{MAX_LISTED_FILE_BYTES, is_hidden, is_yaml_file, list_files};
pub use durations_and_rate_limits::{CONFIG_NAME_PATTERN, DURATION_PATTERN, RATE_LIMIT_PATTERN};
pub use error::{YamlError, YamlErrors};
pub use reader::{YamlMap, YamlReader, quote_if_yaml_key, quote_value};
pub use suggest::{did_you_mean, suggest_or_list_candidates, unknown_value_hint};
pub use tree::{SourcePosition, YamlEntry, YamlNode, YamlValue, parse_lenient_yaml, parse_yaml};
pub use values_parsed_as_comments::value_parsed_as_comment_warnings;

/// Reads a whole file as text, at most `max_bytes` bytes.
///
/// # Errors
/// One error: the file cannot be opened or read, is too long, or is neither UTF-8 nor UTF-16 (with the position of the
/// first invalid byte).
pub fn read_text_file(file: &Path, max_bytes: u64) -> Result<String, YamlErrors> {
    let fail = |text: String| YamlErrors(vec![YamlError::without_position(file, text)]);
    let bytes = defib_system::input_file::read_with_size_limit(file, max_bytes)
        .map_err(|error| fail(format!("cannot read the file: {error}")))?;
    if bytes.len() as u64 > max_bytes {
        return Err(fail(format!("the file is larger than {} KiB", max_bytes / 1024)));
    }
    defib_system::input_file::decode_utf8_or_utf16(&bytes).map_err(|valid_prefix| {
        let line = valid_prefix.rsplit('\n').next().unwrap_or_default();
        let position =
            SourcePosition { line: valid_prefix.matches('\n').count() + 1, column: line.chars().count() + 1 };
        YamlErrors(vec![YamlError::at_position(file, &valid_prefix, position, "invalid UTF-8".to_owned())])
    })
}
