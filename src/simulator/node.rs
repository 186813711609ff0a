//! One machine and what runs on it: an etcd member, a kubelet, an API server, and the agent that holds the VIP.
//!
//! The timings come from real components (tests/lab, and the sources beside them):
//!
//! - An API server is ready 3 s after it starts. Without etcd it exits after 20 s. The kubelet kills it after eight
//!   failed probes, 10 s apart.
//! - The kubelet backs off for 10 s after the second exit, doubling up to 300 s. The back-off resets when the kubelet
//!   restarts or the container has run for 600 s.
//! - Talos restarts a service 5 s after it exited.

use std::time::Duration;

use defib_engine::observation::ExitCause;
use defib_engine::time::MonotonicTime;

use crate::metrics::NodeCounters;

/// The time from an API server's start until it responds, and until it is ready.
const APISERVER_LISTENS_AFTER: Duration = Duration::from_millis(1_500);
const APISERVER_READY_AFTER: Duration = Duration::from_secs(3);
/// An API server that cannot reach etcd at its start exits after this long.
const ETCD_CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// The kubelet kills an API server whose liveness probe has failed for this long.
const LIVENESS_KILL_AFTER: Duration = Duration::from_secs(80);
/// On a machine with 3 GiB, an API server grew for a minute or two before the kernel killed it.
const TIME_UNTIL_OOM_KILL: Duration = Duration::from_secs(70);
const OOM_DELAY_PER_NODE_NUMBER: Duration = Duration::from_secs(17);
const INITIAL_BACK_OFF: Duration = Duration::from_secs(10);
const MAX_BACK_OFF: Duration = Duration::from_secs(300);
const BACK_OFF_RESET_AFTER: Duration = Duration::from_secs(600);
/// The time from a kubelet's start until it restarts exited containers.
const KUBELET_SYNC_DELAY: Duration = Duration::from_millis(800);
/// Talos restarts a service this long after it exited.
const SERVICE_RESTART_DELAY: Duration = Duration::from_secs(5);
/// The time that the firmware, kernel and services need.
const BOOT_DURATION: Duration = Duration::from_secs(45);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MachineState {
    Up,
    /// Nothing runs, not even the kernel.
    KernelFrozen,
    /// The kernel responds, but no process runs.
    UserspaceHung,
    /// Paused by the hypervisor until it is resumed.
    Paused,
    /// Paused by the hypervisor after a disk failure, until the disk is repaired.
    PausedOnDiskError,
    Off,
    BootingUntil(MonotonicTime),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessState {
    RunningSince(MonotonicTime),
    ExitedAt(MonotonicTime),
    Hung,
}

impl ProcessState {
    pub fn is_running(self) -> bool {
        matches!(self, ProcessState::RunningSince(_))
    }
}

/// The faults of a node that last until somebody repairs them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeFaults {
    /// etcd exits as soon as it starts.
    pub etcd_cannot_start: bool,
    /// etcd's disk takes 0.6 s for a write.
    pub slow_disk: bool,
    /// The API server exits 2 s after each start.
    pub apiserver_cannot_start: bool,
    /// The kubelet was stopped, so Talos does not start it again.
    pub is_kubelet_stopped: bool,
    /// The kubelet was not stopped on purpose: the caller of a Talos restart disconnected before Talos started it
    /// again.
    pub kubelet_restart_interrupted: bool,
    /// The hypervisor gives the node a tenth of the CPU that it needs.
    pub is_cpu_throttled: bool,
    /// The hypervisor is overcommitted. Processes respond late, and etcd misses every heartbeat.
    pub is_host_overcommitted: bool,
    /// The host has no free CPU time, and the node's CPU weight is no larger than that of other guests.
    pub is_host_cpu_saturated: bool,
    /// Like `is_host_cpu_saturated`, and the node gets almost no CPU time. etcd misses every heartbeat.
    pub is_fully_starved_by_host: bool,
    /// An operator is shutting the node down from inside. The shutdown completes at this time.
    pub shuts_down_at: Option<MonotonicTime>,
    /// The node has had 3 GiB since this time. The kernel kills its API server whenever memory runs out.
    pub memory_undersized_since: Option<MonotonicTime>,
    /// Almost all of its memory is in use.
    pub low_memory: bool,
    /// Its clock is wrong by this many milliseconds.
    pub clock_offset_ms: i64,
    /// The etcd database has reached its quota.
    pub etcd_quota_reached: bool,
    /// The node rejects defib's credentials.
    pub rejects_credentials: bool,
    /// Its API server's certificate has expired.
    pub apiserver_cert_expired: bool,
    /// Its API server rejects requests because it has too many.
    pub apiserver_overloaded: bool,
    /// When its etcd's certificate expired.
    pub etcd_cert_expired_at: Option<MonotonicTime>,
    /// An operator is upgrading the node. Its kubelet is stopping and starts nothing.
    pub upgrading: bool,
    /// Its container runtime hangs until it reboots. No pod starts or stops, and neither does the kubelet.
    pub runtime_hangs: bool,
    /// Until it reboots, no kubelet on it starts a static pod, not even a restarted kubelet.
    pub static_pods_not_restarted: bool,
    /// The API server's image is missing, and no registry provides it.
    pub image_unavailable: bool,
}

