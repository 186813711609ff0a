//! Starts, resumes or resets a node's VM, or raises its CPU weight.
//!
//! The request names one VM on one host. A VM that has moved since, or whose state no longer fits the operation, is not
//! changed. The playbook verifies separately whether the node comes back.

use std::time::{Duration, Instant};

use defib_engine::action::{CONTROL_PLANE_CPU_WEIGHT, VmOperation};
use defib_engine::interface::record::StepOutcome;
use defib_system::timeout_clock::StallExcludingInstant;
use defib_transport::ProbeError;

use super::api::{ProxmoxClient, ProxmoxVmStatus, VmCommand, VmCommandError, VmCommandStatus, VmRef};
use crate::hypervisor::VmOperationRequest;

/// QEMU's state name for a running VM.
const RUNNING: &str = "running";

fn error_outcome(error: VmCommandError) -> StepOutcome {
    match error {
        VmCommandError::NotSent(_) => StepOutcome::Failed(error.to_string()),
        VmCommandError::Refused(_) => StepOutcome::Refused(error.to_string()),
        VmCommandError::OutcomeUnknown(_) => StepOutcome::Unknown(error.to_string()),
    }
}

pub(super) async fn perform_vm_operation(client: &ProxmoxClient, request: VmOperationRequest<'_>) -> StepOutcome {
    let VmOperationRequest { operation, location, send_before, timeout } = request;
    let target =
        VmCommandTarget { client, vm: VmRef { host: &location.host, id: location.vm_id }, send_before, timeout };
    let id = location.vm_id;
    let result = match operation {
        VmOperation::Start => target.send_if_present(VmCommand::Start).await.map(|completion| match completion {
            VmCommandStatus::Done => format!("undo with `qm shutdown {id}`"),
            VmCommandStatus::QueuedByHa => format!("the HA manager will start the VM; undo with `qm shutdown {id}`"),
        }),
        VmOperation::Resume => {
            target.send_if_present(VmCommand::Resume).await.map(|_| format!("undo with `qm suspend {id}`"))
        }
        VmOperation::Reset => target.reset().await,
        VmOperation::RaiseCpuWeight => target.raise_cpu_weight().await,
    };
    match result {
        Ok(summary) => StepOutcome::Done(summary),
        Err(outcome) => outcome,
    }
}

/// The VM to operate on, and the time limits for commands to it.
struct VmCommandTarget<'a> {
    client: &'a ProxmoxClient,
    vm: VmRef<'a>,
    /// After this deadline, a command is no longer sent.
    send_before: Instant,
    timeout: Duration,
}

