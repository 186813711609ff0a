//! What needs more than one sample: rates and quantiles between two samples of one process, and how often something
//! happened.
//!
//! A window reaches from the newest sample back to the oldest one of the same process within [`WINDOW`]. If a counter
//! fell or the start time differs, it is another process, and the window starts again. Bounded: [`SAMPLES_MAX`] samples
//! for each node and kind, [`EVENTS_MAX`] events of each sort. Left out: what a figure means (`diagnosis`).

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::observation::{
    APISERVER, CONTROLLER_MANAGER, Container, CpuTimes, EtcdMetrics, EtcdStatus, Facts, Failure, Histogram, NodeName,
    Observation, Path, ProbeKind, SCHEDULER, Seen, TalosMachine, Target, Vip, VirtualMachine, VmState,
};
use crate::quantile::quantile;
use crate::time::Tick;

/// How far a window reaches back: long enough for a few hundred syncs of an idle etcd, short enough to show a recovery
/// soon.
pub const WINDOW: Duration = Duration::from_secs(60);

/// CPU steal is measured over this time. At 30 % steal or more, a limit of 20 % is exceeded within 20 s.
pub(crate) const STEAL_OVER: Duration = Duration::from_secs(30);

/// Changes of the leader are counted over this time: the window of etcd's own alert.
pub(crate) const ELECTIONS_OVER: Duration = Duration::from_secs(15 * 60);

/// A clock that moves by this much at once has jumped.
pub(crate) const CLOCK_JUMP: Duration = Duration::from_millis(900);
/// The number of samples kept for one node and kind. A window holds 7 of them at the default interval.
const SAMPLES_MAX: usize = 32;

/// The number of events kept of one sort: far more than any rule counts.
const EVENTS_MAX: usize = 64;

/// The static pods whose starts are counted.
const COUNTED: [&str; 3] = [APISERVER, CONTROLLER_MANAGER, SCHEDULER];

/// What is kept for one cluster in addition to the newest observation of each kind.
#[derive(Clone, Debug, Default)]
pub struct Windows {
    etcd: BTreeMap<NodeName, Samples<EtcdMetrics>>,
    machines: BTreeMap<NodeName, Samples<TalosMachine>>,
    elections: Elections,
    boots: BTreeMap<NodeName, VecDeque<Tick>>,
    /// When each machine's clock last jumped against defib's.
    clock_jumps: BTreeMap<NodeName, Tick>,
    starts: BTreeMap<NodeName, [Starts; COUNTED.len()]>,
    holders: VecDeque<(Tick, String)>,
    certificates: BTreeMap<NodeName, String>,
    ready_since: BTreeMap<NodeName, Tick>,
    /// Whether each API server was ready at its last probe, and when that last changed.
    readiness: BTreeMap<NodeName, (bool, Option<Tick>)>,
    /// When the VIP last led to a closed port, or to an API server that was not ready.
    pub(crate) vip_misled: Option<Tick>,
    /// When the probe of the VIP last failed.
    pub(crate) vip_failed: Option<Tick>,
    /// When the hypervisor last reported that a running VM used its processors.
    worked: BTreeMap<NodeName, Tick>,
}

/// Samples of one process, the oldest first.
#[derive(Clone, Debug)]
struct Samples<T>(VecDeque<(Tick, T)>);

impl<T> Default for Samples<T> {
    fn default() -> Samples<T> {
        Samples(VecDeque::new())
    }
}

impl<T: Clone> Samples<T> {
    /// Adds the next sample. Returns false if it is from another process; then the earlier samples are dropped.
    fn push(&mut self, at: Tick, sample: &T, same_process: impl Fn(&T, &T) -> bool) -> bool {
        let same = self.0.back().is_none_or(|(_, before)| same_process(before, sample));
        if !same {
            self.0.clear();
        }
        while self.0.len() >= SAMPLES_MAX || self.0.front().is_some_and(|(first, _)| at.since(*first) > WINDOW) {
            self.0.pop_front();
        }
        self.0.push_back((at, sample.clone()));
        same
    }

