//! Runs the steps of a restore on Talos. Each step first looks at its node, so it can be repeated after a crash.
//!
//! Talos cannot move a member's data aside. Every database is therefore saved on this host before the first node is
//! erased, and read once more just before its own node is.

use std::fs::File;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use defib_backups::database::DatabaseContent;
use defib_clusters::client::config_file_credential::kubernetes_credential_cache;
use defib_clusters::client::kubernetes::ApiServerClient;
use defib_clusters::client::talos::{EtcdDataLocation, TalosActionError};
use defib_engine::action::RebootMode;
use defib_engine::observation::{EtcdStatus, LifecycleStage, ServiceState};
use defib_system::private_files::sync_parent_dir;
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;
use tokio::time::Instant;

use super::plan::{Erasure, PlannedNode, RecoveryPlan, RecoveryStep, RestoreSource, Worker};
use super::refusal::Refusal;
use super::snapshot::{checksum_of, inspect_file};
use super::talos_inspection::{AdminTalosAccess, CALL_TIMEOUT, MemberFiles, TalosNode};
use crate::guided_recovery::{RecoveryError, Result, VerificationFailure, retry};

const CONTROL_PLANE_CONTAINERS: [&str; 3] = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];
/// An API server that is starting rejects a valid credential for a few seconds.
const REJECTION_GRACE: Duration = Duration::from_secs(60);

struct TalosExecution<'a> {
    access: &'a AdminTalosAccess<'a>,
    plan: &'a RecoveryPlan,
    data: &'a RestoreSource,
}

impl AdminTalosAccess<'_> {
    /// Calls `on_step` before each step. After an error, the store has an unfinished plan if the restore can resume.
    /// Returns the nodes whose API server defib has no usable credential for.
    pub(crate) fn run(
        &self,
        plan: &mut RecoveryPlan,
        data: &RestoreSource,
        on_step: impl FnMut(&RecoveryPlan, &RecoveryStep),
    ) -> Result<Vec<String>> {
        let mut unchecked_apiservers = Vec::new();
        self.store.run_steps(plan, on_step, |plan, step| {
            let execution = TalosExecution { access: self, plan, data };
            match step {
                RecoveryStep::RestartWorkerKubelets(workers) => {
                    let failed = workers.iter().filter(|worker| execution.restart_worker_kubelet(worker).is_none());
                    plan.workers_not_restarted = failed.cloned().collect();
                }
                RecoveryStep::Verify => unchecked_apiservers = execution.verify()?,
                _ => execution.run_step(step)?,
            }
            Ok(())
        })?;
        Ok(unchecked_apiservers)
    }
}

