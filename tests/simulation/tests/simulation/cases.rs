//! The simulation's test cases.
//!
//! Every commit runs the same seeds. With `SEEDS=n`, n new seeds run instead, defib is killed at every write, and no
//! safety check is disabled.
//!
//! A *write* is a write to the journal, defib's database. A *recording* stores the engine's inputs for replay.

use std::ops::Range;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use defib::daemon::replay;
use defib_engine::safety_check::{EnabledSafetyChecks, MANDATORY_SAFETY_CHECKS};
use defib_journal::recording::Recording;
use libtest_mimic::{Failed, Trial};

use crate::regret_counterfactuals::check_kubelet_start_can_cost_or_save;
use crate::regret_rule::{self, RegretRule};
use crate::simulated_daemon::{CrashPoint, CrashWriteSelector, WriteCrashTiming};
use crate::statistics::SimulationStats;
use crate::{
    MAX_VIOLATION_SEARCH_SEEDS, SeedOptions, env_number, find_first_violation, playbooks, report_disabled_check_result,
    run_parallel, run_seed, run_seeds,
};

/// Seeds that find a violation when a safety check is disabled, and some that once found one with all checks. Changing
/// the random draws changes these runs, and requires new seeds. Each comment names the check and the violation.
const REGRESSION_SEEDS: [u64; 23] = [
    // authority: an automatic run in observe mode.
    1,
    // quorum: a step starts long after the last etcd member stopped serving.
    7,
    // budget: a second action on a node within its cooldown.
    8,
    // undisturbed: a machine that an operator stopped is started.
    9,
    // one-at-a-time: a run while one from a killed process may be in progress; no-harm: a run although a voter failed
    // after an earlier one.
    11,
    // service: the only ready API server is taken down.
    16,
    // two-views: a machine is taken down while it is healthy.
    17,
    // Six steps of playbooks without a delay; with fewer fault kinds to draw from, one for a finding that is no longer
    // observed.
    23,
    // not-isolated: a step while defib cannot reach most machines.
    59,
    // identity: a kubelet is started at the address of another node.
    90,
    // A hung runtime: a kubelet playbook ran first, failed twice, and delayed the reboot.
    178,
    // fresh: kube-vip is restarted on stale observations although the VIP is served.
    202,
    // Dropped responses from the VIP holder look like a lost VIP: kube-vip is restarted on nodes other than the holder.
    1_796_113_342_000_000,
    // A pause counts from the command, not from the journal's acknowledgement.
    1_796_116_069_001_110,
    // Pods that only a reboot restores: the reboot waits for its cooldown after the restart that did not help.
    1_796_113_342_000_210,
    // An operator stops a hung kubelet after defib's restart was interrupted: the model reported it as exited at once.
    220_604_502_925_217,
    // defib is cut off for a second, and forgets that no kubelet can write.
    1_797_789_534_000_557,
    // A reboot starts a kubelet that defib's restart had left stopped: the model forgot that, and never started it.
    1_797_830_450_000_031,
    // The only etcd member exits at the moment a kubelet is restarted.
    1_797_791_792_000_492,
    // An operator stops another machine after a repair, which is no regression. Then a third member fails, which is.
    1_798_171_345_000_458,
    // The VIP holder's API server exits long after the leases stopped, which hid them from `curable`.
    1_798_779_995_000_023,
    // The only API server is restarted because its responses to defib are dropped, although it serves the kubelets.
    1_798_874_779_000_750,
    // The wall clock jumps back between a kubelet stop and a later boot, which the checker then took for its cause.
    1_798_994_056_000_887,
];
/// Seeds that recover (by a reboot and by a kubelet restart), used for crashing at writes.
const CRASH_SEEDS: [u64; 2] = [49, 29];
/// A seed whose only action is a kubelet restart.
const INTERRUPTED_KUBELET_RESTART_SEED: u64 = 29;
/// defib crashes at one in this many writes. `make nightly` tries every write.
const CRASH_STRIDE: u64 = 8;
/// Seeds whose recordings are replayed; the last one's recording starts mid-run.
const REPLAY_SEEDS: [u64; 9] = [1, 2, 3, 4, 5, 6, 7, 8, 20];
const DETERMINISM_SEEDS: [u64; 3] = [1, 7, 49];
/// A test run plays [`SEED_COUNT`] seeds starting here. No other case uses them.
const FIRST_SEED: u64 = 1_000_000;
const SEED_COUNT: u64 = 20;
/// `SEEDS=n` also plays this fraction of n seeds of [`playbooks`].
const PLAYBOOK_SEED_DIVISOR: u64 = 4;
/// Per safety check, the seed from which to search for a violation without it, to keep the test short. Unlisted checks
/// start at the first seed.
const VIOLATION_SEARCH_START_SEEDS: [(&str, u64); 11] = [
    ("fresh", 388),
    ("not-isolated", 59),
    ("identity", 90),
    ("undisturbed", 9),
    ("quorum", 7),
    ("service", 16),
    ("curable", 17),
    ("two-views", 17),
    ("one-at-a-time", 26),
    ("no-harm", 63),
    ("budget", 8),
];

