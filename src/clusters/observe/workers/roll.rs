//! The roll of the workers: who there is, who reports, and how often that changed. It asks nothing.
//!
//! Two sources say whether a worker reports: its lease, and Kubernetes' word *Ready*. It is lost if either says so.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use defib_engine::observation::{NodeLeases, WorkerMachine, WorkerNode, WorkerPool, WorkerVm};

use crate::client::nodes::{Listed, Node};

/// A lease is renewed every 10 s and read every 10 s. After this time a renewal is missing.
const LATE_AFTER: Duration = Duration::from_secs(15);
/// The most changes of one worker that are remembered.
const CHANGES_MAX: usize = 256;
/// The most versions of healthy workers that are reported.
const VERSIONS_MAX: usize = 8;

/// Every node that a source names.
#[derive(Debug, Default)]
pub(super) struct Roll {
    /// The names and addresses of the configured control planes.
    own: Vec<(String, IpAddr)>,
    nodes: BTreeMap<String, Entry>,
    has_leases: bool,
    pub(super) has_list: bool,
    /// Without the list: whether each configured node is Ready, from its object in etcd, and when to read that again.
    conditions: (BTreeMap<String, bool>, Option<Instant>),
    /// When the leases last said nothing about a single node: most had stopped, or they could not be read.
    blind: Option<Instant>,
}

/// One node.
#[derive(Debug, Default)]
pub(super) struct Entry {
    /// What Kubernetes knows of it, and when that was read.
    pub(super) node: Option<(Instant, Node)>,
    pub(super) uuid: Option<String>,
    /// How long its lease has stood still; `None`: it has none, or defib never saw it renewed.
    still_for: Option<Duration>,
    /// Its lease has stopped, and not because of the control plane.
    stopped: bool,
    ready: Option<bool>,
    /// Whether it is lost, and since when; `None`: it is joining.
    state: Option<(bool, Instant)>,
    changes: VecDeque<Instant>,
    /// What its Talos said, and when.
    pub(super) machine: Option<(Instant, WorkerMachine)>,
    pub(super) vm: Option<WorkerVm>,
    /// When its Talos may be asked again, and how often in a row it did not answer.
    pub(super) visit: Option<(Instant, u32)>,
    /// When the hypervisor was last asked about it in detail.
    pub(super) looked: Option<Instant>,
}

impl Entry {
    /// Its lease has stopped, or Kubernetes reports it as NotReady.
    fn is_not_ready(&self) -> bool {
        self.stopped && self.still_for.is_some() || self.ready == Some(false)
    }

    pub(super) fn is_lost(&self) -> bool {
        self.state.is_some_and(|(lost, _)| lost)
    }

    /// It is lost, or changed a short time ago.
    fn is_unsteady(&self, now: Instant) -> bool {
        self.is_lost() || self.changes.back().is_some_and(|at| now.duration_since(*at) < WorkerPool::STABLE_AFTER)
    }

    pub(super) fn address(&self) -> Option<IpAddr> {
        self.node.as_ref()?.1.address
    }

    fn told(&self, name: &str, now: Instant) -> WorkerNode {
        let aged = |(at, machine): &(Instant, WorkerMachine)| {
            let (age, mut machine) = (now.duration_since(*at), machine.clone());
            machine.booted_ago = machine.booted_ago.saturating_add(age);
            machine.oom_kills.iter_mut().for_each(|kill| kill.age = kill.age.saturating_add(age));
            (age < WorkerPool::STABLE_AFTER).then_some(machine)
        };
        WorkerNode {
            name: name.to_owned(),
            address: self.address().map(|address| address.to_string()),
            version: self.node.as_ref().and_then(|(_, node)| node.version.clone()),
            lost: self.is_lost(),
            transitions: self.changes.len() as u64,
            changed_ago: self.state.map_or(Duration::ZERO, |(_, since)| now.duration_since(since)),
            machine: self.machine.as_ref().and_then(aged),
            vm: self.vm.clone(),
        }
    }
}

