//! The program's own driver, engine, playbooks and limits against the model, in virtual time, by seed.
//!
//! A seed gives the cluster, its playbooks (the shipped ones, or some that wait for nothing and require nothing), the
//! mode, the faults, what people do meanwhile, the kills, the jumps of the clock, the journal's moods and whether a
//! second program watches the same cluster; or, one time in five, one trouble alone, which must be over within its
//! bound. After every step the invariants are judged.
//!
//! A test run plays named [`cases`]: every commit plays the same seeds. `cargo test -p defib-simulation --
//! without::quorum` runs one case, `-- --list` shows them all. Three variables ask for something else, as `make
//! simulate` does: `SEEDS=n` plays n seeds that the clock chooses, `SEED=n` plays one and prints its story,
//! `WITHOUT=guard` leaves a guard out until some seed finds that it is missing. Whatever plays seeds ends with one JSON
//! object on a line.

#![expect(clippy::print_stdout, reason = "the verdict of a test")]

mod beneath;
mod cases;
mod chance;
mod company;
mod invariants;
mod play;
mod roots;
mod single;
mod stake;
mod tally;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use crate::play::{Crash, Entry, Play};
use chance::Script;
use company::Company;
use defib_engine::check::{GUARDS, GuardSet};
use defib_engine::fleet::FleetSettings;
use defib_engine::status::ClusterStatus;
use defib_engine::time::MonotonicTime;
use defib_model::ClusterModel;
use invariants::{Violation, Watch};
use libtest_mimic::Arguments;
use serde_json::json;
use tally::Tally;

/// A kubelet that a restart left stopped is a person's after so long.
const LEFT_TO_PEOPLE_S: u64 = 600;
/// The second program begins then.
const SECOND_BEGINS_S: u64 = 11;
/// A run of more seeds than these tells how far it is.
const TOLD_EVERY: u64 = 250;
/// A guard that is left out is found to be missing within so many seeds.
const LEFT_OUT_WITHIN: u64 = 2_000;

/// How many plays go on at once.
fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

