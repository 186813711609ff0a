//! Tells a cluster's backup directory what the journal knows: the cluster's earlier names, and its UID.

use std::path::PathBuf;

use defib_backups::directory::BackupDirectory;
use defib_config::{ClusterConfig, Config};
use defib_engine::observation::ClusterUid;
use defib_engine::time::UnixMs;
use defib_journal::state_transfer_on_rename::{KnownNode, detect_renames};
use defib_journal::{JournalError, JournalReader};

use crate::engine_settings_from_config::configured_nodes_of;

#[derive(Debug)]
pub(crate) struct IdentitySource {
    journal_dir: PathBuf,
    configured_nodes: Vec<KnownNode>,
}

/// A cluster as the journal knows it.
#[derive(Debug, Default)]
pub(crate) struct ClusterIdentity {
    former_names: Vec<(String, UnixMs)>,
    pub(crate) uid: ClusterUid,
}

impl IdentitySource {
    pub(crate) fn new(config: &Config) -> IdentitySource {
        let configured_nodes = config.clusters.iter().flat_map(configured_nodes_of).collect();
        IdentitySource { journal_dir: config.journal_dir.clone(), configured_nodes }
    }

    /// Backups must also work on a host without a readable journal. There, only their records identify them.
    pub(crate) fn read(&self, cluster: &str) -> ClusterIdentity {
        self.read_journal(cluster).unwrap_or_default()
    }

    fn read_journal(&self, cluster: &str) -> Result<ClusterIdentity, JournalError> {
        let journal = JournalReader::open(&self.journal_dir)?;
        // No daemon may have run since the configuration was edited.
        let (pending, _) = detect_renames(&journal.known_nodes()?, &self.configured_nodes, 0);
        let pending_name = pending.new_cluster_names.iter().find(|(_, new)| *new == cluster).map(|(old, _)| old);
        let stored_name = pending_name.map_or(cluster, String::as_str);
        let recorded = journal.cluster_renames()?.former_names(stored_name).into_iter();
        let mut former_names = Vec::from_iter(recorded.map(|(name, at_ms)| (name, UnixMs(at_ms))));
        let now = defib_system::clock::Clock::start().now().wall;
        former_names.extend(pending_name.map(|name| (name.clone(), now)));
        let uid = journal.etcd_data_version(stored_name)?.map(|version| version.cluster_uid);
        Ok(ClusterIdentity { former_names, uid: uid.unwrap_or_default() })
    }
}

impl ClusterIdentity {
    pub(crate) fn apply_to(&self, directory: &BackupDirectory) {
        directory.state().former_names.clone_from(&self.former_names);
        directory.note_served(self.uid);
    }

    /// Returns `None` if the cluster has no scheduled backups.
    pub(crate) fn open_directory(&self, cluster: &ClusterConfig) -> Option<BackupDirectory> {
        let directory = BackupDirectory::new(&cluster.name, cluster.snapshot_schedule.as_ref()?);
        self.apply_to(&directory);
        Some(directory)
    }
}
