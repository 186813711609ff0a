//! Tracks which workers exist, which are ready, and how often that changed. Performs no I/O.
//!
//! Two sources show whether a worker is alive: its lease and its `Ready` condition. It is lost if either says so.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use defib_engine::observation::{NodeLeases, WorkerNode, WorkerPool, WorkerTalosReport, WorkerVm};

use crate::client::node_list::{KubernetesNodeDetails, ListedNode};

/// A lease is renewed every 10 s and read every 10 s. After this time a renewal is overdue.
const LEASE_OVERDUE_AFTER: Duration = Duration::from_secs(15);
/// Maximum number of state changes retained per worker.
const MAX_READINESS_CHANGES: usize = 256;
/// Maximum number of distinct versions of healthy workers that are reported.
const MAX_KUBELET_VERSIONS: usize = 8;

/// All nodes reported by any source.
#[derive(Debug, Default)]
pub(super) struct WorkerRegistry {
    /// The names and addresses of the configured control plane nodes.
    configured_control_planes: Vec<(String, IpAddr)>,
    nodes: BTreeMap<String, WorkerEntry>,
    has_leases: bool,
    pub(super) has_node_list: bool,
    /// Whether each control plane node is Ready, according to its object in etcd. Used without the node list.
    ready_conditions: BTreeMap<String, bool>,
    next_conditions_read_at: Option<Instant>,
    /// When the leases last gave no information about individual nodes: most had stopped, or they could not be read.
    leases_unreliable_at: Option<Instant>,
}

/// The tracked state of one node.
#[derive(Debug, Default)]
pub(super) struct WorkerEntry {
    /// Its Node object, and when that was read.
    pub(super) node_object: Option<(Instant, KubernetesNodeDetails)>,
    /// The machine's UUID, which identifies its VM.
    pub(super) uuid: Option<String>,
    /// Time since its lease was renewed, or `None` if it has no lease or defib never saw a renewal.
    lease_age: Option<Duration>,
    /// Its lease has stopped, and not because of the control plane.
    lease_stopped: bool,
    /// Its `Ready` condition in the node list. `None` if it is not listed.
    ready: Option<bool>,
    /// `None` while the node is joining.
    liveness: Option<Liveness>,
    readiness_change_times: VecDeque<Instant>,
    /// The last result from its Talos API, and when that was read.
    pub(super) last_talos_result: Option<(Instant, WorkerTalosReport)>,
    pub(super) vm: Option<WorkerVm>,
    pub(super) next_talos_query_at: Option<Instant>,
    /// The number of consecutive Talos queries without a response.
    pub(super) unanswered_query_count: u32,
    /// When the hypervisor was last queried about it in detail.
    pub(super) vm_queried_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Liveness {
    is_lost: bool,
    since: Instant,
}

impl WorkerEntry {
    /// Its lease has stopped, or Kubernetes reports it as NotReady.
    fn is_not_ready(&self) -> bool {
        self.lease_stopped && self.lease_age.is_some() || self.ready == Some(false)
    }

    pub(super) fn is_lost(&self) -> bool {
        self.liveness.is_some_and(|liveness| liveness.is_lost)
    }

    /// Returns whether the node is lost or recently changed state.
    fn is_unstable(&self, now: Instant) -> bool {
        self.is_lost()
            || self
                .readiness_change_times
                .back()
                .is_some_and(|at| now.duration_since(*at) < WorkerPool::RECENT_INSTABILITY_WINDOW)
    }

    fn node_details(&self) -> Option<&KubernetesNodeDetails> {
        self.node_object.as_ref().map(|(_, details)| details)
    }

    pub(super) fn address(&self) -> Option<IpAddr> {
        self.node_details()?.internal_ip
    }

    fn to_worker_node(&self, name: &str, now: Instant) -> WorkerNode {
        let adjust_for_age = |(at, report): &(Instant, WorkerTalosReport)| {
            let age = now.duration_since(*at);
            let mut report = report.clone();
            report.uptime = report.uptime.saturating_add(age);
            report.oom_kills.iter_mut().for_each(|kill| kill.age = kill.age.saturating_add(age));
            if age < WorkerPool::RECENT_INSTABILITY_WINDOW { Some(report) } else { None }
        };
        WorkerNode {
            name: name.to_owned(),
            address: self.address().map(|address| address.to_string()),
            kubelet_version: self.node_details().and_then(|node| node.kubelet_version.clone()),
            is_lost: self.is_lost(),
            readiness_change_count: self.readiness_change_times.len() as u64,
            last_readiness_change_age: self
                .liveness
                .map_or(Duration::ZERO, |liveness| now.duration_since(liveness.since)),
            talos_report: self.last_talos_result.as_ref().and_then(adjust_for_age),
            vm: self.vm.clone(),
        }
    }
}

impl WorkerRegistry {
    pub(super) fn new(configured_control_planes: Vec<(String, IpAddr)>) -> WorkerRegistry {
        WorkerRegistry { configured_control_planes, ..WorkerRegistry::default() }
    }

