//! Compares a failing node with the healthy nodes, and a configuration with its previous state.

use std::collections::BTreeMap;
use std::time::Duration;

use super::fault_scope::FaultScope;
use super::{NodeLogsAndConfigs, systemd_unit_state};
use crate::interface::component_evidence::{ConfigDifference, DifferenceKind, NodeDifference};
use crate::observation::{
    ClusterChange, ClusterChangeKind, ConfigSummary, MachineMetrics, NodeName, NodeProgram, ServiceState,
};
use crate::reason::join_with_and;
use crate::state::store::ObservationStore;
use crate::time::UnixMs;

/// These options differ between the first node and the nodes that joined it.
const BOOTSTRAP_OPTIONS: [&str; 4] = ["--initial-cluster-state", "cluster-init", "server", "token"];
const MIN_CLOCK_DIFFERENCE_MS: u64 = 2_000;
/// An earlier boot is not shown with a fault.
const BOOT_LOOKBACK: Duration = Duration::from_secs(600);
/// An upgrade often stops a program first, and then writes its new configuration.
const MAX_STOP_BEFORE_CHANGE: Duration = Duration::from_secs(60);
/// Modification times are whole seconds, and a report takes several seconds to read.
const MODIFICATION_TIME_TOLERANCE: Duration = Duration::from_secs(10);
const MAX_DESCRIBED_DIFFERENCES: usize = 3;

