//! VM power operations: start, stop, reset, resume. Each runs as a task.
//!
//! Checks run in qemu-server's order, because clients observe it: few errors come from the request itself, most from
//! the task's result. For an HA-managed VM, start and stop only set the *requested* state: that task ends immediately,
//! and the HA manager acts later, as root, unless the VM is in its error state.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use super::ProxmoxCluster;
use super::inventory::{GUEST_RUNNING, GuestKind, HaResource, ProxmoxGuest};
use super::request::ProxmoxRequestContext;
use super::response::{ProxmoxHttpError, ProxmoxResponse};
use crate::layout::LabHypervisorHost;

/// How long a task waits for another task on the same VM.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay until the HA manager sees a requested state.
const HA_MANAGER_DELAY: Duration = Duration::from_secs(10);
/// How long a guest takes to shut down.
const SHUTDOWN_DURATION: Duration = Duration::from_secs(1);
/// The timeout of most QEMU Machine Protocol (QMP) commands, in seconds.
const QMP_TIMEOUT_S: u64 = 5;
/// The timeout of the status query before a resume, and of `quit`.
const QMP_LONG_TIMEOUT_S: u64 = 60;
/// The delay between the termination signal and the kill signal.
const KILL_GRACE: Duration = Duration::from_secs(10);
/// The user that the HA manager acts as.
const ROOT_USER: &str = "root@pam";
/// The states in which the guest cannot process a shutdown request.
const PAUSED_STATES: [&str; 2] = ["paused", "prelaunch"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PowerOperation {
    Start,
    Stop,
    Shutdown,
    Reset,
    Reboot,
    Pause,
    Resume,
}

impl PowerOperation {
    /// Parses the last segment of an API path.
    pub(super) fn from_path_segment(segment: &str) -> Option<Self> {
        match segment {
            "start" => Some(Self::Start),
            "stop" => Some(Self::Stop),
            "shutdown" => Some(Self::Shutdown),
            "reset" => Some(Self::Reset),
            "reboot" => Some(Self::Reboot),
            "suspend" => Some(Self::Pause),
            "resume" => Some(Self::Resume),
            _ => None,
        }
    }

    fn task_type(self) -> &'static str {
        match self {
            Self::Start => "qmstart",
            Self::Stop => "qmstop",
            Self::Shutdown => "qmshutdown",
            Self::Reset => "qmreset",
            Self::Reboot => "qmreboot",
            Self::Pause => "qmpause",
            Self::Resume => "qmresume",
        }
    }
}

impl ProxmoxRequestContext {
    /// Starts the operation as a task and returns the task ID.
    pub(super) fn start_power_operation(
        &self,
        id: u64,
        operation: PowerOperation,
    ) -> Result<ProxmoxResponse, ProxmoxHttpError> {
        let guest = self.guest_on_target_host(GuestKind::Qemu, id)?;
        if self.parameters.get("skiplock").is_some_and(|value| value != "0") {
            return Err(ProxmoxHttpError::invalid_parameter("skiplock", "Only root may use this option."));
        }
        match operation {
            PowerOperation::Start if !self.inventory.has_quorum => {
                return Err(ProxmoxHttpError::internal("cluster not ready - no quorum?"));
            }
            PowerOperation::Shutdown | PowerOperation::Reboot
                if PAUSED_STATES.contains(&guest.api_reported_run_state()) =>
            {
                return Err(ProxmoxHttpError::internal("VM is paused - cannot shutdown"));
            }
            PowerOperation::Reset | PowerOperation::Reboot | PowerOperation::Pause | PowerOperation::Resume
                if !guest.is_powered_on() =>
            {
                return Err(ProxmoxHttpError::internal(format!("VM {id} not running")));
            }
            _ => {}
        }
        let is_ha_managed = guest.ha_resource.as_ref().is_some_and(|ha| ha.requested_state != "ignored");
        let ha_task_type = match operation {
            PowerOperation::Start if is_ha_managed => Some("hastart"),
            PowerOperation::Stop | PowerOperation::Shutdown if is_ha_managed => Some("hastop"),
            _ => None,
        };
        let cluster = Arc::clone(&self.cluster);
        let host = self.target_host;
        let task_id = cluster.tasks.begin(host, ha_task_type.unwrap_or(operation.task_type()), id, &self.caller);
        let response = Value::from(task_id.clone()).into();
        tokio::spawn(async move {
            let result = match ha_task_type {
                Some(_) => cluster.request_ha_state(host, id, operation).await,
                None => cluster.execute(id, operation).await,
            };
            cluster.tasks.finish(&task_id, result);
        });
        Ok(response)
    }
}

