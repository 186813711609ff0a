//! The table of probes: one row for each kind, with all values that are the same for every target; and the facts that
//! each kind returns.
//!
//! The settings, the observer, the model and the reference all read this table. To add a kind, add a row here. Left
//! out: how a kind is asked (`observe::poll`).

use std::time::Duration;

use super::{
    Apiserver, ClusterApi, ClusterId, Container, Credential, EtcdMembers, EtcdMetrics, EtcdStatus, HypervisorHost,
    Identity, KernelLog, KubeletLog, Leaders, Logs, NodeLeases, NodeName, Path, SafetyNets, ServerCertificate,
    Snapshots, TalosMachine, TalosServices, Target, Vip, VirtualMachine, Workers, Workloads,
};

/// One kind of probe.
#[derive(Clone, Copy, Debug)]
pub struct ProbeSpec {
    /// The kind that this row describes.
    pub kind: ProbeKind,
    /// What is asked, as in the reference.
    pub asks: &'static str,
    /// The public name, as in scenarios, metrics and the reference.
    pub name: &'static str,
    /// The subject of the probe, in words that follow `defib has not checked`.
    pub noun: &'static str,
    /// For how many targets one answer counts.
    pub speaks_for: SpeaksFor,
    /// How the target is reached. Kinds with [`Needs::EtcdOrTalos`] go through Talos if there is no credential for
    /// etcd.
    pub path: Path,
    /// What the configuration of a cluster must contain.
    pub needs: Needs,
    /// How often the daemon asks in normal operation.
    pub every: Duration,
    /// The deadline for the whole exchange.
    pub deadline: Duration,
    /// The facts that it returns, without content. The model and the tests use them when the content does not matter.
    pub facts: fn() -> Facts,
}

/// For how many targets one answer counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpeaksFor {
    /// The node of the probe.
    Node,
    /// Every node on one host. The answer is handed in for each of them.
    NodesOfHost,
    /// The cluster's VIP.
    Vip,
    /// The cluster as a whole. It is read from defib's own disk, or through any one node.
    Cluster,
    /// No cluster: it shows whether defib's own network works.
    Observer,
}

/// What must be configured before defib can ask a kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    /// Only an address.
    Nothing,
    /// Any of the three credentials.
    Credential,
    /// The credential for the API servers.
    Kubernetes,
    /// The credential for Talos.
    Talos,
    /// The credential for etcd.
    Etcd,
    /// The credential for etcd, or the one for Talos, which passes the request on.
    EtcdOrTalos,
    /// The credential for the API servers, or the one for etcd.
    KubernetesOrEtcd,
    /// A port with etcd's metrics.
    EtcdMetrics,
    /// A schedule for snapshots.
    Snapshots,
    /// Only a running defib, which knows its own listeners and receivers.
    Program,
    /// A receiver for the machines' logs, and machines that run Talos.
    Logs,
    /// A hypervisor.
    Hypervisor,
    /// The cluster in which Cluster API runs.
    ClusterApi,
}