    /// The newest sample, the oldest sample within this time before it, and the time between them.
    fn ends(&self, within: Duration) -> Option<(&T, &T, Duration)> {
        let (to, last) = self.0.back()?;
        let (from, first) = self.0.iter().find(|(at, _)| to.since(*at) <= within)?;
        (from < to).then(|| (first, last, to.since(*from)))
    }
}

/// Elections, by the rise of the raft term.
#[derive(Clone, Debug, Default)]
struct Elections {
    cluster_id: u64,
    term: u64,
    /// When the term rose, and by how much.
    rises: VecDeque<(Tick, u64)>,
}

impl Elections {
    fn see(&mut self, at: Tick, status: &EtcdStatus) {
        // If it is asked through Talos, a member does not report the ID of its cluster.
        let other = status.cluster_id != 0 && self.cluster_id != 0 && status.cluster_id != self.cluster_id;
        if other || self.term == 0 {
            *self = Elections { cluster_id: status.cluster_id, term: status.term, rises: VecDeque::new() };
        } else if status.term > self.term {
            remember(&mut self.rises, (at, status.term - self.term));
            self.term = status.term;
        }
    }
}

/// The starts of one static pod of a node. Each start creates a container with a new ID.
#[derive(Clone, Debug, Default)]
struct Starts {
    /// The container that ran last.
    container: String,
    times: VecDeque<Tick>,
}

impl Starts {
    fn see(&mut self, at: Tick, name: &str, containers: &[Container]) {
        let running = containers.iter().find(|container| container.name == name && container.running);
        let Some(running) = running.filter(|running| running.id != self.container) else { return };
        // The start time of the first container that defib sees is unknown.
        if !self.container.is_empty() {
            remember(&mut self.times, at);
        }
        self.container.clone_from(&running.id);
    }
}

/// The metrics of one member over its window.
#[derive(Clone, Copy, Debug)]
pub struct EtcdWindow<'a> {
    earlier: &'a EtcdMetrics,
    later: &'a EtcdMetrics,
    /// The time from the first scrape to the last.
    pub length: Duration,
}

impl EtcdWindow<'_> {
    /// The quantile of the syncs of its log to the disk; `None`: there were none.
    #[must_use]
    pub fn fsync(&self, q: f64) -> Option<Duration> {
        between(q, &self.earlier.fsync, &self.later.fsync)
    }

    /// The quantile of the commits of its database; `None`: there were none.
    #[must_use]
    pub fn commit(&self, q: f64) -> Option<Duration> {
        between(q, &self.earlier.commit, &self.later.commit)
    }

    /// The quantile of the round trips to its peers; `None`: there were none.
    #[must_use]
    pub fn peer_round_trip(&self, q: f64) -> Option<Duration> {
        between(q, &self.earlier.peer_round_trip, &self.later.peer_round_trip)
    }

    /// The number of heartbeats that it sent late as the leader; `None`: not reported.
    #[must_use]
    pub fn heartbeats_late(&self) -> Option<f64> {
        Some(self.later.heartbeat_send_failures? - self.earlier.heartbeat_send_failures?)
    }

    /// The number of failed messages to its peers; `None`: not reported.
    #[must_use]
    pub fn peer_failures(&self) -> Option<f64> {
        Some(self.later.peer_sent_failures? - self.earlier.peer_sent_failures?)
    }

    /// Bytes that it received from another member while it was the leader, because each follower answers every
    /// heartbeat. `None`: it was not the leader, or this is not reported. Followers send each other almost nothing.
    #[must_use]
    pub fn received_from(&self, member: u64) -> Option<f64> {
        let of = |metrics: &EtcdMetrics| {
            let own = metrics.received_bytes.iter().find(|(sender, _)| *sender == member);
            own.map_or(0.0, |(_, bytes)| *bytes)
        };
        let led = [self.earlier, self.later].into_iter().all(|metrics| metrics.is_leader == Some(true));
        (led && !self.later.received_bytes.is_empty()).then(|| of(self.later) - of(self.earlier))
    }
}

