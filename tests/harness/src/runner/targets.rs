//! Chooses the Cargo targets that a filter needs, before any of them is built.
//!
//! If the filter's first word is a suite's name, it needs only that suite. Otherwise it needs the suites whose sources
//! declare every word of it, or all suites if none does.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::RunnerError;
use crate::suite::{SuiteTier, suite_name, tier_and_scheduling};

/// The output of `cargo metadata --no-deps`.
#[derive(Deserialize)]
pub(crate) struct Workspace {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    dependencies: Vec<IgnoredAny>,
    targets: Vec<Target>,
}

#[derive(Deserialize)]
struct Target {
    name: String,
    kind: [String; 1],
    src_path: PathBuf,
    /// Whether `cargo test` builds it.
    test: bool,
}

/// Returns the arguments with which `cargo test` builds the suites that may have a test that matches `filter`.
pub(crate) fn cargo_arguments(workspace: &Workspace, tier: SuiteTier, filter: &str) -> Result<String, RunnerError> {
    let suites =
        workspace.packages.iter().flat_map(|package| package.targets.iter().map(move |target| (package, target)));
    let suites = suites.filter(|(_, target)| target.test && tier_and_scheduling(&suite_name(&target.name)).0 == tier);
    let first_word = filter.split(' ').next().unwrap_or_default();
    let mut needed = Vec::from_iter(suites.clone().filter(|(_, target)| suite_name(&target.name) == first_word));
    if needed.is_empty() {
        for (package, target) in suites {
            if declares_every_word(target, filter)? {
                needed.push((package, target));
            }
        }
    }
    // With `--package`, Cargo chooses other features and compiles most dependencies again. So the libraries' unit tests
    // are built together, unless there is no dependency.
    if let [(package, target)] = needed[..]
        && target.kind == ["lib"]
        && package.dependencies.is_empty()
    {
        return Ok(format!("--package={} --lib", package.name));
    }
    let flags = needed.iter().map(|(_, Target { name, kind: [kind], .. })| match kind.as_str() {
        "lib" => " --lib".to_owned(),
        _ => format!(" --{kind}={name}"),
    });
    Ok(format!("--workspace{}", String::from_iter(BTreeSet::from_iter(flags))))
}

fn declares_every_word(target: &Target, filter: &str) -> Result<bool, RunnerError> {
    let is_module_root = ["lib.rs", "main.rs"].iter().any(|name| target.src_path.ends_with(name));
    let root = target.src_path.parent().filter(|_| is_module_root).unwrap_or(&target.src_path);
    let mut sources = String::new();
    read_rust_sources(root, &mut sources)?;
    // libtest names a test after its modules and its function. With libtest-mimic, a name can come from any string.
    let has_computed_names = sources.contains("use libtest_mimic");
    let is_declaration = |line: &&str| has_computed_names || line.contains("fn ") || line.contains("mod ");
    let suite = suite_name(&target.name);
    let is_declared =
        |word: &str| suite.contains(word) || sources.lines().filter(is_declaration).any(|line| line.contains(word));
    Ok(filter.split([' ', ':']).all(is_declared))
}

fn read_rust_sources(path: &Path, sources: &mut String) -> Result<(), RunnerError> {
    if path.is_dir() {
        for entry in std::fs::read_dir(path).map_err(RunnerError::wrap_io_error(path))? {
            read_rust_sources(&entry.map_err(RunnerError::wrap_io_error(path))?.path(), sources)?;
        }
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        *sources += &std::fs::read_to_string(path).map_err(RunnerError::wrap_io_error(path))?;
    }
    Ok(())
}
