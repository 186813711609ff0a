//! Resumes or closes the incidents that an earlier defib process left open.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::messages::{RESOLUTION_UNKNOWN_MESSAGE, closing_record};
use super::{FindingGraph, Incident, IncidentTracker, OpenIncident, TrackedIncident};
use crate::finding::FindingKey;
use crate::interface::record::{IncidentCloseReason, IncidentState, JournalRecord};
use crate::time::{ClockReading, UnixMs};

/// What this process knows about a finding of an inherited incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InheritedFindingState {
    Absent,
    MayBePresent,
    /// The configuration lacks a probe that the finding needs.
    Unmonitored,
    /// Like `Unmonitored`, but the finding's other probes may still show it.
    AwaitingOtherProbes,
}

impl InheritedFindingState {
    pub(super) fn lacks_configured_probe(self) -> bool {
        matches!(self, InheritedFindingState::Unmonitored | InheritedFindingState::AwaitingOtherProbes)
    }
}

impl IncidentTracker {
    /// Continues the incidents of an earlier process under their old IDs, if one of their findings is open again.
    pub(super) fn resume_inherited(&mut self, graph: &FindingGraph, now: ClockReading) {
        let is_open_again = |incident: &OpenIncident| incident.findings.iter().any(|key| graph.contains_key(key));
        let (reopened, unseen): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.inherited_incidents).into_iter().partition(is_open_again);
        self.inherited_incidents = unseen;
        for OpenIncident { id, root_cause, findings, explanation } in reopened {
            let mut tracked = TrackedIncident::new(id, root_cause, None, now);
            tracked.last_seen = findings.iter().map(|key| (key.clone(), now.monotonic)).collect();
            if let Some(explanation) = explanation {
                tracked.had_outage = !explanation.outages.is_empty();
                tracked.current.explanation = Arc::new(explanation);
            }
            // Forces the repair state to be written again.
            tracked.last_journaled_state =
                Some(Incident { open_findings: findings, state: IncidentState::Closed, ..tracked.current.clone() });
            tracked.predates_defib_restart = true;
            self.tracked.push(tracked);
        }
    }

    /// Closes the incidents of an earlier process if all their findings are absent or unmonitored. Records an unknown
    /// state once.
    pub(super) fn close_or_keep_inherited(
        &mut self,
        state_of: &impl Fn(&str, &BTreeSet<FindingKey>) -> IncidentState,
        finding_state: impl Fn(&FindingKey) -> InheritedFindingState,
        now: UnixMs,
        records: &mut Vec<JournalRecord>,
    ) {
        self.inherited_incidents.retain_mut(|open| {
            let any_finding_is = |state| open.findings.iter().any(|key| finding_state(key) == state);
            let persists = any_finding_is(InheritedFindingState::MayBePresent)
                || any_finding_is(InheritedFindingState::AwaitingOtherProbes);
            if !persists {
                let reason = if any_finding_is(InheritedFindingState::Unmonitored) {
                    IncidentCloseReason::Unmonitored
                } else {
                    IncidentCloseReason::Resolved
                };
                open.explanation.iter_mut().for_each(|explanation| explanation.end_outage(now));
                let explanation = open.explanation.take().map(Arc::new);
                records.push(closing_record(
                    &open.id,
                    reason,
                    explanation.as_ref(),
                    "(not seen since defib restarted)",
                ));
            } else if state_of(&open.id, &open.findings) == IncidentState::ResolutionUnknown
                && self.resolution_unknown_incident_ids.insert(open.id.clone())
            {
                records.push(JournalRecord::IncidentChanged {
                    incident_id: open.id.clone(),
                    state: IncidentState::ResolutionUnknown,
                    root_cause: Some(open.root_cause.clone()),
                    open_findings: open.findings.iter().cloned().collect(),
                    close_reason: None,
                    explanation: open.explanation.clone().map(Arc::new),
                    text: RESOLUTION_UNKNOWN_MESSAGE.to_owned(),
                });
            }
            persists
        });
    }
}
