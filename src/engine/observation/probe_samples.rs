//! Samples that targets report: etcd's metrics, a machine's counters, and defib's own certificates.
//!
//! Every type here is one sample. What needs two samples (a rate, a quantile over a window) is in `probe_history` and
//! `quantile`.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{KernelLog, NodeName};
use crate::time::UnixMs;

/// The members of an etcd cluster, as one member has them in its own data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EtcdMembers {
    /// The ID of the etcd cluster.
    pub cluster_id: u64,
    /// The members, in the order of the answer. Bounded by the probe.
    pub members: Vec<EtcdMember>,
    /// The address that defib probed. `None` in recordings of older versions.
    pub probed_address: Option<String>,
}

/// One member of an etcd cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EtcdMember {
    pub id: u64,
    /// Its name; empty for a member that was added and never started.
    pub name: String,
    /// Learners do not vote.
    pub is_learner: bool,
    /// The URLs for other members.
    pub peer_urls: Vec<String>,
    /// The URLs for clients.
    pub client_urls: Vec<String>,
}

/// One scrape of a member's metrics. Counters are cumulative since the process started. A missing metric is `None`, or
/// a histogram without buckets.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct EtcdMetrics {
    /// `etcd_disk_wal_fsync_duration_seconds`.
    pub wal_fsync_duration: HistogramSample,
    /// `etcd_disk_backend_commit_duration_seconds`.
    pub backend_commit_duration: HistogramSample,
    /// `etcd_server_has_leader`.
    pub has_leader: Option<bool>,
    /// `etcd_server_is_leader`.
    pub is_leader: Option<bool>,
    /// `etcd_server_leader_changes_seen_total`.
    pub leader_changes: Option<f64>,
    /// `etcd_server_heartbeat_send_failures_total`: heartbeats that the leader itself sent late.
    pub heartbeat_send_failures: Option<f64>,
    /// `etcd_network_peer_sent_failures_total`, summed over its peers.
    pub peer_sent_failures: Option<f64>,
    /// `etcd_network_peer_received_bytes_total`, by the ID of the sending member. Bounded by the probe.
    pub received_bytes_by_peer: Vec<(u64, f64)>,
    /// The IDs of the members for which `etcd_network_active_peers` is 0. Bounded by the probe.
    pub disconnected_peer_ids: Vec<u64>,
    /// `etcd_server_proposals_failed_total`.
    pub proposals_failed: Option<f64>,
    /// `etcd_server_slow_apply_total`.
    pub slow_apply_count: Option<f64>,
    /// `etcd_network_peer_round_trip_time_seconds`, summed over its peers.
    pub peer_round_trip_time: HistogramSample,
    /// `etcd_server_quota_backend_bytes`.
    pub quota_bytes: Option<f64>,
    /// `etcd_mvcc_db_total_size_in_bytes`.
    pub db_size_bytes: Option<f64>,
    /// `etcd_mvcc_db_total_size_in_use_in_bytes`.
    pub db_in_use_bytes: Option<f64>,
    /// `process_start_time_seconds`, since 1970.
    pub process_start_time_s: Option<f64>,
    /// `process_resident_memory_bytes`.
    pub resident_bytes: Option<f64>,
}

/// A Prometheus histogram at one time.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HistogramSample {
    /// Each bucket's upper bound in seconds, in rising order, `+inf` last; and how many observations are at or below it
    /// since the process began.
    pub buckets: Vec<(f64, f64)>,
    /// The sum of all observations, in seconds.
    pub sum: f64,
    /// The number of observations.
    pub count: f64,
}

/// One sample of a machine's own metrics.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MachineMetrics {
    pub memory_total_bytes: u64,
    /// The memory that is available without swapping (`MemAvailable`).
    pub memory_available_bytes: u64,
    /// When its kernel started, in seconds since 1970 by the machine's own clock.
    pub boot_time_s: u64,
    /// How its CPUs spent their time since then.
    pub cpu_times: CpuTimes,
    pub load_average_1m: f64,
    pub load_average_5m: f64,
    pub load_average_15m: f64,
    /// Processes that run or are ready to run.
    pub processes_running: u64,
    /// Processes that wait for a disk.
    pub processes_blocked: u64,
    /// Its disks; bounded by the probe.
    pub disks: Vec<DiskStats>,
    /// The filesystems on its own disks. Bounded by the probe; empty if Talos did not report them.
    pub filesystems: Vec<FilesystemUsage>,
    /// `None` if swap is off, and on Talos.
    pub swap: Option<SwapStatus>,
    /// Whether a hardware watchdog is active; `None` if the node did not report it.
    pub has_hardware_watchdog: Option<bool>,
    /// Its clock minus defib's clock; `None` if the time was not queried.
    pub clock_offset_ms: Option<i64>,
    /// The offset may be wrong by this much: half the round trip.
    pub clock_uncertainty_ms: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SwapStatus {
    pub used_bytes: u64,
    /// Whether the kubelet's settings lack `failSwapOn: false`, so that the kubelet exits at its next start.
    pub is_rejected_by_kubelet: bool,
}

/// How all CPUs spent their time, in seconds since the kernel started.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct CpuTimes {
    /// In normal processes.
    pub user_s: f64,
    /// In processes of low priority.
    pub nice_s: f64,
    /// In the kernel.
    pub system_s: f64,
    /// Idle.
    pub idle_s: f64,
    /// Idle, while a process waited for a disk.
    pub iowait_s: f64,
    /// In interrupts.
    pub irq_s: f64,
    /// In deferred interrupts.
    pub softirq_s: f64,
    /// Ready to run, while the hypervisor gave the CPU to others.
    pub steal_s: f64,
}

