//! Observations: the only way in which the outside world enters the engine.
//!
//! A probe queries one target over one path with one deadline and returns one [`Observation`]. A failure of the target
//! is an observation like any other, never an error. [`ProbeOutcome::Unknown`] is neither healthy nor failed: it opens
//! no finding and closes none. `probing` implements the probes.

use std::fmt;
use std::time::Duration;

use crate::time::{MonotonicTime, UnixMs};

mod certificate;
mod cluster_api;
mod cluster_change;
mod compaction;
mod component_report;
mod consistency;
mod container_exit;
mod control_plane_objects;
mod counters;
mod etcd_data_version;
mod hypervisor;
mod jobs;
mod leader_election_leases;
mod log_faults;
mod machine_identity;
mod node;
mod node_leases;
mod node_setting;
mod oom_kills;
mod power;
mod probe_data;
mod probe_kind;
mod probe_samples;
mod required_probe;
mod tls;
mod workers;

pub use certificate::{CertificateFile, ServerCertificate, TlsServer, certificate_renewal_margin};
pub use cluster_api::{ClusterApiState, MachineReplacement};
pub use cluster_change::{ChangeScope, ClusterChange, ClusterChangeKind, NewWorkloads, StartedHostTask, Transition};
pub use compaction::CompactionProgress;
pub use component_report::{
    ComponentReport, ConfigApply, ConfigSummary, ConsumedResource, Consumers, ErrorClass, LogLevel, LogMessage,
    LogSummary, NodeProgram, ProcessEnd, ProcessExit,
};
pub use consistency::{BootProblems, NodeConsistency, ResourceUsage, ServiceAccountKeys, are_disjoint};
pub use container_exit::{ContainerExit, ExitCause};
pub use control_plane_objects::{ControlPlaneObjects, KubeletReport, MirrorPod, PodExit, VipLease};
pub use counters::{CounterIncrease, CounterKind, CounterSample};
pub use etcd_data_version::{ClusterUid, EtcdDataVersion};
pub use hypervisor::{
    DefibLocation, GuestUsage, HA_STATE_ERROR, HostTask, HypervisorHost, VirtualMachine, VmActivity, VmPermissions,
    VmState, VmStopInitiator,
};
pub use jobs::{Job, JobMiss, JobOutcome, JobResult};
pub use leader_election_leases::LeaderElectionLeases;
pub use log_faults::{DiskError, KernelLogFault, KernelLogFaultKind, PodStartFailure, PodStartFailureKind};
pub use machine_identity::{MachineIdentity, is_same_hostname};
pub use node::{
    LifecycleStage, ManualChange, MissingManifests, NodeAccessLevel, NodeService, NodeServices, ServiceRole,
    ServiceState,
};
pub use node_leases::NodeLeases;
pub use node_setting::{NodeSetting, SettingName};
pub use oom_kills::{MemoryConsumer, OomKill, OomReport, OomScope};
pub use power::PowerState;
pub use probe_data::{FromProbeData, ProbeData};
pub use probe_kind::{PROBES, ProbeConfigPrerequisite, ProbeKind, ProbeScope, ProbeSpec};
pub use probe_samples::{
    BackupVerdict, CountedObjects, CpuTimes, CredentialInfo, DefibSubsystemHealth, DiskStats, EtcdMember, EtcdMembers,
    EtcdMetrics, FilesystemUsage, HistogramSample, MachineMetrics, ReceivedLogsSummary, SnapshotInfo, SnapshotStatus,
    SwapStatus,
};
pub use required_probe::{RequiredProbes, TargetInCluster};
pub use tls::TlsFault;
pub use workers::{WorkerNode, WorkerPool, WorkerTalosReport, WorkerVm};

/// A cluster's name, as configured.
pub type ClusterId = String;

/// A node's name, as configured; the names of Kubernetes, Talos and etcd are expected to agree with it.
pub type NodeName = String;

/// The target of a probe.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ProbeTarget {
    /// One control-plane node of one cluster.
    Node(ClusterId, NodeName),
    /// A cluster's VIP.
    Vip(ClusterId),
    /// A cluster as a whole, for data such as its workers, its snapshots and defib's credentials.
    WholeCluster(ClusterId),
    /// A connectivity test address outside every cluster. It shows only whether defib's own network works.
    NetworkCheck(String),
}

