//! The data that each kind of probe returns.

use std::time::Duration;

use super::{
    ApiserverStatus, CertificateFile, ClusterApiState, CompactionProgress, ComponentReport, ControlPlaneObjects,
    CounterSample, CredentialInfo, DefibSubsystemHealth, EtcdDataVersion, EtcdMembers, EtcdMetrics, EtcdStatus,
    HypervisorHost, JobResult, KernelLog, KubeletLog, LeaderElectionLeases, LifecycleStage, MachineIdentity,
    MachineMetrics, NewWorkloads, NodeConsistency, NodeLeases, NodeServices, PodContainer, PowerState, ProbeKind,
    ReceivedLogsSummary, ServerCertificate, ServiceAccountKeys, SnapshotStatus, VipStatus, VirtualMachine, WorkerPool,
};

/// The content of a successful probe response.
#[derive(Clone, Debug, PartialEq)]
pub enum ProbeData {
    /// The services of the machine and its Talos version.
    NodeServices(NodeServices),
    /// The containers of the static pods.
    NodeContainers(Vec<PodContainer>),
    /// What a machine's logs say about an API server that does not run.
    KubeletLog(KubeletLog),
    /// What the kernel log says about killed processes, failing disks and hangs.
    KernelLog(KernelLog),
    /// The status of one etcd member.
    EtcdStatus(EtcdStatus),
    /// A read succeeded.
    EtcdRead {
        /// How long it took.
        latency: Duration,
        /// `None` through Talos, and in older recordings.
        version: Option<EtcdDataVersion>,
    },
    /// The members of etcd, as one member lists them.
    EtcdMembers(EtcdMembers),
    /// One scrape of a member's metrics.
    EtcdMetrics(Box<EtcdMetrics>),
    /// One sample of a machine's metrics.
    MachineMetrics(Box<MachineMetrics>),
    /// The state of an API server.
    Apiserver(ApiserverStatus),
    /// The response at the VIP.
    Vip(VipStatus),
    /// defib's own certificates for a cluster.
    Credentials(Vec<CredentialInfo>),
    /// The etcd snapshots on the disk of defib's host.
    Snapshots(SnapshotStatus),
    /// The log lines that machines send to defib.
    ReceivedLogs(ReceivedLogsSummary),
    /// The connectivity test address responded.
    NetworkCheck,
    /// The host of a node's virtual machine.
    HypervisorHost(Box<HypervisorHost>),
    /// The virtual machine of a node.
    HypervisorVm(Box<VirtualMachine>),
    /// The node's stage, such as `running` or `upgrading`.
    LifecycleStage(LifecycleStage),
    ClusterApi(ClusterApiState),
    MachineIdentity(MachineIdentity),
    /// The Kubernetes version, such as `v1.34.4`.
    ApiserverVersion(String),
    EtcdNodeLeases(NodeLeases),
    /// One entry for each server that presented a certificate.
    Certificates(Vec<ServerCertificate>),
    LeaderLeasesFromEtcd(LeaderElectionLeases),
    DefibSubsystems(DefibSubsystemHealth),
    Workers(WorkerPool),
    NewWorkloads(NewWorkloads),
    ControlPlaneObjects(ControlPlaneObjects),
    CertificateFiles(Vec<CertificateFile>),
    ComponentReport(ComponentReport),
    /// The counters of an API server, or of a node.
    Counters(CounterSample),
    ServiceAccountKeys(ServiceAccountKeys),
    NodeConsistency(Box<NodeConsistency>),
    DatastoreCompaction(CompactionProgress),
    Power(PowerState),
    Jobs(Vec<JobResult>),
}

/// Selects probe data by type, so that a rule cannot mix up the data of two probe kinds.
pub trait FromProbeData {
    /// The probe kind that returns this type.
    const KIND: ProbeKind;

    /// Returns `None` if `data` belongs to another probe kind.
    fn from_data(data: &ProbeData) -> Option<&Self>;
}

macro_rules! impl_from_probe_data {
    ($($kind:ident: $data:ty),+ $(,)?) => {$(
        impl FromProbeData for $data {
            const KIND: ProbeKind = ProbeKind::$kind;

            fn from_data(data: &ProbeData) -> Option<&Self> {
                match data {
                    ProbeData::$kind(data) => Some(data),
                    _ => None,
                }
            }
        }
    )+};
}

// Each entry is a `ProbeData` variant and the type that it holds.
impl_from_probe_data! {
    NodeServices: NodeServices,
    NodeContainers: Vec<PodContainer>,
    MachineMetrics: MachineMetrics,
    EtcdStatus: EtcdStatus,
    EtcdMembers: EtcdMembers,
    EtcdMetrics: EtcdMetrics,
    Apiserver: ApiserverStatus,
    HypervisorHost: HypervisorHost,
    HypervisorVm: VirtualMachine,
    MachineIdentity: MachineIdentity,
    KubeletLog: KubeletLog,
    EtcdNodeLeases: NodeLeases,
    Certificates: Vec<ServerCertificate>,
    CertificateFiles: Vec<CertificateFile>,
    LeaderLeasesFromEtcd: LeaderElectionLeases,
    ServiceAccountKeys: ServiceAccountKeys,
    NodeConsistency: NodeConsistency,
    DatastoreCompaction: CompactionProgress,
}
