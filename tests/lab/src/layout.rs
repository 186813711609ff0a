//! The names, addresses and paths of everything in the lab.
//!
//! A process works with one lab, so names are constants and only the run directory is a value. If `DEFIB_LAB` names
//! another lab, the process and its children use that one. Everything that the lab creates can be found from here,
//! which lets a teardown find it after a crash. This module creates nothing.
//!
//! A *drill* is a scripted outage that tests how the lab cluster recovers.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

/// The parent directory of every lab's run directory.
pub(crate) const RUN_DIR_PARENT: &str = "/run";
/// The name of the default lab, and the prefix of all other lab names.
pub(crate) const LAB_NAME_PREFIX: &str = "defib-lab";
/// The environment variable that names an additional lab. Each lab has its own network namespaces, so all use the same
/// addresses.
pub const LAB_NAME_VAR: &str = "DEFIB_LAB";
/// The virtual address of the API servers.
pub const VIP: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 100);
/// The address of the defib host, where defib runs.
pub const DEFIB_HOST_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 200);
/// The bridge's own address: the default gateway of all hosts, and the target of defib's own connectivity check.
pub const GATEWAY_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 254);
/// The first Service IP of the cluster, at which pods would reach the API server.
pub const KUBERNETES_SERVICE_IP: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 1);
/// The network device of a node and of the defib host.
pub const NETWORK_DEVICE: &str = "eth0";
/// The bridge's device, in the bridge's namespace.
pub const BRIDGE_DEVICE: &str = "br0";
/// The address of defib's API fallback, a proxy on the defib host that reaches the API servers while the VIP is down.
pub const API_FALLBACK_ADDRESS: ([u8; 4], u16) = ([127, 0, 0, 1], 16443);
/// The port of an API server.
pub const API_SERVER_PORT: u16 = 6443;
/// The port of HAProxy on every kubeadm node, and so of the control plane endpoint.
pub const HAPROXY_PORT: u16 = 8443;
/// The port of a simulated machined.
pub const TALOS_PORT: u16 = 50000;
/// etcd's storage quota: many times what the lab needs, but small enough to fill in a test.
pub const ETCD_QUOTA_BYTES: u64 = 128 * 1024 * 1024;
/// etcd's client port.
pub const ETCD_PORT: u16 = 2379;
/// The port of the Proxmox VE API.
pub const PROXMOX_PORT: u16 = 8006;

/// Returns the lab's name: `defib-lab`, or `defib-lab-NAME` if `DEFIB_LAB=NAME`. This is also the name of its cgroup
/// under the root of each hierarchy.
pub fn lab_name() -> &'static str {
    static LAB: LazyLock<String> = LazyLock::new(|| match std::env::var(LAB_NAME_VAR) {
        Ok(name) if !name.is_empty() => format!("{LAB_NAME_PREFIX}-{name}"),
        _ => LAB_NAME_PREFIX.to_owned(),
    });
    &LAB
}

/// Returns whether a lab name is valid. The length is limited because Unix socket paths have at most 108 bytes.
pub(crate) fn is_valid_lab_name(lab: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    lab.len() <= LAB_NAME_PREFIX.len() + 9 && lab.bytes().all(is_allowed)
}

/// The text is not the name of a lab node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not one of cp1, cp2, cp3, worker1, worker2")]
pub struct ParseNodeError(pub String);

/// A node of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LabNode {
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

impl LabNode {
    /// All control plane nodes, in order.
    pub const CONTROL_PLANES: [Self; 3] = [Self::Cp1, Self::Cp2, Self::Cp3];
    /// The workers, which a lab has only on request.
    pub const WORKERS: [Self; 2] = [Self::Worker1, Self::Worker2];

    /// Returns the control plane nodes, followed by the workers.
    pub fn all() -> impl Iterator<Item = Self> {
        Self::CONTROL_PLANES.into_iter().chain(Self::WORKERS)
    }

    /// Returns whether this is a worker: a node without etcd, static pods or the VIP agent.
    pub fn is_worker(self) -> bool {
        Self::WORKERS.contains(&self)
    }

