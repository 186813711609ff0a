//! Builds the status that a poll publishes.

use std::borrow::Cow;
use std::sync::Arc;

use super::playbook_selection::PlaybookEvaluation;
use super::tracked_finding::TrackedFinding;
use super::{ClusterEngine, PollContext, job_status, node_metrics};
use crate::action::{Action, ActionRiskLevel};
use crate::diagnosis::apiserver::controller_manager_down::missing_lease_reason;
use crate::diagnosis::defib_self::network_isolated;
use crate::diagnosis::{self, RuleTag};
use crate::finding::FindingKey;
use crate::incident::{FindingGraph, etcd_restore_plan};
use crate::interface::settings::ControlPlaneTopology;
use crate::interface::status::{self, ClusterStatus};
use crate::maintenance_gate::evaluate_gate;
use crate::playbook::Playbook;
use crate::safety::action_ledger::PlaybookRateLimitUsage;
use crate::state::view::ClusterView;
use crate::time::ClockReading;

impl ClusterEngine {
    pub(super) fn build_status(
        &self,
        open_findings: &FindingGraph,
        evaluations: Vec<PlaybookEvaluation>,
        poll: &PollContext,
    ) -> ClusterStatus {
        let now = poll.now;
        let (findings, recovered_findings) = self.findings_for_status(open_findings);
        let active_run = self.active_run_status();
        let mut status = ClusterStatus {
            evaluated_at: now,
            verdict: Default::default(),
            topology: ControlPlaneTopology {
                datastore: Some(self.cluster_view(poll).datastore()),
                is_etcd_service: self.cluster_view(poll).is_etcd_service(),
                ..self.settings.topology.clone()
            },
            detected_platform: self.cluster_view(poll).detected_platform(),
            findings,
            jobs: Vec::new(),
            finding_facts_and_steps: self.finding_facts_and_steps(open_findings, poll),
            recovered_findings,
            is_undecided: self.is_undecided(&self.cluster_view(poll)),
            fault_on_node_majority: None,
            is_own_network_down: poll.fleet.network_check_address_count > 0
                && open_findings.keys().any(|key| key.rule_name == network_isolated::RULE.name),
            unevaluated_findings: self.unevaluated_findings(open_findings, &self.cluster_view(poll)),
            open_incidents: self.incidents.open_incidents(),
            recent_outage_count: 0,
            latest_outage: None,
            pending_findings: self.tracked_findings.active_or_recent_keys_where(TrackedFinding::is_pending).collect(),
            findings_from_unauthenticated_logs: self
                .tracked_findings
                .active_or_recent_keys_where(TrackedFinding::has_only_unauthenticated_evidence)
                .collect(),
            findings_near_deadline: self
                .tracked_findings
                .active_or_recent_keys_where(TrackedFinding::is_deadline_near)
                .collect(),
            playbook_decisions: evaluations.into_iter().map(to_playbook_decision).collect(),
            rate_limit_usage: self.limit_usage(now),
            maintenance_gate: evaluate_gate(self.cluster_view(poll), active_run.as_ref()),
            active_run,
            proposed_run: self.proposal_status(poll),
            approved_follow_ups: self.approved_follow_ups(),
            etcd_voter_count: self.cluster_view(poll).voter_count(),
            etcd_restore_plan: self.etcd_restore_plan(poll),
            unacknowledged_repair_regression: self.past_runs.circuit_breaker.unacknowledged_regression().cloned(),
            active_pauses: self.operator_commands.pauses_since(None).map(|(pause, _)| pause.clone()).collect(),
            vip_holder: self.cluster_view(poll).vip_holder().cloned(),
            vip_manager: self.cluster_view(poll).vip_manager_status(),
            load_balancer_port: self.cluster_view(poll).load_balancer_port(),
            api_route: self.route_selector.current_route().clone(),
            node_metrics: node_metrics::collect_node_metrics(&self.cluster_view(poll)),
            metric_thresholds: node_metrics::metric_thresholds(&self.cluster_view(poll)),
            workers: self.cluster_view(poll).workers().ok().cloned(),
            backups: self.cluster_view(poll).etcd_snapshot_status().ok().cloned(),
            unreadable_credentials: self
                .cluster_view(poll)
                .unreadable_credential()
                .filter(|_| !self.is_renewing_certificates()),
            is_journal_available: self.journal_outbox.is_journal_available(),
            recent_changes: self.observation_state.store.change_tracker.history(),
            component_evidence: Arc::clone(&self.status.component_evidence),
        };
        status.jobs = job_status::job_states(&self.cluster_view(poll), &status);
        status.fault_on_node_majority =
            status.root_cause().and_then(|root| self.find_fault_on_node_majority(root, open_findings));
        status
    }

