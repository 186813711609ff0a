//! Applies the safety checks of a reboot to maintenance that an operator plans.
//!
//! Only the checks that protect the cluster apply. Those that restrain defib, such as pauses and rate limits, do not.

mod come_back;

use std::sync::LazyLock;
use std::time::Duration;

use crate::action::{Action, RebootMode};
use crate::diagnosis::machine::haproxy_or_keepalived_down::{HAPROXY_RULE, KEEPALIVED_RULE};
use crate::diagnosis::machine::rebooted;
use crate::finding::{FindingSubject, RuleVerdict};
use crate::interface::maintenance_gate::{GateCheck, GateOutcome, MaintenanceGate, NodeGate};
use crate::interface::settings::Datastore;
use crate::interface::status::RunStatus;
use crate::interface::vip_manager::VipManagerState;
use crate::observation::{EtcdMembers, NodeName, ProbeData, ProbeKind, RequiredProbes, TargetInCluster};
use crate::playbook::Playbook;
use crate::reason::{ReasonMessage, UnknownVerdictReason, reason};
use crate::safety::blocker::UnblockCondition;
use crate::safety_check::{
    SafetyCheck, SafetyCheckContext, api_availability_preserved, defib_not_isolated, fresh_observations,
    machine_identity_matches, quorum_preserved,
};
use crate::state::view::{ClusterView, ProbeLookup};
use crate::time::MonotonicTime;

type CheckResult = (GateOutcome, ReasonMessage);

/// What the operator is about to do. It is never run.
static REBOOT: LazyLock<Playbook> = LazyLock::new(|| {
    let step = Action::RebootNode { mode: RebootMode::Default, timeout: Duration::ZERO };
    Playbook::with_single_step("maintenance", &rebooted::RULE, step)
});

pub(crate) fn evaluate_gate(view: ClusterView<'_>, active_run: Option<&RunStatus>) -> MaintenanceGate {
    let nodes = view.nodes().iter().map(|node| (node.clone(), evaluate_node(view, node, active_run)));
    MaintenanceGate { probed_since: probed_since(&view), nodes: nodes.collect() }
}

fn probed_since(view: &ClusterView<'_>) -> Option<MonotonicTime> {
    let of_node =
        |node| [ProbeKind::EtcdReadLinearizable, ProbeKind::Apiserver].map(|kind| view.lookup_node_probe(node, kind));
    let lookups = view.nodes().iter().flat_map(of_node).chain([view.lookup_vip_probe()]);
    let sent_at = lookups.filter_map(|lookup| match lookup {
        ProbeLookup::Fresh(observation) => Some(observation.sent_at),
        _ => None,
    });
    sent_at.min()
}

fn evaluate_node(view: ClusterView<'_>, node: &NodeName, active_run: Option<&RunStatus>) -> NodeGate {
    let ctx = SafetyCheckContext::for_automatic_run(view, &REBOOT, node);
    let checks = [&quorum_preserved::CHECK, &api_availability_preserved::CHECK];
    let mut probes: RequiredProbes<'_> = checks.iter().flat_map(|check| (check.required_probes)(&ctx)).collect();
    probes.push((TargetInCluster::Node(node), ProbeKind::MachineIdentity));
    let ctx = SafetyCheckContext { required_probes: &probes, ..ctx };
    let is_only_node = view.nodes().len() == 1 && view.voter_count() <= 1;
    let results = [
        (fresh_observations::CHECK.name, apply(&fresh_observations::CHECK, &ctx)),
        (defib_not_isolated::CHECK.name, apply(&defib_not_isolated::CHECK, &ctx)),
        (machine_identity_matches::CHECK.name, check_identity(&ctx)),
        (quorum_preserved::CHECK.name, check_quorum(&ctx, is_only_node)),
        (api_availability_preserved::CHECK.name, check_apiservers(&ctx)),
        ("vip", check_vip(&view, node)),
        ("other-work", check_other_work(&view, node, active_run)),
    ];
    NodeGate {
        may_go_down: to_checks(results),
        will_come_back: to_checks(come_back::evaluate_checks(&view, node)),
        causes_downtime: is_only_node || is_only_apiserver(&view, node),
    }
}

