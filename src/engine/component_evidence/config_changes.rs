//! Finds what has changed on a node, by comparing its report with the previous one.
//!
//! Without a previous value, a part of a Talos machine configuration counts if it was written right after an apply.

use std::time::Duration;

use super::NodeLogsAndConfigs;
use super::differences::compare_configs;
use crate::interface::component_evidence::ConfigDifference;
use crate::observation::{
    ClusterChange, ClusterChangeKind, ComponentReport, ConfigSummary, NodeName, NodeSetting, SettingName,
};
use crate::reason::join_with_and;
use crate::time::UnixMs;

/// An upgrade often stops a program first, and then writes its new configuration.
const MAX_STOP_BEFORE_CHANGE: Duration = Duration::from_secs(60);
/// Modification times are whole seconds, and a report takes several seconds to read.
const MODIFICATION_TIME_TOLERANCE: Duration = Duration::from_secs(10);
/// A fault begins when the node goes down, which may be this long before its boot.
const MAX_REBOOT_TIME: Duration = Duration::from_secs(600);
const MAX_DESCRIBED_DIFFERENCES: usize = 3;
/// A certificate renewal rewrites about twenty files.
const MAX_LISTED_SETTINGS: usize = 5;

struct Comparison<'a> {
    node: &'a NodeName,
    previous: &'a NodeLogsAndConfigs,
    read_at: UnixMs,
    /// The applies of a machine configuration that no earlier report had.
    new_applies: Vec<UnixMs>,
    /// The node's boot since its settings were last read.
    booted_at: Option<UnixMs>,
}

pub(super) fn find_changes(
    node: &NodeName,
    previous: &NodeLogsAndConfigs,
    report: &ComponentReport,
    read_at: UnixMs,
) -> Vec<ClusterChange> {
    let mut changes = Vec::new();
    let mut new_applies = Vec::new();
    let known_until = previous.last_config_apply_at.map(|at| at.later_by(MODIFICATION_TIME_TOLERANCE));
    for apply in report.config_applies.iter().filter(|apply| apply.age <= ClusterChange::LOOKBACK) {
        let at = read_at.earlier_by(apply.age);
        if Some(at) > known_until {
            new_applies.push(at);
            changes.push(ClusterChange::config_apply(node, at));
            changes.extend(apply.restarted_programs.iter().map(|program| {
                let text = format!("a machine configuration restarted {} on {node}", program.name());
                let change = ClusterChange::new(ClusterChangeKind::MachineConfig, Some(node), (at, at), text);
                change.affecting(Some(*program)).with_transition(program.name(), "", "restarted")
            }));
        }
    }
    let booted_at = report.uptime.map(|uptime| read_at.earlier_by(uptime)).filter(|at| *at > previous.settings.0);
    let comparison = Comparison { node, previous, read_at, new_applies, booted_at };
    let pod_changes = Vec::from_iter(report.configs.iter().filter_map(|config| comparison.config_change(config)));
    let mut settings = report.settings.clone();
    // Talos also rewrites the policies for a new image or a new scheduler setting.
    if !pod_changes.is_empty() && !previous.configs.is_empty() {
        settings.retain(|setting| setting.name != SettingName::PolicyFiles);
    }
    changes.extend(pod_changes.into_iter().chain(comparison.setting_changes(&settings)));
    changes
}

/// Whether `known` is a file that a complete listing no longer has.
pub(super) fn is_deleted_file(known: &NodeSetting, current: &[NodeSetting]) -> bool {
    is_file(known) && current.iter().any(is_file) && current.iter().all(|setting| setting.name != known.name)
}

fn is_file(setting: &NodeSetting) -> bool {
    matches!(setting.name, SettingName::File(_))
}

