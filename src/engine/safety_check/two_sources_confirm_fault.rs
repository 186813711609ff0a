//! Mandatory safety check: before defib takes a machine down, two independent sources must agree that it is unhealthy,
//! and none may contradict them.
//!
//! Sources are counted by failure domain, so two probes over one network path are one source:
//!
//! - defib's probes of the node's processes, except where the cause could be a lost quorum or a certificate.
//! - What the node reports about its services and containers. It uses the same network path but still counts,
//!   because it is a response: a broken network can drop it but cannot fabricate it.
//! - The etcd peers: the node's member is not serving, all others are, and one of them fails to send to a peer, which
//!   can only be this member. Or their leader receives nothing from it.
//! - The hypervisor: the VM is not running, or its CPU usage is nearly 0 % or 100 %. A VM that runs normally
//!   contradicts no other source, because a process may hang.
//! - The fence agent: the power is off.
//!
//! An operator's declaration (`defib recover --declare-failed`) replaces the second source, never the first. The
//! removal of a voter always needs it, because no probe can show that a machine will not return.
//!
//! Before defib repairs a VIP whose holder is unresponsive, a second source must confirm that the holder is gone.
//!
//! It contradicts these sources if a serving peer follows the node's member as its leader.
//!
//! Before a member is replaced, its peers' report that it is lost is one source. If the member still responds, only its
//! data is corrupt. The step then acts as the second source: it compares the data of all members before it changes
//! anything.
//!
//! The value names in `reason!` are stable JSON keys: `patient` is the target node, `ill` is the evidence of failure,
//! `not` lists the results that confirm no failure, `seen` says how many sources do, and `silent` is a failing peer.

use super::etcd_member_lost::confirm_etcd_member_lost;
use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::action::{Action, ActionRiskLevel};
use crate::diagnosis::vip::holder_unreachable_from_defib::unresponsive_vip_holder;
use crate::finding::StackLayer;
use crate::observation::{EtcdStatus, NodeLeases, NodeName, NodeServices, ProbeKind, RequiredProbes, VirtualMachine};
use crate::reason::{MessageValue, ReasonMessage, reason};
use crate::safety::blocker::FAULT_CONFIRMATION_CHECK_NAME;
use crate::state::view::ProbeLookup;

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: FAULT_CONFIRMATION_CHECK_NAME,
    description: "before a disruptive repair or a restart of an etcd member, two independent sources confirm that \
                  the node has failed, and the node is not a healthy etcd leader. The sources are defib's probes, the \
                  node itself, the other etcd members, the hypervisor and the fence agent. For an etcd restart, only \
                  the probes and the other members count. An operator can be the second source with \
                  `--declare-failed`, and must be before a voting member is removed. If the VIP is unreachable and \
                  the node that held it does not respond, its lease, etcd or the hypervisor must confirm that the \
                  node is down",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

fn restarts_etcd_member(ctx: &SafetyCheckContext<'_>) -> bool {
    ctx.playbook.steps.iter().any(Action::restarts_etcd_member)
}

