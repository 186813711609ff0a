//! The hosts of the modelled machines: what their hypervisor reports about each node's virtual machine, and what it
//! does with it.
//!
//! In a model with a hypervisor, only the node's `machine` says whether the VM is off, paused or running. A host that
//! boots starts its VMs, except those that a person stopped. Steps end as on Proxmox VE:
//!
//! - A lock refuses every step. One exception: a VM that is being backed up can be resumed.
//! - A reset fails while QEMU hangs, and leaves a paused VM paused.
//! - If the interface of the host hangs, the result of the step is unknown.
//!
//! Left out: other guests, except for the resources that they use.

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::action::{PRIORITY_CPU_UNITS, VmOperation};
use defib_engine::observation::{
    GuestUsage, HostTask, HypervisorHost, NodeName, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome, TimeoutStage,
    VirtualMachine, VmState, VmStopInitiator,
};
use defib_engine::record::StepOutcome;
use defib_engine::time::MonotonicTime;

use super::Model;
use super::node::{Machine, Node};

/// The share of a guest without a configured share, under cgroup v2.
const UNITS_DEFAULT: u64 = 100;
/// The hardware threads of a host, and its memory.
const THREADS: u64 = 16;
const MEMORY_BYTES: u64 = 64 << 30;
/// The virtual processors and the memory of each guest, and of all other guests of a host together.
const GUEST_THREADS: u64 = 4;
const GUEST_BYTES: u64 = super::memory::USUAL_BYTES;
const OTHERS_THREADS: u64 = 8;
const OTHERS_BYTES: u64 = 16 << 30;
/// The VM of the first node has the number after this one.
const FIRST_ID: u64 = 100;
/// How long a connection attempt waits for a host that does not answer.
const DIAL: Duration = Duration::from_secs(1);
/// How long the host waits for a QEMU that hangs: before it reports without it, and before it gives up a command.
const QMP_SILENT: Duration = Duration::from_millis(3_150);
const RESET_GIVEN_UP: Duration = Duration::from_secs(6);
const RESUME_GIVEN_UP: Duration = Duration::from_secs(60);
/// How long a host waits for another host before it answers 595.
const PEER_GIVES_UP: Duration = Duration::from_millis(3_070);
/// How long a machine needs to shut down from inside.
const LEAVES_WITHIN: Duration = Duration::from_secs(20);
/// The user who stops a machine on purpose.
const PERSON: &str = "root@pam";

/// One host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Host {
    /// It is off, so its kernel does not answer.
    pub down: bool,
    /// Its kernel answers, but its API does not.
    pub hung: bool,
    /// Other guests use all free processor time.
    pub busy: bool,
    /// They use so much that a guest without a larger share gets almost nothing.
    pub starves: bool,
    /// It reports states, but no figures.
    pub figureless: bool,
}

/// The part of a node's virtual machine that the node's `machine` does not describe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Guest {
    /// The host that runs it.
    pub host: String,
    /// A person stopped it.
    pub stopped_on_purpose: bool,
    /// The person stopped it from inside, so no task of the host shows it.
    pub from_inside: bool,
    /// The lock on its configuration.
    pub lock: Option<String>,
    /// Its share of the host's processors.
    pub cpu_units: u64,
    /// It hangs in an endless loop. Otherwise it hangs without using the processor.
    pub pegged: bool,
    /// Its QEMU does not answer.
    pub qemu_hung: bool,
    /// It was reset while it was paused.
    pub was_reset: bool,
}

/// The hosts and their guests.
#[derive(Clone, Debug, Default)]
pub struct Hypervisor {
    /// By name.
    pub hosts: BTreeMap<String, Host>,
    /// By node.
    pub guests: BTreeMap<NodeName, Guest>,
}

