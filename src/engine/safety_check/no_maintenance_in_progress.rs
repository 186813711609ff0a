//! Mandatory safety check: no maintenance is in progress on the machine or, before defib takes a machine down, anywhere
//! in the cluster.
//!
//! A node service that is changing state indicates maintenance by an operator, an upgrade or the node itself. So does a
//! machine in any boot stage but *running*, one that Cluster API has paused or is about to replace, a recent boot, and
//! a recent change to the etcd member list. `no_vm_maintenance` checks the hypervisor. A step that only raises the CPU
//! weight does not touch the guest, so only `no_vm_maintenance` applies to it.
//!
//! Talos's *ready* flag is not used, because it is also true during an upgrade. A target node that does not report its
//! stage blocks the repair, unless the hypervisor shows that its VM is frozen: not running, or at nearly 0 % or 100 %
//! CPU. Such a node cannot respond, and only a reset helps.
//!
//! The value names in `reason!` are stable JSON keys: `patient` is the target node, `mark` is the reason from Cluster
//! API, and `hour` is how long defib relies on that reason.

mod manual_changes;

use std::time::Duration;

use super::{Blocker, SafetyCheck, SafetyCheckContext, UnblockCondition, no_vm_maintenance};
use crate::action::{Action, ActionRiskLevel, PowerOperation, VmOperation};
use crate::observation::{
    LifecycleStage, MachineReplacement, NodeName, NodeService, NodeServices, ProbeKind, RequiredProbes, ServiceState,
    TargetInCluster, VirtualMachine, VmState,
};
use crate::reason::{ReasonMessage, reason};
use crate::state::store::CLUSTER_API_STATE_TTL;
use crate::state::view::ProbeLookup;

pub(crate) static CHECK: SafetyCheck = SafetyCheck {
    name: "undisturbed",
    description: "no maintenance is in progress on the node. No service is starting or stopping, the Talos stage is \
                  `running`, Cluster API has not paused the Machine and is not about to replace it, and the VM is \
                  not locked, intentionally stopped or paused after an I/O error. Before a disruptive repair, this \
                  must be true of all nodes, no node may have booted in the last 5 minutes, and the etcd member list \
                  must be unchanged for 10 minutes. Over SSH, automatic repairs are also blocked while any node is \
                  cordoned, runs kubeadm or a package manager, has a cleanly stopped service, or has a static pod \
                  manifest that is missing or changed in the last 5 minutes. An automatic reboot requires the stage \
                  of every node that is up. A VM is not reset if it froze during an upgrade or shutdown. defib does \
                  not wait for a start that cannot finish without the repair",
    takes_duration_argument: false,
    required_probes,
    evaluate,
};

/// A machine that started this recently is still coming up.
const BOOT_GRACE_PERIOD: Duration = Duration::from_secs(5 * 60);

/// After a change of etcd's member list, defib waits this long for the cluster to settle.
const MEMBERSHIP_GRACE_PERIOD: Duration = Duration::from_secs(10 * 60);

fn required_probes<'a>(ctx: &SafetyCheckContext<'a>) -> RequiredProbes<'a> {
    let risk_level = ctx.playbook.risk_level();
    if risk_level == ActionRiskLevel::ReadOnly {
        return Vec::new();
    }
    if ctx.playbook.only_raises_cpu_weight() {
        return ctx.probes_on_target(&[ProbeKind::HypervisorVm]);
    }
    if risk_level == ActionRiskLevel::AffectsOneService && !ctx.playbook_disruption().stops_etcd {
        let kinds = [ProbeKind::NodeServices, ProbeKind::HypervisorVm, ProbeKind::LifecycleStage];
        return [node_probes(ctx, ctx.target_node, &kinds), manual_changes::required_probes(ctx)].concat();
    }
    let kinds = [
        ProbeKind::NodeServices,
        ProbeKind::MachineMetrics,
        ProbeKind::EtcdMembers,
        ProbeKind::HypervisorVm,
        ProbeKind::LifecycleStage,
    ];
    ctx.view.nodes().iter().flat_map(|node| node_probes(ctx, node, &kinds)).collect()
}

/// Returns the given probes of one node, and its Cluster API probe.
fn node_probes<'a>(ctx: &SafetyCheckContext<'a>, node: &'a NodeName, kinds: &[ProbeKind]) -> RequiredProbes<'a> {
    let mut probes = super::probes_on(node, kinds);
    // Do not delay a repair for a management cluster that is already unresponsive.
    if cluster_api_responds(ctx, node) {
        probes.push((TargetInCluster::Node(node), ProbeKind::ClusterApi));
    }
    probes
}

