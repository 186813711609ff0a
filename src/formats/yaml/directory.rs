//! The YAML files in a directory that the configuration names.

use std::path::{Path, PathBuf};

use super::{YamlError, YamlErrors};

const MAX_FILES: usize = 64;
/// The maximum size of each file.
pub const MAX_LISTED_FILE_BYTES: u64 = 256 * 1024;

/// Editors, git and Kubernetes keep their own files under such names.
pub fn is_hidden(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

pub fn is_yaml_file(path: &Path) -> bool {
    let yaml = path.extension().is_some_and(|ext| ext.eq_ignore_ascii_case("yaml") || ext.eq_ignore_ascii_case("yml"));
    yaml && !path.is_dir()
}

/// Returns the YAML files in a directory, sorted by name.
///
/// # Errors
/// The directory cannot be read, or has too many files.
pub fn list_files(dir: &Path, plural_noun: &str) -> Result<Vec<PathBuf>, YamlErrors> {
    let fail = |text: String| YamlErrors(vec![YamlError::without_position(dir, text)]);
    let unreadable = |error: std::io::Error| fail(format!("cannot read the directory: {error}"));
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        if is_hidden(&path) || !is_yaml_file(&path) {
            continue;
        }
        if files.len() == MAX_FILES {
            return Err(fail(format!("too many {plural_noun} (maximum {MAX_FILES})")));
        }
        files.push(path);
    }
    files.sort();
    Ok(files)
}
