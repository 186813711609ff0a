//! The keys under which a recording stores the variants of the engine's enums. A released key never changes, so many
//! keys differ from the current Rust names.
//!
//! Each entry is `Variant(field: "stored field key"): "stored variant key"`.

use defib_engine::action::{ActionRiskLevel, RestartableService};
use defib_engine::interface::command::{GuidedRepairKind, OperatorCommandPayload};
use defib_engine::interface::event::EngineEvent;
use defib_engine::interface::record::StepOutcome;
use defib_engine::interface::settings::{Datastore, NodeRoles, OperatingMode, VipProvider};
use defib_engine::observation::{
    BackupVerdict, ClusterUid, ConsumedResource, CountedObjects, CounterKind, DefibLocation, ErrorClass, ExitCause,
    Job, JobOutcome, KernelLogFaultKind, LogLevel, MachineReplacement, NodeAccessLevel, NodeProgram, OomScope,
    PodStartFailureKind, ProbeAccessRoute, ProbeData, ProbeFailure, ProbeKind, ProbeOutcome, ProbeTarget, ProcessEnd,
    SettingName, TimeoutStage, TlsFault, TlsServer, UnknownStateCause, VmPermissions, VmState,
};
use defib_engine::platform::Platform;
use defib_engine::safety::blocking_evidence::FactKind;
use defib_engine::safety::pause::PauseKind;
use defib_engine::safety::post_repair_regression::{ExemptVoters, RegressionKind};
use serde_json::Value;

use super::codec::{DecodeError, RecordingCodec, decode_field, encode_variant, split_variant, variants};

