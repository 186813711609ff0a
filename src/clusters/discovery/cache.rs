//! Remembers the nodes of each cluster, for a later run in which the API is down.
//!
//! There is one JSON file per server URL and CA. It holds names, addresses and ports, and no credentials.

use std::io;
use std::path::{Path, PathBuf};

use defib_system::{input_file, private_files};
use serde::{Deserialize, Serialize};

use super::{DiscoveredCluster, NodeSource, config_entry};
use crate::client::kubectl::KubectlClient;
use crate::client::kubernetes::sha256_hex;

const FORMAT_VERSION: u32 = 1;
const MAX_FILE_BYTES: u64 = 256 * 1024;
/// Tools such as kind create a new CA for every cluster, so the oldest files are removed.
const MAX_FILES: usize = 256;
const FILE_PREFIX: &str = "cluster-";

/// Why a cache file is not used.
#[derive(Debug, thiserror::Error)]
pub enum DiscoveryCacheError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the file is corrupt")]
    Corrupt,
    #[error("the file has format version {0}, expected {FORMAT_VERSION}")]
    OtherVersion(u32),
}

#[derive(Serialize, Deserialize)]
struct CacheFile<T> {
    version: u32,
    cluster: T,
}

/// The cache file of one cluster.
#[derive(Debug)]
pub struct DiscoveryCache {
    pub file: PathBuf,
}

impl DiscoveryCache {
    pub fn new(dir: &Path, client: &KubectlClient) -> DiscoveryCache {
        let key = [format!("{}\n", client.server()).as_bytes(), client.ca_pem().unwrap_or_default()].concat();
        let digest = sha256_hex(&key);
        DiscoveryCache { file: dir.join(format!("{FILE_PREFIX}{digest:.32}.json")) }
    }

    /// Returns `None` if there is no file.
    ///
    /// # Errors
    /// The file cannot be read, or was not written by this version.
    pub fn load(&self) -> Result<Option<DiscoveredCluster>, DiscoveryCacheError> {
        let bytes = match input_file::read_with_size_limit(&self.file, MAX_FILE_BYTES) {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                return Ok(None);
            }
            result => result?,
        };
        let CacheFile::<serde_json::Value> { version, cluster } =
            serde_json::from_slice(&bytes).map_err(|_| DiscoveryCacheError::Corrupt)?;
        if version != FORMAT_VERSION {
            return Err(DiscoveryCacheError::OtherVersion(version));
        }
        serde_json::from_value(cluster).ok().filter(is_plausible).map(Some).ok_or(DiscoveryCacheError::Corrupt)
    }

    /// Replaces the file atomically, if the API listed the cluster's nodes or the cluster is managed.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn store(&self, cluster: &DiscoveredCluster) -> io::Result<()> {
        // With limited RBAC, a self-managed cluster that runs a cloud provider's Kubernetes build looks managed. That
        // result must not overwrite the nodes that a more privileged user has listed.
        let is_new_managed_cluster = cluster.is_managed() && !self.file.exists();
        if cluster.node_source != NodeSource::Api && !is_new_managed_cluster {
            return Ok(());
        }
        let dir = private_files::parent_dir(&self.file);
        private_files::create_private_dir_all(dir)?;
        let text = serde_json::to_string_pretty(&CacheFile { version: FORMAT_VERSION, cluster })?;
        private_files::write_atomic(&self.file, &text)?;
        remove_oldest_files(dir)
    }
}

/// Returns whether discovery can have produced this cluster. Its names end up in YAML and in printed commands.
fn is_plausible(cluster: &DiscoveredCluster) -> bool {
    let has_valid_nodes = cluster.nodes.iter().all(|node| {
        node.name == config_entry::sanitized_node_name(Some(&node.name), node.address) && !node.address.is_unspecified()
    });
    let has_apiserver = cluster.endpoint_only_reason.is_some() || cluster.nodes.iter().any(|node| node.runs_apiserver);
    let has_ports = cluster.apiserver_port != 0 && cluster.etcd_port != 0;
    has_valid_nodes && has_apiserver && has_ports && cluster.nodes.len() <= defib_config::MAX_CONTROL_PLANE_NODES
}

fn remove_oldest_files(dir: &Path) -> io::Result<()> {
    let entries = std::fs::read_dir(dir)?.flatten();
    let cache_entries = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(FILE_PREFIX));
    let mut files: Vec<_> =
        cache_entries.filter_map(|entry| Some((entry.metadata().ok()?.modified().ok()?, entry.path()))).collect();
    files.sort();
    files.iter().rev().skip(MAX_FILES).try_for_each(|(_, file)| std::fs::remove_file(file))
}

/// Stores a platform as its `distribution` keyword.
pub(super) mod platform_keyword {
    use defib_engine::platform::Platform;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(in crate::discovery) fn serialize<S: Serializer>(
        platform: &Platform,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(platform.keyword())
    }

    pub(in crate::discovery) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Platform, D::Error> {
        Platform::from_keyword(&String::deserialize(deserializer)?)
            .ok_or_else(|| D::Error::custom("unknown distribution"))
    }
}
