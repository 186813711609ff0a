//! Mandatory safety check: no step makes quorum worse.
//!
//! A member is *serving* if a linearizable read through it succeeded. A member is *proven stopped* in one of two ways:
//!
//! - Its port refuses connections and the node reports that etcd is not running. The port alone proves nothing: etcd
//!   may still be replaying its log before it listens, or something on the path may refuse.
//! - The member does not respond and its hypervisor reports the VM as stopped, or its fence agent reports that the
//!   power is off. Paused is enough for a step that takes nothing down.
//!
//! Without quorum, defib may touch only the nodes of members that are proven stopped, and start a stopped service that
//! the member needs. A step that takes any other
//! member down needs a serving majority without it: a majority of all voters in the member lists, including dead and
//! unconfigured ones. This check blocks if members disagree about their cluster ID. Before a member is taken down, it
//! also blocks if the member list is unknown, disputed or contains a learner.
//!
//! The value names in `reason!` are stable JSON keys: `way_out` is the advice, `yet` is a caveat and `without` is the
//! number of serving members besides the target.

use std::collections::BTreeSet;

use super::certificates_renewable::renews_expired_certificate_file;
use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition};
use crate::action::{Action, ActionRiskLevel, RestartableService};
use crate::diagnosis::etcd::{force_new_cluster, no_failure_tolerance, quorum_lost, voter_state};
use crate::interface::settings::NodeRoles;
use crate::observation::{
    CertificateFile, EtcdMembers, NodeService, NodeServices, ProbeKind, RequiredProbes, VirtualMachine,
};
use crate::reason::{ReasonMessage, reason};

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "quorum",
    description: "etcd keeps quorum during the repair. Without quorum, defib repairs only a node on which etcd is \
                  confirmed to be down, or starts the stopped service that runs it. An operator may restart the only \
                  member if it does not respond. Certificates may be renewed anyway if the node's API server or etcd \
                  needs a certificate that has expired. A SQL datastore has no quorum. If the datastore is \
                  `unmonitored`, no repair may stop a member that the node might run",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

/// The number of etcd voters, by source.
enum VoterCount {
    /// The member list is not probed, so the configured nodes count as voters.
    Configured(usize),
    /// The count from the members' own lists, which agree.
    Listed(usize),
}

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    if ctx.playbook.is_read_only() || ctx.playbook.only_raises_cpu_weight() {
        return Vec::new();
    }
    let mut kinds = vec![ProbeKind::EtcdStatus, ProbeKind::EtcdReadLinearizable];
    if ctx.playbook_disruption().stops_etcd {
        kinds.push(ProbeKind::EtcdMembers);
    }
    let target_probes = ctx.probes_on_target(&[ProbeKind::NodeServices, ProbeKind::HypervisorVm]);
    [ctx.probes_on_all_nodes(&kinds), target_probes].concat()
}

/// Whether the step stops an etcd member, if the target node may run one.
fn stops_member(ctx: &SafetyCheckContext<'_>) -> bool {
    ctx.playbook_disruption().stops_etcd
        && ctx.view.settings.topology.roles(ctx.target_node) != NodeRoles::ApiserverOnly
}

/// Whether the step only starts a stopped service, without which the node's member cannot run.
fn starts_service_that_runs_etcd(ctx: &SafetyCheckContext<'_>) -> bool {
    let view = &ctx.view;
    let Some(service @ (RestartableService::Kubelet | RestartableService::Containerd)) =
        ctx.playbook.mutating_step().and_then(Action::service)
    else {
        return false;
    };
    let is_stopped_unit =
        |unit: &NodeService| Some(unit.id.as_str()) == view.platform().systemd_unit(service) && !unit.is_running();
    let listed = view.node_probe_data::<NodeServices>(ctx.target_node);
    let etcd = view.lookup_node_probe(ctx.target_node, ProbeKind::EtcdStatus);
    listed.is_ok_and(|listed| listed.services.iter().any(is_stopped_unit))
        && !view.is_etcd_service()
        && etcd.is_connection_refused()
}

