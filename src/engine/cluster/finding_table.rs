//! The table of all findings that a cluster can have: one entry for each rule and subject.
//!
//! A *warning* is a finding that is not a failure.

use std::time::Duration;

use super::observation_significance::depends_on_volatile_values;
use super::tracked_finding::TrackedFinding;
use crate::diagnosis::etcd::member_down;
use crate::diagnosis::{Component, RuleTag};
use crate::finding::{FindingKey, Severity};
use crate::incident::FindingGraph;
use crate::interface::record::JournalRecord;
use crate::observation::{NodeName, ProbeKind};
use crate::time::{ClockReading, MonotonicTime};

/// A warning last seen within this time before a fault masked it may be the cause of that fault.
const WARNING_BEFORE_FAULT_WINDOW: Duration = Duration::from_secs(60);

/// The state of every rule for every subject of a cluster. Fixed in size, and evaluated as a whole at every poll.
#[derive(Default)]
pub(crate) struct FindingTable {
    /// From the lowest layer up.
    entries: Vec<(FindingKey, TrackedFinding)>,
    /// Indices into `entries`, sorted by key.
    by_key: Vec<usize>,
    /// The part of `by_key` for [`FindingTable::active_or_recent`]. A poll scans it a dozen times.
    active_or_recent_by_key: Vec<usize>,
    /// Indices into `entries` for [`FindingTable::findings_using_volatile_values`], by probe kind.
    volatile_value_readers: Vec<Box<[usize]>>,
}

impl FindingTable {
    /// Builds the table from entries ordered from the lowest layer up.
    pub(crate) fn new(mut entries: Vec<(FindingKey, TrackedFinding)>) -> FindingTable {
        entries.shrink_to_fit();
        let mut by_key: Vec<usize> = (0..entries.len()).collect();
        by_key.sort_by_key(|&index| &entries[index].0);
        let readers_of = |kind: &ProbeKind| {
            (0..entries.len()).filter(|&index| depends_on_volatile_values(entries[index].1.rule, *kind)).collect()
        };
        let volatile_value_readers = ProbeKind::ALL.iter().map(readers_of).collect();
        let mut table = FindingTable { entries, by_key, active_or_recent_by_key: Vec::new(), volatile_value_readers };
        table.index_active_or_recent();
        table
    }

    fn index_active_or_recent(&mut self) {
        self.active_or_recent_by_key.clear();
        self.active_or_recent_by_key
            .extend(self.by_key.iter().filter(|&&index| self.entries[index].1.is_active_or_recent()));
    }

    pub(crate) fn into_entries(self) -> impl Iterator<Item = (FindingKey, TrackedFinding)> {
        self.entries.into_iter()
    }

    pub(crate) fn get(&self, key: &FindingKey) -> Option<&TrackedFinding> {
        let found = self
            .by_key
            .binary_search_by(|&index| self.entries.get(index).map(|(entry_key, _)| entry_key).cmp(&Some(key)));
        let index = self.by_key.get(found.ok()?)?;
        self.entries.get(*index).map(|(_, tracked)| tracked)
    }

