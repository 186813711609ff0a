//! The pool of labs that the test cases run on. Each case runs in its own process, because a process can attach to only
//! one lab.
//!
//! A *lab* is a real control plane on this machine. To *heal* it is to remove all injected faults.

use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, RwLock};
use std::time::Instant;

use defib_harness::{TestOutcome, TestResult};
use defib_lab::layout::LAB_NAME_VAR;
use libtest_mimic::Failed;

use crate::support::stdout_and_stderr;
use crate::{CASE_NAME_VAR, teardown};

/// The labs that no case uses at the moment.
#[derive(Clone, Default)]
pub(crate) struct LabPool {
    free: Arc<Mutex<Vec<PooledLab>>>,
    /// Running cases share this lock; a case that must run alone holds it exclusively.
    exclusive: Arc<RwLock<()>>,
}

/// What a test case needs from its lab, and what it does to it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CaseKind {
    /// The lab is healthy afterwards.
    ReadOnly,
    /// The lab must be healed afterwards.
    Destructive,
    /// Destructive, and no other case may run at the same time.
    Exclusive,
    /// Destructive, and the lab must be on a disk.
    NeedsDisk,
    /// Destructive and exclusive, on real Talos nodes. Beside other labs, they can be starved of CPU and lose quorum.
    NeedsTalos,
    /// Destructive and exclusive, with two workers. The case saturates a CPU.
    NeedsWorkers,
    /// Exclusive. The case starts a lab under the name that it is given, so none may be up.
    StartsOwnLab,
}

impl CaseKind {
    fn is_exclusive(self) -> bool {
        !matches!(self, CaseKind::ReadOnly | CaseKind::Destructive | CaseKind::NeedsDisk)
    }

    fn lab_kind(self) -> LabKind {
        match self {
            CaseKind::NeedsDisk => LabKind::OnDisk,
            CaseKind::NeedsTalos => LabKind::RealTalos,
            CaseKind::NeedsWorkers => LabKind::WithWorkers,
            CaseKind::StartsOwnLab => LabKind::StartedByCase,
            CaseKind::ReadOnly | CaseKind::Destructive | CaseKind::Exclusive => LabKind::InMemory,
        }
    }
}

/// How a lab is set up.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LabKind {
    /// etcd writes to memory.
    InMemory,
    /// etcd writes to the machine's disk.
    OnDisk,
    /// The nodes run real Talos.
    RealTalos,
    /// The lab has two workers.
    WithWorkers,
    /// The test case starts the lab, and the pool only takes it down.
    StartedByCase,
}

impl LabKind {
    fn setup_cli_args(self) -> &'static [&'static str] {
        match self {
            LabKind::InMemory => &["up", "--in-memory"],
            LabKind::OnDisk => &["up"],
            LabKind::RealTalos => &["up", "--in-memory", "--talos"],
            LabKind::WithWorkers => &["up", "--in-memory", "--workers"],
            LabKind::StartedByCase => &["down"],
        }
    }
}

struct PooledLab {
    /// The value of `DEFIB_LAB`.
    name: String,
    state: PooledLabState,
    /// The lab was already up, and is left up.
    preexisting: bool,
    kind: LabKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PooledLabState {
    /// Not yet checked whether the lab is up.
    Unknown,
    /// The lab failed to come up, and no other case should retry.
    Failed,
    /// Something in the lab may be broken.
    Dirty,
    /// Nothing was broken since the lab was last healed.
    Healthy,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap()
}

/// Returns the value of `DEFIB_LAB` for one of several labs, counted from 1.
pub(crate) fn numbered_lab_name(number: usize) -> String {
    let first = std::env::var(LAB_NAME_VAR).unwrap_or_default();
    if number == 1 { first } else { format!("{first}{number}") }
}

impl LabPool {
    /// Creates a pool of `count` labs without starting any.
    pub(crate) fn new(count: usize) -> LabPool {
        let labs = (1..=count)
            .rev()
            .map(|number| PooledLab {
                name: numbered_lab_name(number),
                state: PooledLabState::Unknown,
                preexisting: false,
                kind: LabKind::InMemory,
            })
            .collect();
        LabPool { free: Arc::new(Mutex::new(labs)), ..LabPool::default() }
    }

