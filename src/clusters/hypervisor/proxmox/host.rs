//! The host beneath a node.
//!
//! A host is down if no endpoint gets an answer from it *and* its own address does not answer. A host that lost its
//! cluster still runs its guests, and the endpoint may just be slow. defib knows how much the host promised to its
//! guests only if defib's token may see all guests. While the host is busy, defib also asks for its other work, and how
//! long the guests with the highest use wait for a processor. Proxmox VE reports that from version 9 on.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::PoisonError;
use std::time::Duration;

use defib_base::awake_time::AwakeInstant;
use defib_engine::observation::{
    DefibLocation, GuestUsage, HostTask, HypervisorHost, ProbeFailure, StartedHostTask, UnknownCause, VmPermissions,
};

use super::api::{self, Allowed, GuestKind, HostStatus, Vm};
use super::round::Round;
use super::{CLOSE_SERVES, Datacenter, Guest, own, unknown};
use crate::client::Trouble;
use crate::client::failure::dial;

/// The port of every host's API. The configured endpoints may have another one.
const PORT: u16 = 8006;
/// Callers that wait for several nodes on one host at once share one look.
const SERVES_WAITING: Duration = Duration::from_secs(2);
/// Tasks that take much of a host's time. Others, such as the start of a guest, end within moments.
const HEAVY: [&str; 10] = [
    "vzdump",
    "qmigrate",
    "vzmigrate",
    "qmrestore",
    "vzrestore",
    "qmclone",
    "vzclone",
    "qmmove",
    "imgcopy",
    "download",
];
/// Tasks that change nothing: they show a screen to a user, or fetch the lists of packages.
const IDLE: [&str; 5] = ["vncproxy", "vncshell", "spiceproxy", "spiceshell", "aptupdate"];
/// The deadline for all requests that only a busy host gets.
const BUSY_WITHIN: Duration = Duration::from_secs(1);

/// What a host reports about itself.
#[derive(Clone, Debug, Default)]
pub(super) struct HostLook {
    status: HostStatus,
    tasks: Vec<HostTask>,
    scanned_pool: Option<String>,
    begun: Vec<StartedHostTask>,
    /// The rights of defib's tokens. None if they are unknown.
    rights: Option<Allowed>,
    /// For each guest with a high use: the share of its time, in percent, in which it waited for a processor.
    pressure: BTreeMap<u64, f64>,
    defib: Option<DefibLocation>,
}

impl Guest {
    /// The host beneath the node.
    pub(super) async fn host(&self, closely: bool, until: AwakeInstant) -> Result<HypervisorHost, Trouble> {
        let now = AwakeInstant::now();
        // The last quarter of the time is for the host's own address.
        let (last, until) = (until, now + until.saturating_duration_since(now) * 3 / 4);
        let round = self.datacenter.round(closely, until).await.map_err(|trouble| self.of_endpoints(trouble))?;
        let id = self.id(&round, false, until).await?;
        let name = round.machine(id).map(|guest| guest.host.clone()).unwrap_or_default();
        let online = round.host(&name).is_none_or(|host| host.online);
        let look = if online {
            self.look_at_host(&round, &name, closely, until).await
        } else {
            Err(ProbeFailure::Unreachable.into())
        };
        match look {
            Ok(look) => {
                let obeys = obeys(look.rights.as_ref(), id);
                Ok(HypervisorHost { permissions: obeys, ..facts(&round, &name, &look, &self.datacenter.nodes()) })
            }
            // No endpoint gets an answer from the host. Only its own address shows whether it is down.
            Err(Trouble::Failed(failure)) if !online || is_peers_word(&failure) || !failure.proves_machine_up() => {
                let member = round.cluster.members.iter().find(|member| member.name == name);
                let Some(address) = member.and_then(|member| member.address) else {
                    return Err(unknown(format!("nobody reaches {name}, and its address is not known: {failure}")));
                };
                dial(SocketAddr::new(address, PORT), last).await.map(drop)?;
                Ok(HypervisorHost {
                    name,
                    no_quorum: round.cluster.quorate == Some(false),
                    ..HypervisorHost::default()
                })
            }
            Err(trouble) => Err(trouble),
        }
    }