impl TalosExecution<'_> {
    fn run_step(&self, step: &RecoveryStep) -> Result<()> {
        match step {
            RecoveryStep::SaveBackup => self.save_copies(),
            RecoveryStep::EraseNode { node, erasure } => {
                let result = self.erase(node, erasure.as_ref());
                if let Err(RecoveryError::EtcdRefused(_)) = result {
                    self.access.store.archive(self.plan)?;
                }
                result
            }
            RecoveryStep::StartRestoredEtcd { .. } => self.bootstrap(),
            RecoveryStep::JoinMember(node) => self.await_member(node),
            RecoveryStep::StartControlPlane(node) => retry(self.access.timeout, || self.restart_control_plane(node)),
            _ => Err(Refusal::PlanOutdated.into()),
        }
    }

    fn save_copies(&self) -> Result<()> {
        self.plan.changed_nodes.iter().try_for_each(|node| self.keep_inspected_copy(node))
    }

    fn keep_inspected_copy(&self, node: &PlannedNode) -> Result<()> {
        let copy = self.access.inspected_copy(&node.name);
        let file = self.access.store.node_data_file(self.plan, node);
        if !copy.exists() {
            return Ok(());
        }
        std::fs::rename(copy, &file).and_then(|()| sync_parent_dir(&file)).map_err(RecoveryError::for_file(&file))
    }

    /// Returns the file to restore, if it is still what the operator has confirmed.
    fn data_to_restore(&self) -> Result<(PathBuf, DatabaseContent)> {
        let own_copy = || self.access.store.node_data_file(self.plan, &self.plan.source);
        let file = self.data.local_snapshot().cloned().unwrap_or_else(own_copy);
        let sha256 = checksum_of(&file)?;
        let is_confirmed = self.data.snapshot_sha256.as_ref().is_none_or(|confirmed| *confirmed == sha256);
        match inspect_file(&file)? {
            Ok(content) if is_confirmed && content.revision == self.data.revision => Ok((file, content)),
            _ => Err(Refusal::InvalidSnapshot(file).into()),
        }
    }

    /// Ends when the node has no etcd data and waits to join a cluster.
    fn erase(&self, planned: &PlannedNode, erasure: Option<&Erasure>) -> Result<()> {
        let mut has_sent_request = false;
        retry(self.access.timeout, || {
            let node = self.access.node(planned);
            let stage = node.call(node.client.lifecycle_stage(CALL_TIMEOUT))?;
            if matches!(stage, LifecycleStage::Booting | LifecycleStage::Running) {
                let files = node.member_files()?;
                match (files.entries.is_empty(), files.service) {
                    (true, ServiceState::Preparing) => return Ok(()),
                    _ if has_sent_request => {}
                    (false, _) => {
                        let location = match erasure.ok_or(Refusal::PlanOutdated)? {
                            Erasure::EtcdPartition => EtcdDataLocation::Dedicated,
                            Erasure::EphemeralPartition { .. } => EtcdDataLocation::EphemeralPartition,
                        };
                        self.check_before_erasing(planned, &node, &files)?;
                        let reset = node.client.wipe_and_reboot(location.own_partition(), send_before(), CALL_TIMEOUT);
                        send_once(&node, reset, &mut has_sent_request)?;
                    }
                    // Only a new boot makes Talos try to join again.
                    (
                        true,
                        ServiceState::Running | ServiceState::Restarting | ServiceState::Stopped | ServiceState::Failed,
                    ) => {
                        send_once(
                            &node,
                            node.client.reboot(RebootMode::Default, send_before(), CALL_TIMEOUT),
                            &mut has_sent_request,
                        )?;
                    }
                    (true, _) => {}
                }
            }
            Err(VerificationFailure::NotWaitingToJoin(planned.name.clone()).into())
        })
    }

    /// The confirmation may be hours old. Quorum must still be lost, and the node must have nothing that is not saved.
    fn check_before_erasing(&self, planned: &PlannedNode, node: &TalosNode<'_>, files: &MemberFiles) -> Result<()> {
        self.access.check_powered_off(&self.data.powered_off_nodes)?;
        self.check_nodes_match_plan()?;
        let (_, restored) = self.data_to_restore()?;
        let is_responding = node.member_status(files).0.is_some();
        if files.database().is_none() && !is_responding {
            return Ok(());
        }
        let Some(current) = node.copy_database(&self.access.inspected_copy(&planned.name), is_responding)? else {
            return Ok(());
        };
        if self.plan.discards(&planned.name) {
            let saved = inspect_file(&self.access.store.node_data_file(self.plan, planned))?;
            if saved.is_ok_and(|saved| saved.cluster_uid.is_known() && saved.cluster_uid != current.cluster_uid) {
                return Err(Refusal::PlanOutdated.into());
            }
            // A discarded member with quorum has gone on writing.
            return self.keep_inspected_copy(planned);
        }
        let is_other_cluster =
            self.data.snapshot_file.is_none() && current.cluster_uid.conflicts_with(restored.cluster_uid);
        if current.revision > self.data.newest_revision || current.revision > 0 && is_other_cluster {
            return Err(Refusal::PlanOutdated.into());
        }
        Ok(())
    }

    /// Talos has no place for a lock. Another operator's restore shows as quorum, as data on a node that this plan has
    /// erased, or as a node that it has yet to erase and that has none.
    fn check_nodes_match_plan(&self) -> Result<()> {
        for (index, step) in self.plan.steps.iter().enumerate() {
            let RecoveryStep::EraseNode { node: planned, erasure } = step else { continue };
            let node = self.access.node(planned);
            node.check_versions()?;
            let files = node.member_files()?;
            if !self.plan.discards(&planned.name) && node.member_status(&files).1 {
                return Err(Refusal::HasQuorum(planned.name.clone()).into());
            }
            let is_erased = index < self.plan.completed_steps;
            if files.entries.is_empty() != is_erased && (is_erased || erasure.is_some()) {
                return Err(Refusal::PlanOutdated.into());
            }
        }
        Ok(())
    }

    fn bootstrap(&self) -> Result<()> {
        let source = &self.plan.source;
        let (file, restored) = self.data_to_restore()?;
        let mut has_bootstrapped = false;
        retry(self.access.timeout, || {
            let node = self.access.node(source);
            let files = node.member_files()?;
            if files.entries.is_empty() && !has_bootstrapped {
                self.check_no_member_has_data()?;
                let snapshot = File::open(&file).map_err(RecoveryError::for_file(&file))?;
                node.call(node.client.bootstrap_from_snapshot(snapshot, restored.has_hash, self.access.timeout))?;
                has_bootstrapped = true;
            }
            self.serving_status(source)?;
            // The database contains the alarms of the old cluster.
            node.call(node.client.disarm_etcd_alarms(CALL_TIMEOUT))
        })?;
        // During an interruption, somebody may have bootstrapped the node with other data.
        let copy = self.access.inspected_copy(&source.name);
        let serving = retry(self.access.timeout, || self.access.node(source).copy_database(&copy, true))?;
        let is_restored = |serving: DatabaseContent| {
            serving.revision >= restored.revision && !serving.cluster_uid.conflicts_with(restored.cluster_uid)
        };
        if serving.is_some_and(is_restored) {
            Ok(())
        } else {
            Err(VerificationFailure::OtherData(source.name.clone()).into())
        }
    }

    /// A second cluster must not be started beside one that has returned, or that somebody else has started.
    fn check_no_member_has_data(&self) -> Result<()> {
        self.access.check_powered_off(&self.data.powered_off_nodes)?;
        for node in self.plan.changed_nodes.iter().filter(|node| **node != self.plan.source) {
            if !self.access.node(node).member_files()?.entries.is_empty() {
                return Err(Refusal::PlanOutdated.into());
            }
        }
        Ok(())
    }

    fn serving_status(&self, planned: &PlannedNode) -> Result<EtcdStatus> {
        let node = self.access.node(planned);
        let files = node.member_files()?;
        match node.member_status(&files) {
            (Some(status), true) => Ok(status),
            _ if files.service != ServiceState::Running && !files.service_message.is_empty() => {
                Err(VerificationFailure::NotStarted { node: planned.name.clone(), report: files.service_message }
                    .into())
            }
            _ => Err(VerificationFailure::NotServing(planned.name.clone()).into()),
        }
    }

    /// Talos adds the node as a learner and promotes it, but gives up after waiting half an hour for a cluster.
    fn await_member(&self, planned: &PlannedNode) -> Result<()> {
        let mut has_sent_request = false;
        retry(self.access.timeout, || {
            let node = self.access.node(planned);
            let files = node.member_files()?;
            if files.service == ServiceState::Failed && files.entries.is_empty() && !has_sent_request {
                send_once(
                    &node,
                    node.client.reboot(RebootMode::Default, send_before(), CALL_TIMEOUT),
                    &mut has_sent_request,
                )?;
            }
            self.serving_status(planned).map(drop)
        })
    }

    /// The revision has gone back, so every cache is wrong. The kubelet comes last, which also ends any backoff.
    fn restart_control_plane(&self, planned: &PlannedNode) -> Result<()> {
        let node = self.access.node(planned);
        for container in node.call(node.client.kube_system_containers(CALL_TIMEOUT))? {
            if container.is_running && CONTROL_PLANE_CONTAINERS.contains(&container.name.as_str()) {
                node.call(node.client.restart_container(&container, send_before(), CALL_TIMEOUT))?;
            }
        }
        restart_kubelet(&node)
    }

    fn restart_worker_kubelet(&self, worker: &Worker) -> Option<()> {
        let mut node = self.access.connect(&worker.name, self.plan.source.address);
        node.client = node.client.with_proxy_target(worker.address?).with_expected_hostname(&worker.name);
        restart_kubelet(&node).ok()
    }

    fn verify(&self) -> Result<Vec<String>> {
        let mut unchecked = Vec::new();
        for node in &self.plan.changed_nodes {
            let started = Instant::now();
            retry(self.access.timeout, || match self.readyz_status(node) {
                Some(Ok(200)) => Ok(()),
                Some(Err(ProbeError::ServerStateUnknown(_)))
                    if started.elapsed() < REJECTION_GRACE.min(self.access.timeout / 2) =>
                {
                    Err(VerificationFailure::ApiserverNotReady(node.name.clone()).into())
                }
                None | Some(Err(ProbeError::ServerStateUnknown(_))) => {
                    unchecked.push(node.name.clone());
                    Ok(())
                }
                Some(_) => Err(VerificationFailure::ApiserverNotReady(node.name.clone()).into()),
            })?;
        }
        let first = retry(self.access.timeout, || self.serving_status(&self.plan.source))?;
        retry(self.access.timeout, || {
            let nodes = self.plan.changed_nodes.iter();
            let statuses = nodes.map(|node| self.serving_status(node)).collect::<Result<Vec<_>>>()?;
            if statuses.iter().any(|status| status.leader_id != statuses[0].leader_id) {
                return Err(VerificationFailure::MembershipDiffers.into());
            }
            // Kubernetes renews its leases every few seconds.
            let is_writing = statuses.iter().all(|status| status.raft_applied_index > first.raft_index);
            if is_writing { Ok(()) } else { Err(VerificationFailure::NoWrites.into()) }
        })?;
        Ok(unchecked)
    }

    /// Returns `None` if the cluster has no Kubernetes credential.
    fn readyz_status(&self, node: &PlannedNode) -> Option<std::result::Result<u16, ProbeError>> {
        let cluster = self.access.cluster;
        cluster.kubernetes_credential.as_ref().map(|credential| {
            let address = SocketAddr::new(node.address, cluster.ports.apiserver);
            let client = ApiServerClient::new(address, Arc::new(kubernetes_credential_cache(credential)));
            let request = async { client.get("/readyz", StallExcludingInstant::now() + CALL_TIMEOUT).await };
            self.access.runtime.block_on(request).and_then(|response| Ok(response.error_if_unauthorized()?.status))
        })
    }
}

