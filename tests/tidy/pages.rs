//! What the pages say of the repository is true.

use std::path::PathBuf;

use defib_engine::proof::PlaybookProof;

/// Files and folders that a page names in backticks: `src/…`, `tests/…`, `docs/…`, `deploy/…`, `playbooks/…`. A name
/// with a placeholder or a star is none.
fn named(page: &str) -> impl Iterator<Item = &str> {
    let folders = ["src/", "tests/", "docs/", "deploy/", "playbooks/"];
    let path = |text: &&str| text.chars().all(|letter| letter.is_ascii_alphanumeric() || "./_-".contains(letter));
    page.split('`')
        .skip(1)
        .step_by(2)
        .filter(move |text| folders.iter().any(|folder| text.starts_with(folder)))
        .filter(path)
}

#[test]
fn every_file_that_a_page_names_is_there() -> Result<(), String> {
    let root = super::root();
    let mut pages: Vec<PathBuf> = super::files(root.join("docs"), "md")?;
    pages.extend(["README.md", "CONTRIBUTING.md", "SECURITY.md"].map(|name| root.join(name)));
    let (mut found, mut missing) = (0, Vec::new());
    for page in pages {
        let text = super::read(&page)?;
        for path in named(&text) {
            found += 1;
            if !root.join(path).exists() {
                missing.push(format!("{}: {path}", page.display()));
            }
        }
    }
    assert!(found > 50, "only {found} names were found");
    assert!(missing.is_empty(), "these are named and not there:\n{}", missing.join("\n"));
    assert_eq!(named("`src/a.rs` src/b.rs `src/<x>.rs` `tests/*.txt`").collect::<Vec<_>>(), ["src/a.rs"]);
    Ok(())
}

#[test]
fn the_key_that_allows_each_playbook_is_right() -> Result<(), String> {
    let page = super::read(&super::root().join("docs/configuration.md"))?;
    for playbook in defib::playbook::load_playbooks(defib::playbook::BUILTIN_PLAYBOOKS, None)
        .map_err(|problems| problems.to_string())?
    {
        let key = match playbook.proof {
            _ if playbook.is_manual_only() => "only `defib recover` starts it",
            PlaybookProof::LabTested { .. } | PlaybookProof::Harmless => "| `arm` |",
            PlaybookProof::Unproven => "| `arm-unproven` |",
        };
        let name = format!("`{}`", playbook.name);
        let row = page.lines().find(|line| line.starts_with('|') && line.contains(&name));
        let row = row.ok_or_else(|| format!("docs/configuration.md: no row has {name}"))?;
        assert!(row.contains(key), "{name} needs {key}, and docs/configuration.md has: {row}");
    }
    Ok(())
}

/// Without `--rev` each member hashes up to its own newest revision, and healthy members differ.
#[test]
fn every_comparison_of_etcd_hashes_names_a_revision() -> Result<(), String> {
    let mut pages = super::files(super::root().join("docs"), "md")?;
    pages.push(super::root().join("README.md"));
    let text = pages.iter().map(|page| super::read(page)).collect::<Result<String, _>>()?.replace("\\\n", " ");
    let commands: Vec<&str> = text.lines().filter(|line| line.contains("endpoint hashkv")).collect();
    assert!(!commands.is_empty() && commands.iter().all(|line| line.contains(" --rev ")), "{commands:#?}");
    Ok(())
}
