//! The health level of a cluster or of a part of it. Used by every view, metric and exit code.
//!
//! The sentence that says what is wrong is built in `headline`.
//!
//! A *finding* is a problem that a diagnosis rule detected. Its *subject* is a node or the whole cluster.

use std::fmt;

use defib_engine::diagnosis;
use defib_engine::finding::{NodeImpact, Severity};
use defib_engine::interface::status::ClusterStatus;
use defib_engine::interface::verdict::Level;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The state of a cluster or a part of it. With several findings, the most severe level is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[serde(rename = "Level")]
pub enum HealthLevel {
    /// No problem was found, and every probe got a response.
    #[serde(rename = "well")]
    Healthy,
    /// An outage cannot be ruled out.
    Unknown,
    /// No component has failed, but a failure may be imminent.
    Risk,
    /// A node has failed, but the cluster is still available.
    Degraded,
    /// Reads fail, writes fail, or workloads are not being scheduled or reconciled.
    Outage,
}

impl HealthLevel {
    /// All levels, in ascending order.
    pub const ALL: [HealthLevel; 5] =
        [HealthLevel::Healthy, HealthLevel::Unknown, HealthLevel::Risk, HealthLevel::Degraded, HealthLevel::Outage];

    /// Returns the name used in the journal, in JSON, in metric labels and in the style sheet. `well` means healthy.
    pub fn name(self) -> &'static str {
        match self {
            HealthLevel::Healthy => "well",
            HealthLevel::Unknown => "unknown",
            HealthLevel::Risk => "risk",
            HealthLevel::Degraded => "degraded",
            HealthLevel::Outage => "outage",
        }
    }

    /// Returns the display name.
    pub fn display_name(self) -> &'static str {
        match self {
            HealthLevel::Healthy => "Healthy",
            HealthLevel::Unknown => "Unknown",
            HealthLevel::Risk => "At risk",
            HealthLevel::Degraded => "Degraded",
            HealthLevel::Outage => "Outage",
        }
    }

    /// Returns a sort key; higher is more urgent. An outage that cannot be excluded ranks above a degraded cluster.
    pub fn urgency_rank(self) -> u8 {
        match self {
            HealthLevel::Healthy => 0,
            HealthLevel::Risk => 1,
            HealthLevel::Degraded => 2,
            HealthLevel::Unknown => 3,
            HealthLevel::Outage => 4,
        }
    }

    /// Returns the level with this name.
    pub fn from_name(name: &str) -> Option<HealthLevel> {
        HealthLevel::ALL.into_iter().find(|level| level.name() == name)
    }

    /// Returns the level's symbol. Color alone must not convey a level.
    pub fn symbol(self) -> &'static str {
        match self {
            HealthLevel::Healthy => "✓",
            HealthLevel::Unknown => "?",
            HealthLevel::Risk => "!",
            HealthLevel::Degraded => "▼",
            HealthLevel::Outage => "✗",
        }
    }

    /// Returns the level of an open finding, or `None` for advice and for unknown rules.
    pub fn implied_by_rule(rule: &str) -> Option<HealthLevel> {
        match diagnosis::find_rule(rule)?.severity {
            Severity::Outage => Some(HealthLevel::Outage),
            Severity::Degraded(_) => Some(HealthLevel::Degraded),
            Severity::Risk => Some(HealthLevel::Risk),
            Severity::Advice => None,
        }
    }

    /// Returns the level of the engine's verdict.
    pub fn from_status(status: &ClusterStatus) -> HealthLevel {
        match status.verdict.level {
            Level::Healthy => HealthLevel::Healthy,
            Level::Unknown => HealthLevel::Unknown,
            Level::Risk => HealthLevel::Risk,
            Level::Degraded => HealthLevel::Degraded,
            Level::Outage => HealthLevel::Outage,
        }
    }
}

/// Whether an API server is in an unknown state, and so may be down.
pub(super) fn has_apiserver_in_unknown_state(status: &ClusterStatus) -> bool {
    let failed = status.failed_apiserver_nodes();
    let unknown = status
        .unevaluated_findings
        .iter()
        .filter(|finding| finding.severity == Severity::Degraded(NodeImpact::LosesApiServer));
    unknown
        .filter_map(|finding| finding.key.subject.node())
        .any(|node| status.topology.runs_apiserver(node) && !failed.contains(node))
}

