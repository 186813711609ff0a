//! Fetches the inventory of a Proxmox cluster: all of its guests and hosts at once.
//!
//! Each host broadcasts its metrics every 10 s, without a timestamp. When a host stops sending, the others repeat its
//! old metrics for five minutes. So a value counts only while the reported uptime of its host or VM increases.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use defib_engine::observation::{ProbeFailure, TimeoutStage};
use defib_system::timeout_clock::{StallExcludingInstant, timeout_at};
use defib_transport::ProbeError;

use super::ProxmoxDriver;
use super::api::{ProxmoxClusterStatus, ProxmoxGuest, ProxmoxGuestKind, ProxmoxHost, ProxmoxResources};

/// How long the inventory is cached for scheduled probes: slightly less than their interval.
const INVENTORY_CACHE_TTL: Duration = Duration::from_secs(9);
/// How long the inventory is cached with `bypass_cache`, so that concurrent callers for several nodes share it.
const BYPASS_CACHE_INVENTORY_TTL: Duration = Duration::from_secs(1);
/// Metrics are stale if the uptime has not increased for this long: slightly more than three times the hosts' reporting
/// interval.
const METRICS_STALE_AFTER: Duration = Duration::from_secs(35);

/// Above this CPU utilization, a host's guests may have to wait. Equal to the threshold of the `host-busy` finding.
const BUSY_CPU_THRESHOLD: f64 = 0.8;

/// The last inventory, or the error from fetching it.
#[derive(Debug)]
pub(super) struct CachedProxmoxInventory {
    requested_at: StallExcludingInstant,
    finished_at: StallExcludingInstant,
    result: Result<Arc<ProxmoxClusterInventory>, ProbeError>,
}

/// The state of a Proxmox cluster's guests and hosts at one point in time.
#[derive(Debug)]
pub(super) struct ProxmoxClusterInventory {
    requested_at: StallExcludingInstant,
    pub(super) resources: ProxmoxResources,
    pub(super) cluster_status: ProxmoxClusterStatus,
    /// The uptime that each host and guest reported, and since when it has reported the same one.
    uptimes: BTreeMap<String, (Duration, StallExcludingInstant)>,
}

impl ProxmoxDriver {
    /// Returns the last inventory if it is recent enough, and otherwise fetches a new one.
    pub(super) async fn current_inventory(
        &self,
        bypass_cache: bool,
        deadline: StallExcludingInstant,
    ) -> Result<Arc<ProxmoxClusterInventory>, ProbeError> {
        let called_at = StallExcludingInstant::now();
        let timed_out = |_| ProbeError::from(ProbeFailure::Timeout(TimeoutStage::Response));
        let mut last = timeout_at(deadline, self.last_inventory.lock()).await.map_err(timed_out)?;
        let ttl = if bypass_cache { BYPASS_CACHE_INVENTORY_TTL } else { INVENTORY_CACHE_TTL };
        // A caller that waited during a failed fetch gets the same failure, because another attempt would fail as well.
        let is_fresh = |last: &CachedProxmoxInventory| match last.result {
            Ok(_) => last.requested_at > called_at || last.requested_at.elapsed() <= ttl,
            Err(_) => last.finished_at > called_at,
        };
        if let Some(last) = last.as_ref()
            && is_fresh(last)
        {
            return last.result.clone();
        }
        let previous_uptimes =
            last.as_ref().and_then(|last| last.result.as_ref().ok()).map(|inventory| inventory.uptimes.clone());
        let requested_at = StallExcludingInstant::now();
        let (resources, cluster_status) =
            tokio::join!(self.client.cluster_resources(deadline), self.client.cluster_status(deadline));
        let result = resources.and_then(|resources| {
            let cluster_status = match cluster_status {
                // A token that may not read the cluster status can still list the guests.
                Err(ProbeError::ServerStateUnknown(_)) => ProxmoxClusterStatus::default(),
                cluster_status => cluster_status?,
            };
            Ok(Arc::new(ProxmoxClusterInventory::new(
                resources,
                cluster_status,
                requested_at,
                &previous_uptimes.unwrap_or_default(),
            )))
        });
        *last = Some(CachedProxmoxInventory {
            requested_at,
            finished_at: StallExcludingInstant::now(),
            result: result.clone(),
        });
        result
    }
}

