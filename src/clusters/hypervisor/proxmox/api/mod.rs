//! One Proxmox cluster, asked over HTTPS with an API token.
//!
//! Any host of the cluster answers for all of them. So a request goes to one endpoint. It goes to the next one if the
//! first does not answer, or reports that the host in question does not answer. A refusal is an answer. The endpoint
//! that answered last comes first, an endpoint on the host in question comes later, and an endpoint that did not answer
//! a moment ago comes last. Each request has a connection of its own, because Proxmox closes an idle one after 5 s and
//! a round comes every 10 s.
//!
//! One deadline covers everything, bytes and rows have a limit, and an order is sent at most once (`order`). Not here:
//! what an answer means for a node (the driver above), and when defib asks.

mod answer;
mod credential;
mod endpoint;
mod order;
mod wire;

#[cfg(test)]
pub(crate) mod tests;

use std::sync::atomic::{AtomicUsize, Ordering};

use defib_base::awake_time::AwakeInstant;
use defib_config as config;
use defib_engine::observation::{ProbeFailure, UnknownCause};
use serde::de::DeserializeOwned;

pub use self::credential::{TokenError, accepting, authorization};
pub use self::order::{Ended, Order, OrderError};
pub use self::wire::{
    ACT, Cluster, Guest, GuestKind, Host, HostStatus, Member, NoUpid, Resources, Rights, Role, Task, Upid, Version,
    VmConfig, VmStatus, WATCH,
};
use crate::client::Trouble;
use crate::client::kept::{Access, Kept};
use answer::Answer;
use credential::Credential;
use endpoint::Endpoint;

/// At most this many ZFS pools of a host are checked.
const POOLS_MAX: usize = 4;

/// The API of one Proxmox cluster.
#[derive(Debug)]
pub struct Proxmox {
    /// In the order of the configuration; at least one.
    endpoints: Vec<Endpoint>,
    watch: Kept,
    /// None: defib may send no orders.
    act: Option<Kept>,
    /// The id of the token that sends orders.
    actor: String,
    /// The endpoint that answered last.
    good: AtomicUsize,
}

/// The rights of the token that watches, and of the token that acts, or why those are unknown. None: there is no token
/// that acts.
pub type Allowed = (Rights, Option<Result<Rights, Trouble>>);

/// A virtual machine and its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vm<'a> {
    /// The host's name.
    pub host: &'a str,
    /// The machine's id.
    pub id: u64,
}

impl Vm<'_> {
    /// The path of `what` for this machine.
    fn path(&self, what: &str) -> String {
        format!("nodes/{}/qemu/{}/{what}", escaped(self.host), self.id)
    }
}

impl Proxmox {
    /// Opens no file and dials no server.
    #[must_use]
    pub fn new(config: &config::ProxmoxConfig) -> Proxmox {
        let kept = |token: &config::ProxmoxTokenConfig| {
            Kept::new(Credential { token: token.clone(), trust: config.trust.clone() })
        };
        Proxmox {
            endpoints: config.endpoints.iter().cloned().map(Endpoint::new).collect(),
            watch: kept(&config.read_token),
            act: config.write_token.as_ref().map(kept),
            actor: config.write_token.as_ref().map(|token| token.id.clone()).unwrap_or_default(),
            good: AtomicUsize::default(),
        }
    }

    /// Whether this host is one of the endpoints, as far as defib knows.
    #[must_use]
    pub fn asks(&self, host: &str) -> bool {
        self.endpoints.iter().any(|endpoint| endpoint.is(host))
    }

    /// The version of the Proxmox that answers.
    ///
    /// # Errors
    /// [`Trouble`].
    pub async fn version(&self, until: AwakeInstant) -> Result<Version, Trouble> {
        self.get("version", None, until).await
    }

    /// The rights of the token that watches, and of the token that acts, if there is one.
    ///
    /// # Errors
    /// [`Trouble`] with the token that watches. A problem with the token that acts is in the result.
    pub async fn rights(&self, until: AwakeInstant) -> Result<Allowed, Trouble> {
        let path = "access/permissions";
        let watch = self.get(path, None, until).await?;
        let Some(act) = &self.act else { return Ok((watch, None)) };
        let acts = async { self.ask(&act.access(until).await?, path, None, until).await?.1.data() };
        Ok((watch, Some(acts.await)))
    }

