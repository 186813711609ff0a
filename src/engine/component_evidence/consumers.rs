//! Names the largest consumers of the resources that run out.

use std::collections::BTreeMap;

use super::NodeLogsAndConfigs;
use crate::diagnosis::{self, Component, RuleTag};
use crate::finding::FindingKey;
use crate::interface::status::ClusterStatus;
use crate::observation::ConsumedResource::{self, DiskSpace, EtcdObjects, Inodes, Memory};
use crate::observation::{Consumers, NodeName, ProbeData, ProbeKind};
use crate::state::store::ObservationStore;

pub(super) fn find_consumers(
    status: &ClusterStatus,
    nodes: &BTreeMap<NodeName, NodeLogsAndConfigs>,
    store: &ObservationStore,
) -> Vec<(FindingKey, Consumers)> {
    let consumers_of = |key: &FindingKey| {
        if resources_of(key) == [EtcdObjects] {
            return largest_resources(store);
        }
        let measured = &nodes.get(key.subject.node()?)?.consumers;
        let find = |resource: &ConsumedResource| measured.iter().find(|consumers| consumers.resource == *resource);
        resources_of(key).iter().find_map(find).cloned()
    };
    status.findings.iter().filter_map(|finding| Some((finding.key.clone(), consumers_of(&finding.key)?))).collect()
}

/// A node counts the files of a filesystem only if it is nearly full.
fn resources_of(key: &FindingKey) -> &'static [ConsumedResource] {
    match diagnosis::find_rule(key.rule_name) {
        Some(rule) if rule.component == Component::Memory => &[Memory],
        Some(rule) if rule.component == Component::Disk => &[DiskSpace, Inodes],
        rule => {
            let declared =
                |tag: &RuleTag| if let RuleTag::RunsOutOf(resources) = tag { Some(*resources) } else { None };
            rule.and_then(|rule| rule.tags.iter().find_map(declared)).unwrap_or_default()
        }
    }
}

fn largest_resources(store: &ObservationStore) -> Option<Consumers> {
    store.latest_by_node.values().find_map(|latest| {
        match latest.get(&ProbeKind::ApiserverCounters)?.node_and_data()? {
            (_, ProbeData::Counters(sample)) if !sample.largest_resources.is_empty() => {
                Some(Consumers { resource: EtcdObjects, largest: sample.largest_resources.clone() })
            }
            _ => None,
        }
    })
}
