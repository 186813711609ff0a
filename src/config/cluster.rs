//! One entry under `clusters:`.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use defib_base::yaml::{self, SourcePosition, YamlMap, YamlReader};
use defib_engine::threshold::ThresholdOverrides;

use super::fields::{path, single};
use super::hypervisors::Named;
use super::keys::{self, names};
use super::lifeline::{self, Places};
use super::maintenance;
use super::snapshots;
use super::thresholds;
use super::vip::{self, Vip};
use super::{Cluster, ClusterApi, Credential, EtcdMetrics, Hypervisor, KubeconfigUser, Kubernetes, Node, Ports, Talos};

/// With more voters etcd is slower and no safer.
pub(super) const NODES_MAX: usize = 9;
/// The same limit as for the files in a folder of playbooks.
pub(super) const ARM_MAX: usize = 64;
/// The most characters of `owner` and `runbook`.
const LINE_MAX: usize = 300;
const PORTS: Ports = Ports { apiserver: 6443, etcd: 2379, talos: 50000 };

/// The range of ids that Proxmox gives to VMs.
pub(super) const VM_LEAST: usize = 100;
pub(super) const VM_MOST: usize = 999_999_999;

/// Values of the whole file that clusters use.
pub(super) struct Whole<'a> {
    /// The folder of the file.
    pub(super) folder: &'a Path,
    pub(super) thresholds: &'a ThresholdOverrides,
    pub(super) hypervisors: &'a Named,
    /// The journal's folder, if logs are received.
    pub(super) logs: Option<&'a Path>,
}

/// A cluster, as far as it could be read, and the places of its parts.
pub(super) struct Read {
    pub(super) cluster: Cluster,
    /// None if the name could not be read. Then the name is empty, and is not compared with others.
    pub(super) name_place: Option<SourcePosition>,
    pub(super) vip_place: Option<SourcePosition>,
    /// One for each node.
    pub(super) address_places: Vec<SourcePosition>,
    /// The VMs that its nodes name, such as `101 of rack1`.
    pub(super) vms: Vec<(String, SourcePosition)>,
    /// One for each playbook in `arm`, then one for each in `arm-unproven`.
    pub(super) arm_places: Vec<SourcePosition>,
    pub(super) lifeline_places: Places,
}

/// Reads one entry. Parts that cannot be read are left out, and reported to `walk`.
pub(super) fn read(walk: &YamlReader<'_>, node: &yaml::YamlNode, whole: &Whole<'_>) -> Option<Read> {
    let Whole { folder, thresholds: usual, hypervisors, logs } = *whole;
    let map = walk.map(node, "a cluster", &names(keys::CLUSTER))?;
    let name_node = walk.required(&map, "name");
    let name = name_node.and_then(|node| walk.name(node, "cluster name"));
    let vip_node = map.get("vip");
    let vip = vip::read(walk, &map, PORTS.apiserver);
    let taken = vip.as_ref().and_then(Vip::socket).zip(vip_node.map(|node| node.position));
    let beneath = map.get("hypervisor").and_then(|node| hypervisor(walk, node, hypervisors));
    let placed = walk.required(&map, "nodes").map_or_else(Vec::new, |node| nodes(walk, node, taken));
    let vms = vms(walk, &map, beneath.as_ref(), &placed);
    let (nodes, address_places) = placed.into_iter().map(|one| (one.node, one.address)).unzip();
    let listed = |key: &str| map.get(key).map_or_else(Vec::new, |node| arm(walk, node));
    let (armed, unproven) = (listed("arm"), listed("arm-unproven"));
    walk.check_unique("playbook", armed.iter().chain(&unproven).map(|(name, place)| (name, *place)));
    let maintenance = map.get("maintenance").map_or_else(Vec::new, |node| maintenance::read(walk, node));
    let thresholds = map.get("thresholds").map_or_else(|| usual.clone(), |node| thresholds::read(walk, node, usual));
    let asked = map.get("kubernetes").is_some();
    let lifeline = map.get("lifeline").map(|node| lifeline::read(walk, node, folder, asked));
    let (lifeline, lifeline_places) = lifeline.unwrap_or_default();
    let arm_places = armed.iter().chain(&unproven).map(|(_, place)| *place).collect();
    let playbooks = |armed: Vec<(String, SourcePosition)>| armed.into_iter().map(|(name, _)| name).collect();
    let snapshots =
        map.get("snapshots").and_then(|node| snapshots::read(walk, node, folder, map.get("etcd").is_some()));
    let ports = ports(walk, &map);
    let etcd = credential(walk, &map, "etcd", folder);
    Some(Read {
        name_place: name_node.filter(|_| name.is_some()).map(|node| node.position),
        vip_place: vip_node.map(|node| node.position),
        address_places,
        vms,
        arm_places,
        lifeline_places,
        cluster: Cluster {
            cluster_api: cluster_api(walk, &map, folder, name.as_deref()),
            name: name.unwrap_or_default(),
            vip,
            nodes,
            ports,
            kubernetes: kubernetes(walk, &map, folder),
            etcd_metrics: etcd_metrics(walk, &map, etcd.is_some(), ports.etcd),
            etcd,
            talos: talos(walk, &map, folder),
            hypervisor: beneath.and_then(|(_, hypervisor)| hypervisor),
            arm: playbooks(armed),
            arm_unproven: playbooks(unproven),
            maintenance,
            thresholds,
            snapshots,
            lifeline,
            logs: logs.map(Path::to_owned),
            owner: line(walk, &map, "owner"),
            runbook: line(walk, &map, "runbook"),
        },
    })
}

