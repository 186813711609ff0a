//! Observations: the only way in which the outside world enters the engine.
//!
//! A probe asks one target over one path with one deadline and returns one [`Observation`]. A failure of the target is
//! an observation like any other, never an error. [`Seen::Unknown`] is neither healthy nor failed: it opens no finding
//! and closes none. Left out: how a probe asks (`observe`).

use std::fmt;
use std::time::Duration;

use crate::time::{Tick, UnixMs};

mod certificate;
mod change;
mod cluster_api;
mod ending;
mod figures;
mod hypervisor;
mod identity;
mod kind;
mod leaders;
mod memory;
mod node_leases;
mod tls;
mod trouble;
mod workers;

pub use certificate::{Served, ServerCertificate, renewed_before_end};
pub use change::{BegunTask, Changed, Sort, Workloads};
pub use cluster_api::{ClusterApi, Replaced};
pub use ending::{Cause, Ending};
pub use figures::{
    CpuTimes, Credential, Disk, EtcdMember, EtcdMembers, EtcdMetrics, Filesystem, Histogram, Logs, SafetyNets,
    Snapshot, Snapshots, TalosMachine,
};
pub use hypervisor::{
    DefibPlace, GuestUse, HA_ERROR, HostTask, HypervisorHost, Obeys, StoppedBy, VirtualMachine, VmState, Work,
};
pub use identity::Identity;
pub use kind::{Facts, Needs, PROBES, ProbeFacts, ProbeKind, ProbeSpec, SpeaksFor};
pub use leaders::Leaders;
pub use memory::{MemoryUser, OomKill, OomReport, RanOut};
pub use node_leases::NodeLeases;
pub use tls::TlsFault;
pub use trouble::{DiskError, Hindrance, PodTrouble, Stall, Stalled};
pub use workers::{Worker, WorkerMachine, WorkerVm, Workers};

/// A cluster's name, as configured.
pub type ClusterId = String;

/// A node's name, as configured; the names of Kubernetes, Talos and etcd are expected to agree with it.
pub type NodeName = String;

/// The target of a probe.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Target {
    /// One control-plane node of one cluster.
    Node(ClusterId, NodeName),
    /// A cluster's VIP.
    Vip(ClusterId),
    /// defib's own credentials for a cluster.
    Own(ClusterId),
    /// A network check address outside every cluster. It shows only whether defib's own network works.
    Canary(String),
}

impl Target {
    /// The cluster to which this target belongs; `None` for a network check address, which concerns all clusters.
    #[must_use]
    pub fn cluster(&self) -> Option<&ClusterId> {
        match self {
            Target::Node(cluster, _) | Target::Vip(cluster) | Target::Own(cluster) => Some(cluster),
            Target::Canary(_) => None,
        }
    }

    /// The node's name; `None`: the target is not a node.
    #[must_use]
    pub fn node(&self) -> Option<&NodeName> {
        match self {
            Target::Node(_, node) => Some(node),
            Target::Vip(_) | Target::Own(_) | Target::Canary(_) => None,
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Node(_, node) => f.write_str(node),
            Target::Vip(_) => f.write_str("vip"),
            Target::Own(_) => f.write_str("own"),
            Target::Canary(address) => write!(f, "canary {address}"),
        }
    }
}

/// How defib reaches a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Path {
    /// At the node's own address.
    Direct,
    /// At the cluster's VIP.
    Vip,
    /// Through the load balancer at this port of the cluster's endpoint. Any node may answer.
    LoadBalancer(u16),
    /// Through the machine's Talos API, at the node's own address.
    Talos,
    /// Through the hypervisor of the node, which answers even if the node does not.
    Hypervisor,
    /// On defib's own disk, without any connection.
    Own,
    /// To an address outside the clusters.
    Outside,
    /// Nothing was asked: Talos's watches report no change since the answer to the request at `sent`.
    Watch,
}

/// What one probe saw at one time.
#[derive(Clone, Debug, PartialEq)]
pub struct Observation {
    /// The target.
    pub target: Target,
    /// How it was reached.
    pub path: Path,
    /// The kind of probe.
    pub kind: ProbeKind,
    /// When the request was sent.
    pub sent: Tick,
    /// When the answer came, or the deadline passed.
    pub at: Tick,
    /// The result.
    pub seen: Seen,
}

