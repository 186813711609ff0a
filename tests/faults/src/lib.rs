//! Reads the library of real faults in this directory, and grades defib's answers to them.
//!
//! Nothing here needs a lab: `tests/e2e/fault_library.rs` plays the faults. The files are read at run time, so a new
//! fault needs no rebuild. `README.md` describes their format.

mod answer;
mod fault;
mod fault_file;
mod known_failures;
mod outcome;
mod screen;

use std::path::{Path, PathBuf};

pub use answer::Answer;
use defib_formats::yaml::{YamlError, YamlErrors, read_text_file};
pub use fault::{Fault, Host, LabKind, Script};
use known_failures::KnownFailures;
pub use outcome::{Aspect, Grade, Outcome, ResultTable};
pub use screen::Screen;

const MAX_FILE_BYTES: u64 = 64 * 1024;

pub struct Library {
    /// Sorted by name.
    faults: Vec<Fault>,
    known_failures: KnownFailures,
}

impl Library {
    /// Reads every fault and `open.txt`.
    ///
    /// # Errors
    /// The errors of the first invalid file, each with its position.
    pub fn load() -> Result<Library, YamlErrors> {
        let mut faults = Vec::new();
        for lab in LabKind::ALL {
            for file in fault_files(&directory().join(lab.name()))? {
                faults.push(fault_file::parse(lab, &file, &read_text_file(&file, MAX_FILE_BYTES)?)?);
            }
        }
        let file = directory().join("open.txt");
        let is_fault = |name: &str| faults.iter().any(|fault| fault.name == name);
        let known_failures = KnownFailures::parse(&file, &read_text_file(&file, MAX_FILE_BYTES)?, is_fault)?;
        Ok(Library { faults, known_failures })
    }

    /// Returns the faults whose name contains one of the words in `filter`, or all if it has none.
    ///
    /// # Errors
    /// A word that selects no fault.
    pub fn select<'a>(&self, filter: &'a str) -> Result<Vec<&Fault>, &'a str> {
        let words = Vec::from_iter(filter.split([' ', ',']).filter(|word| !word.is_empty()));
        if let Some(unknown) = words.iter().find(|word| !self.faults.iter().any(|fault| fault.name.contains(*word))) {
            return Err(unknown);
        }
        let is_selected = |fault: &&Fault| words.is_empty() || words.iter().any(|word| fault.name.contains(word));
        Ok(self.faults.iter().filter(is_selected).collect())
    }

    pub fn table<'a>(&'a self, outcomes: &'a [Outcome]) -> ResultTable<'a> {
        ResultTable { outcomes, known_failures: &self.known_failures }
    }
}

fn directory() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Returns every file but the shell functions, so that a fault with a wrong extension is not left out silently.
fn fault_files(dir: &Path) -> Result<Vec<PathBuf>, YamlErrors> {
    let paths = std::fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<PathBuf> =
        paths.map_err(|error| YamlErrors(vec![YamlError::without_position(dir, error.to_string())]))?;
    let is_hidden = |path: &Path| path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
    paths.retain(|path| !path.ends_with(fault::FUNCTIONS_FILE) && !is_hidden(path));
    paths.sort();
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_is_valid_and_a_filter_selects_by_name() {
        let library = Library::load().unwrap_or_else(|errors| panic!("{errors}"));
        let names = |filter| Vec::from_iter(library.select(filter).unwrap().iter().map(|fault| fault.name.as_str()));
        assert_eq!(names("kubeadm/ kube-vip/ talos/"), names(""));
        assert_eq!(names("talos/vip-, vrrp"), ["kubeadm/vrrp-blocked", "talos/vip-not-configured"]);
        assert_eq!(library.select("vrrp vrpr").err(), Some("vrpr"));
    }
}
