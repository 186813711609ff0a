//! Resolves the cluster and node names on the command line, against the configuration or the journal.

use super::CliExit;
use super::output::report_usage_error;
use defib_config::{ClusterConfig, Config};
use defib_formats::yaml::suggest_or_list_candidates;
use defib_journal::JournalReader;

/// Fails with the list of configured clusters if `name` is not among them.
pub(super) fn require_configured_cluster(name: &str, config: &Config) -> Result<(), CliExit> {
    let names: Vec<_> = config.clusters.iter().map(|cluster| cluster.name.as_str()).collect();
    if names.contains(&name) {
        return Ok(());
    }
    Err(report_usage_error(&format!(
        "cluster \"{name}\" not found in {}; {}",
        config.file.display(),
        suggest_or_list_candidates(name, &names, "the configured clusters are")
    )))
}

/// The name under which the journal is read for `--cluster`. The cluster may have been renamed or removed since.
pub(super) fn resolve_journal_cluster_name(name: &str, config: &Config) -> Result<String, CliExit> {
    let is_unconfigured = !name.is_empty() && config.clusters.iter().all(|cluster| cluster.name != name);
    if is_unconfigured && let Some(recorded) = find_recorded_or_renamed_cluster(name, config) {
        return Ok(recorded);
    }
    require_configured_cluster(name, config)?;
    Ok(name.to_owned())
}

/// Returns `name` if the journal has rows under it, or else the name to which that cluster was renamed.
fn find_recorded_or_renamed_cluster(name: &str, config: &Config) -> Option<String> {
    let reader = JournalReader::open(&config.journal_dir).ok()?;
    let has_rows = !reader.recent_records(1, Some(name), &[]).ok()?.rows.is_empty();
    if has_rows {
        Some(name.to_owned())
    } else {
        reader.cluster_renames().ok()?.current_name_if_renamed(name).map(str::to_owned)
    }
}

/// Whether the journal belongs to a simulated outage (`defib rehearse`).
pub(super) fn has_simulation_journal(config: &Config) -> bool {
    JournalReader::open(&config.journal_dir).is_ok_and(|reader| reader.is_simulated())
}

/// Rejects a configuration whose journal belongs to a rehearsal. Its addresses are fictitious, and a response from one
/// of them would be mistaken for the simulation's.
pub(super) fn reject_simulation_journal(config: &Config) -> Result<(), CliExit> {
    if !has_simulation_journal(config) {
        return Ok(());
    }
    let file = config.file.display();
    let journal = config.journal_dir.display();
    Err(report_usage_error(&format!(
        "this command needs a real cluster, so no changes were made.\nThe journal in {journal} belongs to a \
         rehearsal (SIMULATION).\nWhile it runs:       defib --config {file} status\nAfterward:           defib \
         --config {file} history\nTo keep it running:  defib rehearse NAME --keep"
    )))
}

/// The named cluster, or the only one.
pub(super) fn select_cluster<'a>(requested: Option<&str>, config: &'a Config) -> Result<&'a ClusterConfig, CliExit> {
    match (requested, config.clusters.as_slice()) {
        (Some(name), clusters) => {
            require_configured_cluster(name, config)?;
            clusters.iter().find(|cluster| cluster.name == name).ok_or(CliExit::UsageError)
        }
        (None, [only]) => Ok(only),
        (None, several) => {
            let names: Vec<_> = several.iter().map(|cluster| cluster.name.as_str()).collect();
            Err(report_usage_error(&format!(
                "multiple clusters are configured; select one with --cluster ({})",
                names.join(", ")
            )))
        }
    }
}

/// Fails with the list of the cluster's nodes if `name` is not among them.
pub(super) fn require_configured_node(name: &str, cluster: &ClusterConfig) -> Result<(), CliExit> {
    let names: Vec<_> = cluster.nodes.iter().map(|node| node.name.as_str()).collect();
    if names.contains(&name) {
        return Ok(());
    }
    Err(report_usage_error(&format!(
        "node {name} not found in cluster \"{}\"; {}",
        cluster.name,
        suggest_or_list_candidates(name, &names, "its nodes are")
    )))
}