/// The three possible results of a probe.
#[derive(Clone, Debug, PartialEq)]
pub enum Seen {
    /// The target answered. The facts may still show a fault.
    Healthy(Facts),
    /// The target failed in a known way.
    Unhealthy(Failure),
    /// The state of the target is unknown, and why.
    Unknown(Why),
}

impl Seen {
    /// Whether anything at the target answered, at least its kernel.
    #[must_use]
    pub fn answered(&self) -> bool {
        match self {
            Seen::Healthy(_) | Seen::Unknown(Why::Unauthorized(_) | Why::NoCredential | Why::Unreadable(_)) => true,
            Seen::Unhealthy(failure) => failure.proves_machine(),
            Seen::Unknown(Why::OwnSide(_)) => false,
        }
    }
}

/// Why the state of a target is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Why {
    /// The target refused defib's credential. It runs, but its state is unknown.
    Unauthorized(String),
    /// defib itself failed before it sent the request (an unreadable certificate, no free file descriptor).
    OwnSide(String),
    /// The target accepts connections, and defib has no credential to ask more.
    NoCredential,
    /// The target answered, but stores the data where or how defib cannot read it. This counts as not configured.
    Unreadable(String),
}

impl fmt::Display for Why {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Why::Unauthorized(detail) => write!(f, "defib's credential was refused: {detail}"),
            Why::OwnSide(detail) => write!(f, "on defib's side: {detail}"),
            Why::NoCredential => f.write_str("it takes connections; no credential is configured to ask it"),
            Why::Unreadable(detail) => f.write_str(detail),
        }
    }
}

/// The stage in which a deadline passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// No TCP connection: the machine itself does not answer.
    Connect,
    /// The kernel accepted TCP, but the process did not answer TLS.
    Handshake,
    /// Connected and asked, but no answer.
    Response,
}

/// How a target failed. Each value has a short detail for people. Decisions read only the variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The port is closed: the machine answers, but the process does not run.
    Refused,
    /// The connection was cut while in use.
    Reset,
    /// The network reports that there is no route (ICMP unreachable, no route).
    Unreachable,
    /// The deadline passed.
    Timeout(Stage),
    /// TLS failed.
    Tls {
        /// The kind of failure.
        fault: TlsFault,
        /// The same for people.
        detail: String,
    },
    /// An HTTP or gRPC status that means failure.
    Status {
        /// The HTTP status, or the gRPC code.
        code: u16,
        /// The beginning of the server's message, bounded by the probe.
        detail: String,
    },
    /// The answer has more bytes than the probe reads.
    TooLarge,
    /// The answer is not in the expected protocol.
    Garbage(String),
    /// The connection broke the protocol after it had begun.
    Protocol(String),
}

impl Failure {
    /// A stable short name, for the labels of metrics and for scenarios.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Failure::Refused => "refused",
            Failure::Reset => "reset",
            Failure::Unreachable => "unreachable",
            Failure::Timeout(Stage::Connect) => "connect-timeout",
            Failure::Timeout(Stage::Handshake) => "handshake-timeout",
            Failure::Timeout(Stage::Response) => "response-timeout",
            Failure::Tls { .. } => "tls",
            Failure::Status { .. } => "status",
            Failure::TooLarge => "too-large",
            Failure::Garbage(_) => "garbage",
            Failure::Protocol(_) => "protocol",
        }
    }

    /// Whether the machine's kernel answered, even if no process did.
    #[must_use]
    pub fn proves_machine(&self) -> bool {
        !matches!(self, Failure::Unreachable | Failure::Timeout(Stage::Connect))
    }

    /// Whether the process certainly does not run: its port is closed.
    #[must_use]
    pub fn proves_absent(&self) -> bool {
        matches!(self, Failure::Refused)
    }

    /// Whether a server answered, but the answer does not show the state of the target: an untrusted certificate, a
    /// refused request, another protocol. The cause may be defib itself or something in between.
    #[must_use]
    pub fn is_unreadable(&self) -> bool {
        match self {
            Failure::Tls { .. }
            | Failure::Status { .. }
            | Failure::TooLarge
            | Failure::Garbage(_)
            | Failure::Protocol(_) => true,
            Failure::Refused | Failure::Reset | Failure::Unreachable | Failure::Timeout(_) => false,
        }
    }

    /// Whether the kernel accepted the connection and the process did not answer.
    #[must_use]
    pub fn is_silence(&self) -> bool {
        matches!(self, Failure::Timeout(Stage::Handshake | Stage::Response))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Refused => f.write_str("connection refused"),
            Failure::Reset => f.write_str("connection closed"),
            Failure::Unreachable => f.write_str("no route to it"),
            Failure::Timeout(Stage::Connect) => f.write_str("connection timed out"),
            Failure::Timeout(Stage::Handshake) => f.write_str("TLS handshake timed out"),
            Failure::Timeout(Stage::Response) => f.write_str("response timed out"),
            Failure::Tls { detail, .. } => write!(f, "TLS: {detail}"),
            Failure::TooLarge => f.write_str("the answer is too large"),
            Failure::Garbage(detail) => write!(f, "unreadable answer: {detail}"),
            Failure::Protocol(detail) => write!(f, "broken answer: {detail}"),
            Failure::Status { code, detail } if detail.is_empty() => write!(f, "status {code}"),
            Failure::Status { code, detail } => write!(f, "status {code}: {detail}"),
        }
    }
}

