//! Sliding windows for values that need more than one sample: rates and quantiles between two samples of one process,
//! and event counts.
//!
//! A window spans from the newest sample back to the oldest sample of the same process within [`SAMPLE_WINDOW`]. A
//! decreased counter or a different start time indicates a new process and resets the window. Memory is bounded:
//! [`MAX_SAMPLES`] samples per node and kind, [`MAX_EVENTS`] events per type. The values are interpreted in
//! `diagnosis`.

use std::collections::VecDeque;
use std::time::Duration;

use crate::observation::{
    APISERVER_POD_NAME, CONTROLLER_MANAGER_POD_NAME, CertificateFile, CpuTimes, EtcdMetrics, EtcdStatus,
    HistogramSample, MachineMetrics, NodeName, Observation, ProbeAccessRoute, ProbeData, ProbeKind, ProbeOutcome,
    ProbeTarget, SCHEDULER_POD_NAME, VirtualMachine, VmState,
};
use crate::state::endpoint_history::EndpointHistory;
use crate::state::node_map::NodeMap;
use crate::state::pod_restarts::PodRestarts;
use crate::state::quantile::histogram_quantile;
use crate::time::episodes::Episodes;
use crate::time::{MonotonicTime, SignedMonotonicTime};

/// How far a window reaches back: long enough for a few hundred syncs of an idle etcd, short enough to show a recovery
/// soon.
pub const SAMPLE_WINDOW: Duration = Duration::from_secs(60);

/// CPU steal is measured over this time. At 30 % steal or more, a limit of 20 % is exceeded within 20 s.
pub(crate) const CPU_STEAL_WINDOW: Duration = Duration::from_secs(30);

/// Changes of the leader are counted over this time: the window of etcd's own alert.
pub(crate) const ETCD_ELECTION_WINDOW: Duration = Duration::from_secs(15 * 60);

/// A clock that moves by this much at once has jumped.
pub(crate) const CLOCK_JUMP_THRESHOLD: Duration = Duration::from_millis(900);
/// The number of samples kept for one node and kind. A window holds 7 of them at the default interval.
const MAX_SAMPLES: usize = 32;

/// The number of events kept per type: far more than any rule counts.
const MAX_EVENTS: usize = 64;

/// The static pods whose starts are counted.
const TRACKED_PODS: [&str; 4] = [APISERVER_POD_NAME, CONTROLLER_MANAGER_POD_NAME, SCHEDULER_POD_NAME, "kube-vip"];

/// One cluster's sample and event history, kept in addition to the latest observation of each kind.
#[derive(Clone, Debug, Default)]
pub struct ProbeHistory {
    etcd: NodeMap<ProcessSamples<EtcdMetrics>>,
    machines: NodeMap<ProcessSamples<MachineMetrics>>,
    elections: ElectionTracker,
    /// Each node's certificate files, and when defib first saw them in this state.
    certificate_files: NodeMap<(Vec<CertificateFile>, MonotonicTime)>,
    boots: NodeMap<VecDeque<MonotonicTime>>,
    /// When each machine's clock last jumped against defib's.
    clock_jumps: NodeMap<MonotonicTime>,
    pod_starts: NodeMap<[PodRestarts; TRACKED_PODS.len()]>,
    vip_certificates: VecDeque<(MonotonicTime, String)>,
    /// The last holder that an earlier process knew. The VIP may have moved since, so this can only block a repair.
    pub(super) restored_vip_holder: Option<NodeName>,
    pub(super) restored_vip_moves: Vec<SignedMonotonicTime>,
    apiserver_certificate_fingerprints: NodeMap<String>,
    apiserver_ready_since: NodeMap<MonotonicTime>,
    /// Whether each API server was ready at its last probe, and when that last changed.
    readiness: NodeMap<(bool, Option<MonotonicTime>)>,
    pub(crate) control_plane_endpoint: EndpointHistory,
    /// When the hypervisor last reported CPU usage for a running VM.
    vm_active_at: NodeMap<MonotonicTime>,
    /// When each node's fence agent last reported that the power is off.
    pub(crate) powered_off_at: NodeMap<SignedMonotonicTime>,
}

/// Samples of one process, the oldest first.
#[derive(Clone, Debug)]
struct ProcessSamples<T>(VecDeque<(MonotonicTime, T)>);

