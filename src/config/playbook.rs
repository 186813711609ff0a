//! Parses playbook YAML into the engine's playbooks.
//!
//! Built-in playbooks are embedded in the binary. A file in the operator's directory adds a playbook, or replaces the
//! built-in playbook of the same name. Every name must refer to an existing rule, check or action, and every duration
//! and count must be within limits. All errors in all files are reported at once. Does not cover what a playbook does
//! (`engine`).

mod cross_playbook_lint;
mod parse;
mod schema;
mod test_evidence;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

pub use cross_playbook_lint::find_overriding_custom_playbook;
use defib_engine::action::ActionRiskLevel;
use defib_engine::finding::{Severity, StackLayer};
use defib_engine::playbook::Playbook;
use defib_formats::yaml;
use defib_formats::yaml::{SourcePosition, YamlError, YamlErrors};
pub use parse::{lint_playbook, override_playbook_setting, parse_playbook, verification_timeout_too_short_error};
pub use schema::playbook_schema;

/// The built-in playbooks by name. [`load_playbooks`] sorts them; this order breaks ties.
pub const BUILTIN_PLAYBOOKS: &[(&str, &str)] = &[
    ("start-kubelet", include_str!("../../playbooks/start-kubelet.yaml")),
    ("unwedge-kubelet", include_str!("../../playbooks/unwedge-kubelet.yaml")),
    ("restart-containerd", include_str!("../../playbooks/restart-containerd.yaml")),
    ("start-haproxy", include_str!("../../playbooks/start-haproxy.yaml")),
    ("start-keepalived", include_str!("../../playbooks/start-keepalived.yaml")),
    ("restart-etcd", include_str!("../../playbooks/restart-etcd.yaml")),
    ("restart-server", include_str!("../../playbooks/restart-server.yaml")),
    ("restart-kubelet", include_str!("../../playbooks/restart-kubelet.yaml")),
    ("restart-apiserver", include_str!("../../playbooks/restart-apiserver.yaml")),
    ("reconnect-apiserver", include_str!("../../playbooks/reconnect-apiserver.yaml")),
    ("restart-controller-manager", include_str!("../../playbooks/restart-controller-manager.yaml")),
    ("restart-scheduler", include_str!("../../playbooks/restart-scheduler.yaml")),
    ("announce-vip", include_str!("../../playbooks/announce-vip.yaml")),
    ("release-vip", include_str!("../../playbooks/release-vip.yaml")),
    ("revive-vip", include_str!("../../playbooks/revive-vip.yaml")),
    ("restart-haproxy", include_str!("../../playbooks/restart-haproxy.yaml")),
    ("restart-keepalived", include_str!("../../playbooks/restart-keepalived.yaml")),
    ("prioritise-control-plane", include_str!("../../playbooks/prioritise-control-plane.yaml")),
    ("renew-certificates", include_str!("../../playbooks/renew-certificates.yaml")),
    ("restart-stale-apiserver", include_str!("../../playbooks/restart-stale-apiserver.yaml")),
    ("stop-old-apiserver", include_str!("../../playbooks/stop-old-apiserver.yaml")),
    ("remove-stale-vip", include_str!("../../playbooks/remove-stale-vip.yaml")),
    ("move-leader-for-reboot", include_str!("../../playbooks/move-leader-for-reboot.yaml")),
    ("reclaim-space", include_str!("../../playbooks/reclaim-space.yaml")),
    ("promote-learner", include_str!("../../playbooks/promote-learner.yaml")),
    ("remove-stale-learner", include_str!("../../playbooks/remove-stale-learner.yaml")),
    ("move-leader", include_str!("../../playbooks/move-leader.yaml")),
    ("move-leader-for-renewal", include_str!("../../playbooks/move-leader-for-renewal.yaml")),
    ("defragment", include_str!("../../playbooks/defragment.yaml")),
    ("revive-vm", include_str!("../../playbooks/revive-vm.yaml")),
    ("resume-vm", include_str!("../../playbooks/resume-vm.yaml")),
    ("power-on", include_str!("../../playbooks/power-on.yaml")),
    ("reboot-runtime", include_str!("../../playbooks/reboot-runtime.yaml")),
    ("reboot-wedged", include_str!("../../playbooks/reboot-wedged.yaml")),
    ("reset-frozen-vm", include_str!("../../playbooks/reset-frozen-vm.yaml")),
    ("power-cycle-frozen", include_str!("../../playbooks/power-cycle-frozen.yaml")),
    ("power-cycle-unreachable", include_str!("../../playbooks/power-cycle-unreachable.yaml")),
    ("reboot-hung-etcd", include_str!("../../playbooks/reboot-hung-etcd.yaml")),
    ("reboot-unrevived", include_str!("../../playbooks/reboot-unrevived.yaml")),
    ("remove-gone-member", include_str!("../../playbooks/remove-gone-member.yaml")),
    ("replace-corrupt-member", include_str!("../../playbooks/replace-corrupt-member.yaml")),
    ("replace-removed-member", include_str!("../../playbooks/replace-removed-member.yaml")),
    ("quorum-lost", include_str!("../../playbooks/quorum-lost.yaml")),
];