impl Comparison<'_> {
    /// Returns the time of the apply that explains a modification of this age.
    fn apply_before(&self, modified_age: Duration) -> Option<(UnixMs, UnixMs)> {
        let modified_at = self.read_at.earlier_by(modified_age);
        let is_close = |at: &&UnixMs| at.abs_diff(modified_at) <= MODIFICATION_TIME_TOLERANCE;
        self.new_applies.iter().rfind(is_close).map(|at| (*at, *at))
    }

    /// Returns the earliest and the latest time of a change since `previous_read_at`.
    fn time_of_change(&self, previous_read_at: UnixMs, modified_age: Option<Duration>) -> (UnixMs, UnixMs) {
        // After a file is deleted, the remaining files show only the time of an older change.
        let is_since_read = |at: &UnixMs| at.later_by(MODIFICATION_TIME_TOLERANCE) >= previous_read_at;
        let modified_at = modified_age.map(|age| self.read_at.earlier_by(age)).filter(is_since_read);
        let by_modification = modified_at.map(|at| (at.earlier_by(MAX_STOP_BEFORE_CHANGE), at));
        let by_apply = self.new_applies.last().map(|at| (*at, *at));
        let by_boot = self.booted_at.map(|at| (at.earlier_by(MAX_REBOOT_TIME).max(previous_read_at), at));
        by_modification.or(by_apply).or(by_boot).unwrap_or((previous_read_at, self.read_at))
    }

    fn config_change(&self, current: &ConfigSummary) -> Option<ClusterChange> {
        let value = |config: &ConfigSummary| format!("{} {}", config.checksum, config.image);
        let (differences, times, before) = match self.previous.configs.get(&current.program) {
            Some((read_at, known)) => (
                compare_configs(current, known),
                self.time_of_change(*read_at, Some(current.modified_age)),
                value(known),
            ),
            None => (vec![ConfigDifference::OtherContent], self.apply_before(current.modified_age)?, String::new()),
        };
        let name = current.program.name();
        (!differences.is_empty()).then(|| {
            let text = format!("{name} on {} {}", self.node, describe_config_change(&differences));
            let change = ClusterChange::new(ClusterChangeKind::MachineConfig, Some(self.node), times, text);
            change.affecting(Some(current.program)).with_transition(name, &before, &value(current))
        })
    }

    fn setting_changes(&self, current: &[NodeSetting]) -> Vec<ClusterChange> {
        let deleted = self.previous.settings.1.iter().filter(|known| is_deleted_file(known, current));
        let deleted = Vec::from_iter(deleted.map(|known| NodeSetting {
            name: known.name.clone(),
            value: String::new(),
            modified_age: None,
        }));
        let mut changes = Vec::from_iter(current.iter().chain(&deleted).filter_map(|new| self.setting_change(new)));
        if changes.len() > MAX_LISTED_SETTINGS {
            let rest = changes.split_off(MAX_LISTED_SETTINGS - 1);
            let earliest_at = rest.iter().map(|change| change.earliest_at).fold(self.read_at, UnixMs::min);
            let latest_at = rest.iter().map(|change| change.latest_at).fold(earliest_at, UnixMs::max);
            let text = format!("{} more files on {} were changed", rest.len(), self.node);
            let times = (earliest_at, latest_at);
            changes.push(ClusterChange::new(ClusterChangeKind::NodeSetting, Some(self.node), times, text));
        }
        changes
    }

    fn setting_change(&self, current: &NodeSetting) -> Option<ClusterChange> {
        let NodeSetting { name, value, modified_age } = current;
        let (previous_read_at, previous) = &self.previous.settings;
        let known = previous.iter().find(|known| known.name == *name).map(|known| known.value.as_str());
        let is_new_file = is_file(current) && previous.iter().any(is_file);
        let known = known.or(is_new_file.then_some("")).filter(|_| !name.is_counter());
        let times = match known {
            Some(known) if known == value => return None,
            Some(_) => self.time_of_change(*previous_read_at, *modified_age),
            // Talos keeps the VIP in one resource with other addresses.
            None if *name == SettingName::Vip && !value.is_empty() => return None,
            None => self.apply_before((*modified_age)?)?,
        };
        let phrase = match (known, value.as_str()) {
            (None, "") => "was left not configured".to_owned(),
            (Some(""), _) => "was added".to_owned(),
            (Some(_), "") => "was removed".to_owned(),
            (Some(known), _) if !name.has_opaque_value() => format!("changed from {known} to {value}"),
            _ => "was changed".to_owned(),
        };
        let cause =
            if modified_age.is_none() && !is_file(current) && self.booted_at.is_some() { " across a boot" } else { "" };
        let kind = if name.is_from_machine_config() {
            ClusterChangeKind::MachineConfig
        } else {
            ClusterChangeKind::NodeSetting
        };
        let change =
            ClusterChange::new(kind, Some(self.node), times, format!("{name} on {} {phrase}{cause}", self.node));
        Some(change.affecting(name.program()).with_transition(&name.to_string(), known.unwrap_or_default(), value))
    }
}

/// Returns a verb phrase such as `had options --a and --b added`.
fn describe_config_change(differences: &[ConfigDifference]) -> String {
    let mut phrases = Vec::new();
    let mut added = Vec::new();
    let mut removed = Vec::new();
    for difference in differences.iter().take(MAX_DESCRIBED_DIFFERENCES) {
        match difference {
            ConfigDifference::Image { actual, .. } => phrases.push(format!("switched to image {actual}")),
            ConfigDifference::ExtraOption(name) => added.push(name),
            ConfigDifference::MissingOption(name) => removed.push(name),
            ConfigDifference::OtherContent => phrases.push("was reconfigured".to_owned()),
        }
    }
    let mut option_changes = Vec::new();
    for (names, verb) in [(added, "added"), (removed, "removed")] {
        if !names.is_empty() {
            let noun = if names.len() == 1 { "option" } else { "options" };
            option_changes.push(format!("{noun} {} {verb}", join_with_and(&names)));
        }
    }
    if !option_changes.is_empty() {
        phrases.push(format!("had {}", join_with_and(&option_changes)));
    }
    let omitted_note = if differences.len() > MAX_DESCRIBED_DIFFERENCES { " (among other changes)" } else { "" };
    format!("{}{omitted_note}", join_with_and(&phrases))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn config_change_groups_options_of_one_kind() {
        let added = |name: &str| ConfigDifference::ExtraOption(name.to_owned());
        let removed = |name: &str| ConfigDifference::MissingOption(name.to_owned());
        assert_eq!(describe_config_change(&[added("--a")]), "had option --a added");
        assert_eq!(
            describe_config_change(&[added("--a"), added("--b"), removed("--c"), removed("--d")]),
            "had options --a and --b added and option --c removed (among other changes)"
        );
    }
}