    /// Returns the components that the node runs.
    pub fn components(self) -> &'static [LabComponent] {
        if self.is_worker() {
            &[LabComponent::Containerd, LabComponent::Kubelet, LabComponent::Machined]
        } else {
            &LabComponent::ALL
        }
    }

    /// Returns the node's name in Kubernetes, etcd and elsewhere, such as `cp1` or `worker1`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Cp1 => "cp1",
            Self::Cp2 => "cp2",
            Self::Cp3 => "cp3",
            Self::Worker1 => "worker1",
            Self::Worker2 => "worker2",
        }
    }

    pub fn address(self) -> Ipv4Addr {
        match self {
            Self::Cp1 => Ipv4Addr::new(192, 0, 2, 1),
            Self::Cp2 => Ipv4Addr::new(192, 0, 2, 2),
            Self::Cp3 => Ipv4Addr::new(192, 0, 2, 3),
            Self::Worker1 => Ipv4Addr::new(192, 0, 2, 21),
            Self::Worker2 => Ipv4Addr::new(192, 0, 2, 22),
        }
    }

    /// Returns the address of the node's API server.
    pub fn api_server_address(self) -> SocketAddr {
        (self.address(), API_SERVER_PORT).into()
    }

    /// Returns the node's VM ID on the simulated Proxmox: 101 to 103, 201 and 202.
    pub fn vm_id(self) -> u64 {
        match self {
            Self::Cp1 => 101,
            Self::Cp2 => 102,
            Self::Cp3 => 103,
            Self::Worker1 => 201,
            Self::Worker2 => 202,
        }
    }

    /// Returns the control plane node with this VM ID.
    pub fn control_plane_by_vm_id(id: u64) -> Option<Self> {
        Self::CONTROL_PLANES.into_iter().find(|node| node.vm_id() == id)
    }

    /// Returns the machine's SMBIOS UUID, by which both Talos and Proxmox identify it.
    pub fn smbios_uuid(self) -> String {
        format!("00000000-0000-4000-8000-000000000{}", self.vm_id())
    }
}

impl fmt::Display for LabNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for LabNode {
    type Err = ParseNodeError;

    fn from_str(text: &str) -> Result<Self, ParseNodeError> {
        Self::all().find(|node| node.name() == text).ok_or_else(|| ParseNodeError(text.to_owned()))
    }
}

/// A hypervisor host of the simulated Proxmox VE.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LabHypervisorHost {
    /// 192.0.2.11: every node is a virtual machine on it.
    Pve1,
    /// 192.0.2.12: has one guest, and also serves API requests for the other host.
    Pve2,
}

impl LabHypervisorHost {
    pub const ALL: [Self; 2] = [Self::Pve1, Self::Pve2];

    /// `pve1` or `pve2`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Pve1 => "pve1",
            Self::Pve2 => "pve2",
        }
    }

    pub fn address(self) -> Ipv4Addr {
        match self {
            Self::Pve1 => Ipv4Addr::new(192, 0, 2, 11),
            Self::Pve2 => Ipv4Addr::new(192, 0, 2, 12),
        }
    }
}

impl fmt::Display for LabHypervisorHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A network namespace of the lab.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LabNamespace {
    /// A node.
    Node(LabNode),
    /// A hypervisor host.
    HypervisorHost(LabHypervisorHost),
    /// The host from which defib observes.
    DefibHost,
    /// The bridge that connects all other namespaces.
    Bridge,
}

impl LabNamespace {
    /// The namespaces that every lab has, the bridge first.
    pub const ALL: [Self; 7] = [
        Self::Bridge,
        Self::DefibHost,
        Self::Node(LabNode::Cp1),
        Self::Node(LabNode::Cp2),
        Self::Node(LabNode::Cp3),
        Self::HypervisorHost(LabHypervisorHost::Pve1),
        Self::HypervisorHost(LabHypervisorHost::Pve2),
    ];

    /// Returns the name of the namespace, which is also that of its bridge port. The defib host's is `ops`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Node(node) => node.name(),
            Self::HypervisorHost(host) => host.name(),
            Self::DefibHost => "ops",
            Self::Bridge => "bridge",
        }
    }

    pub fn address(self) -> Ipv4Addr {
        match self {
            Self::Node(node) => node.address(),
            Self::HypervisorHost(host) => host.address(),
            Self::DefibHost => DEFIB_HOST_ADDRESS,
            Self::Bridge => GATEWAY_ADDRESS,
        }
    }
}

impl FromStr for LabNamespace {
    type Err = ParseNamespaceError;

    fn from_str(text: &str) -> Result<Self, ParseNamespaceError> {
        let mut namespaces = Self::ALL.into_iter().chain(LabNode::WORKERS.map(Self::Node));
        namespaces.find(|namespace| namespace.name() == text).ok_or_else(|| ParseNamespaceError(text.to_owned()))
    }
}

/// The text is not the name of a lab namespace.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not one of cp1, cp2, cp3, worker1, worker2, pve1, pve2, ops, bridge")]
pub struct ParseNamespaceError(pub String);

/// A component of a node that can be broken individually.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LabComponent {
    /// The etcd member.
    Etcd,
    /// The container runtime. Its containers keep running without it.
    Containerd,
    /// The kubelet.
    Kubelet,
    /// The simulated machined, Talos's init process and API.
    Machined,
    /// The lab's stand-in for kube-vip.
    VipAgent,
    /// The API server, a static pod.
    KubeApiserver,
    /// The controller manager, a static pod.
    KubeControllerManager,
}

