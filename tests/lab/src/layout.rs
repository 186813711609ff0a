//! Where everything of the lab lies and what it is called: the one place that knows.
//!
//! A process knows one lab, so names are fixed and need no handing around; only the run folder is a value. Where
//! `DEFIB_LAB` names another lab, the process and whatever it starts know that one. Promised: all that the lab makes is
//! found from here, which is what lets a teardown find it after a crash. Left out: making anything.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

/// Where each lab of the machine has its folder.
pub(crate) const FOLDERS: &str = "/run";
/// How the folders of all labs begin.
pub(crate) const FIRST: &str = "defib-lab";
/// The variable that names a lab beside the first one. Networks are namespaces, so both use the same addresses.
pub const NAMED: &str = "DEFIB_LAB";
/// The virtual address of the API servers.
pub const VIP: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 100);
/// The address of the ops host, where defib runs.
pub const OPS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 200);
/// The bridge's own address: everybody's gateway, and the canary.
pub const GATEWAY: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 254);
/// The first address of the cluster's services, by which pods would reach the API server.
pub const SERVICE: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 1);
/// The network device of a node and of the ops host.
pub const DEVICE: &str = "eth0";
/// The bridge's device, in the bridge's namespace.
pub const BRIDGE: &str = "br0";
/// Where defib's lifeline listens, on the ops host.
pub const LIFELINE: ([u8; 4], u16) = ([127, 0, 0, 1], 16443);
/// The port of an API server.
pub const API_PORT: u16 = 6443;
/// The port of a simulated machined.
pub const TALOS_PORT: u16 = 50000;
/// What an etcd may keep, in bytes: many times what the lab needs, and little enough to be filled in a test.
pub const ETCD_QUOTA_BYTES: u64 = 128 * 1024 * 1024;
/// The port of an etcd for its clients.
pub const ETCD_PORT: u16 = 2379;
/// The port of a Proxmox VE's API.
pub const PROXMOX_PORT: u16 = 8006;

/// What the lab is called: `defib-lab`, or `defib-lab-NAME` where `DEFIB_LAB=NAME`. So is its cgroup, below the root of
/// each hierarchy.
pub fn lab() -> &'static str {
    static LAB: LazyLock<String> = LazyLock::new(|| match std::env::var(NAMED) {
        Ok(name) if !name.is_empty() => format!("{FIRST}-{name}"),
        _ => FIRST.to_owned(),
    });
    &LAB
}

/// Whether a lab may be called so: paths of Unix sockets end at 108 bytes.
pub(crate) fn may_be_called(lab: &str) -> bool {
    let allowed = |letter: u8| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == b'-';
    lab.len() <= FIRST.len() + 9 && lab.bytes().all(allowed)
}

/// What is not a node of the lab.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not one of cp1, cp2, cp3, worker1, worker2")]
pub struct NotANode(pub String);

/// A node of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Node {
    /// 192.0.2.1
    Cp1,
    /// 192.0.2.2
    Cp2,
    /// 192.0.2.3
    Cp3,
    /// 192.0.2.21, in a lab with workers.
    Worker1,
    /// 192.0.2.22, in a lab with workers.
    Worker2,
}

impl Node {
    /// All control planes, in order.
    pub const ALL: [Self; 3] = [Self::Cp1, Self::Cp2, Self::Cp3];
    /// The workers, which a lab has only on request.
    pub const WORKERS: [Self; 2] = [Self::Worker1, Self::Worker2];

