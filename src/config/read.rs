//! Parses `defib.yaml` into a [`Config`]. All errors are found in one pass.
//!
//! [`keys`] lists every key with its meaning.
//!
//! Relative paths are resolved against the file's directory, or against [`state_dir`] for files that defib writes.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use defib_base::yaml::{self, SourcePosition, YamlErrors, YamlMap, YamlNode, YamlReader};
use defib_engine::limit::DisruptionLimits;
use defib_engine::threshold::ThresholdOverrides;

use super::cluster::{self, GlobalSettings, ParsedCluster};
use super::cross_checks::check_across_clusters;
use super::fields::{canonicalize_addr, parse_socket_addr, state_dir};
use super::keys::{self, key_names};
use super::{ClusterConfig, Config, OperatingMode};
use super::{hypervisors, logs, metrics, notify, thresholds};

/// The maximum size of the file.
const MAX_FILE_BYTES: u64 = 1024 * 1024;
pub(super) const MAX_CLUSTERS: usize = 500;
/// Network check addresses are probed all the time. More of them would show nothing more.
pub(super) const MAX_NETWORK_CHECKS: usize = 16;
pub(super) const MAX_HOST_NAMES: usize = 16;
/// The modes by name.
pub(super) const MODES: [(&str, OperatingMode); 3] =
    [("observe", OperatingMode::Observe), ("ask", OperatingMode::Ask), ("act", OperatingMode::Act)];
const DEFAULT_LISTEN: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 9870);

/// Reads and validates the file. Does not check that the allowed playbooks exist; the binary does that.
///
/// # Errors
/// All errors, in file order.
pub fn load_config(file: &Path) -> Result<Config, YamlErrors> {
    ParsedConfig::new(file, &read_config_text(file)?).finish()
}

/// Like [`load_config`], but `clusters` is optional: a rehearsal only needs the notification receivers.
///
/// # Errors
/// All other errors.
pub fn load_config_without_clusters(file: &Path) -> Result<Config, YamlErrors> {
    let text = read_config_text(file)?;
    let walk = YamlReader::new(file, &text);
    let config = parse_document(&walk, file, false).map(|(config, ..)| config);
    walk.finish(config)
}

/// Reads the file's text.
///
/// # Errors
/// The file cannot be read as text.
pub fn read_config_text(file: &Path) -> Result<String, YamlErrors> {
    yaml::read_text(file, MAX_FILE_BYTES)
}

/// Parses as much as possible of an invalid file. This is enough to find the journal, and through it the daemon, which
/// still uses the last valid configuration. After a YAML syntax error, only the entries before the broken one are
/// parsed.
pub fn load_config_lenient(file: &Path) -> Option<Config> {
    let text = read_config_text(file).ok()?;
    let draft = ParsedConfig::new(file, &text);
    if draft.config.is_some() {
        return draft.config;
    }
    let error_line = draft.finish().err()?.0.first()?.line;
    let is_key = |line: &str| line.starts_with(|first: char| first.is_alphanumeric());
    let before: Vec<&str> = text.split_inclusive('\n').take(error_line).collect();
    let entry = before.iter().rposition(|line| is_key(line))?;
    ParsedConfig::new(file, &before[..entry].concat()).config
}

/// A parsed configuration that is not yet accepted. The caller knows the playbooks and may add errors about the allowed
/// ones.
#[derive(Debug)]
pub struct ParsedConfig<'a> {
    /// Collects the errors.
    pub walk: YamlReader<'a>,
    /// The possibly incomplete configuration; `None` if too little could be parsed.
    pub config: Option<Config>,
    /// The allowed playbooks of all clusters.
    pub allowed: Vec<AllowedPlaybook>,
    /// The position of the key `playbooks`, if present.
    pub playbooks_position: Option<SourcePosition>,
}

/// A playbook that a cluster allows to run.
#[derive(Clone, Debug)]
pub struct AllowedPlaybook {
    /// The name as written in the file.
    pub playbook: String,
    pub position: SourcePosition,
    /// The thresholds of the cluster's findings.
    pub thresholds: ThresholdOverrides,
}

