//! Rate limits for repairs: sliding windows over the *reservations*, the journal rows that defib writes before each
//! step that changes something. A *run* is one execution of a playbook.
//!
//! A reservation counts from the moment it is written, even if its step failed, was withdrawn or has an unknown result.
//! While the process runs, everything ages by the monotonic clock, so no wall clock jump frees a window early. The age
//! at startup has two sources. If defib's host has not rebooted since, it is the host's uptime. Otherwise it is
//! the wall clock, and a future timestamp counts as made at startup. A reservation can look older than it is only if
//! the wall clock was set forward *and* defib's host rebooted. `journal` owns the file.

mod budget;
mod cpu_weight;
mod disruptions;

use std::collections::BTreeMap;
use std::time::Duration;

pub use cpu_weight::is_reservation_never_pruned;

use crate::action::{Action, ActionRiskLevel, RestartableService};
use crate::finding::FindingSubject;
use crate::interface::record::{RunOutcome, StepOutcome};
use crate::observation::{ClusterId, NodeName};
use crate::reason::ReasonMessage;
use crate::safety::rate_limit::{DisruptiveRepairLimits, PlaybookLimits, RateLimit};
use crate::time::{ClockReading, MonotonicTime, UnixMs};

/// One step that counts against the rate limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepReservation {
    pub cluster: ClusterId,
    pub node: NodeName,
    pub playbook: String,
    /// The run. Several steps of one run count once.
    pub run_id: String,
    pub risk_level: ActionRiskLevel,
    /// The wall clock time of the reservation.
    pub reserved_at: UnixMs,
    /// The age when the journal was read, by the host's uptime. `None` if only the timestamp is known.
    pub age_at_journal_load: Option<Duration>,
    /// How its run ended, as far as is known.
    pub repair_status: RepairStatus,
    /// The step as in its playbook, such as `restart-service kubelet`; empty if the journal lacks it.
    pub action_text: String,
    /// Set if the step restarts a service and its outcome is unknown.
    pub restart_with_unknown_outcome: Option<UnconfirmedRestart>,
    /// The step was refused, failed, or never started.
    pub changed_nothing: bool,
}

/// Whether a run repaired the finding that triggered it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RepairStatus {
    /// The journal has no end of the run: it may still be in progress or waiting for verification.
    #[default]
    Unverified,
    /// The run helped, or its step was not carried out. Either way, it does not delay the playbook.
    FixedOrNotApplied,
    /// The finding was still open at the end.
    Ineffective,
    /// The finding had closed, and opened again soon.
    Recurred,
}

impl RepairStatus {
    /// The status of a run, from its end and from whether it left a finding open.
    pub fn from_run_end(outcome: RunOutcome, left_open: bool) -> RepairStatus {
        match outcome {
            RunOutcome::FindingRecurred => RepairStatus::Recurred,
            RunOutcome::Failed if left_open => RepairStatus::Ineffective,
            RunOutcome::Interrupted => RepairStatus::Ineffective,
            _ => RepairStatus::FixedOrNotApplied,
        }
    }
}

/// A service restart with an unknown outcome. The service may still be stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnconfirmedRestart {
    pub service: RestartableService,
    /// This process is still waiting for the outcome.
    pub is_outcome_awaited: bool,
    /// The cluster has been paused since.
    pub was_cluster_paused_since: bool,
}

impl UnconfirmedRestart {
    /// Creates the entry for an action that is being reserved; `None` if the action restarts no service.
    pub fn from_action(action: &Action) -> Option<UnconfirmedRestart> {
        match action {
            Action::RestartService { service, .. } => Some(UnconfirmedRestart {
                service: *service,
                is_outcome_awaited: false,
                was_cluster_paused_since: false,
            }),
            _ => None,
        }
    }
}

/// The newest action on a node, if it is a service restart with an unknown outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct InterruptedRestart<'a> {
    pub(crate) run_id: &'a str,
    pub(crate) service: RestartableService,
    /// How long ago it was reserved.
    pub(crate) age: Duration,
    /// The cluster has been paused since.
    pub(crate) was_cluster_paused_since: bool,
}