    fn etcd_restore_plan(&self, poll: &PollContext) -> Option<etcd_restore_plan::EtcdRestorePlan> {
        // A flapping quorum does not count as lost.
        let may_need_restore = |(key, tracked): &(&FindingKey, &TrackedFinding)| {
            [diagnosis::ETCD_QUORUM_LOST_FINDING, diagnosis::ETCD_DATA_LOST_FINDING].contains(&key.rule_name)
                && tracked.debouncer().open_since().is_some()
        };
        self.tracked_findings.active_or_recent().find(may_need_restore)?;
        let view = self.cluster_view(poll);
        let evidence = &self.observation_state.component_evidence;
        etcd_restore_plan::build_restore_plan(&view, &evidence.nodes_without_etcd_data(view.observations, poll.now))
    }

    fn active_run_status(&self) -> Option<status::RunStatus> {
        self.run_state.active_run.as_ref().map(|run| status::RunStatus {
            id: run.id.clone(),
            playbook: run.playbook.name.clone(),
            node: run.target_node.clone(),
            phase_description: run.phase.description(),
            effect_description: run.playbook.mutating_step().and_then(Action::effect_description),
            starts_at: run.phase.starts_at(),
            modifies_node: run.playbook.risk_level() != ActionRiskLevel::ReadOnly
                && !run.playbook.only_raises_cpu_weight(),
        })
    }

    /// Returns the findings whose state is unknown. An open finding is not listed a second time as unknown.
    fn unevaluated_findings(
        &self,
        open_findings: &FindingGraph,
        view: &ClusterView<'_>,
    ) -> Arc<[status::UnevaluatedFinding]> {
        let mut current = Vec::with_capacity(self.status.unevaluated_findings.len());
        for (key, tracked) in self.tracked_findings.iter() {
            let mut reason = tracked.unknown_reason_for_status();
            if reason.is_none() && tracked.rule.has_tag(RuleTag::NeedsLeaseToDetectHang) {
                reason = missing_lease_reason(view, tracked.rule.component).map(Cow::Owned);
            }
            if let Some(reason) = reason
                && !open_findings.contains_key(key)
            {
                current.push((key, tracked.rule, reason));
            }
        }
        // The list is long and rarely changes, so the previous one is shared if possible.
        let previous = &self.status.unevaluated_findings;
        let previous_entries = previous.iter().map(|finding| (&finding.key, &finding.reason));
        if previous_entries.eq(current.iter().map(|(key, _, reason)| (*key, reason.as_ref()))) {
            return Arc::clone(previous);
        }
        let findings = current.into_iter().map(|(key, rule, reason)| status::UnevaluatedFinding {
            key: key.clone(),
            layer: rule.layer(),
            severity: rule.severity,
            reason: reason.into_owned(),
        });
        findings.collect()
    }

    fn limit_usage(&self, now: ClockReading) -> Arc<[PlaybookRateLimitUsage]> {
        // While no run counts against the rate limits, their usage does not change.
        if self.past_runs.action_ledger.is_empty() && !self.status.rate_limit_usage.is_empty() {
            return Arc::clone(&self.status.rate_limit_usage);
        }
        let limited = self.action_policy.playbooks.iter().filter(|playbook| !playbook.is_read_only());
        let id = &self.id;
        let nodes = &self.settings.nodes;
        let uses = |playbook: &Arc<Playbook>| {
            self.past_runs.action_ledger.limit_usages(id, nodes, &playbook.name, &playbook.limits, now)
        };
        let usage: Vec<_> = limited.flat_map(uses).collect();
        // The metrics are updated only if the pointer differs.
        if *usage == *self.status.rate_limit_usage { Arc::clone(&self.status.rate_limit_usage) } else { usage.into() }
    }
}

fn to_playbook_decision(evaluation: PlaybookEvaluation) -> status::PlaybookDecision {
    status::PlaybookDecision {
        playbook: evaluation.playbook.name.clone(),
        trigger_finding: evaluation.playbook.trigger.rule.finding_key(&evaluation.node),
        node: evaluation.node,
        action: evaluation.playbook.mutating_step().map(Action::kind),
        check_results: evaluation.check_results,
        test_evidence: evaluation.playbook.test_evidence,
    }
}
