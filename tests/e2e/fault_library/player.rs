//! Plays one fault under one daemon, grades defib, and saves what it showed.
//!
//! Only the fault's own `verify` scripts and the lab's probes say what is true of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use defib_faults::{Aspect, Fault, Grade, Host, Outcome, Screen, Script};

use super::cluster::FaultCluster;
use crate::support::DaemonProcess;

pub(super) const TRANSCRIPT_FILE: &str = "transcript.txt";
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The time for a fault to take effect, for defib to repair it, or for the cluster to work again.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(240);
/// The time for HEALTHY once the cluster works. A crash loop counts as over after two minutes.
const HEALTHY_TIMEOUT: Duration = Duration::from_secs(150);
/// The time in which `verify` must succeed again. It can fail at some moments of a crash loop.
const REVERIFY_TIMEOUT: Duration = Duration::from_secs(30);

/// A failure of the fault's file or of the lab. The cluster is in an unknown state afterwards.
#[derive(Debug, thiserror::Error)]
pub(super) enum PlayError {
    #[error("before the fault, {0}")]
    NotHealthyBefore(String),
    #[error("`{stage}` failed on {host}")]
    Script { stage: &'static str, host: Host },
    #[error("`verify` succeeds before the fault")]
    VerifiedTooEarly,
    #[error("`verify` does not succeed after `inject`")]
    NoEffect,
    #[error("the fault ended by itself before it was graded")]
    EndedTooEarly,
    #[error("the commands that defib printed did not run the expected repair")]
    GuidedRepairFailed,
    #[error("`verify` still succeeds after `undo`")]
    NotUndone,
    #[error("after `{stage}`, these do not work: {}", failed.join(", "))]
    NotWorkingAfter { stage: &'static str, failed: Vec<String> },
    #[error("the daemon did not exit cleanly")]
    DaemonFailed,
}

/// Plays a fault, and saves the results in `dir`.
pub(super) fn play(cluster: &mut FaultCluster, fault: &Fault, dir: &Path) -> (Outcome, Option<PlayError>) {
    println!("{}: {}", fault.name, fault.summary);
    let transcript = File::options().create(true).append(true).open(dir.join(TRANSCRIPT_FILE)).unwrap();
    let started = Instant::now();
    let mut player = Player { cluster, fault, dir, transcript, started, screens: Vec::new(), grades: BTreeMap::new() };
    let error = player.prepare_watch_and_clean_up().err();
    let outcome = Outcome {
        fault: fault.name.clone(),
        grades: player.grades,
        error: error.as_ref().map(PlayError::to_string),
        duration: started.elapsed(),
    };
    cluster.earlier_answers.push(fault.status_answer.clone());
    (outcome, error)
}

struct Player<'a> {
    cluster: &'a FaultCluster,
    fault: &'a Fault,
    dir: &'a Path,
    transcript: File,
    started: Instant,
    /// Everything that defib showed during the fault.
    screens: Vec<Screen>,
    grades: BTreeMap<Aspect, Grade>,
}

impl Player<'_> {
    fn prepare_watch_and_clean_up(&mut self) -> Result<(), PlayError> {
        self.run_scripts("prepare", &self.fault.prepare)?;
        self.await_working_cluster("prepare")?;
        // The daemon would remember what it saw of a cluster that is still settling.
        self.await_healthy("check", || true)?;
        let mut daemon = self.cluster.spawn_new_daemon(File::create(self.dir.join("daemon.log")).unwrap());
        let watched = self.watch(&daemon);
        let exit = daemon.terminate();
        self.save_journal_and_reports(&daemon);
        watched?;
        if !exit.success() {
            return Err(PlayError::DaemonFailed);
        }
        self.run_scripts("cleanup", &self.fault.cleanup)?;
        self.await_working_cluster("cleanup")
    }

    fn watch(&mut self, daemon: &DaemonProcess) -> Result<(), PlayError> {
        // A refusal from the daemon's start on is a policy, not a fault.
        let has_tested_jobs = || {
            let report = self.cluster.report_of("status");
            report["jobs"].as_array().into_iter().flatten().all(|job| job["state"] != "unknown")
        };
        self.await_healthy("status", || self.cluster.has_daemon_read_every_node() && has_tested_jobs())?;
        if self.is_in_effect() {
            return Err(PlayError::VerifiedTooEarly);
        }
        self.run_scripts("inject", &self.fault.inject)?;
        let status = self.grade_status()?;
        self.record(Aspect::Status, status);
        let check = self.grade_check();
        self.record(Aspect::Check, check);
        self.keep_screen("explain", self.cluster.screen_of("explain"));
        self.record(Aspect::Advice, self.fault.grade_advice(&self.screens));

        let is_wrong = self.grades.values().any(|grade| matches!(grade, Grade::Wrong(_)));
        if is_wrong && daemon.journaled_action_count() == 0 && !poll(REVERIFY_TIMEOUT, || self.is_in_effect()) {
            return Err(PlayError::EndedTooEarly);
        }
        let has_ended = self.fault.repaired_by.is_some() && poll(CLUSTER_TIMEOUT, || !self.is_in_effect());
        if let Some(expected) = &self.fault.guided_repair {
            let (is_repaired, screens) = self.cluster.follow_printed_repair();
            self.log(&screens);
            if !is_repaired || !screens.contains(expected) {
                return Err(PlayError::GuidedRepairFailed);
            }
        }
        self.run_scripts("undo", &self.fault.undo)?;
        let undone_at = Instant::now();
        if !poll(CLUSTER_TIMEOUT, || !self.is_in_effect()) {
            return Err(PlayError::NotUndone);
        }
        self.await_working_cluster("undo")?;
        self.log("the cluster works again");
        self.record(Aspect::Recovery, self.grade_recovery(undone_at));
        if let Some(finding) = self.fault.never_detects.iter().find(|name| daemon.has_finding_change(name, "raised")) {
            self.record(Aspect::Status, Grade::Wrong(format!("detected {finding}")));
        }
        self.record(Aspect::Actions, self.fault.grade_actions(&daemon.journaled_actions(), has_ended));
        Ok(())
    }

