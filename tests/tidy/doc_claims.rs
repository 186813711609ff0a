//! Checks the documentation's statements about the repository.

use std::collections::BTreeSet;
use std::path::PathBuf;

use defib_engine::safety::playbook_test_evidence::PlaybookTestEvidence;

/// Returns the paths that a page names in backticks: `src/…`, `tests/…`, `docs/…`, `deploy/…`, `playbooks/…`. Skips
/// paths with a placeholder or a glob.
fn mentioned_paths(page: &str) -> impl Iterator<Item = &str> {
    let prefixes = ["src/", "tests/", "docs/", "deploy/", "playbooks/"];
    let is_plain_path =
        |text: &&str| text.chars().all(|letter| letter.is_ascii_alphanumeric() || "./_-".contains(letter));
    page.split('`')
        .skip(1)
        .step_by(2)
        .filter(move |text| prefixes.iter().any(|prefix| text.starts_with(prefix)))
        .filter(is_plain_path)
}

#[test]
fn every_path_in_the_docs_exists() -> Result<(), String> {
    let root = super::repo_root();
    let mut pages: Vec<PathBuf> = super::find_files_by_extension(root.join("docs"), "md")?;
    pages.extend(["README.md", "CONTRIBUTING.md", "SECURITY.md"].map(|name| root.join(name)));
    let mut found = 0;
    let mut missing = Vec::new();
    for page in pages {
        let text = super::read_file(&page)?;
        for path in mentioned_paths(&text) {
            found += 1;
            if !root.join(path).exists() {
                missing.push(format!("{}: {path}", page.display()));
            }
        }
    }
    assert!(found > 50, "only {found} paths were found");
    assert!(missing.is_empty(), "these paths do not exist:\n{}", missing.join("\n"));
    assert_eq!(mentioned_paths("`src/a.rs` src/b.rs `src/<x>.rs` `tests/*.txt`").collect::<Vec<_>>(), ["src/a.rs"]);
    Ok(())
}

#[test]
fn docs_name_the_right_allowlist_key_for_each_playbook() -> Result<(), String> {
    let page = super::read_file(&super::repo_root().join("docs/repairs.md"))?;
    for playbook in super::load_builtin_playbooks()? {
        // `arm` is the config key that allows playbooks to run. `arm-unproven` allows those without a lab test.
        let key = if playbook.is_manual_only() {
            "| none; requires `defib recover`"
        } else {
            match playbook.test_evidence {
                PlaybookTestEvidence::LabTested { .. } | PlaybookTestEvidence::NotNeededForReadOnly => "| `arm` |",
                PlaybookTestEvidence::SimulatedOnly => "| `arm-unproven` |",
            }
        };
        let name = format!("`{}`", playbook.name);
        let mut table = page.lines().skip_while(|line| !line.starts_with("| Playbook |"));
        let row = table.find(|line| line.starts_with('|') && line.contains(&name));
        let row = row.ok_or_else(|| format!("docs/repairs.md: no row has {name}"))?;
        assert!(row.contains(key), "{name} needs {key}, and docs/repairs.md has: {row}");
    }
    Ok(())
}

#[test]
fn readme_counts_the_tested_playbooks() -> Result<(), String> {
    let playbooks = super::load_builtin_playbooks()?;
    let mut tested = 0;
    let mut unproven = 0;
    for playbook in &playbooks {
        match playbook.test_evidence {
            PlaybookTestEvidence::LabTested { .. } => tested += 1,
            PlaybookTestEvidence::SimulatedOnly => unproven += 1,
            PlaybookTestEvidence::NotNeededForReadOnly => {}
        }
    }
    let total = tested + unproven;
    let claim =
        format!("Of the {total} repair playbooks, {tested} are tested against real components. The other {unproven},");
    assert!(super::read_file(&super::repo_root().join("README.md"))?.contains(&claim), "README.md must say: {claim}");
    Ok(())
}

/// Without `--rev` each member hashes up to its own newest revision, and healthy members differ.
#[test]
fn every_comparison_of_etcd_hashes_names_a_revision() -> Result<(), String> {
    let mut pages = super::find_files_by_extension(super::repo_root().join("docs"), "md")?;
    pages.push(super::repo_root().join("README.md"));
    let text = pages.iter().map(|page| super::read_file(page)).collect::<Result<String, _>>()?.replace("\\\n", " ");
    let commands: Vec<&str> = text.lines().filter(|line| line.contains("endpoint hashkv")).collect();
    assert!(!commands.is_empty() && commands.iter().all(|line| line.contains(" --rev ")), "{commands:#?}");
    Ok(())
}