fn evaluate(ctx: &SafetyCheckContext<'_>) -> Result<ReasonMessage, Blocker> {
    let view = &ctx.view;
    let target_node = ctx.target_node;
    let risk_level = ctx.playbook.risk_level();
    if risk_level == ActionRiskLevel::ReadOnly {
        return Ok(reason!("not needed for a read-only playbook"));
    }
    if ctx.playbook.only_raises_cpu_weight() {
        no_vm_maintenance::check_no_vm_maintenance(ctx, target_node)?;
        return Ok(reason!("no maintenance is in progress on {patient}'s VM", patient = target_node));
    }
    // Check this first: a deleted machine reports nothing, which would block below with a less useful reason.
    check_cluster_api(ctx, target_node)?;
    let lookup = view.lookup_node_probe(target_node, ProbeKind::NodeServices);
    let is_disruptive = risk_level >= ActionRiskLevel::InterruptsMachine;
    // A frozen machine cannot report its services or its stage, so a disruptive repair does not wait for them.
    let is_frozen = is_disruptive && view.vm_down_or_hung_reason(target_node).is_some()
        || ctx.playbook.is_for_unresponsive_machine();
    if !matches!(lookup, ProbeLookup::NotConfigured) && lookup.probe_data().is_none() && !is_frozen {
        let cause = view.missing_data_reason(target_node, ProbeKind::NodeServices);
        return CHECK.fail_with_blocker(
            reason!("the state of the services on {patient} is unknown ({why})", patient = target_node, why = cause),
            UnblockCondition::ProbeReturnsResult(ProbeKind::NodeServices),
        );
    }
    manual_changes::check_no_manual_change(ctx)?;
    let affects_all_nodes = risk_level >= ActionRiskLevel::ModifiesEtcdData || ctx.playbook_disruption().stops_etcd;
    let affected_nodes: Vec<&NodeName> =
        view.nodes().iter().filter(|node| affects_all_nodes || *node == target_node).collect();
    for node in &affected_nodes {
        check_no_service_transition(ctx, node)?;
    }
    for node in &affected_nodes {
        check_stage_and_cluster_api(ctx, node, is_frozen)?;
    }
    if view.settings.enabled_probes.contains(&ProbeKind::HypervisorVm) {
        for node in &affected_nodes {
            no_vm_maintenance::check_no_vm_maintenance(ctx, node)?;
        }
    }
    let mut unmonitored = vec![ProbeKind::NodeServices, ProbeKind::LifecycleStage];
    if affects_all_nodes {
        check_cluster_settled(ctx)?;
        unmonitored.extend([ProbeKind::MachineMetrics, ProbeKind::EtcdMembers]);
    }
    unmonitored.retain(|kind| !view.settings.enabled_probes.contains(kind));
    let subjects: Vec<&str> = unmonitored.into_iter().map(ProbeKind::probed_subject_text).collect();
    let probes = subjects.join(" or ");
    let scope = if affects_all_nodes { "in the cluster".to_owned() } else { format!("on {target_node}") };
    if probes.is_empty() {
        return Ok(reason!("no maintenance is in progress {place}", place = scope));
    }
    Ok(reason!("no maintenance is in progress {place} (defib does not monitor {probes})", place = scope, probes))
}

/// Whether the playbook promotes or removes this node's learner, which keeps Talos, k3s and RKE2 from starting.
fn promotes_or_removes_learner(ctx: &SafetyCheckContext<'_>, node: &NodeName) -> bool {
    node == ctx.target_node
        && matches!(
            ctx.playbook.mutating_step(),
            Some(Action::PromoteEtcdLearner { .. } | Action::RemoveEtcdLearner { .. })
        )
}

/// Whether the node cannot finish starting without this repair, so that waiting for the node would never end.
fn start_depends_on_repair(ctx: &SafetyCheckContext<'_>, node: &NodeName) -> bool {
    match ctx.playbook.mutating_step() {
        // The surviving nodes wait for a quorum that needs this machine.
        Some(
            Action::OperateVm { operation: VmOperation::Start | VmOperation::Resume, .. }
            | Action::SwitchPower { operation: PowerOperation::On, .. },
        ) => {
            let view = &ctx.view;
            let running_count = view.etcd_nodes().filter(|peer| is_known_to_run(ctx, peer)).count();
            node != ctx.target_node && view.runs_etcd(ctx.target_node) && running_count < view.quorum_size()
        }
        Some(Action::ReplaceEtcdMember { .. }) => node == ctx.target_node,
        // A replacement cannot join while the old member is listed.
        Some(Action::RemoveEtcdVoter { .. }) => !ctx.view.etcd_serves_linearizable_reads(node),
        _ => promotes_or_removes_learner(ctx, node),
    }
}