    /// If no endpoint answers, that counts as a failure of the node's host only if this host is one of the endpoints.
    fn of_endpoints(&self, trouble: Trouble) -> Trouble {
        let known = self.known();
        let host = known.close.as_ref().map(|(_, vm)| &vm.host).or(known.ran_on.as_ref());
        let is_endpoint = host.is_some_and(|host| self.datacenter.client.asks(host));
        match trouble {
            Trouble::Failed(failure)
                if failure.proves_process_down() || !failure.proves_machine_up() && !is_endpoint =>
            {
                unknown(format!("no endpoint of {} answers: {failure}", self.datacenter.name))
            }
            trouble => trouble,
        }
    }

    async fn look_at_host(
        &self,
        round: &Round,
        name: &str,
        closely: bool,
        until: AwakeInstant,
    ) -> Result<HostLook, Trouble> {
        let beneath = &self.datacenter;
        let hosts = || beneath.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        let serves = if closely { SERVES_WAITING } else { CLOSE_SERVES };
        if let Some((_, look)) = hosts().get(name).filter(|(at, _)| at.elapsed() < serves) {
            return Ok(look.clone());
        }
        let client = &beneath.client;
        let busy = async {
            if !round.is_busy(name) {
                return Default::default();
            }
            let until = until.min(AwakeInstant::now() + BUSY_WITHIN);
            tokio::join!(beneath.pressure(round, name, until), beneath.background(name, until))
        };
        let (status, tasks, rights, (pressure, (background, scanned_pool))) =
            tokio::join!(client.host(name, until), client.tasks(name, None, until), client.rights(until), busy);
        let status = status?;
        let identities = beneath.identities(round, until).await.unwrap_or_default();
        let heavy = |task: &api::Task| task.end.is_none() && HEAVY.contains(&task.upid.kind.as_str());
        let begun = begun(tasks.as_deref().unwrap_or_default());
        let under_way = tasks.unwrap_or_default().into_iter().filter(heavy);
        let look = HostLook {
            status,
            begun,
            tasks: under_way
                .map(|task| HostTask { kind: task.upid.kind, guest: task.upid.guest })
                .chain(background)
                .take(HypervisorHost::MAX_TASKS)
                .collect(),
            scanned_pool,
            rights: rights.ok(),
            pressure,
            defib: own::place(round, name, &identities),
        };
        hosts().insert(name.to_owned(), (AwakeInstant::now(), look.clone()));
        Ok(look)
    }
}

impl Datacenter {
    /// How long the guests with the highest use wait for a processor. defib asks about one after the other, because a
    /// QEMU that hangs blocks a worker process of its host's API for 3 s.
    async fn pressure(&self, round: &Round, host: &str, until: AwakeInstant) -> BTreeMap<u64, f64> {
        let mut told = BTreeMap::new();
        for (_, guest) in users(round, host).iter().filter(|(_, guest)| guest.kind == GuestKind::Vm) {
            let Ok(looked) = self.client.vm(Vm { host, id: guest.id }, until).await else { break };
            told.extend(looked.and_then(|vm| vm.pressure_cpu_percent).map(|percent| (guest.id, percent)));
        }
        told
    }
}

/// The guests that use most of a host's processors, the highest use first, each with the number of processors that it
/// uses.
fn users<'a>(round: &'a Round, host: &'a str) -> Vec<(f64, &'a api::Guest)> {
    let uses = |guest: &'a api::Guest| Some((round.cpu(guest)? * guest.cpus?, guest));
    let mut users: Vec<_> = round.running(host).filter_map(uses).collect();
    users.sort_by(|(one, _), (other, _)| other.total_cmp(one));
    users.truncate(HypervisorHost::MAX_GUESTS);
    users
}

/// The newest tasks that change something.
fn begun(tasks: &[api::Task]) -> Vec<StartedHostTask> {
    let told = |api::Task { upid, .. }: &api::Task| StartedHostTask {
        kind: upid.kind.clone(),
        guest: upid.guest,
        user: upid.user.clone(),
        started_at: upid.began,
    };
    let mut all: Vec<_> = tasks.iter().filter(|task| !IDLE.contains(&task.upid.kind.as_str())).map(told).collect();
    all.sort_by_key(|task| std::cmp::Reverse(task.started_at));
    all.truncate(HypervisorHost::MAX_TASKS);
    all
}

