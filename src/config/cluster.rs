//! One entry under `clusters:`.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use defib_engine::finding::threshold::ThresholdOverrides;
use defib_formats::yaml;
use defib_formats::yaml::{SourcePosition, YamlMap, YamlReader};

use super::api_fallback::{self, ApiFallbackKeyPositions};
use super::field_parsers::{parse_path, require_unicast};
use super::hypervisors::HypervisorsByName;
use super::key_definitions::{self, key_names};
use super::maintenance_windows::parse_defragment_window;
use super::recommended_playbooks;
use super::vip::{self, VipConfig};
use super::{
    ClusterApiConfig, ClusterConfig, EtcdMetricsConfig, HypervisorConfig, KubeconfigUser, KubernetesCredential,
    NodeConfig, NodePorts, PemFilePaths, TalosCredential, maintenance_windows, snapshots, thresholds, topology,
};

/// With more voters, etcd is slower and no safer.
pub const MAX_CONTROL_PLANE_NODES: usize = 9;
/// The same limit as for the files in a playbook directory.
pub(super) const MAX_ALLOWED_PLAYBOOKS: usize = 64;
/// The maximum length of `owner` and `runbook`, in characters.
const MAX_LINE_CHARS: usize = 300;
const DEFAULT_PORTS: NodePorts = NodePorts { apiserver: 6443, etcd: 2379, talos: 50000 };

/// The range of Proxmox VM IDs.
pub(super) const MIN_VM_ID: usize = 100;
pub(super) const MAX_VM_ID: usize = 999_999_999;

/// File-wide settings that clusters use.
pub(super) struct FileWideSettings<'a> {
    /// The directory of the configuration file.
    pub(super) config_dir: &'a Path,
    pub(super) thresholds: &'a ThresholdOverrides,
    pub(super) hypervisors: &'a HypervisorsByName,
    /// The journal directory, if the log receiver is enabled.
    pub(super) journal_dir_if_receiving_logs: Option<&'a Path>,
}

/// A possibly incomplete cluster and the source positions of its parts.
pub(super) struct ParsedCluster {
    pub(super) config: ClusterConfig,
    /// `None` if the name could not be parsed. The name is then empty and is not checked for uniqueness.
    pub(super) name_position: Option<SourcePosition>,
    pub(super) vip_position: Option<SourcePosition>,
    /// One for each node.
    pub(super) node_address_positions: Vec<SourcePosition>,
    /// The VMs that the nodes refer to, such as `101 on rack1`.
    pub(super) vm_references: Vec<(String, SourcePosition)>,
    /// In the order of `allowed_playbooks`, then `allowed_simulation_only_playbooks`.
    pub(super) allowed_playbook_positions: Vec<SourcePosition>,
    pub(super) api_fallback_key_positions: ApiFallbackKeyPositions,
}