/// `ServiceList` and `Version` of one machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TalosServices {
    /// Talos's version tag, such as `v1.13.2`.
    pub version: String,
    /// The services, by their id.
    pub services: Vec<Service>,
}

impl TalosServices {
    /// The service with this ID.
    #[must_use]
    pub fn service(&self, id: &str) -> Option<&Service> {
        self.services.iter().find(|service| service.id == id)
    }
}

/// One service of Talos.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Service {
    /// `kubelet`, `etcd`, `containerd`, …
    pub id: String,
    /// The state, in Talos's word: `Running`, `Preparing`, `Waiting`, `Finished`, `Failed`, …
    pub state: String,
    /// Whether it is healthy by Talos's own check; `None`: Talos does not know.
    pub healthy: Option<bool>,
    /// When the service started or ended, by the machine's clock; `None`: its history does not say.
    pub ran_at: Option<UnixMs>,
    /// The last event of its history, in Talos's words; empty if there is none.
    pub said: String,
    /// It has passed Talos's health check since it last started.
    pub was_healthy: bool,
}

impl Service {
    /// Whether Talos runs it.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.state == "Running"
    }

    /// Whether it has crashed, and Talos starts it again in a moment. `Waiting` also stands for a service that waits
    /// for another one before its first start.
    #[must_use]
    pub fn has_crashed(&self) -> bool {
        self.state == "Waiting" && ["Error running ", "Runner "].iter().any(|words| self.said.starts_with(words))
    }

    /// Whether it has crashed, or could not be started. If not, it was stopped, or waits for something.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.has_crashed() || self.state == "Failed"
    }

    /// Whether it has ended and Talos does not start it again by itself.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        matches!(self.state.as_str(), "Finished" | "Failed")
    }
}

/// One container, or sandbox, of a pod in `kube-system`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Container {
    /// The container's name, such as `kube-apiserver`.
    pub name: String,
    /// The pod as `namespace/name`.
    pub pod: String,
    /// The pod's UID. For a static pod, a hash of its manifest.
    pub pod_uid: String,
    /// The container's own ID.
    pub id: String,
    /// It runs.
    pub running: bool,
}

/// The static pod of the API server.
pub const APISERVER: &str = "kube-apiserver";

/// The static pods of which only one copy at a time is active.
pub const CONTROLLER_MANAGER: &str = "kube-controller-manager";
/// See [`CONTROLLER_MANAGER`].
pub const SCHEDULER: &str = "kube-scheduler";

/// Whether any container of the API server runs.
#[must_use]
pub fn apiserver_runs(containers: &[Container]) -> bool {
    containers.iter().any(|container| container.name == APISERVER && container.running)
}

/// Whether the API server runs, and no container of another pod of it has ended. While an old one keeps the port, the
/// new one ends at every start.
#[must_use]
pub fn apiserver_runs_alone(containers: &[Container]) -> bool {
    let all = || containers.iter().filter(|container| container.name == APISERVER);
    all().find(|one| one.running).is_some_and(|runs| all().all(|one| one.pod_uid == runs.pod_uid))
}

