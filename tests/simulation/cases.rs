//! What a test run plays, case by case.
//!
//! Every commit plays the same seeds. Where `SEEDS=n` is asked for, the clock chooses n seeds instead, the program
//! is killed over every write, and no guard is left out.

use std::ops::Range;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use defib::daemon::replay;
use defib::journal::recording::Recording;
use defib_engine::check::{GUARDS, GuardSet};
use libtest_mimic::{Failed, Trial};

use crate::play::{Crash, Side, Which};
use crate::tally::Tally;
use crate::{LEFT_OUT_WITHIN, first_violation, many, on_every_core, play, play_crashing, play_recorded, told};

/// Seeds that find something where a guard is left out, and some that once found something with all of them. A change
/// of what is drawn makes other plays of them: whoever changes it looks for others.
const ONCE_FOUND: [u64; 20] = [
    // authority: a run by itself in mode observe.
    1,
    // quorum: a step though no member has served for long.
    7,
    // budget: a node again within its cooldown.
    8,
    // undisturbed: a machine is started that a person stopped.
    9,
    // one-at-a-time: a run while one of a program that was killed may be under way; no-harm: a run though a voter fell
    // after one.
    11,
    // service: the only ready API server is taken down.
    16,
    // two-views: a machine is taken down while all of it works.
    17,
    // Six steps of playbooks that wait for nothing; with fewer kinds of faults to draw from, one for a finding seen no
    // more.
    23,
    // not-isolated: a step while most machines are hidden.
    59,
    // identity: a kubelet is started at the address of another node.
    90,
    // A runtime that hangs: a playbook for its kubelet came first, failed twice, and put the boot off.
    178,
    // fresh: kube-vip is restarted though the virtual address is served, by answers that are too old.
    202,
    // What swallows the holder's answers on our way looks like a lost VIP: kube-vip is restarted on others than the
    // holder.
    1_796_113_342_000_000,
    // A pause counts from the word, not from when the journal answered.
    1_796_116_069_001_110,
    // Pods that only a boot brings back: it waits for its cooldown after the restart that did not help.
    1_796_113_342_000_210,
    // A person stops a kubelet that hung while a restart of ours was cut off: the model called it ended at once.
    220_604_502_925_217,
    // Defib is cut off for a second, and forgets that no kubelet can write.
    1_797_789_534_000_557,
    // A boot starts a kubelet that a restart of ours had left stopped: the model forgot that, and never started it.
    1_797_830_450_000_031,
    // The only member of etcd ends in the moment in which a kubelet is restarted.
    1_797_791_792_000_492,
    // A person stops another machine after a repair: that is no harm. Then a third member falls, and that is.
    1_798_171_345_000_458,
];
/// These recover (a reboot; a kubelet's restart), and die over their writes.
const CRASHED: [u64; 2] = [49, 29];
/// This one restarts a kubelet, and nothing else.
const LOST_CALLER: u64 = 29;
/// One write in so many is the program's last. `make nightly` tries every write.
const CRASHES_EVERY: u64 = 8;
/// What is recorded of these is replayed; the last begins in the middle.
const RECORDED: [u64; 9] = [1, 2, 3, 4, 5, 6, 7, 8, 20];
/// These are played twice.
const TWICE: [u64; 3] = [1, 7, 49];
/// A test run plays [`SEEDS`] seeds from this one on. No other case uses them.
const FIRST_SEED: u64 = 1_000_000;
const SEEDS: u64 = 20;
/// From which seed on to look for one that misses a guard: so the test is short. Where none stands here, from the
/// first.
const MISSED_FROM: [(&str, u64); 11] = [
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

/// Every case, in its order; `count` seeds that the clock chooses, or else the fixed ones.
pub(crate) fn all(count: Option<u64>) -> Vec<Trial> {
    let first = if count.is_some() { clock() } else { FIRST_SEED };
    let every = if count.is_some() { 1 } else { CRASHES_EVERY };
    let chosen = first..first + count.unwrap_or(SEEDS);
    let mut cases = vec![
        Trial::test("seeds::that_once_found_something", || plays_well(&ONCE_FOUND, 0..0)),
        Trial::test("seeds::chosen", move || plays_well(&[], chosen)),
        Trial::test("crash::a_restart_that_lost_its_caller_is_made_good", lost_callers_are_made_good),
        Trial::test("replay::recordings_tell_the_same", recordings_tell_the_same),
        Trial::test("roots::name_the_planted_fault", crate::roots::name_the_planted_fault),
    ];
    cases.extend(CRASHED.map(|seed| {
        let name = format!("crash::any_write_may_be_the_last_of_seed_{seed}");
        Trial::test(name, move || any_write_may_be_the_last(seed, first, every))
    }));
    cases.extend(TWICE.map(|seed| {
        Trial::test(format!("replay::seed_{seed}_tells_the_same_twice"), move || tells_the_same_twice(seed))
    }));
    cases.push(Trial::test("replay::the_first_chosen_tells_the_same_twice", move || tells_the_same_twice(first)));
    if count.is_none() {
        let guards = GUARDS.iter().map(|guard| guard.name);
        cases.extend(guards.map(|name| Trial::test(format!("without::{name}"), move || is_missed(name))));
    }
    cases
}

/// Seeds that no run before had.
fn clock() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs()) * 1_000_000
}

/// Nothing is violated, and everything is repaired in the end.
fn plays_well(found: &[u64], chosen: Range<u64>) -> Result<(), Failed> {
    let began = Instant::now();
    println!(
        "{} seeds from {}, and {} that once found something",
        chosen.end - chosen.start,
        chosen.start,
        found.len()
    );
    let tally = many(found, chosen, GuardSet::default());
    tally.report(began.elapsed(), &[]);
    let text = "an invariant was violated, or something was left unrepaired: see above; SEED=n make simulate tells one's story";
    if tally.is_well() { Ok(()) } else { Err(text.into()) }
}

