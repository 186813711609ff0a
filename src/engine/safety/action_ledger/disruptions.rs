//! Looks up the actions that interrupted a machine, such as reboots.

use std::time::Duration;

use super::{ActionLedger, LedgerEntry, MAX_RATE_LIMIT_WINDOW, run_ages_within};
use crate::action::ActionRiskLevel;
use crate::time::ClockReading;

impl ActionLedger {
    /// The ages of the runs that interrupted a machine, or may have.
    pub(crate) fn disruptive_run_ages(&self, now: ClockReading) -> impl Iterator<Item = Duration> {
        run_ages_within(self.disruptive_entries(), MAX_RATE_LIMIT_WINDOW, now).into_iter()
    }

    /// The age of the newest step that interrupted this node's machine, or may have.
    pub(crate) fn last_disruption_age(&self, node: &str, now: ClockReading) -> Option<Duration> {
        let on_node = self.disruptive_entries().filter(|entry| entry.reservation.node == node);
        on_node.map(|entry| entry.age.as_of(now)).min()
    }

    fn disruptive_entries(&self) -> impl Iterator<Item = &LedgerEntry> {
        self.entries.iter().filter(|entry| entry.reservation.risk_level >= ActionRiskLevel::InterruptsMachine)
    }
}
