//! Verifies a run after its step: whether its findings have cleared and the API is reachable again.
//!
//! A *run* is one execution of a playbook. The *action ledger* is the history of runs, on which rate limits are based.

use std::time::Duration;

use super::active_run::{ActiveRun, INFREQUENT_PROBE_INTERVAL, RunPhase, require_probe_results_since};
use super::leadership_transfer::remaining_leader_move_problem;
use super::renewal_verification::RENEWAL_PROBE_KINDS;
use super::{ClusterEngine, PollContext};
use crate::action::Action;
use crate::action::RestartableContainer::KubeVip;
use crate::diagnosis::DiagnosisRule;
use crate::diagnosis::apiserver::{down, hung};
use crate::diagnosis::etcd::{voter_gone, voter_state};
use crate::diagnosis::machine::kubelet_left_stopped;
use crate::diagnosis::vip::holder_apiserver_not_ready;
use crate::finding::{FindingKey, StackLayer};
use crate::interface::record::{JournalRecord, RunOutcome};
use crate::observation::{ApiserverStatus, MachineMetrics, NodeName, ProbeKind, ProbeTarget, TargetInCluster};
use crate::playbook::verification_wording;
use crate::safety::action_ledger::RepairStatus;
use crate::state::view::{ClusterView, ProbeLookup};
use crate::time::{ClockReading, HumanDuration, MonotonicTime};

/// A boot time that is later by more than this many seconds indicates a reboot.
const BOOT_TIME_TOLERANCE_S: u64 = 15;
/// A finding that clears sooner than this is reported without its timing.
const MIN_REPORTED_RECOVERY_TIME: Duration = Duration::from_millis(100);

impl ClusterEngine {
    /// Returns a message if defib lost its connection during a service restart, so that Talos left the service stopped.
    /// There is nothing to verify then, and starting the service is a separate run.
    fn describe_interrupted_restart(&self, run: &ActiveRun, now: ClockReading) -> Option<String> {
        let left_stopped = kubelet_left_stopped::RULE.finding_key(&run.target_node);
        let open =
            self.tracked_findings.get(&left_stopped).is_some_and(|finding| finding.debouncer().open_since().is_some());
        let restart = self.past_runs.action_ledger.interrupted_restart(&self.id, &run.target_node, now)?;
        if !open || restart.run_id != run.id {
            return None;
        }
        Some(format!(
            "Talos stopped the {} service on {} and did not start it again",
            restart.service.name(),
            run.target_node
        ))
    }

    /// Returns the probes that show whether the run's findings have cleared.
    pub(super) fn verification_probes(&self, run: &ActiveRun, poll: &PollContext) -> Vec<(ProbeTarget, ProbeKind)> {
        let view = self.cluster_view(poll);
        let probes = run
            .playbook
            .verification
            .rules_to_clear
            .iter()
            .flat_map(|rule| rule.required_probes(&view, &run.target_node));
        let renewal_kinds = RENEWAL_PROBE_KINDS.into_iter().filter(|_| run.playbook.renews_certificates());
        let renewal_probes = renewal_kinds.map(|kind| (TargetInCluster::Node(&run.target_node), kind));
        // defib stops reading the kubelet log when the container runs, which can be before the next read.
        let is_paused =
            |kind| kind == ProbeKind::KubeletLog && view.is_kubelet_log_probe_paused(&run.target_node) == Some(true);
        let is_scheduled = |kind| self.settings.enabled_probes.contains(&kind) && !is_paused(kind);
        let scheduled = probes
            .chain(renewal_probes)
            .filter(|(target, kind)| is_scheduled(*kind) && view.has_probe_target(*target, *kind));
        scheduled.map(|(target, kind)| (target.to_probe_target(&self.id), kind)).collect()
    }