/// A reservation and its age.
#[derive(Clone, Debug)]
struct LedgerEntry {
    reservation: StepReservation,
    age: MonotonicAge,
    predates_defib_restart: bool,
    /// The result of its step is known, or will never be known.
    has_step_ended: bool,
}

/// An age measured at one instant, which then advances with the monotonic clock.
#[derive(Clone, Copy, Debug)]
struct MonotonicAge {
    initial: Duration,
    measured_at: MonotonicTime,
}

impl MonotonicAge {
    /// Creates the age of a row that an earlier process wrote. If only its timestamp is known, the wall clock at
    /// startup decides, and a future timestamp counts as made at startup.
    fn from_earlier_process(age: Option<Duration>, stamp: UnixMs, now: ClockReading) -> MonotonicAge {
        MonotonicAge { initial: age.unwrap_or_else(|| now.wall.duration_since(stamp)), measured_at: now.monotonic }
    }

    fn as_of(self, now: ClockReading) -> Duration {
        self.initial + now.monotonic.duration_since(self.measured_at)
    }
}

/// A journal row with its write time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimestampedJournalRow<T> {
    pub value: T,
    /// When it was written, by the wall clock.
    pub written_at: UnixMs,
    /// How long ago it was written, by the host's uptime; `None` if only the timestamp is known.
    pub age: Option<Duration>,
}

/// An operator's acknowledgement that lets a playbook run on a node again after too many ineffective runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExhaustedPlaybookAck {
    pub cluster: ClusterId,
    pub playbook: String,
    pub node: NodeName,
}

/// All reservations that still count for a limit.
#[derive(Clone, Debug)]
pub struct ActionLedger {
    entries: Vec<LedgerEntry>,
    acks: BTreeMap<(String, NodeName), MonotonicAge>,
    /// Both clocks when the ledger was opened.
    opened_at: ClockReading,
}

/// Whether the limits allow one more run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RateLimitDecision {
    /// The limits that block. If no limit blocks, how much of each is used.
    pub reason: ReasonMessage,
    /// How long the limits block the run; `None` if they allow it.
    pub retry_after: Option<Duration>,
    /// The playbook ran so often without lasting success that an operator must acknowledge it first.
    pub has_too_many_repeated_runs: bool,
}

/// A request for one more run within the limits.
#[derive(Clone, Copy, Debug)]
pub struct RateLimitRequest<'a> {
    pub cluster: &'a ClusterId,
    pub node: &'a NodeName,
    pub playbook: &'a str,
    /// The playbook's own limits.
    pub playbook_limits: &'a PlaybookLimits,
    /// The playbook's only step that is not read-only, if any.
    pub mutating_step: Option<&'a Action>,
    /// How often machines may be rebooted.
    pub disruption_limits: DisruptiveRepairLimits,
    /// How much of that limit all clusters have used.
    pub fleet_disruption_usage: RateLimitWindowUsage,
}

/// How much of a window is used, counted over several ledgers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RateLimitWindowUsage {
    /// Runs within the window.
    pub run_count: usize,
    /// How long the window stays full; `None` if it is not full.
    pub time_until_available: Option<Duration>,
}

impl RateLimitWindowUsage {
    /// Computes the usage from the ages of runs.
    pub fn from_run_ages(ages: impl Iterator<Item = Duration>, limit: RateLimit) -> RateLimitWindowUsage {
        let window = SlidingWindow::from_ages(ages.filter(|age| *age < limit.window).collect(), limit);
        RateLimitWindowUsage { run_count: window.run_count, time_until_available: window.time_until_available }
    }
}

/// One sliding window of a playbook's limits, and how much of it is used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlaybookRateLimitUsage {
    pub playbook: String,
    /// A node, or the cluster as a whole.
    pub subject: FindingSubject,
    /// Runs within the window. This exceeds `max_runs` only if an operator ignored the limit.
    pub run_count: u32,
    pub max_runs: u32,
    /// The length of the window.
    pub window: Duration,
    /// When a full window allows a run again; `None` if it does now, or never does.
    pub available_at: Option<MonotonicTime>,
    /// The playbook ran so often on this node without lasting success that an operator must acknowledge it first,
    /// regardless of the window.
    pub needs_ack_after_repeated_runs: bool,
}