fn is_known_to_run(ctx: &SafetyCheckContext<'_>, node: &NodeName) -> bool {
    ctx.view.node_probe_data::<VirtualMachine>(node).is_ok_and(|vm| vm.state == VmState::Running)
        || manual_changes::is_node_up(&ctx.view, node)
}

/// Checks that no service on the node is starting or stopping.
fn check_no_service_transition(ctx: &SafetyCheckContext<'_>, node: &NodeName) -> Result<(), Blocker> {
    let Ok(reported) = ctx.view.node_probe_data::<NodeServices>(node) else { return Ok(()) };
    for service in &reported.services {
        let is_exempt = || service.state != ServiceState::Stopping && start_depends_on_repair(ctx, node);
        if service.is_starting_or_stopping() && !is_exempt() {
            return CHECK.fail_with_blocker(describe_transition(node, service), UnblockCondition::ClusterStateChange);
        }
    }
    Ok(())
}

/// Checks that no machine has booted recently, and that etcd's member list has not changed recently.
fn check_cluster_settled(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let view = &ctx.view;
    for node in view.nodes() {
        if let Some(uptime) = view.uptime(node)
            && uptime < BOOT_GRACE_PERIOD
        {
            let reason = reason!(
                "{node} booted {up} ago, and defib waits {wait} after a boot",
                node,
                up = uptime,
                wait = BOOT_GRACE_PERIOD
            );
            return CHECK
                .fail_with_blocker(reason, UnblockCondition::AtTime(ctx.now.monotonic + (BOOT_GRACE_PERIOD - uptime)));
        }
    }
    let Some(changed_at) = view.observations.etcd_membership.changed_at else { return Ok(()) };
    let age = changed_at.age_at(view.now);
    if age < MEMBERSHIP_GRACE_PERIOD {
        let reason = reason!(
            "the etcd member list changed {age} ago, and defib waits {wait} after a change",
            age,
            wait = MEMBERSHIP_GRACE_PERIOD
        );
        return CHECK
            .fail_with_blocker(reason, UnblockCondition::AtTime(ctx.now.monotonic + (MEMBERSHIP_GRACE_PERIOD - age)));
    }
    Ok(())
}

/// Describes a service's transition, including the state name that the node reports.
fn describe_transition(node: &NodeName, service: &NodeService) -> ReasonMessage {
    let NodeService { id, state_name, .. } = service;
    let id = id.trim_end_matches(".service");
    reason!("the {service} service on {node} is still in the {state} state", service = id, node, state = state_name)
}

/// Checks that neither the boot stage nor Cluster API indicates maintenance on a node.
fn check_stage_and_cluster_api(ctx: &SafetyCheckContext<'_>, node: &NodeName, is_frozen: bool) -> Result<(), Blocker> {
    let kind = ProbeKind::LifecycleStage;
    match ctx.view.lifecycle_stage(node) {
        // A node stays in this stage while it waits for a failed kubelet, which Talos does not restart. Starting the
        // kubelet lets the boot finish (seen on Talos 1.13.9).
        Ok(LifecycleStage::Booting) if ctx.playbook.only_starts_service() && !ctx.view.uses_ssh() => {}
        Ok(LifecycleStage::Booting) if start_depends_on_repair(ctx, node) => {}
        // Not a real stage: over SSH, it means that kubeadm or a package manager is running, or that a static pod
        // manifest changed. `check_no_manual_change` has handled that already, and lets an operator's own request pass.
        Ok(LifecycleStage::ManualChange(_)) => {}
        Ok(stage) if *stage != LifecycleStage::Running && ctx.view.uses_ssh() => {
            let reason = reason!("{node} is in the \"{stage}\" stage, not \"running\"", node, stage);
            return CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange);
        }
        Ok(stage) if *stage != LifecycleStage::Running => {
            let reason = reason!("Talos on {node} is in the \"{stage}\" stage, not \"running\"", node, stage);
            return CHECK.fail_with_blocker(reason, UnblockCondition::ClusterStateChange);
        }
        Err(cause) if needs_known_stage(ctx, node, is_frozen) && ctx.view.settings.enabled_probes.contains(&kind) => {
            return CHECK.fail_with_blocker(
                reason!("an upgrade or reboot of {node} cannot be ruled out ({why})", node, why = cause),
                UnblockCondition::ProbeReturnsResult(kind),
            );
        }
        Err(_) if node == ctx.target_node && ctx.playbook_disruption().stops_etcd => check_last_known_stage(ctx)?,
        _ => {}
    }
    check_cluster_api(ctx, node)
}

