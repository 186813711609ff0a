//! The metrics that the model's etcd members and machines report, accumulated over time.

use defib_engine::observation::{
    CpuTimes, EtcdMember, EtcdMembers, EtcdMetrics, FilesystemUsage, HistogramSample, MachineMetrics, NodeName,
};
use defib_engine::time::MonotonicTime;

use crate::node::SimulatedNode;
use crate::world::SIMULATION_START_TIME;
use crate::{ClusterModel, MODEL_TIME_STEP};

/// WAL writes per member in one time step.
const WRITES_PER_STEP: f64 = 2.0;
/// The uptime of a machine that has not rebooted since the model started.
const INITIAL_UPTIME_S: u64 = 3 * 24 * 3_600;
const GIB: u64 = 1 << 30;

/// The counters of one node.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct NodeCounters {
    /// Writes that took about a millisecond.
    fast_writes: f64,
    /// Writes that took about half a second.
    slow_writes: f64,
    steal_s: f64,
    busy_s: f64,
    idle_s: f64,
    heartbeat_failures: f64,
    /// Messages from its member that a peer did not receive.
    pub(super) peer_send_failures: f64,
}

impl NodeCounters {
    pub fn advance_one_step(&mut self, slow_disk: bool, starved: bool) {
        let step_s = MODEL_TIME_STEP.as_secs_f64();
        if slow_disk || starved {
            self.slow_writes += WRITES_PER_STEP;
            self.heartbeat_failures += 0.2;
        } else {
            self.fast_writes += WRITES_PER_STEP;
        }
        let (steal, busy) = if starved { (0.7, 0.3) } else { (0.0, 0.2) };
        self.steal_s += steal * step_s;
        self.busy_s += busy * step_s;
        self.idle_s += (1.0 - steal - busy) * step_s;
    }
}

impl ClusterModel {
    pub(super) fn member_list(&self) -> EtcdMembers {
        let member = |(name, node): (&NodeName, &SimulatedNode)| EtcdMember {
            id: node.number,
            name: name.clone(),
            is_learner: false,
            peer_urls: vec![format!("https://{name}:2380")],
            client_urls: vec![format!("https://{name}:2379")],
        };
        EtcdMembers { cluster_id: 1, members: self.nodes.iter().map(member).collect(), probed_address: None }
    }

    pub(super) fn etcd_metrics(&self, name: &NodeName, node: &SimulatedNode) -> EtcdMetrics {
        let fast = node.counters.fast_writes;
        let slow = node.counters.slow_writes;
        // The bucket bounds of etcd: from 1 ms, doubling.
        let bounds = (0..14).map(|exponent| 0.001 * f64::from(1 << exponent)).chain([f64::INFINITY]);
        let buckets = bounds.map(|bound| (bound, fast + if bound > 0.5 { slow } else { 0.0 })).collect();
        let writes = HistogramSample { buckets, sum: fast * 0.001 + slow * 0.5, count: fast + slow };
        EtcdMetrics {
            wal_fsync_duration: writes.clone(),
            backend_commit_duration: writes,
            has_leader: Some(self.etcd.serves_linearizable_reads(name)),
            is_leader: Some(self.etcd.leader.as_ref() == Some(name)),
            leader_changes: Some(to_f64(self.etcd.election_count)),
            heartbeat_send_failures: Some(node.counters.heartbeat_failures.floor()),
            peer_sent_failures: Some(node.counters.peer_send_failures),
            // In the model, every lost member shows in the failed messages.
            received_bytes_by_peer: Vec::new(),
            disconnected_peer_ids: Vec::new(),
            proposals_failed: Some(0.0),
            slow_apply_count: Some(0.0),
            peer_round_trip_time: HistogramSample::default(),
            quota_bytes: Some(2.0e9),
            db_size_bytes: Some(if node.faults.etcd_quota_reached { 2.0e9 } else { 4.0e7 }),
            db_in_use_bytes: Some(if node.faults.etcd_quota_reached { 1.99e9 } else { 3.0e7 }),
            resident_bytes: None,
            process_start_time_s: Some(to_f64(node.booted_at.0) / 1_000.0),
        }
    }

    fn boot_time_s(&self, node: &SimulatedNode) -> u64 {
        let start_s = u64::try_from(SIMULATION_START_TIME.0 / 1_000).unwrap_or(0);
        if node.booted_at == MonotonicTime(0) { start_s - INITIAL_UPTIME_S } else { start_s + node.booted_at.0 / 1_000 }
    }

    pub(super) fn machine_metrics(&self, node: &SimulatedNode) -> MachineMetrics {
        let counters = &node.counters;
        MachineMetrics {
            memory_total_bytes: node.memory_bytes,
            memory_available_bytes: node.memory_available_bytes(self.now),
            boot_time_s: self.boot_time_s(node),
            cpu_times: CpuTimes {
                user_s: counters.busy_s,
                idle_s: counters.idle_s,
                steal_s: counters.steal_s,
                ..CpuTimes::default()
            },
            load_average_1m: if node.faults.lacks_cpu() { 12.0 } else { 0.4 },
            load_average_5m: 0.4,
            load_average_15m: 0.4,
            processes_running: 1,
            processes_blocked: 0,
            disks: Vec::new(),
            filesystems: vec![FilesystemUsage {
                mount_point: "/var".to_owned(),
                size_bytes: 100 * GIB,
                available_bytes: 60 * GIB,
            }],
            swap: None,
            has_hardware_watchdog: Some(true),
            clock_offset_ms: Some(node.faults.clock_offset_ms),
            clock_uncertainty_ms: 2,
        }
    }
}

/// Converts a count, saturating at `u32::MAX`.
fn to_f64(count: u64) -> f64 {
    u32::try_from(count).map_or(f64::from(u32::MAX), f64::from)
}
