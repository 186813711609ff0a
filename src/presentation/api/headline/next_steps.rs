//! Builds the next steps for an operator, with the commands.

use std::time::Duration;

use defib_engine::diagnosis::root_cause_context::is_redundant_if_log_shows_cause;
use defib_engine::diagnosis::{self, Component, FailureMode, ObservedNodeCondition, OutageImpact, TemplateVars};
use defib_engine::finding::{FindingKey, Severity, StackLayer};
use defib_engine::interface::status::{ClusterStatus, Finding};
use defib_engine::platform::Platform;

use super::activity::playbook_awaiting_recover_command;
use super::down_ports::{NodeReachability, commands_in, has_command};
use super::log_quote_step::{step_for_damaged_data, steps_for_quotes, top_log_quote_names_cause};
use crate::api::{ClusterWithOperatingMode, HealthLevel, blockers};

/// The first step if the root cause began on most nodes at once, and no log shows why.
const SHARED_CAUSE_STEP: &str = "Before you restart a node, look for a shared cause, such as a rollout, memory \
    pressure, a webhook, the load balancer, the network or power.";
/// An overloaded API server can still renew some leases, so the other steps follow.
const CHECK_NETWORK_PATH_STEP: &str = "If the API works from other hosts, restart nothing. Look for a firewall or \
    proxy that blocks defib, or for outdated node addresses in defib's configuration.";
const FAILOVER_STEP: &str = "Check why the VIP manager or load balancer has not failed over to a ready API server. If \
                             the endpoint is the address of one node, point the endpoint to a healthy node.";
const RELEASE_VIP_STEP: &str = "If an unhealthy node still holds the VIP, stop its VIP manager to force a failover. \
                                Otherwise, check the load balancer.";
/// The built-in VIP of Talos has no manager that an operator could stop.
const RELEASE_TALOS_VIP_NOTE: &str =
    " To release the built-in Talos VIP, reboot the node, but only if the other nodes are healthy.";
const REVERT_STEP: &str = "If you find no other cause, revert the recent configuration or version change.";
/// The Talos VIP is the slowest to fail over.
const MAX_FAILOVER_TIME: Duration = Duration::from_secs(75);
/// A running node releases the VIP without waiting for a lease to expire.
const MAX_VIP_RELEASE_TIME: Duration = Duration::from_secs(45);
/// The prefix of the first step if a repair only needs an operator's command or approval.
pub const RECOVER_SUGGESTION_PREFIX: &str = "Let defib repair this.";
/// The end of that step.
pub const MANUAL_ALTERNATIVE_SUFFIX: &str = " Or repair it manually.";
const PROPER_NOUNS: [&str; 4] = ["Kubernetes", "Linux", "Proxmox", "Talos"];
/// The command suggested if defib cannot tell whether the API works.
const READYZ_COMMAND: &str = "`kubectl get --raw /readyz`";

/// The rendered steps of one finding.
#[derive(Default)]
struct FindingSteps {
    steps: Vec<String>,
    /// The number of leading steps that only prepare the next one, such as the setup of etcdctl.
    setup_count: usize,
}

impl FindingSteps {
    /// Removes and returns the first step that does something, with its setup.
    fn take_first_action(&mut self) -> Vec<String> {
        self.steps.drain(..self.steps.len().min(self.setup_count + 1)).collect()
    }
}

