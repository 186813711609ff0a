//! The state of a cluster, or of a part of it, in one word. Every screen, metric and exit code uses this word.
//!
//! Left out: the sentence that says what is wrong (`headline`).

use std::collections::BTreeSet;
use std::fmt;

use defib_engine::diagnosis;
use defib_engine::finding::{NodeLoss, Severity, StackLayer};
use defib_engine::observation::NodeName;
use defib_engine::status::ClusterStatus;
use serde::{Deserialize, Serialize};

/// The state of a cluster or a part of it. Of several findings, the greatest level is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Level {
    /// Nothing is wrong, and every probe was answered.
    Well,
    /// An outage cannot be excluded.
    Unknown,
    /// Nothing is lost, but something may be lost soon.
    Risk,
    /// A node no longer does its part. The other nodes serve.
    Degraded,
    /// Nobody can read, nobody can write, or nothing makes progress.
    Outage,
}

impl Level {
    /// Every level.
    pub const ALL: [Level; 5] = [Level::Well, Level::Unknown, Level::Risk, Level::Degraded, Level::Outage];

    /// The word in the journal, in JSON, in a metric's label and in a style sheet.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Level::Well => "well",
            Level::Unknown => "unknown",
            Level::Risk => "risk",
            Level::Degraded => "degraded",
            Level::Outage => "outage",
        }
    }

    /// The word for people.
    #[must_use]
    pub fn title(self) -> &'static str {
        match self {
            Level::Well => "Healthy",
            Level::Unknown => "Unknown",
            Level::Risk => "At risk",
            Level::Degraded => "Degraded",
            Level::Outage => "Outage",
        }
    }

    /// The rank in a list that begins with the worst. An outage that cannot be excluded ranks above a degraded cluster.
    #[must_use]
    pub fn urgency(self) -> u8 {
        match self {
            Level::Well => 0,
            Level::Risk => 1,
            Level::Degraded => 2,
            Level::Unknown => 3,
            Level::Outage => 4,
        }
    }

    /// The level with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Level> {
        Level::ALL.into_iter().find(|level| level.name() == name)
    }

    /// Its sign, because colour alone must not show a level.
    #[must_use]
    pub fn sign(self) -> &'static str {
        match self {
            Level::Well => "✓",
            Level::Unknown => "?",
            Level::Risk => "!",
            Level::Degraded => "▼",
            Level::Outage => "✗",
        }
    }

    /// The level of an open finding; none for advice, and for a rule that this program does not know.
    #[must_use]
    pub fn of_rule(rule: &str) -> Option<Level> {
        match diagnosis::find_rule(rule)?.class {
            Severity::Outage => Some(Level::Outage),
            Severity::Degraded(_) => Some(Level::Degraded),
            Severity::Risk => Some(Level::Risk),
            Severity::Advice => None,
        }
    }

    /// The state of a whole cluster. Service decides: if every node has lost its API server, that is an outage; if some
    /// node still has it, the cluster is degraded. An outage that cannot be excluded goes before a degraded state. A
    /// finding that comes and goes counts in full only while it is present. What is not configured does not make the
    /// state unknown, if defib monitors etcd or the API servers.
    #[must_use]
    pub fn of(status: &ClusterStatus) -> Level {
        let unknown = status.unknown.iter().any(|one| one.class == Severity::Outage && !one.is_not_configured())
            || !status.monitors(StackLayer::Etcd) && !status.monitors(StackLayer::Apiserver);
        if status.self_isolated {
            // defib's own network is broken, so its failed probes show nothing about the cluster.
            Level::Unknown
        } else if status.outage_evidence_since().is_some() {
            Level::Outage
        } else if unknown {
            Level::Unknown
        } else if status.has_failure() {
            Level::Degraded
        } else if status.findings.iter().any(|finding| finding.class == Severity::Risk) {
            Level::Risk
        } else {
            Level::Well
        }
    }
}

/// No node has a working API server.
pub(super) fn no_api(status: &ClusterStatus) -> bool {
    apis_left(status) == Some(0)
}

/// How many nodes still have a working API server; none: no node has lost it.
pub(super) fn apis_left(status: &ClusterStatus) -> Option<usize> {
    let nodes = apis_lost(status);
    (!nodes.is_empty()).then(|| status.node_metrics.len().saturating_sub(nodes.len()))
}

