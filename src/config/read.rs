//! `defib.yaml` → [`Config`]. All mistakes are found in one pass.
//!
//! [`keys`] lists every key with its meaning.
//!
//! Relative paths start at the file's folder. Relative paths of files that defib writes start at [`home`].

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use defib_base::yaml::{self, SourcePosition, YamlErrors, YamlMap, YamlNode, YamlReader};
use defib_engine::limit::DisruptionLimits;
use defib_engine::threshold::ThresholdOverrides;

use super::cluster::{self, Read, Whole};
use super::fields::{canonical, home, socket};
use super::keys::{self, names};
use super::machines::across;
use super::{Cluster, Config, OperatingMode};
use super::{hypervisors, logs, metrics, notify, thresholds};

/// The greatest size of the file in bytes.
const BYTES_MAX: u64 = 1024 * 1024;
pub(super) const CLUSTERS_MAX: usize = 500;
/// Network check addresses are probed all the time. More of them would show nothing more.
pub(super) const CANARIES_MAX: usize = 16;
pub(super) const NAMES_MAX: usize = 16;
/// The modes by name.
pub(super) const MODES: [(&str, OperatingMode); 3] =
    [("observe", OperatingMode::Observe), ("ask", OperatingMode::Ask), ("act", OperatingMode::Act)];
const LISTEN: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 9870);

/// Reads and validates the file. Whether the armed playbooks exist is not checked: the program does that.
///
/// # Errors
/// Everything that is wrong, in the order of the file.
pub fn read(file: &Path) -> Result<Config, YamlErrors> {
    Draft::new(file, &text(file)?).end()
}

/// The same for a file without clusters: a rehearsal only needs the receivers of messages.
///
/// # Errors
/// Every other mistake.
pub fn read_without_clusters(file: &Path) -> Result<Config, YamlErrors> {
    let text = text(file)?;
    let walk = YamlReader::new(file, &text);
    let config = document(&walk, file, false).map(|(config, ..)| config);
    walk.finish(config)
}

/// The file's text.
///
/// # Errors
/// The reason why it cannot be read as text.
pub fn text(file: &Path) -> Result<String, YamlErrors> {
    yaml::read_text(file, BYTES_MAX)
}

/// Reads as much as possible of a file with mistakes. This is enough to find the journal, and with it the daemon, which
/// still uses the last valid configuration. In a file that is no YAML, only the entries before the broken one are read.
#[must_use]
pub fn in_spite_of_mistakes(file: &Path) -> Option<Config> {
    let text = text(file).ok()?;
    let draft = Draft::new(file, &text);
    if draft.config.is_some() {
        return draft.config;
    }
    let broken = draft.end().err()?.0.first()?.line;
    let is_key = |line: &str| line.starts_with(|first: char| first.is_alphanumeric());
    let before: Vec<&str> = text.split_inclusive('\n').take(broken).collect();
    let entry = before.iter().rposition(|line| is_key(line))?;
    Draft::new(file, &before[..entry].concat()).config
}

/// A configuration that was read and is not accepted yet. The caller knows the playbooks, and may add the mistakes of
/// those that are armed.
#[derive(Debug)]
pub struct Draft<'a> {
    /// Collects the mistakes.
    pub walk: YamlReader<'a>,
    /// The configuration as far as it could be read; none: too little could be read.
    pub config: Option<Config>,
    /// The armed playbooks of all clusters.
    pub armed: Vec<Armed>,
    /// The place that names the folder of playbooks; none: it is not named.
    pub playbooks: Option<SourcePosition>,
}

/// A playbook that a cluster arms.
#[derive(Clone, Debug)]
pub struct Armed {
    /// Its name, as it is written.
    pub playbook: String,
    /// Its place in the file.
    pub place: SourcePosition,
    /// The thresholds of the cluster's findings.
    pub thresholds: ThresholdOverrides,
}

