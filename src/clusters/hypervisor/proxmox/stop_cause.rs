//! Determines what stopped a virtual machine, from the tasks of its host.
//!
//! A host that shuts down stops its guests as `root@pam`, which may also be an operator. So the user is not decisive:
//! what matters is whether the whole host was shutting down. A VM that was shut down from inside, crashed or was killed
//! leaves no task.
//!
//! A task's `upid` is its parsed Proxmox ID, which includes its type, user and start time. A host runs the task
//! `startall` when it boots, and `stopall` when it shuts down.

use std::time::Duration;

use defib_engine::observation::VmStopInitiator;

use super::api::ProxmoxTask;

/// The HA states in which the resource manager keeps a VM stopped.
const HA_STOPPED_STATES: [&str; 3] = ["stopped", "disabled", "request_stop"];
/// A host that shuts down gives its guests three minutes each. Guests with a start order stop one after another.
const MAX_HOST_SHUTDOWN_DURATION: Duration = Duration::from_secs(15 * 60);

/// Returns what stopped the VM. `vm_tasks` must be ordered newest first.
pub(super) fn find_stop_initiator(
    vm_tasks: &[ProxmoxTask],
    host_tasks: &[ProxmoxTask],
    ha_state: Option<&str>,
) -> VmStopInitiator {
    if ha_state.is_some_and(|state| HA_STOPPED_STATES.contains(&state)) {
        return VmStopInitiator::HaManager;
    }
    if host_tasks.iter().any(|task| task.upid.task_type == "startall" && task.exit_status.is_none()) {
        return VmStopInitiator::Host;
    }
    // A refused task changed nothing.
    let took_effect = |task: &&ProxmoxTask| task.succeeded() != Some(false);
    let is_power_task = |task: &&ProxmoxTask| {
        ["qmstart", "qmstop", "qmshutdown", "qmsuspend", "qmrollback"].contains(&task.upid.task_type.as_str())
    };
    let last_stop = match vm_tasks.iter().filter(is_power_task).find(took_effect) {
        Some(task) if task.upid.task_type != "qmstart" => task,
        _ => return VmStopInitiator::GuestOrCrash,
    };
    // If the host has not booted since, an operator stopped all guests on purpose.
    let booted_since = |stopped: &ProxmoxTask| {
        host_tasks
            .iter()
            .any(|task| task.upid.task_type == "startall" && task.upid.started_at > stopped.upid.started_at)
    };
    let is_host_shutdown = |task: &ProxmoxTask| {
        let ms_before_vm_stop = last_stop.upid.started_at.0 - task.upid.started_at.0;
        task.upid.task_type == "stopall"
            && (0..=MAX_HOST_SHUTDOWN_DURATION.as_millis())
                .contains(&u128::try_from(ms_before_vm_stop).unwrap_or(u128::MAX))
    };
    if host_tasks.iter().any(|task| is_host_shutdown(task) && booted_since(task)) {
        VmStopInitiator::Host
    } else {
        VmStopInitiator::User(last_stop.upid.user.clone())
    }
}
