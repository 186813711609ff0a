//! The cluster-wide health level of each layer (such as machine, etcd or API server), for the journal. The dashboard
//! plots it over time.
//!
//! *Unknown is never healthy*: a layer is healthy only if its own probe succeeds, it has no finding, and none of its
//! outage rules is unknown.

use defib_engine::finding::StackLayer;
use defib_engine::interface::status::{ClusterStatus, Finding};
use defib_journal::RecordBody;

use crate::api::HealthLevel;

/// Returns a finding's level. An intermittent finding that is currently absent is at most a risk.
fn finding_level(finding: &Finding) -> Option<HealthLevel> {
    let level = HealthLevel::implied_by_rule(finding.key.rule_name)?;
    Some(if finding.is_between_episodes() { level.min(HealthLevel::Risk) } else { level })
}

/// The state of a layer over the whole cluster.
pub fn layer_health_level(status: &ClusterStatus, layer: StackLayer) -> HealthLevel {
    if status.is_own_network_down {
        return HealthLevel::Unknown;
    }
    let worst = status.findings.iter().filter(|finding| finding.layer == layer);
    let worst = worst.filter_map(finding_level).max();
    let unknown =
        status.unevaluated_findings.iter().any(|unknown| unknown.layer == layer && unknown.makes_layer_unknown());
    let floor = if unknown { HealthLevel::Unknown } else { HealthLevel::Healthy };
    worst.unwrap_or(HealthLevel::Healthy).max(floor)
}

/// Every layer's level as a record's body: `{"machine": "well", "etcd": "outage", …}`. `well` means healthy.
pub fn layer_levels_record(status: &ClusterStatus) -> RecordBody {
    let name_and_level =
        |layer: StackLayer| (layer.name().to_owned(), layer_health_level(status, layer).name().to_owned());
    let exists = |layer: &StackLayer| *layer != StackLayer::Etcd || status.topology.has_etcd();
    RecordBody::LayerHealthLevels(StackLayer::DISPLAYED_LAYERS.into_iter().filter(exists).map(name_and_level).collect())
}

#[cfg(test)]
mod tests {
    use defib_engine::finding::{FindingKey, FindingSubject, RuleScope, Severity};
    use defib_engine::interface::status::UnevaluatedFinding;
    use defib_engine::observation::ProbeKind;
    use defib_engine::reason::UnknownVerdictReason;

    use super::*;
    use crate::api::{self, ClusterStateContext, StatusCell};
    use crate::testing::{node_finding_key, open_finding, open_incident};

    fn cell(status: &ClusterStatus, layer: StackLayer, subject: &FindingSubject) -> StatusCell {
        api::build_cluster_state(ClusterStateContext::default(), Some(&crate::testing::judged(status)))
            .status_cell(layer, &subject.to_string())
    }

    fn status() -> ClusterStatus {
        let finding = open_finding(node_finding_key("etcd-member-down", "cp1"), "refused");
        let containers = UnknownVerdictReason::NotConfigured(ProbeKind::NodeContainers);
        let unknown = |rule, node, layer, reason| UnevaluatedFinding {
            key: node_finding_key(rule, node),
            layer,
            severity: Severity::Outage,
            reason,
        };
        ClusterStatus {
            findings: vec![finding],
            unevaluated_findings: [
                unknown(
                    "etcd-member-hung",
                    "cp1",
                    StackLayer::Etcd,
                    UnknownVerdictReason::NoResultYet(ProbeKind::EtcdStatus),
                ),
                unknown(
                    "apiserver-down",
                    "cp2",
                    StackLayer::Apiserver,
                    UnknownVerdictReason::NotConfigured(ProbeKind::Apiserver),
                ),
                // On kubeadm, containers are not probed.
                unknown("scheduler-crash-looping", "cp3", StackLayer::Apiserver, containers),
            ]
            .into(),
            ..ClusterStatus::default()
        }
    }