/// Parses one entry. Invalid parts are omitted and reported to `reader`.
pub(super) fn parse_cluster(
    reader: &YamlReader<'_>,
    node: &yaml::YamlNode,
    globals: &FileWideSettings<'_>,
) -> Option<ParsedCluster> {
    let FileWideSettings { config_dir: base_dir, thresholds: default_thresholds, hypervisors, .. } = *globals;
    let map = reader.read_map(node, "a cluster", &key_names(key_definitions::CLUSTER_KEYS))?;
    let name_node = reader.required_value(&map, "name");
    let name = name_node.and_then(|node| reader.read_name(node, "cluster name"));
    let vip = vip::parse_vip(reader, &map, DEFAULT_PORTS.apiserver);
    let vip_position = map.get("vip").map(|node| node.position);
    let vip_socket = vip.as_ref().and_then(VipConfig::socket_addr).zip(vip_position);
    let named_hypervisor = map.get("hypervisor").and_then(|node| parse_hypervisor_ref(reader, node, hypervisors));
    let parsed_nodes = reader
        .required_value(&map, "nodes")
        .map(|node| parse_nodes(reader, node, vip_socket, base_dir))
        .unwrap_or_default();
    let vm_references = collect_vms(reader, &map, named_hypervisor.as_ref(), &parsed_nodes);
    let (nodes, node_address_positions) =
        parsed_nodes.into_iter().map(|parsed| (parsed.node, parsed.address_position)).unzip();
    let maintenance = map.get("maintenance").map(|node| maintenance_windows::parse_maintenance_windows(reader, node));
    let thresholds = map.get("thresholds").map(|node| thresholds::parse_thresholds(reader, node, default_thresholds));
    let has = |key| map.get(key).is_some();
    let api_fallback =
        map.get("lifeline").map(|node| api_fallback::parse_api_fallback(reader, node, base_dir, has("kubernetes")));
    let (api_fallback, api_fallback_key_positions) = api_fallback.unwrap_or_default();
    let snapshot_schedule = map
        .get("snapshots")
        .and_then(|node| snapshots::parse_snapshot_schedule(reader, node, base_dir, has("etcd") || has("talos")));
    let ports = parse_ports(reader, &map);
    let etcd_credential = parse_pem_credential(reader, &map, "etcd", base_dir);
    let mut parsed = ParsedCluster {
        name_position: if name.is_some() { name_node.map(|node| node.position) } else { None },
        vip_position,
        node_address_positions,
        vm_references,
        allowed_playbook_positions: Vec::new(),
        api_fallback_key_positions,
        config: ClusterConfig {
            cluster_api: parse_cluster_api(reader, &map, base_dir, name.as_deref()),
            name: name.unwrap_or_default(),
            distribution: topology::parse_distribution(reader, &map),
            datastore: topology::parse_datastore(reader, &map),
            is_etcd_service: topology::parse_is_etcd_service(reader, &map),
            vip,
            nodes,
            ports,
            kubernetes_credential: parse_kubernetes(reader, &map, base_dir),
            etcd_metrics: parse_etcd_metrics(reader, &map, etcd_credential.is_some(), ports.etcd),
            etcd_credential,
            talos_credential: parse_talos(reader, &map, base_dir),
            ssh: super::ssh::parse_ssh(reader, &map, base_dir),
            hypervisor: named_hypervisor.and_then(|(_, hypervisor)| hypervisor),
            allowed_playbooks: Vec::new(),
            allowed_simulation_only_playbooks: Vec::new(),
            maintenance_windows: maintenance.unwrap_or_default(),
            defragment_window: map.get("defragment-window").and_then(|node| parse_defragment_window(reader, node)),
            threshold_overrides: thresholds.unwrap_or_else(|| default_thresholds.clone()),
            snapshot_schedule,
            api_fallback,
            journal_dir_if_receiving_logs: globals.journal_dir_if_receiving_logs.map(Path::to_owned),
            owner_contact: parse_single_line(reader, &map, "owner"),
            runbook: parse_single_line(reader, &map, "runbook"),
        },
    };
    parse_playbook_lists(reader, &map, &mut parsed);
    topology::check_topology(reader, &map, &parsed.config);
    Some(parsed)
}

/// Parses the playbooks that may run: `arm` (tested on real components) and `arm-unproven` (tested only in simulation).
/// Reports duplicates.
fn parse_playbook_lists(reader: &YamlReader<'_>, map: &YamlMap<'_>, parsed: &mut ParsedCluster) {
    let simulation_only = map.get("arm-unproven").map(|node| parse_allowed_playbooks(reader, node)).unwrap_or_default();
    let keyword = recommended_playbooks::KEYWORD;
    let mut allowed = match map.get("arm") {
        Some(node) if matches!(&node.value, yaml::YamlValue::Scalar(text) if text == keyword) => {
            vec![(keyword.to_owned(), node.position)]
        }
        Some(node) => parse_allowed_playbooks(reader, node),
        None => Vec::new(),
    };
    if let Some(index) = allowed.iter().position(|(name, _)| name == keyword) {
        let position = allowed[index].1;
        let is_unlisted = |name: &&str| allowed.iter().chain(&simulation_only).all(|(listed, _)| listed != name);
        let names = parsed.config.recommended_playbooks().into_iter().filter(is_unlisted);
        let recommended = Vec::from_iter(names.map(|name| (name.to_owned(), position)));
        allowed.splice(index..=index, recommended);
    }
    reader.check_unique("playbook", allowed.iter().chain(&simulation_only).map(|(name, position)| (name, *position)));
    parsed.allowed_playbook_positions = allowed.iter().chain(&simulation_only).map(|(_, position)| *position).collect();
    parsed.config.allowed_playbooks = allowed.into_iter().map(|(name, _)| name).collect();
    parsed.config.allowed_simulation_only_playbooks = simulation_only.into_iter().map(|(name, _)| name).collect();
}

