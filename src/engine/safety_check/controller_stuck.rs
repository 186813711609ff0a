//! Opt-in safety check: the controller manager or scheduler that the playbook restarts has been running for a while,
//! but no instance holds the leader lease. A restart does not help one that keeps crashing.

use std::time::Duration;

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::action::Action;
use crate::observation::{LeaderElectionLeases, PodContainer, ProbeKind, ProbeTarget};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "controller-stuck",
    description: "the controller manager or scheduler that the playbook restarts is running and was not seen starting \
                  in the last 2 minutes, and etcd shows that its leader lease was not renewed in that time",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

/// Eight times the default lease duration, within which a working instance takes over.
const MIN_TIME_WITHOUT_LEASE: Duration = Duration::from_secs(120);

fn required_probes(ctx: &SafetyCheckContext<'_>) -> Vec<(ProbeTarget, ProbeKind)> {
    let kinds = [ProbeKind::NodeContainers, ProbeKind::LeaderLeasesFromEtcd];
    kinds.map(|kind| (ctx.target_node_probe_target(), kind)).to_vec()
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
    let history = &ctx.view.observations.sample_windows;
    if history.static_pod_starts_since(node, container, ctx.view.now - limit).next().is_some() {
        return block(reason!("{container} on {node} started less than {limit} ago", container, node, limit));
    }
    match ctx.target_probe_data::<LeaderElectionLeases>(&CHECK)?.renewal_age(container) {
        Some(age) if age >= limit => {
            Ok(reason!("{container} is running on {node}, but its lease is {age} old", container, node, age))
        }
        _ => block(reason!("the lease of {container} may have been renewed in the last {limit}", container, limit)),
    }
}