#[test]
fn workflows_only_call_make_and_cover_every_nightly_part() -> Result<(), String> {
    let root = super::repo_root();
    let makefile = super::read_file(&root.join("Makefile"))?;
    let mut commands = Vec::new();
    for workflow in super::find_files_by_extension(root.join(".github"), "yaml")? {
        let text = super::read_file(&workflow)?;
        commands.extend(text.lines().filter_map(|line| Some(line.split_once(" run: ")?.1.to_owned())));
    }
    assert!(commands.len() >= 5, "only {commands:?} were found");
    for command in commands {
        let target = command.strip_prefix("make ").and_then(|arguments| arguments.split(' ').next());
        assert!(
            target.is_some_and(|target| makefile.contains(&format!("\n{target}:"))),
            "not a make target: {command}"
        );
    }
    let parts = makefile.lines().find_map(|line| line.strip_prefix("PARTS ?= ")).ok_or("the Makefile has no PARTS")?;
    let nightly = super::read_file(&root.join(".github/workflows/nightly.yaml"))?;
    let matrix = nightly.lines().filter_map(|line| line.strip_prefix("          - "));
    assert_eq!(matrix.collect::<Vec<_>>(), parts.split(' ').collect::<Vec<_>>());
    Ok(())
}

#[test]
fn readme_is_short() -> Result<(), String> {
    const MAX_WORDS: usize = 900;
    let words = super::read_file(&super::repo_root().join("README.md"))?.split_whitespace().count();
    assert!(words <= MAX_WORDS, "README.md has {words} words, more than {MAX_WORDS}; move details to docs/");
    Ok(())
}

/// Returns the string literals that are metric names.
fn metrics_in_source(source: &str) -> impl Iterator<Item = &str> {
    source
        .match_indices("\"defib_")
        .filter_map(move |(start, _)| source[start + 1..].split('"').next())
        .filter(|name| name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_'))
}

/// Returns the metric names in the first column of a page's tables.
fn metrics_in_tables(page: &str) -> impl Iterator<Item = &str> {
    page.lines().filter(|line| line.starts_with("| `defib_")).filter_map(|row| row.split('`').nth(1))
}

#[test]
fn every_metric_is_documented() -> Result<(), String> {
    let root = super::repo_root();
    let files = super::find_files_by_extension(root.join("src"), "rs")?;
    let source = files.iter().map(|file| super::read_file(file)).collect::<Result<String, _>>()?;
    let page = super::read_file(&root.join("docs/monitoring.md"))?;
    let exported: BTreeSet<&str> = metrics_in_source(&source).collect();
    let documented: BTreeSet<&str> = metrics_in_tables(&page).collect();
    assert!(exported.len() > 20, "only {} metrics were found", exported.len());
    let missing: Vec<_> = exported.difference(&documented).collect();
    assert!(missing.is_empty(), "docs/monitoring.md has no row for {missing:?}");
    let stale: Vec<_> = documented.difference(&exported).collect();
    assert!(stale.is_empty(), "docs/monitoring.md lists metrics that do not exist: {stale:?}");
    Ok(())
}

#[test]
fn only_literals_and_table_rows_count_as_metrics() {
    let source = r#"use defib_engine; gauge!("defib_up"); text.contains("defib_down{");"#;
    assert_eq!(metrics_in_source(source).collect::<Vec<_>>(), ["defib_up"]);
    let page = "See `defib_down`.\n| `defib_up` | Like `defib_down` |";
    assert_eq!(metrics_in_tables(page).collect::<Vec<_>>(), ["defib_up"]);
}

/// `cargo test` succeeds if its filter selects nothing, so a renamed test would stop running unnoticed.
#[test]
fn test_filters_in_scripts_name_existing_tests() -> Result<(), String> {
    let root = super::repo_root();
    let test_files = super::find_files_by_extension(root.join("tests"), "rs")?;
    let sources = test_files.iter().map(|file| super::read_file(file)).collect::<Result<String, _>>()?;
    let has_module = |name: &str| test_files.iter().any(|file| file.ends_with(format!("{name}.rs")));
    let has_test_target =
        |name: &str| ["", ".rs"].iter().any(|suffix| root.join(format!("tests/{name}{suffix}")).exists());
    let has_function = |name: &str| sources.lines().any(|line| line.contains("fn ") && line.contains(name));

    let scripts = super::read_file(&root.join("Makefile"))? + &super::read_file(&root.join("deploy/release.sh"))?;
    let runs_tests = |line: &&str| ["TEST)", "TESTS)", "cargo test", "::"].iter().any(|marker| line.contains(marker));
    let is_filter = |word: &&str| {
        (word.contains("::") || word.contains('_'))
            && word.chars().all(|letter| letter.is_ascii_lowercase() || "_:".contains(letter))
    };
    let filters: Vec<&str> = scripts
        .lines()
        .filter(runs_tests)
        .flat_map(|line| line.split([' ', '=', '$', '%']))
        .filter(is_filter)
        .collect();
    assert!(filters.len() >= 8, "only {filters:?} were found");
    for filter in filters {
        let exists = match filter.split_once("::") {
            Some((module, function)) => has_module(module) && has_function(function),
            None => has_function(filter) || has_test_target(filter),
        };
        assert!(exists, "the filter {filter} selects no test");
    }
    Ok(())
}