impl VmCommandTarget<'_> {
    async fn command(&self, command: VmCommand<'_>) -> Result<VmCommandStatus, StepOutcome> {
        self.client
            .execute_vm_command(self.vm, command, self.send_before.into(), self.timeout)
            .await
            .map_err(error_outcome)
    }

    /// Sends the command if the VM is still on its host. Without this check, Proxmox would start a task first.
    async fn send_if_present(&self, command: VmCommand<'_>) -> Result<VmCommandStatus, StepOutcome> {
        self.status().await?;
        self.command(command).await
    }

    /// Unwraps a response about the VM. Fails if the VM has left its host.
    fn require_present<T>(&self, response: Result<Option<T>, ProbeError>) -> Result<T, StepOutcome> {
        let VmRef { host, id } = self.vm;
        match response {
            Ok(Some(response)) => Ok(response),
            Ok(None) => Err(StepOutcome::Failed(format!("request not sent because VM {id} is no longer on {host}"))),
            Err(error) => Err(StepOutcome::Failed(format!("request not sent: {error}"))),
        }
    }

    async fn status(&self) -> Result<ProxmoxVmStatus, StepOutcome> {
        self.require_present(self.client.vm_status(self.vm, StallExcludingInstant::now() + self.timeout).await)
    }

    /// Resets only a running VM, because a paused one would stay paused afterwards.
    async fn reset(&self) -> Result<String, StepOutcome> {
        let id = self.vm.id;
        let before = self.status().await?;
        if before.state != RUNNING || before.is_qemu_responding != Some(true) {
            let state = if before.state == RUNNING { "QEMU is unresponsive" } else { before.state.as_str() };
            return Err(StepOutcome::Failed(format!(
                "request not sent because VM {id} is not running normally ({state})"
            )));
        }
        self.command(VmCommand::Reset).await?;
        match self.status().await {
            Ok(after) if after.state != RUNNING => {
                Ok(format!("reset, but the VM is not running ({}); resume it with `qm resume {id}`", after.state))
            }
            _ => Ok("reset".to_owned()),
        }
    }

    /// Raises the VM's CPU weight. The result includes the old value and the command that restores it.
    async fn raise_cpu_weight(&self) -> Result<String, StepOutcome> {
        let config = self.client.vm_config(self.vm, StallExcludingInstant::now() + self.timeout).await;
        let id = self.vm.id;
        let config = self.require_present(config)?;
        if config.cpu_units.is_some_and(|units| units >= CONTROL_PLANE_CPU_WEIGHT) {
            return Err(StepOutcome::Failed(format!(
                "request not sent because VM {id} already has cpuunits {CONTROL_PLANE_CPU_WEIGHT} or higher"
            )));
        }
        let digest = config.digest.unwrap_or_default();
        self.command(VmCommand::SetCpuUnits { cpu_units: CONTROL_PLANE_CPU_WEIGHT, config_digest: &digest }).await?;
        let (before, undo) = match config.cpu_units {
            Some(units) => (units.to_string(), format!("qm set {id} --cpuunits {units}")),
            None => ("unset".to_owned(), format!("qm set {id} --delete cpuunits")),
        };
        Ok(format!(
            "cpuunits {before} → {CONTROL_PLANE_CPU_WEIGHT}; undo with `{undo}`. If Terraform or Pulumi manages the \
             VM, also set `cpu {{ units = {CONTROL_PLANE_CPU_WEIGHT} }}` there"
        ))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use defib_engine::action::VmLocation;

    use super::*;
    use crate::hypervisor::proxmox::api::tests::{ProxmoxStub, error_response, load_sample_response, ok_response};

    const TIMEOUT: Duration = Duration::from_secs(30);
    const UPID: &str = "UPID:pve1:000046C5:0002BBA8:6B0EEAB9:qmreset:101:defib@pve!act:";

    async fn perform_on_vm_101(stub: &ProxmoxStub, operation: VmOperation) -> StepOutcome {
        let location = &VmLocation { host: "pve1".to_owned(), vm_id: 101 };
        let request =
            VmOperationRequest { operation, location, send_before: Instant::now() + TIMEOUT, timeout: TIMEOUT };
        perform_vm_operation(&stub.client(), request).await
    }

    #[tokio::test]
    async fn reports_vm_left_paused_after_reset() {
        let was_reset = AtomicBool::new(false);
        let respond = move |request: &str| {
            let status = load_sample_response("9/qemu_101_status_current_full.json")["data"].clone();
            Some(match request.split_once(' ')? {
                ("POST", _) => {
                    was_reset.store(true, Ordering::Relaxed);
                    ok_response(&format!("\"{UPID}\""))
                }
                (_, path) if path.ends_with("status/current") => {
                    let state = if was_reset.load(Ordering::Relaxed) { "prelaunch" } else { "running" };
                    let mut status = status;
                    status["qmpstatus"] = state.into();
                    ok_response(&status.to_string())
                }
                (_, path) if path.contains("/tasks?") => ok_response("[]"),
                _ => ok_response(&format!(r#"{{"upid":"{UPID}","status":"stopped","exitstatus":"OK"}}"#)),
            })
        };
        let stub = ProxmoxStub::new(respond).await;
        let outcome = perform_on_vm_101(&stub, VmOperation::Reset).await;
        let expected = "reset, but the VM is not running (prelaunch); resume it with `qm resume 101`";
        assert_eq!(outcome, StepOutcome::Done(expected.to_owned()));
    }

    #[tokio::test]
    async fn start_and_resume_report_their_undo_commands() {
        let respond = |request: &str| {
            Some(match request.split_once(' ')? {
                ("POST", _) => ok_response(&format!("\"{UPID}\"")),
                (_, path) if path.ends_with("status/current") => {
                    ok_response(&load_sample_response("9/qemu_101_status_current_full.json")["data"].to_string())
                }
                (_, path) if path.contains("/tasks?") => ok_response("[]"),
                _ => ok_response(&format!(r#"{{"upid":"{UPID}","status":"stopped","exitstatus":"OK"}}"#)),
            })
        };
        let stub = ProxmoxStub::new(respond).await;
        for (operation, command) in [(VmOperation::Start, "qm shutdown 101"), (VmOperation::Resume, "qm suspend 101")] {
            assert_eq!(perform_on_vm_101(&stub, operation).await, StepOutcome::Done(format!("undo with `{command}`")));
        }
    }

    #[tokio::test]
    async fn does_not_touch_vm_that_moved() {
        for operation in [VmOperation::Start, VmOperation::Resume, VmOperation::Reset, VmOperation::RaiseCpuWeight] {
            let gone = |request: &str| match request.contains("/tasks?") {
                true => Some(ok_response("[]")),
                false => Some(error_response("9/error_500_gone_from_host.json")),
            };
            let stub = ProxmoxStub::new(gone).await;
            let outcome = perform_on_vm_101(&stub, operation).await;
            assert!(
                matches!(&outcome, StepOutcome::Failed(reason) if reason.contains("no longer on pve1")),
                "{outcome:?}"
            );
            assert!(
                stub.received_requests().iter().all(|request| request.starts_with("GET ")),
                "{:?}",
                stub.received_requests()
            );
        }
    }
}