fn main() -> ExitCode {
    let began = Instant::now();
    let without = std::env::var("WITHOUT").ok();
    let guards = match without.as_deref().map(|name| (name, GuardSet::all_but(name))) {
        None => GuardSet::default(),
        Some((_, Some(guards))) => guards,
        Some((name, None)) => {
            let names: Vec<&str> = GUARDS.iter().map(|guard| guard.name).collect();
            println!("there is no guard {name}; there are {}", names.join(", "));
            return ExitCode::FAILURE;
        }
    };
    let exit = |well| if well { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    if let Some(seed) = number("SEED") {
        let mut tally = Tally::default();
        play(seed, guards, &mut tally, true);
        tally.report(began.elapsed(), &[]);
        return exit(tally.is_well());
    }
    let count = number("SEEDS");
    if let Some(name) = &without {
        let (first, tally) = first_violation(guards, 1, count.unwrap_or(LEFT_OUT_WITHIN));
        let wall = began.elapsed();
        let caught = told(name, first.as_ref());
        // What is missing is meant to be found: it is no verdict on the plays.
        tally.report(wall, &[("without", json!(name)), ("caught_by", json!(caught))]);
        return exit(caught.is_some());
    }
    let mut arguments = Arguments::from_args();
    // One case at a time: each plays on every core.
    arguments.test_threads = Some(1);
    libtest_mimic::run(&arguments, cases::all(count)).exit_code()
}

/// Plays the seeds on every core; what is found is told in the order of the seeds, and besides as soon as it is found
/// where they are many.
fn many(found: &[u64], fresh: Range<u64>, guards: GuardSet) -> Tally {
    let (began, all) = (Instant::now(), found.len() as u64 + (fresh.end - fresh.start));
    let (played, wrongs) = (AtomicU64::new(0), AtomicU64::new(0));
    on_every_core(found.iter().copied().chain(fresh), |seed, tally| {
        let before = tally.violations.len() + tally.unrepaired.len();
        play(seed, guards, tally, false);
        let wrong = tally.violations.len() + tally.unrepaired.len() > before;
        let wrongs = wrongs.fetch_add(u64::from(wrong), Ordering::Relaxed) + u64::from(wrong);
        let played = played.fetch_add(1, Ordering::Relaxed) + 1;
        if all > TOLD_EVERY && (wrong || played.is_multiple_of(TOLD_EVERY)) {
            let what = if wrong { format!(", SEED={seed} now") } else { String::new() };
            println!("  {played} of {all} seeds in {} s; wrong: {wrongs}{what}", began.elapsed().as_secs());
        }
    })
}

/// Plays each of these on whichever core is free.
fn on_every_core<T>(left: impl Iterator<Item = T> + Send, play: impl Fn(T, &mut Tally) + Sync) -> Tally {
    let left = Mutex::new(left);
    let whole = Mutex::new(Tally::default());
    std::thread::scope(|scope| {
        for _ in 0..cores() {
            scope.spawn(|| {
                let next = || left.lock().ok().and_then(|mut left| left.next());
                let mut tally = Tally::default();
                while let Some(one) = next() {
                    play(one, &mut tally);
                }
                if let Ok(mut whole) = whole.lock() {
                    whole.add(tally);
                }
            });
        }
    });
    whole.into_inner().unwrap_or_default()
}

/// Plays fixed seeds, one on each core, until the first violation. Returns it, and the tally of all seeds played.
fn first_violation(guards: GuardSet, from: u64, within: u64) -> (Option<(u64, Violation)>, Tally) {
    let mut whole = Tally::default();
    for first in (from..=within).step_by(cores()) {
        whole.add(many(&[], first..(first + cores() as u64).min(within + 1), guards));
        if let Some((seed, _, violation)) = whole.violations.first() {
            return (Some((*seed, violation.clone())), whole);
        }
    }
    (None, whole)
}

/// Says what was found without this guard; the seed, where it is found without it alone.
fn told(name: &str, first: Option<&(u64, Violation)>) -> Option<u64> {
    let Some((seed, (invariant, text))) = first else {
        println!("NOT CAUGHT: without {name} no seed violates anything");
        return None;
    };
    let whole = many(&[*seed], 0..0, GuardSet::default());
    if !whole.violations.is_empty() {
        println!("NOT CAUGHT: SEED={seed} violates {invariant} with every guard, too: {text}");
        return None;
    }
    println!("without {name}: SEED={seed} violates {invariant}: {text}");
    Some(*seed)
}

/// Plays one seed to its end.
fn play(seed: u64, guards: GuardSet, tally: &mut Tally, aloud: bool) {
    play_recorded(seed, guards, tally, aloud, None);
}

fn play_recorded(seed: u64, guards: GuardSet, tally: &mut Tally, aloud: bool, recordings: Option<&Path>) {
    play_crashing(seed, guards, tally, aloud, recordings, None);
}

/// Plays one seed to its end, with a crash beside its own; how often the program wrote.
fn play_crashing(
    seed: u64,
    guards: GuardSet,
    tally: &mut Tally,
    aloud: bool,
    recordings: Option<&Path>,
    crash: Option<Crash>,
) -> u64 {
    let script = Script::of(seed);
    if aloud {
        println!("{script}");
    }
    let settings = FleetSettings { guards, ..script.settings() };
    let mut play = Play::new(settings.clone(), script.model(), seed);
    play.recordings = recordings.map(Path::to_owned);
    play.crash = crash;
    let second = script.second.map(|mode| FleetSettings { mode, ..settings.clone() });
    let settings: Vec<_> = std::iter::once(settings).chain(second).collect();
    let second = settings.get(1).map(|settings| Play::new(settings.clone(), script.model(), !seed));
    let mut company = Company::new(play, second);
    let mut watches: Vec<_> = settings.iter().map(|_| Watch::default()).collect();
    let mut next = 0;
    let (mut over_since_s, mut left) = (None, BTreeMap::new());
    for second in 0..=script.lasts_s {
        let model = company.model();
        let over = script.single.as_ref().map_or_else(|| model.is_healthy(), |single| single.is_over(model));
        over_since_s = over.then(|| over_since_s.unwrap_or(second));
        let end = MonotonicTime(second * 1_000);
        while let Some((_, cue)) = script.cues.get(next).filter(|(at, _)| *at <= end) {
            if aloud {
                println!("{:>7.1}s * {cue}", company.now().0 as f64 / 1_000.0);
            }
            cue.give(company.of(0), &mut tally.faults);
            next += 1;
        }
        people_help(&mut company.of(0).world.model, &mut left, second);
        if settings.len() > 1 && second == SECOND_BEGINS_S {
            company.of(1).begin();
        }
        loop {
            let more = company.turn(end);
            for (number, watch) in watches.iter_mut().enumerate() {
                for (at, entry) in company.take_story(number) {
                    if aloud {
                        tell(number, at, &entry);
                    }
                    tally.count(number, at, &entry);
                    let found = watch.judge(&entry, &settings[number], at);
                    let together = company.judge(number, &entry, at, &settings[number]);
                    tally.violations.extend(found.into_iter().chain(together).map(|violation| (seed, at, violation)));
                }
            }
            let now = company.now();
            watches.iter_mut().for_each(|watch| watch.look(company.model(), now));
            if !more {
                break;
            }
        }
    }
    at_the_end(seed, &script, &mut company, over_since_s, tally);
    tally.seeds += 1;
    tally.virtual_s += script.lasts_s;
    company.of(0).writes
}

/// Everything is repaired and closed, and a trouble that came alone was over in time.
fn at_the_end(seed: u64, script: &Script, company: &mut Company, over_since_s: Option<u64>, tally: &mut Tally) {
    // What came and went is shown for ten minutes more.
    let stands = |status: &&ClusterStatus| {
        let mut findings = status.incidents.iter().flat_map(|incident| &incident.findings);
        findings.any(|key| !status.flapping_absent.contains(key))
    };
    if !company.model().is_healthy() {
        tally.unrepaired.push((seed, format!("not well {} s after the last fault was mended", script.calm_s)));
    } else if let Some(status) = company.of(0).status().filter(stands) {
        let left: Vec<_> = status.findings.iter().map(|finding| finding.key.to_string()).collect();
        tally.unrepaired.push((seed, format!("all is well, and still open: {}", left.join(", "))));
    }
    if let Some(single) = &script.single {
        let from_s = single.counts_from_s();
        let over_s = over_since_s.map(|over_s| over_s.saturating_sub(from_s));
        if !tally.repaired(single, over_s) {
            let took = over_s.map_or_else(|| "never".to_owned(), |over_s| format!("after {over_s} s"));
            let text = format!("{}: over {took}, and {} s are allowed", single.name, single.bound_s);
            tally.violations.push((seed, MonotonicTime(script.lasts_s * 1_000), ("repaired", text)));
        }
    }
}

/// A person reads what was left stopped, and does what the finding says: after so long defib leaves it to people.
fn people_help(model: &mut ClusterModel, since: &mut BTreeMap<String, u64>, second: u64) {
    since.retain(|name, _| model.nodes.get(name).is_some_and(|node| node.faults.kubelet_left_stopped));
    let now = model.now();
    for (name, node) in model.nodes.iter_mut().filter(|(_, node)| node.faults.kubelet_left_stopped) {
        if second - *since.entry(name.clone()).or_insert(second) > LEFT_TO_PEOPLE_S {
            node.restart_kubelet(now);
        }
    }
}

/// What one of the programs did.
fn tell(number: usize, at: MonotonicTime, entry: &Entry) {
    if number > 0 {
        print!("[{number}]");
    }
    let at = at.0 as f64 / 1_000.0;
    match entry {
        Entry::Wrote(batch) => {
            for record in &batch.records {
                println!("{at:>7.1}s   {record:?}");
            }
            for intent in &batch.intents {
                println!("{at:>7.1}s   intent {} on {}", intent.step, intent.node);
            }
        }
        Entry::Started(deed) => println!("{at:>7.1}s > {} on {}", deed.action, deed.node),
        Entry::Routed(route) => println!("{at:>7.1}s   {route:?}"),
        Entry::Paused(until) => println!("{at:>7.1}s   a person's pause: {until:?}"),
        Entry::Killed => println!("{at:>7.1}s ! killed"),
        Entry::Began => println!("{at:>7.1}s ! began"),
    }
}