impl CpuTimes {
    pub fn total_s(&self) -> f64 {
        self.user_s
            + self.nice_s
            + self.system_s
            + self.idle_s
            + self.iowait_s
            + self.irq_s
            + self.softirq_s
            + self.steal_s
    }
}

/// One disk's counters since the kernel started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskStats {
    /// Its name, such as `sda`.
    pub name: String,
    pub writes_completed: u64,
    /// The sum of the durations of these writes.
    pub write_time_ms: u64,
    pub io_in_progress: u64,
    /// Time with at least one request in progress.
    pub io_time_ms: u64,
}

impl DiskStats {
    pub const MAX_PER_MACHINE: usize = 64;

    /// Returns the first block devices that are not backed by files or memory.
    pub fn take_non_virtual_disks(devices: impl Iterator<Item = Self>) -> Vec<Self> {
        let is_virtual = |device: &Self| ["loop", "ram"].iter().any(|prefix| device.name.starts_with(prefix));
        devices.filter(|device| !is_virtual(device)).take(Self::MAX_PER_MACHINE).collect()
    }
}

/// One filesystem on a machine's own disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FilesystemUsage {
    /// Where it is mounted, such as `/var`.
    pub mount_point: String,
    pub size_bytes: u64,
    pub available_bytes: u64,
}

/// One of defib's own certificates for a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CredentialInfo {
    /// What it is for: `kubernetes`, `etcd` or `talos`.
    pub target_service: String,
    /// When the certificate expires; `None` if it cannot be read.
    pub not_after: Option<UnixMs>,
    /// `None` if the credential is usable.
    pub unusable_reason: Option<String>,
    /// The organizations in its certificate: for Talos the roles, for Kubernetes the groups.
    pub groups: Vec<String>,
    /// What it allows on the nodes. `None` if it is not for the nodes, or names no role.
    pub node_api_access_level: Option<super::NodeAccessLevel>,
    /// Its file names the cluster's VIP as the server address.
    pub has_vip_as_server_address: bool,
    /// The port at which defib uses it. `None` in recordings of older versions; the same applies to all fields below.
    pub server_port: Option<u16>,
    /// The file with its certificate.
    pub certificate_file: Option<String>,
    /// The file with the CA certificates of the servers at which defib uses it.
    pub ca_file: Option<String>,
    /// Until when the last of these CA certificates is valid.
    pub ca_not_after: Option<UnixMs>,
    /// The total validity period of defib's certificate.
    pub validity_period: Option<Duration>,
}

/// The scheduled snapshots of one cluster's etcd on the disk of defib's host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotStatus {
    /// The interval between two snapshots.
    pub interval: Duration,
    /// The newest intact backup of this cluster that is not dated in the future.
    pub newest_snapshot: Option<SnapshotInfo>,
    /// `None` if the last attempt succeeded.
    pub last_error: Option<String>,
    /// `None` if there is no snapshot.
    pub newest_verdict: Option<BackupVerdict>,
    /// When the newest backup that passed its checks was taken.
    pub last_good_at: Option<UnixMs>,
    pub is_last_good_encrypted: bool,
    /// `None` if the last attempt to update the bucket succeeded.
    pub upload_error: Option<String>,
    /// The paths of the first few backups that differ from their records.
    pub damaged_files: Vec<String>,
    /// The paths of the first few backups that are dated in the future.
    pub future_files: Vec<String>,
    /// There is a bucket, but neither a key to encrypt to nor the permission to upload without one.
    pub is_upload_withheld: bool,
}

/// What the check of an intact backup found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupVerdict {
    Good,
    /// It has no namespace `kube-system`.
    Empty,
    /// Its cluster is not that of the last good backup.
    OtherCluster,
    /// It has far fewer objects than the last good backup.
    LostObjects {
        before: u64,
        after: u64,
        kind: CountedObjects,
    },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CountedObjects {
    #[default]
    All,
    Secrets,
    Namespaces,
    Nodes,
}

/// Completes the sentence "The backup ...".
impl std::fmt::Display for BackupVerdict {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            BackupVerdict::Good => f.write_str("is good"),
            BackupVerdict::Empty => f.write_str("is empty"),
            BackupVerdict::OtherCluster => f.write_str("is of another cluster than the last good one"),
            BackupVerdict::LostObjects { before, after, kind } => {
                let objects = match kind {
                    CountedObjects::All => "objects",
                    CountedObjects::Secrets => "Secrets",
                    CountedObjects::Namespaces => "namespaces",
                    CountedObjects::Nodes => "nodes",
                };
                write!(f, "has lost {} of {before} {objects}", before.saturating_sub(*after))
            }
        }
    }
}

/// The health of what defib keeps ready for an outage: the API fallback, its kubeconfig, the receivers,
/// `metrics-listen`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DefibSubsystemHealth {
    /// For each one that does not work: a sentence with its key in the configuration, and the cause.
    pub problems: Vec<String>,
}

/// One stored snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotInfo {
    /// When it was taken, by the clock of defib's host.
    pub taken_at: UnixMs,
    /// The size of its file.
    pub size_bytes: u64,
}

/// The log lines that machines send to defib (Talos's `machine.logging` and `KmsgLogConfig`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReceivedLogsSummary {
    /// How long defib had been listening at the time of the probe.
    pub listening_duration: Duration,
    /// The age of each node's last line at the time of the probe. A node that never sent a line is absent.
    pub last_line_age: BTreeMap<NodeName, Duration>,
    /// The events in each node's kernel lines of the last hour, if any. Anybody can send such a line, so only
    /// `ClusterView::with_unauthenticated_kernel_log` reads this.
    pub unauthenticated_kernel_logs: BTreeMap<NodeName, KernelLog>,
}