    /// The control planes, and then the workers.
    pub fn every() -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().chain(Self::WORKERS)
    }

    /// Whether it is a worker: a node without etcd, static pods and the VIP's agent.
    pub fn is_worker(self) -> bool {
        Self::WORKERS.contains(&self)
    }

    /// The parts that it runs.
    pub fn parts(self) -> &'static [Part] {
        if self.is_worker() { &[Part::Containerd, Part::Kubelet, Part::Machined] } else { &Part::ALL }
    }

    /// Such as `cp1` or `worker1`: the node's name to Kubernetes, etcd and everybody.
    pub fn name(self) -> &'static str {
        match self {
            Self::Cp1 => "cp1",
            Self::Cp2 => "cp2",
            Self::Cp3 => "cp3",
            Self::Worker1 => "worker1",
            Self::Worker2 => "worker2",
        }
    }

    /// The node's own address.
    pub fn address(self) -> Ipv4Addr {
        match self {
            Self::Cp1 => Ipv4Addr::new(192, 0, 2, 1),
            Self::Cp2 => Ipv4Addr::new(192, 0, 2, 2),
            Self::Cp3 => Ipv4Addr::new(192, 0, 2, 3),
            Self::Worker1 => Ipv4Addr::new(192, 0, 2, 21),
            Self::Worker2 => Ipv4Addr::new(192, 0, 2, 22),
        }
    }

    /// The node's own API server.
    pub fn api(self) -> SocketAddr {
        (self.address(), API_PORT).into()
    }

    /// The virtual machine that the node is, by its number on the Proxmox beneath: 101 to 103, 201 and 202.
    pub fn vm(self) -> u64 {
        match self {
            Self::Cp1 => 101,
            Self::Cp2 => 102,
            Self::Cp3 => 103,
            Self::Worker1 => 201,
            Self::Worker2 => 202,
        }
    }

    /// The control plane whose virtual machine has this number.
    pub fn of_vm(id: u64) -> Option<Self> {
        Self::ALL.into_iter().find(|node| node.vm() == id)
    }

    /// The machine's SMBIOS uuid, by which Talos and the Proxmox mean the same machine.
    pub fn uuid(self) -> String {
        format!("00000000-0000-4000-8000-000000000{}", self.vm())
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Node {
    type Err = NotANode;

    fn from_str(text: &str) -> Result<Self, NotANode> {
        Self::every().find(|node| node.name() == text).ok_or_else(|| NotANode(text.to_owned()))
    }
}

/// A host of the Proxmox VE beneath the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Host {
    /// 192.0.2.11: every node is a virtual machine on it.
    Pve1,
    /// 192.0.2.12: it has one guest, and answers for the other host, too.
    Pve2,
}

impl Host {
    /// Both, in order.
    pub const ALL: [Self; 2] = [Self::Pve1, Self::Pve2];

    /// `pve1` or `pve2`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Pve1 => "pve1",
            Self::Pve2 => "pve2",
        }
    }

    /// Its address.
    pub fn address(self) -> Ipv4Addr {
        match self {
            Self::Pve1 => Ipv4Addr::new(192, 0, 2, 11),
            Self::Pve2 => Ipv4Addr::new(192, 0, 2, 12),
        }
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A network namespace of the lab.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place {
    /// A node.
    Node(Node),
    /// A host beneath the nodes.
    Host(Host),
    /// The host from which defib observes.
    Ops,
    /// The bridge between them all.
    Bridge,
}

impl Place {
    /// Those that every lab has, the bridge first.
    pub const ALL: [Self; 7] = [
        Self::Bridge,
        Self::Ops,
        Self::Node(Node::Cp1),
        Self::Node(Node::Cp2),
        Self::Node(Node::Cp3),
        Self::Host(Host::Pve1),
        Self::Host(Host::Pve2),
    ];

    /// Its name; also that of its bridge port.
    pub fn name(self) -> &'static str {
        match self {
            Self::Node(node) => node.name(),
            Self::Host(host) => host.name(),
            Self::Ops => "ops",
            Self::Bridge => "bridge",
        }
    }

    /// Its address.
    pub fn address(self) -> Ipv4Addr {
        match self {
            Self::Node(node) => node.address(),
            Self::Host(host) => host.address(),
            Self::Ops => OPS,
            Self::Bridge => GATEWAY,
        }
    }
}

impl FromStr for Place {
    type Err = NotAPlace;