impl PlaybookRateLimitUsage {
    /// How many more runs are possible.
    pub fn remaining_runs(&self) -> u32 {
        if self.needs_ack_after_repeated_runs { 0 } else { self.max_runs.saturating_sub(self.run_count) }
    }
}

/// A playbook that completes an interrupted restart is named with this prefix and the ID of the interrupted run. The
/// name cannot clash with a playbook file's, which has no spaces.
pub(crate) const FINISH_RESTART_PLAYBOOK_PREFIX: &str = "repair of ";

/// Older reservations are forgotten, so no limit may have a longer window.
pub const MAX_RATE_LIMIT_WINDOW: Duration = Duration::from_secs(30 * 24 * 3600);

/// The shortest time between two disruptive steps in one cluster, whatever their playbooks and nodes.
pub const MIN_DISRUPTION_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// A playbook that ran this often on a node within [`REPEATED_RUN_WINDOW`], even successfully, fixes nothing for
/// long. It is *exhausted*: it does not run there again until an operator acknowledges it.
pub const MAX_REPEATED_RUNS: usize = 5;

/// See [`MAX_REPEATED_RUNS`].
pub const REPEATED_RUN_WINDOW: Duration = Duration::from_secs(24 * 3600);

/// A playbook that did not help on one node waits this long before it runs on another node, because it would probably
/// not help there either. If its finding came back after it had helped, it waits on all nodes. In real outages, the
/// same restart went from node to node while the cause, a missing image or a slow disk, affected all of them.
pub const INEFFECTIVE_RUN_BACKOFF: Duration = Duration::from_secs(3_600);

/// How long defib waits for a step that an earlier process reserved and that may have interrupted a machine or its
/// data.
pub(crate) const UNVERIFIED_DISRUPTION_TIMEOUT: Duration = Duration::from_secs(15 * 60);

impl ActionLedger {
    fn entries_in(&self, cluster: &str) -> impl Iterator<Item = &LedgerEntry> {
        self.entries.iter().filter(move |entry| entry.reservation.cluster == cluster)
    }

    fn entries_for(&self, cluster: &str, node: &str, playbook: &str) -> impl Iterator<Item = &LedgerEntry> {
        self.entries_in(cluster)
            .filter(move |entry| entry.reservation.node == node && entry.reservation.playbook == playbook)
    }

    /// How long ago a playbook's newest run on a node was reserved; `None`: there is no run that is still remembered.
    pub fn last_run_age(
        &self,
        cluster: &ClusterId,
        node: &NodeName,
        playbook: &str,
        now: ClockReading,
    ) -> Option<Duration> {
        self.entries_for(cluster, node, playbook).map(|entry| entry.age.as_of(now)).min()
    }

