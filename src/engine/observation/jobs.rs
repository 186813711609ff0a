//! The jobs of a control plane, and what happened when defib asked for them as a client would.

use std::time::Duration;

use super::{NodeName, NodeProgram, ProbeFailure, ProbeKind};

listed_enum! {
    /// Something that clients need from a control plane. Any fault that matters stops one.
    pub enum Job {
        /// Each API server and etcd member accepts a new connection.
        AcceptClients,
        /// Each API server accepts the tokens that pods have.
        AcceptTokens,
        /// Each API server accepts a change to an object.
        Write,
        /// The controller manager creates the pod of a ReplicaSet.
        Reconcile,
        /// The scheduler reports on a new pod.
        Schedule,
        /// Aggregated discovery has no stale group.
        ServeApis,
    }
}

impl Job {
    /// The public name.
    pub fn name(self) -> &'static str {
        match self {
            Job::AcceptClients => "clients",
            Job::AcceptTokens => "tokens",
            Job::Write => "writes",
            Job::Reconcile => "controllers",
            Job::Schedule => "scheduling",
            Job::ServeApis => "apis",
        }
    }

    pub fn from_name(name: &str) -> Option<Job> {
        Job::ALL.iter().copied().find(|job| job.name() == name)
    }

    /// Returns the probe that tests the job.
    pub fn probe(self) -> ProbeKind {
        match self {
            Job::AcceptClients | Job::ServeApis => ProbeKind::ClientJobs,
            Job::AcceptTokens => ProbeKind::TokenJob,
            Job::Write | Job::Reconcile | Job::Schedule => ProbeKind::WorkloadJobs,
        }
    }

    /// Whether the test needs defib's objects in the cluster, and a process that keeps running.
    pub fn is_tested_only_by_daemon(self) -> bool {
        self.probe() != ProbeKind::ClientJobs
    }
}

/// One test of one job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobResult {
    pub job: Job,
    /// The program that has the job.
    pub program: NodeProgram,
    /// `None` if the result holds for every node.
    pub node: Option<NodeName>,
    pub outcome: JobOutcome,
}

impl JobResult {
    /// The program is the job's usual one. Only [`Job::AcceptClients`] also concerns etcd.
    pub fn new(job: Job, node: Option<&NodeName>, outcome: JobOutcome) -> JobResult {
        let program = match job {
            Job::Reconcile => NodeProgram::ControllerManager,
            Job::Schedule => NodeProgram::Scheduler,
            _ => NodeProgram::Apiserver,
        };
        JobResult { job, program, node: node.cloned(), outcome }
    }

    pub fn miss(&self) -> Option<&JobMiss> {
        if let JobOutcome::Missed(miss) = &self.outcome { Some(miss) } else { None }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobOutcome {
    /// The job was done in this time.
    Done(Duration),
    Missed(JobMiss),
    /// The operator has not added the objects that the test needs.
    NotSetUp,
    /// The test could not run, and why, as a clause.
    NotTested(String),
}

/// A job that was not done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobMiss {
    /// The misses in a row, with this one.
    pub count: u64,
    /// The time from the start of the first of them to the end of this one.
    pub age: Duration,
    /// What happened instead, as a clause.
    pub detail: String,
    /// How a connection failed.
    pub failure: Option<ProbeFailure>,
}

impl JobMiss {
    /// A job fails with this many misses in a row.
    pub const FAILING_COUNT: u64 = 2;
}
