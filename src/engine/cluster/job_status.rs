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
    let rank = |(outcome, _): &(&JobOutcome, _)| match outcome {
        JobOutcome::Done(duration) => (0, *duration),
        JobOutcome::NotSetUp | JobOutcome::NotTested(_) => (1, Default::default()),
        JobOutcome::Missed(miss) => (2, miss.age),
    };
    let Some((outcome, node)) = results.map(|result| (&result.outcome, &result.node)).max_by_key(rank) else {
        return JobState::Unknown("no server is ready for a test".to_owned());
    };
    match outcome {
        JobOutcome::Done(_) if is_outdated => JobState::Unknown("the last test preceded the outage".to_owned()),
        JobOutcome::Done(duration) => JobState::Done(*duration),
        JobOutcome::NotSetUp => JobState::NotSetUp,
        JobOutcome::NotTested(reason) => JobState::NotChecked(reason.clone()),
        JobOutcome::Missed(miss) => JobState::Missed(miss.detail.clone(), node.clone()),
    }
}