fn needs_two_sources(ctx: &SafetyCheckContext<'_>) -> bool {
    ctx.playbook.risk_level() >= ActionRiskLevel::InterruptsMachine || restarts_etcd_member(ctx)
}

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    if !needs_two_sources(ctx) {
        return Vec::new();
    }
    let target_kinds = [
        ProbeKind::Apiserver,
        ProbeKind::EtcdStatus,
        ProbeKind::NodeServices,
        ProbeKind::NodeContainers,
        ProbeKind::HypervisorVm,
    ];
    let peer_kinds = [ProbeKind::EtcdStatus, ProbeKind::EtcdReadLinearizable, ProbeKind::EtcdMetrics];
    [ctx.probes_on_target(&target_kinds), ctx.probes_on_peers(&peer_kinds)].concat()
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    check_vip_holder_is_gone(ctx)?;
    if !needs_two_sources(ctx) {
        return Ok(reason!("this repair is not disruptive"));
    }
    if ctx.playbook.removes_voter() {
        return require_declaration(ctx);
    }
    let view = &ctx.view;
    let target_node = ctx.target_node;
    // If a source is not configured, the blocker suggests configuring it.
    let missing_source =
        [ProbeKind::Apiserver, ProbeKind::EtcdMetrics].into_iter().find(|kind| !is_probe_enabled(ctx, *kind));
    let block = |reason: ReasonMessage| {
        CHECK.fail_with_blocker(
            reason,
            missing_source.map_or(UnblockCondition::ClusterStateChange, UnblockCondition::ProbeConfigured),
        )
    };
    if ctx.playbook.erases_machine()
        && let Ok(lost) = confirm_etcd_member_lost(view, target_node)
    {
        if view.node_probe_data::<EtcdStatus>(target_node).is_ok() {
            return Ok(reason!("{lost}; defib compares the data of all members before making any change", lost));
        }
        let verdict = probe_verdict(ctx).or_else(|_| node_verdict(ctx));
        return match verdict.or_else(|inconclusive| operator_declaration(ctx).ok_or(inconclusive)) {
            Ok(failures) => Ok(reason!("{lost}; {ill}", lost, ill = failures)),
            Err(inconclusive) => block(reason!(
                "two independent sources must confirm that {patient} has failed, and only one does ({lost}); {not}",
                patient = target_node,
                lost,
                not = inconclusive
            )),
        };
    }
    if may_be_working_leader(ctx) {
        return CHECK.fail_with_blocker(describe_working_leader(ctx), UnblockCondition::ClusterStateChange);
    }
    // Only the peers can tell a hung member from one that is busy with a defragmentation.
    let verdicts = if restarts_etcd_member(ctx) {
        vec![probe_verdict(ctx), etcd_peer_verdict(ctx)]
    } else {
        [probe_verdict(ctx), node_verdict(ctx), etcd_peer_verdict(ctx)]
            .into_iter()
            .chain(hypervisor_verdict(ctx))
            .chain(view.power_off_report(target_node).map(|_| Ok(reason!("the power is off"))))
            .collect()
    };
    let mut failures = Vec::new();
    let mut inconclusive = Vec::new();
    for verdict in verdicts {
        match verdict {
            Ok(reason) => failures.push(reason),
            Err(reason) => inconclusive.push(reason),
        }
    }
    if failures.len() == 1 {
        failures.extend(operator_declaration(ctx));
    }
    if failures.len() >= 2 {
        let note =
            if is_probe_enabled(ctx, ProbeKind::HypervisorVm) { "" } else { " (the hypervisor is not monitored)" };
        return Ok(reason!("{ill}{note}", ill = failures, note));
    }
    block(describe_missing_confirmation(target_node, &failures, inconclusive))
}

/// For a removal, `voter-gone` is the first source.
fn require_declaration(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let missing = reason!("only an operator can declare that {patient} will not return", patient = ctx.target_node);
    operator_declaration(ctx)
        .map_or_else(|| CHECK.fail_with_blocker(missing, UnblockCondition::OperatorIntervention), Ok)
}

fn describe_working_leader(ctx: &SafetyCheckContext<'_>) -> ReasonMessage {
    if ctx.view.etcd_member_id(ctx.target_node).is_some() {
        reason!("{patient} is the active etcd leader, which defib does not disrupt", patient = ctx.target_node)
    } else {
        reason!("{node} has not reported its member ID and may be the active etcd leader", node = ctx.target_node)
    }
}

/// Returns the operator's declaration that the target node has failed. It never counts against a working leader.
fn operator_declaration(ctx: &SafetyCheckContext<'_>) -> Option<ReasonMessage> {
    let request = ctx.operator_request?;
    if !request.declared_failed_nodes.contains(ctx.target_node) || may_be_working_leader(ctx) {
        return None;
    }
    Some(reason!("operator {by} declared that {node} has failed", by = request.requested_by, node = ctx.target_node))
}

