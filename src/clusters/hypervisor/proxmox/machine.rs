//! A node's virtual machine, as Proxmox reports it.

use defib_base::awake_time::AwakeInstant;
use defib_engine::observation::{VirtualMachine, VmState, VmStopInitiator};

use super::api::{self, Task, Upid, Vm, VmConfig, VmStatus};
use super::identity::Identities;
use super::round::Round;
use super::stopped::stopped_by;
use super::{CLOSE_SERVES, Guest, unknown};
use crate::client::Trouble;

/// The default share, by the version of the host's cgroups.
const UNITS_V1: u64 = 1_024;
const UNITS_V2: u64 = 100;

/// Tasks that only show a machine's screen to a user.
const LOOKS: [&str; 4] = ["vncproxy", "vncshell", "spiceproxy", "spiceshell"];
/// Tasks of a whole host that concern each of its guests.
const OF_ALL: [&str; 5] = ["startall", "stopall", "suspendall", "migrateall", "vzdump"];

/// One detailed look at a machine.
struct Look {
    status: VmStatus,
    config: VmConfig,
    /// The tasks of the machine, and those of its host. None if they are unknown.
    own: Option<Vec<Task>>,
    host: Option<Vec<Task>>,
}

impl Guest {
    /// The node's virtual machine.
    pub(super) async fn machine(&self, closely: bool, until: AwakeInstant) -> Result<VirtualMachine, Trouble> {
        let round = self.datacenter.round(closely, until).await?;
        if let Some(gone) = self.unlisted(&round, until).await {
            return Ok(gone);
        }
        let id = self.id(&round, closely, until).await?;
        let told = round.machine(id).and_then(|guest| self.in_passing(&round, guest));
        match told.filter(|_| !closely) {
            Some(told) => Ok(told),
            None => self.closely(&round, id, until).await,
        }
    }

    /// The machine that this node was, if Proxmox no longer lists it, although the token may see every machine and no
    /// other machine is this node now.
    async fn unlisted(&self, round: &Round, until: AwakeInstant) -> Option<VirtualMachine> {
        let (_, last) = self.known().close.clone().filter(|(_, last)| round.machine(last.id).is_none())?;
        let (watch, _) = self.datacenter.client.rights(until).await.ok()?;
        let gone = watch.lacks(api::WATCH, "/").is_empty() && self.id(round, false, until).await.is_err();
        let VirtualMachine { id, host, stopped_by, .. } = last;
        gone.then(|| VirtualMachine { id, host, stopped_by, state: VmState::Unlisted, ..VirtualMachine::default() })
    }

    /// The state from the round, completed with the last detailed look. None if it is time for another detailed look.
    /// On a busy host every look is detailed, because only a detailed look shows whether the machine waits for a
    /// processor. The same holds for a machine that was not running at the last detailed look, because the state in a
    /// round may be older.
    fn in_passing(&self, round: &Round, guest: &api::Guest) -> Option<VirtualMachine> {
        let known = self.known();
        let (at, close) = known.close.as_ref()?;
        let told = VirtualMachine {
            state: state(&guest.state),
            lock: guest.lock.clone(),
            ha_state: guest.ha.clone(),
            cpu_percent: round.cpu(guest).map(|cpu| cpu * 100.0),
            ..close.clone()
        };
        let runs = [&told, close].iter().all(|one| one.state == VmState::Running);
        let plain = runs && close.qmp_responds != Some(false) && told.describe_problem().is_none();
        let still =
            at.elapsed() < CLOSE_SERVES && guest.host == close.host && told.active_operations().next().is_none();
        let calm = !round.is_busy(&guest.host) && !round.is_old(guest);
        (plain && still && calm).then_some(told)
    }

    async fn closely(&self, round: &Round, id: u64, until: AwakeInstant) -> Result<VirtualMachine, Trouble> {
        let told = |round: &Round| round.machine(id).map(|guest| guest.host.clone());
        let Some(host) = told(round) else { return Err(self.moves(id)) };
        let (look, host) = match self.look(id, &host, until).await? {
            Some(look) => (look, host),
            // The machine has moved since.
            None => {
                let round = self.datacenter.round(true, until).await?;
                let host = told(&round).ok_or_else(|| self.moves(id))?;
                let look = self.look(id, &host, until).await?;
                (look.ok_or_else(|| self.moves(id))?, host)
            }
        };
        self.is_its_own(id, &look.config)?;
        let unverified = look.config.uuid.is_some() && self.known().uuid.is_none();
        let uuid = look.config.uuid.clone().filter(|_| !unverified);
        self.datacenter.learn(id, &look.config, until).await;
        let all = self.datacenter.identities(round, until).await.unwrap_or_default();
        let mut machine = VirtualMachine { unverified, uuid, ..self.facts(round, (id, &host), look, &all) };
        if machine.state.is_off() && !self.would_know(&machine, until).await {
            machine.stopped_by = None;
        }
        let mut known = self.known();
        if machine.state == VmState::Running {
            known.ran_on = Some(host);
        }
        known.close = Some((AwakeInstant::now(), machine.clone()));
        Ok(machine)
    }

    /// Checks that the machine still has the node's UUID, because Proxmox may give the id to another machine.
    fn is_its_own(&self, id: u64, config: &VmConfig) -> Result<(), Trouble> {
        let known = self.known();
        match (&known.uuid, &config.uuid) {
            (Some((_, own)), Some(its)) if own != its => {
                Err(unknown(format!("VM {id} is another machine than {}: their UUIDs differ", self.node.name)))
            }
            _ => Ok(()),
        }
    }