impl Roll {
    pub(super) fn new(own: Vec<(String, IpAddr)>) -> Roll {
        Roll { own, ..Roll::default() }
    }

    /// Takes the leases that were seen being renewed, each with the time since; `None`: they cannot be read now.
    pub(super) fn hear_leases(&mut self, leases: Option<Vec<(String, Duration)>>, now: Instant) {
        let Some(leases) = leases else {
            self.blind = Some(now).filter(|_| self.has_leases);
            return;
        };
        self.has_leases = true;
        if NodeLeases::from_renewal_ages(leases.iter().map(|(name, ago)| (*ago, name.as_str()))).most_stopped() {
            self.blind = Some(now);
        }
        // After an outage, kubelets need a moment.
        let sees = self.blind.is_none_or(|at| now.duration_since(at) >= NodeLeases::STALE_AFTER);
        self.nodes.values_mut().for_each(|entry| entry.still_for = None);
        for (name, ago) in leases {
            let entry = self.nodes.entry(name).or_default();
            entry.still_for = Some(ago);
            entry.stopped = ago >= NodeLeases::STALE_AFTER && (sees || entry.stopped);
        }
    }

    /// Takes the list of nodes; `None`: defib may not read it.
    pub(super) fn hear_list(&mut self, list: Option<Vec<Listed>>, now: Instant) {
        let first = !std::mem::replace(&mut self.has_list, list.is_some());
        self.nodes.values_mut().for_each(|entry| entry.ready = None);
        for Listed { name, ready, node } in list.unwrap_or_default() {
            let entry = self.nodes.entry(name).or_default();
            // Nobody knows since when it has been so.
            if first && entry.state.is_none() {
                entry.state = Some((!ready && !node.cordoned, now));
            }
            (entry.ready, entry.node) = (Some(ready), Some((now, node)));
        }
    }

    /// Whether the control-plane nodes' conditions must be read from etcd now.
    pub(super) fn needs_conditions(&self, now: Instant) -> bool {
        let (conditions, next_at) = &self.conditions;
        !self.has_list && (next_at.is_none_or(|at| at <= now) || conditions.values().any(|is_ready| !is_ready))
    }

    pub(super) fn hear_conditions(&mut self, conditions: BTreeMap<String, bool>, next_at: Instant) {
        self.conditions = (conditions, Some(next_at));
    }

    /// A node is Ready unless a source says otherwise.
    fn control_plane_ready(&self) -> BTreeMap<String, bool> {
        let mut nodes = if self.has_list { BTreeMap::new() } else { self.conditions.0.clone() };
        for (name, entry) in self.control_planes() {
            *nodes.entry(name.clone()).or_insert(true) &= !entry.is_not_ready();
        }
        nodes
    }

    /// Counts the changes since the last time, and forgets the nodes that were deleted.
    pub(super) fn call(&mut self, now: Instant) {
        self.nodes.retain(|_, entry| entry.still_for.is_some() || entry.ready.is_some());
        for entry in self.nodes.values_mut() {
            let away = entry.is_not_ready();
            let cordoned = entry.node.as_ref().is_some_and(|(_, node)| node.cordoned);
            match entry.state {
                None if away => {}
                None => entry.state = Some((false, now)),
                Some((lost, _)) if lost == (away && !cordoned) => {}
                Some((lost, _)) => {
                    entry.state = Some((!lost, now));
                    entry.changes.push_back(now);
                }
            }
            entry.changes.retain(|at| now.duration_since(*at) < WorkerPool::HISTORY_WINDOW);
            entry.changes.drain(..entry.changes.len().saturating_sub(CHANGES_MAX));
        }
    }

    /// Whether the leases show that every node reports.
    pub(super) fn is_calm(&self, now: Instant) -> bool {
        let calm = |entry: &Entry| entry.still_for.is_none_or(|ago| ago < LATE_AFTER) && !entry.is_unsteady(now);
        let is_ready = |(_, entry): (_, &Entry)| !entry.is_not_ready();
        self.has_leases && self.workers().all(|(_, entry)| calm(entry)) && self.control_planes().all(is_ready)
    }