/// Another host reports that this host does not answer.
fn is_peers_word(failure: &ProbeFailure) -> bool {
    matches!(failure, ProbeFailure::Status { code: 595..=599, .. })
}

/// Whether Proxmox would accept an order about this machine.
fn obeys(rights: Option<&Allowed>, id: u64) -> VmPermissions {
    match rights {
        Some((_, None)) => VmPermissions::NoToken,
        Some((_, Some(Err(Trouble::Unknown(UnknownCause::Unauthorized(said)))))) => VmPermissions::Denied(said.clone()),
        None | Some((_, Some(Err(_)))) => VmPermissions::Full,
        Some((_, Some(Ok(act)))) => {
            let (needed, path) = ("VM.PowerMgmt", format!("/vms/{id}"));
            match (act.has(needed, &path), act.has("VM.Config.CPU", &path)) {
                (true, true) => VmPermissions::Full,
                (true, false) => VmPermissions::PowerOnly,
                (false, _) => VmPermissions::Denied(format!("it lacks {needed} on {path}")),
            }
        }
    }
}

/// `nodes`: the machines that are nodes of any cluster.
fn facts(round: &Round, name: &str, look: &HostLook, nodes: &BTreeMap<u64, String>) -> HypervisorHost {
    let host = round.host(name).map(|host| round.figures(host));
    let told = host.as_ref();
    let promised = |of: fn(&api::Guest) -> Option<u64>| {
        let sum: Option<u64> = round.running(name).map(of).sum();
        sum.filter(|_| look.rights.as_ref().is_some_and(|(watch, _)| watch.has("VM.Audit", "/vms")))
    };
    let has_defib = |vm: u64| matches!(&look.defib, Some(DefibLocation::Vm { id, .. }) if *id == vm);
    let guest = |(cpus_used, guest): (f64, &api::Guest)| GuestUsage {
        id: guest.id,
        name: guest.name.clone().unwrap_or_default(),
        cpus_used,
        pressure_cpu_percent: look.pressure.get(&guest.id).copied(),
        container: guest.kind == GuestKind::Container,
        can_be_limited: guest.kind == GuestKind::Vm && !nodes.contains_key(&guest.id) && !has_defib(guest.id),
    };
    HypervisorHost {
        name: name.to_owned(),
        cpu_percent: told.and_then(|host| host.cpu).map(|cpu| cpu * 100.0),
        cpus: told.and_then(|host| host.cpus).or(look.status.cpus),
        cpus_allocated: promised(|guest| whole(guest.cpus?)),
        memory_total_bytes: told.and_then(|host| host.memory_bytes).or(look.status.memory_bytes),
        memory_used_bytes: told.and_then(|host| host.memory_used_bytes),
        memory_allocated_bytes: promised(|guest| guest.memory_bytes),
        swap_used_bytes: look.status.swap_used_bytes,
        memory_shared_bytes: look.status.memory_shared_bytes,
        guests: users(round, name).into_iter().map(guest).collect(),
        tasks: look.tasks.clone(),
        recent_tasks: look.begun.clone(),
        defib_location: look.defib.clone(),
        permissions: VmPermissions::Full,
        no_quorum: round.cluster.quorate == Some(false),
        scrubbing_pool: look.scanned_pool.clone(),
        other_hosts: round
            .roomiest()
            .filter(|other| *other != name)
            .take(HypervisorHost::MAX_OTHER_HOSTS)
            .cloned()
            .collect(),
    }
}

/// The number of processors. Proxmox gives a whole number, except for containers with a limit.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a number of processors, rounded up")]
fn whole(cpus: f64) -> Option<u64> {
    (0.0..1e6).contains(&cpus).then(|| cpus.ceil() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_tasks_are_told_also_when_they_have_ended_but_no_console() {
        let task = |second: u8, kind: &str| {
            let upid = format!("UPID:pve1:1:1:{second:X}:{kind}:101:ann@pve:").parse().unwrap();
            api::Task { upid, end: Some("OK".to_owned()) }
        };
        let tasks: Vec<_> = (1..20).map(|second| task(second, "qmstart")).chain([task(20, "vncproxy")]).collect();
        let told = begun(&tasks);
        assert_eq!(
            (told.len(), told[0].started_at.0, told[0].user.as_str()),
            (HypervisorHost::MAX_TASKS, 19_000, "ann@pve")
        );
    }
}
