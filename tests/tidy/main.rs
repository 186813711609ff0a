//! Repository lints: architecture rules, scenario coverage, and generated documentation.
//!
//! `tests/tidy/walls.rs` has the architecture rules, `tests/tidy/said.rs` the scenario coverage,
//! `tests/tidy/reference.rs` the reference, `tests/tidy/alerts.rs` the alert rules, `tests/tidy/shape.rs` the limits on
//! line width and function length, `tests/tidy/keys.rs` the tables of configuration keys, `tests/tidy/pages.rs` the
//! checks of other pages, and `tests/tidy/wrap.rs` the Markdown line width. Every rule is also tested against a
//! violation, to show that it can fail.

mod alerts;
mod causes;
mod keys;
mod openapi;
mod pages;
mod reference;
mod said;
mod shape;
mod stored_keys;
mod walls;
mod wrap;

use std::path::{Path, PathBuf};

use defib_engine::diagnosis;
use defib_engine::safety::proof::PlaybookProof;
use walls::SourceFile;

/// An architecture rule, a source that violates it, and one that does not.
type ArchitectureRuleCase =
    (fn(&[SourceFile]) -> Vec<String>, (&'static str, &'static str), (&'static str, &'static str));

const RULE_CASES: &[ArchitectureRuleCase] = &[
    (
        walls::engine_is_pure,
        ("src/engine/x.rs", "//! X.\nuse std::time::Instant;\n"),
        ("src/engine/x.rs", "//! X.\n// No Instant here.\n"),
    ),
    (walls::engine_is_pure, ("src/engine/x.rs", "use std::{fmt, fs};"), ("src/defib/driver.rs", "use std::fs;")),
    (
        walls::engine_respects_layers,
        ("src/engine/state/view.rs", "use crate::time::Now;\nuse crate::fleet::Fleet;\n"),
        (
            "src/engine/fleet.rs",
            "use crate::view::View;\n\n#[cfg(test)]\nmod tests {\n    use crate::unheard::Of;\n}\n",
        ),
    ),
    (
        walls::engine_respects_layers,
        ("src/engine/diagnosis/x.rs", "    crate::check::requirement(name)"),
        ("src/engine/check/x.rs", "use crate::playbook::Playbook;"),
    ),
    (
        walls::engine_respects_layers,
        ("src/engine/state/view.rs", "use crate::{time, fleet};"),
        ("src/engine/playbook.rs", "use crate::check::Check;"),
    ),
    (
        walls::drivers_are_used_through_their_trait,
        ("src/clusters/execute/x.rs", "use crate::hypervisor::proxmox::api;"),
        ("src/clusters/execute/x.rs", "use crate::hypervisor::Order;"),
    ),
    (
        walls::observers_only_observe,
        ("src/clusters/observe/x.rs", "use crate::{client, execute};"),
        ("src/clusters/observe/x.rs", "use crate::client;"),
    ),
    (
        walls::observers_only_observe,
        ("src/clusters/client/etcd.rs", "crate::execute::x()"),
        ("src/defib/cli/x.rs", "use crate::execute;"),
    ),
    (
        walls::presentation_avoids_engine_internals,
        ("src/presentation/metrics.rs", "use defib_engine::fleet::Fleet;"),
        ("src/presentation/metrics.rs", "use defib_engine::interface::status::Status;"),
    ),
    (
        walls::only_daemon_and_cli_compose,
        ("src/presentation/web.rs", "use crate::driver::Driver;"),
        ("src/defib/daemon.rs", "use crate::driver::Driver;"),
    ),
    (
        walls::cli_does_not_use_web,
        ("src/defib/cli/call.rs", "use crate::web::socket;"),
        ("src/defib/cli/call.rs", "use crate::api::socket;"),
    ),
    (
        walls::guards_are_never_disabled,
        ("src/defib/compose.rs", "guards: Guards::all_but(\"quorum\"),"),
        ("tests/simulation/tests/simulation/main.rs", "Guards::all_but(name)"),
    ),
    (
        walls::file_modes_are_explicit,
        ("src/clusters/execute/x.rs", "    std::fs::write(&file, text)?;"),
        ("src/clusters/execute/x.rs", "    private::write(&file, text)?;"),
    ),
    (walls::modules_have_doc_comments, ("src/x.rs", "use std::fmt;\n"), ("src/x.rs", "//! Why.\n")),
    (
        walls::only_the_command_line_prints,
        ("src/defib/daemon.rs", "    println!(\"x\");"),
        ("src/defib/cli/x.rs", "    println!(\"x\");"),
    ),
    (
        walls::own_messages_are_not_parsed,
        ("src/presentation/report/x.rs", "    if one.why.contains(\"not asked\") {"),
        ("src/clusters/observe/x.rs", "    if line.contains(\"out of memory\") {"),
    ),
    (
        walls::own_messages_are_not_parsed,
        ("src/presentation/notify/x.rs", "    if one.why.contains(\"asked\") {"),
        ("src/presentation/notify/x.rs", "    if one.name.contains(\"asked\") {"),
    ),
    (
        walls::own_messages_are_not_parsed,
        ("src/engine/x.rs", "    holds.iter().all(|hold| hold.check == \"authority\")"),
        ("src/engine/x.rs", "    holds.iter().all(|hold| hold.check == AUTHORITY)"),
    ),
];

