//! Sends VM commands to Proxmox, each at most once.
//!
//! A POST starts a task and returns its ID ([`ProxmoxTaskId`]). Its exit status is the result, as many rejections
//! appear only there. If the response to a POST is lost, defib does not resend it, but looks for a task that did not
//! exist before, which does not depend on any clock. Changing the CPU weight starts no task, so the configuration shows
//! that result. If defib finds nothing, the result is unknown and the command may have been executed.
//!
//! Does not check whether the command helped. A VM may still be paused after a successful reset.

use std::time::Duration;

use defib_engine::observation::{ProbeFailure, TimeoutStage};
use defib_formats::sanitize::sanitize_server_text;
use defib_system::timeout_clock::{StallExcludingInstant, sleep_until};
use defib_transport::ProbeError;
use defib_transport::credential_cache::TlsConfigAndAuthHeader;
use hyper::Method;
use tokio::time::Instant;

use super::response::{ProxmoxResponse, send_request};
use super::wire::{ProxmoxTask, ProxmoxTaskId, ProxmoxTaskList, ProxmoxVmConfig};
use super::{
    BestErrorAcrossEndpoints, ProxmoxClient, VmRef, deadline_leaving_spare_time, failover_attempt_deadline,
    percent_encode, tasks_api_path,
};

/// How often defib checks a running task.
const TASK_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A command for a virtual machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VmCommand<'a> {
    /// Starts the VM.
    Start,
    /// Resumes a paused VM. A running VM is not changed.
    Resume,
    /// Presses the reset button. This bypasses the HA resource manager, and a paused VM stays paused afterwards.
    Reset,
    /// Changes the VM's CPU weight, with immediate effect.
    SetCpuUnits {
        /// From 1 to 10000 under cgroup v2.
        cpu_units: u64,
        /// The digest of the configuration that defib read. If the configuration has changed since, Proxmox refuses.
        config_digest: &'a str,
    },
}

/// How a successful command completed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VmCommandStatus {
    /// Proxmox executed the command.
    Done,
    /// Proxmox's HA resource manager accepted the command and executes it later.
    QueuedByHa,
}

/// The error of a VM command.
#[derive(Debug, thiserror::Error)]
pub enum VmCommandError {
    /// The command was never sent: nothing was done.
    #[error("request not sent: {0}")]
    NotSent(ProbeError),
    /// Proxmox refused the command and did nothing.
    #[error("request rejected: {0}")]
    Refused(String),
    /// There was no definite response: the command may have been executed.
    #[error("no definite response: {0}")]
    OutcomeUnknown(String),
}

/// The configuration has no write token, whose key is `act`.
#[derive(Debug, thiserror::Error)]
#[error("no Proxmox token for actions is configured (`act`)")]
struct MissingWriteTokenError;

/// A task that exits with one of these messages has done nothing. After any other error it may have done part of its
/// work.
const TASK_REFUSALS: [&str; 6] =
    ["VM is locked", " already running", " not running", "unable to connect to VM", "can't lock file", "no quorum"];

impl VmCommand<'_> {
    /// Returns the task types that this command may start. If empty, the response itself is the result.
    fn task_types(self) -> &'static [&'static str] {
        match self {
            VmCommand::Start => &["qmstart", HA_START_TASK],
            VmCommand::Resume => &["qmresume"],
            VmCommand::Reset => &["qmreset"],
            VmCommand::SetCpuUnits { .. } => &[],
        }
    }

    /// Returns the method, the path and the form body.
    fn request_parts(self, vm: VmRef<'_>) -> (Method, String, String) {
        let post = |action: &str| (Method::POST, vm.api_path(&format!("status/{action}")), String::new());
        match self {
            VmCommand::Start => post("start"),
            VmCommand::Resume => post("resume"),
            VmCommand::Reset => post("reset"),
            VmCommand::SetCpuUnits { cpu_units, config_digest } => (
                Method::PUT,
                vm.api_path("config"),
                format!("cpuunits={cpu_units}&digest={}", percent_encode(config_digest)),
            ),
        }
    }
}

/// The task type with which the HA resource manager accepts a start.
const HA_START_TASK: &str = "hastart";