impl<'a> ParsedConfig<'a> {
    /// Parses `text` as the contents of `file`.
    pub fn new(file: &'a Path, text: &'a str) -> ParsedConfig<'a> {
        let walk = YamlReader::new(file, text);
        match parse_document(&walk, file, true) {
            Some((config, allowed, playbooks_position)) => {
                ParsedConfig { walk, config: Some(config), allowed, playbooks_position }
            }
            None => ParsedConfig { walk, config: None, allowed: Vec::new(), playbooks_position: None },
        }
    }

    /// Returns the configuration if there are no errors.
    ///
    /// # Errors
    /// All errors, in file order.
    pub fn finish(self) -> Result<Config, YamlErrors> {
        self.walk.finish(self.config)
    }
}

/// Returns the configuration, its allowed playbooks, and the position of the key `playbooks`. An invalid mode or
/// address is replaced by its default, so that the rest is still checked; the error in `walk` rejects the file later.
/// If `require_clusters` is set, the file must contain a cluster.
fn parse_document(
    walk: &YamlReader<'_>,
    file: &Path,
    require_clusters: bool,
) -> Option<(Config, Vec<AllowedPlaybook>, Option<SourcePosition>)> {
    let root = yaml::parse(walk)?;
    let map = walk.map(&root, "the file", &key_names(keys::TOP_LEVEL))?;
    let base_dir = file.parent().unwrap_or(Path::new(""));
    let text = |key: &str| map.get(key).and_then(|node| walk.text(node, key));
    let mode = parse_mode(walk, &map);
    let listen = map.get("listen").map_or(Some(DEFAULT_LISTEN), |node| parse_listen_addr(walk, node));
    let metrics_listen =
        map.get("metrics-listen").and_then(|node| metrics::parse_metrics_listener(walk, node, base_dir, listen));
    let hosts = map.get("names").map_or_else(Vec::new, |node| parse_host_names(walk, node));
    let network_checks = map.get("canaries").map_or_else(Vec::new, |node| parse_network_checks(walk, node));
    let defaults = ThresholdOverrides::default();
    let defaults =
        map.get("thresholds").map_or(defaults.clone(), |node| thresholds::parse_thresholds(walk, node, &defaults));
    let disruptive =
        map.get("disruptive").map_or_else(DisruptionLimits::default, |node| parse_disruptive_limits(walk, node));
    let notify =
        map.get("notify").map_or_else(Vec::new, |node| notify::parse_receivers(walk, node, base_dir, hosts.first()));
    let journal = state_dir(base_dir).join(text("journal").unwrap_or("journal"));
    let playbooks = text("playbooks").map(|text| base_dir.join(text));
    let hypervisors =
        map.get("hypervisors").map_or_else(Vec::new, |node| hypervisors::parse_hypervisors(walk, node, base_dir));
    let mut listeners: Vec<_> =
        listen.into_iter().chain(metrics_listen.iter().map(|listener| listener.address)).collect();
    let logs = map.get("logs").and_then(|node| logs::parse_logs(walk, node, &listeners));
    listeners.extend(logs.map(|logs| logs.listen));
    let globals = GlobalSettings {
        base_dir,
        thresholds: &defaults,
        hypervisors: &hypervisors,
        logs_dir: logs.map(|_| &*journal),
    };
    let clusters_node = if require_clusters { walk.required(&map, "clusters") } else { map.get("clusters") };
    let parsed_clusters = clusters_node.map_or_else(Vec::new, |node| parse_clusters(walk, node, &globals));
    check_across_clusters(walk, &parsed_clusters, &network_checks, &listeners);

    let mut allowed = Vec::new();
    let mut clusters: Vec<ClusterConfig> = Vec::new();
    for parsed in parsed_clusters {
        let entries = parsed
            .cluster
            .allowed_playbooks
            .iter()
            .chain(&parsed.cluster.allowed_unproven)
            .cloned()
            .zip(parsed.allowed_positions);
        let thresholds = &parsed.cluster.thresholds;
        allowed.extend(entries.map(|(playbook, position)| AllowedPlaybook {
            playbook,
            position,
            thresholds: thresholds.clone(),
        }));
        clusters.push(parsed.cluster);
    }
    let network_checks = network_checks.into_iter().map(|(address, _)| address).collect();
    Some((
        Config {
            file: file.to_owned(),
            text: walk.source().to_owned(),
            mode: mode.unwrap_or_default(),
            journal_dir: journal,
            listen: listen.unwrap_or(DEFAULT_LISTEN),
            metrics_listen,
            full_metrics: map.get("metrics").and_then(|node| metrics::parse_full_metrics(walk, node)).unwrap_or(false),
            host_names: hosts,
            playbooks_dir: playbooks,
            network_checks,
            disruptive_limits: disruptive,
            receivers: notify,
            logs,
            hypervisors: hypervisors.into_iter().filter_map(|(_, hypervisor)| hypervisor).collect(),
            clusters,
        },
        allowed,
        map.get("playbooks").map(|node| node.position),
    ))
}

