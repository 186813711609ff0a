//! Checks the links between the Markdown pages.

use std::path::Path;

/// The pages for an operator's tasks.
const TASK_PAGES: [&str; 9] =
    ["installation", "setup", "notifications", "repairs", "backups", "maintenance", "outage", "recovery", "uninstall"];

fn local_links(page: &str) -> impl Iterator<Item = &str> {
    page.split("](").skip(1).filter_map(|rest| rest.split(')').next()).filter(|target| !target.contains("://"))
}

/// Returns the anchors of a page's headings, as GitHub derives them.
fn anchors(page: &str) -> impl Iterator<Item = String> {
    let headings = page.lines().filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches('#').trim());
    let keep = |letter: &char| letter.is_alphanumeric() || " -_".contains(*letter);
    headings.map(move |heading| heading.to_lowercase().chars().filter(keep).collect::<String>().replace(' ', "-"))
}

fn resolves(page: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name("").join(file) };
    if anchor.is_empty() {
        return target.exists();
    }
    super::read_file(&target).is_ok_and(|text| anchors(&text).any(|known| known == anchor))
}

#[test]
fn every_link_resolves() -> Result<(), String> {
    let root = super::repo_root();
    let mut pages = super::find_files_by_extension(root.join("docs"), "md")?;
    pages.extend(super::find_files_by_extension(root.join("tests"), "md")?);
    pages.extend(["README.md", "CONTRIBUTING.md", "SECURITY.md", "CHANGELOG.md"].map(|name| root.join(name)));
    let mut broken = Vec::new();
    for page in &pages {
        let text = super::read_file(page)?;
        let links = local_links(&text).filter(|link| !resolves(page, link));
        broken.extend(links.map(|link| format!("{}: {link}", page.display())));
    }
    assert!(broken.is_empty(), "these links are broken:\n{}", broken.join("\n"));
    let readme = root.join("README.md");
    assert!(resolves(&readme, "#limits") && !resolves(&readme, "#nothing") && !resolves(&readme, "docs/nothing.md"));
    Ok(())
}

#[test]
fn readme_links_to_each_task_and_each_task_starts_with_its_commands() -> Result<(), String> {
    const MAX_WORDS_BEFORE_COMMAND: usize = 50;
    let root = super::repo_root();
    let readme = super::read_file(&root.join("README.md"))?;
    for path in TASK_PAGES.map(|name| format!("docs/{name}.md")) {
        assert!(local_links(&readme).any(|link| link == path), "README.md does not link to {path}");
        let page = super::read_file(&root.join(&path))?;
        let prose = page.lines().take_while(|line| !line.starts_with("    ") && !line.contains("| `defib "));
        let words = prose.flat_map(str::split_whitespace).count();
        assert!(words <= MAX_WORDS_BEFORE_COMMAND, "{path} has {words} words before its first command");
    }
    Ok(())
}