impl Windows {
    /// Folds one observation in. The caller keeps the observations in order.
    pub fn fold(&mut self, observation: &Observation) {
        let (at, is_balanced) = (observation.at, matches!(observation.path, Path::LoadBalancer(_)));
        self.see_endpoint(observation, is_balanced);
        self.see_readiness(observation);
        let facts = match &observation.seen {
            Seen::Healthy(facts) => facts,
            _ => {
                self.gone(observation);
                return;
            }
        };
        match (&observation.target, facts) {
            (Target::Node(_, node), Facts::EtcdMetrics(metrics)) => {
                self.etcd.entry(node.clone()).or_default().push(at, metrics, same_member);
            }
            (Target::Node(_, node), Facts::TalosMachine(machine)) => {
                let samples = self.machines.entry(node.clone()).or_default();
                let before = samples.0.back().and_then(|(_, before)| before.clock_offset_ms);
                let moved = before.zip(machine.clock_offset_ms).map_or(0, |(before, now)| before.abs_diff(now));
                if Duration::from_millis(moved) >= CLOCK_JUMP {
                    self.clock_jumps.insert(node.clone(), at);
                }
                // A counter can also fall without a boot. Then the kernel names the same start as before.
                let started = |one: &TalosMachine| Some(one.boot_time_s).filter(|at| *at > 0);
                let same_kernel = samples.0.back().and_then(|(_, one)| started(one)) == Some(machine.boot_time_s);
                if !samples.push(at, machine, |a, b| b.cpu.total_s() >= a.cpu.total_s()) && !same_kernel {
                    remember(self.boots.entry(node.clone()).or_default(), at);
                }
            }
            (Target::Node(_, node), Facts::HypervisorVm(vm)) => self.see_vm(node, vm, at),
            (Target::Node(_, node), Facts::TalosContainers(containers)) => {
                let starts = match self.starts.get_mut(node) {
                    Some(starts) => starts,
                    None => self.starts.entry(node.clone()).or_default(),
                };
                starts.iter_mut().zip(COUNTED).for_each(|(starts, name)| starts.see(at, name, containers));
            }
            (Target::Node(..), Facts::EtcdStatus(status)) if !status.learner => self.elections.see(at, status),
            (Target::Node(_, node), Facts::Apiserver(apiserver)) => {
                let known = self.certificates.get(node);
                if !apiserver.certificate_sha256.is_empty() && known != Some(&apiserver.certificate_sha256) {
                    self.certificates.insert(node.clone(), apiserver.certificate_sha256.clone());
                }
                match (apiserver.ready, self.ready_since.contains_key(node)) {
                    (true, false) => drop(self.ready_since.insert(node.clone(), at)),
                    (false, true) => drop(self.ready_since.remove(node)),
                    _ => {}
                }
            }
            (Target::Vip(_), Facts::Vip(vip)) if !is_balanced && !vip.certificate_sha256.is_empty() => {
                let same = self.holders.back().is_some_and(|(_, shown)| *shown == vip.certificate_sha256);
                if !same {
                    remember(&mut self.holders, (at, vip.certificate_sha256.clone()));
                }
            }
            _ => {}
        }
    }

    fn see_endpoint(&mut self, observation: &Observation, is_balanced: bool) {
        let at = observation.at;
        if is_balanced {
            // The certificate shows which backend answered, not which node holds the address.
            self.holders.clear();
        }
        if let (
            Target::Vip(_),
            Seen::Unhealthy(Failure::Refused) | Seen::Healthy(Facts::Vip(Vip { ready: false, .. })),
        ) = (&observation.target, &observation.seen)
        {
            self.vip_misled = Some(at);
        }
        if let (Target::Vip(_), Seen::Unhealthy(_)) = (&observation.target, &observation.seen) {
            self.vip_failed = Some(at);
        }
    }