/// Returns the name under `hypervisors` and the hypervisor itself. The inner value is `None` if that entry is invalid.
fn parse_hypervisor_ref(
    reader: &YamlReader<'_>,
    node: &yaml::YamlNode,
    hypervisors: &HypervisorsByName,
) -> Option<(String, Option<HypervisorConfig>)> {
    let name = reader.read_text(node, "hypervisor")?;
    if hypervisors.is_empty() {
        reader.report_error(
            node.position,
            format!("unknown hypervisor {}; define it under `hypervisors`", yaml::quote_value(name)),
        );
        return None;
    }
    let find = |name: &str| hypervisors.iter().find(|(candidate, _)| candidate == name).cloned();
    reader.look_up_keyword(node.position, name, "hypervisor", find, hypervisors.iter().map(|(name, _)| name.as_str()))
}

/// Returns the VMs that the nodes refer to.
fn collect_vms(
    reader: &YamlReader<'_>,
    map: &YamlMap<'_>,
    named_hypervisor: Option<&(String, Option<HypervisorConfig>)>,
    nodes: &[ParsedNode],
) -> Vec<(String, SourcePosition)> {
    let mut vms = Vec::new();
    for parsed in nodes {
        let (Some(vm), Some(position)) = (parsed.node.vm_id, parsed.vm_position) else { continue };
        match named_hypervisor {
            Some((hypervisor, _)) => vms.push((format!("{vm} on {hypervisor}"), position)),
            None if map.get("hypervisor").is_some() => {}
            None => reader.report_error(position, "`vm` requires `hypervisor` in the same cluster".to_owned()),
        }
    }
    vms
}

/// A node with the source positions of its address and VM ID.
struct ParsedNode {
    node: NodeConfig,
    address_position: SourcePosition,
    vm_position: Option<SourcePosition>,
}

fn parse_nodes(
    reader: &YamlReader<'_>,
    node: &yaml::YamlNode,
    vip: Option<(SocketAddr, SourcePosition)>,
    base_dir: &Path,
) -> Vec<ParsedNode> {
    let items = reader.read_list(node, "nodes").unwrap_or_default();
    if items.is_empty() {
        reader.report_error(node.position, "`nodes` is empty; expected at least one node".to_owned());
    }
    if items.len() > MAX_CONTROL_PLANE_NODES {
        let text = format!(
            "too many nodes ({}, maximum {MAX_CONTROL_PLANE_NODES}); list only control plane nodes",
            items.len()
        );
        reader.report_error(node.position, text);
        return Vec::new();
    }
    let mut node_names = Vec::new();
    let mut addresses = Vec::new();
    let mut nodes = Vec::new();
    for item in items {
        let Some(map) = reader.read_map(item, "a node", &key_names(key_definitions::NODE_KEYS)) else { continue };
        let name = reader
            .required_value(&map, "name")
            .and_then(|value| Some((reader.read_name(value, "node name")?, value.position)));
        let address = reader
            .required_value(&map, "address")
            .and_then(|value| Some((parse_node_address(reader, value, vip)?, value.position)));
        let (vm_id, vm_position) =
            map.get("vm").and_then(|value| Some((parse_vm_id(reader, value)?, value.position))).unzip();
        let roles = topology::parse_roles(reader, &map);
        let fence = super::fence::parse_fence(reader, &map, base_dir);
        node_names.extend(name.clone());
        addresses.extend(address);
        if let (Some((name, _)), Some((address, position))) = (name, address) {
            nodes.push(ParsedNode {
                node: NodeConfig { name, address, vm_id, roles, fence },
                address_position: position,
                vm_position,
            });
        }
    }
    reader.check_unique("node name", node_names);
    reader.check_unique("node address", addresses);
    nodes
}

