//! A read-only view of one cluster at one time, for rules and checks: its observations (`store`), their freshness, and
//! its settings.
//!
//! Interpreting the observations is left to the rules.

mod etcd;
mod jobs;
mod own_link;
mod power;
mod settling;
mod topology;
mod unverified_logs;
mod vip;

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

pub use self::vip::UnexpectedVipServer;
use crate::finding::threshold::Threshold;
use crate::interface::settings::ClusterSettings;
use crate::observation::{
    ApiserverStatus, ClusterApiState, ClusterId, ContainerExit, CredentialInfo, DiskError, EtcdMember, EtcdMembers,
    EtcdMetrics, EtcdStatus, FilesystemUsage, FromProbeData, KernelLog, KernelLogFault, KubeletLog, LifecycleStage,
    MachineMetrics, NodeName, NodeService, NodeServices, Observation, OomKill, PodStartFailure, ProbeData,
    ProbeFailure, ProbeKind, ProbeOutcome, ProbeTarget, ServiceRole, SnapshotStatus, TargetInCluster, VirtualMachine,
    VmState, WorkerPool, apiserver_runs_without_port_conflict, is_apiserver_running,
};
use crate::reason::{UnknownVerdictReason, join_with_and, reason};
use crate::safety::action_ledger::{ActionLedger, RateLimitWindowUsage};
use crate::safety::rate_limit::DisruptiveRepairLimits;
use crate::state::probe_history::EtcdMetricsWindow;
pub use crate::state::probe_lookup::ProbeLookup;
use crate::state::store::{ApiserverPodState, ObservationStore, disk_errors_in};
use crate::time::{ClockReading, HumanDuration, MonotonicTime, UnixMs};

/// A kubelet in back-off logs this at every sync: every 14 s up to 1.34, and every 60 to 90 s from 1.35 on. If it has
/// not logged it for this long, the back-off is over.
const BACK_OFF_LOG_MAX_AGE: Duration = Duration::from_secs(100);

/// A disk error counts for this long, unless it is permanent.
pub(crate) const DISK_ERROR_TTL: Duration = Duration::from_secs(3_600);

/// defib may detect a container's exit this much later: twice the probe interval.
const EXIT_DETECTION_LAG: Duration = Duration::from_secs(15);

/// Proxmox VE reports 0 before it has measured a VM's CPU usage. After 0 for this long (six times in a row), the VM
/// really is idle.
const VM_IDLE_AFTER: Duration = Duration::from_secs(60);

/// What defib knows of its own network and of all other clusters.
#[derive(Clone, Copy, Debug, Default)]
pub struct CrossClusterContext {
    /// The number of configured connectivity test addresses.
    pub network_check_address_count: usize,
    /// How many of those addresses failed, according to fresh observations.
    pub failed_network_check_count: usize,
    /// A connectivity test address or a target in another cluster responded, according to a fresh observation.
    pub has_response_outside_cluster: bool,
    /// When defib sent the newest probe that got a response, from any cluster or connectivity test address.
    pub last_answered_probe_sent_at: MonotonicTime,
    /// How late defib's probes recently started. Zero except in the one cluster that reports it.
    pub timer_lag: Duration,
    /// defib's probes start so late that it saves CPU time where it can. The same in all clusters.
    pub is_defib_overloaded: bool,
    /// A disruptive run is in progress in another cluster.
    pub has_disruptive_run_elsewhere: bool,
    /// How often machines may be rebooted.
    pub disruption_limits: DisruptiveRepairLimits,
    /// How much of the limit on disruptive runs all clusters have used, this one included.
    pub disruption_limit_usage: RateLimitWindowUsage,
}