macro_rules! probes {
    ($(#[doc = $asks:literal] $kind:ident { $($field:ident: $value:expr),+ $(,)? })+) => {
        /// The kinds of probe, in the order in which `check` lists them.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum ProbeKind {
            $(#[doc = $asks] $kind,)+
        }

        /// Every kind of probe, in the order of [`ProbeKind`].
        pub static PROBES: &[ProbeSpec] =
            &[$(ProbeSpec { kind: ProbeKind::$kind, asks: $asks, $($field: $value),+ }),+];

        impl ProbeKind {
            /// Every kind, in order.
            pub const ALL: [ProbeKind; [$(ProbeKind::$kind),+].len()] = [$(ProbeKind::$kind),+];
        }
    };
}

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

probes! {
    /// Talos's services, their state and health, and the Talos version (`ServiceList`, `Version`).
    TalosServices {
        noun: "Talos's services",
        name: "talos.services", speaks_for: SpeaksFor::Node, path: Path::Talos, needs: Needs::Talos,
        every: ms(5_000), deadline: ms(3_000), facts: || Facts::TalosServices(Default::default()),
    }
    /// The containers of the static pods (Talos `Containers`).
    TalosContainers {
        noun: "the containers",
        name: "talos.containers", speaks_for: SpeaksFor::Node, path: Path::Talos, needs: Needs::Talos,
        every: ms(5_000), deadline: ms(3_000), facts: || Facts::TalosContainers(Vec::new()),
    }
    /// The last lines of the kubelet's log (Talos `Logs`).
    TalosKubeletLog {
        noun: "the kubelet's log",
        name: "talos.kubelet-log", speaks_for: SpeaksFor::Node, path: Path::Talos, needs: Needs::Talos,
        every: ms(5_000), deadline: ms(3_000), facts: || Facts::TalosKubeletLog(Default::default()),
    }
    /// Memory and CPU of the machine (Talos `Memory`, `SystemStat`). Load and clock every 30 s, disks every 5 minutes.
    TalosMachine {
        noun: "the machine's CPU, memory and disks",
        name: "talos.machine", speaks_for: SpeaksFor::Node, path: Path::Talos, needs: Needs::Talos,
        every: ms(10_000), deadline: ms(3_000), facts: || Facts::TalosMachine(Default::default()),
    }
    /// The kernel log: OOM kills, disk errors, hung tasks, clock source (Talos `Dmesg`).
    TalosDmesg {
        noun: "the kernel log",
        name: "talos.dmesg", speaks_for: SpeaksFor::Node, path: Path::Talos, needs: Needs::Talos,
        every: ms(30_000), deadline: ms(3_000), facts: || Facts::TalosDmesg(Default::default()),
    }
    /// The member's status: leader, term, alarms, database size (etcd `Maintenance.Status`). It needs no quorum.
    EtcdStatus {
        noun: "etcd's status",
        name: "etcd.status", speaks_for: SpeaksFor::Node, path: Path::Direct, needs: Needs::EtcdOrTalos,
        every: ms(1_000), deadline: ms(1_500), facts: || Facts::EtcdStatus(Default::default()),
    }
    /// A read of the member's own data (etcd serializable `Range`). It needs no quorum.
    EtcdReadSerializable {
        noun: "etcd's own data",
        name: "etcd.read-serializable", speaks_for: SpeaksFor::Node, path: Path::Direct, needs: Needs::Etcd,
        every: ms(2_000), deadline: ms(1_500), facts: || Facts::EtcdRead { took: Duration::ZERO },
    }
    /// A read that needs quorum, through this member (etcd linearizable `Range`). defib waits less than etcd's own 7 s.
    EtcdReadLinearizable {
        noun: "reads from etcd",
        name: "etcd.read-linearizable", speaks_for: SpeaksFor::Node, path: Path::Direct, needs: Needs::EtcdOrTalos,
        every: ms(2_000), deadline: ms(2_500), facts: || Facts::EtcdRead { took: Duration::ZERO },
    }
    /// The list of etcd's members, as this member has it (`MemberList`).
    EtcdMembers {
        noun: "etcd's member list",
        name: "etcd.members", speaks_for: SpeaksFor::Node, path: Path::Direct, needs: Needs::EtcdOrTalos,
        every: ms(10_000), deadline: ms(2_000), facts: || Facts::EtcdMembers(Default::default()),
    }
    /// etcd's Prometheus metrics: disk latency, heartbeats, database size and its limit.
    EtcdMetrics {
        noun: "etcd's metrics",
        name: "etcd.metrics", speaks_for: SpeaksFor::Node, path: Path::Direct, needs: Needs::EtcdMetrics,
        every: ms(10_000), deadline: ms(3_000), facts: || Facts::EtcdMetrics(Default::default()),
    }
    /// `/livez?exclude=etcd` and `/readyz?verbose` of the API server. Each of its checks may wait 2 s for etcd.
    Apiserver {
        noun: "the API server",
        name: "apiserver", speaks_for: SpeaksFor::Node, path: Path::Direct, needs: Needs::Kubernetes,
        every: ms(1_000), deadline: ms(5_000), facts: || Facts::Apiserver(Default::default()),
    }
    /// `/readyz` at the virtual address (VIP), over a new connection.
    Vip {
        noun: "the VIP",
        name: "vip", speaks_for: SpeaksFor::Vip, path: Path::Vip, needs: Needs::Kubernetes,
        every: ms(1_000), deadline: ms(5_000), facts: || Facts::Vip(Default::default()),
    }
    /// defib's own certificates on its disk: when they expire, and what they allow.
    Credentials {
        noun: "its own certificates",
        name: "credentials", speaks_for: SpeaksFor::Cluster, path: Path::Own, needs: Needs::Credential,
        every: ms(60_000), deadline: ms(2_000), facts: || Facts::Credentials(Vec::new()),
    }
    /// The etcd snapshots on the disk of defib's host.
    Snapshots {
        noun: "the etcd snapshots",
        name: "snapshots", speaks_for: SpeaksFor::Cluster, path: Path::Own, needs: Needs::Snapshots,
        every: ms(30_000), deadline: ms(2_000), facts: || Facts::Snapshots(Default::default()),
    }
    /// When the last log line came from each machine, and what its kernel's lines say. They are read from defib's disk.
    Logs {
        noun: "the received logs",
        name: "logs", speaks_for: SpeaksFor::Cluster, path: Path::Own, needs: Needs::Logs,
        every: ms(5_000), deadline: ms(2_000), facts: || Facts::Logs(Default::default()),
    }
    /// A TCP connection to an address outside the clusters (`canaries`): does defib's own network work?
    Canary {
        noun: "the network check addresses",
        name: "canary", speaks_for: SpeaksFor::Observer, path: Path::Outside, needs: Needs::Nothing,
        every: ms(5_000), deadline: ms(1_500), facts: || Facts::Canary,
    }
    /// The hypervisor host of the node: its CPU and memory, and how much of them VMs may use.
    HypervisorHost {
        noun: "the hypervisor host",
        name: "hypervisor.host", speaks_for: SpeaksFor::NodesOfHost, path: Path::Hypervisor, needs: Needs::Hypervisor,
        every: ms(10_000), deadline: ms(8_000), facts: || Facts::HypervisorHost(Default::default()),
    }
    /// The node's virtual machine, as its hypervisor reports it. A QEMU that hangs is answered for after 3.2 s.
    HypervisorVm {
        noun: "the virtual machine",
        name: "hypervisor.vm", speaks_for: SpeaksFor::Node, path: Path::Hypervisor, needs: Needs::Hypervisor,
        every: ms(10_000), deadline: ms(8_000), facts: || Facts::HypervisorVm(Default::default()),
    }
    /// The stage of the machine, such as `running` or `upgrading` (Talos `MachineStatus`).
    TalosStage {
        noun: "the machine's stage",
        name: "talos.stage", speaks_for: SpeaksFor::Node, path: Path::Talos, needs: Needs::Talos,
        every: ms(5_000), deadline: ms(3_000), facts: || Facts::TalosStage(String::new()),
    }
    /// What Cluster API has marked on the node's Machine or its Cluster. One list serves all nodes.
    ClusterApi {
        noun: "Cluster API",
        name: "cluster-api", speaks_for: SpeaksFor::Node, path: Path::Direct, needs: Needs::ClusterApi,
        every: ms(10_000), deadline: ms(3_000), facts: || Facts::ClusterApi(Default::default()),
    }
    /// Which machine answers at the node's address: host name, certificate and etcd member, over a new connection.
    TalosIdentity {
        noun: "the machine's identity",
        name: "talos.identity", speaks_for: SpeaksFor::Node, path: Path::Talos, needs: Needs::Talos,
        every: ms(10_000), deadline: ms(3_000), facts: || Facts::TalosIdentity(Default::default()),
    }
    /// The Kubernetes version of the API server (`/version`).
    ApiserverVersion {
        noun: "the Kubernetes version",
        name: "apiserver.version", speaks_for: SpeaksFor::Node, path: Path::Direct, needs: Needs::Kubernetes,
        every: ms(60_000), deadline: ms(3_000), facts: || Facts::ApiserverVersion(String::new()),
    }
    /// Which nodes renew their lease, workers too (read from etcd).
    EtcdNodeLeases {
        noun: "the node leases",
        name: "etcd.node-leases", speaks_for: SpeaksFor::Node, path: Path::Direct, needs: Needs::Etcd,
        every: ms(10_000), deadline: ms(3_000), facts: || Facts::EtcdNodeLeases(Default::default()),
    }
    /// When the certificates of the node's API server and etcd expire, and that of Talos if `talos` is configured.
    Certificates {
        noun: "the servers' certificates",
        name: "certificates", speaks_for: SpeaksFor::Node, path: Path::Direct, needs: Needs::Nothing,
        every: ms(3_600_000), deadline: ms(3_000), facts: || Facts::Certificates(Vec::new()),
    }
    /// Whether the scheduler and the controller manager renew their leases (read from etcd).
    EtcdLeaders {
        noun: "the leases of the scheduler and the controller manager",
        name: "etcd.leaders", speaks_for: SpeaksFor::Node, path: Path::Direct, needs: Needs::Etcd,
        every: ms(10_000), deadline: ms(3_000), facts: || Facts::EtcdLeaders(Default::default()),
    }
    /// Whether defib's API fallback, its kubeconfig, the receivers and `metrics-listen` work. Nothing is sent for this.
    SafetyNets {
        noun: "its own safety nets",
        name: "safety-nets", speaks_for: SpeaksFor::Cluster, path: Path::Own, needs: Needs::Program,
        every: ms(5_000), deadline: ms(2_000), facts: || Facts::SafetyNets(Default::default()),
    }
    /// The workers, by their leases and the API server's list of nodes. Only one that is or was lost is asked itself.
    Workers {
        noun: "the workers",
        name: "workers", speaks_for: SpeaksFor::Cluster, path: Path::Direct, needs: Needs::KubernetesOrEtcd,
        every: ms(10_000), deadline: ms(4_000), facts: || Facts::Workers(Default::default()),
    }
    /// New workloads, namespaces and Helm releases, by their keys in etcd. One member is asked, and no value is read.
    EtcdWorkloads {
        noun: "new workloads",
        name: "etcd.workloads", speaks_for: SpeaksFor::Cluster, path: Path::Direct, needs: Needs::Etcd,
        every: ms(60_000), deadline: ms(3_000), facts: || Facts::EtcdWorkloads(Default::default()),
    }
}

/// The content of a healthy answer.
#[derive(Clone, Debug, PartialEq)]
pub enum Facts {
    /// The services of the machine and its Talos version.
    TalosServices(TalosServices),
    /// The containers of the static pods.
    TalosContainers(Vec<Container>),
    /// What a machine's logs say about an API server that does not run.
    TalosKubeletLog(KubeletLog),
    /// What the kernel log says about killed processes, failing disks and hangs.
    TalosDmesg(KernelLog),
    /// The status of one etcd member.
    EtcdStatus(EtcdStatus),
    /// A read succeeded.
    EtcdRead {
        /// How long it took.
        took: Duration,
    },
    /// The members of etcd, as one member lists them.
    EtcdMembers(EtcdMembers),
    /// One scrape of a member's metrics.
    EtcdMetrics(Box<EtcdMetrics>),
    /// One sample of a machine's figures.
    TalosMachine(Box<TalosMachine>),
    /// The state of an API server.
    Apiserver(Apiserver),
    /// The answer at the VIP.
    Vip(Vip),
    /// defib's own certificates for a cluster.
    Credentials(Vec<Credential>),
    /// The etcd snapshots on the disk of defib's host.
    Snapshots(Snapshots),
    /// The log lines that machines send to defib.
    Logs(Logs),
    /// The network check address answered.
    Canary,
    /// The host of a node's virtual machine.
    HypervisorHost(Box<HypervisorHost>),
    /// The virtual machine of a node.
    HypervisorVm(Box<VirtualMachine>),
    /// Of [`ProbeKind::TalosStage`]: the stage in Talos's own word, such as `running` or `upgrading`.
    TalosStage(String),
    /// Of [`ProbeKind::ClusterApi`].
    ClusterApi(ClusterApi),
    /// Of [`ProbeKind::TalosIdentity`].
    TalosIdentity(Identity),
    /// Of [`ProbeKind::ApiserverVersion`]: Kubernetes' version tag, such as `v1.34.4`.
    ApiserverVersion(String),
    /// Of [`ProbeKind::EtcdNodeLeases`].
    EtcdNodeLeases(NodeLeases),
    /// Of [`ProbeKind::Certificates`]: one entry for each server that showed a certificate.
    Certificates(Vec<ServerCertificate>),
    /// Of [`ProbeKind::EtcdLeaders`].
    EtcdLeaders(Leaders),
    /// Of [`ProbeKind::SafetyNets`].
    SafetyNets(SafetyNets),
    /// Of [`ProbeKind::Workers`].
    Workers(Workers),
    /// Of [`ProbeKind::EtcdWorkloads`].
    EtcdWorkloads(Workloads),
}

/// The facts of one kind of probe, found by their type. So no rule can mix up the facts of two kinds.
pub trait ProbeFacts {
    /// The kind that returns them.
    const KIND: ProbeKind;

    /// These facts; `None`: they are another kind's.
    fn of(facts: &Facts) -> Option<&Self>;
}

macro_rules! probe_facts {
    ($($kind:ident: $facts:ty),+ $(,)?) => {$(
        impl ProbeFacts for $facts {
            const KIND: ProbeKind = ProbeKind::$kind;

            fn of(facts: &Facts) -> Option<&Self> {
                match facts {
                    Facts::$kind(facts) => Some(facts),
                    _ => None,
                }
            }
        }
    )+};
}

// The kinds whose facts have a type of their own. The names are those in `Facts`.
probe_facts! {
    TalosServices: TalosServices,
    TalosContainers: Vec<Container>,
    TalosMachine: TalosMachine,
    EtcdStatus: EtcdStatus,
    EtcdMembers: EtcdMembers,
    EtcdMetrics: EtcdMetrics,
    Apiserver: Apiserver,
    HypervisorHost: HypervisorHost,
    HypervisorVm: VirtualMachine,
    TalosIdentity: Identity,
    TalosKubeletLog: KubeletLog,
    EtcdNodeLeases: NodeLeases,
    Certificates: Vec<ServerCertificate>,
    EtcdLeaders: Leaders,
}

impl ProbeKind {
    /// Its row in the table.
    #[must_use]
    pub fn spec(self) -> &'static ProbeSpec {
        // The macro makes `PROBES` and `ProbeKind` in the same order.
        &PROBES[self as usize]
    }

    /// Every kind with this need, in order.
    pub fn needing(needs: Needs) -> impl Iterator<Item = ProbeKind> {
        PROBES.iter().filter(move |spec| spec.needs == needs).map(|spec| spec.kind)
    }

    /// The kinds that the three credentials of a cluster make possible, and the network check addresses, in order.
    pub fn common() -> impl Iterator<Item = ProbeKind> {
        let common = |spec: &&ProbeSpec| {
            !matches!(
                spec.needs,
                Needs::Snapshots | Needs::Hypervisor | Needs::Program | Needs::Logs | Needs::ClusterApi
            )
        };
        PROBES.iter().filter(common).map(|spec| spec.kind)
    }

    /// The public name; see [`ProbeSpec::name`].
    #[must_use]
    pub fn name(self) -> &'static str {
        self.spec().name
    }

    /// The subject of the probe; see [`ProbeSpec::noun`].
    #[must_use]
    pub fn noun(self) -> &'static str {
        self.spec().noun
    }

    /// The kind with this public name.
    #[must_use]
    pub fn named(name: &str) -> Option<ProbeKind> {
        PROBES.iter().find(|spec| spec.name == name).map(|spec| spec.kind)
    }

    /// Whether the probe is useful without a credential: it still shows whether the port accepts connections. Each of
    /// these three kinds asks one server. Every control plane has these servers, and only some have Talos.
    #[must_use]
    pub fn connects_alone(self) -> bool {
        matches!(self, ProbeKind::Apiserver | ProbeKind::Vip | ProbeKind::EtcdStatus)
    }

    /// The configuration keys that enable this kind; `None`: there is no such key.
    #[must_use]
    pub fn configured_by(self) -> Option<&'static str> {
        let spec = self.spec();
        match spec.needs {
            Needs::Kubernetes if spec.speaks_for == SpeaksFor::Vip => Some("`kubernetes` and `vip`"),
            Needs::Kubernetes => Some("`kubernetes`"),
            Needs::Talos => Some("`talos`"),
            Needs::Etcd => Some("`etcd`"),
            Needs::EtcdOrTalos => Some("`etcd` or `talos`"),
            Needs::KubernetesOrEtcd => Some("`kubernetes` or `etcd`"),
            Needs::EtcdMetrics => Some("`etcd` or `etcd-metrics`"),
            Needs::Credential => Some("`kubernetes`, `etcd` or `talos`"),
            Needs::Snapshots => Some("`snapshots`"),
            Needs::Hypervisor => Some("`hypervisor`"),
            Needs::Logs => Some("`logs` and `talos`"),
            Needs::ClusterApi => Some("`cluster-api`"),
            Needs::Nothing | Needs::Program => None,
        }
    }

    /// See [`ProbeSpec::every`].
    #[must_use]
    pub fn every(self) -> Duration {
        self.spec().every
    }

    /// For how long an answer stands while Talos's watches report no change; `None`: every round asks.
    #[must_use]
    pub fn watched_for(self) -> Option<Duration> {
        match self {
            ProbeKind::TalosServices | ProbeKind::TalosContainers => Some(ms(60_000)),
            ProbeKind::TalosDmesg | ProbeKind::TalosStage | ProbeKind::TalosIdentity => Some(ms(900_000)),
            _ => None,
        }
    }

    /// See [`ProbeSpec::deadline`].
    #[must_use]
    pub fn deadline(self) -> Duration {
        self.spec().deadline
    }

    /// How old an observation of this kind may be before it counts as unknown: two intervals and a deadline.
    #[must_use]
    pub fn max_age(self) -> Duration {
        self.every() * 2 + self.deadline()
    }

    /// Its facts without content; see [`ProbeSpec::facts`].
    #[must_use]
    pub fn empty_facts(self) -> Facts {
        (self.spec().facts)()
    }

    /// The targets of this kind in a cluster with these nodes. Network check addresses belong to no cluster.
    #[must_use]
    pub fn targets(self, cluster: &ClusterId, nodes: &[NodeName]) -> Vec<Target> {
        match self.spec().speaks_for {
            SpeaksFor::Node | SpeaksFor::NodesOfHost => {
                nodes.iter().map(|node| Target::Node(cluster.clone(), node.clone())).collect()
            }
            SpeaksFor::Vip => vec![Target::Vip(cluster.clone())],
            SpeaksFor::Cluster => vec![Target::Own(cluster.clone())],
            SpeaksFor::Observer => Vec::new(),
        }
    }
}