    /// Runs a case on a free lab, which is healed first unless it is healthy. Prints the result immediately.
    pub(crate) fn run_case(&self, case: &'static str, kind: CaseKind) -> Result<(), Failed> {
        let exclusive = kind.is_exclusive().then(|| self.exclusive.write().unwrap());
        let _shared = exclusive.is_none().then(|| self.exclusive.read().unwrap());
        let mut lab = self.take(kind.lab_kind());
        let started = Instant::now();
        // An idle lab uses CPU time, too.
        let others_are_down = if exclusive.is_some() { self.take_down_free_labs() } else { Ok(()) };
        let ready = others_are_down.and_then(|()| lab.prepare(kind.lab_kind()));
        if ready.is_ok() {
            lab.state = PooledLabState::Dirty;
        }
        let run_result = ready.and_then(|()| lab.run_case(case));
        if kind == CaseKind::ReadOnly && run_result.is_ok() {
            lab.state = PooledLabState::Healthy;
        }
        lock(&self.free).push(lab);
        let outcome = match &run_result {
            Ok(output) => TestOutcome::from_success_output(output),
            Err(failed) => TestOutcome::Failed(failed.message().unwrap_or_default().to_owned()),
        };
        let result = TestResult { name: case.to_owned(), outcome, duration: started.elapsed() };
        // The test harness has begun a line with its own progress marks.
        println!("\n{result}");
        result.append_to_results_file()?;
        run_result.map(drop).map_err(|_| "its output is above".into())
    }

    /// Takes a free lab, preferably of the wanted kind, because any other must be recreated.
    fn take(&self, kind: LabKind) -> PooledLab {
        let mut free = lock(&self.free);
        let matching = free.iter().rposition(|lab| lab.kind == kind);
        let last = free.len().checked_sub(1).expect("there is a lab for each thread");
        free.remove(matching.unwrap_or(last))
    }

    /// Takes down the free labs that this pool started. Fails if one leaves anything behind.
    pub(crate) fn take_down_free_labs(&self) -> Result<(), Failed> {
        let mut leftovers = Vec::new();
        for lab in lock(&self.free).iter_mut().filter(|lab| lab.state != PooledLabState::Unknown && !lab.preexisting) {
            leftovers.extend(lab.run_lab_cli(&["down"]).err().map(|error| format!("{error:?}")));
            leftovers.extend(teardown::leftover_lab_resources(&lab.name));
            lab.state = PooledLabState::Unknown;
        }
        if leftovers.is_empty() { Ok(()) } else { Err(format!("the labs left this behind: {leftovers:#?}").into()) }
    }
}

impl PooledLab {
    fn prepare(&mut self, kind: LabKind) -> Result<(), Failed> {
        let cannot_heal = matches!(kind, LabKind::RealTalos | LabKind::StartedByCase);
        if self.preexisting && cannot_heal {
            return Err("a lab is up, and this case starts its own: `defib-lab down` takes it down".into());
        }
        if (kind != self.kind || cannot_heal) && !self.preexisting && self.state != PooledLabState::Unknown {
            self.run_lab_cli(&["down"])?;
            self.state = PooledLabState::Unknown;
        }
        match self.state {
            PooledLabState::Healthy => Ok(()),
            PooledLabState::Dirty => self.run_lab_cli(&["heal"]),
            PooledLabState::Failed => Err("the lab does not come up".into()),
            PooledLabState::Unknown if self.run_lab_cli(&["status"]).is_ok() => {
                self.preexisting = true;
                self.state = PooledLabState::Dirty;
                self.prepare(kind)
            }
            PooledLabState::Unknown => {
                let started = self.run_lab_cli(kind.setup_cli_args());
                self.kind = kind;
                self.state = if started.is_ok() { PooledLabState::Healthy } else { PooledLabState::Failed };
                started
            }
        }
    }

    fn run_case(&self, case: &str) -> Result<String, Failed> {
        self.run(Command::new(std::env::current_exe().unwrap()).env(CASE_NAME_VAR, case))
    }

    /// Runs `defib-lab` on this lab.
    fn run_lab_cli(&self, args: &[&str]) -> Result<(), Failed> {
        self.run(Command::new(defib_lab::find_defib_lab_executable().unwrap()).args(args)).map(drop)
    }

    /// Returns the command's output. If the command fails, the error has it.
    fn run(&self, command: &mut Command) -> Result<String, Failed> {
        let output = command.env(LAB_NAME_VAR, &self.name).stdin(Stdio::null()).output().unwrap();
        let text = stdout_and_stderr(&output);
        if output.status.success() { Ok(text) } else { Err(format!("{}\n{text}", output.status).into()) }
    }
}