/// Returns all test cases, with `random_seed_count` new seeds or else the fixed ones.
pub(crate) fn all_test_cases(random_seed_count: Option<u64>) -> Vec<Trial> {
    let (first_seed, stride, rule) = match random_seed_count {
        Some(_) => (env_number("FIRST_SEED").unwrap_or_else(seed_from_clock), 1, RegretRule::RareRegret),
        None => (FIRST_SEED, CRASH_STRIDE, RegretRule::NoRegret),
    };
    let seeds = first_seed..first_seed + random_seed_count.unwrap_or(SEED_COUNT);
    let mut cases = vec![
        Trial::test("seeds::regressions", || check_seeds(&REGRESSION_SEEDS, 0..0, RegretRule::NoRegret)),
        Trial::test("seeds::chosen", move || check_seeds(&[], seeds, rule)),
        Trial::test("crash::interrupted_restart_is_repaired", check_interrupted_restart_is_repaired),
        Trial::test("replay::recordings_are_reproduced", check_recordings_replay),
        Trial::test("platforms::safety_checks_cover_k3s_restarts", crate::k3s_restart_safety::check_k3s_restarts),
        Trial::test("regret::harm_is_detected", crate::regret_detection::check_harm_is_detected),
        Trial::test("regret::depends_on_later_faults", check_kubelet_start_can_cost_or_save),
        Trial::test("regret::limits_for_new_seeds", regret_rule::check_limits),
        Trial::test("playbooks::fixed_seeds", playbooks::check_fixed_seeds),
        Trial::test("playbooks::violations_are_detected", playbooks::check_violations_are_detected),
        Trial::test("restarts::lift_no_block", move || crate::restarts::check_seeds(first_seed)),
        Trial::test("restarts::lifted_blocks_are_detected", crate::restarts::check_lifted_blocks_are_detected),
        Trial::test("restarts::hasten_no_playbook", move || playbooks::check_restarts(first_seed)),
        Trial::test("quiet_month", crate::quiet_month::check_quiet_month),
        Trial::test("root_causes::match_injected_fault", crate::root_causes::check_root_cause_accuracy),
    ];
    cases.extend(CRASH_SEEDS.map(|seed| {
        let name = format!("crash::at_any_write_of_seed_{seed}");
        Trial::test(name, move || check_crash_at_any_write(seed, first_seed, stride))
    }));
    cases.extend(
        DETERMINISM_SEEDS
            .map(|seed| Trial::test(format!("replay::seed_{seed}_is_deterministic"), move || check_determinism(seed))),
    );
    cases.push(Trial::test("replay::first_chosen_seed_is_deterministic", move || check_determinism(first_seed)));
    if let Some(count) = random_seed_count {
        let seeds = Vec::from_iter(first_seed..first_seed + count.div_ceil(PLAYBOOK_SEED_DIVISOR));
        cases.push(Trial::test("playbooks::chosen_seeds", move || playbooks::check_seeds(&seeds, false)));
    } else {
        let names = MANDATORY_SAFETY_CHECKS.iter().map(|check| check.name);
        cases.extend(names.map(|name| Trial::test(format!("without::{name}"), move || check_fails_without(name))));
    }
    cases
}