    /// Opens the ledger with the reservations of earlier processes and the operators' acknowledgements.
    pub fn from_saved_reservations(
        reservations: Vec<StepReservation>,
        acks: &[TimestampedJournalRow<ExhaustedPlaybookAck>],
        now: ClockReading,
    ) -> ActionLedger {
        let to_entry = |saved: StepReservation| LedgerEntry {
            age: MonotonicAge::from_earlier_process(saved.age_at_journal_load, saved.reserved_at, now),
            reservation: saved,
            predates_defib_restart: true,
            has_step_ended: true,
        };
        let ack = |ack: &TimestampedJournalRow<ExhaustedPlaybookAck>| {
            (
                (ack.value.playbook.clone(), ack.value.node.clone()),
                MonotonicAge::from_earlier_process(ack.age, ack.written_at, now),
            )
        };
        ActionLedger {
            entries: reservations.into_iter().map(to_entry).collect(),
            acks: acks.iter().map(ack).collect(),
            opened_at: now,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Adds a new reservation. It counts at once, even before it is durable.
    pub fn reserve(&mut self, reservation: StepReservation, now: ClockReading) {
        self.entries
            .retain(|entry| entry.age.as_of(now) <= MAX_RATE_LIMIT_WINDOW || entry.reservation.raises_cpu_weight());
        let age = MonotonicAge { initial: Duration::ZERO, measured_at: now.monotonic };
        self.entries.push(LedgerEntry { reservation, age, predates_defib_restart: false, has_step_ended: false });
    }

    /// Records the outcome of a run's mutating step.
    pub(crate) fn record_step_outcome(&mut self, run: &str, outcome: &StepOutcome) {
        let Some(entry) = self.entries.iter_mut().rev().find(|entry| entry.reservation.run_id == run) else { return };
        entry.has_step_ended = true;
        entry.reservation.changed_nothing = outcome.changed_nothing();
        if !matches!(outcome, StepOutcome::Unknown(_)) {
            entry.reservation.restart_with_unknown_outcome = None;
        } else if let Some(restart) = &mut entry.reservation.restart_with_unknown_outcome {
            restart.is_outcome_awaited = false;
        }
    }

    /// Records that the cluster was paused, so an operator may be working on it.
    pub(crate) fn note_operator_may_be_working(&mut self) {
        for entry in &mut self.entries {
            if let Some(restart) = &mut entry.reservation.restart_with_unknown_outcome {
                restart.was_cluster_paused_since = true;
            }
        }
    }

    /// Returns the newest action on a node, if it is a service restart whose outcome is unknown and no longer awaited.
    /// A repair of that restart does not count as a newer action.
    pub(crate) fn interrupted_restart(
        &self,
        cluster: &ClusterId,
        node: &NodeName,
        now: ClockReading,
    ) -> Option<InterruptedRestart<'_>> {
        let on_node = |entry: &&LedgerEntry| entry.reservation.node == *node && entry.reservation.cluster == *cluster;
        let entries = self
            .entries
            .iter()
            .rev()
            .filter(on_node)
            .filter(|entry| !entry.reservation.playbook.starts_with(FINISH_RESTART_PLAYBOOK_PREFIX));
        let newest = entries.min_by_key(|entry| entry.age.as_of(now))?;
        let UnconfirmedRestart { service, was_cluster_paused_since, is_outcome_awaited } =
            newest.reservation.restart_with_unknown_outcome?;
        if is_outcome_awaited {
            return None;
        }
        Some(InterruptedRestart {
            run_id: &newest.reservation.run_id,
            service,
            age: newest.age.as_of(now),
            was_cluster_paused_since,
        })
    }

    /// Acknowledges a playbook on a node: its earlier runs there no longer exhaust it.
    pub fn acknowledge(&mut self, playbook: String, node: NodeName, now: ClockReading) {
        self.acks.insert((playbook, node), MonotonicAge { initial: Duration::ZERO, measured_at: now.monotonic });
    }

    pub fn record_repair_status(&mut self, run: &str, effect: RepairStatus) {
        for entry in &mut self.entries {
            if entry.reservation.run_id == run {
                entry.reservation.repair_status = effect;
            }
        }
    }

    /// How long ago a playbook's newest run without success on this node was reserved. `None` if that was long ago, or
    /// if an operator has acknowledged anything on the node since.
    pub fn last_ineffective_run_age(
        &self,
        cluster: &ClusterId,
        node: &NodeName,
        playbook: &str,
        now: ClockReading,
    ) -> Option<Duration> {
        let ack_age =
            self.acks.iter().filter(|((_, acked_node), _)| acked_node == node).map(|(_, ack)| ack.as_of(now)).min();
        let failed = self
            .entries_for(cluster, node, playbook)
            .filter(|entry| entry.reservation.repair_status == RepairStatus::Ineffective);
        let ages = failed.map(|entry| entry.age.as_of(now)).filter(|age| ack_age.is_none_or(|ack_age| *age < ack_age));
        ages.filter(|age| *age < INEFFECTIVE_RUN_BACKOFF).min()
    }

    /// Returns the run that delays a playbook on this node, and the remaining wait. That run used the same playbook or
    /// the same step, and did not help, or its finding recurred. An operator's acknowledgement ends the wait.
    pub fn ineffective_run_backoff(
        &self,
        cluster: &ClusterId,
        node: &NodeName,
        playbook: &str,
        action: Option<&str>,
        now: ClockReading,
    ) -> Option<(&StepReservation, Duration)> {
        let applies = |entry: &&LedgerEntry| match entry.reservation.repair_status {
            // Each machine has its own CPU weight, so a failure on one says nothing about the others.
            RepairStatus::Ineffective => entry.reservation.node != *node && !entry.reservation.raises_cpu_weight(),
            RepairStatus::Recurred => true,
            RepairStatus::Unverified | RepairStatus::FixedOrNotApplied => false,
        };
        let same_repair = |entry: &LedgerEntry| {
            entry.reservation.playbook == playbook
                || action.is_some_and(|action| entry.reservation.action_text == action)
        };
        let matches = |entry: &&LedgerEntry| entry.reservation.cluster == *cluster && same_repair(entry);
        let remaining = |entry: &'_ LedgerEntry| {
            let age = entry.age.as_of(now);
            let ack_age = self
                .acks
                .get(&(entry.reservation.playbook.clone(), entry.reservation.node.clone()))
                .map(|ack| ack.as_of(now));
            if ack_age.is_some_and(|ack_age| ack_age <= age) { None } else { INEFFECTIVE_RUN_BACKOFF.checked_sub(age) }
        };
        let waits = self
            .entries
            .iter()
            .filter(matches)
            .filter(applies)
            .filter_map(|entry| Some((&entry.reservation, remaining(entry)?)));
        waits.filter(|(_, remaining)| !remaining.is_zero()).max_by_key(|(_, remaining)| *remaining)
    }