impl Hypervisor {
    /// Distributes these nodes over at most three hosts. The first host runs `together` of them.
    #[must_use]
    pub fn of<'a>(nodes: impl Iterator<Item = &'a NodeName>, together: usize) -> Hypervisor {
        let mut beneath = Hypervisor::default();
        for (place, node) in nodes.enumerate() {
            let host = format!("pve{}", place.saturating_sub(together.saturating_sub(1)) % 3 + 1);
            beneath.hosts.entry(host.clone()).or_default();
            let guest = Guest {
                host,
                stopped_on_purpose: false,
                from_inside: false,
                lock: None,
                cpu_units: PRIORITY_CPU_UNITS,
                pegged: false,
                qemu_hung: false,
                was_reset: false,
            };
            beneath.guests.insert(node.clone(), guest);
        }
        beneath
    }

    /// The host of a node.
    #[must_use]
    pub fn host(&self, node: &NodeName) -> Option<&Host> {
        self.hosts.get(&self.guests.get(node)?.host)
    }

    /// Whether its host is busy, and its share is no larger than that of the others.
    fn is_short(&self, node: &NodeName) -> bool {
        let share = self.guests.get(node).map_or(0, |guest| guest.cpu_units);
        share <= UNITS_DEFAULT && self.host(node).is_some_and(|host| host.busy)
    }
}

/// The faults of a virtual machine or its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Beneath {
    /// The VM ends.
    Stopped { on_purpose: bool },
    /// A person shuts the machine down from inside.
    ShutDown,
    /// The VM is paused; the value says how.
    Halted(Machine),
    /// A person paused the VM and reset it.
    Reset,
    /// The guest is in an endless loop.
    Pegged,
    /// The VM's QEMU waits for its disk, and so everything in the VM hangs.
    QemuHung,
    /// A backup locks the VM.
    Backup,
    /// A fault of the host.
    Host(OfHost),
}

/// The faults of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OfHost {
    /// It is off.
    Down,
    /// It has no free processor time, and the VM's share is no larger than that of others.
    Busy,
    /// The same, and the VM gets almost no processor time.
    Starves,
    /// Its API hangs.
    Hung,
    /// It reports no figures.
    Figureless,
}

impl Model {
    /// Starts or ends a fault of a node's VM or its host. Does nothing without a hypervisor.
    pub(super) fn turn_beneath(&mut self, name: &NodeName, what: Beneath, ill: bool) {
        let now = self.now;
        if let Beneath::Host(what) = what {
            return self.turn_host(name, what, ill);
        }
        let Some(beneath) = &mut self.hypervisor else { return };
        let (Some(node), Some(guest)) = (self.nodes.get_mut(name), beneath.guests.get_mut(name)) else { return };
        if ill { breaks(node, guest, what, now) } else { mends(node, guest, what, now) }
    }

    fn turn_host(&mut self, name: &NodeName, what: OfHost, ill: bool) {
        let now = self.now;
        let Some(beneath) = &mut self.hypervisor else { return };
        let Some(guest) = beneath.guests.get_mut(name) else { return };
        let own = guest.host.clone();
        if ill && matches!(what, OfHost::Busy | OfHost::Starves) {
            guest.cpu_units = UNITS_DEFAULT;
        }
        let Some(host) = beneath.hosts.get_mut(&own) else { return };
        match what {
            OfHost::Down => host.down = ill,
            OfHost::Busy => host.busy = ill,
            OfHost::Starves => (host.busy, host.starves) = (ill, ill),
            OfHost::Hung => host.hung = ill,
            OfHost::Figureless => host.figureless = ill,
        }
        if what == OfHost::Down && !ill {
            let started = beneath.guests.iter().filter(|(_, guest)| guest.host == own && !guest.stopped_on_purpose);
            for (name, _) in started {
                if let Some(node) = self.nodes.get_mut(name).filter(|node| node.machine == Machine::Off) {
                    node.reboot(now);
                }
            }
        }
    }

    /// Applies the state of the hosts to their machines. A machine is off while its host is off, and lacks the
    /// processor time that its host does not give. When a machine no longer hangs, the reason for the hang is cleared.
    pub(super) fn settle_beneath(&mut self) {
        let Some(beneath) = &mut self.hypervisor else { return };
        for (name, node) in &mut self.nodes {
            let host = beneath.host(name);
            node.ills.host_short = beneath.is_short(name);
            node.ills.host_starves = node.ills.host_short && host.is_some_and(|host| host.starves);
            if host.is_some_and(|host| host.down) && node.machine != Machine::Off {
                node.switch_off(self.now);
            }
            if let Some(guest) = beneath.guests.get_mut(name).filter(|_| node.machine != Machine::Hung) {
                (guest.pegged, guest.qemu_hung) = (false, false);
            }
        }
    }