impl ProbeTarget {
    /// The cluster to which this target belongs; `None` for a connectivity test address, which concerns all clusters.
    pub fn cluster(&self) -> Option<&ClusterId> {
        match self {
            ProbeTarget::Node(cluster, _) | ProbeTarget::Vip(cluster) | ProbeTarget::WholeCluster(cluster) => {
                Some(cluster)
            }
            ProbeTarget::NetworkCheck(_) => None,
        }
    }

    /// Returns the node's name, or `None` if the target is not a node.
    pub fn node(&self) -> Option<&NodeName> {
        match self {
            ProbeTarget::Node(_, node) => Some(node),
            ProbeTarget::Vip(_) | ProbeTarget::WholeCluster(_) | ProbeTarget::NetworkCheck(_) => None,
        }
    }
}

/// Formats the target's name in messages and JSON output. The released names `own` (the whole cluster) and `canary`
/// (a connectivity test address) never change.
impl fmt::Display for ProbeTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ProbeTarget::Node(_, node) => f.write_str(node),
            ProbeTarget::Vip(_) => f.write_str("vip"),
            ProbeTarget::WholeCluster(_) => f.write_str("own"),
            ProbeTarget::NetworkCheck(address) => write!(f, "canary {address}"),
        }
    }
}

/// How defib reaches a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ProbeAccessRoute {
    /// At the node's own address.
    NodeAddress,
    /// At the cluster's VIP.
    Vip,
    /// Through the load balancer at this port of the cluster's endpoint. Any node may answer.
    LoadBalancer(u16),
    /// Through the machine's Talos API, at the node's own address.
    TalosApi,
    /// Through defib's script on the node, over SSH.
    Ssh,
    /// Through the node's hypervisor, which responds even if the node does not.
    Hypervisor,
    /// Through the node's fence agent, which asks a BMC, a power switch or a hypervisor.
    FenceAgent,
    /// On defib's own disk, without any connection.
    LocalDisk,
    /// To an address outside the clusters.
    ExternalAddress,
    /// No request was sent: nothing indicates a change since the response to the request at `sent_at`.
    Cached,
}

impl ProbeAccessRoute {
    /// Whether the response does not come from the node, so that it also arrives while the node is down.
    pub(crate) fn is_out_of_band(self) -> bool {
        matches!(self, ProbeAccessRoute::Hypervisor | ProbeAccessRoute::FenceAgent)
    }
}

/// The result of one probe at one time.
#[derive(Clone, Debug, PartialEq)]
pub struct Observation {
    pub target: ProbeTarget,
    pub access_route: ProbeAccessRoute,
    pub kind: ProbeKind,
    /// When the request was sent.
    pub sent_at: MonotonicTime,
    /// When the response arrived, or the deadline passed.
    pub finished_at: MonotonicTime,
    pub outcome: ProbeOutcome,
}

impl Observation {
    /// Returns the node and its data, if the target is a node and responded with data.
    pub(crate) fn node_and_data(&self) -> Option<(&NodeName, &ProbeData)> {
        let ProbeOutcome::Succeeded(data) = &self.outcome else { return None };
        Some((self.target.node()?, data))
    }
}

/// The three possible results of a probe.
#[derive(Clone, Debug, PartialEq)]
pub enum ProbeOutcome {
    /// The target responded. The data may still show a fault.
    Succeeded(ProbeData),
    /// The target failed in a known way.
    Failed(ProbeFailure),
    /// The state of the target is unknown, and why.
    Unknown(UnknownStateCause),
}

impl ProbeOutcome {
    /// Whether defib's own network worked. A response timeout does not prove that: a request on an existing connection
    /// also times out if defib's network has failed since.
    pub(crate) fn proves_own_network_works(&self) -> bool {
        self.proves_machine_up() && *self != ProbeOutcome::Failed(ProbeFailure::Timeout(TimeoutStage::Response))
    }