    /// Returns the timestamp for a reservation made at `now`. It is never earlier than the monotonic clock allows, so
    /// the reservation does not look old to a later process if the wall clock was set back.
    pub fn reservation_timestamp(&self, now: ClockReading) -> UnixMs {
        now.wall.max(self.opened_at.wall.later_by(now.monotonic.duration_since(self.opened_at.monotonic)))
    }

    /// How long ago an earlier process last reserved a step of at least `min_risk_level` in this cluster, for a run
    /// that has no end in the journal. Ignores `resumed_run_id`, the run that the caller is about to complete.
    pub fn orphaned_step_age(
        &self,
        cluster: &ClusterId,
        min_risk_level: ActionRiskLevel,
        resumed_run_id: Option<&str>,
        now: ClockReading,
    ) -> Option<Duration> {
        let is_unfinished = |entry: &&LedgerEntry| {
            entry.predates_defib_restart
                && entry.reservation.repair_status == RepairStatus::Unverified
                && entry.reservation.cluster == *cluster
                && resumed_run_id != Some(&*entry.reservation.run_id)
        };
        self.entries
            .iter()
            .filter(is_unfinished)
            .filter(|entry| entry.reservation.risk_level >= min_risk_level)
            .map(|entry| entry.age.as_of(now))
            .min()
    }

    /// Whether the playbook ran [`MAX_REPEATED_RUNS`] times within some span of [`REPEATED_RUN_WINDOW`] since
    /// the last acknowledgement. It then stays exhausted until an operator acknowledges it or the runs are forgotten.
    pub fn has_too_many_repeated_runs(
        &self,
        cluster: &ClusterId,
        node: &NodeName,
        playbook: &str,
        now: ClockReading,
    ) -> bool {
        if self.entries_for(cluster, node, playbook).count() < MAX_REPEATED_RUNS {
            return false;
        }
        let ack_age = self.acks.get(&(playbook.to_owned(), node.clone())).map(|age| age.as_of(now));
        let mut runs: BTreeMap<&str, Duration> = BTreeMap::new();
        for entry in self.entries_for(cluster, node, playbook) {
            let age = entry.age.as_of(now);
            if ack_age.is_none_or(|ack_age| age < ack_age) {
                runs.entry(&entry.reservation.run_id).and_modify(|min_age| *min_age = age.min(*min_age)).or_insert(age);
            }
        }
        let mut ages: Vec<Duration> = runs.into_values().collect();
        ages.sort_unstable();
        ages.windows(MAX_REPEATED_RUNS).any(|span| match (span.first(), span.last()) {
            (Some(youngest), Some(oldest)) => *oldest - *youngest <= REPEATED_RUN_WINDOW,
            _ => false,
        })
    }