    fn see_readiness(&mut self, observation: &Observation) {
        let (Target::Node(_, node), ProbeKind::Apiserver) = (&observation.target, observation.kind) else { return };
        let is_ready = match &observation.seen {
            Seen::Healthy(facts) => matches!(facts, Facts::Apiserver(apiserver) if apiserver.ready),
            Seen::Unhealthy(_) => false,
            Seen::Unknown(_) => return,
        };
        match self.readiness.get_mut(node) {
            Some((was_ready, _)) if *was_ready == is_ready => {}
            Some(known) => *known = (is_ready, Some(observation.at)),
            None => drop(self.readiness.insert(node.clone(), (is_ready, None))),
        }
    }

    /// When a node's API server last became ready, or stopped being ready; `None`: not since defib started.
    pub(crate) fn readiness_changed(&self, node: &NodeName) -> Option<Tick> {
        self.readiness.get(node)?.1
    }

    /// Notes when a running VM last worked. A VM that does not run is not expected to work.
    fn see_vm(&mut self, node: &NodeName, vm: &VirtualMachine, at: Tick) {
        if vm.state != VmState::Running {
            self.worked.remove(node);
        } else if vm.cpu().is_some_and(|cpu| cpu >= VirtualMachine::FLAT_BELOW_PERCENT) {
            match self.worked.get_mut(node) {
                Some(worked) => *worked = at,
                None => drop(self.worked.insert(node.clone(), at)),
            }
        }
    }

    /// When a node's running VM was last reported to use its processors; `None`: never.
    #[must_use]
    pub fn vm_worked(&self, node: &NodeName) -> Option<Tick> {
        self.worked.get(node).copied()
    }

    fn gone(&mut self, observation: &Observation) {
        if let (Target::Node(_, node), ProbeKind::Apiserver) = (&observation.target, observation.kind) {
            self.ready_since.remove(node);
        }
    }

