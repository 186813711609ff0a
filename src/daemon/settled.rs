//! The settings that are in force, in the form that readers see, and that the journal's `start` row stores.

use defib_engine::fleet::FleetSettings;
use defib_engine::proof::PlaybookProof;

use crate::api::WatchedCluster;
use crate::compose;
use crate::config::{ClusterConfig, Config};
use crate::hub::HubSettings;
use crate::journal::body::StartBody;

/// The current settings, for readers.
pub(super) fn settled(config: &Config, settings: &FleetSettings, without_journal: Option<String>) -> HubSettings {
    let armed =
        |name: &str| settings.clusters.get(name).map(|cluster| cluster.allowed_playbooks.iter().cloned().collect());
    let watched = |cluster: &ClusterConfig| WatchedCluster {
        allowed_playbooks: armed(&cluster.name).unwrap_or_default(),
        ..compose::watched(cluster, config.clusters.len() > 1)
    };
    let watched = config.clusters.iter().map(watched).collect();
    HubSettings { mode: config.mode, clusters: watched, without_journal, ..of_program(settings) }
}

/// The same without the clusters.
pub(super) fn of_program(settings: &FleetSettings) -> HubSettings {
    let harmless =
        settings.playbooks.iter().filter(|one| one.proof == PlaybookProof::Harmless).map(|one| one.name.clone());
    let canaries = !settings.network_checks.is_empty();
    HubSettings {
        mode: settings.mode,
        has_network_checks: canaries,
        read_only_playbooks: harmless.collect(),
        ..HubSettings::default()
    }
}

/// The part of the `start` row that describes the program and its settings, without its clusters.
pub(super) fn started(settings: &FleetSettings) -> StartBody {
    StartBody {
        pid: std::process::id(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        mode: settings.mode.to_string(),
        allowed_playbooks: Some(
            settings.clusters.values().flat_map(|cluster| cluster.allowed_playbooks.iter().cloned()).collect(),
        ),
        ..StartBody::default()
    }
}

/// `prod (3 nodes, vip 192.0.2.100:6443)`.
pub(super) fn cluster_words(cluster: &ClusterConfig) -> String {
    let vip = cluster.vip.as_ref().map_or_else(|| "no vip".to_owned(), |vip| format!("vip {vip}"));
    format!("{} ({} nodes, {vip})", cluster.name, cluster.nodes.len())
}
