//! A control plane that does not do one of its jobs, whatever the cause. Other findings may explain these, and no
//! built-in playbook answers them.
//!
//! Only servers that seem to work are tested, so a job without a result is no finding here.

pub(super) mod connections;
pub(super) mod denied_requests;

use std::collections::BTreeSet;

use super::{Assessor, Component, DiagnosisRule, FailureMode, OutageImpact, RuleTag};
use crate::finding::threshold::{Threshold, ThresholdUnit};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{Job, JobMiss, JobOutcome, JobResult, NodeName, NodeProgram, ProbeKind};
use crate::reason::{UnknownVerdictReason, join_with_and, reason};
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

/// A refusal is immediate, so two misses alone can fit into one leader election.
const REFUSAL_DEBOUNCE_TIMING: DebounceTiming = DebounceTiming::open_after_ms(20_000);

pub(crate) static TOKENS_RULE: DiagnosisRule = DiagnosisRule {
    name: "tokens-rejected",
    description: "for 20s, the API server has rejected a service account token that a pod could still have, or \
                  failed to issue one. Without that test, or after a revert: all API servers have replaced their \
                  issuer, audience or keys, and one keeps logging rejected credentials",
    title: "service account tokens do not work on {node}",
    past_title: "service account tokens did not work on {node}",
    component: Component::ApiserverRequests,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Degraded(NodeImpact::FailsSomeRequests),
    tags: &[RuleTag::FailsJob(Job::AcceptTokens), RuleTag::ProgramResponds, RuleTag::Label("rejects tokens")],
    probe_kinds: &[ProbeKind::TokenJob, ProbeKind::NodeConsistency, ProbeKind::Apiserver],
    debounce_timing: REFUSAL_DEBOUNCE_TIMING,
    thresholds: &[&TOKEN_LIFETIME],
    assessor: Assessor::Node(|view, node, was_open| match assess(view, Job::AcceptTokens, Some(node), was_open) {
        RuleVerdict::ConditionAbsent => assess_replaced_token_flags(view, node),
        verdict => verdict,
    }),
};

/// The lifetime of the tokens that the test requests.
pub static TOKEN_LIFETIME: Threshold = Threshold {
    finding_name: "tokens-rejected",
    name: "token-lifetime",
    default_value: 3_600.0,
    unit: ThresholdUnit::Seconds,
    min: 600.0,
    max: 86_400.0,
    relative_constraint: None,
    default_value_source: "the lifetime that a kubelet requests for a pod's token",
};

pub(crate) static WRITES_RULE: DiagnosisRule = DiagnosisRule {
    name: "writes-failing",
    description: "for 20s, the API server has failed or refused to scale defib's test ReplicaSet or to update its \
                  ConfigMap, or has begun to refuse its pod",
    title: "writes through the API server on {node} are failing",
    past_title: "writes through the API server on {node} were failing",
    component: Component::ApiserverRequests,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Degraded(NodeImpact::FailsSomeRequests),
    tags: &[
        RuleTag::FailsJob(Job::Write),
        RuleTag::ProgramResponds,
        RuleTag::PluralTitle(
            "writes through the API servers on {node} are failing",
            "writes through the API servers on {node} were failing",
        ),
    ],
    probe_kinds: &[ProbeKind::WorkloadJobs, ProbeKind::Apiserver],
    debounce_timing: REFUSAL_DEBOUNCE_TIMING,
    thresholds: &[],
    assessor: Assessor::Node(|view, node, was_open| assess(view, Job::Write, Some(node), was_open)),
};

pub(crate) static APIS_RULE: DiagnosisRule = DiagnosisRule {
    name: "api-unavailable",
    description: "an API server's aggregated discovery has had a stale group for 45s. Clients that list all APIs \
                  fail, and no namespace can be deleted",
    title: "an aggregated API is unavailable",
    past_title: "an aggregated API was unavailable",
    component: Component::ApiserverRequests,
    failure_mode: FailureMode::SymptomOfOtherFault,
    severity: Severity::Risk,
    tags: &[RuleTag::FailsJob(Job::ServeApis), RuleTag::ProgramResponds, RuleTag::Label("API unavailable")],
    probe_kinds: &[ProbeKind::ClientJobs, ProbeKind::Apiserver],
    // Longer than a restart of the API's server.
    debounce_timing: DebounceTiming::open_after_ms(45_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess_apis),
};

pub(crate) static RECONCILE_RULE: DiagnosisRule = DiagnosisRule {
    name: "pods-not-created",
    description: "twice in a row, the controller manager has not brought defib's test ReplicaSet to its size within \
                  30s",
    title: "kube-controller-manager does not create pods",
    past_title: "kube-controller-manager did not create pods",
    component: Component::ControllerManager,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Outage,
    tags: &[
        RuleTag::Outage(OutageImpact::NoControllers, ""),
        RuleTag::FailsJob(Job::Reconcile),
        RuleTag::ProgramResponds,
        RuleTag::Label("not working"),
    ],
    probe_kinds: &[ProbeKind::WorkloadJobs, ProbeKind::Apiserver],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Cluster(|view, was_open| assess(view, Job::Reconcile, None, was_open)),
};