/// Decides for a cluster in which defib probes no etcd.
fn evaluate_without_etcd(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    if ctx.view.has_datastore_without_quorum() {
        return Ok(reason!("a SQL datastore has no quorum to keep"));
    }
    if !stops_member(ctx) {
        return Ok(reason!("this repair does not stop the datastore"));
    }
    let reason = reason!("{node} may run a member of a datastore that defib does not monitor", node = ctx.target_node);
    CHECK.fail_with_blocker(reason, UnblockCondition::OperatorIntervention)
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    if ctx.playbook.is_read_only() {
        return Ok(reason!("not needed for a read-only playbook"));
    }
    // CPU-starved members lose quorum, and more CPU time restores it.
    if ctx.playbook.only_raises_cpu_weight() {
        return Ok(reason!("this repair only gives the VM more CPU time and does not stop etcd"));
    }
    if !ctx.view.settings.topology.has_etcd() {
        return evaluate_without_etcd(ctx);
    }
    check_single_cluster(ctx)?;
    check_no_forced_new_cluster(ctx)?;
    if renews_expired_certificate_file(ctx, CertificateFile::is_needed_by_apiserver_or_etcd)
        && !ctx.playbook_disruption().stops_etcd
    {
        return Ok(reason!("a certificate has expired, and renewing certificates does not stop etcd"));
    }
    let view = &ctx.view;
    let configured = view.voter_count();
    let serving = view.serving_etcd_nodes().count();
    if let Some(evidence) = prove_member_stopped(ctx, serving)? {
        return Ok(evidence);
    }
    // One successful read proves a majority, whatever the other members return.
    if serving == 0 {
        return evaluate_without_quorum(ctx);
    }
    if !stops_member(ctx) {
        return Ok(reason!(
            "{serving} of {configured} voting members are serving reads, and this repair stops none of them",
            serving,
            configured
        ));
    }
    check_quorum_without_target(ctx)
}

/// Checks that all members report the same cluster ID.
fn check_single_cluster(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let view = &ctx.view;
    let statuses = view.etcd_statuses().map(|status| status.cluster_id);
    let lists = view
        .nodes()
        .iter()
        .filter_map(|node| view.node_probe_data::<EtcdMembers>(node).ok())
        .map(|list| list.cluster_id);
    let clusters: BTreeSet<u64> = statuses.chain(lists).filter(|&id| id != 0).collect();
    if clusters.len() > 1 {
        return CHECK.fail_with_blocker(
            reason!(
                "the etcd members belong to {clusters} different clusters. First find out which cluster has the data",
                clusters = clusters.len()
            ),
            UnblockCondition::OperatorIntervention,
        );
    }
    Ok(())
}

/// Checks that the repair cannot start an etcd that would remove all other members.
fn check_no_forced_new_cluster(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let starts_static_pods = match ctx.playbook.mutating_step() {
        Some(Action::RestartService { service, .. } | Action::StartService { service, .. }) => {
            !matches!(service, RestartableService::Haproxy | RestartableService::Keepalived)
        }
        Some(Action::OperateVm { .. } | Action::SwitchPower { .. }) => true,
        _ => ctx.playbook_disruption().stops_etcd,
    };
    if starts_static_pods && force_new_cluster::has_flag(&ctx.view, ctx.target_node) {
        return CHECK.fail_with_blocker(
            reason!("etcd on {node} would start with --force-new-cluster", node = ctx.target_node),
            UnblockCondition::WhenFindingResolves(force_new_cluster::RULE.name),
        );
    }
    Ok(())
}

/// Returns the evidence that the target node's member does not run, if there is any. Blocks if no member is serving
/// and a closed port is the only evidence.
fn prove_member_stopped(ctx: &SafetyCheckContext<'_>, serving: usize) -> Result<Option<ReasonMessage>, Blocker> {
    let view = &ctx.view;
    let status = view.lookup_node_probe(ctx.target_node, ProbeKind::EtcdStatus);
    if status.failure().is_some_and(|failure| failure.is_port_closed()) {
        let etcd = view.node_probe_data::<NodeServices>(ctx.target_node).ok().and_then(NodeServices::etcd);
        if etcd.is_some_and(|etcd| !etcd.is_running()) {
            return Ok(Some(reason!("etcd on {node} is already down", node = ctx.target_node)));
        }
        if etcd.is_none() && starts_service_that_runs_etcd(ctx) {
            return Ok(Some(reason!(
                "this repair starts the service that runs etcd on {node}",
                node = ctx.target_node
            )));
        }
        if serving == 0 {
            let caveat = if etcd.is_some() { "but it is still running" } else { "but it may still be running" };
            let reason = reason!(
                "etcd quorum is not confirmed, and a repair could disrupt the member on {node} (its port is closed, \
                 {yet})",
                node = ctx.target_node,
                yet = caveat
            );
            return CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange);
        }
    }
    if let Some(power) = view.power_off_report(ctx.target_node)
        && ctx.playbook.uses_fence_agent()
    {
        let node = ctx.target_node;
        return Ok(Some(reason!("{node} is already off according to {device}", node, device = power.device)));
    }
    // A member that responds is not on a stopped VM, whatever the VM's name. Without quorum, a paused VM may only be
    // resumed, not reset. A data change affects every member.
    let stops_etcd = ctx.playbook_disruption().stops_etcd;
    if let Ok(vm) = view.node_probe_data::<VirtualMachine>(ctx.target_node)
        && (vm.state.is_off() || (vm.state.is_resumable() && !stops_etcd))
        && ctx.playbook.risk_level() != ActionRiskLevel::ModifiesEtcdData
        && !status.has_target_process_responded()
        && !view.etcd_serves_linearizable_reads(ctx.target_node)
    {
        return Ok(Some(reason!(
            "etcd on {node} is already down ({host} reports the VM as {state})",
            node = ctx.target_node,
            host = vm.host,
            state = vm.state.to_string()
        )));
    }
    Ok(None)
}