    /// Whether anything at the target responded, at least its kernel.
    pub fn proves_machine_up(&self) -> bool {
        match self {
            ProbeOutcome::Succeeded(_)
            | ProbeOutcome::Unknown(
                UnknownStateCause::Unauthorized(_)
                | UnknownStateCause::NoCredential
                | UnknownStateCause::OutdatedAccess(_)
                | UnknownStateCause::UnsupportedStorageFormat(_),
            ) => true,
            ProbeOutcome::Failed(failure) => failure.proves_machine_up(),
            ProbeOutcome::Unknown(
                UnknownStateCause::LocalError(_) | UnknownStateCause::SshSetup(_) | UnknownStateCause::DefibOverloaded,
            ) => false,
        }
    }

    /// Whether the outcome is unknown because defib itself was late.
    pub fn is_due_to_defib_overload(&self) -> bool {
        matches!(self, ProbeOutcome::Unknown(UnknownStateCause::DefibOverloaded))
    }
}

/// Why the state of a target is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UnknownStateCause {
    /// The target refused defib's credential. It runs, but its state is unknown.
    Unauthorized(String),
    /// defib itself failed before it sent the request (an unreadable certificate, no free file descriptor).
    LocalError(String),
    /// The target accepts connections, and defib has no credential to query it.
    NoCredential,
    /// The target responded, but stores the data in a place or format that defib cannot read. Counts as not configured.
    UnsupportedStorageFormat(String),
    /// defib's role or node script predates this probe. Counts as not configured.
    OutdatedAccess(String),
    /// The SSH login or the node script does not work: a changed host key, no sudo, a missing program.
    SshSetup(String),
    /// The probe timed out while defib itself was late, so the target may have responded in time.
    DefibOverloaded,
}

impl fmt::Display for UnknownStateCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            UnknownStateCause::Unauthorized(detail) => write!(f, "defib's credential was rejected ({detail})"),
            UnknownStateCause::LocalError(detail) => write!(f, "the probe failed on defib's host with \"{detail}\""),
            UnknownStateCause::DefibOverloaded => f.write_str("defib is overloaded"),
            UnknownStateCause::NoCredential => f.write_str("the port is open but no credential is configured"),
            UnknownStateCause::UnsupportedStorageFormat(detail)
            | UnknownStateCause::OutdatedAccess(detail)
            | UnknownStateCause::SshSetup(detail) => f.write_str(detail),
        }
    }
}

/// The stage in which a deadline passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TimeoutStage {
    /// No TCP connection: the machine itself does not respond.
    Connect,
    /// The kernel accepted TCP, but the process did not complete the TLS handshake.
    Handshake,
    /// The request was sent, but no response arrived.
    Response,
}

/// How a target failed. The details are for display; decisions read only the variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeFailure {
    /// The port is closed: the machine answers, but the process does not run.
    ConnectionRefused,
    /// The connection was cut while in use.
    ConnectionReset,
    /// The network reports that there is no route (ICMP unreachable, no route).
    Unreachable,
    /// The deadline passed.
    Timeout(TimeoutStage),
    /// TLS failed.
    Tls {
        /// The kind of failure.
        fault: TlsFault,
        /// A human-readable description.
        detail: String,
    },
    /// An HTTP or gRPC status that means failure.
    ErrorStatus {
        /// The HTTP status, or the gRPC code.
        code: u16,
        /// The beginning of the server's message, bounded by the probe.
        detail: String,
    },
    /// The response exceeds the probe's size limit.
    ResponseTooLarge,
    /// The response is not in the expected protocol.
    MalformedResponse(String),
    /// The connection broke the protocol after it had begun.
    ProtocolViolation(String),
}

