//! The keys under which a recording stores the variants of the engine's enums. A released key never changes.

use defib_engine::action::{ActionClass, RestartableService};
use defib_engine::command::Ask;
use defib_engine::event::Event;
use defib_engine::harm::Loss;
use defib_engine::observation::{
    Cause, DefibPlace, Facts, Failure, Hindrance, Obeys, Path, ProbeKind, RanOut, Replaced, Seen, Served, Stage,
    Stalled, Target, TlsFault, VmState, Why,
};
use defib_engine::pause::PauseKind;
use defib_engine::record::Outcome;
use defib_engine::settings::{Mode, VipProvider};
use serde_json::Value;

use super::shape::{Misshapen, Shape, field, tag, tagged, variants};

variants! {
    Target {
        Node(cluster: "cluster", node: "node"): "Node",
        Vip(cluster: "cluster"): "Vip",
        Own(cluster: "cluster"): "Own",
        Canary(address: "address"): "Canary",
    }
    Path {
        Direct: "Direct",
        Vip: "Vip",
        LoadBalancer(port: "port"): "LoadBalancer",
        Talos: "Talos",
        Hypervisor: "Hypervisor",
        Own: "Own",
        Outside: "Outside",
        Watch: "Watch",
    }
    Seen {
        Healthy(facts: "facts"): "Healthy",
        Unhealthy(failure: "failure"): "Unhealthy",
        Unknown(why: "why"): "Unknown",
    }
    Why {
        Unauthorized(detail: "detail"): "Unauthorized",
        OwnSide(detail: "detail"): "OwnSide",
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
    Stage { Connect: "Connect", Handshake: "Handshake", Response: "Response" }
    Failure {
        Refused: "Refused",
        Reset: "Reset",
        Unreachable: "Unreachable",
        Timeout(stage: "stage"): "Timeout",
        Tls { fault: "fault", detail: "detail" }: "Tls",
        Status { code: "code", detail: "detail" }: "Status",
        TooLarge: "TooLarge",
        Garbage(detail: "detail"): "Garbage",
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
    Facts {
        TalosServices(facts: "facts"): "TalosServices",
        TalosContainers(facts: "facts"): "TalosContainers",
        TalosKubeletLog(facts: "facts"): "TalosKubeletLog",
        TalosDmesg(facts: "facts"): "TalosDmesg",
        EtcdStatus(facts: "facts"): "EtcdStatus",
        EtcdRead { took: "took" }: "EtcdRead",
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
    Obeys {
        Yes: "Yes",
        NoToken: "NoToken",
        Refuses(said: "said"): "Refuses",
        OnlyPower: "OnlyPower",
    }
    DefibPlace {
        Host: "Host",
        Vm { id: "id", name: "name" }: "Vm",
        Container { id: "id", name: "name" }: "Container",
    }
    Replaced {
        Deleted: "Deleted",
        Deleting: "Deleting",
        Marked: "Marked",
        Updating: "Updating",
        Outdated: "Outdated",
    }
    Served {
        Apiserver: "Apiserver",
        Etcd: "Etcd",
        EtcdPeers: "EtcdPeers",
        Talos: "Talos",
    }
    Cause {
        Etcd: "Etcd",
        Certificate: "Certificate",
        Encryption: "Encryption",
        File: "File",
        Setting: "Setting",
        Port: "Port",
        Other: "Other",
        Unsaid: "Unsaid",
        Killed: "Killed",
    }
    RanOut { Machine: "Machine", Cgroup: "Cgroup", Pod: "Pod" }
    Stalled {
        Task: "Task",
        Processor: "Processor",
        ClockSource: "ClockSource",
        NetworkCard: "NetworkCard",
        Conntrack: "Conntrack",
        StaticPods: "StaticPods",
    }
    Hindrance {
        Image: "Image",
        Pulling: "Pulling",
        Sandbox: "Sandbox",
        Creation: "Creation",
        Start: "Start",
        Admission: "Admission",
    }
    Event {
        Observed(observation: "observation"): "Observed",
        Stored { cluster: "cluster", batch: "batch", result: "result" }: "Stored",
        Ended { cluster: "cluster", step: "step", outcome: "outcome" }: "Ended",
        Suspected { target: "target", kind: "kind" }: "Suspected",
        Observer(health: "health"): "Observer",
        Asked(command: "command"): "Asked",
    }
    Outcome {
        Done(text: "text"): "Done",
        Failed(text: "text"): "Failed",
        Refused(text: "text"): "Refused",
        Unknown(text: "text"): "Unknown",
        Withdrawn(text: "text"): "Withdrawn",
    }
    Loss { Voters { before: "before", left: "left" }: "Voters", Service: "Service" }
    Ask {
        Pause { cluster: "cluster", reason: "reason", for_: "for_" }: "Pause",
        Resume { cluster: "cluster" }: "Resume",
        Ack { cluster: "cluster", playbook: "playbook", node: "node" }: "Ack",
        Preview(recover: "recover"): "Preview",
        Recover(recover: "recover"): "Recover",
        Approve { cluster: "cluster", run: "run" }: "Approve",
    }
    Mode { Observe: "Observe", Ask: "Ask", Act: "Act" }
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