/// Without this guard, some seed violates an invariant that it does not violate with every guard.
fn is_missed(name: &str) -> Result<(), Failed> {
    let from = MISSED_FROM.iter().find(|(known, _)| *known == name).map_or(1, |(_, from)| *from);
    let first = GuardSet::all_but(name).and_then(|guards| first_violation(guards, from, LEFT_OUT_WITHIN).0);
    told(name, first.as_ref()).map(|_| ()).ok_or_else(|| format!("nothing shows that {name} is needed").into())
}

/// A seed that is played twice happens twice, word by word.
fn tells_the_same_twice(seed: u64) -> Result<(), Failed> {
    let trace = || {
        let mut tally = Tally { trace: Some(Vec::new()), ..Tally::default() };
        play(seed, GuardSet::default(), &mut tally, false);
        tally.trace.unwrap_or_default()
    };
    let (once, again) = std::thread::scope(|scope| {
        let other = scope.spawn(trace);
        (trace(), other.join().unwrap_or_default())
    });
    let differs = once.iter().zip(&again).find(|(one, other)| one != other);
    if differs.is_some() || once.len() != again.len() || once.is_empty() {
        return Err(format!("SEED={seed} tells {} and {} entries: {differs:?}", once.len(), again.len()).into());
    }
    println!("SEED={seed} played twice: the same {} entries", once.len());
    Ok(())
}

/// Every recording of these seeds, led through a fresh engine, tells the same: action by action where it begins in the
/// middle, row by row where it begins with the program.
fn recordings_tell_the_same() -> Result<(), Failed> {
    let (mut files, mut middle, mut rows, mut actions, mut same) = (0, 0, 0, 0, true);
    for seed in RECORDED {
        let folder = tempfile::tempdir()?;
        play_recorded(seed, GuardSet::default(), &mut Tally::default(), false, Some(folder.path()));
        let entries = std::fs::read_dir(folder.path()).into_iter().flatten().flatten();
        for path in entries.map(|entry| entry.path()) {
            let replayed = Recording::read(&path).map_err(|error| error.to_string()).and_then(|recording| {
                let texts: Vec<_> = recording.header.playbooks.iter().map(|(name, text)| (&**name, &**text)).collect();
                let playbooks =
                    defib::playbook::load_recorded(&texts, None).map_err(|problems| problems.to_string())?;
                let settings = replay::settings(&recording.header, playbooks);
                let played = replay::play(&recording, &settings, &settings);
                Ok((recording.header.from_start, played))
            });
            match replayed {
                Ok((from_start, played))
                    if played.differs.is_none() && !(from_start && played.row_differs.is_some()) =>
                {
                    (files, middle) = (files + 1, middle + usize::from(!from_start));
                    (rows, actions) = (rows + played.rows, actions + played.same.len());
                }
                other => {
                    println!("NOT REPLAYED: SEED={seed} {}: {other:?}", path.display());
                    same = false;
                }
            }
        }
    }
    println!("{files} recordings replayed, {middle} from the middle: {actions} actions and {rows} rows are the same");
    if same && actions > 0 && middle > 0 { Ok(()) } else { Err("see above".into()) }
}
/// The program dies over the writes of a play in turn, before each is on the disk and after: over one in `every`, from
/// one of the first that `chosen` gives.
fn any_write_may_be_the_last(seed: u64, chosen: u64, every: u64) -> Result<(), Failed> {
    let play = |crash, tally: &mut Tally| play_crashing(seed, GuardSet::default(), tally, false, None, crash);
    let mut alone = Tally::default();
    let writes = play(None, &mut alone);
    let from = chosen % every;
    let crashes =
        (from..writes).step_by(every as usize).flat_map(|write| [Side::Before, Side::After].map(|side| (write, side)));
    let whole = on_every_core(crashes, |(write, side), tally| {
        let mut own = Tally::default();
        play(Some(Crash::Write(Which::Any(write), side)), &mut own);
        let found = own.violations.iter().map(|(_, at, (name, text))| format!("{name} at {} ms: {text}", at.0));
        for text in found.chain(own.unrepaired.iter().map(|(_, text)| text.clone())) {
            println!("SEED={seed}, killed {side:?} write {write}: {text}");
        }
        tally.add(own);
    });
    println!(
        "SEED={seed}: killed {} times, at one in {every} of {writes} writes from {from}; {:?}",
        whole.kills, whole.actions
    );
    let killed = whole.kills > 0 && whole.kills >= writes / CRASHES_EVERY * 2;
    let acted = !alone.actions.is_empty() && alone.actions.keys().all(|one| whole.actions.contains_key(one));
    if killed && acted && whole.is_well() { Ok(()) } else { Err("see above".into()) }
}

/// A kubelet's restart loses its caller, which is killed or cut off: Talos leaves the kubelet stopped, and it is
/// started again.
fn lost_callers_are_made_good() -> Result<(), Failed> {
    for crash in [Crash::AfterStep, Crash::Caller] {
        let mut tally = Tally::default();
        play_crashing(LOST_CALLER, GuardSet::default(), &mut tally, false, None, Some(crash));
        let repairs = tally.runs.get("repair").copied().unwrap_or_default();
        println!("SEED={LOST_CALLER}: a restart lost its caller ({crash:?}): {repairs} repairs");
        if repairs != 1 || !tally.is_well() {
            return Err(format!("{crash:?}: {:?} {:?}", tally.violations, tally.unrepaired).into());
        }
    }
    Ok(())
}
