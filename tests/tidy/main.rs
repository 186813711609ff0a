//! Repository lints: architecture rules, scenario coverage, and generated documentation.
//!
//! Each module describes its checks. Every rule is also tested against a violation, to show that it can fail.
//!
//! A *scenario* is a text file in `tests/scenarios` with inputs to the engine and the output expected from it.

mod architecture;
mod architecture_tests;
mod causal_map_page;
mod code_style;
mod config_keys;
mod doc_claims;
mod doc_links;
mod line_and_function_length;
mod markdown_wrap;
mod openapi;
mod prometheus_alert_rules;
mod reference_pages;
mod rust_tokenizer;
mod scenario_coverage;
mod serialized_key_stability;
mod setup_script;

use std::path::{Path, PathBuf};

use architecture::SourceFile;
use defib_config::playbook::{BUILTIN_PLAYBOOKS, load_playbooks};
use defib_engine::diagnosis;
use defib_engine::playbook::Playbook;
use defib_engine::safety::playbook_test_evidence::PlaybookTestEvidence;

const SAFETY_DESIGN_DOC: &str = "docs/development/safety-design.md";

#[test]
fn every_engine_output_has_a_scenario() -> Result<(), String> {
    let scenarios = read_scenarios()?;
    let missing = scenario_coverage::uncovered_outputs(&scenarios)?;
    assert!(missing.is_empty(), "no scenario shows\n{}", missing.join("\n"));
    let required = scenario_coverage::required_outputs()?;
    assert!(
        required.len() > 2 * (diagnosis::ALL_RULES.len() + BUILTIN_PLAYBOOKS.len()),
        "only {} outputs are required",
        required.len()
    );
    assert_eq!(
        scenario_coverage::uncovered_outputs("")?.len(),
        required.len(),
        "without scenarios, no output is covered"
    );
    // Input lines do not count as coverage.
    let input_only = scenarios.lines().filter(|line| line.starts_with("> ")).collect::<Vec<_>>().join("\n");
    assert_eq!(scenario_coverage::uncovered_outputs(&input_only)?.len(), required.len(), "input lines cover no output");
    Ok(())
}

#[test]
fn reference_docs_are_up_to_date() -> Result<(), String> {
    let dir = repo_root().join("docs/reference");
    let pages = reference_pages::generate_pages()?;
    let rules = prometheus_alert_rules::generate_alert_rules(&read_file(
        &repo_root().join(prometheus_alert_rules::ALERT_RULES_FILE),
    )?)?;
    let config_page = config_keys::regenerate_key_tables(&read_file(&repo_root().join(config_keys::CONFIG_DOC_PATH))?)?;
    let generated = pages.iter().map(|(name, page)| (dir.join(name), page));
    for (file, page) in generated.chain([
        (repo_root().join(prometheus_alert_rules::ALERT_RULES_FILE), &rules),
        (repo_root().join(config_keys::CONFIG_DOC_PATH), &config_page),
    ]) {
        rewrite_if_requested(&file, page)?;
        let written = read_file(&file)?;
        let first_difference = written.lines().zip(page.lines()).position(|(written, page)| written != page);
        assert!(written == *page, "{} differs near line {}", file.display(), first_difference.unwrap_or_default() + 1);
    }
    assert_eq!(
        find_files_by_extension(dir, "md")?.len(),
        pages.len(),
        "docs/reference must contain only generated pages"
    );
    Ok(())
}

#[test]
fn lab_tested_playbooks_name_existing_tests() -> Result<(), String> {
    let e2e_source = read_file(&repo_root().join("tests/e2e/main.rs"))?;
    let builtin_playbooks = load_builtin_playbooks()?;
    let lab_test_names: Vec<&str> = builtin_playbooks
        .iter()
        .filter_map(|playbook| match playbook.test_evidence {
            PlaybookTestEvidence::LabTested { test_name, .. } => Some(test_name),
            _ => None,
        })
        .collect();
    assert!(!lab_test_names.is_empty(), "no built-in playbook is lab-tested");
    let missing: Vec<&&str> =
        lab_test_names.iter().filter(|test_name| !e2e_source.contains(&format!("(\"{test_name}\","))).collect();
    assert!(missing.is_empty(), "tests/e2e/main.rs has no {missing:?}");
    Ok(())
}

