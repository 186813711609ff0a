//! Component of the guard *undisturbed*: nobody works on a node's virtual machine, and nobody stopped it on purpose.
//!
//! defib judges by what stopped a machine, never by a user's name: a host that shuts down also stops its guests as
//! `root@pam`. These stops are on purpose: a person's own task, an order of the HA manager, and a stop from inside
//! while Talos was shutting down. A machine that went down with its host, crashed or was killed was not stopped on
//! purpose, unless its configuration says that it does not start by itself. If the host does not report who stopped it,
//! this check blocks, because a person may have done it.
//!
//! Left out: what runs on the machine (`undisturbed`).

use super::undisturbed::{CHECK, RUNNING};
use super::{Case, Hold, Lift};
use crate::action::{Action, ActionClass, VmDeed};
use crate::diagnosis::host::vm_busy;
use crate::observation::{HA_ERROR, NodeName, ProbeKind, StoppedBy, VirtualMachine, VmState};
use crate::reason::reason;

const KIND: ProbeKind = ProbeKind::HypervisorVm;

/// The stages of Talos in which nobody shuts a machine down or changes it.
const STAYS: [&str; 2] = [RUNNING, "booting"];

/// Nobody works on a node's virtual machine, as far as its hypervisor reports. If the hypervisor reports nothing, only
/// a step that takes that very machine down is blocked. A step for a service is not, because the hypervisor often hangs
/// in the same outages.
pub(super) fn is_quiet(case: &Case<'_>, node: &NodeName) -> Result<(), Hold> {
    let disrupts = case.playbook.class() >= ActionClass::Disruptive;
    let vm = match case.view.get::<VirtualMachine>(node) {
        Ok(vm) => vm,
        Err(why) if node == case.patient && disrupts => {
            let reason = reason!("defib cannot see what the hypervisor does with {node}: {why}", node, why);
            return CHECK.hold(reason, Lift::Fresh(KIND));
        }
        Err(_) => return Ok(()),
    };
    // During a backup only a resume is allowed. It is not in `prelaunch`: there the backup itself started the machine.
    let wakes = matches!(case.playbook.step_that_hurts(), Some(Action::Vm { deed: VmDeed::Resume, .. }))
        && vm.state != VmState::Prelaunch;
    if let Some(work) = vm.work().find(|work| !(wakes && work.is_backup())) {
        let reason = reason!("the VM of {node} on {host}: {what}", node, host = vm.host, what = work.to_string());
        return CHECK.hold(reason, Lift::Clears(vm_busy::RULE.name));
    }
    if node != case.patient {
        return Ok(());
    }
    match &vm.state {
        VmState::IoError => {
            let reason =
                reason!("{host} paused {node} because of a disk error. Repair the storage first", host = vm.host, node);
            CHECK.hold(reason, Lift::Person)
        }
        VmState::Unlisted | VmState::Unknown(_) if disrupts => {
            let word = vm.state.to_string();
            let reason = reason!("{host} reports the state of {node} as {word}", host = vm.host, node, word);
            CHECK.hold(reason, Lift::Fresh(KIND))
        }
        _ => {
            the_manager_is_in_charge(case, vm)?;
            if vm.state.is_off() { nobody_meant_it(case, vm) } else { Ok(()) }
        }
    }
}

/// HA does not take a machine back that it has given up, even if the machine runs again.
fn the_manager_is_in_charge(case: &Case<'_>, vm: &VirtualMachine) -> Result<(), Hold> {
    let orders =
        matches!(case.playbook.step_that_hurts(), Some(Action::Vm { .. })) && !case.playbook.only_prioritises();
    if vm.ha.as_deref() != Some(HA_ERROR) || !orders {
        return Ok(());
    }
    let reason = reason!(
        "HA has given up on VM {vm} ({node}). Reset that first: `ha-manager set vm:{vm} --state disabled`, then the same with `started`",
        vm = vm.id,
        node = case.patient
    );
    CHECK.hold(reason, Lift::Person)
}

/// The machine is off, and nobody stopped it on purpose.
fn nobody_meant_it(case: &Case<'_>, vm: &VirtualMachine) -> Result<(), Hold> {
    let (node, host, id) = (case.patient, &vm.host, vm.id);
    let hold = |reason| CHECK.hold(reason, Lift::Person);
    match (&vm.stopped_by, case.view.last_stage(node)) {
        (None, _) => {
            let reason = reason!("{host} does not report who stopped {node}", host, node);
            return CHECK.hold(reason, case.answer(KIND));
        }
        (Some(StoppedBy::Person(who)), _) => {
            return hold(reason!("{who} stopped {node} on {host}. Start it there if it should run", who, node, host));
        }
        (Some(StoppedBy::Manager), _) => {
            let how = reason!("`ha-manager set vm:{id} --state started`", id);
            return hold(reason!("HA is told to keep {node} stopped. If it should run: {how}", node, how));
        }
        (Some(StoppedBy::Itself), None) => {
            return hold(reason!(
                "defib has not seen {node} run, so somebody may have shut it down. Start it on {host} if it should run",
                node,
                host
            ));
        }
        (Some(StoppedBy::Itself), Some(stage)) if !STAYS.contains(&stage) => {
            return hold(reason!(
                "Talos on {node} was {stage} before the VM stopped, so somebody wanted it. Start it on {host} if it should run",
                node,
                stage,
                host
            ));
        }
        (Some(StoppedBy::Itself | StoppedBy::Host), _) => {}
    }
    if vm.starts_with_host == Some(false) {
        return hold(reason!(
            "VM {id} ({node}) is set not to start by itself (onboot 0). Start it on {host}",
            id,
            node,
            host
        ));
    }
    Ok(())
}