impl NodeFaults {
    /// Whether other guests take the node's CPU time.
    pub fn lacks_cpu(&self) -> bool {
        self.is_cpu_throttled || self.is_host_overcommitted || self.is_host_cpu_saturated
    }
}

#[derive(Clone, Debug)]
pub struct SimulatedNode {
    /// The node's number, starting at one. Also its etcd member ID.
    pub number: u64,
    /// Whether one process is the kubelet, the API server and etcd, as on k3s.
    pub runs_single_process_kubernetes: bool,
    pub machine_state: MachineState,
    pub booted_at: MonotonicTime,
    pub etcd: ProcessState,
    pub kubelet: ProcessState,
    pub kubelet_last_ran_at: MonotonicTime,
    /// The API server's container.
    pub apiserver: ProcessState,
    /// Why the last API server exited, according to its log.
    pub apiserver_exit_cause: ExitCause,
    /// The number of API server containers so far. Each gets its own name.
    pub apiserver_container_count: u64,
    /// The agent that holds the VIP: kube-vip's container, or a part of Talos.
    pub vip_agent: ProcessState,
    /// The number of the agent's containers so far.
    pub vip_agent_container_count: u64,
    /// The API server exits that count toward the kubelet's back-off.
    apiserver_exit_count: u32,
    /// The kubelet's current back-off: its length, and when it began.
    pub apiserver_back_off: Option<(Duration, MonotonicTime)>,
    /// When the API server began to fail its liveness probe.
    liveness_failing_since: Option<MonotonicTime>,
    pub memory_bytes: u64,
    /// When its kernel killed the API server for lack of memory, since it booted.
    pub(super) oom_kill_times: Vec<MonotonicTime>,
    pub faults: NodeFaults,
    /// The counters behind the node's metrics.
    pub counters: NodeCounters,
}

impl SimulatedNode {
    /// A node on which everything has been running for a while.
    pub fn healthy(number: u64, now: MonotonicTime) -> SimulatedNode {
        SimulatedNode {
            number,
            runs_single_process_kubernetes: false,
            machine_state: MachineState::Up,
            booted_at: now,
            etcd: ProcessState::RunningSince(now),
            kubelet: ProcessState::RunningSince(now),
            kubelet_last_ran_at: now,
            apiserver: ProcessState::RunningSince(now),
            apiserver_exit_cause: ExitCause::Undetermined,
            apiserver_container_count: 1,
            vip_agent: ProcessState::RunningSince(now),
            vip_agent_container_count: 1,
            apiserver_exit_count: 0,
            apiserver_back_off: None,
            liveness_failing_since: None,
            memory_bytes: crate::memory::DEFAULT_MEMORY_BYTES,
            oom_kill_times: Vec::new(),
            faults: NodeFaults::default(),
            counters: NodeCounters::default(),
        }
    }

    /// Whether the node's processes run.
    pub fn is_userspace_running(&self) -> bool {
        self.machine_state == MachineState::Up
    }

    /// Whether the node's kernel responds.
    pub fn is_kernel_responsive(&self) -> bool {
        matches!(self.machine_state, MachineState::Up | MachineState::UserspaceHung)
    }