#[test]
fn every_safety_claim_links_to_an_existing_test() -> Result<(), String> {
    let page = read_file(&repo_root().join(SAFETY_DESIGN_DOC))?;
    let claims = page.split("\n### ").skip(1).map(|claim| claim.split("\n## ").next().unwrap_or_default());
    let claims: Vec<&str> = claims.collect();
    assert!(claims.len() >= 9, "only {} claims were found", claims.len());
    let problems: Vec<String> = claims.iter().flat_map(|claim| claim_link_problems(claim)).collect();
    assert!(problems.is_empty(), "{SAFETY_DESIGN_DOC}:\n{}", problems.join("\n"));
    for bad in [
        "1. Bold",
        "1. Gone\n[x](../../tests/gone.txt)",
        "1. Renamed\n[`no_such_test_name`](../../tests/crash/main.rs)",
    ] {
        assert_eq!(claim_link_problems(bad).len(), 1, "{bad:?} is accepted");
    }
    Ok(())
}

/// Returns the problems with a claim's links: no link, a missing file, or a name in backticks that the file lacks.
fn claim_link_problems(claim: &str) -> Vec<String> {
    let title = claim.lines().next().unwrap_or_default();
    let links: Vec<(&str, &str)> = claim
        .split("](../../")
        .zip(claim.split("](../../").skip(1))
        .map(|(before, after)| {
            let name = before.rsplit('[').next().unwrap_or_default();
            (name, after.split(')').next().unwrap_or_default())
        })
        .collect();
    if links.is_empty() {
        return vec![format!("{title}: links to no test")];
    }
    let check_link = |(name, path): &(&str, &str)| match read_file(&repo_root().join(path)) {
        Err(error) => Some(format!("{title}: {error}")),
        Ok(text) => {
            let code = name.strip_prefix('`').and_then(|name| name.strip_suffix('`'));
            let absent = code.is_some_and(|code| !text.contains(code));
            absent.then(|| format!("{title}: {path} has no {name}"))
        }
    };
    links.iter().filter_map(check_link).collect()
}

fn repo_root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn read_file(file: &Path) -> Result<String, String> {
    std::fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()))
}

/// Overwrites a generated file if `UPDATE_REFERENCE=1` is set.
fn rewrite_if_requested(file: &Path, text: &str) -> Result<(), String> {
    if std::env::var_os("UPDATE_REFERENCE").is_some_and(|value| value == "1") {
        assert!(std::env::var_os("CI").is_none(), "the reference is not rewritten in CI");
        std::fs::write(file, text).map_err(|error| format!("{}: {error}", file.display()))?;
    }
    Ok(())
}

/// Returns every file below a directory with this extension, sorted.
fn find_files_by_extension(dir: PathBuf, extension: &str) -> Result<Vec<PathBuf>, String> {
    let mut files = Vec::new();
    let mut pending = vec![dir];
    while let Some(dir) = pending.pop() {
        let entries = std::fs::read_dir(&dir).map_err(|error| format!("{}: {error}", dir.display()))?;
        let (subdirs, dir_files): (Vec<_>, Vec<_>) =
            entries.flatten().map(|entry| entry.path()).partition(|path| path.is_dir());
        pending.extend(subdirs);
        files.extend(dir_files.into_iter().filter(|path| path.extension().is_some_and(|actual| actual == extension)));
    }
    files.sort();
    Ok(files)
}

/// Returns all scenarios, concatenated.
fn read_scenarios() -> Result<String, String> {
    let files = |dir| find_files_by_extension(repo_root().join(dir), "txt");
    [files("tests/scenarios")?, files("tests/cases/samples")?].concat().iter().map(|path| read_file(path)).collect()
}

/// Every Rust file of the workspace.
fn read_rust_sources() -> Result<Vec<SourceFile>, String> {
    let mut paths = find_files_by_extension(repo_root().join("src"), "rs")?;
    paths.extend(find_files_by_extension(repo_root().join("tests"), "rs")?);
    let source = |path: &PathBuf| {
        let relative = path.strip_prefix(repo_root()).unwrap_or(path).to_string_lossy().into_owned();
        Ok(SourceFile { path: relative, text: read_file(path)? })
    };
    paths.iter().map(source).collect()
}

fn load_builtin_playbooks() -> Result<Vec<Playbook>, String> {
    load_playbooks(BUILTIN_PLAYBOOKS, None).map_err(|problems| problems.to_string())
}