impl<'a> Draft<'a> {
    /// Reads a file with this text.
    #[must_use]
    pub fn new(file: &'a Path, text: &'a str) -> Draft<'a> {
        let walk = YamlReader::new(file, text);
        match document(&walk, file, true) {
            Some((config, armed, playbooks)) => Draft { walk, config: Some(config), armed, playbooks },
            None => Draft { walk, config: None, armed: Vec::new(), playbooks: None },
        }
    }

    /// The configuration, if there are no mistakes.
    ///
    /// # Errors
    /// Everything that is wrong, in the order of the file.
    pub fn end(self) -> Result<Config, YamlErrors> {
        self.walk.finish(self.config)
    }
}

/// The configuration, the playbooks that it arms, and the place that names their folder. An invalid mode or address is
/// replaced by its default, so that the rest is still checked. The mistake in `walk` refuses the file later. `watches`:
/// the file must name a cluster.
fn document(walk: &YamlReader<'_>, file: &Path, watches: bool) -> Option<(Config, Vec<Armed>, Option<SourcePosition>)> {
    let root = yaml::parse(walk)?;
    let map = walk.map(&root, "the file", &names(keys::FILE))?;
    let folder = file.parent().unwrap_or(Path::new(""));
    let text = |key: &str| map.get(key).and_then(|node| walk.text(node, key));
    let mode = mode(walk, &map);
    let listen = map.get("listen").map_or(Some(LISTEN), |node| listen(walk, node));
    let metrics_listen = map.get("metrics-listen").and_then(|node| metrics::read(walk, node, folder, listen));
    let hosts = map.get("names").map_or_else(Vec::new, |node| hosts(walk, node));
    let canaries = map.get("canaries").map_or_else(Vec::new, |node| canaries(walk, node));
    let usual = ThresholdOverrides::default();
    let usual = map.get("thresholds").map_or(usual.clone(), |node| thresholds::read(walk, node, &usual));
    let disruptive = map.get("disruptive").map_or_else(DisruptionLimits::default, |node| disruptive(walk, node));
    let notify = map.get("notify").map_or_else(Vec::new, |node| notify::read(walk, node, folder, hosts.first()));
    let journal = home(folder).join(text("journal").unwrap_or("journal"));
    let playbooks = text("playbooks").map(|text| folder.join(text));
    let hypervisors = map.get("hypervisors").map_or_else(Vec::new, |node| hypervisors::read(walk, node, folder));
    let mut own: Vec<_> = listen.into_iter().chain(metrics_listen.iter().map(|one| one.address)).collect();
    let logs = map.get("logs").and_then(|node| logs::read(walk, node, &own));
    own.extend(logs.map(|logs| logs.listen));
    let whole = Whole { folder, thresholds: &usual, hypervisors: &hypervisors, logs: logs.map(|_| &*journal) };
    let named = if watches { walk.required(&map, "clusters") } else { map.get("clusters") };
    let read = named.map_or_else(Vec::new, |node| clusters(walk, node, &whole));
    across(walk, &read, &canaries, &own);

    let mut armed = Vec::new();
    let mut clusters: Vec<Cluster> = Vec::new();
    for read in read {
        let arm = read.cluster.arm.iter().chain(&read.cluster.arm_unproven).cloned().zip(read.arm_places);
        let thresholds = &read.cluster.thresholds;
        armed.extend(arm.map(|(playbook, place)| Armed { playbook, place, thresholds: thresholds.clone() }));
        clusters.push(read.cluster);
    }
    let canaries = canaries.into_iter().map(|(address, _)| address).collect();
    Some((
        Config {
            file: file.to_owned(),
            text: walk.source().to_owned(),
            mode: mode.unwrap_or_default(),
            journal,
            listen: listen.unwrap_or(LISTEN),
            metrics_listen,
            full_metrics: map.get("metrics").and_then(|node| metrics::is_full(walk, node)).unwrap_or(false),
            names: hosts,
            playbooks,
            canaries,
            disruptive,
            notify,
            logs,
            hypervisors: hypervisors.into_iter().filter_map(|(_, hypervisor)| hypervisor).collect(),
            clusters,
        },
        armed,
        map.get("playbooks").map(|node| node.position),
    ))
}

