//! Turns off the rules about servers that a cluster or a node does not run. Their findings are absent, not unknown.

use crate::diagnosis::{Component, DiagnosisRule};
use crate::finding::{FindingSubject, StackLayer};
use crate::interface::settings::{Datastore, NodeRoles, queries_etcd};
use crate::reason::UnknownVerdictReason;
use crate::state::view::ClusterView;

/// Covers the certificates of etcd as well as those of the API server.
const ANY_SERVER_FINDING: &str = "certificate-expiring";
/// Needs two servers on one node that are unresponsive at once.
const TWO_SERVERS_FINDING: &str = "machine-frozen";

/// Whether the component that a rule is about exists in the cluster, or on the subject's node.
pub(super) fn is_rule_applicable(view: &ClusterView<'_>, rule: &DiagnosisRule, subject: &FindingSubject) -> bool {
    let needs_etcd = rule.layer() == StackLayer::Etcd || rule.name == TWO_SERVERS_FINDING;
    if needs_etcd && view.datastore() != Datastore::Etcd {
        return false;
    }
    subject.node().is_none_or(|node| applies_to_roles(rule, view.settings.topology.roles(node)))
}

/// Whether a node with these roles can have the rule's finding.
pub(super) fn applies_to_roles(rule: &DiagnosisRule, roles: NodeRoles) -> bool {
    match roles {
        NodeRoles::Stacked => true,
        _ if rule.name == ANY_SERVER_FINDING => true,
        _ if rule.name == TWO_SERVERS_FINDING => false,
        NodeRoles::ApiserverOnly => rule.layer() != StackLayer::Etcd,
        // An etcd machine need not be a Kubernetes node.
        NodeRoles::EtcdOnly => {
            rule.layer() <= StackLayer::Etcd
                && !matches!(rule.component, Component::Kubelet | Component::ContainerRuntime)
        }
    }
}

/// Whether a verdict is unknown only for lack of a result from a server that does not exist.
pub(super) fn concerns_absent_server(
    view: &ClusterView<'_>,
    reason: &UnknownVerdictReason,
    subject: &FindingSubject,
) -> bool {
    let probe = match reason {
        UnknownVerdictReason::OnNode(_, cause) => return concerns_absent_server(view, cause, subject),
        UnknownVerdictReason::NotConfigured(probe)
        | UnknownVerdictReason::NoResultYet(probe)
        | UnknownVerdictReason::Stale { probe, .. }
        | UnknownVerdictReason::TargetFailed { probe, .. } => *probe,
        _ => return false,
    };
    let node = subject.node().map(String::as_str);
    !view.settings.topology.has_probe_target(node, probe) || queries_etcd(probe) && view.datastore() != Datastore::Etcd
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnosis::{ALL_RULES, find_rule};
    use crate::finding::RuleScope;

    #[test]
    fn each_node_rule_about_a_server_applies_only_to_its_role() {
        let applies = |name, roles| applies_to_roles(find_rule(name).unwrap(), roles);
        for (name, on_apiserver_node, on_etcd_machine) in [
            ("etcd-member-down", false, true),
            ("apiserver-down", true, false),
            ("node-not-ready", true, false),
            ("machine-unreachable", true, true),
            ("vm-stopped", true, true),
            (ANY_SERVER_FINDING, true, true),
            (TWO_SERVERS_FINDING, false, false),
        ] {
            let actual = (applies(name, NodeRoles::ApiserverOnly), applies(name, NodeRoles::EtcdOnly));
            assert_eq!(actual, (on_apiserver_node, on_etcd_machine), "{name}");
        }
        let mut node_rules = ALL_RULES.iter().filter(|rule| rule.scope == RuleScope::Node);
        assert!(node_rules.all(|rule| applies_to_roles(rule, NodeRoles::Stacked)));
    }
}
