//! Evaluates the diagnosis rules and links the resulting findings by cause.
//!
//! A *finding* is a problem that a rule detected. A *poll* is one evaluation of the cluster. A *probe burst* briefly
//! probes a suspect target more often.

use std::time::Duration;

use super::finding_table::FindingTable;
use super::rule_applicability::{applies_to_roles, is_about_nonexistent_server, is_rule_applicable};
use super::tracked_finding::TrackedFinding;
use super::{ClusterEngine, PollContext, first_look, node_metrics};
use crate::action::{ActionOnNode, ActionRiskLevel};
use crate::diagnosis::apiserver::not_ready;
use crate::diagnosis::defib_self::network_isolated;
use crate::diagnosis::{Component, DiagnosisRule, RuleTag};
use crate::finding::{Evidence, FindingKey, FindingSubject, RuleVerdict, Severity, StackLayer, Standing};
use crate::incident::{CausalGraphNode, ClusterTopology, FindingGraph, GroupingInput, StartedRepair};
use crate::interface::record::JournalRecord;
use crate::interface::status;
use crate::interface::status::FaultOnSeveralNodes;
use crate::observation::{ClusterChangeKind, NodeName, ProbeKind, ProbeScope, ProbeTarget};
use crate::reason::UnknownVerdictReason;
use crate::state::apiserver_failures::ApiserverFailure;
use crate::state::view::{ClusterView, ProbeLookup};

/// A fault that begins on most nodes within this window is one shared fault.
pub(super) const MAJORITY_FAULT_ONSET_WINDOW: Duration = Duration::from_secs(5 * 60);

/// Evaluates a rule. Without a credential for a server, defib sees only its port. Whatever that leaves unknown about
/// etcd or the whole cluster is reported as not configured, regardless of the port's state.
pub(super) fn evaluate_rule(
    view: &ClusterView<'_>,
    rule: &DiagnosisRule,
    subject: &FindingSubject,
    finding_was_open: bool,
) -> RuleVerdict {
    if !is_rule_applicable(view, rule, subject) {
        return RuleVerdict::ConditionAbsent;
    }
    let verdict = match rule.assess(view, subject, finding_was_open) {
        RuleVerdict::ConditionAbsent => absent_unless_unobserved(view, rule, subject),
        verdict => verdict,
    };
    let layer = rule.layer();
    let lacks_credential = || {
        let applies = layer == StackLayer::Etcd
            || *subject == FindingSubject::Cluster && rule.probe_kinds.contains(&layer.layer_health_probe());
        applies
            && layer.layer_health_probe().works_without_credential()
            && !view.settings.enabled_probes.contains(&layer.layer_health_probe())
    };
    match verdict {
        RuleVerdict::Unknown(cause) if is_about_nonexistent_server(view, &cause, subject) => {
            RuleVerdict::ConditionAbsent
        }
        RuleVerdict::Unknown(cause) if cause.unconfigured_probe().is_none() && lacks_credential() => {
            RuleVerdict::Unknown(UnknownVerdictReason::NotConfigured(layer.layer_health_probe()))
        }
        verdict => verdict,
    }
}

/// No rule can call its condition absent while none of its configured probes has a current result.
fn absent_unless_unobserved(view: &ClusterView<'_>, rule: &DiagnosisRule, subject: &FindingSubject) -> RuleVerdict {
    let nodes = subject.node().map_or(view.nodes(), std::slice::from_ref);
    let mut unobserved = None;
    for &kind in rule.probe_kinds {
        for node in nodes {
            let lookup = match kind.spec().scope {
                ProbeScope::Node | ProbeScope::AllNodesOnHypervisorHost => view.lookup_node_probe(node, kind),
                ProbeScope::Vip => view.lookup_vip_probe(),
                ProbeScope::Cluster => view.lookup_cluster_probe(kind),
                ProbeScope::DefibNetwork => return RuleVerdict::ConditionAbsent,
            };
            match lookup {
                ProbeLookup::Fresh(_) => return RuleVerdict::ConditionAbsent,
                ProbeLookup::NotConfigured => {}
                ProbeLookup::NoResultYet | ProbeLookup::Stale(_) => unobserved = unobserved.or(Some((lookup, kind))),
            }
        }
    }
    match unobserved {
        Some((lookup, kind)) => RuleVerdict::Unknown(lookup.missing_data_reason(kind)),
        None => RuleVerdict::ConditionAbsent,
    }
}

