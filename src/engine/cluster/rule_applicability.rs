//! Turns off the diagnosis rules about servers that a cluster or a node does not run. Their findings are absent, not
//! unknown. A *stacked* node runs both an API server and etcd.

use super::repair_order::turn_of;
use crate::diagnosis::etcd::voter_gone::gone_voters;
use crate::diagnosis::{Component, DiagnosisRule, RuleTag};
use crate::finding::{FindingSubject, StackLayer};
use crate::interface::settings::{Datastore, NodeRoles, queries_etcd};
use crate::observation::{NodeName, ProbeConfigPrerequisite, ProbeKind};
use crate::playbook::Playbook;
use crate::reason::UnknownVerdictReason;
use crate::state::view::ClusterView;

/// Whether the component that a rule is about exists in the cluster, or on the subject's node.
pub(super) fn is_rule_applicable(view: &ClusterView<'_>, rule: &DiagnosisRule, subject: &FindingSubject) -> bool {
    let needs_etcd = rule.layer() == StackLayer::Etcd || rule.has_tag(RuleTag::RequiresStackedEtcd);
    if needs_etcd && view.datastore() != Datastore::Etcd {
        return false;
    }
    subject.node().is_none_or(|node| applies_to_roles(rule, view.settings.topology.roles(node)))
}

/// Whether a node with these roles can have the rule's finding.
pub(super) fn applies_to_roles(rule: &DiagnosisRule, roles: NodeRoles) -> bool {
    if roles == NodeRoles::Stacked || rule.has_tag(RuleTag::AppliesToAllNodeRoles) {
        return true;
    }
    if rule.has_tag(RuleTag::RequiresStackedEtcd) {
        return false;
    }
    if roles == NodeRoles::ApiserverOnly {
        return rule.layer() != StackLayer::Etcd;
    }
    // An etcd machine need not be a Kubernetes node.
    rule.layer() <= StackLayer::Etcd && !matches!(rule.component, Component::Kubelet | Component::ContainerRuntime)
}

/// Returns what a playbook can be run on: the nodes that can have its finding or, for a removal, the voters that are
/// gone. The one that should go first comes first.
pub(super) fn playbook_targets(view: &ClusterView<'_>, playbook: &Playbook) -> Vec<NodeName> {
    if playbook.removes_voter() {
        return gone_voters(view).into_iter().map(|voter| voter.name).collect();
    }
    let applies = |node: &&NodeName| applies_to_roles(playbook.trigger.rule, view.settings.topology.roles(node));
    let mut nodes = Vec::from_iter(view.nodes().iter().filter(applies).cloned());
    nodes.sort_by_key(|node| turn_of(view, playbook, node));
    nodes
}

/// Whether a verdict is unknown only for lack of a result from a server that does not exist.
pub(super) fn is_about_nonexistent_server(
    view: &ClusterView<'_>,
    reason: &UnknownVerdictReason,
    subject: &FindingSubject,
) -> bool {
    let probe = match reason {
        UnknownVerdictReason::OnNode(_, cause) => return is_about_nonexistent_server(view, cause, subject),
        UnknownVerdictReason::NotConfigured(probe)
        | UnknownVerdictReason::NoResultYet(probe)
        | UnknownVerdictReason::Stale { probe, .. }
        | UnknownVerdictReason::TargetFailed { probe, .. } => *probe,
        _ => return false,
    };
    if probe.spec().config_prerequisite == ProbeConfigPrerequisite::NodeAccess && !view.uses_ssh() {
        return false;
    }
    if probe == ProbeKind::NodeContainers && !view.settings.topology.has_control_plane_pods() {
        return true;
    }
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
            ("certificate-expiring", true, true),
            ("machine-frozen", false, false),
        ] {
            let actual = (applies(name, NodeRoles::ApiserverOnly), applies(name, NodeRoles::EtcdOnly));
            assert_eq!(actual, (on_apiserver_node, on_etcd_machine), "{name}");
        }
        let mut node_rules = ALL_RULES.iter().filter(|rule| rule.scope() == RuleScope::Node);
        assert!(node_rules.all(|rule| applies_to_roles(rule, NodeRoles::Stacked)));
    }
}