fn parse_node_address(
    reader: &YamlReader<'_>,
    node: &yaml::YamlNode,
    vip: Option<(SocketAddr, SourcePosition)>,
) -> Option<IpAddr> {
    let address: IpAddr =
        reader.parse_scalar(node, "node address", "an IP address without a port, such as 192.0.2.1")?;
    let address = address.to_canonical();
    if let Some((vip_address, SourcePosition { line, .. })) = vip
        && vip_address.ip() == address
    {
        let text = format!("node address {address} is the same as `vip` on line {line}; use the node's own address");
        reader.report_error(node.position, text);
        return None;
    }
    if require_unicast(reader, node.position, "node address", address) { Some(address) } else { None }
}

fn parse_vm_id(reader: &YamlReader<'_>, node: &yaml::YamlNode) -> Option<u64> {
    let expected = "a VM ID such as 101";
    let id: usize = reader.parse_scalar(node, "vm", expected)?;
    if !(MIN_VM_ID..=MAX_VM_ID).contains(&id) {
        reader.report_error(
            node.position,
            format!("invalid value {id} for `vm`; expected {expected} (Proxmox IDs start at {MIN_VM_ID})"),
        );
        return None;
    }
    u64::try_from(id).ok()
}

fn parse_allowed_playbooks(reader: &YamlReader<'_>, node: &yaml::YamlNode) -> Vec<(String, SourcePosition)> {
    let items = reader.read_bounded_list(node, "arm", MAX_ALLOWED_PLAYBOOKS).unwrap_or_default();
    items.iter().filter_map(|item| Some((reader.read_name(item, "playbook name")?, item.position))).collect()
}

fn parse_ports(reader: &YamlReader<'_>, map: &YamlMap<'_>) -> NodePorts {
    let Some(map) =
        map.get("ports").and_then(|node| reader.read_map(node, "ports", &key_names(key_definitions::NODE_PORTS_KEYS)))
    else {
        return DEFAULT_PORTS;
    };
    let port = |key: &str, default_port: u16| {
        let Some(node) = map.get(key) else { return default_port };
        reader.parse_scalar(node, key, "a port from 1 to 65535").map_or(default_port, std::num::NonZeroU16::get)
    };
    NodePorts {
        apiserver: port("apiserver", DEFAULT_PORTS.apiserver),
        etcd: port("etcd", DEFAULT_PORTS.etcd),
        talos: port("talos", DEFAULT_PORTS.talos),
    }
}

/// `{ ca, certificate, key }` or `{ kubeconfig, context }`.
fn parse_kubernetes(reader: &YamlReader<'_>, map: &YamlMap<'_>, base_dir: &Path) -> Option<KubernetesCredential> {
    let node = map.get("kubernetes")?;
    let fields = reader.read_map(node, "a credential", &key_names(key_definitions::KUBERNETES_CREDENTIAL_KEYS))?;
    if fields.get("kubeconfig").is_none() && fields.get("context").is_none() {
        return parse_pem_paths(reader, &fields, base_dir).map(KubernetesCredential::Pem);
    }
    for key in key_names(key_definitions::PEM_CREDENTIAL_KEYS) {
        if let Some(node) = fields.get(key) {
            let text = format!(
                "`{key}` cannot be used with `kubeconfig`; set either `kubeconfig`, or `ca`, `certificate` and `key`"
            );
            reader.report_error(node.position, text);
        }
    }
    let kubeconfig = parse_path(reader, &fields, "kubeconfig", base_dir);
    let context = fields.get("context").and_then(|node| reader.read_text(node, "context")).map(str::to_owned);
    Some(KubernetesCredential::KubeconfigCertificate(KubeconfigUser { kubeconfig_file: kubeconfig?, context }))
}

fn parse_pem_credential(
    reader: &YamlReader<'_>,
    map: &YamlMap<'_>,
    key: &str,
    base_dir: &Path,
) -> Option<PemFilePaths> {
    parse_pem_paths(
        reader,
        &reader.read_map(map.get(key)?, "a credential", &key_names(key_definitions::PEM_CREDENTIAL_KEYS))?,
        base_dir,
    )
}