    #[test]
    fn a_member_without_a_leader_is_not_ok() {
        let mut status = status();
        assert_eq!(cell(&status, StackLayer::Etcd, &node_finding_key("", "cp3").subject).label, "ok");
        let mut lost = status.findings[0].clone();
        lost.key = FindingKey { rule_name: "etcd-no-leader", subject: FindingSubject::Cluster };
        status.findings.push(lost.clone());
        assert_eq!(cell(&status, StackLayer::Etcd, &node_finding_key("", "cp3").subject).label, "no leader");
        assert_eq!(cell(&status, StackLayer::Machine, &node_finding_key("", "cp3").subject).label, "ok");
        let status = crate::testing::between_episodes(status, &lost.key);
        assert_eq!(cell(&status, StackLayer::Etcd, &node_finding_key("", "cp3").subject).label, "ok");
    }

    #[test]
    fn root_cause_cell_never_shows_ok() {
        let cells = |root_cause: FindingKey, is_root_open: bool, layer| {
            let mut status = ClusterStatus { unevaluated_findings: [].into(), ..status() };
            // If the root's rule is open on another node, that is the root.
            if root_cause.rule_name == status.findings[0].key.rule_name {
                status.findings[0].key.rule_name = "etcd-member-hung";
            }
            status.findings.extend(is_root_open.then(|| open_finding(root_cause.clone(), "refused")));
            status.open_incidents.push(open_incident(root_cause, &status.findings));
            ["cp2", "cp3"].map(|node| cell(&status, layer, &node_finding_key("", node).subject).to_string())
        };
        assert_eq!(cells(node_finding_key("host-starved", "cp3"), true, StackLayer::Host), ["✓ ok", "! starved"]);
        assert_eq!(
            cells(node_finding_key("host-starved", "cp3"), false, StackLayer::Host),
            ["✓ ok", "! fault cleared"]
        );
        for rule in defib_engine::diagnosis::ALL_RULES.iter().filter(|rule| rule.scope() == RuleScope::Node) {
            for is_root_open in [true, false] {
                let [_, root_cell] = cells(node_finding_key(rule.name, "cp3"), is_root_open, rule.layer());
                assert!(!root_cell.starts_with('✓'), "{}", rule.name);
            }
        }
    }

    #[test]
    fn absent_intermittent_finding_is_risk_and_isolation_is_unknown() {
        let down = node_finding_key("etcd-member-down", "cp1");
        let intermittent = crate::testing::between_episodes(status(), &down);
        let actual = cell(&intermittent, StackLayer::Etcd, &down.subject);
        assert_eq!((actual.level, actual.label.as_str()), (HealthLevel::Risk, "flapping"));
        let isolated = ClusterStatus { is_own_network_down: true, ..status() };
        assert_eq!(
            (cell(&isolated, StackLayer::Etcd, &down.subject).level, layer_health_level(&isolated, StackLayer::Etcd)),
            (HealthLevel::Unknown, HealthLevel::Unknown)
        );
    }

    #[test]
    fn findings_outrank_unknown_and_unknown_is_never_healthy() {
        let status = status();
        let at = |layer, node: &str| cell(&status, layer, &FindingSubject::Node(node.to_owned()));
        assert_eq!(
            (at(StackLayer::Etcd, "cp1").level, at(StackLayer::Etcd, "cp1").label.as_str()),
            (HealthLevel::Degraded, "down")
        );
        assert_eq!(at(StackLayer::Etcd, "cp2").level, HealthLevel::Healthy);
        assert_eq!(at(StackLayer::Apiserver, "cp2").label, "not monitored");
        assert_eq!(at(StackLayer::Apiserver, "cp2").level, HealthLevel::Unknown);
        assert_eq!(at(StackLayer::Apiserver, "cp3").level, HealthLevel::Healthy);
        let RecordBody::LayerHealthLevels(levels) = layer_levels_record(&status) else {
            unreachable!("expected a LayerHealthLevels record")
        };
        assert_eq!(levels["etcd"], "degraded");
        assert_eq!(levels["apiserver"], "unknown");
        assert_eq!(levels["vip"], "well");
    }
}
