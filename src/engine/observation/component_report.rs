//! Summaries of the logs and the configuration of a node's components. Only operators see them: no rule or safety check
//! has access to this data.

use std::collections::BTreeSet;
use std::time::Duration;

/// A program on a control plane node that has its own log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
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
}

impl NodeProgram {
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
        }
    }
}

/// The logs and configurations that could be read on one node. Ages are relative to the start of the probe.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ComponentReport {
    pub logs: Vec<LogSummary>,
    pub configs: Vec<ConfigSummary>,
}

/// The distinct problems at the end of one program's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogSummary {
    pub program: NodeProgram,
    pub last_line_age: Duration,
    pub messages: Vec<LogMessage>,
}

/// The lines of a log that differ only in numbers and IDs.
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
        /// A component could not renew its leader election lease.
        LeaseLost,
        ProcessCrash,
        Other,
    }
}

impl ErrorClass {
    /// Whether the class says only that another program is unavailable or slow.
    pub fn is_dependency_unavailable(self) -> bool {
        matches!(self, ErrorClass::Connection | ErrorClass::ControlPlaneConnection | ErrorClass::LeaseLost)
    }

    /// Whether the class says what is wrong, and not only that something failed.
    pub fn identifies_cause(self) -> bool {
        self != ErrorClass::Other && !self.is_dependency_unavailable()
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
