//! The questions that the verdict, the advice and the views ask about a status.

use std::collections::BTreeSet;

use super::{ClusterStatus, Finding};
use crate::action::Action;
use crate::diagnosis::root_cause_context::Situation;
use crate::diagnosis::{self, Component, ObservedNodeCondition};
use crate::finding::{FindingKey, NodeImpact, Severity, StackLayer};
use crate::incident::Incident;
use crate::interface::settings::OperatingMode;
use crate::observation::NodeName;
use crate::time::UnixMs;

impl ClusterStatus {
    /// Returns this cluster's mode when the process runs in `mode`.
    pub fn effective_mode(&self, mode: OperatingMode) -> OperatingMode {
        if self.unreadable_credentials.is_some() { OperatingMode::Observe } else { mode }
    }

    pub fn has_outage_or_degradation(&self) -> bool {
        self.findings.iter().any(|finding| finding.severity.is_outage_or_degraded())
    }

    /// Returns the current outages and degradations that no other one explains. Each needs its own repair.
    pub fn independent_failures(&self) -> impl Iterator<Item = &Finding> {
        let is_outage_or_degraded =
            |finding: &&Finding| finding.severity.is_outage_or_degraded() && !finding.is_between_episodes();
        let failures: BTreeSet<&FindingKey> =
            self.findings.iter().filter(is_outage_or_degraded).map(|finding| &finding.key).collect();
        let is_explained = move |finding: &&Finding| finding.explained_by.iter().any(|cause| failures.contains(cause));
        self.findings.iter().filter(is_outage_or_degraded).filter(move |finding| !is_explained(finding))
    }

