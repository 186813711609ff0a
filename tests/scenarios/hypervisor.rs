//! The hypervisors of a scenario's world: hosts, and the virtual machine that each node is.
//!
//! As everywhere in that world nothing follows from anything: a machine that is stopped here answers on until the
//! scenario says that it does not.

use std::collections::BTreeMap;

use defib_engine::observation::{
    DefibLocation, GuestUsage, HostTask, HypervisorHost, NodeName, ProbeData, ProbeKind, VirtualMachine, VmPermissions,
    VmState, VmStopInitiator,
};

use super::answer::{Answer, answer};

const GIB: u64 = 1 << 30;

/// Every host, and every node's virtual machine.
pub(crate) struct Hypervisors {
    hosts: BTreeMap<String, (HypervisorHost, Answer)>,
    vms: BTreeMap<NodeName, VirtualMachine>,
}

impl Hypervisors {
    /// Every node on a host of its own, with ten times the share of other guests.
    pub(crate) fn new(nodes: &[NodeName]) -> Hypervisors {
        let vm = |(index, node): (usize, &NodeName)| {
            let vm = VirtualMachine {
                id: 101 + index as u64,
                host: format!("pve{}", index + 1),
                qmp_responds: Some(true),
                cpu_units: Some(1_024),
                cpu_units_default: Some(100),
                cpu_percent: Some(20.0),
                memory_bytes: Some(8 * GIB),
                ..VirtualMachine::default()
            };
            (node.clone(), vm)
        };
        let host = |index: usize| {
            let name = format!("pve{}", index + 1);
            let host = HypervisorHost {
                name: name.clone(),
                cpu_percent: Some(30.0),
                cpus: Some(16),
                cpus_allocated: Some(24),
                memory_total_bytes: Some(64 * GIB),
                memory_used_bytes: Some(32 * GIB),
                memory_allocated_bytes: Some(48 * GIB),
                ..HypervisorHost::default()
            };
            (name, (host, Answer::Well))
        };
        Hypervisors { hosts: (0..nodes.len()).map(host).collect(), vms: nodes.iter().enumerate().map(vm).collect() }
    }

    /// How the host beneath a node answers.
    pub(crate) fn answer(&self, node: &NodeName) -> Answer {
        let host = self.vms.get(node).and_then(|vm| self.hosts.get(&vm.host));
        host.map_or(Answer::Well, |(_, answer)| answer.clone())
    }

    /// What it says of the node.
    pub(crate) fn facts(&self, node: &NodeName, kind: ProbeKind) -> ProbeData {
        let vm = self.vms.get(node).cloned().unwrap_or_default();
        if kind == ProbeKind::HypervisorVm {
            return ProbeData::HypervisorVm(Box::new(vm));
        }
        let host = self.hosts.get(&vm.host).map(|(host, _)| host.clone());
        ProbeData::HypervisorHost(Box::new(host.unwrap_or_default()))
    }

    /// A clause about a host. False: these words mean nothing here.
    pub(crate) fn set_host(&mut self, name: &str, clause: &str) -> Result<bool, String> {
        let (host, how) = self.hosts.get_mut(name).ok_or_else(|| format!("there is no host {name}"))?;
        let gib = |word: &str| number::<u64>(word).map(|gib| Some(gib * GIB));
        match clause.split(' ').collect::<Vec<_>>().as_slice() {
            ["cpu", value, "%"] => host.cpu_percent = percent(value)?,
            ["memory", value, "of", total, "GiB"] => {
                (host.memory_used_bytes, host.memory_total_bytes) = (gib(value)?, gib(total)?);
            }
            ["memory", "promised", value, "GiB"] => host.memory_allocated_bytes = gib(value)?,
            ["cpus", "promised", value] => host.cpus_allocated = Some(number(value)?),
            ["promises", "not", "told"] => (host.memory_allocated_bytes, host.cpus_allocated) = (None, None),
            ["swap", value, "GiB"] => host.swap_used_bytes = gib(value)?,
            ["shared", value, "GiB"] => host.memory_shared_bytes = gib(value)?,
            ["guest", id, name, "uses", cpus, waits @ ..] => {
                let (id, name, cpus_used) = (number(id)?, (*name).to_owned(), number(cpus)?);
                let pressure_cpu_percent = match waits {
                    [] => None,
                    ["waits", value, "%"] => percent(value)?,
                    _ => return Ok(false),
                };
                host.guests.push(GuestUsage {
                    id,
                    name,
                    cpus_used,
                    pressure_cpu_percent,
                    container: false,
                    can_be_limited: true,
                });
            }
            ["defib", place @ ..] => host.defib_location = defib_place(place)?,
            [word @ ("no" | "has"), "quorum"] => host.no_quorum = *word == "no",
            ["acting", "token", "only", "switches"] => host.permissions = VmPermissions::PowerOnly,
            ["takes", "orders"] => host.permissions = VmPermissions::Full,
            ["no", "acting", "token"] => host.permissions = VmPermissions::NoToken,
            ["acting", "token", "lacks", right, "on", path] => {
                host.permissions = VmPermissions::Denied(format!("it lacks {right} on {path}"));
            }
            ["task", kind] => host.tasks.push(HostTask { kind: (*kind).to_owned(), guest: None }),
            ["task", kind, "of", guest] => {
                host.tasks.push(HostTask { kind: (*kind).to_owned(), guest: Some(number(guest)?) });
            }
            ["quiet"] => (host.cpu_percent, host.guests, host.tasks) = (Some(30.0), Vec::new(), Vec::new()),
            _ => *how = answer(clause)?,
        }
        Ok(true)
    }