impl LabComponent {
    pub const ALL: [Self; 7] = [
        Self::Etcd,
        Self::Containerd,
        Self::Kubelet,
        Self::Machined,
        Self::VipAgent,
        Self::KubeApiserver,
        Self::KubeControllerManager,
    ];

    /// Returns the component's name, as in `kill-etcd`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Containerd => "containerd",
            Self::Kubelet => "kubelet",
            Self::Machined => "machined",
            Self::VipAgent => "vip",
            Self::KubeApiserver => "kube-apiserver",
            Self::KubeControllerManager => "kube-controller-manager",
        }
    }

    /// Returns whether the component has its own cgroup under the node's. The others are the kubelet's containers.
    pub fn has_own_cgroup(self) -> bool {
        !matches!(self, Self::KubeApiserver | Self::KubeControllerManager)
    }
}

impl fmt::Display for LabComponent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The paths of a lab's files and directories.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LabLayout {
    run_dir: PathBuf,
}

impl Default for LabLayout {
    fn default() -> Self {
        Self { run_dir: Path::new(RUN_DIR_PARENT).join(lab_name()) }
    }
}

impl LabLayout {
    /// Returns the run directory, which contains everything else.
    pub fn run_dir(&self) -> &Path {
        &self.run_dir
    }

    /// The file that is locked exclusively while the lab starts or stops. Next to the run directory, because that is
    /// created and removed.
    pub(crate) fn lock_file(&self) -> PathBuf {
        self.run_dir.with_extension("lock")
    }

    /// The file that exists once the lab is fully up. It records the start time and what the lab runs.
    pub fn ready_marker_file(&self) -> PathBuf {
        self.run_dir.join("ready.json")
    }

    /// The file that keeps a namespace alive and is used to join it.
    pub fn namespace_file(&self, namespace: LabNamespace) -> PathBuf {
        self.run_dir.join("namespaces").join(namespace.name())
    }

    /// Certificates and keys.
    pub fn pki_dir(&self) -> PathBuf {
        self.run_dir.join("pki")
    }

    /// The certificate of a CA or a subject, by name: `kubernetes-ca`, `defib-etcd`, `admin`, …
    pub fn certificate_file(&self, name: &str) -> PathBuf {
        self.pki_dir().join(format!("{name}.crt"))
    }

    /// The key beside [`LabLayout::certificate_file`].
    pub fn key_file(&self, name: &str) -> PathBuf {
        self.pki_dir().join(format!("{name}.key"))
    }

    /// defib's configuration, in observe mode.
    pub fn observe_mode_config_file(&self) -> PathBuf {
        self.run_dir.join("defib.yaml")
    }

    /// defib's configuration for drills: act mode, with its own journal and playbooks.
    pub fn outage_drill_config_file(&self) -> PathBuf {
        self.run_dir.join("defib-drill.yaml")
    }

    /// The journal directory that [`LabLayout::outage_drill_config_file`] names.
    pub fn drill_journal_dir(&self) -> PathBuf {
        self.run_dir.join("drill-journal")
    }

    /// The playbooks that [`LabLayout::outage_drill_config_file`] names.
    pub fn drill_playbooks_dir(&self) -> PathBuf {
        self.run_dir.join("drill-playbooks")
    }

    /// A talosconfig with the contexts `lab` (os:operator) and `reader` (os:reader).
    pub fn talosconfig_file(&self) -> PathBuf {
        self.run_dir.join("talosconfig")
    }

    /// A kubeconfig for an administrator, through the VIP.
    pub fn kubeconfig_file(&self) -> PathBuf {
        self.run_dir.join("kubeconfig")
    }

    /// The root directory that all real Talos nodes share.
    pub(crate) fn talos_rootfs_dir(&self) -> PathBuf {
        self.run_dir.join("talos/root")
    }

    /// The machine configuration of all real Talos nodes.
    pub(crate) fn talos_machine_config_file(&self) -> PathBuf {
        self.run_dir.join("talos/controlplane.yaml")
    }

    /// Whether the nodes are real Talos.
    pub(crate) fn uses_real_talos(&self) -> bool {
        self.talos_machine_config_file().exists()
    }

    /// The disks of the kubeadm nodes. They are outside the nodes' directories, whose mounts end at a reboot.
    pub(crate) fn kubeadm_dir(&self) -> PathBuf {
        self.run_dir.join("kubeadm")
    }

    /// The root file system of a kubeadm node.
    pub(crate) fn kubeadm_root_dir(&self, node: LabNode) -> PathBuf {
        self.kubeadm_dir().join(node.name())
    }