    /// If the run restored its node's API server but the VIP is on another unhealthy node, returns that node and since
    /// when that is known.
    fn unhealthy_vip_holder(&self, run: &ActiveRun, view: &ClusterView<'_>) -> Option<(NodeName, MonotonicTime)> {
        let since = self
            .tracked_findings
            .get(&holder_apiserver_not_ready::RULE.finding_key(&run.target_node))?
            .debouncer()
            .open_since_excluding_unknown()?;
        let is_ready = |node: &NodeName| view.is_apiserver_ready(node);
        let holder = view.vip_holder()?;
        if is_ready(holder) {
            return None;
        }
        let mut node_findings =
            run.playbook.verification.finding_keys(&run.target_node).filter(|key| key.subject.node().is_some());
        let restores_api = matches!(run.playbook.trigger.rule.layer(), StackLayer::Apiserver | StackLayer::Vip);
        let is_restored = restores_api && is_ready(&run.target_node) && node_findings.all(|key| self.is_cleared(&key));
        if is_restored { Some((holder.clone(), since)) } else { None }
    }

    /// A pending or unknown finding does not count as cleared.
    fn is_cleared(&self, key: &FindingKey) -> bool {
        self.tracked_findings.get(key).is_some_and(|finding| !finding.is_open_pending_or_unknown())
    }

