//! Runs defib's driver, engine, playbooks and limits against the model, in virtual time, by seed.
//!
//! A seed determines the cluster, its playbooks (the built-in ones, or ones without delays and preconditions), the
//! mode, the faults, operator commands, kills, clock jumps, journal faults, and whether a second instance watches the
//! same cluster. One seed in five injects a single fault instead, which must be repaired within its bound. The
//! invariants are checked after every step. If defib acted, [`regret`] compares the result with only observing.
//!
//! A test run executes the named [`cases`], with the same seeds on every commit. `cargo test -p defib-simulation --
//! without::quorum` runs one case, and `-- --list` lists them. Three variables change that, as `make simulate` does:
//! `SEEDS=n` runs n new seeds (from `FIRST_SEED`, or chosen by the clock), `SEED=n` runs one and prints its trace, and
//! `WITHOUT=guard` disables a guard until some seed finds a violation. Every run of seeds ends with one line of JSON. A
//! guard is a mandatory safety check.
//!
//! The *model* is the simulated cluster. A *step intent* is the journal row that is written before a repair step runs.

#![expect(clippy::print_stdout, reason = "this test harness prints its own report")]

mod cases;
mod health_before_step;
mod instance_group;
mod invariants;
mod k3s_restart_safety;
mod node_history;
mod playbooks;
mod quiet_month;
mod regret;
mod regret_counterfactuals;
mod regret_detection;
mod regret_rule;
mod rejected_writes;
mod restarts;
mod root_causes;
mod script;
mod simulated_daemon;
mod single_fault;
mod stale_etcd_connection_invariant;
mod statistics;
mod vm_invariants;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use defib_engine::fleet::FleetSettings;
use defib_engine::interface::status::ClusterStatus;
use defib_engine::safety_check::{EnabledSafetyChecks, MANDATORY_SAFETY_CHECKS};
use defib_engine::time::MonotonicTime;
use defib_simulator::ClusterModel;
use instance_group::DefibInstanceGroup;
use invariants::{InvariantChecker, InvariantViolation};
use libtest_mimic::Arguments;
use regret::{ActVsObserveComparison, DeclaredDowntime};
use regret_rule::RegretRule;
use script::SimulationScript;
use serde_json::json;
use statistics::SimulationStats;

use crate::simulated_daemon::{CrashPoint, SimulatedDaemon, TraceEntry};

/// An operator restarts a kubelet that has been left stopped for this long.
const MANUAL_KUBELET_RESTART_DELAY_SECS: u64 = 600;
const SECOND_INSTANCE_START_SECS: u64 = 11;
/// Progress is printed after this many seeds.
const SEEDS_PER_PROGRESS_LINE: u64 = 250;
/// A disabled safety check must cause a violation within this many seeds.
const MAX_VIOLATION_SEARCH_SEEDS: u64 = 2_000;

/// Returns how many simulations run concurrently.
fn core_count() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

fn main() -> ExitCode {
    let started = Instant::now();
    let disabled_check = std::env::var("WITHOUT").ok();
    let safety_checks =
        disabled_check.as_deref().map_or(Some(EnabledSafetyChecks::default()), EnabledSafetyChecks::all_except);
    let Some(safety_checks) = safety_checks else {
        let names: Vec<&str> = MANDATORY_SAFETY_CHECKS.iter().map(|check| check.name).collect();
        println!("there is no guard {}; there are {}", disabled_check.unwrap_or_default(), names.join(", "));
        return ExitCode::FAILURE;
    };
    let exit = |passed| if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    if let Some(seed) = env_number("SEED") {
        let mut stats = SimulationStats::default();
        run_seed(seed, SeedOptions { safety_checks, verbose: true, ..SeedOptions::default() }, &mut stats);
        stats.print_report(started.elapsed(), &[]);
        return exit(stats.has_passed(RegretRule::NoRegret));
    }
    if let Some(seed) = env_number("PLAYBOOK_SEED") {
        let result = playbooks::check_seeds(&[seed], true);
        return exit(result.inspect_err(|failure| println!("{}", failure.message().unwrap_or_default())).is_ok());
    }
    let count = env_number("SEEDS");
    if let Some(name) = &disabled_check {
        let (first, stats) = find_first_violation(safety_checks, 1, count.unwrap_or(MAX_VIOLATION_SEARCH_SEEDS));
        let wall_time = started.elapsed();
        let caught = report_disabled_check_result(name, first.as_ref());
        // Violations are expected here, so they do not fail the run.
        stats.print_report(wall_time, &[("without", json!(name)), ("caught_by", json!(caught))]);
        return exit(caught.is_some());
    }
    let mut arguments = Arguments::from_args();
    // One case at a time, because each uses every core.
    arguments.test_threads = Some(1);
    libtest_mimic::run(&arguments, cases::all_test_cases(count)).exit_code()
}