    /// Returns the open findings, except flapping ones that are currently absent.
    pub fn currently_occurring_findings(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| !finding.is_between_episodes())
    }

    /// Returns the other open findings.
    pub fn findings_between_episodes(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| finding.is_between_episodes())
    }

    /// Returns since when the present findings show an outage, if they do. Losing the API server on every node also
    /// counts as an outage. While defib's own network is down, its failed probes say nothing about the cluster.
    pub fn outage_observed_since(&self) -> Option<UnixMs> {
        if self.is_own_network_down {
            return None;
        }
        let outages = self.currently_occurring_findings().filter(|finding| finding.severity == Severity::Outage);
        outages.map(Finding::present_since).chain(self.all_apiservers_lost_since()).min()
    }

    /// The nodes that run an API server.
    pub fn apiserver_nodes(&self) -> impl Iterator<Item = &NodeName> {
        self.node_metrics.keys().filter(|node| self.topology.runs_apiserver(node))
    }

    /// Returns when the last node lost its API server, or `None` if some node still has one.
    fn all_apiservers_lost_since(&self) -> Option<UnixMs> {
        let mut latest: Option<UnixMs> = None;
        for node in self.apiserver_nodes() {
            let lost_since = self
                .currently_occurring_findings()
                .filter(|finding| finding.severity == Severity::Degraded(NodeImpact::LosesApiServer))
                .filter(|finding| finding.key.subject.node() == Some(node))
                .map(Finding::present_since)
                .min()?;
            latest = latest.max(Some(lost_since));
        }
        latest
    }

    /// Whether the configuration has a credential for probing this layer.
    pub fn is_layer_monitored(&self, layer: StackLayer) -> bool {
        if layer == StackLayer::Etcd && !self.topology.has_etcd() {
            return false;
        }
        self.unevaluated_findings
            .iter()
            .all(|unknown| unknown.reason.unconfigured_probe() != Some(layer.layer_health_probe()))
    }

    /// Returns the most severe incident. Prefers one with an outage, then one with a currently observed finding, then
    /// the one whose findings reach the highest layer, then the oldest.
    pub fn worst_incident(&self) -> Option<&Incident> {
        if let [only] = self.open_incidents.as_slice() {
            return Some(only);
        }
        let severity = |incident: &Incident| {
            let findings =
                || self.currently_occurring_findings().filter(|finding| incident.open_findings.contains(&finding.key));
            let has_outage = findings().any(|finding| finding.severity == Severity::Outage);
            let is_observed = findings().any(|finding| !finding.is_stale());
            (has_outage, is_observed)
        };
        let highest_layer = |incident: &Incident| {
            let layer = |key: &FindingKey| diagnosis::find_rule(key.rule_name).map(|rule| rule.layer());
            incident.open_findings.iter().filter_map(layer).max()
        };
        self.open_incidents.iter().rev().max_by_key(|incident| (severity(incident), highest_layer(incident)))
    }

    /// Returns the current root cause of the worst incident.
    pub fn root_cause(&self) -> Option<&FindingKey> {
        Some(&self.worst_incident()?.root_cause)
    }

    /// Returns the situation of a finding on a node, or of one about the cluster.
    pub fn situation(&self, rule_name: &str, node: Option<&str>) -> Option<Situation> {
        let is_match = |key: &FindingKey| key.rule_name == rule_name && key.subject.node().map(String::as_str) == node;
        self.finding_facts_and_steps.iter().find(|context| is_match(&context.key))?.situation
    }

    /// Returns the actions that have not helped during the open incidents, on this node or on any.
    pub fn failed_actions<'a>(&'a self, node: Option<&'a str>) -> impl Iterator<Item = &'a Action> {
        let repairs = self.open_incidents.iter().flat_map(|incident| &incident.explanation.repairs);
        let failed =
            repairs.filter(move |repair| repair.has_failed() && node.is_none_or(|node| repair.action.node == node));
        failed.map(|repair| &repair.action.action)
    }

    /// Whether the playbook has not helped on this node during the open incidents.
    pub fn has_repair_failed(&self, playbook: &str, node: &str) -> bool {
        let mut repairs = self.open_incidents.iter().flat_map(|incident| &incident.explanation.repairs);
        repairs.any(|repair| repair.has_failed() && repair.playbook == playbook && repair.action.node == node)
    }

    /// Whether the finding is an expected effect of a playbook or of a guided repair.
    pub fn is_effect_of_repair(&self, key: &FindingKey) -> bool {
        let mut incidents = self.open_incidents.iter().filter(|incident| incident.open_findings.contains(key));
        incidents.any(|incident| {
            incident.is_effect_of_guided_repair || incident.explanation.repair_that_caused(key).is_some()
        })
    }

    pub fn has_condition(&self, node: &str, condition: ObservedNodeCondition) -> bool {
        self.node_metrics.get(node).is_some_and(|metrics| metrics.observed_node_conditions.contains(&condition))
    }

    /// Returns the nodes whose API server has failed.
    pub fn failed_apiserver_nodes(&self) -> BTreeSet<&NodeName> {
        let failed = self
            .currently_occurring_findings()
            .filter(|finding| finding.severity == Severity::Degraded(NodeImpact::LosesApiServer));
        failed
            .filter_map(|finding| finding.key.subject.node())
            .filter(|node| self.topology.runs_apiserver(node))
            .collect()
    }

    /// Whether the node's API server must keep running: it is the only ready one of several, or it works while
    /// another one has failed. The headline warns of these nodes, and no step restarts them.
    pub fn is_apiserver_needed(&self, node: &NodeName) -> bool {
        let failed = self.failed_apiserver_nodes();
        let is_only_ready =
            self.api_route.ready_apiserver_nodes == std::slice::from_ref(node) && self.apiserver_nodes().count() > 1;
        is_only_ready || self.topology.runs_apiserver(node) && !failed.is_empty() && !failed.contains(node)
    }

    /// Whether etcd would lose quorum without this node.
    pub fn is_needed_for_quorum(&self, node: &NodeName) -> bool {
        self.has_condition(node, ObservedNodeCondition::NeededForQuorum)
    }

    /// Whether a finding of this rule is open on any node.
    pub(crate) fn is_open(&self, rule_name: &str) -> bool {
        self.findings.iter().any(|finding| finding.key.rule_name == rule_name)
    }

    /// Whether etcd loses quorum with the next member that fails.
    pub fn has_no_failure_tolerance(&self) -> bool {
        self.is_open(diagnosis::ETCD_QUORUM_THIN_FINDING)
    }

    /// Whether etcd lists a voter that has been gone for a long time.
    pub fn has_absent_member(&self) -> bool {
        self.is_open(diagnosis::ETCD_VOTER_GONE_FINDING)
    }

    /// Whether defib may not read the Node objects.
    pub fn is_node_readiness_hidden(&self) -> bool {
        let mut unknown = self.unevaluated_findings.iter();
        unknown.any(|unknown| unknown.key.rule_name == diagnosis::NODE_NOT_READY_FINDING && unknown.is_not_configured())
    }

    /// Returns the nodes on which defib cannot tell whether etcd runs, or the API server for any other layer, although
    /// it is configured to.
    pub fn nodes_with_unknown_server(&self, layer: StackLayer) -> Vec<&NodeName> {
        let rule_name = if layer == StackLayer::Etcd {
            diagnosis::ETCD_MEMBER_DOWN_FINDING
        } else {
            diagnosis::APISERVER_DOWN_FINDING
        };
        let unknown = self.unevaluated_findings.iter().filter(|unknown| unknown.key.rule_name == rule_name);
        unknown
            .filter(|unknown| !unknown.is_not_configured())
            .filter_map(|unknown| unknown.key.subject.node())
            .collect()
    }

    /// Whether no node has a working API server.
    pub fn are_all_apiservers_down(&self) -> bool {
        let failed = self.failed_apiserver_nodes();
        !failed.is_empty() && failed.len() >= self.apiserver_nodes().count()
    }

    pub fn oom_killed_apiserver_nodes(&self) -> impl Iterator<Item = &NodeName> {
        let is_kill = |finding: &&Finding| {
            diagnosis::find_rule(finding.key.rule_name).is_some_and(|rule| rule.component == Component::ApiserverMemory)
        };
        self.findings.iter().filter(is_kill).filter_map(|finding| finding.key.subject.node())
    }

    /// Whether the finding is of this rule, or is explained by one that is, on any node.
    pub fn is_explained_by(&self, key: &FindingKey, rule_name: &str) -> bool {
        let mut reached = BTreeSet::from([key]);
        let mut pending = vec![key];
        while let Some(key) = pending.pop() {
            let causes = self.findings.iter().filter(|open| open.key == *key).flat_map(|open| &open.explained_by);
            pending.extend(causes.filter(|cause| reached.insert(cause)));
        }
        reached.iter().any(|key| key.rule_name == rule_name)
    }
}
