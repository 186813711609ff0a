//! The lab's side of the Proxmox: what the estate says of a host or a guest, done to its cgroup, its processes and its
//! cable.
//!
//! `pve1` is a cgroup with a limit of memory, and a quota of processor time while its guests are a nuisance, so that
//! this machine keeps the rest. Each guest is a cgroup below it with the share that its configuration names. Promised:
//! what somebody else broke in a node, as the fault `freeze` does, is left alone until the machine is reset. Left out:
//! moving the processes of a guest that migrates; only its configuration does.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::process::Command;
use std::time::{Duration, Instant};

use super::access::TOKENS;
use super::beneath::guest_cgroup;
use super::estate::{Estate, EstateFile, Guest, RUNNING, Reach, STOPPED};
use super::neighbour::{Work, nuisance_cgroup};
use crate::fault::Fault;
use crate::lab::{LOOK_AGAIN, Lab, LabError};
use crate::layout::{Host, PROXMOX_PORT, Place, host_cgroup};
use crate::system::network::{self, NetworkError};
use crate::system::process::leave_running;
use crate::system::{namespace, throttle};

/// What `pve1` has for all its guests, in bytes.
const MEMORY: u64 = 8 << 30;
/// What its guests have of one processor, in percent, while some of them burn.
const NOISY_PERCENT: u32 = 100;
/// For both hosts to answer after their start.
const READY_WITHIN: Duration = Duration::from_secs(20);

/// Makes the hosts and every guest but the nodes, and starts the program that answers.
pub(crate) fn raise(lab: &Lab) -> Result<(), LabError> {
    let (cgroups, file) = (lab.cgroups(), EstateFile::at(lab.layout().proxmox()));
    let host = host_cgroup(Host::Pve1);
    cgroups.create(&host)?;
    // It has what three nodes would have beside the ops host.
    throttle::share(cgroups, &host, 3 * throttle::usual_share(cgroups))?;
    throttle::memory(cgroups, &host, MEMORY)?;
    let estate = Estate::healthy();
    for (id, guest) in &estate.guests {
        cgroups.create(&guest_cgroup(*id))?;
        weigh(lab, *id, guest)?;
        if lab.layout().nodes().all(|node| node.vm() != *id) && guest.is_on() {
            start(lab, *id, Work::Idle)?;
        }
    }
    file.write(&estate)?;
    write_secrets(lab)?;
    let mut command = Command::new(lab.program_file());
    command.args(["exec", "--detach", Host::Pve2.name(), "--"]).arg(lab.program_file()).arg("proxmox-hosts");
    leave_running(command, &lab.layout().proxmox_log())?;
    await_answers(lab)
}

/// Each token's secret in a file that root alone may read, as `defib` wants it: `pki/pve-watch.secret`.
fn write_secrets(lab: &Lab) -> Result<(), LabError> {
    for (name, secret, _) in TOKENS {
        let path = lab.layout().proxmox_secret(name.rsplit('!').next().unwrap_or(name));
        let file = File::options().create(true).truncate(true).write(true).mode(0o600).open(&path);
        let written = file.and_then(|mut file| writeln!(file, "{secret}"));
        written.map_err(|source| LabError::File { path, source })?;
    }
    Ok(())
}

fn await_answers(lab: &Lab) -> Result<(), LabError> {
    let began = Instant::now();
    let answers = |host: Host| {
        let address = (host.address(), PROXMOX_PORT).into();
        std::net::TcpStream::connect_timeout(&address, LOOK_AGAIN).is_ok()
    };
    let ops = lab.layout().namespace(Place::Ops);
    while !namespace::inside(&ops, || Host::ALL.into_iter().all(answers)).map_err(NetworkError::from)? {
        if began.elapsed() > READY_WITHIN {
            return Err(LabError::Silent(lab.layout().proxmox_log()));
        }
        std::thread::sleep(LOOK_AGAIN);
    }
    Ok(())
}

/// Changes the estate, and then what runs.
pub(crate) fn change(lab: &Lab, change: impl FnOnce(&mut Estate)) -> Result<(), LabError> {
    let (before, after) = EstateFile::at(lab.layout().proxmox()).change(change)?;
    realise(lab, &before, &after)
}