    /// Whether the API server accepts connections.
    pub fn is_apiserver_listening(&self, now: MonotonicTime) -> bool {
        match self.apiserver {
            ProcessState::RunningSince(since) => now.duration_since(since) >= APISERVER_LISTENS_AFTER,
            ProcessState::Hung => true,
            ProcessState::ExitedAt(_) => false,
        }
    }

    pub fn is_apiserver_ready(&self, etcd_serving: bool, now: MonotonicTime) -> bool {
        let ProcessState::RunningSince(since) = self.apiserver else { return false };
        // An API server that connected to etcd before the certificate expired stays connected.
        let connected = self.faults.etcd_cert_expired_at.is_none_or(|expiry| since < expiry);
        self.is_userspace_running() && now.duration_since(since) >= APISERVER_READY_AFTER && connected && etcd_serving
    }

    /// How long an API server can grow on a machine that is too small. It differs by node, so that the API servers do
    /// not all fail at the same time.
    pub fn time_to_oom(&self) -> Duration {
        TIME_UNTIL_OOM_KILL + OOM_DELAY_PER_NODE_NUMBER * u32::try_from(self.number % 5).unwrap_or(0)
    }

    /// When the kernel will kill the current API server because of its memory use.
    pub fn next_oom_kill_at(&self) -> Option<MonotonicTime> {
        let ProcessState::RunningSince(since) = self.apiserver else { return None };
        Some(self.faults.memory_undersized_since?.max(since) + self.time_to_oom())
    }

    /// Kills the etcd process. Talos restarts it.
    pub fn kill_etcd(&mut self, now: MonotonicTime) {
        self.etcd = ProcessState::ExitedAt(now);
    }

    pub fn kill_apiserver(&mut self, now: MonotonicTime) {
        if let ProcessState::RunningSince(since) = self.apiserver {
            let back_off_reset = now.duration_since(since) >= BACK_OFF_RESET_AFTER;
            self.apiserver_exit_count = if back_off_reset { 1 } else { self.apiserver_exit_count + 1 };
        }
        self.apiserver = ProcessState::ExitedAt(now);
        self.apiserver_exit_cause = ExitCause::Undetermined;
        self.liveness_failing_since = None;
        self.apiserver_back_off = None;
    }

    /// Kills the kubelet. Talos restarts it, unless an operator stopped it.
    pub fn kill_kubelet(&mut self, now: MonotonicTime) {
        if self.runs_single_process_kubernetes {
            self.kill_etcd(now);
            self.kill_apiserver(now);
        }
        self.kubelet = ProcessState::ExitedAt(now);
        self.apiserver_exit_count = 0;
        self.apiserver_back_off = None;
    }

    /// Kills the agent that holds the VIP. The kubelet restarts it.
    pub fn kill_vip_agent(&mut self, now: MonotonicTime) {
        self.vip_agent = ProcessState::ExitedAt(now);
    }

    /// Restarts the kubelet, as Talos's `ServiceRestart` does, even if it was stopped.
    pub fn restart_kubelet(&mut self, now: MonotonicTime) {
        self.kill_kubelet(now);
        self.kubelet = ProcessState::RunningSince(now + Duration::from_millis(500));
        self.faults.is_kubelet_stopped = false;
    }

    /// The caller of a restart disconnected after the stop, so Talos does not start the kubelet again.
    pub fn leave_kubelet_stopped(&mut self, now: MonotonicTime) {
        self.kill_kubelet(now);
        self.faults.is_kubelet_stopped = true;
        self.faults.kubelet_restart_interrupted = true;
    }

    /// Stops everything and reboots.
    pub fn reboot(&mut self, now: MonotonicTime) {
        self.machine_state = MachineState::BootingUntil(now + BOOT_DURATION);
        self.kill_kubelet(now);
        self.etcd = ProcessState::ExitedAt(now);
        self.apiserver = ProcessState::ExitedAt(now);
        self.vip_agent = ProcessState::ExitedAt(now);
        self.faults.runtime_hangs = false;
        self.faults.static_pods_not_restarted = false;
        self.oom_kill_times.clear();
    }

    /// Stops everything and stays off.
    pub fn power_off(&mut self, now: MonotonicTime) {
        self.reboot(now);
        self.machine_state = MachineState::Off;
    }