/// Returns a first seed that no earlier run has used.
fn seed_from_clock() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs()) * 1_000_000
}

/// Checks that no invariant is violated and that everything is repaired in the end.
fn check_seeds(regressions: &[u64], seeds: Range<u64>, rule: RegretRule) -> Result<(), Failed> {
    let started = Instant::now();
    println!("{} seeds from {}, and {} regression seeds", seeds.end - seeds.start, seeds.start, regressions.len());
    let stats = run_seeds(regressions, seeds, EnabledSafetyChecks::default());
    stats.print_report(started.elapsed(), &[]);
    let text = "an invariant was violated, acting caused too much regret, or something was left unrepaired: see above; \
                `SEED=n make simulate` prints the trace of one seed";
    if stats.has_passed(rule) { Ok(()) } else { Err(text.into()) }
}

/// Without this safety check, some seed violates an invariant that it does not violate with all checks.
fn check_fails_without(name: &str) -> Result<(), Failed> {
    let from = VIOLATION_SEARCH_START_SEEDS.iter().find(|(known, _)| *known == name).map_or(1, |(_, from)| *from);
    let first_violation = EnabledSafetyChecks::all_except(name)
        .and_then(|checks| find_first_violation(checks, from, MAX_VIOLATION_SEARCH_SEEDS).0);
    report_disabled_check_result(name, first_violation.as_ref())
        .map(|_| ())
        .ok_or_else(|| format!("nothing shows that {name} is needed").into())
}

/// Checks that running a seed twice gives identical traces.
fn check_determinism(seed: u64) -> Result<(), Failed> {
    let trace = || {
        let mut stats = SimulationStats { trace: Some(Vec::new()), ..SimulationStats::default() };
        run_seed(seed, SeedOptions::default(), &mut stats);
        stats.trace.unwrap_or_default()
    };
    let (first_trace, second_trace) = std::thread::scope(|scope| {
        let handle = scope.spawn(trace);
        (trace(), handle.join().unwrap_or_default())
    });
    let mismatch = first_trace.iter().zip(&second_trace).find(|(left, right)| left != right);
    if mismatch.is_some() || first_trace.len() != second_trace.len() || first_trace.is_empty() {
        return Err(format!(
            "SEED={seed} produced traces of {} and {} entries: {mismatch:?}",
            first_trace.len(),
            second_trace.len()
        )
        .into());
    }
    println!("SEED={seed} played twice: the same {} entries", first_trace.len());
    Ok(())
}

/// Checks that a fresh engine reproduces every recording of these seeds: action by action if it starts mid-run, row by
/// row if it starts with the process.
fn check_recordings_replay() -> Result<(), Failed> {
    let mut recording_count = 0;
    let mut mid_run_count = 0;
    let mut rows = 0;
    let mut actions = 0;
    let mut all_match = true;
    for seed in REPLAY_SEEDS {
        let dir = tempfile::tempdir()?;
        let options = SeedOptions { recordings_dir: Some(dir.path()), ..SeedOptions::default() };
        run_seed(seed, options, &mut SimulationStats::default());
        let entries = std::fs::read_dir(dir.path()).into_iter().flatten().flatten();
        for path in entries.map(|entry| entry.path()) {
            let replayed = Recording::read(&path).map_err(|error| error.to_string()).and_then(|recording| {
                let texts: Vec<_> =
                    recording.header.playbook_sources.iter().map(|(name, text)| (&**name, &**text)).collect();
                let playbooks = defib_config::playbook::load_playbooks_from_recording(&texts, None)
                    .map_err(|problems| problems.to_string())?;
                let settings = replay::settings_from_recording(&recording.header, playbooks);
                let result = replay::replay_recording(&recording, &settings, &settings);
                Ok((recording.header.begins_at_process_start, result))
            });
            match replayed {
                Ok((from_start, result))
                    if result.first_action_diff.is_none()
                        && !(from_start
                            && (result.first_record_diff.is_some() || result.first_text_diff.is_some())) =>
                {
                    recording_count += 1;
                    mid_run_count += usize::from(!from_start);
                    rows += result.matching_record_count;
                    actions += result.actions_matching_recording.len();
                }
                failure => {
                    println!("NOT REPLAYED: SEED={seed} {}: {failure:?}", path.display());
                    all_match = false;
                }
            }
        }
    }
    println!(
        "{recording_count} recordings replayed, {mid_run_count} from the middle: \
         {actions} actions and {rows} rows are the same"
    );
    if all_match && actions > 0 && mid_run_count > 0 { Ok(()) } else { Err("see above".into()) }
}

