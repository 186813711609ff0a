//! Key-by-key differences between two configurations, as written in their files.
//!
//! Compares the YAML trees, so a new configuration key needs no code here. Named list entries are matched by name. Does
//! not compare the files that a configuration refers to.

use std::collections::BTreeMap;

use defib_formats::yaml;
use defib_formats::yaml::{YamlEntry, YamlErrors, YamlNode, YamlReader, YamlValue};

use super::{ClusterConfig, Config};

/// The maximum number of differences listed. The rest are only counted.
const MAX_CHANGES_LISTED: usize = 40;
/// The maximum number of characters shown of a value.
const MAX_VALUE_CHARS: usize = 60;

/// Returns one line per difference, such as `clusters.prod.vip: not set → 192.0.2.100`.
pub fn describe_config_changes(old: &Config, new: &Config) -> Vec<String> {
    let tree = |config: &Config| yaml::parse_yaml(&YamlReader::new(&config.file, &config.source_text));
    let mut lines = Vec::new();
    diff_nodes("", tree(old).as_ref(), tree(new).as_ref(), &mut lines);
    let omitted = lines.len().saturating_sub(MAX_CHANGES_LISTED);
    lines.truncate(MAX_CHANGES_LISTED);
    if omitted > 0 {
        lines.push(format!("and {omitted} more"));
    }
    lines
}

/// Checks that the configurations differ only in keys that can be reloaded.
///
/// # Errors
/// The keys that require a restart, each with its position.
pub fn check_reloadable(old: &Config, new: &Config) -> Result<(), YamlErrors> {
    let restart_keys = [
        ("journal", old.journal_dir != new.journal_dir),
        ("listen", old.dashboard_address != new.dashboard_address),
        ("metrics-listen", old.metrics_listener != new.metrics_listener),
        ("metrics", old.has_high_cardinality_metrics != new.has_high_cardinality_metrics),
        ("logs", old.log_receiver != new.log_receiver),
        ("names", old.dashboard_host_names != new.dashboard_host_names),
    ];
    let reader = YamlReader::new(&new.file, &new.source_text);
    let root = yaml::parse_yaml(&reader);
    for (key, _) in restart_keys.iter().filter(|(_, differs)| *differs) {
        let text = format!("`{key}` cannot be reloaded; restart defib to change it");
        match root.as_ref().and_then(|root| root.get(key)) {
            Some(node) => reader.report_error(node.position, text),
            None => reader.report_file_error(text),
        }
    }
    reader.into_result(Some(()))
}

impl ClusterConfig {
    /// Returns whether the same servers are at the same addresses, in which case earlier observations remain valid.
    pub fn has_same_probe_targets(&self, other: &ClusterConfig) -> bool {
        let nodes = |cluster: &ClusterConfig| -> Vec<_> {
            cluster.nodes.iter().map(|node| (node.name.clone(), node.address, node.roles)).collect()
        };
        let endpoint = |cluster: &ClusterConfig| cluster.vip.as_ref().map(|vip| vip.address.clone());
        (nodes(self), endpoint(self), self.ports, self.has_etcd())
            == (nodes(other), endpoint(other), other.ports, other.has_etcd())
    }

    /// Returns whether both clusters are probed the same way. The allowed actions may differ.
    pub fn has_same_probe_settings(&self, other: &ClusterConfig) -> bool {
        let probe_settings = |cluster: &ClusterConfig| ClusterConfig {
            distribution: None,
            datastore: cluster.topology().datastore,
            is_etcd_service: false,
            allowed_playbooks: Vec::new(),
            allowed_simulation_only_playbooks: Vec::new(),
            maintenance_windows: Vec::new(),
            defragment_window: None,
            threshold_overrides: Default::default(),
            api_fallback: None,
            owner_contact: None,
            runbook: None,
            ..cluster.clone()
        };
        probe_settings(self) == probe_settings(other)
    }
}

fn diff_nodes(path: &str, old: Option<&YamlNode>, new: Option<&YamlNode>, lines: &mut Vec<String>) {
    let old = old.filter(is_set);
    let new = new.filter(is_set);
    if let (Some(before), Some(after)) = (old.and_then(named_children), new.and_then(named_children)) {
        let removed = before.iter().filter(|(name, _)| find_child(&after, name).is_none());
        for (name, _) in after.iter().chain(removed) {
            let path = if path.is_empty() { (*name).to_owned() } else { format!("{path}.{name}") };
            diff_nodes(&path, find_child(&before, name), find_child(&after, name), lines);
        }
        return;
    }
    let before = old.map(to_flow_style);
    let after = new.map(to_flow_style);
    if before != after {
        let display = |text: Option<String>| match text {
            Some(text) => truncate_value(&text),
            None => "not set".to_owned(),
        };
        lines.push(format!("{path}: {} → {}", display(before), display(after)));
    }
}

/// A key without a value counts as not set.
fn is_set(node: &&YamlNode) -> bool {
    !matches!(node.value, YamlValue::Null)
}