/// Does to hosts and guests what differs between two estates. A nuisance begins last and ends first, and the quota
/// holds for all of its time: else it would take this machine, and this program with it.
fn realise(lab: &Lab, before: &Estate, after: &Estate) -> Result<(), LabError> {
    for host in Host::ALL.into_iter().filter(|host| before.reaches(*host) != after.reaches(*host)) {
        network::set_port(lab.layout(), Place::Host(host), after.reaches(host))?;
    }
    let set_quota = |percent| throttle::processor(lab.cgroups(), &host_cgroup(Host::Pve1), percent);
    let is_noisy = |estate: &Estate| estate.guests.values().any(|guest| guest.work == Work::Burn);
    if is_noisy(after) {
        set_quota(Some(NOISY_PERCENT))?;
    }
    let pairs = || after.guests.iter().filter_map(|(id, guest)| Some((*id, before.guests.get(id)?, guest)));
    let busy_otherwise = || pairs().filter(|(_, old, guest)| old.work != guest.work);
    for (id, ..) in busy_otherwise() {
        lab.cgroups().kill_all(&nuisance_cgroup(id))?;
    }
    for (id, old, guest) in pairs() {
        if (old.share(), old.work) != (guest.share(), guest.work) {
            weigh(lab, id, guest)?;
        }
        if old.config.get("cpulimit") != guest.config.get("cpulimit") {
            limit(lab, id, guest)?;
        }
        let reset = old.boots != guest.boots;
        if let Some(next) = Turn::between(power(before, old), power(after, guest), reset) {
            turn(lab, id, next)?;
        }
    }
    for (id, _, guest) in busy_otherwise().filter(|(_, _, guest)| guest.work != Work::Idle) {
        start(lab, id, guest.work)?;
    }
    if is_noisy(before) && !is_noisy(after) {
        set_quota(None)?;
    }
    Ok(())
}

/// What a guest's processes may do.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Power {
    Off,
    Still,
    On,
}

fn power(estate: &Estate, guest: &Guest) -> Power {
    let dead = estate.hosts.get(&guest.host).is_some_and(|host| host.reach == Reach::Lost);
    match guest.state.as_str() {
        // One that stands before its first instruction has nothing that runs either.
        STOPPED | "prelaunch" | "shutdown" => Power::Off,
        RUNNING if !guest.hung && !dead => Power::On,
        _ => Power::Still,
    }
}

/// What is done to a guest's processes.
#[derive(Clone, Copy)]
enum Turn {
    On,
    Off,
    Reset,
    Still,
    Go,
}

impl Turn {
    /// What leads from one to the other.
    fn between(before: Power, after: Power, reset: bool) -> Option<Self> {
        match (before, after) {
            (Power::On | Power::Still, Power::On) if reset => Some(Self::Reset),
            (Power::Still, Power::On) => Some(Self::Go),
            (Power::Off, Power::On) => Some(Self::On),
            (Power::On, Power::Still) => Some(Self::Still),
            (Power::On | Power::Still, Power::Off) => Some(Self::Off),
            _ => None,
        }
    }
}

fn turn(lab: &Lab, id: u64, turn: Turn) -> Result<(), LabError> {
    if let Some(node) = lab.layout().nodes().find(|node| node.vm() == id) {
        return match turn {
            Turn::On => lab.power_on(node),
            Turn::Off => lab.power_off(node),
            Turn::Reset => lab.reboot(node),
            Turn::Still => lab.break_(Fault::Freeze(node)),
            Turn::Go => lab.mend(Fault::Freeze(node)),
        };
    }
    let (cgroups, name) = (lab.cgroups(), guest_cgroup(id));
    match turn {
        Turn::Still => Ok(cgroups.freeze(&name)?),
        Turn::Go => Ok(cgroups.thaw(&name)?),
        Turn::Off => Ok(cgroups.kill_all(&name)?),
        Turn::On | Turn::Reset => {
            cgroups.kill_all(&name)?;
            start(lab, id, Work::Idle)
        }
    }
}

/// Has a guest count against the others as its configuration and its work say.
fn weigh(lab: &Lab, id: u64, guest: &Guest) -> Result<(), LabError> {
    let usual = throttle::usual_share(lab.cgroups());
    Ok(throttle::share(lab.cgroups(), &guest_cgroup(id), guest.weight(usual))?)
}

/// Gives a guest the limit that its configuration names. A v1 quota may not be above that of the host, so a limit of
/// more processors counts as one.
fn limit(lab: &Lab, id: u64, guest: &Guest) -> Result<(), LabError> {
    let limit = guest.number("cpulimit").filter(|limit| *limit > 0.0);
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "between 1 and a hundred")]
    let percent = limit.map(|limit| (limit * 100.0).clamp(1.0, f64::from(NOISY_PERCENT)) as u32);
    Ok(throttle::processor(lab.cgroups(), &guest_cgroup(id), percent)?)
}

fn start(lab: &Lab, id: u64, work: Work) -> Result<(), LabError> {
    let mut command = Command::new(lab.program_file());
    command.args(["neighbour", &id.to_string(), work.name()]);
    leave_running(command, &lab.layout().proxmox_log())?;
    Ok(())
}
