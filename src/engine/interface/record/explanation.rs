//! The explanation of an incident. The engine keeps it up to date and journals it, and every view prints it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::RunOutcome;
use crate::action::ActionOnNode;
use crate::finding::FindingKey;
use crate::time::UnixMs;

/// An incident lists this many outages. Earlier ones are only counted.
const MAX_LISTED_OUTAGES: usize = 32;
/// Earlier runs still have their own journal records.
const MAX_LISTED_REPAIRS: usize = 64;

/// The nodes' metrics are read at different times, so one event shows on each within this time.
const SAME_EVENT_SPREAD: Duration = Duration::from_secs(15);

/// What caused an incident, what followed from that, and what defib did. It covers all occurrences of the incident.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The overall cause. No other finding explains it, and it may have ended.
    pub cause: FindingKey,
    /// All findings, including closed ones. Their links form no cycle.
    pub findings: BTreeMap<FindingKey, ExplainedFinding>,
    /// The latest outages, the oldest first.
    pub outages: Vec<OutagePeriod>,
    pub earlier_outage_count: u32,
    pub earlier_downtime: Duration,
    /// The latest repairs, the oldest first.
    pub repairs: Vec<Repair>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExplainedFinding {
    /// When it first began, according to its evidence.
    pub onset: UnixMs,
    /// How often it has been part of the incident.
    pub occurrences: u32,
    /// The findings that have directly explained it.
    pub causes: BTreeSet<FindingKey>,
    /// The run whose action it is an expected effect of.
    pub effect_of_run: Option<String>,
}

/// The start and the end of an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutagePeriod {
    /// When the first evidence was observed.
    pub started_at: UnixMs,
    /// When defib confirmed the end; `None` while the outage lasts.
    pub ended_at: Option<UnixMs>,
}

impl OutagePeriod {
    /// Returns the duration, up to `now` if the outage lasts.
    pub fn duration(self, now: UnixMs) -> Duration {
        self.ended_at.unwrap_or(now).duration_since(self.started_at)
    }
}

/// A run that may change the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Repair {
    pub run_id: String,
    pub playbook: String,
    pub action: ActionOnNode,
    /// The action has reached its target, or may have.
    pub was_executed: bool,
    /// `None` while the run lasts.
    pub outcome: Option<RunOutcome>,
}

impl Repair {
    /// Whether the action was carried out and did not help.
    pub fn has_failed(&self) -> bool {
        self.was_executed && matches!(self.outcome, Some(RunOutcome::Failed | RunOutcome::FindingRecurred))
    }
}

impl Explanation {
    /// Returns an explanation without findings, outages or repairs.
    pub fn new(cause: FindingKey) -> Explanation {
        Explanation {
            cause,
            findings: BTreeMap::new(),
            outages: Vec::new(),
            earlier_outage_count: 0,
            earlier_downtime: Duration::ZERO,
            repairs: Vec::new(),
        }
    }

    /// Returns the cause on every node that has had it for no other reason.
    pub fn cause_instances(&self) -> impl Iterator<Item = (&FindingKey, &ExplainedFinding)> {
        self.findings.iter().filter(|(key, finding)| {
            **key == self.cause
                || key.rule_name == self.cause.rule_name && finding.causes.is_empty() && finding.effect_of_run.is_none()
        })
    }

    /// Returns the nodes that have had the cause. Empty if it is about the whole cluster.
    pub fn cause_nodes(&self) -> Vec<&str> {
        let keys = self.cause_instances().map(|(key, _)| key).chain([&self.cause]);
        Vec::from_iter(BTreeSet::from_iter(keys.filter_map(|key| key.subject.node()).map(String::as_str)))
    }

    /// Returns how often the cause has occurred. What began on several nodes together is one event.
    pub fn cause_occurrences(&self) -> u32 {
        let mut instances = Vec::from_iter(self.cause_instances().map(|(_, finding)| finding));
        instances.sort_by_key(|finding| finding.onset);
        let events =
            instances.chunk_by(|earlier, later| later.onset.duration_since(earlier.onset) <= SAME_EVENT_SPREAD);
        events.filter_map(|nodes| nodes.iter().map(|finding| finding.occurrences).max()).fold(0, u32::saturating_add)
    }

    /// Returns the direct and indirect causes of a finding.
    pub fn all_causes<'a>(&'a self, effect: &FindingKey) -> BTreeSet<&'a FindingKey> {
        let causes_of = |key: &FindingKey| self.findings.get(key).into_iter().flat_map(|finding| &finding.causes);
        let mut reached = BTreeSet::new();
        let mut pending = Vec::from_iter(causes_of(effect));
        while let Some(cause) = pending.pop() {
            if reached.insert(cause) {
                pending.extend(causes_of(cause));
            }
        }
        reached
    }

    /// Returns the repair that a finding is an expected effect of.
    pub fn repair_that_caused(&self, key: &FindingKey) -> Option<&Repair> {
        let run_id = self.findings.get(key)?.effect_of_run.as_ref()?;
        self.repairs.iter().find(|repair| repair.run_id == *run_id)
    }

    pub fn ongoing_outage(&self) -> Option<OutagePeriod> {
        self.outages.last().copied().filter(|outage| outage.ended_at.is_none())
    }

    pub fn outage_count(&self) -> u32 {
        self.earlier_outage_count.saturating_add(u32::try_from(self.outages.len()).unwrap_or(u32::MAX))
    }

    /// Returns the total duration of all outages, up to `now` if one lasts.
    pub fn downtime(&self, now: UnixMs) -> Duration {
        self.outages.iter().map(|outage| outage.duration(now)).fold(self.earlier_downtime, Duration::saturating_add)
    }

    /// Ends the ongoing outage, if there is one.
    pub fn end_outage(&mut self, at: UnixMs) {
        if let Some(outage) = self.outages.last_mut() {
            outage.ended_at.get_or_insert(at.max(outage.started_at));
        }
    }

    pub(crate) fn add_repair(&mut self, repair: Repair) {
        self.repairs.drain(..self.repairs.len().saturating_sub(MAX_LISTED_REPAIRS - 1));
        self.repairs.push(repair);
    }

    /// Adds an outage, and joins it with those that it touches.
    pub(crate) fn add_outage(&mut self, outage: OutagePeriod) {
        self.outages.push(outage);
        self.outages.sort_by_key(|outage| outage.started_at);
        self.outages.dedup_by(|later, earlier| {
            let touches = earlier.ended_at.is_none_or(|end| later.started_at <= end);
            if touches {
                earlier.ended_at = earlier.ended_at.zip(later.ended_at).map(|(first, second)| first.max(second));
            }
            touches
        });
        if self.outages.len() > MAX_LISTED_OUTAGES {
            let oldest = self.outages.remove(0);
            self.earlier_outage_count = self.earlier_outage_count.saturating_add(1);
            self.earlier_downtime = self.earlier_downtime.saturating_add(oldest.duration(oldest.started_at));
        }
    }
}
