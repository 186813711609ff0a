//! One round: all guests and hosts of a Proxmox cluster at once.
//!
//! Each host sends its figures to the others every 10 s, without a time. When a host stops sending, the others repeat
//! its old figures for five minutes. So a figure counts only while the reported uptime of its host or machine grows.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use defib_base::awake_time::{AwakeInstant, timeout_at};
use defib_engine::observation::{ProbeFailure, TimeoutStage};

use super::Datacenter;
use super::api::{Cluster, Guest, GuestKind, Host, Resources};
use crate::client::Trouble;

/// How long a round serves scheduled probes: a little less than the time between two probes of a kind.
const SERVES: Duration = Duration::from_secs(9);
/// How long a round serves callers that wait for an answer, such as several nodes at once.
const SERVES_WAITING: Duration = Duration::from_secs(1);
/// After this time without a growing uptime a figure is old: three times the interval between the hosts' reports, and a
/// little more.
const STALE_AFTER: Duration = Duration::from_secs(35);

/// Above this use a host's guests may have to wait. It is the limit of the finding `host-busy`.
const BUSY_ABOVE: f64 = 0.8;

/// The last round, or why it failed.
#[derive(Debug)]
pub(super) struct Last {
    asked: AwakeInstant,
    ended: AwakeInstant,
    told: Result<Arc<Round>, Trouble>,
}

/// The answer of a Proxmox cluster.
#[derive(Debug)]
pub(super) struct Round {
    asked: AwakeInstant,
    pub(super) resources: Resources,
    pub(super) cluster: Cluster,
    /// The uptime that each host and guest reported, and since when it has reported the same one.
    ages: BTreeMap<String, (Duration, AwakeInstant)>,
}

impl Datacenter {
    /// Returns the last round if it is recent enough, else asks for a new one.
    pub(super) async fn round(&self, closely: bool, until: AwakeInstant) -> Result<Arc<Round>, Trouble> {
        let began = AwakeInstant::now();
        let silent = |_| Trouble::from(ProbeFailure::Timeout(TimeoutStage::Response));
        let mut last = timeout_at(until, self.last.lock()).await.map_err(silent)?;
        let serves = if closely { SERVES_WAITING } else { SERVES };
        // A caller that waited during a failed round gets the same failure, because another attempt would fail as well.
        let young = |last: &&Last| match last.told {
            Ok(_) => !last.asked.saturating_duration_since(began).is_zero() || last.asked.elapsed() <= serves,
            Err(_) => !last.ended.saturating_duration_since(began).is_zero(),
        };
        if let Some(last) = last.as_ref().filter(young) {
            return last.told.clone();
        }
        let before = last.as_ref().and_then(|last| last.told.as_ref().ok()).map(|round| round.ages.clone());
        let asked = AwakeInstant::now();
        let (resources, cluster) = tokio::join!(self.client.resources(until), self.client.cluster(until));
        let told = resources.and_then(|resources| {
            let cluster = match cluster {
                // A token without the right to see the cluster still sees its machines.
                Err(Trouble::Unknown(_)) => Cluster::default(),
                cluster => cluster?,
            };
            Ok(Arc::new(Round::of(resources, cluster, asked, &before.unwrap_or_default())))
        });
        *last = Some(Last { asked, ended: AwakeInstant::now(), told: told.clone() });
        told
    }
}

impl Round {
    /// `before`: the uptimes in the round before.
    pub(super) fn of(
        resources: Resources,
        cluster: Cluster,
        asked: AwakeInstant,
        before: &BTreeMap<String, (Duration, AwakeInstant)>,
    ) -> Round {
        let hosts = resources.hosts.iter().map(|host| (of_host(&host.name), host.uptime));
        let guests = resources.guests.iter().map(|guest| (guest.id.to_string(), guest.uptime));
        let age = |(who, uptime): (String, Option<Duration>)| {
            let uptime = uptime?;
            let same = before.get(&who).filter(|(told, _)| *told == uptime);
            let since = same.map_or(asked, |(_, since)| *since);
            Some((who, (uptime, since)))
        };
        let ages = hosts.chain(guests).filter_map(age).collect();
        Round { asked, resources, cluster, ages }
    }

    fn is_stale(&self, who: &str) -> bool {
        self.ages.get(who).is_some_and(|(_, since)| self.asked.saturating_duration_since(*since) > STALE_AFTER)
    }

    /// The host of this name.
    pub(super) fn host(&self, name: &str) -> Option<&Host> {
        self.resources.hosts.iter().find(|host| host.name == name)
    }

    /// The names of the hosts that are online, first those with most free memory.
    pub(super) fn roomiest(&self) -> impl Iterator<Item = &String> {
        let mut hosts: Vec<&Host> = self.resources.hosts.iter().filter(|host| host.online).collect();
        let free = |host: &Host| Some(host.memory_bytes?.saturating_sub(host.memory_used_bytes?));
        hosts.sort_by_key(|host| std::cmp::Reverse(free(host)));
        hosts.into_iter().map(|host| &host.name)
    }

    /// The virtual machine with this id. Templates do not count.
    pub(super) fn machine(&self, id: u64) -> Option<&Guest> {
        self.machines().find(|guest| guest.id == id)
    }

    /// All virtual machines.
    pub(super) fn machines(&self) -> impl Iterator<Item = &Guest> {
        self.resources.guests.iter().filter(|guest| guest.kind == GuestKind::Vm && !guest.template)
    }

    /// The guests that run on a host, containers included.
    pub(super) fn running<'a>(&'a self, host: &'a str) -> impl Iterator<Item = &'a Guest> {
        let runs = move |guest: &&Guest| guest.host == host && !guest.template && guest.state != "stopped";
        self.resources.guests.iter().filter(runs)
    }

    /// Whether the figures of a guest are old.
    pub(super) fn is_old(&self, guest: &Guest) -> bool {
        self.is_stale(&guest.id.to_string())
    }

    /// A guest's use of its processors, from 0 to 1. None if the figure is old.
    pub(super) fn cpu(&self, guest: &Guest) -> Option<f64> {
        guest.cpu.filter(|_| !self.is_old(guest))
    }

    /// Whether this host may have too little processor time for its guests.
    pub(super) fn is_busy(&self, host: &str) -> bool {
        self.host(host).and_then(|host| host.cpu).is_some_and(|cpu| cpu > BUSY_ABOVE)
    }

    /// A host with its figures. Old figures are left out.
    pub(super) fn figures(&self, host: &Host) -> Host {
        if self.is_stale(&of_host(&host.name)) {
            Host { cpu: None, memory_used_bytes: None, ..host.clone() }
        } else {
            host.clone()
        }
    }
}

/// The key of a host in `ages`. The prefix is needed because a host's name may be `101`, like a guest's id.
fn of_host(name: &str) -> String {
    format!("host {name}")
}
