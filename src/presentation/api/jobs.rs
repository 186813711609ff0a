//! The jobs of the control plane in the API, and how a one-time check takes over the daemon's tests of them.

use std::time::Duration;

use defib_engine::diagnosis::{self, RuleTag};
use defib_engine::interface::status::{ClusterStatus, JobState};
use defib_engine::observation::{Job, JobMiss, JobOutcome, JobResult};
use defib_engine::reason::join_with_and;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{CLUSTER_SCOPE, ClusterStateJson, HealthLevel, OpenFindingJson, group_by_key};

/// One job of the control plane.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Job")]
pub struct JobJson {
    /// `clients`, `tokens`, `writes`, `controllers`, `scheduling` or `apis`.
    pub name: String,
    /// The result of its test.
    pub state: JobStateJson,
    /// The name of the finding if the job fails, empty if it was done, and otherwise the reason.
    pub text: String,
    /// How long the job took on the slowest node, or null unless it was done.
    pub took_ms: Option<u64>,
    /// The node on which the test was missed, or null.
    pub node: Option<String>,
}

/// Whether the control plane does a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "JobState", rename_all = "kebab-case")]
pub enum JobStateJson {
    /// Its last test passed.
    Done,
    /// A finding says that it fails, on one node at least.
    Failing,
    /// Its last test failed, but no finding is open yet.
    Missed,
    /// The test has no current result.
    Unknown,
    /// The cluster lacks the objects that the test needs.
    NotSetUp,
    /// The test does not run for another reason.
    NotChecked,
}

pub(super) fn jobs_to_json(status: &ClusterStatus) -> Vec<JobJson> {
    let to_json = |(job, state): &(Job, JobState)| {
        let node = if let JobState::Missed(_, node) = state { node.clone() } else { None };
        let (state, text, took) = match state {
            JobState::Done(duration) => (JobStateJson::Done, "", Some(duration)),
            JobState::Failing(key) => (JobStateJson::Failing, key.rule_name, None),
            JobState::Missed(detail, _) => (JobStateJson::Missed, detail.as_str(), None),
            JobState::Unknown(reason) => (JobStateJson::Unknown, reason.as_str(), None),
            JobState::NotSetUp => (JobStateJson::NotSetUp, "the job checks are not set up", None),
            JobState::NotChecked(reason) => (JobStateJson::NotChecked, reason.as_str(), None),
        };
        let took_ms = took.and_then(|duration| u64::try_from(duration.as_millis()).ok());
        JobJson { name: job.name().to_owned(), state, text: text.to_owned(), took_ms, node }
    };
    status.jobs.iter().map(to_json).collect()
}

impl JobJson {
    pub(crate) fn level(&self) -> HealthLevel {
        match self.state {
            JobStateJson::Done => HealthLevel::Healthy,
            JobStateJson::Failing => HealthLevel::implied_by_rule(&self.text).unwrap_or(HealthLevel::Degraded),
            _ => HealthLevel::Unknown,
        }
    }

    pub(crate) fn symbol(&self) -> &'static str {
        if matches!(self.state, JobStateJson::NotSetUp | JobStateJson::NotChecked) {
            "-"
        } else {
            self.level().symbol()
        }
    }
}

impl ClusterStateJson {
    /// Returns a sentence for each reason why jobs were not checked.
    pub(crate) fn unchecked_job_notes(&self) -> Vec<String> {
        let unchecked = self.jobs.iter().filter(|job| job.level() == HealthLevel::Unknown);
        let groups = group_by_key(unchecked.map(|job| ((job.state, job.text.as_str()), job.name.as_str())));
        let note = |((state, reason), names): ((JobStateJson, &str), Vec<&str>)| match state {
            JobStateJson::NotSetUp => {
                let command = format!("defib credentials job-checks --cluster {}", self.cluster);
                format!("Not checked: {}. To add these checks, run `{command}`.", join_with_and(&names))
            }
            JobStateJson::Missed => format!("Not confirmed yet: {reason}."),
            _ => format!("Not checked: {}, because {reason}.", join_with_and(&names)),
        };
        groups.into_iter().map(note).collect()
    }

    /// Replaces the results of the jobs that only this daemon can test. A miss counts unless the daemon's test passed.
    pub fn adopt_job_results(&self, results: &mut Vec<JobResult>) {
        let adopt = |own: JobResult| {
            let known = self.jobs.iter().find(|known| known.name == own.job.name());
            let is_better = |known: &&JobJson| own.miss().is_none() || known.state == JobStateJson::Done;
            let Some(known) = known.filter(|_| own.job.is_tested_only_by_daemon()).filter(is_better) else {
                return vec![own];
            };
            let misses = Vec::from_iter(self.open_findings.iter().filter_map(|open| self.as_miss(open, own.job)));
            let outcome = match known.took_ms {
                _ if !misses.is_empty() => return misses,
                Some(millis) => JobOutcome::Done(Duration::from_millis(millis)),
                None if known.state == JobStateJson::NotSetUp => JobOutcome::NotSetUp,
                None if known.state == JobStateJson::Missed => {
                    JobOutcome::Missed(JobMiss { count: 1, detail: known.text.clone(), ..JobMiss::default() })
                }
                None if known.state == JobStateJson::Failing => {
                    JobOutcome::NotTested(format!("the daemon reports {}", known.text))
                }
                None => JobOutcome::NotTested(known.text.clone()),
            };
            vec![JobResult { outcome, node: known.node.clone(), ..own }]
        };
        *results = std::mem::take(results).into_iter().flat_map(adopt).collect();
    }

    fn as_miss(&self, finding: &OpenFindingJson, job: Job) -> Option<JobResult> {
        let rule = diagnosis::find_rule(&finding.key.finding)?;
        let is_from_test = rule.has_tag(RuleTag::FailsJob(job)) && rule.probe_kinds.contains(&job.probe());
        let age = Duration::from_millis(self.evaluated_at_ms.abs_diff(finding.opened_at_ms));
        let miss = JobMiss { count: JobMiss::FAILING_COUNT, age, detail: finding.evidence.clone(), failure: None };
        let node = Some(&finding.key.scope).filter(|scope| *scope != CLUSTER_SCOPE);
        (is_from_test && !finding.is_flapping_and_currently_clear)
            .then(|| JobResult::new(job, node, JobOutcome::Missed(miss)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{ClusterStateContext, build_cluster_state};

    #[test]
    fn check_adopts_an_unconfirmed_miss_and_trusts_a_passed_test_over_a_pending_pod() {
        let miss = |count| JobOutcome::Missed(JobMiss { count, detail: "late".to_owned(), ..JobMiss::default() });
        let took = Duration::from_millis(20);
        let cp2 = Some("cp2".to_owned());
        for (daemon_state, own, expected, node) in [
            (JobState::Missed("late".to_owned(), cp2.clone()), JobOutcome::NotTested(String::new()), miss(1), cp2),
            (JobState::Done(took), miss(2), JobOutcome::Done(took), None),
            (JobState::NotSetUp, miss(2), miss(2), None),
        ] {
            let status = ClusterStatus { jobs: vec![(Job::Schedule, daemon_state)], ..ClusterStatus::default() };
            let mut results = vec![JobResult::new(Job::Schedule, None, own)];
            build_cluster_state(ClusterStateContext::default(), Some(&status)).adopt_job_results(&mut results);
            assert_eq!(results, [JobResult::new(Job::Schedule, node.as_ref(), expected)]);
        }
    }
}
