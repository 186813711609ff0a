//! What stopped a virtual machine, according to the tasks of its host.
//!
//! A host that shuts down stops its guests as the user `root@pam`, which may also be a person. So the user decides
//! nothing: the question is whether the whole host was shutting down. A machine that was shut down from inside, that
//! crashed or that was killed leaves no task.

use std::time::Duration;

use defib_engine::observation::VmStopInitiator;

use super::api::Task;

/// The states in which the resource manager does not let a machine run.
const SHALL_NOT_RUN: [&str; 3] = ["stopped", "disabled", "request_stop"];
/// A host that shuts down gives its guests three minutes each. Guests with a start order stop one after another.
const HOST_STOPS_FOR: Duration = Duration::from_secs(15 * 60);

/// `own`: the machine's tasks, the newest first; `host`: its host's tasks; `ha`: the resource manager's state.
pub(super) fn stopped_by(own: &[Task], host: &[Task], ha: Option<&str>) -> VmStopInitiator {
    if ha.is_some_and(|word| SHALL_NOT_RUN.contains(&word)) {
        return VmStopInitiator::HaManager;
    }
    if host.iter().any(|task| task.upid.kind == "startall" && task.end.is_none()) {
        return VmStopInitiator::Host;
    }
    // A refused task changed nothing.
    let did = |task: &&Task| task.is_done() != Some(false);
    let power = |task: &&Task| {
        ["qmstart", "qmstop", "qmshutdown", "qmsuspend", "qmrollback"].contains(&task.upid.kind.as_str())
    };
    let Some(last) = own.iter().filter(power).find(did).filter(|task| task.upid.kind != "qmstart") else {
        return VmStopInitiator::Guest;
    };
    // If the host did not start again since, a person stopped all guests on purpose.
    let booted_since =
        |stopped: &Task| host.iter().any(|task| task.upid.kind == "startall" && task.upid.began > stopped.upid.began);
    let of_host = |task: &Task| {
        let before = last.upid.began.0 - task.upid.began.0;
        task.upid.kind == "stopall"
            && (0..=HOST_STOPS_FOR.as_millis()).contains(&u128::try_from(before).unwrap_or(u128::MAX))
    };
    if host.iter().any(|task| of_host(task) && booted_since(task)) {
        VmStopInitiator::Host
    } else {
        VmStopInitiator::User(last.upid.user.clone())
    }
}
