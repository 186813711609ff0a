//! Has the hypervisor start, resume or reset the node's virtual machine, or give it more processor time.
//!
//! The permission names one machine on one host. defib does not change a machine that has moved since, or whose state
//! no longer fits the step. Not here: whether the node comes back (the verification).

use std::time::{Duration, Instant};

use defib_base::awake_time;
use defib_engine::action::{PRIORITY_CPU_UNITS, VmLocation, VmOperation};
use defib_engine::record::StepOutcome;

use super::api::{Ended, Order, OrderError, Proxmox, Vm, VmStatus};
use crate::client::Trouble;

/// QEMU's word for a running machine.
const RUNS: &str = "running";

fn outcome(error: OrderError) -> StepOutcome {
    match error {
        OrderError::NotSent(_) => StepOutcome::Failed(error.to_string()),
        OrderError::Refused(_) => StepOutcome::Refused(error.to_string()),
        OrderError::Unanswered(_) => StepOutcome::Unknown(error.to_string()),
    }
}

pub(super) async fn run(
    hypervisor: &Proxmox,
    (deed, at): (VmOperation, &VmLocation),
    send_before: Instant,
    deadline: Duration,
) -> StepOutcome {
    let machine = Machine { hypervisor, vm: Vm { host: &at.host, id: at.id }, send_before, deadline };
    let done = match deed {
        VmOperation::Start => machine.order_there(Order::Start).await.map(|ended| match ended {
            Ended::Done => "started".to_owned(),
            Ended::Queued => "the resource manager (HA) starts it".to_owned(),
        }),
        VmOperation::Resume => machine.order_there(Order::Resume).await.map(|_| "resumed".to_owned()),
        VmOperation::Reset => machine.reset().await,
        VmOperation::Prioritise => machine.prioritise().await,
    };
    done.map_or_else(|not_done| not_done, StepOutcome::Done)
}

/// One machine, and the deadlines for orders to it.
struct Machine<'a> {
    hypervisor: &'a Proxmox,
    vm: Vm<'a>,
    send_before: Instant,
    deadline: Duration,
}