    /// The answer of a node's hypervisor, and how long it takes.
    pub(super) fn beneath(&self, name: &NodeName, kind: ProbeKind) -> (Duration, ProbeOutcome) {
        let silent = |stage, after: Duration| {
            (after.min(kind.deadline()), ProbeOutcome::Unhealthy(ProbeFailure::Timeout(stage)))
        };
        let known = self
            .hypervisor
            .as_ref()
            .and_then(|beneath| Some((beneath, beneath.guests.get(name)?, beneath.host(name)?, self.nodes.get(name)?)));
        match known {
            None => silent(TimeoutStage::Connect, DIAL),
            // Another host of the cluster answers, and says that this one does not.
            Some((beneath, _, host, _))
                if host.down && kind == ProbeKind::HypervisorVm && beneath.hosts.values().any(|host| !host.down) =>
            {
                let no_route = ProbeFailure::Status { code: 595, detail: "No route to host".to_owned() };
                (PEER_GIVES_UP, ProbeOutcome::Unhealthy(no_route))
            }
            Some((_, _, host, _)) if host.down => silent(TimeoutStage::Connect, DIAL),
            Some((_, _, host, _)) if host.hung => silent(TimeoutStage::Response, kind.deadline()),
            Some((beneath, guest, host, _)) if kind == ProbeKind::HypervisorHost => {
                let facts = self.host_facts(beneath, &guest.host, host);
                (Duration::ZERO, ProbeOutcome::Healthy(ProbeData::HypervisorHost(Box::new(facts))))
            }
            Some((_, guest, host, node)) => {
                let mut vm = virtual_machine(guest, node);
                if host.figureless {
                    (vm.cpu_percent, vm.pressure_cpu_percent) = (None, None);
                }
                let after = if guest.qemu_hung { QMP_SILENT } else { Duration::ZERO };
                (after, ProbeOutcome::Healthy(ProbeData::HypervisorVm(Box::new(vm))))
            }
        }
    }

    fn host_facts(&self, beneath: &Hypervisor, name: &str, host: &Host) -> HypervisorHost {
        let name = name.to_owned();
        if host.figureless {
            return HypervisorHost { name, ..HypervisorHost::default() };
        }
        let on = || beneath.guests.iter().filter(|(_, guest)| guest.host == name);
        let nodes: Vec<&Node> = on().filter_map(|(node, _)| self.nodes.get(node)).collect();
        let running = u64::try_from(nodes.iter().filter(|node| node.machine != Machine::Off).count()).unwrap_or(0);
        let busy = host.busy || nodes.iter().any(|node| node.ills.lacks_cpu());
        let promised_bytes = OTHERS_BYTES + running * GUEST_BYTES;
        let neighbour = |id: u64, cpus_used| GuestUsage {
            id: 200 + id,
            name: format!("worker{id}"),
            cpus_used,
            pressure_cpu_percent: None,
            container: false,
            can_be_limited: true,
        };
        let backup = |(node, _): (&NodeName, &Guest)| HostTask {
            kind: "vzdump".to_owned(),
            guest: self.nodes.get(node).map(|node| FIRST_ID + node.number),
        };
        HypervisorHost {
            cpu_percent: Some(if busy { 99.0 } else { 30.0 }),
            cpus: Some(THREADS),
            cpus_allocated: Some(OTHERS_THREADS + running * GUEST_THREADS + if busy { 4 * THREADS } else { 0 }),
            memory_total_bytes: Some(MEMORY_BYTES),
            memory_used_bytes: Some(promised_bytes),
            memory_allocated_bytes: Some(promised_bytes),
            guests: if host.busy { vec![neighbour(1, 9.5), neighbour(2, 5.0)] } else { Vec::new() },
            tasks: on().filter(|(_, guest)| guest.lock.is_some()).map(backup).collect(),
            other_hosts: beneath
                .hosts
                .iter()
                .filter(|(other, it)| **other != name && !it.down)
                .map(|(other, _)| other.clone())
                .collect(),
            name,
            ..HypervisorHost::default()
        }
    }

