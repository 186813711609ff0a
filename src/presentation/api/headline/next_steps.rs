//! Puts the steps of the advice catalog for a cluster's problems in order.

use std::time::Duration;

use defib_advice::{GeneralStep, Step, StepContext, StepKind, TemplateVars, render_steps};
use defib_engine::diagnosis::root_cause_context::Situation;
use defib_engine::diagnosis::{self, Component, FailureMode, ObservedNodeCondition, OutageImpact};
use defib_engine::finding::{FindingKey, Severity, StackLayer};
use defib_engine::interface::status::{ClusterStatus, Finding};
use defib_engine::interface::verdict::Level;
use defib_engine::observation::NodeName;

use super::log_quote_step::{quotes_with_steps, top_log_quote_names_cause};
use super::suggested_repair::{SuggestedRepair, suggest_repair};
use crate::api::{ClusterWithOperatingMode, DisplayText};

/// The Talos VIP is the slowest to fail over.
const MAX_FAILOVER_TIME: Duration = Duration::from_secs(75);
/// A running node releases the VIP without waiting for a lease to expire.
const MAX_VIP_RELEASE_TIME: Duration = Duration::from_secs(45);

/// More steps would not fit on the screen. The findings list the rest.
const MAX_STEPS_FOR_SEVERAL_PROBLEMS: usize = 4;

#[derive(Clone, Copy)]
struct Advisor<'a> {
    context: ClusterWithOperatingMode<'a>,
    status: &'a ClusterStatus,
}

/// Returns the steps, and the repair that one of them suggests.
pub(super) fn build_next_steps(
    context: ClusterWithOperatingMode<'_>,
    status: &ClusterStatus,
) -> (Vec<DisplayText>, Option<SuggestedRepair>) {
    let verdict = &status.verdict;
    let advisor = Advisor { context, status };
    let (mut manual, mut further) = advisor.manual_steps();
    let running = status.active_run.as_ref().filter(|run| run.modifies_node);
    // The operator should confirm that the cluster is failing before changing anything.
    let confirmation = match verdict.level {
        Level::Unknown => Some(GeneralStep::CheckApi),
        _ => verdict.evidence_against_outage.map(|_| GeneralStep::CheckNetworkPath),
    };
    let mut first = Vec::from_iter(confirmation.and_then(|step| advisor.general_step(step, None)));
    let mut repair = None;
    if let Some(run) = running.filter(|_| verdict.level != Level::Healthy) {
        let step = if run.starts_at.is_some() { GeneralStep::WaitOrCancelRepair } else { GeneralStep::WaitForRepair };
        first.extend(advisor.general_step(step, Some(&run.node)));
    } else {
        // Do not suggest `defib recover` twice: the first manual step may already have that command.
        let is_suggested = manual.iter().chain(&further).next().is_some_and(|step| step.playbook.is_some());
        repair = suggest_repair(context, status, first.len()).filter(|repair| repair.needs_approval || !is_suggested);
    }
    let started = running.map(|run| &run.playbook).or(repair.as_ref().map(|repair| &repair.playbook));
    for steps in [&mut manual, &mut further] {
        steps.retain(|step| step.playbook.is_none() || step.playbook.as_ref() != started);
    }
    if !verdict.independent_causes.is_empty() && verdict.level == Level::Outage {
        further
            .truncate(MAX_STEPS_FOR_SEVERAL_PROBLEMS.saturating_sub(first.len() + manual.len() + repair.iter().len()));
    }
    let mut texts = Advisor::render(&[first, manual, further].concat());
    if let Some(repair) = &repair {
        texts.insert(repair.step_index.min(texts.len()), repair.step_text());
    }
    (texts, repair)
}

/// Removes and returns the first step that does something, with its setup.
fn take_first_action(steps: &mut Vec<Step>) -> Vec<Step> {
    let setup_count = steps.iter().take_while(|step| step.kind == StepKind::Setup).count();
    steps.drain(..steps.len().min(setup_count + 1)).collect()
}