    /// Advances the time to `now`. `etcd_serving`: a linearizable read through this node's member succeeds.
    pub fn advance(&mut self, etcd_serving: bool, now: MonotonicTime) {
        if self.faults.shuts_down_at.is_some_and(|at| now >= at) {
            self.faults.shuts_down_at = None;
            self.power_off(now);
        }
        if let MachineState::BootingUntil(until) = self.machine_state
            && now >= until
        {
            self.machine_state = MachineState::Up;
            self.booted_at = now;
            self.etcd = ProcessState::RunningSince(now);
            self.kubelet = ProcessState::RunningSince(now);
            // A boot starts every service, even one that an operator stopped.
            self.faults.is_kubelet_stopped = false;
        }
        if !self.is_userspace_running() {
            return;
        }
        self.counters.advance_one_step(self.faults.slow_disk, self.faults.lacks_cpu());
        self.advance_services(now);
        self.advance_apiserver(etcd_serving, now);
        self.advance_kubelet(now);
    }

    fn advance_services(&mut self, now: MonotonicTime) {
        if let ProcessState::ExitedAt(at) = self.etcd
            && now.duration_since(at) >= SERVICE_RESTART_DELAY
        {
            let is_process_down =
                self.runs_single_process_kubernetes && matches!(self.kubelet, ProcessState::ExitedAt(_));
            let stays_down = self.faults.etcd_cannot_start || is_process_down;
            self.etcd = if stays_down { ProcessState::ExitedAt(now) } else { ProcessState::RunningSince(now) };
        }
        if let ProcessState::ExitedAt(at) = self.kubelet
            && now.duration_since(at) >= SERVICE_RESTART_DELAY
            && !self.faults.is_kubelet_stopped
            && !self.faults.runtime_hangs
        {
            self.kubelet = ProcessState::RunningSince(now);
        }
        // Talos also reports a process that hangs as running.
        if !matches!(self.kubelet, ProcessState::ExitedAt(_)) {
            self.kubelet_last_ran_at = now;
            self.faults.kubelet_restart_interrupted = false;
        }
    }

    fn advance_apiserver(&mut self, etcd_serving: bool, now: MonotonicTime) {
        let ProcessState::RunningSince(since) = self.apiserver else { return };
        let age = now.duration_since(since);
        let crashes_on_start = self.faults.apiserver_cannot_start && age >= Duration::from_secs(2);
        let etcd_timeout = !etcd_serving && age >= ETCD_CONNECT_TIMEOUT && age < ETCD_CONNECT_TIMEOUT * 2;
        let out_of_memory = self.next_oom_kill_at().is_some_and(|at| now >= at);
        if out_of_memory {
            self.log_oom_kill(now);
        }
        if crashes_on_start || etcd_timeout || out_of_memory {
            self.kill_apiserver(now);
            // The other causes take effect after some time, and no log names them.
            self.apiserver_exit_cause =
                if etcd_timeout && !crashes_on_start { ExitCause::EtcdUnreachable } else { ExitCause::Undetermined };
        }
    }

    fn advance_kubelet(&mut self, now: MonotonicTime) {
        let ProcessState::RunningSince(since) = self.kubelet else { return };
        let starts_nothing =
            self.faults.upgrading || self.faults.runtime_hangs || self.faults.static_pods_not_restarted;
        if now.duration_since(since) < KUBELET_SYNC_DELAY || now < since || starts_nothing {
            return;
        }
        if let ProcessState::ExitedAt(exited_at) = self.vip_agent
            && now.duration_since(exited_at) >= back_off_after(1)
        {
            self.vip_agent = ProcessState::RunningSince(now);
            self.vip_agent_container_count += 1;
        }
        if let ProcessState::ExitedAt(exited_at) = self.apiserver
            && !self.faults.image_unavailable
        {
            let (length, started) =
                *self.apiserver_back_off.get_or_insert((back_off_after(self.apiserver_exit_count), exited_at));
            if now.duration_since(started) >= length {
                self.apiserver = ProcessState::RunningSince(now);
                self.apiserver_container_count += 1;
                self.apiserver_back_off = None;
                self.liveness_failing_since = None;
            }
        }
    }

