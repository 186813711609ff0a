//! Reads Talos nodes with the operator's talosconfig, and plans their restore. Changes nothing on them.
//!
//! Talos runs no command for defib, so each member's database is copied to this host and checked here.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use defib_backups::database::{DatabaseContent, StoredMember, visit_changes};
use defib_backups::partial_file::{PartialFile, remove_if_present};
use defib_clusters::client::etcd::stored_node_address;
use defib_clusters::client::talos::{DirectoryEntry, EtcdDataLocation, TalosClient};
use defib_clusters::etcd_snapshot::{STREAM_IDLE_TIMEOUT, SnapshotError, SnapshotStream};
use defib_clusters::guided_recovery::etcd_node_state::{
    DatabaseState, DatabaseSummary, EtcdNodeState, ListedMember, MemberReport, MemberStatus, ResponseHeader,
};
use defib_config::{ClusterConfig, NodeConfig};
use defib_engine::observation::{EtcdStatus, ServiceState, is_same_hostname};
use defib_engine::reviewed_versions::ReviewedProgram;
use defib_engine::version_traits::VersionTrait;
use defib_system::clock::Clock;
use defib_transport::ProbeError;
use defib_transport::credential_cache::CredentialCache;
use tokio::runtime::Runtime;

use super::plan::{Erasure, PlannedNode, RecoveryPlan, RestoreSource, Worker};
use super::plan_store::PlanStore;
use super::planner::Restore;
use super::refusal::{Refusal, check_version};
use super::snapshot::inspect_file;
use super::survey::{InspectedNode, Survey, responds_over_tcp};
use crate::guided_recovery::{RecoveryError, Result};

pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const DATA_DIR: &str = "/var/lib/etcd";
const DATABASE_FILE: &str = "/var/lib/etcd/member/snap/db";
const PEER_PORT: u16 = 2380;
const MAX_WORKERS: usize = 5_000;
/// The directories in which workloads keep data on EPHEMERAL. `/opt` is an overlay on it.
const LOCAL_DATA_DIRS: [&str; 4] = ["/var", "/var/lib", "/var/mnt", "/opt"];
/// What Talos and Kubernetes create again.
const RECREATED_DIRS: [&str; 12] = [
    "/opt/cni",
    "/opt/containerd",
    "/var/lib",
    "/var/lib/cni",
    "/var/lib/containerd",
    "/var/lib/etcd",
    "/var/lib/kubelet",
    "/var/lock",
    "/var/log",
    "/var/mnt",
    "/var/run",
    "/var/system",
];

/// The nodes of one cluster, reached with the role `os:admin`.
pub(crate) struct AdminTalosAccess<'a> {
    pub(crate) cluster: &'a ClusterConfig,
    pub(crate) credential: Arc<CredentialCache>,
    /// How long a step waits for each of its conditions.
    pub(crate) timeout: Duration,
    pub(crate) store: &'a PlanStore,
    pub(crate) runtime: &'a Runtime,
}

/// One node, over its own connection. A connection does not outlive a reboot, so none is kept.
pub(super) struct TalosNode<'a> {
    pub(super) name: &'a str,
    pub(super) client: TalosClient,
    runtime: &'a Runtime,
}

/// The state of Talos's etcd service, and the content of its data directory.
pub(super) struct MemberFiles {
    pub(super) service: ServiceState,
    /// Talos's last message about the service. A restore that Talos could not carry out shows only here.
    pub(super) service_message: String,
    pub(super) entries: Vec<DirectoryEntry>,
}