/// What a machine's logs say about an API server that does not run: the kubelet's log, the runtime's, and the dead
/// container's.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KubeletLog {
    /// The newest line about a back-off of the API server's container; `None`: the part that was read has no such line.
    pub back_off: Option<BackOff>,
    /// Why the kubelet does not run that pod; `None`: its log does not say, or the kubelet has made progress since.
    pub trouble: Option<PodTrouble>,
    /// Why the newest dead container ended; `None`: its log cannot be read.
    pub ended: Option<Ending>,
}

/// A kubelet's crash-loop back-off for one container, from its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackOff {
    /// The whole wait between two starts: 10 s, doubling to 300 s.
    pub length: Duration,
    /// How long before the observation's `sent` the *first* line with this length was written. The wait began then or a
    /// little earlier.
    pub first_said_ago: Duration,
    /// How long before the observation's `sent` the newest such line was written. While it waits, the kubelet repeats
    /// the line at every sync, about every ten seconds.
    pub last_said_ago: Duration,
}

/// What a kernel's log says about processes that were killed because memory ran out, about failing disks, and about
/// hangs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KernelLog {
    /// The kills, the oldest first. Bounded by the probe, and by the size of the kernel's log.
    pub oom_kills: Vec<OomKill>,
    /// The failing disks and filesystems, each once.
    pub disk_errors: Vec<DiskError>,
    /// What hung, the newest of each sort.
    pub stalls: Vec<Stall>,
    /// When Talos last got a machine configuration, by the machine's clock; `None`: the log does not say.
    pub configured: Option<UnixMs>,
}

/// `Maintenance.Status` of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EtcdStatus {
    /// The ID of the etcd cluster; 0 if the member was asked through Talos, which does not report it.
    pub cluster_id: u64,
    /// The member's own ID.
    pub member_id: u64,
    /// The leader that it follows; 0: no leader.
    pub leader: u64,
    /// Its raft term.
    pub term: u64,
    /// Its raft index.
    pub index: u64,
    /// Its applied raft index.
    pub applied_index: u64,
    /// Bytes of its database file.
    pub db_size_bytes: u64,
    /// Bytes of the file that are in use.
    pub db_in_use_bytes: u64,
    /// It is a learner, so it does not vote.
    pub learner: bool,
    /// Its errors: a missing leader, alarms.
    pub errors: Vec<String>,
    /// Its version.
    pub version: String,
}

impl EtcdStatus {
    /// The members that the alarm CORRUPT names; see [`Self::alarmed`].
    pub fn corrupt(&self) -> impl Iterator<Item = Option<u64>> {
        self.alarmed("CORRUPT")
    }

    /// The members that this alarm names, as this member reports it. A `None` stands for a member that cannot be read.
    pub fn alarmed(&self, alarm: &str) -> impl Iterator<Item = Option<u64>> {
        // The format of etcd is `memberID:NUMBER alarm:CORRUPT `.
        self.errors.iter().filter(move |error| error.contains(alarm)).map(|error| {
            let (_, rest) = error.split_once("memberID:")?;
            rest.split(' ').next()?.parse().ok()
        })
    }
}

/// `/livez?exclude=etcd` and `/readyz?verbose` of one API server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Apiserver {
    /// `/readyz` answered 200.
    pub ready: bool,
    /// `/livez?exclude=etcd` answered 200: the process itself is healthy, whatever the state of etcd.
    pub live: bool,
    /// The failing checks in the answer of `/readyz`. Bounded by the probe.
    pub failing: Vec<String>,
    /// How long `/readyz` took to answer; the whole deadline if no answer came.
    pub took: Duration,
    /// The SHA-256 of the serving certificate, in hex; each node has its own.
    pub certificate_sha256: String,
    /// Until when the serving certificate is valid; `None`: it cannot be read.
    pub certificate_not_after: Option<UnixMs>,
}

/// The answer at the VIP.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Vip {
    /// `/readyz` answered 200.
    pub ready: bool,
    /// The SHA-256 of the serving certificate, in hex. It shows which node holds the VIP.
    pub certificate_sha256: String,
    /// Until when the serving certificate is valid; `None`: it cannot be read.
    pub certificate_not_after: Option<UnixMs>,
    /// How long the TCP connection took.
    pub connect: Duration,
    /// How long the TLS handshake took.
    pub handshake: Duration,
    /// How long `/readyz` took to answer.
    pub response: Duration,
}
