//! Converts the current settings for the hub and for the journal's `start` row.

use defib_config::{ClusterConfig, Config};
use defib_engine::fleet::FleetSettings;
use defib_engine::safety::proof::PlaybookProof;
use defib_journal::body::StartBody;
use defib_presentation::api::WatchedCluster;
use defib_presentation::hub::HubSettings;

use crate::compose;
use crate::wording::pluralize;

pub(super) fn hub_settings(config: &Config, settings: &FleetSettings, without_journal: Option<String>) -> HubSettings {
    let allowed =
        |name: &str| settings.clusters.get(name).map(|cluster| cluster.allowed_playbooks.iter().cloned().collect());
    let describe = |cluster: &ClusterConfig| WatchedCluster {
        allowed_playbooks: allowed(&cluster.name).unwrap_or_default(),
        ..compose::cluster_info(cluster, config.clusters.len() > 1)
    };
    let watched = config.clusters.iter().map(describe).collect();
    HubSettings { mode: config.mode, clusters: watched, without_journal, ..global_hub_settings(settings) }
}

/// Like [`hub_settings`], without the clusters.
pub(super) fn global_hub_settings(settings: &FleetSettings) -> HubSettings {
    let read_only = settings
        .playbooks
        .iter()
        .filter(|playbook| playbook.proof == PlaybookProof::Harmless)
        .map(|playbook| playbook.name.clone());
    let has_network_checks = !settings.network_checks.is_empty();
    HubSettings {
        mode: settings.mode,
        has_network_checks,
        read_only_playbooks: read_only.collect(),
        ..HubSettings::default()
    }
}

/// The part of the `start` row that describes the program and its settings, without its clusters.
pub(super) fn start_record(settings: &FleetSettings) -> StartBody {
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

/// `prod (3 nodes, VIP 192.0.2.100:6443)`.
pub(super) fn describe_cluster(cluster: &ClusterConfig) -> String {
    let vip = match &cluster.vip {
        Some(vip) => format!("VIP {vip}"),
        None => "no VIP".to_owned(),
    };
    format!("{} ({}, {vip})", cluster.name, pluralize(cluster.nodes.len(), "node"))
}