/// Returns evidence for a risk from the log lines that a node forwarded, if defib cannot read its kernel log directly.
/// The sender of these lines is not authenticated.
fn evidence_from_forwarded_logs(
    view: &ClusterView<'_>,
    rule: &DiagnosisRule,
    subject: &FindingSubject,
    verdict: &RuleVerdict,
) -> Option<Evidence> {
    let applies = matches!(verdict, RuleVerdict::Unknown(_)) && rule.severity == Severity::Risk;
    if !applies || !rule.probe_kinds.contains(&ProbeKind::KernelLog) {
        return None;
    }
    let node = subject.node()?;
    view.with_unauthenticated_kernel_log(node, |view| match rule.assess(view, subject, false) {
        RuleVerdict::Raised(evidence) => {
            Some(Evidence { text: format!("{} (from a forwarded log line, unverified)", evidence.text), ..evidence })
        }
        RuleVerdict::ConditionAbsent | RuleVerdict::Unknown(_) => None,
    })
}

/// Returns the nodes whose machine or servers have an open or pending failure, and the cluster if defib is cut off.
fn failing_subjects(findings: &FindingTable) -> Vec<FindingSubject> {
    let is_failure = |(key, tracked): &(&FindingKey, &TrackedFinding)| {
        let rule = tracked.rule;
        let is_on_node = key.subject.node().is_some() && rule.severity.is_outage_or_degraded();
        (is_on_node && rule.component <= Component::Apiserver || rule.name == network_isolated::RULE.name)
            && !rule.has_tag(RuleTag::LastResort)
            && (tracked.is_raised || tracked.is_open_ignoring_flapping())
    };
    findings.active_or_recent().filter(is_failure).map(|(key, _)| key.subject.clone()).collect()
}

impl ClusterEngine {
    /// Re-evaluates every rule.
    pub(super) fn diagnose(&mut self, poll: &mut PollContext) {
        let now = poll.now;
        let first_new_record = poll.journal_batch.records.len();
        if let Some(repair) = self.guided_repair.running(now.monotonic) {
            self.observation_state.store.last_guided_repair = Some((now.monotonic, repair.node.clone()));
        }
        let mut tracker = std::mem::take(&mut self.tracked_findings);
        let view =
            ClusterView { extends_max_age_of_timeouts: poll.fleet.is_defib_overloaded, ..self.cluster_view(poll) };
        let changes = self.recent_remedies(&view, &tracker);
        let awaited_probes = first_look::awaited_probes(&view);
        let mut newly_suspect_targets = Vec::new();
        let mut unmonitored = Vec::new();
        let failing = failing_subjects(&tracker);
        tracker.update_all(|key, tracked| {
            let rule = tracked.rule;
            let finding_was_open = tracked.is_open_for_rule();
            let is_last_resort = rule.has_tag(RuleTag::LastResort);
            let verdict =
                if is_last_resort && (failing.contains(&key.subject) || failing.contains(&FindingSubject::Cluster)) {
                    RuleVerdict::ConditionAbsent
                } else {
                    evaluate_rule(&view, rule, &key.subject, finding_was_open)
                };
            if self.observation_state.removed_probes.leaves_finding_unverifiable(tracked, &verdict) {
                poll.journal_batch.records.extend(tracked.stop_monitoring(key));
                unmonitored.push(key.clone());
            }
            let raised = matches!(verdict, RuleVerdict::Raised(_)) && !finding_was_open && !is_last_resort;
            if raised && tracked.debouncer().pending_since().is_none() && rule.severity.is_outage_or_degraded() {
                newly_suspect_targets.push(match &key.subject {
                    FindingSubject::Cluster => ProbeTarget::Vip(self.id.clone()),
                    FindingSubject::Node(node) => view.node_probe_target(node),
                });
            }
            changes.iter().filter(|change| change.concerns(key, rule)).for_each(|change| tracked.note_change(change));
            let log_evidence = evidence_from_forwarded_logs(&view, rule, &key.subject, &verdict);
            let timing = || self.debounce_timing(rule);
            if let Some(record) = tracked.apply_verdict(key, verdict, log_evidence, timing, now) {
                poll.journal_batch.records.push(record);
            }
            if awaited_probes.iter().any(|kind| rule.probe_kinds.contains(kind)) {
                tracked.forget_absence();
            }
            if tracked.is_pending_since_first_look()
                && first_look::opening_time(&view, rule).is_some_and(|at| at <= view.now)
            {
                poll.journal_batch.records.push(tracked.open_early(key, now));
            }
        });
        for key in &unmonitored {
            self.incidents.mark_unmonitored(key);
        }
        for target in newly_suspect_targets {
            self.observation_state.probe_bursts.on_rule_raised(target, now.monotonic);
        }
        poll.journal_batch.records.extend(tracker.open_pending_causes_early(self.node_with_service_repair(), now));
        self.tracked_findings = tracker;
        self.add_placeholder_values(first_new_record, poll);
        let is_pending_fault = |(_, tracked): (&FindingKey, &TrackedFinding)| {
            tracked.rule.severity.is_outage_or_degraded() && tracked.debouncer().pending_since().is_some()
        };
        self.poll_schedule.can_defer_insignificant_results =
            !self.tracked_findings.active_or_recent().any(is_pending_fault);
    }