    /// Whether defib can know what stopped the machine. It can if its token may see all tasks of the host. A missing
    /// task proves something only on the host on which the machine last ran.
    async fn would_know(&self, machine: &VirtualMachine, until: AwakeInstant) -> bool {
        let ran_here = self.known().ran_on.as_ref() == Some(&machine.host);
        if machine.stopped_by == Some(VmStopInitiator::Guest) && !ran_here {
            return false;
        }
        let rights = self.datacenter.client.rights(until).await;
        rights.is_ok_and(|(watch, _)| watch.has("Sys.Audit", &format!("/nodes/{}", machine.host)))
    }

    fn moves(&self, id: u64) -> Trouble {
        unknown(format!("VM {id} of {} is on no host at the moment: it moves, or was deleted", self.node.name))
    }

    /// None if the machine is not on this host.
    async fn look(&self, id: u64, host: &str, until: AwakeInstant) -> Result<Option<Look>, Trouble> {
        let (client, vm) = (&self.datacenter.client, Vm { host, id });
        let (status, config, own, whole) = tokio::join!(
            client.vm(vm, until),
            client.vm_config(vm, until),
            client.tasks(host, Some(id), until),
            client.tasks(host, None, until),
        );
        let look = |(status, config)| Look { status, config, own: own.ok(), host: whole.ok() };
        Ok(status?.zip(config?).map(look))
    }

    fn facts(&self, round: &Round, (id, host): (u64, &str), look: Look, all: &Identities) -> VirtualMachine {
        let Look { status, config, own, host: whole } = look;
        let usual = round
            .host(host)
            .and_then(|host| host.cgroup_version)
            .map(|version| if version == 1 { UNITS_V1 } else { UNITS_V2 });
        let state = state(&status.state);
        let running = |tasks: &Option<Vec<Task>>, counts: &dyn Fn(&Upid) -> bool| {
            let mut under_way = tasks.iter().flatten().filter(|task| task.end.is_none());
            under_way.find(|task| counts(&task.upid)).map(|task| task.upid.kind.clone())
        };
        let task = running(&own, &|upid| !LOOKS.contains(&upid.kind.as_str()));
        let of_all = |upid: &Upid| upid.guest.is_none() && OF_ALL.contains(&upid.kind.as_str());
        VirtualMachine {
            id,
            host: host.to_owned(),
            qmp_responds: status.answers,
            stopped_by: own
                .as_ref()
                .filter(|_| state.is_off())
                .map(|own| stopped_by(own, whole.as_deref().unwrap_or_default(), status.ha.as_deref())),
            state,
            starts_with_host: config.starts_with_host,
            lock: status.lock.or(config.lock),
            task: task.or_else(|| running(&whole, &of_all)),
            ha_state: status.ha.filter(|_| status.ha_managed),
            cpu_units: config.cpu_units.or(usual),
            cpu_units_default: usual,
            neighbour_cpu_units: usual.and_then(|usual| self.beside(round, host, usual, all)),
            cpu_limit: config.cpu_limit,
            cpu_percent: status.cpu.map(|cpu| cpu * 100.0),
            pressure_cpu_percent: status.pressure_cpu_percent,
            memory_bytes: status.memory_bytes,
            memory_reclaimed_bytes: status
                .memory_bytes
                .zip(status.memory_left_bytes)
                .map(|(all, left)| all.saturating_sub(left)),
            balloon_min_bytes: config.memory_least_bytes,
            unverified: false,
            uuid: None,
        }
    }

    /// The largest share among the other machines that run on this host. The nodes of this cluster and defib's own
    /// machine do not count. None if a share is not known yet.
    fn beside(&self, round: &Round, host: &str, usual: u64, all: &Identities) -> Option<u64> {
        let nodes = self.datacenter.nodes();
        let others = round.machines().filter(|guest| guest.host == host && guest.state != "stopped");
        let others = others.filter(|guest| nodes.get(&guest.id) != Some(&self.node.cluster));
        // defib's own machine does not count, because its recommended share is larger.
        let others = others.filter(|guest| all.get(&guest.id).is_none_or(|one| !one.runs_defib));
        let shares: Option<Vec<u64>> =
            others.map(|guest| Some(all.get(&guest.id)?.cpu_units.unwrap_or(usual))).collect();
        shares.map(|shares| shares.into_iter().max().unwrap_or(0))
    }
}

/// The meaning of QEMU's word for a state.
pub(super) fn state(word: &str) -> VmState {
    match word {
        "running" => VmState::Running,
        "stopped" => VmState::Stopped,
        "paused" => VmState::Paused,
        "prelaunch" => VmState::Prelaunch,
        "io-error" => VmState::IoError,
        "suspended" => VmState::Suspended,
        "shutdown" => VmState::ShutDown,
        "internal-error" | "guest-panicked" | "watchdog" => VmState::Crashed(word.to_owned()),
        "inmigrate" | "postmigrate" | "finish-migrate" | "save-vm" | "restore-vm" | "debug" | "colo" => {
            VmState::Busy(word.to_owned())
        }
        word => VmState::Unknown(word.to_owned()),
    }
}