    /// Records the time since each lease's last observed renewal. `None` if the leases cannot be read now.
    pub(super) fn record_lease_ages(&mut self, leases: Option<Vec<(String, Duration)>>, now: Instant) {
        let Some(leases) = leases else {
            self.leases_unreliable_at = if self.has_leases { Some(now) } else { None };
            return;
        };
        self.has_leases = true;
        if NodeLeases::from_renewal_ages(leases.iter().map(|(name, age)| (*age, name.as_str())))
            .have_most_leases_stopped()
        {
            self.leases_unreliable_at = Some(now);
        }
        // After an outage, give the kubelets time to renew.
        let leases_reliable =
            self.leases_unreliable_at.is_none_or(|at| now.duration_since(at) >= NodeLeases::STALE_AFTER);
        self.nodes.values_mut().for_each(|entry| entry.lease_age = None);
        for (name, age) in leases {
            let entry = self.nodes.entry(name).or_default();
            entry.lease_age = Some(age);
            entry.lease_stopped = age >= NodeLeases::STALE_AFTER && (leases_reliable || entry.lease_stopped);
        }
    }

    /// Records the node list. `None` if defib may not read it.
    pub(super) fn record_node_list(&mut self, list: Option<Vec<ListedNode>>, now: Instant) {
        let is_first_list = !self.has_node_list;
        self.has_node_list = list.is_some();
        self.nodes.values_mut().for_each(|entry| entry.ready = None);
        for ListedNode { name, is_ready, details } in list.unwrap_or_default() {
            let entry = self.nodes.entry(name).or_default();
            // The time of the last transition is unknown.
            if is_first_list && entry.liveness.is_none() {
                entry.liveness = Some(Liveness { is_lost: !is_ready && !details.is_cordoned, since: now });
            }
            entry.ready = Some(is_ready);
            entry.node_object = Some((now, details));
        }
    }

    /// Whether the control-plane nodes' conditions must be read from etcd now.
    pub(super) fn needs_ready_conditions(&self, now: Instant) -> bool {
        let is_due = self.next_conditions_read_at.is_none_or(|at| at <= now);
        !self.has_node_list && (is_due || self.ready_conditions.values().any(|is_ready| !is_ready))
    }

    pub(super) fn record_ready_conditions(&mut self, conditions: BTreeMap<String, bool>, next_at: Instant) {
        self.ready_conditions = conditions;
        self.next_conditions_read_at = Some(next_at);
    }

    /// A node is Ready unless a source says otherwise.
    fn control_plane_readiness(&self) -> BTreeMap<String, bool> {
        let mut nodes = if self.has_node_list { BTreeMap::new() } else { self.ready_conditions.clone() };
        for (name, entry) in self.control_planes() {
            *nodes.entry(name.clone()).or_insert(true) &= !entry.is_not_ready();
        }
        nodes
    }

    /// Records the state changes since the last call, and removes deleted nodes.
    pub(super) fn update_node_states(&mut self, now: Instant) {
        self.nodes.retain(|_, entry| entry.lease_age.is_some() || entry.ready.is_some());
        for entry in self.nodes.values_mut() {
            let not_ready = entry.is_not_ready();
            let cordoned = entry.node_details().is_some_and(|node| node.is_cordoned);
            let is_lost = not_ready && !cordoned;
            match entry.liveness {
                None if not_ready => {}
                None => entry.liveness = Some(Liveness { is_lost: false, since: now }),
                Some(previous) if previous.is_lost == is_lost => {}
                Some(_) => {
                    entry.liveness = Some(Liveness { is_lost, since: now });
                    entry.readiness_change_times.push_back(now);
                }
            }
            entry.readiness_change_times.retain(|at| now.duration_since(*at) < WorkerPool::READINESS_HISTORY_WINDOW);
            entry
                .readiness_change_times
                .drain(..entry.readiness_change_times.len().saturating_sub(MAX_READINESS_CHANGES));
        }
    }