    /// Carries out a command for a node's VM. Returns how long it takes, and its result.
    pub(super) fn order_beneath(&mut self, name: &NodeName, deed: VmOperation) -> (Duration, StepOutcome) {
        let now = self.now;
        let failed = |after_ms, why: String| (Duration::from_millis(after_ms), StepOutcome::Failed(why));
        let Some(beneath) = &mut self.hypervisor else { return failed(1, "no hypervisor is modelled".to_owned()) };
        let Some(host) = beneath.host(name).cloned() else { return failed(1, format!("{name} is not known")) };
        let (Some(node), Some(guest)) = (self.nodes.get_mut(name), beneath.guests.get_mut(name)) else {
            return failed(1, format!("{name} is not known"));
        };
        if self.isolated || host.down {
            return failed(1_000, format!("cannot dial {}: connect-timeout", guest.host));
        }
        if host.hung {
            return (Duration::from_secs(30), StepOutcome::Unknown(format!("{}: response-timeout", guest.host)));
        }
        let ended = obeys(node, guest, deed, now);
        self.settle_beneath();
        ended
    }
}

/// Starts a fault of a VM.
fn breaks(node: &mut Node, guest: &mut Guest, what: Beneath, now: MonotonicTime) {
    match what {
        Beneath::Stopped { on_purpose } => {
            node.switch_off(now);
            (guest.stopped_on_purpose, guest.from_inside) = (on_purpose, false);
        }
        Beneath::ShutDown if node.executes() => {
            node.ills.leaves_at = Some(now + LEAVES_WITHIN);
            (guest.stopped_on_purpose, guest.from_inside) = (true, true);
        }
        Beneath::Backup => guest.lock = Some("backup".to_owned()),
        // A machine that is off cannot be paused, and a paused machine cannot hang.
        Beneath::Halted(how) if node.machine != Machine::Off => (node.machine, guest.was_reset) = (how, false),
        Beneath::Reset if node.machine != Machine::Off => stand_still_anew(node, guest, now),
        Beneath::Pegged if node.machine == Machine::Up => (node.machine, guest.pegged) = (Machine::Hung, true),
        Beneath::QemuHung if node.machine == Machine::Up => (node.machine, guest.qemu_hung) = (Machine::Hung, true),
        _ => {}
    }
}

/// Ends a fault of a VM, as a person would.
fn mends(node: &mut Node, guest: &mut Guest, what: Beneath, now: MonotonicTime) {
    match what {
        Beneath::Stopped { .. } | Beneath::ShutDown => {
            (guest.stopped_on_purpose, guest.from_inside, node.ills.leaves_at) = (false, false, None);
            if node.machine == Machine::Off {
                node.reboot(now);
            }
        }
        Beneath::Backup => guest.lock = None,
        Beneath::Halted(how) if node.machine == how => wakes(node, guest, now),
        Beneath::Reset if node.machine == Machine::Paused => wakes(node, guest, now),
        Beneath::Pegged if node.machine == Machine::Hung => node.machine = Machine::Up,
        // The person stops and starts the VM.
        Beneath::QemuHung if guest.qemu_hung => node.reboot(now),
        _ => {}
    }
}

/// Resets a paused machine. Everything that ran in it is gone, and it stays paused until it is resumed.
fn stand_still_anew(node: &mut Node, guest: &mut Guest, now: MonotonicTime) {
    node.reboot(now);
    (node.machine, guest.was_reset) = (Machine::Paused, true);
}

/// Resumes a machine. It continues where it was paused; after a reset it boots.
fn wakes(node: &mut Node, guest: &mut Guest, now: MonotonicTime) {
    if std::mem::take(&mut guest.was_reset) { node.reboot(now) } else { node.machine = Machine::Up }
}