/// No member is serving, so quorum is either lost or unknown.
fn evaluate_without_quorum(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    if stops_member(ctx) && ctx.restarts_only_member_on_request() {
        return Ok(reason!("{node} has the only etcd member, which is not responding", node = ctx.target_node));
    }
    // A member whose response defib cannot read may still serve other clients.
    if let Some(cause) = voter_state::unknown_quorum_reason(&ctx.view) {
        let reason = reason!("the state of etcd quorum is unknown ({why})", why = cause);
        return CHECK.fail_with_blocker(reason, ctx.unblock_condition_for_probe(ProbeKind::EtcdReadLinearizable));
    }
    let reason = reason!("this repair requires etcd quorum, but reads fail on every member");
    CHECK.fail_with_blocker(reason, UnblockCondition::WhenFindingResolves(quorum_lost::RULE.name))
}

/// Checks that a majority of the voters still serves once the target node's member is down.
pub(super) fn check_quorum_without_target(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let view = &ctx.view;
    let serving = view.serving_etcd_nodes().count();
    let (voters, note) = match count_voters(ctx)? {
        VoterCount::Listed(voters) => (voters, ""),
        VoterCount::Configured(voters) => (voters, " (the etcd member list is not monitored)"),
    };
    let quorum = voters / 2 + 1;
    let remaining = serving - usize::from(view.etcd_serves_linearizable_reads(ctx.target_node));
    if remaining < quorum {
        // Even if all others serve, they are too few: the cluster is small, or has members that are not configured.
        let never_enough = ctx.etcd_peers().count() < quorum;
        let hint = if !never_enough {
            "restore the missing member first"
        } else if voters > view.etcd_nodes().count() {
            "restore or remove the voting members that are not in defib.yaml"
        } else {
            "a cluster of this size has no failure tolerance"
        };
        let reason = match voters {
            1 => reason!("{node} is the only etcd member, and still serves reads", node = ctx.target_node),
            _ => reason!(
                "disrupting {node} would leave {without} of {voters} voting members healthy, but quorum requires \
                 {quorum}{note}; {way_out}",
                node = ctx.target_node,
                without = remaining,
                voters,
                quorum,
                note,
                way_out = hint
            ),
        };
        // A hung member's last read may not have timed out yet.
        let is_failing = view.lookup_node_probe(ctx.target_node, ProbeKind::EtcdStatus).failure().is_some();
        let unblock_condition = if voters == 1 && is_failing {
            UnblockCondition::ClusterStateChange
        } else if never_enough {
            UnblockCondition::OperatorIntervention
        } else {
            UnblockCondition::WhenFindingResolves(no_failure_tolerance::RULE.name)
        };
        return CHECK.fail_with_blocker(reason, unblock_condition);
    }
    Ok(reason!(
        "{without} of {voters} voting members are healthy without {node}, and quorum requires {quorum}{note}",
        without = remaining,
        voters,
        node = ctx.target_node,
        quorum,
        note
    ))
}

/// Counts all voters, including dead and unconfigured ones. Blocks if the member list is not settled.
fn count_voters(ctx: &SafetyCheckContext<'_>) -> Result<VoterCount, Blocker> {
    let view = &ctx.view;
    let learner_node = view.nodes().iter().find(|node| view.is_etcd_learner(node));
    if let Some(learner) = learner_node {
        return CHECK.fail_with_blocker(
            reason!("{learner} is still joining etcd as a learner", learner),
            UnblockCondition::ClusterStateChange,
        );
    }
    if !view.settings.enabled_probes.contains(&ProbeKind::EtcdMembers) {
        return Ok(VoterCount::Configured(view.voter_count()));
    }
    let lists: Vec<_> = view.nodes().iter().filter_map(|node| view.node_probe_data::<EtcdMembers>(node).ok()).collect();
    let member_ids =
        |list: &EtcdMembers| list.members.iter().map(|member| (member.id, member.is_learner)).collect::<BTreeSet<_>>();
    let Some(first) = lists.iter().find(|list| !list.members.is_empty()) else {
        return CHECK.fail_with_blocker(
            reason!("the etcd member list could not be read"),
            UnblockCondition::ProbeReturnsResult(ProbeKind::EtcdMembers),
        );
    };
    if lists.iter().any(|list| member_ids(list) != member_ids(first)) {
        return CHECK.fail_with_blocker(
            reason!("the etcd members disagree on the member list. Compare the member list on each node"),
            UnblockCondition::OperatorIntervention,
        );
    }
    if let Some(learner) = first.members.iter().find(|member| member.is_learner) {
        return CHECK.fail_with_blocker(
            reason!("member {id} is still joining etcd as a learner", id = format!("{:x}", learner.id)),
            UnblockCondition::ClusterStateChange,
        );
    }
    Ok(VoterCount::Listed(first.members.len()))
}
