//! The journal messages of an incident: the opening message, and subsequent changes.
//!
//! An incident groups the findings (detected problems) that share a root cause. A `TrackedIncident` holds the `current`
//! incident and what was last written about it to the journal.

use std::sync::Arc;

use super::{Incident, TrackedIncident};
use crate::finding::FindingKey;
use crate::interface::record::{Explanation, IncidentCloseReason, IncidentState, JournalRecord};
use crate::time::{HumanDuration, MonotonicTime};

/// Explains [`IncidentCloseReason::Unmonitored`].
pub const UNCONFIRMED_RECOVERY_MESSAGE: &str = "defib cannot confirm the recovery with the current configuration";

impl Incident {
    /// Returns a text such as `12th occurrence in 7m`, or `None` for the first occurrence.
    pub fn describe_recurrence(&self) -> Option<String> {
        if self.times_opened <= 1 {
            return None;
        }
        let suffix = match (self.times_opened % 10, self.times_opened % 100) {
            (_, 11..=13) => "th",
            (1, _) => "st",
            (2, _) => "nd",
            (3, _) => "rd",
            _ => "th",
        };
        let within = HumanDuration(self.last_opened_at.duration_since(self.first_opened_at));
        Some(format!("{}{suffix} occurrence in {within}", self.times_opened))
    }
}

impl TrackedIncident {
    /// Returns the first message after the incident opened.
    pub(super) fn opening_message(&self) -> String {
        if let Some(run) = self.run_behind_all_findings() {
            return format!("expected during repair {run}: {}", join_keys(self.current.open_findings.iter()));
        }
        let prefix = match (self.current.describe_recurrence(), &self.preceding_playbook_run_id) {
            (Some(recurrence), _) => format!("{recurrence}; "),
            (None, Some(run)) => format!("started after repair {run}; "),
            (None, None) => String::new(),
        };
        let others = join_keys(self.current.open_findings.iter().filter(|key| **key != self.current.root_cause));
        let also = if others.is_empty() { others } else { format!("; also detected {others}") };
        let outage = if self.current.explanation.ongoing_outage().is_some() { "; outage started" } else { "" };
        format!("{prefix}root cause is {}{also}{outage}", describe_key(&self.current.root_cause))
    }

    /// Returns the record that this incident was merged into incident `id`.
    pub(super) fn merged_into_record(&self, id: &str, now: MonotonicTime) -> Option<JournalRecord> {
        if !self.is_open() || self.last_journaled_state.is_none() {
            return None;
        }
        // The other incident takes over the outages and the repairs.
        let explanation = Explanation {
            findings: self.current.explanation.findings.clone(),
            ..Explanation::new(self.current.explanation.cause.clone())
        };
        let reason = IncidentCloseReason::MergedInto(id.to_owned());
        Some(closing_record(&self.current.id, reason, Some(&Arc::new(explanation)), &self.describe_end(now)))
    }

    /// Returns a text such as `after 20s`.
    pub(super) fn describe_end(&self, now: MonotonicTime) -> String {
        let duration = HumanDuration(now.duration_since(self.current.last_opened_at));
        if self.predates_defib_restart {
            format!("after at least {duration} (counted from defib's restart)")
        } else {
            format!("after {duration}")
        }
    }
}

pub(super) const RESOLUTION_UNKNOWN_MESSAGE: &str =
    "no probe data for 15m, so defib cannot tell whether the incident is resolved";