impl<T> Default for ProcessSamples<T> {
    fn default() -> ProcessSamples<T> {
        ProcessSamples(VecDeque::new())
    }
}

impl<T: Clone> ProcessSamples<T> {
    /// Adds the next sample. Returns false if it is from another process; then the earlier samples are dropped.
    fn push(&mut self, at: MonotonicTime, sample: &T, same_process: impl Fn(&T, &T) -> bool) -> bool {
        let same = self.0.back().is_none_or(|(_, previous)| same_process(previous, sample));
        if !same {
            self.0.clear();
        }
        while self.0.len() >= MAX_SAMPLES
            || self.0.front().is_some_and(|(first, _)| at.duration_since(*first) > SAMPLE_WINDOW)
        {
            self.0.pop_front();
        }
        self.0.push_back((at, sample.clone()));
        same
    }

    /// Returns the oldest sample no more than `within` before the newest, the newest, and the time between them.
    fn oldest_and_newest_within(&self, within: Duration) -> Option<(&T, &T, Duration)> {
        let (to, last) = self.0.back()?;
        let (from, first) = self.0.iter().find(|(at, _)| to.duration_since(*at) <= within)?;
        if from < to { Some((first, last, to.duration_since(*from))) } else { None }
    }
}

/// Counts elections by the increase of the raft term.
#[derive(Clone, Debug, Default)]
struct ElectionTracker {
    cluster_id: u64,
    term: u64,
    /// When the term increased, and by how much.
    term_increases: VecDeque<(MonotonicTime, u64)>,
}

impl ElectionTracker {
    fn observe(&mut self, at: MonotonicTime, status: &EtcdStatus) {
        // A member that is queried through Talos does not report its cluster ID.
        let cluster_changed = status.cluster_id != 0 && self.cluster_id != 0 && status.cluster_id != self.cluster_id;
        if cluster_changed || self.term == 0 {
            *self = ElectionTracker {
                cluster_id: status.cluster_id,
                term: status.raft_term,
                term_increases: VecDeque::new(),
            };
        } else if status.raft_term > self.term {
            push_bounded(&mut self.term_increases, (at, status.raft_term - self.term));
            self.term = status.raft_term;
        }
    }
}

/// The metrics of one member over its window.
#[derive(Clone, Copy, Debug)]
pub struct EtcdMetricsWindow<'a> {
    earlier: &'a EtcdMetrics,
    later: &'a EtcdMetrics,
    /// The time from the first scrape to the last.
    pub duration: Duration,
}

impl EtcdMetricsWindow<'_> {
    /// The quantile of the WAL fsync latency; `None` if there were no syncs.
    pub fn wal_fsync_quantile(&self, q: f64) -> Option<Duration> {
        latency_quantile(q, &self.earlier.wal_fsync_duration, &self.later.wal_fsync_duration)
    }

    /// The quantile of the backend commit latency; `None` if there were no commits.
    pub fn backend_commit_quantile(&self, q: f64) -> Option<Duration> {
        latency_quantile(q, &self.earlier.backend_commit_duration, &self.later.backend_commit_duration)
    }

    /// The quantile of the peer round-trip time; `None` if there were no round trips.
    pub fn peer_round_trip_quantile(&self, q: f64) -> Option<Duration> {
        latency_quantile(q, &self.earlier.peer_round_trip_time, &self.later.peer_round_trip_time)
    }

    /// The number of heartbeats that the member sent late as the leader; `None` if not reported.
    pub fn late_heartbeat_count(&self) -> Option<f64> {
        Some(self.later.heartbeat_send_failures? - self.earlier.heartbeat_send_failures?)
    }

    /// The number of failed messages to peers; `None` if not reported.
    pub fn peer_send_failure_count(&self) -> Option<f64> {
        Some(self.later.peer_sent_failures? - self.earlier.peer_sent_failures?)
    }

    /// Returns the bytes received from `member` while this member was the leader. Every follower responds to each
    /// heartbeat, but followers send each other almost nothing. `None` if this member was not the leader, or the metric
    /// is not reported.
    pub fn bytes_received_as_leader(&self, member: u64) -> Option<f64> {
        let was_leader = self.earlier.is_leader == Some(true) && self.later.is_leader == Some(true);
        if !was_leader || self.later.received_bytes_by_peer.is_empty() {
            return None;
        }
        Some(bytes_received_from(self.later, member) - bytes_received_from(self.earlier, member))
    }
}

