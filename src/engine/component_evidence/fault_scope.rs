//! Derives from the findings which nodes are failing, since when, and which logs may show why.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::diagnosis::component_programs::{dependencies, own_programs};
use crate::diagnosis::{self, Component, FailureMode, ObservedNodeCondition, RuleTag};
use crate::finding::{FindingKey, Severity, StackLayer};
use crate::interface::settings::VipProvider;
use crate::interface::status::{ClusterStatus, Finding};
use crate::observation::NodeName;
use crate::observation::NodeProgram::{self, Etcd, K3s};
use crate::time::UnixMs;

/// A fault that defib finds this soon after its own start may be much older.
const STARTUP_PERIOD: Duration = Duration::from_secs(10);
/// Most risks are reported only after several occurrences.
const RISK_DETECTION_DELAY: Duration = Duration::from_secs(180);

#[derive(Debug)]
pub(super) struct FaultScope {
    pub(super) failing_nodes: BTreeSet<NodeName>,
    pub(super) healthy_nodes: BTreeSet<NodeName>,
    pub(super) nodes_without_apiserver: BTreeSet<NodeName>,
    pub(super) relevant_logs: BTreeMap<(NodeName, NodeProgram), LogRelevance>,
    /// When defib first observed the fault.
    pub(super) began_at: UnixMs,
    /// The fault was present when defib started, so it may have begun long before `began_at`.
    pub(super) predates_monitoring: bool,
    /// When the root cause's component last worked, unless defib has never seen it work.
    pub(super) last_success_at: Option<UnixMs>,
    pub(super) root: FindingKey,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LogRelevance {
    /// The log of an etcd peer, or of another program that fails on the node.
    Affected,
    /// The log of a program that the failing one needs.
    Dependency,
    RootCause,
}

impl FaultScope {
    /// Returns `None` if there is no fault on the nodes.
    pub(super) fn from_status(status: &ClusterStatus, monitored_since: UnixMs) -> Option<FaultScope> {
        let (root, began_at) = find_root_and_start(status)?;
        let rule = diagnosis::find_rule(root.rule_name)?;
        let component = rule.component;
        if component.spec().layer <= StackLayer::Host {
            return None;
        }
        let is_running = rule.has_tag(RuleTag::ProgramResponds);
        let failures = || status.findings.iter().filter(|finding| finding.severity.is_outage_or_degraded());
        let affects = |key: &FindingKey, node: &NodeName| key.subject.node().is_none_or(|subject| subject == node);
        let predates_monitoring = began_at <= monitored_since.later_by(STARTUP_PERIOD);
        let has_failed = |it: &&Finding| it.severity.is_outage_or_degraded() || component == Component::VipManager;
        let instances = status.findings.iter().filter(has_failed).filter(|it| it.key.rule_name == root.rule_name);
        let last_success_at = instances.map(Finding::present_since).min();
        let mut scope = FaultScope {
            last_success_at: last_success_at.filter(|at| *at > monitored_since.later_by(STARTUP_PERIOD)),
            root: root.clone(),
            failing_nodes: BTreeSet::new(),
            healthy_nodes: BTreeSet::new(),
            nodes_without_apiserver: BTreeSet::new(),
            relevant_logs: BTreeMap::new(),
            began_at,
            predates_monitoring,
        };
        for (node, metrics) in &status.node_metrics {
            if metrics.observed_node_conditions.contains(&ObservedNodeCondition::ApiserverPortDown) {
                scope.nodes_without_apiserver.insert(node.clone());
            }
            let mut keys = status.findings.iter().map(|finding| &finding.key).chain([root]);
            if keys.any(|key| key.rule_name == root.rule_name && affects(key, node)) {
                scope.failing_nodes.insert(node.clone());
                scope.add_logs(node, own_programs(component), LogRelevance::RootCause);
                scope.add_logs(node, dependencies(component).filter(|_| !is_running), LogRelevance::Dependency);
                for finding in failures().filter(|finding| affects(&finding.key, node)) {
                    scope.add_logs(node, programs_of(finding), LogRelevance::Affected);
                }
                continue;
            }
            if failures().all(|finding| finding.key.subject.node() != Some(node)) {
                scope.healthy_nodes.insert(node.clone());
            }
            if matches!(component, Component::EtcdMember | Component::EtcdMembership) {
                scope.add_logs(node, &[Etcd, K3s], LogRelevance::Affected);
            }
        }
        if status.vip_manager.as_ref().is_some_and(|manager| manager.provider == VipProvider::KubeVip)
            && component.spec().layer == StackLayer::Vip
        {
            scope.relevant_logs.retain(|(_, program), _| *program != NodeProgram::Keepalived);
        }
        Some(scope)
    }

    fn add_logs<'a>(
        &mut self,
        node: &NodeName,
        programs: impl IntoIterator<Item = &'a NodeProgram>,
        relevance: LogRelevance,
    ) {
        for program in programs {
            self.relevant_logs.entry((node.clone(), *program)).or_insert(relevance);
        }
    }
}

/// Returns the root cause of the worst incident, or else the first risk that is a malfunction of a program. If
/// the root cause's node has recovered, returns the failure that remains, because only its logs can explain it.
fn find_root_and_start(status: &ClusterStatus) -> Option<(&FindingKey, UnixMs)> {
    let Some(incident) = status.worst_incident() else {
        let is_malfunction = |finding: &&Finding| {
            finding.severity == Severity::Risk
                && !programs_of(finding).is_empty()
                && diagnosis::find_rule(finding.key.rule_name)
                    .is_some_and(|rule| rule.failure_mode != FailureMode::UnrelatedToOtherFindings)
        };
        let risk = status.findings.iter().find(is_malfunction)?;
        return Some((&risk.key, risk.started_at.earlier_by(RISK_DETECTION_DELAY)));
    };
    let now = status.evaluated_at;
    let opened_at = now.wall.earlier_by(now.monotonic.duration_since(incident.first_opened_at));
    let failures = status
        .findings
        .iter()
        .filter(|finding| finding.severity.is_outage_or_degraded() && incident.open_findings.contains(&finding.key));
    let began_at = failures.map(|finding| finding.started_at).fold(opened_at, UnixMs::min);
    let root = status.root_cause()?;
    let has_node_recovered =
        root.subject.node().is_some() && incident.open_findings.iter().all(|key| key.subject != root.subject);
    let remaining_failure = || {
        let mut keys = status.independent_failures().map(|finding| &finding.key);
        keys.find(|key| incident.open_findings.contains(key))
    };
    Some((if has_node_recovered { remaining_failure().unwrap_or(root) } else { root }, began_at))
}

fn programs_of(finding: &Finding) -> &'static [NodeProgram] {
    diagnosis::find_rule(finding.key.rule_name).map_or(&[], |rule| own_programs(rule.component))
}