    /// The kubelet's liveness probe, if there is one.
    pub fn run_liveness_probe(&mut self, healthy: bool, now: MonotonicTime) {
        if !self.is_userspace_running()
            || !self.kubelet.is_running()
            || self.faults.runtime_hangs
            || matches!(self.apiserver, ProcessState::ExitedAt(_))
        {
            return;
        }
        let is_starting = matches!(
            self.apiserver,
            ProcessState::RunningSince(since) if now.duration_since(since) < APISERVER_READY_AFTER
        );
        if healthy || is_starting {
            self.liveness_failing_since = None;
            return;
        }
        let since = *self.liveness_failing_since.get_or_insert(now);
        if now.duration_since(since) >= LIVENESS_KILL_AFTER {
            if self.apiserver == ProcessState::Hung {
                // A hanging API server counts as one that ran.
                self.apiserver = ProcessState::RunningSince(since);
            }
            self.kill_apiserver(now);
        }
    }
}

/// Returns the kubelet's back-off after this many exits.
fn back_off_after(exits: u32) -> Duration {
    match exits {
        0 | 1 => Duration::from_millis(500),
        count => (INITIAL_BACK_OFF * 2_u32.saturating_pow(count - 2)).min(MAX_BACK_OFF),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run_until(node: &mut SimulatedNode, from_s: u64, to_s: u64, etcd_serving: bool) {
        for ms in (from_s * 1_000..to_s * 1_000).step_by(100) {
            node.advance(etcd_serving, MonotonicTime(ms));
        }
    }

    #[test]
    fn back_off_grows_without_etcd_and_resets_on_kubelet_restart() {
        let mut node = SimulatedNode::healthy(1, MonotonicTime(0));
        node.kill_apiserver(MonotonicTime(0));
        run_until(&mut node, 0, 300, false);
        let (length, _) = node.apiserver_back_off.unwrap();
        assert!(length >= Duration::from_secs(80), "{length:?}");
        node.restart_kubelet(MonotonicTime(300_000));
        run_until(&mut node, 300, 305, true);
        assert!(node.is_apiserver_ready(true, MonotonicTime(305_000)));
    }

    #[test]
    fn talos_restarts_crashed_kubelet_but_not_stopped_one() {
        let mut node = SimulatedNode::healthy(1, MonotonicTime(0));
        node.kill_kubelet(MonotonicTime(0));
        run_until(&mut node, 0, 6, true);
        assert!(node.kubelet.is_running());
        node.faults.is_kubelet_stopped = true;
        node.kill_kubelet(MonotonicTime(6_000));
        run_until(&mut node, 6, 60, true);
        assert!(!node.kubelet.is_running());
    }

    #[test]
    fn kubelet_restart_fixes_hung_kubelet_but_other_pod_faults_need_reboot() {
        let restart_after = |inject: fn(&mut SimulatedNode)| {
            let mut node = SimulatedNode::healthy(1, MonotonicTime(0));
            inject(&mut node);
            node.kill_apiserver(MonotonicTime(0));
            node.kill_vip_agent(MonotonicTime(0));
            run_until(&mut node, 0, 60, true);
            assert!(
                !node.is_apiserver_ready(true, MonotonicTime(60_000))
                    && !node.vip_agent.is_running()
                    && node.apiserver_back_off.is_none()
            );
            node.restart_kubelet(MonotonicTime(60_000));
            run_until(&mut node, 60, 70, true);
            node
        };
        let restarted = restart_after(|node| node.kubelet = ProcessState::Hung);
        assert!(restarted.is_apiserver_ready(true, MonotonicTime(70_000)) && restarted.vip_agent.is_running());
        for inject in [(|node| node.faults.static_pods_not_restarted = true) as fn(&mut SimulatedNode), |node| {
            node.faults.runtime_hangs = true
        }] {
            let mut node = restart_after(inject);
            assert!(!node.is_apiserver_ready(true, MonotonicTime(70_000)));
            node.reboot(MonotonicTime(70_000));
            run_until(&mut node, 70, 125, true);
            assert!(node.is_apiserver_ready(true, MonotonicTime(125_000)) && node.vip_agent.is_running());
        }
    }
}