    /// All guests and hosts, as the hosts last reported them to each other.
    ///
    /// # Errors
    /// [`Trouble`].
    pub async fn resources(&self, until: AwakeInstant) -> Result<Resources, Trouble> {
        self.get("cluster/resources", None, until).await
    }

    /// The cluster and its members, as the host that answers sees them.
    ///
    /// # Errors
    /// [`Trouble`].
    pub async fn cluster(&self, until: AwakeInstant) -> Result<Cluster, Trouble> {
        let access = self.watch.access(until).await?;
        let (index, answer) = self.ask(&access, "cluster/status", None, until).await?;
        let cluster: Cluster = answer.data()?;
        for (at, endpoint) in self.endpoints.iter().enumerate() {
            let is = |member: &&Member| {
                (member.local && at == index) || member.address.is_some_and(|address| endpoint.leads_to(address))
            };
            if let Some(member) = cluster.members.iter().find(is) {
                endpoint.learn(&member.name);
            }
        }
        Ok(cluster)
    }

    /// One host, as it measures itself.
    ///
    /// # Errors
    /// [`Trouble`]. A status from 595 to 599 means that another host reports it as not answering.
    pub async fn host(&self, host: &str, until: AwakeInstant) -> Result<HostStatus, Trouble> {
        self.get(&format!("nodes/{}/status", escaped(host)), Some(host), until).await
    }

    /// One virtual machine in detail. If its QEMU hangs, the answer takes more than 3 s. None: the machine is not on
    /// that host, because it moved or was deleted.
    ///
    /// # Errors
    /// As [`Proxmox::host`].
    pub async fn vm(&self, vm: Vm<'_>, until: AwakeInstant) -> Result<Option<VmStatus>, Trouble> {
        there(self.get(&vm.path("status/current"), Some(vm.host), until).await)
    }

    /// The configuration of a virtual machine. None: as [`Proxmox::vm`].
    ///
    /// # Errors
    /// As [`Proxmox::host`].
    pub async fn vm_config(&self, vm: Vm<'_>, until: AwakeInstant) -> Result<Option<VmConfig>, Trouble> {
        there(self.get(&vm.path("config?current=1"), Some(vm.host), until).await)
    }

    /// The configuration of a container. None: as [`Proxmox::vm`].
    ///
    /// # Errors
    /// As [`Proxmox::host`].
    pub async fn container_config(
        &self,
        host: &str,
        id: u64,
        until: AwakeInstant,
    ) -> Result<Option<VmConfig>, Trouble> {
        let path = format!("nodes/{}/lxc/{id}/config?current=1", escaped(host));
        there(self.get(&path, Some(host), until).await)
    }

    /// The newest tasks of a host, or of one of its guests, at most 50: running tasks and finished ones.
    ///
    /// # Errors
    /// As [`Proxmox::host`].
    pub async fn tasks(&self, host: &str, guest: Option<u64>, until: AwakeInstant) -> Result<Vec<Task>, Trouble> {
        self.get(&tasks(host, guest), Some(host), until).await.map(|wire::Tasks(tasks)| tasks)
    }

    /// The guests whose disks a host is copying to another host now.
    ///
    /// # Errors
    /// As [`Proxmox::host`].
    pub async fn replicated(&self, host: &str, until: AwakeInstant) -> Result<Vec<u64>, Trouble> {
        let path = format!("nodes/{}/replication", escaped(host));
        self.get(&path, Some(host), until).await.map(|wire::Replicated(guests)| guests)
    }