impl ProbeHistory {
    /// Records one observation. The caller must pass observations in order.
    pub fn observe(&mut self, observation: &Observation) {
        let at = observation.finished_at;
        let is_via_load_balancer = matches!(observation.access_route, ProbeAccessRoute::LoadBalancer(_));
        if is_via_load_balancer {
            // The certificate shows which backend answered, not which node holds the address.
            self.vip_certificates.clear();
            self.restored_vip_holder = None;
        }
        self.control_plane_endpoint.observe(observation);
        self.observe_readiness(observation);
        let ProbeOutcome::Succeeded(probe_data) = &observation.outcome else {
            self.observe_failure(observation);
            return;
        };
        match (&observation.target, probe_data) {
            (ProbeTarget::Node(_, node), ProbeData::EtcdMetrics(metrics)) => {
                self.etcd.get_or_default(node).push(at, metrics, is_same_process);
            }
            (ProbeTarget::Node(_, node), ProbeData::MachineMetrics(machine)) => self.observe_machine(node, machine, at),
            (ProbeTarget::Node(_, node), ProbeData::HypervisorVm(vm)) => self.observe_vm(node, vm, at),
            (ProbeTarget::Node(_, node), ProbeData::Power(power)) if !power.is_on => {
                self.powered_off_at.insert(node.clone(), at.into());
            }
            (ProbeTarget::Node(_, node), ProbeData::CertificateFiles(files)) => {
                self.observe_certificate_files(node, at, files);
            }
            (ProbeTarget::Node(_, node), ProbeData::NodeContainers(containers)) => {
                let starts = self.pod_starts.get_or_default(node);
                for (pod_starts, name) in starts.iter_mut().zip(TRACKED_PODS) {
                    pod_starts.observe(at, name, containers);
                }
            }
            (ProbeTarget::Node(..), ProbeData::EtcdStatus(status)) if !status.is_learner => {
                self.elections.observe(at, status)
            }
            (ProbeTarget::Node(_, node), ProbeData::Apiserver(apiserver)) => {
                let known = self.apiserver_certificate_fingerprints.get(node);
                if !apiserver.certificate_sha256.is_empty() && known != Some(&apiserver.certificate_sha256) {
                    self.apiserver_certificate_fingerprints.insert(node.clone(), apiserver.certificate_sha256.clone());
                }
                if !apiserver.is_ready {
                    self.apiserver_ready_since.remove(node);
                } else if !self.apiserver_ready_since.contains_key(node) {
                    self.apiserver_ready_since.insert(node.clone(), at);
                }
            }
            (ProbeTarget::Vip(_), ProbeData::Vip(vip))
                if !is_via_load_balancer && !vip.certificate_sha256.is_empty() =>
            {
                let same =
                    self.vip_certificates.back().is_some_and(|(_, fingerprint)| *fingerprint == vip.certificate_sha256);
                if !same {
                    push_bounded(&mut self.vip_certificates, (at, vip.certificate_sha256.clone()));
                }
            }
            _ => {}
        }
    }

    /// Adds a machine's sample, and detects clock jumps and reboots.
    fn observe_machine(&mut self, node: &NodeName, machine: &MachineMetrics, at: MonotonicTime) {
        let samples = self.machines.get_or_default(node);
        let previous = samples.0.back().map(|(_, sample)| sample);
        if let Some(before) = previous.and_then(|sample| sample.clock_offset_ms)
            && let Some(current) = machine.clock_offset_ms
            && Duration::from_millis(before.abs_diff(current)) >= CLOCK_JUMP_THRESHOLD
        {
            self.clock_jumps.insert(node.clone(), at);
        }
        // A counter can also decrease without a reboot. The kernel then reports the same boot time as before.
        let same_boot_time =
            previous.is_some_and(|sample| sample.boot_time_s > 0 && sample.boot_time_s == machine.boot_time_s);
        let counters_continue =
            samples.push(at, machine, |earlier, later| later.cpu_times.total_s() >= earlier.cpu_times.total_s());
        if !counters_continue && !same_boot_time {
            push_bounded(self.boots.get_or_default(node), at);
        }
    }