impl Advisor<'_> {
    /// Returns the first step for each cause, and the remaining steps for the root cause. Omits the steps for a node
    /// that a playbook is repairing.
    fn manual_steps(self) -> (Vec<Step>, Vec<Step>) {
        let status = self.status;
        let root_cause = status.verdict.leading.as_ref();
        let others = &status.verdict.independent_causes;
        let node_under_repair = status.active_run.as_ref().filter(|run| run.modifies_node).map(|run| &run.node);
        let target = root_cause.map(|root| self.step_target(root));
        let root_node = target.as_ref().and_then(|root| root.subject.node());
        let has_several_nodes = others.iter().flatten().any(|key| key.subject.node() != root_node);
        let steps_for = |key: &FindingKey| {
            let is_under_repair = node_under_repair.is_some() && key.subject.node() == node_under_repair;
            let steps = if is_under_repair { Vec::new() } else { self.finding_steps(key) };
            if has_several_nodes { steps.into_iter().map(Step::with_node_label).collect() } else { steps }
        };
        let mut root_steps = target.as_ref().map(steps_for).unwrap_or_default();
        let can_quote_explain_root = root_cause.is_some_and(|root| has_unspecified_cause(status, root));
        if can_quote_explain_root && top_log_quote_names_cause(status) {
            root_steps.retain(|step| !step.is_for_unknown_cause);
        }
        let is_root_open = status.findings.iter().any(|finding| Some(&finding.key) == root_cause);
        let mut steps = Vec::new();
        if node_under_repair.is_none() && root_cause.is_some_and(|root| may_have_shared_cause(status, root)) {
            steps.extend(self.general_step(GeneralStep::LookForSharedCause, None));
        }
        let quote_steps = self.quote_steps(can_quote_explain_root, is_root_open);
        if node_under_repair.is_some() {
            let condition = "Continue only if the repair fails.";
            steps.extend(quote_steps.into_iter().take(1).map(|step| step.with_introduction(condition.to_owned())));
        } else {
            if can_quote_explain_root && status.verdict.follows_config_change && status.root_cause().is_some() {
                self.add_revert_step(&quote_steps, &mut root_steps);
            }
            steps.extend(quote_steps);
        }
        // If the root cause has cleared, the steps for its remaining effects come first. A memory shortage stays first,
        // because an OOM kill frees memory only until the process restarts.
        let component = root_cause.and_then(super::component_of);
        if is_root_open || component == Some(Component::Memory) {
            steps.extend(take_first_action(&mut root_steps));
        }
        // A frozen node needs its own repair, even after its cause is fixed. Its first step only lowers the load.
        let frozen_node = status.independent_failures().map(|finding| &finding.key).find(|key| is_frozen_node(key));
        if let Some(key) = frozen_node.filter(|key| root_cause.is_some_and(|root| root.rule_name != key.rule_name)) {
            steps.extend(steps_for(key).into_iter().take(2));
        }
        steps.extend(
            others.iter().filter_map(|keys| keys.first()).flat_map(|key| take_first_action(&mut steps_for(key))),
        );
        if root_node.is_some() && node_under_repair.is_none() {
            let is_only_fault = frozen_node.is_none() && others.is_empty();
            let failover_step = component.and_then(|component| overdue_failover_step(status, component, is_only_fault));
            steps.extend(failover_step.and_then(|step| self.general_step(step, root_node)));
        }
        (steps, root_steps)
    }

    /// Of the nodes that have the root cause, prefers one that has failed, because the others must keep running.
    fn step_target(self, root: &FindingKey) -> FindingKey {
        let can_restart =
            |key: &&FindingKey| key.subject.node().is_none_or(|node| !self.status.is_apiserver_needed(node));
        let same_fault = super::cause::root_cause_keys(&self.status.findings, self.status.worst_incident(), root);
        [root].into_iter().chain(same_fault).find(can_restart).unwrap_or(root).clone()
    }

    fn quote_steps(self, can_explain_root: bool, is_root_open: bool) -> Vec<Step> {
        let custom = &self.context.cluster.custom_advice;
        let quotes = quotes_with_steps(self.status, custom, can_explain_root, is_root_open).into_iter();
        quotes
            .filter_map(|quote| {
                self.with_context(Some(&quote.node), "", |context| context.step_for_quote(quote, custom))
            })
            .collect()
    }

    /// Makes the advice to revert a change the second step, unless one of the first two steps already gives it.
    fn add_revert_step(self, quote_steps: &[Step], root_steps: &mut Vec<Step>) {
        if quote_steps.iter().chain(root_steps.iter()).take(2).all(|step| step.kind != StepKind::Revert) {
            let index = if quote_steps.is_empty() { root_steps.len().min(1) } else { 0 };
            root_steps.splice(index..index, self.general_step(GeneralStep::RevertRecentChange, None));
        }
    }

    fn general_step(self, step: GeneralStep, node: Option<&NodeName>) -> Option<Step> {
        self.with_context(node, "", |context| context.general_step(step))
    }

    fn finding_steps(self, key: &FindingKey) -> Vec<Step> {
        let Some(rule) = diagnosis::find_rule(key.rule_name) else { return Vec::new() };
        self.with_context(key.subject.node(), rule.name, |context| context.steps_for_finding(rule))
    }

    fn render(steps: &[Step]) -> Vec<DisplayText> {
        render_steps(steps).into_iter().map(DisplayText::from_step).collect()
    }

    /// Calls `select` with the values for a node or for the whole cluster, and for the workers that a finding names.
    fn with_context<T>(self, node: Option<&NodeName>, rule_name: &str, select: impl FnOnce(StepContext<'_>) -> T) -> T {
        use ObservedNodeCondition::{ApiserverPortDown, EtcdPortDown, NodeAccessDown};
        let Advisor { context: ClusterWithOperatingMode { cluster, .. }, status } = self;
        let address = |node: &NodeName| cluster.node_address(node);
        let metrics = node.and_then(|node| status.node_metrics.get(node));
        let down_port_count = |node: &&NodeName| {
            [NodeAccessDown, EtcdPortDown, ApiserverPortDown]
                .into_iter()
                .filter(|port| status.has_condition(node, *port))
                .count()
        };
        let is_responding = |node: &&NodeName| !status.has_condition(node, NodeAccessDown);
        let addresses = Vec::from_iter(cluster.nodes.iter().filter(is_responding).filter_map(address)).join(",");
        let is_healthy_peer = |peer: &&NodeName| {
            let is_fault = |finding: &Finding| {
                finding.key.subject.node() == Some(*peer) && finding.severity.is_outage_or_degraded()
            };
            node.is_some_and(|node| node != *peer)
                && down_port_count(peer) == 0
                && !status.findings.iter().any(is_fault)
        };
        let worker_values =
            status.workers.as_ref().and_then(|workers| diagnosis::worker_placeholder_values(workers, rule_name));
        // The values of a finding about the whole cluster are the same on every node.
        let value_source = if node.is_some() { metrics } else { status.node_metrics.values().next() };
        let configured = cluster.template_vars(node.map(String::as_str), &addresses);
        let vars = TemplateVars {
            vip_port: status.load_balancer_port.or(configured.vip_port),
            extra_placeholder_values: worker_values
                .as_ref()
                .or(value_source.map(|metrics| &metrics.next_step_placeholder_values)),
            responding_node_address: status
                .node_metrics
                .keys()
                .filter(is_responding)
                .min_by_key(down_port_count)
                .and_then(address),
            healthy_peer_address: status.node_metrics.keys().find(is_healthy_peer).and_then(address),
            ready_node_address: status.api_route.ready_apiserver_nodes.first().and_then(address),
            vip_holder_address: status.vip_holder.as_ref().and_then(address),
            vm_id: metrics.and_then(|metrics| metrics.vm_id),
            has_cpu_priority: metrics.is_some_and(|metrics| metrics.has_cpu_priority),
            busiest_guest_id: metrics.and_then(|metrics| metrics.busiest_guest_id),
            defib_location: status.node_metrics.values().find_map(|metrics| metrics.defib_location_on_host.as_ref()),
            observed_node_conditions: value_source.map_or(&[], |metrics| &metrics.observed_node_conditions),
            ..configured
        };
        select(StepContext { environment: cluster.detected_environment(status), status, vars })
    }
}