/// One cluster at one time, for rules and checks to read.
#[derive(Clone, Copy, Debug)]
pub struct ClusterView<'a> {
    pub cluster: &'a ClusterId,
    pub settings: &'a ClusterSettings,
    /// The cluster's observations.
    pub observations: &'a ObservationStore,
    /// The actions that defib has taken in the cluster.
    pub action_ledger: &'a ActionLedger,
    /// Observations from outside the cluster.
    pub fleet: CrossClusterContext,
    /// The time of the evaluation.
    pub now: MonotonicTime,
    /// The same time by the wall clock, for everything that expires on a date.
    pub wall_clock_now: UnixMs,
    /// Whether observations become stale. `false` only in tests that disable the safety check `fresh`.
    pub rejects_stale_observations: bool,
    /// Whether a timeout stays fresh for longer, by the time that its probe took. Timeouts exclude defib's own stalls,
    /// so during an overload the next one can take longer than the `max_age`. Never set for safety checks.
    pub extends_max_age_of_timeouts: bool,
    /// Forwarded, unauthenticated lines that substitute for one node's kernel log; `None` except within
    /// [`ClusterView::with_unauthenticated_kernel_log`].
    pub unauthenticated_kernel_log: Option<&'a Observation>,
}

impl<'a> ClusterView<'a> {
    pub fn clock_reading(&self) -> ClockReading {
        ClockReading { monotonic: self.now, wall: self.wall_clock_now }
    }

