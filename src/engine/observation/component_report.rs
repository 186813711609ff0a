//! Summaries of the logs and the configuration of a node's components. Rules see only repeated denials
//! and the state of the VIP's manager.

use std::collections::BTreeSet;
use std::time::Duration;

use super::NodeSetting;

listed_enum! {
    /// A program on a control plane node that has its own log.
    pub enum NodeProgram {
        Kernel,
        /// The boot sequence and the controllers of Talos.
        Talos,
        K3s,
        Rke2,
        Containerd,
        CriO,
        Kubelet,
        Etcd,
        Apiserver,
        ControllerManager,
        Scheduler,
        KubeVip,
        Keepalived,
        Haproxy,
        /// The other Talos services that fail. Each message starts with the service's name.
        OtherService,
    }
}

impl NodeProgram {
    pub fn from_name(name: &str) -> Option<NodeProgram> {
        NodeProgram::ALL.iter().copied().find(|program| program.name() == name)
    }

    /// Returns the name of the program's container or systemd unit, if it has one.
    pub fn name(self) -> &'static str {
        match self {
            NodeProgram::Kernel => "kernel",
            NodeProgram::Talos => "Talos",
            NodeProgram::K3s => "k3s",
            NodeProgram::Rke2 => "rke2-server",
            NodeProgram::Containerd => "containerd",
            NodeProgram::CriO => "crio",
            NodeProgram::Kubelet => "kubelet",
            NodeProgram::Etcd => "etcd",
            NodeProgram::Apiserver => super::APISERVER_POD_NAME,
            NodeProgram::ControllerManager => super::CONTROLLER_MANAGER_POD_NAME,
            NodeProgram::Scheduler => super::SCHEDULER_POD_NAME,
            NodeProgram::KubeVip => "kube-vip",
            NodeProgram::Keepalived => "keepalived",
            NodeProgram::Haproxy => "haproxy",
            NodeProgram::OtherService => "service",
        }
    }
}

/// The logs and configurations that could be read on one node. Ages are relative to the start of the probe.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ComponentReport {
    pub logs: Vec<LogSummary>,
    pub configs: Vec<ConfigSummary>,
    pub settings: Vec<NodeSetting>,
    /// Known only over SSH.
    pub uptime: Option<Duration>,
    /// The oldest first.
    pub config_applies: Vec<ConfigApply>,
    pub consumers: Vec<Consumers>,
}

/// Talos applied a machine configuration, or rolled one back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigApply {
    pub age: Duration,
    /// The services that Talos stopped right afterwards.
    pub restarted_programs: Vec<NodeProgram>,
}

/// The few largest consumers of a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Consumers {
    pub resource: ConsumedResource,
    /// Each name with its bytes or its count, the largest first.
    pub largest: Vec<(String, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsumedResource {
    Memory,
    DiskSpace,
    Inodes,
    Threads,
    EtcdObjects,
}

/// The distinct problems at the end of one program's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogSummary {
    pub program: NodeProgram,
    pub last_line_age: Duration,
    pub messages: Vec<LogMessage>,
    /// The newest messages that do not look like a problem, in the order of their last lines.
    pub other_messages: Vec<LogMessage>,
    pub last_exit: Option<ProcessExit>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProcessExit {
    pub end: ProcessEnd,
    pub age: Duration,
    /// How often it recently ended in this way, as far as its log says.
    pub count: u64,
    /// The lines before the exit, shortened and with secrets masked.
    pub last_lines: Vec<String>,
}

/// How a process ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProcessEnd {
    ExitCode(i64),
    /// With the name of the signal, such as `SIGTERM`.
    Signal(String),
    OomKill,
    FailedProbe,
}

/// The lines of a log that have one template: they differ only in numbers and IDs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogMessage {
    pub level: LogLevel,
    /// The newest line without its header, shortened and with secrets masked.
    pub text: String,
    /// Equal for the same message in another log.
    pub fingerprint: u64,
    pub class: ErrorClass,
    pub is_last_line: bool,
    pub first_occurrence_age: Duration,
    pub last_occurrence_age: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLevel {
    /// An informational line that mentions a failure or a wait.
    Info,
    Warning,
    Error,
    Fatal,
}

listed_enum! {
    /// The kind of problem that the wording of a message suggests.
    pub enum ErrorClass {
        PortInUse,
        ResourceLimit,
        DiskFull,
        EtcdQuota,
        FilesystemFailure,
        Dns,
        Webhook,
        CertificateValidity,
        CertificateName,
        ImagePull,
        EncryptionKey,
        FileAccess,
        /// The message says only that another program is unavailable or slow.
        Connection,
        /// A failed connection to an API server or a kubelet, which defib also probes.
        ControlPlaneConnection,
        /// The kubelet has no usable client certificate, and falls back to a deleted bootstrap file.
        KubeletCredential,
        MissingFile,
        CertificateTrust,
        InvalidSetting,
        IncompatibleVersion,
        EtcdMembership,
        /// The member has no data, and cannot join a cluster.
        EtcdDataMissing,
        DamagedData,
        BrokenBinary,
        Authorization,
        /// An API server has rejected a client's token. Healthy clusters have a few such clients.
        RejectedToken,
        NodeAddress,
        SlowDisk,
        OsSetting,
        Mount,
        Runtime,
        PodNetwork,
        Clock,
        ContainerMount,
        OutOfMemory,
        Proxy,
        KmsProvider,
        NodeNameConflict,
        SqlDatastore,
        OversizedData,
        /// etcd is slow to answer a request for many megabytes.
        LargeRead,
        /// An API server has waited seconds for its datastore.
        SlowDatastore,
        /// A component could not renew its leader election lease.
        LeaseLost,
        ProcessCrash,
        /// The kubelet times out while it stops or starts a control plane pod.
        StaticPodStuck,
        Other,
    }
}

impl ErrorClass {
    /// Whether the class says only that another program is unavailable or slow.
    pub fn is_dependency_unavailable(self) -> bool {
        matches!(self, ErrorClass::Connection | ErrorClass::ControlPlaneConnection | ErrorClass::LeaseLost)
    }

    /// Whether the advice for the class erases data or turns off a safeguard.
    pub fn has_destructive_advice(self) -> bool {
        use ErrorClass::{DamagedData, EtcdDataMissing, EtcdMembership, Webhook};
        matches!(self, DamagedData | EtcdDataMissing | EtcdMembership | Webhook)
    }

    /// Whether the class says what is wrong, and not only that something failed.
    pub fn identifies_cause(self) -> bool {
        !matches!(self, ErrorClass::Other | ErrorClass::RejectedToken) && !self.is_dependency_unavailable()
    }
}

/// A program's configuration without its values, which may be secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigSummary {
    pub program: NodeProgram,
    /// Empty if the program is not a container.
    pub image: String,
    /// Flags such as `--audit-policy-file`, and the top-level keys of configuration files.
    pub option_names: BTreeSet<String>,
    /// 16 bits for each file: enough to detect a change, but too few to confirm a guessed secret.
    pub checksum: String,
    pub modified_age: Duration,
}
