//! The keys under which a recording stores the variants of the engine's enums. A released key never changes.

use defib_engine::action::{ActionClass, RestartableService};
use defib_engine::command::OperatorAction;
use defib_engine::event::EngineEvent;
use defib_engine::observation::{
    DefibLocation, ExitCause, MachineReplacement, OomScope, PodStartProblem, ProbeData, ProbeFailure, ProbeKind,
    ProbeOutcome, ProbePath, ProbeTarget, StallKind, TimeoutStage, TlsFault, TlsServer, UnknownCause, VmPermissions,
    VmState,
};
use defib_engine::pause::PauseKind;
use defib_engine::record::StepOutcome;
use defib_engine::regression::RegressionKind;
use defib_engine::settings::{OperatingMode, VipProvider};
use serde_json::Value;

use super::codec::{DecodeError, RecordingCodec, decode_field, encode_variant, split_variant, variants};

variants! {
    ProbeTarget {
        Node(cluster: "cluster", node: "node"): "Node",
        Vip(cluster: "cluster"): "Vip",
        Local(cluster: "cluster"): "Own",
        NetworkCheck(address: "address"): "Canary",
    }
    ProbePath {
        Direct: "Direct",
        Vip: "Vip",
        LoadBalancer(port: "port"): "LoadBalancer",
        Talos: "Talos",
        Hypervisor: "Hypervisor",
        Local: "Own",
        External: "Outside",
        Watch: "Watch",
    }
    ProbeOutcome {
        Healthy(facts: "facts"): "Healthy",
        Unhealthy(failure: "failure"): "Unhealthy",
        Unknown(why: "why"): "Unknown",
    }
    UnknownCause {
        Unauthorized(detail: "detail"): "Unauthorized",
        LocalError(detail: "detail"): "OwnSide",
        NoCredential: "NoCredential",
        Unreadable(detail: "detail"): "Unreadable",
    }
    ProbeKind {
        TalosServices: "TalosServices",
        TalosContainers: "TalosContainers",
        TalosKubeletLog: "TalosKubeletLog",
        TalosMachine: "TalosMachine",
        TalosDmesg: "TalosDmesg",
        EtcdStatus: "EtcdStatus",
        EtcdReadSerializable: "EtcdReadSerializable",
        EtcdReadLinearizable: "EtcdReadLinearizable",
        EtcdMembers: "EtcdMembers",
        EtcdMetrics: "EtcdMetrics",
        Apiserver: "Apiserver",
        Vip: "Vip",
        Credentials: "Credentials",
        Snapshots: "Snapshots",
        Logs: "Logs",
        Canary: "Canary",
        HypervisorHost: "HypervisorHost",
        HypervisorVm: "HypervisorVm",
        TalosStage: "TalosStage",
        ClusterApi: "ClusterApi",
        TalosIdentity: "TalosIdentity",
        ApiserverVersion: "ApiserverVersion",
        EtcdNodeLeases: "EtcdNodeLeases",
        Certificates: "Certificates",
        EtcdLeaders: "EtcdLeaders",
        SafetyNets: "SafetyNets",
        Workers: "Workers",
        EtcdWorkloads: "EtcdWorkloads",
    }
    TimeoutStage { Connect: "Connect", Handshake: "Handshake", Response: "Response" }
    ProbeFailure {
        Refused: "Refused",
        Reset: "Reset",
        Unreachable: "Unreachable",
        Timeout(stage: "stage"): "Timeout",
        Tls { fault: "fault", detail: "detail" }: "Tls",
        Status { code: "code", detail: "detail" }: "Status",
        TooLarge: "TooLarge",
        Malformed(detail: "detail"): "Garbage",
        Protocol(detail: "detail"): "Protocol",
    }
    // Older programs wrote only a text.
    TlsFault or Other {
        Expired(at: "at"): "Expired",
        NotYetValid(from: "from"): "NotYetValid",
        UnknownAuthority(name: "name"): "UnknownAuthority",
        WrongName: "WrongName",
        Alert(code: "code"): "Alert",
        Other: "Other",
    }
    ProbeData {
        TalosServices(facts: "facts"): "TalosServices",
        TalosContainers(facts: "facts"): "TalosContainers",
        TalosKubeletLog(facts: "facts"): "TalosKubeletLog",
        TalosDmesg(facts: "facts"): "TalosDmesg",
        EtcdStatus(facts: "facts"): "EtcdStatus",
        EtcdRead { latency: "took" }: "EtcdRead",
        EtcdMembers(facts: "facts"): "EtcdMembers",
        EtcdMetrics(facts: "facts"): "EtcdMetrics",
        TalosMachine(facts: "facts"): "TalosMachine",
        Apiserver(facts: "facts"): "Apiserver",
        Vip(facts: "facts"): "Vip",
        Credentials(facts: "facts"): "Credentials",
        Snapshots(facts: "facts"): "Snapshots",
        Logs(facts: "facts"): "Logs",
        Canary: "Canary",
        HypervisorHost(facts: "facts"): "HypervisorHost",
        HypervisorVm(facts: "facts"): "HypervisorVm",
        TalosStage(facts: "facts"): "TalosStage",
        ClusterApi(facts: "facts"): "ClusterApi",
        TalosIdentity(facts: "facts"): "TalosIdentity",
        ApiserverVersion(facts: "facts"): "ApiserverVersion",
        EtcdNodeLeases(facts: "facts"): "EtcdNodeLeases",
        Certificates(facts: "facts"): "Certificates",
        EtcdLeaders(facts: "facts"): "EtcdLeaders",
        SafetyNets(facts: "facts"): "SafetyNets",
        Workers(facts: "facts"): "Workers",
        EtcdWorkloads(facts: "facts"): "EtcdWorkloads",
    }
    VmState {
        Running: "Running",
        Stopped: "Stopped",
        Paused: "Paused",
        Prelaunch: "Prelaunch",
        IoError: "IoError",
        Suspended: "Suspended",
        ShutDown: "ShutDown",
        Crashed(word: "word"): "Crashed",
        Busy(word: "word"): "Busy",
        Unlisted: "Unlisted",
        Unknown(word: "word"): "Unknown",
    }
    VmPermissions {
        Full: "Yes",
        NoToken: "NoToken",
        Denied(said: "said"): "Refuses",
        PowerOnly: "OnlyPower",
    }
    DefibLocation {
        Host: "Host",
        Vm { id: "id", name: "name" }: "Vm",
        Container { id: "id", name: "name" }: "Container",
    }
    MachineReplacement {
        Deleted: "Deleted",
        Deleting: "Deleting",
        Marked: "Marked",
        Updating: "Updating",
        Outdated: "Outdated",
    }
    TlsServer {
        Apiserver: "Apiserver",
        Etcd: "Etcd",
        EtcdPeers: "EtcdPeers",
        Talos: "Talos",
    }
    ExitCause {
        Etcd: "Etcd",
        Certificate: "Certificate",
        Encryption: "Encryption",
        File: "File",
        Setting: "Setting",
        Port: "Port",
        Other: "Other",
        NoErrorLogged: "Unsaid",
        Killed: "Killed",
    }
    OomScope { Machine: "Machine", Cgroup: "Cgroup", Pod: "Pod" }
    StallKind {
        Task: "Task",
        Cpu: "Processor",
        ClockSource: "ClockSource",
        NetworkCard: "NetworkCard",
        Conntrack: "Conntrack",
        StaticPods: "StaticPods",
    }
    PodStartProblem {
        Image: "Image",
        Pulling: "Pulling",
        Sandbox: "Sandbox",
        Creation: "Creation",
        Start: "Start",
        Admission: "Admission",
    }
    EngineEvent {
        Observed(observation: "observation"): "Observed",
        BatchStored { cluster: "cluster", batch: "batch", result: "result" }: "Stored",
        StepEnded { cluster: "cluster", step: "step", outcome: "outcome" }: "Ended",
        ConnectionLost { target: "target", kind: "kind" }: "Suspected",
        ObserverHealth(health: "health"): "Observer",
        CommandReceived(command: "command"): "Asked",
    }
    StepOutcome {
        Done(text: "text"): "Done",
        Failed(text: "text"): "Failed",
        Refused(text: "text"): "Refused",
        Unknown(text: "text"): "Unknown",
        Withdrawn(text: "text"): "Withdrawn",
    }
    RegressionKind { Voters { before: "before", remaining: "left" }: "Voters", ApiAvailability: "Service" }
    OperatorAction {
        Pause { cluster: "cluster", reason: "reason", for_: "for_" }: "Pause",
        Resume { cluster: "cluster" }: "Resume",
        Ack { cluster: "cluster", playbook: "playbook", node: "node" }: "Ack",
        Preview(recover: "recover"): "Preview",
        Recover(recover: "recover"): "Recover",
        Approve { cluster: "cluster", run: "run" }: "Approve",
    }
    OperatingMode { Observe: "Observe", Ask: "Ask", Act: "Act" }
    VipProvider {
        Talos: "Talos",
        KubeVip: "KubeVip",
        Keepalived: "Keepalived",
        LoadBalancer: "LoadBalancer",
    }
    ActionClass {
        Harmless: "Harmless",
        Service: "Service",
        Data: "Data",
        Disruptive: "Disruptive",
        Erasing: "Erasing",
    }
    PauseKind { Command: "Command", File: "File", Window: "Window" }
    RestartableService { Kubelet: "Kubelet" }
}