/// The hypervisor of the cluster's machines, with its name under `hypervisors`. The inner value is none if that entry
/// has mistakes.
fn hypervisor(walk: &YamlReader<'_>, node: &yaml::YamlNode, known: &Named) -> Option<(String, Option<Hypervisor>)> {
    let name = walk.text(node, "hypervisor")?;
    if known.is_empty() {
        walk.error(
            node.position,
            format!("hypervisor {} does not exist; write it under \"hypervisors\"", yaml::quote_value(name)),
        );
        return None;
    }
    let find = |name: &str| known.iter().find(|(one, _)| one == name).cloned();
    walk.keyword(node.position, name, "hypervisor", find, known.iter().map(|(name, _)| name.as_str()))
}

/// The VMs that the nodes name.
fn vms(
    walk: &YamlReader<'_>,
    map: &YamlMap<'_>,
    beneath: Option<&(String, Option<Hypervisor>)>,
    nodes: &[Placed],
) -> Vec<(String, SourcePosition)> {
    let mut vms = Vec::new();
    for (vm, place) in nodes.iter().filter_map(|one| one.node.vm.zip(one.vm)) {
        match beneath {
            Some((hypervisor, _)) => vms.push((format!("{vm} of {hypervisor}"), place)),
            None if map.get("hypervisor").is_some() => {}
            None => walk.error(place, "vm needs the key \"hypervisor\" in its cluster".to_owned()),
        }
    }
    vms
}

/// A node, with the places of its address and its VM.
struct Placed {
    node: Node,
    address: SourcePosition,
    vm: Option<SourcePosition>,
}

fn nodes(walk: &YamlReader<'_>, node: &yaml::YamlNode, vip: Option<(SocketAddr, SourcePosition)>) -> Vec<Placed> {
    let items = walk.list(node, "nodes").unwrap_or_default();
    if items.is_empty() {
        walk.error(node.position, "nodes is empty; a cluster has at least one".to_owned());
    }
    if items.len() > NODES_MAX {
        let text = format!("{} nodes are more than {NODES_MAX}; only control-plane nodes are watched", items.len());
        walk.error(node.position, text);
        return Vec::new();
    }
    let mut called = Vec::new();
    let mut addresses = Vec::new();
    let mut nodes = Vec::new();
    for item in items {
        let Some(map) = walk.map(item, "a node", &names(keys::NODE)) else { continue };
        let name = walk.required(&map, "name").and_then(|at| Some((walk.name(at, "node name")?, at.position)));
        let address = walk.required(&map, "address").and_then(|at| Some((address(walk, at, vip)?, at.position)));
        let vm = map.get("vm").and_then(|at| Some((vm(walk, at)?, at.position))).unzip();
        called.extend(name.clone());
        addresses.extend(address);
        if let (Some((name, _)), Some((address, place))) = (name, address) {
            nodes.push(Placed { node: Node { name, address, vm: vm.0 }, address: place, vm: vm.1 });
        }
    }
    walk.check_unique("node name", called);
    walk.check_unique("node address", addresses);
    nodes
}

fn address(walk: &YamlReader<'_>, node: &yaml::YamlNode, vip: Option<(SocketAddr, SourcePosition)>) -> Option<IpAddr> {
    let address: IpAddr = walk.parse(node, "node address", "an address such as 192.0.2.1, without a port")?;
    let address = address.to_canonical();
    if let Some((_, SourcePosition { line, .. })) = vip.filter(|(vip, _)| vip.ip() == address) {
        let text = format!("node address {address} is the vip's own, on line {line}; a node needs its own address");
        walk.error(node.position, text);
        return None;
    }
    single(walk, node.position, "node address", address).then_some(address)
}

fn vm(walk: &YamlReader<'_>, node: &yaml::YamlNode) -> Option<u64> {
    let form = "a VM's id, such as 101";
    let id: usize = walk.parse(node, "vm", form)?;
    if !(VM_LEAST..=VM_MOST).contains(&id) {
        walk.error(node.position, format!("vm {id} is not {form}: Proxmox begins with {VM_LEAST}"));
        return None;
    }
    u64::try_from(id).ok()
}

fn arm(walk: &YamlReader<'_>, node: &yaml::YamlNode) -> Vec<(String, SourcePosition)> {
    let items = walk.list_up_to(node, "arm", ARM_MAX).unwrap_or_default();
    items.iter().filter_map(|item| Some((walk.name(item, "playbook name")?, item.position))).collect()
}