impl ProxmoxClient {
    /// Sends a command and waits for it to finish. The command is not sent unless a connection is up by `send_before`.
    ///
    /// # Errors
    /// [`VmCommandError`] says whether the command may have been executed.
    pub async fn execute_vm_command(
        &self,
        vm: VmRef<'_>,
        command: VmCommand<'_>,
        send_before: Instant,
        timeout: Duration,
    ) -> Result<VmCommandStatus, VmCommandError> {
        let now = StallExcludingInstant::now();
        let deadline = now + timeout;
        let connect_deadline = deadline.min(now + send_before.saturating_duration_since(Instant::now()));
        let write_credential = self
            .write_credential
            .as_ref()
            .ok_or_else(|| VmCommandError::NotSent(ProbeError::from_local_error(MissingWriteTokenError)))?;
        let auth = write_credential.client_auth(connect_deadline).await.map_err(VmCommandError::NotSent)?;
        let earlier_tasks = match command.task_types() {
            [] => Vec::new(),
            _ => self.list_own_tasks(&auth, vm, command, connect_deadline).await.map_err(VmCommandError::NotSent)?,
        };
        let response = self.send_command(&auth, vm, command, send_before, connect_deadline, deadline).await?;
        match (response, command) {
            (Ok(response), _) if !response.is_success() => {
                Err(VmCommandError::Refused(response.to_probe_error().to_string()))
            }
            (Ok(_), VmCommand::SetCpuUnits { .. }) => Ok(VmCommandStatus::Done),
            (Ok(response), _) => {
                match response.parse_data::<String>().ok().and_then(|name| name.parse::<ProxmoxTaskId>().ok()) {
                    Some(task) => self.await_task(&auth, &task, deadline).await,
                    None => self.find_and_await_task(&auth, vm, command, &earlier_tasks, deadline).await,
                }
            }
            (Err(_), VmCommand::SetCpuUnits { cpu_units, .. }) => {
                self.await_cpu_units(&auth, vm, cpu_units, deadline).await
            }
            (Err(_), _) => self.find_and_await_task(&auth, vm, command, &earlier_tasks, deadline).await,
        }
    }

    /// Sends the command to the first endpoint that accepts a connection and reaches the host. The inner result is the
    /// response, or the error that lost it.
    async fn send_command(
        &self,
        auth: &TlsConfigAndAuthHeader,
        vm: VmRef<'_>,
        command: VmCommand<'_>,
        send_before: Instant,
        connect_deadline: StallExcludingInstant,
        deadline: StallExcludingInstant,
    ) -> Result<Result<ProxmoxResponse, ProbeError>, VmCommandError> {
        let (method, path, form) = command.request_parts(vm);
        let endpoints = self.endpoints_by_preference(Some(vm.host));
        let mut failover_error = BestErrorAcrossEndpoints::default();
        for (attempt, (_, endpoint)) in endpoints.iter().enumerate() {
            let request =
                endpoint.build_request(auth, method.clone(), &path, &form).map_err(VmCommandError::NotSent)?;
            let stream = match endpoint
                .connect(auth, failover_attempt_deadline(connect_deadline, endpoints.len() - attempt))
                .await
            {
                Ok(stream) => stream,
                Err(error) => {
                    failover_error.record_failure(error);
                    continue;
                }
            };
            // Deadlines are extended while defib itself is suspended, but `send_before` is not.
            if Instant::now() > send_before {
                return Err(VmCommandError::NotSent(ProbeFailure::Timeout(TimeoutStage::Handshake).into()));
            }
            // Reserve the remaining time for finding out what happened if no response arrives.
            match send_request(stream, request, deadline_leaving_spare_time(deadline)).await {
                Ok(response) if response.was_not_forwarded_to_host() => {
                    failover_error.record_failure(response.to_probe_error())
                }
                Ok(response) if response.is_host_unreachable() => return Ok(Err(response.to_probe_error())),
                response => return Ok(response),
            }
        }
        Err(VmCommandError::NotSent(failover_error.into()))
    }

