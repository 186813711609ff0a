//! The differences between two configurations, key by key, as people wrote them.
//!
//! The trees of both files are compared, so a new key of the configuration needs no code here. List entries with names
//! are compared by name. Left out: the files that a configuration names.

use std::collections::BTreeMap;

use defib_base::yaml::{self, YamlEntry, YamlErrors, YamlNode, YamlReader, YamlValue};

use super::{Cluster, Config};

/// The greatest number of differences that are listed. The others are only counted.
const TOLD_MAX: usize = 40;
/// The greatest number of characters of a value that are shown.
const SHOWN_CHARS: usize = 60;

/// The differences, a line each: `clusters.prod.arm: not set → [restart-kubelet]`.
#[must_use]
pub fn changes(old: &Config, new: &Config) -> Vec<String> {
    let tree = |config: &Config| yaml::parse(&YamlReader::new(&config.file, &config.text));
    let mut told = Vec::new();
    differ("", tree(old).as_ref(), tree(new).as_ref(), &mut told);
    let more = told.len().saturating_sub(TOLD_MAX);
    told.truncate(TOLD_MAX);
    told.extend((more > 0).then(|| format!("{more} more changes")));
    told
}

/// Checks that only keys differ that can change while defib runs.
///
/// # Errors
/// The keys that need a restart of defib, each at its place.
pub fn only_at_a_start(old: &Config, new: &Config) -> Result<(), YamlErrors> {
    let fixed = [
        ("journal", old.journal != new.journal),
        ("listen", old.listen != new.listen),
        ("metrics-listen", old.metrics_listen != new.metrics_listen),
        ("metrics", old.full_metrics != new.full_metrics),
        ("logs", old.logs != new.logs),
        ("names", old.names != new.names),
    ];
    let walk = YamlReader::new(&new.file, &new.text);
    let root = yaml::parse(&walk);
    for (key, _) in fixed.iter().filter(|(_, differs)| *differs) {
        let text = format!("`{key}` cannot change while defib runs; restart defib to change it");
        match root.as_ref().and_then(|root| root.get(key)) {
            Some(node) => walk.error(node.position, text),
            None => walk.file_error(text),
        }
    }
    walk.finish(Some(()))
}

impl Cluster {
    /// Whether the machines and their addresses are the same. Then earlier observations still count.
    #[must_use]
    pub fn is_where_it_was(&self, other: &Cluster) -> bool {
        let machines = |cluster: &Cluster| -> Vec<_> {
            cluster.nodes.iter().map(|node| (node.name.clone(), node.address)).collect()
        };
        let endpoint = |cluster: &Cluster| cluster.vip.as_ref().map(|vip| vip.address.clone());
        (machines(self), endpoint(self), self.ports) == (machines(other), endpoint(other), other.ports)
    }

    /// Whether the probes stay the same. The allowed actions may differ.
    #[must_use]
    pub fn is_asked_as(&self, other: &Cluster) -> bool {
        let asked = |cluster: &Cluster| Cluster {
            arm: Vec::new(),
            arm_unproven: Vec::new(),
            maintenance: Vec::new(),
            thresholds: Default::default(),
            lifeline: None,
            owner: None,
            runbook: None,
            ..cluster.clone()
        };
        asked(self) == asked(other)
    }
}

fn differ(at: &str, old: Option<&YamlNode>, new: Option<&YamlNode>, told: &mut Vec<String>) {
    let (old, new) = (old.filter(says), new.filter(says));
    if let (Some(was), Some(is)) = (old.and_then(named), new.and_then(named)) {
        let gone = was.iter().filter(|(name, _)| value(&is, name).is_none());
        for (name, _) in is.iter().chain(gone) {
            let at = if at.is_empty() { (*name).to_owned() } else { format!("{at}.{name}") };
            differ(&at, value(&was, name), value(&is, name), told);
        }
        return;
    }
    let (was, is) = (old.map(shown), new.map(shown));
    if was != is {
        let said = |text: Option<String>| text.map_or_else(|| "not set".to_owned(), |text| cut(&text));
        told.push(format!("{at}: {} → {}", said(was), said(is)));
    }
}

/// Whether the value is more than nothing: a key without a value counts as not set.
fn says(node: &&YamlNode) -> bool {
    !matches!(node.value, YamlValue::Null)
}

/// The values of a map by key, or the maps in a list by name; none for anything else.
fn named(node: &YamlNode) -> Option<Vec<(&str, &YamlNode)>> {
    match &node.value {
        YamlValue::Map(entries) => {
            Some(entries.iter().map(|YamlEntry { key, value, .. }| (key.as_str(), value)).collect())
        }
        YamlValue::List(items) if !items.is_empty() => {
            items.iter().map(|item| Some((text(item.get("name")?)?, item))).collect()
        }
        _ => None,
    }
}