    /// Completes the records of the findings that have just opened.
    fn add_placeholder_values(&self, first_new_record: usize, poll: &mut PollContext) {
        for index in first_new_record..poll.journal_batch.records.len() {
            let Some(JournalRecord::FindingChanged { key, is_open: true, .. }) = poll.journal_batch.records.get(index)
            else {
                continue;
            };
            let (node_vm_id, noisy_neighbor_id, values) =
                node_metrics::next_step_placeholders(&self.cluster_view(poll), key);
            if let Some(JournalRecord::FindingChanged {
                vm_id,
                busiest_guest_id,
                placeholder_values: template_vars,
                ..
            }) = poll.journal_batch.records.get_mut(index)
            {
                *vm_id = node_vm_id;
                *busiest_guest_id = noisy_neighbor_id;
                *template_vars = values;
            }
        }
    }

    /// Returns the node on which defib has started or restarted a service and is still verifying the result.
    fn node_with_service_repair(&self) -> Option<&NodeName> {
        let run = self.run_state.active_run.as_ref()?;
        let is_service_repair = run.playbook.risk_level() <= ActionRiskLevel::AffectsOneService;
        (is_service_repair && run.has_started_risky_step()).then_some(&run.target_node)
    }

    /// Collects the open findings and groups them into incidents.
    pub(super) fn collect_open_findings(&mut self, poll: &PollContext) -> FindingGraph {
        let open_entries = || {
            self.tracked_findings
                .active_or_recent()
                .filter_map(|(key, tracked)| Some((key, tracked, tracked.open_since()?)))
        };
        let mut causal_nodes: Vec<CausalGraphNode<'_>> =
            open_entries().map(|(key, tracked, _)| tracked.causal_graph_node(key)).collect();
        let open = FindingGraph::new(
            open_entries().map(|(key, _, since)| (key.clone(), since)).collect(),
            self.tracked_findings
                .stale_contradicted_findings()
                .map(|(key, masked_by)| (key.clone(), masked_by.cloned()))
                .collect(),
            open_entries()
                .filter(|(_, tracked, _)| tracked.standing() == Some(Standing::Intermittent))
                .map(|(key, ..)| key.clone())
                .collect(),
        );
        let view = self.cluster_view(poll);
        let failed_etcd_check = |node: &NodeName| {
            view.observations.apiserver_failures.get(node).is_some_and(ApiserverFailure::failed_etcd_check)
        };
        for node in causal_nodes.iter_mut().filter(|node| node.rule.name == not_ready::RULE.name) {
            node.had_cause_in_other_component |= node.key.subject.node().is_some_and(failed_etcd_check);
        }
        let topology = ClusterTopology {
            node_count: self.settings.nodes.len(),
            configured: &self.settings.topology,
            blamed_vip_holder: view.holder_responsible_for_lost_vip().or_else(|| view.holder_that_failed_alone()),
            failed_etcd_check: &failed_etcd_check,
        };
        let open = open.with_causal_links(&causal_nodes, topology);
        self.tracked_findings.record_causes(&open, poll.now.monotonic);
        let changes = self.observation_state.store.change_tracker.history();
        let config_changes = changes.iter().filter(|change| change.kind == ClusterChangeKind::MachineConfig);
        let last_config_change_at = config_changes.map(|change| change.earliest_at).max();
        let guided_repair = self.guided_repair.running(poll.now.monotonic).cloned();
        let input = GroupingInput { graph: open, repair: self.started_repair(), guided_repair, last_config_change_at };
        self.incidents.group_findings(&input, poll.now);
        input.graph
    }