pub(crate) static SCHEDULE_RULE: DiagnosisRule = DiagnosisRule {
    name: "pods-not-scheduled",
    description: "twice in a row, the scheduler has not reported on defib's test pod within 30s. Without that test: \
                  it has not looked at a pending pod for a minute",
    title: "kube-scheduler does not handle new pods",
    past_title: "kube-scheduler did not handle new pods",
    component: Component::Scheduler,
    failure_mode: FailureMode::Unresponsive,
    severity: Severity::Outage,
    tags: &[
        RuleTag::Outage(OutageImpact::NoScheduling, ""),
        RuleTag::FailsJob(Job::Schedule),
        RuleTag::ProgramResponds,
        RuleTag::Label("not working"),
    ],
    probe_kinds: &[ProbeKind::WorkloadJobs, ProbeKind::Apiserver],
    debounce_timing: DebounceTiming::IMMEDIATE,
    thresholds: &[],
    assessor: Assessor::Cluster(|view, was_open| assess(view, Job::Schedule, None, was_open)),
};

/// Raises if the job was missed on this node, or on any.
fn assess(view: &ClusterView<'_>, job: Job, node: Option<&NodeName>, finding_was_open: bool) -> RuleVerdict {
    let Some((results, finished_at)) = view.job_results(job) else {
        if !finding_was_open || !view.settings.enabled_probes.contains(&job.probe()) {
            return RuleVerdict::ConditionAbsent;
        }
        return RuleVerdict::Unknown(view.lookup_cluster_probe(job.probe()).missing_data_reason(job.probe()));
    };
    let is_on_node = |result: &&JobResult| result.node.as_ref().zip(node).is_none_or(|(tested, node)| tested == node);
    let misses = results.filter(is_on_node).filter_map(JobResult::miss);
    let Some(longest) = misses.clone().max_by_key(|miss| (miss.count, miss.age)) else {
        if finding_was_open && !was_done(view, job) && has_other_step_failed(view, job) {
            let reason = reason!("the test failed at an earlier step");
            return RuleVerdict::Unknown(UnknownVerdictReason::MissingData(job.probe(), reason));
        }
        return RuleVerdict::ConditionAbsent;
    };
    RuleVerdict::raised_if_any(BTreeSet::from_iter(misses.map(|miss| miss.detail.clone())))
        .with_time_since_onset(longest.age + view.now.duration_since(finished_at))
        .with_recorded_duration(Some(longest.age))
        .keep_pending_if(longest.count < JobMiss::FAILING_COUNT)
}

/// If other API servers reach the API, the fault is on the path from those that do not.
fn assess_apis(view: &ClusterView<'_>, finding_was_open: bool) -> RuleVerdict {
    let mut verdict = assess(view, Job::ServeApis, None, finding_was_open).keep_pending_if(false);
    if let (RuleVerdict::Raised(evidence), Some((results, _))) = (&mut verdict, view.job_results(Job::ServeApis)) {
        let has_stale_group = |result: &&JobResult| result.miss().is_some_and(|miss| miss.failure.is_none());
        let nodes = Vec::from_iter(results.filter(has_stale_group).filter_map(|result| result.node.as_ref()));
        if !nodes.is_empty() && was_done(view, Job::ServeApis) {
            evidence.text += &format!(". This affects only {}, so check the network there", join_with_and(&nodes));
        }
    }
    verdict
}

fn has_result(view: &ClusterView<'_>, job: Job, is_wanted: fn(&JobResult) -> bool) -> bool {
    view.job_results(job).is_some_and(|(mut results, _)| results.any(is_wanted))
}

fn was_done(view: &ClusterView<'_>, job: Job) -> bool {
    has_result(view, job, |result| matches!(result.outcome, JobOutcome::Done(_)))
}

fn has_other_step_failed(view: &ClusterView<'_>, job: Job) -> bool {
    let mut others = Job::ALL.iter().filter(|other| **other != job && other.probe() == job.probe());
    others.any(|other| has_result(view, *other, |result| result.miss().is_some()))
}

/// If only some nodes have changed, the finding is `token-flags-differ`. The test keeps no token from during a failure,
/// so after a revert only the logs show whether any pod has one.
fn assess_replaced_token_flags(view: &ClusterView<'_>, node: &NodeName) -> RuleVerdict {
    let lifetime = view.threshold_duration(&TOKEN_LIFETIME);
    let replaced = |node| {
        view.observations.node_baselines.get(node)?.token_replacements().find(|(_, replacement)| {
            replacement.is_recent(view.now, lifetime)
                && (replacement.is_revert(lifetime) || !was_done(view, Job::AcceptTokens))
        })
    };
    let Some((flag, replacement)) = replaced(node) else { return RuleVerdict::ConditionAbsent };
    if !view.apiserver_nodes().all(|node| replaced(node).is_some()) {
        return RuleVerdict::ConditionAbsent;
    }
    // A load balancer may send the pods' requests to only some of the nodes.
    if view.apiserver_nodes().all(|node| view.repeated_denial(node, NodeProgram::Apiserver).is_none()) {
        return RuleVerdict::ConditionAbsent;
    }
    RuleVerdict::raised(format!(
        "{flag} no longer includes {}, and tokens have been rejected since that change",
        replacement.dropped.join(" or ")
    ))
}