    /// Lists the tasks for this command type that defib's token started on this VM, newest first.
    async fn list_own_tasks(
        &self,
        auth: &TlsConfigAndAuthHeader,
        vm: VmRef<'_>,
        command: VmCommand<'_>,
        deadline: StallExcludingInstant,
    ) -> Result<Vec<ProxmoxTaskId>, ProbeError> {
        let (_, response) =
            self.get_with_failover(auth, &tasks_api_path(vm.host, Some(vm.id)), Some(vm.host), deadline).await?;
        let ProxmoxTaskList(tasks) = response.parse_data()?;
        let is_own = |upid: &ProxmoxTaskId| {
            upid.user == self.write_token_id && command.task_types().contains(&upid.task_type.as_str())
        };
        Ok(tasks.into_iter().map(|task| task.upid).filter(is_own).collect())
    }

    /// Looks for the task of a command whose response was lost, and waits for it to finish.
    async fn find_and_await_task(
        &self,
        auth: &TlsConfigAndAuthHeader,
        vm: VmRef<'_>,
        command: VmCommand<'_>,
        earlier_tasks: &[ProxmoxTaskId],
        deadline: StallExcludingInstant,
    ) -> Result<VmCommandStatus, VmCommandError> {
        while StallExcludingInstant::now() < deadline {
            let tasks = self.list_own_tasks(auth, vm, command, deadline).await.unwrap_or_default();
            if let Some(task) = tasks.iter().find(|task| !earlier_tasks.contains(task)) {
                return self.await_task(auth, task, deadline).await;
            }
            wait_for_next_poll(deadline).await;
        }
        Err(VmCommandError::OutcomeUnknown("the response was lost and no matching task was found".to_owned()))
    }

    /// Waits for a task to finish, ignoring failed status requests.
    async fn await_task(
        &self,
        auth: &TlsConfigAndAuthHeader,
        upid: &ProxmoxTaskId,
        deadline: StallExcludingInstant,
    ) -> Result<VmCommandStatus, VmCommandError> {
        let path = format!("nodes/{}/tasks/{}/status", percent_encode(&upid.host), percent_encode(&upid.to_string()));
        while StallExcludingInstant::now() < deadline {
            let response = self.get_with_failover(auth, &path, Some(&upid.host), deadline).await;
            if let Ok(task) = response.and_then(|(_, response)| response.parse_data::<ProxmoxTask>())
                && let Some(succeeded) = task.succeeded()
            {
                if !succeeded {
                    return Err(task_error(&task.exit_status.unwrap_or_default()));
                }
                return Ok(if upid.task_type == HA_START_TASK {
                    VmCommandStatus::QueuedByHa
                } else {
                    VmCommandStatus::Done
                });
            }
            wait_for_next_poll(deadline).await;
        }
        Err(VmCommandError::OutcomeUnknown(format!("task {upid} has not finished")))
    }

    /// Polls the configuration for the new CPU weight after the response was lost.
    async fn await_cpu_units(
        &self,
        auth: &TlsConfigAndAuthHeader,
        vm: VmRef<'_>,
        cpu_units: u64,
        deadline: StallExcludingInstant,
    ) -> Result<VmCommandStatus, VmCommandError> {
        while StallExcludingInstant::now() < deadline {
            let response =
                self.get_with_failover(auth, &vm.api_path("config?current=1"), Some(vm.host), deadline).await;
            let config = response.and_then(|(_, response)| response.parse_data::<ProxmoxVmConfig>());
            if config.is_ok_and(|config| config.cpu_units == Some(cpu_units)) {
                return Ok(VmCommandStatus::Done);
            }
            wait_for_next_poll(deadline).await;
        }
        Err(VmCommandError::OutcomeUnknown("the response was lost and cpuunits does not have the new value".to_owned()))
    }
}

async fn wait_for_next_poll(deadline: StallExcludingInstant) {
    sleep_until(deadline.min(StallExcludingInstant::now() + TASK_POLL_INTERVAL)).await;
}

/// Returns the error for a task that failed with this exit status.
fn task_error(exit_status: &str) -> VmCommandError {
    let exit_status = sanitize_server_text(exit_status);
    if TASK_REFUSALS.iter().any(|refusal| exit_status.contains(refusal)) {
        VmCommandError::Refused(exit_status)
    } else {
        VmCommandError::OutcomeUnknown(format!("the task exited with status {exit_status:?}"))
    }
}