    fn from_str(text: &str) -> Result<Self, NotAPlace> {
        let mut all = Self::ALL.into_iter().chain(Node::WORKERS.map(Self::Node));
        all.find(|place| place.name() == text).ok_or_else(|| NotAPlace(text.to_owned()))
    }
}

/// What is neither a node nor another namespace of the lab.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not one of cp1, cp2, cp3, worker1, worker2, pve1, pve2, ops, bridge")]
pub struct NotAPlace(pub String);

/// A part of a node that can be broken by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// The etcd member.
    Etcd,
    /// The container runtime; its containers live on without it.
    Containerd,
    /// The kubelet.
    Kubelet,
    /// The simulated machined.
    Machined,
    /// The agent of the virtual address.
    Vip,
    /// The API server, a static pod.
    KubeApiserver,
    /// The controller manager, a static pod.
    KubeControllerManager,
}

impl Part {
    /// All of them.
    pub const ALL: [Self; 7] = [
        Self::Etcd,
        Self::Containerd,
        Self::Kubelet,
        Self::Machined,
        Self::Vip,
        Self::KubeApiserver,
        Self::KubeControllerManager,
    ];

    /// Its name, as in `kill-etcd`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Containerd => "containerd",
            Self::Kubelet => "kubelet",
            Self::Machined => "machined",
            Self::Vip => "vip",
            Self::KubeApiserver => "kube-apiserver",
            Self::KubeControllerManager => "kube-controller-manager",
        }
    }

    /// Whether it runs in a cgroup of its own below the node's; the others are containers of the kubelet's.
    pub fn has_cgroup(self) -> bool {
        !matches!(self, Self::KubeApiserver | Self::KubeControllerManager)
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The files and folders of a lab.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    run: PathBuf,
}

impl Default for Layout {
    fn default() -> Self {
        Self { run: Path::new(FOLDERS).join(lab()) }
    }
}

impl Layout {
    /// The run folder: everything lies below it.
    pub fn run(&self) -> &Path {
        &self.run
    }

    /// Held exclusively while the lab goes up or down; beside the run folder, because that one comes and goes.
    pub(crate) fn lock(&self) -> PathBuf {
        self.run.with_extension("lock")
    }

    /// Exists once the lab has come up whole; holds when, and what it runs.
    pub fn ready_mark(&self) -> PathBuf {
        self.run.join("ready.json")
    }

    /// The file by which a namespace is held and joined.
    pub fn namespace(&self, place: Place) -> PathBuf {
        self.run.join("namespaces").join(place.name())
    }

    /// Certificates and keys.
    pub fn pki(&self) -> PathBuf {
        self.run.join("pki")
    }

    /// The certificate of an authority or a holder, by its name: `kubernetes-ca`, `defib-etcd`, `admin`, …
    pub fn certificate(&self, name: &str) -> PathBuf {
        self.pki().join(format!("{name}.crt"))
    }

    /// The key beside [`Layout::certificate`].
    pub fn key(&self, name: &str) -> PathBuf {
        self.pki().join(format!("{name}.key"))
    }

    /// defib's configuration, mode observe.
    pub fn config(&self) -> PathBuf {
        self.run.join("defib.yaml")
    }

    /// defib's configuration for the drills: mode act, a journal and playbooks of its own.
    pub fn drill_config(&self) -> PathBuf {
        self.run.join("defib-drill.yaml")
    }

    /// The journal folder that [`Layout::drill_config`] names.
    pub fn drill_journal(&self) -> PathBuf {
        self.run.join("drill-journal")
    }

    /// The playbooks that [`Layout::drill_config`] names.
    pub fn drill_playbooks(&self) -> PathBuf {
        self.run.join("drill-playbooks")
    }

    /// A talosconfig with the contexts `lab` (os:operator) and `reader` (os:reader).
    pub fn talosconfig(&self) -> PathBuf {
        self.run.join("talosconfig")
    }

