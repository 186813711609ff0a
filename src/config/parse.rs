//! Parses `defib.yaml` into a [`Config`]. All errors are found in one pass.
//!
//! [`key_definitions`] lists every key with its meaning.
//!
//! Relative paths are resolved against the file's directory, or against [`writable_files_base_dir`] for files that
//! defib writes.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use defib_engine::finding::threshold::ThresholdOverrides;
use defib_engine::interface::settings::OperatingMode;
use defib_engine::safety::rate_limit::DisruptiveRepairLimits;
use defib_formats::yaml;
use defib_formats::yaml::{SourcePosition, YamlErrors, YamlMap, YamlNode, YamlReader};

use super::cluster::{self, FileWideSettings, ParsedCluster};
use super::cross_cluster_checks::check_across_clusters;
use super::field_parsers::{canonicalize_addr, parse_keyword, parse_socket_addr, writable_files_base_dir};
use super::key_definitions::{self, key_names};
use super::{ClusterConfig, Config, hypervisors, log_receiver, metrics, notify, thresholds};

const MAX_FILE_BYTES: u64 = 1024 * 1024;
pub(super) const MAX_CLUSTERS: usize = 500;
/// Connectivity test addresses (`canaries`) test defib's own connectivity. Each is probed continuously.
pub(super) const MAX_NETWORK_CHECK_ADDRESSES: usize = 16;
pub(super) const MAX_DASHBOARD_HOST_NAMES: usize = 16;
pub(super) const OPERATING_MODE_KEYWORDS: [(&str, OperatingMode); 6] = [
    ("observe", OperatingMode::Observe),
    ("ask", OperatingMode::Ask),
    ("act", OperatingMode::Act),
    ("monitor-only", OperatingMode::Observe),
    ("approval", OperatingMode::Ask),
    ("auto-repair", OperatingMode::Act),
];
const DEFAULT_DASHBOARD_ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 9870);

/// Reads and validates the file. Does not check that the allowed playbooks exist; the binary does that.
///
/// # Errors
/// All errors, in file order.
pub fn load_config(file: &Path) -> Result<Config, YamlErrors> {
    UnvalidatedConfig::new(file, &read_config_text(file)?).into_validated()
}

/// Like [`load_config`], but `clusters` is optional: `defib rehearse` only needs the notification receivers.
///
/// # Errors
/// All other errors.
pub fn load_config_without_clusters(file: &Path) -> Result<Config, YamlErrors> {
    let text = read_config_text(file)?;
    let reader = YamlReader::new(file, &text);
    let config = parse_document(&reader, file, ClustersKey::Optional).map(|(config, ..)| config);
    reader.into_result(config)
}

/// Reads the file's text.
///
/// # Errors
/// The file cannot be read as text.
pub fn read_config_text(file: &Path) -> Result<String, YamlErrors> {
    yaml::read_text_file(file, MAX_FILE_BYTES)
}

/// Parses as much as possible of an invalid file. This is enough to find the journal, and through it the daemon, which
/// still uses the last valid configuration. After a YAML syntax error, only the entries before the broken one are
/// parsed.
pub fn load_config_lenient(file: &Path) -> Option<Config> {
    let text = read_config_text(file).ok()?;
    let parsed = UnvalidatedConfig::new(file, &text);
    if parsed.config.is_some() {
        return parsed.config;
    }
    let YamlErrors(errors) = parsed.into_validated().err()?;
    let error_line = errors.first()?.line;
    let is_key = |line: &str| line.starts_with(|first: char| first.is_alphanumeric());
    let lines_through_error: Vec<&str> = text.split_inclusive('\n').take(error_line).collect();
    let broken_entry_start = lines_through_error.iter().rposition(|line| is_key(line))?;
    UnvalidatedConfig::new(file, &lines_through_error[..broken_entry_start].concat()).config
}

/// A parsed configuration that is not yet accepted. The caller knows the playbooks and may add errors about the allowed
/// ones.
#[derive(Debug)]
pub struct UnvalidatedConfig<'a> {
    /// Collects the errors.
    pub reader: YamlReader<'a>,
    /// The possibly incomplete configuration; `None` if too little could be parsed.
    pub config: Option<Config>,
    /// The allowed playbooks of all clusters.
    pub allowed_playbooks: Vec<AllowedPlaybook>,
    /// The position of the key `playbooks`, if present.
    pub playbooks_key_position: Option<SourcePosition>,
}

/// A playbook that a cluster allows to run.
#[derive(Clone, Debug)]
pub struct AllowedPlaybook {
    /// The name as written in the file.
    pub name: String,
    pub position: SourcePosition,
    /// The thresholds of the cluster's findings.
    pub thresholds: ThresholdOverrides,
}