    /// Returns whether the leases show that all nodes are healthy.
    pub(super) fn are_all_nodes_stable(&self, now: Instant) -> bool {
        let is_healthy = |entry: &WorkerEntry| {
            entry.lease_age.is_none_or(|age| age < LEASE_OVERDUE_AFTER) && !entry.is_unstable(now)
        };
        let is_ready = |(_, entry): (_, &WorkerEntry)| !entry.is_not_ready();
        self.has_leases && self.workers().all(|(_, entry)| is_healthy(entry)) && self.control_planes().all(is_ready)
    }

    /// Returns the configured nodes that a source reported, under their configured names.
    fn control_planes(&self) -> impl Iterator<Item = (&String, &WorkerEntry)> {
        self.configured_control_planes.iter().filter_map(|(name, address)| {
            let by_address = || self.nodes.values().find(|entry| entry.address() == Some(*address));
            Some((name, self.nodes.get(name).or_else(by_address)?))
        })
    }

    fn workers(&self) -> impl Iterator<Item = (&String, &WorkerEntry)> {
        self.nodes.iter().filter(|(name, entry)| {
            let is_same_node = |(configured_name, address): &(String, IpAddr)| {
                configured_name == *name || entry.address() == Some(*address)
            };
            !self.configured_control_planes.iter().any(is_same_node)
                && !entry.node_details().is_some_and(|node| node.is_control_plane)
        })
    }

    /// Returns the workers that are lost or changed state in the last hour: lost ones first, then by number of changes.
    fn lost_or_flapping(&self) -> Vec<(&String, &WorkerEntry)> {
        let mut workers: Vec<_> =
            self.workers().filter(|(_, entry)| entry.is_lost() || !entry.readiness_change_times.is_empty()).collect();
        workers.sort_by_key(|(_, entry)| (!entry.is_lost(), std::cmp::Reverse(entry.readiness_change_times.len())));
        workers.truncate(WorkerPool::MAX_UNHEALTHY_WORKERS);
        workers
    }