    /// The configured nodes that a source names, by their configured names.
    fn control_planes(&self) -> impl Iterator<Item = (&String, &Entry)> {
        self.own.iter().filter_map(|(name, address)| {
            let by_address = || self.nodes.values().find(|entry| entry.address() == Some(*address));
            Some((name, self.nodes.get(name).or_else(by_address)?))
        })
    }

    fn workers(&self) -> impl Iterator<Item = (&String, &Entry)> {
        self.nodes.iter().filter(|(name, entry)| {
            let is = |(own, address): &(String, IpAddr)| own == *name || entry.address() == Some(*address);
            !self.own.iter().any(is) && !entry.node.as_ref().is_some_and(|(_, node)| node.control_plane)
        })
    }

    /// Those that are lost or changed within the hour: the lost ones first, then those that changed most often.
    fn troubled(&self) -> Vec<(&String, &Entry)> {
        let mut all: Vec<_> =
            self.workers().filter(|(_, entry)| entry.is_lost() || !entry.changes.is_empty()).collect();
        all.sort_by_key(|(_, entry)| (!entry.is_lost(), std::cmp::Reverse(entry.changes.len())));
        all.truncate(WorkerPool::MAX_UNHEALTHY);
        all
    }

    /// The names of those that may be asked, the worst first.
    pub(super) fn unsteady(&self, now: Instant) -> Vec<String> {
        self.troubled().into_iter().filter(|(_, entry)| entry.is_unsteady(now)).map(|(name, _)| name.clone()).collect()
    }

    /// The names of those of which Kubernetes has said nothing yet.
    pub(super) fn undescribed(&self) -> impl Iterator<Item = &String> {
        self.workers().filter(|(_, entry)| entry.node.is_none()).map(|(name, _)| name)
    }

    /// The workers whose address is known.
    pub(super) fn addresses(&self) -> Vec<(String, IpAddr)> {
        self.workers().filter_map(|(name, entry)| Some((name.clone(), entry.address()?))).collect()
    }

    pub(super) fn entry(&mut self, name: &str) -> Option<&mut Entry> {
        self.nodes.get_mut(name)
    }

