//! Executes the actions that the engine permits. Each action has a deadline, and ends in one
//! [`StepOutcome`].
//!
//! A [`StepExecutionPermit`] is the permission to act. A step that arrives too late is not started. Without a response
//! the outcome is *unknown*, because the other side may have acted, and defib does not retry. This module makes no
//! decisions.

mod collect_evidence;
mod hand_over_vip;
mod move_leader;
mod pending_calls;
mod promote_learner;
mod reclaim_space;
mod remove_learner;
mod remove_voter;
mod replace_member;
pub(crate) mod step_outcome;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use defib_engine::action::Action;
use defib_engine::interface::event::{EngineEvent, StepExecutionPermit};
use defib_engine::interface::record::StepOutcome;
use defib_system::clock::Clock;
use defib_system::private_files;
use tokio::sync::mpsc;

pub use self::pending_calls::{PendingTalosCall, PendingTalosCalls};
use self::step_outcome::StepError;
use crate::client::etcd::EtcdMemberClient;
use crate::etcd_snapshot::{STREAM_IDLE_TIMEOUT, SnapshotStream};
use crate::fleet_clients::FleetClients;
use crate::hypervisor::VmOperationRequest;
use crate::node_driver::{NodeDriver, NodeOperation, NodeOperationRequest};

/// An etcd member's client, with the name of its node.
type NodeNameAndEtcdClient = (String, Arc<EtcdMemberClient>);

/// Executes steps, each in its own task.
#[derive(Clone)]
pub struct StepExecutor {
    clients: Arc<FleetClients>,
    clock: Clock,
    /// The directory for evidence, with one file per step.
    evidence_dir: PathBuf,
    events: mpsc::Sender<EngineEvent>,
    pending_calls: PendingTalosCalls,
}

impl StepExecutor {
    /// Creates an executor that acts through `clients` and reports each step's outcome as an event.
    pub fn new(
        clients: Arc<FleetClients>,
        clock: Clock,
        evidence_dir: PathBuf,
        events: mpsc::Sender<EngineEvent>,
    ) -> StepExecutor {
        StepExecutor { clients, clock, evidence_dir, events, pending_calls: PendingTalosCalls::default() }
    }

    /// Returns a copy that uses other clients. Running steps keep the clients that they started with.
    pub fn with_clients(&self, clients: Arc<FleetClients>) -> StepExecutor {
        StepExecutor { clients, ..self.clone() }
    }

    /// Returns the Talos calls in progress. Talos cancels a call if defib disconnects, so shutdown waits for them.
    pub fn pending_talos_calls(&self) -> &PendingTalosCalls {
        &self.pending_calls
    }

    /// Starts a step and returns at once.
    pub fn spawn_step(&self, step: StepExecutionPermit) {
        let executor = self.clone();
        let address = self.clients.node_address(step.cluster(), step.node());
        let talos = self.clients.talos_client(step.cluster(), step.node());
        let call_guard = talos.and_then(|_| self.pending_calls.register_step(&step, address));
        tokio::spawn(async move {
            let outcome = executor.execute(&step).await;
            let event = EngineEvent::StepEnded { cluster: step.cluster().clone(), step_id: step.id().clone(), outcome };
            if executor.events.send(event).await.is_err() {
                tracing::debug!(step = %step.id(), "the main loop exited before the step finished");
            }
            drop(call_guard);
        });
    }

    async fn execute(&self, step: &StepExecutionPermit) -> StepOutcome {
        self.try_execute(step).await.unwrap_or_else(|not_started| not_started)
    }