fn to_checks(results: impl IntoIterator<Item = (&'static str, CheckResult)>) -> Vec<GateCheck> {
    results.into_iter().map(|(name, (outcome, reason))| GateCheck { name, outcome, reason }).collect()
}

fn unknown(cause: UnknownVerdictReason) -> CheckResult {
    (GateOutcome::Unknown, cause.into())
}

fn apply(check: &SafetyCheck, ctx: &SafetyCheckContext<'_>) -> CheckResult {
    match (check.evaluate)(ctx) {
        Ok(reason) => (GateOutcome::Passed, reason),
        Err(blocker) => match blocker.unblock_condition {
            UnblockCondition::ProbeReturnsResult(_) | UnblockCondition::ProbeConfigured(_) => {
                (GateOutcome::Unknown, blocker.reason)
            }
            _ => (GateOutcome::Failed, blocker.reason),
        },
    }
}

fn check_identity(ctx: &SafetyCheckContext<'_>) -> CheckResult {
    if !ctx.view.settings.enabled_probes.contains(&ProbeKind::MachineIdentity) {
        return unknown(UnknownVerdictReason::NotConfigured(ProbeKind::MachineIdentity));
    }
    apply(&machine_identity_matches::CHECK, ctx)
}

fn check_quorum(ctx: &SafetyCheckContext<'_>, is_only_node: bool) -> CheckResult {
    let view = &ctx.view;
    let node = ctx.target_node;
    match view.datastore() {
        Datastore::Sql => (GateOutcome::Passed, reason!("the cluster has no etcd")),
        Datastore::Unmonitored => (GateOutcome::Unknown, reason!("defib does not monitor the datastore")),
        Datastore::Etcd if !view.runs_etcd(node) => (GateOutcome::Passed, reason!("{node} runs no etcd member", node)),
        // Only the member list proves that no other member depends on this one.
        Datastore::Etcd if is_only_node => match view.node_probe_data::<EtcdMembers>(node) {
            Ok(list) if list.members.len() == 1 => {
                (GateOutcome::Passed, reason!("{node} is the only etcd member, so there is no quorum to keep", node))
            }
            Ok(_) => apply(&quorum_preserved::CHECK, ctx),
            Err(cause) => unknown(cause),
        },
        Datastore::Etcd => apply(&quorum_preserved::CHECK, ctx),
    }
}

fn is_only_apiserver(view: &ClusterView<'_>, node: &NodeName) -> bool {
    view.apiserver_nodes().eq([node])
}

/// A repair may take down an API server while none is ready. Maintenance must wait, or a bad upgrade would spread.
fn check_apiservers(ctx: &SafetyCheckContext<'_>) -> CheckResult {
    let view = &ctx.view;
    let node = ctx.target_node;
    if is_only_apiserver(view, node) {
        return (GateOutcome::Passed, reason!("{node} has the only API server, so none can take over", node));
    }
    let result = apply(&api_availability_preserved::CHECK, ctx);
    if result.0 != GateOutcome::Passed || ready_peers(view, node).next().is_some() {
        return result;
    }
    if !view.settings.enabled_probes.contains(&ProbeKind::Apiserver) {
        return unknown(UnknownVerdictReason::NotConfigured(ProbeKind::Apiserver));
    }
    (GateOutcome::Failed, reason!("no other API server is ready"))
}

fn ready_peers<'a>(view: &'a ClusterView<'_>, node: &'a NodeName) -> impl Iterator<Item = &'a NodeName> {
    view.nodes().iter().filter(move |peer| *peer != node && view.is_apiserver_ready(peer))
}

fn check_vip(view: &ClusterView<'_>, node: &NodeName) -> CheckResult {
    let lookup = view.lookup_vip_probe();
    if matches!(lookup, ProbeLookup::NotConfigured) {
        return (GateOutcome::NotChecked, reason!("no VIP is configured"));
    }
    if is_only_apiserver(view, node) {
        return (GateOutcome::Passed, reason!("no other node could take over the VIP"));
    }
    if let Some(cause) = lookup.reason_if_state_unknown(ProbeKind::Vip) {
        return unknown(cause);
    }
    if !matches!(lookup.probe_data(), Some(ProbeData::Vip(vip)) if vip.is_ready) {
        return (GateOutcome::Failed, reason!("the API is not ready at the VIP"));
    }
    let runs_its_services = |peer: &&NodeName| {
        let subject = FindingSubject::Node((*peer).clone());
        let finding_was_open = false;
        let verdicts = [&HAPROXY_RULE, &KEEPALIVED_RULE].map(|rule| rule.assess(view, &subject, finding_was_open));
        !view.uses_ssh() || verdicts.iter().all(|verdict| matches!(verdict, RuleVerdict::ConditionAbsent))
    };
    let Some(peer) = ready_peers(view, node).filter(runs_its_services).find(|peer| view.can_take_vip(peer)) else {
        return (GateOutcome::Failed, reason!("no other node is known to be able to serve the VIP"));
    };
    match view.vip_manager().filter(|provider| view.vip_manager_state(*provider, peer) == VipManagerState::Unknown) {
        Some(provider) => (
            GateOutcome::NotChecked,
            reason!(
                "the VIP is working, but defib cannot see {service} on {peer}",
                service = provider.program_name(),
                peer
            ),
        ),
        None => (GateOutcome::Passed, reason!("the VIP is working, and {peer} can serve it", peer)),
    }
}

/// A node that is going down still counts toward the quorum until its etcd stops.
fn check_other_work(view: &ClusterView<'_>, node: &NodeName, active_run: Option<&RunStatus>) -> CheckResult {
    if let Some(run) = active_run.filter(|run| run.modifies_node) {
        let reason = reason!("defib is running {playbook} on {node}", playbook = run.playbook, node = run.node);
        return (GateOutcome::Failed, reason);
    }
    for peer in view.nodes().iter().filter(|peer| *peer != node) {
        if let Some(stage) = view.lifecycle_stage(peer).ok().filter(|stage| stage.is_going_down()) {
            return (GateOutcome::Failed, reason!("{peer} is going down ({stage})", peer, stage));
        }
    }
    (GateOutcome::Passed, reason!("no other node reports that it is going down"))
}
