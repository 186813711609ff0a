//! Reaches a verdict soon after defib has begun to watch a cluster.
//!
//! A finding's opening delay tells a new condition from a passing one. A condition that was there from the start is
//! probably not new, so a few more samples are enough to show it. Playbooks still wait for the whole delay.

use std::collections::BTreeSet;
use std::time::Duration;

use super::follow_up_probes::has_answered_since;
use super::tracked_finding::TrackedFinding;
use super::{ClusterEngine, PollContext};
use crate::diagnosis::DiagnosisRule;
use crate::finding::Severity;
use crate::observation::{
    NodeServices, Observation, ProbeAccessRoute, ProbeFailure, ProbeKind, ProbeOutcome, UnknownStateCause,
};
use crate::reason::UnknownVerdictReason;
use crate::state::store::FIRST_LOOK;
use crate::state::view::ClusterView;
use crate::time::MonotonicTime;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(3);
/// Long enough for two health checks of Talos.
const OPENING_DELAY: Duration = Duration::from_secs(6);

/// Returns when a finding opens whose condition was present from the start; `None` if its usual delay applies.
pub(super) fn opening_time(view: &ClusterView<'_>, rule: &DiagnosisRule) -> Option<MonotonicTime> {
    let delay = if rule.severity == Severity::Advice { Duration::ZERO } else { OPENING_DELAY };
    (view.is_first_look() && rule.normal_duration().is_none_or(|normal| normal < delay))
        .then(|| view.observations.watched_since + delay)
}

/// Returns the probes without any result so far. Until they have one, no condition that they may show is ruled out.
pub(super) fn awaited_probes(view: &ClusterView<'_>) -> Vec<ProbeKind> {
    let is_awaited = |kind: &ProbeKind| {
        view.is_first_look() && !kind.runs_only_on_request() && view.observations.iter().all(|seen| seen.kind != *kind)
    };
    view.settings.enabled_probes.iter().copied().filter(is_awaited).collect()
}

/// Returns the probe of which the finding needs another sample, unless a rate means little over a few seconds.
fn missing_sample(tracked: &TrackedFinding) -> Option<ProbeKind> {
    use ProbeKind::{Apiserver, EtcdMetrics, MachineMetrics};
    match tracked.last_unknown_reason {
        Some(UnknownVerdictReason::SingleSample(EtcdMetrics | MachineMetrics | Apiserver)) => None,
        Some(UnknownVerdictReason::SingleSample(kind)) => Some(kind),
        Some(UnknownVerdictReason::DefibSideFailure { probe, cause: UnknownStateCause::DefibOverloaded }) => {
            Some(probe)
        }
        _ => None,
    }
}

/// A BMC may lock an account that is used too often.
fn may_be_repeated(kind: ProbeKind) -> bool {
    kind.interval() > SAMPLE_INTERVAL && kind != ProbeKind::Power
}

/// Whether the node's driver should be asked again. All probes begin together.
fn was_crowded_out(view: &ClusterView<'_>, latest: &Observation) -> bool {
    matches!(latest.kind.spec().access_route, ProbeAccessRoute::Ssh | ProbeAccessRoute::TalosApi)
        && may_be_repeated(latest.kind)
        && matches!(latest.outcome, ProbeOutcome::Failed(ProbeFailure::Timeout(_)))
        && has_answered_since(view.observations, latest, latest.sent_at)
        && latest.target.node().is_some_and(|node| view.node_probe_data::<NodeServices>(node).is_ok())
}

impl ClusterEngine {
    /// Whether the finding is pending, and will open within the length of a first look if its condition lasts.
    fn may_open_soon(&self, view: &ClusterView<'_>, tracked: &TrackedFinding) -> bool {
        let opens_early = tracked.is_pending_since_first_look() && opening_time(view, tracked.rule).is_some();
        let opens_at = tracked.debouncer().next_transition_at(self.debounce_timing(tracked.rule));
        tracked.is_pending()
            && !tracked.is_kept_pending
            && (opens_early || opens_at.is_some_and(|at| at <= view.now + FIRST_LOOK))
    }

    /// Whether a few more seconds may change the verdict.
    pub(super) fn is_undecided(&self, view: &ClusterView<'_>) -> bool {
        self.tracked_findings.active_or_recent().any(|(_, tracked)| self.may_open_soon(view, tracked))
            || view.is_first_look()
                && (self.tracked_findings.iter().any(|(_, tracked)| missing_sample(tracked).is_some())
                    || view.observations.iter().any(|latest| was_crowded_out(view, latest)))
    }

    /// Repeats the infrequent probes of the undecided findings, so that time alone confirms nothing, and those that
    /// were crowded out.
    pub(super) fn request_second_samples(&mut self, poll: &mut PollContext) {
        let view = self.cluster_view(poll);
        if !view.is_first_look() || poll.fleet.is_defib_overloaded {
            return;
        }
        let mut kinds = BTreeSet::new();
        for (_, tracked) in self.tracked_findings.iter() {
            kinds.extend(missing_sample(tracked));
            if self.may_open_soon(&view, tracked) {
                kinds.extend(tracked.rule.probe_kinds);
            }
        }
        kinds.retain(|kind| may_be_repeated(*kind));
        let is_due = |latest: &&Observation| {
            latest.finished_at + SAMPLE_INTERVAL <= view.now
                && (kinds.contains(&latest.kind) || was_crowded_out(&view, latest))
        };
        let due = view.observations.iter().filter(is_due);
        for (probe, at) in Vec::from_iter(due.map(|latest| ((latest.target.clone(), latest.kind), latest.finished_at)))
        {
            if self.observation_state.expedited_probes.insert(probe.clone(), at) != Some(at) {
                poll.output.probes_to_send.push(probe);
            }
        }
    }
}