fn value<'n>(all: &[(&str, &'n YamlNode)], name: &str) -> Option<&'n YamlNode> {
    all.iter().find(|(one, _)| *one == name).map(|(_, node)| *node)
}

fn text(node: &YamlNode) -> Option<&str> {
    match &node.value {
        YamlValue::Scalar(text) => Some(text),
        _ => None,
    }
}

/// A value on one line, as YAML writes it.
fn shown(node: &YamlNode) -> String {
    match &node.value {
        YamlValue::Null => "not set".to_owned(),
        YamlValue::Scalar(text) => text.clone(),
        YamlValue::List(items) => format!("[{}]", items.iter().map(shown).collect::<Vec<_>>().join(", ")),
        YamlValue::Map(entries) => {
            // Sorted by key, so that maps with the same content look the same.
            let all: BTreeMap<&str, &YamlNode> =
                entries.iter().map(|entry| (entry.key.as_str(), &entry.value)).collect();
            let all = all.iter().map(|(key, value)| format!("{key}: {}", shown(value)));
            format!("{{ {} }}", all.collect::<Vec<_>>().join(", "))
        }
    }
}

fn cut(text: &str) -> String {
    match text.char_indices().nth(SHOWN_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Draft;

    fn config(text: &str) -> Config {
        Draft::new(std::path::Path::new("defib.yaml"), text).end().unwrap()
    }

    const OLD: &str = "mode: observe\nclusters:\n  - { name: prod, nodes: [{ name: cp1, address: 192.0.2.1 }] }\n  - { name: \
                       edge, nodes: [{ name: e1, address: 192.0.2.9 }] }\n";

    #[test]
    fn each_difference_is_told_by_its_key_and_the_order_of_keys_is_none() {
        let new = "clusters:\n  - name: prod\n    arm: [restart-kubelet]\n    nodes: [{ address: 192.0.2.2, name: cp1 }]\n  \
                   - name: new\n    nodes: [{ name: n1, address: 192.0.2.5 }]\nmode: act\n";
        let told = changes(&config(OLD), &config(new));
        assert_eq!(
            told,
            [
                "clusters.prod.arm: not set → [restart-kubelet]",
                "clusters.prod.nodes.cp1.address: 192.0.2.1 → 192.0.2.2",
                "clusters.new: not set → { name: new, nodes: [{ address: 192.0.2.5, name: n1 }] }",
                "clusters.edge: { name: edge, nodes: [{ address: 192.0.2.9, name: e1 }] } → not set",
                "mode: observe → act",
            ]
        );
        assert_eq!(changes(&config(OLD), &config(&format!("# A comment.\n{OLD}canaries:\n"))), [""; 0]);
    }

    #[test]
    fn what_only_a_start_can_change_is_named_with_its_line() {
        let (old, new) = (config(OLD), config(&format!("{OLD}listen: 127.0.0.1:9999\n")));
        let refused = only_at_a_start(&old, &new).unwrap_err().to_string();
        assert!(refused.starts_with("defib.yaml:5:9: `listen` cannot change while defib runs; restart"), "{refused}");
        let refused = only_at_a_start(&new, &old).unwrap_err().to_string();
        assert_eq!(refused, "defib.yaml: `listen` cannot change while defib runs; restart defib to change it");
        assert!(only_at_a_start(&old, &config(&OLD.replace("observe", "act"))).is_ok());
    }

    #[test]
    fn what_may_be_done_changes_nothing_of_what_is_asked() {
        let one = |lines: &str| {
            let text = format!("clusters:\n  - name: prod\n    nodes: [{{ name: cp1, address: 192.0.2.1 }}]\n{lines}");
            config(&text).clusters.remove(0)
        };
        let (old, armed, vip) = (one(""), one("    arm: [restart-kubelet]\n"), one("    vip: 192.0.2.100\n"));
        assert!(old.is_asked_as(&armed) && old.is_where_it_was(&armed));
        assert!(!old.is_asked_as(&vip) && !old.is_where_it_was(&vip));
        let etcd = one("    etcd: { ca: a, certificate: b, key: c }\n");
        assert!(!old.is_asked_as(&etcd) && old.is_where_it_was(&etcd));
        let mut named = old.clone();
        named.nodes[0].vm = Some(101);
        assert!(!old.is_asked_as(&named) && old.is_where_it_was(&named));
    }
}