#[test]
fn architecture_rules_hold() -> Result<(), String> {
    let sources = read_sources()?;
    assert!(sources.len() > 50, "only {} sources were found", sources.len());
    let mut violations: Vec<String> = RULE_CASES.iter().flat_map(|(rule, _, _)| rule(&sources)).collect();
    violations.extend(walls::files_are_short(&sources));
    violations.extend(walls::engine_depends_on_nothing(&read_file(&repo_root().join("src/engine/Cargo.toml"))?));
    violations.sort();
    violations.dedup();
    assert!(violations.is_empty(), "walls are broken:\n{}", violations.join("\n"));
    Ok(())
}

#[test]
fn architecture_rules_detect_violations() {
    let source_of = |(path, text): (&str, &str)| [SourceFile { path: path.to_owned(), text: text.to_owned() }];
    for (index, (rule, bad, good)) in RULE_CASES.iter().enumerate() {
        assert_eq!(rule(&source_of(*bad)).len(), 1, "wall {index} lets {bad:?} through");
        assert_eq!(rule(&source_of(*good)), Vec::<String>::new(), "wall {index}");
    }
    let long = "x\n".repeat(601);
    assert_eq!(walls::files_are_short(&source_of(("src/x.rs", &long))).len(), 1);
    assert!(walls::files_are_short(&source_of(("src/x/tests.rs", &long))).is_empty());
    assert!(walls::files_are_short(&source_of(("src/x.rs", &format!("#[cfg(test)]\n{long}")))).is_empty());
    assert_eq!(walls::engine_depends_on_nothing("[dependencies]\nrand = \"1\"\n").len(), 1);
}

#[test]
fn every_module_of_the_engine_has_its_layer() -> Result<(), String> {
    let lib = read_file(&repo_root().join("src/engine/lib.rs"))?;
    let module = |line: &str| Some(line.trim_start_matches("pub ").strip_prefix("mod ")?.strip_suffix(';')?.to_owned());
    let mut modules: Vec<String> = lib.lines().filter_map(module).collect();
    let mut in_layers: Vec<&str> = walls::modules_by_layer().collect();
    modules.sort();
    in_layers.sort_unstable();
    assert_eq!(modules, in_layers, "src/engine/lib.rs, and the layers of tests/tidy/walls.rs");
    let sources = read_sources()?;
    let uses = walls::engine_dependencies(&sources);
    let unused = in_layers
        .iter()
        .filter(|module| !uses.iter().any(|dependency| dependency.from == **module || dependency.to == **module));
    assert_eq!(unused.collect::<Vec<_>>(), Vec::<&&str>::new(), "no use of these was read");
    let [first, second] = walls::ALLOWED_CYCLE;
    for (from, to) in [(first, second), (second, first)] {
        assert!(
            uses.iter().any(|dependency| dependency.from == from && dependency.to == to),
            "{from} no longer uses {to}: no circle is left"
        );
    }
    Ok(())
}

#[test]
fn every_engine_output_has_a_scenario() -> Result<(), String> {
    let scenarios = read_scenarios()?;
    let missing = said::uncovered_outputs(&scenarios)?;
    assert!(missing.is_empty(), "no scenario shows\n{}", missing.join("\n"));
    let required = said::required_outputs()?;
    assert!(
        required.len() > 2 * (diagnosis::ALL_RULES.len() + defib_config::playbook::BUILTIN_PLAYBOOKS.len()),
        "only {} are wanted",
        required.len()
    );
    assert_eq!(said::uncovered_outputs("")?.len(), required.len(), "without scenarios all of them are missed");
    // Input lines do not count as coverage.
    let input_only = scenarios.lines().filter(|line| line.starts_with("> ")).collect::<Vec<_>>().join("\n");
    assert_eq!(said::uncovered_outputs(&input_only)?.len(), required.len(), "input shows nothing");
    Ok(())
}