/// Carries out a command on a host that answers. Returns how long it takes, and its result.
fn obeys(node: &mut Node, guest: &mut Guest, deed: VmOperation, now: MonotonicTime) -> (Duration, StepOutcome) {
    let id = FIRST_ID + node.number;
    let refused = |why: String| (Duration::from_secs(1), StepOutcome::Refused(why));
    let done = |what: &str| (Duration::from_millis(300), StepOutcome::Done(what.to_owned()));
    // On Proxmox VE, the refusal is in the result of the task.
    if let Some(lock) = guest.lock.as_ref().filter(|lock| deed != VmOperation::Resume || *lock != "backup") {
        return refused(format!("VM is locked ({lock})"));
    }
    if guest.qemu_hung && matches!(deed, VmOperation::Reset | VmOperation::Resume) {
        let why = format!("VM {id} qmp command failed - unable to connect to VM {id} qmp socket - timeout");
        return (if deed == VmOperation::Reset { RESET_GIVEN_UP } else { RESUME_GIVEN_UP }, StepOutcome::Refused(why));
    }
    match (deed, node.machine) {
        (VmOperation::Prioritise, _) => {
            let before = std::mem::replace(&mut guest.cpu_units, PRIORITY_CPU_UNITS);
            done(&format!("cpuunits {before} is {PRIORITY_CPU_UNITS} now; undo: `qm set {id} --cpuunits {before}`"))
        }
        (VmOperation::Start, Machine::Off) => {
            (guest.stopped_on_purpose, guest.from_inside, guest.was_reset) = (false, false, false);
            node.reboot(now);
            done("started")
        }
        (VmOperation::Start, _) => refused(format!("VM {id} already running")),
        (_, Machine::Off) => refused(format!("VM {id} not running")),
        (VmOperation::Resume, Machine::Paused) => {
            wakes(node, guest, now);
            done("resumed")
        }
        // After a disk error, the disk fails again at once. A running machine does not change.
        (VmOperation::Resume, _) => done("resumed"),
        (VmOperation::Reset, Machine::Paused) => {
            stand_still_anew(node, guest, now);
            done("reset")
        }
        // The processors are reset, but stay halted.
        (VmOperation::Reset, Machine::DiskFailed) => done("reset"),
        (VmOperation::Reset, _) => {
            node.reboot(now);
            done("reset")
        }
    }
}

fn virtual_machine(guest: &Guest, node: &Node) -> VirtualMachine {
    let state = match node.machine {
        Machine::Off => VmState::Stopped,
        Machine::Paused if guest.was_reset => VmState::Prelaunch,
        Machine::Paused => VmState::Paused,
        Machine::DiskFailed => VmState::IoError,
        Machine::Up | Machine::Frozen | Machine::Hung | Machine::Booting(_) => VmState::Running,
    };
    let cpu_percent = match node.machine {
        Machine::Up if node.ills.lacks_cpu() => Some(12.0),
        Machine::Up => Some(20.0),
        Machine::Booting(_) => Some(60.0),
        Machine::Hung if guest.pegged => Some(100.0),
        Machine::Hung | Machine::Frozen => Some(0.2),
        Machine::Off | Machine::Paused | Machine::DiskFailed => None,
    };
    let by = match guest.stopped_on_purpose && !guest.from_inside {
        true => VmStopInitiator::User(PERSON.to_owned()),
        false => VmStopInitiator::Guest,
    };
    let off = state == VmState::Stopped;
    VirtualMachine {
        id: FIRST_ID + node.number,
        host: guest.host.clone(),
        qmp_responds: (!off).then_some(!guest.qemu_hung),
        stopped_by: off.then_some(by),
        state,
        lock: guest.lock.clone(),
        task: guest.lock.as_ref().map(|_| "vzdump".to_owned()),
        cpu_units: Some(guest.cpu_units),
        cpu_units_default: Some(UNITS_DEFAULT),
        neighbour_cpu_units: Some(UNITS_DEFAULT),
        cpu_percent,
        pressure_cpu_percent: cpu_percent.map(|_| if node.ills.lacks_cpu() { 85.0 } else { 1.0 }),
        memory_bytes: Some(node.memory_bytes),
        ..VirtualMachine::default()
    }
}

#[cfg(test)]
mod tests {
    use super::super::vip::Way;
    use super::*;

    fn model(together: usize) -> Model {
        let mut model = Model::well(3, Way::KubeVip, 5).on_hypervisor(together);
        model.advance(MonotonicTime(10_000));
        model
    }

    fn vm(model: &Model, node: &str) -> VirtualMachine {
        match model.beneath(&node.to_owned(), ProbeKind::HypervisorVm).1 {
            ProbeOutcome::Healthy(ProbeData::HypervisorVm(vm)) => *vm,
            other => panic!("{other:?}"),
        }
    }

    fn is_done(model: &mut Model, deed: VmOperation) -> bool {
        matches!(model.order_beneath(&"cp1".to_owned(), deed), (_, StepOutcome::Done(_)))
    }