/// Returns the first step for each cause, then the remaining steps for the root cause. Omits the steps for a node that
/// a playbook is repairing.
pub(super) fn build_next_steps(
    cluster_and_mode: ClusterWithOperatingMode<'_>,
    health_level: HealthLevel,
    status: &ClusterStatus,
    root_cause: Option<&FindingKey>,
    other_problems: &[Vec<&FindingKey>],
    follows_config_change: bool,
) -> Vec<String> {
    let node_under_repair = status.active_run.as_ref().filter(|run| run.modifies_node).map(|run| &run.node);
    let can_quote_explain_root = root_cause.is_some_and(has_unspecified_cause);
    let root_node = root_cause.and_then(|root| root.subject.node());
    let has_several_nodes = other_problems.iter().flatten().any(|key| key.subject.node() != root_node);
    let steps_for = |key: &FindingKey| {
        if node_under_repair.is_some() && key.subject.node() == node_under_repair {
            return FindingSteps::default();
        }
        let mut steps = next_steps_with_templates(cluster_and_mode, status, key);
        if Some(key) == root_cause && can_quote_explain_root && top_log_quote_names_cause(status) {
            steps.retain(|(template, _)| !is_redundant_if_log_shows_cause(template));
        }
        let setup_count = steps.iter().take_while(|(template, _)| diagnosis::is_setup_step(template)).count();
        FindingSteps { steps: label_with_node(steps, key.subject.node().filter(|_| has_several_nodes)), setup_count }
    };
    let mut root = root_cause.map(steps_for).unwrap_or_default();
    // If the root cause has cleared, the steps for its remaining effects come first. A memory shortage stays first,
    // because an OOM kill frees memory only until the process restarts.
    let component = root_cause.and_then(super::component_of);
    let is_root_open = status.findings.iter().any(|finding| Some(&finding.key) == root_cause);
    let root_comes_first = is_root_open || component == Some(Component::Memory);
    // Do not suggest `defib recover` twice: the root cause's first step may already have that command.
    let names_playbook = root_comes_first && root.steps.first().is_some_and(|step| step.contains("--playbook"));

    let mut steps = confirmation_and_repair_steps(cluster_and_mode, health_level, status, names_playbook);
    if status.fault_on_node_majority.is_some()
        && node_under_repair.is_none()
        && status.component_evidence.log_quotes.is_empty()
        && !root_cause.is_some_and(is_always_root_cause)
        && !root_node.is_some_and(|node| was_going_down(status, node))
    {
        steps.push(SHARED_CAUSE_STEP.to_owned());
    }
    let quote_steps = log_quote_steps(cluster_and_mode, status, root_cause, is_root_open);
    if node_under_repair.is_some() {
        steps.extend(quote_steps.first().map(|step| format!("Continue only if the repair fails. {step}")));
    } else {
        if can_quote_explain_root && follows_config_change && status.root_cause().is_some() {
            add_revert_step(&quote_steps, &mut root.steps);
        }
        steps.extend(quote_steps);
    }
    if root_comes_first {
        steps.extend(root.take_first_action());
    }
    // A frozen node needs its own repair, even after its cause is fixed. Its first step only reduces the host's load.
    let frozen_node = status.independent_failures().map(|finding| &finding.key).find(|key| is_frozen_node(key));
    if let Some(key) = frozen_node.filter(|key| root_cause.is_some_and(|root| root.rule_name != key.rule_name)) {
        steps.extend(steps_for(key).steps.into_iter().take(2));
    }
    steps.extend(
        other_problems.iter().filter_map(|keys| keys.first()).flat_map(|key| steps_for(key).take_first_action()),
    );
    if root_node.is_some() && node_under_repair.is_none() {
        let is_only_fault = frozen_node.is_none() && other_problems.is_empty();
        let failover_step = component.and_then(|component| overdue_failover_step(status, component, is_only_fault));
        steps.extend(failover_step.map(|step| with_talos_vip_note(step, cluster_and_mode, status)));
    }
    steps.extend(root.steps);
    omit_running_or_proposed_playbook(&mut steps, status);
    merge_equal_steps(steps, &cluster_and_mode.cluster.nodes)
}

/// Returns the steps that follow from the quoted log lines.
fn log_quote_steps(
    cluster_and_mode: ClusterWithOperatingMode<'_>,
    status: &ClusterStatus,
    root_cause: Option<&FindingKey>,
    is_root_open: bool,
) -> Vec<String> {
    let platform = cluster_and_mode.cluster.detected_environment(status).platform;
    if root_cause.is_some_and(has_unspecified_cause) {
        steps_for_quotes(status, platform)
    } else if is_root_open {
        Vec::new()
    } else {
        // Damaged data outlasts its cause, such as a full disk.
        Vec::from_iter(step_for_damaged_data(status, platform))
    }
}

