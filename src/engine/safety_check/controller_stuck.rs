//! Opt-in safety check: the controller manager or scheduler that the playbook restarts has been running for a while,
//! but no instance holds the leader lease. A restart does not help one that keeps crashing.

use std::time::Duration;

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::action::Action;
use crate::observation::{LeaderElectionLeases, PodContainer, ProbeKind, RequiredProbes};
use crate::reason::{ReasonMessage, reason};
use crate::state::view::ProbeLookup;

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "controller-stuck",
    description: "the controller manager or scheduler that the playbook restarts is running and was not seen starting \
                  in the last 2 minutes, and etcd shows that its leader lease was not renewed in that time. An \
                  automatic restart is blocked if a new instance has also failed to take the lease, unless the \
                  node's certificates have changed",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

/// Eight times the default lease duration, within which a working instance takes over.
const MIN_TIME_WITHOUT_LEASE: Duration = Duration::from_secs(120);

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    ctx.probes_on_target(&[ProbeKind::NodeContainers, ProbeKind::LeaderLeasesFromEtcd])
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let node = ctx.target_node;
    let not_applicable = |reason| CHECK.fail_with_blocker(reason, UnblockCondition::NotApplicableToNode);
    let block = |reason| CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange);
    let Some(Action::RestartContainer { container, .. }) = ctx.playbook.mutating_step() else {
        return not_applicable(reason!("this playbook does not restart a container"));
    };
    let container = container.name();
    let containers = ctx.target_probe_data::<Vec<PodContainer>>(&CHECK)?;
    if !containers.iter().any(|listed| listed.name == container && listed.is_running) {
        return not_applicable(reason!("{container} is not running on {node}", container, node));
    }
    let limit = MIN_TIME_WITHOUT_LEASE;
    let history = &ctx.view.observations.probe_history;
    if history.static_pod_starts_since(node, container, ctx.view.now - limit).next().is_some() {
        return block(reason!("{container} on {node} started less than {limit} ago", container, node, limit));
    }
    match ctx.target_probe_data::<LeaderElectionLeases>(&CHECK)?.renewal_age(container) {
        Some(age) if age >= limit => {
            check_restart_not_yet_tried(ctx, container, age)?;
            Ok(reason!("{container} is running on {node}, but its lease is {age} old", container, node, age))
        }
        _ => block(reason!("the {container} lease may have been renewed in the last {limit}", container, limit)),
    }
}

/// An instance that started after the last renewal has read the current kubeconfig. If it takes no lease either, the
/// cause is outside the process, such as an admission webhook. An operator may know of a change that defib cannot see.
fn check_restart_not_yet_tried(
    ctx: &SafetyCheckContext<'_>,
    container: &str,
    lease_age: Duration,
) -> Result<(), Blocker> {
    let history = &ctx.view.observations.probe_history;
    // The age was measured by the probe, so the current time would make the result vary between two probes.
    let probed_at = match ctx.view.lookup_node_probe(ctx.target_node, ProbeKind::LeaderLeasesFromEtcd) {
        ProbeLookup::Fresh(observation) => observation.sent_at,
        _ => ctx.view.now,
    };
    let renewed_at = probed_at - lease_age;
    let may_have_new_certificates =
        history.certificates_unchanged_since(ctx.target_node).is_none_or(|since| since > renewed_at);
    if ctx.operator_request.is_some() || may_have_new_certificates {
        return Ok(());
    }
    for node in ctx.view.nodes() {
        if history.static_pod_starts_since(node, container, renewed_at).next().is_some() {
            let reason =
                reason!("{container} on {node} has already restarted without taking the lease", container, node);
            return CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange);
        }
    }
    Ok(())
}