    /// Returns why the node is not serving although the run's findings may have cleared, as text to append to the
    /// node's name. Without etcd quorum no node can serve, so this then applies only to a repair of the API server.
    fn remaining_problem(&self, view: &ClusterView<'_>, run: &ActiveRun) -> Option<&'static str> {
        if run.playbook.is_preparatory_leader_move() {
            return remaining_leader_move_problem(view, &run.target_node);
        }
        if let Some(id) = run.removed_voter_id {
            let list = voter_gone::current_member_list(view);
            let is_removed = list.is_some_and(|list| list.members.iter().all(|member| member.id != id));
            return (!is_removed).then_some("may still be an etcd member");
        }
        // `vip-split` also clears if all of defib's connections happen to reach the same holder.
        if matches!(run.playbook.mutating_step(), Some(Action::RemoveVip { .. }))
            && view.reports_holding_vip(&run.target_node) != Some(false)
        {
            return Some("may still hold the VIP");
        }
        // Another node needed this restart only if it released the lease.
        if matches!(run.playbook.mutating_step(), Some(Action::RestartContainer { container: KubeVip, .. }))
            && !run.node_state_before_step.holds_vip_lease
            && view.vip_holder().is_some_and(|holder| *holder != run.target_node)
        {
            return Some("has not taken the VIP, which returned on another node without this repair,");
        }
        let has_quorum = view.is_any_etcd_member_serving() || !view.settings.topology.has_etcd();
        // A transfer takes the slow node out of the write path, but does not make that node faster.
        let moves_leader = matches!(run.playbook.mutating_step(), Some(Action::MoveEtcdLeader { .. }));
        if moves_leader
            || run.playbook.only_raises_cpu_weight()
            || !has_quorum && run.playbook.trigger.rule.layer() != StackLayer::Apiserver
        {
            return None;
        }
        let unready = view.node_probe_data::<ApiserverStatus>(&run.target_node).is_ok_and(|server| !server.is_ready);
        // A VIP repair moves the VIP away from an unready API server, and is not expected to fix that server.
        let unready = unready && run.playbook.trigger.rule.layer() != StackLayer::Vip;
        if voter_state::is_etcd_starting_on_live_node(view, &run.target_node) {
            Some("is still waiting for etcd")
        } else if unready {
            Some("is still failing /readyz")
        } else if run.playbook.mutating_step().is_some_and(Action::boots_machine) {
            self.apiserver_problem(&run.target_node)
        } else {
            None
        }
    }

    /// Describes an API server that was down or hung when its state was last known. One that defib cannot reach at all,
    /// as behind a firewall, is neither.
    fn apiserver_problem(&self, node: &NodeName) -> Option<&'static str> {
        let was_last_present = |rule: &'static DiagnosisRule| {
            self.tracked_findings.get(&rule.finding_key(node)).is_some_and(|finding| {
                let debouncer = finding.debouncer();
                debouncer.open_or_pending_since().is_some() && debouncer.clear_since().is_none()
            })
        };
        if was_last_present(&hung::RULE) {
            Some("still has an unresponsive API server")
        } else if was_last_present(&down::RULE) {
            Some("still has not started its API server")
        } else {
            None
        }
    }

    /// Waits until the run's findings have cleared and stay clear. Returns the run while it is still being verified.
    pub(super) fn verify_run(&mut self, mut run: ActiveRun, poll: &mut PollContext) -> Option<ActiveRun> {
        let now = poll.now;
        let RunPhase::Verifying { step_ended_at, mut findings_clear_since } = run.phase else {
            return Some(run);
        };
        if let Some(text) = self.describe_interrupted_restart(&run, now) {
            self.past_runs.action_ledger.record_repair_status(&run.id, RepairStatus::Ineffective);
            poll.journal_batch.records.push(JournalRecord::run_ended(run.id, RunOutcome::Interrupted, text));
            return None;
        }
        let verification = &run.playbook.verification;
        let view = self.cluster_view(poll);
        let probes = self.verification_probes(&run, poll);
        let cleared = verification.finding_keys(&run.target_node).all(|key| self.is_cleared(&key))
            && require_probe_results_since(&self.observation_state.store, probes.iter(), step_ended_at).is_ok();
        let booted = has_booted(view, &run, step_ended_at);
        if booted && let Some((holder, since)) = self.unhealthy_vip_holder(&run, &view) {
            // The outage continues, so the repair of the new VIP holder need not wait out the playbook's `for` again.
            self.past_runs.partly_repaired_vip_finding_opened_at = Some(since);
            if run.playbook.trigger.rule.layer() != StackLayer::Vip {
                self.past_runs.recent_repairs.record_successful_run(
                    &run.id,
                    &run.playbook,
                    &run.target_node,
                    now.monotonic,
                );
            }
            let text = format!(
                "the API server on {} is ready, but the VIP is on {holder}, where the API server is not ready",
                run.target_node
            );
            self.continue_approved_plan_after(&run.id, now.monotonic);
            poll.journal_batch.records.push(JournalRecord::run_ended(run.id, RunOutcome::PartiallyRecovered, text));
            return None;
        }
        let node_problem = if run.playbook.renews_certificates() {
            self.remaining_renewal_problem(&view, &run)
        } else if booted {
            self.remaining_problem(&view, &run)
        } else {
            Some("still has not booted")
        };
        if !cleared || node_problem.is_some() {
            if now.monotonic.duration_since(step_ended_at) <= verification.clear_timeout {
                run.phase = RunPhase::Verifying { step_ended_at, findings_clear_since: None };
                return Some(run);
            }
            self.record_failed_run(&run, if cleared { node_problem } else { None }, poll);
            return None;
        }
        let since = *findings_clear_since.get_or_insert(now.monotonic);
        if now.monotonic.duration_since(since) < verification.stay_clear_duration {
            run.phase = RunPhase::Verifying { step_ended_at, findings_clear_since };
            return Some(run);
        }
        let text = self.describe_recovery(&run, since.duration_since(step_ended_at));
        self.past_runs.recent_repairs.record_successful_run(&run.id, &run.playbook, &run.target_node, now.monotonic);
        self.continue_approved_plan_after(&run.id, now.monotonic);
        poll.journal_batch.records.push(JournalRecord::run_ended(run.id.clone(), RunOutcome::Recovered, text));
        None
    }

    /// Records a run that did not help. `node_problem` is why the node is not serving although the findings have
    /// cleared.
    fn record_failed_run(&mut self, run: &ActiveRun, node_problem: Option<&str>, poll: &mut PollContext) {
        let within = HumanDuration(run.playbook.verification.clear_timeout);
        let mut text = match node_problem {
            Some(node_problem) => format!("{} {node_problem} after {within}", run.target_node),
            None => self.describe_failure(run),
        };
        if let Some(next) = &run.playbook.next_playbook_on_failure {
            text.push_str(&format!(". The next playbook is {next}"));
        }
        let unresolved_findings = Some(self.past_runs.escalations.record_failure(&run.playbook, &run.target_node));
        self.past_runs.action_ledger.record_repair_status(&run.id, RepairStatus::Ineffective);
        poll.journal_batch.records.push(JournalRecord::RunEnded {
            run_id: run.id.clone(),
            outcome: RunOutcome::Failed,
            text,
            unresolved_findings,
        });
    }

    /// Names the findings that persist. If none is known to persist, names what defib could not confirm.
    fn describe_failure(&self, run: &ActiveRun) -> String {
        let verification = &run.playbook.verification;
        let node = &run.target_node;
        let within = HumanDuration(verification.clear_timeout);
        let persists = |rule: &&DiagnosisRule| {
            self.tracked_findings
                .get(&rule.finding_key(node))
                .is_some_and(|finding| finding.is_present_in_last_evaluation())
        };
        let persisting: Vec<&DiagnosisRule> = verification.rules_to_clear.iter().copied().filter(persists).collect();
        if persisting.is_empty() {
            format!("defib could not confirm within {within} that {}", verification.describe_resolved_state(node))
        } else {
            format!("{} after {within}", verification_wording::describe_unresolved(&persisting, node))
        }
    }

    /// Describes a successful run whose findings cleared `elapsed` after its step.
    fn describe_recovery(&self, run: &ActiveRun, elapsed: Duration) -> String {
        let verification = &run.playbook.verification;
        let mut text = verification.describe_resolved_state(&run.target_node);
        if run.playbook.is_preparatory_leader_move() {
            return format!("{} is now an etcd follower, and can be repaired after its cooldown", run.target_node);
        }
        if run.playbook.removes_voter() {
            return format!("{} is no longer an etcd member, and {text}", run.target_node);
        }
        if elapsed >= MIN_REPORTED_RECOVERY_TIME {
            let elapsed = HumanDuration(elapsed);
            let steady_for = HumanDuration(verification.stay_clear_duration);
            text.push_str(&format!(" (recovered in {elapsed}, then stable for {steady_for})"));
        }
        let close_delay = verification
            .rules_to_clear
            .iter()
            .map(|rule| self.debounce_timing(rule).close_after)
            .max()
            .unwrap_or_default();
        if let Some(settle_time) = run.current_action().map(Action::min_time_to_effect)
            && elapsed > settle_time + close_delay + INFREQUENT_PROBE_INTERVAL
        {
            text.push_str(&format!(
                ". This repair usually works within {}, so something else may have fixed the problem",
                HumanDuration(settle_time)
            ));
        }
        text
    }
}