    /// The metrics of a node's member over its window; `None` before its second scrape.
    #[must_use]
    pub fn etcd(&self, node: &NodeName) -> Option<EtcdWindow<'_>> {
        let (earlier, later, length) = self.etcd.get(node)?.ends(WINDOW)?;
        Some(EtcdWindow { earlier, later, length })
    }

    /// Whether a node's member received anything from another between its last two scrapes, both made since `from`.
    pub(crate) fn hears(&self, node: &NodeName, member: u64, from: Tick) -> bool {
        let scrapes = self.etcd.get(node).into_iter().flat_map(|samples| samples.0.iter().rev());
        let mut bytes = scrapes.take_while(|(at, _)| *at >= from).map(|(_, metrics)| {
            metrics.received_bytes.iter().find(|(sender, _)| *sender == member).map_or(0.0, |(_, bytes)| *bytes)
        });
        bytes.next().zip(bytes.next()).is_some_and(|(later, earlier)| later > earlier)
    }

    /// The share of a machine's processor time, in percent, that its hypervisor gave to others lately. `None` before
    /// its second sample, or if no time passed.
    #[must_use]
    pub fn steal_percent(&self, node: &NodeName) -> Option<f64> {
        let (earlier, later, _) = self.machines.get(node)?.ends(STEAL_OVER)?;
        percent(earlier, later, |cpu| cpu.steal_s)
    }

    /// The same for the time in which it was idle and waited for a disk.
    pub(crate) fn iowait_percent(&self, node: &NodeName) -> Option<f64> {
        let (earlier, later, _) = self.machines.get(node)?.ends(STEAL_OVER)?;
        percent(earlier, later, |cpu| cpu.iowait_s)
    }

    /// When a machine's steal began: all of it in the window, at the highest rate between two samples. An average
    /// passes its limit long after that.
    pub(crate) fn steal_began(&self, node: &NodeName) -> Option<Tick> {
        let samples = self.machines.get(node)?;
        let steal = |earlier, later| percent(earlier, later, |cpu| cpu.steal_s);
        let rates = samples.0.iter().zip(samples.0.iter().skip(1)).filter_map(|((_, one), (_, next))| steal(one, next));
        let (earlier, later, length) = samples.ends(WINDOW)?;
        let share = steal(earlier, later)? / rates.reduce(f64::max).filter(|rate| *rate > 0.0)?;
        Some(samples.0.back()?.0 - length.mul_f64(share.clamp(0.0, 1.0)))
    }

    /// When a node's clock last jumped against defib's.
    pub(crate) fn clock_jumped(&self, node: &NodeName) -> Option<Tick> {
        self.clock_jumps.get(node).copied()
    }

    /// When a node's machine was last seen to have booted.
    pub(crate) fn last_boot(&self, node: &NodeName) -> Option<Tick> {
        self.boots.get(node)?.back().copied()
    }

    /// How often the raft term rose since `from`, as far as defib saw it. Every election raises it.
    #[must_use]
    pub fn elections_since(&self, from: Tick) -> u64 {
        self.elections.rises.iter().filter(|(at, _)| *at >= from).map(|(_, by)| by).sum()
    }

    /// How often a node's machine booted since `from`, as far as defib saw it.
    #[must_use]
    pub fn boots_since(&self, node: &NodeName, from: Tick) -> usize {
        self.boots.get(node).map_or(0, |boots| boots.iter().filter(|at| **at >= from).count())
    }

    /// When a static pod of a node started since `from`, as far as defib saw it, the earliest first. Only API servers,
    /// controller managers and schedulers are counted.
    pub fn starts_since(&self, node: &NodeName, name: &str, from: Tick) -> impl DoubleEndedIterator<Item = Tick> {
        let place = COUNTED.iter().position(|counted| *counted == name);
        let starts = place.and_then(|place| self.starts.get(node)?.get(place));
        starts.into_iter().flat_map(|starts| &starts.times).copied().filter(move |at| *at >= from)
    }

    /// The node whose certificate the VIP showed last on a new connection. `None` if several API servers share a
    /// certificate.
    #[must_use]
    pub fn holder(&self) -> Option<&NodeName> {
        self.owner(&self.holders.back()?.1)
    }

    /// Whether the certificate that the VIP showed last belongs to none of these nodes' API servers, although the
    /// certificate of each is known.
    #[must_use]
    pub fn holder_is_unknown(&self, nodes: &[NodeName]) -> bool {
        let shown = self.holders.back().map(|(_, shown)| shown);
        let own: Option<Vec<&String>> = nodes.iter().map(|node| self.certificates.get(node)).collect();
        shown.zip(own).is_some_and(|(shown, own)| !own.contains(&shown))
    }

    /// The nodes that held the VIP since `from`, one entry for each change, as far as the certificates show it. The
    /// first is the holder at `from`.
    pub fn holders_since(&self, from: Tick) -> impl Iterator<Item = &NodeName> {
        let before = self.holders.iter().take_while(|(at, _)| *at < from).count();
        self.holders.iter().skip(before.saturating_sub(1)).filter_map(|(_, shown)| self.owner(shown))
    }

    /// When the VIP moved from one node to another since `from`, in order, as far as the certificates show it.
    pub fn moves_since(&self, from: Tick) -> impl Iterator<Item = Tick> {
        let mut holder = None;
        let told = self.holders.iter().filter_map(|(at, shown)| Some((*at, self.owner(shown)?)));
        let moved = move |(at, owner)| (holder.replace(owner).is_some_and(|before| before != owner)).then_some(at);
        told.filter_map(moved).filter(move |at| *at >= from)
    }

    fn owner(&self, shown: &str) -> Option<&NodeName> {
        let mut owners = self.certificates.iter().filter(|(_, own)| *own == shown).map(|(node, _)| node);
        let first = owners.next()?;
        owners.next().is_none().then_some(first)
    }

    /// Since when a node's API server has been ready without interruption, as far as defib saw it.
    #[must_use]
    pub fn ready_since(&self, node: &NodeName) -> Option<Tick> {
        self.ready_since.get(node).copied()
    }
}

/// The share of one sort in the processor time between two samples; `None`: no time passed.
fn percent(earlier: &TalosMachine, later: &TalosMachine, sort: fn(&CpuTimes) -> f64) -> Option<f64> {
    let total = later.cpu.total_s() - earlier.cpu.total_s();
    // On some hypervisors, steal may go back by a tick.
    let part = (sort(&later.cpu) - sort(&earlier.cpu)).max(0.0);
    (total > 0.0).then(|| (100.0 * part / total).min(100.0))
}