/// Returns a map's values by key, or a list's maps by name. `None` for anything else.
fn named_children(node: &YamlNode) -> Option<Vec<(&str, &YamlNode)>> {
    match &node.value {
        YamlValue::Map(entries) => {
            Some(entries.iter().map(|YamlEntry { key, value, .. }| (key.as_str(), value)).collect())
        }
        YamlValue::List(items) if !items.is_empty() => {
            items.iter().map(|item| Some((as_text(item.get("name")?)?, item))).collect()
        }
        _ => None,
    }
}

fn find_child<'n>(children: &[(&str, &'n YamlNode)], name: &str) -> Option<&'n YamlNode> {
    children.iter().find(|(key, _)| *key == name).map(|(_, node)| *node)
}

fn as_text(node: &YamlNode) -> Option<&str> {
    match &node.value {
        YamlValue::Scalar(text) => Some(text),
        _ => None,
    }
}

/// Formats a value in YAML flow style.
fn to_flow_style(node: &YamlNode) -> String {
    match &node.value {
        YamlValue::Null => "not set".to_owned(),
        YamlValue::Scalar(text) => text.clone(),
        YamlValue::List(items) => format!("[{}]", items.iter().map(to_flow_style).collect::<Vec<_>>().join(", ")),
        YamlValue::Map(entries) => {
            // Sorted by key, so that maps with the same content look the same.
            let sorted: BTreeMap<&str, &YamlNode> =
                entries.iter().map(|entry| (entry.key.as_str(), &entry.value)).collect();
            let sorted = sorted.iter().map(|(key, value)| format!("{key}: {}", to_flow_style(value)));
            format!("{{ {} }}", sorted.collect::<Vec<_>>().join(", "))
        }
    }
}

fn truncate_value(text: &str) -> String {
    match text.char_indices().nth(MAX_VALUE_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::UnvalidatedConfig;

    fn parse_config(text: &str) -> Config {
        UnvalidatedConfig::new(std::path::Path::new("defib.yaml"), text).into_validated().unwrap()
    }

    const OLD_YAML: &str = "mode: observe\nclusters:\n  \
        - { name: prod, nodes: [{ name: cp1, address: 192.0.2.1 }] }\n  \
        - { name: edge, nodes: [{ name: e1, address: 192.0.2.9 }] }\n";

    #[test]
    fn lists_changes_by_key_and_ignores_key_order() {
        let new = "clusters:\n  \
                   - name: prod\n    \
                   arm: [restart-kubelet]\n    \
                   nodes: [{ address: 192.0.2.2, name: cp1 }]\n  \
                   - name: new\n    \
                   nodes: [{ name: n1, address: 192.0.2.5 }]\nmode: act\n";
        let lines = describe_config_changes(&parse_config(OLD_YAML), &parse_config(new));
        assert_eq!(
            lines,
            [
                "clusters.prod.arm: not set → [restart-kubelet]",
                "clusters.prod.nodes.cp1.address: 192.0.2.1 → 192.0.2.2",
                "clusters.new: not set → { name: new, nodes: [{ address: 192.0.2.5, name: n1 }] }",
                "clusters.edge: { name: edge, nodes: [{ address: 192.0.2.9, name: e1 }] } → not set",
                "mode: observe → act",
            ]
        );
        assert_eq!(
            describe_config_changes(
                &parse_config(OLD_YAML),
                &parse_config(&format!("# A comment.\n{OLD_YAML}canaries:\n"))
            ),
            [""; 0]
        );
    }

    #[test]
    fn reports_non_reloadable_key_with_its_line() {
        let old = parse_config(OLD_YAML);
        let new = parse_config(&format!("{OLD_YAML}listen: 127.0.0.1:9999\n"));
        let error = check_reloadable(&old, &new).unwrap_err().to_string();
        assert!(error.starts_with("defib.yaml:5:9: `listen` cannot be reloaded; restart"), "{error}");
        let error = check_reloadable(&new, &old).unwrap_err().to_string();
        assert_eq!(error, "defib.yaml: `listen` cannot be reloaded; restart defib to change it");
        assert!(check_reloadable(&old, &parse_config(&OLD_YAML.replace("observe", "act"))).is_ok());
    }

    /// `arm` lists the allowed playbooks.
    #[test]
    fn allowed_playbooks_do_not_affect_probes() {
        let cluster_with = |lines: &str| {
            let text = format!("clusters:\n  - name: prod\n    nodes: [{{ name: cp1, address: 192.0.2.1 }}]\n{lines}");
            parse_config(&text).clusters.remove(0)
        };
        let old = cluster_with("");
        let allowed = cluster_with("    arm: [restart-kubelet]\n");
        let vip = cluster_with("    vip: 192.0.2.100\n");
        assert!(old.has_same_probe_settings(&allowed) && old.has_same_probe_targets(&allowed));
        assert!(!old.has_same_probe_settings(&vip) && !old.has_same_probe_targets(&vip));
        let etcd = cluster_with("    etcd: { ca: a, certificate: b, key: c }\n");
        assert!(!old.has_same_probe_settings(&etcd) && old.has_same_probe_targets(&etcd));
        let mut with_vm = old.clone();
        with_vm.nodes[0].vm_id = Some(101);
        assert!(!old.has_same_probe_settings(&with_vm) && old.has_same_probe_targets(&with_vm));
    }
}