    fn observe_readiness(&mut self, observation: &Observation) {
        let (ProbeTarget::Node(_, node), ProbeKind::Apiserver) = (&observation.target, observation.kind) else {
            return;
        };
        let is_ready = match &observation.outcome {
            ProbeOutcome::Succeeded(probe_data) => {
                matches!(probe_data, ProbeData::Apiserver(apiserver) if apiserver.is_ready)
            }
            ProbeOutcome::Failed(_) => false,
            ProbeOutcome::Unknown(_) => return,
        };
        match self.readiness.get_mut(node) {
            Some((was_ready, _)) if *was_ready == is_ready => {}
            Some(known) => *known = (is_ready, Some(observation.finished_at)),
            None => {
                self.readiness.insert(node.clone(), (is_ready, None));
            }
        }
    }

    /// When a node's API server last became ready, or stopped being ready; `None`: not since defib started.
    pub(crate) fn apiserver_readiness_changed_at(&self, node: &NodeName) -> Option<MonotonicTime> {
        self.readiness.get(node)?.1
    }

    /// Records when a running VM last used CPU. A stopped VM is not expected to use any.
    fn observe_vm(&mut self, node: &NodeName, vm: &VirtualMachine, at: MonotonicTime) {
        if vm.state != VmState::Running {
            self.vm_active_at.remove(node);
        } else if vm.nonzero_cpu_percent().is_some_and(|cpu| cpu >= VirtualMachine::HUNG_BELOW_CPU_PERCENT) {
            match self.vm_active_at.get_mut(node) {
                Some(active_at) => *active_at = at,
                None => {
                    self.vm_active_at.insert(node.clone(), at);
                }
            }
        }
    }

    /// When a node's running VM was last reported to use CPU; `None` if never.
    pub fn vm_last_used_cpu_at(&self, node: &NodeName) -> Option<MonotonicTime> {
        self.vm_active_at.get(node).copied()
    }

    fn observe_failure(&mut self, observation: &Observation) {
        if let (ProbeTarget::Node(_, node), ProbeKind::Apiserver) = (&observation.target, observation.kind) {
            self.apiserver_ready_since.remove(node);
        }
    }