fn between(q: f64, earlier: &Histogram, later: &Histogram) -> Option<Duration> {
    Duration::try_from_secs_f64(quantile(q, earlier, later)?).ok()
}

/// Whether both scrapes are from one process: no counter fell, and the start time is the same. A missing value counts
/// as equal.
fn same_member(earlier: &EtcdMetrics, later: &EtcdMetrics) -> bool {
    let grown = |count: fn(&EtcdMetrics) -> Option<f64>| {
        count(earlier).zip(count(later)).is_none_or(|(before, after)| after >= before)
    };
    let started = earlier.process_start_s.zip(later.process_start_s).is_none_or(|(a, b)| (a - b).abs() < 0.5);
    started
        && later.fsync.count >= earlier.fsync.count
        && later.commit.count >= earlier.commit.count
        && grown(|metrics| metrics.leader_changes)
        && grown(|metrics| metrics.heartbeat_send_failures)
        && grown(|metrics| metrics.peer_sent_failures)
}

fn remember<T>(events: &mut VecDeque<T>, event: T) {
    if events.len() >= EVENTS_MAX {
        events.pop_front();
    }
    events.push_back(event);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observation::{CpuTimes, Path, ProbeKind};

    fn see(windows: &mut Windows, at_s: u64, kind: ProbeKind, facts: Facts) {
        let target = Target::Node("prod".to_owned(), "cp1".to_owned());
        let (sent, at) = (Tick(at_s * 1_000), Tick(at_s * 1_000));
        windows.fold(&Observation { target, path: Path::Direct, kind, sent, at, seen: Seen::Healthy(facts) });
    }

    fn scrape(windows: &mut Windows, at_s: u64, count: f64, start_s: f64) {
        let fsync = Histogram { buckets: vec![(0.001, 0.0), (0.002, count), (f64::INFINITY, count)], sum: 0.0, count };
        let metrics = EtcdMetrics { fsync, process_start_s: Some(start_s), ..EtcdMetrics::default() };
        see(windows, at_s, ProbeKind::EtcdMetrics, Facts::EtcdMetrics(metrics.into()));
    }

    fn sample(windows: &mut Windows, at_s: u64, idle_s: f64, steal_s: f64) {
        let cpu = CpuTimes { idle_s, steal_s, ..CpuTimes::default() };
        let machine = TalosMachine { cpu, ..TalosMachine::default() };
        see(windows, at_s, ProbeKind::TalosMachine, Facts::TalosMachine(machine.into()));
    }

    #[test]
    fn one_scrape_is_no_window_and_a_minute_is_the_longest() {
        let (mut windows, node) = (Windows::default(), "cp1".to_owned());
        scrape(&mut windows, 0, 10.0, 1.0);
        assert!(windows.etcd(&node).is_none());
        for at_s in 1..=30 {
            scrape(&mut windows, at_s * 10, 10.0 + f64::from(u32::try_from(at_s).unwrap()), 1.0);
            assert!(windows.etcd(&node).is_some_and(|window| window.length <= WINDOW));
        }
        let window = windows.etcd(&node).unwrap();
        assert_eq!((window.length, window.fsync(0.5)), (WINDOW, Some(Duration::from_micros(1_500))));
    }

    #[test]
    fn only_a_member_that_leads_all_the_time_knows_whom_it_does_not_hear() {
        let received = |led: [bool; 2], bytes: [&[(u64, f64)]; 2], from: u64| {
            let (mut windows, node) = (Windows::default(), "cp1".to_owned());
            for (at_s, (leads, bytes)) in [0, 10].into_iter().zip(led.into_iter().zip(bytes)) {
                let (is_leader, received_bytes) = (Some(leads), bytes.to_vec());
                let metrics = EtcdMetrics { is_leader, received_bytes, ..EtcdMetrics::default() };
                see(&mut windows, at_s, ProbeKind::EtcdMetrics, Facts::EtcdMetrics(metrics.into()));
            }
            windows.etcd(&node).unwrap().received_from(from)
        };
        let bytes: [&[(u64, f64)]; 2] = [&[(2, 500.0), (3, 400.0)], &[(2, 900.0), (3, 400.0)]];
        assert_eq!([2, 3, 4].map(|from| received([true; 2], bytes, from)), [Some(400.0), Some(0.0), Some(0.0)]);
        assert_eq!(received([false, true], bytes, 3), None);
        assert_eq!(received([true; 2], [&[], &[]], 3), None, "it does not say");
    }

    #[test]
    fn another_process_starts_again_by_its_count_or_by_its_start() {
        let node = "cp1".to_owned();
        for (count, start_s) in [(5.0, 1.0), (30.0, 9.0)] {
            let mut windows = Windows::default();
            scrape(&mut windows, 0, 10.0, 1.0);
            scrape(&mut windows, 10, 20.0, 1.0);
            scrape(&mut windows, 20, count, start_s);
            assert!(windows.etcd(&node).is_none(), "{count} {start_s}");
            scrape(&mut windows, 30, count + 1.0, start_s);
            assert!(windows.etcd(&node).is_some_and(|window| window.length == Duration::from_secs(10)));
        }
    }

    #[test]
    fn a_counter_that_falls_is_no_boot_while_the_kernel_names_the_same_start() {
        let (mut windows, node) = (Windows::default(), "cp1".to_owned());
        for (at_s, steal_s, boot_time_s, boots) in [(0, 90.0, 500, 0), (10, 50.0, 500, 0), (20, 1.0, 900, 1)] {
            let cpu = CpuTimes { steal_s, ..CpuTimes::default() };
            let machine = TalosMachine { cpu, boot_time_s, ..TalosMachine::default() };
            see(&mut windows, at_s, ProbeKind::TalosMachine, Facts::TalosMachine(machine.into()));
            assert_eq!((windows.steal_percent(&node), windows.boots_since(&node, Tick(0))), (None, boots));
        }
    }

    #[test]
    fn steal_is_a_share_of_the_time_that_passed_and_a_start_is_counted() {
        let (mut windows, node) = (Windows::default(), "cp1".to_owned());
        sample(&mut windows, 0, 100.0, 50.0);
        assert_eq!(windows.steal_percent(&node), None);
        sample(&mut windows, 10, 106.0, 54.0);
        assert_eq!(windows.steal_percent(&node), Some(40.0));
        sample(&mut windows, 20, 1.0, 0.0);
        assert_eq!((windows.steal_percent(&node), windows.boots_since(&node, Tick(0))), (None, 1));
    }

    #[test]
    fn steal_is_counted_over_half_a_minute() {
        let (mut windows, node) = (Windows::default(), "cp1".to_owned());
        for at_s in 0..=12_u32 {
            let steal_s = f64::from(at_s.saturating_sub(6)) * 5.0;
            sample(&mut windows, u64::from(at_s) * 5, f64::from(at_s) * 5.0 - steal_s, steal_s);
        }
        assert_eq!(windows.steal_percent(&node), Some(100.0), "what was before the last 30 s is over");
    }

    #[test]
    fn memory_is_bounded_whatever_comes() {
        let (mut windows, node) = (Windows::default(), "cp1".to_owned());
        for at_ms in 0..1_000 {
            scrape(&mut windows, 0, f64::from(at_ms), 1.0);
            sample(&mut windows, 0, f64::from(1_000 - at_ms), 0.0);
            let (name, id) = (APISERVER.to_owned(), at_ms.to_string());
            let container = Container { name, id, running: true, ..Container::default() };
            see(&mut windows, 0, ProbeKind::TalosContainers, Facts::TalosContainers(vec![container]));
        }
        assert!(windows.etcd.values().all(|samples| samples.0.len() <= SAMPLES_MAX));
        assert!(windows.boots_since(&node, Tick(0)) <= EVENTS_MAX);
        assert_eq!(windows.starts_since(&node, APISERVER, Tick(0)).count(), EVENTS_MAX);
    }
}