impl fmt::Display for HealthLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use defib_engine::finding::{FindingKey, FindingSubject, StackLayer};
    use defib_engine::interface::status::{Finding, NodeMetrics, UnevaluatedFinding};
    use defib_engine::observation::ProbeKind;
    use defib_engine::reason::UnknownVerdictReason;

    use super::*;

    /// Three nodes with these findings; an empty node name stands for the cluster.
    fn status_with(open: &[(&'static str, &str)], unknown_rules: &[&'static str]) -> ClusterStatus {
        let key = |rule, node: &str| FindingKey {
            rule_name: rule,
            subject: if node.is_empty() { FindingSubject::Cluster } else { FindingSubject::Node(node.to_owned()) },
        };
        let severity_of = |rule| diagnosis::find_rule(rule).expect("the rule should exist").severity;
        let finding = |&(rule, node): &(&'static str, &str)| Finding {
            key: key(rule, node),
            layer: StackLayer::Etcd,
            severity: severity_of(rule),
            started_at: Default::default(),
            standing: defib_engine::finding::Standing::Present(Default::default()),
            evidence_text: String::new(),
            explained_by: Vec::new(),
        };
        let unknown = |&rule: &&'static str| UnevaluatedFinding {
            key: key(rule, ""),
            layer: StackLayer::Etcd,
            severity: severity_of(rule),
            reason: UnknownVerdictReason::NoResultYet(ProbeKind::EtcdStatus),
        };
        let nodes = ["cp1", "cp2", "cp3"].map(|node| (node.to_owned(), NodeMetrics::default()));
        ClusterStatus {
            findings: open.iter().map(finding).collect(),
            unevaluated_findings: unknown_rules.iter().map(unknown).collect(),
            node_metrics: BTreeMap::from(nodes),
            ..ClusterStatus::default()
        }
    }

    fn level_of(status: &ClusterStatus) -> HealthLevel {
        HealthLevel::from_status(&crate::testing::judged(status))
    }

    #[test]
    fn availability_decides_and_one_lost_replica_is_not_an_outage() {
        let down = |node| ("apiserver-down", node);
        for (open, unknown, level) in [
            (vec![], vec![], HealthLevel::Healthy),
            (vec![("etcd-even-voters", "")], vec![], HealthLevel::Healthy),
            (vec![("etcd-near-quota", "cp1")], vec![], HealthLevel::Risk),
            (vec![down("cp1")], vec![], HealthLevel::Degraded),
            (vec![down("cp1"), ("machine-unreachable", "cp2")], vec!["apiserver-down"], HealthLevel::Degraded),
            (vec![down("cp1")], vec!["etcd-quorum-lost"], HealthLevel::Unknown),
            (vec![down("cp1"), ("machine-unreachable", "cp2"), ("apiserver-hung", "cp3")], vec![], HealthLevel::Outage),
            (vec![down("cp1"), ("kubelet-down", "cp2"), ("kubelet-down", "cp3")], vec![], HealthLevel::Degraded),
            (vec![("scheduler-down", "")], vec![], HealthLevel::Outage),
            (vec![("vip-lost", "")], vec!["etcd-quorum-lost"], HealthLevel::Outage),
            (vec![("etcd-no-space", "")], vec![], HealthLevel::Outage),
        ] {
            assert_eq!(level_of(&status_with(&open, &unknown)), level, "{open:?} {unknown:?}");
        }
    }

    #[test]
    fn flapping_outage_counts_only_while_present() {
        let mut status = status_with(&[("etcd-quorum-lost", ""), ("apiserver-down", "cp1")], &[]);
        assert_eq!(level_of(&status), HealthLevel::Outage);
        let own_network_down = ClusterStatus { is_own_network_down: true, ..status.clone() };
        assert_eq!(level_of(&own_network_down), HealthLevel::Unknown, "defib's own network is down");
        status.findings[0].standing = defib_engine::finding::Standing::Intermittent;
        assert_eq!(level_of(&status), HealthLevel::Degraded);
    }

    #[test]
    fn level_names_round_trip() {
        for level in HealthLevel::ALL {
            assert_eq!(HealthLevel::from_name(level.name()), Some(level));
            assert_eq!(serde_json::to_value(level).expect("the level should serialize"), level.name());
        }
        assert_eq!(HealthLevel::from_name("fine"), None);
    }
}
