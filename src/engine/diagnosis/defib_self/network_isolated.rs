//! Nothing responds at all: defib is cut off, not the cluster.
//!
//! Any response disproves that, including an error: from a target of any cluster, or from a connectivity test
//! address (a configured address outside the clusters).

use crate::diagnosis::{Assessor, Component, DiagnosisRule, FailureMode};
use crate::finding::{NodeImpact, RuleVerdict, Severity};
use crate::observation::{Observation, ProbeKind, ProbeOutcome, ProbeTarget, UnknownStateCause};
use crate::reason::reason;
use crate::state::view::ClusterView;
use crate::time::debounce::DebounceTiming;

pub(crate) static RULE: DiagnosisRule = DiagnosisRule {
    name: "observer-isolated",
    description: "defib cannot reach the cluster or any of the outside addresses listed under `canaries`. \
                  The network on defib's host is probably down, and the cluster may be healthy",
    title: "defib has lost network connectivity",
    past_title: "defib lost network connectivity",
    component: Component::DefibNetwork,
    failure_mode: FailureMode::Unavailable,
    severity: Severity::Degraded(NodeImpact::ReducesRedundancy),
    tags: &[],
    probe_kinds: &[ProbeKind::NetworkCheck],
    debounce_timing: DebounceTiming::open_after_ms(0).close_after_ms(3_000),
    thresholds: &[],
    assessor: Assessor::Cluster(assess),
};

fn assess(view: &ClusterView<'_>, _finding_was_open: bool) -> RuleVerdict {
    // A timeout on an open connection counts as a response here, because a frozen node causes that too.
    let may_be_connected = recent_observations(view).any(|observation| observation.outcome.proves_machine_up());
    if view.fleet.has_response_outside_cluster || may_be_connected {
        return RuleVerdict::ConditionAbsent;
    }
    let is_local_failure = |observation: &&Observation| {
        matches!(observation.outcome, ProbeOutcome::Unknown(UnknownStateCause::LocalError(_)))
            || observation.outcome.is_due_to_defib_overload()
    };
    let unanswered = recent_observations(view).filter(|observation| !is_local_failure(observation)).count();
    if unanswered == 0 && view.fleet.failed_network_check_count == 0 {
        let local_reason = recent_observations(view).find_map(|observation| match &observation.outcome {
            ProbeOutcome::Unknown(cause @ (UnknownStateCause::LocalError(_) | UnknownStateCause::DefibOverloaded)) => {
                Some(reason!("defib could not send any probes ({why})", why = cause.to_string()))
            }
            _ => None,
        });
        return RuleVerdict::Unknown(local_reason.unwrap_or_else(|| reason!("no probes have run yet")).into());
    }
    if view.fleet.network_check_address_count > view.fleet.failed_network_check_count {
        return RuleVerdict::Unknown(reason!("defib has not finished testing its own network").into());
    }
    let failure = describe_failed_probes(unanswered);
    RuleVerdict::raised(match view.fleet.network_check_address_count {
        0 => format!("{failure}, and defib cannot test its own network because `canaries` is not configured"),
        _ => format!("{failure}, and no connectivity test host (`canaries` in defib.yaml) responded"),
    })
}

fn describe_failed_probes(count: usize) -> String {
    match count {
        0 | 1 => "the cluster is unreachable".to_owned(),
        2 => "both probes failed".to_owned(),
        _ => format!("all {count} probes failed"),
    }
}

/// Returns the recent results of network probes. Excludes infrequent probes, whose results stay valid for long and say
/// nothing about the present, and reads from defib's own disk. Out-of-band probes are infrequent too, but may be the
/// only ones that still get a response, so their results count for as long as those of a network check.
fn recent_observations<'a>(view: &ClusterView<'a>) -> impl Iterator<Item = &'a Observation> {
    let now = view.now;
    let check_interval = ProbeKind::NetworkCheck.interval();
    let max_age = move |kind: ProbeKind| kind.max_age().min(check_interval * 2 + kind.timeout());
    let fresh = view
        .observations
        .iter()
        .filter(move |observation| now.duration_since(observation.finished_at) <= max_age(observation.kind));
    let is_relevant =
        move |kind: ProbeKind| kind.interval() <= check_interval || kind.spec().access_route.is_out_of_band();
    fresh.filter(move |observation| {
        is_relevant(observation.kind) && !matches!(observation.target, ProbeTarget::WholeCluster(_))
    })
}

/// Returns how many recent network probes got a response.
pub(crate) fn count_recent_probe_responses(view: &ClusterView<'_>) -> usize {
    recent_observations(view).filter(|observation| observation.outcome.proves_own_network_works()).count()
}

#[cfg(test)]
mod tests {
    use super::describe_failed_probes;

    #[test]
    fn only_several_failed_probes_are_counted() {
        assert_eq!(describe_failed_probes(1), "the cluster is unreachable");
        assert_eq!(describe_failed_probes(2), "both probes failed");
        assert_eq!(describe_failed_probes(25), "all 25 probes failed");
    }
}
