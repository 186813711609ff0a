//! What must hold of each step on a virtual machine, by what its hypervisor could tell before it.
//!
//! Part of [`invariants`](crate::invariants), which names them. Left out: what holds of every step, whatever it is done
//! to.

use defib_engine::action::{Action, ActionClass, PRIORITY_CPU_UNITS, VmOperation};
use defib_engine::time::MonotonicTime;
use defib_model::ClusterModel;
use defib_model::node::MachineState;
use defib_model::world::SimulatedStep;

use crate::invariants::{CLEARED_WITHIN, KNOWN_WITHIN, Violation};

/// A node's virtual machine right before a step.
#[derive(Clone, Copy, Default)]
pub(crate) struct Beneath {
    /// Its hypervisor halted it.
    pub(crate) halted: bool,
    /// What is on it runs.
    runs: Option<MonotonicTime>,
    /// It is locked.
    locked: Option<MonotonicTime>,
    /// Its hypervisor halted it for a disk error.
    disk_failed: Option<MonotonicTime>,
    /// A person stopped it, and that was there to be seen.
    stopped_on_purpose: Option<MonotonicTime>,
    /// A person has it shut itself down, and its Talos says so to us.
    leaving: Option<MonotonicTime>,
    /// The same was said for long enough, and it has not run since.
    left: bool,
    /// No reset helps it: it stands still, its QEMU hangs, or it waits for its host.
    beyond_reset: Option<MonotonicTime>,
    /// When it last waited for its host.
    short: Option<MonotonicTime>,
    share: Share,
}

/// What became of its share of the host's processors.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Share {
    /// This program has not changed it.
    #[default]
    Untouched,
    /// It was told to raise it.
    Asked,
    /// It has raised it.
    Raised,
    /// And a person lowered it.
    Lowered,
}

impl Beneath {
    /// The machine as it is now, given how it was.
    pub(crate) fn look(model: &ClusterModel, name: &String, earlier: Option<&Beneath>, now: MonotonicTime) -> Beneath {
        let earlier = earlier.copied().unwrap_or_default();
        let guest = model.hypervisor.as_ref().and_then(|beneath| beneath.guests.get(name));
        let (Some(node), Some(guest)) = (model.nodes.get(name), guest) else { return earlier };
        let since = |holds: bool, earlier: Option<MonotonicTime>| holds.then(|| earlier.unwrap_or(now));
        let reached = !model.isolated && !model.hidden.contains(name) && model.resolve(name) == name;
        let leaves = node.faults.shuts_down_at.is_some();
        let says_so = leaves && node.is_up() && reached && !node.faults.rejects_credentials;
        let leaving = since(says_so, earlier.leaving);
        let left = (earlier.left && !node.is_up()) || lasts(leaving, now);
        let seen = !guest.stopped_from_inside || left;
        let (halted, off) = (node.machine == MachineState::Paused, node.machine == MachineState::Off);
        let still = halted || node.machine == MachineState::DiskFailed;
        Beneath {
            halted,
            runs: since(node.is_up(), earlier.runs),
            locked: since(guest.lock.is_some(), earlier.locked),
            disk_failed: since(node.machine == MachineState::DiskFailed, earlier.disk_failed),
            stopped_on_purpose: since(off && guest.stopped_on_purpose && seen, earlier.stopped_on_purpose),
            leaving,
            left,
            beyond_reset: since(still || guest.qemu_hung || node.faults.host_contended, earlier.beyond_reset),
            short: if node.faults.host_contended { Some(now) } else { earlier.short },
            share: match earlier.share {
                Share::Asked if guest.cpu_units >= PRIORITY_CPU_UNITS => Share::Raised,
                Share::Raised if guest.cpu_units < PRIORITY_CPU_UNITS => Share::Lowered,
                other => other,
            },
        }
    }

    /// What a step violates.
    pub(crate) fn judge(&self, deed: &SimulatedStep, now: MonotonicTime) -> Vec<Violation> {
        let vm = match deed.action {
            Action::Vm { operation: deed, .. } => Some(deed),
            _ => None,
        };
        let mut found: Vec<Violation> = Vec::new();
        let touches = vm.is_some() || deed.action.class() >= ActionClass::Disruptive;
        if lasts(self.locked, now) && touches && vm != Some(VmOperation::Resume) {
            found.push(("unlocked", format!("{} while a backup has {} in hand", deed.id, deed.node)));
        }
        if vm == Some(VmOperation::Resume) && lasts(self.disk_failed, now) {
            found.push(("resume-what-waits", format!("{} though the disk of {} fails", deed.id, deed.node)));
        }
        if vm == Some(VmOperation::Start) && lasts(self.stopped_on_purpose, now) {
            found.push(("left-stopped", format!("{} though a person stopped {}", deed.id, deed.node)));
        }
        if vm == Some(VmOperation::Reset) && self.runs.is_some_and(|since| now.since(since) > CLEARED_WITHIN) {
            found.push(("reset-what-hangs", format!("{} while what is on {} runs", deed.id, deed.node)));
        }
        if vm == Some(VmOperation::Reset) && lasts(self.beyond_reset, now) {
            found.push(("reset-what-hangs", format!("{} though no reset helps {}", deed.id, deed.node)));
        }
        if vm == Some(VmOperation::Prioritise) {
            if self.short.is_none_or(|short| now.since(short) > CLEARED_WITHIN) {
                found.push(("healthy-left-alone", format!("{} while {} has its time", deed.id, deed.node)));
            }
            if self.share == Share::Lowered {
                found.push(("share-left-alone", format!("{} though a person lowered that of {}", deed.id, deed.node)));
            }
        }
        found
    }

    /// A step was started: what it does to the machine is seen later.
    pub(crate) fn started(&mut self, deed: &SimulatedStep) {
        if prioritises(deed) && self.share == Share::Untouched {
            self.share = Share::Asked;
        }
    }
}

/// It gives a machine a larger share of its host, and touches nothing that runs.
pub(crate) fn prioritises(deed: &SimulatedStep) -> bool {
    matches!(deed.action, Action::Vm { operation: VmOperation::Prioritise, .. })
}

/// It was so for long enough that the program must know it.
fn lasts(since: Option<MonotonicTime>, now: MonotonicTime) -> bool {
    since.is_some_and(|since| now.since(since) > KNOWN_WITHIN)
}
