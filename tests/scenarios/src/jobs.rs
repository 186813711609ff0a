//! The results of the probes that test the control plane's jobs.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use defib_engine::observation::{Job, JobMiss, JobOutcome, JobResult, NodeName, NodeProgram, ProbeData, ProbeKind};
use defib_engine::time::MonotonicTime;

use crate::probe_response::{SimResponse, parse_response};

/// How long the real test waits for the controller manager or the scheduler.
const PATIENCE: Duration = Duration::from_secs(30);

type Test = (Job, NodeProgram, Option<NodeName>);

#[derive(Default)]
pub(super) struct SimJobs {
    is_not_set_up: bool,
    misses: BTreeMap<Test, JobMiss>,
    /// The misses in a row, and when the first of them began.
    streaks: RefCell<BTreeMap<Test, (u64, MonotonicTime)>>,
}

impl SimJobs {
    /// Applies a clause of `jobs` or `cp1 jobs`. Returns `false` for an unknown one.
    pub(super) fn apply_clause(&mut self, node: Option<&str>, clause: &str) -> Result<bool, String> {
        let node = node.map(str::to_owned);
        match Vec::from_iter(clause.splitn(3, ' '))[..] {
            ["done"] => *self = SimJobs::default(),
            ["not", "set", "up"] => self.is_not_set_up = true,
            [server @ ("apiserver" | "etcd"), "connections", response] => {
                let SimResponse::Fails(failure) = parse_response(response)? else { return Ok(false) };
                let program = if server == "etcd" { NodeProgram::Etcd } else { NodeProgram::Apiserver };
                let miss = JobMiss { detail: failure.to_string(), failure: Some(failure), ..JobMiss::default() };
                self.misses.insert((Job::AcceptClients, program, node), miss);
            }
            [name, "missed", detail] => {
                let Some(job) = Job::from_name(name) else { return Ok(false) };
                let miss = JobMiss { detail: detail.to_owned(), ..JobMiss::default() };
                self.misses.insert((job, JobResult::new(job, None, JobOutcome::NotSetUp).program, node), miss);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    pub(super) fn latency(&self, kind: ProbeKind) -> Duration {
        let is_waited_for = |(job, ..): &Test| job.probe() == kind && matches!(job, Job::Reconcile | Job::Schedule);
        if self.misses.keys().any(is_waited_for) { PATIENCE } else { Duration::ZERO }
    }

    pub(super) fn probe_data(&self, kind: ProbeKind, sent_at: MonotonicTime) -> ProbeData {
        let outcome = |job: Job| match self.is_not_set_up && job.is_tested_only_by_daemon() {
            true => JobOutcome::NotSetUp,
            false => JobOutcome::Done(Duration::from_millis(20)),
        };
        let mut results = Vec::new();
        for (test, miss) in self.misses.iter().filter(|((job, ..), _)| job.probe() == kind) {
            let mut streaks = self.streaks.borrow_mut();
            let (count, since) = streaks.entry(test.clone()).or_insert((0, sent_at));
            *count += 1;
            let miss =
                JobMiss { count: *count, age: sent_at.duration_since(*since) + self.latency(kind), ..miss.clone() };
            let (job, program, node) = test.clone();
            results.push(JobResult { job, program, node, outcome: JobOutcome::Missed(miss) });
        }
        let jobs = Job::ALL.iter().filter(|job| job.probe() == kind);
        results.extend(jobs.map(|job| JobResult::new(*job, None, outcome(*job))));
        if results.iter().any(|result| result.job == Job::Reconcile && result.miss().is_some()) {
            results.retain(|result| result.job != Job::Schedule);
            results.push(JobResult::new(
                Job::Schedule,
                None,
                JobOutcome::NotTested("there was no test pod".to_owned()),
            ));
        }
        ProbeData::Jobs(results)
    }
}