#[test]
fn reference_docs_are_up_to_date() -> Result<(), String> {
    let dir = repo_root().join("docs/reference");
    let pages = reference::generate_pages()?;
    let rules = alerts::generate_rules(&read_file(&repo_root().join(alerts::RULES_FILE))?)?;
    let manual = keys::regenerate_page(&read_file(&repo_root().join(keys::CONFIG_DOC))?)?;
    let generated = pages.iter().map(|(name, page)| (dir.join(name), page));
    for (file, page) in
        generated.chain([(repo_root().join(alerts::RULES_FILE), &rules), (repo_root().join(keys::CONFIG_DOC), &manual)])
    {
        if std::env::var_os("UPDATE_REFERENCE").is_some_and(|value| value == "1") {
            assert!(std::env::var_os("CI").is_none(), "the reference is not rewritten in CI");
            std::fs::write(&file, page).map_err(|error| format!("{}: {error}", file.display()))?;
        }
        let written = read_file(&file)?;
        let differs = written.lines().zip(page.lines()).position(|(written, page)| written != page);
        assert!(written == *page, "{} differs near line {}", file.display(), differs.unwrap_or_default() + 1);
    }
    assert_eq!(find_files(dir, "md")?.len(), pages.len(), "docs/reference holds only what is made here");
    Ok(())
}

#[test]
fn every_drilled_playbook_names_its_drill() -> Result<(), String> {
    let drills = read_file(&repo_root().join("tests/e2e/main.rs"))?;
    let shipped = defib_config::playbook::load_playbooks(defib_config::playbook::BUILTIN_PLAYBOOKS, None)
        .map_err(|problems| problems.to_string())?;
    let named: Vec<&str> = shipped
        .iter()
        .filter_map(|playbook| match playbook.proof {
            PlaybookProof::LabTested { test, .. } => Some(test),
            _ => None,
        })
        .collect();
    assert!(!named.is_empty(), "no shipped playbook was drilled");
    let missing: Vec<&&str> = named.iter().filter(|test| !drills.contains(&format!("(\"{test}\","))).collect();
    assert!(missing.is_empty(), "tests/e2e/main.rs has no {missing:?}");
    Ok(())
}

#[test]
fn every_safety_claim_links_to_an_existing_test() -> Result<(), String> {
    let page = read_file(&repo_root().join("docs/safety.md"))?;
    let claims = page.split("\n### ").skip(1).map(|claim| claim.split("\n## ").next().unwrap_or_default());
    let claims: Vec<&str> = claims.collect();
    assert!(claims.len() >= 9, "only {} claims were found", claims.len());
    let problems: Vec<String> = claims.iter().flat_map(|claim| claim_link_problems(claim)).collect();
    assert!(problems.is_empty(), "docs/safety.md:\n{}", problems.join("\n"));
    for bad in
        ["1. Bold", "1. Gone\n[x](../tests/gone.txt)", "1. Renamed\n[`no_such_test_name`](../tests/crash/main.rs)"]
    {
        assert_eq!(claim_link_problems(bad).len(), 1, "{bad:?} passes");
    }
    Ok(())
}

/// Returns the problems with a claim's links: no link, a missing file, or a name in backticks that the file lacks.
fn claim_link_problems(claim: &str) -> Vec<String> {
    let title = claim.lines().next().unwrap_or_default();
    let links: Vec<(&str, &str)> = claim
        .split("](../")
        .zip(claim.split("](../").skip(1))
        .map(|(before, after)| {
            let name = before.rsplit('[').next().unwrap_or_default();
            (name, after.split(')').next().unwrap_or_default())
        })
        .collect();
    if links.is_empty() {
        return vec![format!("{title}: nothing defends it")];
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

/// Returns every file below a directory with this extension, sorted.
fn find_files(dir: PathBuf, extension: &str) -> Result<Vec<PathBuf>, String> {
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
    find_files(repo_root().join("tests/scenarios"), "txt")?.iter().map(|path| read_file(path)).collect()
}

/// Every Rust file of the workspace.
fn read_sources() -> Result<Vec<SourceFile>, String> {
    let mut paths = find_files(repo_root().join("src"), "rs")?;
    paths.extend(find_files(repo_root().join("tests"), "rs")?);
    let source = |path: &PathBuf| {
        let relative = path.strip_prefix(repo_root()).unwrap_or(path).to_string_lossy().into_owned();
        Ok(SourceFile { path: relative, text: read_file(path)? })
    };
    paths.iter().map(source).collect()
}