impl Machine<'_> {
    async fn order(&self, order: Order<'_>) -> Result<Ended, StepOutcome> {
        self.hypervisor.order(self.vm, order, self.send_before.into(), self.deadline).await.map_err(outcome)
    }

    /// The same, if the machine is still on that host. Without this check Proxmox would begin a task first.
    async fn order_there(&self, order: Order<'_>) -> Result<Ended, StepOutcome> {
        self.status().await?;
        self.order(order).await
    }

    /// The machine's answer. A machine that is no longer on the host has moved.
    fn there<T>(&self, told: Result<Option<T>, Trouble>) -> Result<T, StepOutcome> {
        let Vm { host, id } = self.vm;
        match told {
            Ok(Some(told)) => Ok(told),
            Ok(None) => Err(StepOutcome::Failed(format!("nothing was sent: VM {id} is no longer on {host}"))),
            Err(trouble) => Err(StepOutcome::Failed(format!("nothing was sent: {trouble}"))),
        }
    }

    async fn status(&self) -> Result<VmStatus, StepOutcome> {
        self.there(self.hypervisor.vm(self.vm, awake_time::AwakeInstant::now() + self.deadline).await)
    }

    /// Resets only a running machine, because a paused one would stay paused afterwards.
    async fn reset(&self) -> Result<String, StepOutcome> {
        let (id, before) = (self.vm.id, self.status().await?);
        if before.state != RUNS || before.answers != Some(true) {
            let state = if before.state == RUNS { "hangs in its QEMU" } else { before.state.as_str() };
            return Err(StepOutcome::Failed(format!("nothing was sent: VM {id} does not simply run ({state})")));
        }
        self.order(Order::Reset).await?;
        match self.status().await {
            Ok(after) if after.state != RUNS => {
                Ok(format!("reset; it stands still ({}) until somebody resumes it: `qm resume {id}`", after.state))
            }
            _ => Ok("reset".to_owned()),
        }
    }

    /// The outcome has the old value, and the command that restores it.
    async fn prioritise(&self) -> Result<String, StepOutcome> {
        let config = self.hypervisor.vm_config(self.vm, awake_time::AwakeInstant::now() + self.deadline).await;
        let (id, config) = (self.vm.id, self.there(config)?);
        if config.cpu_units.is_some_and(|units| units >= PRIORITY_CPU_UNITS) {
            return Err(StepOutcome::Failed(format!(
                "nothing was sent: VM {id} has cpuunits {PRIORITY_CPU_UNITS} or more"
            )));
        }
        let digest = config.digest.unwrap_or_default();
        self.order(Order::Share { cpu_units: PRIORITY_CPU_UNITS, digest: &digest }).await?;
        let (before, undo) = match config.cpu_units {
            Some(units) => (units.to_string(), format!("qm set {id} --cpuunits {units}")),
            None => ("not set".to_owned(), format!("qm set {id} --delete cpuunits")),
        };
        Ok(format!(
            "cpuunits {before} → {PRIORITY_CPU_UNITS}; to undo it: {undo}. If Terraform or Pulumi manages the VM, write `cpu {{ units = {PRIORITY_CPU_UNITS} }}` there, too"
        ))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;
    use crate::hypervisor::proxmox::api::tests::{Pve, refusal, sample, well};

    const WITHIN: Duration = Duration::from_secs(30);
    const UPID: &str = "UPID:pve1:000046C5:0002BBA8:6B0EEAB9:qmreset:101:defib@pve!act:";

    #[tokio::test]
    async fn a_machine_that_waits_after_its_reset_is_reported() {
        let was_reset = AtomicBool::new(false);
        let answer = move |request: &str| {
            let status = sample("9/qemu_101_status_current_full.json")["data"].clone();
            Some(match request.split_once(' ')? {
                ("POST", _) => {
                    was_reset.store(true, Ordering::Relaxed);
                    well(&format!("\"{UPID}\""))
                }
                (_, path) if path.ends_with("status/current") => {
                    let state = if was_reset.load(Ordering::Relaxed) { "prelaunch" } else { "running" };
                    let mut status = status;
                    status["qmpstatus"] = state.into();
                    well(&status.to_string())
                }
                (_, path) if path.contains("/tasks?") => well("[]"),
                _ => well(&format!(r#"{{"upid":"{UPID}","status":"stopped","exitstatus":"OK"}}"#)),
            })
        };
        let (pve, at) = (Pve::new(answer).await, VmLocation { host: "pve1".to_owned(), id: 101 });
        let outcome = run(&pve.client(), (VmOperation::Reset, &at), Instant::now() + WITHIN, WITHIN).await;
        let waits = "reset; it stands still (prelaunch) until somebody resumes it: `qm resume 101`";
        assert_eq!(outcome, StepOutcome::Done(waits.to_owned()));
    }

    #[tokio::test]
    async fn a_machine_that_moved_since_the_decision_is_not_touched() {
        let at = VmLocation { host: "pve1".to_owned(), id: 101 };
        for deed in [VmOperation::Start, VmOperation::Resume, VmOperation::Reset, VmOperation::Prioritise] {
            let gone = |request: &str| match request.contains("/tasks?") {
                true => Some(well("[]")),
                false => Some(refusal("9/error_500_gone_from_host.json")),
            };
            let pve = Pve::new(gone).await;
            let outcome = run(&pve.client(), (deed, &at), Instant::now() + WITHIN, WITHIN).await;
            assert!(matches!(&outcome, StepOutcome::Failed(why) if why.contains("no longer on pve1")), "{outcome:?}");
            assert!(pve.asked().iter().all(|asked| asked.starts_with("GET ")), "{:?}", pve.asked());
        }
    }
}