    /// Returns the step's outcome, as `Err` if the step was not started.
    async fn try_execute(&self, step: &StepExecutionPermit) -> Result<StepOutcome, StepOutcome> {
        if self.clock.monotonic_now() >= step.start_deadline() {
            return Err(StepOutcome::CancelledBeforeStart("the deadline for starting the step had passed".to_owned()));
        }
        let send_before = self.clock.to_instant(step.start_deadline());
        let no_driver = || StepOutcome::Failed(format!("no node access is configured for {}", step.node()));
        let driver = self.clients.node_driver(step.cluster(), step.node()).ok_or_else(no_driver);
        let operate = async |operation| self.operate_node(driver.clone()?, step, operation, send_before).await;
        let members = self.clients.etcd_member_clients(step.cluster());
        Ok(match step.action() {
            Action::OperateVm { operation, location, timeout } => {
                let vm = self.clients.vm_handle(step.cluster(), step.node()).ok_or_else(|| unknown_vm_failure(step))?;
                let location = location.as_ref().ok_or_else(|| unknown_vm_failure(step))?;
                let request = VmOperationRequest { operation: *operation, location, send_before, timeout: *timeout };
                vm.perform_operation(request).await
            }
            Action::ReclaimEtcdSpace { timeout } => {
                reclaim_space::run(&members, step, &self.evidence_dir, *timeout).await
            }
            Action::DefragmentEtcd { timeout } => reclaim_space::defragment(&members, step.node(), *timeout).await,
            Action::MoveEtcdLeader { new_leader, timeout } => {
                let new_leader =
                    new_leader.as_ref().ok_or_else(|| StepOutcome::Failed("no new leader was selected".to_owned()))?;
                move_leader::run(&members, step.node(), new_leader, *timeout).await
            }
            Action::PromoteEtcdLearner { timeout } => promote_learner::run(&members, step.node(), *timeout).await,
            Action::RemoveEtcdLearner { member_id, timeout } => {
                let id = member_id.ok_or_else(|| StepOutcome::Failed("no learner was selected".to_owned()))?;
                remove_learner::run(&members, step.node(), id, *timeout).await
            }
            Action::RemoveEtcdVoter { member_id, timeout } => {
                let id = member_id.ok_or_else(|| StepOutcome::Failed("no member was selected".to_owned()))?;
                remove_voter::run(&members, id, *timeout).await
            }
            Action::SwitchPower { operation, timeout } => {
                let no_agent = || StepOutcome::Failed(format!("no fence agent is configured for {}", step.node()));
                let agent = self.clients.fence_agent(step.cluster(), step.node()).ok_or_else(no_agent)?;
                agent.switch(*operation, send_before, *timeout).await
            }
            Action::ReplaceEtcdMember { timeout } => {
                let talos = self.clients.talos_client(step.cluster(), step.node()).ok_or_else(no_driver)?;
                replace_member::run(&members, talos, step, &self.evidence_dir, *timeout).await
            }
            Action::CollectDiagnostics => collect_evidence::run(driver.clone()?, step, &self.evidence_dir).await,
            Action::RestartService { service, .. } => operate(NodeOperation::RestartService(*service)).await?,
            Action::StartService { service, .. } => operate(NodeOperation::StartService(*service)).await?,
            Action::RestartContainer { container, .. } => operate(NodeOperation::RestartContainer(*container)).await?,
            Action::AnnounceVip { .. } => operate(NodeOperation::AnnounceVip).await?,
            Action::RestartK3sOrRke2 { .. } => operate(NodeOperation::RestartK3sOrRke2).await?,
            Action::RemoveVip { .. } => operate(NodeOperation::RemoveVip).await?,
            Action::RenewCertificates { .. } => operate(NodeOperation::RenewCertificates).await?,
            Action::RebootNode { mode, .. } => operate(NodeOperation::Reboot(*mode)).await?,
        })
    }

    async fn operate_node(
        &self,
        driver: &dyn NodeDriver,
        step: &StepExecutionPermit,
        operation: NodeOperation,
        mut send_before: Instant,
    ) -> Result<StepOutcome, StepOutcome> {
        if let Some(apiserver) = self.clients.apiserver_client(step.cluster(), step.node())
            && step.hands_over_vip()
        {
            let started_at = Instant::now();
            hand_over_vip::run(driver, apiserver, send_before).await?;
            tracing::info!(node = step.node(), "another node has taken the VIP");
            send_before += started_at.elapsed();
        }
        let timeout = step.action().configured_timeout();
        Ok(driver.perform_operation(NodeOperationRequest { operation, send_before, timeout }).await)
    }
}

/// The directory, next to the journal, for the files that steps save.
pub const EVIDENCE_DIR: &str = "evidence";

fn find_member<'a>(members: &'a [NodeNameAndEtcdClient], node: &str) -> Result<&'a EtcdMemberClient, StepError> {
    match members.iter().find(|(name, _)| name == node) {
        Some((_, member)) => Ok(member),
        None => {
            Err(StepError::Failed(format!("no etcd credential is configured for {node}; add `etcd` to the cluster")))
        }
    }
}

/// Saves a snapshot of this member in `evidence_dir`, and returns a description for the step's outcome.
async fn save_etcd_snapshot(
    node: &str,
    member: &EtcdMemberClient,
    step: &StepExecutionPermit,
    evidence_dir: &Path,
) -> Result<String, StepError> {
    let file = step_output_file_path(evidence_dir, step, "db");
    private_files::create_private_dir_all(evidence_dir)
        .map_err(|error| StepError::Failed(format!("{}: {error}", evidence_dir.display())))?;
    let save = async { SnapshotStream::Etcd(member.start_snapshot(STREAM_IDLE_TIMEOUT).await?).save(&file).await };
    save.await.map_err(|error| StepError::Failed(error.to_string()))?;
    Ok(format!("saved a snapshot of {node} to {}", file.display()))
}

/// Returns the path of a file that a step saves.
fn step_output_file_path(directory: &Path, step: &StepExecutionPermit, extension: &str) -> PathBuf {
    directory.join(format!("{}.{extension}", evidence_file_stem(&step.id().0)))
}

/// Returns the stem of a step's file names, up to the dot.
pub fn evidence_file_stem(step_id: &str) -> String {
    step_id.replace('/', "_")
}

fn unknown_vm_failure(step: &StepExecutionPermit) -> StepOutcome {
    StepOutcome::Failed(format!("cannot run {} because no VM is known for {}", step.action(), step.node()))
}
