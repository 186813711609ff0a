//! Playbooks as people write them → playbooks as the engine knows them.
//!
//! Shipped playbooks are embedded in the program. A file in the operator's folder adds a playbook, or replaces the
//! shipped playbook of the same name. Every name in them is a rule, a check or an action that exists, and every
//! duration and count is within limits. All mistakes in all files are found at once. Left out: what a playbook does
//! (`engine`).

mod proven;
mod read;
mod schema;
mod set;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use defib_base::yaml::{self, SourcePosition, YamlError, YamlErrors};
use defib_engine::action::ActionClass;
use defib_engine::finding::{Severity, StackLayer};
use defib_engine::playbook::Playbook;

pub use read::too_short;
pub use read::{misfits, outdated, parse, set};
pub use schema::schema;
pub use set::preferred;

/// The shipped playbooks by name. [`load`] sorts them; among equals, this order counts.
pub const SHIPPED: &[(&str, &str)] = &[
    ("start-kubelet", include_str!("../../../playbooks/start-kubelet.yaml")),
    ("unwedge-kubelet", include_str!("../../../playbooks/unwedge-kubelet.yaml")),
    ("restart-kubelet", include_str!("../../../playbooks/restart-kubelet.yaml")),
    ("restart-apiserver", include_str!("../../../playbooks/restart-apiserver.yaml")),
    ("release-vip", include_str!("../../../playbooks/release-vip.yaml")),
    ("revive-vip", include_str!("../../../playbooks/revive-vip.yaml")),
    ("prioritise-control-plane", include_str!("../../../playbooks/prioritise-control-plane.yaml")),
    ("reclaim-space", include_str!("../../../playbooks/reclaim-space.yaml")),
    ("move-leader", include_str!("../../../playbooks/move-leader.yaml")),
    ("revive-vm", include_str!("../../../playbooks/revive-vm.yaml")),
    ("resume-vm", include_str!("../../../playbooks/resume-vm.yaml")),
    ("reboot-runtime", include_str!("../../../playbooks/reboot-runtime.yaml")),
    ("reboot-wedged", include_str!("../../../playbooks/reboot-wedged.yaml")),
    ("reset-frozen-vm", include_str!("../../../playbooks/reset-frozen-vm.yaml")),
    ("reboot-hung-etcd", include_str!("../../../playbooks/reboot-hung-etcd.yaml")),
    ("reboot-unrevived", include_str!("../../../playbooks/reboot-unrevived.yaml")),
    ("replace-corrupt-member", include_str!("../../../playbooks/replace-corrupt-member.yaml")),
    ("replace-removed-member", include_str!("../../../playbooks/replace-removed-member.yaml")),
    ("quorum-lost", include_str!("../../../playbooks/quorum-lost.yaml")),
];

/// The text of the shipped playbook with this name.
#[must_use]
pub fn shipped(name: &str) -> Option<&'static str> {
    SHIPPED.iter().find(|(shipped, _)| *shipped == name).map(|(_, text)| *text)
}

/// What a shipped playbook does, in a sentence: the first paragraph of its file.
#[must_use]
pub fn purpose(name: &str) -> Option<String> {
    let lines: Vec<&str> = shipped(name)?.lines().map_while(|line| line.strip_prefix("# ")).collect();
    Some(lines.join(" "))
}

/// The greatest number of files in a folder.
const FILES_MAX: usize = 64;
/// Of the other entries of a folder, so many are looked at, and so many are named.
const ENTRIES_MAX: usize = 1_000;
const NAMED_MAX: usize = 8;
/// The greatest size of a file in bytes.
const BYTES_MAX: u64 = 256 * 1024;

/// One playbook with its source.
#[derive(Clone, Debug)]
pub struct Sheet {
    /// The playbook.
    pub playbook: Playbook,
    /// Its file. The file of a shipped playbook is named `shipped/NAME.yaml`, and is embedded in the program.
    pub file: PathBuf,
    /// The place of its `when`.
    finding: SourcePosition,
    /// The place of its `on-failure`.
    on_failure: SourcePosition,
}

impl Sheet {
    /// Whether it is embedded in the program.
    #[must_use]
    pub fn is_shipped(&self) -> bool {
        self.file.starts_with("shipped") && is_shipped(&self.playbook)
    }
}

fn is_shipped(playbook: &Playbook) -> bool {
    shipped(&playbook.name) == Some(&playbook.source)
}

/// Loads the shipped playbooks (name, text) and those of the folder. A file in the folder replaces the shipped playbook
/// of the same name. Files that end in `.yaml` or `.yml`, in any case, and do not begin with a dot are read. See
/// [`skipped`] for the others.
///
/// The result is in the order in which playbooks are considered: the gentler class first; in a class those for an
/// outage first; then those for the lowest layer. Playbooks that change nothing are last. Equals keep the order of the
/// shipped ones, followed by the folder's others by file name.
///
/// # Errors
/// Everything that is wrong in every file, and between them: at most 64 files of 256 KiB each.
pub fn load(shipped: &[(&str, &str)], folder: Option<&Path>) -> Result<Vec<Playbook>, YamlErrors> {
    let files = folder.map_or_else(|| Ok(Vec::new()), files)?;
    Ok(sheets(shipped, false, &files)?.into_iter().map(|sheet| sheet.playbook).collect())
}