/// Whether a requested reboot has happened: a boot time read after the step must be later by more than clock
/// corrections explain. Always `true` for other steps. If the earlier boot time is unknown, only a fence agent's step
/// is verified, by the uptime, because an agent reports success even if nothing has happened.
fn has_booted(view: ClusterView<'_>, run: &ActiveRun, step_ended_at: MonotonicTime) -> bool {
    if !run.current_action().is_some_and(Action::boots_machine) {
        return true;
    }
    let Some(previous_boot) = run.pre_step_boot_time_s else {
        let run_age = view.now.duration_since(run.preflight_requested_at);
        let is_new_boot = |uptime| uptime <= run_age + Duration::from_secs(BOOT_TIME_TOLERANCE_S);
        return !run.playbook.uses_fence_agent() || view.uptime(&run.target_node).is_some_and(is_new_boot);
    };
    let ProbeLookup::Fresh(observation) = view.lookup_node_probe(&run.target_node, ProbeKind::MachineMetrics) else {
        return false;
    };
    let is_later = |machine: &MachineMetrics| machine.boot_time_s > previous_boot.saturating_add(BOOT_TIME_TOLERANCE_S);
    observation.sent_at >= step_ended_at && view.node_probe_data::<MachineMetrics>(&run.target_node).is_ok_and(is_later)
}