    /// The pool of a host that ZFS is reading as a whole, to check or to restore it. At most [`POOLS_MAX`] pools are
    /// checked.
    ///
    /// # Errors
    /// As [`Proxmox::host`]; a host without ZFS refuses.
    pub async fn scans(&self, host: &str, until: AwakeInstant) -> Result<Option<String>, Trouble> {
        let path = format!("nodes/{}/disks/zfs", escaped(host));
        let wire::Pools(pools) = self.get_once(&path, host, until).await?;
        for name in pools.into_iter().take(POOLS_MAX) {
            let pool: wire::Pool = self.get_once(&format!("{path}/{}", escaped(&name)), host, until).await?;
            if pool.scans {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    /// Asks only one endpoint, once: if ZFS hangs, each such request blocks one of the host's three worker processes
    /// for ever.
    async fn get_once<T: DeserializeOwned>(&self, path: &str, host: &str, until: AwakeInstant) -> Result<T, Trouble> {
        let access = self.watch.access(until).await?;
        let turns = self.in_turn(Some(host));
        let Some((_, endpoint)) = turns.first() else { return Err(Silence::default().into()) };
        endpoint.get(&access, path, until).await?.data()
    }

    async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        host: Option<&str>,
        until: AwakeInstant,
    ) -> Result<T, Trouble> {
        let access = self.watch.access(until).await?;
        self.ask(&access, path, host, until).await?.1.data()
    }

    /// Asks one endpoint after the other until one answers. Also returns its place in the list. `host`: the host that
    /// the request is about.
    async fn ask(
        &self,
        access: &Access,
        path: &str,
        host: Option<&str>,
        until: AwakeInstant,
    ) -> Result<(usize, Answer), Trouble> {
        let (turns, mut silence) = (self.in_turn(host), Silence::default());
        for (turn, (index, endpoint)) in turns.iter().enumerate() {
            let by = share(until, turns.len() - turn);
            let answer = match endpoint.get(access, path, by).await {
                // Proxmox renews its worker processes now and then, and closes their connections.
                Err(Trouble::Failed(ProbeFailure::Reset)) => endpoint.get(access, path, by).await,
                answer => answer,
            };
            match answer {
                Ok(answer) if answer.is_silence() => silence.hears(answer.refusal()),
                Ok(answer) => {
                    self.good.store(*index, Ordering::Relaxed);
                    return Ok((*index, answer));
                }
                Err(trouble) => silence.hears(trouble),
            }
        }
        Err(silence.into())
    }

    /// The endpoints in the order in which defib asks them, each with its place in the list.
    fn in_turn(&self, host: Option<&str>) -> Vec<(usize, &Endpoint)> {
        let good = self.good.load(Ordering::Relaxed);
        let mut turns: Vec<_> = self.endpoints.iter().enumerate().collect();
        turns.sort_by_key(|(index, endpoint)| {
            (endpoint.is_silent(), host.is_some_and(|host| endpoint.is(host)), *index != good)
        });
        turns
    }
}

/// The deadline of one endpoint, when `left` endpoints remain with it. The last one gets all of the time, any other
/// gets five eighths of it. A QEMU that hangs takes 3.15 s of a probe's 8 s.
fn share(until: AwakeInstant, left: usize) -> AwakeInstant {
    let now = AwakeInstant::now();
    if left > 1 { now + until.saturating_duration_since(now) * 5 / 8 } else { until }
}

/// The failure when no endpoint answers: another host's report about the host in question if there is one, else the
/// last failure.
#[derive(Debug, Default)]
struct Silence(Option<Trouble>);

impl Silence {
    fn hears(&mut self, trouble: Trouble) {
        if !matches!(self.0, Some(Trouble::Failed(ProbeFailure::Status { .. }))) {
            self.0 = Some(trouble);
        }
    }
}

impl From<Silence> for Trouble {
    fn from(silence: Silence) -> Trouble {
        silence.0.unwrap_or_else(|| {
            Trouble::Unknown(UnknownCause::LocalError("no endpoint of Proxmox is configured".to_owned()))
        })
    }
}

/// None if Proxmox reports that the host has no such virtual machine.
fn there<T>(answer: Result<T, Trouble>) -> Result<Option<T>, Trouble> {
    match answer {
        Err(Trouble::Failed(ProbeFailure::Status { code: 500, detail }))
            if detail.starts_with("Configuration file '") && detail.ends_with("does not exist") =>
        {
            Ok(None)
        }
        answer => answer.map(Some),
    }
}

fn tasks(host: &str, guest: Option<u64>) -> String {
    let guest = guest.map_or_else(String::new, |guest| format!("&vmid={guest}"));
    format!("nodes/{}/tasks?source=all{guest}", escaped(host))
}

/// A name, escaped for a path or a form.
fn escaped(name: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~:@!".contains(&byte);
    let letter = |byte: u8| if plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") };
    name.bytes().map(letter).collect()
}