/// Whether an unknown stage blocks. A peer that is up may be about to stop its etcd member for an upgrade.
fn needs_known_stage(ctx: &SafetyCheckContext<'_>, node: &NodeName, is_target_frozen: bool) -> bool {
    if node == ctx.target_node {
        return !is_target_frozen;
    }
    ctx.operator_request.is_none()
        && ctx.playbook_disruption().stops_etcd
        && manual_changes::is_node_up(&ctx.view, node)
}

/// A node that stops responding during an upgrade may still be writing to its system disk. A reset only completes a
/// reboot that hangs.
fn check_last_known_stage(ctx: &SafetyCheckContext<'_>) -> Result<(), Blocker> {
    let node = ctx.target_node;
    match ctx.view.last_known_lifecycle_stage(node) {
        Some(stage) if !stage.is_booting_or_running() && *stage != LifecycleStage::Rebooting => {
            let reason = reason!(
                "{node} stopped responding in the \"{stage}\" stage. Check its console before a manual reset",
                node,
                stage
            );
            CHECK.fail_with_blocker(reason, UnblockCondition::OperatorIntervention)
        }
        _ => Ok(()),
    }
}

/// Blocks if Cluster API has paused the node's Machine, or is replacing or updating it. If Cluster API does not
/// respond, its last known state applies until that expires. The missing response alone does not block, because the
/// management cluster may be the one that is down.
fn check_cluster_api(ctx: &SafetyCheckContext<'_>, node: &NodeName) -> Result<(), Blocker> {
    let Some((cluster_api_state, age)) = ctx.view.cluster_api_state(node) else { return Ok(()) };
    let (maintenance, unblock_condition) =
        match (&cluster_api_state.paused_resource_description, cluster_api_state.replacement_reason) {
            (Some(object), _) => (
                reason!("{what} for {node} is paused in Cluster API. Unpause it to allow repairs", what = object, node),
                UnblockCondition::OperatorIntervention,
            ),
            (_, Some(MachineReplacement::Deleted)) => (
                reason!("Cluster API has deleted the Machine for {node}", node),
                UnblockCondition::OperatorIntervention,
            ),
            (_, Some(MachineReplacement::Deleting)) => {
                (reason!("Cluster API is deleting the Machine for {node}", node), UnblockCondition::ClusterStateChange)
            }
            _ if cluster_api_state.is_remediation_requested => (
                reason!("Cluster API is about to replace the Machine for {node}", node),
                UnblockCondition::ClusterStateChange,
            ),
            (_, Some(MachineReplacement::MarkedForDeletion)) => (
                reason!("the Cluster API Machine for {node} is marked for deletion", node),
                UnblockCondition::ClusterStateChange,
            ),
            (_, Some(MachineReplacement::UpdatingInPlace)) => {
                (reason!("Cluster API is updating the Machine for {node}", node), UnblockCondition::ClusterStateChange)
            }
            (_, Some(MachineReplacement::Outdated)) => (
                reason!("the Cluster API Machine for {node} is outdated and will be replaced in a rollout", node),
                UnblockCondition::ClusterStateChange,
            ),
            (None, None) => return Ok(()),
        };
    if cluster_api_responds(ctx, node) {
        return CHECK.fail_with_blocker(maintenance, unblock_condition);
    }
    let reason = reason!(
        "{mark}. Cluster API is not responding, so defib uses this last known state for up to {hour}",
        mark = maintenance,
        hour = CLUSTER_API_STATE_TTL
    );
    CHECK.fail_with_blocker(
        reason,
        UnblockCondition::AtTime(ctx.now.monotonic + CLUSTER_API_STATE_TTL.saturating_sub(age)),
    )
}

/// Whether the last Cluster API probe of this node succeeded.
fn cluster_api_responds(ctx: &SafetyCheckContext<'_>, node: &NodeName) -> bool {
    ctx.view.lookup_node_probe(node, ProbeKind::ClusterApi).probe_data().is_some()
}