impl TalosNode<'_> {
    pub(super) fn call<T, E: std::error::Error + Send + Sync + 'static>(
        &self,
        call: impl Future<Output = std::result::Result<T, E>>,
    ) -> Result<T> {
        let to_error = |error: E| RecoveryError::Talos { node: self.name.to_owned(), source: error.into() };
        self.runtime.block_on(call).map_err(to_error)
    }

    pub(super) fn member_files(&self) -> Result<MemberFiles> {
        let services = self.call(self.client.services(CALL_TIMEOUT))?;
        let has_dir = self.list("/var/lib", 1)?.iter().any(|entry| entry.path == DATA_DIR);
        let entries = if has_dir { self.list(DATA_DIR, 3)? } else { Vec::new() };
        let service = services.etcd().map_or(ServiceState::Waiting, |service| service.state);
        let service_message = services.etcd().map(|etcd| etcd.last_event_message.clone()).unwrap_or_default();
        Ok(MemberFiles { service, service_message, entries })
    }

    /// Checks Talos, and etcd if it runs. A stopped etcd's version is in its database.
    pub(super) fn check_versions(&self) -> Result<()> {
        let talos = self.call(self.client.services(CALL_TIMEOUT))?.os_version;
        check_version(ReviewedProgram::Talos, &talos, self.name)?;
        let etcd = self.member_status(&self.member_files()?).0.map(|status| status.version);
        Ok(check_version(ReviewedProgram::Etcd, &etcd.unwrap_or_default(), self.name)?)
    }

    fn list(&self, dir: &str, depth: u8) -> Result<Vec<DirectoryEntry>> {
        self.call(self.client.list_directory(dir, depth, CALL_TIMEOUT))
    }

    /// Returns the member's status if it responds, and whether it is a voter with quorum.
    pub(super) fn member_status(&self, files: &MemberFiles) -> (Option<EtcdStatus>, bool) {
        let status = (files.service == ServiceState::Running).then(|| self.call(self.client.etcd_status(CALL_TIMEOUT)));
        let status = status.and_then(Result::ok);
        let has_leader = status.as_ref().is_some_and(|status| !status.is_learner && status.leader_id != 0);
        (status, has_leader && self.call(self.client.check_etcd_quorum(CALL_TIMEOUT)).is_ok())
    }

    /// Copies the database to `file`, even a damaged one, and returns its content if it is intact. Prefers a snapshot,
    /// because the file of a running member changes while it is read.
    pub(super) fn copy_database(&self, file: &Path, is_responding: bool) -> Result<Option<DatabaseContent>> {
        for is_snapshot in [true, false].into_iter().skip(usize::from(!is_responding)) {
            let output = PartialFile::recreate(file).map_err(RecoveryError::for_file(file))?;
            let copied = self.runtime.block_on(async {
                let stream = if is_snapshot {
                    self.client.start_etcd_snapshot(STREAM_IDLE_TIMEOUT).await?
                } else {
                    self.client.start_reading_file(DATABASE_FILE, STREAM_IDLE_TIMEOUT).await?
                };
                SnapshotStream::Talos(stream).write_to(&output.file, file).await
            });
            match copied {
                Err(SnapshotError::Write(file, error)) => return Err(RecoveryError::LocalFile(file, error)),
                Err(_) if is_snapshot => continue,
                copied => self.call(async { copied })?,
            };
            output.persist().map_err(RecoveryError::for_file(file))?;
            if let Ok(content) = inspect_file(file)? {
                return Ok(Some(content));
            }
        }
        Ok(None)
    }

    /// Lists what a wipe of EPHEMERAL destroys for good. If the mounts are unknown, that includes other disks.
    fn local_data(&self) -> Result<Vec<String>> {
        let mounts = self.call(self.client.mounts(CALL_TIMEOUT)).unwrap_or_default();
        let device_of = |path: &str| mounts.iter().rfind(|(_, at)| at == path).map(|(device, _)| device);
        let mut found: Vec<String> = Vec::new();
        for dir in LOCAL_DATA_DIRS {
            if !dir.starts_with("/var/") || found.iter().any(|path| path == dir) {
                found.extend(self.list(dir, 1)?.into_iter().map(|entry| entry.path));
            }
        }
        let is_on_other_disk = |path| device_of(path).is_some_and(|device| Some(device) != device_of("/var"));
        Ok(found
            .iter()
            .filter(|path| !RECREATED_DIRS.contains(&path.as_str()) && !is_on_other_disk(path))
            .cloned()
            .collect())
    }
}

impl MemberFiles {
    pub(super) fn database(&self) -> Option<&DirectoryEntry> {
        self.entries.iter().find(|entry| entry.path == DATABASE_FILE)
    }
}