    pub(super) fn facts(&self, now: Instant) -> WorkerPool {
        let well = self.workers().filter(|(_, entry)| !entry.is_unsteady(now));
        let versions: BTreeSet<_> = well.filter_map(|(_, entry)| entry.node.as_ref()?.1.version.as_ref()).collect();
        WorkerPool {
            total: (self.has_leases || self.has_list).then(|| self.workers().count() as u64),
            lost: self.workers().filter(|(_, entry)| entry.is_lost()).count() as u64,
            unhealthy: self.troubled().into_iter().map(|(name, entry)| entry.told(name, now)).collect(),
            healthy_versions: versions.into_iter().take(VERSIONS_MAX).cloned().collect(),
            control_plane_ready: self.control_plane_ready(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: [&str; 6] = ["cp1", "w1", "w2", "w3", "w4", "w5"];

    /// Calls the roll every 10 s. `renews` and `ready` say how a node is at that second; `None`: no such source.
    fn played(
        until_s: u64,
        renews: impl Fn(&str, u64) -> Option<bool>,
        ready: impl Fn(&str, u64) -> Option<(bool, bool)>,
    ) -> WorkerPool {
        let (began, mut renewed) = (Instant::now(), BTreeMap::new());
        let mut roll = Roll::new(vec![("cp1".to_owned(), [192, 0, 2, 1].into())]);
        for at_s in (0..=until_s).step_by(10) {
            let now = began + Duration::from_secs(at_s);
            renewed.extend(NAMES.iter().filter(|name| renews(name, at_s) == Some(true)).map(|name| (*name, at_s)));
            let leases = renewed.iter().map(|(name, last)| ((*name).to_owned(), Duration::from_secs(at_s - last)));
            roll.hear_leases(renews("cp1", at_s).map(|_| leases.collect()), now);
            let listed = |name: &&str| {
                let (ready, cordoned) = ready(name, at_s)?;
                Some(Listed { name: (*name).to_owned(), ready, node: Node { cordoned, ..Node::default() } })
            };
            roll.hear_list(ready("cp1", at_s).map(|_| NAMES.iter().filter_map(listed).collect()), now);
            roll.call(now);
        }
        roll.facts(began + Duration::from_secs(until_s))
    }

    fn rows(workers: &WorkerPool) -> Vec<(&str, bool, u64)> {
        workers.unhealthy.iter().map(|worker| (worker.name.as_str(), worker.lost, worker.transitions)).collect()
    }

    #[test]
    fn either_source_shows_a_worker_that_is_lost_or_flaps_and_both_together_count_it_once() {
        let renews =
            |name: &str, at_s| Some(name != "w1" && name != "w2" || at_s % 200 < 100 && (name == "w1" || at_s < 100));
        let ready =
            |name: &str, at_s: u64| Some((renews(name, at_s.saturating_sub(50))? || renews(name, at_s)?, false));
        let wanted = [("w2", true, 1), ("w1", false, 4)];
        for told in [played(450, renews, |_, _| None), played(450, |_, _| None, ready), played(450, renews, ready)] {
            assert_eq!((told.total, told.lost, rows(&told)), (Some(5), 1, wanted.to_vec()));
        }
        assert_eq!(played(60, |_, _| None, |_, _| None).total, None);
    }

    #[test]
    fn an_outage_of_the_control_plane_loses_no_worker() {
        // The kubelets come back one after the other.
        let back = |name: &str, at_s| !(100..if name < "w3" { 300 } else { 330 }).contains(&at_s);
        let unread = |name: &str, at_s| Some(back(name, at_s)).filter(|_| !(100..300).contains(&at_s));
        for until_s in [200, 310, 320, 400] {
            assert_eq!(rows(&played(until_s, |name, at_s| Some(back(name, at_s)), |_, _| None)), []);
            assert_eq!(rows(&played(until_s, unread, |_, _| None)), []);
        }
    }

    #[test]
    fn a_worker_that_joins_is_cordoned_or_was_deleted_is_not_lost_and_one_that_is_not_ready_at_first_sight_is() {
        let ready = |name: &str, at_s| match name {
            "w1" => (at_s >= 50).then_some((at_s >= 150, false)),
            "w2" => Some((!(100..200).contains(&at_s), (50..250).contains(&at_s))),
            "w3" => (at_s < 80).then_some((at_s < 40, false)),
            _ => Some((name != "w4", false)),
        };
        for until_s in [120, 300] {
            let told = played(until_s, |_, _| None, ready);
            assert_eq!((told.total, rows(&told)), (Some(4), vec![("w4", true, 0)]));
        }
    }

    #[test]
    fn either_source_shows_a_control_plane_node_that_is_not_ready_even_if_it_is_cordoned() {
        let is_ready = |workers: WorkerPool| workers.control_plane_ready.get("cp1").copied();
        assert_eq!(is_ready(played(200, |name, at_s| Some(name != "cp1" || at_s < 100), |_, _| None)), Some(false));
        assert_eq!(is_ready(played(0, |_, _| None, |name, _| Some((name != "cp1", true)))), Some(false));
        assert_eq!(is_ready(played(200, |_, _| Some(true), |_, _| Some((true, false)))), Some(true));
        assert_eq!(is_ready(played(200, |_, _| None, |_, _| None)), None);
    }

    #[test]
    fn changes_are_forgotten_after_an_hour() {
        let ready = |name: &str, at_s| Some((name != "w1" || at_s != 10, false));
        assert_eq!(rows(&played(3_600, |_, _| None, ready)), [("w1", false, 2)]);
        assert_eq!(rows(&played(3_620, |_, _| None, ready)), []);
    }
}