/// Explains that fewer than two sources report `failures`, and what the other sources report.
fn describe_missing_confirmation(
    node: &NodeName,
    failures: &[ReasonMessage],
    others: Vec<ReasonMessage>,
) -> ReasonMessage {
    let separator = if others.len() == 2 { ", and " } else { "; " };
    let others = MessageValue::JoinedReasons(separator, others);
    if failures.is_empty() {
        return reason!(
            "two independent sources must confirm that {patient} has failed, but {seen} ({not})",
            patient = node,
            seen = reason!("none does"),
            not = others
        );
    }
    reason!(
        "two independent sources must confirm that {patient} has failed, and {seen}; {not}",
        patient = node,
        seen = reason!("only one does ({ill})", ill = failures.to_vec()),
        not = others
    )
}

/// Whether a serving member reports a leader that is, or may be, the target node's member.
fn may_be_working_leader(ctx: &SafetyCheckContext<'_>) -> bool {
    if ctx.assumes_target_is_follower || !ctx.view.etcd_nodes().any(|node| node == ctx.target_node) {
        return false;
    }
    let view = &ctx.view;
    // A cluster's only member has no follower that an election could disrupt.
    let has_serving_peer = view.serving_etcd_nodes().any(|node| node != ctx.target_node);
    let mut statuses = view.serving_etcd_nodes().filter_map(|node| view.node_probe_data::<EtcdStatus>(node).ok());
    has_serving_peer
        && statuses
            .any(|status| view.observations.etcd_membership.node_may_have_member_id(ctx.target_node, status.leader_id))
}

fn check_vip_holder_is_gone(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let view = &ctx.view;
    let is_automatic_vip_repair = ctx.playbook.trigger.rule.layer() == StackLayer::Vip
        && !ctx.playbook.is_read_only()
        && ctx.operator_request.is_none();
    if !is_automatic_vip_repair {
        return Ok(());
    }
    let Some((holder, _)) = unresponsive_vip_holder(view) else { return Ok(()) };
    let lease_stopped = |node| {
        view.node_probe_data::<NodeLeases>(node).is_ok_and(|leases| leases.nodes_with_stale_lease.contains(holder))
    };
    if view.nodes().iter().any(lease_stopped)
        || etcd_peer_verdict(&SafetyCheckContext { target_node: holder, ..*ctx }).is_ok()
        || view.vm_down_or_hung_reason(holder).is_some()
    {
        return Ok(());
    }
    let reason = reason!(
        "{holder} held the VIP and is not responding to defib, but no other source confirms that it is down. It may \
         still be serving clients",
        holder
    );
    CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange)
}

fn is_probe_enabled(ctx: &SafetyCheckContext<'_>, kind: ProbeKind) -> bool {
    ctx.view.settings.enabled_probes.contains(&kind)
}

/// `Ok` with the evidence if the source shows the node as unhealthy, otherwise `Err` with the reason.
type SourceVerdict = Result<ReasonMessage, ReasonMessage>;

fn probe_verdict(ctx: &SafetyCheckContext<'_>) -> SourceVerdict {
    let view = &ctx.view;
    let target_node = ctx.target_node;
    // A linearizable read fails on all members at once when quorum is lost. It counts against this member only if
    // another member is serving.
    let another_serves = view.serving_etcd_nodes().any(|node| node != target_node);
    for kind in [ProbeKind::EtcdStatus, ProbeKind::EtcdReadLinearizable, ProbeKind::Apiserver] {
        if kind == ProbeKind::EtcdReadLinearizable && !another_serves {
            continue;
        }
        let lookup = view.lookup_node_probe(target_node, kind);
        // etcd status relayed by Talos counts toward the Talos source.
        if lookup.is_via_talos() {
            continue;
        }
        // A rejected certificate or request may be defib's fault. A response in another protocol does not come from the
        // node's process.
        if let Some(failure) = lookup.failure()
            && !failure.is_unusable_response()
        {
            return Ok(reason!(
                "the {probe} probe failed with \"{failure}\"",
                probe = kind.name(),
                failure = failure.to_string()
            ));
        }
    }
    Err(reason!("defib's probes succeed"))
}