    /// A clause about a node's virtual machine. False: these words mean nothing here.
    pub(crate) fn set_vm(&mut self, node: &str, clause: &str) -> Result<bool, String> {
        let vm = self.vms.get_mut(node).ok_or_else(|| format!("there is no node {node}"))?;
        let words: Vec<&str> = clause.split(' ').collect();
        if let Some(state) = state(&words) {
            (vm.state, vm.stopped_by) = (state, None);
            return Ok(true);
        }
        match words.as_slice() {
            ["stopped"] => (vm.state, vm.stopped_by) = (VmState::Stopped, Some(VmStopInitiator::Guest)),
            ["stopped", "by", who @ ..] => {
                (vm.state, vm.stopped_by) = (VmState::Stopped, Some(stopped_by(&who.join(" "))));
            }
            ["qemu", word @ ("answers" | "silent")] => vm.qmp_responds = Some(*word == "answers"),
            ["onboot", value] => vm.starts_with_host = Some(*value == "1"),
            ["locked", "for", what] => vm.lock = Some((*what).to_owned()),
            ["unlocked"] => vm.lock = None,
            ["task", "ended"] => vm.task = None,
            ["task", what] => vm.task = Some((*what).to_owned()),
            ["ha", word] => vm.ha_state = Some((*word).to_owned()),
            ["cpuunits", value] => vm.cpu_units = Some(number(value)?),
            ["cpuunits", value, "beside"] => vm.neighbour_cpu_units = Some(number(value)?),
            ["cpulimit", value] => vm.cpu_limit = Some(number(value)?),
            ["cpu", value, "%"] => vm.cpu_percent = percent(value)?,
            ["pressure", value, "%"] => vm.pressure_cpu_percent = percent(value)?,
            ["reclaimed", value, "GiB"] => vm.memory_reclaimed_bytes = Some(number::<u64>(value)? * GIB),
            ["memory", value, "GiB"] => vm.memory_bytes = Some(number::<u64>(value)? * GIB),
            ["balloon", value, "GiB"] => vm.balloon_min_bytes = Some(number::<u64>(value)? * GIB),
            ["balloon", "off"] => vm.balloon_min_bytes = None,
            ["on", host] if self.hosts.contains_key(*host) => vm.host = (*host).to_owned(),
            _ => return Ok(false),
        }
        Ok(true)
    }
}

/// Where defib itself runs on a host.
fn defib_place(words: &[&str]) -> Result<Option<DefibLocation>, String> {
    Ok(match words {
        ["elsewhere"] => None,
        ["beside", "its", "guests"] => Some(DefibLocation::Host),
        ["in", "vm", id, name] => Some(DefibLocation::Vm { id: number(id)?, name: (*name).to_owned() }),
        ["in", "container", id, name] => Some(DefibLocation::Container { id: number(id)?, name: (*name).to_owned() }),
        _ => return Err(format!("defib cannot run `{}`", words.join(" "))),
    })
}

/// A state in which nobody stopped it.
fn state(words: &[&str]) -> Option<VmState> {
    Some(match words {
        ["running"] => VmState::Running,
        ["stopped", "and", "nobody", "tells", "why"] => VmState::Stopped,
        ["paused"] => VmState::Paused,
        ["prelaunch"] => VmState::Prelaunch,
        ["suspended"] => VmState::Suspended,
        ["shut", "down"] => VmState::ShutDown,
        ["gone"] => VmState::Unlisted,
        ["io-error"] => VmState::IoError,
        ["crashed", word] => VmState::Crashed((*word).to_owned()),
        ["moved", word] => VmState::Busy((*word).to_owned()),
        ["state", word] => VmState::Unknown((*word).to_owned()),
        _ => return None,
    })
}

fn stopped_by(who: &str) -> VmStopInitiator {
    match who {
        "its host" => VmStopInitiator::Host,
        "HA" => VmStopInitiator::HaManager,
        who => VmStopInitiator::User(who.to_owned()),
    }
}

/// As the observer hands it in: an exact 0 is not told.
fn percent(word: &str) -> Result<Option<f64>, String> {
    number(word).map(|percent: f64| (percent > 0.0).then_some(percent))
}

fn number<T: std::str::FromStr>(word: &str) -> Result<T, String> {
    word.parse().map_err(|_| format!("`{word}` is no number"))
}