    /// Returns the names of the workers that are lost or recently changed state, worst first.
    pub(super) fn unstable_workers(&self, now: Instant) -> Vec<String> {
        self.lost_or_flapping()
            .into_iter()
            .filter(|(_, entry)| entry.is_unstable(now))
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Returns the names of the workers whose Node object has not been read yet.
    pub(super) fn workers_without_node_object(&self) -> impl Iterator<Item = &String> {
        self.workers().filter(|(_, entry)| entry.node_object.is_none()).map(|(name, _)| name)
    }

    /// The workers whose address is known.
    pub(super) fn worker_addresses(&self) -> Vec<(String, IpAddr)> {
        self.workers().filter_map(|(name, entry)| Some((name.clone(), entry.address()?))).collect()
    }

    pub(super) fn worker_mut(&mut self, name: &str) -> Option<&mut WorkerEntry> {
        self.nodes.get_mut(name)
    }

    pub(super) fn to_worker_pool(&self, now: Instant) -> WorkerPool {
        let healthy = self.workers().filter(|(_, entry)| !entry.is_unstable(now));
        let versions: BTreeSet<_> =
            healthy.filter_map(|(_, entry)| entry.node_details()?.kubelet_version.as_ref()).collect();
        WorkerPool {
            total_count: if self.has_leases || self.has_node_list { Some(self.workers().count() as u64) } else { None },
            lost_count: self.workers().filter(|(_, entry)| entry.is_lost()).count() as u64,
            unhealthy_workers: self
                .lost_or_flapping()
                .into_iter()
                .map(|(name, entry)| entry.to_worker_node(name, now))
                .collect(),
            healthy_kubelet_versions: versions.into_iter().take(MAX_KUBELET_VERSIONS).cloned().collect(),
            control_plane_readiness: self.control_plane_readiness(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: [&str; 6] = ["cp1", "w1", "w2", "w3", "w4", "w5"];

    /// Updates the registry every 10 s. For a node and a time, `renews` returns whether the lease is renewed, and
    /// `ready` returns `(is_ready, is_cordoned)`. Both return `None` if their source is unavailable.
    fn simulate(
        until_s: u64,
        renews: impl Fn(&str, u64) -> Option<bool>,
        ready: impl Fn(&str, u64) -> Option<(bool, bool)>,
    ) -> WorkerPool {
        let started = Instant::now();
        let mut renewed = BTreeMap::new();
        let mut registry = WorkerRegistry::new(vec![("cp1".to_owned(), [192, 0, 2, 1].into())]);
        for at_s in (0..=until_s).step_by(10) {
            let now = started + Duration::from_secs(at_s);
            renewed.extend(NAMES.iter().filter(|name| renews(name, at_s) == Some(true)).map(|name| (*name, at_s)));
            let leases = renewed.iter().map(|(name, last)| ((*name).to_owned(), Duration::from_secs(at_s - last)));
            registry.record_lease_ages(renews("cp1", at_s).map(|_| leases.collect()), now);
            let listed = |name: &&str| {
                let (ready, cordoned) = ready(name, at_s)?;
                Some(ListedNode {
                    name: (*name).to_owned(),
                    is_ready: ready,
                    details: KubernetesNodeDetails { is_cordoned: cordoned, ..KubernetesNodeDetails::default() },
                })
            };
            registry.record_node_list(ready("cp1", at_s).map(|_| NAMES.iter().filter_map(listed).collect()), now);
            registry.update_node_states(now);
        }
        registry.to_worker_pool(started + Duration::from_secs(until_s))
    }

    fn unhealthy_worker_summaries(workers: &WorkerPool) -> Vec<(&str, bool, u64)> {
        workers
            .unhealthy_workers
            .iter()
            .map(|worker| (worker.name.as_str(), worker.is_lost, worker.readiness_change_count))
            .collect()
    }

    #[test]
    fn detects_lost_and_flapping_workers_once_from_either_source() {
        let renews =
            |name: &str, at_s| Some(name != "w1" && name != "w2" || at_s % 200 < 100 && (name == "w1" || at_s < 100));
        let ready =
            |name: &str, at_s: u64| Some((renews(name, at_s.saturating_sub(50))? || renews(name, at_s)?, false));
        let expected = [("w2", true, 1), ("w1", false, 4)];
        for pool in
            [simulate(450, renews, |_, _| None), simulate(450, |_, _| None, ready), simulate(450, renews, ready)]
        {
            assert_eq!(
                (pool.total_count, pool.lost_count, unhealthy_worker_summaries(&pool)),
                (Some(5), 1, expected.to_vec())
            );
        }
        assert_eq!(simulate(60, |_, _| None, |_, _| None).total_count, None);
    }

    #[test]
    fn control_plane_outage_does_not_mark_workers_lost() {
        // The kubelets come back one after the other.
        let is_renewing = |name: &str, at_s| !(100..if name < "w3" { 300 } else { 330 }).contains(&at_s);
        let unreadable = |name: &str, at_s| Some(is_renewing(name, at_s)).filter(|_| !(100..300).contains(&at_s));
        for until_s in [200, 310, 320, 400] {
            assert_eq!(
                unhealthy_worker_summaries(&simulate(until_s, |name, at_s| Some(is_renewing(name, at_s)), |_, _| None)),
                []
            );
            assert_eq!(unhealthy_worker_summaries(&simulate(until_s, unreadable, |_, _| None)), []);
        }
    }

    #[test]
    fn initially_not_ready_worker_is_lost_but_joining_cordoned_or_deleted_is_not() {
        let ready = |name: &str, at_s| match name {
            "w1" => (at_s >= 50).then_some((at_s >= 150, false)),
            "w2" => Some((!(100..200).contains(&at_s), (50..250).contains(&at_s))),
            "w3" => (at_s < 80).then_some((at_s < 40, false)),
            _ => Some((name != "w4", false)),
        };
        for until_s in [120, 300] {
            let pool = simulate(until_s, |_, _| None, ready);
            assert_eq!((pool.total_count, unhealthy_worker_summaries(&pool)), (Some(4), vec![("w4", true, 0)]));
        }
    }

    #[test]
    fn detects_not_ready_control_plane_node_even_if_cordoned() {
        let is_ready = |workers: WorkerPool| workers.control_plane_readiness.get("cp1").copied();
        assert_eq!(is_ready(simulate(200, |name, at_s| Some(name != "cp1" || at_s < 100), |_, _| None)), Some(false));
        assert_eq!(is_ready(simulate(0, |_, _| None, |name, _| Some((name != "cp1", true)))), Some(false));
        assert_eq!(is_ready(simulate(200, |_, _| Some(true), |_, _| Some((true, false)))), Some(true));
        assert_eq!(is_ready(simulate(200, |_, _| None, |_, _| None)), None);
    }

    #[test]
    fn changes_are_forgotten_after_an_hour() {
        let ready = |name: &str, at_s| Some((name != "w1" || at_s != 10, false));
        assert_eq!(unhealthy_worker_summaries(&simulate(3_600, |_, _| None, ready)), [("w1", false, 2)]);
        assert_eq!(unhealthy_worker_summaries(&simulate(3_620, |_, _| None, ready)), []);
    }
}