impl ProxmoxClusterInventory {
    pub(super) fn new(
        resources: ProxmoxResources,
        cluster_status: ProxmoxClusterStatus,
        requested_at: StallExcludingInstant,
        previous_uptimes: &BTreeMap<String, (Duration, StallExcludingInstant)>,
    ) -> ProxmoxClusterInventory {
        let hosts = resources.hosts.iter().map(|host| (host_key(&host.name), host.uptime));
        let guests = resources.guests.iter().map(|guest| (guest.id.to_string(), guest.uptime));
        let uptime_entry = |(key, uptime): (String, Option<Duration>)| {
            let uptime = uptime?;
            let since = match previous_uptimes.get(&key) {
                Some((reported, since)) if *reported == uptime => *since,
                _ => requested_at,
            };
            Some((key, (uptime, since)))
        };
        let uptimes = hosts.chain(guests).filter_map(uptime_entry).collect();
        ProxmoxClusterInventory { requested_at, resources, cluster_status, uptimes }
    }

    fn is_stale(&self, key: &str) -> bool {
        self.uptimes
            .get(key)
            .is_some_and(|(_, since)| self.requested_at.saturating_duration_since(*since) > METRICS_STALE_AFTER)
    }

    pub(super) fn find_host(&self, name: &str) -> Option<&ProxmoxHost> {
        self.resources.hosts.iter().find(|host| host.name == name)
    }

    /// Returns the names of the online hosts, most free memory first.
    pub(super) fn hosts_by_free_memory(&self) -> impl Iterator<Item = &String> {
        let mut hosts: Vec<&ProxmoxHost> = self.resources.hosts.iter().filter(|host| host.is_online).collect();
        let free = |host: &ProxmoxHost| Some(host.memory_total_bytes?.saturating_sub(host.memory_used_bytes?));
        hosts.sort_by_key(|host| std::cmp::Reverse(free(host)));
        hosts.into_iter().map(|host| &host.name)
    }

    /// Returns the VM with this ID, unless it is a template.
    pub(super) fn find_vm(&self, id: u64) -> Option<&ProxmoxGuest> {
        self.vms().find(|guest| guest.id == id)
    }

    /// Returns all VMs except templates.
    pub(super) fn vms(&self) -> impl Iterator<Item = &ProxmoxGuest> {
        self.resources.guests.iter().filter(|guest| guest.kind == ProxmoxGuestKind::Vm && !guest.is_template)
    }

    /// The guests that run on a host, containers included.
    pub(super) fn running_guests<'a>(&'a self, host: &'a str) -> impl Iterator<Item = &'a ProxmoxGuest> {
        let is_running =
            move |guest: &&ProxmoxGuest| guest.host == host && !guest.is_template && guest.state != "stopped";
        self.resources.guests.iter().filter(is_running)
    }

    /// Returns whether a guest's metrics are stale.
    pub(super) fn has_stale_guest_metrics(&self, guest: &ProxmoxGuest) -> bool {
        self.is_stale(&guest.id.to_string())
    }

    /// Returns a guest's CPU utilization, from 0 to 1, or `None` if it is stale.
    pub(super) fn guest_cpu_utilization(&self, guest: &ProxmoxGuest) -> Option<f64> {
        if self.has_stale_guest_metrics(guest) { None } else { guest.cpu_utilization }
    }

    /// Returns whether this host may have too little CPU time for its guests.
    pub(super) fn is_host_cpu_busy(&self, host: &str) -> bool {
        self.find_host(host).and_then(|host| host.cpu_utilization).is_some_and(|cpu| cpu > BUSY_CPU_THRESHOLD)
    }

    /// Returns a copy of the host without its stale metrics.
    pub(super) fn without_stale_metrics(&self, host: &ProxmoxHost) -> ProxmoxHost {
        if self.is_stale(&host_key(&host.name)) {
            ProxmoxHost { cpu_utilization: None, memory_used_bytes: None, ..host.clone() }
        } else {
            host.clone()
        }
    }
}

/// The key of a host in `uptimes`. The prefix is needed because a host's name may be `101`, like a guest's id.
fn host_key(name: &str) -> String {
    format!("host {name}")
}