impl ProbeFailure {
    /// A stable short name, for the labels of metrics and for scenarios.
    pub fn name(&self) -> &'static str {
        match self {
            ProbeFailure::ConnectionRefused => "refused",
            ProbeFailure::ConnectionReset => "reset",
            ProbeFailure::Unreachable => "unreachable",
            ProbeFailure::Timeout(TimeoutStage::Connect) => "connect-timeout",
            ProbeFailure::Timeout(TimeoutStage::Handshake) => "handshake-timeout",
            ProbeFailure::Timeout(TimeoutStage::Response) => "response-timeout",
            ProbeFailure::Tls { .. } => "tls",
            ProbeFailure::ErrorStatus { .. } => "status",
            ProbeFailure::ResponseTooLarge => "too-large",
            ProbeFailure::MalformedResponse(_) => "garbage",
            ProbeFailure::ProtocolViolation(_) => "protocol",
        }
    }

    /// Whether the machine's kernel responded, even if no process did.
    pub fn proves_machine_up(&self) -> bool {
        !matches!(self, ProbeFailure::Unreachable | ProbeFailure::Timeout(TimeoutStage::Connect))
    }

    /// Whether the process certainly does not run: its port is closed.
    pub fn is_port_closed(&self) -> bool {
        matches!(self, ProbeFailure::ConnectionRefused)
    }

    /// Whether a server responded, but the response does not show the state of the target: an untrusted certificate, a
    /// rejected request, another protocol. The cause may be defib itself or something in between.
    pub fn is_unusable_response(&self) -> bool {
        match self {
            ProbeFailure::Tls { .. }
            | ProbeFailure::ErrorStatus { .. }
            | ProbeFailure::ResponseTooLarge
            | ProbeFailure::MalformedResponse(_)
            | ProbeFailure::ProtocolViolation(_) => true,
            ProbeFailure::ConnectionRefused
            | ProbeFailure::ConnectionReset
            | ProbeFailure::Unreachable
            | ProbeFailure::Timeout(_) => false,
        }
    }

    /// Whether the kernel accepted the connection and the process did not respond.
    pub fn is_process_unresponsive(&self) -> bool {
        matches!(self, ProbeFailure::Timeout(TimeoutStage::Handshake | TimeoutStage::Response))
    }
}

impl fmt::Display for ProbeFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ProbeFailure::ConnectionRefused => f.write_str("connection refused"),
            ProbeFailure::ConnectionReset => f.write_str("connection closed"),
            ProbeFailure::Unreachable => f.write_str("no route to host"),
            ProbeFailure::Timeout(TimeoutStage::Connect) => f.write_str("connection timed out"),
            ProbeFailure::Timeout(TimeoutStage::Handshake) => f.write_str("TLS handshake timed out"),
            ProbeFailure::Timeout(TimeoutStage::Response) => f.write_str("request timed out"),
            ProbeFailure::Tls { detail, .. } => write!(f, "TLS error \"{detail}\""),
            ProbeFailure::ResponseTooLarge => f.write_str("response too large"),
            ProbeFailure::MalformedResponse(detail) => write!(f, "malformed response \"{detail}\""),
            ProbeFailure::ProtocolViolation(detail) => write!(f, "protocol error \"{detail}\""),
            ProbeFailure::ErrorStatus { code, detail } if detail.is_empty() => write!(f, "status {code}"),
            ProbeFailure::ErrorStatus { code, detail } => write!(f, "status {code} \"{detail}\""),
        }
    }
}

/// One container, or sandbox, of a pod in `kube-system`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodContainer {
    /// The container's name, such as `kube-apiserver`.
    pub name: String,
    /// The pod as `namespace/name`.
    pub pod: String,
    /// The pod's UID. For a static pod, a hash of its manifest.
    pub pod_uid: String,
    /// The container's own ID.
    pub id: String,
    pub is_running: bool,
}

/// The static pod of the API server.
pub const APISERVER_POD_NAME: &str = "kube-apiserver";

/// The static pod of the controller manager.
pub const CONTROLLER_MANAGER_POD_NAME: &str = "kube-controller-manager";
/// The static pod of the scheduler.
pub const SCHEDULER_POD_NAME: &str = "kube-scheduler";

/// Whether any container of the API server runs.
pub fn is_apiserver_running(containers: &[PodContainer]) -> bool {
    containers.iter().any(|container| container.name == APISERVER_POD_NAME && container.is_running)
}

/// Whether the API server runs, and no container of another API server pod has exited. While an old pod holds the port,
/// the new one exits at every start.
pub fn apiserver_runs_without_port_conflict(containers: &[PodContainer]) -> bool {
    let apiservers = || containers.iter().filter(|container| container.name == APISERVER_POD_NAME);
    apiservers()
        .find(|container| container.is_running)
        .is_some_and(|running| apiservers().all(|container| container.pod_uid == running.pod_uid))
}