/// Runs the seeds on every core. Violations are reported in seed order, and in long runs also as soon as they are
/// found.
fn run_seeds(regression_seeds: &[u64], seeds: Range<u64>, safety_checks: EnabledSafetyChecks) -> SimulationStats {
    let started = Instant::now();
    let total = regression_seeds.len() as u64 + (seeds.end - seeds.start);
    let completed = AtomicU64::new(0);
    let failures = AtomicU64::new(0);
    run_parallel(regression_seeds.iter().copied().chain(seeds), |seed, stats| {
        let before = stats.failure_count();
        run_seed(seed, SeedOptions { safety_checks, ..SeedOptions::default() }, stats);
        let failed = stats.failure_count() > before;
        let failures = failures.fetch_add(u64::from(failed), Ordering::Relaxed) + u64::from(failed);
        let completed = completed.fetch_add(1, Ordering::Relaxed) + 1;
        if total > SEEDS_PER_PROGRESS_LINE && (failed || completed.is_multiple_of(SEEDS_PER_PROGRESS_LINE)) {
            let detail = if failed { format!(", SEED={seed} now") } else { String::new() };
            println!("  {completed} of {total} seeds in {} s; wrong: {failures}{detail}", started.elapsed().as_secs());
        }
    })
}

/// Runs each job on whichever core is free, and merges the statistics.
fn run_parallel<T>(
    jobs: impl Iterator<Item = T> + Send,
    run: impl Fn(T, &mut SimulationStats) + Sync,
) -> SimulationStats {
    let jobs = Mutex::new(jobs);
    let total = Mutex::new(SimulationStats::default());
    std::thread::scope(|scope| {
        for _ in 0..core_count() {
            scope.spawn(|| {
                let next = || jobs.lock().ok().and_then(|mut jobs| jobs.next());
                let mut stats = SimulationStats::default();
                while let Some(job) = next() {
                    run(job, &mut stats);
                }
                if let Ok(mut total) = total.lock() {
                    total.merge(stats);
                }
            });
        }
    });
    total.into_inner().unwrap_or_default()
}

/// Runs fixed seeds, one per core, until the first violation. Returns it and the statistics of all seeds that ran.
fn find_first_violation(
    safety_checks: EnabledSafetyChecks,
    from: u64,
    last_seed: u64,
) -> (Option<(u64, InvariantViolation)>, SimulationStats) {
    let mut total = SimulationStats::default();
    for first in (from..=last_seed).step_by(core_count()) {
        total.merge(run_seeds(&[], first..(first + core_count() as u64).min(last_seed + 1), safety_checks));
        if let Some((seed, _, violation)) = total.violations.first() {
            return (Some((*seed, violation.clone())), total);
        }
    }
    (None, total)
}

/// Prints the result of disabling a safety check. Returns the seed if it fails only without that check.
fn report_disabled_check_result(name: &str, first: Option<&(u64, InvariantViolation)>) -> Option<u64> {
    let Some((seed, (invariant, text))) = first else {
        println!("NOT CAUGHT: without {name} no seed violates anything");
        return None;
    };
    let total = run_seeds(&[*seed], 0..0, EnabledSafetyChecks::default());
    if !total.violations.is_empty() {
        println!("NOT CAUGHT: SEED={seed} violates {invariant} with every guard, too: {text}");
        return None;
    }
    println!("without {name}: SEED={seed} violates {invariant}: {text}");
    Some(*seed)
}