impl ProxmoxCluster {
    /// Records the requested HA state. The HA manager applies it later.
    async fn request_ha_state(
        self: &Arc<Self>,
        host: LabHypervisorHost,
        id: u64,
        operation: PowerOperation,
    ) -> Result<(), String> {
        let requested = if operation == PowerOperation::Start { "started" } else { "stopped" };
        self.update_ha(id, move |ha| requested.clone_into(&mut ha.requested_state)).await?;
        let cluster = Arc::clone(self);
        tokio::spawn(async move {
            tokio::time::sleep(HA_MANAGER_DELAY).await;
            // Ignore errors: the next request reports any problem with the inventory.
            let _ = cluster.apply_ha_request(host, id, operation, requested).await;
        });
        Ok(())
    }

    /// Applies a requested state like the HA manager. Does nothing if the VM is in the error state.
    async fn apply_ha_request(
        self: &Arc<Self>,
        host: LabHypervisorHost,
        id: u64,
        operation: PowerOperation,
        requested: &'static str,
    ) -> Result<(), String> {
        let guest = self.load_guest(id)?;
        if guest.ha_resource.as_ref().is_none_or(|ha| ha.current_state.as_deref() == Some("error")) {
            return Ok(());
        }
        let mut state = requested;
        if guest.is_powered_on() != (operation == PowerOperation::Start) {
            let task_id = self.tasks.begin(host, operation.task_type(), id, ROOT_USER);
            let result = self.execute(id, operation).await;
            state = if result.is_ok() { requested } else { "error" };
            self.tasks.finish(&task_id, result);
        }
        self.update_ha(id, move |ha| ha.current_state = Some(state.to_owned())).await
    }

    async fn update_ha(
        self: &Arc<Self>,
        id: u64,
        change: impl FnOnce(&mut HaResource) + Send + 'static,
    ) -> Result<(), String> {
        self.update_guest(id, |guest| {
            if let Some(ha) = &mut guest.ha_resource {
                change(ha);
            }
        })
        .await
    }

    /// Runs the task. An error becomes its exit status.
    async fn execute(self: &Arc<Self>, id: u64, operation: PowerOperation) -> Result<(), String> {
        let _guard = self.lock_guest(id).await?;
        let guest = self.load_guest(id)?;
        match operation {
            PowerOperation::Start if guest.is_template() => Err("you can't start a vm if it's a template".to_owned()),
            PowerOperation::Start if guest.is_powered_on() && guest.config_str("lock") == Some("backup") => {
                self.resume(id, &guest).await
            }
            PowerOperation::Start => {
                check_unlocked(&guest)?;
                if guest.is_powered_on() {
                    return Err(format!("VM {id} already running"));
                }
                self.update_guest(id, ProxmoxGuest::start).await
            }
            PowerOperation::Stop | PowerOperation::Shutdown if !guest.is_powered_on() => Ok(()),
            PowerOperation::Stop => {
                check_unlocked(&guest)?;
                if self.qmp_command(id, &guest, "quit", QMP_LONG_TIMEOUT_S).await.is_err() {
                    tokio::time::sleep(KILL_GRACE).await;
                }
                self.update_guest(id, ProxmoxGuest::stop).await
            }
            PowerOperation::Shutdown | PowerOperation::Reboot => {
                check_unlocked(&guest)?;
                let result = self.qmp_command(id, &guest, "system_powerdown", QMP_TIMEOUT_S).await;
                result.map_err(|_| "VM quit/powerdown failed".to_owned())?;
                tokio::time::sleep(SHUTDOWN_DURATION).await;
                if operation == PowerOperation::Reboot {
                    self.update_guest(id, ProxmoxGuest::start).await
                } else {
                    self.update_guest(id, ProxmoxGuest::stop).await
                }
            }
            PowerOperation::Reset => {
                check_unlocked(&guest)?;
                self.qmp_command(id, &guest, "system_reset", QMP_TIMEOUT_S).await?;
                self.update_guest(id, reset).await
            }
            PowerOperation::Pause => {
                check_unlocked_ignoring_backup(&guest)?;
                self.qmp_command(id, &guest, "stop", QMP_TIMEOUT_S).await?;
                self.update_guest(id, |guest| "paused".clone_into(&mut guest.run_state)).await
            }
            PowerOperation::Resume => self.resume(id, &guest).await,
        }
    }