/// Returns the YAML of the built-in playbook with this name.
pub fn builtin_playbook_yaml(name: &str) -> Option<&'static str> {
    BUILTIN_PLAYBOOKS.iter().find(|(builtin, _)| *builtin == name).map(|(_, text)| *text)
}

/// Returns a one-sentence summary of a built-in playbook: the first paragraph of its file.
pub fn builtin_playbook_summary(name: &str) -> Option<String> {
    let comments = builtin_playbook_yaml(name)?.lines().map_while(|line| line.strip_prefix('#'));
    let lines: Vec<&str> = comments.map(str::trim).take_while(|line| !line.is_empty()).collect();
    Some(lines.join(" "))
}

/// How many directory entries are scanned for skipped files. `MAX_SKIPPED_LISTED` limits how many the warning lists.
const MAX_ENTRIES_SCANNED: usize = 1_000;
const MAX_SKIPPED_LISTED: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
enum PlaybookOrigin {
    BuiltinOrFile,
    /// Saved with a recorded outage. It was accepted then, so stricter lints do not apply.
    Recording,
}

/// A playbook with its source location.
#[derive(Clone, Debug)]
pub struct PlaybookWithSource {
    pub playbook: Playbook,
    /// The source file. For a built-in playbook, which is embedded in the binary, this is `shipped/NAME.yaml`.
    pub file: PathBuf,
    /// The position of the key `when`.
    trigger_key_position: SourcePosition,
    /// The position of the key `on-failure`.
    on_failure_key_position: SourcePosition,
}

impl PlaybookWithSource {
    /// Returns whether the playbook is embedded in the binary.
    pub fn is_builtin(&self) -> bool {
        self.file.starts_with("shipped") && is_builtin(&self.playbook)
    }
}

/// Returns whether the playbook is built in, or is an unmodified copy from this or an earlier release.
fn is_builtin(playbook: &Playbook) -> bool {
    test_evidence::is_unmodified_builtin(&playbook.name, &playbook.source_yaml)
}

/// Loads the built-in playbooks (name, text) and those in the directory. A file replaces the built-in playbook of the
/// same name. Reads files that end in `.yaml` or `.yml`, case-insensitively, and do not begin with a dot. See
/// [`skipped_playbook_files_warning`] for the others.
///
/// The result is in evaluation order: the lowest risk level first; within a level, those for an outage; then those
/// for the lowest layer. Read-only playbooks come last. Ties keep the order of the built-in playbooks, followed by the
/// directory's other playbooks by file name.
///
/// # Errors
/// All errors within and between the files. At most 64 files of 256 KiB each are allowed.
pub fn load_playbooks(builtin: &[(&str, &str)], dir: Option<&Path>) -> Result<Vec<Playbook>, YamlErrors> {
    load_with_dir(builtin, PlaybookOrigin::BuiltinOrFile, dir)
}

/// Like [`load_playbooks`], with the playbooks of a recording instead of the built-in ones. They were in effect when
/// recorded, so the current, stricter lint does not reject them.
///
/// # Errors
/// As [`load_playbooks`].
pub fn load_playbooks_from_recording(
    recorded: &[(&str, &str)],
    dir: Option<&Path>,
) -> Result<Vec<Playbook>, YamlErrors> {
    load_with_dir(recorded, PlaybookOrigin::Recording, dir)
}

fn load_with_dir(
    builtin: &[(&str, &str)],
    origin: PlaybookOrigin,
    dir: Option<&Path>,
) -> Result<Vec<Playbook>, YamlErrors> {
    let files = match dir {
        Some(dir) => yaml::list_files(dir, "playbooks")?,
        None => Vec::new(),
    };
    Ok(parse_sources(builtin, origin, &files)?.into_iter().map(|source| source.playbook).collect())
}