#[derive(Clone, Copy, Default)]
struct SeedOptions<'a> {
    safety_checks: EnabledSafetyChecks,
    /// Whether to print the trace.
    verbose: bool,
    recordings_dir: Option<&'a Path>,
    /// A crash of defib, in addition to those that the seed generates.
    crash: Option<CrashPoint>,
}

/// Builds the script's defib instances, and returns them with the settings of each.
fn build_instances(
    seed: u64,
    script: &SimulationScript,
    options: SeedOptions<'_>,
) -> (DefibInstanceGroup, Vec<FleetSettings>) {
    let SeedOptions { safety_checks, recordings_dir, crash, .. } = options;
    let settings = FleetSettings { enabled_safety_checks: safety_checks, ..script.settings() };
    let mut daemon = SimulatedDaemon::new(settings.clone(), script.build_model(), seed);
    daemon.recordings_dir = recordings_dir.map(Path::to_owned);
    daemon.next_crash = crash;
    daemon.world.model.availability_history = Some(Vec::new());
    let second_settings = script.second_instance_mode.map(|mode| FleetSettings { mode, ..settings.clone() });
    let settings: Vec<_> = std::iter::once(settings).chain(second_settings).collect();
    let second_daemon =
        settings.get(1).map(|settings| SimulatedDaemon::new(settings.clone(), script.build_model(), !seed));
    (DefibInstanceGroup::new(daemon, second_daemon), settings)
}

/// Runs one seed to its end. Returns the number of journal writes.
fn run_seed(seed: u64, options: SeedOptions<'_>, stats: &mut SimulationStats) -> u64 {
    let verbose = options.verbose;
    let script = SimulationScript::from_seed(seed);
    if verbose {
        println!("{script}");
    }
    let (mut group, settings) = build_instances(seed, &script, options);
    let mut checkers: Vec<_> = settings.iter().map(|_| InvariantChecker::default()).collect();
    let mut next_event = 0;
    let mut declared_downtimes = Vec::new();
    let mut resolved_since_s = None;
    let mut stopped_kubelets = BTreeMap::new();
    for now_s in 0..=script.duration_secs {
        let model = group.model();
        let resolved = script
            .single_fault
            .as_ref()
            .map_or_else(|| model.is_healthy(), |single_fault| single_fault.is_resolved(model));
        resolved_since_s = resolved.then(|| resolved_since_s.unwrap_or(now_s));
        let end = MonotonicTime(now_s * 1_000);
        while let Some((_, event)) = script.events.get(next_event).filter(|(at, _)| *at <= end) {
            if verbose {
                println!("{:>7.1}s * {event}", group.now().0 as f64 / 1_000.0);
            }
            event.apply(group.instance_mut(0), &mut stats.fault_counts);
            next_event += 1;
        }
        simulate_operator(&mut group.instance_mut(0).world.model, &mut stopped_kubelets, now_s);
        if settings.len() > 1 && now_s == SECOND_INSTANCE_START_SECS {
            group.instance_mut(1).start_process();
        }
        loop {
            let has_more_events = group.run_next_event(end);
            for (index, checker) in checkers.iter_mut().enumerate() {
                for (at, entry) in group.take_trace(index) {
                    if verbose {
                        print_entry(index, at, &entry);
                    }
                    stats.count_trace_entry(index, at, &entry);
                    declared_downtimes.extend(DeclaredDowntime::of_step(&entry, at, group.model()));
                    let violations = checker.check_trace_entry(&entry, &settings[index], at);
                    let cross_instance_violation =
                        group.check_cross_instance_invariant(index, &entry, at, &settings[index]);
                    stats.violations.extend(
                        violations.into_iter().chain(cross_instance_violation).map(|violation| (seed, at, violation)),
                    );
                }
            }
            let now = group.now();
            checkers.iter_mut().for_each(|checker| checker.record_model_state(group.model(), now));
            if !has_more_events {
                break;
            }
        }
    }
    check_final_state(seed, &script, &mut group, resolved_since_s, stats);
    if !declared_downtimes.is_empty() {
        let comparison = ActVsObserveComparison::new(&script, group.model(), &declared_downtimes);
        if verbose {
            comparison.print_timeline();
        }
        stats.record_comparison(seed, &comparison);
    }
    stats.seed_count += 1;
    stats.virtual_duration_s += script.duration_secs;
    group.instance_mut(0).journal_write_count
}

