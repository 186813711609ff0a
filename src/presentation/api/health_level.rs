//! The health level of a cluster or of a part of it. Used by every view, metric and exit code.
//!
//! The sentence that says what is wrong is built in `headline`.
//!
//! A *finding* is a problem that a diagnosis rule detected. Its *subject* is a node or the whole cluster.

use std::fmt;

use defib_engine::diagnosis;
use defib_engine::finding::{NodeImpact, Severity, StackLayer};
use defib_engine::interface::status::ClusterStatus;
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

    /// Returns the level of a whole cluster. Availability decides: the loss of all API servers is an outage, and the
    /// loss of some is degraded. An outage that cannot be ruled out takes precedence over degraded. A flapping finding
    /// counts fully only while it is present. Unconfigured probes do not make the level unknown, provided that etcd or
    /// the API servers are monitored.
    pub fn from_status(status: &ClusterStatus) -> HealthLevel {
        let is_unknown = status
            .unevaluated_findings
            .iter()
            .any(|unknown| unknown.severity == Severity::Outage && !unknown.is_not_configured())
            || !status.is_layer_monitored(StackLayer::Etcd) && !status.is_layer_monitored(StackLayer::Apiserver);
        if status.is_own_network_down {
            // defib's own network is broken, so its failed probes show nothing about the cluster.
            HealthLevel::Unknown
        } else if status.outage_observed_since().is_some() {
            HealthLevel::Outage
        } else if is_unknown {
            HealthLevel::Unknown
        } else if status.has_outage_or_degradation() {
            HealthLevel::Degraded
        } else if status.findings.iter().any(|finding| finding.severity == Severity::Risk) {
            HealthLevel::Risk
        } else {
            HealthLevel::Healthy
        }
    }
}

/// Returns whether no node has a working API server.
pub(super) fn all_apiservers_down(status: &ClusterStatus) -> bool {
    surviving_apiserver_count(status) == Some(0)
}

/// Returns the number of working API servers, or `None` if none has failed.
fn surviving_apiserver_count(status: &ClusterStatus) -> Option<usize> {
    let nodes = status.failed_apiserver_nodes();
    if nodes.is_empty() {
        return None;
    }
    Some(status.apiserver_nodes().count().saturating_sub(nodes.len()))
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

    use defib_engine::finding::{FindingKey, FindingSubject};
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
            last_observed_at_if_stale: None,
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
            assert_eq!(HealthLevel::from_status(&status_with(&open, &unknown)), level, "{open:?} {unknown:?}");
        }
    }

    #[test]
    fn flapping_outage_counts_only_while_present() {
        let mut status = status_with(&[("etcd-quorum-lost", ""), ("apiserver-down", "cp1")], &[]);
        assert_eq!(HealthLevel::from_status(&status), HealthLevel::Outage);
        let own_network_down = ClusterStatus { is_own_network_down: true, ..status.clone() };
        assert_eq!(HealthLevel::from_status(&own_network_down), HealthLevel::Unknown, "defib's own network is down");
        status.currently_clear_flapping_findings.insert(status.findings[0].key.clone());
        assert_eq!(HealthLevel::from_status(&status), HealthLevel::Degraded);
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