/// Makes the advice to revert a change the second step, unless one of the first two steps already gives it.
fn add_revert_step(quote_steps: &[String], root_steps: &mut Vec<String>) {
    let advises_revert = |step: &String| {
        ["revert", "Revert", "roll back", "Roll back", "return to"].iter().any(|text| step.contains(text))
    };
    if !quote_steps.iter().chain(root_steps.iter()).take(2).any(advises_revert) {
        let index = if quote_steps.is_empty() { root_steps.len().min(1) } else { 0 };
        root_steps.insert(index, REVERT_STEP.to_owned());
    }
}

/// Takes the templates with their rendered steps. Adds `node` to each step that does not name it.
fn label_with_node(steps: Vec<(String, String)>, node: Option<&String>) -> Vec<String> {
    let label = |(template, step): (String, String)| match node {
        Some(node) if !template.contains("{node}") => format!("For {node}, {}", lowercase_first_word(&step)),
        _ => step,
    };
    steps.into_iter().map(label).collect()
}

/// Lowercases the first word, unless it is an acronym or a proper noun.
fn lowercase_first_word(step: &str) -> String {
    let (word, rest) = step.split_at(step.find([' ', ',']).unwrap_or(step.len()));
    let is_plain = word.chars().skip(1).all(|letter| letter.is_ascii_lowercase());
    if is_plain && !PROPER_NOUNS.contains(&word) { word.to_lowercase() + rest } else { step.to_owned() }
}

/// Removes the steps that would start the playbook that is already running, or that another step approves.
fn omit_running_or_proposed_playbook(steps: &mut Vec<String>, status: &ClusterStatus) {
    let running = status.active_run.as_ref().filter(|run| run.modifies_node).map(|run| &run.playbook);
    let proposed = || approval_step(status).and(status.proposed_run.as_ref()).map(|proposal| &proposal.playbook);
    let Some(playbook) = running.or_else(proposed) else { return };
    // A command with `--node` is for another node, because the node under repair has no steps.
    let command = format!("defib recover --playbook {playbook}");
    steps.retain(|step| commands_in(step).all(|candidate| candidate != command));
}

/// Returns the steps that come before any manual repair.
fn confirmation_and_repair_steps(
    cluster_and_mode: ClusterWithOperatingMode<'_>,
    health_level: HealthLevel,
    status: &ClusterStatus,
    names_playbook: bool,
) -> Vec<String> {
    let mut steps = Vec::new();
    // The operator should confirm that the cluster is failing before changing anything.
    if health_level == HealthLevel::Unknown {
        let from_where = if status.is_own_network_down { " from another host" } else { " manually" };
        steps.push(format!("Check{from_where} whether the API responds: {READYZ_COMMAND}."));
    } else if super::evidence_against_api_outage(status).is_some() {
        steps.push(CHECK_NETWORK_PATH_STEP.to_owned());
    }
    if let Some(run) = status.active_run.as_ref().filter(|run| run.modifies_node)
        && health_level != HealthLevel::Healthy
    {
        steps.push(wait_step(status, &run.node));
    } else if let Some(step) = approval_step(status) {
        steps.push(step);
    } else if !names_playbook && let Some(playbook) = playbook_awaiting_recover_command(cluster_and_mode.mode, status) {
        steps.push(repair_step(&playbook, "Review and confirm: `defib recover`"));
    }
    steps
}

/// Returns the step for an endpoint that has not moved to a ready API server after a fault in a node's `component`.
/// With several faults, defib cannot tell which running node should release the VIP.
fn overdue_failover_step(status: &ClusterStatus, component: Component, is_only_fault: bool) -> Option<&'static str> {
    if matches!(component, Component::Host | Component::Vm | Component::Machine) {
        is_failover_overdue(status, MAX_FAILOVER_TIME).then_some(FAILOVER_STEP)
    } else if is_only_fault && component.spec().layer < StackLayer::Vip {
        is_failover_overdue(status, MAX_VIP_RELEASE_TIME).then_some(RELEASE_VIP_STEP)
    } else {
        None
    }
}