    /// The ID of a kubeadm node's init process, as this machine sees it.
    pub(crate) fn init_pid_file(&self, node: LabNode) -> PathBuf {
        self.node_dir(node).join("init.pid")
    }

    /// Whether the nodes run Debian and were set up by kubeadm.
    pub fn uses_kubeadm(&self) -> bool {
        self.kubeadm_dir().exists()
    }

    /// Whether a real kube-vip manages the VIP of the kubeadm nodes.
    pub fn uses_kube_vip(&self) -> bool {
        self.binary_symlink(crate::kubeadm::kube_vip::PROGRAM).is_symlink()
    }

    /// The port of the API at the VIP.
    pub fn endpoint_port(&self) -> u16 {
        if self.uses_kubeadm() && !self.uses_kube_vip() { HAPROXY_PORT } else { API_SERVER_PORT }
    }

    /// The image that all containers of the lab share.
    pub fn image_archive_file(&self) -> PathBuf {
        self.run_dir.join("image.tar")
    }

    /// A symlink to a control plane binary, such as `etcd`, where it was found or built.
    pub fn binary_symlink(&self, name: &str) -> PathBuf {
        self.run_dir.join("programs").join(name)
    }

    /// A node's own directory.
    pub fn node_dir(&self, node: LabNode) -> PathBuf {
        self.run_dir.join(node.name())
    }

    /// The workers of this lab: both, or none.
    pub fn workers(&self) -> impl Iterator<Item = LabNode> {
        LabNode::WORKERS.into_iter().filter(|worker| self.node_dir(*worker).exists())
    }

    /// The nodes of this lab: the control plane nodes, followed by the workers.
    pub fn nodes(&self) -> impl Iterator<Item = LabNode> {
        LabNode::CONTROL_PLANES.into_iter().chain(self.workers())
    }

    /// The stdout and stderr of a node's component. Pods log elsewhere.
    pub fn component_log_file(&self, node: LabNode, component: LabComponent) -> PathBuf {
        self.node_dir(node).join(format!("{component}.log"))
    }

    /// The calls that a node's machined received, one JSON object per line: [`crate::TalosCallRecord`].
    pub fn talos_call_log_file(&self, node: LabNode) -> PathBuf {
        self.node_dir(node).join("calls.jsonl")
    }

    /// The offset of a node's clock, in ms. Absent if the clock is correct.
    pub fn clock_offset_file(&self, node: LabNode) -> PathBuf {
        self.node_dir(node).join("clock-offset-ms")
    }

    /// If this file exists, the node's machined reports a boot time ten minutes earlier than the real one.
    pub fn boot_time_backdating_flag_file(&self, node: LabNode) -> PathBuf {
        self.node_dir(node).join("settled")
    }

    /// If this file exists, the next service restart request to the node's machined is lost, and the file is removed.
    pub fn drop_next_restart_request_marker_file(&self, node: LabNode) -> PathBuf {
        self.node_dir(node).join("lose-a-restart")
    }

    /// The state of the simulated Proxmox: its hosts, guests and permissions. Faults modify it.
    pub fn proxmox_inventory_file(&self) -> PathBuf {
        self.run_dir.join("proxmox.json")
    }

    /// The secret of a Proxmox API token: `watch` (read-only), `act` (controls the nodes' VMs) or `lab` (root).
    pub fn proxmox_token_file(&self, token: &str) -> PathBuf {
        self.pki_dir().join(format!("pve-{token}.secret"))
    }

    /// The output of the simulated Proxmox and of the guests that are not nodes.
    pub fn proxmox_log_file(&self) -> PathBuf {
        self.run_dir.join("proxmox.log")
    }

    /// The socket of a node's container runtime.
    pub fn containerd_socket(&self, node: LabNode) -> PathBuf {
        self.node_dir(node).join("containerd.sock")
    }
}

/// Returns the cgroup of a hypervisor host, which contains those of its guests. Relative to the root of a hierarchy,
/// without a leading slash.
pub fn hypervisor_host_cgroup(host: LabHypervisorHost) -> String {
    format!("{}/{host}", lab_name())
}

/// Returns the cgroup of a node, which is a guest of `pve1`, or that of `component` if it has its own.
pub fn node_cgroup(node: LabNode, component: Option<LabComponent>) -> String {
    // A worker is a guest that Proxmox has in every lab, and its cgroup is named after its VM ID.
    let guest = if node.is_worker() { node.vm_id().to_string() } else { node.to_string() };
    let node_path = format!("{}/{guest}", hypervisor_host_cgroup(LabHypervisorHost::Pve1));
    match component {
        Some(component) if component.has_own_cgroup() => format!("{node_path}/{component}"),
        _ => node_path,
    }
}