fn parse_pem_paths(reader: &YamlReader<'_>, map: &YamlMap<'_>, base_dir: &Path) -> Option<PemFilePaths> {
    let ca = parse_path(reader, map, "ca", base_dir);
    let certificate = parse_path(reader, map, "certificate", base_dir);
    let key = parse_path(reader, map, "key", base_dir);
    Some(PemFilePaths { ca_file: ca?, certificate_file: certificate?, key_file: key? })
}

/// `https://:2379`, `http://:2381` or `off`. The default with a credential is TLS on etcd's own port.
fn parse_etcd_metrics(
    reader: &YamlReader<'_>,
    map: &YamlMap<'_>,
    has_credential: bool,
    default_port: u16,
) -> Option<EtcdMetricsConfig> {
    let Some(node) = map.get("etcd-metrics") else {
        return if has_credential { Some(EtcdMetricsConfig { uses_tls: true, port: default_port }) } else { None };
    };
    let text = reader.read_text(node, "etcd-metrics")?;
    if text == "off" {
        return None;
    }
    let port =
        |scheme: &str| text.strip_prefix(scheme)?.trim_end_matches('/').parse().ok().map(std::num::NonZeroU16::get);
    if let Some(port) = port("https://:") {
        if map.get("etcd").is_none() {
            reader.report_error(
                node.position,
                format!("`etcd-metrics` {text} uses TLS, so it requires an etcd client certificate (`etcd`)"),
            );
            return None;
        }
        return Some(EtcdMetricsConfig { uses_tls: true, port });
    }
    if let Some(port) = port("http://:") {
        return Some(EtcdMetricsConfig { uses_tls: false, port });
    }
    let expected = "https://:2379, http://:2381 or off (defib inserts each node's address)";
    reader.report_error(node.position, format!("invalid value {text:?} for `etcd-metrics`; expected {expected}"));
    None
}

pub(super) fn parse_talos(reader: &YamlReader<'_>, map: &YamlMap<'_>, base_dir: &Path) -> Option<TalosCredential> {
    let map = reader.read_map(map.get("talos")?, "talos", &key_names(key_definitions::TALOS_CREDENTIAL_KEYS))?;
    let talosconfig = parse_path(reader, &map, "talosconfig", base_dir);
    let context = map.get("context").and_then(|node| reader.read_text(node, "context")).map(str::to_owned);
    Some(TalosCredential { talosconfig_file: talosconfig?, context })
}

/// `cluster_name` is the cluster's name in this file.
fn parse_cluster_api(
    reader: &YamlReader<'_>,
    map: &YamlMap<'_>,
    base_dir: &Path,
    cluster_name: Option<&str>,
) -> Option<ClusterApiConfig> {
    let map = reader.read_map(map.get("cluster-api")?, "cluster-api", &key_names(key_definitions::CLUSTER_API_KEYS))?;
    let kubeconfig = parse_path(reader, &map, "kubeconfig", base_dir);
    let context = map.get("context").and_then(|node| reader.read_text(node, "context")).map(str::to_owned);
    let name_or = |key, default: Option<&str>| {
        map.get(key).map_or(default.map(str::to_owned), |node| reader.read_name(node, key))
    };
    let namespace = name_or("namespace", Some("default"));
    let name = name_or("name", cluster_name);
    let management_cluster_user = KubeconfigUser { kubeconfig_file: kubeconfig?, context };
    Some(ClusterApiConfig { management_cluster_user, namespace: namespace?, name: name? })
}

/// Parses text that screens and notifications show on one line.
fn parse_single_line(reader: &YamlReader<'_>, map: &YamlMap<'_>, key: &str) -> Option<String> {
    let node = map.get(key)?;
    let text = reader.read_text(node, key)?.trim();
    if text.chars().any(char::is_control) || text.chars().count() > MAX_LINE_CHARS {
        reader.report_error(
            node.position,
            format!("`{key}` must be a single line of at most {MAX_LINE_CHARS} characters"),
        );
        return None;
    }
    Some(text.to_owned())
}