    /// Iterates in key order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&FindingKey, &TrackedFinding)> {
        self.by_key.iter().filter_map(|&index| self.entries.get(index)).map(|(key, tracked)| (key, tracked))
    }

    /// Iterates in key order over the few findings that are raised, pending or open, or have recovered lately.
    pub(crate) fn active_or_recent(&self) -> impl Iterator<Item = (&FindingKey, &TrackedFinding)> {
        self.active_or_recent_by_key
            .iter()
            .filter_map(|&index| self.entries.get(index))
            .map(|(key, tracked)| (key, tracked))
    }

    /// Iterates over the findings whose verdict may change with a value of this probe kind that changes constantly.
    pub(crate) fn findings_using_volatile_values(
        &self,
        kind: ProbeKind,
    ) -> impl Iterator<Item = (&FindingKey, &TrackedFinding)> {
        let indices = self.volatile_value_readers.get(kind as usize).into_iter().flatten();
        indices.filter_map(|&index| self.entries.get(index)).map(|(key, tracked)| (key, tracked))
    }

    /// Opens pending warnings immediately if something that they explain has failed, because the machine may stop
    /// responding before their debounce time is over. Does the same for findings tagged [`RuleTag::OpensWithEffect`],
    /// except on `node_with_service_repair`, where a service that is starting is the expected result of the repair.
    pub(crate) fn open_pending_causes_early(
        &mut self,
        node_with_service_repair: Option<&NodeName>,
        now: ClockReading,
    ) -> Vec<JournalRecord> {
        let can_open_early = |key: &FindingKey, tracked: &TrackedFinding| {
            let is_under_repair = node_with_service_repair.is_some_and(|node| key.subject.node() == Some(node));
            (tracked.rule.severity == Severity::Risk
                || tracked.rule.has_tag(RuleTag::OpensWithEffect) && !is_under_repair)
                && tracked.debouncer().pending_since().is_some_and(|since| {
                    now.monotonic.duration_since(since) >= tracked.rule.normal_duration().unwrap_or_default()
                })
                && !tracked.is_open_ignoring_flapping()
        };
        let explains = |(key, tracked): &(FindingKey, TrackedFinding)| {
            let mut failed = self
                .active_or_recent()
                .filter(|(_, failure)| failure.is_raised && failure.rule.severity.is_outage_or_degraded());
            can_open_early(key, tracked)
                && failed.any(|(effect, failure)| {
                    tracked.causal_graph_node(key).can_explain(&failure.causal_graph_node(effect))
                })
        };
        let mut due = self.active_or_recent_by_key.clone();
        due.retain(|&index| self.entries.get(index).is_some_and(explains));
        // The journal lists the lowest layer first.
        due.sort_unstable();
        let mut records = Vec::new();
        for index in due {
            let (key, tracked) = &mut self.entries[index];
            records.push(tracked.open_early(key, now));
        }
        records
    }

    /// Returns the open findings that were not observed recently and are contradicted, each with the fault that masks
    /// it, if any. Either the same fault has since ended on another node, or another fault on the same node, in the
    /// same or a lower layer, masks this one. A warning is not in doubt if it is still observed on another node, or was
    /// observed until that fault began.
    pub(crate) fn stale_contradicted_findings(&self) -> impl Iterator<Item = (&FindingKey, Option<&FindingKey>)> {
        let is_observed =
            |tracked: &TrackedFinding| tracked.is_open_ignoring_flapping() && tracked.last_unknown_reason.is_none();
        let mut contradicted = Vec::new();
        for (key, tracked) in self.active_or_recent() {
            let Some(last) = tracked.last_seen_if_stale() else { continue };
            let is_warning = !tracked.rule.severity.is_outage_or_degraded();
            // An etcd alarm is stored in the database, so the exit of the members does not put it in doubt.
            let is_member_exit = |(_, fault): (&FindingKey, &TrackedFinding)| {
                fault.rule.name == member_down::RULE.name && is_observed(fault)
            };
            if tracked.rule.component == Component::EtcdData
                && !is_warning
                && self.active_or_recent().any(is_member_exit)
            {
                continue;
            }
            let same_rule = || {
                self.entries
                    .iter()
                    .filter(|(peer, other)| std::ptr::eq(other.rule, tracked.rule) && peer.subject != key.subject)
            };
            let closed_since = |peer: &TrackedFinding| {
                !peer.is_open_ignoring_flapping()
                    && peer.history().closed_at.is_some_and(|closed| closed.monotonic > last.monotonic)
            };
            let is_lower_fault = |peer: &TrackedFinding| {
                peer.rule.severity.is_outage_or_degraded() && peer.rule.layer() <= tracked.rule.layer()
            };
            let directly_follows_warning = |fault: &TrackedFinding| {
                is_warning && fault.open_since() <= Some(last.monotonic + WARNING_BEFORE_FAULT_WINDOW)
            };
            let masks = |(peer, fault): &(FindingKey, TrackedFinding)| {
                is_observed(fault)
                    && peer.subject == key.subject
                    && peer != key
                    && is_lower_fault(fault)
                    && !directly_follows_warning(fault)
            };
            // The lowest layer comes first in `entries`.
            let masking_index = self.active_or_recent_by_key.iter().filter(|&&index| masks(&self.entries[index])).min();
            let masked_by = masking_index.map(|&index| &self.entries[index].0);
            let is_confirmed = is_warning && same_rule().any(|(_, peer)| is_observed(peer));
            let is_contradicted = masked_by.is_some() || same_rule().any(|(_, peer)| closed_since(peer));
            if is_contradicted && !is_confirmed {
                contradicted.push((key, masked_by));
            }
        }
        contradicted.into_iter()
    }

    /// Returns the keys of the active or recent findings that match `condition`, in key order.
    pub(crate) fn active_or_recent_keys_where(
        &self,
        condition: fn(&TrackedFinding) -> bool,
    ) -> impl Iterator<Item = FindingKey> {
        self.active_or_recent().filter(move |(_, tracked)| condition(tracked)).map(|(key, _)| key.clone())
    }

    /// Calls `update` for every entry, from the lowest layer up.
    pub(crate) fn update_all(&mut self, mut update: impl FnMut(&FindingKey, &mut TrackedFinding)) {
        for (key, tracked) in &mut self.entries {
            update(key, tracked);
        }
        self.index_active_or_recent();
    }

    /// Adds the current causes of each open finding to its `causes_since_opening`.
    pub(crate) fn record_causes(&mut self, graph: &FindingGraph, now: MonotonicTime) {
        let repeating = self.active_or_recent().filter(|(_, tracked)| tracked.history().repeating_since.is_some());
        let expected_back = Vec::from_iter(repeating.map(|(key, _)| key.clone()));
        for &index in &self.active_or_recent_by_key {
            let (key, tracked) = &mut self.entries[index];
            tracked.record_causes(key, graph, &expected_back, now);
        }
    }
}