    /// The metrics of a node's member over its window; `None` before its second scrape.
    pub fn etcd_metrics_window(&self, node: &NodeName) -> Option<EtcdMetricsWindow<'_>> {
        let (earlier, later, duration) = self.etcd.get(node)?.oldest_and_newest_within(SAMPLE_WINDOW)?;
        Some(EtcdMetricsWindow { earlier, later, duration })
    }

    /// Whether a node's member failed to send to a peer between two scrapes, both made since `from`.
    pub(crate) fn has_peer_send_failures_since(&self, node: &NodeName, from: MonotonicTime) -> bool {
        let Some(samples) = self.etcd.get(node) else { return false };
        let mut counts =
            samples.0.iter().filter(|(at, _)| *at >= from).filter_map(|(_, metrics)| metrics.peer_sent_failures);
        counts.next().is_some_and(|first| counts.any(|later| later > first))
    }

    /// Whether a node's member received anything from `member` between its last two scrapes, both made since `from`.
    pub(crate) fn has_peer_traffic_from(&self, node: &NodeName, member: u64, from: MonotonicTime) -> bool {
        let Some(samples) = self.etcd.get(node) else { return false };
        let mut newest_first = samples.0.iter().rev().take_while(|(at, _)| *at >= from);
        let Some((_, later)) = newest_first.next() else { return false };
        let Some((_, earlier)) = newest_first.next() else { return false };
        bytes_received_from(later, member) > bytes_received_from(earlier, member)
    }

    /// Returns a machine's recent CPU steal time in percent. `None` before the second sample, or if no time passed.
    pub fn cpu_steal_percent(&self, node: &NodeName) -> Option<f64> {
        let (earlier, later, _) = self.machines.get(node)?.oldest_and_newest_within(CPU_STEAL_WINDOW)?;
        cpu_percent(earlier, later, |cpu| cpu.steal_s)
    }

    /// Returns the percentage of recent CPU time in which a machine was running code. CPU steal does not count.
    pub(crate) fn cpu_usage_percent(&self, node: &NodeName) -> Option<f64> {
        let (earlier, later, _) = self.machines.get(node)?.oldest_and_newest_within(CPU_STEAL_WINDOW)?;
        cpu_percent(earlier, later, |cpu| cpu.user_s + cpu.nice_s + cpu.system_s + cpu.irq_s + cpu.softirq_s)
    }

    /// Returns a machine's recent I/O wait time in percent.
    pub(crate) fn iowait_percent(&self, node: &NodeName) -> Option<f64> {
        let (earlier, later, _) = self.machines.get(node)?.oldest_and_newest_within(CPU_STEAL_WINDOW)?;
        cpu_percent(earlier, later, |cpu| cpu.iowait_s)
    }

    /// Estimates when CPU steal began, assuming that all steal in the window accrued at the highest rate between two
    /// samples. An average crosses its limit much later.
    pub(crate) fn cpu_steal_started_at(&self, node: &NodeName) -> Option<MonotonicTime> {
        let samples = self.machines.get(node)?;
        let steal = |earlier, later| cpu_percent(earlier, later, |cpu| cpu.steal_s);
        let pairs = samples.0.iter().zip(samples.0.iter().skip(1));
        let highest_rate = pairs.filter_map(|((_, previous), (_, next))| steal(previous, next)).reduce(f64::max)?;
        let (earlier, later, duration) = samples.oldest_and_newest_within(SAMPLE_WINDOW)?;
        if highest_rate <= 0.0 {
            return None;
        }
        let share = steal(earlier, later)? / highest_rate;
        Some(samples.0.back()?.0 - duration.mul_f64(share.clamp(0.0, 1.0)))
    }

    fn observe_certificate_files(&mut self, node: &NodeName, at: MonotonicTime, files: &[CertificateFile]) {
        if self.certificate_files.get(node).is_none_or(|(known, _)| known != files) {
            self.certificate_files.insert(node.clone(), (files.to_vec(), at));
        }
    }

    /// Since when defib has seen the same certificate files on a node.
    pub(crate) fn certificates_unchanged_since(&self, node: &NodeName) -> Option<MonotonicTime> {
        self.certificate_files.get(node).map(|(_, since)| *since)
    }

    /// When a node's clock last jumped against defib's.
    pub(crate) fn last_clock_jump_at(&self, node: &NodeName) -> Option<MonotonicTime> {
        self.clock_jumps.get(node).copied()
    }

    /// When a node's machine was last seen to have booted.
    pub(crate) fn last_boot_at(&self, node: &NodeName) -> Option<MonotonicTime> {
        self.boots.get(node)?.back().copied()
    }

    /// The observed increase of the raft term since `from`. Every election increases the term.
    pub fn election_count_since(&self, from: MonotonicTime) -> u64 {
        self.elections.term_increases.iter().filter(|(at, _)| *at >= from).map(|(_, increase)| increase).sum()
    }

    pub(crate) fn election_times_since(&self, from: MonotonicTime) -> impl Iterator<Item = MonotonicTime> {
        self.elections.term_increases.iter().map(|(at, _)| *at).filter(move |at| *at >= from)
    }

    /// The number of observed boots of a node's machine since `from`.
    pub fn boot_count_since(&self, node: &NodeName, from: MonotonicTime) -> usize {
        self.boots.get(node).map_or(0, |boots| boots.iter().filter(|at| **at >= from).count())
    }

    /// Returns the observed starts of a node's static pod since `from`, earliest first. Only API servers, controller
    /// managers, schedulers and kube-vip are tracked.
    pub fn static_pod_starts_since(
        &self,
        node: &NodeName,
        name: &str,
        from: MonotonicTime,
    ) -> impl DoubleEndedIterator<Item = MonotonicTime> {
        self.static_pod_episodes(node, name).into_iter().flat_map(Episodes::ends).filter(move |at| *at >= from)
    }

    /// Returns how long such a pod must run to have recovered from its crashes.
    pub(crate) fn static_pod_recovery_time(&self, node: &NodeName, name: &str) -> Duration {
        self.static_pod_episodes(node, name).map_or(Duration::ZERO, Episodes::recovery_time)
    }

    fn static_pod_episodes(&self, node: &NodeName, name: &str) -> Option<&Episodes> {
        let index = TRACKED_PODS.iter().position(|tracked| *tracked == name)?;
        Some(&self.pod_starts.get(node)?.get(index)?.episodes)
    }

    /// Returns the node whose certificate the VIP last presented on a new connection. `None` if several API servers
    /// share a certificate.
    pub fn last_vip_holder_by_certificate(&self) -> Option<&NodeName> {
        self.certificate_owner(&self.vip_certificates.back()?.1)
    }

    /// Like [`Self::last_vip_holder_by_certificate`], or else the last holder before defib's start.
    pub(crate) fn last_known_vip_holder(&self) -> Option<&NodeName> {
        let restored = self.restored_vip_holder.as_ref().filter(|_| self.vip_certificates.is_empty());
        restored.or_else(|| self.last_vip_holder_by_certificate())
    }

    /// Returns all moves of the VIP in order, including those before defib's start.
    pub(crate) fn known_vip_moves(&self) -> Vec<SignedMonotonicTime> {
        self.restored_vip_moves.iter().copied().chain(self.vip_moves_since(MonotonicTime(0)).map(Into::into)).collect()
    }

    /// Whether the certificate that the VIP last presented belongs to none of these nodes' API servers, although all of
    /// their certificates are known.
    pub fn is_vip_certificate_unrecognized<'a>(&self, nodes: impl IntoIterator<Item = &'a NodeName>) -> bool {
        let Some((_, presented)) = self.vip_certificates.back() else { return false };
        nodes
            .into_iter()
            .all(|node| self.apiserver_certificate_fingerprints.get(node).is_some_and(|known| known != presented))
    }

    /// The nodes that held the VIP since `from`, one entry for each change, as far as the certificates show it. The
    /// first is the holder at `from`.
    pub fn vip_holders_since(&self, from: MonotonicTime) -> impl Iterator<Item = &NodeName> {
        let before = self.vip_certificates.iter().take_while(|(at, _)| *at < from).count();
        self.vip_certificates
            .iter()
            .skip(before.saturating_sub(1))
            .filter_map(|(_, presented)| self.certificate_owner(presented))
    }

    /// When the VIP moved from one node to another since `from`, in order, as far as the certificates show it.
    pub fn vip_moves_since(&self, from: MonotonicTime) -> impl Iterator<Item = MonotonicTime> {
        let mut moves = Vec::new();
        let mut holder: Option<&NodeName> = None;
        for (at, presented) in &self.vip_certificates {
            let Some(owner) = self.certificate_owner(presented) else { continue };
            if *at >= from && holder.is_some_and(|previous| previous != owner) {
                moves.push(*at);
            }
            holder = Some(owner);
        }
        moves.into_iter()
    }

    fn certificate_owner(&self, presented: &str) -> Option<&NodeName> {
        let mut owners = self
            .apiserver_certificate_fingerprints
            .iter()
            .filter(|(_, certificate)| *certificate == presented)
            .map(|(node, _)| node);
        let first = owners.next()?;
        if owners.next().is_none() { Some(first) } else { None }
    }

    /// Since when a node's API server has been ready without interruption, as far as defib saw it.
    pub fn apiserver_ready_since(&self, node: &NodeName) -> Option<MonotonicTime> {
        self.apiserver_ready_since.get(node).copied()
    }
}