impl AdminTalosAccess<'_> {
    pub(super) fn connect<'n>(&'n self, name: &'n str, address: IpAddr) -> TalosNode<'n> {
        let client = TalosClient::new(Arc::clone(&self.credential), SocketAddr::new(address, self.cluster.ports.talos));
        TalosNode { name, client, runtime: self.runtime }
    }

    /// A change is sent only to the machine that was inspected.
    pub(super) fn node<'n>(&'n self, planned: &'n PlannedNode) -> TalosNode<'n> {
        let node = self.connect(&planned.name, planned.address);
        TalosNode { client: node.client.with_expected_hostname(&planned.member_name), ..node }
    }

    /// The copy that the inspection made of a node's database.
    pub(super) fn inspected_copy(&self, node: &str) -> PathBuf {
        self.store.temporary_file(&format!("node-{node}"))
    }

    pub(super) fn check_powered_off(&self, declared_failed: &[String]) -> Result<Vec<NodeConfig>> {
        let nodes =
            Vec::from_iter(self.cluster.nodes.iter().filter(|node| declared_failed.contains(&node.name)).cloned());
        match nodes.iter().find(|node| responds_over_tcp(self.cluster, node, self.cluster.ports.talos)) {
            Some(node) => Err(Refusal::NotPoweredOff(node.name.clone()).into()),
            None => Ok(nodes),
        }
    }

    /// Inspects every node that is not declared powered off.
    pub(crate) fn survey(&self, declared_failed: &[String]) -> Result<Survey> {
        let mut survey = Survey { powered_off: self.check_powered_off(declared_failed)?, ..Survey::default() };
        let mut states = Vec::new();
        for config in self.cluster.nodes.iter().filter(|node| !declared_failed.contains(&node.name)) {
            let node = self.connect(&config.name, config.address);
            match self.runtime.block_on(node.client.machine_identity(CALL_TIMEOUT)).map_err(ProbeError::from) {
                Err(ProbeError::ServerFailed(failure)) => {
                    survey.unreachable.push((config.clone(), failure.to_string()))
                }
                identity => states.push((config, self.inspect(&node, node.call(async { identity })?.host_name)?)),
            }
        }
        // The peers may use another network, and a node without data does not know its own peer URL.
        let members = Vec::from_iter(states.iter().flat_map(|(_, state)| state.report.members.clone()));
        let learners = states.iter().filter(|(_, state)| state.is_learner);
        let learners = Vec::from_iter(learners.map(|(_, state)| state.member_name.clone()));
        for (config, mut state) in states {
            state.report.members.iter_mut().for_each(|member| member.is_learner |= learners.contains(&member.name));
            let member = members.iter().find(|member| member.name == state.member_name);
            let default_url = format!("https://{}", SocketAddr::new(config.address, PEER_PORT));
            state.peer_url = member.and_then(|member| member.peer_urls.first().cloned()).unwrap_or(default_url);
            survey.nodes.push(InspectedNode::new(config, state)?);
        }
        Ok(survey)
    }

    fn inspect(&self, node: &TalosNode<'_>, member_name: String) -> Result<EtcdNodeState> {
        node.check_versions()?;
        if !node.call(node.client.has_type_controlplane(CALL_TIMEOUT))? {
            return Err(Refusal::NotControlPlaneType(node.name.to_owned()).into());
        }
        let files = node.member_files()?;
        let (status, has_quorum) = node.member_status(&files);
        let copy = self.inspected_copy(node.name);
        remove_if_present(&copy).map_err(RecoveryError::for_file(&copy))?;
        let has_database = files.database().is_some() || status.is_some();
        let content = if has_database { node.copy_database(&copy, status.is_some())? } else { None };
        let database = match &content {
            Some(DatabaseContent { revision: 0, .. }) => DatabaseState::Missing,
            Some(content) => DatabaseState::Intact(DatabaseSummary { revision: content.revision, key_count: None }),
            None if has_database => DatabaseState::Damaged,
            None => DatabaseState::Missing,
        };
        let DatabaseContent { revision, cluster_uid, members, cluster_version, .. } = content.unwrap_or_default();
        let version = cluster_version.unwrap_or_default();
        check_version(ReviewedProgram::Etcd, &version, node.name)?;
        // Talos does not relay the cluster ID.
        let header = ResponseHeader { cluster_id: 0, revision };
        Ok(EtcdNodeState {
            member_name,
            is_learner: status.as_ref().is_some_and(|status| status.is_learner),
            data_dir: DATA_DIR.to_owned(),
            // Talos restarts a member with a damaged database every few seconds.
            is_running: status.is_some()
                || files.service == ServiceState::Running && database != DatabaseState::Damaged,
            report: MemberReport {
                status: status.map(|status| MemberStatus { header, errors: status.errors }),
                members: listed_members(members, &version),
                has_quorum,
            },
            cluster_uid,
            database,
            time_since_last_write: files
                .database()
                .map(|file| Clock::start().now().wall.duration_since(file.modified_at)),
            ..EtcdNodeState::default()
        })
    }

    pub(crate) fn plan_restore(
        &self,
        survey: &Survey,
        restore: Restore<'_>,
        data: RestoreSource,
    ) -> Result<RecoveryPlan> {
        // A node without data joins any member that has quorum, so such a member goes first. The source goes last, so
        // that a canceled restore leaves it its data.
        let mut nodes = Vec::from_iter(&survey.nodes);
        nodes.sort_by_key(|node| (!node.state.report.has_quorum, node.identity == restore.source.identity));
        let erasures = nodes.iter().map(|node| Ok((node.identity.clone(), self.plan_erasure(&node.identity)?)));
        let erasures = erasures.collect::<Result<_>>()?;
        let file = data.local_snapshot().cloned().unwrap_or_else(|| self.inspected_copy(&restore.source.identity.name));
        let workers = self.read_workers(&file, survey).map_err(RecoveryError::for_file(&file))?;
        Ok(RecoveryPlan::for_talos_restore(data, restore.source.identity.clone(), erasures, restore.discarded, workers))
    }

    /// Returns `None` for a node that has no etcd data, and is therefore not wiped.
    fn plan_erasure(&self, planned: &PlannedNode) -> Result<Option<Erasure>> {
        let node = self.node(planned);
        if node.member_files()?.entries.is_empty() {
            return Ok(None);
        }
        Ok(Some(match node.call(node.client.etcd_data_location(CALL_TIMEOUT))? {
            EtcdDataLocation::Dedicated => Erasure::EtcdPartition,
            EtcdDataLocation::EphemeralPartition => Erasure::EphemeralPartition { local_data: node.local_data()? },
        }))
    }

    /// The Node objects in the data to restore are the only list of workers that needs no running cluster.
    fn read_workers(&self, file: &Path, survey: &Survey) -> std::io::Result<Vec<Worker>> {
        let mut addresses = BTreeMap::new();
        let visited = visit_changes(&File::open(file)?, |change| {
            match (change.key.strip_prefix("/registry/minions/"), change.value) {
                (Some(name), None) => drop(addresses.remove(name)),
                (Some(name), Some(node)) if addresses.len() < MAX_WORKERS => {
                    addresses.insert(name.to_owned(), stored_node_address(node));
                }
                _ => {}
            }
        });
        visited.map_err(std::io::Error::other)?;
        let is_control_plane = |worker: &Worker| {
            self.cluster.nodes.iter().any(|node| Some(node.address) == worker.address)
                || survey.nodes.iter().any(|node| is_same_hostname(&node.identity.member_name, &worker.name))
        };
        let nodes = addresses.into_iter().map(|(name, address)| Worker { name, address });
        Ok(nodes.filter(|node| !is_control_plane(node)).collect())
    }
}

/// etcd 3.5 may never store a promotion, so there a stored learner that has started counts as a voter.
fn listed_members(stored: Vec<StoredMember>, etcd_version: &str) -> Vec<ListedMember> {
    let stores_promotions = VersionTrait::StoresPromotions.is_in(etcd_version);
    let to_member = |StoredMember { id, name, peer_urls, is_learner }| ListedMember {
        is_learner: is_learner && (stores_promotions || name.is_empty()),
        id,
        name,
        peer_urls,
    };
    stored.into_iter().map(to_member).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_learner_is_a_voter_before_etcd_3_6() {
        let learner = |name: &str| StoredMember { name: name.to_owned(), is_learner: true, ..StoredMember::default() };
        let are_learners = |version| {
            Vec::from_iter(
                listed_members(vec![learner("cp2"), learner("")], version).iter().map(|member| member.is_learner),
            )
        };
        assert_eq!(["3.5.0", "3.6.0"].map(are_learners), [[false, true], [true, true]]);
    }
}