/// Checks that everything is repaired and closed, and that a single fault was resolved in time.
fn check_final_state(
    seed: u64,
    script: &SimulationScript,
    group: &mut DefibInstanceGroup,
    resolved_since_s: Option<u64>,
    stats: &mut SimulationStats,
) {
    stats.violations.extend(group.explanation_violation.take().map(|(at, violation)| (seed, at, violation)));
    // A resolved finding is still shown for ten minutes.
    let has_open_finding = |status: &&ClusterStatus| {
        let mut findings = status.open_incidents.iter().flat_map(|incident| &incident.open_findings);
        findings.any(|key| status.findings_between_episodes().all(|absent| absent.key != *key))
    };
    if !group.model().is_healthy() {
        stats
            .recovery_failures
            .push((seed, format!("still unhealthy {} s after the last fault ended", script.recovery_timeout_secs)));
    } else if let Some(status) = group.instance_mut(0).status().filter(has_open_finding) {
        let still_open: Vec<_> = status.findings.iter().map(|finding| finding.key.to_string()).collect();
        stats.recovery_failures.push((seed, format!("healthy, but findings are open: {}", still_open.join(", "))));
    }
    if let Some(single_fault) = &script.single_fault {
        let from_s = single_fault.recovery_timer_start_secs();
        let resolved_s = resolved_since_s.map(|resolved_s| resolved_s.saturating_sub(from_s));
        if !stats.record_recovery(single_fault, resolved_s) {
            let took = resolved_s.map_or_else(|| "never".to_owned(), |resolved_s| format!("after {resolved_s} s"));
            let text = format!("{}: recovered {took} (limit {} s)", single_fault.name, single_fault.max_recovery_s);
            stats.violations.push((seed, MonotonicTime(script.duration_secs * 1_000), ("recovers-in-time", text)));
        }
    }
}

/// Simulates an operator who restarts a kubelet that was left stopped, once defib has stopped trying.
fn simulate_operator(model: &mut ClusterModel, stopped_since_s: &mut BTreeMap<String, u64>, now_s: u64) {
    stopped_since_s.retain(|name, _| model.nodes.get(name).is_some_and(|node| node.faults.kubelet_restart_interrupted));
    let now = model.now();
    for (name, node) in model.nodes.iter_mut().filter(|(_, node)| node.faults.kubelet_restart_interrupted) {
        if now_s - *stopped_since_s.entry(name.clone()).or_insert(now_s) > MANUAL_KUBELET_RESTART_DELAY_SECS {
            node.restart_kubelet(now);
        }
    }
}

/// Prints one trace entry of an instance.
fn print_entry(instance: usize, at: MonotonicTime, entry: &TraceEntry) {
    if instance > 0 {
        print!("[{instance}]");
    }
    let at = at.0 as f64 / 1_000.0;
    match entry {
        TraceEntry::JournalBatchSubmitted(batch) => {
            for record in &batch.records {
                println!("{at:>7.1}s   {record:?}");
            }
            for intent in &batch.step_intents {
                println!("{at:>7.1}s   intent {} on {}", intent.step_id, intent.node);
            }
        }
        TraceEntry::StepStarted(step) => println!("{at:>7.1}s > {} on {}", step.action, step.node),
        TraceEntry::RouteChanged(route) => println!("{at:>7.1}s   {route:?}"),
        TraceEntry::PauseChanged(until) => println!("{at:>7.1}s   a person's pause: {until:?}"),
        TraceEntry::ProcessKilled => println!("{at:>7.1}s ! killed"),
        TraceEntry::ProcessStarted => println!("{at:>7.1}s ! began"),
    }
}