/// Returns the percentage of CPU time between two samples that `select` selects; `None` if no time passed.
fn cpu_percent(earlier: &MachineMetrics, later: &MachineMetrics, select: fn(&CpuTimes) -> f64) -> Option<f64> {
    let total = later.cpu_times.total_s() - earlier.cpu_times.total_s();
    // On some hypervisors, steal may go back by a tick.
    let part = (select(&later.cpu_times) - select(&earlier.cpu_times)).max(0.0);
    if total > 0.0 { Some((100.0 * part / total).min(100.0)) } else { None }
}

/// The bytes that a member has received from `member` since it started.
fn bytes_received_from(metrics: &EtcdMetrics, member: u64) -> f64 {
    let entry = metrics.received_bytes_by_peer.iter().find(|(sender, _)| *sender == member);
    entry.map_or(0.0, |(_, bytes)| *bytes)
}

fn latency_quantile(q: f64, earlier: &HistogramSample, later: &HistogramSample) -> Option<Duration> {
    Duration::try_from_secs_f64(histogram_quantile(q, earlier, later)?).ok()
}

/// Whether both scrapes are from one process: no counter fell, and the start time is the same. A missing value counts
/// as equal.
fn is_same_process(earlier: &EtcdMetrics, later: &EtcdMetrics) -> bool {
    let not_decreased = |count: fn(&EtcdMetrics) -> Option<f64>| match (count(earlier), count(later)) {
        (Some(before), Some(after)) => after >= before,
        _ => true,
    };
    let same_start = match (earlier.process_start_time_s, later.process_start_time_s) {
        (Some(before), Some(after)) => (before - after).abs() < 0.5,
        _ => true,
    };
    same_start
        && later.wal_fsync_duration.count >= earlier.wal_fsync_duration.count
        && later.backend_commit_duration.count >= earlier.backend_commit_duration.count
        && not_decreased(|metrics| metrics.leader_changes)
        && not_decreased(|metrics| metrics.heartbeat_send_failures)
        && not_decreased(|metrics| metrics.peer_sent_failures)
}

