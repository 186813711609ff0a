//! The [`NodeDriver`] for Talos.
//!
//! Talos responds when a start or a reboot has begun, not when it has finished. The engine verifies the result through
//! later observations.

mod component_report;
mod consistency;
mod evidence;
mod probes;

use std::time::Duration;

use defib_engine::action::RestartableContainer;
use defib_engine::interface::record::StepOutcome;
use defib_engine::observation::{ProbeAccessRoute, ProbeKind, ProbeOutcome};
use tokio::time::Instant;

use super::{NodeDriver, NodeOperation, NodeOperationRequest};
use crate::action_execution::step_outcome::StepError;
use crate::client::talos::{TalosActionError, TalosClient};
use crate::hypervisor::DriverFuture;

/// Deadline for the quorum check through Talos. If etcd has no leader, Talos retries for 2.6 s before it reports that.
/// Healthy members took up to 1.3 s during an election.
pub(crate) const QUORUM_READ_TIMEOUT: Duration = Duration::from_secs(3);

/// Timeout for listing containers. Short, because the restart must be sent before the permit expires.
const LIST_TIMEOUT: Duration = Duration::from_millis(1_200);

impl NodeDriver for TalosClient {
    fn access_route(&self) -> ProbeAccessRoute {
        ProbeAccessRoute::TalosApi
    }

    fn accept_alternative_hostname(&self, hostname: Option<&str>) {
        self.set_accepted_hostname(hostname);
    }

    fn probe(&self, kind: ProbeKind, bypass_cache: bool, timeout: Duration) -> DriverFuture<'_, ProbeOutcome> {
        Box::pin(probes::run_talos_probe(self, kind, bypass_cache, timeout))
    }

    fn collect_evidence(&self) -> DriverFuture<'_, String> {
        Box::pin(evidence::collect_node_evidence(self))
    }

    fn perform_operation(&self, request: NodeOperationRequest) -> DriverFuture<'_, StepOutcome> {
        Box::pin(async move { send_request(self, request).await.unwrap_or_else(|error| StepError::from(error).into()) })
    }
}

async fn send_request(talos: &TalosClient, request: NodeOperationRequest) -> Result<StepOutcome, TalosActionError> {
    let NodeOperationRequest { operation, send_before, timeout } = request;
    let send_before = Instant::from(send_before);
    let response = match operation {
        NodeOperation::RestartService(service) => talos.restart_service(service.name(), send_before, timeout).await?,
        NodeOperation::StartService(service) => talos.start_service(service.name(), send_before, timeout).await?,
        NodeOperation::RestartContainer(container) => {
            return restart_container(talos, container, send_before, timeout).await;
        }
        NodeOperation::AnnounceVip
        | NodeOperation::RemoveVip
        | NodeOperation::RestartK3sOrRke2
        | NodeOperation::RenewCertificates => {
            return Ok(StepOutcome::Refused("this action requires SSH".to_owned()));
        }
        NodeOperation::Reboot(mode) => talos.reboot(mode, send_before, timeout).await?,
    };
    if response.is_empty() {
        return Ok(StepOutcome::Done("Talos accepted the request".to_owned()));
    }
    Ok(StepOutcome::Done(match operation {
        NodeOperation::Reboot(_) => format!("Talos accepted the request (actor ID {response})"),
        _ => format!("Talos responded {response:?}"),
    }))
}

/// Looks up the container's ID first, because it changes with every restart. Sends nothing if no container with that
/// name is running.
async fn restart_container(
    talos: &TalosClient,
    container: RestartableContainer,
    send_before: Instant,
    timeout: Duration,
) -> Result<StepOutcome, TalosActionError> {
    let name = container.name();
    let containers = match talos.kube_system_containers(LIST_TIMEOUT).await {
        Ok(containers) => containers,
        Err(error) => return Ok(StepOutcome::Failed(format!("cannot list containers: {error}"))),
    };
    let Some(running) = containers.iter().find(|candidate| candidate.is_running && candidate.name == name) else {
        return Ok(StepOutcome::Failed(format!("container {name} is not running")));
    };
    talos.restart_container(running, send_before, timeout).await?;
    Ok(StepOutcome::Done(format!("Talos stopped {name} {}", running.id)))
}