    /// All control plane nodes, including the machines of an external etcd.
    pub fn nodes(&self) -> &'a [NodeName] {
        &self.settings.nodes
    }

    pub fn node_probe_target(&self, node: &NodeName) -> ProbeTarget {
        ProbeTarget::Node(self.cluster.clone(), node.clone())
    }

    /// Looks up the latest result of one probe kind for a target.
    pub fn lookup_probe(&self, target: TargetInCluster<'_>, kind: ProbeKind) -> ProbeLookup<'a> {
        match target {
            TargetInCluster::Node(node) => self.lookup_node_probe(node, kind),
            TargetInCluster::Vip => self.lookup_vip_probe(),
            TargetInCluster::WholeCluster => self.lookup_cluster_probe(kind),
        }
    }

    /// Looks up the latest result of the request to the VIP.
    pub fn lookup_vip_probe(&self) -> ProbeLookup<'a> {
        self.evaluate_lookup(None, ProbeKind::Vip, self.observations.latest_for_vip.get(&ProbeKind::Vip))
    }

    /// Looks up the latest result of one probe kind for the cluster as a whole.
    pub fn lookup_cluster_probe(&self, kind: ProbeKind) -> ProbeLookup<'a> {
        self.evaluate_lookup(None, kind, self.observations.latest_for_cluster.get(&kind))
    }

    /// Looks up the latest result of one probe kind for a node.
    pub fn lookup_node_probe(&self, node: &NodeName, kind: ProbeKind) -> ProbeLookup<'a> {
        let latest = self.observations.latest_by_node.get(node).and_then(|kinds| kinds.get(&kind));
        self.evaluate_lookup(Some(node), kind, self.unauthenticated_kernel_log_for(node, kind).or(latest))
    }

    /// Returns a node's probe data of type `T`.
    ///
    /// # Errors
    /// Fails if no source is configured, nothing was observed, the result is stale, or the probe failed.
    pub fn node_probe_data<T: FromProbeData>(&self, node: &NodeName) -> Result<&'a T, UnknownVerdictReason> {
        let lookup = self.lookup_node_probe(node, T::KIND);
        lookup.probe_data().and_then(T::from_data).ok_or_else(|| lookup.missing_data_reason(T::KIND))
    }

    /// Classifies a probe's latest observation. Every poll calls this thousands of times.
    #[inline]
    fn evaluate_lookup(
        &self,
        node: Option<&NodeName>,
        kind: ProbeKind,
        latest: Option<&'a Observation>,
    ) -> ProbeLookup<'a> {
        if !self.settings.topology.has_probe_target(node.map(String::as_str), kind) {
            return ProbeLookup::NotConfigured;
        }
        match latest {
            // Without a credential, a probe may still show whether its port accepts connections.
            None if !self.settings.enabled_probes.contains(&kind) => ProbeLookup::NotConfigured,
            None => ProbeLookup::NoResultYet,
            Some(observation) => {
                let age_ms = self.now.0.saturating_sub(observation.finished_at.0);
                let is_too_old = age_ms > kind.max_age_ms() && !self.is_within_extended_age(observation);
                if is_too_old && self.rejects_stale_observations {
                    ProbeLookup::Stale(Duration::from_millis(age_ms))
                } else {
                    ProbeLookup::Fresh(observation)
                }
            }
        }
    }

    fn is_within_extended_age(&self, observation: &Observation) -> bool {
        let max_age = observation.kind.max_age();
        let extension = observation.finished_at.duration_since(observation.sent_at).min(max_age);
        self.extends_max_age_of_timeouts
            && matches!(observation.outcome, ProbeOutcome::Failed(ProbeFailure::Timeout(_)))
            && self.now.duration_since(observation.finished_at) <= max_age + extension
    }

    /// The value of a threshold, in its own unit.
    pub fn threshold_value(&self, threshold: &Threshold) -> f64 {
        self.settings.threshold_overrides.value(threshold)
    }

    /// The value of a threshold as a whole number.
    pub fn threshold_as_integer(&self, threshold: &Threshold) -> u64 {
        self.settings.threshold_overrides.value_as_count(threshold)
    }

    /// The value of a time threshold.
    pub fn threshold_duration(&self, threshold: &Threshold) -> Duration {
        self.settings.threshold_overrides.value_as_duration(threshold)
    }

    /// Whether this node's API server is known to be ready.
    pub(crate) fn is_apiserver_ready(&self, node: &NodeName) -> bool {
        self.node_probe_data::<ApiserverStatus>(node).is_ok_and(|server| server.is_ready)
    }

    /// Whether the node reports a running service with this role.
    pub(crate) fn is_service_running(&self, node: &NodeName, role: ServiceRole) -> bool {
        let services = self.node_probe_data::<NodeServices>(node).ok();
        services.and_then(|services| services.with_role(role)).is_some_and(NodeService::is_running)
    }

    /// Describes the members that an alarm names: `cp3 (reported by cp1 and cp2)`. Omits the reporters if they are
    /// those members or all nodes. `None` if no node reports it. Every member reports the alarms of all members.
    pub fn describe_etcd_alarm(&self, alarm: &str) -> Option<String> {
        let mut members = BTreeSet::new();
        let mut reported_by = Vec::new();
        for node in self.nodes() {
            let Ok(status) = self.node_probe_data::<EtcdStatus>(node) else { continue };
            let names: Vec<String> = status.alarmed_members(alarm).map(|id| self.member_name(id)).collect();
            if !names.is_empty() {
                reported_by.push(node.as_str());
                members.extend(names);
            }
        }
        if reported_by.is_empty() {
            return None;
        }
        let members = join_with_and(&Vec::from_iter(members));
        let reporters = join_with_and(&reported_by);
        if reporters == members || reported_by.len() == self.nodes().len() {
            return Some(members);
        }
        Some(format!("{members} (reported by {reporters})"))
    }

    /// The node of an etcd member, or the member's ID if its node is unknown.
    fn member_name(&self, id: Option<u64>) -> String {
        let Some(id) = id else { return "an unknown member".to_owned() };
        let node = self.nodes().iter().find(|node| self.observations.etcd_membership.member_id(node) == Some(id));
        node.cloned().unwrap_or_else(|| format!("member {id:x}"))
    }

    /// Returns the metrics of a node's member over the sample window, if its last scrape is fresh.
    ///
    /// # Errors
    /// Fails with the reason why the metrics are unknown.
    pub fn etcd_metrics_window(&self, node: &NodeName) -> Result<EtcdMetricsWindow<'a>, UnknownVerdictReason> {
        self.node_probe_data::<EtcdMetrics>(node)?;
        self.observations
            .probe_history
            .etcd_metrics_window(node)
            .ok_or(UnknownVerdictReason::SingleSample(ProbeKind::EtcdMetrics))
    }

    /// Returns the ID that a node's member reported. If only this member has never responded, returns the only listed
    /// ID that is left.
    pub(crate) fn etcd_member_id(&self, node: &NodeName) -> Option<u64> {
        let membership = &self.observations.etcd_membership;
        membership.member_id(node).or_else(|| {
            let is_only_unknown = self.etcd_nodes().filter(|peer| membership.member_id(peer).is_none()).eq([node]);
            match Vec::from_iter(membership.possible_member_ids(node))[..] {
                [id] if is_only_unknown => Some(id),
                _ => None,
            }
        })
    }

    /// Returns the etcd leader if it received nothing from `node`'s member during the sample window. Send failures do
    /// not reveal this: as long as the kernel of a hung member accepts data, etcd 3.6 waits for a response forever
    /// (measured with a stopped member).
    pub fn leader_receiving_nothing_from(&self, node: &NodeName) -> Option<&'a NodeName> {
        let member = self.etcd_member_id(node)?;
        // A replaced member has another ID, and its messages are counted under that ID.
        let lists_member = |peer: &NodeName| {
            self.node_probe_data::<EtcdMembers>(peer)
                .is_ok_and(|list| list.members.iter().any(|listed| listed.id == member))
        };
        let received_nothing = |peer: &NodeName| {
            let received = self.etcd_metrics_window(peer).ok()?.bytes_received_as_leader(member)?;
            Some(received <= 0.0 && lists_member(peer))
        };
        self.serving_etcd_nodes().find(|peer| *peer != node && received_nothing(peer) == Some(true))
    }

    /// Returns a node's kernel log if it is fresh, and the time since it was requested.
    fn fresh_kernel_log(&self, node: &NodeName) -> Option<(&'a KernelLog, Duration)> {
        let ProbeLookup::Fresh(observation) = self.lookup_node_probe(node, ProbeKind::KernelLog) else { return None };
        let ProbeOutcome::Succeeded(ProbeData::KernelLog(log)) = &observation.outcome else { return None };
        Some((log, self.now.duration_since(observation.sent_at)))
    }

    /// Returns the OOM kills on a node with their ages, oldest first.
    pub fn oom_kills(&self, node: &NodeName) -> Option<Vec<(&'a OomKill, Duration)>> {
        let (log, elapsed) = self.fresh_kernel_log(node)?;
        Some(log.oom_kills.iter().map(|kill| (kill, kill.age + elapsed)).collect())
    }

    /// Returns the faults, such as hung tasks and CPU lockups, in a node's kernel log with their ages.
    pub fn kernel_log_faults(&self, node: &NodeName) -> Option<Vec<(&'a KernelLogFault, Duration)>> {
        let (log, elapsed) = self.fresh_kernel_log(node)?;
        Some(log.kernel_faults.iter().map(|fault| (fault, fault.age + elapsed)).collect())
    }

    /// Returns a disk error from a node's kernel log, and its age. Prefers a permanent error, then the newest. Uses the
    /// last readable log regardless of its age, because a disk does not repair itself.
    pub fn disk_error(&self, node: &NodeName) -> Option<(&'a DiskError, Duration)> {
        let forwarded = self.unauthenticated_kernel_log_for(node, ProbeKind::KernelLog).and_then(disk_errors_in);
        let errors = forwarded.unwrap_or_else(|| self.observations.disk_errors(node));
        let errors = errors.into_iter().map(|(error, at)| (error, at.age_at(self.now)));
        let relevant = errors.filter(|(error, ago)| error.is_persistent || *ago < DISK_ERROR_TTL);
        relevant.min_by_key(|(error, ago)| (!error.is_persistent, *ago))
    }

    /// Returns why a node's kubelet does not run the API server pod, and how long ago it last logged the reason; `None`
    /// if unknown.
    pub fn apiserver_pod_start_failure(&self, node: &NodeName) -> Option<(&'a PodStartFailure, Duration)> {
        let failure = self.observations.pod_start_failures.recent_failure(node, self.now);
        failure.filter(|(_, age)| self.apiserver_manifest_age(node).is_none_or(|manifest_age| *age <= manifest_age))
    }

    /// Returns why a node's API server last exited according to its log, and how long ago; `None` if it is running or
    /// no log shows the reason.
    pub fn last_apiserver_exit(&self, node: &NodeName) -> Option<(&'a ContainerExit, Duration)> {
        if self.is_apiserver_running(node) == Some(true) {
            return None;
        }
        let pod_since = self.apiserver_pod(node).map(|pod| pod.first_seen_at);
        self.observations.apiserver_exits.last_exit(node, pod_since, self.now)
    }

    /// Returns the current time on a node's clock. A node that reports no clock is assumed to be accurate.
    pub fn time_on_node_clock(&self, node: &NodeName) -> Option<UnixMs> {
        let offset_ms = self.node_probe_data::<MachineMetrics>(node).ok()?.clock_offset_ms.unwrap_or(0);
        Some(UnixMs(self.wall_clock_now.0.saturating_add(offset_ms)))
    }

    /// How long a node's machine has been up, by its own boot time and clock.
    pub fn uptime(&self, node: &NodeName) -> Option<Duration> {
        let booted_ms =
            i64::try_from(self.node_probe_data::<MachineMetrics>(node).ok()?.boot_time_s).ok()?.checked_mul(1_000)?;
        Some(self.time_on_node_clock(node)?.duration_since(UnixMs(booted_ms)))
    }

    /// Like [`Self::uptime`], but unknown instead of very long if the node reports no boot time.
    pub(crate) fn reported_uptime(&self, node: &NodeName) -> Option<Duration> {
        self.uptime(node)
            .filter(|_| self.node_probe_data::<MachineMetrics>(node).is_ok_and(|node| node.boot_time_s > 0))
    }

    /// The filesystems on a node's own disks; at least one.
    ///
    /// # Errors
    /// Fails with the reason why the filesystems are unknown.
    pub fn filesystems(&self, node: &NodeName) -> Result<&'a [FilesystemUsage], UnknownVerdictReason> {
        match self.node_probe_data::<MachineMetrics>(node).ok() {
            None => Err(self.missing_data_reason(node, ProbeKind::MachineMetrics)),
            Some(machine) if machine.filesystems.is_empty() => Err(UnknownVerdictReason::MissingData(
                ProbeKind::MachineMetrics,
                reason!("the node reports no filesystems"),
            )),
            Some(machine) => Ok(&machine.filesystems),
        }
    }

    /// Returns a node's current boot stage.
    ///
    /// # Errors
    /// Fails with the reason why the stage is unknown.
    pub fn lifecycle_stage(&self, node: &NodeName) -> Result<&'a LifecycleStage, UnknownVerdictReason> {
        match self.lookup_node_probe(node, ProbeKind::LifecycleStage).probe_data() {
            Some(ProbeData::LifecycleStage(stage)) => Ok(stage),
            _ => Err(self.missing_data_reason(node, ProbeKind::LifecycleStage)),
        }
    }

    /// The last known stage of a node's machine, whatever its age.
    pub fn last_known_lifecycle_stage(&self, node: &NodeName) -> Option<&'a LifecycleStage> {
        // SSH has no watch, so an earlier `running` does not rule out a clean shutdown.
        self.observations.last_lifecycle_stages.get(node).filter(|stage| !self.uses_ssh() || stage.is_going_down())
    }

    /// Describes why the hypervisor considers a node's VM unhealthy; `None` if the VM is healthy or its state is
    /// unknown.
    pub fn vm_down_or_hung_reason(&self, node: &NodeName) -> Option<String> {
        let vm = self.node_probe_data::<VirtualMachine>(node).ok()?;
        if let Some(problem) = vm.describe_if_down_or_hung() {
            return Some(problem);
        }
        let idle_for = self.now.duration_since(self.observations.probe_history.vm_last_used_cpu_at(node)?);
        let no_cpu_usage = vm.state == VmState::Running && vm.nonzero_cpu_percent().is_none();
        if !no_cpu_usage || idle_for < VM_IDLE_AFTER {
            return None;
        }
        Some(format!("has used no CPU time for {}", HumanDuration(idle_for)))
    }

    /// Returns a node's unexpired Cluster API state and its age.
    pub fn cluster_api_state(&self, node: &NodeName) -> Option<(&'a ClusterApiState, Duration)> {
        self.observations.cluster_api_state(node, self.now)
    }

    /// Returns a node's CPU steal time over the last 30 seconds, in percent.
    ///
    /// # Errors
    /// Fails with the reason why the value is unknown.
    pub fn cpu_steal_percent(&self, node: &NodeName) -> Result<f64, UnknownVerdictReason> {
        self.node_probe_data::<MachineMetrics>(node)?;
        self.observations
            .probe_history
            .cpu_steal_percent(node)
            .ok_or(UnknownVerdictReason::SingleSample(ProbeKind::MachineMetrics))
    }

    /// Returns why this probe of a node yielded no data: the result is unknown, or the probe failed.
    pub fn missing_data_reason(&self, node: &NodeName, kind: ProbeKind) -> UnknownVerdictReason {
        self.lookup_node_probe(node, kind).missing_data_reason(kind)
    }

    /// defib's own certificates for this cluster.
    ///
    /// # Errors
    /// Fails with the reason why the credentials are unknown.
    pub fn credentials(&self) -> Result<&'a [CredentialInfo], UnknownVerdictReason> {
        let lookup = self.lookup_cluster_probe(ProbeKind::Credentials);
        match lookup.probe_data() {
            Some(ProbeData::Credentials(credentials)) => Ok(credentials),
            _ => Err(lookup.missing_data_reason(ProbeKind::Credentials)),
        }
    }

    /// Returns a configured credential of this cluster that cannot be read. Every evaluation then lacks the data behind
    /// it, so defib only observes the cluster. `None` before the credentials are first probed.
    pub fn unreadable_credential(&self) -> Option<UnreadableCredential> {
        let as_unreadable = |credential: &CredentialInfo| {
            Some(UnreadableCredential {
                target_service: credential.target_service.clone(),
                reason: credential.unusable_reason.clone()?,
            })
        };
        self.credentials().ok()?.iter().find_map(as_unreadable)
    }

    /// Returns the worker nodes.
    ///
    /// # Errors
    /// Fails with the reason why the workers are unknown.
    pub fn workers(&self) -> Result<&'a WorkerPool, UnknownVerdictReason> {
        let lookup = self.lookup_cluster_probe(ProbeKind::Workers);
        match lookup.probe_data() {
            Some(ProbeData::Workers(workers)) => Ok(workers),
            _ => Err(lookup.missing_data_reason(ProbeKind::Workers)),
        }
    }

    /// The etcd snapshots of this cluster on the disk of defib's host.
    ///
    /// # Errors
    /// Fails with the reason why the snapshots are unknown.
    pub fn etcd_snapshot_status(&self) -> Result<&'a SnapshotStatus, UnknownVerdictReason> {
        let lookup = self.lookup_cluster_probe(ProbeKind::Snapshots);
        match lookup.probe_data() {
            Some(ProbeData::Snapshots(snapshots)) => Ok(snapshots),
            _ => Err(lookup.missing_data_reason(ProbeKind::Snapshots)),
        }
    }

    /// Returns the time since a node's last log line was received, and whether one was ever received.
    ///
    /// # Errors
    /// Fails with the reason why the value is unknown.
    pub fn time_since_last_log(&self, node: &NodeName) -> Result<(Duration, bool), UnknownVerdictReason> {
        let lookup = self.lookup_cluster_probe(ProbeKind::ReceivedLogs);
        match lookup {
            ProbeLookup::Fresh(Observation {
                outcome: ProbeOutcome::Succeeded(ProbeData::ReceivedLogs(logs)),
                sent_at,
                ..
            }) => {
                let last = logs.last_line_age.get(node);
                Ok((*last.unwrap_or(&logs.listening_duration) + self.now.duration_since(*sent_at), last.is_some()))
            }
            _ => Err(lookup.missing_data_reason(ProbeKind::ReceivedLogs)),
        }
    }

    /// Whether the API server's container is running on a node; `None` if unknown.
    pub fn is_apiserver_running(&self, node: &NodeName) -> Option<bool> {
        self.control_plane_containers(node).ok().map(is_apiserver_running)
    }

    /// Whether the probe of a node's kubelet log is paused, because the API server runs; `None` if unknown.
    pub(crate) fn is_kubelet_log_probe_paused(&self, node: &NodeName) -> Option<bool> {
        self.control_plane_containers(node).ok().map(apiserver_runs_without_port_conflict)
    }

    pub fn apiserver_pod(&self, node: &NodeName) -> Option<&'a ApiserverPodState> {
        self.observations.apiserver_pods.get(node)
    }

    /// Returns the kubelet's remaining back-off before it restarts the API server; `None` if there is no evidence of
    /// one. The evidence is the kubelet's log and the latest observed exit, because a back-off never begins before an
    /// exit.
    pub fn apiserver_back_off(&self, node: &NodeName) -> Option<KubeletBackOff> {
        let lookup = self.lookup_node_probe(node, ProbeKind::KubeletLog);
        let ProbeLookup::Fresh(observation) = lookup else { return None };
        let Some(ProbeData::KubeletLog(KubeletLog { apiserver_back_off: Some(back_off), .. })) = lookup.probe_data()
        else {
            return None;
        };
        let since_probe = self.now.duration_since(observation.sent_at);
        if back_off.last_log_line_age + since_probe > BACK_OFF_LOG_MAX_AGE {
            return None;
        }
        // Uses ages rather than timestamps, because the log may predate the monotonic clock's epoch.
        let mut age = back_off.first_log_line_age + since_probe;
        if let Some(exited_at) = self.apiserver_pod(node).and_then(|pod| pod.exited_at) {
            let exited_ago = self.now.duration_since(exited_at);
            // The line was logged before the latest exit, so it belongs to an earlier back-off.
            if back_off.last_log_line_age + since_probe > exited_ago + EXIT_DETECTION_LAG {
                return None;
            }
            age = age.min(exited_ago);
        }
        Some(KubeletBackOff {
            total_duration: back_off.wait_duration,
            remaining: back_off.wait_duration.saturating_sub(age),
        })
    }

    /// ⌊voters / 2⌋ + 1. Dead voters count, too.
    pub fn quorum_size(&self) -> usize {
        self.voter_count() / 2 + 1
    }

    /// The number of voters in the first available member list, including dead members and those without a configured
    /// node. Without a list: every etcd node, except those that report that they are learners.
    pub fn voter_count(&self) -> usize {
        let listed = self.listed_voters().count();
        if listed > 0 {
            return listed;
        }
        self.etcd_voter_nodes().count()
    }

    /// The voters in the first available member list; empty if there is no list. A member's own status is newer than
    /// any list, so it decides who is a learner.
    fn listed_voters(&self) -> impl Iterator<Item = &'a EtcdMember> {
        let learners: BTreeSet<u64> =
            self.etcd_statuses().filter(|status| status.is_learner).map(|status| status.member_id).collect();
        let list = self.nodes().iter().find_map(|node| self.node_probe_data::<EtcdMembers>(node).ok());
        let members = list.into_iter().flat_map(|list| &list.members);
        members.filter(move |member| !member.is_learner && !learners.contains(&member.id))
    }

    /// The listed voters that belong to no configured node. A member that was added and never started has no name.
    /// Empty unless the member ID of every configured node is known.
    pub(crate) fn voters_missing_from_config(&self) -> Vec<&'a EtcdMember> {
        let configured_ids = self.etcd_nodes().map(|node| self.observations.etcd_membership.member_id(node));
        let Some(configured_ids) = configured_ids.collect::<Option<BTreeSet<u64>>>() else { return Vec::new() };
        self.listed_voters().filter(|member| !configured_ids.contains(&member.id)).collect()
    }

    /// Describes each voter in [`ClusterView::voters_missing_from_config`].
    pub fn voter_names_missing_from_config(&self) -> Vec<String> {
        let describe = |member: &EtcdMember| match member.name.as_str() {
            "" => format!("member {:x}, never started", member.id),
            name => format!("{name}, not configured"),
        };
        self.voters_missing_from_config().into_iter().map(describe).collect()
    }
}

/// A kubelet's back-off before it restarts a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KubeletBackOff {
    /// The total back-off.
    pub total_duration: Duration,
    /// Zero once the back-off is over.
    pub remaining: Duration,
}

/// A configured credential of defib that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnreadableCredential {
    /// `kubernetes`, `etcd` or `talos`.
    pub target_service: String,
    pub reason: String,
}

impl fmt::Display for UnreadableCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cannot read defib's {} credential ({})", self.target_service, self.reason)
    }
}
