//! Tells the incidents about a poll's outage and repairs, and collects their records.

use std::collections::BTreeSet;
use std::time::Duration;

use super::active_run::{ActiveRun, RunPhase};
use super::playbook_selection::PlaybookEvaluation;
use super::{ClusterEngine, PollContext};
use crate::finding::FindingKey;
use crate::incident::{FindingGraph, InheritedFindingState};
use crate::interface::record::{IncidentState, JournalRecord};
use crate::interface::status::ClusterStatus;
use crate::safety::blocker::{Blocker, UnblockCondition};

/// An incident is unverifiable once its findings have been unknown for this long.
const UNVERIFIABLE_AFTER: Duration = Duration::from_secs(15 * 60);

/// Returns the findings whose playbook waits for `defib ack`.
pub(super) fn findings_awaiting_ack(evaluations: &[PlaybookEvaluation]) -> BTreeSet<FindingKey> {
    let needs_ack = |blocker: &Blocker| blocker.unblock_condition == UnblockCondition::OperatorAck;
    let waiting = evaluations.iter().filter(|evaluation| evaluation.check_results.blockers.iter().any(needs_ack));
    waiting.map(PlaybookEvaluation::trigger_finding_key).collect()
}

impl ClusterEngine {
    /// Returns the records to write, and puts the updated incidents into `status`.
    pub(super) fn update_incidents(
        &mut self,
        status: &mut ClusterStatus,
        open: &FindingGraph,
        exhausted: &BTreeSet<FindingKey>,
        poll: &PollContext,
    ) -> Vec<JournalRecord> {
        let now = poll.now;
        if let Some(repair) = self.started_repair() {
            self.incidents.attach_repair(&repair);
        }
        self.incidents.record_repair_results(&poll.journal_batch.records, now.monotonic);
        let worst_id = status.worst_incident().map(|incident| incident.id.as_str());
        self.incidents.record_outage(status.latest_outage, worst_id, status.is_own_network_down, now.wall);
        let tracked = &self.tracked_findings;
        let unverifiable = |key: &FindingKey| {
            tracked.get(key).is_some_and(|finding| finding.unknown_duration(now.monotonic) >= UNVERIFIABLE_AFTER)
        };
        let run = self.run_state.active_run.as_ref();
        // A run belongs to the incident that contains the finding of the run's node. Once that finding has closed, it
        // belongs to the incident that it was started for.
        let belongs_to = |run: &ActiveRun, id: &str, findings: &BTreeSet<FindingKey>| {
            let key = run.trigger_finding_key();
            if open.contains_key(&key) { findings.contains(&key) } else { run.incident_id.as_deref() == Some(id) }
        };
        let state = |id: &str, findings: &BTreeSet<FindingKey>| match run {
            Some(run) if belongs_to(run, id, findings) => match run.phase {
                RunPhase::AwaitingScheduledStart { .. } | RunPhase::Preflight { .. } => IncidentState::Open,
                RunPhase::Verifying { .. } => IncidentState::Verifying,
                _ => IncidentState::Recovering,
            },
            _ if findings.iter().any(|key| exhausted.contains(key)) => IncidentState::PlaybookExhausted,
            _ if !findings.is_empty() && findings.iter().all(unverifiable) => IncidentState::ResolutionUnknown,
            _ => IncidentState::Open,
        };
        let inherited_state = |key: &FindingKey| match tracked.get(key) {
            None => InheritedFindingState::Unmonitored,
            Some(finding) if finding.lacks_configured_probe() && unverifiable(key) => {
                InheritedFindingState::Unmonitored
            }
            Some(finding) if !finding.is_open_pending_or_unknown() => InheritedFindingState::Absent,
            Some(finding) if finding.lacks_configured_probe() => InheritedFindingState::AwaitingOtherProbes,
            Some(_) => InheritedFindingState::MayBePresent,
        };
        let records = self.incidents.take_records(now, state, inherited_state);
        status.open_incidents = self.incidents.open_incidents();
        records
    }
}
