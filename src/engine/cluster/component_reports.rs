//! Requests and receives the reports for `component_evidence`.

use std::time::Duration;

use super::{ClusterEngine, ObservationState, PollContext, RunPhase};
use crate::interface::status::ClusterStatus;
use crate::observation::{Observation, ProbeData, ProbeKind, ProbeOutcome, ProbeTarget};
use crate::time::{ClockReading, MonotonicTime};

/// No report is requested in this first part of a verification, because the restarted component needs the CPU.
const DELAY_AFTER_REPAIR: Duration = Duration::from_secs(15);

impl ClusterEngine {
    pub(super) fn record_component_report(&mut self, observation: Observation, now: ClockReading) {
        let Some(node) = observation.target.node() else { return };
        let ProbeOutcome::Succeeded(ProbeData::ComponentReport(report)) = observation.outcome else {
            return self.observation_state.component_evidence.record_failed_report(node, now.monotonic);
        };
        let read_at = now.wall.earlier_by(now.monotonic.duration_since(observation.sent_at));
        let ObservationState { component_evidence, store, .. } = &mut self.observation_state;
        store.denials.record_report(node, &report, observation.sent_at);
        store.vip_manager_history.record_report(node, &report, observation.sent_at);
        let changes = component_evidence.record_report(node, report, read_at);
        store.change_tracker.add_changes(changes);
        store.rejected_settings.insert(node.clone(), component_evidence.rejected_settings(node));
    }

    pub(super) fn update_component_evidence(&mut self, status: &mut ClusterStatus, poll: &mut PollContext) {
        let ObservationState { component_evidence, store, .. } = &mut self.observation_state;
        status.component_evidence = component_evidence.update(status, store);
        let active_run = self.run_state.active_run.as_ref();
        let is_postponed = active_run.is_some_and(|run| should_postpone_reports(&run.phase, poll.now.monotonic));
        if is_postponed || !self.settings.enabled_probes.contains(&ProbeKind::ComponentReport) {
            return;
        }
        for node in &self.settings.nodes {
            if component_evidence.take_due_report_request(node, store, poll.now.monotonic) {
                let target = ProbeTarget::Node(self.id.clone(), node.clone());
                poll.output.probes_to_send.push((target, ProbeKind::ComponentReport));
            }
        }
    }
}

/// Whether a report would compete with a run's preflight probes, its steps, or the component that it restarted.
fn should_postpone_reports(phase: &RunPhase, now: MonotonicTime) -> bool {
    match phase {
        RunPhase::AwaitingScheduledStart { .. } => false,
        RunPhase::Verifying { step_ended_at, .. } => now < *step_ended_at + DELAY_AFTER_REPAIR,
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_resume_during_a_long_verification() {
        let phase = RunPhase::Verifying { step_ended_at: MonotonicTime(60_000), findings_clear_since: None };
        assert!(should_postpone_reports(&phase, MonotonicTime(70_000)));
        assert!(!should_postpone_reports(&phase, MonotonicTime(80_000)));
    }
}
