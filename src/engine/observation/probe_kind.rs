//! The table of probe kinds.
//!
//! The settings, the probe scheduler, the simulation and the reference all read this table. To add a kind, add a row.
//! `probing::protocol_probes` implements the probes.
//!
//! A released `name` never changes. That is why the node probes are named `talos.*` although they also work over SSH,
//! and why `canary` and `safety-nets` differ from their variants.

use std::time::Duration;

use super::{ClusterId, LifecycleStage, NodeName, ProbeAccessRoute, ProbeData, ProbeTarget, TargetInCluster};

/// One kind of probe.
#[derive(Clone, Copy, Debug)]
pub struct ProbeSpec {
    /// The kind that this row describes.
    pub kind: ProbeKind,
    /// What the probe queries, as shown in the reference.
    pub query_description: &'static str,
    /// The public name, as in scenarios, metrics and the reference.
    pub name: &'static str,
    /// The subject of the probe, in words that follow `defib has not checked`.
    pub subject_text: &'static str,
    /// Which targets one result applies to.
    pub scope: ProbeScope,
    /// How the target is reached. Kinds with [`ProbeConfigPrerequisite::EtcdOrTalosCredential`] go through Talos if
    /// there is no credential for etcd.
    pub access_route: ProbeAccessRoute,
    /// What the configuration of a cluster must contain.
    pub config_prerequisite: ProbeConfigPrerequisite,
    /// The daemon's probe interval in normal operation.
    pub interval: Duration,
    /// The deadline for the whole exchange.
    pub timeout: Duration,
    /// Builds empty data of this kind, for simulations and tests in which the content does not matter.
    pub empty_probe_data: fn() -> ProbeData,
}

/// Which targets one result applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeScope {
    /// The node of the probe.
    Node,
    /// Every node on one host. The result is reported for each of them.
    AllNodesOnHypervisorHost,
    /// The cluster's VIP.
    Vip,
    /// The cluster as a whole. It is read from defib's own disk, or through any one node.
    Cluster,
    /// No cluster: it shows whether defib's own network works.
    DefibNetwork,
}

/// What must be configured before defib can run a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeConfigPrerequisite {
    /// Only an address.
    NoCredentialNeeded,
    /// A credential for Kubernetes, etcd or Talos.
    AnyCredential,
    /// The credential for the API servers.
    KubernetesCredential,
    /// The credential for Talos, or SSH keys.
    NodeAccess,
    /// SSH keys.
    SshAccess,
    /// The credential for etcd.
    EtcdCredential,
    /// The credential for etcd, or the one for Talos, which passes the request on.
    EtcdOrTalosCredential,
    /// The credential for the API servers, or the one for etcd.
    KubernetesOrEtcdCredential,
    /// The credential for the API servers, whose role may or may not allow reading leases and pods.
    KubernetesObjectAccess,
    /// A port with etcd's metrics.
    EtcdMetricsPort,
    /// A schedule for snapshots.
    SnapshotSchedule,
    /// Only a running defib, which knows its own listeners and receivers.
    DefibDaemonRunning,
    /// A receiver for the machines' logs, and machines that run Talos.
    LogReceiver,
    /// A hypervisor.
    Hypervisor,
    /// The cluster in which Cluster API runs.
    ClusterApiManagementCluster,
    /// The credential for the API servers, and `datastore: sql`.
    SqlDatastore,
    /// A fence agent for the node.
    FenceAgent,
}

