//! Decides when a run has the fresh probe results that it needs for its final safety checks (the *preflight*).

use std::time::Duration;

use super::active_run::{ActiveRun, PREFLIGHT_TTL, RunPhase, require_probe_results_since};
use super::{ClusterEngine, PollContext};
use crate::action::ActionRiskLevel;
use crate::diagnosis::machine::{frozen, unreachable};
use crate::diagnosis::vip;
use crate::finding::{FindingKey, FindingSubject, StackLayer};
use crate::observation::{ProbeKind, ProbeOutcome, ProbeTarget};

/// The target's services are read again if the other probes took this much longer. Somebody else may have started a
/// service in the meantime.
const MAX_SERVICE_STATE_AGE: Duration = Duration::from_millis(250);

/// The minimum preflight timeout: twice the deadline of most probes, because one may already be in flight.
const MIN_PREFLIGHT_TIMEOUT: Duration = Duration::from_secs(11);

/// Returns the preflight timeout for these probes. Hypervisor probes take longer than machine probes.
fn preflight_timeout(probes: &[(ProbeTarget, ProbeKind)]) -> Duration {
    let longest = probes.iter().map(|(_, kind)| kind.timeout()).max().unwrap_or_default();
    MIN_PREFLIGHT_TIMEOUT.max(longest * 2 + Duration::from_secs(1))
}

pub(super) enum PreflightProgress {
    Waiting,
    Complete,
    /// This probe returned no fresh result.
    TimedOut {
        target: ProbeTarget,
        kind: ProbeKind,
        timeout: Duration,
    },
}

impl ClusterEngine {
    /// Checks the progress of the run's preflight. If that was slow, reads the target's services once more.
    pub(super) fn advance_preflight(&self, run: &mut ActiveRun, poll: &mut PollContext) -> PreflightProgress {
        let RunPhase::Preflight { probes, services_requested_at } = &run.phase else {
            return PreflightProgress::Waiting;
        };
        if !self.action_policy.safety_checks.requires_fresh_data() {
            return PreflightProgress::Complete;
        }
        let now = poll.now.monotonic;
        let timeout = preflight_timeout(probes);
        let has_timed_out = now.duration_since(run.preflight_requested_at) >= timeout;
        let services_probe = (ProbeTarget::Node(self.id.clone(), run.target_node.clone()), ProbeKind::NodeServices);
        let services = self.observation_state.store.latest_observation(&services_probe.0, services_probe.1);

        // The first reading is fresh enough for the safety checks, so the second one does not extend the preflight.
        if let Some(requested_at) = *services_requested_at {
            let has_result = services.is_some_and(|services| services.sent_at >= requested_at);
            return if has_result || has_timed_out { PreflightProgress::Complete } else { PreflightProgress::Waiting };
        }
        match self.check_preflight_complete(probes, run) {
            Err((target, kind)) if has_timed_out => return PreflightProgress::TimedOut { target, kind, timeout },
            Err(_) => return PreflightProgress::Waiting,
            Ok(()) => {}
        }
        // A fence agent may take so long that the other results would be too old for the step.
        let is_quick = |(_, kind): &&(ProbeTarget, ProbeKind)| kind.timeout() < PREFLIGHT_TTL;
        let quick_probes = Vec::from_iter(probes.iter().filter(is_quick).cloned());
        if quick_probes.len() < probes.len() && now.duration_since(run.preflight_requested_at) > MIN_PREFLIGHT_TIMEOUT {
            run.start_preflight(&quick_probes, now, &mut poll.output);
            return PreflightProgress::Waiting;
        }
        let is_outdated = services.is_some_and(|services| {
            matches!(services.outcome, ProbeOutcome::Succeeded(_))
                && now.duration_since(services.finished_at) > MAX_SERVICE_STATE_AGE
        });
        let can_reread = self.action_policy.safety_checks.rereads_services() && probes.contains(&services_probe);
        if !is_outdated || has_timed_out || !can_reread {
            return PreflightProgress::Complete;
        }
        run.phase = RunPhase::Preflight { probes: probes.clone(), services_requested_at: Some(now) };
        poll.output.probes_to_send.push(services_probe);
        PreflightProgress::Waiting
    }

    /// Checks that every preflight probe has returned since it was requested. A run that affects only one service
    /// does not wait for other targets that are known to be unresponsive, because their timeouts would prolong the
    /// outage by seconds. If such a target had recovered, it would respond without that delay.
    fn check_preflight_complete(
        &self,
        probes: &[(ProbeTarget, ProbeKind)],
        run: &ActiveRun,
    ) -> Result<(), (ProbeTarget, ProbeKind)> {
        let await_all = run.playbook.risk_level() > ActionRiskLevel::AffectsOneService;
        let repairs_vip = run.playbook.trigger.rule.layer() == StackLayer::Vip;
        let is_affected = |target: &ProbeTarget| match target {
            ProbeTarget::Vip(_) => repairs_vip,
            target => target.node() == Some(&run.target_node),
        };
        let awaited =
            |(target, _): &&(ProbeTarget, ProbeKind)| await_all || is_affected(target) || !self.is_unresponsive(target);
        require_probe_results_since(
            &self.observation_state.store,
            probes.iter().filter(awaited),
            run.preflight_requested_at,
        )
    }

    /// Whether a finding reports the machine or the VIP as unresponsive, and nothing has contradicted it since.
    fn is_unresponsive(&self, target: &ProbeTarget) -> bool {
        let findings = match target {
            ProbeTarget::Node(_, node) => vec![frozen::RULE.finding_key(node), unreachable::RULE.finding_key(node)],
            ProbeTarget::Vip(_) => {
                vec![FindingKey { rule_name: vip::lost::RULE.name, subject: FindingSubject::Cluster }]
            }
            ProbeTarget::WholeCluster(_) | ProbeTarget::NetworkCheck(_) => Vec::new(),
        };
        findings.iter().filter_map(|key| self.tracked_findings.get(key)).any(|tracked| {
            tracked.debouncer().open_since().is_some()
                && tracked.debouncer().clear_since().is_none()
                && tracked.last_unknown_reason.is_none()
        })
    }
}