/// Whether the root cause began on most nodes at once, and nothing shows why.
fn may_have_shared_cause(status: &ClusterStatus, root: &FindingKey) -> bool {
    status.fault_on_node_majority.is_some()
        && status.component_evidence.log_quotes.is_empty()
        && !is_always_root_cause(root)
        && !root.subject.node().is_some_and(|node| status.has_condition(node, ObservedNodeCondition::GoingDown))
}

/// Returns the step for an endpoint that has not moved to a ready API server after a fault in a node's `component`.
/// With several faults, defib cannot tell which running node should release the VIP.
fn overdue_failover_step(status: &ClusterStatus, component: Component, is_only_fault: bool) -> Option<GeneralStep> {
    if matches!(component, Component::Host | Component::Vm | Component::Machine) {
        is_failover_overdue(status, MAX_FAILOVER_TIME).then_some(GeneralStep::CheckFailover)
    } else if is_only_fault && component.spec().layer < StackLayer::Vip {
        is_failover_overdue(status, MAX_VIP_RELEASE_TIME).then_some(GeneralStep::ReleaseVip)
    } else {
        None
    }
}

fn is_failover_overdue(status: &ClusterStatus, limit: Duration) -> bool {
    let is_overdue = |finding: &Finding| {
        let impact = diagnosis::find_rule(finding.key.rule_name).and_then(diagnosis::DiagnosisRule::outage_impact);
        matches!(impact, Some((OutageImpact::VipUnreachable, _)))
            && status.evaluated_at.wall.duration_since(finding.started_at) > limit
    };
    !status.api_route.ready_apiserver_nodes.is_empty() && status.currently_occurring_findings().any(is_overdue)
}