/// Crashes defib just before and just after every `stride`th write of a run. `offset_seed` selects the offset.
fn check_crash_at_any_write(seed: u64, offset_seed: u64, stride: u64) -> Result<(), Failed> {
    let run_with_crash =
        |crash, stats: &mut SimulationStats| run_seed(seed, SeedOptions { crash, ..SeedOptions::default() }, stats);
    let mut baseline = SimulationStats::default();
    let writes = run_with_crash(None, &mut baseline);
    let from = offset_seed % stride;
    let crashes = (from..writes).step_by(stride as usize).flat_map(|write| {
        [WriteCrashTiming::BeforeStored, WriteCrashTiming::StoredUnacknowledged].map(|timing| (write, timing))
    });
    let total = run_parallel(crashes, |(write, timing), stats| {
        let mut run_stats = SimulationStats::default();
        run_with_crash(
            Some(CrashPoint::AtJournalWrite(CrashWriteSelector::AfterWriteCount(write), timing)),
            &mut run_stats,
        );
        let violations =
            run_stats.violations.iter().map(|(_, at, (name, text))| format!("{name} at {} ms: {text}", at.0));
        for text in violations.chain(run_stats.recovery_failures.iter().map(|(_, text)| text.clone())) {
            println!("SEED={seed}, killed {timing:?} write {write}: {text}");
        }
        stats.merge(run_stats);
    });
    println!(
        "SEED={seed}: killed {} times, at one in {stride} of {writes} writes from {from}; {:?}",
        total.defib_kill_count, total.action_counts
    );
    let killed = total.defib_kill_count > 0 && total.defib_kill_count >= writes / stride * 2;
    let acted = !baseline.action_counts.is_empty()
        && baseline.action_counts.keys().all(|action| total.action_counts.contains_key(action));
    if killed && acted && total.has_passed(RegretRule::NoRegret) { Ok(()) } else { Err("see above".into()) }
}

/// Checks that a kubelet is started again after Talos left it stopped, because the caller of its restart was killed or
/// disconnected.
fn check_interrupted_restart_is_repaired() -> Result<(), Failed> {
    for crash in [CrashPoint::AfterStepBeforeOutcomeIsStored, CrashPoint::DisconnectDuringServiceRestart] {
        let mut stats = SimulationStats::default();
        let options = SeedOptions { crash: Some(crash), ..SeedOptions::default() };
        run_seed(INTERRUPTED_KUBELET_RESTART_SEED, options, &mut stats);
        let repairs = stats.run_counts_by_playbook.get("repair").copied().unwrap_or_default();
        println!("SEED={INTERRUPTED_KUBELET_RESTART_SEED}: a restart lost its caller ({crash:?}): {repairs} repairs");
        if repairs != 1 || !stats.has_passed(RegretRule::NoRegret) {
            return Err(format!("{crash:?}: {:?} {:?}", stats.violations, stats.recovery_failures).into());
        }
    }
    Ok(())
}
