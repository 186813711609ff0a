//! Plays the faults of `tests/faults` on real kubeadm and real Talos. Its README describes the variables that
//! `make faults` passes on.
//!
//! A process can attach to only one lab, so each lab has a worker process. A worker claims a fault by creating the
//! directory for its results.

mod cluster;
mod player;

use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};

use cluster::FaultCluster;
use defib_faults::{Fault, LabKind, Library, Outcome};
use defib_harness::exit_codes::EXIT_USAGE;
use defib_lab::Lab;
use defib_lab::layout::LAB_NAME_VAR;
use player::PlayError;

use crate::CASE_NAME_VAR;
use crate::kubeadm::{HostState, kube_vip};
use crate::lab_pool::numbered_lab_name;
use crate::teardown::leftover_lab_resources;

/// The value of [`CASE_NAME_VAR`] with which `make faults` runs this program.
pub(crate) const CASE_NAME: &str = "fault_library::play_selected";
/// The number of a worker, from 1. Unset in the parent process.
const WORKER_VAR: &str = "FAULT_WORKER";
const OUTCOME_FILE: &str = "outcome.json";
/// Each lab takes about 5 GB of memory.
const MAX_JOBS: usize = 8;

pub(crate) fn play_selected() {
    let library = load_library();
    let selected = select(&library, &std::env::var("ONLY").unwrap_or_default()).into_iter();
    let (faults, not_run): (Vec<_>, Vec<_>) =
        selected.partition(|fault| fault.lab != LabKind::KubeVip || kube_vip::binary().is_some());
    if let Ok(number) = std::env::var(WORKER_VAR) {
        return work(&faults, number.parse().unwrap());
    }
    let jobs = std::env::var("JOBS").map_or(Some(1), |jobs| jobs.parse().ok());
    let Some(jobs) = jobs.filter(|jobs| (1..=MAX_JOBS).contains(jobs)) else {
        exit_with_usage_error(&format!("JOBS must be a number from 1 to {MAX_JOBS}"));
    };
    faults.iter().for_each(|fault| remove_results(fault));
    let host = HostState::read();
    let spawn_worker = |number: usize| {
        let mut worker = Command::new(std::env::current_exe().unwrap());
        worker.env(CASE_NAME_VAR, CASE_NAME).env(WORKER_VAR, number.to_string());
        worker.env(LAB_NAME_VAR, numbered_lab_name(number)).spawn().unwrap()
    };
    let workers = Vec::from_iter((1..=jobs).map(spawn_worker));
    let exits = Vec::from_iter(workers.into_iter().map(|mut worker| worker.wait().unwrap()));
    let outcomes = read_outcomes(&faults);
    let table = library.table(&outcomes);
    println!("\n{table}The screens, reports and recordings are in {}.", results_root().display());
    let has_passed = table.has_passed() && exits.iter().all(ExitStatus::success);
    for fault in not_run {
        println!("NOT RUN {}: it needs {}=FILE, a kube-vip binary", fault.name, kube_vip::BINARY_VAR);
    }
    if !keeps_labs() {
        host.assert_unchanged();
    }
    std::process::exit(i32::from(!has_passed));
}

/// Plays faults on a kubeadm lab that a test has set up, with defib's configuration in `home`. No daemon may run.
pub(crate) fn play_on_running_kubeadm_lab(lab: &Lab, home: &Path, filter: &str) {
    let library = load_library();
    let faults = select(&library, filter);
    let mut cluster = FaultCluster::new(lab.clone(), LabKind::Kubeadm, home.to_owned());
    for fault in &faults {
        remove_results(fault);
        assert!(claim(fault));
        let (outcome, _) = player::play(&mut cluster, fault, &results_dir(fault));
        save_outcome(fault, &outcome);
        if !library.table(&[outcome]).has_passed() {
            println!("{}", std::fs::read_to_string(results_dir(fault).join(player::TRANSCRIPT_FILE)).unwrap());
        }
    }
    let outcomes = read_outcomes(&faults);
    let table = library.table(&outcomes);
    println!("{table}");
    assert!(table.has_passed(), "the transcripts are above\n{table}");
}

/// Plays faults until none is left. Workers begin on different kinds of lab, so that each kind starts as rarely as
/// possible.
fn work(faults: &[&Fault], number: usize) {
    let mut kinds = LabKind::ALL;
    kinds.rotate_left((number - 1) % LabKind::ALL.len());
    for kind in kinds {
        let mut running: Option<FaultCluster> = None;
        for fault in faults.iter().filter(|fault| fault.lab == kind && claim(fault)) {
            loop {
                let cluster = running.get_or_insert_with(|| FaultCluster::reuse_or_start(kind));
                let is_new = cluster.earlier_answers.is_empty();
                let (outcome, error) = tear_down_lab_on_panic(|| player::play(cluster, fault, &results_dir(fault)));
                if error.is_some() {
                    println!("{}: replacing the lab: {}", fault.name, outcome.error.as_deref().unwrap_or_default());
                    running = None;
                    tear_down_lab();
                }
                // Otherwise, an earlier fault has spoiled the lab.
                if is_new || !matches!(error, Some(PlayError::NotHealthyBefore(_))) {
                    break save_outcome(fault, &outcome);
                }
            }
        }
        if running.is_some() && !keeps_labs() {
            tear_down_lab();
        }
    }
}

fn keeps_labs() -> bool {
    std::env::var("KEEP").is_ok_and(|value| !value.is_empty())
}

fn tear_down_lab() {
    Lab::tear_down_if_present().unwrap();
    assert_eq!(leftover_lab_resources(&std::env::var(LAB_NAME_VAR).unwrap_or_default()), [""; 0]);
}

fn tear_down_lab_on_panic<T>(work: impl FnOnce() -> T) -> T {
    std::panic::catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        tear_down_lab();
        std::panic::resume_unwind(panic)
    })
}

fn load_library() -> Library {
    Library::load().unwrap_or_else(|errors| exit_with_usage_error(&errors.to_string()))
}

fn select<'a>(library: &'a Library, filter: &str) -> Vec<&'a Fault> {
    library.select(filter).unwrap_or_else(|word| exit_with_usage_error(&format!("no fault's name contains {word:?}")))
}

fn exit_with_usage_error(message: &str) -> ! {
    eprintln!("{message}");
    std::process::exit(EXIT_USAGE)
}

fn results_root() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("faults")
}

fn results_dir(fault: &Fault) -> PathBuf {
    results_root().join(&fault.name)
}

fn remove_results(fault: &Fault) {
    if results_dir(fault).exists() {
        std::fs::remove_dir_all(results_dir(fault)).unwrap();
    }
}

/// Returns `false` if another worker has the fault.
fn claim(fault: &Fault) -> bool {
    std::fs::create_dir_all(results_root().join(fault.lab.name())).unwrap();
    std::fs::create_dir(results_dir(fault)).is_ok()
}

fn save_outcome(fault: &Fault, outcome: &Outcome) {
    std::fs::write(results_dir(fault).join(OUTCOME_FILE), serde_json::to_string(outcome).unwrap()).unwrap();
}

fn read_outcomes(faults: &[&Fault]) -> Vec<Outcome> {
    let read_outcome = |fault: &&Fault| match std::fs::read(results_dir(fault).join(OUTCOME_FILE)) {
        Ok(json) => serde_json::from_slice(&json).unwrap(),
        Err(_) => Outcome { fault: fault.name.clone(), error: Some("its worker failed".into()), ..Outcome::default() },
    };
    faults.iter().map(read_outcome).collect()
}