    async fn resume(self: &Arc<Self>, id: u64, guest: &ProxmoxGuest) -> Result<(), String> {
        self.qmp_command(id, guest, "query-status", QMP_LONG_TIMEOUT_S).await?;
        if guest.run_state == GUEST_RUNNING {
            return Ok(());
        }
        check_unlocked_ignoring_backup(guest)?;
        self.update_guest(id, |guest| GUEST_RUNNING.clone_into(&mut guest.run_state)).await
    }

    /// Sends a QMP command. If QEMU hangs, fails after `timeout_s` seconds.
    async fn qmp_command(&self, id: u64, guest: &ProxmoxGuest, command: &str, timeout_s: u64) -> Result<(), String> {
        if !guest.is_qemu_hung {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_secs(timeout_s)).await;
        let tries = timeout_s * 10 + 1;
        Err(format!(
            "VM {id} qmp command '{command}' failed - unable to connect to VM {id} qmp socket - timeout after {tries} retries"
        ))
    }

    /// Acquires the lock that lets one task at a time change a VM.
    pub(super) async fn lock_guest(&self, id: u64) -> Result<tokio::sync::OwnedMutexGuard<()>, String> {
        let timeout_error = |_| format!("can't lock file '/var/lock/qemu-server/lock-{id}.conf' - got timeout");
        tokio::time::timeout(LOCK_TIMEOUT, self.guest_mutex(id).lock_owned()).await.map_err(timeout_error)
    }

    /// Reads a guest's current state from the inventory.
    pub(super) fn load_guest(&self, id: u64) -> Result<ProxmoxGuest, String> {
        let inventory = self.inventory_file.read().map_err(|error| error.to_string())?;
        inventory.guests.get(&id).cloned().ok_or_else(|| format!("unable to find configuration file for VM {id}"))
    }
}

fn check_unlocked_ignoring_backup(guest: &ProxmoxGuest) -> Result<(), String> {
    if guest.config_str("lock") == Some("backup") { Ok(()) } else { check_unlocked(guest) }
}

fn check_unlocked(guest: &ProxmoxGuest) -> Result<(), String> {
    match guest.config_str("lock") {
        Some(lock) => Err(format!("VM is locked ({lock})")),
        None => Ok(()),
    }
}

/// Resets a VM. A running VM reboots in the same process. A paused VM stays paused, before its first instruction.
fn reset(guest: &mut ProxmoxGuest) {
    if guest.run_state == GUEST_RUNNING {
        guest.reboot();
    } else {
        "prelaunch".clone_into(&mut guest.run_state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proxmox::inventory::ProxmoxInventory;

    #[test]
    fn backup_lock_allows_only_resume() {
        let mut guest = ProxmoxInventory::healthy().guests[&101].clone();
        let lock_errors =
            |guest: &ProxmoxGuest| [check_unlocked(guest).err(), check_unlocked_ignoring_backup(guest).err()];
        assert_eq!(lock_errors(&guest), [None, None]);
        guest.config.insert("lock".to_owned(), "backup".into());
        assert_eq!(lock_errors(&guest), [Some("VM is locked (backup)".to_owned()), None]);
        guest.config.insert("lock".to_owned(), "snapshot".into());
        assert_eq!(lock_errors(&guest), [(); 2].map(|()| Some("VM is locked (snapshot)".to_owned())));
    }

    #[test]
    fn reset_of_paused_vm_enters_prelaunch() {
        let mut guest = ProxmoxInventory::healthy().guests[&101].clone();
        reset(&mut guest);
        assert_eq!((guest.run_state.as_str(), guest.boot_count), (GUEST_RUNNING, 1));
        guest.run_state = "paused".to_owned();
        reset(&mut guest);
        assert_eq!((guest.run_state.as_str(), guest.boot_count), ("prelaunch", 1));
    }
}