fn ports(walk: &YamlReader<'_>, map: &YamlMap<'_>) -> Ports {
    let Some(map) = map.get("ports").and_then(|node| walk.map(node, "ports", &names(keys::PORTS))) else {
        return PORTS;
    };
    let port = |key: &str, usual: u16| {
        let Some(node) = map.get(key) else { return usual };
        walk.parse(node, key, "a port from 1 to 65535").map_or(usual, std::num::NonZeroU16::get)
    };
    Ports {
        apiserver: port("apiserver", PORTS.apiserver),
        etcd: port("etcd", PORTS.etcd),
        talos: port("talos", PORTS.talos),
    }
}

/// `{ ca, certificate, key }` or `{ kubeconfig, context }`.
fn kubernetes(walk: &YamlReader<'_>, map: &YamlMap<'_>, folder: &Path) -> Option<Kubernetes> {
    let node = map.get("kubernetes")?;
    let all = walk.map(node, "a credential", &names(keys::KUBERNETES))?;
    if all.get("kubeconfig").is_none() && all.get("context").is_none() {
        return pem(walk, &all, folder).map(Kubernetes::Pem);
    }
    for key in names(keys::PEM) {
        if let Some(node) = all.get(key) {
            let text =
                format!("{key} does not stand beside a kubeconfig: kubernetes has that, or ca, certificate and key");
            walk.error(node.position, text);
        }
    }
    let kubeconfig = path(walk, &all, "kubeconfig", folder);
    let context = all.get("context").and_then(|node| walk.text(node, "context")).map(str::to_owned);
    Some(Kubernetes::Kubeconfig(KubeconfigUser { kubeconfig: kubeconfig?, context }))
}

fn credential(walk: &YamlReader<'_>, map: &YamlMap<'_>, key: &str, folder: &Path) -> Option<Credential> {
    pem(walk, &walk.map(map.get(key)?, "a credential", &names(keys::PEM))?, folder)
}

fn pem(walk: &YamlReader<'_>, map: &YamlMap<'_>, folder: &Path) -> Option<Credential> {
    let (ca, certificate, key) =
        (path(walk, map, "ca", folder), path(walk, map, "certificate", folder), path(walk, map, "key", folder));
    Some(Credential { ca: ca?, certificate: certificate?, key: key? })
}

/// `https://:2379`, `http://:2381` or `off`. The default with a credential is TLS on etcd's own port.
fn etcd_metrics(walk: &YamlReader<'_>, map: &YamlMap<'_>, credential: bool, usual: u16) -> Option<EtcdMetrics> {
    let Some(node) = map.get("etcd-metrics") else {
        return credential.then_some(EtcdMetrics { tls: true, port: usual });
    };
    let text = walk.text(node, "etcd-metrics")?;
    if text == "off" {
        return None;
    }
    let port =
        |scheme: &str| text.strip_prefix(scheme)?.trim_end_matches('/').parse().ok().map(std::num::NonZeroU16::get);
    let (tls, clear) = (port("https://:"), port("http://:"));
    if tls.is_some() && map.get("etcd").is_none() {
        walk.error(node.position, format!("etcd-metrics {text} needs the key etcd: a certificate that etcd takes"));
        return None;
    }
    let found = tls.map(|port| EtcdMetrics { tls: true, port }).or(clear.map(|port| EtcdMetrics { tls: false, port }));
    if found.is_none() {
        let form = "https://:2379, http://:2381 or off; the address is each node's own";
        walk.error(node.position, format!("etcd-metrics {text:?} is none of the forms {form}"));
    }
    found
}

fn talos(walk: &YamlReader<'_>, map: &YamlMap<'_>, folder: &Path) -> Option<Talos> {
    let map = walk.map(map.get("talos")?, "talos", &names(keys::TALOS))?;
    let talosconfig = path(walk, &map, "talosconfig", folder);
    let context = map.get("context").and_then(|node| walk.text(node, "context")).map(str::to_owned);
    Some(Talos { talosconfig: talosconfig?, context })
}

/// `own`: the cluster's name in this file.
fn cluster_api(walk: &YamlReader<'_>, map: &YamlMap<'_>, folder: &Path, own: Option<&str>) -> Option<ClusterApi> {
    let map = walk.map(map.get("cluster-api")?, "cluster-api", &names(keys::CLUSTER_API))?;
    let kubeconfig = path(walk, &map, "kubeconfig", folder);
    let context = map.get("context").and_then(|node| walk.text(node, "context")).map(str::to_owned);
    let named = |key, usual: Option<&str>| map.get(key).map_or(usual.map(str::to_owned), |node| walk.name(node, key));
    let (namespace, name) = (named("namespace", Some("default")), named("name", own));
    let management = KubeconfigUser { kubeconfig: kubeconfig?, context };
    Some(ClusterApi { management, namespace: namespace?, name: name? })
}

/// A text that screens and messages show on one line.
fn line(walk: &YamlReader<'_>, map: &YamlMap<'_>, key: &str) -> Option<String> {
    let node = map.get(key)?;
    let text = walk.text(node, key)?.trim();
    if text.chars().any(char::is_control) || text.chars().count() > LINE_MAX {
        walk.error(node.position, format!("{key} must be one line of at most {LINE_MAX} characters"));
        return None;
    }
    Some(text.to_owned())
}