fn parse_mode(walk: &YamlReader<'_>, map: &YamlMap<'_>) -> Option<OperatingMode> {
    let Some(node) = map.get("mode") else { return Some(OperatingMode::default()) };
    let find = |text: &str| MODES.iter().find(|(keyword, _)| *keyword == text).map(|(_, mode)| *mode);
    walk.keyword(node.position, walk.text(node, "mode")?, "mode", find, MODES.iter().map(|(keyword, _)| *keyword))
}

/// Parses the reboot limits. Missing keys get their defaults.
fn parse_disruptive_limits(walk: &YamlReader<'_>, node: &YamlNode) -> DisruptionLimits {
    let defaults = DisruptionLimits::default();
    let Some(map) = walk.map(node, "disruptive", &key_names(keys::DISRUPTIVE)) else { return defaults };
    let limit = |key: &str, default| map.get(key).and_then(|node| walk.limit(node, key)).unwrap_or(default);
    DisruptionLimits {
        per_node: limit("per-node", defaults.per_node),
        per_fleet: limit("per-fleet", defaults.per_fleet),
    }
}

/// Overrides one reboot limit. `value` has the same syntax as in the file.
///
/// # Errors
/// The key or the value is invalid.
pub fn override_disruptive_limit(disruptive: &mut DisruptionLimits, key: &str, value: &str) -> Result<(), YamlErrors> {
    let file = format!("disruptive.{key}");
    let walk = YamlReader::new(Path::new(&file), value);
    let result = yaml::parse(&walk).and_then(|node| {
        match key {
            "per-node" => disruptive.per_node = walk.limit(&node, key)?,
            "per-fleet" => disruptive.per_fleet = walk.limit(&node, key)?,
            _ => walk
                .error(node.position, format!("no figure {key}; there are {}", key_names(keys::DISRUPTIVE).join(", "))),
        }
        Some(())
    });
    walk.finish(result)
}

fn parse_listen_addr(walk: &YamlReader<'_>, node: &YamlNode) -> Option<SocketAddr> {
    let address = canonicalize_addr(walk.parse(node, "listen", "an address with a port, such as 127.0.0.1:9870")?);
    if !address.ip().is_loopback() {
        let text = format!("listen {address} is reachable from outside; only a loopback address is served");
        walk.error(node.position, text);
        return None;
    }
    Some(address)
}

/// Parses host names without ports.
fn parse_host_names(walk: &YamlReader<'_>, node: &YamlNode) -> Vec<String> {
    let items = walk.list_up_to(node, "names", MAX_HOST_NAMES).unwrap_or_default();
    let parse_item = |node: &YamlNode| {
        let name = walk.text(node, "name")?;
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-');
        if name.is_empty() || !name.chars().all(is_allowed) {
            walk.error(node.position, format!("name {name} is no host's name, such as ops.example (without a port)"));
            return None;
        }
        Some((name.to_owned(), node.position))
    };
    let names: Vec<_> = items.iter().filter_map(parse_item).collect();
    walk.check_unique("name", names.iter().map(|(name, position)| (name, *position)));
    names.into_iter().map(|(name, _)| name).collect()
}

fn parse_network_checks(walk: &YamlReader<'_>, node: &YamlNode) -> Vec<(SocketAddr, SourcePosition)> {
    let items = walk.list_up_to(node, "canaries", MAX_NETWORK_CHECKS).unwrap_or_default();
    let parse_item = |node| parse_socket_addr(walk, node, "canary", None).map(|address| (address, node.position));
    let network_checks: Vec<_> = items.iter().filter_map(parse_item).collect();
    walk.check_unique("canary", network_checks.iter().copied());
    network_checks
}

fn parse_clusters(walk: &YamlReader<'_>, node: &YamlNode, globals: &GlobalSettings<'_>) -> Vec<ParsedCluster> {
    let Some(items) = walk.list_up_to(node, "clusters", MAX_CLUSTERS) else { return Vec::new() };
    if items.is_empty() {
        walk.error(node.position, "clusters is empty; at least one is watched".to_owned());
    }
    items.iter().filter_map(|item| cluster::parse_cluster(walk, item, globals)).collect()
}