impl<'a> UnvalidatedConfig<'a> {
    /// Parses `text` as the contents of `file`.
    pub fn new(file: &'a Path, text: &'a str) -> UnvalidatedConfig<'a> {
        let reader = YamlReader::new(file, text);
        match parse_document(&reader, file, ClustersKey::Required) {
            Some((config, allowed_playbooks, playbooks_key_position)) => {
                UnvalidatedConfig { reader, config: Some(config), allowed_playbooks, playbooks_key_position }
            }
            None => {
                UnvalidatedConfig { reader, config: None, allowed_playbooks: Vec::new(), playbooks_key_position: None }
            }
        }
    }

    /// Returns the configuration if there are no errors.
    ///
    /// # Errors
    /// All errors, in file order.
    pub fn into_validated(self) -> Result<Config, YamlErrors> {
        self.reader.into_result(self.config)
    }
}

/// Whether the file must have the key `clusters`.
#[derive(Clone, Copy)]
enum ClustersKey {
    Required,
    Optional,
}

/// Returns the configuration, its allowed playbooks, and the position of the key `playbooks`. An invalid mode or
/// address is replaced by its default, so that the rest is still checked; the error in `reader` rejects the file later.
fn parse_document(
    reader: &YamlReader<'_>,
    file: &Path,
    clusters_key: ClustersKey,
) -> Option<(Config, Vec<AllowedPlaybook>, Option<SourcePosition>)> {
    let root = yaml::parse_yaml(reader)?;
    let map = reader.read_map(&root, "the configuration", &key_names(key_definitions::TOP_LEVEL_KEYS))?;
    let base_dir = file.parent().unwrap_or(Path::new(""));
    let text = |key: &str| map.get(key).and_then(|node| reader.read_text(node, key));
    let mode = parse_mode(reader, &map);
    let dashboard_address =
        map.get("listen").map_or(Some(DEFAULT_DASHBOARD_ADDRESS), |node| parse_dashboard_address(reader, node));
    let metrics_listener = map
        .get("metrics-listen")
        .and_then(|node| metrics::parse_metrics_listener(reader, node, base_dir, dashboard_address));
    let dashboard_host_names = map.get("names").map_or_else(Vec::new, |node| parse_host_names(reader, node));
    let network_check_addresses = map.get("canaries").map_or_else(Vec::new, |node| parse_network_checks(reader, node));
    let global_thresholds = parse_global_thresholds(reader, &map);
    let disruption_limits = map
        .get("disruptive")
        .map_or_else(DisruptiveRepairLimits::default, |node| parse_disruption_limits(reader, node));
    let notification_receivers = map.get("notify").map_or_else(Vec::new, |node| {
        notify::parse_notification_receivers(reader, node, base_dir, dashboard_host_names.first())
    });
    let journal_dir = writable_files_base_dir(base_dir).join(text("journal").unwrap_or("journal"));

    let hypervisors =
        map.get("hypervisors").map_or_else(Vec::new, |node| hypervisors::parse_hypervisors(reader, node, base_dir));
    let mut listeners: Vec<SocketAddr> = Vec::from_iter(dashboard_address);
    listeners.extend(metrics_listener.as_ref().map(|listener| listener.address));
    let log_receiver = map.get("logs").and_then(|node| log_receiver::parse_log_receiver(reader, node, &listeners));
    listeners.extend(log_receiver.map(|log_receiver| log_receiver.listen_address));
    let globals = FileWideSettings {
        config_dir: base_dir,
        thresholds: &global_thresholds,
        hypervisors: &hypervisors,
        journal_dir_if_receiving_logs: log_receiver.map(|_| &*journal_dir),
    };
    let clusters_node = match clusters_key {
        ClustersKey::Required => reader.required_value(&map, "clusters"),
        ClustersKey::Optional => map.get("clusters"),
    };
    let parsed_clusters = clusters_node.map_or_else(Vec::new, |node| parse_clusters(reader, node, &globals));
    check_across_clusters(reader, &parsed_clusters, &network_check_addresses, &listeners);
    let (clusters, allowed_playbooks) = split_clusters(parsed_clusters);
    let network_check_addresses = network_check_addresses.into_iter().map(|(address, _)| address).collect();
    let config = Config {
        file: file.to_owned(),
        source_text: reader.source_text().to_owned(),
        mode: mode.unwrap_or_default(),
        journal_dir,
        dashboard_address: dashboard_address.unwrap_or(DEFAULT_DASHBOARD_ADDRESS),
        metrics_listener,
        has_high_cardinality_metrics: map
            .get("metrics")
            .and_then(|node| metrics::parse_high_cardinality_flag(reader, node))
            .unwrap_or(false),
        dashboard_host_names,
        playbooks_dir: text("playbooks").map(|text| base_dir.join(text)),
        advice_dir: text("advice").map(|text| base_dir.join(text)),
        custom_advice: Default::default(),
        network_check_addresses,
        disruption_limits,
        notification_receivers,
        log_receiver,
        hypervisors: hypervisors.into_iter().filter_map(|(_, hypervisor)| hypervisor).collect(),
        clusters,
    };
    Some((config, allowed_playbooks, map.get("playbooks").map(|node| node.position)))
}