/// If an interrupted restart is still stopping the kubelet, Talos can report success and leave it stopped.
fn restart_kubelet(node: &TalosNode<'_>) -> Result<()> {
    node.call(node.client.restart_service("kubelet", send_before(), CALL_TIMEOUT))?;
    retry(CALL_TIMEOUT, || {
        let services = node.call(node.client.services(CALL_TIMEOUT))?;
        let state = services.kubelet().map(|kubelet| kubelet.state);
        if !matches!(state, None | Some(ServiceState::Stopping | ServiceState::Stopped)) {
            return Ok(());
        }
        node.call(node.client.start_service("kubelet", send_before(), CALL_TIMEOUT))?;
        Err(VerificationFailure::KubeletStopped(node.name.to_owned()).into())
    })
}

fn send_before() -> Instant {
    Instant::now() + CALL_TIMEOUT
}

/// Sends a reset or a reboot. Unless it has certainly not left this host, it is not sent again in this run.
fn send_once(
    node: &TalosNode<'_>,
    request: impl Future<Output = std::result::Result<String, TalosActionError>>,
    has_sent_request: &mut bool,
) -> Result<()> {
    match node.call(async { Ok::<_, ProbeError>(request.await) })? {
        Ok(_) | Err(TalosActionError::OutcomeUnknown(_)) => *has_sent_request = true,
        Err(error @ TalosActionError::NotSent(_)) => return node.call(async { Err(error) }),
        Err(error) => return Err(RecoveryError::TalosRefused { node: node.name.to_owned(), source: error }),
    }
    Ok(())
}