    #[test]
    fn each_step_does_to_the_machine_what_its_name_says_and_a_backup_lets_one_only_be_woken() {
        let cases = [
            (Beneath::Stopped { on_purpose: false }, VmOperation::Start),
            (Beneath::Reset, VmOperation::Resume),
            (Beneath::Pegged, VmOperation::Reset),
        ];
        for (what, deed) in cases {
            let mut model = model(1);
            model.turn_beneath(&"cp1".to_owned(), what, true);
            assert!(vm(&model, "cp1").describe_problem().is_some(), "{what:?}");
            model.turn_beneath(&"cp1".to_owned(), Beneath::Backup, true);
            assert!(vm(&model, "cp1").active_operations().next().is_some(), "{deed:?}");
            let woken = is_done(&mut model, deed);
            assert_eq!(woken, deed == VmOperation::Resume);
            model.turn_beneath(&"cp1".to_owned(), Beneath::Backup, false);
            assert!(woken || is_done(&mut model, deed), "{deed:?}");
            model.advance(MonotonicTime(200_000));
            assert!(model.is_well() && vm(&model, "cp1").describe_problem().is_none(), "{deed:?}: {model:?}");
        }
        let mut model = model(1);
        model.turn_beneath(&"cp1".to_owned(), Beneath::Halted(Machine::DiskFailed), true);
        assert!(is_done(&mut model, VmOperation::Resume) && vm(&model, "cp1").state == VmState::IoError);
    }

    #[test]
    fn a_reset_leaves_a_paused_machine_waiting_and_reaches_no_qemu_that_hangs() {
        let cp1 = "cp1".to_owned();
        let mut paused = model(1);
        paused.turn_beneath(&cp1, Beneath::Halted(Machine::Paused), true);
        assert!(is_done(&mut paused, VmOperation::Reset) && vm(&paused, "cp1").state == VmState::Prelaunch);
        paused.advance(MonotonicTime(200_000));
        assert_eq!(vm(&paused, "cp1").state, VmState::Prelaunch, "it waits for ever");
        // A VM that is being backed up can be resumed.
        paused.turn_beneath(&cp1, Beneath::Backup, true);
        assert!(is_done(&mut paused, VmOperation::Resume) && vm(&paused, "cp1").state == VmState::Running);

        let mut hung = model(1);
        hung.turn_beneath(&cp1, Beneath::QemuHung, true);
        assert!(vm(&hung, "cp1").qmp_responds == Some(false) && hung.nodes["cp1"].answers());
        assert!(hung.beneath(&cp1, ProbeKind::HypervisorVm).0 > Duration::from_secs(3));
        assert!(!is_done(&mut hung, VmOperation::Reset) && !hung.nodes["cp1"].executes());
    }

    #[test]
    fn a_larger_share_ends_what_a_busy_host_denied() {
        let mut model = model(1);
        model.turn_beneath(&"cp1".to_owned(), Beneath::Host(OfHost::Busy), true);
        model.settle_beneath();
        assert!(model.nodes["cp1"].ills.lacks_cpu() && !model.nodes["cp2"].ills.lacks_cpu());
        assert!(is_done(&mut model, VmOperation::Prioritise) && !model.nodes["cp1"].ills.lacks_cpu());
    }

    #[test]
    fn a_host_takes_its_machines_with_it_and_starts_them_again_but_what_a_person_stopped() {
        let mut model = model(2);
        model.turn_beneath(&"cp2".to_owned(), Beneath::Stopped { on_purpose: true }, true);
        model.turn_beneath(&"cp1".to_owned(), Beneath::Host(OfHost::Down), true);
        model.settle_beneath();
        assert!(["cp1", "cp2"].iter().all(|name| model.nodes[*name].machine == Machine::Off));
        assert!(model.nodes["cp3"].executes() && !is_done(&mut model, VmOperation::Start));
        let (_, seen) = model.beneath(&"cp1".to_owned(), ProbeKind::HypervisorHost);
        assert_eq!(seen, ProbeOutcome::Unhealthy(ProbeFailure::Timeout(TimeoutStage::Connect)));
        model.turn_beneath(&"cp1".to_owned(), Beneath::Host(OfHost::Down), false);
        model.advance(MonotonicTime(200_000));
        assert!(model.nodes["cp1"].executes() && model.nodes["cp2"].machine == Machine::Off);
        assert_eq!(vm(&model, "cp2").stopped_by, Some(VmStopInitiator::User(PERSON.to_owned())));
    }
}
