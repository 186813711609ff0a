//! Hands the cluster's [blocking evidence](crate::safety::blocking_evidence) to the journal, and takes it back.

use std::time::Duration;

use super::ClusterEngine;
use crate::safety::action_ledger::TimestampedJournalRow;
use crate::safety::blocking_evidence::BlockingFact;
use crate::time::{ClockReading, MonotonicTime};

impl ClusterEngine {
    pub(super) fn blocking_facts(&self, now: MonotonicTime) -> Vec<BlockingFact> {
        let mut facts = self.observation_state.store.blocking_facts(&self.settings.nodes);
        facts.extend(self.past_runs.circuit_breaker.blocking_facts(now));
        facts.extend(self.past_runs.recent_repairs.blocking_facts());
        facts
    }

    /// Returns the facts to save, unless they are those of the last call.
    pub(super) fn take_changed_blocking_facts(&mut self, now: MonotonicTime) -> Option<Vec<BlockingFact>> {
        let facts = self.blocking_facts(now);
        if self.saved_blocking_facts.as_ref() == Some(&facts) {
            return None;
        }
        let facts = self.saved_blocking_facts.insert(facts);
        Some(facts.iter().map(|fact| fact.on_clock(Duration::ZERO, now.duration_since(MonotonicTime(0)))).collect())
    }

    pub(super) fn restore_saved_facts(&mut self, saved: &TimestampedJournalRow<Vec<BlockingFact>>, now: ClockReading) {
        let age = saved.age.unwrap_or_else(|| now.wall.duration_since(saved.written_at));
        let facts = saved.value.iter().map(|fact| fact.on_clock(now.monotonic.duration_since(MonotonicTime(0)), age));
        self.restore_facts(facts, now.monotonic);
    }

    /// Drops the facts about nodes that are no longer configured, and those that no probe could ever replace.
    pub(super) fn restore_facts(&mut self, facts: impl IntoIterator<Item = BlockingFact>, now: MonotonicTime) {
        let nodes = &self.settings.nodes;
        for fact in facts {
            let is_probed = fact.kind.probe().is_none_or(|kind| self.settings.enabled_probes.contains(&kind));
            if is_probed && fact.node.as_ref().is_none_or(|node| nodes.contains(node)) {
                self.past_runs.circuit_breaker.restore_fact(&fact, nodes);
                self.past_runs.recent_repairs.restore_fact(&fact, &self.action_policy.playbooks);
                self.observation_state.store.restore_fact(fact, now);
            }
        }
    }
}
