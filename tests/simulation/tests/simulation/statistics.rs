//! Aggregates the results of all simulations: statistics, violations, and a final line of JSON.
//!
//! The statistics are informational. A run passes without violations or unrepaired faults, if it satisfies its
//! [`RegretRule`].

use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::action::ActionRiskLevel;
use defib_engine::time::MonotonicTime;
use serde_json::{Value, json};

use crate::invariants::{INVARIANTS, InvariantViolation};
use crate::regret::ActVsObserveComparison;
use crate::regret_rule::{ActingBalance, RegretRule};
use crate::simulated_daemon::TraceEntry;
use crate::single_fault::SingleFault;

/// Limits the printed violations. The totals count all of them.
const MAX_PRINTED_VIOLATIONS: usize = 20;

#[derive(Default)]
pub(crate) struct SimulationStats {
    pub(crate) seed_count: u64,
    pub(crate) virtual_duration_s: u64,
    /// Each entry of these two lists starts with the seed that produced it.
    pub(crate) violations: Vec<(u64, MonotonicTime, InvariantViolation)>,
    pub(crate) recovery_failures: Vec<(u64, String)>,
    pub(crate) balance: ActingBalance,
    pub(crate) fault_counts: BTreeMap<&'static str, u64>,
    pub(crate) action_counts: BTreeMap<String, u64>,
    /// Runs by playbook, including read-only ones.
    pub(crate) run_counts_by_playbook: BTreeMap<String, u64>,
    /// Results of the simulations that inject only one fault, by the name of that fault.
    pub(crate) recovery_stats_by_fault: BTreeMap<&'static str, RecoveryStats>,
    pub(crate) defib_kill_count: u64,
    /// The full trace, if it is collected for comparison.
    pub(crate) trace: Option<Vec<String>>,
}

/// Recovery statistics for one kind of single fault.
#[derive(Default)]
pub(crate) struct RecoveryStats {
    runs: u64,
    recovered_in_time_count: u64,
    longest_recovery_s: u64,
    recovery_time_limit_s: u64,
}

impl RecoveryStats {
    fn to_json(&self) -> Value {
        json!({
            "plays": self.runs,
            "within": self.recovered_in_time_count,
            "longest_s": self.longest_recovery_s,
            "bound_s": self.recovery_time_limit_s,
        })
    }
}

impl SimulationStats {
    pub(crate) fn merge(&mut self, other: SimulationStats) {
        self.seed_count += other.seed_count;
        self.virtual_duration_s += other.virtual_duration_s;
        self.defib_kill_count += other.defib_kill_count;
        self.violations.extend(other.violations);
        self.recovery_failures.extend(other.recovery_failures);
        self.violations.sort_by_key(|(seed, at, _)| (*seed, *at));
        self.recovery_failures.sort();
        self.balance.merge(other.balance);
        for (name, count) in other.fault_counts {
            *self.fault_counts.entry(name).or_default() += count;
        }
        for (name, count) in other.action_counts {
            *self.action_counts.entry(name).or_default() += count;
        }
        for (name, count) in other.run_counts_by_playbook {
            *self.run_counts_by_playbook.entry(name).or_default() += count;
        }
        for (name, other) in other.recovery_stats_by_fault {
            let recovery = self.recovery_stats_by_fault.entry(name).or_default();
            recovery.runs += other.runs;
            recovery.recovered_in_time_count += other.recovered_in_time_count;
            recovery.longest_recovery_s = recovery.longest_recovery_s.max(other.longest_recovery_s);
            recovery.recovery_time_limit_s = recovery.recovery_time_limit_s.max(other.recovery_time_limit_s);
        }
    }