/// Like [`load_playbooks`], with the source of each playbook. A directory in `paths` is expanded to its files.
///
/// # Errors
/// As [`load_playbooks`].
pub fn load_playbooks_with_source(
    builtin: &[(&str, &str)],
    paths: &[&Path],
) -> Result<Vec<PlaybookWithSource>, YamlErrors> {
    let mut all_files = Vec::new();
    for path in paths {
        if path.is_dir() {
            all_files.extend(yaml::list_files(path, "playbooks")?);
        } else {
            all_files.push((*path).to_owned());
        }
    }
    parse_sources(builtin, PlaybookOrigin::BuiltinOrFile, &all_files)
}

fn parse_sources(
    builtin: &[(&str, &str)],
    origin: PlaybookOrigin,
    files: &[PathBuf],
) -> Result<Vec<PlaybookWithSource>, YamlErrors> {
    let mut problems: Vec<YamlError> = Vec::new();
    let mut sources: Vec<PlaybookWithSource> = Vec::new();
    for (name, text) in builtin {
        match parse::parse_playbook_with_source(Path::new(&format!("shipped/{name}.yaml")), text, origin) {
            Ok(source) => sources.push(source),
            Err(errors) => problems.extend(errors.0),
        }
    }
    let mut custom_files: BTreeMap<String, PathBuf> = BTreeMap::new();
    for file in files {
        let parsed = yaml::read_text_file(file, yaml::MAX_LISTED_FILE_BYTES)
            .and_then(|text| parse::parse_playbook_with_source(file, &text, PlaybookOrigin::BuiltinOrFile));
        let source = match parsed {
            Ok(source) => source,
            Err(errors) => {
                problems.extend(errors.0);
                continue;
            }
        };
        let name = source.playbook.name.clone();
        if let Some(existing) = custom_files.get(&name) {
            let text = format!("playbook {name} is already defined in {}", existing.display());
            problems.push(YamlError::without_position(file, text));
            continue;
        }
        custom_files.insert(name.clone(), file.clone());
        match sources.iter_mut().find(|existing| existing.playbook.name == name) {
            Some(replaced) => *replaced = source,
            None => sources.push(source),
        }
    }
    // A reference may point to a playbook that failed to parse, so unknown names are errors only if all files parsed.
    let all_parsed = problems.is_empty();
    // A custom playbook supersedes a conflicting built-in one, and recorded playbooks were already in effect together.
    let is_conflict_allowed = |source: &PlaybookWithSource| {
        is_builtin(&source.playbook)
            || origin == PlaybookOrigin::Recording && !custom_files.contains_key(&source.playbook.name)
    };
    problems.extend(cross_playbook_lint::lint_across_playbooks(&sources, all_parsed, is_conflict_allowed));
    sources.sort_by_key(|source| priority_key(&source.playbook));
    if problems.is_empty() { Ok(sources) } else { Err(YamlErrors(problems)) }
}

/// Orders playbooks that could all run. The less disruptive action comes first. Findings that affect service come
/// before risks. Then the lower layer comes first, because its repair also helps the layers above. Read-only playbooks
/// come last, so that they never delay a repair.
fn priority_key(playbook: &Playbook) -> (bool, ActionRiskLevel, u8, StackLayer) {
    let rule = playbook.trigger.rule;
    let severity_rank = match rule.severity {
        Severity::Outage | Severity::Degraded(_) => 0,
        Severity::Risk => 1,
        Severity::Advice => 2,
    };
    (playbook.is_read_only(), playbook.risk_level(), severity_rank, rule.layer())
}

/// Returns a warning about directory entries that are not loaded as playbooks, or `None` if there are none.
pub fn skipped_playbook_files_warning(dir: &Path) -> Option<String> {
    let entries = std::fs::read_dir(dir).ok()?.flatten().take(MAX_ENTRIES_SCANNED).map(|entry| entry.path());
    let mut ignored: Vec<PathBuf> =
        entries.filter(|path| !yaml::is_hidden(path) && !yaml::is_yaml_file(path)).collect();
    ignored.sort();
    let names = ignored.iter().take(MAX_SKIPPED_LISTED).filter_map(|path| path.file_name());
    let mut names: Vec<String> = names.map(|name| name.to_string_lossy().into_owned()).collect();
    if ignored.len() > MAX_SKIPPED_LISTED {
        names.push(format!("and {} more", ignored.len() - MAX_SKIPPED_LISTED));
    }
    if names.is_empty() {
        return None;
    }
    let rule = "Playbook files must end in .yaml or .yml and cannot be in a subdirectory";
    Some(format!("ignored in {}: {}. {rule}", dir.display(), names.join(", ")))
}
