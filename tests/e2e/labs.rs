//! The labs that the cases are played on. Each case is a process of its own, for a process knows one lab.

use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, RwLock};
use std::time::Instant;

use defib_harness::{Outcome, TestResult};
use defib_lab::layout::NAMED;
use libtest_mimic::Failed;

use crate::{CASE, teardown};

/// The labs that no case uses at the moment.
#[derive(Clone, Default)]
pub(crate) struct Labs {
    free: Arc<Mutex<Vec<Rig>>>,
    /// Shared by those who play; one who needs quiet has it alone.
    quiet: Arc<RwLock<()>>,
}

/// What a case does to its surroundings.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Manner {
    /// Its lab is whole afterwards.
    BreaksNothing,
    /// Its lab is healed afterwards.
    Breaks,
    /// The same, and no other case may be played meanwhile.
    NeedsQuiet,
    /// The same, and its lab must lie on a disk.
    NeedsDisk,
    /// The same, on real nodes of Talos.
    NeedsTalos,
    /// The same, with two workers.
    NeedsWorkers,
}

impl Manner {
    fn needs(self) -> Made {
        match self {
            Manner::NeedsDisk => Made::OnDisk,
            Manner::NeedsTalos => Made::OfTalos,
            Manner::NeedsWorkers => Made::WithWorkers,
            Manner::BreaksNothing | Manner::Breaks | Manner::NeedsQuiet => Made::InMemory,
        }
    }
}

/// How a lab is raised.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Made {
    /// Its etcds write to memory.
    InMemory,
    /// They write to the machine's disk.
    OnDisk,
    /// Its nodes run real Talos.
    OfTalos,
    /// It has two workers.
    WithWorkers,
}

impl Made {
    fn up(self) -> &'static [&'static str] {
        match self {
            Made::InMemory => &["up", "--in-memory"],
            Made::OnDisk => &["up"],
            Made::OfTalos => &["up", "--in-memory", "--talos"],
            Made::WithWorkers => &["up", "--in-memory", "--workers"],
        }
    }
}

/// One lab.
struct Rig {
    /// As `DEFIB_LAB` names it.
    name: String,
    is: Is,
    /// It was up before, and is left up.
    theirs: bool,
    made: Made,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Is {
    /// Nobody has looked whether it is up.
    Unknown,
    /// It did not come up, and no other case could do better.
    Lost,
    /// Something may be broken in it.
    Used,
    /// Nothing was broken since it was healed last.
    Whole,
}

fn locked<T>(of: &Mutex<T>) -> MutexGuard<'_, T> {
    of.lock().unwrap()
}

impl Labs {
    /// So many; none is raised yet.
    pub(crate) fn new(count: usize) -> Labs {
        let first = std::env::var(NAMED).unwrap_or_default();
        let name = |number| if number == 1 { first.clone() } else { format!("{first}{number}") };
        let rigs = (1..=count)
            .rev()
            .map(|number| Rig { name: name(number), is: Is::Unknown, theirs: false, made: Made::InMemory })
            .collect();
        Labs { free: Arc::new(Mutex::new(rigs)), ..Labs::default() }
    }

    /// Plays a case on a free lab, which is healed before unless it is whole. Prints the result at once.
    pub(crate) fn play(&self, case: &'static str, manner: Manner) -> Result<(), Failed> {
        let alone = (manner == Manner::NeedsQuiet).then(|| self.quiet.write().unwrap());
        let _together = alone.is_none().then(|| self.quiet.read().unwrap());
        let mut rig = self.take(manner.needs());
        let began = Instant::now();
        // An idle lab uses CPU time, too.
        let others_are_down = if alone.is_some() { self.take_down_free_labs() } else { Ok(()) };
        let ready = others_are_down.and_then(|()| rig.make_whole(manner.needs()));
        if ready.is_ok() {
            rig.is = Is::Used;
        }
        let played = ready.and_then(|()| rig.play(case));
        if manner == Manner::BreaksNothing && played.is_ok() {
            rig.is = Is::Whole;
        }
        locked(&self.free).push(rig);
        let outcome = match &played {
            Ok(output) => Outcome::of_success(output),
            Err(failed) => Outcome::Failed(failed.message().unwrap_or_default().to_owned()),
        };
        let result = TestResult { name: case.to_owned(), outcome, duration: began.elapsed() };
        // The test harness has begun a line with its own progress marks.
        println!("\n{result}");
        result.report()?;
        played.map(drop).map_err(|_| "its output is above".into())
    }

    /// A free one, if possible one that was raised as is wanted: another would be raised anew.
    fn take(&self, made: Made) -> Rig {
        let mut free = locked(&self.free);
        let fits = free.iter().rposition(|rig| rig.made == made);
        let last = free.len().checked_sub(1).expect("there is a lab for each thread");
        free.remove(fits.unwrap_or(last))
    }

    /// Takes down the free labs that were raised here. Fails if one leaves anything behind.
    pub(crate) fn take_down_free_labs(&self) -> Result<(), Failed> {
        let mut left = Vec::new();
        for rig in locked(&self.free).iter_mut().filter(|rig| rig.is != Is::Unknown && !rig.theirs) {
            left.extend(rig.lab(&["down"]).err().map(|error| format!("{error:?}")));
            left.extend(teardown::remains(&rig.name));
            rig.is = Is::Unknown;
        }
        if left.is_empty() { Ok(()) } else { Err(format!("the labs left this behind: {left:#?}").into()) }
    }
}

impl Rig {
    fn make_whole(&mut self, made: Made) -> Result<(), Failed> {
        // Real Talos is not healed, but raised anew.
        if (made != self.made || made == Made::OfTalos) && !self.theirs && self.is != Is::Unknown {
            self.lab(&["down"])?;
            self.is = Is::Unknown;
        }
        match self.is {
            Is::Whole => Ok(()),
            Is::Used => self.lab(&["heal"]),
            Is::Lost => Err("the lab does not come up".into()),
            Is::Unknown if self.lab(&["status"]).is_ok() => {
                self.theirs = true;
                if made == Made::OfTalos {
                    return Err("a lab is up, and this case raises one of Talos: `defib-lab down` takes it down".into());
                }
                self.lab(&["heal"])
            }
            Is::Unknown => {
                let raised = self.lab(made.up());
                self.made = made;
                self.is = if raised.is_ok() { Is::Whole } else { Is::Lost };
                raised
            }
        }
    }

    fn play(&self, case: &str) -> Result<String, Failed> {
        self.run(Command::new(std::env::current_exe().unwrap()).env(CASE, case))
    }

    /// What `defib-lab` does with this lab.
    fn lab(&self, what: &[&str]) -> Result<(), Failed> {
        self.run(Command::new(defib_lab::program().unwrap()).args(what)).map(drop)
    }

    /// Returns the command's output. If the command fails, the error has it.
    fn run(&self, command: &mut Command) -> Result<String, Failed> {
        let ended = command.env(NAMED, &self.name).stdin(Stdio::null()).output().unwrap();
        let said = [ended.stdout, ended.stderr].map(|said| String::from_utf8_lossy(&said).into_owned()).concat();
        if ended.status.success() { Ok(said) } else { Err(format!("{}\n{said}", ended.status).into()) }
    }
}