    /// Counts one trace entry of the simulated daemon with the index `instance`.
    pub(crate) fn count_trace_entry(&mut self, instance: usize, at: MonotonicTime, entry: &TraceEntry) {
        match entry {
            TraceEntry::StepStarted(step) if step.action.risk_level() > ActionRiskLevel::ReadOnly => {
                // Drop the new leader's name, so that all leader moves count as one kind.
                let action = step.action.to_string();
                let kind = action.split(" to ").next().unwrap_or_default().to_owned();
                *self.action_counts.entry(kind).or_default() += 1;
            }
            TraceEntry::JournalBatchSubmitted(batch) => {
                // An intent is the journal entry that defib writes before it starts a step.
                for intent in &batch.step_intents {
                    // Completing an interrupted run is recorded as the playbook `repair of RUN`. Drop the run ID.
                    let kind = intent.playbook.split(' ').next().unwrap_or_default().to_owned();
                    *self.run_counts_by_playbook.entry(kind).or_default() += 1;
                }
            }
            TraceEntry::ProcessKilled => self.defib_kill_count += 1,
            _ => {}
        }
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{instance} {} {entry:?}", at.0));
        }
    }

    /// Records a single fault, given how long it took to resolve permanently. Returns whether that was in time.
    pub(crate) fn record_recovery(&mut self, fault: &SingleFault, recovery_s: Option<u64>) -> bool {
        let recovery = self.recovery_stats_by_fault.entry(fault.name).or_default();
        recovery.runs += 1;
        recovery.recovery_time_limit_s = recovery.recovery_time_limit_s.max(fault.max_recovery_s);
        recovery.longest_recovery_s = recovery.longest_recovery_s.max(recovery_s.unwrap_or(0));
        let in_time = recovery_s.is_some_and(|recovery_s| recovery_s <= fault.max_recovery_s);
        recovery.recovered_in_time_count += u64::from(in_time);
        in_time
    }

    pub(crate) fn record_comparison(&mut self, seed: u64, comparison: &ActVsObserveComparison<'_>) {
        let acting = comparison.acting_downtime();
        self.balance.merge(ActingBalance::of_seed(seed, comparison.regrets(), acting, comparison.observing_downtime()));
    }

    /// Counts the failures that no seed may have, whatever the [`RegretRule`].
    pub(crate) fn failure_count(&self) -> usize {
        self.violations.len() + self.recovery_failures.len()
    }

    pub(crate) fn has_passed(&self, rule: RegretRule) -> bool {
        self.failure_count() == 0 && self.balance.satisfies(rule, self.seed_count)
    }

    fn to_json(&self, wall_s: f64, speedup_per_core: f64) -> Value {
        let recovery: BTreeMap<_, _> =
            self.recovery_stats_by_fault.iter().map(|(name, stats)| (name, stats.to_json())).collect();
        json!({
            "seeds": self.seed_count, "virtual_s": self.virtual_duration_s, "wall_s": wall_s, "times_real_a_core": speedup_per_core,
            "violations": self.violations.len(), "unrepaired": self.recovery_failures.len(), "kills": self.defib_kill_count,
            "faults": self.fault_counts, "actions": self.action_counts, "runs": self.run_counts_by_playbook, "repairs": recovery,
            "seeds_with_actions": self.balance.seeds_with_actions, "regrets": self.balance.regrets.len(),
            "observing_downtime_s": self.balance.observing_downtime.as_secs_f64(),
            "time_saved_s": self.balance.time_saved.as_secs_f64(), "time_lost_s": self.balance.time_lost.as_secs_f64(),
        })
    }

    /// Prints the tables, then the violations (late, so that a log tail keeps them), and last the JSON with `extra`
    /// added.
    pub(crate) fn print_report(&self, wall_time: Duration, extra: &[(&str, Value)]) {
        let wall_s = wall_time.as_secs_f64();
        let cores = crate::core_count();
        let speedup = self.virtual_duration_s as f64 / wall_s.max(0.001);
        let speedup_per_core = speedup / cores as f64;
        print_table("faults injected", &self.fault_counts);
        print_table("actions", &self.action_counts);
        print_table("runs", &self.run_counts_by_playbook);
        if !self.recovery_stats_by_fault.is_empty() {
            println!("single faults (recovery)               plays  within   bound  longest");
        }
        for (name, stats) in &self.recovery_stats_by_fault {
            println!(
                "  {name:<36} {:>5}  {:>6}  {:>4} s  {:>5} s",
                stats.runs, stats.recovered_in_time_count, stats.recovery_time_limit_s, stats.longest_recovery_s
            );
        }
        for (name, meaning) in INVARIANTS {
            let count = self.violations.iter().filter(|(_, _, (violated, _))| *violated == name).count();
            println!("invariant {name}: {meaning}: violated {count} times");
        }
        for (seed, at, (name, text)) in self.violations.iter().take(MAX_PRINTED_VIOLATIONS) {
            println!("VIOLATION {name}: SEED={seed} at {:.1}s: {text}", at.0 as f64 / 1_000.0);
        }
        for (seed, text) in self.recovery_failures.iter().take(MAX_PRINTED_VIOLATIONS) {
            println!("UNREPAIRED SEED={seed}: {text}");
        }
        self.balance.print(self.seed_count);
        println!(
            "{} seeds, {} of virtual time in {wall_s:.0} s: {speedup:.0} x real time on {cores} cores, {speedup_per_core:.0} x on each; \
             killed {} times; {} violations, {} unrepaired",
            self.seed_count,
            format_duration(self.virtual_duration_s),
            self.defib_kill_count,
            self.violations.len(),
            self.recovery_failures.len()
        );
        let mut document = self.to_json(wall_s, speedup_per_core);
        for (name, value) in extra {
            document[*name] = value.clone();
        }
        println!("{document}");
    }
}

fn print_table<K: std::fmt::Display>(title: &str, rows: &BTreeMap<K, u64>) {
    let total: u64 = rows.values().sum();
    println!("{title:<38} {total:>5}");
    for (name, count) in rows {
        println!("  {:<36} {count:>5}", name.to_string());
    }
}

fn format_duration(seconds: u64) -> String {
    let days = seconds / 86_400;
    let hours = seconds / 3_600 % 24;
    let minutes = seconds / 60 % 60;
    format!("{days} d {hours} h {minutes} min")
}
