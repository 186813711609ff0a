//! Lets only one process on this host repair a cluster. Pauses, limits and "one action at a time" are in its journal,
//! which another daemon does not see.
//!
//! A cluster is claimed by the addresses of its servers, because another configuration may give it another name.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;

use defib_config::{ClusterConfig, Config};
use defib_engine::interface::settings::OperatingMode;
use defib_engine::playbook::Playbook;
use defib_system::host_lock::HostLock;

use crate::engine_settings_from_config::allowed_playbooks;

#[derive(Debug, thiserror::Error)]
pub enum ClaimError {
    #[error(
        "another defib on this host repairs cluster \"{cluster}\" ({server}). Stop that one first, or let one of them \
         only observe"
    )]
    Taken { cluster: String, server: SocketAddr },
    #[error("cannot check whether another defib repairs the cluster")]
    Lock(#[from] io::Error),
}

/// Released when it is dropped.
#[derive(Debug, Default)]
pub(super) struct ClusterClaims(BTreeMap<SocketAddr, HostLock>);

impl ClusterClaims {
    /// Returns the claims that this process lacks for the clusters in which it starts or proposes repairs.
    pub(super) fn acquire_missing(&self, config: &Config, playbooks: &[Playbook]) -> Result<ClusterClaims, ClaimError> {
        self.acquire_for(repaired_clusters(config, playbooks))
    }

    pub(super) fn acquire_for<'a>(
        &self,
        clusters: impl IntoIterator<Item = &'a ClusterConfig>,
    ) -> Result<ClusterClaims, ClaimError> {
        let mut claims = BTreeMap::new();
        for cluster in clusters {
            for server in servers_of(cluster) {
                if !self.0.contains_key(&server) && !claims.contains_key(&server) {
                    let lock = HostLock::try_acquire(&format!("defib-repairs-{server}"))?;
                    claims.insert(
                        server,
                        lock.ok_or_else(|| ClaimError::Taken { cluster: cluster.name.clone(), server })?,
                    );
                }
            }
        }
        Ok(ClusterClaims(claims))
    }

    /// Adds the result of [`Self::acquire_missing`], and releases the claims that are no longer needed.
    pub(super) fn update(&mut self, added: ClusterClaims, config: &Config, playbooks: &[Playbook]) {
        let needed = BTreeSet::from_iter(repaired_clusters(config, playbooks).flat_map(servers_of));
        self.0.extend(added.0);
        self.0.retain(|server, _| needed.contains(server));
    }
}

fn repaired_clusters<'a>(config: &'a Config, playbooks: &'a [Playbook]) -> impl Iterator<Item = &'a ClusterConfig> {
    let clusters = config.clusters.iter().filter(|_| config.mode != OperatingMode::Observe);
    clusters.filter(|cluster| allowed_playbooks(cluster, playbooks).next().is_some())
}

fn servers_of(cluster: &ClusterConfig) -> impl Iterator<Item = SocketAddr> {
    cluster.nodes.iter().map(|node| {
        SocketAddr::new(node.address, if node.runs_apiserver() { cluster.ports.apiserver } else { cluster.ports.etcd })
    })
}