/// Whether the finding says that a node or program fails, but not why. The other findings have more specific steps.
fn has_unspecified_cause(status: &ClusterStatus, key: &FindingKey) -> bool {
    let is_resource = |component| {
        component < Component::Machine
            || matches!(component, Component::EtcdMemory | Component::EtcdWal | Component::ApiserverMemory)
    };
    let situation = status.situation(key.rule_name, key.subject.node().map(String::as_str));
    !is_always_root_cause(key)
        && !super::component_of(key).is_some_and(is_resource)
        && situation != Some(Situation::ManifestMissing)
}

fn is_always_root_cause(key: &FindingKey) -> bool {
    diagnosis::find_rule(key.rule_name).is_some_and(|rule| rule.failure_mode == FailureMode::AlwaysRootCause)
}

fn is_frozen_node(key: &FindingKey) -> bool {
    diagnosis::find_rule(key.rule_name)
        .is_some_and(|rule| (rule.component, rule.failure_mode) == (Component::Machine, FailureMode::Unresponsive))
}

/// Returns the steps for an open finding, or none for a risk that is currently absent.
pub(in crate::api) fn next_steps_unless_risk_has_cleared(
    context: ClusterWithOperatingMode<'_>,
    status: &ClusterStatus,
    finding: &Finding,
) -> Vec<DisplayText> {
    let is_absent = finding.severity == Severity::Risk && finding.is_stale();
    if is_absent { Vec::new() } else { next_steps_for_finding(context, status, &finding.key) }
}

/// Returns the steps for a finding, with the commands.
pub fn next_steps_for_finding(
    context: ClusterWithOperatingMode<'_>,
    status: &ClusterStatus,
    key: &FindingKey,
) -> Vec<DisplayText> {
    let advisor = Advisor { context, status };
    Advisor::render(&advisor.finding_steps(key))
}