/// The nodes whose API server is lost.
pub(super) fn apis_lost(status: &ClusterStatus) -> BTreeSet<&NodeName> {
    let lost = status.present_findings().filter(|finding| finding.class == Severity::Degraded(NodeLoss::Api));
    lost.filter_map(|finding| finding.key.subject.node()).collect()
}

/// Whether an API server is in an unknown state, and may be lost.
pub(super) fn apis_unknown(status: &ClusterStatus) -> bool {
    let lost = apis_lost(status);
    let unknown = status.unknown.iter().filter(|one| one.class == Severity::Degraded(NodeLoss::Api));
    unknown.filter_map(|one| one.key.subject.node()).any(|node| !lost.contains(node))
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use defib_engine::finding::{FindingKey, FindingSubject};
    use defib_engine::observation::ProbeKind;
    use defib_engine::reason::UnknownReason;
    use defib_engine::status::{Finding, NodeMetrics, UnknownCondition};

    use super::*;

    /// Three nodes with these findings; an empty node name stands for the cluster.
    fn cluster(open: &[(&'static str, &str)], unclear: &[&'static str]) -> ClusterStatus {
        let key = |rule, node: &str| FindingKey {
            rule,
            subject: if node.is_empty() { FindingSubject::Cluster } else { FindingSubject::Node(node.to_owned()) },
        };
        let class = |rule| diagnosis::find_rule(rule).expect("a rule").class;
        let finding = |&(rule, node): &(&'static str, &str)| Finding {
            key: key(rule, node),
            layer: StackLayer::Etcd,
            class: class(rule),
            since: Default::default(),
            last_seen: None,
            text: String::new(),
            explained_by: Vec::new(),
        };
        let unknown = |&rule: &&'static str| UnknownCondition {
            key: key(rule, ""),
            layer: StackLayer::Etcd,
            class: class(rule),
            reason: UnknownReason::NotObserved(ProbeKind::EtcdStatus),
        };
        let nodes = ["cp1", "cp2", "cp3"].map(|node| (node.to_owned(), NodeMetrics::default()));
        ClusterStatus {
            findings: open.iter().map(finding).collect(),
            unknown: unclear.iter().map(unknown).collect(),
            node_metrics: BTreeMap::from(nodes),
            ..ClusterStatus::default()
        }
    }

    #[test]
    fn service_decides_and_a_lost_copy_is_no_outage() {
        let down = |node| ("apiserver-down", node);
        for (open, unknown, level) in [
            (vec![], vec![], Level::Well),
            (vec![("etcd-even-voters", "")], vec![], Level::Well),
            (vec![("etcd-near-quota", "cp1")], vec![], Level::Risk),
            (vec![down("cp1")], vec![], Level::Degraded),
            (vec![down("cp1"), ("machine-unreachable", "cp2")], vec!["apiserver-down"], Level::Degraded),
            (vec![down("cp1")], vec!["etcd-quorum-lost"], Level::Unknown),
            (vec![down("cp1"), ("machine-unreachable", "cp2"), ("apiserver-hung", "cp3")], vec![], Level::Outage),
            (vec![down("cp1"), ("kubelet-down", "cp2"), ("kubelet-down", "cp3")], vec![], Level::Degraded),
            (vec![("scheduler-down", "")], vec![], Level::Outage),
            (vec![("vip-lost", "")], vec!["etcd-quorum-lost"], Level::Outage),
            (vec![("etcd-no-space", "")], vec![], Level::Outage),
        ] {
            assert_eq!(Level::of(&cluster(&open, &unknown)), level, "{open:?} {unknown:?}");
        }
    }

    #[test]
    fn an_outage_that_comes_and_goes_counts_while_it_is_there() {
        let mut status = cluster(&[("etcd-quorum-lost", ""), ("apiserver-down", "cp1")], &[]);
        assert_eq!(Level::of(&status), Level::Outage);
        let cut_off = ClusterStatus { self_isolated: true, ..status.clone() };
        assert_eq!(Level::of(&cut_off), Level::Unknown, "it fails on our side");
        status.flapping_absent.insert(status.findings[0].key.clone());
        assert_eq!(Level::of(&status), Level::Degraded);
    }

    #[test]
    fn every_level_has_a_name_of_its_own_that_is_read_back() {
        for level in Level::ALL {
            assert_eq!(Level::named(level.name()), Some(level));
            assert_eq!(serde_json::to_value(level).expect("a word"), level.name());
        }
        assert_eq!(Level::named("fine"), None);
    }
}