/// The same with the playbooks of a recording instead of the shipped ones. They were in force, so today's stricter lint
/// does not refuse them.
///
/// # Errors
/// As [`load`].
pub fn load_recorded(recorded: &[(&str, &str)], folder: Option<&Path>) -> Result<Vec<Playbook>, YamlErrors> {
    let files = folder.map_or_else(|| Ok(Vec::new()), files)?;
    Ok(sheets(recorded, true, &files)?.into_iter().map(|sheet| sheet.playbook).collect())
}

/// The same, with the source of each playbook. A folder in `places` stands for the files in it.
///
/// # Errors
/// As [`load`].
pub fn load_sheets(shipped: &[(&str, &str)], places: &[&Path]) -> Result<Vec<Sheet>, YamlErrors> {
    let mut all = Vec::new();
    for place in places {
        if place.is_dir() {
            all.extend(files(place)?);
        } else {
            all.push((*place).to_owned());
        }
    }
    sheets(shipped, false, &all)
}

fn sheets(shipped: &[(&str, &str)], recorded: bool, files: &[PathBuf]) -> Result<Vec<Sheet>, YamlErrors> {
    let mut problems = Vec::new();
    let mut keep = |result: Result<Sheet, YamlErrors>| result.map_err(|found| problems.extend(found.0)).ok();
    let mut sheets: Vec<Sheet> = Vec::new();
    for (name, text) in shipped {
        sheets.extend(keep(read::sheet(Path::new(&format!("shipped/{name}.yaml")), text, recorded)));
    }
    let mut own: BTreeMap<String, PathBuf> = BTreeMap::new();
    for file in files {
        let Some(sheet) = keep(yaml::read_text(file, BYTES_MAX).and_then(|text| read::sheet(file, &text, false)))
        else {
            continue;
        };
        let name = sheet.playbook.name.clone();
        if let Some(other) = own.get(&name) {
            let text = format!("playbook {name} is in {} already", other.display());
            keep(Err(YamlErrors(vec![YamlError::for_file(file, text)])));
            continue;
        }
        own.insert(name.clone(), file.clone());
        match sheets.iter_mut().find(|other| other.playbook.name == name) {
            Some(replaced) => *replaced = sheet,
            None => sheets.push(sheet),
        }
    }
    // If a playbook could not be read, another playbook may name it. So a missing name is no mistake then.
    let whole = problems.is_empty();
    // A shipped playbook steps back for a rival (`preferred`), and recorded ones were in force together.
    let steps_back = |sheet: &Sheet| is_shipped(&sheet.playbook) || recorded && !own.contains_key(&sheet.playbook.name);
    problems.extend(set::problems(&sheets, whole, steps_back));
    sheets.sort_by_key(|sheet| order(&sheet.playbook));
    if problems.is_empty() { Ok(sheets) } else { Err(YamlErrors(problems)) }
}

/// The order if several playbooks could run. The gentler action comes first. Findings that hurt service come before
/// risks. Then the deeper layer comes first, because its repair also helps the layers above. Playbooks that change
/// nothing come last, so that they never delay a repair.
fn order(playbook: &Playbook) -> (bool, ActionClass, u8, StackLayer) {
    let finding = playbook.trigger.finding;
    let severity = match finding.class {
        Severity::Outage | Severity::Degraded(_) => 0,
        Severity::Risk => 1,
        Severity::Advice => 2,
    };
    (playbook.is_read_only(), playbook.class(), severity, finding.layer())
}

/// A warning about everything in the folder that is not read as a playbook; none if all of it is read.
#[must_use]
pub fn skipped(folder: &Path) -> Option<String> {
    let entries = std::fs::read_dir(folder).ok()?.flatten().take(ENTRIES_MAX).map(|entry| entry.path());
    let mut others: Vec<PathBuf> = entries.filter(|path| !is_hidden(path) && !is_playbook(path)).collect();
    others.sort();
    let names = others.iter().take(NAMED_MAX).filter_map(|path| path.file_name());
    let mut names: Vec<String> = names.map(|name| name.to_string_lossy().into_owned()).collect();
    names.extend((others.len() > NAMED_MAX).then(|| format!("and {} more", others.len() - NAMED_MAX)));
    let rule = "The name of a playbook ends with .yaml or .yml, and it lies in that folder itself";
    (!names.is_empty()).then(|| format!("not read in {}: {}. {rule}", folder.display(), names.join(", ")))
}

/// Editors, git and Kubernetes keep their own files under such names.
fn is_hidden(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

fn is_playbook(path: &Path) -> bool {
    let yaml = path.extension().is_some_and(|end| end.eq_ignore_ascii_case("yaml") || end.eq_ignore_ascii_case("yml"));
    yaml && !path.is_dir()
}

/// The playbooks' files of a folder, sorted by name.
fn files(folder: &Path) -> Result<Vec<PathBuf>, YamlErrors> {
    let fail = |text: String| YamlErrors(vec![YamlError::for_file(folder, text)]);
    let unreadable = |error: std::io::Error| fail(format!("cannot be read: {error}"));
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder).map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        if is_hidden(&path) || !is_playbook(&path) {
            continue;
        }
        if files.len() == FILES_MAX {
            return Err(fail(format!("holds more than {FILES_MAX} playbooks")));
        }
        files.push(path);
    }
    files.sort();
    Ok(files)
}