macro_rules! probes {
    ($(#[doc = $description:literal] $kind:ident { $($field:ident: $value:expr),+ $(,)? })+) => {
        /// The kinds of probe, in the order in which `check` lists them.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum ProbeKind {
            $(#[doc = $description] $kind,)+
        }

        /// Every kind of probe, in the order of [`ProbeKind`].
        pub static PROBES: &[ProbeSpec] =
            &[$(ProbeSpec { kind: ProbeKind::$kind, query_description: $description, $($field: $value),+ }),+];

        impl ProbeKind {
            /// Every kind, in order.
            pub const ALL: [ProbeKind; [$(ProbeKind::$kind),+].len()] = [$(ProbeKind::$kind),+];
        }
    };
}

/// [`ProbeKind::max_age`] of every kind, precomputed because every poll needs it thousands of times.
static MAX_AGES_MS: [u64; ProbeKind::ALL.len()] = {
    let mut ages = [0; ProbeKind::ALL.len()];
    let mut index = 0;
    while index < ages.len() {
        ages[index] = (PROBES[index].interval.as_millis() * 2 + PROBES[index].timeout.as_millis()) as u64;
        index += 1;
    }
    ages
};

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

probes! {
    /// The state and health of the Talos services, and the Talos version (`ServiceList`, `Version`).
    NodeServices {
        subject_text: "the node services",
        name: "talos.services", scope: ProbeScope::Node, access_route: ProbeAccessRoute::TalosApi,
        config_prerequisite: ProbeConfigPrerequisite::NodeAccess,
        interval: ms(5_000), timeout: ms(3_000), empty_probe_data: || ProbeData::NodeServices(Default::default()),
    }
    /// The containers of the static pods (Talos `Containers`).
    NodeContainers {
        subject_text: "the containers",
        name: "talos.containers", scope: ProbeScope::Node, access_route: ProbeAccessRoute::TalosApi,
        config_prerequisite: ProbeConfigPrerequisite::NodeAccess,
        interval: ms(5_000), timeout: ms(3_000), empty_probe_data: || ProbeData::NodeContainers(Vec::new()),
    }
    /// The end of the kubelet log (Talos `Logs`).
    KubeletLog {
        subject_text: "the kubelet log",
        name: "talos.kubelet-log", scope: ProbeScope::Node, access_route: ProbeAccessRoute::TalosApi,
        config_prerequisite: ProbeConfigPrerequisite::NodeAccess,
        interval: ms(5_000), timeout: ms(3_000), empty_probe_data: || ProbeData::KubeletLog(Default::default()),
    }
    /// Node memory and CPU usage (Talos `Memory`, `SystemStat`). Load and clock every 30 s, disks every 5 minutes.
    MachineMetrics {
        subject_text: "the node metrics",
        name: "talos.machine", scope: ProbeScope::Node, access_route: ProbeAccessRoute::TalosApi,
        config_prerequisite: ProbeConfigPrerequisite::NodeAccess,
        interval: ms(10_000), timeout: ms(3_000), empty_probe_data: || ProbeData::MachineMetrics(Default::default()),
    }
    /// The kernel log: OOM kills, disk errors, hung tasks, clock source (Talos `Dmesg`).
    KernelLog {
        subject_text: "the kernel log",
        name: "talos.dmesg", scope: ProbeScope::Node, access_route: ProbeAccessRoute::TalosApi,
        config_prerequisite: ProbeConfigPrerequisite::NodeAccess,
        interval: ms(30_000), timeout: ms(3_000), empty_probe_data: || ProbeData::KernelLog(Default::default()),
    }
    /// The member's status: leader, term, alarms, database size (etcd `Maintenance.Status`). Does not require quorum.
    EtcdStatus {
        subject_text: "the etcd status",
        name: "etcd.status", scope: ProbeScope::Node, access_route: ProbeAccessRoute::NodeAddress,
        config_prerequisite: ProbeConfigPrerequisite::EtcdOrTalosCredential,
        interval: ms(1_000), timeout: ms(1_500), empty_probe_data: || ProbeData::EtcdStatus(Default::default()),
    }
    /// A read of the member's local data (etcd serializable `Range`). Does not require quorum.
    EtcdReadSerializable {
        subject_text: "local etcd reads",
        name: "etcd.read-serializable", scope: ProbeScope::Node, access_route: ProbeAccessRoute::NodeAddress,
        config_prerequisite: ProbeConfigPrerequisite::EtcdCredential,
        interval: ms(2_000), timeout: ms(1_500),
        empty_probe_data: || ProbeData::EtcdRead { latency: Duration::ZERO, version: None },
    }
    /// A quorum read through this member (etcd linearizable `Range`). The timeout is shorter than etcd's own 7 s.
    EtcdReadLinearizable {
        subject_text: "etcd health",
        name: "etcd.read-linearizable", scope: ProbeScope::Node, access_route: ProbeAccessRoute::NodeAddress,
        config_prerequisite: ProbeConfigPrerequisite::EtcdOrTalosCredential,
        interval: ms(2_000), timeout: ms(2_500),
        empty_probe_data: || ProbeData::EtcdRead { latency: Duration::ZERO, version: None },
    }
    /// The etcd member list as reported by this member (`MemberList`).
    EtcdMembers {
        subject_text: "the etcd member list",
        name: "etcd.members", scope: ProbeScope::Node, access_route: ProbeAccessRoute::NodeAddress,
        config_prerequisite: ProbeConfigPrerequisite::EtcdOrTalosCredential,
        interval: ms(10_000), timeout: ms(2_000), empty_probe_data: || ProbeData::EtcdMembers(Default::default()),
    }
    /// etcd's Prometheus metrics: disk latency, heartbeats, database size and quota.
    EtcdMetrics {
        subject_text: "the etcd metrics",
        name: "etcd.metrics", scope: ProbeScope::Node, access_route: ProbeAccessRoute::NodeAddress,
        config_prerequisite: ProbeConfigPrerequisite::EtcdMetricsPort,
        interval: ms(10_000), timeout: ms(3_000), empty_probe_data: || ProbeData::EtcdMetrics(Default::default()),
    }
    /// `/livez?exclude=etcd` and `/readyz?verbose` of the API server. Each of its checks may wait 2 s for etcd.
    Apiserver {
        subject_text: "the API server",
        name: "apiserver", scope: ProbeScope::Node, access_route: ProbeAccessRoute::NodeAddress,
        config_prerequisite: ProbeConfigPrerequisite::KubernetesCredential,
        interval: ms(1_000), timeout: ms(5_000), empty_probe_data: || ProbeData::Apiserver(Default::default()),
    }
    /// `/readyz` at the VIP, over a new connection.
    Vip {
        subject_text: "the VIP",
        name: "vip", scope: ProbeScope::Vip, access_route: ProbeAccessRoute::Vip,
        config_prerequisite: ProbeConfigPrerequisite::KubernetesCredential,
        interval: ms(1_000), timeout: ms(5_000), empty_probe_data: || ProbeData::Vip(Default::default()),
    }
    /// The expiration dates and permissions of defib's own certificates.
    Credentials {
        subject_text: "defib's certificates",
        name: "credentials", scope: ProbeScope::Cluster, access_route: ProbeAccessRoute::LocalDisk,
        config_prerequisite: ProbeConfigPrerequisite::AnyCredential,
        interval: ms(60_000), timeout: ms(2_000), empty_probe_data: || ProbeData::Credentials(Vec::new()),
    }
    /// The etcd snapshots stored on defib's host.
    Snapshots {
        subject_text: "the etcd snapshots",
        name: "snapshots", scope: ProbeScope::Cluster, access_route: ProbeAccessRoute::LocalDisk,
        config_prerequisite: ProbeConfigPrerequisite::SnapshotSchedule,
        interval: ms(30_000), timeout: ms(2_000), empty_probe_data: || ProbeData::Snapshots(Default::default()),
    }
    /// The time of each node's last forwarded log line, and its kernel messages. Read from defib's disk.
    ReceivedLogs {
        subject_text: "the forwarded logs",
        name: "logs", scope: ProbeScope::Cluster, access_route: ProbeAccessRoute::LocalDisk,
        config_prerequisite: ProbeConfigPrerequisite::LogReceiver,
        interval: ms(5_000), timeout: ms(2_000), empty_probe_data: || ProbeData::ReceivedLogs(Default::default()),
    }
    /// A TCP connection to an address outside the clusters (`canaries`), to check defib's network connectivity.
    NetworkCheck {
        subject_text: "the connectivity test addresses",
        name: "canary", scope: ProbeScope::DefibNetwork, access_route: ProbeAccessRoute::ExternalAddress,
        config_prerequisite: ProbeConfigPrerequisite::NoCredentialNeeded,
        interval: ms(5_000), timeout: ms(1_500), empty_probe_data: || ProbeData::NetworkCheck,
    }
    /// The CPU and memory of the node's hypervisor host, and how much of each is allocated to VMs.
    HypervisorHost {
        subject_text: "the hypervisor host",
        name: "hypervisor.host", scope: ProbeScope::AllNodesOnHypervisorHost, access_route: ProbeAccessRoute::Hypervisor,
        config_prerequisite: ProbeConfigPrerequisite::Hypervisor,
        interval: ms(10_000), timeout: ms(8_000), empty_probe_data: || ProbeData::HypervisorHost(Default::default()),
    }
    /// The node's VM as reported by the hypervisor. If QEMU hangs, the hypervisor responds after 3.2 s.
    HypervisorVm {
        subject_text: "the VM",
        name: "hypervisor.vm", scope: ProbeScope::Node, access_route: ProbeAccessRoute::Hypervisor,
        config_prerequisite: ProbeConfigPrerequisite::Hypervisor,
        interval: ms(10_000), timeout: ms(8_000), empty_probe_data: || ProbeData::HypervisorVm(Default::default()),
    }
    /// The Talos machine stage, such as `running` or `upgrading` (Talos `MachineStatus`).
    LifecycleStage {
        subject_text: "the machine stage",
        name: "talos.stage", scope: ProbeScope::Node, access_route: ProbeAccessRoute::TalosApi,
        config_prerequisite: ProbeConfigPrerequisite::NodeAccess,
        interval: ms(5_000), timeout: ms(3_000),
        empty_probe_data: || ProbeData::LifecycleStage(LifecycleStage::Other(String::new())),
    }
    /// The state of the node's Cluster API Machine and Cluster. One list request covers all nodes.
    ClusterApi {
        subject_text: "Cluster API",
        name: "cluster-api", scope: ProbeScope::Node, access_route: ProbeAccessRoute::NodeAddress,
        config_prerequisite: ProbeConfigPrerequisite::ClusterApiManagementCluster,
        interval: ms(10_000), timeout: ms(3_000), empty_probe_data: || ProbeData::ClusterApi(Default::default()),
    }
    /// The hostname, certificate and etcd member ID at the node's address, over a new connection.
    MachineIdentity {
        subject_text: "the node's identity",
        name: "talos.identity", scope: ProbeScope::Node, access_route: ProbeAccessRoute::TalosApi,
        config_prerequisite: ProbeConfigPrerequisite::NodeAccess,
        interval: ms(10_000), timeout: ms(3_000), empty_probe_data: || ProbeData::MachineIdentity(Default::default()),
    }
    /// The Kubernetes version of the API server (`/version`).
    ApiserverVersion {
        subject_text: "the Kubernetes version",
        name: "apiserver.version", scope: ProbeScope::Node, access_route: ProbeAccessRoute::NodeAddress,
        config_prerequisite: ProbeConfigPrerequisite::KubernetesCredential,
        interval: ms(60_000), timeout: ms(3_000), empty_probe_data: || ProbeData::ApiserverVersion(String::new()),
    }
    /// Lease renewals of all nodes, including workers (read from etcd).
    EtcdNodeLeases {
        subject_text: "the node leases",
        name: "etcd.node-leases", scope: ProbeScope::Node, access_route: ProbeAccessRoute::NodeAddress,
        config_prerequisite: ProbeConfigPrerequisite::EtcdCredential,
        interval: ms(10_000), timeout: ms(3_000), empty_probe_data: || ProbeData::EtcdNodeLeases(Default::default()),
    }
    /// The expiration dates of the node's API server and etcd certificates, and of the Talos certificate with `talos`.
    Certificates {
        subject_text: "the serving certificates",
        name: "certificates", scope: ProbeScope::Node, access_route: ProbeAccessRoute::NodeAddress,
        config_prerequisite: ProbeConfigPrerequisite::NoCredentialNeeded,
        interval: ms(3_600_000), timeout: ms(3_000), empty_probe_data: || ProbeData::Certificates(Vec::new()),
    }
    /// Leader election lease renewals of the scheduler and the controller manager (read from etcd).
    LeaderLeasesFromEtcd {
        subject_text: "the scheduler and controller manager leases",
        name: "etcd.leaders", scope: ProbeScope::Node, access_route: ProbeAccessRoute::NodeAddress,
        config_prerequisite: ProbeConfigPrerequisite::EtcdCredential,
        interval: ms(10_000), timeout: ms(3_000),
        empty_probe_data: || ProbeData::LeaderLeasesFromEtcd(Default::default()),
    }
    /// The health of the API fallback, its kubeconfig, the receivers and `metrics-listen`. Sends no requests.
    DefibSubsystems {
        subject_text: "defib's alerting and fallback",
        name: "safety-nets", scope: ProbeScope::Cluster, access_route: ProbeAccessRoute::LocalDisk,
        config_prerequisite: ProbeConfigPrerequisite::DefibDaemonRunning,
        interval: ms(5_000), timeout: ms(2_000), empty_probe_data: || ProbeData::DefibSubsystems(Default::default()),
    }
    /// Worker leases and the API server's node list. A worker is probed directly only if it is or was lost.
    Workers {
        subject_text: "the worker nodes",
        name: "workers", scope: ProbeScope::Cluster, access_route: ProbeAccessRoute::NodeAddress,
        config_prerequisite: ProbeConfigPrerequisite::KubernetesOrEtcdCredential,
        interval: ms(10_000), timeout: ms(4_000), empty_probe_data: || ProbeData::Workers(Default::default()),
    }
    /// New workloads, namespaces and Helm releases, from their keys in etcd. Queries one member and reads no values.
    NewWorkloads {
        subject_text: "new workloads",
        name: "etcd.workloads", scope: ProbeScope::Cluster, access_route: ProbeAccessRoute::NodeAddress,
        config_prerequisite: ProbeConfigPrerequisite::EtcdCredential,
        interval: ms(60_000), timeout: ms(3_000), empty_probe_data: || ProbeData::NewWorkloads(Default::default()),
    }
    /// The control plane's leases, Node conditions, mirror pods and their warning events, from one ready API server.
    ControlPlaneObjects {
        subject_text: "the control plane leases and pods",
        name: "apiserver.objects", scope: ProbeScope::Cluster, access_route: ProbeAccessRoute::NodeAddress,
        config_prerequisite: ProbeConfigPrerequisite::KubernetesObjectAccess,
        interval: ms(10_000), timeout: ms(4_000),
        empty_probe_data: || ProbeData::ControlPlaneObjects(Default::default()),
    }
    /// The expiration dates of the control plane's and the kubelet's certificate files, over SSH.
    CertificateFiles {
        subject_text: "the certificate files",
        name: "certificate-files", scope: ProbeScope::Node, access_route: ProbeAccessRoute::Ssh,
        config_prerequisite: ProbeConfigPrerequisite::SshAccess,
        interval: ms(100_000), timeout: ms(5_000), empty_probe_data: || ProbeData::CertificateFiles(Vec::new()),
    }
    /// The errors in each component's log, and its image and option names. Runs more often during a fault.
    ComponentReport {
        subject_text: "the component logs",
        name: "talos.components", scope: ProbeScope::Node, access_route: ProbeAccessRoute::TalosApi,
        config_prerequisite: ProbeConfigPrerequisite::NodeAccess,
        interval: ms(3_600_000), timeout: ms(6_000),
        empty_probe_data: || ProbeData::ComponentReport(Default::default()),
    }
    /// The API server's error counters and request times (`/metrics`). Runs more often while they are abnormal.
    ApiserverCounters {
        subject_text: "the API server metrics",
        name: "apiserver.metrics", scope: ProbeScope::Node, access_route: ProbeAccessRoute::NodeAddress,
        config_prerequisite: ProbeConfigPrerequisite::KubernetesCredential,
        interval: ms(60_000), timeout: ms(8_000), empty_probe_data: || ProbeData::Counters(Default::default()),
    }
    /// The public keys with which the API server verifies service account tokens (`/openid/v1/jwks`).
    ServiceAccountKeys {
        subject_text: "the service account keys",
        name: "apiserver.keys", scope: ProbeScope::Node, access_route: ProbeAccessRoute::NodeAddress,
        config_prerequisite: ProbeConfigPrerequisite::KubernetesCredential,
        interval: ms(30_000), timeout: ms(3_000),
        empty_probe_data: || ProbeData::ServiceAccountKeys(Default::default()),
    }
    /// Whether the node's configuration is in effect. Over SSH, also its CAs, certificates and kernel limits.
    NodeConsistency {
        subject_text: "the node's configuration",
        name: "node.consistency", scope: ProbeScope::Node, access_route: ProbeAccessRoute::TalosApi,
        config_prerequisite: ProbeConfigPrerequisite::NodeAccess,
        interval: ms(30_000), timeout: ms(5_000), empty_probe_data: || ProbeData::NodeConsistency(Default::default()),
    }
    /// TCP retransmissions and CPU wait of etcd and the API server, over SSH. Runs more often while they are abnormal.
    NodeCounters {
        subject_text: "packet loss and CPU wait",
        name: "node.counters", scope: ProbeScope::Node, access_route: ProbeAccessRoute::Ssh,
        config_prerequisite: ProbeConfigPrerequisite::SshAccess,
        interval: ms(20_000), timeout: ms(5_000), empty_probe_data: || ProbeData::Counters(Default::default()),
    }
    /// Whether an earlier revision of a SQL datastore can still be read (two lists of leases that match nothing).
    DatastoreCompaction {
        subject_text: "the datastore's compaction",
        name: "apiserver.compaction", scope: ProbeScope::Node, access_route: ProbeAccessRoute::NodeAddress,
        config_prerequisite: ProbeConfigPrerequisite::SqlDatastore,
        interval: ms(60_000), timeout: ms(8_000),
        empty_probe_data: || ProbeData::DatastoreCompaction(Default::default()),
    }
    /// The node's power state (the fence agent's `status`). Runs more often while the node does not respond.
    Power {
        subject_text: "the power state",
        name: "power", scope: ProbeScope::Node, access_route: ProbeAccessRoute::FenceAgent,
        config_prerequisite: ProbeConfigPrerequisite::FenceAgent,
        interval: ms(600_000), timeout: ms(120_000), empty_probe_data: || ProbeData::Power(Default::default()),
    }
    /// A new connection to each working API server and etcd member, and the API servers' aggregated discovery.
    ClientJobs {
        subject_text: "new connections and API discovery",
        name: "jobs.clients", scope: ProbeScope::Cluster, access_route: ProbeAccessRoute::NodeAddress,
        config_prerequisite: ProbeConfigPrerequisite::KubernetesObjectAccess,
        interval: ms(30_000), timeout: ms(12_000), empty_probe_data: || ProbeData::Jobs(Vec::new()),
    }
    /// Whether each ready API server accepts the oldest and the newest token that a pod could have. Daemon only.
    TokenJob {
        subject_text: "service account tokens",
        name: "jobs.tokens", scope: ProbeScope::Cluster, access_route: ProbeAccessRoute::NodeAddress,
        config_prerequisite: ProbeConfigPrerequisite::KubernetesObjectAccess,
        interval: ms(30_000), timeout: ms(45_000), empty_probe_data: || ProbeData::Jobs(Vec::new()),
    }
    /// The daemon scales a test ReplicaSet, and waits for its pod and the scheduler. Otherwise, lists pending pods.
    WorkloadJobs {
        subject_text: "the test workload",
        name: "jobs.workload", scope: ProbeScope::Cluster, access_route: ProbeAccessRoute::NodeAddress,
        config_prerequisite: ProbeConfigPrerequisite::KubernetesObjectAccess,
        interval: ms(120_000), timeout: ms(180_000), empty_probe_data: || ProbeData::Jobs(Vec::new()),
    }
}

impl ProbeKind {
    /// Returns this kind's row in [`PROBES`].
    pub fn spec(self) -> &'static ProbeSpec {
        // The macro makes `PROBES` and `ProbeKind` in the same order.
        &PROBES[self as usize]
    }

    /// Returns every kind with this requirement, in order.
    pub fn with_config_prerequisite(requirement: ProbeConfigPrerequisite) -> impl Iterator<Item = ProbeKind> {
        PROBES.iter().filter(move |spec| spec.config_prerequisite == requirement).map(|spec| spec.kind)
    }

    /// The scheduled kinds that need no optional feature beyond the Kubernetes, etcd and Talos credentials, in order.
    pub fn kinds_enabled_by_default() -> impl Iterator<Item = ProbeKind> {
        let is_common = |spec: &&ProbeSpec| {
            !matches!(
                spec.config_prerequisite,
                ProbeConfigPrerequisite::SnapshotSchedule
                    | ProbeConfigPrerequisite::KubernetesObjectAccess
                    | ProbeConfigPrerequisite::SshAccess
                    | ProbeConfigPrerequisite::Hypervisor
                    | ProbeConfigPrerequisite::DefibDaemonRunning
                    | ProbeConfigPrerequisite::LogReceiver
                    | ProbeConfigPrerequisite::SqlDatastore
                    | ProbeConfigPrerequisite::FenceAgent
                    | ProbeConfigPrerequisite::ClusterApiManagementCluster
            )
        };
        PROBES.iter().filter(is_common).map(|spec| spec.kind).filter(|kind| !kind.runs_only_on_request())
    }

    /// Whether the engine requests each run of the probe, because the timing depends on the findings.
    pub fn runs_only_on_request(self) -> bool {
        self == ProbeKind::ComponentReport
    }

    /// The public name; see [`ProbeSpec::name`].
    pub fn name(self) -> &'static str {
        self.spec().name
    }

    /// The subject of the probe; see [`ProbeSpec::subject_text`].
    pub fn probed_subject_text(self) -> &'static str {
        self.spec().subject_text
    }

    /// The kind with this public name.
    pub fn from_name(name: &str) -> Option<ProbeKind> {
        PROBES.iter().find(|spec| spec.name == name).map(|spec| spec.kind)
    }

    /// Whether the probe is useful without a credential: it still shows whether the port accepts connections. Each of
    /// these three kinds probes one server. Every control plane has these servers, and only some have Talos.
    pub fn works_without_credential(self) -> bool {
        matches!(self, ProbeKind::Apiserver | ProbeKind::Vip | ProbeKind::EtcdStatus)
    }

    /// The configuration keys that enable this kind; `None`: there is no such key.
    pub fn enabling_config_keys(self) -> Option<&'static str> {
        let spec = self.spec();
        match spec.config_prerequisite {
            ProbeConfigPrerequisite::KubernetesCredential if spec.scope == ProbeScope::Vip => {
                Some("`kubernetes` and `vip`")
            }
            ProbeConfigPrerequisite::KubernetesCredential | ProbeConfigPrerequisite::KubernetesObjectAccess => {
                Some("`kubernetes`")
            }
            ProbeConfigPrerequisite::NodeAccess => Some("`talos` or `ssh`"),
            ProbeConfigPrerequisite::SshAccess => Some("`ssh`"),
            ProbeConfigPrerequisite::EtcdCredential => Some("`etcd`"),
            ProbeConfigPrerequisite::EtcdOrTalosCredential => Some("`etcd` or `talos`"),
            ProbeConfigPrerequisite::KubernetesOrEtcdCredential => Some("`kubernetes` or `etcd`"),
            ProbeConfigPrerequisite::EtcdMetricsPort => Some("`etcd` or `etcd-metrics`"),
            ProbeConfigPrerequisite::AnyCredential => Some("`kubernetes`, `etcd` or `talos`"),
            ProbeConfigPrerequisite::SnapshotSchedule => Some("`snapshots`"),
            ProbeConfigPrerequisite::Hypervisor => Some("`hypervisor`"),
            ProbeConfigPrerequisite::LogReceiver => Some("`logs` and `talos`"),
            ProbeConfigPrerequisite::ClusterApiManagementCluster => Some("`cluster-api`"),
            ProbeConfigPrerequisite::SqlDatastore => Some("`kubernetes` and `datastore: sql`"),
            ProbeConfigPrerequisite::FenceAgent => Some("`fence`"),
            ProbeConfigPrerequisite::NoCredentialNeeded | ProbeConfigPrerequisite::DefibDaemonRunning => None,
        }
    }

    /// See [`ProbeSpec::interval`].
    pub fn interval(self) -> Duration {
        self.spec().interval
    }

    /// Returns how long a result is reused while Talos's event streams (watches) report no change. `None` if the probe
    /// is sent at every interval.
    pub fn max_result_age_with_talos_watch(self) -> Option<Duration> {
        match self {
            ProbeKind::NodeServices | ProbeKind::NodeContainers => Some(ms(60_000)),
            ProbeKind::KernelLog | ProbeKind::LifecycleStage | ProbeKind::MachineIdentity => Some(ms(900_000)),
            _ => None,
        }
    }

    /// See [`ProbeSpec::timeout`].
    pub fn timeout(self) -> Duration {
        self.spec().timeout
    }

    /// How old an observation of this kind may be before it counts as unknown: two intervals and a deadline.
    pub fn max_age(self) -> Duration {
        Duration::from_millis(self.max_age_ms())
    }

    pub(crate) fn max_age_ms(self) -> u64 {
        MAX_AGES_MS[self as usize]
    }

    /// See [`ProbeSpec::empty_probe_data`].
    pub fn empty_probe_data(self) -> ProbeData {
        (self.spec().empty_probe_data)()
    }

    /// The targets of this kind in a cluster with these nodes. Connectivity test addresses belong to no cluster.
    pub fn targets(self, cluster: &ClusterId, nodes: &[NodeName]) -> Vec<ProbeTarget> {
        self.targets_in_cluster(nodes).into_iter().map(|target| target.to_probe_target(cluster)).collect()
    }

    /// Like [`Self::targets`], with borrowed names.
    pub(crate) fn targets_in_cluster(self, nodes: &[NodeName]) -> Vec<TargetInCluster<'_>> {
        match self.spec().scope {
            ProbeScope::Node | ProbeScope::AllNodesOnHypervisorHost => {
                nodes.iter().map(TargetInCluster::Node).collect()
            }
            ProbeScope::Vip => vec![TargetInCluster::Vip],
            ProbeScope::Cluster => vec![TargetInCluster::WholeCluster],
            ProbeScope::DefibNetwork => Vec::new(),
        }
    }
}
