//! Derives the state of each job from its tests and from the findings.

use crate::diagnosis;
use crate::finding::{FindingKey, StackLayer};
use crate::interface::status::{ClusterStatus, JobState};
use crate::observation::{Job, JobOutcome};
use crate::state::view::ClusterView;

/// Returns nothing if defib has no credential with which to test a job.
pub(super) fn job_states(view: &ClusterView<'_>, status: &ClusterStatus) -> Vec<(Job, JobState)> {
    let jobs = Job::ALL.iter().filter(|job| view.settings.enabled_probes.contains(&job.probe()));
    jobs.map(|job| (*job, state_of(view, status, *job))).collect()
}

fn state_of(view: &ClusterView<'_>, status: &ClusterStatus, job: Job) -> JobState {
    let fails_job = |key: &FindingKey| diagnosis::find_rule(key.rule_name).is_some_and(|rule| rule.stops_job(job));
    if let Some(finding) = status.currently_occurring_findings().find(|finding| fails_job(&finding.key)) {
        return JobState::Failing(finding.key.clone());
    }
    let Some((results, finished_at)) = view.job_results(job) else {
        let reason = view.lookup_cluster_probe(job.probe()).missing_data_reason(job.probe());
        return JobState::Unknown(reason.to_string());
    };
    let is_unknown = |layer| !status.nodes_with_unknown_server(layer).is_empty();
    if job == Job::AcceptClients && [StackLayer::Etcd, StackLayer::Apiserver].into_iter().any(is_unknown) {
        return JobState::Unknown("the state of a server is unknown".to_owned());
    }
    let tested_at = view.wall_clock_now.earlier_by(view.now.duration_since(finished_at));
    let is_outdated = status.outage_observed_since().is_some_and(|since| tested_at < since);
    let rank = |outcome: &&JobOutcome| match outcome {
        JobOutcome::Done(duration) => (0, *duration),
        JobOutcome::NotSetUp | JobOutcome::NotTested(_) => (1, Default::default()),
        JobOutcome::Missed(miss) => (2, miss.age),
    };
    match results.map(|result| &result.outcome).max_by_key(rank) {
        Some(JobOutcome::Done(_)) if is_outdated => JobState::Unknown("the last test preceded the outage".to_owned()),
        Some(JobOutcome::Done(duration)) => JobState::Done(*duration),
        Some(JobOutcome::NotSetUp) => JobState::NotSetUp,
        Some(JobOutcome::NotTested(reason)) => JobState::NotChecked(reason.clone()),
        Some(JobOutcome::Missed(miss)) => JobState::Missed(miss.detail.clone()),
        None => JobState::Unknown("no server is ready for a test".to_owned()),
    }
}