fn with_talos_vip_note(step: &str, cluster_and_mode: ClusterWithOperatingMode<'_>, status: &ClusterStatus) -> String {
    let is_talos = cluster_and_mode.cluster.detected_environment(status).platform == Platform::Talos;
    format!("{step}{}", if is_talos && step == RELEASE_VIP_STEP { RELEASE_TALOS_VIP_NOTE } else { "" })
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
fn has_unspecified_cause(key: &FindingKey) -> bool {
    let is_resource = |component| {
        component < Component::Machine
            || matches!(component, Component::EtcdMemory | Component::EtcdWal | Component::ApiserverMemory)
    };
    !is_always_root_cause(key) && !super::component_of(key).is_some_and(is_resource)
}

fn was_going_down(status: &ClusterStatus, node: &str) -> bool {
    status
        .node_metrics
        .get(node)
        .is_some_and(|metrics| metrics.observed_node_conditions.contains(&ObservedNodeCondition::GoingDown))
}

fn is_always_root_cause(key: &FindingKey) -> bool {
    diagnosis::find_rule(key.rule_name).is_some_and(|rule| rule.failure_mode == FailureMode::AlwaysRootCause)
}

fn is_frozen_node(key: &FindingKey) -> bool {
    diagnosis::find_rule(key.rule_name)
        .is_some_and(|rule| (rule.component, rule.failure_mode) == (Component::Machine, FailureMode::Unresponsive))
}

/// Removes each step that repeats an earlier step or its commands. The same command on another node is no repetition.
fn merge_equal_steps(steps: Vec<String>, nodes: &[String]) -> Vec<String> {
    let repeats = |step: &str, earlier: &str| {
        let names_other_node = nodes.iter().any(|node| step.contains(node) && !earlier.contains(node));
        // A `qm` command names its VM, so the text around it does not matter.
        let has_same_target = has_command(step, "qm", "") && !step.contains("VMID") || !names_other_node;
        step == earlier || step.contains('`') && has_same_target && commands_in(step).eq(commands_in(earlier))
    };
    let mut merged: Vec<String> = Vec::new();
    for step in steps {
        if !merged.iter().any(|earlier| repeats(&step, earlier)) {
            merged.push(step);
        }
    }
    merged
}

/// Returns the step for a node that a playbook is repairing, or is about to repair.
fn wait_step(status: &ClusterStatus, node: &str) -> String {
    let is_scheduled = status.active_run.as_ref().is_some_and(|run| run.starts_at.is_some());
    if is_scheduled {
        "Wait for the repair, or cancel it: `defib pause --reason \"manual repair\"`.".to_owned()
    } else {
        format!("Wait until the repair on {node} has finished.")
    }
}

/// Returns the approval step for a proposed playbook. Playbooks tested only in simulation are never recommended.
fn approval_step(status: &ClusterStatus) -> Option<String> {
    let proposal = status.proposed_run.as_ref()?;
    let plans = blockers::playbooks_closest_to_running_first(status, status.evaluated_at.monotonic);
    let is_lab_tested =
        plans.iter().any(|plan| plan.playbook == proposal.playbook && !plan.is_only_tested_in_simulation);
    if !is_lab_tested || !proposal.is_approvable {
        return None;
    }
    let scope = proposal.describe_follow_ups().map(|runs| format!(" on {}, followed by {runs}", proposal.node));
    let scope = scope.unwrap_or_default();
    Some(repair_step(&proposal.playbook, &format!("Approve the repair{scope}: `{}`", proposal.approve_command())))
}

/// Describes what a built-in playbook does and how to start it.
fn repair_step(playbook: &str, instruction: &str) -> String {
    let purpose = defib_config::playbook::builtin_playbook_summary(playbook).map(|purpose| format!(" Plan: {purpose}"));
    format!("{RECOVER_SUGGESTION_PREFIX}{} {instruction}.{MANUAL_ALTERNATIVE_SUFFIX}", purpose.unwrap_or_default())
}

/// Returns the steps for an open finding, or none for a risk that is currently absent.
pub(in crate::api) fn next_steps_unless_risk_has_cleared(
    cluster_and_mode: ClusterWithOperatingMode<'_>,
    status: &ClusterStatus,
    finding: &Finding,
) -> Vec<String> {
    let is_absent = finding.severity == Severity::Risk && finding.last_observed_at_if_stale.is_some();
    if is_absent { Vec::new() } else { next_steps_for_finding(cluster_and_mode, status, &finding.key) }
}

/// Returns the steps for a finding, with the commands.
pub fn next_steps_for_finding(
    cluster_and_mode: ClusterWithOperatingMode<'_>,
    status: &ClusterStatus,
    key: &FindingKey,
) -> Vec<String> {
    next_steps_with_templates(cluster_and_mode, status, key)
        .iter()
        .map(|(_, step)| cluster_and_mode.add_cluster_flag_to_commands(step))
        .collect()
}

/// Returns a finding's outstanding steps, each as the rule's template and as rendered text.
pub(in crate::api) fn next_steps_with_templates(
    cluster_and_mode: ClusterWithOperatingMode<'_>,
    status: &ClusterStatus,
    key: &FindingKey,
) -> Vec<(String, String)> {
    let address = |node: &str| cluster_and_mode.cluster.node_address(node);
    let node = key.subject.node().map(String::as_str);
    let metrics = key.subject.node().and_then(|node| status.node_metrics.get(node));
    let reachability = NodeReachability { status, node: key.subject.node() };
    let down_nodes = status.node_metrics.keys().filter(|node| reachability.is_talos_or_ssh_down(node));
    let down_addresses: Vec<&str> = down_nodes.filter_map(|node| address(node)).collect();
    let mut addresses = cluster_and_mode.cluster.node_addresses.clone();
    addresses.retain(|address| !down_addresses.contains(&address.as_str()));
    let addresses = addresses.join(",");
    let is_healthy_peer = |peer: &&String| {
        node.is_some_and(|node| node != *peer)
            && reachability.unreachable_service_count(peer) == 0
            && status
                .findings
                .iter()
                .all(|finding| finding.key.subject.node() != Some(*peer) || !finding.severity.is_outage_or_degraded())
    };
    let responding_nodes = status.node_metrics.keys().filter(|node| !reachability.is_talos_or_ssh_down(node));
    let worker_values =
        status.workers.as_ref().and_then(|workers| diagnosis::worker_placeholder_values(workers, key.rule_name));
    // The values of a finding about the whole cluster are the same on every node.
    let value_source = if node.is_some() { metrics } else { status.node_metrics.values().next() };
    let configured = cluster_and_mode.cluster.template_vars(node, &addresses);
    let vars = TemplateVars {
        vip_port: status.load_balancer_port.or(configured.vip_port),
        extra_placeholder_values: worker_values
            .as_ref()
            .or(value_source.map(|metrics| &metrics.next_step_placeholder_values)),
        responding_node_address: responding_nodes
            .min_by_key(|node| reachability.unreachable_service_count(node))
            .and_then(|node| address(node)),
        healthy_peer_address: status.node_metrics.keys().find(is_healthy_peer).and_then(|node| address(node)),
        ready_node_address: status.api_route.ready_apiserver_nodes.first().and_then(|node| address(node)),
        vip_holder_address: status.vip_holder.as_deref().and_then(address),
        vm_id: metrics.and_then(|metrics| metrics.vm_id),
        has_cpu_priority: metrics.is_some_and(|metrics| metrics.has_cpu_priority),
        busiest_guest_id: metrics.and_then(|metrics| metrics.busiest_guest_id),
        defib_location: status.node_metrics.values().find_map(|metrics| metrics.defib_location_on_host.as_ref()),
        observed_node_conditions: value_source.map_or(&[], |metrics| &metrics.observed_node_conditions),
        ..configured
    };
    let Some(rule) = diagnosis::find_rule(key.rule_name) else { return Vec::new() };
    let templates = rule.situation_specific_next_steps(
        &status.finding_facts_and_steps,
        cluster_and_mode.cluster.detected_environment(status),
        &vars,
    );
    reachability.avoid_unreachable_services(&templates).iter().map(|step| (step.clone(), vars.render(step))).collect()
}