    /// A kubeconfig for an administrator, through the VIP.
    pub fn kubeconfig(&self) -> PathBuf {
        self.run.join("kubeconfig")
    }

    /// The root folder that all nodes of real Talos share.
    pub(crate) fn talos_root(&self) -> PathBuf {
        self.run.join("talos/root")
    }

    /// The machine configuration of all nodes of real Talos.
    pub(crate) fn talos_config(&self) -> PathBuf {
        self.run.join("talos/controlplane.yaml")
    }

    /// Whether the nodes are real Talos.
    pub(crate) fn is_talos(&self) -> bool {
        self.talos_config().exists()
    }

    /// The image that all containers of the lab share.
    pub fn image(&self) -> PathBuf {
        self.run.join("image.tar")
    }

    /// A program of the control plane, such as `etcd`: a link to where it was found or built.
    pub fn program(&self, name: &str) -> PathBuf {
        self.run.join("programs").join(name)
    }

    /// A node's own folder.
    pub fn node(&self, node: Node) -> PathBuf {
        self.run.join(node.name())
    }

    /// The workers of this lab: both, or none.
    pub fn workers(&self) -> impl Iterator<Item = Node> {
        Node::WORKERS.into_iter().filter(|worker| self.node(*worker).exists())
    }

    /// The nodes of this lab: the control planes, and then its workers.
    pub fn nodes(&self) -> impl Iterator<Item = Node> {
        Node::ALL.into_iter().chain(self.workers())
    }

    /// What a part of a node writes: its stdout and stderr. Pods write elsewhere.
    pub fn log(&self, node: Node, part: Part) -> PathBuf {
        self.node(node).join(format!("{part}.log"))
    }

    /// The calls that a node's machined took, one JSON object a line: [`crate::CallRecord`].
    pub fn call_log(&self, node: Node) -> PathBuf {
        self.node(node).join("calls.jsonl")
    }

    /// By how much a node's clock is off, in ms; absent where it is right.
    pub fn clock_offset(&self, node: Node) -> PathBuf {
        self.node(node).join("clock-offset-ms")
    }

    /// Where this file is, a node's machined says that the machine booted ten minutes earlier than it did.
    pub fn settled(&self, node: Node) -> PathBuf {
        self.node(node).join("settled")
    }

    /// Where this file is, the next restart of a service gets lost on its way to the node's machined, and the file with
    /// it.
    pub fn lost_restart(&self, node: Node) -> PathBuf {
        self.node(node).join("lose-a-restart")
    }

    /// What the Proxmox beneath the nodes is told: its hosts, guests and rights. Faults change it.
    pub fn proxmox(&self) -> PathBuf {
        self.run.join("proxmox.json")
    }

    /// The secret of an API token of the Proxmox: `watch`, `act` or `lab`.
    pub fn proxmox_secret(&self, token: &str) -> PathBuf {
        self.pki().join(format!("pve-{token}.secret"))
    }

    /// What the Proxmox and the guests beside the nodes write.
    pub fn proxmox_log(&self) -> PathBuf {
        self.run.join("proxmox.log")
    }

    /// The socket of a node's container runtime.
    pub fn containerd_socket(&self, node: Node) -> PathBuf {
        self.node(node).join("containerd.sock")
    }
}

/// The cgroup of a host: those of its guests lie in it. Relative to the root of a hierarchy, without a slash.
pub fn host_cgroup(host: Host) -> String {
    format!("{}/{host}", lab())
}

/// The cgroup of a node, which is a guest of `pve1`; of one part of it where `part` has one.
pub fn cgroup(node: Node, part: Option<Part>) -> String {
    // A worker is a guest that the Proxmox has in every lab, and keeps under its number.
    let guest = if node.is_worker() { node.vm().to_string() } else { node.to_string() };
    let own = format!("{}/{guest}", host_cgroup(Host::Pve1));
    match part {
        Some(part) if part.has_cgroup() => format!("{own}/{part}"),
        _ => own,
    }
}