variants! {
    ProbeTarget {
        Node(cluster: "cluster", node: "node"): "Node",
        Vip(cluster: "cluster"): "Vip",
        WholeCluster(cluster: "cluster"): "Own",
        NetworkCheck(address: "address"): "Canary",
    }
    ProbeAccessRoute {
        NodeAddress: "Direct",
        Vip: "Vip",
        LoadBalancer(port: "port"): "LoadBalancer",
        TalosApi: "Talos",
        Ssh: "Ssh",
        Hypervisor: "Hypervisor",
        FenceAgent: "FenceAgent",
        LocalDisk: "Own",
        ExternalAddress: "Outside",
        Cached: "Watch",
    }
    ProbeOutcome {
        Succeeded(data: "facts"): "Healthy",
        Failed(failure: "failure"): "Unhealthy",
        Unknown(cause: "why"): "Unknown",
    }
    UnknownStateCause {
        Unauthorized(detail: "detail"): "Unauthorized",
        LocalError(detail: "detail"): "OwnSide",
        NoCredential: "NoCredential",
        UnsupportedStorageFormat(detail: "detail"): "Unreadable",
        OutdatedAccess(detail: "detail"): "OutdatedAccess",
        SshSetup(detail: "detail"): "SshSetup",
        DefibOverloaded: "DefibOverloaded",
    }
    ProbeKind {
        NodeServices: "TalosServices",
        NodeContainers: "TalosContainers",
        KubeletLog: "TalosKubeletLog",
        MachineMetrics: "TalosMachine",
        KernelLog: "TalosDmesg",
        EtcdStatus: "EtcdStatus",
        EtcdReadSerializable: "EtcdReadSerializable",
        EtcdReadLinearizable: "EtcdReadLinearizable",
        EtcdMembers: "EtcdMembers",
        EtcdMetrics: "EtcdMetrics",
        Apiserver: "Apiserver",
        Vip: "Vip",
        Credentials: "Credentials",
        Snapshots: "Snapshots",
        ReceivedLogs: "Logs",
        NetworkCheck: "Canary",
        HypervisorHost: "HypervisorHost",
        HypervisorVm: "HypervisorVm",
        LifecycleStage: "TalosStage",
        ClusterApi: "ClusterApi",
        MachineIdentity: "TalosIdentity",
        ApiserverVersion: "ApiserverVersion",
        EtcdNodeLeases: "EtcdNodeLeases",
        Certificates: "Certificates",
        LeaderLeasesFromEtcd: "EtcdLeaders",
        DefibSubsystems: "SafetyNets",
        Workers: "Workers",
        NewWorkloads: "EtcdWorkloads",
        ControlPlaneObjects: "ControlPlaneObjects",
        CertificateFiles: "CertificateFiles",
        ComponentReport: "ComponentReport",
        ApiserverCounters: "ApiserverCounters",
        ServiceAccountKeys: "ServiceAccountKeys",
        NodeConsistency: "NodeConsistency",
        NodeCounters: "NodeCounters",
        DatastoreCompaction: "DatastoreCompaction",
        Power: "Power",
        ClientJobs: "ClientJobs",
        TokenJob: "TokenJob",
        WorkloadJobs: "WorkloadJobs",
    }
    TimeoutStage { Connect: "Connect", Handshake: "Handshake", Response: "Response" }
    ProbeFailure {
        ConnectionRefused: "Refused",
        ConnectionReset: "Reset",
        Unreachable: "Unreachable",
        Timeout(stage: "stage"): "Timeout",
        Tls { fault: "fault", detail: "detail" }: "Tls",
        ErrorStatus { code: "code", detail: "detail" }: "Status",
        ResponseTooLarge: "TooLarge",
        MalformedResponse(detail: "detail"): "Garbage",
        ProtocolViolation(detail: "detail"): "Protocol",
    }
    // Older versions wrote only a message.
    TlsFault or Other {
        Expired(at: "at"): "Expired",
        NotYetValid(from: "from"): "NotYetValid",
        UnknownAuthority(name: "name"): "UnknownAuthority",
        NameMismatch { names: "names" or Vec::new() }: "WrongName",
        HandshakeAlert(code: "code"): "Alert",
        Other: "Other",
    }
    ClusterUid { Unknown: "Unknown", Missing: "Missing", Known(uid: "uid"): "Known" }
    ProbeData {
        NodeServices(data: "facts"): "TalosServices",
        NodeContainers(data: "facts"): "TalosContainers",
        KubeletLog(data: "facts"): "TalosKubeletLog",
        KernelLog(data: "facts"): "TalosDmesg",
        EtcdStatus(data: "facts"): "EtcdStatus",
        EtcdRead { latency: "took", version: "version" or None }: "EtcdRead",
        EtcdMembers(data: "facts"): "EtcdMembers",
        EtcdMetrics(data: "facts"): "EtcdMetrics",
        MachineMetrics(data: "facts"): "TalosMachine",
        Apiserver(data: "facts"): "Apiserver",
        Vip(data: "facts"): "Vip",
        Credentials(data: "facts"): "Credentials",
        Snapshots(data: "facts"): "Snapshots",
        ReceivedLogs(data: "facts"): "Logs",
        NetworkCheck: "Canary",
        HypervisorHost(data: "facts"): "HypervisorHost",
        HypervisorVm(data: "facts"): "HypervisorVm",
        LifecycleStage(data: "facts"): "TalosStage",
        ClusterApi(data: "facts"): "ClusterApi",
        MachineIdentity(data: "facts"): "TalosIdentity",
        ApiserverVersion(data: "facts"): "ApiserverVersion",
        EtcdNodeLeases(data: "facts"): "EtcdNodeLeases",
        Certificates(data: "facts"): "Certificates",
        LeaderLeasesFromEtcd(data: "facts"): "EtcdLeaders",
        DefibSubsystems(data: "facts"): "SafetyNets",
        Workers(data: "facts"): "Workers",
        NewWorkloads(data: "facts"): "EtcdWorkloads",
        ControlPlaneObjects(data: "facts"): "ControlPlaneObjects",
        CertificateFiles(data: "facts"): "CertificateFiles",
        ComponentReport(data: "facts"): "ComponentReport",
        Counters(data: "facts"): "Counters",
        ServiceAccountKeys(data: "facts"): "ServiceAccountKeys",
        NodeConsistency(data: "facts"): "NodeConsistency",
        DatastoreCompaction(data: "facts"): "DatastoreCompaction",
        Power(data: "facts"): "Power",
        Jobs(data: "facts"): "Jobs",
    }
    Job {
        AcceptClients: "AcceptClients",
        AcceptTokens: "AcceptTokens",
        Write: "Write",
        Reconcile: "Reconcile",
        Schedule: "Schedule",
        ServeApis: "ServeApis",
    }
    JobOutcome {
        Done(duration: "took"): "Done",
        Missed(miss: "miss"): "Missed",
        NotSetUp: "NotSetUp",
        NotTested(reason: "reason"): "NotTested",
    }
    VmState {
        Running: "Running",
        Stopped: "Stopped",
        Paused: "Paused",
        Prelaunch: "Prelaunch",
        IoError: "IoError",
        Suspended: "Suspended",
        GuestShutDown: "ShutDown",
        Crashed(status: "word"): "Crashed",
        MigratingOrSaving(status: "word"): "Busy",
        NoLongerListed: "Unlisted",
        Unknown(status: "word"): "Unknown",
    }
    CounterKind {
        Decryption: "Decryption",
        Admission: "Admission",
        ServerErrors: "ServerErrors",
        KubeletCalls: "KubeletCalls",
        OutboundCalls: "OutboundCalls",
        Throttling: "Throttling",
        RequestTime: "RequestTime",
        Retransmissions: "Retransmissions",
        CpuWait: "CpuWait",
        DatastoreTime: "DatastoreTime",
    }
    VmPermissions {
        Full: "Yes",
        NoWriteToken: "NoToken",
        TokenRejected(message: "said"): "Refuses",
        StartAndStopOnly: "OnlyPower",
    }
    DefibLocation {
        Host: "Host",
        Vm { id: "id", name: "name" }: "Vm",
        Container { id: "id", name: "name" }: "Container",
    }
    MachineReplacement {
        Deleted: "Deleted",
        Deleting: "Deleting",
        MarkedForDeletion: "Marked",
        UpdatingInPlace: "Updating",
        Outdated: "Outdated",
    }
    NodeProgram {
        Kernel: "Kernel",
        Talos: "Talos",
        K3s: "K3s",
        Rke2: "Rke2",
        Containerd: "Containerd",
        CriO: "CriO",
        Kubelet: "Kubelet",
        Etcd: "Etcd",
        Apiserver: "Apiserver",
        ControllerManager: "ControllerManager",
        Scheduler: "Scheduler",
        KubeVip: "KubeVip",
        Keepalived: "Keepalived",
        Haproxy: "Haproxy",
        OtherService: "OtherService",
    }
    FactKind {
        Stage(stage: "stage"): "stage",
        Cordoned: "cordoned",
        ForcesNewEtcdCluster: "forces-new-cluster",
        HeldVip: "held-vip",
        RejectedSetting(program: "program", error: "error"): "rejected-setting",
        DiskError(error: "error"): "disk-error",
        ClusterApi(state: "state"): "cluster-api",
        EtcdAccessFailure: "etcd-access-failure",
        RepeatedExit(exit: "exit"): "repeated-exit",
        OtherHost(name: "name"): "other-host",
        PoweredOff: "powered-off",
        MemberListChanged: "member-list-changed",
        VipMoved: "vip-moved",
        RegressionCheck(step: "step"): "regression-check",
        Repaired { run_id: "run", playbook: "playbook" }: "repaired",
    }
    ExemptVoters { NoNodes: "none", TargetNode: "target", AllNodes: "all" }
    BackupVerdict {
        Good: "good",
        Empty: "empty",
        OtherCluster: "other-cluster",
        LostObjects { before: "before", after: "after", kind: "kind" or CountedObjects::All }: "lost-objects",
    }
    CountedObjects { All: "all", Secrets: "secrets", Namespaces: "namespaces", Nodes: "nodes" }
    SettingName {
        Swap: "Swap",
        Selinux: "Selinux",
        CgroupVersion: "CgroupVersion",
        KubeletCgroupDriver: "KubeletCgroupDriver",
        RuntimeCgroupDriver: "RuntimeCgroupDriver",
        ProxyVariables: "ProxyVariables",
        Firewall: "Firewall",
        Vip: "Vip",
        Secrets: "Secrets",
        PolicyFiles: "PolicyFiles",
        File(path: "path"): "File",
    }
    ProcessEnd {
        ExitCode(code: "code"): "ExitCode",
        Signal(name: "name"): "Signal",
        OomKill: "OomKill",
        FailedProbe: "FailedProbe",
    }
    ConsumedResource {
        Memory: "Memory",
        DiskSpace: "DiskSpace",
        Inodes: "Inodes",
        Threads: "Threads",
        EtcdObjects: "EtcdObjects",
    }
    ErrorClass {
        PortInUse: "PortInUse",
        ResourceLimit: "ResourceLimit",
        DiskFull: "DiskFull",
        EtcdQuota: "EtcdQuota",
        FilesystemFailure: "FilesystemFailure",
        Dns: "Dns",
        Webhook: "Webhook",
        CertificateValidity: "CertificateValidity",
        CertificateName: "CertificateName",
        ImagePull: "ImagePull",
        EncryptionKey: "EncryptionKey",
        FileAccess: "FileAccess",
        Connection: "Connection",
        ControlPlaneConnection: "ControlPlaneConnection",
        ContainerMount: "ContainerMount",
        OutOfMemory: "OutOfMemory",
        Proxy: "Proxy",
        KmsProvider: "KeyProvider",
        NodeNameConflict: "NodeName",
        SqlDatastore: "SqlDatastore",
        OversizedData: "OversizedData",
        LargeRead: "LargeRead",
        SlowDatastore: "SlowDatastore",
        LeaseLost: "LeaseLost",
        RejectedToken: "RejectedToken",
        ProcessCrash: "ProcessCrash",
        StaticPodStuck: "StaticPodStuck",
        KubeletCredential: "KubeletCredential",
        MissingFile: "MissingFile",
        CertificateTrust: "CertificateTrust",
        InvalidSetting: "InvalidSetting",
        IncompatibleVersion: "IncompatibleVersion",
        EtcdMembership: "EtcdMembership",
        EtcdDataMissing: "EtcdDataMissing",
        DamagedData: "DamagedData",
        BrokenBinary: "BrokenBinary",
        Authorization: "Authorization",
        NodeAddress: "NodeAddress",
        SlowDisk: "SlowDisk",
        OsSetting: "OsSetting",
        Mount: "Mount",
        Runtime: "Runtime",
        PodNetwork: "PodNetwork",
        Clock: "Clock",
        Other: "Other",
    }
    LogLevel {
        Info: "Info",
        Warning: "Warning",
        Error: "Error",
        Fatal: "Fatal",
    }
    TlsServer {
        Apiserver: "Apiserver",
        Etcd: "Etcd",
        EtcdPeers: "EtcdPeers",
        Talos: "Talos",
    }
    ExitCause {
        EtcdUnreachable: "Etcd",
        CertificateError: "Certificate",
        EncryptionProviderError: "Encryption",
        UnreadableFile: "File",
        InvalidSetting: "Setting",
        PortInUse: "Port",
        Other: "Other",
        Undetermined: "Unsaid",
        Killed: "Killed",
    }
    OomScope { Machine: "Machine", Cgroup: "Cgroup", Pod: "Pod" }
    KernelLogFaultKind {
        HungTask: "Task",
        CpuLockup: "Processor",
        UnstableClockSource: "ClockSource",
        NetworkCard: "NetworkCard",
        ConntrackTableFull: "Conntrack",
        StaticPodController: "StaticPods",
    }
    PodStartFailureKind {
        ImageUnavailable: "Image",
        PullingImage: "Pulling",
        SandboxCreationFailed: "Sandbox",
        ContainerCreationFailed: "Creation",
        ContainerStartFailed: "Start",
        AdmissionRejected: "Admission",
        InvalidManifest: "InvalidManifest",
    }
    EngineEvent {
        ProbeCompleted(observation: "observation"): "Observed",
        JournalBatchStored { cluster: "cluster", batch_id: "batch", result: "result" }: "Stored",
        StepEnded { cluster: "cluster", step_id: "step", outcome: "outcome" }: "Ended",
        ConnectionLost { target: "target", probe_kind: "kind" }: "Suspected",
        DefibProcessHealth(health: "health"): "Observer",
        CommandReceived(command: "command"): "Asked",
    }
    StepOutcome {
        Done(detail: "text"): "Done",
        Failed(detail: "text"): "Failed",
        Refused(detail: "text"): "Refused",
        Unknown(detail: "text"): "Unknown",
        CancelledBeforeStart(detail: "text"): "Withdrawn",
    }
    RegressionKind { EtcdVotersLost { serving_before: "before", serving_now: "left" }: "Voters", ApiAvailabilityLost: "Service" }
    OperatorCommandPayload {
        Pause { cluster: "cluster", reason: "reason", duration: "for_" }: "Pause",
        Resume { cluster: "cluster" }: "Resume",
        AcceptEtcdData { cluster: "cluster" }: "AcceptEtcdData",
        RecordGuidedRepair { cluster: "cluster", repair: "repair" }: "GuidedRepair",
        AckPlaybookFailures { cluster: "cluster", playbook: "playbook", node: "node" }: "Ack",
        Preview(request: "recover"): "Preview",
        Recover(request: "recover"): "Recover",
        Approve { cluster: "cluster", run_id: "run" }: "Approve",
        ApproveWithFollowUps { cluster: "cluster", run_id: "run" }: "ApproveAll",
    }
    GuidedRepairKind {
        RestoreEtcd: "restore-etcd",
        ReplaceEtcdMember: "replace-etcd-member",
        ReissueCertificates: "reissue-certificates",
        RevertConfig: "revert-config",
    }
    OperatingMode { Observe: "Observe", Ask: "Ask", Act: "Act" }
    Platform { Talos: "talos", Kubeadm: "kubeadm", K3s: "k3s", Rke2: "rke2", K0s: "k0s", Other: "other" }
    Datastore { Etcd: "etcd", Sql: "sql", Unmonitored: "unmonitored" }
    NodeRoles { Stacked: "stacked", ApiserverOnly: "apiserver", EtcdOnly: "etcd" }
    VipProvider {
        Talos: "Talos",
        KubeVip: "KubeVip",
        Keepalived: "Keepalived",
        LoadBalancer: "LoadBalancer",
    }
    ActionRiskLevel {
        ReadOnly: "Harmless",
        AffectsOneService: "Service",
        ModifiesEtcdData: "Data",
        InterruptsMachine: "Disruptive",
        ErasesMachine: "Erasing",
    }
    PauseKind { OperatorCommand: "Command", PauseFile: "File", MaintenanceWindow: "Window" }
    RestartableService { Kubelet: "Kubelet", Containerd: "Containerd", Haproxy: "Haproxy", Keepalived: "Keepalived" }
    NodeAccessLevel { Read: "Read", RestartAndReboot: "RestartAndReboot", Admin: "Admin" }
}
