//! Opt-in safety check: the API server appears to wait on a connection to the etcd member of a lost node.
//!
//! defib cannot see the connection, so the evidence is the order of events. A certificate or a firewall rule does not
//! fail together with a node, and its failure outlasts a restart.

use std::time::Duration;

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::action::{Action, RestartableContainer};
use crate::diagnosis::apiserver::cannot_use_etcd;
use crate::observation::{ApiserverStatus, NodeName, ProbeKind, RequiredProbes};
use crate::reason::{ReasonMessage, reason};
use crate::state::apiserver_etcd_access_failures::has_failing_etcd_check;
use crate::state::view::ClusterView;
use crate::time::MonotonicTime;

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "etcd-connection-stale",
    description: "the node's API server has failed its etcd check since another node became unreachable (within \
                  30 s), and was not seen restarting. That node is still unreachable, and etcd on this node has kept \
                  serving reads, except during the leader election",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

/// Covers a leader election and the timeouts of the probes.
const ONSET_TOLERANCE: Duration = Duration::from_secs(30);

/// Whether the playbook restarts an API server for which this check passes. `curable` makes an exception for it.
pub(super) fn repairs_stale_etcd_connection(ctx: &SafetyCheckContext<'_>) -> bool {
    let restarts_apiserver = matches!(
        ctx.playbook.mutating_step(),
        Some(Action::RestartContainer { container: RestartableContainer::KubeApiserver, .. })
    );
    restarts_apiserver
        && ctx.playbook.trigger.rule.name == cannot_use_etcd::RULE.name
        && ctx.playbook.requires_check(CHECK.name)
        && evaluate(ctx).is_ok()
}

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    ctx.probes_on_all_nodes(&[ProbeKind::Apiserver, ProbeKind::EtcdStatus, ProbeKind::EtcdReadLinearizable])
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let view = &ctx.view;
    let node = ctx.target_node;
    let not_applicable = |reason| CHECK.fail_with_blocker(reason, UnblockCondition::NotApplicableToNode);
    if !view.node_probe_data::<ApiserverStatus>(node).is_ok_and(has_failing_etcd_check) {
        return not_applicable(reason!("the API server on {node} does not report a failing etcd check", node));
    }
    let Some(failed_at) = current_process_last_ready_at(view, node) else {
        return not_applicable(reason!("defib has never seen the current API server process on {node} ready", node));
    };
    let Some(peer) = view.nodes().iter().find(|peer| was_lost_around(view, peer, failed_at)) else {
        return not_applicable(reason!(
            "the API server on {node} did not fail when another node became unreachable",
            node
        ));
    };
    let serving_since = view.observations.etcd_member_liveness.get(node).serving_since;
    if serving_since.is_none_or(|since| since > failed_at + ONSET_TOLERANCE) {
        return not_applicable(reason!("etcd on {node} has also failed since {peer} became unreachable", node, peer));
    }
    Ok(reason!("the API server on {node} has failed its etcd check since {peer} became unreachable", node, peer))
}

fn current_process_last_ready_at(view: &ClusterView<'_>, node: &NodeName) -> Option<MonotonicTime> {
    let failure = view.observations.apiserver_failures.get(node)?;
    failure.last_ready_at.filter(|ready_at| failure.port_closed_at < Some(*ready_at))
}

/// A node that still responds would have closed or reset its connections.
fn was_lost_around(view: &ClusterView<'_>, node: &NodeName, at: MonotonicTime) -> bool {
    let Some(lost_at) = view.observations.etcd_member_liveness.get(node).machine_unreachable_since else {
        return false;
    };
    lost_at <= at + ONSET_TOLERANCE
        && at <= lost_at + ONSET_TOLERANCE
        && !view.lookup_node_probe(node, ProbeKind::Apiserver).has_machine_responded()
}