    /// Returns the current run if its action has started.
    pub(super) fn started_repair(&self) -> Option<StartedRepair> {
        let run = self.run_state.active_run.as_ref().filter(|run| run.has_started_step())?;
        let action = run.playbook.mutating_step()?;
        Some(StartedRepair {
            run_id: run.id.clone(),
            playbook: run.playbook.name.clone(),
            action: ActionOnNode { action: action.kind(), node: run.target_node.clone() },
            trigger: run.trigger_finding_key(),
            incident_id: run.incident_id.clone(),
            blame_findings_since: run.has_started_risky_step().then_some(run.preflight_requested_at),
            releases_vip: self.settings.platform.disruption_caused_by(action).releases_vip,
        })
    }

    /// Returns the open findings, and those that have recovered lately.
    pub(super) fn findings_for_status(&self, open: &FindingGraph) -> (Vec<status::Finding>, Vec<status::Finding>) {
        let finding = |(key, tracked): (&FindingKey, &TrackedFinding)| {
            let standing = tracked.standing().filter(|standing| *standing != Standing::Pending)?;
            let history = tracked.history();
            let recovery_note = history.recovery.as_ref().map(|(_, note)| note.clone());
            let is_only_expected_back = standing == Standing::Intermittent && !open.contains_key(key);
            let earlier_causes = || history.causes_since_opening.iter().filter(|cause| open.contains_key(cause));
            Some(status::Finding {
                key: key.clone(),
                layer: tracked.rule.layer(),
                severity: if is_only_expected_back { Severity::Risk } else { tracked.rule.severity },
                started_at: history.started_at,
                standing,
                evidence_text: recovery_note.unwrap_or_else(|| tracked.evidence_text()),
                explained_by: if is_only_expected_back {
                    earlier_causes().cloned().collect()
                } else {
                    open.direct_causes(key)
                },
            })
        };
        let findings = self.tracked_findings.active_or_recent().filter_map(finding);
        findings.partition(|finding| !matches!(finding.standing, Standing::Recovered(_)))
    }

    /// Returns the nodes that share this root cause, if they are a majority, it began on them together, and nothing
    /// explains it.
    pub(super) fn find_fault_on_node_majority(
        &self,
        root: &FindingKey,
        open: &FindingGraph,
    ) -> Option<FaultOnSeveralNodes> {
        let rule = self.tracked_findings.get(root)?.rule;
        if !rule.severity.is_outage_or_degraded() {
            return None;
        }
        let began = |key: &FindingKey| {
            let is_root = self.tracked_findings.get(key).is_some_and(|tracked| {
                tracked.history().causes_since_opening.is_empty() && tracked.standing() != Some(Standing::Intermittent)
            });
            if is_root && key.subject != FindingSubject::Cluster { open.onset_at(key) } else { None }
        };
        let first = began(root)?;
        let offset = |node: &NodeName| began(&rule.finding_key(node)).map(|onset| onset.abs_diff(first));
        let fault = self.nodes_with_onset_within(MAJORITY_FAULT_ONSET_WINDOW, offset);
        let can_have_fault = |node: &&NodeName| applies_to_roles(rule, self.settings.topology.roles(node));
        let candidate_count = self.settings.nodes.iter().filter(can_have_fault).count();
        if fault.nodes.len() > 1 && fault.nodes.len() * 2 > candidate_count { Some(fault) } else { None }
    }

    /// Returns the nodes on which a fault began within `window` of a reference time. `onset_offset` returns a node's
    /// distance from that time, or `None` to exclude the node.
    pub(super) fn nodes_with_onset_within(
        &self,
        window: Duration,
        onset_offset: impl Fn(&NodeName) -> Option<Duration>,
    ) -> FaultOnSeveralNodes {
        let mut nodes = Vec::new();
        let mut onset_window = Duration::ZERO;
        for node in &self.settings.nodes {
            if let Some(offset) = onset_offset(node)
                && offset <= window
            {
                nodes.push(node.clone());
                onset_window = onset_window.max(offset);
            }
        }
        FaultOnSeveralNodes { nodes, onset_window }
    }

    /// Whether `count` nodes are more than half of the configured nodes.
    pub(super) fn is_node_majority(&self, count: usize) -> bool {
        count * 2 > self.settings.nodes.len()
    }
}