    /// Every window of a playbook's limits in a cluster: the cluster's first, then each node's.
    pub(crate) fn limit_usages(
        &self,
        cluster: &ClusterId,
        nodes: &[NodeName],
        playbook: &str,
        limits: &PlaybookLimits,
        now: ClockReading,
    ) -> Vec<PlaybookRateLimitUsage> {
        let entries = self.entries_in(cluster).filter(|entry| entry.reservation.playbook == playbook);
        let to_usage =
            |subject: FindingSubject, window: SlidingWindow, needs_ack_after_repeated_runs| PlaybookRateLimitUsage {
                playbook: playbook.to_owned(),
                subject,
                run_count: u32::try_from(window.run_count).unwrap_or(u32::MAX),
                max_runs: window.limit.max_runs,
                window: window.limit.window,
                available_at: if window.limit.max_runs == 0 {
                    None
                } else {
                    window.time_until_available.map(|wait| now.monotonic + wait)
                },
                needs_ack_after_repeated_runs,
            };
        let cluster_usage =
            to_usage(FindingSubject::Cluster, self.sliding_window(entries, limits.per_cluster, now), false);
        let node_usage = |node: &NodeName| {
            let window = self.sliding_window(self.entries_for(cluster, node, playbook), limits.per_node, now);
            to_usage(
                FindingSubject::Node(node.clone()),
                window,
                self.has_too_many_repeated_runs(cluster, node, playbook, now),
            )
        };
        std::iter::once(cluster_usage).chain(nodes.iter().map(node_usage)).collect()
    }

    fn sliding_window<'a>(
        &self,
        entries: impl Iterator<Item = &'a LedgerEntry>,
        limit: RateLimit,
        now: ClockReading,
    ) -> SlidingWindow {
        SlidingWindow::from_ages(run_ages_within(entries, limit.window, now), limit)
    }
}

/// The ages of the runs within the window. The youngest reservation of a run counts.
fn run_ages_within<'a>(
    entries: impl Iterator<Item = &'a LedgerEntry>,
    window: Duration,
    now: ClockReading,
) -> Vec<Duration> {
    let mut runs: Vec<(&str, Duration)> = Vec::new();
    for entry in entries {
        let age = entry.age.as_of(now);
        match runs.iter_mut().find(|(run, _)| *run == entry.reservation.run_id) {
            Some((_, youngest)) => *youngest = (*youngest).min(age),
            None if age < window => runs.push((&entry.reservation.run_id, age)),
            None => {}
        }
    }
    runs.into_iter().map(|(_, age)| age).collect()
}

struct SlidingWindow {
    run_count: usize,
    limit: RateLimit,
    time_until_available: Option<Duration>,
}

impl SlidingWindow {
    /// Builds the window from the ages of the runs within it.
    fn from_ages(mut ages: Vec<Duration>, limit: RateLimit) -> SlidingWindow {
        ages.sort_unstable();
        // A run is allowed again when the oldest of the newest `max_runs` runs leaves the window.
        let blocking_run_age =
            usize::try_from(limit.max_runs).ok().and_then(|count| ages.get(count.checked_sub(1)?).copied());
        let time_until_available = if limit.max_runs == 0 {
            Some(MAX_RATE_LIMIT_WINDOW)
        } else {
            blocking_run_age.map(|age| limit.window - age)
        };
        SlidingWindow { run_count: ages.len(), limit, time_until_available }
    }
}

#[cfg(test)]
mod tests;