fn mode(walk: &YamlReader<'_>, map: &YamlMap<'_>) -> Option<OperatingMode> {
    let Some(node) = map.get("mode") else { return Some(OperatingMode::default()) };
    let find = |text: &str| MODES.iter().find(|(word, _)| *word == text).map(|(_, mode)| *mode);
    walk.keyword(node.position, walk.text(node, "mode")?, "mode", find, MODES.iter().map(|(word, _)| *word))
}

/// How often machines may be rebooted. Missing keys have their defaults.
fn disruptive(walk: &YamlReader<'_>, node: &YamlNode) -> DisruptionLimits {
    let usual = DisruptionLimits::default();
    let Some(map) = walk.map(node, "disruptive", &names(keys::DISRUPTIVE)) else { return usual };
    let limit = |key: &str, usual| map.get(key).and_then(|node| walk.limit(node, key)).unwrap_or(usual);
    DisruptionLimits { per_node: limit("per-node", usual.per_node), per_fleet: limit("per-fleet", usual.per_fleet) }
}

/// Changes one of these limits, written as in the file.
///
/// # Errors
/// What is wrong with the key or the value.
pub fn set_disruptive(disruptive: &mut DisruptionLimits, key: &str, value: &str) -> Result<(), YamlErrors> {
    let file = format!("disruptive.{key}");
    let walk = YamlReader::new(Path::new(&file), value);
    let read = yaml::parse(&walk).and_then(|node| {
        match key {
            "per-node" => disruptive.per_node = walk.limit(&node, key)?,
            "per-fleet" => disruptive.per_fleet = walk.limit(&node, key)?,
            _ => {
                walk.error(node.position, format!("no figure {key}; there are {}", names(keys::DISRUPTIVE).join(", ")))
            }
        }
        Some(())
    });
    walk.finish(read)
}

fn listen(walk: &YamlReader<'_>, node: &YamlNode) -> Option<SocketAddr> {
    let address = canonical(walk.parse(node, "listen", "an address with a port, such as 127.0.0.1:9870")?);
    if !address.ip().is_loopback() {
        let text = format!("listen {address} is reachable from outside; only a loopback address is served");
        walk.error(node.position, text);
        return None;
    }
    Some(address)
}

/// Names of hosts, without ports.
fn hosts(walk: &YamlReader<'_>, node: &YamlNode) -> Vec<String> {
    let items = walk.list_up_to(node, "names", NAMES_MAX).unwrap_or_default();
    let read = |node: &YamlNode| {
        let name = walk.text(node, "name")?;
        let plain = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '.' | '-');
        if name.is_empty() || !name.chars().all(plain) {
            walk.error(node.position, format!("name {name} is no host's name, such as ops.example (without a port)"));
            return None;
        }
        Some((name.to_owned(), node.position))
    };
    let names: Vec<_> = items.iter().filter_map(read).collect();
    walk.check_unique("name", names.iter().map(|(name, place)| (name, *place)));
    names.into_iter().map(|(name, _)| name).collect()
}

fn canaries(walk: &YamlReader<'_>, node: &YamlNode) -> Vec<(SocketAddr, SourcePosition)> {
    let items = walk.list_up_to(node, "canaries", CANARIES_MAX).unwrap_or_default();
    let read = |node| socket(walk, node, "canary", None).map(|address| (address, node.position));
    let canaries: Vec<_> = items.iter().filter_map(read).collect();
    walk.check_unique("canary", canaries.iter().copied());
    canaries
}

fn clusters(walk: &YamlReader<'_>, node: &YamlNode, whole: &Whole<'_>) -> Vec<Read> {
    let Some(items) = walk.list_up_to(node, "clusters", CLUSTERS_MAX) else { return Vec::new() };
    if items.is_empty() {
        walk.error(node.position, "clusters is empty; at least one is watched".to_owned());
    }
    items.iter().filter_map(|item| cluster::read(walk, item, whole)).collect()
}