/// Returns the clusters, and the playbooks that they allow.
fn split_clusters(parsed_clusters: Vec<ParsedCluster>) -> (Vec<ClusterConfig>, Vec<AllowedPlaybook>) {
    let mut clusters = Vec::new();
    let mut allowed_playbooks = Vec::new();
    for parsed in parsed_clusters {
        let cluster = parsed.config;
        let names = cluster.allowed_playbooks.iter().chain(&cluster.allowed_simulation_only_playbooks);
        for (name, position) in names.zip(parsed.allowed_playbook_positions) {
            allowed_playbooks.push(AllowedPlaybook {
                name: name.clone(),
                position,
                thresholds: cluster.threshold_overrides.clone(),
            });
        }
        clusters.push(cluster);
    }
    (clusters, allowed_playbooks)
}

fn parse_global_thresholds(reader: &YamlReader<'_>, map: &YamlMap<'_>) -> ThresholdOverrides {
    let Some(node) = map.get("thresholds") else { return ThresholdOverrides::default() };
    thresholds::parse_thresholds(reader, node, &ThresholdOverrides::default())
}

fn parse_mode(reader: &YamlReader<'_>, map: &YamlMap<'_>) -> Option<OperatingMode> {
    let Some(node) = map.get("mode") else { return Some(OperatingMode::default()) };
    parse_keyword(reader, node, "mode", &OPERATING_MODE_KEYWORDS)
}

/// Parses the reboot limits. Missing keys get their defaults.
fn parse_disruption_limits(reader: &YamlReader<'_>, node: &YamlNode) -> DisruptiveRepairLimits {
    let defaults = DisruptiveRepairLimits::default();
    let Some(map) = reader.read_map(node, "disruptive", &key_names(key_definitions::DISRUPTION_LIMIT_KEYS)) else {
        return defaults;
    };
    let limit = |key: &str, default| map.get(key).and_then(|node| reader.read_rate_limit(node, key)).unwrap_or(default);
    DisruptiveRepairLimits {
        per_node: limit("per-node", defaults.per_node),
        per_fleet: limit("per-fleet", defaults.per_fleet),
    }
}

/// Overrides one reboot limit. `value` has the same syntax as in the file.
///
/// # Errors
/// The key or the value is invalid.
pub fn override_disruption_limit(
    limits: &mut DisruptiveRepairLimits,
    key: &str,
    value: &str,
) -> Result<(), YamlErrors> {
    let file = format!("disruptive.{key}");
    let reader = YamlReader::new(Path::new(&file), value);
    let result = yaml::parse_yaml(&reader).and_then(|node| {
        match key {
            "per-node" => limits.per_node = reader.read_rate_limit(&node, key)?,
            "per-fleet" => limits.per_fleet = reader.read_rate_limit(&node, key)?,
            _ => reader.report_error(
                node.position,
                format!(
                    "unknown setting `{key}`; expected one of {}",
                    key_names(key_definitions::DISRUPTION_LIMIT_KEYS).join(", ")
                ),
            ),
        }
        Some(())
    });
    reader.into_result(result)
}

fn parse_dashboard_address(reader: &YamlReader<'_>, node: &YamlNode) -> Option<SocketAddr> {
    let address =
        canonicalize_addr(reader.parse_scalar(node, "listen", "an address with a port, such as 127.0.0.1:9870")?);
    if !address.ip().is_loopback() {
        let text = format!("`listen` must be a loopback address; {address} is reachable from other hosts");
        reader.report_error(node.position, text);
        return None;
    }
    Some(address)
}

/// Parses host names without ports.
fn parse_host_names(reader: &YamlReader<'_>, node: &YamlNode) -> Vec<String> {
    let items = reader.read_bounded_list(node, "names", MAX_DASHBOARD_HOST_NAMES).unwrap_or_default();
    let parse_item = |node: &YamlNode| {
        let name = reader.read_text(node, "a host name")?;
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-');
        if name.is_empty() || !name.chars().all(is_allowed) {
            reader.report_error(
                node.position,
                format!("invalid host name {name:?}; expected a name without a port, such as ops.example"),
            );
            return None;
        }
        Some((name.to_owned(), node.position))
    };
    let names: Vec<_> = items.iter().filter_map(parse_item).collect();
    reader.check_unique("host name", names.iter().map(|(name, position)| (name, *position)));
    names.into_iter().map(|(name, _)| name).collect()
}

fn parse_network_checks(reader: &YamlReader<'_>, node: &YamlNode) -> Vec<(SocketAddr, SourcePosition)> {
    let items = reader.read_bounded_list(node, "canaries", MAX_NETWORK_CHECK_ADDRESSES).unwrap_or_default();
    let parse_item = |node| {
        parse_socket_addr(reader, node, "connectivity test address", None).map(|address| (address, node.position))
    };
    let network_check_addresses: Vec<_> = items.iter().filter_map(parse_item).collect();
    reader.check_unique("connectivity test address", network_check_addresses.iter().copied());
    network_check_addresses
}

fn parse_clusters(reader: &YamlReader<'_>, node: &YamlNode, globals: &FileWideSettings<'_>) -> Vec<ParsedCluster> {
    let Some(items) = reader.read_bounded_list(node, "clusters", MAX_CLUSTERS) else { return Vec::new() };
    if items.is_empty() {
        reader.report_error(node.position, "`clusters` is empty; expected at least one cluster".to_owned());
    }
    items.iter().filter_map(|item| cluster::parse_cluster(reader, item, globals)).collect()
}