fn compare_configs(actual: &ConfigSummary, expected: &ConfigSummary) -> Vec<ConfigDifference> {
    let mut differences = Vec::new();
    if actual.image != expected.image && !actual.image.is_empty() && !expected.image.is_empty() {
        differences.push(ConfigDifference::Image { actual: actual.image.clone(), expected: expected.image.clone() });
    }
    let extra = actual.option_names.difference(&expected.option_names);
    let missing = expected.option_names.difference(&actual.option_names);
    differences.extend(extra.cloned().map(ConfigDifference::ExtraOption));
    differences.extend(missing.cloned().map(ConfigDifference::MissingOption));
    if differences.is_empty() && actual.checksum != expected.checksum {
        differences.push(ConfigDifference::OtherContent);
    }
    differences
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

pub(super) fn find_config_change(
    node: &NodeName,
    (previous_read_at, previous): &(UnixMs, ConfigSummary),
    current: &ConfigSummary,
    read_at: UnixMs,
) -> Option<ClusterChange> {
    let differences = compare_configs(current, previous);
    if differences.is_empty() {
        return None;
    }
    let modified_at = read_at.earlier_by(current.modified_age);
    // After a file is deleted, the remaining files show only the time of an older change.
    let (earliest_at, latest_at) = if modified_at.later_by(MODIFICATION_TIME_TOLERANCE) < *previous_read_at {
        (*previous_read_at, read_at)
    } else {
        (modified_at.earlier_by(MAX_STOP_BEFORE_CHANGE), modified_at)
    };
    Some(ClusterChange {
        kind: ClusterChangeKind::MachineConfig,
        node: Some(node.clone()),
        earliest_at,
        latest_at,
        description: format!("{} on {node} {}", current.program.name(), describe_config_change(&differences)),
    })
}

/// Returns the differences of the first failing node that has any.
pub(super) fn compare_with_healthy_nodes(
    fault: &FaultScope,
    nodes: &BTreeMap<NodeName, NodeLogsAndConfigs>,
    store: &ObservationStore,
) -> Vec<NodeDifference> {
    for node in &fault.failing_nodes {
        let mut kinds = find_config_differences(node, fault, nodes, store);
        kinds.extend(find_version_differences(node, fault, store));
        kinds.extend(find_clock_and_boot_differences(node, fault, store));
        if !kinds.is_empty() {
            return kinds.into_iter().map(|kind| NodeDifference { node: node.clone(), kind }).collect();
        }
    }
    Vec::new()
}

fn find_config_differences(
    node: &NodeName,
    fault: &FaultScope,
    nodes: &BTreeMap<NodeName, NodeLogsAndConfigs>,
    store: &ObservationStore,
) -> Vec<DifferenceKind> {
    let mut kinds = Vec::new();
    for (_, program) in fault.relevant_logs.keys().filter(|(affected, _)| affected == node) {
        let config_on = |node: &NodeName| nodes.get(node)?.configs.get(program).map(|(_, config)| config);
        let healthy = Vec::from_iter(fault.healthy_nodes.iter().filter_map(config_on));
        let (Some(actual), [first, others @ ..]) = (config_on(node), &healthy[..]) else { continue };
        let has_crashed = || {
            matches!(systemd_unit_state(store, node, *program), Some(ServiceState::Failed | ServiceState::Restarting))
        };
        for difference in compare_configs(actual, first) {
            let is_unusual = match &difference {
                // The preferred VIP holder has its own `state` and `priority`.
                ConfigDifference::OtherContent if *program == NodeProgram::Keepalived && !has_crashed() => false,
                // Many files contain the node's own address, so two healthy nodes must show that this one does not.
                ConfigDifference::OtherContent => {
                    !others.is_empty() && others.iter().all(|other| other.checksum == first.checksum)
                }
                ConfigDifference::ExtraOption(name) | ConfigDifference::MissingOption(name)
                    if BOOTSTRAP_OPTIONS.contains(&name.as_str()) =>
                {
                    false
                }
                _ => others.iter().all(|other| compare_configs(actual, other).contains(&difference)),
            };
            if is_unusual {
                kinds.push(DifferenceKind::Config(*program, difference));
            }
        }
    }
    kinds
}

fn find_version_differences(node: &NodeName, fault: &FaultScope, store: &ObservationStore) -> Vec<DifferenceKind> {
    let mut kinds = Vec::new();
    for (software, actual) in store.change_tracker.last_known_versions(node) {
        let versions = fault.healthy_nodes.iter().flat_map(|healthy| store.change_tracker.last_known_versions(healthy));
        let mut healthy = versions.filter(|(name, _)| *name == software).map(|(_, version)| version);
        if let Some(expected) = healthy.next()
            && expected != actual
            && healthy.all(|other| other == expected)
        {
            kinds.push(DifferenceKind::Version { software, actual: actual.to_owned(), expected: expected.to_owned() });
        }
    }
    kinds
}

fn find_clock_and_boot_differences(
    node: &NodeName,
    fault: &FaultScope,
    store: &ObservationStore,
) -> Vec<DifferenceKind> {
    let metrics_of = |node: &NodeName| store.latest_node_data::<MachineMetrics>(node);
    let Some(actual) = metrics_of(node) else { return Vec::new() };
    let healthy = || fault.healthy_nodes.iter().filter_map(metrics_of);
    let offset_from = |other: &MachineMetrics| {
        let offset_ms = actual.clock_offset_ms?.saturating_sub(other.clock_offset_ms?);
        let uncertainty_ms = actual.clock_uncertainty_ms.saturating_add(other.clock_uncertainty_ms);
        Some((offset_ms.unsigned_abs().saturating_sub(uncertainty_ms), offset_ms))
    };
    let recent_boot = |metrics: &MachineMetrics| {
        let booted_at = UnixMs(0).later_by(Duration::from_secs(metrics.boot_time_s));
        (booted_at >= fault.began_at.earlier_by(BOOT_LOOKBACK)).then_some(booted_at)
    };
    let mut kinds = Vec::new();
    if let Some((MIN_CLOCK_DIFFERENCE_MS.., offset_ms)) = healthy().filter_map(offset_from).min() {
        kinds.push(DifferenceKind::ClockOffset { offset_ms });
    }
    if let Some(booted_at) = recent_boot(actual)
        && healthy().all(|other| recent_boot(other).is_none())
    {
        kinds.push(DifferenceKind::RecentBoot { booted_at });
    }
    kinds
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