/// Describes what changed since the last record.
pub(super) fn describe_changes(previous: &Incident, current: &Incident) -> String {
    let mut parts = Vec::new();
    let old_cause = &previous.explanation.cause;
    let cause = &current.explanation.cause;
    if old_cause.rule_name != cause.rule_name {
        parts.push(format!("root cause changed from {} to {}", describe_key(old_cause), describe_key(cause)));
    }
    let root = &current.root_cause;
    let is_root_named = previous.root_cause.rule_name != root.rule_name;
    if is_root_named && root.rule_name != cause.rule_name {
        parts.push(format!("the remaining problem is {}", describe_key(root)));
    } else if is_root_named && old_cause.rule_name == cause.rule_name {
        parts.push(format!("the root cause is still {}", describe_key(root)));
    }
    if previous.state != current.state {
        parts.push(
            match current.state {
                IncidentState::Recovering => "a repair is in progress",
                IncidentState::Verifying => "the action finished, and defib is checking the result",
                IncidentState::Open if previous.state == IncidentState::Closed => "still active after defib restarted",
                IncidentState::Open if previous.state == IncidentState::ResolutionUnknown => {
                    "probe data is available again"
                }
                IncidentState::Open if previous.state == IncidentState::PlaybookExhausted => {
                    "acknowledged by an operator"
                }
                IncidentState::Open => "no repair is in progress",
                IncidentState::PlaybookExhausted => {
                    "defib will not try another repair until an operator acknowledges the incident; run `defib \
                     explain` for details"
                }
                IncidentState::ResolutionUnknown => RESOLUTION_UNKNOWN_MESSAGE,
                IncidentState::Closed => "resolved",
            }
            .to_owned(),
        );
    }
    let new = current.open_findings.difference(&previous.open_findings).filter(|key| !is_root_named || *key != root);
    let (effects, faults): (Vec<_>, Vec<_>) =
        new.partition(|key| current.explanation.repair_that_caused(key).is_some());
    let detected = join_keys(faults.into_iter());
    let resolved: Vec<&FindingKey> = previous.open_findings.difference(&current.open_findings).collect();
    if !detected.is_empty() {
        parts.push(format!("detected {detected}"));
    }
    if !effects.is_empty() {
        parts.push(format!("expected during the repair: {}", join_keys(effects.into_iter())));
    }
    parts.extend(describe_no_longer_detected(&resolved));
    parts.extend(describe_outage_change(previous, current));
    parts.join("; ")
}

pub(super) fn describe_outage_change(previous: &Incident, current: &Incident) -> Option<String> {
    let before = &previous.explanation;
    let now = &current.explanation;
    Some(match (before.ongoing_outage(), now.outages.last()) {
        _ if before.outages == now.outages => return None,
        (None, Some(outage)) if outage.ended_at.is_none() => "outage started".to_owned(),
        (_, Some(outage)) if outage.ended_at.is_none() => "outage continues".to_owned(),
        _ if now.outage_count() < before.outage_count() => {
            "there was no outage, because defib's own network is down".to_owned()
        }
        (_, last) => format!("outage ended after {}", HumanDuration(last?.duration(last?.started_at))),
    })
}

/// The verb precedes a list, which would otherwise read as a list of new findings until its last words.
pub(super) fn describe_no_longer_detected(keys: &[&FindingKey]) -> Option<String> {
    match keys {
        [] => None,
        [key] => Some(format!("{} is no longer detected", describe_key(key))),
        _ => Some(format!("{} findings are no longer detected ({})", keys.len(), join_keys(keys.iter().copied()))),
    }
}

fn join_keys<'a>(keys: impl Iterator<Item = &'a FindingKey>) -> String {
    keys.map(describe_key).collect::<Vec<_>>().join(", ")
}

/// `apiserver-down on cp1`, or only the name for a finding about the cluster.
fn describe_key(key: &FindingKey) -> String {
    match key.subject.node() {
        Some(node) => format!("{} on {node}", key.rule_name),
        None => key.rule_name.to_owned(),
    }
}

pub(super) fn incident_record(incident: &Incident, text: String) -> JournalRecord {
    JournalRecord::IncidentChanged {
        incident_id: incident.id.clone(),
        state: incident.state,
        root_cause: Some(incident.root_cause.clone()),
        open_findings: incident.open_findings.iter().cloned().collect(),
        close_reason: None,
        explanation: Some(Arc::clone(&incident.explanation)),
        text,
    }
}

/// Returns an incident's last record. `when` describes the time of its end, such as `after 20s`.
pub(super) fn closing_record(
    incident_id: &str,
    reason: IncidentCloseReason,
    explanation: Option<&Arc<Explanation>>,
    when: &str,
) -> JournalRecord {
    let text = match &reason {
        IncidentCloseReason::Resolved => format!("resolved {when}"),
        IncidentCloseReason::Unmonitored => UNCONFIRMED_RECOVERY_MESSAGE.to_owned(),
        IncidentCloseReason::MergedInto(other_id) => format!("merged into {other_id} {when}"),
    };
    JournalRecord::IncidentChanged {
        incident_id: incident_id.to_owned(),
        state: IncidentState::Closed,
        root_cause: None,
        open_findings: Vec::new(),
        close_reason: Some(reason),
        explanation: explanation.cloned(),
        text,
    }
}