fn push_bounded<T>(events: &mut VecDeque<T>, event: T) {
    if events.len() >= MAX_EVENTS {
        events.pop_front();
    }
    events.push_back(event);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observation::{CpuTimes, PodContainer};
    use crate::testing::node_observation;

    fn feed(history: &mut ProbeHistory, at_s: u64, kind: ProbeKind, probe_data: ProbeData) {
        let at = MonotonicTime(at_s * 1_000);
        history.observe(&node_observation("cp1", kind, at, ProbeOutcome::Succeeded(probe_data)));
    }

    fn scrape(history: &mut ProbeHistory, at_s: u64, count: f64, start_s: f64) {
        let fsync =
            HistogramSample { buckets: vec![(0.001, 0.0), (0.002, count), (f64::INFINITY, count)], sum: 0.0, count };
        let metrics =
            EtcdMetrics { wal_fsync_duration: fsync, process_start_time_s: Some(start_s), ..EtcdMetrics::default() };
        feed(history, at_s, ProbeKind::EtcdMetrics, ProbeData::EtcdMetrics(metrics.into()));
    }

    fn sample_cpu(history: &mut ProbeHistory, at_s: u64, idle_s: f64, steal_s: f64) {
        let cpu = CpuTimes { idle_s, steal_s, ..CpuTimes::default() };
        let machine = MachineMetrics { cpu_times: cpu, ..MachineMetrics::default() };
        feed(history, at_s, ProbeKind::MachineMetrics, ProbeData::MachineMetrics(machine.into()));
    }

    #[test]
    fn window_needs_two_scrapes_and_spans_at_most_a_minute() {
        let mut history = ProbeHistory::default();
        let node = "cp1".to_owned();
        scrape(&mut history, 0, 10.0, 1.0);
        assert!(history.etcd_metrics_window(&node).is_none());
        for at_s in 1..=30 {
            scrape(&mut history, at_s * 10, 10.0 + f64::from(u32::try_from(at_s).unwrap()), 1.0);
            assert!(history.etcd_metrics_window(&node).is_some_and(|window| window.duration <= SAMPLE_WINDOW));
        }
        let window = history.etcd_metrics_window(&node).unwrap();
        assert_eq!(
            (window.duration, window.wal_fsync_quantile(0.5)),
            (SAMPLE_WINDOW, Some(Duration::from_micros(1_500)))
        );
    }

    #[test]
    fn received_bytes_require_leadership_for_whole_window() {
        let received = |leadership: [bool; 2], bytes: [&[(u64, f64)]; 2], from: u64| {
            let mut history = ProbeHistory::default();
            let node = "cp1".to_owned();
            for (at_s, (leads, bytes)) in [0, 10].into_iter().zip(leadership.into_iter().zip(bytes)) {
                let is_leader = Some(leads);
                let received_bytes_by_peer = bytes.to_vec();
                let metrics = EtcdMetrics { is_leader, received_bytes_by_peer, ..EtcdMetrics::default() };
                feed(&mut history, at_s, ProbeKind::EtcdMetrics, ProbeData::EtcdMetrics(metrics.into()));
            }
            history.etcd_metrics_window(&node).unwrap().bytes_received_as_leader(from)
        };
        let bytes: [&[(u64, f64)]; 2] = [&[(2, 500.0), (3, 400.0)], &[(2, 900.0), (3, 400.0)]];
        assert_eq!([2, 3, 4].map(|from| received([true; 2], bytes, from)), [Some(400.0), Some(0.0), Some(0.0)]);
        assert_eq!(received([false, true], bytes, 3), None);
        assert_eq!(received([true; 2], [&[], &[]], 3), None, "the metric is not reported");
    }

    #[test]
    fn counter_reset_or_new_start_time_resets_window() {
        let node = "cp1".to_owned();
        for (count, start_s) in [(5.0, 1.0), (30.0, 9.0)] {
            let mut history = ProbeHistory::default();
            scrape(&mut history, 0, 10.0, 1.0);
            scrape(&mut history, 10, 20.0, 1.0);
            scrape(&mut history, 20, count, start_s);
            assert!(history.etcd_metrics_window(&node).is_none(), "{count} {start_s}");
            scrape(&mut history, 30, count + 1.0, start_s);
            assert!(
                history.etcd_metrics_window(&node).is_some_and(|window| window.duration == Duration::from_secs(10))
            );
        }
    }

    #[test]
    fn counter_reset_with_same_boot_time_is_not_a_boot() {
        let mut history = ProbeHistory::default();
        let node = "cp1".to_owned();
        for (at_s, steal_s, boot_time_s, boots) in [(0, 90.0, 500, 0), (10, 50.0, 500, 0), (20, 1.0, 900, 1)] {
            let cpu = CpuTimes { steal_s, ..CpuTimes::default() };
            let machine = MachineMetrics { cpu_times: cpu, boot_time_s, ..MachineMetrics::default() };
            feed(&mut history, at_s, ProbeKind::MachineMetrics, ProbeData::MachineMetrics(machine.into()));
            assert_eq!(
                (history.cpu_steal_percent(&node), history.boot_count_since(&node, MonotonicTime(0))),
                (None, boots)
            );
        }
    }

    #[test]
    fn computes_steal_share_and_counts_boots() {
        let mut history = ProbeHistory::default();
        let node = "cp1".to_owned();
        sample_cpu(&mut history, 0, 100.0, 50.0);
        assert_eq!(history.cpu_steal_percent(&node), None);
        sample_cpu(&mut history, 10, 106.0, 54.0);
        assert_eq!(history.cpu_steal_percent(&node), Some(40.0));
        sample_cpu(&mut history, 20, 1.0, 0.0);
        assert_eq!((history.cpu_steal_percent(&node), history.boot_count_since(&node, MonotonicTime(0))), (None, 1));
    }

    #[test]
    fn steal_is_counted_over_half_a_minute() {
        let mut history = ProbeHistory::default();
        let node = "cp1".to_owned();
        for at_s in 0..=12_u32 {
            let steal_s = f64::from(at_s.saturating_sub(6)) * 5.0;
            sample_cpu(&mut history, u64::from(at_s) * 5, f64::from(at_s) * 5.0 - steal_s, steal_s);
        }
        assert_eq!(history.cpu_steal_percent(&node), Some(100.0), "samples older than 30 s do not count");
    }

    #[test]
    fn memory_is_bounded_for_any_input() {
        let mut history = ProbeHistory::default();
        let node = "cp1".to_owned();
        for at_ms in 0..1_000 {
            scrape(&mut history, 0, f64::from(at_ms), 1.0);
            sample_cpu(&mut history, 0, f64::from(1_000 - at_ms), 0.0);
            let name = APISERVER_POD_NAME.to_owned();
            let id = at_ms.to_string();
            let container = PodContainer { name, id, is_running: true, ..PodContainer::default() };
            feed(&mut history, 0, ProbeKind::NodeContainers, ProbeData::NodeContainers(vec![container]));
        }
        assert!(history.etcd.values().all(|samples| samples.0.len() <= MAX_SAMPLES));
        assert!(history.boot_count_since(&node, MonotonicTime(0)) <= MAX_EVENTS);
        assert_eq!(history.static_pod_starts_since(&node, APISERVER_POD_NAME, MonotonicTime(0)).count(), MAX_EVENTS);
    }
}