/// What a machine's logs say about an API server that does not run: the kubelet's log, the runtime's, and the dead
/// container's.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KubeletLog {
    /// The newest line about a back-off of the API server's container; `None`: the part that was read has no such line.
    pub apiserver_back_off: Option<CrashLoopBackOff>,
    /// Why the kubelet does not run that pod; `None`: its log does not say, or the kubelet has made progress since.
    pub pod_start_failure: Option<PodStartFailure>,
    /// Why the newest dead container exited; `None` if its log cannot be read.
    pub last_container_exit: Option<ContainerExit>,
}

/// A kubelet's crash-loop back-off for one container, from its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CrashLoopBackOff {
    /// The whole wait between two starts: 10 s, doubling to 300 s.
    pub wait_duration: Duration,
    /// How long before the observation's `sent_at` the *first* line with this length was written. The wait began then
    /// or a little earlier.
    pub first_log_line_age: Duration,
    /// How long before the observation's `sent_at` the newest such line was written. While it waits, the kubelet
    /// repeats the line at every sync, about every ten seconds.
    pub last_log_line_age: Duration,
}

/// The OOM kills, disk errors and stalls in a kernel's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KernelLog {
    /// The kills, the oldest first. Bounded by the probe, and by the size of the kernel's log.
    pub oom_kills: Vec<OomKill>,
    /// The failing disks and filesystems, each once.
    pub disk_errors: Vec<DiskError>,
    /// The newest hang or similar fault of each kind, such as a hung task or a CPU lockup.
    pub kernel_faults: Vec<KernelLogFault>,
    /// When Talos last got a machine configuration, by the machine's clock; `None`: the log does not say.
    pub machine_config_applied_at: Option<UnixMs>,
}

/// `Maintenance.Status` of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EtcdStatus {
    /// The ID of the etcd cluster; 0 if the member was probed through Talos, which does not report it.
    pub cluster_id: u64,
    /// The member's own ID.
    pub member_id: u64,
    /// The ID of the leader that this member follows; 0 if there is no leader.
    pub leader_id: u64,
    pub raft_term: u64,
    pub raft_index: u64,
    pub raft_applied_index: u64,
    pub db_size_bytes: u64,
    pub db_in_use_bytes: u64,
    /// Learners do not vote.
    pub is_learner: bool,
    /// Errors such as a missing leader or an alarm.
    pub errors: Vec<String>,
    pub version: String,
}

impl EtcdStatus {
    /// The members that have etcd's CORRUPT alarm; see [`Self::alarmed_members`].
    pub fn corrupt_members(&self) -> impl Iterator<Item = Option<u64>> {
        self.alarmed_members("CORRUPT")
    }

    /// Returns the IDs of the members that have this alarm, with `None` for an ID that cannot be parsed.
    pub fn alarmed_members(&self, alarm: &str) -> impl Iterator<Item = Option<u64>> {
        // The format of etcd is `memberID:NUMBER alarm:CORRUPT `.
        self.errors.iter().filter(move |error| error.contains(alarm)).map(|error| {
            let (_, rest) = error.split_once("memberID:")?;
            rest.split(' ').next()?.parse().ok()
        })
    }
}

/// `/livez?exclude=etcd` and `/readyz?verbose` of one API server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApiserverStatus {
    /// `/readyz` returned 200.
    pub is_ready: bool,
    /// `/livez?exclude=etcd` returned 200: the process itself is healthy, whatever the state of etcd.
    pub is_live: bool,
    /// The failing checks in the `/readyz` response. Bounded by the probe.
    pub failing_checks: Vec<String>,
    /// The latency of `/readyz`; the whole deadline if there was no response.
    pub readyz_latency: Duration,
    /// The SHA-256 of the serving certificate, in hex; each node has its own.
    pub certificate_sha256: String,
    /// When the serving certificate expires; `None` if it cannot be parsed.
    pub certificate_not_after: Option<UnixMs>,
}

/// The response at the VIP.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VipStatus {
    /// `/readyz` returned 200.
    pub is_ready: bool,
    /// The SHA-256 of the serving certificate, in hex. It shows which node holds the VIP.
    pub certificate_sha256: String,
    /// When the serving certificate expires; `None` if it cannot be parsed.
    pub certificate_not_after: Option<UnixMs>,
    /// How long the TCP connection took.
    pub connect_duration: Duration,
    /// How long the TLS handshake took.
    pub handshake_duration: Duration,
    /// The latency of `/readyz`.
    pub readyz_latency: Duration,
}