fn node_verdict(ctx: &SafetyCheckContext<'_>) -> SourceVerdict {
    let view = &ctx.view;
    let target_node = ctx.target_node;
    let services = view
        .node_probe_data::<NodeServices>(target_node)
        .map_err(|cause| reason!("there is no data from the node ({why})", why = cause))?;
    for service in services.etcd_and_kubelet().chain(services.container_runtimes()) {
        if !service.is_running() {
            return Ok(reason!(
                "the node reports {service} as {state}",
                service = service.id,
                state = service.state_name
            ));
        }
        if service.is_healthy == Some(false) {
            return Ok(reason!("the node reports {service} as unhealthy", service = service.id));
        }
    }
    if view.is_apiserver_running(target_node) == Some(false) {
        return Ok(reason!("the node reports the API server container as stopped"));
    }
    Err(reason!("the node itself reports no problem"))
}

fn etcd_peer_verdict(ctx: &SafetyCheckContext<'_>) -> SourceVerdict {
    let view = &ctx.view;
    let target_node = ctx.target_node;
    if !view.runs_etcd(target_node) {
        return Err(reason!("the node is not an etcd member"));
    }
    if ctx.etcd_peers().count() == 0 {
        return Err(reason!("etcd has no other members"));
    }
    if view.etcd_serves_linearizable_reads(target_node) {
        return Err(reason!("etcd on the node is serving reads"));
    }
    if let Some(not_serving) = ctx.etcd_peers().find(|peer| !view.etcd_serves_linearizable_reads(peer)) {
        return Err(reason!(
            "the other etcd members cannot confirm the failure because {silent} is also failing",
            silent = not_serving
        ));
    }
    if let Some(leader) = view.leader_receiving_nothing_from(target_node) {
        return Ok(reason!("etcd on {leader} receives no traffic from the node", leader));
    }
    let received =
        |peer| view.etcd_metrics_window(peer).ok()?.bytes_received_as_leader(view.etcd_member_id(target_node)?);
    // Send failures do not show that the member has returned since.
    if ctx.playbook.uses_fence_agent() && ctx.etcd_peers().filter_map(received).any(|bytes| bytes > 0.0) {
        return Err(reason!("the etcd leader receives traffic from the node"));
    }
    // The count covers all peers. Older failures may belong to another member's outage, or to an earlier one of this.
    let liveness = &view.observations.etcd_member_liveness;
    let peers_serving_since = ctx.etcd_peers().filter_map(|peer| liveness.get(peer).serving_since).max();
    let attributable_since = peers_serving_since.max(liveness.get(target_node).unresponsive_since).unwrap_or(view.now);
    for peer in ctx.etcd_peers() {
        match view.etcd_metrics_window(peer).map(|window| window.peer_send_failure_count()) {
            Ok(Some(_)) if view.observations.probe_history.has_peer_send_failures_since(peer, attributable_since) => {
                return Ok(reason!("etcd on {peer} cannot reach one member, and all other members are healthy", peer));
            }
            Ok(Some(_)) => {}
            Ok(None) => return Err(reason!("etcd on {peer} does not report whether it can reach its peers", peer)),
            Err(cause) => return Err(reason!("there is no data from the other etcd members ({why})", why = cause)),
        }
    }
    Err(reason!("the other etcd members report no connection errors for the node"))
}

/// Returns `None` if no hypervisor is configured.
fn hypervisor_verdict(ctx: &SafetyCheckContext<'_>) -> Option<SourceVerdict> {
    let kind = ProbeKind::HypervisorVm;
    if matches!(ctx.view.lookup_node_probe(ctx.target_node, kind), ProbeLookup::NotConfigured) {
        return None;
    }
    Some(match ctx.view.node_probe_data::<VirtualMachine>(ctx.target_node) {
        Ok(vm) => match ctx.view.vm_down_or_hung_reason(ctx.target_node) {
            Some(symptom) => Ok(reason!("{host} reports that the VM {what}", host = vm.host, what = symptom)),
            None if vm.nonzero_cpu_percent().is_some() => {
                Err(reason!("{host} reports that the VM is running normally", host = vm.host))
            }
            None => Err(reason!("{host} does not report whether the VM is healthy", host = vm.host)),
        },
        Err(cause) => Err(reason!("there is no data from the hypervisor ({why})", why = cause)),
    })
}