    fn await_healthy(&self, command: &str, is_ready: impl Fn() -> bool) -> Result<(), PlayError> {
        if poll(HEALTHY_TIMEOUT, || is_ready() && self.cluster.report_of(command)["state"] == "well") {
            return Ok(());
        }
        let screen = self.cluster.screen_of(command);
        self.log(&screen.text);
        Err(PlayError::NotHealthyBefore(format!("{command} is {}, or has not read every node", screen.summary())))
    }

    /// Polls `status` until its answer has been right for long enough, or is wrong after the fault's time limit.
    fn grade_status(&mut self) -> Result<Grade, PlayError> {
        let injected_at = Instant::now();
        let mut in_effect_at = None;
        let mut right_since = None;
        let mut previous_mismatches = None;
        loop {
            if in_effect_at.is_none() && self.is_in_effect() {
                self.log("the fault is in effect");
                in_effect_at = Some(Instant::now());
            }
            let screen = self.cluster.screen_of("status");
            let mismatches = self.fault.status_answer.mismatches(&screen, &self.cluster.earlier_answers);
            if previous_mismatches.replace(mismatches.clone()).as_ref() != Some(&mismatches) {
                self.log(&format!("defib status {mismatches:?}\n{}", screen.text));
            }
            self.keep_screen("status", screen);
            right_since = mismatches.is_empty().then(|| right_since.unwrap_or_else(Instant::now));
            match (in_effect_at, right_since) {
                (None, _) if injected_at.elapsed() > CLUSTER_TIMEOUT => return Err(PlayError::NoEffect),
                (Some(_), Some(since)) if since.elapsed() >= self.fault.steady_for => {
                    return Ok(Grade::Right(Some(since - injected_at)));
                }
                (Some(at), None) if at.elapsed() > self.fault.within => return Ok(Grade::from_mismatches(mismatches)),
                _ => std::thread::sleep(POLL_INTERVAL),
            }
        }
    }

    /// There is no second try, because a user runs `check` once.
    fn grade_check(&mut self) -> Grade {
        let screen = self.cluster.screen_of("check");
        let mismatches = self.fault.check_answer.mismatches(&screen, &self.cluster.earlier_answers);
        self.keep_screen("check", screen);
        Grade::from_mismatches(mismatches)
    }

    fn grade_recovery(&self, undone_at: Instant) -> Grade {
        if poll(HEALTHY_TIMEOUT, || self.cluster.report_of("status")["state"] == "well") {
            return Grade::Right(Some(undone_at.elapsed()));
        }
        let screen = self.cluster.screen_of("status");
        self.log(&screen.text);
        Grade::Wrong(format!("still {} after {} s", screen.summary(), undone_at.elapsed().as_secs()))
    }

    fn await_working_cluster(&self, stage: &'static str) -> Result<(), PlayError> {
        if poll(CLUSTER_TIMEOUT, || self.cluster.failed_components().is_empty()) {
            return Ok(());
        }
        self.log(&self.cluster.defib_output(&["check"]));
        Err(PlayError::NotWorkingAfter { stage, failed: self.cluster.failed_components() })
    }

    fn is_in_effect(&self) -> bool {
        let output = File::create(self.dir.join("last-verify.txt")).unwrap();
        self.fault.verify.iter().all(|script| self.cluster.run_script(script, &output))
    }

    fn run_scripts(&self, stage: &'static str, scripts: &[Script]) -> Result<(), PlayError> {
        for script in scripts {
            self.log(&format!("{stage} on {}: {}", script.host, script.commands));
            if !self.cluster.run_script(script, &self.transcript) {
                return Err(PlayError::Script { stage, host: script.host });
            }
        }
        Ok(())
    }

    fn record(&mut self, aspect: Aspect, grade: Grade) {
        self.log(&format!("{aspect:?}: {grade:.0?}"));
        self.grades.insert(aspect, grade);
    }

    /// The files end up with the command's last screen, which is the one that was graded.
    fn keep_screen(&mut self, command: &str, screen: Screen) {
        self.save(&format!("{command}.txt"), &screen.text);
        self.save(&format!("{command}.json"), &format!("{:#}\n", screen.report));
        self.screens.push(screen);
    }

    /// The journal's directory also has the recordings and the evidence.
    fn save_journal_and_reports(&self, daemon: &DaemonProcess) {
        self.save("history.txt", &self.cluster.defib_output(&["history", "--show-blocked"]));
        let rows = daemon.journal_records("incident");
        for incident in BTreeSet::from_iter(rows.iter().filter_map(|row| row.raw_body["incident"].as_str())) {
            self.save(&format!("report-{incident}.md"), &self.cluster.defib_output(&["report", incident]));
        }
        assert!(Command::new("cp").arg("-R").arg(&daemon.journal_dir).arg(self.dir).status().unwrap().success());
    }

    fn save(&self, name: &str, text: &str) {
        std::fs::write(self.dir.join(name), text).unwrap();
    }

    fn log(&self, text: &str) {
        writeln!(&self.transcript, "[{:3} s] {}", self.started.elapsed().as_secs(), text.trim_end()).unwrap();
    }
}

/// Returns whether the condition became true in time.
fn poll(timeout: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let started = Instant::now();
    while !condition() {
        if started.elapsed() > timeout {
            return false;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    true
}
